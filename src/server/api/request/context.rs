//! What a handler knows about a request besides its body, and what it returns to the connection.

use arc_swap::ArcSwap;
use kafka_protocol::ResponseError;
use parking_lot::RwLock;
use std::fmt::Display;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::task::Poll;
use std::time::Duration;
use thiserror::Error;

use super::activity::Activity;
use super::client_software::{ClientSoftware, Counted, SoftwareCounts};
use super::error_tally::ErrorTally;
use super::login::Login;
use super::quotas::Work;
use super::refused_batches::RefusedBatches;
use super::request_metrics::{CountedAs, ReplyClock};
use crate::peers::leader::Caller;
use crate::protocol::schema::ApiKey;
use crate::security::authorizer::Authorizer;
use crate::security::principal::Principal;
use crate::types::budget::Reservation;
use crate::types::log_limit::LogLimit;
use crate::types::piece::Piece;

/// The kind of listener. An API that a listener does not serve is unknown there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// For clients and brokers.
    Broker,
    /// One of `controller.listener.names` (KIP-500, KIP-919).
    Controller,
    /// None: another node of the cluster passed the request on, or asks by itself, because this one leads the quorum.
    Node,
}

/// One accepted connection.
#[derive(Debug)]
pub struct Connection {
    /// Unique within this process.
    pub id: u64,
    /// The name of the listener, in upper case as in `listeners`.
    pub listener: Arc<str>,
    pub client_address: SocketAddr,
    /// The address that the client connected to. The client gets it as the broker's address if no advertised listener
    /// is set.
    pub local_address: SocketAddr,
    pub activity: Activity,
    pub refused_batches: RefusedBatches,
    principal: ArcSwap<Principal>,
    /// Empty on a listener without SASL.
    login: OnceLock<Login>,
    software: RwLock<Option<(ClientSoftware, Counted)>>,
    /// How long the client must wait for its quotas, in milliseconds, until the connection's task has seen it.
    mute_ms: AtomicU64,
    has_ended: Arc<AtomicBool>,
    /// Whether it has no socket, as for the console.
    pub is_local: bool,
    /// That of the node which has passed this client's request on.
    pub remote_authorizer: Option<Box<Authorizer>>,
}

impl Connection {
    pub fn new(id: u64, listener: Arc<str>, client_address: SocketAddr, local_address: SocketAddr) -> Self {
        let activity = Activity::default();
        let (principal, login) = (ArcSwap::new(Principal::anonymous()), OnceLock::new());
        let (software, mute_ms) = (RwLock::new(None), AtomicU64::new(0));
        let has_ended = Arc::default();
        Self {
            id,
            listener,
            client_address,
            local_address,
            activity,
            refused_batches: RefusedBatches::default(),
            principal,
            login,
            software,
            mute_ms,
            has_ended,
            is_local: false,
            remote_authorizer: None,
        }
    }

    /// The client of a request that another node has passed on over this connection. It ends with this one.
    pub fn of_remote_client(&self, client_address: SocketAddr, authorizer: Option<Authorizer>) -> Self {
        let connection = Self::new(self.id, Arc::clone(&self.listener), client_address, self.local_address);
        Self { has_ended: Arc::clone(&self.has_ended), remote_authorizer: authorizer.map(Box::new), ..connection }
    }

    /// Tells the requests that still run that nobody waits for them.
    pub fn note_end(&self) {
        self.has_ended.store(true, Ordering::Release);
    }

    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Who the client is. Changes when it logs in.
    pub fn principal(&self) -> Arc<Principal> {
        self.principal.load_full()
    }

    pub fn set_principal(&self, principal: Principal) {
        self.principal.store(Arc::new(principal));
    }

    pub fn login(&self) -> Option<&Login> {
        self.login.get()
    }

    /// The client must log in before its first request. Called once, before that.
    pub fn require_login(&self, login: Login) {
        let _ = self.login.set(login);
    }

    /// Whether the client has not said yet who it is, and must.
    pub fn awaits_login(&self) -> bool {
        self.login().is_some_and(Login::is_missing)
    }

    /// The connection shall begin no more requests for this time, because the client is above a quota (KIP-219). Must be
    /// called while one of its requests is polled.
    pub fn mute(&self, throttle_time_ms: i32) {
        if throttle_time_ms > 0 {
            self.mute_ms.fetch_max(throttle_time_ms.unsigned_abs().into(), Ordering::Relaxed);
        }
    }

    /// The time since the last call for which the connection shall be mute.
    pub fn take_mute(&self) -> Option<Duration> {
        if self.mute_ms.load(Ordering::Relaxed) == 0 {
            return None;
        }
        Some(Duration::from_millis(self.mute_ms.swap(0, Ordering::Relaxed)))
    }

    pub fn software(&self) -> Option<ClientSoftware> {
        self.software.read().as_ref().map(|(software, _)| software.clone())
    }

    /// Some answers must be different for librdkafka, because it would misunderstand Kafka's.
    pub fn is_librdkafka(&self) -> bool {
        self.software.read().as_ref().is_some_and(|(software, _)| software.is_librdkafka())
    }

    /// Whether the client may give the sequence numbers of a failed batch to new records. Java's producer and librdkafka
    /// begin a new epoch or transaction instead.
    pub fn may_reuse_sequences(&self) -> bool {
        self.software.read().as_ref().is_none_or(|(software, _)| !software.is_java() && !software.is_librdkafka())
    }

    /// Sets the client library, and counts it in `counts` while the connection is open.
    pub fn set_software(&self, software: ClientSoftware, counts: &Arc<SoftwareCounts>) {
        let mut place = self.software.write();
        // First remove the old one from the count.
        *place = None;
        let counted = counts.count(&software, &self.listener);
        *place = Some((software, counted));
    }
}

#[derive(Clone, Debug)]
pub struct RequestContext {
    pub connection: Arc<Connection>,
    pub api_key: i16,
    pub api_version: i16,
    pub correlation_id: i32,
    /// Empty if the client sent none.
    pub client_id: Arc<str>,
    /// Who asks. `None`: a node of this cluster, for itself. It may do everything.
    pub principal: Option<Arc<Principal>>,
    pub scope: Scope,
    /// The reservation for the request's bytes. Code that keeps some of the bytes longer than the reply must keep this
    /// as well. `None` once the request has given it back.
    pub memory: Option<Arc<Reservation>>,
    pub first_stage: FirstStage,
    /// Measures the request's work, if somebody has a quota of it.
    pub work: Option<Arc<Work>>,
}

/// Shared by all connections, so that a client that reconnects does not repeat the same log line.
static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

impl RequestContext {
    /// For a request that this one makes necessary.
    pub fn caller(&self) -> Caller<'_> {
        let (client, principal) = (Some(self.connection.client_address), self.principal.as_deref());
        Caller {
            client,
            client_id: &self.client_id,
            principal,
            authorizer: None,
            is_gone: Some(&self.connection.has_ended),
        }
    }

    /// For work with several steps. It stops when the client has left, because that may have gone on without it.
    /// The console's requests go on: it logs each change with its outcome.
    ///
    /// # Errors
    /// `CoordinatorNotAvailable`, which nobody reads.
    pub async fn while_client_stays<T>(&self, work: impl Future<Output = T>) -> Result<T, ResponseError> {
        let mut work = pin!(work);
        poll_fn(|cx| match !self.connection.is_local && self.connection.has_ended() {
            true => Poll::Ready(Err(ResponseError::CoordinatorNotAvailable)),
            false => work.as_mut().poll(cx).map(Ok),
        })
        .await
    }

    /// Records that this request, or the part of it that concerns `subject` (a partition or a group), is refused, and
    /// logs it unless the same line was logged shortly before. `message` is the full error message. Not for errors that
    /// are part of normal operation, such as a rebalance.
    pub fn refused(&self, error: ResponseError, subject: &str, message: &dyn Display) {
        let connection = &self.connection;
        connection.activity.refused(self.api_key, error, subject, message);
        let (client, client_id) = (connection.client_address, &*self.client_id);
        if let Some(suppressed) = LOG_LIMIT.pass(&(client.ip(), client_id, self.api_key, error.code())) {
            let api =
                ApiKey::try_from(self.api_key).map_or_else(|()| self.api_key.to_string(), |key| format!("{key:?}"));
            let reason = message.to_string();
            tracing::warn!(%client, client_id, api, subject, error = ?error, reason, suppressed, "request refused");
        }
    }
}

/// Whether the part of a request that must run in the order of arrival is over. For a produce, the records are appended
/// then, and the request gives its memory back.
#[derive(Clone, Debug, Default)]
pub struct FirstStage(Arc<AtomicBool>);

impl FirstStage {
    pub fn end(&self) {
        self.0.store(true, Ordering::Release);
    }

    pub fn is_over(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// A reply without its length prefix: header and body, as pieces to send one after the other.
#[derive(Debug, Default)]
pub struct Reply {
    pub pieces: Vec<Piece>,
    /// The reservation for the pieces, separate from the request's. Held until they are sent.
    pub memory: Option<Reservation>,
    /// The error codes in the reply.
    pub errors: ErrorTally,
    pub counted_as: Option<CountedAs>,
    /// Times the reply on its way out. Set by the dispatcher.
    pub clock: Option<ReplyClock>,
    /// Why the connection ends behind this reply, if it does.
    pub ends: Option<CloseReason>,
}

impl Reply {
    pub fn new(pieces: Vec<Piece>, errors: ErrorTally) -> Self {
        Self { pieces, errors, ..Self::default() }
    }

    pub fn len(&self) -> usize {
        self.pieces.iter().map(Piece::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// An API's name, or its key if it is unknown.
pub fn api_name(api_key: i16) -> String {
    ApiKey::try_from(api_key).map_or_else(|()| format!("API {api_key}"), |key| format!("{key:?}"))
}

/// Why the broker closes a connection instead of answering a request.
#[derive(Debug, Error)]
pub enum CloseReason {
    #[error("the request does not parse: {0}")]
    Malformed(String),
    #[error("this node cannot write its metadata log, so clients must use the others; check its disk")]
    StaleMetadata,
    #[error("this broker waits for a majority of the metadata quorum; start the other brokers")]
    NoQuorum,
    #[error("{} is not supported", api_name(*.0))]
    UnsupportedApi(i16),
    #[error("{} version {api_version} is not supported, only {} to {}", api_name(*.api_key), .supported.start(), .supported.end())]
    UnsupportedVersion { api_key: i16, api_version: i16, supported: RangeInclusive<i16> },
    /// Kafka closes the connection when a produce with acks=0 fails, because there is no reply that could contain the
    /// error.
    #[error("a produce request with acks=0 failed: {0}")]
    UnacknowledgedProduceFailed(String),
    #[error("too many batches were refused to keep the later ones in order; the producer sends them again")]
    TooManyRefusals,
    #[error("{} came before the client has logged in; set security.protocol and sasl.mechanism in the client", api_name(*.0))]
    NotLoggedIn(i16),
    #[error("{} came in the middle of a login; after SaslHandshake, a client must send SaslAuthenticate", api_name(*.0))]
    LoginInterrupted(i16),
    #[error("the login has expired, and the client has not logged in again")]
    LoginExpired,
    #[error("the login failed: {0}")]
    LoginFailed(String),
    #[error("only nodes of the cluster may send this, and {0} has no ACL that allows ClusterAction on the cluster")]
    NotANode(Arc<Principal>),
    #[error(
        "only super.users get in until this controller has caught up with its quorum. If {0} is a node, add it there"
    )]
    NotCaughtUp(Arc<Principal>),
    #[error("the request handler failed: {0}")]
    Internal(String),
}

/// The result of a request: a reply, no reply (acks=0), or the end of the connection.
pub type Outcome = Result<Option<Reply>, CloseReason>;

/// A request that has begun. Connections poll requests in the order of arrival, so first stages run in that order.
pub struct Begun {
    pub outcome: Pin<Box<dyn Future<Output = Outcome> + Send>>,
    /// When the connection may begin its next request before this one is complete: after the first stage, or never
    /// (`None`). Kafka never does. Only produce uses this, because it appends in the first stage. The stage ends while
    /// `outcome` is polled.
    pub overlaps_after: Option<FirstStage>,
    /// See [`crate::api::table::ApiRow::needs_client`].
    pub needs_client: bool,
}

impl Begun {
    /// A request that keeps the next one waiting until it is answered.
    pub fn alone(outcome: impl Future<Output = Outcome> + Send + 'static) -> Self {
        Self { outcome: Box::pin(outcome), overlaps_after: None, needs_client: false }
    }
}

/// Who has ended a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClosedBy {
    /// The client has closed it. That also happens when its process ends.
    Client,
    /// The client, or a firewall on the way. The client may still run.
    Reset,
    /// The broker, because of something the client did.
    Fault,
    /// The broker or its kernel, for example after a silence. The client may still run.
    Broker,
}

/// Takes whole frames (without length prefix) from connections. The broker uses [`crate::api::dispatch::Dispatcher`]; the
/// tests of `net` have their own.
pub trait Dispatch: Send + Sync + 'static {
    /// Must not block or panic. Invalid bytes produce a [`CloseReason`]. `memory` is the reservation for the frame.
    fn begin(&self, connection: &Arc<Connection>, frame: bytes::BytesMut, memory: Arc<Reservation>) -> Begun;

    /// Called when a connection has been accepted.
    fn opened(&self, _: &Arc<Connection>) {}

    /// Called when a connection has ended.
    fn closed(&self, _: &Arc<Connection>, _why: &str, _: ClosedBy) {}
}
