//! The configuration of the network layer, and its fixed limits.

use std::collections::HashMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use crate::config::broker::BrokerConfig;
use crate::config::listener::BindAddress;
use crate::security::tls::ServerTls;
use crate::types::rate::{RateWindow, UNLIMITED};

/// Maximum number of bytes of one read through the thread's scratch buffer. Longer frames are read directly into their
/// own buffer.
pub const SCRATCH_BYTES: usize = 64 * 1024;

/// Maximum number of requests of one connection in progress. Java's producer sends 5 at a time, librdkafka as many as
/// the broker accepts.
pub const MAX_IN_FLIGHT: usize = 64;

/// A connection with more unsent reply bytes begins no further request. A client that never reads therefore holds this
/// much memory and one reply.
pub const MAX_UNSENT_BYTES: usize = 1024 * 1024;

/// If others wait for memory, a request must arrive fast enough to be complete within [`BODY_TIME`]. Otherwise its
/// connection closes. The speed is measured over this time. As long as there is enough memory, a slow client harms nobody.
pub const BODY_GRACE: Duration = Duration::from_secs(10);

/// See [`BODY_GRACE`]. Clients do not wait longer for a request: the Java client gives up after 30 s
/// (`request.timeout.ms`), librdkafka after 60 s (`socket.timeout.ms`).
pub const BODY_TIME: Duration = Duration::from_secs(60);

/// If replies take longer than this to send, they must leave with [`MIN_REPLY_BYTES_PER_SECOND`] on average. Otherwise
/// the connection closes if others wait for memory. As long as there is enough memory, a slow client harms nobody.
pub const REPLY_GRACE: Duration = Duration::from_secs(10);

/// See [`REPLY_GRACE`].
pub const MIN_REPLY_BYTES_PER_SECOND: u64 = 32 * 1024;

/// How long the last replies may take when a connection closes.
pub const CLOSING_FLUSH: Duration = Duration::from_secs(5);

/// How often a connection looks whether its client has gone, while a request runs that needs the client.
pub const CLIENT_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// How long requests continue after their client has gone. Kafka finishes what it has begun. A fetch or rebalance that
/// only waits ends after this time.
pub const ORPHAN_TIME: Duration = Duration::from_secs(10);

/// How long a client may take to say who it is: for the TLS handshake, and for its login.
pub const LOGIN_TIME: Duration = Duration::from_secs(30);

/// TCP keep-alive finds clients that disappeared without closing the connection (after 60 + 4 * 15 seconds).
pub const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
pub const KEEPALIVE_PROBES: u32 = 4;

/// The configuration for all listeners.
#[derive(Clone, Debug)]
pub struct NetSettings {
    /// `socket.request.max.bytes`: maximum frame size without the length prefix.
    pub socket_request_max_bytes: usize,
    /// `connections.max.idle.ms`; `None` never closes idle connections.
    pub connections_max_idle: Option<Duration>,
    /// `socket.send.buffer.bytes`; `None` (-1, or not set) leaves it to the operating system.
    pub socket_send_buffer_bytes: Option<usize>,
    /// `socket.receive.buffer.bytes`; `None` (-1, or not set) leaves it to the operating system.
    pub socket_receive_buffer_bytes: Option<usize>,
    /// `socket.listen.backlog.size`.
    pub socket_listen_backlog_size: i32,
    pub is_ipv4_only: bool,
    /// Memory for all requests in progress.
    pub request_memory_bytes: usize,
    /// See [`BODY_GRACE`].
    pub body_grace: Duration,
    /// See [`REPLY_GRACE`].
    pub reply_grace: Duration,
    pub quotas: ConnectionQuotas,
}

/// Limits for connections. All of them can change while the broker runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionQuotas {
    /// `max.connections`. More connections wait until one closes.
    pub max_connections: usize,
    /// `max.connection.creation.rate`, per second. More new connections wait.
    pub creation_rate: u32,
    /// `max.connections.per.ip`. More connections are closed.
    pub max_per_ip: usize,
    /// `max.connections.per.ip.overrides`.
    pub max_per_ip_overrides: HashMap<IpAddr, usize>,
    /// By listener name.
    pub listeners: HashMap<String, ListenerQuotas>,
    /// The inter-broker listener if there are other listeners. The total limits do not apply to it.
    pub protected: Option<String>,
    pub rate_window: RateWindow,
}

/// The limits of one listener (`listener.name.NAME.max.connections` and
/// `listener.name.NAME.max.connection.creation.rate`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenerQuotas {
    pub max_connections: usize,
    pub creation_rate: u32,
}

impl ListenerQuotas {
    pub const NONE: Self = Self { max_connections: usize::MAX, creation_rate: UNLIMITED };
}

impl ConnectionQuotas {
    /// The limits in the current configuration. Resolves the host names in `max.connections.per.ip.overrides`, so it
    /// may block. A name that does not resolve has no effect.
    pub fn of(config: &BrokerConfig) -> Self {
        let mut overrides = HashMap::new();
        for (host, max) in config.max_connections_per_ip_overrides() {
            for address in (host.as_str(), 0).to_socket_addrs().into_iter().flatten() {
                overrides.insert(address.ip().to_canonical(), size(max));
            }
        }
        let own = |name: &str| ListenerQuotas {
            max_connections: config.of_listener(name, "max.connections").map_or(usize::MAX, size),
            creation_rate: config.of_listener(name, "max.connection.creation.rate").map_or(UNLIMITED, rate),
        };
        let listeners = config.listeners.broker.iter().chain(&config.listeners.controller);
        let is_one_of_several = config.listeners.broker.len() > 1;
        Self {
            max_connections: size(config.max_connections),
            creation_rate: rate(config.max_connection_creation_rate),
            max_per_ip: size(config.max_connections_per_ip),
            max_per_ip_overrides: overrides,
            listeners: listeners.map(|listener| (listener.name.clone(), own(&listener.name))).collect(),
            protected: is_one_of_several.then(|| config.listeners.inter_broker.clone()),
            rate_window: RateWindow::of(config.quota_window_num, config.quota_window_size_seconds),
        }
    }
}

/// How many connections per second an address may open (KIP-612).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressRates {
    pub own: HashMap<IpAddr, u32>,
    pub others: u32,
}

impl Default for AddressRates {
    fn default() -> Self {
        Self { own: HashMap::new(), others: UNLIMITED }
    }
}

impl AddressRates {
    /// The rates by address or host name; `None` is the default. Resolves names, so it may block. A name that does not
    /// resolve has no effect.
    pub fn of<'a>(rates: impl Iterator<Item = (Option<&'a str>, f64)>) -> Self {
        let mut found = Self::default();
        for (host, rate) in rates {
            let rate = rate.min(f64::from(UNLIMITED)) as u32;
            match host {
                None => found.others = rate,
                Some(host) => {
                    let addresses = (host, 0).to_socket_addrs().into_iter().flatten();
                    found.own.extend(addresses.map(|address| (address.ip().to_canonical(), rate)));
                }
            }
        }
        found
    }
}

fn size(value: i32) -> usize {
    usize::try_from(value).unwrap_or(0)
}

fn rate(value: i32) -> u32 {
    u32::try_from(value).unwrap_or(0)
}

impl NetSettings {
    /// The settings in the broker's configuration. May block like [`ConnectionQuotas::of`].
    pub fn of(config: &BrokerConfig) -> Self {
        // With Kafka's default of 100 KiB, a large request or reply wakes the broker many times.
        let if_set = |key, bytes| config.origin(key).and_then(|_| usize::try_from(bytes).ok());
        Self {
            is_ipv4_only: config.is_ipv4_only(),
            socket_request_max_bytes: usize::try_from(config.largest_request_bytes()).unwrap_or(usize::MAX),
            connections_max_idle: u64::try_from(config.connections_max_idle_ms).ok().map(Duration::from_millis),
            socket_send_buffer_bytes: if_set("socket.send.buffer.bytes", config.socket_send_buffer_bytes),
            socket_receive_buffer_bytes: if_set("socket.receive.buffer.bytes", config.socket_receive_buffer_bytes),
            socket_listen_backlog_size: config.socket_listen_backlog_size,
            request_memory_bytes: usize::try_from(config.request_memory_bytes()).unwrap_or(usize::MAX),
            body_grace: BODY_GRACE,
            reply_grace: REPLY_GRACE,
            quotas: ConnectionQuotas::of(config),
        }
    }
}

#[derive(Clone)]
pub struct Endpoint {
    /// In upper case, as in `listeners`.
    pub name: String,
    pub bind: BindAddress,
    pub counted: Counted,
    /// `None`: not encrypted.
    pub tls: Option<Arc<ServerTls>>,
}

/// Connections to brokers' and controllers' listeners are counted separately, so that clients that use up
/// `max.connections` do not block the controllers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    Brokers,
    Controllers,
}

const _: () = assert!(SCRATCH_BYTES <= MAX_UNSENT_BYTES);
