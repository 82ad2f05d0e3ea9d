//! Requests and answers of the group coordinator, independent of API versions. Strings are copied, because a slice
//! would keep the whole request in memory.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use std::sync::Arc;
use uuid::Uuid;

use super::classic::State;
use super::kinds::{GroupKind, GroupState};
use super::records::{CommittedOffset, Fencing};

#[derive(Clone, Debug)]
pub struct CommitRequest {
    pub group_id: Arc<str>,
    /// Empty for clients outside the group.
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    /// The generation, or the member's epoch in a group of the consumer protocol. -1 for clients outside the group.
    pub generation: i32,
    /// How long to keep the offsets (versions 2 to 4).
    pub retention_ms: Option<i64>,
    /// The version of the request. It decides which errors the client knows.
    pub version: i16,
    /// The client is known to commit the leader epoch that it has fetched, and to check none.
    pub passes_epochs_on: bool,
    pub topics: Vec<CommitTopic>,
}

impl CommitRequest {
    pub fn client(&self) -> CommittingClient<'_> {
        let (member_id, instance_id) = (&*self.member_id, self.instance_id.as_deref());
        CommittingClient { member_id, instance_id, generation: self.generation }
    }
}

/// Who commits offsets. The fields are those of [`CommitRequest`].
#[derive(Clone, Copy, Debug)]
pub struct CommittingClient<'a> {
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    pub generation: i32,
}

impl CommittingClient<'_> {
    /// Producers before Kafka 2.5 do not say for which member they commit (KIP-447).
    pub fn is_anonymous(&self) -> bool {
        self.generation < 0 && self.member_id.is_empty() && self.instance_id.is_none()
    }
}

#[derive(Clone, Debug)]
pub struct CommitTopic {
    pub name: Arc<str>,
    pub topic_id: Uuid,
    pub partitions: Vec<CommitPartition>,
}

#[derive(Clone, Debug)]
pub struct CommitPartition {
    pub index: i32,
    pub offset: i64,
    /// -1 if the client sends none.
    pub leader_epoch: i32,
    pub metadata: Arc<str>,
}

impl CommitPartition {
    pub(super) fn value(&self, topic_id: Uuid, now_ms: i64, retention_ms: Option<i64>) -> CommittedOffset {
        // The version of the record with an expiry time has no leader epoch. Memory must not know more than the log.
        let leader_epoch = if retention_ms.is_some() { -1 } else { self.leader_epoch };
        CommittedOffset {
            offset: self.offset,
            leader_epoch,
            metadata: self.metadata.clone(),
            commit_timestamp_ms: now_ms,
            expire_timestamp_ms: retention_ms.map(|ms| now_ms.saturating_add(ms)),
            topic_id,
            known_loss: None,
            doubt: None,
            fencing: Fencing::by_epoch(leader_epoch),
        }
    }
}

/// The partitions of a topic with their results, for OffsetCommit and OffsetDelete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicResults {
    pub name: Arc<str>,
    pub partitions: Vec<(i32, Option<ResponseError>)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicPartitions {
    pub name: Arc<str>,
    pub partitions: Vec<i32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchTopic {
    pub name: Arc<str>,
    /// Nil if no topic has the name now.
    pub topic_id: Uuid,
    pub partitions: Vec<i32>,
}

/// An OffsetFetch for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchRequest {
    /// Sent by members of the consumer protocol.
    pub member_id: Option<Arc<str>>,
    /// -1 if the client sends none.
    pub member_epoch: i32,
    /// `None` for all topics with offsets.
    pub topics: Option<Vec<FetchTopic>>,
    /// Whether to refuse offsets that an open transaction may change.
    pub require_stable: bool,
}

impl FetchRequest {
    /// A request of a client that is not a member.
    pub fn from_outside(topics: Option<Vec<FetchTopic>>, require_stable: bool) -> Self {
        Self { member_id: None, member_epoch: -1, topics, require_stable }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedTopic {
    pub name: Arc<str>,
    pub partitions: Vec<FetchedOffset>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedOffset {
    pub partition: i32,
    /// -1 if there is none.
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: Arc<str>,
    pub error: Option<ResponseError>,
}

impl FetchedOffset {
    pub fn none(partition: i32, error: Option<ResponseError>) -> Self {
        Self { partition, offset: -1, leader_epoch: -1, metadata: Arc::from(""), error }
    }

    pub(super) fn of(partition: i32, value: &CommittedOffset) -> Self {
        Self {
            partition,
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: value.metadata.clone(),
            error: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedGroup {
    pub state: State,
    pub protocol_type: Arc<str>,
    /// Only while the group is stable.
    pub protocol: Option<Arc<str>>,
    pub members: Vec<DescribedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// Only while the group is stable.
    pub metadata: Bytes,
    pub assignment: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    pub group_id: Arc<str>,
    pub protocol_type: Arc<str>,
    pub state: GroupState,
    pub kind: GroupKind,
}
