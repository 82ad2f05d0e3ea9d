//! How long decisions wait and take on the quorum's leader, like the event times of Kafka's controller. Without a
//! registry, nothing is counted.

use metrics::{Gauge, Histogram};

use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{BrokerStatus, NO_LEADER, Record};
use crate::metrics::{Registry, table};
use crate::types::{BrokerId, TopicIdPartition};

#[derive(Clone, Debug)]
pub struct ClusterMetrics {
    /// From the request until the decision starts.
    pub(crate) queue_ms: Histogram,
    pub(crate) decide_ms: Histogram,
    /// From the beginning of a decision about new leaders until it is committed.
    pub(crate) election_ms: Histogram,
    pub(crate) commit_seconds: Histogram,
    queued: Gauge,
}

/// A decision that waits for those before it. Counted until this is dropped.
pub(crate) struct Queued(Gauge);

impl Drop for Queued {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

impl ClusterMetrics {
    pub fn new(registry: &Registry) -> Self {
        Self {
            queue_ms: registry.histogram(&table::EVENT_QUEUE_TIME_MS, &[]),
            decide_ms: registry.histogram(&table::EVENT_QUEUE_PROCESSING_TIME_MS, &[]),
            election_ms: registry.histogram(&table::LEADER_ELECTION_TIME_MS, &[]),
            commit_seconds: registry.buckets(&table::COMMIT_DURATION, &[]),
            queued: registry.gauge(&table::EVENT_QUEUE_SIZE, &[]),
        }
    }

    pub(crate) fn queue(&self) -> Queued {
        self.queued.increment(1.0);
        Queued(self.queued.clone())
    }
}

/// Whether these records give a partition a new leader.
pub(crate) fn elect_leaders(image: &MetadataImage, records: &[Record]) -> bool {
    records.iter().any(|record| match record {
        Record::PartitionChanged { topic_id, partition, state } => {
            let id = TopicIdPartition { topic_id: *topic_id, partition: *partition };
            state.has_leader() && image.partition(&id).is_some_and(|before| before.leader != state.leader)
        }
        // It may lead again what only it can lead. Otherwise, others lead what it led.
        Record::BrokerTurned { id, to, .. } => {
            image.topics().flat_map(|topic| &topic.partitions).any(|state| match to {
                BrokerStatus::Active => state.leader == NO_LEADER && state.replicas.contains(id),
                _ => state.leader == *id && state.isr.len() > 1,
            })
        }
        Record::BrokersFenced { brokers } => {
            let is_left = |id: &BrokerId| brokers.iter().all(|(fenced, _)| fenced != id);
            let mut states = image.topics().flat_map(|topic| &topic.partitions);
            states.any(|state| !is_left(&state.leader) && state.isr.iter().any(is_left))
        }
        _ => false,
    })
}

impl Default for ClusterMetrics {
    fn default() -> Self {
        Self {
            queue_ms: Histogram::noop(),
            decide_ms: Histogram::noop(),
            election_ms: Histogram::noop(),
            commit_seconds: Histogram::noop(),
            queued: Gauge::noop(),
        }
    }
}
