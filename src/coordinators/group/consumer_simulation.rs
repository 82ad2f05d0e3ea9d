//! Tests of the consumer protocol with the whole coordinator, a log in memory and a simulated clock.

use super::classic::State as ClassicState;
use super::config::{GroupConfig, MigrationPolicy};
use super::consumer::State;
use super::consumer::heartbeat::HeartbeatRequest;
use super::consumer::partitions::Partitions;
use super::consumer_protocol::parse_assignment;
use super::kinds::GroupState;
use super::requests::FetchRequest;
use super::share::ShareGroupState;
use super::share::heartbeat::ShareHeartbeat;
use super::simulation::{GROUP, MemberSim, World, commit_request, sync_request};
use super::*;
use crate::coordinator::log::AppendError;
use crate::coordinator::memory_log::Fault;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// A consumer that does what the responses say. It gives up partitions at once, and sends heartbeats at the interval
/// that it is told.
struct Client {
    id: String,
    sim: MemberSim,
    epoch: i32,
    owned: Partitions,
    interval_ms: i32,
}

impl Client {
    fn new(id: &str) -> Self {
        Self { id: id.to_owned(), sim: MemberSim::new(), epoch: 0, owned: Partitions::default(), interval_ms: 0 }
    }

    async fn beat(&mut self, coordinator: &GroupCoordinator) -> Result<(), ResponseError> {
        let request = self.sim.beat(&self.id, self.epoch, &self.owned);
        match coordinator.consumer_heartbeat(GROUP, request).await {
            Ok(reply) => {
                (self.epoch, self.interval_ms) = (reply.epoch, reply.interval_ms);
                if let Some(assignment) = reply.assignment {
                    self.owned = assignment;
                }
                Ok(())
            }
            Err(error) => {
                if matches!(error.code, ResponseError::UnknownMemberId | ResponseError::FencedMemberEpoch) {
                    (self.epoch, self.owned) = (0, Partitions::default());
                }
                Err(error.code)
            }
        }
    }

    /// Sends heartbeats until this time. Partitions to give up lead to another heartbeat at once.
    async fn live(mut self, coordinator: Arc<GroupCoordinator>, until: Instant) -> Self {
        while Instant::now() < until {
            let before = self.owned.clone();
            let answered = self.beat(&coordinator).await;
            let changed = self.owned != before;
            let pause_ms = if changed || answered.is_err() { 100 } else { self.interval_ms };
            tokio::time::sleep(Duration::from_millis(u64::try_from(pause_ms).unwrap())).await;
        }
        self
    }
}

async fn state(world: &World) -> Option<GroupState> {
    let listed = world.coordinator.list(Vec::new(), Vec::new()).await.unwrap();
    listed.into_iter().find(|group| &*group.group_id == GROUP).map(|group| group.state)
}

fn stable() -> Option<GroupState> {
    Some(GroupState::Consumer(State::Stable))
}

/// The partitions of all clients. No partition appears twice.
fn shared(clients: &[Client]) -> usize {
    let mut all = BTreeSet::new();
    assert!(
        clients.iter().flat_map(|client| client.owned.iter()).all(|partition| all.insert(partition)),
        "two readers"
    );
    all.len()
}

/// Its members may come back at any time, and its positions are in another log.
#[tokio::test(start_paused = true)]
async fn an_empty_share_group_stays_and_forgets_deleted_topics() {
    let mut world = World::new(GroupConfig::default()).await;
    let topics = Some(["topic".into()].into());
    let asked = ShareHeartbeat { member_id: "a".into(), topics, ..ShareHeartbeat::default() };
    let joined = world.coordinator.share_heartbeat(GROUP, asked).await.unwrap();
    let begun: Vec<(Uuid, i32)> =
        joined.beginnings.iter().map(|begun| (begun.id.topic_id, begun.id.partition)).collect();
    let topic_id = begun[0].0;
    world.coordinator.share_partitions_have_begun(GROUP, begun, true).await.unwrap();
    // The member is silent, and is removed.
    tokio::time::sleep(Duration::from_secs(30 * 24 * 3600)).await;
    assert_eq!(state(&world).await, Some(GroupState::Share(ShareGroupState::Empty)));
    world.fail_over().await;
    assert_eq!(world.coordinator.share_topics(GROUP).await.unwrap().begun[&topic_id].partitions.len(), 6);
    world.coordinator.topics_deleted(vec![("topic".into(), topic_id)]).await;
    assert!(world.coordinator.share_topics(GROUP).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn members_share_and_survive_their_coordinator() {
    let mut world = World::new(GroupConfig::default()).await;
    let mut clients = [Client::new("a"), Client::new("b")];
    for _ in 0..4 {
        for client in &mut clients {
            client.beat(&world.coordinator).await.unwrap();
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!((state(&world).await, shared(&clients)), (stable(), 6));
    let commit = commit_request(GROUP, "a", clients[0].epoch, 5);
    let before = world.coordinator.consumer_describe(GROUP).await.unwrap();
    let committed = world.coordinator.commit_offsets(commit).await.unwrap();
    assert!(committed[0].partitions[0].1.is_none());
    world.fail_over().await;
    assert_eq!(world.coordinator.consumer_describe(GROUP).await.unwrap(), before);
    for client in &mut clients {
        let (epoch, owned) = (client.epoch, client.owned.clone());
        client.beat(&world.coordinator).await.unwrap();
        assert_eq!((client.epoch, &client.owned), (epoch, &owned), "nothing moves");
    }
    // One client is silent for longer than its session. Then the other one has all partitions.
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_secs(5)).await;
        clients[0].beat(&world.coordinator).await.unwrap();
    }
    assert_eq!(clients[0].owned.count(), 6);
    assert_eq!(clients[1].beat(&world.coordinator).await, Err(ResponseError::UnknownMemberId));
}

#[tokio::test(start_paused = true)]
async fn what_the_log_did_not_take_did_not_happen() {
    let world = World::new(GroupConfig::default()).await;
    let mut first = Client::new("a");
    world.log.inject(world.partition(), Fault::Fail(AppendError::NotEnoughReplicas("1 of 2".into())));
    assert_eq!(first.beat(&world.coordinator).await, Err(ResponseError::CoordinatorNotAvailable));
    assert_eq!(state(&world).await, None);
    first.beat(&world.coordinator).await.unwrap();
    let before = world.coordinator.consumer_describe(GROUP).await.unwrap();
    world.log.inject(world.partition(), Fault::Fail(AppendError::NotEnoughReplicas("1 of 2".into())));
    assert_eq!(Client::new("b").beat(&world.coordinator).await, Err(ResponseError::CoordinatorNotAvailable));
    assert_eq!(world.coordinator.consumer_describe(GROUP).await.unwrap(), before);
    // The removal of a member could not be stored. It is removed later.
    world.log.inject(world.partition(), Fault::Fail(AppendError::NotEnoughReplicas("1 of 2".into())));
    tokio::time::sleep(Duration::from_secs(46)).await;
    assert_eq!(state(&world).await, stable());
    tokio::time::sleep(Duration::from_secs(46)).await;
    assert_eq!(state(&world).await, Some(GroupState::Consumer(State::Empty)));
}

#[tokio::test(start_paused = true)]
async fn five_hundred_join_without_a_storm() {
    let mut world = World::new(GroupConfig::default()).await;
    world.topics(|topics| topics.create("topic2", 1_000));
    let until = Instant::now() + Duration::from_secs(30);
    let mut clients = Vec::new();
    for index in 0..500 {
        let client = Client::new(&format!("m{index}"));
        clients.push(tokio::spawn(client.live(world.coordinator.clone(), until)));
    }
    // Members that join together need only one target.
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(state(&world).await, stable());
    let appends = world.log.appends(world.partition());
    assert!(appends < 1_000, "{appends} appends");
    let mut all = Vec::new();
    for client in clients {
        all.push(client.await.unwrap());
    }
    assert_eq!(shared(&all), 6);
    assert_eq!(world.log.appends(world.partition()), appends, "members that have nothing to do write nothing");
}

#[tokio::test(start_paused = true)]
async fn a_group_changes_its_protocol_at_work() {
    let world = World::new(GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() }).await;
    let mut old = MemberSim::new();
    let joined = world.stable_with_one(&mut old).await;
    assert_eq!(state(&world).await, Some(GroupState::Classic(ClassicState::Stable)));
    let mut new = Client::new("new");
    // "all" is not a valid assignment for consumers.
    assert_eq!(new.beat(&world.coordinator).await, Err(ResponseError::GroupIdNotFound));
    assert_eq!(world.heartbeat(&joined).await, Ok(()));
    let leaving = LeavingMember { member_id: old.id.clone(), instance_id: None, reason: None };
    world.coordinator.leave(GROUP, vec![leaving]).await.unwrap();
    new.beat(&world.coordinator).await.unwrap();
    assert_eq!((state(&world).await, new.owned.count()), (stable(), 6), "a group without members begins anew");
    assert_eq!(world.coordinator.describe(GROUP).await, Ok(None), "it is not a classic one");
    // The old client joins the new group. It needs two joins to get its partitions.
    let mut old = MemberSim::new();
    let joined = old.enter(&world).await;
    assert_eq!((joined.error, joined.members.len()), (None, 0));
    // When the new member leaves, the group becomes classic, and the old member has to join again.
    world.coordinator.consumer_leave(GROUP, "new".into(), None, false).await.unwrap();
    assert_eq!(state(&world).await, Some(GroupState::Classic(ClassicState::PreparingRebalance)));
    assert_eq!(world.heartbeat(&joined).await, Err(ResponseError::IllegalGeneration));
    let again = old.enter(&world).await;
    assert_eq!((again.error, again.members.len(), again.leader), (None, 1, again.member_id.clone()));
}

/// With this policy, a group without members of the new protocol does not become classic.
#[tokio::test(start_paused = true)]
async fn classic_members_that_are_left_alone_read_all_partitions() {
    let mut config = GroupConfig::default();
    config.consumer.migration = MigrationPolicy::Upgrade;
    let mut world = World::new(config).await;
    let (mut new, mut old) = (Client::new("new"), MemberSim::new());
    new.beat(&world.coordinator).await.unwrap();
    let (mut joined, mut has) = enter(&world, &mut old).await;
    for _ in 0..4 {
        tokio::time::sleep(Duration::from_secs(2)).await;
        new.beat(&world.coordinator).await.unwrap();
        if world.heartbeat(&joined).await.is_err() {
            (joined, has) = enter(&world, &mut old).await;
        }
    }
    assert_eq!((state(&world).await, has), (stable(), 3));
    world.coordinator.consumer_leave(GROUP, "new".into(), None, false).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(world.heartbeat(&joined).await, Err(ResponseError::RebalanceInProgress));
    (joined, has) = enter(&world, &mut old).await;
    assert_eq!((state(&world).await, has), (stable(), 6));
    assert_eq!(world.heartbeat(&joined).await, Ok(()));
    world.topics(|topics| topics.grow("topic", 2));
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(world.heartbeat(&joined).await, Err(ResponseError::RebalanceInProgress));
    assert_eq!(enter(&world, &mut old).await.1, 8);
}

/// A classic member joins. Also returns the number of its partitions.
async fn enter(world: &World, member: &mut MemberSim) -> (JoinReply, usize) {
    let joined = member.enter(world).await;
    let synced = world.spawn_sync_request(sync_request(&joined, &[])).await.unwrap();
    assert_eq!((joined.error, synced.error), (None, None));
    (joined, parse_assignment(&synced.assignment).unwrap().partitions.values().map(Vec::len).sum())
}

#[tokio::test(start_paused = true)]
async fn groups_are_deleted_when_nobody_is_there() {
    let mut world = World::new(GroupConfig::default()).await;
    let mut client = Client::new("a");
    client.beat(&world.coordinator).await.unwrap();
    world.coordinator.commit_offsets(commit_request(GROUP, "a", client.epoch, 5)).await.unwrap();
    let delete = || world.coordinator.delete_groups(vec![GROUP.into()]);
    assert_eq!(delete().await, [(GROUP.into(), Err(ResponseError::NonEmptyGroup))]);
    let topic = |name: &str| vec![TopicPartitions { name: name.into(), partitions: vec![0] }];
    let kept = world.coordinator.delete_offsets(GROUP, topic("topic")).await.unwrap();
    assert_eq!(kept[0].partitions, [(0, Some(ResponseError::GroupSubscribedToTopic))]);
    world.coordinator.consumer_leave(GROUP, "a".into(), None, false).await.unwrap();
    assert_eq!(delete().await, [(GROUP.into(), Ok(()))]);
    world.fail_over().await;
    assert_eq!(state(&world).await, None);
    let all = FetchRequest::from_outside(None, false);
    assert_eq!(world.coordinator.fetch_offsets(GROUP, all).await, Ok(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn a_groups_own_configuration_holds() {
    let mut world = World::new(GroupConfig::default()).await;
    world.topics(|topics| topics.configure(GROUP, "consumer.heartbeat.interval.ms", "7000"));
    world.topics(|topics| topics.configure(GROUP, "consumer.session.timeout.ms", "50000"));
    let mut client = Client::new("a");
    client.beat(&world.coordinator).await.unwrap();
    assert_eq!(client.interval_ms, 7_000);
    tokio::time::sleep(Duration::from_millis(49_999)).await;
    assert_eq!(state(&world).await, stable());
    tokio::time::sleep(Duration::from_millis(2)).await;
    assert_eq!(state(&world).await, Some(GroupState::Consumer(State::Empty)));
    // A value outside the broker's limits counts as the nearest allowed one.
    world.topics(|topics| topics.configure(GROUP, "consumer.heartbeat.interval.ms", "1"));
    let request: HeartbeatRequest = client.sim.beat("b", 0, &Partitions::default());
    assert_eq!(world.coordinator.consumer_heartbeat(GROUP, request).await.unwrap().interval_ms, 5_000);
}

#[tokio::test(start_paused = true)]
async fn a_member_soon_has_the_partitions_of_one_that_leaves() {
    let world = World::new(GroupConfig::default()).await;
    let until = Instant::now() + Duration::from_secs(20);
    let live = |id| Client::new(id).live(Arc::clone(&world.coordinator), until);
    let (a, _) = tokio::join!(live("a"), live("b"));
    let before = a.owned.iter().count();
    world.coordinator.consumer_leave(GROUP, "b".into(), None, false).await.unwrap();
    let until = Instant::now() + Duration::from_millis(1_100);
    let a = a.live(Arc::clone(&world.coordinator), until).await;
    assert_eq!(a.owned.iter().count(), 2 * before);
    assert_eq!(a.interval_ms, 5_000, "nobody else is there");
}

#[tokio::test(start_paused = true)]
async fn the_retention_of_offsets_begins_when_the_last_member_leaves() {
    let mut world = World::new(GroupConfig::default()).await;
    world.coordinator.commit_offsets(commit_request(GROUP, "", -1, 42)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(6 * 24 * 3600)).await;

    Client::new("a").beat(&world.coordinator).await.unwrap();
    world.coordinator.consumer_leave(GROUP, "a".into(), None, false).await.unwrap();
    world.assert_retention_begins(42).await;
}
