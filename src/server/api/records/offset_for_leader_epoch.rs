//! OffsetForLeaderEpoch v0-4 (KIP-101, KIP-320): where a leader epoch ends, so that consumers and followers find where
//! their log differs from the leader's.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::ErrorCode;
use crate::security::acl::Operation;

/// The client did not send the current epoch. Smaller numbers are older than every epoch.
const NO_EPOCH: i32 = -1;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let access = Access::of(broker, context);
    let is_follower = access.shows(Operation::ClusterAction, Resource::Cluster);
    let mut response = OffsetForLeaderEpochResponse::default();
    for topic in &request.topics {
        let mut answered = OffsetForLeaderTopicResult::default().with_topic(topic.topic.clone());
        let is_allowed = is_follower || access.allows(Operation::Describe, Resource::Topic(&topic.topic));
        for wanted in &topic.partitions {
            let found =
                EpochEndOffset::default().with_partition(wanted.partition).with_leader_epoch(-1).with_end_offset(-1);
            let end = match is_allowed {
                true => end_offset(broker, &topic.topic, wanted),
                false => Err(ResponseError::TopicAuthorizationFailed),
            };
            answered.partitions.push(match end {
                Ok(Some((epoch, end_offset))) => found.with_leader_epoch(epoch).with_end_offset(end_offset),
                Ok(None) => found,
                Err(error) => found.with_error_code(error.code()),
            });
        }
        response.topics.push(answered);
    }
    response
}

fn end_offset(
    broker: &Arc<Broker>,
    topic: &str,
    wanted: &OffsetForLeaderPartition,
) -> Result<Option<(i32, i64)>, ResponseError> {
    let image = broker.cluster.image();
    let topic = image.topic(topic).ok_or(ResponseError::UnknownTopicOrPartition)?;
    topic.partition(wanted.partition).ok_or(ResponseError::UnknownTopicOrPartition)?;
    let partition = broker.replicas.hosted(topic.id, wanted.partition).map_err(|error| error.error())?;
    if wanted.current_leader_epoch < NO_EPOCH {
        return Err(ResponseError::FencedLeaderEpoch);
    }
    let leadership = partition.check_leader(wanted.current_leader_epoch).map_err(|error| error.error())?;
    if wanted.leader_epoch > leadership.leader_epoch {
        partition.check_no_successor(leadership.leader_epoch).map_err(|error| error.error())?;
    }
    partition.epoch_end_for_consumer(&image, wanted.leader_epoch).map_err(|error| error.error())
}
