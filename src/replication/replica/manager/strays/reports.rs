//! Tells people of strays that may have the last copy of records of an existing topic.

use tracing::error;

use super::super::ReplicaManager;
use crate::cluster::decide::plan::obstacles::name_partitions;
use crate::cluster::metadata::image::MetadataImage;
use crate::types::TopicIdPartition;

fn topic_of<'a>(image: &'a MetadataImage, id: &TopicIdPartition) -> &'a str {
    image.topic_name(&id.topic_id).map_or("", |name| &**name)
}

impl ReplicaManager {
    fn is_first_report(&self, id: &TopicIdPartition) -> bool {
        self.change_stray(id, |stray| std::mem::replace(&mut stray.is_reported, true)) == Some(false)
    }

    /// Nothing proves that the metadata have seen these replicas leave, so only a person deletes them.
    pub(super) fn report_unassigned(image: &MetadataImage, ids: &[TopicIdPartition]) {
        if !ids.is_empty() {
            error!(
                "this broker has records of {} that the metadata give to other brokers. They are kept. If such a partition lacks records, add this broker to it with `ottla reassign-partitions`. Otherwise stop the broker: `ottla store strays` lists them, and `ottla store strays --remove --topic-id ID --partition N` removes one",
                name_partitions(image, ids)
            );
        }
    }

    pub(super) fn report_damaged_leader(&self, image: &MetadataImage, id: &TopicIdPartition) {
        if self.is_first_report(id) {
            error!(
                topic = topic_of(image, id),
                partition = id.partition,
                "the leader has damaged or evicted records that a former replica on this broker may still have, so that replica stays. Add this broker to the partition with `ottla reassign-partitions`: the leader then copies them. Or give them up with `ottla store repair` on the leader, and `ottla store strays --remove` here"
            );
        }
    }

    pub(super) fn report_given_up(&self, image: &MetadataImage, id: &TopicIdPartition) {
        if self.change_stray(id, |stray| std::mem::replace(&mut stray.is_hole_reported, true)) != Some(false) {
            return;
        }

        let is_unarchived = self.checks(id).is_some_and(|checks| checks.has_unarchived);
        if is_unarchived || image.archive(id).is_some_and(|archive| archive.tiered().is_some()) {
            // Returned records do not reach the bucket.
            error!(
                topic = topic_of(image, id),
                topic_id = %id.topic_id,
                partition = id.partition,
                "a repair has given up records that a former replica on this broker may still have, so that replica stays. The bucket has got the partition without them. Stop the broker, copy its log directory, and save them with `ottla store salvage`. Then delete the replica with `ottla store strays --remove --topic-id ID --partition N`"
            );
        } else {
            error!(
                topic = topic_of(image, id),
                topic_id = %id.topic_id,
                partition = id.partition,
                "a repair has given up records that a former replica on this broker may still have, so that replica stays. Add this broker to the partition with `ottla reassign-partitions`: the others then copy them. Or delete it with `ottla store strays --remove --topic-id ID --partition N`"
            );
        }
    }

    pub(super) fn report_lost_object(image: &MetadataImage, id: &TopicIdPartition, offset: i64) {
        error!(
            topic = topic_of(image, id),
            partition = id.partition,
            offset,
            "the bucket has lost records that a former replica on this broker still has, so that replica stays. Add this broker to the partition with `ottla reassign-partitions`: the leader then uploads them again"
        );
    }

    pub(super) fn report_missed_rewind(&self, image: &MetadataImage, id: &TopicIdPartition) {
        if !image.awaits_loss_offset(id) && self.is_first_report(id) {
            error!(
                topic = topic_of(image, id),
                topic_id = %id.topic_id,
                partition = id.partition,
                "a former replica on this broker may have records that its partition has lost in an unclean election, a restore or a power failure, so it stays. Add this broker to the partition with `ottla reassign-partitions`: it then saves them in truncated/. Or give them up with `ottla store strays --remove --topic-id ID --partition N`"
            );
        }
    }
}
