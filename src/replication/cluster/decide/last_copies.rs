//! Finds the partitions whose records depend on one broker, before the cluster forgets that broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::losses::is_counted_on;
use super::plan::Usage;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::PartitionState;
use crate::types::{BrokerId, TopicIdPartition};

/// A message names no more partitions than these.
const MOST_NAMED: usize = 5;

/// What the active controller has heard of damage.
#[derive(Clone, Default)]
pub struct DamageReports {
    /// The last reports of the brokers that have some.
    pub by_broker: BTreeMap<BrokerId, Arc<Usage>>,
    /// Active brokers that should have reported, and have not.
    pub silent: BTreeSet<BrokerId>,
}

/// Says of which partitions no other registered broker is known to have all records. `None` if there are none.
pub fn held_by(image: &MetadataImage, id: BrokerId) -> Option<String> {
    match name_partitions(image, &|_, state| depends_on(image, state, id)) {
        Some(named) => Some(format!("Broker {id} has the only complete replica of these partitions: {named}")),
        None => super::forgotten_replicas::awaited(image, id),
    }
}

/// Says of which partitions the other complete replicas have all reported damage, or report nothing. The
/// metadata do not show damage: the last member of an ISR stays in it.
pub fn needed_for_mending(image: &MetadataImage, reports: &DamageReports, id: BrokerId) -> Option<String> {
    let is_needed = |partition: &TopicIdPartition, state: &PartitionState| {
        let is_damaged =
            |other: BrokerId| reports.by_broker.get(&other).is_some_and(|usage| usage.damaged.contains(partition));
        let others = || state.replicas.iter().copied().filter(|other| *other != id && image.broker(*other).is_some());
        let is_silent = |other: BrokerId| !image.is_active(other) || reports.silent.contains(&other);
        let may_be_damaged = |other: BrokerId| is_damaged(other) || (is_counted_on(state, other) && is_silent(other));
        let has_intact_copy = || others().any(|other| state.isr.contains(&other) && !may_be_damaged(other));

        state.replicas.contains(&id) && others().any(may_be_damaged) && !has_intact_copy()
    };
    let named = name_partitions(image, &is_needed)?;
    Some(format!(
        "Broker {id} may have the last intact copy of records, because the other replicas of these partitions are damaged or down: {named}"
    ))
}

/// `None` if no partition is meant.
fn name_partitions(
    image: &MetadataImage,
    is_meant: &dyn Fn(&TopicIdPartition, &PartitionState) -> bool,
) -> Option<String> {
    let mut partitions = image.topics().flat_map(|topic| {
        let meant = topic.partitions_by_id().filter(|(id, state)| is_meant(id, state));
        meant.map(move |(id, _)| format!("{}-{}", topic.name, id.partition))
    });

    let named = partitions.by_ref().take(MOST_NAMED).collect::<Vec<_>>().join(", ");
    let rest = match partitions.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!named.is_empty()).then(|| format!("{named}{rest}"))
}

fn depends_on(image: &MetadataImage, state: &PartitionState, id: BrokerId) -> bool {
    let eligible = state.rare.iter().flat_map(|rare| rare.eligible_leader_replicas.iter());
    // A replica that is still in sync can have `acks=1` writes that the eligible ones lack.
    let mut complete = state.isr.iter().chain(eligible.filter(|_| !state.isr.contains(&id)));
    let has_other_copy = complete.any(|other| *other != id && image.broker(*other).is_some());

    is_counted_on(state, id) && !has_other_copy
}

#[cfg(test)]
mod tests {
    use super::super::isr_tests::{partition, world};
    use super::*;

    #[test]
    fn only_a_registered_replica_with_all_records_is_another_copy() {
        let is_held = |replicas: &[BrokerId], isr: &[BrokerId]| held_by(&world(partition(replicas, isr)), 1).is_some();
        assert!(is_held(&[1], &[1]));
        assert!(is_held(&[1, 2], &[1]), "the other one is behind");
        assert!(is_held(&[1, 77], &[1, 77]), "the other one is unregistered");
        assert!(!is_held(&[1, 2], &[1, 2]));
        assert!(!is_held(&[2, 1], &[2]));
    }
}
