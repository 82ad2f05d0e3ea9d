//! The settings of a store.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::Space;
use super::telemetry::StoreMetrics;
use super::write::backlog::DiskBacklog;
use crate::types::limits::RUN_TARGET_BYTES;

#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// The log directory. It is created if it does not exist. Its parent must exist.
    pub path: PathBuf,
    /// Whether [`Durability::Synced`] really syncs. If not, a power failure can lose acknowledged writes.
    pub sync: bool,
    /// Whether record files are written and scanned with direct IO, if the file system supports it.
    pub direct_io: bool,
    /// Memory for the newest runs.
    pub cache_bytes: usize,
    /// After a moment, only so much of it stays in memory.
    pub resting_cache_bytes: usize,
    /// Size of RocksDB's block cache.
    pub index_cache_bytes: usize,
    /// Size of the largest record file. Small stores have smaller ones.
    pub record_file_bytes: u64,
    /// With less free space than this, records are refused. `None`: depends on the sizes of a record file and of the disk.
    pub free_space_floor_bytes: Option<u64>,
    /// Size of the ballast, a file that is removed when the disk is full, so that there is room to delete something. `None`: depends on the size of the disk.
    pub ballast_bytes: Option<u64>,
    /// Stores on the same file system must share it.
    pub disk_backlog: DiskBacklog,
    /// How often the index is flushed; up to twice this time while the store is busy.
    pub flush_interval: Duration,
    /// The index is also flushed after this many bytes of records. This limits how much a start after a crash must read.
    pub flush_bytes: u64,
    /// But fast clients get one flush in this time, not more: each costs several syncs.
    pub flush_pause: Duration,
    /// A checkpoint needs all writes on stable storage. The helper thread syncs them in steps of at least this size, so that the writer has to wait only for
    /// the last one.
    pub sync_step_bytes: u64,
    /// The shortest time between two such steps.
    pub sync_pause: Duration,
    /// A record file without live runs is deleted after this time at the latest, even if nothing is written.
    pub dead_file_wait: Duration,
    /// Write groups of at least this size go to the device directly, if they need no sync.
    pub large_group_bytes: usize,
    /// The largest size of the spool. A spool that is in use keeps as much memory for its groups.
    pub spool_bytes: u64,
    /// With less traffic that needs no sync, there is no spool.
    pub spool_from_bytes_per_s: u64,
    /// How many dead bytes may stay in record files, in addition to an eighth of the live ones. `None`: half a record file.
    pub spare_waste_bytes: Option<u64>,
    /// Moved runs of one partition are joined up to this length. Few long runs are faster to find and to read than many short ones.
    pub joined_run_bytes: usize,
    /// The mover collects short runs in so much memory before it sorts and copies them.
    pub move_round_bytes: usize,
    /// Whether to delete everything that follows damaged writes, so that the store can be written again. If not, a damaged store opens read-only.
    pub cut_damage: bool,
    /// Whether that also deletes intact runs which cannot be saved first.
    pub cut_unsaved: bool,
    /// Whether it is proven that only the last process has died, and neither its machine nor its disk.
    pub has_kept_writes: bool,
    /// Whether to open although the spool or other records are gone, because other brokers can have them.
    pub has_other_replicas: bool,
    /// A device that reads so fast can do it again for a second consumer, and needs no help from the page cache. A slower one is needed for writes.
    pub fast_read_bytes_per_s: u64,
    /// The most memory for scans of old records.
    pub scan_bytes: usize,
    /// A scan reads so much of a file at once. Whole blocks.
    pub scan_chunk_bytes: usize,
    /// Threads for reads from disk.
    pub read_threads: usize,
    /// Called with the log directory when a write to it has failed or its spool is lost, before anybody hears of that. Must not wait for the disk.
    pub on_failure: fn(&Path),
    pub metrics: StoreMetrics,
}

impl StoreOptions {
    pub fn new(path: &Path) -> Self {
        StoreOptions {
            path: path.to_owned(),
            sync: true,
            direct_io: true,
            cache_bytes: 64 * 1024 * 1024,
            resting_cache_bytes: usize::MAX,
            index_cache_bytes: 8 * 1024 * 1024,
            record_file_bytes: 256 * 1024 * 1024,
            free_space_floor_bytes: None,
            ballast_bytes: None,
            disk_backlog: DiskBacklog::default(),
            flush_interval: Duration::from_secs(60),
            flush_bytes: 64 * 1024 * 1024,
            flush_pause: Duration::ZERO,
            sync_pause: Duration::ZERO,
            sync_step_bytes: 1024 * 1024,
            dead_file_wait: Duration::from_secs(1),
            large_group_bytes: 256 * 1024,
            spool_bytes: 128 * 1024 * 1024,
            spool_from_bytes_per_s: 1024 * 1024,
            spare_waste_bytes: None,
            joined_run_bytes: RUN_TARGET_BYTES,
            move_round_bytes: 32 * 1024 * 1024,
            cut_damage: false,
            cut_unsaved: false,
            has_kept_writes: false,
            has_other_replicas: false,
            fast_read_bytes_per_s: 400_000_000,
            scan_bytes: 128 * 1024 * 1024,
            scan_chunk_bytes: 2 * 1024 * 1024,
            read_threads: 4,
            on_failure: |_| {},
            metrics: StoreMetrics::default(),
        }
    }

    /// Whether a person has given up what is lost, or other brokers can bring it back.
    pub(crate) fn may_lose_records(&self) -> bool {
        self.cut_damage || self.has_other_replicas
    }

    /// With pauses between flushes and between syncs in the background. Without them, only the number of bytes decides.
    pub fn paced(self) -> Self {
        StoreOptions { flush_pause: Duration::from_secs(1), sync_pause: Duration::from_millis(50), ..self }
    }

    /// Adapts the sizes to a disk: record files must be small compared to it, and there must be room for the files in use and for the index.
    pub(super) fn fit(&mut self, space: Space) -> Reserves {
        const MIB: u64 = 1024 * 1024;
        self.record_file_bytes = self.record_file_bytes.min((space.total_bytes / 64).max(MIB));
        self.spool_bytes = self.spool_bytes.min(space.total_bytes / 128);
        let floor_bytes = 2 * self.record_file_bytes + (64 * MIB).min(space.total_bytes / 16);
        Reserves {
            floor_bytes: self.free_space_floor_bytes.unwrap_or(floor_bytes),
            ballast_bytes: self.ballast_bytes.unwrap_or((space.total_bytes / 256).clamp(MIB, 16 * MIB)),
        }
    }
}

/// Space that records must not take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reserves {
    pub floor_bytes: u64,
    pub ballast_bytes: u64,
}
