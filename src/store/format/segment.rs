//! Kafka's segments as record files. A segment has nothing but record batches, so here the store has to look into them.
//!
//! Nobody has read a segment when it is adopted. So its runs have no checksum of their own: each batch's is compared.
//! That does not cover a batch's offset, which must fit between its neighbours.

mod division;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use division::{Indexes, Part, divide};

use std::ops::RangeInclusive;

use crate::types::crc::crc32c;
use crate::types::limits::RECORD_BATCH_HEADER_BYTES;

/// The bytes of a batch that its length does not count.
const OVERHEAD_BYTES: u64 = 12;
/// Where the part of a batch begins that its checksum covers.
const CHECKED_FROM: usize = 21;

/// What the store needs of a batch's header.
#[derive(Clone, Copy)]
struct Header {
    base_offset: i64,
    last_offset: i64,
    size_bytes: u64,
    crc: u32,
    max_timestamp_ms: i64,
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

impl Header {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let base_offset = i64::from_be_bytes(field(bytes, 0)?);
        let header = Header {
            base_offset,
            last_offset: base_offset.checked_add(u32::from_be_bytes(field(bytes, 23)?).into())?,
            size_bytes: OVERHEAD_BYTES + u64::from(u32::from_be_bytes(field(bytes, 8)?)),
            crc: u32::from_be_bytes(field(bytes, 17)?),
            max_timestamp_ms: i64::from_be_bytes(field(bytes, 35)?),
        };
        let [magic] = field(bytes, 16)?;
        (magic == 2 && header.size_bytes >= RECORD_BATCH_HEADER_BYTES as u64).then_some(header)
    }
}

/// Whether these are whole batches with right checksums, whose offsets rise within `offsets` up to the last one.
pub(crate) fn are_intact(mut batches: &[u8], offsets: RangeInclusive<i64>) -> bool {
    let mut last_offset = offsets.start() - 1;
    while !batches.is_empty() {
        let Some(header) = Header::parse(batches) else { return false };
        let Some((batch, rest)) = batches.split_at_checked(header.size_bytes as usize) else { return false };
        if header.base_offset <= last_offset || batch.get(CHECKED_FROM..).map(crc32c) != Some(header.crc) {
            return false;
        }
        (last_offset, batches) = (header.last_offset, rest);
    }
    last_offset == *offsets.end()
}
