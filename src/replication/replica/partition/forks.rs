//! Two replicas have different records of the same leader epoch ([`crate::replica::comparison`]).
//!
//! A follower in the ISR has all that was committed, so it becomes the leader, in the steps of [`super::lost_tail`]. Any
//! other follower saves its records to a file that only people delete, and copies the leader's.

use std::sync::atomic::Ordering;
use tracing::error;

use super::{Partition, ReplicaError};
use crate::cluster::NO_LEADER;
use crate::replica::followers::{FollowerFetch, LEADER_WENT_BACK};
use crate::replica::leaders::Leaders;
use crate::replica::reopening;
use crate::replica::truncated;
use crate::types::{BrokerId, LeaderEpoch};

/// In place of a leader epoch: a comparison was due, and stays so in later epochs.
const OWED: LeaderEpoch = -2;

impl Partition {
    pub(in crate::replica) fn owes_comparison(&self) -> bool {
        self.is_compared_in(OWED)
    }

    pub(in crate::replica) fn is_compared_in(&self, leader_epoch: LeaderEpoch) -> bool {
        self.compared_in.load(Ordering::Acquire) == leader_epoch
    }

    pub(in crate::replica) fn set_compared_in(&self, leader_epoch: Option<LeaderEpoch>) {
        self.compared_in.store(leader_epoch.unwrap_or(OWED), Ordering::Release);
    }

    /// The connection to the leader has failed, so its machine may have gone back in time.
    pub(in crate::replica) fn doubt_comparison(&self) {
        let doubt = |leader_epoch: LeaderEpoch| (leader_epoch != OWED).then_some(-1);
        let _ = self.compared_in.try_update(Ordering::AcqRel, Ordering::Acquire, doubt);
    }

    /// For each new leadership, before its epoch begins.
    pub(super) fn note_tail_source(&self, has_led: bool, next_leader: BrokerId) {
        let source = self.tail_source.load(Ordering::Relaxed);
        if has_led && self.log.next_offset() > self.epoch_start_offset.load(Ordering::Acquire) {
            self.tail_source.store(self.broker_id, Ordering::Relaxed);
        } else if source != self.broker_id && ![source, NO_LEADER].contains(&next_leader) {
            // The source compares its own log with the next leader's. So its return costs no comparison here.
            self.tail_source.store(NO_LEADER, Ordering::Relaxed);
        }
    }

    /// Whether the last records are from the present leader, perhaps of an earlier epoch.
    pub(in crate::replica) fn has_tail_of_leader(&self) -> bool {
        self.tail_source.load(Ordering::Relaxed) == self.leadership().leader
    }

    /// Whether the log ends with uncommitted records that this broker took as the leader. If another replica has others
    /// of that epoch in their place, it is this machine that went back.
    pub(in crate::replica) fn has_own_tail(&self) -> bool {
        self.tail_source.load(Ordering::Relaxed) == self.broker_id && self.high_watermark() < self.log.end_offset()
    }

    /// Whether a member of the ISR has shown that this leader has lost records. Then nobody may truncate to its log.
    pub(super) fn went_back(&self) -> bool {
        self.progress.followers.lock().as_ref().is_some_and(|followers| followers.leader_went_back())
    }

    /// If the fetch shows that, takes the next step to make the follower the leader.
    pub(super) fn note_if_gone_back(&self, fetch: &FollowerFetch) {
        // Older versions do not compare, but they may be further than this log.
        let is_of_own_epoch = fetch.last_fetched_epoch == self.leadership().leader_epoch;
        let is_ahead = is_of_own_epoch && fetch.fetch_offset > self.log.next_offset();
        if !is_ahead && fetch.fetch_offset != LEADER_WENT_BACK {
            return;
        }

        let is_absent = self.absent.read().contains(&fetch.replica);
        self.progress.with_followers(|followers| {
            if !followers.is_in_sync(fetch.replica) {
                return;
            }
            if !followers.leader_went_back() {
                error!(topic = %self.topic, partition = self.id().partition, follower = fetch.replica, "a follower has records that this leader has lost: this machine went back in time, for example to a snapshot. The follower takes over");
            }

            self.lost_tail.note_longer_follower();
            followers.fetched_longer(&FollowerFetch { fetch_offset: LEADER_WENT_BACK, ..*fetch }, is_absent);
        });
        self.give_way_if_gone_back();
    }

    /// Continues the handover to the follower. Both its fetches and its comparisons call this, because it sends only one kind.
    pub(super) fn give_way_if_gone_back(&self) {
        let followers = self.progress.followers.lock();
        let Some(followers) = followers.as_ref().filter(|followers| followers.leader_went_back()) else { return };
        if followers.is_successor_next() {
            self.pending_changes.lost.add(self.id());
        } else {
            self.pending_changes.change.add(self.id());
        }
    }

    /// Moves the records from `offset` on to a file.
    pub(in crate::replica) async fn leave_fork(
        &self,
        offset: i64,
        leader_epoch: LeaderEpoch,
        leaders: &dyn Leaders,
    ) -> Result<(), ReplicaError> {
        let cause = match self.log.epoch_at(self.log.end_offset() - 1)? {
            Some(_) => {
                "this replica and its leader have different records of one leader epoch: a machine went back in time, for example to a snapshot"
            }
            None => "this replica has records without leader epochs, which its leader does not seem to have",
        };
        // Any of these records may be committed.
        self.check_may_truncate(offset, i64::MAX)?;
        let reopened = reopening::open_at_fork(leaders, self, leader_epoch, offset).await?;
        let _saved = truncated::save_acknowledged(self, offset).await?;
        let needs_refill = self.plan_refill(offset).await?;
        let meets_stand_ins = self.meets_stand_ins(offset, &reopened).await;
        self.forget_sighting()?;

        let truncated = {
            let _unchanged = self.check_follower(leader_epoch)?;
            self.queue_truncation(offset, &reopened, meets_stand_ins)
        };
        error!(topic = %self.topic, partition = self.id().partition, offset, "{cause}. This replica's records are now in truncated/ of its log directory");

        truncated.await?;
        if needs_refill {
            self.resume_following_or_mend();
        }
        Ok(self.log.flush().await?)
    }
}
