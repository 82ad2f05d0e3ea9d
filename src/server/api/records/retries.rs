//! A producer's retry is acknowledged only if the log still has the batch.
//!
//! librdkafka takes the success of a later batch for that of all earlier ones that it still retries. So while a retry
//! is refused, the producer's other batches are refused too.
//!
//! A lost batch fails for good. At its old offset, consumers may have passed it, and at a new one it would follow newer
//! records. After any such failure, clients raise their epoch and **renumber** their unanswered batches. The log may
//! have these already. Then it gets only their headers, from which all replicas learn the new sequence numbers.

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout};

use crate::log::producers::BatchMetadata;
use crate::protocol::record_batch::BatchHeader;
use crate::replica::Partition;
use crate::replica::partition::retries::FirstCopy;
use crate::types::budget::Budget;
use crate::types::limits::RECORD_BATCH_HEADER_BYTES;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// The connection's later requests wait meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How long clients retry a batch by default: 5 minutes in librdkafka, 2 in Java.
const REMEMBERED_FOR: Duration = Duration::from_secs(300);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// A partition and a producer id.
type Key = (TopicIdPartition, i64);

/// Why a batch is refused.
pub(super) struct Refusal {
    pub error: ResponseError,
    pub detail: String,
}

impl Refusal {
    fn new(error: ResponseError, base_offset: i64, cause: &str) -> Self {
        let detail =
            format!("a batch that this producer has sent again was stored at offset {base_offset}, but {cause}");
        Self { error, detail }
    }

    fn unreadable(base_offset: i64) -> Self {
        Self::new(ResponseError::KafkaStorageError, base_offset, "cannot be read")
    }

    fn lost(header: &BatchHeader, base_offset: i64) -> Self {
        let error = match header.attributes.is_transactional() {
            // The producer must abort, and gets a new epoch (KIP-360).
            true => ResponseError::UnknownProducerId,
            // The other code would stop librdkafka.
            false => ResponseError::UnknownServerError,
        };
        Self::new(error, base_offset, "a repair has removed it")
    }
}

/// A producer's last refused retry.
#[derive(Clone)]
struct Refused {
    producer_epoch: i16,
    /// Under another leader, the offsets may have got other records.
    leader_epoch: LeaderEpoch,
    at: Instant,
    /// Set while the producer's other batches must wait for it.
    awaited: Option<Awaited>,
    /// If it has failed for good: the batches that were stored after it, in order.
    later: Vec<Later>,
}

#[derive(Clone, Copy)]
struct Awaited {
    base_sequence: i32,
    base_offset: i64,
}

#[derive(Clone, Copy)]
struct Later {
    stored: BatchMetadata,
    /// Its new epoch and sequence number. No other batch can take its place then, even with equal records.
    renumbered: Option<(i16, i32)>,
}

impl Refused {
    /// The only stored batch that can have got these numbers.
    fn later_for(&mut self, numbers: (i16, i32)) -> Option<&mut Later> {
        self.later.iter_mut().find(|later| later.renumbered.is_none_or(|known| known == numbers))
    }
}

#[derive(Default)]
struct State {
    refused: HashMap<Key, Refused>,
    last_expiry: Option<Instant>,
}

#[derive(Default)]
pub struct Retries {
    state: Mutex<State>,
    /// Spares each batch the lock.
    has_refused: AtomicBool,
}

impl Retries {
    /// Whether the batch must pass [`Self::check_after_refusal`].
    pub(super) fn knows(&self, partition: &Partition, header: &BatchHeader) -> bool {
        self.has_refused.load(Ordering::Relaxed) && self.change(partition, header, |_| ()).is_some()
    }

    /// Before the append. If the batch is renumbered and the log has its records, returns where.
    pub(super) async fn check_after_refusal(
        &self,
        partition: &Partition,
        header: &BatchHeader,
        batch: &[u8],
        memory: &Budget,
    ) -> Result<Option<BatchMetadata>, Refusal> {
        let Some(refused) = self.change(partition, header, |refused| refused.clone()) else { return Ok(None) };
        if header.producer_epoch > refused.producer_epoch && !header.attributes.is_transactional() {
            return self.find_renumbered(partition, header, batch, memory).await;
        }

        let awaited = refused.awaited.filter(|_| header.producer_epoch == refused.producer_epoch);
        let Some(Awaited { base_sequence, base_offset }) = awaited else { return Ok(None) };
        if header.base_sequence == base_sequence {
            return self.check_retry(partition, header, base_offset, memory).await.map(|()| None);
        }
        match first_copy(partition, base_offset, memory).await {
            FirstCopy::Stored(_) => {
                self.note_stored(partition, header, base_offset);
                Ok(None)
            }
            FirstCopy::Lost if header.attributes.is_transactional() => Err(Refusal::lost(header, base_offset)),
            // Only the lost batch itself fails for good.
            FirstCopy::Lost | FirstCopy::Unreadable => Err(Refusal::unreadable(base_offset)),
        }
    }

    /// For a batch that its producer has stored at this offset before.
    pub(super) async fn check_retry(
        &self,
        partition: &Partition,
        header: &BatchHeader,
        base_offset: i64,
        memory: &Budget,
    ) -> Result<(), Refusal> {
        let mut refused = Refused {
            producer_epoch: header.producer_epoch,
            leader_epoch: partition.leadership().leader_epoch,
            at: Instant::now(),
            awaited: Some(Awaited { base_sequence: header.base_sequence, base_offset }),
            later: Vec::new(),
        };
        let refusal = match first_copy(partition, base_offset, memory).await {
            FirstCopy::Stored(_) => {
                self.note_stored(partition, header, base_offset);
                return Ok(());
            }
            FirstCopy::Unreadable => Refusal::unreadable(base_offset),
            FirstCopy::Lost if header.attributes.is_transactional() => Refusal::lost(header, base_offset),
            FirstCopy::Lost => {
                refused.awaited = None;
                refused.later = stored_after(partition, header, base_offset);
                Refusal::lost(header, base_offset)
            }
        };

        self.with_all(|all| all.insert((partition.id(), header.producer_id), refused));
        Err(refusal)
    }

    async fn find_renumbered(
        &self,
        partition: &Partition,
        header: &BatchHeader,
        batch: &[u8],
        memory: &Budget,
    ) -> Result<Option<BatchMetadata>, Refusal> {
        let numbers = (header.producer_epoch, header.base_sequence);
        let next = self.change(partition, header, |refused| Some(refused.later_for(numbers)?.stored));
        let Some(stored) = next.flatten() else { return Ok(None) };

        let looks_alike =
            stored.offset_delta == header.last_offset_delta && stored.timestamp_ms == header.max_timestamp_ms;
        let found = match first_copy(partition, stored.first_offset(), memory).await {
            FirstCopy::Stored(Some(first)) if has_same_records(&first, batch) => Some(Ok(stored)),
            FirstCopy::Lost if looks_alike => Some(Err(Refusal::lost(header, stored.first_offset()))),
            _ => None,
        };

        let noted = self.change(partition, header, |refused| {
            let Some(later) = refused.later_for(numbers).filter(|later| later.stored == stored && found.is_some())
            else {
                // This batch goes to the end of the log, so the next ones must follow it there.
                refused.later.retain(|later| later.renumbered.is_some_and(|known| known < numbers));
                return None;
            };
            later.renumbered = Some(numbers);
            found
        });
        noted.flatten().transpose()
    }

    fn note_stored(&self, partition: &Partition, header: &BatchHeader, base_offset: i64) {
        self.change(partition, header, |refused| {
            if refused.producer_epoch == header.producer_epoch {
                refused.awaited.take_if(|awaited| awaited.base_offset == base_offset);
                // An acknowledged batch is not renumbered.
                refused.later.retain(|later| later.stored.first_offset() > base_offset);
            }
        });
    }

    /// `None` if this leader has no refusal of the batch's producer.
    fn change<T>(
        &self,
        partition: &Partition,
        header: &BatchHeader,
        change: impl FnOnce(&mut Refused) -> T,
    ) -> Option<T> {
        let key = (partition.id(), header.producer_id);
        let leader_epoch = partition.leadership().leader_epoch;
        self.with_all(|all| all.get_mut(&key).filter(|refused| refused.leader_epoch == leader_epoch).map(change))
    }

    /// Also forgets the refusals that are settled, or whose producers have given up.
    fn with_all<T>(&self, change: impl FnOnce(&mut HashMap<Key, Refused>) -> T) -> T {
        let mut state = self.state.lock();
        if state.last_expiry.is_none_or(|at| at.elapsed() >= EXPIRY_INTERVAL) {
            state.last_expiry = Some(Instant::now());
            state.refused.retain(|_, refused| {
                let is_settled = refused.awaited.is_none() && refused.later.is_empty();
                !is_settled && refused.at.elapsed() < REMEMBERED_FOR
            });
        }

        let result = change(&mut state.refused);
        self.has_refused.store(!state.refused.is_empty(), Ordering::Relaxed);
        result
    }
}

async fn first_copy(partition: &Partition, base_offset: i64, memory: &Budget) -> FirstCopy {
    timeout(READ_TIMEOUT, partition.first_copy(base_offset, memory)).await.unwrap_or(FirstCopy::Unreadable)
}

fn stored_after(partition: &Partition, header: &BatchHeader, base_offset: i64) -> Vec<Later> {
    // Followers would take a header without records for a sign that the log is compacted up to there.
    if partition.may_have_compacted() {
        return Vec::new();
    }

    let entry = partition.log().producer(header.producer_id).ok().flatten();
    let batches =
        entry.into_iter().filter(|entry| entry.producer_epoch == header.producer_epoch).flat_map(|entry| entry.batches);
    batches
        .filter(|stored| stored.first_offset() > base_offset)
        .map(|stored| Later { stored, renumbered: None })
        .collect()
}

fn has_same_records(first: &[u8], batch: &[u8]) -> bool {
    let facts =
        |header: BatchHeader| (header.record_count, header.base_timestamp_ms, header.attributes.compression().ok());
    let facts_of = |bytes: &[u8]| BatchHeader::parse(bytes).ok().map(facts);
    facts_of(first) == facts_of(batch)
        && first.get(RECORD_BATCH_HEADER_BYTES..) == batch.get(RECORD_BATCH_HEADER_BYTES..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batches_need_no_lock_after_a_refused_producer_has_given_up() {
        let retries = Retries::default();
        let key = (TopicIdPartition { topic_id: uuid::Uuid::nil(), partition: 0 }, 7);
        let awaited = Some(Awaited { base_sequence: 0, base_offset: 0 });
        let refused = Refused { producer_epoch: 0, leader_epoch: 0, at: Instant::now(), awaited, later: Vec::new() };
        retries.with_all(|all| all.insert(key, refused));

        for is_remembered in [true, false] {
            tokio::time::advance(REMEMBERED_FOR / 2).await;
            assert_eq!(retries.with_all(|all| all.contains_key(&key)), is_remembered);
            assert_eq!(retries.has_refused.load(Ordering::Relaxed), is_remembered);
        }
    }
}
