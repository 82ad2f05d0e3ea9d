//! A crash or a backup can undo a replica's compaction after the others have removed the tombstones. If its own tombstones
//! are then damaged, nobody can bring them back, and the deleted values would stay. So a log that does not get all of
//! its uncompacted records back compares itself with the other replicas: it drops the values that they have compacted
//! away, and takes the tombstones that they still have.
//!
//! A replica is **sound** if it has no known damage, and awaits no such comparison. It has the tombstone of each deleted
//! value in its log. So readers wait only for the comparison with one sound replica.
//!
//! A sound replica is **clean** up to an offset if it is compacted that far. A log that is mended or refilled from a
//! replica that is not clean may get deleted values from it, and compares itself too.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::PartitionData;
use std::ops::Range;
use tracing::{error, info, warn};

use super::transaction_list::{aborted_in, open_in};
use super::{Attempt, WHOLE_LOG_ONLY};
use crate::config::outdated_replica::OutdatedReplicaPolicy;
use crate::log::LogError;
use crate::log::patch::{PATCH_RUNS, Patch};
use crate::replica::partition::GivenUp;
use crate::replica::rows;
#[cfg(any(test, feature = "testing"))]
use crate::sim::old_bugs::OldBug;
use crate::types::BrokerId;
use crate::types::blocking::may_block;

impl Attempt<'_> {
    /// For a patch that has got all it can. Its records before `compacted_end` may have had tombstones among them.
    pub(super) async fn note_lost_tombstones(&self, patch: &Patch, compacted_end: i64) -> Result<(), LogError> {
        let dirty_from = self.partition.log().clean_end()?.max(patch.offsets.start);
        if compacted_end > dirty_from {
            self.plan_comparison(compacted_end).await?;
        }
        Ok(())
    }

    /// Notes that the log may have deleted values below this offset.
    pub(super) async fn plan_comparison(&self, end_offset: i64) -> Result<(), LogError> {
        #[cfg(any(test, feature = "testing"))]
        if OldBug::DeletedValuesStay.is_back() || OldBug::PurgedCommitMarker.is_back() {
            return Ok(());
        }
        if self.others.is_empty() || self.partition.is_tiered() {
            return Ok(());
        }

        let end_offset = self.partition.damage().lacks_tombstones_below.max(Some(end_offset));
        self.store_rows(vec![rows::row(rows::LACKS_TOMBSTONES, end_offset), rows::row(rows::COMPARED_ONCE, None)])
            .await?;
        self.partition.set_lacks_tombstones_below(end_offset);
        Ok(())
    }

    /// As [`Self::plan_comparison`], for deleted values that readers have had anyway.
    pub(super) async fn plan_comparison_beside_readers(&self, end_offset: i64) -> Result<(), LogError> {
        let readers_wait = self.partition.awaits_comparison();
        self.plan_comparison(end_offset).await?;
        if !readers_wait && self.partition.awaits_comparison() {
            self.end_wait_of_readers().await?;
        }
        Ok(())
    }

    async fn end_wait_of_readers(&self) -> Result<(), LogError> {
        self.store_rows(vec![rows::row(rows::COMPARED_ONCE, Some(1))]).await?;
        self.partition.stop_awaiting_comparison();
        Ok(())
    }

    /// Any replica may be the one that has removed the tombstone. Those that cannot answer now are asked again later.
    pub(super) async fn drop_deleted_values(&mut self) -> Result<(), LogError> {
        let damage = self.partition.damage();
        let Some(end_offset) = damage.lacks_tombstones_below else { return Ok(()) };
        if !damage.awaited.is_empty() || !damage.lost.is_empty() {
            return Ok(());
        }

        let end_offset = end_offset.min(self.partition.log().end_offset());
        for source in self.others.clone() {
            if !self.has_same_history(source) {
                continue;
            }
            // It may have become sound since an earlier comparison.
            let ends_wait = self.partition.awaits_comparison() && self.is_sound(source).await;
            let is_due = ends_wait || !damage.compacted_like.contains(&source);
            if is_due && self.compact_like(source, end_offset).await? {
                self.partition.note_compacted_like(source);
                // It may have lost a tombstone meanwhile.
                if ends_wait && self.is_sound(source).await {
                    self.end_wait_of_readers().await?;
                }
            }
        }

        if self.uncompared_replicas().is_empty() {
            if self.partition.awaits_comparison() {
                warn!(topic = %self.partition.topic(), partition = self.partition.id().partition, end_offset, "no undamaged replica could confirm this mended log. If a replica was restored from a backup, deleted keys below this offset may be back; delete them again");
            }
            self.store_rows(vec![rows::row(rows::LACKS_TOMBSTONES, None), rows::row(rows::COMPARED_ONCE, None)])
                .await?;
            self.partition.set_lacks_tombstones_below(None);
            info!(topic = %self.partition.topic(), partition = self.partition.id().partition, end_offset, "the mended log is compacted as far as the other replicas");
        } else if self.partition.awaits_comparison() {
            if !self.may_get_comparison(end_offset).await {
                self.partition.stop_awaiting_comparison();
            } else if self.leads() && self.partition.note_waiting_readers() {
                warn!(topic = %self.partition.topic(), partition = self.partition.id().partition, end_offset, replicas = ?self.uncompared_replicas(), "this mended log may have deleted keys, so readers wait until another replica answers. Bring one back, or run `ottla cluster unregister --force` for brokers that are gone for good");
            }
        }
        Ok(())
    }

    pub(super) async fn is_sound(&mut self, source: BrokerId) -> bool {
        // Every log is compacted up to offset 0.
        self.connections.is_clean(source, 0).await
    }

    fn uncompared_replicas(&self) -> Vec<BrokerId> {
        let compared = self.partition.damage().compacted_like;
        self.others.iter().copied().filter(|id| !compared.contains(id)).collect()
    }

    /// False if all uncompared replicas lack these offsets. They may be waiting to copy them from here.
    async fn may_get_comparison(&mut self, end_offset: i64) -> bool {
        if !self.replicator.cluster.image().verifies_drops() {
            return false;
        }

        for source in self.uncompared_replicas() {
            let Some(data) = self.fetch(source, end_offset - 1, -1).await else { return true };
            let is_short = match ResponseError::try_from_code(data.error_code) {
                None => data.high_watermark < end_offset,
                Some(error) => error == ResponseError::OffsetOutOfRange,
            };
            if !is_short {
                return true;
            }
        }
        false
    }

    /// After a rewind, a replica may have removed values in favour of records that the partition has lost.
    fn has_same_history(&self, source: BrokerId) -> bool {
        let image = self.replicator.cluster.image();
        let is_in_sync = |id: BrokerId| self.state.isr.contains(&id);
        let are_in_sync =
            is_in_sync(source) && (self.follows_leader || is_in_sync(self.replicator.replicas.broker_id()));

        // Until the upgrade is finalised, no rewind is noted, and a replica may not know of its holes.
        image.verifies_drops() && (are_in_sync || image.last_lost_tail(&self.partition.id()).is_none())
    }

    /// Returns false if it has not got to the end.
    async fn compact_like(&mut self, source: BrokerId, end_offset: i64) -> Result<bool, LogError> {
        let Some(holes) = self.holes_of(source).await else { return Ok(false) };
        let holes = if holes.is_some() { holes } else { self.unnoted_holes_of(source)? };
        let (source_holes, needs_decision) = self.offsets_to_keep(holes, source);
        self.compare(source, 0..end_offset, source_holes, needs_decision).await
    }

    /// Takes the tombstones that only the source still has, and keeps all batches that it lacks.
    pub(super) async fn take_tombstones(&mut self, source: BrokerId, offsets: Range<i64>) -> Result<bool, LogError> {
        Ok(self.has_same_history(source) && self.compare(source, offsets, 0..i64::MAX, false).await?)
    }

    /// The last two arguments come from [`Self::offsets_to_keep`]. Returns false if it has not got to the end.
    async fn compare(
        &mut self,
        source: BrokerId,
        offsets: Range<i64>,
        source_holes: Range<i64>,
        needs_decision: bool,
    ) -> Result<bool, LogError> {
        let log = self.partition.log();
        let (mut offset, end_offset) = (offsets.start.max(log.start_offset()), offsets.end);
        while offset < end_offset {
            let mut patch = log.begin_patch(offset..end_offset, PATCH_RUNS).await?;
            if let Some(error) = &patch.damage {
                self.partition.read_failed(error);
                return Ok(false);
            }

            patch.source_holes = source_holes.clone();
            let patch_end = patch.offsets.end.min(end_offset);
            while offset < patch_end {
                let Some(mut data) = self.fetch_from_whole_log(source, offset..end_offset).await else {
                    return Ok(false);
                };
                let records = data.records.take().unwrap_or_default();
                let Some(next) = patch.compact_like(log, &records, offset..patch_end)? else { return Ok(false) };
                offset = next;

                #[cfg(any(test, feature = "testing"))]
                if OldBug::ComparedOnlyValues.is_back() {
                    continue;
                }
                patch.open_at_source = open_in(&data);
                if !patch.add_tombstones(log, &records, &aborted_in(&data))? {
                    return Ok(false);
                }
            }

            if needs_decision && patch.has_kept_in_holes() {
                if self.partition.note_declined() {
                    error!(topic = %self.partition.topic(), partition = self.partition.id().partition, offsets = ?source_holes, source, "only this replica has records that a repair has given up, but it has lost tombstones, so deleted keys may be among them. Set ottla.outdated.replica.policy for the topic or for all brokers: copy gives them to the others, and ignore drops them");
                }
                return Ok(false);
            }
            if patch.is_mending() {
                self.note_missing_markers(patch.offsets.clone()).await?;
            }
            if !patch.apply(log).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// A replica that has copied this log's holes while it ran 0.2.0 has no note of them. So once some replica has
    /// filled the holes here, each other one is assumed to have them still.
    fn unnoted_holes_of(&self, source: BrokerId) -> Result<Option<GivenUp>, LogError> {
        let Some(own) = self.partition.given_up() else { return Ok(None) };
        let place = self.partition.log().place();
        let filled_by = may_block(|| rows::read(&*place.store, place.local_id))?.filled_by();
        if filled_by.is_empty() || filled_by.contains(&source) {
            return Ok(None);
        }

        let mut asked = &own.asked - &filled_by;
        asked.insert(self.replicator.replicas.broker_id());
        Ok(Some(GivenUp { asked, ..own }))
    }

    /// Where this log may have the records that the source has given up, and whether a person must decide about them.
    /// That is so if this log has lost tombstones itself: nothing tells its deleted values from the last copies.
    fn offsets_to_keep(&self, holes: Option<GivenUp>, source: BrokerId) -> (Range<i64>, bool) {
        let Some(holes) = holes else { return (0..0, false) };
        let in_progress = self.partition.damage().newcomers_in_progress;
        if !holes.asked.contains(&self.replicator.replicas.broker_id()) {
            let has_lost_tombstones = self.partition.awaits_comparison() && in_progress.is_empty();
            return match OutdatedReplicaPolicy::of(&self.partition.config()) {
                _ if !has_lost_tombstones => (holes.offsets, false),
                OutdatedReplicaPolicy::Wait => (holes.offsets, true),
                OutdatedReplicaPolicy::Copy => (holes.offsets, false),
                OutdatedReplicaPolicy::Ignore => (0..0, false),
            };
        }

        // The source may not have asked the replicas yet that have filled the holes here.
        let asked_here = self.partition.given_up().map(|own| own.asked).unwrap_or_default();
        let mut origins = asked_here.into_iter().chain(in_progress);
        let has_more = origins.any(|origin| origin != source && !holes.asked.contains(&origin));
        (if has_more { holes.offsets } else { 0..0 }, false)
    }

    /// `None` if the replica is silent, or may lack records for another reason than compaction.
    async fn fetch_from_whole_log(&mut self, source: BrokerId, offsets: Range<i64>) -> Option<PartitionData> {
        let wanted = FetchPartition::default()
            .with_current_leader_epoch(self.state.leader_epoch)
            .with_fetch_offset(offsets.start)
            .with_partition_max_bytes(WHOLE_LOG_ONLY);
        let data = self.connections.fetch(source, wanted).await?;

        // Above its high watermark, a deposed leader has other records. And a value stays here until this log has the
        // record that replaced it, which an unclean election could still lose.
        let fits = (offsets.end..=self.partition.log().end_offset()).contains(&data.high_watermark);
        #[cfg(any(test, feature = "testing"))]
        let fits = fits || OldBug::DroppedBeforeSuccessor.is_back();

        (data.error_code == 0 && fits).then_some(data)
    }
}
