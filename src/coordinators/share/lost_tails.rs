//! Moves a share group back when its partition has lost its tail (`cluster/metadata/lost_tails.rs`). The new records would
//! count as acknowledged, because they have the offsets of the lost ones.
//!
//! The partition's leader does that before it gives out a record. The coordinator does it in the background, so that an
//! idle group shows its lag, and is right after a rollback to Kafka.

use kafka_protocol::ResponseError;
use tokio::sync::Mutex;
use tracing::warn;

use super::SharePartitionId;
use super::persister::Persister;
use super::state::StateBatch;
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
    let Some(start_offset) = corrected_start(state.start_offset, &state.batches, resumed_at) else { return Ok(()) };

    // Another member's request may have done it meanwhile, and its acknowledgements must stay.
    let _turn = turn.lock().await;
    let now = states.progress(vec![id.clone()]).await.pop().transpose()?;
    if now.is_none_or(|now| now.leader_epoch != progress.leader_epoch) {
        return Ok(());
    }

    states.move_back(id.clone(), &state, start_offset).await?;
    log_correction(id, start_offset);
    Ok(())
}

pub(super) fn log_correction(id: &SharePartitionId, start_offset: i64) {
    warn!(share_partition = %id, start_offset, "the partition has lost records that this share group had read. It goes back, so that it skips no new ones");
}

/// `None` if the group has not come beyond `resumed_at`. A write cannot take an acknowledgement back, so all records from
/// the first unfinished one on are delivered again.
pub(super) fn corrected_start(start_offset: i64, batches: &[StateBatch], resumed_at: i64) -> Option<i64> {
    if start_offset <= resumed_at && batches.iter().all(|batch| batch.last_offset < resumed_at) {
        return None;
    }

    // The stored start is from before the last acknowledgements.
    let mut first_unfinished = start_offset;
    for batch in batches {
        if batch.first_offset == first_unfinished && batch.fate.is_final() {
            first_unfinished = batch.last_offset + 1;
        }
    }
    Some(first_unfinished.min(resumed_at))
}
