//! Allocates blocks of producer ids to brokers (KIP-730, Kafka's `ProducerIdControlManager`).

use kafka_protocol::error::ResponseError;
use std::ops::Range;

use super::brokers::check_epoch;
use super::{ApiError, Decision};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::Record;
use crate::types::BrokerId;

/// The number of ids in a block, as in Kafka.
pub const PRODUCER_ID_BLOCK_SIZE: i64 = 1000;

/// No cluster uses ids faster. The product with the time stays exact in JSON, which has 53 bits.
const IDS_PER_MS: i64 = 1000;
/// More ids than a cluster uses between a backup and its restore.
const MIN_GAP: i64 = 1 << 32;

/// Skips all ids that the quorum may have forgotten. Logs and running producers still have them, and a second producer
/// with the same id would end their transactions, or have its records taken for duplicates.
pub fn skip_forgotten(image: &MetadataImage, now_ms: i64, random: u32) -> Option<Record> {
    let by_clock = now_ms.saturating_mul(IDS_PER_MS);
    let next_producer_id = if by_clock > image.next_producer_id() {
        by_clock
    } else {
        // The clock went back. Two restores of one backup should still differ.
        image.next_producer_id().checked_add(MIN_GAP + i64::from(random))?
    };
    Some(Record::ProducerIdsAllocated { broker_id: -1, broker_epoch: -1, next_producer_id })
}

/// Allocates a block of ids that were never used.
pub fn allocate(
    image: &MetadataImage,
    broker_id: BrokerId,
    broker_epoch: i64,
) -> Decision<Result<Range<i64>, ApiError>> {
    if let Err(error) = check_epoch(image, broker_id, broker_epoch) {
        return Decision::unchanged(Err(error));
    }
    let first = image.next_producer_id();
    let Some(next_producer_id) = first.checked_add(PRODUCER_ID_BLOCK_SIZE) else {
        return Decision::unchanged(Err(ApiError::new(
            ResponseError::UnknownServerError,
            "Exhausted all producerIds as the next block's end producerId has exceeded the int64 type limit",
        )));
    };
    Decision {
        records: vec![Record::ProducerIdsAllocated { broker_id, broker_epoch, next_producer_id }],
        reply: Ok(first..next_producer_id),
    }
}
