//! A store in memory, for tests of other rooms. It passes the same tests as `disk::DiskStore`.
//!
//! Writes take effect and complete on a thread of the store, as on disk, so callers see the same order of events. Tests cause faults with
//! [`MemoryStore::hold`], [`MemoryStore::fail_writes`], [`MemoryStore::set_low_space`] and [`MemoryStore::set_cold`]. With [`MemoryStore::after_next_submit`]
//! they let another thread run at a critical moment. [`MemoryStore::simulated`] has no thread: its writes take simulated time.

mod damage;

pub use damage::Fault;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, RwLock};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;

use super::Random;
use crate::types::piece::Piece;
use crate::types::{TopicIdPartition, task};
use crate::write::accepted_offsets::AcceptedOffsets;
use crate::{
    Append, BoxFuture, Done, Durability, Health, LocalId, LogStore, PartitionRow, ReadRequest, Replacement, Retention,
    Run, RunInfo, Select, Space, StateKind, StateRow, StoreAdmin, StoreError, StoreSpace, StoreStatus, Write,
};

/// The reported size of the folder. The store has no real limit.
const TOLD_SPACE_BYTES: u64 = 1 << 40;

/// One partition after the last applied write.
#[derive(Clone)]
struct Partition {
    id: TopicIdPartition,
    log_start_offset: i64,
    log_end_offset: i64,
    /// The live runs, by base offset.
    runs: BTreeMap<i64, Run>,
    /// The runs that cannot be read.
    broken: BTreeMap<i64, Fault>,
    state: BTreeMap<(StateKind, Bytes), Bytes>,
}

impl Partition {
    fn new(id: TopicIdPartition) -> Self {
        Partition {
            id,
            log_start_offset: 0,
            log_end_offset: 0,
            runs: BTreeMap::new(),
            broken: BTreeMap::new(),
            state: BTreeMap::new(),
        }
    }

    fn size_bytes(&self) -> u64 {
        self.runs.values().map(|run| run.info.length_bytes).sum()
    }

    fn put_rows(&mut self, rows: Vec<StateRow>) {
        for row in rows {
            match row.value {
                Some(value) => self.state.insert((row.kind, row.key), value),
                None => self.state.remove(&(row.kind, row.key)),
            };
        }
    }

    fn append(&mut self, append: Append) {
        let info = RunInfo {
            base_offset: append.base_offset,
            last_offset: append.last_offset,
            max_timestamp_ms: append.max_timestamp_ms,
            length_bytes: append.batches.len() as u64,
        };
        let pinned_bytes = append.batches.len();
        self.broken.remove(&append.base_offset);
        self.runs.insert(append.base_offset, Run { info, pieces: vec![append.batches], pinned_bytes });
        self.log_end_offset = append.last_offset + 1;
        self.put_rows(append.state);
    }

    fn truncate(&mut self, end_offset: i64) {
        if end_offset >= self.log_end_offset {
            return;
        }
        self.runs.split_off(&end_offset);
        self.broken.split_off(&end_offset);
        if let Some(mut last) = self.runs.last_entry() {
            let info = &mut last.get_mut().info;
            info.last_offset = info.last_offset.min(end_offset - 1);
        }
        self.log_end_offset = end_offset;
        self.log_start_offset = self.log_start_offset.min(end_offset);
        self.drop_dead_runs();
    }

    fn set_log_start(&mut self, log_start_offset: i64) {
        if log_start_offset <= self.log_start_offset {
            return;
        }
        self.log_start_offset = log_start_offset;
        self.log_end_offset = self.log_end_offset.max(log_start_offset);
        self.drop_dead_runs();
    }

    fn drop_dead_runs(&mut self) {
        while let Some(first) = self.runs.first_entry() {
            if first.get().info.last_offset >= self.log_start_offset {
                break;
            }
            first.remove();
        }
    }

    fn replace(&mut self, replacement: Replacement) -> bool {
        let is_current = |info: &RunInfo| self.runs.get(&info.base_offset).is_some_and(|run| run.info == *info);
        if !replacement.replaced.iter().all(is_current) || !self.has_room(&replacement) {
            return false;
        }
        replacement.replaced.iter().for_each(|info| {
            self.runs.remove(&info.base_offset);
            self.broken.remove(&info.base_offset);
        });
        for new in replacement.runs {
            let info = RunInfo {
                base_offset: new.base_offset,
                last_offset: new.last_offset,
                max_timestamp_ms: new.max_timestamp_ms,
                length_bytes: new.batches.len() as u64,
            };
            let pinned_bytes = new.batches.len();
            self.runs.insert(new.base_offset, Run { info, pieces: vec![new.batches], pinned_bytes });
        }
        self.put_rows(replacement.state);
        true
    }

    /// The runs from the one that holds `from_offset` on, or from the next one.
    fn runs_from(&self, from_offset: i64) -> impl Iterator<Item = &Run> {
        let first = match self.runs.range(..=from_offset).next_back() {
            Some((base, run)) if run.info.last_offset >= from_offset => *base,
            _ => from_offset,
        };
        self.runs.range(first..).map(|(_, run)| run)
    }

    fn read(&self, request: &ReadRequest, most_bytes: usize) -> Result<Vec<Run>, StoreError> {
        let mut bytes = 0;
        let mut runs = Vec::new();
        for run in self.runs_from(request.from_offset) {
            if run.info.base_offset >= request.end_offset || bytes >= request.max_bytes {
                break;
            }
            if self.broken.contains_key(&run.info.base_offset) {
                if runs.is_empty() {
                    return Err(damage::broken(run));
                }
                break;
            }
            let length_bytes = run.info.length_bytes as usize;
            if length_bytes > most_bytes.saturating_sub(bytes) {
                if runs.is_empty() {
                    return Err(StoreError::LongRun { length_bytes, most_bytes });
                }
                break;
            }
            bytes += length_bytes;
            runs.push(run.clone());
        }
        Ok(runs)
    }
}

struct Queued {
    writes: Vec<Write>,
    durability: Durability,
    done: Done,
}

struct Queue {
    accepted_offsets: AcceptedOffsets,
    items: VecDeque<Queued>,
    health: Health,
    /// If set, the next write fails with this reason.
    fail_next: Option<String>,
    held: bool,
    /// Writes that were taken from `items` and are not completed yet.
    in_flight: usize,
    closed: bool,
}

#[derive(Default)]
struct Faults {
    cold: bool,
    lacks_descriptors: bool,
    refuses_partitions: bool,
    after_next_submit: Option<Box<dyn FnOnce() + Send>>,
}

struct Shared {
    path: PathBuf,
    next_local_id: AtomicU64,
    queue: Mutex<Queue>,
    changed: Condvar,
    partitions: RwLock<HashMap<LocalId, Partition>>,
    /// The partitions at the last sync. `None` if the test needs no power failures, because each sync copies everything.
    synced: Mutex<Option<HashMap<LocalId, Partition>>>,
    faults: Mutex<Faults>,
    /// How long the writes of a store without a thread take.
    pace: Option<Mutex<Random>>,
}

/// [`crate::RecordStore`] in memory. Its thread ends when the store is dropped.
pub struct MemoryStore {
    shared: Arc<Shared>,
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryStore {
    pub fn new() -> Self {
        Self::holding(HashMap::new(), None, None)
    }

    /// A store that remembers what was synced, for [`Self::after_power_failure`].
    pub fn with_power_failures() -> Self {
        Self::holding(HashMap::new(), Some(HashMap::new()), None)
    }

    /// As [`Self::with_power_failures`], for tests in which tokio's time is paused: it would run on while a thread writes.
    pub fn simulated(seed: u64) -> Self {
        Self::holding(HashMap::new(), Some(HashMap::new()), Some(Random::new(seed)))
    }

    fn pace(&self) -> Option<Random> {
        self.shared.pace.as_ref().map(|pace| pace.lock().clone())
    }

    /// The disk after a power failure: it has only what was synced.
    pub fn after_power_failure(&self) -> Self {
        let synced = self.shared.synced.lock().clone().unwrap_or_default();
        Self::holding(synced.clone(), Some(synced), self.pace())
    }

    /// What the next process finds. The last one cannot write to it any more.
    pub fn after_kill(&self) -> Self {
        let partitions = self.shared.partitions.read().clone();
        Self::holding(partitions, self.shared.synced.lock().clone(), self.pace())
    }

    /// Another disk with the same content, all of it synced.
    pub fn copy(&self) -> Self {
        let partitions = self.shared.partitions.read().clone();
        Self::holding(partitions.clone(), Some(partitions), self.pace())
    }

    fn holding(
        partitions: HashMap<LocalId, Partition>,
        synced: Option<HashMap<LocalId, Partition>>,
        pace: Option<Random>,
    ) -> Self {
        let mut accepted_offsets = AcceptedOffsets::default();
        for (local_id, partition) in &partitions {
            accepted_offsets.restore(*local_id, partition.log_start_offset, partition.log_end_offset);
        }
        let next_local_id = partitions.keys().map(|local_id| local_id.0 + 1).max().unwrap_or(1);
        let shared = Arc::new(Shared {
            path: PathBuf::from("/memory"),
            next_local_id: AtomicU64::new(next_local_id),
            queue: Mutex::new(Queue {
                accepted_offsets,
                items: VecDeque::new(),
                health: Health::Writable,
                fail_next: None,
                held: false,
                in_flight: 0,
                closed: false,
            }),
            changed: Condvar::new(),
            partitions: RwLock::new(partitions),
            synced: Mutex::new(synced),
            faults: Mutex::new(Faults::default()),
            pace: pace.map(Mutex::new),
        });
        if shared.pace.is_some() {
            return MemoryStore { shared };
        }
        let worker = shared.clone();
        let spawned = std::thread::Builder::new().name("memory-store".into()).spawn(move || worker.run());
        if let Err(error) = spawned {
            shared.queue.lock().health = Health::ReadOnly { reason: format!("no writer thread: {error}") };
        }
        MemoryStore { shared }
    }

    /// Like a slow disk: writes stay in the queue until [`Self::release`].
    pub fn hold(&self) {
        self.shared.queue.lock().held = true;
    }

    pub fn release(&self) {
        self.shared.queue.lock().held = false;
        self.shared.changed.notify_all();
    }

    /// The number of writes that are not completed yet. A `submit_all` counts as one.
    pub fn pending(&self) -> usize {
        let queue = self.shared.queue.lock();
        queue.items.len() + queue.in_flight
    }

    /// Lets the next write fail. After that the store is read-only, as after a failed disk write.
    pub fn fail_writes(&self, reason: &str) {
        self.shared.queue.lock().fail_next = Some(reason.to_owned());
    }

    /// If set, [`LogStore::read_cached`] returns nothing, so callers must use [`LogStore::read`].
    pub fn set_cold(&self, cold: bool) {
        self.shared.faults.lock().cold = cold;
    }

    /// Whether new partitions are refused.
    pub fn refuse_partitions(&self, refuses: bool) {
        self.shared.faults.lock().refuses_partitions = refuses;
    }

    /// Completes all queued writes of a store without a thread.
    pub fn settle(&self) {
        while self.shared.complete_next() {}
    }

    /// Runs `then` after the next write is queued, before `submit` returns.
    pub fn after_next_submit(&self, then: impl FnOnce() + Send + 'static) {
        self.shared.faults.lock().after_next_submit = Some(Box::new(then));
    }

    /// Whether appends are refused because there is too little space.
    pub fn set_low_space(&self, low: bool) {
        let mut queue = self.shared.queue.lock();
        match queue.health {
            Health::ReadOnly { .. } => {}
            _ if low => queue.health = Health::LowSpace { free_bytes: 1, needed_bytes: 2 },
            _ => queue.health = Health::Writable,
        }
    }
}

impl Drop for MemoryStore {
    fn drop(&mut self) {
        self.shared.stop();
    }
}

impl Shared {
    /// Completes the queued writes, then ends the thread.
    fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.closed = true;
        queue.held = false;
        self.changed.notify_all();
    }

    /// The writer thread. Applies and completes one queued item at a time, in order.
    fn run(&self) {
        loop {
            let mut queue = self.queue.lock();
            while queue.held || queue.items.is_empty() {
                if queue.closed && queue.items.is_empty() {
                    return;
                }
                self.changed.wait(&mut queue);
            }
            drop(queue);
            self.complete_next();
        }
    }

    /// Applies and completes the first item of the queue, if there is one.
    fn complete_next(&self) -> bool {
        let mut queue = self.queue.lock();
        let Some(item) = queue.items.pop_front() else { return false };
        queue.in_flight = 1;
        if let Some(reason) = queue.fail_next.take() {
            queue.health = Health::ReadOnly { reason };
        }
        let failed = match &queue.health {
            Health::ReadOnly { reason } => Some(StoreError::ReadOnly { reason: reason.clone() }),
            _ => None,
        };
        drop(queue);
        let result = match failed {
            Some(error) => Err(error),
            None => {
                let mut partitions = self.partitions.write();
                item.writes.into_iter().for_each(|write| apply(&mut partitions, write));
                if item.durability == Durability::Synced
                    && let Some(synced) = self.synced.lock().as_mut()
                {
                    synced.clone_from(&partitions);
                }
                Ok(())
            }
        };
        (item.done)(result);
        self.queue.lock().in_flight = 0;
        self.changed.notify_all();
        true
    }

    /// Something was queued. Without a thread, a task completes it. Each task completes the first item, so they stay in order.
    fn begin_write(self: &Arc<Self>) {
        self.changed.notify_all();
        let Some(pace) = &self.pace else { return };
        let takes_ms = {
            let mut pace = pace.lock();
            if pace.once_in(8) { pace.below(20) } else { 0 }
        };
        let shared = Arc::clone(self);
        task::spawn(async move {
            if takes_ms > 0 {
                tokio::time::sleep(Duration::from_millis(takes_ms)).await;
            }
            while shared.queue.lock().held {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            shared.complete_next();
        });
    }

    /// Calls `f` with a partition. Returns an error if the partition does not exist.
    fn with_partition<T>(&self, local_id: LocalId, f: impl FnOnce(&Partition) -> T) -> Result<T, StoreError> {
        self.partitions.read().get(&local_id).map(f).ok_or(StoreError::UnknownPartition(local_id))
    }
}

fn apply(partitions: &mut HashMap<LocalId, Partition>, write: Write) {
    match write {
        Write::Create { local_id, id } => {
            partitions.insert(local_id, Partition::new(id));
        }
        Write::Append(append) => {
            if let Some(partition) = partitions.get_mut(&append.local_id) {
                partition.append(append);
            }
        }
        Write::Truncate { local_id, end_offset, state } => {
            if let Some(partition) = partitions.get_mut(&local_id) {
                partition.truncate(end_offset);
                partition.put_rows(state);
            }
        }
        Write::SetLogStart { local_id, log_start_offset, state } => {
            if let Some(partition) = partitions.get_mut(&local_id) {
                partition.set_log_start(log_start_offset);
                partition.put_rows(state);
            }
        }
        Write::State { local_id, state } => {
            if let Some(partition) = partitions.get_mut(&local_id) {
                partition.put_rows(state);
            }
        }
        Write::Delete { local_id } => {
            partitions.remove(&local_id);
        }
        Write::Barrier => {}
    }
}

impl StoreStatus for MemoryStore {
    fn queued_writes(&self) -> usize {
        let queue = self.shared.queue.lock();
        queue.items.len() + queue.in_flight
    }

    fn health(&self) -> Health {
        self.shared.queue.lock().health.clone()
    }

    fn path(&self) -> &Path {
        &self.shared.path
    }
}

impl LogStore for MemoryStore {
    fn partitions(&self) -> Result<Vec<PartitionRow>, StoreError> {
        let partitions = self.shared.partitions.read();
        let mut rows: Vec<_> = partitions
            .iter()
            .map(|(local_id, partition)| PartitionRow {
                local_id: *local_id,
                id: partition.id,
                log_start_offset: partition.log_start_offset,
                log_end_offset: partition.log_end_offset,
                size_bytes: partition.size_bytes(),
            })
            .collect();
        rows.sort_by_key(|row| row.local_id);
        Ok(rows)
    }

    fn allocate(&self) -> Result<LocalId, StoreError> {
        Ok(LocalId(self.shared.next_local_id.fetch_add(1, Ordering::Relaxed)))
    }

    fn submit(&self, write: Write, durability: Durability, done: Done) -> Result<(), StoreError> {
        self.submit_all(vec![write], durability, done)
    }

    fn submit_all(&self, writes: Vec<Write>, durability: Durability, done: Done) -> Result<(), StoreError> {
        let mut guard = self.shared.queue.lock();
        if guard.closed {
            return Err(StoreError::Closed);
        }
        if self.shared.faults.lock().refuses_partitions && writes.iter().any(|one| matches!(one, Write::Create { .. }))
        {
            return Err(StoreError::Io { file: "/memory".into(), what: "no new partitions".into() });
        }
        let queue = &mut *guard;
        queue.accepted_offsets.accept(&writes, &queue.health)?;
        queue.items.push_back(Queued { writes, durability, done });
        drop(guard);
        self.shared.begin_write();
        let then = self.shared.faults.lock().after_next_submit.take();
        if let Some(then) = then {
            then();
        }
        Ok(())
    }

    fn read_cached(&self, request: &ReadRequest) -> Option<Vec<Run>> {
        if self.shared.faults.lock().cold || self.check_descriptors().is_err() {
            return None;
        }
        let read = |partition: &Partition| partition.read(request, usize::MAX);
        self.read_partition(request.local_id, read).ok()?.ok()
    }

    fn read(&self, request: ReadRequest) -> BoxFuture<Result<Vec<Run>, StoreError>> {
        let runs = self.read_partition(request.local_id, |partition| partition.read(&request, request.most_bytes));
        let runs = self.check_descriptors().and(runs);
        Box::pin(async move { runs.and_then(|runs| runs) })
    }

    fn read_remains(&self, local_id: LocalId, base_offset: i64) -> BoxFuture<Result<Bytes, StoreError>> {
        let remains = self.read_partition(local_id, |partition| partition.remains(base_offset));
        Box::pin(async move { remains })
    }

    fn read_parts(
        &self,
        request: ReadRequest,
        mut select: Box<dyn Select>,
    ) -> BoxFuture<Result<Vec<Piece>, StoreError>> {
        let runs = self.read(request);
        Box::pin(async move {
            let mut parts = Vec::new();
            for run in runs.await? {
                let batches = Bytes::from(run.pieces.concat());
                let damaged = |what| StoreError::Damaged { file: "memory".into(), position: 0, what };
                let cut = select.cut(&run.info, &batches).map_err(damaged)?;
                parts.extend(cut.range.map(|wanted| Piece::Memory(batches.slice(wanted))));
                if cut.full {
                    break;
                }
            }
            Ok(parts)
        })
    }

    fn list_runs(
        &self,
        local_id: LocalId,
        from_offset: i64,
        limit: usize,
    ) -> BoxFuture<Result<Vec<RunInfo>, StoreError>> {
        let found = self.read_partition(local_id, |partition| {
            partition.runs_from(from_offset).take(limit).map(|run| run.info).collect()
        });
        Box::pin(async move { found })
    }

    fn find_timestamp(
        &self,
        local_id: LocalId,
        timestamp_ms: i64,
        from_offset: i64,
    ) -> BoxFuture<Result<Option<RunInfo>, StoreError>> {
        let found = self.read_partition(local_id, |partition| {
            partition.runs_from(from_offset).map(|run| run.info).find(|info| info.max_timestamp_ms >= timestamp_ms)
        });
        Box::pin(async move { found })
    }

    fn max_timestamp(&self, local_id: LocalId) -> BoxFuture<Result<Option<RunInfo>, StoreError>> {
        let found = self.read_partition(local_id, |partition| {
            let infos = partition.runs.values().map(|run| run.info);
            infos.reduce(|best, info| if info.max_timestamp_ms > best.max_timestamp_ms { info } else { best })
        });
        Box::pin(async move { found })
    }

    fn retained_from(&self, local_id: LocalId, retention: Retention) -> BoxFuture<Result<i64, StoreError>> {
        let start = self.read_partition(local_id, |partition| {
            let mut left_bytes = partition.size_bytes();
            let runs = partition.runs.values().map(|run| {
                left_bytes -= run.info.length_bytes;
                Ok::<_, StoreError>((run.info, left_bytes))
            });
            retention.start(partition.log_start_offset, runs)
        });
        Box::pin(async move { start.and_then(|start| start) })
    }

    fn replace(&self, replacement: Replacement) -> BoxFuture<Result<bool, StoreError>> {
        let mut partitions = self.shared.partitions.write();
        let replaced = match partitions.get_mut(&replacement.local_id) {
            Some(partition) => Ok(partition.replace(replacement)),
            None => Ok(false),
        };
        Box::pin(async move { replaced })
    }

    fn sync_replacements(&self) -> BoxFuture<Result<(), StoreError>> {
        Box::pin(async { Ok(()) })
    }

    fn state_from(
        &self,
        local_id: LocalId,
        kind: StateKind,
        from_key: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        self.read_partition(local_id, |partition| {
            let from = (kind, Bytes::copy_from_slice(from_key));
            let of_kind = partition.state.range(from..).take_while(|((row_kind, _), _)| *row_kind == kind);
            of_kind.take(limit).map(|((_, key), value)| (key.clone(), value.clone())).collect()
        })
    }

    fn start_offset(&self, local_id: LocalId) -> i64 {
        self.shared.partitions.read().get(&local_id).map_or(0, |partition| partition.log_start_offset)
    }

    fn size_bytes(&self, local_id: LocalId) -> u64 {
        self.shared.partitions.read().get(&local_id).map_or(0, Partition::size_bytes)
    }
}

impl StoreSpace for MemoryStore {
    fn live_bytes(&self) -> u64 {
        self.used_bytes()
    }

    fn used_bytes(&self) -> u64 {
        self.shared.partitions.read().values().map(Partition::size_bytes).sum()
    }

    fn limit_to(&self, budget_bytes: Option<u64>) -> u64 {
        budget_bytes.unwrap_or(TOLD_SPACE_BYTES)
    }

    fn space(&self) -> Result<Space, StoreError> {
        Ok(Space { total_bytes: TOLD_SPACE_BYTES, usable_bytes: TOLD_SPACE_BYTES })
    }
}

impl StoreAdmin for MemoryStore {
    fn find_missing(&self) -> BoxFuture<Result<Vec<(LocalId, StoreError)>, StoreError>> {
        let missing = self.missing();
        Box::pin(async move { Ok(missing) })
    }

    fn sync_soon(&self) {
        let _ = self.submit(Write::Barrier, Durability::Synced, Box::new(|_| {}));
    }

    fn close(&self) -> BoxFuture<Result<(), StoreError>> {
        let (ended, wait) = oneshot::channel();
        let mut queue = self.shared.queue.lock();
        if queue.closed {
            return Box::pin(async { Ok(()) });
        }
        // Completions come in order, so this one comes after all earlier writes.
        let done: Done = Box::new(move |result| {
            let _ = ended.send(result);
        });
        queue.items.push_back(Queued { writes: Vec::new(), durability: Durability::Synced, done });
        drop(queue);
        self.shared.begin_write();
        self.shared.stop();
        Box::pin(async move { wait.await.unwrap_or(Err(StoreError::Closed)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RecordStore;
    use crate::conformance::{self, Subject, append_of, conformance_suite, create, write};
    use std::sync::mpsc;

    impl Subject for Arc<MemoryStore> {
        fn store(&self) -> Arc<dyn RecordStore> {
            self.clone()
        }

        fn restart(&mut self) {}
    }

    conformance_suite!(Arc::new(MemoryStore::new()));

    #[test]
    fn held_writes_wait() {
        let store = MemoryStore::new();
        let id = create(&store, 0);
        store.hold();
        let (sender, receiver) = mpsc::channel();
        let done: Done = Box::new(move |result| sender.send(result).expect("the test waits"));
        store.submit(Write::Append(append_of(id, 0, 1, 10)), Durability::Written, done).expect("submit");
        assert!(receiver.recv_timeout(std::time::Duration::from_millis(20)).is_err());
        assert!(conformance::read(&store, id, 0).is_empty());
        assert_eq!(store.pending(), 1);
        store.release();
        assert_eq!(receiver.recv().expect("done"), Ok(()));
        assert_eq!(conformance::read(&store, id, 0).len(), 1);
    }

    #[test]
    fn after_a_failed_write_only_reads_work() {
        let store = MemoryStore::new();
        let id = create(&store, 0);
        conformance::append(&store, id, 0, 1);
        store.fail_writes("the disk is gone");
        let read_only = Err(StoreError::ReadOnly { reason: "the disk is gone".into() });
        assert_eq!(write(&store, Write::Append(append_of(id, 1, 1, 10))), read_only);
        assert_eq!(write(&store, Write::Barrier), read_only);
        assert_eq!(conformance::read(&store, id, 0).len(), 1);
        assert_eq!(store.health(), Health::ReadOnly { reason: "the disk is gone".into() });
    }

    #[test]
    fn low_space_refuses_records_only() {
        let store = MemoryStore::new();
        let id = create(&store, 0);
        store.set_low_space(true);
        assert!(matches!(write(&store, Write::Append(append_of(id, 0, 1, 10))), Err(StoreError::LowSpace { .. })));
        write(&store, Write::SetLogStart { local_id: id, log_start_offset: 5, state: vec![] }).expect("start");
        write(&store, Write::Delete { local_id: id }).expect("delete");
        store.set_low_space(false);
        create(&store, 1);
    }
}
