//! DeleteGroups v0-3 (KIP-229): deletes groups without members, and their offsets.
//! Of version 3, only streams groups use the error message.

use indexmap::IndexSet;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse, GroupId};
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::NONE;
use crate::api::request::group_strings::{copied, str_bytes};
use crate::security::acl::Operation;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let distinct: IndexSet<Arc<str>> = request.groups_names.iter().map(|name| copied(name)).collect();
    let access = Access::of(broker, context);
    let (distinct, refused): (Vec<Arc<str>>, Vec<Arc<str>>) =
        distinct.into_iter().partition(|group_id| access.allows(Operation::Delete, Resource::Group(group_id)));
    let results = context.while_client_stays(broker.share_groups.delete_groups(distinct)).await.unwrap_or_default();
    let refused = refused.into_iter().map(|group_id| (group_id, Err(ResponseError::GroupAuthorizationFailed)));

    let result = |(group_id, result): (Arc<str>, Result<(), ResponseError>)| {
        DeletableGroupResult::default()
            .with_group_id(GroupId(str_bytes(&group_id)))
            .with_error_code(result.map_or_else(|error| error.code(), |()| NONE))
    };
    DeleteGroupsResponse::default().with_results(results.into_iter().chain(refused).map(result).collect())
}
