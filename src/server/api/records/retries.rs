//! A producer's retry is acknowledged only if the log still has the batch.
//!
//! librdkafka takes the success of a later batch for that of all earlier ones. So after a refused retry, the producer's
//! other batches are refused too, until that batch is back or the producer has a new epoch.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::timeout;

use crate::protocol::record_batch::BatchHeader;
use crate::replica::Partition;
use crate::replica::partition::retries::FirstCopy;
use crate::types::budget::Budget;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// The connection's later requests wait meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
struct Refused {
    producer_epoch: i16,
    /// Under another leader, the offset may have got another record.
    leader_epoch: LeaderEpoch,
    base_offset: i64,
}

#[derive(Default)]
pub struct Retries {
    /// By partition and producer id.
    refused: Mutex<HashMap<(TopicIdPartition, i64), Refused>>,
    /// Spares each batch the lock.
    has_refused: AtomicBool,
}

impl Retries {
    /// The offset of a batch that must pass [`Self::check`] before this one.
    pub(super) fn refused_before(&self, partition: &Partition, header: &BatchHeader) -> Option<i64> {
        if !self.has_refused.load(Ordering::Relaxed) {
            return None;
        }

        let refused = *self.refused.lock().get(&(partition.id(), header.producer_id))?;
        let is_current = refused.producer_epoch == header.producer_epoch
            && refused.leader_epoch == partition.leadership().leader_epoch;
        is_current.then_some(refused.base_offset)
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

        let key = (partition.id(), header.producer_id);
        let mut refused = self.refused.lock();
        if copy == FirstCopy::Stored {
            refused.remove(&key);
        } else {
            refused.insert(key, Refused { producer_epoch: header.producer_epoch, leader_epoch, base_offset });
        }
        self.has_refused.store(!refused.is_empty(), Ordering::Relaxed);
        copy
    }
}
