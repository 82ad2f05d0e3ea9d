//! LeaveGroup v0-5: members leave, or an administrator removes them. From v3 on several at once (KIP-345).

use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::NONE;
use crate::api::request::group_strings::{copied, copied_option, str_bytes, str_bytes_option};
use crate::group::classic::LeavingMember;
use crate::security::acl::Operation;

/// First version with several members, each with its own result.
const BATCHED_VERSION: i16 = 3;

pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: LeaveGroupRequest) -> LeaveGroupResponse {
    if let Err(error) = Access::of(broker, context).check(Operation::Read, Resource::Group(&request.group_id)) {
        return LeaveGroupResponse::default().with_error_code(error.code());
    }
    let batched = context.api_version >= BATCHED_VERSION;
    let leaving: Vec<LeavingMember> = if batched {
        let members = request.members.iter();
        members
            .map(|member| LeavingMember {
                member_id: copied(&member.member_id),
                instance_id: copied_option(member.group_instance_id.as_ref()),
                reason: copied_option(member.reason.as_ref()),
            })
            .collect()
    } else {
        vec![LeavingMember { member_id: copied(&request.member_id), instance_id: None, reason: None }]
    };
    context.connection.activity.set_membership(&request.group_id, "");
    let response = LeaveGroupResponse::default();
    let results = match broker.groups.leave(&request.group_id, leaving.clone()).await {
        Ok(results) => results,
        Err(error) => return response.with_error_code(error.code()),
    };
    let codes = results.into_iter().map(|result| result.map_or_else(|error| error.code(), |()| NONE));
    if !batched {
        return response.with_error_code(codes.into_iter().next().unwrap_or(NONE));
    }
    let member = |(member, code): (LeavingMember, i16)| {
        MemberResponse::default()
            .with_member_id(str_bytes(&member.member_id))
            .with_group_instance_id(str_bytes_option(member.instance_id.as_ref()))
            .with_error_code(code)
    };
    response.with_members(leaving.into_iter().zip(codes).map(member).collect())
}
