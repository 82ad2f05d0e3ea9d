//! What the metadata quorum must not lose: Raft's log, vote and markers, and the latest snapshot.
//!
//! It knows nothing about Raft, and does not look into the bytes. A write is atomic. If the caller asks for it, the write is synced before it returns. After
//! the first failed write, nothing more is written until the process starts again, because nobody knows what the disk has. But a write that only
//! lacks space, descriptors or memory waits for them.
//!
//! ```text
//! 'e' + index (u64 BE)      a log entry
//! 'm' + slot (u8)           a marker
//! 's' + chunk (u32 BE)      the snapshot: chunk 0 is its description, the others are its bytes in order
//! 'w' + sequence (u64 BE)   the last write (`gaps.rs`)
//! ```

mod check;
mod gaps;
mod private;
mod sync_mark;
mod torn;

use parking_lot::{Mutex, RwLock};
use rocksdb::{DB, DBRecoveryMode, Direction, ErrorKind, IteratorMode, LogLevel, Options, WriteBatch, WriteOptions};
#[cfg(any(test, feature = "testing"))]
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::watch;

use crate::config::meta_properties::SALVAGE_ADVICE;
use crate::store::Durability;
use crate::store::spare;
use crate::store::stall::StallTimer;
use crate::store::{PREALLOCATED_BYTES, tells_of_loss, tells_of_shortage};
use crate::types::open_files::check_descriptors;
use crate::types::path_ext::PathExt;
pub use check::check;
use torn::{Faults, Found};

const ENTRY: u8 = b'e';
const SLOT: u8 = b'm';
const SNAPSHOT: u8 = b's';

/// A snapshot is stored in chunks of this size. Each must fit well into RocksDB's memtable.
const SNAPSHOT_CHUNK_BYTES: usize = 1024 * 1024;

/// Size of RocksDB's memtable. Until it is full, the data is only in RocksDB's own log. A start reads that log, so it must be small.
const WRITE_BUFFER_BYTES: usize = 4 * 1024 * 1024;

/// What RocksDB needs on the disk for a write, and to open, besides the data.
const WRITE_ROOM_BYTES: u64 = 2 * PREALLOCATED_BYTES as u64;
const OPEN_ROOM_BYTES: u64 = 512 * 1024;
const SHORTAGE_WAIT: Duration = Duration::from_millis(250);

/// Names a small value. The byte is part of the stored key: add new ones, never change old ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum QuorumSlot {
    Vote = 1,
    Committed = 2,
    /// The last log entry that was purged.
    Purged = 3,
    /// The identity of the quorum member that owns this store.
    Member = 4,
    /// Why the member has stopped: its cluster has another quorum. Empty if it has not.
    SecondQuorum = 5,
    /// Exists if the store is from a backup. Empty until the member has compared itself with the others.
    Restored = 6,
    /// When the store's folder was made, by the file system. A copy has another time.
    Birth = 7,
    /// The metadata offset of the backup, if a cluster with a bucket has gone on from it.
    ResumedAt = 8,
    /// The same for any cluster. Schema ids that were given after that offset are forgotten.
    ForgottenAfter = 9,
    /// How far the other nodes have come, as this one has seen it.
    Witnessed = 10,
    /// Not empty from a start whose disk may have gone back, until the member has caught up with a leader.
    Unproven = 11,
    /// The term that the member began when it last compared itself with the others. It has given up earlier promises.
    ComparedIn = 12,
    /// Not empty while the member knows that other voters have joined after the end of its log, and has not compared itself.
    MissedGrowth = 13,
    /// Since which entry the snapshot's voters are the same. 0.2.0 writes snapshots without it.
    VotersSince = 14,
    /// The last entry that a voter from a backup must copy, if it has given up its own log for that of the others.
    CopiesUpTo = 15,
}

/// One change. The changes of a [`QuorumStorage::write`] take effect together, in order.
#[derive(Clone, Debug)]
pub enum QuorumWrite {
    /// Adds an entry, or replaces the one with the same index.
    Append {
        index: u64,
        entry: Vec<u8>,
    },
    /// Removes all entries from this index on.
    TruncateFrom(u64),
    /// Removes all entries up to this index, inclusive.
    PurgeTo(u64),
    Slot(QuorumSlot, Vec<u8>),
    /// Removes all entries, all slots and the snapshot.
    Clear,
    /// Replaces the snapshot.
    Snapshot {
        description: Vec<u8>,
        bytes: Vec<u8>,
    },
}

/// A snapshot and its description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSnapshot {
    pub description: Vec<u8>,
    pub bytes: Vec<u8>,
}

#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum QuorumStoreError {
    #[error("the quorum store in {path} does not open: {what}{}", way_out(what))]
    Open { path: PathBuf, what: String },
    #[error(
        "{file} is damaged at byte {at}, before entries that were written later. If the other controllers have a leader without this one, move the folder {path} to a safe place: this node then gets the metadata from them. If there are no others, restore the folder from a backup. {SALVAGE_ADVICE}"
    )]
    DamagedLog { path: PathBuf, file: PathBuf, at: u64 },
    #[error(
        "the metadata in {path} have lost their newest changes: a file there is missing, short or damaged. Its *.log files are data, so put them back if a cleanup has taken them. If the other controllers have a leader without this one, move the folder to a safe place: this node then gets the metadata from them. Otherwise restore a backup, or rename the file SYNCED there to ACCEPT_LOSS: then older topics, ACLs and retention settings count"
    )]
    LostWrites { path: PathBuf },
    #[error(
        "{path}/SYNCED cannot be read ({what}), so nothing shows whether the metadata have their newest changes. If that error stays, and the other controllers have a leader without this one, move the folder to a safe place: this node then gets the metadata from them. Otherwise rename that file to ACCEPT_LOSS: then the metadata count as a backup, and the node goes on with all that they have"
    )]
    UnreadableMark { path: PathBuf, what: String },
    #[error("reading the quorum store in {path}: {what}{}", way_out(what))]
    Read { path: PathBuf, what: String },
    #[error("writing the quorum store in {path}: {what}")]
    Write { path: PathBuf, what: String },
    #[error("damaged data in the quorum store in {path}: {what}")]
    Damaged { path: PathBuf, what: String },
    #[error("the quorum store in {path} takes no writes since one failed; find the cause, then restart the broker")]
    ReadOnly { path: PathBuf },
}

/// What people can do about this error of RocksDB.
fn way_out(what: &str) -> String {
    let first_step = match what {
        _ if what.contains("Corruption") => "Put back what is missing",
        _ if tells_of_loss(what) => "Check the disk",
        _ => return String::new(),
    };
    format!(
        ". {first_step}. Or, if the other controllers have a leader without this one, move that folder to a safe place: this node then gets the metadata from them. Otherwise restore a backup. {SALVAGE_ADVICE}"
    )
}

/// The store of one quorum member. Every call blocks for as long as the disk needs.
pub trait QuorumStorage: Send + Sync + 'static {
    /// Makes all changes or none.
    fn write(&self, writes: Vec<QuorumWrite>, durability: Durability) -> Result<(), QuorumStoreError>;

    /// Entries with `from <= index < end`, in order. Returns at least one, and more while they fit into `max_bytes`.
    fn entries(&self, from: u64, end: u64, max_bytes: usize) -> Result<Vec<(u64, Vec<u8>)>, QuorumStoreError>;

    /// The entry with the highest index.
    fn last_entry(&self) -> Result<Option<(u64, Vec<u8>)>, QuorumStoreError>;

    fn slot(&self, slot: QuorumSlot) -> Result<Option<Vec<u8>>, QuorumStoreError>;

    fn snapshot(&self) -> Result<Option<StoredSnapshot>, QuorumStoreError>;

    /// Notes that the store is from a backup.
    fn mark_restored(&self) -> Result<(), QuorumStoreError> {
        self.write(vec![QuorumWrite::Slot(QuorumSlot::Restored, Vec::new())], Durability::Synced)
    }

    /// Shows when writes hang.
    fn stall_timer(&self) -> Arc<StallTimer> {
        Arc::default()
    }

    /// Whether writes are slow and need a thread of their own. If not, they run where they are called, as simulations need it.
    fn writes_slowly(&self) -> bool {
        true
    }
}

/// A store that several tasks share. The owner learns when the last task has finished and the store is closed.
pub struct LentStore {
    // The fields are dropped in this order: the store is closed before the receiver learns about it.
    store: Arc<dyn QuorumStorage>,
    _closed: watch::Sender<()>,
}

impl LentStore {
    /// Returns the store, and a receiver whose sender is dropped once the store is closed.
    pub fn new(store: Arc<dyn QuorumStorage>) -> (Arc<Self>, watch::Receiver<()>) {
        let (sender, receiver) = watch::channel(());
        (Arc::new(Self { store, _closed: sender }), receiver)
    }
}

impl QuorumStorage for LentStore {
    fn write(&self, writes: Vec<QuorumWrite>, durability: Durability) -> Result<(), QuorumStoreError> {
        self.store.write(writes, durability)
    }

    fn entries(&self, from: u64, end: u64, max_bytes: usize) -> Result<Vec<(u64, Vec<u8>)>, QuorumStoreError> {
        self.store.entries(from, end, max_bytes)
    }

    fn last_entry(&self) -> Result<Option<(u64, Vec<u8>)>, QuorumStoreError> {
        self.store.last_entry()
    }

    fn slot(&self, slot: QuorumSlot) -> Result<Option<Vec<u8>>, QuorumStoreError> {
        self.store.slot(slot)
    }

    fn snapshot(&self) -> Result<Option<StoredSnapshot>, QuorumStoreError> {
        self.store.snapshot()
    }

    fn writes_slowly(&self) -> bool {
        self.store.writes_slowly()
    }
}

/// A quorum store on disk: a RocksDB of its own, with a synced log.
pub struct DiskQuorumStore {
    /// `None` if it could not be opened again.
    db: RwLock<Option<DB>>,
    path: PathBuf,
    failed: AtomicBool,
    /// RocksDB's sequence number at the last sync of this process, which has begun a new log. Locked during a write.
    synced: Mutex<u64>,
    writes: Arc<StallTimer>,
}

impl DiskQuorumStore {
    /// Opens the store in `path`. Creates it if it does not exist.
    ///
    /// # Errors
    /// When another process uses it, or when its data is damaged. A last write that is incomplete is not damage: nobody was told that it is on disk.
    pub fn open(path: &Path) -> Result<Self, QuorumStoreError> {
        let store = Self {
            db: RwLock::new(Some(spare::open_with_room(path, || Self::open_db(path))?)),
            synced: Mutex::new(0),
            path: path.to_owned(),
            failed: AtomicBool::new(false),
            writes: Arc::default(),
        };

        let accepted = path.join(sync_mark::ACCEPTED);
        let failed =
            |error| QuorumStoreError::Open { path: path.to_owned(), what: format!("{}: {error}", accepted.display()) };
        if accepted.try_is_there().map_err(failed)? {
            store.mark_restored()?;
            std::fs::remove_file(&accepted).map_err(failed)?;
        }
        Ok(store)
    }

    fn open_db(path: &Path) -> Result<DB, QuorumStoreError> {
        let failed = |what: String| QuorumStoreError::Open { path: path.to_owned(), what };
        std::fs::create_dir_all(path).map_err(|error| failed(error.to_string()))?;
        let cut = |faults| match torn::cut(path, faults).map_err(|error| failed(error.to_string()))? {
            Found::Nothing => Ok(false),
            Found::Damage { file, at } => Err(QuorumStoreError::DamagedLog { path: path.to_owned(), file, at }),
            Found::Torn { file, bytes, .. } => {
                let file = file.display();
                tracing::warn!(%file, bytes, "the last write to the quorum's log was incomplete, so it is cut off; nobody was told that it had succeeded");
                Ok(true)
            }
        };

        let synced = sync_mark::read(path).map_err(|error| match error.to_string() {
            what if tells_of_loss(&what) => QuorumStoreError::UnreadableMark { path: path.to_owned(), what },
            what => failed(format!("SYNCED: {what}")),
        })?;
        let check = |sequence: u64| match Some(sequence) < synced {
            true => Err(QuorumStoreError::LostWrites { path: path.to_owned() }),
            false => Ok(()),
        };
        let found = match sync_mark::recoverable(path) {
            // The next step could succeed, and would remove the signs of a gap.
            Err(error) if error.kind() == ErrorKind::IOError && path.join("CURRENT").may_be_there() => {
                return Err(failed(error.into_string()));
            }
            found => found.ok(),
        };
        found.as_ref().map(|found| check(found.last)).transpose()?;

        cut(Faults::BeforeOtherWrites)?;
        if let Some(sequence) = found.and_then(|found| found.gap_after) {
            check(sequence)?;
            gaps::set_later_logs_aside(path).map_err(|error| failed(error.to_string()))?;
        }
        let db = match DB::open(&options(), path) {
            Err(error) if error.kind() == ErrorKind::Corruption && cut(Faults::All)? => DB::open(&options(), path),
            opened => opened,
        };
        let db = db.map_err(|error| failed(error.into_string()))?;
        check(db.latest_sequence_number())?;
        gaps::begin(&db).map_err(|error| failed(error.into_string()))?;

        if let Err(error) = private::keep_private(path) {
            let path = path.display();
            tracing::warn!(%path, %error, "other users of this machine may read the passwords in the metadata: close this folder with `chmod o-rwx`");
        }
        Ok(db)
    }

    /// The directory with the spare space.
    fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    fn with_db<T>(&self, call: impl FnOnce(&DB) -> Result<T, QuorumStoreError>) -> Result<T, QuorumStoreError> {
        match &*self.db.read() {
            Some(db) => call(db),
            None => Err(QuorumStoreError::ReadOnly { path: self.path.clone() }),
        }
    }

    fn write_once(&self, writes: &[QuorumWrite], durability: Durability) -> Result<(), QuorumStoreError> {
        let mut synced = self.synced.lock();
        let mut batch = batch_of(writes, *synced);
        let mut how = WriteOptions::default();
        how.set_sync(durability == Durability::Synced);
        let failed =
            |error: rocksdb::Error| QuorumStoreError::Write { path: self.path.clone(), what: error.into_string() };
        let needed_bytes = batch.size_in_bytes() as u64 + WRITE_ROOM_BYTES;
        let _running = self.writes.run();
        self.with_db(|db| {
            sync_mark::flush_if_log_is_gone(db).map_err(failed)?;
            gaps::link(&mut batch, db);
            spare::lend(self.directory(), needed_bytes, || db.write_opt(batch, &how)).map_err(failed)?;
            if durability == Durability::Synced {
                sync_mark::flush_if_log_is_gone(db).map_err(failed)?;
                *synced = db.latest_sequence_number();
                self.note_sync(*synced);
            }
            Ok(())
        })
    }

    /// An older mark is still true, so a failure does no harm.
    fn note_sync(&self, sequence: u64) {
        if let Err(error) = sync_mark::write(&self.path, sequence) {
            tracing::debug!(%error, "cannot note the last sync of the quorum's log");
        }
    }

    fn wait_for_room(&self) {
        loop {
            std::thread::sleep(SHORTAGE_WAIT);
            let needed_bytes = spare::recovery_bytes(&self.path) + OPEN_ROOM_BYTES;
            spare::release(self.directory(), needed_bytes);
            if spare::has_free(self.directory(), needed_bytes) && check_descriptors(&self.path).is_ok() {
                return;
            }
        }
    }

    /// RocksDB writes nothing after an error. So this waits until the shortage is over, and recovers as a start does.
    fn open_again(&self, wait_for_room: impl Fn()) -> Result<(), QuorumStoreError> {
        // If the logs cannot be copied or put back, the opening still notices their loss.
        let wait_and_keep_logs = || {
            let logs = sync_mark::LogCopies::read(&self.path).unwrap_or_default();
            wait_for_room();
            while logs.put_back().is_err_and(|error| tells_of_shortage(&error.to_string())) {
                wait_for_room();
            }
        };

        wait_and_keep_logs();
        let mut db = self.db.write();
        *db = None;
        loop {
            match Self::open_db(&self.path) {
                Err(QuorumStoreError::Open { what, .. }) if tells_of_shortage(&what) => wait_and_keep_logs(),
                opened => return opened.map(|opened| *db = Some(opened)),
            }
        }
    }

    /// Marks the store as restored if its folder is a copy, made by any program: the original may have gone on. Returns whether it is one. A file system that
    /// does not say when a folder was made hides that, and so does a snapshot of the whole disk.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn notice_copy(&self) -> Result<bool, QuorumStoreError> {
        let unreadable =
            |error: std::io::Error| QuorumStoreError::Read { path: self.path.clone(), what: error.to_string() };
        let made = std::fs::metadata(&self.path).map_err(unreadable)?.created().ok();
        let Some(made) = made.and_then(|made| made.duration_since(UNIX_EPOCH).ok()) else { return Ok(false) };
        let birth = made.as_nanos().to_be_bytes().to_vec();
        let is_copy = match self.slot(QuorumSlot::Birth)? {
            Some(known) if known == birth => return Ok(false),
            known => known.is_some(),
        };
        if is_copy {
            self.mark_restored()?;
        }
        // If a crash takes this back, the next start does the same.
        self.write(vec![QuorumWrite::Slot(QuorumSlot::Birth, birth)], Durability::Written).map(|()| is_copy)
    }

    fn read_error(&self, error: rocksdb::Error) -> QuorumStoreError {
        QuorumStoreError::Read { path: self.path.clone(), what: error.into_string() }
    }

    fn damaged(&self, what: impl Into<String>) -> QuorumStoreError {
        QuorumStoreError::Damaged { path: self.path.clone(), what: what.into() }
    }

    fn index_of(&self, key: &[u8]) -> Result<u64, QuorumStoreError> {
        key.get(1..)
            .and_then(|rest| rest.try_into().ok())
            .map(u64::from_be_bytes)
            .ok_or_else(|| self.damaged("a log entry's key is not 9 bytes long"))
    }
}

impl Drop for DiskQuorumStore {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.db.get_mut().as_ref().map(sync_mark::flush_if_log_is_gone) {
            tracing::warn!(path = %self.path.display(), %error, "the quorum's log is gone, and its entries cannot be saved");
        }

        let synced = *self.synced.get_mut();
        if synced > 0 {
            self.note_sync(synced);
        }
    }
}

fn options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_write_buffer_size(WRITE_BUFFER_BYTES);
    options.set_max_open_files(64);
    options.set_max_file_opening_threads(1);
    options.set_manifest_preallocation_size(PREALLOCATED_BYTES);
    // With one column family, this only limits the steps in which the log grows.
    options.set_max_total_wal_size(PREALLOCATED_BYTES as u64);
    options.set_max_background_jobs(1);
    options.set_keep_log_file_num(1);
    options.set_log_level(LogLevel::Warn);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_skip_stats_update_on_db_open(true);
    options.set_avoid_unnecessary_blocking_io(true);
    // Damage in the middle of the log means that synced data is lost. Then the start must fail: a member that forgets its vote could vote twice.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options
}

fn entry_key(index: u64) -> [u8; 9] {
    let mut key = [ENTRY; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

fn chunk_key(chunk: u32) -> [u8; 5] {
    let mut key = [SNAPSHOT; 5];
    key[1..].copy_from_slice(&chunk.to_be_bytes());
    key
}

fn batch_of(writes: &[QuorumWrite], synced: u64) -> WriteBatch {
    let mut batch = WriteBatch::default();
    // Only `torn.rs` reads this. RocksDB skips it, so older versions do too.
    batch.put_log_data(synced.to_le_bytes());
    for write in writes {
        match write {
            QuorumWrite::Append { index, entry } => batch.put(entry_key(*index), entry),
            QuorumWrite::TruncateFrom(index) => batch.delete_range(entry_key(*index), entry_key(u64::MAX)),
            QuorumWrite::PurgeTo(index) => batch.delete_range(entry_key(0), entry_key(index.saturating_add(1))),
            QuorumWrite::Clear => batch.delete_range([u8::MIN], [u8::MAX]),
            QuorumWrite::Slot(slot, value) => batch.put([SLOT, *slot as u8], value),
            QuorumWrite::Snapshot { description, bytes } => {
                batch.delete_range(chunk_key(0), chunk_key(u32::MAX));
                batch.put(chunk_key(0), description);
                for (number, chunk) in (1..).zip(bytes.chunks(SNAPSHOT_CHUNK_BYTES)) {
                    batch.put(chunk_key(number), chunk);
                }
            }
        }
    }
    batch
}

impl QuorumStorage for DiskQuorumStore {
    fn stall_timer(&self) -> Arc<StallTimer> {
        Arc::clone(&self.writes)
    }

    fn write(&self, writes: Vec<QuorumWrite>, durability: Durability) -> Result<(), QuorumStoreError> {
        if self.failed.load(Ordering::Acquire) {
            return Err(QuorumStoreError::ReadOnly { path: self.path.clone() });
        }
        let mut is_told = false;
        let written = loop {
            match self.write_once(&writes, durability) {
                // The write may be in the log already. To make it twice changes nothing.
                Err(QuorumStoreError::Write { what, .. }) if tells_of_shortage(&what) => {
                    if !std::mem::replace(&mut is_told, true) {
                        tracing::warn!(path = %self.path.display(), error = what, "changes of the metadata wait until there are disk space, file descriptors and memory again");
                    }
                    if let Err(error) = self.open_again(|| self.wait_for_room()) {
                        break Err(error);
                    }
                }
                written => break written,
            }
        };
        written.inspect_err(|_| self.failed.store(true, Ordering::Release))
    }

    fn entries(&self, from: u64, end: u64, max_bytes: usize) -> Result<Vec<(u64, Vec<u8>)>, QuorumStoreError> {
        self.with_db(|db| {
            let start = entry_key(from);
            let mut entries = Vec::new();
            let mut bytes = 0;
            for row in db.iterator(IteratorMode::From(&start, Direction::Forward)) {
                let (key, value) = row.map_err(|error| self.read_error(error))?;
                if key.first() != Some(&ENTRY) {
                    break;
                }
                let index = self.index_of(&key)?;
                bytes += value.len();
                if index >= end || (bytes > max_bytes && !entries.is_empty()) {
                    break;
                }
                entries.push((index, value.into_vec()));
            }
            Ok(entries)
        })
    }

    fn last_entry(&self) -> Result<Option<(u64, Vec<u8>)>, QuorumStoreError> {
        self.with_db(|db| {
            let end = entry_key(u64::MAX);
            match db.iterator(IteratorMode::From(&end, Direction::Reverse)).next() {
                None => Ok(None),
                Some(row) => {
                    let (key, value) = row.map_err(|error| self.read_error(error))?;
                    if key.first() == Some(&ENTRY) {
                        Ok(Some((self.index_of(&key)?, value.into_vec())))
                    } else {
                        Ok(None)
                    }
                }
            }
        })
    }

    fn slot(&self, slot: QuorumSlot) -> Result<Option<Vec<u8>>, QuorumStoreError> {
        self.with_db(|db| db.get([SLOT, slot as u8]).map_err(|error| self.read_error(error)))
    }

    fn snapshot(&self) -> Result<Option<StoredSnapshot>, QuorumStoreError> {
        self.with_db(|db| {
            let start = chunk_key(0);
            let mut snapshot: Option<StoredSnapshot> = None;
            for row in db.iterator(IteratorMode::From(&start, Direction::Forward)) {
                let (key, value) = row.map_err(|error| self.read_error(error))?;
                if key.first() != Some(&SNAPSHOT) {
                    break;
                }
                match &mut snapshot {
                    None if *key == start => {
                        snapshot = Some(StoredSnapshot { description: value.into_vec(), bytes: Vec::new() });
                    }
                    None => return Err(self.damaged("a snapshot without its description")),
                    Some(snapshot) => snapshot.bytes.extend_from_slice(&value),
                }
            }
            Ok(snapshot)
        })
    }
}

/// In memory, for tests and simulations.
#[cfg(any(test, feature = "testing"))]
#[derive(Default)]
pub struct MemoryQuorumStore {
    state: Mutex<MemoryState>,
}

#[cfg(any(test, feature = "testing"))]
#[derive(Clone, Default)]
struct MemoryState {
    entries: BTreeMap<u64, Vec<u8>>,
    slots: BTreeMap<QuorumSlot, Vec<u8>>,
    snapshot: Option<StoredSnapshot>,
}

#[cfg(any(test, feature = "testing"))]
impl MemoryQuorumStore {
    /// As if the machine was copied.
    pub fn copy(&self) -> Self {
        Self { state: Mutex::new(self.state.lock().clone()) }
    }
}

#[cfg(any(test, feature = "testing"))]
impl QuorumStorage for MemoryQuorumStore {
    fn write(&self, writes: Vec<QuorumWrite>, _: Durability) -> Result<(), QuorumStoreError> {
        let mut state = self.state.lock();
        for write in writes {
            match write {
                QuorumWrite::Append { index, entry } => {
                    state.entries.insert(index, entry);
                }
                QuorumWrite::TruncateFrom(index) => {
                    state.entries.split_off(&index);
                }
                QuorumWrite::PurgeTo(index) => {
                    state.entries = state.entries.split_off(&index.saturating_add(1));
                }
                QuorumWrite::Clear => *state = MemoryState::default(),
                QuorumWrite::Slot(slot, value) => {
                    state.slots.insert(slot, value);
                }
                QuorumWrite::Snapshot { description, bytes } => {
                    state.snapshot = Some(StoredSnapshot { description, bytes });
                }
            }
        }
        Ok(())
    }

    fn entries(&self, from: u64, end: u64, max_bytes: usize) -> Result<Vec<(u64, Vec<u8>)>, QuorumStoreError> {
        if from >= end {
            return Ok(Vec::new());
        }
        let state = self.state.lock();
        let (mut bytes, mut taken) = (0, 0);
        let fits = |(_, entry): &(&u64, &Vec<u8>)| {
            bytes += entry.len();
            taken += 1;
            bytes <= max_bytes || taken == 1
        };
        Ok(state.entries.range(from..end).take_while(fits).map(|(index, entry)| (*index, entry.clone())).collect())
    }

    fn last_entry(&self) -> Result<Option<(u64, Vec<u8>)>, QuorumStoreError> {
        Ok(self.state.lock().entries.last_key_value().map(|(index, entry)| (*index, entry.clone())))
    }

    fn slot(&self, slot: QuorumSlot) -> Result<Option<Vec<u8>>, QuorumStoreError> {
        Ok(self.state.lock().slots.get(&slot).cloned())
    }

    fn snapshot(&self) -> Result<Option<StoredSnapshot>, QuorumStoreError> {
        Ok(self.state.lock().snapshot.clone())
    }

    fn writes_slowly(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conformance(open: &dyn Fn() -> Box<dyn QuorumStorage>, keeps: bool) {
        let store = open();
        assert_eq!(store.last_entry().unwrap(), None);
        assert_eq!(store.snapshot().unwrap(), None);
        let append = |index: u64| QuorumWrite::Append { index, entry: index.to_string().into_bytes() };
        store.write((0..300).map(append).collect(), Durability::Synced).unwrap();
        store.write(vec![QuorumWrite::TruncateFrom(290), append(290)], Durability::Synced).unwrap();
        store
            .write(
                vec![QuorumWrite::PurgeTo(9), QuorumWrite::Slot(QuorumSlot::Purged, b"nine".to_vec())],
                Durability::Synced,
            )
            .unwrap();
        let large = StoredSnapshot { description: b"large".to_vec(), bytes: vec![7; 3 * SNAPSHOT_CHUNK_BYTES + 1] };
        let small = StoredSnapshot { description: b"small".to_vec(), bytes: vec![8; 5] };
        for snapshot in [large, small.clone()] {
            let StoredSnapshot { description, bytes } = snapshot.clone();
            store.write(vec![QuorumWrite::Snapshot { description, bytes }], Durability::Synced).unwrap();
            assert_eq!(store.snapshot().unwrap(), Some(snapshot));
        }
        let store = if keeps {
            drop(store);
            open()
        } else {
            store
        };
        assert_eq!(store.snapshot().unwrap(), Some(small));
        assert_eq!(store.last_entry().unwrap(), Some((290, b"290".to_vec())));
        assert_eq!(store.slot(QuorumSlot::Purged).unwrap(), Some(b"nine".to_vec()));
        assert_eq!(store.slot(QuorumSlot::Vote).unwrap(), None);
        let all = store.entries(0, u64::MAX, usize::MAX).unwrap();
        assert_eq!(all.first(), Some(&(10, b"10".to_vec())));
        assert_eq!(all.len(), 281);
        assert_eq!(store.entries(20, 22, usize::MAX).unwrap(), vec![(20, b"20".to_vec()), (21, b"21".to_vec())]);
        assert_eq!(store.entries(22, 22, usize::MAX).unwrap(), vec![]);
        assert_eq!(store.entries(20, 40, 0).unwrap(), vec![(20, b"20".to_vec())], "at least one");
        assert_eq!(store.entries(20, 40, 5).unwrap().len(), 2);
        store.write(vec![QuorumWrite::Clear], Durability::Synced).unwrap();
        store.mark_restored().unwrap();
        assert_eq!((store.last_entry().unwrap(), store.snapshot().unwrap()), (None, None));
        assert_eq!(store.slot(QuorumSlot::Purged).unwrap(), None);
        assert_eq!(store.slot(QuorumSlot::Restored).unwrap(), Some(Vec::new()));
    }

    #[test]
    fn memory_conforms() {
        conformance(&|| Box::new(MemoryQuorumStore::default()), false);
    }

    #[test]
    fn disk_conforms_and_keeps() {
        let folder = tempfile::tempdir().unwrap();
        conformance(&|| Box::new(DiskQuorumStore::open(folder.path()).unwrap()), true);
    }

    #[test]
    fn a_copy_of_the_folder_counts_as_restored() {
        let folder = tempfile::tempdir().unwrap();
        let [original, moved, copy] = ["original", "moved", "copy"].map(|name| folder.path().join(name));
        let is_copy = |path: &Path| DiskQuorumStore::open(path).unwrap().notice_copy().unwrap();
        assert!(!is_copy(&original));
        std::fs::rename(&original, &moved).unwrap();
        assert!(!is_copy(&moved));
        // The file system's clock is coarse.
        std::thread::sleep(std::time::Duration::from_millis(20));
        assert!(std::process::Command::new("cp").arg("-a").args([&moved, &copy]).status().unwrap().success());
        let has_times = std::fs::metadata(&copy).unwrap().created().is_ok();
        assert_eq!([is_copy(&copy), is_copy(&copy)], [has_times, false]);
        assert_eq!(DiskQuorumStore::open(&copy).unwrap().slot(QuorumSlot::Restored).unwrap().is_some(), has_times);
    }

    #[test]
    fn a_second_opener_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let _first = DiskQuorumStore::open(folder.path()).unwrap();
        assert!(matches!(DiskQuorumStore::open(folder.path()), Err(QuorumStoreError::Open { .. })));
    }
}
