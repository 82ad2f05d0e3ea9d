//! A streams group (KIP-1071): the instances of a Kafka Streams application. The coordinator knows the application's
//! topology, creates its internal topics, and assigns its tasks.
//!
//! ```text
//! heartbeat -> topology -> topics exist? -> group epoch -> target assignment -> the member's next step
//! ```
//!
//! As in [`super::consumer`], a decision is a list of [`StreamsChange`]s, and each of them is one record in the log. The rules are
//! those of Kafka 4.4, which knows warm-up tasks but assigns none.
//!
//! Reads no clock and does no IO.

pub mod assignor;
pub mod describe;
pub mod heartbeat;
pub mod members;
pub mod offsets;
pub mod reconcile;
pub mod records;
pub mod tasks;
#[cfg(test)]
pub mod tests;
pub mod topology;

use kafka_protocol::ResponseError;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use self::tasks::{HeldTasks, Holders, TaskId, Tasks};
use self::topology::Configured;
use super::config::StreamsSettings;
use super::consumer::change::Logged;
use super::consumer::{Draft, GroupError, LEFT_EPOCH, Surroundings};
use crate::protocol::streams::{Endpoint, Status, Topology};

pub type StreamsDraft<'a> = Draft<'a, StreamsGroup>;
pub type StreamsSurroundings<'a> = Surroundings<'a, StreamsSettings>;

/// The epoch of a topology that does not exist.
pub const NO_TOPOLOGY: i32 = -1;

/// Texts by name: tags of a client, or configurations of the assignor.
pub type Texts = BTreeMap<Arc<str>, Arc<str>>;

/// What a member learns about its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

impl StatusCode {
    pub fn with(self, detail: impl Into<String>) -> Status {
        Status { status_code: self as i8, status_detail: detail.into() }
    }

    pub fn is_of(self, status: &Status) -> bool {
        status.status_code == self as i8
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StreamsState {
    Empty,
    /// Topics are missing, or have the wrong number of partitions.
    NotReady,
    Assigning,
    Reconciling,
    Stable,
}

impl StreamsState {
    /// The name in StreamsGroupDescribe and ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::NotReady => "NotReady",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// A member's progress towards its target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TaskState {
    #[default]
    Stable,
    /// It has to give up tasks.
    UnrevokedTasks,
    /// It waits for tasks that other members have to give up.
    UnreleasedTasks,
    /// A state of a later Kafka version.
    Unknown,
}

/// What a member has sent about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsMemberData {
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The time that it has to give up tasks. -1 if not known.
    pub rebalance_timeout_ms: i32,
    pub topology_epoch: i32,
    /// Members with the same process id are threads of one instance, and share its folder for state.
    pub process_id: Arc<str>,
    pub endpoint: Option<Endpoint>,
    pub tags: Texts,
}

impl Default for StreamsMemberData {
    fn default() -> Self {
        Self {
            instance_id: None,
            rack_id: None,
            client_id: "".into(),
            client_host: "".into(),
            rebalance_timeout_ms: -1,
            topology_epoch: NO_TOPOLOGY,
            process_id: "".into(),
            endpoint: None,
            tags: Texts::new(),
        }
    }
}

/// The member's current tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsCurrent {
    pub epoch: i32,
    /// A member still sends it if it did not get the last response.
    pub previous_epoch: i32,
    pub state: TaskState,
    pub assigned: HeldTasks,
    /// Tasks that the member has to give up.
    pub revoking: HeldTasks,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsMember {
    pub data: StreamsMemberData,
    pub current: StreamsCurrent,
}

/// The offsets that a member has reported for its copies of tasks, and the ends of their logs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskProgress {
    pub offsets: BTreeMap<TaskId, i64>,
    pub end_offsets: BTreeMap<TaskId, i64>,
}

/// The content of one record. `None` removes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamsChange {
    Group(GroupData),
    Topology(Option<Arc<Topology>>),
    Member(Arc<str>, Option<Box<StreamsMemberData>>),
    Current(Arc<str>, Option<Box<StreamsCurrent>>),
    Target(Arc<str>, Option<Arc<Tasks>>),
    /// Comes after the targets of the same epoch.
    TargetMade {
        epoch: i32,
        timestamp_ms: i64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupData {
    pub epoch: i32,
    /// A hash of the topics that the assignment depends on, computed as Kafka does.
    pub metadata_hash: i64,
    /// The topology for which all topics were there.
    pub validated_epoch: i32,
    /// The configurations that the last assignment has used.
    pub assignment_configs: Texts,
}

impl StreamsChange {
    /// Whether the change creates a missing group. Changes that only remove something do not.
    pub fn says_something(&self) -> bool {
        match self {
            Self::Group(_) => true,
            Self::TargetMade { epoch, .. } => *epoch >= 0,
            Self::Topology(topology) => topology.is_some(),
            Self::Member(_, data) => data.is_some(),
            Self::Current(_, current) => current.is_some(),
            Self::Target(_, target) => target.is_some(),
        }
    }
}

#[derive(Clone, Debug)]
pub struct StreamsGroup {
    pub group_id: Arc<str>,
    data: GroupData,
    topology: Option<Arc<Topology>>,
    target_epoch: i32,
    target_timestamp_ms: i64,
    /// The time of the group's last record. In an empty group, that is when the last member left.
    pub(super) changed_at_ms: i64,
    members: BTreeMap<Arc<str>, StreamsMember>,
    targets: HashMap<Arc<str>, Arc<Tasks>>,

    // The following fields are computed from the ones above.
    /// Member ids by instance id.
    static_members: HashMap<Arc<str>, Arc<str>>,
    holders: Holders,
    /// The number of stable members at each epoch.
    stable: BTreeMap<i32, usize>,

    // The following fields are not in the log. A new coordinator starts without them.
    /// The version of the topics that the group has last seen.
    seen_topics: u64,
    configured: Option<Arc<Configured>>,
    progress: HashMap<Arc<str>, TaskProgress>,
    /// A member that wants the whole application to stop.
    shutdown_by: Option<Arc<str>>,
    /// Increases when the tasks of a member with an endpoint change.
    endpoints_epoch: i32,
    /// The group was empty, and waits for more members before its first assignment.
    is_delayed: bool,
}

impl Logged for StreamsGroup {
    type Change = StreamsChange;

    fn apply(&mut self, change: StreamsChange) -> StreamsChange {
        match change {
            StreamsChange::Group(data) => StreamsChange::Group(std::mem::replace(&mut self.data, data)),
            StreamsChange::Topology(topology) => {
                self.configured = None;
                StreamsChange::Topology(std::mem::replace(&mut self.topology, topology))
            }
            StreamsChange::Member(member_id, data) => {
                let before = self.members.remove(&member_id);
                if let Some(before) = &before {
                    self.count(&member_id, before, false);
                }
                if let Some(data) = data {
                    let current = before.as_ref().map(|before| before.current.clone()).unwrap_or_default();
                    let member = StreamsMember { data: *data, current };
                    self.count(&member_id, &member, true);
                    self.members.insert(member_id.clone(), member);
                } else {
                    self.progress.remove(&member_id);
                }
                if self.members.is_empty() {
                    self.shutdown_by = None;
                }
                StreamsChange::Member(member_id, before.map(|before| Box::new(before.data)))
            }
            StreamsChange::Current(member_id, current) => {
                // In a compacted log, a record may come before the member's own record.
                let before = self.members.remove(&member_id);
                if before.is_none() && current.is_none() {
                    return StreamsChange::Current(member_id, None);
                }
                if let Some(before) = &before {
                    self.count(&member_id, before, false);
                }
                let mut member = before.unwrap_or_default();
                let left = || StreamsCurrent { epoch: LEFT_EPOCH, previous_epoch: LEFT_EPOCH, ..Default::default() };
                let current = current.map_or_else(left, |current| *current);
                let before = std::mem::replace(&mut member.current, current);
                self.count(&member_id, &member, true);
                self.members.insert(member_id.clone(), member);
                StreamsChange::Current(member_id, Some(Box::new(before)))
            }
            StreamsChange::Target(member_id, target) => {
                let before = match target {
                    Some(target) => self.targets.insert(member_id.clone(), target),
                    None => self.targets.remove(&member_id),
                };
                StreamsChange::Target(member_id, before)
            }
            StreamsChange::TargetMade { epoch, timestamp_ms } => StreamsChange::TargetMade {
                epoch: std::mem::replace(&mut self.target_epoch, epoch),
                timestamp_ms: std::mem::replace(&mut self.target_timestamp_ms, timestamp_ms),
            },
        }
    }
}

impl StreamsGroup {
    pub fn new(group_id: Arc<str>) -> Self {
        Self {
            group_id,
            data: GroupData {
                // Members are at the target's epoch, and epoch 0 means none.
                epoch: 1,
                metadata_hash: 0,
                validated_epoch: NO_TOPOLOGY,
                assignment_configs: Texts::new(),
            },
            topology: None,
            target_epoch: 1,
            target_timestamp_ms: 0,
            changed_at_ms: 0,
            members: BTreeMap::new(),
            targets: HashMap::new(),
            static_members: HashMap::new(),
            holders: Holders::default(),
            stable: BTreeMap::new(),
            seen_topics: 0,
            configured: None,
            progress: HashMap::new(),
            shutdown_by: None,
            endpoints_epoch: 0,
            is_delayed: false,
        }
    }

    /// Updates the fields that are computed from the members.
    fn count(&mut self, member_id: &Arc<str>, StreamsMember { data, current }: &StreamsMember, add: bool) {
        self.holders.count(&current.assigned, &data.process_id, add);
        self.holders.count(&current.revoking, &data.process_id, add);
        if current.state == TaskState::Stable {
            let members = self.stable.entry(current.epoch).or_insert(0);
            *members = if add { *members + 1 } else { members.saturating_sub(1) };
            if *members == 0 {
                self.stable.remove(&current.epoch);
            }
        }
        if let Some(instance_id) = &data.instance_id {
            if add {
                self.static_members.insert(instance_id.clone(), member_id.clone());
            } else if self.static_members.get(instance_id) == Some(member_id) {
                self.static_members.remove(instance_id);
            }
        }
    }

    pub fn state(&self) -> StreamsState {
        let topology_epoch = self.topology.as_ref().map(|topology| topology.epoch);
        if self.members.is_empty() {
            StreamsState::Empty
        } else if topology_epoch != Some(self.data.validated_epoch) {
            StreamsState::NotReady
        } else if self.data.epoch > self.target_epoch {
            StreamsState::Assigning
        } else if self.stable.get(&self.target_epoch) == Some(&self.members.len()) {
            StreamsState::Stable
        } else {
            StreamsState::Reconciling
        }
    }

    pub fn members(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, &StreamsMember)> {
        self.members.iter()
    }

    /// Whether members read the topic. An application has the same source topics on all of them.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.members.is_empty() && self.subtopology_of(topic).is_some()
    }

    fn known_member(&self, member_id: &str) -> Result<(&Arc<str>, &StreamsMember), GroupError> {
        self.members.get_key_value(member_id).ok_or_else(|| {
            let message = format!("Member {member_id} is not a member of group {}.", self.group_id);
            GroupError::new(ResponseError::UnknownMemberId, message)
        })
    }

    /// The changes that remove all members' records. The group's own records are the last ones.
    pub fn removal(&self) -> Vec<StreamsChange> {
        let current = self.members.keys().map(|id| StreamsChange::Current(id.clone(), None));
        let targets = self.targets.keys().map(|id| StreamsChange::Target(id.clone(), None));
        let members = self.members.keys().map(|id| StreamsChange::Member(id.clone(), None));
        current.chain(targets).chain(members).collect()
    }

    /// Makes the group check everything again.
    pub fn forget_soft_state(&mut self) {
        (self.seen_topics, self.configured, self.endpoints_epoch) = (0, None, 0);
        self.progress.clear();
    }
}
