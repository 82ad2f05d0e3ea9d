//! Connects to brokers, and explains why a connection failed. The most common reason: a broker answers at its bootstrap
//! address, but advertises another address that this machine cannot reach.

use std::io;
use std::net::SocketAddr;
use tokio::net::TcpStream;

use super::address::Address;
use super::connection::Connection;
use super::error::{ClientError, Guard};
use super::properties::Settings;
use crate::security::dial::{Dialer, Stream};

/// The owner of an address, for the explanation.
pub(super) enum Peer {
    Bootstrap,
    /// From the cluster's metadata.
    Advertised {
        id: i32,
        bootstrap: String,
    },
}

impl Peer {
    fn name(&self) -> String {
        match self {
            Self::Bootstrap => "The bootstrap server".to_owned(),
            Self::Advertised { id, bootstrap } => {
                format!(
                    "Broker {id} (the cluster answers at {bootstrap}, but advertises another address for this broker)"
                )
            }
        }
    }

    fn advice(&self, address: &Address, why: &Why) -> String {
        match (self, why) {
            (Self::Bootstrap, Why::Unresolved(_)) => "Check the host name in --bootstrap-server.".to_owned(),
            (Self::Bootstrap, _) => format!("Check that a broker listens on port {} there, and that the port is published.", address.port),
            (Self::Advertised { .. }, _) => {
                "Set advertised.listeners on the broker to an address that this machine can reach (in containers: one listener for the host and one for the network)."
                    .to_owned()
            }
        }
    }
}

enum Why {
    Unresolved(io::Error),
    TimedOut(u128),
    Refused(io::Error),
    NotLetIn(Guard, io::Error),
}

impl std::fmt::Display for Why {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unresolved(error) => write!(f, "this machine cannot resolve the name ({error})"),
            Self::TimedOut(ms) => write!(f, "no connection within {ms} ms (socket.connection.setup.timeout.ms)"),
            Self::Refused(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                f.write_str("connection refused, because nothing listens there")
            }
            Self::Refused(error) | Self::NotLetIn(_, error) => write!(f, "{error}"),
        }
    }
}

/// Connects to the first of the host's addresses that answers, and negotiates versions.
///
/// # Errors
/// [`ClientError::Unreachable`], [`ClientError::NotLetIn`], or an error of [`Connection::open`].
pub(super) async fn connect(address: &Address, peer: &Peer, settings: &Settings) -> Result<Connection, ClientError> {
    let stream = match settings.dialer.prepare(&address.host).await {
        Ok(()) => tokio::time::timeout(settings.connect_timeout, open(address, &settings.dialer))
            .await
            .unwrap_or(Err(Why::TimedOut(settings.connect_timeout.as_millis()))),
        Err(error) => Err(not_secured(error)),
    };
    let stream = stream.map_err(|why| match why {
        Why::NotLetIn(by, error) => ClientError::NotLetIn { by, why: error.to_string() },
        why => ClientError::Unreachable {
            peer: peer.name(),
            address: address.to_string(),
            advice: peer.advice(address, &why),
            why: why.to_string(),
        },
    })?;
    Connection::open(stream, address.to_string(), &settings.client_id, settings.request_timeout).await
}

async fn open(address: &Address, dialer: &Dialer) -> Result<Stream, Why> {
    let resolved: Vec<SocketAddr> = match address.host.parse() {
        Ok(ip) => vec![SocketAddr::new(ip, address.port)],
        Err(_) => {
            tokio::net::lookup_host((address.host.as_str(), address.port)).await.map_err(Why::Unresolved)?.collect()
        }
    };
    let mut last = io::Error::new(io::ErrorKind::NotFound, "no address");
    for candidate in resolved {
        match TcpStream::connect(candidate).await {
            Ok(socket) => return dialer.secure(socket, &address.host).await.map_err(not_secured),
            Err(error) => last = error,
        }
    }
    Err(Why::Refused(last))
}

/// A broken connection may work the next time. A wrong password or certificate will not.
fn not_secured(error: io::Error) -> Why {
    match error.kind() {
        io::ErrorKind::PermissionDenied => Why::NotLetIn(Guard::Sasl, error),
        io::ErrorKind::InvalidData => Why::NotLetIn(Guard::Tls, error),
        _ => Why::Refused(error),
    }
}
