//! A mended log may lack commit markers, or have a false stand-in for one ([`crate::log::repair`]).

use std::ops::Range;

use super::Attempt;
use crate::log::LogError;
use crate::log::patch::Patch;
use crate::log::repair::{has_free_offsets, remove_false_commits, restore_commit_markers};
use crate::replica::partition::Outcome;
use crate::replica::rows;

impl Attempt<'_> {
    /// Returns false if the log has changed meanwhile, or if the bucket is needed and away.
    pub(super) async fn restore_markers(&self) -> Result<bool, LogError> {
        let log = self.partition.log();
        let truncations = log.truncations();
        let Some(offsets) = self.partition.damage().lacks_markers else { return Ok(true) };
        log.check_untruncated(truncations)?;
        let from = offsets.start;
        #[cfg(any(test, feature = "testing"))]
        let from = if crate::sim::old_bugs::OldBug::PurgedCommitMarker.is_back() { i64::MAX } else { from };

        // This comes first, because another transaction may need the offset.
        if !remove_false_commits(log, from).await? {
            return Ok(false);
        }
        // Otherwise nothing is lost, and neither the bucket nor the rest of the log must be read.
        if has_free_offsets(log, from).await? {
            let Some(evicted) = self.evicted_commits().await? else { return Ok(false) };
            if !restore_commit_markers(log, from, &evicted).await? {
                return Ok(false);
            }
        }
        self.store_rows(vec![rows::row(rows::LACKS_MARKERS, None)]).await?;
        let cleared = self.partition.take_lacks_markers().unwrap_or(offsets.clone());
        if cleared != offsets || log.check_untruncated(truncations).is_err() {
            // A truncation may have asked for this work again, or fallen beside a new stand-in.
            self.note_missing_markers(cleared).await?;
            return Ok(false);
        }
        Ok(true)
    }

    /// Whether a committed transaction may have no marker once this patch is applied, or an open one a stand-in.
    pub(super) fn may_lack_markers(&self, patch: &Patch, outcome: Outcome) -> bool {
        let is_repaired = self.partition.damage().has_holes;
        let stays_incomplete = outcome == Outcome::Done && patch.first_missing(patch.offsets.start).is_some();

        // Other replicas may have compacted the marker away, and a real batch may take the offset of a repair's stand-in.
        let may_remove_marker = patch.is_mending() && (self.is_compacted || is_repaired);
        // A repair writes no stand-in if the transaction's records are evicted. And in a log that is not compacted, a
        // patch may have replaced the stand-in before a restart, which nothing has noted.
        let may_lack_stand_in = self.partition.log().has_evicted() || !self.is_compacted;
        // The checks after a truncation leave a damaged run out. So it may have a false stand-in, or the offset for a missing one.
        let was_left_out = patch.damage.is_some() && stays_incomplete;
        may_remove_marker || was_left_out || (is_repaired && stays_incomplete && may_lack_stand_in)
    }

    /// Call it before a patch of these offsets is applied.
    pub(super) async fn note_missing_markers(&self, offsets: Range<i64>) -> Result<(), LogError> {
        let from_offset = self.partition.add_lacks_markers(offsets);
        self.store_rows(vec![rows::row(rows::LACKS_MARKERS, Some(from_offset))]).await
    }
}
