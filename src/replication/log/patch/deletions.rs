//! Takes only the tombstones of a batch whose values this log does not need. A value beside a tombstone may be a deleted
//! one. Its own tombstone is gone here, and never comes if the source has gone back to a time before it.

use std::ops::Range;

use super::{Batch, Patch};
use crate::log::LogError;
use crate::protocol::batch_builder::merge;
use crate::protocol::record_batch::{BatchHeader, BatchView};
use crate::types::limits::DECOMPRESSED_BATCH_MAX_BYTES;

impl Patch {
    pub(super) fn takes_values_of(&self, header: &BatchHeader) -> bool {
        let overlaps = |offsets: &Range<i64>| offsets.start <= header.last_offset() && header.base_offset < offsets.end;
        let may_be_lost = header.last_offset() >= self.keeps_gaps_below || self.damaged.iter().any(overlaps);
        may_be_lost && !self.takes_only_deletions
    }

    /// What to put in for an added batch of this log's history.
    pub(super) fn wanted_part(&self, added: Batch) -> Result<Option<Batch>, LogError> {
        let takes_all = self.takes_values_of(&added.header) || added.header.attributes.is_control();
        #[cfg(any(test, feature = "testing"))]
        let takes_all = takes_all || crate::sim::old_bugs::OldBug::ValuesBesideTombstones.is_back();
        if takes_all {
            return self.with_own_records(added).map(Some);
        }

        let Some(tombstones) = added.compacted_like(None)? else { return Ok(None) };
        let own = self.batches.get(&added.header.base_offset);
        let Some(own) = own.filter(|own| own.has_data() && own.header.last_offset() == added.header.last_offset())
        else {
            return Ok(Some(tombstones));
        };
        let merged = own.merged_with(&tombstones)?;
        Ok((merged.header.record_count > own.header.record_count).then_some(merged))
    }
}

impl Batch {
    pub(super) fn merged_with(&self, other: &Self) -> Result<Self, LogError> {
        let (view, other_view) = (BatchView::parse(&self.bytes)?, BatchView::parse(&other.bytes)?);
        Batch::parse(merge(&view, &other_view, DECOMPRESSED_BATCH_MAX_BYTES)?.freeze())
    }
}
