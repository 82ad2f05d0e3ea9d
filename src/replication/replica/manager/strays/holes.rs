//! A stray stays if it may have records that its partition has given up (`replica/holes.rs`).

use tracing::debug;

use super::{Found, Partition, ReplicaManager};
use crate::client::calls::CallError;
use crate::cluster::metadata::image::MetadataImage;
use crate::replica::holes::AskHoles;
use crate::store::PartitionRow;

impl ReplicaManager {
    /// For a replica that the image has just taken from this broker: whether it must pass [`Self::fills_no_hole`].
    pub(in crate::replica::manager) fn must_ask_for_holes(&self, image: &MetadataImage, partition: &Partition) -> bool {
        self.brokers.get().is_some() && image.partition(&partition.id()).is_some() && partition.may_fill_holes()
    }

    /// While this broker was away, a repair may have given up records that the stray has.
    pub(super) async fn fills_no_hole(&self, image: &MetadataImage, found: &Found) -> bool {
        let PartitionRow { id, log_start_offset, log_end_offset, .. } = found.row;
        let (Some(brokers), Some(state)) = (self.brokers.get(), image.partition(&id)) else { return true };
        if !brokers.cluster.image().is_active(state.leader) {
            return false;
        }

        let holes = match brokers.call(state.leader, &AskHoles { id }).await {
            Ok(holes) => holes,
            // An older version cannot say it.
            Err(CallError::Unknown) => None,
            Err(error) => {
                debug!(partition = %id, %error, "a former replica stays until the leader answers");
                return false;
            }
        };
        let offsets = log_start_offset..log_end_offset;
        let fills_hole = holes.is_some_and(|holes| holes.may_be_filled_by(self.options.broker_id, &offsets));
        if fills_hole {
            self.change_checks(&id, |checks| checks.is_leader_damaged = true);
            self.report_given_up(image, &id);
        }
        !fills_hole
    }
}
