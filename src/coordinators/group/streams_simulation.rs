//! Tests of streams groups with the whole coordinator, a log in memory and a simulated clock.

use proptest::prelude::*;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

use super::config::GroupConfig;
use super::kinds::{Group, GroupState};
use super::shard::GroupShard;
use super::simulation::{GROUP, MemberSim, World, commit_request};
use super::streams::heartbeat::StreamsHeartbeat;
use super::streams::tasks::Tasks;
use super::streams::tests::{joining, seen, word_count};
use super::streams::{StatusCode, StreamsState};
use super::telemetry::GroupMetrics;
use super::*;
use crate::coordinator::log::AppendError;
use crate::coordinator::memory_log::Fault;
use crate::coordinator::records::decode_batches;
use crate::coordinator::runtime::Shard;

/// The word count has two subtopologies.
const PARTITIONS: usize = 3;
const SESSION: Duration = Duration::from_secs(45);

/// An instance of the application that does what the responses say. It gives up tasks at once.
struct Instance {
    id: String,
    instance_id: Option<Arc<str>>,
    epoch: i32,
    owned: Tasks,
    heard: Instant,
}

impl Instance {
    fn new(index: usize) -> Self {
        let instance_id = (index % 2 == 1).then(|| format!("instance-{index}").into());
        Self { id: format!("m{index}"), instance_id, epoch: 0, owned: Tasks::default(), heard: Instant::now() }
    }

    async fn beat(&mut self, coordinator: &GroupCoordinator) -> Result<Vec<i8>, ResponseError> {
        let asked = StreamsHeartbeat {
            epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            topology: (self.epoch == 0).then(word_count),
            owned: Some(self.owned.clone()),
            ..joining(&self.id)
        };
        match coordinator.streams_heartbeat(GROUP, asked).await {
            Ok(reply) => {
                (self.epoch, self.heard) = (reply.epoch, Instant::now());
                self.owned = reply.tasks.unwrap_or_else(|| self.owned.clone());
                Ok(reply.status.iter().map(|status| status.status_code).collect())
            }
            Err(error) => {
                (self.epoch, self.owned) = (0, Tasks::default());
                Err(error.code)
            }
        }
    }

    async fn leave(&mut self, coordinator: &GroupCoordinator) {
        let epoch = if self.instance_id.is_some() { -2 } else { -1 };
        let asked = StreamsHeartbeat { epoch, instance_id: self.instance_id.clone(), ..joining(&self.id) };
        let _ = coordinator.streams_heartbeat(GROUP, asked).await;
        (self.epoch, self.owned) = (0, Tasks::default());
    }
}

async fn world() -> World {
    let mut config = GroupConfig::default();
    config.streams.defaults.standby_replicas = 1;
    let mut world = World::new(config).await;
    for topic in ["lines", "words-repartition", "counts-changelog"] {
        world.topics(|topics| topics.create(topic, PARTITIONS));
    }
    world
}

async fn state(world: &World) -> Option<GroupState> {
    let listed = world.coordinator.list(Vec::new(), Vec::new()).await.unwrap();
    listed.into_iter().find(|group| &*group.group_id == GROUP).map(|group| group.state)
}

/// The number of active tasks. Two instances that are in touch with the coordinator never have the same.
fn working(instances: &[Instance]) -> usize {
    let mut all = BTreeSet::new();
    for instance in instances.iter().filter(|instance| instance.heard.elapsed() < SESSION) {
        assert!(instance.owned.active.iter().all(|task| all.insert(task.clone())), "two instances have a task");
    }
    all.len()
}

async fn until_stable(world: &World, instances: &mut [Instance]) {
    // Each removal of a silent member that cannot be stored gives it another session.
    world.log.heal(world.partition());
    for _ in 0..120 {
        for instance in instances.iter_mut() {
            let _ = instance.beat(&world.coordinator).await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        if state(world).await == Some(GroupState::Streams(StreamsState::Stable)) && working(instances) == 2 * PARTITIONS
        {
            return;
        }
    }
    panic!("the group does not come to rest: {:#?}", world.coordinator.streams_describe(GROUP).await);
}

#[tokio::test(start_paused = true)]
async fn instances_share_tasks_and_survive_their_coordinator() {
    let mut world = world().await;
    let mut instances = [0, 2].map(Instance::new);
    // The empty group waits for more members.
    assert_eq!(instances[0].beat(&world.coordinator).await, Ok(vec![StatusCode::AssignmentDelayed as i8]));
    until_stable(&world, &mut instances).await;
    assert_eq!(instances[0].owned.active.len(), PARTITIONS);
    let before = world.coordinator.streams_describe(GROUP).await.unwrap();
    world.fail_over().await;
    let after = world.coordinator.streams_describe(GROUP).await.unwrap();
    assert_eq!((&after.members, after.group_epoch), (&before.members, before.group_epoch));
    let (epoch, owned) = (instances[0].epoch, instances[0].owned.clone());
    instances[0].beat(&world.coordinator).await.unwrap();
    assert_eq!((instances[0].epoch, &instances[0].owned), (epoch, &owned), "nothing moves");
    // An instance is silent for longer than its session. Then the other one has all tasks.
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_secs(5)).await;
        instances[0].beat(&world.coordinator).await.unwrap();
    }
    assert_eq!(instances[0].owned.active.len(), 2 * PARTITIONS);
    assert_eq!(instances[1].beat(&world.coordinator).await, Err(ResponseError::UnknownMemberId));
}

#[tokio::test(start_paused = true)]
async fn an_application_can_change_its_protocol_while_it_does_not_run() {
    let world = World::new(GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() }).await;
    world.coordinator.commit_offsets(commit_request(GROUP, "", -1, 5)).await.unwrap();
    let mut new = Instance::new(0);
    assert_eq!(new.beat(&world.coordinator).await, Ok(vec![5, StatusCode::MissingSourceTopics as i8]));
    let mut old = MemberSim::new();
    assert_eq!(old.enter(&world).await.error, Some(ResponseError::InconsistentGroupProtocol));
    let delete = || world.coordinator.delete_groups(vec![GROUP.into()]);
    assert_eq!(delete().await, [(GROUP.into(), Err(ResponseError::NonEmptyGroup))]);
    new.leave(&world.coordinator).await;
    let joined = old.enter(&world).await;
    assert_eq!(joined.error, None);
    assert_eq!(new.beat(&world.coordinator).await, Err(ResponseError::GroupIdNotFound));
    let leaving = LeavingMember { member_id: joined.member_id, instance_id: None, reason: None };
    world.coordinator.leave(GROUP, vec![leaving]).await.unwrap();
    new.beat(&world.coordinator).await.unwrap();
    new.leave(&world.coordinator).await;
    // All the time, the offsets have stayed.
    let fetched = world.coordinator.fetch_offsets(GROUP, FetchRequest::from_outside(None, false)).await.unwrap();
    assert_eq!(fetched[0].partitions[0].offset, 5);
    assert_eq!(delete().await, [(GROUP.into(), Ok(()))]);
}

#[derive(Clone, Debug)]
enum Step {
    Beat(usize),
    Leave(usize),
    Wait(u64),
    Fail,
    FailOver,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (0usize..4).prop_map(Step::Beat),
        2 => (0usize..4).prop_map(Step::Leave),
        4 => prop_oneof![0u64..2_000, Just(50_000)].prop_map(Step::Wait),
        2 => Just(Step::Fail),
        1 => Just(Step::FailOver),
    ]
}

/// A new coordinator that reads the log must know the same as the old one.
async fn compare(world: &World) {
    let look = |shard: &GroupShard| {
        let streams = shard.groups().filter_map(|group| match group {
            Group::Streams(group) => Some(format!("{:#?}", seen(group))),
            _ => None,
        });
        streams.collect::<Vec<_>>()
    };
    // After this answer, everything decided before is in the log or reverted.
    while world.coordinator.fetch_offsets(GROUP, FetchRequest::from_outside(None, false)).await.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let known = world.coordinator.read(world.partition(), look).await.unwrap();
    let environment = world.coordinator.environment().clone();
    let mut successor = GroupShard::new(world.partition(), environment, GroupMetrics::default());
    for batch in world.log.batches(world.partition()) {
        decode_batches(&batch, &mut |replayed| successor.replay(replayed)).unwrap();
    }
    assert_eq!(look(&successor), known);
}

async fn run(steps: Vec<Step>) {
    let mut world = world().await;
    let mut instances = [0, 1, 2, 3].map(Instance::new);
    for step in steps {
        match step {
            Step::Beat(index) => drop(instances[index].beat(&world.coordinator).await),
            Step::Leave(index) => instances[index].leave(&world.coordinator).await,
            Step::Wait(ms) => tokio::time::sleep(Duration::from_millis(ms)).await,
            Step::Fail => {
                world.log.inject(world.partition(), Fault::Fail(AppendError::NotEnoughReplicas("1 of 2".into())));
            }
            Step::FailOver => world.fail_over().await,
        }
        compare(&world).await;
        working(&instances);
    }
    until_stable(&world, &mut instances).await;
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn after_any_history_the_group_comes_to_rest(steps in prop::collection::vec(step(), 1..60)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(run(steps));
    }
}

#[tokio::test(start_paused = true)]
async fn the_retention_of_offsets_begins_when_the_last_member_leaves() {
    let mut world = world().await;
    world.coordinator.commit_offsets(commit_request(GROUP, "", -1, 42)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(6 * 24 * 3600)).await;

    let mut instance = Instance::new(0);
    instance.beat(&world.coordinator).await.unwrap();
    instance.leave(&world.coordinator).await;
    world.assert_retention_begins(42).await;
}
