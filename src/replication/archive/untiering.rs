//! Takes a partition out of the bucket, because its topic has disabled tiered storage or has become compacted.
//!
//! Replicas have different local starts. So each one first brings back the records that stay: all of a compacted
//! topic, and otherwise those that any in-sync replica has. The leader gives the archive up when all replicas have them.
//!
//! A partition that stays in the bucket needs a backfill only for a reassignment (`replica/handover.rs`).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::builder::BLOCK_BYTES;
use super::copies::{Copies, Found};
use super::peers::{Peers, Reply};
use super::{ArchiveError, Archiver, retention};
use crate::config::topic::RemoteStorage;
use crate::log::LogError;
use crate::log::partition_log::Backfill;
use crate::log::read::ReadRange;
use crate::log::removal::Reason;
use crate::replica::Partition;
use crate::types::BrokerId;
use crate::types::budget::Budget;
use crate::types::limits::MOVE_MEMORY_BYTES;

/// A full disk postpones the checkpoint that makes mended records durable.
const SYNC_WITHIN: Duration = Duration::from_secs(10);

/// A backfill must not fill a log directory beyond this share of its space, or other topics would pay for it.
const MOST_USED_PERCENT: u64 = 70;
const SPACE_CHECK: Duration = Duration::from_millis(100);

pub(super) fn is_due(partition: &Partition) -> bool {
    leaves_bucket(partition) || partition.awaited_backfill().is_some()
}

fn leaves_bucket(partition: &Partition) -> bool {
    let has_chain = || partition.archive().is_some_and(|archive| archive.tiered().is_some());
    partition.is_tiered()
        && match partition.config().remote {
            RemoteStorage::Delete => true,
            // With a chain, somebody has only forgotten this node's `ottla.bucket.url`.
            RemoteStorage::Off => !has_chain(),
            RemoteStorage::Copy | RemoteStorage::ReadOnly => partition.belongs_on_disk(),
        }
}

/// `turns` lets one backfill run at a time, so that each knows how much space is left.
pub(super) async fn run(archiver: &Archiver, partition: &Partition, turns: &Semaphore) -> Result<(), ArchiveError> {
    let log = partition.log();
    let config = partition.config();
    let leadership = partition.check_leader(-1);
    #[cfg(any(test, feature = "testing"))]
    if crate::sim::old_bugs::OldBug::StartFromOneDisk.is_back() {
        return retention::clear(&archiver.cluster, partition, leadership?.leader_epoch, log.start_offset()).await;
    }

    let others = local_starts(archiver, partition).await?;
    if !leaves_bucket(partition) {
        let Some(start_offset) = partition.awaited_backfill() else { return Ok(()) };
        let _turn = turns.acquire().await;
        return backfill(archiver, partition, start_offset).await;
    }

    let lowest_start = others.iter().filter_map(|(_, start)| *start).fold(log.start_offset(), i64::min);
    let kept_from = match config.remote {
        RemoteStorage::Delete => lowest_start.max(partition.start_offset()),
        _ => partition.start_offset(),
    };
    if kept_from < log.start_offset() {
        let _turn = turns.acquire().await;
        return backfill(archiver, partition, kept_from).await;
    }

    partition.set_lacks_room(false);
    let Ok(leadership) = leadership else { return Ok(()) };
    check_all_have(&others, kept_from)?;
    verify_disk(partition, kept_from).await?;
    // That can take hours, in which a follower may have got a new disk.
    check_all_have(&local_starts(archiver, partition).await?, kept_from)?;
    if log.start_offset() > kept_from || !Arc::ptr_eq(&config, &partition.config()) {
        return Ok(());
    }
    retention::clear(&archiver.cluster, partition, leadership.leader_epoch, kept_from).await
}

fn check_all_have(local_starts: &[(BrokerId, Option<i64>)], from_offset: i64) -> Result<(), ArchiveError> {
    match local_starts.iter().find(|(_, start)| start.is_none_or(|start| start > from_offset)) {
        Some((id, _)) => Err(ArchiveError::Waits(format!(
            "broker {id} must first be in sync, and have the records from offset {from_offset} on"
        ))),
        None => Ok(()),
    }
}

/// Reads the archived records from the disk. Once the archive is given up, the mender cannot use it any more.
pub(super) async fn verify_disk(partition: &Partition, mut from_offset: i64) -> Result<(), ArchiveError> {
    let log = partition.log();
    let end_offset = partition.archive().map_or(0, |archive| archive.end_offset()).min(log.end_offset());
    while from_offset < end_offset && partition.gap().is_none() {
        let range =
            ReadRange { from_offset, end_offset, max_bytes: BLOCK_BYTES, at_least_one: true, most_bytes: usize::MAX };
        from_offset = match log.read_once(&range).await {
            Ok(records) if records.bytes == 0 => end_offset,
            Ok(records) => records.end_offset,
            Err(error) => {
                partition.read_failed(&error);
                // The loop goes on only if the mender has found no copy.
                error.failed_run().ok_or(error)?.last_offset + 1
            }
        };
        tokio::task::yield_now().await;
    }

    if let Some(offset) = partition.gap() {
        return Err(ArchiveError::Waits(format!("damaged records from offset {offset} on must be mended first")));
    }
    // Otherwise a crash could bring back damage that the archive has just mended.
    if partition.has_had_damage() {
        let synced = timeout(SYNC_WITHIN, log.place().store.sync_replacements()).await;
        let synced =
            synced.map_err(|_| ArchiveError::Waits("the mended records are not on the disk yet".to_owned()))?;
        synced.map_err(LogError::from)?;
    }
    Ok(log.flush().await?)
}

/// Of each other replica. `None` if it is not in sync, or does not answer.
async fn local_starts(
    archiver: &Archiver,
    partition: &Partition,
) -> Result<Vec<(BrokerId, Option<i64>)>, ArchiveError> {
    let image = archiver.cluster.image();
    let mut peers = Peers::new(archiver, partition.id());
    let start_offset = partition.start_offset();

    let mut starts = Vec::new();
    for id in peers.ids.clone() {
        let is_in_sync = image.partition(&partition.id()).is_some_and(|state| state.isr.contains(&id));
        let start = match peers.read(id, start_offset).await {
            Reply::Has(offered) => {
                // Retention may have gone on there while this replica was offline.
                let deleted_to = offered.log_start_offset.min(partition.log().start_offset());
                if is_in_sync && partition.archive().is_none_or(|archive| archive.tiered().is_none()) {
                    partition.log().advance_start_offset(deleted_to, Reason::LogStart).await?;
                }
                Some(start_offset.max(offered.log_start_offset))
            }
            Reply::StartsAt(offset) => Some(offset),
            Reply::Lacks | Reply::Silent => None,
        };
        starts.push((id, start.filter(|_| is_in_sync)));
    }
    Ok(starts)
}

async fn backfill(archiver: &Archiver, partition: &Partition, start_offset: i64) -> Result<(), ArchiveError> {
    let log = partition.log();
    let room = check_room(archiver, partition, start_offset);
    partition.set_lacks_room(room.is_err());
    room?;

    let mut copies = Copies::new(archiver, partition, log.epochs()?);
    copies.leave_out_outdated_replicas()?;
    let archive = partition.archive().unwrap_or_default();
    let chain = if partition.is_chain_outdated(&archive)? { None } else { archive.tiered() };
    if let Some((bucket, chain)) = archiver.replicas.bucket().zip(chain) {
        // Without the bucket, the other replicas may be enough.
        let inventory = bucket.inventory(log.id(), Some(chain.newest), start_offset).await.unwrap_or_default();
        copies.set_objects([&inventory.intact[..], &inventory.lost].concat());

        // Otherwise each try would download everything before a hole.
        for lost in inventory.uncovered(start_offset..log.start_offset()) {
            if let Found::NothingBelow(next) = copies.read(lost.clone()).await? {
                partition.suspect(lost.start);
                return Err(ArchiveError::NoCopy(lost.start..next));
            }
        }
    }

    if partition.gap().is_some() {
        return Ok(());
    }
    let Some(mut backfill) = Backfill::begin(log, start_offset).await? else { return Ok(()) };
    let offsets = backfill.missing();
    if offsets.is_empty() {
        return Ok(());
    }
    while !backfill.missing().is_empty() {
        if partition.is_gone() || !is_due(partition) {
            return Ok(());
        }
        if log.awaits_space() {
            sleep(SPACE_CHECK).await;
            continue;
        }
        match copies.read(backfill.missing()).await? {
            Found::Records(chunk) => backfill.append(&chunk.batches, &chunk.aborted).await?,
            Found::NothingBelow(next) => {
                partition.suspect(backfill.missing().start);
                return Err(no_copy(partition, backfill.missing().start..next));
            }
        }
    }

    let finished = backfill.finish(&Budget::new(MOVE_MEMORY_BYTES)).await;
    if let Some(error) = finished.as_ref().err().filter(|error| error.failed_run().is_some()) {
        partition.read_failed(error);
    }
    finished?;
    info!(topic = %partition.topic(), partition = log.id().partition, ?offsets, "brought records back to the disk");
    Ok(())
}

/// Without tiered storage, nobody has looked for objects that the metadata have forgotten.
fn no_copy(partition: &Partition, offsets: Range<i64>) -> ArchiveError {
    if partition.config().remote != RemoteStorage::Off {
        return ArchiveError::NoCopy(offsets);
    }
    ArchiveError::Waits(format!(
        "no replica that answers has offsets {} to {}, but the bucket may have them, for example after a restore of the controllers. Do not delete them: set remote.storage.enable=true for the topic, which brings them back",
        offsets.start,
        offsets.end - 1
    ))
}

fn check_room(archiver: &Archiver, partition: &Partition, start_offset: i64) -> Result<(), ArchiveError> {
    let log = partition.log();
    let stores = archiver.replicas.stores();
    let Some(store) = stores.iter().find(|store| log.is_in(store)) else { return Ok(()) };
    let Some(space_bytes) = archiver.replicas.archiving().space_bytes() else { return Ok(()) };

    let archive = partition.archive().unwrap_or_default();
    let bytes_per_offset = match archive.tiered() {
        Some(chain) => archive.bytes() / chain.end_offset().abs_diff(chain.oldest.base_offset).max(1),
        None => log.size_bytes() / log.end_offset().abs_diff(log.start_offset()).max(1),
    };
    let needed_bytes = log.size_bytes() + bytes_per_offset * log.start_offset().abs_diff(start_offset);

    let mut caches = archiver.replicas.partitions();
    caches.retain(|other| other.log().is_in(store) && other.is_tiered() && !is_due(other));
    let cached_bytes: u64 = caches.iter().map(|other| other.log().size_bytes()).sum();
    let allowed_bytes = space_bytes / stores.len() as u64 / 100 * MOST_USED_PERCENT;
    let room_bytes = (allowed_bytes + cached_bytes).saturating_sub(store.live_bytes());
    if needed_bytes > room_bytes {
        let deletion =
            format!("delete the records below offset {}, which needs `delete` in cleanup.policy", log.start_offset());
        let way_out = match partition.config().remote {
            RemoteStorage::Off => format!(
                "They stay readable in the bucket if you set remote.storage.enable=true for the topic, as you should after a restore of the controllers. To give them up instead, {deletion}"
            ),
            _ => format!("It needs none if you {deletion}"),
        };
        let why =
            format!("its records need {needed_bytes} bytes on this broker, which has room for {room_bytes}. {way_out}");
        return Err(ArchiveError::Waits(why));
    }
    Ok(())
}
