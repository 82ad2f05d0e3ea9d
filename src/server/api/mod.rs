//! The meaning of each Kafka API. Each has one file with `pub async fn handle(&Arc<Broker>, &RequestContext, XRequest)
//! -> XResponse`, and one row in `table`.
//!
//! Does not use sockets, RocksDB or record files directly. `error_code` maps errors to Kafka's codes.

pub mod api_versions;
pub mod configs;
pub mod dispatch;
mod envelope;
pub mod find_coordinator;
pub mod groups;
pub mod health_checks;
pub mod local_client;
pub mod nodes;
pub mod records;
pub mod request;
pub mod share_groups;
pub mod subject_rights;
pub mod table;
pub mod telemetry;
pub mod topics;
pub mod transactions;
pub mod users;

use arc_swap::ArcSwap;
use groups::streams_topics::StreamsTopics;
use records::fetch::FollowerSessions;
use request::client_software::SoftwareCounts;
use request::connections::Connections;
use request::context::{Connection, Scope};
use request::fetch_session::FetchSessions;
use request::old_clients::OldClients;
use request::producer_churn::ProducerChurn;
use request::quotas::ClientQuotas;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use telemetry::client_metrics::ClientMetrics;
use uuid::Uuid;

use crate::archive::Keeper;
use crate::cluster::Cluster;
use crate::config::BrokerConfig;
use crate::config::key::Value;
use crate::group::GroupCoordinator;
use crate::metrics::Registry;
use crate::peers::leader::LeaderChannel;
use crate::registry::SchemaRegistry;
use crate::replica::ReplicaManager;
use crate::security::authorizer::Authorizer;
use crate::security::delegation_token::TokenSecret;
use crate::share::groups::ShareGroups;
use crate::share::sessions::ShareSessions;
use crate::transaction::TransactionCoordinator;
use crate::types::BrokerId;
use crate::types::budget::Budget;
use crate::types::limits::{DECOMPRESSED_BATCH_MAX_BYTES, SEARCH_MEMORY_BYTES};
use crate::types::log_levels::Loggers;
use crate::types::time::SharedClock;

/// What all handlers share. Created by `node`.
pub struct Broker {
    /// `node.id`.
    pub id: BrokerId,
    config: Arc<ArcSwap<BrokerConfig>>,
    pub clock: SharedClock,
    pub cluster: Arc<Cluster>,
    /// For what only the quorum's leader decides.
    pub quorum_leader: Arc<LeaderChannel>,
    pub replicas: Arc<ReplicaManager>,
    pub groups: Arc<GroupCoordinator>,
    pub share_groups: Arc<ShareGroups>,
    pub transactions: Arc<TransactionCoordinator>,
    pub schemas: Arc<SchemaRegistry>,
    pub metrics: Arc<Registry>,
    pub fetch_sessions: FetchSessions,
    pub follower_sessions: FollowerSessions,
    pub share_sessions: ShareSessions,
    pub streams_topics: StreamsTopics,
    pub connections: Connections,
    pub quotas: Arc<ClientQuotas>,
    /// For records that are sent to consumers (`ottla.store.read.memory.bytes`).
    pub read_memory: Budget,
    /// For records that are converted for old consumers. Separate, because their fetches hold `read_memory` meanwhile.
    pub conversion_memory: Budget,
    /// For decompressed batches, until the store has the result.
    pub open_memory: Budget,
    /// For runs that are searched for a timestamp or a retried batch. Separate from `read_memory`, which slow consumers may hold for a
    /// long time.
    pub search_memory: Budget,
    pub retries: records::retries::Retries,
    /// Controls the log levels of the process.
    pub loggers: Arc<dyn Loggers>,
    pub client_software: Arc<SoftwareCounts>,
    pub old_clients: OldClients,
    pub producer_churn: ProducerChurn,
    pub client_metrics: ClientMetrics,
    /// The address of each listener by name. It differs from the configuration if a port is 0.
    pub bound: HashMap<Arc<str>, SocketAddr>,
    /// The id of the directory that contains the quorum's log (KIP-853).
    pub quorum_directory_id: Uuid,
    pub services: nodes::calls::Services,
    /// `None` if the node has no bucket.
    pub keeper: Option<Arc<Keeper>>,
    controller_listeners: Vec<String>,
    /// `None` if everybody may do everything.
    authorizer: Option<Authorizer>,
    early_nodes: request::early_nodes::EarlyNodes,
    /// The listeners with SASL, by name.
    logins: HashMap<Arc<str>, Arc<request::login::Rules>>,
    /// `None` if there are no delegation tokens.
    token_secret: Option<TokenSecret>,
    pub key_stores: Arc<dyn configs::config_resource::KeyStores>,
}

/// The arguments of [`Broker::new`].
pub struct BrokerParts {
    /// Replaced as a whole when dynamic configuration changes. Shared with others that read the current values.
    pub config: Arc<ArcSwap<BrokerConfig>>,
    pub clock: SharedClock,
    pub quorum_leader: Arc<LeaderChannel>,
    pub replicas: Arc<ReplicaManager>,
    pub share_groups: Arc<ShareGroups>,
    pub transactions: Arc<TransactionCoordinator>,
    pub schemas: Arc<SchemaRegistry>,
    pub metrics: Arc<Registry>,
    pub loggers: Arc<dyn Loggers>,
    pub bound: HashMap<Arc<str>, SocketAddr>,
    pub quorum_directory_id: Uuid,
    /// The listeners with SASL, by name.
    pub logins: HashMap<Arc<str>, Arc<request::login::Rules>>,
    pub key_stores: Arc<dyn configs::config_resource::KeyStores>,
}

impl Broker {
    /// See [`Cluster::record_time_ms`].
    #[inline]
    pub fn record_time_ms(&self) -> i64 {
        self.cluster.record_time_ms(self.clock.wall_ms())
    }

    pub fn new(parts: BrokerParts) -> Self {
        let BrokerParts {
            config,
            clock,
            quorum_leader,
            replicas,
            share_groups,
            transactions,
            schemas,
            metrics,
            loggers,
            bound,
            quorum_directory_id,
            logins,
            key_stores,
        } = parts;
        let started_with = config.load_full();
        let authorizer = Authorizer::new(&started_with);
        let secret = started_with.value("delegation.token.secret.key").and_then(Value::to_text);
        let token_secret = secret.filter(|secret| !secret.is_empty()).map(|secret| TokenSecret::new(&secret));
        let slots = usize::try_from(started_with.max_incremental_fetch_session_cache_slots).unwrap_or(0);
        let (id, fetch_sessions) = (started_with.node_id, FetchSessions::new(slots));
        let most_share_sessions = usize::try_from(started_with.group_share_max_share_sessions).unwrap_or(0);
        let read_bytes = usize::try_from(started_with.read_memory_bytes()).unwrap_or(0);
        let controller_listeners =
            started_with.listeners.controller.iter().map(|listener| listener.name.clone()).collect();
        let keeper = replicas.bucket().map(|bucket| {
            Keeper::new(Arc::clone(&quorum_leader.cluster), Arc::clone(bucket), Arc::clone(&config), &metrics)
        });

        Self {
            id,
            config,
            clock,
            cluster: Arc::clone(&quorum_leader.cluster),
            quorum_leader,
            replicas,
            groups: Arc::clone(&share_groups.groups),
            share_groups,
            transactions,
            schemas,
            metrics,
            fetch_sessions,
            follower_sessions: FollowerSessions::default(),
            share_sessions: ShareSessions::new(most_share_sessions),
            streams_topics: StreamsTopics::default(),
            connections: Connections::default(),
            quotas: Arc::new(ClientQuotas::new(&started_with)),
            read_memory: Budget::new(read_bytes),
            conversion_memory: Budget::new(read_bytes / 2),
            open_memory: Budget::new(DECOMPRESSED_BATCH_MAX_BYTES),
            search_memory: Budget::new(SEARCH_MEMORY_BYTES),
            retries: records::retries::Retries::default(),
            loggers,
            client_software: Arc::default(),
            old_clients: OldClients::default(),
            producer_churn: ProducerChurn::default(),
            client_metrics: ClientMetrics::default(),
            bound,
            quorum_directory_id,
            services: nodes::calls::Services::default(),
            keeper,
            controller_listeners,
            authorizer,
            early_nodes: request::early_nodes::EarlyNodes::default(),
            logins,
            token_secret,
            key_stores,
        }
    }

    /// The current configuration. Dynamic changes replace it as a whole.
    pub fn config(&self) -> Arc<BrokerConfig> {
        self.config.load_full()
    }

    /// For tasks that read the current values without the broker.
    pub fn shared_config(&self) -> Arc<ArcSwap<BrokerConfig>> {
        Arc::clone(&self.config)
    }

    pub fn set_config(&self, config: Arc<BrokerConfig>) {
        self.config.store(config);
    }

    /// Whether the connection's listener is for clients or for controllers.
    pub fn scope(&self, connection: &Connection) -> Scope {
        let is_controllers = self.controller_listeners.iter().any(|name| **name == *connection.listener);
        if is_controllers { Scope::Controller } else { Scope::Broker }
    }
}
