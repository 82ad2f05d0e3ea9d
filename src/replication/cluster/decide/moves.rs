//! Carries a plan out: begins its next steps as ordinary reassignments, and ends or cancels them.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::Decision;
use super::last_copies::{DamageReports, awaited_by_staying};
use super::plan::{Facts, Plan, Step, is_optional, may_use_vacated, summary};
use crate::cluster::metadata::balance::{BalanceChange, Move, NodeMark};
use crate::cluster::metadata::change::{Conditions, Election, PartitionChange};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{PartitionState, Record};
use crate::types::{BrokerId, TopicIdPartition};

/// A broker sends or receives this many replicas at a time,
const MOST_MOVES: usize = 4;
/// or this many, if together they are small.
const MOST_SMALL_MOVES: usize = 200;
const SMALL_BYTES: u64 = 64_000_000;

/// Changed partitions in one entry of the metadata log.
const MOST_CHANGES: usize = 1000;

#[derive(Default)]
struct Load {
    moves: usize,
    bytes: u64,
}

impl Load {
    fn has_room_for(&self, bytes: u64) -> bool {
        self.moves < MOST_MOVES || (self.moves < MOST_SMALL_MOVES && self.bytes + bytes < SMALL_BYTES)
    }
}

fn add_load(loads: &mut BTreeMap<BrokerId, Load>, brokers: [BrokerId; 2], bytes: u64) {
    for broker in brokers {
        let load = loads.entry(broker).or_default();
        load.moves += 1;
        load.bytes += bytes;
    }
}

/// The steps that can begin now. Those that only spread the load wait until `is_settled`.
pub fn next_steps(image: &MetadataImage, facts: &Facts, plan: &Plan, is_settled: bool) -> Vec<Step> {
    let mut loads = BTreeMap::new();
    for step in summary::running(image, facts) {
        let Some((to, state)) = step.change.to.zip(image.partition(&step.id)) else { continue };
        // A move from a damaged leader can wait for a person. Meanwhile other partitions must get their lost replicas back.
        let is_damaged = facts.usage.get(&state.leader).is_some_and(|usage| usage.damaged.contains(&step.id));
        if state.has_leader() && !is_damaged {
            add_load(&mut loads, [state.leader, to], step.bytes);
        }
    }

    let mut room_bytes = plan.room_bytes.clone();
    let mut seen = HashSet::new();
    let mut next = Vec::new();
    for step in &plan.steps {
        let Some(state) = image.partition(&step.id) else { continue };
        let is_first = seen.insert(step.id) && !state.is_reassigning();
        let is_due = is_settled || !is_optional(step.change.goal);
        let is_size_known = facts.usage.contains_key(&state.leader);
        if !(is_first && is_due && is_size_known) {
            continue;
        }

        if let Some(to) = step.change.to {
            let is_free = |broker| loads.get(&broker).is_none_or(|load| load.has_room_for(step.bytes));
            let room_bytes = room_bytes.entry(to).or_default();
            if !is_free(state.leader) || !is_free(to) || *room_bytes < step.bytes {
                continue;
            }
            *room_bytes -= step.bytes;
            add_load(&mut loads, [state.leader, to], step.bytes);
        }
        next.push(*step);
    }
    next.truncate(MOST_CHANGES);
    next
}

/// The partition, if nothing that concerns it has changed since the plan was made.
fn unchanged<'a>(
    image: &'a MetadataImage,
    planned_on: &MetadataImage,
    id: &TopicIdPartition,
) -> Option<&'a PartitionState> {
    let is_same = image.is_balancing() == planned_on.is_balancing()
        && image.node_marks().eq(planned_on.node_marks())
        && image.vacated_brokers().eq(planned_on.vacated_brokers())
        && image.is_pinned(id) == planned_on.is_pinned(id)
        && image.wanted_factor(&id.topic_id) == planned_on.wanted_factor(&id.topic_id)
        && image.partition(id) == planned_on.partition(id);
    image.partition(id).filter(|state| is_same && !state.is_reassigning() && image.is_active(state.leader))
}

pub(super) fn finish(
    image: &MetadataImage,
    id: TopicIdPartition,
    change: PartitionChange<'_>,
    election: Election,
) -> Option<Record> {
    let can_lead = |broker| image.is_active(broker);
    let elr_below = image.elr_below(image.topic_by_id(&id.topic_id)?);
    let state = change.finish(Conditions::new(image, election, &can_lead, elr_below))?;
    Some(Record::PartitionChanged { topic_id: id.topic_id, partition: id.partition, state })
}

/// The reply has the steps that have begun.
pub fn begin(image: &MetadataImage, planned_on: &MetadataImage, steps: &[Step]) -> Decision<Vec<Step>> {
    let mut decision = Decision::unchanged(Vec::new());
    for step in steps {
        let Some(state) = unchanged(image, planned_on, &step.id) else { continue };
        let mut change = PartitionChange::new(state);
        match (step.change.from, step.change.to) {
            (from, Some(to)) if image.is_active(to) && !state.replicas.contains(&to) => {
                let position = state.replicas.iter().position(|broker| Some(*broker) == from);
                change.replicas.push(to);
                if let Some(position) = position {
                    change.replicas.swap(position, state.replicas.len());
                }
                change.adding.push(to);
                change.removing.extend(from);
                decision.records.push(BalanceChange::Move { id: step.id, running: Some(step.change) }.into());
            }
            (Some(from), None) if may_drop(image, state, from) => {
                change.removing.push(from);
                decision.records.push(BalanceChange::Move { id: step.id, running: Some(step.change) }.into());
            }
            _ => continue,
        }
        decision.records.extend(finish(image, step.id, change, Election::Online));
        decision.reply.push(*step);
    }

    // With its brokers on time, a declared topic would have had the same replicas. So the timing of a cluster's first
    // minutes does not change the default of `ottla.disk.full.policy`.
    if decision.reply.iter().any(|step| !image.is_declared_replica(&step.id, step.change)) {
        decision.records.push(BalanceChange::HasMoved.into());
    }
    decision
}

/// A broker deletes a replica that is dropped. So one from the ISR goes only if all that stay have its records.
pub(super) fn may_drop(image: &MetadataImage, state: &PartitionState, from: BrokerId) -> bool {
    let others = || state.replicas.iter().copied().filter(|broker| *broker != from);
    let is_in_sync = |broker: BrokerId| state.isr.contains(&broker) && image.is_active(broker);
    let do_all_have_it = others().filter(|broker| image.node_mark(*broker).is_none()).all(is_in_sync);
    others().any(is_in_sync) && (do_all_have_it || !state.isr.contains(&from))
}

/// Drops these replicas at once, and ends the reassignment.
pub(super) fn without<'a>(state: &'a PartitionState, dropped: &[BrokerId]) -> PartitionChange<'a> {
    let mut change = PartitionChange::new(state);
    change.replicas.retain(|broker| !dropped.contains(broker));
    change.isr.retain(|broker| !dropped.contains(broker));
    change.adding.clear();
    change.removing.clear();
    change
}

/// Puts these brokers first among the replicas. With `elects`, they lead at once.
pub fn prefer(
    image: &MetadataImage,
    planned_on: &MetadataImage,
    leaders: &[(TopicIdPartition, BrokerId)],
    elects: bool,
) -> Vec<Record> {
    let election = if elects { Election::Preferred } else { Election::Online };
    let reorder = |(id, leader): &(TopicIdPartition, BrokerId)| {
        let state = unchanged(image, planned_on, id).filter(|state| state.isr.contains(leader))?;
        let mut change = PartitionChange::new(state);
        change.replicas.sort_by_key(|broker| broker != leader);
        finish(image, *id, change, election)
    };
    leaders.iter().filter_map(reorder).take(MOST_CHANGES).collect()
}

/// Forgets complete moves. Cancels those that nobody wants any more, and those to `failed_targets`. The reply has the
/// cancelled ones.
pub fn end(
    image: &MetadataImage,
    failed_targets: &BTreeSet<BrokerId>,
    damage: &DamageReports,
) -> Decision<Vec<(TopicIdPartition, Move)>> {
    let mut decision = Decision::unchanged(Vec::new());
    for (id, running) in image.balancer_moves() {
        let state = image.partition(&id).filter(|state| state.is_reassigning());
        let is_removal = running.from.is_some_and(|from| image.node_mark(from).is_some());
        let may_run = image.is_balancing() || image.is_declared_replica(&id, running);
        let is_wanted = is_removal || (may_run && !image.is_pinned(&id));

        if let Some((to, state)) = running.to.zip(state) {
            let is_barred = image.node_mark(to).is_some() || (image.is_vacated(to) && !may_use_vacated(running.goal));
            let is_useless = !is_wanted || failed_targets.contains(&to) || is_barred;
            let is_given_up = matches!(image.node_mark(to), Some(NodeMark::Leaving(consent)) if consent.lose_records);
            let is_awaited = !is_given_up && awaited_by_staying(image, damage, &id, None).is_some();
            // Without a leader, or beside a damaged one, the partial copy may be all that is left.
            let cancels = is_useless && state.has_leader() && !is_awaited;
            let awaits_backfill = state.is_shrinking() && running.from.is_some_and(|from| state.isr.contains(&from));
            if state.isr.contains(&to) && !awaits_backfill {
                // An unclean election puts the target into the ISR without completing the reassignment.
                if state.leader == to {
                    decision.records.extend(finish(image, id, PartitionChange::new(state), Election::Online));
                }
                continue;
            }
            if !cancels {
                continue;
            }

            decision.records.extend(finish(image, id, reverted(state, running.from, to), Election::Online));
            decision.reply.push((id, running));
        } else if let Some((from, state)) = running.from.zip(state) {
            // Otherwise the next plan decides anew.
            let has_too_many =
                image.wanted_factor(&id.topic_id).is_some_and(|wanted| state.replicas.len() > wanted.replicas());
            if is_wanted && (is_removal || has_too_many) && may_drop(image, state, from) {
                continue;
            }

            decision.records.extend(finish(image, id, without(state, &[]), Election::Online));
            decision.reply.push((id, running));
        }
        decision.records.push(BalanceChange::Move { id, running: None }.into());
    }
    decision
}

fn reverted(state: &PartitionState, from: Option<BrokerId>, to: BrokerId) -> PartitionChange<'_> {
    let others = state.replicas.iter().copied().filter(|broker| Some(*broker) != from);
    let mut change = PartitionChange::new(state);
    change.replicas = others.filter_map(|broker| if broker == to { from } else { Some(broker) }).collect();
    change.isr.retain(|broker| *broker != to);
    change.adding.clear();
    change.removing.clear();
    change
}
