//! When partitions may have lost their newest committed records (`decide/rewinds.rs`).
//!
//! New records then get the offsets of the lost ones. A group that had read those would skip them. Each loss is named by
//! the first leader epoch after it.

use super::image::MetadataImage;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// Of each partition. The oldest always stays: for a group that has missed all, it is the one that counts.
const MOST_LOSSES: usize = 32;

impl MetadataImage {
    pub(super) fn note_lost_tail(&mut self, id: TopicIdPartition, leader_epoch: LeaderEpoch) {
        // No record is older than the first epoch.
        if leader_epoch <= self.last_lost_tail(&id).unwrap_or(0) {
            return;
        }

        let epochs = self.lost_tails.entry(id).or_default();
        epochs.push(leader_epoch);
        if epochs.len() > MOST_LOSSES {
            epochs.remove(1);
        }
    }

    pub fn has_lost_tails(&self) -> bool {
        !self.lost_tails.is_empty()
    }

    pub fn has_same_lost_tails(&self, other: &Self) -> bool {
        self.lost_tails.ptr_eq(&other.lost_tails) || self.lost_tails == other.lost_tails
    }

    pub fn last_lost_tail(&self, id: &TopicIdPartition) -> Option<LeaderEpoch> {
        self.lost_tails.get(id)?.last().copied()
    }

    /// The first loss that a position from this epoch does not know of.
    pub fn lost_tail_after(&self, id: &TopicIdPartition, leader_epoch: LeaderEpoch) -> Option<LeaderEpoch> {
        self.lost_tails.get(id)?.iter().copied().find(|lost_in| *lost_in > leader_epoch)
    }
}
