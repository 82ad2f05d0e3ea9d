//! The bucket as one more source of a patch.

use tracing::error;

use super::{Answer, STEP_BYTES};
use crate::bucket::Bucket;
use crate::bucket::inventory::unless_lost;
use crate::cluster::metadata::archive::Chain;
use crate::config::outdated_replica::OutdatedReplicaPolicy;
use crate::log::LogError;
use crate::log::patch::Patch;
use crate::replica::{Partition, ReplicaManager};

/// Adds what the archive has to the patch. `None` if it has none of these offsets.
pub(super) async fn copy(
    replicas: &ReplicaManager,
    partition: &Partition,
    patch: &mut Patch,
) -> Result<Option<Answer>, LogError> {
    #[cfg(any(test, feature = "testing"))]
    if crate::sim::old_bugs::OldBug::MendedWithoutBucket.is_back() {
        return Ok(None);
    }
    let chain = partition.archive().and_then(|archive| archive.chain);
    let Some(chain) = chain.filter(|chain| patch.offsets.start < chain.end_offset()) else { return Ok(None) };
    // Uploads were disabled, or an older version has compacted the log. The archive may have keys whose tombstones are gone.
    let is_outdated = chain.whole.is_some() && partition.log().purged_end()? > chain.end_offset();
    if is_outdated && !takes_any_values(partition) {
        return Ok(decline(partition, patch));
    }
    let Some(bucket) = replicas.bucket() else { return Ok(Some(Answer::Silent)) };

    let mut filled = patch.clone();
    let copied = copy_blocks(bucket, &chain, partition, &mut filled).await;
    if filled.added_bytes() > patch.added_bytes() && !takes_any_values(partition) {
        match has_purged_tombstones(bucket, &chain, partition, patch.offsets.start).await {
            Ok(true) => {}
            // Also with the policy `ignore`: the lost object may have had no tombstone, and may come back.
            Ok(false) => {
                if partition.note_declined() {
                    error!(topic = %partition.topic(), partition = partition.id().partition, offsets = ?patch.offsets, "the bucket has these records, but a later object is lost, so deleted keys could come back with them. Put it back, or take the records with ottla.outdated.replica.policy=copy");
                }
                return Ok(Some(Answer::Silent));
            }
            Err(LogError::Bucket(_)) => return Ok(Some(Answer::Silent)),
            Err(error) => return Err(error),
        }
    }
    *patch = filled;

    match copied {
        Err(LogError::Bucket(_)) => Ok(Some(Answer::Silent)),
        // Under a wrong URL, every object is missing.
        Ok(Answer::Partial) if !replicas.archiving().may_evict() => Ok(Some(Answer::Silent)),
        other => other.map(Some),
    }
}

/// A log that has begun to take values must go on, to get their tombstones.
fn takes_any_values(partition: &Partition) -> bool {
    partition.damage().follows_archive || OutdatedReplicaPolicy::of(&partition.config()) == OutdatedReplicaPolicy::Copy
}

/// The answer of an archive that lacks tombstones.
fn decline(partition: &Partition, patch: &Patch) -> Option<Answer> {
    if OutdatedReplicaPolicy::of(&partition.config()) == OutdatedReplicaPolicy::Ignore {
        return None;
    }

    if partition.note_declined() {
        error!(topic = %partition.topic(), partition = partition.id().partition, offsets = ?patch.offsets, "the bucket has these records, but deleted keys could come back with them. If no other replica has them, set ottla.outdated.replica.policy for the topic or for all brokers: copy takes them, and ignore lets `ottla store repair` give them up");
    }
    Some(Answer::Silent)
}

/// Whether the objects are intact that may have the last tombstones for the chain's values from this offset on.
async fn has_purged_tombstones(
    bucket: &Bucket,
    chain: &Chain,
    partition: &Partition,
    from_offset: i64,
) -> Result<bool, LogError> {
    let Some(whole) = chain.whole else { return Ok(true) };
    let mut offsets = from_offset.max(whole.clean_end).max(partition.start_offset())..partition.log().purged_end()?;
    // A known loss comes first. Otherwise each attempt would download the objects before it again.
    if let Some(suspect) = partition.suspects().into_iter().find(|offset| offsets.contains(offset))
        && let (_, false) = bucket.verify_at(partition.id(), &chain.newest, suspect).await?
    {
        return Ok(false);
    }

    while !offsets.is_empty() {
        let (next, is_intact) = bucket.verify_at(partition.id(), &chain.newest, offsets.start).await?;
        if !is_intact {
            partition.suspect(offsets.start);
            return Ok(false);
        }
        offsets.start = next;
    }
    Ok(true)
}

async fn copy_blocks(
    bucket: &Bucket,
    chain: &Chain,
    partition: &Partition,
    patch: &mut Patch,
) -> Result<Answer, LogError> {
    let id = partition.id();
    let mut is_whole = true;
    let mut offset = patch.offsets.start.max(partition.start_offset());
    while offset < patch.offsets.end.min(chain.end_offset()) {
        let Some(segment) = unless_lost(bucket.find(id, &chain.newest, offset, |_| true).await)?.flatten() else {
            partition.suspect(offset);
            return Ok(Answer::Partial);
        };
        let footer = unless_lost(bucket.footer(id, &segment).await)?;
        let block = footer.iter().flat_map(|footer| &footer.blocks).find(|block| block.end_offset > offset).copied();
        let batches = match &block {
            Some(block) => unless_lost(bucket.block(id, &segment, block).await)?,
            None => None,
        };

        if let (Some(footer), Some(block), Some(batches)) = (&footer, &block, &batches) {
            let touching = footer.aborted.iter().filter(|one| one.last_offset >= block.base_offset);
            let aborted: Vec<_> = touching.map(|one| (one.producer_id, one.first_offset)).collect();
            match patch.add(partition.log(), batches, &aborted)?.differs {
                true => is_whole = false,
                false => patch.confirm(offset..block.end_offset),
            }
        } else {
            partition.suspect(offset);
            is_whole = false;
        }

        offset = block.map_or(segment.end_offset, |block| block.end_offset);
        if patch.damage.is_none() && patch.added_bytes() >= STEP_BYTES {
            patch.offsets.end = patch.offsets.end.min(offset);
        }
    }

    Ok(if is_whole && offset >= patch.offsets.end { Answer::Whole } else { Answer::Partial })
}
