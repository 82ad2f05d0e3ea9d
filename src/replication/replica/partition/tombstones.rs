//! Every replica must see each tombstone and each marker of a transaction. One that misses them keeps deleted keys, and
//! takes aborted records for committed ones.

use std::sync::atomic::Ordering;
use tracing::debug;

use super::{Location, Partition};
use crate::config::topic::RemoteStorage;
use crate::log::LogError;
use crate::replica::followers::FollowerFetch;
#[cfg(any(test, feature = "testing"))]
use crate::sim::old_bugs::OldBug;

impl Partition {
    /// Compaction may remove tombstones and markers only below this offset. Ask after you have chosen the part to compact.
    pub fn purgeable_end(&self) -> i64 {
        if self.awaits_replicas() {
            return 0;
        }

        // The mender may bring old values back from the archive, so that needs their tombstones too.
        let is_uploaded = self.config.load().remote == RemoteStorage::Copy;
        let chain = self.archive().and_then(|archive| archive.chain).filter(|_| is_uploaded);
        chain.map_or(i64::MAX, |chain| chain.end_offset())
    }

    /// Whether a replica may lack some committed records.
    fn awaits_replicas(&self) -> bool {
        #[cfg(any(test, feature = "testing"))]
        if OldBug::EarlyTombstoneRemoval.is_back() {
            return false;
        }

        let leadership = self.leadership();
        // Without a lease, this broker may not have heard that the ISR has shrunk.
        let all_are_in_sync = leadership.in_sync == leadership.replicas && !self.lease.is_over();
        leadership.replicas != 1 && !all_are_in_sync
    }

    /// Whether the topic is compacted now, or was so earlier and has all records on the disk. May block for an index read.
    pub(in crate::replica) fn may_be_compacted(&self) -> Result<bool, LogError> {
        Ok(self.config.load().cleanup_compact || (!self.is_tiered() && self.has_compacted_part()?))
    }

    /// Whether this replica has compacted a part of the log, or has copied a part that another one had compacted.
    fn has_compacted_part(&self) -> Result<bool, LogError> {
        let start_offset = self.log.start_offset();
        let has_copied = self.config.load().was_compacted && self.log.purged_end()? > start_offset;
        Ok(has_copied || self.log.clean_end()? > start_offset)
    }

    /// After a restart, the high watermark is from before the last append. But only committed records are compacted.
    /// May block for an index read.
    pub fn known_committed_end(&self) -> Result<i64, LogError> {
        let high_watermark = self.high_watermark();
        let epoch_start_offset = self.epoch_start_offset.load(Ordering::Acquire);
        if high_watermark >= epoch_start_offset {
            return Ok(high_watermark);
        }
        Ok(self.log.clean_end()?.clamp(high_watermark, epoch_start_offset))
    }

    /// For a follower whose log is a beginning of this leader's. If it ends before tombstones that are gone here, it
    /// must copy the log anew. That happens if it comes from a backup, or has begun its copy at another leader.
    pub(super) fn locate_among_tombstones(&self, fetch: &FollowerFetch) -> Result<Location, LogError> {
        #[cfg(any(test, feature = "testing"))]
        if OldBug::MissedTombstones.is_back() {
            return Ok(Location::Continues);
        }

        // So no replica is ever emptied that could win a clean election.
        let lacks_committed = fetch.fetch_offset < self.known_committed_end()?;
        if !lacks_committed || fetch.last_fetched_epoch < 0 {
            return Ok(Location::Continues);
        }

        let is_new_copy = self.progress.followers.lock().as_ref().is_none_or(|known| known.is_new_copy(fetch.replica));
        if is_new_copy || fetch.fetch_offset >= self.log.purged_end()? {
            return Ok(Location::Continues);
        }

        if self.is_tiered() && self.has_compacted_part()? {
            // The follower's log may begin anywhere, so it starts over at the archive's end.
            if self.gap().is_none() && self.is_in_tier(fetch.fetch_offset) {
                return Ok(Location::Outside);
            }
            if self.gap().is_some() || self.config.load().remote == RemoteStorage::Copy {
                return Err(LogError::Truncating(self.id()));
            }
        }

        // In a log that was never compacted, the gaps are from a repair.
        if !self.may_be_compacted()? {
            return Ok(Location::Continues);
        }

        debug!(partition = %self.id(), follower = fetch.replica, "a follower has missed tombstones, and must copy the log anew");
        // The follower may have the only copy of what this log lacks. Then it removes nothing, and asks again.
        if self.gap().is_some() {
            return Err(LogError::Truncating(self.id()));
        }
        Ok(Location::Diverges { epoch: fetch.last_fetched_epoch, end_offset: fetch.log_start_offset.max(0) })
    }
}
