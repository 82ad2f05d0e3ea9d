//! One commit: a leader makes some segments, uploads them side by side, and asks the quorum to add them to the archive.

use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

use super::builder::{BLOCK_BYTES, Builder, Built};
use super::{ArchiveError, Archiver};
use crate::bucket::segment::{Footer, Segment};
use crate::bucket::{Bucket, BucketError};
use crate::cluster::decide::archives::{ArchiveChange, ArchiveRequest};
use crate::cluster::metadata::archive::{Archive, Chain, OPEN_TRANSACTIONS_SINCE, REBUILDS_SINCE, Whole};
use crate::replica::Partition;
use crate::types::LeaderEpoch;
use crate::types::pace::Pace;
use crate::types::task::JoinSet;

const LEAST_PATIENCE: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The limits that all uploads of a broker share.
#[derive(Default)]
pub(super) struct Paces {
    all: Pace,
    backlog: Pace,
}

pub(super) struct Upload<'a> {
    pub archiver: &'a Archiver,
    pub bucket: &'a Arc<Bucket>,
    pub paces: &'a Paces,
    pub partition: &'a Partition,
    pub leader_epoch: LeaderEpoch,
    pub archive: &'a Archive,
    /// Every transaction below it is decided.
    pub stable_offset: i64,
    pub segment_bytes: u64,
    /// Records below this offset were there before the broker began to upload.
    pub backlog_end: i64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// At most so many segments from the tail, unless its compacted part is longer.
    Tail(u64),
    /// The whole log, in place of the archive.
    Rewrite,
}

type Puts = JoinSet<Result<(), BucketError>>;

/// Segments on their way.
struct Sent {
    chain: Chain,
    puts: Puts,
    has_transactions: bool,
}

/// How far the upload of a whole log has come. One failed request must not waste all earlier ones.
struct Progress {
    began: Instant,
    has_objects: AtomicBool,
}

impl Progress {
    /// Repeats the request for as long as the upload has taken so far. Not for longer, because compaction waits.
    async fn put(
        &self,
        bucket: &Bucket,
        segment: Segment,
        footer: Footer,
        parts: Vec<Bytes>,
    ) -> Result<(), BucketError> {
        let deadline = Instant::now() + self.began.elapsed().max(LEAST_PATIENCE);
        while let Err(error) = bucket.upload(&segment, footer.clone(), parts.clone()).await {
            if error.is_loss() || !self.has_objects.load(Ordering::Relaxed) || Instant::now() >= deadline {
                return Err(error);
            }
            sleep(RETRY_AFTER).await;
        }

        self.has_objects.store(true, Ordering::Relaxed);
        Ok(())
    }
}

impl Upload<'_> {
    /// Returns how many bytes the archive has got.
    pub async fn run(&self, extent: Extent) -> Result<u64, ArchiveError> {
        let log = self.partition.log();
        // Compaction must not remove a tombstone or a marker between two reads.
        let is_compacted = self.partition.config().cleanup_compact || extent == Extent::Rewrite;
        let unchanged = is_compacted.then(|| log.keep_content());
        if matches!(unchanged, Some(None)) {
            return Ok(0);
        }
        let mut sent = self.send(extent).await?;
        if sent.is_none() && self.archive.tiered().is_none() {
            sent = self.send(Extent::Rewrite).await?;
        }
        drop(unchanged);
        let Some(Sent { chain, mut puts, has_transactions }) = sent else { return Ok(0) };
        while let Some(put) = puts.join_next().await {
            ended(put)?;
        }
        if self.partition.leadership().replicas == 1 && (has_transactions || chain.whole.is_some()) {
            // A single store counts on the order of its writes: a power failure must not take the decision of a
            // transaction that the archive shows as ended.
            log.flush().await?;
        }
        let start_offset = self.partition.start_offset();
        let change = self.commit_of(Box::new(chain))?;
        let request = ArchiveRequest { id: log.id(), leader_epoch: self.leader_epoch, start_offset, change };
        self.archiver.cluster.change_archive(request).await?;
        Ok(chain.newest.segment.bytes_to_end() - chain.oldest.bytes_before)
    }

    fn commit_of(&self, chain: Box<Chain>) -> Result<ArchiveChange, ArchiveError> {
        if chain.whole.is_none() && self.archiver.cluster.image().format_version() >= REBUILDS_SINCE {
            let purged_end = self.partition.purged_end()?;
            if purged_end > chain.oldest.base_offset {
                return Ok(ArchiveChange::CommitCompacted { chain, purged_end });
            }
        }
        Ok(ArchiveChange::Commit(chain))
    }

    /// `None` if there is nothing to send, or if compaction has changed the tail: it may have removed the tombstone of a
    /// record that the archive has.
    async fn send(&self, extent: Extent) -> Result<Option<Sent>, ArchiveError> {
        let (log, number, now_ms) = (self.partition.log(), self.archive.number, self.archiver.clock.wall_ms());
        let mut builder = Builder::new(log, self.bucket, number, self.leader_epoch, self.partition.start_offset());
        builder.names_open_transactions = self.archiver.cluster.image().format_version() >= OPEN_TRANSACTIONS_SINCE;
        let mut chain = Chain { first_number: number, max_timestamp_ms: -1, committed_ms: now_ms, ..Chain::default() };
        let is_live = |chain: &Chain| chain.end_offset() >= self.partition.start_offset();
        let followed = self.archive.chain.filter(|chain| extent != Extent::Rewrite && is_live(chain));
        if let Some(followed) = &followed {
            builder.follow(followed, self.archive.start_offset).await?;
            (chain.first_number, chain.whole) = (followed.first_number, followed.whole);
        } else if self.partition.stays_whole() {
            // It may have copied a compacted part that it has not compacted itself.
            chain.whole = Some(Whole { written_ms: now_ms, clean_end: log.clean_end()?.max(log.purged_end()?) });
        } else {
            builder.take_producers_of_log()?;
        }
        let most = match extent {
            Extent::Tail(most) if followed.is_some() || chain.whole.is_none() => most,
            _ => u64::MAX,
        };
        // A chain that ended within the compacted part would look outdated.
        let begins_compacted = followed.is_none() && self.partition.has_compacted_part()?;
        let least_end = if begins_compacted { log.clean_end()?.max(log.purged_end()?) } else { 0 };
        let new_progress = || Arc::new(Progress { began: Instant::now(), has_objects: AtomicBool::new(false) });
        let progress = (most == u64::MAX || begins_compacted).then(new_progress);
        let (mut puts, mut count) = (Puts::new(), 0);
        while (count < most || builder.end_offset() < least_end) && builder.end_offset() < self.stable_offset {
            let expected_bytes = self.segment_bytes.min(log.size_bytes()) as usize + BLOCK_BYTES;
            let mut memory = self.bucket.upload_memory.reserve(expected_bytes).await;
            while let Some(put) = puts.try_join_next() {
                ended(put)?;
            }
            self.partition.check_leader(self.leader_epoch)?;
            let Built { segment, footer, parts } =
                builder.build(self.stable_offset, self.segment_bytes, self.archiver.record_time_ms()).await?;
            // A deposed leader may have read a part of it from its successor's history.
            self.partition.check_leader(self.leader_epoch)?;
            if builder.has_gaps && followed.is_some() && chain.whole.is_some() {
                return Ok(None);
            }
            memory.shrink_to(segment.object_bytes() as usize);
            if count == 0 {
                chain.oldest = segment;
            }
            chain.max_timestamp_ms = chain.max_timestamp_ms.max(segment.max_timestamp_ms);
            self.wait_for_rate(segment.bytes, segment.end_offset).await;
            let bucket = Arc::clone(self.bucket);
            let progress = progress.clone();
            puts.spawn(async move {
                let _memory = memory;
                match progress {
                    Some(progress) => progress.put(&bucket, segment, footer, parts).await,
                    None => bucket.upload(&segment, footer, parts).await,
                }
            });
            count += 1;
        }
        let Builder { newest, end_epoch, has_transactions, .. } = builder;
        let sent = |newest| Sent { chain: Chain { newest, end_epoch, ..chain }, puts, has_transactions };
        Ok(newest.filter(|_| count > 0).map(sent))
    }

    async fn wait_for_rate(&self, bytes: u64, end_offset: i64) {
        let config = &self.archiver.config;
        self.paces.all.spend(bytes, || config.load().remote_copy_max_bytes_per_second as f64).await;
        if end_offset <= self.backlog_end && !self.archiver.replicas.archiving().is_full.load(Ordering::Relaxed) {
            self.paces.backlog.spend(bytes, || config.load().bucket_backlog_bytes_per_second as f64).await;
        }
    }
}

fn ended(put: Result<Result<(), BucketError>, tokio::task::JoinError>) -> Result<(), BucketError> {
    put.unwrap_or_else(|error| Err(BucketError::Unavailable(error.to_string())))
}
