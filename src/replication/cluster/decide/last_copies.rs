//! Finds the partitions whose records depend on one broker, before the cluster forgets that broker or its replica.

use kafka_protocol::ResponseError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::losses::is_counted_on;
use super::plan::Usage;
use super::reassignments::Reassignment;
use super::rewinds::complete;
use crate::cluster::ApiError;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{PartitionState, Replicas};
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

impl DamageReports {
    /// The last report of a broker that is down counts only while no running replica in the ISR can tell.
    pub fn with_lost_objects(&self, image: &MetadataImage) -> BTreeSet<TopicIdPartition> {
        let can_tell = |broker: &BrokerId| image.is_active(*broker) && !self.silent.contains(broker);
        let counts = |broker: &BrokerId, id: &TopicIdPartition| {
            image.partition(id).is_some_and(|state| can_tell(broker) || !state.isr.iter().any(can_tell))
        };

        let mut found = BTreeSet::new();
        for (broker, usage) in &self.by_broker {
            found.extend(usage.with_lost_objects.iter().filter(|id| counts(broker, id)));
        }
        found
    }
}

/// Says of which partitions no other registered broker is known to have all records. `None` if there are none.
pub fn held_by(image: &MetadataImage, id: BrokerId) -> Option<String> {
    match name_partitions(image, &|_, state| depends_on(image, state, id)) {
        Some(named) => Some(format!("Broker {id} has the only complete replica of these partitions: {named}")),
        None => super::forgotten_replicas::awaited(image, id),
    }
}

/// Says which partitions compare their logs for an election. Without this broker, the longest of the others would lead
/// and pass for complete.
pub fn needed_for_election(image: &MetadataImage, id: BrokerId) -> Option<String> {
    let is_compared = |state: &PartitionState| state.replicas.len() > 1 && complete(state).next().is_none();
    let named = name_partitions(image, &|_, state| state.replicas.contains(&id) && is_compared(state))?;
    Some(format!("Broker {id} may have the newest records of these partitions, which wait for a leader: {named}"))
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

/// Says of which partitions the bucket has lost records that this broker may have. A running one has been asked for them.
/// One that is down may have a former replica of any partition, because the balancer replaces it.
pub fn needed_for_bucket(image: &MetadataImage, reports: &DamageReports, id: BrokerId) -> Option<String> {
    let with_lost_objects = reports.with_lost_objects(image);
    let named = name_partitions(image, &|partition, _| with_lost_objects.contains(partition));
    let named = named.filter(|_| !image.is_active(id))?;
    Some(format!(
        "Broker {id} may have the last copy of records that the bucket has lost, in these partitions: {named}"
    ))
}

/// The replicas that a reassignment leaves, or its cancellation if there is no `target`.
fn staying(state: &PartitionState, target: Option<&Replicas>) -> Replicas {
    let old = || state.replicas.iter().copied().filter(|id| !state.adding().contains(id)).collect();
    target.cloned().unwrap_or_else(old)
}

/// A broker that is dropped without any check: it is down, and none takes its place.
fn first_unverified(image: &MetadataImage, state: &PartitionState, staying: &Replicas) -> Option<BrokerId> {
    let adds_none = staying.iter().all(|id| state.replicas.contains(id));
    let mut dropped = state.replicas.iter().copied().filter(|id| !staying.contains(id));
    dropped.find(|id| adds_none && image.expects_broker(*id) && !image.is_active(*id))
}

/// Whether [`check_reassignment`] needs the reports.
pub fn drops_unverified(image: &MetadataImage, wish: &Reassignment) -> bool {
    let state = image.topic(&wish.topic).and_then(|topic| topic.partition(wish.partition));
    state.is_some_and(|state| first_unverified(image, state, &staying(state, wish.replicas.as_ref())).is_some())
}

/// A broker that this change drops although the replicas that stay may wait for its records. They would take its
/// silence for its answer. Without a `target`, the change cancels the running reassignment.
pub(super) fn awaited_by_staying(
    image: &MetadataImage,
    reports: &DamageReports,
    id: &TopicIdPartition,
    target: Option<&Replicas>,
) -> Option<BrokerId> {
    let state = image.partition(id)?;
    let staying = staying(state, target);
    let may_be_damaged = |broker: &BrokerId| {
        let is_down = !image.is_active(*broker) && is_counted_on(state, *broker);
        is_down
            || reports.silent.contains(broker)
            || reports.by_broker.get(broker).is_some_and(|usage| usage.damaged.contains(id))
    };
    let has_intact_copy = staying.iter().any(|broker| state.isr.contains(broker) && !may_be_damaged(broker));

    first_unverified(image, state, &staying).filter(|_| staying.iter().any(may_be_damaged) && !has_intact_copy)
}

/// # Errors
/// If the replicas that stay may wait for records of a broker that the reassignment or its cancellation drops.
pub fn check_reassignment(image: &MetadataImage, reports: &DamageReports, wish: &Reassignment) -> Result<(), ApiError> {
    let Some(topic_id) = image.topic_id(&wish.topic) else { return Ok(()) };
    let id = TopicIdPartition { topic_id, partition: wish.partition };
    let Some(dropped) = awaited_by_staying(image, reports, &id, wish.replicas.as_ref()) else { return Ok(()) };

    Err(ApiError::new(
        ResponseError::InvalidReplicaAssignment,
        format!(
            "Broker {dropped} may have the last intact copy of records, because the replicas that would stay are damaged, are down or have not reported yet. Start these brokers, or run `ottla cluster unregister --force` if broker {dropped} is gone for good."
        ),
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
    use super::super::brokers;
    use super::super::isr_tests::{FIRST, partition, world};
    use super::*;
    use crate::cluster::Delta;
    use crate::cluster::metadata::adopted_brokers;
    use crate::cluster::metadata::apply::apply;

    fn fence(image: &mut MetadataImage, id: BrokerId) {
        let fenced = brokers::fence(image, id, image.broker(id).unwrap().epoch);
        apply(image, &fenced.records, &mut Delta::default()).unwrap();
    }

    #[test]
    fn only_a_registered_replica_with_all_records_is_another_copy() {
        let is_held = |replicas: &[BrokerId], isr: &[BrokerId]| held_by(&world(partition(replicas, isr)), 1).is_some();
        assert!(is_held(&[1], &[1]));
        assert!(is_held(&[1, 2], &[1]), "the other one is behind");
        assert!(is_held(&[1, 77], &[1, 77]), "the other one is unregistered");
        assert!(!is_held(&[1, 2], &[1, 2]));
        assert!(!is_held(&[2, 1], &[2]));
    }

    #[test]
    fn an_election_needs_every_replica_if_none_is_known_to_be_complete() {
        let is_needed = |isr: &[BrokerId], id| {
            let state = PartitionState { isr: isr.iter().copied().collect(), ..partition(&[1, 2], &[1]) };
            needed_for_election(&world(state), id).is_some()
        };
        assert_eq!([1, 2, 3].map(|id| is_needed(&[], id)), [true, true, false]);
        assert!(!is_needed(&[1], 2));
    }

    #[test]
    fn a_broker_that_is_down_may_have_what_the_bucket_has_lost() {
        let mut image = world(partition(&[1, 2], &[1, 2]));
        let usage = Usage { with_lost_objects: [FIRST].into(), ..Usage::default() };
        let reports = DamageReports { by_broker: [(1, Arc::new(usage))].into(), ..DamageReports::default() };
        assert_eq!(needed_for_bucket(&image, &reports, 2), None);

        fence(&mut image, 2);
        assert!(needed_for_bucket(&image, &reports, 2).is_some());
        assert_eq!(needed_for_bucket(&image, &DamageReports::default(), 2), None);

        fence(&mut image, 3);
        assert!(needed_for_bucket(&image, &reports, 3).is_some(), "it may have been replaced");
    }

    #[test]
    fn the_last_report_of_a_lost_object_ends_when_a_running_replica_has_none() {
        let mut image = world(partition(&[1, 2], &[1, 2]));
        let usage = Usage { with_lost_objects: [FIRST].into(), ..Usage::default() };
        let reports = DamageReports { by_broker: [(2, Arc::new(usage))].into(), ..DamageReports::default() };

        for (id, is_lost) in [(3, true), (2, false), (1, true)] {
            fence(&mut image, id);
            assert_eq!(reports.with_lost_objects(&image).contains(&FIRST), is_lost, "without broker {id}");
        }

        let mut image = world(partition(&[1, 2], &[2]));
        fence(&mut image, 2);
        assert!(reports.with_lost_objects(&image).contains(&FIRST), "broker 1 was away, and has not heard of it");
    }

    #[test]
    fn a_reassignment_keeps_an_adopted_broker_that_has_not_started_yet() {
        let usage = Usage { damaged: [FIRST].into(), ..Usage::default() };
        let reports = DamageReports { by_broker: [(1, Arc::new(usage))].into(), ..DamageReports::default() };
        let target = [1].into_iter().collect();
        let mut image = world(partition(&[1, 77], &[1]));
        assert_eq!(awaited_by_staying(&image, &reports, &FIRST, Some(&target)), None, "it is unregistered");

        let adopted = adopted_brokers::await_all(&image);
        apply(&mut image, &adopted, &mut Delta::default()).unwrap();
        assert_eq!(awaited_by_staying(&image, &reports, &FIRST, Some(&target)), Some(77));
    }

    #[test]
    fn a_replica_that_is_down_may_be_damaged_although_no_report_says_so() {
        let mut image = world(partition(&[1, 2], &[1]));
        for id in [2, 1] {
            fence(&mut image, id);
        }

        let target = [1].into_iter().collect();
        assert_eq!(awaited_by_staying(&image, &DamageReports::default(), &FIRST, Some(&target)), Some(2));
    }
}
