//! What the quorum's members ask each other, and how it looks as bytes.
//!
//! Every message says which cluster and which member it is from, and for whom it is meant: an address may belong to somebody else by now.

use openraft::raft::{AppendEntriesRequest, VoteResponse};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

use super::rpc::{Appended, Candidacy, Failure, SnapshotChunk};
use super::{LogId, MemberId, QuorumTypes, Vote, version_of};
use crate::cluster::metadata::format::{
    EncodeError, FIRST_VERSION, FormatError, NEWEST_VERSION, decode_first, encode_as,
};
use crate::cluster::metadata::image::version_of_snapshot;
use crate::cluster::quorum::broker_messages::{BrokerAnswer, BrokerRequest};
use crate::cluster::quorum::feed::{News, Pulled};
use crate::cluster::quorum::inheritance::Inheritance;
use crate::cluster::quorum::unproven;
use crate::types::BrokerId;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Message {
    pub cluster_id: Arc<str>,
    pub from: MemberId,
    /// `None` where the asker does not know yet whom it will find.
    pub to: Option<MemberId>,
    pub request: Request,
}

impl Message {
    /// Whether the sender knows this member's node with another directory, or counts it among its voters.
    pub fn seeks_node_of(&self, member: MemberId) -> bool {
        match (&self.request, self.to) {
            (_, Some(to)) => to.node_id == member.node_id && to != member,
            (Request::Meet(other), None) => other.has_log && other.voters.contains_key(&member.node_id),
            _ => false,
        }
    }
}

/// The bytes of a [`Message`] or a [`Response`]. After it comes the highest format version that its sender reads.
///
/// # Errors
/// None that is known; the encoder could have some.
pub fn to_bytes<T: Serialize>(since: u8, value: &T) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = encode_as(since, value)?;
    bytes.push(NEWEST_VERSION);
    Ok(bytes)
}

/// The value, the highest format version that its sender reads, and what follows: for an answer its quorum's id and a
/// testimony, and for a message what [`split_sender`] takes. Older nodes do not say these.
///
/// # Errors
/// [`FormatError`].
pub fn from_bytes<'a, T: DeserializeOwned>(
    what: &'static str,
    bytes: &'a [u8],
) -> Result<(T, u8, &'a [u8]), FormatError> {
    let (value, rest) = decode_first(what, bytes)?;
    let (reads, rest) = rest.split_first().unwrap_or((&FIRST_VERSION, &[]));
    Ok((value, *reads, rest))
}

/// The id of the process that has sent a message, and the rest: its quorum's id and its testimony.
pub fn split_sender(rest: &[u8]) -> (Option<Uuid>, &[u8]) {
    match rest.split_first_chunk::<16>() {
        Some((sender, testimony)) => (Some(Uuid::from_bytes(*sender)), testimony),
        None => (None, &[]),
    }
}

/// Append only: the order is part of the format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    Append(AppendEntriesRequest<QuorumTypes>),
    Vote(Candidacy),
    InstallSnapshot(SnapshotChunk),
    /// How somebody stands who may have to elect a leader. Changes nothing.
    Canvass,
    /// Who somebody is, from one that is not in a quorum yet.
    Meet(Introduction),
    /// What was committed behind this metadata offset, from a broker outside the quorum. Waits a moment for news.
    Pull {
        after: i64,
    },
    /// That a process lives, as long as it keeps the connection that this comes by.
    Pulse {
        incarnation: Uuid,
    },
    /// That a process is about to end.
    Goodbye {
        incarnation: Uuid,
    },
    /// What a broker asks of the leader.
    Broker(BrokerRequest),
    /// What time it is there.
    Clock,
    /// What a voter has of Kafka's metadata, from the first leader. An older node cannot read this, and has none.
    Inheritance,
    /// Whether a voter is from a backup or went back in time, and has not compared its log with the others yet.
    HasForgotten,
    /// Whether a voter lacks the pulse that this process holds open.
    MissesPulse {
        incarnation: Uuid,
    },
}

/// The format version that first had [`Request::MissesPulse`].
pub const MISSES_PULSE_SINCE: u8 = 7;

impl Request {
    /// The format version that first had this request, with all that is in it. A node that does not know it answers [`Refusal::Unreadable`].
    pub fn since(&self) -> u8 {
        match self {
            Self::Append(request) => request.entries.iter().map(version_of).max().unwrap_or(FIRST_VERSION),
            Self::InstallSnapshot(chunk) if chunk.offset == 0 => version_of_snapshot(&chunk.data),
            Self::Broker(request) => request.since(),
            Self::Inheritance => 6,
            Self::HasForgotten => 7,
            Self::MissesPulse { .. } => MISSES_PULSE_SINCE,
            Self::InstallSnapshot(_)
            | Self::Vote(_)
            | Self::Canvass
            | Self::Meet(_)
            | Self::Pull { .. }
            | Self::Pulse { .. }
            | Self::Goodbye { .. }
            | Self::Clock => FIRST_VERSION,
        }
    }
}

/// The answer to the request of the same name. Append only.
#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    Append(Result<Appended, Failure>),
    Vote(Result<VoteResponse<QuorumTypes>, Failure>),
    InstallSnapshot(Result<Vote, Failure>),
    Canvass(Standing),
    Meet(Introduction),
    Pull(Pulled),
    Done,
    Broker(BrokerAnswer),
    /// Whoever is at this address is not the one that was meant.
    Refused(Refusal),
    Clock {
        wall_ms: i64,
    },
    Inheritance(Option<Arc<Inheritance>>),
    /// A granted vote, from a voter whose disk may have gone back.
    UnprovenVote(VoteResponse<QuorumTypes>),
    HasForgotten(bool),
    MissesPulse(bool),
}

/// How a voter stands before an election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// Whether it hears of no leader, and is none.
    pub misses_leader: bool,
    pub last_log_id: Option<LogId>,
}

/// A node as it tells of itself before it is in a quorum, and as members answer it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    pub member: MemberId,
    /// Where its listener for controllers is reached.
    pub address: String,
    /// `controller.quorum.voters` as it knows them.
    pub voters: BTreeMap<BrokerId, String>,
    /// Whether it has a log already, so that there is a quorum.
    pub has_log: bool,
    /// Why it keeps the other one out, if it does.
    pub objection: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    #[error(
        "it belongs to cluster {cluster_id}: check the addresses in controller.quorum.voters, and the log directories"
    )]
    OtherCluster { cluster_id: Arc<str> },
    #[error("node {} is there with another log directory", member.node_id)]
    OtherMember { member: MemberId },
    #[error("it does not understand the message ({what}): both nodes need the same version of ottla")]
    Unreadable { what: String },
    #[error(
        "another process is node {node_id}, too, and runs already (at {address}): two machines cannot be the same node. Stop one of them, or give it a node.id and a log.dirs of its own"
    )]
    Copy { node_id: BrokerId, address: String },
    #[error(
        "this broker has metadata that the quorum has lost with the folders of its controllers: restore their backup. To follow the new metadata instead, delete .quorum.id in this broker's log directory and start it again. Records of topics that are not in them are set aside"
    )]
    Forgotten,
}

impl Request {
    /// Whether it can change the log or the vote.
    pub fn is_of_raft(&self) -> bool {
        matches!(self, Self::Append(_) | Self::Vote(_) | Self::InstallSnapshot(_))
    }
}

impl Response {
    /// The format version that one must know to read this answer. Whoever sends a request knows its answer, but not every record in it.
    pub fn since(&self) -> u8 {
        match self {
            Self::Pull(Pulled { news: News::Commands(commands), .. }) => {
                commands.iter().map(|command| command.version).max().unwrap_or(FIRST_VERSION)
            }
            Self::Pull(Pulled { news: News::Image(bytes), .. }) => version_of_snapshot(bytes),
            Self::UnprovenVote(_) => unproven::SINCE,
            _ => FIRST_VERSION,
        }
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::Append(_) => "Append",
            Self::Vote(_) => "Vote",
            Self::InstallSnapshot(_) => "InstallSnapshot",
            Self::Canvass(_) => "Canvass",
            Self::Meet(_) => "Meet",
            Self::Pull(_) => "Pull",
            Self::Done => "Done",
            Self::Broker(_) => "Broker",
            Self::Refused(_) => "Refused",
            Self::Clock { .. } => "Clock",
            Self::Inheritance(_) => "Inheritance",
            Self::UnprovenVote(_) => "UnprovenVote",
            Self::HasForgotten(_) => "HasForgotten",
            Self::MissesPulse(_) => "MissesPulse",
        }
    }
}
