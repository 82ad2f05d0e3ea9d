//! Resets a group's offsets, and deletes groups.

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, DeleteGroupsRequest, GroupId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::command::Command;
use super::{Change, Plan};
use crate::api::request::access::Resource;
use crate::client::admin::{text, topic_name};
use crate::client::offsets;
use crate::console::fault::{check, only};
use crate::console::groups::{self, Group};
use crate::console::nodes::Task;
use crate::console::search::Position;
use crate::console::topics::{Log, Logs};
use crate::console::{Fault, FaultKind, Visit, counted};
use crate::security::acl::Operation;

const MAX_NAMED_MEMBERS: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Target {
    Earliest,
    Latest,
    Time,
    Offset,
    Shift,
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

pub async fn reset(visit: &Visit, name: String, reset: Reset) -> Result<Plan, Fault> {
    visit.require(Operation::Read, Resource::Group(&name))?;
    let group = groups::describe(visit, name.clone()).await?.group;
    let committed: BTreeMap<_, _> =
        group.partitions.iter().map(|one| ((Arc::clone(&one.topic), one.partition), one.committed_offset)).collect();
    let (mut change, mut positions, mut warnings) = (Change::default(), Vec::new(), BTreeSet::new());
    let (mut again, mut skipped) = (0, 0);
    for (topic, partitions) in reset.scope(visit, &group)? {
        let time_ms = if reset.to == Target::Time { reset.value } else { None };
        let logs = Logs::of(visit, &visit.topic(Operation::Read, &topic)?, time_ms).await;
        for (partition, value) in partitions {
            let (log, what) = (logs.get(partition)?, format!("{topic}-{partition}"));
            let before = committed.get(&(Arc::clone(&topic), partition)).copied().flatten();
            let now = before.map(|offset| offset.min(log.end_offset).max(log.start_offset));
            let (offset, warning) = target(reset.to, value, now, &log)
                .map_err(|why| FaultKind::Invalid.because(format!("cannot reset {what}: {why}")))?;
            let shift = offset - now.unwrap_or(offset);
            let note = match shift {
                0 => String::new(),
                1.. => format!("skips {}", counted(shift, "record")),
                _ => format!("reads {} again", counted(-shift, "record")),
            };
            (again, skipped) = (again - shift.min(0), skipped + shift.max(0));
            warnings.extend(warning.map(str::to_owned));
            change.effect(what, before.map(|offset| offset.to_string()), Some(offset.to_string()), note);
            positions.push(Position { topic: Arc::clone(&topic), partition, offset });
        }
    }
    if positions.is_empty() {
        return Err(FaultKind::Invalid.because("there is no partition to reset: name a topic"));
    }
    let (again, skipped) = (counted(again, "record"), counted(skipped, "record"));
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
    let mut change = Change::new(format!("Delete group {name}"));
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
