//! A tiered chain is **outdated** if a tombstone after its end is gone. It may have the deleted key, so it must be
//! replaced. That takes a backup: of the metadata, or of the replica that has begun the upload.

use tracing::debug;

use super::Partition;
use crate::cluster::metadata::archive::{Archive, Chain};
use crate::log::LogError;
use crate::log::partition_log::EvictedTo;
use crate::types::LeaderEpoch;

impl Partition {
    /// Below this offset, the records of this replica may lack tombstones. That includes the evicted ones. Blocks.
    pub(crate) fn purged_end(&self) -> Result<i64, LogError> {
        // In a topic that was never compacted, gaps are from a repair. Restored metadata may not know that it was.
        let config = self.config.load();
        let was_compacted = config.cleanup_compact
            || config.was_compacted
            || self.log.has_clean_end()?
            || self.log.earlier_clean_end()? > 0;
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
        Ok(self.any_clean_end()? > chain.end_offset() && self.purged_end()? > chain.end_offset())
    }

    /// Returns false if this leader has already checked whether its chain is outdated. Nobody compacts a tiered log,
    /// so one index read in each epoch is enough.
    pub(crate) fn begin_chain_check(&self, leader_epoch: LeaderEpoch) -> bool {
        self.archive.checked_in.lock().replace(leader_epoch) != Some(leader_epoch)
    }

    /// The end of the clean part, whichever replica has compacted it. At least the local start. Blocks.
    pub(super) fn any_clean_end(&self) -> Result<i64, LogError> {
        Ok(self.log.clean_end()?.max(self.log.earlier_clean_end()?))
    }

    /// Below this offset, the metadata say that compaction may have left the gaps that a follower copies now. The log
    /// notes that, because restored metadata cannot tell it later. The leader may know more (`../gap_causes.rs`).
    pub(super) fn compacted_below(&self) -> i64 {
        if self.is_tiered() {
            // Nobody compacts a tiered log, so later gaps are from a repair.
            return self.known_archive().map_or(0, |known| known.notes.purged_end);
        }

        // After compaction has ended, a gap may be from a repair, and a chain may have the only copy of its records.
        if self.config.load().cleanup_compact { i64::MAX } else { 0 }
    }

    /// Call it before the local start rises because the archive has the records. Blocks.
    pub(super) fn note_upload(&self) -> Result<(), LogError> {
        let Some(known) = self.known_archive() else { return Ok(()) };
        let Some(&Chain { first_number, oldest, .. }) = known.archive.tiered() else { return Ok(()) };
        let purged_end = known.notes.purged_end.max(self.purged_offsets()?.end);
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::ArchiveNotes;
    use super::super::tests::{fixture, led_by, open};
    use super::*;
    use crate::bucket::segment::{Link, Segment};
    use crate::config::TopicConfig;
    use crate::log::compaction::CLEAN_END;
    use crate::protocol::record_batch::empty_batch;
    use crate::replica::rows;

    fn tiered_to(end_offset: i64) -> Arc<Archive> {
        let segment = Segment { end_offset, ..Segment::default() };
        let chain = Chain { oldest: segment, newest: Link { segment, previous: None }, ..Chain::default() };
        Arc::new(Archive { number: 1, start_offset: 0, chain: Some(chain) })
    }

    /// Copies a batch that lacks the records at these offsets.
    async fn copy_gap(partition: &Partition, base_offset: i64, end_offset: i64) {
        partition.set_leadership(&led_by(3, 0, 3, 3));
        partition.append_replicated(&empty_batch(base_offset, end_offset - 1, 0), 0).unwrap().done().await.unwrap();
    }

    fn set_policy(partition: &Partition, cleanup_compact: bool, was_compacted: bool) {
        let mut config = TopicConfig::clone(&partition.config());
        config.cleanup_compact = cleanup_compact;
        config.was_compacted = was_compacted;
        partition.set_config(config.into());
    }

    #[tokio::test]
    async fn a_copy_of_a_compacted_log_sees_an_outdated_chain_whatever_the_restored_policy_is() {
        for (is_compacted, was_compacted) in [(true, false), (false, true), (false, false)] {
            let (store, partition) = fixture();
            set_policy(&partition, is_compacted, was_compacted);
            copy_gap(&partition, 0, 10).await;

            let restored = open(&store);
            assert_eq!(restored.is_chain_outdated(&tiered_to(5)), Ok(is_compacted));
            assert_eq!(restored.is_chain_outdated(&tiered_to(10)), Ok(false));
            // A part of it must not be evicted to the outdated chain.
            assert_eq!(restored.purged_offsets(), Ok(if is_compacted { 0..10 } else { 0..0 }));
        }
    }

    #[tokio::test]
    async fn a_gap_that_is_copied_after_the_compacted_part_of_a_tiered_log_outdates_no_chain() {
        let (_store, partition) = fixture();
        set_policy(&partition, false, true);
        let notes = ArchiveNotes { purged_end: 10, ..ArchiveNotes::default() };
        partition.set_archive(&tiered_to(12), notes, &Arc::default());
        copy_gap(&partition, 0, 15).await;
        copy_gap(&partition, 15, 20).await;

        assert_eq!(partition.is_chain_outdated(&tiered_to(12)), Ok(false));
        assert_eq!(partition.is_chain_outdated(&tiered_to(5)), Ok(true));
    }

    #[tokio::test]
    async fn a_truncation_keeps_what_is_left_of_the_own_clean_part() {
        let (_store, partition) = fixture();
        set_policy(&partition, false, false);
        copy_gap(&partition, 0, 5).await;
        copy_gap(&partition, 5, 10).await;
        partition.log().store_rows(vec![rows::row(CLEAN_END, Some(10))]).unwrap();
        partition.log().flush().await.unwrap();

        partition.log().truncate(5).await.unwrap();
        assert_eq!(partition.is_chain_outdated(&tiered_to(3)), Ok(true));
        assert_eq!(partition.is_chain_outdated(&tiered_to(5)), Ok(false));
    }

    #[tokio::test]
    async fn a_truncation_shortens_the_copied_clean_part() {
        let (_store, partition) = fixture();
        set_policy(&partition, true, false);
        copy_gap(&partition, 0, 5).await;
        copy_gap(&partition, 5, 10).await;
        partition.log().truncate(5).await.unwrap();

        set_policy(&partition, false, false);
        copy_gap(&partition, 5, 10).await;
        assert_eq!(partition.is_chain_outdated(&tiered_to(5)), Ok(false));
    }
}
