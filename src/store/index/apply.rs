//! Applies write groups to the index and to the table of partitions. The writer uses it for new groups, and recovery for the groups that it reads back.
//!
//! A truncation, a move of the log start and a deletion look rows up in the index. So a group with one of them must hold no earlier change of the same
//! partition ([`crate::format::write_group::GroupBuilder::must_close_before`] makes sure of it).

use ahash::{HashMap, HashSet};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::keys::RunKey;
use super::table::{Slot, Table};
use super::values::{FileValue, NO_TIMESTAMP, PartitionValue, Position, RunValue};
use super::{Batch, Index};
use crate::format::record_file::{FileKind, Seed};
use crate::format::walk::Cursor;
use crate::format::write_group::{Change, Entry};
use crate::io::Disk;
use crate::{LocalId, StoreError};

/// One step removes at most this many index rows, so that the writer returns to its queue within a few milliseconds.
const REAP_STEP_ROWS: usize = 512;

/// A record file without live runs.
pub(crate) struct DeadFile {
    pub file_id: u64,
    pub length_bytes: u64,
}

/// The writer's view of the index: what it holds, and which rows the next checkpoint must update.
pub(crate) struct Applier {
    pub(crate) index: Arc<Index>,
    pub(crate) table: Arc<Table>,
    pub(crate) files: BTreeMap<u64, FileValue>,
    /// Files that the mover still writes to. They stay even while they have no live run.
    pub(crate) filling: HashSet<u64>,
    /// Bytes of the live runs in all files.
    live_bytes: u64,
    /// The part of them in Kafka's segments.
    live_segment_bytes: u64,
    /// Tells whether segments are borrowed. Then they take none of the store's space, and their death frees none.
    disk: Arc<dyn Disk>,
    /// Whether a file has lost its last live run since the last checkpoint.
    has_dead_file: bool,
    dirty_files: HashSet<u64>,
    pub(crate) dirty_partitions: HashSet<LocalId>,
    /// Partitions whose index still has rows of dead runs.
    to_reap: VecDeque<Reap>,
    next_local_id: u64,
    /// Bytes of index changes since the last checkpoint.
    batch_bytes: usize,
    /// How the current group changes its partitions; `None` for a deleted one.
    staged: HashMap<LocalId, Option<PartitionValue>>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Reap {
    BelowStart(LocalId),
    /// A deleted partition, and the offset from which it still has rows. Without the offset, each step would read all removed rows again.
    Deleted(LocalId, i64),
}

/// The result of one step.
struct Reaped {
    /// The first row that is left.
    next: Option<i64>,
    /// Whether no row of a dead run is left.
    finished: bool,
    bytes: u64,
}

fn is_segment(file_id: u64) -> bool {
    FileKind::of(file_id) == FileKind::Segment
}

impl Applier {
    pub(crate) fn new(
        index: Arc<Index>,
        table: Arc<Table>,
        files: Vec<(u64, FileValue)>,
        next_local_id: u64,
        disk: Arc<dyn Disk>,
    ) -> Result<Self, StoreError> {
        let mut to_reap: VecDeque<_> =
            index.deleted()?.into_iter().map(|local_id| Reap::Deleted(local_id, 0)).collect();
        let partitions = table.values();
        let below_start = partitions.iter().filter(|(_, value)| value.reaped_offset < value.log_start_offset);
        to_reap.extend(below_start.map(|(local_id, _)| Reap::BelowStart(*local_id)));
        Ok(Applier {
            index,
            table,
            filling: HashSet::default(),
            live_bytes: files.iter().map(|(_, file)| file.live_bytes).sum(),
            live_segment_bytes: files.iter().filter(|(id, _)| is_segment(*id)).map(|(_, file)| file.live_bytes).sum(),
            disk,
            has_dead_file: false,
            files: files.into_iter().collect(),
            dirty_files: HashSet::default(),
            dirty_partitions: HashSet::default(),
            to_reap,
            next_local_id,
            batch_bytes: 0,
            staged: HashMap::default(),
        })
    }

    /// Begins anew with these files, and with the partitions of the table. The next checkpoint stores all of them.
    pub(crate) fn reset(&mut self, files: BTreeMap<u64, FileValue>, next_local_id: u64) -> Result<(), StoreError> {
        let files = files.into_iter().collect();
        let new = Self::new(self.index.clone(), self.table.clone(), files, next_local_id, self.disk.clone())?;
        *self = Applier {
            dirty_files: new.files.keys().copied().collect(),
            dirty_partitions: new.table.values().into_iter().map(|(local_id, _)| local_id).collect(),
            batch_bytes: self.batch_bytes,
            ..new
        };
        Ok(())
    }

    /// This id and all above it are unused.
    pub(crate) fn next_local_id(&self) -> u64 {
        self.next_local_id
    }

    /// Adds the file that the next groups go to. It needs a row even without runs: recovery removes files that have none.
    pub(crate) fn note_file(&mut self, seed: Seed) {
        let new = FileValue { salt: seed.salt, live_bytes: 0, length_bytes: 0 };
        if let std::collections::btree_map::Entry::Vacant(vacant) = self.files.entry(seed.file_id) {
            vacant.insert(new);
            self.dirty_files.insert(seed.file_id);
        }
    }

    pub(crate) fn salt(&self, file_id: u64) -> Option<u64> {
        self.files.get(&file_id).map(|file| file.salt)
    }

    /// How much disk space the file takes; `None` for a file without a row.
    pub(crate) fn length_bytes(&self, file_id: u64) -> Option<u64> {
        self.files.get(&file_id).map(|file| file.length_bytes)
    }

    /// Sets how much disk space the file takes.
    pub(crate) fn note_length(&mut self, file_id: u64, length_bytes: u64) {
        if let Some(file) = self.files.get_mut(&file_id) {
            file.length_bytes = length_bytes;
            self.dirty_files.insert(file_id);
        }
    }

    /// The highest id among the files of the log. Files with moved runs have ids of their own.
    pub(crate) fn highest_log_file_id(&self) -> u64 {
        self.files.keys().copied().rfind(|file_id| FileKind::of(*file_id).is_in_log()).unwrap_or(0)
    }

    /// Bytes of the live runs in all files that are not borrowed.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.live_bytes - self.live_segment_bytes + self.own_segment_bytes()
    }

    /// Bytes of the live runs in segments that are not borrowed.
    pub(crate) fn own_segment_bytes(&self) -> u64 {
        if self.disk.borrows() { 0 } else { self.live_segment_bytes }
    }

    pub(crate) fn segments(&self) -> impl Iterator<Item = (u64, &FileValue)> {
        self.files.range(FileKind::Segment.first_id()..).map(|(file_id, file)| (*file_id, file))
    }

    pub(crate) fn is_borrowed(&self, file_id: u64) -> bool {
        is_segment(file_id) && self.disk.borrows()
    }

    fn own_files(&self) -> impl Iterator<Item = &FileValue> {
        self.files.iter().filter(|(file_id, _)| !self.is_borrowed(**file_id)).map(|(_, file)| file)
    }

    /// Files that get no more writes: those of the log before `log_file_id`, and finished ones with moved runs.
    pub(crate) fn full_files(&self, log_file_id: u64) -> impl Iterator<Item = (u64, &FileValue)> {
        let is_full = move |file_id: u64| match FileKind::of(file_id) {
            FileKind::Log => file_id < log_file_id,
            FileKind::Moved => !self.filling.contains(&file_id),
            FileKind::Segment => true,
        };
        self.files.iter().map(|(file_id, file)| (*file_id, file)).filter(move |(file_id, _)| is_full(*file_id))
    }

    /// How much disk space the full files take.
    pub(crate) fn full_bytes(&self) -> u64 {
        self.own_files().map(|file| file.length_bytes).sum()
    }

    /// The dead bytes that no checkpoint frees: their files also have live records, or the mover still fills them.
    pub(crate) fn trapped_bytes(&self) -> u64 {
        let filling = self.filling.iter().filter_map(|file_id| self.files.get(file_id));
        let files = self.own_files().filter(|file| file.live_bytes > 0);
        let files = files.chain(filling.filter(|file| file.live_bytes == 0));
        files.map(|file| file.length_bytes.saturating_sub(file.live_bytes)).sum()
    }

    pub(crate) fn live_bytes_in(&self, file_id: u64) -> u64 {
        self.files.get(&file_id).map_or(0, |file| file.live_bytes)
    }

    /// Whether the next checkpoint can free a file.
    pub(crate) fn has_dead_file(&self) -> bool {
        self.has_dead_file
    }

    /// The files with live runs, and how many bytes these have.
    pub(crate) fn live_files(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.files.iter().map(|(file_id, file)| (*file_id, file.live_bytes)).filter(|(_, live_bytes)| *live_bytes > 0)
    }

    /// The id and salt of every file with a row.
    pub(crate) fn seeds(&self) -> impl Iterator<Item = Seed> + '_ {
        self.files.iter().map(|(file_id, file)| Seed { file_id: *file_id, salt: file.salt })
    }

    pub(crate) fn batch_bytes(&self) -> usize {
        self.batch_bytes
    }

    fn value(&self, local_id: LocalId) -> Result<PartitionValue, StoreError> {
        let staged = self.staged.get(&local_id).copied();
        staged.unwrap_or_else(|| self.table.value(local_id)).ok_or(StoreError::UnknownPartition(local_id))
    }

    /// Applies the group that ends at `end` to the index. `positions` says where each entry's run begins. Readers see the change after [`Self::publish`].
    pub(crate) fn apply(&mut self, end: &Cursor, entries: &[Entry], positions: &[u64]) -> Result<(), StoreError> {
        self.staged.clear();
        let index = self.index.clone();
        // The index knows all of a new partition without its rows: nothing.
        let changed = entries.iter().filter(|entry| !matches!(entry.change, Change::Create(_)));
        index.note_held(changed.map(|entry| (entry.local_id, entry.first_changed_offset())));
        if entries.iter().all(|entry| matches!(entry.change, Change::Append { .. } | Change::State)) {
            return self.apply_appends(&index, end, entries, positions);
        }
        let mut batch = Batch::default();
        let families = index.families()?;
        for (entry, position) in entries.iter().zip(positions) {
            let local_id = entry.local_id;
            match &entry.change {
                Change::Create(id) => {
                    self.next_local_id = self.next_local_id.max(local_id.0.saturating_add(1));
                    let value = PartitionValue::new(*id);
                    batch.put_partition(local_id, &value);
                    self.staged.insert(local_id, Some(value));
                }
                Change::Delete => {
                    self.value(local_id)?;
                    batch.delete_partition(local_id);
                    self.staged.insert(local_id, None);
                    self.to_reap.push_back(Reap::Deleted(local_id, 0));
                }
                change => {
                    let mut value = self.value(local_id)?;
                    match change {
                        Change::Truncate(end_offset) => self.truncate(&mut batch, local_id, &mut value, *end_offset)?,
                        Change::SetLogStart(offset) => self.set_log_start(&mut batch, local_id, &mut value, *offset)?,
                        _ => {
                            let place = (end.file_id, *position);
                            if let Some((key, run)) = self.append(local_id, &mut value, change, place)? {
                                batch.put_run(key, run);
                            }
                        }
                    }
                    if matches!(change, Change::Truncate(_) | Change::SetLogStart(_)) {
                        // The runs alone do not show these offsets (`own_flushes.rs`).
                        batch.put_partition(local_id, &value);
                        self.publish_removal(local_id, &value);
                    }
                    self.staged.insert(local_id, Some(value));
                    entry.rows.iter().for_each(|row| families.put_state(&mut batch, local_id, row));
                }
            }
        }
        batch.complete_to = Some(self.position_at(end));
        self.write(batch)
    }

    pub(crate) fn position_at(&self, end: &Cursor) -> Position {
        let Cursor { file_id, position, sequence, group_crc } = *end;
        Position { file_id, position, sequence, group_crc, next_local_id: self.next_local_id }
    }

    /// Readers must see the new start and size before the rows go. Otherwise a read could skip runs unnoticed, and
    /// retention would take the partition for larger than its rows, and delete too much.
    fn publish_removal(&self, local_id: LocalId, after: &PartitionValue) {
        let Some(slot) = self.table.slot(local_id) else { return };
        let value = &mut slot.lock().value;
        value.size_bytes = value.size_bytes.min(after.size_bytes);
        value.log_start_offset = value.log_start_offset.max(after.log_start_offset);
        value.log_end_offset = value.log_end_offset.max(value.log_start_offset);
    }

    /// The cheaper way for a group that only adds rows.
    fn apply_appends(
        &mut self,
        index: &Index,
        end: &Cursor,
        entries: &[Entry],
        positions: &[u64],
    ) -> Result<(), StoreError> {
        index.add(self.position_at(end), |fresh| {
            for (entry, position) in entries.iter().zip(positions) {
                let mut value = self.value(entry.local_id)?;
                if let Some((key, run)) =
                    self.append(entry.local_id, &mut value, &entry.change, (end.file_id, *position))?
                {
                    fresh.put_run(key, run);
                }
                self.staged.insert(entry.local_id, Some(value));
                entry.rows.iter().for_each(|row| fresh.put_state(entry.local_id, row));
                // An entry takes about as much in the index as in its group.
                self.batch_bytes += entry.directory_bytes();
            }
            Ok(())
        })
    }

    /// Whether the index has all rows that [`Self::apply`] looks up for this change.
    pub(crate) fn can_apply(&self, entry: &Entry) -> bool {
        match &entry.change {
            // Until the deletions are in the index, readers would still find the old runs there.
            Change::Truncate(_) => !self.index.keeps_changes_back(),
            Change::SetLogStart(offset) => !self.index.lacks_runs_before(entry.local_id, *offset),
            _ => true,
        }
    }

    pub(crate) fn write(&mut self, batch: Batch) -> Result<(), StoreError> {
        if batch.is_empty() {
            return Ok(());
        }
        self.batch_bytes += batch.size_bytes();
        self.index.apply(batch)
    }

    /// Returns the row of the new run, if the change has one.
    fn append(
        &mut self,
        local_id: LocalId,
        value: &mut PartitionValue,
        change: &Change,
        (file_id, position): (u64, u64),
    ) -> Result<Option<(RunKey, RunValue)>, StoreError> {
        let Change::Append { base_offset, last_offset, max_timestamp_ms, run_bytes, run_crc, may_leave_gap, .. } =
            change
        else {
            return Ok(None);
        };
        if *base_offset != value.log_end_offset && !(*may_leave_gap && *base_offset > value.log_end_offset) {
            let (expected, got) = (value.log_end_offset, *base_offset);
            return Err(StoreError::OffsetGap { local_id, expected, got });
        }
        let run = RunValue {
            last_offset: *last_offset,
            max_timestamp_ms: *max_timestamp_ms,
            file_id,
            position,
            length_bytes: *run_bytes,
            crc: *run_crc,
            max_timestamp_so_far_ms: value.max_timestamp_so_far_ms.max(*max_timestamp_ms),
        };
        self.run_lives(&run);
        value.size_bytes += u64::from(*run_bytes);
        value.max_timestamp_so_far_ms = run.max_timestamp_so_far_ms;
        value.log_end_offset = last_offset.saturating_add(1);
        Ok(Some((RunKey { local_id, base_offset: *base_offset }, run)))
    }

    /// Lets a checkpoint come soon if the file has no live run left.
    pub(crate) fn note_death_of(&mut self, file_id: u64) {
        self.has_dead_file |= self.files.get(&file_id).is_some_and(|file| file.live_bytes == 0);
    }

    /// Adds a run's bytes to its file.
    pub(crate) fn run_lives(&mut self, run: &RunValue) {
        if let Some(file) = self.files.get_mut(&run.file_id) {
            file.live_bytes += u64::from(run.length_bytes);
            self.live_bytes += u64::from(run.length_bytes);
            if is_segment(run.file_id) {
                self.live_segment_bytes += u64::from(run.length_bytes);
            }
            self.dirty_files.insert(run.file_id);
        }
    }

    /// Subtracts a run's bytes from its file.
    pub(crate) fn run_dies(&mut self, run: &RunValue) {
        if let Some(file) = self.files.get_mut(&run.file_id) {
            let dead_bytes = u64::from(run.length_bytes).min(file.live_bytes);
            file.live_bytes -= dead_bytes;
            self.live_bytes = self.live_bytes.saturating_sub(dead_bytes);
            if is_segment(run.file_id) {
                self.live_segment_bytes -= dead_bytes;
            }
            self.has_dead_file |= file.live_bytes == 0;
            self.dirty_files.insert(run.file_id);
        }
    }

    fn truncate(
        &mut self,
        batch: &mut Batch,
        local_id: LocalId,
        value: &mut PartitionValue,
        end_offset: i64,
    ) -> Result<(), StoreError> {
        if end_offset >= value.log_end_offset {
            return Ok(());
        }
        let index = self.index.clone();
        for row in index.runs_from(local_id, end_offset)? {
            let (base_offset, run) = row?;
            value.size_bytes = value.size_bytes.saturating_sub(u64::from(run.length_bytes));
            batch.delete_run(RunKey { local_id, base_offset });
            self.run_dies(&run);
        }
        value.max_timestamp_so_far_ms = NO_TIMESTAMP;
        if end_offset > 0
            && let Some((base_offset, mut run)) = index.run_before(local_id, end_offset - 1)?
        {
            value.max_timestamp_so_far_ms = run.max_timestamp_so_far_ms;
            if end_offset <= value.log_start_offset {
                // Only its dead records are left.
                value.size_bytes = value.size_bytes.saturating_sub(u64::from(run.length_bytes));
                batch.delete_run(RunKey { local_id, base_offset });
                self.run_dies(&run);
            } else if run.last_offset >= end_offset {
                run.last_offset = end_offset - 1;
                batch.put_run(RunKey { local_id, base_offset }, run);
            }
        }
        value.log_end_offset = end_offset;
        value.log_start_offset = value.log_start_offset.min(end_offset);
        value.reaped_offset = value.reaped_offset.min(end_offset);
        if value.log_start_offset == end_offset {
            // A run that ends below the start now is dead.
            self.to_reap.push_back(Reap::BelowStart(local_id));
        }
        Ok(())
    }

    fn set_log_start(
        &mut self,
        batch: &mut Batch,
        local_id: LocalId,
        value: &mut PartitionValue,
        log_start_offset: i64,
    ) -> Result<(), StoreError> {
        if log_start_offset <= value.log_start_offset {
            return Ok(());
        }
        value.log_start_offset = log_start_offset;
        value.log_end_offset = value.log_end_offset.max(log_start_offset);
        if value.log_start_offset == value.log_end_offset {
            value.max_timestamp_so_far_ms = NO_TIMESTAMP;
        }
        if !self.reap_below_start(batch, local_id, value)? {
            self.to_reap.push_back(Reap::BelowStart(local_id));
        }
        Ok(())
    }

    /// Shows an applied group to readers. Calls `each` with an entry's number and its partition's slot, so that the writer can keep the run in memory.
    pub(crate) fn publish(&mut self, entries: &[Entry], mut each: impl FnMut(usize, &mut Slot)) {
        for (number, entry) in entries.iter().enumerate() {
            let local_id = entry.local_id;
            self.dirty_partitions.insert(local_id);
            let Some(value) = self.staged.get(&local_id).copied().flatten() else {
                self.table.remove(local_id);
                continue;
            };
            value.invariants();
            if matches!(entry.change, Change::Create(_)) {
                self.table.insert(local_id, value);
            }
            let Some(slot) = self.table.slot(local_id) else { continue };
            let mut slot = slot.lock();
            slot.value = value;
            match &entry.change {
                Change::Append { .. } => each(number, &mut slot),
                Change::Truncate(end_offset) => slot.truncate_tail(*end_offset),
                Change::SetLogStart(_) => slot.drop_dead_tail(),
                Change::Create(_) | Change::State | Change::Delete => {}
            }
            slot.invariants();
        }
    }

    /// What always holds between two steps.
    pub(crate) fn invariants(&self) {
        debug_assert_eq!(self.live_bytes, self.files.values().map(|file| file.live_bytes).sum::<u64>());
        debug_assert!(self.filling.iter().all(|file_id| self.files.contains_key(file_id)), "the mover's file is gone");
        debug_assert!(self.staged.values().flatten().all(|value| value.log_start_offset <= value.log_end_offset));
    }

    /// Whether [`Self::reap`] has work to do.
    pub(crate) fn can_reap(&self) -> bool {
        !self.to_reap.is_empty()
    }

    /// Removes some index rows of dead runs. The index knows which ones they are, so the record files need no entry for it.
    pub(crate) fn reap(&mut self) -> Result<(), StoreError> {
        let Some(reap) = self.to_reap.pop_front() else { return Ok(()) };
        let mut batch = Batch::default();
        let goes_on = match reap {
            Reap::Deleted(local_id, from) => self.reap_deleted(&mut batch, local_id, from)?,
            Reap::BelowStart(local_id) => match self.table.value(local_id) {
                Some(mut value) => {
                    let finished = self.reap_below_start(&mut batch, local_id, &mut value)?;
                    if let Some(slot) = self.table.slot(local_id) {
                        slot.lock().value = value;
                    }
                    self.dirty_partitions.insert(local_id);
                    (!finished).then_some(reap)
                }
                None => None,
            },
        };
        self.write(batch)?;
        if let Some(reap) = goes_on {
            self.to_reap.push_front(reap);
        }
        Ok(())
    }

    /// Removes rows of runs that end below the log start. Returns whether none is left.
    fn reap_below_start(
        &mut self,
        batch: &mut Batch,
        local_id: LocalId,
        value: &mut PartitionValue,
    ) -> Result<bool, StoreError> {
        let log_start_offset = value.log_start_offset;
        let reaped = self.reap_runs(batch, local_id, value.reaped_offset, |run| run.last_offset < log_start_offset)?;
        value.size_bytes = value.size_bytes.saturating_sub(reaped.bytes);
        value.reaped_offset = reaped.next.unwrap_or(log_start_offset).max(value.reaped_offset);
        Ok(reaped.finished)
    }

    /// Removes rows of a deleted partition. Returns where to continue, or `None` when all are gone.
    fn reap_deleted(&mut self, batch: &mut Batch, local_id: LocalId, from: i64) -> Result<Option<Reap>, StoreError> {
        let reaped = self.reap_runs(batch, local_id, from, |_| true)?;
        if let Some(next) = reaped.next {
            return Ok(Some(Reap::Deleted(local_id, next)));
        }
        let index = self.index.clone();
        let families = index.families()?;
        let keys = index.state_keys(local_id, REAP_STEP_ROWS)?;
        for (kind, key) in &keys {
            families.delete_state(batch, local_id, *kind, key);
        }
        if keys.len() == REAP_STEP_ROWS {
            return Ok(Some(Reap::Deleted(local_id, i64::MAX)));
        }
        batch.forget_deleted(local_id);
        Ok(None)
    }

    /// Removes up to [`REAP_STEP_ROWS`] rows of dead runs, starting at `from`.
    fn reap_runs(
        &mut self,
        batch: &mut Batch,
        local_id: LocalId,
        from: i64,
        is_dead: impl Fn(&RunValue) -> bool,
    ) -> Result<Reaped, StoreError> {
        let index = self.index.clone();
        let mut reaped = Reaped { next: None, finished: true, bytes: 0 };
        for (count, row) in index.runs_from(local_id, from)?.enumerate() {
            let (base_offset, run) = row?;
            let is_dead = is_dead(&run);
            if !is_dead || count == REAP_STEP_ROWS {
                reaped.next = Some(base_offset);
                reaped.finished = !is_dead;
                break;
            }
            batch.delete_run(RunKey { local_id, base_offset });
            reaped.bytes += u64::from(run.length_bytes);
            self.run_dies(&run);
        }
        Ok(reaped)
    }

    /// Writes all rows that changed since the last checkpoint into the index, together with the position up to which they are valid. Returns the full files
    /// without live runs. The caller may delete them after the next flush.
    pub(crate) fn checkpoint(&mut self, position: &Position) -> Result<Vec<DeadFile>, StoreError> {
        let mut batch = Batch::default();
        for local_id in self.dirty_partitions.drain() {
            if let Some(value) = self.table.value(local_id) {
                batch.put_partition(local_id, &value);
            }
        }
        let dead = self.full_files(position.file_id).filter(|(_, file)| file.live_bytes == 0);
        let freed_bytes = |file_id, file: &FileValue| if self.is_borrowed(file_id) { 0 } else { file.length_bytes };
        let dead: Vec<_> =
            dead.map(|(file_id, file)| DeadFile { file_id, length_bytes: freed_bytes(file_id, file) }).collect();
        for DeadFile { file_id, .. } in &dead {
            self.files.remove(file_id);
            batch.delete_file(*file_id);
        }
        for file_id in self.dirty_files.drain() {
            if let Some(file) = self.files.get(&file_id) {
                batch.put_file(file_id, file);
            }
        }
        batch.put_position(position);
        self.write(batch)?;
        self.batch_bytes = 0;
        self.has_dead_file = false;
        Ok(dead)
    }
}
