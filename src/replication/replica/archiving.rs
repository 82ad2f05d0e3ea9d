//! What this broker's partitions share with the room `archive`, which does the work: what they need, and how it goes.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::gathered::Gathered;
use crate::bucket::{Bucket, BucketError};
use crate::types::TopicIdPartition;

/// The bucket must have given evictions no answer for so long before that counts as an outage.
const OUTAGE_AFTER: Duration = Duration::from_secs(2);
/// In an outage, evictions ask again after this time.
const ASKED_AGAIN_AFTER: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Archiving {
    pub(super) bucket: OnceLock<Arc<Bucket>>,
    /// Whether the metadata lets this broker rely on the bucket.
    pub(super) may_evict: AtomicBool,
    /// Whether the metadata lets it upload.
    pub(super) may_upload: AtomicBool,
    /// [`crate::cluster::MetadataImage::least_base_round`] of this broker.
    pub(super) least_base_round: AtomicI64,
    /// [`crate::cluster::metadata::owner::Owner::first_round`]
    pub(super) claim_round: AtomicI64,
    /// Whether every leader downloads an object before it evicts. One of 0.2.0 does not.
    pub(super) leaders_verify: AtomicBool,
    /// [`crate::types::lease::Lease::absences`] when the leaders were last asked for their local starts.
    pub(crate) absences_at_leader_starts: AtomicU64,
    /// Partitions that may have records to drop from the disk.
    pub(crate) to_evict: Gathered<TopicIdPartition>,
    /// Partitions whose log may lack what their archive has.
    pub(crate) to_recover: Gathered<TopicIdPartition>,
    /// Partitions whose tail fills the disk of some replica.
    pub(crate) to_upload: Gathered<TopicIdPartition>,
    /// The space for records in all log directories. 0 until it is known.
    pub(crate) space_bytes: AtomicU64,
    /// Whether a log directory is full, and has nothing left to evict.
    pub(crate) is_full: AtomicBool,
    pub(crate) report: Mutex<Report>,
    /// Offsets whose objects `ottla bucket check` has found missing or damaged, in any partition of the cluster.
    pub(crate) found_lost: Gathered<(TopicIdPartition, i64)>,
    /// Wakes `archive/known_losses.rs`.
    pub(crate) look_has_failed: Notify,
    silence: Mutex<Option<Silence>>,
    /// The partitions whose other replicas know of no lost object, and the start of the silence in which they said so.
    without_losses: Mutex<Option<(Instant, BTreeSet<TopicIdPartition>)>>,
}

/// Looks at the bucket that have failed in a row.
#[derive(Clone, Copy)]
struct Silence {
    since: Instant,
    last: Instant,
}

#[derive(Clone, Debug, Default)]
pub struct Report {
    /// By topic: about how many bytes of the partitions that this broker leads are not in the bucket yet.
    pub tails: BTreeMap<Arc<str>, u64>,
    /// By topic: how many segments these tails would fill.
    pub full_segments: BTreeMap<Arc<str>, u64>,
    /// What the tails have beyond one segment each.
    pub backlog_bytes: u64,
    pub problems: BTreeMap<(TopicIdPartition, Work), Problem>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    Upload,
    Retention,
    /// The replica neither leads nor follows until this has worked.
    Recovery,
    /// Objects are lost, and their records are uploaded again.
    Repair,
    /// The partition leaves the bucket, or a reassignment needs evicted records back.
    Untiering,
}

#[derive(Clone, Debug)]
pub struct Problem {
    pub topic: Arc<str>,
    /// The last error.
    pub error: String,
    /// The time of the first one.
    pub since: Instant,
}

impl Archiving {
    pub fn bucket(&self) -> Result<&Arc<Bucket>, BucketError> {
        let unset = "the records are in a bucket, but this broker has no ottla.bucket.url";
        self.bucket.get().ok_or_else(|| BucketError::Unavailable(unset.to_owned()))
    }

    pub fn report(&self) -> Report {
        self.report.lock().clone()
    }

    /// The disk budget says how urgent uploads are.
    pub fn note_space(&self, space_bytes: u64, is_full: bool) {
        self.space_bytes.store(space_bytes, Ordering::Relaxed);
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    /// Has the partition's tail uploaded soon, if this broker leads it.
    pub fn upload_early(&self, id: TopicIdPartition) {
        self.to_upload.add(id);
    }

    /// Whether archived records may leave the disks.
    pub fn may_evict(&self) -> bool {
        let is_in_sight = self.bucket.get().is_some_and(|bucket| bucket.sight.lock().allows_eviction());
        self.may_evict.load(Ordering::Acquire) && is_in_sight
    }

    /// Whether the metadata allow uploads, and this node has seen a recent base. If not, none begins, so none fails.
    pub(super) fn may_upload(&self) -> bool {
        let least_round = self.least_base_round.load(Ordering::Acquire);
        let has_base = self.bucket.get().is_some_and(|bucket| bucket.sight.lock().allows_upload(least_round));
        self.may_upload.load(Ordering::Acquire) && has_base
    }

    /// The space for records in all log directories, once it is known.
    pub(crate) fn space_bytes(&self) -> Option<u64> {
        Some(self.space_bytes.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// Tells the partition's replicas that the object with this offset is missing or damaged.
    pub fn report_lost(&self, id: TopicIdPartition, offset: i64) {
        if self.bucket.get().is_some() {
            self.found_lost.add((id, offset));
        }
    }

    /// An eviction has looked for objects.
    pub(super) fn note_look(&self, began: Instant, is_answered: bool) {
        let mut silence = self.silence.lock();
        let ongoing = silence.filter(|silence| began < silence.last + 2 * ASKED_AGAIN_AFTER);
        let since = ongoing.map_or(began, |silence| silence.since);
        *silence = (!is_answered).then(|| Silence { since, last: Instant::now() });
        if !is_answered {
            self.look_has_failed.notify_one();
        }
    }

    /// Since when the evictions get no answer from the bucket. `None` also if they have stopped asking.
    pub(crate) fn silent_since(&self) -> Option<Instant> {
        let silence = *self.silence.lock();
        silence.filter(|silence| silence.last.elapsed() < 2 * ASKED_AGAIN_AFTER).map(|silence| silence.since)
    }

    pub(crate) fn note_partitions_without_losses(&self, silent_since: Instant, ids: BTreeSet<TopicIdPartition>) {
        *self.without_losses.lock() = Some((silent_since, ids));
    }

    /// Whether the other replicas have said so in this outage.
    pub(super) fn others_know_no_loss(&self, id: &TopicIdPartition) -> bool {
        let silent_since = self.silent_since();
        self.without_losses.lock().as_ref().is_some_and(|(since, ids)| Some(*since) == silent_since && ids.contains(id))
    }

    /// Whether the bucket only does not answer. One that is gone, or is not mounted, may have lost everything.
    pub(super) fn is_in_outage(&self) -> bool {
        let lasts = |silence: Silence| {
            silence.last - silence.since >= OUTAGE_AFTER && silence.last.elapsed() < ASKED_AGAIN_AFTER
        };
        let exists = self.bucket.get().is_some_and(|bucket| !bucket.objects().has_vanished());
        exists && self.silence.lock().is_some_and(lasts)
    }

    /// An upload has succeeded, so evictions must look again.
    pub(crate) fn end_outage(&self) {
        *self.silence.lock() = None;
    }

    /// Whether tails go to the bucket now, so that a full disk will soon have space.
    pub fn makes_space(&self) -> bool {
        let fails = || self.report.lock().problems.keys().any(|(_, work)| *work == Work::Upload);
        self.may_upload() && !fails()
    }
}
