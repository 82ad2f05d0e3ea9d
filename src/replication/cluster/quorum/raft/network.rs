//! How quorum members reach each other: one seam that carries bytes to a node and brings back its answer.
//!
//! Says nothing about sockets: a transport is handed in. It may lose, delay and repeat; Raft copes.

use bytes::Bytes;
use openraft::error::{InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest,
    VoteResponse,
};
use openraft::{AnyError, BasicNode};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

use super::message::{self, Message, Refusal, Request, Response};
use super::{MemberId, QuorumTypes};
use crate::cluster::quorum::addresses::Addresses;
use crate::cluster::quorum::broker_messages::BrokerAnswer;
use crate::cluster::quorum::contacts::Contacts;
use crate::cluster::quorum::quorum_id::{self, OwnQuorum};
use crate::cluster::quorum::witness;
use crate::types::BrokerId;

/// The first pause after a member could not be reached, and the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(320);

/// How long a member may take for log entries and heartbeats. They follow each other, so one that is lost must not silence the leader for as long as followers wait
/// for him; one that is only late is sent again, which costs nothing.
const APPEND_PATIENCE: Duration = Duration::from_millis(400);

/// How long a piece of a snapshot may take: with the last one the member installs the whole. A pull may bring a whole image.
const SNAPSHOT_PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, thiserror::Error)]
pub enum TransportError {
    #[error("node {node} at {address} is not reachable: {what}")]
    Unreachable { node: BrokerId, address: String, what: String },
    #[error("node {node} at {address} does not answer the quorum: {refusal}")]
    Refused { node: BrokerId, address: String, refusal: Refusal },
    #[error("node {node} at {address} answered what was not asked: {what}")]
    WrongAnswer { node: BrokerId, address: String, what: String },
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
            let what = "the node at this address is in another metadata quorum".to_owned();
            return Err(TransportError::Unreachable { node, address: address.to_owned(), what });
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
        Peer { member: target, address: node.addr.clone(), network: self.clone() }
    }
}

/// Another member, as openraft reaches it.
pub struct Peer {
    member: MemberId,
    address: String,
    network: Network,
}

type CallError<E> = RPCError<MemberId, BasicNode, E>;

impl Peer {
    async fn call<E: std::error::Error>(&self, request: Request) -> Result<Response, CallError<E>> {
        let asked = self.network.ask(self.member.node_id, &self.address, Some(self.member), request);
        asked.await.map_err(|error| match error {
            TransportError::Unreachable { .. } | TransportError::Refused { .. } => {
                RPCError::Unreachable(Unreachable::new(&error))
            }
            TransportError::WrongAnswer { .. } => RPCError::Network(NetworkError::new(&error)),
        })
    }

    fn remote<T, E: std::error::Error>(&self, result: Result<T, E>) -> Result<T, CallError<E>> {
        result.map_err(|error| RPCError::RemoteError(RemoteError::new(self.member, error)))
    }

    fn wrong<E: std::error::Error>(&self, got: &Response) -> CallError<E> {
        let (node, address) = (self.member.node_id, self.address.clone());
        let error = TransportError::WrongAnswer { node, address, what: got.name().to_owned() };
        RPCError::Network(NetworkError::new(&AnyError::new(&error)))
    }
}

impl RaftNetwork<QuorumTypes> for Peer {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<QuorumTypes>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<MemberId>, CallError<RaftError<MemberId>>> {
        match self.call(Request::Append(rpc)).await? {
            Response::Append(result) => self.remote(result),
            other => Err(self.wrong(&other)),
        }
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<QuorumTypes>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<MemberId>, CallError<RaftError<MemberId, InstallSnapshotError>>> {
        match self.call(Request::InstallSnapshot(rpc)).await? {
            Response::InstallSnapshot(result) => self.remote(result),
            other => Err(self.wrong(&other)),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<MemberId>,
        _: RPCOption,
    ) -> Result<VoteResponse<MemberId>, CallError<RaftError<MemberId>>> {
        match self.call(Request::Vote(rpc)).await? {
            Response::UnprovenVote(granted) => {
                self.network.contacts.unproven.note_vote(granted.vote.leader_id.term);
                Ok(granted)
            }
            Response::Vote(result) => {
                if !result.as_ref().is_ok_and(|vote| vote.vote_granted) {
                    self.network.contacts.refused_vote();
                }
                self.remote(result)
            }
            other => Err(self.wrong(&other)),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::successors(Some(FIRST_PAUSE), |pause| Some((*pause * 2).min(LONGEST_PAUSE))))
    }
}
