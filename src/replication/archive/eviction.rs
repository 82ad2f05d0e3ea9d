//! Each replica drops from its disk what is deleted, and what `local.retention.*` leaves to the bucket. The disk budget
//! evicts too (`node/disk_budget.rs`).

use futures_util::future::join_all;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::{Archiver, millis};
use crate::log::LogError;
use crate::log::removal::Reason;
use crate::replica::Partition;
use crate::store::Retention;

const PARTITIONS_AT_ONCE: usize = 16;
const RUNS_AT_ONCE: usize = 1000;

pub(super) async fn keep(archiver: &Archiver) {
    let (replicas, changed) = (&archiver.replicas, &archiver.replicas.archiving().to_evict);
    let changes = || (replicas.changes(), replicas.archiving().may_evict());
    let (mut checked_at, mut checked_changes) = (Instant::now(), changes());
    // A follower may learn of a segment before it knows that its records are committed.
    let mut again = Vec::new();
    loop {
        let _ = timeout(archiver.interval(), changed.some()).await;
        let ids = changed.take().into_iter().chain(std::mem::take(&mut again));
        let mut partitions: Vec<_> = ids.filter_map(|id| replicas.partition(id.topic_id, id.partition)).collect();
        let check = millis(archiver.config.load().log_retention_check_interval_ms);
        let is_reconfigured = checked_changes != changes() && checked_at.elapsed() >= archiver.interval();
        if checked_at.elapsed() >= check || is_reconfigured {
            (checked_at, checked_changes) = (Instant::now(), changes());
            partitions = replicas.partitions();
        }
        partitions.sort_by_key(|partition| partition.id());
        partitions.dedup_by_key(|partition| partition.id());
        for some in partitions.chunks(PARTITIONS_AT_ONCE) {
            let unfinished = join_all(some.iter().map(|partition| try_to_evict(archiver, partition))).await;
            again.extend(some.iter().zip(unfinished).filter(|(_, is_open)| *is_open).map(|(one, _)| one.id()));
        }
    }
}

/// Returns whether the next round must look at the partition again.
async fn try_to_evict(archiver: &Archiver, partition: &Partition) -> bool {
    let Some(archive) = partition.archive() else { return false };
    let is_behind = partition.high_watermark() < archive.end_offset()
        || partition.gap().is_some()
        || partition.must_keep_deleted_offsets();
    let awaited_follower = partition.awaits_follower();

    let eviction = evict(archiver, partition, archive.start_offset);
    let Some(result) = archiver.replicas.unless_stalled(partition.log(), eviction).await else {
        return true;
    };
    match result {
        Ok(()) | Err(LogError::OffsetOutOfRange { .. } | LogError::Truncating(_)) => {}
        Err(_) if partition.is_gone() => {}
        // The records stay until the bucket answers, or until the disk budget needs their space.
        Err(LogError::Bucket(_)) => return true,
        Err(error) => {
            warn!(topic = %partition.topic(), partition = partition.id().partition, %error, "cannot drop archived records from the disk");
        }
    }
    is_behind || awaited_follower || partition.awaits_follower()
}

async fn evict(archiver: &Archiver, partition: &Partition, start_offset: i64) -> Result<(), LogError> {
    let (log, config) = (partition.log(), partition.config());
    if !partition.must_keep_deleted_offsets() {
        log.advance_start_offset(start_offset.min(partition.high_watermark()), Reason::LogStart).await?;
    }
    if partition.gap().is_some() {
        // The leader may have nothing left to compare this log with.
        partition.skip_archive();
    }
    let older_than_ms = config.local_retention_ms.map(|ms| archiver.clock.wall_ms().saturating_sub(ms));
    let keep_bytes = config.local_retention_bytes;
    if (older_than_ms.is_none() && keep_bytes.is_none()) || partition.belongs_on_disk() || partition.awaits_follower() {
        return Ok(());
    }
    // Kafka's files stay until `ottla adopt --finish`, so nothing would be won.
    let place = log.place();
    let store = archiver.replicas.stores().iter().find(|store| place.is_in(store));
    if store.is_some_and(|store| store.borrowers().binary_search(&place.local_id).is_ok()) {
        return Ok(());
    }

    // Records without a timestamp leave the disk as soon as the bucket has them.
    let retention = Retention { older_than_ms, keep_bytes, end_offset: i64::MAX, untimed_end_offset: i64::MAX };
    loop {
        partition.evict_below(partition.eviction_target(retention).await?).await?;

        let local_start = log.start_offset();
        let Some(older_than_ms) = older_than_ms.filter(|_| local_start < partition.evictable_end()) else {
            return Ok(());
        };
        partition.evict_below(end_of_future_runs(partition, archiver.clock.wall_ms(), older_than_ms).await?).await?;
        if log.start_offset() == local_start {
            return Ok(());
        }
    }
}

/// A timestamp in the future would keep all later records on the disk (KAFKA-20609). But such runs are at least as old
/// as the run after them, and as the last upload. Returns the end of the first ones if they have expired by that.
async fn end_of_future_runs(partition: &Partition, now_ms: i64, older_than_ms: i64) -> Result<i64, LogError> {
    let place = partition.log().place();
    let local_start = partition.log().start_offset();
    let first = place.store.list_runs(place.local_id, local_start, 1).await?;
    if first.iter().all(|run| run.max_timestamp_ms <= now_ms) {
        return Ok(local_start);
    }

    let runs = place.store.list_runs(place.local_id, local_start, RUNS_AT_ONCE).await?;
    let (future, later) = runs.split_at(runs.iter().take_while(|run| run.max_timestamp_ms > now_ms).count());
    let uploaded_ms = partition.archive().and_then(|archive| archive.chain).map(|chain| chain.committed_ms);
    let mut written_before = uploaded_ms.into_iter().chain(later.first().map(|run| run.max_timestamp_ms));
    let have_expired = written_before.any(|ms| ms < older_than_ms);
    Ok(future.last().filter(|_| have_expired).map_or(local_start, |last| last.last_offset + 1))
}
