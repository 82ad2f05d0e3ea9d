//! The changes from one image to the next, so that subscribers need not compare whole images.
//!
//! A delta only names what changed. The new state is in the image that comes with it. Consecutive deltas can be merged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

use super::image::{MetadataImage, Topic};
use super::record::PartitionLeader;
use super::record::{ConfigResource, RarePartitionState};
use crate::types::{BrokerId, TopicIdPartition};

#[derive(Clone, Debug, Default)]
pub struct Delta {
    /// New topics. Their partitions are not in `partitions`.
    pub topics_created: BTreeSet<Uuid>,
    /// Deleted topics with their last state.
    pub topics_deleted: BTreeMap<Uuid, Arc<Topic>>,
    /// Partitions that were added to an existing topic, or whose replicas, ISR, leader, epochs or losses changed.
    pub partitions: BTreeSet<TopicIdPartition>,
    /// Partitions whose archive changed. Their topic may be new, or deleted since.
    pub archives: BTreeSet<TopicIdPartition>,
    /// Leaders that are about to be deposed. A snapshot does not have them.
    pub to_drain: BTreeSet<PartitionLeader>,
    /// The quorum is about to lose its majority. A snapshot does not say so.
    pub quorum_ends: bool,
    pub configs: BTreeSet<ConfigResource>,
    /// Brokers that were registered, changed or unregistered.
    pub brokers: BTreeSet<BrokerId>,
    pub features_changed: bool,
    pub producer_ids_changed: bool,
    pub quotas_changed: bool,
    /// ACLs, SCRAM credentials or delegation tokens.
    pub access_changed: bool,
    /// Whose the bucket is.
    pub owner_changed: bool,
    /// Marks of nodes, holds, pins, wanted factors or the balancer's moves.
    pub balance_changed: bool,
}

impl Delta {
    pub fn is_empty(&self) -> bool {
        self.topics_created.is_empty()
            && self.topics_deleted.is_empty()
            && self.partitions.is_empty()
            && self.archives.is_empty()
            && self.to_drain.is_empty()
            && !self.quorum_ends
            && self.configs.is_empty()
            && self.brokers.is_empty()
            && !self.features_changed
            && !self.producer_ids_changed
            && !self.quotas_changed
            && !self.access_changed
            && !self.owner_changed
            && !self.balance_changed
    }

    pub(crate) fn topic_created(&mut self, id: Uuid) {
        self.topics_created.insert(id);
    }

    pub(crate) fn topic_deleted(&mut self, topic: Arc<Topic>) {
        // Nobody has seen a topic that was created and deleted between two images.
        if !self.topics_created.remove(&topic.id) {
            let all = TopicIdPartition { topic_id: topic.id, partition: i32::MIN }..=TopicIdPartition {
                topic_id: topic.id,
                partition: i32::MAX,
            };
            let changed: Vec<_> = self.partitions.range(all).copied().collect();
            for partition in changed {
                self.partitions.remove(&partition);
            }
            self.topics_deleted.insert(topic.id, topic);
        }
    }

    pub(crate) fn partition_changed(&mut self, partition: TopicIdPartition) {
        if !self.topics_created.contains(&partition.topic_id) {
            self.partitions.insert(partition);
        }
    }

    /// Adds the changes of a later delta.
    pub fn merge(&mut self, later: Self) {
        for topic in later.topics_deleted.into_values() {
            self.topic_deleted(topic);
        }
        self.topics_created.extend(later.topics_created);
        for partition in later.partitions {
            self.partition_changed(partition);
        }
        self.archives.extend(later.archives);
        self.to_drain.extend(later.to_drain);
        self.quorum_ends |= later.quorum_ends;
        self.configs.extend(later.configs);
        self.brokers.extend(later.brokers);
        self.features_changed |= later.features_changed;
        self.producer_ids_changed |= later.producer_ids_changed;
        self.quotas_changed |= later.quotas_changed;
        self.access_changed |= later.access_changed;
        self.owner_changed |= later.owner_changed;
        self.balance_changed |= later.balance_changed;
    }

    /// Compares two images. Needed when the records between them are not available, because a snapshot was installed.
    pub fn between(old: &MetadataImage, new: &MetadataImage) -> Self {
        let mut delta = Self::default();
        for topic in old.topics() {
            if new.topic_by_id(&topic.id).is_none() {
                delta.topic_deleted(topic.clone());
            }
        }
        for topic in new.topics() {
            let Some(before) = old.topic_by_id(&topic.id) else {
                delta.topic_created(topic.id);
                continue;
            };
            if Arc::ptr_eq(before, topic) {
                continue;
            }
            for (partition, state) in (0..).zip(&topic.partitions) {
                if before.partition(partition) != Some(state) {
                    delta.partition_changed(TopicIdPartition { topic_id: topic.id, partition });
                }
            }
        }
        // Each rewound partition has a lost tail.
        for id in new.lost_tails.keys() {
            if old.lost_tails_of(id) != new.lost_tails_of(id) || old.rewound_in(id) != new.rewound_in(id) {
                delta.partition_changed(*id);
            }
        }
        for (resource, configs) in old.config_resources().chain(new.config_resources()) {
            let here = |image: &MetadataImage| image.configs(resource).is_some_and(|other| other == configs);
            if !here(old) || !here(new) {
                delta.configs.insert(resource.clone());
            }
        }
        for broker in old.brokers().chain(new.brokers()) {
            if old.broker(broker.id) != new.broker(broker.id) {
                delta.brokers.insert(broker.id);
            }
        }
        let changed = new.archives().filter(|(id, archive)| old.archive(id) != Some(archive));
        delta.archives = changed.map(|(id, _)| *id).collect();
        delta.owner_changed = old.owner() != new.owner();
        delta.balance_changed = old.balance != new.balance;
        delta.features_changed = !old.features().eq(new.features());
        delta.producer_ids_changed = old.next_producer_id() != new.next_producer_id();
        delta.quotas_changed = !old.quotas().eq(new.quotas());
        delta.access_changed = old.acls() != new.acls()
            || !old.scram_credentials().eq(new.scram_credentials())
            || !old.delegation_tokens().eq(new.delegation_tokens());
        delta
    }

    /// The number of partitions whose leader in the later image was neither in sync nor eligible in the earlier one.
    pub fn unclean_elections(&self, before: &MetadataImage, after: &MetadataImage) -> u64 {
        let is_unclean = |id: &&TopicIdPartition| {
            let (Some(before), Some(after)) = (before.partition(id), after.partition(id)) else { return false };
            let is_eligible = |rare: &RarePartitionState| rare.eligible_leader_replicas.contains(&after.leader);
            let has_records = before.isr.contains(&after.leader) || before.rare.as_deref().is_some_and(is_eligible);
            after.has_leader() && after.leader != before.leader && !has_records
        };
        self.partitions.iter().filter(is_unclean).count() as u64
    }
}
