//! The ends of transactions in the last while.
//!
//! A broker may accept a producer's records only while its transaction is open. It asks the transaction's coordinator
//! first. Meanwhile the transaction can end, and then nothing would ever end what comes after it. So a request remembers
//! when it asked, and is refused if its producer's transaction has ended since.

use ahash::HashMap;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::coordinator::records::Producer;

/// The number of ends that a shard remembers. Requests from before are refused, and ask again.
const REMEMBERED: usize = 10_000;

/// A point in the order of all ends on this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(u64);

/// Gives out moments.
#[derive(Clone, Debug, Default)]
pub struct Moments(Arc<AtomicU64>);

impl Moments {
    pub fn now(&self) -> Moment {
        Moment(self.0.load(Ordering::SeqCst))
    }

    fn next(&self) -> Moment {
        Moment(self.0.fetch_add(1, Ordering::SeqCst) + 1)
    }
}

/// The last ends in one shard.
#[derive(Debug)]
pub struct EndedTransactions {
    moments: Moments,
    of_producers: HashMap<i64, Moment>,
    /// The oldest first.
    order: VecDeque<(Moment, i64)>,
    /// What ended before is not known any more.
    known_since: Moment,
    /// Producers whose transaction has this shard's partition, as its coordinator has said, with their epochs. It cannot end without a marker here.
    confirmed: HashMap<i64, i16>,
}

impl EndedTransactions {
    /// For a shard that is loaded: other coordinators may have ended transactions until now.
    pub fn new(moments: Moments) -> Self {
        let known_since = moments.next();
        let (of_producers, confirmed) = (HashMap::default(), HashMap::default());
        Self { moments, of_producers, order: VecDeque::new(), known_since, confirmed }
    }

    pub fn confirm(&mut self, producer: Producer) {
        self.confirmed.insert(producer.id, producer.epoch);
    }

    /// Whether the producer's transaction is open here, so that nobody need ask its coordinator.
    pub fn is_confirmed(&self, producer: Producer) -> bool {
        self.confirmed.get(&producer.id) == Some(&producer.epoch)
    }

    pub fn add(&mut self, producer_id: i64) {
        let moment = self.moments.next();
        self.confirmed.remove(&producer_id);
        self.of_producers.insert(producer_id, moment);
        self.order.push_back((moment, producer_id));
        if self.order.len() > REMEMBERED
            && let Some((moment, producer_id)) = self.order.pop_front()
        {
            self.known_since = moment;
            if self.of_producers.get(&producer_id) == Some(&moment) {
                self.of_producers.remove(&producer_id);
            }
        }
    }

    /// Whether a transaction of the producer may have ended after this moment.
    pub fn since(&self, moment: Moment, producer_id: i64) -> bool {
        moment < self.known_since || self.of_producers.get(&producer_id).is_some_and(|end| *end > moment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ends_of_the_same_producer_since_the_question_count() {
        let moments = Moments::default();
        let before_loading = moments.now();
        let mut ends = EndedTransactions::new(moments.clone());
        assert!(ends.since(before_loading, 1));
        let asked = moments.now();
        assert!(!ends.since(asked, 1));
        ends.add(1);
        assert_eq!((ends.since(asked, 1), ends.since(asked, 2), ends.since(moments.now(), 1)), (true, false, false));
        for producer_id in 0..REMEMBERED as i64 {
            ends.add(producer_id + 10);
        }
        assert!(ends.since(asked, 2), "nobody knows any more");
        assert_eq!((ends.order.len(), ends.of_producers.len()), (REMEMBERED, REMEMBERED));
        assert!(!ends.since(moments.now(), 2));
    }

    #[test]
    fn a_transaction_is_confirmed_until_it_ends() {
        let mut ends = EndedTransactions::new(Moments::default());
        let producer = Producer { id: 7, epoch: 3 };
        assert!(!ends.is_confirmed(producer));
        ends.confirm(producer);
        ends.add(8);
        assert!(ends.is_confirmed(producer) && !ends.is_confirmed(Producer { epoch: 4, ..producer }));
        ends.add(7);
        assert!(!ends.is_confirmed(producer));
    }
}
