//! Declared topics (`ottla.bootstrap.file`, `KAFKA_CREATE_TOPICS`). They are created before clients are served, so they
//! exist when the broker is ready.
//!
//! A declaration can be used again at each start. It never deletes anything: existing topics keep their records, their
//! additional partitions, and all configuration that the declaration does not name. A value that makes a topic keep
//! fewer records or copies is set only when somebody has just written it into the file.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{CreatePartitionsRequest, IncrementalAlterConfigsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thiserror::Error;
use tracing::{info, warn};

use super::follow;
use super::metadata_notes::{path_in, read_file};
use super::retention_note::policy::Policy;
use crate::api::Broker;
use crate::cluster::decide::configs::{self, ConfigChange, ConfigChanges, ConfigOp};
use crate::cluster::decide::{SystemRandomness, no_quota, partitions};
use crate::cluster::declared_configs::{self, DeclaredConfig};
use crate::cluster::{ClusterError, ConfigResource, MetadataImage, Topic};
use crate::config::outdated_replica::OutdatedReplicaPolicy;
use crate::config::{
    BrokerConfig, ConfigError, DeclaredTopic, TimestampType, TopicConfig, bootstrap, directory_history,
};
use crate::peers::leader::Caller;
use crate::types::blocking::may_block;

/// Has the [`Declarations`] of this node's last start.
const NOTE: &str = "declared-topics.json";

#[derive(Serialize, Deserialize)]
struct Declarations {
    /// The declared configs of each topic.
    configs: BTreeMap<String, Vec<(String, String)>>,
    /// The offset of the metadata log after the node had applied them.
    metadata_offset: i64,
}

impl Declarations {
    fn new(declared: &[DeclaredTopic], image: &MetadataImage) -> Self {
        let configs = declared.iter().map(|topic| (topic.name.clone(), topic.configs.clone())).collect();
        Self { configs, metadata_offset: image.offset() }
    }
}

#[derive(Debug, Error)]
pub enum DeclarationError {
    #[error("cannot create the declared topic {topic}: {reason}")]
    Topic { topic: String, reason: String },
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

/// The declared topics from all sources. The file is read here, not by the command line, so that embedded brokers
/// support it, too.
pub(super) fn declared(config: &BrokerConfig) -> Result<Vec<DeclaredTopic>, ConfigError> {
    let mut declared = config.static_settings().declared_topics().to_vec();
    if let Some(path) = config.bootstrap_file.as_deref().filter(|path| !path.is_empty()) {
        let source = config.origin("ottla.bootstrap.file");
        let sourced = |error| ConfigError::Sourced {
            error: Box::new(error),
            sources: source.map_or_else(String::new, |origin| format!(" (ottla.bootstrap.file {origin})")),
        };
        for topic in bootstrap::load(Path::new(path)).map_err(sourced)? {
            if declared.iter().any(|earlier| earlier.name == topic.name) {
                let message = format!("topic {} is declared in both {path} and KAFKA_CREATE_TOPICS", topic.name);
                return Err(ConfigError::Relation(message));
            }
            declared.push(topic);
        }
    }
    Ok(declared)
}

/// The brokers of a new cluster register one by one. The first gives the others time, so that new topics get all replicas.
pub(super) async fn wait_for_brokers(broker: &Broker, declared: &[DeclaredTopic]) {
    const LIMIT: Duration = Duration::from_secs(10);
    const PAUSE: Duration = Duration::from_millis(100);

    let lacks_brokers = |wanted: &DeclaredTopic| {
        let image = broker.cluster.image();
        let replicas = usize::try_from(replication_factor(broker, wanted)).unwrap_or(1);
        image.topic(&wanted.name).is_none() && image.brokers().count() < replicas
    };
    let began = Instant::now();
    while declared.iter().any(lacks_brokers) && began.elapsed() < LIMIT {
        tokio::time::sleep(PAUSE).await;
    }
}

/// Creates or changes the declared topics. Returns when their partitions have leaders.
pub(super) async fn apply(broker: &Arc<Broker>, declared: &[DeclaredTopic]) -> Result<(), DeclarationError> {
    let config = broker.config();
    let directory = &config.metadata_log_dir();
    let noted: io::Result<Option<Declarations>> = may_block(|| read_file(&path_in(directory, NOTE)));
    // A forgotten variable must not make the next start take the whole file for new. Before an upgrade is finalised,
    // the last start may have been of 0.2.0, which leaves no note.
    let has_never_declared = matches!(noted, Ok(None)) && declared_configs::can_be_noted(&broker.cluster.image());
    if declared.is_empty() && !has_never_declared {
        return Ok(());
    }

    // Without a note, nothing shows that the file was edited.
    let before = &noted.ok().flatten().unwrap_or_else(|| Declarations::new(declared, &broker.cluster.image()));
    for wanted in declared {
        let image = broker.cluster.image();
        match image.topic(&wanted.name) {
            None => create(broker, wanted).await?,
            Some(there) => {
                extend(broker, wanted, there).await?;
                configure(broker, wanted, before).await?;
                // The start may fail at a later topic, and this edit must not count again.
                tell_others(broker, std::slice::from_ref(wanted), before).await?;
            }
        }
    }
    tell_others(broker, declared, before).await?;

    // A note from before would make a later start apply an edit that other nodes have had all along.
    let image = broker.cluster.image();
    if notices_edits(&image)
        && let Err(error) =
            may_block(|| directory_history::write(directory, NOTE, &Declarations::new(declared, &image)))
    {
        warn!(%error, "cannot note the declared topics for the next start");
    }
    Ok(())
}

/// Until an upgrade is finalised, a node cannot know what the files of other brokers have declared.
fn notices_edits(image: &MetadataImage) -> bool {
    declared_configs::can_be_noted(image) || image.brokers().count() == 1
}

/// Whether somebody has just written this value into the file: this node's last start did not have it, and no other
/// node has it or has had it since.
fn is_edited(image: &MetadataImage, earlier: &Declarations, topic: &str, pair: &(String, String)) -> bool {
    let (key, value) = pair;
    let is_new_here = earlier.configs.get(topic).is_none_or(|configs| !configs.contains(pair));
    let has_counted = declared_configs::noted(image, topic, key) == Some(value)
        || declared_configs::noted_at(image, topic, key, value) >= Some(earlier.metadata_offset);
    is_new_here && notices_edits(image) && !has_counted
}

/// Notes in the metadata what the other nodes must know of this node's declarations.
async fn tell_others(broker: &Broker, declared: &[DeclaredTopic], earlier: &Declarations) -> Result<(), ClusterError> {
    let image = broker.cluster.image();
    if !declared_configs::can_be_noted(&image) {
        return Ok(());
    }

    let mut news = Vec::new();
    for DeclaredTopic { name, configs, .. } in declared {
        for pair @ (key, value) in configs {
            if declared_configs::noted(&image, name, key).is_none() || is_edited(&image, earlier, name, pair) {
                news.push(DeclaredConfig { topic: name.clone(), key: key.clone(), value: value.clone() });
            }
        }
    }
    broker.cluster.note_declared_configs(&news).await
}

fn refused(wanted: &DeclaredTopic, reason: impl Into<String>) -> DeclarationError {
    DeclarationError::Topic { topic: wanted.name.clone(), reason: reason.into() }
}

/// How long the quorum's leader may take, where that is another node.
const TIMEOUT_MS: i32 = 30_000;

/// Nothing when another node's code says that all is well.
fn check(code: i16, message: Option<&StrBytes>) -> Result<(), String> {
    match ResponseError::try_from_code(code) {
        None => Ok(()),
        Some(error) => Err(message.map_or_else(|| error.to_string(), ToString::to_string)),
    }
}

fn topic_name(wanted: &DeclaredTopic) -> TopicName {
    TopicName(StrBytes::from_string(wanted.name.clone()))
}

/// -1 if nobody has chosen one. The controller must learn that, so that the topic can grow.
fn replication_factor(broker: &Broker, wanted: &DeclaredTopic) -> i16 {
    let config = broker.config();
    let may_grow = config.is_controller() || broker.cluster.image().is_balancing();
    let preset = match config.origin("default.replication.factor") {
        None if may_grow => -1,
        _ => i16::try_from(config.default_replication_factor).unwrap_or(i16::MAX),
    };
    wanted.replicas.filter(|replicas| *replicas != -1).unwrap_or(preset)
}

async fn create(broker: &Arc<Broker>, wanted: &DeclaredTopic) -> Result<(), DeclarationError> {
    let config = broker.config();
    let brokers = i16::try_from(broker.cluster.image().brokers().count()).unwrap_or(i16::MAX).max(1);
    let asked = replication_factor(broker, wanted);
    let configs = wanted.configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(StrBytes::from_string(key.clone()))
            .with_value(Some(StrBytes::from_string(value.clone())))
    });
    let topic = CreatableTopic::default()
        .with_name(topic_name(wanted))
        .with_num_partitions(wanted.partitions.unwrap_or(config.num_partitions))
        .with_replication_factor(asked.min(brokers))
        .with_configs(configs.collect());
    broker.quorum_leader.ensure_topic(topic, config).await.map_err(|reason| refused(wanted, reason))?;
    info!(topic = wanted.name, "created a declared topic");

    if asked <= brokers {
        return Ok(());
    }

    let image = broker.cluster.image();
    if image.can_balance() {
        broker.cluster.want_replicas(wanted.name.clone(), asked.unsigned_abs()).await?;
    }
    if !image.is_balancing() {
        let later = match image.can_balance() {
            true => "It gets more only within the next ten minutes, as brokers join. After that, add them",
            false => "Add the others",
        };
        warn!(
            topic = wanted.name,
            asked,
            brokers,
            "the declared topic wants more replicas than there are brokers; it gets one on each broker. {later} with `ottla reassign-partitions`"
        );
    }
    Ok(())
}

/// Adds missing partitions. Partitions cannot be removed.
async fn extend(broker: &Arc<Broker>, wanted: &DeclaredTopic, there: &Topic) -> Result<(), DeclarationError> {
    let (topic, has) = (&wanted.name, there.partition_count());
    let Some(count) = wanted.partitions.filter(|count| *count != has) else { return Ok(()) };
    if count < has {
        warn!(
            topic,
            declared = count,
            has,
            "a declared topic has more partitions than declared; partitions cannot be removed"
        );
        return Ok(());
    }
    let more = CreatePartitionsTopic::default().with_name(topic_name(wanted)).with_count(count).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![more.clone()]).with_timeout_ms(TIMEOUT_MS);
    if let Some(answer) = broker.quorum_leader.ask(&request, 3, Caller::NODE).await {
        let result = answer.results.iter().try_for_each(|one| check(one.error_code, one.error_message.as_ref()));
        return result.map_err(|reason| refused(wanted, reason));
    }
    let nearly_full = broker.cluster.nearly_full_brokers();
    let proposal = broker.cluster.propose_at(move |image| {
        partitions::create(image, std::slice::from_ref(&more), false, &nearly_full, &mut SystemRandomness, no_quota())
    });
    let (outcomes, offset) = proposal.await?;
    if let Some(error) = outcomes.into_iter().find_map(Result::err) {
        return Err(refused(wanted, error.to_string()));
    }
    broker.cluster.wait_published(offset).await;
    info!(topic, had = has, has = count, "added partitions to a declared topic");
    Ok(())
}

/// In wurstmeister's image, the variable changes no existing topic. So people leave old values in it.
fn keeps_current_value(config: &BrokerConfig, wanted: &DeclaredTopic, key: &str) -> bool {
    let is_from_variable = config.static_settings().declared_topics().iter().any(|one| one.name == wanted.name);
    is_from_variable && (key == "cleanup.policy" || key.contains("retention.") || key.contains("compaction.lag."))
}

/// Whether a topic keeps fewer records, or fewer copies of them, with the configuration `after`.
fn keeps_less(config: &BrokerConfig, image: &MetadataImage, after: &TopicConfig, before: &TopicConfig) -> bool {
    // Old timestamps of a producer let new records expire.
    let uses_log_append_time = |topic: &TopicConfig| topic.message_timestamp_type == TimestampType::LogAppendTime;
    let keeps_last_copies = |topic: &TopicConfig| OutdatedReplicaPolicy::of(topic) == OutdatedReplicaPolicy::Wait;

    Policy::of(after, config, image).keeps_less_than(Policy::of(before, config, image))
        || (uses_log_append_time(before) && !uses_log_append_time(after))
        || after.message_timestamp_before_max_ms > before.message_timestamp_before_max_ms
        || after.flush_ms > before.flush_ms
        || after.flush_messages > before.flush_messages
        || (keeps_last_copies(before) && !keeps_last_copies(after))
        || after.min_insync_replicas < before.min_insync_replicas
        || (after.unclean_leader_election_enable && !before.unclean_leader_election_enable)
}

/// The declared configurations that this start sets. `earlier` has those of the last start.
fn values_to_set<'a>(broker: &Broker, wanted: &'a DeclaredTopic, earlier: &Declarations) -> Vec<&'a (String, String)> {
    let (image, config, topic) = (broker.cluster.image(), broker.config(), &wanted.name);
    let current = follow::overrides(&image, &ConfigResource::topic(topic.as_str()));
    let resolve = |pairs: &[&(String, String)]| {
        let mut overrides = current.clone();
        overrides.extend(pairs.iter().copied().cloned());
        TopicConfig::resolve(&config, &overrides).ok()
    };
    let warn_of = |(key, declared): &(String, String), what: &str| {
        let have = current.get(key).map_or("the broker's default", String::as_str);
        warn!(topic, key, have, declared, "{what}");
    };

    let (mut edited, mut unedited) = (Vec::new(), Vec::new());
    for pair in wanted.configs.iter().filter(|(key, value)| current.get(key) != Some(value)) {
        if keeps_current_value(&config, wanted, &pair.0) {
            warn_of(pair, "KAFKA_CREATE_TOPICS does not change what a topic deletes; use `ottla configs` for that");
        } else if is_edited(&image, earlier, topic, pair) {
            edited.push(pair);
        } else {
            unedited.push(pair);
        }
    }

    // Two values can delete records together although neither does alone, as `cleanup.policy` and `retention.ms`.
    let least = resolve(&edited).or_else(|| resolve(&[]));
    let mut chosen = edited;
    for pair in unedited {
        chosen.push(pair);
        if let (Some(after), Some(least)) = (resolve(&chosen), &least)
            && keeps_less(&config, &image, &after, least)
        {
            chosen.pop();
            warn_of(
                pair,
                "a topic keeps more records or copies than its declaration says, and stays so. To change that, use `ottla configs`",
            );
        }
    }

    // With a minimum that stays, a lower maximum would be invalid, and no node could start.
    if resolve(&chosen).is_none_or(|after| after.max_compaction_lag_ms < after.min_compaction_lag_ms) {
        chosen.retain(|pair| pair.0 != "max.compaction.lag.ms" || is_edited(&image, earlier, topic, pair));
    }
    chosen
}

async fn configure(
    broker: &Arc<Broker>,
    wanted: &DeclaredTopic,
    earlier: &Declarations,
) -> Result<(), DeclarationError> {
    let (topic, pairs) = (&wanted.name, values_to_set(broker, wanted, earlier));
    let resource = ConfigResource::topic(topic.as_str());
    let has_edit = pairs.iter().any(|pair| is_edited(&broker.cluster.image(), earlier, topic, pair));
    let changes: ConfigChanges = pairs
        .into_iter()
        .map(|(key, value)| {
            let change = ConfigChange { op: ConfigOp::Set, value: Some(Arc::from(value.as_str())) };
            (Arc::from(key.as_str()), change)
        })
        .collect();
    if changes.is_empty() {
        return Ok(());
    }
    let values: Vec<_> =
        changes.iter().filter_map(|(key, change)| Some(format!("{key}={}", change.value.as_ref()?))).collect();
    match set_configs(broker, resource, changes).await? {
        Ok(()) => info!(topic, ?values, "changed the configuration of a declared topic"),
        Err(reason) if has_edit => return Err(refused(wanted, reason)),
        // The topic has changed, and not the file. That must not keep every node from starting.
        Err(reason) => warn!(
            topic,
            ?values,
            reason,
            "the controller refuses the declared configs of this topic, so it keeps its current ones"
        ),
    }
    Ok(())
}

/// The inner error says why the quorum's leader refuses the values.
pub(super) async fn set_configs(
    broker: &Broker,
    resource: ConfigResource,
    changes: ConfigChanges,
) -> Result<Result<(), String>, ClusterError> {
    let set = changes.iter().map(|(key, change)| {
        AlterableConfig::default()
            .with_name(StrBytes::from_string(key.to_string()))
            .with_config_operation(change.op.code())
            .with_value(change.value.as_ref().map(|value| StrBytes::from_string(value.to_string())))
    });
    let altered = AlterConfigsResource::default()
        .with_resource_type(resource.kind.code())
        .with_resource_name(StrBytes::from_string(resource.name.to_string()))
        .with_configs(set.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![altered]);
    if let Some(answer) = broker.quorum_leader.ask(&request, 1, Caller::NODE).await {
        if answer.responses.iter().any(|one| one.error_code == ResponseError::RequestTimedOut.code()) {
            return Err(ClusterError::TimedOut { what: "changing a configuration".into() });
        }
        return Ok(answer.responses.iter().try_for_each(|one| check(one.error_code, one.error_message.as_ref())));
    }
    let rules = broker.cluster.config_rules(broker.config());
    let resources = [(resource, changes)];
    let proposal = broker.cluster.propose_at(move |image| configs::incremental_alter(image, &rules, &resources, false));
    let (results, offset) = proposal.await?;
    if let Some(error) = results.into_iter().find_map(|(_, result)| result.err()) {
        return Ok(Err(error.to_string()));
    }
    broker.cluster.wait_published(offset).await;
    Ok(Ok(()))
}

#[cfg(test)]
pub mod tests {
    use crate::config::{BrokerConfig, Origin, Settings};
    use crate::node::Node;
    use std::path::Path;
    use std::sync::Arc;

    /// Starts a node with these topics.
    pub async fn start(folder: &Path, declaration: &str) -> Result<Node, crate::node::NodeError> {
        let file = folder.join("topics.yaml");
        std::fs::write(&file, declaration).unwrap();
        let mut settings = Settings::default();
        let data = folder.join("data");
        for (name, value) in [
            ("log.dirs", data.to_str().unwrap()),
            ("listeners", "PLAINTEXT://127.0.0.1:0"),
            ("metrics.address", ""),
            ("num.partitions", "2"),
            ("ottla.bootstrap.file", file.to_str().unwrap()),
        ] {
            settings.set(name, value, Origin::Ottla);
        }
        Node::start(Arc::new(BrokerConfig::new(settings).unwrap())).await
    }

    /// Changes the topic `a`, as an operator does.
    async fn set(node: &Node, values: &[(&str, &str)]) {
        use crate::cluster::decide::configs::{ConfigChange, ConfigOp};

        let change = |value: &str| ConfigChange { op: ConfigOp::Set, value: Some(value.into()) };
        let changes = values.iter().map(|(key, value)| ((*key).into(), change(value))).collect();
        super::set_configs(&node.broker, crate::cluster::ConfigResource::topic("a"), changes).await.unwrap().unwrap();
    }

    /// The number of partitions of a topic, and its own configuration.
    fn topic(node: &Node, name: &str) -> Option<(i32, Vec<String>)> {
        let image = node.broker.cluster.image();
        let partitions = image.topic(name)?.partition_count();
        let resource = crate::cluster::ConfigResource::topic(name);
        let configs = image
            .configs(&resource)
            .into_iter()
            .flat_map(|configs| configs.iter())
            .map(|(key, value)| format!("{key}={value}"));
        Some((partitions, configs.collect()))
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn declared_topics_exist_after_each_start() {
        let folder = tempfile::tempdir().unwrap();
        let first =
            "topics:\n  - name: a\n    partitions: 3\n    replicas: 3\n    configs: {retention.ms: 5}\n  - name: b\n";
        let node = start(folder.path(), first).await.unwrap();
        assert_eq!(topic(&node, "a"), Some((3, vec!["retention.ms=5".into()])), "served before it is ready");
        assert_eq!(topic(&node, "b"), Some((2, Vec::new())));
        let leads = node.broker.replicas.partitions().iter().filter(|p| p.check_leader(-1).is_ok()).count();
        assert_eq!(leads, 5);
        node.stop().await;

        let second = "topics:\n  - name: a\n    partitions: 4\n    configs: {cleanup.policy: compact}\n  - name: b\n    partitions: 1\n";
        for _ in 0..2 {
            let node = start(folder.path(), second).await.unwrap();
            let configs = vec!["cleanup.policy=compact".into(), "retention.ms=5".into()];
            assert_eq!(topic(&node, "a"), Some((4, configs)), "configurations that are not declared stay");
            assert_eq!(
                topic(&node, "b"),
                Some((2, Vec::new())),
                "partitions are never removed
"
            );
            node.stop().await;
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn only_an_edited_declaration_shortens_a_retention() {
        let folder = tempfile::tempdir().unwrap();
        // The declared value, the value after the start, and what an operator sets then.
        for (declared, expected, later) in [("5", "5", "9"), ("5", "9", "1"), ("5", "5", "9"), ("6", "6", "6")] {
            let declaration = format!("topics: [{{name: a, configs: {{retention.ms: {declared}}}}}]");
            let node = start(folder.path(), &declaration).await.unwrap();
            assert_eq!(topic(&node, "a"), Some((2, vec![format!("retention.ms={expected}")])));

            set(&node, &[("retention.ms", later)]).await;
            node.stop().await;
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_unedited_declaration_takes_no_safeguard_back() {
        let folder = tempfile::tempdir().unwrap();
        let declaration = "topics: [{name: a, configs: {cleanup.policy: delete, retention.ms: 5, \
                           min.insync.replicas: 1, unclean.leader.election.enable: true}}]";
        let node = start(folder.path(), declaration).await.unwrap();
        let safer = [
            ("cleanup.policy", "compact"),
            ("min.insync.replicas", "2"),
            ("retention.ms", "-1"),
            ("unclean.leader.election.enable", "false"),
        ];
        set(&node, &safer).await;
        node.stop().await;

        let node = start(folder.path(), declaration).await.unwrap();
        let (_, configs) = topic(&node, "a").unwrap();
        assert_eq!(configs[0], "cleanup.policy=delete", "alone, it deletes nothing");
        assert_eq!(configs[1..], safer.map(|(key, value)| format!("{key}={value}"))[1..]);
        node.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_longer_compaction_lag_than_declared_stops_no_start() {
        let folder = tempfile::tempdir().unwrap();
        let declaration = "topics: [{name: a, configs: \
                           {cleanup.policy: compact, min.compaction.lag.ms: 10, max.compaction.lag.ms: 20}}]";
        let node = start(folder.path(), declaration).await.unwrap();
        set(&node, &[("min.compaction.lag.ms", "100"), ("max.compaction.lag.ms", "200")]).await;
        let before = topic(&node, "a");
        node.stop().await;

        let node = start(folder.path(), declaration).await.unwrap();
        assert_eq!(topic(&node, "a"), before);
        node.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_value_that_no_longer_fits_its_topic_stops_a_start_only_if_it_is_edited() {
        let folder = tempfile::tempdir().unwrap();
        let declaration = |lag_ms: i64| format!("topics: [{{name: a, configs: {{min.compaction.lag.ms: {lag_ms}}}}}]");
        let node = start(folder.path(), &declaration(100)).await.unwrap();
        set(&node, &[("min.compaction.lag.ms", "1"), ("max.compaction.lag.ms", "5")]).await;
        let before = topic(&node, "a");
        node.stop().await;

        let node = start(folder.path(), &declaration(100)).await.unwrap();
        assert_eq!(topic(&node, "a"), before);
        node.stop().await;
        assert!(start(folder.path(), &declaration(200)).await.is_err());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_impossible_declaration_prevents_the_start() {
        let folder = tempfile::tempdir().unwrap();
        for (declaration, parts) in [
            ("topics: [{name: 'a b'}]", &["a b", "invalid"][..]),
            ("topics: [{name: a, configs: {retention.ms: soon}}]", &["topic a", "soon"]),
            ("topics: [{name: a, configs: {no.such.key: 1}}]", &["topic a", "no.such.key"]),
            ("topics: [{nam: a}]", &["topics.yaml", "nam"]),
        ] {
            let message = match start(folder.path(), declaration).await {
                Ok(_) => panic!("{declaration} was taken"),
                Err(error) => error.to_string(),
            };
            for part in parts {
                assert!(message.contains(part), "{declaration}: {message:?} has no {part:?}");
            }
        }
    }
}
