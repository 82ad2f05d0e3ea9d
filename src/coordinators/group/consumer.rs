//! A group of the consumer protocol (KIP-848). The coordinator assigns the partitions, and each member gets its
//! assignment with its heartbeats.
//!
//! ```text
//! heartbeat -> subscription -> group epoch -> target assignment -> the member's next step towards its target
//!                              (+1)           (once per epoch)     (give up partitions first, then take free ones)
//! ```
//!
//! Every decision is a list of [`Change`]s. [`ConsumerGroup::apply`] makes them, also when the group is loaded from
//! the log.
//!
//! Reads no clock, draws no random numbers and does no IO. The rules are those of Kafka 4.4.

pub mod assignor;
pub mod change;
pub mod classic_members;
pub mod describe;
pub mod fence;
pub mod heartbeat;
pub mod migration;
pub mod offsets;
pub mod partitions;
pub mod reconcile;
pub mod records;
pub mod regex;
pub mod target;
#[cfg(test)]
pub mod tests;

use kafka_protocol::ResponseError;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use thiserror::Error;
use uuid::Uuid;

use self::partitions::{Held, Partitions};
use self::regex::Shown;
use super::classic::Protocol;
use super::config::{GroupConfig, MemberSettings};
use super::topics::{TopicHashes, TopicsView};

pub use self::change::{Change, Draft, MemberTimer, TimerCall};

/// The epoch of a member that leaves.
pub const LEFT_EPOCH: i32 = -1;
/// The epoch of a static member that leaves and will come back.
pub const LEFT_FOR_NOW_EPOCH: i32 = -2;

/// An error with a message for the client.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{message}")]
pub struct GroupError {
    pub code: ResponseError,
    pub message: String,
}

impl GroupError {
    pub fn new(code: ResponseError, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

/// An error without a message.
impl From<ResponseError> for GroupError {
    fn from(code: ResponseError) -> Self {
        Self::new(code, "")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum State {
    Empty,
    /// The group has changed since its target was computed.
    Assigning,
    /// Some members have not reached their target yet.
    Reconciling,
    Stable,
}

impl State {
    /// The name in ConsumerGroupDescribe and ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// The member's progress towards its target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    #[default]
    Stable,
    /// It has to give up partitions.
    UnrevokedPartitions,
    /// It waits for partitions that other members have to give up.
    UnreleasedPartitions,
    /// A state of a later Kafka version.
    Unknown,
}

/// The topics that a member reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Subscription {
    pub topics: BTreeSet<Arc<str>>,
    /// Empty if there is none.
    pub regex: Arc<str>,
}

/// The data of a member that uses the classic protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicMember {
    pub session_timeout_ms: i32,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
}

/// What a member has sent about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberData {
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub subscription: Arc<Subscription>,
    /// The time that it has to give up partitions. -1 if not known.
    pub rebalance_timeout_ms: i32,
    /// The assignor that it prefers.
    pub assignor: Option<Arc<str>>,
    /// `None` for members that use the consumer protocol.
    pub classic: Option<ClassicMember>,
}

impl Default for MemberData {
    fn default() -> Self {
        let empty: Arc<str> = Arc::from("");
        Self {
            instance_id: None,
            rack_id: None,
            client_id: empty.clone(),
            client_host: empty,
            subscription: Arc::default(),
            rebalance_timeout_ms: -1,
            assignor: None,
            classic: None,
        }
    }
}

/// The member's current assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Current {
    pub epoch: i32,
    /// The previous epoch. A member still sends it if it did not get the last response.
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: Held,
    /// Partitions that the member has to give up. Nobody else gets them before.
    pub revoking: Held,
}

impl Default for Current {
    fn default() -> Self {
        Self {
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: Held::default(),
            revoking: Held::default(),
        }
    }
}

impl Current {
    fn of_one_that_left() -> Self {
        Self { epoch: LEFT_EPOCH, previous_epoch: LEFT_EPOCH, ..Self::default() }
    }

    fn has_reached(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub data: MemberData,
    pub current: Current,
}

impl Member {
    pub fn is_classic(&self) -> bool {
        self.data.classic.is_some()
    }
}

/// The topics that match a regular expression.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedRegex {
    pub topics: BTreeSet<Arc<str>>,
    /// The offset of the metadata image that was searched.
    pub version: i64,
    pub timestamp_ms: i64,
}

/// The environment of a call on a group.
pub struct Surroundings<'a, S = MemberSettings> {
    pub config: &'a GroupConfig,
    /// The group's own settings.
    pub settings: S,
    pub topics: &'a TopicsView,
    pub hashes: &'a mut TopicHashes,
    /// Wall clock time.
    pub now_ms: i64,
    /// Who asks may know of these topics. `None`: of all.
    pub shown: Option<Shown>,
}

/// A group of the consumer protocol. During a migration, some of its members use the classic protocol.
#[derive(Clone, Debug)]
pub struct ConsumerGroup {
    pub group_id: Arc<str>,
    epoch: i32,
    /// A hash of everything that the assignment depends on, computed as Kafka does.
    metadata_hash: i64,
    /// The epoch of the target.
    target_epoch: i32,
    /// When the target was computed. 0 if that does not matter.
    target_timestamp_ms: i64,
    /// The time of the group's last record. In an empty group, that is when the last member left.
    pub(super) changed_at_ms: i64,
    members: HashMap<Arc<str>, Member>,
    targets: HashMap<Arc<str>, Arc<Partitions>>,
    regexes: BTreeMap<Arc<str>, ResolvedRegex>,
    /// The log has a record of Kafka 4.0 that is no longer used.
    has_old_metadata: bool,

    // The following fields are computed from the ones above.
    /// Member ids by instance id.
    static_members: HashMap<Arc<str>, Arc<str>>,
    /// The number of members for each regular expression.
    regex_members: HashMap<Arc<str>, usize>,
    /// Each subscription with its number of members.
    subscriptions: HashMap<Arc<Subscription>, usize>,
    /// The holder of each partition, also while it has to give it up.
    owners: HashMap<(Uuid, i32), Arc<str>>,
    /// The number of stable members at each epoch.
    stable: HashMap<i32, usize>,
    assignors: BTreeMap<Arc<str>, usize>,
    classic_members: usize,
    /// The number of classic members that support each protocol.
    classic_protocols: HashMap<Arc<str>, usize>,

    // The following fields are not in the log. A new coordinator starts without them.
    /// The version of the topics that the group has last seen.
    seen_topics: u64,
    /// A target is being computed on another thread.
    target_in_work: bool,
    /// Regular expressions are being matched on another thread.
    regexes_in_work: bool,
}

impl ConsumerGroup {
    pub fn new(group_id: Arc<str>) -> Self {
        Self {
            group_id,
            // Members are at the target's epoch, and epoch 0 means none.
            epoch: 1,
            metadata_hash: 0,
            target_epoch: 1,
            target_timestamp_ms: 0,
            changed_at_ms: 0,
            members: HashMap::new(),
            targets: HashMap::new(),
            regexes: BTreeMap::new(),
            has_old_metadata: false,
            static_members: HashMap::new(),
            regex_members: HashMap::new(),
            subscriptions: HashMap::new(),
            owners: HashMap::new(),
            stable: HashMap::new(),
            assignors: BTreeMap::new(),
            classic_members: 0,
            classic_protocols: HashMap::new(),
            seen_topics: 0,
            target_in_work: false,
            regexes_in_work: false,
        }
    }

    pub fn state(&self) -> State {
        if self.members.is_empty() {
            State::Empty
        } else if self.epoch > self.target_epoch {
            State::Assigning
        } else if self.stable.get(&self.target_epoch) == Some(&self.members.len()) {
            State::Stable
        } else {
            State::Reconciling
        }
    }

    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    pub fn target_epoch(&self) -> i32 {
        self.target_epoch
    }

    pub fn member(&self, member_id: &str) -> Option<&Member> {
        self.members.get(member_id)
    }

    pub fn members(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, &Member)> {
        self.members.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The member's target.
    pub fn target(&self, member_id: &str) -> Arc<Partitions> {
        self.targets.get(member_id).cloned().unwrap_or_default()
    }

    fn known_member(&self, member_id: &str) -> Result<(&Arc<str>, &Member), GroupError> {
        self.members.get_key_value(member_id).ok_or_else(|| {
            let message = format!("Member {member_id} is not a member of group {}.", self.group_id);
            GroupError::new(ResponseError::UnknownMemberId, message)
        })
    }

    /// The static member with this instance id, and its member id.
    fn static_member(&self, instance_id: &str) -> Option<(&Arc<str>, &Member)> {
        self.members.get_key_value(self.static_members.get(instance_id)?)
    }

    fn known_static_member(&self, instance_id: &str) -> Result<(&Arc<str>, &Member), GroupError> {
        self.static_member(instance_id).ok_or_else(|| {
            GroupError::new(ResponseError::UnknownMemberId, format!("Instance id {instance_id} is unknown."))
        })
    }

    /// The topics that members subscribe to, by name or by regular expression, sorted.
    pub fn subscribed_topics(&self) -> BTreeSet<&Arc<str>> {
        let named = self.subscriptions.keys().flat_map(|subscription| &subscription.topics);
        named.chain(self.regexes.values().flat_map(|regex| &regex.topics)).collect()
    }

    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.subscriptions.keys().any(|subscription| subscription.topics.contains(topic))
            || self.regexes.values().any(|regex| regex.topics.contains(topic))
    }

    fn has_topic(&self, subscription: &Subscription, topic: &str) -> bool {
        subscription.topics.contains(topic)
            || self.regexes.get(&subscription.regex).is_some_and(|regex| regex.topics.contains(topic))
    }

    /// The assignor that most members prefer. By default the first one of the broker's configuration.
    pub fn assignor(&self, config: &GroupConfig) -> Arc<str> {
        let most = self.assignors.values().max();
        let preferred = self.assignors.iter().find(|(_, count)| Some(*count) == most).map(|(name, _)| name);
        preferred.or_else(|| config.consumer.assignors.first()).cloned().unwrap_or_else(|| Arc::from(""))
    }

    pub fn target_is_made(&mut self) {
        self.target_in_work = false;
    }

    pub fn regexes_are_resolved(&mut self) {
        self.regexes_in_work = false;
    }

    /// Makes the group check everything again.
    pub fn forget_soft_state(&mut self) {
        self.seen_topics = 0;
        self.target_in_work = false;
        self.regexes_in_work = false;
    }
}
