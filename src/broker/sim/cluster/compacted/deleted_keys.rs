//! A backup brings a deleted value back to a replica, and then its tombstone is damaged. No other replica may take the
//! value for good, and no reader may get it (`replica/mender/deleted_values.rs`).

use super::super::divergence::{
    SETTLED, begin_batch, check_all_have, compact_replica, elect_the_one_behind, replica, roles, until, write,
};
use super::*;
use crate::types::limits::RUN_TARGET_BYTES;

fn check(history: impl AsyncFn(&mut World, [BrokerId; 3])) {
    assert_eq!(finding(history), None);
}

/// The history gets the brokers, the leader first.
fn finding(history: impl AsyncFn(&mut World, [BrokerId; 3])) -> Option<String> {
    let run = async {
        let mut world = World::new(1).await;
        set_policy(&world, "compact").await;
        world.heal().await;
        let roles = roles(&world);
        history(&mut world, roles).await;

        world.heal().await;
        sleep(SETTLED).await;
        check_all_have(&mut world, "gone", None).await;
        for key in ["first", "stays"] {
            check_all_have(&mut world, key, Some("old")).await;
        }
        assert!(!BROKERS.iter().any(|id| readers_wait(&world, *id)), "readers wait for good");
    };
    archives::finding_in(1, run)
}

/// Returns the batch's offset. Compaction will not join two such batches in one run.
pub(super) async fn write_apart(world: &World, keys: &[&str], value: Option<&str>) -> i64 {
    let offset = replica(world, roles(world)[0]).log().end_offset();
    begin_batch(world, keys, value).done().await.expect("acknowledged");
    // This leaves a gap in its run, for which the mender asks every replica.
    for value in ["replaced", "newest"] {
        write(world, &offset.to_string(), Some(value)).await;
    }
    for number in 0..8 {
        write(world, &format!("{offset}-{number}"), Some(&"x".repeat(RUN_TARGET_BYTES / 4))).await;
    }
    offset
}

struct DeletedKey {
    value_offset: i64,
    tombstone_offset: i64,
}

/// The other replicas have removed the key "gone" and its tombstone.
async fn restore(world: &mut World, restored: &[BrokerId]) -> DeletedKey {
    write_apart(world, &["first"], Some("old")).await;
    let value_offset = write_apart(world, &["stays", "gone"], Some("old")).await;
    let tombstone_offset = write_apart(world, &["gone"], None).await;
    sleep(SETTLED).await;
    let backups: Vec<_> = restored.iter().map(|id| (*id, world.machines.lock()[id].copy_of_running())).collect();
    for id in BROKERS {
        compact_replica(&replica(world, id)).await;
    }

    for (id, backup) in backups {
        world.stop(id).await;
        world.machines.lock().insert(id, backup);
        world.heal().await;
    }
    DeletedKey { value_offset, tombstone_offset }
}

/// Returns an offset in the value's run.
async fn restore_with_damaged_tombstone(world: &mut World, restored: &[BrokerId]) -> i64 {
    let DeletedKey { value_offset, tombstone_offset } = restore(world, restored).await;
    for id in restored {
        spoil(world, *id, tombstone_offset);
    }
    value_offset
}

pub(super) fn spoil(world: &World, id: BrokerId, offset: i64) {
    let stored = world.stored(id, 0).expect("a replica");
    let run = stored.runs().into_iter().find(|run| run.last_offset >= offset).expect("a run");
    stored.disk.spoil(stored.local_id, run.base_offset, Fault::BadSector);
}

pub(super) fn find_damage(world: &World, id: BrokerId) {
    values(&replica(world, id), i64::MAX);
}

/// Returns between the patch and the comparison.
async fn lose_tombstone(world: &World, id: BrokerId) {
    find_damage(world, id);
    let deadline = Instant::now() + SETTLED;
    while replica(world, id).damage().lacks_tombstones_below.is_none() {
        assert!(Instant::now() < deadline, "the tombstone is not given up");
        sleep(Duration::from_millis(1)).await;
    }
}

fn readers_wait(world: &World, id: BrokerId) -> bool {
    replica(world, id).checked_end(0..1) == 0
}

fn has_deleted_key(world: &World, id: BrokerId) -> bool {
    Reading::of(&replica(world, id)).expect("a mended log").by_markers.table().contains_key("gone")
}

async fn restart(world: &mut World, id: BrokerId) {
    world.kill(id).await;
    world.start(id).await;
    sleep(SETTLED).await;
}

#[test]
fn a_deleted_value_does_not_stay_in_a_run_that_was_mended_with_it() {
    async fn history(world: &mut World, [_, damaged, restored]: [BrokerId; 3]) {
        let value_offset = restore_with_damaged_tombstone(world, &[restored]).await;
        spoil(world, damaged, value_offset);
        find_damage(world, damaged);
        sleep(SETTLED).await;
        assert!(!has_deleted_key(world, damaged), "the value has spread");
    }

    check(history);
    assert_eq!(OldBug::DeletedValuesStay.put_back(|| finding(history)).as_deref(), Some("1: the value has spread"));
}

#[test]
fn a_deleted_value_does_not_enter_the_intact_runs_of_damaged_replicas() {
    check(async |world, [leader, other, restored]| {
        restore_with_damaged_tombstone(world, &[restored]).await;
        for id in [leader, other] {
            spoil(world, id, 0);
            find_damage(world, id);
        }
        sleep(SETTLED).await;
    });
}

#[test]
fn two_replicas_that_have_lost_a_tombstone_do_not_vouch_for_each_other() {
    check(async |world, [leader, one, other]| {
        restore_with_damaged_tombstone(world, &[one, other]).await;
        lose_tombstone(world, one).await;
        world.quorum.isolate(leader);
        sleep(3 * SETTLED).await;

        for id in [one, other] {
            assert!(has_deleted_key(world, id), "the leader has answered");
            assert!(readers_wait(world, id), "readers get the deleted value");
        }
    });
}

#[test]
fn a_restart_neither_ends_the_wait_for_a_comparison_nor_begins_it_again() {
    check(async |world, [leader, absent, restored]| {
        restore_with_damaged_tombstone(world, &[restored]).await;
        world.stop(absent).await;
        world.quorum.up(absent).await;
        sleep(SETTLED).await;
        lose_tombstone(world, restored).await;
        world.kill(leader).await;
        sleep(SETTLED).await;

        restart(world, restored).await;
        assert!(has_deleted_key(world, restored), "the leader has answered");
        assert!(readers_wait(world, restored), "readers get the deleted value");

        world.start(leader).await;
        sleep(3 * SETTLED).await;
        world.stop(leader).await;
        restart(world, restored).await;
        assert!(replica(world, restored).damage().lacks_tombstones_below.is_some(), "one replica is still to be asked");
        assert!(!has_deleted_key(world, restored), "the deleted value is back");
        assert!(!readers_wait(world, restored), "readers wait again");
        world.quorum.down(absent).await;
    });
}

fn check_finds(bug: OldBug, history: impl AsyncFn(&mut World, [BrokerId; 3])) {
    check(&history);
    // It depends on which answer comes first.
    let found = bug.put_back(|| (0..5).find_map(|_| finding(&history)));
    assert!(found.as_ref().is_some_and(|said| said.contains("replicas differ: gone")), "{found:?}");
}

#[test]
fn a_value_that_came_through_a_third_replica_gets_its_tombstone() {
    check_finds(OldBug::ComparedOnlyValues, async |world, [first, second, restored]| {
        let DeletedKey { value_offset, .. } = restore(world, &[restored]).await;
        spoil(world, second, value_offset);
        world.stop(second).await;
        world.quorum.up(second).await;

        // The only replica with the tombstone fails when it has passed the value on.
        spoil(world, first, value_offset);
        find_damage(world, first);
        until(|| replica(world, first).damage().follows_replicas.contains(&restored)).await;
        world.quorum.isolate(restored);
        world.kill(restored).await;
        world.quorum.down(second).await;
        world.start(second).await;
        sleep(SETTLED).await;
        find_damage(world, second);
        sleep(3 * SETTLED).await;

        assert!(has_deleted_key(world, second), "the value has not come without its tombstone");
        assert!(readers_wait(world, second), "readers get the deleted value");
    });
}

#[test]
fn a_refill_keeps_no_value_whose_tombstone_its_source_has_lost() {
    check_finds(OldBug::UncomparedRefill, async |world, all @ [refilled, restored, behind]| {
        let DeletedKey { tombstone_offset, .. } = restore(world, &[restored]).await;
        world.stop(behind).await;
        world.quorum.up(behind).await;
        write(world, "lost", Some("in the rewind")).await;
        elect_the_one_behind(world, all).await;
        world.start(restored).await;
        world.quorum.up(refilled).await;
        sleep(SETTLED).await;
        world.stop(behind).await;
        world.start(behind).await;
        sleep(SETTLED).await;
        assert_eq!(roles(world)[0], restored);

        spoil(world, restored, tombstone_offset);
        world.quorum.down(refilled).await;
        world.start(refilled).await;
        sleep(3 * SETTLED).await;
    });
}

#[test]
fn live_values_stay_readable_if_no_replica_knows_of_the_deletion_any_more() {
    check(async |world, [leader, other, restored]| {
        let value_offset = restore_with_damaged_tombstone(world, &[restored]).await;
        for id in [leader, other] {
            spoil(world, id, value_offset);
            find_damage(world, id);
        }
        sleep(3 * SETTLED).await;
        world.heal().await;

        // Nothing tells it from its neighbour "stays". The log advises to delete it again.
        check_all_have(world, "gone", Some("old")).await;
        write(world, "gone", None).await;
    });
}
