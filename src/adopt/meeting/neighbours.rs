//! What shows other brokers when ZooKeeper cannot. A broker's own settings never do: a single one can have any of them.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::os::unix::net::UnixDatagram;
use std::sync::mpsc;
use std::time::Duration;

use super::listener::own_ip;
use crate::config::BrokerConfig;
use crate::metadata::derived_id;
use crate::types::BrokerId;

/// Without a name server, the search for a name that does not exist takes 10 s or more.
const LOOKUP_LIMIT: Duration = Duration::from_secs(3);

/// Shows the brokers of this machine that one with this ZooKeeper runs. The system ends it with the process.
#[derive(Default)]
pub(super) struct Claim {
    _sockets: Vec<UnixDatagram>,
    /// Whether a broker with another id was first. Those with the same id were never meant to be one cluster.
    pub is_second: bool,
}

impl Claim {
    pub fn new(connect: &str, node_id: BrokerId) -> Self {
        let name = format!("ottla-zookeeper-{}", derived_id(connect));
        let Ok(own) = reserve(&format!("{name}-{node_id}")) else { return Self::default() };

        match reserve(&name) {
            Ok(shared) => Self { _sockets: vec![own, shared], is_second: false },
            Err(error) => Self { _sockets: Vec::new(), is_second: error.kind() == io::ErrorKind::AddrInUse },
        }
    }
}

/// Only the name matters. Nothing reads the socket.
#[cfg(target_os = "linux")]
fn reserve(name: &str) -> io::Result<UnixDatagram> {
    use std::os::linux::net::SocketAddrExt;
    UnixDatagram::bind_addr(&std::os::unix::net::SocketAddr::from_abstract_name(name)?)
}

#[cfg(not(target_os = "linux"))]
fn reserve(_: &str) -> io::Result<UnixDatagram> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Another machine whose name comes before this broker's. The first of a row finds none, so only it begins a cluster.
pub(super) fn earlier_host(config: &BrokerConfig) -> Option<String> {
    let mut advertised = config.listeners.broker.iter().filter_map(|listener| listener.advertised.as_ref());

    advertised.find_map(|own| {
        let earlier = name_before(&own.host)?;
        // A wildcard in the DNS gives all names one address.
        let is_other = Some(address_of(&earlier)?) != address_of(&own.host) && own_ip(&earlier).is_none();
        is_other.then_some(earlier)
    })
}

fn address_of(host: &str) -> Option<SocketAddr> {
    let place = (host.to_owned(), 0_u16);
    let (sender, answer) = mpsc::channel();
    std::thread::Builder::new().spawn(move || sender.send(place.to_socket_addrs().ok())).ok()?;
    answer.recv_timeout(LOOKUP_LIMIT).ok()??.min()
}

fn name_before(host: &str) -> Option<String> {
    let (name, domain) = host.split_at(host.find('.').unwrap_or(host.len()));
    let stem = name.trim_end_matches(|letter: char| letter.is_ascii_digit());
    let digits = name.strip_prefix(stem)?;
    let before = digits.parse::<u16>().ok()?.checked_sub(1)?;

    let width = if digits.starts_with('0') { digits.len() } else { 1 };
    (stem.contains("kafka") || stem.contains("broker")).then(|| format!("{stem}{before:0width$}{domain}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbered_brokers_have_a_name_before_theirs() {
        for (host, before) in [("kafka1", "kafka0"), ("broker-02.a1.test", "broker-01.a1.test"), ("kafka10", "kafka9")]
        {
            assert_eq!(name_before(host).as_deref(), Some(before));
        }
        for host in ["kafka", "kafka-0", "10.0.0.2", "ip-10-0-0-2", "::1", ""] {
            assert_eq!(name_before(host), None, "{host}");
        }
    }
}
