//! `kafka-log-dirs`: shows the log directories of brokers.

use kafka_protocol::messages::DescribeLogDirsRequest;
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use serde::Serialize;
use std::collections::BTreeSet;

use crate::client::{Client, ServerError, To};
use crate::common::connect::{self, BOOTSTRAP_SERVER, COMMAND_CONFIG};
use crate::common::java::{self, HASH_MAP_BUCKETS, hash_map_order};
use crate::grammar::options::{Grammar, Kind, Opt, Parsed};
use crate::{Fault, Terminal, Tool, block_on};

const DESCRIBE: Opt = Opt::flag("describe", "Describe the log directories.");
const TOPICS: Opt =
    Opt::value("topic-list", "Topic list", Kind::Text, "Only these topics, separated by commas.").default("");
const BROKERS: Opt =
    Opt::value("broker-list", "Broker list", Kind::Text, "Only these broker ids, separated by commas.").default("");

pub(crate) static TOOL: Tool = Tool {
    name: "kafka-log-dirs",
    about: "Shows the brokers' log directories and the size of each partition, as JSON.",
    grammar: Grammar::Jopt(&[BOOTSTRAP_SERVER, COMMAND_CONFIG, DESCRIBE, TOPICS, BROKERS]),
    run,
};

fn run(parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    parsed.check_required(&[BOOTSTRAP_SERVER, DESCRIBE])?;
    let mut properties = connect::properties(parsed, COMMAND_CONFIG)?;
    properties.set("bootstrap.servers", parsed.value(BOOTSTRAP_SERVER)?.unwrap_or_default());
    properties.set_default("client.id", "log-dirs-tool");
    let client = connect::client(&properties, terminal)?;
    let topics: BTreeSet<String> = words(parsed.value(TOPICS)?).map(str::to_owned).collect();
    let mut brokers = Vec::new();
    for word in words(parsed.value(BROKERS)?) {
        let id: i32 = word.parse().map_err(|_| Fault::thrown(format!("For input string: \"{word}\"")))?;
        brokers.push(id);
    }
    block_on(describe(&client, &topics, brokers, terminal))
}

fn words(list: Option<&str>) -> impl Iterator<Item = &str> {
    list.unwrap_or_default().split(',').filter(|word| !word.is_empty())
}

/// In the order of a `HashSet` of integers.
fn in_java_order(mut ids: Vec<i32>) -> Vec<i32> {
    ids.sort_unstable();
    ids.dedup();
    hash_map_order(ids, HASH_MAP_BUCKETS, |id| *id)
}

fn joined(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

async fn describe(
    client: &Client,
    topics: &BTreeSet<String>,
    asked: Vec<i32>,
    terminal: &mut Terminal,
) -> Result<u8, Fault> {
    let cause = |fault: Fault, call: &str| Fault::thrown(fault.message_as_cause(call));
    let view = client.retry("describeCluster", async || client.view().await).await;
    let view = view.map_err(|error| cause(error.into(), "describeCluster"))?;
    let there = in_java_order(view.nodes.keys().copied().collect());
    let missing: Vec<i32> = in_java_order(asked.iter().copied().filter(|id| !there.contains(id)).collect());
    if !missing.is_empty() {
        let (missing, there) = (joined(&missing), joined(&there));
        return Err(Fault::thrown(format!(
            "ERROR: The given brokers do not exist from --broker-list: {missing}. Current existent brokers: {there}"
        )));
    }
    let chosen = if asked.is_empty() { there } else { in_java_order(asked) };
    terminal.line("Querying brokers for log directories information");
    terminal.flush();
    let mut found = Vec::new();
    for id in &chosen {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        let answer = client.send(&To::Broker(*id), &request).await;
        let answer = answer.map_err(|error| cause(error.into(), "describeLogDirs"))?;
        ServerError::check(answer.error_code, None).map_err(|error| cause(error.into(), "describeLogDirs"))?;
        found.push((*id, answer.results));
    }
    terminal.line(format_args!("Received log directory information from brokers {}", joined(&chosen)));
    let json = serde_json::to_string(&output(&found, topics));
    terminal.line(json.map_err(|error| Fault::thrown(error.to_string()))?);
    Ok(0)
}

/// The tool's output, with the fields in the order of Kafka's tool.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Output<'a> {
    brokers: Vec<Broker<'a>>,
    version: i32,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Broker<'a> {
    broker: i32,
    log_dirs: Vec<Folder<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Folder<'a> {
    partitions: Vec<Partition>,
    error: Option<String>,
    log_dir: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Partition {
    partition: String,
    size: i64,
    offset_lag: i64,
    is_future: bool,
}

fn output<'a>(found: &'a [(i32, Vec<DescribeLogDirsResult>)], topics: &BTreeSet<String>) -> Output<'a> {
    let brokers = found.iter().map(|(id, folders)| {
        let folders = hash_map_order(folders.iter().collect(), HASH_MAP_BUCKETS, |folder| java::hash(&folder.log_dir));
        Broker { broker: *id, log_dirs: folders.into_iter().map(|one| folder(one, topics)).collect() }
    });
    Output { brokers: brokers.collect(), version: 1 }
}

fn folder<'a>(folder: &'a DescribeLogDirsResult, topics: &BTreeSet<String>) -> Folder<'a> {
    let mut partitions = Vec::new();
    for topic in &folder.topics {
        let name: &str = &topic.name;
        if topics.is_empty() || topics.contains(name) {
            partitions.extend(topic.partitions.iter().map(|partition| (name, partition)));
        }
    }
    let ordered = hash_map_order(partitions, HASH_MAP_BUCKETS, |(topic, partition)| {
        java::partition_hash(topic, partition.partition_index)
    });
    let partitions = ordered.into_iter().map(|(topic, partition)| Partition {
        partition: format!("{topic}-{}", partition.partition_index),
        size: partition.partition_size,
        offset_lag: partition.offset_lag,
        is_future: partition.is_future_key,
    });
    Folder {
        partitions: partitions.collect(),
        error: ServerError::from_code(folder.error_code, None).map(|error| error.class()),
        log_dir: &folder.log_dir,
    }
}
