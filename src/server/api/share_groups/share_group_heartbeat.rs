//! ShareGroupHeartbeat v1 (KIP-932): members of share groups join, stay and leave.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

use super::share_answers::{is_member_id, offers_share_groups};
use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::group_strings::{client_host, copied, copied_option, is_of_groups_course, str_bytes};
use crate::group::consumer::{GroupError, LEFT_EPOCH};
use crate::group::share::heartbeat::{ShareHeartbeat, ShareHeartbeatReply};
use crate::security::acl::Operation;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let group_id = request.group_id.0.clone();
    match answered(broker, context, request).await {
        Ok(reply) => to_client(reply),
        Err(error) => {
            if !is_of_groups_course(error.code) {
                context.refused(error.code, &group_id, &error);
            }
            ShareGroupHeartbeatResponse::default()
                .with_error_code(error.code.code())
                .with_error_message(Some(StrBytes::from_string(error.message)).filter(|message| !message.is_empty()))
        }
    }
}

async fn answered(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareHeartbeatReply, GroupError> {
    if !offers_share_groups(broker) {
        return Err(ResponseError::UnsupportedVersion.into());
    }
    let access = Access::of(broker, context);
    access.check(Operation::Read, Resource::Group(&request.group_id))?;
    if !is_member_id(&request.member_id) {
        return Err(ResponseError::InvalidRequest.into());
    }
    let named = request.subscribed_topic_names.iter().flatten();
    if !access.allows_topics(named.map(|name| name.as_str())) {
        return Err(ResponseError::TopicAuthorizationFailed.into());
    }
    drop(access);
    check(&request)?;
    let member_id = copied(&request.member_id);
    context.connection.activity.set_membership(&request.group_id, &member_id);
    if request.member_epoch == LEFT_EPOCH {
        return broker.groups.share_leave(&request.group_id, member_id).await;
    }
    let asked = ShareHeartbeat {
        member_id,
        epoch: request.member_epoch,
        rack_id: copied_option(request.rack_id.as_ref()),
        topics: request.subscribed_topic_names.as_ref().map(|names| names.iter().map(|name| copied(name)).collect()),
        client_id: Arc::clone(&context.client_id),
        client_host: client_host(&context.connection.client_address),
    };
    broker.share_groups.heartbeat(&request.group_id, asked).await
}

/// The checks that need only the request, in Kafka's order.
fn check(request: &ShareGroupHeartbeatRequest) -> Result<(), GroupError> {
    let invalid = |message: &str| Err(GroupError::new(ResponseError::InvalidRequest, message));
    if request.member_id.trim().is_empty() {
        return invalid("MemberId can't be empty.");
    }
    if request.group_id.trim().is_empty() {
        return invalid("GroupId can't be empty.");
    }
    if request.rack_id.as_ref().is_some_and(|rack| rack.trim().is_empty()) {
        return invalid("RackId can't be empty.");
    }
    match request.member_epoch {
        0 if request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty) => {
            invalid("SubscribedTopicNames must be set in first request.")
        }
        epoch if epoch < LEFT_EPOCH => invalid("MemberEpoch is invalid."),
        _ => Ok(()),
    }
}

fn to_client(reply: ShareHeartbeatReply) -> ShareGroupHeartbeatResponse {
    let assignment = reply.assignment.map(|partitions| {
        let topics = partitions.topics().map(|(topic_id, partitions)| {
            TopicPartitions::default().with_topic_id(*topic_id).with_partitions(partitions.iter().copied().collect())
        });
        Assignment::default().with_topic_partitions(topics.collect())
    });
    ShareGroupHeartbeatResponse::default()
        .with_member_id(Some(str_bytes(&reply.member_id)))
        .with_member_epoch(reply.epoch)
        .with_heartbeat_interval_ms(reply.interval_ms)
        .with_assignment(assignment)
}
