//! DescribeGroups v0-6: state and members of classic groups.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::authorized_operations;
use crate::api::request::context::RequestContext;
use crate::api::request::group_strings::{str_bytes, str_bytes_option};
use crate::api::request::repeats;
use crate::group::classic::State;
use crate::group::requests;
use crate::security::acl::Operation;

/// First version in which a missing group is an error (KIP-1043). Before, it had the state Dead.
const NOT_FOUND_VERSION: i16 = 6;
/// First version that can ask what the client may do with the group (KIP-430).
const OPERATIONS_VERSION: i16 = 3;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let version = context.api_version;
    let with_operations = request.include_authorized_operations && version >= OPERATIONS_VERSION;
    let access = Access::of(broker, context);
    let mut response = DescribeGroupsResponse::default();
    for group_id in repeats::limit(request.groups, Clone::clone) {
        if let Err(error) = access.check(Operation::Describe, Resource::Group(&group_id)) {
            response.groups.push(DescribedGroup::default().with_error_code(error.code()).with_group_id(group_id));
            continue;
        }
        let mut described = match broker.groups.describe(&group_id).await {
            Ok(Some(group)) => found(group),
            Ok(None) => missing(&group_id, version),
            Err(error) => DescribedGroup::default().with_error_code(error.code()),
        };
        if with_operations && described.error_code == 0 {
            described.authorized_operations = authorized_operations::group(&access, &group_id);
        }
        response.groups.push(described.with_group_id(group_id));
    }
    response
}

fn found(group: requests::DescribedGroup) -> DescribedGroup {
    let member = |member: requests::DescribedMember| {
        DescribedGroupMember::default()
            .with_member_id(str_bytes(&member.member_id))
            .with_group_instance_id(str_bytes_option(member.instance_id.as_ref()))
            .with_client_id(str_bytes(&member.client_id))
            .with_client_host(str_bytes(&member.client_host))
            .with_member_metadata(member.metadata)
            .with_member_assignment(member.assignment)
    };
    DescribedGroup::default()
        .with_group_state(StrBytes::from_static_str(group.state.name()))
        .with_protocol_type(str_bytes(&group.protocol_type))
        .with_protocol_data(str_bytes(group.protocol.as_deref().unwrap_or("")))
        .with_members(group.members.into_iter().map(member).collect())
}

fn missing(group_id: &str, version: i16) -> DescribedGroup {
    let dead = DescribedGroup::default().with_group_state(StrBytes::from_static_str(State::Dead.name()));
    if version < NOT_FOUND_VERSION {
        return dead;
    }
    dead.with_error_code(ResponseError::GroupIdNotFound.code())
        .with_error_message(Some(StrBytes::from_string(format!("Group {group_id} not found."))))
}
