//! ConsumerGroupDescribe v0-1: groups of the consumer protocol, with each member's current and target assignment.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions};
use kafka_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

use super::consumer_group_heartbeat::offers_consumer_protocol;
use crate::api::Broker;
use crate::api::request::access::{Access, FORBIDDEN_TOPICS, Resource};
use crate::api::request::authorized_operations;
use crate::api::request::context::RequestContext;
use crate::api::request::group_strings::{str_bytes, str_bytes_option};
use crate::api::request::repeats;
use crate::group::consumer::describe::{DescribedConsumerGroup, DescribedMember, DescribedTopic};
use crate::security::acl::Operation;

/// The type of a member that uses the classic protocol.
const CLASSIC_MEMBER: i8 = 0;
/// The type of a member that uses the consumer protocol.
const CONSUMER_MEMBER: i8 = 1;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let access = Access::of(broker, context);
    let offered = offers_consumer_protocol(broker);
    let mut response = ConsumerGroupDescribeResponse::default();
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
            match broker.groups.consumer_describe(&group_id).await {
                Ok(group) if !access.allows_topics(topics(&group)) => {
                    refused(ResponseError::TopicAuthorizationFailed, FORBIDDEN_TOPICS.to_owned())
                }
                Ok(group) if request.include_authorized_operations => {
                    found(group).with_authorized_operations(authorized_operations::group(&access, &group_id))
                }
                Ok(group) => found(group),
                Err(error) => refused(error.code, error.message),
            }
        };
        response.groups.push(described.with_group_id(group_id));
    }
    response
}

/// The topics that the answer would name, besides those to which members subscribe.
fn topics(group: &DescribedConsumerGroup) -> impl Iterator<Item = &str> {
    let partitions = group.members.iter().flat_map(|member| member.assignment.iter().chain(&member.target));
    partitions.map(|topic| &*topic.name)
}

fn found(group: DescribedConsumerGroup) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_state(StrBytes::from_static_str(group.state.name()))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.target_epoch)
        .with_assignor_name(str_bytes(&group.assignor))
        .with_members(group.members.into_iter().map(member).collect())
}

fn member(member: DescribedMember) -> Member {
    Member::default()
        .with_member_id(str_bytes(&member.member_id))
        .with_instance_id(str_bytes_option(member.instance_id.as_ref()))
        .with_rack_id(str_bytes_option(member.rack_id.as_ref()))
        .with_member_epoch(member.epoch)
        .with_client_id(str_bytes(&member.client_id))
        .with_client_host(str_bytes(&member.client_host))
        .with_subscribed_topic_names(member.topics.iter().map(|name| TopicName(str_bytes(name))).collect())
        .with_subscribed_topic_regex(Some(str_bytes(&member.regex)))
        .with_assignment(assignment(member.assignment))
        .with_target_assignment(assignment(member.target))
        .with_member_type(if member.is_classic { CLASSIC_MEMBER } else { CONSUMER_MEMBER })
}

fn assignment(topics: Vec<DescribedTopic>) -> Assignment {
    let topic = |topic: DescribedTopic| {
        TopicPartitions::default()
            .with_topic_id(topic.id)
            .with_topic_name(TopicName(str_bytes(&topic.name)))
            .with_partitions(topic.partitions)
    };
    Assignment::default().with_topic_partitions(topics.into_iter().map(topic).collect())
}
