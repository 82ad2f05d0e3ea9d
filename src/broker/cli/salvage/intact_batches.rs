//! Finds the intact batches in a part of a file, also behind damage and bad sectors.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use crate::protocol::record_batch::{BatchHeader, BatchView, LOG_OVERHEAD_BYTES};
use crate::types::limits::RECORD_BATCH_HEADER_BYTES;

/// A search reads this much at once, so that a bad sector costs no more than itself.
const BLOCK_BYTES: u64 = 4096;
/// A larger length is damage.
const MOST_BATCH_BYTES: usize = 1 << 30;
/// No checksum covers a batch's offset, and sums must not overflow.
pub(super) const POSSIBLE_OFFSETS: Range<i64> = 0..i64::MAX / 2;

/// A batch with a right checksum.
pub(super) struct Found {
    pub position: u64,
    pub header: BatchHeader,
    pub bytes: Vec<u8>,
    /// Whether lengths lead here from the last found batch. Otherwise this may be a value in a damaged batch.
    pub is_framed: bool,
}

impl Found {
    pub fn end(&self) -> u64 {
        self.position + self.bytes.len() as u64
    }

    /// Whether both can be neighbours in one run.
    pub fn goes_on_after(&self, last: &Self) -> bool {
        self.position == last.end()
            && self.header.base_offset == last.header.last_offset() + 1
            && self.header.leader_epoch == last.header.leader_epoch
    }
}

pub(super) struct IntactBatches<'a> {
    file: &'a File,
    unread: Range<u64>,
}

impl<'a> IntactBatches<'a> {
    pub fn new(file: &'a File, positions: Range<u64>) -> Self {
        Self { file, unread: positions }
    }

    fn read(&self, position: u64, length_bytes: usize) -> Option<Vec<u8>> {
        if position + length_bytes as u64 > self.unread.end {
            return None;
        }
        let mut bytes = vec![0; length_bytes];
        self.file.read_exact_at(&mut bytes, position).ok().map(|()| bytes)
    }

    fn batch_at(&self, position: u64) -> Option<Found> {
        let header = BatchHeader::parse(&self.read(position, RECORD_BATCH_HEADER_BYTES)?).ok()?;
        if !POSSIBLE_OFFSETS.contains(&header.base_offset) || header.size_bytes() > MOST_BATCH_BYTES {
            return None;
        }
        let bytes = self.read(position, header.size_bytes())?;
        BatchView::parse(&bytes).and_then(|batch| batch.check_crc()).ok()?;

        let mut starts = std::iter::successors(Some(self.unread.start), |start| self.after_batch(*start));
        let is_framed = starts.find(|start| *start >= position) == Some(position);
        Some(Found { position, header, bytes, is_framed })
    }

    /// Where the batch at this position ends, if its length is right.
    fn after_batch(&self, position: u64) -> Option<u64> {
        let length = u32::from_be_bytes(*self.read(position, LOG_OVERHEAD_BYTES)?.last_chunk()?);
        (length > 0).then(|| position + LOG_OVERHEAD_BYTES as u64 + u64::from(length))
    }

    /// The first batch that begins at these positions of one block.
    fn search(&self, positions: Range<u64>) -> Option<Found> {
        let length_bytes = (positions.end - positions.start) as usize;
        let mut bytes = self.read(positions.start, length_bytes)?;
        // The last headers reach into the next block.
        let more_bytes = (self.unread.end - positions.end).min(RECORD_BATCH_HEADER_BYTES as u64 - 1);
        bytes.extend(self.read(positions.end, more_bytes as usize).unwrap_or_default());

        let headers = positions.zip(bytes.windows(RECORD_BATCH_HEADER_BYTES));
        let mut candidates = headers.filter(|(_, header)| is_usual_header(header));
        candidates.find_map(|(position, _)| self.batch_at(position))
    }
}

impl Iterator for IntactBatches<'_> {
    type Item = Found;

    fn next(&mut self) -> Option<Found> {
        let mut found = self.batch_at(self.unread.start);
        let mut position = self.unread.start;
        while found.is_none() && position < self.unread.end {
            let block_end = (position + 1).next_multiple_of(BLOCK_BYTES).min(self.unread.end);
            found = self.search(position..block_end);
            position = block_end;
        }

        self.unread.start = found.as_ref().map_or(self.unread.end, Found::end);
        found
    }
}

/// Rules out most other bytes, because each candidate costs a read of the length that it names.
fn is_usual_header(bytes: &[u8]) -> bool {
    BatchHeader::parse(bytes).is_ok_and(|header| {
        let record_counts = 0..=i64::from(header.last_offset_delta) + 1;
        u8::try_from(header.attributes.0).is_ok() && record_counts.contains(&header.record_count.into())
    })
}
