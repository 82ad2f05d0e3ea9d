//! What the console shows and changes, for the whole cluster and with its user's rights. It knows no HTTP.
//!
//! ```text
//! web/console -> a view, a search or a change -> nodes.rs -> a `Task` on each broker that has a part of it
//! ```
//!
//! Views read the broker's state, and ask the ACLs about every name. Changes go through the handlers of Kafka's APIs.
//! `web/console/openapi.json` describes the types that are sent to users.

use ottla_base::{client, config, metrics, protocol, security, types};
use ottla_coordinators::group;
use ottla_registry as registry;
use ottla_replication::{bucket, cluster, log, peers, replica};
use ottla_schema as schema;
use ottla_server::{api, status};
use ottla_store as store;

pub mod access;
pub mod balance;
pub mod brokers;
pub mod changes;
pub mod clients;
pub mod configs;
pub mod connect;
mod fault;
mod findings;
pub mod groups;
mod history;
pub mod list;
mod members;
mod nodes;
pub mod overview;
mod proto_files;
mod schemas;
pub mod search;
pub mod topics;
pub mod transactions;

pub use fault::{Fault, FaultKind};

use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{Mutex, Semaphore};

use crate::api::Broker;
use crate::api::local_client::LocalClient;
use crate::api::request::access::{Access, Resource};
use crate::api::request::advertised::own_address;
use crate::api::request::context::RequestContext;
use crate::cluster::Topic;
use crate::config::ConsoleMode;
use crate::peers::brokers::Brokers;
use crate::security::acl::Operation;
use crate::status::Status;
use crate::status::why::counted;
use crate::types::budget::Budget;
use history::Recorder;

/// Requests that are answered at a time. Others wait.
const MAX_REQUESTS: usize = 64;
/// Slices of searches that read at a time, and downloads that are made at a time.
const MAX_READERS: usize = 2;
const RESPONSE_MEMORY_BYTES: usize = 256 * 1024 * 1024;

/// The console of one broker.
pub struct Console {
    pub requests: Semaphore,
    /// For large responses, until they are sent.
    pub response_memory: Budget,
    status: Arc<Status>,
    broker: Arc<Broker>,
    brokers: Brokers,
    recorder: Recorder,
    proto_files: proto_files::ProtoFiles,
    readers: Arc<Semaphore>,
    pace: search::Pace,
    downloads: Semaphore,
    /// Held for a slice of dead letters.
    sending_back: Mutex<()>,
    started: Instant,
}

impl Console {
    /// `None` if it is off, or if the node is no broker. Run [`Self::record_history`] next.
    pub fn new(status: &Arc<Status>, broker: &Arc<Broker>) -> Option<Arc<Self>> {
        if !status.config.is_broker() || status.config.console() == ConsoleMode::Off {
            return None;
        }
        let console = Arc::new(Self {
            requests: Semaphore::new(MAX_REQUESTS),
            response_memory: Budget::new(RESPONSE_MEMORY_BYTES),
            status: Arc::clone(status),
            broker: Arc::clone(broker),
            brokers: Brokers::new(&broker.quorum_leader, broker.id, &status.config.listeners.inter_broker),
            recorder: Recorder::new(),
            proto_files: proto_files::ProtoFiles::new(&status.config),
            readers: Arc::new(Semaphore::new(MAX_READERS)),
            pace: search::Pace::default(),
            downloads: Semaphore::new(MAX_READERS),
            sending_back: Mutex::new(()),
            started: Instant::now(),
        });
        console.answer_brokers();
        Some(console)
    }

    pub fn visit(self: &Arc<Self>, client: LocalClient) -> Visit {
        Visit { console: Arc::clone(self), context: client.context(), client }
    }

    fn is_writable(&self) -> bool {
        self.status.config.console() == ConsoleMode::Write
    }
}

/// One request of one user.
#[derive(Clone)]
pub struct Visit {
    pub console: Arc<Console>,
    client: LocalClient,
    context: RequestContext,
}

impl Visit {
    fn broker(&self) -> &Arc<Broker> {
        &self.console.broker
    }

    fn access(&self) -> Access<'_> {
        Access::of(self.broker(), &self.context)
    }

    /// Whether the user may know of something that the request has not named.
    fn sees(&self, resource: Resource<'_>) -> bool {
        self.access().shows(Operation::Describe, resource)
    }

    /// The audit log has the decision.
    fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Fault> {
        if self.client.allows(operation, resource) {
            return Ok(());
        }
        let what = match resource {
            Resource::Topic(name) => format!("topic {name}"),
            Resource::Group(name) => format!("group {name}"),
            Resource::Cluster => "the cluster".to_owned(),
            other => format!("{other:?}"),
        };
        let user = self.context.connection.principal();
        Err(FaultKind::Forbidden.because(format!("{user} needs the right {operation:?} on {what}")))
    }

    /// Checks the right first, so that a forbidden topic and a missing one look alike.
    fn topic(&self, operation: Operation, name: &str) -> Result<Arc<Topic>, Fault> {
        self.require(operation, Resource::Topic(name))?;
        let topic = self.broker().cluster.image().topic(name).cloned();
        topic.ok_or_else(|| FaultKind::NotFound.because(format!("there is no topic {name}")))
    }

    /// The names of those operations that the user can do here.
    fn may(&self, resource: Resource<'_>, reads: &[Operation], changes: &[Operation]) -> Vec<String> {
        let offered = reads.iter().chain(changes.iter().filter(|_| self.console.is_writable()));
        offered.filter(|operation| self.access().shows(**operation, resource)).map(access::word).collect()
    }

    /// The advertised address of the listener that was asked.
    fn bootstrap(&self) -> String {
        let connection = &self.context.connection;
        let (host, port) = own_address(self.broker(), connection, &connection.listener);
        address(&host, port)
    }
}

fn address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
