//! A consumer group of the classic protocol: its members, its protocol, and its state.
//!
//! ```text
//!            join                       all joined, or time is up             leader's sync stored
//!   Empty ---------> PreparingRebalance -----------------> CompletingRebalance ---------> Stable
//!     ^                |  ^       ^                              |                          |
//!     +--- no members -+  |       +---- join, leave, time-out ---+                          |
//!                         +------------------ join, leave, time-out ------------------------+
//! ```
//!
//! This module has only rules: it reads no clock, uses no randomness and does no IO. Each call gets the time, ids and
//! configuration. Replies, timers and records are returned as [`Action`]s. The rules, and the order of error codes, are
//! those of Kafka 4.3.

mod join;
mod membership;
mod rebalance;
pub mod status;
mod subscription;
mod sync;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use indexmap::{IndexMap, IndexSet};
use kafka_protocol::ResponseError;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

use super::config::GroupConfig;
use super::consumer::regex::Shown;
use super::records::{StoredGroup, StoredMember};

/// The protocol type of Kafka's consumers. The coordinator reads only their metadata.
pub const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// Identifies a request that waits for its reply.
pub type Token = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum State {
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
    /// The coordinator has dropped the group. This state is final.
    Dead,
}

impl State {
    /// The name in DescribeGroups and ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A protocol that a member supports (for consumers: an assignor), with the member's metadata for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    pub name: Arc<str>,
    pub metadata: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member (KIP-345).
    pub instance_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// By preference.
    pub protocols: Vec<Protocol>,
    pub assignment: Bytes,
    awaiting_join: Option<Token>,
    awaiting_sync: Option<Token>,
    /// Has not completed a join phase yet.
    is_new: bool,
}

impl Member {
    fn is_static(&self) -> bool {
        self.instance_id.is_some()
    }

    /// The member's metadata for a protocol.
    pub fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols.iter().find(|p| &*p.name == protocol).map(|p| &p.metadata)
    }

    /// A member with a waiting request is alive. This does not hold for new members: nobody notices if their client is
    /// gone.
    fn has_satisfied_heartbeat(&self) -> bool {
        !self.is_new && (self.awaiting_join.is_some() || self.awaiting_sync.is_some())
    }
}

/// A member of a group that becomes classic (KIP-848).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormerMember {
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    pub protocols: Vec<Protocol>,
    pub assignment: Bytes,
}

#[derive(Clone, Debug)]
pub struct JoinRequest {
    pub token: Token,
    /// Empty if the client has no id yet.
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub protocol_type: Arc<str>,
    pub protocols: Vec<Protocol>,
    pub session_timeout_ms: i32,
    pub rebalance_timeout_ms: i32,
    /// Why the client joins, for the log (KIP-800).
    pub reason: Option<Arc<str>>,
    /// JoinGroup 4 and later: a new dynamic member first gets an id and must join again with it (KIP-394).
    pub member_id_required: bool,
    /// JoinGroup 9 and later: a returning leader can be told to keep the assignment (KIP-814).
    pub can_skip_assignment: bool,
    /// Random part of a new member id.
    pub fresh_id: Uuid,
    /// The topics that the member may know of. `None`: all.
    pub shown: Option<Shown>,
}

/// A member in the leader's reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinReplyMember {
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub metadata: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinReply {
    pub error: Option<ResponseError>,
    /// -1 if there is an error.
    pub generation: i32,
    pub protocol_type: Option<Arc<str>>,
    pub protocol_name: Option<Arc<str>>,
    pub leader: Arc<str>,
    pub skip_assignment: bool,
    pub member_id: Arc<str>,
    /// Only the leader gets the members.
    pub members: Vec<JoinReplyMember>,
}

impl JoinReply {
    pub fn refused(error: ResponseError, member_id: impl Into<Arc<str>>) -> Self {
        Self {
            error: Some(error),
            generation: -1,
            protocol_type: None,
            protocol_name: None,
            leader: Arc::from(""),
            skip_assignment: false,
            member_id: member_id.into(),
            members: Vec::new(),
        }
    }
}

#[derive(Clone, Debug)]
pub struct SyncRequest {
    pub token: Token,
    pub generation: i32,
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    /// Since version 5.
    pub protocol_type: Option<Arc<str>>,
    pub protocol_name: Option<Arc<str>>,
    /// By member id. Only the leader sends them.
    pub assignments: HashMap<Arc<str>, Bytes>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncReply {
    pub error: Option<ResponseError>,
    pub protocol_type: Option<Arc<str>>,
    pub protocol_name: Option<Arc<str>>,
    pub assignment: Bytes,
}

impl SyncReply {
    pub fn refused(error: ResponseError) -> Self {
        Self { error: Some(error), protocol_type: None, protocol_name: None, assignment: Bytes::new() }
    }
}

/// A member in a LeaveGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeavingMember {
    /// Empty if an administrator removes a static member by its instance id.
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub reason: Option<Arc<str>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum PhaseTimer {
    /// The end of the join phase.
    Join,
    /// The deadline for all SyncGroup requests.
    Sync,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum GroupTimer {
    /// The end of a member's session, or the deadline for a new or pending member.
    Session(Arc<str>),
    Phase(PhaseTimer),
}

/// What to do after the group's record was stored, or failed to be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AfterStore {
    /// A new group.
    NewGroup,
    /// The last member has left.
    Empty,
    /// The leader's assignments.
    Assignment { generation: i32, assignments: HashMap<Arc<str>, Bytes> },
    /// A static member came back with a new member id while the group was stable.
    StaticMember(Box<StaticReplacement>),
}

/// Answers a static member's join, or restores its old id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticReplacement {
    token: Token,
    instance_id: Arc<str>,
    old_member_id: Arc<str>,
    new_member_id: Arc<str>,
    old_leader: Option<Arc<str>>,
    old_protocols: Vec<Protocol>,
    old_rebalance_timeout_ms: i32,
    old_session_timeout_ms: i32,
    can_skip_assignment: bool,
}

/// What a call asks the caller to do, in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    AnswerJoin(Token, JoinReply),
    AnswerSync(Token, SyncReply),
    SetTimer { timer: GroupTimer, after_ms: i32 },
    CancelTimer(GroupTimer),
    Store { group: StoredGroup, then: AfterStore },
}

/// The context of a call, and the list for its actions.
#[derive(Debug)]
pub struct Calls<'a> {
    pub config: &'a GroupConfig,
    /// Wall clock.
    pub now_ms: i64,
    pub actions: &'a mut Vec<Action>,
}

impl Calls<'_> {
    fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    fn set_session(&mut self, member_id: &Arc<str>, after_ms: i32) {
        self.push(Action::SetTimer { timer: GroupTimer::Session(member_id.clone()), after_ms });
    }

    fn cancel_session(&mut self, member_id: &Arc<str>) {
        self.push(Action::CancelTimer(GroupTimer::Session(member_id.clone())));
    }

    fn set_phase(&mut self, phase: PhaseTimer, after_ms: i32) {
        self.push(Action::SetTimer { timer: GroupTimer::Phase(phase), after_ms });
    }

    fn cancel_phase(&mut self, phase: PhaseTimer) {
        self.push(Action::CancelTimer(GroupTimer::Phase(phase)));
    }
}

/// The first rebalance of an empty group. It is delayed while more members join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct InitialRebalance {
    delay_ms: i32,
    remaining_ms: i32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicGroup {
    pub group_id: Arc<str>,
    state: State,
    previous_state: State,
    /// Wall clock time of the last change of the state. `None` for groups stored by brokers before Kafka 2.1.
    state_timestamp_ms: Option<i64>,
    protocol_type: Option<Arc<str>>,
    protocol_name: Option<Arc<str>>,
    generation: i32,
    leader: Option<Arc<str>>,
    /// In the order of joining.
    members: IndexMap<Arc<str>, Member>,
    /// Member ids by instance id.
    static_members: HashMap<Arc<str>, Arc<str>>,
    /// Ids that were given out, but not used yet.
    pending_join: IndexSet<Arc<str>>,
    pending_sync: HashSet<Arc<str>>,
    /// The number of members that support each protocol.
    protocol_counts: HashMap<Arc<str>, usize>,
    awaiting_join: usize,
    new_member_added: bool,
    initial_rebalance: Option<InitialRebalance>,
    /// The topics of a consumer group. `None` if a member's metadata cannot be read.
    subscribed_topics: Option<HashSet<Arc<str>>>,
}

impl ClassicGroup {
    pub fn new(group_id: Arc<str>, now_ms: i64) -> Self {
        Self {
            group_id,
            state: State::Empty,
            previous_state: State::Dead,
            state_timestamp_ms: Some(now_ms),
            protocol_type: None,
            protocol_name: None,
            generation: 0,
            leader: None,
            members: IndexMap::new(),
            static_members: HashMap::new(),
            pending_join: IndexSet::new(),
            pending_sync: HashSet::new(),
            protocol_counts: HashMap::new(),
            awaiting_join: 0,
            new_member_added: false,
            initial_rebalance: None,
            subscribed_topics: None,
        }
    }

    /// Creates a group from its record: stable if it has members, otherwise empty.
    pub fn from_stored(group_id: Arc<str>, stored: StoredGroup) -> Self {
        let mut group = Self::new(group_id, 0);
        group.state_timestamp_ms = Some(stored.state_timestamp_ms).filter(|ms| *ms != -1);
        group.protocol_type = Some(stored.protocol_type).filter(|name| !name.is_empty());
        group.protocol_name = stored.protocol;
        group.generation = stored.generation;
        group.leader = stored.leader;
        let protocol_name = group.protocol_name.clone().unwrap_or_else(|| Arc::from(""));
        for member in stored.members {
            group.insert(Member {
                member_id: member.member_id,
                instance_id: member.instance_id,
                client_id: member.client_id,
                client_host: member.client_host,
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: member.session_timeout_ms,
                protocols: vec![Protocol { name: protocol_name.clone(), metadata: member.subscription }],
                assignment: member.assignment,
                awaiting_join: None,
                awaiting_sync: None,
                is_new: false,
            });
        }
        if !group.members.is_empty() {
            group.state = State::Stable;
        }
        group.subscribed_topics = group.compute_subscribed_topics();
        group
    }

    /// Creates the classic group that replaces one of the consumer protocol (KIP-848). It is stable, and members keep
    /// their assignments.
    pub fn downgraded(group_id: Arc<str>, generation: i32, members: Vec<FormerMember>, now_ms: i64) -> Self {
        let mut group = Self::new(group_id, now_ms);
        group.protocol_type = Some(Arc::from(CONSUMER_PROTOCOL_TYPE));
        group.generation = generation;
        for member in members {
            group.insert(Member {
                member_id: member.member_id,
                instance_id: member.instance_id,
                client_id: member.client_id,
                client_host: member.client_host,
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: member.session_timeout_ms,
                protocols: member.protocols,
                assignment: member.assignment,
                awaiting_join: None,
                awaiting_sync: None,
                is_new: false,
            });
        }
        group.protocol_name = group.select_protocol();
        group.state = State::Stable;
        group.subscribed_topics = group.compute_subscribed_topics();
        group
    }

    /// The group's record with its current assignments.
    pub fn to_stored_now(&self) -> StoredGroup {
        self.to_stored(|member| member.assignment.clone())
    }

    /// The group's record with these assignments.
    fn to_stored(&self, assignment_of: impl Fn(&Member) -> Bytes) -> StoredGroup {
        let protocol = self.protocol_name.as_deref().unwrap_or("");
        let member = |member: &Member| StoredMember {
            member_id: member.member_id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(protocol).cloned().unwrap_or_default(),
            assignment: assignment_of(member),
        };
        StoredGroup {
            protocol_type: self.protocol_type.clone().unwrap_or_else(|| Arc::from("")),
            generation: self.generation,
            protocol: self.protocol_name.clone(),
            leader: self.leader.clone(),
            state_timestamp_ms: self.state_timestamp_ms.unwrap_or(-1),
            members: self.members.values().map(member).collect(),
        }
    }

    /// The record of a new group. It has no members, even if some join meanwhile.
    pub fn to_stored_new(&self) -> StoredGroup {
        StoredGroup {
            protocol_type: Arc::from(""),
            generation: 0,
            protocol: None,
            leader: None,
            state_timestamp_ms: self.state_timestamp_ms.unwrap_or(-1),
            members: Vec::new(),
        }
    }

    pub fn state(&self) -> State {
        self.state
    }

    pub fn state_timestamp_ms(&self) -> Option<i64> {
        self.state_timestamp_ms
    }

    pub fn generation(&self) -> i32 {
        self.generation
    }

    pub fn protocol_type(&self) -> Option<&Arc<str>> {
        self.protocol_type.as_ref()
    }

    pub fn protocol_name(&self) -> Option<&Arc<str>> {
        self.protocol_name.as_ref()
    }

    #[cfg(test)]
    pub fn leader(&self) -> Option<&Arc<str>> {
        self.leader.as_ref()
    }

    pub fn members(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.members.values()
    }

    /// Whether the group has neither members nor pending ids. Only its offsets then keep it.
    pub fn is_untouched(&self) -> bool {
        self.state == State::Empty && self.members.is_empty() && self.pending_join.is_empty()
    }

    fn transition(&mut self, state: State, now_ms: i64) {
        self.previous_state = self.state;
        self.state = state;
        self.state_timestamp_ms = Some(now_ms);
    }

    fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }
}
