//! Before a reassignment removes replicas, one that stays makes sure that they have no last intact copy.
//!
//! A new replica reads the leader's log, so it only has to check the objects that it skips. Without a new replica, one
//! that stays also reads its own log and syncs it. Damage that they find is mended while the others still exist.
//!
//! A new replica may already have a log, for example as a former replica. Then it verifies that log before it fetches.
//! That log may also have evicted records which the bucket has given up since. It gets them back first.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::FetchPartition;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};

use super::leaders::Leaders;
use super::mender::Connections;
use super::replicator::Replicator;
use super::{Partition, ReplicaManager};
use crate::bucket::BucketError;
use crate::cluster::decide::shrinking::verifier;
use crate::cluster::{MetadataImage, PartitionState};
use crate::config::topic::RemoteStorage;
use crate::log::LogError;
use crate::log::patch::{PATCH_BYTES, PATCH_RUNS};
use crate::protocol::record_batch::BatchView;
use crate::types::BrokerId;
use crate::types::task::JoinSet;
use crate::types::vital::vital;

const PARTITIONS_AT_ONCE: usize = 32;
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The partitions of other log directories wait meanwhile.
pub(super) const READ_WITHIN: Duration = Duration::from_secs(30);
/// If a verification has waited for longer than this in all, it reads the log again before it ends.
const LONGEST_WAIT: Duration = Duration::from_hours(1);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("this replica has damaged records, and copies them from the others")]
    Damaged,
    #[error("this replica's disk does not answer")]
    Stalled,
    #[error("the bucket has lost offset {0}, so the leader must first upload it again")]
    LostObject(i64),
    #[error(
        "the bucket does not keep the older records of broker {0}, so this replica must first copy them. If it is new and cannot, cancel the reassignment, and repeat it when this broker has deleted its former replica"
    )]
    OlderRecords(BrokerId),
    #[error("the partition has no leader")]
    NoLeader,
    #[error("broker {0} does not say what its disk has")]
    Silent(BrokerId),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
}

/// How far a replica has read its log.
#[derive(Default)]
struct Progress {
    read_end: i64,
    /// The time of the first read, and [`crate::types::lease::Lease::absences`] then.
    began: Option<(Instant, u64)>,
    /// The time of all reads.
    reading: Duration,
}

impl Progress {
    /// Whether the disk has had much more time to fail than the reads took.
    fn is_outdated(&self, absences: u64) -> bool {
        self.began.is_some_and(|(at, known)| known != absences || at.elapsed() > self.reading + LONGEST_WAIT)
    }
}

struct Verifier {
    replicator: Arc<Replicator>,
    turns: Semaphore,
    /// One read at a time leaves the disks to clients.
    reading: Mutex<()>,
}

pub(super) async fn keep(replicator: &Arc<Replicator>) {
    let pending = &replicator.replicas.pending_changes.handover;
    let turns = Semaphore::new(PARTITIONS_AT_ONCE);
    let verifier = Arc::new(Verifier { replicator: Arc::clone(replicator), turns, reading: Mutex::new(()) });
    let mut running = HashSet::new();
    let mut tasks = JoinSet::new();

    loop {
        let ids = tokio::select! {
            biased;
            Some(Ok(id)) = tasks.join_next() => {
                running.remove(&id);
                vec![id]
            }
            () = pending.some() => pending.take(),
        };
        for id in ids {
            let Some(partition) = replicator.replicas.partition(id.topic_id, id.partition) else { continue };
            if verifier.is_needed(&partition) && running.insert(id) {
                let verifier = Arc::clone(&verifier);
                tasks.spawn(vital(async move {
                    verifier.run(&partition).await;
                    id
                }));
            }
        }
    }
}

impl Verifier {
    fn is_needed(&self, partition: &Partition) -> bool {
        let image = self.replicator.cluster.image();
        let is_shrinking = image.partition(&partition.id()).is_some_and(|state| state.is_shrinking());
        !partition.is_gone() && (is_shrinking || partition.has_unverified_log())
    }

    /// Returns when the reassignment needs nothing more from this replica.
    async fn run(&self, partition: &Partition) {
        let mut progress = Progress::default();
        let mut has_warned = false;
        while self.is_needed(partition) {
            if let Err(why) = self.try_to_complete(partition, &mut progress).await
                && !std::mem::replace(&mut has_warned, true)
            {
                warn!(topic = %partition.topic(), partition = partition.id().partition, %why, "a reassignment waits, because it could remove the last intact copy. To remove a replica anyway, stop its broker and then run `ottla reassign-partitions --additional`. If this replica is damaged, run `ottla cluster unregister --force` for that broker first");
            }
            sleep(RETRY_AFTER).await;
        }
    }

    async fn try_to_complete(&self, partition: &Partition, progress: &mut Progress) -> Result<(), Obstacle> {
        let Replicator { replicas, cluster, leaders, .. } = &*self.replicator;
        let _turn = self.turns.acquire().await;
        let image = cluster.image();
        let id = partition.id();

        // Once it knows the reassignment, a replica that will be alone syncs each write.
        let partition_epoch = partition.leadership().partition_epoch;
        let is_applied = image.partition(&id).is_some_and(|state| state.partition_epoch == partition_epoch);
        let is_new = partition.has_unverified_log();
        if !is_applied || !(is_new || verifier(&image, &id) == Some(replicas.broker_id())) {
            return Ok(());
        }

        // A new replica does not know the high watermark yet.
        let log = partition.log();
        let end_offset = if is_new { log.end_offset() } else { partition.high_watermark() };
        while progress.read_end.max(log.start_offset()) < end_offset.min(log.end_offset()) {
            if !self.is_needed(partition) {
                return Ok(());
            }
            let began = Instant::now();
            progress.read_end = self.read_some(partition, progress.read_end, end_offset.min(log.end_offset())).await?;
            progress.began.get_or_insert((began, cluster.lease().absences()));
            progress.reading += began.elapsed();
        }
        verify_objects(replicas, &**leaders, &image, partition, log.start_offset()).await?;
        log.flush().await?;

        if is_new {
            // Its first fetch may complete the reassignment.
            self.learn_log_start(&image, partition).await?;
        } else if partition.is_mended() {
            // Otherwise a crash could bring back damage that the other replicas have just mended.
            let synced = timeout(READ_WITHIN, log.place().store.sync_replacements()).await;
            synced.map_err(|_| Obstacle::Stalled)?.map_err(LogError::from)?;
        } else {
            return Err(Obstacle::Damaged);
        }
        self.check_backfilled(&image, partition).await?;

        if progress.is_outdated(cluster.lease().absences()) {
            *progress = Progress::default();
        } else if is_new {
            // All damage is known now, and keeps this replica out of the ISR until it is mended.
            partition.note_log_verified();
        } else if let Err(error) = cluster.shrink(id, partition_epoch).await {
            debug!(partition = %id, %error, "the reassignment is not complete yet");
        }
        Ok(())
    }

    /// Only the leader can tell a log of 0.2.0 whether the partition has records below its local start.
    async fn learn_log_start(&self, image: &MetadataImage, partition: &Partition) -> Result<(), Obstacle> {
        if !partition.may_have_evicted()? {
            return Ok(());
        }
        let id = partition.id();
        let leader = image.partition(&id).filter(|state| state.has_leader()).ok_or(Obstacle::NoLeader)?.leader;

        let Replicator { replicas, leaders, .. } = &*self.replicator;
        let mut connections = Connections::new(&**leaders, image, replicas.broker_id(), id);
        let least_start = partition.archive().map_or(0, |archive| archive.start_offset);
        Ok(partition.note_leader_log_start(local_start(&mut connections, leader, least_start).await?)?)
    }

    /// Records below this replica's local start need a place, if the bucket does not keep them.
    async fn check_backfilled(&self, image: &MetadataImage, partition: &Partition) -> Result<(), Obstacle> {
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::RemovedUnverified.is_back() {
            return Ok(());
        }
        let id = partition.id();
        let is_new = partition.has_unverified_log();
        // While the archive is deleted, a new replica is asked again once it is in sync (`decide/shrinking.rs`).
        let loses_archive = !is_new && partition.config().remote == RemoteStorage::Delete && partition.is_tiered();
        let gap = partition.untiered_gap();
        let Some(state) = image.partition(&id).filter(|_| loses_archive || !gap.is_empty()) else { return Ok(()) };
        let needed_from = if loses_archive { partition.start_offset() } else { gap.start };

        let Replicator { replicas, leaders, .. } = &*self.replicator;
        let mut connections = Connections::new(&**leaders, image, replicas.broker_id(), id);
        for broker in state.removing().iter().copied().filter(|broker| image.broker(*broker).is_some()) {
            // One that restarts is waited for, but not a new one that never joined.
            let has_never_joined = state.adding().contains(&broker) && !state.isr.contains(&broker);
            // Nothing else would let a new replica take the place of a dead one.
            let is_dead =
                image.is_active(state.leader) && !image.is_active(broker) && !partition.awaits_start_of(broker);
            if has_never_joined || (is_new && is_dead) {
                continue;
            }

            let start_offset = local_start(&mut connections, broker, needed_from).await?;
            if start_offset < partition.log().start_offset() {
                partition.note_older_start(start_offset);
                return Err(Obstacle::OlderRecords(broker));
            }
        }
        Ok(())
    }

    /// Returns where to go on. The store compares the checksums.
    async fn read_some(&self, partition: &Partition, from_offset: i64, end_offset: i64) -> Result<i64, Obstacle> {
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::RemovedUnverified.is_back() {
            return Ok(end_offset);
        }
        let _alone = self.reading.lock().await;
        self.replicator.replicas.pending_changes.stalled.check(partition.log())?;
        let from_offset = from_offset.max(partition.log().start_offset());
        // The next damaged run may still be intact elsewhere.
        let most_runs = if partition.is_lost(from_offset) { 1 } else { PATCH_RUNS };
        let read = partition.log().begin_patch(from_offset..end_offset, most_runs);
        let patch = timeout(READ_WITHIN, read).await.map_err(|_| Obstacle::Stalled)??;

        // What no replica has is no reason to keep one.
        if let Some(error) = patch.damage.as_ref().filter(|_| !partition.is_lost(from_offset)) {
            partition.read_failed(error);
            if !partition.has_unverified_log() {
                return Err(Obstacle::Damaged);
            }
        }
        Ok(patch.offsets.end)
    }
}

/// Downloads the objects whose records are on the disks that the partition's reassignment removes. A damaged one is
/// reported, so that the leader uploads it again. The other disks prove nothing: they may have damage that nobody has read.
///
/// The caller has read its own records from `end_offset` on.
pub(crate) async fn verify_objects(
    replicas: &ReplicaManager,
    leaders: &dyn Leaders,
    image: &MetadataImage,
    partition: &Partition,
    end_offset: i64,
) -> Result<(), Obstacle> {
    #[cfg(any(test, feature = "testing"))]
    if crate::sim::old_bugs::OldBug::RemovedUnverified.is_back() {
        return Ok(());
    }
    let id = partition.id();
    let stays =
        |state: &&PartitionState| !state.removing().is_empty() && !state.removing().contains(&replicas.broker_id());
    let Some(state) = image.partition(&id).filter(stays) else { return Ok(()) };
    let archive = partition.archive().unwrap_or_default();
    let Some(chain) = archive.tiered().filter(|_| image.verifies_drops() && partition.config().remote.is_enabled())
    else {
        return Ok(());
    };
    if end_offset <= archive.start_offset {
        return Ok(());
    }

    let mut connections = Connections::new(leaders, image, replicas.broker_id(), id);
    let start_offset = start_of_removed(&mut connections, image, state, partition, archive.start_offset).await?;

    let mut next = partition.handed_over_end().unwrap_or(start_offset).max(archive.start_offset);
    while next < end_offset.min(chain.end_offset()) {
        let bucket = replicas.archiving().bucket()?.retrying();
        let (segment_end, is_intact) = bucket.verify_at(id, &chain.newest, next).await?;

        if !is_intact {
            replicas.archiving().report_lost(id, next);
            for broker in state.removing().iter().filter(|broker| image.broker(**broker).is_some()) {
                if may_have(&mut connections, *broker, next).await {
                    return Err(Obstacle::LostObject(next));
                }
            }
        }
        next = segment_end;
        partition.note_handed_over(next);
    }
    Ok(())
}

/// The lowest local start of the removed replicas. If one is dead, the ISR stands in for it: the objects below the
/// start of the ISR were downloaded before their eviction.
async fn start_of_removed(
    connections: &mut Connections<'_>,
    image: &MetadataImage,
    state: &PartitionState,
    partition: &Partition,
    log_start: i64,
) -> Result<i64, Obstacle> {
    let offline = || state.removing().iter().copied().filter(|broker| !image.is_active(*broker));
    if let Some(broker) = offline().find(|broker| image.broker(*broker).is_some() && partition.awaits_start_of(*broker))
    {
        return Err(Obstacle::Silent(broker));
    }
    let asks_isr = offline().next().is_some() && !state.is_shrinking();

    let mut start_offset = i64::MAX;
    for broker in state.replicas.iter().copied().filter(|broker| image.is_active(*broker)) {
        if state.removing().contains(&broker) || (asks_isr && state.isr.contains(&broker)) {
            let told = local_start(connections, broker, log_start).await?;
            partition.note_start_of(broker, told);
            start_offset = start_offset.min(told);
        }
    }
    Ok(start_offset)
}

fn records_from(offset: i64) -> FetchPartition {
    FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(PATCH_BYTES as i32)
}

/// False if the replica says that it lacks this record. Then waiting cannot bring it back.
async fn may_have(connections: &mut Connections<'_>, broker: BrokerId, offset: i64) -> bool {
    let Some(answer) = connections.fetch(broker, records_from(offset)).await else { return true };

    match ResponseError::try_from_code(answer.error_code) {
        None | Some(ResponseError::CorruptMessage) => {
            let records = answer.records.unwrap_or_default();
            BatchView::parse(&records).is_ok_and(|first| first.header.base_offset <= offset)
        }
        Some(ResponseError::OffsetOutOfRange | ResponseError::OffsetMovedToTieredStorage) => false,
        Some(_) => true,
    }
}

/// The first offset on another replica's disk. `i64::MAX` if it has nothing, or if its log directory is offline.
async fn local_start(connections: &mut Connections<'_>, broker: BrokerId, log_start: i64) -> Result<i64, Obstacle> {
    let answer = connections.fetch(broker, records_from(log_start)).await.ok_or(Obstacle::Silent(broker))?;

    match ResponseError::try_from_code(answer.error_code) {
        // Retention may have gone on there while this replica was away.
        None | Some(ResponseError::CorruptMessage) => Ok(log_start.max(answer.log_start_offset)),
        Some(ResponseError::OffsetMovedToTieredStorage) => Ok(answer.log_start_offset),
        Some(ResponseError::OffsetOutOfRange) => Ok(i64::MAX),
        // An open log tells its start even if a read has failed. That error may pass.
        Some(ResponseError::KafkaStorageError) if answer.log_start_offset < 0 => Ok(i64::MAX),
        Some(_) => Err(Obstacle::Silent(broker)),
    }
}
