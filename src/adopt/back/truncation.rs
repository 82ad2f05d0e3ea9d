//! Keeps Kafka from starting on a node where that could destroy records from before the swap.
//!
//! KRaft can elect a node on which `--back` was skipped, and the other replicas truncate to that leader's log. That cuts
//! no adopted segment, unless the leader lacks records from before the swap.

use std::collections::{BTreeMap, HashMap};

use super::ancestry::{Ancestry, MetadataStore};
use crate::cluster::MetadataImage;
use crate::config::BrokerConfig;
use crate::folder::Folder;
use crate::log::epochs::Epochs;
use crate::metadata::{Partition, Topic};
use crate::records::{self, KafkasCopy};
use crate::replica::ReplicaManager;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};
use crate::{AdoptError, some_of};

pub(super) struct TruncationGuard {
    node_id: BrokerId,
    folders: Vec<Folder>,
    /// As at the swap. Empty if there is nothing to watch.
    topics: BTreeMap<String, Topic>,
    copies: HashMap<TopicIdPartition, KafkasCopy>,
    /// A replica becomes electable only by a change of the metadata.
    judged_offset: Option<i64>,
}

impl TruncationGuard {
    pub fn new(config: &BrokerConfig, image: &MetadataImage) -> Result<Self, AdoptError> {
        let folders = Folder::all(config);
        // With ZooKeeper, a skipped broker enters no ISR. A new disk has a barrier of its own.
        let is_at_risk = |found: &Ancestry| matches!(found.keeper, MetadataStore::KRaft(_)) && !folders.is_empty();
        let ancestry = Ancestry::find(config, &folders, image)?.filter(is_at_risk);
        let topics = ancestry.and_then(|ancestry| ancestry.topics).unwrap_or_default();

        // What cannot be read counts as missing, which raises the barrier.
        let copies =
            folders.iter().flat_map(|folder| records::kafkas_copies(&folder.home).unwrap_or_default()).collect();
        Ok(Self { node_id: config.node_id, folders, topics, copies, judged_offset: None })
    }

    pub fn look(&mut self, image: &MetadataImage, replicas: &ReplicaManager) -> Result<(), AdoptError> {
        if self.judged_offset == Some(image.offset()) {
            return Ok(());
        }

        let mut endangered = Vec::new();
        for (name, topic) in &self.topics {
            for (index, at_swap) in &topic.partitions {
                let id = TopicIdPartition { topic_id: topic.id, partition: *index };
                if self.is_endangered(&id, at_swap, image, replicas) {
                    endangered.push(format!("{name}-{index}"));
                }
            }
        }

        if !endangered.is_empty() {
            // A failed directory must not keep the barrier from the others.
            let raised: Vec<_> = self.folders.iter().map(Folder::raise_lasting_barrier).collect();
            raised.into_iter().collect::<Result<(), _>>()?;
            tracing::warn!(
                "Kafka cannot start on this node until `ottla adopt --back` has run here, because it could truncate {}: replicas have moved, or this one was behind at the swap. To go on from the swap instead, run `ottla adopt --keep kafka` on every node",
                some_of(endangered)
            );
            self.topics.clear();
        }
        self.judged_offset = Some(image.offset());
        Ok(())
    }

    fn is_endangered(
        &self,
        id: &TopicIdPartition,
        at_swap: &Partition,
        image: &MetadataImage,
        replicas: &ReplicaManager,
    ) -> bool {
        let Some(now) = image.partition(id) else { return false };
        let Some(replica) = replicas.partition(id.topic_id, id.partition) else { return false };
        let log = replica.log();

        // The end comes first: a later epoch is known before its records are. An offline replica leaves the ISR.
        let end_offset = log.end_offset();
        let Ok(epochs) = log.epochs() else { return false };
        let old_end = end_at_swap(&epochs, at_swap.leader_epoch, end_offset);
        if old_end <= log.start_offset() {
            return false;
        }

        // `--back` takes the partition from such a broker, but a skipped majority would still elect it.
        let has_candidate_left = at_swap.isr.iter().any(|broker| !now.replicas.contains(broker));
        let was_in_sync = at_swap.isr.contains(&self.node_id);
        let is_complete = self.copies.get(id).is_some_and(|copy| {
            let has_same_records = was_in_sync || copy.epochs.epoch_at(old_end - 1) == epochs.epoch_at(old_end - 1);
            copy.end_offset >= old_end && has_same_records
        });
        has_candidate_left || !is_complete
    }
}

/// Where the records end that Kafka's leaders have written.
fn end_at_swap(epochs: &Epochs, kafkas_last_epoch: LeaderEpoch, end_offset: i64) -> i64 {
    let first_of_ottla = epochs.entries().iter().find(|entry| entry.epoch > kafkas_last_epoch);
    first_of_ottla.map_or(end_offset, |entry| entry.start_offset)
}
