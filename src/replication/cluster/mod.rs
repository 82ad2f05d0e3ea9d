//! The cluster's metadata: topics, brokers, configurations and features. The quorum agrees on every change.
//!
//! ```text
//! request -> decide (on the leader, on the newest image) -> records -> Raft's log, synced -> apply -> new image and delta -> subscribers
//! ```
//!
//! Readers hold an immutable image.
//!
//! - A [`metadata::record::Command`] names the image that it was decided on. If another image is the newest when the command is applied, every node refuses it,
//!   and the proposer decides again.
//! - Times and random ids are chosen by the proposer and stored in the records, so `apply` gives the same result on every node.
//! - A record of an unknown kind is an error, never skipped.
//! - `decide::ConfigRules` knows what configuration keys and values are valid.
//!
//! This room never imports `log`, and uses `store` only for what the quorum's storage shares with it.

mod balancing;
mod compare;
pub mod controller;
mod create_topics;
pub mod decide;
pub mod declared_configs;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod fixtures;
mod forks;
mod full_brokers;
mod joining;
mod lapse;
mod lifecycle;
#[cfg(test)]
mod liveness_tests;
pub mod metadata;
mod node_commands;
mod producer_ids;
pub mod quorum;
mod schema_ids;
mod stall;
pub mod static_retention;
#[cfg(test)]
mod tests;
mod voter;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::sleep;
use uuid::Uuid;

pub use controller::balance::ElectionConfig;
pub use controller::telemetry::ClusterMetrics;
pub use decide::{ApiError, Decision};
pub use metadata::delta::Delta;
pub use metadata::image::{MetadataImage, Topic};
pub use metadata::publish::{Publication, Subscription};
pub use metadata::record::{ConfigResource, NO_LEADER, PartitionState, ResourceKind};
pub use quorum::form::Formation;
pub use quorum::inheritance::Inheritance;
pub use quorum::restored::Backup;
pub use quorum::status::{QuorumStatus, ReplicaStatus};

use crate::cluster::quorum::storage::QuorumStorage;
use crate::security::sasl::first_users::FirstUser;
use crate::security::sasl::{ScramCredential, ScramHash};
use crate::store::stall::StallTimer;
use crate::types::BrokerId;
use crate::types::lease::Lease;
use crate::types::time::SharedClock;
use crate::types::vital::VitalTasks;
use compare::Comparison;
use metadata::publish::Publisher;
use quorum::clocks::{Clocks, RecordClock};
use quorum::contacts::Contacts;
use quorum::early_users::EarlyUsers;
use quorum::observer::Observer;
use quorum::pulse::{Pulser, Voters};
use quorum::quorum_id::OwnQuorum;
use quorum::raft::MemberId;
use quorum::raft::network::{Network, QuorumTransport};
use voter::{Start, Voter};

/// How often a node looks whether others keep it out.
const KEPT_OUT_CHECK: Duration = Duration::from_secs(2);

pub struct ClusterOptions {
    pub node_id: BrokerId,
    /// Identifies `store` if it is empty. Must be new: a voter that has lost its log must not come back under its old identity.
    pub directory_id: Uuid,
    /// New at each start of the process.
    pub incarnation_id: Uuid,
    /// Written by the first leader of a new cluster; must be what the log says in an old one.
    pub cluster_id: Arc<str>,
    /// Levels that a new cluster starts with.
    pub features: BTreeMap<Arc<str>, i16>,
    /// SCRAM users that a new cluster starts with.
    pub users: Vec<FirstUser>,
    /// Kafka's metadata, if this node has adopted its folders and has not been in the quorum since.
    pub inheritance: Option<Arc<Inheritance>>,
    /// The quorum's voters and their addresses, this node included if it is one. Addresses where the ids are not known have negative numbers instead.
    pub voters: BTreeMap<BrokerId, String>,
    /// Where other nodes reach this one's listener for controllers, if it is not among `voters`.
    pub address: String,
    pub founding: Founding,
    /// Controllers for which a voter from a backup does not wait.
    pub restores_without: BTreeSet<BrokerId>,
    pub transport: Arc<dyn QuorumTransport>,
    /// Where a voter keeps its log. `None` for a broker outside the quorum, which follows what the voters commit.
    pub store: Option<Arc<dyn QuorumStorage>>,
    pub clock: SharedClock,
    /// Nothing proves that the store has not gone back since the last process.
    pub may_be_snapshot: bool,
    pub timing: QuorumTiming,
    pub elections: ElectionConfig,
    pub metrics: ClusterMetrics,
}

/// How a voter without a log may begin a quorum.
#[derive(Clone, Copy, Debug, Default)]
pub struct Founding {
    /// Whether `controller.quorum.voters` names the voters. If not, there may be more than the configuration knows.
    pub is_quorum_named: bool,
    /// Whether a voter that knows no other one listens for a while before it begins a quorum alone.
    pub listens: bool,
    /// Whether nobody has configured the cluster's id.
    pub is_id_made_up: bool,
    /// Whether this node was told to join a cluster that exists. Then it never begins one alone.
    pub joins: bool,
    /// Whether the node has `--cluster` or `--join`, and notes by itself where the other controllers are.
    pub is_self_managed: bool,
    /// The id of the quorum that a broker outside it has followed before. It follows no other one.
    pub remembered_quorum: Option<Uuid>,
    /// Whether other voters may have joined since this one's backup. Then it does not go on alone with it.
    pub may_have_grown: bool,
    /// Whether this node has records, but no metadata any more. Then no quorum begins with it.
    pub has_lost_metadata: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct QuorumTiming {
    /// A leader that is not heard of for this long is missed (`controller.quorum.fetch.timeout.ms`).
    pub silence_ms: u64,
    /// How long an election may take before there is another one (`controller.quorum.election.timeout.ms`).
    pub election_ms: u64,
    /// The longest pause between two elections (`controller.quorum.election.backoff.max.ms`).
    pub longest_pause_ms: u64,
    /// How long another member's answer may take (`controller.quorum.request.timeout.ms`).
    pub answer_ms: u64,
    /// A broker that sends no heartbeat for this long is fenced (`broker.session.timeout.ms`).
    pub session_ms: u64,
    /// A snapshot is taken after this many log entries.
    pub snapshot_entries: u64,
}

impl Default for QuorumTiming {
    fn default() -> Self {
        Self {
            silence_ms: 2000,
            election_ms: 1000,
            longest_pause_ms: 1000,
            answer_ms: 2000,
            session_ms: 9000,
            snapshot_entries: 2048,
        }
    }
}

#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum ClusterError {
    /// Nothing happened; ask the leader.
    #[error("this node does not lead the metadata quorum (leader: {leader:?})")]
    NotLeader { leader: Option<BrokerId> },
    /// Nothing happened: the quorum's leader changed between decision and commit. May be tried again.
    #[error("the metadata changed while a change was on its way; try again")]
    Superseded,
    #[error("timed out {what}")]
    TimedOut { what: Cow<'static, str> },
    #[error("the cluster handle is closed")]
    Closed,
    /// The quorum's leader does not want it, with Kafka's code.
    #[error("{message}")]
    Refused { code: i16, message: String },
    /// It runs an older version, which does not know the request.
    #[error("node {leader} leads the metadata quorum with an older version of ottla ({what})")]
    OldLeader { leader: BrokerId, what: String },
    #[error("{0}")]
    Internal(String),
    #[error(
        "the metadata log belongs to cluster {stored}, not to {configured}: check the log directories and cluster.id"
    )]
    OtherCluster { stored: Arc<str>, configured: Arc<str> },
    #[error("the metadata quorum does not start: {0}")]
    Start(String),
}

impl ClusterError {
    /// The error that a client receives.
    pub fn kafka_error(&self) -> ResponseError {
        match self {
            // Nothing has changed. Clients look up the controller again and retry.
            Self::NotLeader { .. } | Self::Superseded | Self::Closed => ResponseError::NotController,
            Self::TimedOut { .. } => ResponseError::RequestTimedOut,
            Self::Refused { code, .. } => {
                ResponseError::try_from_code(*code).unwrap_or(ResponseError::UnknownServerError)
            }
            Self::Internal(_) | Self::OldLeader { .. } | Self::OtherCluster { .. } | Self::Start(_) => {
                ResponseError::UnknownServerError
            }
        }
    }
}

impl From<ClusterError> for ApiError {
    fn from(error: ClusterError) -> Self {
        Self::new(error.kafka_error(), error.to_string())
    }
}

/// The cluster's metadata as this node has it, and its part in deciding on them.
pub struct Cluster {
    node_id: BrokerId,
    cluster_id: Arc<str>,
    publisher: Arc<Publisher>,
    /// Use [`Self::part`].
    first_part: Part,
    /// A voter from a backup starts when its comparison has ended. Until then the node is an observer that pulls nothing.
    late_voter: Arc<OnceLock<Part>>,
    comparison: Option<Arc<Comparison>>,
    early_users: Arc<EarlyUsers>,
    pulser: Arc<Pulser>,
    clocks: Arc<Clocks>,
    /// [`ClusterOptions::address`]
    configured_address: String,
    /// Whether this broker has begun to leave the cluster: it sends no more heartbeats.
    leaves: AtomicBool,
    lease: Arc<Lease>,
    before_renewal: OnceLock<lifecycle::BeforeRenewal>,
    log_writes: Arc<StallTimer>,
    is_stale: AtomicBool,
    producer_ids: producer_ids::ProducerIds,
    has_kept_records: AtomicBool,
    /// SCRAM users that the configuration and `kafka-storage format` gave this node.
    first_users: Vec<FirstUser>,
    /// Changes of in-sync replicas that this broker asked for in vain.
    failed_isr_changes: AtomicU64,
    /// What runs beside this, and ends with it.
    tasks: Mutex<VitalTasks>,
}

enum Part {
    Voter(Box<Voter>),
    Observer(Arc<Observer>),
}

impl Cluster {
    /// Starts the node's part in the quorum. A quorum of one leads itself, and has applied its whole log, when this returns; others return at once and find
    /// each other by themselves ([`Self::joined`]).
    ///
    /// # Errors
    /// When the store cannot be read, holds another cluster, or a format that this build does not know.
    pub async fn open(options: ClusterOptions) -> Result<Arc<Self>, ClusterError> {
        let ClusterOptions {
            node_id, directory_id, cluster_id, features, users, voters, transport, store, clock, ..
        } = options;
        let producer_ids = producer_ids::ProducerIds::new(clock.clone());
        let (timing, elections, metrics) = (options.timing, options.elections, options.metrics);
        let (address, founding) = (options.address, options.founding);
        let configured_address = address.clone();
        let (publisher, first_users) = (Publisher::new(), users.clone());
        let mut network = Network {
            member: MemberId::new(node_id, directory_id),
            cluster_id: cluster_id.clone(),
            quorum: Arc::new(OwnQuorum::new(publisher.clone(), founding.remembered_quorum)),
            incarnation: options.incarnation_id,
            transport,
            contacts: Arc::new(Contacts::new(clock.clone())),
            patience: Duration::from_millis(timing.answer_ms),
            configured: Arc::new(voters.clone()),
            addresses: Arc::default(),
        };
        let log_writes = store.as_ref().map(|store| store.stall_timer()).unwrap_or_default();
        let mut tasks = VitalTasks::default();
        let (late_voter, early_users, mut comparison) = (Arc::new(OnceLock::new()), Arc::<EarlyUsers>::default(), None);
        let (first_part, voters): (_, Voters) = match store {
            None => {
                let observer = Arc::new(Observer::new(network.clone(), publisher.clone(), voters));
                tasks.spawn(observer.clone().run());
                (Part::Observer(observer.clone()), Box::new(move || observer.voters()))
            }
            Some(store) => {
                // The store knows which member this is. Under another id, the pulse would introduce a stranger.
                network.member =
                    quorum::identity::settle(&*store, network.member, voters.keys().all(|id| *id == node_id))?;
                tasks.spawn(early_users.clone().run(network.clone(), publisher.clone()));
                let start = Start {
                    network: network.clone(),
                    features,
                    users,
                    inheritance: options.inheritance,
                    voters,
                    address,
                    founding,
                    left_out: options.restores_without,
                    store,
                    clock,
                    may_be_snapshot: options.may_be_snapshot,
                    timing,
                    elections,
                    metrics,
                    publisher: publisher.clone(),
                };
                comparison = Comparison::begin(&start)?;
                if let Some(comparison) = &comparison {
                    *early_users.backup.lock() = Some(comparison.backup.image.clone());
                    let idle = Observer::new(network.clone(), publisher.clone(), comparison.backup.voters());
                    tasks.spawn(comparison.clone().start_voter(start, late_voter.clone()));
                    let late_voter = late_voter.clone();
                    let voters: Voters = Box::new(move || match late_voter.get() {
                        Some(Part::Voter(voter)) => voter.voters()(),
                        _ => BTreeMap::new(),
                    });
                    (Part::Observer(Arc::new(idle)), voters)
                } else {
                    let voter = Voter::open(start, &mut tasks).await?;
                    let voters: Voters = Box::new(voter.voters());
                    (Part::Voter(Box::new(voter)), voters)
                }
            }
        };
        let voters = Arc::new(voters);
        let clocks = Arc::new(Clocks {
            network: network.clone(),
            voters: voters.clone(),
            ahead_ms: Mutex::default(),
            later_time: Arc::default(),
        });
        tasks.spawn(clocks.clone().run());
        let lease = Arc::new(Lease::new(Duration::from_millis(timing.session_ms)));
        let pulser = Arc::new(Pulser { network, voters, publisher: publisher.clone(), lease: lease.clone() });
        tasks.spawn(pulser.clone().run());
        let tasks = Mutex::new(tasks);
        let cluster = Arc::new(Self {
            node_id,
            cluster_id,
            publisher,
            first_part,
            late_voter,
            comparison,
            early_users,
            pulser,
            clocks,
            configured_address,
            leaves: AtomicBool::new(false),
            lease,
            before_renewal: OnceLock::new(),
            log_writes,
            is_stale: AtomicBool::new(false),
            producer_ids,
            has_kept_records: AtomicBool::new(false),
            first_users,
            failed_isr_changes: AtomicU64::new(0),
            tasks,
        });
        match cluster.begin().await {
            Ok(()) => Ok(cluster),
            Err(error) => {
                // Raft's tasks hold the store: whoever is told the reason may open it again, or end the process.
                cluster.close().await;
                Err(error)
            }
        }
    }

    fn part(&self) -> &Part {
        self.late_voter.get().unwrap_or(&self.first_part)
    }

    /// The comparison of a voter from a backup, while it lasts.
    fn comparing(&self) -> Option<&Comparison> {
        self.comparison.as_deref().filter(|_| self.late_voter.get().is_none())
    }

    async fn begin(&self) -> Result<(), ClusterError> {
        self.check_cluster_id()?;
        if let Part::Voter(voter) = self.part()
            && voter.is_only_voter().await?
        {
            voter.lead_alone().await?;
            self.check_cluster_id()?;
        }
        Ok(())
    }

    /// Returns once this node has applied what makes a cluster. Waits without bound for the other voters; [`Self::formation`] says for what.
    ///
    /// # Errors
    /// When the others do not want this node, or it is of another cluster.
    pub async fn joined(&self) -> Result<(), ClusterError> {
        let joined = async {
            if let Some(comparison) = self.comparing()
                && comparison.ended().await.is_err()
            {
                std::future::pending::<()>().await;
            }
            if let Part::Voter(voter) = self.part() {
                voter.has_caught_up().await;
            }
            self.wait_applied(0).await;
            if let Part::Voter(voter) = self.part() {
                voter.is_sure().await;
            }
            *self.early_users.backup.lock() = None;
        };
        tokio::select! {
            () = joined => self.check_cluster_id(),
            why = self.refused() => Err(ClusterError::Start(why)),
        }
    }

    /// Returns why this node must stop, when the other nodes say so.
    pub async fn refused(&self) -> String {
        let as_voter = async {
            if let Some(comparison) = self.comparing()
                && let Err(why) = comparison.ended().await
            {
                return why;
            }
            match self.part() {
                Part::Voter(voter) => voter.refused().await,
                Part::Observer(_) => std::future::pending().await,
            }
        };
        let as_process = async {
            loop {
                if let Some(why) = self.pulser.network.contacts.must_stop().or_else(|| self.outvoted()) {
                    return why;
                }
                sleep(KEPT_OUT_CHECK).await;
            }
        };
        tokio::select! {
            why = as_voter => why,
            why = as_process => why,
        }
    }

    /// How far this node is on its way into the quorum.
    pub fn formation(&self) -> Formation {
        if let Some(comparison) = self.comparing() {
            return comparison.formation.borrow().clone();
        }
        match self.part() {
            Part::Voter(voter) => voter.formation(),
            Part::Observer(_) if self.image().cluster_id().is_empty() => {
                Formation::Waits(self.pulser.network.quorum.awaited())
            }
            Part::Observer(_) => Formation::Member,
        }
    }

    fn check_cluster_id(&self) -> Result<(), ClusterError> {
        let image = self.image();
        let (stored, configured) = (image.cluster_id(), &self.cluster_id);
        if stored.is_empty() || stored == configured {
            return Ok(());
        }
        Err(ClusterError::OtherCluster { stored: stored.clone(), configured: configured.clone() })
    }

    pub fn node_id(&self) -> BrokerId {
        self.node_id
    }

    /// This process's own id, new at each start.
    pub fn incarnation_id(&self) -> Uuid {
        self.pulser.network.incarnation
    }

    /// The time for new records: this node's, unless its clock is far behind most others. Their retention would take
    /// such records for old ones.
    #[inline]
    pub fn record_time_ms(&self, own_ms: i64) -> i64 {
        self.clocks.later_time.or_own(own_ms)
    }

    /// A clock that gives [`Self::record_time_ms`].
    pub fn record_clock(&self, own: SharedClock) -> SharedClock {
        Arc::new(RecordClock { own, later_time: Arc::clone(&self.clocks.later_time) })
    }

    /// Sentences about other nodes whose clocks differ much from this one's.
    pub fn wrong_clocks(&self) -> Vec<String> {
        self.clocks.ahead_ms.lock().iter().map(|(node, ahead_ms)| quorum::clocks::sentence(*node, *ahead_ms)).collect()
    }

    /// The newest image that this node has applied.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.publisher.image()
    }

    /// Whether this voter has applied what the quorum had committed at some moment since its start. Until then, its
    /// image may be of any age. Always true outside the quorum: there, nobody is served before the broker has registered.
    pub fn has_caught_up(&self) -> bool {
        match self.part() {
            Part::Voter(voter) => voter.is_caught_up(),
            // A voter from a backup is an observer while it compares itself.
            Part::Observer(_) => self.comparison.is_none(),
        }
    }

    /// Where other nodes reach this one's listener for controllers.
    pub fn own_address(&self) -> String {
        let found = self.pulser.network.addresses.own();
        if found.is_empty() { self.configured_address.clone() } else { found }
    }

    /// How a user proves its password. Voters have to log in to each other before there is a cluster with users. Until
    /// then, the first users count.
    pub fn scram_credential(&self, user: &str, hash: ScramHash) -> Option<ScramCredential> {
        let image = self.early_users.newest(self.image());
        if !image.cluster_id().is_empty() {
            return image.scram_credential(user, hash).map(|credential| ScramCredential::clone(credential));
        }
        let found = self.first_users.iter().find(|first| first.hash == hash && first.name == user);
        found.map(|first| first.credential.clone())
    }

    /// Runs `decide` on the newest image, writes the records that it decides on, and returns its reply once they are applied and published. Decisions run one
    /// after the other, on the quorum's leader only. `decide` must not block: it holds up all others.
    ///
    /// # Errors
    /// [`ClusterError::Superseded`] says that nothing happened. After [`ClusterError::TimedOut`] the change may still come.
    /// So it may after [`ClusterError::NotLeader`], if this node was deposed meanwhile: the next leader knows.
    pub async fn propose<T: Send + 'static>(
        &self,
        decide: impl FnOnce(&MetadataImage) -> Decision<T> + Send + 'static,
    ) -> Result<T, ClusterError> {
        self.propose_at(decide).await.map(|(reply, _)| reply)
    }

    /// As [`Self::propose`], with the offset of an image that holds the decision, for [`Self::wait_published`].
    pub async fn propose_at<T: Send + 'static>(
        &self,
        decide: impl FnOnce(&MetadataImage) -> Decision<T> + Send + 'static,
    ) -> Result<(T, i64), ClusterError> {
        match self.part() {
            Part::Voter(voter) => {
                voter.propose_for_client(decide).await.map_err(|error| match (error, voter.missing_majority()) {
                    (ClusterError::NotLeader { leader: None }, Some(missing)) => {
                        ClusterError::TimedOut { what: missing.into() }
                    }
                    (error, _) => error,
                })
            }
            Part::Observer(_) => Err(ClusterError::NotLeader { leader: self.leader() }),
        }
    }

    /// The image now, and every publication after it. See [`Subscription`].
    pub fn subscribe(&self) -> (Arc<MetadataImage>, Subscription) {
        self.publisher.subscribe()
    }

    /// Returns once every subscriber of this node has acknowledged the image at `offset`: local leaders serve what it created. Waits without bound; the
    /// caller has a time-out.
    pub async fn wait_published(&self, offset: i64) {
        self.publisher.wait_acknowledged(offset).await;
    }

    /// Returns once this node has applied the record at `offset`.
    pub async fn wait_applied(&self, offset: i64) {
        self.publisher.wait_applied(offset).await;
    }

    /// Whether the broker is fenced, and was not so long ago.
    pub fn has_departed_within(&self, id: BrokerId, time: Duration) -> bool {
        self.publisher.departed.within(id, time)
    }

    /// The quorum's leader as this node knows it.
    pub fn leader(&self) -> Option<BrokerId> {
        self.leader_address().map(|(leader, _)| leader)
    }

    /// The quorum's leader as this node knows it, and the address of its listener for controllers.
    pub fn leader_address(&self) -> Option<(BrokerId, String)> {
        match self.part() {
            Part::Voter(voter) => voter.leader(),
            Part::Observer(observer) => observer.leader(),
        }
    }

    /// The address of a controller, as the quorum knows it.
    pub fn controller_address(&self, id: BrokerId) -> Option<String> {
        let voters = match self.part() {
            Part::Voter(voter) => voter.members().addresses(),
            Part::Observer(observer) => observer.voters(),
        };
        voters.get(&id).filter(|address| !address.is_empty()).cloned()
    }

    pub fn is_leader(&self) -> bool {
        self.leader() == Some(self.node_id)
    }

    /// Whether this node leads the quorum, and a majority has answered it lately.
    pub fn has_quorum(&self) -> bool {
        match self.part() {
            Part::Voter(voter) => voter.has_quorum(),
            Part::Observer(_) => false,
        }
    }

    /// Whether this node was elected, and has lost its majority since. What it is asked to decide fails, but its error names the voters that are missing.
    pub fn leads_nobody(&self) -> bool {
        match self.part() {
            Part::Voter(voter) => voter.leads_nobody(),
            Part::Observer(_) => false,
        }
    }

    /// Whether this node still takes part in the quorum. It stops for good when its store fails or its log cannot be applied: the image stays readable,
    /// nothing can be proposed here, and only a restart helps.
    ///
    /// # Errors
    /// Why it stopped.
    pub fn health(&self) -> Result<(), String> {
        match self.part() {
            Part::Voter(voter) => voter.health(),
            Part::Observer(_) => Ok(()),
        }
    }

    /// How the quorum fares, for DescribeQuorum. Only the leader knows how far the others are.
    pub fn quorum_status(&self) -> QuorumStatus {
        match self.part() {
            Part::Voter(voter) => voter.status(),
            Part::Observer(observer) => observer.status(),
        }
    }

    pub fn failed_isr_changes(&self) -> u64 {
        self.failed_isr_changes.load(Ordering::Relaxed)
    }

    /// How many brokers this node has fenced as the quorum's leader because their heartbeats stopped.
    pub fn timed_out_heartbeats(&self) -> u64 {
        match self.part() {
            Part::Voter(voter) => voter.sessions.timed_out(),
            Part::Observer(_) => 0,
        }
    }

    /// How long entries of the metadata log took lately until they were committed: on the average, and the longest. Only the leader knows.
    pub fn commit_latency_ms(&self) -> (f64, f64) {
        match self.part() {
            Part::Voter(voter) => voter.commit_latency_ms(),
            Part::Observer(_) => (0.0, 0.0),
        }
    }

    /// Answers what another node has sent by this connection.
    pub async fn answer(&self, message: &[u8], connection: u64) -> Bytes {
        if let Some(comparison) = self.comparing() {
            return comparison.answer(message, connection);
        }
        match self.part() {
            Part::Voter(voter) => voter.answer(message, connection).await,
            // It has no listener for controllers.
            Part::Observer(_) => Bytes::new(),
        }
    }

    /// The other side has closed a connection by which messages may have come.
    pub fn connection_ended(&self, connection: u64) {
        self.pulser.network.contacts.connection_ended(connection);
    }

    /// Such a connection has ended in another way.
    pub fn connection_given_up(&self, connection: u64) {
        self.pulser.network.contacts.connection_given_up(connection);
    }

    /// Tells the voters that this process is about to end, so that they need not find out.
    pub async fn say_goodbye(&self) {
        self.pulser.say_goodbye().await;
    }

    /// Takes a snapshot of the metadata soon, whatever the log's length.
    ///
    /// # Errors
    /// When Raft has stopped.
    pub async fn snapshot(&self) -> Result<(), ClusterError> {
        match self.part() {
            Part::Voter(voter) => voter.snapshot().await,
            Part::Observer(_) => Ok(()),
        }
    }

    /// Ends this node's part in the quorum and lets go of its store. What was acknowledged is on disk; proposals on their way get an error. Idempotent.
    pub async fn close(&self) {
        self.tasks.lock().abort_all();
        if let Part::Voter(voter) = self.part() {
            voter.close().await;
        }
    }
}
