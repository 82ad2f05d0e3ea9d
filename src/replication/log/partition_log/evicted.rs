//! A log whose first records are only in the bucket. The store's log start is then the local start.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{LogError, PartitionLog, StartMove, state_rows};
use crate::log::epochs::{EpochEntry, Epochs};
use crate::log::producers::ProducerEntry;
use crate::store::{Durability, Write};

/// In `tiered_from`: the log starts where its records on the disk do.
pub(super) const NOT_TIERED: i64 = i64::MAX;

/// What a log must know of the records before its local start.
#[derive(Default)]
pub struct History {
    pub epochs: Epochs,
    /// None has an open transaction.
    pub producers: Vec<(i64, ProducerEntry)>,
}

impl PartitionLog {
    /// Notes the log start, while records may be evicted. The log keeps its leader epochs down to there, because
    /// consumers check their positions against them.
    pub fn set_tiered_from(&self, start_offset: Option<i64>) {
        self.tiered_from.store(start_offset.unwrap_or(NOT_TIERED), Ordering::Release);
    }

    /// The first offset whose leader epoch is kept, if the local start is `local_start`.
    pub(super) fn epochs_from(&self, local_start: i64) -> i64 {
        local_start.min(self.tiered_from.load(Ordering::Acquire))
    }

    /// Drops the records below `offset` from the disk. The bucket must have them.
    pub async fn evict(self: &Arc<Self>, offset: i64) -> Result<(), LogError> {
        self.move_start_offset(offset, StartMove::Evicted).await.map(drop)
    }

    /// For the end of a read. The store skips runs that were evicted meanwhile, but a reader must not.
    pub(in crate::log) fn check_not_evicted(&self, offset: i64) -> Result<(), LogError> {
        let start = self.start_offset();
        if offset < start && self.tiered_from.load(Ordering::Acquire) != NOT_TIERED {
            return Err(LogError::OffsetOutOfRange { offset, start, end: self.end_offset() });
        }
        Ok(())
    }

    /// For a log that has got all its records from the bucket. Compacted batches do not show where each epoch began,
    /// and followers would keep records there that were never committed.
    pub fn replace_epochs(&self, epochs: Epochs) -> Result<(), LogError> {
        let mut state = self.state.lock();
        let loaded = self.loaded(&mut state)?;
        let mut rows = loaded.unsaved_epochs.clone();
        rows.extend(loaded.epochs.clone().trim_end(0));
        rows.extend(epochs.entries().iter().map(EpochEntry::row).map(|(key, value)| (key, Some(value))));
        let write = Write::State { local_id: self.place.load().local_id, state: state_rows(rows) };
        self.write(&mut state, write, Durability::Written, Box::new(|_| {}))?;
        let loaded = self.loaded(&mut state)?;
        (loaded.epochs, loaded.unsaved_epochs) = (epochs, Vec::new());
        Ok(())
    }

    pub fn epochs(&self) -> Result<Vec<EpochEntry>, LogError> {
        Ok(self.loaded(&mut self.state.lock())?.epochs.entries().to_vec())
    }
}
