//! Leaders move the log start through the quorum. The keeper deletes the objects below it later.

use futures_util::StreamExt;
use std::collections::HashSet;
use std::sync::Arc;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::tails::measure;
use super::untiering::verify_disk;
use super::{ArchiveError, Archiver, millis};
use crate::bucket::segment::Segment;
use crate::cluster::Cluster;
use crate::cluster::decide::archives::{ArchiveChange, ArchiveRequest};
use crate::cluster::metadata::archive::{ARCHIVES_SINCE, Chain, REBUILDS_SINCE};
use crate::config::topic::RemoteStorage;
use crate::log::removal::Reason;
use crate::replica::Partition;
use crate::replica::archiving::Work;
use crate::replica::clock_jumps::RetentionTime;
use crate::replica::confirmed_time::confirmed_time;
use crate::types::LeaderEpoch;

const PARTITIONS_AT_ONCE: usize = 16;

/// DeleteRecords on a leader: moves the log start up to `offset`. It needs no answer from the bucket.
pub async fn delete_records(cluster: &Cluster, partition: &Partition, offset: i64) -> Result<(), ArchiveError> {
    let leader_epoch = partition.check_leader(-1)?.leader_epoch;
    let archive = partition.archive().unwrap_or_default();
    // The first segments may be on their way, and must not bring the records back.
    let may_upload =
        partition.config().remote == RemoteStorage::Copy && cluster.image().format_version() >= ARCHIVES_SINCE;
    if (archive.chain.is_some() || partition.is_tiered() || may_upload) && offset > archive.start_offset {
        let change = ArchiveChange::Trim(None);
        cluster
            .change_archive(ArchiveRequest { id: partition.id(), leader_epoch, start_offset: offset, change })
            .await?;
    }
    partition.log().advance_start_offset(offset, Reason::DeleteRecords).await?;
    Ok(())
}

pub(super) async fn keep(archiver: &Arc<Archiver>) {
    let mut aged_at = Instant::now();
    loop {
        sleep(archiver.interval()).await;
        let checks_age = aged_at.elapsed() >= millis(archiver.config.load().log_retention_check_interval_ms);
        let mut led = archiver.replicas.partitions();
        led.retain(|one| one.archive().is_some_and(|archive| archive.chain.is_some()) && one.check_leader(-1).is_ok());
        let ids: HashSet<_> = led.iter().map(|partition| partition.id()).collect();
        let report = &archiver.replicas.archiving().report;
        report.lock().problems.retain(|(id, work), _| *work != Work::Retention || ids.contains(id));

        let may_expire = |one: &Arc<Partition>| {
            let config = one.config();
            config.retention_bytes >= 0 || (checks_age && config.retention_ms >= 0)
        };
        let needs_time = led.iter().any(may_expire);
        let confirmed = if needs_time { confirmed_time(&archiver.cluster, &archiver.replicas).await } else { None };
        let time = confirmed.as_ref();
        if checks_age && (time.is_some() || !needs_time) {
            aged_at = Instant::now();
        }
        let check = |partition: Arc<Partition>| async move {
            let work = retain(archiver, &partition, time, checks_age);
            if let Some(result) = archiver.replicas.unless_stalled(partition.log(), work).await {
                archiver.note(&partition, Work::Retention, &result);
            }
        };
        futures_util::stream::iter(led).for_each_concurrent(PARTITIONS_AT_ONCE, check).await;
    }
}

/// Gives up all segments (KIP-950). The log then starts at `start_offset` on all replicas.
pub(super) async fn clear(
    cluster: &Cluster,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    start_offset: i64,
) -> Result<(), ArchiveError> {
    let id = partition.id();
    cluster.change_archive(ArchiveRequest { id, leader_epoch, start_offset, change: ArchiveChange::Clear }).await?;
    info!(topic = %partition.topic(), partition = id.partition, start_offset, "gave up the records in the bucket");
    Ok(())
}

/// Without `time`, nothing expires.
async fn retain(
    archiver: &Archiver,
    partition: &Partition,
    time: Option<&RetentionTime>,
    checks_age: bool,
) -> Result<(), ArchiveError> {
    let Ok(_no_repair) = partition.chain_lock().try_read() else { return Ok(()) };
    // The settings must be at least as new as the epoch. The quorum begins a new one when a retention is raised.
    let leader_epoch = partition.check_leader(-1)?.leader_epoch;
    let (id, config) = (partition.id(), partition.config());
    let archive = partition.archive().unwrap_or_default();
    let Some(chain) = archive.chain else { return Ok(()) };
    if config.remote == RemoteStorage::Delete && chain.whole.is_some() {
        verify_disk(partition, partition.start_offset()).await?;
        return clear(&archiver.cluster, partition, leader_epoch, partition.start_offset()).await;
    }
    if !partition.unarchived_gap().is_empty() {
        // A repair comes first. If the chain expired, the objects after it would look like those of a deleted one.
        return Ok(());
    }
    // A whole log has its retention on the disk, and its archive follows.
    let start_offset = partition.start_offset();
    let expires = config.cleanup_delete && chain.whole.is_none() && time.is_some();
    let from_ms = match time {
        Some(time) if expires && checks_age && config.retention_ms >= 0 => time.expired_before_ms(config.retention_ms),
        _ => i64::MIN,
    };
    let needed_bytes = match u64::try_from(config.retention_bytes) {
        Ok(keep_bytes) if expires => needed_bytes(partition, &chain, keep_bytes).await?,
        _ => u64::MAX,
    };
    let newest = chain.newest.segment;
    let is_kept = |segment: &Segment| {
        segment.end_offset > start_offset
            && segment.max_timestamp_ms >= from_ms
            && newest.bytes_to_end().saturating_sub(segment.bytes_to_end()) < needed_bytes
    };
    let oldest = if is_kept(&chain.oldest) {
        Some(chain.oldest)
    } else if is_kept(&Segment { max_timestamp_ms: chain.max_timestamp_ms, ..newest }) {
        let from_offset = start_offset.max(chain.oldest.end_offset);
        archiver.replicas.archiving().bucket()?.find(id, &chain.newest, from_offset, is_kept).await.inspect_err(
            |error| {
                if error.is_loss() {
                    partition.suspect(from_offset);
                }
            },
        )?
    } else {
        None
    };
    let start_offset = start_offset.max(oldest.map_or(newest.end_offset, |oldest| oldest.base_offset));
    // The bucket may have taken long, and somebody may have raised the retention meanwhile.
    let is_new = (start_offset, oldest) != (archive.start_offset, Some(chain.oldest));
    if is_new && Arc::ptr_eq(&config, &partition.config()) {
        let change = match oldest.filter(|_| archiver.cluster.image().format_version() >= REBUILDS_SINCE) {
            Some(oldest) => ArchiveChange::TrimChain { oldest, number: archive.number },
            None => ArchiveChange::Trim(oldest),
        };
        archiver.cluster.change_archive(ArchiveRequest { id, leader_epoch, start_offset, change }).await?;
    }
    Ok(())
}

/// How much of the chain is needed to keep so many bytes, with the committed part of the tail.
async fn needed_bytes(partition: &Partition, chain: &Chain, keep_bytes: u64) -> Result<u64, ArchiveError> {
    let (log, later_bytes) =
        (partition.log(), chain.newest.segment.bytes_to_end().saturating_sub(chain.oldest.bytes_to_end()));
    if later_bytes + log.size_bytes() < keep_bytes {
        return Ok(keep_bytes);
    }
    #[cfg(any(test, feature = "testing"))]
    if crate::sim::old_bugs::OldBug::SizeCountedTwice.is_back() {
        return Ok(keep_bytes.saturating_sub(log.size_bytes()));
    }

    let truncated_bytes = log.truncated_bytes(chain.end_offset()).await?;
    let tail = chain.end_offset()..partition.high_watermark();
    let tail_bytes = measure(log, tail, keep_bytes.saturating_add(truncated_bytes)).await?;
    Ok(keep_bytes - tail_bytes.saturating_sub(truncated_bytes))
}
