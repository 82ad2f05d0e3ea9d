//! Moves a share group back when its partition has lost its tail (`cluster/metadata/lost_tails.rs`). The new records would
//! count as acknowledged, because they have the offsets of the lost ones.

use kafka_protocol::ResponseError;
use tokio::sync::Mutex;
use tracing::warn;

use super::SharePartitionId;
use super::persister::{Persister, Stored};
use crate::cluster::MetadataImage;
use crate::replica::Partition;

/// For the partition's leader, before it reads the state: that overwrites the epoch of the leader before.
pub(super) async fn correct(
    states: &Persister,
    turn: &Mutex<()>,
    image: &MetadataImage,
    id: &SharePartitionId,
    partition: &Partition,
) -> Result<(), ResponseError> {
    if image.last_lost_tail(&partition.id()).is_none() {
        return Ok(());
    }
    let Some(progress) = states.progress(vec![id.clone()]).await.pop().transpose()? else { return Ok(()) };
    let Some(epoch) = image.last_epoch_before_loss(&partition.id(), progress.leader_epoch) else { return Ok(()) };

    let end = partition.epoch_end_for_consumer(image, epoch).map_err(|_| ResponseError::KafkaStorageError)?;
    let Some((_, resumed_at)) = end else { return Ok(()) };
    let state = states.read(id.clone(), progress.leader_epoch).await?;
    if state.start_offset <= resumed_at && state.batches.iter().all(|batch| batch.last_offset < resumed_at) {
        return Ok(());
    }

    // Another member's request may have done it meanwhile, and its acknowledgements must stay.
    let _turn = turn.lock().await;
    let now = states.progress(vec![id.clone()]).await.pop().transpose()?;
    if now.is_none_or(|now| now.leader_epoch != progress.leader_epoch) {
        return Ok(());
    }

    // A write cannot take an acknowledgement back. So all records from the first unfinished one on are delivered again.
    let start_offset = first_unfinished(&state).min(resumed_at);
    states.initialize(vec![(id.clone(), (state.state_epoch, start_offset))]).await.pop().transpose()?;
    warn!(share_partition = %id, start_offset, "the partition has lost records that this share group had read. It goes back, so that it skips no new ones");
    Ok(())
}

/// The stored start is from before the last acknowledgements.
fn first_unfinished(state: &Stored) -> i64 {
    let mut offset = state.start_offset;
    for batch in &state.batches {
        if batch.first_offset == offset && batch.fate.is_final() {
            offset = batch.last_offset + 1;
        }
    }
    offset
}
