//! JoinGroup v0-9: a member joins its group's next generation. The answer comes when the join phase ends.

use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;
use uuid::Uuid;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource, shown_topics};
use crate::api::request::activity::Wait;
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::NONE;
use crate::api::request::group_strings::{
    client_host, copied, copied_bytes, copied_option, is_of_groups_course, str_bytes, str_bytes_option,
};
use crate::group::classic::{JoinReply, JoinRequest, Protocol};
use crate::security::acl::Operation;

/// First version in which a dynamic member must ask for its id before it joins (KIP-394).
const MEMBER_ID_REQUIRED_VERSION: i16 = 4;
/// First version in which the protocol's name can be null.
const NULLABLE_PROTOCOL_VERSION: i16 = 7;
/// First version that can tell a leader to keep the existing assignment (KIP-814).
const SKIP_ASSIGNMENT_VERSION: i16 = 9;

pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: JoinGroupRequest) -> JoinGroupResponse {
    let group_id = copied(&request.group_id);
    if let Err(error) = Access::of(broker, context).check(Operation::Read, Resource::Group(&group_id)) {
        context.refused(error, &group_id, &error);
        return to_client(JoinReply::refused(error, ""), context.api_version);
    }
    let asked = JoinRequest { shown: shown_topics(broker, context), ..to_coordinator(context, &request) };
    context.connection.activity.set_membership(&group_id, &request.member_id);
    // Frees the frame's memory before the wait for the group.
    drop(request);
    let waits = context.connection.activity.waits(Wait::JoinPhase);
    let reply = broker.groups.join(&group_id, asked).await;
    drop(waits);
    context.connection.activity.set_membership(&group_id, &reply.member_id);
    if let Some(error) = reply.error.filter(|error| !is_of_groups_course(*error)) {
        context.refused(error, &group_id, &error);
    }
    to_client(reply, context.api_version)
}

fn to_coordinator(context: &RequestContext, request: &JoinGroupRequest) -> JoinRequest {
    let version = context.api_version;
    let protocols = request.protocols.iter();
    JoinRequest {
        token: 0,
        member_id: copied(&request.member_id),
        instance_id: copied_option(request.group_instance_id.as_ref()),
        client_id: Arc::clone(&context.client_id),
        client_host: client_host(&context.connection.client_address),
        protocol_type: copied(&request.protocol_type),
        protocols: protocols.map(|p| Protocol { name: copied(&p.name), metadata: copied_bytes(&p.metadata) }).collect(),
        session_timeout_ms: request.session_timeout_ms,
        // Version 0 has one timeout for both.
        rebalance_timeout_ms: if version == 0 { request.session_timeout_ms } else { request.rebalance_timeout_ms },
        reason: copied_option(request.reason.as_ref().filter(|reason| !reason.is_empty())),
        member_id_required: version >= MEMBER_ID_REQUIRED_VERSION,
        can_skip_assignment: version >= SKIP_ASSIGNMENT_VERSION,
        fresh_id: Uuid::new_v4(),
        shown: None,
    }
}

fn to_client(reply: JoinReply, version: i16) -> JoinGroupResponse {
    let protocol_name = str_bytes_option(reply.protocol_name.as_ref()).filter(|name| !name.is_empty());
    let member = |member: &crate::group::classic::JoinReplyMember| {
        JoinGroupResponseMember::default()
            .with_member_id(str_bytes(&member.member_id))
            .with_group_instance_id(str_bytes_option(member.instance_id.as_ref()))
            .with_metadata(member.metadata.clone())
    };
    JoinGroupResponse::default()
        .with_error_code(reply.error.map_or(NONE, |error| error.code()))
        .with_generation_id(reply.generation)
        .with_protocol_type(str_bytes_option(reply.protocol_type.as_ref()))
        .with_protocol_name(if version >= NULLABLE_PROTOCOL_VERSION {
            protocol_name
        } else {
            Some(protocol_name.unwrap_or_else(|| StrBytes::from_static_str("")))
        })
        .with_leader(str_bytes(&reply.leader))
        .with_skip_assignment(reply.skip_assignment)
        .with_member_id(str_bytes(&reply.member_id))
        .with_members(reply.members.iter().map(member).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::classic::JoinReplyMember;
    use kafka_protocol::ResponseError;
    use kafka_protocol::protocol::{Decodable, Encodable};

    #[test]
    fn every_version_can_carry_every_answer() {
        let joined = |skip_assignment| JoinReply {
            error: None,
            generation: 3,
            protocol_type: Some("consumer".into()),
            protocol_name: Some("range".into()),
            leader: "m".into(),
            skip_assignment,
            member_id: "m".into(),
            members: vec![JoinReplyMember {
                member_id: "m".into(),
                instance_id: Some("i".into()),
                metadata: bytes::Bytes::from_static(b"x"),
            }],
        };
        for version in 0..=9 {
            let skips = version >= SKIP_ASSIGNMENT_VERSION;
            for reply in [joined(skips), JoinReply::refused(ResponseError::UnknownMemberId, "m")] {
                let response = to_client(reply.clone(), version);
                let mut bytes = bytes::BytesMut::new();
                response.encode(&mut bytes, version).unwrap();
                let read = JoinGroupResponse::decode(&mut bytes, version).unwrap();
                assert_eq!(read.error_code, reply.error.map_or(0, |error| error.code()));
                let expected = match (&reply.protocol_name, version >= NULLABLE_PROTOCOL_VERSION) {
                    (Some(_), _) => Some("range"),
                    (None, true) => None,
                    (None, false) => Some(""),
                };
                assert_eq!(read.protocol_name.as_ref().map(StrBytes::as_str), expected);
                assert_eq!(read.skip_assignment, reply.skip_assignment);
            }
        }
    }
}
