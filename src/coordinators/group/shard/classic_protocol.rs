//! JoinGroup, SyncGroup, Heartbeat, LeaveGroup and DescribeGroups. Groups of the consumer protocol also get them, from
//! members that still use the classic protocol.

use kafka_protocol::ResponseError;
use std::sync::Arc;
use tokio::sync::oneshot;

use super::consumer_protocol::refuse_join;
use super::{Followup, GroupEffects, GroupShard};
use crate::group::classic::{
    Action, AfterStore, Calls, ClassicGroup, GroupTimer, JoinReply, JoinRequest, LeavingMember, Member, PhaseTimer,
    State, SyncReply, SyncRequest,
};
use crate::group::kinds::Group;
use crate::group::records::group_record;
use crate::group::requests::{DescribedGroup, DescribedMember};

impl GroupShard {
    /// JoinGroup. A member without an id creates the group if it does not exist.
    pub fn join(
        &mut self,
        group_id: &Arc<str>,
        mut request: JoinRequest,
        reply: oneshot::Sender<JoinReply>,
        effects: &mut GroupEffects,
    ) {
        let is_new = match self.groups.get(group_id) {
            Some(Group::Consumer(group)) if !group.is_empty() => {
                return self.join_consumer(group_id, &request, reply, effects);
            }
            Some(Group::Streams(group)) if group.members().len() > 0 => {
                return refuse_join(reply, ResponseError::InconsistentGroupProtocol, "");
            }
            Some(Group::Share(_)) => {
                return refuse_join(reply, ResponseError::InconsistentGroupProtocol, "");
            }
            // An empty group may start again with either protocol.
            Some(Group::Consumer(_) | Group::Streams(_)) | None => true,
            Some(Group::Classic(_)) => false,
        };
        if is_new && !request.member_id.is_empty() {
            return refuse_join(reply, ResponseError::UnknownMemberId, &request.member_id);
        }
        if is_new {
            self.remove_group(group_id, effects);
        }
        request.token = self.token();
        self.joins.insert(request.token, reply);
        if is_new {
            let group = ClassicGroup::new(group_id.clone(), effects.now_ms);
            self.groups.insert(group_id.clone(), Group::classic(group));
        }
        self.with_classic(group_id, effects, |group, calls| {
            let stored_new = group.to_stored_new();
            group.join(request, calls);
            if is_new && !calls.actions.iter().any(|action| matches!(action, Action::Store { .. })) {
                calls.actions.push(Action::Store { group: stored_new, then: AfterStore::NewGroup });
            }
        });
    }

    /// SyncGroup.
    pub fn sync(
        &mut self,
        group_id: &str,
        mut request: SyncRequest,
        reply: oneshot::Sender<SyncReply>,
        effects: &mut GroupEffects,
    ) {
        match self.groups.get(group_id) {
            None | Some(Group::Share(_) | Group::Streams(_)) => {
                let _ = reply.send(SyncReply::refused(ResponseError::UnknownMemberId));
            }
            Some(Group::Consumer(_)) => self.sync_consumer(group_id, &request, reply, effects),
            Some(Group::Classic(_)) => {
                request.token = self.token();
                self.syncs.insert(request.token, reply);
                self.with_classic(group_id, effects, |group, calls| group.sync(request, calls));
            }
        }
    }

    /// Heartbeat. Errors: as [`ClassicGroup::heartbeat`].
    pub fn heartbeat(
        &mut self,
        group_id: &str,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
        effects: &mut GroupEffects,
    ) -> Result<(), ResponseError> {
        if let Some(Group::Consumer(_)) = self.groups.get(group_id) {
            return self.heartbeat_consumer(group_id, member_id, instance_id, generation, effects);
        }
        self.with_classic(group_id, effects, |group, calls| group.heartbeat(member_id, instance_id, generation, calls))
            .unwrap_or(Err(ResponseError::UnknownMemberId))
    }

    /// LeaveGroup. Returns one result per member.
    /// Errors: `UnknownMemberId` when there is no such group, `CoordinatorNotAvailable`.
    pub fn leave(
        &mut self,
        group_id: &str,
        leaving: &[LeavingMember],
        effects: &mut GroupEffects,
    ) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
        if let Some(Group::Consumer(_)) = self.groups.get(group_id) {
            return self.leave_consumer(group_id, leaving, effects);
        }
        self.with_classic(group_id, effects, |group, calls| group.leave(leaving, calls))
            .unwrap_or(Err(ResponseError::UnknownMemberId))
    }

    /// A classic group's record was stored, or failed to be stored.
    pub(super) fn classic_stored(
        &mut self,
        group_id: &Arc<str>,
        then: AfterStore,
        error: Option<ResponseError>,
        effects: &mut GroupEffects,
    ) {
        if let (AfterStore::NewGroup, Some(error)) = (&then, error) {
            tracing::warn!(group = %group_id, %error, "cannot store the new group");
            if self.with_classic(group_id, effects, |group, calls| group.unload(error, calls)).is_some() {
                self.groups.remove(group_id);
            }
            return;
        }
        let ends_rebalance = error.is_none() && matches!(then, AfterStore::Assignment { .. });
        let state = |shard: &Self| shard.classic(group_id).map(ClassicGroup::state);
        let before = state(self);
        self.with_classic(group_id, effects, |group, calls| group.stored(then, error, calls));
        if ends_rebalance && before != Some(State::Stable) && state(self) == Some(State::Stable) {
            self.metrics.rebalances.increment(1);
        }
    }

    /// DescribeGroups for one classic group.
    pub fn describe(&self, group_id: &str) -> Option<DescribedGroup> {
        let group = self.classic(group_id)?;
        let stable = group.state() == State::Stable;
        let protocol = group.protocol_name().cloned().filter(|_| stable);
        let member = |member: &Member| DescribedMember {
            member_id: member.member_id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: protocol.as_deref().and_then(|name| member.metadata(name)).cloned().unwrap_or_default(),
            assignment: member.assignment.clone(),
        };
        Some(DescribedGroup {
            state: group.state(),
            protocol_type: group.protocol_type().cloned().unwrap_or_else(|| Arc::from("")),
            members: group.members().map(member).collect(),
            protocol,
        })
    }

    /// Makes all waiting members of a classic group join again, and cancels the group's own timers.
    pub(super) fn send_away(&mut self, mut gone: Box<ClassicGroup>, effects: &mut GroupEffects) {
        let config = self.environment.config();
        let mut actions = Vec::new();
        let mut calls = Calls { config: &config, now_ms: effects.now_ms, actions: &mut actions };
        gone.unload(ResponseError::RebalanceInProgress, &mut calls);
        let phases = [PhaseTimer::Join, PhaseTimer::Sync].map(GroupTimer::Phase);
        actions.extend(phases.map(Action::CancelTimer));
        self.act(&gone.group_id, actions, effects);
    }

    /// Replaces a group of the consumer protocol by a classic one, after the last member of the consumer protocol has
    /// left.
    pub(super) fn become_classic(
        &mut self,
        classic: ClassicGroup,
        rebalance: Option<&str>,
        effects: &mut GroupEffects,
    ) {
        let group_id = classic.group_id.clone();
        let record = classic.to_stored_now();
        let before = self.groups.insert(group_id.clone(), Group::classic(classic));
        if let Some(before) = &before {
            Self::append_removal(before, effects);
            if let Group::Consumer(before) = before {
                Self::set_member_timers(&group_id, before.timers_when_gone(), effects);
            }
        }
        effects.append(group_record(&group_id, &record));
        effects.follow_up(Followup::GroupReplaced { group_id: group_id.clone(), before });
        self.with_classic(&group_id, effects, |group, calls| {
            group.loaded(calls);
            if let Some(reason) = rebalance {
                group.rebalance(reason, calls);
            }
        });
    }
}
