//! The HTTP server for `/metrics`, `/healthz`, `/ready`, `/lag` and `/why`. Small, and with limits on everything, so
//! that it cannot disturb the broker. It speaks HTTP and HTTPS on the same port.
//!
//! The content comes from [`Pages`]. Request bodies are not read.

use super::auth::{self, Caller, Guard, Login, Verdict};
use crate::config::listener::BindAddress;
use crate::metrics::nameless::without_names;
use crate::net::newcomers::Newcomers;
use crate::security::tls::{ServerTls, explain};
use crate::status::why::WhyAsked;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, ALLOW, CACHE_CONTROL, CONTENT_TYPE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Maximum number of simultaneous connections. When there are more, the oldest makes room. A scraper needs one.
const MAX_CONNECTIONS: usize = 64;
/// Maximum size of a request's headers.
const MAX_HEAD_BYTES: usize = 16 * 1024;
/// How long a client may take to send a request's headers, including idle time before the request. Also for encryption.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum lifetime of a connection, so that slow clients cannot occupy all connections.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long responses in progress may take after the server was asked to stop.
const END_TIMEOUT: Duration = Duration::from_millis(200);
/// Pause after a failed accept, for example because no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The first byte of a TLS connection. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// Whether something is fine, and if not, why.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Condition {
    /// What is wrong or missing, one short phrase each. Empty if all is well.
    pub reasons: Vec<String>,
}

impl Condition {
    pub fn is_good(&self) -> bool {
        self.reasons.is_empty()
    }
}

/// What an `acks=all` write survives once it is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Durability {
    /// `synced`, `replicated` or `written`.
    pub name: &'static str,
    /// The same as a sentence.
    pub meaning: &'static str,
}

impl WhyAsked {
    fn of(query: &str, accept: &str) -> Self {
        let value = |name: &str| {
            let (_, value) = form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name)?;
            Some(value.into_owned()).filter(|value| !value.is_empty())
        };
        let as_text = match value("format").as_deref() {
            Some(format) => format == "text",
            None => accept.contains("text/plain") && !accept.contains("application/json"),
        };
        Self { client: value("client"), group: value("group"), as_text }
    }
}

/// The content of the pages. Each request for one calls a method on a blocking thread, so it may take milliseconds.
pub trait Pages: Send + Sync + 'static {
    /// `/metrics` in Prometheus's text format.
    fn metrics(&self) -> String;
    /// `/lag`: how far each consumer group is behind, as JSON. `None` while this is unknown.
    fn lag(&self) -> Option<String>;
    /// `/healthz`: good as long as a restart would not help.
    fn health(&self) -> Condition;
    /// Also on `/healthz`: problems that a restart would not solve.
    fn warnings(&self) -> Vec<String>;
    /// `/ready`: good when the broker can serve clients; otherwise the reasons why not.
    fn readiness(&self) -> Condition;
    /// Also part of `/ready`.
    fn durability(&self) -> Durability;
    /// `/why`: the reasons why clients wait.
    fn why(&self, asked: &WhyAsked) -> String;
    /// Who may read the names of topics, groups and clients. `None`: everybody.
    fn guard(&self) -> Option<Guard>;
    /// Whether somebody who logs in may read these pages.
    fn log_in(&self, login: Login) -> BoxFuture<'static, Verdict>;
}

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

/// Serves until `end` becomes true or its sender is dropped. Then it lets responses in progress finish for a short
/// time. Without `tls` there is no HTTPS.
pub async fn serve(
    listener: TcpListener,
    pages: Arc<dyn Pages>,
    tls: Option<Arc<ServerTls>>,
    mut end: watch::Receiver<bool>,
) {
    let places = Newcomers::new(MAX_CONNECTIONS);
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            _ = end.wait_for(|ended| *ended) => break,
            accepted = listener.accept() => accepted,
            // Removes connections that have ended.
            Some(_) = connections.join_next() => continue,
        };
        match accepted {
            Ok((stream, peer)) => {
                let mut place = tokio::select! {
                    _ = end.wait_for(|ended| *ended) => break,
                    place = places.enter() => place,
                };
                let caller = Caller { host: peer.ip().to_canonical(), is_encrypted: false, has_tls: tls.is_some() };
                let served = connection(stream, caller, pages.clone(), tls.clone(), end.clone());
                connections.spawn(async move {
                    tokio::select! {
                        () = served => {}
                        _ = &mut place.must_leave => tracing::debug!("closed an HTTP connection to make room for others"),
                        () = tokio::time::sleep(CONNECTION_TIMEOUT) => {
                            tracing::debug!("closed an HTTP connection that was open for too long");
                        }
                    }
                });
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

async fn connection(
    stream: TcpStream,
    caller: Caller,
    pages: Arc<dyn Pages>,
    tls: Option<Arc<ServerTls>>,
    mut end: watch::Receiver<bool>,
) {
    let Some(tls) = tls else { return requests(stream, caller, pages, end).await };
    let mut first = [0];
    let encrypted = async {
        stream.peek(&mut first).await?;
        if first != [TLS_HANDSHAKE] { Ok(Err(stream)) } else { tls.web_acceptor().accept(stream).await.map(Ok) }
    };
    let encrypted = tokio::select! {
        _ = end.wait_for(|ended| *ended) => return,
        encrypted = tokio::time::timeout(HEAD_TIMEOUT, encrypted) => encrypted,
    };
    match encrypted {
        Ok(Ok(Ok(stream))) => requests(stream, Caller { is_encrypted: true, ..caller }, pages, end).await,
        Ok(Ok(Err(stream))) => requests(stream, caller, pages, end).await,
        Ok(Err(error)) => tracing::debug!(client = %caller.host, error = explain(&error), "an HTTPS connection failed"),
        Err(_) => tracing::debug!(client = %caller.host, "an HTTP client was silent for too long"),
    }
}

async fn requests(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    caller: Caller,
    pages: Arc<dyn Pages>,
    mut end: watch::Receiver<bool>,
) {
    let service = service_fn(move |request: Request<Incoming>| {
        let pages = pages.clone();
        async move { Ok::<_, Infallible>(answer(&request, caller, pages).await) }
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

pub(super) const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
pub(super) type Answer = Response<Full<Bytes>>;

async fn answer(request: &Request<Incoming>, caller: Caller, pages: Arc<dyn Pages>) -> Answer {
    if request.method() != Method::GET && request.method() != Method::HEAD {
        let mut response = page(StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET and HEAD\n".into());
        response.headers_mut().insert(ALLOW, hyper::header::HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    let path = request.uri().path().to_owned();
    let refusal = auth::refusal(&path, caller, request.headers(), &*pages).await;
    // A scraper that may see no names still gets the other series.
    if let Some(refusal) = refusal.filter(|_| path != "/metrics") {
        return refusal.answer();
    }
    let accept = request.headers().get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let asked = WhyAsked::of(request.uri().query().unwrap_or_default(), accept);
    let made = tokio::task::spawn_blocking(move || match path.as_str() {
        "/metrics" => {
            let metrics = match refusal {
                Some(refusal) => {
                    format!("# Series with names are left out: {}{}", refusal.why, without_names(&pages.metrics()))
                }
                None => pages.metrics(),
            };
            page(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", metrics)
        }
        "/healthz" => {
            let health = pages.health();
            let body = serde_json::json!({
                "healthy": health.is_good(),
                "reasons": health.reasons,
                "warnings": pages.warnings(),
            });
            page(status(&health), JSON, format!("{body}\n"))
        }
        "/ready" => ready(&*pages),
        "/lag" => match pages.lag() {
            Some(lag) => page(StatusCode::OK, JSON, lag),
            None => {
                let mut response = ready(&*pages);
                *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
                response
            }
        },
        "/why" => page(StatusCode::OK, if asked.as_text { TEXT } else { JSON }, pages.why(&asked)),
        "/" => page(StatusCode::OK, TEXT, "Ottla: /metrics /healthz /ready /lag /why\n".into()),
        _ => page(
            StatusCode::NOT_FOUND,
            TEXT,
            "not found; the pages are /metrics, /healthz, /ready, /lag and /why\n".into(),
        ),
    });
    match made.await {
        Ok(response) => response,
        Err(_) => page(StatusCode::INTERNAL_SERVER_ERROR, TEXT, "creating the page failed\n".into()),
    }
}

fn ready(pages: &dyn Pages) -> Answer {
    let (readiness, durability) = (pages.readiness(), pages.durability());
    let body = serde_json::json!({
        "ready": readiness.is_good(),
        "waiting_for": readiness.reasons,
        "durability": durability.name,
        "acknowledged": durability.meaning,
    });
    page(status(&readiness), JSON, format!("{body}\n"))
}

fn status(condition: &Condition) -> StatusCode {
    if condition.is_good() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

pub(super) fn page(status: StatusCode, content_type: &'static str, body: String) -> Answer {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, hyper::header::HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, hyper::header::HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::listener::SecurityProtocol;
    use crate::security::dial::Dialer;
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use hyper::HeaderMap;
    use hyper::header::{AUTHORIZATION, WWW_AUTHENTICATE};
    use std::sync::atomic::{AtomicBool, Ordering};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[derive(Default)]
    struct Shown {
        is_ready: AtomicBool,
    }

    impl Pages for Shown {
        fn metrics(&self) -> String {
            "up 1\n".into()
        }

        fn lag(&self) -> Option<String> {
            self.is_ready.load(Ordering::SeqCst).then(|| "{\"groups\":[]}\n".into())
        }

        fn health(&self) -> Condition {
            Condition::default()
        }

        fn warnings(&self) -> Vec<String> {
            Vec::new()
        }

        fn guard(&self) -> Option<Guard> {
            Some(Guard { closes_reports: true, closes_metrics: false, host_names: vec!["x".into()] })
        }

        fn log_in(&self, login: Login) -> BoxFuture<'static, Verdict> {
            let verdict = match (&*login.user, &*login.password) {
                ("alice", "wonder land") => Verdict::Welcome,
                ("bob", "builder") => Verdict::NoRight,
                ("early", _) => Verdict::Starting,
                _ => Verdict::WrongLogin,
            };
            Box::pin(async move { verdict })
        }

        fn readiness(&self) -> Condition {
            let reasons = if self.is_ready.load(Ordering::SeqCst) { vec![] } else { vec!["the \"log\"".into()] };
            Condition { reasons }
        }

        fn durability(&self) -> Durability {
            Durability { name: "synced", meaning: "on stable storage" }
        }

        fn why(&self, asked: &WhyAsked) -> String {
            format!("{asked:?}\n")
        }
    }

    struct Server {
        address: SocketAddr,
        end: watch::Sender<bool>,
        task: tokio::task::JoinHandle<()>,
        shown: Arc<Shown>,
    }

    async fn start() -> Server {
        start_with(None).await
    }

    async fn start_with(tls: Option<Arc<ServerTls>>) -> Server {
        let listener = bind(&BindAddress { host: Some("127.0.0.1".into()), port: 0 }).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (end, ended) = watch::channel(false);
        let shown = Arc::new(Shown::default());
        let task = tokio::spawn(serve(listener, shown.clone(), tls, ended));
        Server { address, end, task, shown }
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

    #[tokio::test]
    async fn shows_its_pages() {
        let server = start().await;
        let reply = ask(server.address, &get("/metrics")).await;
        assert!(reply.starts_with("HTTP/1.1 200 OK\r\n") && reply.ends_with("\r\n\r\nup 1\n"), "{reply}");
        assert!(reply.contains("content-type: text/plain; version=0.0.4"), "{reply}");
        let reply = ask(server.address, &get("/healthz")).await;
        assert!(reply.starts_with("HTTP/1.1 200") && reply.contains(r#""healthy":true"#), "{reply}");
        for path in ["/ready", "/lag"] {
            let reply = ask(server.address, &get(path)).await;
            assert!(reply.starts_with("HTTP/1.1 503") && reply.contains(r#"["the \"log\""]"#), "{reply}");
        }
        server.shown.is_ready.store(true, Ordering::SeqCst);
        let reply = ask(server.address, &get("/ready")).await;
        assert!(reply.starts_with("HTTP/1.1 200") && reply.contains(r#""ready":true"#), "{reply}");
        let reply = ask(server.address, &get("/lag")).await;
        assert!(reply.contains("content-type: application/json") && reply.ends_with("{\"groups\":[]}\n"), "{reply}");
        assert!(ask(server.address, &get("/other")).await.starts_with("HTTP/1.1 404"));
        assert!(ask(server.address, b"DELETE /metrics HTTP/1.1\r\nHost: x\r\n\r\n").await.starts_with("HTTP/1.1 405"));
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
        let server = start_with(Some(Arc::new(ServerTls::new(&key).unwrap()))).await;
        assert!(ask(server.address, &get("/metrics")).await.ends_with("up 1\n"));

        let as_client = |wanted: &str| key(wanted).filter(|_| !wanted.starts_with("ssl.keystore"));
        let dialer = Dialer::new(SecurityProtocol::Ssl, &as_client).unwrap();
        let mut reply = String::new();
        let mut stream = dialer.connect("127.0.0.1", server.address.port()).await.unwrap();
        stream.write_all(&get("/metrics")).await.unwrap();
        stream.read_to_string(&mut reply).await.unwrap();
        assert!(reply.ends_with("up 1\n"), "{reply}");

        let mut halfway = TcpStream::connect(server.address).await.unwrap();
        halfway.write_all(&[TLS_HANDSHAKE, 3, 1]).await.unwrap();
        server.end.send(true).unwrap();
        tokio::time::timeout(HEAD_TIMEOUT / 2, server.task).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn from_elsewhere_names_need_a_login_over_https() {
        let pages = Shown::default();
        let far = Caller { host: [192, 0, 2, 1].into(), is_encrypted: true, has_tls: true };
        let near = Caller { host: [127, 0, 0, 1].into(), is_encrypted: false, has_tls: false };
        let status = async |caller: Caller, login: &str| {
            let mut headers = HeaderMap::new();
            if !login.is_empty() {
                let header = format!("Basic {}", STANDARD.encode(login));
                headers.insert(AUTHORIZATION, header.parse().unwrap());
            }
            let refusal = auth::refusal("/why", caller, &headers, &pages).await.map(auth::Refusal::answer);
            let is_asked = refusal.as_ref().is_some_and(|answer| answer.headers().contains_key(WWW_AUTHENTICATE));
            let status = refusal.map_or(200, |answer| answer.status().as_u16());
            assert_eq!(is_asked, status == 401);
            status
        };
        for (login, expected) in
            [("alice:wonder land", 200), ("alice:x", 401), ("alice", 401), ("bob:builder", 403), ("early:x", 503)]
        {
            assert_eq!(status(far, login).await, expected, "{login}");
            assert_eq!(status(near, login).await, expected, "{login}");
            // Nobody shall send a password like this.
            assert_eq!(status(Caller { is_encrypted: false, ..far }, login).await, 403, "{login}");
        }
        assert_eq!((status(far, "").await, status(near, "").await), (401, 200));
    }

    #[tokio::test]
    async fn the_question_why_is_read_from_the_query() {
        let server = start().await;
        let reply = ask(server.address, &get("/why?client=my%20app%2F1&group=a+b")).await;
        assert!(reply.contains("content-type: application/json"), "{reply}");
        assert!(
            reply.ends_with("WhyAsked { client: Some(\"my app/1\"), group: Some(\"a b\"), as_text: false }\n"),
            "{reply}"
        );
        let reply = ask(server.address, &get("/why?format=text")).await;
        assert!(reply.contains("text/plain") && reply.contains("client: None"), "{reply}");
        assert_eq!(WhyAsked::of("client=100%25%zz%4", "").client.as_deref(), Some("100%%zz%4"));
        assert!(WhyAsked::of("", "text/plain").as_text && !WhyAsked::of("", "*/*").as_text);
        assert!(ask(server.address, &get("/ready")).await.contains(r#""durability":"synced""#));
    }

    #[tokio::test]
    async fn bad_requests_end_their_connection_only() {
        let server = start().await;
        let long =
            [b"GET /metrics HTTP/1.1\r\nX: ".to_vec(), vec![b'a'; MAX_HEAD_BYTES * 2], b"\r\n\r\n".to_vec()].concat();
        assert!(!ask(server.address, &long).await.contains("up 1"));
        assert!(!ask(server.address, &[0, 0, 0, 18, 0, 18, 0, 4]).await.contains("up 1"));
        assert!(ask(server.address, &get("/metrics")).await.ends_with("up 1\n"));
    }

    #[tokio::test]
    async fn more_connections_than_places_wait_and_are_served() {
        let server = start().await;
        let mut held = Vec::new();
        for _ in 0..MAX_CONNECTIONS {
            let mut stream = TcpStream::connect(server.address).await.unwrap();
            stream.write_all(b"GET /metr").await.unwrap();
            held.push(stream);
        }
        let late = tokio::spawn({
            let address = server.address;
            async move { ask(address, &get("/metrics")).await }
        });
        tokio::time::sleep(Duration::from_millis(100)).await;
        held.clear();
        assert!(late.await.unwrap().ends_with("up 1\n"));
    }

    #[tokio::test]
    async fn silent_connections_make_room_for_a_probe() {
        let server = start().await;
        let mut silent = Vec::new();
        for _ in 0..MAX_CONNECTIONS {
            silent.push(TcpStream::connect(server.address).await.unwrap());
        }
        let mut probe = TcpStream::connect(server.address).await.unwrap();
        probe.write_all(&get("/healthz")).await.unwrap();
        let mut reply = String::new();
        let read = tokio::time::timeout(HEAD_TIMEOUT / 2, probe.read_to_string(&mut reply)).await;
        assert!(read.is_ok() && reply.starts_with("HTTP/1.1 200"), "{reply}");
    }

    #[tokio::test]
    async fn stops_even_with_idle_connections() {
        let server = start().await;
        let mut idle = TcpStream::connect(server.address).await.unwrap();
        idle.write_all(b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let mut chunk = [0; 1024];
        assert!(idle.read(&mut chunk).await.unwrap() > 0);
        let mut silent = TcpStream::connect(server.address).await.unwrap();
        server.end.send(true).unwrap();
        tokio::time::timeout(HEAD_TIMEOUT / 2, server.task).await.unwrap().unwrap();
        assert_eq!(idle.read(&mut chunk).await.unwrap_or(0), 0);
        assert_eq!(silent.read(&mut chunk).await.unwrap_or(0), 0);
        assert!(TcpStream::connect(server.address).await.is_err(), "the port is free again");
    }

    #[tokio::test]
    async fn listens_on_every_address() {
        let listener = bind(&BindAddress { host: None, port: 0 }).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(TcpStream::connect(("127.0.0.1", port)).await.is_ok());
        assert_eq!(bind(&BindAddress { host: None, port }).await.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
