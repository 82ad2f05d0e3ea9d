//! Checks a batch before this leader appends it, and converts it to what the topic wants.

use bytes::BytesMut;

use super::Partition;
use crate::config::{self, CompressionType};
use crate::log::append::BatchInfo;
use crate::protocol::batch_builder;
use crate::protocol::batch_error::BatchError;
use crate::protocol::batch_validation::{self, BatchRules, ValidBatch};
use crate::protocol::compression::Compression;
use crate::protocol::record_batch::{BatchView, TimestampType};
use crate::types::limits::DECOMPRESSED_BATCH_MAX_BYTES;

/// `open_compressed`: as in [`BatchRules`].
pub fn rules(partition: &Partition, open_compressed: bool, now_ms: i64) -> BatchRules {
    let config = partition.config();
    BatchRules {
        max_batch_bytes: usize::try_from(config.max_message_bytes).unwrap_or(0),
        timestamp_type: match config.message_timestamp_type {
            config::TimestampType::CreateTime => TimestampType::CreateTime,
            config::TimestampType::LogAppendTime => TimestampType::LogAppendTime,
        },
        before_max_ms: config.message_timestamp_before_max_ms,
        after_max_ms: config.message_timestamp_after_max_ms,
        compacted: config.cleanup_compact,
        open_compressed,
        max_decompressed_bytes: DECOMPRESSED_BATCH_MAX_BYTES,
        max_decompressed_record_bytes: usize::try_from(config.max_decompressed_message_bytes)
            .ok()
            .filter(|bytes| *bytes < DECOMPRESSED_BATCH_MAX_BYTES),
        now_ms,
    }
}

/// The codec and level that the topic requires.
fn wanted_codec(partition: &Partition, given: Compression) -> (Compression, Option<i32>) {
    match partition.config().compression {
        CompressionType::Producer => (given, None),
        CompressionType::Uncompressed => (Compression::None, None),
        CompressionType::Gzip(level) => (Compression::Gzip, Some(level)),
        CompressionType::Snappy => (Compression::Snappy, None),
        CompressionType::Lz4 => (Compression::Lz4, None),
        CompressionType::Zstd(level) => (Compression::Zstd, Some(level)),
    }
}

/// Validates a batch, and converts it to what the topic wants.
pub fn check(
    batch: &BatchView<'_>,
    partition: &Partition,
    rules: &BatchRules,
) -> Result<(ValidBatch, Option<BytesMut>), BatchError> {
    let valid = batch_validation::validate(batch, rules)?;
    let anew = is_converted(&valid, partition)?.then(|| convert(batch, partition, rules)).transpose()?;
    Ok((valid, anew))
}

/// Whether a batch must be built anew: the topic requires another codec, the offsets have gaps, or not all clients
/// read its frame.
pub fn is_converted(valid: &ValidBatch, partition: &Partition) -> Result<bool, BatchError> {
    let given = valid.header.attributes.compression()?;
    Ok(wanted_codec(partition, given).0 != given || !valid.consecutive_offsets || valid.has_odd_frame)
}

pub fn convert(batch: &BatchView<'_>, partition: &Partition, rules: &BatchRules) -> Result<BytesMut, BatchError> {
    let (codec, level) = wanted_codec(partition, batch.header.attributes.compression()?);
    let anew = batch_builder::rebuild(batch, codec, level, rules.max_decompressed_bytes)?;
    // Kafka checks the size again, too.
    if anew.len() > rules.max_batch_bytes {
        return Err(BatchError::TooLarge { size: anew.len(), max: rules.max_batch_bytes });
    }
    Ok(anew)
}

pub fn info(valid: &ValidBatch) -> BatchInfo {
    let mut info = BatchInfo::new(0, &valid.header, None);
    info.timestamp_type = valid.timestamp_type;
    info.max_timestamp_ms = valid.max_timestamp_ms;
    if let Some(producer) = info.producer.as_mut() {
        producer.max_timestamp_ms = valid.max_timestamp_ms;
    }
    info
}
