//! A group of any protocol, for code that does not depend on the protocol.

use kafka_protocol::ResponseError;
use std::sync::Arc;

use super::classic::status::GroupStatus;
use super::classic::{self, CONSUMER_PROTOCOL_TYPE, ClassicGroup};
use super::consumer::{self, ConsumerGroup};
use super::offsets::RetentionFrom;
use super::share::{ShareGroup, ShareGroupState};
use super::streams::{StreamsGroup, StreamsState};

/// The protocol type of share groups in ListGroups.
const SHARE_PROTOCOL_TYPE: &str = "share";
/// The protocol type of streams groups in ListGroups.
const STREAMS_PROTOCOL_TYPE: &str = "streams";

/// The type of a group (Kafka's `GroupType`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum GroupKind {
    Classic,
    Consumer,
    Share,
    Streams,
}

impl GroupKind {
    pub const ALL: [Self; 4] = [Self::Classic, Self::Consumer, Self::Share, Self::Streams];

    /// The name in ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum GroupState {
    Classic(classic::State),
    Consumer(consumer::State),
    Share(ShareGroupState),
    Streams(StreamsState),
}

impl GroupState {
    /// The name in ListGroups and the Describe APIs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic(state) => state.name(),
            Self::Consumer(state) => state.name(),
            Self::Share(state) => state.name(),
            Self::Streams(state) => state.name(),
        }
    }

    pub fn is_empty(self) -> bool {
        matches!(
            self,
            Self::Classic(classic::State::Empty)
                | Self::Consumer(consumer::State::Empty)
                | Self::Share(ShareGroupState::Empty)
                | Self::Streams(StreamsState::Empty)
        )
    }
}

#[derive(Clone, Debug)]
pub enum Group {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ConsumerGroup>),
    Share(Box<ShareGroup>),
    Streams(Box<StreamsGroup>),
}

impl Group {
    pub fn classic(group: ClassicGroup) -> Self {
        Self::Classic(Box::new(group))
    }

    pub fn id(&self) -> &Arc<str> {
        match self {
            Self::Classic(group) => &group.group_id,
            Self::Consumer(group) => &group.group_id,
            Self::Share(group) => &group.group_id,
            Self::Streams(group) => &group.group_id,
        }
    }

    pub fn kind(&self) -> GroupKind {
        match self {
            Self::Classic(_) => GroupKind::Classic,
            Self::Consumer(_) => GroupKind::Consumer,
            Self::Share(_) => GroupKind::Share,
            Self::Streams(_) => GroupKind::Streams,
        }
    }

    pub fn state(&self) -> GroupState {
        match self {
            Self::Classic(group) => GroupState::Classic(group.state()),
            Self::Consumer(group) => GroupState::Consumer(group.state()),
            Self::Share(group) => GroupState::Share(group.state()),
            Self::Streams(group) => GroupState::Streams(group.state()),
        }
    }

    /// What the group waits for, for `/why`.
    pub fn status(&self) -> GroupStatus {
        match self {
            Self::Classic(group) => group.status(),
            Self::Consumer(group) => group.status(),
            Self::Share(group) => group.status(),
            Self::Streams(group) => group.status(),
        }
    }

    /// Empty for groups that never had members.
    pub fn protocol_type(&self) -> Arc<str> {
        match self {
            Self::Classic(group) => group.protocol_type().cloned().unwrap_or_else(|| Arc::from("")),
            Self::Consumer(_) => Arc::from(CONSUMER_PROTOCOL_TYPE),
            Self::Share(_) => Arc::from(SHARE_PROTOCOL_TYPE),
            Self::Streams(_) => Arc::from(STREAMS_PROTOCOL_TYPE),
        }
    }

    pub fn member_count(&self) -> usize {
        match self {
            Self::Classic(group) => group.members().len(),
            Self::Consumer(group) => group.members().len(),
            Self::Share(group) => group.members().len(),
            Self::Streams(group) => group.members().len(),
        }
    }

    /// Whether a member subscribes to the topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed_to(topic),
            Self::Consumer(group) => group.is_subscribed_to(topic),
            Self::Share(group) => group.is_subscribed_to(topic),
            Self::Streams(group) => group.is_subscribed_to(topic),
        }
    }

    /// # Errors
    /// `GroupIdNotFound`, `NonEmptyGroup`.
    pub fn validate_delete(&self) -> Result<(), ResponseError> {
        match self {
            Self::Classic(group) => group.validate_delete(),
            Self::Consumer(_) | Self::Share(_) | Self::Streams(_) if self.state().is_empty() => Ok(()),
            Self::Consumer(_) | Self::Share(_) | Self::Streams(_) => Err(ResponseError::NonEmptyGroup),
        }
    }

    /// In groups whose tasks or partitions the broker assigns, offsets of topics without subscribers can always be deleted (KIP-496).
    ///
    /// # Errors
    /// As [`Self::validate_delete`].
    pub fn validate_offset_delete(&self) -> Result<(), ResponseError> {
        match self {
            Self::Classic(group) => group.validate_offset_delete(),
            Self::Consumer(_) | Self::Streams(_) => Ok(()),
            // Share groups have none.
            Self::Share(_) => Err(ResponseError::GroupIdNotFound),
        }
    }

    /// Since when the group's offsets age. `None` while they do not expire.
    pub fn retention_from(&self) -> Option<RetentionFrom> {
        let is_empty = self.state().is_empty();
        let group = match self {
            Self::Classic(group) => group,
            Self::Consumer(group) if is_empty => return Some(RetentionFrom::Time(group.changed_at_ms)),
            Self::Streams(group) if is_empty => return Some(RetentionFrom::Time(group.changed_at_ms)),
            Self::Consumer(_) | Self::Share(_) | Self::Streams(_) => return Some(RetentionFrom::Commit),
        };

        match (group.protocol_type(), group.state()) {
            (None, _) => Some(RetentionFrom::Commit),
            (Some(_), classic::State::Empty) => {
                Some(group.state_timestamp_ms().map_or(RetentionFrom::Commit, RetentionFrom::Time))
            }
            (Some(_), classic::State::Stable) if group.knows_subscriptions() => Some(RetentionFrom::Commit),
            (Some(_), _) => None,
        }
    }
}
