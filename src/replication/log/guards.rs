//! Guards against batches that come after the end of their transaction. Such a batch would open a transaction that nobody ends (KAFKA-14884).
//!
//! A producer's first batch in a partition takes a number here before its transaction's coordinator is asked. The number is valid until the partition gets the next
//! marker of the producer.

use std::collections::HashMap;

use super::producers::{ProducerBatch, ProducerError, precedes};

/// If there are this many, the older half goes. Its batches take new ones.
const MOST: usize = 10_000;

#[derive(Default, Debug)]
pub struct Guards {
    /// The key is the producer id.
    known: HashMap<i64, Guard, ahash::RandomState>,
    last_number: u64,
    /// Numbers up to this one were there when [`Self::expire`] was last called.
    old_number: u64,
}

#[derive(Debug)]
struct Guard {
    number: u64,
    producer_epoch: i16,
    /// If a batch was refused and a later one comes first, an unknown producer would begin with the later one.
    first_sequence: i32,
}

impl Guards {
    pub fn take(&mut self, producer_id: i64, producer_epoch: i16, sequence: i32) -> Result<u64, ProducerError> {
        if let Some(known) = self.known.get_mut(&producer_id) {
            let current = known.producer_epoch;
            if producer_epoch < current {
                return Err(ProducerError::InvalidEpoch { producer_id, got: producer_epoch, current });
            }
            if producer_epoch == current {
                if precedes(sequence, known.first_sequence) {
                    known.first_sequence = sequence;
                }
                return Ok(known.number);
            }
        } else if self.known.len() >= MOST {
            let oldest_kept = self.last_number.saturating_sub(MOST as u64 / 2);
            self.known.retain(|_, guard| guard.number > oldest_kept);
        }
        self.last_number += 1;
        let number = self.last_number;
        self.known.insert(producer_id, Guard { number, producer_epoch, first_sequence: sequence });
        Ok(number)
    }

    pub fn check(&self, number: u64, batch: &ProducerBatch) -> Result<(), ProducerError> {
        let (producer_id, got) = (batch.producer_id, batch.base_sequence);
        let known = self.known.get(&producer_id);
        match known.filter(|guard| guard.number == number && guard.producer_epoch == batch.producer_epoch) {
            Some(guard) if precedes(guard.first_sequence, got) => {
                Err(ProducerError::OutOfOrderSequence { producer_id, got, current: guard.first_sequence })
            }
            Some(_) => Ok(()),
            None => Err(ProducerError::GuardGone { producer_id }),
        }
    }

    /// The producer's transaction has begun or ended here.
    pub fn remove(&mut self, producer_id: i64) {
        if !self.known.is_empty() {
            self.known.remove(&producer_id);
        }
    }

    /// Another leader may have had markers.
    pub fn clear(&mut self) {
        self.known.clear();
    }

    /// Removes those that were there at the last call, too. Their requests have ended long ago.
    pub fn expire(&mut self) {
        let old_number = std::mem::replace(&mut self.old_number, self.last_number);
        self.known.retain(|_, guard| guard.number > old_number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(producer_epoch: i16, base_sequence: i32) -> ProducerBatch {
        ProducerBatch {
            producer_id: 7,
            producer_epoch,
            base_sequence,
            last_offset_delta: 0,
            max_timestamp_ms: 0,
            is_transactional: true,
        }
    }

    #[test]
    fn a_guard_is_for_one_epoch_and_for_the_first_sequence_that_came() {
        let mut guards = Guards::default();
        let number = guards.take(7, 1, 0).unwrap();
        assert_eq!(guards.take(7, 1, 1), Ok(number), "the next batch in flight");
        assert_eq!(guards.check(number, &batch(1, 0)), Ok(()));
        assert!(matches!(guards.check(number, &batch(1, 1)), Err(ProducerError::OutOfOrderSequence { .. })));
        assert!(matches!(guards.take(7, 0, 0), Err(ProducerError::InvalidEpoch { .. })));
        let next = guards.take(7, 2, 0).unwrap();
        assert_eq!(guards.check(number, &batch(2, 0)), Err(ProducerError::GuardGone { producer_id: 7 }));
        assert_eq!(guards.check(next, &batch(2, 0)), Ok(()));
    }

    #[test]
    fn guards_that_nobody_uses_go() {
        let mut guards = Guards::default();
        let first = guards.take(7, 1, 0).unwrap();
        guards.expire();
        assert_eq!(guards.check(first, &batch(1, 0)), Ok(()));
        guards.expire();
        assert!(guards.check(first, &batch(1, 0)).is_err());
        (0..3 * MOST as i64).for_each(|id| drop(guards.take(id, 0, 0)));
        assert!(guards.known.len() <= MOST);
    }
}
