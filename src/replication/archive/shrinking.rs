//! After a reassignment that only removes replicas, the remaining ones may have only the tail. So it is refused if the
//! bucket lacks objects. Damage in them shows later, when a replica verifies its copy (`replica/handover.rs`).

use kafka_protocol::ResponseError;
use std::sync::Arc;

use crate::cluster::controller::drops::DropCheck;
use crate::cluster::decide::reassignments::Reassignment;
use crate::cluster::{ApiError, Cluster, MetadataImage};
use crate::replica::ReplicaManager;
use crate::replica::archiving::Archiving;
use crate::types::TopicIdPartition;

/// Refuses the reassignment if it could delete the last copy of some records, and starts their repair.
pub async fn check_shrinking(
    archiving: &Archiving,
    image: &MetadataImage,
    wish: &Reassignment,
) -> Result<(), ApiError> {
    let (Some(topic_id), Some(target)) = (image.topic_id(&wish.topic), &wish.replicas) else { return Ok(()) };
    let id = TopicIdPartition { topic_id, partition: wish.partition };
    let (Some(state), Some(archive)) = (image.partition(&id), image.archive(&id)) else { return Ok(()) };

    let adds_none = target.iter().all(|broker| state.replicas.contains(broker));
    let removes_running = state.replicas.iter().any(|broker| !target.contains(broker) && image.is_active(*broker));
    let Some(chain) = archive.tiered().filter(|_| adds_none && removes_running) else { return Ok(()) };

    let inventory = async { archiving.bucket()?.inventory(id, Some(chain.newest), archive.start_offset).await };
    let cause = match inventory.await {
        Ok(inventory) => {
            let lost = inventory.uncovered(archive.start_offset..chain.end_offset());
            let Some(first) = lost.first() else { return Ok(()) };
            archiving.report_lost(id, first.start);
            format!("the bucket lacks offsets {} to {}", first.start, first.end - 1)
        }
        Err(error) => error.to_string(),
    };

    Err(ApiError::new(
        ResponseError::InvalidReplicaAssignment,
        format!(
            "A replica that would be removed may have the last copy of some records: {cause}. Try again when `ottla \
             bucket check` passes. To remove the replica anyway, stop its broker first."
        ),
    ))
}

/// The same check for the balancer.
pub fn drop_check(replicas: Arc<ReplicaManager>, cluster: Arc<Cluster>) -> DropCheck {
    Box::new(move |wish| {
        let replicas = Arc::clone(&replicas);
        let image = cluster.image();
        Box::pin(async move { check_shrinking(replicas.archiving(), &image, &wish).await })
    })
}
