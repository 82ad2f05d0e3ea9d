//! The quorum's leader answers the requests that other nodes have passed on to it, as with Kafka's Envelope (KIP-590).

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use super::Broker;
use super::request::context::{Connection, FirstStage, Reply, RequestContext, Scope};
use super::table;
use crate::cluster::metadata::format::{FormatError, encode};
use crate::peers::leader::{Decided, PassedOn, Sender};
use crate::protocol::header;
use crate::types::budget::Reservation;
use crate::types::piece::Piece;

/// A request that another node of the cluster has passed on, and who has sent it.
pub struct Envelope(Result<(PassedOn, Sender), FormatError>);

impl Envelope {
    pub fn open(message: &[u8]) -> Self {
        Self(PassedOn::decode(message))
    }

    /// See [`table::ApiRow::needs_client`]. The other node closes its connection when the client has left.
    pub fn needs_client(&self) -> bool {
        self.0.as_ref().is_ok_and(|(passed, _)| table::needs_client_at_leader(passed.api_key))
    }

    pub async fn answer(self, broker: &Arc<Broker>, connection: &Connection, memory: Arc<Reservation>) -> Bytes {
        let decided = match self.0 {
            Ok((passed, sender)) => decide(broker, connection, passed, sender, memory).await,
            Err(error) => Decided::Failed(error.to_string()),
        };
        encode(&decided).map_or_else(
            |error| {
                tracing::error!(%error, "an answer to another node cannot be encoded");
                Bytes::new()
            },
            Bytes::from,
        )
    }
}

async fn decide(
    broker: &Arc<Broker>,
    connection: &Connection,
    passed: PassedOn,
    Sender { principal, authorizer }: Sender,
    memory: Arc<Reservation>,
) -> Decided {
    let own = broker.cluster.image().cluster_id().clone();
    if passed.cluster_id != own {
        return Decided::Failed(format!("it is of cluster {own}, not of {}", passed.cluster_id));
    }
    // A new leader must not refuse a client only because it does not know the newest ACLs yet.
    let needs_acls = broker.authorizer.is_some() || authorizer.is_some();
    if !broker.cluster.is_leader() || (needs_acls && !broker.cluster.has_caught_up()) {
        return Decided::NotHere;
    }
    let (api_key, api_version) = (passed.api_key, passed.api_version);
    let row =
        table::find(api_key, Scope::Node).filter(|row| (row.min_version..=row.max_version).contains(&api_version));
    let Some(row) = row else {
        return Decided::Failed(format!("it does not decide about API {api_key} in version {api_version}"));
    };
    let nobody = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 0);
    let client = passed.client.unwrap_or(nobody);
    let context = RequestContext {
        connection: Arc::new(connection.of_remote_client(client, authorizer)),
        api_key,
        api_version,
        correlation_id: 0,
        client_id: passed.client_id,
        principal: principal.map(Arc::new),
        scope: Scope::Node,
        memory: Some(memory),
        first_stage: FirstStage::default(),
        work: None,
    };
    match (row.handler)(Arc::clone(broker), context, BytesMut::from(&passed.body[..])).await {
        Ok(Some(reply)) if reply.errors.iter().any(|(code, _)| code == ResponseError::NotController.code()) => {
            Decided::NotHere
        }
        Ok(reply) => match body(reply.unwrap_or_default(), api_key, api_version) {
            Some(body) => Decided::Done { offset: broker.cluster.image().offset(), body },
            None => Decided::Failed("its answer cannot be passed back".to_owned()),
        },
        Err(reason) => Decided::Failed(reason.to_string()),
    }
}

/// What follows the reply's header.
fn body(reply: Reply, api_key: i16, api_version: i16) -> Option<Vec<u8>> {
    let header_size = header::response_size(api_key, api_version);
    let mut body = Vec::with_capacity(reply.len());
    for piece in reply.pieces {
        match piece {
            Piece::Memory(bytes) => body.extend_from_slice(&bytes),
            Piece::File(_) => return None,
        }
    }
    (body.len() >= header_size).then(|| body.split_off(header_size))
}
