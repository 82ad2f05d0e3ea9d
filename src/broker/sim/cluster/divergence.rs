//! Histories after which replicas could differ although all are in sync: compaction while one is offline, and a repair
//! before an unclean election. Each must fail when its old bug is put back.

use super::*;
use crate::cluster::PartitionState;
use crate::cluster::decide::elections::elect_unclean;
use crate::cluster::decide::log_ends::LogEnds;
use crate::config::{BrokerConfig, Settings, TopicConfig, outdated_replica};
use crate::log::compaction::pass::{Order, compact};
use crate::log::read::SearchMemory;
use crate::log::removal::Reason;
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::records::RecordReader;
use crate::replica::waiters::OffsetWait;
use crate::sim::memory_store::Fault;
use crate::types::budget::Budget;
use crate::types::limits::RUN_TARGET_BYTES;

/// After this time, the quorum has fenced dead brokers, and the others have caught up.
pub(super) const SETTLED: Duration = Duration::from_secs(20);

pub(super) fn replica(world: &World, id: BrokerId) -> Arc<Partition> {
    world.processes.lock()[&id].replicas.partition(world.topic_id, 0).expect("a replica")
}

pub(super) fn state(world: &World) -> PartitionState {
    let image = world.newest_image().expect("metadata");
    image.partition(&TopicIdPartition { topic_id: world.topic_id, partition: 0 }).expect("a partition").clone()
}

pub(super) fn is_eligible(state: &PartitionState, id: BrokerId) -> bool {
    state.rare.as_ref().is_some_and(|rare| rare.eligible_leader_replicas.contains(&id))
}

/// The leader first.
pub(super) fn roles(world: &World) -> [BrokerId; 3] {
    let leader = state(world).leader;
    let mut ids = BROKERS;
    ids.sort_by_key(|id| *id != leader);
    ids
}

pub(super) fn begin_write(world: &World, key: &str, value: Option<&str>) -> OffsetWait {
    begin_batch(world, &[key], value)
}

pub(super) fn begin_batch(world: &World, keys: &[&str], value: Option<&str>) -> OffsetWait {
    let mut builder = BatchBuilder::default();
    for key in keys {
        builder.add(1, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    }
    let batch = builder.build().expect("a batch");
    let info = BatchInfo::new(0, &BatchView::parse(&batch).expect("a batch").header, None);

    let leader = replica(world, roles(world)[0]);
    leader.append(batch, &[info], AppendOrigin::Client, Acks::All, -1, None).expect("appended").1
}

pub(super) async fn write(world: &World, key: &str, value: Option<&str>) {
    begin_write(world, key, value).done().await.expect("acknowledged");
}

/// Returns before the next message arrives anywhere.
pub(super) async fn until(is_reached: impl Fn() -> bool) {
    let deadline = Instant::now() + 3 * SETTLED;
    while !is_reached() {
        assert!(Instant::now() < deadline, "it does not happen");
        sleep(Duration::from_millis(1)).await;
    }
}

fn set_compacted(replica: &Partition) {
    let mut config = (*replica.config()).clone();
    config.cleanup_compact = true;
    replica.set_config(Arc::new(config));
}

async fn compact_leader(world: &World) {
    compact_replica(&replica(world, roles(world)[0])).await;
}

/// Compacts a log until `delete.retention.ms` is over.
pub(super) async fn compact_replica(replica: &Partition) {
    set_compacted(replica);

    let log = replica.log();
    for now_ms in [10, 20] {
        let order = Order {
            clean_end: log.clean_end().expect("rows"),
            cleanable_end: replica.last_stable_offset(),
            now_ms,
            delete_retention_ms: 1,
            purgeable_end: replica.purgeable_end(),
            is_schemas_topic: false,
            is_internal: false,
            key_bytes: 1 << 16,
            load_factor: 0.9,
            truncations: log.truncations(),
        };
        compact(log, &order, &Budget::new(1 << 30), async |_| true).await.expect("compacted");
    }
}

/// The newest value of a key. `Some(None)` is a tombstone.
fn newest(replica: &Partition, key: &str) -> Option<Option<String>> {
    let log = replica.log();
    let from_offset = log.start_offset();
    let end_offset = log.end_offset();
    let range = ReadRange { from_offset, end_offset, max_bytes: 1 << 30, at_least_one: true, most_bytes: 1 << 30 };
    let bytes = now(log.read(&range)).expect("records").pieces.concat();

    let mut newest = None;
    for batch in Batches::new(&bytes) {
        let batch = batch.expect("a batch");
        let mut records = RecordReader::new(&batch, 1 << 20).expect("records");
        while let Some(record) = records.next() {
            let record = record.expect("a record");
            if record.key == Some(key.as_bytes()) {
                newest = Some(record.value.map(|value| String::from_utf8_lossy(value).into_owned()));
            }
        }
    }
    newest
}

pub(super) async fn check_all_have(world: &mut World, key: &str, value: Option<&str>) {
    world.heal().await;
    for id in BROKERS {
        assert_eq!(
            newest(&replica(world, id), key).flatten().as_deref(),
            value,
            "replicas differ: {key} on broker {id}"
        );
    }
}

/// The history must pass, and with the bug it must fail with this message.
pub(super) fn check(bug: OldBug, message: &str, history: impl AsyncFn(&mut World)) {
    const MOST_TRIES: usize = 10;
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        runtime.expect("runtime").block_on(async {
            let mut world = World::new(1).await;
            world.heal().await;
            write(&world, "key", Some("acknowledged")).await;
            history(&mut world).await;
            for id in BROKERS {
                world.kill(id).await;
            }
        });
    };

    // Tasks run in a random order, and some bugs do not show in each. The history must pass in every try.
    let failure = (0..MOST_TRIES).find_map(|_| {
        run();
        bug.put_back(|| std::panic::catch_unwind(std::panic::AssertUnwindSafe(run))).err()
    });
    let failure = failure.expect("the bug is not found");
    assert!(failure.downcast_ref::<String>().is_some_and(|said| said.contains(message)), "another failure");
}

#[test]
fn an_old_leader_drops_its_failed_write_if_a_copy_of_a_compacted_log_leads() {
    check(OldBug::LateEpochStarts, "replicas differ", async |world| {
        let [old_leader, ..] = roles(world);
        world.quorum.isolate(old_leader);
        drop(begin_write(world, "key", Some("failed")));
        world.kill(old_leader).await;
        sleep(SETTLED).await;
        world.quorum.heal();
        // Only as a voter, so that the quorum keeps its majority.
        world.quorum.up(old_leader).await;

        for _ in 0..3 {
            write(world, "hot", Some("value")).await;
        }
        compact_leader(world).await;

        let [leader, ..] = roles(world);
        let copy = BROKERS.into_iter().find(|id| ![old_leader, leader].contains(id)).expect("a third broker");
        let_new_copy_lead(world, copy).await;

        world.quorum.down(old_leader).await;
        check_all_have(world, "key", Some("acknowledged")).await;
    });
}

#[test]
fn an_old_leader_drops_its_failed_write_if_retention_has_taken_the_start_of_the_next_epoch() {
    check(OldBug::MissedTombstones, "replicas differ", async |world| {
        let [old_leader, ..] = roles(world);
        world.quorum.isolate(old_leader);
        (0..3).for_each(|_| drop(begin_write(world, "ghost", Some("failed"))));
        world.kill(old_leader).await;
        sleep(SETTLED).await;
        world.quorum.heal();
        world.quorum.up(old_leader).await;

        for _ in 0..4 {
            write(world, "hot", Some("value")).await;
        }
        let [leader, ..] = roles(world);
        compact_leader(world).await;
        replica(world, leader).log().advance_start_offset(2, Reason::Retention).await.expect("deleted");

        let copy = BROKERS.into_iter().find(|id| ![old_leader, leader].contains(id)).expect("a third broker");
        let_new_copy_lead(world, copy).await;
        set_compacted(&replica(world, copy));
        world.quorum.down(old_leader).await;
        check_all_have(world, "ghost", None).await;
    });
}

#[test]
fn tombstones_stay_until_an_offline_replica_has_them() {
    check(OldBug::EarlyTombstoneRemoval, "the tombstone is gone", async |world| {
        let [leader, _, offline] = roles(world);
        world.stop(offline).await;
        write(world, "key", None).await;
        compact_leader(world).await;
        assert_eq!(newest(&replica(world, leader), "key"), Some(None), "the tombstone is gone");

        check_all_have(world, "key", None).await;
        compact_leader(world).await;
        assert_eq!(newest(&replica(world, leader), "key"), None);
    });
}

#[test]
fn a_replica_from_a_backup_that_has_missed_tombstones_is_copied_anew() {
    check(OldBug::MissedTombstones, "replicas differ", async |world| {
        let [.., restored] = roles(world);
        // More than one fetch takes.
        for number in 0..40 {
            write(world, &number.to_string(), Some("stays")).await;
        }
        let backup = world.machines.lock()[&restored].copy_of_running();
        write(world, "key", None).await;
        compact_leader(world).await;

        world.stop(restored).await;
        world.machines.lock().insert(restored, backup);
        check_all_have(world, "key", None).await;
        check_all_have(world, "0", Some("stays")).await;
    });
}

/// Destroys the run with this offset. Nobody notices before it is read.
fn spoil_run(world: &World, id: BrokerId, offset: i64) {
    let partition = replica(world, id);
    let disks = world.machines.lock()[&id].disks();
    let disk = disks.iter().find(|disk| partition.log().is_in(disk)).expect("its disk");
    let place = partition.log().place();
    let runs = now(place.store.list_runs(place.local_id, offset, 1)).expect("runs");
    disk.spoil(place.local_id, runs[0].base_offset, Fault::BadSector);
}

/// Restores a follower that has the value of `gone`, after the others have removed its tombstone. So many of them have
/// damage in the run that had this value, the leader first.
async fn restore_beside_damage(world: &mut World, damaged_count: usize) {
    let [others @ .., restored] = roles(world);
    // Followers compare their newest records with the leader's, and those must be in another run.
    let filler = "x".repeat(RUN_TARGET_BYTES / 2);
    begin_batch(world, &["stays", "gone before", "gone"], Some("old")).done().await.expect("acknowledged");
    for number in 0..8 {
        write(world, &number.to_string(), Some(&filler)).await;
    }
    write(world, "gone before", None).await;
    write(world, "gone from an intact run", Some("old")).await;
    let backup = world.machines.lock()[&restored].copy_of_running();
    write(world, "gone", None).await;
    write(world, "gone from an intact run", None).await;
    sleep(SETTLED).await;
    for id in others {
        compact_replica(&replica(world, id)).await;
    }

    world.stop(restored).await;
    world.machines.lock().insert(restored, backup);
    others.into_iter().take(damaged_count).for_each(|id| spoil_run(world, id, 1));
    world.start(restored).await;
    sleep(3 * SETTLED).await;
}

/// The simulated brokers do not take this policy from the metadata.
pub(super) fn compacted_with_policy(policy: &str) -> Arc<TopicConfig> {
    let defaults = BrokerConfig::new(Settings::default()).expect("a configuration");
    let overrides = BTreeMap::from([("cleanup.policy", "compact"), (outdated_replica::POLICY, policy)]);
    TopicConfig::resolve(&defaults, &overrides).expect("valid overrides")
}

pub(super) async fn set_outdated_replica_policy(world: &World, policy: &str) {
    for id in BROKERS {
        replica(world, id).set_config(compacted_with_policy(policy));
    }
    sleep(SETTLED).await;
}

#[test]
fn a_person_can_give_up_the_records_of_an_outdated_replica() {
    check(OldBug::MissedTombstones, "nobody has decided", async |world| {
        let [leader, ..] = roles(world);
        restore_beside_damage(world, 2).await;
        assert_ne!(replica(world, leader).gap(), None, "nobody has decided");

        world.stop(leader).await;
        world.repair(leader).await;
        world.start(leader).await;
        sleep(SETTLED).await;
        assert_ne!(replica(world, leader).gap(), None, "a repair alone gives the last copy up");

        set_outdated_replica_policy(world, "ignore").await;
        // The replica that was not repaired may keep its damaged run until somebody reads it.
        for id in BROKERS {
            replica(world, id).offer(1, -1, -1, 1 << 20).await.expect("what is intact");
        }
        sleep(SETTLED).await;
        check_all_have(world, "gone", None).await;
        for id in BROKERS {
            assert!(newest(&replica(world, id), "7").is_some(), "broker {id} has also lost intact records");
        }
    });
}

#[test]
fn a_replica_is_not_copied_anew_while_it_has_the_last_intact_copy() {
    check(OldBug::RemovedUnverified, "no replica has it", async |world| {
        let [leader, ..] = roles(world);
        restore_beside_damage(world, 2).await;
        assert_eq!(replica(world, leader).damage().lost, [], "no replica has it");
        assert!(replica(world, leader).gap().is_some(), "nobody has allowed deleted keys to come back");

        set_outdated_replica_policy(world, "copy").await;
        check_all_have(world, "gone before", None).await;
        check_all_have(world, "gone from an intact run", None).await;
        check_all_have(world, "stays", Some("old")).await;
    });
}

#[test]
fn damage_is_not_mended_from_a_backup_that_has_missed_tombstones_if_another_replica_is_intact() {
    check(OldBug::MissedTombstones, "replicas differ", async |world| {
        restore_beside_damage(world, 1).await;
        check_all_have(world, "gone", None).await;
    });
}

#[test]
fn a_replica_from_a_backup_is_also_copied_anew_if_the_topic_is_not_compacted_any_more() {
    check(OldBug::MissedTombstones, "replicas differ", async |world| {
        let [leader, _, restored] = roles(world);
        let backup = world.machines.lock()[&restored].copy_of_running();
        write(world, "key", None).await;
        let not_compacted = replica(world, leader).config();
        compact_leader(world).await;
        replica(world, leader).set_config(not_compacted);

        world.stop(restored).await;
        world.machines.lock().insert(restored, backup);
        check_all_have(world, "key", None).await;
    });
}

/// The last broker comes from a backup with the key "gone", and its tombstone is damaged. The others have removed both.
async fn restore_with_damaged_tombstone(world: &mut World) {
    let [.., restored] = roles(world);
    begin_batch(world, &["stays", "gone"], Some("old")).done().await.expect("acknowledged");
    let tombstone_offset = replica(world, restored).log().end_offset();
    write(world, "gone", None).await;
    for number in 0..8 {
        write(world, &number.to_string(), Some("later")).await;
    }
    sleep(SETTLED).await;
    let backup = world.machines.lock()[&restored].copy_of_running();
    for id in BROKERS {
        compact_replica(&replica(world, id)).await;
    }

    world.stop(restored).await;
    world.machines.lock().insert(restored, backup);
    world.heal().await;
    set_compacted(&replica(world, restored));
    let stored = world.stored(restored, 0).expect("a replica");
    stored.disk.spoil(stored.local_id, tombstone_offset, Fault::BadSector);
}

#[test]
fn a_deleted_value_goes_from_a_backup_whose_tombstone_is_damaged() {
    check(OldBug::DeletedValuesStay, "replicas differ", async |world| {
        restore_with_damaged_tombstone(world).await;

        check_all_have(world, "gone", None).await;
        check_all_have(world, "stays", Some("old")).await;
    });
}

#[test]
fn readers_wait_until_a_mended_log_has_dropped_its_deleted_values() {
    check(OldBug::DeletedValuesStay, "readers get the deleted value", async |world| {
        let [leader, _, restored] = roles(world);
        restore_with_damaged_tombstone(world).await;

        // The others fall silent between the patch and the comparison.
        let mended = replica(world, restored);
        values(&mended, i64::MAX);
        until(|| mended.gap().is_none() || mended.damage().lacks_tombstones_below.is_some()).await;
        world.quorum.isolate(restored);
        sleep(SETTLED * 3).await;
        assert_eq!(newest(&mended, "gone").flatten().as_deref(), Some("old"));
        assert_eq!(mended.checked_end(0..3), 0, "readers get the deleted value");

        // One of them is enough.
        world.kill(leader).await;
        world.quorum.heal();
        sleep(SETTLED * 3).await;
        assert_eq!(newest(&mended, "gone"), None);
        assert_eq!(mended.checked_end(0..3), 3);
        check_all_have(world, "stays", Some("old")).await;
    });
}

#[test]
fn a_mended_log_keeps_a_value_until_it_has_the_one_that_replaced_it() {
    check(OldBug::DroppedBeforeSuccessor, "the key has no value", async |world| {
        let [.., restored] = roles(world);
        restore_with_damaged_tombstone(world).await;
        world.quorum.isolate(restored);
        sleep(SETTLED).await;
        let mended = replica(world, restored);
        values(&mended, i64::MAX);
        write(world, "key", Some("newer")).await;
        compact_leader(world).await;

        world.quorum.heal();
        until(|| mended.gap().is_none()).await;
        assert_ne!(newest(&mended, "key"), None, "the key has no value");
        sleep(SETTLED).await;
        check_all_have(world, "gone", None).await;
    });
}

/// Returns the roles. The last broker lacks the value that has replaced the first one.
async fn compact_while_one_is_behind(world: &mut World) -> [BrokerId; 3] {
    let roles @ [.., behind] = roles(world);
    write(world, "later", Some("stays")).await;
    world.stop(behind).await;
    world.quorum.up(behind).await;
    write(world, "key", Some("lost")).await;
    compact_leader(world).await;
    roles
}

pub(super) async fn elect_the_one_behind(world: &mut World, [old_leader, other, behind]: [BrokerId; 3]) {
    world.stop(other).await;
    world.quorum.up(other).await;
    world.stop(old_leader).await;
    sleep(SETTLED).await;
    world.quorum.down(behind).await;
    world.start(behind).await;
    sleep(SETTLED).await;
    world.seen.lock().is_unclean = true;
    let elect = |image: &MetadataImage| elect_unclean(image, &LogEnds::default(), |_| true, usize::MAX);
    world.quorum.leader().await.propose(elect).await.expect("elected");
    sleep(SETTLED).await;
    assert_eq!(replica(world, behind).leadership().leader, behind);

    world.quorum.down(other).await;
}

#[test]
fn the_compaction_of_a_lost_history_does_not_prove_that_damaged_records_are_gone() {
    check(OldBug::CompactedBeforeRewind, "replicas differ", async |world| {
        super::compacted::set_policy(world, "compact").await;
        let roles @ [old_leader, intact, leader] = compact_while_one_is_behind(world).await;
        elect_the_one_behind(world, roles).await;
        world.start(intact).await;
        sleep(SETTLED).await;
        world.stop(intact).await;
        world.quorum.up(intact).await;

        spoil_run(world, leader, 0);
        replica(world, leader).offer(0, -1, -1, 1 << 20).await.expect("what is intact");
        world.start(old_leader).await;
        sleep(SETTLED).await;
        world.quorum.down(intact).await;
        check_all_have(world, "key", Some("acknowledged")).await;
    });
}

/// Returns whether the second election has come before the refill. That depends on the order of messages.
async fn elect_during_refill(seed: u64) -> bool {
    let mut world = World::new(seed).await;
    world.heal().await;
    super::compacted::set_policy(&world, "compact").await;
    begin_batch(&world, &["replaced", "key"], Some("acknowledged")).done().await.expect("acknowledged");
    // A log that has removed a tombstone counts as a copy, and is refilled too.
    write(&world, "replaced", None).await;
    write(&world, "last", Some("stays")).await;
    sleep(SETTLED).await;
    for id in BROKERS {
        compact_replica(&replica(&world, id)).await;
    }

    let roles @ [old_leader, other, _] = compact_while_one_is_behind(&mut world).await;
    sleep(SETTLED).await;
    compact_replica(&replica(&world, other)).await;
    elect_the_one_behind(&mut world, roles).await;

    world.start(old_leader).await;
    let returned = || world.processes.lock()[&old_leader].replicas.partition(world.topic_id, 0);
    until(|| returned().is_some_and(|partition| partition.log().truncations() > 0)).await;
    super::truncations::elect_alone(&mut world, old_leader).await;
    let lacks_value = newest(&replica(&world, old_leader), "key").is_none();

    check_all_have(&mut world, "key", Some("acknowledged")).await;
    for id in BROKERS {
        world.kill(id).await;
    }
    lacks_value
}

#[tokio::test(start_paused = true)]
async fn a_refill_takes_what_is_left_of_a_batch_after_a_second_unclean_election() {
    for seed in 0..20 {
        if elect_during_refill(seed).await {
            return;
        }
    }
    panic!("the refill was always faster than the election");
}

/// The second broker copies the compacted log anew, but not its newest record.
async fn leave_unfinished_copy(world: &mut World, [_, copy, _]: [BrokerId; 3]) {
    world.seen.lock().is_unclean = true;
    let stop_at = async |world: &mut World, end_offset| {
        world.quorum.isolate(copy);
        sleep(SETTLED).await;
        replica(world, copy).log().truncate(end_offset).await.expect("truncated");
        world.kill(copy).await;
        world.quorum.heal();
    };

    stop_at(world, replica(world, copy).log().start_offset()).await;
    world.start(copy).await;
    sleep(SETTLED).await;
    let end_offset = replica(world, copy).log().end_offset();
    stop_at(world, end_offset - 1).await;
}

#[test]
fn a_value_also_comes_back_into_an_unfinished_copy_of_the_compacted_log() {
    check(OldBug::CompactedBeforeRewind, "replicas differ", async |world| {
        super::compacted::set_policy(world, "compact").await;
        let roles = compact_while_one_is_behind(world).await;
        leave_unfinished_copy(world, roles).await;
        elect_the_one_behind(world, roles).await;
        check_all_have(world, "key", Some("acknowledged")).await;
    });
}

#[test]
fn a_value_also_comes_back_before_the_first_epoch_that_a_copy_knows() {
    check(OldBug::CompactedBeforeRewind, "replicas differ", async |world| {
        super::compacted::set_policy(world, "compact").await;
        world.stop(roles(world)[0]).await;
        world.heal().await;
        write(world, "first of its epoch", Some("deleted")).await;
        write(world, "key", Some("older")).await;
        replica(world, roles(world)[0]).log().advance_start_offset(2, Reason::Retention).await.expect("deleted");
        sleep(SETTLED).await;

        let roles = compact_while_one_is_behind(world).await;
        leave_unfinished_copy(world, roles).await;
        elect_the_one_behind(world, roles).await;
        check_all_have(world, "key", Some("older")).await;
    });
}

#[test]
fn a_refill_goes_on_with_the_next_leader() {
    check(OldBug::CompactedBeforeRewind, "the value is missing", async |world| {
        super::compacted::set_policy(world, "compact").await;
        let roles @ [next_leader, copy, leader] = compact_while_one_is_behind(world).await;
        leave_unfinished_copy(world, roles).await;
        elect_the_one_behind(world, roles).await;
        world.start(next_leader).await;
        sleep(SETTLED).await;

        world.start(copy).await;
        until(|| world.hosted().iter().any(|(id, number, _)| (*id, *number) == (copy, 0))).await;
        let refilled = replica(world, copy);
        until(|| refilled.gap().is_some() || refilled.leadership().in_sync == 3).await;
        world.kill(leader).await;
        sleep(3 * SETTLED).await;
        assert_eq!(newest(&refilled, "key").flatten().as_deref(), Some("acknowledged"), "the value is missing");
        assert_eq!(refilled.leadership().in_sync, 2);
    });
}

#[test]
fn a_value_comes_back_if_an_unclean_election_loses_the_one_that_replaced_it() {
    check(OldBug::CompactedBeforeRewind, "replicas differ", async |world| {
        let roles = compact_while_one_is_behind(world).await;
        elect_the_one_behind(world, roles).await;
        check_all_have(world, "key", Some("acknowledged")).await;
    });
}

/// One follower is cut off with a newer value, for which it has compacted the older one away. The others go back to
/// snapshots of their memory, so the metadata know of no rewind. Returns where their logs end.
async fn fork_after_compaction(world: &World) -> i64 {
    let [leader, other, forked] = roles(world);
    begin_batch(world, &["replaced", "neighbour"], Some("older")).done().await.expect("acknowledged");
    // This record proves that the logs are equal so far. Without it, the compacted batch would be truncated too.
    write(world, "common", Some("value")).await;
    let snapshot_end = replica(world, leader).log().end_offset();
    write(world, "replaced", Some("newer")).await;
    sleep(SETTLED).await;
    compact_replica(&replica(world, forked)).await;
    world.quorum.isolate(forked);
    sleep(3 * SETTLED).await;

    let truncations = [leader, other].map(|id| replica(world, id).log().truncate(snapshot_end));
    world.settle();
    truncations.into_iter().for_each(|truncated| now(truncated).expect("truncated"));
    world.seen.lock().is_unclean = true;
    world.processes.lock()[&leader].resets.fetch_add(1, Ordering::Relaxed);
    snapshot_end
}

#[test]
fn a_value_comes_back_into_its_batch_if_a_fork_loses_the_one_that_replaced_it() {
    check(OldBug::CompactedBeforeRewind, "replicas differ", async |world| {
        let snapshot_end = fork_after_compaction(world).await;
        super::memory_snapshots::forget_fetches_after(world, snapshot_end);
        write(world, "later", Some("stays")).await;
        check_all_have(world, "replaced", Some("older")).await;
    });
}

#[test]
fn a_leader_that_went_back_also_gives_way_to_a_follower_that_compares_its_log_again() {
    check(OldBug::EpochsProveEquality, "replicas differ", async |world| {
        let snapshot_end = fork_after_compaction(world).await;
        write(world, "later", Some("forked")).await;
        // After a late fetch, the follower is in the ISR again before it hears that it had left.
        super::memory_snapshots::forget_fetches_after(world, snapshot_end + 1);
        check_all_have(world, "replaced", Some("newer")).await;
    });
}

#[test]
fn a_mended_replica_gets_the_tombstones_of_the_values_that_came_back() {
    check(OldBug::MissedTombstones, "replicas differ", async |world| {
        begin_batch(world, &["stays", "gone"], Some("old")).done().await.expect("acknowledged");
        // So that the value and its tombstone stay in different runs.
        for number in 0..4 {
            write(world, &number.to_string(), Some(&"x".repeat(RUN_TARGET_BYTES / 2))).await;
        }
        write(world, "gone", None).await;
        compact_leader(world).await;

        let [damaged, ..] = roles(world);
        let partition = replica(world, damaged);
        let disks = world.machines.lock()[&damaged].disks();
        spoil_run(world, damaged, 1);
        world.quorum.noise(0, 20);
        partition.offer(1, -1, -1, 1 << 20).await.expect("what is intact");
        while disks.iter().any(|disk| !disk.broken().is_empty()) || newest(&partition, "gone").is_none() {
            assert!(partition.gap().is_some(), "the mender has ended too early");
            sleep(Duration::from_millis(1)).await;
        }

        world.quorum.isolate(damaged);
        assert!(newest(&partition, "gone").flatten().is_some(), "the old value is not back");
        sleep(3 * SETTLED).await;
        check_all_have(world, "gone", None).await;
    });
}

/// Gives `copy` new disks. When it has caught up, it takes over from the leader. The third broker must be down.
async fn let_new_copy_lead(world: &mut World, copy: BrokerId) {
    let [leader, ..] = roles(world);
    world.stop(copy).await;
    world.machines.lock().get_mut(&copy).expect("a machine").empty(&mut Random::new(2));
    world.start(copy).await;
    sleep(SETTLED).await;

    world.stop(leader).await;
    world.start(leader).await;
    sleep(SETTLED).await;
    assert_eq!(roles(world)[0], copy);
}

#[test]
fn a_new_copy_that_leads_knows_that_a_backup_may_have_missed_tombstones() {
    check(OldBug::MissedTombstones, "replicas differ", async |world| {
        let [_, copy, restored] = roles(world);
        let backup = world.machines.lock()[&restored].copy_of_running();
        write(world, "key", None).await;
        write(world, "later", Some("stays")).await;
        compact_leader(world).await;

        world.stop(restored).await;
        world.quorum.up(restored).await;
        let_new_copy_lead(world, copy).await;
        set_compacted(&replica(world, copy));

        world.quorum.down(restored).await;
        world.machines.lock().insert(restored, backup);
        check_all_have(world, "key", None).await;
    });
}

/// A repair removes the first record from the disk of a broker that does not run.
async fn cut_hole(world: &mut World, id: BrokerId) {
    let disks = world.machines.lock()[&id].disks();
    disks.iter().filter(|disk| !disk.run_starts().is_empty()).for_each(|disk| disk.break_run(0));
    world.repair(id).await;
}

/// Only broker 1 runs, with a hole. Node 2 only votes.
async fn leave_repaired_replica_alone(world: &mut World) {
    write(world, "later", Some("value")).await;
    for id in BROKERS {
        world.kill(id).await;
    }
    cut_hole(world, 1).await;
    world.quorum.up(2).await;
    sleep(SETTLED).await;
    world.start(1).await;
    sleep(SETTLED).await;
}

#[test]
fn a_hole_is_filled_when_replicas_return_after_an_unclean_election() {
    check(OldBug::ForgottenHoles, "readers skip", async |world| {
        leave_repaired_replica_alone(world).await;
        let elect = |image: &MetadataImage| elect_unclean(image, &LogEnds::default(), |_| true, usize::MAX);
        world.quorum.leader().await.propose(elect).await.expect("elected");
        sleep(SETTLED).await;
        assert_eq!(replica(world, 1).leadership().leader, 1);
        assert_eq!(replica(world, 1).checked_end(0..2), 0, "readers skip the hole");
        let budget = Budget::new(1 << 20);
        let memory = SearchMemory { runs: &budget, opened: &budget };
        assert!(replica(world, 1).offset_for_timestamp(0, 2, &memory).await.is_err(), "a search skips the hole");
        assert!(replica(world, 1).offset_for_timestamp(i64::MAX, 2, &memory).await.is_err(), "no match is in the hole");

        // An empty replica comes first. It must not copy the hole.
        world.quorum.down(2).await;
        world.machines.lock().get_mut(&2).expect("a machine").empty(&mut Random::new(2));
        world.start(2).await;
        sleep(SETTLED).await;
        check_all_have(world, "key", Some("acknowledged")).await;
    });
}

#[test]
fn readers_wait_at_a_hole_while_a_replica_that_has_the_records_is_silent() {
    check(OldBug::SkippedHoles, "readers skip", async |world| {
        leave_repaired_replica_alone(world).await;
        assert_eq!(replica(world, 1).checked_end(0..2), 0, "readers skip the hole");

        world.quorum.down(2).await;
        check_all_have(world, "key", Some("acknowledged")).await;
        assert_eq!(replica(world, 1).checked_end(0..2), 2);
    });
}

#[test]
fn a_leader_that_has_lost_a_tombstone_to_damage_has_a_backup_copied_anew() {
    check(OldBug::MissedTombstones, "replicas differ", async |world| {
        let [leader, followers @ ..] = roles(world);
        let restored = followers[1];
        let backup = world.machines.lock()[&restored].copy_of_running();
        write(world, "key", None).await;
        write(world, "other", Some("stays")).await;
        sleep(SETTLED).await;
        for id in followers {
            compact_replica(&replica(world, id)).await;
        }

        set_compacted(&replica(world, leader));
        (0..2).for_each(|offset| spoil_run(world, leader, offset));
        replica(world, leader).offer(0, -1, -1, 1 << 20).await.expect("what is intact");
        sleep(SETTLED).await;
        for id in followers {
            world.stop(id).await;
        }
        world.machines.lock().insert(restored, backup);
        check_all_have(world, "key", None).await;
    });
}
