//! A client inside the broker's process, for the web's handlers. It sends typed requests as a principal.
//!
//! Its requests go through the [`Dispatcher`], like those of a connection. So ACLs, quotas, the audit log and the
//! request metrics apply, and what only the quorum's leader decides is passed on to it.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{DescribeClusterRequest, RequestHeader};
use kafka_protocol::protocol::{Decodable, Encodable, Request, StrBytes};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use thiserror::Error;

use super::Broker;
use super::dispatch::Dispatcher;
use super::request::access::{Access, Resource};
use super::request::context::{CloseReason, Connection, Dispatch, FirstStage, RequestContext, Scope, api_name};
use crate::protocol::header;
use crate::security::acl::Operation;
use crate::security::principal::Principal;
use crate::types::budget::Budget;
use crate::types::piece::Piece;

/// The client id in quotas and in the log.
pub const CLIENT_ID: &str = "ottla-web";

/// For the requests of all local clients. It is not part of `queued.max.request.bytes`, so pages take nothing from
/// Kafka's clients.
const REQUEST_MEMORY_BYTES: usize = 16 * 1024 * 1024;

/// The ids of sockets count from 0, and never get here.
static CONNECTION_ID: AtomicU64 = AtomicU64::new(1 << 63);

/// Why a call has no response. A refusal is no such error: it is an error code in the response.
#[derive(Debug, Error)]
pub enum CallError {
    #[error("cannot encode the request: {0}")]
    Encode(String),
    /// A connection would have been closed.
    #[error(transparent)]
    Closed(#[from] CloseReason),
    #[error("{} has no response", api_name(*.0))]
    NoResponse(i16),
    #[error("cannot read the response: {0}")]
    Decode(String),
}

/// Makes the local clients of one broker.
#[derive(Clone)]
pub struct LocalClients {
    broker: Arc<Broker>,
    dispatcher: Arc<Dispatcher>,
    memory: Budget,
}

impl LocalClients {
    pub fn new(broker: Arc<Broker>, dispatcher: Arc<Dispatcher>) -> Self {
        Self { broker, dispatcher, memory: Budget::new(REQUEST_MEMORY_BYTES) }
    }

    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// A client on the node's first listener. This checks no password: the caller vouches for the principal.
    pub fn connect(&self, principal: Principal, client_address: SocketAddr) -> LocalClient {
        let config = self.broker.config();
        let listener = config.listeners.broker.iter().chain(&config.listeners.controller).next();
        let listener: Arc<str> = listener.map_or("", |listener| listener.name.as_str()).into();
        let mut local = self.broker.bound.get(&listener).copied().unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
        if local.ip().is_unspecified() {
            local.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        self.connect_to(listener, local, principal, client_address)
    }

    /// The same on the listener of this connection, and from its address.
    pub fn connect_like(&self, principal: Principal, other: &Connection) -> LocalClient {
        self.connect_to(Arc::clone(&other.listener), other.local_address, principal, other.client_address)
    }

    fn connect_to(
        &self,
        listener: Arc<str>,
        local: SocketAddr,
        principal: Principal,
        client_address: SocketAddr,
    ) -> LocalClient {
        let mut connection =
            Connection::new(CONNECTION_ID.fetch_add(1, Ordering::Relaxed), listener, client_address, local);
        connection.is_local = true;
        connection.set_principal(principal);
        LocalClient { clients: self.clone(), connection: Arc::new(connection) }
    }
}

/// One principal at one address. It has no long life, so it is not for APIs that keep state for a connection, such as
/// ShareFetch.
#[derive(Clone)]
pub struct LocalClient {
    clients: LocalClients,
    connection: Arc<Connection>,
}

impl LocalClient {
    /// Runs the request's handler on this node. If the principal is above a quota, this returns after the throttle
    /// time. As on a connection, a request that has begun is carried out even if nobody waits for it any more.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn call<R: Request>(&self, version: i16, request: &R) -> Result<R::Response, CallError> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_client_id(Some(StrBytes::from_static_str(CLIENT_ID)));
        let mut frame = BytesMut::new();
        let encoded = header.encode(&mut frame, R::header_version(version));
        let encoded = encoded.and_then(|()| request.encode(&mut frame, version));
        encoded.map_err(|error| CallError::Encode(format!("{error:#}")))?;
        let mut body = self.exchange(R::KEY, version, frame).await?;
        R::Response::decode(&mut body, version).map_err(|error| CallError::Decode(format!("{error:#}")))
    }

    /// Returns the response without its header.
    async fn exchange(&self, api_key: i16, version: i16, frame: BytesMut) -> Result<Bytes, CallError> {
        let failed = |error: tokio::task::JoinError| CloseReason::Internal(error.to_string());
        let memory = Arc::new(self.clients.memory.reserve(frame.len()).await);
        let begun = self.clients.dispatcher.begin(&self.connection, frame, memory);
        let connection = Arc::clone(&self.connection);
        let outcome = async move {
            tokio::select! {
                biased;
                outcome = begun.outcome => outcome,
                () = abandoned(&connection) => Err(CloseReason::Internal("the user has left".to_owned())),
            }
        };
        let reply = tokio::spawn(outcome).await.map_err(failed)??;
        let bytes = match reply {
            None => None,
            // Records may have to come from a file.
            Some(reply) if reply.pieces.iter().any(|piece| piece.in_memory().is_none()) => {
                Some(tokio::task::spawn_blocking(move || join(reply.pieces)).await.map_err(failed)?)
            }
            Some(reply) => Some(join(reply.pieces)),
        };
        // An HTTP client knows no throttle time, and its next request has another local client.
        if let Some(throttle_time) = self.connection.take_mute() {
            tokio::time::sleep(throttle_time).await;
        }
        let bytes = bytes.ok_or(CallError::NoResponse(api_key))?;
        let bytes = bytes.map_err(|error| CallError::Decode(error.to_string()))?;
        Ok(bytes.slice(header::response_size(api_key, version).min(bytes.len())..))
    }

    /// Whether the ACLs allow this. The audit log has the decision, with the API `HTTP`.
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.is_unlimited() || Access::of(&self.clients.broker, &self.context()).allows_in("HTTP", operation, resource)
    }

    pub fn broker(&self) -> &Arc<Broker> {
        &self.clients.broker
    }

    /// Whether the broker has no ACLs.
    pub fn is_unlimited(&self) -> bool {
        self.clients.broker.authorizer.is_none()
    }

    /// For rights and quotas outside of Kafka's requests.
    pub fn context(&self) -> RequestContext {
        RequestContext {
            connection: Arc::clone(&self.connection),
            api_key: -1,
            api_version: 0,
            correlation_id: 0,
            client_id: CLIENT_ID.into(),
            principal: Some(self.connection.principal()),
            scope: self.scope(),
            memory: None,
            first_stage: FirstStage::default(),
            work: None,
        }
    }

    /// Whether the principal has Describe on the cluster, the right to see what a node tells about itself. The question
    /// counts as a request for quotas.
    pub async fn may_describe_cluster(&self) -> bool {
        // There, DescribeCluster needs Alter.
        if self.scope() == Scope::Controller {
            return self.allows(Operation::Describe, Resource::Cluster);
        }
        let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        self.call(1, &request).await.is_ok_and(|response| {
            response.error_code == 0 && response.cluster_authorized_operations & (1 << Operation::Describe.code()) != 0
        })
    }

    fn scope(&self) -> Scope {
        self.clients.broker.scope(&self.connection)
    }
}

/// Returns a while after the connection's end. Until then, its requests go on as on a socket.
async fn abandoned(connection: &Connection) {
    const GRACE: Duration = Duration::from_secs(10);
    loop {
        let had_ended = connection.has_ended();
        tokio::time::sleep(GRACE).await;
        if had_ended {
            return;
        }
    }
}

fn join(pieces: Vec<Piece>) -> std::io::Result<Bytes> {
    let mut bytes = BytesMut::with_capacity(pieces.iter().map(Piece::len).sum());
    for piece in pieces {
        bytes.extend_from_slice(&piece.into_memory()?);
    }
    Ok(bytes.freeze())
}
