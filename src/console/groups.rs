//! Groups of all kinds with their lag, from their coordinators. Topics that the user may not know of are left out.

use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::findings::{About, Finding};
use super::history::{History, Series};
use super::list::{Column, Listing, columns};
use super::members::{self, Member};
use super::nodes::{MissingNodes, Task};
use super::{Fault, FaultKind, Visit};
use crate::api::request::access::Resource;
use crate::security::acl::Operation::{AlterConfigs, Delete, Describe, DescribeConfigs, Read};
use crate::status::lag::{self, GroupLag, Trend};
use crate::status::why::WhyAsked;
use crate::types::BrokerId;
use crate::types::blocking::may_block;
use crate::types::topic_name::GROUP_METADATA_TOPIC;

/// Clients commit every few seconds, so a younger lag says nothing.
const STUCK_AFTER_SECONDS: u64 = 30;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupTopic {
    pub topic: Arc<str>,
    pub lag: i64,
    read_per_second: Option<f64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stuck_partitions: Vec<i32>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupRow {
    pub name: Arc<str>,
    pub kind: Cow<'static, str>,
    state: Cow<'static, str>,
    protocol_type: Arc<str>,
    pub coordinator: BrokerId,
    pub member_count: usize,
    pub lag: i64,
    lag_is_partial: bool,
    pub lag_seconds: Option<u64>,
    read_per_second: Option<u64>,
    written_per_second: Option<u64>,
    pub trend: Cow<'static, str>,
    caught_up_in_seconds: Option<u64>,
    pub stuck: bool,
    pub topics: Vec<GroupTopic>,
}

const COLUMNS: &[Column<GroupRow>] = columns!(
    name,
    kind,
    state,
    coordinator,
    member_count,
    lag,
    lag_seconds,
    read_per_second,
    written_per_second,
    trend
);

/// Removes the topics that the user may not know of, and the numbers that include them. Returns whether there were any.
fn hide_topics(visit: &Visit, group: &mut GroupLag) -> bool {
    let all = group.topics.len();
    group.topics.retain(|one| visit.sees(Resource::Topic(&one.topic)));
    if group.topics.len() == all {
        return false;
    }
    group.lag = group.topics.iter().map(|one| one.lag).sum();
    group.trend = Trend::Unknown.name().into();
    (group.lag_seconds, group.caught_up_in_seconds) = (None, None);
    (group.read_per_second, group.written_per_second) = (None, None);
    true
}

fn row(visit: &Visit, group: &GroupLag) -> GroupRow {
    let mut stuck = visit.console.status.lags.stuck_partitions(&group.group);
    stuck.retain(|(topic, _)| group.members > 0 && group.topics.iter().any(|one| one.topic == *topic));
    let topics = group.topics.iter().map(|one| GroupTopic {
        topic: Arc::clone(&one.topic),
        lag: one.lag,
        read_per_second: visit.console.status.lags.read_per_second(&group.group, &one.topic),
        stuck_partitions: stuck.iter().filter(|(topic, _)| *topic == one.topic).map(|(_, index)| *index).collect(),
    });
    let mut partitions = group.topics.iter().flat_map(|one| &one.partitions);
    let loses = [Trend::StandingStill.name(), Trend::FallingBehind.name()].contains(&&*group.trend);
    GroupRow {
        name: Arc::clone(&group.group),
        kind: group.kind.clone(),
        state: group.state.clone(),
        protocol_type: Arc::clone(&group.protocol_type),
        coordinator: visit.broker().id,
        member_count: group.members,
        lag: group.lag,
        lag_is_partial: partitions.any(|one| one.committed_offset.is_some() && one.lag.is_none()),
        lag_seconds: group.lag_seconds,
        read_per_second: group.read_per_second,
        written_per_second: group.written_per_second,
        trend: group.trend.clone(),
        caught_up_in_seconds: group.caught_up_in_seconds,
        stuck: loses && group.members > 0 && group.lag > 0 && group.lag_seconds >= Some(STUCK_AFTER_SECONDS),
        topics: topics.collect(),
    }
}

fn loading(node_id: BrokerId) -> Fault {
    FaultKind::Unavailable.because(format!("broker {node_id} is still loading groups: try again"))
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListGroups {}

#[derive(Serialize, Deserialize)]
pub(super) struct Coordinated {
    groups: Vec<GroupRow>,
    is_loading: bool,
}

impl Task for ListGroups {
    const NAME: &'static str = "list_groups";
    type Answer = Coordinated;

    async fn run(self, visit: Visit) -> Result<Coordinated, Fault> {
        let report = visit.console.status.lag().await?.ok_or_else(|| loading(visit.broker().id))?;
        let seen = report.groups.into_iter().filter(|group| visit.sees(Resource::Group(&group.group)));
        let rows = seen.map(|mut group| {
            hide_topics(&visit, &mut group);
            row(&visit, &group)
        });
        Ok(Coordinated { groups: may_block(|| rows.collect()), is_loading: !report.missing_partitions.is_empty() })
    }
}

/// By name.
pub(super) async fn all(visit: &Visit) -> (Vec<GroupRow>, MissingNodes) {
    let (answers, mut missing) = visit.ask_all(ListGroups {}).await;
    missing.add_leaderless(visit, GROUP_METADATA_TOPIC, "groups");
    // Two brokers report a group that has just moved.
    let mut groups = BTreeMap::new();
    for (node_id, answer) in answers {
        if answer.is_loading {
            missing.add(node_id, loading(node_id));
        }
        groups.extend(answer.groups.into_iter().map(|group| (Arc::clone(&group.name), group)));
    }
    (groups.into_values().collect(), missing)
}

#[derive(Serialize)]
pub struct Groups {
    total: usize,
    groups: Vec<GroupRow>,
    missing_nodes: MissingNodes,
}

pub async fn list(visit: &Visit, listing: Listing) -> Result<Groups, Fault> {
    let (mut groups, missing_nodes) = all(visit).await;
    may_block(|| {
        groups.retain(|group| listing.matches(&group.name));
        Ok(Groups { total: groups.len(), groups: listing.page(groups, COLUMNS)?, missing_nodes })
    })
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct GroupPartition {
    pub topic: Arc<str>,
    pub partition: i32,
    pub committed_offset: Option<i64>,
    committed_at_ms: Option<i64>,
    start_offset: Option<i64>,
    end_offset: Option<i64>,
    lag: Option<i64>,
    owners: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Group {
    #[serde(flatten)]
    pub row: GroupRow,
    findings: Vec<Finding>,
    pub members: Vec<Member>,
    pub partitions: Vec<GroupPartition>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct DescribeGroup {
    name: String,
}

impl Task for DescribeGroup {
    const NAME: &'static str = "describe_group";
    type Answer = (Group, Series);

    async fn run(self, visit: Visit) -> Result<Self::Answer, Fault> {
        let (name, broker, status) = (self.name, visit.broker(), &visit.console.status);
        visit.require(Describe, Resource::Group(&name))?;
        // Only a coordinator that has loaded its groups can say that there is none.
        broker.groups.status(&name).await.map_err(|_| loading(broker.id))?.ok_or_else(|| unknown(&name))?;
        let mut lag = lag::of_group(broker, &status.lags, &name).await.ok_or_else(|| loading(broker.id))?;
        let mut has_hidden = hide_topics(&visit, &mut lag);
        let members = match members::of(&visit, &name, &lag.kind).await {
            Err(fault) if fault.kind == FaultKind::Forbidden => {
                has_hidden = true;
                Vec::new()
            }
            members => members?,
        };
        let (mut findings, mut history) = (Vec::new(), Series::new());
        if !has_hidden {
            let why = status.why(WhyAsked { client: None, group: Some(name.clone()) }).await?;
            let said = why.groups.into_iter().flat_map(|group| group.findings);
            // That one names topics which the group does not have yet.
            let said = said.filter(|one| one.what != "waiting_for_topics" || visit.sees(Resource::Cluster));
            findings.extend(said.map(|one| About::Group.found(&name, one)));
            if let Some(behind) = status.lags.behind(&name) {
                history = visit.console.recorder.of_group(&name, behind.speed.known_for);
            }
        }
        Ok((Group { row: row(&visit, &lag), findings, partitions: partitions(&lag, &members), members }, history))
    }
}

/// Those of the topics with committed offsets, and those that are assigned.
fn partitions(lag: &GroupLag, members: &[Member]) -> Vec<GroupPartition> {
    let mut all = BTreeMap::new();
    for topic in &lag.topics {
        for one in &topic.partitions {
            let partition = GroupPartition {
                topic: Arc::clone(&topic.topic),
                partition: one.partition,
                committed_offset: one.committed_offset,
                committed_at_ms: one.committed_at_ms,
                start_offset: one.log_start_offset,
                end_offset: one.high_watermark,
                lag: one.lag,
                owners: Vec::new(),
            };
            all.insert((&topic.topic, one.partition), partition);
        }
    }
    for member in members {
        for assigned in &member.assigned {
            for &partition in &assigned.partitions {
                let new = || GroupPartition { topic: Arc::clone(&assigned.topic), partition, ..Default::default() };
                all.entry((&assigned.topic, partition)).or_insert_with(new).owners.push(member.member_id.clone());
            }
        }
    }
    all.into_values().collect()
}

fn unknown(name: &str) -> Fault {
    FaultKind::NotFound.because(format!("there is no group {name}"))
}

#[derive(Serialize)]
pub struct GroupPage {
    #[serde(flatten)]
    pub(super) group: Group,
    may: Vec<String>,
    history: Option<History>,
}

pub async fn describe(visit: &Visit, name: String) -> Result<GroupPage, Fault> {
    visit.require(Describe, Resource::Group(&name))?;
    let offsets = visit.broker().cluster.image().topic(GROUP_METADATA_TOPIC).cloned().ok_or_else(|| unknown(&name))?;
    let state = offsets.partition(visit.broker().groups.partition_for(&name)).filter(|state| state.has_leader());
    let none = || FaultKind::Unavailable.because("the group has no coordinator: check the brokers and their disks");
    let coordinator = state.ok_or_else(none)?.leader;
    let may = visit.may(Resource::Group(&name), &[Describe, DescribeConfigs], &[Read, Delete, AlterConfigs]);
    let (group, lag) = visit.ask(coordinator, DescribeGroup { name }).await?;
    let history = (!lag.is_empty()).then(|| History::of(visit, vec![("lag".to_owned(), lag)]));
    Ok(GroupPage { group, may, history })
}
