//! StreamsGroupDescribe v0-1 (KIP-1071).

use kafka_protocol::ResponseError;
use std::sync::Arc;

use super::streams_group_heartbeat::offers_streams_groups;
use crate::api::Broker;
use crate::api::request::access::{Access, FORBIDDEN_TOPICS, Resource};
use crate::api::request::authorized_operations;
use crate::api::request::context::RequestContext;
use crate::api::request::repeats;
use crate::group::streams::assignor::STICKY;
use crate::protocol::streams::{DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
use crate::security::acl::Operation;

/// The topology that a plugin of the broker has stored (KIP-1331).
const NOT_STORED: i8 = 1;
/// The client did not ask for the operations that it may perform.
const NO_OPERATIONS: i32 = i32::MIN;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let access = Access::of(broker, context);
    let offered = offers_streams_groups(broker);
    let mut response = StreamsGroupDescribeResponse::default();
    for group_id in repeats::limit(request.group_ids, Clone::clone) {
        let refused = |code: ResponseError, message: String| DescribedGroup {
            error_code: code.code(),
            error_message: Some(message).filter(|message| !message.is_empty()),
            group_id: group_id.clone(),
            authorized_operations: NO_OPERATIONS,
            ..DescribedGroup::default()
        };
        let described = if !offered {
            refused(ResponseError::UnsupportedVersion, String::new())
        } else if let Err(error) = access.check(Operation::Describe, Resource::Group(&group_id)) {
            refused(error, String::new())
        } else if group_id.is_empty() {
            refused(ResponseError::InvalidGroupId, String::new())
        } else {
            match broker.groups.streams_describe(&group_id).await {
                Ok(group) if !access.allows_topics(topics(&group)) => {
                    refused(ResponseError::TopicAuthorizationFailed, FORBIDDEN_TOPICS.to_owned())
                }
                Ok(group) => DescribedGroup {
                    authorized_operations: if request.include_authorized_operations {
                        authorized_operations::group(&access, &group_id)
                    } else {
                        NO_OPERATIONS
                    },
                    topology_description_status: if request.include_topology_description { NOT_STORED } else { 0 },
                    assignor_name: Some(STICKY.to_owned()),
                    ..group
                },
                Err(error) => refused(error.code, error.message),
            }
        };
        response.groups.push(described);
    }
    response
}

fn topics(group: &DescribedGroup) -> impl Iterator<Item = &str> {
    let subtopologies = group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten());
    subtopologies.flat_map(|one| {
        let infos = one.repartition_source_topics.iter().chain(&one.state_changelog_topics);
        let names = one.source_topics.iter().chain(&one.repartition_sink_topics);
        names.chain(infos.map(|topic| &topic.name)).map(String::as_str)
    })
}
