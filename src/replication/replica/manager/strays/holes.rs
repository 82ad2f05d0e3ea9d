//! A stray stays if it may have records that its partition has given up (`replica/holes.rs`).

use std::iter::once;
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
