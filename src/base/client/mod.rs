//! A small Kafka client, for the command line tools, the load generator, and the [`producer`] and [`consumer`].
//!
//! It finds brokers from the bootstrap addresses, negotiates versions, keeps one connection per broker, and retries
//! like Kafka's clients until `default.api.timeout.ms`. It runs on any tokio runtime. It prints nothing, and leaves
//! errors inside an answer to the caller.

pub mod address;
pub mod admin;
pub mod calls;
mod connect;
pub mod connection;
pub mod consumer;
mod error;
pub mod offsets;
pub mod produce_request;
pub mod producer;
mod properties;
mod server_error;
pub mod transactions;

pub use address::Address;
pub use connection::Connection;
pub use error::{ClientError, Guard};
pub use properties::ClientProperties;
pub use server_error::ServerError;

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError::{CoordinatorLoadInProgress, CoordinatorNotAvailable};
use kafka_protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest,
    MetadataResponse,
};
use kafka_protocol::protocol::{Request, StrBytes};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use connect::Peer;
use properties::Settings;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum To {
    /// A connected broker, or the first that answers: of the bootstrap addresses, then of the brokers last seen.
    Any,
    /// The broker that accepts changes of the metadata.
    Controller,
    /// The broker with this id.
    Broker(i32),
    /// The coordinator of this consumer group.
    Group(String),
    /// The coordinator of this transactional id.
    Transaction(String),
}

/// Types of coordinators in FindCoordinator.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// A broker with its advertised address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: i32,
    pub address: Address,
    pub rack: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    pub cluster_id: Option<String>,
    /// `None` while there is none.
    pub controller: Option<i32>,
    pub nodes: BTreeMap<i32, Node>,
}

/// Called once for each problem that delays a call. See [`Client::on_notice`].
pub type Notice = Arc<dyn Fn(&str) + Send + Sync>;

#[derive(Default)]
pub(super) struct Notices {
    notice: Option<Notice>,
    notified: Mutex<HashSet<String>>,
}

impl Notices {
    pub(super) fn new(notice: Option<Notice>) -> Arc<Self> {
        Arc::new(Self { notice, notified: Mutex::default() })
    }

    fn notify(&self, text: &str) {
        if let Some(notice) = &self.notice
            && self.notified.lock().insert(text.to_owned())
        {
            notice(text);
        }
    }
}

/// A client of one cluster. Several tasks can send requests at the same time.
pub struct Client {
    settings: Settings,
    notices: Arc<Notices>,
    state: Mutex<State>,
    /// Only one connection is opened at a time, so that two requests to one broker share it.
    connecting: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    connections: HashMap<Address, Arc<Connection>>,
    view: Option<Arc<ClusterView>>,
    /// The last view, even if it is forgotten. Its brokers may outlive those of the bootstrap addresses.
    last_view: Arc<ClusterView>,
    /// By type and key.
    coordinators: HashMap<(i8, String), i32>,
}

struct Retries {
    deadline: Instant,
    backoff: Duration,
    last: Option<ClientError>,
}

impl Client {
    /// Checks the properties. Does not connect yet.
    pub fn new(properties: &ClientProperties) -> Result<Self, ClientError> {
        let settings = properties.settings()?;
        Ok(Self {
            settings,
            notices: Arc::default(),
            state: Mutex::default(),
            connecting: tokio::sync::Mutex::default(),
        })
    }

    /// Another client with the same settings. It has connections of its own, and brokers have not seen it before.
    #[must_use]
    pub fn another(&self) -> Self {
        Self {
            settings: Settings { dialer: Arc::new(self.settings.dialer.anew()), ..self.settings.clone() },
            notices: Arc::clone(&self.notices),
            state: Mutex::default(),
            connecting: tokio::sync::Mutex::default(),
        }
    }

    /// Calls `notice` once for each problem while a call is retried: a broker that does not answer yet, or an
    /// advertised address that cannot be reached.
    #[must_use]
    pub fn on_notice(self, notice: Notice) -> Self {
        self.sharing(Notices::new(Some(notice)))
    }

    /// As [`Self::on_notice`], for several clients that share their notices.
    #[must_use]
    pub(super) fn sharing(mut self, notices: Arc<Notices>) -> Self {
        self.notices = notices;
        self
    }

    /// Reports a problem of a producer or consumer, which have their own rules for retries. Only reports addresses that
    /// nobody can connect to. Broken connections recover by themselves.
    pub(super) fn tell_trouble(&self, error: &ClientError) {
        if matches!(error, ClientError::Unreachable { .. } | ClientError::NotKafka { .. }) {
            self.notices.notify(&format!("{error} Trying again."));
        }
    }

    /// `default.api.timeout.ms`: the maximum time of [`Self::send`].
    pub fn api_timeout(&self) -> Duration {
        self.settings.api_timeout
    }

    /// `request.timeout.ms`: the maximum time for one answer.
    pub fn request_timeout(&self) -> Duration {
        self.settings.request_timeout
    }

    pub fn bootstrap(&self) -> String {
        self.settings.bootstrap.iter().map(Address::to_string).collect::<Vec<_>>().join(",")
    }

    /// Sends a request in the newest common version. Retries after connection errors until `default.api.timeout.ms`.
    ///
    /// # Errors
    /// [`ClientError::Expired`] with the last error. Returns at once if a retry would not help. The caller must check
    /// errors inside the answer.
    pub async fn send<R: Request>(&self, to: &To, request: &R) -> Result<R::Response, ClientError> {
        self.send_at_most(to, request, i16::MAX).await.map(|(response, _)| response)
    }

    /// As [`Self::send`], in a version up to `at_most`. Also returns the version.
    pub async fn send_at_most<R: Request>(
        &self,
        to: &To,
        request: &R,
        at_most: i16,
    ) -> Result<(R::Response, i16), ClientError> {
        let call = connection::name(R::KEY);
        self.retry(&call, async || {
            let connection = self.connection(to).await?;
            let version = connection.version_of::<R>(at_most)?;
            Ok((connection.send(request, version).await?, version))
        })
        .await
    }

    /// Runs `attempt` until it succeeds, fails for good, or `default.api.timeout.ms` is over. Waits
    /// `reconnect.backoff.ms` before the first retry, and then twice as long each time, up to
    /// `reconnect.backoff.max.ms`.
    ///
    /// # Errors
    /// As [`Self::send`]. `call` names the operation.
    pub async fn retry<T>(
        &self,
        call: &str,
        mut attempt: impl AsyncFnMut() -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let deadline = Instant::now() + self.settings.api_timeout;
        let mut retries = Retries { deadline, backoff: self.settings.backoff, last: None };
        loop {
            let met = match tokio::time::timeout_at(deadline, attempt()).await {
                Ok(Ok(done)) => return Ok(done),
                Ok(Err(error)) => Some(error),
                Err(_) => None,
            };
            let pause = self.next_pause(call, &mut retries, met)?;
            tokio::time::sleep(pause).await;
        }
    }

    /// How long to wait after a failed attempt, or the error of the whole call. `met` is `None` if the time ran out.
    fn next_pause(&self, call: &str, retries: &mut Retries, met: Option<ClientError>) -> Result<Duration, ClientError> {
        let within = self.settings.api_timeout;
        if let Some(error) = met {
            if !error.is_transient() {
                return Err(error);
            }
            self.notices.notify(&format!("{error} Trying for {} s.", within.as_secs()));
            retries.last = Some(error);
        }

        let pause = retries.backoff;
        if Instant::now() + pause >= retries.deadline {
            let silence = || ClientError::NoAnswer { address: self.bootstrap(), request: call.to_owned(), within };
            let last = Box::new(retries.last.take().unwrap_or_else(silence));
            return Err(ClientError::Expired { call: call.to_owned(), within, last });
        }

        retries.backoff = (pause * 2).min(self.settings.max_backoff);
        Ok(pause)
    }

    /// Returns an open connection, or tries once to open one.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`], [`ClientError::NotLetIn`], [`ClientError::NotKafka`],
    /// [`ClientError::NoSuchBroker`], or an error from reading the metadata.
    pub fn connection<'a>(&'a self, to: &'a To) -> BoxFuture<'a, Result<Arc<Connection>, ClientError>> {
        Box::pin(async move {
            match to {
                To::Any => self.any().await,
                To::Broker(id) => self.broker(*id).await,
                To::Controller => {
                    let known = self.view().await?.controller;
                    match known {
                        Some(id) => self.broker(id).await,
                        None => {
                            self.forget_view();
                            Err(self.no_such_broker("controller"))
                        }
                    }
                }
                To::Group(group) => self.coordinator_connection(GROUP, group).await,
                To::Transaction(transactional_id) => self.coordinator_connection(TRANSACTION, transactional_id).await,
            }
        })
    }

    async fn coordinator_connection(&self, kind: i8, key: &str) -> Result<Arc<Connection>, ClientError> {
        let id = self.find_coordinator(kind, key).await?;
        // A dead coordinator cannot say that another one has taken over.
        self.broker(id).await.inspect_err(|_| self.forget_coordinator(key))
    }

    async fn any(&self) -> Result<Arc<Connection>, ClientError> {
        if let Some(open) = self.state.lock().connections.values().find(|connection| connection.is_open()) {
            return Ok(open.clone());
        }
        let mut last = None;
        for address in &self.settings.bootstrap {
            match self.connect(address, &Peer::Bootstrap).await {
                Ok(connection) => return Ok(connection),
                Err(error @ ClientError::NotLetIn { .. }) => return Err(error),
                Err(error) => last = Some(error),
            }
        }
        let seen = self.state.lock().last_view.clone();
        for node in seen.nodes.values() {
            let peer = Peer::Advertised { id: node.id, bootstrap: self.bootstrap() };
            if !self.settings.bootstrap.contains(&node.address)
                && let Ok(connection) = self.connect(&node.address, &peer).await
            {
                return Ok(connection);
            }
        }
        Err(last.unwrap_or_else(|| self.no_such_broker("bootstrap address")))
    }

    async fn broker(&self, id: i32) -> Result<Arc<Connection>, ClientError> {
        let view = self.view().await?;
        let Some(node) = view.nodes.get(&id) else {
            self.forget_view();
            return Err(self.no_such_broker(&format!("broker {id}")));
        };
        let connected = self.connect(&node.address, &Peer::Advertised { id, bootstrap: self.bootstrap() }).await;
        if connected.is_err() {
            // The broker may come back at another address.
            self.forget_view();
        }
        connected
    }

    fn no_such_broker(&self, what: &str) -> ClientError {
        ClientError::NoSuchBroker { bootstrap: self.bootstrap(), what: what.to_owned() }
    }

    async fn connect(&self, address: &Address, peer: &Peer) -> Result<Arc<Connection>, ClientError> {
        let _one_at_a_time = self.connecting.lock().await;
        let open = self.state.lock().connections.get(address).filter(|connection| connection.is_open()).cloned();
        if let Some(connection) = open {
            return Ok(connection);
        }
        let connection = Arc::new(connect::connect(address, peer, &self.settings).await?);
        self.state.lock().connections.insert(address.clone(), connection.clone());
        Ok(connection)
    }

    /// Drops all connections and the requests on them. A broker answers a connection's requests in order, so an urgent
    /// request must not wait behind a slow one.
    pub(super) fn abandon(&self) {
        self.state.lock().connections.clear();
    }

    /// Closes all connections cleanly ([`Connection::close`]). A later call opens new ones.
    pub async fn close(&self) {
        let connections = std::mem::take(&mut self.state.lock().connections);
        let mut closing: tokio::task::JoinSet<()> = tokio::task::JoinSet::new();
        for connection in connections.into_values() {
            closing.spawn(async move { connection.close().await });
        }
        closing.join_all().await;
    }

    /// The brokers and the controller. Asks once, and keeps the answer until [`Self::forget_view`].
    ///
    /// # Errors
    /// As [`Self::connection`], or [`ClientError::Server`] if the cluster refuses.
    pub fn view(&self) -> BoxFuture<'_, Result<Arc<ClusterView>, ClientError>> {
        Box::pin(async move {
            let known = self.state.lock().view.clone();
            if let Some(view) = known {
                return Ok(view);
            }
            let connection = self.any().await?;
            let view = match self.settings.is_controller {
                true => describe_cluster(&connection).await?,
                false => metadata(&connection).await?,
            };
            let view = Arc::new(view);
            let mut state = self.state.lock();
            state.view = Some(view.clone());
            state.last_view = view.clone();
            Ok(view)
        })
    }

    /// The next [`Self::view`] asks again.
    pub fn forget_view(&self) {
        self.state.lock().view = None;
    }

    /// The next request to a group or transactional id finds its coordinator again. Call this after NOT_COORDINATOR and
    /// similar errors.
    pub fn forget_coordinator(&self, key: &str) {
        self.state.lock().coordinators.retain(|(_, known), _| known != key);
    }

    /// The id of the group's coordinator (KIP-699).
    ///
    /// # Errors
    /// [`ClientError::NoSuchBroker`] while there is none, or [`ClientError::Server`] if the cluster refuses.
    pub async fn coordinator(&self, group: &str) -> Result<i32, ClientError> {
        self.find_coordinator(GROUP, group).await
    }

    fn find_coordinator<'a>(&'a self, kind: i8, key: &'a str) -> BoxFuture<'a, Result<i32, ClientError>> {
        Box::pin(async move {
            let of = (kind, key.to_owned());
            let known = self.state.lock().coordinators.get(&of).copied();
            if let Some(id) = known {
                return Ok(id);
            }
            let connection = self.any().await?;
            let version = connection.version_of::<FindCoordinatorRequest>(i16::MAX)?;
            let text = StrBytes::from_string(key.to_owned());
            let request = match version >= 4 {
                true => FindCoordinatorRequest::default().with_coordinator_keys(vec![text]),
                false => FindCoordinatorRequest::default().with_key(text),
            };
            let answer = connection.send(&request.with_key_type(kind), version).await?;
            let id = self.coordinator_in(&of, &answer, version)?;
            self.state.lock().coordinators.insert(of, id);
            Ok(id)
        })
    }

    fn coordinator_in(
        &self,
        (kind, key): &(i8, String),
        answer: &FindCoordinatorResponse,
        version: i16,
    ) -> Result<i32, ClientError> {
        let of = if *kind == GROUP { "group" } else { "transactional id" };
        let (code, message, id) = match (version >= 4, answer.coordinators.first()) {
            (true, Some(found)) => (found.error_code, found.error_message.as_deref(), found.node_id),
            (true, None) => return Err(self.no_such_broker(&format!("coordinator for {of} {key}"))),
            (false, _) => (answer.error_code, answer.error_message.as_deref(), answer.node_id),
        };
        match ServerError::from_code(code, message) {
            None => Ok(id.0),
            // There will be one soon.
            Some(ServerError { code: CoordinatorLoadInProgress | CoordinatorNotAvailable, .. }) => {
                Err(self.no_such_broker(&format!("coordinator for {of} {key}")))
            }
            Some(error) => Err(error.into()),
        }
    }
}

async fn metadata(connection: &Connection) -> Result<ClusterView, ClientError> {
    let version = connection.version_of::<MetadataRequest>(i16::MAX)?;
    // An empty list asks for no topics, except in version 0, where it asks for all.
    let request = MetadataRequest::default().with_topics(Some(Vec::new())).with_allow_auto_topic_creation(false);
    let answer: MetadataResponse = connection.send(&request, version).await?;
    let nodes = answer.brokers.into_iter().filter_map(|broker| {
        let address = Address { host: broker.host.to_string(), port: u16::try_from(broker.port).ok()? };
        let rack = broker.rack.map(|rack| rack.to_string());
        Some((broker.node_id.0, Node { id: broker.node_id.0, address, rack }))
    });
    Ok(ClusterView {
        cluster_id: answer.cluster_id.map(|id| id.to_string()),
        controller: Some(answer.controller_id.0).filter(|id| *id >= 0),
        nodes: nodes.collect(),
    })
}

/// Controllers answer this instead of Metadata (KIP-919).
async fn describe_cluster(connection: &Connection) -> Result<ClusterView, ClientError> {
    let version = connection.version_of::<DescribeClusterRequest>(i16::MAX)?;
    let request = DescribeClusterRequest::default().with_endpoint_type(if version >= 1 { 2 } else { 1 });
    let answer: DescribeClusterResponse = connection.send(&request, version).await?;
    ServerError::check(answer.error_code, answer.error_message.as_deref())?;
    let nodes = answer.brokers.into_iter().filter_map(|broker| {
        let address = Address { host: broker.host.to_string(), port: u16::try_from(broker.port).ok()? };
        let rack = broker.rack.map(|rack| rack.to_string());
        Some((broker.broker_id.0, Node { id: broker.broker_id.0, address, rack }))
    });
    Ok(ClusterView {
        cluster_id: Some(answer.cluster_id.to_string()),
        controller: Some(answer.controller_id.0).filter(|id| *id >= 0),
        nodes: nodes.collect(),
    })
}
