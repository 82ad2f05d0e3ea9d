//! What an adoption would take over, and what is in its way. Making a plan changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use uuid::Uuid;

use super::back::Ancestry;
use super::folder::{Folder, is_used};
use super::guards::Guards;
use super::metadata::{Metadata, derived_id};
use super::records::{self, KafkaLog, Survey, Target};
use super::{AdoptError, Say, failed, kraft, now_ms, progress, refuse, settings, some_of, space, zookeeper};
use crate::cluster::decide::features::METADATA_VERSION;
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::{adopted_brokers, adoption_time};
use crate::cluster::{ConfigResource, Delta, Inheritance, MetadataImage};
use crate::config::BrokerConfig;
use crate::config::container::APACHE_CLUSTER_ID;
use crate::config::kafka_folder::{KafkaIdentity, is_home};
use crate::config::key::split_list;
use crate::config::meta_properties::{self, random_id_text};
use crate::types::BrokerId;
use crate::types::topic_name::validate_topic_name;

/// Kafka goes on with its own producer ids when it comes back. If Ottla had used one of them, Kafka would drop new records
/// as duplicates. So Ottla's ids begin far above, and the clock keeps those of two adoptions apart.
const PRODUCER_ID_GAP: i64 = 1_000_000_000;
const PRODUCER_IDS_PER_MS: i64 = 1000;

/// Where the metadata are from.
#[derive(PartialEq, Eq)]
pub(super) enum Source {
    KRaft,
    ZooKeeper(String),
    Folders,
}

pub(super) struct Plan {
    pub(super) node_id: BrokerId,
    pub(super) cluster_id: String,
    source: Source,
    pub(super) metadata: Metadata,
    ancestry: Ancestry,
    /// With the home of each log directory.
    pub(super) surveys: Vec<(PathBuf, Survey)>,
    pub needed_settings: BTreeMap<String, Option<String>>,
    /// What is not taken over as it is.
    pub(super) notes: Vec<String>,
    /// Why no configuration can adopt these folders.
    pub(super) obstacles: Vec<String>,
}

impl Plan {
    /// As [`Self::new`], from metadata that no running Kafka changes any more.
    pub(super) fn for_start(config: &BrokerConfig, folders: &[Folder], say: Say) -> Result<Self, AdoptError> {
        let KafkaIdentity { node_id, uses_zookeeper, .. } = identity(folders)?;
        if !uses_zookeeper || has_left_zookeeper(config, folders)? {
            return Self::new(config, folders, say);
        }

        loop {
            zookeeper::await_stop_of_other_kafkas(config, node_id, say)?;
            let plan = Self::new(config, folders, say)?;
            if zookeeper::other_kafkas(config, node_id).is_empty() {
                return Ok(plan);
            }
        }
    }

    pub(super) fn new(config: &BrokerConfig, folders: &[Folder], say: Say) -> Result<Self, AdoptError> {
        let KafkaIdentity { node_id, mut cluster_id, uses_zookeeper } = identity(folders)?;
        let uses_zookeeper = uses_zookeeper && !has_left_zookeeper(config, folders)?;
        let (mut surveys, mut notes) = (Vec::new(), Vec::new());
        for folder in folders.iter().filter(|folder| config.log_dirs().contains(&folder.home)) {
            let survey = records::survey(&folder.path, &progress("reading what Kafka had not synced", say))?;
            notes.extend(survey.notes.iter().cloned());
            surveys.push((folder.home.clone(), survey));
        }
        let logs: Vec<&KafkaLog> = surveys.iter().flat_map(|(_, survey)| &survey.partitions).collect();
        let mut is_early_copy = false;
        let (source, mut metadata) = if !uses_zookeeper {
            (Source::KRaft, kraft::find(folders)?)
        } else if let Some(found) = zookeeper::find(config, cluster_id.as_deref(), &logs, say)? {
            let stopped_cleanly = surveys.iter().any(|(_, survey)| survey.stopped_cleanly);
            is_early_copy = found.is_early_copy(node_id, stopped_cleanly, &logs);
            cluster_id = Some(found.cluster_id);
            notes.extend(found.notes);
            (Source::ZooKeeper(found.place), found.metadata)
        } else {
            notes.push(zookeeper::GUESSED.to_owned());
            (Source::Folders, zookeeper::guess(&logs, node_id))
        };
        let ancestry = Ancestry::new(config, folders, &source, &metadata)?;
        let used_id = logs.iter().filter_map(|log| log.max_producer_id).filter(|id| *id < i64::MAX / 2);
        let above = used_id.fold(metadata.next_producer_id, i64::max).saturating_add(PRODUCER_ID_GAP);
        metadata.next_producer_id = above.max(now_ms().saturating_mul(PRODUCER_IDS_PER_MS));
        let found = settings::translate(&mut metadata, node_id, uses_zookeeper);
        notes.extend(found.notes);
        let cluster_id = cluster_id.unwrap_or_else(random_id_text);
        let (needed_settings, obstacles) = (found.needed, found.obstacles);
        let mut plan =
            Self { node_id, cluster_id, source, metadata, ancestry, surveys, needed_settings, notes, obstacles };
        plan.check_metadata();
        let newer_logs = plan.match_folders();
        if matches!(plan.source, Source::ZooKeeper(_)) && (is_early_copy || !newer_logs.is_empty()) {
            plan.obstacles.extend(zookeeper::objection_to_age(config, &newer_logs));
        }
        plan.obstacles.extend(plan.surveys.iter().filter_map(|(home, survey)| space::shortage(home, survey)));
        Ok(plan)
    }

    fn logs(&self) -> impl Iterator<Item = &KafkaLog> {
        self.surveys.iter().flat_map(|(_, survey)| &survey.partitions)
    }

    /// Every folder is adopted. If the quorum does not know it, the broker keeps it as a stray.
    pub(super) fn target(&self, config: &BrokerConfig, log: &KafkaLog) -> Target {
        let topic_id = topic_id(&self.metadata, log);
        let topic = self.metadata.topics.get(&log.topic).filter(|topic| topic.id == topic_id);
        let known = topic.and_then(|topic| topic.partitions.get(&log.partition));
        let has_other_replicas = known.is_some_and(|known| known.replicas.len() > 1);
        let is_compacted = self.is_compacted(config, &log.topic);
        Target {
            topic_id,
            leader_epoch: known.map(|known| known.leader_epoch).or(log.last_epoch).unwrap_or(0),
            mends_from: log.first_gap(is_compacted).filter(|_| has_other_replicas),
            is_compacted,
        }
    }

    fn is_compacted(&self, config: &BrokerConfig, topic: &str) -> bool {
        let stored = |resource, key: &str| self.metadata.configs.get(&resource)?.get(key);
        let policy = stored(ConfigResource::topic(topic), "cleanup.policy")
            .or_else(|| stored(ConfigResource::broker(self.node_id), "log.cleanup.policy"))
            .or_else(|| stored(ConfigResource::all_brokers(), "log.cleanup.policy"));
        policy.map_or(config.topic_defaults.cleanup_compact, |policy| policy.contains("compact"))
    }

    fn check_metadata(&mut self) {
        if self.metadata.is_migrating {
            self.obstacles
                .push("the cluster is on its way from ZooKeeper to KRaft. Finish or revert that with Kafka".to_owned());
        }
        let broken = self.metadata.topics.iter().filter(|(name, topic)| {
            let is_whole =
                topic.partitions.iter().zip(0..).all(|((index, one), at)| *index == at && !one.replicas.is_empty());
            !is_whole || topic.partitions.is_empty() || validate_topic_name(name).is_err()
        });
        let broken = some_of(broken.map(|(name, _)| name));
        if !broken.is_empty() {
            self.obstacles.push(format!(
                "some partitions of these topics are unknown: {broken}. Name all of Kafka's log.dirs, and its ZooKeeper if it has one"
            ));
        }
        let ranges = some_of(self.metadata.unreadable_ranges());
        if !ranges.is_empty() {
            self.obstacles.push(format!(
                "Ottla cannot read the hosts of these ACLs: {ranges}. Write them in Kafka without leading zeros, brackets and zones"
            ));
        }
        let off = some_of(self.metadata.levels().filter(|(_, level)| *level == 0).map(|(name, _)| name));
        if !off.is_empty() {
            self.notes.push(format!(
                "these features stay at level 0, as in this Kafka: {off}. Raise them with `ottla features upgrade` after `ottla adopt --finish`"
            ));
        }
    }

    /// Compares the partitions' folders with the metadata. Returns those with a leader epoch that these do not know.
    fn match_folders(&mut self) -> Vec<String> {
        let (mut here, mut strays) = (BTreeSet::new(), Vec::new());
        let mut newer_logs = Vec::new();
        let surveys = self.surveys.iter().map(|(_, survey)| survey);
        for (log_dir, log) in surveys.flat_map(|survey| survey.partitions.iter().map(|log| (&survey.path, log))) {
            let (id, name) = (topic_id(&self.metadata, log), format!("{}-{}", log.topic, log.partition));
            let topic = self.metadata.topics.get_mut(&log.topic).filter(|topic| topic.id == id);
            let known = topic.and_then(|topic| topic.partitions.get_mut(&log.partition));
            let Some(known) = known.filter(|known| known.replicas.contains(&self.node_id)) else {
                strays.push(name);
                continue;
            };
            if log.last_epoch > Some(known.leader_epoch) {
                newer_logs.push(name.clone());
            }
            known.leader_epoch = known.leader_epoch.max(log.last_epoch.unwrap_or(0));
            if known.replicas.len() == 1 {
                self.obstacles.extend(log.objection_to_gaps(log_dir));
            }
            if !here.insert((log.topic.as_str(), log.partition)) {
                self.obstacles.push(format!("two log directories have {name}. Move the outdated folder away"));
            }
        }
        let counted =
            self.metadata.partitions().filter(|(.., partition)| partition.candidates().contains(&self.node_id));
        let missing = counted.filter(|(topic, index, _)| !here.contains(&(*topic, *index)));
        let missing = some_of(missing.map(|(topic, index, _)| format!("{topic}-{index}")));
        if !missing.is_empty() {
            self.obstacles.push(format!(
                "the metadata count on partitions that are in none of these folders: {missing}. Mount and name all of Kafka's log.dirs. If the partitions are lost, start Kafka once, so that it makes them again"
            ));
        }
        if !strays.is_empty() {
            self.notes.push(format!(
                "the metadata do not give these folders to this broker, so they are kept but not served (`ottla store strays`): {}",
                some_of(strays)
            ));
        }
        newer_logs
    }

    fn other_brokers(&self) -> BTreeSet<BrokerId> {
        let replicas = self.metadata.partitions().flat_map(|(.., partition)| partition.replicas.iter());
        replicas.chain(self.metadata.listeners.keys()).copied().filter(|id| *id != self.node_id).collect()
    }

    pub(super) fn is_alone(&self, config: &BrokerConfig) -> bool {
        config.is_controller() && named_voters(config) <= 1 && self.other_brokers().is_empty()
    }

    pub(super) fn levels(&self) -> Vec<(String, i16)> {
        let levels = self.metadata.levels().filter(|(name, _)| *name != METADATA_VERSION);
        levels.map(|(name, level)| (name.to_owned(), level)).collect()
    }

    pub(super) fn guards(&self) -> Guards {
        let Metadata { acls, users, listeners, .. } = &self.metadata;
        let listeners = listeners.get(&self.node_id).cloned().unwrap_or_default();
        Guards { has_acls: !acls.is_empty(), has_users: !users.is_empty(), listeners, is_unknown: false }
    }

    /// What has to change in this configuration.
    pub(super) fn demands(&self, config: &BrokerConfig) -> Vec<String> {
        let mut demands = Vec::from_iter(self.guards().missing_in(config));
        let Self { node_id, cluster_id, .. } = self;
        if config.node_id != *node_id {
            demands.push(format!(
                "the folders belong to node {node_id}, but node.id is {}. Set node.id={node_id}",
                config.node_id
            ));
        }
        if let Some(other) = config.cluster_id().filter(|id| *id != APACHE_CLUSTER_ID && *id != cluster_id.as_str()) {
            demands.push(format!(
                "the folders belong to cluster {cluster_id}, not to {other}. Set CLUSTER_ID={cluster_id}"
            ));
        }
        let mut directories = config.log_dirs().into_iter().chain([config.metadata_log_dir()]);
        if let Some(own) = directories.find(|directory| !is_home(directory) && is_used(directory)) {
            demands.push(format!(
                "{} has data of Ottla. Name either Kafka's folders or Ottla's in log.dirs",
                own.display()
            ));
        }
        for (name, stored) in &self.needed_settings {
            let given = config.static_settings().get(name);
            let fits = |given| stored.as_ref().is_none_or(|stored| settings::can_replace(name, given, stored));
            if !given.is_some_and(fits) {
                demands.push(settings::demand_for(name));
            }
        }
        demands.extend(self.demand_of_quorum(config));
        demands.extend(settings::objection_to_tiering(config));
        if self.source != Source::KRaft {
            demands.extend(zookeeper::objections_to_old_keys(config));
        }
        if self.source == Source::Folders {
            demands.extend(zookeeper::objection_to_guessing(config));
        }
        demands
    }

    /// Each node of a cluster would otherwise begin a cluster of its own.
    fn demand_of_quorum(&self, config: &BrokerConfig) -> Option<String> {
        let (named, voters) = (named_voters(config), self.metadata.voters);
        match self.source {
            Source::KRaft if config.is_controller() && named.max(1) < voters => Some(format!(
                "Kafka's quorum has {voters} voters. Name all of them in controller.quorum.voters or controller.quorum.bootstrap.servers"
            )),
            Source::KRaft | Source::ZooKeeper(_) if named == 0 && !self.other_brokers().is_empty() => Some(format!(
                "the cluster also has the brokers {}. Let them meet at a running ZooKeeper (zookeeper.connect, with a login if zookeeper.set.acl is true), or give all nodes process.roles, controller.quorum.voters and a listener for controllers (docs/replace-kafka.md)",
                some_of(self.other_brokers())
            )),
            Source::Folders if !self.is_alone(config) => {
                Some("only ZooKeeper knows which replicas of a cluster are in sync. Set zookeeper.connect or ottla.adopt.zookeeper.dirs".to_owned())
            }
            _ => None,
        }
    }

    pub(super) fn inheritance(&self) -> Result<Inheritance, AdoptError> {
        let mut records = self.metadata.records();
        records.push(self.ancestry.record()?);
        // The quorum must never fail on them.
        let mut image = MetadataImage::default();
        apply(&mut image, &records, &mut Delta::default()).map_err(failed)?;

        records.extend(adopted_brokers::await_all(&image));
        records.push(adoption_time::record(now_ms()));
        Ok(Inheritance { position: self.metadata.position, records })
    }

    pub(super) fn origin(&self) -> String {
        let source = match &self.source {
            Source::KRaft => "KRaft's log",
            Source::ZooKeeper(place) => place.as_str(),
            Source::Folders => "the names of its folders",
        };
        let paths = some_of(self.surveys.iter().map(|(_, survey)| survey.path.display()));
        format!(
            "Apache Kafka's data in {paths}: node {} of cluster {}, with metadata from {source}",
            self.node_id, self.cluster_id
        )
    }

    pub(super) fn contents(&self) -> Vec<String> {
        let Metadata { topics, configs, quotas, users, acls, tokens, .. } = &self.metadata;
        let sum = |of: fn(&KafkaLog) -> u64| self.logs().map(of).sum::<u64>();
        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        let users: BTreeSet<&String> = users.keys().map(|(name, _)| name).collect();
        vec![
            format!("topics: {} ({})", topics.len(), some_of(topics.keys())),
            format!(
                "partitions here: {}, records: {} MiB, to copy from old formats: {} MiB, open transactions: {}, states of producers: {}",
                self.logs().count(),
                mib(sum(|log| log.bytes)),
                mib(sum(|log| log.old_format_bytes)),
                sum(|log| log.open_transactions as u64),
                sum(|log| log.producers as u64),
            ),
            format!(
                "settings: {}, quotas: {}, SCRAM users: {}, ACLs: {}, delegation tokens: {}",
                configs.values().map(BTreeMap::len).sum::<usize>(),
                quotas.len(),
                users.len(),
                acls.len(),
                tokens.len()
            ),
        ]
    }
}

/// A folder with another id than its topic is left from an earlier topic of that name.
fn topic_id(metadata: &Metadata, log: &KafkaLog) -> Uuid {
    let (known, derived) = (metadata.topics.get(&log.topic).map(|topic| topic.id), derived_id(&log.topic));
    log.topic_id.filter(|_| known != Some(derived)).or(known).unwrap_or(derived)
}

/// A broker keeps its `meta.properties` when it migrates to KRaft. KRaft's log alone proves nothing either: it may be left
/// from a migration that was reverted.
fn has_left_zookeeper(config: &BrokerConfig, folders: &[Folder]) -> Result<bool, AdoptError> {
    let settings = config.static_settings();
    let has_roles = settings.get("process.roles").is_some_and(|roles| !roles.trim().is_empty());
    let names_zookeeper =
        !config.adopt_zookeeper_dirs.is_empty() || (settings.zookeeper_connect().is_some() && !has_roles);
    Ok(!names_zookeeper && kraft::folder_with_log(folders)?.is_some())
}

fn named_voters(config: &BrokerConfig) -> usize {
    let servers = config.static_settings().get("controller.quorum.bootstrap.servers").unwrap_or_default();
    if config.voters.is_empty() { split_list(servers).len() } else { config.voters.len() }
}

fn identity(folders: &[Folder]) -> Result<KafkaIdentity, AdoptError> {
    let mut first: Option<KafkaIdentity> = None;
    for folder in folders {
        let path = folder.path.join(meta_properties::FILE);
        let found = KafkaIdentity::read(&folder.path).or_else(|what| {
            refuse(format!("cannot adopt Apache Kafka's data without {}: {what}. Put the file back, or set log.dirs to an empty folder", path.display()))
        })?;
        if *first.get_or_insert_with(|| found.clone()) != found {
            return refuse(format!(
                "{} names another node or cluster than the first folder. Name the log.dirs of one broker",
                path.display()
            ));
        }
    }
    first.map_or_else(|| refuse("there is no data of Apache Kafka in these folders. Name Kafka's log.dirs"), Ok)
}
