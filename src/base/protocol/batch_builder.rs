//! Builds record batches: for the broker's own topics, for control markers, from a producer's batch if
//! `compression.type` requires another codec, and from what compaction keeps of a batch.

use bytes::{BufMut, BytesMut};

use super::batch_error::BatchError;
use super::compression::Compression;
use super::record_batch::{
    Attributes, BatchHeader, BatchMut, BatchView, LOG_OVERHEAD_BYTES, MAGIC_V2, NO_PRODUCER_ID, NO_SEQUENCE,
    NO_TIMESTAMP, TimestampType,
};
use super::records::{Record, RecordReader};
use super::varint;
use crate::types::limits::RECORD_BATCH_HEADER_BYTES;

/// A record header: key and value.
pub type HeaderPair<'a> = (&'a [u8], Option<&'a [u8]>);

#[derive(Clone, Debug)]
pub struct BatchBuilder {
    header: BatchHeader,
    compression: Compression,
    level: Option<i32>,
    records: Vec<u8>,
    body: Vec<u8>,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new(Compression::None)
    }
}

impl BatchBuilder {
    /// A batch with base offset 0, no leader epoch, no producer, and create time.
    pub fn new(compression: Compression) -> Self {
        let header = BatchHeader {
            base_offset: 0,
            length: 0,
            leader_epoch: -1,
            magic: MAGIC_V2,
            crc: 0,
            attributes: Attributes::new(compression, TimestampType::CreateTime),
            last_offset_delta: -1,
            base_timestamp_ms: NO_TIMESTAMP,
            max_timestamp_ms: NO_TIMESTAMP,
            producer_id: NO_PRODUCER_ID,
            producer_epoch: -1,
            base_sequence: NO_SEQUENCE,
            record_count: 0,
        };
        Self { header, compression, level: None, records: Vec::new(), body: Vec::new() }
    }

    /// The compression level, for gzip and zstd.
    pub fn level(mut self, level: Option<i32>) -> Self {
        self.level = level;
        self
    }

    pub fn base_offset(mut self, base_offset: i64) -> Self {
        self.header.base_offset = base_offset;
        self
    }

    pub fn leader_epoch(mut self, leader_epoch: i32) -> Self {
        self.header.leader_epoch = leader_epoch;
        self
    }

    pub fn producer(mut self, producer_id: i64, producer_epoch: i16, base_sequence: i32) -> Self {
        self.header.producer_id = producer_id;
        self.header.producer_epoch = producer_epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    pub fn transactional(mut self, on: bool) -> Self {
        self.header.attributes = self.header.attributes.with_transactional(on);
        self
    }

    pub fn control(mut self, on: bool) -> Self {
        self.header.attributes = self.header.attributes.with_control(on);
        self
    }

    /// All records get the broker's time instead of their own.
    pub fn log_append_time(mut self, now_ms: i64) -> Self {
        self.header.attributes = self.header.attributes.with_timestamp_type(TimestampType::LogAppendTime);
        self.header.max_timestamp_ms = now_ms;
        self
    }

    /// The time after which tombstones and markers of the batch may be removed. It replaces the base timestamp (KIP-534).
    fn delete_horizon(mut self, delete_horizon_ms: i64) -> Self {
        self.header.attributes = self.header.attributes.with_delete_horizon(true);
        self.header.base_timestamp_ms = delete_horizon_ms;
        self
    }

    /// Copies everything but the records and the codec from a batch.
    fn like(header: &BatchHeader, compression: Compression) -> Self {
        let builder = Self::new(compression)
            .base_offset(header.base_offset)
            .leader_epoch(header.leader_epoch)
            .producer(header.producer_id, header.producer_epoch, header.base_sequence)
            .transactional(header.attributes.is_transactional())
            .control(header.attributes.is_control());
        match header.timestamp_type() {
            TimestampType::CreateTime => builder,
            TimestampType::LogAppendTime => builder.log_append_time(header.max_timestamp_ms),
        }
    }

    /// Adds a record at the next offset. The first record's timestamp becomes the batch's base timestamp.
    pub fn add(&mut self, timestamp_ms: i64, key: Option<&[u8]>, value: Option<&[u8]>, headers: &[HeaderPair<'_>]) {
        self.add_at(self.header.last_offset_delta.saturating_add(1), timestamp_ms, key, value, headers.iter().copied());
    }

    /// Adds a record with a given offset delta, which must be larger than the previous one. Compaction leaves such
    /// gaps.
    pub fn add_at<'h>(
        &mut self,
        offset_delta: i32,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl ExactSizeIterator<Item = HeaderPair<'h>>,
    ) {
        let header = &mut self.header;
        if header.record_count == 0 && !header.attributes.has_delete_horizon() {
            header.base_timestamp_ms = timestamp_ms;
        }
        if header.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp_ms = header.max_timestamp_ms.max(timestamp_ms);
        }
        header.last_offset_delta = offset_delta;
        header.record_count += 1;

        let body = &mut self.body;
        body.clear();
        body.push(0);
        varint::put_i64(body, timestamp_ms.wrapping_sub(header.base_timestamp_ms));
        varint::put_i32(body, offset_delta);
        put_nullable(body, key);
        put_nullable(body, value);
        varint::put_i32(body, i32::try_from(headers.len()).unwrap_or(i32::MAX));
        for (key, value) in headers {
            put_nullable(body, Some(key));
            put_nullable(body, value);
        }
        varint::put_i32(&mut self.records, i32::try_from(body.len()).unwrap_or(i32::MAX));
        self.records.extend_from_slice(body);
    }

    fn copy(&mut self, record: &Record<'_>) {
        let headers: Vec<HeaderPair<'_>> = record.headers.iter().collect();
        self.add(record.timestamp_ms, record.key, record.value, &headers);
    }

    pub fn is_empty(&self) -> bool {
        self.header.record_count == 0
    }

    /// The size of the records so far, uncompressed and without the batch header.
    pub fn uncompressed_bytes(&self) -> usize {
        self.records.len()
    }

    /// The finished batch with its checksum. Errors: [`BatchError::RecordCount`] if it has no record,
    /// [`BatchError::TooLarge`] above 2 GiB.
    pub fn build(self) -> Result<BytesMut, BatchError> {
        if self.is_empty() {
            return Err(BatchError::RecordCount(0));
        }
        let payload = match self.compression {
            Compression::None => self.records,
            codec => codec
                .compress(self.level, &self.records)
                .map_err(|error| BatchError::Decompress(format!("compressing: {error}")))?,
        };
        let size = RECORD_BATCH_HEADER_BYTES + payload.len();
        let too_large = BatchError::TooLarge { size, max: i32::MAX as usize };
        let length = i32::try_from(size - LOG_OVERHEAD_BYTES).map_err(|_| too_large)?;
        let header = BatchHeader { length, ..self.header };
        let mut out = BytesMut::with_capacity(size);
        out.put_slice(&header.to_bytes());
        out.put_slice(&payload);
        BatchMut::new(&mut out)?.set_header(header);
        Ok(out)
    }
}

fn put_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        None => varint::put_i32(out, -1),
        Some(bytes) => {
            varint::put_i32(out, i32::try_from(bytes.len()).unwrap_or(i32::MAX));
            out.extend_from_slice(bytes);
        }
    }
}

/// Compresses the same records with another codec, and numbers their offset deltas 0, 1, 2 and so on. Producer,
/// transaction and control flags stay.
pub fn rebuild(
    batch: &BatchView<'_>,
    compression: Compression,
    level: Option<i32>,
    max_decompressed_bytes: usize,
) -> Result<BytesMut, BatchError> {
    let mut builder = BatchBuilder::like(&batch.header, compression).level(level);
    let mut records = RecordReader::new(batch, max_decompressed_bytes)?;
    while let Some(record) = records.next() {
        builder.copy(&record?);
    }
    builder.build()
}

/// Builds a batch again with some of its records. Their offsets stay, and so do the codec and the first and last offset
/// of the batch. At least one record must stay.
pub fn retain(
    batch: &BatchView<'_>,
    delete_horizon_ms: Option<i64>,
    max_decompressed_bytes: usize,
    mut stays: impl FnMut(&Record<'_>) -> bool,
) -> Result<BytesMut, BatchError> {
    let header = &batch.header;
    let mut builder = BatchBuilder::like(header, header.attributes.compression()?);
    if let Some(delete_horizon_ms) = delete_horizon_ms {
        builder = builder.delete_horizon(delete_horizon_ms);
    }
    let mut records = RecordReader::new(batch, max_decompressed_bytes)?;
    while let Some(record) = records.next() {
        let record = record?;
        if stays(&record) {
            let headers: Vec<HeaderPair<'_>> = record.headers.iter().collect();
            let delta = i32::try_from(record.offset.wrapping_sub(header.base_offset)).unwrap_or(i32::MAX);
            builder.add_at(delta, record.timestamp_ms, record.key, record.value, headers.into_iter());
        }
    }
    builder.header.last_offset_delta = header.last_offset_delta;
    builder.build()
}

/// The records that either of two compactions has left of one batch. It has no delete horizon.
pub fn merge(
    one: &BatchView<'_>,
    other: &BatchView<'_>,
    max_decompressed_bytes: usize,
) -> Result<BytesMut, BatchError> {
    let header = &one.header;
    let mut builder = BatchBuilder::like(header, header.attributes.compression()?);
    let mut add = |record: &Record<'_>| {
        let headers: Vec<HeaderPair<'_>> = record.headers.iter().collect();
        let delta = i32::try_from(record.offset.wrapping_sub(header.base_offset)).unwrap_or(i32::MAX);
        builder.add_at(delta, record.timestamp_ms, record.key, record.value, headers.into_iter());
    };

    let mut records = RecordReader::new(one, max_decompressed_bytes)?;
    let mut other_records = RecordReader::new(other, max_decompressed_bytes)?;
    let mut next_other = other_records.next().transpose()?;
    while let Some(record) = records.next().transpose()? {
        while let Some(earlier) = next_other.filter(|other| other.offset <= record.offset) {
            if earlier.offset < record.offset {
                add(&earlier);
            }
            next_other = other_records.next().transpose()?;
        }
        add(&record);
    }
    while let Some(later) = next_other {
        add(&later);
        next_other = other_records.next().transpose()?;
    }

    builder.header.last_offset_delta = header.last_offset_delta;
    builder.build()
}

/// A batch without records. It still gives its offsets and the last sequence of its producer.
pub fn emptied(header: &BatchHeader) -> Result<BytesMut, BatchError> {
    let attributes = Attributes::new(Compression::None, header.timestamp_type())
        .with_transactional(header.attributes.is_transactional())
        .with_control(header.attributes.is_control());
    let header = BatchHeader {
        length: (RECORD_BATCH_HEADER_BYTES - LOG_OVERHEAD_BYTES) as i32,
        attributes,
        base_timestamp_ms: NO_TIMESTAMP,
        record_count: 0,
        ..*header
    };
    let mut out = BytesMut::from(&header.to_bytes()[..]);
    BatchMut::new(&mut out)?.set_header(header);
    Ok(out)
}
