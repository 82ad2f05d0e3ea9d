//! The transactions that a truncation below the high watermark opens again.
//!
//! A log forgets a committed transaction when the high watermark passes its marker. If it did not open it again, it
//! would show these records as committed, however the new leader ends the transaction. So that leader names them
//! (`replica/reopening.rs`). The follower's own batches may be compacted or damaged.
//!
//! ```text
//!   follower   [ records ]  [ records ] | [ commit marker ]
//!   leader     [ records ]  [ records ] | [ abort marker, now or later ]
//!              ^ first_offset           ^ the cut
//! ```

use serde::{Deserialize, Serialize};

use super::producers::{NO_PRODUCER_EPOCH, ProducerEntry};
use super::unstable::Ended;
use super::{LogError, PartitionLog};

/// The names of the fields are part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reopened {
    producer_id: i64,
    first_offset: i64,
    /// Of its records. `None` if the leader has a marker, which needs none.
    producer_epoch: Option<i16>,
}

impl Reopened {
    /// As a transaction whose marker a truncation at `cut` removes.
    pub(super) fn ended_at(&self, cut: i64) -> Ended {
        Ended { producer_id: self.producer_id, first_offset: self.first_offset, marker_offset: cut }
    }

    /// The removed marker may have raised the epoch, by which the coordinator finds the transaction's outcome.
    pub(super) fn restore_epoch(&self, producers: &mut [(i64, Option<ProducerEntry>)]) {
        if let Some((_, Some(entry))) = producers.iter_mut().find(|(id, _)| *id == self.producer_id)
            && let Some(epoch) = self.producer_epoch
            && entry.producer_epoch == NO_PRODUCER_EPOCH
        {
            entry.producer_epoch = epoch;
        }
    }
}

impl PartitionLog {
    /// For the leader: the transactions that were open at `cut`, except those that it has committed for good since.
    /// Blocks for an index read.
    pub fn open_at(&self, cut: i64) -> Result<Vec<Reopened>, LogError> {
        // In this order, one that ends meanwhile is found at least once.
        let open = self.producers_in_transaction()?.into_iter().filter_map(|(producer_id, entry)| {
            let first_offset = entry.current_txn_first_offset?;
            Some(Reopened { producer_id, first_offset, producer_epoch: Some(entry.producer_epoch) })
        });
        let ended = self.ended_from(cut)?.into_iter().map(|Ended { producer_id, first_offset, .. }| Reopened {
            producer_id,
            first_offset,
            producer_epoch: None,
        });
        Ok(open.chain(ended).filter(|one| one.first_offset < cut).collect())
    }
}
