//! ShareGroupHeartbeat, ShareGroupDescribe, and the partitions in which a share group has a state.

use kafka_protocol::ResponseError;
use std::sync::Arc;
use uuid::Uuid;

use super::{Followup, GroupEffects, GroupShard};
use crate::group::consumer::{GroupError, MemberTimer};
use crate::group::kinds::Group;
use crate::group::share::ShareGroup;
use crate::group::share::heartbeat::{DescribedShareGroup, ShareHeartbeat, ShareHeartbeatReply};
use crate::group::share::topics::{Beginning, ShareTopics};
use crate::types::share_partition::SharePartitionId;

impl GroupShard {
    /// The first member creates the group, or an administrator who sets offsets.
    fn ensure_share_group(&mut self, group_id: &Arc<str>, effects: &mut GroupEffects) {
        if self.groups.contains_key(group_id) {
            return;
        }
        self.groups.insert(group_id.clone(), Group::Share(Box::new(ShareGroup::new(group_id.clone()))));
        effects.follow_up(Followup::GroupReplaced { group_id: group_id.clone(), before: None });
    }

    /// ShareGroupHeartbeat of a member that joins or stays.
    ///
    /// # Errors
    /// `GroupIdNotFound`, otherwise as [`crate::group::share::ShareDraft::heartbeat`].
    pub fn share_heartbeat(
        &mut self,
        group_id: &Arc<str>,
        asked: &ShareHeartbeat,
        effects: &mut GroupEffects,
    ) -> Result<ShareHeartbeatReply, GroupError> {
        let is_new = asked.epoch == 0 && !self.groups.contains_key(group_id);
        if is_new {
            self.ensure_share_group(group_id, effects);
        }
        let beat = self.decide_on::<ShareGroup, _>(group_id, effects, |draft, around| draft.heartbeat(asked, around));
        if is_new && beat.is_err() {
            self.groups.remove(group_id);
        }
        beat
    }

    /// # Errors
    /// `GroupIdNotFound`, `UnknownMemberId`.
    pub fn share_leave(
        &mut self,
        group_id: &str,
        member_id: &str,
        effects: &mut GroupEffects,
    ) -> Result<ShareHeartbeatReply, GroupError> {
        let left = self.decide_on::<ShareGroup, _>(group_id, effects, |draft, around| draft.leave(member_id, around));
        if left.is_ok() {
            tracing::info!(group = group_id, member = member_id, "a member has left the group");
        }
        left
    }

    pub(super) fn share_member_is_late(&mut self, group_id: &str, timer: &MemberTimer, effects: &mut GroupEffects) {
        let member_id = timer.member_id();
        if self.decide_on::<ShareGroup, _>(group_id, effects, |draft, around| draft.leave(member_id, around)).is_ok() {
            tracing::info!(group = group_id, member = %member_id, why = timer.reason(), "removed a member");
        }
    }

    /// # Errors
    /// `GroupIdNotFound`.
    pub fn share_describe(&self, group_id: &str) -> Result<DescribedShareGroup, GroupError> {
        match self.groups.get(group_id) {
            Some(Group::Share(group)) => Ok(group.describe()),
            _ => Err(GroupError::new(ResponseError::GroupIdNotFound, format!("Group {group_id} not found."))),
        }
    }

    /// The state of these partitions was created, or could not be created.
    ///
    /// # Errors
    /// `GroupIdNotFound`.
    pub fn share_partitions_have_begun(
        &mut self,
        group_id: &str,
        partitions: &[(Uuid, i32)],
        succeeded: bool,
        effects: &mut GroupEffects,
    ) -> Result<(), GroupError> {
        self.decide_on::<ShareGroup, _>(group_id, effects, |draft, _| {
            draft.partitions_have_begun(partitions, succeeded);
            Ok(())
        })
    }

    /// The partitions in which the group has a state.
    ///
    /// # Errors
    /// `GroupIdNotFound`.
    pub fn share_topics(&self, group_id: &str) -> Result<Arc<ShareTopics>, GroupError> {
        match self.groups.get(group_id) {
            Some(Group::Share(group)) => Ok(group.topics().clone()),
            _ => Err(GroupError::new(ResponseError::GroupIdNotFound, format!("Group {group_id} not found."))),
        }
    }

    /// AlterShareGroupOffsets: the group continues at other offsets. Returns the states to create.
    ///
    /// # Errors
    /// `NonEmptyGroup`, or `GroupIdNotFound` for a group of another type.
    pub fn share_set_offsets(
        &mut self,
        group_id: &Arc<str>,
        offsets: &[(Uuid, i32, i64)],
        found_epoch: i32,
        effects: &mut GroupEffects,
    ) -> Result<Vec<Beginning>, GroupError> {
        self.ensure_share_group(group_id, effects);
        self.decide_on::<ShareGroup, _>(group_id, effects, |draft, around| {
            draft.check_empty()?;
            Ok(draft.begin_at(offsets, found_epoch, around))
        })
    }

    /// Removes the group from topics, or from all (`None`) before it is deleted.
    ///
    /// # Errors
    /// `GroupIdNotFound`, `NonEmptyGroup`.
    pub fn share_end_topics(
        &mut self,
        group_id: &str,
        only: Option<&[Uuid]>,
        effects: &mut GroupEffects,
    ) -> Result<Vec<SharePartitionId>, GroupError> {
        self.decide_on::<ShareGroup, _>(group_id, effects, |draft, around| {
            draft.check_empty()?;
            Ok(draft.end_topics(&around.topics.image, only))
        })
    }

    /// # Errors
    /// `GroupIdNotFound`.
    pub fn share_topics_have_ended(
        &mut self,
        group_id: &str,
        topic_ids: &[Uuid],
        effects: &mut GroupEffects,
    ) -> Result<(), GroupError> {
        self.decide_on::<ShareGroup, _>(group_id, effects, |draft, _| {
            draft.topics_have_ended(topic_ids);
            Ok(())
        })
    }

    /// Share groups forget deleted topics. The share coordinator does the same.
    pub(super) fn share_forget_topics(&mut self, topic_ids: &[Uuid], effects: &mut GroupEffects) {
        let mut groups: Vec<Arc<str>> =
            self.groups.values().filter(|group| matches!(group, Group::Share(_))).map(|g| g.id().clone()).collect();
        groups.sort();
        for group_id in groups {
            let forgotten = self.decide_on::<ShareGroup, _>(&group_id, effects, |draft, _| {
                draft.forget_topics(topic_ids);
                Ok(())
            });
            debug_assert!(forgotten.is_ok());
            effects.cut();
        }
    }
}
