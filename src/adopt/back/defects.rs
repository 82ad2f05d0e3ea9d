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
use crate::types::share_partition::SharePartitionId;
use crate::types::{BrokerId, TopicIdPartition};

pub(super) fn find(
    stores: &[Arc<dyn RecordStore>],
    image: &MetadataImage,
    own_id: BrokerId,
) -> Result<Vec<String>, RecordsError> {
    let mut obstacles = Vec::new();

    let unsettled = records::unsettled(stores, image, own_id)?;
    let unmended = some_of(unsettled.unmended.iter().map(|id| name(id, Some(image))));
    if !unmended.is_empty() {
        obstacles.push(format!(
            "this node lacks records of {unmended} that other replicas or the bucket may have. Run all nodes with Ottla until it has copied them"
        ));
    }

    let doubtful = some_of(unsettled.with_doubtful_transaction.iter().map(|id| name(id, Some(image))));
    if !doubtful.is_empty() {
        obstacles.push(format!(
            "a transaction is open in {doubtful} after a loss of records, and Kafka could give it the wrong outcome. Stop the transactional producers, and run all nodes with Ottla until `ottla transactions describe-producers` shows no open one there. If a person must decide, the leader's log says so"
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
