//! Stands in for the image `confluentinc/cp-schema-registry`: it reads that image's variables, listens at its port, and
//! passes each request on to a broker. It stores nothing.

use axum::body::Body;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::registry_users::Users;
use crate::config::java_options;
use crate::config::listener::{HostPort, SecurityProtocol, parse_host_port};
use crate::security::dial::Dialer;
use crate::security::sasl::jaas;
use crate::security::tls::ServerTls;

/// With this header, a broker's listener serves only the registry, and not the console.
pub const REGISTRY_ONLY: &str = "ottla-registry-only";

const PREFIX: &str = "SCHEMA_REGISTRY_";
const BROKERS: &str = "SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS";
const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const MAX_CONFIG_BYTES: usize = 1024 * 1024;

type Environment = BTreeMap<String, String>;

/// Whether the container replaces a schema registry.
pub(super) fn is_wanted(environment: &Environment) -> bool {
    let has = |prefix: &str| environment.keys().any(|name| name.starts_with(prefix));
    // One file of variables may serve a broker as well.
    has("SCHEMA_REGISTRY_KAFKASTORE_") && !super::container::is_for_broker(environment)
}

/// Serves until SIGTERM or Ctrl-C, and then ends the process.
pub(super) fn run(environment: &Environment) -> Result<Infallible, String> {
    let proxy = Arc::new(Proxy::of(environment)?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| error.to_string())?.block_on(async {
        let listen = |kind| signal(kind).map_err(|error| format!("cannot listen for signals: {error}"));
        let (mut terminate, mut interrupt) = (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
        tokio::select! {
            failed = proxy.serve() => failed,
            _ = terminate.recv() => std::process::exit(0),
            _ = interrupt.recv() => std::process::exit(0),
        }
    })
}

struct Proxy {
    listeners: Vec<(HostPort, Option<Arc<ServerTls>>)>,
    brokers: arc_swap::ArcSwap<Vec<HostPort>>,
    /// Where the brokers meet, if no variable names them.
    zookeeper: Option<Arc<str>>,
    protocol: SecurityProtocol,
    /// The broker to ask first, as an index that wraps around.
    preferred: AtomicUsize,
    dialer: Dialer,
    /// How the replaced registry logged in to Kafka.
    own_login: Option<HeaderValue>,
    /// Whether it asked its callers for a login. The broker checks those who are not among `users`.
    asks_callers: bool,
    users: Option<Users>,
    compatibility: Option<String>,
}

impl Proxy {
    fn of(environment: &Environment) -> Result<Self, String> {
        let key = |name: &str| -> Option<Arc<str>> {
            Some(environment.get(&format!("{PREFIX}{}", name.replace('.', "_").to_uppercase()))?.trim().into())
        };
        let of_store = |name: &str| key(&format!("kafkastore.{name}"));
        if let Some(topic) = of_store("topic").filter(|topic| &**topic != "_schemas") {
            return Err(format!(
                "{PREFIX}KAFKASTORE_TOPIC is {topic}, but Ottla keeps schemas in _schemas. Copy the topic's records there and remove the variable, or keep Confluent's image for this service"
            ));
        }
        if let Some((name, _)) = environment.iter().find(|(name, value)| names_security_plugin(name, value)) {
            return Err(format!(
                "{name} protects the registry with Java classes, which Ottla cannot run. Remove the variable and use {PREFIX}AUTHENTICATION_METHOD=BASIC with the broker's ACLs, or keep Confluent's image for this service"
            ));
        }
        let brokers = of_store("bootstrap.servers");
        let zookeeper = of_store("connection.url").filter(|_| brokers.is_none());
        if brokers.is_none() && zookeeper.is_none() {
            return Err(format!("set {BROKERS} to the address of a broker"));
        }
        let protocol = of_store("security.protocol").unwrap_or_else(|| "PLAINTEXT".into());
        let protocol = SecurityProtocol::of(&protocol, "kafkastore.security.protocol").map_err(text)?;
        let asks_callers = key("authentication.method").is_some_and(|method| !method.eq_ignore_ascii_case("NONE"));
        let users = match own_users(environment, &key) {
            _ if !asks_callers => None,
            Err(why) if protocol.has_login() => {
                eprintln!("ottla: only the broker's users can log in: {why}");
                None
            }
            users => users?,
        };
        if asks_callers && users.is_none() && !protocol.has_login() {
            return Err(format!(
                "{PREFIX}AUTHENTICATION_METHOD asks for logins. Name a JAAS file with a PropertyFileLoginModule in {PREFIX}OPTS, and its section in {PREFIX}AUTHENTICATION_REALM. For the broker's users, name a listener with SASL in {BROKERS} and {PREFIX}KAFKASTORE_SECURITY_PROTOCOL"
            ));
        }
        let transport = if protocol.is_encrypted() { SecurityProtocol::Ssl } else { SecurityProtocol::Plaintext };
        let own_login = match of_store(jaas::CONFIG_KEY) {
            None if protocol.has_login() => jaas_section(environment, jaas::CLIENT_SECTION)?,
            given => given,
        };
        let own_login = own_login.and_then(|config| jaas::user_and_password(&config));
        let own_login = own_login.map(|(user, password)| STANDARD.encode(format!("{user}:{password}")));
        let listeners = key("listeners").unwrap_or_else(|| "http://0.0.0.0:8081".into());
        Ok(Self {
            listeners: listeners.split(',').map(|url| listener(url.trim(), &key)).collect::<Result<_, _>>()?,
            brokers: Arc::new(brokers.as_deref().map(addresses).transpose()?.unwrap_or_default()).into(),
            zookeeper,
            protocol,
            preferred: AtomicUsize::new(0),
            dialer: Dialer::new(transport, &of_store).map_err(text)?,
            own_login: own_login.and_then(|login| format!("Basic {login}").parse().ok()),
            asks_callers,
            users,
            compatibility: (key("schema.compatibility.level").or_else(|| key("avro.compatibility.level")))
                .map(|level| level.to_uppercase()),
        })
    }

    /// Opens its ports only when a broker answers, because health checks take an open port for a ready registry.
    async fn serve(self: Arc<Self>) -> Result<Infallible, String> {
        println!("===> Ottla's brokers contain the schema registry. This container passes requests on to them");
        let mut said = String::new();
        while let Err(why) = self.prepare().await {
            if why != said {
                println!("===> Waiting: {why}");
            }
            said = why;
            sleep(RETRY_PAUSE).await;
        }
        for (HostPort { host, port }, tls) in &self.listeners {
            let bound = TcpListener::bind((host.as_str(), *port)).await;
            let bound = bound.map_err(|error| format!("{PREFIX}LISTENERS: cannot listen on {host}:{port}: {error}"))?;
            tokio::spawn(Arc::clone(&self).accept(bound, tls.clone()));
        }
        // Scripts wait for this line of Confluent's registry.
        println!("INFO Server started, listening for requests...");
        std::future::pending().await
    }

    /// Sets the compatibility level of the variables, unless somebody has chosen another one than the default.
    async fn prepare(&self) -> Result<(), String> {
        let Some(level) = self.compatibility.as_ref().filter(|level| *level != "BACKWARD") else {
            return self.ask(Method::GET, "/", String::new()).await.map(drop);
        };
        if self.ask(Method::GET, "/config", String::new()).await?.get("compatibilityLevel") == Some(&json!("BACKWARD"))
        {
            self.ask(Method::PUT, "/config", json!({ "compatibility": level }).to_string()).await?;
        }
        Ok(())
    }

    async fn ask(&self, method: Method, path: &str, body: String) -> Result<Value, String> {
        let request = Request::builder().method(&method).uri(path).header(HOST, "localhost");
        let mut request = request.header(CONTENT_TYPE, MEDIA_TYPE).body(Body::from(body)).map_err(text)?;
        self.log_in(&mut request);
        let (head, body) = self.pass_on(request).await?.into_parts();
        let body = axum::body::to_bytes(body, MAX_CONFIG_BYTES).await.map_err(text)?;
        if !head.status.is_success() {
            return Err(format!("the broker answers {method} {path} with {}", String::from_utf8_lossy(&body).trim()));
        }
        serde_json::from_slice(&body).map_err(text)
    }

    fn log_in(&self, request: &mut Request<Body>) {
        request.headers_mut().extend(self.own_login.clone().map(|login| (AUTHORIZATION, login)));
    }

    async fn accept(self: Arc<Self>, listener: TcpListener, tls: Option<Arc<ServerTls>>) {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            let _ = stream.set_nodelay(true);
            let (proxy, tls) = (Arc::clone(&self), tls.clone());
            tokio::spawn(async move {
                let Some(tls) = tls else { return proxy.requests(stream).await };
                if let Ok(Ok(stream)) = timeout(REQUEST_TIMEOUT, tls.acceptor().accept(stream)).await
                    && tls.check_resumed(stream.get_ref().1).is_ok()
                {
                    proxy.requests(stream).await;
                }
            });
        }
    }

    async fn requests(self: Arc<Self>, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let service = service_fn(move |request: Request<Incoming>| Arc::clone(&self).answer(request.map(Body::new)));
        let mut server = hyper::server::conn::http1::Builder::new();
        let _ = server.timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service).await;
    }

    async fn answer(self: Arc<Self>, mut request: Request<Body>) -> Result<Response<Body>, axum::http::Error> {
        let is_own_user = self.users.as_ref().is_some_and(|users| users.admit(request.headers().get(AUTHORIZATION)));
        if is_own_user {
            request.headers_mut().remove(AUTHORIZATION);
        }
        if is_own_user || !self.asks_callers {
            self.log_in(&mut request);
        } else if !self.protocol.has_login() {
            let response = Response::builder().status(StatusCode::UNAUTHORIZED).header(CONTENT_TYPE, MEDIA_TYPE);
            let body = json!({ "error_code": 401, "message": "Unauthorized" });
            return response.header(WWW_AUTHENTICATE, "Basic realm=\"Ottla\"").body(Body::from(body.to_string()));
        }
        self.pass_on(request).await.or_else(|why| {
            let response = Response::builder().status(StatusCode::INTERNAL_SERVER_ERROR);
            let body = json!({ "error_code": 50003, "message": why });
            response.header(CONTENT_TYPE, MEDIA_TYPE).body(Body::from(body.to_string()))
        })
    }

    /// Sends the request to the first broker that takes a connection.
    async fn pass_on(&self, mut request: Request<Body>) -> Result<Response<Body>, String> {
        request.headers_mut().insert(REGISTRY_ONLY, HeaderValue::from_static("true"));
        let first = self.preferred.load(Ordering::Relaxed);
        let mut why = "no broker is known yet".to_owned();
        let brokers = self.brokers.load_full();
        for (index, broker) in brokers.iter().enumerate().cycle().skip(first).take(brokers.len()) {
            let failed = |error: io::Error| {
                self.preferred.store(index + 1, Ordering::Relaxed);
                format!("no Ottla broker answers at {}:{}: {error}", broker.host, broker.port)
            };
            match within(CONNECT_TIMEOUT, self.dialer.connect(&broker.host, broker.port)).await {
                Ok(stream) => {
                    let response = within(REQUEST_TIMEOUT, exchange(stream, request)).await.map_err(failed)?;
                    if response.status() == StatusCode::SERVICE_UNAVAILABLE {
                        self.preferred.store(index + 1, Ordering::Relaxed);
                    }
                    return Ok(response);
                }
                Err(error) => why = failed(error),
            }
        }
        self.find_brokers().await?;
        Err(why)
    }

    /// Asks ZooKeeper, for the next request.
    async fn find_brokers(&self) -> Result<(), String> {
        let Some(connect) = self.zookeeper.clone() else { return Ok(()) };
        let protocol = self.protocol;
        let found = tokio::task::spawn_blocking(move || super::zookeeper::brokers(&connect, protocol)).await;
        let found = found.map_err(text)?.map_err(|why| format!("{why}. {BROKERS} needs no ZooKeeper"))?;
        self.brokers.store(Arc::new(addresses(&found)?));
        Ok(())
    }
}

fn addresses(list: &str) -> Result<Vec<HostPort>, String> {
    list.split(',').map(|entry| parse_host_port(BROKERS, entry.trim()).map_err(text)).collect()
}

/// A section of the JAAS file that the options for Java name.
fn jaas_section(environment: &Environment, name: &str) -> Result<Option<Arc<str>>, String> {
    let variables = ["SCHEMA_REGISTRY_OPTS", "SCHEMA_REGISTRY_JMX_OPTS", "JAVA_TOOL_OPTIONS", "KAFKA_OPTS"];
    let mut all = variables.into_iter().filter_map(|variable| environment.get(variable));
    let Some((path, options)) = all.find_map(|options| Some((java_options::jaas_file(options)?, options))) else {
        return Ok(None);
    };

    let file = crate::config::text::read(&path);
    let file = file.map_err(|error| format!("cannot read the JAAS file {}: {error}", path.display()))?;
    jaas::section(&file, &[name], &|key| java_options::system_property(options, key).map(Arc::from)).map_err(text)
}

fn own_users(environment: &Environment, key: &dyn Fn(&str) -> Option<Arc<str>>) -> Result<Option<Users>, String> {
    let Some(realm) = key("authentication.realm") else { return Ok(None) };
    let Some(section) = jaas_section(environment, &realm)? else { return Ok(None) };
    Users::of_section(&section, key("authentication.roles").as_deref().unwrap_or("*"))
}

async fn exchange(stream: crate::security::dial::Stream, request: Request<Body>) -> io::Result<Response<Body>> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(io::Error::other)?;
    tokio::spawn(connection);
    Ok(sender.send_request(request).await.map_err(io::Error::other)?.map(Body::new))
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(limit, work).await?
}

/// Without such a plugin, every caller would get the rights of this container's own login.
fn names_security_plugin(name: &str, value: &str) -> bool {
    let Some(key) = name.strip_prefix(PREFIX).filter(|_| !value.trim().is_empty()) else { return false };
    key == "REST_SERVLET_INITIALIZOR_CLASSES"
        || key == "CONFLUENT_SCHEMA_REGISTRY_AUTHORIZER_CLASS"
        || (key.contains("RESOURCE_EXTENSION_CLASS") && value.to_lowercase().contains("security"))
}

/// Reads an entry of `listeners`.
fn listener(url: &str, key: &dyn Fn(&str) -> Option<Arc<str>>) -> Result<(HostPort, Option<Arc<ServerTls>>), String> {
    let wrong = || format!("{PREFIX}LISTENERS has {url}, but an entry must be http://HOST:PORT or https://HOST:PORT");
    let parsed: Uri = url.replace("//:", "//0.0.0.0:").parse().map_err(|_| wrong())?;
    let (host, port) = parsed.host().zip(parsed.port_u16()).ok_or_else(wrong)?;
    let key = |name: &str| key(&format!("listener.name.https.{name}")).or_else(|| key(name));
    // The registry has two names for Kafka's `ssl.client.auth`, and other values.
    let as_in_kafka = |name: &str| match name {
        "ssl.client.auth" => match key("ssl.client.authentication").or_else(|| key(name))?.to_lowercase().as_str() {
            "true" => Some("required".into()),
            "false" => None,
            other => Some(other.into()),
        },
        _ => key(name),
    };
    let tls = match parsed.scheme_str() {
        Some("http") => None,
        Some("https") => Some(Arc::new(ServerTls::new(&as_in_kafka).map_err(text)?)),
        _ => return Err(wrong()),
    };
    Ok((HostPort { host: host.trim_matches(['[', ']']).to_owned(), port }, tls))
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
