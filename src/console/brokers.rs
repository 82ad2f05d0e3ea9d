//! The cluster, its nodes and their disks. Without Describe on the cluster, only what Kafka's Metadata tells.

use kafka_protocol::messages::DescribeQuorumRequest;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

use super::findings::{About, Finding};
use super::history::{Rates, Series};
use super::nodes::{MissingNodes, Task};
use super::{Fault, Visit, access, address};
use crate::api::nodes::describe_quorum::CLUSTER_METADATA_TOPIC;
use crate::api::request::access::Resource;
use crate::api::request::advertised;
use crate::client::admin::topic_name;
use crate::security::acl::Operation::{Alter, AlterConfigs, Create, Describe, DescribeConfigs};
use crate::security::acl::ResourceType;
use crate::store::Health;
use crate::types::BrokerId;
use crate::types::blocking::may_block;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// A controller is down if the quorum's leader has not heard it for so long.
const SILENT_MS: i64 = 5000;
const QUORUM_PATIENCE: Duration = Duration::from_secs(2);

#[derive(Serialize)]
pub struct Cluster {
    cluster_id: Arc<str>,
    node_id: BrokerId,
    version: &'static str,
    bootstrap: String,
    now_ms: i64,
    has_acls: bool,
    has_connect: bool,
    may: Vec<String>,
}

pub async fn cluster(visit: &Visit) -> Result<Cluster, Fault> {
    let (broker, rights) = (visit.broker(), visit.access());
    let mut may = visit.may(Resource::Cluster, &[Describe, DescribeConfigs], &[Alter, AlterConfigs]);
    let creates = rights.shows(Create, Resource::Cluster) || rights.allows_any(Create, ResourceType::Topic);
    if creates && visit.console.is_writable() {
        may.push(access::word(&Create));
    }
    Ok(Cluster {
        cluster_id: Arc::clone(broker.cluster.image().cluster_id()),
        node_id: broker.id,
        version: VERSION,
        bootstrap: visit.bootstrap(),
        now_ms: broker.clock.wall_ms(),
        has_acls: broker.config().has_authorizer(),
        has_connect: super::connect::is_offered(visit),
        may,
    })
}

#[derive(Serialize, Deserialize)]
struct Disk {
    path: String,
    state: String,
    used_bytes: u64,
    free_bytes: Option<u64>,
    total_bytes: Option<u64>,
}

/// What a broker tells about itself.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Details {
    version: Option<String>,
    uptime_ms: Option<u64>,
    connections: Option<usize>,
    rates: Option<Rates>,
    disks: Vec<Disk>,
    pub findings: Vec<Finding>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct DescribeNode {}

impl Task for DescribeNode {
    const NAME: &'static str = "describe_node";
    /// With its history.
    type Answer = (Details, Vec<(String, Series)>);

    async fn run(self, visit: Visit) -> Result<Self::Answer, Fault> {
        if !visit.sees(Resource::Cluster) {
            return Ok(Default::default());
        }
        Ok(may_block(|| (details(&visit), visit.console.recorder.totals())))
    }
}

fn details(visit: &Visit) -> Details {
    let (broker, console, mut rates) = (visit.broker(), &visit.console, Rates::default());
    console.rates().into_values().for_each(|of_topic| rates += of_topic);
    let disks = broker.replicas.stores().iter().map(|store| {
        let state = match store.health() {
            Health::Writable => "writable",
            Health::LowSpace { .. } => "low_space",
            Health::ReadOnly { .. } if store.offline().is_some() => "offline",
            Health::ReadOnly { .. } => "read_only",
        };
        let (free_bytes, total_bytes) = store.space().ok().map(|space| (space.usable_bytes, space.total_bytes)).unzip();
        let path = store.path().display().to_string();
        Disk { path, state: state.to_owned(), used_bytes: store.used_bytes(), free_bytes, total_bytes }
    });
    Details {
        version: Some(VERSION.to_owned()),
        uptime_ms: Some(console.started.elapsed().as_millis() as u64),
        connections: Some(broker.connections.open().len()),
        rates: Some(rates),
        disks: disks.collect(),
        findings: console.status.node_findings().into_iter().map(|one| About::Node.found(broker.id, one)).collect(),
    }
}

#[derive(Default, Serialize)]
struct Node {
    node_id: BrokerId,
    state: &'static str,
    is_broker: bool,
    is_voter: bool,
    leads_quorum: bool,
    address: Option<String>,
    rack: Option<Arc<str>>,
    leaders: usize,
    replicas: usize,
    #[serde(flatten)]
    details: Details,
}

#[derive(Serialize)]
struct Moving {
    topic: Arc<str>,
    partition: i32,
    replicas: Vec<BrokerId>,
    adding: Vec<BrokerId>,
    removing: Vec<BrokerId>,
}

#[derive(Serialize)]
pub struct Brokers {
    brokers: Vec<Node>,
    moves: Vec<Moving>,
    missing_nodes: MissingNodes,
}

/// For each voter that is no broker, whether it is up. `None` without the right, or if the quorum's leader is silent.
pub(super) async fn controllers(visit: &Visit) -> Option<BTreeMap<BrokerId, bool>> {
    visit.sees(Resource::Cluster).then_some(())?;
    let log = TopicData::default().with_topic_name(topic_name(CLUSTER_METADATA_TOPIC));
    let request =
        DescribeQuorumRequest::default().with_topics(vec![log.with_partitions(vec![PartitionData::default()])]);
    let mut response = timeout(QUORUM_PATIENCE, visit.client.call(1, &request)).await.ok()?.ok()?;
    let (voters, image) = (response.topics.pop()?.partitions.pop()?.current_voters, visit.broker().cluster.image());
    // By the leader's clock.
    let lately_ms = voters.iter().map(|voter| voter.last_fetch_timestamp).max()?.saturating_sub(SILENT_MS);
    let others = voters.iter().filter(|voter| image.broker(voter.replica_id.0).is_none());
    Some(others.map(|voter| (voter.replica_id.0, voter.last_fetch_timestamp >= lately_ms)).collect())
}

pub async fn list(visit: &Visit) -> Result<Brokers, Fault> {
    let ((answers, missing_nodes), controllers) = tokio::join!(visit.ask_all(DescribeNode {}), controllers(visit));
    let mut answers: BTreeMap<_, _> = answers.into_iter().collect();
    let (broker, image) = (visit.broker(), visit.broker().cluster.image());
    let mut nodes = BTreeMap::new();
    for known in image.brokers() {
        let state = match () {
            () if known.fenced => "down",
            () if known.in_controlled_shutdown => "stopping",
            () if missing_nodes.is_silent(known.id) => "unknown",
            () => "up",
        };
        let node = Node {
            node_id: known.id,
            state,
            is_broker: true,
            address: advertised::registered_node(broker, &visit.context, known).map(|at| address(&at.host, at.port)),
            rack: known.rack.clone(),
            details: answers.remove(&known.id).unwrap_or_default().0,
            ..Node::default()
        };
        nodes.insert(known.id, node);
    }
    let quorum = broker.cluster.quorum_status();
    for (node_id, is_up) in controllers.unwrap_or_default() {
        let (state, address) = (if is_up { "up" } else { "down" }, broker.cluster.controller_address(node_id));
        nodes.entry(node_id).or_insert(Node { node_id, state, address, is_voter: true, ..Node::default() });
    }
    for node in nodes.values_mut().filter(|_| visit.sees(Resource::Cluster)) {
        node.is_voter |= quorum.voters.iter().any(|voter| voter.id == node.node_id);
        node.leads_quorum = node.node_id == quorum.leader_id;
    }
    let moves = may_block(|| count_replicas(visit, &mut nodes));
    Ok(Brokers { brokers: nodes.into_values().collect(), moves, missing_nodes })
}

/// Returns the partitions that move.
fn count_replicas(visit: &Visit, nodes: &mut BTreeMap<BrokerId, Node>) -> Vec<Moving> {
    let (image, mut moves) = (visit.broker().cluster.image(), Vec::new());
    for topic in image.topics().filter(|topic| visit.sees(Resource::Topic(&topic.name))) {
        for (state, partition) in topic.partitions.iter().zip(0..) {
            for id in &state.replicas {
                let Some(node) = nodes.get_mut(id) else { continue };
                node.replicas += 1;
                node.leaders += usize::from(state.leader == *id);
            }
            let Some(rare) = &state.rare else { continue };
            let (adding, removing) = (rare.adding_replicas.to_vec(), rare.removing_replicas.to_vec());
            if !adding.is_empty() || !removing.is_empty() {
                let (topic, replicas) = (Arc::clone(&topic.name), state.replicas.to_vec());
                moves.push(Moving { topic, partition, replicas, adding, removing });
            }
        }
    }
    moves
}
