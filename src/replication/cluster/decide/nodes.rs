//! What people change with `ottla nodes`: the switch, pins, replication factors, and the removal of nodes.

use std::collections::BTreeSet;

use super::placement::usable_brokers;
use super::plan::obstacles::Cause;
use super::plan::{Facts, plan, summary};
use super::restarts::{self, QuorumView, unknown_node};
use super::strays::{self, StrayReports};
use super::{Decision, brokers, forgotten_replicas, given_up, growth};
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::balance::{BALANCE_ENABLE, BalanceChange, NodeMark, WantedFactor};
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::image::{MetadataImage, Topic};
use crate::cluster::metadata::record::{ConfigResource, Record};
use crate::protocol::nodes::{Consent, NodesChange, Verdict};
use crate::types::BrokerId;

/// The error is a sentence for the person who asked.
type Refusable<T> = Result<T, String>;

pub fn removed_sentence(id: BrokerId) -> String {
    format!(
        "node {id} is removed from the cluster and idles. Stop it, or take it back with `ottla nodes remove {id} --cancel`"
    )
}

pub fn switch(is_on: bool) -> Record {
    let value = Some(is_on.to_string().into());
    Record::ConfigChanged { resource: ConfigResource::all_brokers(), key: BALANCE_ENABLE.into(), value }
}

/// Whether a controller's properties may switch balancing on: nobody has decided yet, and nothing would move.
pub fn may_switch_on_unasked(image: &MetadataImage) -> bool {
    let is_open = image.can_balance() && image.balance_switch().is_none();
    is_open && (image.topic_count() == 0 || image.brokers_and_hosts().len() <= 1)
}

/// The records of a change, with the checks that need no plan. [`preview`] has the others.
pub fn change(
    image: &MetadataImage,
    quorum: &QuorumView,
    reports: &StrayReports,
    change: &NodesChange,
    default_min_in_sync: usize,
) -> Decision<Verdict> {
    let mut verdict = Verdict::default();
    let warnings = &mut verdict.warnings;
    let records = match change {
        _ if !image.can_balance() => Err(
            "The cluster's upgrade is not finalised. When all nodes run this version, use `ottla features upgrade --feature ottla.version=7`.".to_owned(),
        ),
        NodesChange::BalanceOn { pin } => switch_on(image, pin, warnings),
        NodesChange::BalanceOff => Ok(vec![switch(false)]),
        NodesChange::Pin { topics } => pins(image, topics, true),
        NodesChange::Unpin { topics } => pins(image, topics, false).map(|unpinned| [unpinned, super::vacated::end_all(image, warnings)].concat()),
        NodesChange::Remove { id, .. } | NodesChange::CancelRemoval { id } if !quorum.knows(image, *id) => Err(unknown_node(*id)),
        NodesChange::Remove { id, consent } => remove(image, quorum, reports, &BTreeSet::from([*id]), *consent, warnings),
        NodesChange::CancelRemoval { id } => Ok(vec![BalanceChange::Mark { id: *id, mark: None }.into()]),
        NodesChange::Resize { nodes, consent } => resize(image, quorum, reports, *nodes, *consent, warnings),
        NodesChange::Hold { id, duration_ms } => return restarts::hold(image, quorum, *id, *duration_ms, default_min_in_sync),
        NodesChange::ReleaseHold { id } => Ok(vec![BalanceChange::Hold { id: *id, hold: None }.into()]),
        NodesChange::ReplicationFactor { topic, replicas } => set_factor(image, topic, *replicas),
    };

    match records {
        Ok(records) => Decision { records, reply: verdict },
        Err(refusal) => Decision::unchanged(Verdict { refusals: vec![refusal], ..Verdict::default() }),
    }
}

/// Adds the plan that would follow a change, and refuses a removal that could not end. Too slow for the proposer.
pub fn preview(image: &MetadataImage, facts: &Facts, decision: Decision<Verdict>, bytes_per_s: u64) -> Verdict {
    let Decision { records, reply: mut verdict } = decision;
    let mut after = image.clone();
    if let Err(error) = apply(&mut after, &records, &mut Delta::default()) {
        verdict.refusals.push(error.to_string());
    }
    if !verdict.refusals.is_empty() {
        return verdict;
    }

    let plan = plan(&after, facts);
    if after.is_balancing() && !image.is_balancing() && !plan.awaited.is_empty() {
        let awaited = &plan.awaited;
        verdict.warnings.push(format!("This plan is incomplete: more may move when the brokers {awaited:?} are back."));
    }

    for obstacle in plan.obstacles.explain(&after) {
        let consent = records.iter().find_map(|record| match record {
            Record::BalanceChanged(BalanceChange::Mark { id, mark: Some(NodeMark::Leaving(consent)) }) => {
                (obstacle.broker == Some(*id)).then_some(*consent)
            }
            _ => None,
        });
        let refuses = |consent: Consent| match obstacle.cause {
            Cause::TooFewBrokers | Cause::NoSpace => true,
            Cause::NoLeader => !consent.lose_records,
            Cause::Damage
            | Cause::TargetAway
            | Cause::OthersLag
            | Cause::Reassignment
            | Cause::Pinned
            | Cause::Outage => false,
        };
        if consent.is_some_and(refuses) {
            verdict.refusals.push(obstacle.sentence);
        }
    }
    if verdict.refusals.is_empty() {
        verdict.plan = summary::summarize(&after, facts, &plan, bytes_per_s);
    }
    verdict
}

/// The possible last copies on the nodes that a change would remove. For a refusal, which has no plan to name them.
pub fn last_copies(image: &MetadataImage, reports: &StrayReports, change: &NodesChange) -> Vec<String> {
    let would_leave = |broker: &BrokerId| match change {
        NodesChange::Remove { id, .. } => broker == id,
        NodesChange::Resize { nodes, .. } => broker > nodes,
        _ => false,
    };
    let brokers = reports.by_broker.keys().copied().filter(would_leave);
    brokers.flat_map(|broker| strays::explain_report(image, reports, broker)).collect()
}

fn find_topic<'a>(image: &'a MetadataImage, name: &str) -> Refusable<&'a Topic> {
    let topic = image.topic(name).map(|topic| &**topic);
    topic.ok_or_else(|| format!("There is no topic {name}. `ottla topics --list` lists the topics."))
}

fn pin_topic(topic: &Topic, are_pinned: bool) -> Record {
    BalanceChange::Pins { topic_id: topic.id, partitions: (0..topic.partition_count()).collect(), are_pinned }.into()
}

fn pins(image: &MetadataImage, topics: &[String], are_pinned: bool) -> Refusable<Vec<Record>> {
    topics.iter().map(|name| Ok(pin_topic(find_topic(image, name)?, are_pinned))).collect()
}

fn switch_on(image: &MetadataImage, pin: &[String], warnings: &mut Vec<String>) -> Refusable<Vec<Record>> {
    let mut records = pins(image, pin, true)?;
    for (id, state) in image.topics().flat_map(|topic| topic.partitions_by_id()) {
        if state.is_reassigning() && image.balancer_move(&id).is_none() {
            records.extend(image.pin(id.topic_id, id.partition..id.partition + 1));
        }
    }

    if image.balance_switch().is_none() && image.topic_count() > 0 {
        warnings.push("Replicas that were assigned by hand in Kafka, or in a version before 0.3.0, cannot be recognised and may move. Keep them with --pin TOPICS.".to_owned());
    }
    records.extend(super::vacated::end_all(image, warnings));
    records.push(switch(true));
    Ok(records)
}

fn set_factor(image: &MetadataImage, name: &str, replicas: u16) -> Refusable<Vec<Record>> {
    let topic = find_topic(image, name)?;
    if !image.is_balancing() {
        return Err("Balancing is off. Use `ottla nodes balance --on`, or `ottla reassign-partitions`.".to_owned());
    }

    let brokers = usable_brokers(image).len();
    if !(1..=brokers).contains(&usize::from(replicas)) {
        return Err(format!(
            "The replication factor must be between 1 and {brokers}, the number of brokers that take replicas."
        ));
    }
    let internal = growth::targets(image).into_iter().find(|(internal, _)| internal.id == topic.id);
    if let Some((_, target)) = internal.filter(|(_, target)| usize::from(replicas) < target.replicas) {
        return Err(format!(
            "The brokers' configuration asks for {} replicas of {name}. Lower it there first.",
            target.replicas
        ));
    }
    if topic.partitions_by_id().any(|(id, _)| image.is_pinned(&id)) {
        return Err(format!("Partitions of {name} are pinned. Use `ottla nodes unpin {name}` first."));
    }
    Ok(vec![BalanceChange::Factor { topic_id: topic.id, wanted: Some(WantedFactor::Chosen(replicas)) }.into()])
}

fn resize(
    image: &MetadataImage,
    quorum: &QuorumView,
    reports: &StrayReports,
    nodes: BrokerId,
    consent: Consent,
    warnings: &mut Vec<String>,
) -> Refusable<Vec<Record>> {
    if nodes <= 0 {
        return Ok(Vec::new());
    }

    let returning = image.node_marks().filter(|(id, _)| *id <= nodes);
    let mut records: Vec<Record> = returning.map(|(id, _)| BalanceChange::Mark { id, mark: None }.into()).collect();
    let mut after = image.clone();
    apply(&mut after, &records, &mut Delta::default()).map_err(|error| error.to_string())?;

    let all = image.brokers_and_hosts().into_iter().chain(quorum.members.iter().copied());
    records.extend(remove(&after, quorum, reports, &all.filter(|id| *id > nodes).collect(), consent, warnings)?);
    Ok(records)
}

fn remove(
    image: &MetadataImage,
    quorum: &QuorumView,
    reports: &StrayReports,
    ids: &BTreeSet<BrokerId>,
    consent: Consent,
    warnings: &mut Vec<String>,
) -> Refusable<Vec<Record>> {
    let mut records: Vec<Record> = Vec::new();
    for id in ids.iter().copied().filter(|id| image.node_mark(*id) != Some(NodeMark::Removed)) {
        if quorum.is_fixed && quorum.voters.contains(&id) {
            return Err(format!(
                "Node {id} is a voter in controller.quorum.voters. Replace that key with controller.quorum.bootstrap.servers on all nodes first."
            ));
        }
        if let Some(awaited) = forgotten_replicas::awaited(image, id).filter(|_| !consent.lose_records) {
            return Err(format!("{awaited}. Start it, or give its records up with --lose-records."));
        }
        if !consent.lose_records && image.broker(id).is_some_and(|broker| !broker.is_active()) {
            // A removal that has begun waits instead, because scripts repeat the command.
            if let Some(reported) = strays::reported_last_copy(image, id).filter(|_| image.node_mark(id).is_none()) {
                return Err(format!("{reported}. Start it, or give these records up with --lose-records."));
            }
            warnings.push(format!(
                "Node {id} is down, so it cannot check whether a former replica on it is a last copy. If its disk still works, start it."
            ));
        }
        records.push(BalanceChange::Mark { id, mark: Some(NodeMark::Leaving(consent)) }.into());
        records.extend(strays::expect_check(image, id));
    }
    if records.is_empty() {
        return Ok(records);
    }

    let stays = |id: BrokerId| !ids.contains(&id) && image.node_mark(id).is_none();
    if !image.brokers().any(|broker| broker.is_active() && stays(broker.id)) {
        return Err("No running broker would remain. Add or start a node first.".to_owned());
    }
    if !quorum.controllers.iter().any(|id| stays(*id)) {
        return Err("No controller would remain. Add a node first.".to_owned());
    }

    if consent.fewer_replicas {
        records.extend(remember_factors(image, image.brokers().filter(|broker| stays(broker.id)).count()));
    }
    if consent.lose_records {
        records.extend(given_up::replace_replicas(image, reports, ids, warnings)?);
    }
    Ok(records)
}

/// Topics that lose replicas get them back when the cluster grows again.
fn remember_factors(image: &MetadataImage, brokers: usize) -> Vec<Record> {
    let internal = growth::targets(image);
    let remember = |topic: &Topic| {
        let factors = topic.partitions.iter().map(|state| state.replicas.len().saturating_sub(state.removing().len()));
        let factor = u16::try_from(factors.max().filter(|factor| *factor > brokers)?).ok()?;
        let grows_anyway = image.wanted_factor(&topic.id).is_some_and(|wanted| !wanted.is_declared())
            || internal.iter().any(|(one, _)| one.id == topic.id);
        let wanted = Some(WantedFactor::Chosen(factor));
        (!grows_anyway).then(|| Record::from(BalanceChange::Factor { topic_id: topic.id, wanted }))
    };
    image.topics().filter_map(|topic| remember(topic)).collect()
}

/// Unregisters the leaving nodes that have no replicas, no vote and no last copy any more. The reply names them.
pub fn complete_removals(
    image: &MetadataImage,
    quorum: &QuorumView,
    reports: &StrayReports,
) -> Decision<Vec<BrokerId>> {
    let mut decision = Decision { records: Vec::new(), reply: Vec::new() };
    for (id, mark) in image.node_marks() {
        if mark == NodeMark::Removed || quorum.voters.contains(&id) || image.hosts_replicas(id) {
            continue;
        }
        if strays::hold_up(image, reports, id) {
            continue;
        }

        if let Some(broker) = image.broker(id) {
            decision.records.extend(brokers::unregister(image, broker.id).records);
        }
        decision.records.push(BalanceChange::Mark { id, mark: Some(NodeMark::Removed) }.into());
        decision.reply.push(id);
    }
    decision
}
