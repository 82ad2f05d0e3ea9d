//! Brings a replica's log into agreement with its archive. A tiered log starts over at the archive's end. A whole log
//! is downloaded, but only by a leader: followers copy it from there.

use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tracing::{info, warn};

use super::builder::BLOCK_BYTES;
use super::copies::Copies;
use super::peers::Peers;
use super::rebuild::is_vouched_for;
use super::{ArchiveError, Archiver, catching_panics, repair, retention};
use crate::bucket::inventory::unless_lost;
use crate::bucket::segment::{Footer, Segment};
use crate::bucket::{Bucket, BucketError};
use crate::cluster::metadata::archive::{Archive, Chain};
use crate::config::topic::RemoteStorage;
use crate::log::LogError;
use crate::log::archived::producers_of;
use crate::log::epochs::Epochs;
use crate::log::last_markers::markers_until_ms;
use crate::log::partition_log::History;
use crate::log::producers::ProducerEntry;
use crate::log::read::ReadRange;
use crate::log::removal::Reason;
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::{BatchView, Batches, TimestampType, stamp};
use crate::replica::Partition;
use crate::replica::archiving::Work;
use crate::replica::gap_causes::GapCauses;
use crate::replica::handover::verify_objects;
use crate::replica::truncated::{save_acknowledged, save_unarchived};
use crate::types::task::JoinSet;
use crate::types::vital::vital;
use crate::types::{BrokerId, LeaderEpoch};

const PARTITIONS_AT_ONCE: usize = 32;
/// For more segments than this, a list is cheaper than a request for each.
const SEGMENTS_AT_ONCE: usize = 16;
const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) async fn keep(archiver: &Arc<Archiver>) {
    let (replicas, archiving) = (&archiver.replicas, archiver.replicas.archiving());
    let (mut running, mut tasks) = (HashSet::new(), JoinSet::new());
    // A new leader must not wait for the downloads of new followers.
    let leaders_turns = Arc::new(Semaphore::new(PARTITIONS_AT_ONCE));
    let followers_turns = Arc::new(Semaphore::new(PARTITIONS_AT_ONCE));
    loop {
        let ids = tokio::select! {
            biased;
            Some(Ok(id)) = tasks.join_next() => {
                running.remove(&id);
                vec![id]
            }
            () = archiving.to_recover.some() => archiving.to_recover.take(),
        };
        for id in ids {
            let partition = replicas.partition(id.topic_id, id.partition);
            let Some(partition) = partition.filter(|one| one.elected_in().is_some() || one.skips_archive()) else {
                archiving.report.lock().problems.remove(&(id, Work::Recovery));
                continue;
            };
            if !running.insert(id) {
                continue;
            }
            let turns = if partition.elected_in().is_some() { &leaders_turns } else { &followers_turns };
            let (archiver, turns) = (Arc::clone(archiver), Arc::clone(turns));
            tasks.spawn(async move {
                let turn = turns.acquire().await;
                let result = match partition.elected_in() {
                    Some(leader_epoch) => catching_panics(prepare_leader(&archiver, &partition, leader_epoch)).await,
                    None if partition.skips_archive() => catching_panics(skip_archive(&archiver, &partition)).await,
                    // Another broker was elected during the wait. This one copies from it, and may be in sync soon.
                    None => Ok(()),
                };
                drop(turn);
                // After an error too: the leader may still have the records on its disk.
                partition.end_skipping();
                archiver.note(&partition, Work::Recovery, &result);
                match result {
                    // A repair needs a round, and each look at it costs requests.
                    Err(ArchiveError::Waits(_)) => sleep(RETRY_AFTER.max(2 * archiver.interval())).await,
                    Err(_) => sleep(RETRY_AFTER).await,
                    Ok(()) => {}
                }
                id
            });
        }
    }
}

async fn skip_archive(archiver: &Archiver, partition: &Partition) -> Result<(), ArchiveError> {
    let leader_epoch = partition.leadership().leader_epoch;
    let archive = partition.archive().unwrap_or_default();
    let Some(chain) = archive.tiered() else { return Ok(()) };
    let history = async { history_at_end(archiver.replicas.archiving().bucket()?, partition, chain).await }.await;
    let (from, to) = (partition.log().next_offset(), chain.end_offset());

    let (history, reason) = if partition.config().remote == RemoteStorage::Delete {
        // This must work without the bucket: the partition leaves it only when all replicas are in sync.
        (history.unwrap_or_else(|_| history_without_footer(chain)), Reason::TieringDisabled)
    } else {
        let history = history?;
        // Also what it never had: once it is in sync, a reassignment may remove the replica with the last copy.
        let skipped = partition.log().start_offset()..to;
        if let Some(offset) = only_on_disks(archiver, partition, &archive, skipped, &history.epochs).await? {
            Peers::new(archiver, partition.id()).report_lost(offset).await;
            return Err(awaits_upload(offset));
        }
        let verified =
            verify_objects(&archiver.replicas, &*archiver.leaders, &archiver.cluster.image(), partition, i64::MAX)
                .await;
        verified.map_err(|obstacle| ArchiveError::Waits(obstacle.to_string()))?;
        (history, Reason::Evicted { seen_end: to })
    };

    // A fast leader may have evicted more meanwhile. Then it says so, and the replica skips again.
    if from < to && partition.is_tiered() {
        let _saved = save_unarchived(partition, archive.start_offset..to, &history.epochs).await?;
        partition.start_over(leader_epoch, to, history, reason).await?;
        info!(topic = %partition.topic(), partition = partition.id().partition, from, to, "the bucket has these records; copying only those after them");
    }
    Ok(())
}

fn awaits_upload(offset: i64) -> ArchiveError {
    ArchiveError::Waits(format!(
        "only a disk has offset {offset}, so the leader must first upload it again. During an upgrade, it does that once the upgrade is finalised"
    ))
}

/// The first of these offsets that the bucket has lost, and that some replica still has.
async fn only_on_disks(
    archiver: &Archiver,
    partition: &Partition,
    archive: &Archive,
    offsets: Range<i64>,
    epochs: &Epochs,
) -> Result<Option<i64>, ArchiveError> {
    #[cfg(any(test, feature = "testing"))]
    if crate::sim::old_bugs::OldBug::SkippedUnseen.is_back() {
        return Ok(None);
    }
    let bucket = archiver.replicas.archiving().bucket()?;
    let offsets = offsets.start.max(archive.start_offset)..offsets.end.min(archive.end_offset());
    let Some(chain) = archive.chain.filter(|_| !offsets.is_empty()) else { return Ok(None) };
    // A known loss comes first. Otherwise each try would download the old objects again.
    if partition.is_suspect(offsets.clone())
        && let Some(offset) = first_uncovered_copy(archiver, partition, archive, offsets.clone(), epochs).await?
    {
        return Ok(Some(offset));
    }
    if has_all_footers(&bucket.retrying(), partition, &chain, &offsets).await? {
        return Ok(None);
    }
    first_uncovered_copy(archiver, partition, archive, offsets, epochs).await
}

/// The same by a list of the partition's objects.
async fn first_uncovered_copy(
    archiver: &Archiver,
    partition: &Partition,
    archive: &Archive,
    offsets: Range<i64>,
    epochs: &Epochs,
) -> Result<Option<i64>, ArchiveError> {
    commit_own_records(archiver, partition, epochs, archive.end_offset()).await?;

    let bucket = archiver.replicas.archiving().bucket()?;
    let inventory = repair::verified_inventory(bucket, partition, archive, offsets.start).await?;
    let mut copies = Copies::new(archiver, partition, epochs.clone());
    let uncovered = inventory.uncovered(offsets);
    for lost in &uncovered {
        let first_copy = copies.first_copy(lost.clone()).await?;
        if first_copy < lost.end {
            return Ok(Some(first_copy));
        }
    }
    copies.check_disk_was_read()?;

    // A lost footer may have kept `has_all_footers` from these.
    for segment in &inventory.intact {
        if !partition.verify_blocks(bucket, segment).await? {
            return Ok(Some(segment.base_offset.max(partition.log().start_offset())));
        }
    }
    keep_undecided(partition, &uncovered, copies.unreached()).await?;
    Ok(None)
}

/// The records of an open transaction count as a copy only if somebody knows how it has ended. But they may be the last
/// one. So a follower waits for a replica that may know. Otherwise they go to `truncated/`.
async fn keep_undecided(
    partition: &Partition,
    lost: &[Range<i64>],
    unreached: Option<BrokerId>,
) -> Result<(), ArchiveError> {
    let committed_end = partition.committed_end();
    let stable_end = partition.log().last_stable_offset(committed_end)?.max(partition.log().start_offset());
    let mut undecided = lost.iter().map(|lost| lost.start.max(stable_end)..lost.end.min(committed_end));
    let Some(Range { start, .. }) = undecided.find(|offsets| !offsets.is_empty()) else { return Ok(()) };

    match unreached.filter(|_| partition.elected_in().is_none()) {
        Some(broker) => Err(ArchiveError::Waits(format!(
            "the bucket has lost offset {start}, and only broker {broker} may know how its transaction has ended. Start that broker, or unregister it with --force"
        ))),
        None => Ok(save_acknowledged(partition, start).await.map(drop)?),
    }
}

/// The stored high watermark may be from before the last append. If the log is a beginning of the archive, all of it is
/// committed, and counts as a copy.
async fn commit_own_records(
    archiver: &Archiver,
    partition: &Partition,
    epochs: &Epochs,
    archive_end: i64,
) -> Result<(), LogError> {
    let end_offset = partition.log().end_offset().min(archive_end);
    let Some(own_epoch) = partition.log().epoch_at(end_offset - 1)? else { return Ok(()) };

    let mut peers = Peers::new(archiver, partition.id());
    let leader = partition.leadership().leader;
    let is_beginning = match epochs.epoch_at(end_offset - 1) {
        Some(epoch) => epoch == own_epoch,
        // Without the footer, only the archive's last epoch is known.
        None if epochs.latest().is_some_and(|last| last.epoch == own_epoch) => true,
        None => peers.ids.contains(&leader) && peers.continues(leader, end_offset, own_epoch).await,
    };
    if is_beginning {
        partition.commit_archived(end_offset);
    }
    Ok(())
}

/// Looks at the segments whose records this replica would drop, and at the others if they are few. Returns whether that
/// has shown all of these offsets.
async fn has_all_footers(
    bucket: &Bucket,
    partition: &Partition,
    chain: &Chain,
    offsets: &Range<i64>,
) -> Result<bool, ArchiveError> {
    let id = partition.id();
    let Some(mut segments) = unless_lost(bucket.segments(id, &chain.newest, offsets.start).await)? else {
        return Ok(false);
    };
    segments.retain(|segment| segment.base_offset < offsets.end);
    let own = segments.partition_point(|segment| segment.base_offset < partition.log().end_offset());
    let mut has_all = segments.len() <= own + SEGMENTS_AT_ONCE;
    if !has_all {
        segments.truncate(own);
    }

    for some in segments.chunks(SEGMENTS_AT_ONCE) {
        for is_intact in join_all(some.iter().map(|segment| is_intact(bucket, partition, segment))).await {
            has_all &= is_intact?;
        }
    }
    Ok(has_all && !partition.is_suspect(offsets.clone()))
}

async fn is_intact(bucket: &Bucket, partition: &Partition, segment: &Segment) -> Result<bool, BucketError> {
    if unless_lost(bucket.download_footer(partition.id(), segment).await)?.is_none() {
        partition.suspect(segment.base_offset.max(partition.log().start_offset()));
        return Ok(false);
    }
    partition.verify_blocks(bucket, segment).await
}

/// For a new leader that lacks the end of a tiered chain. It first uploads what only its disk has.
async fn start_at_end(
    archiver: &Archiver,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    archive: &Archive,
    history: History,
) -> Result<(), ArchiveError> {
    let own = partition.log().start_offset()..partition.log().end_offset();
    if let Some(offset) = only_on_disks(archiver, partition, archive, own, &history.epochs).await? {
        repair::audit(archiver, partition, leader_epoch, history.epochs).await?;
        return Err(awaits_upload(offset));
    }

    let seen_end = archive.end_offset();
    let _saved = save_unarchived(partition, archive.start_offset..seen_end, &history.epochs).await?;
    Ok(partition.start_over(leader_epoch, seen_end, history, Reason::Evicted { seen_end }).await?)
}

async fn prepare_leader(
    archiver: &Archiver,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
) -> Result<(), ArchiveError> {
    let log = partition.log();
    // What it has queued as a follower must be done.
    log.flush().await?;
    if partition.config().remote == RemoteStorage::Delete {
        retention::clear(&archiver.cluster, partition, leader_epoch, partition.start_offset()).await?;
    }
    let archive = partition.archive().unwrap_or_default();
    let (log_end, archive_end) = (log.end_offset(), archive.end_offset());
    match &archive.chain {
        None if log_end < archive_end => {
            let _saved = save_unarchived(partition, archive_end..archive_end, &Epochs::default()).await?;
            partition.start_over(leader_epoch, archive_end, History::default(), Reason::LogStart).await?
        }
        Some(chain) if log_end < archive_end || diverges(archiver, partition, chain).await? => {
            let bucket = archiver.replicas.archiving().bucket()?;
            if chain.whole.is_some() {
                download(bucket, partition, leader_epoch, chain, archive.start_offset).await?;
            } else {
                let history = history_at_end(bucket, partition, chain).await?;
                start_at_end(archiver, partition, leader_epoch, &archive, history).await?;
            }
            warn!(topic = %partition.topic(), partition = partition.id().partition, log_end, archive_end, "this new leader lacked records that the bucket has; it goes on after them");
        }
        _ => {}
    }
    end_decided(archiver, partition, leader_epoch, &archive).await?;
    // Nothing would finish this step after a panic.
    vital(async { partition.begin_to_lead(leader_epoch) }).await;
    Ok(())
}

/// Whether the log has another record where the chain has its last one.
async fn diverges(archiver: &Archiver, partition: &Partition, chain: &Chain) -> Result<bool, ArchiveError> {
    if chain.end_epoch.is_some() || !partition.has_missed_history_of(chain)? {
        return Ok(has_other_end_epoch(partition, chain).await?);
    }

    if chain.end_offset() <= partition.log().start_offset() {
        return Ok(false);
    }

    // Compaction had removed the chain's last record, so only the footer has its epoch.
    let id = partition.id();
    let newest = &chain.newest.segment;
    let latest_epoch = partition.log().latest_epoch()?.map_or(0, |latest| latest.epoch);
    if let Some(footer) = unless_lost(archiver.replicas.archiving().bucket()?.footer(id, newest).await)? {
        // An epoch that this log has seen may be the uploader's guess.
        return Ok(epochs_of(&footer).epoch_at(chain.end_offset() - 1) > Some(latest_epoch));
    }

    // A wrong "no" would replace the archive's records, and a wrong "yes" those of this log.
    let image = archiver.cluster.image();
    let epochs = latest_epoch + 1..=newest.leader_epoch;
    let missed = image.lost_tails_of(&id).iter().filter(|tail| epochs.contains(&tail.leader_epoch));
    let shared_end = missed.map(|tail| tail.resumed_at.unwrap_or(0)).min();
    let shared_end = shared_end.filter(|_| !image.may_have_forgotten_loss(&id, epochs));
    if shared_end.is_some_and(|offset| offset >= chain.end_offset()) || is_vouched_for(archiver, partition) {
        return Ok(false);
    }
    Err(ArchiveError::Waits(format!(
        "the object {} is missing or damaged, and the bucket may have other records than this replica. Put the object back. To go on with this replica's records instead, set ottla.outdated.replica.policy=copy for the topic until it is readable",
        newest.key(id)
    )))
}

async fn has_other_end_epoch(partition: &Partition, chain: &Chain) -> Result<bool, LogError> {
    let (log, end_offset) = (partition.log(), chain.end_offset());
    if !partition.may_diverge_from(chain) || end_offset <= log.start_offset() {
        return Ok(false);
    }
    let last =
        ReadRange { from_offset: end_offset - 1, end_offset, max_bytes: 1, at_least_one: true, most_bytes: usize::MAX };
    let records = match log.read(&last).await {
        // Only the epochs are left to go by.
        Err(error) if error.is_damage() => return Ok(true),
        read => read?,
    };
    if let Some(batch) = records.pieces.first() {
        let header = BatchView::parse(batch)?.header;
        if header.record_count > 0 {
            return Ok(Some(header.leader_epoch) != chain.end_epoch);
        }
    }

    // Compaction has removed that record. The log's epoch there may be a guess, and a wrong "yes" would drop an
    // acknowledged tail. But epochs never fall, so a later record of an older epoch is proof.
    if let Some(epoch) = epoch_of_next_record(partition, end_offset).await?
        && Some(epoch) <= chain.end_epoch
    {
        return Ok(Some(epoch) < chain.end_epoch);
    }

    // Without proof, the epochs decide only for a log that has missed a rewind.
    partition.has_missed_history_of(chain)
}

/// `None` if no record follows, or if damage comes first.
async fn epoch_of_next_record(partition: &Partition, mut from_offset: i64) -> Result<Option<LeaderEpoch>, LogError> {
    let end_offset = partition.log().end_offset();
    while from_offset < end_offset {
        let range =
            ReadRange { from_offset, end_offset, max_bytes: BLOCK_BYTES, at_least_one: true, most_bytes: usize::MAX };
        let records = match partition.log().read_once(&range).await {
            Err(error) if error.is_damage() => break,
            Ok(records) if records.bytes == 0 => break,
            read => read?,
        };

        for batch in records.pieces.iter().flat_map(|piece| Batches::new(piece)) {
            let header = batch?.header;
            if header.record_count > 0 && header.leader_epoch >= 0 {
                return Ok(Some(header.leader_epoch));
            }
        }
        from_offset = records.end_offset;
    }
    Ok(None)
}

async fn history_at_end(bucket: &Bucket, partition: &Partition, chain: &Chain) -> Result<History, ArchiveError> {
    match bucket.footer(partition.id(), &chain.newest.segment).await {
        Ok(footer) => {
            let archived = partition.start_offset()..chain.end_offset();
            let producers = producers_at_end(&footer, archived)?;
            let markers_until_ms = markers_until_ms(&producers, chain.committed_ms);
            Ok(History { epochs: epochs_of(&footer), producers, markers_until_ms })
        }
        Err(error) if error.is_loss() => {
            warn!(%error, "a replica starts without knowing the earlier producers of its partition");
            Ok(history_without_footer(chain))
        }
        Err(error) => Err(error.into()),
    }
}

/// The producers of the newest footer, with the transactions whose markers follow the archive.
fn producers_at_end(footer: &Footer, archived: Range<i64>) -> Result<Vec<(i64, ProducerEntry)>, LogError> {
    let mut producers: BTreeMap<_, _> = producers_of(footer)?.into_iter().collect();

    // Not every footer names its open transactions, but each has the aborted ones. A replica that did not know those
    // would take them for committed when it copies their records from another one.
    for aborted in footer.aborted.iter().filter(|one| one.last_offset >= archived.end) {
        let entry = ProducerEntry::reopened(producers.remove(&aborted.producer_id), aborted.first_offset);
        producers.insert(aborted.producer_id, entry);
    }

    // `end_decided` looks for the outcome at the first offset, which must not be deleted.
    for first_offset in producers.values_mut().filter_map(|entry| entry.current_txn_first_offset.as_mut()) {
        *first_offset = archived.start.min(archived.end - 1).max(*first_offset);
    }
    Ok(producers.into_iter().collect())
}

fn history_without_footer(chain: &Chain) -> History {
    let mut epochs = Epochs::default();
    epochs.assign(chain.end_epoch.unwrap_or(-1), chain.end_offset() - 1);
    History { epochs, producers: Vec::new(), markers_until_ms: Some(chain.committed_ms) }
}

pub(super) fn epochs_of(footer: &Footer) -> Epochs {
    Epochs::from_starts(&footer.epochs)
}

/// Appends what the log lacks of the chain.
async fn download(
    bucket: &Bucket,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    chain: &Chain,
    start_offset: i64,
) -> Result<(), ArchiveError> {
    let (id, log) = (partition.id(), partition.log());
    let newest = bucket.footer(id, &chain.newest.segment).await?;
    let segments = bucket.segments(id, &chain.newest, start_offset).await?;
    let last_offset = log.end_offset() - 1;
    let is_prefix = (start_offset.max(log.start_offset())..chain.end_offset()).contains(&last_offset)
        && log.epoch_at(last_offset)? == epochs_of(&newest).epoch_at(last_offset);
    // Below this offset, the archive may lack the tombstones of keys that this log still has.
    let compacted_end = chain.whole.map_or(0, |whole| whole.clean_end);
    if is_prefix && log.end_offset() >= compacted_end {
        partition.drop_empty_epochs(leader_epoch).await?;
    } else {
        // The download must not fail after the log has dropped its own copy.
        for segment in segments.iter().filter(|segment| segment.base_offset <= last_offset) {
            bucket.verify(id, segment).await?;
        }
        let _saved = save_unarchived(partition, start_offset..chain.end_offset(), &epochs_of(&newest)).await?;
        partition.start_over(leader_epoch, start_offset, History::default(), Reason::LogStart).await?;
    }
    for segment in segments {
        if segment.end_offset <= log.end_offset() {
            continue;
        }
        for block in &bucket.footer(id, &segment).await?.blocks {
            if block.end_offset > log.end_offset() {
                append(partition, &bucket.block(id, &segment, block).await?, leader_epoch).await?;
            }
        }
    }
    Ok(partition.end_download(leader_epoch, chain.end_offset(), epochs_of(&newest))?)
}

/// Writes the markers again that followed the chain: their coordinators have finished, so nobody else does. They come
/// before any client's batch, which would join the old transaction.
async fn end_decided(
    archiver: &Archiver,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    archive: &Archive,
) -> Result<(), ArchiveError> {
    let (log, Some(chain)) = (partition.log(), &archive.chain) else { return Ok(()) };
    for (first_offset, marker) in partition.lost_markers(archive)? {
        if has_written_across_loss(archiver, partition, marker.producer_id, first_offset)? {
            warn!(topic = %partition.topic(), partition = log.id().partition, first_offset, "a transaction stays open, because its marker may be lost, and its producer has written since");
            continue;
        }

        let bucket = archiver.replicas.archiving().bucket()?;
        let footer = async {
            let segment = bucket.find(log.id(), &chain.newest, first_offset, |_| true).await?;
            bucket.footer(log.id(), &segment.unwrap_or(chain.newest.segment)).await
        };
        let footer = match footer.await {
            Err(error) if error.is_loss() => {
                warn!(%error, first_offset, "a transaction stays open, because nothing says how it has ended");
                continue;
            }
            footer => footer?,
        };
        let mut own = footer.aborted.iter().filter(|one| one.producer_id == marker.producer_id);
        let committed = !own.any(|one| (one.first_offset..one.last_offset).contains(&first_offset));
        let now_ms = archiver.record_time_ms();
        let mut batch = EndMarker { committed, ..marker }.encode(now_ms).map_err(LogError::from)?;
        stamp(&mut batch, log.next_offset(), leader_epoch, TimestampType::CreateTime, now_ms)
            .map_err(LogError::from)?;
        append(partition, &batch.freeze(), leader_epoch).await?;
    }
    Ok(())
}

/// Whether the partition has lost a tail between `first_offset` and the producer's last batch. If the next leader had no
/// footer, it has written no marker. Then that batch belongs to a later transaction, which may not be decided yet.
fn has_written_across_loss(
    archiver: &Archiver,
    partition: &Partition,
    producer_id: i64,
    first_offset: i64,
) -> Result<bool, LogError> {
    let log = partition.log();
    let Some(last) = log.producer(producer_id)?.and_then(|entry| entry.batches.last().copied()) else {
        return Ok(false);
    };
    let first_epoch = log.epoch_at(first_offset)?;
    let last_epoch = log.epoch_at(last.last_offset)?;

    let image = archiver.cluster.image();
    let mut losses = image.lost_tails_of(&log.id()).iter().map(|tail| Some(tail.leader_epoch));
    Ok(losses.any(|epoch| first_epoch < epoch && epoch <= last_epoch))
}

async fn append(partition: &Partition, batches: &Bytes, leader_epoch: LeaderEpoch) -> Result<(), ArchiveError> {
    let written = partition.queue_replicated(batches, leader_epoch, GapCauses::UNKNOWN, || 0)?;
    partition.log().write_queued();
    Ok(written.done().await?)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
    use std::pin::pin;

    use super::*;
    use crate::bucket::segment::Link;
    use crate::cluster::metadata::record::Record;
    use crate::cluster::quorum::quorum_world::Quorum;
    use crate::replica::leaders::{LeaderConnection, LeaderError, LeaderFuture, Leaders};
    use crate::sim::lone_broker::LoneBroker;
    use crate::types::BrokerId;

    struct Nobody;

    impl Leaders for Nobody {
        fn connect(&self, _: BrokerId) -> LeaderFuture<'_, Box<dyn LeaderConnection>> {
            Box::pin(async { Err(LeaderError::Unregistered) })
        }

        fn call(&self, _: BrokerId, _: DescribeClusterRequest) -> LeaderFuture<'_, DescribeClusterResponse> {
            Box::pin(async { Err(LeaderError::Unregistered) })
        }
    }

    fn archive_to(end_offset: i64) -> Arc<Archive> {
        let segment = Segment { end_offset, ..Segment::default() };
        let newest = Link { segment, previous: None };
        let chain = Chain { oldest: segment, newest, end_epoch: Some(0), ..Chain::default() };
        Arc::new(Archive { number: 1, start_offset: 0, chain: Some(chain) })
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_is_deposed_before_its_turn_skips_the_archive_only_if_it_waits_for_that() {
        let quorum = Quorum::start(1).await;
        for (waits, end_offset) in [(false, 0), (true, 10)] {
            // With this setting, it needs no bucket to skip.
            let mut broker = LoneBroker::start(|topic| topic.remote = RemoteStorage::Delete).await;
            let partition = Arc::clone(&broker.partition);
            broker.elect(&[2, 1], 1);
            broker.follow(Record::ArchiveChanged { id: partition.id(), archive: archive_to(10) });
            broker.elect(&[1, 2], 2);
            assert_eq!(partition.elected_in(), Some(2));

            let archiver = Arc::new(Archiver {
                replicas: Arc::clone(&broker.replicas),
                cluster: quorum.node(1),
                leaders: Arc::new(Nobody),
                config: Arc::clone(&broker.config),
                clock: Arc::clone(&quorum.clock),
            });
            // This spawns the partition's task, which runs only at the next `await`.
            let mut keeping = pin!(keep(&archiver));
            assert!(keeping.as_mut().now_or_never().is_none());

            broker.elect(&[2, 1], 3);
            if waits {
                partition.skip_archive();
            }
            sleep(RETRY_AFTER).await;
            assert_eq!(partition.log().end_offset(), end_offset);
        }
    }
}
