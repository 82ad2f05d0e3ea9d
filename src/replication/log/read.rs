//! Reads a partition's log.
//!
//! The store returns runs, which may begin before the wanted offset. This module cuts them to complete batches. Clients
//! skip records below their offset.

use bytes::Bytes;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use super::partition_log::{LogError, PartitionLog, Place};
use crate::protocol::batch_error::BatchError;
use crate::protocol::compression::Compression;
use crate::protocol::record_batch::{BatchHeader, BatchView, Batches};
use crate::protocol::records::{self, TimestampOffset};
use crate::store::{BoxFuture, Cut, LocalId, ReadRequest, Run, RunInfo, Select, StoreError};
use crate::types::budget::{Budget, Reservation};
use crate::types::limits::{DECOMPRESSED_BATCH_MAX_BYTES, USUAL_COMPRESSION_RATIO};
use crate::types::piece::Piece;

#[derive(Clone, Copy, Debug)]
pub struct ReadRange {
    pub from_offset: i64,
    /// Records from here on are not returned. This is the high watermark, the last stable offset or the end offset.
    pub end_offset: i64,
    /// Complete batches are added while they fit.
    pub max_bytes: usize,
    /// Return the first batch even if it does not fit.
    pub at_least_one: bool,
    /// The maximum number of bytes to read. If the first run is longer, the error is [`StoreError::LongRun`].
    pub most_bytes: usize,
}

impl ReadRange {
    /// Whether there are more records after a run. If it is the last run from the store, those did not fit.
    fn goes_on_after(&self, run: &RunInfo) -> bool {
        run.last_offset.saturating_add(1) < self.end_offset
    }
}

#[derive(Clone, Copy)]
pub struct SearchMemory<'a> {
    /// For the runs.
    pub runs: &'a Budget,
    /// For decompressed batches.
    pub opened: &'a Budget,
}

/// A slice of a run keeps all of the run's memory. If that is more than this many times the slice, copy the slice.
pub(super) const MOST_PINNED: usize = 4;

/// Complete batches in order, in memory or (as [`Piece`]s) partly in files. As [`Bytes`], they keep at most
/// [`MOST_PINNED`] times their size in memory.
#[derive(Clone, Debug)]
pub struct Records<P = Bytes> {
    pub pieces: Vec<P>,
    pub bytes: usize,
    /// More batches were wanted, but did not fit.
    pub more: bool,
    /// The offset after the last batch. 0 without one.
    pub end_offset: i64,
}

impl<P> Default for Records<P> {
    fn default() -> Self {
        Self { pieces: Vec::new(), bytes: 0, more: false, end_offset: 0 }
    }
}

impl Records<Piece> {
    /// The bytes that are in memory.
    pub fn memory_bytes(&self) -> usize {
        self.pieces.iter().map(Piece::memory_bytes).sum()
    }
}

impl From<Records> for Records<Piece> {
    fn from(records: Records) -> Self {
        let Records { pieces, bytes, more, end_offset } = records;
        Self { pieces: pieces.into_iter().map(Piece::Memory).collect(), bytes, more, end_offset }
    }
}

/// A read in progress. It can be dropped.
pub enum Reading {
    Done(Result<Records<Piece>, LogError>),
    Begun {
        parts: BoxFuture<Result<Vec<Piece>, StoreError>>,
        /// What [`Records`] says besides the pieces.
        seen: Arc<Seen>,
        place: Arc<Place>,
        range: ReadRange,
    },
}

#[derive(Default)]
pub struct Seen {
    more: AtomicBool,
    end_offset: AtomicI64,
    /// As [`Selected::NothingBefore`], or 0.
    nothing_before: AtomicI64,
}

type ReadFromDisk = fn(&Place, ReadRequest) -> BoxFuture<Result<Vec<Run>, StoreError>>;

enum Selected {
    Records(Records),
    /// The runs had no wanted batch, and others follow: a truncation has let a run end within a gap. The read must go on
    /// here, because callers take an empty answer for a gap up to the end.
    NothingBefore(i64),
}

impl PartitionLog {
    /// Reads records that are in memory. `None`: use [`Self::read`].
    pub fn try_read(&self, range: &ReadRange) -> Option<Result<Records, LogError>> {
        self.read_memory(range, MOST_PINNED)
    }

    fn read_memory(&self, range: &ReadRange, most_pinned: usize) -> Option<Result<Records, LogError>> {
        if let Err(error) = self.check_range(range) {
            return Some(Err(error));
        }
        if range.from_offset >= range.end_offset {
            return Some(Ok(Records::default()));
        }
        let place = self.place();
        let runs = place.store.read_cached(&request(place.local_id, range))?;
        match self.select(&place, &runs, range, most_pinned) {
            Ok(Selected::Records(records)) => Some(Ok(records)),
            Ok(Selected::NothingBefore(_)) => None,
            Err(error) => Some(Err(error)),
        }
    }

    /// Reads from memory or disk, into memory.
    pub async fn read(&self, range: &ReadRange) -> Result<Records, LogError> {
        self.read_by(*range, |place, request| place.store.read(request)).await
    }

    /// Like [`Self::read`], for those who pass over much of the log once. It spares the page cache.
    pub async fn read_once(&self, range: &ReadRange) -> Result<Records, LogError> {
        self.read_by(*range, |place, request| place.store.read_once(request)).await
    }

    async fn read_by(&self, mut range: ReadRange, from_disk: ReadFromDisk) -> Result<Records, LogError> {
        loop {
            if let Some(done) = self.try_read(&range) {
                return done;
            }

            let place = self.place();
            let runs = from_disk(&place, request(place.local_id, &range)).await?;
            match self.select(&place, &runs, &range, MOST_PINNED)? {
                Selected::Records(records) => return Ok(records),
                Selected::NothingBefore(offset) => range.from_offset = offset,
            }
        }
    }

    /// Reads from memory, or queues a read in the store, so that several reads run at the same time. Pass the result to
    /// [`Self::finish_read`].
    ///
    /// The pieces are not copied, however much of the store's memory they keep in use. Who keeps them for long calls [`Piece::unpin`].
    pub fn begin_read(&self, range: &ReadRange) -> Reading {
        match self.read_memory(range, usize::MAX) {
            Some(done) => Reading::Done(done.map(Records::into)),
            None => {
                let seen = Arc::<Seen>::default();
                let wanted = Wanted { range: *range, bytes: 0, seen: Arc::clone(&seen) };
                let place = self.place();
                let parts = place.store.read_parts(request(place.local_id, range), Box::new(wanted));
                Reading::Begun { parts, seen, place, range: *range }
            }
        }
    }

    /// Waits for a read.
    pub async fn finish_read(&self, mut reading: Reading) -> Result<Records<Piece>, LogError> {
        loop {
            let (pieces, seen, place, range) = match reading {
                Reading::Done(done) => return done,
                Reading::Begun { parts, seen, place, range } => (parts.await, seen, place, range),
            };
            self.check_not_removed(&place, range.from_offset)?;
            let pieces = pieces?;

            let bytes = pieces.iter().map(Piece::len).sum();
            let from_offset = seen.nothing_before.load(Ordering::Acquire);
            if bytes > 0 || from_offset <= range.from_offset {
                let more = seen.more.load(Ordering::Acquire);
                return Ok(Records { pieces, bytes, more, end_offset: seen.end_offset.load(Ordering::Acquire) });
            }
            reading = self.begin_read(&ReadRange { from_offset, ..range });
        }
    }

    /// For the end of a read. The store skips runs that were deleted or evicted meanwhile, but a reader must not.
    fn check_not_removed(&self, place: &Place, offset: i64) -> Result<(), LogError> {
        let start = place.store.start_offset(place.local_id).max(self.start_offset());
        if offset < start {
            return Err(LogError::OffsetOutOfRange { offset, start, end: self.end_offset() });
        }
        Ok(())
    }

    /// The first record at or after `timestamp_ms` within these offsets.
    pub async fn offset_for_timestamp(
        &self,
        timestamp_ms: i64,
        offsets: Range<i64>,
        memory: &SearchMemory<'_>,
    ) -> Result<Option<TimestampOffset>, LogError> {
        let place = self.place();
        let mut from_offset = offsets.start;
        while let Some(run) = place.store.find_timestamp(place.local_id, timestamp_ms, from_offset).await? {
            if run.base_offset >= offsets.end {
                return Ok(None);
            }
            let (run, pieces, _paid) = whole_run(&place, &run, memory).await?;
            for piece in pieces {
                for batch in live_batches(&piece, &run) {
                    let batch = batch.map_err(|e| self.damaged(run.base_offset, &e))?;
                    if batch.header.max_timestamp_ms < timestamp_ms {
                        continue;
                    }
                    let found = self.first_at_or_after(&batch, timestamp_ms, offsets.start, memory).await?;
                    if let Some(found) = found {
                        return Ok((found.offset < offsets.end).then_some(found));
                    }
                }
            }
            from_offset = run.last_offset + 1;
        }
        Ok(None)
    }

    /// The first record with the largest timestamp, for timestamp -3 in ListOffsets (KIP-734).
    pub async fn offset_of_max_timestamp(
        &self,
        start_offset: i64,
        memory: &SearchMemory<'_>,
    ) -> Result<Option<TimestampOffset>, LogError> {
        let place = self.place();
        let Some(run) = place.store.max_timestamp(place.local_id).await? else { return Ok(None) };
        let mut best: Option<TimestampOffset> = None;
        let (read, pieces, paid) = whole_run(&place, &run, memory).await?;
        for piece in pieces {
            for batch in live_batches(&piece, &read) {
                let batch = batch.map_err(|e| self.damaged(run.base_offset, &e))?;
                if best.is_some_and(|best| best.timestamp_ms >= batch.header.max_timestamp_ms) {
                    continue;
                }
                let found = self.first_at_or_after(&batch, batch.header.max_timestamp_ms, start_offset, memory).await?;
                best = found.or(best);
            }
        }
        if run.max_timestamp_ms >= 0 && best.is_none_or(|best| best.timestamp_ms < run.max_timestamp_ms) {
            // That record is deleted, or the run is in one of Kafka's segments and has the timestamp of a later one.
            drop(paid);
            let search =
                |timestamp_ms| self.offset_for_timestamp(timestamp_ms, start_offset..self.end_offset(), memory);
            return Ok(Box::pin(latest_within(0..=run.max_timestamp_ms, search)).await?.or(best));
        }
        Ok(best)
    }

    /// The first record of a batch at or after `timestamp_ms`.
    async fn first_at_or_after(
        &self,
        batch: &BatchView<'_>,
        timestamp_ms: i64,
        start_offset: i64,
        memory: &SearchMemory<'_>,
    ) -> Result<Option<TimestampOffset>, LogError> {
        let start_offset = start_offset.max(self.start_offset());
        let found = search_batch(batch, timestamp_ms, start_offset, memory).await;
        found.map_err(|e| self.damaged(batch.header.base_offset, &e))
    }

    fn check_range(&self, range: &ReadRange) -> Result<(), LogError> {
        let (start, end) = (self.start_offset(), self.end_offset());
        if range.from_offset < start || range.from_offset > end {
            return Err(LogError::OffsetOutOfRange { offset: range.from_offset, start, end });
        }
        Ok(())
    }

    fn select(&self, place: &Place, runs: &[Run], range: &ReadRange, most_pinned: usize) -> Result<Selected, LogError> {
        // Only in doubt, because it takes the store's lock.
        let begins_later = runs.first().is_none_or(|first| first.info.base_offset > range.from_offset);
        if begins_later || range.from_offset < self.start_offset() {
            self.check_not_removed(place, range.from_offset)?;
        }

        let mut selected = Records::default();
        for run in runs {
            for piece in &run.pieces {
                let (cut, more, end_offset) = cut_piece(piece, run.info.last_offset, range, selected.bytes)
                    .map_err(|e| self.damaged(run.info.base_offset, &e))?;
                selected.more = more || range.goes_on_after(&run.info);
                if let Some(wanted) = cut.range {
                    let length_bytes = selected.bytes + wanted.len();
                    if length_bytes > range.most_bytes {
                        return Err(StoreError::LongRun { length_bytes, most_bytes: range.most_bytes }.into());
                    }
                    selected.bytes = length_bytes;
                    selected.end_offset = end_offset;
                    let slice = piece.slice(wanted);
                    let copy = slice.len().saturating_mul(most_pinned) < run.pinned_bytes;
                    selected.pieces.push(if copy { Bytes::copy_from_slice(&slice) } else { slice });
                }
                if cut.full {
                    return Ok(Selected::Records(selected));
                }
            }
        }
        Ok(match runs.last().filter(|_| selected.bytes == 0 && selected.more) {
            Some(last) => Selected::NothingBefore(last.info.last_offset + 1),
            None => Selected::Records(selected),
        })
    }

    fn damaged(&self, offset: i64, error: &dyn std::fmt::Display) -> LogError {
        LogError::DamagedRecords { id: self.id(), offset, what: error.to_string() }
    }
}

fn request(local_id: LocalId, range: &ReadRange) -> ReadRequest {
    ReadRequest {
        local_id,
        from_offset: range.from_offset,
        end_offset: range.end_offset,
        // The first batch may be wanted at any size.
        max_bytes: range.max_bytes.max(1),
        most_bytes: range.most_bytes,
    }
}

/// The first record with the largest timestamp in this range. `search` finds the first record at or after a time.
///
/// The range ends at the largest timestamp in an index, so one search is enough unless that record is deleted.
pub async fn latest_within<Search: Future<Output = Result<Option<TimestampOffset>, LogError>>>(
    timestamps_ms: RangeInclusive<i64>,
    search: impl Fn(i64) -> Search,
) -> Result<Option<TimestampOffset>, LogError> {
    let (mut low_ms, mut high_ms) = timestamps_ms.into_inner();
    let mut tried_ms = high_ms;
    let mut latest = None;
    while low_ms <= high_ms {
        match search(tried_ms).await? {
            Some(found) if found.timestamp_ms.max(tried_ms) >= high_ms => return Ok(Some(found)),
            Some(found) => {
                latest = Some(found);
                low_ms = found.timestamp_ms.max(tried_ms) + 1;
            }
            None => high_ms = tried_ms.saturating_sub(1),
        }
        tried_ms = low_ms.midpoint(high_ms);
    }
    Ok(latest)
}

/// A truncation leaves dead batches in a run.
fn live_batches<'a>(piece: &'a [u8], run: &RunInfo) -> impl Iterator<Item = Result<BatchView<'a>, BatchError>> {
    Batches::new(piece).take_while(|batch| !batch.as_ref().is_ok_and(|one| one.header.base_offset > run.last_offset))
}

/// Also returns which run it has read: compaction may have cut the runs anew since `run` was found.
async fn whole_run(
    place: &Place,
    run: &RunInfo,
    memory: &SearchMemory<'_>,
) -> Result<(RunInfo, Vec<Bytes>, Reservation), LogError> {
    let paid = memory.runs.reserve(usize::try_from(run.length_bytes).unwrap_or(usize::MAX)).await;
    let request = ReadRequest {
        local_id: place.local_id,
        from_offset: run.base_offset,
        end_offset: run.last_offset + 1,
        max_bytes: 1,
        most_bytes: usize::MAX,
    };
    // The store may have joined runs on the disk that are still apart in memory.
    let is_whole = |runs: &Vec<Run>| runs.first().is_none_or(|first| first.info.last_offset >= run.last_offset);
    let runs = match place.store.read_cached(&request).filter(is_whole) {
        Some(runs) => runs,
        None => place.store.read(request).await?,
    };
    let (info, pieces) = runs.into_iter().next().map_or((*run, Vec::new()), |found| (found.info, found.pieces));
    Ok((info, pieces, paid))
}

/// The first record at or after `timestamp_ms` and `start_offset`.
///
/// With `ottla.record.validation=headers`, a producer can store a batch that does not decode. That is no damage, and no
/// replica has a better one. Its header answers then, which skips no record.
pub(super) async fn search_batch(
    batch: &BatchView<'_>,
    timestamp_ms: i64,
    start_offset: i64,
    memory: &SearchMemory<'_>,
) -> Result<Option<TimestampOffset>, BatchError> {
    let find = |most_bytes| records::first_at_or_after(batch, timestamp_ms, start_offset, most_bytes);
    open(batch, memory.opened, find).await.or_else(|_| {
        batch.check_crc()?;
        let header = &batch.header;
        let first =
            TimestampOffset { timestamp_ms: header.max_timestamp_ms, offset: header.base_offset.max(start_offset) };
        Ok((first.offset <= header.last_offset() && first.timestamp_ms >= timestamp_ms).then_some(first))
    })
}

/// Calls `work` with the maximum number of bytes to decompress. Reserves this memory first: the usual amount, then the
/// maximum. An uncompressed batch needs none.
pub(super) async fn open<T>(
    batch: &BatchView<'_>,
    memory: &Budget,
    mut work: impl FnMut(usize) -> Result<T, BatchError>,
) -> Result<T, BatchError> {
    let most = DECOMPRESSED_BATCH_MAX_BYTES;
    if batch.header.attributes.compression()? == Compression::None {
        return work(most);
    }
    let mut bytes = batch.bytes.len().saturating_mul(USUAL_COMPRESSION_RATIO).min(most);
    loop {
        let _paid = memory.reserve(bytes).await;
        match work(bytes) {
            Err(BatchError::Bomb(_)) if bytes < most => bytes = most,
            done => return done,
        }
    }
}

/// Selects what a range wants, while the store reads run after run.
struct Wanted {
    range: ReadRange,
    /// Bytes selected so far.
    bytes: usize,
    seen: Arc<Seen>,
}

impl Wanted {
    /// Whether to skip a run that does not fit completely. To cut it, both this fetch and the next one would read it. A
    /// slightly shorter answer is cheaper.
    fn leaves_parts(&self) -> bool {
        self.bytes > self.range.max_bytes / 2
    }
}

impl Select for Wanted {
    fn ends_before(&mut self, run: &RunInfo) -> bool {
        let is_wanted = self.range.from_offset <= run.base_offset && run.last_offset < self.range.end_offset;
        let fits = (self.bytes as u64).saturating_add(run.length_bytes) <= self.range.max_bytes as u64;
        let ends = is_wanted && !fits && self.leaves_parts();
        self.seen.more.fetch_or(ends, Ordering::AcqRel);
        ends
    }

    fn cut(&mut self, run: &RunInfo, batches: &[u8]) -> Result<Cut, String> {
        let (cut, more, end_offset) =
            cut_piece(batches, run.last_offset, &self.range, self.bytes).map_err(|error| error.to_string())?;
        self.seen.more.store(more || self.range.goes_on_after(run), Ordering::Release);
        if more && self.leaves_parts() {
            return Ok(Cut { range: None, full: true });
        }
        if let Some(range) = &cut.range {
            self.bytes += range.len();
            self.seen.end_offset.store(end_offset, Ordering::Release);
        } else if !cut.full && self.range.goes_on_after(run) {
            self.seen.nothing_before.store(run.last_offset + 1, Ordering::Release);
        }
        Ok(cut)
    }
}

/// Finds the wanted complete batches in a piece by their headers, whether more were wanted than fit, and the offset after the last one.
pub(super) fn cut_piece(
    piece: &[u8],
    run_last_offset: i64,
    range: &ReadRange,
    bytes_before: usize,
) -> Result<(Cut, bool, i64), BatchError> {
    let (mut from, mut to, mut full, mut more, mut end_offset) = (None, 0, false, false, 0);
    let mut position = 0;
    while position < piece.len() {
        let rest = piece.get(position..).unwrap_or(&[]);
        let header: BatchHeader = BatchView::parse(rest)?.header;
        let size = header.size_bytes();
        if header.base_offset > run_last_offset {
            // It was truncated. The next run may have lower offsets.
            break;
        }
        if header.base_offset >= range.end_offset {
            full = true;
            break;
        }
        if header.last_offset() >= range.from_offset {
            let start = *from.get_or_insert(position);
            let total = bytes_before + (position - start) + size;
            let first = bytes_before == 0 && position == start;
            if total > range.max_bytes && !(first && range.at_least_one) {
                (full, more) = (true, true);
                break;
            }
            to = position + size;
            end_offset = header.last_offset() + 1;
        }
        position += size;
    }
    let range = from.filter(|start| to > *start).map(|start| start..to);
    Ok((Cut { range, full }, more, end_offset))
}
