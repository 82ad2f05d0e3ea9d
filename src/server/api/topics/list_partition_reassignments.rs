//! ListPartitionReassignments v0 (KIP-455): the partitions that are being moved to other replicas.

use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    BrokerId, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;
use tokio::time::Instant;

use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::api::request::decision::{TIMEOUT, deadline, within};
use crate::cluster::metadata::image::Topic;
use crate::cluster::metadata::record::{PartitionState, Replicas};
use crate::cluster::{ApiError, Cluster, ClusterError};

pub async fn handle(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    // Kafka ignores the timeout, so some clients send 0.
    let until = if request.timeout_ms > 0 { deadline(request.timeout_ms) } else { Instant::now() + TIMEOUT };
    // Scripts wait for an empty list before they take a broker out, so it must not come from old metadata.
    // `kafka-topics --describe` names its partitions, and works without a quorum.
    if request.topics.is_none()
        && let Err(ApiError { error, message }) = within(until, catch_up(&broker.cluster)).await
    {
        return ListPartitionReassignmentsResponse::default()
            .with_error_code(error.code())
            .with_error_message(message.map(StrBytes::from_string));
    }

    let image = broker.cluster.image();
    let topics = match &request.topics {
        None => image.topics().filter_map(|topic| ongoing(topic, 0..topic.partition_count())).collect(),
        Some(wanted) => wanted
            .iter()
            .filter_map(|wish| ongoing(image.topic(&wish.name)?, wish.partition_indexes.iter().copied()))
            .collect(),
    };
    ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(topics)
}

/// Returns when this node has all that the quorum has decided so far. Kafka forwards the request instead, which a leader
/// of 0.2.0 would refuse.
async fn catch_up(cluster: &Cluster) -> Result<(), ClusterError> {
    if cluster.is_only_voter() {
        return Ok(());
    }
    match cluster.committed_offset().await {
        Ok(offset) => cluster.wait_published(offset).await,
        Err(ClusterError::OldLeader { leader, .. }) => {
            if !cluster.is_up_to_date().await {
                return Err(ClusterError::NotLeader { leader: Some(leader) });
            }
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// `None` if none of these partitions is being reassigned.
fn ongoing(topic: &Topic, indexes: impl Iterator<Item = i32>) -> Option<OngoingTopicReassignment> {
    let partitions: Vec<_> = indexes.filter_map(|index| reassignment(index, topic.partition(index)?)).collect();
    let name = TopicName(StrBytes::from_string(topic.name.to_string()));
    (!partitions.is_empty()).then(|| OngoingTopicReassignment::default().with_name(name).with_partitions(partitions))
}

fn reassignment(index: i32, partition: &PartitionState) -> Option<OngoingPartitionReassignment> {
    let rare = partition.rare.as_ref()?;
    if rare.adding_replicas.is_empty() && rare.removing_replicas.is_empty() {
        return None;
    }
    let ids = |replicas: &Replicas| replicas.iter().map(|id| BrokerId(*id)).collect();
    Some(
        OngoingPartitionReassignment::default()
            .with_partition_index(index)
            .with_replicas(ids(&partition.replicas))
            .with_adding_replicas(ids(&rare.adding_replicas))
            .with_removing_replicas(ids(&rare.removing_replicas)),
    )
}
