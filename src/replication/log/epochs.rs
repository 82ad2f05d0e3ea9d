//! The leader epoch of each offset (KIP-101, KIP-320).

use bytes::Bytes;
use std::ops::Range;

use crate::types::LeaderEpoch;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochEntry {
    pub epoch: LeaderEpoch,
    pub start_offset: i64,
}

/// "No epoch" in a request. As in Kafka, other negative numbers are epochs before all known ones.
const NO_EPOCH: LeaderEpoch = -1;

/// Both fields rise from entry to entry.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Epochs {
    entries: Vec<EpochEntry>,
}

impl Epochs {
    /// From stored rows, sorted by key. `None` if [`EpochEntry::row`] did not write them.
    pub fn from_rows(rows: &[(Bytes, Bytes)]) -> Option<Self> {
        let mut epochs = Self::default();
        for (key, value) in rows {
            let epoch = LeaderEpoch::from_be_bytes(key.as_ref().try_into().ok()?);
            let start_offset = i64::from_be_bytes(value.as_ref().try_into().ok()?);
            epochs.entries.push(EpochEntry { epoch, start_offset });
        }
        Some(epochs)
    }

    /// From each epoch with its first offset, as a segment's footer has them.
    pub fn from_starts(starts: &[(LeaderEpoch, i64)]) -> Self {
        let mut epochs = Self::default();
        for &(epoch, start_offset) in starts {
            epochs.assign(epoch, start_offset);
        }
        epochs
    }

    /// What always holds between two steps. Debug builds check it.
    pub fn invariants(&self, next_offset: i64) {
        let rises = |pair: &[EpochEntry]| matches!(pair, [one, other] if one.epoch < other.epoch && one.start_offset < other.start_offset);
        debug_assert!(self.entries.windows(2).all(rises), "{self:?}");
        debug_assert!(self.latest().is_none_or(|last| last.start_offset <= next_offset), "{next_offset}: {self:?}");
    }

    pub fn latest(&self) -> Option<EpochEntry> {
        self.entries.last().copied()
    }

    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    /// Adds an epoch that begins at `start_offset`. Returns the new entry, which must be stored, and the epochs that it
    /// replaces.
    pub fn assign(&mut self, epoch: LeaderEpoch, start_offset: i64) -> Option<(EpochEntry, Vec<LeaderEpoch>)> {
        if epoch < 0 || self.latest().is_some_and(|last| last.epoch >= epoch) {
            return None;
        }
        let keep = self.entries.partition_point(|e| e.start_offset < start_offset);
        let displaced = self.entries.drain(keep..).map(|e| e.epoch).collect();
        let entry = EpochEntry { epoch, start_offset };
        self.entries.push(entry);
        Some((entry, displaced))
    }

    /// Where the epoch `requested` ended, by the rule of OffsetForLeaderEpoch. Returns the largest known epoch up to
    /// `requested`, and the offset at which the next one began. The latest epoch ends at the end of the log. An epoch
    /// before all known ones ends where the first known one begins. `None` if it is unknown.
    pub fn end_offset_for(&self, requested: LeaderEpoch, log_end_offset: i64) -> Option<(LeaderEpoch, i64)> {
        if requested == NO_EPOCH {
            return None;
        }
        if self.latest().is_some_and(|last| last.epoch == requested) {
            return Some((requested, log_end_offset));
        }
        let above = self.entries.partition_point(|e| e.epoch <= requested);
        let higher = self.entries.get(above)?;
        let found = above.checked_sub(1).and_then(|i| self.entries.get(i)).map_or(requested, |floor| floor.epoch);
        Some((found, higher.start_offset))
    }

    /// Removes epochs below a new log start offset. The epoch at that offset now begins there. Returns the changed
    /// rows.
    pub fn trim_start(&mut self, log_start_offset: i64) -> Vec<(Bytes, Option<Bytes>)> {
        let above = self.entries.partition_point(|e| e.start_offset <= log_start_offset);
        let Some(holding) = above.checked_sub(1) else { return Vec::new() };
        let mut rows: Vec<(Bytes, Option<Bytes>)> =
            self.entries.drain(..holding).map(|e| (row_key(e.epoch), None)).collect();
        if let Some(first) = self.entries.first_mut()
            && first.start_offset < log_start_offset
        {
            first.start_offset = log_start_offset;
            let (key, value) = first.row();
            rows.push((key, Some(value)));
        }
        rows
    }

    /// Removes the epochs that begin at `log_end_offset` or above, also those without records. Returns the changed rows.
    pub fn trim_end(&mut self, log_end_offset: i64) -> Vec<(Bytes, Option<Bytes>)> {
        let keep = self.entries.partition_point(|e| e.start_offset < log_end_offset);
        self.entries.drain(keep..).map(|e| (row_key(e.epoch), None)).collect()
    }

    pub fn epoch_at(&self, offset: i64) -> Option<LeaderEpoch> {
        let above = self.entries.partition_point(|e| e.start_offset <= offset);
        above.checked_sub(1).and_then(|i| self.entries.get(i)).map(|e| e.epoch)
    }

    /// Whether a record of this log's history can have this epoch at this offset. The copy of a compacted log knows no
    /// epoch before its first batch, and Kafka's old message formats have -1.
    pub fn allows(&self, offset: i64, epoch: LeaderEpoch) -> bool {
        match self.epoch_at(offset) {
            Some(known) => known == epoch,
            None => (-1..=self.entries.first().map_or(0, |first| first.epoch)).contains(&epoch),
        }
    }

    /// The first of these offsets at which both know the epoch, and have another one.
    pub fn first_difference(&self, other: &Self, offsets: Range<i64>) -> Option<i64> {
        let changes = self.entries.iter().chain(&other.entries).map(|entry| entry.start_offset);
        let places = changes.chain([offsets.start]).filter(|offset| offsets.contains(offset));
        let differs = |&offset: &i64| self.epoch_at(offset).zip(other.epoch_at(offset)).is_some_and(|(a, b)| a != b);
        places.filter(differs).min()
    }

    /// The first of these offsets at which the other has a later epoch than all of these. After a rewind, that shows
    /// another history also where this log has no epoch.
    pub fn first_unseen(&self, other: &Self, offsets: Range<i64>) -> Option<i64> {
        let latest_epoch = self.latest().map_or(0, |latest| latest.epoch);
        let unseen = other.entries.iter().find(|entry| entry.epoch > latest_epoch)?;
        Some(unseen.start_offset.max(offsets.start)).filter(|offset| offsets.contains(offset))
    }
}

impl EpochEntry {
    /// The stored row. Epochs are never negative, so big-endian bytes are sorted as numbers.
    pub fn row(&self) -> (Bytes, Bytes) {
        (row_key(self.epoch), Bytes::copy_from_slice(&self.start_offset.to_be_bytes()))
    }
}

pub fn row_key(epoch: LeaderEpoch) -> Bytes {
    Bytes::copy_from_slice(&epoch.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(entries: &[(i32, i64)]) -> Epochs {
        let mut epochs = Epochs::default();
        for (epoch, start) in entries {
            epochs.assign(*epoch, *start);
        }
        epochs
    }

    #[test]
    fn end_offsets_follow_the_rule_of_offset_for_leader_epoch() {
        let epochs = known(&[(2, 0), (5, 10), (9, 30)]);
        assert_eq!(epochs.end_offset_for(9, 44), Some((9, 44)));
        assert_eq!(epochs.end_offset_for(5, 44), Some((5, 30)));
        assert_eq!(epochs.end_offset_for(7, 44), Some((5, 30)));
        assert_eq!(epochs.end_offset_for(2, 44), Some((2, 10)));
        assert_eq!(epochs.end_offset_for(1, 44), Some((1, 0)));
        assert_eq!(epochs.end_offset_for(10, 44), None);
        assert_eq!(epochs.end_offset_for(-1, 44), None);
        assert_eq!(epochs.end_offset_for(-2, 44), Some((-2, 0)));
    }

    #[test]
    fn an_epoch_without_records_is_displaced_by_the_next() {
        let mut epochs = known(&[(1, 0), (2, 10)]);
        assert_eq!(epochs.assign(3, 10), Some((EpochEntry { epoch: 3, start_offset: 10 }, vec![2])));
        assert_eq!(epochs.assign(3, 12), None);
        assert_eq!(epochs.epoch_at(9), Some(1));
        assert_eq!(epochs.epoch_at(10), Some(3));
    }

    #[test]
    fn a_new_log_start_keeps_the_epoch_that_holds_it() {
        let mut epochs = known(&[(1, 0), (2, 10), (4, 20)]);
        assert_eq!(epochs.trim_start(15).len(), 2);
        assert_eq!(epochs, known(&[(2, 15), (4, 20)]));
        assert_eq!(epochs.trim_start(15), Vec::new());
    }

    #[test]
    fn a_new_log_end_removes_the_epochs_behind_it() {
        let mut epochs = known(&[(1, 0), (2, 10), (4, 20)]);
        assert_eq!(epochs.trim_end(20), [(row_key(4), None)], "an epoch without records is removed, too");
        assert_eq!(epochs.trim_end(15), []);
        assert_eq!(epochs, known(&[(1, 0), (2, 10)]));
    }

    #[test]
    fn rows_come_back_as_they_went() {
        let epochs = known(&[(0, 0), (300, 7)]);
        let rows: Vec<_> = epochs.entries().iter().map(EpochEntry::row).collect();
        assert!(rows[0].0 < rows[1].0);
        assert_eq!(Epochs::from_rows(&rows), Some(epochs));
    }
}
