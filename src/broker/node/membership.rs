//! A node's place in its cluster: its role in the metadata quorum, how it finds the other nodes, and how it registers as a broker.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::AddRaftVoterRequest;
use kafka_protocol::messages::add_raft_voter_request::Listener as VoterListener;
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tracing::{debug, info, warn};
use uuid::Uuid;

use super::{NodeError, backups, generation, last_run, log_dirs, quorum_note, rewinds, stays_closed};
use crate::adopt::back::HAS_KAFKAS_FILES;
use crate::adopt::{Adopted, Folder, meeting};
use crate::api::Broker;
use crate::cluster::decide::placement::CORDONED;
use crate::cluster::decide::rewinds::Rewind;
use crate::cluster::decide::{features, losses};
use crate::cluster::metadata::record::{BrokerState, Endpoint};
use crate::cluster::quorum::raft::network::{NoTransport, QuorumTransport};
use crate::cluster::quorum::storage::{DiskQuorumStore, QuorumStorage};
use crate::cluster::quorum::versions;
use crate::cluster::{
    Cluster, ClusterError, ClusterMetrics, ClusterOptions, ElectionConfig, Founding, MetadataImage, QuorumTiming,
    ReplicaStatus,
};
use crate::config::cluster_note::ClusterNote;
use crate::config::directory_history::Mark;
use crate::config::directory_notes::DirectoryNotes;
use crate::config::first_features;
use crate::config::listener::{HostPort, Listener};
use crate::config::meta_properties::{self, MetaError, Metadata};
use crate::config::{BrokerConfig, DeclaredUser};
use crate::coordinator::internal_topic;
use crate::peers::PeerTransport;
use crate::peers::leader::Caller;
use crate::peers::link::Links;
use crate::replica::Partition;
use crate::security::sasl::first_users::{self, FirstUser};
use crate::status::shared_addresses::{DIFFERENT_ADDRESSES, shared_addresses};
use crate::store::{Health, RecordStore, disk};
use crate::types::BrokerId;
use crate::types::id::{uuid_from_text, uuid_text};
use crate::types::time::SharedClock;

/// The folder of the quorum's log, in the metadata directory.
const QUORUM_FOLDER: &str = "quorum";

/// The node and cluster that own the log directories.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub cluster_id: Arc<str>,
    /// Id of the directory with the quorum's log.
    pub directory_id: Uuid,
    /// Whether this node has records, but no metadata any more.
    has_lost_metadata: bool,
    /// The directories that Kafka has used.
    pub adopted: Arc<Adopted>,
    /// The log directories that this start cannot use.
    pub left_out: Vec<PathBuf>,
}

impl Identity {
    /// Reads the identity from the directories and the configuration, or creates it.
    ///
    /// # Errors
    /// When the directories belong to another node or cluster, or when a cluster of several nodes has no common cluster id.
    pub fn settle(
        config: &BrokerConfig,
        directories: &[PathBuf],
        left_out: &[PathBuf],
        adopted: Arc<Adopted>,
    ) -> Result<Self, NodeError> {
        let metadata_dir = config.metadata_log_dir();
        // The only controller in the configuration may be another node.
        let has_no_peer =
            is_alone(config) && (others(config).is_empty() || !has_joined(&read_log_dirs(config, left_out)?)?);
        let has_lost_metadata = config.is_controller()
            && adopted.inheritance.is_none()
            && meta_properties::find_metadata(directories, &metadata_dir, has_no_peer, disk::has_records)?
                == Metadata::Lost;
        if has_lost_metadata {
            warn!(path = %metadata_dir.display(), "the metadata of this node is lost (quorum/). It gets the metadata from the other nodes. If they have lost it too, put it back from a backup; to begin a new cluster without the records, move the contents of the log directories away");
            meta_properties::note_lost_metadata(&metadata_dir)?;
        }
        if !is_alone(config) && config.cluster_id().is_none() && !is_any_marked(directories)? {
            return Err(NodeError::NoClusterId);
        }
        let meta = meta_properties::settle_without(directories, left_out, config.node_id, config.cluster_id())?;
        let quorum_directory = config.metadata_log_dir();
        let directory_id = directories.iter().zip(&meta.directory_ids).find(|(path, _)| **path == quorum_directory);
        let mut directory_id = directory_id.map_or(Uuid::nil(), |(_, id)| *id);
        if config.is_controller() && !directory_id.is_nil() {
            directory_id = id_of_log(&quorum_directory, directory_id)?;
        }
        Ok(Self {
            cluster_id: Arc::from(meta.cluster_id),
            directory_id,
            has_lost_metadata,
            adopted,
            left_out: left_out.to_vec(),
        })
    }
}

/// Holds the id under which the quorum's log was begun. Its name has a dot, so that it does not count as somebody else's file.
const LOG_OWNER: &str = ".quorum";

/// The directory's id. It gets a new one if the quorum's log was deleted: without the log, the voter must not come back under its old identity.
fn id_of_log(directory: &Path, id: Uuid) -> Result<Uuid, MetaError> {
    let is_owner = owns_log(directory, id)?;
    if !is_owner || meta_properties::is_there(&directory.join(QUORUM_FOLDER))? {
        return Ok(id);
    }
    warn!(directory = %directory.display(), "the quorum's log was deleted: this controller comes back as a new voter");
    Ok(meta_properties::renew_id(directory)?.unwrap_or(id))
}

fn owns_log(directory: &Path, id: Uuid) -> Result<bool, MetaError> {
    let path = directory.join(LOG_OWNER);
    match fs::read_to_string(&path) {
        Ok(owner) => Ok(uuid_from_text(owner.trim()) == Some(id)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => {
            // Without the file, a voter whose log was deleted would come back under its old identity.
            let advice =
                format!("If that error stays, delete this file, and write a new one with the line {}", uuid_text(id));
            Err(MetaError::Io { path, source: meta_properties::advise(error, &advice) })
        }
    }
}

/// Opens the quorum's log, and notes whose it is.
fn open_log(directory: &Path, id: Uuid) -> Result<DiskQuorumStore, NodeError> {
    let store = DiskQuorumStore::open(&directory.join(QUORUM_FOLDER))?;
    if !owns_log(directory, id)? {
        let path = directory.join(LOG_OWNER);
        fs::write(&path, uuid_text(id)).map_err(|source| MetaError::Io { path, source })?;
    }
    Ok(store)
}

fn is_any_marked(directories: &[PathBuf]) -> Result<bool, MetaError> {
    for directory in directories {
        if meta_properties::read(directory)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the configuration names no other node: this one is the only voter and the only broker.
pub(super) fn is_alone(config: &BrokerConfig) -> bool {
    config.is_broker() && config.is_controller() && voters(config).len() <= 1
}

/// Also those that are not formatted yet.
fn read_log_dirs(config: &BrokerConfig, left_out: &[PathBuf]) -> Result<Vec<DirectoryNotes>, MetaError> {
    let mut log_dirs = config.log_dirs();
    log_dirs.retain(|path| !left_out.contains(path));
    DirectoryNotes::read_all(&log_dirs)
}

/// Whether a cluster has taken this node in.
fn has_joined(log_dirs: &[DirectoryNotes]) -> Result<bool, NodeError> {
    for notes in log_dirs {
        if meta_properties::is_there(&notes.path().join(meta_properties::JOINED))? {
            return Ok(true);
        }
    }
    Ok(ClusterNote::find_in(log_dirs)?.is_some_and(|note| note.has_joined))
}

fn address(address: &HostPort) -> String {
    match address.host.contains(':') {
        true => format!("[{}]:{}", address.host, address.port),
        false => format!("{}:{}", address.host, address.port),
    }
}

/// The quorum's voters with their addresses, from the configuration.
fn voters(config: &BrokerConfig) -> BTreeMap<BrokerId, String> {
    if !config.voters.is_empty() {
        return config.voters.iter().map(|voter| (voter.id, address(&voter.address))).collect();
    }
    // The nodes at these addresses know the real voters. Until then the addresses have negative ids, as in Kafka.
    let servers = config.value("controller.quorum.bootstrap.servers").and_then(|value| value.to_text());
    let servers = servers.unwrap_or_default();
    let servers = servers.split(',').map(str::trim).filter(|server| !server.is_empty());
    if config.is_controller() && servers.clone().all(|server| is_own(config, server)) {
        return BTreeMap::from([(config.node_id, own_address(config))]);
    }
    (2..).map(|number: BrokerId| -number).zip(servers.map(str::to_owned)).collect()
}

/// The voters other than this node, as if only `controller.quorum.bootstrap.servers` named them. A node that does not name itself follows a quorum, but never begins one.
fn others(config: &BrokerConfig) -> BTreeMap<BrokerId, String> {
    let others = voters(config).into_iter().filter(|(id, address)| *id != config.node_id && !is_own(config, address));
    (2..).map(|number: BrokerId| -number).zip(others.map(|(_, address)| address)).collect()
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Where other nodes reach this one's listener for controllers.
fn own_address(config: &BrokerConfig) -> String {
    let Some(listener) = config.listeners.controller.first() else { return String::new() };
    let host = listener.bind.host.clone().filter(|host| !["0.0.0.0", "::"].contains(&host.as_str()));
    let bound = || HostPort { host: host.unwrap_or_else(host_name), port: listener.bind.port };
    address(&listener.advertised.clone().unwrap_or_else(bound))
}

/// Whether an address of `controller.quorum.bootstrap.servers` can only be this node's.
fn is_own(config: &BrokerConfig, server: &str) -> bool {
    let Some((host, port)) = server.rsplit_once(':') else { return false };
    let is_here = |listener: &Listener| port == listener.bind.port.to_string();
    let is_local = ["localhost", "127.0.0.1", "[::1]"].contains(&host) || host == host_name();
    server == own_address(config) || (is_local && config.listeners.controller.iter().any(is_here))
}

/// A configured time, at least 10 ms.
fn time_ms(configured: i32) -> u64 {
    u64::try_from(configured).unwrap_or(0).max(10)
}

/// What the configuration says about elections of leaders.
fn elections(config: &BrokerConfig) -> ElectionConfig {
    let interval = Duration::from_secs(u64::try_from(config.leader_imbalance_check_interval_seconds).unwrap_or(0));
    ElectionConfig {
        allows_unclean: config.topic_defaults.unclean_leader_election_enable,
        balance_interval: config.auto_leader_rebalance_enable.then_some(interval),
        min_in_sync: config.topic_defaults.min_insync_replicas,
        recovery_wait: u64::try_from(config.recovery_wait_ms).ok().map(Duration::from_millis),
    }
}

/// Opens the node's part in the quorum.
pub(super) async fn open_cluster(
    config: &BrokerConfig,
    identity: &Identity,
    clock: SharedClock,
    metrics: ClusterMetrics,
    links: Arc<Links>,
) -> Result<Arc<Cluster>, NodeError> {
    let metadata_dir = config.metadata_log_dir();
    let notes = DirectoryNotes::read(&metadata_dir)?;
    let log_dirs = read_log_dirs(config, &identity.left_out)?;
    let may_be_snapshot = last_run::may_be_snapshot(&notes, &metadata_dir.join(QUORUM_FOLDER));

    let store: Option<Arc<dyn QuorumStorage>> = match config.is_controller() {
        true => {
            let store = open_log(&config.metadata_log_dir(), identity.directory_id)?;
            if store.notice_copy()? {
                info!(path = %config.metadata_log_dir().display(), "this folder is a copy, so it counts as a backup");
            }
            backups::notice_older(config, &notes, &store)?;
            stays_closed::check_left_out(config, &store, &identity.left_out)?;
            Some(Arc::new(store))
        }
        false => None,
    };
    let mut users = first_users::read(&config.metadata_log_dir())
        .map_err(|source| NodeError::Io { what: "reading the SCRAM users of kafka-storage", source })?;
    for DeclaredUser { mechanism, name, password } in config.static_settings().declared_users() {
        let is_same = |user: &FirstUser| user.name == *name && user.hash.mechanism().name() == mechanism;
        if !users.iter().any(is_same) {
            users.extend(FirstUser::new(mechanism, name, password));
        }
    }
    let has_way = !config.listeners.controller.is_empty() || !config.is_controller();
    let transport: Arc<dyn QuorumTransport> =
        if has_way { Arc::new(PeerTransport(links)) } else { Arc::new(NoTransport) };
    let chosen = first_features::read(&config.metadata_log_dir())
        .map_err(|source| NodeError::Io { what: "reading the feature levels of kafka-storage", source })?;
    let level = |name: &str, highest: i16| chosen.get(name).copied().unwrap_or(highest);
    let finalized =
        features::SUPPORTED.iter().map(|(name, _, highest)| (Arc::from(*name), level(name, *highest))).collect();
    let note = ClusterNote::find_in(&log_dirs)?;
    let options = ClusterOptions {
        may_be_snapshot,
        node_id: config.node_id,
        // Kafka's tools know voters by the id in meta.properties, if the configuration does not name them.
        directory_id: Some(identity.directory_id)
            .filter(|id| config.voters.is_empty() && !id.is_nil())
            .unwrap_or_else(Uuid::new_v4),
        incarnation_id: Uuid::new_v4(),
        cluster_id: Arc::clone(&identity.cluster_id),
        features: finalized,
        users,
        inheritance: identity.adopted.inheritance.clone(),
        voters: if identity.has_lost_metadata { others(config) } else { voters(config) },
        address: own_address(config),
        founding: Founding {
            is_quorum_named: !config.voters.is_empty(),
            // A single node with `controller.quorum.voters` must be ready at once, because tests start many of them. Others cannot have a longer list than this node.
            listens: !config.listeners.controller.is_empty() && (config.voters.is_empty() || !config.is_broker()),
            is_id_made_up: config.cluster_id().is_none(),
            remembered_quorum: quorum_note::read(config)?,
            is_self_managed: note.is_some(),
            joins: has_joined(&log_dirs)?,
            may_have_grown: store
                .as_deref()
                .map_or(Ok(false), |store| backups::may_have_grown(config, &notes, store))?,
            has_lost_metadata: identity.has_lost_metadata,
        },
        restores_without: backups::not_awaited(config, &notes, store.as_deref())?,
        transport,
        store,
        clock,
        timing: QuorumTiming {
            silence_ms: time_ms(config.quorum_fetch_timeout_ms),
            election_ms: time_ms(config.quorum_election_timeout_ms),
            longest_pause_ms: time_ms(config.quorum_election_backoff_max_ms),
            answer_ms: time_ms(config.quorum_request_timeout_ms),
            session_ms: time_ms(config.broker_session_timeout_ms),
            ..QuorumTiming::default()
        },
        elections: elections(config),
        metrics,
    };
    let cluster = Cluster::open(options).await?;
    last_run::snapshot_noted(&metadata_dir);
    Ok(cluster)
}

/// Pause between two looks at whether this controller has its vote.
const VOTE_CHECK: Duration = Duration::from_millis(500);

/// More voters would only slow the quorum down.
const MAX_MET_VOTERS: usize = 5;

/// The version of AddRaftVoter that a controller sends.
const ADD_VOTER_VERSION: i16 = 0;

/// Asks for a vote as long as this controller has none (`controller.quorum.auto.join.enable`, KIP-853). The quorum's leader gives it when this node has the
/// log.
pub(super) async fn seek_vote(broker: Arc<Broker>) {
    let config = broker.config();
    if !config.controller_quorum_auto_join_enable || !config.is_controller() || !config.voters.is_empty() {
        return;
    }
    let listeners = config.listeners.controller.iter().map(|listener| {
        let at = endpoint(&broker, listener);
        VoterListener::default()
            .with_name(StrBytes::from_string(at.name.to_string()))
            .with_host(StrBytes::from_string(at.host.to_string()))
            .with_port(at.port)
    });
    let request = AddRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(broker.id)
        .with_listeners(listeners.collect());
    loop {
        tokio::time::sleep(VOTE_CHECK).await;
        let image = broker.cluster.image();
        // Then the active controller chooses the voters.
        if image.is_balancing() || image.node_mark(broker.id).is_some() {
            continue;
        }

        let status = broker.cluster.quorum_status();
        let is_own = |replica: &&ReplicaStatus| replica.id == broker.id;
        let Some(own) = status.observers.iter().find(is_own).filter(|_| !status.voters.iter().any(|one| is_own(&one)))
        else {
            continue;
        };
        // Nobody has chosen the voters among brokers that met at a ZooKeeper. Two bear no more failures than one.
        let is_useful = status.voters.len() < MAX_MET_VOTERS && status.voters.len() + status.observers.len() > 2;
        if !is_useful && config.listeners.get(meeting::LISTENER).is_some() {
            continue;
        }
        let request = request.clone().with_voter_directory_id(own.directory_id);
        let Some(answer) = broker.quorum_leader.ask(&request, ADD_VOTER_VERSION, Caller::NODE).await else {
            continue;
        };
        match ResponseError::try_from_code(answer.error_code) {
            None => info!(node_id = broker.id, "this controller has a vote in the metadata quorum now"),
            Some(error) => {
                let message = answer.error_message.as_deref().unwrap_or_default();
                debug!(%error, message, "this controller has no vote yet");
            }
        }
    }
}

/// The address where others reach a listener of this broker: the advertised one, or else the one it is bound to. If it is bound to all addresses, the machine's
/// host name is used.
fn endpoint(broker: &Broker, listener: &Listener) -> Endpoint {
    let bound = broker.bound.get(listener.name.as_str());
    let bound_port = bound.map_or(0, std::net::SocketAddr::port);
    let (host, port) = match (&listener.advertised, bound) {
        (Some(advertised), _) if advertised.port != 0 => (advertised.host.clone(), advertised.port),
        (Some(advertised), _) => (advertised.host.clone(), bound_port),
        (None, Some(bound)) if !bound.ip().to_canonical().is_unspecified() => {
            (bound.ip().to_canonical().to_string(), bound_port)
        }
        (None, _) => (rustix::system::uname().nodename().to_string_lossy().into_owned(), bound_port),
    };
    let name = Arc::from(listener.name.as_str());
    Endpoint { name, host: Arc::from(host), port, security_protocol: listener.protocol as i16 }
}

/// Registers the broker and returns when it may lead.
pub(super) async fn register(broker: &Arc<Broker>) -> Result<(), NodeError> {
    let config = broker.config();
    // Groups load from now on, and no time is confirmed yet.
    broker.groups.environment().limit_expiry(0);

    let offline = log_dirs::offline(broker.replicas.stores());
    let mut notes = last_run::read_notes(&config, &offline)?;
    let is_alone = broker.cluster.image().is_only_broker(broker.id);

    broker.replicas.partitions().iter().for_each(|partition| partition.doubt_log_end());
    let (of_log_dirs, configured_count) = (last_run::of_log_dirs(&config, &notes), config.log_dirs().len());
    broker.cluster.set_generation(generation::at_start(&of_log_dirs));
    let is_witnessed = generation::went_back(&of_log_dirs, &broker.cluster);
    let needs_proof = broker.cluster.image().elects_only_with_proof();
    let hidden = rewinds::find_hidden(broker, &of_log_dirs);
    // Fencing stops transactional producers and some consumers, so a mere kill must not cause it.
    let certain_rewind = rewinds::find(&of_log_dirs, configured_count, false).max(hidden);
    // After a failed write, for example, groups may be ahead of the records that are left.
    let unexplained = (needs_proof && last_run::may_lack_end(broker, &of_log_dirs)).then_some(Rewind::Unsynced);
    let rewind = rewinds::find(&of_log_dirs, configured_count, needs_proof).max(hidden).max(unexplained);
    let unfenced = rewinds::unfenced(&notes);

    // One that did not open counts as missing, so that other brokers lead its partitions. A backup that nobody has
    // checked must stay one, or the next start would not check it either.
    let stays = |one: &DirectoryNotes| is_alone && !one.is_backup() && meta_properties::read(one.path()).is_ok();
    notes.retain(|one| !offline.iter().any(|path| path == one.path()) || stays(one));
    let directories: Vec<PathBuf> = notes.iter().map(|one| one.path().to_owned()).collect();
    let found = last_run::begin_all(&config.log_dirs(), &notes, broker.cluster.incarnation_id(), needs_proof)?;
    let fences_after =
        if is_alone { rewinds::begin_fences(broker, certain_rewind.max(unfenced), is_witnessed, &found) } else { None };
    let mut features = features::supported();
    if config.starts_cordoned() {
        features.insert(CORDONED.into(), (1, 1));
    }
    if !Folder::all(&config).is_empty() {
        features.insert(HAS_KAFKAS_FILES.into(), (1, 1));
    }
    features.extend(internal_topic::targets(&config).map(|(topic, _, target)| target.feature(topic)));
    let state = BrokerState {
        id: broker.id,
        epoch: 0,
        incarnation_id: broker.cluster.incarnation_id(),
        endpoints: config.listeners.broker.iter().map(|listener| endpoint(broker, listener)).collect(),
        rack: config.rack.as_deref().map(Arc::from),
        features,
        fenced: false,
        in_controlled_shutdown: false,
        log_dirs: found.iter().map(|directory| directory.id).collect(),
    };
    let heartbeats = Duration::from_millis(time_ms(config.broker_heartbeat_interval_ms));
    let was_repaired = notes.iter().any(|one| one.has(meta_properties::REPAIRED));
    let (replicas, incarnation) = (Arc::clone(&broker.replicas), broker.cluster.incarnation_id());
    let has_missed_directory = notes.iter().any(|one| one.has_mark(Mark::LostDirectory));
    if losses::compare(&broker.cluster.image(), broker.id, incarnation, &found).directory {
        last_run::note_missing_directory(&directories);
    }
    let take_stock = move |image: &MetadataImage, lacks_directory: bool| {
        replicas.losses(image, lacks_directory || has_missed_directory, was_repaired)
    };
    let epoch_before = broker.cluster.image().broker(broker.id).map_or(-1, |before| before.epoch);
    if epoch_before >= 0 && broker.cluster.image().was_restored_after(epoch_before) {
        rewinds::note_restored_metadata(&directories);
    }
    let registered = broker.cluster.register_broker(state, found, rewind, take_stock, heartbeats).await;
    registered.map_err(|error| match error {
        ClusterError::Refused { message, .. } => NodeError::Registration(message),
        other => other.into(),
    })?;
    if rewind >= Some(Rewind::Whole) || broker.cluster.image().was_restored_after(epoch_before) {
        rewinds::report_forgotten_epochs(broker).await?;
    }
    if let Some(rewind) = fences_after {
        rewinds::wait_for_fences(broker, rewind).await;
    }
    // The groups in a directory that did not open are not fenced yet.
    let online = backups::online_directories(&config, broker.replicas.stores());
    rewinds::forget(directories.iter().filter(|directory| online.contains(directory)));
    broker.replicas.create_missing(broker.cluster.image().offset());
    // The start need not wait for the disk.
    let has_gaps = broker.replicas.partitions().iter().any(|partition| partition.was_repaired());
    let stores = broker.replicas.stores().to_vec();
    tokio::task::spawn_blocking(move || {
        for directory in &directories {
            last_run::registered(directory, incarnation, has_gaps);
            let has_failed = |store: &Arc<dyn RecordStore>| {
                store.path() == directory && matches!(store.health(), Health::ReadOnly { .. })
            };
            if stores.iter().any(has_failed) {
                // What its failure has noted is overwritten now.
                last_run::suspect(directory);
            }
        }
    });
    let partitions = broker.replicas.partitions();
    let led = partitions.iter().filter(|p: &&Arc<Partition>| p.check_leader(-1).is_ok()).count();
    let (node_id, cluster_id) = (broker.id, broker.cluster.image().cluster_id().clone());
    info!(node_id, %cluster_id, partitions = partitions.len(), led, "broker registered");
    if let Some(advice) = versions::advice(&broker.cluster.image()) {
        info!("{advice}");
    }
    for sentence in shared_addresses(&broker.cluster.image(), broker.id) {
        warn!("{sentence}: {DIFFERENT_ADDRESSES}");
    }
    Ok(())
}
