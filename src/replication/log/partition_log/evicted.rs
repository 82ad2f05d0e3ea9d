//! A log whose first records are only in the bucket. The store's log start is then the local start.
//!
//! A state row says which offsets were evicted. So the log does not take its local start for the partition's log start,
//! even if the metadata comes from a backup and knows no archive.

use bytes::{Buf, Bytes};
use std::ops::Range;
use std::sync::atomic::Ordering;

use super::{LogError, LogState, PartitionLog, state_rows};
use crate::log::epochs::{EpochEntry, Epochs};
use crate::log::producers::ProducerEntry;
use crate::log::removal::Reason;
use crate::store::{Durability, StateKind, StateRow, StoreError, Write};
use crate::types::LeaderEpoch;

const EVICTED: &[u8] = b"evicted";
const EVICTED_TO: &[u8] = b"evicted-to";

/// In `tiered_from` and `evicted_from`: the log starts where its records on the disk do.
pub(super) const NOT_TIERED: i64 = i64::MAX;

/// What a log must know of the records before its local start.
#[derive(Default)]
pub struct History {
    pub epochs: Epochs,
    /// If one has a transaction open, its marker follows.
    pub producers: Vec<(i64, ProducerEntry)>,
    /// No marker among these records is newer. The log learns nothing else of them (`../last_markers.rs`).
    pub markers_until_ms: Option<i64>,
}

/// The upload to which a log has evicted its compacted part, by the name of its first commit. Metadata from a backup do
/// not know that earlier uploads are outdated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EvictedTo {
    pub number: u64,
    pub leader_epoch: LeaderEpoch,
    /// The upload may lack tombstones below this offset.
    pub purged_end: i64,
}

impl EvictedTo {
    fn encode(self) -> Bytes {
        [&self.number.to_be_bytes()[..], &self.leader_epoch.to_be_bytes(), &self.purged_end.to_be_bytes()]
            .concat()
            .into()
    }

    fn parse(mut value: &[u8]) -> Option<Self> {
        let number = value.try_get_u64().ok()?;
        let leader_epoch = value.try_get_i32().ok()?;
        let purged_end = value.try_get_i64().ok()?;
        Some(Self { number, leader_epoch, purged_end })
    }
}

/// It counts only while the local start is the end of these offsets. So whatever lowers that start must renew it.
pub(super) fn row(evicted: Range<i64>) -> StateRow {
    let value = [evicted.start.to_be_bytes(), evicted.end.to_be_bytes()].concat();
    StateRow { kind: StateKind::Partition, key: Bytes::from_static(EVICTED), value: Some(value.into()) }
}

/// `rows` are all of [`StateKind::Partition`].
pub fn evicted_in(rows: &[(Bytes, Bytes)]) -> Option<Range<i64>> {
    let mut value = &rows.iter().find(|(key, _)| key == EVICTED)?.1[..];
    Some(value.try_get_i64().ok()?..value.try_get_i64().ok()?)
}

impl PartitionLog {
    /// Notes the log start, while records may be evicted. The log keeps its leader epochs down to there, because
    /// consumers check their positions against them.
    pub fn set_tiered_from(&self, start_offset: Option<i64>) {
        self.tiered_from.store(start_offset.unwrap_or(NOT_TIERED), Ordering::Release);
    }

    /// The first offset whose leader epoch is kept, if the local start is `local_start`.
    pub(super) fn epochs_from(&self, local_start: i64) -> i64 {
        local_start.min(self.tiered_from.load(Ordering::Acquire)).min(self.evicted_from.load(Ordering::Acquire))
    }

    /// The first offset that nobody has deleted, as far as this log knows. At most the local start.
    pub fn undeleted_from(&self) -> i64 {
        // In this order: an eviction in between sets the second one first.
        self.start_offset().min(self.evicted_from.load(Ordering::Acquire))
    }

    /// Whether records have left this disk that nobody has deleted.
    pub fn has_evicted(&self) -> bool {
        self.evicted_from.load(Ordering::Acquire) < self.start_offset()
    }

    /// Whether [`Self::has_evicted`] is sure. If not, 0.2.0 may have evicted records without storing that.
    pub fn knows_evictions(&self) -> bool {
        self.evicted_from.load(Ordering::Acquire) != NOT_TIERED || self.has_moved_start.load(Ordering::Acquire)
    }

    /// Whether the partition may have records that are not on this disk.
    pub fn is_tiered(&self) -> bool {
        self.tiered_from.load(Ordering::Acquire) != NOT_TIERED || self.has_evicted()
    }

    /// Takes what [`evicted_in`] has found before the log was opened.
    pub fn resume_evicted(&self, evicted: Range<i64>) {
        if evicted.end > 0 && evicted.end == self.start_offset() {
            self.evicted_from.store(evicted.start, Ordering::Release);
        }
    }

    /// Notes that the archive has the records from `offset` to the local start. Version 0.2.0 did not store that.
    pub fn set_evicted_from(&self, offset: i64) -> Result<(), StoreError> {
        self.store_evicted_from(&mut self.state.lock(), offset)
    }

    pub fn set_evicted_to(&self, upload: EvictedTo) -> Result<(), StoreError> {
        let row =
            StateRow { kind: StateKind::Partition, key: Bytes::from_static(EVICTED_TO), value: Some(upload.encode()) };
        let mut state = self.state.lock();
        let write = Write::State { local_id: self.place.load().local_id, state: vec![row] };
        self.write(&mut state, write, Durability::Written, Box::new(|_| {}))
    }

    /// `None` if this log has evicted no compacted part, or has done that under 0.2.0. Blocks.
    pub fn evicted_to(&self) -> Result<Option<EvictedTo>, LogError> {
        let place = self.place();
        let rows = place.store.state_from(place.local_id, StateKind::Partition, EVICTED_TO, 1)?;
        let row = rows.iter().find(|(key, _)| key == EVICTED_TO);
        Ok(row.and_then(|(_, value)| EvictedTo::parse(value)))
    }

    /// The partition's log start has moved to `offset`, which is at most the local start.
    pub(super) fn delete_evicted(&self, state: &mut LogState, offset: i64) -> Result<(), StoreError> {
        if offset <= self.evicted_from.load(Ordering::Acquire) {
            return Ok(());
        }
        self.store_evicted_from(state, offset)
    }

    fn store_evicted_from(&self, state: &mut LogState, offset: i64) -> Result<(), StoreError> {
        self.evicted_from.store(offset, Ordering::Release);
        let write =
            Write::State { local_id: self.place.load().local_id, state: vec![row(offset..self.start_offset())] };
        self.write(state, write, Durability::Written, Box::new(|_| {}))
    }

    /// The local start moves to `offset`. Returns the row to store with that. The caller has locked the state.
    pub(super) fn note_local_start(&self, offset: i64, reason: Reason) -> Option<StateRow> {
        self.has_moved_start.store(true, Ordering::Release);
        let evicted_from = reason.is_local().then(|| self.epochs_from(self.start_offset()));
        let before = self.evicted_from.swap(evicted_from.unwrap_or(NOT_TIERED), Ordering::AcqRel);
        match evicted_from {
            Some(from) => Some(row(from..offset)),
            // A log that starts over may keep its local start, and then the old row would still count.
            None => (before != NOT_TIERED).then(|| StateRow { value: None, ..row(0..0) }),
        }
    }

    /// The row to store with a truncation, if that lowers the local start. The caller has locked the state.
    pub(super) fn evicted_row_below(&self, end_offset: i64) -> Option<StateRow> {
        let is_lowered = self.has_evicted() && end_offset < self.start_offset();
        is_lowered.then(|| row(self.undeleted_from().min(end_offset)..end_offset))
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

    pub fn epochs(&self) -> Result<Epochs, LogError> {
        Ok(self.loaded(&mut self.state.lock())?.epochs.clone())
    }
}
