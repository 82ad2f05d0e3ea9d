//! What the bucket really has of a partition. The metadata only says what was uploaded once.

use bytes::Buf;
use futures_util::future::try_join_all;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::segment::{self, Block, Earlier, Footer, HEADER_BYTES, Link, Segment, SegmentName, TRAILER_BYTES};
use super::{Bucket, BucketError};
use crate::protocol::record_batch::Batches;
use crate::types::TopicIdPartition;

/// A full disk waits for [`Bucket::verify`], so it must keep up with the uploads.
const BLOCKS_AT_ONCE: usize = 8;
const FOOTERS_AT_ONCE: usize = 32;

/// An object in a list of segments.
#[derive(Clone, Copy, Debug)]
pub struct Object {
    pub name: SegmentName,
    pub size_bytes: u64,
}

#[derive(Debug, Default)]
pub struct Inventory {
    /// The chain's segments that are listed with their size, the oldest first.
    pub intact: Vec<Segment>,
    /// Its other segments, as far as a footer still names them. Without holes.
    pub lost: Vec<Segment>,
    /// Objects that no readable footer of the chain names.
    pub orphans: Vec<Object>,
}

impl Inventory {
    /// The parts of these offsets that no intact segment has.
    pub fn uncovered(&self, offsets: Range<i64>) -> Vec<Range<i64>> {
        let mut uncovered = Vec::new();
        let mut next = offsets.start;
        for segment in &self.intact {
            uncovered.push(next..segment.base_offset.min(offsets.end));
            next = next.max(segment.end_offset);
        }
        uncovered.push(next..offsets.end);

        uncovered.retain(|offsets| !offsets.is_empty());
        uncovered
    }
}

impl Bucket {
    /// The same bucket without footers in memory, which would hide what a restart loses.
    pub fn uncached(&self) -> Arc<Self> {
        Self::new(Arc::clone(&self.objects), Arc::clone(&self.cluster_id), Arc::clone(&self.config))
    }

    /// Compares a chain with a list of its folder. The chain must be committed before this call.
    pub async fn inventory(
        &self,
        id: TopicIdPartition,
        newest: Option<Link>,
        start_offset: i64,
    ) -> Result<Inventory, BucketError> {
        let listed = self.objects.list(&segment::folder(id)).await?;
        let mut sizes: BTreeMap<String, u64> = listed.into_iter().map(|one| (one.key, one.size_bytes)).collect();
        let mut named = match newest {
            Some(newest) => self.reachable_segments(id, &newest, start_offset).await?,
            None => Vec::new(),
        };

        let mut inventory = Inventory::default();
        named.retain(|segment| !segment.is_hole());
        for some in named.chunks(FOOTERS_AT_ONCE) {
            let checks = some.iter().map(|segment| self.is_there(id, segment, sizes.remove(&segment.key(id))));
            for (segment, is_intact) in some.iter().zip(try_join_all(checks).await?) {
                if is_intact {
                    inventory.intact.push(*segment);
                } else {
                    inventory.lost.push(*segment);
                }
            }
        }
        for (key, size_bytes) in sizes {
            inventory.orphans.extend(SegmentName::parse(&key).map(|name| Object { name, size_bytes }));
        }
        Ok(inventory)
    }

    /// A server or a proxy can end a listing early without an error, so this asks for a segment that is not listed.
    async fn is_there(
        &self,
        id: TopicIdPartition,
        segment: &Segment,
        listed_bytes: Option<u64>,
    ) -> Result<bool, BucketError> {
        match listed_bytes {
            Some(size_bytes) => Ok(size_bytes == segment.object_bytes()),
            None => Ok(unless_lost(self.download_footer(id, segment).await)?.is_some()),
        }
    }

    /// As [`Self::segments`], but it leaves out what only lost footers name.
    pub async fn reachable_segments(
        &self,
        id: TopicIdPartition,
        newest: &Link,
        start_offset: i64,
    ) -> Result<Vec<Segment>, BucketError> {
        let only_previous = || Earlier { pages: Vec::new(), segments: Vec::from_iter(newest.previous) };
        let earlier = unless_lost(self.earlier(id, newest, start_offset).await)?.unwrap_or_else(only_previous);

        let mut segments = Vec::new();
        for (page, from_offset) in earlier.pages_from(start_offset) {
            match unless_lost(self.segments_of_page(id, page, from_offset).await)? {
                Some(whole) => segments.extend(whole),
                None => segments.extend(page.last.previous.into_iter().chain([page.last.segment])),
            }
        }
        segments.extend(earlier.segments);
        segments.push(newest.segment);

        segments.retain(|segment| segment.end_offset > start_offset);
        segments.sort_by_key(|segment| segment.base_offset);
        Ok(segments)
    }

    /// Downloads the whole segment, and compares its checksums.
    pub async fn verify(&self, id: TopicIdPartition, segment: &Segment) -> Result<(), BucketError> {
        self.verified_gaps(id, segment).await.map(drop)
    }

    /// As [`Self::verify`]. Returns the offsets for which the segment has no batch, or an empty one.
    pub async fn verified_gaps(&self, id: TopicIdPartition, segment: &Segment) -> Result<Vec<Range<i64>>, BucketError> {
        let mut gaps = Vec::new();
        for blocks in self.download_footer(id, segment).await?.blocks.chunks(BLOCKS_AT_ONCE) {
            let of_blocks = try_join_all(blocks.iter().map(|block| self.verify_block(id, segment, block))).await?;
            gaps.extend(of_blocks.into_iter().flatten());
        }
        Ok(gaps)
    }

    /// Verifies the segment that has this offset. Returns the next offset to verify, and whether it is intact.
    pub async fn verify_at(
        &self,
        id: TopicIdPartition,
        newest: &Link,
        offset: i64,
    ) -> Result<(i64, bool), BucketError> {
        let (end_offset, gaps) = self.verified_gaps_at(id, newest, offset).await?;
        Ok((end_offset, gaps.is_some()))
    }

    /// As [`Self::verify_at`], with the gaps of an intact segment.
    pub async fn verified_gaps_at(
        &self,
        id: TopicIdPartition,
        newest: &Link,
        offset: i64,
    ) -> Result<(i64, Option<Vec<Range<i64>>>), BucketError> {
        let Some(segment) = unless_lost(self.find(id, newest, offset, |_| true).await)?.flatten() else {
            return Ok((newest.segment.end_offset, None));
        };
        if segment.base_offset > offset {
            return Ok((segment.end_offset, None));
        }
        Ok((segment.end_offset, unless_lost(self.verified_gaps(id, &segment).await)?))
    }

    /// Returns its gaps.
    async fn verify_block(
        &self,
        id: TopicIdPartition,
        segment: &Segment,
        block: &Block,
    ) -> Result<Vec<Range<i64>>, BucketError> {
        let _memory = self.upload_memory.reserve(block.bytes as usize).await;
        let batches = self.block(id, segment, block).await?;

        let mut gaps = Vec::new();
        let mut next_offset = block.base_offset;
        for batch in Batches::new(&batches).map_while(Result::ok).filter(|batch| batch.header.record_count > 0) {
            gaps.extend(Some(next_offset..batch.header.base_offset).filter(|gap| !gap.is_empty()));
            next_offset = batch.header.last_offset() + 1;
        }
        gaps.extend(Some(next_offset..block.end_offset).filter(|gap| !gap.is_empty()));
        Ok(gaps)
    }

    /// What an object says of itself. [`Segment::bytes_before`] is 0.
    pub async fn describe(&self, object: Object) -> Result<(Segment, Footer), BucketError> {
        let SegmentName { id, number, leader_epoch, base_offset, random } = object.name;
        let named = Segment { number, leader_epoch, base_offset, random, ..Segment::default() };
        let malformed = || named.damaged(id, "it has no footer of this partition");

        let trailer_at = object.size_bytes.checked_sub(TRAILER_BYTES).ok_or_else(malformed)?;
        let mut trailer = self.objects.get(&named.key(id), trailer_at..object.size_bytes).await?;
        let footer_bytes = trailer.try_get_u32().map_err(|_| malformed())?;
        let footer_crc = trailer.try_get_u32().map_err(|_| malformed())?;
        let bytes = trailer_at.checked_sub(HEADER_BYTES + u64::from(footer_bytes)).ok_or_else(malformed)?;
        let mut segment = Segment { bytes, footer_bytes, footer_crc, ..named };

        let footer = self.download_footer(id, &segment).await?;
        let (Some(first), Some(last)) = (footer.blocks.first(), footer.blocks.last()) else { return Err(malformed()) };
        if footer.id != id || first.base_offset != base_offset || last.end_offset <= base_offset {
            return Err(malformed());
        }
        segment.end_offset = last.end_offset;
        // If the last records have no timestamp, only the metadata know the time of the upload.
        let max_ms = footer.blocks.iter().map(|block| block.max_timestamp_ms).fold(-1, i64::max);
        segment.max_timestamp_ms = if last.max_timestamp_ms < 0 { -1 } else { max_ms };
        Ok((segment, footer))
    }
}

/// `None` if the object is missing or damaged. A bucket that does not answer stays an error.
pub fn unless_lost<T>(result: Result<T, BucketError>) -> Result<Option<T>, BucketError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.is_loss() => Ok(None),
        Err(error) => Err(error),
    }
}
