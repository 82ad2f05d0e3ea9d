//! Moves the positions of groups back that are ahead of a lost tail (`cluster/metadata/lost_tails.rs`).
//!
//! Ottla's coordinators may have stopped before they did that. Kafka knows nothing of the loss, so these groups would
//! skip the records that have taken the lost offsets. Each function returns whether it has changed something.

use crate::cluster::MetadataImage;
use crate::group::records::CommittedOffset;
use crate::share::records::Loaded;
use crate::share::state::UNKNOWN;
use crate::types::share_partition::SharePartitionId;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// No leader can be asked here. So this goes by the listed losses, even if a full list has dropped some.
fn resumption_after(image: &MetadataImage, id: TopicIdPartition, leader_epoch: LeaderEpoch) -> Option<i64> {
    image.lowest_resumption(&id, leader_epoch.saturating_add(1)..=LeaderEpoch::MAX)
}

pub(super) fn correct_offset(image: &MetadataImage, topic: &str, partition: i32, value: &mut CommittedOffset) -> bool {
    let Some(topic_id) = image.topic_id(topic) else { return false };
    let resumed_at = resumption_after(image, TopicIdPartition { topic_id, partition }, value.known_epoch());
    let Some(offset) = resumed_at.filter(|offset| *offset < value.offset) else { return false };

    value.offset = offset;
    true
}

pub(super) fn correct_share_state(image: &MetadataImage, id: &SharePartitionId, value: &mut Loaded) -> bool {
    let (leader_epoch, start_offset, complete, batches) = match value {
        Loaded::Snapshot(one) => (one.leader_epoch, &mut one.start_offset, &mut one.complete, &mut one.batches),
        Loaded::Update(one) => (one.leader_epoch, &mut one.start_offset, &mut one.complete, &mut one.batches),
        Loaded::Removed => return false,
    };
    let partition = TopicIdPartition { topic_id: id.topic_id, partition: id.partition };
    let Some(resumed_at) = resumption_after(image, partition, leader_epoch) else { return false };
    if *start_offset <= resumed_at && batches.iter().all(|batch| batch.last_offset < resumed_at) {
        return false;
    }

    *start_offset = resumed_at.min(*start_offset);
    *complete = UNKNOWN;
    batches.retain(|batch| batch.first_offset < resumed_at);
    batches.iter_mut().for_each(|batch| batch.last_offset = batch.last_offset.min(resumed_at - 1));
    true
}
