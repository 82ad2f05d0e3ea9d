//! Connections to the controller listeners of the cluster's other nodes.
//!
//! Messages are Kafka requests with API keys that Kafka does not use. So one listener serves tools and nodes. Other rooms know what a message means.

pub mod brokers;
pub mod leader;
pub mod link;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use std::io;
use std::sync::Arc;
use tokio::io::AsyncReadExt;

use crate::cluster::quorum::raft::network::{Ended, HoldFuture, QuorumTransport, TransportError, TransportFuture};
use crate::types::BrokerId;
use link::Links;

/// A message between members of the quorum, for [`crate::cluster::Cluster::answer`].
pub const QUORUM_KEY: i16 = 20_001;

/// A client's request that the quorum's leader must decide ([`leader::PassedOn`]).
pub const REQUEST_KEY: i16 = 20_002;

/// Carries the quorum's messages to other nodes.
pub struct PeerTransport(pub Arc<Links>);

impl QuorumTransport for PeerTransport {
    fn send<'a>(&'a self, node: BrokerId, address: &'a str, message: Bytes) -> TransportFuture<'a> {
        Box::pin(async move {
            let asked = self.0.ask(address, QUORUM_KEY, &message).await;
            asked.map_err(|error| unreachable(node, address, &error))
        })
    }

    fn hold<'a>(&'a self, node: BrokerId, address: &'a str, message: Bytes) -> HoldFuture<'a> {
        Box::pin(async move {
            let held = self.0.hold(address, QUORUM_KEY, &message).await;
            let (answer, mut stream) = held.map_err(|error| unreachable(node, address, &error))?;
            let ended: Ended = Box::pin(async move {
                // Nothing more arrives, except the end of the connection.
                let _ = stream.read(&mut [0]).await;
            });
            Ok((answer, ended))
        })
    }
}

fn unreachable(node: BrokerId, address: &str, error: &io::Error) -> TransportError {
    TransportError::Unreachable { node, address: address.to_owned(), what: error.to_string() }
}
