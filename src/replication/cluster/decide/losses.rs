//! What a broker lacks of the records that it had. Only the broker can see that, and only the quorum knows who counts on them (KIP-966 does the same with the
//! epoch of the last clean stop).
//!
//! What is missing is not the same as what is empty: a replica that has lost its records neither leads nor is in sync until it has copied them from another one.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::brokers::check_epoch;
use super::rewinds::UNKNOWN_REGISTRATION;
use super::{ApiError, Decision};
use crate::cluster::metadata::change::{Conditions, Election, PartitionChange};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{NO_LEADER, PartitionState, RarePartitionState, Record, Replicas};
use crate::types::{BrokerId, TopicIdPartition};

/// A log directory, as its broker finds it at a start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundDirectory {
    pub id: Uuid,
    /// The registrations of this broker from which the directory still has everything, by incarnation. Normally that is the last one. None if the machine stopped
    /// without warning, or if the directory is new, repaired or from a backup.
    pub whole_since: Vec<Uuid>,
}

/// In [`FoundDirectory::whole_since`]: an older version ran last, which did not note its registration, but it stopped properly.
pub const ANY_REGISTRATION: Uuid = Uuid::nil();

/// What a broker lacks at a start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lacks {
    /// The newest records of any partition may be missing.
    pub records: bool,
    /// A directory that it had is not there.
    pub directory: bool,
    /// There is a directory that it did not have, perhaps an old one.
    pub has_more: bool,
}

/// Compares a broker's directories with its last registration. `incarnation`: the process that registers.
pub fn compare(image: &MetadataImage, id: BrokerId, incarnation: Uuid, found: &[FoundDirectory]) -> Lacks {
    let Some(before) = image.broker(id) else {
        // It was never here, or it was unregistered, and partitions may still name it.
        let has_replica =
            || image.topics().flat_map(|topic| &topic.partitions).any(|state| state.replicas.contains(&id));
        // A start that has not got as far as to register leaves a list, but makes nothing whole.
        let may_lack = |directory: &FoundDirectory| {
            directory.whole_since.is_empty() || directory.whole_since.contains(&UNKNOWN_REGISTRATION)
        };
        let lacks = found.iter().any(may_lack) && has_replica();
        return Lacks { records: lacks, directory: lacks, has_more: lacks };
    };
    if before.incarnation_id == incarnation {
        // The broker did not get the first answer. What it lacked then is noted, except for single replicas.
        let records = found.iter().any(|directory| directory.whole_since.is_empty());
        return Lacks { records, directory: true, has_more: true };
    }
    if before.log_dirs.is_empty() {
        // Registered by a version without ids of directories.
        let is_whole = |directory: &FoundDirectory| {
            directory.whole_since.iter().any(|since| *since == before.incarnation_id || *since == ANY_REGISTRATION)
        };
        let lacks = |directory: &FoundDirectory| !is_whole(directory);
        return Lacks { records: found.iter().any(lacks), directory: found.iter().all(lacks), has_more: false };
    }
    let lacks = |id: &Uuid| {
        let directory = found.iter().find(|directory| directory.id == *id);
        directory.is_none_or(|directory| !directory.whole_since.contains(&before.incarnation_id))
    };
    let is_gone = |id: &Uuid| found.iter().all(|directory| directory.id != *id);
    Lacks {
        records: before.log_dirs.iter().any(lacks),
        directory: before.log_dirs.iter().any(is_gone),
        has_more: found.iter().any(|directory| !before.log_dirs.contains(&directory.id)),
    }
}

/// What a broker says of single replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Losses {
    /// It has nothing of them, although it had.
    pub gone: Vec<TopicIdPartition>,
    /// It lacks some of their records.
    pub damaged: Vec<TopicIdPartition>,
    /// It is the only replica, counted as gone, and is there again: its directory is back.
    pub back: Vec<TopicIdPartition>,
}

impl Lacks {
    /// Whether the broker has to compare its replicas with the metadata.
    pub fn is_any(self) -> bool {
        self.records || self.directory || self.has_more
    }
}

impl Losses {
    pub fn is_empty(&self) -> bool {
        self.gone.is_empty() && self.damaged.is_empty() && self.back.is_empty()
    }
}

/// Others lead what the broker `id` has lost, and nobody counts on its replica. The reply is the number of changed partitions.
///
/// # Errors
/// The reply is an error when the broker with this epoch is not registered.
pub fn note(
    image: &MetadataImage,
    id: BrokerId,
    broker_epoch: i64,
    losses: &Losses,
) -> Decision<Result<usize, ApiError>> {
    if let Err(error) = check_epoch(image, id, broker_epoch) {
        return Decision::unchanged(Err(error));
    }
    let change =
        |place: &TopicIdPartition,
         change: fn(&MetadataImage, usize, &PartitionState, BrokerId) -> Option<PartitionState>| {
            let topic = image.topic_by_id(&place.topic_id)?;
            let before = topic.partition(place.partition)?;
            // Without the feature, the last one in sync stays in the list, whatever it has.
            let needed = image.elr_below(topic).unwrap_or(0);
            let state = change(image, needed, before, id)?;
            Some(Record::PartitionChanged { topic_id: place.topic_id, partition: place.partition, state })
        };
    let gone = losses.gone.iter().filter_map(|place| change(place, without));
    let damaged = losses.damaged.iter().filter_map(|place| change(place, behind));
    let back = losses.back.iter().filter_map(|place| change(place, with_again));
    let records: Vec<Record> = gone.chain(damaged).chain(back).collect();
    Decision { reply: Ok(records.len()), records }
}

/// The partition when nobody counts on the replica of `id` any more, not even if no other is left: then an unclean election must say that it begins anew.
fn without(image: &MetadataImage, needed: usize, before: &PartitionState, id: BrokerId) -> Option<PartitionState> {
    let mut state = leave(image, needed, before, id).unwrap_or_else(|| before.clone());
    let forget = |ids: &mut Replicas| ids.retain(|other| *other != id);
    forget(&mut state.isr);
    if let Some(rare) = &mut state.rare {
        forget(&mut rare.eligible_leader_replicas);
        forget(&mut rare.last_known_elr);
    }
    state.rare = state.rare.filter(|rare| **rare != RarePartitionState::default());
    if state.leader == id {
        (state.leader, state.leader_epoch) = (NO_LEADER, before.leader_epoch + 1);
    }
    let is_same = state == *before;
    (!is_same).then(|| PartitionState { partition_epoch: before.partition_epoch + 1, ..state })
}

/// The partition when others lead it, if there are any. The last one keeps it: nobody has more. Where nobody leads, this one does not begin to by itself: the others may be
/// on their way, and have what it lacks.
fn behind(image: &MetadataImage, needed: usize, before: &PartitionState, id: BrokerId) -> Option<PartitionState> {
    let left = leave(image, needed, before, id);
    let left = left.filter(|state| state.has_leader() || !before.has_leader() || before.leader != id);
    let mut state = left.unwrap_or_else(|| before.clone());
    // Without eligible leader replicas, only its place in this list leads to a comparison of the logs.
    if !state.has_leader()
        && needed > 0
        && let Some(rare) = &mut state.rare
        // Of several former replicas, none must be left alone in it: that one would pass for the last leader.
        && rare.last_known_elr.len() == 1
    {
        rare.last_known_elr.retain(|other| *other != id);
    }
    state.rare = state.rare.filter(|rare| **rare != RarePartitionState::default());
    (state != *before).then(|| PartitionState { partition_epoch: before.partition_epoch + 1, ..state })
}

fn leave(image: &MetadataImage, needed: usize, before: &PartitionState, id: BrokerId) -> Option<PartitionState> {
    let can_lead = |other| other != id && image.is_active(other);
    let mut next = PartitionChange::new(before);
    next.isr.retain(|other| *other != id);
    next.unreliable.push(id);
    let elr_below = (needed > 0).then_some(needed);
    next.finish(Conditions::new(image, Election::Online, &can_lead, elr_below))
}

/// The partition when its only replica has the records again.
fn with_again(_: &MetadataImage, _: usize, before: &PartitionState, id: BrokerId) -> Option<PartitionState> {
    is_given_up(before, id).then(|| PartitionState {
        isr: Replicas::from([id]),
        partition_epoch: before.partition_epoch + 1,
        ..before.clone()
    })
}

/// Whether `id` has the only replica, and nobody counts on it.
pub fn is_given_up(state: &PartitionState, id: BrokerId) -> bool {
    let has_other_hope = || {
        let rare = state.rare.as_deref();
        rare.is_some_and(|rare| !rare.eligible_leader_replicas.is_empty() || !rare.last_known_elr.is_empty())
    };
    state.replicas[..] == [id] && state.isr.is_empty() && !state.has_leader() && !has_other_hope()
}

/// Whether somebody would count on the records that the replica of `id` had.
pub fn is_counted_on(state: &PartitionState, id: BrokerId) -> bool {
    let rare = state.rare.as_deref();
    state.isr.contains(&id)
        || rare.is_some_and(|rare| rare.eligible_leader_replicas.contains(&id) || rare.last_known_elr.contains(&id))
}

#[cfg(test)]
mod tests {
    use super::super::brokers::{Newcomer, admit, unfence};
    use super::super::isr_tests::{FIRST, partition, world};
    use super::*;
    use crate::cluster::metadata::apply::apply;
    use crate::cluster::metadata::change::{ELR_VERSION, MIN_IN_SYNC};
    use crate::cluster::metadata::delta::Delta;
    use crate::cluster::metadata::record::{BrokerState, ConfigResource};
    use crate::cluster::tests::broker;

    const DIRECTORY: Uuid = Uuid::from_u128(70);
    const OTHER: Uuid = Uuid::from_u128(71);

    fn take<T>(image: &mut MetadataImage, decision: Decision<T>) -> T {
        apply(image, &decision.records, &mut Delta::default()).unwrap();
        decision.reply
    }

    #[test]
    fn an_interrupted_first_registration_makes_no_directory_whole() {
        let image = world(partition(&[1, 9], &[9]));
        let interrupted = Uuid::from_u128(5);
        for (whole_since, lacks) in [(vec![interrupted], false), (vec![interrupted, UNKNOWN_REGISTRATION], true)] {
            let found = [FoundDirectory { id: DIRECTORY, whole_since }];
            assert_eq!(compare(&image, 9, Uuid::from_u128(6), &found).records, lacks);
        }
    }

    /// A cluster with eligible leader replicas, where two must be in sync if there are so many.
    fn cluster(replicas: &[BrokerId], isr: &[BrokerId]) -> MetadataImage {
        let mut image = world(partition(replicas, isr));
        let level = Record::FeatureLevelChanged { name: ELR_VERSION.into(), level: 1 };
        let (resource, key) = (ConfigResource::all_brokers(), MIN_IN_SYNC.into());
        let minimum = Record::ConfigChanged { resource, key, value: Some("2".into()) };
        apply(&mut image, &[level, minimum], &mut Delta::default()).unwrap();
        image
    }

    /// Registers a broker that has lost everything, and returns its epoch.
    fn comes_back_empty(image: &mut MetadataImage, id: BrokerId) -> i64 {
        let state = BrokerState { features: [(ELR_VERSION.into(), (0, 1))].into(), ..broker(id) };
        let newcomer = Newcomer { is_own: true, may_lack_records: true, reports_losses: true };
        let decision = admit(image, &state, newcomer);
        let epoch = take(image, decision).unwrap();
        let losses = Losses { gone: vec![FIRST], ..Losses::default() };
        let decision = note(image, id, epoch, &losses);
        take(image, decision).unwrap();
        let decision = unfence(image, id, epoch);
        take(image, decision);
        epoch
    }

    fn leader_and_isr(image: &MetadataImage) -> (BrokerId, Vec<BrokerId>) {
        let state = image.partition(&FIRST).unwrap();
        (state.leader, state.isr.to_vec())
    }

    #[test]
    fn directories_are_compared_with_the_last_registration() {
        let mut image = MetadataImage::default();
        let (now, earlier, next) = (Uuid::from_u128(1), Uuid::from_u128(2), Uuid::from_u128(3));
        let mut register = |log_dirs: &[Uuid]| {
            let state = BrokerState { incarnation_id: now, log_dirs: log_dirs.to_vec(), ..broker(1) };
            apply(&mut image, &[Record::BrokerRegistered(state)], &mut Delta::default()).unwrap();
            image.clone()
        };
        let found = |id, whole_since: &[Uuid]| FoundDirectory { id, whole_since: whole_since.to_vec() };
        let both = register(&[DIRECTORY, OTHER]);
        let lacks = |found: &[FoundDirectory]| {
            let lacks = compare(&both, 1, next, found);
            (lacks.records, lacks.directory, lacks.has_more)
        };
        assert_eq!(lacks(&[found(DIRECTORY, &[now]), found(OTHER, &[earlier, now])]), (false, false, false));
        assert_eq!(lacks(&[found(DIRECTORY, &[now]), found(OTHER, &[earlier])]), (true, false, false), "a backup");
        assert_eq!(lacks(&[found(DIRECTORY, &[now]), found(OTHER, &[])]), (true, false, false), "a power failure");
        let third = found(Uuid::from_u128(72), &[]);
        assert_eq!(lacks(&[found(DIRECTORY, &[now]), third.clone()]), (true, true, true), "a new disk");
        assert_eq!(lacks(&[found(DIRECTORY, &[now]), found(OTHER, &[now]), third]), (false, false, true), "one more");
        let again = compare(&both, 1, now, &[found(DIRECTORY, &[earlier]), found(OTHER, &[earlier])]);
        assert!(!again.records && again.is_any(), "the answer to the same registration was lost");
        let older = register(&[]);
        let lacks = |whole_since: &[Uuid]| compare(&older, 1, next, &[found(DIRECTORY, whole_since)]);
        assert!(!lacks(&[ANY_REGISTRATION]).is_any() && !lacks(&[now]).is_any());
        assert!(lacks(&[]).directory && lacks(&[earlier]).records);
        assert!(!compare(&older, 9, next, &[found(DIRECTORY, &[])]).is_any(), "a new broker has nothing to lack");
    }

    #[test]
    fn an_emptied_broker_does_not_lead_even_if_it_led_last() {
        let mut image = cluster(&[1, 2], &[1, 2]);
        for id in [2, 1] {
            let decision = super::super::brokers::fence(&image, id, i64::from(id) * 10);
            take(&mut image, decision);
        }
        comes_back_empty(&mut image, 1);
        assert_eq!(leader_and_isr(&image), (NO_LEADER, vec![]));
        let state = BrokerState { features: [(ELR_VERSION.into(), (0, 1))].into(), ..broker(2) };
        let decision = admit(&image, &state, Newcomer { is_own: true, ..Newcomer::default() });
        take(&mut image, decision).unwrap();
        assert_eq!(leader_and_isr(&image), (2, vec![2]), "2 has all records");
    }

    #[test]
    fn the_only_replica_is_offline_until_its_directory_is_back() {
        for mut image in [cluster(&[1], &[1]), world(partition(&[1], &[1]))] {
            let epoch = comes_back_empty(&mut image, 1);
            assert_eq!(leader_and_isr(&image), (NO_LEADER, vec![]));
            assert!(is_given_up(image.partition(&FIRST).unwrap(), 1));
            let decision = note(&image, 1, epoch, &Losses { back: vec![FIRST], ..Losses::default() });
            assert_eq!(take(&mut image, decision), Ok(1));
            let fenced = super::super::brokers::fence(&image, 1, epoch);
            take(&mut image, fenced);
            let decision = unfence(&image, 1, epoch);
            take(&mut image, decision);
            assert_eq!(leader_and_isr(&image), (1, vec![1]));
        }
    }

    #[test]
    fn a_damaged_replica_lets_others_lead_unless_it_is_the_last() {
        let damaged = Losses { damaged: vec![FIRST], ..Losses::default() };
        let mut image = cluster(&[1, 2, 3], &[1, 2, 3]);
        let decision = note(&image, 1, 10, &damaged);
        assert_eq!(take(&mut image, decision), Ok(1));
        assert_eq!(leader_and_isr(&image), (2, vec![2, 3]));
        let mut image = cluster(&[1, 2], &[1]);
        let decision = note(&image, 1, 10, &damaged);
        assert_eq!(take(&mut image, decision), Ok(0));
        assert_eq!(leader_and_isr(&image), (1, vec![1]));
        assert!(note(&image, 1, 9, &damaged).reply.is_err(), "an older process");
        let mut state = image.partition(&FIRST).unwrap().clone();
        let last_known_elr = Replicas::from([1]);
        (state.leader, state.isr) = (NO_LEADER, Replicas::new());
        state.rare = Some(Box::new(RarePartitionState { last_known_elr, ..RarePartitionState::default() }));
        let orphaned = Record::PartitionChanged { topic_id: FIRST.topic_id, partition: FIRST.partition, state };
        apply(&mut image, &[orphaned], &mut Delta::default()).unwrap();
        let decision = note(&image, 1, 10, &damaged);
        assert_eq!(take(&mut image, decision), Ok(1), "it led last, but others may have more now");
        assert!(!is_counted_on(image.partition(&FIRST).unwrap(), 1));
    }
}
