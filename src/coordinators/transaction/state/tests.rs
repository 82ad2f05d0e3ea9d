use super::*;

const NOW_MS: i64 = 1_000_000;
const TIMEOUT_MS: i32 = 60_000;

fn one(id: i64, epoch: i16) -> Producer {
    Producer { id, epoch }
}

fn ready(known: Option<&Transaction>, expected: Option<Producer>, new_id: Option<i64>) -> Transaction {
    match Transaction::begin(known, expected, TIMEOUT_MS, new_id, NOW_MS).unwrap() {
        Begun::Ready(next) => next,
        Begun::AbortsFirst(next) => panic!("{next:?}"),
    }
}

fn fresh() -> Transaction {
    ready(None, None, Some(7))
}

fn orders(partition: i32) -> Partitions {
    [("orders".into(), [partition].into())].into()
}

fn open(known: &Transaction, version: i16) -> Transaction {
    known.add(known.producer, &orders(0), version, NOW_MS).unwrap().unwrap()
}

fn end(known: &Transaction, producer: Producer, commit: bool, version: i16) -> Result<Ended, Refusal> {
    known.end(&End { producer, commit, version }, Some(8), NOW_MS)
}

/// Ends the open transaction, and returns it complete.
fn ended(known: &Transaction, commit: bool, version: i16) -> (Transaction, Producer) {
    match end(known, known.producer, commit, version).unwrap() {
        Ended::Now(next, told) => (next.complete(NOW_MS).unwrap(), told),
        Ended::Before(producer) => panic!("{producer:?}"),
    }
}

fn refused<T: std::fmt::Debug>(result: Result<T, Refusal>) -> ResponseError {
    match result {
        Err(Refusal::Error(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_start_of_a_producer_raises_the_epoch() {
    let first = fresh();
    assert_eq!(first.producer, one(7, 0));
    assert_eq!(Transaction::begin(None, None, 1, None, 0), Err(Refusal::NeedsProducerId));
    let second = ready(Some(&first), None, None);
    assert_eq!(second.producer, one(7, 1));
    assert_eq!(refused(second.add(first.producer, &orders(0), 0, NOW_MS)), ResponseError::ProducerFenced);
}

#[test]
fn a_producer_that_continues_may_ask_twice_but_not_an_older_one() {
    let first = fresh();
    let second = ready(Some(&first), Some(first.producer), None);
    assert_eq!(second.producer, one(7, 1));
    assert_eq!(ready(Some(&second), Some(first.producer), None).producer, second.producer, "the answer was lost");
    let third = ready(Some(&second), None, None);
    let late = Transaction::begin(Some(&third), Some(first.producer), 1, None, NOW_MS);
    assert_eq!(refused(late), ResponseError::ProducerFenced);
    let stranger = Transaction::begin(Some(&third), Some(one(99, 0)), 1, None, NOW_MS);
    assert_eq!(refused(stranger), ResponseError::ProducerFenced);
}

#[test]
fn used_up_epochs_need_a_new_producer_id() {
    let mut last = fresh();
    last.producer.epoch = LAST_CLIENT_EPOCH;
    assert_eq!(Transaction::begin(Some(&last), None, 1, None, NOW_MS), Err(Refusal::NeedsProducerId));
    let next = ready(Some(&last), Some(last.producer), Some(8));
    assert_eq!((next.producer, next.previous_producer_id), (one(8, 0), 7));
    assert_eq!(ready(Some(&next), Some(last.producer), None).producer, next.producer, "the answer was lost");
}

#[test]
fn an_open_transaction_is_aborted_before_another_producer_begins() {
    let open = open(&fresh(), 0);
    let Begun::AbortsFirst(aborting) = Transaction::begin(Some(&open), None, 1, None, NOW_MS).unwrap() else {
        panic!()
    };
    assert_eq!((aborting.phase, aborting.producer), (Phase::Prepared(false), one(7, 1)));
    assert_eq!(Transaction::begin(Some(&aborting), None, 1, None, NOW_MS), Err(Refusal::Completing));
    let complete = aborting.complete(NOW_MS).unwrap();
    assert_eq!(ready(Some(&complete), None, None).producer, one(7, 2));
    assert_eq!(refused(end(&complete, one(7, 0), true, 0)), ResponseError::ProducerFenced);
}

#[test]
fn old_clients_keep_their_epoch() {
    let begun = open(&fresh(), 0);
    assert_eq!(begun.add(begun.producer, &orders(0), 0, NOW_MS), Ok(None), "it has the partition");
    let (complete, told) = ended(&begun, true, 0);
    assert_eq!((told, complete.producer, complete.phase), (one(7, 0), one(7, 0), Phase::Complete(true)));
    assert!(complete.partitions.is_empty());
    assert_eq!(end(&complete, one(7, 0), true, 0), Ok(Ended::Before(one(7, 0))), "the answer was lost");
    assert_eq!(refused(end(&complete, one(7, 0), false, 0)), ResponseError::InvalidTxnState);
    assert_eq!(refused(end(&fresh(), one(7, 0), false, 0)), ResponseError::InvalidTxnState);
    let again = open(&complete, 0);
    assert_eq!((again.phase, again.producer), (Phase::Ongoing, one(7, 0)));
}

#[test]
fn newer_clients_get_another_epoch_at_each_end() {
    let begun = open(&fresh(), 2);
    let Ended::Now(prepared, told) = end(&begun, one(7, 0), true, 2).unwrap() else { panic!() };
    assert_eq!((told, prepared.producer), (one(7, 1), one(7, 1)));
    assert_eq!(end(&prepared, one(7, 0), true, 2), Err(Refusal::Completing), "the answer was lost");
    assert_eq!(end(&prepared, one(7, 1), false, 2), Err(Refusal::Completing), "the next transaction is ended already");
    let complete = prepared.complete(NOW_MS).unwrap();
    assert_eq!(end(&complete, one(7, 0), true, 2), Ok(Ended::Before(one(7, 1))));
    assert_eq!(refused(end(&complete, one(7, 0), false, 2)), ResponseError::InvalidTxnState);
    assert_eq!(refused(end(&complete, one(7, 1), true, 2)), ResponseError::InvalidTxnState, "nothing to commit");
    let Ended::Now(aborted, told) = end(&complete, one(7, 1), false, 2).unwrap() else { panic!() };
    assert_eq!((aborted.phase, told), (Phase::Prepared(false), one(7, 2)), "the client may not know whether it wrote");
}

#[test]
fn a_commit_after_a_time_out_fences_the_producer() {
    let begun = open(&fresh(), 2);
    assert!(!begun.is_late(NOW_MS + i64::from(TIMEOUT_MS)) && begun.is_late(NOW_MS + i64::from(TIMEOUT_MS) + 1));
    assert!(begun.is_late(NOW_MS - 3_600_000) && !begun.is_late(NOW_MS - 1000), "the clock was set back");
    let aborted = begun.fenced(NOW_MS).complete(NOW_MS).unwrap();
    assert_eq!(refused(end(&aborted, one(7, 0), true, 2)), ResponseError::ProducerFenced);
    assert_eq!(end(&aborted, one(7, 0), false, 2), Ok(Ended::Before(one(7, 1))));
}

#[test]
fn the_last_epoch_is_followed_by_a_new_producer_id() {
    let mut last = fresh();
    last.producer.epoch = LAST_CLIENT_EPOCH;
    let begun = open(&last, 2);
    let asked = End { producer: begun.producer, commit: true, version: 2 };
    assert_eq!(begun.end(&asked, None, NOW_MS), Err(Refusal::NeedsProducerId));
    let Ended::Now(prepared, told) = begun.end(&asked, Some(8), NOW_MS).unwrap() else { panic!() };
    assert_eq!((prepared.producer, told), (one(7, i16::MAX), one(8, 0)), "the markers have the old id");
    assert_eq!(prepared.add(told, &orders(0), 2, NOW_MS), Err(Refusal::Completing));
    let complete = prepared.complete(NOW_MS).unwrap();
    assert_eq!((complete.producer, complete.previous_producer_id), (one(8, 0), 7));
    assert_eq!(complete.end(&asked, None, NOW_MS), Ok(Ended::Before(one(8, 0))), "the answer was lost");
}

#[test]
fn a_time_out_in_the_last_epoch_leads_to_a_new_producer_id() {
    let mut last = fresh();
    last.producer.epoch = LAST_CLIENT_EPOCH;
    let late = open(&last, 2).fenced(NOW_MS).complete(NOW_MS).unwrap();
    assert_eq!(late.producer, one(7, i16::MAX));
    let asked = End { producer: last.producer, commit: false, version: 2 };
    assert_eq!(late.end(&asked, None, NOW_MS), Err(Refusal::NeedsProducerId));
    let Ended::Now(prepared, told) = late.end(&asked, Some(8), NOW_MS).unwrap() else { panic!() };
    assert_eq!((told, prepared.partitions.is_empty()), (one(8, 0), true));
    assert_eq!(prepared.end(&asked, Some(9), NOW_MS), Err(Refusal::Completing));
    let complete = prepared.complete(NOW_MS).unwrap();
    assert_eq!(complete.end(&asked, None, NOW_MS), Ok(Ended::Before(one(8, 0))), "the answer was lost");
    assert_eq!(open(&complete, 2).producer, one(8, 0));
}

#[test]
fn an_old_client_may_end_what_a_newer_one_began() {
    let begun = open(&fresh(), 2);
    let (complete, told) = ended(&begun, true, 0);
    assert_eq!((told, complete.producer), (one(7, 0), one(7, 0)));
    assert_eq!(end(&complete, one(7, 0), true, 0), Ok(Ended::Before(one(7, 0))));
}

#[test]
fn a_time_out_fences_an_old_client() {
    let aborting = open(&fresh(), 2).fenced(NOW_MS);
    let aborted = aborting.complete(NOW_MS).unwrap();
    for (known, commit) in [(&aborting, false), (&aborting, true), (&aborted, false), (&aborted, true)] {
        assert_eq!(refused(end(known, one(7, 0), commit, 0)), ResponseError::ProducerFenced);
    }
    assert_eq!(end(&aborting, one(7, 1), false, 0), Err(Refusal::Completing));
    assert_eq!(end(&aborted, one(7, 1), false, 0), Ok(Ended::Before(one(7, 1))));
}

#[test]
fn unused_ids_are_forgotten_but_not_open_ones() {
    let begun = fresh();
    assert!(!begun.is_forgotten(NOW_MS + 9, 10) && begun.is_forgotten(NOW_MS + 10, 10));
    assert!(!open(&begun, 0).is_forgotten(NOW_MS + 10, 10));
}

#[cfg(debug_assertions)]
#[test]
fn the_invariants_refuse_what_would_break_a_transaction() {
    let ongoing = open(&fresh(), 2);
    let Ok(Ended::Now(prepared, _)) = end(&ongoing, ongoing.producer, true, 2) else { panic!("{ongoing:?}") };
    let complete = prepared.complete(NOW_MS).unwrap();
    let holds =
        |before: &Transaction, next: &Transaction| std::panic::catch_unwind(|| next.invariants(Some(before))).is_ok();
    assert!(holds(&fresh(), &ongoing) && holds(&ongoing, &prepared) && holds(&prepared, &complete));
    assert!(!holds(&ongoing, &complete), "no markers");
    assert!(!holds(&prepared, &Transaction { phase: Phase::Complete(false), ..complete.clone() }), "another decision");
    assert!(!holds(&prepared, &Transaction { producer: ongoing.producer, ..complete }), "an older epoch");
    assert!(!holds(&ongoing, &Transaction { partitions: orders(1), ..prepared }), "a lost partition");
}
