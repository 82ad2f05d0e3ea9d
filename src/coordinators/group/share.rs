//! The members of a share group (KIP-932). Several members may read a partition, so nobody has to give it up before
//! another member gets it.
//!
//! ```text
//! heartbeat -> subscription -> group epoch -> partitions with a state -> target assignment -> the member gets it at once
//! ```
//!
//! As in [`super::consumer`], a decision is a list of [`ShareChange`]s, and each of them is one record in the log.
//!
//! Reads no clock and does no IO.

pub mod assignor;
pub mod heartbeat;
pub mod records;
#[cfg(test)]
mod tests;
pub mod topics;

use kafka_protocol::ResponseError;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use uuid::Uuid;

use self::topics::ShareTopics;
use super::consumer::change::Logged;
use super::consumer::partitions::Partitions;
use super::consumer::{Draft, GroupError};

pub type ShareDraft<'a> = Draft<'a, ShareGroup>;

/// What a member has sent about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareMemberData {
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub topics: BTreeSet<Arc<str>>,
}

/// The assignment of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareCurrent {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub assigned: Arc<Partitions>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareMember {
    pub data: ShareMemberData,
    pub current: ShareCurrent,
}

/// The content of one record. `None` removes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareChange {
    Group {
        epoch: i32,
        metadata_hash: i64,
    },
    Member(Arc<str>, Option<ShareMemberData>),
    Current(Arc<str>, Option<ShareCurrent>),
    Target(Arc<str>, Option<Arc<Partitions>>),
    /// Comes after the targets of the same epoch.
    TargetMade {
        epoch: i32,
        timestamp_ms: i64,
    },
    Topics(Arc<ShareTopics>),
}

impl ShareChange {
    /// Whether the change creates a missing group. Changes that only remove something do not.
    pub fn says_something(&self) -> bool {
        match self {
            Self::Group { .. } | Self::TargetMade { .. } => true,
            Self::Member(_, data) => data.is_some(),
            Self::Current(_, current) => current.is_some(),
            Self::Target(_, target) => target.is_some(),
            Self::Topics(topics) => !topics.is_empty(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ShareGroupState {
    Empty,
    Stable,
}

impl ShareGroupState {
    /// The name in ShareGroupDescribe and ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Stable => "Stable",
        }
    }
}

#[derive(Clone, Debug)]
pub struct ShareGroup {
    pub group_id: Arc<str>,
    epoch: i32,
    metadata_hash: i64,
    target_epoch: i32,
    target_timestamp_ms: i64,
    members: BTreeMap<Arc<str>, ShareMember>,
    targets: HashMap<Arc<str>, Arc<Partitions>>,
    topics: Arc<ShareTopics>,

    // The following fields are not in the log. A new coordinator starts without them.
    /// The version of the topics that the group has last seen.
    seen_topics: u64,
    /// When states were last requested, if some are still missing.
    asked_ms: Option<i64>,
    /// When the last search for lost states began.
    checked_ms: Option<i64>,
    /// The start offset in each partition whose state is still missing. It stays the same if the request is repeated.
    starts: BTreeMap<(Uuid, i32), i64>,
    /// Whether the target has all partitions with a state.
    target_is_whole: bool,
}

impl Logged for ShareGroup {
    type Change = ShareChange;

    fn apply(&mut self, change: ShareChange) -> ShareChange {
        match change {
            ShareChange::Group { epoch, metadata_hash } => ShareChange::Group {
                epoch: std::mem::replace(&mut self.epoch, epoch),
                metadata_hash: std::mem::replace(&mut self.metadata_hash, metadata_hash),
            },
            ShareChange::Member(member_id, Some(data)) => {
                self.target_is_whole = false;
                match self.members.get_mut(&member_id) {
                    Some(member) => {
                        let before = std::mem::replace(&mut member.data, data);
                        ShareChange::Member(member_id, Some(before))
                    }
                    None => {
                        self.members.insert(member_id.clone(), ShareMember { data, ..ShareMember::default() });
                        ShareChange::Member(member_id, None)
                    }
                }
            }
            ShareChange::Member(member_id, None) => {
                let before = self.members.remove(&member_id);
                ShareChange::Member(member_id, before.map(|member| member.data))
            }
            ShareChange::Current(member_id, current) => {
                // A member's own record is the first one to create and the last one to remove.
                let member = self.members.entry(member_id.clone()).or_default();
                let before = std::mem::replace(&mut member.current, current.unwrap_or_default());
                ShareChange::Current(member_id, Some(before).filter(|before| *before != ShareCurrent::default()))
            }
            ShareChange::Target(member_id, target) => {
                let before = match target {
                    Some(target) => self.targets.insert(member_id.clone(), target),
                    None => self.targets.remove(&member_id),
                };
                ShareChange::Target(member_id, before)
            }
            ShareChange::TargetMade { epoch, timestamp_ms } => ShareChange::TargetMade {
                epoch: std::mem::replace(&mut self.target_epoch, epoch),
                timestamp_ms: std::mem::replace(&mut self.target_timestamp_ms, timestamp_ms),
            },
            ShareChange::Topics(topics) => {
                self.target_is_whole = false;
                ShareChange::Topics(std::mem::replace(&mut self.topics, topics))
            }
        }
    }
}

impl ShareGroup {
    pub fn new(group_id: Arc<str>) -> Self {
        Self {
            group_id,
            // Members are at the target's epoch, and epoch 0 means none.
            epoch: 1,
            metadata_hash: 0,
            target_epoch: 1,
            target_timestamp_ms: 0,
            members: BTreeMap::new(),
            targets: HashMap::new(),
            topics: Arc::default(),
            seen_topics: 0,
            asked_ms: None,
            checked_ms: None,
            starts: BTreeMap::new(),
            target_is_whole: false,
        }
    }

    pub fn state(&self) -> ShareGroupState {
        if self.members.is_empty() { ShareGroupState::Empty } else { ShareGroupState::Stable }
    }

    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    pub fn members(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, &ShareMember)> {
        self.members.iter()
    }

    /// The partitions that have a state, or whose state is being created or deleted.
    pub fn topics(&self) -> &Arc<ShareTopics> {
        &self.topics
    }

    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.members.values().any(|member| member.data.topics.contains(topic))
    }

    pub fn subscribed_topics(&self) -> BTreeSet<&Arc<str>> {
        self.members.values().flat_map(|member| &member.data.topics).collect()
    }

    fn known_member(&self, member_id: &str) -> Result<(&Arc<str>, &ShareMember), GroupError> {
        self.members.get_key_value(member_id).ok_or_else(|| {
            let message = format!("Member {member_id} is not a member of group {}.", self.group_id);
            GroupError::new(ResponseError::UnknownMemberId, message)
        })
    }

    /// # Errors
    /// `NonEmptyGroup`.
    pub fn check_empty(&self) -> Result<(), GroupError> {
        match self.state() {
            ShareGroupState::Empty => Ok(()),
            ShareGroupState::Stable => Err(GroupError::new(
                ResponseError::NonEmptyGroup,
                format!("Share group {} is not empty.", self.group_id),
            )),
        }
    }

    /// The changes that remove all members' records. The group's own records are the last ones.
    pub fn removal(&self) -> Vec<ShareChange> {
        let current = self.members.keys().map(|id| ShareChange::Current(id.clone(), None));
        let targets = self.targets.keys().map(|id| ShareChange::Target(id.clone(), None));
        let members = self.members.keys().map(|id| ShareChange::Member(id.clone(), None));
        current.chain(targets).chain(members).collect()
    }

    /// Makes the group check everything again.
    pub fn forget_soft_state(&mut self) {
        (self.seen_topics, self.asked_ms, self.target_is_whole) = (0, None, false);
    }
}
