//! A `--secure` node with an empty folder may be new, or back with a new disk. Its id and its passwords were in that folder, so only the other nodes can tell.

use kafka_protocol::messages::DescribeClusterRequest;
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs};
use std::time::{Duration, Instant};

use super::clustering::ask_once;
use crate::client::{Address, Connection};
use crate::protocol::join::{Join, JoinAnswer, Past};
use crate::security::dial::Dialer;
use crate::types::BrokerId;

/// How long one controller may take to answer.
const PATIENCE: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(250);

/// When a node first says that it waits, and how often after that.
const TELL_AFTER: Duration = Duration::from_secs(3);
const TELL_EVERY: Duration = Duration::from_secs(30);

/// Nodes try to reach a lost voter many times a second.
const LISTENING: Duration = Duration::from_secs(1);
const LEAST_ATTEMPTS: usize = 3;

/// The first byte that a TLS client sends.
const TLS_HANDSHAKE: u8 = 0x16;

/// DescribeCluster's code for controllers (KIP-919).
const CONTROLLERS: i8 = 2;

/// The voters, as one controller knows them.
struct Quorum {
    voters: Vec<(BrokerId, Address)>,
    has_leader: bool,
}

/// What a token says of its cluster.
pub(super) struct Cluster {
    pub dialer: Dialer,
    /// Whom to ask.
    pub controllers: Vec<Address>,
    /// The node that began the cluster.
    pub first: (BrokerId, Address),
}

impl Cluster {
    /// The id of the voter that was at this address, or else the one that the cluster gives. Waits until a controller answers: with a wrong id, this node would get
    /// none of its replicas back, and the quorum would keep a dead voter. `own` is `None` for a node that is no controller.
    pub fn node_id_at(&self, own: Option<&Address>, mut new_id: impl FnMut() -> BrokerId) -> io::Result<BrokerId> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let ask = |address: &Address| runtime.block_on(self.ask(address));
        let mut tell_at = Instant::now() + TELL_AFTER;
        let past = Past::New { ticket: uuid::Uuid::new_v4() };
        let join = Join { cluster_id: None, node_id: None, address: own.map(Address::to_string), past };
        let is_own = |address: &Address| own.is_some_and(|own| is_same(address, own));
        loop {
            let mut failures = Vec::new();
            for controller in &self.controllers {
                match ask(controller) {
                    Ok(Quorum { voters, has_leader }) => match voters.iter().find(|(_, at)| is_own(at)) {
                        Some((id, at)) if ask(at).is_err() => return Ok(*id),
                        // A voter that lives at this address is another node.
                        found if found.is_some() || has_leader => {
                            match ask_once(&self.dialer, controller, &join, PATIENCE) {
                                Ok(JoinAnswer::Welcome(welcome)) => return Ok(welcome.node_id),
                                Ok(JoinAnswer::Wait(why)) | Err(why) => failures.push(format!("{controller}: {why}")),
                                // Such a cluster gives out no ids.
                                Ok(JoinAnswer::OldFormat(_) | JoinAnswer::Stranger) => loop {
                                    let id = new_id();
                                    if voters.iter().all(|(taken, _)| *taken != id) {
                                        return Ok(id);
                                    }
                                },
                            }
                        }
                        _ => failures.push(format!("{controller} knows no leader of the quorum")),
                    },
                    Err(why) => failures.push(format!("{controller}: {why}")),
                }
            }
            // The token names nobody else. The others find this node.
            if is_own(&self.first.1) {
                return Ok(self.first.0);
            }
            if Instant::now() >= tell_at {
                tell_at = Instant::now() + TELL_EVERY;
                eprintln!(
                    "ottla: waiting for a controller of the cluster, to ask whether this node was in it before ({}). If that one is gone, name another: --join HOST:PORT --token FILE",
                    failures.join("; ")
                );
            }
            std::thread::sleep(PAUSE);
        }
    }

    async fn ask(&self, address: &Address) -> Result<Quorum, String> {
        let asked = async {
            let stream = self.dialer.connect(&address.host, address.port).await.map_err(|error| error.to_string())?;
            let connection = Connection::open(stream, address.to_string(), "joining-node", PATIENCE).await;
            let connection = connection.map_err(|error| error.to_string())?;
            let answer = connection.send(&DescribeClusterRequest::default().with_endpoint_type(CONTROLLERS), 1).await;
            connection.close().await;
            answer.map_err(|error| error.to_string())
        };
        let answer = tokio::time::timeout(PATIENCE, asked).await.map_err(|_| "it does not answer".to_owned())??;
        if answer.error_code != 0 {
            return Err(answer.error_message.map_or_else(|| "it refuses".to_owned(), |message| message.to_string()));
        }
        let voters = answer.brokers.iter().filter_map(|voter| {
            Some((voter.broker_id.0, Address { host: voter.host.to_string(), port: u16::try_from(voter.port).ok()? }))
        });
        Ok(Quorum { voters: voters.collect(), has_leader: answer.controller_id.0 >= 0 })
    }
}

/// Whether two addresses are one, also under different names.
fn is_same(one: &Address, other: &Address) -> bool {
    let resolved = |address: &Address| -> BTreeSet<SocketAddr> {
        (address.host.as_str(), address.port).to_socket_addrs().into_iter().flatten().collect()
    };
    one == other || (one.port == other.port && !resolved(one).is_disjoint(&resolved(other)))
}

/// A machine that tries again and again to reach a controller at this listener, if there is one.
pub(super) fn seeker(listener: &TcpListener) -> io::Result<Option<IpAddr>> {
    listener.set_nonblocking(true)?;
    let (deadline, mut attempts) = (Instant::now() + LISTENING, 0);
    while Instant::now() < deadline {
        let Ok((mut stream, from)) = listener.accept() else {
            std::thread::sleep(LISTENING / 100);
            continue;
        };
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(LISTENING / 4))?;
        // A check of the port sends nothing.
        let mut first = [0];
        attempts += usize::from(stream.read_exact(&mut first).is_ok() && first == [TLS_HANDSHAKE]);
        if attempts == LEAST_ATTEMPTS {
            return Ok(Some(from.ip().to_canonical()));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::net::TcpStream;

    #[test]
    fn only_repeated_handshakes_show_a_former_cluster() {
        for (first, is_found) in [(&[TLS_HANDSHAKE][..], true), (b"GET", false), (b"", false)] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            for _ in 0..LEAST_ATTEMPTS {
                TcpStream::connect(listener.local_addr().unwrap()).unwrap().write_all(first).unwrap();
            }
            assert_eq!(seeker(&listener).unwrap().is_some(), is_found, "{first:?}");
        }
    }

    #[test]
    fn an_address_may_have_two_names() {
        let at = |host: &str, port| Address { host: host.to_owned(), port };
        assert!(is_same(&at("localhost", 1), &at("127.0.0.1", 1)));
        assert!(!is_same(&at("localhost", 1), &at("localhost", 2)));
        assert!(!is_same(&at("127.0.0.2", 1), &at("127.0.0.1", 1)));
    }
}
