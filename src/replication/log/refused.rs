//! Batches that were refused for a reason that passes: too few replicas are in sync, or another broker leads for a moment.
//!
//! Idempotent producers send up to five batches at a time. When the reason has passed before the next batch comes, that one has a gap before it. Kafka answers
//! OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka then numbers all its unacknowledged batches anew, and writes those again that were written although no answer came. If the
//! partition does not know the producer yet, Kafka even accepts the later batch, and the earlier one never. So here, later batches are refused until the earlier one comes again.
//!
//! A new leader does not know what the last one has refused. So at first, it takes each gap for such a batch.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

use super::producers::{ProducerBatch, precedes};

/// A producer that does not repeat its batch within this time has given it up. Clients repeat it after a second at most.
const REPEATED_WITHIN: Duration = Duration::from_secs(3);

/// If the last leader is cut off, its producers learn of the new one only when their requests time out.
const ARRIVES_WITHIN: Duration = Duration::from_secs(65);

/// If there are this many, those that are old go.
const MOST: usize = 1000;

#[derive(Default, Debug)]
pub struct Refused {
    /// The key is the producer id.
    known: HashMap<i64, Earliest, ahash::RandomState>,
    takeover: Option<Box<Takeover>>,
}

/// This broker took the partition over from another leader.
#[derive(Debug)]
struct Takeover {
    at: Instant,
    /// When each producer first came with a gap.
    first_gaps: Mutex<HashMap<i64, Instant, ahash::RandomState>>,
}

/// The earliest refused batch of a producer.
#[derive(Debug)]
struct Earliest {
    producer_epoch: i16,
    sequence: i32,
    at: Instant,
}

impl Earliest {
    fn is_awaited(&self) -> bool {
        self.at.elapsed() < REPEATED_WITHIN
    }
}

impl Refused {
    pub fn begin_to_lead(&mut self) {
        self.takeover = Some(Box::new(Takeover { at: Instant::now(), first_gaps: Mutex::default() }));
    }

    /// Whether a batch that is missing may have been refused by the last leader, and come again.
    pub fn last_leader_may_have_refused(&self, producer_id: i64) -> bool {
        let Some(takeover) = &self.takeover else { return false };
        let mut first_gaps = takeover.first_gaps.lock();
        if takeover.at.elapsed() < ARRIVES_WITHIN && first_gaps.len() < MOST {
            first_gaps.entry(producer_id).or_insert_with(Instant::now);
        }
        first_gaps.get(&producer_id).unwrap_or(&takeover.at).elapsed() < REPEATED_WITHIN
    }

    pub fn note(&mut self, producer_id: i64, producer_epoch: i16, sequence: i32) {
        let is_later = |known: &Earliest| {
            known.is_awaited() && known.producer_epoch == producer_epoch && precedes(known.sequence, sequence)
        };
        if self.known.get(&producer_id).is_some_and(is_later) {
            return;
        }
        if self.known.len() >= MOST {
            self.known.retain(|_, earliest| earliest.is_awaited());
        }
        if self.known.len() < MOST {
            self.known.insert(producer_id, Earliest { producer_epoch, sequence, at: Instant::now() });
        } else {
            // What is not noted is as unknown as the refusals of an earlier leader.
            self.begin_to_lead();
        }
    }

    /// The sequence number of an earlier batch that must come first.
    pub fn before(&self, batch: &ProducerBatch) -> Option<i32> {
        if self.known.is_empty() {
            return None;
        }
        let earliest = self.known.get(&batch.producer_id)?;
        let counts = earliest.producer_epoch == batch.producer_epoch && earliest.is_awaited();
        (counts && precedes(earliest.sequence, batch.base_sequence)).then_some(earliest.sequence)
    }

    /// The log has got a batch of this producer.
    pub fn remove(&mut self, producer_id: i64) {
        if !self.known.is_empty() {
            self.known.remove(&producer_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_expects_repeated_batches_for_a_while() {
        let mut refused = Refused::default();
        assert!(!refused.last_leader_may_have_refused(7));
        refused.begin_to_lead();
        assert!(refused.last_leader_may_have_refused(7));
        tokio::time::advance(REPEATED_WITHIN).await;
        assert!(!refused.last_leader_may_have_refused(7));

        assert!(refused.last_leader_may_have_refused(8), "this one has only now learned of the new leader");
        tokio::time::advance(ARRIVES_WITHIN).await;
        assert!(!refused.last_leader_may_have_refused(9));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_for_which_the_table_has_no_room_is_expected_too() {
        let mut refused = Refused::default();
        for producer_id in 0..=MOST as i64 {
            assert!(!refused.last_leader_may_have_refused(producer_id));
            refused.note(producer_id, 0, 0);
        }
        assert!(refused.last_leader_may_have_refused(MOST as i64));
    }

    fn batch(producer_epoch: i16, base_sequence: i32) -> ProducerBatch {
        ProducerBatch {
            producer_id: 7,
            producer_epoch,
            base_sequence,
            last_offset_delta: 0,
            max_timestamp_ms: 0,
            is_transactional: false,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_after_the_highest_sequence_number_is_a_later_one() {
        let mut refused = Refused::default();
        refused.note(7, 1, i32::MAX - 7);
        refused.note(7, 1, 2);
        assert_eq!(refused.before(&batch(1, 2)), Some(i32::MAX - 7));
        assert_eq!(refused.before(&batch(1, i32::MAX - 7)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn later_batches_wait_for_the_earliest_refused_one() {
        let mut refused = Refused::default();
        refused.note(7, 1, 5);
        refused.note(7, 1, 8);
        assert_eq!(refused.before(&batch(1, 8)), Some(5));
        assert_eq!(refused.before(&batch(1, 5)), None, "it has come again");
        assert_eq!(refused.before(&batch(2, 8)), None, "the producer has begun anew");
        refused.remove(7);
        assert_eq!(refused.before(&batch(1, 8)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_waits_for_a_batch_that_was_given_up() {
        let mut refused = Refused::default();
        refused.note(7, 1, 5);
        tokio::time::advance(REPEATED_WITHIN).await;
        assert_eq!(refused.before(&batch(1, 8)), None);
        refused.note(7, 1, 8);
        assert_eq!(refused.before(&batch(1, 9)), Some(8));
        (0..2 * MOST as i64).for_each(|id| refused.note(id, 0, 0));
        assert!(refused.known.len() <= MOST);
    }
}
