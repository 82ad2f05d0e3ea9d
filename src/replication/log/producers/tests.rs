//! The checks and the stored form of a producer's entry.

use super::*;

fn batch(epoch: i16, base_sequence: i32, count: i32) -> ProducerBatch {
    ProducerBatch {
        producer_id: 7,
        producer_epoch: epoch,
        base_sequence,
        last_offset_delta: count - 1,
        max_timestamp_ms: 1_000,
        is_transactional: false,
    }
}

fn check(producers: &Producers, batch: &ProducerBatch) -> Result<Checked, ProducerError> {
    producers.check(batch, None, AppendOrigin::Client)
}

fn with(batches: &[(i16, i32, i32)]) -> Producers {
    let mut producers = Producers::default();
    let mut end = 0;
    for (epoch, sequence, count) in batches {
        let b = batch(*epoch, *sequence, *count);
        end += i64::from(*count);
        let entry = ProducerEntry::after(producers.get(7), &b, end - 1);
        producers.put(7, entry);
    }
    producers
}

#[test]
fn the_oldest_producers_expire_early_unless_they_are_still_needed() {
    let now_ms = 1_000_000;
    let mut producers = Producers::default();
    for (producer_id, max_timestamp_ms, is_transactional) in
        [(0, 0, true), (1, now_ms, false), (2, 0, false), (3, i64::MAX, false), (4, 0, false)]
    {
        let batch = ProducerBatch {
            producer_id,
            producer_epoch: 0,
            base_sequence: 0,
            last_offset_delta: 0,
            max_timestamp_ms,
            is_transactional,
        };
        producers.put(producer_id, ProducerEntry::after(None, &batch, producer_id));
    }

    assert!(producers.expire_oldest(5, now_ms, i64::MAX).is_empty());
    assert_eq!(producers.expire_oldest(2, now_ms, i64::MAX), [2]);
    assert_eq!(producers.expire_oldest(1, now_ms, i64::MAX), [3]);
}

#[test]
fn an_unknown_producer_may_start_at_any_sequence() {
    assert_eq!(check(&Producers::default(), &batch(0, 41, 3)), Ok(Checked::Fresh));
}

#[test]
fn the_last_five_batches_are_recognised_as_duplicates() {
    let producers = with(&[(0, 0, 2), (0, 2, 2), (0, 4, 2), (0, 6, 2), (0, 8, 2), (0, 10, 2)]);
    match check(&producers, &batch(0, 2, 2)) {
        Ok(Checked::Duplicate(found)) => assert_eq!((found.first_offset(), found.last_offset), (2, 3)),
        other => panic!("{other:?}"),
    }
    assert_eq!(
        check(&producers, &batch(0, 0, 2)),
        Err(ProducerError::OutOfOrderSequence { producer_id: 7, got: 0, current: 11 }),
        "the sixth from the end is forgotten"
    );
}

#[test]
fn what_follows_a_refused_batch_is_refused_until_that_one_comes_again() {
    for (mut producers, next) in [(with(&[(0, 0, 2)]), 2), (Producers::default(), 0)] {
        producers.refused.note(7, 0, next);
        let refused = ProducerError::EarlierRefused { producer_id: 7, earlier: next };
        assert_eq!(check(&producers, &batch(0, next + 1, 1)), Err(refused));
        assert_eq!(check(&producers, &batch(0, next, 1)), Ok(Checked::Fresh));
    }
    // The new leader had copied it, and refused it before it knew that it leads.
    let mut producers = with(&[(0, 0, 2), (0, 2, 2)]);
    producers.refused.note(7, 0, 2);
    assert!(matches!(check(&producers, &batch(0, 2, 2)), Ok(Checked::Duplicate(_))));
    assert_eq!(check(&producers, &batch(0, 4, 1)), Ok(Checked::Fresh));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_takes_a_gap_for_a_batch_that_the_last_one_refused() {
    let refused = |earlier| Err(ProducerError::EarlierRefused { producer_id: 7, earlier });
    let mut known = with(&[(1, 0, 2)]);
    let mut unknown = Producers::default();
    known.begin_to_lead(false);
    assert!(matches!(check(&known, &batch(1, 3, 1)), Err(ProducerError::OutOfOrderSequence { .. })));
    known.begin_to_lead(true);
    unknown.begin_to_lead(true);
    assert_eq!(check(&known, &batch(1, 3, 1)), refused(2));
    assert_eq!(check(&known, &batch(2, 3, 1)), refused(0));
    assert_eq!(check(&known, &batch(1, 2, 1)), Ok(Checked::Fresh));
    assert_eq!(check(&unknown, &batch(1, 3, 1)), refused(0));
    tokio::time::advance(std::time::Duration::from_secs(3)).await;
    assert!(matches!(check(&known, &batch(1, 3, 1)), Err(ProducerError::OutOfOrderSequence { .. })));
    assert_eq!(check(&unknown, &batch(1, 3, 1)), Ok(Checked::Fresh));
}

#[test]
fn gaps_old_epochs_and_new_epochs_that_do_not_start_at_zero_are_refused() {
    let producers = with(&[(3, 0, 2)]);
    assert!(matches!(check(&producers, &batch(3, 3, 1)), Err(ProducerError::OutOfOrderSequence { .. })));
    assert!(matches!(check(&producers, &batch(2, 2, 1)), Err(ProducerError::InvalidEpoch { .. })));
    assert!(matches!(check(&producers, &batch(4, 2, 1)), Err(ProducerError::NewEpochMustStartAtZero { .. })));
    assert_eq!(check(&producers, &batch(4, 0, 1)), Ok(Checked::Fresh));
    assert_eq!(check(&producers, &batch(3, 2, 1)), Ok(Checked::Fresh));
}

#[test]
fn a_truncation_resets_the_sequence_number_of_a_producer() {
    let fresh = |producers: &Producers, sequence| check(producers, &batch(0, sequence, 1)) == Ok(Checked::Fresh);
    let truncated = |mut producers: Producers, log_end_offset| {
        for (id, entry) in producers.before(log_end_offset, &[]) {
            producers.set(id, entry);
        }
        producers
    };
    let eight = || with(&[0, 1, 2, 3, 4, 5, 6, 7].map(|sequence| (0, sequence, 1)));
    assert!(eight().before(8, &[]).is_empty());
    // All batches in flight are truncated. The batch before them decides which one is next.
    let rest = truncated(eight(), 3);
    assert!(fresh(&rest, 3) && !fresh(&rest, 2) && !fresh(&rest, 4));
    // More than that. Then the producer is unknown, and any sequence number is accepted.
    assert!(truncated(eight(), 1).is_empty());
    // All batches of the epoch.
    let rest = truncated(with(&[(0, 0, 1), (0, 1, 1)]), 0);
    assert!(fresh(&rest, 0) && !fresh(&rest, 1));
}

#[test]
fn a_reopened_transaction_begins_at_the_first_offset_that_any_replica_knows() {
    let named = |first_offset| Ended { producer_id: 7, first_offset, marker_offset: 9 };
    for ended in [[named(3), named(7)], [named(7), named(3)]] {
        let [(_, Some(entry))] = &Producers::default().before(9, &ended)[..] else { panic!("one producer") };
        assert_eq!(entry.current_txn_first_offset, Some(3));
    }
}

#[test]
fn sequences_wrap_at_the_largest_int() {
    let producers = with(&[(0, i32::MAX - 1, 4)]);
    assert_eq!(producers.get(7).map(ProducerEntry::last_sequence), Some(1));
    assert_eq!(check(&producers, &batch(0, 2, 1)), Ok(Checked::Fresh));
    assert!(matches!(check(&producers, &batch(0, i32::MAX - 1, 4)), Ok(Checked::Duplicate(_))));
}

#[test]
fn a_transactional_batch_outside_a_transaction_is_refused() {
    let mut b = batch(0, 0, 1);
    b.is_transactional = true;
    assert_eq!(check(&Producers::default(), &b), Err(ProducerError::NotInTransaction { producer_id: 7 }));
}

#[test]
fn entries_survive_encoding_and_nothing_else_decodes() {
    let producers = with(&[(3, 0, 2), (3, 2, 9)]);
    let entry = producers.get(7).expect("entry").clone();
    let encoded = entry.encode();
    assert_eq!(ProducerEntry::decode(&encoded), Some(entry));
    for cut in 0..encoded.len() {
        assert_eq!(ProducerEntry::decode(&encoded[..cut]), None);
    }
}

#[test]
fn idle_producers_expire() {
    let mut producers = with(&[(0, 0, 1)]);
    assert_eq!(producers.expire(1_500, 1_000, i64::MAX), Vec::<i64>::new());
    assert_eq!(producers.expire(2_000, 1_000, i64::MAX), vec![7]);
    assert!(producers.is_empty());
}
