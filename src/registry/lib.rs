//! The schema registry. Its schemas are in the topic `_schemas`. It knows no HTTP and no rights: see `web/registry`.
//!
//! ```text
//! a change -> leader.rs   on the leader of `_schemas`; other nodes pass it on (message.rs)
//!          -> rules.rs    state + change -> records (record.rs), which the leader appends
//!          -> ids.rs      a new id goes into the cluster's metadata first
//! a read   -> follow.rs   on every node: gets the committed records from the leader
//!          -> state.rs    answers from memory
//! ```

use ottla_base::{client, metrics, protocol, security, types};
use ottla_coordinators::{coordinator, group};
use ottla_replication::{cluster, peers, replica};
use ottla_schema as schema;
use ottla_store as store;

pub mod content;
mod contract;
pub mod error;
mod follow;
pub mod ids;
mod leader;
pub mod message;
mod others;
mod parser;
mod partitions;
mod record;
pub mod rules;
pub mod settings;
pub mod state;
pub mod subject;
#[cfg(test)]
mod tests;

use arc_swap::ArcSwap;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::cluster::metadata::format::CHECKED_CALLERS_SINCE;
use crate::coordinator::log::CoordinatorLog;
use crate::coordinator::replica_log::ReplicaLog;
use crate::group::GroupCoordinator;
use crate::metrics::{Scrape, table};
use crate::peers::brokers::Brokers;
use crate::schema::{Format, Schema};
use crate::types::BrokerId;
use crate::types::time::SharedClock;
use crate::types::topic_name::SCHEMAS_TOPIC;
pub use error::RegistryError;
use error::Result;
use message::{Question, UncheckedUser};
use rules::{Change, Rules};
use state::{Filter, State, Version};

/// How long a request waits for a leader. So it has its answer within a second.
const LEADER_PATIENCE: Duration = Duration::from_millis(900);

/// How long a request waits for a leader that works on it. Less than a node waits for another one's answer.
const WORK_PATIENCE: Duration = Duration::from_secs(8);

const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// So many requests parse or compare schemas at a time. The other cores stay free for records.
const THREADS: usize = 2;

/// How a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchemaId {
    Number(i32),
    Guid(Uuid),
}

/// A record's schema.
#[derive(Clone)]
pub struct Found {
    pub id: i32,
    /// Whether the subject in the question has this schema. A soft-deleted version counts.
    pub is_in_subject: bool,
    pub version: Version,
}

impl Found {
    pub fn schema_type(&self) -> Format {
        self.version.schema.content.format
    }

    pub fn version(&self) -> &Version {
        &self.version
    }
}

pub struct SchemaRegistry {
    log: ReplicaLog,
    brokers: Brokers,
    groups: Arc<GroupCoordinator>,
    clock: SharedClock,
    state: ArcSwap<State>,
    rounds: follow::Rounds,
    parser: parser::Parser,
    /// Held for each change.
    writer: Mutex<Option<others::Search>>,
    /// Set while the last change that this node has tried to append is a soft deletion.
    last_deletion: parking_lot::Mutex<Option<leader::SoftDeletion>>,
    threads_for_requests: Arc<Semaphore>,
    /// Separate, so that no producer waits behind a slow comparison.
    threads_for_records: Arc<Semaphore>,
}

impl SchemaRegistry {
    /// It reads nothing until [`Self::follow`] runs.
    pub fn new(log: ReplicaLog, groups: Arc<GroupCoordinator>, clock: SharedClock) -> Arc<Self> {
        let config = log.config.load_full();
        Arc::new(Self {
            brokers: Brokers::new(&log.quorum_leader, config.node_id, &config.listeners.inter_broker),
            log: ReplicaLog { topic: SCHEMAS_TOPIC, ..log },
            groups,
            clock,
            state: ArcSwap::default(),
            rounds: follow::Rounds::default(),
            parser: parser::Parser::default(),
            writer: Mutex::default(),
            last_deletion: parking_lot::Mutex::default(),
            threads_for_requests: Arc::new(Semaphore::new(THREADS)),
            threads_for_records: Arc::new(Semaphore::new(THREADS)),
        })
    }

    /// What this node has read so far. Call [`Self::catch_up`] before you say that something does not exist.
    pub fn state(&self) -> Arc<State> {
        self.state.load_full()
    }

    /// Whether the state has been complete at some time.
    pub fn is_loaded(&self) -> bool {
        self.brokers.cluster.image().topic_id(SCHEMAS_TOPIC).unwrap_or_default() == self.state.load().position.topic_id
    }

    /// Looks only at [`Self::state`]. `subject` also gives the context, and may be empty.
    pub fn find(&self, id: SchemaId, subject: &str) -> Option<Found> {
        let state = self.state.load();
        let target = state.alias_target(subject);
        let subject = target.as_deref().unwrap_or(subject);
        let is_in_subject =
            |version: &Version| *version.subject == *subject || subject::split(&version.subject).1 == subject;
        let version = match id {
            SchemaId::Number(id) => state.by_id(id, subject),
            SchemaId::Guid(guid) => state
                .uses_of_guid(guid)
                .find(|version| is_in_subject(version))
                .or_else(|| state.uses_of_guid(guid).next()),
        }?;
        ids::check_not_replaced(&self.used_ids(), version).ok()?;
        Some(Found { id: version.id, is_in_subject: is_in_subject(version), version: version.clone() })
    }

    /// As [`Self::find`], but only in the context of the subject, or of its target if it is an alias. Any producer can
    /// create a subject of the same name in another context, where no earlier version limits it.
    pub fn find_in_own_context(&self, id: SchemaId, subject: &str) -> Option<Found> {
        let state = self.state.load();
        let target = state.alias_target(subject);
        let subject = target.as_deref().unwrap_or(subject);
        let context = subject::context(subject);

        let ids: Vec<i32> = match id {
            SchemaId::Number(id) => vec![id],
            SchemaId::Guid(guid) => state.ids_of_guid(context, guid).collect(),
        };
        let in_subject = ids.iter().find_map(|id| state.use_in(subject, *id));
        let version = in_subject.or_else(|| state.uses(context, *ids.first()?).next())?;
        ids::check_not_replaced(&self.used_ids(), version).ok()?;
        Some(Found { id: version.id, is_in_subject: in_subject.is_some(), version: version.clone() })
    }

    pub fn latest(&self, subject: &str) -> Option<Found> {
        let state = self.state.load();
        let version =
            state.version(state.alias_target(subject).as_deref().unwrap_or(subject), content::LATEST, Filter::Live)?;
        Some(Found { id: version.id, is_in_subject: true, version: version.clone() })
    }

    pub fn subjects_of(&self, found: &Found) -> Vec<Arc<str>> {
        let state = self.state.load();
        let uses = state.uses(subject::context(&found.version.subject), found.id);
        let mut subjects: Vec<_> = uses.map(|version| Arc::clone(&version.subject)).collect();
        subjects.dedup();
        subjects
    }

    pub fn cached(&self, found: &Found) -> Option<Arc<Schema>> {
        found.version.schema.parsed.lock().upgrade()
    }

    /// Blocks, unless the schema is cached.
    pub fn parse(&self, found: &Found) -> Result<Arc<Schema>> {
        self.parser.stored(&self.state(), &found.version)
    }

    pub async fn parsed(self: &Arc<Self>, found: &Found) -> Result<Arc<Schema>> {
        if let Some(parsed) = self.cached(found) {
            return Ok(parsed);
        }
        let found = found.clone();
        self.work_on_records(move |registry| registry.parse(&found)).await
    }

    /// Runs a job that applies schemas to records, on a thread that may block.
    pub async fn work_on_records<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let registry = Arc::clone(self);
        on_thread(&self.threads_for_records, move || job(&registry)).await
    }

    /// Runs a job that parses schemas or goes through many subjects, on a thread that may block.
    pub async fn work<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(Rules<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let registry = Arc::clone(self);
        on_thread(&self.threads_for_requests, move || {
            job(Rules { state: &registry.state(), parser: &registry.parser, used_ids: &registry.used_ids() })
        })
        .await
    }

    /// Returns when the change is committed. Call [`Self::catch_up`] first: it fails quickly if the leader is silent.
    /// `user` is for a node that cannot check rights itself.
    pub async fn change(self: &Arc<Self>, change: Change, user: Option<UncheckedUser>) -> Result<Value> {
        let (change, mut deadline) = (Arc::new(change), Instant::now() + LEADER_PATIENCE);
        if self.leader() == Ok(None) {
            // A request that is refused, or changes nothing, creates no topic.
            let tried = Arc::clone(&change);
            let decision = self.work(move |rules| rules.decide(&tried)).await?;
            if decision.records.is_empty() {
                return Ok(decision.answer);
            }
            let created = timeout(WORK_PATIENCE, self.log.ensure_topic()).await;
            created.map_err(RegistryError::no_leader)?.map_err(|error| RegistryError::store(error.0))?;
            deadline = Instant::now() + WORK_PATIENCE;
        }
        loop {
            match self.change_at_leader(Arc::clone(&change), user.clone()).await {
                Err(error) if error.is_retriable() && !change.is_repeatable() => {
                    return Err(error.with_unknown_outcome());
                }
                Err(error) if error.is_retriable() && Instant::now() < deadline => sleep(RETRY_PAUSE).await,
                Err(error) => return Err(error),
                Ok(answer) => {
                    // So that reads by id see it at once. It is committed even if this fails.
                    let _ = self.catch_up().await;
                    return Ok(answer);
                }
            }
        }
    }

    async fn change_at_leader(self: &Arc<Self>, change: Arc<Change>, user: Option<UncheckedUser>) -> Result<Value> {
        match self.leader()?.ok_or_else(|| RegistryError::no_leader("the topic does not exist"))? {
            leader if leader == self.brokers.own_id => self.change_as_leader(change).await,
            leader => {
                let question = match user {
                    Some(user) if self.brokers.cluster.image().format_version() >= CHECKED_CALLERS_SINCE => {
                        Question::ChangeFor(change, user)
                    }
                    _ => Question::Change(change),
                };
                Ok(self.ask_leader(leader, &question).await?.0)
            }
        }
    }

    /// `None` if the topic does not exist.
    fn leader(&self) -> Result<Option<BrokerId>> {
        let image = self.brokers.cluster.image();
        match image.topic(SCHEMAS_TOPIC).map(|topic| topic.partitions.as_slice()) {
            None => Ok(None),
            Some([first, ..]) if first.leader >= 0 => Ok(Some(first.leader)),
            Some(_) => Err(RegistryError::no_leader("no replica that is in sync is running")),
        }
    }

    fn check_enabled(&self) -> Result<()> {
        let config = self.log.config.load();
        if config.registry_enable && config.is_broker() {
            return Ok(());
        }
        Err(RegistryError::store(format!("node {} is no broker, or has ottla.registry.enable=false", config.node_id)))
    }

    pub fn collect(&self, scrape: &mut Scrape) {
        let state = self.state();
        if state.position.topic_id.is_nil() {
            return;
        }
        scrape.set(&table::REGISTRY_SUBJECTS, &[], state.live_subject_count() as f64);
        for format in Format::ALL {
            scrape.set(&table::REGISTRY_SCHEMAS, &[("type", format.name())], state.id_count(format) as f64);
            let schema_type = format.name().to_lowercase();
            scrape.set(
                &table::REGISTRY_SCHEMAS_BY_TYPE,
                &[("schema_type", &schema_type)],
                state.id_count(format) as f64,
            );
        }
        scrape.set(
            &table::REGISTRY_REGISTERED,
            &[],
            Format::ALL.into_iter().map(|format| state.id_count(format) as f64).sum(),
        );
        scrape.set(&table::REGISTRY_LEADER, &[], f64::from(self.led().is_ok()));
    }
}

/// The job keeps its place among the threads even if nobody waits for it any more.
async fn on_thread<T: Send + 'static>(
    threads: &Arc<Semaphore>,
    job: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let place = Arc::clone(threads).acquire_owned().await;
    let done = tokio::task::spawn_blocking(move || {
        let _place = place;
        job()
    });
    done.await.map_err(|error| RegistryError::new(500, format!("The work on a schema failed: {error}")))?
}
