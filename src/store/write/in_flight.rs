//! Write groups between their layout and the moment when they count as written.
//!
//! Direct writes have threads of their own, because a device is two to three times as fast with several at a time. They may end in any order. But a group counts
//! as written only when all groups before it are. So a crash always leaves a beginning of the log, and nobody was told more than that.
//!
//! Groups that have to wait for a thread are written together.

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::queue::{Shared, Waiter};
use crate::StoreError;
use crate::format::write_group::{Entry, GROUP_TARGET_BYTES, GroupPlace, LaidOut};
use crate::io::pool::IoPool;
use crate::io::{BLOCK_BYTES, DiskFile, WriteMode};

/// More direct writes at a time do not make a device faster, and the next small write has to wait for all of them.
const MOST_WRITES: usize = 4;
/// While direct writes run, the next one waits until it is so many times as large as the smallest. It cannot be acknowledged earlier anyway, and larger writes cost
/// less.
pub(crate) const GATHERED: usize = 4;
/// The limit for bytes that wait for the device, as a multiple of the smallest direct write: 16 MiB by default.
const MOST_UNWRITTEN: usize = 64;

/// Writes that are completed together.
pub(crate) struct Group {
    /// `None` if nothing had to be written.
    pub content: Option<Content>,
    pub done: Vec<Waiter>,
}

pub(crate) struct Content {
    pub entries: Vec<Entry>,
    pub place: GroupPlace,
    pub laid_out: LaidOut,
    pub mode: WriteMode,
}

/// Writes the bytes of groups that follow each other. Blocks.
pub(crate) fn write_to(
    file: &dyn DiskFile,
    groups: &[Bytes],
    position: u64,
    mode: WriteMode,
    shared: &Shared,
) -> io::Result<()> {
    let sync_begun = (mode == WriteMode::Durable).then(Instant::now);
    file.write_parts_at(groups, position, mode)?;
    if let Some(begun) = sync_begun {
        shared.options.metrics.synced(begun.elapsed());
    }
    Ok(())
}

enum Progress {
    Writing,
    Written,
    Failed(StoreError),
}

/// Groups that follow each other in one file, and that one call writes.
struct Series {
    file: Arc<dyn DiskFile>,
    /// Of the first group.
    place: GroupPlace,
    mode: WriteMode,
    groups: Vec<Bytes>,
    bytes: usize,
}

impl Series {
    fn can_take(&self, next: &Content) -> bool {
        (self.place.seed.file_id, self.place.position + self.bytes as u64, self.mode)
            == (next.place.seed.file_id, next.place.position, next.mode)
            && self.bytes + next.laid_out.bytes.len() <= GROUP_TARGET_BYTES
    }

    fn write(&self, shared: &Shared) -> Result<(), StoreError> {
        let write = || write_to(&*self.file, &self.groups, self.place.position, self.mode, shared);
        let result = catch_unwind(AssertUnwindSafe(write));
        let result = result.unwrap_or_else(|_| Err(io::Error::other("the thread that writes has panicked")));
        result.map_err(|error| super::writer::failed("writing", self.place.seed.file_id, &error))
    }
}

#[derive(Default)]
struct LineState {
    waiting: VecDeque<Series>,
    /// The threads that write, or are about to. There is one as long as something waits.
    threads: usize,
    /// How many of them have not taken their first series yet.
    starting: usize,
    /// The results that the writer has not seen yet, by sequence numbers.
    ended: Vec<(Range<u64>, Result<(), StoreError>)>,
}

impl LineState {
    /// Whether the first waiting series should be written now, while `others` threads are busy.
    fn is_due(&self, others: usize, shared: &Shared) -> bool {
        let enough_bytes = GATHERED * shared.options.large_group_bytes;
        self.waiting.front().is_some_and(|first| others == 0 || first.bytes >= enough_bytes || self.waiting.len() > 1)
    }
}

/// What the writer shares with the threads for direct writes.
#[derive(Default)]
struct Line {
    state: Mutex<LineState>,
    has_ended: Condvar,
}

impl Line {
    /// The work of one of the threads.
    fn serve(&self, shared: &Shared) {
        let mut state = self.state.lock();
        state.starting -= 1;
        while state.is_due(state.threads - 1, shared)
            && let Some(series) = state.waiting.pop_front()
        {
            let sequences = series.place.sequence..series.place.sequence + series.groups.len() as u64;
            let result = MutexGuard::unlocked(&mut state, move || series.write(shared));
            state.ended.push((sequences, result));
            MutexGuard::unlocked(&mut state, || {
                self.has_ended.notify_all();
                shared.call_writer();
            });
        }
        state.threads -= 1;
    }
}

/// The groups in flight, the oldest first. Only the writer uses it.
pub(crate) struct InFlight {
    groups: VecDeque<(Progress, Group)>,
    /// The size of the groups whose direct writes have not ended.
    writing_bytes: usize,
    most_bytes: usize,
    /// Since when there is no room, and no direct write has ended.
    full_since: Option<Instant>,
    line: Arc<Line>,
    pool: IoPool,
}

impl InFlight {
    /// Groups of at least `large_bytes` are worth a direct write.
    pub(crate) fn new(large_bytes: usize) -> Self {
        InFlight {
            groups: VecDeque::new(),
            writing_bytes: 0,
            most_bytes: MOST_UNWRITTEN * large_bytes.max(BLOCK_BYTES),
            full_since: None,
            line: Arc::default(),
            pool: IoPool::new("store-direct", MOST_WRITES),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Whether each group is on stable storage when its own write has ended.
    pub(crate) fn are_all_durable(&self) -> bool {
        self.groups
            .iter()
            .filter_map(|(_, group)| group.content.as_ref())
            .all(|content| content.mode == WriteMode::Durable)
    }

    /// Whether the result of a direct write is still to be collected. The end of each one calls the writer's thread.
    fn is_writing(&self) -> bool {
        self.writing_bytes > 0
    }

    /// Whether another group can be left to the device now.
    pub(crate) fn has_room(&self) -> bool {
        self.writing_bytes < self.most_bytes
    }

    /// For how long there has been no room, and no direct write has ended.
    pub(crate) fn full_for(&self) -> Option<Duration> {
        self.full_since.map(|since| since.elapsed())
    }

    /// Adds a group that is written already, or that has nothing to write.
    pub(crate) fn push(&mut self, group: Group) {
        self.groups.push_back((Progress::Written, group));
    }

    /// Puts back a group that [`Self::next`] has returned.
    pub(crate) fn put_back(&mut self, group: Group) {
        self.groups.push_front((Progress::Written, group));
    }

    /// Begins a direct write, which may be a durable one.
    pub(crate) fn write(&mut self, content: Content, done: Vec<Waiter>, file: Arc<dyn DiskFile>, shared: &Arc<Shared>) {
        let bytes = content.laid_out.bytes.clone();
        self.writing_bytes += bytes.len();
        self.full_since = (!self.has_room()).then(Instant::now);
        let mut state = self.line.state.lock();
        match state.waiting.back_mut().filter(|last| last.can_take(&content)) {
            Some(last) => {
                last.bytes += bytes.len();
                last.groups.push(bytes);
            }
            None => {
                let Content { place, mode, .. } = content;
                state.waiting.push_back(Series { file, place, mode, bytes: bytes.len(), groups: vec![bytes] });
            }
        }
        self.groups.push_back((Progress::Writing, Group { content: Some(content), done }));
        if state.threads == MOST_WRITES || state.starting >= state.waiting.len() || !state.is_due(state.threads, shared)
        {
            return;
        }
        state.threads += 1;
        state.starting += 1;
        drop(state);
        let (line, for_job) = (Arc::clone(&self.line), Arc::clone(shared));
        if self.pool.start(Box::new(move || line.serve(&for_job))).is_err() {
            // The system gives no threads. Then this one writes.
            self.line.serve(shared);
        }
    }

    /// Takes note of direct writes that have ended. With `wait`, blocks until there is one, unless none is running.
    pub(crate) fn look(&mut self, wait: bool) {
        if !self.is_writing() {
            return;
        }
        let mut state = self.line.state.lock();
        while wait && state.ended.is_empty() {
            self.line.has_ended.wait(&mut state);
        }
        for (sequences, result) in state.ended.drain(..) {
            for (progress, group) in &mut self.groups {
                if let Some(content) = group.content.as_ref().filter(|it| sequences.contains(&it.place.sequence)) {
                    self.writing_bytes -= content.laid_out.bytes.len();
                    *progress = result.clone().map_or_else(Progress::Failed, |()| Progress::Written);
                }
            }
            self.full_since = (self.writing_bytes >= self.most_bytes).then(Instant::now);
        }
    }

    /// Waits up to `wait` until a direct write has ended.
    pub(crate) fn look_for(&mut self, wait: Duration) {
        let mut state = self.line.state.lock();
        if state.ended.is_empty() {
            self.line.has_ended.wait_for(&mut state, wait);
        }
        drop(state);
        self.look(false);
    }

    /// Removes the oldest group if it is written. With `wait`, blocks until it is.
    pub(crate) fn next(&mut self, wait: bool) -> Result<Option<Group>, StoreError> {
        self.look(false);
        while wait && matches!(self.groups.front(), Some((Progress::Writing, _))) {
            self.look(true);
        }
        match self.groups.front() {
            Some((Progress::Written, _)) => Ok(self.groups.pop_front().map(|(_, group)| group)),
            Some((Progress::Failed(error), _)) => Err(error.clone()),
            Some((Progress::Writing, _)) | None => Ok(None),
        }
    }

    /// The sequence number of the first group that is not written yet.
    pub(crate) fn first_unwritten(&self) -> Option<u64> {
        let unwritten = self.groups.iter().find(|(progress, _)| !matches!(progress, Progress::Written));
        unwritten.and_then(|(_, group)| group.content.as_ref()).map(|content| content.place.sequence)
    }

    /// Waits for all writes, whatever their result, and returns who waits for the groups.
    pub(crate) fn give_up(&mut self) -> Vec<Waiter> {
        while self.is_writing() {
            self.look(true);
        }
        self.groups.drain(..).flat_map(|(_, group)| group.done).collect()
    }

    /// What always holds. The groups from `first` up to `next` are in flight.
    pub(crate) fn invariants(&self, first: u64, next: u64) {
        let contents = self.groups.iter().filter_map(|(_, group)| group.content.as_ref());
        debug_assert!(
            contents.map(|content| content.place.sequence).eq(first..next),
            "the groups after {first} are in order"
        );
        let writing = self.groups.iter().filter(|(progress, _)| matches!(progress, Progress::Writing));
        let sizes = writing.filter_map(|(_, group)| group.content.as_ref()).map(|content| content.laid_out.bytes.len());
        debug_assert_eq!(sizes.sum::<usize>(), self.writing_bytes);
        let state = self.line.state.lock();
        debug_assert!(state.threads <= MOST_WRITES && (state.threads > 0 || state.waiting.is_empty()));
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.pool.stop();
    }
}
