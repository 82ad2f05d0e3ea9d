//! Deals with suspect objects. A follower reports them. The leader compares the archive with the bucket, and uploads
//! again what is lost (`rebuild.rs`).

use std::ops::Range;

use super::copies::Copies;
use super::peers::Peers;
use super::rebuild::{Rebuild, damaged_replacement};
use super::upload::{Extent, Paces, Upload};
use super::{ArchiveError, Archiver};
use crate::bucket::Bucket;
use crate::bucket::inventory::{Inventory, unless_lost};
use crate::cluster::metadata::archive::{Archive, REBUILDS_SINCE};
use crate::cluster::quorum::versions::FINALISE;
use crate::config::topic::RemoteStorage;
use crate::log::epochs::Epochs;
use crate::replica::Partition;
use crate::types::LeaderEpoch;

/// Each report is a request to each replica, and a single suspect stops its evictions in an outage.
const MOST_REPORTED_HOLES: usize = 8;
/// A follower downloads these again in each round, for as long as its leader cannot replace them.
const MOST_REPORTED_SUSPECTS: usize = 32;

pub(super) fn is_due(partition: &Partition) -> bool {
    let leads = partition.check_leader(-1).is_ok();
    let has_unreachable_records = !partition.unarchived_gap().is_empty() || lacks_tiered_chain(partition);
    let has_old_metadata = leads && has_unreachable_records && !partition.stays_whole();
    let must_copy = leads && partition.uncopied_end() > 0;
    partition.config().remote.is_enabled() && (has_old_metadata || must_copy || partition.is_suspect(0..i64::MAX))
}

/// An outdated chain is usually found before an upload. Without uploads it must be replaced too: a new replica would
/// rely on it, and could not tell that it has deleted keys. May block for an index read.
pub(super) fn check_stopped_chain(archiver: &Archiver, partition: &Partition) {
    if partition.config().remote != RemoteStorage::ReadOnly {
        return;
    }
    let Ok(leadership) = partition.check_leader(-1) else { return };
    let Some(archive) = partition.archive() else { return };

    let may_rebuild = archiver.cluster.image().format_version() >= REBUILDS_SINCE;
    // After an error, the audit asks again until it has an answer.
    if may_rebuild
        && partition.begin_chain_check(leadership.leader_epoch)
        && partition.is_chain_outdated(&archive).unwrap_or(true)
    {
        partition.request_audit();
    }
}

/// Whether the log has evicted records, but the metadata is from a time when the disk had all of them.
fn lacks_tiered_chain(partition: &Partition) -> bool {
    partition.log().has_evicted()
        && partition.is_evicted(partition.start_offset())
        && partition.archive().is_some_and(|archive| archive.tiered().is_none())
}

pub(super) async fn run(archiver: &Archiver, partition: &Partition) -> Result<(), ArchiveError> {
    if !partition.config().remote.is_enabled() {
        return Ok(());
    }
    let Ok(leadership) = partition.check_leader(-1) else { return check_suspects(archiver, partition).await };

    let audited = audit(archiver, partition, leadership.leader_epoch, partition.log().epochs()?).await;
    let result =
        audited.and_then(|holes| holes.into_iter().next().map_or(Ok(()), |hole| Err(ArchiveError::NoCopy(hole))));

    // A replica that was away has not heard of the loss. Without a suspect, it could evict the last copy in an outage.
    if let (Err(_), Some(offset)) = (&result, partition.suspects().first()) {
        Peers::new(archiver, partition.id()).report_lost(*offset).await;
    }
    result
}

/// For a follower. It reports many suspects at once, because its leader replaces only the damaged objects that it has
/// heard of.
async fn check_suspects(archiver: &Archiver, partition: &Partition) -> Result<(), ArchiveError> {
    let id = partition.id();
    let bucket = archiver.replicas.archiving().bucket()?;
    let archive = partition.archive().unwrap_or_default();
    let log = partition.log();
    let own = archive.start_offset.max(log.start_offset())..archive.end_offset().min(log.end_offset());

    let mut peers = Peers::new(archiver, id);
    let mut losses = Vec::new();
    let mut without_copy = Vec::new();
    let mut verified_end = 0;
    for offset in partition.suspects() {
        if losses.len() == MOST_REPORTED_SUSPECTS {
            break;
        }
        if let Some(chain) = archive.tiered().filter(|_| offset >= verified_end) {
            let verify = async {
                if own.is_empty() || offset >= own.end {
                    return Ok(None);
                }
                let segment = bucket
                    .find(id, &chain.newest, offset.max(archive.start_offset), |_| true)
                    .await?
                    .unwrap_or(chain.newest.segment);
                if segment.end_offset <= own.start {
                    return Ok(None);
                }
                bucket.verify(id, &segment).await.map(|()| Some(segment.end_offset))
            };
            match verify.await {
                Ok(Some(end_offset)) => verified_end = end_offset,
                Ok(None) => {
                    without_copy.push(offset);
                    continue;
                }
                Err(error) if error.is_loss() => {
                    peers.report_lost(offset).await;
                    losses.push(error);
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
        }
        partition.clear_suspect(offset);
        archiver.replicas.archiving().to_evict.add(id);
    }

    if let Some(offset) = keep_newest_loss(bucket, partition, &archive, &without_copy).await? {
        peers.report_lost(offset).await;
        if losses.is_empty() {
            return Err(ArchiveError::Waits(format!("the object with offset {offset} is missing or damaged")));
        }
    }
    losses.into_iter().next().map_or(Ok(()), |first| Err(first.into()))
}

/// Clears these suspects, whose records are not on this disk, except the newest one that is still lost. Returns that.
///
/// A replica that is away may have the last copy, and must hear of the loss from whoever leads then. One suspect is
/// enough for that, because a leader's audit finds the other holes.
async fn keep_newest_loss(
    bucket: &Bucket,
    partition: &Partition,
    archive: &Archive,
    suspects: &[i64],
) -> Result<Option<i64>, ArchiveError> {
    let Some(chain) = archive.tiered() else { return Ok(None) };
    let mut kept = None;
    for &offset in suspects.iter().rev() {
        let may_keep = kept.is_none() && (archive.start_offset..chain.end_offset()).contains(&offset);
        if may_keep && let (_, false) = bucket.verify_at(partition.id(), &chain.newest, offset).await? {
            kept = Some(offset);
        } else {
            partition.clear_suspect(offset);
        }
    }
    Ok(kept)
}

/// For the broker that the metadata names as leader. Returns the offsets of which it has found no copy.
pub(super) async fn audit(
    archiver: &Archiver,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    epochs: Epochs,
) -> Result<Vec<Range<i64>>, ArchiveError> {
    let _alone = partition.chain_lock().write().await;
    let bucket = &archiver.replicas.archiving().bucket()?.retrying();
    let archive = &*partition.archive().unwrap_or_default();
    let mut suspects = partition.suspects();
    // A replica that does not lead yet may have compacted another history.
    let leads = partition.check_leader(leader_epoch).is_ok();
    let is_outdated = leads && partition.is_chain_outdated(archive)?;
    let needs_new_chain = is_outdated || lacks_tiered_chain(partition);
    let is_whole = !needs_new_chain && archive.chain.map_or(partition.stays_whole(), |chain| chain.whole.is_some());
    let mut offsets = partition.start_offset()..archive.end_offset();
    if !is_whole && partition.is_tiered() {
        offsets.end = offsets.end.max(partition.log().start_offset());
    }
    if is_outdated {
        offsets.end = end_of_replacement(partition, archive, offsets.end)?;
    }

    let inventory = verified_inventory(bucket, partition, archive, offsets.start).await?;
    // Readers do not use a whole chain, however intact it is.
    let mut holes = if needs_new_chain { vec![offsets.clone()] } else { inventory.uncovered(offsets.clone()) };
    // Copying can take hours, so a partition without a leader does not wait for it.
    let uncopied = Some(offsets.start..partition.uncopied_end()).filter(|uncopied| leads && !uncopied.is_empty());
    if let Some(first) = holes.first().or(uncopied.as_ref()) {
        if !needs_new_chain {
            // The upload may have to wait for long.
            clear_found(archiver, partition, &mut suspects, &holes);
            suspects.extend(suspect_last_copies(partition, &holes));
        }
        let upload = async {
            check_may_upload(archiver, first, is_whole)?;
            if is_whole {
                return upload_anew(archiver, partition, leader_epoch, archive).await.map(|()| Vec::new());
            }
            let copies = Copies::new(archiver, partition, epochs);
            let archive = archive.clone();
            let replaces_chain = is_outdated || archive.chain.is_some_and(|chain| chain.whole.is_some());
            let rebuild =
                Rebuild { archiver, bucket, partition, leader_epoch, archive, replaces_chain, offsets, copies };
            rebuild.run(&inventory).await
        };
        let left = upload.await;
        if !needs_new_chain {
            report_holes(archiver, partition, left.as_ref().unwrap_or(&holes)).await;
        }
        holes = left?;
    }

    clear_found(archiver, partition, &mut suspects, &holes);
    if holes.is_empty() {
        archiver.replicas.archiving().bucket()?.forget_lost(partition.id());
    }
    Ok(holes)
}

/// Another replica may have records that this one has evicted. A disk has the newest records, so this names the newest
/// holes.
async fn report_holes(archiver: &Archiver, partition: &Partition, holes: &[Range<i64>]) {
    let mut peers = Peers::new(archiver, partition.id());
    for hole in holes.iter().rev().take(MOST_REPORTED_HOLES) {
        peers.report_lost(hole.end - 1).await;
    }
}

/// Clears those of the suspects that are in no hole.
fn clear_found(archiver: &Archiver, partition: &Partition, suspects: &mut Vec<i64>, holes: &[Range<i64>]) {
    let is_found = |offset: &mut i64| !holes.iter().any(|hole| hole.contains(offset));
    suspects.extract_if(.., is_found).for_each(|offset| partition.clear_suspect(offset));
    archiver.replicas.archiving().to_evict.add(partition.id());
}

/// Makes each hole suspect whose records are on this disk, and returns these offsets. Of the other holes it takes the
/// newest: a replica that is away may have its records, and must hear of it even after a restart of this one.
fn suspect_last_copies(partition: &Partition, holes: &[Range<i64>]) -> Vec<i64> {
    let local_start = partition.log().start_offset();
    let on_disk = holes.iter().filter(|hole| hole.end > local_start);
    let mut offsets: Vec<i64> = on_disk.map(|hole| hole.start.max(local_start)).collect();
    offsets.extend(holes.iter().map(|hole| hole.end - 1).rfind(|last_offset| *last_offset < local_start));

    offsets.iter().for_each(|offset| partition.suspect(*offset));
    offsets
}

/// How far the chain must reach that replaces an outdated one. Fails until the disk can give its part.
fn end_of_replacement(partition: &Partition, archive: &Archive, least_end: i64) -> Result<i64, ArchiveError> {
    let end_offset = partition.purged_end()?.max(least_end);
    let needs_disk = end_offset > partition.log().start_offset();
    let archived_gap = partition.damage().gap_in_records().filter(|offset| *offset < archive.end_offset());
    if needs_disk && let Some(offset) = archived_gap {
        return Err(damaged_replacement(offset));
    }
    if needs_disk && (!partition.is_mended() || partition.last_stable_offset() < end_offset) {
        return Err(ArchiveError::Waits(
            "the archive may have deleted keys, and the log cannot replace it yet".to_owned(),
        ));
    }
    Ok(end_offset)
}

/// A list does not show damage, so suspect segments are downloaded.
pub(super) async fn verified_inventory(
    bucket: &Bucket,
    partition: &Partition,
    archive: &Archive,
    start_offset: i64,
) -> Result<Inventory, ArchiveError> {
    let id = partition.id();
    let mut inventory = bucket.inventory(id, archive.chain.map(|chain| chain.newest), start_offset).await?;

    for segment in std::mem::take(&mut inventory.intact) {
        if partition.is_suspect(segment.offsets()) && unless_lost(bucket.verify(id, &segment).await)?.is_none() {
            inventory.lost.push(segment);
        } else {
            inventory.intact.push(segment);
        }
    }
    Ok(inventory)
}

fn check_may_upload(archiver: &Archiver, lost: &Range<i64>, is_whole: bool) -> Result<(), ArchiveError> {
    let obstacle = if !archiver.may_upload() {
        "this broker may not upload now".to_owned()
    } else if !is_whole && archiver.cluster.image().format_version() < REBUILDS_SINCE {
        format!("the repair needs a finalised upgrade: run `{FINALISE}`")
    } else {
        return Ok(());
    };
    Err(ArchiveError::Waits(format!("the archive lacks offsets {} to {}, and {obstacle}", lost.start, lost.end - 1)))
}

/// For a log that is whole on the disk.
async fn upload_anew(
    archiver: &Archiver,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    archive: &Archive,
) -> Result<(), ArchiveError> {
    let upload = Upload {
        archiver,
        bucket: archiver.replicas.archiving().bucket()?,
        paces: &Paces::default(),
        partition,
        leader_epoch,
        archive,
        stable_offset: partition.last_stable_offset(),
        segment_bytes: super::tails::segment_bytes(&partition.config()),
        backlog_end: i64::MAX,
    };

    let is_complete = partition.is_mended() && upload.stable_offset >= archive.end_offset();
    if !is_complete || upload.run(Extent::Rewrite).await? == 0 {
        return Err(ArchiveError::Waits("an object is lost, and the log cannot be uploaded again yet".to_owned()));
    }
    Ok(())
}
