//! Kafka's segments as record files. A segment has nothing but record batches, so here the store has to look into them.
//!
//! Nobody has read a segment when it is adopted. So its runs have no checksum of their own: each batch's is compared.
//! That does not cover a batch's offset, which must fit between its neighbours.

mod division;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use division::{Indexes, Part, divide};

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::types::crc::crc32c;
use crate::types::limits::RECORD_BATCH_HEADER_BYTES;

/// The bytes of a batch that its length does not count.
const OVERHEAD_BYTES: u64 = 12;
/// Where the part of a batch begins that its checksum covers.
const CHECKED_FROM: usize = 21;
const CRC_AT: usize = 17;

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
            crc: u32::from_be_bytes(field(bytes, CRC_AT)?),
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

/// The length of a run without the batches that a truncation has left behind `last_offset`.
pub(crate) fn live_bytes(run: &[u8], last_offset: i64) -> usize {
    let mut position = 0;
    while let Some(header) = run.get(position..).and_then(Header::parse) {
        if header.base_offset > last_offset {
            return position;
        }
        position += header.size_bytes as usize;
    }
    run.len()
}

/// A damaged run whose batches get their bytes back from old copies. Only the run's checksum proves the result.
pub(crate) struct Overlay {
    pub bytes: Vec<u8>,
    /// By base offset, as far as the lengths lead.
    positions: BTreeMap<i64, usize>,
}

impl Overlay {
    pub(crate) fn new(bytes: Vec<u8>) -> Self {
        Self { positions: positions(&bytes), bytes }
    }

    pub(crate) fn add(&mut self, old_run: &[u8]) {
        for (base_offset, at) in positions(old_run) {
            self.add_batch(base_offset, old_run.get(at..).unwrap_or_default());
        }
    }

    fn add_batch(&mut self, base_offset: i64, from: &[u8]) -> Option<()> {
        let old = from.get(..Header::parse(from)?.size_bytes as usize)?;
        let own = self.bytes.get_mut(*self.positions.get(&base_offset)?..)?.get_mut(..old.len())?;

        // If compaction has rewritten the batch, both differ.
        let has_same_crc = field::<4>(own, CRC_AT) == field(old, CRC_AT);
        (has_same_crc || own.get(CHECKED_FROM..) == old.get(CHECKED_FROM..)).then(|| own.copy_from_slice(old))
    }
}

fn positions(run: &[u8]) -> BTreeMap<i64, usize> {
    let next = |at: &usize| Some(at + OVERHEAD_BYTES as usize + u32::from_be_bytes(field(run, at + 8)?) as usize);
    let starts = std::iter::successors(Some(0), next);
    starts.filter_map(|at| Some((i64::from_be_bytes(field(run, at)?), at))).collect()
}
