//! Members join, come back, leave, and are removed.

use kafka_protocol::ResponseError;
use std::sync::Arc;

use super::heartbeat::StreamsHeartbeat;
use super::{GroupData, StreamsChange, StreamsCurrent, StreamsDraft, StreamsGroup, StreamsMember, TaskState};
use crate::group::consumer::heartbeat::check_instance;
use crate::group::consumer::{GroupError, LEFT_FOR_NOW_EPOCH, MemberTimer, TimerCall};

impl StreamsDraft<'_> {
    /// Checks who sends the heartbeat. A static member that comes back replaces its previous self. A new member
    /// does not exist yet.
    pub(super) fn admit(&mut self, asked: &StreamsHeartbeat, max_size: usize) -> Result<(), GroupError> {
        let joins = asked.epoch == 0;
        let holder = asked.instance_id.as_ref().and_then(|id| self.static_members.get(id)).cloned();
        if joins && holder.is_none() && !self.members.contains_key(&asked.member_id) && self.members.len() >= max_size {
            let message = format!("The streams group has reached its maximum capacity of {max_size} members.");
            return Err(GroupError::new(ResponseError::GroupMaxSizeReached, message));
        }
        let Some(instance_id) = &asked.instance_id else {
            return match self.known_member(&asked.member_id) {
                Ok((_, member)) => check_epoch(member, asked),
                Err(_) if joins => Ok(()),
                Err(error) => Err(error),
            };
        };
        if !joins {
            let (member_id, member) = self.known_static_member(instance_id)?;
            check_instance(member_id, &asked.member_id, instance_id)?;
            return check_epoch(member, asked);
        }
        let Some(holder) = holder else { return Ok(()) };
        let away = self.members.get(&holder).is_some_and(|member| member.current.epoch == LEFT_FOR_NOW_EPOCH);
        if !away {
            let message = format!(
                "Static member {} with instance id {instance_id} cannot join the group because the instance id is owned by {holder} member.",
                asked.member_id
            );
            return Err(GroupError::new(ResponseError::UnreleasedInstanceId, message));
        }
        self.replace(&holder, &asked.member_id);
        Ok(())
    }

    fn replace(&mut self, old_id: &Arc<str>, new_id: &Arc<str>) {
        let Some(StreamsMember { data, current }) = self.members.get(old_id).cloned() else { return };
        let target = self.targets.get(old_id).cloned().unwrap_or_default();
        self.take_out(old_id);
        self.make(StreamsChange::Member(new_id.clone(), Some(Box::new(data))));
        self.make(StreamsChange::Target(new_id.clone(), Some(target)));
        let current = StreamsCurrent { epoch: 0, previous_epoch: 0, ..current };
        self.make(StreamsChange::Current(new_id.clone(), Some(Box::new(current))));
        self.cancel_timers(old_id);
    }

    /// Kafka's loader needs this order.
    fn take_out(&mut self, member_id: &Arc<str>) {
        self.make(StreamsChange::Current(member_id.clone(), None));
        self.make(StreamsChange::Target(member_id.clone(), None));
        self.make(StreamsChange::Member(member_id.clone(), None));
    }

    fn cancel_timers(&mut self, member_id: &Arc<str>) {
        self.timer(TimerCall::Cancel(MemberTimer::Session(member_id.clone())));
        self.timer(TimerCall::Cancel(MemberTimer::Revocation(member_id.clone())));
    }

    /// A member leaves for good, or a static member for a while (epoch -2). It may ask the whole application to stop.
    ///
    /// # Errors
    /// `UnknownMemberId`, `FencedInstanceId`.
    pub fn leave(&mut self, asked: &StreamsHeartbeat) -> Result<(), GroupError> {
        if asked.shuts_down {
            self.shut_down(&asked.member_id);
        }
        let Some(instance_id) = &asked.instance_id else {
            let member_id = self.known_member(&asked.member_id)?.0.clone();
            self.fence(&member_id);
            return Ok(());
        };
        let (member_id, member) = self.known_static_member(instance_id)?;
        check_instance(member_id, &asked.member_id, instance_id)?;
        let (member_id, mut current) = (member_id.clone(), member.current.clone());
        if asked.epoch != LEFT_FOR_NOW_EPOCH {
            self.fence(&member_id);
            return Ok(());
        }
        // It keeps its tasks until its session times out. When it comes back, it has had them all the time.
        current.assigned.active.values_mut().for_each(|since| *since = 0);
        current.revoking = Default::default();
        current.epoch = LEFT_FOR_NOW_EPOCH;
        self.make(StreamsChange::Current(member_id, Some(Box::new(current))));
        Ok(())
    }

    pub(super) fn shut_down(&mut self, member_id: &Arc<str>) {
        if self.shutdown_by.is_none() {
            tracing::info!(group = %self.group_id, member = %member_id, "a member asks the whole application to stop");
            self.soft().shutdown_by = Some(member_id.clone());
        }
    }

    /// Removes a member, and starts a new epoch for the others.
    pub fn fence(&mut self, member_id: &Arc<str>) {
        self.take_out(member_id);
        let epoch = self.data.epoch.saturating_add(1);
        let data = GroupData { epoch, ..self.data.clone() };
        self.make(StreamsChange::Group(data));
        if self.members.is_empty() {
            // Without members there is nothing to assign. The next member need not wait for its target.
            self.make(StreamsChange::TargetMade { epoch, timestamp_ms: 0 });
        }
        self.cancel_timers(member_id);
    }
}

impl StreamsGroup {
    fn known_static_member(&self, instance_id: &str) -> Result<(&Arc<str>, &StreamsMember), GroupError> {
        let member = self.static_members.get(instance_id).and_then(|id| self.members.get_key_value(id));
        member.ok_or_else(|| {
            GroupError::new(ResponseError::UnknownMemberId, format!("Instance id {instance_id} is unknown."))
        })
    }

    /// Whether this timer removes the member.
    pub fn is_late(&self, timer: &MemberTimer) -> bool {
        let member = self.members.get(timer.member_id());
        member.is_some_and(|member| match timer {
            MemberTimer::Session(_) => true,
            _ => member.current.state == TaskState::UnrevokedTasks,
        })
    }

    /// After loading the group, all sessions start again.
    pub fn timers_when_loaded(&self, session_timeout_ms: i32) -> Vec<TimerCall> {
        let mut calls = Vec::new();
        for (member_id, member) in &self.members {
            calls.push(TimerCall::Set(MemberTimer::Session(member_id.clone()), session_timeout_ms));
            if member.current.state == TaskState::UnrevokedTasks {
                let timer = MemberTimer::Revocation(member_id.clone());
                calls.push(TimerCall::Set(timer, member.data.rebalance_timeout_ms));
            }
        }
        calls
    }
}

/// The member's epoch must be the current one. The previous one is accepted if the member seems to have missed a
/// response and has only tasks that it may have.
fn check_epoch(member: &StreamsMember, asked: &StreamsHeartbeat) -> Result<(), GroupError> {
    let (current, epoch) = (&member.current, asked.epoch);
    let has_no_others = || asked.owned.as_ref().is_some_and(|owned| current.assigned.contains_all(owned));
    if epoch == 0
        || epoch == current.epoch
        || (epoch < current.epoch && epoch == current.previous_epoch && has_no_others())
    {
        return Ok(());
    }
    let relation = if epoch > current.epoch { "greater" } else { "smaller" };
    let message = format!(
        "The streams group member has a {relation} member epoch ({epoch}) than the one known by the group coordinator ({}). The member must abandon all its partitions and rejoin.",
        current.epoch
    );
    Err(GroupError::new(ResponseError::FencedMemberEpoch, message))
}
