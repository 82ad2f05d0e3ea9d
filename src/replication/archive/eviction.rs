//! Each replica drops from its disk what is deleted, and what `local.retention.*` leaves to the bucket. The disk budget
//! evicts too (`node/disk_budget.rs`).

use tokio::time::{Instant, timeout};
use tracing::warn;

use super::{Archiver, millis};
use crate::log::LogError;
use crate::replica::Partition;
use crate::store::Retention;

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
        for partition in partitions {
            let Some(archive) = partition.archive() else { continue };
            if partition.high_watermark() < archive.end_offset() || partition.gap().is_some() {
                again.push(partition.id());
            }
            match evict(archiver, &partition, archive.start_offset).await {
                Ok(()) | Err(LogError::OffsetOutOfRange { .. } | LogError::Truncating(_)) => {}
                Err(_) if partition.is_gone() => {}
                Err(error) => {
                    warn!(topic = %partition.topic(), partition = partition.id().partition, %error, "cannot drop archived records from the disk");
                }
            }
        }
    }
}

async fn evict(archiver: &Archiver, partition: &Partition, start_offset: i64) -> Result<(), LogError> {
    let (log, config) = (partition.log(), partition.config());
    log.evict(start_offset.min(partition.high_watermark())).await?;
    if partition.gap().is_some() {
        // The leader may have nothing left to compare this log with.
        partition.skip_archive();
    }
    if partition.take_archived_damage() {
        return log.evict(partition.evictable_end()).await;
    }
    let older_than_ms = config.local_retention_ms.map(|ms| archiver.clock.wall_ms().saturating_sub(ms));
    let keep_bytes = config.local_retention_bytes;
    if older_than_ms.is_none() && keep_bytes.is_none() {
        return Ok(());
    }
    // The disk may have the last copy. It stays until the disk budget needs the space.
    if archiver.replicas.bucket().is_some_and(|bucket| bucket.objects().has_vanished()) {
        return Ok(());
    }
    // Kafka's files stay until `ottla adopt --finish`, so nothing would be won.
    let place = log.place();
    let store = archiver.replicas.stores().iter().find(|store| place.is_in(store));
    if store.is_some_and(|store| store.borrowers().binary_search(&place.local_id).is_ok()) {
        return Ok(());
    }
    partition.evict(Retention { older_than_ms, keep_bytes, end_offset: i64::MAX }).await.map(drop)
}
