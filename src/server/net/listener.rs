//! Binds the listeners, accepts connections, and closes them at the end.

use futures_util::future::{BoxFuture, Either, FutureExt as _};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{
    IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener as StdListener, TcpStream as StdStream, ToSocketAddrs,
};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::Poll;
use std::time::Duration;
use thiserror::Error;
use tokio::io::AsyncRead;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tracing::{debug, error, info, warn};

use super::connection::{Ended, Phase, Shared, serve};
use super::handshake::encrypt;
use super::http::HttpService;
use super::limits::{Admission, ConnectionLimits, ConnectionSlot};
use super::newcomers::{self, Newcomers, Seat};
use super::overflow::{Trial, note_refusal};
use super::request_memory::RequestMemory;
use super::settings::{Counted, Endpoint, KEEPALIVE_IDLE, KEEPALIVE_INTERVAL, KEEPALIVE_PROBES, NetSettings};
use super::socket::Socket as ClientSocket;
use super::telemetry::ListenerMetrics;
use crate::api::request::context::{CloseReason, ClosedBy, Connection, Dispatch};
use crate::metrics::{Registry, table};
use crate::security::tls::{RevocationWatch, ServerTls};
use crate::types::log_limit::LogLimit;
use crate::types::open_files::OpenTo;
use crate::types::vital::vital;

/// The first and the longest pause after a failed accept, for example because no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);
const ACCEPT_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The minimum length of the queue of new connections, whatever `socket.listen.backlog.size` says. If the queue is
/// full, the kernel drops a client's first packet, and the client tries again only after a second. When all clients
/// reconnect at once, Kafka's default of 50 is full within a millisecond.
const MIN_LISTEN_BACKLOG: i32 = 4096;

/// The first port that Linux gives to outgoing connections by default.
const FIRST_OUTGOING_PORT: u16 = 32768;

/// How long to wait for an answer from the process that has a listener's port.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(200);

/// Memory for the requests of controllers' listeners.
const CONTROLLERS_REQUEST_MEMORY_BYTES: usize = 64 * 1024 * 1024;

static CONNECTION_ID: AtomicU64 = AtomicU64::new(1);
static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

#[derive(Debug, Error)]
pub enum NetError {
    #[error("listener {name}: {host}:{port} has no address: {source}")]
    Resolve { name: String, host: String, port: u16, source: io::Error },
    #[error(
        "listener {name}: port {port} on {address} is taken by another process; stop that process or choose another port in `listeners`"
    )]
    InUse { name: String, address: IpAddr, port: u16 },
    #[error(
        "listener {name}: port {port} on {address} belongs to an outgoing connection, or to one that has ended less than a minute ago; try again in a minute, or choose a port below 32768 in `listeners`, which no outgoing connection gets"
    )]
    OutgoingConnection { name: String, address: IpAddr, port: u16 },
    #[error("listener {name}: cannot bind {address}: {source}")]
    Bind { name: String, address: SocketAddr, source: io::Error },
}

/// A bound listener. Connections queue in the operating system until it is started.
pub struct BoundListener {
    pub name: Arc<str>,
    pub address: SocketAddr,
    counted: Counted,
    socket: StdListener,
    tls: Option<Arc<ServerTls>>,
}

pub struct Server {
    listeners: Vec<BoundListener>,
    settings: NetSettings,
    /// For brokers' listeners and for controllers' listeners.
    limits: [Arc<ConnectionLimits>; 2],
    memory: RequestMemory,
    http: Option<Arc<dyn HttpService>>,
}

impl Server {
    /// Binds all endpoints. If one fails, none stays bound.
    pub fn bind(endpoints: &[Endpoint], settings: NetSettings) -> Result<Self, NetError> {
        let listeners = endpoints.iter().map(|endpoint| bind(endpoint, &settings)).collect::<Result<_, _>>()?;
        let limits = [(); 2].map(|()| ConnectionLimits::new(settings.quotas.clone()));
        let memory = RequestMemory::new(settings.request_memory_bytes);
        Ok(Self { listeners, settings, limits, memory, http: None })
    }

    /// A second server on the same sockets, to answer until this one starts.
    pub fn try_clone(&self) -> io::Result<Self> {
        let mut listeners = Vec::new();
        for BoundListener { name, address, counted, socket, tls } in &self.listeners {
            let socket = socket.try_clone()?;
            listeners.push(BoundListener {
                name: Arc::clone(name),
                address: *address,
                counted: *counted,
                socket,
                tls: tls.clone(),
            });
        }
        Ok(Self {
            listeners,
            settings: self.settings.clone(),
            limits: self.limits(),
            memory: self.memory(),
            http: None,
        })
    }

    /// Without a service, a connection that begins with an HTTP request is closed.
    pub fn with_http(self, http: Option<Arc<dyn HttpService>>) -> Self {
        Self { http, ..self }
    }

    /// The names and addresses. A configured port of 0 is replaced by the actual port.
    pub fn listeners(&self) -> &[BoundListener] {
        &self.listeners
    }

    /// The connection limits, to change them while the server runs.
    pub fn limits(&self) -> [Arc<ConnectionLimits>; 2] {
        self.limits.clone()
    }

    pub fn memory(&self) -> RequestMemory {
        self.memory.clone()
    }

    /// Returns the brokers' listeners and the controllers' listeners, which can then start at different times. Controllers
    /// get request memory of their own, so that clients cannot keep the nodes of a cluster from each other.
    pub fn split(self) -> [Self; 2] {
        let Self { listeners, settings, limits, memory, http } = self;
        let controllers_memory =
            RequestMemory::new(CONTROLLERS_REQUEST_MEMORY_BYTES.max(settings.socket_request_max_bytes));
        let (brokers, controllers) = listeners.into_iter().partition(|listener| listener.counted == Counted::Brokers);
        let brokers = Self { listeners: brokers, settings: settings.clone(), limits: limits.clone(), memory, http };
        [brokers, Self { listeners: controllers, settings, limits, memory: controllers_memory, http: None }]
    }

    /// Starts to accept connections. Must be called within a tokio runtime.
    pub fn start(self, dispatch: Arc<dyn Dispatch>, registry: &Registry) -> io::Result<RunningServer> {
        if self.listeners.iter().any(|listener| listener.counted == Counted::Brokers) {
            let memory = self.memory.clone();
            registry.on_scrape(move |scrape| {
                scrape.set(&table::REQUEST_MEMORY_BYTES, &[], memory.reserved_bytes() as f64);
                scrape.set(&table::REQUEST_QUEUE_SIZE, &[], memory.waiting() as f64);
            });
        }
        let (phase_sender, phase) = watch::channel(Phase::Serving);
        let [brokers, controllers] = self.limits;
        let mut tasks = Vec::new();
        for listener in self.listeners {
            let metrics = ListenerMetrics::new(registry, &listener.name);
            let shared = Shared {
                dispatch: Arc::clone(&dispatch),
                http: self.http.clone(),
                memory: self.memory.clone(),
                max_request_bytes: self.settings.socket_request_max_bytes,
                max_idle: self.settings.connections_max_idle,
                body_grace: self.settings.body_grace,
                reply_grace: self.settings.reply_grace,
                metrics,
                phase: phase.clone(),
            };
            let acceptor = Acceptor {
                name: listener.name,
                counted: listener.counted,
                tls: listener.tls,
                socket: TcpListener::from_std(listener.socket)?,
                shared,
                newcomers: Newcomers::new(newcomers::MOST),
                limits: Arc::clone(match listener.counted {
                    Counted::Brokers => &brokers,
                    Counted::Controllers => &controllers,
                }),
                send_buffer_bytes: self.settings.socket_send_buffer_bytes,
            };
            tasks.push(tokio::spawn(vital(acceptor.run())));
        }
        Ok(RunningServer { phase: phase_sender, tasks })
    }
}

pub struct RunningServer {
    phase: watch::Sender<Phase>,
    tasks: Vec<JoinHandle<()>>,
}

impl RunningServer {
    /// Stops accepting connections and beginning requests. Waits at most `bound` for the answers to current requests,
    /// then closes every connection.
    pub async fn stop(mut self, bound: Duration) {
        self.phase.send_replace(Phase::Draining);
        let mut tasks = std::mem::take(&mut self.tasks);
        let drained = tokio::time::timeout(bound, async {
            for task in &mut tasks {
                // A task that was cancelled or panicked has ended, too.
                let _ = task.await;
            }
        });
        if drained.await.is_err() {
            info!(
                bound_ms = bound.as_millis() as u64,
                "closing connections although some requests are not answered yet"
            );
            self.phase.send_replace(Phase::Ended);
            for task in tasks.iter_mut().filter(|task| !task.is_finished()) {
                let _ = task.await;
            }
        }
    }
}

impl Drop for RunningServer {
    fn drop(&mut self) {
        self.phase.send_replace(Phase::Ended);
    }
}

fn bind(endpoint: &Endpoint, settings: &NetSettings) -> Result<BoundListener, NetError> {
    let addresses = addresses(endpoint, settings)?;
    let mut last = None;
    for address in addresses {
        match listen(address, settings) {
            Ok(socket) => {
                let address = socket.local_addr().unwrap_or(address);
                let name = Arc::from(endpoint.name.as_str());
                return Ok(BoundListener {
                    name,
                    address,
                    counted: endpoint.counted,
                    socket,
                    tls: endpoint.tls.clone(),
                });
            }
            Err(source) => last = Some((address, source)),
        }
        // Try another address only if this machine has no IPv6.
        if last.as_ref().is_some_and(|(_, source)| source.kind() == io::ErrorKind::AddrInUse) {
            break;
        }
    }
    let name = endpoint.name.clone();
    Err(match last {
        Some((address, source)) if source.kind() == io::ErrorKind::AddrInUse => {
            let (port, ip) = (address.port(), address.ip());
            match StdStream::connect_timeout(&address, ANSWER_TIMEOUT) {
                Err(error) if port >= FIRST_OUTGOING_PORT && error.kind() == io::ErrorKind::ConnectionRefused => {
                    NetError::OutgoingConnection { name, address: ip, port }
                }
                _ => NetError::InUse { name, address: ip, port },
            }
        }
        Some((address, source)) => NetError::Bind { name, address, source },
        None => {
            let source = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
            let host = endpoint.bind.host.clone().unwrap_or_default();
            NetError::Resolve { name, host, port: endpoint.bind.port, source }
        }
    })
}

/// The addresses to try, in order. Without a host, this is every address: IPv6 and IPv4 on one socket if the machine
/// has IPv6.
fn addresses(endpoint: &Endpoint, settings: &NetSettings) -> Result<Vec<SocketAddr>, NetError> {
    let port = endpoint.bind.port;
    let Some(host) = &endpoint.bind.host else {
        let any: [IpAddr; 2] = [Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()];
        let wanted = any.into_iter().filter(|ip| ip.is_ipv4() || !settings.is_ipv4_only);
        return Ok(wanted.map(|ip| SocketAddr::new(ip, port)).collect());
    };
    let mut found: Vec<_> = (host.as_str(), port)
        .to_socket_addrs()
        .map_err(|source| NetError::Resolve { name: endpoint.name.clone(), host: host.clone(), port, source })?
        .collect();
    // As in Java, a name with both kinds of addresses means its IPv4 address.
    found.sort_by_key(SocketAddr::is_ipv6);
    Ok(found)
}

fn listen(address: SocketAddr, settings: &NetSettings) -> io::Result<StdListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.set_reuse_address(true)?;
    // The handshake fixes the window scale, so the buffer size must be set before it.
    if let Some(bytes) = settings.socket_receive_buffer_bytes {
        socket.set_recv_buffer_size(bytes)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(settings.socket_listen_backlog_size.max(MIN_LISTEN_BACKLOG))?;
    Ok(socket.into())
}

struct Acceptor {
    name: Arc<str>,
    counted: Counted,
    tls: Option<Arc<ServerTls>>,
    socket: TcpListener,
    shared: Shared,
    limits: Arc<ConnectionLimits>,
    newcomers: Arc<Newcomers>,
    send_buffer_bytes: Option<usize>,
}

impl Acceptor {
    async fn run(self) {
        let mut phase = self.shared.phase.clone();
        let mut connections = JoinSet::new();
        let mut pause = ACCEPT_PAUSE;
        loop {
            let accepted = tokio::select! {
                biased;
                _ = phase.wait_for(|phase| *phase != Phase::Serving) => break,
                accepted = self.socket.accept() => accepted,
                Some(_) = connections.join_next() => continue,
            };
            while connections.try_join_next().is_some() {}
            match accepted {
                Ok((stream, peer)) => {
                    pause = ACCEPT_PAUSE;
                    let trial = match (OpenTo::of(&stream), self.counted) {
                        (OpenTo::Clients, _) | (OpenTo::Nodes | OpenTo::Controllers, Counted::Controllers) => {
                            Trial::NONE
                        }
                        (OpenTo::Nodes, Counted::Brokers) => Trial::begin(),
                        (OpenTo::Controllers, Counted::Brokers) | (OpenTo::Nobody, _) => {
                            let client = SocketAddr::new(peer.ip().to_canonical(), peer.port());
                            self.refuse(&stream, client, &note_refusal(&self.name, client, &self.shared.metrics));
                            continue;
                        }
                    };
                    // At the limit, this connection and those behind it in the backlog wait, as in Kafka.
                    let blocked = std::time::Instant::now();
                    let (slot, seat) = tokio::select! {
                        biased;
                        _ = phase.wait_for(|phase| *phase != Phase::Serving) => break,
                        both = async { (self.limits.slot(&self.name).await, self.newcomers.enter().await) } => both,
                    };
                    let nanos = u64::try_from(blocked.elapsed().as_nanos()).unwrap_or(u64::MAX);
                    self.shared.metrics.blocked_nanos.increment(nanos);
                    self.admit(stream, peer, (slot, seat, trial), &mut connections);
                }
                Err(error) if is_of_one_connection(&error) => {}
                Err(error) => {
                    warn!(listener = %self.name, %error, "cannot accept connections at the moment");
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(ACCEPT_PAUSE_MAX);
                }
            }
        }
        drop(self.socket);
        while connections.join_next().await.is_some() {}
    }

    fn admit(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        (slot, seat, trial): (ConnectionSlot, Seat, Trial),
        connections: &mut JoinSet<()>,
    ) {
        let client = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        if let Some(wait) = self.limits.too_early(&self.name, client.ip()) {
            debug!(listener = %self.name, %client, wait_ms = wait.as_millis() as u64, "connection above the quota of its address");
            // Closing it at once would invite the client to try again at once. It keeps its slot, so that there are not
            // too many of these.
            connections.spawn(async move {
                tokio::time::sleep(wait).await;
                drop((stream, slot));
            });
            return;
        }
        let admission = match self.limits.admit(slot, client.ip()) {
            Ok(admission) => admission,
            Err(max) => {
                self.shared.metrics.over_limit.increment(1);
                if let Some(suppressed) = LOG_LIMIT.pass(&(client.ip(), "max.connections.per.ip")) {
                    warn!(listener = %self.name, client = %client.ip(), max, suppressed, "connection refused by max.connections.per.ip");
                }
                let why =
                    format!("max.connections.per.ip allows {max} connections per address, and all of them are open");
                self.refuse(&stream, client, &why);
                return;
            }
        };
        let local = match self.prepare(&stream) {
            Ok(local) => local,
            Err(error) => {
                debug!(listener = %self.name, %client, %error, "the connection was lost before it was set up");
                return;
            }
        };
        let id = CONNECTION_ID.fetch_add(1, Ordering::Relaxed);
        let connection = Arc::new(Connection::new(id, Arc::clone(&self.name), client, local));
        let tls = self.tls.clone();
        connections.spawn(run_connection(stream, connection, tls, self.shared.clone(), (admission, seat, trial)));
    }

    /// Records why this client has no connection, for `/why`.
    fn refuse(&self, stream: &TcpStream, client: SocketAddr, why: &str) {
        let Ok(local) = stream.local_addr() else { return };
        let id = CONNECTION_ID.fetch_add(1, Ordering::Relaxed);
        let connection = Arc::new(Connection::new(id, Arc::clone(&self.name), client, local));
        self.shared.dispatch.closed(&connection, why, ClosedBy::Fault);
    }

    fn prepare(&self, stream: &TcpStream) -> io::Result<SocketAddr> {
        let local = stream.local_addr()?;
        stream.set_nodelay(true)?;
        let socket = SockRef::from(stream);
        socket.set_tcp_keepalive(
            &TcpKeepalive::new()
                .with_time(KEEPALIVE_IDLE)
                .with_interval(KEEPALIVE_INTERVAL)
                .with_retries(KEEPALIVE_PROBES),
        )?;
        if let Some(bytes) = self.send_buffer_bytes {
            socket.set_send_buffer_size(bytes)?;
        }
        Ok(SocketAddr::new(local.ip().to_canonical(), local.port()))
    }
}

/// Whether the error concerns only this connection, so that the next one can be accepted at once.
fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::Interrupted
    )
}

/// Counts an open connection until this is dropped.
struct Open(ListenerMetrics);

impl Open {
    fn new(metrics: ListenerMetrics) -> Self {
        metrics.opened.increment(1);
        metrics.connections.increment(1.0);
        Self(metrics)
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.closed.increment(1);
        self.0.connections.decrement(1.0);
    }
}

async fn run_connection(
    stream: TcpStream,
    connection: Arc<Connection>,
    tls: Option<Arc<ServerTls>>,
    shared: Shared,
    (admission, seat, mut trial): (Admission, Seat, Trial),
) {
    let (open, dispatch) = (Open::new(shared.metrics.clone()), Arc::clone(&shared.dispatch));
    let (http, phase) = (shared.http.clone(), shared.phase.clone());
    dispatch.opened(&connection);
    debug!(listener = %connection.listener, connection = connection.id, client = %connection.client_address, "connection opened");
    let revocations = tls.map(RevocationWatch::new);
    let serving = if revocations.is_none() && !connection.awaits_login() {
        drop(seat);
        Either::Left(serve(stream, Arc::clone(&connection), shared))
    } else {
        let newcomer = Newcomer { connection: Arc::clone(&connection), shared, seat };
        // In a box, so that other connections need no space for it.
        let serving: BoxFuture<'_, Ended> = match &revocations {
            None => newcomer.serve(stream).boxed(),
            Some(revocations) => newcomer.serve_encrypted(stream, revocations).boxed(),
        };
        Either::Right(serving)
    };
    let mut serving = std::pin::pin!(serving);
    // Panics of handlers are caught elsewhere. This catches a panic of the network layer itself.
    let ended =
        std::future::poll_fn(|cx| match std::panic::catch_unwind(AssertUnwindSafe(|| serving.as_mut().poll(cx))) {
            Ok(Poll::Pending) if trial.has_failed(&connection, cx) => Poll::Ready(None),
            Ok(polled) => polled.map(Some),
            Err(_) => Poll::Ready(Some(Ended::Io(io::Error::other("panic in the connection's task")))),
        })
        .await;
    let Some(ended) = ended else {
        let why = note_refusal(&connection.listener, connection.client_address, &open.0);
        return dispatch.closed(&connection, &why, ClosedBy::Fault);
    };
    dispatch.closed(&connection, &ended.to_string(), ended.closed_by());
    log_end(&connection, &ended);
    match &ended {
        Ended::SlowBody | Ended::SlowReader => open.0.too_slow.increment(1),
        Ended::Request(CloseReason::Internal(_)) => open.0.failed.increment(1),
        _ if ended.is_fault() => open.0.bad_bytes.increment(1),
        _ => {}
    }
    if let (Ended::Http(stream), Some(http)) = (ended, http) {
        let mut serving = http.serve(stream, Arc::clone(&connection), phase);
        let mut revoked = revocations.as_ref().map(|revocations| revocations.revoked().boxed());
        std::future::poll_fn(|cx| match serving.poll_unpin(cx) {
            Poll::Pending if revoked.as_mut().is_some_and(|revoked| revoked.poll_unpin(cx).is_ready()) => {
                Poll::Ready(())
            }
            Poll::Pending if !trial.has_failed(&connection, cx) => Poll::Pending,
            _ => Poll::Ready(()),
        })
        .await;
    }
    drop(admission);
}

/// A client that has to say who it is.
struct Newcomer {
    connection: Arc<Connection>,
    shared: Shared,
    seat: Seat,
}

impl Newcomer {
    async fn serve_encrypted(mut self, stream: TcpStream, revocations: &RevocationWatch) -> Ended {
        let mut phase = self.shared.phase.clone();
        let stream = tokio::select! {
            biased;
            stream = encrypt(stream, &self.connection, revocations.tls()) => stream,
            _ = phase.wait_for(|phase| *phase != Phase::Serving) => return Ended::Draining,
            _ = &mut self.seat.must_leave => return self.too_many(),
        };
        let stream = match stream {
            Ok(stream) => stream,
            Err(ended) => return ended,
        };

        revocations.set_chain(stream.get_ref().1.peer_certificates());
        tokio::select! {
            biased;
            () = revocations.revoked() => Ended::Revoked,
            ended = self.serve(stream) => ended,
        }
    }

    /// Serves the client, and gives its seat back as soon as it has logged in.
    async fn serve<S: AsyncRead + ClientSocket + Send + 'static>(self, stream: S) -> Ended {
        let Self { connection, shared, mut seat } = self;
        let mut serving = std::pin::pin!(serve(stream, Arc::clone(&connection), shared.clone()));
        let ended = std::future::poll_fn(|cx| match serving.as_mut().poll(cx) {
            Poll::Ready(ended) => Poll::Ready(Some(ended)),
            Poll::Pending if !connection.awaits_login() => Poll::Ready(None),
            Poll::Pending => seat.must_leave.poll_unpin(cx).map(|_| Some(too_many(&connection, &shared))),
        });
        let ended = ended.await;
        drop(seat);
        match ended {
            Some(ended) => ended,
            None => serving.await,
        }
    }

    fn too_many(&self) -> Ended {
        too_many(&self.connection, &self.shared)
    }
}

/// The end of a client that has not logged in yet, and whose seat another one needs.
fn too_many(connection: &Connection, shared: &Shared) -> Ended {
    shared.metrics.over_limit.increment(1);
    let (listener, client) = (&connection.listener, connection.client_address);
    let why = format!("the client has not logged in, and neither have {} others", newcomers::MOST);
    if let Some(suppressed) = LOG_LIMIT.pass(&(listener, "newcomers")) {
        warn!(%listener, %client, reason = why, suppressed, "connection closed to make room for other clients");
    }
    Ended::Io(io::Error::other(why))
}

fn log_end(connection: &Connection, ended: &Ended) {
    let (listener, id, client) = (&connection.listener, connection.id, connection.client_address);
    let client_id = connection.activity.client_id();
    match ended {
        Ended::Request(CloseReason::Internal(_)) => {
            error!(%listener, connection = id, %client, client_id = &*client_id, reason = %ended, "connection closed");
        }
        _ if ended.is_fault() => {
            let reason = ended.to_string();
            if let Some(suppressed) = LOG_LIMIT.pass(&(client.ip(), &client_id, &reason)) {
                warn!(%listener, connection = id, %client, client_id = &*client_id, reason, suppressed, "connection closed");
            }
        }
        _ => debug!(%listener, connection = id, %client, client_id = &*client_id, reason = %ended, "connection closed"),
    }
}
