//! Changes the replicas of partitions (KIP-455, KIP-860, Kafka's `ReplicationControlManager.alterPartitionReassignments`).
//!
//! The new replicas come first, beside the old ones. When all of them are in sync, [`crate::cluster::metadata::change`] lets the old ones go.

use kafka_protocol::error::ResponseError;

use super::partitions::validate_manual_assignment;
use super::{ApiError, Decision};
use crate::cluster::metadata::balance::{BalanceChange, WantedFactor};
use crate::cluster::metadata::change::{Conditions, Election, PartitionChange};
use crate::cluster::metadata::image::{MetadataImage, Topic};
use crate::cluster::metadata::record::{PartitionState, Record, Replicas};
use crate::types::TopicIdPartition;

/// The new replicas of a partition, or `None` to cancel its current reassignment.
#[derive(Debug)]
pub struct Reassignment {
    pub topic: String,
    pub partition: i32,
    pub replicas: Option<Replicas>,
}

/// What a reassignment may do.
pub struct Permissions<'a> {
    /// Change the number of replicas (KIP-860).
    pub replication_factor: bool,
    /// Have a replica lead the topic that may lack records.
    pub unclean: &'a dyn Fn(&Topic) -> bool,
}

/// The results are in the order of `wanted`.
pub fn alter(
    image: &MetadataImage,
    wanted: &[Reassignment],
    allowed: &Permissions<'_>,
) -> Decision<Vec<Result<(), ApiError>>> {
    let mut records: Vec<Record> = Vec::new();
    let reply: Vec<_> =
        wanted.iter().map(|wish| alter_one(image, wish, allowed).map(|new| records.extend(new))).collect();
    records.extend(super::rewinds::after_changes(image, &records, |_| false));
    records.extend(super::raised_minimums::follow_reassignments(image, &records));

    let accepted = wanted.iter().zip(&reply).filter(|(_, result)| result.is_ok());
    let reassigned = accepted
        .filter_map(|(wish, _)| image.topic(&wish.topic)?.partition(wish.partition).zip(wish.replicas.as_ref()));
    records.extend(super::vacated::after_reassignments(image, &Vec::from_iter(reassigned)));
    Decision { records, reply }
}

fn alter_one(image: &MetadataImage, wish: &Reassignment, allowed: &Permissions<'_>) -> Result<Vec<Record>, ApiError> {
    let unknown = |what: String| ApiError::new(ResponseError::UnknownTopicOrPartition, what);
    let name = &wish.topic;
    let topic = image.topic(name).ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
    let partition = topic
        .partition(wish.partition)
        .ok_or_else(|| unknown(format!("Unable to find partition {name}:{}.", wish.partition)))?;
    let mut change = PartitionChange::new(partition);
    let mut needs_new_epoch = false;
    let election = match &wish.replicas {
        None => {
            let is_unclean_allowed = (allowed.unclean)(topic);
            revert(&mut change, wish, is_unclean_allowed)?;
            if is_unclean_allowed { Election::Unclean } else { Election::Online }
        }
        Some(target) => {
            validate_manual_assignment(image, target, None)?;
            if !allowed.replication_factor {
                check_replication_factor(partition, target)?;
            }
            if image.verifies_drops() && partition.is_shrinking() {
                // Kafka would have completed it at once, so nothing of it may go on.
                change.removing.clear();
            }
            aim(&mut change, target);
            if image.verifies_drops() && changes_removals(partition, &change) {
                needs_new_epoch = require_verification(&mut change, target);
            }
            // A broker that is down can mend nothing.
            change.may_shrink = !change.removing.iter().any(|id| image.is_active(*id));
            Election::Online
        }
    };
    let can_lead = |id| image.is_active(id);
    let mut state = change.finish(Conditions::new(image, election, &can_lead, image.elr_below(topic)));
    if let Some(state) = state.as_mut().filter(|_| needs_new_epoch) {
        state.leader_epoch = partition.leader_epoch + 1;
    }

    let changed = state.map(|state| Record::PartitionChanged { topic_id: topic.id, partition: wish.partition, state });

    // From now on the balancer leaves this partition to people.
    let id = TopicIdPartition { topic_id: topic.id, partition: wish.partition };
    let pinned = image.pin(topic.id, id.partition..id.partition + 1).filter(|_| !image.is_pinned(&id));
    let taken_over = image.balancer_move(&id).map(|_| BalanceChange::Move { id, running: None }.into());

    // Otherwise the balancer would cut new and unpinned partitions back to an earlier choice.
    let replicas = wish.replicas.as_ref().map_or(0, |target| target.len());
    let is_exceeded = |wanted: &WantedFactor| *wanted != WantedFactor::Automatic && wanted.replicas() < replicas;
    let outdated = image.wanted_factor(&topic.id).filter(is_exceeded);
    let factor_ended = outdated.map(|_| BalanceChange::Factor { topic_id: topic.id, wanted: None }.into());
    Ok([changed, pinned, taken_over, factor_ended].into_iter().flatten().collect())
}

fn check_replication_factor(partition: &PartitionState, target: &Replicas) -> Result<(), ApiError> {
    let removing = partition.rare.as_ref().map_or(&[][..], |rare| &rare.removing_replicas);
    // A reassignment that is under way counts as done.
    let (now, then) = (partition.replicas.iter().filter(|id| !removing.contains(id)).count(), target.len());
    if now == then {
        return Ok(());
    }
    let message = format!("The replication factor is changed from {now} to {then}");
    Err(ApiError::new(ResponseError::InvalidReplicationFactor, message))
}

/// Those of `these` that `others` lacks, in ascending order.
fn without(these: &Replicas, others: &Replicas) -> Replicas {
    let mut left: Replicas = these.iter().copied().filter(|id| !others.contains(id)).collect();
    left.sort_unstable();
    left
}

/// Adds the new replicas to the old ones. As in Kafka, an earlier reassignment goes on where this one changes nothing.
fn aim(change: &mut PartitionChange<'_>, target: &Replicas) {
    let (removing, adding) = (without(&change.replicas, target), without(target, &change.replicas));
    change.replicas = target.iter().chain(&removing).copied().collect();
    if !removing.is_empty() {
        change.removing = removing;
    }
    if !adding.is_empty() {
        change.adding = adding;
    }
}

/// Whether a reassignment that is adding replicas now removes others than before, with an old one among them.
fn changes_removals(before: &PartitionState, change: &PartitionChange<'_>) -> bool {
    let removes_old = change.removing.iter().any(|id| !before.adding().contains(id));
    !before.adding().is_empty() && removes_old && change.removing[..] != *before.removing()
}

/// A new replica verifies its copy before it joins the ISR, but only if it knows of a removal. If all have joined
/// already, they count as old ones, which [`super::shrinking`] verifies. Otherwise this returns true: a new leader epoch
/// must keep them out until they have heard of the removal.
fn require_verification(change: &mut PartitionChange<'_>, target: &Replicas) -> bool {
    let is_one_on_its_way = change.adding.iter().any(|id| target.contains(id) && !change.isr.contains(id));
    if !is_one_on_its_way {
        change.adding.retain(|id| !target.contains(id));
    }
    is_one_on_its_way
}

/// Goes back to the replicas from before the reassignment.
fn revert(change: &mut PartitionChange<'_>, wish: &Reassignment, is_unclean_allowed: bool) -> Result<(), ApiError> {
    if change.adding.is_empty() && change.removing.is_empty() {
        return Err(ApiError::bare(ResponseError::NoReassignmentInProgress));
    }
    let refuse = |message: String| Err(ApiError::new(ResponseError::InvalidReplicaAssignment, message));
    let adding = std::mem::take(&mut change.adding);
    change.removing.clear();
    change.replicas.retain(|id| !adding.contains(id));
    change.isr.retain(|id| !adding.contains(id));
    if !change.isr.is_empty() {
        return Ok(());
    }
    // Only new replicas are in sync.
    let Some(first) = change.replicas.first() else {
        return refuse("Invalid replica assignment: addingReplicas contains all replicas.".to_owned());
    };
    change.isr.push(*first);
    if is_unclean_allowed {
        return Ok(());
    }
    refuse(format!(
        "Unable to revert partition assignment for {}:{} because it would require an unclean leader election.",
        wish.topic, wish.partition
    ))
}
