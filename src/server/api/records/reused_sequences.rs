//! Tells a producer's retry from new records with the sequence numbers of a stored batch.
//!
//! Kafka takes both for a retry. But after an error, KafkaJS, Sarama and franz-go can give these numbers to new records,
//! and Java's producer can do so in its next transaction. They would be acknowledged, and never stored.

use tokio::time::{Instant, timeout, timeout_at};

use super::retries::READ_TIMEOUT;
use crate::api::request::context::RequestContext;
use crate::log::producers::SameSequence;
use crate::protocol::batch_error::BatchError;
use crate::protocol::record_batch::BatchView;
use crate::protocol::records::RecordReader;
use crate::replica::Partition;
use crate::replica::partition::ReplicaError;
use crate::types::budget::Budget;
use crate::types::limits::DECOMPRESSED_BATCH_MAX_BYTES;

/// Batches of up to this size after decompression are compared without a reservation of memory.
const FREELY_COMPARED_BYTES: usize = 16 * 1024 * 1024;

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
    pub read_memory: &'a Budget,
    /// For decompression. The caller must hold nothing of it, because a large batch needs all.
    pub open_memory: &'a Budget,
    pub deadline: Instant,
    /// Whether the client may give a stored batch's numbers to new records, also outside a new transaction.
    pub may_reuse: bool,
    /// See [`retries_with_same_headers`].
    pub compares_headers: bool,
}

/// Sarama can run its interceptors again for a retry, and those for tracing then write other headers. A Sarama that
/// names no software sends the same bytes as KafkaJS, which never names any. Only the client id can tell them apart.
pub(super) fn retries_with_same_headers(context: &RequestContext) -> bool {
    match context.connection.software() {
        Some(software) => !software.is_sarama(),
        None => context.client_id.contains("kafkajs"),
    }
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

            let read = timeout(READ_TIMEOUT, self.partition.stored_batch(base_offset, self.read_memory)).await;
            let Ok(Ok(first_copy)) = read else { return Ok(Verdict::Unreadable { base_offset }) };
            let has_other_records = match first_copy {
                Some(first_copy) => Some(self.has_other_records(&first_copy, batch).await),
                None => None,
            };

            match has_other_records {
                Some(true) => {}
                // Either it is late and was aborted, or the application sends it again. Nothing tells which.
                Some(false) | None if has_ended => {
                    return Ok(Verdict::Refused { base_offset, cause: "belongs to an earlier transaction" });
                }
                // These numbers were reused before, so a batch that is gone proves nothing.
                None if age > 0 => {}
                Some(false) | None => return Ok(Verdict::Retry),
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

    async fn has_other_records(&self, stored: &[u8], sent: &BatchView<'_>) -> bool {
        let compare = |most_bytes| differs(&BatchView::parse(stored)?, sent, self.compares_headers, most_bytes);
        let compared = match compare(FREELY_COMPARED_BYTES) {
            Err(BatchError::Bomb(_)) => {
                let _memory = self.open_memory.reserve(DECOMPRESSED_BATCH_MAX_BYTES).await;
                compare(DECOMPRESSED_BATCH_MAX_BYTES)
            }
            compared => compared,
        };

        // Their bytes differ, and nothing shows that their records are the same.
        compared.unwrap_or(true)
    }
}

/// Compaction may have removed some of the stored records. Timestamps do not count, because KafkaJS and Sarama set them
/// anew for a retry.
fn differs(
    stored: &BatchView<'_>,
    sent: &BatchView<'_>,
    compares_headers: bool,
    most_bytes: usize,
) -> Result<bool, BatchError> {
    if stored.payload() == sent.payload() {
        return Ok(false);
    }

    let mut stored_records = RecordReader::new(stored, most_bytes)?;
    let mut sent_records = RecordReader::new(sent, most_bytes)?;
    while let Some(kept) = stored_records.next().transpose()? {
        let index = kept.offset - stored.header.base_offset;
        while let Some(record) = sent_records.next().transpose()? {
            if i64::from(record.index) < index {
                continue;
            }

            let has_other_headers = compares_headers && !record.headers.iter().eq(kept.headers.iter());
            if has_other_headers || (record.key, record.value) != (kept.key, kept.value) {
                return Ok(true);
            }
            break;
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::batch_builder::BatchBuilder;
    use crate::protocol::compression::Compression;

    fn batch(mut builder: BatchBuilder, records: &[(i32, &str)]) -> Vec<u8> {
        for (delta, value) in records {
            builder.add_at(*delta, 5, None, Some(value.as_bytes()), std::iter::empty());
        }
        builder.build().unwrap().to_vec()
    }

    #[test]
    fn only_the_records_that_compaction_has_left_are_compared() {
        let stored = batch(BatchBuilder::new(Compression::Gzip).base_offset(70), &[(1, "b"), (3, "d")]);
        for (values, expected) in
            [(["a", "b", "c", "d"], false), (["x", "b", "x", "d"], false), (["a", "b", "c", "x"], true)]
        {
            let sent = batch(BatchBuilder::default(), &Vec::from_iter((0..).zip(values)));
            let (stored, sent) = (BatchView::parse(&stored).unwrap(), BatchView::parse(&sent).unwrap());
            assert_eq!(differs(&stored, &sent, true, FREELY_COMPARED_BYTES).unwrap(), expected, "{values:?}");
        }
    }
}
