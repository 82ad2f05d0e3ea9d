//! How quorum members reach each other: one seam that carries bytes to a node and brings back its answer.
//!
//! Says nothing about sockets: a transport is handed in. It may lose, delay and repeat; Raft copes.

use bytes::Bytes;
use openraft::BasicNode;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

use super::message::{self, Message, Refusal, Request, Response};
use super::rpc::Candidacy;
use super::{MemberId, QuorumTypes, Snapshot, Vote, transfer};
use crate::cluster::quorum::addresses::Addresses;
use crate::cluster::quorum::broker_messages::BrokerAnswer;
use crate::cluster::quorum::contacts::Contacts;
use crate::cluster::quorum::feed::WITHOUT_WAIT;
use crate::cluster::quorum::quorum_id::{self, OwnQuorum};
use crate::cluster::quorum::witness;
use crate::types::BrokerId;

/// The first pause after a member could not be reached, and the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(320);

/// How long a member may take for log entries or a heartbeat. The next heartbeat waits for the last one, so a lost one must
/// not silence the leader until its followers miss it. A message that is only late is sent again, which does no harm.
const APPEND_PATIENCE: Duration = Duration::from_millis(400);

/// How long a chunk of a snapshot may take: with the last one the member installs the whole. A pull may bring a whole image.
const SNAPSHOT_PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, thiserror::Error)]
pub enum TransportError {
    #[error("node {node} at {address} is not reachable: {what}")]
    Unreachable { node: BrokerId, address: String, what: String },
    #[error("node {node} at {address} is not reachable: the node at this address is in another metadata quorum")]
    OtherQuorum { node: BrokerId, address: String },
    #[error("node {node} at {address} does not answer the quorum: {refusal}")]
    Refused { node: BrokerId, address: String, refusal: Refusal },
    #[error("node {node} at {address} answered what was not asked: {what}")]
    WrongAnswer { node: BrokerId, address: String, what: String },
}

impl TransportError {
    /// Whether the node at that address is not the member of this quorum that was meant.
    fn is_of_stranger(&self) -> bool {
        matches!(
            self,
            Self::OtherQuorum { .. }
                | Self::Refused { refusal: Refusal::OtherMember { .. } | Refusal::OtherCluster { .. }, .. }
        )
    }
}

pub type TransportFuture<'a> = Pin<Box<dyn Future<Output = Result<Bytes, TransportError>> + Send + 'a>>;

/// Resolves when a connection has ended.
pub type Ended = Pin<Box<dyn Future<Output = ()> + Send>>;

pub type HoldFuture<'a> = Pin<Box<dyn Future<Output = Result<(Bytes, Ended), TransportError>> + Send + 'a>>;

/// Carries messages to other nodes. Whoever sends has a time-out of its own, and drops the future then.
pub trait QuorumTransport: Send + Sync + 'static {
    /// `address` is the one that the quorum knows. A transport that has heard of a newer one takes that.
    fn send<'a>(&'a self, node: BrokerId, address: &'a str, message: Bytes) -> TransportFuture<'a>;

    /// Sends a message on a connection of its own, and keeps that open when it is answered. Resolves to the answer, and to what resolves when the connection
    /// has ended. Dropped, that ends it.
    fn hold<'a>(&'a self, node: BrokerId, address: &'a str, message: Bytes) -> HoldFuture<'a>;
}

/// The transport of a quorum of one: there is nobody to reach.
pub struct NoTransport;

fn no_way(node: BrokerId, address: &str) -> TransportError {
    let what = "this node has no way to others".to_owned();
    TransportError::Unreachable { node, address: address.to_owned(), what }
}

impl QuorumTransport for NoTransport {
    fn send<'a>(&'a self, node: BrokerId, address: &'a str, _: Bytes) -> TransportFuture<'a> {
        Box::pin(async move { Err(no_way(node, address)) })
    }

    fn hold<'a>(&'a self, node: BrokerId, address: &'a str, _: Bytes) -> HoldFuture<'a> {
        Box::pin(async move { Err(no_way(node, address)) })
    }
}

/// This member's way to the others. Makes a [`Peer`] for each of them.
#[derive(Clone)]
pub struct Network {
    pub member: MemberId,
    pub cluster_id: Arc<str>,
    pub quorum: Arc<OwnQuorum>,
    /// This process's own id, new at each start.
    pub incarnation: Uuid,
    pub transport: Arc<dyn QuorumTransport>,
    pub contacts: Arc<Contacts>,
    /// How long an answer may take.
    pub patience: Duration,
    /// The addresses of nodes in this node's configuration.
    pub configured: Arc<BTreeMap<BrokerId, String>>,
    pub addresses: Arc<Addresses>,
}

/// A message on its way. Whoever sends it may stop waiting before it counts as unanswered.
struct Attempt<'a> {
    addresses: &'a Addresses,
    node: BrokerId,
    address: &'a str,
    has_answered: bool,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.addresses.tried(self.node, self.address, self.has_answered);
    }
}

impl Network {
    /// Where to reach a node now. `named` is the address that the quorum's log or another node has for it.
    pub fn address(&self, node: BrokerId, named: &str) -> String {
        let own = if node == self.member.node_id { self.addresses.own() } else { String::new() };
        if !own.is_empty() {
            return own;
        }
        if let Some(configured) = self.configured.get(&node) {
            // It is tried first: people change it when a node moves.
            self.addresses.of(node, configured);
        }
        self.addresses.of(node, named)
    }

    /// Asks a node. `to` is the member that is expected there, if it is known.
    pub async fn ask(
        &self,
        node: BrokerId,
        address: &str,
        to: Option<MemberId>,
        request: Request,
    ) -> Result<Response, TransportError> {
        let patience = match request {
            Request::InstallSnapshot(_) | Request::Pull { .. } => SNAPSHOT_PATIENCE,
            Request::Append(_) => self.patience.min(APPEND_PATIENCE),
            _ => self.patience,
        };
        let address = &*self.address(node, address);
        let message = self.message(node, address, to, request)?;
        let mut attempt = Attempt { addresses: &self.addresses, node, address, has_answered: false };
        let answer = within(patience, node, address, self.transport.send(node, address, message)).await?;
        let response = self.read(node, address, &answer)?;
        // Another node may have this address now, which leads nobody.
        attempt.has_answered = !matches!(response, Response::Broker(BrokerAnswer::NotHere));
        if let Some(member) = to {
            self.contacts.answered(member);
        }
        Ok(response)
    }

    /// Asks a node on a connection that both keep, and returns what resolves when that has ended.
    pub async fn hold(&self, node: BrokerId, address: &str, request: Request) -> Result<Ended, TransportError> {
        let address = &*self.address(node, address);
        let message = self.message(node, address, None, request)?;
        let mut attempt = Attempt { addresses: &self.addresses, node, address, has_answered: false };
        let held = self.transport.hold(node, address, message);
        let (answer, ended) = within(self.patience, node, address, held).await?;
        self.read(node, address, &answer)?;
        attempt.has_answered = true;
        Ok(ended)
    }

    fn message(
        &self,
        node: BrokerId,
        address: &str,
        to: Option<MemberId>,
        request: Request,
    ) -> Result<Bytes, TransportError> {
        let since = request.since();
        let effect = match &request {
            Request::InstallSnapshot(_) => quorum_id::Effect::Replaces,
            Request::Append(append) if !append.entries.is_empty() => quorum_id::Effect::Appends,
            _ => quorum_id::Effect::None,
        };
        // The only voter of a later cluster stops if somebody looks for its former self. A removed node must not cause that.
        let is_removed_broker = matches!(request, Request::Broker(_)) && self.quorum.has_removed(self.member.node_id);
        let to = to.filter(|_| !is_removed_broker);
        let message = Message { cluster_id: self.cluster_id.clone(), from: self.member, to, request };
        let mut bytes = message::to_bytes(since, &message).map_err(|error| wrong(node, address, error.to_string()))?;
        // Nodes of older versions do not look that far.
        bytes.extend(self.incarnation.as_bytes());
        if self.contacts.format_of(node) >= Some(witness::SINCE) || self.quorum.has_lineage() {
            bytes.extend(self.quorum.to_bytes(node, effect));
            bytes.extend(self.contacts.witness.testify(self.member.node_id, node));
        }
        Ok(bytes.into())
    }

    fn read(&self, node: BrokerId, address: &str, answer: &[u8]) -> Result<Response, TransportError> {
        let (response, reads, rest) =
            message::from_bytes("an answer", answer).map_err(|error| wrong(node, address, error.to_string()))?;
        self.contacts.reads_up_to(node, reads);

        let ((quorum, lineage), testimony) = quorum_id::split(rest);
        let is_same_cluster = !matches!(response, Response::Refused(Refusal::OtherCluster { .. }));
        if is_same_cluster && (self.quorum.rejects(quorum, &address) || self.quorum.is_fork(&lineage, node)) {
            return Err(TransportError::OtherQuorum { node, address: address.to_owned() });
        }

        self.contacts.witness.hear(self.member.node_id, testimony);
        match response {
            Response::Refused(refusal) => {
                if matches!(refusal, Refusal::Copy { .. } | Refusal::Forgotten) {
                    self.contacts.kept_out(&refusal.to_string());
                }
                Err(TransportError::Refused { node, address: address.to_owned(), refusal })
            }
            response => Ok(response),
        }
    }
}

fn wrong(node: BrokerId, address: &str, what: String) -> TransportError {
    TransportError::WrongAnswer { node, address: address.to_owned(), what }
}

async fn within<T>(
    patience: Duration,
    node: BrokerId,
    address: &str,
    answer: impl Future<Output = Result<T, TransportError>>,
) -> Result<T, TransportError> {
    let what = || format!("no answer within {} ms", patience.as_millis());
    let late = |_| TransportError::Unreachable { node, address: address.to_owned(), what: what() };
    tokio::time::timeout(patience, answer).await.map_err(late)?
}

impl RaftNetworkFactory<QuorumTypes> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: MemberId, node: &BasicNode) -> Peer {
        Peer { member: target, address: node.addr.clone(), network: self.clone(), is_compared: false }
    }
}

/// Another member, as openraft reaches it.
pub struct Peer {
    member: MemberId,
    address: String,
    network: Network,
    /// Whether this node has compared the member's log with its own.
    is_compared: bool,
}

/// openraft pauses before it repeats a call that has failed in this way.
type CallError = Unreachable<QuorumTypes>;

impl Peer {
    async fn call(&self, request: Request) -> Result<Response, CallError> {
        let asked = self.network.ask(self.member.node_id, &self.address, Some(self.member), request);
        asked.await.map_err(|error| Unreachable::new(&error))
    }

    /// Sends entries or a snapshot, unless this node went back in time: its term could depose the real leader then. An
    /// only voter is elected without hearing anybody, so it first asks for the member's log ([`witness`]).
    async fn lead(&mut self, request: Request) -> Result<Response, CallError> {
        if !self.is_compared && self.network.contacts.witness.is_only_voter() {
            match self.compare_logs().await {
                Ok(()) => self.is_compared = true,
                // That node refuses the entries too. But they tell it that another quorum has a leader (`elsewhere.rs`).
                Err(error) if error.is_of_stranger() && matches!(request, Request::Append(_)) => {}
                Err(error) => return Err(Unreachable::new(&error)),
            }
        }
        if self.network.contacts.witness.forgotten().is_some() {
            return Err(Unreachable::from_string("this node went back in time"));
        }
        self.call(request).await
    }

    async fn compare_logs(&self) -> Result<(), TransportError> {
        let node = self.member.node_id;
        let ask = |request| self.network.ask(node, &self.address, Some(self.member), request);
        let unasked = |got: Response| wrong(node, &self.address, got.name().to_owned());
        let witness = &self.network.contacts.witness;

        let last = match ask(Request::Canvass).await? {
            Response::Canvass(standing) => standing.last_log_id,
            other => return Err(unasked(other)),
        };
        let Some(last) = last else { return Ok(()) };
        witness.hear_of_entry(last);

        // In this order, the voters are at least as new as that entry.
        let voters = match ask(Request::Pull { after: WITHOUT_WAIT }).await? {
            Response::Pull(pulled) => pulled.voters,
            other => return Err(unasked(other)),
        };
        if voters.keys().all(|voter| *voter == self.network.member.node_id) {
            return Ok(());
        }

        witness.hear_of_other_voters(last);
        if witness.is_only_voter() && witness.alone_since().is_none() {
            let what = "this node has not applied its own members yet".to_owned();
            return Err(TransportError::Unreachable { node, address: self.address.clone(), what });
        }
        Ok(())
    }

    async fn send_snapshot(&mut self, vote: Vote, snapshot: Snapshot) -> Result<Vote, CallError> {
        let mut their_vote = vote;
        for chunk in transfer::chunks(vote, &snapshot) {
            their_vote = match self.lead(Request::InstallSnapshot(chunk)).await? {
                Response::InstallSnapshot(result) => result.map_err(|failure| Unreachable::new(&failure))?,
                other => return Err(self.wrong(&other)),
            };
            if their_vote > vote {
                break;
            }
        }
        Ok(their_vote)
    }

    fn wrong(&self, got: &Response) -> CallError {
        Unreachable::new(&wrong(self.member.node_id, &self.address, got.name().to_owned()))
    }
}

impl RaftNetworkV2<QuorumTypes> for Peer {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<QuorumTypes>,
        _: RPCOption,
    ) -> Result<AppendResult<QuorumTypes>, RPCError<QuorumTypes>> {
        let previous = request.prev_log_id;
        let last = request.last_log_id();

        let response = self.lead(Request::Append(request)).await?;
        let result = match &response {
            Response::Append(Ok(appended)) => appended.into_result(previous, last),
            Response::Append(Err(failure)) => return Err(Unreachable::new(failure).into()),
            _ => None,
        };
        result.ok_or_else(|| self.wrong(&response).into())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<QuorumTypes>, StreamingError<QuorumTypes>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            their_vote = self.send_snapshot(vote, snapshot) => Ok(SnapshotResponse::new(their_vote?)),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<QuorumTypes>,
        _: RPCOption,
    ) -> Result<VoteResponse<QuorumTypes>, RPCError<QuorumTypes>> {
        let candidacy = Candidacy { vote: request.vote, last_log_id: request.last_log_id };

        match self.call(Request::Vote(candidacy)).await? {
            Response::UnprovenVote(granted) => {
                self.network.contacts.unproven.note_vote(granted.vote.leader_id.term);
                Ok(granted)
            }
            Response::Vote(result) => {
                if !result.as_ref().is_ok_and(|vote| vote.vote_granted) {
                    self.network.contacts.refused_vote();
                }
                result.map_err(|failure| Unreachable::new(&failure).into())
            }
            other => Err(self.wrong(&other).into()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::successors(Some(FIRST_PAUSE), |pause| Some((*pause * 2).min(LONGEST_PAUSE)))))
    }
}
