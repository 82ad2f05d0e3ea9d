//! Whether a log with an older last epoch may have committed records that a log with a newer one lacks.
//!
//! ```text
//!   A   1 1 1 1     led in epoch 1. Led again in epoch 3, and committed all four records without writing any
//!   B   1 1 2       led in epoch 2, and died before anybody had copied its record
//! ```
//!
//! This is figure 8 of the Raft paper. Raft commits only with an entry of the leader's own term, but Kafka's logs have
//! no such entry.

use serde::{Deserialize, Serialize};

use crate::cluster::metadata::image::MetadataImage;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// Whether a later leader has gone on without a log that ends in `last_epoch`. It may have committed other records at
/// any offset, even those of an older epoch. So the log's high watermark proves nothing.
pub fn was_left_behind(
    image: &MetadataImage,
    id: &TopicIdPartition,
    last_epoch: LeaderEpoch,
    matched_epoch: LeaderEpoch,
) -> bool {
    image.has_resumed_after(id, last_epoch) && image.rewound_in(id) > Some(matched_epoch.max(0))
}

/// The leader epochs of a log with their end offsets, from the last record that it knows as committed on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tail {
    /// Whether there is such a record. Otherwise these are all epochs of the log.
    pub begins_committed: bool,
    /// Of the log.
    pub start_offset: i64,
    pub epochs: Vec<(LeaderEpoch, i64)>,
    /// The leader of this epoch had all records of the log. It shows which lost tails the replica has followed.
    pub matched_epoch: LeaderEpoch,
}

impl Tail {
    /// From where another log, which ends so, has records of an older epoch that may have been committed in the place of
    /// this tail.
    pub fn contested_from(&self, (epoch, end_offset): (LeaderEpoch, i64)) -> Option<i64> {
        let (first_epoch, _) = self.epochs.first()?;
        let (last_epoch, _) = self.epochs.last()?;
        let is_overruled = self.begins_committed && *first_epoch > epoch;
        if epoch >= *last_epoch || is_overruled {
            return None;
        }

        match self.epochs.iter().rfind(|(own, _)| *own <= epoch) {
            Some((own, own_end)) if *own == epoch && end_offset <= *own_end => None,
            Some((_, own_end)) => Some(*own_end),
            None => (end_offset > self.start_offset).then_some(self.start_offset),
        }
    }
}
