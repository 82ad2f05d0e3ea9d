//! ConsumerGroupHeartbeat v0-1 (KIP-848, KIP-1082): members of the consumer protocol join, stay and leave with it.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

use crate::api::Broker;
use crate::api::request::access::{Access, Resource, shown_topics};
use crate::api::request::context::RequestContext;
use crate::api::request::group_strings::{client_host, copied, copied_option, is_of_groups_course, str_bytes};
use crate::cluster::decide::features::GROUP_VERSION;
use crate::config::meta_properties::random_id_text;
use crate::group::consumer::heartbeat::{HeartbeatReply, HeartbeatRequest};
use crate::group::consumer::partitions::Partitions;
use crate::group::consumer::{GroupError, LEFT_EPOCH, LEFT_FOR_NOW_EPOCH};
use crate::security::acl::Operation;

/// First version in which members choose their ids themselves.
const OWN_ID_VERSION: i16 = 1;
/// The least time before librdkafka gets the answer to a new subscription.
///
/// If a program calls `subscribe`, `unsubscribe` and `subscribe` in a row, and an answer with other partitions comes in
/// between, librdkafka 2.16 leaves the group, but does not notice that it has to join again: it gets no partitions, or ends
/// with a fatal error. Apache Kafka's answers take longer than such a row of calls.
///
/// This makes the fault rare. It cannot prevent it, because partitions may also arrive just before such calls: then the client leaves the group in the middle of the
/// rebalance, forgets the new subscription, and sends no more heartbeats.
const HELD_BACK_FOR: Duration = Duration::from_millis(6);
/// The client did not send this number.
const NOT_SENT: i32 = -1;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let group_id = request.group_id.0.clone();
    let earliest = earliest_answer(context, &request);
    let answered = answered(broker, context, request).await;
    if let Some(earliest) = earliest {
        sleep_until(earliest).await;
    }
    match answered {
        Ok(response) => response,
        Err(error) => {
            if !is_of_groups_course(error.code) {
                context.refused(error.code, &group_id, &error);
            }
            let message = Some(error.message).filter(|message| !message.is_empty());
            ConsumerGroupHeartbeatResponse::default()
                .with_error_code(error.code.code())
                .with_error_message(message.map(StrBytes::from_string))
        }
    }
}

/// Whether the cluster offers the consumer protocol.
pub fn offers_consumer_protocol(broker: &Broker) -> bool {
    broker.cluster.image().feature_level(GROUP_VERSION).is_some_and(|level| level >= 1)
        && broker.config().group_rebalance_protocols().iter().any(|protocol| protocol == "consumer")
}

async fn answered(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, GroupError> {
    if !offers_consumer_protocol(broker) {
        return Err(ResponseError::UnsupportedVersion.into());
    }
    let access = Access::of(broker, context);
    access.check(Operation::Read, Resource::Group(&request.group_id))?;
    let named = request.subscribed_topic_names.iter().flatten();
    if !access.allows_topics(named.map(|name| name.as_str())) {
        return Err(ResponseError::TopicAuthorizationFailed.into());
    }
    drop(access);
    if is_broken_join(&request) && context.connection.is_librdkafka() {
        let message = "The member has left the group. It must abandon all its partitions and rejoin.";
        return Err(GroupError::new(ResponseError::FencedMemberEpoch, message));
    }
    check(broker, context.api_version, &request)?;
    let member_id = if request.member_id.is_empty() { random_id_text().into() } else { copied(&request.member_id) };
    context.connection.activity.set_membership(&request.group_id, &member_id);
    let epoch = request.member_epoch;
    if epoch == LEFT_EPOCH || epoch == LEFT_FOR_NOW_EPOCH {
        let instance_id = copied_option(request.instance_id.as_ref());
        let for_now = epoch == LEFT_FOR_NOW_EPOCH;
        broker.groups.consumer_leave(&request.group_id, member_id.clone(), instance_id, for_now).await?;
        return Ok(ConsumerGroupHeartbeatResponse::default()
            .with_member_id(Some(str_bytes(&member_id)))
            .with_member_epoch(epoch));
    }
    let owned = request.topic_partitions.as_ref().map(|topics| -> Partitions {
        topics.iter().flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_id, *partition))).collect()
    });
    let asked = HeartbeatRequest {
        member_id,
        epoch,
        instance_id: copied_option(request.instance_id.as_ref()),
        rack_id: copied_option(request.rack_id.as_ref()),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != NOT_SENT),
        topics: request.subscribed_topic_names.as_ref().map(|names| names.iter().map(|name| copied(name)).collect()),
        regex: copied_option(request.subscribed_topic_regex.as_ref()),
        assignor: copied_option(request.server_assignor.as_ref()),
        owned,
        client_id: Arc::clone(&context.client_id),
        client_host: client_host(&context.connection.client_address),
        shown: shown_topics(broker, context),
    };
    broker.groups.consumer_heartbeat(&request.group_id, asked).await.map(to_client)
}

/// When to answer a heartbeat that follows a call of `subscribe`, if not at once.
fn earliest_answer(context: &RequestContext, request: &ConsumerGroupHeartbeatRequest) -> Option<Instant> {
    let subscribes = request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    (subscribes && context.connection.is_librdkafka()).then(|| Instant::now() + HELD_BACK_FOR)
}

/// What librdkafka sends when it has left the group in the middle of a rebalance, see [`HELD_BACK_FOR`]: it joins without
/// its data. Kafka answers `InvalidRequest`, and that is fatal for the consumer. After `FencedMemberEpoch` it joins
/// properly.
fn is_broken_join(request: &ConsumerGroupHeartbeatRequest) -> bool {
    request.member_epoch == 0 && request.rebalance_timeout_ms == NOT_SENT && !request.member_id.is_empty()
}

fn to_client(reply: HeartbeatReply) -> ConsumerGroupHeartbeatResponse {
    let assignment = reply.assignment.map(|partitions| {
        let topics = partitions.topics().map(|(topic_id, partitions)| {
            TopicPartitions::default().with_topic_id(*topic_id).with_partitions(partitions.iter().copied().collect())
        });
        Assignment::default().with_topic_partitions(topics.collect())
    });
    ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(str_bytes(&reply.member_id)))
        .with_member_epoch(reply.epoch)
        .with_heartbeat_interval_ms(reply.interval_ms)
        .with_assignment(assignment)
}

/// The checks that need only the request, in Kafka's order.
fn check(broker: &Broker, version: i16, request: &ConsumerGroupHeartbeatRequest) -> Result<(), GroupError> {
    let invalid = |message: &str| Err(GroupError::new(ResponseError::InvalidRequest, message));
    let is_blank = |text: &StrBytes| text.trim().is_empty();
    let epoch = request.member_epoch;
    if (version >= OWN_ID_VERSION || epoch > 0 || epoch == LEFT_EPOCH) && is_blank(&request.member_id) {
        return invalid("MemberId can't be empty.");
    }
    if is_blank(&request.group_id) {
        return invalid("GroupId can't be empty.");
    }
    if request.instance_id.as_ref().is_some_and(is_blank) {
        return invalid("InstanceId can't be empty.");
    }
    if request.rack_id.as_ref().is_some_and(is_blank) {
        return invalid("RackId can't be empty.");
    }
    match epoch {
        0 if request.rebalance_timeout_ms == NOT_SENT => {
            return invalid("RebalanceTimeoutMs must be provided in first request.");
        }
        0 if request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) => {
            return invalid("TopicPartitions must be empty when (re-)joining.");
        }
        0 if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() => {
            return invalid("Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.");
        }
        LEFT_FOR_NOW_EPOCH if request.instance_id.is_none() => return invalid("InstanceId can't be null."),
        ..LEFT_FOR_NOW_EPOCH => return invalid("MemberEpoch is invalid."),
        _ => {}
    }
    let assignors = &broker.groups.config().consumer.assignors;
    match &request.server_assignor {
        Some(name) if !assignors.iter().any(|known| **known == **name) => {
            let message = format!(
                "ServerAssignor {name} is not supported. Supported assignors: {}.",
                assignors.iter().map(|name| &**name).collect::<Vec<_>>().join(", ")
            );
            Err(GroupError::new(ResponseError::UnsupportedAssignor, message))
        }
        _ => Ok(()),
    }
}
