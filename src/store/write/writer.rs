//! Only the writer changes a store. It takes writes from the queue, makes groups of them, and writes each group with one positional write. It syncs if one
//! of the writes needs it. Then it updates the index, shows the group to readers, and completes the writes in order. Groups may go through the spool ([`super::spool`]) or be written by other threads
//! ([`super::in_flight`]), and the writer goes on with the next one. It has a thread of its own, so nobody else waits for a disk that stalls.
//!
//! After the first failed write, sync or index update it writes nothing more. Nobody knows what the kernel or the device has then, and a second sync would
//! report success for lost data.

mod checkpoint;
mod choice;
pub(crate) mod files;
mod segments;
mod space;
mod sync;

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::burst::Burst;
use super::end_mark::EndMark;
use super::file_manager::FileManager;
use super::in_flight::{Content, GATHERED, Group, InFlight, write_to};
use super::queue::{Item, Shared, Taken, Waiter};
use super::spool::{Spool, Spooled};
use super::way::Way;
use crate::folder::mark_clean_stop;
use crate::format::record_file::Seed;
use crate::format::walk::Cursor;
use crate::format::write_group::{Change, Entry, GroupBuilder, GroupPlace, LaidOut, group_bytes, lay_out};
use crate::index::apply::{Applier, DeadFile};
use crate::index::table::{TailBudget, TailRun};
use crate::io::group_memory::{self, GroupMemory};
use crate::io::{DiskFile, WriteMode};
use crate::reclaim::mover::Moved;
use crate::{Durability, RunInfo, StoreError};
use space::URGENT_WAIT;

/// After this many bytes of index changes the index is flushed. A memtable can hold far more.
const CHECKPOINT_BATCH_BYTES: usize = 16 * 1024 * 1024;
/// At most this many full files wait for a sync.
pub(super) const MOST_UNSYNCED: usize = 8;

/// The shortest wait, for work that is due but must wait for a running flush.
const SHORTEST_WAIT: Duration = Duration::from_millis(10);

/// The record file that the writer writes to.
pub(crate) struct Current {
    pub file: Arc<dyn DiskFile>,
    pub seed: Seed,
    pub size_bytes: u64,
    /// Where the next group begins.
    pub position: u64,
}

impl Current {
    fn room_bytes(&self) -> u64 {
        self.size_bytes.saturating_sub(self.position)
    }
}

/// The end of what is written and applied.
#[derive(Clone, Copy)]
pub(crate) struct LogEnd {
    /// The number of the next group.
    pub sequence: u64,
    /// The header checksum of the last group.
    pub group_crc: u32,
    pub file_id: u64,
    pub position: u64,
}

/// Where the writer goes on after recovery.
pub(crate) struct Start {
    pub end: LogEnd,
    pub end_mark: EndMark,
    pub current: Option<Current>,
    /// Whether the index has changes that are not flushed.
    pub is_dirty: bool,
}

/// A full file with groups that are not on stable storage yet.
struct Full {
    file: Current,
    /// All its groups are below this sequence number.
    below: u64,
}

pub(crate) struct Writer {
    shared: Arc<Shared>,
    applier: Applier,
    file_manager: FileManager,
    spool: Spool,
    tail: TailBudget,
    current: Option<Current>,
    /// When the writer began with the current file.
    file_begun: Instant,
    /// How fast clients filled the last file.
    bytes_per_s: f64,
    /// The oldest first, at most [`MOST_UNSYNCED`].
    unsynced: Vec<Full>,
    /// The sequence number of the next group.
    sequence: u64,
    /// The header checksum of the group before it.
    group_crc: u32,
    /// Groups that are laid out and not applied yet.
    in_flight: InFlight,
    /// The end of the groups that are applied. `in_flight` has all later ones.
    end: LogEnd,
    end_mark: EndMark,
    /// Groups below this sequence number are on stable storage.
    synced_below: u64,
    /// How much was applied since the last sync.
    unsynced_bytes: u64,
    /// What the helper thread syncs now.
    syncing: Option<Syncing>,
    /// When the helper thread may sync again.
    next_sync: Instant,
    burst: Burst,
    /// The checkpoint that waits for a sync.
    checkpoint: Option<Checkpoint>,
    flush_waiters: checkpoint::FlushWaiters,
    since_checkpoint_bytes: u64,
    last_checkpoint: Instant,
    /// The space that the last flush needed. If it fails, the next one needs that, too.
    last_flush_bytes: u64,
    dirty_since: Option<Instant>,
    /// Files without live runs. They can be deleted once the running flush has removed their rows.
    condemned: Vec<DeadFile>,
    /// Size of the dead files that were being removed when [`Shared::used_bytes`] was computed.
    removing_bytes: u64,
    /// Messages from the mover that are not handled yet.
    moved: VecDeque<Moved>,
    last_search: Instant,
    /// When the log last said that segments are being copied.
    told_of_segments: Option<Instant>,
    memory: GroupMemory,
    builder: GroupBuilder,
    group: Pending,
    /// Empty between two steps. Kept for its memory.
    taken: Taken,
    /// Whether somebody wants everything to be synced in the background.
    wants_sync: bool,
}

/// What the helper thread makes durable.
struct Syncing {
    /// All groups below this sequence number.
    below: u64,
    bytes: u64,
}

/// The index has everything up to here, and the record files must be synced before it is flushed. It keeps back what comes later.
struct Checkpoint {
    /// All groups below this sequence number belong to it.
    below: u64,
    dead: Vec<DeadFile>,
}

/// Who waits for the group that is being filled.
#[derive(Default)]
struct Pending {
    done: Vec<Waiter>,
    sync: bool,
}

impl Writer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        applier: Applier,
        file_manager: FileManager,
        spool: Spool,
        start: Start,
    ) -> Self {
        let Start { end, end_mark, current, is_dirty } = start;
        let tail = TailBudget::new(shared.options.cache_bytes, shared.options.resting_cache_bytes);
        let large_group_bytes = shared.options.large_group_bytes;
        let dirty_since = is_dirty.then(Instant::now);
        shared.note_live_bytes(applier.live_bytes());
        shared.note_room(current.as_ref().map(Current::room_bytes));
        Writer {
            tail,
            shared,
            applier,
            file_manager,
            spool,
            current,
            unsynced: Vec::new(),
            sequence: end.sequence,
            group_crc: end.group_crc,
            in_flight: InFlight::new(large_group_bytes),
            synced_below: end.sequence,
            unsynced_bytes: 0,
            syncing: None,
            next_sync: Instant::now(),
            burst: Burst::default(),
            checkpoint: None,
            flush_waiters: checkpoint::FlushWaiters::default(),
            file_begun: Instant::now(),
            bytes_per_s: 0.0,
            end,
            end_mark,
            since_checkpoint_bytes: 0,
            last_checkpoint: Instant::now(),
            last_flush_bytes: 0,
            dirty_since,
            condemned: Vec::new(),
            removing_bytes: 0,
            moved: VecDeque::new(),
            last_search: Instant::now(),
            told_of_segments: None,
            memory: GroupMemory::default(),
            builder: GroupBuilder::default(),
            group: Pending::default(),
            taken: Taken::default(),
            wants_sync: false,
        }
    }

    /// The work of the thread `store-writer`, until the store is closed or dropped. Returns after all queued writes are completed.
    pub(crate) fn run(mut self) {
        let shared = self.shared.clone();
        let work = move || {
            if self.current.is_none() && self.shared.read_only().is_none() {
                self.file_manager.prepare(self.affordable_file_bytes(0));
            }
            loop {
                self.shared.wait(self.idle_wait(), self.enough_bytes());
                if self.step() {
                    break;
                }
            }
            self.finish();
        };
        // A panic ends all writes, because nobody knows what is written.
        if catch_unwind(AssertUnwindSafe(work)).is_err() {
            shared.lose_writer();
        }
    }

    /// Does everything that there is to do now. Returns whether this was the last step, because the store is closed or dropped.
    fn step(&mut self) -> bool {
        let mut taken = std::mem::take(&mut self.taken);
        self.shared.take(&mut taken);
        let had_items = !taken.items.is_empty();
        self.moved.extend(taken.moved.drain(..));
        self.wants_sync |= taken.wants_sync;
        let is_last = taken.is_closing && !had_items;
        let done = self.write(&mut taken).and_then(|()| self.complete(is_last));
        let done = done.and_then(|()| self.relocate()).and_then(|()| self.house_keeping(had_items));
        self.taken = taken;
        if let Err(error) = done {
            self.fail(&error);
        }
        self.shared.note_live_bytes(self.applier.live_bytes());
        self.shared.note_room(self.current.as_ref().map(Current::room_bytes));
        self.invariants();
        is_last
    }

    fn write(&mut self, taken: &mut Taken) -> Result<(), StoreError> {
        taken.items.drain(..).for_each(|item| self.take_in(item));
        self.commit()
    }

    /// How long to wait for writes before there is other work.
    fn idle_wait(&self) -> Option<Duration> {
        if self.shared.read_only().is_some() {
            return None;
        }
        if let Some(patience) = self.patience() {
            return Some(patience);
        }
        if self.checkpoint.is_some() {
            return Some(SHORTEST_WAIT);
        }
        if self.applier.can_reap() || !self.moved.is_empty() {
            return Some(Duration::ZERO);
        }
        if self.syncing.is_some() {
            return Some(SHORTEST_WAIT);
        }
        if !self.condemned.is_empty() || self.removing_bytes > 0 || !self.flush_waiters.is_empty() {
            return Some(Duration::from_millis(50));
        }
        let in_time = |since: Instant, wait: Duration| wait.saturating_sub(since.elapsed()).max(SHORTEST_WAIT);
        let flush = self.dirty_since.map(|since| in_time(since, self.shared.options.flush_interval));
        let planned = [self.tail.next_shrink(), self.memory.next_release(), self.next_sync(), self.next_flush()]
            .into_iter()
            .flatten()
            .chain(self.next_look_at_segments());
        let planned = planned.map(|at| at.saturating_duration_since(Instant::now()).max(SHORTEST_WAIT));
        let flush = flush.into_iter().chain(planned).min();
        let flush = match self.shared.is_low_on_space() {
            true => Some(flush.map_or(URGENT_WAIT, |flush| flush.min(URGENT_WAIT))),
            false => flush,
        };
        match self.applier.has_dead_file() {
            true => {
                let in_time = in_time(self.last_checkpoint, self.dead_file_wait());
                Some(flush.map_or(in_time, |flush| flush.min(in_time)))
            }
            false => flush,
        }
    }

    /// The writer leaves smaller groups in the queue.
    fn enough_bytes(&self) -> usize {
        match self.in_flight.is_empty() {
            true => 0,
            false if self.patience().is_some() => usize::MAX,
            false => GATHERED * self.shared.options.large_group_bytes,
        }
    }

    fn take_in(&mut self, item: Item) {
        for write in item.writes {
            if self.builder.must_close_before(&write)
                && let Err(error) = self.commit()
            {
                self.fail(&error);
            }
            self.builder.add(write);
        }
        self.group.sync |= item.durability == Durability::Synced && self.shared.options.sync;
        self.group.done.push(item.done);
    }

    /// Writes the current group, or begins to. Completes what is written.
    fn commit(&mut self) -> Result<(), StoreError> {
        if self.builder.is_empty() && self.group.done.is_empty() {
            return Ok(());
        }
        self.close_group()?;
        self.complete(false)
    }

    /// Writes the current group, or begins to.
    fn close_group(&mut self) -> Result<(), StoreError> {
        if let Some(reason) = self.shared.read_only() {
            return Err(StoreError::ReadOnly { reason });
        }
        if self.group.sync && (self.builder.is_empty() || !self.needs_no_sync()) {
            // A sync covers only what is written before it.
            self.complete(true)?;
        }
        let entries = self.builder.take();
        if !entries.is_empty() {
            self.write_group(entries)?;
        } else {
            if self.group.sync {
                self.sync_written()?;
            }
            let done = std::mem::take(&mut self.group).done;
            self.in_flight.push(Group { content: None, done });
        }
        Ok(())
    }

    fn write_group(&mut self, mut entries: Vec<Entry>) -> Result<(), StoreError> {
        let bytes = group_bytes(&entries);
        self.make_room(bytes)?;
        self.shared.note_placed(entries.iter().map(Entry::run_bytes).sum::<usize>() as u64);
        let (way, spool_room) = self.choose_way(bytes)?;
        let (now, mode) = (Instant::now(), way.mode());
        let Some(current) = &mut self.current else {
            return Err(StoreError::Io { file: "record file".into(), what: "there is none".into() });
        };
        let place = GroupPlace {
            seed: current.seed,
            position: current.position,
            sequence: self.sequence,
            synced_through: self.synced_below.saturating_sub(1),
            previous_crc: self.group_crc,
        };
        let is_for_device = way.is_in_flight();
        let room_for = |bytes| group_memory::Room { is_for_device, ..self.memory.take(bytes, now) };
        let laid_out = lay_out(&mut entries, place, room_for);
        let file = current.file.clone();
        current.position += bytes;
        self.sequence += 1;
        self.group_crc = laid_out.header_crc;
        let content = Content { entries, place, laid_out, mode };
        let Pending { done, sync } = std::mem::take(&mut self.group);
        let (file_id, position) = (place.seed.file_id, place.position);
        if way.is_in_flight() {
            self.count(way, bytes);
            self.in_flight.write(content, done, file, &self.shared);
            return Ok(());
        }
        let is_spooled = spool_room.is_some_and(|room| {
            let bytes = content.laid_out.bytes.clone();
            self.spool.write(room, Spooled { file: file.clone(), file_id, position, bytes })
        });
        // What the spool could not take goes through the page cache.
        self.count(if way == Way::Spool && !is_spooled { Way::PageCache } else { way }, bytes);
        if !is_spooled
            && let Err(error) =
                write_to(&*file, std::slice::from_ref(&content.laid_out.bytes), position, mode, &self.shared)
        {
            self.group.done = done;
            return Err(failed("writing", file_id, &error));
        }
        self.in_flight.push(Group { content: Some(content), done });
        if sync && mode != WriteMode::Durable {
            self.sync_written()?;
        }
        Ok(())
    }

    /// Whether all groups so far are on stable storage as soon as their writes have ended.
    fn needs_no_sync(&self) -> bool {
        self.synced_below >= self.end.sequence && self.in_flight.are_all_durable()
    }

    /// Completes the groups that are written, in order. With `all`, waits until everything in flight is written.
    fn complete(&mut self, all: bool) -> Result<(), StoreError> {
        while let Some(group) = self.in_flight.next(all)? {
            if let Some(content) = &group.content
                && let Err(error) = self.apply(content)
            {
                self.in_flight.put_back(group);
                return Err(error);
            }
            self.shared.options.metrics.group_writes.record(group.done.len() as f64);
            self.shared.timers.writes.end(group.done.len());
            group.done.into_iter().for_each(|waiter| waiter.tell(Ok(())));
        }
        Ok(())
    }

    /// Updates the index with a group that is written, and shows it to readers.
    fn apply(&mut self, content: &Content) -> Result<(), StoreError> {
        let Content { entries, place, laid_out, mode } = content;
        let (file_id, bytes) = (place.seed.file_id, laid_out.bytes.len() as u64);
        let position = place.position + bytes;
        self.shared.options.metrics.group_bytes.record(bytes as f64);
        self.shared.reader.note_written(file_id, position);
        self.since_checkpoint_bytes += bytes;
        if *mode == WriteMode::Durable {
            debug_assert!(self.synced_below >= place.sequence, "a durable write follows a group that is not synced");
            self.note_synced(place.sequence + 1);
        } else if place.sequence >= self.synced_below {
            self.unsynced_bytes += bytes;
        }
        self.dirty_since.get_or_insert_with(Instant::now);
        if !entries.iter().all(|entry| self.applier.can_apply(entry)) {
            self.finish_checkpoint(true)?;
        }
        let end = Cursor { sequence: place.sequence + 1, group_crc: laid_out.header_crc, file_id, position };
        self.applier.apply(&end, entries, &laid_out.positions)?;
        self.end = LogEnd { sequence: end.sequence, group_crc: end.group_crc, file_id, position };
        self.end_mark.set(self.end.sequence, place.seed);
        self.publish(entries, laid_out, place.position);
        Ok(())
    }

    fn publish(&mut self, entries: &[Entry], laid_out: &LaidOut, group_position: u64) {
        let (tail, now) = (&mut self.tail, Instant::now());
        let run_bytes: usize = entries.iter().map(Entry::run_bytes).sum();
        let runs_position = laid_out.positions.first().copied().unwrap_or(group_position);
        let runs = laid_out.bytes.slice((runs_position - group_position) as usize..).slice(..run_bytes);
        // A slice keeps the memory of its whole group in use. If much of that is not runs, a copy needs less memory.
        let share = laid_out.bytes.len() <= run_bytes + run_bytes / 4;
        let (runs, pinned_bytes) =
            if share { (runs, laid_out.pinned_bytes) } else { (bytes::Bytes::copy_from_slice(&runs), run_bytes) };
        self.applier.publish(entries, |number, slot| {
            let (Some(entry), Some(position)) = (entries.get(number), laid_out.positions.get(number)) else { return };
            let Some((info, range)) = entry.run(*position - runs_position) else { return };
            let batches = runs.slice(range);
            let pinned = info.length_bytes as usize;
            let pinned = if share { pinned + pinned / 4 } else { pinned + size_of::<TailRun>() };
            let place = tail.charge(entry.local_id, info.base_offset, pinned, now);
            slot.push_tail(TailRun { info, batches, pinned_bytes, place });
        });
        // Readers find the newest runs only in memory while the index keeps them back.
        if self.checkpoint.is_none() {
            tail.shrink(&self.shared.table, now);
        }
    }

    /// Work that can wait until the queue is empty or the interval has passed.
    fn house_keeping(&mut self, busy: bool) -> Result<(), StoreError> {
        if self.shared.read_only().is_some() {
            return Ok(());
        }
        self.end_sync(false)?;
        self.finish_checkpoint(false)?;
        if self.checkpoint.is_some() {
            // Everything below needs the whole index.
            return self.remove_condemned();
        }
        self.tail.shrink(&self.shared.table, Instant::now());
        self.memory.release(Instant::now());
        if self.applier.can_reap() {
            self.applier.reap()?;
            self.dirty_since.get_or_insert_with(Instant::now);
        }
        if (self.syncing.is_none() && self.wants_sync) || self.is_sync_due() {
            self.wants_sync = false;
            self.begin_sync();
        }
        self.answer_flush_waiters()?;
        let interval = self.shared.options.flush_interval;
        let rests = !busy && self.dirty_since.is_some_and(|since| since.elapsed() >= interval);
        if self.is_flush_due()
            || rests
            || self.flush_waiters.need_checkpoint()
            || self.dirty_since.is_some_and(|since| since.elapsed() >= 2 * interval)
            || (self.applier.has_dead_file() && self.last_checkpoint.elapsed() >= self.dead_file_wait())
            || self.must_repeat_flush()?
        {
            self.checkpoint(false)?;
            self.file_manager.check_space();
        }
        self.remove_condemned()?;
        self.shorten_current_file();
        self.ask_for_moves();
        Ok(())
    }

    /// What always holds between two steps.
    fn invariants(&self) {
        if !cfg!(debug_assertions) || self.shared.read_only().is_some() {
            return;
        }
        self.applier.invariants();
        self.tail.invariants();
        self.in_flight.invariants(self.end.sequence, self.sequence);
        let (end, written, next) = (self.end.sequence, self.written_below(), self.sequence);
        debug_assert!(end <= written && written <= next, "applied {end}, written {written}, next {next}");
        debug_assert!(
            self.synced_below <= written,
            "groups below {} are synced, but {written} is not written",
            self.synced_below
        );
        if let Some(syncing) = &self.syncing {
            debug_assert!(syncing.below <= written, "a sync covers only what was written before it");
        }
        if let Some(checkpoint) = &self.checkpoint {
            debug_assert!(checkpoint.below <= end, "a checkpoint has only applied groups");
        }
        debug_assert!(self.unsynced.len() <= MOST_UNSYNCED);
        debug_assert!(self.unsynced.iter().all(|full| self.synced_below < full.below), "a synced file is cut");
        debug_assert!(self.unsynced.is_sorted_by_key(|full| full.below));
        if let Some(current) = &self.current {
            debug_assert!(current.position <= current.size_bytes);
            debug_assert!((current.seed.file_id, current.position) >= (self.end.file_id, self.end.position));
        }
    }

    /// Stops all writes: fails the current group, and through [`Shared::set_read_only`] all later writes, with the reason.
    fn fail(&mut self, error: &StoreError) {
        self.builder.take();
        self.shared.set_read_only(error);
        // Readers may wait for the held changes. They must never be flushed, because the checkpoint does not finish.
        self.shared.index.end_flushes();
        let _ = self.shared.index.release();
        self.flush_waiters = checkpoint::FlushWaiters::default();
        // The mover waits for an answer, and others for the mover.
        self.moved.clear();
        self.shared.drop_moved();
        let reason = self.shared.read_only().unwrap_or_else(|| error.to_string());
        let mut waiters = self.in_flight.give_up();
        waiters.append(&mut std::mem::take(&mut self.group).done);
        for waiter in waiters {
            waiter.tell(Err(StoreError::ReadOnly { reason: reason.clone() }));
        }
    }

    /// Called after the last write. After a close it flushes the index and leaves the mark of a clean stop. After a drop it leaves everything as it is.
    fn finish(mut self) {
        self.shared.moves.stop();
        // The mover may wait for an answer. Dropping the messages tells it.
        self.moved.clear();
        self.shared.drop_moved();
        self.shared.moves.join();
        let closing = self.shared.take_closer();
        let result = match (&closing, self.shared.read_only()) {
            (None, _) => Ok(()),
            (Some(_), Some(reason)) => Err(StoreError::ReadOnly { reason }),
            (Some(_), None) => self.checkpoint(true),
        };
        // Threads that read may wait for this, and the store waits for them.
        let _ = self.shared.index.release();
        if closing.is_some() && result.is_ok() {
            self.file_manager.remove(std::mem::take(&mut self.condemned));
            self.spool.close();
        }
        self.file_manager.stop();
        if let Some(closer) = closing {
            let result = result.and_then(|()| mark_clean_stop(&self.shared.path));
            let _ = closer.send(result);
        }
    }
}

pub(crate) fn failed(doing: &str, file_id: u64, error: &std::io::Error) -> StoreError {
    StoreError::Io { file: crate::format::record_file::file_name(file_id), what: format!("{doing} it failed: {error}") }
}

impl Entry {
    /// The run of an append, and where its batches lie among the group's runs. It begins `at` bytes behind the first.
    fn run(&self, at: u64) -> Option<(RunInfo, std::ops::Range<usize>)> {
        let Change::Append { base_offset, last_offset, max_timestamp_ms, run_bytes, .. } = &self.change else {
            return None;
        };
        let info = RunInfo {
            base_offset: *base_offset,
            last_offset: *last_offset,
            max_timestamp_ms: *max_timestamp_ms,
            length_bytes: u64::from(*run_bytes),
        };
        Some((info, at as usize..at as usize + *run_bytes as usize))
    }
}
