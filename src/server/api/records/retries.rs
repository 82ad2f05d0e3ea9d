//! A producer's retry is acknowledged only if the log still has the batch.
//!
//! librdkafka takes the success of a later batch for that of all earlier ones. So after a refused retry, the producer's
//! other batches are refused too, until that batch is back or the producer has a new epoch.
//!
//! A lost batch stops librdkafka. The Java producer instead sends all unanswered batches under a new epoch. It is fenced
//! if the log has some of them, because they would be stored twice. So is any other client that comes with a new epoch then.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout};

use crate::protocol::record_batch::BatchHeader;
use crate::replica::Partition;
use crate::replica::partition::retries::FirstCopy;
use crate::types::budget::Budget;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// The connection's later requests wait meanwhile.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How long clients retry a batch by default: 5 minutes in librdkafka, 2 in Java.
const REMEMBERED_FOR: Duration = Duration::from_secs(300);

/// What an earlier refusal means for a batch of the same producer.
pub(super) enum Condition {
    /// The batch at this offset must pass [`Retries::check`] first.
    Awaits(i64),
    Fenced,
}

#[derive(Clone, Copy)]
struct Refused {
    producer_epoch: i16,
    /// Under another leader, the offset may have got another record.
    leader_epoch: LeaderEpoch,
    base_offset: i64,
    fences_new_epoch: bool,
    at: Instant,
}

#[derive(Default)]
pub struct Retries {
    /// By partition and producer id.
    refused: Mutex<HashMap<(TopicIdPartition, i64), Refused>>,
    /// Spares each batch the lock.
    has_refused: AtomicBool,
}

impl Retries {
    pub(super) fn condition(&self, partition: &Partition, header: &BatchHeader) -> Option<Condition> {
        let refused = self.last_refusal(partition.id(), header.producer_id)?;
        if header.producer_epoch > refused.producer_epoch {
            return refused.fences_new_epoch.then_some(Condition::Fenced);
        }

        let is_current = refused.producer_epoch == header.producer_epoch
            && refused.leader_epoch == partition.leadership().leader_epoch;
        is_current.then_some(Condition::Awaits(refused.base_offset))
    }

    /// Also forgets all refusals once their producers have given up.
    fn last_refusal(&self, id: TopicIdPartition, producer_id: i64) -> Option<Refused> {
        if !self.has_refused.load(Ordering::Relaxed) {
            return None;
        }

        let mut refused = self.refused.lock();
        if refused.values().all(|one| one.at.elapsed() >= REMEMBERED_FOR) {
            refused.clear();
            self.has_refused.store(false, Ordering::Relaxed);
        }
        refused.get(&(id, producer_id)).copied()
    }

    /// Looks for the batch that the producer of `header` has stored at this offset.
    pub(super) async fn check(
        &self,
        partition: &Partition,
        header: &BatchHeader,
        base_offset: i64,
        memory: &Budget,
    ) -> FirstCopy {
        let leader_epoch = partition.leadership().leader_epoch;
        let copy =
            timeout(READ_TIMEOUT, partition.first_copy(base_offset, memory)).await.unwrap_or(FirstCopy::Unreadable);

        let fences_new_epoch = copy == FirstCopy::Lost && would_store_twice(partition, header, base_offset);

        let key = (partition.id(), header.producer_id);
        let mut refused = self.refused.lock();
        if copy == FirstCopy::Stored {
            refused.remove(&key);
        } else {
            refused.retain(|_, one| one.at.elapsed() < REMEMBERED_FOR);
            refused.insert(
                key,
                Refused {
                    producer_epoch: header.producer_epoch,
                    leader_epoch,
                    base_offset,
                    fences_new_epoch,
                    at: Instant::now(),
                },
            );
        }
        self.has_refused.store(!refused.is_empty(), Ordering::Relaxed);
        copy
    }
}

/// Whether the log has later batches than the lost one at this offset, which the producer may send under a new epoch.
/// True if the producer's state is unreadable.
pub(super) fn would_store_twice(partition: &Partition, header: &BatchHeader, base_offset: i64) -> bool {
    // A transactional producer aborts, and sends nothing again.
    if header.attributes.is_transactional() {
        return false;
    }

    let Ok(entry) = partition.log().producer(header.producer_id) else { return true };
    entry.iter().flat_map(|entry| &entry.batches).any(|batch| batch.first_offset() > base_offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batches_need_no_lock_after_a_refused_producer_has_given_up() {
        let id = TopicIdPartition { topic_id: uuid::Uuid::nil(), partition: 0 };
        let refused =
            Refused { producer_epoch: 0, leader_epoch: 0, base_offset: 0, fences_new_epoch: false, at: Instant::now() };
        let retries = Retries { refused: Mutex::new([((id, 7), refused)].into()), has_refused: true.into() };

        for is_remembered in [true, false] {
            tokio::time::advance(REMEMBERED_FOR / 2).await;
            assert_eq!(retries.last_refusal(id, 7).is_some(), is_remembered);
            assert_eq!(retries.has_refused.load(Ordering::Relaxed), is_remembered);
        }
    }
}
