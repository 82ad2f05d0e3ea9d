//! The parts of Raft's messages whose bytes differ from those of openraft's own types.
//!
//! Older nodes read them, so the order of fields and variants is part of the format. The tests also pin the bytes of the
//! types that come from openraft.

use openraft::raft::{AppendError, AppendResult};
use serde::{Deserialize, Serialize};

use super::snapshot::SnapshotDescription;
use super::{LogId, QuorumTypes, Vote};

/// A request for a vote.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Candidacy {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
}

/// The answer to log entries or a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Appended {
    All,
    /// No node sends this.
    UpTo(Option<LogId>),
    /// The follower lacks the entry before the first one.
    Conflict,
    HigherVote(Vote),
}

impl Appended {
    /// The log ids are the request's. `None` for a conflict with an empty log, which cannot be.
    pub fn into_result(self, previous: Option<LogId>, last: Option<LogId>) -> Option<AppendResult<QuorumTypes>> {
        Some(match self {
            Self::All => Ok(last),
            Self::UpTo(matching) => Ok(matching.clamp(previous, last)),
            Self::Conflict => Err(AppendError::Conflict { log_id: previous?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

impl From<AppendResult<QuorumTypes>> for Appended {
    fn from(result: AppendResult<QuorumTypes>) -> Self {
        match result {
            Ok(_) => Self::All,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// A part of a snapshot on its way ([`super::transfer`]). The answer is the receiver's vote.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SnapshotChunk {
    pub vote: Vote,
    pub snapshot: SnapshotDescription,
    pub offset: u64,
    pub data: Vec<u8>,
    pub is_last: bool,
}

/// Why a member's Raft has not taken a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Failure {
    #[error(transparent)]
    Snapshot(SnapshotFailure),
    #[error("its metadata quorum has stopped")]
    Stopped(StopCause),
}

impl Failure {
    /// The node's own log names the cause.
    pub const STOPPED: Self = Self::Stopped(StopCause::Other);
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum SnapshotFailure {
    #[error("it lacks the bytes of snapshot {} before offset {}", got.snapshot_id, got.offset)]
    Gap { expected: ChunkId, got: ChunkId },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkId {
    pub snapshot_id: String,
    pub offset: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopCause {
    /// Nodes of 0.2.0 send a description of the error here. Such an answer counts as none.
    Storage(Unreadable),
    Panic,
    Other,
}

/// Has no values, so it cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unreadable {}

#[cfg(test)]
mod tests {
    use openraft::raft::{AppendEntriesRequest, VoteResponse};
    use openraft::{BasicNode, EntryPayload};
    use serde::de::DeserializeOwned;
    use std::collections::BTreeMap;
    use uuid::Uuid;

    use super::super::{Entry, LeaderId, MemberId, Membership};
    use super::*;

    const MEMBER: MemberId = MemberId { node_id: 1, directory_id: Uuid::from_bytes([7; 16]) };
    const LEADER: LeaderId = LeaderId { term: 3, node_id: MEMBER };
    const VOTE: Vote = Vote { leader_id: LEADER, committed: true };
    const LOG_ID: LogId = LogId { leader_id: LEADER, index: 9 };

    /// `M` stands for [`MEMBER`].
    fn bytes(hex: &str) -> Vec<u8> {
        let hex = hex.replace('M', &format!("0210{}", "07".repeat(16))).replace(' ', "");
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    }

    /// `hex` is what openraft 0.9 makes of the same value.
    #[track_caller]
    fn assert_bytes<T: Serialize + DeserializeOwned>(value: T, hex: &str) {
        let expected = bytes(hex);
        let decoded: T = postcard::from_bytes(&expected).unwrap();
        for value in [value, decoded] {
            let mut encoded = Vec::new();
            postcard::to_extend(&value, &mut encoded).unwrap();
            assert_eq!(encoded, expected);
        }
    }

    #[test]
    fn requests_have_the_bytes_of_older_nodes() {
        let voters = openraft::Membership::from(BTreeMap::from([(MEMBER, BasicNode::new("a"))]));
        let payloads = [EntryPayload::Blank, EntryPayload::Membership(voters.clone())];
        let entries = payloads.map(|payload| Entry { log_id: LOG_ID, payload }).into();
        assert_bytes(
            AppendEntriesRequest::<QuorumTypes> { vote: VOTE, prev_log_id: Some(LOG_ID), entries, leader_commit: None },
            "03 M 010103 M 090203 M 090003 M 09020101 M 01 M 016100",
        );

        assert_bytes(Candidacy { vote: VOTE, last_log_id: Some(LOG_ID) }, "03 M 010103 M 09");

        let last_membership = Membership::new(Some(LOG_ID), voters);
        let snapshot = SnapshotDescription { last_log_id: Some(LOG_ID), last_membership, id: "3-9-2".to_owned() };
        assert_bytes(
            SnapshotChunk { vote: VOTE, snapshot, offset: 0, data: vec![5, 6], is_last: true },
            "03 M 010103 M 090103 M 090101 M 01 M 016105332d392d320002050601",
        );
    }

    #[test]
    fn answers_have_the_bytes_of_older_nodes() {
        assert_bytes(Ok::<_, Failure>(Appended::All), "0000");
        assert_bytes(Ok::<_, Failure>(Appended::Conflict), "0002");
        assert_bytes(Ok::<_, Failure>(Appended::HigherVote(VOTE)), "000303 M 01");
        assert_bytes(Err::<Appended, _>(Failure::STOPPED), "010102");

        let granted = VoteResponse::<QuorumTypes>::new(VOTE, Some(LOG_ID), true);
        assert_bytes(Ok::<_, Failure>(granted), "0003 M 01010103 M 09");

        let at = |offset| ChunkId { snapshot_id: "s".to_owned(), offset };
        let gap = Failure::Snapshot(SnapshotFailure::Gap { expected: at(0), got: at(4) });
        assert_bytes(Err::<Vote, _>(gap), "010000017300017304");
        assert_bytes(Ok::<_, Failure>(VOTE), "0003 M 01");
    }

    /// Otherwise the description would be read as the sender's format version.
    #[test]
    fn the_storage_error_of_an_older_node_is_no_answer() {
        let answer = bytes("01010001020100017800000000");
        assert!(postcard::take_from_bytes::<Result<Appended, Failure>>(&answer).is_err());
    }
}
