//! A stray stays if it may have records that its partition has given up (`replica/holes.rs`).
//!
//! A replica that has started over from the bucket does not know the holes in it. So only the objects can show those.

use std::iter::once;
use std::ops::Range;
use tracing::debug;

use super::{Found, Partition, ReplicaManager};
use crate::client::calls::CallError;
use crate::cluster::metadata::image::MetadataImage;
use crate::log::compaction::was_compacted;
use crate::replica::holes::AskHoles;
use crate::replica::rows::{UNARCHIVED, row};
use crate::replica::truncated::has_records_in;
use crate::store::{LogStore, PartitionRow, ReadRequest, StoreError};
use crate::types::limits::RUN_TARGET_BYTES;

impl ReplicaManager {
    /// For a replica that the image has just taken from this broker: whether it must pass [`Self::fills_no_hole`].
    pub(in crate::replica::manager) fn must_ask_for_holes(&self, image: &MetadataImage, partition: &Partition) -> bool {
        self.brokers.get().is_some() && image.partition(&partition.id()).is_some() && partition.may_fill_holes()
    }

    /// Whether the stray is known to have records that the bucket lacks. That holds until all its offsets are deleted:
    /// the search ends at the first such record, and no object shows the others once the partition has left the bucket.
    pub(super) fn has_unarchived_records(&self, image: &MetadataImage, found: &Found) -> bool {
        let PartitionRow { id, log_end_offset, .. } = &found.row;
        let are_deleted = image.partition(id).is_none()
            || image.archive(id).is_some_and(|archive| archive.start_offset >= *log_end_offset);
        self.change_checks(id, |checks| checks.has_unarchived &= !are_deleted);

        let has_some = self.checks(id).is_some_and(|checks| checks.has_unarchived);
        if has_some {
            self.report_given_up(image, id);
        }
        has_some
    }

    /// Whether the stray may have records from `from_offset` on in these gaps of an object.
    pub(super) async fn may_fill_gaps(
        &self,
        image: &MetadataImage,
        found: &Found,
        gaps: &[Range<i64>],
        from_offset: i64,
    ) -> bool {
        let id = found.row.id;
        let config = image.topic_name(&id.topic_id).map(|topic| (self.options.resolve_config)(image, topic));
        if config.is_none_or(|config| config.cleanup_compact || config.was_compacted) {
            return false;
        }

        for gap in gaps {
            match self.has_records(found, gap.start.max(from_offset)..gap.end.min(found.row.log_end_offset)).await {
                Ok(false) => {}
                Ok(true) => {
                    self.change_checks(&id, |checks| checks.has_unarchived = true);
                    let mark = row(UNARCHIVED, Some(1));
                    self.store_marks(found, vec![mark], "cannot note that the bucket lacks a former replica's records");
                    self.report_given_up(image, &id);
                    return true;
                }
                Err(error) => {
                    debug!(partition = %id, %error, "a former replica stays until it can be read");
                    return true;
                }
            }
        }
        false
    }

    /// Leaves out damaged runs, and logs that were compacted: another replica's compaction may have removed their values.
    async fn has_records(&self, found: &Found, mut offsets: Range<i64>) -> Result<bool, StoreError> {
        // A move may have taken it to another log directory since it was set aside.
        let place = found.suspended.as_ref().map(|partition| partition.log().place());
        let (store, local_id): (&dyn LogStore, _) = match &place {
            Some(place) => (&*place.store, place.local_id),
            None => (&**self.options.stores.get(found.store).ok_or(StoreError::Closed)?, found.row.local_id),
        };

        if !offsets.is_empty() && was_compacted(store, local_id)? {
            return Ok(false);
        }

        while !offsets.is_empty() {
            let (from_offset, end_offset) = (offsets.start, offsets.end);
            let request =
                ReadRequest { local_id, from_offset, end_offset, max_bytes: RUN_TARGET_BYTES, most_bytes: usize::MAX };
            let runs = match store.read_once(request).await {
                Err(StoreError::BrokenRun { run, .. }) => {
                    offsets.start = run.last_offset + 1;
                    continue;
                }
                read => read?,
            };
            if runs.iter().flat_map(|run| &run.pieces).any(|piece| has_records_in(piece, &offsets)) {
                return Ok(true);
            }
            offsets.start = runs.last().map_or(end_offset, |run| run.info.last_offset + 1);
        }
        Ok(false)
    }

    /// While this broker was away, a repair may have given up records that the stray has.
    pub(super) async fn fills_no_hole(&self, image: &MetadataImage, found: &Found) -> bool {
        let PartitionRow { id, log_start_offset, log_end_offset, .. } = found.row;
        let (Some(brokers), Some(state)) = (self.brokers.get(), image.partition(&id)) else { return true };
        let offsets = log_start_offset..log_end_offset;

        // Each replica takes returned records for itself, so a follower may still lack what its leader has got.
        let followers = state.replicas.iter().copied().filter(|replica| *replica != state.leader);
        for replica in once(state.leader).chain(followers.filter(|replica| image.expects_broker(*replica))) {
            if !brokers.cluster.image().is_active(replica) {
                return false;
            }
            let holes = match brokers.call(replica, &AskHoles { id }).await {
                Ok(holes) => holes,
                // An older version cannot say it.
                Err(CallError::Unknown) => None,
                Err(error) => {
                    debug!(partition = %id, replica, %error, "a former replica stays until the others answer");
                    return false;
                }
            };

            match holes.filter(|holes| holes.overlaps(&offsets)) {
                None if replica == state.leader => break,
                Some(holes) if holes.may_be_filled_by(self.options.broker_id, &offsets) => {
                    self.change_checks(&id, |checks| checks.is_leader_damaged = true);
                    self.report_given_up(image, &id);
                    return false;
                }
                _ => {}
            }
        }
        true
    }
}
