//! The two views of everything: what is wrong, and how records flow.

use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use super::brokers::{self, DescribeNode};
use super::clients::{self, Client};
use super::connect::{self, Connector};
use super::findings::{About, Finding, Level};
use super::groups::GroupRow;
use super::history::{History, Rates};
use super::list::Listing;
use super::nodes::MissingNodes;
use super::topics::{self, TopicRow};
use super::{Fault, Visit, counted};
use crate::api::request::access::Resource;
use crate::cluster::Topic;
use crate::status::lag::Trend;
use crate::status::why::{readable, stuck_in};
use crate::types::BrokerId;
use crate::types::blocking::may_block;

const MAX_FINDINGS: usize = 100;
/// Rows in a list of the overview. A dead broker concerns all topics, and must not hide the other findings.
const TOP: usize = 8;

#[derive(Serialize)]
pub struct Overview {
    findings: Vec<Finding>,
    brokers: usize,
    brokers_up: usize,
    topics: usize,
    partitions: usize,
    groups: usize,
    clients: Option<usize>,
    connectors: Option<usize>,
    records: i64,
    size_bytes: u64,
    bucket_bytes: u64,
    lag: i64,
    #[serde(flatten)]
    rates: Rates,
    history: Option<History>,
    largest_topics: Vec<TopicRow>,
    slowest_groups: Vec<GroupRow>,
    missing_nodes: MissingNodes,
}

pub async fn overview(visit: &Visit) -> Result<Overview, Fault> {
    let ((mut topics, mut groups, without_topics), clients, (nodes, mut missing_nodes), controllers, connect) = tokio::join!(
        topics::with_groups(visit),
        clients::all(visit),
        visit.ask_all(DescribeNode {}),
        brokers::controllers(visit),
        connect::for_overview(visit)
    );
    let (connectors, of_connectors) = connect;
    may_block(|| {
        let (image, sees_cluster) = (visit.broker().cluster.image(), visit.sees(Resource::Cluster));
        let brokers_up = image.brokers().filter(|one| !one.fenced && !missing_nodes.is_silent(one.id)).count();
        let (mut findings, mut series) = (of_cluster(visit, &missing_nodes, controllers), Vec::new());
        let down: Vec<BrokerId> = image.brokers().map(|one| one.id).filter(|id| missing_nodes.is_silent(*id)).collect();
        missing_nodes.merge(without_topics);
        missing_nodes.merge(clients.missing_nodes);
        for (_, (mut details, history)) in nodes {
            // Every broker tells what is wrong with the metadata.
            details.findings.retain(|new| new.level == Level::Error || findings.iter().all(|old| old.said != new.said));
            findings.extend(details.findings);
            series.extend(history);
        }
        groups.sort_by_key(|group| Reverse((group.stuck, group.lag_seconds, group.lag)));
        findings.extend(of_topics(&topics, |name| cause(image.topic(name)?, &down)));
        findings.extend(groups.iter().filter_map(of_group));
        findings.extend(clients.clients.iter().filter(|one| one.stuck).flat_map(|one| one.findings.clone()));
        findings.extend(of_connectors);
        findings.retain(|finding| finding.level != Level::Info);
        findings.sort_by_key(|finding| finding.level);
        findings.truncate(MAX_FINDINGS);
        topics.retain(|topic| !topic.internal);
        topics.sort_by_key(|topic| Reverse(topic.size_bytes));
        let mut rates = Rates::default();
        topics.iter().for_each(|topic| rates += topic.rates);
        Ok(Overview {
            findings,
            brokers: image.brokers().count(),
            brokers_up,
            topics: topics.len(),
            partitions: topics.iter().map(|topic| topic.partition_count).sum(),
            groups: groups.len(),
            clients: sees_cluster.then(|| clients.clients.iter().filter(|one| one.connections > 0).count()),
            connectors,
            records: topics.iter().map(|topic| topic.records).fold(0, i64::saturating_add),
            size_bytes: topics.iter().map(|topic| topic.size_bytes).sum(),
            bucket_bytes: topics.iter().map(|topic| topic.bucket_bytes).sum(),
            lag: groups.iter().map(|group| group.lag).fold(0, i64::saturating_add),
            rates,
            history: sees_cluster.then(|| History::of(visit, series)),
            largest_topics: topics.into_iter().take(TOP).collect(),
            slowest_groups: groups.into_iter().take(TOP).collect(),
            missing_nodes,
        })
    })
}

fn of_cluster(visit: &Visit, missing: &MissingNodes, controllers: Option<BTreeMap<BrokerId, bool>>) -> Vec<Finding> {
    let (broker, mut findings) = (visit.broker(), Vec::new());
    if controllers.is_none() && visit.sees(Resource::Cluster) {
        let sentence = "no leader of the quorum answers, so the metadata cannot change".to_owned();
        findings.push(About::Node.says(broker.id, "no_quorum", sentence, "start more than half of the voters"));
    }
    for (id, _) in controllers.into_iter().flatten().filter(|(id, is_up)| !is_up && !missing.is_silent(*id)) {
        findings.push(About::Node.says(
            id,
            "node_down",
            format!("controller {id} is down"),
            "start it, or read its log",
        ));
    }
    for node in &missing.0 {
        let (what, advice) = match missing.is_silent(node.node_id) {
            true => ("node_down", "start it, or read its log; if it is gone for good, run `ottla cluster unregister`"),
            false => ("node_missing", ""),
        };
        findings.push(About::Node.says(node.node_id, what, node.sentence.clone(), advice));
    }
    findings
}

/// One of the brokers that are `down`, if they explain all replicas that the topic lacks.
fn cause(topic: &Topic, down: &[BrokerId]) -> Option<BrokerId> {
    let mut lacking = Vec::new();
    for state in &topic.partitions {
        lacking.extend(state.replicas.iter().copied().filter(|id| !state.has_leader() || !state.isr.contains(id)));
    }
    lacking.first().copied().filter(|_| lacking.iter().all(|id| down.contains(id)))
}

fn of_topics(topics: &[TopicRow], cause: impl Fn(&str) -> Option<BrokerId>) -> Vec<Finding> {
    let mut troubled: Vec<_> = topics.iter().filter(|topic| topic.offline + topic.under_replicated > 0).collect();
    troubled.sort_by_key(|topic| (Reverse(topic.offline), topic.internal));
    let finding = |(place, topic): (usize, &&TopicRow)| {
        let (what, count, lack, advice) = match topic.offline {
            0 => ("under_replicated", topic.under_replicated, "a replica out of sync", "check the brokers that lag"),
            offline => ("offline_partitions", offline, "no leader", "start a broker that has a replica"),
        };
        let mut sentence = format!("it has {lack} in {count} of {}", counted(topic.partition_count, "partition"));
        if place + 1 == TOP && troubled.len() > TOP {
            sentence += &format!("; replicas are also missing in {}", counted(troubled.len() - TOP, "other topic"));
        }
        let mut finding = About::Topic.says(&topic.name, what, sentence, advice);
        finding.caused_by_node = cause(&topic.name);
        finding
    };
    troubled.iter().take(TOP).enumerate().map(finding).collect()
}

fn of_group(group: &GroupRow) -> Option<Finding> {
    let mut stuck = Vec::new();
    for read in &group.topics {
        stuck.extend(read.stuck_partitions.iter().map(|partition| (Arc::clone(&read.topic), *partition)));
    }
    if let Some(said) = stuck_in(&stuck) {
        return Some(About::Group.found(&group.name, said));
    }

    let (trend, how, advice) = match group.trend == Trend::StandingStill.name() {
        true => (Trend::StandingStill, "finishes none", "check what its members do"),
        false => (Trend::FallingBehind, "falls further behind", "add members, or make them faster"),
    };
    let age = readable(Duration::from_secs(group.lag_seconds.unwrap_or(0)));
    let sentence = format!("it is {} and {age} behind, and {how}", counted(group.lag, "record"));
    group.stuck.then(|| About::Group.says(&group.name, trend.name(), sentence, advice))
}

#[derive(Serialize)]
pub struct Flow {
    producers: Vec<Client>,
    topics: Vec<TopicRow>,
    groups: Vec<GroupRow>,
    connectors: Vec<Connector>,
    left_out: usize,
    missing_nodes: MissingNodes,
}

/// The filter finds a topic by its own name, or by that of one of its producers or groups.
pub async fn flow(visit: &Visit, listing: Listing) -> Result<Flow, Fault> {
    let ((mut topics, mut groups, mut missing_nodes), clients, mut connectors) =
        tokio::join!(topics::with_groups(visit), clients::all(visit), connect::for_flow(visit));
    missing_nodes.merge(clients.missing_nodes);
    let mut producers = clients.clients;
    let left_out = may_block(|| {
        let writes =
            producers.iter().flat_map(|one| one.writes.iter().map(|to| (&to.topic, &one.client_id, one.stuck)));
        let reads = groups.iter().flat_map(|one| one.topics.iter().map(|of| (&of.topic, &one.name, one.stuck)));
        let (mut wanted, mut stuck) = (HashSet::new(), HashSet::new());
        for (topic, name, is_stuck) in writes.chain(reads) {
            wanted.extend((listing.matches(topic) || listing.matches(name)).then_some(topic));
            stuck.extend(is_stuck.then_some(topic));
        }
        for one in &connectors {
            let used = one.topics.iter().flatten();
            wanted.extend(used.clone().filter(|topic| listing.matches(topic) || listing.matches(&one.name)));
            stuck.extend(used.filter(|_| one.failed));
        }
        let traffic = |topic: &TopicRow| (topic.rates.bytes_in_per_second + topic.rates.bytes_out_per_second) as u64;
        topics.retain(|one| {
            !one.internal && (wanted.contains(&one.name) || (traffic(one) > 0 && listing.matches(&one.name)))
        });
        topics.sort_by_key(|one| Reverse((one.offline > 0 || stuck.contains(&one.name), traffic(one))));
        let left_out = cut(&mut topics, listing.limit());

        let shown: HashSet<&Arc<str>> = topics.iter().map(|topic| &topic.name).collect();
        connectors.retain(|one| listing.matches(&one.name) || one.topics.iter().flatten().any(|of| shown.contains(of)));
        producers.iter_mut().for_each(|one| one.writes.retain(|to| shown.contains(&to.topic)));
        producers.retain(|one| !one.writes.is_empty());
        let written = |one: &Client| one.writes.iter().map(|to| to.bytes_per_second).sum::<f64>() as u64;
        producers.sort_by_key(|one| Reverse((one.stuck, written(one))));
        groups.iter_mut().for_each(|one| one.topics.retain(|of| shown.contains(&of.topic)));
        groups.retain(|one| !one.topics.is_empty());
        groups.sort_by_key(|one| Reverse((one.stuck, one.member_count > 0)));
        left_out + cut(&mut producers, listing.limit()) + cut(&mut groups, listing.limit())
    });
    Ok(Flow { producers, topics, groups, connectors, left_out, missing_nodes })
}

/// Returns how many it has removed.
fn cut<T>(rows: &mut Vec<T>, limit: usize) -> usize {
    rows.drain(limit.min(rows.len())..).len()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn more_members_are_no_advice_for_one_frozen_partition() {
        for (stuck_partitions, wanted) in [(vec![], "add members"), (vec![2], "look at the next record")] {
            let group = json!({
                "name": "shop", "kind": "classic", "state": "Stable", "protocol_type": "consumer", "coordinator": 1,
                "member_count": 1, "lag": 70, "lag_is_partial": false, "trend": "falling_behind", "stuck": true,
                "topics": [{ "topic": "orders", "lag": 70, "stuck_partitions": stuck_partitions }],
            });

            let found = of_group(&serde_json::from_value(group).unwrap()).unwrap();
            assert!(found.said.advice.starts_with(wanted), "{}", found.said.advice);
        }
    }
}
