//! An intact object can lack records that this disk has. A repair had given them up before the upload, and this replica
//! was away then, or has got them back since. They go to `truncated/` before they are evicted.

use std::ops::Range;
use std::sync::atomic::Ordering;

use super::Partition;
use crate::bucket::segment::Segment;
use crate::bucket::{Bucket, BucketError};
use crate::log::LogError;
use crate::replica::partition::GivenUp;
use crate::replica::truncated;

impl Partition {
    /// Downloads the whole segment. Returns its offsets without records, unless compaction may have left them.
    pub(super) async fn verify_with_gaps(
        &self,
        bucket: &Bucket,
        segment: &Segment,
    ) -> Result<Vec<Range<i64>>, BucketError> {
        let gaps = bucket.verified_gaps(self.id(), segment).await?;
        Ok(if self.is_or_was_compacted() { Vec::new() } else { gaps })
    }

    /// Whether an object that this replica has not seen may have such a gap. May block for an index read.
    pub(super) fn may_have_unarchived_records(&self) -> bool {
        let is_on_disk = |holes: GivenUp| holes.offsets.end > self.log.start_offset();
        let has_holes = self.holes().map_or(true, |holes| holes.is_some_and(is_on_disk));
        has_holes || self.leader_has_holes.load(Ordering::Acquire)
    }

    /// Saves this log's records in the gaps of the verified objects, below `end_offset`. Returns up to where the log may
    /// go then: a disk without room for them keeps them.
    pub(in crate::replica) async fn save_records_in_gaps(&self, end_offset: i64) -> Result<i64, LogError> {
        let mut gaps: Vec<Range<i64>> = {
            let findings = self.archive.evidence.0.lock();
            findings.verified.values().flat_map(|verified| verified.gaps.iter().cloned()).collect()
        };
        // The topic's settings do not show a compaction by Kafka or 0.2.0.
        if gaps.is_empty() || self.log.compacted_end()? > 0 {
            return Ok(end_offset);
        }

        gaps.sort_unstable_by_key(|gap| gap.start);
        // The objects of an earlier chain may have the same ones.
        gaps.dedup();

        for gap in gaps {
            let own = gap.start.max(self.log.start_offset())..gap.end.min(end_offset).min(self.log.end_offset());
            if !own.is_empty() && !truncated::save_missing_in_archive(self, own.clone()).await? {
                return Ok(own.start);
            }
        }
        Ok(end_offset)
    }
}
