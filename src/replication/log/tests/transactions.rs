//! Transactions in a log that other replicas copy, that goes back, and whose beginning is removed.

use super::*;
use crate::log::append::TransactionEnd;
use crate::log::compaction::purged_end_row;
use crate::log::partition_log::Backfill;
use crate::log::producers::ProducerEntry;
use crate::log::removal::Reason;
use crate::log::transactions::AbortedTransaction;
use crate::protocol::end_marker::EndMarker;

pub fn queue_one(log: &Arc<PartitionLog>, records: BytesMut, info: BatchInfo) -> i64 {
    let request = AppendRequest {
        records,
        batches: &[info],
        leader_epoch: 0,
        origin: AppendOrigin::Client,
        durability: Durability::Written,
        flush_messages: i64::MAX,
        memory: None,
        row: None,
    };
    let appended = log.append(request).expect("accepted");
    settle(&*log.place().store);
    appended.base_offset
}

/// Appends two records of a transaction.
pub fn produce(log: &Arc<PartitionLog>, producer_id: i64, epoch: i16, sequence: i32) -> i64 {
    produce_value(log, producer_id, epoch, sequence, b"value")
}

pub fn produce_value(log: &Arc<PartitionLog>, producer_id: i64, epoch: i16, sequence: i32, value: &[u8]) -> i64 {
    let guard = log.transaction_guard(producer_id, epoch, sequence).expect("a guard");
    let mut batch = BatchBuilder::default().producer(producer_id, epoch, sequence).transactional(true);
    (0..2).for_each(|_| batch.add(1000, Some(b"key"), Some(value), &[]));
    let records = batch.build().expect("batch");
    let header = BatchView::parse(&records).expect("header").header;
    queue_one(log, records, BatchInfo { guard, ..BatchInfo::new(0, &header, None) })
}

pub fn end(log: &Arc<PartitionLog>, producer_id: i64, producer_epoch: i16, committed: bool) -> i64 {
    let marker = EndMarker { producer_id, producer_epoch, coordinator_epoch: 0, committed };
    let records = marker.encode(2000).expect("marker");
    let header = BatchView::parse(&records).expect("header").header;
    let ends = Some(TransactionEnd { marker, version_2: true, repeated_by: None, is_manual: false });
    queue_one(log, records, BatchInfo { ends, ..BatchInfo::new(0, &header, None) })
}

/// Two transactions: offsets 0 to 1 and 4 to 5 are aborted with the marker 6, and 2 to 3 are committed with the marker 7.
fn with_transactions() -> Fixture {
    let leader = fixture();
    assert_eq!((produce(&leader.log, 7, 0, 0), produce(&leader.log, 8, 0, 0)), (0, 2));
    assert_eq!(produce(&leader.log, 7, 0, 2), 4);
    assert_eq!((end(&leader.log, 7, 1, false), end(&leader.log, 8, 1, true)), (6, 7));
    leader
}

#[test]
fn a_transaction_with_the_highest_epoch_can_end() {
    let Fixture { log, .. } = fixture();
    produce(&log, 7, i16::MAX, 0);
    assert_eq!(end(&log, 7, i16::MAX, true), 2);
}

const ABORTED: AbortedTransaction =
    AbortedTransaction { producer_id: 7, first_offset: 0, last_offset: 6, last_stable_offset: 2 };

pub async fn copy(from: &PartitionLog, to: &Arc<PartitionLog>) {
    let (from_offset, end_offset) = (to.end_offset(), from.end_offset());
    let range = ReadRange { from_offset, end_offset, max_bytes: 1 << 20, at_least_one: true, most_bytes: 1 << 20 };
    let records = from.read(&range).await.expect("read").pieces.concat().into();
    let row = StateRow { kind: StateKind::Partition, key: b"row".as_slice().into(), value: None };
    assert_eq!(to.append_replicated(&records, &Copying::with(row)), Ok(end_offset));
    settle(&*to.place().store);
}

fn producers(log: &PartitionLog) -> Vec<(i64, ProducerEntry)> {
    let mut producers = log.producers().expect("rows");
    producers.sort_unstable_by_key(|(id, _)| *id);
    producers
}

fn aborted(log: &PartitionLog) -> Vec<AbortedTransaction> {
    log.aborted_between(0, i64::MAX).expect("rows")
}

/// The store's thread may be faster than the one that appends. A reader that sees the marker must know what it ends.
#[tokio::test]
async fn an_aborted_transaction_is_known_before_its_marker_can_be_read() {
    let fixture = fixture();
    assert_eq!(produce(&fixture.log, 7, 0, 0), 0);
    assert_eq!(aborted(&fixture.log), []);
    let (log, store) = (Arc::clone(&fixture.log), Arc::clone(&fixture.store));
    let (sender, receiver) = std::sync::mpsc::channel();
    fixture.store.after_next_submit(move || {
        settle(store.as_ref());
        let seen = (log.end_offset(), aborted(&log).len());
        sender.send(seen).expect("the test waits");
    });
    assert_eq!(end(&fixture.log, 7, 1, false), 2);
    assert_eq!(receiver.recv(), Ok((3, 1)));
}

#[tokio::test]
async fn a_follower_learns_transactions_from_the_records() {
    let (leader, follower) = (with_transactions(), fixture());
    copy(&leader.log, &follower.log).await;
    assert_eq!((aborted(&leader.log), aborted(&follower.log)), (vec![ABORTED], vec![ABORTED]));
    assert_eq!(producers(&leader.log), producers(&follower.log));
    assert_eq!(follower.log.last_stable_offset(6), Ok(0), "the markers are not committed");
    assert_eq!(follower.log.last_stable_offset(7), Ok(2));
    assert_eq!(follower.log.last_stable_offset(8), Ok(8));
}

#[tokio::test]
async fn a_transaction_without_its_marker_is_open_again() {
    let (leader, follower) = (with_transactions(), fixture());
    for restarts in [false, true] {
        copy(&leader.log, &follower.log).await;
        let log = if restarts { reopened(Arc::clone(&follower.store)).log } else { Arc::clone(&follower.log) };
        log.truncate(6).await.expect("truncated");
        for log in [Arc::clone(&log), reopened(Arc::clone(&follower.store)).log] {
            assert_eq!((log.last_stable_offset(6), aborted(&log)), (Ok(0), vec![]), "restarts: {restarts}");
        }
        copy(&leader.log, &log).await;
        assert_eq!(aborted(&log).iter().map(|one| (one.first_offset, one.last_offset)).collect::<Vec<_>>(), [(0, 6)]);
        assert_eq!(producers(&leader.log).len(), producers(&log).len());
        let opens = producers(&log).iter().filter(|(_, entry)| entry.current_txn_first_offset.is_some()).count();
        assert_eq!(opens, 0);
        log.truncate(0).await.expect("truncated");
        assert_eq!((log.last_stable_offset(0), aborted(&log)), (Ok(0), vec![]));
        assert!(producers(&log).iter().all(|(_, entry)| entry.current_txn_first_offset.is_none()));
        if restarts {
            return;
        }
    }
}

#[tokio::test]
async fn a_log_that_is_cut_anywhere_has_the_transactions_open_that_it_had_there() {
    let steps: [fn(&Arc<PartitionLog>) -> i64; 9] = [
        |log| produce(log, 7, 0, 0),
        |log| produce(log, 8, 0, 0),
        |log| produce(log, 7, 0, 2),
        |log| end(log, 7, 1, true),
        |log| end(log, 7, 1, true),
        |log| produce(log, 7, 1, 0),
        |log| end(log, 8, 1, true),
        |log| end(log, 9, 1, true),
        |log| end(log, 7, 2, true),
    ];
    let open = |log: &PartitionLog| -> Vec<_> {
        let all = producers(log).into_iter();
        all.filter_map(|(id, entry)| Some((id, entry.producer_epoch, entry.current_txn_first_offset?))).collect()
    };

    for kept in 0..steps.len() {
        let Fixture { log, heard, store } = fixture();
        let mut history = Vec::new();
        for step in steps {
            history.push((open(&log), log.open_at(log.end_offset()).expect("rows"), step(&log)));
        }
        heard.unstable.committed(0, log.end_offset(), 0);

        let (expected, found, cut) = history[kept].clone();
        log.truncate_and_reopen(cut, &found, None).await.expect("truncated");
        assert_eq!(open(&log), expected, "at {cut}");
        assert_eq!(open(&reopened(store).log), expected, "at {cut}, after a restart");
    }
}

#[tokio::test]
async fn a_truncated_commit_holds_no_reader_back_after_a_restart() {
    let Fixture { log, heard, store } = fixture();
    copy(&with_transactions().log, &log).await;
    heard.unstable.committed(0, log.end_offset(), 0);
    let stored = PartitionLog::stored_ends(&log.place()).expect("rows");
    log.truncate(0).await.expect("truncated");
    assert_eq!(PartitionLog::stored_ends(&log.place()), Ok(vec![]));

    // As 0.2.0 has left them.
    log.store_rows(stored.iter().map(crate::log::transactions::ended_row).collect()).expect("stored");
    (0..5).for_each(|_| append_plain(&log));
    assert_eq!(reopened(store).log.last_stable_offset(5), Ok(5));
}

#[tokio::test]
async fn a_reader_learns_that_the_log_start_has_passed_it() {
    let Fixture { log, .. } = with_transactions();
    let range =
        ReadRange { from_offset: 1, end_offset: 8, max_bytes: 1 << 20, at_least_one: true, most_bytes: 1 << 20 };
    let end_offset = log.read(&range).await.expect("read").end_offset;
    assert_eq!(log.aborted_in_read(1, end_offset), Ok(vec![ABORTED]));
    log.advance_start_offset(1, Reason::DeleteRecords).await.expect("moved");
    assert_eq!(log.aborted_in_read(1, end_offset), Ok(vec![ABORTED]), "in the middle of a batch");
    log.advance_start_offset(7, Reason::DeleteRecords).await.expect("moved");
    assert_eq!(log.aborted_in_read(1, end_offset), Err(LogError::OffsetOutOfRange { offset: 1, start: 7, end: 8 }));
}

#[tokio::test]
async fn what_a_log_start_passes_is_forgotten() {
    let Fixture { log, store, .. } = with_transactions();
    assert_eq!(produce(&log, 9, 0, 0), 8);
    log.advance_start_offset(6, Reason::DeleteRecords).await.expect("moved");
    assert_eq!(aborted(&log), [ABORTED], "its marker is still there");
    log.advance_start_offset(9, Reason::DeleteRecords).await.expect("moved");
    settle(&*store);
    assert_eq!((aborted(&log), log.last_stable_offset(10)), (vec![], Ok(9)), "in the middle of an open transaction");
    // The leader has nothing below 20, where the transaction may have ended.
    log.start_over_at(20).await.expect("moved");
    assert_eq!((producers(&log), log.last_stable_offset(20)), (vec![], Ok(20)));
}

#[tokio::test]
async fn a_restart_knows_the_last_of_very_many_markers_that_are_not_committed() {
    let (leader, follower) = (fixture(), fixture());
    for epoch in 0..1001 {
        produce(&leader.log, 7, epoch, 0);
        end(&leader.log, 7, epoch + 1, true);
    }
    copy(&leader.log, &follower.log).await;
    assert_eq!(reopened(follower.store).log.last_stable_offset(3002), Ok(3000));
}

#[tokio::test]
async fn a_backfilled_transaction_is_found_behind_one_that_was_aborted_within_it() {
    let leader = fixture().log;
    assert_eq!((produce(&leader, 7, 0, 0), produce(&leader, 8, 0, 0)), (0, 2));
    assert_eq!((end(&leader, 8, 1, false), end(&leader, 7, 1, false)), (4, 5));
    let follower = fixture().log;
    follower.start_over_at(2).await.expect("started over");
    copy(&leader, &follower).await;

    let prefix = leader.read(&first_batch_from(&leader, 0)).await.expect("records").pieces.concat();
    let aborted = leader.aborted_between(0, 2).expect("rows");
    let mut backfill = Backfill::begin(&follower, 0).await.expect("a copy").expect("nothing else runs");
    backfill.append(&prefix.into(), &aborted).await.expect("appended");
    backfill.finish(&Budget::new(1 << 30)).await.expect("finished");
    assert_eq!((aborted.len(), follower.aborted_in_read(0, 2)), (1, Ok(aborted)));
}

#[tokio::test]
async fn a_backfill_brings_back_no_abort_whose_marker_is_truncated_meanwhile() {
    let leader = fixture().log;
    assert_eq!((produce(&leader, 7, 0, 0), produce(&leader, 7, 0, 2), end(&leader, 7, 1, false)), (0, 2, 4));
    append_plain(&leader);
    let prefix = leader.read(&first_batch_from(&leader, 0)).await.expect("records").pieces.concat();

    for (cut, finished, aborts) in [(4, Err(LogError::Truncating(id())), 0), (5, Ok(()), 1)] {
        let Fixture { log, store, .. } = fixture();
        log.start_over_at(2).await.expect("started over");
        copy(&leader, &log).await;
        let mut backfill = Backfill::begin(&log, 0).await.expect("a copy").expect("nothing else runs");
        backfill.append(&prefix.clone().into(), &aborted(&leader)).await.expect("appended");

        // The next write comes when the backfill has found its markers.
        let truncated = Arc::clone(&log);
        store.after_next_submit(move || {
            drop(truncated.truncate(cut));
            settle(&*truncated.place().store);
        });
        assert_eq!(backfill.finish(&Budget::new(1 << 30)).await, finished);
        assert_eq!((log.end_offset(), aborted(&log).len()), (cut, aborts));
    }
}

/// A follower that has started behind the records of an aborted transaction, so it has no row for the marker at 3.
/// Its log ends at 6. Also returns a backfill that only has to finish.
async fn with_backfill() -> (Fixture, Backfill) {
    let leader = fixture().log;
    produce(&leader, 7, 0, 0);
    append_plain(&leader);
    assert_eq!(end(&leader, 7, 1, false), 3);
    (0..2).for_each(|_| append_plain(&leader));

    let follower = fixture();
    follower.log.start_over_at(2).await.expect("started over");
    copy(&leader, &follower.log).await;
    assert_eq!(aborted(&follower.log), []);

    let prefix = leader.read(&first_batch_from(&leader, 0)).await.expect("records").pieces.concat();
    let mut backfill = Backfill::begin(&follower.log, 0).await.expect("a copy").expect("nothing else runs");
    backfill.append(&prefix.into(), &aborted(&leader)).await.expect("appended");
    (follower, backfill)
}

/// Runs `then` as soon as the log holds back its writes.
fn in_last_step(store: Arc<MemoryStore>, log: Arc<PartitionLog>, then: Box<dyn FnOnce() + Send>) {
    Arc::clone(&store)
        .after_next_submit(move || if log.stays_in(&log.place()) { in_last_step(store, log, then) } else { then() });
}

#[tokio::test]
async fn a_truncation_in_the_last_step_of_a_backfill_leaves_no_abort_without_its_marker() {
    let (Fixture { log, store, .. }, backfill) = with_backfill().await;
    let (sender, receiver) = std::sync::mpsc::channel();
    let truncated = Arc::clone(&log);
    in_last_step(store, Arc::clone(&log), Box::new(move || drop(sender.send(truncated.truncate(3)))));
    backfill.finish(&Budget::new(1 << 30)).await.expect("finished");

    let first_attempt = receiver.try_recv().expect("the last step has come");
    if first_attempt.await == Err(LogError::Truncating(id())) {
        // A follower tries again after its next fetch.
        log.truncate(3).await.expect("truncated");
    }
    assert_eq!((log.start_offset(), log.end_offset(), aborted(&log)), (0, 3, vec![]));
    assert_eq!(log.last_stable_offset(3), Ok(0), "the transaction is open again");
}

#[tokio::test]
async fn a_backfill_keeps_a_purged_end_that_changes_meanwhile() {
    let changes: [fn(&Arc<PartitionLog>); 2] =
        [|log| drop(log.truncate(5)), |log| log.store_rows(vec![purged_end_row(5)]).expect("stored")];

    for (before, change) in [6, 4].into_iter().zip(changes) {
        let (Fixture { log, store, .. }, backfill) = with_backfill().await;
        log.store_rows(vec![purged_end_row(before)]).expect("stored");
        settle(&*store);

        let changed = Arc::clone(&log);
        store.after_next_submit(move || {
            change(&changed);
            settle(&*changed.place().store);
        });
        backfill.finish(&Budget::new(1 << 30)).await.expect("finished");
        assert_eq!(log.purged_end(), Ok(5), "it was {before}");
    }
}
