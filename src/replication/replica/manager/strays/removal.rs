//! Which strays of this broker may be a last copy. Its removal waits for them (`cluster/decide/strays.rs`).

use std::time::Duration;

use super::{Found, ReplicaManager, Stray, accounts_for, is_offline};
use crate::cluster::decide::strays::{Doubt, awaits_checks};
use crate::cluster::metadata::image::MetadataImage;
use crate::replica::rows::{LAST_COPY, row};
use crate::store::PartitionRow;
use crate::types::TopicIdPartition;

/// A removal can wait for days for something else, and meanwhile the other copies can fail.
pub(super) const RECHECK_AFTER: Duration = Duration::from_hours(6);

impl ReplicaManager {
    /// The strays that may be the last copy of their records. Blocks.
    pub fn doubted_strays(&self, image: &MetadataImage) -> Vec<(TopicIdPartition, Doubt)> {
        self.strays().iter().filter_map(|found| Some((found.row.id, self.doubt(image, found)?))).collect()
    }

    /// The partitions of which it has records without being a replica. Also those that are not set aside yet.
    pub fn former_replicas(&self) -> Vec<TopicIdPartition> {
        let found = self.found.read();
        let rows = found.values().map(|found| &found.row);
        rows.filter(|row| row.log_start_offset < row.log_end_offset).map(|row| row.id).collect()
    }

    fn strays(&self) -> Vec<Found> {
        self.found.read().values().filter(|found| found.stray.is_some()).cloned().collect()
    }

    fn doubt(&self, image: &MetadataImage, found: &Found) -> Option<Doubt> {
        let PartitionRow { id, log_start_offset, log_end_offset, .. } = found.row;
        let stray = found.stray?;
        if log_start_offset == log_end_offset || image.was_deleted(&id.topic_id) {
            return None;
        }

        match stray.has_other_copy {
            _ if !accounts_for(image, &id) => Some(Doubt::Forgotten),
            _ if is_offline(image, &id) => Some(Doubt::NoLeader),
            _ if image.awaits_loss_offset(&id) && !stray.may_be_newer => Some(Doubt::Unchecked),
            // No check compares its records with the leader's.
            _ if stray.may_be_newer || self.has_missed_rewind(image, found) => Some(Doubt::MissedRewind),
            Some(true) if stray.checks.absences != self.options.lease.absences() => Some(Doubt::Unchecked),
            Some(true) => None,
            _ if stray.checks.has_lost_end => Some(Doubt::MissedRewind),
            _ if stray.checks.has_last_copy => Some(Doubt::LostObject),
            _ if stray.checks.has_unarchived => Some(Doubt::Unarchived),
            _ if stray.checks.is_leader_damaged => Some(Doubt::DamagedLeader),
            Some(false) => Some(Doubt::Unanswered),
            None => Some(Doubt::Unchecked),
        }
    }

    /// `ottla store strays --remove` has no metadata. It learns from this mark which strays it may remove. Checks of the
    /// other copies do not count, because the command can come much later.
    pub(super) fn mark_last_copies(&self, image: &MetadataImage) {
        for found in self.strays() {
            let PartitionRow { id, log_start_offset, log_end_offset, .. } = found.row;
            let old_mark = found.stray.and_then(|stray| stray.is_marked_as_last);
            // Metadata that have forgotten a topic say nothing against what an earlier run has seen.
            let may_exist = image.partition(&id).is_some() || (old_mark == Some(true) && !accounts_for(image, &id));
            let is_last = may_exist && log_start_offset < log_end_offset;

            if old_mark != Some(is_last)
                && self.change_stray(&id, |stray| stray.is_marked_as_last = Some(is_last)).is_some()
            {
                let mark = row(LAST_COPY, Some(is_last.into()));
                self.store_marks(&found, vec![mark], "cannot note whether a former replica may be a last copy");
            }
        }
    }

    /// Afterwards each stray must pass a check again.
    pub fn forget_stray_checks(&self) {
        let mut all = self.found.write();
        all.values_mut().filter_map(|found| found.stray.as_mut()).for_each(|stray| stray.has_other_copy = None);
    }

    /// A removal does not wait for the delay of a stray, only for its checks. These count while the controller waits.
    /// A check that has found a fault is repeated at all times, so that a repair ends the finding.
    pub(super) async fn check_for_removal(&self, image: &MetadataImage, is_checked: impl Fn(&Found) -> bool) {
        let is_awaited = awaits_checks(image, self.options.broker_id);
        if !is_awaited {
            self.forget_stray_checks();
        }

        let has_found_fault = |Stray { checks, .. }| {
            checks.has_last_copy || checks.is_leader_damaged || checks.has_lost_end || checks.has_unarchived
        };
        let is_wanted = |found: &Found| is_awaited || found.stray.is_some_and(has_found_fault);
        for found in self.strays().iter().filter(|found| is_wanted(found) && !is_checked(found)) {
            let can_pass = matches!(
                self.doubt(image, found),
                Some(
                    Doubt::Unchecked | Doubt::Unanswered | Doubt::LostObject | Doubt::DamagedLeader | Doubt::Unarchived
                )
            );
            let is_old = found.stray.is_some_and(|stray| {
                stray.has_other_copy == Some(true) && stray.checked_at.is_some_and(|at| at.elapsed() > RECHECK_AFTER)
            });
            let has_lost_end = found.stray.is_some_and(|stray| stray.checks.has_lost_end);
            if (can_pass || is_old || has_lost_end) && !self.may_get_back(image, &found.row.id) {
                self.check(image, found).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::tests::{World, with_a_record};
    use super::Doubt;
    use crate::cluster::metadata::format::FEATURE;
    use crate::cluster::metadata::record::{NO_LEADER, PartitionState, Record};
    use crate::replica::manager::submit_and_wait;
    use crate::replica::rows::{self, LAST_COPY, STRAY_SINCE, row};
    use crate::store::{LocalId, StateRow, Write};
    use crate::types::{BrokerId, TopicIdPartition};

    fn moved_away(id: TopicIdPartition, leader: BrokerId) -> Record {
        let state = PartitionState::new([2].into_iter().collect(), [2].into_iter().collect()).unwrap();
        let state = PartitionState { leader, leader_epoch: 1, partition_epoch: 1, ..state };
        Record::PartitionChanged { topic_id: id.topic_id, partition: 0, state }
    }

    async fn store_rows(world: &World, local_id: LocalId, state: Vec<StateRow>) {
        submit_and_wait(&world.replicas.options.stores[0], vec![Write::State { local_id, state }]).await.unwrap();
    }

    async fn stored_mark(world: &World, local_id: LocalId) -> Option<i64> {
        // A store writes in order, so the mark is there after this write.
        store_rows(world, local_id, Vec::new()).await;
        rows::read(&*world.replicas.options.stores[0], local_id).unwrap().number(LAST_COPY)
    }

    async fn mark_after_restart(world: &mut World, local_id: LocalId) -> Option<i64> {
        world.restart().await;
        world.replicas.set_strays_aside(&world.image, 0).await.unwrap();
        stored_mark(world, local_id).await
    }

    #[tokio::test]
    async fn a_replica_that_is_set_aside_counts_as_a_last_copy_until_its_topic_is_deleted() {
        let mut world = World::new(1);
        world.follow(&[Record::FeatureLevelChanged { name: FEATURE.into(), level: 7 }]).await;
        let partition = with_a_record(&mut world).await;
        let (id, local_id) = (partition.id(), partition.log().place().local_id);
        world.follow(&[moved_away(id, NO_LEADER)]).await;
        assert_eq!(world.replicas.remove_strays(&world.image, 0, i64::MAX).await, Ok(0));
        assert_eq!(stored_mark(&world, local_id).await, Some(1));

        drop(partition);
        world.miss(&[Record::TopicDeleted { id: id.topic_id }]);
        assert_eq!(mark_after_restart(&mut world, local_id).await, Some(0));
    }

    #[tokio::test]
    async fn a_replica_that_has_moved_away_during_a_stop_counts_as_a_last_copy() {
        for marks_of_older_version in [Vec::new(), vec![row(STRAY_SINCE, Some(0))]] {
            let mut world = World::new(1);
            let partition = with_a_record(&mut world).await;
            let (id, local_id) = (partition.id(), partition.log().place().local_id);
            drop(partition);
            store_rows(&world, local_id, marks_of_older_version).await;
            world.miss(&[moved_away(id, 2)]);
            assert_eq!(mark_after_restart(&mut world, local_id).await, Some(1));

            world.lose_metadata();
            world.miss(&[Record::FeatureLevelChanged { name: FEATURE.into(), level: 7 }]);
            assert_eq!(mark_after_restart(&mut world, local_id).await, Some(1), "nobody has deleted its topic");
        }
    }

    #[tokio::test]
    async fn a_repair_ends_a_finding_on_a_broker_that_is_not_leaving() {
        for doubt in [Doubt::LostObject, Doubt::DamagedLeader] {
            let mut world = World::new(1);
            let id = with_a_record(&mut world).await.id();
            world.miss(&[moved_away(id, 2)]);
            world.restart().await;
            world.replicas.set_strays_aside(&world.image, 0).await.unwrap();

            world.replicas.change_checks(&id, |checks| {
                checks.has_last_copy = doubt == Doubt::LostObject;
                checks.is_leader_damaged = doubt == Doubt::DamagedLeader;
            });
            assert_eq!(world.replicas.doubted_strays(&world.image), [(id, doubt)]);

            assert_eq!(world.replicas.remove_strays(&world.image, 0, i64::MAX).await, Ok(0));
            assert_eq!(world.replicas.doubted_strays(&world.image), []);
            world.replicas.forget_stray_checks();
            assert_eq!(world.replicas.doubted_strays(&world.image), [(id, Doubt::Unchecked)]);
        }
    }
}
