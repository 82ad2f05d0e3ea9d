//! Tests of the formats, of the shard's rules, and that a new coordinator has the same state.

use bytes::Bytes;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use super::persister::StateVersion;
use super::persister::{PATIENCE, Persister};
use super::records::{Loaded, read, removed, snapshot, update};
use super::state::{Fate, ShareState, UNKNOWN, Update};
use super::*;
use crate::coordinator::log::AppendError;
use crate::coordinator::memory_log::{Fault, MemoryLog};
use crate::group::share::topics::Beginning;
use crate::types::share_partition::NOT_BEGUN;
use crate::types::time::SystemClock;

fn id(partition: i32) -> SharePartitionId {
    SharePartitionId { group_id: "g".into(), topic_id: Uuid::from_u64_pair(0x0102_0304_0506_0708, 9), partition }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn batch(first_offset: i64, last_offset: i64, fate: Fate, delivery_count: i16) -> StateBatch {
    StateBatch { first_offset, last_offset, fate, delivery_count }
}

/// Apache Kafka 4.4.0 has written these bytes.
#[test]
fn the_records_are_kafkas() {
    let state = ShareState {
        snapshot_epoch: 1,
        state_epoch: 2,
        leader_epoch: 3,
        start_offset: 4,
        complete: 5,
        created_ms: 6,
        written_ms: 7,
        batches: vec![batch(10, 19, Fate::Acknowledged, 1)],
    };
    let changed = Update {
        snapshot_epoch: 1,
        leader_epoch: 3,
        start_offset: 4,
        complete: UNKNOWN,
        batches: vec![batch(10, 19, Fate::Available, 2)],
    };
    let key = "01670102030405060708000000000000000900000003";
    let record = snapshot(&id(3), &state);
    let value = "000000000001000000020000000300000000000000040000000000000006000000000000000702000000000000000a00000000000000130200010001000400000005";
    assert_eq!((hex(&record.key), hex(record.value.as_ref().unwrap())), (format!("000000{key}"), value.into()));
    assert_eq!(read(&record.key, record.value.as_deref()), Ok(Some((id(3), Loaded::Snapshot(state)))));
    let record = update(&id(3), &changed);
    let value = "00000000000100000003000000000000000402000000000000000a00000000000000130000020000";
    assert_eq!((hex(&record.key), hex(record.value.as_ref().unwrap())), (format!("000100{key}"), value.into()));
    assert_eq!(read(&record.key, record.value.as_deref()), Ok(Some((id(3), Loaded::Update(changed)))));
    assert_eq!(read(&removed(&id(3)).key, None), Ok(Some((id(3), Loaded::Removed))));
    assert_eq!(read(&[0, 9], Some(&[])), Ok(None));
    assert!(read(&Bytes::from_static(&[0, 0, 0]), None).is_err());
}

#[test]
fn the_coordinators_partition_is_where_kafka_looks() {
    assert_eq!(id(3).to_string(), "g:AQIDBAUGBwgAAAAAAAAACQ:3");
    assert_eq!(partition_for(&id(3).to_string(), 50), 39);
}

struct World {
    log: Arc<MemoryLog>,
    states: Persister,
    epoch: LeaderEpoch,
}

impl World {
    async fn new(updates_per_snapshot: u32) -> Self {
        let log = MemoryLog::new(1, 1 << 20);
        let mut world = Self { states: states(&log, updates_per_snapshot), log, epoch: 0 };
        world.lead().await;
        world
    }

    async fn lead(&mut self) {
        self.epoch += 1;
        self.states.coordinator.lead(0, self.epoch);
        while self.progress().await == Err(ResponseError::CoordinatorLoadInProgress) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    async fn progress(&self) -> Result<Progress, ResponseError> {
        self.states.progress(vec![id(0)]).await.remove(0)
    }

    async fn initialize(&self, partition: i32, state_epoch: i32, start_offset: i64) -> Result<(), ResponseError> {
        self.states.initialize(vec![(id(partition), (state_epoch, start_offset))]).await.remove(0)
    }

    async fn version(&self) -> StateVersion {
        self.states.versions(vec![id(0)]).await[0].unwrap()
    }

    async fn reset(&self, version: StateVersion, state_epoch: i32, start_offset: i64) -> Result<(), ResponseError> {
        self.states.reset(&[Beginning { id: id(0), state_epoch, start_offset }], &[version]).await.remove(0)
    }

    async fn delete(&self) -> Result<(), ResponseError> {
        self.states.delete(vec![id(0)]).await.remove(0)
    }

    async fn write(&self, start_offset: i64, complete: i32, batches: Vec<StateBatch>) -> Result<(), ResponseError> {
        let write = Write { state_epoch: 1, leader_epoch: 4, start_offset, complete, batches, ..Write::default() };
        self.states.write(id(0), write).await
    }
}

fn states(log: &Arc<MemoryLog>, updates_per_snapshot: u32) -> Persister {
    // One topic with two partitions.
    states_with(log, updates_per_snapshot, |topic_id| if topic_id == id(0).topic_id { 2 } else { 0 })
}

fn states_with(
    log: &Arc<MemoryLog>,
    updates_per_snapshot: u32,
    partition_count: impl Fn(Uuid) -> i32 + Send + Sync + 'static,
) -> Persister {
    let partition_count = Arc::new(partition_count);
    let for_deleted = Arc::clone(&partition_count);
    let around = Surroundings {
        partition_count: Box::new(move |topic_id| partition_count(topic_id)),
        was_deleted: Box::new(move |topic_id| for_deleted(topic_id) == 0),
        last_lost_tail: Box::new(|_| 0),
        own_lost_tails: Box::new(|_| Vec::new()),
        updates_per_snapshot,
        writes: Counter::noop(),
    };
    let coordinator = Arc::new(ShareCoordinator::new(around, log.clone(), Arc::new(SystemClock)));
    Persister { coordinator, brokers: None, patience: Duration::ZERO }
}

#[tokio::test]
async fn a_leader_goes_on_from_what_the_last_one_wrote() {
    let mut world = World::new(3).await;
    let asked = &world.states;
    assert_eq!(asked.read(id(0), 4).await, Err(ResponseError::InvalidRequest));
    assert_eq!(world.initialize(2, 1, 0).await, Err(ResponseError::UnknownTopicOrPartition));
    world.initialize(0, 1, NOT_BEGUN).await.unwrap();
    assert_eq!(asked.read(id(0), 4).await.unwrap().start_offset, NOT_BEGUN);
    assert_eq!(asked.read(id(0), 3).await, Err(ResponseError::FencedLeaderEpoch));
    world.write(5, 2, vec![batch(6, 7, Fate::Acknowledged, 1)]).await.unwrap();
    for offset in 10..20 {
        world.write(5, 3, vec![batch(offset, offset, Fate::Available, 1)]).await.unwrap();
    }
    // A late write has no effect on newer state.
    world.write(2, 9, vec![batch(1, 3, Fate::Available, 1)]).await.unwrap();
    let known = Progress { state_epoch: 1, leader_epoch: 4, start_offset: 5, complete: 3 };
    assert_eq!(world.progress().await, Ok(known));
    let before = world.states.read(id(0), 4).await.unwrap();
    assert_eq!(before.batches, [batch(6, 7, Fate::Acknowledged, 1), batch(10, 19, Fate::Available, 1)]);
    world.states = states(&world.log, 3);
    world.lead().await;
    assert_eq!(world.states.read(id(0), 4).await.unwrap(), before);
    // An administrator sets the offset. Older writes are invalid.
    world.initialize(0, 2, 0).await.unwrap();
    assert_eq!(world.write(5, 2, Vec::new()).await, Err(ResponseError::FencedStateEpoch));
    assert_eq!(world.initialize(0, 1, 0).await, Err(ResponseError::FencedStateEpoch));
    world.states.coordinator.topics_deleted(vec![id(0).topic_id]).await;
    assert_eq!(world.progress().await.unwrap().start_offset, NOT_BEGUN);
}

#[tokio::test(start_paused = true)]
async fn a_state_is_created_although_its_coordinator_hears_late_of_the_partition() {
    let known = Arc::new(AtomicI32::new(0));
    let count = Arc::clone(&known);
    let states = states_with(&MemoryLog::new(1, 1 << 20), 500, move |_| count.load(Ordering::Relaxed));
    let states = Persister { patience: PATIENCE, ..states };
    states.coordinator.lead(0, 1);
    let hears = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        known.store(1, Ordering::Relaxed);
    };
    let (begun, ()) = tokio::join!(states.initialize(vec![(id(0), (1, 0))]), hears);
    assert_eq!(begun, [Ok(())]);
}

#[tokio::test]
async fn the_log_does_not_grow_without_limit() {
    let mut world = World::new(500).await;
    world.initialize(0, 1, 0).await.unwrap();
    world.initialize(1, 1, 7).await.unwrap();
    for offset in 0..50 {
        world.write(offset, 0, Vec::new()).await.unwrap();
    }
    world.states.coordinator.prune().await;
    assert!(world.log.batches(0).len() <= 2);
    // Now there is nothing to delete.
    let end_offset = world.log.end_offset(0);
    world.states.coordinator.prune().await;
    assert_eq!(world.log.end_offset(0), end_offset);
    world.states = states(&world.log, 500);
    world.lead().await;
    assert_eq!(world.progress().await.unwrap().start_offset, 49);
    assert_eq!(world.states.progress(vec![id(1)]).await[0].unwrap().start_offset, 7);
}

#[tokio::test]
async fn a_state_that_is_too_large_for_a_snapshot_keeps_its_old_records() {
    let log = MemoryLog::new(1, 1000);
    let mut world = World { states: states(&log, 500), log, epoch: 0 };
    world.lead().await;
    world.initialize(0, 1, 0).await.unwrap();
    for offset in (1..200).step_by(2) {
        world.write(0, 0, vec![batch(offset, offset, Fate::Acknowledged, 1)]).await.unwrap();
    }
    let before = world.states.read(id(0), 4).await.unwrap();

    world.states.coordinator.prune().await;
    world.states = states(&world.log, 500);
    world.lead().await;
    assert_eq!(world.states.read(id(0), 4).await, Ok(before));
}

#[tokio::test]
async fn what_the_log_did_not_take_did_not_happen() {
    let world = World::new(500).await;
    world.initialize(0, 1, 0).await.unwrap();
    let before = world.states.read(id(0), 4).await.unwrap();
    world.log.inject(0, Fault::Fail(AppendError::NotEnoughReplicas("1 of 2".into())));
    assert_eq!(world.write(8, 0, Vec::new()).await, Err(ResponseError::CoordinatorNotAvailable));
    assert_eq!(world.states.read(id(0), 4).await.unwrap().start_offset, before.start_offset);
    world.log.inject(0, Fault::Fail(AppendError::NotEnoughReplicas("1 of 2".into())));
    assert!(world.delete().await.is_err());
    assert!(world.states.read(id(0), 4).await.is_ok());
    world.delete().await.unwrap();
    assert_eq!(world.states.read(id(0), 4).await, Err(ResponseError::InvalidRequest));
}

#[tokio::test]
async fn a_group_that_begins_once_more_keeps_its_position() {
    let world = World::new(500).await;
    world.initialize(0, 1, NOT_BEGUN).await.unwrap();
    world.write(20, 1, vec![batch(22, 22, Fate::Acknowledged, 1)]).await.unwrap();
    let before = world.states.read(id(0), 4).await.unwrap();

    // The group may have lost its epoch, too.
    for state_epoch in [1, 2, 0] {
        world.initialize(0, state_epoch, NOT_BEGUN).await.unwrap();
        assert_eq!(world.states.read(id(0), 4).await.unwrap(), before);
    }
}

#[tokio::test]
async fn a_request_about_a_deleted_state_does_not_move_its_successor() {
    let mut world = World::new(2).await;
    world.initialize(0, 1, 0).await.unwrap();
    let old = world.states.read(id(0), 4).await.unwrap();
    let write = |start_offset| Write {
        created_ms: old.created_ms,
        state_epoch: 1,
        leader_epoch: 4,
        start_offset,
        ..Write::default()
    };

    // Snapshots and a new coordinator do not fence the leader.
    for start_offset in 1..10 {
        tokio::time::sleep(Duration::from_millis(2)).await;
        world.states.write(id(0), write(start_offset)).await.unwrap();
        world.lead().await;
    }

    world.delete().await.unwrap();
    world.initialize(0, 1, 3).await.unwrap();
    assert_eq!(world.states.write(id(0), write(500)).await, Err(ResponseError::FencedStateEpoch));
    assert_eq!(world.states.move_back(id(0), &old, 400).await, Err(ResponseError::FencedStateEpoch));
    assert_eq!(world.progress().await.unwrap().start_offset, 3);
}

#[tokio::test]
async fn a_late_reset_does_not_move_a_new_group_of_the_same_name() {
    let world = World::new(500).await;
    let without_state = world.version().await;
    world.initialize(0, 1, 0).await.unwrap();
    let with_state = world.version().await;

    world.delete().await.unwrap();
    assert_eq!(world.reset(with_state, 2, 500).await, Err(ResponseError::FencedStateEpoch));

    tokio::time::sleep(Duration::from_millis(2)).await;
    world.initialize(0, 1, 3).await.unwrap();
    for version in [without_state, with_state] {
        for (state_epoch, start_offset) in [(1, 500), (2, 500), (2, NOT_BEGUN)] {
            assert_eq!(world.reset(version, state_epoch, start_offset).await, Err(ResponseError::FencedStateEpoch));
        }
    }
    assert_eq!(world.progress().await.unwrap().start_offset, 3);
}

#[tokio::test]
async fn a_reset_that_has_created_the_state_can_be_repeated() {
    let world = World::new(500).await;
    let version = world.version().await;
    for _ in 0..2 {
        world.reset(version, 1, 7).await.unwrap();
        assert_eq!(world.progress().await.unwrap().start_offset, 7);
    }
}

#[tokio::test]
async fn a_reset_unsets_a_position_in_one_write_and_only_once() {
    let mut world = World::new(500).await;
    world.initialize(0, 0, 7).await.unwrap();
    world.states.read(id(0), 4).await.unwrap();
    let batches = world.log.batches(0).len();

    let version = world.version().await;
    world.reset(version, 1, NOT_BEGUN).await.unwrap();
    assert_eq!(world.log.batches(0).len(), batches + 1);
    world.lead().await;
    assert_eq!(world.states.read(id(0), 4).await.unwrap().start_offset, NOT_BEGUN);

    // A member has begun. After a second reset, the group would skip to the end again.
    world.write(20, 0, Vec::new()).await.unwrap();
    world.reset(version, 1, NOT_BEGUN).await.unwrap();
    assert_eq!(world.progress().await.unwrap().start_offset, 20);
}

#[tokio::test]
async fn a_group_skips_nothing_when_records_of_its_state_are_lost() {
    // The log has the snapshot, two updates, and a record of another partition.
    let cases: [(&[usize], i64); 5] = [(&[0], 20), (&[1], 20), (&[2], 10), (&[2, 1], 0), (&[3, 2, 1], 0)];
    for (lost, start_offset) in cases {
        let mut world = World::new(500).await;
        world.initialize(0, 1, NOT_BEGUN).await.unwrap();
        world.write(10, 0, Vec::new()).await.unwrap();
        world.write(20, 0, Vec::new()).await.unwrap();
        world.initialize(1, 1, NOT_BEGUN).await.unwrap();

        lost.iter().for_each(|index| world.log.lose_batch(0, *index));
        world.lead().await;
        assert_eq!(world.states.read(id(0), 4).await.unwrap().start_offset, start_offset, "{lost:?}");
        assert_eq!(world.states.progress(vec![id(1)]).await[0].unwrap().start_offset, NOT_BEGUN);
        world.write(30, 0, Vec::new()).await.unwrap();
    }
}

#[tokio::test]
async fn acknowledgements_from_before_a_lost_reset_do_not_count() {
    let mut world = World::new(500).await;
    world.initialize(0, 1, 0).await.unwrap();
    world.write(10, 5, vec![batch(10, 14, Fate::Acknowledged, 1)]).await.unwrap();
    world.initialize(0, 1, 3).await.unwrap();
    let before = world.states.read(id(0), 4).await.unwrap();

    world.log.lose_batch(0, 2);
    world.lead().await;
    assert_eq!(world.states.read(id(0), 4).await.unwrap(), before);
}
