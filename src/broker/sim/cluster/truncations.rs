//! Unusual truncations: below the high watermark after several unclean elections, and of a log without leader epochs.

use super::divergence::{
    SETTLED, begin_write, check, check_all_have, is_eligible, replica, roles, state, until, write,
};
use super::*;
use crate::cluster::PartitionState;
use crate::cluster::decide::brokers::fence;
use crate::cluster::decide::elections::elect_unclean;
use crate::cluster::decide::log_ends::LogEnds;
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::record_batch::empty_batch;
use crate::replica::rows;
use crate::sim::memory_store::Fault;
use crate::store::{
    Durability, LocalId, LogStore, NewRun, ReadRequest, Replacement, RunInfo, StateKind, StateRow, Write,
};

/// In a batch's header. Its checksum does not cover them.
const LEADER_EPOCH_BYTES: std::ops::Range<usize> = 12..16;

/// Afterwards only this broker runs.
pub(super) async fn elect_alone(world: &mut World, elected: BrokerId) {
    for id in BROKERS {
        world.kill(id).await;
    }
    let voters = BROKERS.into_iter().filter(|id| *id != elected);
    for id in voters.clone() {
        world.quorum.up(id).await;
    }
    world.start(elected).await;
    sleep(SETTLED).await;

    for id in voters.clone() {
        // The quorum's leader does not expect that its own broker is missing.
        let fence = move |image: &MetadataImage| fence(image, id, image.broker(id).expect("a broker").epoch);
        world.quorum.leader().await.propose(fence).await.expect("fenced");
    }

    world.note(format!("a person elects {elected}"));
    let elect = |image: &MetadataImage| elect_unclean(image, &LogEnds::default(), |_| true, usize::MAX);
    world.quorum.leader().await.propose(elect).await.expect("elected");
    sleep(SETTLED).await;
    assert_eq!(replica(world, elected).leadership().leader, elected);

    for id in voters {
        world.quorum.down(id).await;
    }
}

pub(super) async fn write_alone(leader: &Partition, mut builder: BatchBuilder) {
    builder.add(1, Some(b"key"), Some(b"value"), &[]);
    append_alone(leader, builder).await;
}

async fn append_alone(leader: &Partition, builder: BatchBuilder) {
    append_as(AppendOrigin::Coordinator, leader, builder).await;
}

async fn append_as(origin: AppendOrigin, leader: &Partition, builder: BatchBuilder) {
    let batch = builder.build().expect("a batch");
    let info = BatchInfo::new(0, &BatchView::parse(&batch).expect("a batch").header, None);

    let appended = leader.append(batch, &[info], origin, Acks::Leader, -1, None);
    appended.expect("appended").1.done().await.expect("written");
}

/// Each log has an epoch that the other one lacks, so the leader's first answer names too late an offset.
#[test]
fn a_follower_never_opens_a_transaction_that_only_its_leader_has() {
    check(OldBug::TruncatedInRounds, "a transaction without records", async |world| {
        let [first, _, second] = roles(world);
        world.seen.lock().is_unclean = true;
        world.stop(second).await;
        world.quorum.up(second).await;
        for _ in 0..3 {
            write(world, "key", Some("lost")).await;
        }
        world.quorum.down(second).await;

        elect_alone(world, second).await;
        write_alone(&replica(world, second), BatchBuilder::default().producer(7, 0, 0).transactional(true)).await;
        elect_alone(world, first).await;
        write_alone(&replica(world, first), BatchBuilder::default()).await;
        elect_alone(world, second).await;

        world.start(first).await;
        let returned = || world.processes.lock()[&first].replicas.partition(world.topic_id, 0);
        until(|| returned().is_some_and(|partition| partition.log().truncations() > 0)).await;

        // It could be elected at this moment.
        let log = Arc::clone(replica(world, first).log());
        let open = log.producers_in_transaction().expect("rows");
        // Its next fetch can fall into the same millisecond.
        let has_copied_record = log.next_offset() == 2;
        assert_eq!(open.len(), usize::from(has_copied_record), "a transaction without records: {open:?}");
        assert!(has_copied_record || log.end_offset() == 1);

        world.heal().await;
        assert_eq!(log.producers_in_transaction().expect("rows").len(), 1);
    });
}

/// As a stopped broker's log of Kafka's old message formats.
fn remove_epochs(world: &World, id: BrokerId) {
    let stored = world.stored(id, 0).expect("a replica");
    for run in stored.runs() {
        let (local_id, from_offset, end_offset) = (stored.local_id, run.base_offset, run.last_offset + 1);
        let request = ReadRequest { local_id, from_offset, end_offset, max_bytes: 1, most_bytes: usize::MAX };
        let bytes = now(stored.disk.read(request)).expect("a run")[0].pieces.concat();
        let batches = Batches::new(&bytes).flat_map(|batch| {
            let mut bytes = batch.expect("a batch").bytes.to_vec();
            bytes[LEADER_EPOCH_BYTES].copy_from_slice(&(-1_i32).to_be_bytes());
            bytes
        });

        let RunInfo { base_offset, last_offset, max_timestamp_ms, .. } = run;
        let runs = vec![NewRun { base_offset, last_offset, max_timestamp_ms, batches: batches.collect() }];
        let replaced = stored.disk.replace(Replacement { local_id, replaced: vec![run], runs, state: Vec::new() });
        stored.disk.settle();
        now(replaced).expect("replaced");
    }

    let rows = stored.disk.state(stored.local_id, StateKind::LeaderEpoch).expect("rows");
    let state = rows.into_iter().map(|(key, _)| StateRow { kind: StateKind::LeaderEpoch, key, value: None }).collect();

    write_stored(world, id, |local_id| Write::State { local_id, state });
}

/// Changes the log of a stopped broker.
fn write_stored(world: &World, id: BrokerId, write: impl FnOnce(LocalId) -> Write) {
    let stored = world.stored(id, 0).expect("a replica");
    stored.disk.submit(write(stored.local_id), Durability::Synced, Box::new(|_| {})).expect("accepted");
    stored.disk.settle();
}

/// As at the swap, all brokers start together.
pub(super) async fn remove_all_epochs(world: &mut World) {
    world.heal().await;
    for id in BROKERS {
        world.kill(id).await;
        remove_epochs(world, id);
    }
    world.heal().await;
}

#[test]
fn a_log_without_epochs_drops_its_failed_writes() {
    for (failed_count, later_count) in [(2, 5), (30, 2)] {
        let found = archives::finding_in(1, async {
            let mut world = World::new(1).await;
            world.heal().await;
            write(&world, "key", Some("acknowledged")).await;

            let [old_leader, ..] = roles(&world);
            world.quorum.isolate(old_leader);
            (0..failed_count).for_each(|_| drop(begin_write(&world, "key", Some("failed"))));
            world.kill(old_leader).await;
            remove_epochs(&world, old_leader);
            sleep(SETTLED).await;
            for number in 0..later_count {
                write(&world, &number.to_string(), Some("later")).await;
            }

            check_all_have(&mut world, "key", Some("acknowledged")).await;
            check_all_have(&mut world, "0", Some("later")).await;
        });
        assert_eq!(found, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_without_epochs_keeps_acknowledged_records_above_its_high_watermark() {
    let mut world = World::new(1).await;
    world.heal().await;
    write(&world, "key", Some("acknowledged")).await;

    // A follower stores the high watermark only with its next append.
    let [.., follower] = roles(&world);
    world.kill(follower).await;
    remove_epochs(&world, follower);

    check_all_have(&mut world, "key", Some("acknowledged")).await;
    assert_eq!(replica(&world, follower).log().truncations(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_log_without_epochs_drops_committed_records_after_an_unclean_election() {
    let mut world = World::new(1).await;
    world.heal().await;
    write(&world, "key", Some("common")).await;

    let [first, second, behind] = roles(&world);
    world.seen.lock().is_unclean = true;
    world.stop(behind).await;
    world.quorum.up(behind).await;
    for _ in 0..3 {
        write(&world, "key", Some("lost")).await;
    }
    sleep(SETTLED).await;
    for id in [second, first] {
        world.stop(id).await;
        remove_epochs(&world, id);
    }
    world.quorum.down(behind).await;

    elect_alone(&mut world, behind).await;
    for _ in 0..5 {
        let mut builder = BatchBuilder::default();
        builder.add(1, Some(b"later"), Some(b"kept"), &[]);
        append_alone(&replica(&world, behind), builder).await;
    }

    check_all_have(&mut world, "key", Some("common")).await;
}

/// The leader stops last, and starts first with only its first record. Returns the followers, which are stopped.
async fn shorten_leader_without_epochs(world: &mut World) -> [BrokerId; 2] {
    world.heal().await;
    write(world, "key", Some("older")).await;
    write(world, "key", Some("acknowledged")).await;
    remove_all_epochs(world).await;

    let [leader, followers @ ..] = roles(world);
    for id in followers {
        world.stop(id).await;
        world.quorum.up(id).await;
        sleep(SETTLED).await;
    }
    replica(world, leader).log().truncate(1).await.expect("truncated");
    world.kill(leader).await;
    world.start(leader).await;
    sleep(SETTLED).await;
    followers
}

#[test]
fn a_leader_without_epochs_that_has_lost_its_tail_gives_way() {
    let found = archives::finding_in(1, async {
        let mut world = World::new(1).await;
        for id in shorten_leader_without_epochs(&mut world).await {
            world.quorum.down(id).await;
            world.start(id).await;
        }
        check_all_have(&mut world, "key", Some("acknowledged")).await;
    });
    assert_eq!(found, None);
}

/// As at a swap, if the last segment of one replica is missing.
#[test]
fn logs_without_epochs_that_start_together_keep_what_one_of_them_lacks() {
    for short_id in BROKERS {
        let found = archives::finding_in(1, async {
            let mut world = World::new(1).await;
            world.heal().await;
            write(&world, "key", Some("older")).await;
            write(&world, "key", Some("acknowledged")).await;

            for id in BROKERS {
                world.kill(id).await;
                remove_epochs(&world, id);
                let end_offset = if id == short_id { 1 } else { 2 };
                let state = vec![rows::row(rows::HIGH_WATERMARK, Some(end_offset))];
                write_stored(&world, id, |local_id| Write::Truncate { local_id, end_offset, state });
            }
            check_all_have(&mut world, "key", Some("acknowledged")).await;
        });
        assert_eq!(found, None, "{short_id} is short");
    }
}

/// As a log with epochs does, after the leader has acknowledged other records at these offsets.
#[test]
fn a_longer_log_without_epochs_follows_a_leader_that_does_not_give_way() {
    let found = archives::finding_in(1, async {
        let mut world = World::new(1).await;
        world.seen.lock().is_unclean = true;
        let followers = shorten_leader_without_epochs(&mut world).await;
        let mut builder = BatchBuilder::default();
        builder.add(1, Some(b"key"), Some(b"value"), &[]);
        append_as(AppendOrigin::Client, &replica(&world, roles(&world)[0]), builder).await;

        for id in followers {
            world.quorum.down(id).await;
            world.start(id).await;
        }
        check_all_have(&mut world, "key", Some("value")).await;
    });
    assert_eq!(found, None);
}

#[test]
fn logs_without_epochs_keep_what_one_of_them_cannot_read() {
    for damaged_id in BROKERS {
        let found = archives::finding_in(1, async {
            let mut world = World::new(1).await;
            world.heal().await;
            write(&world, "key", Some("acknowledged")).await;

            // As at the swap, all brokers start together, and the followers' high watermarks are old.
            for id in BROKERS {
                world.kill(id).await;
                remove_epochs(&world, id);
            }
            let damaged = world.stored(damaged_id, 0).expect("a replica");
            damaged.disk.spoil(damaged.local_id, 0, Fault::BadSector);

            for id in BROKERS {
                world.start(id).await;
            }
            sleep(SETTLED).await;
            for id in BROKERS.into_iter().filter(|id| *id != damaged_id) {
                assert_eq!(replica(&world, id).log().truncations(), 0, "{id} has dropped an intact copy");
            }

            // A damaged leader cannot tell their copies from failed writes.
            if roles(&world)[0] != damaged_id {
                check_all_have(&mut world, "key", Some("acknowledged")).await;
            }
        });
        assert_eq!(found, None, "damage on {damaged_id}");
    }
}

/// After a rewind, the leader's high watermark does not show that its records are those of this log.
#[test]
fn a_follower_without_epochs_is_mended_after_an_unclean_election() {
    let found = archives::finding_in(1, async {
        let mut world = World::new(1).await;
        world.heal().await;
        write(&world, "key", Some("acknowledged")).await;
        remove_all_epochs(&mut world).await;

        let [_, damaged, elected] = roles(&world);
        world.seen.lock().is_unclean = true;
        world.stop(elected).await;
        world.quorum.up(elected).await;
        sleep(SETTLED).await;
        write(&world, "other", Some("lost")).await;
        world.quorum.down(elected).await;
        elect_alone(&mut world, elected).await;
        world.heal().await;

        let stored = world.stored(damaged, 0).expect("a replica");
        stored.disk.spoil(stored.local_id, 0, Fault::BadSector);
        values(&replica(&world, damaged), i64::MAX);
        sleep(SETTLED).await;
        check_all_have(&mut world, "key", Some("acknowledged")).await;
    });
    assert_eq!(found, None);
}

/// A leader of 0.2.0 can send such a batch for a gap at the start of a compacted log. Returns the follower, which
/// truncates its whole log after the next election.
async fn give_follower_wrong_epoch(world: &mut World) -> BrokerId {
    write(world, "key", Some("newer")).await;
    let [first_leader, ..] = roles(world);
    world.stop(first_leader).await;
    world.heal().await;

    // The last of the replicas is elected last.
    let before = state(world);
    let follower = *before.replicas.iter().rfind(|one| **one != before.leader).expect("a follower");
    let copy = replica(world, follower);
    copy.log().truncate(0).await.expect("truncated");
    let gap = empty_batch(0, 0, before.leader_epoch);
    copy.append_replicated(&gap, before.leader_epoch).expect("queued").done().await.expect("written");

    world.stop(follower).await;
    world.start(follower).await;
    until(|| state(world).isr.contains(&follower) && replica(world, follower).high_watermark() == 2).await;
    follower
}

/// As this broker knows it.
async fn state_at_truncation(process: Arc<Process>, id: TopicIdPartition) -> PartitionState {
    let copy = || process.replicas.partition(id.topic_id, id.partition);
    until(|| copy().is_some_and(|copy| copy.log().truncations() > 0)).await;
    process.cluster.image().partition(&id).expect("a partition").clone()
}

#[test]
fn a_follower_with_a_wrong_epoch_leaves_the_isr_before_it_truncates() {
    check(OldBug::TruncatedInIsr, "is in the ISR without its records", async |world| {
        let follower = give_follower_wrong_epoch(world).await;
        let [leader, ..] = roles(world);

        let process = Arc::clone(&world.processes.lock()[&follower]);
        let truncation = state_at_truncation(process, replica(world, follower).id());
        let (state, ()) = tokio::join!(truncation, world.stop(leader));
        assert!(!state.isr.contains(&follower), "{follower} is in the ISR without its records");
        check_all_have(world, "key", Some("newer")).await;
    });
}

async fn let_eligible_replica_truncate(world: &mut World, leader_knows_commits: bool) {
    let follower = give_follower_wrong_epoch(world).await;
    let [leader, ..] = roles(world);
    let other = BROKERS.into_iter().find(|id| ![leader, follower].contains(id)).expect("a third broker");
    for id in [other, follower] {
        world.stop(id).await;
        world.quorum.up(id).await;
        sleep(SETTLED).await;
    }

    // At most the leader knows after its restart what is committed.
    replica(world, leader).store_high_watermark();
    sleep(SETTLED).await;
    world.stop(leader).await;
    if !leader_knows_commits {
        let state = vec![rows::row(rows::HIGH_WATERMARK, Some(0))];
        write_stored(world, leader, |local_id| Write::State { local_id, state });
    }
    world.start(leader).await;
    sleep(SETTLED).await;
    assert!(is_eligible(&state(world), follower) && state(world).leader == leader);
    assert_eq!(replica(world, leader).high_watermark() > 0, leader_knows_commits);

    world.quorum.down(follower).await;
    world.start(follower).await;
    let process = Arc::clone(&world.processes.lock()[&follower]);
    let state = state_at_truncation(process, replica(world, leader).id()).await;
    assert!(!is_eligible(&state, follower), "{follower} is eligible without its records");

    world.quorum.down(other).await;
    check_all_have(world, "key", Some("newer")).await;
}

#[test]
fn an_eligible_replica_with_a_wrong_epoch_is_eligible_no_more_when_it_truncates() {
    for leader_knows_commits in [true, false] {
        check(OldBug::TruncatedInIsr, "is eligible without its records", async |world| {
            let_eligible_replica_truncate(world, leader_knows_commits).await;
        });
    }
}

/// Its leader has gone back as the last member of the ISR, and has written other records in the same epoch.
#[test]
fn an_eligible_replica_is_eligible_no_more_when_it_leaves_a_fork() {
    check(OldBug::TruncatedInIsr, "is eligible without its records", async |world| {
        write(world, "key", Some("lost")).await;
        let [leader, other, follower] = roles(world);
        world.seen.lock().is_unclean = true;
        for id in [other, follower] {
            world.stop(id).await;
            world.quorum.up(id).await;
            sleep(SETTLED).await;
        }

        let partition = replica(world, leader);
        partition.log().truncate(1).await.expect("truncated");
        write_alone(&partition, BatchBuilder::default()).await;
        assert!(is_eligible(&state(world), follower));

        world.quorum.down(follower).await;
        world.start(follower).await;
        let process = Arc::clone(&world.processes.lock()[&follower]);
        let state = state_at_truncation(process, partition.id()).await;
        assert!(!is_eligible(&state, follower), "{follower} is eligible without its records");

        world.quorum.down(other).await;
        check_all_have(world, "key", Some("value")).await;
    });
}
