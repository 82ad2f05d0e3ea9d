//! Creates, enlarges, empties, moves and deletes topics.

use futures_util::future::join_all;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest,
    DeleteTopicsRequest,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::command::Command;
use super::topic_id::{TopicId, check_previewed, tagged_fields};
use super::{Change, Plan};
use crate::api::request::access::Resource;
use crate::client::admin::{text, topic_name};
use crate::cluster::Topic;
use crate::fault::{check, only};
use crate::groups::{self, GroupRow};
use crate::nodes::{REQUEST_TIMEOUT_MS, Task};
use crate::search::Position;
use crate::search::count::{self, Amount, Spans};
use crate::security::acl::Operation;
use crate::topics::{self, Logs};
use crate::types::BrokerId;
use crate::{Fault, FaultKind, Visit, counted};

/// For what the quorum decides.
const TIMEOUT_MS: i32 = 60_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewTopic {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    configs: BTreeMap<String, String>,
}

pub async fn create(visit: &Visit, new: NewTopic) -> Result<Plan, Fault> {
    let mut topic = CreatableTopic::default()
        .with_name(topic_name(&new.name))
        .with_num_partitions(new.partitions.unwrap_or(-1))
        .with_replication_factor(new.replication_factor.unwrap_or(-1));
    for (name, value) in &new.configs {
        topic.configs.push(CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value))));
    }
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    let tried = only(visit.client.call(7, &request.clone().with_validate_only(true)).await?.topics)?;
    check(tried.error_code, tried.error_message.as_deref())?;
    let mut change = Change::new(format!("Create topic {}", new.name));
    // Without the right DescribeConfigs, the answer has no numbers.
    for (what, count) in [("partitions", tried.num_partitions), ("replicas", tried.replication_factor.into())] {
        if count > 0 {
            change.effect(what, None, Some(count.to_string()), "");
        }
    }
    new.configs.iter().for_each(|(name, value)| change.effect(name, None, Some(value.clone()), ""));
    change.command = Command::tool(visit, "topics")
        .flag("create")
        .option("topic", &new.name)
        .options("partitions", new.partitions)
        .options("replication-factor", new.replication_factor)
        .options("config", new.configs.iter().map(|(name, value)| format!("{name}={value}")))
        .text();
    Ok(change.by(visit, |visit| async move {
        let result = only(visit.client.call(7, &request).await?.topics)?;
        check(result.error_code, result.error_message.as_deref())
    }))
}

/// The tool takes a regular expression, in which a dot would also name other topics.
fn pattern(name: &str) -> String {
    name.replace('.', r"\.")
}

fn about_readers(topic: &str, groups: &[GroupRow]) -> Vec<String> {
    let warning = |group: &GroupRow| {
        let lag = group.topics.iter().find(|read| *read.topic == *topic)?.lag;
        let (members, unread) = (counted(group.member_count, "member"), counted(lag, "unread record"));
        (lag > 0 || group.member_count > 0).then(|| format!("Group {} has {members} and {unread}.", group.name))
    };
    groups.iter().filter_map(warning).collect()
}

pub async fn delete(visit: &Visit, name: String, previewed: Option<TopicId>) -> Result<Plan, Fault> {
    if !visit.access().shows(Operation::Delete, Resource::Cluster) {
        visit.require(Operation::Delete, Resource::Topic(&name))?;
    }
    let topic = visit.topic(Operation::Describe, &name)?;
    check_previewed(&topic, previewed)?;

    let page = topics::describe(visit, name.clone()).await?;
    let (row, mut change) = (page.row, Change::dangerous(format!("Delete topic {name}")));
    change.bind_to(&topic);
    let note = if row.unknown > 0 { "and those of the partitions that do not answer" } else { "" };
    change.effect("partitions", Some(row.partition_count.to_string()), None, "");
    let records = count::of_topic(visit, name.clone()).await?.records;
    let records = records.map_or_else(|| format!("at most {}", row.records), |records| records.to_string());
    change.effect("records", Some(records), None, note);
    change.warnings = about_readers(&name, &page.groups);
    change.warnings.extend((row.rates.records_in_per_second > 0.0).then(|| "Producers write to it.".to_owned()));
    change.blocked = row.internal.then(|| "the broker keeps its own state there: use the command line".to_owned());
    change.command = Command::tool(visit, "topics").flag("delete").option("topic", pattern(&name)).text();

    // By id, because a request that waits for the quorum may arrive when another topic has the name.
    let topic = DeleteTopicState::default().with_name(None).with_topic_id(topic.id);
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    Ok(change.by(visit, |visit| async move {
        let result = only(visit.client.call(6, &request).await?.responses)?;
        check(result.error_code, result.error_message.as_deref())
    }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionCount {
    count: i32,
}

pub async fn add_partitions(
    visit: &Visit,
    name: String,
    wanted: PartitionCount,
    previewed: Option<TopicId>,
) -> Result<Plan, Fault> {
    async fn send(visit: Visit, request: CreatePartitionsRequest) -> Result<(), Fault> {
        let result = only(visit.client.call(3, &request).await?.results)?;
        check(result.error_code, result.error_message.as_deref())
    }
    let found = visit.topic(Operation::Alter, &name)?;
    check_previewed(&found, previewed)?;

    let before = found.partition_count();
    let count = wanted.count;
    let topic = CreatePartitionsTopic::default().with_name(topic_name(&name)).with_count(count).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    send(visit.clone(), request.clone().with_validate_only(true)).await?;
    let mut change = Change::new(format!("Enlarge topic {name} to {count} partitions"));
    change.bind_to(&found);
    change.effect("partitions", Some(before.to_string()), Some(count.to_string()), "");
    change.warnings.push("Most keys get another partition. Partitions cannot be removed again.".to_owned());
    change.blocked = topics::is_internal(&name).then(|| "the broker would not find its own state again".to_owned());
    let command = Command::tool(visit, "topics").flag("alter").option("topic", pattern(&name));
    change.command = command.option("partitions", count).text();
    Ok(change.by(visit, |visit| send(visit, request)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Emptying {
    partitions: Option<BTreeSet<i32>>,
    before_offset: Option<i64>,
    /// Those of a preview, so that newer records stay.
    positions: Option<Vec<Position>>,
}

impl Emptying {
    /// The wanted start of each partition. `None` is its end.
    fn starts(&self, topic: &Topic) -> Result<BTreeMap<i32, Option<i64>>, Fault> {
        let Some(positions) = &self.positions else {
            let partitions = self.partitions.clone().unwrap_or_else(|| (0..topic.partition_count()).collect());
            return Ok(partitions.into_iter().map(|partition| (partition, self.before_offset)).collect());
        };

        let has_other_topic = positions.iter().any(|one| one.topic != topic.name);
        if has_other_topic || self.partitions.is_some() || self.before_offset.is_some() {
            let why = format!("send only positions of topic {}, and no partitions or before_offset", topic.name);
            return Err(FaultKind::Invalid.because(why));
        }
        Ok(positions.iter().map(|one| (one.partition, Some(one.offset))).collect())
    }

    /// The offsets to delete, and a warning if that is not what was asked for.
    fn spans(&self, topic: &Topic, logs: &Logs) -> Result<(Spans, Option<&'static str>), Fault> {
        let mut spans = Spans::new();
        let mut warning = None;
        let mut beyond_end = Vec::new();
        for (partition, start) in self.starts(topic)? {
            let log = logs.get(partition)?;
            let wanted = start.unwrap_or(log.end_offset);
            if wanted < 0 {
                return Err(FaultKind::Invalid.because(format!("offset {wanted} is negative: name 0 or more")));
            }
            if wanted > log.end_offset {
                beyond_end.push((partition, wanted, log.end_offset));
            }

            let offset = wanted.min(log.end_offset).max(log.start_offset);
            if offset != wanted {
                warning = Some("An offset outside of a partition becomes its start or its end.");
            }
            spans.insert(partition, log.start_offset..offset);
        }

        // Kafka refuses each of these. But one offset for a whole topic may well be beyond its shorter partitions.
        let is_named = self.partitions.is_some() || self.positions.is_some();
        match beyond_end.first() {
            Some((partition, wanted, end)) if is_named || beyond_end.len() == spans.len() => {
                let name = &topic.name;
                let why = format!("offset {wanted} is beyond the end of {name}-{partition}: name {end} or less");
                Err(FaultKind::Invalid.because(why))
            }
            _ => Ok((spans, warning)),
        }
    }
}

pub async fn empty(visit: &Visit, name: String, wanted: Emptying, previewed: Option<TopicId>) -> Result<Plan, Fault> {
    let topic = visit.topic(Operation::Delete, &name)?;
    check_previewed(&topic, previewed)?;

    let (logs, (groups, _)) = tokio::join!(Logs::of(visit, &topic, None), groups::all(visit));
    let (spans, warning) = wanted.spans(&topic, &logs)?;
    let mut positions = Vec::new();
    let mut by_leader: BTreeMap<BrokerId, Vec<(i32, i64)>> = BTreeMap::new();
    for (&partition, span) in &spans {
        positions.push(Position { topic: Arc::clone(&topic.name), partition, offset: span.end });
        by_leader.entry(topics::leader(&topic, partition)?).or_default().push((partition, span.end));
    }

    let tallies = count::tallies(visit, &topic, &spans, None).await;
    let mut change = Change::dangerous(String::new());
    change.bind_to(&topic);
    let mut total = Amount::default();
    for (partition, span) in spans {
        let amount = Amount::of(&span, tallies.get(&partition));
        let [before, after] = [span.start, span.end].map(|offset| Some(offset.to_string()));
        change.effect(format!("start of {name}-{partition}"), before, after, format!("deletes {amount}"));
        total += amount;
    }

    change.summary = format!("Delete {total} of topic {name}");
    change.warnings = about_readers(&name, &groups);
    change.warnings.extend(warning.map(str::to_owned));
    if topics::is_internal(&name) {
        change.blocked = Some("the broker keeps its own state there".to_owned());
    } else if topics::cleanup(visit, &visit.broker().cluster.image(), &topic) == (true, false) {
        change.blocked = Some("the topic is only compacted: set cleanup.policy=compact,delete first".to_owned());
    }
    let file = json!({ "version": 1, "partitions": positions }).to_string();
    change.positions = Some(positions);
    change.command = Command::tool(visit, "delete-records").file("offset-json-file", [file]).text();
    let topic_id = Some(TopicId::of(&topic));
    Ok(change.by(visit, |visit| async move {
        let mut asked = Vec::new();
        for (leader, offsets) in by_leader {
            asked.push(visit.ask(leader, DeleteRecords { topic: name.clone(), topic_id, offsets }));
        }
        join_all(asked).await.into_iter().collect::<Result<(), Fault>>()
    }))
}

#[derive(Serialize, Deserialize)]
pub struct DeleteRecords {
    topic: String,
    /// Older nodes neither send nor check it.
    #[serde(default)]
    topic_id: Option<TopicId>,
    offsets: Vec<(i32, i64)>,
}

impl Task for DeleteRecords {
    const NAME: &'static str = "delete_records";
    type Answer = ();

    async fn run(self, visit: Visit) -> Result<(), Fault> {
        // The task may arrive late, or come from a node whose metadata is behind.
        if let Some(id) = self.topic_id {
            visit.require(Operation::Delete, Resource::Topic(&self.topic))?;
            id.check_has_name(&visit, &self.topic)?;
        }

        let mut topic = DeleteRecordsTopic::default()
            .with_name(topic_name(self.topic))
            .with_unknown_tagged_fields(tagged_fields(self.topic_id));
        for (partition, offset) in self.offsets {
            topic
                .partitions
                .push(DeleteRecordsPartition::default().with_partition_index(partition).with_offset(offset));
        }
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(REQUEST_TIMEOUT_MS);
        let result = only(visit.client.call(2, &request).await?.topics)?;
        result.partitions.iter().try_for_each(|one| check(one.error_code, None))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Placement {
    partition: i32,
    replicas: Option<Vec<BrokerId>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Moves {
    moves: Vec<Placement>,
}

fn listed(brokers: &[BrokerId]) -> String {
    brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

pub async fn move_partitions(
    visit: &Visit,
    name: String,
    wanted: Moves,
    previewed: Option<TopicId>,
) -> Result<Plan, Fault> {
    visit.require(Operation::Alter, Resource::Cluster)?;
    let topic = visit.topic(Operation::Describe, &name)?;
    check_previewed(&topic, previewed)?;

    let (logs, image) = (Logs::of(visit, &topic, None).await, visit.broker().cluster.image());
    let moves: BTreeMap<_, _> = wanted.moves.into_iter().map(|one| (one.partition, one.replicas)).collect();
    let mut change = Change::new(format!("Move {} of topic {name}", counted(moves.len(), "partition")));
    change.bind_to(&topic);
    let mut moved = ReassignableTopic::default()
        .with_name(topic_name(&name))
        .with_unknown_tagged_fields(tagged_fields(Some(TopicId::of(&topic))));
    let (mut files, mut warnings) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for (partition, replicas) in moves {
        let now = topics::state(&topic, partition)?.replicas.to_vec();
        let then = replicas.as_ref().unwrap_or(&now);
        let known: BTreeSet<_> = then.iter().filter(|id| image.broker(**id).is_some()).collect();
        if replicas.is_some() && (then.is_empty() || known.len() < then.len()) {
            let why = format!("partition {partition} needs different brokers of this cluster, not [{}]", listed(then));
            return Err(FaultKind::Invalid.because(why));
        }
        let added: Vec<BrokerId> = then.iter().copied().filter(|id| !now.contains(id)).collect();
        let down = added.iter().filter(|id| !image.is_active(**id));
        warnings.extend(down.map(|id| format!("Broker {id} is down. The move waits for it.")));
        warnings.extend((then.len() < now.len()).then(|| "There will be fewer replicas than now.".to_owned()));
        let (action, note) = match (&replicas, logs.size_bytes(partition)) {
            (None, _) => ("cancel", "cancels the move".to_owned()),
            (_, Some(bytes)) if !added.is_empty() => ("execute", format!("copies {bytes} bytes to {}", listed(&added))),
            _ => ("execute", String::new()),
        };
        change.effect(format!("{name}-{partition}"), Some(listed(&now)), replicas.as_deref().map(listed), note);
        files.entry(action).or_default().push(json!({ "topic": name, "partition": partition, "replicas": then }));
        let replicas = replicas.map(|ids| ids.into_iter().map(Into::into).collect());
        moved.partitions.push(ReassignablePartition::default().with_partition_index(partition).with_replicas(replicas));
    }
    let commands = files.into_iter().map(|(action, partitions)| {
        let command = Command::tool(visit, "reassign-partitions").flag(action);
        let command = command.flag(if action == "execute" { "additional" } else { "preserve-throttles" });
        command.file("reassignment-json-file", [json!({ "version": 1, "partitions": partitions }).to_string()]).text()
    });
    change.command = commands.collect::<Vec<_>>().join("\n");
    change.warnings.extend(warnings);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![moved]);
    Ok(change.by(visit, |visit| async move {
        let response = visit.client.call(0, &request).await?;
        check(response.error_code, response.error_message.as_deref())?;
        let mut results = response.responses.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|one| check(one.error_code, one.error_message.as_deref()))
    }))
}
