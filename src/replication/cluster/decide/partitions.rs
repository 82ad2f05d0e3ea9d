//! Adds partitions to topics (Kafka's `ReplicationControlManager.createPartitions`).

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;

use super::topics::{manual_partition, place_partitions};
use super::{ApiError, Decision, PartitionQuota, Randomness, forgotten_epochs};
use crate::cluster::metadata::image::{MetadataImage, Topic};
use crate::cluster::metadata::record::{PartitionState, Record, Replicas};
use crate::types::topic_name::is_internal;
use crate::types::{BrokerId, TopicIdPartition};

/// Checks replicas chosen by a client. `replication_factor` is that of the topic's existing partitions, if there are
/// any.
///
/// # Errors
/// Kafka's `InvalidReplicaAssignment` with its message.
pub fn validate_manual_assignment(
    image: &MetadataImage,
    replicas: &[i32],
    replication_factor: Option<usize>,
) -> Result<(), ApiError> {
    let refuse = |message: String| Err(ApiError::new(ResponseError::InvalidReplicaAssignment, message));
    if replicas.is_empty() {
        return refuse("The manual partition assignment includes an empty replica list.".to_owned());
    }
    let mut sorted = replicas.to_vec();
    sorted.sort_unstable();
    let mut previous = None;
    for id in &sorted {
        if image.broker(*id).is_none() {
            return refuse(format!(
                "The manual partition assignment includes broker {id}, but no such broker is registered."
            ));
        }
        if previous == Some(id) {
            return refuse(format!("The manual partition assignment includes the broker {id} more than once."));
        }
        previous = Some(id);
    }
    match replication_factor {
        Some(expected) if expected != sorted.len() => refuse(format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is not consistent with previous partitions, which have {expected} replica(s).",
            sorted.len()
        )),
        _ => Ok(()),
    }
}

/// Adds partitions. The names in `topics` must be distinct. The results are in the same order.
pub fn create(
    image: &MetadataImage,
    topics: &[CreatePartitionsTopic],
    validate_only: bool,
    nearly_full: &[BrokerId],
    random: &mut dyn Randomness,
    mut quota: PartitionQuota,
) -> Decision<Vec<Result<(), ApiError>>> {
    let mut records = Vec::new();
    let mut reply = Vec::with_capacity(topics.len());
    for request in topics {
        reply.push(add(image, request, nearly_full, random, &mut quota).map(|new| records.extend(new)));
    }
    if validate_only {
        records.clear();
    }
    Decision { records, reply }
}

fn add(
    image: &MetadataImage,
    request: &CreatePartitionsTopic,
    nearly_full: &[BrokerId],
    random: &mut dyn Randomness,
    quota: &mut PartitionQuota,
) -> Result<Vec<Record>, ApiError> {
    let topic =
        image.topic(request.name.as_str()).ok_or_else(|| ApiError::bare(ResponseError::UnknownTopicOrPartition))?;
    let present = topic.partition_count();
    if request.count == present {
        return Err(ApiError::new(
            ResponseError::InvalidPartitions,
            format!("Topic already has {present} partition(s)."),
        ));
    }
    if request.count < present {
        return Err(ApiError::new(
            ResponseError::InvalidPartitions,
            format!(
                "The topic {} currently has {present} partition(s); {} would not be an increase.",
                request.name.as_str(),
                request.count
            ),
        ));
    }
    super::schemas::check_more_partitions(&topic.name)?;
    if is_internal(&topic.name) {
        let message = format!(
            "The topic {} gets no more partitions, because their number decides which coordinator has the state of each group or producer. Leave this topic out.",
            topic.name
        );
        return Err(ApiError::new(ResponseError::InvalidPartitions, message));
    }
    let additional = request.count - present;
    let mut partitions = added_partitions(image, request, topic, additional, nearly_full, random)?;
    quota(partitions.len())?;

    let first_epoch = forgotten_epochs::of_added_partitions(image, topic);
    if let Some(first_epoch) = first_epoch {
        for state in &mut partitions {
            state.leader_epoch = first_epoch;
            // The leader may still have records of the forgotten partition. The others are in sync once they have them.
            state.isr = Replicas::from_iter([state.leader]);
        }
    }
    let mut records = vec![Record::PartitionsAdded { topic_id: topic.id, first: present, partitions }];
    if first_epoch.is_some() {
        let added = (present..request.count).map(|partition| TopicIdPartition { topic_id: topic.id, partition });
        records.push(Record::LogsRewound { partitions: added.collect() });
    }
    if request.assignments.is_some() {
        records.extend(image.pin(topic.id, present..request.count));
    }
    Ok(records)
}

fn added_partitions(
    image: &MetadataImage,
    request: &CreatePartitionsTopic,
    topic: &Topic,
    additional: i32,
    nearly_full: &[BrokerId],
    random: &mut dyn Randomness,
) -> Result<Vec<PartitionState>, ApiError> {
    let first = TopicIdPartition { topic_id: topic.id, partition: 0 };
    let replication_factor = i16::try_from(image.settled_replicas(&first)).unwrap_or(i16::MAX);
    let Some(assignments) = &request.assignments else {
        // Kafka writes one record per partition, and limits the number of records per request.
        if i64::from(additional) > super::topics::MAX_PARTITIONS_PER_REQUEST {
            return Err(ApiError::new(
                ResponseError::PolicyViolation,
                "Excessively large number of partitions per request.",
            ));
        }
        return place_partitions(
            image,
            usize::try_from(additional).unwrap_or(0),
            replication_factor,
            nearly_full,
            random,
        );
    };
    if i32::try_from(assignments.len()) != Ok(additional) {
        return Err(ApiError::new(
            ResponseError::InvalidReplicaAssignment,
            format!(
                "Attempted to add {additional} additional partition(s), but only {} assignment(s) were specified.",
                assignments.len()
            ),
        ));
    }
    (topic.partition_count()..)
        .zip(assignments)
        .map(|(index, assignment)| {
            let replicas: Replicas = assignment.broker_ids.iter().map(|id| id.0).collect();
            validate_manual_assignment(image, &replicas, Some(usize::try_from(replication_factor).unwrap_or(0)))?;
            manual_partition(image, index, replicas)
        })
        .collect()
}
