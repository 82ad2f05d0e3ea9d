//! Fences the members of a group whose positions in memory may be ahead of a log (`../lost_tails.rs`).
//!
//! To a client this looks like a session timeout: it drops its positions, joins again and fetches the committed offsets.
//!
//! An offset that was committed in a transaction causes no fence. Its client either checks leader epochs, or does not
//! name the member in its commits. Such a commit would pass the fence, and the records would be processed twice.

use kafka_protocol::ResponseError;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

use super::{Followup, GroupEffects, GroupShard, ShardTimer};
use crate::cluster::decide::rewinds::Rewind;
use crate::group::classic::ClassicGroup;
use crate::group::kinds::Group;
use crate::group::offsets::OffsetKey;
use crate::group::records::{Fencing, is_of_fenced_group};
use crate::group::requests::CommitRequest;
use crate::group::streams::StreamsGroup;
use crate::types::LeaderEpoch;

/// Clients with older versions of OffsetCommit may only pass leader epochs on, as kafka-python 2 does.
const CHECKED_EPOCH_VERSION: i16 = 8;
/// The same for TxnOffsetCommit.
const CHECKED_EPOCH_TRANSACTION_VERSION: i16 = 3;
/// Clients with this version check leader epochs even if the application commits none.
const ALWAYS_CHECKED_VERSION: i16 = 9;

/// The default of `max.poll.interval.ms`.
pub(super) const FENCED_FOR: Duration = Duration::from_secs(300);

/// No member can have joined again while the broker was down. So a load counts [`FENCED_FOR`] anew, up to this age.
const LOADED_FENCE_AGE_MS: i64 = 24 * 60 * 60 * 1000;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl GroupShard {
    /// When the consumer that reads from this commit on would not notice a lost tail (KIP-320).
    pub(super) fn fencing_of(&self, request: &CommitRequest, key: &OffsetKey, leader_epoch: LeaderEpoch) -> Fencing {
        if request.passes_epochs_on || (request.generation < 0 && self.is_foreign_epoch(key, leader_epoch)) {
            return Fencing::Always;
        }
        if leader_epoch >= 0 {
            return if request.version < CHECKED_EPOCH_VERSION { Fencing::Always } else { Fencing::Never };
        }

        let checks_epochs = match request.generation {
            // A reset says nothing about the group's clients.
            ..0 => self
                .offsets
                .get(&key.group, &key.topic, key.partition)
                .is_some_and(|before| before.value.fencing != Fencing::Always),
            _ => request.version >= ALWAYS_CHECKED_VERSION,
        };
        if checks_epochs { Fencing::IfAhead } else { Fencing::Always }
    }

    /// The leader epoch of a commit, if it is that of the last record that the client has read.
    pub(super) fn true_epoch(
        &self,
        request: &CommitRequest,
        in_transaction: bool,
        key: &OffsetKey,
        leader_epoch: LeaderEpoch,
    ) -> Option<LeaderEpoch> {
        let first_version = if in_transaction { CHECKED_EPOCH_TRANSACTION_VERSION } else { CHECKED_EPOCH_VERSION };
        let is_checked = request.version >= first_version && !request.passes_epochs_on;
        (is_checked && leader_epoch >= 0 && !self.is_foreign_epoch(key, leader_epoch)).then_some(leader_epoch)
    }

    /// Offsets that are copied from another cluster can bring a higher epoch, which would hide the next lost tails.
    fn is_foreign_epoch(&self, key: &OffsetKey, leader_epoch: LeaderEpoch) -> bool {
        let topics = self.environment.topics();
        let state = topics.image.topic(&key.topic).and_then(|topic| topic.partition(key.partition));
        state.is_some_and(|state| leader_epoch > state.leader_epoch)
    }

    /// A fenced member of aiokafka commits its old position once more, without naming itself.
    pub(super) fn may_be_fenced_member(&self, request: &CommitRequest) -> bool {
        request.generation < 0
            && request.version < CHECKED_EPOCH_VERSION
            && self.fenced_groups.contains(&request.group_id)
    }

    /// Takes the value of a classic group's record.
    pub(super) fn replay_fence(&mut self, group_id: &Arc<str>, value: &[u8], timestamp_ms: i64) {
        if is_of_fenced_group(value) {
            self.loaded_fences.insert(Arc::clone(group_id), timestamp_ms);
        } else {
            self.loaded_fences.remove(group_id);
        }
    }

    /// A member that the last coordinator has fenced may send its old position to this one.
    pub(super) fn resume_fences(&mut self, effects: &mut GroupEffects) {
        for (group_id, written_ms) in std::mem::take(&mut self.loaded_fences) {
            if effects.now_ms.saturating_sub(written_ms) < LOADED_FENCE_AGE_MS {
                self.fenced_groups.insert(Arc::clone(&group_id));
                effects.set_timer(ShardTimer::Fenced(group_id), FENCED_FOR);
            }
        }
    }

    fn has_reader(&self, key: &OffsetKey) -> bool {
        self.groups.get(&key.group).is_some_and(|group| group.member_count() > 0 && group.is_subscribed_to(&key.topic))
    }

    /// Whether a member reads this partition that would not notice a lost tail. `may_be_ahead`: of the committed offset.
    pub(super) fn needs_fencing(&self, key: &OffsetKey, may_be_ahead: bool) -> bool {
        // Without an offset, a fenced member would follow `auto.offset.reset`, and could skip even more.
        let Some(committed) = self.offsets.get(&key.group, &key.topic, key.partition) else { return false };
        let may_miss_loss = match committed.value.fencing {
            Fencing::Never => false,
            Fencing::IfAhead => may_be_ahead,
            Fencing::Always => true,
        };
        may_miss_loss && self.has_reader(key) && !self.offsets.has_pending_in(&key.group)
    }

    /// Whether a member could skip records after the only broker went back.
    pub(super) fn may_skip_after(&self, group_id: &Arc<str>, rewind: Rewind) -> bool {
        // A node whose disk has lost writes uses leader epochs again, so no client can notice the loss.
        let is_restored = rewind >= Rewind::Whole;
        let keys = self.offsets.keys_of(group_id);
        keys.iter().any(|key| if is_restored { self.has_reader(key) } else { self.needs_fencing(key, false) })
    }

    pub(super) fn fence_after_rewind(&mut self, group_id: Arc<str>, effects: &mut GroupEffects) {
        self.fence_members(&group_id, effects);
        self.pending_fences.insert(Arc::clone(&group_id));
        effects.follow_up(Followup::Fence(group_id));
        effects.cut();
    }

    pub(super) fn fence_stored(
        &mut self,
        group_id: Arc<str>,
        error: Option<ResponseError>,
        effects: &mut GroupEffects,
    ) {
        if error.is_some() {
            effects.set_timer(ShardTimer::FenceAgain(group_id), RETRY_PAUSE);
        } else {
            self.pending_fences.remove(&group_id);
            self.forget_rewind_if_fenced();
        }
    }

    /// Until all fences are stored, a new load brings the members back, and must fence them again.
    pub(super) fn forget_rewind_if_fenced(&self) {
        if self.pending_fences.is_empty() {
            self.environment.rewinds.lock().remove(&self.partition);
        }
    }

    /// All members go, because any of them may have the partition during a rebalance.
    pub(super) fn fence_members(&mut self, group_id: &Arc<str>, effects: &mut GroupEffects) {
        let Some(group) = self.groups.get(group_id) else { return };
        warn!(group = %group_id, members = group.member_count(), "a partition may have lost records that this group had read. Its members must join again, so that they skip no new ones");

        self.fenced_groups.insert(Arc::clone(group_id));
        effects.set_timer(ShardTimer::Fenced(Arc::clone(group_id)), FENCED_FOR);

        let fenced = match group {
            Group::Classic(_) => {
                self.with_classic(group_id, effects, ClassicGroup::dismiss_all);
                Ok(())
            }
            Group::Consumer(group) => {
                let member_ids: Vec<_> = group.members().map(|(id, _)| Arc::clone(id)).collect();
                self.fence(group_id, &member_ids, effects)
            }
            Group::Streams(group) => {
                let member_ids: Vec<_> = group.members().map(|(id, _)| Arc::clone(id)).collect();
                self.decide_on::<StreamsGroup, _>(group_id, effects, |draft, _| {
                    member_ids.iter().for_each(|member_id| draft.fence(member_id));
                    Ok(())
                })
            }
            // Its members keep no positions.
            Group::Share(_) => Ok(()),
        };
        debug_assert!(fenced.is_ok(), "the group exists, and no member stays that could need a migration");
    }
}
