//! Which logs are **rewound**: they go on without their newest committed records, after an unclean election, a restore or
//! a repair. A marker or a decision of a transaction may be among these. The metadata remember it, because every later
//! leader must know.
//!
//! A failover, a kill or a power failure alone rewinds nothing. But after a power failure of all its replicas, a log is
//! **doubted**: only other logs can show whether it has lost anything (`transaction/survey.rs`).
//!
//! After both, groups may be ahead of the log (`metadata/lost_tails.rs`).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

use super::forgotten_epochs;
use super::losses::{ANY_REGISTRATION, FoundDirectory};
use crate::cluster::Decision;
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::format::REWINDS_SINCE;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::lost_tails::LostTail;
use crate::cluster::metadata::record::{BrokerState, PartitionState, Record};
use crate::cluster::metadata::schema_ids::SchemaIds;
use crate::types::topic_name::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};
use crate::types::{BrokerId, TopicIdPartition};

/// In [`FoundDirectory::whole_since`]: the list does not go back to a start that has registered. So it proves no older copy.
pub const UNKNOWN_REGISTRATION: Uuid = Uuid::max();

/// How the log directories of a broker went back. Of several, the last counts. The order is part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Rewind {
    /// The machine has stopped without warning, so each may lack its newest writes.
    Unsynced,
    /// One is missing, so replicas on other brokers take over.
    LostDirectory,
    /// All went back to the same moment.
    Whole,
    Partial,
}

/// Transactions and groups need to know of doubts. So do replicas that were away, and return with the lost records
/// (`replica/truncated.rs`).
fn are_doubts_noted(image: &MetadataImage) -> bool {
    let is_needed = [TRANSACTION_STATE_TOPIC, GROUP_METADATA_TOPIC].iter().any(|name| image.topic(name).is_some());
    image.format_version() >= REWINDS_SINCE && (is_needed || image.brokers().count() > 1)
}

fn record(partitions: Vec<TopicIdPartition>) -> Option<Record> {
    (!partitions.is_empty()).then_some(Record::LogsRewound { partitions })
}

/// The replicas that have all committed records.
pub fn complete(state: &PartitionState) -> impl Iterator<Item = &BrokerId> {
    state.isr.iter().chain(state.rare.iter().flat_map(|rare| &rare.eligible_leader_replicas))
}

/// Whether this broker has a replica, and no other one is known to be complete.
fn depends_on(state: &PartitionState, id: BrokerId) -> bool {
    state.replicas.contains(&id) && complete(state).all(|one| *one == id)
}

/// The record that follows these, if they give a partition to a replica that may lack committed records. `is_proven`:
/// whether a comparison of the logs has shown that it lacks none.
pub fn after_changes(
    image: &MetadataImage,
    records: &[Record],
    is_proven: impl Fn(&TopicIdPartition) -> bool,
) -> Option<Record> {
    if image.format_version() < REWINDS_SINCE {
        return None;
    }

    let rewound = |change: &Record| {
        let Record::PartitionChanged { topic_id, partition, state } = change else { return None };
        let id = TopicIdPartition { topic_id: *topic_id, partition: *partition };
        let is_clean = state.isr.is_empty() || complete(image.partition(&id)?).any(|one| state.isr.contains(one));
        (!is_clean && !is_proven(&id)).then_some(id)
    };
    record(records.iter().filter_map(rewound).collect())
}

/// What the last registration of a broker shows about the directories that it has now.
pub fn of_directories(image: &MetadataImage, id: BrokerId, found: &[FoundDirectory]) -> Option<Rewind> {
    let before = image.broker(id)?;
    let is_older_copy = |directory: &FoundDirectory| {
        let may_be_last =
            |since: &Uuid| [before.incarnation_id, ANY_REGISTRATION, UNKNOWN_REGISTRATION].contains(since);
        before.log_dirs.contains(&directory.id)
            && !directory.whole_since.is_empty()
            && !directory.whole_since.iter().any(may_be_last)
    };
    if found.iter().any(is_older_copy) {
        return Some(Rewind::Whole);
    }

    let lacks_one = before.log_dirs.iter().any(|had| found.iter().all(|directory| directory.id != *had));
    lacks_one.then_some(Rewind::LostDirectory)
}

/// A restored ISR says nothing about today's logs, so they must be compared. Call it when the broker registers.
pub fn of_restore(image: &MetadataImage, id: BrokerId) -> Option<Rewind> {
    image.broker(id).is_some_and(|before| image.was_restored_after(before.epoch)).then_some(Rewind::Whole)
}

/// If an only broker has gone back as a whole, its logs still fit each other.
fn rewinds_logs(image: &MetadataImage, id: BrokerId, rewind: Rewind) -> bool {
    match rewind {
        Rewind::Unsynced => false,
        Rewind::LostDirectory | Rewind::Whole => !image.is_only_broker(id),
        Rewind::Partial => true,
    }
}

/// The records that follow those of a broker's registration: its partitions that no other broker has whole.
pub fn after_registration(image: &MetadataImage, records: &[Record], id: BrokerId, rewind: Rewind) -> Vec<Record> {
    if !rewinds_logs(image, id, rewind) || image.format_version() < REWINDS_SINCE {
        return Vec::new();
    }

    let mut after = image.clone();
    let Ok(()) = apply(&mut after, records, &mut Delta::default()) else { return Vec::new() };
    let is_rewound = |state: &PartitionState| {
        // An only replica comes back with its directory, or needs an unclean election.
        let waits = rewind == Rewind::LostDirectory && state.replicas.len() == 1;
        depends_on(state, id) && !waits
    };
    let partitions = after.topics().flat_map(|topic| topic.partitions_by_id());
    let rewound: Vec<_> = partitions.filter(|(_, state)| is_rewound(state)).collect();

    // The epoch names the place of the rewind. So it must be above those that only the logs remember. A restore
    // has seen to that, but the controllers' disks may also be snapshots.
    let restore_offset = SchemaIds::of(image).restore_offset();
    let has_forgotten = image
        .broker(id)
        .is_some_and(|before| Some(before.epoch) <= restore_offset && !image.was_restored_after(before.epoch));
    let skips = rewound
        .iter()
        .filter(|_| has_forgotten)
        .map(|(id, state)| forgotten_epochs::skip(*id, state, state.leader_epoch));
    skips.chain(record(rewound.iter().map(|(id, _)| *id).collect())).collect()
}

/// Takes a broker's report.
pub fn note_lost_tails(image: &MetadataImage, mut tails: Vec<(TopicIdPartition, LostTail)>) -> Decision<()> {
    tails.retain(|(id, tail)| image.partition(id).is_some() && !image.knows_lost_tail(id, *tail));
    if tails.is_empty() || image.format_version() < REWINDS_SINCE {
        return Decision { records: Vec::new(), reply: () };
    }

    // Restored metadata are behind the losses that they had forgotten. New records must count as later ones.
    tails.sort_unstable_by_key(|(id, tail)| (*id, tail.leader_epoch));
    let last_epochs: BTreeMap<_, _> = tails.iter().map(|(id, tail)| (*id, tail.leader_epoch)).collect();
    let mut decision = forgotten_epochs::exceed(image, last_epochs);
    decision.records.push(Record::LostTailsReported { tails });
    decision
}

/// The record that follows [`after_registration`]: the partitions that may have lost their tails without being rewound.
pub fn doubted_tails(
    image: &MetadataImage,
    records: &[Record],
    broker: &BrokerState,
    rewind: Rewind,
) -> Option<Record> {
    // One store keeps the order of its writes, so no commit of an offset outlasts its record. Several do not, even as
    // a whole: each may have lost another part of its end before it was copied.
    let had_several = image.broker(broker.id).is_some_and(|before| before.log_dirs.len() > 1);
    let is_only_store = broker.log_dirs.len() == 1
        && !had_several
        && rewind != Rewind::LostDirectory
        && image.is_only_broker(broker.id);
    let is_rewound = rewind >= Rewind::Whole && rewinds_logs(image, broker.id, rewind);
    if is_rewound || is_only_store || !are_doubts_noted(image) {
        return None;
    }

    let mut after = image.clone();
    apply(&mut after, records, &mut Delta::default()).ok()?;
    let all = after.topics().flat_map(|topic| topic.partitions_by_id());
    let partitions: Vec<_> = all.filter(|(_, state)| depends_on(state, broker.id)).map(|(id, _)| id).collect();
    (!partitions.is_empty()).then_some(Record::TailsDoubted { partitions })
}

/// The record that follows the registration of a broker that may lack records.
pub fn doubts_after_registration(image: &MetadataImage, records: &[Record], id: BrokerId) -> Option<Record> {
    if !are_doubts_noted(image) {
        return None;
    }

    let mut after = image.clone();
    apply(&mut after, records, &mut Delta::default()).ok()?;
    let all = after.topic(TRANSACTION_STATE_TOPIC)?.partitions_by_id();
    let doubted = all.filter(|(_, state)| depends_on(state, id));
    let partitions: Vec<_> = doubted.map(|(partition, _)| partition).collect();
    (!partitions.is_empty()).then_some(Record::LogsDoubted { partitions })
}

#[cfg(test)]
mod tests {
    use super::super::brokers;
    use super::super::elections::{Election, elect};
    use super::super::isr_tests::{FIRST, partition, world};
    use super::super::log_ends::LogEnds;
    use super::*;
    use crate::cluster::metadata::format::FEATURE;
    use crate::cluster::tests::broker;

    fn take(image: &mut MetadataImage, records: &[Record]) {
        apply(image, records, &mut Delta::default()).unwrap();
    }

    /// Broker 1 has led with this ISR, and is down.
    fn after_failure(isr: &[BrokerId]) -> MetadataImage {
        let mut image = world(partition(&[1, 2], isr));
        let partitions = vec![partition(&[3], &[3])];
        let state = Record::TopicCreated { id: Uuid::from_u128(8), name: TRANSACTION_STATE_TOPIC.into(), partitions };
        take(&mut image, &[state, Record::FeatureLevelChanged { name: FEATURE.into(), level: REWINDS_SINCE.into() }]);

        let fenced = brokers::fence(&image, 1, 10);
        take(&mut image, &fenced.records);
        image
    }

    #[test]
    fn a_reported_loss_is_stored_once_and_lies_before_the_current_epoch() {
        let mut image = after_failure(&[1, 2]);
        let report =
            |offset| vec![(FIRST, LostTail { leader_epoch: 50, resumed_at: Some(offset), is_at_log_start: false })];
        let noted = note_lost_tails(&image, report(5));
        take(&mut image, &noted.records);

        let image = MetadataImage::from_bytes(&image.to_bytes().unwrap()).unwrap();
        assert!(image.partition(&FIRST).unwrap().leader_epoch > 50);
        assert_eq!([1..=49, 1..=50].map(|epochs| image.lowest_resumption(&FIRST, epochs)), [None, Some(5)]);
        assert_eq!(note_lost_tails(&image, report(9)).records, []);
    }

    #[test]
    fn an_unclean_election_rewinds_a_log_and_a_failover_does_not() {
        for (isr, expected) in [(&[1, 2][..], None), (&[1], Some(7))] {
            let mut image = after_failure(isr);
            let elected = elect(&image, Election::Unclean, None, &LogEnds::default());
            take(&mut image, &elected.records);

            let image = MetadataImage::from_bytes(&image.to_bytes().unwrap()).unwrap();
            assert_eq!(image.partition(&FIRST).unwrap().leader, 2);
            assert_eq!(image.rewound_in(&FIRST), expected);
        }
    }

    #[test]
    fn a_restore_rewinds_only_what_no_other_broker_has() {
        assert_eq!(after_registration(&after_failure(&[1, 2]), &[], 1, Rewind::Whole), []);
        assert_eq!(after_registration(&after_failure(&[1]), &[], 1, Rewind::Whole), [record(vec![FIRST]).unwrap()]);
    }

    #[test]
    fn a_power_failure_concerns_groups_only_where_no_other_replica_is_complete() {
        assert_eq!(doubted_tails(&after_failure(&[1, 2]), &[], &broker(1), Rewind::Unsynced), None);

        let mut image = after_failure(&[1]);
        assert_eq!(after_registration(&image, &[], 1, Rewind::Unsynced), []);
        let doubted = doubted_tails(&image, &[], &broker(1), Rewind::Unsynced).unwrap();
        take(&mut image, &[doubted]);
        let elected = elect(&image, Election::Unclean, None, &LogEnds::default());
        take(&mut image, &elected.records);

        let image = MetadataImage::from_bytes(&image.to_bytes().unwrap()).unwrap();
        assert_eq!([-1, 6, 7].map(|epoch| image.lost_tail_after(&FIRST, epoch)), [Some(6), Some(7), None]);
    }

    #[test]
    fn a_snapshot_keeps_the_doubt_about_a_coordinators_log() {
        let mut image = after_failure(&[1]);
        assert_eq!(doubts_after_registration(&image, &[], 1), None);
        let doubted = doubts_after_registration(&image, &[], 3).unwrap();
        take(&mut image, &[doubted]);

        let image = MetadataImage::from_bytes(&image.to_bytes().unwrap()).unwrap();
        let id = TopicIdPartition { topic_id: Uuid::from_u128(8), partition: 0 };
        assert_eq!(image.doubted_in(&id), Some(image.partition(&id).unwrap().leader_epoch));
    }

    #[test]
    fn an_older_copy_of_a_directory_is_told_from_a_power_failure() {
        let [id, last, older] = [1, 2, 3].map(Uuid::from_u128);
        let mut image = MetadataImage::default();
        take(
            &mut image,
            &[Record::BrokerRegistered(BrokerState { incarnation_id: last, log_dirs: vec![id], ..broker(1) })],
        );

        for (whole_since, expected) in [
            (vec![], None),
            (vec![last], None),
            (vec![older, UNKNOWN_REGISTRATION], None),
            (vec![older], Some(Rewind::Whole)),
        ] {
            assert_eq!(of_directories(&image, 1, &[FoundDirectory { id, whole_since }]), expected);
        }
        assert_eq!(of_directories(&image, 1, &[]), Some(Rewind::LostDirectory));
    }
}
