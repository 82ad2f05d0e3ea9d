//! Keeps the last part of a log directory free for ordinary writes.
//!
//! Two things can fill a disk at the cost of other topics: a reassignment, and records that cannot go to the bucket.
//! Both are stopped before the disk is full. They are checked at each write, because they can be faster than the disk
//! budget (`node/disk_budget.rs`), which only says here how much space there is.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use thiserror::Error;
use tokio::time::Instant;

use super::archiving::Work;
use super::gathered::Gathered;
use super::{Partition, ReplicaManager};
use crate::cluster::MetadataImage;
use crate::store::{Health, RecordStore, StoreError};
use crate::types::topic_name::is_internal;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

/// Above this share of the space, records that the bucket has are evicted.
pub const EVICTION_PERCENT: u64 = 80;
/// Above this one, a topic whose records do not leave for the bucket takes no more.
const TAIL_PERCENT: u64 = 83;
/// Above this one, a follower copies neither such records nor a new replica.
const COPY_PERCENT: u64 = 90;
// What is held back waits for evictions. And with equal disks, the leader stops before its followers.
const _: () = assert!(EVICTION_PERCENT < TAIL_PERCENT && TAIL_PERCENT < COPY_PERCENT);

/// A smaller log is never held back, because it may be too short for an upload.
const LEAST_HELD_BYTES: u64 = 32 * 1024;

/// A follower with a full disk asks the leader to delete the records before `offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeletionRequest {
    pub follower: BrokerId,
    pub id: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    pub offset: i64,
}

/// Why a partition's records do not leave the disk for the bucket.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum TailCause {
    #[error("an open transaction holds back the uploads from offset {first_offset} on")]
    OpenTransaction { first_offset: i64 },
    #[error("damaged records at offset {offset} hold back the uploads")]
    Damage { offset: i64 },
    #[error("the bucket has lost an object, so the disk keeps its copy")]
    LostObject,
    #[error("uploads fail")]
    UploadsFail,
    #[error("the bucket cannot be used")]
    NoBucket,
    #[error("they come faster than the bucket takes and confirms them")]
    Slow,
}

pub struct DirectorySpace {
    pub store: Arc<dyn RecordStore>,
    /// The space for records that this directory has, or shares with others. 0 until it is known.
    capacity_bytes: AtomicU64,
    /// What those others use of it.
    others_bytes: AtomicU64,
    copied_bytes: AtomicU64,
    is_nearly_full: AtomicBool,
    vacated_at: Mutex<Option<Instant>>,
}

impl DirectorySpace {
    pub fn note_capacity(&self, capacity_bytes: u64, others_bytes: u64) {
        self.capacity_bytes.store(capacity_bytes, Ordering::Relaxed);
        self.others_bytes.store(others_bytes, Ordering::Relaxed);
    }

    /// Whether new partitions should go elsewhere.
    pub fn is_nearly_full(&self) -> bool {
        self.is_nearly_full.load(Ordering::Relaxed)
    }

    pub fn set_nearly_full(&self, is_nearly_full: bool) {
        self.is_nearly_full.store(is_nearly_full, Ordering::Relaxed);
    }

    /// When a person last moved a replica away from here, perhaps to retire the disk.
    pub fn vacated_at(&self) -> Option<Instant> {
        *self.vacated_at.lock()
    }

    pub fn set_vacated(&self, is_vacated: bool) {
        *self.vacated_at.lock() = is_vacated.then(Instant::now);
    }

    /// Counts records that came by a move or while a replica caught up. Nothing is deleted to make room for them.
    pub(super) fn count_copied(&self, bytes: u64) {
        self.copied_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn take_copied_bytes(&self) -> u64 {
        self.copied_bytes.swap(0, Ordering::Relaxed)
    }

    /// How many more bytes fit before this share of the space is used.
    pub fn room_bytes_below(&self, percent: u64) -> u64 {
        let live_bytes = self.store.live_bytes() + self.others_bytes.load(Ordering::Relaxed);
        (self.capacity_bytes.load(Ordering::Relaxed) / 100 * percent).saturating_sub(live_bytes)
    }

    /// Whether it is so full that it takes no new replicas, or no records at all.
    pub fn needs_room(&self) -> bool {
        self.free_bytes_above(COPY_PERCENT).is_some() || matches!(self.store.health(), Health::LowSpace { .. })
    }

    /// The free bytes, if more than this share of the space is used.
    fn free_bytes_above(&self, percent: u64) -> Option<u64> {
        let capacity_bytes = self.capacity_bytes.load(Ordering::Relaxed);
        if capacity_bytes == 0 {
            return None;
        }

        let live_bytes = self.store.live_bytes() + self.others_bytes.load(Ordering::Relaxed);
        (live_bytes > capacity_bytes / 100 * percent).then(|| capacity_bytes.saturating_sub(live_bytes))
    }
}

pub struct DiskSpace {
    /// In the order of the stores.
    pub directories: Vec<Arc<DirectorySpace>>,
    pub deletion_requests: Gathered<DeletionRequest>,
}

impl DiskSpace {
    pub(super) fn new(stores: &[Arc<dyn RecordStore>]) -> Self {
        let directory = |store: &Arc<dyn RecordStore>| DirectorySpace {
            store: Arc::clone(store),
            capacity_bytes: AtomicU64::new(0),
            others_bytes: AtomicU64::new(0),
            copied_bytes: AtomicU64::new(0),
            is_nearly_full: AtomicBool::new(false),
            vacated_at: Mutex::default(),
        };
        let directories = stores.iter().map(directory).map(Arc::new).collect();
        Self { directories, deletion_requests: Gathered::default() }
    }

    pub fn directory_of(&self, partition: &Partition) -> Option<&Arc<DirectorySpace>> {
        self.directories.iter().find(|directory| partition.log().is_in(&directory.store))
    }

    /// False if no partition is held back.
    pub fn may_hold_back(&self) -> bool {
        self.directories.iter().any(|directory| directory.free_bytes_above(TAIL_PERCENT).is_some())
    }
}

impl ReplicaManager {
    /// What keeps this partition's records from the bucket, as far as this broker knows.
    pub fn tail_cause(&self, partition: &Partition) -> TailCause {
        let archiving = self.archiving();
        let first_offset = partition.known_stable_offset();
        let is_mostly_unstable = first_offset < partition.high_watermark()
            && partition.estimated_bytes_from(first_offset) > partition.log().size_bytes() / 2;
        let lost = partition.damage().lost.into_iter().find(|lost| lost.end > partition.log().start_offset());

        if let Some(offset) = partition.gap().or(lost.map(|lost| lost.start)) {
            TailCause::Damage { offset }
        } else if archiving.report.lock().problems.contains_key(&(partition.id(), Work::Upload)) {
            TailCause::UploadsFail
        } else if !archiving.may_upload() || !archiving.may_evict() {
            TailCause::NoBucket
        } else if partition.is_suspect(partition.log().start_offset()..i64::MAX) {
            TailCause::LostObject
        } else if is_mostly_unstable {
            TailCause::OpenTransaction { first_offset }
        } else {
            TailCause::Slow
        }
    }

    /// Why producers may not write to this partition now, although its log directory takes records.
    pub fn holds_producers(&self, partition: &Partition) -> Option<TailCause> {
        self.bucket()?;
        let free_bytes = self.space().directory_of(partition)?.free_bytes_above(TAIL_PERCENT)?;
        let size_bytes = partition.log().size_bytes();
        if !partition.drains_to_bucket() || size_bytes < LEAST_HELD_BYTES {
            return None;
        }

        let topic_bytes = self.archiving().report.lock().tails.get(partition.topic()).copied().unwrap_or(0);
        let is_long = size_bytes.max(topic_bytes) > free_bytes / 2;
        let cause = self.tail_cause(partition);
        let passes_by_itself = matches!(cause, TailCause::Slow | TailCause::OpenTransaction { .. });
        (is_long || !passes_by_itself).then_some(cause)
    }

    /// Checks that this follower has room to copy more of the partition.
    ///
    /// # Errors
    /// [`StoreError::LowSpace`] if the rest of the log directory is kept for other partitions.
    pub fn check_room_to_copy(
        &self,
        partition: &Partition,
        image: impl FnOnce() -> Arc<MetadataImage>,
    ) -> Result<(), StoreError> {
        if self.bucket().is_none() && !partition.is_catching_up() {
            return Ok(());
        }
        let Some(directory) = self.space().directory_of(partition) else { return Ok(()) };
        let Some(free_bytes) = directory.free_bytes_above(COPY_PERCENT) else { return Ok(()) };

        let image = image();
        let Some(state) = image.partition(&partition.id()) else { return Ok(()) };
        let own_id = self.broker_id();
        let is_added = state.rare.as_ref().is_some_and(|rare| rare.adding_replicas.contains(&own_id));
        let is_new = is_added && partition.is_catching_up() && !is_internal(partition.topic());

        // Without enough in-sync replicas no transaction would end, and nothing would be uploaded.
        let is_needed = partition.is_needed_for_min_isr(state.isr.iter().filter(|id| **id != own_id).count());
        let is_long = partition.log().size_bytes() > LEAST_HELD_BYTES.max(free_bytes / 4);
        let awaits_uploads = partition.drains_to_bucket() && is_long && !is_needed;

        if is_new || awaits_uploads {
            let needed_bytes = directory.capacity_bytes.load(Ordering::Relaxed) / 100 * (100 - COPY_PERCENT);
            return Err(StoreError::LowSpace { free_bytes, needed_bytes });
        }
        Ok(())
    }
}
