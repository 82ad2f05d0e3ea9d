//! One pass over a partition. It reads run after run, and replaces those that lose records.
//!
//! Runs are replaced in ascending order, so a crash does no harm: an old value is removed while its newer one is there,
//! and a tombstone is removed after everything that it deletes.

use bytes::{Bytes, BytesMut};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::time::{Instant, sleep};

use super::filter::{Filter, LastWrite, LastWrites, Left};
use super::key_map::KeyMap;
use super::markers::Markers;
use super::purged_end_row;
use crate::log::partition_log::Place;
use crate::log::read::open;
use crate::log::transactions::{self, AbortedTransaction};
use crate::log::{LogError, PartitionLog};
use crate::protocol::batch_error::BatchError;
use crate::protocol::record_batch::{BatchHeader, BatchView, Batches, NO_TIMESTAMP};
use crate::protocol::records::RecordReader;
use crate::store::{LocalId, NewRun, ReadRequest, Replacement, Reserve, Run, RunInfo, StateRow, StoreError};
use crate::types::budget::Budget;
use crate::types::limits::RUN_TARGET_BYTES;

/// The size of one read. A longer run is read alone.
const READ_BYTES: usize = RUN_TARGET_BYTES;
/// The size of the new runs that the store takes at once.
const STEP_BYTES: usize = 4 * RUN_TARGET_BYTES;
const SMALLEST_STEP_BYTES: u64 = 256 * 1024;
/// The maximum number of runs that the store replaces at once. Appends wait while it does that.
const STEP_RUNS: usize = 256;
/// A run up to this size is joined with a neighbour that is written again, even if it loses nothing. Otherwise many
/// compactions would leave many small runs.
const SHORT_RUN_BYTES: u64 = 64 * 1024;
/// How many times in a row the store may change runs between the read and the replacement.
const MOST_RETRIES: usize = 20;
/// A step that shrinks its runs by this factor does not pause on a full disk. Committed offsets do that.
const URGENT_SHRINK_FACTOR: u64 = 16;
/// A step that halves its runs only gives the store a turn to free space. The store may need more dead runs for that.
const ROOM_PAUSE: Duration = Duration::from_millis(500);
/// How long a step that may not write waits for the store to free space.
const ROOM_TIMEOUT: Duration = Duration::from_secs(10);
const ROOM_CHECK: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub struct Order {
    /// The end of the part that was compacted before.
    pub clean_end: i64,
    /// The end of the part to compact: at most the last stable offset.
    pub cleanable_end: i64,
    pub now_ms: i64,
    pub delete_retention_ms: i64,
    /// Tombstones and markers from this offset on stay even after that time, because another copy may lack them.
    pub purgeable_end: i64,
    pub is_schemas_topic: bool,
    /// Whether its appends may use the store's reserve. Then only compaction gives that space back.
    pub is_internal: bool,
    /// The memory for keys (`log.cleaner.dedupe.buffer.size`), and how much of it may be filled.
    pub key_bytes: usize,
    pub load_factor: f64,
    /// [`PartitionLog::truncations`] before the two ends were chosen. After another one, they may mean other records.
    pub truncations: usize,
}

#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub struct Report {
    /// The new clean end. It is before the order's cleanable end if the memory had no room for all keys.
    pub clean_end: i64,
    pub bytes_read: u64,
    /// The size of the log's clean part.
    pub bytes_left: u64,
    /// The size of the runs that were written again.
    pub bytes_written: u64,
    /// From 0 to 1.
    pub key_memory_used: f64,
}

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum CompactionError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("the compaction was stopped")]
    Stopped,
    #[error("the store moved the records {MOST_RETRIES} times during the compaction")]
    Busy,
    #[error("the disk has no room for the compacted records")]
    NoRoom,
    /// No replica has a better copy, and a repair would not change it.
    #[error("a batch at or after offset {offset} has the right checksum, but its records cannot be read: {what}")]
    Unreadable { offset: i64, what: String },
}

impl From<StoreError> for CompactionError {
    fn from(error: StoreError) -> Self {
        Self::Log(error.into())
    }
}

/// Compacts a log. Calls `go_on` with the size of each read and write. It may wait to limit the rate, and stops the pass
/// by returning false. The next pass then starts at the same clean end.
pub async fn compact(
    log: &PartitionLog,
    order: &Order,
    opened: &Budget,
    go_on: impl AsyncFn(u64) -> bool,
) -> Result<Report, CompactionError> {
    let Some(_unmoved) = log.keep_content() else { return Err(CompactionError::Stopped) };
    if log.truncations() != order.truncations {
        // Old values may have come back below the order's clean end. The pass would remove only their tombstones.
        return Err(CompactionError::Stopped);
    }

    let purged_end = log.purged_end()?;
    let pass = Pass {
        log,
        place: log.place(),
        order,
        purged_end,
        opened,
        go_on,
        reads_memory: true,
        report: Report::default(),
    };
    pass.run().await
}

struct Pass<'a, G> {
    log: &'a PartitionLog,
    place: Arc<Place>,
    order: &'a Order,
    /// [`PartitionLog::purged_end`] before this pass.
    purged_end: i64,
    /// For decompressed batches.
    opened: &'a Budget,
    go_on: G,
    /// Whether to read the newest runs from memory. The store may have joined them on disk, and then they cannot be
    /// replaced as they are in memory.
    reads_memory: bool,
    report: Report,
}

/// The current place of the filter.
struct Sweep {
    at: i64,
    markers: Markers,
    step: Step,
    /// The place where the step began. If the store has changed the step's runs, they are read again from here.
    begun: (i64, Markers),
    retries: usize,
}

impl<G: AsyncFn(u64) -> bool> Pass<'_, G> {
    async fn run(mut self) -> Result<Report, CompactionError> {
        let dirty_records = u64::try_from(self.order.cleanable_end - self.order.clean_end).unwrap_or(0);
        let mut newest = KeyMap::new(dirty_records, self.order.key_bytes, self.order.load_factor);
        let aborted = self.log.aborted_transactions(&self.place)?;
        let mapped_end = self.note_keys(&mut newest, &aborted).await?;
        self.report.key_memory_used = newest.utilization();
        let epochs = self.log.epochs()?;
        let filter = Filter {
            newest: &newest,
            mapped_end,
            clean_end: self.order.clean_end,
            cleanable_end: self.order.cleanable_end,
            last_writes: &self.last_writes()?,
            now_ms: self.order.now_ms,
            delete_retention_ms: self.order.delete_retention_ms,
            purgeable_end: self.order.purgeable_end,
            is_schemas_topic: self.order.is_schemas_topic,
            epochs: epochs.entries(),
        };
        self.filter_runs(&filter, &aborted).await?;
        self.store_clean_end(mapped_end).await?;
        self.report.clean_end = mapped_end;
        Ok(self.report)
    }

    /// In one write, because a stop or a crash could come before a second one that takes it back.
    async fn store_clean_end(&self, offset: i64) -> Result<(), CompactionError> {
        let truncations = self.order.truncations;
        self.log.announce_clean_end(offset, truncations).map_err(|_| CompactionError::Stopped)?;

        let noted = Replacement {
            local_id: self.place.local_id,
            replaced: Vec::new(),
            runs: Vec::new(),
            state: self.log.clean_end_rows(Some(offset))?,
        };
        let is_stored = self.place.store.replace_if(noted, self.log.while_untruncated(truncations)).await?;
        if is_stored { Ok(()) } else { Err(CompactionError::Stopped) }
    }

    /// Notes the newest offset of each key in the dirty part. Returns the end of the noted part, because the memory may
    /// not have room for all keys.
    async fn note_keys(&mut self, newest: &mut KeyMap, aborted: &[AbortedTransaction]) -> Result<i64, CompactionError> {
        let Order { clean_end, cleanable_end, .. } = *self.order;
        let mut markers = Markers::new(aborted, clean_end);
        let mut at = clean_end;
        while at < cleanable_end {
            let runs = self.read(at, cleanable_end).await?;
            let Some(last) = runs.last() else { break };
            for run in &runs {
                let full_at = self.note_keys_of(run, at, newest, &mut markers).await;
                if let Some(full_at) = full_at.map_err(|error| self.error_of(run, &error))? {
                    return Ok(full_at);
                }
            }
            at = last.info.last_offset + 1;
        }
        Ok(cleanable_end)
    }

    /// Returns the offset of the first record whose key has no room. The store may have joined the run with batches
    /// below `from_offset`. The markers have passed those, and would take the aborted ones for committed.
    async fn note_keys_of(
        &self,
        run: &Run,
        from_offset: i64,
        newest: &mut KeyMap,
        markers: &mut Markers,
    ) -> Result<Option<i64>, BatchError> {
        let wanted = from_offset..self.order.cleanable_end;
        for batch in live_batches(run) {
            let (batch, _) = batch?;
            if batch.header.last_offset() < wanted.start || batch.header.base_offset >= wanted.end {
                continue;
            }
            if batch.header.attributes.is_control() {
                markers.marks_nothing(&batch);
            } else if !markers.is_aborted(&batch) {
                let full_at = open(&batch, self.opened, |bytes| note_keys_of(&batch, &wanted, newest, bytes)).await?;
                if full_at.is_some() {
                    return Ok(full_at);
                }
            }
        }
        Ok(None)
    }

    async fn filter_runs(
        &mut self,
        filter: &Filter<'_>,
        aborted: &[AbortedTransaction],
    ) -> Result<(), CompactionError> {
        let at = self.log.start_offset();
        let markers = Markers::new(aborted, at);
        let begun = (at, markers.clone());
        let mut sweep = Sweep { at, markers, step: Step::default(), begun, retries: 0 };
        loop {
            let runs = match sweep.at < filter.mapped_end {
                true => self.read(sweep.at, filter.mapped_end).await?,
                false => Vec::new(),
            };
            if runs.is_empty() && self.settle(&mut sweep).await? {
                return Ok(());
            }
            for run in &runs {
                if !self.filter_run(&mut sweep, run, filter).await? {
                    break;
                }
            }
        }
    }

    /// Filters the next run. Returns false if earlier runs must be read again.
    async fn filter_run(&mut self, sweep: &mut Sweep, run: &Run, filter: &Filter<'_>) -> Result<bool, CompactionError> {
        let before = sweep.markers.clone();
        let left = self.left_of(run, sweep.at, filter, &mut sweep.markers).await;
        let left = left.map_err(|error| self.error_of(run, &error))?;
        let stays = !left.is_changed && (sweep.step.is_empty() || run.info.length_bytes > SHORT_RUN_BYTES);
        // The reserve of a small disk is less than a whole step.
        let is_full = sweep.step.is_full() || self.outgrows_room(&sweep.step, run);
        if (stays || is_full) && !self.settle(sweep).await? {
            return Ok(false);
        }
        self.report.bytes_read += run.info.length_bytes;
        self.report.bytes_left += left.batches.iter().map(|batch| batch.bytes.len() as u64).sum::<u64>();
        if !stays {
            if sweep.step.is_empty() {
                // Not the run's beginning: the store may have joined it with runs that the markers have passed.
                sweep.begun = (sweep.at, before);
            }
            sweep.step.take(run.info, left);
        }
        sweep.at = run.info.last_offset + 1;
        Ok(true)
    }

    /// Filters the batches of a run from `from_offset` on.
    async fn left_of(
        &self,
        run: &Run,
        from_offset: i64,
        filter: &Filter<'_>,
        markers: &mut Markers,
    ) -> Result<LeftRun, BatchError> {
        let mut left = LeftRun::default();
        for batch in live_batches(run) {
            let (batch, bytes) = batch?;
            let header = &batch.header;
            // Behind the mapped part, a transaction may still be open.
            if header.last_offset() < from_offset || header.base_offset >= filter.mapped_end {
                left.batches.push(LeftBatch::new(bytes)?);
                continue;
            }
            let fate = filter.fate(&batch, markers);
            let rest = open(&batch, self.opened, |most_bytes| filter.left_of(&batch, fate, most_bytes)).await?;
            if rest != Left::Whole && filter.is_over(header) && header.last_offset() >= self.purged_end {
                left.purged_end = Some(header.last_offset() + 1);
            }
            match rest {
                Left::Whole => left.batches.push(LeftBatch::new(bytes)?),
                Left::Part(part) => {
                    left.batches.push(LeftBatch::new(part)?);
                    left.is_changed = true;
                }
                Left::Nothing => left.is_changed = true,
            }
            // Not before the marker goes: a reader may have got the records just before they were removed.
            if fate.marks_nothing && fate.drops_records {
                left.state.push(transactions::removed(header.last_offset()));
            }
        }
        Ok(left)
    }

    /// Replaces the step's runs. Returns false if the store has changed them: then the sweep goes back to the step's
    /// beginning.
    async fn settle(&mut self, sweep: &mut Sweep) -> Result<bool, CompactionError> {
        if sweep.step.is_empty() {
            return Ok(true);
        }
        let replacement = std::mem::take(&mut sweep.step).finish(self.place.local_id);
        let bytes: u64 = replacement.runs.iter().map(|run| run.batches.len() as u64).sum();
        let replaced_bytes: u64 = replacement.replaced.iter().map(|run| run.length_bytes).sum();
        self.wait_for_room(bytes, replaced_bytes).await?;

        if self.place.store.replace_if(replacement, self.log.while_untruncated(self.order.truncations)).await? {
            sweep.retries = 0;
            self.report.bytes_written += bytes;
            return self.spend(bytes).await.map(|()| true);
        }
        self.reads_memory = false;
        sweep.retries += 1;
        if sweep.retries > MOST_RETRIES {
            return Err(CompactionError::Busy);
        }
        (sweep.at, sweep.markers) = sweep.begun.clone();
        Ok(false)
    }

    fn outgrows_room(&self, step: &Step, next: &Run) -> bool {
        let bytes = step.new_bytes as u64;
        bytes >= SMALLEST_STEP_BYTES
            && self.place.store.reserve_after(bytes + next.info.length_bytes) != Reserve::Enough
    }

    async fn wait_for_room(&self, bytes: u64, replaced_bytes: u64) -> Result<(), CompactionError> {
        let begun = Instant::now();
        loop {
            let reserve = self.place.store.reserve_after(bytes);
            let pause = pause_before(bytes, replaced_bytes, reserve, self.order.is_internal);
            if pause.is_some_and(|pause| begun.elapsed() >= pause) {
                return Ok(());
            }
            if begun.elapsed() >= ROOM_TIMEOUT {
                return Err(CompactionError::NoRoom);
            }

            sleep(ROOM_CHECK).await;
            self.spend(0).await?;
        }
    }

    async fn read(&self, from_offset: i64, end_offset: i64) -> Result<Vec<Run>, CompactionError> {
        let local_id = self.place.local_id;
        let request = ReadRequest { local_id, from_offset, end_offset, max_bytes: READ_BYTES, most_bytes: usize::MAX };
        let in_memory = self.reads_memory.then(|| self.place.store.read_cached(&request)).flatten();
        let runs = match in_memory {
            Some(runs) => runs,
            None => self.place.store.read(request).await?,
        };
        self.spend(runs.iter().map(|run| run.info.length_bytes).sum()).await?;
        Ok(runs)
    }

    async fn spend(&self, bytes: u64) -> Result<(), CompactionError> {
        let goes_on = (self.go_on)(bytes).await && self.log.truncations() == self.order.truncations;
        if goes_on { Ok(()) } else { Err(CompactionError::Stopped) }
    }

    fn last_writes(&self) -> Result<LastWrites, CompactionError> {
        let known = self.log.producers()?.into_iter();
        Ok(known
            .map(|(producer_id, entry)| {
                let last_offset = entry.batches.last().map(|batch| batch.last_offset);
                (producer_id, LastWrite { producer_epoch: entry.producer_epoch, last_offset })
            })
            .collect())
    }

    /// Kafka, or a producer under `ottla.record.validation=headers`, can have stored a batch that cannot be opened.
    fn error_of(&self, run: &Run, error: &BatchError) -> CompactionError {
        let (id, offset, what) = (self.log.id(), run.info.base_offset, error.to_string());
        let is_intact = live_batches(run).all(|batch| batch.is_ok_and(|(batch, _)| batch.check_crc().is_ok()));
        match is_intact {
            true => CompactionError::Unreadable { offset, what },
            false => LogError::DamagedRecords { id, offset, what }.into(),
        }
    }
}

/// How long a step pauses before it writes `bytes`. `None` if it may not write them now.
///
/// The replaced runs may be too small a part of their files ever to be freed. So other topics leave the last of the
/// reserve to committed offsets.
fn pause_before(bytes: u64, replaced_bytes: u64, reserve: Reserve, is_internal: bool) -> Option<Duration> {
    match reserve {
        _ if bytes == 0 => Some(Duration::ZERO),
        Reserve::Enough => Some(Duration::ZERO),
        Reserve::Exhausted if !is_internal => None,
        _ if bytes * URGENT_SHRINK_FACTOR <= replaced_bytes => Some(Duration::ZERO),
        _ => (bytes * 2 <= replaced_bytes).then_some(ROOM_PAUSE),
    }
}

/// The batches of a run, without those that a truncation has removed.
fn live_batches(run: &Run) -> impl Iterator<Item = Result<(BatchView<'_>, Bytes), BatchError>> {
    let last_offset = run.info.last_offset;
    let all = run.pieces.iter().flat_map(|piece| {
        Batches::new(piece).map(move |batch| {
            let batch = batch?;
            Ok((batch, piece.slice(batch.position..batch.position + batch.bytes.len())))
        })
    });
    all.take_while(move |batch| batch.as_ref().map_or(true, |(batch, _)| batch.header.base_offset <= last_offset))
}

/// Notes the keys of the records with a wanted offset. Returns the offset of the first record whose key has no room.
fn note_keys_of(
    batch: &BatchView<'_>,
    wanted: &Range<i64>,
    newest: &mut KeyMap,
    max_decompressed_bytes: usize,
) -> Result<Option<i64>, BatchError> {
    let mut records = RecordReader::new(batch, max_decompressed_bytes)?;
    while let Some(record) = records.next() {
        let record = record?;
        if let Some(key) = record.key
            && wanted.contains(&record.offset)
            && !newest.put(key, record.offset)
        {
            return Ok(Some(record.offset));
        }
    }
    Ok(None)
}

struct LeftBatch {
    base_offset: i64,
    last_offset: i64,
    /// [`NO_TIMESTAMP`] if no record is left, so that no search by timestamp finds the batch.
    max_timestamp_ms: i64,
    bytes: Bytes,
}

impl LeftBatch {
    fn new(bytes: Bytes) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(&bytes)?;
        let max_timestamp_ms = if header.record_count > 0 { header.max_timestamp_ms } else { NO_TIMESTAMP };
        Ok(Self { base_offset: header.base_offset, last_offset: header.last_offset(), max_timestamp_ms, bytes })
    }
}

#[derive(Default)]
struct LeftRun {
    batches: Vec<LeftBatch>,
    is_changed: bool,
    state: Vec<StateRow>,
    /// Set if [`PartitionLog::purged_end`] rises.
    purged_end: Option<i64>,
}

/// Runs to replace, and the new runs.
#[derive(Default)]
struct Step {
    replaced: Vec<RunInfo>,
    runs: Vec<NewRun>,
    /// The batches of the last new run, which still grows.
    batches: BytesMut,
    new_bytes: usize,
    state: Vec<StateRow>,
    /// Set if [`PartitionLog::purged_end`] rises.
    purged_end: Option<i64>,
}

impl Step {
    fn is_empty(&self) -> bool {
        self.replaced.is_empty()
    }

    fn is_full(&self) -> bool {
        self.new_bytes >= STEP_BYTES || self.replaced.len() >= STEP_RUNS
    }

    fn take(&mut self, replaced: RunInfo, left: LeftRun) {
        self.replaced.push(replaced);
        self.state.extend(left.state);
        self.purged_end = self.purged_end.max(left.purged_end);
        for batch in left.batches {
            self.new_bytes += batch.bytes.len();
            if self.batches.len() + batch.bytes.len() > RUN_TARGET_BYTES {
                self.finish_run();
            }
            match self.runs.last_mut().filter(|_| !self.batches.is_empty()) {
                Some(run) => {
                    run.last_offset = batch.last_offset;
                    run.max_timestamp_ms = run.max_timestamp_ms.max(batch.max_timestamp_ms);
                }
                None => self.runs.push(NewRun {
                    base_offset: batch.base_offset,
                    last_offset: batch.last_offset,
                    max_timestamp_ms: batch.max_timestamp_ms,
                    batches: Bytes::new(),
                }),
            }
            self.batches.extend_from_slice(&batch.bytes);
        }
    }

    fn finish_run(&mut self) {
        if let Some(run) = self.runs.last_mut().filter(|_| !self.batches.is_empty()) {
            run.batches = self.batches.split().freeze();
        }
    }

    fn finish(mut self, local_id: LocalId) -> Replacement {
        self.finish_run();
        self.state.extend(self.purged_end.map(purged_end_row));
        Replacement { local_id, replaced: self.replaced, runs: self.runs, state: self.state }
    }
}
