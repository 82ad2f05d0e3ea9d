//! A repair gives up records of a compacted topic while broker 3 is away with their last copy. Their hole looks like a
//! gap of compaction. All replicas must get them when that broker is back, and no deleted key may return with them.

use super::super::divergence::{
    SETTLED, check_all_have, compact_replica, replica, set_outdated_replica_policy, until, write,
};
use super::deleted_keys::{find_damage, spoil, write_apart};
use super::*;
use crate::replica::rows;

const AWAY: BrokerId = 3;

fn check(history: impl AsyncFn(&mut World)) {
    check_ends_with(Some("value"), history);
}

/// `lost`: the value of the given-up key on all replicas.
fn check_ends_with(lost: Option<&str>, history: impl AsyncFn(&mut World)) {
    let run = async {
        let mut world = World::new(1).await;
        set_policy(&world, "compact").await;
        world.heal().await;
        history(&mut world).await;

        world.heal().await;
        sleep(3 * SETTLED).await;
        check_all_have(&mut world, "lost", lost).await;
        check_all_have(&mut world, "gone", None).await;
        for id in BROKERS {
            assert!(replica(&world, id).damage().lacks_tombstones_below.is_none(), "{id} never ends its comparison");
        }
    };
    assert_eq!(archives::finding_in(1, run), None);
}

fn has_key(world: &World, id: BrokerId, key: &str) -> bool {
    Reading::of(&replica(world, id)).expect("an intact log").by_markers.table().contains_key(key)
}

/// Brokers 1 and 2 have the same damage, and only the first one is repaired.
async fn give_up(world: &mut World, offsets: &[i64]) {
    sleep(SETTLED).await;
    world.stop(AWAY).await;
    world.seen.lock().is_unclean = true;
    world.reassign_to(&[1, 2]).await;
    for id in [1, 2] {
        offsets.iter().for_each(|offset| spoil(world, id, *offset));
        find_damage(world, id);
    }
    sleep(SETTLED).await;

    world.stop(1).await;
    world.repair(1).await;
    world.start(1).await;
    for _ in offsets {
        sleep(SETTLED).await;
        find_damage(world, 2);
    }
    sleep(SETTLED).await;
    assert!(!has_key(world, 1, "lost") && !has_key(world, 2, "lost"), "nothing is given up");
}

async fn bring_back(world: &mut World) {
    world.begin_reassignment(&BROKERS).await;
    world.start(AWAY).await;
}

/// The hole has a value whose tombstone only broker 3 still has.
async fn lose_values(world: &mut World) {
    write_apart(world, &["first"], Some("value")).await;
    let offset = write_apart(world, &["lost", "gone"], Some("value")).await;
    write_apart(world, &["gone"], None).await;
    give_up(world, &[offset]).await;
    for id in [1, 2] {
        compact_replica(&replica(world, id)).await;
    }
}

#[test]
fn a_value_comes_back_without_the_deleted_one_beside_it() {
    check(async |world| {
        lose_values(world).await;
        bring_back(world).await;
    });
}

#[test]
fn a_copy_of_the_hole_gets_the_value_too() {
    check(async |world| {
        lose_values(world).await;
        for id in [2, 1] {
            world.stop(id).await;
            world.machines.lock().get_mut(&id).expect("a machine").empty(&mut Random::new(2));
            world.start(id).await;
            sleep(SETTLED).await;
            assert_eq!(replica(world, id).leadership().in_sync, 2);
        }
        bring_back(world).await;
    });
}

#[test]
fn a_key_whose_tombstone_was_given_up_is_deleted_again() {
    check(async |world| {
        write_apart(world, &["gone"], Some("value")).await;
        let offsets = [write_apart(world, &["gone"], None).await, write_apart(world, &["lost"], Some("value")).await];
        sleep(SETTLED).await;
        compact_replica(&replica(world, AWAY)).await;
        give_up(world, &offsets).await;
        assert!(has_key(world, 1, "gone"), "the tombstone is not lost");
        bring_back(world).await;
    });
}

#[test]
fn no_deleted_key_stays_if_the_newcomer_leaves_before_its_tombstones_have_followed() {
    check(async |world| {
        lose_values(world).await;
        bring_back(world).await;
        until(|| has_key(world, 1, "lost") || has_key(world, 2, "lost")).await;
        // If both had the deleted value, neither could show that to the other.
        assert!(!has_key(world, 1, "gone") && !has_key(world, 2, "gone"), "a value has come before its tombstone");
        world.stop(AWAY).await;
        world.reassign_to(&[1, 2]).await;
        sleep(3 * SETTLED).await;
        assert!(!has_key(world, 1, "gone") && !has_key(world, 2, "gone"), "a deleted key is back");
        bring_back(world).await;
    });
}

#[test]
fn a_returned_value_stays_beside_a_copy_of_the_hole_that_has_no_note() {
    let run = async {
        let mut world = World::new(1).await;
        set_policy(&world, "compact").await;
        world.heal().await;
        lose_values(&mut world).await;

        // As if it had copied the hole with 0.2.0.
        world.stop(2).await;
        world.delete_row(2, rows::GIVEN_UP);
        world.start(2).await;
        sleep(SETTLED).await;
        assert!(!replica(&world, 2).has_holes_to_announce());

        bring_back(&mut world).await;
        sleep(3 * SETTLED).await;
        assert!(has_key(&world, 1, "lost") && !has_key(&world, 1, "gone"));
    };
    assert_eq!(archives::finding_in(1, run), None);
}

/// Broker 3 has the last copy, but has lost a tombstone. So it waits for a person.
async fn bring_back_damaged(world: &mut World) {
    write_apart(world, &["first"], Some("value")).await;
    let offset = write_apart(world, &["lost"], Some("value")).await;
    write(world, "gone", Some("value")).await;
    let tombstone_offset = write_apart(world, &["gone"], None).await;
    give_up(world, &[offset]).await;
    for id in [1, 2] {
        compact_replica(&replica(world, id)).await;
    }

    spoil(world, AWAY, tombstone_offset);
    bring_back(world).await;
    sleep(3 * SETTLED).await;
    assert!(has_key(world, AWAY, "lost") && !has_key(world, 1, "lost"), "nobody has decided");
}

/// Its own damage makes it drop the values that the others have compacted away.
#[test]
fn a_damaged_replica_keeps_the_last_copy_when_it_compares_itself() {
    check(async |world| {
        bring_back_damaged(world).await;
        set_outdated_replica_policy(world, "copy").await;
    });
}

#[test]
fn a_person_can_give_up_the_last_copy_on_a_damaged_replica() {
    check_ends_with(None, async |world| {
        bring_back_damaged(world).await;
        set_outdated_replica_policy(world, "ignore").await;
    });
}
