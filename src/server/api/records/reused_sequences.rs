//! Tells a producer's retry from new records with the sequence numbers of a stored batch.
//!
//! Kafka takes both for a retry. But after an error, KafkaJS, Sarama and franz-go can give these numbers to new records,
//! and Java's producer can do so in its next transaction. They would be acknowledged, and never stored.

use tokio::time::{Instant, timeout, timeout_at};

use super::retries::READ_TIMEOUT;
use crate::log::producers::SameSequence;
use crate::protocol::record_batch::BatchView;
use crate::replica::Partition;
use crate::replica::partition::ReplicaError;
use crate::types::budget::Budget;

pub(super) enum Verdict {
    Retry,
    /// It takes the sequence numbers of the batch at this offset. KafkaJS would repeat them after each refusal.
    New {
        base_offset: i64,
    },
    /// It cannot be stored. The text says what is wrong with the batch at this offset.
    Refused {
        base_offset: i64,
        cause: &'static str,
    },
    Unreadable {
        base_offset: i64,
    },
    /// The stored batch is still on its way to the disk.
    TimedOut,
}

pub(super) struct Judge<'a> {
    pub partition: &'a Partition,
    pub memory: &'a Budget,
    pub deadline: Instant,
    /// Whether the client may give a stored batch's numbers to new records, also outside a new transaction.
    pub may_reuse: bool,
}

impl Judge<'_> {
    /// `stored` has the newest batch first. There are several if the numbers were reused before, and a late request can
    /// be the retry of any of them.
    pub(super) async fn judge(&self, batch: &BatchView<'_>, stored: &[SameSequence]) -> Result<Verdict, ReplicaError> {
        let is_transactional = batch.header.attributes.is_transactional();
        for (age, &SameSequence { base_offset, is_in_open_transaction, .. }) in stored.iter().enumerate() {
            let has_ended = is_transactional && !is_in_open_transaction;
            if !has_ended && !self.may_reuse && stored.len() == 1 {
                return Ok(Verdict::Retry);
            }

            let Ok(written) = timeout_at(self.deadline, self.partition.wait_written(base_offset)).await else {
                return Ok(Verdict::TimedOut);
            };
            written?;

            let differs = self.partition.has_other_records_than(batch, base_offset, self.memory);
            match timeout(READ_TIMEOUT, differs).await {
                Ok(Ok(Some(true))) => {}
                // Either it is late and was aborted, or the application sends it again. Nothing tells which.
                Ok(Ok(Some(false) | None)) if has_ended => {
                    return Ok(Verdict::Refused { base_offset, cause: "belongs to an earlier transaction" });
                }
                // These numbers were reused before, so a batch that is gone proves nothing.
                Ok(Ok(None)) if age > 0 => {}
                Ok(Ok(Some(false) | None)) => return Ok(Verdict::Retry),
                Ok(Err(_)) | Err(_) => return Ok(Verdict::Unreadable { base_offset }),
            }
        }

        Ok(match stored.first() {
            Some(&SameSequence { base_offset, is_last: true, is_in_open_transaction: false }) => {
                Verdict::New { base_offset }
            }
            // The producer's sequence numbers would go back. Or it is a late batch of an aborted transaction.
            Some(&SameSequence { base_offset, .. }) => Verdict::Refused { base_offset, cause: "has other records" },
            None => Verdict::Retry,
        })
    }
}
