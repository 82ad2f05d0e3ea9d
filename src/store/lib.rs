//! The partition store. Keeps runs of record batches, and the state rows that change together with them. Finds them again after any crash.
//!
//! A store knows runs, offsets and rows. It looks into a record batch only in Kafka's segments. Only this room uses record files.
//!
//! ```text
//!             log start offset                       end offset
//!                    |                                   |
//!   [run 0..9] [run 10..11] [run 12..40] [run 41..41] ...|
//!      dead       live: readers get whole runs, even if the start offset lies inside one
//! ```

use ottla_base::{config, metrics, types};

pub mod check;
pub mod continuity;
mod contract;
pub mod dead_runs;
pub mod disk;
mod folder;
mod format;
#[doc(hidden)]
pub mod hot_path;
mod index;
pub mod io;
pub mod offline;
mod options;
mod read;
mod reclaim;
mod recovery;
#[cfg(any(test, feature = "testing"))]
pub mod sim;
pub mod stall;
pub mod telemetry;
mod write;

#[cfg(test)]
pub(crate) mod conformance;

pub use contract::{LogStore, RecordStore, StoreAdmin, StoreSpace, StoreStatus};

// The folders are private, so that the compiler finds unused code. This is what other crates need of them.
pub use format::{dump, loose_file};
pub use index::{PREALLOCATED_BYTES, tells_of_shortage};
pub use io::errors::tells_of_loss;
pub use read::scrub::{ScrubCursor, ScrubStep, SuspectRun};
pub use reclaim::spare;
pub use recovery::salvage::{AtCut, SavedRuns, TRUNCATED};
pub use recovery::{backup, moment};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;

use crate::types::{LeaderEpoch, TopicIdPartition};

/// A partition's number within one log directory. It is never used again, so a re-created topic cannot see old data.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct LocalId(pub u64);

/// What the store knows about a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionRow {
    pub local_id: LocalId,
    pub id: TopicIdPartition,
    /// The first offset that may be read.
    pub log_start_offset: i64,
    /// The offset of the next record.
    pub log_end_offset: i64,
    /// Bytes of live runs, for DescribeLogDirs and retention by size. After a large deletion this falls slowly, because rows are removed in steps.
    pub size_bytes: u64,
}

/// The kind of a state row. The byte is part of the stored key: add new ones, never change old ones.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum StateKind {
    /// Key: producer id; value: epoch and last batches (`log::producers`).
    Producer = 1,
    /// Key: leader epoch; value: its start offset (`log::epochs`).
    LeaderEpoch = 2,
    /// Key: last offset of an aborted transaction; value: producer and first offset.
    AbortedTransaction = 3,
    /// Small values that the room above keeps for the whole partition, for example its high watermark.
    Partition = 4,
}

impl StateKind {
    /// The kind for a stored byte.
    fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(Self::Producer),
            2 => Some(Self::LeaderEpoch),
            3 => Some(Self::AbortedTransaction),
            4 => Some(Self::Partition),
            _ => None,
        }
    }
}

/// The longest key of a [`StateRow`].
pub const STATE_KEY_MAX_BYTES: usize = 64;

/// One row of a partition's state. `Some` stores a value and `None` deletes it, together with the write that has the row. Keys have at most
/// [`STATE_KEY_MAX_BYTES`] and sort as bytes. If a write has several rows with the same key, the last one counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateRow {
    pub kind: StateKind,
    pub key: Bytes,
    pub value: Option<Bytes>,
}

/// Adjacent record batches for the end of a partition. Their headers already have offsets and leader epoch.
#[derive(Clone, Debug)]
pub struct Append {
    pub local_id: LocalId,
    /// Must be the partition's end offset after the last accepted write. With `may_leave_gap` it may be larger.
    pub base_offset: i64,
    pub last_offset: i64,
    pub leader_epoch: LeaderEpoch,
    pub max_timestamp_ms: i64,
    /// One or more whole record batches.
    pub batches: Bytes,
    pub state: Vec<StateRow>,
    /// The partition's leader assigned the offsets, and its log may have gaps from compaction.
    pub may_leave_gap: bool,
    /// The append is accepted even if the disk is nearly full. For committed offsets, so that consumers can continue.
    pub may_use_reserve: bool,
    /// Saves the store from reading these bytes again for its own checksum.
    pub checked_end: Option<CheckedEnd>,
}

/// The CRC-32C of the last bytes of an append. If it is wrong, the stored run counts as damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckedEnd {
    pub length_bytes: usize,
    pub crc: u32,
}

/// A change of the store. It is checked when it is submitted, against all writes accepted before it. So an accepted write fails only if the store becomes
/// read-only, and then everything behind it fails too. Changes of one partition are applied in the order of `submit`. Each takes effect completely or not at
/// all, even after a crash.
#[derive(Clone, Debug)]
pub enum Write {
    /// Creates an empty partition that starts at offset 0. Its `local_id` comes from [`LogStore::allocate`].
    Create {
        local_id: LocalId,
        id: TopicIdPartition,
    },
    Append(Append),
    /// Removes every record from `end_offset` on. It must be the start of a batch. If it lies inside a run, the run stays with a lower last offset, and readers
    /// ignore the batches after [`RunInfo::last_offset`]. If it is below the log start offset, both offsets become `end_offset`. If it is at or above the end
    /// offset, nothing is removed.
    Truncate {
        local_id: LocalId,
        end_offset: i64,
        state: Vec<StateRow>,
    },
    /// Moves the log start offset up, never down. Runs that end below it are dead. If it is above the end offset, the partition becomes empty at that offset. A
    /// follower needs this when it starts again from its leader's log start offset.
    SetLogStart {
        local_id: LocalId,
        log_start_offset: i64,
        state: Vec<StateRow>,
    },
    /// Changes only state rows.
    State {
        local_id: LocalId,
        state: Vec<StateRow>,
    },
    /// Removes the partition with its runs and rows.
    Delete {
        local_id: LocalId,
    },
    /// Changes nothing. With [`Durability::Synced`] it makes all earlier writes durable.
    Barrier,
}

impl Write {
    /// The same change for another partition.
    pub fn at(mut self, place: LocalId) -> Self {
        match &mut self {
            Self::Append(append) => append.local_id = place,
            Self::Create { local_id, .. }
            | Self::Truncate { local_id, .. }
            | Self::SetLogStart { local_id, .. }
            | Self::State { local_id, .. }
            | Self::Delete { local_id } => *local_id = place,
            Self::Barrier => {}
        }
        self
    }
}

/// New content for adjacent runs: what is left of them after compaction, or a copy of damaged ones.
#[derive(Clone, Debug)]
pub struct Replacement {
    pub local_id: LocalId,
    /// The runs as they were when they were read.
    pub replaced: Vec<RunInfo>,
    /// The new runs, in order. They may fill gaps beside the old ones, and may leave gaps. If this is empty, the old runs are removed.
    pub runs: Vec<NewRun>,
    /// State rows that change together with the runs. If a crash brings back the old runs, it brings back the old rows too. A [`Write`] must not change the
    /// same rows.
    pub state: Vec<StateRow>,
}

/// Says whether a [`Replacement`] is still wanted. It must not block.
pub type Condition = Box<dyn Fn() -> bool + Send>;

/// Whole record batches that become one run.
#[derive(Clone, Debug)]
pub struct NewRun {
    pub base_offset: i64,
    pub last_offset: i64,
    pub max_timestamp_ms: i64,
    pub batches: Bytes,
}

/// A file of Kafka with record batches of format 2. Paths lead from the store's folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    pub path: String,
    pub offset_index: Option<String>,
    pub time_index: Option<String>,
    /// The offset in its name.
    pub base_offset: i64,
    /// The last offset of the batch that ends at `length_bytes`. Otherwise the last run counts as damaged.
    pub last_offset: i64,
    pub length_bytes: u64,
    pub max_timestamp_ms: i64,
}

/// The segments of one partition, in order. They share no offsets with its runs, and none ends below its log start.
#[derive(Clone, Debug)]
pub struct AdoptedLog {
    pub local_id: LocalId,
    pub end_offset: i64,
    pub segments: Vec<Segment>,
}

/// When a write counts as done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// The operating system or the device has the data. It survives the end of the process, but not a power failure.
    Written,
    /// The data, and everything submitted before it, is on stable storage. It survives a power failure.
    Synced,
}

/// Called exactly once, in the order of submission, on the store's writer thread. So it must be short and must not block.
pub type Done = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

/// Where a run lies in its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunInfo {
    pub base_offset: i64,
    pub last_offset: i64,
    pub max_timestamp_ms: i64,
    pub length_bytes: u64,
}

impl RunInfo {
    /// Whether it has records, and none has a timestamp.
    pub fn lacks_timestamps(&self) -> bool {
        self.max_timestamp_ms < 0 && self.length_bytes > types::limits::RECORD_BATCH_HEADER_BYTES as u64
    }
}

/// A run with its record batches.
#[derive(Clone, Debug)]
pub struct Run {
    pub info: RunInfo,
    /// Each piece has one or more whole record batches. Together the pieces are the run.
    pub pieces: Vec<Bytes>,
    /// How much memory stays in use while a slice of the pieces exists. At least the length of the run.
    pub pinned_bytes: usize,
}

/// Asks for runs, starting with the one that holds `from_offset`. If `from_offset` lies in a gap, the next run is the first.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    pub local_id: LocalId,
    pub from_offset: i64,
    /// Returns only runs whose base offset is below this.
    pub end_offset: i64,
    /// Returns runs until they have this many bytes. The first run is always complete.
    pub max_bytes: usize,
    /// The limit for reads from disk. If even the first run is longer, the answer is [`StoreError::LongRun`]. The limit does not apply to runs in memory.
    pub most_bytes: usize,
}

/// The wanted part of some batches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cut {
    /// The part, as a range of bytes.
    pub range: Option<Range<usize>>,
    /// Whether nothing after these batches is wanted.
    pub full: bool,
}

/// Decides for one run after the other what a reader wants.
pub trait Select: Send {
    /// Whether neither this run nor anything after it is wanted. Then the store need not read it.
    fn ends_before(&mut self, _run: &RunInfo) -> bool {
        false
    }

    /// Decides by looking at the batches. The error says what is wrong with them.
    fn cut(&mut self, run: &RunInfo, batches: &[u8]) -> Result<Cut, String>;
}

/// Which runs at the beginning of a partition may be deleted. One of the two reasons is enough.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// Runs whose records are all older than this, in milliseconds since 1970.
    pub older_than_ms: Option<i64>,
    /// Runs that are not needed to keep at least this many bytes.
    pub keep_bytes: Option<u64>,
    /// Runs must end below this offset.
    pub end_offset: i64,
    /// Runs whose records have no timestamp count as old if they end below this offset.
    pub untimed_end_offset: i64,
}

impl Retention {
    /// Returns the new log start offset. Goes over the runs from the first live one on; each comes with the number of bytes that are left without it. A run
    /// that compaction has emptied is deleted together with the runs after it.
    pub(crate) fn start<E>(
        &self,
        log_start_offset: i64,
        runs: impl Iterator<Item = Result<(RunInfo, u64), E>>,
    ) -> Result<i64, E> {
        let mut start = log_start_offset;
        for run in runs {
            let (info, left_bytes) = run?;
            let is_old = self.older_than_ms.is_some_and(|limit_ms| match info.max_timestamp_ms {
                ..0 => info.lacks_timestamps() && info.last_offset < self.untimed_end_offset,
                timestamp_ms => timestamp_ms < limit_ms,
            });
            let is_emptied = info.max_timestamp_ms < 0 && !info.lacks_timestamps();
            let is_too_much = self.keep_bytes.is_some_and(|keep_bytes| left_bytes >= keep_bytes);
            if info.last_offset >= self.end_offset || !(is_old || is_too_much || is_emptied) {
                break;
            }
            if is_old || is_too_much {
                start = info.last_offset + 1;
            }
        }
        Ok(start)
    }
}

pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The id of a record file, and the position in it where the log ends.
pub type WrittenEnd = (u64, u64);

/// The state of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    Writable,
    /// Appends are refused until there is space again. Deletions and moves of the log start work.
    LowSpace {
        free_bytes: u64,
        needed_bytes: u64,
    },
    /// A write or sync has failed. Nothing is written until the process starts again.
    ReadOnly {
        reason: String,
    },
}

/// How much is free of the space that producers may not take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reserve {
    /// There is room to copy a record file, and so to free one.
    Enough,
    /// Less than that, but committed offsets are still taken.
    Scarce,
    Exhausted,
}

/// Sizes of the file system that holds the log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    pub total_bytes: u64,
    pub usable_bytes: u64,
}

impl Space {
    const UNLIMITED: Self = Self { total_bytes: u64::MAX, usable_bytes: u64::MAX };
}

#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum StoreError {
    #[error("no partition with local id {0:?} in this store")]
    UnknownPartition(LocalId),
    #[error("{0:?} is a partition of this store already")]
    PartitionExists(LocalId),
    #[error("refused for {local_id:?}: {what}")]
    Refused { local_id: LocalId, what: String },
    #[error("append at offset {got} to {local_id:?}, whose end offset is {expected}")]
    OffsetGap { local_id: LocalId, expected: i64, got: i64 },
    #[error(
        "the log directory is low on space: {free_bytes} bytes free, {needed_bytes} needed before it takes records again (the disk or ottla.disk.budget.bytes is full)"
    )]
    LowSpace { free_bytes: u64, needed_bytes: u64 },
    #[error(
        "the store is read-only since a write failed ({reason}); find the cause, then restart the broker. If that does not help, run `ottla store repair`"
    )]
    ReadOnly { reason: String },
    #[error("damaged record data in {file} at byte {position}: {what}")]
    Damaged { file: String, position: u64, what: String },
    #[error(
        "the records at offsets {} to {} are damaged ({} bytes of {file} at byte {position}): {what}; \"ottla store repair\" removes them",
        run.base_offset, run.last_offset, run.length_bytes
    )]
    BrokenRun { run: RunInfo, file: String, position: u64, what: String },
    /// The bytes may be intact, but this process cannot get them, for example for lack of a permission.
    #[error("cannot read the records at offsets {} to {} from {file}: {what}", run.base_offset, run.last_offset)]
    UnreadableRun { run: RunInfo, file: String, what: String },
    #[error("reading {file}: {what}")]
    Io { file: String, what: String },
    #[error("a run of {length_bytes} bytes where at most {most_bytes} may be read")]
    LongRun { length_bytes: usize, most_bytes: usize },
    #[error("the store is closed")]
    Closed,
    #[error("the log directory {path} is offline since the start: {reason}")]
    Offline { path: String, reason: String },
}
