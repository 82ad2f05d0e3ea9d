//! Elections from what brokers have told about their logs.

use std::collections::HashSet;

use super::super::brokers::{fence, unfence, unregister};
use super::super::configs::{ConfigChange, ConfigOp, incremental_alter};
use super::super::elections::{Election, balance, elect, elect_compared, elect_complete, elect_unclean};
use super::super::isr_tests::{FIRST, partition, world};
use super::super::losses::{self, Losses};
use super::super::reassignments::{self, Permissions, Reassignment};
use super::super::rewinds::note_lost_tails;
use super::*;
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::change::{ELR_VERSION, MIN_IN_SYNC};
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::format::FEATURE;
use crate::cluster::metadata::lost_tails::LostTail;
use crate::cluster::metadata::record::{BrokerStatus, ConfigResource, NO_LEADER, RarePartitionState, Record, Replicas};
use crate::cluster::tests::AnyConfig;

/// Three replicas, of which nobody knows who was in sync.
fn orphan(min_in_sync: &str) -> MetadataImage {
    let mut image = world(partition(&[1, 2, 3], &[1, 2, 3]));
    let (resource, key) = (ConfigResource::all_brokers(), MIN_IN_SYNC.into());
    let mut state = image.partition(&FIRST).unwrap().clone();
    (state.leader, state.leader_epoch) = (NO_LEADER, 5);
    state.isr.clear();
    let records = [
        Record::FeatureLevelChanged { name: ELR_VERSION.into(), level: 1 },
        Record::ConfigChanged { resource, key, value: Some(min_in_sync.into()) },
        Record::PartitionChanged { topic_id: FIRST.topic_id, partition: FIRST.partition, state },
    ];
    apply(&mut image, &records, &mut Delta::default()).unwrap();
    image
}

fn tell(
    ends: &mut LogEnds,
    image: &MetadataImage,
    broker: BrokerId,
    last: Option<(LeaderEpoch, i64)>,
    is_synced: bool,
) {
    let end = ReplicaEnd { id: FIRST, leader_epoch: 5, last, is_synced, gap: None, committed: 0 };
    ends.note(broker, image.broker(broker).unwrap().epoch, &[end]);
}

fn leader(image: &MetadataImage, records: &[Record]) -> BrokerId {
    after(image, records).partition(&FIRST).unwrap().leader
}

#[test]
fn the_longest_log_leads_if_fewer_disks_are_lost_than_replicas_must_be_in_sync() {
    let image = orphan("2");
    let mut ends = LogEnds::default();
    tell(&mut ends, &image, 1, None, false);
    tell(&mut ends, &image, 2, Some((3, 90)), false);
    assert!(ends.is_awaited(&image, |_| true));
    assert_eq!(elect_complete(&image, &ends, 9).reply, 0, "the third may have more");
    tell(&mut ends, &image, 3, Some((4, 80)), false);
    assert!(!ends.is_awaited(&image, |_| true));
    assert_eq!(leader(&image, &elect_complete(&image, &ends, 9).records), 3, "the newer epoch counts first");
    tell(&mut ends, &image, 3, Some((3, 80)), false);
    assert_eq!(leader(&image, &elect_complete(&image, &ends, 9).records), 2);
    tell(&mut ends, &image, 2, None, false);
    assert_eq!(elect_complete(&image, &ends, 9).reply, 0, "records may have been on 1 and 2 only");
    assert_eq!(elect_complete(&orphan("1"), &ends, 9).reply, 0);
}

#[test]
fn an_empty_log_counts_by_its_offset_and_not_by_its_epoch() {
    let image = orphan("2");
    for (epoch, start_offset, expected) in [(4, 50, 2), (-1, 100, 3)] {
        let mut ends = LogEnds::default();
        tell(&mut ends, &image, 1, Some((3, 80)), false);
        tell(&mut ends, &image, 2, Some((3, 90)), false);
        let last = Some((epoch, start_offset));
        let empty =
            ReplicaEnd { id: FIRST, leader_epoch: 5, last, is_synced: false, gap: None, committed: start_offset };
        let tail = Tail { start_offset, ..Tail::default() };
        ends.note_with_tails(3, image.broker(3).unwrap().epoch, &[empty], vec![tail]);
        assert_eq!(leader(&image, &elect_complete(&image, &ends, 9).records), expected);
    }
}

#[test]
fn the_tail_of_a_deposed_leader_does_not_beat_the_empty_log_of_a_later_one() {
    let image = orphan("2");
    for (committed, expected) in [(10, 3), (20, 2)] {
        let mut ends = LogEnds::default();
        for (broker, last, start_offset, committed) in [(2, (2, 40), 0, committed), (3, (3, 20), 20, 20)] {
            let end =
                ReplicaEnd { id: FIRST, leader_epoch: 5, last: Some(last), is_synced: false, gap: None, committed };
            let tail = Tail { start_offset, ..Tail::default() };
            ends.note_with_tails(broker, image.broker(broker).unwrap().epoch, &[end], vec![tail]);
        }
        assert_eq!(ends.best(&image, &FIRST, image.partition(&FIRST).unwrap()), Some(expected));
    }
}

#[test]
fn nobody_waits_for_a_lost_machine_if_each_record_was_synced() {
    let mut image = orphan("2");
    let fenced = fence(&image, 1, image.broker(1).unwrap().epoch).records;
    apply(&mut image, &fenced, &mut Delta::default()).unwrap();
    let mut ends = LogEnds::default();
    for is_synced in [false, true] {
        tell(&mut ends, &image, 2, Some((3, 90)), is_synced);
        tell(&mut ends, &image, 3, Some((3, 91)), is_synced);
        let elected = elect_complete(&image, &ends, 9);
        assert_eq!(leader(&image, &elected.records), if is_synced { 3 } else { NO_LEADER });
    }
}

#[test]
fn a_log_with_a_gap_does_not_lead_while_another_is_whole() {
    let image = orphan("2");
    let mut ends = LogEnds::default();
    let damaged =
        ReplicaEnd { id: FIRST, leader_epoch: 5, last: Some((3, 95)), is_synced: false, gap: Some(85), committed: 0 };
    ends.note(1, image.broker(1).unwrap().epoch, &[damaged]);
    tell(&mut ends, &image, 2, Some((3, 80)), false);
    tell(&mut ends, &image, 3, Some((3, 90)), false);
    assert_eq!(leader(&image, &elect_complete(&image, &ends, 9).records), 3);
    tell(&mut ends, &image, 3, None, false);
    assert_eq!(elect_complete(&image, &ends, 9).reply, 0, "only 1 and 3 may have had the newest records");
    let chosen = |ends: &LogEnds| leader(&image, &elect(&image, Election::Unclean, None, ends).records);
    assert_eq!(chosen(&ends), 1, "2 has nothing that 1 lacks");
    tell(&mut ends, &image, 3, Some((3, 86)), false);
    assert_eq!(chosen(&ends), 3);
    tell(&mut ends, &image, 2, None, false);
    tell(&mut ends, &image, 3, None, false);
    assert_eq!(chosen(&ends), 1, "nobody else has anything");
    tell(&mut ends, &image, 2, Some((3, 85)), false);
    tell(&mut ends, &image, 3, Some((3, 20)), false);
    assert_eq!(elect_complete(&image, &ends, 9).reply, 0, "both may have begun to copy everything from 1");
}

fn after(image: &MetadataImage, records: &[Record]) -> MetadataImage {
    let mut after = image.clone();
    apply(&mut after, records, &mut Delta::default()).unwrap();
    after
}

/// Broker 2 led last, and has just come back after a power failure.
fn last_leader_is_back(replicas: &[BrokerId], format_version: i16) -> MetadataImage {
    let image = orphan("2");
    let image = after(&image, &fence(&image, 2, 20).records);
    let rare = RarePartitionState { last_known_elr: Replicas::from([2]), ..RarePartitionState::default() };
    let mut state = image.partition(&FIRST).unwrap().clone();
    (state.replicas, state.rare) = (Replicas::from(replicas), Some(Box::new(rare)));
    let records = [
        Record::FeatureLevelChanged { name: FEATURE.into(), level: format_version },
        Record::PartitionChanged { topic_id: FIRST.topic_id, partition: FIRST.partition, state },
    ];
    let image = after(&image, &records);
    after(&image, &unfence(&image, 2, 20).records)
}

fn compared(image: &MetadataImage, ends: &LogEnds) -> BrokerId {
    leader(image, &elect_compared(image, ends, &HashSet::new(), 9).records)
}

#[test]
fn the_last_leader_leads_only_if_nobody_has_more() {
    assert_eq!(leader(&last_leader_is_back(&[2], 5), &[]), 2, "there is nothing to compare");
    assert_eq!(leader(&last_leader_is_back(&[1, 2, 3], 4), &[]), 2, "older nodes must get the same result");
    let image = last_leader_is_back(&[1, 2, 3], 5);
    assert_eq!(leader(&image, &balance(&image, 9).records), NO_LEADER);
    let mut ends = LogEnds::default();
    tell(&mut ends, &image, 1, None, false);
    tell(&mut ends, &image, 2, None, false);
    assert_eq!(compared(&image, &ends), NO_LEADER, "3 may have more");
    tell(&mut ends, &image, 3, None, false);
    assert_eq!(compared(&image, &ends), 2, "nothing was ever written");
    tell(&mut ends, &image, 2, Some((3, 80)), false);
    tell(&mut ends, &image, 3, Some((3, 81)), false);
    assert_eq!(compared(&image, &ends), 3);
}

#[test]
fn without_eligible_leader_replicas_the_last_member_of_the_isr_is_compared_too() {
    let is_back = |replicas: &[BrokerId], level| {
        let records = [
            Record::FeatureLevelChanged { name: FEATURE.into(), level },
            Record::BrokerTurned { id: 1, epoch: 10, to: BrokerStatus::Unreliable },
            Record::BrokerTurned { id: 1, epoch: 10, to: BrokerStatus::Active },
        ];
        after(&world(PartitionState { leader_epoch: 4, ..partition(replicas, &[1]) }), &records)
    };
    assert_eq!(leader(&is_back(&[1], 7), &[]), 1, "there is nothing to compare");
    assert_eq!(leader(&is_back(&[1, 2], 6), &[]), 1, "older nodes must get the same result");

    let image = is_back(&[1, 2], 7);
    let repaired = Losses { damaged: vec![FIRST], ..Losses::default() };
    let image = after(&image, &losses::note(&image, 1, 10, &repaired).records);
    let mut ends = LogEnds::default();
    tell(&mut ends, &image, 1, Some((3, 80)), false);
    assert_eq!(compared(&image, &ends), NO_LEADER, "2 may have more");
    tell(&mut ends, &image, 2, Some((3, 90)), false);
    assert_eq!(compared(&image, &ends), 2);
}

#[test]
fn the_wait_for_a_replica_that_does_not_return_has_an_end() {
    let image = last_leader_is_back(&[1, 2, 3], 5);
    let image = after(&image, &fence(&image, 1, 10).records);
    let mut ends = LogEnds::default();
    tell(&mut ends, &image, 3, Some((3, 90)), false);
    assert_eq!(ends.undecided(&image).count(), 0, "3 alone may be far behind");
    tell(&mut ends, &image, 2, Some((3, 80)), false);
    assert_eq!((compared(&image, &ends), ends.silent(&image, &FIRST)), (NO_LEADER, vec![1]));
    let overdue = ends.undecided(&image).collect();
    assert_eq!(leader(&image, &elect_compared(&image, &ends, &overdue, 9).records), 3);
    assert_eq!(leader(&image, &elect(&image, Election::Unclean, None, &ends).records), 3, "people do not wait");
    assert_eq!(compared(&after(&image, &unregister(&image, 1).records), &ends), 3);
}

#[test]
fn records_that_the_last_leader_never_had_do_not_replace_synced_ones() {
    let image = last_leader_is_back(&[1, 2, 3], 5);
    let mut ends = LogEnds::default();
    let led_before =
        ReplicaEnd { id: FIRST, leader_epoch: 5, last: Some((3, 95)), is_synced: true, gap: None, committed: 70 };
    ends.note(1, 10, &[led_before]);
    tell(&mut ends, &image, 3, Some((2, 80)), true);
    assert_eq!(elect_complete(&image, &ends, 9).reply, 0, "2 is about to tell");
    tell(&mut ends, &image, 2, Some((2, 80)), true);
    assert_eq!(compared(&image, &ends), 2);
    ends.note(1, 10, &[ReplicaEnd { committed: 81, ..led_before }]);
    assert_eq!(compared(&image, &ends), 1, "2 is from a backup");
}

fn finalised(image: &MetadataImage) -> MetadataImage {
    after(image, &[Record::FeatureLevelChanged { name: FEATURE.into(), level: 7 }])
}

#[test]
fn synced_logs_may_be_snapshots_and_wait_for_a_silent_replica() {
    let image = finalised(&orphan("2"));
    let image = after(&image, &fence(&image, 1, 10).records);
    let mut ends = LogEnds::default();
    tell(&mut ends, &image, 2, Some((3, 90)), true);
    tell(&mut ends, &image, 3, Some((3, 91)), true);
    assert_eq!(elect_complete(&image, &ends, 9).reply, 0);

    let image = after(&image, &unregister(&image, 1).records);
    assert_eq!(leader(&image, &elect_complete(&image, &ends, 9).records), 3);
}

#[test]
fn the_partial_copy_of_a_reassignment_does_not_replace_the_only_replica() {
    let image = finalised(&orphan("2"));
    let [adding_replicas, removing_replicas] = [2, 1].map(|id| Replicas::from([id]));
    let rare = RarePartitionState { adding_replicas, removing_replicas, ..RarePartitionState::default() };
    let mut state = image.partition(&FIRST).unwrap().clone();
    (state.replicas, state.rare) = (Replicas::from([2, 1]), Some(Box::new(rare)));
    let image = after(&image, &[Record::PartitionChanged { topic_id: FIRST.topic_id, partition: 0, state }]);

    let mut ends = LogEnds::default();
    tell(&mut ends, &image, 1, None, false);
    tell(&mut ends, &image, 2, Some((3, 10)), false);
    assert_eq!(elect_complete(&image, &ends, 9).reply, 0);
}

#[test]
fn a_second_reassignment_does_not_make_a_partial_copy_count() {
    let change = |state| [Record::PartitionChanged { topic_id: FIRST.topic_id, partition: 0, state }];
    let allowed = Permissions { replication_factor: true, unclean: &|_| false };

    for targets in [&[Some(2), Some(3)][..], &[Some(2), Some(3), None]] {
        let mut image = after(&finalised(&orphan("2")), &change(partition(&[1], &[1])));
        for target in targets {
            let replicas = target.map(|id| Replicas::from([id]));
            let wanted = [Reassignment { topic: "t".into(), partition: 0, replicas }];
            image = after(&image, &reassignments::alter(&image, &wanted, &allowed).records);
            image = after(&image, &raised_minimums::forget_settled(&image));
        }
        let state = image.partition(&FIRST).unwrap().clone();
        let orphaned = PartitionState { leader: NO_LEADER, leader_epoch: 5, isr: Replicas::new(), ..state };
        let image = after(&image, &change(orphaned));

        let mut ends = LogEnds::default();
        tell(&mut ends, &image, 1, None, false);
        tell(&mut ends, &image, 2, Some((3, 10)), false);
        tell(&mut ends, &image, 3, Some((3, 5)), false);
        assert_eq!(elect_complete(&image, &ends, 9).reply, 0, "{targets:?}");
        assert_eq!(leader(&image, &elect(&image, Election::Unclean, None, &ends).records), 2);
    }
}

#[test]
fn a_replica_that_is_dropped_no_longer_counts_as_a_copy() {
    let change = |state| vec![Record::PartitionChanged { topic_id: FIRST.topic_id, partition: 0, state }];
    let image = after(&finalised(&orphan("2")), &change(partition(&[1, 2, 3], &[1, 2])));
    let mut records = change(partition(&[1, 3], &[1]));
    records.extend(raised_minimums::follow_reassignments(&image, &records));
    let orphaned =
        PartitionState { leader: NO_LEADER, leader_epoch: 5, isr: Replicas::new(), ..partition(&[1, 3], &[1]) };
    let image = after(&after(&image, &records), &change(orphaned));

    let mut ends = LogEnds::default();
    tell(&mut ends, &image, 1, None, false);
    tell(&mut ends, &image, 3, Some((3, 5)), false);
    assert_eq!(elect_complete(&image, &ends, 9).reply, 0, "only brokers 1 and 2 had the newest records");
}

#[test]
fn a_raised_minimum_counts_once_enough_replicas_were_in_sync() {
    let image = finalised(&orphan("1"));
    let changes = [(MIN_IN_SYNC.into(), ConfigChange { op: ConfigOp::Set, value: Some("2".into()) })].into();
    let raised = incremental_alter(&image, &AnyConfig, &[(ConfigResource::all_brokers(), changes)], false);
    let image = after(&image, &raised.records);
    assert_eq!(raised_minimums::forget_settled(&image), []);

    let mut ends = LogEnds::default();
    tell(&mut ends, &image, 1, None, false);
    tell(&mut ends, &image, 2, Some((3, 10)), false);
    tell(&mut ends, &image, 3, Some((3, 10)), false);
    assert_eq!(elect_complete(&image, &ends, 9).reply, 0, "broker 1 may have acknowledged more alone");

    let change = |state| [Record::PartitionChanged { topic_id: FIRST.topic_id, partition: 0, state }];
    let orphaned = image.partition(&FIRST).unwrap().clone();
    let image = after(&image, &change(partition(&[1, 2, 3], &[1, 2])));
    let image = after(&after(&image, &raised_minimums::forget_settled(&image)), &change(orphaned));
    assert_eq!(elect_complete(&image, &ends, 9).reply, 1);
}

#[test]
fn the_wait_for_an_offline_directory_can_be_ended() {
    let image = finalised(&orphan("2"));
    let mut ends = LogEnds::default();
    ends.note(1, 10, &[ReplicaEnd::offline(FIRST, 5)]);
    tell(&mut ends, &image, 2, None, false);
    tell(&mut ends, &image, 3, None, false);
    assert_eq!(leader(&image, &elect(&image, Election::Unclean, None, &ends).records), 2);

    tell(&mut ends, &image, 2, Some((3, 90)), false);
    tell(&mut ends, &image, 3, Some((3, 91)), false);
    assert_eq!((compared(&image, &ends), elect_complete(&image, &ends, 9).reply), (NO_LEADER, 0));

    let overdue = elect_compared(&image, &ends, &ends.undecided(&image).collect(), 9);
    assert_eq!((overdue.reply, leader(&image, &overdue.records)), (1, 3));
}

#[test]
fn no_log_is_elected_unasked_while_another_goes_further() {
    let image = last_leader_is_back(&[1, 2, 3], 7);
    let mut ends = LogEnds::default();
    tell(&mut ends, &image, 2, Some((2, 80)), true);
    tell(&mut ends, &image, 3, Some((2, 80)), true);

    let longer =
        ReplicaEnd { id: FIRST, leader_epoch: 5, last: Some((3, 95)), is_synced: true, gap: None, committed: 80 };
    for doubtful in [ReplicaEnd { gap: Some(10), ..longer }, ReplicaEnd { committed: 70, ..longer }] {
        ends.note(1, 10, &[doubtful]);
        assert_eq!((compared(&image, &ends), elect_complete(&image, &ends, 9).reply), (NO_LEADER, 0));
    }

    ends.note(1, 10, &[longer]);
    assert_eq!(compared(&image, &ends), 1, "it has all that 2 has");
}

#[test]
fn a_log_that_may_lack_its_end_beats_the_longer_tail_of_an_older_epoch() {
    let image = last_leader_is_back(&[1, 2, 3], 7);
    let mut ends = LogEnds::default();
    tell(&mut ends, &image, 1, Some((2, 120)), false);
    let last = Some((3, 100));
    let repaired = ReplicaEnd { id: FIRST, leader_epoch: 5, last, is_synced: false, gap: Some(100), committed: 100 };
    ends.note(2, image.broker(2).unwrap().epoch, &[repaired]);

    assert_eq!(leader(&image, &elect(&image, Election::Unclean, None, &ends).records), 2);
}

#[test]
fn a_longer_damaged_log_wins_an_unclean_election_unless_its_tail_was_never_committed() {
    let image = last_leader_is_back(&[1, 2, 3], 7);
    let mut ends = LogEnds::default();
    tell(&mut ends, &image, 2, Some((2, 80)), true);
    tell(&mut ends, &image, 3, Some((2, 80)), true);

    for (committed, expected) in [(90, 1), (70, 2)] {
        let last = Some((3, 95));
        ends.note(1, 10, &[ReplicaEnd { id: FIRST, leader_epoch: 5, last, is_synced: true, gap: Some(10), committed }]);

        let named = [(image.topic_name(&FIRST.topic_id).unwrap().to_string(), vec![0])];
        assert_eq!(leader(&image, &elect(&image, Election::Unclean, Some(&named), &ends).records), expected);
        assert_eq!(leader(&image, &elect(&image, Election::Unclean, None, &ends).records), expected);
        assert_eq!(leader(&image, &elect_unclean(&image, &ends, |_| true, 9).records), expected);
    }
}

/// Each log has its epochs from offset 69 on, and knows of commits below 70. Broker 2 has led last, in epoch 4.
fn with_tails(image: &MetadataImage, logs: [&[(LeaderEpoch, i64)]; 3]) -> LogEnds {
    let mut ends = LogEnds::default();
    for (broker, epochs) in (1..).zip(logs) {
        let last = epochs.last().copied();
        let end = ReplicaEnd { id: FIRST, leader_epoch: 5, last, is_synced: false, gap: None, committed: 70 };
        let tail = Tail { begins_committed: true, epochs: epochs.to_vec(), ..Tail::default() };
        ends.note_with_tails(broker, image.broker(broker).unwrap().epoch, &[end], vec![tail]);
    }
    ends
}

#[test]
fn a_stale_tail_with_a_newer_epoch_does_not_replace_what_a_later_leader_has_committed() {
    let image = last_leader_is_back(&[1, 2, 3], 7);
    for end_of_last_leader in [80, 70] {
        let ends = with_tails(&image, [&[(2, 70), (3, 95)], &[(2, end_of_last_leader)], &[(2, 80)]]);
        assert_eq!((compared(&image, &ends), elect_complete(&image, &ends, 9).reply), (NO_LEADER, 0));
    }

    let ends = with_tails(&image, [&[(2, 70), (3, 95)], &[(2, 80)], &[(2, 80)]]);
    assert_eq!(leader(&image, &elect(&image, Election::Unclean, None, &ends).records), 2);
}

#[test]
fn the_tails_of_ordinary_failovers_need_no_person() {
    let image = last_leader_is_back(&[1, 2, 3], 7);
    let elected = |logs| compared(&image, &with_tails(&image, logs));

    assert_eq!(elected([&[(2, 80), (3, 95)], &[(2, 75)], &[(2, 80)]]), 1, "the others are only shorter");
    assert_eq!(elected([&[(2, 70), (4, 75)], &[(2, 70)], &[(2, 80)]]), 1, "nobody has led since");
    assert_eq!(elected([&[(2, 70), (3, 75)], &[(2, 70), (3, 71)], &[(2, 80)]]), 1, "the last leader had the epoch");
    assert_eq!(elected([&[(3, 75)], &[(2, 80)], &[(2, 80)]]), 1, "the newer epoch was committed");
}

#[test]
fn people_get_the_replica_that_has_most() {
    let image = orphan("1");
    let chosen = |ends: &LogEnds| leader(&image, &elect(&image, Election::Unclean, None, ends).records);
    let mut ends = LogEnds::default();
    assert_eq!(chosen(&ends), 1, "nobody has told");
    tell(&mut ends, &image, 1, None, false);
    assert_eq!(chosen(&ends), 2, "1 has nothing");
    tell(&mut ends, &image, 3, Some((0, 1)), false);
    assert_eq!(chosen(&ends), 3);
    tell(&mut ends, &image, 2, Some((0, 1)), false);
    assert_eq!(chosen(&ends), 2, "both have the same");
    ends.note(2, -7, &[]);
    assert_eq!(chosen(&ends), 3, "an earlier process of 2 has told");
}

#[test]
fn a_tail_that_was_told_before_a_later_loss_was_reported_must_be_told_again() {
    let image = last_leader_is_back(&[1, 2, 3], 7);
    let mut ends = with_tails(&image, [&[(2, 80)], &[(2, 80)], &[(2, 80)]]);
    // Broker 2 knows of both changes, and broker 3 has followed the rewind.
    ends.0.get_mut(&2).unwrap().tails.get_mut(&FIRST).unwrap().begins_committed = false;
    ends.0.get_mut(&3).unwrap().tails.get_mut(&FIRST).unwrap().matched_epoch = 5;
    let counts =
        |image: &MetadataImage, broker| ends.of(image, &FIRST, image.partition(&FIRST).unwrap(), broker).is_some();
    assert!(counts(&image, 1));

    let loss = LostTail { leader_epoch: 4, resumed_at: Some(60), is_at_log_start: false };
    let image = after(&image, &note_lost_tails(&image, vec![(FIRST, loss)]).records);
    assert!(counts(&image, 1), "it would tell the same");

    // The broker that has reported the loss registers.
    let image = after(&image, &[Record::LogsRewound { partitions: vec![FIRST] }]);
    assert_eq!([1, 2, 3].map(|broker| counts(&image, broker)), [false, true, true]);
}
