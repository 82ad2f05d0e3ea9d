//! A tiered chain is **outdated** if a tombstone after its end is gone. It may have the deleted key, so it must be
//! replaced. That takes a backup: of the metadata, or of the replica that has begun the upload.

use tracing::debug;

use super::Partition;
use crate::cluster::metadata::archive::{Archive, Chain};
use crate::log::LogError;
use crate::log::partition_log::EvictedTo;

impl Partition {
    /// Below this offset, the records of this replica may lack tombstones. That includes the evicted ones. Blocks.
    pub(crate) fn purged_end(&self) -> Result<i64, LogError> {
        // In a topic that was never compacted, gaps are from a repair. Restored metadata may not know that it was.
        let config = self.config.load();
        let was_compacted = config.cleanup_compact || config.was_compacted || self.log.has_clean_end()?;
        let own_end = if was_compacted { self.log.purged_end()? } else { 0 };

        let evicted_to = self.log.evicted_to()?;
        let evicted_end = evicted_to.map_or(0, |upload| upload.purged_end.min(self.log.start_offset()));
        Ok(own_end.max(evicted_end))
    }

    /// Blocks.
    pub(crate) fn is_chain_outdated(&self, archive: &Archive) -> Result<bool, LogError> {
        let Some(chain) = archive.tiered() else { return Ok(false) };

        // A follower takes any gap in its copy for a removed tombstone, also that of a repair. So the purged end counts
        // only within the clean part, which includes what is evicted.
        Ok(self.log.clean_end()? > chain.end_offset() && self.purged_end()? > chain.end_offset())
    }

    /// Call it before the local start rises because the archive has the records. Blocks.
    pub(super) fn note_upload(&self) -> Result<(), LogError> {
        let Some(known) = self.known_archive() else { return Ok(()) };
        let Some(&Chain { first_number, oldest, .. }) = known.archive.tiered() else { return Ok(()) };
        let purged_end = known.purged_end.max(self.purged_offsets()?.end);
        if purged_end <= self.log.start_offset().max(known.archive.start_offset) {
            return Ok(());
        }

        // Retention may have deleted the first commit.
        let leader_epoch = if oldest.number == first_number { oldest.leader_epoch } else { 0 };
        if let Err(error) = self.log.set_evicted_to(EvictedTo { number: first_number, leader_epoch, purged_end }) {
            // A full disk needs the eviction more.
            debug!(partition = %self.id(), %error, "cannot store which upload has the compacted records");
        }
        Ok(())
    }
}
