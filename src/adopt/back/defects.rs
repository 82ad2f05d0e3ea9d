//! The obstacles that only a node's stores show.
//!
//! The check of a running node must list them too: people add `--force` for what it has listed, and that passes all.

use std::sync::Arc;

use super::name;
use crate::cluster::MetadataImage;
use crate::group::shard::LOSS_MARK_PREFIX;
use crate::records::{self, RecordsError};
use crate::some_of;
use crate::store::RecordStore;
use crate::types::TopicIdPartition;
use crate::types::share_partition::SharePartitionId;

pub(super) fn find(stores: &[Arc<dyn RecordStore>], image: &MetadataImage) -> Result<Vec<String>, RecordsError> {
    let mut obstacles = Vec::new();

    let has_other_replicas = |id: &TopicIdPartition| image.partition(id).is_some_and(|one| one.replicas.len() > 1);
    let unmended = records::unmended(stores)?.into_iter().filter(has_other_replicas);
    let unmended = some_of(unmended.map(|id| name(&id, Some(image))));
    if !unmended.is_empty() {
        obstacles.push(format!(
            "this node lacks records of {unmended} that other replicas may have. Run all nodes with Ottla until it has copied them"
        ));
    }

    let describe = |SharePartitionId { group_id, topic_id, partition }| {
        format!("{group_id} in {}", name(&TopicIdPartition { topic_id, partition }, Some(image)))
    };
    let unlisted = some_of(records::unlisted_positions(stores, image)?.into_iter().map(describe));
    if !unlisted.is_empty() {
        obstacles.push(format!(
            "Kafka would reset the positions of share groups that have lost their list of partitions: {unlisted}. Run all nodes with Ottla until a member of each group has read from these topics. That restores the list"
        ));
    }

    // An obstacle and not an error, so that `--force` passes it.
    let lost = records::lost_offsets(stores, image).unwrap_or_else(|error| {
        obstacles.push(format!(
            "the groups' offsets cannot be read: {error}. Put an intact file there, or run `ottla store repair`"
        ));
        Vec::new()
    });
    let lost = some_of(lost.into_iter().map(|id| name(&id, Some(image))));
    if !lost.is_empty() {
        obstacles.push(format!(
            "groups may have lost their offsets in {lost}, and could skip records under Kafka. Run Ottla until each group has committed again, and then delete the groups {LOSS_MARK_PREFIX}*"
        ));
    }
    Ok(obstacles)
}
