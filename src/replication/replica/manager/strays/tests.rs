use super::super::tests::{World, created, with_a_record};
use super::{Checks, LONGEST_PAUSE, Write, submit_and_wait};
use crate::cluster::decide::strays::Doubt;
use crate::cluster::metadata::balance::{BalanceChange, NodeMark};
use crate::cluster::metadata::format::FEATURE;
use crate::cluster::metadata::record::{NO_LEADER, PartitionState, Record};
use crate::protocol::nodes::Consent;
use crate::store::{LocalId, PartitionRow};
use crate::types::TopicIdPartition;
use tokio::time::{Instant, advance};
use uuid::Uuid;

const DAY_MS: i64 = 24 * 3600 * 1000;

/// Starts the broker again on the same stores. Returns how many strays it sets aside, and how many it removes a week later.
async fn restart(world: &mut World, now_ms: i64) -> (usize, usize) {
    world.restart().await;
    let aside = world.replicas.set_strays_aside(&world.image, now_ms).await.unwrap();
    let removed = world.replicas.remove_strays(&world.image, now_ms + 7 * DAY_MS, 4 * DAY_MS).await.unwrap();
    (aside, removed)
}

fn row_with(log_start_offset: i64, log_end_offset: i64) -> PartitionRow {
    let id = TopicIdPartition { topic_id: Uuid::nil(), partition: 0 };
    PartitionRow { local_id: LocalId(1), id, log_start_offset, log_end_offset, size_bytes: 0 }
}

#[tokio::test(start_paused = true)]
async fn a_handover_spares_the_leader_its_reads_only_for_a_while() {
    let checks = Checks { handed_over_at: Some(Instant::now()), ..Checks::default() };
    assert_eq!(checks.unread(1, &row_with(10, 100)), 99..100);
    assert!(checks.unread(1, &row_with(100, 100)).is_empty());

    advance(2 * LONGEST_PAUSE).await;
    assert_eq!(checks.unread(1, &row_with(10, 100)), 10..100);
}

#[test]
fn a_leader_that_has_read_all_is_asked_again_and_another_one_begins_anew() {
    let checks = Checks { scrubbed_end: 100, scrubbed_by: Some(1), ..Checks::default() };
    assert_eq!([1, 2].map(|leader| checks.unread(leader, &row_with(10, 100))), [99..100, 10..100]);
}

#[tokio::test(start_paused = true)]
async fn checks_may_take_long_but_a_long_pause_outdates_them() {
    let mut checks = Checks::default();
    for _ in 0..10 {
        checks.note_advance();
        advance(LONGEST_PAUSE / 2).await;
    }
    assert!(!checks.is_outdated());

    advance(LONGEST_PAUSE).await;
    assert!(checks.is_outdated());
    checks.note_advance();
    assert!(checks.is_outdated(), "the first part is still old");
}

#[tokio::test]
async fn only_partitions_whose_end_the_metadata_has_seen_are_removed() {
    let mut world = World::new(1);
    let [deleted, used] = [(); 2].map(|()| Uuid::new_v4());
    for (id, name) in [(used, "used"), (deleted, "deleted")] {
        world.follow(&[created(id, name, 1)]).await;
    }
    // The broker was killed between the deletion in the metadata and the one in the store.
    world.miss(&[Record::TopicDeleted { id: deleted }]);
    assert_eq!(restart(&mut world, 0).await, (1, 1));
    assert_eq!(world.stored(0).iter().map(|id| id.topic_id).collect::<Vec<_>>(), [used]);

    let old_copy = world.image.clone();
    for name in ["a", "b", "c"] {
        world.follow(&[created(Uuid::new_v4(), name, 1)]).await;
    }
    world.image = old_copy;
    for start in 0..5 {
        assert_eq!(restart(&mut world, start * 30 * DAY_MS).await, (3, 0));
        assert_eq!(world.stored(0).len(), 4);
    }
}

#[tokio::test]
async fn old_metadata_that_has_grown_past_a_topic_does_not_remove_it() {
    let mut world = World::new(1);
    let level = Record::FeatureLevelChanged { name: FEATURE.into(), level: 7 };
    let deleted = Uuid::new_v4();
    world.follow(&[level.clone(), created(Uuid::new_v4(), "used", 1), created(deleted, "deleted", 1)]).await;
    let old_copy = world.image.clone();
    world.follow(&[created(Uuid::new_v4(), "newer", 1)]).await;

    world.image = old_copy;
    world.miss(&vec![level; 2000]);
    world.miss(&[Record::TopicDeleted { id: deleted }]);

    assert_eq!(restart(&mut world, 0).await, (2, 1));
    assert!(world.stored(0).iter().all(|id| id.topic_id != deleted));
}

#[tokio::test]
async fn a_full_disk_ends_the_delay_only_for_deleted_topics() {
    let mut world = World::new(1);
    let deleted = Uuid::new_v4();
    world
        .follow(&[Record::FeatureLevelChanged { name: FEATURE.into(), level: 7 }, created(deleted, "deleted", 1)])
        .await;
    let old_copy = world.image.clone();
    world.follow(&[created(Uuid::new_v4(), "newer", 1)]).await;
    world.image = old_copy;
    world.miss(&[Record::TopicDeleted { id: deleted }]);
    world.restart().await;
    assert_eq!(world.replicas.set_strays_aside(&world.image, 0).await, Ok(2));

    for (is_full, removed) in [(false, 0), (true, 1)] {
        world.stores[0].set_low_space(is_full);
        assert_eq!(world.replicas.remove_strays(&world.image, 0, DAY_MS).await, Ok(removed));
    }
    assert!(world.stored(0).iter().all(|id| id.topic_id != deleted));
}

#[tokio::test]
async fn a_leaving_broker_doubts_a_stray_until_it_is_checked_and_not_for_its_delay() {
    let mut world = World::new(1);
    let id = with_a_record(&mut world).await.id();
    let moved = |epoch, leader| {
        let state = PartitionState::new([2].into_iter().collect(), [2].into_iter().collect()).unwrap();
        let state = PartitionState { leader, leader_epoch: epoch, partition_epoch: epoch, ..state };
        Record::PartitionChanged { topic_id: id.topic_id, partition: 0, state }
    };
    let leaving = BalanceChange::Mark { id: 1, mark: Some(NodeMark::Leaving(Consent::default())) };
    let level = Record::FeatureLevelChanged { name: FEATURE.into(), level: 7 };
    world.miss(&[level, moved(1, NO_LEADER), leaving.into()]);
    assert_eq!(restart(&mut world, 0).await, (1, 0));
    assert_eq!(world.replicas.doubted_strays(&world.image), [(id, Doubt::NoLeader)]);

    world.follow(&[moved(2, 2)]).await;
    assert_eq!(world.replicas.doubted_strays(&world.image), [(id, Doubt::Unchecked)]);
    assert_eq!(world.replicas.remove_strays(&world.image, 0, DAY_MS).await, Ok(0));
    assert_eq!(world.replicas.doubted_strays(&world.image), []);

    let checked_at = || world.replicas.found.read()[&id].stray.unwrap().checked_at;
    tokio::time::pause();
    for (pause, is_checked_again) in [(LONGEST_PAUSE, false), (super::removal::RECHECK_AFTER, true)] {
        let before = checked_at();
        advance(pause).await;
        assert_eq!(world.replicas.remove_strays(&world.image, 0, DAY_MS).await, Ok(0));
        assert_eq!(checked_at() > before, is_checked_again);
    }
}

#[tokio::test]
async fn only_a_stray_that_was_kept_in_a_restore_may_be_newer_than_the_leader() {
    for is_running in [false, true] {
        let mut world = World::new(1);
        let id = with_a_record(&mut world).await.id();
        let state = PartitionState::new([2].into_iter().collect(), [2].into_iter().collect()).unwrap();
        let state = PartitionState { leader_epoch: 1, partition_epoch: 1, ..state };
        world.miss(&[Record::PartitionChanged { topic_id: id.topic_id, partition: 0, state }]);
        assert_eq!(restart(&mut world, 0).await, (1, 0), "it is kept, because the broker has no other partition");
        assert_eq!(world.replicas.doubted_strays(&world.image), [(id, Doubt::Unchecked)]);

        if is_running {
            world.replicas.keep_strays(&[id]);
        } else {
            world.restart().await;
            world.replicas.keep_all_strays();
            world.replicas.set_strays_aside(&world.image, 0).await.unwrap();
        }
        assert_eq!(world.replicas.doubted_strays(&world.image), [(id, Doubt::MissedRewind)]);

        // A store writes in order, so the mark is there after this write.
        let nothing = Write::State { local_id: world.replicas.found.read()[&id].row.local_id, state: Vec::new() };
        submit_and_wait(&world.replicas.options.stores[0], vec![nothing]).await.unwrap();
        assert_eq!(restart(&mut world, 0).await, (1, 0));
        assert_eq!(world.replicas.doubted_strays(&world.image), [(id, Doubt::MissedRewind)]);
    }
}

#[tokio::test]
async fn new_metadata_removes_no_old_records() {
    let mut world = World::new(1);
    world.follow(&[created(Uuid::new_v4(), "old", 3)]).await;
    world.lose_metadata();
    // The new metadata has a topic for this broker before it starts.
    world.miss(&[created(Uuid::new_v4(), "new", 1), created(Uuid::new_v4(), "newer", 1)]);
    assert_eq!(restart(&mut world, 0).await, (3, 0));
    world.follow(&[created(Uuid::new_v4(), "newest", 1)]).await;
    assert_eq!(restart(&mut world, 30 * DAY_MS).await, (3, 0), "it does not forget that");
    assert_eq!(world.stored(0).len(), 6);
}
