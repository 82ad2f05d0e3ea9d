//! SyncGroup v0-5: the leader sends the assignments, and each member gets its own. The answer comes when they are
//! stored.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::activity::Wait;
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::NONE;
use crate::api::request::group_strings::{copied, copied_bytes, copied_option, is_of_groups_course, str_bytes_option};
use crate::group::classic::{SyncReply, SyncRequest};
use crate::security::acl::Operation;

/// First version in which a member must name its protocol (KIP-559).
const PROTOCOL_REQUIRED_VERSION: i16 = 5;

pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: SyncGroupRequest) -> SyncGroupResponse {
    let names_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    if context.api_version >= PROTOCOL_REQUIRED_VERSION && !names_protocol {
        return to_client(SyncReply::refused(ResponseError::InconsistentGroupProtocol));
    }
    let group_id = copied(&request.group_id);
    if let Err(error) = Access::of(broker, context).check(Operation::Read, Resource::Group(&group_id)) {
        context.refused(error, &group_id, &error);
        return to_client(SyncReply::refused(error));
    }
    let assignments = request.assignments.iter();
    let asked = SyncRequest {
        token: 0,
        generation: request.generation_id,
        member_id: copied(&request.member_id),
        instance_id: copied_option(request.group_instance_id.as_ref()),
        protocol_type: copied_option(request.protocol_type.as_ref()),
        protocol_name: copied_option(request.protocol_name.as_ref()),
        assignments: assignments.map(|a| (copied(&a.member_id), copied_bytes(&a.assignment))).collect(),
    };
    drop(request);
    context.connection.activity.set_membership(&group_id, &asked.member_id);
    let waits = context.connection.activity.waits(Wait::Assignment);
    let reply = broker.groups.sync(&group_id, asked).await;
    drop(waits);
    if let Some(error) = reply.error.filter(|error| !is_of_groups_course(*error)) {
        context.refused(error, &group_id, &error);
    }
    to_client(reply)
}

fn to_client(reply: SyncReply) -> SyncGroupResponse {
    SyncGroupResponse::default()
        .with_error_code(reply.error.map_or(NONE, |error| error.code()))
        .with_protocol_type(str_bytes_option(reply.protocol_type.as_ref()))
        .with_protocol_name(str_bytes_option(reply.protocol_name.as_ref()))
        .with_assignment(reply.assignment)
}
