//! Tests of offsets in transactions with the whole coordinator, a log in memory and a simulated clock.

use super::classic::LeavingMember;
use super::config::GroupConfig;
use super::consumer::partitions::Partitions;
use super::requests::{CommitRequest, FetchTopic};
use super::simulation::{GROUP, MemberSim, TOPIC_ID, World, commit_request, sync_request};
use super::*;
use crate::coordinator::log::AppendError;
use crate::coordinator::memory_log::Fault;
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::Batches;
use std::time::Duration;

const PRODUCER: Producer = Producer { id: 7, epoch: 3 };

/// The result of the only partition.
async fn commit(world: &World, request: CommitRequest) -> Result<(), ResponseError> {
    let results = world.coordinator.commit_transactional_offsets(PRODUCER, request, || async { Ok(()) }).await?;
    results[0].partitions[0].1.map_or(Ok(()), Err)
}

async fn end(world: &World, committed: bool) -> Result<(), ResponseError> {
    let marker = EndMarker { producer_id: 7, producer_epoch: 3, coordinator_epoch: 0, committed };
    let end = TransactionEnd { marker, version_2: false, repeated_by: None, is_manual: false };
    world.coordinator.end_transaction(world.partition(), end).await
}

/// The committed offset, -1 if there is none.
async fn read(world: &World, require_stable: bool) -> Result<i64, ResponseError> {
    let asked = vec![FetchTopic { name: "topic".into(), topic_id: TOPIC_ID, partitions: vec![0] }];
    let request = FetchRequest::from_outside(Some(asked), require_stable);
    let fetched = world.coordinator.fetch_offsets(GROUP, request).await?;
    let partition = &fetched[0].partitions[0];
    partition.error.map_or(Ok(partition.offset), Err)
}

#[tokio::test(start_paused = true)]
async fn offsets_count_after_the_end_of_their_transaction() {
    let mut world = World::new(GroupConfig::default()).await;
    world.coordinator.commit_offsets(commit_request(GROUP, "", -1, 1)).await.unwrap();
    for (offset, committed, read_then) in [(2, true, 2), (3, false, 2), (4, true, 4)] {
        let before = read(&world, true).await.unwrap();
        commit(&world, commit_request(GROUP, "", -1, offset)).await.unwrap();
        assert_eq!(read(&world, true).await, Err(ResponseError::UnstableOffsetCommit));
        assert_eq!(read(&world, false).await, Ok(before));
        world.fail_over().await;
        assert_eq!(read(&world, true).await, Err(ResponseError::UnstableOffsetCommit));
        end(&world, committed).await.unwrap();
        assert_eq!(read(&world, true).await, Ok(read_then));
        end(&world, committed).await.unwrap();
        world.fail_over().await;
        assert_eq!(read(&world, true).await, Ok(read_then), "also after a repeated marker");
    }
}

/// Requests that come together share batches, but not with a transaction.
#[tokio::test(start_paused = true)]
async fn batches_of_transactions_keep_their_place_in_the_log() {
    let world = World::new(GroupConfig::default()).await;
    // From now on, nobody need ask the transaction's coordinator.
    commit(&world, commit_request(GROUP, "", -1, 8)).await.unwrap();
    let plain = |offset| world.coordinator.commit_offsets(commit_request(GROUP, "", -1, offset));
    let in_transaction = || commit(&world, commit_request(GROUP, "", -1, 9));
    let (first, second, third, fourth, fifth, ended, sixth) =
        tokio::join!(plain(1), plain(2), plain(3), in_transaction(), in_transaction(), end(&world, true), plain(4),);
    assert!([first, second, third, sixth].iter().all(Result::is_ok));
    assert_eq!((fourth, fifth, ended), (Ok(()), Ok(()), Ok(())));
    let batches = world.log.batches(world.partition());
    let headers = batches.iter().flat_map(|batch| Batches::new(batch)).map(|batch| batch.unwrap().header);
    let seen: Vec<_> = headers
        .map(|h| (h.record_count, h.attributes.is_transactional(), h.attributes.is_control(), h.producer_id))
        .collect();
    let expected =
        [(1, true, false, 7), (3, false, false, -1), (2, true, false, 7), (1, true, true, 7), (1, false, false, -1)];
    assert_eq!(seen, expected);
    assert_eq!(read(&world, true).await, Ok(4), "the last one counts");
}

#[tokio::test(start_paused = true)]
async fn what_the_log_refuses_concerns_only_its_producer() {
    let world = World::new(GroupConfig::default()).await;
    commit(&world, commit_request(GROUP, "", -1, 5)).await.unwrap();
    world.log.inject(world.partition(), Fault::Fail(AppendError::Producer(ResponseError::InvalidProducerEpoch)));
    let plain = world.coordinator.commit_offsets(commit_request(GROUP, "", -1, 6));
    let (ended, after) = tokio::join!(end(&world, true), plain);
    assert_eq!(ended, Err(ResponseError::InvalidProducerEpoch));
    assert_eq!(after, Err(ResponseError::CoordinatorNotAvailable), "it may try again");
    assert_eq!(read(&world, false).await, Ok(-1));
    assert_eq!(read(&world, true).await, Err(ResponseError::UnstableOffsetCommit));
    end(&world, true).await.unwrap();
    assert_eq!(read(&world, true).await, Ok(5));
}

#[tokio::test(start_paused = true)]
async fn members_of_classic_groups_commit_also_during_a_rebalance() {
    let world = World::new(GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() }).await;
    let mut member = MemberSim { instance: Some("one".into()), ..MemberSim::new() };
    let joined = member.enter(&world).await;
    let asked = |member_id: &str, instance: Option<&str>, generation| CommitRequest {
        instance_id: instance.map(Arc::from),
        version: 4,
        passes_epochs_on: false,
        ..commit_request(GROUP, member_id, generation, 1)
    };
    // The member has joined, and has no assignment yet.
    let id = &*joined.member_id;
    assert_eq!(commit(&world, asked(id, Some("one"), joined.generation)).await, Ok(()));
    let synced = world.spawn_sync_request(sync_request(&joined, &[(id, "all")])).await.unwrap();
    assert_eq!(synced.error, None);
    for (request, expected) in [
        (asked(id, None, joined.generation), Ok(())),
        (asked(id, Some("one"), joined.generation + 1), Err(ResponseError::IllegalGeneration)),
        (asked("other", Some("one"), joined.generation), Err(ResponseError::FencedInstanceId)),
        (asked("other", None, joined.generation), Err(ResponseError::UnknownMemberId)),
        (asked(id, Some("two"), joined.generation), Err(ResponseError::UnknownMemberId)),
        (asked("", None, -1), Ok(())),
        (CommitRequest { group_id: "none".into(), ..asked(id, None, 1) }, Err(ResponseError::IllegalGeneration)),
        (CommitRequest { group_id: "".into(), ..asked("", None, -1) }, Err(ResponseError::InvalidGroupId)),
    ] {
        let shown = format!("{request:?}");
        assert_eq!(commit(&world, request).await, expected, "{shown}");
    }
}

#[tokio::test(start_paused = true)]
async fn members_of_the_consumer_protocol_commit_with_their_epoch() {
    let world = World::new(GroupConfig::default()).await;
    let sim = MemberSim::new();
    let beat = sim.beat("a", 0, &Partitions::default());
    let epoch = world.coordinator.consumer_heartbeat(GROUP, beat).await.unwrap().epoch;
    let asked = |member_id, epoch, version| CommitRequest { version, ..commit_request(GROUP, member_id, epoch, 1) };
    for (request, expected) in [
        (asked("a", epoch, 3), Ok(())),
        (asked("", -1, 0), Ok(())),
        (asked("b", epoch, 3), Err(ResponseError::UnknownMemberId)),
        (asked("a", -1, 3), Err(ResponseError::IllegalGeneration)),
        (asked("a", epoch + 1, 5), Err(ResponseError::IllegalGeneration)),
        (asked("a", epoch + 1, 6), Err(ResponseError::StaleMemberEpoch)),
    ] {
        let shown = format!("{request:?}");
        assert_eq!(commit(&world, request).await, expected, "{shown}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_does_not_expire_during_a_transaction() {
    let config = GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() };
    let long = Duration::from_millis(config.offsets_retention_ms as u64) * 2;
    let mut world = World::new(config).await;
    let joined = world.stable_with_one(&mut MemberSim::new()).await;
    world.coordinator.commit_offsets(commit_request(GROUP, &joined.member_id, joined.generation, 1)).await.unwrap();
    commit(&world, commit_request(GROUP, &joined.member_id, joined.generation, 2)).await.unwrap();
    let leaving = LeavingMember { member_id: joined.member_id.clone(), instance_id: None, reason: None };
    world.coordinator.leave(GROUP, vec![leaving]).await.unwrap();
    tokio::time::sleep(long).await;
    assert_eq!(read(&world, false).await, Ok(1));
    world.fail_over().await;
    end(&world, true).await.unwrap();
    assert_eq!(read(&world, true).await, Ok(2));
    tokio::time::sleep(long).await;
    assert_eq!(read(&world, true).await, Ok(-1));
    assert!(world.coordinator.list(Vec::new(), Vec::new()).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn what_is_deleted_during_a_transaction_does_not_come_back() {
    let mut world = World::new(GroupConfig::default()).await;
    for deletes_group in [true, false] {
        commit(&world, commit_request(GROUP, "", -1, 2)).await.unwrap();
        if deletes_group {
            assert_eq!(world.coordinator.delete_groups(vec![GROUP.into()]).await, [(GROUP.into(), Ok(()))]);
        } else {
            world.coordinator.topics_deleted(vec![("topic".into(), TOPIC_ID)]).await;
        }
        end(&world, true).await.unwrap();
        assert_eq!(read(&world, true).await, Ok(-1));
        world.fail_over().await;
        assert_eq!(read(&world, true).await, Ok(-1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_cleanup_of_a_deleted_topic_keeps_a_pending_offset_of_the_new_one() {
    for (commits, expected) in [(true, 7), (false, -1)] {
        let mut world = World::new(GroupConfig::default()).await;
        world.coordinator.commit_offsets(commit_request(GROUP, "", -1, 500)).await.unwrap();
        world.topics(|topics| topics.finalise());
        world.topics(|topics| topics.delete("topic"));
        world.topics(|topics| topics.create("topic", 6));
        let topic_id = Uuid::from_u128(2);
        let mut request = commit_request(GROUP, "", -1, 7);
        request.topics[0].topic_id = topic_id;
        commit(&world, request).await.unwrap();

        world.coordinator.topics_deleted(vec![("topic".into(), TOPIC_ID)]).await;
        world.fail_over().await;
        end(&world, commits).await.unwrap();

        let asked = vec![FetchTopic { name: "topic".into(), topic_id, partitions: vec![0] }];
        let found = world.coordinator.fetch_offsets(GROUP, FetchRequest::from_outside(Some(asked), true)).await;
        assert_eq!(found.unwrap()[0].partitions[0].offset, expected);
        let surveyed = world.coordinator.survey().await.groups.remove(0).offsets.remove(0).1;
        assert_eq!(surveyed.first().map_or(-1, |committed| committed.offset), expected, "for the lag");

        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert_eq!(read(&world, true).await, Ok(-1), "the old offset goes afterwards");
    }
}

/// Nothing would ever end such an offset.
#[tokio::test(start_paused = true)]
async fn a_transactions_coordinator_is_asked_once() {
    let world = World::new(GroupConfig::default()).await;
    let questions = std::cell::Cell::new(0);
    let verify = || async {
        questions.set(questions.get() + 1);
        Ok(())
    };
    for (offset, asked) in [(1, 1), (2, 1), (3, 2)] {
        let request = commit_request(GROUP, "", -1, offset);
        world.coordinator.commit_transactional_offsets(PRODUCER, request, verify).await.unwrap();
        assert_eq!(questions.get(), asked);
        if offset == 2 {
            end(&world, true).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_that_come_after_the_end_of_their_transaction_are_refused() {
    let world = World::new(GroupConfig::default()).await;
    let questions = std::cell::Cell::new(0);
    // The transaction ends while its coordinator's answer is on its way.
    let verify = || async {
        questions.set(questions.get() + 1);
        if questions.get() > 1 {
            return Err(ResponseError::InvalidTxnState);
        }
        end(&world, false).await
    };
    let late = commit_request(GROUP, "", -1, 5);
    let answer = world.coordinator.commit_transactional_offsets(PRODUCER, late, verify).await;
    assert_eq!((answer, questions.get()), (Err(ResponseError::InvalidTxnState), 2));
    assert_eq!(read(&world, true).await, Ok(-1));
}
