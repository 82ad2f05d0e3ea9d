//! A machine goes back to a snapshot with its memory: it has the same epochs, but a shorter log.

use super::divergence::{
    SETTLED, begin_batch, begin_write, check, check_all_have, compact_replica, is_eligible, replica, roles, state,
    until, write,
};
use super::*;
use crate::cluster::decide::losses::is_counted_on;
use crate::cluster::metadata::record::Record;
use crate::cluster::{Decision, PartitionState};
use crate::log::append::TransactionEnd;
use crate::protocol::end_marker::EndMarker;
use crate::replica::followers::FollowerFetch;

/// The end of the log at the snapshot.
const SNAPSHOT_END: i64 = 1;

async fn write_after_snapshot(world: &World) {
    for _ in 0..8 {
        write(world, "later", Some("acknowledged")).await;
    }
    sleep(SETTLED).await;
}

/// Followers take it for the end of their connections.
fn break_connections(world: &World, leader: BrokerId) {
    world.processes.lock()[&leader].resets.fetch_add(1, Ordering::Relaxed);
}

/// Puts back what the leader knows of its followers.
pub(super) fn forget_fetches_after(world: &World, fetch_offset: i64) {
    let [leader, followers @ ..] = roles(world);
    for id in followers {
        let broker_epoch = world.newest_image().expect("metadata").broker(id).expect("a broker").epoch;
        let fetch = FollowerFetch {
            replica: id,
            broker_epoch,
            leader_epoch: -1,
            fetch_offset,
            last_fetched_epoch: -1,
            log_start_offset: 0,
        };
        replica(world, leader).locate(&fetch).expect("a follower");
    }
}

/// It takes so many new records before a follower is back.
fn put_leader_back(world: &World, new_records: usize) -> BrokerId {
    let [leader, ..] = roles(world);
    let partition = replica(world, leader);
    break_connections(world, leader);

    let truncated = partition.log().truncate(SNAPSHOT_END);
    world.settle();
    now(truncated).expect("truncated");
    forget_fetches_after(world, SNAPSHOT_END);

    (0..new_records).for_each(|_| drop(begin_write(world, "later", Some("failed"))));
    world.settle();
    leader
}

#[test]
fn a_leader_that_went_back_gives_way_however_much_it_has_written_since() {
    for new_records in [3, 8, 12] {
        check(OldBug::EpochsProveEquality, "replicas differ", async |world| {
            write_after_snapshot(world).await;
            put_leader_back(world, new_records);
            sleep(SETTLED).await;

            check_all_have(world, "later", Some("acknowledged")).await;
            check_equal(world);
        });
    }
}

/// More markers than a comparison steps over.
fn begin_markers(world: &World, committed: bool) {
    for producer_id in 0..20 {
        let marker = EndMarker { producer_id, producer_epoch: 0, coordinator_epoch: 0, committed };
        let end = TransactionEnd { marker, version_2: false, repeated_by: None, is_manual: false };
        drop(replica(world, roles(world)[0]).append_marker(end, Acks::All, SystemClock.wall_ms()).expect("appended"));
    }
    world.settle();
}

#[test]
fn a_fork_is_noticed_behind_markers() {
    check(OldBug::EpochsProveEquality, "consumers see another record", async |world| {
        write_after_snapshot(world).await;
        begin_markers(world, true);
        sleep(SETTLED).await;
        put_leader_back(world, 8);
        begin_markers(world, false);
        sleep(SETTLED).await;

        check_all_have(world, "later", Some("acknowledged")).await;
        check_equal(world);
    });
}

#[test]
fn a_fork_is_noticed_in_compacted_batches() {
    check(OldBug::EpochsProveEquality, "replicas differ", async |world| {
        begin_batch(world, &["later"; 8], Some("acknowledged")).done().await.expect("acknowledged");
        sleep(SETTLED).await;
        let [leader, followers @ ..] = roles(world);
        for id in followers {
            compact_replica(&replica(world, id)).await;
        }

        let before = replica(world, leader).leadership();
        break_connections(world, leader);
        sleep(SETTLED).await;
        assert_eq!(replica(world, leader).leadership(), before, "compaction alone looks like a fork");

        put_leader_back(world, 8);
        sleep(SETTLED).await;
        check_all_have(world, "later", Some("acknowledged")).await;
    });
}

#[test]
fn a_leader_that_went_back_drops_its_new_records_after_a_failover() {
    check(OldBug::EpochsProveEquality, "replicas differ", async |world| {
        write_after_snapshot(world).await;
        world.quorum.isolate(roles(world)[0]);
        let leader = put_leader_back(world, 8);
        world.kill(leader).await;
        sleep(SETTLED).await;

        check_all_have(world, "later", Some("acknowledged")).await;
        check_equal(world);
    });
}

#[test]
fn a_fork_is_noticed_if_a_new_epoch_begins_before_the_followers_are_back() {
    for next_leader in 0..2 {
        check(OldBug::EpochsProveEquality, "replicas differ", async |world| {
            write_after_snapshot(world).await;
            let ids = roles(world);
            let id = replica(world, ids[0]).id();
            put_leader_back(world, 8);
            // The quorum still reaches it.
            let unreachable = world.processes.lock().remove(&ids[0]).expect("a process");

            let elect = move |image: &MetadataImage| {
                let before = image.partition(&id).expect("a partition");
                let state = PartitionState {
                    leader: ids[next_leader],
                    leader_epoch: before.leader_epoch + 1,
                    partition_epoch: before.partition_epoch + 1,
                    ..before.clone()
                };
                Decision {
                    records: vec![Record::PartitionChanged { topic_id: id.topic_id, partition: 0, state }],
                    reply: (),
                }
            };
            world.quorum.leader().await.propose(elect).await.expect("elected");
            sleep(Duration::from_millis(200)).await;
            world.processes.lock().insert(ids[0], unreachable);
            sleep(SETTLED).await;

            check_all_have(world, "later", Some("acknowledged")).await;
            check_equal(world);
        });
    }
}

#[test]
fn a_follower_that_went_back_leaves_the_isr_until_it_has_caught_up() {
    check(OldBug::EpochsProveEquality, "it has stayed", async |world| {
        write_after_snapshot(world).await;
        let [leader, follower, _] = roles(world);
        let partition_epoch = replica(world, leader).leadership().partition_epoch;

        replica(world, follower).log().truncate(SNAPSHOT_END).await.expect("truncated");
        break_connections(world, leader);
        sleep(SETTLED).await;

        assert_ne!(replica(world, leader).leadership().partition_epoch, partition_epoch, "it has stayed in the ISR");
        check_all_have(world, "later", Some("acknowledged")).await;
    });
}

#[test]
fn an_eligible_replica_that_went_back_cannot_be_elected_until_it_has_caught_up() {
    check(OldBug::EpochsProveEquality, "it has stayed", async |world| {
        write_after_snapshot(world).await;
        let [leader, follower, _] = roles(world);
        break_connections(world, leader);
        drop(begin_write(world, "other", Some("failed")));
        // The quorum still reaches it.
        let unreachable = world.processes.lock().remove(&leader).expect("a process");
        until(|| is_eligible(&state(world), follower)).await;

        replica(world, follower).log().truncate(SNAPSHOT_END).await.expect("truncated");
        world.processes.lock().insert(leader, unreachable);
        let has_left = timeout(SETTLED, until(|| !is_counted_on(&state(world), follower))).await.is_ok();

        assert!(has_left, "it has stayed eligible: {:?}", state(world));
        check_all_have(world, "later", Some("acknowledged")).await;
    });
}

#[test]
fn a_follower_that_went_back_and_is_elected_at_once_makes_nobody_truncate() {
    check(OldBug::EpochsProveEquality, "replicas differ", async |world| {
        write_after_snapshot(world).await;
        let [leader, ..] = roles(world);
        let image = world.newest_image().expect("metadata");
        let state = image.partition(&replica(world, leader).id()).expect("a partition");
        let next = state.replicas.iter().copied().find(|id| *id != leader).expect("a follower");

        world.kill(leader).await;
        let truncated = replica(world, next).log().truncate(SNAPSHOT_END);
        world.settle();
        now(truncated).expect("truncated");
        sleep(SETTLED).await;

        check_all_have(world, "later", Some("acknowledged")).await;
    });
}

fn check_equal(world: &World) {
    let [first, others @ ..] = BROKERS.map(|id| {
        let partition = replica(world, id);
        let end_offset = partition.log().end_offset();
        let range =
            ReadRange { from_offset: 0, end_offset, max_bytes: 1 << 30, at_least_one: true, most_bytes: 1 << 30 };
        now(partition.log().read(&range)).expect("records").pieces.concat()
    });
    for other in others {
        assert_eq!(first, other, "replicas differ");
    }
}
