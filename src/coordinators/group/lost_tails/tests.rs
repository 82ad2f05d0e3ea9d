//! Members that run while their partition loses its tail. Real clients: `compat-tests/cluster/lost_tails.py`.

use kafka_protocol::ResponseError::{CoordinatorLoadInProgress, UnknownMemberId};

use super::*;
use crate::coordinator::log::{AppendError, TransactionEnd};
use crate::coordinator::memory_log::Fault;
use crate::coordinator::records::Producer;
use crate::group::classic::JoinReply;
use crate::group::config::GroupConfig;
use crate::group::consumer::partitions::Partitions;
use crate::group::records::Fencing;
use crate::group::requests::{CommitPartition, CommitRequest};
use crate::group::shard::stale_commits::DoubtfulCommit;
use crate::group::simulation::{GROUP, MemberSim, World, commit_request};
use crate::group::stale_commits::Transaction;
use crate::protocol::end_marker::EndMarker;

/// Versions of OffsetCommit. Both send a leader epoch.
const OLD: i16 = 7;
const NEW: i16 = 8;

async fn commit(world: &World, member: &JoinReply, version: i16, offset: i64) -> Result<(), ResponseError> {
    let mut request = commit_request(GROUP, &member.member_id, member.generation, offset);
    request.version = version;
    world.coordinator.commit_offsets(request).await?[0].partitions[0].1.map_or(Ok(()), Err)
}

async fn member_at(offset: i64, version: i16) -> (World, JoinReply) {
    let world = World::new(GroupConfig::default()).await;
    let member = world.stable_with_one(&mut MemberSim::new()).await;
    commit(&world, &member, version, offset).await.unwrap();
    (world, member)
}

/// The leader answers that its log went on at offset 5.
async fn correct(world: &World) -> Result<Option<String>, ResponseError> {
    correct_to(world, 5).await
}

async fn correct_to(world: &World, offset: i64) -> Result<Option<String>, ResponseError> {
    let outdated = world.coordinator.read(world.partition(), |shard| shard.outdated_offsets(None)).await?;
    let resumed_at = outdated.iter().map(|one| (one.losses, offset)).collect();
    let answers = Answers { resumed_at, ..Answers::default() };
    world.coordinator.correct(world.partition(), outdated, answers).await
}

#[tokio::test(start_paused = true)]
async fn a_member_commits_nothing_beyond_a_loss_and_is_fenced_once() {
    for offset in [3, 10] {
        let (mut world, member) = member_at(offset, OLD).await;
        world.topics(|topics| topics.lose_tail("topic"));
        world.fail_over().await;
        assert_eq!(commit(&world, &member, OLD, 25).await, Err(CoordinatorLoadInProgress));

        correct(&world).await.unwrap();
        world.fail_over().await;
        assert_eq!(commit(&world, &member, OLD, 25).await, Err(UnknownMemberId));
        assert_eq!(world.committed().await, offset.min(5));

        let member = world.stable_with_one(&mut MemberSim::new()).await;
        correct(&world).await.unwrap();
        assert_eq!(commit(&world, &member, OLD, 25).await, Ok(()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_only_passes_leader_epochs_on_is_fenced_whatever_its_version() {
    let (mut world, member) = member_at(3, NEW).await;
    let mut request = commit_request(GROUP, &member.member_id, member.generation, 10);
    (request.version, request.passes_epochs_on) = (NEW, true);
    world.coordinator.commit_offsets(request).await.unwrap();

    world.topics(|topics| topics.lose_tail("topic"));
    correct(&world).await.unwrap();
    assert_eq!(commit(&world, &member, NEW, 25).await, Err(UnknownMemberId));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_checks_leader_epochs_stays() {
    let (mut world, member) = member_at(10, NEW).await;
    world.topics(|topics| topics.lose_tail("topic"));
    correct(&world).await.unwrap();
    assert_eq!(commit(&world, &member, NEW, 7).await, Ok(()));
}

/// It may have got that offset while the partition was offline. Then it has no leader epoch to check.
#[tokio::test(start_paused = true)]
async fn a_new_client_is_fenced_if_its_offset_has_no_epoch_and_is_beyond_the_loss() {
    for (offset, outcome) in [(5, Ok(())), (6, Err(UnknownMemberId))] {
        let mut world = World::new(GroupConfig::default()).await;
        let member = world.stable_with_one(&mut MemberSim::new()).await;
        let mut request = commit_request(GROUP, &member.member_id, member.generation, offset);
        request.version = 9;
        request.topics[0].partitions[0].leader_epoch = -1;
        world.coordinator.commit_offsets(request).await.unwrap();

        world.topics(|topics| topics.lose_tail("topic"));
        world.fail_over().await;
        assert_eq!(commit(&world, &member, NEW, 25).await, Err(CoordinatorLoadInProgress));
        correct(&world).await.unwrap();
        assert_eq!(world.committed().await, 5);
        assert_eq!(commit(&world, &member, NEW, 25).await, outcome);
    }
}

#[tokio::test(start_paused = true)]
async fn an_offset_with_the_leader_epoch_of_another_cluster_goes_back_too() {
    let mut world = World::new(GroupConfig::default()).await;
    let mut copied = commit_request(GROUP, "", -1, 10);
    copied.topics[0].partitions[0].leader_epoch = 70;
    world.coordinator.commit_offsets(copied).await.unwrap();

    world.topics(|topics| topics.lose_tail("topic"));
    correct(&world).await.unwrap();
    assert_eq!(world.committed().await, 5);
}

async fn commit_with_epoch(world: &World, member: &JoinReply, offset: i64, leader_epoch: i32) {
    let mut request = commit_request(GROUP, &member.member_id, member.generation, offset);
    request.topics[0].partitions[0].leader_epoch = leader_epoch;
    assert_eq!(world.coordinator.commit_offsets(request).await.unwrap()[0].partitions, [(0, None)]);
}

#[tokio::test(start_paused = true)]
async fn a_leader_epoch_shows_a_commit_of_lost_records_without_any_leader() {
    for (offset, leader_epoch, corrected) in [(10, 3, 5), (4, 3, 4), (10, 5, 10)] {
        let (mut world, member) = offline_after_loss().await;
        commit_with_epoch(&world, &member, offset, leader_epoch).await;
        world.fail_over().await;
        correct(&world).await.unwrap();
        assert_eq!(world.committed().await, corrected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_epoch_that_is_only_passed_on_shows_nothing() {
    for (version, passes_epochs_on) in [(OLD, false), (NEW, true)] {
        let mut world = World::new(GroupConfig::default()).await;
        world.topics(|topics| topics.lose_tail("topic"));
        world.topics(|topics| topics.resume_at("topic", 5));

        let request = CommitRequest { version, passes_epochs_on, ..commit_request(GROUP, "", -1, 10) };
        world.coordinator.commit_offsets(request).await.unwrap();
        correct(&world).await.unwrap();
        assert_eq!(world.committed().await, 10);
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_commit_goes_back_if_no_leader_has_gone_on_yet() {
    let mut world = World::new(GroupConfig::default()).await;
    let member = world.stable_with_one(&mut MemberSim::new()).await;
    world.topics(|topics| topics.lose_tail("topic"));

    commit_with_epoch(&world, &member, 10, -1).await;
    correct(&world).await.unwrap();
    assert_eq!(world.committed().await, 5);
}

/// Commits for two partitions, and returns the offset of the first one. Its leader answers `log_end`, if it is asked, and
/// that its log went on at offset 5.
async fn commit_with_end(world: &World, member: &JoinReply, offset: i64, log_end: Option<i64>) -> i64 {
    let mut request = commit_request(GROUP, &member.member_id, member.generation, offset);
    let partitions = &mut request.topics[0].partitions;
    partitions[0].leader_epoch = -1;
    partitions.push(CommitPartition { index: 1, offset: 0, ..partitions[0].clone() });

    let asked = request.clone();
    let doubtful = world.coordinator.read(world.partition(), move |shard| shard.doubtful_commits(&asked, false)).await;
    let log_ends = log_end.map(|end| (("topic".into(), 0), end)).into_iter().collect();
    let resumed_at = log_end.map(|_| (("topic".into(), 0), 5)).into_iter().collect();
    let results =
        world.coordinator.commit_within(request, None, doubtful.unwrap(), &log_ends, &resumed_at).await.unwrap();
    assert_eq!(results[0].partitions, [(0, None), (1, None)]);
    world.committed().await
}

#[tokio::test(start_paused = true)]
async fn commits_must_be_within_the_log_until_the_group_has_read_new_records_for_a_while() {
    let (mut world, member) = member_at(3, NEW).await;
    world.topics(|topics| topics.lose_tail("topic"));
    assert_eq!(commit_with_end(&world, &member, 10, Some(9)).await, 3);
    correct(&world).await.unwrap();
    assert_eq!(commit_with_end(&world, &member, 4, None).await, 4);
    world.fail_over().await;

    assert_eq!(commit_with_end(&world, &member, 10, None).await, 4);
    assert_eq!(commit_with_end(&world, &member, 10, Some(9)).await, 4);
    assert_eq!(commit_with_end(&world, &member, 7, Some(7)).await, 7);
    world.fail_over().await;
    assert_eq!(commit_with_end(&world, &member, 10, Some(9)).await, 7);

    // Time alone does not end it.
    tokio::time::sleep(Duration::from_secs(301)).await;
    let member = world.stable_with_one(&mut MemberSim::new()).await;
    assert_eq!(commit_with_end(&world, &member, 10, Some(9)).await, 7);
    assert_eq!(commit_with_end(&world, &member, 9, Some(9)).await, 9);
    assert_eq!(commit_with_end(&world, &member, 100, None).await, 100);
}

#[tokio::test(start_paused = true)]
async fn a_member_can_go_back_while_its_partition_has_no_leader() {
    let (mut world, member) = member_at(10, NEW).await;
    world.topics(|topics| topics.lose_tail("topic"));
    world.topics(|topics| topics.lose_leader("topic"));
    assert_eq!(commit_with_end(&world, &member, 11, None).await, 10);
    assert_eq!(commit_with_end(&world, &member, 8, None).await, 8);

    correct(&world).await.unwrap();
    assert_eq!(world.committed().await, 5);
}

#[tokio::test(start_paused = true)]
async fn a_commit_from_outside_must_be_within_the_log_if_the_group_has_an_offset() {
    let mut world = World::new(GroupConfig::default()).await;
    world.topics(|topics| topics.lose_tail("topic"));
    world.topics(|topics| topics.resume_at("topic", 5));

    let outsider = JoinReply::refused(UnknownMemberId, "");
    assert_eq!(commit_with_end(&world, &outsider, 10, Some(7)).await, 10);
    assert_eq!(commit_with_end(&world, &outsider, 20, Some(15)).await, 10);
    assert_eq!(commit_with_end(&world, &outsider, 20, Some(20)).await, 20);
    assert_eq!(commit_with_end(&world, &outsider, 30, Some(15)).await, 30, "it is beyond the end on purpose");
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_may_be_of_lost_records_does_not_forget_earlier_losses() {
    let mut world = World::new(GroupConfig::default()).await;
    let member = world.stable_with_one(&mut MemberSim::new()).await;
    world.topics(|topics| topics.lose_tail("topic"));
    world.topics(|topics| topics.resume_at("topic", 5));
    commit_with_epoch(&world, &member, 900, 5).await;
    world.topics(|topics| topics.lose_tail_in("topic", 6));
    world.topics(|topics| topics.lose_leader("topic"));

    commit_with_epoch(&world, &member, 1000, 5).await;
    commit_with_epoch(&world, &member, 1000, -1).await;
    let outdated = world.coordinator.read(world.partition(), |shard| shard.outdated_offsets(None)).await.unwrap();
    assert_eq!(outdated[0].losses.first, 6);
}

/// What the leader of partition 0 answers.
#[derive(Clone, Copy)]
struct Leader {
    end: Option<i64>,
    resumed_at: Option<i64>,
}

impl Leader {
    const AWAY: Self = Self { end: None, resumed_at: None };

    fn at(end: i64) -> Self {
        Self { end: Some(end), resumed_at: Some(5) }
    }
}

/// A commit without a leader epoch, whose coordinator waits for the leader.
struct Waiting {
    request: CommitRequest,
    transaction: Option<Transaction>,
    doubtful: Vec<DoubtfulCommit>,
}

impl Waiting {
    const PRODUCER: Producer = Producer { id: 7, epoch: 0 };

    async fn outside(world: &World, offset: i64) -> Self {
        Self::new(world, offset, None).await
    }

    async fn in_transaction(world: &World, offset: i64) -> Self {
        let verified_at = Some(world.coordinator.environment.moments.now());
        Self::new(world, offset, Some(Transaction { producer: Self::PRODUCER, verified_at })).await
    }

    async fn new(world: &World, offset: i64, transaction: Option<Transaction>) -> Self {
        let mut request = commit_request(GROUP, "", -1, offset);
        request.topics[0].partitions[0].leader_epoch = -1;

        let asked = request.clone();
        let choose = move |shard: &GroupShard| shard.doubtful_commits(&asked, transaction.is_some());
        let doubtful = world.coordinator.read(world.partition(), choose).await.unwrap();
        Self { request, transaction, doubtful }
    }

    /// Returns the group's offset after the end of the transaction, and after the next correction.
    async fn finish(self, world: &World, leader: Leader) -> Result<i64, ResponseError> {
        let answer = |offset: Option<i64>| offset.map(|offset| (("topic".into(), 0), offset)).into_iter().collect();
        let ends = answer(leader.end);
        let resumed_at = answer(leader.resumed_at);
        let results =
            world.coordinator.commit_within(self.request, self.transaction, self.doubtful, &ends, &resumed_at).await;

        world.coordinator.end_transaction(world.partition(), commit_marker()).await.unwrap();
        results?[0].partitions[0].1.map_or(Ok(()), Err)?;
        correct(world).await.unwrap();
        Ok(world.committed().await)
    }
}

fn commit_marker() -> TransactionEnd {
    let Producer { id, epoch } = Waiting::PRODUCER;
    let marker = EndMarker { producer_id: id, producer_epoch: epoch, coordinator_epoch: 0, committed: true };
    TransactionEnd { marker, version_2: false, repeated_by: None, is_manual: false }
}

async fn transact(world: &World, offset: i64, leader: Leader) -> Result<i64, ResponseError> {
    Waiting::in_transaction(world, offset).await.finish(world, leader).await
}

#[tokio::test(start_paused = true)]
async fn a_transaction_commits_up_to_the_loss() {
    for (before, is_corrected, log_end, stored) in
        [(3, true, 7, 5), (3, true, 10, 10), (3, false, 7, 5), (9, false, 7, 5)]
    {
        let (mut world, _) = member_at(before, NEW).await;
        world.topics(|topics| topics.lose_tail("topic"));
        if is_corrected {
            correct(&world).await.unwrap();
        }
        assert_eq!(transact(&world, 10, Leader::at(log_end)).await, Ok(stored));
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_commits_up_to_the_second_loss_if_it_has_read_on_after_the_first() {
    for (between, stored) in [(5, 5), (6, 8)] {
        let (mut world, _) = member_at(3, NEW).await;
        world.topics(|topics| topics.lose_tail("topic"));
        correct(&world).await.unwrap();
        assert_eq!(transact(&world, between, Leader::at(7)).await, Ok(between));

        world.topics(|topics| topics.lose_tail_in("topic", 6));
        correct_to(&world, 8).await.unwrap();
        assert_eq!(transact(&world, 10, Leader::at(9)).await, Ok(stored));
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_commit_within_the_log_counts_before_the_leader_has_reported_the_loss() {
    for in_transaction in [true, false] {
        let mut world = World::new(GroupConfig::default()).await;
        world.topics(|topics| topics.lose_tail("topic"));

        let commit = match in_transaction {
            true => Waiting::in_transaction(&world, 8).await,
            false => Waiting::outside(&world, 8).await,
        };
        assert_eq!(commit.finish(&world, Leader::at(8)).await, Ok(8));
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_goes_back_after_a_loss_during_its_comparison() {
    let mut world = World::new(GroupConfig::default()).await;
    world.coordinator.commit_offsets(commit_request(GROUP, "", -1, 3)).await.unwrap();
    world.topics(|topics| topics.lose_tail("topic"));
    correct(&world).await.unwrap();

    let commit = Waiting::outside(&world, 8).await;
    world.topics(|topics| topics.lose_tail_in("topic", 6));
    assert_eq!(commit.finish(&world, Leader::at(8)).await, Ok(5));
}

#[tokio::test(start_paused = true)]
async fn an_offset_with_a_new_leader_epoch_stays_if_it_comes_again_without_one() {
    let mut world = World::new(GroupConfig::default()).await;
    let member = world.stable_with_one(&mut MemberSim::new()).await;
    world.topics(|topics| topics.lose_tail("topic"));
    commit_with_epoch(&world, &member, 8, 5).await;

    assert_eq!(transact(&world, 8, Leader::at(8)).await, Ok(8));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_tries_again_until_the_leader_answers() {
    for (before, log_end, stored) in [(None, 8, 8), (None, 7, 5), (Some(3), 8, 8), (Some(3), 7, 5), (Some(10), 8, 8)] {
        let mut world = World::new(GroupConfig::default()).await;
        if let Some(offset) = before {
            world.coordinator.commit_offsets(commit_request(GROUP, "", -1, offset)).await.unwrap();
        }
        world.topics(|topics| topics.lose_tail("topic"));
        world.topics(|topics| topics.lose_leader("topic"));

        assert_eq!(transact(&world, 8, Leader::AWAY).await, Err(CoordinatorLoadInProgress), "{before:?}");
        assert_eq!(world.committed().await, before.unwrap_or(-1));
        assert_eq!(transact(&world, 8, Leader::at(log_end)).await, Ok(stored));
    }
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_may_not_commit_hears_that_while_the_leader_is_away() {
    let mut world = World::new(GroupConfig::default()).await;
    world.stable_with_one(&mut MemberSim::new()).await;
    world.topics(|topics| topics.lose_tail("topic"));

    let mut commit = Waiting::in_transaction(&world, 8).await;
    commit.request.member_id = "stranger".into();
    commit.request.generation = 1;
    assert_eq!(commit.finish(&world, Leader::AWAY).await, Err(UnknownMemberId));
}

/// The log's end would skip new records, and the group's old offset would repeat some.
#[tokio::test(start_paused = true)]
async fn a_commit_of_lost_records_comes_again_if_the_leader_does_not_tell_where_it_went_on() {
    for before in [None, Some(3), Some(9)] {
        let mut world = World::new(GroupConfig::default()).await;
        if let Some(offset) = before {
            world.coordinator.commit_offsets(commit_request(GROUP, "", -1, offset)).await.unwrap();
        }
        world.topics(|topics| topics.lose_tail("topic"));
        world.topics(|topics| topics.resume_at("topic", 5));

        let leader = Leader { resumed_at: None, ..Leader::at(7) };
        assert_eq!(transact(&world, 10, leader).await, Err(CoordinatorLoadInProgress), "{before:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_from_outside_waits_for_a_leader_unless_the_partition_is_offline() {
    let mut world = World::new(GroupConfig::default()).await;
    world.coordinator.commit_offsets(commit_request(GROUP, "", -1, 3)).await.unwrap();
    world.topics(|topics| topics.lose_tail("topic"));
    correct(&world).await.unwrap();

    let commit = Waiting::outside(&world, 10).await;
    assert_eq!(commit.finish(&world, Leader::AWAY).await, Err(CoordinatorLoadInProgress));
    assert_eq!(world.committed().await, 3);

    world.topics(|topics| topics.lose_leader("topic"));
    assert_eq!(Waiting::outside(&world, 10).await.finish(&world, Leader::AWAY).await, Ok(10));
}

/// The leader has reported that it went on at offset 5, and is gone.
async fn offline_after_loss() -> (World, JoinReply) {
    let mut world = World::new(GroupConfig::default()).await;
    let member = world.stable_with_one(&mut MemberSim::new()).await;
    world.topics(|topics| topics.lose_tail("topic"));
    world.topics(|topics| topics.resume_at("topic", 5));
    world.topics(|topics| topics.lose_leader("topic"));
    (world, member)
}

#[tokio::test(start_paused = true)]
async fn a_fetch_needs_no_leader_to_correct_an_offset_for_one_reported_loss() {
    for (has_second_loss, fetched) in [(false, 5), (true, 10)] {
        let (mut world, member) = offline_after_loss().await;
        commit_with_epoch(&world, &member, 10, 3).await;
        if has_second_loss {
            // That election may have brought the records back.
            world.topics(|topics| topics.lose_tail_in("topic", 7));
        }
        assert_eq!(world.committed().await, fetched);
    }
}

#[tokio::test(start_paused = true)]
async fn the_search_finds_an_offset_that_a_later_commit_has_outdated() {
    let mut world = World::new(GroupConfig::default()).await;
    world.topics(|topics| topics.lose_tail("topic"));
    world.topics(|topics| topics.resume_at("topic", 5));
    tokio::spawn(Arc::clone(&world.coordinator).keep_correcting_offsets());
    tokio::time::sleep(2 * INTERVAL).await;

    // Its leader epoch is from before the loss. Nobody fetches the offset.
    world.coordinator.commit_offsets(commit_request(GROUP, "", -1, 10)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(61)).await;
    let offsets = world.coordinator.read(world.partition(), |shard| shard.all_offsets()).await.unwrap();
    assert_eq!(offsets[0].1.offset, 5);
}

#[tokio::test(start_paused = true)]
async fn a_group_gets_its_first_offset_even_from_a_commit_of_lost_records() {
    for (log_end, stored) in [(Some(7), 5), (None, 10)] {
        let mut world = World::new(GroupConfig::default()).await;
        let member = world.stable_with_one(&mut MemberSim::new()).await;
        world.topics(|topics| topics.lose_tail("topic"));
        world.topics(|topics| topics.resume_at("topic", 5));
        assert_eq!(commit_with_end(&world, &member, 10, log_end).await, stored);
        assert_eq!(commit_with_end(&world, &member, 10, Some(6)).await, stored);
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_broker_compares_commits_also_after_its_next_start() {
    let mut world = World::new(GroupConfig::default()).await;
    world.coordinator.commit_offsets(commit_request(GROUP, "", -1, 3)).await.unwrap();
    world.topics(|topics| topics.create(GROUP_METADATA_TOPIC, 3));
    world.coordinator.fence_at_load(&world.coordinator.environment.topics().image, Rewind::Unsynced);
    world.fail_over().await;
    tokio::time::sleep(Duration::from_secs(301)).await;
    world.fail_over().await;

    let member = world.stable_with_one(&mut MemberSim::new()).await;
    assert_eq!(commit_with_end(&world, &member, 10, Some(5)).await, 3);
    assert_eq!(commit_with_end(&world, &member, 4, Some(5)).await, 4);
}

#[tokio::test(start_paused = true)]
async fn a_fenced_member_cannot_commit_from_outside_the_group() {
    let (mut world, _) = member_at(10, OLD).await;
    world.topics(|topics| topics.lose_tail("topic"));
    correct(&world).await.unwrap();
    let outsider = JoinReply::refused(UnknownMemberId, "");
    assert_eq!(commit(&world, &outsider, OLD, 25).await, Err(UnknownMemberId));
    assert_eq!(commit(&world, &outsider, NEW, 0).await, Ok(()), "tools can reset the offsets");

    tokio::time::sleep(Duration::from_secs(301)).await;
    assert_eq!(commit(&world, &outsider, OLD, 25).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_group_that_commits_in_transactions_is_neither_held_nor_fenced() {
    let (mut world, member) = member_at(3, OLD).await;
    let send_offset = async |world: &World, offset| {
        let mut request = commit_request(GROUP, "", -1, offset);
        request.topics[0].partitions[0].leader_epoch = -1;
        let producer = Producer { id: 7, epoch: 0 };
        let results = world.coordinator.commit_transactional_offsets(producer, request, async || Ok(())).await;
        assert_eq!(results.unwrap()[0].partitions, [(0, None)]);
    };
    send_offset(&world, 4).await;
    world.topics(|topics| topics.lose_tail("topic"));
    correct(&world).await.unwrap();
    send_offset(&world, 5).await;

    let pending = world.coordinator.read(world.partition(), |shard| shard.all_pending_offsets()).await.unwrap();
    assert_eq!(pending[0].2.fencing, Fencing::Never);
    assert_eq!(world.heartbeat(&member).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_fetch_does_not_get_the_offset_of_a_transaction_that_ends_during_its_check() {
    let mut world = World::new(GroupConfig::default()).await;
    world.coordinator.commit_offsets(commit_request(GROUP, "", -1, 3)).await.unwrap();
    let request = commit_request(GROUP, "", -1, 10);
    let producer = Producer { id: 7, epoch: 0 };
    world.coordinator.commit_transactional_offsets(producer, request, async || Ok(())).await.unwrap();
    world.topics(|topics| topics.lose_tail("topic"));

    // The shard gets the check, then the marker, and then the fetch itself.
    let (fetched, ended) = tokio::join!(
        world.coordinator.fetch_offsets(GROUP, FetchRequest::from_outside(None, true)),
        world.coordinator.end_transaction(world.partition(), commit_marker()),
    );
    assert_eq!((fetched, ended), (Err(CoordinatorLoadInProgress), Ok(())));

    correct(&world).await.unwrap();
    assert_eq!(world.committed().await, 5);
}

#[tokio::test(start_paused = true)]
async fn a_failed_write_leaves_the_fencing_to_the_next_try() {
    let mut world = World::new(GroupConfig::default()).await;
    let mut reset = commit_request(GROUP, "", -1, 10);
    reset.topics[0].partitions[0].leader_epoch = -1;
    world.coordinator.commit_offsets(reset).await.unwrap();
    let beat = |epoch| MemberSim::new().beat("member", epoch, &Partitions::default());
    let epoch = world.coordinator.consumer_heartbeat(GROUP, beat(0)).await.unwrap().epoch;
    world.topics(|topics| topics.lose_tail("topic"));

    world.log.inject(world.partition(), Fault::Fail(AppendError::NotEnoughReplicas("1 of 2".into())));
    correct(&world).await.unwrap_err();
    correct(&world).await.unwrap();
    assert_eq!(world.coordinator.consumer_heartbeat(GROUP, beat(epoch)).await.unwrap_err().code, UnknownMemberId);
}

#[tokio::test(start_paused = true)]
async fn the_only_broker_fences_at_its_first_load_and_moves_no_offset() {
    for (version, rewind, stays) in
        [(OLD, Rewind::Unsynced, false), (NEW, Rewind::Unsynced, true), (NEW, Rewind::Whole, false)]
    {
        let (mut world, member) = member_at(10, version).await;
        world.topics(|topics| topics.create(GROUP_METADATA_TOPIC, 3));
        world.coordinator.fence_at_load(&world.coordinator.environment.topics().image, rewind);
        world.fail_over().await;
        assert_eq!(world.heartbeat(&member).await.is_ok(), stays);
        assert_eq!(world.committed().await, 10);

        let member = world.stable_with_one(&mut MemberSim::new()).await;
        world.fail_over().await;
        assert_eq!(world.heartbeat(&member).await, Ok(()));
    }
}

/// The only broker is restored, and the first write of the group's shard has this fault.
async fn restore(world: &mut World, fault: Fault) {
    world.topics(|topics| topics.create(GROUP_METADATA_TOPIC, 3));
    world.coordinator.fence_at_load(&world.coordinator.environment.topics().image, Rewind::Whole);
    world.log.inject(world.partition(), fault);
    world.fail_over().await;
}

fn full_disk() -> Fault {
    Fault::Fail(AppendError::Storage("the disk is full".into()))
}

#[tokio::test(start_paused = true)]
async fn the_only_broker_tries_until_its_fence_is_stored() {
    for fault in [full_disk(), Fault::LoseLeadership { survives: false }] {
        let (mut world, member) = member_at(10, NEW).await;
        restore(&mut world, fault).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(!world.coordinator.environment.rewinds.lock().contains_key(&world.partition()));

        world.fail_over().await;
        assert_eq!(world.heartbeat(&member).await, Err(UnknownMemberId));
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_commits_nothing_while_its_fence_is_not_stored() {
    let mut world = World::new(GroupConfig::default()).await;
    let joining = MemberSim::new().beat("member", 0, &Partitions::default());
    let generation = world.coordinator.consumer_heartbeat(GROUP, joining).await.unwrap().epoch;
    let request = |offset| commit_request(GROUP, "member", generation, offset);
    world.coordinator.commit_offsets(request(10)).await.unwrap();

    restore(&mut world, full_disk()).await;
    assert_eq!(world.coordinator.commit_offsets(request(25)).await.unwrap_err(), CoordinatorLoadInProgress);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(world.coordinator.commit_offsets(request(25)).await.unwrap_err(), UnknownMemberId);
    assert_eq!(world.committed().await, 10);
}
