//! Which address each broker has for a client.
//!
//! A listener with `advertised.listeners` uses that address. Without it, each connection gets the address that it
//! connected to, so a container and its host can both connect. Apache Kafka does not do this.

use std::sync::Arc;
use std::time::Duration;

use super::context::{Connection, RequestContext};
use crate::api::Broker;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::BrokerState;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

/// A broker as a client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: BrokerId,
    pub host: Arc<str>,
    pub port: i32,
    pub rack: Option<Arc<str>>,
}

/// librdkafka 2.16 forgets a partition's new leader if the same answer leaves out the old one. Then it writes nothing to that
/// partition until something else makes it ask again. So it hears of a broker's end later.
const DEPARTED_STAY_FOR: Duration = Duration::from_secs(10);

/// The brokers that are not fenced (a broker in controlled shutdown is not) and have the listener through which the
/// request came.
pub fn nodes(broker: &Broker, context: &RequestContext) -> Vec<Node> {
    let image = broker.cluster.image();
    let is_patient = context.connection.is_librdkafka();
    let stays = |known: &BrokerState| is_patient && broker.cluster.has_departed_within(known.id, DEPARTED_STAY_FOR);
    let shown = image.brokers().filter(|known| !known.fenced || stays(known));
    shown.filter_map(|known| registered_node(broker, context, known)).collect()
}

/// A broker's address, even if it is fenced, if it has the listener through which the request came.
pub fn registered_node(broker: &Broker, context: &RequestContext, known: &BrokerState) -> Option<Node> {
    let endpoint = known.endpoints.iter().find(|endpoint| endpoint.name == context.connection.listener)?;
    let (host, port) = if known.id == broker.id {
        own_address(broker, &context.connection, &context.connection.listener)
    } else {
        (Arc::clone(&endpoint.host), i32::from(endpoint.port))
    };
    Some(Node { id: known.id, host, port, rack: known.rack.clone() })
}

/// The leader of a partition and its epoch (-1: unknown), for a client that has asked another broker (KIP-951).
pub fn leader(image: &MetadataImage, id: &TopicIdPartition) -> (BrokerId, LeaderEpoch) {
    image.partition(id).map_or((-1, -1), |state| (state.leader, state.leader_epoch))
}

/// The address of one broker, if it is not fenced and has the listener.
pub fn node(broker: &Broker, context: &RequestContext, id: BrokerId) -> Option<Node> {
    nodes(broker, context).into_iter().find(|node| node.id == id)
}

/// The address of a controller's listener. For other nodes it comes from `controller.quorum.voters`, or else from the quorum.
pub fn controller(broker: &Broker, context: &RequestContext, listener: &str, id: BrokerId) -> Option<Node> {
    let config = broker.config();
    let (host, port) = if id == broker.id {
        config.listeners.controller.iter().find(|own| own.name == listener)?;
        own_address(broker, &context.connection, listener)
    } else {
        if config.listeners.controller_names.first()? != listener {
            return None;
        }
        match config.voters.iter().find(|voter| voter.id == id) {
            Some(voter) => (Arc::from(voter.address.host.as_str()), i32::from(voter.address.port)),
            None => {
                let address = broker.cluster.controller_address(id)?;
                let (host, port) = address.rsplit_once(':')?;
                (Arc::from(host.trim_matches(['[', ']'])), port.parse().ok()?)
            }
        }
    };
    Some(Node { id, host, port, rack: None })
}

/// The address of one of this node's own listeners.
pub fn own_address(broker: &Broker, connection: &Connection, listener: &str) -> (Arc<str>, i32) {
    let config = broker.config();
    let bound = broker.bound.get(listener).map_or(0, std::net::SocketAddr::port);
    match config.listeners.get(listener).and_then(|listener| listener.advertised.as_ref()) {
        Some(advertised) => {
            let port = if advertised.port == 0 { bound } else { advertised.port };
            (Arc::from(advertised.host.as_str()), i32::from(port))
        }
        None => {
            let reached = connection.local_address;
            let port = if *connection.listener == *listener { reached.port() } else { bound };
            // An IPv4 client of a dual-stack listener needs the plain IPv4 address, not the mapped one.
            (Arc::from(reached.ip().to_canonical().to_string()), i32::from(port))
        }
    }
}
