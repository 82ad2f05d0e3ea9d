//! `kafka-reassign-partitions`: moves replicas of partitions to other brokers (KIP-455) and log directories (KIP-113).

mod balancer;
mod factor;
mod log_dirs;

use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId as WireBrokerId, DescribeLogDirsRequest,
    IncrementalAlterConfigsRequest, ListPartitionReassignmentsRequest,
};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use self::factor::with_factor;
use self::log_dirs::{LogDirs, start_moves};
use crate::client::admin::{self, BROKER_RESOURCE, TOPIC_RESOURCE, text, topic_name};
use crate::client::{Client, ServerError, To};
use crate::common::connect::{self, BOOTSTRAP_SERVER, COMMAND_CONFIG};
use crate::common::json::{self, Json};
use crate::common::wait::Wait;
use crate::grammar::options::{Grammar, Kind, Opt, Parsed};
use crate::types::placement::{UsableBroker, place};
use crate::types::randomness::SystemRandomness;
use crate::{FAILED, Fault, Terminal, Tool, block_on};

const GENERATE: Opt = Opt::flag("generate", "Propose a reassignment. Changes nothing.");
const EXECUTE: Opt = Opt::flag("execute", "Start the reassignment of --reassignment-json-file.");
const VERIFY: Opt = Opt::flag("verify", "Show whether the reassignment is complete. If it is, remove its throttles.");
const CANCEL: Opt = Opt::flag("cancel", "Cancel the reassignment of --reassignment-json-file, if it is active.");
const LIST: Opt = Opt::flag("list", "List all active reassignments.");
const ACTIONS: [Opt; 5] = [GENERATE, EXECUTE, VERIFY, CANCEL, LIST];
const FILE: Opt = Opt::value(
    "reassignment-json-file",
    "manual assignment json file path",
    Kind::File,
    "A JSON file with the new replicas: {\"partitions\": [{\"topic\": \"foo\", \"partition\": 1, \"replicas\": [1,2,3]}], \"version\": 1}. With \"log_dirs\": [\"/dir1\",\"any\",\"any\"], it also names the log directory of each replica.",
);
const TOPIC: Opt = Opt::value(
    "topic",
    "topic",
    Kind::Text,
    "Topics that get another --replication-factor, separated by commas. Instead of --reassignment-json-file.",
);
const FACTOR: Opt = Opt::value(
    "replication-factor",
    "replicas",
    Kind::Integer,
    "How many replicas each partition of --topic gets. The brokers are chosen for you.",
);
const TOPICS: Opt = Opt::value(
    "topics-to-move-json-file",
    "topics to reassign json file path",
    Kind::File,
    "A JSON file with the topics for --generate: {\"topics\": [{\"topic\": \"foo\"}], \"version\": 1}.",
);
const BROKERS: Opt = Opt::value("broker-list", "brokerlist", Kind::Text, "The brokers for --generate, as \"0,1,2\".");
const THROTTLE: Opt =
    Opt::value("throttle", "throttle", Kind::Long, "The most bytes per second that brokers copy for the reassignment.");
const LOG_DIR_THROTTLE: Opt = Opt::value(
    "replica-alter-log-dirs-throttle",
    "replicaAlterLogDirsThrottle",
    Kind::Long,
    "The most bytes per second that a broker copies between its log directories.",
);
const TIMEOUT: Opt = Opt::value(
    "timeout",
    "timeout",
    Kind::Long,
    "How many milliseconds to wait until replicas are on their new broker, so that they can move to a log directory.",
)
.default("10000");
const ADDITIONAL: Opt = Opt::flag("additional", "Start this reassignment although another one is active.");
const PRESERVE: Opt = Opt::flag("preserve-throttles", "Keep the throttles of brokers and topics.");
const NO_RACKS: Opt = Opt::flag("disable-rack-aware", "Do not spread replicas over racks.");
const NO_FACTOR: Opt =
    Opt::flag("disallow-replication-factor-change", "Refuse a reassignment that changes the number of replicas.");

pub(crate) static TOOL: Tool = Tool {
    name: "kafka-reassign-partitions",
    about: "Moves replicas of partitions to other brokers.",
    grammar: Grammar::Jopt(&[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        GENERATE,
        EXECUTE,
        VERIFY,
        CANCEL,
        LIST,
        FILE,
        TOPIC,
        FACTOR,
        TOPICS,
        BROKERS,
        THROTTLE,
        LOG_DIR_THROTTLE,
        TIMEOUT,
        ADDITIONAL,
        PRESERVE,
        NO_RACKS,
        NO_FACTOR,
    ]),
    run,
};

type Partition = (String, i32);

/// The replicas of each partition.
type Assignment = BTreeMap<Partition, Vec<i32>>;

/// A reassignment that is under way.
struct Active {
    replicas: Vec<i32>,
    adding: Vec<i32>,
    removing: Vec<i32>,
}

const BROKER_THROTTLES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];
const TOPIC_THROTTLES: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Stands for a log directory that the broker chooses.
const ANY_LOG_DIR: &str = "any";

/// Operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// Partitions per request when topics are described.
const PAGE: i32 = 2000;

fn run(parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    let chosen: Vec<Opt> = ACTIONS.into_iter().filter(|action| parsed.has(*action)).collect();
    let [action] = chosen[..] else {
        let all = [GENERATE, EXECUTE, VERIFY, CANCEL, LIST].map(|action| format!("--{}", action.name)).join(", ");
        return Err(Fault::usage(format!("Command must include exactly one action: {all}")));
    };
    if !parsed.has(BOOTSTRAP_SERVER) {
        return Err(Fault::usage("Please specify either --bootstrap-server or --bootstrap-controller"));
    }
    match action.name {
        "generate" => parsed.check_required(&[TOPICS, BROKERS])?,
        "list" => {}
        _ if parsed.has(FACTOR) || parsed.has(TOPIC) => {
            parsed.check_required(&[TOPIC, FACTOR])?;
            parsed.check_invalid(FACTOR, &[FILE])?;
        }
        _ => parsed.check_required(&[FILE])?,
    }
    let client = connect::admin(parsed, terminal)?;
    let mut mover = Mover { client: &client, parsed, terminal };
    let done = block_on(async {
        match action.name {
            "generate" => mover.generate().await,
            "execute" => mover.execute().await,
            "verify" => mover.verify().await,
            "cancel" => mover.cancel().await,
            _ => mover.list().await,
        }
    });
    match done {
        Ok(true) => Ok(0),
        Ok(false) => Ok(FAILED),
        // As in Kafka, errors are on the standard output.
        Err(fault) => {
            terminal.line(format_args!("Error: {}", fault.message_as_cause("reassignPartitions")));
            Ok(FAILED)
        }
    }
}

fn name((topic, index): &Partition) -> String {
    format!("{topic}-{index}")
}

fn joined(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

/// As Java prints a list.
fn spaced(ids: &[i32]) -> String {
    joined(ids).replace(',', ", ")
}

/// "s" for several.
fn s(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

fn repeated<T: Ord + Clone>(items: &[T]) -> Vec<T> {
    let mut seen = BTreeSet::new();
    let twice: BTreeSet<T> = items.iter().filter(|item| !seen.insert(*item)).cloned().collect();
    twice.into_iter().collect()
}

fn document(parsed: &Parsed, option: Opt) -> Result<Json, Fault> {
    let document = Json::parse(&json::read(Path::new(parsed.value(option)?.unwrap_or_default()))?)?;
    match document.find("version")?.map_or(Ok(1), |version| version.integer())? {
        1 => Ok(document),
        other => Err(Fault::thrown(format!("Not supported version field value {other}"))),
    }
}

/// The reassignment of the file: the replicas, in its order, and the log directories of some of them.
fn wanted(parsed: &Parsed) -> Result<(Vec<(Partition, Vec<i32>)>, LogDirs), Fault> {
    let (mut wanted, mut placed) = (Vec::new(), LogDirs::new());
    let listed = document(parsed, FILE)?.find("partitions")?;
    for entry in listed.map_or(Ok(Vec::new()), |listed| listed.elements())? {
        let partition = (entry.get("topic")?.text()?, entry.get("partition")?.integer()?);
        let replicas = entry.get("replicas")?.elements()?;
        let replicas = replicas.iter().map(Json::integer).collect::<Result<Vec<i32>, Fault>>()?;
        if let Some(log_dirs) = entry.find("log_dirs")? {
            let log_dirs = log_dirs.elements()?.iter().map(Json::text).collect::<Result<Vec<String>, Fault>>()?;
            if log_dirs.len() != replicas.len() {
                let (of, replicas, log_dirs) = (name(&partition), spaced(&replicas), log_dirs.join(", "));
                return Err(Fault::thrown(format!(
                    "Size of replicas list [{replicas}] is different from size of log dirs list [{log_dirs}] for partition {of}"
                )));
            }
            let named = replicas.iter().zip(log_dirs).filter(|(_, log_dir)| log_dir != ANY_LOG_DIR);
            placed.extend(named.map(|(broker, log_dir)| ((*broker, partition.clone()), log_dir)));
        }
        wanted.push((partition, replicas));
    }
    Ok((wanted, placed))
}

fn checked(wanted: Vec<(Partition, Vec<i32>)>) -> Result<Assignment, Fault> {
    if wanted.is_empty() {
        return Err(Fault::thrown("Partition reassignment list cannot be empty"));
    }
    if wanted.iter().any(|(_, replicas)| replicas.is_empty()) {
        return Err(Fault::thrown("Partition replica list cannot be empty"));
    }
    let partitions: Vec<Partition> = wanted.iter().map(|(partition, _)| partition.clone()).collect();
    let twice: Vec<String> = repeated(&partitions).iter().map(name).collect();
    if !twice.is_empty() {
        let message = format!("Partition reassignment contains duplicate topic partitions: {}", twice.join(","));
        return Err(Fault::thrown(message));
    }
    let doubled: Vec<String> = wanted
        .iter()
        .map(|(partition, replicas)| (partition, repeated(replicas)))
        .filter(|(_, twice)| !twice.is_empty())
        .map(|(partition, twice)| format!("{} contains multiple entries for {}", name(partition), joined(&twice)))
        .collect();
    match doubled.is_empty() {
        true => Ok(wanted.into_iter().collect()),
        false => Err(Fault::thrown(format!(
            "Partition replica lists may not contain duplicate entries: {}",
            doubled.join(". ")
        ))),
    }
}

struct Mover<'a> {
    client: &'a Client,
    parsed: &'a Parsed,
    terminal: &'a mut Terminal,
}

impl Mover<'_> {
    async fn active(&self) -> Result<BTreeMap<Partition, Active>, Fault> {
        let request = ListPartitionReassignmentsRequest::default().with_topics(None).with_timeout_ms(30_000);
        let answer = self.client.send(&To::Controller, &request).await?;
        ServerError::check(answer.error_code, answer.error_message.as_deref())?;
        let ids = |ids: Vec<WireBrokerId>| ids.into_iter().map(|id| id.0).collect();
        let mut active = BTreeMap::new();
        for topic in answer.topics {
            for one in topic.partitions {
                let (adding, removing) = (ids(one.adding_replicas), ids(one.removing_replicas));
                let found = Active { replicas: ids(one.replicas), adding, removing };
                active.insert((topic.name.to_string(), one.partition_index), found);
            }
        }
        Ok(active)
    }

    /// What the options ask for: the replicas, and the log directories of some of them.
    async fn wanted(&self) -> Result<(Vec<(Partition, Vec<i32>)>, LogDirs), Fault> {
        let Some(factor) = self.parsed.number::<usize>(FACTOR)? else { return wanted(self.parsed) };
        let topics = self.parsed.value(TOPIC)?.unwrap_or_default().split(',').map(|topic| topic.trim().to_owned());
        let current = self.replicas(&topics.collect()).await?;
        let brokers = self.wait_for_brokers(factor).await?;
        Ok((with_factor(&current, &brokers, factor)?.into_iter().collect(), LogDirs::new()))
    }

    /// People raise the replication factor right after they have started more brokers. Returns fewer than `count`
    /// if the others do not come.
    async fn wait_for_brokers(&self, count: usize) -> Result<Vec<UsableBroker>, Fault> {
        let mut wait = Wait::new(self.client);
        loop {
            let brokers = self.brokers().await?;
            let reason = format!("{count} replicas need {count} brokers, but the cluster has {}", brokers.len());
            if brokers.len() >= count || !wait.try_again(&reason).await {
                return Ok(brokers);
            }
            self.client.forget_view();
        }
    }

    /// The present replicas of these topics.
    async fn replicas(&self, topics: &BTreeSet<String>) -> Result<Assignment, Fault> {
        let names: Vec<String> = topics.iter().cloned().collect();
        let described = admin::describe_topics(self.client, &names, PAGE).await?;
        let of_topic = |topic: admin::Description| {
            let name = topic.name;
            topic.partitions.into_iter().map(move |partition| ((name.clone(), partition.index), partition.replicas))
        };
        Ok(described.into_iter().flat_map(of_topic).collect())
    }

    async fn brokers(&self) -> Result<Vec<UsableBroker>, Fault> {
        let view = self.client.retry("describeCluster", async || self.client.view().await).await?;
        let usable = |node: &crate::client::Node| UsableBroker {
            id: node.id,
            rack: node.rack.as_deref().map(Into::into),
            fenced: false,
        };
        Ok(view.nodes.values().map(usable).collect())
    }

    /// The ids of the brokers that run. People move replicas away from the others, so nothing may wait for those.
    async fn alive(&self) -> Result<BTreeSet<i32>, Fault> {
        Ok(self.brokers().await?.iter().map(|broker| broker.id).collect())
    }

    /// The reassignment file for these replicas. With `log_dirs`, it names the directories in which they are.
    async fn as_json(&self, assignment: &Assignment, with_log_dirs: bool) -> Result<String, Fault> {
        #[derive(Serialize)]
        struct File<'a> {
            version: i32,
            partitions: Vec<Entry<'a>>,
        }
        #[derive(Serialize)]
        struct Entry<'a> {
            topic: &'a str,
            partition: i32,
            replicas: &'a [i32],
            log_dirs: Vec<String>,
        }
        let mut places: BTreeMap<(i32, Partition), String> = BTreeMap::new();
        let brokers: BTreeSet<i32> = assignment.values().flatten().copied().collect();
        let alive = self.alive().await?;
        for id in brokers.into_iter().filter(|id| with_log_dirs && alive.contains(id)) {
            let request = DescribeLogDirsRequest::default().with_topics(None);
            // A broker that does not answer has no known directories.
            let Ok(answer) = self.client.send(&To::Broker(id), &request).await else { continue };
            for folder in answer.results {
                for topic in folder.topics {
                    for one in topic.partitions.into_iter().filter(|one| !one.is_future_key) {
                        let partition = (topic.name.to_string(), one.partition_index);
                        places.insert((id, partition), folder.log_dir.to_string());
                    }
                }
            }
        }
        let entry = |(partition, replicas): (&'_ Partition, &'_ Vec<i32>)| {
            let place = |id: &i32| places.get(&(*id, partition.clone())).cloned().unwrap_or_else(|| "any".to_owned());
            replicas.iter().map(place).collect::<Vec<_>>()
        };
        let partitions = assignment.iter().map(|(partition, replicas)| Entry {
            topic: &partition.0,
            partition: partition.1,
            replicas,
            log_dirs: entry((partition, replicas)),
        });
        let file = File { version: 1, partitions: partitions.collect() };
        serde_json::to_string(&file).map_err(|error| Fault::thrown(error.to_string()))
    }

    async fn list(&mut self) -> Result<bool, Fault> {
        let active = self.active().await?;
        if active.is_empty() {
            self.terminal.line("No partition reassignments found.");
            return Ok(true);
        }
        self.terminal.line("Current partition reassignments:");
        for (partition, one) in &active {
            let part = |what: &str, ids: &[i32]| match ids.is_empty() {
                true => String::new(),
                false => format!(" {what}: {}.", joined(ids)),
            };
            let (adding, removing) = (part("adding", &one.adding), part("removing", &one.removing));
            let replicas = joined(&one.replicas);
            self.terminal.line(format_args!("{}: replicas: {replicas}.{adding}{removing}", name(partition)));
        }
        Ok(true)
    }

    async fn generate(&mut self) -> Result<bool, Fault> {
        let listed = self.parsed.value(BROKERS)?.unwrap_or_default().split(',').map(|id| {
            let id = id.trim();
            id.parse::<i32>().map_err(|_| Fault::thrown(format!("For input string: \"{id}\"")))
        });
        let ids = listed.collect::<Result<Vec<i32>, Fault>>()?;
        if let twice @ [_, ..] = &repeated(&ids)[..] {
            return Err(Fault::thrown(format!("Broker list contains duplicate entries: [{}]", joined(twice))));
        }
        let topics = document(self.parsed, TOPICS)?.find("topics")?;
        let topics = topics.map_or(Ok(Vec::new()), |topics| topics.elements())?;
        let topics = topics.iter().map(|topic| topic.get("topic")?.text()).collect::<Result<Vec<String>, Fault>>()?;
        if let twice @ [_, ..] = &repeated(&topics)[..] {
            let message = format!("List of topics to reassign contains duplicate entries: [{}]", twice.join(", "));
            return Err(Fault::thrown(message));
        }
        let current = self.replicas(&topics.iter().cloned().collect()).await?;
        let mut brokers = self.brokers().await?;
        brokers.retain(|broker| ids.contains(&broker.id));
        if self.parsed.has(NO_RACKS) {
            brokers.iter_mut().for_each(|broker| broker.rack = None);
        }
        let without_rack = brokers.iter().filter(|broker| broker.rack.is_none()).count();
        if without_rack != 0 && without_rack != brokers.len() {
            let message = "Not all brokers have rack information. Add --disable-rack-aware in command line to make replica assignment without rack information.";
            return Err(Fault::thrown(message));
        }
        let mut proposed = Assignment::new();
        for topic in &topics {
            let replicas: Vec<&Vec<i32>> =
                current.iter().filter(|((name, _), _)| name == topic).map(|(_, replicas)| replicas).collect();
            let factor = replicas.first().map_or(1, |replicas| i16::try_from(replicas.len()).unwrap_or(i16::MAX));
            let placed = place(&brokers, replicas.len(), factor, &mut SystemRandomness);
            let placed = placed.map_err(|error| Fault::thrown(error.to_string()))?;
            proposed.extend((0..).zip(placed).map(|(index, ids)| ((topic.clone(), index), ids.to_vec())));
        }
        let (current, proposed) = (self.as_json(&current, true).await?, self.as_json(&proposed, false).await?);
        self.terminal.line(format_args!("Current partition replica assignment\n{current}\n"));
        self.terminal.line(format_args!("Proposed partition reassignment configuration\n{proposed}"));
        Ok(true)
    }

    async fn execute(&mut self) -> Result<bool, Fault> {
        if self.leave_to_balancer().await? {
            return Ok(true);
        }

        let (wanted, log_dirs) = self.wanted().await?;
        let wanted = checked(wanted)?;
        let active = self.active().await?;
        if !active.is_empty() && !self.parsed.has(ADDITIONAL) {
            return Err(Fault::thrown(
                "Cannot execute because there is an existing partition assignment.  Use --additional to override this and create a new partition assignment in addition to the existing one. The --additional flag can also be used to change the throttle by resubmitting the current reassignment.",
            ));
        }
        let known = self.alive().await?;
        if let Some(unknown) = wanted.values().flatten().find(|id| !known.contains(id)) {
            return Err(Fault::thrown(format!("Unknown broker id {unknown}")));
        }
        let mut current = self.replicas(&wanted.keys().map(|(topic, _)| topic.clone()).collect()).await?;
        current.retain(|partition, _| wanted.contains_key(partition));
        let missing: Vec<String> = wanted.keys().filter(|one| !current.contains_key(*one)).map(name).collect();
        if !missing.is_empty() {
            return Err(Fault::thrown(format!("Unable to find partition: {}", missing.join(", "))));
        }
        let before = self.as_json(&current, true).await?;
        self.terminal.line(format_args!("Current partition replica assignment\n\n{before}\n\nSave this to use as the --reassignment-json-file option during rollback"));
        let rate = |option| Ok::<_, Fault>(self.parsed.number::<i64>(option)?.filter(|throttle| *throttle >= 0));
        let (throttle, log_dir_throttle) = (rate(THROTTLE)?, rate(LOG_DIR_THROTTLE)?);
        if throttle.is_some() || log_dir_throttle.is_some() {
            self.terminal.line("Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle is removed.");
        }
        if let Some(throttle) = throttle {
            self.throttle(&active, current, &wanted, throttle).await?;
        }
        if let Some(throttle) = log_dir_throttle {
            let brokers: BTreeSet<i32> = log_dirs.keys().map(|(broker, _)| *broker).collect();
            let rates = vec![(BROKER_THROTTLES[2], Some(throttle.to_string()))];
            let of_broker = |id: &i32| resource(BROKER_RESOURCE, &id.to_string(), rates.clone());
            self.configure(brokers.iter().map(of_broker).collect()).await?;
            self.terminal.line(format_args!("The replica-alter-dir throttle limit was set to {throttle} B/s"));
        }
        let errors = self.alter(wanted.iter().map(|(partition, replicas)| (partition, Some(replicas)))).await?;
        if !errors.is_empty() {
            return Ok(self.refuse(&format!("Error reassigning partition(s):\n{}", errors.join("\n"))));
        }
        let names: Vec<String> = wanted.keys().map(name).collect();
        self.terminal.line(format_args!(
            "Successfully started partition reassignment{} for {}",
            s(names.len()),
            names.join(",")
        ));
        start_moves(self.client, self.terminal, log_dirs, self.timeout()?).await?;
        Ok(true)
    }

    fn timeout(&self) -> Result<Duration, Fault> {
        Ok(Duration::from_millis(self.parsed.number::<u64>(TIMEOUT)?.unwrap_or(0)))
    }

    /// An error that Kafka's tool prints as it is.
    fn refuse(&mut self, message: &str) -> bool {
        self.terminal.line(message);
        false
    }

    /// Returns the errors, each with its partition.
    async fn alter<'b>(
        &self,
        partitions: impl Iterator<Item = (&'b Partition, Option<&'b Vec<i32>>)>,
    ) -> Result<Vec<String>, Fault> {
        let mut topics: BTreeMap<&str, Vec<ReassignablePartition>> = BTreeMap::new();
        for ((topic, index), replicas) in partitions {
            let replicas = replicas.map(|ids| ids.iter().map(|id| WireBrokerId(*id)).collect());
            let one = ReassignablePartition::default().with_partition_index(*index).with_replicas(replicas);
            topics.entry(topic).or_default().push(one);
        }
        let topic = |(name, partitions): (&str, _)| {
            ReassignableTopic::default().with_name(topic_name(name)).with_partitions(partitions)
        };
        let request = AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(30_000)
            .with_allow_replication_factor_change(!self.parsed.has(NO_FACTOR))
            .with_topics(topics.into_iter().map(topic).collect());
        let answer = self.client.send(&To::Controller, &request).await?;
        ServerError::check(answer.error_code, answer.error_message.as_deref())?;
        let mut errors = Vec::new();
        for topic in answer.responses {
            for one in topic.partitions {
                if let Some(error) = ServerError::from_code(one.error_code, one.error_message.as_deref()) {
                    errors.push(format!("{}-{}: {error}", topic.name.as_str(), one.partition_index));
                }
            }
        }
        Ok(errors)
    }

    async fn verify(&mut self) -> Result<bool, Fault> {
        let ((wanted, log_dirs), active) = (self.wanted().await?, self.active().await?);
        let topics = wanted.iter().map(|((topic, _), _)| topic.clone()).collect();
        let current = self.replicas(&topics).await.unwrap_or_default();
        self.terminal.line("Status of partition reassignment:");
        let sorted: Assignment = wanted.into_iter().collect();
        for (partition, target) in &sorted {
            let now = current.get(partition).cloned().unwrap_or_default();
            let partition_name = name(partition);
            if active.contains_key(partition) {
                self.terminal.line(format_args!("Reassignment of partition {partition_name} is still in progress."));
            } else if now == *target {
                self.terminal.line(format_args!("Reassignment of partition {partition_name} is completed."));
            } else {
                let (now, target) = (joined(&now), joined(target));
                self.terminal.line(format_args!("There is no active reassignment of partition {partition_name}, but replica set is {now} rather than {target}."));
            }
        }
        let is_moving = self.verify_log_dirs(&log_dirs).await?;
        if active.is_empty() && !is_moving && !self.parsed.has(PRESERVE) {
            self.clear_throttles(&sorted).await?;
        }
        Ok(true)
    }

    async fn cancel(&mut self) -> Result<bool, Fault> {
        let (wanted, log_dirs) = self.wanted().await?;
        let wanted: Assignment = wanted.into_iter().collect();
        let mut active = self.active().await?;
        active.retain(|partition, _| wanted.contains_key(partition));
        if active.is_empty() {
            self.terminal.line("None of the specified partition reassignments are active.");
        } else {
            let errors = self.alter(active.keys().map(|partition| (partition, None))).await?;
            if !errors.is_empty() {
                let message =
                    format!("Error cancelling partition reassignment{} for:\n{}", s(errors.len()), errors.join("\n"));
                return Ok(self.refuse(&message));
            }
            let names: Vec<String> = active.keys().map(name).collect();
            self.terminal.line(format_args!(
                "Successfully cancelled partition reassignment{} for: {}",
                s(names.len()),
                names.join(",")
            ));
        }
        if !self.cancel_moves(&log_dirs, self.timeout()?).await? {
            self.terminal.print("None of the specified partition moves are active.");
        }
        if !self.parsed.has(PRESERVE) {
            self.clear_throttles(&wanted).await?;
        }
        Ok(true)
    }

    /// Limits how fast the replicas of these partitions are copied, and those of `active` reassignments.
    async fn throttle(
        &mut self,
        active: &BTreeMap<Partition, Active>,
        mut from: Assignment,
        to: &Assignment,
        bytes_per_second: i64,
    ) -> Result<(), Fault> {
        let mut topics: BTreeMap<&str, [BTreeSet<String>; 2]> = BTreeMap::new();
        let mut brokers = BTreeSet::new();
        let old = |one: &Active| one.replicas.iter().copied().filter(|id| !one.adding.contains(id)).collect();
        from.extend(active.iter().map(|(partition, one)| (partition.clone(), old(one))));
        let others = active.iter().filter(|(partition, _)| !to.contains_key(*partition));
        for (partition, target) in to.iter().chain(others.map(|(partition, one)| (partition, &one.adding))) {
            let sources = from.get(partition).cloned().unwrap_or_default();
            let [leaders, followers] = topics.entry(&partition.0).or_default();
            leaders.extend(sources.iter().map(|id| format!("{}:{id}", partition.1)));
            let new = target.iter().filter(|id| !sources.contains(id));
            followers.extend(new.map(|id| format!("{}:{id}", partition.1)));
            brokers.extend(sources.iter().chain(target).copied());
        }
        let list = |entries: &BTreeSet<String>| entries.iter().cloned().collect::<Vec<_>>().join(",");
        let of_topic = |(topic, replicas): (&&str, &[BTreeSet<String>; 2])| {
            let values = TOPIC_THROTTLES.iter().zip(replicas).map(|(key, replicas)| (*key, Some(list(replicas))));
            resource(TOPIC_RESOURCE, topic, values.collect())
        };
        self.configure(topics.iter().map(of_topic).collect()).await?;
        let rates: Vec<(&str, Option<String>)> =
            BROKER_THROTTLES[..2].iter().map(|key| (*key, Some(bytes_per_second.to_string()))).collect();
        let of_broker = |id: &i32| resource(BROKER_RESOURCE, &id.to_string(), rates.clone());
        self.configure(brokers.intersection(&self.alive().await?).map(of_broker).collect()).await?;
        self.terminal.line(format_args!("The inter-broker throttle limit was set to {bytes_per_second} B/s"));
        Ok(())
    }

    async fn clear_throttles(&mut self, partitions: &Assignment) -> Result<(), Fault> {
        let mut brokers = self.alive().await?;
        brokers.extend(partitions.values().flatten());
        let ids: Vec<i32> = brokers.into_iter().collect();
        self.terminal.line(format_args!("Clearing broker-level throttles on broker{} {}", s(ids.len()), joined(&ids)));
        let cleared = |keys: &[&'static str]| keys.iter().map(|key| (*key, None)).collect::<Vec<_>>();
        let of_broker = |id: &i32| resource(BROKER_RESOURCE, &id.to_string(), cleared(&BROKER_THROTTLES));
        self.configure(ids.iter().map(of_broker).collect()).await?;
        let topics: BTreeSet<&str> = partitions.keys().map(|(topic, _)| topic.as_str()).collect();
        let names: Vec<&str> = topics.into_iter().collect();
        self.terminal.line(format_args!(
            "Clearing topic-level throttles on topic{} {}",
            s(names.len()),
            names.join(",")
        ));
        let of_topic = |topic: &&str| resource(TOPIC_RESOURCE, topic, cleared(&TOPIC_THROTTLES));
        self.configure(names.iter().map(of_topic).collect()).await
    }

    async fn configure(&self, resources: Vec<AlterConfigsResource>) -> Result<(), Fault> {
        for resource in resources {
            // Brokers alter their own configuration.
            let to = match resource.resource_type {
                BROKER_RESOURCE => resource.resource_name.parse().map_or(To::Any, To::Broker),
                _ => To::Any,
            };
            let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
            for answer in self.client.send(&to, &request).await?.responses {
                ServerError::check(answer.error_code, answer.error_message.as_deref())?;
            }
        }
        Ok(())
    }
}

/// A configuration change. `None` removes a key.
fn resource(kind: i8, name: &str, configs: Vec<(&str, Option<String>)>) -> AlterConfigsResource {
    let configs = configs.into_iter().map(|(key, value)| {
        AlterableConfig::default()
            .with_name(text(key))
            .with_config_operation(if value.is_some() { SET } else { DELETE })
            .with_value(value.map(text))
    });
    AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs.collect())
}
