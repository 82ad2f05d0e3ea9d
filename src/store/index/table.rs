//! All partitions in memory: their offsets and counters, and their newest runs. Only the writer changes them. Everyone reads them.
//!
//! Nobody waits for a disk here: locks are held only to copy a few values.

use ahash::HashMap;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::values::PartitionValue;
use crate::{LocalId, ReadRequest, Run, RunInfo};

/// A reader at the end of a partition rarely wants more runs than these.
const NEWEST_RUNS: usize = 4;

/// A run in memory.
#[derive(Clone)]
pub(crate) struct TailRun {
    pub info: RunInfo,
    pub batches: Bytes,
    /// The size of the memory that `batches` is a slice of.
    pub pinned_bytes: usize,
    /// From [`TailBudget::charge`].
    pub place: u64,
}

pub(crate) struct Slot {
    pub value: PartitionValue,
    /// The newest runs, without a gap up to the end offset. Older runs are only on disk.
    tail: VecDeque<TailRun>,
}

impl Slot {
    fn new(value: PartitionValue) -> Self {
        Slot { value, tail: VecDeque::new() }
    }

    pub(crate) fn push_tail(&mut self, run: TailRun) {
        self.tail.push_back(run);
    }

    /// Removes the oldest run in memory if it is the one at `base_offset`.
    pub(crate) fn evict(&mut self, base_offset: i64) {
        if self.tail.front().is_some_and(|run| run.info.base_offset == base_offset) {
            self.tail.pop_front();
            if self.tail.is_empty() {
                self.tail.shrink_to_fit();
            }
        }
    }

    pub(crate) fn truncate_tail(&mut self, end_offset: i64) {
        while self.tail.back().is_some_and(|run| run.info.base_offset >= end_offset) {
            self.tail.pop_back();
        }
        if let Some(last) = self.tail.back_mut() {
            last.info.last_offset = last.info.last_offset.min(end_offset - 1);
        }
        self.drop_dead_tail();
    }

    pub(crate) fn drop_dead_tail(&mut self) {
        while self.tail.front().is_some_and(|run| run.info.last_offset < self.value.log_start_offset) {
            self.tail.pop_front();
        }
    }

    /// Removes runs up to the one that holds `offset`, because their content on disk has changed.
    pub(crate) fn drop_tail_through(&mut self, offset: i64) {
        while self.tail.front().is_some_and(|run| run.info.base_offset <= offset) {
            self.tail.pop_front();
        }
    }

    /// What always holds after a change.
    pub(crate) fn invariants(&self) {
        let PartitionValue { log_start_offset, log_end_offset, .. } = self.value;
        debug_assert!(
            log_start_offset <= log_end_offset,
            "the log starts at {log_start_offset} and ends at {log_end_offset}"
        );
        let (first, last) = (self.tail.front(), self.tail.back());
        debug_assert!(first.is_none_or(|run| run.info.last_offset >= log_start_offset), "a dead run is in memory");
        debug_assert!(last.is_none_or(|run| run.info.last_offset < log_end_offset), "a truncated run is in memory");
    }

    /// The number of runs that end before this offset. Most readers want the last few of thousands, so the search begins there.
    fn runs_before(&self, offset: i64) -> usize {
        let is_before = |run: &TailRun| run.info.last_offset < offset;
        match self.tail.iter().rev().take(NEWEST_RUNS).position(is_before) {
            Some(wanted) => self.tail.len() - wanted,
            None => self.tail.partition_point(is_before),
        }
    }

    /// The wanted runs, and the place of the first. `None` if some of them may be only on disk.
    fn read(&self, request: &ReadRequest) -> Option<(Vec<Run>, u64)> {
        let from_offset = request.from_offset.max(self.value.log_start_offset);
        if from_offset >= self.value.log_end_offset.min(request.end_offset) {
            return Some((Vec::new(), u64::MAX));
        }
        let first = self.runs_before(from_offset);
        if first == 0 && self.tail.front()?.info.base_offset > from_offset {
            return None;
        }
        let mut bytes = 0;
        let mut runs = Vec::new();
        for run in self.tail.range(first..) {
            if run.info.base_offset >= request.end_offset || bytes >= request.max_bytes {
                break;
            }
            bytes = bytes.saturating_add(run.batches.len());
            runs.push(Run { info: run.info, pieces: vec![run.batches.clone()], pinned_bytes: run.pinned_bytes });
        }
        Some((runs, self.tail.get(first).map_or(u64::MAX, |run| run.place)))
    }
}

/// All live partitions of a store.
#[derive(Default)]
pub(crate) struct Table {
    slots: RwLock<HashMap<LocalId, Arc<Mutex<Slot>>>>,
    /// A reader counts as behind if it wants a run with a lower place. Such runs will soon leave the memory.
    behind_below: AtomicU64,
    /// Whether a reader was so far behind, since the writer last asked.
    reader_is_behind: AtomicBool,
}

impl Table {
    pub(crate) fn restore(&self, partitions: Vec<(LocalId, PartitionValue)>) {
        let mut slots = self.slots.write();
        slots
            .extend(partitions.into_iter().map(|(local_id, value)| (local_id, Arc::new(Mutex::new(Slot::new(value))))));
    }

    pub(crate) fn slot(&self, local_id: LocalId) -> Option<Arc<Mutex<Slot>>> {
        self.slots.read().get(&local_id).cloned()
    }

    pub(crate) fn value(&self, local_id: LocalId) -> Option<PartitionValue> {
        self.slots.read().get(&local_id).map(|slot| slot.lock().value)
    }

    pub(crate) fn insert(&self, local_id: LocalId, value: PartitionValue) {
        self.slots.write().insert(local_id, Arc::new(Mutex::new(Slot::new(value))));
    }

    pub(crate) fn remove(&self, local_id: LocalId) {
        self.slots.write().remove(&local_id);
    }

    /// A copy of all rows, sorted by local id.
    pub(crate) fn values(&self) -> Vec<(LocalId, PartitionValue)> {
        let slots = self.slots.read();
        let mut values: Vec<_> = slots.iter().map(|(local_id, slot)| (*local_id, slot.lock().value)).collect();
        values.sort_unstable_by_key(|(local_id, _)| *local_id);
        values
    }

    /// The wanted runs if all of them are in memory. `None` also for an unknown partition.
    pub(crate) fn read(&self, request: &ReadRequest) -> Option<Vec<Run>> {
        let slots = self.slots.read();
        let found = slots.get(&request.local_id)?.lock().read(request);
        if found.as_ref().is_none_or(|(_, place)| *place < self.behind_below.load(Ordering::Relaxed)) {
            self.reader_is_behind.store(true, Ordering::Relaxed);
        }
        found.map(|(runs, _)| runs)
    }
}

/// While a reader is behind, a run may stay in memory beyond [`TailBudget::resting_bytes`] for so long. A consumer that starts with the producers needs about a second to come that far.
const FRESH: Duration = Duration::from_secs(2);

/// Which runs to remove from memory first, and how much memory they may take. Only the writer uses it.
pub(crate) struct TailBudget {
    budget_bytes: usize,
    /// Older runs may take only so much.
    resting_bytes: usize,
    used_bytes: usize,
    /// The size of all runs so far, including those that were removed.
    charged_bytes: u64,
    /// The oldest first. A run that was truncated counts until it is removed here.
    order: VecDeque<InMemory>,
    /// When a reader was last behind.
    wanted: Option<Instant>,
}

struct InMemory {
    local_id: LocalId,
    base_offset: i64,
    bytes: usize,
    since: Instant,
}

impl TailBudget {
    pub(crate) fn new(budget_bytes: usize, resting_bytes: usize) -> Self {
        TailBudget {
            budget_bytes,
            resting_bytes,
            used_bytes: 0,
            charged_bytes: 0,
            order: VecDeque::new(),
            wanted: None,
        }
    }

    /// Counts a run that was added to its slot. Returns its **place**: the size of all runs so far.
    pub(crate) fn charge(&mut self, local_id: LocalId, base_offset: i64, bytes: usize, now: Instant) -> u64 {
        self.used_bytes += bytes;
        self.charged_bytes += bytes as u64;
        self.order.push_back(InMemory { local_id, base_offset, bytes, since: now });
        self.charged_bytes
    }

    /// When there are runs to remove although nobody writes.
    pub(crate) fn next_shrink(&self) -> Option<Instant> {
        let oldest = self.order.front().filter(|_| self.used_bytes > self.resting_bytes);
        oldest.map(|oldest| self.wanted.map_or(oldest.since, |wanted| wanted.min(oldest.since) + FRESH))
    }

    /// What always holds between two steps.
    pub(crate) fn invariants(&self) {
        debug_assert_eq!(self.order.is_empty(), self.used_bytes == 0);
    }

    /// Removes the oldest runs until the others fit.
    pub(crate) fn shrink(&mut self, table: &Table, now: Instant) {
        table.behind_below.store(self.charged_bytes.saturating_sub(self.resting_bytes as u64 / 2), Ordering::Relaxed);
        if table.reader_is_behind.swap(false, Ordering::Relaxed) {
            self.wanted = Some(now);
        }
        while self.used_bytes > self.budget_bytes || self.next_shrink().is_some_and(|at| at <= now) {
            let Some(oldest) = self.order.pop_front() else { break };
            self.used_bytes -= oldest.bytes;
            if let Some(slot) = table.slot(oldest.local_id) {
                slot.lock().evict(oldest.base_offset);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_runs_that_a_reader_waits_for_may_take_all_memory() {
        let (table, began) = (Table::default(), Instant::now());
        let mut budget = TailBudget::new(100, 20);
        for number in 0..15 {
            budget.charge(LocalId(1), number, 10, began);
        }
        table.reader_is_behind.store(true, Ordering::Relaxed);
        budget.shrink(&table, began);
        assert_eq!(budget.used_bytes, 100);
        assert_eq!(budget.next_shrink(), Some(began + FRESH));
        budget.shrink(&table, began + FRESH);
        assert_eq!((budget.used_bytes, budget.next_shrink()), (20, None));
        budget.charge(LocalId(1), 15, 10, began + FRESH);
        budget.shrink(&table, began + FRESH);
        assert_eq!(budget.used_bytes, 20, "no reader is behind any more");
    }

    #[test]
    fn readers_find_their_run_and_only_those_far_back_count_as_behind() {
        let (table, local_id, now) = (Table::default(), LocalId(1), Instant::now());
        let id = crate::types::TopicIdPartition { topic_id: uuid::Uuid::nil(), partition: 0 };
        table.insert(local_id, PartitionValue { log_end_offset: 24, ..PartitionValue::new(id) });
        let mut budget = TailBudget::new(1000, 100);
        for base_offset in (0..24).step_by(2) {
            let info = RunInfo { base_offset, last_offset: base_offset + 1, max_timestamp_ms: 0, length_bytes: 1 };
            let place = budget.charge(local_id, base_offset, 10, now);
            let run = TailRun { info, batches: Bytes::from_static(b"r"), pinned_bytes: 1, place };
            table.slot(local_id).expect("a slot").lock().push_tail(run);
        }
        budget.shrink(&table, now);
        for from_offset in 0..24 {
            let request = ReadRequest { local_id, from_offset, end_offset: 24, max_bytes: 1, most_bytes: usize::MAX };
            let first = table.read(&request).map(|runs| runs[0].info.base_offset);
            assert_eq!(first, (from_offset >= 4).then_some(from_offset / 2 * 2));
            assert_eq!(table.reader_is_behind.swap(false, Ordering::Relaxed), from_offset < 12, "at {from_offset}");
        }
    }
}
