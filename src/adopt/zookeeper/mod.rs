//! The metadata of a Kafka with ZooKeeper: from ZooKeeper's files, from a running one, or guessed from Kafka's folders.

pub(super) mod acl;
pub(super) mod client;
pub(super) mod connector;
pub mod files;
mod nodes;
mod sasl;
pub mod stand_in;
pub(super) mod write;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::metadata::{Metadata, Partition, Topic, derived_id};
use super::records::KafkaLog;
use super::{AdoptError, Say, refuse, some_of};
use crate::cluster::ConfigResource;
use crate::cluster::metadata::record::Replicas;
use crate::config::{BrokerConfig, Origin};
use crate::protocol::wire::Reader;
use crate::types::BrokerId;
use crate::types::topic_name::is_internal;
use connector::Connector;

/// The value of `ottla.adopt.zookeeper.connect` that asks nobody.
pub(super) const NONE: &str = "none";

const WAYS_OUT: &str = "Let Kafka's ZooKeeper run at zookeeper.connect, with its own image, until Ottla has started once. Or name its dataDir and dataLogDir in ottla.adopt.zookeeper.dirs. \
    If it is lost, ottla.adopt.zookeeper.connect=none adopts the topics without their settings, and without users and ACLs";

pub(super) const GUESSED: &str = "without ZooKeeper (zookeeper.connect), the topics' settings, quotas, users and ACLs are unknown. \
    All topics get unlimited retention, and those that Kafka has compacted get an unlimited min.compaction.lag.ms, so that nothing is deleted. \
    Set these and cleanup.policy again with `ottla configs`";

const OUTDATED_FILES: &str = "ZooKeeper's files are from before this Kafka stopped, so they may have old ISRs, settings and ACLs. \
    Stop all Kafkas, and then copy the files again. If ZooKeeper has stopped first, let it run for a minute before you do that. Or let Ottla read the running ZooKeeper";

const OUTDATED_SERVER: &str = "ZooKeeper is older than Kafka's folders, so it may have old ISRs, settings and ACLs. \
    Start it with its newest data";

/// Two volumes may have different clocks.
pub(crate) const CLOCK_MARGIN_MS: i64 = 5000;
/// A Kafka that is cut off from ZooKeeper goes on writing after the end of its session. Also, nothing says that the
/// clocks of their machines agree.
const WRITES_WITHOUT_SESSION_MS: i64 = 10 * 60 * 1000;

/// How long a start waits for other Kafkas to stop. The znode of one that was killed stays for its session's timeout.
const KAFKAS_STOP_WITHIN: Duration = Duration::from_secs(90);
const KAFKAS_CHECK: Duration = Duration::from_millis(500);

const BROKER_IDS: &str = "/brokers/ids/";

type Fault = Box<dyn std::error::Error>;

/// ZooKeeper's encoding has the numbers and byte strings of Kafka's older requests.
type Fields<'a> = Reader<&'a [u8]>;

fn bytes<'a>(fields: &mut Fields<'a>) -> Result<&'a [u8], Fault> {
    Ok(fields.nullable_bytes("data")?.unwrap_or_default())
}

fn text<'a>(fields: &mut Fields<'a>) -> Result<&'a str, Fault> {
    Ok(std::str::from_utf8(bytes(fields)?)?)
}

/// ZooKeeper's nodes by their paths.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Tree {
    nodes: BTreeMap<String, Vec<u8>>,
    /// The session that owns each broker's node. Only files have it, and they keep that node after the session's end.
    sessions: BTreeMap<String, i64>,
    /// The id of the last transaction.
    pub zxid: i64,
    /// Its time. Only files have it.
    last_transaction_ms: Option<i64>,
    /// When the file with that transaction was made, if it is a copy.
    copied_at_ms: Option<i64>,
}

impl Tree {
    pub fn data(&self, path: &str) -> Option<&[u8]> {
        self.nodes.get(path).map(Vec::as_slice)
    }

    pub fn children(&self, path: &str) -> Vec<&str> {
        self.below(path).map(|(name, _)| name).filter(|name| !name.contains('/')).collect()
    }

    /// All descendants, with their paths from there on.
    fn below<'a>(&'a self, path: &str) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        let prefix = format!("{}/", path.trim_end_matches('/'));
        let from = self.nodes.range(prefix.clone()..);
        from.map_while(move |(path, data)| Some((path.strip_prefix(prefix.as_str())?, data.as_slice())))
    }

    fn note_owner(&mut self, path: &str, session_id: i64) {
        if path.contains(BROKER_IDS) {
            self.sessions.insert(path.to_owned(), session_id);
        }
    }

    fn within(&self, chroot: &str) -> Self {
        let inner = |path: &str| Some(path.strip_prefix(chroot.trim_end_matches('/'))?.to_owned());
        Self {
            sessions: self.sessions.iter().filter_map(|(path, session_id)| Some((inner(path)?, *session_id))).collect(),
            nodes: self.below(chroot).map(|(path, data)| (format!("/{path}"), data.to_vec())).collect(),
            zxid: self.zxid,
            last_transaction_ms: self.last_transaction_ms,
            copied_at_ms: self.copied_at_ms,
        }
    }
}

pub(super) struct Found {
    pub place: String,
    pub cluster_id: String,
    pub metadata: Metadata,
    pub notes: Vec<String>,
    /// The brokers whose sessions were open when ZooKeeper's files were copied.
    running_in_files: Vec<BrokerId>,
    last_transaction_ms: Option<i64>,
    copied_at_ms: Option<i64>,
}

impl Found {
    /// Whether these are files that were copied before this Kafka ended.
    pub(super) fn is_early_copy(&self, node_id: BrokerId, stopped_cleanly: bool, logs: &[&KafkaLog]) -> bool {
        let last_write_ms = logs.iter().filter_map(|log| log.last_write_ms()).max();
        let has_written_after = |time_ms: Option<i64>, margin_ms: i64| {
            time_ms.is_some_and(|time_ms| Some(time_ms.saturating_add(margin_ms)) < last_write_ms)
        };
        if has_written_after(self.copied_at_ms, CLOCK_MARGIN_MS) {
            return true;
        }

        if self.running_in_files.contains(&node_id) {
            // A Kafka that stops cleanly ends its session. That of a killed one stays open if ZooKeeper is killed too.
            stopped_cleanly
        } else {
            // The end of a session is a transaction. So this is a backup from an earlier stop, whenever it was restored.
            has_written_after(self.last_transaction_ms, WRITES_WITHOUT_SESSION_MS)
        }
    }
}

/// For metadata that seem outdated. `newer_logs` have a leader epoch that these do not know.
pub(super) fn objection_to_age(config: &BrokerConfig, newer_logs: &[String]) -> Option<String> {
    let what = if config.adopt_zookeeper_dirs.is_empty() { OUTDATED_SERVER } else { OUTDATED_FILES };
    let signs = match newer_logs {
        [] => String::new(),
        names => format!(" These partitions have newer leader epochs: {}.", some_of(names)),
    };
    (!config.adopt_allow_old_zookeeper).then(|| {
        format!(
            "{what}.{signs} If there is nothing newer, set ottla.adopt.allow.old.zookeeper=true. Then an outdated replica may lead, and old retentions and ACLs apply"
        )
    })
}

/// `None` if the configuration names no ZooKeeper. One that it names must have this cluster.
pub(super) fn find(
    config: &BrokerConfig,
    cluster_id: Option<&str>,
    logs: &[&KafkaLog],
    say: Say,
) -> Result<Option<Found>, AdoptError> {
    let connect = config.static_settings().zookeeper_connect().unwrap_or_default();
    let chroot = connector::chroot(connect);
    let folders: Vec<PathBuf> = config.adopt_zookeeper_dirs.iter().map(PathBuf::from).collect();
    let (place, tree) = if connect == NONE || (connect.is_empty() && folders.is_empty()) {
        return Ok(None);
    } else if folders.is_empty() {
        (format!("ZooKeeper at {connect}"), client::read(&Connector::of(config), patience(config), say))
    } else {
        let tree = files::read(&folders).map(|tree| tree.within(nodes::chroot_of(&tree, cluster_id).unwrap_or(chroot)));
        (format!("ZooKeeper's files in {}", some_of(&config.adopt_zookeeper_dirs)), tree.map_err(Fault::from))
    };
    let found = tree.and_then(|tree| {
        let stored = nodes::cluster_id(&tree, "").ok_or("it has no Kafka cluster")?;
        if let Some(own) = cluster_id.filter(|own| *own != stored) {
            return Err(format!("it has the cluster {stored}, but the folders belong to {own}").into());
        }
        let metadata = nodes::read(&tree)?;
        // A snapshot without its log looks like a young cluster.
        if !logs.is_empty() && logs.iter().all(|log| tree.data(&format!("/brokers/topics/{}", log.topic)).is_none()) {
            return Err("it knows none of the topics in Kafka's folders".into());
        }
        let running = tree.sessions.keys().filter_map(|path| path.strip_prefix(BROKER_IDS)?.parse().ok());
        let running_in_files = running.collect();
        Ok(Found {
            place: place.clone(),
            cluster_id: stored,
            metadata,
            notes: nodes::left_out(&tree),
            running_in_files,
            last_transaction_ms: tree.last_transaction_ms,
            copied_at_ms: tree.copied_at_ms,
        })
    });
    found.map(Some).or_else(|what| refuse(format!("cannot take Kafka's metadata from {place}: {what}. {WAYS_OUT}")))
}

/// While another Kafka runs, ZooKeeper's ISRs are not final, and Ottla could elect a replica that lacks its records.
pub(super) fn await_stop_of_other_kafkas(config: &BrokerConfig, node_id: BrokerId, say: Say) -> Result<(), AdoptError> {
    let began = Instant::now();
    let mut has_told = false;
    loop {
        let running = other_kafkas(config, node_id);
        if running.is_empty() {
            return Ok(());
        }

        let obstacle = kafkas_still_run(&some_of(running));
        if began.elapsed() >= KAFKAS_STOP_WITHIN {
            return refuse(obstacle);
        }
        if !std::mem::replace(&mut has_told, true) {
            say(&format!("waiting: {obstacle}"));
        }
        std::thread::sleep(KAFKAS_CHECK);
    }
}

/// Those that a running ZooKeeper lists. Empty if it does not answer, so ask again when [`find`] has reached it.
pub(super) fn other_kafkas(config: &BrokerConfig, node_id: BrokerId) -> Vec<BrokerId> {
    let connect = config.static_settings().zookeeper_connect().unwrap_or(NONE);
    if connect == NONE || !config.adopt_zookeeper_dirs.is_empty() {
        return Vec::new();
    }

    let Ok(mut session) = Connector::of(config).open(client::SESSION_MS) else { return Vec::new() };
    let ids = session.running_kafkas().unwrap_or_default();
    session.close();
    ids.into_iter().filter(|id| *id != node_id).collect()
}

pub(super) fn kafkas_still_run(ids: &str) -> String {
    format!("these brokers of Apache Kafka still run: {ids}. Ottla cannot be in one cluster with them: stop them all")
}

/// Gives up in silence: the caller's next step says what is lost without ZooKeeper.
pub(super) fn wait_for_answer(config: &BrokerConfig, say: Say) {
    if config.static_settings().zookeeper_connect().is_some_and(|connect| connect != NONE) {
        let _ = client::read(&Connector::of(config), patience(config), say);
    }
}

/// ZooKeeper's container may start at the same time as this one.
pub(super) fn patience(config: &BrokerConfig) -> Duration {
    given_patience(config).unwrap_or(Duration::from_secs(30))
}

pub(super) fn given_patience(config: &BrokerConfig) -> Option<Duration> {
    let ms: u32 = config.static_settings().get("zookeeper.connection.timeout.ms")?.trim().parse().ok()?;
    Some(Duration::from_millis(ms.into()))
}

/// What the folders of a single broker tell.
pub(super) fn guess(logs: &[&KafkaLog], node_id: BrokerId) -> Metadata {
    let mut metadata = Metadata::default();
    for log in logs {
        let id = log.topic_id.unwrap_or_else(|| derived_id(&log.topic));
        let topic = metadata.topics.entry(log.topic.clone()).or_insert(Topic { id, partitions: BTreeMap::new() });
        topic
            .partitions
            .insert(log.partition, Partition { replicas: Replicas::from([node_id]), ..Partition::default() });
        let configs = metadata.configs.entry(ConfigResource::topic(log.topic.as_str())).or_default();
        configs.extend(["retention.ms", "retention.bytes"].map(|key| (key.to_owned(), "-1".to_owned())));
        // The broker's default could be compaction, which deletes records, too.
        let policy = configs.entry("cleanup.policy".to_owned()).or_insert_with(|| "delete".to_owned());
        let is_surely_compacted = is_internal(&log.topic) || log.topic == "_schemas";
        if log.is_compacted || is_surely_compacted {
            *policy = "compact".to_owned();
        }
        // Its policy may have changed since. But Kafka Connect refuses a topic of its own with `delete`.
        if log.is_compacted && !is_surely_compacted {
            let lags = ["min.compaction.lag.ms", "max.compaction.lag.ms"];
            configs.extend(lags.map(|key| (key.to_owned(), i64::MAX.to_string())));
        }
    }
    metadata
}

/// Keys of a Kafka with ZooKeeper that Ottla does not know, and without which it would be more open.
pub(super) fn objections_to_old_keys(config: &BrokerConfig) -> Vec<String> {
    if config.adopt_allow_open {
        return Vec::new();
    }
    let settings = config.static_settings();
    let given = |key: &str| settings.get(key).map(str::trim).filter(|value| !value.is_empty());
    let mut objections = Vec::new();

    let is_elsewhere = |url: &&str| ![given("zookeeper.connect"), settings.zookeeper_connect()].contains(&Some(*url));
    if let Some(url) = given("authorizer.zookeeper.url").filter(is_elsewhere)
        && config.has_authorizer()
        && config.allows_without_acl()
    {
        objections.push(format!(
            "Kafka keeps its ACLs at {url} (authorizer.zookeeper.url), where Ottla does not read them. So allow.everyone.if.no.acl.found=true would open every topic. Set it to false until you have made the ACLs again"
        ));
    }

    // A meeting adds `listeners`, and empties `host.name` if they were there before.
    let has_own_listeners = settings.origin("listeners").is_some_and(|origin| origin != Origin::Ottla);
    let is_one_interface = |host: &&str| !["0.0.0.0", "::"].contains(host);
    if let Some(host) = given("host.name").filter(is_one_interface)
        && !has_own_listeners
    {
        let port = given("port").unwrap_or("9092");
        objections.push(format!(
            "Ottla ignores host.name, and would listen on all interfaces. Set listeners=PLAINTEXT://{host}:{port}"
        ));
    }
    objections
}

/// Why a broker with this configuration cannot do without the users and ACLs in ZooKeeper.
pub(super) fn objection_to_guessing(config: &BrokerConfig) -> Option<String> {
    if config.has_authorizer() && config.allows_without_acl() && !config.adopt_allow_open {
        return Some(
            "without ZooKeeper's ACLs, allow.everyone.if.no.acl.found=true would open every topic. Set it to false until you have made the ACLs again, or let Ottla read ZooKeeper".to_owned(),
        );
    }
    let is_closed = config.has_authorizer() || config.listeners.broker.iter().any(|one| one.protocol.has_login());
    let is_chosen = config.static_settings().zookeeper_connect() == Some(NONE);
    (is_closed && !is_chosen).then(|| format!("the users and ACLs of this broker are in ZooKeeper. {WAYS_OUT}"))
}
