//! Compaction keeps the newest record of each key (`cleanup.policy=compact`). Offsets and order never change.
//!
//! ```text
//!   log start        clean end               cleanable end         last stable offset
//!       |   compacted    |    compacted next       |     too new        |
//! ------+----------------+-------------------------+--------------------+---
//! ```
//!
//! A pass first reads the part between the clean end and the cleanable end, and notes the newest offset of each key
//! ([`key_map`]). Then it reads the log from its start and removes older records of these keys ([`filter`]). The rules
//! are Kafka's, for runs instead of segments. A run that loses nothing is not written again.

pub mod dirt;
pub mod filter;
pub mod key_map;
pub mod markers;
pub mod pass;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use super::{LogError, PartitionLog};
use crate::store::{LocalId, LogStore, StateKind, StateRow, StoreError};

/// The key of the row that holds the clean end.
pub const CLEAN_END: &[u8] = b"clean-end";

/// An offset must be stored together with the changes of the records, not before them. Otherwise a crash could bring an
/// old value back into the clean part, and it would stay after its tombstone is gone. `None` may be stored at any time.
pub(super) fn clean_end_row(offset: Option<i64>) -> StateRow {
    let value = offset.map(|offset| Bytes::copy_from_slice(&offset.to_be_bytes()));
    StateRow { kind: StateKind::Partition, key: Bytes::from_static(CLEAN_END), value }
}

/// The key of the row that holds [`PartitionLog::purged_end`].
const PURGED_END: &[u8] = b"purged-end";

pub fn purged_end_row(offset: i64) -> StateRow {
    let value = Some(Bytes::copy_from_slice(&offset.to_be_bytes()));
    StateRow { kind: StateKind::Partition, key: Bytes::from_static(PURGED_END), value }
}

/// The key of the row that holds [`PartitionLog::earlier_clean_end`].
const EARLIER_CLEAN_END: &[u8] = b"earlier-clean-end";

pub(super) fn earlier_clean_end_row(offset: i64) -> StateRow {
    let value = Some(Bytes::copy_from_slice(&offset.to_be_bytes()));
    StateRow { kind: StateKind::Partition, key: Bytes::from_static(EARLIER_CLEAN_END), value }
}

/// Whether this log has ever had a clean part, also under Kafka. Blocks for an index read.
pub fn was_compacted(store: &dyn LogStore, local_id: LocalId) -> Result<bool, StoreError> {
    let rows = store.state(local_id, StateKind::Partition)?;
    let mut ends = rows.iter().filter(|(key, _)| key == CLEAN_END || key == EARLIER_CLEAN_END);
    Ok(ends.any(|(_, offset)| offset.iter().any(|byte| *byte != 0)))
}

impl PartitionLog {
    /// The offset after the last tombstone or marker that compaction has removed because its time was over. 0 if there
    /// is none. A replica that has copied a compacted log assumes one wherever records were missing. Blocks for an index read.
    pub fn purged_end(&self) -> Result<i64, LogError> {
        let place = self.place();
        let rows = place.store.state(place.local_id, StateKind::Partition)?;
        let row = |name: &[u8]| rows.iter().find(|(key, _)| key == name);
        // Kafka and 0.2.0 did not note it, so they may have removed any in the clean part.
        let Some((_, value)) = row(PURGED_END).or_else(|| row(CLEAN_END)) else { return Ok(0) };

        let offset = value.as_ref().try_into().map(i64::from_be_bytes);
        offset.map_err(|_| LogError::DamagedState { id: self.id(), what: "the end of the removed tombstones" })
    }

    /// The end of a compacted part that [`Self::clean_end`] does not show: this replica has copied it, or a
    /// mending, a backfill or a truncation has made it dirty again. 0 if there is none. Blocks for an index read.
    pub fn earlier_clean_end(&self) -> Result<i64, LogError> {
        let place = self.place();
        let rows = place.store.state_from(place.local_id, StateKind::Partition, EARLIER_CLEAN_END, 1)?;
        let Some((_, value)) = rows.iter().find(|(key, _)| key == EARLIER_CLEAN_END) else { return Ok(0) };

        let offset = value.as_ref().try_into().map(i64::from_be_bytes);
        offset.map_err(|_| LogError::DamagedState { id: self.id(), what: "the end of the earlier clean part" })
    }

    /// Whether this replica has compacted the log, even if that part is evicted. Blocks for an index read.
    pub fn has_clean_end(&self) -> Result<bool, LogError> {
        let place = self.place();
        Ok(place.store.state(place.local_id, StateKind::Partition)?.iter().any(|(key, _)| key == CLEAN_END))
    }

    /// How far any replica is known to have compacted these records. 0 if none has. Blocks for an index read.
    pub fn compacted_end(&self) -> Result<i64, LogError> {
        // Not the clean end: that rises with the local start, also over records that nobody has compacted.
        let own_end = self.stored_clean_end()?.unwrap_or(0);
        Ok(own_end.max(self.earlier_clean_end()?))
    }

    /// [`clean_end_row`], and what keeps [`Self::purged_end`] as it is. Blocks for an index read.
    pub(super) fn clean_end_rows(&self, offset: Option<i64>) -> Result<Vec<StateRow>, LogError> {
        let place = self.place();
        let mut rows = vec![clean_end_row(offset)];
        if place.store.state(place.local_id, StateKind::Partition)?.iter().all(|(key, _)| key != PURGED_END) {
            rows.push(purged_end_row(self.purged_end()?));
        }
        Ok(rows)
    }

    /// For a clean part that gets old values back. The log still shows that it was compacted. Blocks for an index read.
    pub(super) fn dirty_again_rows(&self) -> Result<Vec<StateRow>, LogError> {
        let mut rows = self.clean_end_rows(None)?;
        if self.has_clean_end()? {
            rows.push(earlier_clean_end_row(self.compacted_end()?));
        }
        Ok(rows)
    }

    /// The end of the compacted part. If the log was never compacted, this is its start. Blocks for an index read.
    pub fn clean_end(&self) -> Result<i64, LogError> {
        Ok(self.stored_clean_end()?.unwrap_or(0).max(self.start_offset()))
    }

    fn stored_clean_end(&self) -> Result<Option<i64>, LogError> {
        let place = self.place();
        let rows = place.store.state(place.local_id, StateKind::Partition)?;
        let Some((_, value)) = rows.iter().find(|(key, _)| key == CLEAN_END) else { return Ok(None) };
        let value = value.as_ref().try_into().map(i64::from_be_bytes);
        let offset = value.map_err(|_| LogError::DamagedState { id: self.id(), what: "the end of the clean part" })?;
        // Behind the log's end, the records that it stood for are lost.
        Ok(Some(offset).filter(|offset| *offset <= self.end_offset()))
    }
}
