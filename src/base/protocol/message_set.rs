//! The message formats 0 and 1, from before Kafka 0.11. Ottla stores only format 2, so this converts both ways.
//!
//! ```text
//!  0 offset i64 · 8 length i32 · 12 CRC-32 u32 (of all that follows it) · 16 magic i8 · 17 attributes i8
//! 18 timestamp i64 (only in format 1) · key · value (each with a length of i32; -1 is null)
//! ```
//!
//! A compressed message is a wrapper: its value holds other messages, and it has the offset of the last one. Their
//! offsets are absolute in format 0, and relative in format 1 (KIP-31).

#[cfg(test)]
mod tests;

use bytes::{BufMut, BytesMut};
use std::borrow::Cow;

use super::batch_builder::BatchBuilder;
use super::batch_error::BatchError;
use super::compression::Compression;
use super::record_batch::{
    Attributes, BatchView, LOG_OVERHEAD_BYTES, MAGIC_V2, NO_TIMESTAMP, TimestampType, batch_size,
};
use super::records::RecordReader;
use super::unpacker::{Unpacker, has_second_lz4_frame, set_lz4_header_checksum};
use super::wire::{Reader, WireError, put_length};

/// The same place in all formats.
const MAGIC_AT: usize = 16;
/// A message of format 1 without its key and value.
const OVERHEAD_BYTES: usize = 34;

/// One message with a correct checksum.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    pub offset: i64,
    pub magic: i8,
    /// All of it, with offset and length.
    pub bytes: &'a [u8],
    content: Content<'a>,
}

#[derive(Clone, Copy, Debug)]
struct Content<'a> {
    /// Codec and timestamp type have the same bits as in a batch.
    attributes: Attributes,
    timestamp_ms: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

/// Whether `bytes` begin with a message of format 0 or 1.
#[inline]
pub fn is_old(bytes: &[u8]) -> bool {
    matches!(bytes.get(MAGIC_AT), Some(0 | 1))
}

impl<'a> Message<'a> {
    /// The first message in `bytes`. Errors: [`BatchError::Truncated`] if its end is missing,
    /// [`BatchError::UnknownMagic`] also for format 2, and others if it is damaged.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let size = batch_size(bytes)?;
        if !is_old(bytes) {
            return Err(BatchError::UnknownMagic(MAGIC_V2));
        }
        let bytes = bytes.get(..size).ok_or(BatchError::Truncated { size, have: bytes.len() })?;
        let wrong_size = || BatchError::Message("its size does not match its fields");
        let mut reader = Reader::new(bytes, false);
        let (offset, stored, magic) = read_head(&mut reader).map_err(|_| wrong_size())?;
        let computed = checksum(bytes);
        if stored != computed {
            return Err(BatchError::Checksum { stored, computed });
        }
        match Content::read(&mut reader, magic) {
            Ok(content) if reader.remaining() == 0 => Ok(Self { offset, magic, bytes, content }),
            _ => Err(wrong_size()),
        }
    }

    /// Of a wrapper, the largest one inside. Format 0 has -1.
    pub fn timestamp_ms(&self) -> i64 {
        self.content.timestamp_ms
    }

    fn compression(&self) -> Result<Compression, BatchError> {
        match self.content.attributes.compression()? {
            Compression::Zstd => Err(BatchError::Message("zstd needs format 2")),
            codec => Ok(codec),
        }
    }

    /// The time of all messages inside, if a broker has set it.
    fn append_time_ms(&self) -> Option<i64> {
        let is_set = self.magic > 0 && self.content.attributes.timestamp_type() == TimestampType::LogAppendTime;
        is_set.then_some(self.content.timestamp_ms)
    }

    /// Visits the messages in a wrapper, or this one if it is not compressed.
    fn each(
        &self,
        max_decompressed_bytes: usize,
        mut visit: impl FnMut(&Message<'_>) -> Result<(), BatchError>,
    ) -> Result<(), BatchError> {
        let codec = self.compression()?;
        if codec == Compression::None {
            return visit(self);
        }
        let packed = self.content.value.ok_or(BatchError::Message("it is compressed, but has no value"))?;
        let mut packed = Cow::Borrowed(packed);
        if codec == Compression::Lz4 && self.magic == 0 {
            set_lz4_header_checksum(packed.to_mut(), false);
        }
        let mut unpacker = Unpacker::new(codec, &packed, max_decompressed_bytes)?;
        loop {
            let head = unpacker.peek(MAGIC_AT + 1)?;
            if head.is_empty() {
                return Ok(());
            }
            let size = batch_size(head).map_err(cut_inside)?;
            unpacker.peek(size)?;
            let inner = Message::parse(unpacker.take(size)).map_err(cut_inside)?;
            if inner.magic != self.magic {
                return Err(BatchError::Message("a message inside has another format"));
            }
            if inner.content.attributes.compression_id() != 0 {
                return Err(BatchError::Message("a message inside is compressed again"));
            }
            visit(&inner)?;
        }
    }
}

/// Callers take [`BatchError::Truncated`] for the end of their own bytes.
fn cut_inside(error: BatchError) -> BatchError {
    match error {
        BatchError::Truncated { .. } => BatchError::Message("a message inside is cut short"),
        error => error,
    }
}

/// Offset, checksum and magic.
fn read_head(reader: &mut Reader<&[u8]>) -> Result<(i64, u32, i8), WireError> {
    let offset = reader.i64("offset")?;
    reader.i32("length")?;
    Ok((offset, reader.i32("checksum")? as u32, reader.i8("magic")?))
}

fn checksum(message: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(message.get(MAGIC_AT..).unwrap_or_default());
    crc.sum()
}

impl<'a> Content<'a> {
    fn read(reader: &mut Reader<&'a [u8]>, magic: i8) -> Result<Self, WireError> {
        Ok(Self {
            attributes: Attributes(reader.i8("attributes")?.into()),
            timestamp_ms: if magic > 0 { reader.i64("timestamp")? } else { NO_TIMESTAMP },
            key: reader.nullable_bytes("key")?,
            value: reader.nullable_bytes("value")?,
        })
    }

    fn most_bytes(&self) -> usize {
        OVERHEAD_BYTES + self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len)
    }

    fn write(&self, magic: i8, offset: i64, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_bytes(0, MAGIC_AT);
        out.put_i8(magic);
        out.put_u8(self.attributes.0 as u8);
        if magic > 0 {
            out.put_i64(self.timestamp_ms);
        }
        for part in [self.key, self.value] {
            match part {
                Some(bytes) => put_length(out, false, bytes.len()),
                None => out.put_i32(-1),
            }
            out.put_slice(part.unwrap_or_default());
        }
        let mut message = &mut out[start..];
        let (length, crc) = (message.len() - LOG_OVERHEAD_BYTES, checksum(message));
        message.put_i64(offset);
        put_length(&mut message, false, length);
        message.put_u32(crc);
    }
}

/// Converts a message of Kafka's log to a batch. Offsets with their gaps, times and the codec stay.
pub fn stored_to_batch(
    message: &Message<'_>,
    leader_epoch: i32,
    max_decompressed_bytes: usize,
) -> Result<BytesMut, BatchError> {
    let disordered = || BatchError::Message("the offsets inside do not rise to its own");
    let mut builder = BatchBuilder::new(message.compression()?).leader_epoch(leader_epoch);
    if let Some(time_ms) = message.append_time_ms() {
        builder = builder.log_append_time(time_ms);
    }
    let (mut first_offset, mut last_delta) = (None, -1);
    message.each(max_decompressed_bytes, |inner| {
        let delta = inner.offset.checked_sub(*first_offset.get_or_insert(inner.offset));
        let delta = delta.and_then(|delta| i32::try_from(delta).ok());
        last_delta = delta.filter(|delta| *delta > last_delta).ok_or_else(disordered)?;
        let Content { timestamp_ms, key, value, .. } = inner.content;
        builder.add_at(last_delta, message.append_time_ms().unwrap_or(timestamp_ms), key, value, std::iter::empty());
        Ok(())
    })?;
    let base_offset = message.offset.saturating_sub(last_delta.into());
    if base_offset < 0 || (message.magic == 0 && first_offset != Some(base_offset)) {
        return Err(disordered());
    }
    builder.base_offset(base_offset).build()
}

/// Converts what a producer has sent for one partition to one batch with the same codec. As in Kafka, the producer's
/// offsets do not matter, and neither does an incomplete message at the end.
///
/// A message without a timestamp gets `now_ms`, so that it expires. Kafka uses the time of its segment file for that.
pub fn produced_to_batch(records: &[u8], now_ms: i64, max_decompressed_bytes: usize) -> Result<BytesMut, BatchError> {
    let whole = |bytes| match Message::parse(bytes) {
        Err(BatchError::Truncated { .. }) => Ok(None),
        parsed => parsed.map(Some),
    };
    let first = whole(records)?.ok_or(BatchError::NoBatch { have: records.len() })?;
    let codec = first.compression()?;
    // These formats have no count that would show its messages. Kafka acknowledges them, and no consumer gets them.
    if codec == Compression::Lz4 && first.content.value.is_some_and(has_second_lz4_frame) {
        return Err(BatchError::Message("it has more than one lz4 frame"));
    }

    let mut builder = BatchBuilder::new(codec);
    let (mut message, mut rest) = (first, records);
    loop {
        message.each(max_decompressed_bytes, |inner| {
            let Content { timestamp_ms, key, value, .. } = inner.content;
            builder.add(if timestamp_ms == NO_TIMESTAMP { now_ms } else { timestamp_ms }, key, value, &[]);
            Ok(())
        })?;
        rest = rest.get(message.bytes.len()..).unwrap_or_default();
        let Some(next) = whole(rest)? else { return builder.build() };
        if codec != Compression::None || next.compression()? != Compression::None {
            return Err(BatchError::MoreThanOneBatch);
        }
        if next.magic != first.magic {
            return Err(BatchError::Message("the next message has another format"));
        }
        message = next;
    }
}

/// Converts a batch for a consumer that reads from `from_offset`. The old formats have neither headers nor markers of
/// transactions, so the result may be empty.
///
/// Errors: [`BatchError::Bomb`] if the messages have more than `most_bytes` before compression,
/// [`BatchError::ZstdInOldFormat`], and others if the batch is damaged.
pub fn from_batch(
    batch: &BatchView<'_>,
    magic: i8,
    from_offset: i64,
    most_bytes: usize,
) -> Result<Vec<u8>, BatchError> {
    // New checksums would hide damage from the consumer.
    batch.check_crc()?;
    let header = &batch.header;
    if header.attributes.is_control() || header.record_count == 0 {
        return Ok(Vec::new());
    }
    let codec = header.attributes.compression()?;
    if codec == Compression::Zstd {
        return Err(BatchError::ZstdInOldFormat);
    }
    let is_wrapped = codec != Compression::None;
    let timestamp_type = if magic > 0 { header.timestamp_type() } else { TimestampType::CreateTime };
    let attributes = Attributes::new(Compression::None, timestamp_type);
    let (mut messages, mut first_offset, mut last_offset) = (Vec::new(), None, -1);
    let mut records = RecordReader::new(batch, most_bytes)?;
    while let Some(record) = records.next() {
        let record = record?;
        // Old clients skip earlier messages only in a wrapper.
        if !is_wrapped && record.offset < from_offset {
            continue;
        }
        let content = Content { attributes, timestamp_ms: record.timestamp_ms, key: record.key, value: record.value };
        if messages.len() + content.most_bytes() > most_bytes {
            return Err(BatchError::Bomb(most_bytes));
        }
        let base_offset = if is_wrapped && magic > 0 { *first_offset.get_or_insert(record.offset) } else { 0 };
        content.write(magic, record.offset.wrapping_sub(base_offset), &mut messages);
        last_offset = record.offset;
    }
    if last_offset < from_offset {
        return Ok(Vec::new());
    }
    if is_wrapped {
        let packed = compress(codec, magic, &messages)?;
        let attributes = Attributes::new(codec, timestamp_type);
        let wrapper = Content { attributes, timestamp_ms: header.max_timestamp_ms, key: None, value: Some(&packed) };
        messages.clear();
        wrapper.write(magic, last_offset, &mut messages);
    }
    Ok(messages)
}

fn compress(codec: Compression, magic: i8, messages: &[u8]) -> Result<Vec<u8>, BatchError> {
    let packed = codec.compress(None, messages);
    let mut packed = packed.map_err(|error| BatchError::Decompress(format!("compressing: {error}")))?;
    if codec == Compression::Lz4 && magic == 0 {
        set_lz4_header_checksum(&mut packed, true);
    }
    Ok(packed)
}
