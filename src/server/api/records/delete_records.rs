//! DeleteRecords v0-2 (KIP-107): moves a partition's log start offset forward.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

use super::streams_purge;
use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::decision::deadline;
use crate::api::request::error_code::ErrorCode;
use crate::api::request::meant_topics::MeantTopics;
use crate::archive;
use crate::cluster::MetadataImage;
use crate::security::acl::Operation;
use crate::types::{TopicIdPartition, topic_name};

/// In a request: "up to the high watermark".
const HIGH_WATERMARK: i64 = -1;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let deadline = deadline(request.timeout_ms);
    // The tasks below may run late, when other topics have these names.
    let image = broker.cluster.image();
    let meant = MeantTopics::of(request.topics.iter().map(|topic| (topic.name.as_str(), &topic.unknown_tagged_fields)));

    // Each waits for other brokers, so all wait together.
    let mut deletions = Vec::new();
    let access = Access::of(broker, context);
    for topic in &request.topics {
        let allowed = access.check(Operation::Delete, Resource::Topic(&topic.name));
        let allowed = allowed.and_then(|()| meant.check(&image, &topic.name).map_err(|refusal| refusal.error));
        for wanted in &topic.partitions {
            let image = Arc::clone(&image);
            let (broker, context, topic) = (Arc::clone(broker), context.clone(), topic.name.clone());
            let (partition, offset) = (wanted.partition_index, wanted.offset);
            deletions.push(tokio::spawn(async move {
                allowed?;
                delete_one(&broker, &context, &image, &topic, partition, offset, deadline).await
            }));
        }
    }
    drop(access);
    let mut deletions = deletions.into_iter();
    let mut response = DeleteRecordsResponse::default();
    for topic in &request.topics {
        let mut answered = DeleteRecordsTopicResult::default().with_name(topic.name.clone());
        for (wanted, deletion) in topic.partitions.iter().zip(&mut deletions) {
            let result = DeleteRecordsPartitionResult::default().with_partition_index(wanted.partition_index);
            answered.partitions.push(match deletion.await.unwrap_or(Err(ResponseError::UnknownServerError)) {
                Ok(low_watermark) => result.with_low_watermark(low_watermark),
                Err(error) => result.with_low_watermark(-1).with_error_code(error.code()),
            });
        }
        if !answered.partitions.is_empty() {
            response.topics.push(answered);
        }
    }
    response
}

/// Below its start, a log does not know where it went on after a loss. If this leader failed before its report, the next
/// one would name the log start, and a returning replica would not save the lost records.
async fn losses_located(broker: &Broker, id: TopicIdPartition) {
    let mut image = broker.cluster.image();
    while image.has_unlocated_loss(&id) {
        broker.cluster.wait_applied(image.offset() + 1).await;
        image = broker.cluster.image();
    }
}

async fn delete_one(
    broker: &Arc<Broker>,
    context: &RequestContext,
    image: &MetadataImage,
    topic: &str,
    partition: i32,
    offset: i64,
    deadline: Instant,
) -> Result<i64, ResponseError> {
    let known = image.topic(topic).ok_or(ResponseError::UnknownTopicOrPartition)?;
    known.partition(partition).ok_or(ResponseError::UnknownTopicOrPartition)?;
    if topic_name::is_internal(topic) {
        return Err(ResponseError::InvalidTopicException);
    }
    let partition = broker.replicas.hosted(known.id, partition).map_err(|error| error.error())?;
    partition.check_leader(-1).map_err(|error| error.error())?;
    timeout_at(deadline, losses_located(broker, partition.id())).await.map_err(|_| ResponseError::RequestTimedOut)?;
    let leadership = partition.check_leader(-1).map_err(|error| error.error())?;
    let config = partition.config();
    let holds_state = config.cleanup_compact || topic == topic_name::SCHEMAS_TOPIC;
    if holds_state && !config.cleanup_delete {
        return Err(ResponseError::PolicyViolation);
    }
    let high_watermark = partition.high_watermark();
    let is_purge = offset != HIGH_WATERMARK && streams_purge::is_purge(&context.client_id, topic);
    let mut offset = if offset == HIGH_WATERMARK { high_watermark } else { offset };
    if offset > high_watermark {
        partition.check_no_successor(leadership.leader_epoch).map_err(|error| error.error())?;
    }
    if offset < 0 || offset > high_watermark {
        return Err(ResponseError::OffsetOutOfRange);
    }
    if is_purge {
        let limit = timeout_at(deadline, streams_purge::limit(broker, &partition, offset)).await;
        let limit = limit.unwrap_or(Err(ResponseError::RequestTimedOut));
        offset = limit.inspect_err(|error| context.refused(*error, topic, &streams_purge::reason(*error)))?;
        // The partition may have lost its tail meanwhile.
        partition.check_leader(leadership.leader_epoch).map_err(|error| error.error())?;
    }
    archive::delete_records(&broker.cluster, &partition, offset).await.map_err(|error| error.error())?;
    let works = |id| broker.cluster.image().is_active(id);
    let deleted = timeout_at(deadline, partition.deleted_everywhere(offset, works)).await;
    deleted.map_err(|_| ResponseError::RequestTimedOut)?.map_err(|error| error.error())
}
