//! The HTTP server of `metrics.address`. It has limits on everything, so that it cannot disturb the broker. It speaks
//! HTTP and HTTPS on the same port.
//!
//! A busy page must not get the broker killed, so probes share nothing with pages that pages could use up:
//!
//! - The server has a thread of its own, which reads and writes all connections. Probes are answered there. The
//!   handlers of pages run on the node's threads.
//! - A new connection begins in the lobby, which never makes it wait: the oldest one makes room. Only a request for a
//!   page needs one of the seats for pages.

use axum::body::Body;
use axum::response::Response;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinSet;

use super::auth::Peer;
use super::response;
use super::routes::{Routes, Site};
use crate::config::listener::BindAddress;
use crate::net::http::Stream;
use crate::net::newcomers::{Newcomers, Seat};
use crate::security::tls::{ServerTls, explain};
use crate::types::open_files::OpenTo;

const THREAD_NAME: &str = "ottla-http";
/// One for `/healthz` and one for `/ready`.
const PROBE_THREADS: usize = 2;
/// Maximum number of connections that have asked for a page. When there are more, the oldest makes room. A scraper
/// needs one.
pub(super) const MAX_PAGE_CONNECTIONS: usize = 64;
/// Maximum number of connections in the lobby: new ones, probes, and those that wait for a seat.
pub(super) const MAX_OTHER_CONNECTIONS: usize = 128;
/// The same while the remaining file descriptors are for the store and for other nodes.
const FEWEST_OTHER_CONNECTIONS: usize = 8;
/// Maximum size of a request's headers.
const MAX_HEAD_BYTES: usize = 16 * 1024;
/// How long a client may take to send a request's headers, including idle time before the request. Also for encryption.
pub(super) const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum lifetime of a connection, so that slow clients cannot occupy all connections.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long responses in progress may take after the server was asked to stop.
const END_TIMEOUT: Duration = Duration::from_millis(200);
/// Pause after a failed accept, for example because no file descriptors are left.
pub(super) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The first byte of a TLS connection. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// Listens on the address. Without a host, it listens on every address of the machine, IPv4 and IPv6.
///
/// # Errors
/// When the host has no address or no address can be bound. The caller adds the name of the configuration key.
pub async fn bind(address: &BindAddress) -> io::Result<TcpListener> {
    let Some(host) = &address.host else {
        let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port));
        // Without IPv6 on this machine, listen on IPv4 only.
        return match listen_on_both(both) {
            Ok(listener) => Ok(listener),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(error),
            Err(_) => TcpListener::bind(("0.0.0.0", address.port)).await,
        };
    };
    let addresses: Vec<SocketAddr> = lookup_host((host.as_str(), address.port)).await?.collect();
    TcpListener::bind(addresses.as_slice()).await
}

fn listen_on_both(address: SocketAddr) -> io::Result<TcpListener> {
    use socket2::{Domain, Protocol, Socket, Type};
    let socket = Socket::new(Domain::IPV6, Type::STREAM, Some(Protocol::TCP))?;
    socket.set_only_v6(false)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(128)?;
    TcpListener::from_std(socket.into())
}

/// A running server. After a drop it ends soon.
pub struct Server {
    end: watch::Sender<bool>,
    ended: oneshot::Receiver<()>,
}

/// What all connections of a server share.
#[derive(Clone)]
struct Shared {
    site: Site,
    tls: Option<Arc<ServerTls>>,
    /// The node's runtime, for all handlers except those of probes.
    node: Handle,
    page_seats: Arc<Newcomers>,
    end: watch::Receiver<bool>,
}

impl Server {
    /// Starts the server's thread. It awaits `listener`, which must make its socket only then: a socket belongs to the
    /// runtime that has made it. Without `tls` there is no HTTPS.
    ///
    /// # Errors
    /// When the thread cannot start.
    pub fn start(
        listener: impl Future<Output = io::Result<TcpListener>> + Send + 'static,
        routes: Routes,
        tls: Option<Arc<ServerTls>>,
    ) -> io::Result<Self> {
        let ((end, mut is_ended), (tell_ended, ended)) = (watch::channel(false), oneshot::channel());
        let (node, page_seats) = (Handle::current(), Newcomers::new(MAX_PAGE_CONNECTIONS));
        let shared = Shared { site: routes.finish(), tls, node, page_seats, end: is_ended.clone() };
        let served = async move {
            let listener = tokio::select! {
                _ = is_ended.wait_for(|ended| *ended) => return Ok(()),
                listener = listener => listener?,
            };
            serve(listener, shared).await;
            io::Result::Ok(())
        };
        std::thread::Builder::new().name(THREAD_NAME.to_owned()).spawn(move || {
            let mut runtime = Builder::new_current_thread();
            let runtime = runtime.enable_all().thread_name(THREAD_NAME).max_blocking_threads(PROBE_THREADS).build();
            let result = runtime.and_then(|runtime| {
                let result = runtime.block_on(served);
                // A probe that hangs must not delay the node's stop.
                runtime.shutdown_timeout(END_TIMEOUT);
                result
            });
            if let Err(error) = result {
                tracing::error!(%error, "HTTP is off, because its server cannot start: restart the node");
            }
            let _ = tell_ended.send(());
        })?;
        Ok(Self { end, ended })
    }

    /// Lets responses in progress finish for a short time. The port is free when this returns.
    pub async fn stop(self) {
        self.end.send_replace(true);
        let _ = self.ended.await;
    }
}

async fn serve(listener: TcpListener, shared: Shared) {
    let lobby = Newcomers::new(MAX_OTHER_CONNECTIONS);
    let (mut connections, mut end) = (JoinSet::new(), shared.end.clone());
    loop {
        let accepted = tokio::select! {
            _ = end.wait_for(|ended| *ended) => break,
            accepted = listener.accept() => accepted,
            // Removes connections that have ended.
            Some(_) = connections.join_next() => continue,
        };
        match accepted {
            Ok((stream, address)) => {
                let is_short_of_files = OpenTo::of(&stream) != OpenTo::Clients;
                let seat = lobby.enter_at_once(if is_short_of_files { FEWEST_OTHER_CONNECTIONS } else { usize::MAX });
                let address = SocketAddr::new(address.ip().to_canonical(), address.port());
                let peer = Peer { address, is_encrypted: false, has_tls: shared.tls.is_some() };
                connections.spawn(connection(stream, peer, seat, shared.clone()));
                // So that a probe is read before a flood of later connections takes its seat.
                tokio::task::yield_now().await;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    // Dropping the set closes the remaining connections.
    let _ = tokio::time::timeout(END_TIMEOUT, drained).await;
}

/// How a connection's first request for a page gets it a seat among [`MAX_PAGE_CONNECTIONS`].
#[derive(Default)]
struct PageSeat {
    is_wanted: Notify,
    is_given: watch::Sender<bool>,
}

impl PageSeat {
    async fn wait(&self) {
        self.is_wanted.notify_one();
        let _ = self.is_given.subscribe().wait_for(|is_given| *is_given).await;
    }

    /// Holds the connection's seat, first the one in the lobby. Returns when the connection must make room.
    async fn hold(&self, mut in_lobby: Seat, page_seats: Arc<Newcomers>) {
        let wanted = async {
            self.is_wanted.notified().await;
            page_seats.enter().await
        };
        let mut seat = tokio::select! {
            _ = &mut in_lobby.must_leave => return,
            seat = wanted => seat,
        };
        drop(in_lobby);
        self.is_given.send_replace(true);
        let _ = (&mut seat.must_leave).await;
    }
}

async fn connection(stream: TcpStream, peer: Peer, in_lobby: Seat, shared: Shared) {
    let (seat, page_seats) = (Arc::new(PageSeat::default()), Arc::clone(&shared.page_seats));
    tokio::select! {
        () = plain_or_encrypted(stream, peer, Arc::clone(&seat), shared) => {}
        () = seat.hold(in_lobby, page_seats) => tracing::debug!("closed an HTTP connection to make room for others"),
        () = tokio::time::sleep(CONNECTION_TIMEOUT) => {
            tracing::debug!("closed an HTTP connection that was open for too long");
        }
    }
}

async fn plain_or_encrypted(stream: TcpStream, peer: Peer, seat: Arc<PageSeat>, mut shared: Shared) {
    let opened = tokio::select! {
        _ = shared.end.wait_for(|ended| *ended) => return,
        opened = tokio::time::timeout(HEAD_TIMEOUT, encrypt_if_asked(stream, shared.tls.as_deref())) => opened,
    };
    let client = peer.address.ip();
    match opened {
        Ok(Ok((stream, is_encrypted))) => requests(stream, Peer { is_encrypted, ..peer }, seat, shared).await,
        Ok(Err(error)) => tracing::debug!(%client, error = explain(&error), "an HTTPS connection failed"),
        Err(_) => tracing::debug!(%client, "an HTTP client was silent for too long"),
    }
}

/// Makes the TLS handshake if the client begins one, and says whether it has.
pub(super) async fn encrypt_if_asked(
    stream: TcpStream,
    tls: Option<&ServerTls>,
) -> io::Result<(Box<dyn Stream>, bool)> {
    let mut first = [0];
    if let Some(tls) = tls
        && stream.peek(&mut first).await? > 0
        && first == [TLS_HANDSHAKE]
    {
        return Ok((Box::new(tls.web_acceptor().accept(stream).await?), true));
    }
    Ok((Box::new(stream), false))
}

async fn requests(stream: Box<dyn Stream>, peer: Peer, seat: Arc<PageSeat>, shared: Shared) {
    let Shared { site, node, mut end, .. } = shared;
    let service = service_fn(move |request: Request<Incoming>| {
        let answered = answer(site.clone(), node.clone(), Arc::clone(&seat), peer, request.map(Body::new));
        async move { Ok::<_, Infallible>(answered.await) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => Some(ended),
        _ = end.wait_for(|ended| *ended) => None,
    };
    let ended = match ended {
        Some(ended) => ended,
        None => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP connection ended early");
    }
}

async fn answer(site: Site, node: Handle, seat: Arc<PageSeat>, peer: Peer, request: Request<Body>) -> Response {
    if site.is_probe(request.uri().path()) {
        return site.answer(peer, request).await;
    }
    seat.wait().await;
    // If the connection ends, dropping the set ends the handler.
    let mut handler = JoinSet::new();
    handler.spawn_on(site.answer(peer, request), &node);
    handler.join_next().await.and_then(Result::ok).unwrap_or_else(response::failed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::listener::SecurityProtocol;
    use crate::security::dial::Dialer;
    use crate::status::Status;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    const INDEX: &str = "Ottla: /metrics /healthz /ready /lag /why\n";

    async fn start(tls: Option<Arc<ServerTls>>) -> (Server, SocketAddr) {
        crate::web::tests::serve(crate::web::monitoring(Status::starting(&[])), tls).await
    }

    /// Sends bytes and reads until the server closes the connection or has sent nothing for a while.
    async fn ask(address: SocketAddr, request: &[u8]) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        // The server may close the connection before everything is sent.
        let _ = stream.write_all(request).await;
        let mut reply = Vec::new();
        let mut chunk = [0; 4096];
        let mut patience = HEAD_TIMEOUT / 2;
        while let Ok(Ok(count @ 1..)) = tokio::time::timeout(patience, stream.read(&mut chunk)).await {
            reply.extend_from_slice(&chunk[..count]);
            patience = Duration::from_millis(500);
        }
        String::from_utf8(reply).unwrap()
    }

    fn get(path: &str) -> Vec<u8> {
        format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").into_bytes()
    }

    fn fixture(name: &str) -> String {
        format!("{}/src/base/security/tls/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
    }

    #[tokio::test]
    async fn https_is_on_the_same_port_and_asks_for_no_certificate() {
        let keys = [
            ("ssl.keystore.location", fixture("key-pkcs8.pem")),
            ("ssl.truststore.location", fixture("ca.pem")),
            ("ssl.keystore.type", "PEM".into()),
            ("ssl.truststore.type", "PEM".into()),
            ("ssl.client.auth", "required".into()),
            ("ssl.endpoint.identification.algorithm", String::new()),
        ];
        let key = |wanted: &str| keys.iter().find(|(key, _)| *key == wanted).map(|(_, value)| value.as_str().into());
        let (server, address) = start(Some(Arc::new(ServerTls::new(&key).unwrap()))).await;
        assert!(ask(address, &get("/")).await.ends_with(INDEX));

        let as_client = |wanted: &str| key(wanted).filter(|_| !wanted.starts_with("ssl.keystore"));
        let dialer = Dialer::new(SecurityProtocol::Ssl, &as_client).unwrap();
        let mut reply = String::new();
        let mut stream = dialer.connect("127.0.0.1", address.port()).await.unwrap();
        stream.write_all(&get("/")).await.unwrap();
        stream.read_to_string(&mut reply).await.unwrap();
        assert!(reply.ends_with(INDEX), "{reply}");

        let mut halfway = TcpStream::connect(address).await.unwrap();
        halfway.write_all(&[TLS_HANDSHAKE, 3, 1]).await.unwrap();
        tokio::time::timeout(HEAD_TIMEOUT / 2, server.stop()).await.unwrap();
    }

    #[tokio::test]
    async fn bad_requests_end_their_connection_only() {
        let (_server, address) = start(None).await;
        let long = [b"GET / HTTP/1.1\r\nX: ".to_vec(), vec![b'a'; MAX_HEAD_BYTES * 2], b"\r\n\r\n".to_vec()].concat();
        assert!(!ask(address, &long).await.contains(INDEX));
        assert!(!ask(address, &[0, 0, 0, 18, 0, 18, 0, 4]).await.contains(INDEX));
        assert!(ask(address, &get("/")).await.ends_with(INDEX));
    }

    #[tokio::test]
    async fn more_connections_than_places_wait_and_are_served() {
        let (_server, address) = start(None).await;
        let mut held = Vec::new();
        for _ in 0..MAX_PAGE_CONNECTIONS {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
            stream.read_u8().await.unwrap();
            held.push(stream);
        }
        let late = tokio::spawn(async move { ask(address, &get("/")).await });
        tokio::time::sleep(Duration::from_millis(100)).await;
        held.clear();
        assert!(late.await.unwrap().ends_with(INDEX));
    }

    #[tokio::test]
    async fn stops_even_with_idle_connections() {
        let (server, address) = start(None).await;
        let mut idle = TcpStream::connect(address).await.unwrap();
        idle.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let mut chunk = [0; 1024];
        assert!(idle.read(&mut chunk).await.unwrap() > 0);
        let mut silent = TcpStream::connect(address).await.unwrap();
        tokio::time::timeout(HEAD_TIMEOUT / 2, server.stop()).await.unwrap();
        assert_eq!(idle.read(&mut chunk).await.unwrap_or(0), 0);
        assert_eq!(silent.read(&mut chunk).await.unwrap_or(0), 0);
        assert!(TcpStream::connect(address).await.is_err(), "the port is free again");
    }

    #[tokio::test]
    async fn listens_on_every_address() {
        let listener = bind(&BindAddress { host: None, port: 0 }).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(TcpStream::connect(("127.0.0.1", port)).await.is_ok());
        assert_eq!(bind(&BindAddress { host: None, port }).await.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
