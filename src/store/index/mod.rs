//! The index: RocksDB without a log of its own. On disk it has the state of our last flush, and never knows more than the synced record files. So everything
//! after that flush can be rebuilt from them.
//!
//! Only [`Index::flush`] may flush it. The memtables are therefore far larger than the changes that the writer collects in them.
//!
//! Before a flush, the record files must be synced, and that can take long on a busy disk. Writes go on meanwhile: [`Index::hold`] keeps their changes out of the
//! flush, and [`Index::release`] adds them afterwards.

pub(super) mod apply;
pub(super) mod copy;
pub(super) mod flush;
mod fresh;
pub(super) mod keys;
mod own_flushes;
mod runs;
mod state;
pub(super) mod table;
pub(super) mod values;

use ahash::HashMap;
use parking_lot::{Condvar, Mutex};
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, ErrorKind, IteratorMode, LogLevel, Options,
    ReadOptions, WriteBatch, WriteOptions,
};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use uuid::Uuid;

use super::folder::note_damaged_index;
use super::{LocalId, StateKind, StateRow, StoreError};
use crate::types::blocking::SlowMutex;
use copy::{AllRead, IndexCopy};
use fresh::{Fresh, Rows};
use keys::{MetaKey, MetaKind, RunKey, StateKey, partition_prefix};
use runs::Edit;
use state::HeldState;
use values::{FileValue, Malformed, PartitionValue, Position, RunValue, encode_deleted};

pub(super) const RUNS: &str = "runs";
pub(super) const STATE: &str = "state";
const FAMILIES: [&str; 3] = ["default", RUNS, STATE];

/// At this size RocksDB would flush on its own. The writer flushes long before.
const MEMTABLE_LIMIT_BYTES: usize = 512 * 1024 * 1024;
/// RocksDB takes memtable memory in steps of this size. They are small so that an idle store needs almost no memory.
const ARENA_BLOCK_BYTES: usize = 64 * 1024;
/// A flush is small, and has rows of all busy partitions. To merge it into a level writes that whole level again. So the first level is small, and levels grow slowly.
const FIRST_LEVEL_BYTES: u64 = 16 * 1024 * 1024;
const LEVEL_GROWTH: f64 = 4.0;

/// RocksDB's logs grow in such steps. Its default of 4 MiB would take all the space that a start has on a full disk.
pub const PREALLOCATED_BYTES: usize = 64 * 1024;

/// About what a run's change takes in a memtable, if it is not packed.
const RUN_EDIT_BYTES: usize = 48;

/// What identifies a state row within its partition.
pub(super) type KindAndKey = (StateKind, Box<[u8]>);

/// The index of one log directory.
pub(super) struct Index {
    /// Its thread uses the database. So it must end first.
    copy: OnceLock<IndexCopy>,
    db: Arc<DB>,
    path: PathBuf,
    write_options: WriteOptions,
    name: String,
    /// Locked during every change of the database, because readers pass these rows on, too. Lock it before `held`.
    fresh: SlowMutex<Fresh>,
    /// `None`: changes are applied at once.
    held: Mutex<Option<Held>>,
    holds: AtomicU64,
    released: Condvar,
    may_pack: AtomicBool,
    is_recovered: AtomicBool,
    background_errors: flush::BackgroundErrors,
    has_unflushed_changes: AtomicBool,
    /// RocksDB's first refusal of a change (`own_flushes.rs`).
    refusal: OnceLock<StoreError>,
}

/// Changes that wait for a flush of earlier ones.
#[derive(Default)]
struct Held {
    /// Differs from one [`Index::hold`] to the next.
    number: u64,
    batches: Vec<Batch>,
    /// The partitions that they change, and from which offset on they change the runs of each; `i64::MAX` if they do not.
    partitions: HashMap<LocalId, i64>,
    state: HeldState,
}

/// Changes that are applied together.
#[derive(Default)]
pub(super) struct Batch {
    inner: WriteBatch,
    /// In their order. They become changes of packs only when RocksDB gets them, because that depends on all earlier changes.
    runs: Vec<Edit>,
    /// Whether all these runs follow the last one of their partition.
    only_appends: bool,
    /// With this batch, RocksDB has all changes of the groups before this position (`own_flushes.rs`).
    pub(super) complete_to: Option<Position>,
}

impl Batch {
    pub(super) fn size_bytes(&self) -> usize {
        self.inner.size_in_bytes() + self.runs.len() * RUN_EDIT_BYTES
    }

    pub(super) fn is_empty(&self) -> bool {
        self.inner.is_empty() && self.runs.is_empty()
    }
}

/// The column families other than the default one.
#[derive(Clone, Copy)]
pub(super) struct Families<'a> {
    runs: &'a ColumnFamily,
    state: &'a ColumnFamily,
}

impl Index {
    /// Opens the index in `path`. Creates it if it does not exist.
    pub(super) fn open(path: &Path, cache_bytes: usize) -> Result<Self, StoreError> {
        let name = path.display().to_string();
        let error = |what: rocksdb::Error| StoreError::Io { file: name.clone(), what: what.to_string() };
        let db = open_database(path, cache_bytes).map_err(error)?;
        let mut write_options = WriteOptions::default();
        write_options.disable_wal(true);
        let (copy, db, path) = (OnceLock::new(), Arc::new(db), path.to_owned());
        Ok(Index {
            copy,
            db,
            path,
            write_options,
            name,
            fresh: SlowMutex::default(),
            held: Mutex::new(None),
            holds: AtomicU64::new(0),
            released: Condvar::new(),
            may_pack: AtomicBool::new(false),
            is_recovered: AtomicBool::new(false),
            background_errors: flush::BackgroundErrors::default(),
            has_unflushed_changes: AtomicBool::new(false),
            refusal: OnceLock::new(),
        })
    }

    /// Begins to keep a copy of everything, from which [`super::recovery::rebuild`] can make the index again. The receiver hears when all rows are read, or what is wrong
    /// with them.
    pub(super) fn keep_copy(&self, log_dir: &Path, store_id: Uuid) -> io::Result<AllRead> {
        let copy = IndexCopy::start(log_dir, store_id, Arc::clone(&self.db))?;
        let all_read = copy.begin();
        let _ = self.copy.set(copy);
        Ok(all_read)
    }

    /// As [`Self::keep_copy`], for an index whose rows agree with each other only after the next checkpoint.
    pub(super) fn keep_copy_from_next_flush(&self, log_dir: &Path, store_id: Uuid) -> io::Result<()> {
        let copy = IndexCopy::start(log_dir, store_id, Arc::clone(&self.db))?;
        copy.begin_at_next_mark();
        let _ = self.copy.set(copy);
        Ok(())
    }

    /// From now on, a value may hold several runs. Older versions cannot read that.
    pub(super) fn allow_packs(&self) {
        self.may_pack.store(true, Ordering::Relaxed);
    }

    pub(super) fn may_pack(&self) -> bool {
        self.may_pack.load(Ordering::Relaxed)
    }

    /// Call this after the recovery. From then on, an append never repeats a run that the index has.
    pub(super) fn end_recovery(&self) -> Result<(), StoreError> {
        self.families_with(Rows::Runs)?;
        self.is_recovered.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub(super) fn copy(&self) -> Option<&IndexCopy> {
        self.copy.get()
    }

    /// Applies changes from a copy.
    pub(super) fn apply_copied(&self, changes: &[u8]) -> Result<(), StoreError> {
        self.write(Batch { inner: WriteBatch::from_data(changes), ..Batch::default() })
    }

    /// How much all rows take on the disk.
    pub(super) fn size_bytes(&self) -> Result<u64, StoreError> {
        let families = self.families()?;
        let property = "rocksdb.live-sst-files-size";
        let sizes = [
            self.db.property_int_value(property),
            self.db.property_int_value_cf(families.runs, property),
            self.db.property_int_value_cf(families.state, property),
        ];
        sizes.into_iter().try_fold(0, |sum, size| Ok(sum + size.map_err(|error| self.failed(error))?.unwrap_or(0)))
    }

    fn failed(&self, error: rocksdb::Error) -> StoreError {
        if error.kind() == ErrorKind::Corruption
            && let Some((log_dir, copy)) = self.path.parent().zip(self.copy.get())
        {
            copy.note_damaged_index();
            note_damaged_index(log_dir, error.as_ref());
        }
        StoreError::Io { file: self.name.clone(), what: error.to_string() }
    }

    fn malformed(&self, error: Malformed) -> StoreError {
        StoreError::Io { file: self.name.clone(), what: error.to_string() }
    }

    pub(super) fn families(&self) -> Result<Families<'_>, StoreError> {
        match (self.db.cf_handle(RUNS), self.db.cf_handle(STATE)) {
            (Some(runs), Some(state)) => Ok(Families { runs, state }),
            _ => Err(StoreError::Io { file: self.name.clone(), what: "a column family is missing".into() }),
        }
    }

    /// Makes the changes visible, all at once. They are durable after the next flush.
    pub(super) fn apply(&self, batch: Batch) -> Result<(), StoreError> {
        let mut fresh = self.fresh.lock();
        self.pass_on(&mut fresh, Rows::All)?;

        // A change that is not logged comes after all groups so far. A recovery must not apply them on top of it.
        fresh.end = batch.complete_to.or(fresh.end);
        self.write_or_hold(Batch { complete_to: fresh.end, ..batch })
    }

    /// Like [`Self::apply`], for the rows of a group of appends that ends at `end`.
    pub(super) fn add(
        &self,
        end: Position,
        rows: impl FnOnce(&mut Fresh) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut fresh = self.fresh.lock();
        rows(&mut fresh)?;
        fresh.end = Some(end);
        fresh.due(self.may_pack()).map_or(Ok(()), |rows| self.pass_on(&mut fresh, rows))
    }

    /// After an error the rows stay, so that the writer gets the error, too.
    fn pass_on(&self, fresh: &mut Fresh, rows: Rows) -> Result<(), StoreError> {
        if fresh.has(rows) {
            self.write_or_hold(fresh.batch(rows, self.families()?))?;
            fresh.forget(rows);
        }
        Ok(())
    }

    /// The column families, after they have got these fresh rows.
    fn families_with(&self, rows: Rows) -> Result<Families<'_>, StoreError> {
        self.pass_on(&mut self.fresh.lock(), rows)?;
        self.families()
    }

    fn write_or_hold(&self, batch: Batch) -> Result<(), StoreError> {
        if let Some(held) = &mut *self.held.lock() {
            held.batches.push(batch);
            return Ok(());
        }
        self.write(batch)
    }

    fn write(&self, Batch { inner: mut batch, runs, only_appends, complete_to }: Batch) -> Result<(), StoreError> {
        // If RocksDB has flushed by itself, a recovery adds runs that are there already. A second pack with them would double them.
        let may_be_there = self.may_pack() && !self.is_recovered.load(Ordering::Relaxed);
        match only_appends && !may_be_there {
            true => self.append_runs(runs, &mut batch)?,
            false => self.edit_runs(runs, &mut batch)?,
        }
        let copied = self.copy.get().and_then(|copy| Some((copy, copy.bytes_of(&batch)?)));
        self.write_with_marker(batch, complete_to)?;
        if let Some((copy, changes)) = copied {
            copy.add(changes);
        }
        Ok(())
    }

    /// Keeps all later changes back until [`Self::release`].
    pub(super) fn hold(&self) {
        debug_assert!(!self.fresh.lock().has(Rows::All), "a checkpoint has passed all rows on");
        let number = self.holds.fetch_add(1, Ordering::Relaxed);
        *self.held.lock() = Some(Held { number, ..Held::default() });
    }

    /// Notes which partitions the next changes concern, and from which offset on they change runs.
    pub(super) fn note_held(&self, changed: impl Iterator<Item = (LocalId, i64)>) {
        if let Some(held) = &mut *self.held.lock() {
            for (local_id, first_offset) in changed {
                let first = held.partitions.entry(local_id).or_insert(i64::MAX);
                *first = (*first).min(first_offset);
            }
        }
    }

    pub(super) fn keeps_changes_back(&self) -> bool {
        self.held.lock().is_some()
    }

    /// Whether changes of this partition are kept back.
    pub(super) fn holds(&self, local_id: LocalId) -> bool {
        self.held.lock().as_ref().is_some_and(|held| held.partitions.contains_key(&local_id))
    }

    /// Whether changes of runs before `offset` are kept back.
    pub(super) fn lacks_runs_before(&self, local_id: LocalId, offset: i64) -> bool {
        let held = self.held.lock();
        held.as_ref().and_then(|held| held.partitions.get(&local_id)).is_some_and(|first| *first < offset)
    }

    /// Applies what was kept back.
    pub(super) fn release(&self) -> Result<(), StoreError> {
        let _fresh = self.fresh.lock();
        let batches = self.held.lock().as_mut().map(|held| std::mem::take(&mut held.batches));
        let applied = batches.into_iter().flatten().try_for_each(|batch| self.write(batch));
        *self.held.lock() = None;
        self.released.notify_all();
        applied
    }

    /// Waits until the index has all changes of this partition. Blocks for up to the time of a sync.
    pub(super) fn wait_for(&self, local_id: LocalId) {
        self.wait_for_runs_before(local_id, i64::MAX);
    }

    /// Like [`Self::wait_for`], but only for changes of runs before `offset`. With [`i64::MAX`] for all changes.
    pub(super) fn wait_for_runs_before(&self, local_id: LocalId, offset: i64) {
        let mut held = self.held.lock();
        // Fast clients change the partition again and again. Only what was kept back at the call counts.
        let Some(number) = held.as_ref().map(|held| held.number) else { return };
        let lacks =
            |held: &Held| held.partitions.get(&local_id).is_some_and(|first| *first < offset || offset == i64::MAX);
        while held.as_ref().is_some_and(|held| held.number == number && lacks(held)) {
            self.released.wait(&mut held);
        }
    }

    pub(super) fn position(&self) -> Result<Option<Position>, StoreError> {
        let found = self.db.get_pinned(MetaKey::Position.encode()).map_err(|error| self.failed(error))?;
        found.map(|bytes| Position::decode(&bytes)).transpose().map_err(|error| self.malformed(error))
    }

    fn meta_rows<T>(
        &self,
        kind: MetaKind,
        decode: impl Fn(MetaKey, &[u8]) -> Result<Option<T>, Malformed>,
    ) -> Result<Vec<T>, StoreError> {
        let (from, to) = MetaKey::range_of(kind);
        let mut read = ReadOptions::default();
        read.set_iterate_range(from.to_vec()..to.to_vec());
        let mut rows = Vec::new();
        for entry in self.db.iterator_opt(IteratorMode::Start, read) {
            let (key, value) = entry.map_err(|error| self.failed(error))?;
            let row = MetaKey::decode(&key).and_then(|key| decode(key, &value));
            rows.extend(row.map_err(|error| self.malformed(error))?);
        }
        Ok(rows)
    }

    pub(super) fn partitions(&self) -> Result<Vec<(LocalId, PartitionValue)>, StoreError> {
        self.meta_rows(MetaKind::Partition, |key, value| match key {
            MetaKey::Partition(local_id) => Ok(Some((local_id, PartitionValue::decode(value)?))),
            _ => Ok(None),
        })
    }

    pub(super) fn file(&self, file_id: u64) -> Result<Option<FileValue>, StoreError> {
        let found = self.db.get_pinned(MetaKey::RecordFile(file_id).encode()).map_err(|error| self.failed(error))?;
        found.map(|bytes| FileValue::decode(&bytes)).transpose().map_err(|error| self.malformed(error))
    }

    pub(super) fn files(&self) -> Result<Vec<(u64, FileValue)>, StoreError> {
        self.meta_rows(MetaKind::RecordFile, |key, value| match key {
            MetaKey::RecordFile(file_id) => Ok(Some((file_id, FileValue::decode(value)?))),
            _ => Ok(None),
        })
    }

    /// Deleted partitions whose rows are not all removed yet.
    pub(super) fn deleted(&self) -> Result<Vec<LocalId>, StoreError> {
        self.meta_rows(MetaKind::Deleted, |key, _| match key {
            MetaKey::Deleted(local_id) => Ok(Some(local_id)),
            _ => Ok(None),
        })
    }

    /// Up to `limit` keys of a partition's state rows, of all kinds.
    pub(super) fn state_keys(&self, local_id: LocalId, limit: usize) -> Result<Vec<KindAndKey>, StoreError> {
        let mut read = ReadOptions::default();
        let end = partition_prefix(LocalId(local_id.0.saturating_add(1)));
        read.set_iterate_range(partition_prefix(local_id).to_vec()..end.to_vec());
        let mut keys = Vec::new();
        for entry in
            self.db.iterator_cf_opt(self.families_with(Rows::All)?.state, read, IteratorMode::Start).take(limit)
        {
            let (key, _) = entry.map_err(|error| self.failed(error))?;
            match key.split_at_checked(keys::STATE_KEY_PREFIX_BYTES) {
                Some((&[.., kind], rest)) if StateKind::from_byte(kind).is_some() => {
                    keys.extend(StateKind::from_byte(kind).map(|kind| (kind, rest.into())));
                }
                _ => return Err(self.malformed(Malformed::key(&key))),
            }
        }
        Ok(keys)
    }
}

impl Families<'_> {
    pub(super) fn put_state(&self, batch: &mut Batch, local_id: LocalId, row: &StateRow) {
        let key = StateKey::new(local_id, row.kind, &row.key);
        match &row.value {
            Some(value) => batch.inner.put_cf(self.state, key, value),
            None => batch.inner.delete_cf(self.state, key),
        }
    }

    pub(super) fn delete_state(&self, batch: &mut Batch, local_id: LocalId, kind: StateKind, key: &[u8]) {
        batch.inner.delete_cf(self.state, StateKey::new(local_id, kind, key));
    }
}

impl Batch {
    pub(super) fn put_run(&mut self, key: RunKey, value: RunValue) {
        self.runs.push((key, Some(value)));
    }

    pub(super) fn delete_run(&mut self, key: RunKey) {
        self.runs.push((key, None));
    }

    pub(super) fn put_position(&mut self, position: &Position) {
        self.inner.put(MetaKey::Position.encode(), position.encode());
    }

    pub(super) fn put_file(&mut self, file_id: u64, value: &FileValue) {
        self.inner.put(MetaKey::RecordFile(file_id).encode(), value.encode());
    }

    pub(super) fn delete_file(&mut self, file_id: u64) {
        self.inner.delete(MetaKey::RecordFile(file_id).encode());
    }

    pub(super) fn put_partition(&mut self, local_id: LocalId, value: &PartitionValue) {
        self.inner.put(MetaKey::Partition(local_id).encode(), value.encode());
    }

    /// Marks the partition as deleted. The applier removes its rows later.
    pub(super) fn delete_partition(&mut self, local_id: LocalId) {
        self.inner.delete(MetaKey::Partition(local_id).encode());
        self.inner.put(MetaKey::Deleted(local_id).encode(), encode_deleted(local_id));
    }

    pub(super) fn forget_deleted(&mut self, local_id: LocalId) {
        self.inner.delete(MetaKey::Deleted(local_id).encode());
    }
}

/// Whether an error of RocksDB says that space, descriptors, memory or threads are short. It has only the system's words
/// for that.
pub fn tells_of_shortage(error: &str) -> bool {
    [
        "No space left on device",
        "Disk quota exceeded",
        "Too many open files",
        "Cannot allocate memory",
        "Resource temporarily unavailable",
    ]
    .iter()
    .any(|words| error.contains(words))
}

/// With `paranoid_checks`, RocksDB takes no writes after a flush that has met a full disk. So they are off, and [`flush`]
/// judges the errors of background work.
fn open_database(path: &Path, cache_bytes: usize) -> Result<DB, rocksdb::Error> {
    let cache = Cache::new_lru_cache(cache_bytes);
    let open = |paranoid_checks| {
        let mut options = database_options()?;
        options.set_paranoid_checks(paranoid_checks);
        let families = [
            ColumnFamilyDescriptor::new("default", family_options(Options::default(), &cache)),
            ColumnFamilyDescriptor::new(RUNS, family_options(options_for_runs()?, &cache)),
            ColumnFamilyDescriptor::new(STATE, family_options(Options::default(), &cache)),
        ];
        DB::open_cf_descriptors(&options, path, families)
    };

    let db = open(false)?;
    if can_open_all_tables(&db) {
        return Ok(db);
    }

    // Only with the checks does RocksDB say which file is missing or damaged.
    drop(db);
    open(true)
}

fn can_open_all_tables(db: &DB) -> bool {
    let mut families = FAMILIES.iter().filter_map(|name| db.cf_handle(name));
    families.all(|family| matches!(db.property_value_cf(family, "rocksdb.aggregated-table-properties"), Ok(Some(_))))
}

fn database_options() -> Result<Options, rocksdb::Error> {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_atomic_flush(true);
    options.set_max_background_jobs(2);
    // If RocksDB cannot create a second one, it deadlocks on its own mutex.
    options.set_max_file_opening_threads(1);
    options.set_skip_stats_update_on_db_open(true);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_max_manifest_file_size(4 * 1024 * 1024);
    options.set_manifest_preallocation_size(PREALLOCATED_BYTES);
    options.set_log_level(LogLevel::Warn);
    options.set_max_log_file_size(1024 * 1024);
    options.set_keep_log_file_num(2);
    // Closing must not flush: the memtables may know more than the synced record files.
    options.get_options_from_string("avoid_flush_during_shutdown=true")
}

/// A new run's row follows the last one of its partition. So RocksDB remembers that place for each partition, and need not search.
fn options_for_runs() -> Result<Options, rocksdb::Error> {
    let prefix_bytes = partition_prefix(LocalId(0)).len();
    Options::default()
        .get_options_from_string(format!("memtable_insert_with_hint_prefix_extractor=fixed:{prefix_bytes}"))
}

fn family_options(mut options: Options, cache: &Cache) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(8 * 1024);
    table.set_format_version(5);
    options.set_block_based_table_factory(&table);
    options.set_compression_type(rocksdb::DBCompressionType::None);
    options.set_write_buffer_size(MEMTABLE_LIMIT_BYTES);
    options.set_arena_block_size(ARENA_BLOCK_BYTES);
    // At this limit RocksDB would wait for a flush that nobody begins.
    options.set_max_write_buffer_number(2 * flush::MOST_FAILED_FLUSHES as i32);
    options.set_max_bytes_for_level_base(FIRST_LEVEL_BYTES);
    options.set_max_bytes_for_level_multiplier(LEVEL_GROWTH);
    options.set_target_file_size_base(FIRST_LEVEL_BYTES);
    options
}
