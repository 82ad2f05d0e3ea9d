//! Whether a node may stop now without stopping any client, and the holds that let only one node do so at a time.

use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

use super::Decision;
use super::growth::min_in_sync_of;
use super::plan::obstacles::name_partitions;
use crate::cluster::metadata::balance::{BalanceChange, Hold, NodeMark};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::Record;
use crate::protocol::nodes::Verdict;
use crate::types::BrokerId;

/// The metadata quorum as its leader sees it.
#[derive(Clone, Debug, Default)]
pub struct QuorumView {
    pub voters: BTreeSet<BrokerId>,
    /// Voters, and those that could become one.
    pub controllers: BTreeSet<BrokerId>,
    /// Voters and observers.
    pub members: BTreeSet<BrokerId>,
    /// The members that answer and follow the log, each with the id of its process.
    pub live: BTreeMap<BrokerId, Uuid>,
    /// Whether `controller.quorum.voters` names the voters.
    pub is_fixed: bool,
    pub now_ms: i64,
}

impl QuorumView {
    pub fn knows(&self, image: &MetadataImage, id: BrokerId) -> bool {
        self.members.contains(&id)
            || image.broker(id).is_some()
            || image.node_mark(id).is_some()
            || image.hosts_replicas(id)
    }

    fn process_of(&self, image: &MetadataImage, id: BrokerId) -> Option<Uuid> {
        image.broker(id).map(|broker| broker.incarnation_id).or_else(|| self.live.get(&id).copied())
    }
}

pub fn unknown_node(id: BrokerId) -> String {
    format!("The cluster has no node {id}. `ottla nodes` lists the nodes.")
}

/// What waiting cannot cure is only a warning. `default_min_in_sync` counts if the metadata have no value.
pub fn check(image: &MetadataImage, quorum: &QuorumView, id: BrokerId, default_min_in_sync: usize) -> Verdict {
    let mut verdict = Verdict::default();
    if image.node_mark(id) == Some(NodeMark::Removed) {
        return verdict;
    }
    if !quorum.knows(image, id) {
        verdict.refusals.push(unknown_node(id));
        return verdict;
    }

    for (other, hold) in image.holds().filter(|(other, hold)| *other != id && !is_over(image, quorum, *other, *hold)) {
        let left_s = (hold.until_ms - quorum.now_ms) / 1000;
        verdict.refusals.push(format!(
            "Node {other} holds the permission to restart. Wait until it is back in sync, at most {left_s} s."
        ));
    }
    check_voters(quorum, id, &mut verdict);
    if image.is_active(id) {
        check_partitions(image, id, default_min_in_sync, &mut verdict);
    }
    verdict
}

fn check_voters(quorum: &QuorumView, id: BrokerId, verdict: &mut Verdict) {
    if !quorum.voters.contains(&id) {
        return;
    }

    let others = quorum.voters.iter().copied().filter(|voter| *voter != id);
    let (live, missing): (Vec<BrokerId>, Vec<BrokerId>) = others.partition(|voter| quorum.live.contains_key(voter));
    if live.len() * 2 > quorum.voters.len() {
        return;
    }
    if missing.is_empty() {
        verdict.warnings.push(format!(
            "The metadata quorum stops while node {id} is down, because it has fewer than three voters."
        ));
    } else {
        verdict.refusals.push(format!("The metadata quorum would lose its majority. Start the voters {missing:?}, or wait until they have caught up."));
    }
}

fn check_partitions(image: &MetadataImage, id: BrokerId, default_min_in_sync: usize, verdict: &mut Verdict) {
    let mut too_few_replicas = Vec::new();
    let mut too_few_in_sync = Vec::new();
    let mut awaited: BTreeSet<BrokerId> = BTreeSet::new();
    for topic in image.topics() {
        let min_in_sync = min_in_sync_of(image, topic, default_min_in_sync).max(1);
        for (partition, state) in topic.partitions_by_id().filter(|(_, state)| state.isr.contains(&id)) {
            if state.isr.len() > min_in_sync {
                continue;
            }

            let replicas = state.replicas.len().saturating_sub(state.removing().len());
            if state.isr.len() < replicas {
                too_few_in_sync.push(partition);
                awaited.extend(state.replicas.iter().filter(|broker| !state.isr.contains(broker)));
            } else {
                too_few_replicas.push(partition);
            }
        }
    }

    if !too_few_in_sync.is_empty() {
        verdict.refusals.push(format!(
            "{} would have no leader, or fewer in-sync replicas than min.insync.replicas. Start the brokers {:?}, or wait until they are in sync.",
            name_partitions(image, &too_few_in_sync),
            Vec::from_iter(awaited)
        ));
    }
    if !too_few_replicas.is_empty() {
        verdict.warnings.push(format!(
            "{} will take no acks=all writes while node {id} is down: the replication factor is not above min.insync.replicas.",
            name_partitions(image, &too_few_replicas)
        ));
    }
}

/// As [`check`], and stores a yes.
pub fn hold(
    image: &MetadataImage,
    quorum: &QuorumView,
    id: BrokerId,
    duration_ms: u64,
    default_min_in_sync: usize,
) -> Decision<Verdict> {
    let mut decision = Decision::unchanged(check(image, quorum, id, default_min_in_sync));
    // A removed node does not come back, so its hold would only keep others waiting.
    if decision.reply.refusals.is_empty() && image.node_mark(id) != Some(NodeMark::Removed) {
        let until_ms = quorum.now_ms.saturating_add_unsigned(duration_ms);
        let hold = Hold { until_ms, incarnation_id: quorum.process_of(image, id) };
        decision.records.push(BalanceChange::Hold { id, hold: Some(hold) }.into());
    }
    decision
}

fn is_over(image: &MetadataImage, quorum: &QuorumView, id: BrokerId, hold: Hold) -> bool {
    if hold.until_ms <= quorum.now_ms || image.node_mark(id) == Some(NodeMark::Removed) {
        return true;
    }

    let has_restarted = quorum.process_of(image, id).is_some_and(|process| Some(process) != hold.incarnation_id);
    let votes = !quorum.voters.contains(&id) || quorum.live.contains_key(&id);
    let serves = image.broker(id).is_none_or(|broker| broker.is_active());
    let mut partitions = image.topics().flat_map(|topic| &topic.partitions).filter(|state| state.has_leader());
    has_restarted
        && votes
        && serves
        && partitions
            .all(|state| !state.replicas.contains(&id) || state.isr.contains(&id) || state.adding().contains(&id))
}

pub fn end_holds(image: &MetadataImage, quorum: &QuorumView) -> Vec<Record> {
    let over = image.holds().filter(|(id, hold)| is_over(image, quorum, *id, *hold));
    over.map(|(id, _)| BalanceChange::Hold { id, hold: None }.into()).collect()
}
