//! Topics for tests of groups, created in the same way as in a cluster.

use std::sync::Arc;
use uuid::Uuid;

use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::format::{FEATURE, NEWEST_VERSION};
use crate::cluster::metadata::lost_tails::LostTail;
use crate::cluster::metadata::record::{BrokerState, Record, Replicas};
use crate::cluster::{ConfigResource, Delta, MetadataImage, NO_LEADER, PartitionState, ResourceKind};
use crate::types::TopicIdPartition;

/// A cluster's metadata that tests can change.
#[derive(Clone, Default)]
pub struct TestTopics {
    pub image: Arc<MetadataImage>,
    created: u128,
}

fn partition() -> PartitionState {
    let replicas = Replicas::from([1]);
    PartitionState::new(replicas.clone(), replicas).unwrap()
}

impl TestTopics {
    pub fn with(topics: &[(&str, usize)]) -> Self {
        let mut all = Self::default();
        topics.iter().for_each(|(name, partitions)| drop(all.create(name, *partitions)));
        all
    }

    /// Adds a broker, so that partitions have racks.
    pub fn register(&mut self, id: i32, rack: &str) -> Delta {
        self.change(Record::BrokerRegistered(BrokerState {
            id,
            epoch: 0,
            incarnation_id: Uuid::from_u128(1),
            endpoints: Vec::new(),
            rack: Some(rack.into()),
            features: Default::default(),
            fenced: false,
            in_controlled_shutdown: false,
            log_dirs: Vec::new(),
        }))
    }

    /// Ends the upgrade, so that the metadata remember deleted topics.
    pub fn finalise(&mut self) -> Delta {
        self.change(Record::FeatureLevelChanged { name: FEATURE.into(), level: NEWEST_VERSION.into() })
    }

    fn change(&mut self, record: Record) -> Delta {
        let (mut image, mut delta) = ((*self.image).clone(), Delta::default());
        apply(&mut image, &[record], &mut delta).unwrap();
        self.image = Arc::new(image);
        delta
    }

    pub fn create(&mut self, name: &str, partitions: usize) -> Delta {
        self.created += 1;
        self.create_as(Uuid::from_u128(self.created), name, vec![partition(); partitions])
    }

    pub fn create_as(&mut self, id: Uuid, name: &str, partitions: Vec<PartitionState>) -> Delta {
        self.change(Record::TopicCreated { id, name: name.into(), partitions })
    }

    pub fn grow(&mut self, name: &str, more: usize) -> Delta {
        let topic = self.image.topic(name).unwrap().clone();
        let partitions = vec![partition(); more];
        self.change(Record::PartitionsAdded { topic_id: topic.id, first: topic.partition_count(), partitions })
    }

    pub fn delete(&mut self, name: &str) -> Delta {
        let id = self.id(name);
        self.change(Record::TopicDeleted { id })
    }

    /// Partition 0 gets the leader epoch 5, and may lack its newest records.
    pub fn lose_tail(&mut self, name: &str) -> Delta {
        self.lose_tail_in(name, 5)
    }

    pub fn lose_tail_in(&mut self, name: &str, leader_epoch: i32) -> Delta {
        let topic_id = self.id(name);
        let state = PartitionState { leader_epoch, ..partition() };
        self.change(Record::PartitionChanged { topic_id, partition: 0, state });
        self.change(Record::LogsRewound { partitions: vec![TopicIdPartition { topic_id, partition: 0 }] })
    }

    /// A leader goes on after [`Self::lose_tail`].
    pub fn resume_at(&mut self, name: &str, offset: i64) -> Delta {
        let id = TopicIdPartition { topic_id: self.id(name), partition: 0 };
        let tail = LostTail { leader_epoch: 5, resumed_at: Some(offset), is_at_log_start: false };
        self.change(Record::LostTailsReported { tails: vec![(id, tail)] })
    }

    /// For partition 0, after [`Self::lose_tail`].
    pub fn lose_leader(&mut self, name: &str) -> Delta {
        let state = PartitionState { leader: NO_LEADER, leader_epoch: 6, ..partition() };
        self.change(Record::PartitionChanged { topic_id: self.id(name), partition: 0, state })
    }

    pub fn configure(&mut self, group: &str, key: &str, value: &str) -> Delta {
        let resource = ConfigResource::new(ResourceKind::Group, group);
        self.change(Record::ConfigChanged { resource, key: key.into(), value: Some(value.into()) })
    }

    pub fn configure_topic(&mut self, topic: &str, key: &str, value: &str) -> Delta {
        let resource = ConfigResource::topic(topic);
        self.change(Record::ConfigChanged { resource, key: key.into(), value: Some(value.into()) })
    }

    pub fn id(&self, name: &str) -> Uuid {
        self.image.topic_id(name).unwrap()
    }
}
