//! `kafka-transactions`: shows transactions and the producers of partitions, and ends transactions that hang.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::client::offsets::Partition;
use crate::client::transactions::{self, Filter, OpenTransaction, ProducerState};
use crate::client::{Client, ClientError, ClientProperties, admin};
use crate::common::connect::{self, ARGPARSE_COMMAND_CONFIG};
use crate::common::java::{self, HASH_MAP_BUCKETS, hash_map_order};
use crate::grammar::options::{Command, Grammar, Kind, Opt, Parsed};
use crate::types::{Clock, SystemClock};
use crate::{Fault, Terminal, Tool, block_on};

const SERVER: Opt = Opt::value(
    "bootstrap-server",
    "HOST:PORT",
    Kind::Text,
    "One or more brokers of the cluster, as HOST:PORT, separated by commas.",
)
.required();
const VERSION: Opt =
    Opt::flag("version", "Print the version of Apache Kafka that this tool corresponds to.").also(&["v"]);
const DURATION: Opt = Opt::value(
    "duration-filter",
    "DURATION_FILTER",
    Kind::Long,
    "List only transactions that have been open for longer than this, in milliseconds. Less than 0: all.",
);
const PATTERN: Opt = Opt::value(
    "transactional-id-pattern",
    "TRANSACTIONAL_ID_PATTERN",
    Kind::Text,
    "List only transactional ids that match this regular expression as a whole.",
);
const ID: Opt = Opt::value("transactional-id", "TRANSACTIONAL_ID", Kind::Text, "The transactional id.").required();
const TERMINATED: Opt =
    Opt::value("transactionalId", "TRANSACTIONALID", Kind::Text, "The transactional id.").required();
const TOPIC: Opt = Opt::value("topic", "TOPIC", Kind::Text, "The topic.");
const PARTITION: Opt = Opt::value("partition", "PARTITION", Kind::Integer, "The partition of the topic.");
const BROKER: Opt = Opt::value("broker-id", "BROKER_ID", Kind::Integer, "Ask this replica, not the leader.");
const SEARCHED: Opt =
    Opt::value("broker-id", "BROKER_ID", Kind::Integer, "Search the partitions that this broker has.");
const MAX_TIMEOUT: Opt = Opt::value(
    "max-transaction-timeout",
    "MAX_TRANSACTION_TIMEOUT",
    Kind::Integer,
    "Transactions are searched if their last record is older than this, in minutes.",
)
.default("15");
const START: Opt =
    Opt::value("start-offset", "START_OFFSET", Kind::Long, "Where the transaction begins. See find-hanging.");
const PRODUCER_ID: Opt = Opt::value(
    "producer-id",
    "PRODUCER_ID",
    Kind::Long,
    "The producer, for brokers before Kafka 3.0. It needs --producer-epoch and --coordinator-epoch.",
);
const PRODUCER_EPOCH: Opt =
    Opt::value("producer-epoch", "PRODUCER_EPOCH", Kind::Short, "The producer's epoch, with --producer-id.");
const COORDINATOR_EPOCH: Opt =
    Opt::value("coordinator-epoch", "COORDINATOR_EPOCH", Kind::Integer, "The coordinator's epoch, with --producer-id.");

const fn command(name: &'static str, about: &'static str, options: &'static [Opt]) -> Command {
    Command { name, about, options, exclusive: &[] }
}

pub(crate) static TOOL: Tool = Tool {
    name: "kafka-transactions",
    about: "This tool shows the state of transactions and of their producers. It finds transactions that hang, and ends them.",
    grammar: Grammar::Argparse {
        options: &[VERSION, ARGPARSE_COMMAND_CONFIG, SERVER],
        exclusive: &[],
        commands: &[
            command("list", "List the transactions.", &[DURATION, PATTERN]),
            command("describe", "Show the state of a transactional id.", &[ID]),
            command(
                "describe-producers",
                "Show the producers of a partition.",
                &[BROKER, TOPIC.required(), PARTITION.required()],
            ),
            command(
                "abort",
                "Abort a hanging transaction in one partition.",
                &[TOPIC.required(), PARTITION.required(), START, PRODUCER_ID, PRODUCER_EPOCH, COORDINATOR_EPOCH],
            ),
            command(
                "commit",
                "Commit a hanging transaction in one partition, if its other partitions have. Only Ottla has this command.",
                &[TOPIC.required(), PARTITION.required(), START.required()],
            ),
            command(
                "find-hanging",
                "Find open transactions that no coordinator is going to end. It needs --topic or --broker-id.",
                &[SEARCHED, MAX_TIMEOUT, TOPIC, PARTITION],
            ),
            command(
                "forceTerminateTransaction",
                "Abort the open transaction of a transactional id, and end its producer.",
                &[TERMINATED],
            ),
        ],
    },
    run,
};

fn run(parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    let mut properties = match parsed.value(ARGPARSE_COMMAND_CONFIG)? {
        Some(path) => {
            ClientProperties::load(Path::new(path)).map_err(failed("", "Failed to load admin client properties"))?
        }
        None => ClientProperties::default(),
    };
    properties.set("bootstrap.servers", parsed.value(SERVER)?.unwrap_or_default());
    properties.set_default("client.id", "adminclient-1");
    let client = connect::client(&properties, terminal)?;
    block_on(async {
        match parsed.command.map_or("", |command| command.name) {
            "list" => list(&client, parsed, terminal).await?,
            "describe" => describe(&client, parsed, terminal).await?,
            "describe-producers" => describe_producers(&client, parsed, terminal).await?,
            "abort" => abort(&client, parsed).await?,
            "commit" => commit(&client, parsed).await?,
            "find-hanging" => find_hanging(&client, parsed, terminal).await?,
            _ => {
                let id = parsed.value(TERMINATED)?.unwrap_or_default();
                let what = format!("Failed to force terminate transactionalId `{id}`");
                transactions::fence(&client, id).await.map_err(failed("fenceProducers", what))?;
            }
        }
        Ok(0)
    })
}

/// An error in the words of Kafka's tool. `call` is the name of the client's call.
fn failed(call: &'static str, what: impl Into<String>) -> impl FnOnce(ClientError) -> Fault {
    let what = what.into();
    move |error| {
        let why = Fault::from(error).message(call);
        Fault::thrown(format!("{what}: {why}. Enable debug logging for additional detail."))
    }
}

async fn list(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Fault> {
    let filter = Filter {
        duration_ms: parsed.number(DURATION)?,
        pattern: parsed.value(PATTERN)?.map(str::to_owned),
        ..Filter::default()
    };
    let found = transactions::list(client, &filter).await;
    let found = found.map_err(failed("listTransactions", "Failed to list transactions"))?;
    let mut rows = vec![["TransactionalId", "Coordinator", "ProducerId", "TransactionState"].map(str::to_owned)];
    rows.extend(
        found
            .into_iter()
            .map(|of| [of.transactional_id, of.coordinator.to_string(), of.producer_id.to_string(), of.state]),
    );
    terminal.table(&rows);
    Ok(())
}

async fn describe(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Fault> {
    let id = parsed.value(ID)?.unwrap_or_default();
    let what = format!("Failed to describe transaction state of transactional-id `{id}`");
    let of = transactions::describe(client, id).await.map_err(failed("describeTransactions", what))?;
    let or_none = |number: Option<i64>| number.map_or_else(|| "None".to_owned(), |number| number.to_string());
    let partitions =
        hash_map_order(of.partitions, HASH_MAP_BUCKETS, |(topic, index)| java::partition_hash(topic, *index));
    let partitions: Vec<String> = partitions.iter().map(|(topic, index)| format!("{topic}-{index}")).collect();
    let head = [
        "CoordinatorId",
        "TransactionalId",
        "ProducerId",
        "ProducerEpoch",
        "TransactionState",
        "TransactionTimeoutMs",
        "CurrentTransactionStartTimeMs",
        "TransactionDurationMs",
        "TopicPartitions",
    ];
    let row = [
        of.coordinator.to_string(),
        id.to_owned(),
        of.producer_id.to_string(),
        of.producer_epoch.to_string(),
        of.state,
        of.timeout_ms.to_string(),
        or_none(of.started_ms),
        or_none(of.started_ms.map(|started_ms| SystemClock.wall_ms() - started_ms)),
        partitions.join(","),
    ];
    terminal.table(&[head.map(str::to_owned), row]);
    Ok(())
}

fn asked_partition(parsed: &Parsed) -> Result<Partition, Fault> {
    Ok((parsed.value(TOPIC)?.unwrap_or_default().to_owned(), parsed.number(PARTITION)?.unwrap_or_default()))
}

/// The producers of one partition.
async fn producers_of(
    client: &Client,
    partition: &Partition,
    broker: Option<i32>,
) -> Result<Vec<ProducerState>, ClientError> {
    let mut found = transactions::producers(client, &BTreeSet::from([partition.clone()]), broker).await?;
    Ok(found.remove(partition).unwrap_or_default())
}

async fn describe_producers(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Fault> {
    let partition = asked_partition(parsed)?;
    let broker: Option<i32> = parsed.number(BROKER)?;
    let asked = broker.map_or_else(|| "leader".to_owned(), |id| format!("broker {id}"));
    let what = format!("Failed to describe producers for partition {}-{} on {asked}", partition.0, partition.1);
    let producers = producers_of(client, &partition, broker).await.map_err(failed("describeProducers", what))?;
    let head = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(producers.into_iter().map(|of| {
        [
            of.producer_id.to_string(),
            of.producer_epoch.to_string(),
            of.coordinator_epoch.to_string(),
            of.last_sequence.to_string(),
            of.last_timestamp_ms.to_string(),
            of.open_since_offset.map_or_else(|| "None".to_owned(), |offset| offset.to_string()),
        ]
    }));
    terminal.table(&rows);
    Ok(())
}

async fn abort(client: &Client, parsed: &Parsed) -> Result<(), Fault> {
    let partition = asked_partition(parsed)?;
    let open = match (parsed.number::<i64>(START)?, parsed.number::<i64>(PRODUCER_ID)?) {
        (Some(start), _) => open_at(client, partition, start).await?,
        (None, None) => {
            return Err(Fault::thrown(
                "The transaction to abort must be identified either with --start-offset (for brokers on 3.0 or above) or with \
                 --producer-id, --producer-epoch, and --coordinator-epoch (for older brokers)",
            ));
        }
        (None, Some(producer_id)) => {
            let missing = |option: Opt| Fault::thrown(format!("Missing required argument --{}", option.name));
            let producer_epoch = parsed.number(PRODUCER_EPOCH)?.ok_or_else(|| missing(PRODUCER_EPOCH))?;
            let epoch: i32 = parsed.number(COORDINATOR_EPOCH)?.ok_or_else(|| missing(COORDINATOR_EPOCH))?;
            OpenTransaction { partition, producer_id, producer_epoch, coordinator_epoch: epoch.max(0) }
        }
    };
    let what = format!("Failed to abort transaction {open}");
    transactions::end(client, &open, false).await.map_err(failed("abortTransaction", what))
}

async fn commit(client: &Client, parsed: &Parsed) -> Result<(), Fault> {
    let start: i64 = parsed.number(START)?.unwrap_or_default();
    let open = open_at(client, asked_partition(parsed)?, start).await?;
    let what = format!("Failed to commit the transaction at offset {start}");

    let producers = producers_of(client, &open.partition, None).await.map_err(failed("describeProducers", &what))?;
    let own = producers.into_iter().filter(|producer| producer.open_since_offset == Some(start));
    let candidates = own.map(|producer| (open.partition.clone(), producer)).collect();
    if without_coordinator(client, candidates).await?.is_empty() {
        return Err(Fault::thrown(format!("{what}: it does not hang. Its producer or its coordinator will end it")));
    }

    transactions::end(client, &open, true).await.map_err(failed("commitTransaction", what))
}

/// The open transaction that begins at this offset.
async fn open_at(client: &Client, partition: Partition, start: i64) -> Result<OpenTransaction, Fault> {
    let name = format!("{}-{}", partition.0, partition.1);
    let what = format!("Failed to validate producer state for partition {name}");
    let producers = producers_of(client, &partition, None).await.map_err(failed("describeProducers", what))?;
    let producer = producers.into_iter().find(|producer| producer.open_since_offset == Some(start));
    let producer = producer.ok_or_else(|| {
        Fault::thrown(format!("Could not find any open transactions starting at offset {start} on partition {name}"))
    })?;
    Ok(OpenTransaction {
        partition,
        producer_id: producer.producer_id,
        producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(-1),
        // The first transaction of a producer has no coordinator's epoch. 0 is never too new.
        coordinator_epoch: producer.coordinator_epoch.max(0),
    })
}

/// Maximum topics or partitions in one request, so that a large cluster is not overwhelmed.
const MAX_ASKED: usize = 500;

type Candidates = Vec<(Partition, ProducerState)>;

async fn find_hanging(client: &Client, parsed: &Parsed, terminal: &mut Terminal) -> Result<(), Fault> {
    let broker: Option<i32> = parsed.number(SEARCHED)?;
    if !parsed.has(TOPIC) && broker.is_none() {
        return Err(Fault::thrown(
            "The `find-hanging` command requires either --topic or --broker-id to limit the scope of the search",
        ));
    }
    if parsed.has(PARTITION) && !parsed.has(TOPIC) {
        return Err(Fault::thrown("The --partition argument requires --topic to be provided"));
    }
    let partitions = match parsed.has(PARTITION) {
        true => vec![asked_partition(parsed)?],
        false => partitions_of(client, parsed.value(TOPIC)?, broker).await?,
    };
    let minutes: i64 = parsed.number::<i32>(MAX_TIMEOUT)?.unwrap_or_default().into();
    let candidates = old_transactions(client, &partitions, broker, minutes * 60_000).await?;
    let hanging = without_coordinator(client, candidates).await?;
    let head = [
        "Topic",
        "Partition",
        "ProducerId",
        "ProducerEpoch",
        "CoordinatorEpoch",
        "StartOffset",
        "LastTimestamp",
        "Duration(min)",
    ];
    let now_ms = SystemClock.wall_ms();
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(hanging.into_iter().map(|((topic, index), of)| {
        [
            topic,
            index.to_string(),
            of.producer_id.to_string(),
            of.producer_epoch.to_string(),
            of.coordinator_epoch.to_string(),
            of.open_since_offset.unwrap_or(-1).to_string(),
            of.last_timestamp_ms.to_string(),
            ((now_ms - of.last_timestamp_ms) / 60_000).to_string(),
        ]
    }));
    terminal.table(&rows);
    Ok(())
}

/// The partitions of one topic, or of all topics; with a broker only those that it has.
async fn partitions_of(client: &Client, topic: Option<&str>, broker: Option<i32>) -> Result<Vec<Partition>, Fault> {
    let topics = match topic {
        Some(topic) => vec![topic.to_owned()],
        None => {
            let all = admin::list_topics(client).await.map_err(failed("listTopics", "Failed to list topics"))?;
            all.into_iter().map(|topic| topic.name).collect()
        }
    };
    let mut partitions = Vec::new();
    for topics in topics.chunks(MAX_ASKED) {
        let what = format!("Failed to describe {} topics", topics.len());
        let described = admin::describe_topics(client, topics, 2000).await.map_err(failed("describeTopics", what))?;
        for topic in described {
            let here = topic.partitions.iter().filter(|of| broker.is_none_or(|broker| of.replicas.contains(&broker)));
            partitions.extend(here.map(|partition| (topic.name.clone(), partition.index)));
        }
    }
    Ok(partitions)
}

/// Open transactions whose last record is older than `max_ms`.
async fn old_transactions(
    client: &Client,
    partitions: &[Partition],
    broker: Option<i32>,
    max_ms: i64,
) -> Result<Candidates, Fault> {
    let mut candidates = Candidates::new();
    for partitions in partitions.chunks(MAX_ASKED) {
        let asked = broker.map_or_else(|| "Optional.empty".to_owned(), |id| format!("Optional[{id}]"));
        let what = format!("Failed to describe producers for {} partitions on broker {asked}", partitions.len());
        let found = transactions::producers(client, &partitions.iter().cloned().collect(), broker).await;
        let now_ms = SystemClock.wall_ms();
        for (partition, producers) in found.map_err(failed("describeProducers", what))? {
            let old = producers.into_iter().filter(|producer| {
                producer.open_since_offset.is_some() && now_ms - producer.last_timestamp_ms > max_ms
            });
            candidates.extend(old.map(|producer| (partition.clone(), producer)));
        }
    }
    Ok(candidates)
}

/// Leaves out the transactions that a coordinator is still going to end.
async fn without_coordinator(client: &Client, mut candidates: Candidates) -> Result<Candidates, Fault> {
    let producers: BTreeSet<i64> = candidates.iter().map(|(_, producer)| producer.producer_id).collect();
    if producers.is_empty() {
        return Ok(candidates);
    }
    let what = format!("Failed to list transactions for {} producers", producers.len());
    let filter = Filter { producer_ids: producers.into_iter().collect(), ..Filter::default() };
    let listed = transactions::list(client, &filter).await.map_err(failed("listTransactions", what))?;
    let mut awaited: BTreeMap<i64, Vec<Partition>> = BTreeMap::new();
    for of in &listed {
        match transactions::describe(client, &of.transactional_id).await {
            Ok(description) => drop(awaited.insert(of.producer_id, description.partitions)),
            Err(error) if error.server_code() == Some(kafka_protocol::ResponseError::TransactionalIdNotFound) => {}
            Err(error) => {
                let what = format!("Failed to describe {} transactions", listed.len());
                return Err(failed("describeTransactions", what)(error));
            }
        }
    }
    candidates.retain(|(partition, producer)| {
        !awaited.get(&producer.producer_id).is_some_and(|partitions| partitions.contains(partition))
    });
    Ok(candidates)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::outcome;

    #[test]
    fn mistakes_have_kafkas_messages() {
        let told = |arguments: &[&str]| {
            let (code, out, err) = outcome(&TOOL, &[&["--bootstrap-server", "localhost:1"], arguments].concat());
            assert_eq!((code, out.as_str()), (1, ""));
            err.lines().last().unwrap_or_default().to_owned()
        };
        let partition = ["--topic", "t", "--partition", "0"];
        let abort = |more: &[&str]| told(&[&["abort"], &partition[..], more].concat());
        assert!(abort(&[]).starts_with("The transaction to abort must be identified either with --start-offset"));
        assert_eq!(abort(&["--producer-id", "1"]), "Missing required argument --producer-epoch");
        let epoch = ["--producer-id", "1", "--producer-epoch", "0"];
        assert_eq!(abort(&epoch), "Missing required argument --coordinator-epoch");
        assert!(abort(&["--producer-epoch", "70000"]).contains("could not convert '70000' to Short"));
        assert!(told(&["find-hanging"]).contains("requires either --topic or --broker-id"));
        let partition = told(&["find-hanging", "--broker-id", "1", "--partition", "0"]);
        assert_eq!(partition, "The --partition argument requires --topic to be provided");
        assert_eq!(told(&["describe"]), "kafka-transactions: error: argument --transactional-id is required");
    }

    #[test]
    fn the_version_needs_no_server() {
        for flag in ["-v", "--version"] {
            assert_eq!(outcome(&TOOL, &[flag]), (0, "4.4.0\n".into(), String::new()));
        }
    }
}
