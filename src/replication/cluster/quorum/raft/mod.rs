//! The metadata quorum's Raft, from the openraft library: its types, and how it keeps its log, applies it, and reaches its peers.
//!
//! Nothing outside `cluster` sees openraft.

#[cfg(test)]
mod conformance;
pub mod lease;
pub mod log_store;
pub mod message;
pub mod network;
pub mod rpc;
pub mod runtime;
pub mod snapshot;
pub mod state_machine;
pub mod transfer;

pub use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias;
use openraft::{BasicNode, EntryPayload};
use serde::{Deserialize, Deserializer, Serialize};
use uuid::Uuid;

use crate::cluster::metadata::format::FIRST_VERSION;
use crate::cluster::metadata::record::Command;
use crate::types::BrokerId;

/// A quorum member: a node with the directory that its log is in (KIP-853). A node whose directory was emptied is another member: its old self's votes
/// and log entries are not there any more, so nobody may count on them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
pub struct MemberId {
    pub node_id: BrokerId,
    /// Nil in a log that began before members had one.
    pub directory_id: Uuid,
}

impl MemberId {
    pub fn new(node_id: BrokerId, directory_id: Uuid) -> Self {
        Self { node_id, directory_id }
    }
}

impl std::fmt::Display for MemberId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.node_id.fmt(f)
    }
}

impl<'de> Deserialize<'de> for MemberId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Only the first format is text, and it knew members by their node alone.
        if deserializer.is_human_readable() {
            return BrokerId::deserialize(deserializer).map(|node_id| Self::new(node_id, Uuid::nil()));
        }
        <(BrokerId, Uuid)>::deserialize(deserializer).map(|(node_id, directory_id)| Self::new(node_id, directory_id))
    }
}

/// What applying an entry came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Applied {
    /// The entry held no command.
    Nothing,
    /// The image is at this offset now.
    Offset(i64),
    /// The command was decided on an image that is not the one it met, which is at this offset.
    Refused(i64),
}

/// The format version that a log entry needs.
pub fn version_of(entry: &Entry) -> u8 {
    match &entry.payload {
        EntryPayload::Normal(command) => command.version,
        EntryPayload::Blank | EntryPayload::Membership(_) => FIRST_VERSION,
    }
}

/// The offset of the image on which the entry's command was decided. `None` if it has no command.
pub fn base_offset_of(entry: &Entry) -> Option<i64> {
    match &entry.payload {
        EntryPayload::Normal(command) => Some(command.base_offset),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

openraft::declare_raft_types!(
    /// openraft's types for the metadata quorum.
    pub QuorumTypes:
        D = Command,
        R = Applied,
        NodeId = MemberId,
        Node = BasicNode,
        AsyncRuntime = runtime::VitalRuntime,
);

pub type Raft = openraft::Raft<QuorumTypes, state_machine::StateMachine>;
pub type RaftMetrics = openraft::RaftMetrics<QuorumTypes>;
pub type Entry = alias::EntryOf<QuorumTypes>;
pub type LeaderId = alias::LeaderIdOf<QuorumTypes>;
pub type LogId = alias::LogIdOf<QuorumTypes>;
pub type Vote = alias::VoteOf<QuorumTypes>;
pub type Membership = alias::StoredMembershipOf<QuorumTypes>;
pub type SnapshotMeta = alias::SnapshotMetaOf<QuorumTypes>;
pub type Snapshot = alias::SnapshotOf<QuorumTypes, Vec<u8>>;
