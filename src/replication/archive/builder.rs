//! Makes segments from stable records.

use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;
use std::sync::Arc;
use tracing::warn;
use uuid::Uuid;

use super::ArchiveError;
use crate::bucket::Bucket;
use crate::bucket::segment::{Aborted, Block, Earlier, Footer, Link, Segment};
use crate::cluster::metadata::archive::Chain;
use crate::log::append::BatchInfo;
use crate::log::archived::producers_of;
use crate::log::epochs::Epochs;
use crate::log::producers::ProducerEntry;
use crate::log::read::ReadRange;
use crate::log::transactions::AbortedTransaction;
use crate::log::{LogError, PartitionLog};
use crate::protocol::record_batch::{BatchView, Batches};
use crate::types::LeaderEpoch;
use crate::types::crc::crc32c;

/// A block is at most this long, or one batch. That is what consumers fetch of a partition by default, so each fetch
/// costs one request. Shorter blocks would cost more than the uploads do.
pub(super) const BLOCK_BYTES: usize = 1024 * 1024;

pub(super) struct Built {
    pub segment: Segment,
    pub footer: Footer,
    pub parts: Vec<Bytes>,
}

pub(super) struct Builder<'a> {
    log: &'a PartitionLog,
    bucket: &'a Bucket,
    /// The next segment, as far as it is made.
    segment: Segment,
    /// What its footer names.
    pub earlier: Earlier,
    blocks: Vec<Block>,
    parts: Vec<Bytes>,
    producers: BTreeMap<i64, ProducerEntry>,
    /// Whether the last records so far have no timestamp. They may be much newer than those before them.
    ends_without_timestamp: bool,
    pub newest: Option<Link>,
    /// As [`Chain::end_epoch`].
    pub end_epoch: Option<LeaderEpoch>,
    /// Whether some offsets had no record.
    pub has_gaps: bool,
    pub has_transactions: bool,
    /// Whether footers name the transactions whose markers follow them. 0.2.0 expects none.
    pub names_open_transactions: bool,
}

impl<'a> Builder<'a> {
    /// For a new chain.
    pub fn new(log: &'a PartitionLog, bucket: &'a Bucket, number: u64, leader_epoch: LeaderEpoch, offset: i64) -> Self {
        Self {
            log,
            bucket,
            segment: Segment { number, leader_epoch, end_offset: offset, ..Segment::default() },
            earlier: Earlier::default(),
            blocks: Vec::new(),
            parts: Vec::new(),
            producers: BTreeMap::new(),
            ends_without_timestamp: false,
            newest: None,
            end_epoch: None,
            has_gaps: false,
            has_transactions: false,
            names_open_transactions: false,
        }
    }

    /// Goes on at the end of a chain instead.
    pub async fn follow(&mut self, chain: &Chain, start_offset: i64) -> Result<(), ArchiveError> {
        let (id, last) = (self.log.id(), chain.newest.segment);
        self.earlier = self.bucket.earlier(id, &chain.newest, start_offset).await?;
        self.earlier.push(last);
        self.earlier.trim(start_offset);
        (self.segment.end_offset, self.segment.bytes_before) = (last.end_offset, last.bytes_to_end());
        self.take_producers(&last).await?;
        self.newest = Some(chain.newest);
        Ok(())
    }

    /// Begins with the producers at the end of this segment.
    pub async fn take_producers(&mut self, before: &Segment) -> Result<(), ArchiveError> {
        match self.bucket.footer(self.log.id(), before).await {
            Ok(footer) => self.producers = producers_of(&footer)?.into_iter().collect(),
            Err(error) if error.is_loss() => {
                warn!(%error, "the archive goes on after an object that is lost");
                self.take_producers_of_log()?;
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// The same if no footer has them. A producer may still send a batch again that was deleted before its upload.
    pub fn take_producers_of_log(&mut self) -> Result<(), LogError> {
        self.producers = self.log.producers_before(self.end_offset(), i64::MAX, usize::MAX)?.into_iter().collect();
        Ok(())
    }

    pub fn end_offset(&self) -> i64 {
        self.segment.end_offset
    }

    /// The next segment, from the log. It has `target_bytes` and at most a batch more, or ends at `stable_offset`.
    pub async fn build(&mut self, stable_offset: i64, target_bytes: u64, now_ms: i64) -> Result<Built, ArchiveError> {
        self.begin();
        while self.wants_more(stable_offset, target_bytes) {
            let range = ReadRange {
                from_offset: self.end_offset(),
                end_offset: stable_offset,
                max_bytes: (target_bytes - self.segment.bytes).min(BLOCK_BYTES as u64) as usize,
                at_least_one: true,
                most_bytes: usize::MAX,
            };
            let batches = self.read(&range).await?;
            self.add_blocks(batches)?;
            // Reads from memory do not wait, and requests need this thread.
            tokio::task::yield_now().await;
        }

        // This fails if the local start has passed the segment's first offset, so no segment hides a hole.
        let aborted = self.log.aborted_in_read(self.segment.base_offset, self.end_offset())?;
        self.seal(aborted, &self.log.epochs()?, now_ms)
    }

    /// Begins the next segment.
    pub fn begin(&mut self) {
        let base_offset = self.end_offset();
        let bytes_before = self.segment.bytes_to_end();
        self.segment = Segment { base_offset, bytes_before, bytes: 0, random: random_name(), ..self.segment };
    }

    pub fn wants_more(&self, end_offset: i64, target_bytes: u64) -> bool {
        self.end_offset() < end_offset && self.segment.bytes < target_bytes
    }

    /// Ends the segment. `aborted` has every aborted transaction that touches it.
    pub fn seal(
        &mut self,
        aborted: Vec<AbortedTransaction>,
        epochs: &Epochs,
        now_ms: i64,
    ) -> Result<Built, ArchiveError> {
        let max_ms = self.blocks.iter().map(|block| block.max_timestamp_ms).max();
        let max_ms = max_ms.filter(|ms| *ms >= 0).unwrap_or(now_ms);
        self.segment.max_timestamp_ms = if self.ends_without_timestamp { max_ms.max(now_ms) } else { max_ms };
        let footer = self.footer(aborted, epochs);
        let parts = footer.seal(&mut self.segment, std::mem::take(&mut self.parts))?;
        self.earlier.push(self.segment);
        self.newest = Some(Link { segment: self.segment, previous: self.newest.map(|link| link.segment) });
        Ok(Built { segment: self.segment, footer, parts })
    }

    /// Returns at least one batch. It is a copy, so that a slow upload holds none of the store's memory.
    async fn read(&self, range: &ReadRange) -> Result<Bytes, LogError> {
        let records = self.log.read_once(range).await?;
        if records.bytes == 0 {
            // Compaction has left nothing. Readers need a batch that takes them to the end.
            return self.log.empty_batch_at(range.end_offset - 1);
        }
        let mut batches = BytesMut::with_capacity(records.bytes);
        records.pieces.iter().for_each(|piece| batches.extend_from_slice(piece));
        Ok(batches.freeze())
    }

    /// Last records without a timestamp get a block of their own, so that the footer shows them (`Bucket::describe`).
    pub fn add_blocks(&mut self, mut batches: Bytes) -> Result<(), LogError> {
        let mut position = 0;
        let mut timed_bytes = 0;
        let mut lacks_timestamp = false;
        for batch in Batches::new(&batches) {
            let header = batch?.header;
            position += header.size_bytes();
            if header.max_timestamp_ms >= 0 {
                timed_bytes = position;
            }
            lacks_timestamp = header.max_timestamp_ms < 0 && (lacks_timestamp || header.record_count > 0);
        }

        if lacks_timestamp && timed_bytes > 0 {
            self.add_block(batches.split_to(timed_bytes))?;
        }
        self.add_block(batches)
    }

    fn add_block(&mut self, batches: Bytes) -> Result<(), LogError> {
        let (base_offset, position, mut max_timestamp_ms) = (self.end_offset(), self.segment.bytes, -1);
        for batch in Batches::new(&batches) {
            let batch = batch?;
            max_timestamp_ms = max_timestamp_ms.max(batch.header.max_timestamp_ms);
            self.add_batch(&batch);
        }
        self.segment.bytes += batches.len() as u64;
        // A batch's own length has 31 bits.
        let (bytes, crc) = (batches.len() as u32, crc32c(&batches));
        self.blocks.push(Block { base_offset, end_offset: self.end_offset(), max_timestamp_ms, position, bytes, crc });
        self.parts.push(batches);
        Ok(())
    }

    fn add_batch(&mut self, batch: &BatchView<'_>) {
        let header = &batch.header;
        self.has_gaps |= header.base_offset > self.end_offset() || header.record_count <= header.last_offset_delta;
        self.has_transactions |= header.attributes.is_transactional();
        if header.record_count > 0 {
            self.ends_without_timestamp = header.max_timestamp_ms < 0;
        }
        self.segment.end_offset = header.last_offset() + 1;
        self.end_epoch = Some(header.leader_epoch).filter(|epoch| *epoch >= 0 && header.record_count > 0);
        let before = self.producers.get(&header.producer_id);
        let entry = match BatchInfo::replicated(0, header, batch.bytes) {
            BatchInfo { ends: Some(end), .. } => {
                ProducerEntry::after_marker(before, &end.marker, header.max_timestamp_ms)
            }
            BatchInfo { producer: Some(producer), .. } => ProducerEntry::after(before, &producer, header.last_offset()),
            _ => return,
        };
        self.producers.insert(header.producer_id, entry);
    }

    fn footer(&mut self, aborted: Vec<AbortedTransaction>, epochs: &Epochs) -> Footer {
        let (log, end_offset) = (self.log, self.end_offset());
        // The log forgets idle producers.
        self.producers.retain(|id, _| log.producer(*id) != Ok(None));
        // A marker may have been in a gap. Its transaction would stay open, and merge with the producer's next one.
        if self.has_gaps || !self.names_open_transactions {
            self.producers.values_mut().for_each(|entry| entry.current_txn_first_offset = None);
        }

        let aborted = aborted.into_iter().map(|one| {
            let AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset } = one;
            Aborted { producer_id, first_offset, last_offset, last_stable_offset }
        });
        #[cfg(any(test, feature = "testing"))]
        let aborted = aborted
            .filter(|one| one.last_offset < end_offset || !crate::sim::old_bugs::OldBug::AbortedAtTheSeam.is_back());
        let epochs = epochs.entries().iter().filter(|entry| entry.start_offset < end_offset);
        Footer {
            cluster_id: Arc::clone(self.bucket.cluster_id()),
            id: log.id(),
            blocks: std::mem::take(&mut self.blocks),
            aborted: aborted.collect(),
            epochs: epochs.map(|entry| (entry.epoch, entry.start_offset)).collect(),
            producers: self.producers.iter().map(|(id, entry)| (*id, entry.encode().into())).collect(),
            earlier: self.earlier.clone(),
        }
    }
}

/// For [`Segment::random`].
pub(super) fn random_name() -> u64 {
    let (high, low) = Uuid::new_v4().as_u64_pair();
    high ^ low
}
