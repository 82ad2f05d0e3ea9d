//! Encodes and decodes coordinator records: batches, keys and values.
//!
//! A key or value begins with a 16-bit number: the type of the record in a key, the version in a value. The rest has
//! Kafka's usual encoding (`string` with a 16-bit length; compact strings and tagged fields in flexible versions).
//! Lengths are checked against the available bytes, because the log may be damaged or written by others.

use bytes::{BufMut, Bytes, BytesMut};
use std::sync::{Arc, LazyLock};
use thiserror::Error;
use uuid::Uuid;

use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::batch_error::BatchError;
use crate::protocol::compression::Compression;
use crate::protocol::record_batch::{Batches, NO_SEQUENCE};
use crate::protocol::records::RecordReader;
use crate::protocol::schema::ReadError;
use crate::protocol::varint;
use crate::protocol::wire::{self, WireError};
use crate::types::limits::RECORD_BATCH_HEADER_BYTES;

/// Maximum size of a decompressed batch. Ottla's own batches are smaller: `max.message.bytes` limits them before
/// compression.
const MAX_DECOMPRESSED_BYTES: usize = 256 * 1024 * 1024;

/// Maximum overhead of a record: five varints and the attributes.
const RECORD_OVERHEAD_BYTES: usize = 5 * 5 + 1;

/// Most committed offsets have empty metadata. They share this, because there can be millions.
static EMPTY: LazyLock<Arc<str>> = LazyLock::new(|| Arc::from(""));

/// A record of a coordinator's log. Without a value it is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoordinatorRecord {
    pub key: Bytes,
    pub value: Option<Bytes>,
}

impl CoordinatorRecord {
    /// Maximum size of the record in a batch.
    pub fn size_bound_bytes(&self) -> usize {
        RECORD_OVERHEAD_BYTES + self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// Maximum size of an uncompressed batch whose records have `records_bytes` in total (by `size_bound_bytes`).
pub const fn batch_size_bound_bytes(records_bytes: usize) -> usize {
    RECORD_BATCH_HEADER_BYTES + records_bytes
}

/// A producer with its current epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Producer {
    pub id: i64,
    pub epoch: i16,
}

/// Encodes the records as one batch (v2) with base offset 0. `transaction`: the producer whose transaction they belong
/// to. Such batches have no sequence numbers.
/// Errors: [`BatchError::RecordCount`] without a record, [`BatchError::TooLarge`] past 2 GiB, or the codec's own.
pub fn encode_batch(
    records: &[CoordinatorRecord],
    transaction: Option<Producer>,
    timestamp_ms: i64,
    compression: Compression,
) -> Result<Bytes, BatchError> {
    let mut builder = BatchBuilder::new(compression);
    if let Some(producer) = transaction {
        builder = builder.producer(producer.id, producer.epoch, NO_SEQUENCE).transactional(true);
    }
    for record in records {
        builder.add(timestamp_ms, Some(&record.key), record.value.as_deref(), &[]);
    }
    builder.build().map(BytesMut::freeze)
}

/// A record or the end of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replayed<'a> {
    Record {
        offset: i64,
        timestamp_ms: i64,
        /// The producer id if the record belongs to a transaction.
        transaction: Option<i64>,
        key: &'a [u8],
        value: Option<&'a [u8]>,
    },
    /// The end of a producer's transaction.
    Marker { producer_id: i64, committed: bool },
}

/// Calls `each` for every record of `batches` (one or more complete batches), in order. Skips records without a key.
/// Errors: the first invalid batch. Earlier batches were already passed to `each`.
pub fn decode_batches(batches: &[u8], each: &mut dyn FnMut(Replayed<'_>)) -> Result<(), BatchError> {
    for batch in Batches::new(batches) {
        let batch = batch?;
        batch.check_crc()?;
        let header = batch.header;
        let transaction = header.attributes.is_transactional().then_some(header.producer_id);
        let mut reader = RecordReader::new(&batch, MAX_DECOMPRESSED_BYTES)?;
        while let Some(record) = reader.next() {
            let record = record?;
            let Some(key) = record.key else { continue };
            if header.attributes.is_control() {
                // The key of a control record has a version and a type (0 abort, 1 commit).
                if let Some(&[_, _, high, low]) = key.first_chunk::<4>() {
                    let kind = i16::from_be_bytes([high, low]);
                    if kind == 0 || kind == 1 {
                        each(Replayed::Marker { producer_id: header.producer_id, committed: kind == 1 });
                    }
                }
            } else {
                each(Replayed::Record {
                    offset: record.offset,
                    timestamp_ms: record.timestamp_ms,
                    transaction,
                    key,
                    value: record.value,
                });
            }
        }
    }
    Ok(())
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FormatError {
    #[error("{0} is cut short")]
    Truncated(&'static str),
    #[error("{0} is not UTF-8")]
    NotUtf8(&'static str),
    #[error("{0} is null")]
    Null(&'static str),
    #[error("{what} has the unknown version {version}; versions 0 to {latest} are supported")]
    Version { what: &'static str, version: i16, latest: i16 },
    #[error("{what} is invalid: {error}")]
    Content { what: &'static str, error: ReadError },
}

impl From<WireError> for FormatError {
    fn from(error: WireError) -> Self {
        match error {
            WireError::NotUtf8 { what } => Self::NotUtf8(what),
            WireError::Length { what, .. } => Self::Null(what),
            WireError::Short { what, .. }
            | WireError::Elements { what, .. }
            | WireError::Varint { what }
            | WireError::TagSize { what, .. } => Self::Truncated(what),
        }
    }
}

/// Encodes a key or value.
#[derive(Debug, Default)]
pub struct Writer(BytesMut);

impl Writer {
    /// Begins with the record type (key) or the version (value).
    pub fn new(version: i16) -> Self {
        let mut writer = Self::default();
        writer.0.put_i16(version);
        writer
    }

    pub fn i8(mut self, value: i8) -> Self {
        self.0.put_i8(value);
        self
    }

    pub fn i16(mut self, value: i16) -> Self {
        self.0.put_i16(value);
        self
    }

    pub fn i32(mut self, value: i32) -> Self {
        self.0.put_i32(value);
        self
    }

    pub fn i64(mut self, value: i64) -> Self {
        self.0.put_i64(value);
        self
    }

    /// A string with a 16-bit length. Cut after `i16::MAX` bytes; strings in requests are never longer.
    pub fn string(mut self, value: &str) -> Self {
        let bytes = value.as_bytes();
        let kept = bytes.get(..i16::MAX as usize).unwrap_or(bytes);
        self.0.put_i16(kept.len() as i16);
        self.0.put_slice(kept);
        self
    }

    pub fn nullable_string(self, value: Option<&str>) -> Self {
        match value {
            Some(value) => self.string(value),
            None => self.i16(-1),
        }
    }

    pub fn bytes(mut self, value: &[u8]) -> Self {
        self.0.put_i32(value.len() as i32);
        self.0.put_slice(value);
        self
    }

    pub fn compact_string(self, value: &str) -> Self {
        self.compact_nullable_string(Some(value))
    }

    pub fn compact_nullable_string(mut self, value: Option<&str>) -> Self {
        wire::put_nullable_string(&mut self.0, true, value);
        self
    }

    pub fn compact_bytes(mut self, value: &[u8]) -> Self {
        self = self.compact_count(value.len());
        self.0.put_slice(value);
        self
    }

    /// The length of an array in a flexible structure.
    pub fn compact_count(mut self, count: usize) -> Self {
        wire::put_length(&mut self.0, true, count);
        self
    }

    pub fn uuid(mut self, value: &Uuid) -> Self {
        self.0.put_slice(value.as_bytes());
        self
    }

    /// Tagged fields at the end of a flexible structure, sorted by tag.
    pub fn tagged_fields(mut self, fields: &[(u32, &[u8])]) -> Self {
        varint::put_unsigned(&mut self.0, fields.len() as u32);
        for (tag, value) in fields {
            wire::put_tagged(&mut self.0, *tag, value);
        }
        self
    }

    pub fn done(self) -> Bytes {
        self.0.freeze()
    }
}

/// Decodes a key or value with [`wire::Reader`]. `what` names the field in errors. Functions with `compact` in their name
/// are for flexible structures.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    fn wire(&mut self, flexible: bool) -> wire::Reader<&mut &'a [u8]> {
        wire::Reader::new(&mut self.0, flexible)
    }

    pub fn i8(&mut self, what: &'static str) -> Result<i8, FormatError> {
        Ok(self.wire(false).i8(what)?)
    }

    pub fn i16(&mut self, what: &'static str) -> Result<i16, FormatError> {
        Ok(self.wire(false).i16(what)?)
    }

    pub fn i32(&mut self, what: &'static str) -> Result<i32, FormatError> {
        Ok(self.wire(false).i32(what)?)
    }

    pub fn i64(&mut self, what: &'static str) -> Result<i64, FormatError> {
        Ok(self.wire(false).i64(what)?)
    }

    pub fn uuid(&mut self, what: &'static str) -> Result<Uuid, FormatError> {
        Ok(self.wire(false).uuid(what)?)
    }

    pub fn take(&mut self, length: usize, what: &'static str) -> Result<&'a [u8], FormatError> {
        Ok(self.wire(false).take(length, what)?)
    }

    fn nullable_str(&mut self, flexible: bool, what: &'static str) -> Result<Option<&'a str>, FormatError> {
        let Some(length) = self.wire(flexible).string_length(what)? else { return Ok(None) };
        std::str::from_utf8(self.take(length, what)?).map(Some).map_err(|_| FormatError::NotUtf8(what))
    }

    fn text(&mut self, flexible: bool, what: &'static str) -> Result<Option<Arc<str>>, FormatError> {
        let owned = |text: &str| if text.is_empty() { EMPTY.clone() } else { Arc::from(text) };
        Ok(self.nullable_str(flexible, what)?.map(owned))
    }

    /// Like [`Self::string`], but not copied.
    pub fn str(&mut self, what: &'static str) -> Result<&'a str, FormatError> {
        self.nullable_str(false, what)?.ok_or(FormatError::Null(what))
    }

    pub fn string(&mut self, what: &'static str) -> Result<Arc<str>, FormatError> {
        self.text(false, what)?.ok_or(FormatError::Null(what))
    }

    pub fn nullable_string(&mut self, what: &'static str) -> Result<Option<Arc<str>>, FormatError> {
        self.text(false, what)
    }

    pub fn compact_string(&mut self, what: &'static str) -> Result<Arc<str>, FormatError> {
        self.text(true, what)?.ok_or(FormatError::Null(what))
    }

    pub fn compact_nullable_string(&mut self, what: &'static str) -> Result<Option<Arc<str>>, FormatError> {
        self.text(true, what)
    }

    pub fn bytes(&mut self, what: &'static str) -> Result<&'a [u8], FormatError> {
        self.wire(false).nullable_bytes(what)?.ok_or(FormatError::Null(what))
    }

    pub fn compact_bytes(&mut self, what: &'static str) -> Result<&'a [u8], FormatError> {
        self.wire(true).nullable_bytes(what)?.ok_or(FormatError::Null(what))
    }

    /// The number of elements of an array. There are at least as many bytes left.
    pub fn compact_count(&mut self, what: &'static str) -> Result<u32, FormatError> {
        let count = self.wire(true).array(what)?;
        u32::try_from(count).map_err(|_| FormatError::Truncated(what))
    }

    /// Reads the tagged fields at the end of a flexible structure.
    pub fn tagged_fields(&mut self, mut each: impl FnMut(u32, &'a [u8])) -> Result<(), FormatError> {
        let mut wire = self.wire(true);
        for _ in 0..wire.unsigned_varint("the number of tagged fields")? {
            let tag = wire.unsigned_varint("a tag")?;
            let length = wire.unsigned_varint("a tagged field's length")?;
            each(tag, wire.take(length as usize, "a tagged field")?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    type Owned = (i64, Option<i64>, Vec<u8>, Option<Vec<u8>>);

    fn decoded(batches: &[u8]) -> Vec<Owned> {
        let mut out = Vec::new();
        let result = decode_batches(batches, &mut |replayed| match replayed {
            Replayed::Record { offset, transaction, key, value, .. } => {
                out.push((offset, transaction, key.to_vec(), value.map(<[u8]>::to_vec)));
            }
            Replayed::Marker { .. } => panic!("no marker was written"),
        });
        assert_eq!(result, Ok(()));
        out
    }

    proptest! {
        #[test]
        fn a_batch_round_trips_within_its_size_limit(
            records in prop::collection::vec((prop::collection::vec(any::<u8>(), 0..200), prop::option::of(prop::collection::vec(any::<u8>(), 0..300))), 1..50)
        ) {
            let records: Vec<CoordinatorRecord> = records
                .into_iter()
                .map(|(key, value)| CoordinatorRecord { key: key.into(), value: value.map(Bytes::from) })
                .collect();
            let batch = encode_batch(&records, None, 1234, Compression::None).unwrap();
            let bound = batch_size_bound_bytes(records.iter().map(CoordinatorRecord::size_bound_bytes).sum());
            prop_assert!(batch.len() <= bound);
            let expected: Vec<Owned> = (0i64..)
                .zip(&records)
                .map(|(offset, r)| (offset, None, r.key.to_vec(), r.value.as_ref().map(|v| v.to_vec())))
                .collect();
            prop_assert_eq!(decoded(&batch), expected.clone());
            for codec in Compression::ALL {
                prop_assert_eq!(decoded(&encode_batch(&records, None, 1234, codec).unwrap()), expected.clone());
            }
        }

        #[test]
        fn bytes_from_anywhere_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = decode_batches(&bytes, &mut |_| ());
            let mut reader = Reader(&bytes);
            let _ = reader.string("s");
            let _ = reader.compact_string("c");
            let _ = reader.bytes("b");
            let _ = reader.tagged_fields(|_, _| ());
        }
    }

    #[test]
    fn kafka_protocol_reads_our_batches() {
        let records = [
            CoordinatorRecord { key: Bytes::from_static(b"k1"), value: Some(Bytes::from_static(b"v1")) },
            CoordinatorRecord { key: Bytes::from_static(b"k2"), value: None },
        ];
        let mut batch = encode_batch(&records, None, 99, Compression::None).unwrap();
        let set = kafka_protocol::records::RecordBatchDecoder::decode(&mut batch).unwrap();
        let read: Vec<_> =
            set.records.iter().map(|r| (r.offset, r.timestamp, r.key.clone(), r.value.clone())).collect();
        assert_eq!(
            read,
            vec![
                (0, 99, Some(Bytes::from_static(b"k1")), Some(Bytes::from_static(b"v1"))),
                (1, 99, Some(Bytes::from_static(b"k2")), None)
            ]
        );
    }

    #[test]
    fn a_flipped_byte_is_an_error() {
        let record = CoordinatorRecord { key: Bytes::from_static(b"key"), value: Some(Bytes::from_static(b"value")) };
        let mut batch = encode_batch(&[record], None, 1, Compression::None).unwrap().to_vec();
        let last = batch.len() - 1;
        batch[last] ^= 1;
        assert!(matches!(decode_batches(&batch, &mut |_| ()), Err(BatchError::Checksum { .. })));
    }
}
