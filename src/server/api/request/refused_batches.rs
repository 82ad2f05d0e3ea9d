//! The batches of idempotent producers that one connection has refused with an error after which they come again.
//!
//! The producer's next batches may be on their way already. A partition that does not know the producer takes any
//! sequence number. If it took such a batch, librdkafka would report the refused one as delivered too.
//!
//! The log has a guard of its own (`log/refused.rs`). But it may not exist yet at the refusal, and it forgets within
//! seconds, while a quota or a full disk can hold the next batch back for longer. So nothing here depends on time.

use parking_lot::Mutex;
use std::collections::HashMap;
use uuid::Uuid;

use crate::log::producers::{RETAINED_BATCHES, precedes};
use crate::protocol::produce_request::PartitionData;
use crate::protocol::record_batch::BatchHeader;

/// With more refusals, the connection is closed. That drops all batches on their way, too.
const MOST_REFUSALS: usize = 10_000;

#[derive(Debug, Default)]
pub struct RefusedBatches(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    refusals: HashMap<Key, Refusal, ahash::RandomState>,
    has_overflowed: bool,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Key {
    /// Of the name and id in the request. The topic may not exist, and its name can be long.
    topic_hash: u64,
    partition: i32,
    producer_id: i64,
}

/// Batches of one producer that were refused one after the other.
#[derive(Clone, Copy, Debug)]
struct Refusal {
    producer_epoch: i16,
    first_sequence: i32,
    last_sequence: i32,
    batch_count: usize,
}

/// An idempotent batch of the current request.
#[derive(Clone, Copy)]
pub struct Arrival<'a> {
    topic: (&'a str, Uuid),
    partition: i32,
    producer_id: i64,
    producer_epoch: i16,
    sequence: i32,
    earlier: Option<Refusal>,
}

impl Arrival<'_> {
    /// The sequence number of a refused batch that this one would overtake, unless it is in the log by now.
    pub fn earlier_sequence(&self) -> Option<i32> {
        self.earlier.map(|refusal| refusal.first_sequence)
    }

    /// Whether the producer may have sent this batch before it has heard of the refusal. One that has heard of it
    /// begins again with its oldest batch.
    fn follows(&self, refusal: &Refusal) -> bool {
        self.producer_epoch == refusal.producer_epoch
            && precedes(refusal.last_sequence, self.sequence)
            && refusal.batch_count <= RETAINED_BATCHES
    }
}

impl State {
    fn key(&self, arrival: &Arrival<'_>) -> Key {
        let topic_hash = self.refusals.hasher().hash_one(arrival.topic);
        Key { topic_hash, partition: arrival.partition, producer_id: arrival.producer_id }
    }
}

impl RefusedBatches {
    /// Call it for each batch, in the order of the requests. `None` if the batch has no sequence number.
    pub fn arrive<'a>(&self, topic: (&'a str, Uuid), data: &PartitionData) -> Option<Arrival<'a>> {
        let header = BatchHeader::parse(data.records.as_ref()?).ok()?;
        let BatchHeader { producer_id, producer_epoch, base_sequence: sequence, .. } = header;
        if producer_id < 0 || sequence < 0 {
            return None;
        }

        let mut arrival =
            Arrival { topic, partition: data.index, producer_id, producer_epoch, sequence, earlier: None };
        let mut state = self.0.lock();
        if !state.refusals.is_empty() {
            let key = state.key(&arrival);
            arrival.earlier = state.refusals.remove(&key).filter(|refusal| arrival.follows(refusal));
        }
        Some(arrival)
    }

    /// The batch was refused. It will come again, or an earlier one will.
    pub fn note(&self, arrival: Arrival<'_>) {
        let refusal = Refusal {
            producer_epoch: arrival.producer_epoch,
            first_sequence: arrival.earlier_sequence().unwrap_or(arrival.sequence),
            last_sequence: arrival.sequence,
            batch_count: 1 + arrival.earlier.map_or(0, |earlier| earlier.batch_count),
        };

        let mut state = self.0.lock();
        if state.refusals.len() < MOST_REFUSALS {
            let key = state.key(&arrival);
            state.refusals.insert(key, refusal);
        } else {
            state.has_overflowed = true;
        }
    }

    /// Whether a refusal was not noted. The connection must take no more batches then.
    pub fn has_overflowed(&self) -> bool {
        self.0.lock().has_overflowed
    }
}
