//! Logs with damaged runs: what a repair leaves, and what a patch takes from another replica.

use bytes::Bytes;
use std::collections::{BTreeSet, HashSet};

use super::transactions::{copy, end, produce};
use super::*;
use crate::log::patch::{PATCH_RUNS, Source};
use crate::log::repair::{
    has_free_offsets, has_stand_ins_around, remove_damaged, remove_false_commits, restore_commit_markers,
};
use crate::log::transactions::removed;
use crate::protocol::batch_builder::retain;
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::{BatchView, TimestampType, empty_batch, stamp};
use crate::protocol::records::RecordReader;
use crate::sim::memory_store::Fault;
use crate::store::{NewRun, Replacement};

async fn all_batches(log: &PartitionLog) -> Bytes {
    let (from_offset, end_offset) = (log.start_offset(), log.end_offset());
    let range = ReadRange { from_offset, end_offset, max_bytes: 1 << 20, at_least_one: true, most_bytes: 1 << 20 };
    log.read(&range).await.expect("read").pieces.concat().into()
}

/// The first offsets of the batches that Kafka's consumer hands out with `read_committed`.
async fn visible(log: &PartitionLog) -> BTreeSet<i64> {
    let stable_offset = log.last_stable_offset(log.end_offset()).expect("rows");
    let mut later = log.aborted_between(0, stable_offset).expect("rows");
    let (mut aborting, mut visible) = (HashSet::new(), BTreeSet::new());
    let records = all_batches(log).await;
    for batch in Batches::new(&records).flatten().filter(|batch| batch.header.base_offset < stable_offset) {
        let begun = later.extract_if(.., |one| one.first_offset <= batch.header.last_offset());
        aborting.extend(begun.map(|one| one.producer_id));
        match EndMarker::parse(&batch) {
            Some(marker) if !marker.committed => drop(aborting.remove(&marker.producer_id)),
            None if batch.header.record_count > 0 && !aborting.contains(&batch.header.producer_id) => {
                visible.insert(batch.header.base_offset);
            }
            _ => {}
        }
    }
    visible
}

/// Two producers with committed and aborted transactions, each batch in a run of its own. Also returns where the
/// committed batches begin.
fn with_transactions() -> (Fixture, BTreeSet<i64>) {
    let leader = fixture();
    let (log, mut committed) = (&leader.log, BTreeSet::new());
    committed.extend([produce(log, 7, 0, 0), produce(log, 8, 0, 0)]);
    end(log, 7, 1, true);
    end(log, 8, 1, true);
    produce(log, 7, 1, 0);
    produce(log, 7, 1, 2);
    end(log, 7, 2, false);
    committed.insert(produce(log, 7, 2, 0));
    end(log, 7, 3, true);
    (leader, committed)
}

async fn repaired(damaged: Fixture) -> Fixture {
    let store: Arc<dyn LogStore> = damaged.store.clone();
    let broken = damaged.store.broken();
    assert_eq!(remove_damaged(store, &broken).await, Ok(broken.len()));
    reopened(damaged.store)
}

#[tokio::test]
async fn a_repair_removes_no_run_that_has_failed_after_its_check() {
    let starts = Vec::from_iter(with_transactions().0.store.run_starts());
    for later_failure in [starts[0], starts[3]] {
        let (damaged, _) = with_transactions();
        damaged.store.break_run(starts[2]);
        let listed = damaged.store.broken();
        damaged.store.break_run(later_failure);

        assert!(remove_damaged(damaged.store.clone(), &listed).await.is_err());
        assert_eq!(damaged.store.broken().len(), 2);
    }
}

#[tokio::test]
async fn transactions_end_as_they_did_whichever_batches_a_repair_removes() {
    let starts = with_transactions().0.store.run_starts();
    for chosen in 1..1_u32 << starts.len() {
        let (leader, committed) = with_transactions();
        let lost: BTreeSet<i64> =
            (0..).zip(&starts).filter(|(bit, _)| chosen >> bit & 1 == 1).map(|(_, at)| *at).collect();
        lost.iter().for_each(|base_offset| leader.store.break_run(*base_offset));
        let (leader, follower) = (repaired(leader).await, fixture());
        // A new follower knows only what the batches say.
        copy(&leader.log, &follower.log).await;
        for log in [&leader.log, &follower.log] {
            assert_eq!(visible(log).await, &committed - &lost, "without {lost:?}");
            assert_eq!(log.last_stable_offset(log.end_offset()), Ok(log.end_offset()), "without {lost:?}");
        }
        let next = produce(&leader.log, 7, 3, 0);
        end(&leader.log, 7, 4, true);
        assert!(visible(&leader.log).await.contains(&next), "without {lost:?}");
    }
}

/// A log with two records for each of these leader epochs, each pair in a run of its own.
fn with_epochs(epochs: &[i32]) -> Fixture {
    let fixture = fixture();
    for (sequence, epoch) in (0..).step_by(2).zip(epochs) {
        append_in_epoch(&fixture.log, &idempotent(0, sequence, 2), *epoch).expect("appended");
    }
    fixture
}

#[tokio::test]
async fn a_gap_before_the_first_known_epoch_hides_no_epoch_from_a_follower() {
    let (leader, follower) = (fixture(), fixture());
    let append = |to: &Fixture, records: Bytes| {
        to.log.append_replicated(&records, &Copying::with(removed(0))).expect("queued");
        settle(&*to.store);
    };
    append(&leader, [empty_batch(5, 5, 2), empty_batch(9, 9, 3)].concat().into());

    append(&follower, leader.log.empty_batch_at(4).expect("rows"));
    copy(&leader.log, &follower.log).await;
    assert_eq!([5, 9].map(|offset| follower.log.epoch_at(offset)), [Ok(Some(2)), Ok(Some(3))]);
}

#[tokio::test]
async fn a_log_with_too_new_an_epoch_is_mended_from_its_leader() {
    let (leader, follower) = (with_epochs(&[1, 1, 2]), fixture());
    follower.log.append_replicated(&empty_batch(1, 1, 2), &Copying::with(removed(0))).expect("queued");
    settle(&*follower.store);
    copy(&leader.log, &follower.log).await;
    follower.store.break_run(2);

    let mut patch = follower.log.begin_patch(2..6, PATCH_RUNS).await.expect("a patch");
    patch.source = Source::Leader;
    patch.add(&follower.log, &all_batches(&leader.log).await, &[]).expect("batches");
    assert!(patch.damage.is_some());
    assert_eq!(patch.first_missing(2), None);
}

#[tokio::test]
async fn a_leader_with_too_new_an_epoch_takes_what_its_follower_has_committed() {
    let (follower, leader) = (with_epochs(&[1, 1, 2]), fixture());
    leader.log.append_replicated(&empty_batch(1, 1, 2), &Copying::with(removed(0))).expect("queued");
    settle(&*leader.store);
    copy(&follower.log, &leader.log).await;
    leader.store.break_run(2);

    for (source, committed_end, is_mended) in
        [(Source::Follower, 6, true), (Source::Follower, 2, false), (Source::Uncompared, 6, false)]
    {
        let mut patch = leader.log.begin_patch(2..6, PATCH_RUNS).await.expect("a patch");
        patch.source = source;
        patch.source_committed_end = committed_end;
        patch.add(&leader.log, &all_batches(&follower.log).await, &[]).expect("batches");
        assert_eq!(patch.first_missing(2).is_none(), is_mended, "committed below {committed_end}");
    }
}

#[tokio::test]
async fn a_copy_of_a_hole_takes_no_discarded_tail_for_the_missing_records() {
    let (damaged, intact) = (with_epochs(&[1, 1, 2, 2, 2]), with_epochs(&[1, 1, 2, 2, 2]));
    let deposed = with_epochs(&[1, 1, 1, 1]);
    [4, 6].into_iter().for_each(|base_offset| damaged.store.break_run(base_offset));
    let (leader, follower) = (repaired(damaged).await, fixture());
    copy(&leader.log, &follower.log).await;
    assert_eq!(follower.log.diverging_epoch(1, 8), Ok(Some((1, 4))));

    let mut patch = follower.log.begin_patch(0..10, PATCH_RUNS).await.expect("read");
    let added = patch.add(&follower.log, &all_batches(&deposed.log).await, &[]).expect("added");
    assert!(added.differs && patch.added_bytes() == 0);

    patch.add(&follower.log, &all_batches(&intact.log).await, &[]).expect("added");
    assert_eq!(patch.apply(&follower.log).await, Ok(true));
    assert_eq!(all_batches(&follower.log).await, all_batches(&intact.log).await);
}

#[tokio::test]
async fn an_open_transaction_without_its_first_batch_can_still_be_aborted() {
    let leader = fixture();
    produce(&leader.log, 7, 0, 0);
    end(&leader.log, 7, 1, true);
    let first = produce(&leader.log, 7, 1, 0);
    produce(&leader.log, 7, 1, 2);
    [first - 1, first].into_iter().for_each(|base_offset| leader.store.break_run(base_offset));
    let (leader, follower) = (repaired(leader).await, fixture());
    assert_eq!(leader.log.last_stable_offset(leader.log.end_offset()), Ok(first));
    end(&leader.log, 7, 2, false);
    copy(&leader.log, &follower.log).await;
    for log in [&leader.log, &follower.log] {
        assert_eq!(visible(log).await, [0].into());
        assert_eq!(log.last_stable_offset(log.end_offset()), Ok(log.end_offset()));
    }
}

#[tokio::test]
async fn a_commit_marker_is_not_restored_during_a_truncation() {
    let Fixture { log, store, .. } = fixture();
    produce(&log, 7, 0, 0);
    let marker = end(&log, 7, 1, true);
    (0..2).for_each(|_| append_plain(&log));
    let local_id = log.place().local_id;
    let replaced = store.list_runs(local_id, marker, 1).await.expect("runs");
    assert_eq!(store.replace(Replacement { local_id, replaced, runs: Vec::new(), state: Vec::new() }).await, Ok(true));

    store.hold();
    let truncated = log.truncate(marker + 2);
    assert_eq!(restore_commit_markers(&log, 0, &[]).await, Err(LogError::Truncating(id())));
    assert!(!store.run_starts().contains(&marker));

    store.release();
    truncated.await.expect("truncated");
    assert_eq!(restore_commit_markers(&log, 0, &[]).await, Ok(true));
    assert!(store.run_starts().contains(&marker));
}

/// Truncates as a follower of `leader` does, and then does the mender's part.
async fn truncate_to_end_of(leader: &PartitionLog, log: &Arc<PartitionLog>) {
    let cut = leader.end_offset();
    let open = leader.open_at(cut).expect("rows");
    assert_eq!(has_stand_ins_around(log, cut, &open).await, Ok(true));
    log.truncate_and_reopen(cut, &open, None).await.expect("truncated");

    assert_eq!(remove_false_commits(log, 0).await, Ok(true));
    assert_eq!(restore_commit_markers(log, 0, &[]).await, Ok(true));
}

#[tokio::test]
async fn a_stand_in_does_not_commit_a_transaction_that_a_truncation_has_opened_again() {
    let (leader, damaged) = (fixture(), fixture());
    for log in [&leader.log, &damaged.log] {
        produce(log, 7, 0, 0);
        append_plain(log);
    }
    assert_eq!(end(&damaged.log, 7, 1, true), 3);
    // The stand-in gets offset 2, which stays.
    [2, 3].into_iter().for_each(|base_offset| damaged.store.break_run(base_offset));
    let log = repaired(damaged).await.log;

    truncate_to_end_of(&leader.log, &log).await;
    end(&leader.log, 7, 1, false);
    copy(&leader.log, &log).await;

    let follower = fixture();
    copy(&log, &follower.log).await;
    for log in [&log, &follower.log] {
        assert_eq!(visible(log).await, [].into());
        assert_eq!(log.last_stable_offset(4), Ok(4));
    }
}

#[tokio::test]
async fn a_committed_transaction_gets_another_stand_in_if_a_truncation_removes_its_own() {
    let (leader, damaged) = (fixture(), fixture());
    for log in [&leader.log, &damaged.log] {
        assert_eq!((produce(log, 7, 0, 0), produce(log, 8, 0, 0), end(log, 8, 1, true)), (0, 2, 4));
    }
    assert_eq!(end(&damaged.log, 7, 1, true), 5);
    // Each stand-in gets the offset of the other producer's marker.
    [4, 5].into_iter().for_each(|base_offset| damaged.store.break_run(base_offset));
    let log = repaired(damaged).await.log;

    truncate_to_end_of(&leader.log, &log).await;
    end(&leader.log, 7, 1, false);
    copy(&leader.log, &log).await;

    let follower = fixture();
    copy(&log, &follower.log).await;
    for log in [&log, &follower.log] {
        assert_eq!(visible(log).await, [2].into());
        assert_eq!(log.last_stable_offset(6), Ok(6));
    }
}

#[tokio::test]
async fn the_stand_ins_of_committed_transactions_stay() {
    let (damaged, _) = with_transactions();
    // Commit markers before and behind the aborted transaction, and its own marker.
    [4, 5, 10, 13].into_iter().for_each(|base_offset| damaged.store.break_run(base_offset));
    let log = repaired(damaged).await.log;
    produce(&log, 7, 3, 0);

    let before = all_batches(&log).await;
    assert_eq!(remove_false_commits(&log, 0).await, Ok(true));
    assert_eq!(all_batches(&log).await, before);
}

#[tokio::test]
async fn a_truncated_batch_does_not_count_as_lost() {
    let damaged = fixture();
    assert_eq!((produce(&damaged.log, 7, 0, 0), produce(&damaged.log, 7, 0, 2)), (0, 2));
    [0, 2].into_iter().for_each(|base_offset| damaged.store.break_run(base_offset));
    let log = repaired(damaged).await.log;
    assert_eq!(log.lost_batches(), Ok(vec![0, 2]));

    log.truncate(2).await.expect("truncated");
    assert_eq!(log.lost_batches(), Ok(vec![0]));
}

/// Adds to `log` what `source` has, and returns whether nothing is missing then.
async fn mend(log: &PartitionLog, source: &PartitionLog) -> bool {
    let (mut at, mut is_whole) = (0, true);
    while at < log.end_offset() {
        let mut patch = log.begin_patch(at..log.end_offset(), PATCH_RUNS).await.expect("a patch");
        while at < patch.offsets.end {
            let offer = source.begin_patch(at..source.end_offset(), PATCH_RUNS).await.expect("a patch");
            let (batches, aborted) = offer.offer(source).expect("an offer");
            let aborted: Vec<_> = aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect();
            at = patch.add(log, &batches.concat().into(), &aborted).expect("batches").end_offset.expect("an end");
        }
        is_whole &= patch.first_missing(patch.offsets.start).is_none();
        at = patch.offsets.end;
        assert_eq!(patch.apply(log).await, Ok(true));
    }
    is_whole
}

#[tokio::test]
async fn an_abort_marker_whose_row_is_missing_too_hides_its_records_again() {
    let ((damaged, committed), (intact, _)) = (with_transactions(), with_transactions());
    let [aborted] = damaged.log.aborted_between(0, i64::MAX).expect("rows")[..] else { panic!("one is aborted") };
    damaged.log.store_rows(vec![removed(aborted.last_offset)]).expect("stored");
    settle(damaged.store.as_ref());
    damaged.store.break_run(aborted.last_offset);
    assert_eq!(damaged.log.aborted_between(0, i64::MAX), Ok(Vec::new()));

    assert!(mend(&damaged.log, &intact.log).await);
    assert_eq!(visible(&damaged.log).await, committed);
}

#[tokio::test]
async fn two_replicas_with_bad_bytes_in_one_run_have_all_batches_together() {
    let (leader, _) = with_transactions();
    let whole = all_batches(&leader.log).await;
    let replicas = [fixture(), fixture()];
    for (replica, position) in replicas.iter().zip([70, whole.len() - 90]) {
        copy(&leader.log, &replica.log).await;
        assert_eq!(replica.store.run_starts().len(), 1);
        replica.store.spoil(replica.log.place().local_id, 0, Fault::Byte(position));
    }
    assert!(mend(&replicas[0].log, &replicas[1].log).await);
    assert_eq!(all_batches(&replicas[0].log).await, whole);
}

#[tokio::test]
async fn real_batches_take_the_place_of_stand_ins() {
    let ((damaged, _), (source, _)) = (with_transactions(), with_transactions());
    damaged.store.run_starts().into_iter().skip(2).for_each(|base_offset| damaged.store.break_run(base_offset));
    let damaged = repaired(damaged).await;
    assert!(mend(&damaged.log, &source.log).await);
    assert_eq!(all_batches(&damaged.log).await, all_batches(&source.log).await);
}

/// The commit markers have the offsets 4 and 6, in another order than their transactions began. Then one is aborted.
fn with_crossed_markers() -> Fixture {
    let fixture = fixture();
    let log = &fixture.log;
    assert_eq!((produce(log, 7, 0, 0), produce(log, 8, 0, 0), end(log, 8, 1, true)), (0, 2, 4));
    append_plain(log);
    assert_eq!(end(log, 7, 1, true), 6);
    produce(log, 7, 1, 0);
    end(log, 7, 2, false);
    fixture
}

#[tokio::test]
async fn transactions_keep_their_markers_whichever_batches_two_repairs_remove() {
    let subset = |chosen: u32| -> BTreeSet<i64> {
        (0..).zip([2, 4, 5, 6]).filter(|(bit, _)| chosen >> bit & 1 == 1).map(|(_, offset)| offset).collect()
    };
    let without = async |lost: &BTreeSet<i64>| {
        let damaged = with_crossed_markers();
        lost.iter().for_each(|base_offset| damaged.store.break_run(*base_offset));
        repaired(damaged).await.log
    };

    for lost_there in (1..16).map(subset) {
        let source = without(&lost_there).await;
        for lost_here in (1..16).map(subset) {
            let mended = without(&lost_here).await;
            mend(&mended, &source).await;
            if has_free_offsets(&mended, 0).await.expect("read") {
                assert_eq!(restore_commit_markers(&mended, 0, &[]).await, Ok(true));
            }

            // A new follower knows only what the batches say.
            let follower = fixture();
            copy(&mended, &follower.log).await;
            let case = format!("without {lost_here:?} here and {lost_there:?} there");
            assert_eq!(
                visible(&follower.log).await,
                &BTreeSet::from([0, 2, 5]) - &(&lost_here & &lost_there),
                "{case}"
            );
            assert_eq!(follower.log.last_stable_offset(10), Ok(10), "{case}");
        }
    }
}

#[tokio::test]
async fn a_patch_takes_no_batch_of_another_leader() {
    let (damaged, diverged) = (fixture(), fixture());
    append_in_epoch(&damaged.log, &plain(&[1]), 1).expect("append");
    append_in_epoch(&diverged.log, &plain(&[2]), 2).expect("append");
    damaged.store.break_run(0);
    assert!(!mend(&damaged.log, &diverged.log).await);
}

#[tokio::test]
async fn aborted_records_that_compaction_has_removed_do_not_come_back() {
    let ((compacted, committed), (source, _)) = (with_transactions(), with_transactions());
    let local_id = compacted.log.place().local_id;
    let aborted = compacted.log.aborted_between(0, i64::MAX).expect("rows")[0];
    let replaced = compacted.store.list_runs(local_id, aborted.first_offset, 3).await.expect("runs");
    let removal = Replacement { local_id, replaced, runs: Vec::new(), state: vec![removed(aborted.last_offset)] };
    assert_eq!(compacted.store.replace(removal).await, Ok(true));
    mend(&compacted.log, &source.log).await;
    assert_eq!(visible(&compacted.log).await, committed);
}

#[tokio::test]
async fn a_transaction_that_only_the_source_has_seen_aborted_comes_back() {
    let (behind, source) = (fixture(), fixture());
    for log in [&behind.log, &source.log] {
        produce(log, 7, 0, 0);
    }
    end(&source.log, 7, 1, false);
    behind.store.break_run(0);
    assert!(mend(&behind.log, &source.log).await);
    copy(&source.log, &behind.log).await;
    assert_eq!(all_batches(&behind.log).await, all_batches(&source.log).await);
    assert_eq!(visible(&behind.log).await, [].into());
}

#[tokio::test]
async fn a_longer_batch_of_another_leader_does_not_show_that_offsets_are_empty() {
    let damaged = fixture();
    let diverged = fixture();
    append_in_epoch(&damaged.log, &plain(&[1]), 1).expect("append");
    append_in_epoch(&diverged.log, &plain(&[2, 2]), 2).expect("append");
    damaged.store.break_run(0);

    let mut patch = damaged.log.begin_patch(0..1, PATCH_RUNS).await.expect("a patch");
    assert!(patch.add(&damaged.log, &all_batches(&diverged.log).await, &[]).expect("batches").differs);
}

/// As Kafka's old messages: one batch for each timestamp, and no leader epoch.
fn without_epochs(timestamps: &[i64]) -> Fixture {
    let fixture = fixture();
    for timestamp in timestamps {
        append_in_epoch(&fixture.log, &plain(&[*timestamp]), -1).expect("appended");
    }
    fixture
}

#[tokio::test]
async fn an_old_message_is_taken_only_if_it_is_committed_or_an_equal_one_follows() {
    for (source, committed_end, is_taken) in [([1, 2, 3], 0, true), ([1, 8, 9], 1, false), ([1, 2, 9], 2, true)] {
        let (damaged, source) = (fixture(), without_epochs(&source));
        copy(&without_epochs(&[1, 2, 3]).log, &damaged.log).await;
        let middle = all_batches(&damaged.log).await.len() / 2;
        damaged.store.spoil(damaged.log.place().local_id, 0, Fault::Byte(middle));

        let mut patch = damaged.log.begin_patch(0..3, PATCH_RUNS).await.expect("a patch");
        assert_eq!(patch.first_missing(0), Some(1));
        patch.source_committed_end = committed_end;
        patch.add(&damaged.log, &all_batches(&source.log).await, &[]).expect("batches");
        assert_eq!(patch.first_missing(1).is_none(), is_taken, "committed below {committed_end}");
    }
}

#[tokio::test]
async fn a_batch_replaces_a_stand_in_at_the_end_of_the_run_before() {
    let source = fixture();
    produce(&source.log, 7, 0, 0);
    end(&source.log, 7, 1, true);

    // As a follower has copied them from a repaired leader.
    let own = fixture();
    let epoch = source.log.epoch_at(0).expect("rows").expect("an epoch");
    produce(&own.log, 7, 0, 0);
    end(&own.log, 7, 1, true);
    let place = own.log.place();
    let filler = |offset| NewRun {
        base_offset: offset,
        last_offset: offset,
        max_timestamp_ms: 0,
        batches: empty_batch(offset, offset, epoch),
    };
    let replaced = place.store.list_runs(place.local_id, 0, 1).await.expect("runs");
    let runs = vec![filler(0), filler(1)];
    assert_eq!(
        place.store.replace(Replacement { local_id: place.local_id, replaced, runs, state: Vec::new() }).await,
        Ok(true)
    );

    own.store.break_run(1);
    mend(&own.log, &source.log).await;
    assert_eq!(visible(&own.log).await, [0].into());
}

/// What compaction has left of a batch with the offsets 0 to 3.
fn left_of_batch(offsets: &[i64]) -> Bytes {
    let whole = build(&plain(&[1, 2, 3, 4]));
    let mut left =
        retain(&BatchView::parse(&whole).expect("a batch"), None, 1 << 20, |one| offsets.contains(&one.offset))
            .expect("a batch");
    stamp(&mut left, 0, 0, TimestampType::CreateTime, 4).expect("a batch");
    left.freeze()
}

#[tokio::test]
async fn only_a_whole_leader_takes_values_away_in_a_refill() {
    let cases: [(Source, bool, &[i64], &[i64]); 6] = [
        (Source::Leader, false, &[1], &[1]),
        (Source::Leader, true, &[1], &[0, 1, 3]),
        (Source::Leader, true, &[3], &[0, 3]),
        (Source::Follower, false, &[1, 2], &[0, 1, 2, 3]),
        (Source::Follower, true, &[1], &[0, 1, 3]),
        (Source::Uncompared, false, &[0, 1, 2], &[0, 1, 2, 3]),
    ];
    for (source, is_partial, offered, expected) in cases {
        let own = fixture();
        own.log.append_replicated(&left_of_batch(&[0, 3]), &Copying::with(removed(0))).expect("queued");
        settle(&*own.store);

        let mut patch = own.log.begin_patch(0..4, PATCH_RUNS).await.expect("a patch");
        (patch.source, patch.is_refill, patch.is_source_partial) = (source, true, is_partial);
        patch.add(&own.log, &left_of_batch(offered), &[]).expect("batches");
        assert_eq!(patch.apply(&own.log).await, Ok(true));

        let offsets = offsets_of_first_batch(&own.log).await;
        assert_eq!(offsets, expected, "{offered:?} from a source that is partial: {is_partial}");
    }
}

/// What compaction has left of a batch with values at the offsets 0 and 2, and tombstones at 1 and 3.
fn left_of_mixed_batch(offsets: &[i64]) -> Bytes {
    let mut builder = BatchBuilder::default();
    for value in [Some(&b"value"[..]), None].repeat(2) {
        builder.add(1, Some(b"key"), value, &[]);
    }
    let mut whole = builder.build().expect("a batch");
    stamp(&mut whole, 0, 0, TimestampType::CreateTime, 1).expect("a batch");
    let whole = BatchView::parse(&whole).expect("a batch");
    retain(&whole, None, 1 << 20, |one| offsets.contains(&one.offset)).expect("a batch").freeze()
}

async fn offsets_of_first_batch(log: &PartitionLog) -> Vec<i64> {
    let stored = all_batches(log).await;
    let mut records = RecordReader::new(&BatchView::parse(&stored).expect("a batch"), 1 << 20).expect("records");
    Vec::from_iter(std::iter::from_fn(|| records.next().map(|one| one.expect("a record").offset)))
}

#[tokio::test]
async fn tombstones_come_without_the_values_beside_them() {
    for (takes_only_deletions, keeps_gaps_below) in [(true, 0), (false, 4)] {
        let own = fixture();
        own.log.append_replicated(&left_of_mixed_batch(&[2]), &Copying::with(removed(0))).expect("queued");
        settle(&*own.store);

        let mut patch = own.log.begin_patch(0..4, PATCH_RUNS).await.expect("a patch");
        (patch.takes_only_deletions, patch.keeps_gaps_below) = (takes_only_deletions, keeps_gaps_below);
        patch.add(&own.log, &left_of_mixed_batch(&[0, 1, 2, 3]), &[]).expect("batches");
        assert_eq!(patch.apply(&own.log).await, Ok(true));
        assert_eq!(offsets_of_first_batch(&own.log).await, [1, 2, 3]);
    }
}
