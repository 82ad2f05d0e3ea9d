//! A partition with records in the bucket: its two starts, and reads below the local one.
//!
//! ```text
//!   log start            local start           archive's end          log end
//!       |  only in the bucket  |   in both places    |      the tail      |
//! ------+----------------------+---------------------+--------------------+
//! ```

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::RwLock;
use tracing::debug;

use super::Partition;
use super::eviction::Evidence;
use crate::bucket::BucketError;
use crate::bucket::cache::{Cold, Source};
use crate::bucket::segment::Block;
use crate::cluster::MetadataImage;
use crate::cluster::metadata::archive::{Archive, Chain};
use crate::cluster::metadata::{purged_ends, rebuilt_numbers, uncopied_ends};
use crate::log::LogError;
use crate::log::archived::{Archived, ArchivedLog};
use crate::log::read::{ReadRange, Records, SearchMemory, latest_within};
use crate::protocol::records::TimestampOffset;
use crate::replica::archiving::Archiving;
use crate::store::StoreError;
use crate::types::topic_name::{SCHEMAS_TOPIC, is_internal};
use crate::types::{LeaderEpoch, TopicIdPartition};

#[derive(Default)]
pub(super) struct ArchiveState {
    /// Whether `known` is set. Without a bucket, requests look at nothing else.
    is_known: AtomicBool,
    known: ArcSwapOption<Known>,
    pub evidence: Evidence,
    chain_lock: RwLock<()>,
    /// See [`Partition::begin_chain_check`].
    pub checked_in: Mutex<Option<LeaderEpoch>>,
}

impl ArchiveState {
    pub(super) fn new(log_end_offset: i64) -> Self {
        Self { evidence: Evidence::new(log_end_offset), ..Self::default() }
    }
}

/// What the metadata have beside an [`Archive`].
#[derive(Clone, Copy, Default)]
pub(in crate::replica) struct ArchiveNotes {
    /// See [`purged_ends`].
    pub purged_end: i64,
    /// See [`rebuilt_numbers`].
    pub rebuilt_number: u64,
    /// See [`uncopied_ends`].
    pub uncopied_end: i64,
}

impl ArchiveNotes {
    pub fn of(image: &MetadataImage, id: TopicIdPartition) -> Self {
        Self {
            purged_end: purged_ends::get(image, id),
            rebuilt_number: rebuilt_numbers::get(image, id),
            uncopied_end: uncopied_ends::get(image, id),
        }
    }

    /// A chain that replaces an outdated one keeps its first number if it has a hole, or one of its objects.
    fn version_of(self, chain: &Chain) -> u64 {
        chain.first_number.max(self.rebuilt_number)
    }
}

pub(super) struct Known {
    pub archive: Arc<Archive>,
    pub notes: ArchiveNotes,
    /// Whether the evicted records must not be read from this chain. See [`Partition::is_chain_outdated`].
    is_outdated: bool,
    pub archiving: Arc<Archiving>,
}

impl Partition {
    /// Applies the archive from the image, before the leadership from the same image.
    pub(in crate::replica) fn set_archive(
        &self,
        archive: &Arc<Archive>,
        notes: ArchiveNotes,
        archiving: &Arc<Archiving>,
    ) {
        self.log.set_tiered_from(archive.tiered().map(|_| archive.start_offset));
        let local_start = self.log.start_offset();
        let starts_within = archive.start_offset < local_start && local_start <= archive.end_offset();
        if starts_within
            && archive.tiered().is_some()
            && !self.log.has_evicted()
            && let Err(error) = self.log.set_evicted_from(archive.start_offset)
        {
            debug!(partition = %self.id(), %error, "cannot store which records have left the disk");
        }

        // Only metadata from a backup get as far as the index read.
        let is_outdated = local_start > archive.end_offset() && self.is_chain_outdated(archive).unwrap_or(true);
        let known = Known { archive: Arc::clone(archive), notes, is_outdated, archiving: Arc::clone(archiving) };
        self.archive.known.store(Some(Arc::new(known)));
        self.archive.is_known.store(true, Ordering::Release);
    }

    /// Whether this may be a log of 0.2.0, which does not store what it has evicted, and no tiered chain tells that any
    /// more. Its epochs are the only sign: a deletion cuts them, and an eviction does not.
    pub(in crate::replica) fn may_have_evicted(&self) -> Result<bool, LogError> {
        let local_start = self.log.start_offset();
        let may_start_earlier =
            |known: Arc<Known>| known.archive.tiered().is_none() && known.archive.start_offset < local_start;
        if self.log.knows_evictions() || !self.known_archive().is_some_and(may_start_earlier) {
            return Ok(false);
        }
        Ok(self.log.epoch_at(local_start - 1)?.is_some())
    }

    /// The leader has records from this offset on. If this log has evicted them, it must not take its local start for
    /// the log start: once it led, the other replicas would delete them.
    pub(in crate::replica) fn note_leader_log_start(&self, offset: i64) -> Result<(), LogError> {
        if (0..self.log.start_offset()).contains(&offset) && self.may_have_evicted()? {
            self.log.set_evicted_from(offset)?;
        }
        Ok(())
    }

    #[inline]
    pub(super) fn known_archive(&self) -> Option<Arc<Known>> {
        self.archive.is_known.load(Ordering::Acquire).then(|| self.archive.known.load_full())?
    }

    pub fn archive(&self) -> Option<Arc<Archive>> {
        self.known_archive().map(|known| Arc::clone(&known.archive))
    }

    /// Whether some records may be only in the bucket. Then only the quorum moves the log start.
    pub fn is_tiered(&self) -> bool {
        self.log.is_tiered()
    }

    /// Evicted offsets that the archive does not reach. The metadata is older than this disk, or the partition has left
    /// the bucket while this replica was offline.
    pub fn unarchived_gap(&self) -> Range<i64> {
        let local_start = self.log.start_offset();
        self.start_offset().max(self.archive().map_or(0, |archive| archive.end_offset()))..local_start
    }

    /// Evicted offsets that no tiered chain has, so that only other disks can give them to this replica. Unlike
    /// [`Self::unarchived_gap`], it includes those of a whole chain.
    pub(in crate::replica) fn untiered_gap(&self) -> Range<i64> {
        let local_start = self.log.start_offset();
        let tiered_end = self.archive().and_then(|archive| archive.tiered().map(Chain::end_offset));
        self.start_offset().max(tiered_end.unwrap_or(0))..local_start
    }

    /// See [`uncopied_ends`].
    pub(crate) fn uncopied_end(&self) -> i64 {
        self.known_archive().map_or(0, |known| known.notes.uncopied_end)
    }

    /// Uploads and retention share it. A repair takes it alone, because it replaces the chain that they build on.
    pub(crate) fn chain_lock(&self) -> &RwLock<()> {
        &self.archive.chain_lock
    }

    /// Whether another replica or the bucket may have the record at this offset.
    pub fn has_other_copy(&self, offset: i64) -> bool {
        let chain = self.archive().and_then(|archive| archive.chain);
        self.leadership().replicas > 1 || chain.is_some_and(|chain| offset < chain.end_offset())
    }

    /// Whether all records are on the disk, and stay there.
    pub fn stays_whole(&self) -> bool {
        self.belongs_on_disk() && self.archive().is_none_or(|archive| archive.tiered().is_none())
    }

    /// Whether all records belong on the disk: compaction and coordinators read only there.
    pub fn belongs_on_disk(&self) -> bool {
        self.config.load().cleanup_compact || is_internal(&self.topic) || *self.topic == *SCHEMAS_TOPIC
    }

    /// The first readable offset, on the disk or in the bucket.
    #[inline]
    pub fn start_offset(&self) -> i64 {
        // In this order: an eviction in between needs the archive first.
        let local_start = self.log.start_offset();
        match self.known_archive() {
            None => local_start,
            Some(known) if known.archive.tiered().is_some() => known.archive.start_offset,
            Some(known) => known.archive.start_offset.max(self.log.undeleted_from()),
        }
    }

    /// Whether the offset is in the log, but not on this disk.
    pub fn is_evicted(&self, offset: i64) -> bool {
        offset < self.log.start_offset() && offset >= self.start_offset()
    }

    /// Whether a follower can leave the record at this offset to the bucket.
    pub fn is_in_tier(&self, offset: i64) -> bool {
        let end_offset = self.archive().and_then(|archive| Some(archive.tiered()?.end_offset()));
        self.is_evicted(offset) || end_offset.is_some_and(|end| (self.start_offset()..end).contains(&offset))
    }

    /// The bytes that the log has written since it was opened.
    pub fn written_bytes(&self) -> u64 {
        self.progress.written_bytes.load(Ordering::Relaxed)
    }

    /// Reads below the local start, without waiting. `None`: read the log.
    #[inline]
    pub fn try_read_archived(&self, range: &ReadRange) -> Option<Cold<Result<Archived, LogError>>> {
        let (known, offset) = (self.known_archive()?, range.from_offset);
        if offset < known.archive.start_offset {
            let (start, end) = (known.archive.start_offset, self.log.end_offset());
            return Some(Cold::Ready(Err(LogError::OffsetOutOfRange { offset, start, end })));
        }
        if !self.is_evicted(offset) {
            return None;
        }
        Some(match self.archived_log(i64::MIN) {
            Ok(Some(archived)) if archived.offsets.contains(&offset) => archived.try_read(range),
            Ok(_) => Cold::Ready(Err(not_located(offset))),
            Err(error) => Cold::Ready(Err(error)),
        })
    }

    /// As [`Self::try_read_archived`], but waits for the bucket.
    pub async fn read_archived(&self, range: &ReadRange) -> Option<Result<Archived, LogError>> {
        loop {
            match self.try_read_archived(range)? {
                Cold::Ready(read) => return Some(read),
                Cold::Pending(download) => download.ended().await,
            }
        }
    }

    /// Reads wherever the records are. Waits for the disk, but not for the bucket. Without `wants_aborted`, the aborted
    /// transactions may be missing.
    pub async fn read_anywhere(&self, range: &ReadRange, wants_aborted: bool) -> Cold<Result<Archived, LogError>> {
        self.read_archived_or(range, wants_aborted, self.log.read(range)).await
    }

    /// The same with [`crate::log::PartitionLog::read_once`], and with the aborted transactions.
    pub async fn read_anywhere_once(&self, range: &ReadRange) -> Cold<Result<Archived, LogError>> {
        self.read_archived_or(range, true, self.log.read_once(range)).await
    }

    async fn read_archived_or(
        &self,
        range: &ReadRange,
        wants_aborted: bool,
        local: impl Future<Output = Result<Records, LogError>>,
    ) -> Cold<Result<Archived, LogError>> {
        if let Some(cold) = self.try_read_archived(range) {
            return cold;
        }
        let truncations = self.log.truncations();
        let local = local.await.and_then(|records| {
            let mut aborted = Vec::new();
            if wants_aborted {
                aborted = self.log.aborted_in_read(range.from_offset, records.end_offset)?;
            }
            self.log.check_untruncated(truncations)?;
            Ok(Archived { aborted, records })
        });
        // They may have been evicted meanwhile.
        self.try_read_archived(range).unwrap_or(Cold::Ready(local))
    }

    /// The block with an evicted offset, and those before it in its segment, the last one first. Reads only footers.
    pub async fn blocks_back_from(&self, offset: i64) -> Result<Vec<Block>, LogError> {
        let archived = self.archived_log(i64::MIN)?.filter(|archived| archived.offsets.contains(&offset));
        let Some(ArchivedLog { bucket, source, .. }) = archived else { return Ok(Vec::new()) };
        let Some(segment) = bucket.find(source.id, &source.newest, offset, |_| true).await? else {
            return Ok(Vec::new());
        };
        let footer = bucket.footer(source.id, &segment).await?;
        Ok(footer.blocks.iter().rev().filter(|block| block.base_offset <= offset).copied().collect())
    }

    /// What is only in the bucket. `None` if there is nothing, or if all of it is older than `from_ms`.
    fn archived_log(&self, from_ms: i64) -> Result<Option<ArchivedLog>, LogError> {
        let local_start = self.log.start_offset();
        let Some(known) = self.known_archive() else { return Ok(None) };
        let Some(chain) = known.archive.tiered() else { return Ok(None) };
        let offsets = known.archive.start_offset..local_start.min(chain.end_offset());
        if offsets.is_empty() || chain.max_timestamp_ms < from_ms {
            return Ok(None);
        }
        if known.is_outdated {
            return Err(not_located(offsets.start));
        }

        let source = Source { id: self.id(), version: known.notes.version_of(chain), newest: chain.newest };
        Ok(Some(ArchivedLog { bucket: Arc::clone(known.archiving.bucket()?), source, offsets }))
    }

    /// The chain, and a number that changes when it is replaced.
    pub(in crate::replica) fn versioned_chain(&self) -> Option<(Chain, u64)> {
        let known = self.known_archive()?;
        known.archive.chain.map(|chain| (chain, known.notes.version_of(&chain)))
    }

    /// The first record at or after `timestamp_ms` and below `end_offset`.
    pub async fn offset_for_timestamp(
        &self,
        timestamp_ms: i64,
        end_offset: i64,
        memory: &SearchMemory<'_>,
    ) -> Result<Option<TimestampOffset>, LogError> {
        let local_start = self.log.start_offset();
        let had_gap = self.gap().is_some();

        // The disk comes first, so that the second search has what is evicted meanwhile.
        let local = self.log.offset_for_timestamp(timestamp_ms, self.start_offset()..end_offset, memory).await?;
        if let Some(archived) = self.archived_log(timestamp_ms)?
            && let Some(found) = Box::pin(archived.offset_for_timestamp(timestamp_ms, memory)).await?
            && found.offset < end_offset
        {
            return Ok(Some(found));
        }

        let gap = self.unarchived_gap();
        let found_offset = local.map_or(end_offset, |local| local.offset);
        if !gap.is_empty() && found_offset <= gap.end {
            return Err(not_located(gap.start));
        }

        let has_got_records = self.log.start_offset() < local_start || (had_gap && self.gap().is_none());
        let follows_hole = self.checked_end(found_offset - 1..found_offset) < found_offset;
        // Timestamps need not rise, so any earlier hole may have a match.
        if has_got_records || follows_hole || self.may_lack_records(local_start..found_offset) {
            let what = format!("the records before offset {found_offset} are being brought back");
            return Err(StoreError::Io { file: format!("partition {}", self.id()), what }.into());
        }
        Ok(local)
    }

    /// The first record with the largest timestamp.
    pub async fn offset_of_max_timestamp(
        &self,
        memory: &SearchMemory<'_>,
    ) -> Result<Option<TimestampOffset>, LogError> {
        let local = self.log.offset_of_max_timestamp(self.start_offset(), memory).await?;
        let local_ms = local.map_or(0, |local| local.timestamp_ms);
        let Some(archived) = self.archived_log(local_ms)? else { return Ok(local) };
        let max_ms = Box::pin(archived.max_timestamp_ms()).await?.max(local_ms);
        let search = |timestamp_ms| archived.offset_for_timestamp(timestamp_ms, memory);
        Ok(Box::pin(latest_within(local_ms.max(-1)..=max_ms, search)).await?.or(local))
    }
}

fn not_located(offset: i64) -> LogError {
    BucketError::Unavailable(format!("this broker's metadata does not say yet where offset {offset} is in the bucket"))
        .into()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::tests::{fixture, led_by, open};
    use super::*;
    use crate::bucket::Bucket;
    use crate::bucket::segment::{Earlier, Footer, Link, Segment};
    use crate::cluster::metadata::archive::Chain;
    use crate::cluster::metadata::record::Record;
    use crate::log::fixtures::{build, plain};
    use crate::log::partition_log::History;
    use crate::log::removal::Reason;
    use crate::protocol::record_batch::empty_batch;
    use crate::sim::bucket::MemoryBucket;
    use crate::sim::lone_broker::LoneBroker;
    use crate::sim::memory_store::MemoryStore;
    use crate::types::crc::crc32c;

    /// A chain with first number 0, and one segment with this number. Its batch is at offset 0.
    async fn upload(bucket: &Bucket, id: TopicIdPartition, number: u64, batch: &Bytes) -> Arc<Archive> {
        let bytes = batch.len() as u32;
        let block =
            Block { base_offset: 0, end_offset: 1, max_timestamp_ms: 0, position: 0, bytes, crc: crc32c(batch) };
        let footer = Footer {
            cluster_id: "c".into(),
            id,
            blocks: vec![block],
            aborted: vec![],
            epochs: vec![],
            producers: vec![],
            earlier: Earlier::default(),
        };
        let mut segment = Segment { number, end_offset: 1, random: number, bytes: bytes.into(), ..Segment::default() };
        let parts = footer.seal(&mut segment, vec![batch.clone()]).unwrap();
        bucket.upload(&segment, footer, parts).await.unwrap();

        let chain = Chain { oldest: segment, newest: Link { segment, previous: None }, ..Chain::default() };
        Arc::new(Archive { number: number + 1, start_offset: 0, chain: Some(chain) })
    }

    async fn read_first(partition: &Partition) -> Vec<u8> {
        let range =
            ReadRange { from_offset: 0, end_offset: 1, max_bytes: 1000, at_least_one: true, most_bytes: usize::MAX };
        partition.read_archived(&range).await.unwrap().unwrap().records.pieces.concat()
    }

    /// A follower without a tiered chain. Offsets 0 to 9 have left its disk for this reason.
    async fn with_local_start(reason: Reason) -> (Arc<MemoryStore>, Partition) {
        let (store, partition) = fixture();
        partition.set_archive(&Arc::default(), ArchiveNotes::default(), &Arc::default());
        partition.set_leadership(&led_by(3, 0, 3, 3));
        partition.append_replicated(&empty_batch(0, 19, 0), 0).unwrap().done().await.unwrap();
        partition.log().advance_start_offset(10, reason).await.unwrap();
        (store, partition)
    }

    fn reopen(store: &Arc<MemoryStore>) -> Partition {
        let partition = open(store);
        partition.set_archive(&Arc::default(), ArchiveNotes::default(), &Arc::default());
        partition
    }

    #[tokio::test]
    async fn evicted_records_stay_in_the_log_after_a_truncation_below_the_local_start() {
        let (store, partition) = with_local_start(Reason::Evicted { seen_end: 10 }).await;
        partition.log().truncate(5).await.unwrap();

        let partition = reopen(&store);
        assert_eq!((partition.start_offset(), partition.log().start_offset()), (0, 5));
    }

    #[tokio::test]
    async fn evicted_records_stay_in_the_log_after_a_batch_that_begins_below_the_local_start() {
        let (store, partition) = with_local_start(Reason::Evicted { seen_end: 10 }).await;
        partition.log().truncate(10).await.unwrap();
        partition.append_replicated(&empty_batch(5, 14, 0), 0).unwrap().done().await.unwrap();

        let partition = reopen(&store);
        assert_eq!((partition.start_offset(), partition.log().start_offset()), (0, 5));
    }

    #[tokio::test]
    async fn a_log_that_starts_over_at_the_log_start_has_evicted_nothing() {
        for offset in [5, 10] {
            let (store, partition) = with_local_start(Reason::Evicted { seen_end: 10 }).await;
            partition.log().start_over_at(offset).await.unwrap();
            assert_eq!(reopen(&store).start_offset(), offset);
        }
    }

    #[tokio::test]
    async fn a_log_of_the_last_release_learns_from_its_leader_what_it_has_evicted() {
        let (store, partition) = with_local_start(Reason::Evicted { seen_end: 10 }).await;
        partition.log().store_rows(vec![crate::replica::rows::row(b"evicted", None)]).unwrap();
        let partition = reopen(&store);
        assert_eq!(partition.start_offset(), 10);

        partition.note_leader_log_start(3).unwrap();
        assert_eq!((partition.start_offset(), reopen(&store).start_offset()), (3, 3));
    }

    #[tokio::test]
    async fn evicted_records_that_a_follower_has_deleted_before_its_leader_stay_deleted() {
        let (store, partition) = with_local_start(Reason::Evicted { seen_end: 10 }).await;
        partition.log().advance_start_offset(10, Reason::DeleteRecords).await.unwrap();

        for partition in [partition, reopen(&store)] {
            partition.note_leader_log_start(3).unwrap();
            assert_eq!(partition.start_offset(), 10);
        }
    }

    #[tokio::test]
    async fn a_follower_that_deletes_before_its_leader_has_evicted_nothing() {
        let (_store, partition) = with_local_start(Reason::Retention).await;
        partition.note_leader_log_start(3).unwrap();
        assert_eq!(partition.start_offset(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_gets_no_cached_block_of_a_replaced_chain_with_the_same_first_number() {
        let mut broker = LoneBroker::start(|_| {}).await;
        let bucket = Bucket::new(Arc::new(MemoryBucket::default()), "c".into(), Arc::clone(&broker.config));
        broker.replicas.set_bucket(Arc::clone(&bucket));
        let partition = Arc::clone(&broker.partition);
        let id = partition.id();

        let deleted_value = build(&plain(&[1])).freeze();
        broker.follow(Record::ArchiveChanged { id, archive: upload(&bucket, id, 0, &deleted_value).await });
        partition.log().start_over_with(1, History::default(), Reason::Evicted { seen_end: 1 }).await.unwrap();
        assert_eq!(read_first(&partition).await, deleted_value);

        let compacted = empty_batch(0, 0, 0);
        let archive = upload(&bucket, id, 1, &compacted).await;
        broker.follow(rebuilt_numbers::set(&MetadataImage::default(), id, archive.number).unwrap());
        broker.follow(Record::ArchiveChanged { id, archive });
        assert_eq!(read_first(&partition).await, compacted);
    }
}
