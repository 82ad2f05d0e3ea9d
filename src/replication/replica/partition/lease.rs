//! What a leader does while its lease is over or in doubt. Another broker may lead by now, or the quorum may only be down.
//!
//! Fetches do not tell which: after a pause of the process, old ones wait in its sockets. Only a follower that copies a
//! new record does. So `acks=1` waits for the in-sync replicas, as `acks=all` does.

use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};

use super::{Leadership, Partition, ReplicaError};
use crate::log::partition_log::Appended;
use crate::replica::waiters::OffsetWait;
use crate::types::LeaderEpoch;

/// How often a waiting write looks whether it still needs the followers.
const DOUBT_INTERVAL: Duration = Duration::from_millis(20);

/// How often a leader that drains looks at its followers, for the case that the high watermark stands still.
const DRAIN_INTERVAL: Duration = Duration::from_millis(100);

impl Partition {
    pub(in crate::replica) fn is_lease_over(&self) -> bool {
        self.lease.is_over()
    }

    /// What an `acks=1` write still waits for after it is written. Ask just before the answer: the process or the disk
    /// may have stood still since the append.
    ///
    /// # Errors
    /// Another broker leads or has led meanwhile, and may not have the records.
    pub fn confirm_written(&self, appended: &Appended) -> Result<OffsetWait, ReplicaError> {
        if !self.needs_followers(appended)? {
            return Ok(OffsetWait::Passed);
        }

        let wait = self.progress.committed.wait_for(appended.last_offset + 1);
        // An election before this wait has not ended it. The successor's records could move the high watermark.
        self.check_kept(&self.leadership(), appended)?;
        Ok(wait)
    }

    /// Whether this broker leads, and has these records.
    fn check_kept(&self, leadership: &Leadership, appended: &Appended) -> Result<(), ReplicaError> {
        self.check(leadership, -1)?;
        let is_kept = leadership.leader_epoch == appended.leader_epoch
            || matches!(self.log.diverging_epoch(appended.leader_epoch, appended.last_offset + 1), Ok(None));
        if is_kept { Ok(()) } else { Err(self.not_leader()) }
    }

    fn needs_followers(&self, appended: &Appended) -> Result<bool, ReplicaError> {
        let leadership = self.leadership.read();
        if leadership.replicas <= 1 {
            return Ok(false);
        }
        self.check_kept(&leadership, appended)?;

        let end_offset = appended.last_offset + 1;
        if self.may_have_successor() {
            return Ok(true);
        }
        // Before the flags are read: either a handover sees this write, or this write sees the handover.
        self.acks_1_end.fetch_max(end_offset, Ordering::SeqCst);

        // A reassignment, an election or a stop can depose this leader at any moment. Its successor may lack these records.
        let is_stopping = self.pending_changes.is_stopping.load(Ordering::SeqCst);
        let hands_over = is_stopping
            || self.is_leaving.load(Ordering::Acquire)
            || self.drains_in.load(Ordering::SeqCst) == leadership.leader_epoch;
        let needs_complete_elr = is_stopping
            || self.pending_changes.is_quorum_ending.load(Ordering::SeqCst)
            || self.complete_elr_in.load(Ordering::SeqCst) == leadership.leader_epoch;
        drop(leadership);
        if hands_over && self.is_copied(end_offset) != Some(true) {
            return Ok(true);
        }

        // A replica outside the ISR can become the successor too (KIP-966).
        let has_lagging_eligible = needs_complete_elr && !self.lagging_eligible(end_offset).is_empty();
        if has_lagging_eligible && !is_stopping {
            self.pending_changes.disqualify.add(self.id());
        }
        if hands_over || needs_complete_elr {
            // A broker that was deposed meanwhile knows of no replica that lags.
            self.check_kept(&self.leadership(), appended)?;
        }
        Ok(has_lagging_eligible)
    }

    /// Whether each replica that could take over has the log up to here. `None` unless this broker leads other replicas.
    fn is_copied(&self, end_offset: i64) -> Option<bool> {
        let followers = self.progress.followers.lock();
        let followers = followers.as_ref()?;
        // With too few in-sync replicas, the high watermark stands still.
        Some(
            self.high_watermark() >= end_offset
                || (followers.are_too_few() && followers.copied_end(end_offset) == end_offset),
        )
    }

    /// From now on, `acks=1` waits for the in-sync replicas, from this leader epoch until another broker leads.
    pub(in crate::replica) fn begin_drain(&self, leader_epoch: LeaderEpoch) {
        self.drains_in.fetch_max(leader_epoch, Ordering::SeqCst);
        if self.leadership().leader_epoch == leader_epoch
            && let Some(followers) = self.progress.followers.lock().as_mut()
        {
            followers.begin_drain();
        }
    }

    /// As [`Self::begin_drain`]. Ends when the in-sync replicas have the earlier writes.
    pub(in crate::replica) async fn drain(&self, leader_epoch: LeaderEpoch) -> Result<(), ReplicaError> {
        self.begin_drain(leader_epoch);
        let end_offset = self.log.end_offset();
        while self.is_copied(end_offset) == Some(false) {
            if let Ok(ended) = timeout(DRAIN_INTERVAL, self.progress.committed.wait_for(end_offset).done()).await {
                return ended;
            }
        }
        Ok(())
    }

    /// The other end of the wait from [`Self::confirm_written`]. With too few in-sync replicas, nothing is committed.
    ///
    /// # Errors
    /// As there.
    pub async fn until_confirmed(&self, appended: &Appended) -> Result<(), ReplicaError> {
        while self.needs_followers(appended)? {
            sleep(DOUBT_INTERVAL).await;
        }
        Ok(())
    }

    fn may_have_successor(&self) -> bool {
        self.lease.is_in_doubt() || self.pending_changes.stalled.has(&self.log) || self.is_giving_way()
    }

    /// Call it before you tell a client that it is ahead of this log. It would reset its position, or give up.
    ///
    /// # Errors
    /// Another broker may have led since `leader_epoch`, and have the client's offsets.
    pub fn check_no_successor(&self, leader_epoch: LeaderEpoch) -> Result<(), ReplicaError> {
        // First, because the doubt ends only after the metadata have named a successor.
        let is_in_doubt = self.lease.is_in_doubt();
        let leadership = self.check_still_leads(leader_epoch)?;
        if leadership.replicas > 1 && is_in_doubt { Err(self.not_leader()) } else { Ok(()) }
    }

    /// As [`Self::check_leader`], for an epoch that this broker has read earlier. Its error suits each client.
    pub fn check_still_leads(&self, leader_epoch: LeaderEpoch) -> Result<Leadership, ReplicaError> {
        let leadership = self.check_leader(-1)?;
        if leadership.leader_epoch == leader_epoch { Ok(leadership) } else { Err(self.not_leader()) }
    }

    /// Ends writes that wait for followers in vain. Another broker may lead, and the producers should ask for it.
    pub fn end_hopeless_writes(&self, silence: Duration) {
        if self.commits_nothing(silence) {
            self.progress.committed.interrupt(&self.not_leader());
        }
    }

    /// Ends the waits for a disk that hangs. Producers look for the new leader, and a fetcher goes on with the partitions
    /// of other log directories.
    pub(in crate::replica) fn end_hung_writes(&self) {
        let error = self.not_leader();
        self.progress.written.interrupt(&error);
        self.progress.committed.interrupt(&error);
    }

    /// Whether only the quorum could move the high watermark: too few replicas are in sync, or none of the others has
    /// fetched for this time.
    pub(super) fn commits_nothing(&self, silence: Duration) -> bool {
        let followers = self.progress.followers.lock();
        followers.as_ref().is_some_and(|followers| followers.are_too_few() || followers.are_silent(silence))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use std::sync::Arc;
    use tokio::time::{Instant, advance};

    use super::super::Acks;
    use super::super::tests::{ME, fixture, led_by};
    use super::*;
    use crate::log::append::BatchInfo;
    use crate::log::fixtures::{build, plain, settle};
    use crate::log::producers::AppendOrigin;
    use crate::protocol::record_batch::BatchView;
    use crate::replica::followers::FollowerFetch;
    use crate::sim::memory_store::MemoryStore;

    const PAUSE: Duration = Duration::from_secs(14);

    struct Leader(Arc<MemoryStore>, Partition);

    impl Leader {
        /// Leads three replicas, with a new lease.
        fn new(in_sync: usize) -> Self {
            let (store, partition) = fixture();
            partition.lease.renew(Instant::now());
            partition.set_leadership(&led_by(ME, 0, 3, in_sync));
            Self(store, partition)
        }

        /// Writes a record with `acks=1`, and returns its offset.
        fn write(&self) -> Result<i64, ReplicaError> {
            let records = build(&plain(&[1]));
            let info = BatchInfo::new(0, &BatchView::parse(&records).unwrap().header, None);
            let (appended, _) = self.1.append(records, &[info], AppendOrigin::Client, Acks::Leader, -1, None)?;
            settle(&*self.0);
            Ok(appended.last_offset)
        }

        fn confirm(&self, last_offset: i64) -> Result<OffsetWait, ReplicaError> {
            let appended =
                Appended { base_offset: last_offset, last_offset, leader_epoch: 0, duplicate_timestamp_ms: None };
            self.1.confirm_written(&appended)
        }

        fn is_acknowledged(&self, offset: i64) -> bool {
            let wait = self.confirm(offset);
            wait.is_ok_and(|wait| wait.done().now_or_never() == Some(Ok(())))
        }

        fn followers_fetch(&self, fetch_offset: i64) {
            for replica in [2, 3] {
                let fetch = FollowerFetch {
                    replica,
                    broker_epoch: 7,
                    leader_epoch: -1,
                    fetch_offset,
                    last_fetched_epoch: -1,
                    log_start_offset: 0,
                };
                self.1.locate(&fetch).unwrap();
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_has_hung_needs_the_followers() {
        let leader = Leader::new(3);
        let offset = leader.write().unwrap();

        leader.1.pending_changes.stalled.set(leader.1.log.place().store.path(), true);
        assert!(leader.confirm(offset).unwrap().done().now_or_never().is_none());
        assert!(leader.write().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_known_successor_counts_too() {
        let leader = Leader::new(3);
        assert!(leader.1.check_no_successor(0).is_ok());
        for (next, leader_epoch) in [(2, 1), (ME, 2)] {
            leader.1.set_leadership(&led_by(next, leader_epoch, 3, 3));
            assert!(leader.1.check_no_successor(0).is_err());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_of_a_later_epoch_acknowledges_only_what_it_has_kept() {
        let leader = Leader::new(3);
        let kept = leader.write().unwrap();
        leader.1.set_leadership(&led_by(ME, 2, 3, 3));
        let replaced = leader.write().unwrap();

        assert!(leader.is_acknowledged(kept));
        assert!(!leader.is_acknowledged(replaced), "the record at this offset is not from epoch 0");
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_drains_needs_the_followers_until_another_one_leads() {
        let leader = Leader::new(3);
        let before = leader.write().unwrap();
        assert!(leader.1.drain(0).now_or_never().is_none());

        let after = leader.write().unwrap();
        leader.followers_fetch(before + 1);
        assert!(!leader.is_acknowledged(after));

        leader.1.set_leadership(&led_by(ME, 1, 3, 3));
        assert!(!leader.is_acknowledged(after), "a change of settings has ended the drain");

        leader.1.set_leadership(&led_by(2, 2, 3, 3));
        leader.1.set_leadership(&led_by(ME, 3, 3, 3));
        assert!(leader.is_acknowledged(after));
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_stops_waiting_when_too_few_replicas_are_left_to_commit_it() {
        let leader = Leader::new(2);
        let mut config = (*leader.1.config()).clone();
        config.min_insync_replicas = 2;
        leader.1.set_config(Arc::new(config));
        leader.1.drain(0).now_or_never();

        let offset = leader.write().unwrap();
        let appended =
            Appended { base_offset: offset, last_offset: offset, leader_epoch: 0, duplicate_timestamp_ms: None };
        let mut waiting = Box::pin(leader.1.until_confirmed(&appended));
        assert!(waiting.as_mut().now_or_never().is_none());

        leader.1.set_leadership(&led_by(ME, 0, 3, 1));
        advance(DOUBT_INTERVAL * 2).await;
        assert_eq!(waiting.now_or_never(), Some(Ok(())));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_drains_although_too_few_replicas_are_in_sync_to_commit() {
        let leader = Leader::new(2);
        let mut config = (*leader.1.config()).clone();
        config.min_insync_replicas = 3;
        leader.1.set_config(Arc::new(config));
        let before = leader.write().unwrap();
        let mut draining = Box::pin(leader.1.drain(0));
        assert!(draining.as_mut().now_or_never().is_none());

        let after = leader.write().unwrap();
        leader.followers_fetch(before + 1);
        advance(DRAIN_INTERVAL * 2).await;
        assert_eq!(draining.now_or_never(), Some(Ok(())));
        assert!(!leader.is_acknowledged(after));

        leader.followers_fetch(after + 1);
        assert!(leader.is_acknowledged(after));
    }

    #[tokio::test(start_paused = true)]
    async fn before_a_handover_a_write_waits_until_no_eligible_replica_lacks_it() {
        let leader = Leader::new(2);
        let mut config = (*leader.1.config()).clone();
        config.min_insync_replicas = 2;
        leader.1.set_config(Arc::new(config));
        let mut alone = led_by(ME, 0, 3, 1);
        alone.rare.get_or_insert_default().eligible_leader_replicas.push(2);
        leader.1.set_leadership(&alone);
        assert!(leader.1.lagging(leader.1.acks_1_end()).is_empty());

        let offset = leader.write().unwrap();
        assert!(leader.is_acknowledged(offset));
        assert_eq!(leader.1.lagging(leader.1.acks_1_end())[..], [2]);

        let offset = leader.write().unwrap();
        let pending = &leader.1.pending_changes;
        for flag in [&pending.is_stopping, &pending.is_quorum_ending] {
            flag.store(true, Ordering::SeqCst);
            assert!(!leader.is_acknowledged(offset));
            flag.store(false, Ordering::SeqCst);
        }
        leader.1.require_complete_elr();
        assert!(!leader.is_acknowledged(offset));
        assert_eq!(pending.disqualify.take(), [leader.1.id()]);

        leader.1.set_leadership(&led_by(ME, 0, 3, 1));
        assert!(leader.is_acknowledged(offset));
    }

    #[tokio::test(start_paused = true)]
    async fn fetches_from_before_a_pause_acknowledge_nothing() {
        let leader = Leader::new(3);
        let before = leader.write().unwrap();
        assert!(leader.is_acknowledged(before));
        advance(PAUSE).await;
        assert!(!leader.is_acknowledged(before), "its answer was not sent before the pause");
        leader.followers_fetch(before + 1);
        let after = leader.write().unwrap();
        assert!(!leader.is_acknowledged(after));
        let waiting = leader.confirm(after).unwrap();
        leader.1.set_leadership(&led_by(2, 1, 3, 3));
        leader.1.lease.renew(Instant::now());
        assert!(matches!(waiting.done().await, Err(ReplicaError::NotLeader { .. })));
        assert!(!leader.is_acknowledged(after));
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_partition_takes_records_while_only_the_quorum_is_down() {
        let leader = Leader::new(3);
        leader.followers_fetch(0);
        advance(PAUSE).await;
        let offset = leader.write().unwrap();
        leader.followers_fetch(offset + 1);
        assert!(leader.is_acknowledged(offset));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_nobody_has_heard_for_long_accepts_nothing() {
        let leader = Leader::new(3);
        leader.write().unwrap();
        advance(PAUSE).await;
        assert!(matches!(leader.write(), Err(ReplicaError::NotLeader { .. })), "another broker may lead by now");
        leader.1.set_leadership(&led_by(ME, 0, 3, 1));
        assert!(leader.is_acknowledged(leader.write().unwrap()), "no other one can lead");
        let mut config = (*leader.1.config()).clone();
        config.min_insync_replicas = 2;
        leader.1.set_config(Arc::new(config));
        assert!(matches!(leader.write(), Err(ReplicaError::NotLeader { .. })), "an eligible replica can lead");
    }
}
