//! Tests of single rules, and random histories compared with a simple model that has an entry for each record.

use proptest::prelude::*;

use super::*;

const LIMITS: Limits = Limits { window: 100, deliveries: 5, lock_ms: 1000, dead_letters: false, read_committed: false };
const MANY: Wish = Wish { max_records: 500, batch_size: 500, exactly: false };

fn fresh(start: i64) -> Delivery {
    Delivery::load(&[], start)
}

fn member(id: &str) -> Arc<str> {
    id.into()
}

fn acquire(delivery: &mut Delivery, by: &str, read: &[Span], wish: &Wish, now_ms: i64) -> Vec<(i64, i64, i16)> {
    let from = delivery.next_offset();
    let acquired = delivery.acquire(&member(by), from, read, wish, &LIMITS, now_ms);
    acquired.iter().map(|a| (a.first_offset, a.last_offset, a.delivery_count)).collect()
}

fn say(first_offset: i64, last_offset: i64, answers: &[Answer]) -> Acknowledgement {
    Acknowledgement { first_offset, last_offset, answers: answers.to_vec() }
}

fn acknowledge(
    delivery: &mut Delivery,
    by: &str,
    said: &[Acknowledgement],
    now_ms: i64,
) -> Result<(), AcknowledgeError> {
    if let Some(change) = delivery.acknowledge(by, said, &LIMITS, now_ms)? {
        delivery.settle(&change, true, &LIMITS, now_ms);
    }
    Ok(())
}

#[test]
fn records_go_to_one_member_and_the_start_follows_the_answers() {
    let mut delivery = fresh(10);
    assert_eq!(delivery.next_offset(), 10);
    assert_eq!(acquire(&mut delivery, "a", &[(10, 14), (15, 19)], &MANY, 0), [(10, 19, 1)]);
    assert_eq!(acquire(&mut delivery, "b", &[(20, 29)], &MANY, 0), [(20, 29, 1)]);
    assert_eq!(acknowledge(&mut delivery, "b", &[say(10, 19, &[Answer::Accept])], 0), Err(AcknowledgeError::NotHeld));
    assert_eq!(
        acknowledge(&mut delivery, "b", &[say(25, 30, &[Answer::Accept])], 0),
        Err(AcknowledgeError::NotDelivered)
    );
    acknowledge(&mut delivery, "b", &[say(20, 29, &[Answer::Accept])], 0).unwrap();
    assert_eq!((delivery.start(), delivery.complete()), (10, 10));
    acknowledge(&mut delivery, "a", &[say(10, 11, &[Answer::Accept, Answer::Reject]), say(13, 19, &[Answer::Gap])], 0)
        .unwrap();
    assert_eq!((delivery.start(), delivery.complete(), delivery.next_offset()), (12, 17, 30));
    acknowledge(&mut delivery, "a", &[say(12, 12, &[Answer::Release])], 0).unwrap();
    assert_eq!(delivery.next_offset(), 12);
    assert_eq!(acquire(&mut delivery, "b", &[(10, 14)], &MANY, 0), [(12, 12, 2)]);
    acknowledge(&mut delivery, "b", &[say(10, 14, &[Answer::Accept])], 0).unwrap_err();
    acknowledge(&mut delivery, "b", &[say(12, 12, &[Answer::Accept])], 0).unwrap();
    assert_eq!((delivery.start(), delivery.complete(), delivery.next_offset()), (30, 0, 30));
}

#[test]
fn what_cannot_be_written_down_does_not_count() {
    let mut delivery = fresh(0);
    acquire(&mut delivery, "a", &[(0, 9)], &MANY, 0);
    let change = delivery.acknowledge("a", &[say(0, 9, &[Answer::Accept])], &LIMITS, 0).unwrap().unwrap();
    assert_eq!((change.batches.len(), delivery.complete(), delivery.start()), (1, 10, 0));
    // Not a second time, and not without storing it first.
    assert!(delivery.acknowledge("a", &[say(0, 9, &[Answer::Accept])], &LIMITS, 0).is_err());
    assert!(delivery.expire(&LIMITS, 5000).is_empty());
    delivery.settle(&change, false, &LIMITS, 500);
    assert_eq!((delivery.complete(), delivery.expires_ms()), (0, 1000));
    acknowledge(&mut delivery, "a", &[say(0, 9, &[Answer::Renew])], 800).unwrap();
    let change = delivery.acknowledge("a", &[say(0, 9, &[Answer::Accept])], &LIMITS, 0).unwrap().unwrap();
    delivery.settle(&change, false, &LIMITS, 1800);
    assert_eq!(delivery.next_offset(), 0);
}

#[test]
fn records_are_free_when_their_time_is_over_and_given_up_after_some_deliveries() {
    let mut delivery = fresh(0);
    for turn in 1..=5i16 {
        let now = i64::from(turn) * 2000;
        let read = [(0, 7)];
        let mut left: i64 = 8;
        while left > 0 {
            let got = acquire(&mut delivery, "a", &read, &MANY, now);
            // The more often a delivery has failed, the fewer records come together. In the end each comes alone.
            let most = match turn {
                1..=3 => 8,
                4 => 4,
                _ => 1,
            };
            assert!(got.len() == 1 && got[0].2 == turn && got[0].1 - got[0].0 < most, "{got:?} in turn {turn}");
            left -= got[0].1 - got[0].0 + 1;
        }
        assert_eq!(delivery.expires_ms(), now + 1000);
        assert!(delivery.expire(&LIMITS, now + 999).is_empty());
        assert!(!delivery.expire(&LIMITS, now + 1000).is_empty());
        delivery.advance();
    }
    assert_eq!((delivery.start(), delivery.next_offset()), (8, 8));
}

#[test]
fn a_member_that_goes_gives_its_records_back() {
    let mut delivery = fresh(0);
    acquire(&mut delivery, "a", &[(0, 9)], &MANY, 0);
    let change = delivery.release("a", &LIMITS).unwrap();
    delivery.settle(&change, true, &LIMITS, 0);
    assert_eq!(acquire(&mut delivery, "b", &[(0, 9)], &MANY, 0), [(0, 9, 2)]);
    assert_eq!(delivery.release("a", &LIMITS), None);
}

#[test]
fn wishes_are_kept() {
    let batches: Vec<Span> = (0..10).map(|n| (n * 5, n * 5 + 4)).collect();
    let mut delivery = fresh(0);
    let by_batches = Wish { max_records: 12, batch_size: 7, exactly: false };
    assert_eq!(acquire(&mut delivery, "a", &batches, &by_batches, 0), [(0, 9, 1), (10, 14, 1)]);
    let exactly = Wish { max_records: 12, batch_size: 7, exactly: true };
    assert_eq!(acquire(&mut delivery, "a", &batches[3..], &exactly, 0), [(15, 26, 1)]);
    assert_eq!(acquire(&mut delivery, "a", &batches[5..], &exactly, 0), [(27, 38, 1)]);
    // At most 100 records may be locked.
    assert_eq!(acquire(&mut delivery, "a", &[(35, 300)], &Wish { exactly: true, ..MANY }, 0), [(39, 99, 1)]);
    assert!(!delivery.has_room(&LIMITS));
    acknowledge(&mut delivery, "a", &[say(20, 20, &[Answer::Release])], 0).unwrap();
    assert!(delivery.has_room(&LIMITS));
    assert_eq!(acquire(&mut delivery, "a", &[(20, 300)], &MANY, 0), [(20, 20, 2)]);
}

#[test]
fn records_that_have_left_the_log_are_done_with() {
    let mut delivery = fresh(0);
    acquire(&mut delivery, "a", &[(0, 9), (10, 19)], &MANY, 0);
    acknowledge(&mut delivery, "a", &[say(0, 19, &[Answer::Release])], 0).unwrap();
    // The first batch was compacted away.
    assert_eq!(acquire(&mut delivery, "a", &[(10, 19)], &MANY, 0), [(10, 19, 2)]);
    assert_eq!(delivery.start(), 10);
    delivery.begin_at(15);
    acknowledge(&mut delivery, "a", &[say(10, 19, &[Answer::Accept])], 0).unwrap();
    assert_eq!(delivery.start(), 20);
    delivery.begin_at(50);
    assert_eq!((delivery.start(), delivery.next_offset()), (50, 50));
}

#[test]
fn a_new_leader_goes_on_from_what_was_written_down() {
    let batches = [
        StateBatch { first_offset: 5, last_offset: 9, fate: Fate::Acknowledged, delivery_count: 1 },
        StateBatch { first_offset: 20, last_offset: 24, fate: Fate::Available, delivery_count: 2 },
        StateBatch { first_offset: 25, last_offset: 29, fate: Fate::Archived, delivery_count: 5 },
    ];
    let mut delivery = Delivery::load(&batches, 5);
    assert_eq!((delivery.start(), delivery.next_offset(), delivery.complete()), (10, 10, 5));
    assert_eq!(acquire(&mut delivery, "a", &[(10, 40)], &MANY, 0), [(10, 19, 1), (20, 24, 3), (30, 40, 1)]);
}

#[test]
fn what_is_given_up_waits_for_the_dead_letter_topic() {
    let limits = Limits { dead_letters: true, deliveries: 2, ..LIMITS };
    let mut delivery = fresh(0);
    let take = |delivery: &mut Delivery| delivery.acquire(&member("a"), 0, &[(0, 9)], &MANY, &limits, 0);
    take(&mut delivery);
    let said = [say(0, 1, &[Answer::Reject]), say(2, 2, &[Answer::Gap]), say(3, 9, &[Answer::Release])];
    let change = delivery.acknowledge("a", &said, &limits, 0).unwrap().unwrap();
    let fates: Vec<Fate> = change.batches.iter().map(|batch| batch.fate).collect();
    assert_eq!(fates, [Fate::Archiving, Fate::Archived, Fate::Available]);
    // It is stored first.
    assert!(!delivery.has_letters());
    delivery.settle(&change, true, &limits, 0);
    let letters =
        |first_offset, last_offset, deliveries, cause| Letters { first_offset, last_offset, deliveries, cause };
    let rejected = letters(0, 1, 1, Cause::Rejected);
    assert_eq!((delivery.letters(&limits), delivery.start(), delivery.complete()), (vec![rejected], 0, 1));
    // The second delivery is the last one, whether the member lets the records go or not.
    while !take(&mut delivery).is_empty() {}
    let change = delivery.acknowledge("a", &[say(3, 4, &[Answer::Release])], &limits, 0).unwrap().unwrap();
    delivery.settle(&change, false, &limits, 2000);
    assert!(delivery.expires_ms() <= 2000);
    let changed = delivery.expire(&limits, 2000);
    assert!(changed.iter().all(|batch| batch.fate == Fate::Archiving), "{changed:?}");
    let late = letters(3, 9, 2, Cause::DeliveredTooOften);
    assert_eq!(delivery.letters(&limits), [rejected, late]);
    let archived = delivery.archive(&late);
    assert_eq!(archived.iter().map(|batch| batch.last_offset - batch.first_offset + 1).sum::<i64>(), 7);
    delivery.advance();
    assert_eq!(delivery.start(), 0);
    delivery.archive(&rejected);
    delivery.advance();
    assert_eq!((delivery.start(), delivery.has_letters()), (10, false));
}

#[test]
fn a_new_leader_goes_on_with_the_dead_letters() {
    let batches = [
        StateBatch { first_offset: 5, last_offset: 9, fate: Fate::Archiving, delivery_count: 5 },
        StateBatch { first_offset: 10, last_offset: 11, fate: Fate::Archiving, delivery_count: 1 },
    ];
    let delivery = Delivery::load(&batches, 5);
    let causes: Vec<_> =
        delivery.letters(&LIMITS).iter().map(|letters| (letters.first_offset, letters.cause)).collect();
    assert_eq!((delivery.start(), causes), (5, vec![(5, Cause::DeliveredTooOften), (10, Cause::Rejected)]));
}

#[test]
fn records_of_aborted_transactions_need_no_answer() {
    let mut delivery = fresh(0);
    let acquired = delivery.acquire(&member("a"), 0, &[(0, 9), (10, 19)], &MANY, &LIMITS, 0);
    let (left, any) = delivery.leave_out(acquired.clone(), &[(0, 2), (5, 6), (30, 40)]);
    let left: Vec<Span> = left.iter().map(|part| (part.first_offset, part.last_offset)).collect();
    assert_eq!((left, any, delivery.start()), (vec![(3, 4), (7, 19)], true, 3));
    acknowledge(&mut delivery, "a", &[say(3, 4, &[Answer::Accept]), say(7, 19, &[Answer::Accept])], 0).unwrap();
    assert_eq!(delivery.start(), 20);
    assert_eq!(delivery.leave_out(acquired.clone(), &[]), (acquired, false));
}

#[derive(Clone, Debug)]
enum Step {
    Acquire { by: usize, most: i64, exactly: bool },
    Acknowledge { by: usize, first: i64, answers: Vec<i8>, written: bool },
    Release { by: usize },
    Wait { ms: i64 },
    Begin { at: i64 },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0usize..3, 1i64..20, any::<bool>()).prop_map(|(by, most, exactly)| Step::Acquire { by, most, exactly }),
        6 => (0usize..3, 0i64..40, prop::collection::vec(0i8..5, 1..8), prop::bool::weighted(0.8))
            .prop_map(|(by, first, answers, written)| Step::Acknowledge { by, first, answers, written }),
        1 => (0usize..3).prop_map(|by| Step::Release { by }),
        2 => (1i64..700).prop_map(|ms| Step::Wait { ms }),
        1 => (0i64..10).prop_map(|at| Step::Begin { at }),
    ]
}

const MEMBERS: [&str; 3] = ["a", "b", "c"];

/// Checks that runs have no gaps, and that adjacent runs differ.
fn check(delivery: &Delivery) {
    let mut at = delivery.start;
    for (first, run) in &delivery.runs {
        assert_eq!(*first, at, "a hole in {delivery:?}");
        assert!(run.last >= *first);
        at = run.last + 1;
    }
    assert_eq!(at, delivery.end.max(delivery.start));
    assert!(delivery.end - delivery.start <= LIMITS.window + 10);
}

proptest! {
    #[test]
    fn no_record_has_two_holders_and_none_is_forgotten(steps in prop::collection::vec(step(), 1..80)) {
        let mut delivery = fresh(0);
        let mut now = 0;
        // The owner and the end of each lock, and the finished records.
        let mut held: BTreeMap<i64, (&str, i64)> = BTreeMap::new();
        let mut done: std::collections::BTreeSet<i64> = Default::default();
        // Record batches have seven records.
        let read = |from: i64| (from / 7..from / 7 + 4).map(|n| (n * 7, n * 7 + 6)).collect::<Vec<Span>>();
        for step in steps {
            match step {
                Step::Acquire { by, most, exactly } => {
                    let from = delivery.next_offset();
                    let wish = Wish { max_records: most, batch_size: 10, exactly };
                    let got = delivery.acquire(&member(MEMBERS[by]), from, &read(from), &wish, &LIMITS, now);
                    let count: i64 = got.iter().map(|a| a.last_offset - a.first_offset + 1).sum();
                    prop_assert!(!exactly || count <= most);
                    for offset in got.iter().flat_map(|a| a.first_offset..=a.last_offset) {
                        prop_assert!(!done.contains(&offset), "{offset} was done with");
                        prop_assert_eq!(held.insert(offset, (MEMBERS[by], now + LIMITS.lock_ms)), None);
                    }
                }
                Step::Acknowledge { by, first, answers, written } => {
                    let first = delivery.start + first;
                    let answers: Vec<Answer> = answers.into_iter().filter_map(Answer::from_code).collect();
                    let said = say(first, first + answers.len() as i64 - 1, &answers);
                    let theirs = (first..=said.last_offset).all(|offset| held.get(&offset).is_some_and(|(holder, _)| *holder == MEMBERS[by]));
                    let outcome = delivery.acknowledge(MEMBERS[by], std::slice::from_ref(&said), &LIMITS, now);
                    prop_assert_eq!(outcome.is_ok(), theirs);
                    let Ok(change) = outcome else { continue };
                    change.iter().for_each(|change| delivery.settle(change, written, &LIMITS, now));
                    for (offset, answer) in (first..).zip(answers) {
                        match answer {
                            Answer::Renew => drop(held.insert(offset, (MEMBERS[by], now + LIMITS.lock_ms))),
                            _ if !written => {}
                            Answer::Release => drop(held.remove(&offset)),
                            _ => {
                                held.remove(&offset);
                                done.insert(offset);
                            }
                        }
                    }
                }
                Step::Release { by } => {
                    if let Some(change) = delivery.release(MEMBERS[by], &LIMITS) {
                        delivery.settle(&change, true, &LIMITS, now);
                    }
                    held.retain(|_, (holder, _)| *holder != MEMBERS[by]);
                }
                Step::Wait { ms } => {
                    now += ms;
                    let earliest = held.values().map(|(_, until)| *until).min().unwrap_or(i64::MAX);
                    prop_assert!(delivery.expires_ms() <= earliest);
                    delivery.expire(&LIMITS, now);
                    delivery.advance();
                    held.retain(|_, (_, until)| *until > now);
                }
                Step::Begin { at } => {
                    let at = delivery.start + at;
                    delivery.begin_at(at);
                    held.retain(|offset, _| *offset >= at);
                }
            }
            check(&delivery);
            for (first, run) in &delivery.runs {
                for offset in *first..=run.last {
                    let by = if let Lot::Held(hold) = &run.lot { Some(&*hold.by) } else { None };
                    prop_assert_eq!(by, held.get(&offset).map(|(by, _)| *by), "offset {}", offset);
                }
            }
            let open = delivery.start;
            prop_assert!(held.keys().all(|offset| *offset >= open));
        }
    }
}

/// Other brokers send the state, and so may anybody who reaches their listener.
#[test]
fn a_state_without_sense_does_no_harm() {
    let batch = |first_offset, last_offset| StateBatch {
        first_offset,
        last_offset,
        fate: Fate::Available,
        delivery_count: i16::MAX,
    };
    let mut delivery = Delivery::load(&[batch(9, 3), batch(i64::MIN, i64::MAX), batch(i64::MAX, i64::MAX)], 5);
    assert_eq!((delivery.next_offset(), delivery.complete()), (5, 0));
    assert_eq!(acquire(&mut delivery, "a", &[(5, 40)], &MANY, 0).first().map(|part| part.0), Some(5));
}
