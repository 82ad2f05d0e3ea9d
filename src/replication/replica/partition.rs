//! A partition on this broker: its log, its leader and its high watermark.
//!
//! ```text
//!   log start offset     high watermark        log end offset
//!          |                   |                     |
//!   -------+-------------------+---------------------+
//!            consumers read        written here, not yet on every in-sync replica
//! ```

mod archive;
mod awaited;
mod damage;
mod eviction;
mod forks;
mod given_up;
mod handover;
mod lagging;
mod lease;
mod listeners;
pub mod lost_commits;
mod lost_tail;
mod outdated_chain;
mod recovery;
mod replication;
pub mod retention;
pub mod retries;
mod rewinds;
mod space;
mod stand_ins;
#[cfg(test)]
mod tests;
mod tombstones;
mod transactions;

pub(super) use archive::ArchiveNotes;
use damage::Gap;
pub use damage::{Damage, Offer, Outcome};
pub use given_up::GivenUp;
pub use replication::{LeaderLog, Location};

use arc_swap::ArcSwap;
use bytes::BytesMut;
use metrics::Counter;
use parking_lot::{Mutex, RwLock};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;
use thiserror::Error;
use tokio::sync::Notify;

use super::arrivals::Arrival;
use super::cut_off::SILENCE;
use super::followers::AbsentBrokers;
use super::followers::Followers;
use super::pending_changes::PendingChanges;
use super::removals::Removals;
use super::rows;
use super::throttle::{Listed, Throttles};
use super::waiters::{FetchWaiters, OffsetWait, OffsetWaiters, Subscribers};
use crate::cluster::PartitionState;
use crate::cluster::decide::losses::is_counted_on;
use crate::cluster::metadata::lost_tails::LostTail;
use crate::config::TopicConfig;
use crate::log::append::BatchInfo;
use crate::log::partition_log::AppendRequest;
use crate::log::producers::AppendOrigin;
use crate::log::removal::Reason;
use crate::log::unstable::Unstable;
use crate::log::{Appended, LogError, LogListener, PartitionLog};
use crate::metrics::TopicMetrics;
use crate::store::{Durability, LogStore, PartitionRow, StoreError};
use crate::types::budget::Reservation;
use crate::types::lease::Lease;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ReplicaError {
    #[error("this broker does not lead partition {topic}-{partition}")]
    NotLeader { topic: Arc<str>, partition: i32 },
    #[error("leader epoch {got} is older than the partition's epoch {current}")]
    FencedLeaderEpoch { got: LeaderEpoch, current: LeaderEpoch },
    #[error("leader epoch {got} is newer than the partition's epoch {current}")]
    UnknownLeaderEpoch { got: LeaderEpoch, current: LeaderEpoch },
    #[error("{topic}-{partition} has {in_sync} in-sync replicas, but needs {needed} (min.insync.replicas)")]
    NotEnoughReplicas { topic: Arc<str>, partition: i32, in_sync: usize, needed: usize },
    #[error("broker {replica} has no replica of {topic}-{partition}")]
    NotReplica { replica: BrokerId, topic: Arc<str>, partition: i32 },
    #[error("partition {0} is not on this broker any more")]
    Unknown(TopicIdPartition),
    #[error("this broker has no replica of partition {0}")]
    NotHere(TopicIdPartition),
    #[error("partition {id} cannot be created in the log directories: {error}")]
    Offline { id: TopicIdPartition, error: StoreError },
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// From the metadata image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// -1: none.
    pub leader: BrokerId,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: i32,
    /// The number of replicas. 0 before the first image.
    pub replicas: usize,
    /// The number of in-sync replicas.
    pub in_sync: usize,
}

impl From<&PartitionState> for Leadership {
    fn from(state: &PartitionState) -> Self {
        Self {
            leader: state.leader,
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            replicas: state.replicas.len(),
            in_sync: state.isr.len(),
        }
    }
}

/// Which replicas must have a write before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    None,
    Leader,
    All,
    /// As `All`, but the only replica does not sync the write. For what may be lost in a power failure.
    AllUnsynced,
    /// As `All`, but the leader syncs the write even if other replicas have it.
    AllSynced,
}

/// How far the log and its copies are, and who waits for more. Separate from [`Partition`], because the log owns it.
struct Progress {
    /// Whether this broker has the only replica. Then its log alone decides the high watermark. Changes only within `written.with_reached`.
    is_only_replica: AtomicBool,
    /// Syncs of earlier writes, because no other replica is in sync any more. A leader commits nothing until all have succeeded.
    pending_syncs: AtomicU32,
    /// Set while this broker leads a partition with several replicas. Locked after `written`, before `committed`.
    followers: Mutex<Option<Box<Followers>>>,
    /// The end of the log.
    written: OffsetWaiters,
    written_bytes: AtomicU64,
    /// On a follower: `written_bytes` when the high watermark last moved.
    committed_bytes: AtomicU64,
    /// The high watermark.
    committed: OffsetWaiters,
    /// Transactions between the last stable offset and the high watermark.
    unstable: Unstable,
    /// Consumers' fetches. They wait for the high watermark, or for the last stable offset.
    fetches: FetchWaiters,
    /// Followers, which copy up to the end of the log.
    subscribers: Subscribers,
    /// Another replica may have deleted the same records as this leader.
    low_watermark: Notify,
    removals: Arc<Removals>,
    /// Topic and partition, for `removals`.
    name: (Arc<str>, i32),
}

impl Progress {
    /// `bytes` is 0 if nobody has counted them, as on a new leader. The fetches then look for themselves.
    fn commit(&self, offset: i64, bytes: usize) {
        let before = self.committed.reached();
        self.committed.advance(offset, || ());
        let stable_bytes = self.unstable.committed(before, offset.max(before), bytes);
        if bytes == 0 && offset > before { self.fetches.interrupt() } else { self.fetches.grew(bytes, stable_bytes) }
    }

    /// Moves the high watermark as far as the other replicas allow. `end_offset` is the end of the log, which must not change meanwhile.
    fn commit_replicated(&self, followers: &mut Followers, end_offset: i64) {
        if let Some(high_watermark) = followers.high_watermark(end_offset)
            && high_watermark > self.committed.reached()
            && !self.is_syncing()
        {
            debug_assert!(high_watermark <= end_offset, "nothing is committed that is not written here: {followers:?}");
            self.commit(high_watermark, followers.take_committed(high_watermark));
            self.subscribers.note();
        }
    }

    /// The same for the only replica.
    fn commit_alone(&self, end_offset: i64, bytes: usize) {
        if !self.is_syncing() {
            self.commit(end_offset, bytes);
        }
    }

    fn is_syncing(&self) -> bool {
        self.pending_syncs.load(Ordering::Acquire) > 0
    }

    fn sync_ended(&self, result: Result<(), StoreError>) {
        // The start has synced a log that was not written since. So a read-only store can serve all of that.
        if let Err(error) = result
            && self.written_bytes.load(Ordering::Relaxed) > 0
        {
            return self.failed(&error);
        }

        self.pending_syncs.fetch_sub(1, Ordering::AcqRel);
        self.with_followers(|_| {});
        self.written.with_reached(|end_offset| {
            if self.is_only_replica.load(Ordering::Acquire) {
                self.commit_alone(end_offset, 0);
                self.fetches.interrupt();
            }
        });
    }

    /// Changes what is known about the followers. This can move the high watermark.
    fn with_followers(&self, change: impl FnOnce(&mut Followers)) {
        self.written.with_reached(|end_offset| {
            if let Some(followers) = self.followers.lock().as_mut() {
                change(followers);
                self.commit_replicated(followers, end_offset);
            }
        });
        self.low_watermark.notify_waiters();
    }

    fn fail(&self, error: &ReplicaError) {
        self.written.fail(error);
        self.committed.fail(error);
        self.interrupt_fetches();
    }

    fn interrupt_fetches(&self) {
        self.low_watermark.notify_waiters();
        self.fetches.interrupt();
        self.subscribers.wake();
    }
}

impl LogListener for Progress {
    fn written(&self, end_offset: i64, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.written.advance(end_offset, || {
            if self.is_only_replica.load(Ordering::Acquire) {
                return self.commit_alone(end_offset, bytes);
            }
            if let Some(followers) = self.followers.lock().as_mut() {
                followers.appended(end_offset, bytes);
                self.commit_replicated(followers, end_offset);
            }
        });
        self.subscribers.wake();
    }

    fn truncated(&self, end_offset: i64) {
        // Nothing is committed that is not written here, at any time.
        self.written.go_back(end_offset, || self.committed.go_back(end_offset, || {}));
        self.interrupt_fetches();
    }

    fn removed(&self, reason: Reason, offsets: Range<i64>) {
        let (topic, partition) = &self.name;
        self.removals.note(topic, *partition, reason, offsets.start..offsets.end.min(self.committed.reached()));
    }

    fn failed(&self, error: &StoreError) {
        self.fail(&ReplicaError::Store(error.clone()));
    }

    fn unstable(&self) -> &Unstable {
        &self.unstable
    }
}

pub struct Partition {
    topic: Arc<str>,
    broker_id: BrokerId,
    log: Arc<PartitionLog>,
    progress: Arc<Progress>,
    leadership: RwLock<Leadership>,
    /// The leader's high watermark in its last answer to this follower.
    leader_offset: AtomicI64,
    /// Where the log ended when this broker became the leader.
    epoch_start_offset: AtomicI64,
    config: ArcSwap<TopicConfig>,
    /// Whether an acks=all write to the only replica is synced before the answer (`ottla.sync.single.replica`).
    sync_sole_replica: bool,
    /// `replica.lag.time.max.ms`
    lag_time_max: Duration,
    pending_changes: Arc<PendingChanges>,
    absent: Arc<AbsentBrokers>,
    metrics: Arc<TopicMetrics>,
    isr: IsrMetrics,
    throttles: Arc<Throttles>,
    listed: Listed,
    arrival: Arrival,
    lease: Arc<Lease>,
    /// Whether this broker will have the only replica. Then it syncs what it copies, because the others delete it.
    will_be_alone: AtomicBool,
    /// The same for a new replica if no old one stays in sync. Then only new ones have records that were long on disk.
    replaces_all: AtomicBool,
    /// Whether a reassignment takes this replica away.
    is_leaving: AtomicBool,
    /// The last leader epoch whose end the controller has announced.
    drains_in: AtomicI32,
    /// See [`Self::require_complete_elr`].
    complete_elr_in: AtomicI32,
    /// The end of the last `acks=1` write since this broker leads.
    acks_1_end: AtomicI64,
    /// Whether the quorum may make this replica leader, because it should have all records.
    is_counted_on: AtomicBool,
    /// Whether any leader has announced holes (`../holes.rs`).
    leader_has_holes: AtomicBool,
    /// Committed records of the leader epochs below this one may be lost.
    rewound_in: AtomicI32,
    /// All rewinds, and the power failures of all replicas.
    lost_tails: Mutex<Box<[LostTail]>>,
    /// Whether the ISR speaks of this process. If not, this log may be from a backup.
    is_registered: AtomicBool,
    /// The last leader epoch in which this process has seen that the leader has all records of this log.
    matched_epoch: AtomicI32,
    /// The last high watermark that was stored without an append.
    checkpoint: AtomicI64,
    /// The leader epoch in which this follower needs no comparison with its leader any more, if not negative.
    compared_in: AtomicI32,
    /// The leader from which this process has got the last records, perhaps this broker. -1: none.
    tail_source: AtomicI32,
    /// See [`super::truncated::SavedTail`].
    tail_lock: tokio::sync::Mutex<()>,
    gap: Gap,
    lost_tail: lost_tail::LostTail,
    handover: handover::HandoverState,
    archive: archive::ArchiveState,
    recovery: recovery::Recovery,
    /// The partition was deleted, or moved to other brokers.
    gone: AtomicBool,
}

pub struct PartitionParts {
    pub topic: Arc<str>,
    pub broker_id: BrokerId,
    pub config: Arc<TopicConfig>,
    pub sync_sole_replica: bool,
    pub lag_time_max: Duration,
    pub pending_changes: Arc<PendingChanges>,
    pub absent: Arc<AbsentBrokers>,
    pub metrics: Arc<TopicMetrics>,
    pub isr: IsrMetrics,
    pub removals: Arc<Removals>,
    pub throttles: Arc<Throttles>,
    pub lease: Arc<Lease>,
}

/// Counts how often partitions lost and gained in-sync replicas.
#[derive(Clone)]
pub struct IsrMetrics {
    pub shrinks: Counter,
    pub expands: Counter,
}

impl Partition {
    pub fn open(store: Arc<dyn LogStore>, row: &PartitionRow, parts: PartitionParts) -> Self {
        let PartitionParts {
            topic,
            broker_id,
            config,
            sync_sole_replica,
            lag_time_max,
            pending_changes,
            absent,
            metrics,
            isr,
            removals,
            throttles,
            lease,
        } = parts;
        let progress = Arc::new(Progress {
            is_only_replica: AtomicBool::new(false),
            pending_syncs: AtomicU32::new(0),
            followers: Mutex::default(),
            written: OffsetWaiters::starting_at(row.log_end_offset),
            written_bytes: AtomicU64::new(0),
            committed_bytes: AtomicU64::new(0),
            committed: OffsetWaiters::starting_at(row.log_start_offset),
            unstable: Unstable::default(),
            fetches: FetchWaiters::default(),
            subscribers: Subscribers::default(),
            low_watermark: Notify::new(),
            removals,
            name: (Arc::clone(&topic), row.id.partition),
        });
        let listener: Arc<dyn LogListener> = Arc::<Progress>::clone(&progress);
        let log = Arc::new(PartitionLog::open(store, row, listener));
        let listed = Listed::default();
        listed.set(&config, row.id.partition, broker_id);
        let leadership =
            RwLock::new(Leadership { leader: -1, leader_epoch: -1, partition_epoch: -1, replicas: 0, in_sync: 0 });
        Self {
            topic,
            broker_id,
            log,
            progress,
            leadership,
            leader_offset: AtomicI64::new(0),
            epoch_start_offset: AtomicI64::new(0),
            config: ArcSwap::new(config),
            sync_sole_replica,
            lag_time_max,
            pending_changes,
            absent,
            metrics,
            isr,
            throttles,
            listed,
            arrival: Arrival::default(),
            lease,
            will_be_alone: AtomicBool::new(false),
            replaces_all: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            drains_in: AtomicI32::new(-1),
            complete_elr_in: AtomicI32::new(-1),
            acks_1_end: AtomicI64::new(0),
            is_counted_on: AtomicBool::new(true),
            leader_has_holes: AtomicBool::new(false),
            rewound_in: AtomicI32::new(0),
            lost_tails: Mutex::default(),
            is_registered: AtomicBool::new(true),
            matched_epoch: AtomicI32::new(0),
            checkpoint: AtomicI64::new(0),
            compared_in: AtomicI32::new(-1),
            tail_source: AtomicI32::new(-1),
            tail_lock: tokio::sync::Mutex::default(),
            gap: Gap::default(),
            lost_tail: lost_tail::LostTail::default(),
            handover: handover::HandoverState::default(),
            archive: archive::ArchiveState::new(row.log_end_offset),
            recovery: recovery::Recovery::default(),
            gone: AtomicBool::new(false),
        }
    }

    pub fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    pub fn metrics(&self) -> &TopicMetrics {
        &self.metrics
    }

    pub fn id(&self) -> TopicIdPartition {
        self.log.id()
    }

    pub fn log(&self) -> &Arc<PartitionLog> {
        &self.log
    }

    pub fn config(&self) -> Arc<TopicConfig> {
        self.config.load_full()
    }

    pub fn set_config(&self, config: Arc<TopicConfig>) {
        self.store_config(config);
        self.apply_min_in_sync();
    }

    /// The first half of [`Self::set_config`]. It commits nothing, so it may come before a new leadership.
    pub(super) fn store_config(&self, config: Arc<TopicConfig>) {
        self.listed.set(&config, self.id().partition, self.broker_id);
        self.config.store(config);
    }

    /// A lower `min.insync.replicas` commits waiting writes at once.
    pub(super) fn apply_min_in_sync(&self) {
        self.progress.with_followers(|followers| followers.set_min_in_sync(self.min_in_sync()));
    }

    fn min_in_sync(&self) -> usize {
        self.arrival.limit_min_in_sync(usize::try_from(self.config.load().min_insync_replicas).unwrap_or(1))
    }

    pub fn leadership(&self) -> Leadership {
        *self.leadership.read()
    }

    /// See [`Self::set_leadership`]. `has_waited`: this epoch was applied before, but without its leader.
    fn apply_leadership(&self, state: &PartitionState, has_waited: bool) {
        let next = Leadership::from(state);
        let mut current = self.leadership.write();
        self.arrival.follow(&self.throttles.arrivals, &self.id(), state);
        if current.replicas == 0 && next.replicas > 1 {
            // The other replicas may not have all of this log.
            self.progress.commit(self.stored_high_watermark(), 0);
            self.checkpoint.store(self.high_watermark(), Ordering::Relaxed);
        }
        let before = std::mem::replace(&mut *current, next);
        let (led, leads) = (before.leader == self.broker_id, next.leader == self.broker_id);
        // A change of settings can begin an epoch while a request to leave the ISR is on its way.
        let keeps_draining = led && leads && self.drains_in.load(Ordering::SeqCst) == before.leader_epoch;
        if keeps_draining {
            self.drains_in.fetch_max(next.leader_epoch, Ordering::SeqCst);
        }
        if leads && led {
            match next.in_sync.cmp(&before.in_sync) {
                std::cmp::Ordering::Less => self.isr.shrinks.increment(1),
                std::cmp::Ordering::Greater => {
                    self.isr.expands.increment(1);
                    self.tell_gap_again();
                }
                std::cmp::Ordering::Equal => {}
            }
        }
        let is_removed = |id: &BrokerId| state.rare.as_ref().is_some_and(|rare| rare.removing_replicas.contains(id));
        let will_be_alone = state.replicas.iter().all(|id| *id == self.broker_id || is_removed(id));
        self.will_be_alone.store(will_be_alone, Ordering::Release);
        let stays_old = |id: &BrokerId| !is_removed(id) && !state.adding().contains(id);
        let replaces_all = state.adding().contains(&self.broker_id) && !state.isr.iter().any(stays_old);
        self.replaces_all.store(replaces_all, Ordering::Release);
        self.is_leaving.store(is_removed(&self.broker_id), Ordering::Release);
        self.note_removals(state);
        if state.is_shrinking() || self.has_unverified_log() {
            self.pending_changes.handover.add(self.id());
        }
        self.is_counted_on.store(is_counted_on(state, self.broker_id), Ordering::Release);
        if state.isr.contains(&self.broker_id) && self.is_registered() {
            self.note_match(state.leader_epoch);
        }
        let (was_alone, is_alone) = (before.replicas == 1, next.replicas == 1);
        if before.replicas > 0 && was_alone != is_alone && leads && self.sync_sole_replica {
            // Either the other replicas delete their records now. Or they come, and partitions of this store no longer share their fate.
            let _ = self.log.begin_flush(Box::new(|_| {}));
        }
        let is_left_alone = leads && next.in_sync == 1 && !(led && before.in_sync == 1);
        // The sync also keeps the high watermark from records that an earlier leader's truncation still removes.
        let must_sync = || self.sync_sole_replica || self.log.is_truncating();
        if is_left_alone && before.replicas.max(next.replicas) > 1 && must_sync() {
            self.sync_written();
        }
        let is_new_epoch = before.leader_epoch < next.leader_epoch || has_waited;
        if leads && is_new_epoch {
            self.lead_with_gap(state);
            if state.recovering {
                // An unclean election has chosen this log as it is.
                self.lost_tail.rule_out();
            }
            // Nobody has led before the first epoch.
            self.log.begin_leader_epoch(next.leader_epoch, next.replicas > 1 && next.leader_epoch > 0);
            let absent = self.absent.read();
            if state.isr.iter().any(|id| absent.contains(id)) {
                self.pending_changes.change.add(self.id());
            }
        }
        if !(led && leads) {
            self.acks_1_end.store(0, Ordering::SeqCst);
        }
        self.note_tail_source(led, next.leader);
        let epoch_start_offset = if leads { self.log.next_offset() } else { 0 };
        if is_new_epoch {
            self.epoch_start_offset.store(epoch_start_offset, Ordering::Release);
        }
        self.progress.written.with_reached(|end_offset| {
            let is_only_replica = leads && next.replicas == 1;
            self.progress.is_only_replica.store(is_only_replica, Ordering::Release);
            let mut followers = self.progress.followers.lock();
            if is_only_replica {
                *followers = None;
                // Everything written so far is now committed, because no other replica needs it.
                return self.progress.commit_alone(end_offset, 0);
            }
            match followers.as_mut().filter(|_| leads && !is_new_epoch) {
                Some(followers) => followers.update(self.broker_id, state),
                None => {
                    let new = || Box::new(Followers::new(self.broker_id, state, self.lag_time_max, epoch_start_offset));
                    *followers = leads.then(new);
                }
            }
            if let Some(followers) = followers.as_mut() {
                if keeps_draining && is_new_epoch {
                    followers.begin_drain();
                }
                followers.set_min_in_sync(self.min_in_sync());
                self.progress.commit_replicated(followers, end_offset);
            }
        });
        if led && !leads {
            // The next leader may not have these records.
            self.progress.committed.interrupt(&self.not_leader());
        }
        if before.leader != next.leader || is_new_epoch {
            self.progress.interrupt_fetches();
        }
        self.invariants(next);
    }

    /// Starts to sync everything that is written. Records that only this replica has must survive a power failure before they are acknowledged.
    fn sync_written(&self) {
        let progress = Arc::clone(&self.progress);
        progress.pending_syncs.fetch_add(1, Ordering::AcqRel);
        if let Err(error) = self.log.begin_flush(Box::new(move |result| progress.sync_ended(result))) {
            self.progress.sync_ended(Err(error));
        }
    }

    /// The partition is deleted or moved. Waiting requests get an error.
    pub fn stop(&self) {
        self.gone.store(true, Ordering::Release);
        self.leadership.write().leader = -1;
        self.progress.fail(&ReplicaError::Unknown(self.id()));
    }

    /// Like [`Self::stop`], but [`Self::resume`] takes the partition into use again.
    pub(super) fn suspend(&self) {
        self.gone.store(true, Ordering::Release);
        self.leadership.write().leader = -1;
        self.progress.is_only_replica.store(false, Ordering::Release);
        *self.progress.followers.lock() = None;
        self.progress.committed.interrupt(&self.not_leader());
        self.progress.interrupt_fetches();
        self.end_handover();
    }

    pub(super) fn resume(&self) {
        self.gone.store(false, Ordering::Release);
        self.pending_changes.handover.add(self.id());
        self.pending_changes.mend.add(self.id());
    }

    /// Whether the partition was deleted or moved to other brokers.
    pub fn is_gone(&self) -> bool {
        self.gone.load(Ordering::Acquire)
    }

    pub fn high_watermark(&self) -> i64 {
        self.progress.committed.reached()
    }

    /// Whether records from before this leader may be committed although the high watermark is still below them. A new leader learns it from its followers' first fetches.
    pub fn has_old_high_watermark(&self) -> bool {
        self.high_watermark() < self.epoch_start_offset.load(Ordering::Acquire)
    }

    /// Waits until all records that were appended so far are committed, by this leader and by those before it.
    pub async fn all_committed(&self) -> Result<(), ReplicaError> {
        self.progress.committed.wait_for(self.log.next_offset()).done().await
    }

    /// An append stores the high watermark from before it. So after a restart, its own records would stay hidden until
    /// enough replicas are in sync.
    pub fn store_high_watermark(&self) {
        let offset = self.high_watermark();
        let is_due = self.checkpoint.load(Ordering::Relaxed) != offset && self.leadership().replicas > 1;
        if is_due && self.log.store_rows(vec![rows::row(rows::HIGH_WATERMARK, Some(offset))]).is_ok() {
            self.checkpoint.store(offset, Ordering::Relaxed);
        }
    }

    /// Call it before the first [`Self::set_leadership`], for a log that an earlier process has stored.
    pub fn resume_offsets(&self, stored: rows::StoredOffsets) {
        self.checkpoint.store(stored.high_watermark.unwrap_or(0), Ordering::Relaxed);
        if let Some(evicted) = stored.evicted {
            self.log.resume_evicted(evicted);
        }
        self.resume_findings(stored.suspects, stored.handled_claim);
    }

    /// The high watermark from the last append or checkpoint.
    fn stored_high_watermark(&self) -> i64 {
        self.checkpoint.load(Ordering::Relaxed).min(self.log.end_offset()).max(self.log.start_offset())
    }

    fn not_leader(&self) -> ReplicaError {
        ReplicaError::NotLeader { topic: Arc::clone(&self.topic), partition: self.id().partition }
    }

    /// Checks that this broker leads the partition in the epoch that the client knows (-1: any), by the rules of
    /// KIP-320.
    pub fn check_leader(&self, current_leader_epoch: LeaderEpoch) -> Result<Leadership, ReplicaError> {
        let leadership = self.leadership();
        self.check(&leadership, current_leader_epoch).map(|()| leadership)
    }

    /// As [`Self::check_leader`], for consumers that may read from any replica (KIP-392).
    pub fn check_replica(&self, current_leader_epoch: LeaderEpoch) -> Result<(), ReplicaError> {
        self.check_epoch(&self.leadership(), current_leader_epoch)
    }

    fn check(&self, leadership: &Leadership, current_leader_epoch: LeaderEpoch) -> Result<(), ReplicaError> {
        self.check_epoch(leadership, current_leader_epoch)?;
        if leadership.leader == self.broker_id { Ok(()) } else { Err(self.not_leader()) }
    }

    fn check_epoch(&self, leadership: &Leadership, current_leader_epoch: LeaderEpoch) -> Result<(), ReplicaError> {
        if self.gone.load(Ordering::Acquire) {
            return Err(ReplicaError::Unknown(self.id()));
        }
        let (got, current) = (current_leader_epoch, leadership.leader_epoch);
        if got >= 0 && got < current {
            return Err(ReplicaError::FencedLeaderEpoch { got, current });
        }
        if got >= 0 && got > current {
            return Err(ReplicaError::UnknownLeaderEpoch { got, current });
        }
        Ok(())
    }

    /// Appends validated batches as leader in this epoch (-1: any). The returned future completes when the write may be
    /// acknowledged. `memory` is held until the records are written.
    pub fn append(
        &self,
        records: BytesMut,
        batches: &[BatchInfo],
        origin: AppendOrigin,
        acks: Acks,
        expected_leader_epoch: LeaderEpoch,
        memory: Option<Arc<Reservation>>,
    ) -> Result<(Appended, OffsetWait), ReplicaError> {
        let queued = self.queue(records, batches, origin, acks, expected_leader_epoch, memory);
        self.log.write_queued();
        queued
    }

    /// Like [`Self::append`], but the records may be written only after [`super::ReplicaManager::write_queued`].
    pub fn queue(
        &self,
        records: BytesMut,
        batches: &[BatchInfo],
        origin: AppendOrigin,
        acks: Acks,
        expected_leader_epoch: LeaderEpoch,
        memory: Option<Arc<Reservation>>,
    ) -> Result<(Appended, OffsetWait), ReplicaError> {
        // Locked until the append has its offsets, so the leader cannot change before.
        let leadership = self.leadership.read();
        self.check(&leadership, expected_leader_epoch)?;
        if leadership.replicas > 1 && self.lease.is_over() && self.commits_nothing(SILENCE) {
            // Another broker may lead, and would not have the records.
            return Err(self.not_leader());
        }
        if self.rewound_in.load(Ordering::Acquire) > 0 {
            self.check_not_in_doubt(batches)?;
        }
        if origin == AppendOrigin::Client {
            self.pending_changes.stalled.check(&self.log)?;
            self.lost_tail.note_append(acks);
        }
        let config = self.config.load();
        let needed = self.min_in_sync().min(leadership.replicas);
        let waits_for_all = matches!(acks, Acks::All | Acks::AllUnsynced | Acks::AllSynced);
        if waits_for_all && leadership.in_sync < needed {
            let (topic, partition) = (Arc::clone(&self.topic), self.id().partition);
            return Err(ReplicaError::NotEnoughReplicas { topic, partition, in_sync: leadership.in_sync, needed });
        }
        // No other replica keeps this write, so only a sync protects it from a power failure.
        let is_alone = leadership.in_sync == 1 || self.will_be_alone.load(Ordering::Acquire);
        let must_sync = acks == Acks::AllSynced || (acks == Acks::All && is_alone && self.sync_sole_replica);
        let durability = if must_sync { Durability::Synced } else { Durability::Written };
        let appended = self.log.append(AppendRequest {
            records,
            batches,
            leader_epoch: leadership.leader_epoch,
            origin,
            durability,
            flush_messages: config.flush_messages,
            memory,
            row: (leadership.replicas > 1).then(|| rows::row(rows::HIGH_WATERMARK, Some(self.high_watermark()))),
        });
        let refuses_client = origin == AppendOrigin::Client && matches!(appended, Err(LogError::Producer(_)));
        if refuses_client && leadership.replicas > 1 && self.lease.is_in_doubt() {
            // Another broker may lead, and have the producer's earlier batches.
            return Err(self.not_leader());
        }
        let appended = appended.inspect_err(|error| self.leave_if_refused(error, leadership.replicas))?;
        let wait = match acks {
            // An acks=0 write has no answer. But its request counts until the records are written.
            Acks::None | Acks::Leader => self.progress.written.wait_for(appended.last_offset + 1),
            Acks::All | Acks::AllUnsynced | Acks::AllSynced => {
                self.progress.committed.wait_for(appended.last_offset + 1)
            }
        };
        Ok((appended, wait))
    }

    /// If the log directory takes no records, other replicas should do it alone.
    fn leave_if_refused(&self, error: &LogError, replicas: usize) {
        if replicas <= 1 {
            return;
        }
        match error {
            LogError::Store(StoreError::LowSpace { .. }) => self.pending_changes.leave.add(self.id()),
            // A write has failed, and it may not be the only one.
            LogError::Store(StoreError::ReadOnly { .. }) => self.pending_changes.lost.add(self.id()),
            // A failed move has closed the log.
            LogError::Store(StoreError::UnknownPartition(_)) if !self.is_gone() => {
                self.pending_changes.lost.add(self.id())
            }
            _ => {}
        }
    }
}
