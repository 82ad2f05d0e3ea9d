//! Aborted transactions of a partition. Consumers with `isolation.level=read_committed` skip their records, and
//! compaction removes them.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::sync::atomic::{AtomicI64, Ordering};

use super::partition_log::Place;
use super::unstable::Ended;
use super::{LogError, PartitionLog};
use crate::store::{StateKind, StateRow, StoreError};

const VALUE_VERSION: u8 = 1;

/// The number of rows in one read.
const ROWS_AT_ONCE: usize = 1000;

/// The keys of rows about transactions whose marker was not committed when it was written. The marker's offset follows. Another leader may not have the marker, and then the
/// transaction is open again. So these rows are only needed where there are several replicas.
const ENDED: &[u8] = b"ended";

/// The key of its row is the offset of its marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
    /// The offset of the marker that ends it.
    pub last_offset: i64,
    /// The last stable offset of the partition after this marker. A search for aborted transactions may stop there.
    pub last_stable_offset: i64,
}

impl AbortedTransaction {
    /// Key and value of the row. Offsets are never negative, so big-endian bytes sort like numbers.
    pub fn row(&self) -> (Bytes, Bytes) {
        let mut value = BytesMut::with_capacity(25);
        value.put_u8(VALUE_VERSION);
        value.put_i64(self.producer_id);
        value.put_i64(self.first_offset);
        value.put_i64(self.last_stable_offset);
        (row_key(self.last_offset), value.freeze())
    }

    pub fn from_row(key: &[u8], mut value: &[u8]) -> Option<Self> {
        let last_offset = i64::from_be_bytes(key.try_into().ok()?);
        if value.len() != 25 || value.get_u8() != VALUE_VERSION {
            return None;
        }
        let (producer_id, first_offset) = (value.get_i64(), value.get_i64());
        Some(Self { producer_id, first_offset, last_offset, last_stable_offset: value.get_i64() })
    }
}

/// Where the last markers of aborted transactions are. Most readers are behind them, and need not look for rows.
#[derive(Debug)]
pub struct LastAborted {
    /// At least the last marker that was there when the log was opened.
    stored: AtomicI64,
    /// The last marker since then.
    appended: AtomicI64,
}

impl Default for LastAborted {
    fn default() -> Self {
        Self { stored: AtomicI64::new(i64::MAX), appended: AtomicI64::new(-1) }
    }
}

impl LastAborted {
    pub(super) fn append(&self, marker_offset: i64) {
        self.appended.fetch_max(marker_offset, Ordering::AcqRel);
    }

    fn is_before(&self, offset: i64) -> bool {
        self.stored.load(Ordering::Acquire) < offset && self.appended.load(Ordering::Acquire) < offset
    }
}

impl PartitionLog {
    /// The aborted transactions that have records from `from_offset` to below `end_offset`, in the order of their markers.
    /// `end_offset` must be at most the last stable offset. May block for an index read.
    pub fn aborted_between(&self, from_offset: i64, end_offset: i64) -> Result<Vec<AbortedTransaction>, LogError> {
        let mut aborted = Vec::new();
        if from_offset >= end_offset || self.last_aborted.is_before(from_offset) {
            return Ok(aborted);
        }
        let place = self.place();
        let mut from_key = row_key(from_offset);
        loop {
            let rows =
                place.store.state_from(place.local_id, StateKind::AbortedTransaction, &from_key, ROWS_AT_ONCE)?;
            if rows.is_empty() && from_key == row_key(from_offset) {
                self.last_aborted.stored.fetch_min(from_offset - 1, Ordering::AcqRel);
            }
            for (key, value) in &rows {
                let damage = LogError::DamagedState { id: self.id(), what: "an aborted transaction" };
                let row = AbortedTransaction::from_row(key, value).ok_or(damage)?;
                if row.first_offset < end_offset {
                    aborted.push(row);
                }
                if row.last_stable_offset >= end_offset {
                    return Ok(aborted);
                }
                from_key = row_key(row.last_offset + 1);
            }
            if rows.len() < ROWS_AT_ONCE {
                return Ok(aborted);
            }
        }
    }

    /// What a reader of committed records has to leave out, after it has read from `from_offset` to below `end_offset`.
    ///
    /// # Errors
    /// `OffsetOutOfRange` if the log start has passed `from_offset` since. Then some of these transactions may be forgotten.
    pub fn aborted_in_read(&self, from_offset: i64, end_offset: i64) -> Result<Vec<AbortedTransaction>, LogError> {
        let aborted = self.aborted_between(from_offset, end_offset)?;
        let (start, end) = (self.start_offset(), self.end_offset());
        if start > from_offset {
            return Err(LogError::OffsetOutOfRange { offset: from_offset, start, end });
        }
        Ok(aborted)
    }

    /// The producer id and the first offset of each transaction whose marker is not committed yet.
    pub fn ending_transactions(&self, high_watermark: i64) -> Vec<(i64, i64)> {
        self.unstable().ended_from(high_watermark).iter().map(|one| (one.producer_id, one.first_offset)).collect()
    }

    /// The transactions whose markers are at `offset` or behind it: aborted ones, and others if the marker is not committed yet.
    pub(super) fn ended_from(&self, offset: i64) -> Result<Vec<Ended>, LogError> {
        // Those whose rows are still queued are not committed.
        let mut ended = self.unstable().ended_from(offset);
        for aborted in self.aborted_between(offset, i64::MAX)? {
            let AbortedTransaction { producer_id, first_offset, last_offset: marker_offset, .. } = aborted;
            if ended.iter().all(|known| known.marker_offset != marker_offset) {
                ended.push(Ended { producer_id, first_offset, marker_offset });
            }
        }
        Ok(ended)
    }

    /// The transactions whose markers may not be committed yet, in the order of the markers.
    pub(super) fn stored_ends(place: &Place) -> Result<Vec<Ended>, StoreError> {
        let rows = place.store.state(place.local_id, StateKind::Partition)?;
        Ok(rows.iter().filter_map(|(key, value)| ended_from_row(key, value)).collect())
    }

    /// Removes the rows of transactions that end below the log start. Call it after the start has moved: readers that need the rows look at it, see
    /// [`Self::aborted_in_read`].
    pub(super) fn forget_aborted(&self) -> Result<(), LogError> {
        let start_offset = self.start_offset();
        let old = self.aborted_between(0, start_offset)?;
        let old: Vec<_> = old.iter().take_while(|one| one.last_offset < start_offset).collect();
        for some in old.chunks(ROWS_AT_ONCE) {
            self.store_rows(some.iter().map(|one| removed(one.last_offset)).collect())?;
        }
        Ok(())
    }

    /// All aborted transactions, in the order of their markers. Blocks for an index read.
    pub fn aborted_transactions(&self, place: &Place) -> Result<Vec<AbortedTransaction>, LogError> {
        let rows = place.store.state(place.local_id, StateKind::AbortedTransaction)?;
        let aborted = rows.iter().map(|(key, value)| AbortedTransaction::from_row(key, value)).collect();
        Option::ok_or(aborted, LogError::DamagedState { id: self.id(), what: "an aborted transaction" })
    }
}

/// The row that deletes the one of this marker.
pub fn removed(last_offset: i64) -> StateRow {
    StateRow { kind: StateKind::AbortedTransaction, key: row_key(last_offset), value: None }
}

pub fn ended_row(ended: &Ended) -> StateRow {
    let mut value = BytesMut::with_capacity(16);
    value.put_i64(ended.producer_id);
    value.put_i64(ended.first_offset);
    StateRow { kind: StateKind::Partition, key: ended_key(ended.marker_offset), value: Some(value.freeze()) }
}

/// The row that deletes the one of [`ended_row`].
pub fn end_committed(marker_offset: i64) -> StateRow {
    StateRow { kind: StateKind::Partition, key: ended_key(marker_offset), value: None }
}

fn ended_key(marker_offset: i64) -> Bytes {
    [ENDED, &marker_offset.to_be_bytes()].concat().into()
}

fn ended_from_row(key: &[u8], mut value: &[u8]) -> Option<Ended> {
    let marker_offset = i64::from_be_bytes(key.strip_prefix(ENDED)?.try_into().ok()?);
    let (producer_id, first_offset) = (value.try_get_i64().ok()?, value.try_get_i64().ok()?);
    Some(Ended { producer_id, first_offset, marker_offset })
}

fn row_key(last_offset: i64) -> Bytes {
    Bytes::copy_from_slice(&last_offset.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_come_back_as_they_went_and_nothing_else_does() {
        let aborted = AbortedTransaction { producer_id: 7, first_offset: 3, last_offset: 300, last_stable_offset: 5 };
        let (key, value) = aborted.row();
        assert_eq!(AbortedTransaction::from_row(&key, &value), Some(aborted));
        assert!(row_key(4) < key);
        for cut in 0..value.len() {
            assert_eq!(AbortedTransaction::from_row(&key, &value[..cut]), None);
        }
        assert_eq!(AbortedTransaction::from_row(&key[1..], &value), None);
    }
}
