//! What leader and followers do with a partition that has several replicas.

use bytes::Bytes;
use parking_lot::RwLockReadGuard;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::info;

use super::recovery::RECOVERY_CHECK;
use super::{GivenUp, Leadership, Partition, ReplicaError, rows};
use crate::log::LogError;
use crate::log::partition_log::Copying;
use crate::log::removal::Reason;
use crate::protocol::record_batch::{BatchView, Batches};
use crate::replica::deleted_batches;
use crate::replica::followers::{Awaited, FollowerFetch, Followers};
use crate::replica::gap_causes::GapCauses;
use crate::replica::leaders::Leaders;
use crate::replica::reopening;
use crate::replica::stalls;
use crate::replica::truncated;
use crate::replica::waiters::OffsetWait;
use crate::store::{BoxFuture, Health, StoreError};
use crate::types::topic_name::is_internal;
use crate::types::{BrokerId, LeaderEpoch};

const QUEUED_CHANGES_CHECK: Duration = Duration::from_millis(20);

/// How a follower's log ends, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// The leader has the same records up to there.
    Continues,
    /// Both logs are equal up to the end of this epoch at most (KIP-595).
    Diverges { epoch: LeaderEpoch, end_offset: i64 },
    /// The leader's log begins later, or ends earlier. Or the follower must skip what the bucket has.
    Outside,
}

/// What a follower learns about its leader's log.
#[derive(Clone, Copy, Debug)]
pub struct LeaderLog {
    pub location: Location,
    pub high_watermark: i64,
    pub log_start_offset: i64,
    /// Only known if the location is [`Location::Outside`].
    pub log_end_offset: i64,
}

/// With too few in-sync replicas, no transaction could end. So a follower that `is_needed` keeps up, but leaves half of
/// the reserve to what coordinators write.
fn may_copy_into_reserve(is_needed: bool, free_bytes: u64, reserve_bytes: u64) -> bool {
    is_needed && free_bytes >= reserve_bytes / 2
}

impl Partition {
    /// Compares a follower's log with this leader's. If this log continues the follower's, notes that the follower has everything below its fetch offset.
    pub fn locate(&self, fetch: &FollowerFetch) -> Result<Location, ReplicaError> {
        let log = &self.log;
        if fetch.fetch_offset < log.start_offset() {
            self.await_follower();
            return Ok(self.tell_to_skip(fetch));
        }
        if fetch.last_fetched_epoch >= 0
            && let Some((epoch, end_offset)) = log.diverging_epoch(fetch.last_fetched_epoch, fetch.fetch_offset)?
        {
            self.note_if_gone_back(fetch);
            if self.went_back() || self.gives_way_to(fetch, epoch, end_offset) {
                // The follower removes nothing, and asks again.
                return Err(LogError::Truncating(self.id()).into());
            }
            return Ok(Location::Diverges { epoch, end_offset });
        }
        if self.cannot_compare(fetch)? {
            return Ok(Location::Outside);
        }
        if self.starts_too_late(fetch) {
            return Ok(Location::Diverges { epoch: 0, end_offset: log.start_offset() });
        }
        let (mut location, mut is_replica) = (Location::Continues, true);
        self.progress.written.with_reached(|end_offset| {
            if fetch.fetch_offset > end_offset {
                return location = Location::Outside;
            }
            let mut followers = self.progress.followers.lock();
            let Some(followers) = followers.as_mut().filter(|followers| followers.contains(fetch.replica)) else {
                return is_replica = false;
            };
            followers.fetched(fetch, end_offset, self.absent.read().contains(&fetch.replica));
            if self.stops_followers() {
                followers.cannot_serve(fetch.replica);
            }
            self.progress.commit_replicated(followers, end_offset);
            if followers.has_newcomer(self.high_watermark()) {
                self.pending_changes.change.add(self.id());
            }
        });
        if is_replica {
            self.progress.low_watermark.notify_waiters();
            if location == Location::Continues {
                location = self.locate_among_tombstones(fetch)?;
            }
            return Ok(location);
        }
        let (topic, partition) = (Arc::clone(&self.topic), self.id().partition);
        Err(ReplicaError::NotReplica { replica: fetch.replica, topic, partition })
    }

    /// An empty log without epochs may have its start from a history that is lost. If it led, the others would take that
    /// start, and drop new records.
    fn starts_too_late(&self, fetch: &FollowerFetch) -> bool {
        let is_empty = fetch.last_fetched_epoch < 0 && fetch.log_start_offset == fetch.fetch_offset;
        is_empty
            && !self.is_tiered()
            && fetch.fetch_offset > self.log.start_offset().max(self.start_offset())
            && self.may_start_over(fetch.replica)
    }

    /// Whether the follower's log ends at this one's start, in an epoch that this one has forgotten.
    fn cannot_compare(&self, fetch: &FollowerFetch) -> Result<bool, LogError> {
        let start_offset = self.log.start_offset();
        if fetch.fetch_offset != start_offset || start_offset == 0 || fetch.is_from_empty_log() {
            return Ok(false);
        }

        let first_epoch = self.log.epochs()?.entries().first().map(|first| first.epoch);
        let has_forgotten = first_epoch > Some(fetch.last_fetched_epoch) && start_offset == self.start_offset();
        Ok(has_forgotten && self.may_start_over(fetch.replica))
    }

    pub(in crate::replica) fn has_fetched(&self, follower: BrokerId) -> bool {
        self.progress.followers.lock().as_ref().is_some_and(|known| known.has_fetched(follower))
    }

    fn may_start_over(&self, follower: BrokerId) -> bool {
        self.progress.followers.lock().as_ref().is_some_and(|known| !known.is_counted_on(follower))
    }

    /// Waits until the other replicas have deleted all records before `offset`, too, except those whose brokers do not work (KIP-107). Until then, another leader could
    /// bring the records back. Returns the smallest offset at which a replica's log starts.
    pub async fn deleted_everywhere(&self, offset: i64, works: impl Fn(BrokerId) -> bool) -> Result<i64, ReplicaError> {
        // Followers learn it from the answers to their fetches.
        self.progress.subscribers.wake();
        loop {
            let moved = self.progress.low_watermark.notified();
            self.check_leader(-1)?;
            if self.archive().is_some_and(|archive| archive.start_offset >= offset) {
                // Every later leader knows it from the metadata.
                return Ok(self.start_offset());
            }
            let others = self.progress.followers.lock().as_ref().and_then(|followers| followers.low_watermark(&works));
            let own = self.start_offset();
            let low_watermark = others.map_or(own, |others| others.min(own));
            if low_watermark >= offset {
                return Ok(low_watermark);
            }
            moved.await;
        }
    }

    /// What always holds between two steps while the leader does not change. Debug builds check it.
    pub(super) fn invariants(&self, leadership: Leadership) {
        if !cfg!(debug_assertions) {
            return;
        }
        let leads = leadership.leader == self.broker_id;
        self.progress.written.with_reached(|end_offset| {
            let high_watermark = self.high_watermark();
            debug_assert!(!leads || high_watermark <= end_offset, "{}: {high_watermark} > {end_offset}", self.id());
            let is_only_replica = self.progress.is_only_replica.load(Ordering::Acquire);
            debug_assert_eq!(is_only_replica, leads && leadership.replicas == 1, "{leadership:?}");
            let followers = self.progress.followers.lock();
            debug_assert_eq!(followers.is_some(), leads && leadership.replicas > 1, "{leadership:?}");
            if let Some(followers) = followers.as_ref() {
                followers.invariants(self.broker_id);
            }
        });
    }

    /// What acks=all writes to this partition wait for besides this broker's disk. `None` if there is nothing, or if this broker does not lead.
    pub fn awaited(&self) -> Option<Awaited> {
        let end_offset = self.progress.written.reached();
        let followers = self.progress.followers.lock();
        let followers = followers.as_ref().filter(|_| self.high_watermark() < end_offset)?;
        if self.progress.is_syncing() { Some(Awaited::Sync) } else { followers.awaited(end_offset) }
    }

    /// Counts bytes that a follower gets from this leader.
    pub fn sent_to_follower(&self, follower: BrokerId, bytes: u64) {
        self.arrival.count(follower, bytes);
        self.metrics.copied_out(bytes);
        if self.listed.as_leader.load(Ordering::Relaxed) {
            self.throttles.leader.count(bytes);
        }
    }

    /// Whether a follower gets no records now, because this leader has sent too much. That is never so for followers in sync,
    /// or for those that have all committed records.
    pub fn holds_back(&self, follower: BrokerId, fetch_offset: i64) -> bool {
        let offsets = || (fetch_offset, self.high_watermark());
        if !self.arrival.wait(follower, &self.throttles.arrivals.sent, offsets).is_zero() {
            return true;
        }

        let is_in_sync = || self.progress.followers.lock().as_ref().is_some_and(|known| known.is_in_sync(follower));
        let is_behind = || fetch_offset < self.high_watermark() && !is_in_sync();
        self.listed.as_leader.load(Ordering::Relaxed) && !self.throttles.leader.wait().is_zero() && is_behind()
    }

    /// How long this follower must not fetch, because this broker has fetched too much. Zero if it has all committed records.
    pub fn fetches_after(&self) -> Duration {
        if self.skips_archive() || self.has_unverified_log() {
            return RECOVERY_CHECK;
        }
        let has_failed = matches!(self.log.place().store.health(), Health::ReadOnly { .. });
        if has_failed && self.is_counted_on.load(Ordering::Acquire) {
            // A fetch from before the failure may have brought it back into the ISR.
            self.pending_changes.lost.add(self.id());
        }
        if has_failed || self.pending_changes.stalled.has(&self.log) {
            // The leader of an idle partition would take it back into the ISR.
            return stalls::CHECK_INTERVAL;
        }
        if self.log.has_queued_changes() {
            // They may be from an earlier leader. This one would not see that queued records diverge, and its records at
            // these offsets would be skipped. Or it would count records that are about to be truncated.
            return QUEUED_CHANGES_CHECK;
        }

        let offsets = || (self.log.end_offset(), self.leader_offset.load(Ordering::Relaxed));
        let as_arrival = self.arrival.wait(self.broker_id, &self.throttles.arrivals.received, offsets);
        match self.listed.as_follower.load(Ordering::Relaxed) && self.replica_lag().is_some_and(|lag| lag > 0) {
            true => self.throttles.follower.wait().max(as_arrival),
            false => as_arrival,
        }
    }

    /// As [`Followers::nearest`]. `None` if this broker does not lead the partition.
    pub fn nearest_follower(&self, candidates: &[BrokerId], offset: i64) -> Option<BrokerId> {
        self.progress.followers.lock().as_ref().and_then(|followers| followers.nearest(candidates, offset))
    }

    /// The in-sync replicas that this leader wants, with their broker epochs, if they should change. `is_eligible` says whether a broker of this epoch may be in sync.
    pub fn wanted_isr(
        &self,
        own_broker_epoch: i64,
        is_eligible: impl Fn(BrokerId, i64) -> bool,
    ) -> Option<(Leadership, Vec<(BrokerId, i64)>)> {
        let leadership = self.leadership.read();
        let mut wanted = None;
        self.progress.written.with_reached(|end_offset| {
            if let Some(followers) = self.progress.followers.lock().as_mut() {
                let offsets = (end_offset, self.high_watermark());
                wanted = followers.ask((self.broker_id, own_broker_epoch), offsets, is_eligible);
            }
        });
        wanted.map(|wanted| (*leadership, wanted))
    }

    /// The quorum does not want the change from [`Self::wanted_isr`], and the in-sync replicas stay as they are.
    pub fn isr_refused(&self) {
        self.progress.with_followers(Followers::refused);
    }

    /// Other brokers are let in again. If they have caught up, they can be in sync. If they never can, one of them may take over.
    pub fn followers_are_back(&self, restarted: &[BrokerId]) {
        if self.leadership().leader == self.broker_id && self.stops_followers() {
            self.tell_gap_again();
        }
        if let Some(followers) = self.progress.followers.lock().as_mut() {
            followers.have_restarted(restarted);
            if followers.has_newcomer(self.high_watermark()) {
                self.pending_changes.change.add(self.id());
            }
        }
    }

    /// The broker does not work any more. The high watermark does not wait for it if it is not in sync.
    pub fn follower_lost(&self, broker: BrokerId) {
        self.progress.with_followers(|followers| followers.lost(broker));
    }

    /// Whether this log must start over before it can take these batches. The leader's log may start in the middle of a batch. If this log ends there and has records, the
    /// batch does not fit.
    pub fn is_outdated(&self, records: &Bytes, leader_start_offset: i64) -> bool {
        let (start_offset, end_offset) = (self.log.start_offset(), self.log.end_offset());
        let begins_before = || BatchView::parse(records).is_ok_and(|first| first.header.base_offset < end_offset);
        start_offset < end_offset && end_offset <= leader_start_offset && begins_before()
    }

    /// Appends batches that were fetched from the leader of this epoch. The returned future completes when they are written.
    /// They may be written only after [`crate::log::PartitionLog::write_queued`].
    /// `others_in_sync` counts the in-sync replicas besides this one.
    pub fn queue_replicated(
        &self,
        records: &Bytes,
        leader_epoch: LeaderEpoch,
        gap_causes: GapCauses,
        others_in_sync: impl FnOnce() -> usize,
    ) -> Result<OffsetWait, ReplicaError> {
        let unchanged = self.check_follower(leader_epoch)?;
        let row = rows::row(rows::HIGH_WATERMARK, Some(self.high_watermark()));
        let takes_over = self.will_be_alone.load(Ordering::Acquire) || self.replaces_all.load(Ordering::Acquire);
        let flush_messages = if takes_over && self.sync_sole_replica { 1 } else { self.config.load().flush_messages };
        let (replicas, leader) = (unchanged.replicas, unchanged.leader);
        self.tail_source.store(leader, Ordering::Relaxed);
        let holes = self.holes_among(records, &gap_causes, leader);
        let compacted_below = self.compacted_below().max(gap_causes.purged_end);
        let holes_row = holes.as_ref().map(GivenUp::copied_row);
        let copying = Copying { row, flush_messages, may_use_reserve: false, compacted_below, holes_row };
        let mut appended = self.log.append_replicated(records, &copying);
        if let Err(LogError::Store(StoreError::LowSpace { free_bytes, needed_bytes })) = appended {
            let is_needed = others_in_sync() < self.min_in_sync().min(replicas);
            if self.are_from_coordinator(records) || may_copy_into_reserve(is_needed, free_bytes, needed_bytes) {
                appended = self.log.append_replicated(records, &Copying { may_use_reserve: true, ..copying });
            }
        }
        drop(unchanged);
        // Also after an error: the first batches may be queued.
        self.add_copied_holes(holes.filter(|holes| holes.offsets.start < self.log.next_offset()));
        let end_offset = appended.inspect_err(|error| self.leave_if_refused(error, replicas))?;
        self.metrics.copied_in(records.len() as u64);
        self.arrival.count(self.broker_id, records.len() as u64);
        if self.listed.as_follower.load(Ordering::Relaxed) {
            self.throttles.follower.count(records.len() as u64);
        }
        Ok(self.progress.written.wait_for(end_offset))
    }

    /// Whether [`Self::queue_replicated`] may take more than markers now.
    pub fn has_room_to_follow(&self, others_in_sync: impl FnOnce() -> usize) -> bool {
        match self.log.place().store.health() {
            Health::Writable => true,
            Health::LowSpace { free_bytes, needed_bytes } => {
                let is_needed = self.is_needed_for_min_isr(others_in_sync());
                is_internal(self.topic()) || may_copy_into_reserve(is_needed, free_bytes, needed_bytes)
            }
            Health::ReadOnly { .. } => false,
        }
    }

    /// Whether a coordinator has written these batches. The leader takes those on a full disk, too.
    fn are_from_coordinator(&self, records: &Bytes) -> bool {
        is_internal(self.topic())
            || Batches::new(records).all(|batch| batch.is_ok_and(|batch| batch.header.attributes.is_control()))
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn append_replicated(&self, records: &Bytes, leader_epoch: LeaderEpoch) -> Result<OffsetWait, ReplicaError> {
        let queued = self.queue_replicated(records, leader_epoch, GapCauses::UNKNOWN, || usize::MAX);
        self.log.write_queued();
        queued
    }

    /// `None` if the leader has all records of this log.
    fn truncation_offset(&self, leader: &LeaderLog) -> Result<Option<i64>, LogError> {
        match leader.location {
            Location::Continues => Ok(None),
            Location::Diverges { epoch, end_offset } => self.log.diverges_at(epoch, end_offset).map(Some),
            Location::Outside => Ok(Some(leader.log_end_offset)),
        }
    }

    pub(in crate::replica) fn tail_lock(&self) -> &tokio::sync::Mutex<()> {
        &self.tail_lock
    }

    /// While the tail has no room, the log still drops what the leader has deleted before it. That may make the room.
    async fn save_tail(
        &self,
        leader: &LeaderLog,
        leader_epoch: LeaderEpoch,
        cut: i64,
        leaders: Option<&dyn Leaders>,
    ) -> Result<truncated::SavedTail<'_>, ReplicaError> {
        let fills_holes = self.may_fill_holes_of(leader, cut, leaders).await?;
        let error = match truncated::save(self, leader, cut, fills_holes).await {
            Ok(saved) => return Ok(saved),
            Err(error) => error,
        };

        // Keeps one record before the tail. If a compacted log began at the tail, the next attempt would take it for a
        // log that has missed tombstones, and drop the tail unsaved.
        let deleted_end = leader.log_start_offset.min(cut.min(self.log.end_offset()) - 1);
        if deleted_end > self.log.undeleted_from() && !self.has_missed_loss() {
            drop(self.check_follower(leader_epoch)?);
            self.log.advance_start_offset(deleted_end, Reason::LogStart).await?;
        }
        Err(error.into())
    }

    /// Whether nothing of this log can stay. `cut` is where it would be truncated.
    fn must_start_over(&self, leader: &LeaderLog, cut: i64) -> bool {
        match leader.location {
            Location::Continues => false,
            // The leader knows no epochs below its start. So the logs may differ earlier, and this one may have missed
            // the markers of its open transactions.
            Location::Diverges { .. } => leader.log_start_offset > 0 && cut <= leader.log_start_offset,
            Location::Outside => self.log.end_offset() <= leader.log_start_offset,
        }
    }

    /// Committed records go only when no election counts on this replica any more, whatever the reason is. This tells the
    /// quorum, and fails until the metadata show it. After a restart, only the leader may know what is committed.
    pub(super) fn check_may_truncate(&self, cut: i64, leaders_high_watermark: i64) -> Result<(), LogError> {
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::TruncatedInIsr.is_back() {
            return Ok(());
        }

        let committed_end = self.high_watermark().max(leaders_high_watermark).min(self.log.end_offset());
        let drops_committed = cut.max(self.log.start_offset()) < committed_end;

        // 0.2.0 may have given the copy of a compacted log too new a first epoch. Then all its records seem to diverge,
        // and both high watermarks may be too old to show that they are committed.
        let start_offset = self.log.start_offset();
        let may_be_misjudged = cut <= start_offset && start_offset < self.log.purged_end()?;

        if (drops_committed || may_be_misjudged) && self.is_counted_on.load(Ordering::Acquire) {
            self.pending_changes.lost.add(self.id());
            return Err(LogError::Truncating(self.id()));
        }
        Ok(())
    }

    /// Removes what the leader does not have, from `cut` on or earlier.
    async fn remove_diverged(
        &self,
        mut leader: LeaderLog,
        leader_epoch: LeaderEpoch,
        mut cut: i64,
        leaders: Option<&dyn Leaders>,
    ) -> Result<(), ReplicaError> {
        // A leader that is gone would let each of its partitions wait for an answer.
        drop(self.check_follower(leader_epoch)?);
        let (id, log) = (self.id(), &self.log);
        let end_offset = log.end_offset();

        let mut reopened = Vec::new();
        let may_remove_committed = cut < self.high_watermark() || self.has_missed_rewind();
        if may_remove_committed {
            let planned = reopening::plan(leaders, self, leader_epoch, leader.location, cut).await?;
            leader.location = planned.location;
            cut = planned.cut;
            reopened = planned.reopened;
        }
        self.check_may_truncate(cut, leader.high_watermark)?;
        let start_offset = leader.log_start_offset;
        let history = match self.must_start_over(&leader, cut) {
            true => Some(deleted_batches::ask(leaders, self, leader_epoch, start_offset).await?),
            false => None,
        };
        let needs_refill = self.plan_refill(cut).await?;
        let _saved = self.save_tail(&leader, leader_epoch, cut, leaders).await?;
        let meets_stand_ins = may_remove_committed && self.meets_stand_ins(cut, &reopened).await;

        let removes_epoch = match leader.location {
            Location::Diverges { epoch, .. } => cut < end_offset && log.epoch_at(end_offset - 1)? > Some(epoch),
            Location::Continues | Location::Outside => false,
        };
        let changed: BoxFuture<Result<(), LogError>> = {
            // The change is queued before this broker can become the leader.
            let _unchanged = self.check_follower(leader_epoch)?;
            if log.end_offset() != end_offset {
                // It has started over from the archive meanwhile.
                return Err(LogError::Truncating(id).into());
            }
            self.note_answer(&leader);
            if cut < end_offset {
                info!(partition = %id, from = end_offset, to = cut, "removing records that the leader does not have");
            }
            match history {
                Some(history) => {
                    info!(partition = %id, from = end_offset, to = start_offset, "the leader no longer has the next records; starting over");
                    Box::pin(log.start_over_with(start_offset, history, Reason::LogStart))
                }
                None => Box::pin(self.queue_truncation(cut, &reopened, meets_stand_ins)),
            }
        };
        changed.await?;

        if needs_refill {
            self.resume_following_or_mend();
        }
        if removes_epoch {
            // If a power failure brought it back, it could beat the older records that take its place.
            log.flush().await?;
        }
        Ok(())
    }

    fn note_answer(&self, leader: &LeaderLog) {
        self.leader_offset.store(leader.high_watermark, Ordering::Relaxed);
        self.lost_tail.rule_out();
    }

    /// Adapts this log to the leader's: removes what the leader does not have, or takes over its high watermark and start.
    pub async fn follow_leader(
        &self,
        leader: &LeaderLog,
        leader_epoch: LeaderEpoch,
        leaders: Option<&dyn Leaders>,
    ) -> Result<(), ReplicaError> {
        let log = &self.log;
        // In boxes, so that other answers need no space for them.
        if let Some(cut) = self.truncation_offset(leader)? {
            Box::pin(self.remove_diverged(*leader, leader_epoch, cut, leaders)).await?;
        } else {
            if self.has_missed_rewind() {
                Box::pin(self.begin_refill_of_copy()).await?;
            }

            let _unchanged = self.check_follower(leader_epoch)?;
            self.note_answer(leader);
            self.note_match(leader_epoch);
            let committed = leader.high_watermark.min(log.end_offset());
            if committed > self.high_watermark() {
                // An estimate: it counts records before they are committed. At worst, a fetch waits for its limit.
                let written_bytes = self.written_bytes();
                let earlier_bytes = self.progress.committed_bytes.swap(written_bytes, Ordering::Relaxed);
                self.progress.commit(committed, written_bytes.saturating_sub(earlier_bytes) as usize);
            }
        }

        self.note_leader_log_start(leader.log_start_offset)?;
        if leader.log_start_offset > log.undeleted_from() {
            log.advance_start_offset(leader.log_start_offset.min(log.end_offset()), Reason::LogStart).await?;
        }
        Ok(())
    }

    /// How many committed records this follower lacks, as Kafka counts them. `None` if it does not follow another broker.
    pub fn replica_lag(&self) -> Option<i64> {
        let leadership = self.leadership();
        let follows = leadership.replicas > 1 && leadership.leader != self.broker_id;
        follows.then(|| (self.leader_offset.load(Ordering::Relaxed) - self.log.end_offset()).max(0))
    }

    /// Checks that this broker follows the leader of this epoch. That cannot change while the result lives.
    pub(super) fn check_follower(
        &self,
        leader_epoch: LeaderEpoch,
    ) -> Result<RwLockReadGuard<'_, Leadership>, ReplicaError> {
        let leadership = self.leadership.read();
        if self.is_gone() {
            return Err(ReplicaError::Unknown(self.id()));
        }
        let (got, current) = (leader_epoch, leadership.leader_epoch);
        if got != current || leadership.leader == self.broker_id {
            return Err(ReplicaError::FencedLeaderEpoch { got, current });
        }
        Ok(leadership)
    }
}
