//! The queue of writes, and everything else that callers, writer, mover and readers of a store share.

use parking_lot::{Condvar, Mutex};
use smallvec::SmallVec;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;

use super::accepted_offsets::AcceptedOffsets;
use super::backlog::Backlog;
use crate::index::Index;
use crate::index::table::Table;
use crate::io::{BLOCK_BYTES, has_space_in_memory};
use crate::options::{Reserves, StoreOptions};
use crate::read::Reader;
use crate::reclaim::move_jobs::Moves;
use crate::reclaim::mover::{Moved, WriterLink};
use crate::reclaim::spare;
use crate::stall::StallTimers;
use crate::{Done, Durability, Health, LocalId, Reserve, Space, StoreError, Write};

/// The reason why a store is read-only after the writer has panicked.
pub(crate) const WRITER_IS_GONE: &str = "the thread that writes has panicked; restart the broker";

/// A flush of the index needs at least this much free space.
const SMALLEST_FLUSH_BYTES: u64 = 512 * 1024;

/// So much of a record file is kept for deletions on a full disk.
const DELETIONS_BYTES: u64 = 64 * 1024;
const NO_FILE: u64 = u64::MAX;

/// Fewer bytes of records than this are accepted without a look at the free space. The smallest `.spare` can take them.
const MOST_UNCHECKED_BYTES: u64 = 1024 * 1024;

/// Writes that are accepted together, and whom to tell when they are done.
pub(crate) struct Item {
    pub writes: SmallVec<Write, 1>,
    pub durability: Durability,
    pub done: Waiter,
}

struct Queue {
    accepted_offsets: AcceptedOffsets,
    items: Vec<Item>,
    /// The size of the records in `items`.
    bytes: usize,
    /// The writer takes `items` only when there are so many bytes of them.
    enough_bytes: usize,
    /// Whether the writer's thread was woken for `items`.
    is_announced: bool,
    /// Whether the writer's thread has to look at something besides `items`.
    is_called: bool,
    wants_sync: bool,
    moved: Vec<Moved>,
    health: Health,
    is_closed: bool,
    /// Who waits for a clean stop.
    closer: Option<oneshot::Sender<Result<(), StoreError>>>,
    /// Whether the writer has ended, so that nobody takes writes from the queue.
    writer_is_gone: bool,
}

impl Queue {
    fn has_enough(&self) -> bool {
        !self.items.is_empty() && (self.bytes >= self.enough_bytes || self.is_closed)
    }
}

/// What the writer takes from the queue.
#[derive(Default)]
pub(crate) struct Taken {
    pub items: Vec<Item>,
    pub moved: Vec<Moved>,
    /// Whether somebody wants everything to be synced in the background.
    pub wants_sync: bool,
    pub is_closing: bool,
}

pub(crate) struct Shared {
    pub path: PathBuf,
    pub options: StoreOptions,
    reserves: Reserves,
    pub index: Arc<Index>,
    pub table: Arc<Table>,
    pub reader: Arc<Reader>,
    pub moves: Arc<Moves>,
    pub timers: Arc<StallTimers>,
    queue: Mutex<Queue>,
    wake: Condvar,
    next_local_id: AtomicU64,
    live_bytes: AtomicU64,
    used_bytes: AtomicU64,
    trapped_bytes: AtomicU64,
    /// Free space of the file system at the last check.
    usable_bytes: AtomicU64,
    backlog: Backlog,
    /// The size of the records since [`Self::check_space_for`] last looked. `None` if a look may block.
    unchecked_bytes: Option<AtomicU64>,
    /// See [`crate::StoreStatus::restart_helps`].
    restart_helps: AtomicBool,
    /// What is left of the record file that the writer writes to; [`NO_FILE`] if there is none.
    room_bytes: AtomicU64,
    /// The whole result of the last check.
    space: Mutex<Result<Space, String>>,
    /// How much space records may take; `u64::MAX` without a budget.
    budget_bytes: AtomicU64,
    /// Whether [`Health::LowSpace`] holds.
    is_low: AtomicBool,
    /// Whether the log has said that records are refused.
    refuses: AtomicBool,
    /// Whether old records are making room for new ones.
    space_comes: AtomicBool,
    /// Whether somebody has tried to add records since the start.
    in_demand: AtomicBool,
    may_use_newest_format: AtomicBool,
}

impl Shared {
    /// `damage` is the reason if the store is read-only from the start.
    pub(crate) fn new(
        options: StoreOptions,
        reserves: Reserves,
        index: Arc<Index>,
        table: Arc<Table>,
        reader: Reader,
        next_local_id: u64,
        damage: Option<&StoreError>,
    ) -> Self {
        let mut accepted_offsets = AcceptedOffsets::default();
        for (local_id, value) in table.values() {
            accepted_offsets.restore(local_id, value.log_start_offset, value.log_end_offset);
        }
        let health = match damage {
            Some(damage) => Health::ReadOnly { reason: damage.to_string() },
            None => Health::Writable,
        };
        let queue = Queue {
            accepted_offsets,
            items: Vec::new(),
            bytes: 0,
            enough_bytes: 0,
            is_announced: false,
            is_called: false,
            wants_sync: false,
            moved: Vec::new(),
            health,
            is_closed: false,
            closer: None,
            writer_is_gone: false,
        };
        Shared {
            path: options.path.clone(),
            unchecked_bytes: has_space_in_memory(&options.path.join("records")).then(AtomicU64::default),
            backlog: Backlog::new(options.disk_backlog.clone()),
            restart_helps: AtomicBool::new(false),
            options,
            reserves,
            index,
            table,
            reader: Arc::new(reader),
            moves: Arc::default(),
            timers: Arc::default(),
            queue: Mutex::new(queue),
            wake: Condvar::new(),
            next_local_id: AtomicU64::new(next_local_id),
            live_bytes: AtomicU64::new(0),
            used_bytes: AtomicU64::new(0),
            trapped_bytes: AtomicU64::new(0),
            room_bytes: AtomicU64::new(NO_FILE),
            space: Mutex::new(Ok(Space::UNLIMITED)),
            usable_bytes: AtomicU64::new(u64::MAX),
            budget_bytes: AtomicU64::new(u64::MAX),
            is_low: AtomicBool::new(false),
            refuses: AtomicBool::new(false),
            space_comes: AtomicBool::new(false),
            in_demand: AtomicBool::new(false),
            may_use_newest_format: AtomicBool::new(false),
        }
    }

    pub(crate) fn next_local_id(&self) -> LocalId {
        LocalId(self.next_local_id.fetch_add(1, Ordering::Relaxed))
    }

    /// Lets appends go on where the table says that the partition ends. None of its writes may be queued.
    pub(crate) fn accept_applied_offsets(&self, local_id: LocalId) {
        if let Some(value) = self.table.value(local_id) {
            self.queue.lock().accepted_offsets.restore(local_id, value.log_start_offset, value.log_end_offset);
        }
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.live_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn note_live_bytes(&self, live_bytes: u64) {
        self.live_bytes.store(live_bytes, Ordering::Relaxed);
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn trapped_bytes(&self) -> u64 {
        self.trapped_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn note_used_bytes(&self, used_bytes: u64, trapped_bytes: u64) {
        self.used_bytes.store(used_bytes, Ordering::Relaxed);
        self.trapped_bytes.store(trapped_bytes, Ordering::Relaxed);
    }

    /// Checks the writes and queues them, under one lock, and wakes the writer's thread.
    pub(crate) fn submit(
        &self,
        writes: SmallVec<Write, 1>,
        durability: Durability,
        done: Done,
    ) -> Result<(), StoreError> {
        self.queue(writes, durability, done)?;
        self.wake_writer();
        Ok(())
    }

    /// Like [`Self::submit`], without waking anybody.
    pub(crate) fn queue(
        &self,
        writes: SmallVec<Write, 1>,
        durability: Durability,
        done: Done,
    ) -> Result<(), StoreError> {
        if matches!(writes.first(), Some(Write::Append(append)) if !append.may_use_reserve) {
            self.in_demand.store(true, Ordering::Relaxed);
        }
        let bytes = record_bytes(&writes);
        self.check_space_for(bytes as u64);

        let mut queue = self.queue.lock();
        if queue.is_closed {
            return Err(StoreError::Closed);
        }
        let parts = &mut *queue;
        let health = match &parts.health {
            Health::LowSpace { .. } if self.may_exceed_budget() || self.fit_into_file(&writes, parts.bytes) => {
                &Health::Writable
            }
            health => health,
        };
        if bytes as u64 > self.options.record_file_bytes && *health == Health::Writable {
            self.check_large_write(bytes as u64)?;
        }
        parts.accepted_offsets.accept(&writes, health)?;
        queue.bytes += bytes;
        self.backlog.add(bytes as u64);
        self.timers.writes.begin();
        queue.items.push(Item { writes, durability, done: Waiter::new(done) });

        // Clients can be ahead of the writer by more than the whole reserve, so the next check would be too late.
        if self.unpromised_bytes() < self.reserves.floor_bytes {
            self.update_health(&mut queue);
        }
        Ok(())
    }

    /// A write that is larger than a record file may also be larger than the reserve.
    fn check_large_write(&self, bytes: u64) -> Result<(), StoreError> {
        let free_bytes = self.unpromised_bytes();
        let needed_bytes = bytes + self.options.record_file_bytes;
        if free_bytes < needed_bytes {
            return Err(StoreError::LowSpace { free_bytes, needed_bytes });
        }
        Ok(())
    }

    /// What accepted records will take of the free space. The reserve has room for one record file of them, so a short
    /// queue does not count.
    fn promised_bytes(&self) -> u64 {
        self.backlog.disk_bytes().saturating_sub(self.options.record_file_bytes)
    }

    fn unpromised_bytes(&self) -> u64 {
        self.usable_bytes.load(Ordering::Relaxed).saturating_sub(self.promised_bytes())
    }

    /// Notes that a record file has room for so many bytes of accepted records.
    pub(crate) fn note_placed(&self, bytes: u64) {
        self.backlog.remove(bytes);
    }

    /// Notices that another program has just filled the disk. Until the next regular check, a burst could bring more
    /// records than there is room for, and deletions would wait behind them.
    fn check_space_for(&self, bytes: u64) {
        let Some(unchecked_bytes) = &self.unchecked_bytes else { return };
        if unchecked_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes < MOST_UNCHECKED_BYTES {
            return;
        }

        // The regular check is soon enough while most of the reserve is there.
        let needed_bytes = self.promised_bytes() + self.reserves.floor_bytes / 2;
        if let Ok(space) = self.reader.disk.space()
            && space.usable_bytes < needed_bytes
        {
            self.note_space(Ok(space));
        }
        // Only now, so that no other thread gets past meanwhile.
        unchecked_bytes.store(0, Ordering::Relaxed);
    }

    pub(crate) fn restart_helps(&self) -> bool {
        self.restart_helps.load(Ordering::Relaxed)
    }

    pub(crate) fn note_restart_helps(&self, helps: bool) {
        self.restart_helps.store(helps, Ordering::Relaxed);
    }

    /// Whether these writes may use the reserve, and fit into the record file. Then they need no new space. So groups can
    /// read even when other programs have taken the reserve.
    fn fit_into_file(&self, writes: &[Write], queued_bytes: usize) -> bool {
        let room_bytes = match self.room_bytes.load(Ordering::Relaxed) {
            NO_FILE => self.largest_file_bytes(),
            room_bytes => room_bytes,
        };
        writes.iter().all(|write| matches!(write, Write::Append(append) if append.may_use_reserve))
            && (queued_bytes + record_bytes(writes)) as u64 + DELETIONS_BYTES < room_bytes
    }

    pub(crate) fn note_room(&self, room_bytes: Option<u64>) {
        self.room_bytes.store(room_bytes.unwrap_or(NO_FILE), Ordering::Relaxed);
    }

    /// A new record file leaves room for a flush, and half of the rest.
    pub(crate) fn largest_file_bytes(&self) -> u64 {
        let half_bytes = self.usable_bytes.load(Ordering::Relaxed).saturating_sub(SMALLEST_FLUSH_BYTES) / 2;
        half_bytes - half_bytes % BLOCK_BYTES as u64
    }

    /// Waits up to `wait` for something to do. Writes count only when they have `enough_bytes` together.
    pub(crate) fn wait(&self, wait: Option<Duration>, enough_bytes: usize) {
        let mut queue = self.queue.lock();
        queue.enough_bytes = enough_bytes;
        if !queue.has_enough() && queue.moved.is_empty() && !queue.is_closed && !queue.is_called {
            match wait {
                Some(wait) if wait.is_zero() => {}
                Some(wait) => {
                    self.wake.wait_for(&mut queue, wait);
                }
                None => self.wake.wait(&mut queue),
            }
        }
    }

    /// Takes everything there is. Leaves writes in the queue until there are enough.
    pub(crate) fn take(&self, taken: &mut Taken) {
        let mut queue = self.queue.lock();
        if queue.has_enough() {
            std::mem::swap(&mut taken.items, &mut queue.items);
            (queue.bytes, queue.is_announced) = (0, false);
        }
        queue.is_called = false;
        taken.wants_sync = std::mem::take(&mut queue.wants_sync);
        taken.moved.append(&mut queue.moved);
        taken.is_closing = queue.is_closed;
    }

    /// Wakes the writer's thread if there are enough writes.
    pub(crate) fn wake_writer(&self) {
        let mut queue = self.queue.lock();
        if queue.has_enough() && !std::mem::replace(&mut queue.is_announced, true) {
            drop(queue);
            self.wake.notify_one();
        }
    }

    /// Wakes the writer's thread, because there is something else to do.
    pub(crate) fn call_writer(&self) {
        self.queue.lock().is_called = true;
        self.wake.notify_one();
    }

    /// Has everything that is written so far synced. Nobody waits for it.
    pub(crate) fn sync_soon(&self) {
        let mut queue = self.queue.lock();
        (queue.wants_sync, queue.is_called) = (true, true);
        self.wake.notify_one();
    }

    pub(crate) fn queued_writes(&self) -> usize {
        self.queue.lock().items.iter().map(|item| item.writes.len()).sum()
    }

    pub(crate) fn health(&self) -> Health {
        self.queue.lock().health.clone()
    }

    /// The reason if the store is read-only.
    pub(crate) fn read_only(&self) -> Option<String> {
        match &self.queue.lock().health {
            Health::ReadOnly { reason } => Some(reason.clone()),
            _ => None,
        }
    }

    pub(crate) fn is_low_on_space(&self) -> bool {
        matches!(self.queue.lock().health, Health::LowSpace { .. })
    }

    /// Drops the mover's messages. Those who wait for an answer see that the sender is gone.
    pub(crate) fn drop_moved(&self) {
        let moved = std::mem::take(&mut self.queue.lock().moved);
        drop(moved);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.queue.lock().is_closed
    }

    /// Stops all writes. Only the first error is kept as the reason.
    pub(crate) fn set_read_only(&self, error: &StoreError) {
        if self.read_only().is_none() {
            (self.options.on_failure)(&self.path);
        }
        let mut queue = self.queue.lock();
        if !matches!(queue.health, Health::ReadOnly { .. }) {
            tracing::error!(path = %self.path.display(), %error, "the store is read-only from now on");
            self.backlog.clear();
            self.is_low.store(false, Ordering::Relaxed);
            queue.health = Health::ReadOnly { reason: error.to_string() };
        }
    }

    /// Called when the writer has panicked: refuses new writes and fails all waiting ones.
    pub(crate) fn lose_writer(&self) {
        self.set_read_only(&StoreError::Io { file: "store-writer".into(), what: WRITER_IS_GONE.into() });
        let mut queue = self.queue.lock();
        queue.writer_is_gone = true;
        // Dropping the sender tells the one who waits for a clean stop.
        queue.closer = None;
        let (items, moved) = (std::mem::take(&mut queue.items), std::mem::take(&mut queue.moved));
        drop(queue);
        drop((items, moved));
        // Readers may wait for what the writer kept back.
        let _ = self.index.release();
        self.moves.stop();
    }

    /// Sets a new budget. Returns how much space records may take: never more than the disk has, less the reserve.
    pub(crate) fn limit_to(&self, budget_bytes: Option<u64>) -> u64 {
        let budget_bytes = budget_bytes.unwrap_or(u64::MAX);
        self.budget_bytes.store(budget_bytes, Ordering::Relaxed);
        let usable_bytes = self.usable_bytes.load(Ordering::Relaxed);
        budget_bytes.min(usable_bytes.saturating_add(self.used_bytes()).saturating_sub(self.reserves.floor_bytes))
    }

    pub(crate) fn budget_bytes(&self) -> u64 {
        self.budget_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn allow_newest_format(&self) {
        self.may_use_newest_format.store(true, Ordering::Relaxed);
    }

    pub(crate) fn may_use_newest_format(&self) -> bool {
        self.may_use_newest_format.load(Ordering::Relaxed)
    }

    /// How large the spool may be now. It takes no space that records need.
    pub(crate) fn spool_bytes(&self) -> u64 {
        match self.may_use_newest_format() && !self.is_short_of_space() {
            true => self.options.spool_bytes.min(self.budget_bytes() / 128),
            false => 0,
        }
    }

    pub(crate) fn expect_space(&self, comes: bool) {
        self.space_comes.store(comes, Ordering::Relaxed);
    }

    pub(crate) fn is_in_demand(&self) -> bool {
        self.in_demand.load(Ordering::Relaxed)
    }

    pub(crate) fn awaits_space(&self) -> bool {
        self.is_low.load(Ordering::Relaxed) && self.space_comes.load(Ordering::Relaxed)
    }

    /// Who has waited for space may write, even if others were faster: the budget is a little exceeded for a moment, but the disk is not full.
    fn may_exceed_budget(&self) -> bool {
        self.awaits_space() && self.unpromised_bytes() >= self.reserves.floor_bytes
    }

    /// Free space of the disk, or what is left of the budget plus the floor, whichever is less. Callers compare both with the floor.
    fn free_bytes(&self) -> u64 {
        let budget_bytes = self.budget_bytes.load(Ordering::Relaxed).saturating_add(self.reserves.floor_bytes);
        self.unpromised_bytes().min(budget_bytes.saturating_sub(self.used_bytes()))
    }

    pub(crate) fn headroom_bytes(&self) -> u64 {
        self.free_bytes().saturating_sub(self.reserves.floor_bytes)
    }

    pub(crate) fn reserve_after(&self, bytes: u64) -> Reserve {
        let left_bytes = self.unpromised_bytes().saturating_sub(bytes);
        let floor_bytes = self.reserves.floor_bytes;

        // Half of the reserve is more than a record file. Committed offsets are refused at an eighth.
        if left_bytes >= floor_bytes / 2 {
            Reserve::Enough
        } else if left_bytes >= floor_bytes / 4 {
            Reserve::Scarce
        } else {
            Reserve::Exhausted
        }
    }

    /// How much a copy that can wait may take, so that space does not become short.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.free_bytes().saturating_sub(self.reserves.floor_bytes.saturating_mul(2))
    }

    /// Whether to copy live records at any cost in order to free space. Where old records make room for new ones, that is cheaper: their files become empty
    /// without a copy.
    pub(crate) fn must_gain_space(&self) -> bool {
        self.is_short_of_space() && !self.space_comes.load(Ordering::Relaxed)
    }

    pub(crate) fn space(&self) -> Result<Space, StoreError> {
        self.space.lock().clone().map_err(|what| StoreError::Io { file: self.path.display().to_string(), what })
    }

    /// Stores the free space. While it is too little, records are refused. Returns whether that is so.
    pub(crate) fn note_space(&self, space: io::Result<Space>) -> bool {
        *self.space.lock() = space.as_ref().copied().map_err(ToString::to_string);
        // If the file system does not tell, assume that there is enough.
        let space = space.unwrap_or(Space::UNLIMITED);
        self.usable_bytes.store(space.usable_bytes, Ordering::Relaxed);
        self.update_health(&mut self.queue.lock())
    }

    /// Returns whether space is low.
    fn update_health(&self, queue: &mut Queue) -> bool {
        let (free_bytes, needed_bytes) = (self.free_bytes(), self.reserves.floor_bytes);
        let is_low = free_bytes < needed_bytes;
        if matches!(queue.health, Health::ReadOnly { .. }) {
            return false;
        }
        if is_low && queue.health == Health::Writable {
            // The writer frees what it can, at once.
            self.wake.notify_one();
        }
        // Where old records make room, new ones only wait a moment.
        let refuses = is_low && !self.space_comes.load(Ordering::Relaxed);
        match (self.refuses.swap(refuses, Ordering::Relaxed), refuses) {
            (false, true) => {
                tracing::warn!(path = %self.path.display(), free_bytes, needed_bytes, "low on space: records are refused; delete topics or records, lower a retention, or raise ottla.disk.budget.bytes");
                if self.reader.disk.borrows() {
                    tracing::warn!(path = %self.path.display(), "Kafka's files stay for the way back, even if their records are deleted; `ottla adopt --finish` frees them");
                }
            }
            (true, false) => {
                tracing::info!(path = %self.path.display(), free_bytes, "there is space again: records are taken");
            }
            _ => {}
        }
        self.is_low.store(is_low, Ordering::Relaxed);
        queue.health = if is_low { Health::LowSpace { free_bytes, needed_bytes } } else { Health::Writable };
        is_low
    }

    /// Accepts no more writes. The queued ones are completed.
    pub(crate) fn stop(&self) {
        self.queue.lock().is_closed = true;
        self.wake.notify_all();
    }

    /// Like [`Self::stop`], but for a clean stop. The receiver gets the result.
    pub(crate) fn close(&self) -> Option<oneshot::Receiver<Result<(), StoreError>>> {
        let (closer, closed) = oneshot::channel();
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return None;
        }
        queue.is_closed = true;
        if !queue.writer_is_gone {
            queue.closer = Some(closer);
        }
        drop(queue);
        self.wake.notify_all();
        Some(closed)
    }

    pub(crate) fn take_closer(&self) -> Option<oneshot::Sender<Result<(), StoreError>>> {
        self.queue.lock().closer.take()
    }
}

impl WriterLink for Shared {
    fn submit_moved(&self, moved: Moved) -> Result<(), StoreError> {
        let mut queue = self.queue.lock();
        if queue.is_closed || queue.writer_is_gone {
            return Err(StoreError::Closed);
        }
        if let Health::ReadOnly { reason } = &queue.health {
            return Err(StoreError::ReadOnly { reason: reason.clone() });
        }
        queue.moved.push(moved);
        drop(queue);
        self.wake.notify_one();
        Ok(())
    }

    fn has_room_for(&self, bytes: u64) -> bool {
        !self.is_low_on_space() || self.usable_bytes.load(Ordering::Relaxed) > bytes + SMALLEST_FLUSH_BYTES
    }

    fn keeps_reserve_after(&self, bytes: u64) -> bool {
        self.reserve_after(bytes) == Reserve::Enough
    }

    fn make_room_for(&self, bytes: u64) {
        let released_bytes = spare::release(&self.path, bytes + SMALLEST_FLUSH_BYTES + BLOCK_BYTES as u64);
        let usable_bytes = self.usable_bytes.load(Ordering::Relaxed);
        self.usable_bytes.store(usable_bytes.saturating_add(released_bytes), Ordering::Relaxed);
    }

    fn check_space(&self) {
        self.note_space(self.reader.disk.space());
    }

    fn is_short_of_space(&self) -> bool {
        let floor_bytes = self.reserves.floor_bytes;
        self.free_bytes() < floor_bytes + floor_bytes / 2
    }
}

fn record_bytes(writes: &[Write]) -> usize {
    let bytes = |write: &Write| if let Write::Append(append) = write { append.batches.len() } else { 0 };
    writes.iter().map(bytes).sum()
}

/// Calls `done` of a write exactly once. If it is dropped without a result, the write fails because the writer is gone.
pub(crate) struct Waiter(Option<Done>);

impl Waiter {
    pub(crate) fn new(done: Done) -> Self {
        Waiter(Some(done))
    }

    pub(crate) fn tell(mut self, result: Result<(), StoreError>) {
        self.finish(result);
    }

    /// A panic in `done` must not stop the writer, so it is caught here.
    fn finish(&mut self, result: Result<(), StoreError>) {
        if let Some(done) = self.0.take()
            && catch_unwind(AssertUnwindSafe(|| done(result))).is_err()
        {
            tracing::error!("the code that follows a write has panicked");
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.finish(Err(StoreError::ReadOnly { reason: WRITER_IS_GONE.into() }));
    }
}
