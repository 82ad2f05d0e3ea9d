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
