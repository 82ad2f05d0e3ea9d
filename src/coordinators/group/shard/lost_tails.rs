//! Finds and corrects the offsets that were committed before their partition lost its tail (`../lost_tails.rs`).

use kafka_protocol::ResponseError;
use std::sync::Arc;
use tracing::warn;

use super::{Followup, GroupEffects, GroupShard};
use crate::cluster::{MetadataImage, NO_LEADER};
use crate::group::offsets::OffsetKey;
use crate::group::records::{CommittedOffset, Doubt, Fencing, offset_record};
use crate::types::{LeaderEpoch, TopicIdPartition};

/// The lost tails of a partition that an offset does not take into account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::group) struct Losses {
    pub id: TopicIdPartition,
    pub first: LeaderEpoch,
    pub last: LeaderEpoch,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(in crate::group) struct Outdated {
    pub key: OffsetKey,
    pub offset: i64,
    pub losses: Losses,
}

pub(in crate::group) fn partition_id(image: &MetadataImage, key: &OffsetKey) -> Option<TopicIdPartition> {
    Some(TopicIdPartition { topic_id: image.topic_id(&key.topic)?, partition: key.partition })
}

impl GroupShard {
    /// [`CommittedOffset::known_loss`] for a new commit. An offset that lacks a loss there is corrected as soon as the
    /// partition's leader answers. `compared_after`: the last loss before the commit was compared with the log, if it was.
    ///
    /// # Errors
    /// `CoordinatorLoadInProgress` if the commit may cover skipped records. Clients retry until the offset is checked.
    pub(super) fn known_loss(
        &self,
        image: &MetadataImage,
        key: &OffsetKey,
        offset: i64,
        true_epoch: Option<LeaderEpoch>,
        compared_after: Option<LeaderEpoch>,
    ) -> Result<Option<LeaderEpoch>, ResponseError> {
        if !image.has_lost_tails() {
            return Ok(None);
        }

        let Some(id) = partition_id(image, key) else { return Ok(None) };
        let is_offline = image.partition(&id).is_none_or(|state| state.leader == NO_LEADER);
        let last_loss = image.last_lost_tail(&id);
        let known_loss = match self.offsets.get(&key.group, &key.topic, key.partition) {
            // The consumer may have read nothing since the loss.
            Some(before) if before.value.offset == offset || (is_offline && compared_after.is_none()) => {
                // The new commit may lack the leader epoch that has shown what the old one knows.
                before.value.known_loss.max(before.value.checked_epoch().min(last_loss))
            }
            Some(_) if self.needs_fencing(key, true) && self.outdated(image, key.clone()).is_some() => {
                return Err(ResponseError::CoordinatorLoadInProgress);
            }
            Some(_) => compared_after.or(last_loss),
            // A leader that has neither answered nor reported has hardly any new records.
            None => compared_after.or_else(|| image.last_resumed_loss(&id)),
        };

        // Only the leader can tell for sure: a second unclean election can bring the records back.
        let may_be_lost = |epoch| {
            image.lost_tail_after(&id, epoch).is_some()
                && image.resumption_after(&id, epoch).is_none_or(|resumed_at| offset > resumed_at)
        };
        Ok(match true_epoch.filter(|epoch| may_be_lost(*epoch)) {
            // It still takes the losses before that epoch into account.
            Some(epoch) => known_loss.min(Some(epoch)),
            None => known_loss,
        })
    }

    pub(super) fn outdated(&self, image: &MetadataImage, key: OffsetKey) -> Option<Outdated> {
        let value = &self.offsets.get(&key.group, &key.topic, key.partition)?.value;
        let id = partition_id(image, &key)?;
        let known_epoch = value.known_epoch();
        let losses = Losses { id, first: image.lost_tail_after(&id, known_epoch)?, last: image.last_lost_tail(&id)? };
        Some(Outdated { key, offset: value.offset, losses })
    }

    /// Of one group, or of all.
    pub(in crate::group) fn outdated_offsets(&self, only: Option<&Arc<str>>) -> Vec<Outdated> {
        let topics = self.environment.topics();
        let groups: Vec<&Arc<str>> = only.map_or_else(|| self.groups.keys().collect(), |group| vec![group]);
        let keys = groups.into_iter().flat_map(|group| self.offsets.keys_of(group));
        keys.filter_map(|key| self.outdated(&topics.image, key)).collect()
    }

    /// `resumed_at` is the offset of the first record after the losses. Returns false if the group stays ahead of it.
    pub(in crate::group) fn correct_offset(
        &mut self,
        asked: Outdated,
        resumed_at: i64,
        effects: &mut GroupEffects,
    ) -> bool {
        let Some(Outdated { key, offset, losses }) = self.outdated(&self.environment.topics().image, asked.key) else {
            return true;
        };
        // A later plain commit would win over the offset of an open transaction.
        if losses != asked.losses || self.offsets.has_pending(&key.group, &key.topic, key.partition) {
            return offset <= resumed_at;
        }

        // A member may be further on than its commit. One batch has both changes, so no failover parts them.
        if self.needs_fencing(&key, offset > resumed_at) {
            self.fence_members(&key.group, effects);
        }

        let Some(before) = self.offsets.get(&key.group, &key.topic, key.partition) else { return true };
        let mut value = CommittedOffset { known_loss: Some(losses.last), ..before.value.clone() };
        // A transaction of lost records commits up to this limit. It is that of the earlier loss only if the group has
        // read nothing since.
        let earlier = value.doubt.filter(|earlier| earlier.passed_at_ms.is_none());
        value.doubt = Some(Doubt::above(earlier.map_or(resumed_at, |earlier| earlier.above.min(resumed_at))));
        if value.offset > resumed_at {
            warn!(group = %key.group, topic = %key.topic, partition = key.partition, from = value.offset, to = resumed_at, "the partition has lost records that this group had read. Its offset goes back, so that it skips no new ones");
            if value.checked_epoch().is_some() {
                value.fencing = Fencing::IfAhead;
            }
            value.offset = resumed_at;
            value.leader_epoch = -1;
        }

        effects.append(offset_record(&key.group, &key.topic, key.partition, &value));
        effects.follow_up(Followup::Offset(self.offsets.put(key, value)));
        effects.cut();
        true
    }
}
