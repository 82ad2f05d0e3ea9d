//! Reads the part of a log that is in the bucket.

use bytes::Bytes;
use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use super::LogError;
use super::producers::ProducerEntry;
use super::read::{MOST_PINNED, ReadRange, Records, SearchMemory, cut_piece, search_batch};
use super::transactions::AbortedTransaction;
use crate::bucket::Bucket;
use crate::bucket::cache::{Cold, Loaded, Source};
use crate::bucket::segment::{Aborted, Footer, Segment};
use crate::protocol::record_batch::Batches;
use crate::protocol::records::TimestampOffset;
use crate::store::StoreError;

/// Batches from the bucket. The aborted transactions come from the same footers, so both always fit together.
#[derive(Default)]
pub struct Archived {
    pub records: Records,
    pub aborted: Vec<AbortedTransaction>,
}

pub struct ArchivedLog {
    pub bucket: Arc<Bucket>,
    pub source: Source,
    /// From the log start to the local start.
    pub offsets: Range<i64>,
}

impl ArchivedLog {
    /// Returns as much of the range as is downloaded. It must begin within [`Self::offsets`].
    pub fn try_read(&self, range: &ReadRange) -> Cold<Result<Archived, LogError>> {
        let (mut read, mut offset) = (Archived::default(), range.from_offset);
        let end_offset = range.end_offset.min(self.offsets.end);
        while offset < end_offset {
            let block = match self.bucket.cached(&self.source, offset) {
                Cold::Ready(Ok(block)) => block,
                _ if read.records.bytes > 0 => break,
                Cold::Ready(Err(error)) => return Cold::Ready(Err(error.into())),
                Cold::Pending(download) => return Cold::Pending(download),
            };
            if !read.agrees_with(&block, offset) {
                break;
            }
            if let Err(error) = read.add(&block, range) {
                return Cold::Ready(Err(error));
            }
            if read.records.end_offset > offset {
                offset = read.records.end_offset;
                self.bucket.consumed(&self.source, offset, end_offset);
            }
            if offset < block.end_offset || read.records.bytes > range.max_bytes / 4 * 3 {
                break;
            }
        }
        read.records.more = offset < range.end_offset;
        read.aborted.retain(|one| one.first_offset < offset && one.last_offset >= range.from_offset);
        read.aborted.sort_unstable_by_key(|one| one.last_offset);
        read.aborted.dedup();
        Cold::Ready(Ok(read))
    }

    /// The first record at or after `timestamp_ms`, if it is in a segment that begins below the local start.
    pub async fn offset_for_timestamp(
        &self,
        timestamp_ms: i64,
        memory: &SearchMemory<'_>,
    ) -> Result<Option<TimestampOffset>, LogError> {
        let (Source { id, newest, .. }, mut from_offset) = (self.source, self.offsets.start);
        let is_late = |segment: &Segment| segment.max_timestamp_ms >= timestamp_ms;
        while let Some(segment) = self.bucket.find(id, &newest, from_offset, is_late).await?
            && segment.base_offset < self.offsets.end
        {
            for block in &self.bucket.footer(id, &segment).await?.blocks {
                if block.end_offset <= from_offset || block.max_timestamp_ms < timestamp_ms {
                    continue;
                }
                let loaded = self.block_at(block.base_offset.max(from_offset)).await?;
                for batch in Batches::new(&loaded.batches) {
                    let batch = batch?;
                    if batch.header.max_timestamp_ms >= timestamp_ms
                        && let Some(found) = search_batch(&batch, timestamp_ms, from_offset, memory).await?
                    {
                        return Ok(Some(found));
                    }
                }
            }
            from_offset = segment.end_offset;
        }
        Ok(None)
    }

    /// The largest timestamp of the batches that end above the log start.
    pub async fn max_timestamp_ms(&self) -> Result<i64, LogError> {
        let (Source { id, newest, .. }, start_offset) = (self.source, self.offsets.start);
        let segments = self.bucket.segments(id, &newest, start_offset).await?;
        let Some((first, later)) = segments.split_first() else { return Ok(-1) };

        // A segment may have the time of its upload, which no record has.
        let mut latest_first = later.to_vec();
        latest_first.sort_by_key(|segment| Reverse(segment.max_timestamp_ms));
        let mut max_ms = -1;
        for segment in &latest_first {
            if segment.max_timestamp_ms <= max_ms {
                break;
            }
            let footer = self.bucket.footer(id, segment).await?;
            max_ms = footer.blocks.iter().map(|block| block.max_timestamp_ms).fold(max_ms, i64::max);
        }

        if first.max_timestamp_ms > max_ms {
            let footer = self.bucket.footer(id, first).await?;
            let whole = footer.blocks.iter().filter(|block| block.base_offset > start_offset);
            max_ms = whole.map(|block| block.max_timestamp_ms).fold(max_ms, i64::max);
            for batch in Batches::new(&self.block_at(start_offset).await?.batches) {
                let header = batch?.header;
                if header.last_offset() >= start_offset {
                    max_ms = max_ms.max(header.max_timestamp_ms);
                }
            }
        }
        Ok(max_ms)
    }

    async fn block_at(&self, offset: i64) -> Result<Arc<Loaded>, LogError> {
        loop {
            match self.bucket.cached(&self.source, offset) {
                Cold::Pending(download) => download.ended().await,
                Cold::Ready(block) => {
                    let block = block?;
                    self.bucket.consumed(&self.source, block.end_offset, block.end_offset);
                    return Ok(block);
                }
            }
        }
    }
}

impl Archived {
    /// Whether the block at `offset` knows the aborted transactions that reach into it. If not, their markers may have
    /// been lost with the tail. In one answer, a consumer would then also leave out the next records of their producers.
    fn agrees_with(&self, block: &Loaded, offset: i64) -> bool {
        let mut unended = self.aborted.iter().filter(|one| one.last_offset >= offset);
        unended.all(|one| {
            block
                .aborted
                .iter()
                .any(|other| (other.first_offset, other.last_offset) == (one.first_offset, one.last_offset))
        })
    }

    fn add(&mut self, block: &Loaded, range: &ReadRange) -> Result<(), LogError> {
        let (cut, _, end_offset) = cut_piece(&block.batches, i64::MAX, range, self.records.bytes)?;
        let Some(wanted) = cut.range else { return Ok(()) };
        let length_bytes = self.records.bytes + wanted.len();
        if length_bytes > range.most_bytes {
            return Err(StoreError::LongRun { length_bytes, most_bytes: range.most_bytes }.into());
        }
        let slice = block.batches.slice(wanted);
        let is_small = slice.len().saturating_mul(MOST_PINNED) < block.batches.len();
        self.records.pieces.push(if is_small { Bytes::copy_from_slice(&slice) } else { slice });
        (self.records.bytes, self.records.end_offset) = (length_bytes, end_offset);
        self.aborted.extend(block.aborted.iter().copied().map(AbortedTransaction::from));
        Ok(())
    }
}

/// The producers as they were at the end of its segment.
pub fn producers_of(footer: &Footer) -> Result<Vec<(i64, ProducerEntry)>, LogError> {
    let decoded = footer.producers.iter().map(|(id, stored)| Some((*id, ProducerEntry::decode(stored)?))).collect();
    Option::ok_or(decoded, LogError::DamagedState { id: footer.id, what: "a producer in the bucket" })
}

impl From<Aborted> for AbortedTransaction {
    fn from(Aborted { producer_id, first_offset, last_offset, last_stable_offset }: Aborted) -> Self {
        Self { producer_id, first_offset, last_offset, last_stable_offset }
    }
}
