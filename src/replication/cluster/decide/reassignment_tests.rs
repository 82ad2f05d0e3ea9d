//! Reassignments with Kafka's steps, codes and messages.

use kafka_protocol::error::ResponseError::{self, *};

use super::isr::{IsrChange, change};
use super::isr_tests::{FIRST, partition, world};
use super::reassignments::{Permissions, Reassignment, alter};
use super::shrinking;
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::format::FEATURE;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{PartitionState, RarePartitionState, Record};
use crate::types::BrokerId;

/// Asks for other replicas of the partition, and applies the decision.
fn reassign(
    image: &mut MetadataImage,
    replicas: Option<&[BrokerId]>,
    allows_unclean: bool,
) -> Result<(), (ResponseError, Option<String>)> {
    let replicas = replicas.map(|ids| ids.iter().copied().collect());
    let allowed = Permissions { replication_factor: true, unclean: &|_| allows_unclean };
    let decision = alter(image, &[Reassignment { topic: "t".into(), partition: 0, replicas }], &allowed);
    apply(image, &decision.records, &mut Delta::default()).unwrap();
    decision.reply.into_iter().next().unwrap().map_err(|refused| (refused.error, refused.message))
}

/// Replicas, ISR, those that are added, those that are removed, and the leader.
fn state(image: &MetadataImage) -> (Vec<BrokerId>, Vec<BrokerId>, Vec<BrokerId>, Vec<BrokerId>, BrokerId) {
    let state = image.partition(&FIRST).unwrap();
    let rare = state.rare.as_deref().cloned().unwrap_or_default();
    let (adding, removing) = (rare.adding_replicas.to_vec(), rare.removing_replicas.to_vec());
    (state.replicas.to_vec(), state.isr.to_vec(), adding, removing, state.leader)
}

/// The leader says who is in sync.
fn sync(image: &mut MetadataImage, isr: &[BrokerId]) {
    let PartitionState { leader, leader_epoch, partition_epoch, .. } = *image.partition(&FIRST).unwrap();
    let isr = isr.iter().map(|id| (*id, -1)).collect();
    let wish = IsrChange { id: FIRST, leader_epoch, partition_epoch, isr, recovered: true };
    let decision = change(image, leader, i64::from(leader) * 10, &[wish]);
    apply(image, &decision.records, &mut Delta::default()).unwrap();
}

#[test]
fn new_replicas_come_before_the_old_ones_go() {
    let mut image = world(partition(&[1, 2], &[1, 2]));
    assert_eq!(reassign(&mut image, Some(&[3, 2]), false), Ok(()));
    assert_eq!(state(&image), (vec![3, 2, 1], vec![1, 2], vec![3], vec![1], 1));
    sync(&mut image, &[1, 2, 3]);
    assert_eq!(state(&image), (vec![3, 2], vec![2, 3], vec![], vec![], 3));
    assert_eq!(reassign(&mut image, Some(&[2, 3]), false), Ok(()));
    assert_eq!(state(&image), (vec![2, 3], vec![2, 3], vec![], vec![], 3), "another order is nothing to wait for");
}

#[test]
fn in_an_old_format_fewer_replicas_are_there_at_once_and_start_a_new_leader_epoch() {
    let mut image = world(partition(&[1, 2, 3], &[1, 2, 3]));
    let epoch = image.partition(&FIRST).unwrap().leader_epoch;
    assert_eq!(reassign(&mut image, Some(&[1]), false), Ok(()));
    assert_eq!(state(&image), (vec![1], vec![1], vec![], vec![], 1));
    assert_eq!(image.partition(&FIRST).unwrap().leader_epoch, epoch + 1);
}

#[test]
fn running_replicas_go_only_when_one_that_stays_has_verified_its_copy() {
    let mut image = world(partition(&[1, 2, 3], &[1, 2, 3]));
    let level = Record::FeatureLevelChanged { name: FEATURE.into(), level: 7 };
    apply(&mut image, &[level], &mut Delta::default()).unwrap();
    reassign(&mut image, Some(&[1]), false).unwrap();
    reassign(&mut image, Some(&[1, 2, 3]), false).unwrap();
    assert_eq!(state(&image), (vec![1, 2, 3], vec![1, 2, 3], vec![], vec![], 1), "it can be taken back");

    reassign(&mut image, Some(&[2, 3]), false).unwrap();
    let epoch = image.partition(&FIRST).unwrap().partition_epoch;
    assert!(shrinking::complete(&image, 1, 10, FIRST, epoch).reply.is_err(), "1 does not stay");
    assert!(shrinking::complete(&image, 2, 20, FIRST, epoch - 1).reply.is_err());
    let completed = shrinking::complete(&image, 2, 20, FIRST, epoch).records;
    apply(&mut image, &completed, &mut Delta::default()).unwrap();
    assert_eq!(state(&image), (vec![2, 3], vec![2, 3], vec![], vec![], 2));

    reassign(&mut image, Some(&[2]), false).unwrap();
    let fenced = super::brokers::fence(&image, 3, 30).records;
    apply(&mut image, &fenced, &mut Delta::default()).unwrap();
    assert_eq!(state(&image).3, [3], "a restart does not end the wait");
    reassign(&mut image, Some(&[2]), false).unwrap();
    assert_eq!(state(&image).0, [2], "people can remove a stopped replica");
}

#[test]
fn a_replica_that_was_only_to_be_added_verifies_its_copy_before_it_replaces_another() {
    for (has_joined, changes_twice) in [(false, false), (true, false), (true, true)] {
        let mut image = world(partition(&[1], &[1]));
        let level = Record::FeatureLevelChanged { name: FEATURE.into(), level: 7 };
        apply(&mut image, &[level], &mut Delta::default()).unwrap();
        reassign(&mut image, Some(&[1, 2, 3]), false).unwrap();
        if has_joined {
            sync(&mut image, &[1, 2]);
        }
        if changes_twice {
            reassign(&mut image, Some(&[2, 3]), false).unwrap();
        }

        let epoch = image.partition(&FIRST).unwrap().leader_epoch;
        reassign(&mut image, Some(&[2]), false).unwrap();
        assert_eq!(state(&image).3, [1, 3]);
        assert_eq!(shrinking::verifier(&image, &FIRST), has_joined.then_some(2));
        assert_eq!(image.partition(&FIRST).unwrap().leader_epoch > epoch, !has_joined);
    }
}

#[test]
fn a_replica_that_was_there_before_is_not_waited_for() {
    let mut image = world(partition(&[1, 2], &[1]));
    reassign(&mut image, Some(&[2, 3]), false).unwrap();
    sync(&mut image, &[1, 3]);
    assert_eq!(state(&image), (vec![2, 3], vec![3], vec![], vec![], 3), "2 is dead");

    let mut image = world(partition(&[1, 2, 4], &[1, 4]));
    reassign(&mut image, Some(&[2, 3]), false).unwrap();
    sync(&mut image, &[1, 3, 4]);
    assert_eq!(state(&image).2, [3], "with fewer replicas than before, only one would be left in sync");
    sync(&mut image, &[1, 2, 3, 4]);
    assert_eq!(state(&image), (vec![2, 3], vec![2, 3], vec![], vec![], 2));

    let mut image = world(partition(&[1, 2], &[1]));
    reassign(&mut image, Some(&[3, 4]), false).unwrap();
    reassign(&mut image, Some(&[3, 2]), false).unwrap();
    assert_eq!(state(&image), (vec![3, 2, 1, 4], vec![1], vec![3, 4], vec![1, 4], 1));
    sync(&mut image, &[1, 3]);
    assert_eq!(state(&image), (vec![3, 2], vec![3], vec![], vec![], 3), "4 is not wanted any more");
}

/// There, a log does not say what becomes of a reassignment when a broker is fenced.
#[test]
fn an_old_log_has_reassignments_wait_for_all_replicas() {
    let adding = RarePartitionState { adding_replicas: [3].into_iter().collect(), ..RarePartitionState::default() };
    let before = PartitionState { rare: Some(Box::new(adding)), ..partition(&[1, 2, 3], &[1, 3]) };
    for (version, replicas_to_add) in [(4, vec![3]), (5, vec![])] {
        let mut image = world(before.clone());
        let level = Record::FeatureLevelChanged { name: FEATURE.into(), level: version };
        apply(&mut image, &[level], &mut Delta::default()).unwrap();
        let fenced = super::brokers::fence(&image, 1, 10).records;
        apply(&mut image, &fenced, &mut Delta::default()).unwrap();
        assert_eq!(state(&image), (vec![1, 2, 3], vec![3], replicas_to_add, vec![], 3), "version {version}");
    }
}

#[test]
fn a_reassignment_is_changed_and_cancelled_on_its_way() {
    let mut image = world(partition(&[1, 2], &[1, 2]));
    assert_eq!(reassign(&mut image, None, false), Err((NoReassignmentInProgress, None)));
    reassign(&mut image, Some(&[3, 4]), false).unwrap();
    assert_eq!(state(&image), (vec![3, 4, 1, 2], vec![1, 2], vec![3, 4], vec![1, 2], 1));
    reassign(&mut image, Some(&[1, 3]), false).unwrap();
    assert_eq!(state(&image), (vec![1, 3, 2, 4], vec![1, 2], vec![3, 4], vec![2, 4], 1));
    sync(&mut image, &[1, 2, 4]);
    assert_eq!(reassign(&mut image, None, false), Ok(()));
    assert_eq!(state(&image), (vec![1, 2], vec![1, 2], vec![], vec![], 1));
}

#[test]
fn cancelling_may_need_a_leader_that_lacks_records() {
    let mut image = world(partition(&[1, 2], &[1, 2]));
    reassign(&mut image, Some(&[3, 4]), false).unwrap();
    sync(&mut image, &[1, 3]);
    let decision = super::brokers::fence(&image, 1, 10);
    apply(&mut image, &decision.records, &mut Delta::default()).unwrap();
    assert_eq!(state(&image).1, [3]);
    let message = "Unable to revert partition assignment for t:0 because it would require an unclean leader election.";
    assert_eq!(reassign(&mut image, None, false), Err((InvalidReplicaAssignment, Some(message.to_owned()))));
    assert_eq!(reassign(&mut image, None, true), Ok(()));
    assert_eq!(state(&image), (vec![1, 2], vec![2], vec![], vec![], 2));
}

#[test]
fn impossible_reassignments_are_refused_in_kafkas_words() {
    let mut image = world(partition(&[1, 2], &[1, 2]));
    for (replicas, message) in [
        (&[][..], "The manual partition assignment includes an empty replica list."),
        (&[1, 9], "The manual partition assignment includes broker 9, but no such broker is registered."),
        (&[2, 2], "The manual partition assignment includes the broker 2 more than once."),
    ] {
        let refused = reassign(&mut image, Some(replicas), false).unwrap_err();
        assert_eq!(refused, (InvalidReplicaAssignment, Some(message.to_owned())));
    }
    let refused = |image: &MetadataImage, partition, replicas: &[BrokerId]| {
        let replicas = Some(replicas.iter().copied().collect());
        let allowed = Permissions { replication_factor: false, unclean: &|_| false };
        let decision = alter(image, &[Reassignment { topic: "t".into(), partition, replicas }], &allowed);
        let error = decision.reply.into_iter().next().unwrap().err()?;
        assert!(decision.records.is_empty());
        Some((error.error, error.message.unwrap()))
    };
    let unknown = (UnknownTopicOrPartition, "Unable to find partition t:7.".to_owned());
    assert_eq!(refused(&image, 7, &[1]), Some(unknown));
    let changed =
        |from, to| Some((InvalidReplicationFactor, format!("The replication factor is changed from {from} to {to}")));
    assert_eq!(refused(&image, 0, &[1]), changed(2, 1));
    assert_eq!(refused(&image, 0, &[2, 3]), None);
    reassign(&mut image, Some(&[2, 3, 4]), false).unwrap();
    assert_eq!(refused(&image, 0, &[1, 2]), changed(3, 2), "what is on its way counts");
}
