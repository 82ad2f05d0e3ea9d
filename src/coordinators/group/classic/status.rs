//! The state of a group and what it waits for, for the page `/why`.

use std::sync::Arc;
use std::time::Duration;

use super::{ClassicGroup, Member, State};
use crate::group::kinds::GroupState;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// Its JoinGroup waits for the end of the join phase.
    pub has_joined: bool,
    /// The group waits for its SyncGroup.
    pub owes_sync: bool,
    pub is_leader: bool,
    /// The number of its partitions. `None` if it is not known, or during a rebalance.
    pub assigned: Option<usize>,
    /// The number of partitions that it has to give up (consumer protocol only).
    pub revoking: usize,
    /// `None` if it has none, or before `GroupCoordinator::status` has looked.
    pub session: Option<Session>,
}

/// A member's session. It ends if the member stays silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    /// The time since the member's last sign of life.
    pub silent_for: Duration,
    pub ends_in: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    pub state: GroupState,
    /// In the consumer protocol, the group epoch.
    pub generation: i32,
    /// Wall clock time of the last change of the state. `None` if the log does not say.
    pub since_ms: Option<i64>,
    /// Deadline (wall clock) of a rebalance. Members that are late are then removed.
    pub until_ms: Option<i64>,
    /// The first rebalance of an empty group, which waits for more members (`group.initial.rebalance.delay.ms`).
    pub is_initial: bool,
    pub members: Vec<MemberStatus>,
    /// Ids that were given out, but not used yet.
    pub expected: Vec<Arc<str>>,
    /// Why a Kafka Streams application cannot work yet.
    pub problem: Option<String>,
}

impl ClassicGroup {
    pub fn status(&self) -> GroupStatus {
        let rebalances = matches!(self.state, State::PreparingRebalance | State::CompletingRebalance);
        let patience_ms = match self.initial_rebalance {
            Some(initial) => i64::from(initial.delay_ms) + i64::from(initial.remaining_ms),
            None => i64::from(self.rebalance_timeout_ms()),
        };
        let member = |member: &Member| MemberStatus {
            member_id: member.member_id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            has_joined: member.awaiting_join.is_some(),
            owes_sync: self.state == State::CompletingRebalance && self.pending_sync.contains(&member.member_id),
            is_leader: self.is_leader(&member.member_id),
            assigned: self.assigned_partitions(member).filter(|_| self.state == State::Stable),
            revoking: 0,
            session: None,
        };
        GroupStatus {
            state: GroupState::Classic(self.state),
            generation: self.generation,
            since_ms: self.state_timestamp_ms,
            until_ms: self.state_timestamp_ms.filter(|_| rebalances).map(|since| since.saturating_add(patience_ms)),
            is_initial: self.initial_rebalance.is_some(),
            members: self.members.values().map(member).collect(),
            expected: self.pending_join.iter().cloned().collect(),
            problem: None,
        }
    }
}
