//! HTTP on the listeners for Kafka's clients, and on `ottla.registry.address`.
//!
//! A listener's connections come from `net`, behind its limits and its TLS handshake. All run on the node's threads.

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::X_CONTENT_TYPE_OPTIONS;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use futures_util::future::{BoxFuture, FutureExt as _};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::auth::Peer;
use super::response;
use super::routes::Site;
use super::server::{ACCEPT_PAUSE, HEAD_TIMEOUT, encrypt_if_asked};
use crate::api::request::context::Connection;
use crate::cli::registry_proxy::REGISTRY_ONLY;
use crate::console::Console;
use crate::net::http::{HttpService, Phase, Stream};
use crate::net::newcomers::{Newcomers, Seat};
use crate::security::tls::ServerTls;
use crate::status::Status;
use crate::types::open_files::OpenTo;

/// With more connections, the oldest ends after its current request.
const MAX_CONNECTIONS: usize = 1000;
/// Maximum size of a request's headers. Browsers send the cookies of all other programs on this host, too.
const MAX_HEAD_BYTES: usize = 64 * 1024;
/// Longer than the minute for which proxies usually keep a connection, so that they are the ones who close it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// From a request's headers to those of its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the last request may take on a connection that must end.
const LAST_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The routes are made at the first request, so they cost nothing where nobody uses them.
pub struct ClientPorts {
    status: Arc<Status>,
    console: Option<Arc<Console>>,
    all: OnceLock<Site>,
    registry: OnceLock<Site>,
    seats: Arc<Newcomers>,
}

impl HttpService for ClientPorts {
    fn serve(
        self: Arc<Self>,
        stream: Box<dyn Stream>,
        connection: Arc<Connection>,
        mut phase: watch::Receiver<Phase>,
    ) -> BoxFuture<'static, ()> {
        let mut listeners = self.status.config.listeners.broker.iter();
        let is_encrypted = listeners.any(|one| *one.name == *connection.listener && one.protocol.is_encrypted());
        let peer = Peer { address: connection.client_address, is_encrypted, has_tls: is_encrypted };
        let (mut seat, mut draining) = (self.seats.enter_at_once(MAX_CONNECTIONS), phase.clone());
        let must_end = async move {
            tokio::select! {
                _ = &mut seat.must_leave => {}
                _ = draining.wait_for(|phase| *phase != Phase::Serving) => {}
            }
        };
        async move {
            tokio::select! {
                () = self.requests(stream, peer, Some(connection), must_end) => {}
                _ = phase.wait_for(|phase| *phase == Phase::Ended) => {}
            }
        }
        .boxed()
    }
}

impl ClientPorts {
    pub fn new(status: Arc<Status>, console: Option<Arc<Console>>) -> Arc<Self> {
        let seats = Newcomers::new(MAX_CONNECTIONS);
        Arc::new(Self { status, console, all: OnceLock::new(), registry: OnceLock::new(), seats })
    }

    /// Serves the registry alone, until this is dropped. With `tls`, the port speaks HTTPS as well as HTTP.
    pub async fn serve_registry(self: Arc<Self>, listener: TcpListener, tls: Option<Arc<ServerTls>>) {
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                Some(_) = connections.join_next() => continue,
            };
            match accepted {
                // The last file descriptors are for the store and for other nodes.
                Ok((stream, _)) if OpenTo::of(&stream) != OpenTo::Clients => {}
                Ok((_, address)) if self.status.bars(address.ip()) => {}
                Ok((stream, address)) => {
                    let seat = self.seats.enter_at_once(MAX_CONNECTIONS);
                    connections.spawn(Arc::clone(&self).registry_connection(stream, address, tls.clone(), seat));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection at ottla.registry.address");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn registry_connection(
        self: Arc<Self>,
        stream: TcpStream,
        address: SocketAddr,
        tls: Option<Arc<ServerTls>>,
        mut seat: Seat,
    ) {
        let _ = stream.set_nodelay(true);
        let opened = tokio::select! {
            opened = timeout(HEAD_TIMEOUT, encrypt_if_asked(stream, tls.as_deref())) => opened,
            _ = &mut seat.must_leave => return,
        };
        let Ok(Ok((stream, is_encrypted))) = opened else { return };
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let peer = Peer { address, is_encrypted, has_tls: tls.is_some() };
        self.requests(stream, peer, None, (&mut seat.must_leave).map(drop)).await;
    }

    async fn requests(
        self: Arc<Self>,
        stream: Box<dyn Stream>,
        peer: Peer,
        of_listener: Option<Arc<Connection>>,
        must_end: impl Future<Output = ()>,
    ) {
        let service = service_fn(move |request: Request<Incoming>| {
            let answer = Arc::clone(&self).answer(peer, of_listener.clone(), request.map(Body::new));
            answer.map(Ok::<_, Infallible>).boxed()
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(MAX_HEAD_BYTES)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        tokio::select! {
            _ = connection.as_mut() => return,
            () = must_end => connection.as_mut().graceful_shutdown(),
        }
        let _ = timeout(LAST_REQUEST_TIMEOUT, connection).await;
    }

    async fn answer(
        self: Arc<Self>,
        peer: Peer,
        of_listener: Option<Arc<Connection>>,
        mut request: Request,
    ) -> Response {
        let site = if of_listener.is_none() || request.headers().contains_key(REGISTRY_ONLY) {
            self.registry.get_or_init(|| super::for_registry(Arc::clone(&self.status)).finish())
        } else {
            self.all.get_or_init(|| super::for_clients(Arc::clone(&self.status), self.console.as_ref()).finish())
        };
        if let Some(connection) = of_listener {
            request.extensions_mut().insert(connection);
        }
        let mut response = timeout(REQUEST_TIMEOUT, site.clone().answer(peer, request)).await.unwrap_or_else(|_| {
            let why = format!("the request took more than {} s", REQUEST_TIMEOUT.as_secs());
            response::error(StatusCode::REQUEST_TIMEOUT, why)
        });
        // No foreign page may load a response as its script or picture.
        let headers = response.headers_mut();
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
        response
    }
}
