//! Finds the partitions whose records depend on one broker, before the cluster forgets that broker.

use super::losses::is_counted_on;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::PartitionState;
use crate::types::BrokerId;

/// A message names no more partitions than these.
const MOST_NAMED: usize = 5;

/// Says of which partitions no other registered broker is known to have all records. `None` if there are none.
pub fn held_by(image: &MetadataImage, id: BrokerId) -> Option<String> {
    let mut partitions = image.topics().flat_map(|topic| {
        let held = topic.partitions.iter().enumerate().filter(move |(_, state)| depends_on(image, state, id));
        held.map(move |(index, _)| format!("{}-{index}", topic.name))
    });

    let named = partitions.by_ref().take(MOST_NAMED).collect::<Vec<_>>().join(", ");
    let rest = match partitions.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    if named.is_empty() {
        return super::forgotten_replicas::awaited(image, id);
    }
    Some(format!("Broker {id} has the only complete replica of these partitions: {named}{rest}"))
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
