//! Resets and deletes a group's offsets, and deletes groups.

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DeleteShareGroupOffsetsRequest, GroupId, OffsetDeleteRequest,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::command::Command;
use super::topic_id::{TopicId, check_previewed};
use super::{Change, Plan};
use crate::api::request::access::Resource;
use crate::client::admin::{text, topic_name};
use crate::client::offsets;
use crate::cluster::Topic;
use crate::fault::{check, only};
use crate::groups::{self, Group};
use crate::nodes::Task;
use crate::search::Position;
use crate::search::count::{self, Amount, Spans};
use crate::security::acl::Operation;
use crate::topics::{Log, Logs};
use crate::{Fault, FaultKind, Visit, counted};

const MAX_NAMED_MEMBERS: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Target {
    Earliest,
    Latest,
    Time,
    Offset,
    Shift,
    /// Forwards by records, where `Shift` goes by offsets.
    Skip,
    Positions,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reset {
    to: Target,
    value: Option<i64>,
    topic: Option<Arc<str>>,
    partitions: Option<BTreeSet<i32>>,
    positions: Option<Vec<Position>>,
    /// Those of a preview. They are too many for the query.
    #[serde(default)]
    topic_ids: BTreeMap<String, TopicId>,
    /// Where a preview has seen the group. -1 stands for no offset.
    #[serde(default)]
    committed: Vec<Position>,
}

impl Reset {
    /// The partitions by topic, each with the value for it.
    fn scope(&self, visit: &Visit, group: &Group) -> Result<BTreeMap<Arc<str>, BTreeMap<i32, Option<i64>>>, Fault> {
        let mut scope: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        let mut add =
            |topic: &Arc<str>, index: i32, value| _ = scope.entry(Arc::clone(topic)).or_default().insert(index, value);
        match (self.to, &self.topic, &self.partitions) {
            (Target::Positions, ..) => {
                self.positions.iter().flatten().for_each(|one| add(&one.topic, one.partition, Some(one.offset)));
            }
            (_, Some(topic), Some(partitions)) => partitions.iter().for_each(|index| add(topic, *index, self.value)),
            (_, Some(topic), None) => {
                (0..visit.topic(Operation::Read, topic)?.partition_count())
                    .for_each(|index| add(topic, index, self.value));
            }
            (_, None, Some(_)) => return Err(FaultKind::Invalid.because("name the topic of these partitions")),
            (_, None, None) => {
                let committed = group.partitions.iter().filter(|one| one.committed_offset.is_some());
                committed.for_each(|one| add(&one.topic, one.partition, self.value));
            }
        }
        Ok(scope)
    }
}

/// The new offset, and a warning if that is not what was asked for. `now` is where the group would read on.
fn target(
    to: Target,
    value: Option<i64>,
    now: Option<i64>,
    log: &Log,
) -> Result<(i64, Option<&'static str>), &'static str> {
    let wanted = match (to, value) {
        (Target::Earliest, _) => log.start_offset,
        (Target::Latest, _) => log.end_offset,
        (_, None) => return Err("this kind of reset needs a value"),
        (Target::Time, _) => match log.offset_at_time {
            Some(offset) => offset,
            None => return Ok((log.end_offset, Some("A partition with no record after that time goes to its end."))),
        },
        (Target::Shift, Some(shift)) => now.ok_or("it has no committed offset to shift")?.saturating_add(shift),
        // The count of the records finds where it ends before that.
        (Target::Skip, Some(1..)) => now.map(|_| log.end_offset).ok_or("it has no committed offset to skip from")?,
        (Target::Skip, Some(_)) => return Err("skip one record or more"),
        (Target::Offset | Target::Positions, Some(offset)) => offset,
    };
    let offset = wanted.min(log.end_offset).max(log.start_offset);
    Ok((offset, (offset != wanted).then_some("An offset outside of a partition becomes its start or its end.")))
}

fn tool(visit: &Visit, group: &Group) -> Command {
    let name = match &*group.row.kind {
        "share" => "share-groups",
        "streams" => "streams-groups",
        _ => "consumer-groups",
    };
    Command::tool(visit, name).option("group", &group.row.name)
}

fn who_must_stop(group: &Group) -> Option<String> {
    let named = group.members.iter().take(MAX_NAMED_MEMBERS).map(|one| format!("{} on {}", one.client_id, one.host));
    let named = named.collect::<Vec<_>>().join(", ");
    let (count, colon) = (group.row.member_count, if named.is_empty() { "" } else { ": " });
    (count > 0).then(|| format!("first stop the group's {}{colon}{named}", counted(count, "member")))
}

/// What a reset does in one partition.
struct Step {
    partition: i32,
    committed: Option<i64>,
    from: i64,
    to: i64,
    passed: Amount,
}

impl Step {
    fn span(&self) -> std::ops::Range<i64> {
        self.from.min(self.to)..self.from.max(self.to)
    }
}

async fn steps(
    visit: &Visit,
    reset: &Reset,
    group: &Group,
    topic: &Arc<Topic>,
    values: BTreeMap<i32, Option<i64>>,
    warnings: &mut BTreeSet<String>,
) -> Result<Vec<Step>, Fault> {
    let logs = Logs::of(visit, topic, reset.value.filter(|_| reset.to == Target::Time)).await;
    let offsets = committed_in(group, &topic.name);
    let previewed = reset.committed.iter().filter(|one| one.topic == topic.name);
    let previewed: BTreeMap<i32, i64> = previewed.map(|one| (one.partition, one.offset)).collect();
    let cannot = |partition: i32, why: &str| format!("cannot reset {}-{partition}: {why}", topic.name);

    let mut steps = Vec::new();
    for (partition, value) in values {
        let log = logs.get(partition)?;
        let committed = offsets.get(&partition).copied();
        let now = committed.map(|offset| offset.min(log.end_offset).max(log.start_offset));
        let (to, warning) =
            target(reset.to, value, now, &log).map_err(|why| FaultKind::Invalid.because(cannot(partition, why)))?;
        warnings.extend(warning.map(str::to_owned));

        // A repeated request finds the group at its target.
        if previewed.get(&partition).is_some_and(|before| ![*before, to].contains(&committed.unwrap_or(-1))) {
            let why = cannot(partition, "the group has moved since the preview, so make a new one");
            return Err(FaultKind::Conflict.because(why));
        }
        if committed.is_none() && to > log.start_offset {
            warnings.insert("A partition without a committed offset counts from its start.".to_owned());
        }
        steps.push(Step { partition, committed, from: now.unwrap_or(log.start_offset), to, passed: Amount::default() });
    }

    let to_skip = reset.value.filter(|_| reset.to == Target::Skip);
    let spans: Spans = steps.iter().map(|step| (step.partition, step.span())).collect();
    let tallies = count::tallies(visit, topic, &spans, to_skip).await;
    for step in &mut steps {
        let tally = tallies.get(&step.partition);
        if to_skip.is_some() {
            let why = cannot(step.partition, "its next records cannot be counted now, so reset it to an offset");
            let tally = tally.ok_or_else(|| FaultKind::Unavailable.because(why))?;
            step.to = tally.end_offset;
            if tally.aborted > 0 {
                let aborted = counted(tally.aborted, "aborted record");
                warnings.insert(format!("It also passes {aborted}, which only consumers with read_uncommitted get."));
            }
        }
        step.passed = Amount::of(&step.span(), tally);
    }
    Ok(steps)
}

/// The offsets by partition.
fn committed_in(group: &Group, topic: &str) -> BTreeMap<i32, i64> {
    let partitions = group.partitions.iter().filter(|one| *one.topic == *topic);
    partitions.filter_map(|one| Some((one.partition, one.committed_offset?))).collect()
}

pub async fn reset(visit: &Visit, name: String, reset: Reset) -> Result<Plan, Fault> {
    visit.require(Operation::Read, Resource::Group(&name))?;
    let group = groups::describe(visit, name.clone()).await?.group;
    let mut change = Change::dangerous(String::new());
    let mut positions = Vec::new();
    let mut warnings = BTreeSet::new();
    let mut again = Amount::default();
    let mut skipped = Amount::default();

    for (topic, values) in reset.scope(visit, &group)? {
        let found = visit.topic(Operation::Read, &topic)?;
        check_previewed(&found, reset.topic_ids.get(&*topic).copied())?;
        change.bind_to(&found);

        for Step { partition, committed, from, to, passed } in
            steps(visit, &reset, &group, &found, values, &mut warnings).await?
        {
            let note = match to - from {
                0 => String::new(),
                1.. => {
                    skipped += passed;
                    format!("skips {passed}")
                }
                _ => {
                    again += passed;
                    format!("reads {passed} again")
                }
            };
            let before = committed.map(|offset| offset.to_string());
            change.effect(format!("{topic}-{partition}"), before, Some(to.to_string()), note);
            positions.push(Position { topic: Arc::clone(&topic), partition, offset: to });
        }
    }
    if positions.is_empty() {
        return Err(FaultKind::Invalid.because("there is no partition to reset: name a topic"));
    }

    change.summary = format!("Reset group {name}: it reads {again} again, and skips {skipped}");
    change.warnings.extend(warnings);
    change.blocked = who_must_stop(&group);
    let lines = positions.iter().map(|one| format!("{},{},{}", one.topic, one.partition, one.offset));
    change.command = tool(visit, &group).flag("reset-offsets").flag("execute").file("from-file", lines).text();
    change.positions = Some(positions.clone());
    let (coordinator, task) =
        (group.row.coordinator, SetOffsets { name, is_share: group.row.kind == "share", positions });
    Ok(change.by(visit, |visit| async move { visit.ask(coordinator, task).await }))
}

#[derive(Serialize, Deserialize)]
pub struct SetOffsets {
    name: String,
    is_share: bool,
    positions: Vec<Position>,
}

impl Task for SetOffsets {
    const NAME: &'static str = "set_offsets";
    type Answer = ();

    async fn run(self, visit: Visit) -> Result<(), Fault> {
        if self.is_share {
            let response = visit.client.call(0, &self.share_request()).await?;
            check(response.error_code, response.error_message.as_deref())?;
            let mut results = response.responses.iter().flat_map(|topic| &topic.partitions);
            return results.try_for_each(|one| check(one.error_code, one.error_message.as_deref()));
        }
        let mut all = BTreeMap::new();
        for Position { topic, partition, offset } in self.positions {
            all.insert((topic.to_string(), partition), offsets::Position { offset, leader_epoch: -1 });
        }
        let response = visit.client.call(offsets::NEWEST_BY_NAME, &offsets::commit_request(&self.name, &all)).await?;
        response.topics.iter().flat_map(|topic| &topic.partitions).try_for_each(|one| check(one.error_code, None))
    }
}

impl SetOffsets {
    fn share_request(&self) -> AlterShareGroupOffsetsRequest {
        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for one in &self.positions {
            let partition = AlterShareGroupOffsetsRequestPartition::default().with_partition_index(one.partition);
            topics.entry(&one.topic).or_default().push(partition.with_start_offset(one.offset));
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name)).with_partitions(partitions)
        });
        AlterShareGroupOffsetsRequest::default().with_group_id(GroupId(text(&self.name))).with_topics(topics.collect())
    }
}

pub async fn delete(visit: &Visit, name: String) -> Result<Plan, Fault> {
    visit.require(Operation::Delete, Resource::Group(&name))?;
    let group = groups::describe(visit, name.clone()).await?.group;
    let mut change = Change::dangerous(format!("Delete group {name}"));
    for one in &group.partitions {
        if let Some(offset) = one.committed_offset {
            change.effect(format!("{}-{}", one.topic, one.partition), Some(offset.to_string()), None, "");
        }
    }
    change.blocked = who_must_stop(&group);
    change.command = tool(visit, &group).flag("delete").text();
    let coordinator = group.row.coordinator;
    Ok(change.by(visit, |visit| async move { visit.ask(coordinator, DeleteGroup { name }).await }))
}

#[derive(Serialize, Deserialize)]
pub struct DeleteGroup {
    name: String,
}

impl Task for DeleteGroup {
    const NAME: &'static str = "delete_group";
    type Answer = ();

    async fn run(self, visit: Visit) -> Result<(), Fault> {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(self.name))]);
        check(only(visit.client.call(2, &request).await?.results)?.error_code, None)
    }
}

pub async fn delete_offsets(
    visit: &Visit,
    name: String,
    topic: String,
    previewed: Option<TopicId>,
) -> Result<Plan, Fault> {
    visit.require(Operation::Delete, Resource::Group(&name))?;
    let found = visit.topic(Operation::Read, &topic)?;
    check_previewed(&found, previewed)?;

    let group = groups::describe(visit, name.clone()).await?.group;
    let offsets = committed_in(&group, &topic);
    if offsets.is_empty() {
        return Err(FaultKind::NotFound.because(format!("group {name} has no offsets for topic {topic}")));
    }

    let mut change = Change::dangerous(format!("Delete the offsets of group {name} for topic {topic}"));
    change.bind_to(&found);
    for (partition, offset) in &offsets {
        change.effect(format!("{topic}-{partition}"), Some(offset.to_string()), None, "");
    }
    change.warnings.push("If the group reads the topic again, auto.offset.reset decides where it begins.".to_owned());

    // Consumers of other topics may go on (KIP-496). A share group must be empty.
    let is_share = group.row.kind == "share";
    let is_read = group.members.iter().flat_map(|member| &member.assigned).any(|one| *one.topic == *topic);
    change.blocked = who_must_stop(&group).filter(|_| is_share || is_read);
    let option = if group.row.kind == "streams" { "input-topic" } else { "topic" };
    change.command = tool(visit, &group).flag("delete-offsets").option(option, &topic).text();

    let coordinator = group.row.coordinator;
    let task = DeleteOffsets { name, is_share, topic, partitions: offsets.into_keys().collect() };
    Ok(change.by(visit, |visit| async move { visit.ask(coordinator, task).await }))
}

#[derive(Serialize, Deserialize)]
pub struct DeleteOffsets {
    name: String,
    is_share: bool,
    topic: String,
    partitions: Vec<i32>,
}

impl Task for DeleteOffsets {
    const NAME: &'static str = "delete_offsets";
    type Answer = ();

    async fn run(self, visit: Visit) -> Result<(), Fault> {
        let group_id = GroupId(text(self.name));
        if self.is_share {
            let topic = DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(self.topic));
            let request = DeleteShareGroupOffsetsRequest::default().with_group_id(group_id).with_topics(vec![topic]);
            let response = visit.client.call(0, &request).await?;
            check(response.error_code, response.error_message.as_deref())?;
            return response.responses.iter().try_for_each(|one| check(one.error_code, one.error_message.as_deref()));
        }

        let mut topic = OffsetDeleteRequestTopic::default().with_name(topic_name(self.topic));
        for index in self.partitions {
            topic.partitions.push(OffsetDeleteRequestPartition::default().with_partition_index(index));
        }
        let request = OffsetDeleteRequest::default().with_group_id(group_id).with_topics(vec![topic]);
        let response = visit.client.call(0, &request).await?;
        check(response.error_code, None)?;
        only(response.topics)?.partitions.iter().try_for_each(|one| check(one.error_code, None))
    }
}
