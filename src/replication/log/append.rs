//! The facts about each validated batch that an append needs.

use super::producers::ProducerBatch;
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::{ATTRIBUTES_AT, BatchHeader, BatchView, TimestampType};
use crate::store::CheckedEnd;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchInfo {
    /// The start of the batch in the append's bytes.
    pub position: usize,
    pub last_offset_delta: i32,
    /// The type in the stored batch. `LogAppendTime`: the broker's clock.
    pub timestamp_type: TimestampType,
    pub max_timestamp_ms: i64,
    /// `None` for a batch without a producer id, and for a control batch.
    pub producer: Option<ProducerBatch>,
    /// Set for the marker of a transaction.
    pub ends: Option<TransactionEnd>,
    /// For the first batch of a transaction: the number from [`super::PartitionLog::transaction_guard`].
    pub guard: Option<u64>,
    /// The offset of the producer's last batch, if this one has its sequence numbers but is known to be no retry.
    pub reuses_sequence_of: Option<i64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionEnd {
    pub marker: EndMarker,
    /// Whether each of the producer's transactions has an epoch of its own (`transaction.version` 2, KIP-890).
    pub version_2: bool,
    /// The partition of `__transaction_state` that writes the marker once more if it is lost. `None`: it is on another broker, or a person ends the transaction.
    pub repeated_by: Option<i32>,
    /// Whether a person ends what is open in the partition, whichever transaction that is.
    pub is_manual: bool,
}

impl BatchInfo {
    /// `log_append_time_ms` replaces the producer's timestamps if the topic wants it. A marker also needs [`Self::ends`].
    pub fn new(position: usize, header: &BatchHeader, log_append_time_ms: Option<i64>) -> Self {
        let (timestamp_type, max_timestamp_ms) = match log_append_time_ms {
            Some(now_ms) => (TimestampType::LogAppendTime, now_ms),
            None => (TimestampType::CreateTime, header.max_timestamp_ms),
        };
        let has_producer = header.has_producer_id() && !header.attributes.is_control();
        let producer = has_producer.then(|| ProducerBatch {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
            last_offset_delta: header.last_offset_delta,
            max_timestamp_ms,
            is_transactional: header.attributes.is_transactional(),
        });
        let last_offset_delta = header.last_offset_delta;
        Self {
            position,
            last_offset_delta,
            timestamp_type,
            max_timestamp_ms,
            producer,
            ends: None,
            guard: None,
            reuses_sequence_of: None,
        }
    }

    /// What the batch's own checksum covers, if `records` end with this batch.
    pub fn checked_end(&self, records: &[u8]) -> Option<CheckedEnd> {
        let batch = records.get(self.position..)?;
        let header = BatchHeader::parse(batch).ok().filter(|header| header.size_bytes() == batch.len())?;
        Some(CheckedEnd { length_bytes: batch.len() - ATTRIBUTES_AT, crc: header.crc })
    }

    /// A batch from the partition's leader, which has checked it.
    pub fn replicated(position: usize, header: &BatchHeader, records: &[u8]) -> Self {
        let info = Self::new(position, header, None);
        if !header.attributes.is_control() || !header.has_producer_id() {
            return info;
        }
        let batch = records.get(position..).and_then(|bytes| BatchView::parse(bytes).ok());
        let marker = match header.record_count {
            // Compaction has removed the transaction. What is left is the producer's epoch.
            0 => Some(EndMarker {
                producer_id: header.producer_id,
                producer_epoch: header.producer_epoch,
                coordinator_epoch: -1,
                committed: true,
            }),
            _ => batch.and_then(|batch| EndMarker::parse(&batch)),
        };
        Self {
            ends: marker.map(|marker| TransactionEnd { marker, version_2: false, repeated_by: None, is_manual: false }),
            ..info
        }
    }
}
