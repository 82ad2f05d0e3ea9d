//! The store on disk. Joins the index, the record files, the writer and the reader, and owns the log directory.
//!
//! ```text
//! <log.dir>/LOCK              held while a process uses the folder
//!           store.properties  format version and the store's own id
//!           clean-stop        exists after a clean stop
//!           has-spool         exists while records/spool should
//!           index/            RocksDB
//!           records/N.rec     record files: the log of all writes
//!           records/N.moved   records that were moved out of mostly dead files, or compacted
//!           records/N.kafka   segments that Kafka wrote, unless the file `borrowed` says where they are
//!           records/N.index   a copy of the index
//!           records/spool     the newest writes, on their way to the record files
//! ```

mod segments;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use parking_lot::Mutex;
use smallvec::SmallVec;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::check::mark_repaired;
use super::folder::{Properties, damaged_index, forget_damaged_index, lock, read_or_make_properties, take_clean_stop};
use super::index::apply::{Applier, DeadFile};
use super::index::table::Table;
use super::io::borrowed::Borrowing;
use super::io::pool::IoPool;
use super::io::{Disk, Folder, sync_folder};
use super::read::Reader;
use super::reclaim::move_jobs::Job;
use super::reclaim::mover::{Moved, Mover, MoverContext, WriterLink};
use super::reclaim::spare;
use super::recovery::rebuild::open_index;
use super::recovery::{Recovery, unfinished_cut};
use super::write::end_mark::EndMark;
use super::write::file_manager::FileManager;
use super::write::queue::Shared;
use super::write::spool::replay::{self, replay};
use super::write::spool::{Backlog, Spool};
use super::write::writer::files::SMALLEST_BUDGET_FILE_BYTES;
use super::write::writer::{Start, Writer};
use super::{
    AdoptedLog, BoxFuture, Condition, Done, Durability, Health, LocalId, LogStore, PartitionRow, ReadRequest,
    Replacement, Reserve, Retention, Run, RunInfo, Select, Space, StateKind, StoreAdmin, StoreError, StoreSpace,
    StoreStatus, Write,
};
use crate::types::path_ext::PathExt;
use crate::types::piece::Piece;

pub use super::folder::{OpenError, has_records, was_opened};
pub use super::options::StoreOptions;
pub use super::write::backlog::DiskBacklog;

/// [`crate::RecordStore`] in a folder. If it is dropped without [`StoreAdmin::close`], it completes the queued writes, and the next start recovers as after a crash.
pub struct DiskStore {
    shared: Arc<Shared>,
    properties: Arc<Properties>,
    borrowing: Arc<Borrowing>,
    pool: IoPool,
    writer: Mutex<Option<JoinHandle<()>>>,
    saved_runs: Vec<crate::SavedRuns>,
    #[cfg(test)]
    backlog: Arc<Backlog>,
    _lock: File,
}

impl DiskStore {
    /// Opens a log directory, recovers its records and starts the threads. Blocks.
    pub fn open(options: StoreOptions) -> Result<Self, OpenError> {
        let (records, direct_io) = (options.path.join("records"), options.direct_io);
        Self::open_with(options, || Ok(Arc::new(Folder::new(&records, direct_io)?)))
    }

    /// Like [`Self::open`], but with the record files on another disk, for example a simulated one.
    pub fn open_with(
        options: StoreOptions,
        disk: impl FnOnce() -> io::Result<Arc<dyn Disk>>,
    ) -> Result<Self, OpenError> {
        let path = options.path.clone();
        let failed = |error| OpenError::Io { path: path.clone(), error };
        let records = path.join("records");
        let is_new = !records.try_is_there().map_err(failed)?;
        if is_new && was_opened(&path) {
            if !options.may_lose_records() {
                return Err(OpenError::lost_records(&path));
            }
            EndMark::note_loss(&path).map_err(failed)?;
        }

        std::fs::create_dir_all(&records).map_err(failed)?;
        let lock = lock(&path)?;
        if is_new {
            let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
            sync_folder(&path).and_then(|()| sync_folder(parent)).map_err(failed)?;
        }
        let disk = disk().map_err(failed)?;
        Self::open_on(options, disk, lock)
    }

    fn open_on(mut options: StoreOptions, disk: Arc<dyn Disk>, lock: File) -> Result<Self, OpenError> {
        let begun = Instant::now();
        let path = options.path.clone();
        let failed = |error| OpenError::Io { path: path.clone(), error };
        let refused = |error| OpenError::Store { path: path.clone(), error };
        if !disk.has_direct_io() {
            // Draining would fill the page cache all the same.
            options.spool_bytes = 0;
        }
        let reserves = options.fit(disk.space().map_err(failed)?);
        let properties = Arc::new(read_or_make_properties(&path)?);
        let store_id = properties.store_id;
        let borrowing = Arc::new(Borrowing::open(disk, &path).map_err(failed)?);
        let disk: Arc<dyn Disk> = borrowing.clone();
        check_spool(&*disk, &options)?;
        let (index, is_made_again) = open_index(&options, store_id, &*disk).map_err(refused)?;
        let opened_clean = take_clean_stop(&path).map_err(failed)? && !is_made_again;
        if properties.allows_packs() {
            index.allow_packs();
        }
        let index = Arc::new(index);
        let table = Arc::new(Table::default());
        let position = index.position().map_err(refused)?;
        let index_is_lost = position.is_none() && damaged_index(&path).is_some();
        table.restore(index.partitions().map_err(refused)?);
        let files = index.files().map_err(refused)?;
        let salt_of = |file_id| files.iter().find(|(id, _)| *id == file_id).map(|(_, file)| file.salt);
        let acknowledged_below = match opened_clean || options.cut_damage {
            true => EndMark::read(&path).unwrap_or(0),
            false => EndMark::read_after_crash(&path)?,
        };
        replay(&*disk, &path, &salt_of, acknowledged_below, options.cut_damage, options.on_failure).map_err(refused)?;
        let next_local_id = position.map_or(1, |position| position.next_local_id);
        let mut applier =
            Applier::new(index.clone(), table.clone(), files, next_local_id, disk.clone()).map_err(refused)?;
        if applier.segments().next().is_some() {
            // The properties may have been lost, and made again.
            properties.allow_segments().map_err(failed)?;
        }
        let recovery =
            Recovery::new(&*disk, store_id, &mut applier, opened_clean, index_is_lost, acknowledged_below, &options);
        let recovered = recovery.run(position).map_err(refused)?;
        if recovered.damage.is_none() {
            replay::remove(&*disk, &path).map_err(failed)?;
        }
        let end_mark =
            EndMark::open(&options, &recovered.end, |file_id| applier.salt(file_id), opened_clean).map_err(failed)?;
        index.end_recovery().map_err(refused)?;
        if index_is_lost && recovered.damage.is_none() {
            forget_damaged_index(&path).map_err(failed)?;
        }
        let next_local_id = applier.next_local_id();
        let backlog = Arc::<Backlog>::default();
        let spool = Spool::new(disk.clone(), properties.clone(), backlog.clone(), &options);
        let mut reader = Reader::new(disk.clone(), index.clone(), table.clone(), backlog.clone(), &options);
        let full_files = applier.full_files(recovered.end.file_id);
        reader.first_files = full_files.map(|(file_id, file)| (file_id, file.length_bytes)).collect();
        applier.seeds().for_each(|seed| reader.note_file(seed));
        reader.note_written(recovered.end.file_id, recovered.end.position);
        let shared = Shared::new(options, reserves, index, table, reader, next_local_id, recovered.damage.as_ref());
        let shared = Arc::new(shared);
        shared.note_space(disk.space());
        tracing::info!(
            path = %path.display(),
            clean = opened_clean,
            groups_applied = recovered.groups_applied,
            partitions = shared.table.values().len(),
            took_ms = begun.elapsed().as_millis() as u64,
            "opened the log directory"
        );
        let (for_space, version) = (Arc::downgrade(&shared), properties.clone());
        let on_space = Box::new(move |space: io::Result<Space>| match for_space.upgrade() {
            Some(shared) => {
                // This runs every second anyway. A timer of its own would wake an idle broker more often.
                shared.reader.scans.release(Instant::now());
                // After an error, there are no packs until the next attempt.
                if shared.may_use_newest_format() && version.raise_version().is_ok() {
                    shared.index.allow_packs();
                }
                spare::refill(&shared.path);
                shared.note_space(space)
            }
            None => false,
        });
        let file_manager =
            FileManager::start(disk.clone(), store_id, recovered.next_file_id, reserves, on_space).map_err(refused)?;
        let file_manager = file_manager.removing_after(shared.index.clone());
        if let Some(copy) = shared.index.copy().filter(|_| recovered.damage.is_none()) {
            copy.settle();
            file_manager
                .remove(recovered.leftovers.iter().map(|id| DeadFile { file_id: *id, length_bytes: 0 }).collect());
        }
        let context = MoverContext {
            options: shared.options.clone(),
            index: shared.index.clone(),
            table: shared.table.clone(),
            reader: shared.reader.clone(),
            moves: shared.moves.clone(),
            timers: shared.timers.clone(),
            writer: shared.clone(),
        };
        let mover = Mover::new(context, disk.clone(), store_id, recovered.next_moved_file_id);
        shared.moves.start(move || mover.run()).map_err(failed)?;
        // Before the writer counts, somebody may ask how much space there is for records.
        let current_bytes = recovered.current.as_ref().map_or(0, |current| current.size_bytes);
        shared.note_used_bytes(applier.full_bytes() + current_bytes, applier.trapped_bytes());
        let is_dirty = recovered.groups_applied > 0 || !applier.dirty_partitions.is_empty();
        let start = Start { end: recovered.end, end_mark, current: recovered.current, is_dirty };
        let writer = Writer::new(shared.clone(), applier, file_manager, spool, start);
        let pool = IoPool::new("store-read", shared.options.read_threads);
        // Later the system may give no threads. Reads then share this one.
        pool.start(Box::new(|| {})).map_err(refused)?;
        let write = move || writer.run();
        let writer = std::thread::Builder::new().name("store-writer".into()).spawn(write).map_err(failed)?;
        Ok(DiskStore {
            shared,
            properties,
            borrowing,
            pool,
            writer: Mutex::new(Some(writer)),
            saved_runs: recovered.saved,
            #[cfg(test)]
            backlog,
            _lock: lock,
        })
    }

    /// What this start has cut off behind a lost write, oldest first. A repair also gets what an interrupted one has cut off.
    pub fn saved_runs(&self) -> &[crate::SavedRuns] {
        &self.saved_runs
    }

    /// A repair calls it when it has appended the saved runs that it can keep. Until then, a start opens the store read-only.
    pub fn end_cut(&self) -> Result<(), StoreError> {
        unfinished_cut::remove(&self.shared.path)
    }

    pub(super) fn reader(&self) -> &Reader {
        &self.shared.reader
    }

    /// Whether a checkpoint waits for a sync.
    #[cfg(test)]
    pub(crate) fn index_keeps_changes_back(&self) -> bool {
        self.shared.index.keeps_changes_back()
    }

    #[cfg(test)]
    pub(super) fn backlog(&self) -> Arc<Backlog> {
        self.backlog.clone()
    }

    #[cfg(test)]
    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.shared.reader.disk
    }

    fn stop(&self) {
        self.shared.stop();
        self.shared.moves.stop();
        let writer = self.writer.lock().take();
        if let Some(writer) = writer.filter(|writer| writer.thread().id() != std::thread::current().id()) {
            let _ = writer.join();
        }
        self.shared.moves.join();
        self.pool.stop();
    }
}

impl Drop for DiskStore {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Without the records of a lost spool, new records would get offsets that consumers have read already.
fn check_spool(disk: &dyn Disk, options: &StoreOptions) -> Result<(), OpenError> {
    let failed = |error| OpenError::Io { path: options.path.clone(), error };
    if options.has_other_replicas || !replay::is_lost(disk, &options.path).map_err(failed)? {
        return Ok(());
    }
    if !options.cut_damage {
        return Err(OpenError::lost_spool(&options.path));
    }

    // The replay removes the only sign of the loss, and the repair may be killed after that.
    mark_repaired(&options.path).map_err(failed)
}

fn bytes_of(runs: &[Run]) -> u64 {
    runs.iter().map(|run| run.info.length_bytes).sum()
}

impl StoreStatus for DiskStore {
    fn queued_writes(&self) -> usize {
        self.shared.queued_writes()
    }

    fn headroom_bytes(&self) -> u64 {
        self.shared.headroom_bytes()
    }

    fn reserve_after(&self, bytes: u64) -> Reserve {
        self.shared.reserve_after(bytes)
    }

    fn awaits_space(&self) -> bool {
        self.shared.awaits_space()
    }

    fn restart_helps(&self) -> bool {
        self.shared.restart_helps()
    }

    fn health(&self) -> Health {
        self.shared.health()
    }

    fn stall(&self, limit: Duration) -> Option<Duration> {
        // Failed writes are not counted as ended.
        self.shared.timers.stall(limit).filter(|_| self.shared.read_only().is_none())
    }

    fn path(&self) -> &Path {
        &self.shared.path
    }
}

impl LogStore for DiskStore {
    fn partitions(&self) -> Result<Vec<PartitionRow>, StoreError> {
        let values = self.shared.table.values().into_iter();
        Ok(values
            .map(|(local_id, value)| PartitionRow {
                local_id,
                id: value.id,
                log_start_offset: value.log_start_offset,
                log_end_offset: value.log_end_offset,
                size_bytes: value.size_bytes,
            })
            .collect())
    }

    /// Needs no IO: a partition gets its id only with a `Create`, and recovery applies those in order.
    fn allocate(&self) -> Result<LocalId, StoreError> {
        Ok(self.shared.next_local_id())
    }

    fn submit(&self, write: Write, durability: Durability, done: Done) -> Result<(), StoreError> {
        self.shared.submit(SmallVec::from([write]), durability, done)
    }

    fn queue(&self, write: Write, durability: Durability, done: Done) -> Result<(), StoreError> {
        self.shared.queue(SmallVec::from([write]), durability, done)
    }

    fn write_queued(&self) {
        self.shared.wake_writer();
    }

    fn submit_all(&self, writes: Vec<Write>, durability: Durability, done: Done) -> Result<(), StoreError> {
        self.shared.submit(SmallVec::from_vec(writes), durability, done)
    }

    fn read_cached(&self, request: &ReadRequest) -> Option<Vec<Run>> {
        let runs = self.shared.table.read(request)?;
        let (metrics, bytes) = (&self.shared.options.metrics, bytes_of(&runs));
        metrics.read_from_memory_bytes.increment(bytes);
        metrics.read_ways.memory.increment(bytes);
        Some(runs)
    }

    fn read(&self, request: ReadRequest) -> BoxFuture<Result<Vec<Run>, StoreError>> {
        let shared = self.shared.clone();
        self.pool.run(move || {
            let _running = shared.timers.reads.run();
            let runs = shared.reader.read(&request)?;
            shared.options.metrics.read_from_disk_bytes.increment(bytes_of(&runs));
            Ok(runs)
        })
    }

    fn read_once(&self, request: ReadRequest) -> BoxFuture<Result<Vec<Run>, StoreError>> {
        let shared = self.shared.clone();
        self.pool.run(move || {
            let _running = shared.timers.reads.run();
            let read = shared.reader.read_once(&request);
            read.inspect(|runs| shared.options.metrics.read_from_disk_bytes.increment(bytes_of(runs)))
        })
    }

    fn read_parts(
        &self,
        request: ReadRequest,
        mut select: Box<dyn Select>,
    ) -> BoxFuture<Result<Vec<Piece>, StoreError>> {
        let shared = self.shared.clone();
        self.pool.queue(move || {
            let running = shared.timers.reads.run();
            let read = shared.reader.read_parts(&request, &mut *select);
            drop(running);
            match read {
                Ok((parts, ahead)) => {
                    let bytes = parts.iter().map(|part| part.len() as u64).sum();
                    shared.options.metrics.read_from_disk_bytes.increment(bytes);
                    (Ok(parts), ahead.map(|ahead| move || shared.reader.load_ahead(ahead)))
                }
                Err(error) => (Err(error), None),
            }
        })
    }

    fn read_remains(&self, local_id: LocalId, base_offset: i64) -> BoxFuture<Result<Bytes, StoreError>> {
        let shared = self.shared.clone();
        self.pool.run(move || shared.reader.read_remains(local_id, base_offset))
    }

    fn list_runs(
        &self,
        local_id: LocalId,
        from_offset: i64,
        limit: usize,
    ) -> BoxFuture<Result<Vec<RunInfo>, StoreError>> {
        let shared = self.shared.clone();
        self.pool.run(move || {
            shared.index.wait_for(local_id);
            shared.reader.list_runs(local_id, from_offset, limit)
        })
    }

    fn truncated_bytes(&self, local_id: LocalId, end_offset: i64) -> BoxFuture<Result<u64, StoreError>> {
        let shared = self.shared.clone();
        self.pool.run(move || {
            shared.index.wait_for(local_id);
            shared.reader.truncated_bytes(local_id, end_offset)
        })
    }

    fn find_timestamp(
        &self,
        local_id: LocalId,
        timestamp_ms: i64,
        from_offset: i64,
    ) -> BoxFuture<Result<Option<RunInfo>, StoreError>> {
        let shared = self.shared.clone();
        self.pool.run(move || {
            shared.index.wait_for(local_id);
            shared.reader.find_timestamp(local_id, timestamp_ms, from_offset)
        })
    }

    fn max_timestamp(&self, local_id: LocalId) -> BoxFuture<Result<Option<RunInfo>, StoreError>> {
        let shared = self.shared.clone();
        self.pool.run(move || {
            shared.index.wait_for(local_id);
            shared.reader.max_timestamp(local_id)
        })
    }

    fn retained_from(&self, local_id: LocalId, retention: Retention) -> BoxFuture<Result<i64, StoreError>> {
        let shared = self.shared.clone();
        self.pool.run(move || {
            // The newest runs may be missing in the index. Retention goes over the oldest ones.
            let log_start_offset = shared.table.value(local_id).map_or(0, |value| value.log_start_offset);
            shared.index.wait_for_runs_before(local_id, log_start_offset.saturating_add(1));
            shared.reader.retained_from(local_id, &retention)
        })
    }

    fn state_from(
        &self,
        local_id: LocalId,
        kind: StateKind,
        from_key: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        self.shared.table.value(local_id).ok_or(StoreError::UnknownPartition(local_id))?;
        self.shared.index.state(local_id, kind, from_key, limit)
    }

    fn start_offset(&self, local_id: LocalId) -> i64 {
        self.shared.table.value(local_id).map_or(0, |value| value.log_start_offset)
    }

    fn size_bytes(&self, local_id: LocalId) -> u64 {
        self.shared.table.value(local_id).map_or(0, |value| value.size_bytes)
    }

    fn replace(&self, replacement: Replacement) -> BoxFuture<Result<bool, StoreError>> {
        self.replace_if(replacement, Box::new(|| true))
    }

    fn replace_if(&self, replacement: Replacement, condition: Condition) -> BoxFuture<Result<bool, StoreError>> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.shared.moves.ask(Job::Replace(replacement, condition, sender));
        // A mover that stops drops the sender.
        Box::pin(async move { receiver.await.unwrap_or(Err(StoreError::Closed)) })
    }

    fn sync_replacements(&self) -> BoxFuture<Result<(), StoreError>> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let submitted = self.shared.submit_moved(Moved::Sync(sender));
        Box::pin(async move {
            submitted?;
            // A writer that stops drops the sender.
            receiver.await.map_err(|_| StoreError::Closed)
        })
    }
}

impl StoreSpace for DiskStore {
    fn live_bytes(&self) -> u64 {
        self.shared.live_bytes()
    }

    fn used_bytes(&self) -> u64 {
        self.shared.used_bytes()
    }

    fn trapped_bytes(&self) -> u64 {
        self.shared.trapped_bytes()
    }

    fn borrowers(&self) -> Vec<LocalId> {
        let segments = if self.borrowing.borrows() { self.shared.reader.segments() } else { Vec::new() };
        let mut borrowers: Vec<LocalId> = segments.into_iter().map(|(_, local_id)| local_id).collect();
        borrowers.sort_unstable();
        borrowers.dedup();
        borrowers
    }

    fn borrowed_bytes(&self) -> u64 {
        self.borrowing.bytes()
    }

    fn limit_to(&self, budget_bytes: Option<u64>) -> u64 {
        self.shared.limit_to(budget_bytes)
    }

    fn smallest_budget_bytes(&self) -> u64 {
        SMALLEST_BUDGET_FILE_BYTES
    }

    fn expect_space(&self, comes: bool) {
        self.shared.expect_space(comes);
    }

    fn is_in_demand(&self) -> bool {
        self.shared.is_in_demand()
    }

    fn space(&self) -> Result<Space, StoreError> {
        self.shared.space()
    }
}

impl StoreAdmin for DiskStore {
    fn find_missing(&self) -> BoxFuture<Result<Vec<(LocalId, StoreError)>, StoreError>> {
        let shared = self.shared.clone();
        self.pool.run(move || shared.reader.find_missing())
    }

    fn scrub(&self, from: super::ScrubCursor) -> BoxFuture<Result<super::ScrubStep, StoreError>> {
        let shared = self.shared.clone();
        self.pool.run(move || Ok(super::read::scrub::step(&shared.reader, &shared.timers.reads, from)))
    }

    fn sync_soon(&self) {
        self.shared.sync_soon();
    }

    fn allow_newest_format(&self) {
        self.shared.allow_newest_format();
    }

    fn borrow_segments(&self, logs: &[AdoptedLog]) -> Result<(), StoreError> {
        self.borrow(logs)
    }

    fn check_borrowed(&self) -> Result<(), StoreError> {
        self.check_list()
    }

    fn own_segments(&self) -> Result<(), StoreError> {
        self.own()
    }

    fn written_end(&self) -> Option<super::WrittenEnd> {
        Some(self.shared.reader.written())
    }

    fn close(&self) -> BoxFuture<Result<(), StoreError>> {
        let shared = self.shared.clone();
        match self.shared.close() {
            Some(closed) => Box::pin(async move {
                let _running = shared.timers.syncs.run();
                closed.await.unwrap_or(Err(StoreError::Closed))
            }),
            None => Box::pin(async { Ok(()) }),
        }
    }
}
