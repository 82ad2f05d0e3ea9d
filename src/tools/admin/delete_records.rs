//! `kafka-delete-records`: deletes the oldest records of partitions.

use kafka_protocol::ResponseError::OffsetNotAvailable;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, MetadataRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::client::admin::{self, topic_name};
use crate::client::offsets::{LATEST, Partition, list};
use crate::client::{Client, ClientError, ServerError, To};
use crate::common::connect::{self, BOOTSTRAP_SERVER, COMMAND_CONFIG};
use crate::common::java::{self, HASH_MAP_BUCKETS, hash_map_order};
use crate::common::json::{self, Json};
use crate::common::topic_ids::{self, TopicIds};
use crate::grammar::options::{Grammar, Kind, Opt, Parsed};
use crate::protocol::messages::topic_id_fields;
use crate::{Fault, Terminal, Tool, block_on};

/// In place of an offset.
const HIGH_WATERMARK: i64 = -1;

const FILE: Opt = Opt::value(
    "offset-json-file",
    "Offset json file path",
    Kind::File,
    "A JSON file with the first offset that each partition keeps: {\"partitions\": [{\"topic\": \"foo\", \"partition\": 1, \"offset\": 1}], \"version\": 1}.",
);

pub(crate) static TOOL: Tool = Tool {
    name: "kafka-delete-records",
    about: "Deletes the records of partitions below given offsets.",
    grammar: Grammar::Jopt(&[BOOTSTRAP_SERVER, FILE, COMMAND_CONFIG]),
    run,
};

/// A partition and the first offset that it keeps.
type Before = (String, i32, i64);
/// The new low watermark of each partition, or its error.
type Done = BTreeMap<Partition, Result<i64, Fault>>;

fn run(parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    parsed.check_required(&[BOOTSTRAP_SERVER, FILE])?;
    let client = connect::admin(parsed, terminal)?;
    let file = json::read(Path::new(parsed.value(FILE)?.unwrap_or_default()))?;
    let wanted = offsets(&Json::parse(&file)?)?;
    terminal.line("Executing records delete operation");
    terminal.line("Records delete operation completed:");
    block_on(delete(&client, &wanted, terminal))
}

fn offsets(document: &Json) -> Result<Vec<Before>, Fault> {
    let version = document.find("version")?.map_or(Ok(1), |version| version.integer())?;
    if version != 1 {
        return Err(Fault::thrown(format!("Not supported version field value {version}")));
    }
    let partitions = document.find("partitions")?.ok_or_else(|| Fault::thrown("Missing partitions field"))?;
    let mut wanted: Vec<Before> = Vec::new();
    let mut twice: Vec<String> = Vec::new();
    for entry in partitions.elements()? {
        let (topic, partition) = (entry.get("topic")?.text()?, entry.get("partition")?.integer()?);
        let offset = entry.get("offset")?.long()?;
        if wanted.iter().any(|(name, index, _)| *name == topic && *index == partition) {
            twice.push(format!("{topic}-{partition}"));
        }
        wanted.push((topic, partition, offset));
    }
    twice.sort_unstable();
    twice.dedup();
    match twice.is_empty() {
        true => Ok(hash_map_order(wanted, HASH_MAP_BUCKETS, |(topic, index, _)| java::partition_hash(topic, *index))),
        false => {
            Err(Fault::thrown(format!("Offset json file contains duplicate topic partitions: {}", twice.join(","))))
        }
    }
}

async fn delete(client: &Client, wanted: &[Before], terminal: &mut Terminal) -> Result<u8, Fault> {
    let mut done = Done::new();
    if let Err(error) = ask_leaders(client, wanted, &mut done).await {
        fail_the_rest(wanted, &error, &mut done);
    }

    for (topic, index, _) in wanted {
        match done.get(&(topic.clone(), *index)) {
            Some(Ok(low)) => terminal.line(format_args!("partition: {topic}-{index}\tlow_watermark: {low}")),
            Some(Err(fault)) => terminal
                .line(format_args!("partition: {topic}-{index}\terror: {}", fault.message_as_cause("deleteRecords"))),
            None => terminal.line(format_args!(
                "partition: {topic}-{index}\terror: the broker's answer does not contain this partition"
            )),
        }
    }
    Ok(0)
}

fn fail_the_rest(wanted: &[Before], error: &ClientError, done: &mut Done) {
    for (topic, index, _) in wanted {
        done.entry((topic.clone(), *index)).or_insert_with(|| Err(error.clone().into()));
    }
}

fn topics_of(wanted: &[Before]) -> BTreeSet<&str> {
    wanted.iter().map(|(topic, ..)| topic.as_str()).collect()
}

async fn ask_leaders(client: &Client, wanted: &[Before], done: &mut Done) -> Result<(), ClientError> {
    let ids = topic_ids::look_up(client, topics_of(wanted)).await?;
    let wanted = with_ends(client, wanted, done).await?;
    let partitions: BTreeSet<Partition> = wanted.iter().map(|(topic, index, _)| (topic.clone(), *index)).collect();
    let mut leaders = admin::leaders(client, &partitions).await?;

    let mut by_leader: BTreeMap<i32, Vec<Before>> = BTreeMap::new();
    for before in wanted {
        let key = (before.0.clone(), before.1);
        match leaders.remove(&key) {
            Some(Ok(leader)) => by_leader.entry(leader).or_default().push(before),
            Some(Err(error)) => drop(done.insert(key, Err(error.into()))),
            None => {}
        }
    }

    for (leader, wanted) in by_leader {
        let asked = client.retry("DeleteRecords", async || ask(client, leader, &wanted, &ids, done).await).await;
        if let Err(error) = asked {
            fail_the_rest(&wanted, &error, done);
        }
    }
    Ok(())
}

/// Replaces -1 with the partition's end. If an answer is lost, the request is sent again, and then -1 would also delete
/// what was written since. So a partition whose end is unknown fails.
///
/// That needs no further right: the lookup of the leader needs Describe too, also in Kafka's tool.
async fn with_ends(client: &Client, wanted: &[Before], done: &mut Done) -> Result<Vec<Before>, ClientError> {
    let (to_end, mut exact): (Vec<Before>, Vec<Before>) =
        wanted.iter().cloned().partition(|(.., offset)| *offset == HIGH_WATERMARK);
    let to_end: BTreeSet<Partition> = to_end.into_iter().map(|(topic, index, _)| (topic, index)).collect();
    let mut ends = list(client, &to_end, LATEST).await?;

    for partition in to_end {
        match ends.remove(&partition) {
            Some(Ok(end @ 0..)) => exact.push((partition.0, partition.1, end)),
            Some(Ok(_)) => drop(done.insert(partition, Err(ServerError::new(OffsetNotAvailable).into()))),
            Some(Err(error)) => drop(done.insert(partition, Err(error.into()))),
            None => {}
        }
    }
    Ok(exact)
}

/// Sends one request. Kafka goes only by the names in it, so this leaves out the topics whose id is no longer the one
/// in `ids`. Ottla also checks the ids itself.
async fn ask(
    client: &Client,
    leader: i32,
    wanted: &[Before],
    ids: &TopicIds,
    done: &mut Done,
) -> Result<(), ClientError> {
    let connection = client.connection(&To::Broker(leader)).await?;
    let lookup = admin::metadata_request(topics_of(wanted));
    let version = connection.version_of::<MetadataRequest>(i16::MAX)?;
    let ids_now = topic_ids::in_answer(connection.send(&lookup, version).await?);

    let mut topics: BTreeMap<&str, Vec<DeleteRecordsPartition>> = BTreeMap::new();
    for (topic, index, offset) in wanted {
        let is_replaced = ids.get(topic).zip(ids_now.get(topic)).is_some_and(|(first, now)| first != now);
        if is_replaced {
            let why = format!("topic {topic} was deleted and created again meanwhile. The new topic keeps its records");
            done.insert((topic.clone(), *index), Err(Fault::thrown(why)));
            continue;
        }
        let partition = DeleteRecordsPartition::default().with_partition_index(*index).with_offset(*offset);
        topics.entry(topic).or_default().push(partition);
    }
    if topics.is_empty() {
        return Ok(());
    }

    let topics = topics.into_iter().map(|(topic, partitions)| {
        DeleteRecordsTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(partitions)
            .with_unknown_tagged_fields(topic_id_fields(ids.get(topic).copied()))
    });
    let timeout_ms = i32::try_from(client.request_timeout().as_millis()).unwrap_or(i32::MAX);
    let request = DeleteRecordsRequest::default().with_topics(topics.collect()).with_timeout_ms(timeout_ms);
    let answer = connection.send(&request, connection.version_of::<DeleteRecordsRequest>(i16::MAX)?).await?;

    for topic in answer.topics {
        for partition in topic.partitions {
            let outcome = ServerError::check(partition.error_code, None).map_err(Fault::from);
            let key = (topic.name.to_string(), partition.partition_index);
            done.insert(key, outcome.map(|()| partition.low_watermark));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_kafka_reads_them() {
        let read = |text: &str| offsets(&Json::parse(text).unwrap());
        let one = r#"{"partitions":[{"topic":"a","partition":0,"offset":5}],"version":1}"#;
        assert_eq!(read(one).unwrap(), [("a".to_owned(), 0, 5)]);
        let message = |text: &str| read(text).unwrap_err().message("");
        assert_eq!(message(r#"{"partitions":[],"version":2}"#), "Not supported version field value 2");
        assert_eq!(message("{}"), "Missing partitions field");
        let twice = r#"{"partitions":[{"topic":"a","partition":0,"offset":5},{"topic":"a","partition":0,"offset":6}]}"#;
        assert_eq!(message(twice), "Offset json file contains duplicate topic partitions: a-0");
        assert!(read(r#"{"partitions":[{"topic":"a","partition":"0","offset":5}]}"#).is_err());
    }
}
