//! Reads all objects of a partition, without the metadata that say which of them count.
//!
//! Every segment has only committed records, even if the quorum never took it. But segments can overlap. So their blocks
//! are merged by offset, and equal records count once.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::records::{self, Aborted, Record};
use crate::bucket::inventory::Object;
use crate::bucket::segment::{Block, Segment};
use crate::bucket::{Bucket, BucketError};
use crate::protocol::record_batch::Batches;
use crate::types::TopicIdPartition;

pub(super) struct ArchivedPartition<'a> {
    bucket: &'a Bucket,
    /// The next one is the last.
    unread: Vec<UnreadBlock>,
    /// Where the blocks end that were read.
    end_offset: Option<i64>,
    records: BTreeSet<Record>,
    /// A sentence for each place whose records are left out.
    pub losses: Vec<String>,
}

struct UnreadBlock {
    id: TopicIdPartition,
    segment: Segment,
    block: Block,
    aborted: Aborted,
}

impl<'a> ArchivedPartition<'a> {
    /// Reads the footers.
    pub async fn open(bucket: &'a Bucket, objects: &[Object]) -> Result<Self, BucketError> {
        let mut this =
            Self { bucket, unread: Vec::new(), end_offset: None, records: BTreeSet::new(), losses: Vec::new() };
        for object in objects {
            let Some((segment, footer)) = this.note_loss(bucket.describe(*object).await)? else { continue };
            for block in footer.blocks {
                let begun = footer.aborted.iter().filter(|one| one.first_offset < block.end_offset);
                let touching = begun.filter(|one| one.last_offset >= block.base_offset);
                let aborted = touching.map(|one| (one.producer_id, one.first_offset)).collect();
                this.unread.push(UnreadBlock { id: footer.id, segment, block, aborted });
            }
        }

        this.unread.sort_by_key(|unread| Reverse(unread.block.base_offset));
        Ok(this)
    }

    /// Counts it as a gap if the first object begins after this offset. Call it before [`Self::next`].
    pub fn expect_from(&mut self, offset: i64) {
        self.end_offset = self.unread.last().map(|first| first.block.base_offset.min(offset));
    }

    /// The records, in the order of their offsets.
    pub async fn next(&mut self) -> Result<Option<Record>, BucketError> {
        loop {
            let first_offset = self.records.first().map_or(i64::MAX, |record| record.offset);
            match self.unread.pop_if(|unread| unread.block.base_offset <= first_offset) {
                Some(unread) => self.read(unread).await?,
                None => return Ok(self.records.pop_first()),
            }
        }
    }

    async fn read(&mut self, unread: UnreadBlock) -> Result<(), BucketError> {
        let UnreadBlock { id, segment, block, mut aborted } = unread;
        if let Some(end_offset) = self.end_offset.filter(|end_offset| *end_offset < block.base_offset) {
            self.losses.push(format!("no object has offsets {end_offset} to {}", block.base_offset - 1));
        }
        self.end_offset = self.end_offset.max(Some(block.end_offset));

        let downloaded = self.bucket.block(id, &segment, &block).await;
        let Some(batches) = self.note_loss(downloaded)? else { return Ok(()) };
        let mut records = BTreeSet::new();
        for batch in Batches::new(&batches) {
            if let Err(error) = batch.and_then(|batch| records::add_committed(&mut records, &batch, &mut aborted)) {
                self.losses.push(format!("cannot read a batch of {}: {error}", segment.key(id)));
            }
        }

        // The log start can lie within the first batch.
        self.records.extend(records.into_iter().filter(|record| record.offset >= block.base_offset));
        Ok(())
    }

    /// A lost object must not keep people from the others.
    fn note_loss<T>(&mut self, result: Result<T, BucketError>) -> Result<Option<T>, BucketError> {
        match result {
            Err(error) if error.is_loss() => {
                self.losses.push(error.to_string());
                Ok(None)
            }
            other => other.map(Some),
        }
    }
}
