//! ListGroups v0-5: the groups that this broker coordinates, filtered by state (KIP-518) and type (KIP-848).

use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{GroupId, ListGroupsRequest, ListGroupsResponse};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::group_strings::str_bytes;
use crate::group::kinds::GroupKind;
use crate::protocol::messages::AVAILABLE_GROUPS_TAG;
use crate::security::acl::Operation;

pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: ListGroupsRequest) -> ListGroupsResponse {
    let response = ListGroupsResponse::default();
    let states = request.states_filter.iter().map(|state| state.trim().to_owned()).collect();
    let known = |name: &StrBytes| GroupKind::ALL.into_iter().find(|kind| name.eq_ignore_ascii_case(kind.name()));
    let kinds: Vec<GroupKind> = request.types_filter.iter().filter_map(known).collect();
    if kinds.is_empty() && !request.types_filter.is_empty() {
        return response;
    }
    let (groups, error_code) = if request.unknown_tagged_fields.contains_key(&AVAILABLE_GROUPS_TAG) {
        let (groups, errors) = broker.groups.list_available(states, kinds).await;
        (groups, errors.first().map_or(0, |error| error.code()))
    } else {
        match broker.groups.list(states, kinds).await {
            Ok(groups) => (groups, 0),
            Err(error) => return response.with_error_code(error.code()),
        }
    };
    let access = Access::to_read(broker, context);
    let sees_all = access.is_unlimited() || access.shows(Operation::Describe, Resource::Cluster);
    let shown = groups
        .into_iter()
        .filter(|group| sees_all || access.shows(Operation::Describe, Resource::Group(&group.group_id)));
    let listed = shown.map(|group| {
        ListedGroup::default()
            .with_group_id(GroupId(str_bytes(&group.group_id)))
            .with_protocol_type(str_bytes(&group.protocol_type))
            .with_group_state(StrBytes::from_static_str(group.state.name()))
            .with_group_type(StrBytes::from_static_str(group.kind.name()))
    });
    response.with_error_code(error_code).with_groups(listed.collect())
}
