//! A repair gives a record up while broker 3 is away with its last copy. When that broker is a replica again, all replicas
//! must get the record (`replica/mender/newcomers.rs`). Also, no false stand-in may stay in such a hole.

use super::divergence::{SETTLED, check_all_have, replica, roles, write};
use super::truncations::write_alone;
use super::*;
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::{TimestampType, empty_batch, stamp};
use crate::sim::memory_store::Fault;
use crate::store::{LogStore, NewRun, Replacement};

const AWAY: BrokerId = 3;
const LOST_OFFSET: i64 = 1;

fn check(history: impl AsyncFn(&mut World)) {
    let run = async {
        let mut world = World::new(1).await;
        world.heal().await;
        write(&world, "first", Some("value")).await;
        write(&world, "lost", Some("value")).await;
        // The next record has another leader epoch.
        world.stop(roles(&world)[0]).await;
        world.heal().await;
        write(&world, "later", Some("value")).await;
        sleep(SETTLED).await;
        world.stop(AWAY).await;
        world.seen.lock().is_unclean = true;

        history(&mut world).await;
        assert!(!values(&replica(&world, 2), i64::MAX).contains_key(&LOST_OFFSET), "nothing is given up");

        world.begin_reassignment(&BROKERS).await;
        world.start(AWAY).await;
        sleep(3 * SETTLED).await;
        check_all_have(&mut world, "lost", Some("value")).await;
    };
    assert_eq!(archives::finding_in(1, run), None);
}

/// Brokers 1 and 2 have the same damage, and only the first one is repaired.
async fn follow_repair(world: &mut World) {
    world.reassign_to(&[1, 2]).await;
    for id in [1, 2] {
        let stored = world.stored(id, 0).expect("a replica");
        stored.disk.spoil(stored.local_id, LOST_OFFSET, Fault::BadSector);
    }
    world.check();
    sleep(SETTLED).await;

    world.stop(1).await;
    world.repair(1).await;
    world.start(1).await;
    sleep(SETTLED).await;
    world.check();
    sleep(SETTLED).await;
    assert!(world.stored(2, 0).expect("a replica").disk.broken().is_empty(), "it does not follow the repair");
}

/// Broker 2 copies the repaired log to new disks.
async fn copy_hole(world: &mut World) {
    follow_repair(world).await;
    world.stop(2).await;
    world.machines.lock().get_mut(&2).expect("a machine").empty(&mut Random::new(2));
    world.start(2).await;
    sleep(SETTLED).await;
    assert_eq!(replica(world, 2).leadership().in_sync, 2);
}

#[test]
fn a_copied_hole_is_filled_although_a_later_epoch_follows_it() {
    check(copy_hole);
}

#[test]
fn a_damaged_replica_that_has_followed_a_repair_gets_its_record_too() {
    check(follow_repair);
}

fn stored_bytes(replica: &Partition) -> Vec<u8> {
    let end_offset = replica.log().end_offset();
    let range = ReadRange { from_offset: 0, end_offset, max_bytes: 1 << 20, at_least_one: true, most_bytes: 1 << 20 };
    now(replica.log().read(&range)).expect("records").pieces.concat()
}

/// Makes the log one run, with a stand-in in the place of the lost record. Returns the size of that run.
async fn put_stand_in(world: &World, id: BrokerId, stand_in: &[u8]) -> usize {
    let bytes = stored_bytes(&replica(world, id));
    let mut batches: Vec<&[u8]> = Batches::new(&bytes).flatten().map(|batch| batch.bytes).collect();
    batches[LOST_OFFSET as usize] = stand_in;
    let last_offset = batches.len() as i64 - 1;
    let run = NewRun { base_offset: 0, last_offset, max_timestamp_ms: 1, batches: batches.concat().into() };
    let size_bytes = run.batches.len();

    let stored = world.stored(id, 0).expect("a replica");
    let replacement =
        Replacement { local_id: stored.local_id, replaced: stored.runs(), runs: vec![run], state: Vec::new() };
    assert_eq!(stored.disk.replace(replacement).await, Ok(true));
    size_bytes
}

/// A truncation has opened the transaction again. The search for false stand-ins had to leave the damaged run out.
#[tokio::test(start_paused = true)]
async fn a_false_commit_marker_does_not_stay_in_a_run_that_was_damaged() {
    let mut world = World::new(1).await;
    world.heal().await;
    let [leader, other, damaged] = roles(&world);
    write_alone(&replica(&world, leader), BatchBuilder::default().producer(7, 0, 0).transactional(true)).await;
    for key in ["lost", "later"] {
        write(&world, key, Some("value")).await;
    }
    sleep(SETTLED).await;

    let epoch = replica(&world, leader).leadership().leader_epoch;
    for id in [leader, other] {
        put_stand_in(&world, id, &empty_batch(LOST_OFFSET, LOST_OFFSET, epoch)).await;
    }
    let commit = EndMarker { producer_id: 7, producer_epoch: 0, coordinator_epoch: 0, committed: true };
    let mut marker = commit.encode(NO_TIMESTAMP).expect("a marker");
    stamp(&mut marker, LOST_OFFSET, epoch, TimestampType::CreateTime, NO_TIMESTAMP).expect("a batch");
    let size_bytes = put_stand_in(&world, damaged, &marker).await;
    let stored = world.stored(damaged, 0).expect("a replica");
    stored.disk.spoil(stored.local_id, 0, Fault::Byte(size_bytes - 1));

    world.check();
    sleep(SETTLED).await;
    let mended = stored_bytes(&replica(&world, damaged));
    assert!(Batches::new(&mended).flatten().all(|batch| EndMarker::parse(&batch).is_none()), "the marker stays");
}
