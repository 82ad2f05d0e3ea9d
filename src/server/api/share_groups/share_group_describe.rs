//! ShareGroupDescribe v1 (KIP-932).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::share_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions};
use kafka_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

use super::share_answers::offers_share_groups;
use crate::api::Broker;
use crate::api::request::access::{Access, FORBIDDEN_TOPICS, Resource};
use crate::api::request::authorized_operations;
use crate::api::request::context::RequestContext;
use crate::api::request::group_strings::{str_bytes, str_bytes_option};
use crate::api::request::repeats;
use crate::cluster::MetadataImage;
use crate::group::share::ShareMember;
use crate::group::share::assignor::SIMPLE;
use crate::group::share::heartbeat::DescribedShareGroup;
use crate::security::acl::Operation;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let access = Access::of(broker, context);
    let offered = offers_share_groups(broker);
    let mut response = ShareGroupDescribeResponse::default();
    for group_id in repeats::limit(request.group_ids, Clone::clone) {
        let refused = |code: ResponseError, message: String| {
            let message = Some(message).filter(|message| !message.is_empty()).map(StrBytes::from_string);
            DescribedGroup::default().with_error_code(code.code()).with_error_message(message)
        };
        let described = if !offered {
            refused(ResponseError::UnsupportedVersion, String::new())
        } else if let Err(error) = access.check(Operation::Describe, Resource::Group(&group_id)) {
            refused(error, String::new())
        } else if group_id.is_empty() {
            refused(ResponseError::InvalidGroupId, String::new())
        } else {
            match broker.groups.share_describe(&group_id).await {
                Ok(group) => {
                    let found = found(group, &broker.cluster.image());
                    let assigned = found.members.iter().flat_map(|member| &member.assignment.topic_partitions);
                    if !access.allows_topics(assigned.map(|topic| topic.topic_name.as_str())) {
                        refused(ResponseError::TopicAuthorizationFailed, FORBIDDEN_TOPICS.to_owned())
                    } else if request.include_authorized_operations {
                        found.with_authorized_operations(authorized_operations::group(&access, &group_id))
                    } else {
                        found
                    }
                }
                Err(error) => refused(error.code, error.message),
            }
        };
        response.groups.push(described.with_group_id(group_id));
    }
    response
}

fn found(group: DescribedShareGroup, image: &MetadataImage) -> DescribedGroup {
    let members = group.members.iter().map(|(member_id, described)| member(member_id, described, image));
    DescribedGroup::default()
        .with_group_state(StrBytes::from_static_str(group.state.name()))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.target_epoch)
        .with_assignor_name(StrBytes::from_static_str(SIMPLE))
        .with_members(members.collect())
}

fn member(member_id: &str, ShareMember { data, current }: &ShareMember, image: &MetadataImage) -> Member {
    let topics = current.assigned.topics().filter_map(|(topic_id, partitions)| {
        let name = image.topic_name(topic_id)?;
        let of_topic = TopicPartitions::default().with_topic_id(*topic_id).with_topic_name(TopicName(str_bytes(name)));
        Some(of_topic.with_partitions(partitions.iter().copied().collect()))
    });
    Member::default()
        .with_member_id(str_bytes(member_id))
        .with_rack_id(str_bytes_option(data.rack_id.as_ref()))
        .with_member_epoch(current.epoch)
        .with_client_id(str_bytes(&data.client_id))
        .with_client_host(str_bytes(&data.client_host))
        .with_subscribed_topic_names(data.topics.iter().map(|name| TopicName(str_bytes(name))).collect())
        .with_assignment(Assignment::default().with_topic_partitions(topics.collect()))
}
