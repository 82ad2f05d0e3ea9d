//! Removes members: when they leave, when their session times out, or when they keep partitions for too long.

use std::sync::Arc;

use super::{Change, ConsumerGroup, Draft, GroupError, MemberState, MemberTimer, Surroundings, TimerCall};
use crate::group::classic::LeavingMember;

impl Draft<'_> {
    /// Removes members, and starts a new epoch for the others.
    pub fn fence(&mut self, leaving: &[Arc<str>], around: &mut Surroundings<'_>) {
        for member_id in leaving {
            let regex = self.member(member_id).map(|member| member.data.subscription.regex.clone());
            self.take_out(member_id);
            if let Some(regex) = regex {
                self.forget_regex(&regex);
            }
            cancel_all(member_id).into_iter().for_each(|call| self.timer(call));
        }
        self.look_at_topics(true, around);
        if self.is_empty() {
            // Without members there is nothing to assign. The next member need not wait for its target.
            let epoch = self.epoch;
            self.make(Change::TargetMade { epoch, timestamp_ms: 0 });
        }
    }
}

fn cancel_all(member_id: &Arc<str>) -> [TimerCall; 4] {
    [MemberTimer::Session, MemberTimer::Revocation, MemberTimer::Join, MemberTimer::Sync]
        .map(|timer| TimerCall::Cancel(timer(member_id.clone())))
}

impl ConsumerGroup {
    /// Whether this timer removes the member.
    pub fn is_late(&self, timer: &MemberTimer) -> bool {
        match timer {
            MemberTimer::Session(member_id) | MemberTimer::Join(member_id) | MemberTimer::Sync(member_id) => {
                self.members.contains_key(member_id)
            }
            MemberTimer::Revocation(member_id) => {
                self.members.get(member_id).is_some_and(|m| m.current.state == MemberState::UnrevokedPartitions)
            }
        }
    }

    /// After loading a group, all sessions start again, and also the time to give up partitions.
    pub fn timers_when_loaded(&self, session_timeout_ms: i32) -> Vec<TimerCall> {
        let mut calls = Vec::with_capacity(self.members.len());
        for (member_id, member) in &self.members {
            let session_ms =
                member.data.classic.as_ref().map_or(session_timeout_ms, |classic| classic.session_timeout_ms);
            calls.push(TimerCall::Set(MemberTimer::Session(member_id.clone()), session_ms));
            if member.current.state == MemberState::UnrevokedPartitions {
                let timer = MemberTimer::Revocation(member_id.clone());
                calls.push(TimerCall::Set(timer, member.data.rebalance_timeout_ms));
            }
        }
        calls
    }

    pub fn timers_when_gone(&self) -> Vec<TimerCall> {
        self.members.keys().flat_map(cancel_all).collect()
    }

    /// Finds the member for a LeaveGroup. Administrators may send only the instance id.
    ///
    /// # Errors
    /// `UnknownMemberId`, `FencedInstanceId`.
    pub fn classic_leaving(&self, leaving: &LeavingMember) -> Result<Arc<str>, GroupError> {
        match leaving.instance_id.as_deref() {
            Some(instance_id) if leaving.member_id.is_empty() => Ok(self.known_static_member(instance_id)?.0.clone()),
            instance_id => self.leaving(&leaving.member_id, instance_id),
        }
    }
}

impl MemberTimer {
    pub fn member_id(&self) -> &Arc<str> {
        match self {
            Self::Session(id) | Self::Revocation(id) | Self::Join(id) | Self::Sync(id) => id,
        }
    }

    /// Why a member is removed when the timer fires.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Session(_) => "its session timed out",
            Self::Revocation(_) => "it did not give up its partitions in time",
            Self::Join(_) => "it did not join again in time",
            Self::Sync(_) => "it did not send SyncGroup in time",
        }
    }
}
