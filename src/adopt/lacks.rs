//! What a node's disks lack, so that `--back` cannot give it to Kafka.
//!
//! A node notes this when it stops: only controllers store the metadata, and after a clean stop these show all of the
//! node's replicas as out of sync.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};

use super::records::Inherited;
use super::{AdoptError, refuse};
use crate::cluster::MetadataImage;
use crate::types::{BrokerId, TopicIdPartition};

pub(super) const UNKNOWN: &str = "this node has not stopped cleanly, so it cannot tell whether its disks have all records. Start Ottla, wait until all replicas are in sync, and stop it. To go back all the same, add --force";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Lacks {
    /// Also the partitions that have moved to other brokers.
    out_of_sync: BTreeSet<TopicIdPartition>,
    /// The log starts of partitions whose first records may be only in the bucket.
    pub tiered: Vec<(TopicIdPartition, i64)>,
}

impl Lacks {
    /// `serving` is from before the node began to stop.
    pub(super) fn of(node_id: BrokerId, serving: &MetadataImage, last: &MetadataImage) -> Self {
        let mut out_of_sync = BTreeSet::new();
        for topic in serving.topics() {
            for (partition, state) in (0..).zip(&topic.partitions) {
                let is_eligible =
                    state.rare.as_ref().is_some_and(|rare| rare.eligible_leader_replicas.contains(&node_id));
                let is_the_only = state.replicas.iter().all(|id| *id == node_id);
                if !(state.isr.contains(&node_id) || is_eligible || is_the_only) {
                    out_of_sync.insert(TopicIdPartition { topic_id: topic.id, partition });
                }
            }
        }
        let tiered = last.archives().filter(|(_, archive)| archive.tiered().is_some());
        Self { out_of_sync, tiered: tiered.map(|(id, archive)| (*id, archive.start_offset)).collect() }
    }

    pub(super) fn check(&self, partitions: &[Inherited]) -> Result<(), AdoptError> {
        let starts: HashMap<_, _> = self.tiered.iter().copied().collect();
        let (mut behind, mut evicted, mut causes) = (Vec::new(), Vec::new(), Vec::new());
        for Inherited { id, folder, local_start } in partitions {
            behind.extend(self.out_of_sync.contains(id).then_some(folder.as_str()));
            if let Some((start, local)) = starts.get(id).zip(*local_start).filter(|(start, local)| *start < local) {
                evicted.push(format!("{folder} (offsets {start} to {})", local - 1));
            }
        }
        if !behind.is_empty() {
            causes.push(format!(
                "this node had no in-sync replica of {}. Kafka may elect it, and lose acknowledged records. Start Ottla on all nodes, undo reassignments, and wait until all replicas are in sync. If other nodes have gone back already, add --force, and replace these folders with theirs before you start Kafka",
                behind.join(", ")
            ));
        }
        if !evicted.is_empty() {
            causes.push(format!(
                "these records are in the bucket, but not on this node, and Kafka cannot read them there: {}. Start Ottla, and copy them with a client if you need them. Then add --force: Kafka's logs will begin after them, and the bucket stays as it is",
                evicted.join(", ")
            ));
        }
        if causes.is_empty() { Ok(()) } else { refuse(causes.join("\nAlso, ")) }
    }
}
