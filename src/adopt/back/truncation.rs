//! Finds out whether a start of Kafka on this node could truncate records from before the swap.
//!
//! Kafka can elect a node on which `--back` was skipped, and the other replicas truncate to that leader's log. That cuts
//! no adopted segment, unless the leader lacks records from before the swap.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use uuid::Uuid;

use super::ancestry::{Ancestry, MetadataStore};
use crate::cluster::MetadataImage;
use crate::cluster::metadata::format;
use crate::cluster::metadata::record::BrokerState;
use crate::config::BrokerConfig;
use crate::folder::Folder;
use crate::log::epochs::Epochs;
use crate::metadata::{Partition, Topic};
use crate::records::{self, KafkasCopy};
use crate::replica::ReplicaManager;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};
use crate::{AdoptError, some_of};

/// A feature in the registration of such a broker. So old nodes can read it, too.
pub const HAS_KAFKAS_FILES: &str = "ottla.adopted";

const FORMAT_OF_0_2: i16 = 6;

/// A note with the [`Disks`].
const DISKS: &str = "disks.json";

/// The log directories of each broker, when this node first saw it.
type Disks = BTreeMap<BrokerId, Vec<Uuid>>;

pub(super) struct TruncationGuard {
    node_id: BrokerId,
    folders: Vec<Folder>,
    /// With ZooKeeper, the first `--back` replaces the ISRs, and a skipped broker enters none.
    uses_kraft: bool,
    /// As at the swap. Empty if only ZooKeeper knows them.
    topics: BTreeMap<String, Topic>,
    copies: HashMap<TopicIdPartition, KafkasCopy>,
    disks: Disks,
}

impl TruncationGuard {
    pub fn new(
        config: &BrokerConfig,
        folders: Vec<Folder>,
        image: &MetadataImage,
        replicas: &ReplicaManager,
    ) -> Result<Self, AdoptError> {
        let ancestry = Ancestry::find(config, &folders, image)?;
        let uses_kraft = ancestry.as_ref().is_some_and(|found| matches!(found.keeper, MetadataStore::KRaft(_)));
        let topics = ancestry.and_then(|ancestry| ancestry.topics).unwrap_or_default();

        // What cannot be read counts as missing, which raises the barrier.
        let copies =
            folders.iter().flat_map(|folder| records::kafkas_copies(&folder.home).unwrap_or_default()).collect();
        let disks = folders.iter().find_map(|folder| folder.read(DISKS).transpose()).transpose()?.unwrap_or_default();

        let guard = Self { node_id: config.node_id, folders, uses_kraft, topics, copies, disks };
        if uses_kraft {
            replicas.copy_gate().close(guard.partitions().map(|(id, _, at_swap)| (id, at_swap.leader_epoch)).collect());
        }
        Ok(guard)
    }

    fn partitions(&self) -> impl Iterator<Item = (TopicIdPartition, &str, &Partition)> {
        self.topics.iter().flat_map(|(name, topic)| {
            let id = |index: &i32| TopicIdPartition { topic_id: topic.id, partition: *index };
            topic.partitions.iter().map(move |(index, partition)| (id(index), name.as_str(), partition))
        })
    }

    /// Why Kafka must not start here, if there is a reason.
    pub fn danger(&mut self, image: &MetadataImage, replicas: &ReplicaManager) -> Result<Option<String>, AdoptError> {
        let is_single =
            image.brokers().map(|broker| broker.id).chain(self.disks.keys().copied()).all(|id| id == self.node_id);
        let waiting = replicas.copy_gate().waiting();
        if is_single && waiting.is_empty() {
            return Ok(None);
        }

        let emptied = self.brokers_with_lost_disks(image)?;
        if self.topics.is_empty() && !self.copies.is_empty() && !emptied.is_empty() {
            return Ok(Some(format!("it could elect brokers that lack its files: {}", some_of(emptied))));
        }

        let endangered = self.partitions().filter(|(id, _, at_swap)| {
            waiting.contains(id) || self.is_endangered(id, at_swap, &emptied, image, replicas)
        });
        let names = some_of(endangered.map(|(id, topic, _)| format!("{topic}-{}", id.partition)));

        Ok((!names.is_empty()).then(|| {
            format!(
                "it could truncate {names}: replicas have moved or lost their disks, or this one was behind at the swap"
            )
        }))
    }

    /// Kafka's metadata still count on their files.
    fn brokers_with_lost_disks(&mut self, image: &MetadataImage) -> Result<BTreeSet<BrokerId>, AdoptError> {
        let known = self.disks.len();
        for broker in image.brokers() {
            self.disks.entry(broker.id).or_insert_with(|| broker.log_dirs.clone());
        }
        if self.disks.len() > known {
            self.folders.iter().try_for_each(|folder| folder.write(DISKS, &self.disks, 0o644))?;
        }

        let has_all = |id: BrokerId, first: &[Uuid]| {
            image.broker(id).is_some_and(|now| {
                let has_none = has_guard(now) && !now.features.contains_key(HAS_KAFKAS_FILES);
                !has_none && first.iter().all(|disk| now.log_dirs.contains(disk))
            })
        };
        Ok(self.disks.iter().filter(|(id, first)| !has_all(**id, first)).map(|(id, _)| *id).collect())
    }

    fn is_endangered(
        &self,
        id: &TopicIdPartition,
        at_swap: &Partition,
        emptied: &BTreeSet<BrokerId>,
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

        let has_empty_candidate = at_swap.isr.iter().any(|broker| emptied.contains(broker));
        // `--back` takes the partition from such a broker, but a skipped majority would still elect it.
        let has_candidate_left = at_swap.isr.iter().any(|broker| !now.replicas.contains(broker));
        let was_in_sync = at_swap.isr.contains(&self.node_id);
        let is_complete = self.copies.get(id).is_some_and(|copy| {
            let has_same_records = was_in_sync || copy.epochs.epoch_at(old_end - 1) == epochs.epoch_at(old_end - 1);
            copy.end_offset >= old_end && has_same_records
        });
        has_empty_candidate || (self.uses_kraft && (has_candidate_left || !is_complete))
    }
}

/// Ottla 0.2 raises no barrier, and does not register [`HAS_KAFKAS_FILES`].
pub(super) fn has_guard(broker: &BrokerState) -> bool {
    broker.features.get(format::FEATURE).is_some_and(|(_, newest)| *newest > FORMAT_OF_0_2)
}

/// Where the records end that Kafka's leaders have written.
fn end_at_swap(epochs: &Epochs, kafkas_last_epoch: LeaderEpoch, end_offset: i64) -> i64 {
    let first_of_ottla = epochs.entries().iter().find(|entry| entry.epoch > kafkas_last_epoch);
    first_of_ottla.map_or(end_offset, |entry| entry.start_offset)
}
