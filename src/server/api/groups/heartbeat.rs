//! Heartbeat v0-4: keeps a member alive, and tells it whether its group rebalances.

use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::NONE;
use crate::api::request::group_strings::is_of_groups_course;
use crate::security::acl::Operation;

pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: HeartbeatRequest) -> HeartbeatResponse {
    if let Err(error) = Access::of(broker, context).check(Operation::Read, Resource::Group(&request.group_id)) {
        context.refused(error, &request.group_id, &error);
        return HeartbeatResponse::default().with_error_code(error.code());
    }
    let instance_id = request.group_instance_id.as_ref().map(StrBytes::as_str);
    let result =
        broker.groups.heartbeat(&request.group_id, &request.member_id, instance_id, request.generation_id).await;
    context.connection.activity.set_membership(&request.group_id, &request.member_id);
    if let Err(error) = &result
        && !is_of_groups_course(*error)
    {
        context.refused(*error, &request.group_id, error);
    }
    HeartbeatResponse::default().with_error_code(result.map_or_else(|error| error.code(), |()| NONE))
}
