//! Finds the partitions of `__transaction_state` that a restore has rewound, while an upgrade is not finalised.
//!
//! The metadata cannot name them yet (`cluster/decide/rewinds.rs`). But a broker knows that it starts from a backup, and
//! sees whether another one has the whole log. The fences are ordinary records, which 0.2.0 reads.

use kafka_protocol::ResponseError;
use std::collections::{BTreeMap, BTreeSet};

use super::TransactionCoordinator;
use crate::cluster::MetadataImage;
use crate::cluster::metadata::format::REWINDS_SINCE;
use crate::cluster::metadata::record::PartitionState;
use crate::types::topic_name::TRANSACTION_STATE_TOPIC;
use crate::types::{BrokerId, LeaderEpoch};

#[derive(Default)]
pub(super) struct Restored {
    awaits_registration: bool,
    /// An earlier start has left fences to store. The metadata do not know of them, even if they are finalised by now.
    has_unstored_fences: bool,
    /// Until this broker has stored the fences, or has caught up with another leader.
    pub pending: BTreeSet<i32>,
    /// The first epoch after the restore. Followers keep it too: their leader may fail before it stores the fences.
    rewound_in: BTreeMap<i32, LeaderEpoch>,
}

impl Restored {
    fn follow(&mut self, index: i32, state: &PartitionState, own_id: BrokerId) {
        let eligible = state.rare.iter().flat_map(|rare| &rare.eligible_leader_replicas);
        let is_whole_elsewhere = state.isr.iter().chain(eligible).any(|id| *id != own_id);

        if !state.replicas.contains(&own_id) {
            self.pending.remove(&index);
        } else if state.leader == own_id || !is_whole_elsewhere {
            self.rewound_in.entry(index).or_insert(state.leader_epoch);
        } else if state.has_leader() && state.isr.contains(&own_id) {
            self.pending.remove(&index);
        }
    }
}

impl TransactionCoordinator {
    /// This broker starts from a backup. Call it before the broker registers.
    pub fn note_restore(&self, has_unstored_fences: bool) {
        *self.restored.lock() = Restored { awaits_registration: true, has_unstored_fences, ..Restored::default() };
    }

    /// Takes each image before the shards load. Returns true once, if this broker may have to fence producers.
    pub fn follow_restore(&self, image: &MetadataImage) -> bool {
        if !self.markers.replicas.may_lead(image) {
            return false;
        }

        let mut restored = self.restored.lock();
        let has_registered_now = std::mem::take(&mut restored.awaits_registration);
        let Some(topic) = image.topic(TRANSACTION_STATE_TOPIC) else {
            *restored = Restored::default();
            return false;
        };

        // An only broker has `fence_at_load`.
        let is_unnoted = image.format_version() < REWINDS_SINCE || restored.has_unstored_fences;
        let begins = has_registered_now && is_unnoted && image.brokers().count() > 1;
        if begins {
            restored.pending = (0..topic.partition_count()).collect();
        }
        for (index, state) in (0..).zip(&topic.partitions) {
            if restored.pending.contains(&index) {
                restored.follow(index, state, self.markers.brokers.own_id);
            }
        }
        begins
    }

    /// Where the restored log ended. What cannot be read may be anywhere. May block for an index read.
    pub(super) fn restored_to(&self, index: i32) -> Option<i64> {
        let leader_epoch = *self.restored.lock().rewound_in.get(&index)?;
        let topic_id = self.markers.brokers.cluster.image().topic_id(TRANSACTION_STATE_TOPIC)?;
        let replica = self.markers.replicas.partition(topic_id, index)?;

        let end = replica.log().end_offset_for_epoch(leader_epoch - 1).ok().flatten();
        Some(end.map_or_else(|| replica.log().end_offset(), |(_, offset)| offset))
    }

    /// Repeats the fences that a log has refused, as it does until enough replicas are in sync.
    pub(super) async fn fence_restored(&self) {
        let pending = self.restored.lock().pending.clone();
        for index in pending {
            let fenced =
                self.runtime.decide(index, |shard, effects| Ok::<_, ResponseError>(shard.fence_doubtful(effects)));
            if fenced.await == Ok(true) {
                self.restored.lock().pending.remove(&index);
            }
        }
    }
}
