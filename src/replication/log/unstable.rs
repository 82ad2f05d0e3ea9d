//! The transactions that hold back readers with `isolation.level=read_committed`: open ones, and those whose marker is not
//! committed yet.
//!
//! The log notes them before it queues their records, so that no reader sees these too early.

use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicI64, Ordering};

/// No transaction holds back anybody.
const NONE: i64 = i64::MAX;
/// The rows of the partition were not loaded yet.
const UNKNOWN: i64 = -1;

/// A transaction with its marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ended {
    pub producer_id: i64,
    pub first_offset: i64,
    pub marker_offset: i64,
}

#[derive(Debug)]
pub struct Unstable {
    /// The smallest first offset of these transactions. Changes only while `held` is locked.
    first_offset: AtomicI64,
    /// In a box, because few partitions have transactions.
    held: Mutex<Option<Box<Held>>>,
}

#[derive(Debug, Default)]
struct Held {
    /// The first offsets of open transactions.
    open: BTreeSet<i64>,
    /// In the order of their markers.
    ended: VecDeque<Ended>,
    /// The first offsets of `ended`.
    ended_from: BTreeSet<i64>,
    /// The end of what readers were told about, if that is below the high watermark.
    told_to: Option<i64>,
    /// How many bytes there are from there to the high watermark.
    bytes: usize,
    /// The markers that were committed lately. Their rows can go.
    committed: Vec<i64>,
}

impl Default for Unstable {
    fn default() -> Self {
        Self { first_offset: AtomicI64::new(UNKNOWN), held: Mutex::default() }
    }
}

impl Unstable {
    /// The last stable offset. `None` if the transactions are unknown. The high watermark must have been read before the call:
    /// a transaction that begins later is above it.
    pub fn stable_offset(&self, high_watermark: i64) -> Option<i64> {
        let first_offset = match self.first_offset.load(Ordering::Acquire) {
            UNKNOWN => return None,
            // While the rows were loaded, nobody could be told of committed markers.
            held if held < high_watermark => {
                self.held.lock().as_ref().map_or(NONE, |held| held.first_at(high_watermark))
            }
            later => later,
        };
        Some(first_offset.min(high_watermark))
    }

    /// Sets the transactions from the partition's rows. `ended` is in the order of the markers.
    pub(super) fn load(&self, open: impl Iterator<Item = i64>, mut ended: Vec<Ended>, end_offset: i64) {
        let open: BTreeSet<i64> = open.collect();
        if open.is_empty() && ended.is_empty() {
            return self.first_offset.store(NONE, Ordering::Release);
        }
        self.change(|held| {
            // 0.2.0 can leave the row of a truncated marker. It would hold readers back.
            let truncated = ended.extract_if(.., |ended| ended.marker_offset >= end_offset);
            held.committed.extend(truncated.map(|ended| ended.marker_offset));

            held.open = open;
            held.ended_from = ended.iter().map(|ended| ended.first_offset).collect();
            held.ended = ended.into();
        });
    }

    /// The markers that were committed since the last call.
    pub(super) fn take_committed(&self) -> Vec<i64> {
        self.held.lock().as_mut().map(|held| std::mem::take(&mut held.committed)).unwrap_or_default()
    }

    pub(super) fn begin(&self, first_offset: i64) {
        self.change(|held| {
            held.open.insert(first_offset);
        });
    }

    /// The transaction has a marker. Returns the first offset of those that are still open, or the offset after the marker.
    pub(super) fn end(&self, ended: Ended) -> i64 {
        self.change(|held| {
            held.open.remove(&ended.first_offset);
            held.ended.push_back(ended);
            held.ended_from.insert(ended.first_offset);
            held.open.first().copied().unwrap_or(ended.marker_offset + 1)
        })
    }

    /// Sets the open transactions. The log ends at `end_offset` now, without the markers behind it.
    pub(super) fn reset(&self, open: impl Iterator<Item = i64>, end_offset: i64) {
        let open: BTreeSet<i64> = open.collect();
        let held = self.held.lock();
        if held.is_none() && open.is_empty() {
            return self.first_offset.store(NONE, Ordering::Release);
        }
        drop(held);
        self.change(|held| {
            held.open = open;
            held.ended.retain(|ended| ended.marker_offset < end_offset);
            held.ended_from = held.ended.iter().map(|ended| ended.first_offset).collect();
        });
    }

    /// The transactions whose marker is at `offset` or behind it, as far as they hold back anybody.
    pub(super) fn ended_from(&self, offset: i64) -> Vec<Ended> {
        let held = self.held.lock();
        let ended = held.iter().flat_map(|held| &held.ended);
        ended.filter(|ended| ended.marker_offset >= offset).copied().collect()
    }

    /// The high watermark has moved over `bytes`. Returns how many bytes the last stable offset
    /// has moved over, or `None` if it stays.
    pub fn committed(&self, from_offset: i64, high_watermark: i64, bytes: usize) -> Option<usize> {
        if matches!(self.first_offset.load(Ordering::Acquire), NONE | UNKNOWN) {
            return Some(bytes);
        }
        self.change(|held| {
            held.pass(high_watermark);
            held.tell(from_offset, high_watermark, bytes)
        })
    }

    fn change<T>(&self, change: impl FnOnce(&mut Held) -> T) -> T {
        let mut held = self.held.lock();
        let held = held.get_or_insert_default();
        let result = change(held);
        self.first_offset.store(held.first_offset(), Ordering::Release);
        result
    }
}

impl Held {
    /// Forgets the transactions whose markers are committed.
    fn pass(&mut self, high_watermark: i64) {
        while let Some(ended) = self.ended.pop_front_if(|ended| ended.marker_offset < high_watermark) {
            self.ended_from.remove(&ended.first_offset);
            self.committed.push(ended.marker_offset);
        }
    }

    /// The first offset of the transactions whose markers are not below this high watermark.
    fn first_at(&self, high_watermark: i64) -> i64 {
        let ended = self.ended.iter().filter(|ended| ended.marker_offset >= high_watermark);
        ended.map(|ended| ended.first_offset).chain(self.open.first().copied()).min().unwrap_or(NONE)
    }

    fn first_offset(&self) -> i64 {
        let firsts = [self.open.first(), self.ended_from.first()];
        firsts.into_iter().flatten().copied().min().unwrap_or(NONE)
    }

    /// If readers get only a part of the held bytes, its size is estimated from the number of records.
    fn tell(&mut self, from_offset: i64, high_watermark: i64, bytes: usize) -> Option<usize> {
        self.bytes = self.bytes.saturating_add(bytes);
        let from = self.told_to.unwrap_or(from_offset);
        let to = self.first_offset().min(high_watermark);
        let told = match (to - from, high_watermark - from) {
            _ if to >= high_watermark => self.bytes,
            (passed, _) if passed <= 0 => {
                self.told_to = Some(from);
                return None;
            }
            // A follower does not know how many bytes there are. Its readers wake all the same.
            (passed, all) => ((self.bytes as f64 * passed as f64 / all as f64) as usize).max(1),
        };
        self.bytes = self.bytes.saturating_sub(told);
        self.told_to = (to < high_watermark).then_some(to);
        Some(told)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(first_offset: i64, marker_offset: i64) -> Ended {
        Ended { producer_id: 1, first_offset, marker_offset }
    }

    #[test]
    fn readers_wait_for_open_transactions_and_for_markers_that_are_not_committed() {
        let unstable = Unstable::default();
        assert_eq!(unstable.stable_offset(10), None);
        unstable.reset([].into_iter(), i64::MAX);
        assert_eq!((unstable.stable_offset(10), unstable.committed(0, 10, 100)), (Some(10), Some(100)));
        unstable.begin(10);
        unstable.begin(12);
        assert_eq!(unstable.committed(10, 14, 40), None);
        assert_eq!(unstable.end(ended(10, 14)), 12, "the other one is open");
        assert_eq!(unstable.stable_offset(14), Some(10), "the marker is not committed");
        assert_eq!(unstable.committed(14, 15, 10), Some(20), "two of five records");
        assert_eq!(unstable.stable_offset(15), Some(12));
        assert_eq!(unstable.end(ended(12, 15)), 16);
        assert_eq!(unstable.committed(15, 16, 10), Some(40), "all others");
        assert_eq!((unstable.stable_offset(16), unstable.committed(16, 17, 7)), (Some(16), Some(7)));
    }

    #[test]
    fn markers_that_are_committed_while_the_rows_are_loaded_hold_back_nobody() {
        let unstable = Unstable::default();
        assert_eq!(unstable.committed(0, 6, 60), Some(60), "nobody knows of transactions yet");
        unstable.load([7].into_iter(), vec![ended(1, 5), ended(2, 8)], 9);
        assert_eq!((unstable.stable_offset(5), unstable.stable_offset(6)), (Some(1), Some(2)));
        assert_eq!(unstable.stable_offset(9), Some(7));
        unstable.committed(6, 9, 0);
        assert_eq!((unstable.stable_offset(9), unstable.take_committed()), (Some(7), vec![5, 8]));
    }

    #[test]
    fn a_truncation_takes_markers_back() {
        let unstable = Unstable::default();
        unstable.begin(3);
        unstable.end(ended(3, 5));
        unstable.begin(6);
        unstable.end(ended(6, 8));
        assert_eq!(unstable.ended_from(6), [ended(6, 8)]);
        unstable.reset([6].into_iter(), 8);
        unstable.committed(0, 8, 0);
        assert_eq!(unstable.stable_offset(8), Some(6));
    }
}
