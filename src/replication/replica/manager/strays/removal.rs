//! Which strays of this broker may be a last copy. Its removal waits for them (`cluster/decide/strays.rs`).

use super::{Found, ReplicaManager, accounts_for, is_offline};
use crate::cluster::decide::strays::{Doubt, awaits_checks};
use crate::cluster::metadata::image::MetadataImage;
use crate::store::PartitionRow;
use crate::types::TopicIdPartition;

impl ReplicaManager {
    /// The strays that may be the last copy of their records. Blocks.
    pub fn doubted_strays(&self, image: &MetadataImage) -> Vec<(TopicIdPartition, Doubt)> {
        self.strays().iter().filter_map(|found| Some((found.row.id, self.doubt(image, found)?))).collect()
    }

    fn strays(&self) -> Vec<Found> {
        self.found.read().values().filter(|found| found.stray.is_some()).cloned().collect()
    }

    fn doubt(&self, image: &MetadataImage, found: &Found) -> Option<Doubt> {
        let PartitionRow { id, log_start_offset, log_end_offset, .. } = found.row;
        let stray = found.stray?;
        if log_start_offset == log_end_offset || image.was_deleted(&id.topic_id) {
            return None;
        }

        match stray.has_other_copy {
            _ if !accounts_for(image, &id) => Some(Doubt::Forgotten),
            _ if is_offline(image, &id) => Some(Doubt::NoLeader),
            // No check compares its records with the leader's.
            _ if stray.may_be_newer || self.has_missed_rewind(image, found) => Some(Doubt::MissedRewind),
            Some(true) => None,
            _ if stray.checks.has_last_copy => Some(Doubt::LostObject),
            _ if stray.checks.is_leader_damaged => Some(Doubt::DamagedLeader),
            Some(false) => Some(Doubt::Unanswered),
            None => Some(Doubt::Unchecked),
        }
    }

    /// A removal does not wait for the delay of a stray, only for its checks. These count while the controller waits.
    pub(super) async fn check_for_removal(&self, image: &MetadataImage, is_checked: impl Fn(&Found) -> bool) {
        if !awaits_checks(image, self.options.broker_id) {
            let mut all = self.found.write();
            all.values_mut().filter_map(|found| found.stray.as_mut()).for_each(|stray| stray.has_other_copy = None);
            return;
        }

        for found in self.strays().iter().filter(|found| !is_checked(found)) {
            let can_pass = matches!(
                self.doubt(image, found),
                Some(Doubt::Unchecked | Doubt::Unanswered | Doubt::LostObject | Doubt::DamagedLeader)
            );
            if can_pass && !self.may_get_back(image, &found.row.id) {
                self.check(image, found).await;
            }
        }
    }
}
