//! Watches the tails of the partitions that this broker leads, and uploads those that are due.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::upload::{Extent, Paces, Upload};
use super::{ArchiveError, Archiver, catching_panics};
use crate::cluster::decide::archives::{ArchiveChange, ArchiveRequest};
use crate::cluster::metadata::archive::{Archive, REBUILDS_SINCE};
use crate::config::TopicConfig;
use crate::config::topic::RemoteStorage;
use crate::log::{LogError, PartitionLog};
use crate::replica::archiving::Work;
use crate::replica::{Chosen, Partition};
use crate::types::task::JoinSet;
use crate::types::{LeaderEpoch, TopicIdPartition};

pub(super) const SEGMENT_BYTES: u64 = 16 * 1024 * 1024;
const SEGMENT_MS: i64 = 24 * 3600 * 1000;
/// One connection to a cloud is slower than one producer, so a commit has up to this many segments.
const COMMIT_SEGMENTS: u64 = 4;
const PARTITIONS_AT_ONCE: usize = 16;

/// If all tails are longer than this, or than a quarter of the disks, the longest go early.
const MOST_TAIL_BYTES: u64 = 4 * 1024 * 1024 * 1024;
/// A shorter tail is not worth a request, however full the disk is.
const LEAST_EARLY_BYTES: u64 = 16 * 1024;
/// A longer tail is a backlog. The log reports its progress, and it is not measured again after each commit.
const BACKLOG_BYTES: u64 = 256 * 1024 * 1024;
const PROGRESS_EVERY: Duration = Duration::from_secs(30);

/// Fast producers would fill a small disk within an interval. So this often, tails are looked at if the disks have
/// changed by so much.
const QUICK_CHECK: Duration = Duration::from_millis(100);
const GROWTH_BYTES: u64 = 4 * 1024 * 1024;

const RUNS_AT_ONCE: usize = 1000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Due {
    /// Only to learn the tail's size and age.
    Measure,
    FullSegments,
    Everything,
    Rewrite,
}

#[derive(Clone, Copy)]
struct Tail {
    leader_epoch: LeaderEpoch,
    /// As [`Upload::backlog_end`].
    backlog_end: i64,
    /// Its size when [`Partition::written_bytes`] was the second number.
    measured: Option<(u64, u64)>,
    /// The time of its first record.
    since_ms: Option<i64>,
    rests_until: Instant,
    is_busy: bool,
    /// Whether the last commit has failed.
    lacks_quorum: bool,
}

struct Tails {
    archiver: Arc<Archiver>,
    paces: Arc<Paces>,
    /// For one upload from a log directory that hangs.
    stalled_turn: Arc<Semaphore>,
    copied: Chosen,
    known: BTreeMap<TopicIdPartition, Tail>,
    due: VecDeque<(Arc<Partition>, Due)>,
    running: JoinSet<(Arc<Partition>, Tail)>,
    /// When the log last told of a backlog, while there is one.
    told_at: Option<Instant>,
}

pub(super) async fn upload_when_due(archiver: &Arc<Archiver>) {
    if archiver.replicas.bucket().is_none() {
        return;
    }
    let (paces, copied, known, due) = Default::default();
    let stalled_turn = Arc::new(Semaphore::new(1));
    let mut tails = Tails {
        archiver: Arc::clone(archiver),
        paces,
        stalled_turn,
        copied,
        known,
        due,
        running: JoinSet::new(),
        told_at: None,
    };
    let (mut looked_at, mut looked_bytes) = (Instant::now(), 0);
    loop {
        tokio::select! {
            biased;
            Some(Ok((partition, tail))) = tails.running.join_next() => tails.ended(partition, tail),
            () = sleep(QUICK_CHECK.min(archiver.interval())) => {}
        }
        let live_bytes: u64 = archiver.replicas.stores().iter().map(|store| store.live_bytes()).sum();
        let is_asked = !archiver.replicas.archiving().to_upload.is_empty();
        let is_urgent = live_bytes.abs_diff(looked_bytes) >= GROWTH_BYTES || is_asked || tails.is_full();
        if looked_at.elapsed() >= archiver.interval() || (is_urgent && looked_at.elapsed() >= QUICK_CHECK) {
            (looked_at, looked_bytes) = (Instant::now(), live_bytes);
            tails.look();
        }
        tails.begin_uploads();
    }
}

impl Tails {
    fn is_full(&self) -> bool {
        self.archiver.replicas.archiving().is_full.load(Ordering::Relaxed)
    }

    fn look(&mut self) {
        let (replicas, now_ms) = (&self.archiver.replicas, self.archiver.clock.wall_ms());
        self.copied.follow(replicas, |partition| partition.config().remote == RemoteStorage::Copy);
        let mut before = std::mem::take(&mut self.known);
        let (mut by_topic, mut waiting, mut due) = (BTreeMap::<Arc<str>, u64>::new(), Vec::new(), Vec::new());
        let (mut backlog_bytes, mut full_segments) = (0, BTreeMap::<Arc<str>, u64>::new());
        let asked = BTreeSet::from_iter(replicas.archiving().to_upload.take());
        for partition in self.copied.partitions() {
            let Ok(leadership) = partition.check_leader(-1) else { continue };
            let known = before.remove(&partition.id()).filter(|tail| tail.leader_epoch == leadership.leader_epoch);
            let mut tail = known.unwrap_or_else(|| Tail::new(partition, leadership.leader_epoch));
            let (reason, bytes) = (tail.due(partition, now_ms), tail.bytes(partition));
            *by_topic.entry(Arc::clone(partition.topic())).or_default() += bytes;
            *full_segments.entry(Arc::clone(partition.topic())).or_default() +=
                bytes / segment_bytes(&partition.config()).max(1);
            backlog_bytes += bytes.saturating_sub(SEGMENT_BYTES);
            match reason {
                _ if tail.is_busy || tail.rests_until > Instant::now() => {}
                Some(reason) => due.push((tail.rests_until, Arc::clone(partition), reason)),
                None if asked.contains(&partition.id()) && bytes >= LEAST_EARLY_BYTES => {
                    due.push((tail.rests_until, Arc::clone(partition), Due::Everything));
                }
                None if !partition.stays_whole() && bytes >= LEAST_EARLY_BYTES => waiting.push((bytes, partition)),
                None => {}
            }
            self.known.insert(partition.id(), tail);
        }
        // Whoever had its turn last comes last.
        due.sort_by_key(|(rested_at, ..)| *rested_at);
        self.due = due.into_iter().map(|(_, partition, reason)| (partition, reason)).collect();
        let early = self.longest(waiting);
        self.due.extend(early.into_iter().map(|partition| (partition, Due::Everything)));
        let mut report = replicas.archiving().report.lock();
        (report.tails, report.full_segments, report.backlog_bytes) = (by_topic, full_segments, backlog_bytes);
        let has_tail = |id| self.known.get(&id).is_some_and(|tail| tail.since_ms.is_some());
        report.problems.retain(|(id, work), _| *work != Work::Upload || has_tail(*id));
        drop(report);
        self.tell_progress(backlog_bytes);
    }

    /// Of the tails that are not due, those that must go so that the others fit on the disks.
    fn longest(&self, mut waiting: Vec<(u64, &Arc<Partition>)>) -> Vec<Arc<Partition>> {
        let mut bytes: u64 = waiting.iter().map(|(bytes, _)| bytes).sum();
        let most_bytes = match self.archiver.replicas.archiving().space_bytes.load(Ordering::Relaxed) {
            0 => MOST_TAIL_BYTES,
            space_bytes => MOST_TAIL_BYTES.min(space_bytes / 4),
        };
        waiting.sort_by_key(|(bytes, _)| Reverse(*bytes));
        let early = waiting.into_iter().take_while(|(own_bytes, _)| {
            let is_over = bytes > most_bytes;
            bytes -= own_bytes;
            is_over
        });
        early.map(|(_, partition)| Arc::clone(partition)).collect()
    }

    fn tell_progress(&mut self, backlog_bytes: u64) {
        match self.told_at {
            None if backlog_bytes < BACKLOG_BYTES => {}
            Some(at) if at.elapsed() < PROGRESS_EVERY => {}
            Some(_) if backlog_bytes == 0 => {
                self.told_at = None;
                info!("the bucket has caught up");
            }
            _ => {
                self.told_at = Some(Instant::now());
                info!(left_mb = backlog_bytes / 1_000_000, "records wait to be copied to the bucket");
            }
        }
    }

    fn begin_uploads(&mut self) {
        while self.running.len() < PARTITIONS_AT_ONCE
            && let Some((partition, due)) = self.due.pop_front()
        {
            let may_upload = self.archiver.may_upload();
            let Some(known) = self.known.get_mut(&partition.id()) else { continue };
            if known.is_busy || (due != Due::Measure && !may_upload) {
                continue;
            }
            let (archiver, paces, mut tail) = (Arc::clone(&self.archiver), Arc::clone(&self.paces), *known);
            known.is_busy = true;
            // A disk that hangs may still be readable, and may have the only copy. But it must not take all turns.
            let is_stalled = archiver.replicas.is_stalled(partition.log());
            let stalled_turn = is_stalled.then(|| Arc::clone(&self.stalled_turn).try_acquire_owned().ok()).flatten();
            self.running.spawn(async move {
                let Ok(no_repair) = partition.chain_lock().try_read() else {
                    // The last problem is not over, so nothing is noted.
                    tail.rests_until = Instant::now() + QUICK_CHECK;
                    return (Arc::clone(&partition), tail);
                };

                let began = Instant::now();
                let work = catching_panics(tail.work(&archiver, &paces, &partition, due));
                let result = match stalled_turn {
                    Some(_turn) => Some(work.await),
                    None => archiver.replicas.unless_stalled(partition.log(), work).await,
                };
                drop(no_repair);
                let Some(result) = result else {
                    // As a problem of uploads, it would also refuse the producers of other log directories.
                    tail.rests_until = Instant::now() + archiver.interval();
                    return (Arc::clone(&partition), tail);
                };
                match &result {
                    Err(ArchiveError::Log(error)) => drop(partition.read_failed(error)),
                    Err(ArchiveError::Bucket(error)) if error.is_loss() => partition.request_audit(),
                    Ok(1..) => archiver.replicas.archiving().end_outage(),
                    _ => {}
                }
                archiver.note(&partition, Work::Upload, &result);
                tail.lacks_quorum = matches!(result, Err(ArchiveError::Cluster(_)));
                tail.rests_until = Instant::now()
                    + match result {
                        Ok(0) if due != Due::Measure => QUICK_CHECK,
                        Ok(_) => Duration::ZERO,
                        // An upload holds compaction back, which must go on while the bucket hangs.
                        Err(_) if partition.stays_whole() => archiver.interval() + 3 * began.elapsed(),
                        Err(_) => archiver.interval(),
                    };
                (partition, tail)
            });
        }
    }

    fn ended(&mut self, partition: Arc<Partition>, mut tail: Tail) {
        let known = self.known.get_mut(&partition.id());
        let Some(known) = known.filter(|known| known.leader_epoch == tail.leader_epoch) else { return };
        // A short rest waits for the next look, or a partition that is always due would upload without a pause.
        let is_long = tail.bytes(&partition) >= segment_bytes(&partition.config());
        let due = tail.due(&partition, self.archiver.clock.wall_ms());
        *known = tail;
        self.due.extend(due.filter(|_| is_long && tail.rests_until <= Instant::now()).map(|due| (partition, due)));
    }
}

impl Tail {
    fn new(partition: &Partition, leader_epoch: LeaderEpoch) -> Self {
        let (backlog_end, rests_until) = (partition.log().end_offset(), Instant::now());
        Self {
            leader_epoch,
            backlog_end,
            measured: None,
            since_ms: None,
            rests_until,
            is_busy: false,
            lacks_quorum: false,
        }
    }

    fn bytes(&self, partition: &Partition) -> u64 {
        let now = |(bytes, written_bytes): (u64, u64)| bytes + partition.written_bytes().saturating_sub(written_bytes);
        self.measured.map_or(0, now).min(partition.log().size_bytes())
    }

    fn due(&mut self, partition: &Partition, now_ms: i64) -> Option<Due> {
        let (config, archive) = (partition.config(), partition.archive().unwrap_or_default());
        let written_bytes = partition.written_bytes();
        let offsets = tail_offsets(partition, &archive);
        if offsets.is_empty() {
            (self.measured, self.since_ms) = (Some((0, written_bytes)), None);
        }
        if self.measured.is_none() {
            return Some(Due::Measure);
        }
        if needs_rewrite(partition, &archive, now_ms) {
            return Some(Due::Rewrite);
        }
        if offsets.is_empty() {
            return None;
        }
        // Producers may send old timestamps, which must not make a segment of each batch.
        let committed_ms = archive.chain.map_or(0, |chain| chain.committed_ms);
        let age_ms = now_ms.saturating_sub(committed_ms.max(*self.since_ms.get_or_insert(now_ms)));
        let (bytes, segment_bytes) = (self.bytes(partition), segment_bytes(&config));
        let is_over = config.local_retention_bytes.is_some_and(|most| most < segment_bytes && bytes >= most);
        let is_over = is_over && !partition.stays_whole();
        if age_ms >= segment_ms(&config) || is_over {
            return Some(Due::Everything);
        }
        (bytes >= segment_bytes).then_some(Due::FullSegments)
    }

    /// Returns how many bytes the archive has got.
    async fn work(
        &mut self,
        archiver: &Archiver,
        paces: &Paces,
        partition: &Partition,
        due: Due,
    ) -> Result<u64, ArchiveError> {
        if self.lacks_quorum {
            // This changes nothing. Without it, each try would leave segments that nobody commits.
            let (id, leader_epoch, change) = (partition.id(), self.leader_epoch, ArchiveChange::Trim(None));
            archiver.cluster.change_archive(ArchiveRequest { id, leader_epoch, start_offset: 0, change }).await?;
        }
        let (log, archive) = (partition.log(), partition.archive().unwrap_or_default());
        if archiver.cluster.image().format_version() >= REBUILDS_SINCE && partition.is_chain_outdated(&archive)? {
            partition.suspect(archive.end_offset() - 1);
            // The problems of a tail that is not measured are forgotten, so the log would repeat this one all the time.
            if due != Due::Measure {
                let why = "the archive may have deleted keys, and must be rebuilt first";
                return Err(ArchiveError::Waits(why.to_owned()));
            }
        }

        let mut bytes = 0;
        // A replica with a gap would upload it. One that has just begun to lead does not know yet what is stable.
        let is_complete = partition.is_mended() && partition.unarchived_gap().is_empty() && !log.is_truncating();
        if due != Due::Measure && is_complete && partition.high_watermark() >= archive.end_offset() {
            let (stable_offset, segment_bytes) = (partition.last_stable_offset(), segment_bytes(&partition.config()));
            let stable = tail_offsets(partition, &archive).start..stable_offset;
            let extent = match due {
                Due::Rewrite if stable_offset >= archive.end_offset() => Extent::Rewrite,
                _ if stable.is_empty() => Extent::Tail(0),
                Due::FullSegments => {
                    Extent::Tail(measure(log, stable, COMMIT_SEGMENTS * segment_bytes).await? / segment_bytes)
                }
                _ => Extent::Tail(COMMIT_SEGMENTS),
            };
            if extent != Extent::Tail(0) {
                let Self { leader_epoch, backlog_end, .. } = *self;
                let (bucket, archive) = (archiver.replicas.archiving().bucket()?, &*archive);
                let upload = Upload {
                    archiver,
                    bucket,
                    paces,
                    partition,
                    leader_epoch,
                    archive,
                    stable_offset,
                    segment_bytes,
                    backlog_end,
                };
                bytes = upload.run(extent).await?;
            }
        }
        let (left_bytes, written_bytes) = (self.bytes(partition).saturating_sub(bytes), partition.written_bytes());
        let offsets = tail_offsets(partition, &partition.archive().unwrap_or_default());
        if bytes > 0 || self.since_ms.is_none() {
            let (place, now_ms) = (log.place(), archiver.clock.wall_ms());
            let first = place.store.list_runs(place.local_id, offsets.start, 1).await.map_err(LogError::from)?;
            self.since_ms = first.first().map(|run| run.max_timestamp_ms.min(now_ms));
        }
        let is_backlog = bytes > 0 && left_bytes > BACKLOG_BYTES;
        let tail_bytes = if is_backlog { left_bytes } else { measure(log, offsets, u64::MAX).await? };
        self.measured = Some((tail_bytes, written_bytes));
        Ok(bytes)
    }
}

fn tail_offsets(partition: &Partition, archive: &Archive) -> Range<i64> {
    archive.end_offset().max(partition.start_offset())..partition.log().end_offset()
}

pub(super) fn segment_bytes(config: &TopicConfig) -> u64 {
    u64::from(config.segment_bytes.unsigned_abs()).clamp(1, SEGMENT_BYTES)
}

fn segment_ms(config: &TopicConfig) -> i64 {
    let own_ms = if config.cleanup_compact { Some(config.max_compaction_lag_ms) } else { config.local_retention_ms };
    SEGMENT_MS.min(config.segment_ms).min(own_ms.unwrap_or(i64::MAX))
}

/// Whether the archive of a whole log has too much that compaction has removed, or has had it for too long.
fn needs_rewrite(partition: &Partition, archive: &Archive, now_ms: i64) -> bool {
    let Some(whole) = archive.chain.and_then(|chain| chain.whole) else { return false };
    let (log, config) = (partition.log(), partition.config());
    let is_old = now_ms.saturating_sub(whole.written_ms) >= SEGMENT_MS.min(config.max_compaction_lag_ms);
    let is_large = archive.bytes() > 2 * log.size_bytes();
    let was_compacted = || log.clean_end().is_ok_and(|end| end > whole.clean_end.max(log.start_offset()));
    let is_long = archive.bytes() >= segment_bytes(&config);
    !partition.stays_whole() || ((is_old || (is_large && is_long)) && was_compacted())
}

/// The size of the runs that lie within these offsets, up to `enough_bytes`.
pub(super) async fn measure(log: &PartitionLog, offsets: Range<i64>, enough_bytes: u64) -> Result<u64, LogError> {
    let (place, mut offset, mut bytes) = (log.place(), offsets.start, 0);
    while offset < offsets.end && bytes < enough_bytes {
        let runs = place.store.list_runs(place.local_id, offset, RUNS_AT_ONCE).await?;
        let within = runs.iter().filter(|run| run.base_offset >= offset && run.last_offset < offsets.end);
        bytes += within.map(|run| run.length_bytes).sum::<u64>();
        offset = runs.last().map_or(offsets.end, |last| last.last_offset + 1);
    }
    Ok(bytes.min(enough_bytes))
}
