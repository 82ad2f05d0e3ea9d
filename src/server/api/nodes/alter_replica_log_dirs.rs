//! AlterReplicaLogDirs v0-2 (KIP-113): moves replicas to other log directories of this broker.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, TopicName};
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::NONE;
use crate::config::broker::absolute;
use crate::config::kafka_folder;
use crate::security::acl::Operation;
use crate::types::TopicIdPartition;

/// Kafka's longest name of a folder for a partition that moves.
const MAX_FOLDER_NAME_BYTES: usize = 255;
/// What Kafka adds to the topic in such a name, besides the partition's digits: two separators, 32 hexadecimal digits,
/// "-future".
const FOLDER_NAME_REST_BYTES: usize = 41;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let allowed = Access::of(broker, context).check(Operation::Alter, Resource::Cluster);
    let mut results: Vec<AlterReplicaLogDirTopicResult> = Vec::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for index in &topic.partitions {
                let error = match allowed {
                    Ok(()) => place(broker, &topic.name, *index, &dir.path).await.err(),
                    Err(error) => Some(error),
                };
                partitions.push(
                    AlterReplicaLogDirPartitionResult::default()
                        .with_partition_index(*index)
                        .with_error_code(error.map_or(NONE, |error| error.code())),
                );
            }
            match results.iter_mut().find(|result| result.topic_name == topic.name) {
                Some(result) => result.partitions.extend(partitions),
                None => results.push(
                    AlterReplicaLogDirTopicResult::default()
                        .with_topic_name(topic.name.clone())
                        .with_partitions(partitions),
                ),
            }
        }
    }
    AlterReplicaLogDirsResponse::default().with_results(results)
}

async fn place(broker: &Broker, topic: &TopicName, index: i32, dir: &str) -> Result<(), ResponseError> {
    if topic.len() + index.to_string().len() + FOLDER_NAME_REST_BYTES > MAX_FOLDER_NAME_BYTES {
        return Err(ResponseError::InvalidTopicException);
    }
    let path = absolute(dir);
    let target = broker.replicas.stores().iter().position(|store| kafka_folder::configured(store.path()) == path);
    let target = target.ok_or(ResponseError::LogDirNotFound)?;
    if broker.config().is_cordoned(&path) {
        return Err(ResponseError::InvalidReplicaAssignment);
    }
    let image = broker.cluster.image();
    let topic = image.topic(topic).filter(|topic| topic.partition(index).is_some());
    let id = topic.ok_or(ResponseError::UnknownTopicOrPartition)?.id;
    let directories = &broker.replicas.space().directories;
    let Some(partition) = broker.replicas.partition(id, index) else {
        // A reassignment that names log directories asks for them before the replica is here.
        broker.replicas.want_directory(TopicIdPartition { topic_id: id, partition: index }, target);
        directories[target].set_vacated(false);
        return Err(ResponseError::ReplicaNotAvailable);
    };

    // Before the move, so that the broker does not fill the space that it leaves.
    if let Some(source) =
        directories.iter().position(|one| partition.log().is_in(&one.store)).filter(|at| *at != target)
    {
        directories[source].set_vacated(true);
        broker.replicas.cancel_unasked_moves_into(&directories[source].store);
        directories[target].set_vacated(false);
    }
    broker.replicas.move_to(&partition, target).await.map_err(|error| {
        tracing::warn!(topic = %partition.topic(), partition = index, %dir, %error, "cannot move a replica to this log directory");
        ResponseError::KafkaStorageError
    })
}
