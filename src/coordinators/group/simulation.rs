//! Tests of the whole coordinator, with a log in memory and a simulated clock: members join, work, are slow and die.

use bytes::{BufMut, Bytes, BytesMut};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

use super::classic::{JoinReply, JoinRequest, LeavingMember, Protocol, State, SyncReply, SyncRequest};
use super::config::GroupConfig;
use super::consumer::heartbeat::HeartbeatRequest;
use super::consumer::partitions::Partitions;
use super::requests::{CommitPartition, CommitRequest, CommitTopic, FetchTopic, FetchedOffset};
use super::test_topics::TestTopics;
use super::*;
use crate::cluster::Delta;
use crate::coordinator::log::{AppendError, LoadError};
use crate::coordinator::memory_log::{Fault, MemoryLog};
use crate::types::Clock;

/// A wall clock that follows tokio's time.
pub struct TokioClock(Instant);

impl TokioClock {
    pub const START_MS: i64 = 1_700_000_000_000;
}

impl Clock for TokioClock {
    fn wall_ms(&self) -> i64 {
        Self::START_MS + self.0.elapsed().as_millis() as i64
    }
}

const PARTITIONS: i32 = 3;
/// The id of the first topic, `topic`.
pub const TOPIC_ID: Uuid = Uuid::from_u128(1);
pub const GROUP: &str = "orders";

pub struct World {
    pub log: Arc<MemoryLog>,
    pub coordinator: Arc<GroupCoordinator>,
    epoch: i32,
    topics: TestTopics,
}

impl World {
    pub async fn new(config: GroupConfig) -> Self {
        Self::with_log(config, MemoryLog::new(PARTITIONS, 1_000_000)).await
    }

    async fn with_log(config: GroupConfig, log: Arc<MemoryLog>) -> Self {
        let clock = Arc::new(TokioClock(Instant::now()));
        let coordinator = Arc::new(GroupCoordinator::new(config, log.clone(), clock));
        let mut world = Self { log, coordinator, epoch: 1, topics: TestTopics::default() };
        world.topics(|topics| topics.create("topic", 6));
        for partition in 0..PARTITIONS {
            world.coordinator.lead(partition, 1);
        }
        world.until_loaded().await;
        world
    }

    async fn until_loaded(&self) {
        while self.coordinator.list(Vec::new(), Vec::new()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Changes the cluster's metadata.
    pub fn topics(&mut self, change: impl FnOnce(&mut TestTopics) -> Delta) {
        let delta = change(&mut self.topics);
        self.coordinator.environment().follow(self.topics.image.clone(), &delta);
    }

    pub fn partition(&self) -> i32 {
        self.coordinator.partition_for(GROUP)
    }

    /// Another broker becomes the leader of the group's partition for a moment. Everything is loaded again.
    pub async fn fail_over(&mut self) {
        self.epoch += 1;
        self.log.set_leader_epoch(self.partition(), self.epoch);
        self.coordinator.resign(self.partition(), Some(self.epoch - 1));
        self.coordinator.lead(self.partition(), self.epoch);
        self.until_loaded().await;
    }

    async fn join(&self, member: &MemberSim) -> JoinReply {
        self.coordinator.join(GROUP, member.join_request()).await
    }

    pub fn spawn_join(&self, member: &MemberSim) -> tokio::task::JoinHandle<JoinReply> {
        let (coordinator, request) = (self.coordinator.clone(), member.join_request());
        tokio::spawn(async move { coordinator.join(GROUP, request).await })
    }

    fn spawn_sync(&self, joined: &JoinReply, assignments: &[(&str, &str)]) -> tokio::task::JoinHandle<SyncReply> {
        self.spawn_sync_request(sync_request(joined, assignments))
    }

    pub fn spawn_sync_request(&self, request: SyncRequest) -> tokio::task::JoinHandle<SyncReply> {
        let coordinator = self.coordinator.clone();
        tokio::spawn(async move { coordinator.sync(GROUP, request).await })
    }

    pub async fn heartbeat(&self, joined: &JoinReply) -> Result<(), ResponseError> {
        self.coordinator.heartbeat(GROUP, &joined.member_id, None, joined.generation).await
    }

    async fn state(&self) -> Option<State> {
        self.coordinator.describe(GROUP).await.unwrap().map(|group| group.state)
    }

    async fn commit(&self, offset: i64) -> Result<Vec<TopicResults>, ResponseError> {
        self.coordinator.commit_offsets(commit_request(GROUP, "", -1, offset)).await
    }

    pub async fn committed(&self) -> i64 {
        let asked = vec![FetchTopic { name: "topic".into(), topic_id: Uuid::nil(), partitions: vec![0] }];
        let fetched =
            self.coordinator.fetch_offsets(GROUP, FetchRequest::from_outside(Some(asked), true)).await.unwrap();
        fetched[0].partitions[0].offset
    }

    /// Checks that the offset stays for the default retention from now on. A new coordinator does not restart that time.
    pub async fn assert_retention_begins(&mut self, offset: i64) {
        let config = GroupConfig::default();
        let retention = Duration::from_millis(config.offsets_retention_ms as u64);
        let check = Duration::from_millis(config.offsets_retention_check_interval_ms as u64);

        tokio::time::sleep(retention / 2).await;
        self.fail_over().await;
        tokio::time::sleep(retention / 2 - check).await;
        assert_eq!(self.committed().await, offset);

        tokio::time::sleep(check * 3).await;
        assert_eq!(self.committed().await, -1);
    }

    /// Creates a stable group with one member.
    pub async fn stable_with_one(&self, member: &mut MemberSim) -> JoinReply {
        let joined = member.enter(self).await;
        let synced = self.spawn_sync(&joined, &[(&joined.member_id, "all")]).await.unwrap();
        assert_eq!(synced.error, None);
        assert_eq!(self.state().await, Some(State::Stable));
        joined
    }
}

#[derive(Clone)]
pub struct MemberSim {
    pub id: Arc<str>,
    pub instance: Option<Arc<str>>,
    pub session_ms: i32,
    pub rebalance_ms: i32,
    pub topic: &'static str,
}

impl MemberSim {
    pub fn new() -> Self {
        Self { id: "".into(), instance: None, session_ms: 10_000, rebalance_ms: 60_000, topic: "topic" }
    }

    fn join_request(&self) -> JoinRequest {
        JoinRequest {
            token: 0,
            member_id: self.id.clone(),
            instance_id: self.instance.clone(),
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            protocol_type: "consumer".into(),
            protocols: vec![Protocol { name: "range".into(), metadata: subscription(&[self.topic]) }],
            session_timeout_ms: self.session_ms,
            rebalance_timeout_ms: self.rebalance_ms,
            reason: None,
            member_id_required: true,
            can_skip_assignment: true,
            fresh_id: Uuid::new_v4(),
            shown: None,
        }
    }

    /// A heartbeat of the consumer protocol. Epoch 0 joins.
    pub fn beat(&self, id: &str, epoch: i32, owned: &Partitions) -> HeartbeatRequest {
        HeartbeatRequest {
            member_id: id.into(),
            epoch,
            instance_id: self.instance.clone(),
            rack_id: None,
            rebalance_timeout_ms: (epoch == 0).then_some(self.rebalance_ms),
            topics: (epoch == 0).then(|| ["topic".into()].into()),
            regex: None,
            assignor: None,
            owned: Some(if epoch == 0 { Partitions::default() } else { owned.clone() }),
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            shown: None,
        }
    }

    /// Joins in two steps, as clients do.
    pub async fn enter(&mut self, world: &World) -> JoinReply {
        let first = world.join(self).await;
        if first.error != Some(ResponseError::MemberIdRequired) {
            return first;
        }
        self.id = first.member_id;
        world.join(self).await
    }
}

fn subscription(topics: &[&str]) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_i32(topics.len() as i32);
    for topic in topics {
        bytes.put_i16(topic.len() as i16);
        bytes.put_slice(topic.as_bytes());
    }
    bytes.put_i32(-1);
    bytes.freeze()
}

pub fn sync_request(joined: &JoinReply, assignments: &[(&str, &str)]) -> SyncRequest {
    SyncRequest {
        token: 0,
        generation: joined.generation,
        member_id: joined.member_id.clone(),
        instance_id: None,
        protocol_type: Some("consumer".into()),
        protocol_name: Some("range".into()),
        assignments: assignments
            .iter()
            .map(|(id, assignment)| (Arc::from(*id), Bytes::copy_from_slice(assignment.as_bytes())))
            .collect::<HashMap<_, _>>(),
    }
}

pub fn commit_request(group: &str, member: &str, generation: i32, offset: i64) -> CommitRequest {
    CommitRequest {
        group_id: group.into(),
        member_id: member.into(),
        instance_id: None,
        generation,
        retention_ms: None,
        version: 9,
        passes_epochs_on: false,
        topics: vec![CommitTopic {
            name: "topic".into(),
            topic_id: TOPIC_ID,
            partitions: vec![CommitPartition { index: 0, offset, leader_epoch: 3, metadata: "note".into() }],
        }],
    }
}

#[test]
fn groups_go_to_the_partitions_that_kafka_gives_them() {
    // "orders".hashCode() is -1008770331 in Java. "polygenelubricants".hashCode() is Integer.MIN_VALUE, whose absolute
    // value is 0 in Kafka.
    assert_eq!(partition_for("orders", 50), 1_008_770_331 % 50);
    assert_eq!(partition_for("polygenelubricants", 50), 0);
    assert_eq!(partition_for("", 50), 0);
    // This character has two UTF-16 code units: 0xd83d * 31 + 0xde00.
    assert_eq!(partition_for("\u{1f600}", 1_000_000_007), 0xd83d * 31 + 0xde00);
}

#[tokio::test(start_paused = true)]
async fn three_members_share_and_one_dies() {
    let world = World::new(GroupConfig::default()).await;
    let begun = Instant::now();
    let mut members = [MemberSim::new(), MemberSim::new(), MemberSim::new()];
    for member in &mut members {
        let first = world.join(member).await;
        assert_eq!(first.error, Some(ResponseError::MemberIdRequired));
        assert!(first.member_id.starts_with("client-"));
        member.id = first.member_id;
    }
    let joins: Vec<_> = members.iter().map(|member| world.spawn_join(member)).collect();
    let mut joined = Vec::new();
    for join in joins {
        joined.push(join.await.unwrap());
    }
    // The first delay, and a second one because members joined during it.
    assert_eq!(begun.elapsed(), Duration::from_millis(6_000));
    let leader = joined.iter().find(|reply| *reply.leader == *reply.member_id).unwrap();
    assert_eq!(leader.members.len(), 3);
    assert!(joined.iter().all(|reply| reply.generation == 1 && reply.error.is_none()));
    assert_eq!(joined.iter().filter(|reply| reply.members.is_empty()).count(), 2);
    let shares: Vec<(&str, &str)> = joined.iter().map(|reply| (&*reply.member_id, "share")).collect();
    let followers: Vec<_> =
        joined.iter().filter(|r| r.member_id != leader.member_id).map(|r| world.spawn_sync(r, &[])).collect();
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(followers.iter().all(|sync| !sync.is_finished()));
    let of_leader = world.spawn_sync(leader, &shares);
    for sync in followers.into_iter().chain([of_leader]) {
        let synced = sync.await.unwrap();
        assert_eq!((synced.error, &synced.assignment[..]), (None, &b"share"[..]));
        assert_eq!(synced.protocol_name.as_deref(), Some("range"));
    }
    assert_eq!(world.state().await, Some(State::Stable));
    // Two members send heartbeats. The third is silent for longer than its session.
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_millis(3_000)).await;
        assert_eq!(world.heartbeat(&joined[0]).await, Ok(()));
        assert_eq!(world.heartbeat(&joined[1]).await, Ok(()));
    }
    tokio::time::sleep(Duration::from_millis(1_001)).await;
    assert_eq!(world.state().await, Some(State::PreparingRebalance));
    assert_eq!(world.heartbeat(&joined[0]).await, Err(ResponseError::RebalanceInProgress));
    assert_eq!(world.heartbeat(&joined[2]).await, Err(ResponseError::UnknownMemberId));
    // The remaining members join again, this time without a delay.
    let again = Instant::now();
    let rejoins: Vec<_> = members[..2].iter().map(|member| world.spawn_join(member)).collect();
    for rejoin in rejoins {
        let reply = rejoin.await.unwrap();
        assert_eq!((reply.error, reply.generation), (None, 2));
    }
    assert_eq!(again.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_slow_member_is_left_behind_at_the_rebalance_timeout() {
    let world = World::new(GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() }).await;
    let mut slow = MemberSim { session_ms: 60_000, rebalance_ms: 20_000, ..MemberSim::new() };
    let old = world.stable_with_one(&mut slow).await;
    let mut quick = MemberSim { rebalance_ms: 5_000, ..MemberSim::new() };
    let begun = Instant::now();
    let joined = quick.enter(&world).await;
    assert_eq!(begun.elapsed(), Duration::from_millis(20_000), "the longest rebalance time-out counts");
    assert_eq!((joined.error, joined.generation, joined.members.len()), (None, 2, 1));
    assert_eq!(joined.leader, joined.member_id);
    assert_eq!(world.heartbeat(&old).await, Err(ResponseError::UnknownMemberId));
    let rejoin = world.join(&slow).await;
    assert_eq!(rejoin.error, Some(ResponseError::UnknownMemberId));
}

#[tokio::test(start_paused = true)]
async fn who_does_not_sync_in_time_is_dropped() {
    let world = World::new(GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() }).await;
    let mut member = MemberSim { session_ms: 1_800_000, rebalance_ms: 30_000, ..MemberSim::new() };
    let joined = member.enter(&world).await;
    tokio::time::sleep(Duration::from_millis(29_999)).await;
    assert_eq!(world.state().await, Some(State::CompletingRebalance));
    assert_eq!(world.heartbeat(&joined).await, Ok(()));
    tokio::time::sleep(Duration::from_millis(2)).await;
    assert_eq!(world.state().await, Some(State::Empty));
    assert_eq!(world.heartbeat(&joined).await, Err(ResponseError::UnknownMemberId));
}

#[tokio::test(start_paused = true)]
async fn an_unused_member_id_expires() {
    let world = World::new(GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() }).await;
    let mut member = MemberSim::new();
    let joined = world.stable_with_one(&mut member).await;
    let mut second = MemberSim::new();
    second.id = world.join(&second).await.member_id;
    // A pending id keeps the rebalance from ending early ...
    let rejoin = world.spawn_join(&member);
    tokio::time::sleep(Duration::from_millis(9_000)).await;
    assert!(!rejoin.is_finished());
    // ... until its session timeout.
    tokio::time::sleep(Duration::from_millis(1_001)).await;
    assert_eq!(rejoin.await.unwrap().generation, joined.generation + 1);
    assert_eq!(world.join(&second).await.error, Some(ResponseError::UnknownMemberId));
}

#[tokio::test(start_paused = true)]
async fn a_group_survives_its_coordinator() {
    let mut world = World::new(GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() }).await;
    let mut member = MemberSim::new();
    let joined = world.stable_with_one(&mut member).await;
    let by_member = commit_request(GROUP, &joined.member_id, joined.generation, 42);
    assert!(world.coordinator.commit_offsets(by_member.clone()).await.is_ok());
    let before = world.coordinator.describe(GROUP).await.unwrap();
    world.fail_over().await;
    assert_eq!(world.coordinator.describe(GROUP).await.unwrap(), before);
    assert_eq!(world.committed().await, 42);
    assert_eq!(world.heartbeat(&joined).await, Ok(()));
    // Its session starts again after the load, and can time out.
    tokio::time::sleep(Duration::from_millis(10_001)).await;
    assert_eq!(world.state().await, Some(State::Empty));
    let refused = world.coordinator.commit_offsets(by_member).await;
    assert_eq!(refused, Err(ResponseError::UnknownMemberId));
}

#[tokio::test(start_paused = true)]
async fn waiting_requests_are_redirected_when_leadership_moves() {
    let world = World::new(GroupConfig::default()).await;
    let mut member = MemberSim::new();
    member.id = world.join(&member).await.member_id;
    let waiting = world.spawn_join(&member);
    tokio::time::sleep(Duration::from_millis(10)).await;
    world.coordinator.resign(world.partition(), None);
    let reply = waiting.await.unwrap();
    assert_eq!((reply.error, reply.member_id), (Some(ResponseError::NotCoordinator), member.id.clone()));
    assert_eq!(world.join(&member).await.error, Some(ResponseError::NotCoordinator));
    assert_eq!(world.commit(1).await, Err(ResponseError::NotCoordinator));
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_fails_is_not_seen() {
    let world = World::new(GroupConfig::default()).await;
    world.commit(5).await.unwrap();
    world.log.inject(world.partition(), Fault::Slow(Duration::from_millis(50)));
    world.log.inject(world.partition(), Fault::Fail(AppendError::NotEnoughReplicas("1 of 2".into())));
    // The first commit is slow, so the next two share a batch. That batch fails, and so does the fetch that would have
    // seen them.
    let (first, second, third, fetched) = tokio::join!(
        world.commit(6),
        async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            world.commit(7).await
        },
        async {
            tokio::time::sleep(Duration::from_millis(2)).await;
            world.commit(8).await
        },
        async {
            tokio::time::sleep(Duration::from_millis(3)).await;
            world.coordinator.fetch_offsets(GROUP, FetchRequest::from_outside(None, false)).await
        }
    );
    assert!(first.is_ok());
    assert_eq!(second, Err(ResponseError::CoordinatorNotAvailable));
    assert_eq!(third, Err(ResponseError::CoordinatorNotAvailable));
    assert_eq!(fetched, Err(ResponseError::NotCoordinator));
    assert_eq!(world.committed().await, 6);
    assert_eq!(world.log.appends(world.partition()), 3);
}

#[tokio::test(start_paused = true)]
async fn commits_that_wait_share_a_batch() {
    let world = World::new(GroupConfig::default()).await;
    world.log.inject(world.partition(), Fault::Slow(Duration::from_millis(100)));
    let commits: Vec<_> = (0..100)
        .map(|offset| {
            let coordinator = world.coordinator.clone();
            tokio::spawn(async move { coordinator.commit_offsets(commit_request(GROUP, "", -1, offset)).await })
        })
        .collect();
    for commit in commits {
        assert!(commit.await.unwrap().is_ok());
    }
    assert_eq!(world.committed().await, 99);
    assert!(world.log.appends(world.partition()) <= 2, "{} appends", world.log.appends(world.partition()));
}

#[tokio::test(start_paused = true)]
async fn a_log_that_does_not_answer_ends_the_request_but_not_the_commit() {
    let world = World::new(GroupConfig::default()).await;
    world.log.inject(world.partition(), Fault::Slow(Duration::from_secs(8)));
    let begun = Instant::now();
    assert_eq!(world.commit(9).await, Err(ResponseError::CoordinatorNotAvailable));
    assert_eq!(begun.elapsed(), Duration::from_secs(5));
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(world.committed().await, 9);
}

#[tokio::test(start_paused = true)]
async fn a_shard_whose_write_has_failed_hides_no_other_groups() {
    let world = World::new(GroupConfig::default()).await;
    let coordinator = &world.coordinator;
    let mut names = (0..).map(|number| format!("other-{number}"));
    let other = names.find(|name| coordinator.partition_for(name) != world.partition()).unwrap();
    coordinator.commit_offsets(commit_request(&other, "", -1, 1)).await.unwrap();

    world.log.inject(world.partition(), Fault::LoseLeadership { survives: false });
    assert_eq!(world.commit(1).await, Err(ResponseError::NotCoordinator));

    let (available, errors) = coordinator.list_available(Vec::new(), Vec::new()).await;
    assert_eq!((available.len(), errors), (1, vec![ResponseError::NotCoordinator]));
    assert_eq!(coordinator.list(Vec::new(), Vec::new()).await, Ok(available));
}

#[tokio::test(start_paused = true)]
async fn an_append_that_survives_the_loss_of_leadership_is_there_after_the_load() {
    for survives in [true, false] {
        let mut world = World::new(GroupConfig::default()).await;
        world.commit(1).await.unwrap();
        world.log.inject(world.partition(), Fault::LoseLeadership { survives });
        assert_eq!(world.commit(2).await, Err(ResponseError::NotCoordinator));
        assert_eq!(world.commit(3).await, Err(ResponseError::NotCoordinator));
        world.fail_over().await;
        assert_eq!(world.committed().await, if survives { 2 } else { 1 });
    }
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_whose_append_is_in_doubt_comes_back_by_itself() {
    for survives in [true, false] {
        let world = World::new(GroupConfig::default()).await;
        world.commit(1).await.unwrap();
        // The writes of a leader that was cut off for some seconds. Its leadership and epoch stay.
        world.log.inject(world.partition(), Fault::LoseLeadership { survives });
        assert_eq!(world.commit(2).await, Err(ResponseError::NotCoordinator));
        // Another broker could lead by now, so clients look for it.
        assert_eq!(world.commit(3).await, Err(ResponseError::NotCoordinator));
        let not_leader = LoadError::NotLeader { partition: world.partition(), leader_epoch: 1 };
        (0..3).for_each(|_| world.log.fail_load(world.partition(), not_leader.clone()));
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(world.commit(4).await, Err(ResponseError::NotCoordinator));
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(world.committed().await, if survives { 2 } else { 1 });
        world.commit(5).await.unwrap();
        assert_eq!(world.committed().await, 5);
        // It does not come back after another broker has taken over.
        world.log.inject(world.partition(), Fault::LoseLeadership { survives });
        assert_eq!(world.commit(6).await, Err(ResponseError::NotCoordinator));
        world.coordinator.resign(world.partition(), Some(2));
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(world.commit(7).await, Err(ResponseError::NotCoordinator));
    }
}

#[tokio::test(start_paused = true)]
async fn members_stay_when_their_broker_stood_still() {
    let world = World::new(GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() }).await;
    let joined = world.stable_with_one(&mut MemberSim::new()).await;
    tokio::time::advance(Duration::from_secs(14)).await;
    assert_eq!(world.heartbeat(&joined).await, Ok(()));
    tokio::time::sleep(Duration::from_millis(10_001)).await;
    assert_eq!(world.heartbeat(&joined).await, Err(ResponseError::UnknownMemberId));
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_is_made_again_with_the_same_epoch_has_one_coordinator() {
    let world = World::new(GroupConfig::default()).await;
    world.log.inject(world.partition(), Fault::LoseLeadership { survives: false });
    world.commit(1).await.unwrap_err();
    // The topic is deleted and created while the old coordinator waits for its next attempt.
    world.coordinator.resign(world.partition(), None);
    world.coordinator.lead(world.partition(), 1);
    world.until_loaded().await;
    world.commit(2).await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(world.log.loads(world.partition()), 2, "the old one ends");
    assert_eq!(world.committed().await, 2);
}

#[tokio::test(start_paused = true)]
async fn assignments_that_cannot_be_stored_make_the_members_join_again() {
    let world = World::new(GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() }).await;
    let mut member = MemberSim::new();
    let joined = member.enter(&world).await;
    world.log.inject(world.partition(), Fault::Fail(AppendError::NotEnoughReplicas("1 of 2".into())));
    let synced = world.spawn_sync(&joined, &[(&joined.member_id, "all")]).await.unwrap();
    assert_eq!(synced.error, Some(ResponseError::CoordinatorNotAvailable));
    assert_eq!(world.state().await, Some(State::PreparingRebalance));
    let joined = world.join(&member).await;
    assert_eq!((joined.error, joined.generation), (None, 2));
    // Too large for any batch. The members get an error, and other groups do not notice.
    let huge = "x".repeat(2_000_000);
    let synced = world.spawn_sync(&joined, &[(&joined.member_id, &huge)]).await.unwrap();
    assert_eq!(synced.error, Some(ResponseError::UnknownServerError));
    world.commit(1).await.unwrap_err();
    assert!(world.coordinator.commit_offsets(commit_request("other", "", -1, 1)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_new_group_that_cannot_be_stored_is_gone() {
    let world = World::new(GroupConfig::default()).await;
    world.log.inject(world.partition(), Fault::Fail(AppendError::Storage("the disk is full".into())));
    let mut member = MemberSim { instance: Some("one".into()), ..MemberSim::new() };
    assert_eq!(member.enter(&world).await.error, Some(ResponseError::NotCoordinator));
    assert_eq!(world.state().await, None);
}

#[tokio::test(start_paused = true)]
async fn while_loading_heartbeats_are_answered_and_the_rest_waits() {
    let log = MemoryLog::new(PARTITIONS, 1_000_000);
    let clock = Arc::new(TokioClock(Instant::now()));
    let coordinator = GroupCoordinator::new(GroupConfig::default(), log.clone(), clock);
    assert_eq!(coordinator.heartbeat(GROUP, "m", None, 1).await, Err(ResponseError::NotCoordinator));
    let partition = coordinator.partition_for(GROUP);
    log.fail_load(partition, LoadError::Storage("a bad sector".into()));
    coordinator.lead(partition, 4);
    assert_eq!(coordinator.heartbeat(GROUP, "m", None, 1).await, Ok(()));
    let commit = coordinator.commit_offsets(commit_request(GROUP, "", -1, 1)).await;
    assert_eq!(commit, Err(ResponseError::CoordinatorLoadInProgress));
    assert_eq!(coordinator.list(Vec::new(), Vec::new()).await, Err(ResponseError::CoordinatorLoadInProgress));
    // The failed load is repeated.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(coordinator.heartbeat(GROUP, "m", None, 1).await, Err(ResponseError::UnknownMemberId));
    assert_eq!(coordinator.list(Vec::new(), Vec::new()).await, Ok(Vec::new()));
    // A late message about an older epoch has no effect.
    coordinator.resign(partition, Some(3));
    assert_eq!(coordinator.list(Vec::new(), Vec::new()).await, Ok(Vec::new()));
    assert_eq!(coordinator.heartbeat(GROUP, "m", None, 1).await, Err(ResponseError::UnknownMemberId));
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_panics_is_loaded_again() {
    let world = World::new(GroupConfig::default()).await;
    world.commit(5).await.unwrap();
    let failed = world.coordinator.read(world.partition(), |_| -> () { panic!("a defect, for the test's sake") }).await;
    assert_eq!(failed, Err(ResponseError::NotCoordinator));
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(world.committed().await, 5);
    world.commit(6).await.unwrap();
    assert_eq!(world.committed().await, 6);
}

#[tokio::test(start_paused = true)]
async fn offsets_expire_and_empty_groups_go() {
    let config = GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() };
    let retention = Duration::from_millis(config.offsets_retention_ms as u64);
    let check = Duration::from_millis(config.offsets_retention_check_interval_ms as u64);
    let mut world = World::new(config).await;
    let mut member = MemberSim { session_ms: 1_800_000, ..MemberSim::new() };
    let joined = world.stable_with_one(&mut member).await;
    let of_member = commit_request(GROUP, &joined.member_id, joined.generation, 42);
    world.coordinator.commit_offsets(of_member).await.unwrap();
    // While a member subscribes to the topic, its offsets never expire.
    let mut lived = Duration::ZERO;
    while lived < retention * 2 {
        tokio::time::sleep(Duration::from_secs(600)).await;
        lived += Duration::from_secs(600);
        assert_eq!(world.heartbeat(&joined).await, Ok(()));
    }
    assert_eq!(world.committed().await, 42);
    let leaving = LeavingMember { member_id: joined.member_id.clone(), instance_id: None, reason: None };
    assert_eq!(world.coordinator.leave(GROUP, vec![leaving]).await, Ok(vec![Ok(())]));
    assert_eq!(world.state().await, Some(State::Empty));
    // Now the retention begins. A change of the coordinator does not restart it.
    tokio::time::sleep(retention / 2).await;
    world.fail_over().await;
    tokio::time::sleep(retention / 2 - check).await;
    assert_eq!(world.committed().await, 42);
    tokio::time::sleep(check * 2).await;
    assert_eq!(world.state().await, None);
    assert_eq!(world.committed().await, -1);
    world.fail_over().await;
    assert_eq!(world.state().await, None);
}

#[tokio::test(start_paused = true)]
async fn an_old_offset_outlasts_a_short_absence_of_its_subscriber() {
    let world = World::new(GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() }).await;
    let member_of = |topic| MemberSim { session_ms: 1_800_000, topic, ..MemberSim::new() };
    let stay = async |joined: &JoinReply, days: u32| {
        for _ in 0..days * 24 * 6 {
            tokio::time::sleep(Duration::from_secs(600)).await;
            assert_eq!(world.heartbeat(joined).await, Ok(()));
        }
    };
    let first = world.stable_with_one(&mut member_of("topic")).await;
    world.coordinator.commit_offsets(commit_request(GROUP, &first.member_id, first.generation, 42)).await.unwrap();
    stay(&first, 8).await;

    let leaving = LeavingMember { member_id: first.member_id.clone(), instance_id: None, reason: None };
    assert_eq!(world.coordinator.leave(GROUP, vec![leaving]).await, Ok(vec![Ok(())]));
    let second = world.stable_with_one(&mut member_of("other")).await;
    stay(&second, 6).await;
    assert_eq!(world.committed().await, 42);
    stay(&second, 2).await;
    assert_eq!(world.committed().await, -1);
}

#[tokio::test(start_paused = true)]
async fn a_commit_to_an_empty_group_gets_the_whole_retention() {
    let mut world = World::new(GroupConfig::default()).await;
    world.stable_with_one(&mut MemberSim::new()).await;
    // The member is silent, and is removed.
    tokio::time::sleep(Duration::from_secs(60)).await;
    world.commit(42).await.unwrap();
    tokio::time::sleep(Duration::from_secs(6 * 24 * 3600)).await;

    world.commit(3).await.unwrap();
    world.assert_retention_begins(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_clients_own_retention_time_counts() {
    let world = World::new(GroupConfig::default()).await;
    let request = CommitRequest { retention_ms: Some(60_000), ..commit_request(GROUP, "", -1, 5) };
    world.coordinator.commit_offsets(request).await.unwrap();
    assert_eq!(world.committed().await, 5);
    tokio::time::sleep(Duration::from_millis(600_001)).await;
    assert_eq!(world.committed().await, -1);
    assert_eq!(world.state().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_is_made_again_inherits_no_offset_with_a_retention_time() {
    let mut world = World::new(GroupConfig::default()).await;
    let request = CommitRequest { retention_ms: Some(3_600_000), ..commit_request(GROUP, "", -1, 5) };
    world.coordinator.commit_offsets(request).await.unwrap();
    world.fail_over().await;
    assert_eq!(world.committed().await, 5);

    // No coordinator hears of the deletion.
    world.topics(|topics| topics.delete("topic"));
    world.topics(|topics| topics.create("topic", 6));
    world.fail_over().await;
    let all = world.coordinator.fetch_offsets(GROUP, FetchRequest::from_outside(None, false)).await.unwrap();
    assert!(all.is_empty());
}

#[tokio::test(start_paused = true)]
async fn offsets_of_deleted_topics_go() {
    let world = World::new(GroupConfig::default()).await;
    world.commit(5).await.unwrap();
    world.coordinator.topics_deleted(vec![("topic".into(), Uuid::from_u128(8))]).await;
    assert_eq!(world.committed().await, 5, "another topic of the same name");
    world.coordinator.topics_deleted(vec![("topic".into(), TOPIC_ID)]).await;
    assert_eq!(world.committed().await, -1);
}

#[tokio::test(start_paused = true)]
async fn offsets_of_deleted_topics_go_although_the_log_refuses_at_first() {
    let world = World::new(GroupConfig::default()).await;
    world.commit(5).await.unwrap();
    world.log.inject(world.partition(), Fault::Fail(AppendError::NotEnoughReplicas("1 of 2".into())));
    world.log.inject(world.partition(), Fault::Fail(AppendError::Storage("the disk is full".into())));
    world.coordinator.topics_deleted(vec![("topic".into(), TOPIC_ID)]).await;
    assert_eq!(world.committed().await, 5);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(world.committed().await, -1);
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_is_made_again_inherits_no_offsets() {
    let mut world = World::new(GroupConfig::default()).await;
    world.commit(5).await.unwrap();
    world.topics(|topics| topics.create("other", 1));
    let of_other = CommitTopic {
        name: "other".into(),
        topic_id: Uuid::from_u128(2),
        partitions: vec![CommitPartition { index: 0, offset: 9, leader_epoch: 0, metadata: "".into() }],
    };
    let to_other = CommitRequest { topics: vec![of_other], ..commit_request(GROUP, "", -1, 0) };
    world.coordinator.commit_offsets(to_other).await.unwrap();
    // No coordinator hears of the deletion.
    world.topics(|topics| topics.delete("topic"));
    world.topics(|topics| topics.create("topic", 6));
    let asked = |topic_id| FetchTopic { name: "topic".into(), topic_id, partitions: vec![0] };
    let fetch = async |world: &World, topic_id| {
        let asked = FetchRequest::from_outside(Some(vec![asked(topic_id)]), true);
        world.coordinator.fetch_offsets(GROUP, asked).await.unwrap()[0].partitions[0].offset
    };
    assert_eq!(fetch(&world, TOPIC_ID).await, 5);
    assert_eq!(fetch(&world, Uuid::from_u128(3)).await, -1, "the offset is one of the old topic");
    world.fail_over().await;
    let all = world.coordinator.fetch_offsets(GROUP, FetchRequest::from_outside(None, false)).await.unwrap();
    let left: Vec<(&str, i64)> = all.iter().map(|topic| (&*topic.name, topic.partitions[0].offset)).collect();
    assert_eq!(left, [("other", 9)]);
}

#[tokio::test(start_paused = true)]
async fn a_late_commit_for_a_deleted_topic_leaves_the_offset_of_the_new_one() {
    let mut world = World::new(GroupConfig::default()).await;
    world.topics(|topics| topics.delete("topic"));
    world.topics(|topics| topics.create("topic", 6));
    let topic_id = world.topics.id("topic");
    let mut request = commit_request(GROUP, "", -1, 7);
    request.topics[0].topic_id = topic_id;
    world.coordinator.commit_offsets(request).await.unwrap();

    let late = world.coordinator.commit_offsets(commit_request(GROUP, "", -1, 500)).await.unwrap();
    assert_eq!(late[0].partitions, [(0, Some(ResponseError::UnknownTopicOrPartition))]);
    let asked = vec![FetchTopic { name: "topic".into(), topic_id, partitions: vec![0] }];
    let found = world.coordinator.fetch_offsets(GROUP, FetchRequest::from_outside(Some(asked), true)).await.unwrap();
    assert_eq!(found[0].partitions[0].offset, 7);
}

#[tokio::test(start_paused = true)]
async fn thousands_of_groups_load_and_leave() {
    let world = World::new(GroupConfig::default()).await;
    for index in 0..2_000 {
        world.coordinator.commit_offsets(commit_request(&format!("g{index}"), "", -1, index)).await.unwrap();
    }
    assert_eq!(world.coordinator.list(Vec::new(), Vec::new()).await.unwrap().len(), 2_000);
    assert_eq!(world.coordinator.list(vec!["empty".into()], Vec::new()).await.unwrap().len(), 2_000);
    assert_eq!(world.coordinator.list(vec!["Stable".into()], Vec::new()).await.unwrap().len(), 0);
    let second = World::with_log(GroupConfig::default(), world.log.clone()).await;
    let asked = vec![FetchTopic { name: "topic".into(), topic_id: TOPIC_ID, partitions: vec![0, 1] }];
    let fetched =
        second.coordinator.fetch_offsets("g1234", FetchRequest::from_outside(Some(asked), true)).await.unwrap();
    let expected = FetchedOffset { partition: 0, offset: 1234, leader_epoch: 3, metadata: "note".into(), error: None };
    assert_eq!(fetched[0].partitions, vec![expected, FetchedOffset::none(1, None)]);
    let all: Vec<Arc<str>> = (0..2_000).map(|index| format!("g{index}").into()).collect();
    let deleted = second.coordinator.delete_groups(all.clone()).await;
    assert_eq!(deleted, all.iter().map(|id| (id.clone(), Ok(()))).collect::<Vec<_>>());
    let again = second.coordinator.delete_groups(vec!["g1".into()]).await;
    assert_eq!(again, [("g1".into(), Err(ResponseError::GroupIdNotFound))]);
    let third = World::with_log(GroupConfig::default(), world.log.clone()).await;
    assert!(third.coordinator.list(Vec::new(), Vec::new()).await.unwrap().is_empty());
}
