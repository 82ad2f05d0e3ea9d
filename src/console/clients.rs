//! The clients of all brokers: what they write, and why they wait. Like `/why`, it needs Describe on the cluster.

use serde::{Deserialize, Serialize};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::findings::{About, Finding, Level};
use super::list::{Column, Listing, columns};
use super::nodes::{MissingNodes, Task};
use super::{Fault, Visit};
use crate::api::request::access::Resource;
use crate::api::request::context::{Connection, Scope, api_name};
use crate::security::acl::Operation;
use crate::security::principal::Principal;
use crate::status::cluster::is_this_machine;
use crate::status::why::WhyAsked;
use crate::types::BrokerId;
use crate::types::blocking::may_block;

/// A client counts as a topic's producer for so long after its last write.
const WROTE_LATELY_MS: u64 = 300_000;

#[derive(Clone, Serialize, Deserialize)]
pub struct Write {
    pub topic: Arc<str>,
    records_per_second: f64,
    pub bytes_per_second: f64,
    idle_ms: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Client {
    pub client_id: Arc<str>,
    /// Empty if it is hidden, as is `user`.
    host: String,
    user: String,
    software: Option<String>,
    nodes: BTreeSet<BrokerId>,
    pub connections: usize,
    requests: u64,
    last_request: Option<String>,
    idle_ms: u64,
    groups: BTreeSet<Arc<str>>,
    pub writes: Vec<Write>,
    pub findings: Vec<Finding>,
    pub stuck: bool,
}

const COLUMNS: &[Column<Client>] = columns!(client_id, host, user, software, connections, requests, idle_ms);

impl Client {
    /// `None` before its first request.
    fn of(visit: &Visit, connection: &Connection, is_open: bool) -> Option<Self> {
        let activity = &connection.activity;
        let last = activity.recent().into_iter().next()?;
        let mut writes = activity.writes();
        writes.retain(|one| one.idle_ms < WROTE_LATELY_MS && visit.sees(Resource::Topic(&one.topic)));
        let writes = writes.into_iter().map(|one| Write {
            topic: one.topic,
            records_per_second: one.records_per_second,
            bytes_per_second: one.bytes_per_second,
            idle_ms: one.idle_ms,
        });
        let group = activity.membership().map(|member| member.group_id);
        Some(Self {
            client_id: activity.client_id(),
            host: connection.client_address.ip().to_canonical().to_string(),
            user: connection.principal().to_string(),
            software: connection.software().map(|software| format!("{} {}", software.name, software.version)),
            nodes: BTreeSet::from([visit.broker().id]),
            connections: usize::from(is_open),
            requests: activity.requests(),
            last_request: Some(api_name(last.api_key)),
            idle_ms: last.ago.as_millis() as u64,
            groups: group.filter(|group| is_open && visit.sees(Resource::Group(group))).into_iter().collect(),
            writes: writes.collect(),
            findings: Vec::new(),
            stuck: false,
        })
    }

    fn add(&mut self, other: Self) {
        self.software = self.software.take().or(other.software);
        self.nodes.extend(other.nodes);
        self.connections += other.connections;
        self.requests += other.requests;
        if other.idle_ms < self.idle_ms {
            (self.idle_ms, self.last_request) = (other.idle_ms, other.last_request);
        }
        self.groups.extend(other.groups);
        for write in other.writes {
            match self.writes.iter_mut().find(|known| known.topic == write.topic) {
                Some(known) => {
                    known.records_per_second += write.records_per_second;
                    known.bytes_per_second += write.bytes_per_second;
                    known.idle_ms = known.idle_ms.min(write.idle_ms);
                }
                None => self.writes.push(write),
            }
        }
        self.findings.extend(other.findings);
        self.stuck |= other.stuck;
    }

    /// Leaves what the picture of the flow needs.
    fn hide_identity(&mut self) {
        (self.host, self.user, self.software) = (String::new(), String::new(), None);
        // These name the addresses of other listeners, or can name users.
        self.findings.retain(|one| !matches!(&*one.said.what, "advertised_address_unreachable" | "refused"));
        self.stuck &= self.findings.iter().any(|one| one.level != Level::Info);
    }

    /// Brokers talk to each other under these names.
    fn is_node(&self) -> bool {
        let rest = ["broker-", "node-"].iter().find_map(|start| self.client_id.strip_prefix(start));
        let id = rest.and_then(|rest| rest.split('-').next());
        id.is_some_and(|id| id.parse::<BrokerId>().is_ok()) && self.writes.is_empty() && self.groups.is_empty()
    }
}

/// The caller's host, if it is another machine and the caller has not logged in. Kafka's APIs would not tell such a
/// caller who the clients on other hosts are, or who has failed to log in.
fn stranger(visit: &Visit) -> Option<IpAddr> {
    let connection = &visit.context.connection;
    let host = connection.client_address.ip().to_canonical();
    (connection.principal() == Principal::anonymous() && !is_this_machine(host)).then_some(host)
}

fn merge(parts: impl IntoIterator<Item = Client>) -> Vec<Client> {
    let mut clients: BTreeMap<_, Client> = BTreeMap::new();
    for part in parts {
        match clients.entry((Arc::clone(&part.client_id), part.host.clone(), part.user.clone())) {
            Entry::Occupied(known) => known.into_mut().add(part),
            Entry::Vacant(place) => _ = place.insert(part),
        }
    }
    clients.into_values().collect()
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListClients {}

#[derive(Serialize, Deserialize)]
pub(super) struct Connected {
    clients: Vec<Client>,
    closed: Vec<Finding>,
}

impl Task for ListClients {
    const NAME: &'static str = "list_clients";
    type Answer = Connected;

    async fn run(self, visit: Visit) -> Result<Connected, Fault> {
        visit.require(Operation::Describe, Resource::Cluster)?;
        let (broker, mut why) = (visit.broker(), visit.console.status.why(WhyAsked::default()).await?);
        if let Some(host) = stranger(&visit) {
            why.closed.retain(|one| one.address.parse().is_ok_and(|from: SocketAddr| from.ip().to_canonical() == host));
        }
        may_block(|| {
            let open = broker.connections.open().into_iter().map(|one| (one, true));
            let all = open.chain(broker.connections.closed_lately().into_iter().map(|one| (one.connection, false)));
            let all = all.filter(|(one, _)| broker.scope(one) == Scope::Broker);
            let mut clients = merge(all.filter_map(|(one, is_open)| Client::of(&visit, &one, is_open)));
            let said =
                why.clients.into_iter().map(|one| ((one.client_id, one.host.to_canonical().to_string()), one.findings));
            let said: HashMap<_, _> = said.collect();
            for client in &mut clients {
                let findings = said.get(&(Arc::clone(&client.client_id), client.host.clone())).into_iter().flatten();
                client.findings = findings.map(|one| About::Client.found(&client.client_id, one.clone())).collect();
                client.stuck = client.connections > 0 && client.findings.iter().any(|one| one.level != Level::Info);
            }
            clients.retain(|one| !one.is_node() && one.connections + one.writes.len() + one.findings.len() > 0);
            let closed = why.closed.into_iter().map(|one| {
                let name = if one.client_id.is_empty() { one.address } else { one.client_id.to_string() };
                About::Client.found(name, one.finding)
            });
            Ok(Connected { clients, closed: closed.collect() })
        })
    }
}

#[derive(Default, Serialize)]
pub struct Clients {
    total: usize,
    pub(super) clients: Vec<Client>,
    closed: Vec<Finding>,
    pub(super) missing_nodes: MissingNodes,
}

/// Those that are stuck come first. Empty without the right.
pub(super) async fn all(visit: &Visit) -> Clients {
    if !visit.sees(Resource::Cluster) {
        return Clients::default();
    }
    let (answers, missing_nodes) = visit.ask_all(ListClients {}).await;
    let (parts, closed): (Vec<_>, Vec<_>) = answers.into_iter().map(|(_, one)| (one.clients, one.closed)).unzip();
    let mut clients = may_block(|| {
        let mut parts: Vec<Client> = parts.into_iter().flatten().collect();
        if let Some(host) = stranger(visit).map(|host| host.to_string()) {
            parts.iter_mut().filter(|one| one.host != host).for_each(Client::hide_identity);
        }
        merge(parts)
    });
    clients.sort_by_key(|client| !client.stuck);
    Clients { total: clients.len(), clients, closed: closed.concat(), missing_nodes }
}

pub async fn list(visit: &Visit, listing: Listing) -> Result<Clients, Fault> {
    visit.require(Operation::Describe, Resource::Cluster)?;
    let mut all = all(visit).await;
    may_block(|| {
        all.clients.retain(|one| listing.matches(&format!("{} {} {}", one.client_id, one.host, one.user)));
        Ok(Clients { total: all.clients.len(), clients: listing.page(all.clients, COLUMNS)?, ..all })
    })
}
