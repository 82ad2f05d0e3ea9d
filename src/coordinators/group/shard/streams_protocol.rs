//! StreamsGroupHeartbeat and StreamsGroupDescribe.

use std::sync::Arc;

use super::{Followup, GroupEffects, GroupShard, ShardTimer, millis};
use crate::group::consumer::{Draft, GroupError, LEFT_EPOCH, MemberTimer};
use crate::group::environment::streams_settings;
use crate::group::kinds::Group;
use crate::group::streams::heartbeat::{StreamsHeartbeat, StreamsReply};
use crate::group::streams::{StreamsGroup, StreamsSurroundings};
use crate::protocol::streams::DescribedGroup;

impl GroupShard {
    /// # Errors
    /// `GroupIdNotFound`, otherwise as [`heartbeat`](crate::group::streams::StreamsDraft::heartbeat) and
    /// [`leave`](crate::group::streams::StreamsDraft::leave).
    pub fn streams_heartbeat(
        &mut self,
        group_id: &Arc<str>,
        asked: &StreamsHeartbeat,
        effects: &mut GroupEffects,
    ) -> Result<StreamsReply, GroupError> {
        if asked.epoch <= LEFT_EPOCH {
            self.decide_on::<StreamsGroup, _>(group_id, effects, |draft, _| draft.leave(asked))?;
            tracing::info!(group = %group_id, member = %asked.member_id, epoch = asked.epoch, "a member has left the group");
            return Ok(StreamsReply { epoch: asked.epoch, ..StreamsReply::default() });
        }
        let is_new = match self.groups.get(group_id) {
            None => asked.epoch == 0,
            // An empty group may start again with either protocol.
            Some(group @ Group::Classic(_)) => asked.epoch == 0 && group.state().is_empty(),
            Some(_) => false,
        };
        if is_new {
            return self.found_streams(group_id, asked, effects);
        }
        let beat =
            self.decide_on::<StreamsGroup, _>(group_id, effects, |draft, around| draft.heartbeat(asked, around))?;
        Self::delay_streams(group_id, &beat, effects);
        Ok(beat)
    }

    /// The first member creates the group, or replaces an empty classic one.
    fn found_streams(
        &mut self,
        group_id: &Arc<str>,
        asked: &StreamsHeartbeat,
        effects: &mut GroupEffects,
    ) -> Result<StreamsReply, GroupError> {
        let (config, topics) = (self.environment.config(), self.environment.topics());
        let mut group = StreamsGroup::new(group_id.clone());
        let settings = streams_settings(group_id, &config, &topics.image);
        let (hashes, now_ms) = (&mut self.hashes, effects.now_ms);
        let mut around =
            StreamsSurroundings { config: &config, settings, topics: &topics, hashes, now_ms, shown: None };
        let mut draft = Draft::new(&mut group);
        let beat = draft.heartbeat(asked, &mut around)?;
        let changes = draft.finish();
        // As in Kafka, a new group begins with epoch 0 for its endpoints.
        group.forget_soft_state();
        let before = self.groups.insert(group_id.clone(), Group::Streams(Box::new(group)));
        if let Some(before) = &before {
            Self::append_removal(before, effects);
        }
        effects.follow_up(Followup::GroupReplaced { group_id: group_id.clone(), before });
        Self::append_changes::<StreamsGroup>(group_id, changes, effects);
        let beat = StreamsReply { endpoints_epoch: 0, ..beat };
        Self::delay_streams(group_id, &beat, effects);
        Ok(beat)
    }

    fn delay_streams(group_id: &Arc<str>, beat: &StreamsReply, effects: &mut GroupEffects) {
        if let Some(delay_ms) = beat.delay_ms {
            effects.set_timer(ShardTimer::StreamsDelay(group_id.clone()), millis(delay_ms));
        }
    }

    pub(super) fn streams_delay_is_over(&mut self, group_id: &str, effects: &mut GroupEffects) {
        // The group may be gone.
        let _ = self.decide_on::<StreamsGroup, _>(group_id, effects, |draft, around| {
            draft.end_delay(around);
            Ok(())
        });
    }

    pub(super) fn streams_member_is_late(&mut self, group_id: &str, timer: &MemberTimer, effects: &mut GroupEffects) {
        let Some(Group::Streams(group)) = self.groups.get(group_id) else { return };
        if !group.is_late(timer) {
            return;
        }
        let member_id = timer.member_id();
        tracing::info!(group = group_id, member = %member_id, why = timer.reason(), "removed a member");
        let fenced = self.decide_on::<StreamsGroup, _>(group_id, effects, |draft, _| {
            draft.fence(member_id);
            Ok(())
        });
        debug_assert!(fenced.is_ok());
    }

    /// # Errors
    /// `GroupIdNotFound`.
    pub fn streams_describe(&self, group_id: &str) -> Result<DescribedGroup, GroupError> {
        match self.groups.get(group_id) {
            Some(Group::Streams(group)) => Ok(group.describe()),
            _ => Err(self.not_found::<StreamsGroup>(group_id)),
        }
    }
}
