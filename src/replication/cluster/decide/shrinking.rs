//! Completes reassignments that add no replica.
//!
//! A new replica proves that the records can be read. Without one, the replicas that stay may have damage that nobody
//! has read, or records that are not synced. So one of them verifies its copy first (`replica/handover.rs`).

use kafka_protocol::ResponseError;

use super::brokers::check_epoch;
use super::{ApiError, Decision, archives, moves};
use crate::cluster::metadata::change::{Election, PartitionChange};
use crate::cluster::metadata::image::MetadataImage;
use crate::types::{BrokerId, TopicIdPartition};

/// The broker that must verify its copy, if the partition's reassignment waits for nothing else.
pub fn verifier(image: &MetadataImage, id: &TopicIdPartition) -> Option<BrokerId> {
    let state = image.partition(id).filter(|state| state.is_shrinking() && image.verifies_drops())?;
    let staying = || state.replicas.iter().copied().filter(|broker| !state.removing().contains(broker));

    let is_ready = match image.balancer_move(id).and_then(|running| running.from) {
        Some(from) => moves::may_drop(image, state, from),
        None => staying().all(|broker| state.isr.contains(&broker)),
    };
    staying().find(|broker| is_ready && state.isr.contains(broker) && image.is_active(*broker))
}

/// New replicas skip the archive. If the topic deletes that, they count as old ones once they are in sync. So the
/// reassignment waits until one has brought back what the removed disks have.
pub(super) fn await_backfill(image: &MetadataImage, id: &TopicIdPartition, change: &mut PartitionChange<'_>) {
    let PartitionChange { isr, adding, removing, .. } = change;
    let have_joined = adding.iter().all(|new| isr.contains(new) || removing.contains(new));
    let may_come_back = |old: &BrokerId| !adding.contains(old) && image.broker(*old).is_some();
    let removes_copy = removing.iter().any(|old| isr.contains(old) || may_come_back(old));

    if have_joined && removes_copy && image.verifies_drops() && archives::is_deleted_on_disable(image, id) {
        adding.retain(|new| removing.contains(new));
    }
}

/// `broker` has verified its copy in this partition epoch.
pub fn complete(
    image: &MetadataImage,
    broker: BrokerId,
    broker_epoch: i64,
    id: TopicIdPartition,
    partition_epoch: i32,
) -> Decision<Result<(), ApiError>> {
    if let Err(error) = check_epoch(image, broker, broker_epoch) {
        return Decision::unchanged(Err(error));
    }
    let unchanged = image.partition(&id).filter(|state| state.partition_epoch == partition_epoch);
    let Some(state) = unchanged.filter(|_| verifier(image, &id) == Some(broker)) else {
        return Decision::unchanged(Err(ApiError::new(
            ResponseError::InvalidUpdateVersion,
            "the partition has changed",
        )));
    };

    let changed = moves::finish(image, id, moves::without(state, state.removing()), Election::Online);
    let mut records = Vec::from_iter(changed);
    records.extend(super::raised_minimums::follow_reassignments(image, &records));
    Decision { records, reply: Ok(()) }
}
