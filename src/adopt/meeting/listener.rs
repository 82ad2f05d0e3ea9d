//! The listener for controllers that a configuration from the time of ZooKeeper lacks.
//!
//! It is a twin of the listener between brokers: the same interface, protocol and authentication, on another port.

use std::net::{IpAddr, TcpListener, ToSocketAddrs, UdpSocket};

use super::note::Note;
use crate::config::listener::Listener;
use crate::config::{BrokerConfig, Origin};
use crate::{AdoptError, refuse};

pub const LISTENER: &str = "OTTLA_CONTROLLER";

/// The port follows from the twin's, so brokers on one machine get different ones: 16192 for 9092, 16392 for 19092.
const FIRST_PORT: u16 = 12_000;
const PORTS: u16 = 4900;

const ID_KEYS: [&str; 2] = ["node.id", "broker.id"];

pub(super) fn has_id(config: &BrokerConfig) -> bool {
    ID_KEYS.iter().any(|key| config.static_settings().contains(key))
}

fn twin(config: &BrokerConfig) -> Option<&Listener> {
    config.listeners.get(&config.listeners.inter_broker)
}

fn bound_host(config: &BrokerConfig) -> Option<&str> {
    twin(config)?.bind.host.as_deref()
}

fn host_port(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// An address of this machine that has the name.
pub(super) fn own_ip(host: &str) -> Option<IpAddr> {
    (host, 0).to_socket_addrs().ok()?.find(|address| UdpSocket::bind(address).is_ok()).map(|address| address.ip())
}

/// Certificates have the advertised host. But that may be a container's host, which passes on only the published ports.
fn own_host(config: &BrokerConfig) -> String {
    let advertised = twin(config).and_then(|twin| twin.advertised.as_ref()).map(|address| address.host.as_str());
    let bound = bound_host(config).filter(|host| !["0.0.0.0", "::"].contains(host));
    if let Some(host) = advertised.filter(|host| own_ip(host).is_some()).or(bound) {
        return host.to_owned();
    }

    let name = host_name();
    let ip = advertised.and_then(|_| own_ip(&name)).filter(|ip| !ip.is_loopback());
    ip.map_or(name, |ip| ip.to_string())
}

/// Where the other brokers reach the listener.
pub(super) fn own_address(config: &BrokerConfig) -> String {
    let usual = FIRST_PORT + twin(config).map_or(0, |twin| twin.bind.port) % PORTS;
    let is_free = |port: &u16| {
        config.listeners.broker.iter().all(|listener| listener.bind.port != *port)
            && TcpListener::bind((bound_host(config).unwrap_or("0.0.0.0"), *port)).is_ok()
    };
    let port = (usual..).step_by(37).take(20).find(is_free).unwrap_or(usual);
    host_port(&own_host(config), port)
}

/// The listeners for clients as `PROTOCOL://HOST:PORT`, the one between brokers first.
pub(super) fn for_clients(config: &BrokerConfig) -> Vec<String> {
    let mut listeners: Vec<&Listener> = config.listeners.broker.iter().collect();
    listeners.sort_by_key(|listener| listener.name != config.listeners.inter_broker);

    let address = |listener: &Listener| match &listener.advertised {
        Some(address) => host_port(&address.host, address.port),
        None => host_port(&host_name(), listener.bind.port),
    };
    listeners.into_iter().map(|listener| format!("{}://{}", listener.protocol, address(listener))).collect()
}

/// Adds the listener and the quorum. A node whose list of controllers does not name itself never begins a quorum.
pub(super) fn configure(config: &BrokerConfig, note: &Note, names_itself: bool) -> Result<BrokerConfig, AdoptError> {
    let text = |key: &str| config.value(key).and_then(|value| value.to_text());
    let with = |key: &str, entry: String| format!("{},{entry}", text(key).unwrap_or_default().trim_end_matches(','));
    let mut settings = config.static_settings().clone();
    let mut set = |key: &str, value: String| settings.set(key, value, Origin::Ottla);

    let own = note.address().map_or("", String::as_str);
    let bound = host_port(bound_host(config).unwrap_or_default(), own.rsplit(':').next().unwrap_or_default());
    let protocol = config.listeners.protocol_of(&config.listeners.inter_broker);
    if ["listeners", "host.name"].into_iter().all(|key| config.static_settings().contains(key)) {
        // Kafka has ignored it, so the adoption must not object to it.
        set("host.name", String::new());
    }
    set("listeners", with("listeners", format!("{LISTENER}://{bound}")));
    set("listener.security.protocol.map", with("listener.security.protocol.map", format!("{LISTENER}:{protocol}")));
    set("controller.listener.names", LISTENER.to_owned());
    set("sasl.mechanism.controller.protocol", text("sasl.mechanism.inter.broker.protocol").unwrap_or_default());
    // Otherwise the node finds the same address by itself.
    if text("advertised.listeners").is_some() {
        set("advertised.listeners", with("advertised.listeners", format!("{LISTENER}://{own}")));
    }

    let named = note.controllers.iter().filter(|(id, _)| names_itself || **id != note.node_id);
    let mut servers: Vec<&str> = named.map(|(_, address)| address.as_str()).collect();
    // A new container may have got the address of another one.
    servers.sort_unstable();
    servers.dedup();
    set("controller.quorum.bootstrap.servers", servers.join(","));
    set("controller.quorum.auto.join.enable", "true".to_owned());

    if !has_id(config) {
        ID_KEYS.iter().for_each(|key| set(key, note.node_id.to_string()));
    }
    if let Some(id) = note.cluster_id.as_ref().filter(|_| !note.is_alone()) {
        settings.set_cluster_id(id);
    }
    BrokerConfig::new(settings).or_else(|error| refuse(format!("cannot add a listener for controllers: {error}")))
}
