//! Starts and stops a node in the right order. Only this module connects the events of one module to another.
//!
//! ```text
//! start:  Kafka's folders adopted -> directories -> ports, HTTP -> store and quorum -> replicas follow the image -> broker registered -> declared topics made -> listeners accept -> ready
//! stop:   not ready -> listeners drain -> coordinators -> replicas -> store closed -> quorum closed
//! ```

mod adoption;
mod backups;
mod bootstrap;
mod bucket;
mod channel_security;
mod clock_note;
mod controllers_note;
mod coordinators;
pub(crate) mod disk_budget;
mod follow;
mod forgotten_brokers;
mod forgotten_replicas;
mod generation;
mod health_checks;
mod http;
mod inherited_retention;
pub mod last_run;
mod leftover_retention;
mod log_dirs;
mod logging;
mod lost_tails;
mod membership;
mod metadata_notes;
mod min_in_sync;
mod overrules;
mod producer_limit;
mod quorum_note;
pub mod rehearsal;
mod retention_note;
mod rewinds;
mod scrubber;
#[cfg(test)]
mod share_tests;
mod shorter_retention;
mod signals;
mod stalls;
mod started;
mod stays_closed;
mod stored_access;
mod systemd;
mod tasks;
mod upkeep;

use arc_swap::ArcSwap;
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thiserror::Error;
use tracing::{error, info, warn};

use crate::adopt::meeting::{Met, Presence};
use crate::adopt::{AdoptError, Adopted};
use crate::api::dispatch::Dispatcher;
use crate::api::local_client::LocalClients;
use crate::api::{Broker, BrokerParts};
use crate::archive::Archiver;
use crate::bucket::Bucket;
use crate::cluster::quorum::storage::QuorumStoreError;
use crate::cluster::{Cluster, ClusterError, ClusterMetrics};
use crate::config::listener::{Listener, Listeners};
use crate::config::meta_properties::{self, MetaError};
use crate::config::{BrokerConfig, ConfigError, DeclaredTopic};
use crate::coordinator::replica_log::ReplicaLog;
use crate::metrics::Registry;
use crate::net::listener::{NetError, RunningServer, Server};
use crate::net::settings::{Counted, Endpoint, NetSettings};
use crate::peers::brokers::Brokers;
use crate::peers::leader::LeaderChannel;
use crate::peers::link::Links;
use crate::registry::SchemaRegistry;
use crate::replica::compactor::Compactor;
use crate::replica::leaders::RegisteredLeaders;
use crate::replica::manager::ReplicaOptions;
use crate::replica::replicator::{Replicator, ReplicatorOptions};
use crate::status::Status;
use crate::status::gauges::{self, Workers};
use crate::status::progress::Step;
use crate::store::disk::OpenError;
use crate::store::telemetry::StoreMetrics;
use crate::store::{RecordStore, StoreError};
use crate::types::SystemClock;
use crate::types::blocking::may_block;
use crate::types::budget::Budget;
use crate::types::limits::LOAD_MEMORY_BYTES;
use crate::types::log_levels::Loggers;
use crate::types::time::SharedClock;
use crate::types::topic_name::{GROUP_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC};
use crate::types::vital::{ExitOnPanic, start_runtime, vital};
use crate::web;
use channel_security::{ChannelSecurity, ChannelSecurityError};
use follow::Follower;
use log_dirs::Unusable;
use logging::LogLevelsError;
use membership::Identity;
use signals::{ExitDeadline, Signals};
use tasks::Tasks;

/// How long requests in progress may take when the node stops.
const DRAIN_BOUND: Duration = Duration::from_millis(300);

/// How long other nodes' requests may take when the node stops.
const LAST_ANSWERS_BOUND: Duration = Duration::from_millis(50);

/// There is one worker thread per core, up to this number.
const MAX_WORKER_THREADS: usize = 16;

#[derive(Debug, Error)]
pub enum NodeError {
    #[error("cannot use {path}, of log.dirs or metadata.log.dir: {source}{}", meta_properties::hint(source))]
    Directory { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    LogLevels(#[from] LogLevelsError),
    #[error(transparent)]
    Meta(#[from] MetaError),
    #[error(transparent)]
    Adopt(#[from] AdoptError),
    #[error(transparent)]
    Door(#[from] ChannelSecurityError),
    #[error(transparent)]
    Net(#[from] NetError),
    #[error(transparent)]
    OpenStore(#[from] OpenError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Quorum(#[from] QuorumStoreError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(
        "a cluster of several nodes needs one cluster id: give all of them the same CLUSTER_ID (`ottla storage random-uuid` makes one)"
    )]
    NoClusterId,
    #[error(transparent)]
    Declaration(#[from] bootstrap::DeclarationError),
    #[error("{0}")]
    Bucket(String),
    #[error("cannot register this broker: {0}")]
    Registration(String),
    #[error(
        "cannot listen on metrics.address {address}: {source}; choose another address, or set an empty one to turn HTTP off"
    )]
    MetricsAddress { address: String, source: io::Error },
    #[error(
        "metrics.address: port {port} is taken by another process, so {address} cannot be opened (another broker on this machine?); stop that process, choose another port, or set an empty metrics.address"
    )]
    MetricsPort { port: u16, address: String },
    #[error("cannot listen on ottla.registry.address: {0}; choose another address, or set an empty one")]
    RegistryAddress(io::Error),
    #[error("{what}: {source}")]
    Io { what: &'static str, source: io::Error },
}

impl NodeError {
    /// Whether the node refused to start because of its configuration, including a log directory that belongs to
    /// another node or cluster.
    pub fn is_refusal(&self) -> bool {
        match self {
            Self::Config(_) | Self::LogLevels(_) | Self::NoClusterId | Self::Bucket(_) => true,
            Self::Adopt(error) => error.is_refusal(),
            Self::Meta(error) => !matches!(error, MetaError::Io { .. }),
            _ => false,
        }
    }
}

/// Runs a node until SIGTERM or Ctrl-C. Blocks.
pub fn run(config: Arc<BrokerConfig>) -> Result<(), NodeError> {
    let began = Instant::now();
    let loggers = logging::install(config.log_format)?;
    crate::types::open_files::raise_limit();
    // Before the runtime, so that it is dropped after it.
    let mut exit_deadline = None;
    let runtime = start_threads().map_err(|source| NodeError::Io { what: "starting threads", source })?;
    // After the runtime, whose tasks may panic when it shuts down.
    let _exit_on_panic = ExitOnPanic::with(signals::leave_after_panic);
    let mut meeting = adoption::Meeting::default();
    let ended = runtime.block_on(vital(async {
        let mut signals =
            Signals::listen().map_err(|source| NodeError::Io { what: "listening for signals", source })?;
        let node = tokio::select! {
            node = async { Node::start_logging(meeting.attend(config).await?, loggers).await } => node?,
            // No client has been served yet, so leaving now loses nothing.
            signal = signals.next() => {
                info!(signal = signal.name, "asked to stop while starting: exiting at once");
                signal.leave()
            }
        };
        started::log_kafka_lines(&node.broker.config());
        stored_access::log_warnings(&node.broker);
        http::log_address(&node.broker);
        info!(took_ms = began.elapsed().as_millis(), addresses = ?node.addresses(), "ready");
        systemd::notify_ready();
        let signal = tokio::select! {
            signal = signals.next() => signal,
            why = node.broker.cluster.refused() => {
                node.stop().await;
                return Err(ClusterError::Start(why).into());
            }
            refusal = meeting.refused() => {
                node.stop().await;
                return Err(refusal.into());
            }
        };
        info!(signal = signal.name, "stopping");
        systemd::notify_stopping();
        let stopping = Instant::now();
        // Whoever drops the broker last waits for the stores' threads, which may hang. No signal is heard meanwhile.
        let broker = Arc::clone(&node.broker);
        let hung_disk = stalls::blocks_stop(Arc::clone(&broker));
        // A second signal ends the process at once.
        tokio::select! {
            () = node.stop() => info!(took_ms = stopping.elapsed().as_millis(), "stopped"),
            sentence = hung_disk => {
                error!("{sentence}: exiting at once; the next start recovers");
                signal.leave()
            }
            signal = signals.next() => {
                warn!(signal = signal.name, "asked to stop again: exiting at once; the next start recovers");
                signal.leave()
            }
        }
        exit_deadline = Some(ExitDeadline::start());
        Ok(())
    }));
    logging::flush();
    ended
}

fn start_threads() -> io::Result<tokio::runtime::Runtime> {
    let _exit_on_panic = ExitOnPanic::with(signals::leave_after_panic);
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_WORKER_THREADS);
    start_runtime(tokio::runtime::Builder::new_multi_thread().worker_threads(threads).thread_name("ottla").enable_all())
}

/// A running node. [`Node::stop`] stops it in order. Dropping it has the same effect on its data as a kill.
pub struct Node {
    broker: Arc<Broker>,
    server: RunningServer,
    /// The listeners for controllers, by which other nodes reach this one.
    controllers: RunningServer,
    tasks: Tasks,
    compactor: Option<Compactor>,
    http: Option<web::server::Server>,
    /// Keeps Kafka out of its folders.
    adopted: Arc<Adopted>,
    witness: Option<Arc<crate::adopt::back::Witness>>,
    status: Arc<Status>,
}

/// What a start has prepared before it opens any data.
struct Beginning {
    config: Arc<BrokerConfig>,
    loggers: Arc<dyn Loggers>,
    declared: Vec<DeclaredTopic>,
    identity: Identity,
    presence: Option<Arc<Presence>>,
    unusable: Unusable,
    channels: Arc<ChannelSecurity>,
    server: Server,
    status: Arc<Status>,
}

impl Node {
    /// Starts everything. When this returns, the node serves clients.
    pub async fn start(config: Arc<BrokerConfig>) -> Result<Self, NodeError> {
        Self::start_logging(Met::nobody(config), Arc::new(logging::OthersLog)).await
    }

    /// As [`Self::start`], in a program whose log levels clients may change.
    async fn start_logging(met: Met, loggers: Arc<dyn Loggers>) -> Result<Self, NodeError> {
        let Met { config, presence } = met;
        let declared = bootstrap::declared(&config)?;
        let adopted = adoption::prepare(&config).await?;
        let config = adopted.with_kafkas_defaults(config)?;
        let (directories, unusable) = log_dirs::find(&config)?;
        adopted.check_disks(&directories)?;
        directories.iter().try_for_each(|directory| stays_closed::check_directory(&config, directory))?;
        directories.iter().for_each(|directory| crate::store::spare::prepare_checks(directory));
        backups::check_restore(&config, &directories)?;
        let left_out: Vec<PathBuf> = unusable.iter().map(|(path, _)| path.clone()).collect();
        let identity = Identity::settle(&config, &directories, &left_out, adopted)?;
        directories.iter().for_each(|directory| crate::store::spare::prepare_start(directory));
        if let Some(presence) = &presence {
            presence.settled(&identity.cluster_id)?;
        }
        let channels = Arc::new(ChannelSecurity::new(&config)?);
        let server = Server::bind(&endpoints(&config.listeners, &channels), NetSettings::of(&config))?;
        let status = Status::new(Arc::clone(&config), server.limits(), server.memory(), channels.clone());
        logging::register_metrics(&status.metrics);
        bucket::open(&status)?;
        let http = http::start(&status, channels.web_tls(&config)).await?;
        let beginning = Beginning { config, loggers, declared, identity, presence, unusable, channels, server, status };
        match Self::open(beginning).await {
            Ok(node) => Ok(Self { http, ..node }),
            Err(error) => {
                if let Some(http) = http {
                    http.stop().await;
                }
                Err(error)
            }
        }
    }

    /// Opens all layers, from the store up, and serves clients.
    async fn open(beginning: Beginning) -> Result<Self, NodeError> {
        let Beginning { config, loggers, declared, identity, presence, unusable, channels, server, status } = beginning;
        let metrics = Arc::clone(&status.metrics);
        let bound: HashMap<Arc<str>, SocketAddr> =
            server.listeners().iter().map(|listener| (Arc::clone(&listener.name), listener.address)).collect();
        let clock: SharedClock = Arc::new(SystemClock);

        let links = Arc::new(Links::new(format!("node-{}", config.node_id), Arc::clone(&channels.to_controllers)));
        let (stores, cluster) = open_both(&config, (&identity, unusable), &clock, &metrics, &links).await?;
        backups::advance_history(&config, &stores).await;
        let quorum_leader = Arc::new(LeaderChannel {
            cluster: Arc::clone(&cluster),
            links,
            broker_dialer: Arc::clone(&channels.to_brokers),
        });
        let current = Arc::new(ArcSwap::new(Arc::clone(&config)));
        let options = ReplicaOptions {
            lease: cluster.lease(),
            broker_id: config.node_id,
            incarnation_id: cluster.incarnation_id(),
            stores: stores.clone(),
            resolve_config: follow::resolver(Arc::clone(&current)),
            config: Arc::clone(&current),
            sync_sole_replica: config.sync_single_replica,
            lag_time_max: replicator_options(&config).lag_time_max,
            metrics: Arc::clone(&metrics),
        };
        let opened = backups::open_replicas(options).await.and_then(|replicas| {
            // Only now, because that can leave a mark.
            let notes = last_run::read_notes(&config, &log_dirs::offline(&stores))?;
            Ok((Arc::new(replicas), rewinds::unfinished_restore(&config, &notes)))
        });
        let (replicas, restore) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                close(&stores, Some(&cluster)).await;
                return Err(error);
            }
        };
        may_block(|| clock_note::resume(&config, &replicas));
        if config.is_broker() {
            replicas.set_brokers(Brokers::new(&quorum_leader, config.node_id, &config.listeners.inter_broker));
        }
        if let Some(cloud) = status.cloud.get() {
            replicas.set_bucket(Bucket::new(cloud.clone(), Arc::clone(&identity.cluster_id), Arc::clone(&current)));
        }
        let log = ReplicaLog {
            topic: GROUP_METADATA_TOPIC,
            config: Arc::clone(&current),
            quorum_leader: Arc::clone(&quorum_leader),
            replicas: Arc::clone(&replicas),
            load_memory: Budget::new(LOAD_MEMORY_BYTES),
        };
        let record_clock = cluster.record_clock(Arc::clone(&clock));
        let groups = coordinators::groups(log.clone(), &config, &record_clock, &metrics);
        let of_transactions = ReplicaLog { topic: TRANSACTION_STATE_TOPIC, ..log.clone() };
        let transactions =
            coordinators::transactions(Arc::clone(&groups), of_transactions, &config, &record_clock, &metrics);
        if let Some(restore) = restore {
            transactions.note_restore(restore.has_unstored_fences);
        }
        let schemas = SchemaRegistry::new(log.clone(), Arc::clone(&groups), Arc::clone(&clock));
        let log = ReplicaLog { topic: SHARE_GROUP_STATE_TOPIC, ..log };
        let share_groups = coordinators::share_groups(groups, log, &config, &record_clock, &metrics);
        let broker = Arc::new(Broker::new(BrokerParts {
            config: current,
            clock,
            quorum_leader,
            replicas,
            share_groups,
            transactions,
            schemas,
            metrics: Arc::clone(&metrics),
            loggers,
            bound,
            quorum_directory_id: identity.directory_id,
            logins: channels.logins.clone(),
            key_stores: channels.clone(),
        }));
        if config.has_authorizer() {
            channels.watch_denials(&broker.cluster);
        }
        // Other nodes may log in with tokens before this one is ready.
        let mut providers = Tasks::default();
        providers.spawn(channel_security::watch_providers(channels.logins.values().cloned().collect()));
        providers.spawn(backups::keep_advancing_history(Arc::clone(&config), stores.clone()));
        providers.spawn(backups::tell_moments(stores));
        let mut begun =
            Self::begin(Arc::clone(&broker), &channels, server, status, &declared, identity.adopted, presence).await;
        match &mut begun {
            Ok(node) => {
                node.tasks.spawn(channel_security::watch(channels, broker));
                node.tasks.handles.append(&mut providers.handles);
            }
            Err(_) => {
                close(broker.replicas.stores(), Some(&broker.cluster)).await;
            }
        }
        begun
    }

    /// The last steps of a start: joins the quorum, follows the metadata, registers this broker, creates the declared topics, and
    /// begins to serve clients.
    async fn begin(
        broker: Arc<Broker>,
        channels: &Arc<ChannelSecurity>,
        server: Server,
        status: Arc<Status>,
        declared: &[DeclaredTopic],
        adopted: Arc<Adopted>,
        presence: Option<Arc<Presence>>,
    ) -> Result<Self, NodeError> {
        let config = broker.config();
        let (limits, progress) = (server.limits(), &status.progress);
        let dispatcher = Arc::new(Dispatcher::new(Arc::clone(&broker)));
        let failed = |source| NodeError::Io { what: "starting the listeners", source };
        channels.check_upgrade(&broker.cluster.image())?;
        // The metadata on this node's disk may have another truststore than its file.
        channel_security::follow(Arc::clone(channels), Arc::clone(&broker)).await;
        // The controller's listener serves requests while the start waits for a quorum, which may take for ever.
        let mut while_starting = Tasks::default();
        while_starting.spawn(upkeep::metrics(Arc::clone(&broker)));
        // Other nodes have to reach this one before any of them can go on.
        let [server, controllers] = server.split();
        let controllers = controllers.start(dispatcher.clone(), &broker.metrics).map_err(failed)?;
        let health_checks = health_checks::answer_early(&broker, &dispatcher, &server);
        progress.joins(&broker.cluster);
        broker.cluster.joined().await?;
        let knows_last_run = quorum_note::catch_up(&config, &broker.cluster).await?;
        stays_closed::check_lost_directories(&config, &broker.cluster.image())?;
        // A newly adopted folder gets a new id too. The adoption compares its history, and has better advice.
        if adopted.inheritance.is_none() {
            backups::check_returned_directories(&config, &broker.cluster.image(), &broker.replicas).await?;
        }
        // Only now, because that check takes a restored directory for one that a person has chosen.
        if !knows_last_run {
            rewinds::follow_restored_controllers(&config);
            broker.replicas.doubt_assignments();
        }
        quorum_note::write(&config, &broker.cluster.image())?;
        adoption::joined(&adopted, &broker).await?;
        backups::joined(&config, &broker.cluster.image());
        if !config.has_authorizer() && !broker.cluster.image().acls().is_empty() {
            warn!(
                "the cluster has ACLs, but this node's listeners ignore them, because authorizer.class.name is not set"
            );
        }
        meta_properties::has_metadata_again(&config.metadata_log_dir());
        progress.takes(Step::FollowingMetadata);
        let mut tasks = Tasks::default();
        let trial = bucket::Trial::run(&status, &broker, &mut tasks).await?;
        let (image, subscription) = broker.cluster.subscribe();
        match config.is_broker() {
            true => broker.replicas.wait_for_registration(),
            false => broker.replicas.serve_nothing(),
        }
        let follower = Follower::start(Arc::clone(&broker), Arc::clone(channels), image, subscription, limits).await;
        tasks.spawn(follower.run());
        if config.is_broker() {
            progress.takes(Step::Registering);
            metadata_notes::catch_up(&broker).await?;
        }
        if config.is_controller() {
            tokio::select! {
                reapplied = retention_note::reapply_if_forgotten(&broker) => reapplied?,
                why = broker.cluster.refused() => return Err(ClusterError::Start(why).into()),
            }
        }
        if config.is_broker() {
            retention_note::check(&broker, knows_last_run)?;
        }
        let witness = adoption::witness(&adopted, &broker).await;
        let (replicas, cluster) = (Arc::clone(&broker.replicas), Arc::clone(&broker.cluster));
        let options = replicator_options(&config);
        let leaders = Arc::new(RegisteredLeaders {
            cluster: Arc::clone(&cluster),
            brokers: Arc::new(Brokers::new(&broker.quorum_leader, config.node_id, &config.listeners.inter_broker)),
            listener: Arc::from(config.listeners.inter_broker.as_str()),
            dialer: Arc::clone(&broker.quorum_leader.broker_dialer),
            socket_timeout: milliseconds(config.replica_socket_timeout_ms.into()),
            fetch_wait_max: options.fetch_wait_max,
        });
        tasks.spawn(
            Archiver {
                replicas: Arc::clone(&replicas),
                cluster: Arc::clone(&cluster),
                leaders: leaders.clone(),
                config: broker.shared_config(),
                clock: Arc::clone(&broker.clock),
            }
            .run(),
        );
        tasks.spawn(Replicator { replicas, cluster, leaders, options }.run());
        stalls::watch(&broker, &mut tasks);
        tasks.spawn(controllers_note::keep(Arc::clone(&broker)));
        tasks.spawn(membership::seek_vote(Arc::clone(&broker)));
        if config.is_broker() {
            tasks.spawn(last_run::watch(Arc::clone(&broker.replicas), Arc::new(last_run::distrust)));
            let register = async {
                min_in_sync::raise_default(&broker, !adopted.folders.is_empty()).await;
                forgotten_brokers::report(&broker).await?;
                lost_tails::report_forgotten(&broker).await?;
                let offer = forgotten_replicas::Offer::send(&broker).await?;
                forgotten_replicas::offer_before_renewal(&broker);
                membership::register(&broker).await.map(|()| offer.conclude(&broker))
            };
            tokio::select! {
                registered = register => registered?,
                why = broker.cluster.refused() => return Err(ClusterError::Start(why).into()),
            }
            tasks.spawn(generation::keep_raising(Arc::clone(&broker)));
            // The registration is committed, so the image contains everything from before it.
            trial.judge(&broker)?;
            if !knows_last_run {
                broker.replicas.keep_all_strays();
            }
            broker.replicas.set_strays_aside(&broker.cluster.image(), broker.clock.wall_ms()).await?;
            tasks.spawn(quorum_note::keep_position(Arc::clone(&config), Arc::clone(&broker.cluster)));
            tasks.spawn(lost_tails::keep(Arc::clone(&broker)));
            tasks.spawn(metadata_notes::keep::<forgotten_brokers::KnownBrokers>(Arc::clone(&broker)));
            tasks.spawn(retention_note::keep(Arc::clone(&broker)));
            tasks.spawn(inherited_retention::publish_unless_default(Arc::clone(&broker)));
            progress.takes(Step::MakingDeclaredTopics);
            let expects_others = presence.is_some() || !broker.cluster.is_only_voter();
            if let Some(presence) = presence {
                presence.joined();
                tasks.spawn(adoption::follow_meeting(presence, Arc::clone(&broker), Arc::clone(&status)));
            }
            if expects_others {
                bootstrap::wait_for_brokers(&broker, declared).await;
            }
            bootstrap::apply(&broker, declared).await?;
        }
        if let Some(keeper) = &broker.keeper {
            tasks.spawn(Arc::clone(keeper).run());
        }
        let workers = Arc::new(Workers::of_this_runtime());
        gauges::register(&broker, &workers, &status.lags);
        // Guards that were set while the cluster ran hold from the first client on: truststores, and limits of addresses.
        broker.cluster.wait_published(broker.cluster.image().offset()).await;
        channels.check_upgrade(&broker.cluster.image())?;
        channel_security::end_start(Arc::clone(channels), Arc::clone(&broker)).await;
        drop(health_checks);
        let http = http::for_clients(&status, &broker, channels.web_tls(&config), &mut tasks).await?;
        let server = server.with_http(http).start(dispatcher.clone(), &broker.metrics).map_err(failed)?;
        status.serves(LocalClients::new(Arc::clone(&broker), dispatcher));
        let (losses, lags) = (Arc::clone(&status.losses), Arc::clone(&status.lags));
        upkeep::tasks(&broker, losses).into_iter().for_each(|task| tasks.spawn(task));
        upkeep::reports(&broker, workers, lags).into_iter().for_each(|task| tasks.spawn_report(task));
        if let Some(witness) = witness.clone() {
            tasks.spawn(adoption::keep_way_back(adopted.folders.clone(), Arc::clone(&broker), witness));
        }
        let compactor = upkeep::compactor(&broker)?;
        Ok(Self { broker, server, controllers, tasks, compactor, http: None, adopted, witness, status })
    }

    /// The address of each listener by name.
    pub fn addresses(&self) -> &HashMap<Arc<str>, SocketAddr> {
        &self.broker.bound
    }

    #[cfg(test)]
    pub(crate) fn status(&self) -> Arc<Status> {
        Arc::clone(&self.status)
    }

    /// Handles requests without a socket.
    pub(crate) fn dispatcher(&self) -> Dispatcher {
        Dispatcher::new(Arc::clone(&self.broker))
    }

    /// Answers the requests in progress, writes everything to disk, and ends.
    pub async fn stop(self) {
        let Self { broker, server, controllers, tasks, compactor, http, adopted, witness, status } = self;
        status.progress.stops();
        let mut serving = broker.cluster.image();
        broker.transactions.note_settled_before_stop().await;
        if broker.config().controlled_shutdown_enable {
            let began = tokio::time::Instant::now();
            crate::replica::draining::before_stop(&broker.replicas, &broker.cluster).await;
            serving = broker.cluster.image();
            broker.cluster.leave(began).await;
        }
        server.stop(DRAIN_BOUND).await;
        broker.groups.shutdown();
        broker.share_groups.states.coordinator.shutdown();
        broker.transactions.shutdown();
        if broker.config().is_broker() {
            tokio::join!(
                retention_note::wait_until_stored(&broker),
                metadata_notes::wait_until_stored::<lost_tails::Tails>(&broker),
                metadata_notes::wait_until_stored::<forgotten_brokers::KnownBrokers>(&broker),
            );
        }
        drop(tasks);
        if let Some(keeper) = &broker.keeper {
            keeper.leave().await;
        }
        // The compactor must end before the stores close.
        let _ = tokio::task::spawn_blocking(move || drop(compactor)).await;
        broker.replicas.stop_moves().await;
        upkeep::store_high_watermarks(&broker);
        broker.cluster.say_goodbye().await;
        controllers.stop(LAST_ANSWERS_BOUND).await;
        if close(broker.replicas.stores(), Some(&broker.cluster)).await {
            let online = backups::online_directories(&broker.config(), broker.replicas.stores());
            last_run::end_all(&broker.config(), &online);
            backups::advance_history(&broker.config(), broker.replicas.stores()).await;
        }
        adoption::stopped(adopted, witness, serving).await;
        if let Some(http) = http {
            http.stop().await;
        }
    }
}

/// Writes everything to disk and closes the folders. A failed start also does this before it reports its error, because
/// the caller may start another node on the same folder or end the process. RocksDB's threads must have ended by then.
/// Returns whether all records are on disk.
async fn close(stores: &[Arc<dyn RecordStore>], cluster: Option<&Cluster>) -> bool {
    let stores = async {
        let mut is_clean = true;
        for store in stores {
            if let Err(error) = store.close().await {
                error!(log_dir = %store.path().display(), %error, "the store did not close cleanly; the next start will recover it");
                is_clean = false;
            }
        }
        is_clean
    };
    // The quorum's leader must not wait for the stores, because the other nodes wait for a new leader.
    let quorum = async {
        if let Some(cluster) = cluster {
            cluster.close().await;
        }
    };
    tokio::join!(stores, quorum).0
}

fn endpoints(listeners: &Listeners, channels: &ChannelSecurity) -> Vec<Endpoint> {
    let endpoint = |counted| {
        move |listener: &Listener| Endpoint {
            name: listener.name.clone(),
            bind: listener.bind.clone(),
            counted,
            tls: channels.tls.get(&listener.name).cloned(),
        }
    };
    let controller = listeners.controller.iter().map(endpoint(Counted::Controllers));
    listeners.broker.iter().map(endpoint(Counted::Brokers)).chain(controller).collect()
}

/// Negative numbers become 0.
fn milliseconds(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

fn replicator_options(config: &BrokerConfig) -> ReplicatorOptions {
    ReplicatorOptions {
        fetch_wait_max: milliseconds(config.replica_fetch_wait_max_ms.into()),
        fetch_min_bytes: config.replica_fetch_min_bytes,
        fetch_max_bytes: config.replica_fetch_max_bytes,
        fetch_response_max_bytes: config.replica_fetch_response_max_bytes,
        fetch_backoff: milliseconds(config.replica_fetch_backoff_ms.into()),
        lag_time_max: milliseconds(config.replica_lag_time_max_ms),
    }
}

/// Opens the log directories and the metadata quorum: both, or neither. Reading their RocksDBs takes most of the start,
/// so they are opened in parallel.
async fn open_both(
    config: &Arc<BrokerConfig>,
    (identity, unusable): (&Identity, Unusable),
    clock: &SharedClock,
    metrics: &Registry,
    links: &Arc<Links>,
) -> Result<(Vec<Arc<dyn RecordStore>>, Arc<Cluster>), NodeError> {
    let (opening, store_metrics) = (Arc::clone(config), StoreMetrics::new(metrics));
    let stores = tokio::task::spawn_blocking(move || log_dirs::open_stores(&opening, &unusable, &store_metrics));
    let cluster_metrics = ClusterMetrics::new(metrics);
    let cluster = membership::open_cluster(config, identity, Arc::clone(clock), cluster_metrics, Arc::clone(links));
    let (stores, cluster) = tokio::join!(stores, cluster);
    let stores = stores.unwrap_or_else(|error| {
        Err(NodeError::Io { what: "opening the log directories", source: io::Error::other(error) })
    });
    match (stores, cluster) {
        (Ok(stores), Ok(cluster)) => Ok((stores, cluster)),
        // The stores' error comes first, because it names the process that uses the folder.
        (Err(error), cluster) => {
            close(&[], cluster.ok().as_deref()).await;
            Err(error)
        }
        (Ok(stores), Err(error)) => {
            close(&stores, None).await;
            Err(error)
        }
    }
}
