//! A plan and the running moves as people see them, with the bytes and the time left.

use std::collections::BTreeMap;

use super::{Facts, Plan, Step};
use crate::cluster::decide::strays;
use crate::cluster::metadata::image::MetadataImage;
use crate::protocol::nodes::{MoveSummary, PlanSummary};
use crate::types::BrokerId;

const MOST_LISTED_MOVES: usize = 100;

/// The balancer's moves that still copy, each with the bytes that are left.
pub fn running(image: &MetadataImage, facts: &Facts) -> Vec<Step> {
    let mut steps = Vec::new();
    for (id, change) in image.balancer_moves() {
        let Some(state) = image.partition(&id).filter(|state| state.is_reassigning()) else { continue };
        let copied_bytes = change.to.map_or(0, |to| facts.replica_bytes(to, &id));
        steps.push(Step { id, change, bytes: facts.partition_bytes(&id, state).saturating_sub(copied_bytes) });
    }
    steps
}

pub fn summarize(image: &MetadataImage, facts: &Facts, plan: &Plan, bytes_per_s: u64) -> PlanSummary {
    let running = running(image, facts);
    let mut summary = PlanSummary {
        moves_left: running.len() + plan.steps.len(),
        moves_running: running.len(),
        leader_changes: plan.leaders.len(),
        obstacles: plan.obstacles.explain(image).into_iter().map(|obstacle| obstacle.sentence).collect(),
        ..PlanSummary::default()
    };
    summary.obstacles.extend(missing_buckets(image, facts));
    summary.obstacles.extend(strays::obstacles(image, &facts.strays));

    let mut sent_bytes: BTreeMap<BrokerId, u64> = BTreeMap::new();
    let mut received_bytes: BTreeMap<BrokerId, u64> = BTreeMap::new();
    for (index, Step { id, change, bytes }) in running.iter().chain(&plan.steps).enumerate() {
        if let Some((to, state)) = change.to.zip(image.partition(id)) {
            *sent_bytes.entry(state.leader).or_default() += bytes;
            *received_bytes.entry(to).or_default() += bytes;
            summary.bytes_left += bytes;
        }
        if index < MOST_LISTED_MOVES {
            summary.moves.push(MoveSummary {
                topic: image.topic_name(&id.topic_id).map(ToString::to_string).unwrap_or_default(),
                partition: id.partition,
                from: change.from,
                to: change.to,
                bytes_left: change.to.map_or(0, |_| *bytes),
                is_running: index < running.len(),
                goal: change.goal,
            });
        }
    }

    let busiest_bytes = sent_bytes.into_values().chain(received_bytes.into_values()).max().unwrap_or(0);
    summary.time_left_ms = busiest_bytes.saturating_mul(1000) / bytes_per_s.max(1);
    summary
}

fn missing_buckets(image: &MetadataImage, facts: &Facts) -> Vec<String> {
    let running = || facts.usage.iter().filter(|(id, _)| image.is_active(**id));
    let Some((other, _)) = running().find(|(_, usage)| usage.has_bucket) else { return Vec::new() };

    let lacking = running().filter(|(_, usage)| !usage.has_bucket);
    lacking
        .map(|(id, _)| format!("Node {id} has no ottla.bucket.url, so it cannot take replicas with records in the bucket. Restart it with the bucket settings of node {other}."))
        .collect()
}
