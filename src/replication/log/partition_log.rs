//! A partition's log. It assigns offsets in the order of arrival, passes batches to the store, and publishes the end
//! offset when the store has written them.
//!
//! ```text
//!   log start offset      end offset (published: written, readable)   next offset (assigned: queued in the store)
//!          |                              |                                    |
//!   -------+------------------------------+------------------------------------+
//! ```
//!
//! Offsets are assigned when an append is queued, under the partition's lock. This cannot wait until the batch is
//! written: an idempotent producer sends up to five batches at a time, and the next batch must be checked against this
//! one. The lock is never held during IO, except for the first load of the partition's rows.

mod changes;
mod evicted;
mod future;
mod place;
mod replicated;
mod start;
mod truncated_runs;

pub use evicted::{EvictedTo, History, evicted_in};
pub(super) use future::Unheard;
pub use future::backfill::{Backfill, abort_markers};
pub use future::{Content, FutureLog};
pub use place::{Place, Standing};
pub use replicated::Copying;

use arc_swap::ArcSwap;
use bytes::{Bytes, BytesMut};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use thiserror::Error;

use super::append::BatchInfo;
use super::compaction;
use super::epochs::{self, EpochEntry, Epochs};
use super::producers::{
    self, AppendOrigin, BatchMetadata, Checked, ProducerBatch, ProducerEntry, ProducerError, Producers, SameSequence,
};
use super::removal::Reason;
use super::retry_window::RetryWindow;
use super::transactions::LastAborted;
use super::unstable::Unstable;
use crate::bucket::BucketError;
use crate::protocol::batch_error::BatchError;
use crate::protocol::record_batch::stamp;
use crate::store::{
    Append, Done, Durability, LogStore, PartitionRow, RunInfo, StateKind, StateRow, StoreError, StoreStatus, Write,
};
use crate::types::blocking::SlowMutex;
use crate::types::budget::Reservation;
use crate::types::{LeaderEpoch, TopicIdPartition};
use changes::Changes;

/// Gets news about a log, on the store's writer thread. Must not block.
pub trait LogListener: Send + Sync + 'static {
    /// The log now ends at `end_offset`. `bytes` were added.
    fn written(&self, end_offset: i64, bytes: usize);
    /// The log was truncated to `end_offset`.
    fn truncated(&self, end_offset: i64);
    /// The log drops these offsets. Unlike the other news, this comes on the thread that has asked for it.
    fn removed(&self, _reason: Reason, _offsets: Range<i64>) {}
    /// An append failed after it had got its offsets. The store accepts no more.
    fn failed(&self, error: &StoreError);
    /// Where the log notes transactions. The listener knows the high watermark.
    fn unstable(&self) -> &Unstable;
}

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum LogError {
    #[error(transparent)]
    Producer(#[from] ProducerError),
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("partition {0} is being truncated")]
    Truncating(TopicIdPartition),
    #[error("offset {offset} is out of range: the log starts at {start} and ends at {end}")]
    OffsetOutOfRange { offset: i64, start: i64, end: i64 },
    #[error("cannot read the stored state of partition {id}: {what}")]
    DamagedState { id: TopicIdPartition, what: &'static str },
    #[error("cannot read the stored records of partition {id} at offset {offset}: {what}")]
    DamagedRecords { id: TopicIdPartition, offset: i64, what: String },
}

impl LogError {
    /// Whether the stored data is damaged, so that a retry does not help.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Batch(_) | Self::DamagedState { .. } | Self::DamagedRecords { .. } => true,
            Self::Store(error) => matches!(error, StoreError::Damaged { .. } | StoreError::BrokenRun { .. }),
            Self::Producer(_) | Self::Bucket(_) | Self::OffsetOutOfRange { .. } | Self::Truncating(_) => false,
        }
    }

    /// The run that could not be read, unless the cause will pass.
    pub fn failed_run(&self) -> Option<RunInfo> {
        match self {
            Self::Store(StoreError::BrokenRun { run, .. } | StoreError::UnreadableRun { run, .. }) => Some(*run),
            _ => None,
        }
    }

    pub fn is_low_space(&self) -> bool {
        matches!(self, Self::Store(StoreError::LowSpace { .. }))
    }

    /// Whether the log directory takes no records now, because it is full or broken.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Store(StoreError::LowSpace { .. } | StoreError::ReadOnly { .. }))
    }

    /// The length of the first run, if the read failed because the run is too long.
    pub fn long_run_bytes(&self) -> Option<usize> {
        match self {
            Self::Store(StoreError::LongRun { length_bytes, .. }) => Some(*length_bytes),
            _ => None,
        }
    }
}

/// An accepted append. It may be acknowledged when the end offset (or the high watermark) is above `last_offset`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Appended {
    pub base_offset: i64,
    pub last_offset: i64,
    /// In which the leader has taken the request.
    pub leader_epoch: LeaderEpoch,
    /// Set if the batch is a duplicate: the timestamp with which it was stored.
    pub duplicate_timestamp_ms: Option<i64>,
}

pub struct AppendRequest<'a> {
    /// Adjacent batches. Their headers get offsets and leader epoch.
    pub records: BytesMut,
    pub batches: &'a [BatchInfo],
    pub leader_epoch: LeaderEpoch,
    pub origin: AppendOrigin,
    pub durability: Durability,
    /// `flush.messages`: the append is synced if there are then this many unsynced records.
    pub flush_messages: i64,
    /// The reserved memory, held until the records are written.
    pub memory: Option<Arc<Reservation>>,
    /// Stored together with the records.
    pub row: Option<StateRow>,
}

/// Protected by one lock.
struct LogState {
    next_offset: i64,
    unsynced_records: i64,
    /// When [`PartitionLog::flush_after`] first saw unsynced records.
    unsynced_since_ms: Option<i64>,
    /// The start of the current leader epoch. Added to the rows when they are loaded.
    leader_epoch_start: Option<EpochEntry>,
    /// Whether another replica may have led before this epoch.
    takes_over: bool,
    /// Loaded at the first use, because most partitions of a large broker are idle.
    loaded: Option<Box<Loaded>>,
    /// The newest clean end that compaction has given to the store. The index may not show it yet.
    announced_clean_end: i64,
    course: Course,
}

/// Where writes go.
#[derive(Default)]
enum Course {
    /// To the store.
    #[default]
    Open,
    /// They wait until the log has its new place. There they continue.
    Held(Vec<Held>),
    /// Nowhere: the partition was deleted, or the process stopped in the middle of a move.
    Ended,
}

struct Held {
    write: Write,
    durability: Durability,
    done: Done,
}

impl LogState {
    fn synced(&mut self) {
        self.unsynced_records = 0;
        self.unsynced_since_ms = None;
    }
}

#[derive(Debug)]
struct Loaded {
    producers: Producers,
    retry_window: RetryWindow,
    epochs: Epochs,
    /// Rows of an epoch without records. They are stored with its first record.
    unsaved_epochs: Vec<(Bytes, Option<Bytes>)>,
}

impl Loaded {
    fn note_epoch(&mut self, epoch: LeaderEpoch, start_offset: i64) {
        if let Some((entry, displaced)) = self.epochs.assign(epoch, start_offset) {
            let (key, value) = entry.row();
            self.unsaved_epochs.extend(displaced.into_iter().map(|epoch| (epochs::row_key(epoch), None)));
            self.unsaved_epochs.push((key, Some(value)));
        }
    }
}

pub struct PartitionLog {
    id: TopicIdPartition,
    /// Changes only while `state` is locked.
    place: ArcSwap<Place>,
    listener: Arc<dyn LogListener>,
    state: SlowMutex<LogState>,
    start_offset: AtomicI64,
    /// See [`Self::set_tiered_from`].
    tiered_from: AtomicI64,
    /// See [`Self::undeleted_from`].
    evicted_from: AtomicI64,
    /// Whether this process has moved the local start.
    has_moved_start: AtomicBool,
    end_offset: AtomicI64,
    /// A truncation is queued. No append is accepted until it is done, because earlier appends can still move the end offset.
    truncating: AtomicBool,
    /// The lowest end of all truncations since [`FutureLog`] looked.
    truncated_to: AtomicI64,
    truncations: Arc<AtomicUsize>,
    pub(super) last_aborted: LastAborted,
    /// The number of [`FutureLog`]s. While there is one, no compaction begins.
    futures: AtomicUsize,
    /// Locked by whoever needs the records to stay as they are: a compaction, or a [`FutureLog`].
    content: Arc<tokio::sync::Mutex<()>>,
}

impl PartitionLog {
    pub fn open(store: Arc<dyn LogStore>, row: &PartitionRow, listener: Arc<dyn LogListener>) -> Self {
        Self {
            id: row.id,
            place: ArcSwap::from_pointee(Place::new(store, row.local_id)),
            listener,
            state: SlowMutex::new(LogState {
                next_offset: row.log_end_offset,
                unsynced_records: 0,
                unsynced_since_ms: None,
                leader_epoch_start: None,
                takes_over: false,
                loaded: None,
                announced_clean_end: 0,
                course: Course::Open,
            }),
            start_offset: AtomicI64::new(row.log_start_offset),
            tiered_from: AtomicI64::new(evicted::NOT_TIERED),
            evicted_from: AtomicI64::new(evicted::NOT_TIERED),
            has_moved_start: AtomicBool::new(false),
            end_offset: AtomicI64::new(row.log_end_offset),
            truncating: AtomicBool::new(false),
            truncated_to: AtomicI64::new(i64::MAX),
            truncations: Arc::default(),
            last_aborted: LastAborted::default(),
            futures: AtomicUsize::new(0),
            content: Arc::default(),
        }
    }

    pub fn id(&self) -> TopicIdPartition {
        self.id
    }

    /// The store that has the log, and its id there. Hold it as long as you read: the records of an earlier place are deleted when nobody holds it.
    pub fn place(&self) -> Arc<Place> {
        self.place.load_full()
    }

    /// Whether the log is in this place, and no move has begun to take its rows from there.
    pub fn stays_in(&self, place: &Arc<Place>) -> bool {
        let state = self.state.lock();
        matches!(state.course, Course::Open) && Arc::ptr_eq(&self.place.load(), place)
    }

    pub fn is_in(&self, store: &Arc<impl StoreStatus + ?Sized>) -> bool {
        self.place.load().is_in(store)
    }

    /// Whether appends are refused now, but will soon be accepted.
    pub fn awaits_space(&self) -> bool {
        self.place.load().store.awaits_space()
    }

    /// The first offset on this disk. Earlier records may be in the bucket: clients get `Partition::start_offset`.
    pub fn start_offset(&self) -> i64 {
        self.start_offset.load(Ordering::Acquire)
    }

    /// The offset after the last written record.
    pub fn end_offset(&self) -> i64 {
        self.end_offset.load(Ordering::Acquire)
    }

    /// As [`Self::end_offset`], without the records that a queued truncation removes. The epochs have forgotten those.
    pub fn lasting_end_offset(&self) -> i64 {
        self.next_offset().min(self.end_offset())
    }

    /// Whether records or a truncation are queued that will still be written. [`Self::end_offset`] does not show them yet.
    pub fn has_queued_changes(&self) -> bool {
        (self.is_truncating() || self.next_offset() > self.end_offset())
            && !matches!(self.place.load().store.health(), crate::store::Health::ReadOnly { .. })
    }

    /// Bytes of live records.
    pub fn size_bytes(&self) -> u64 {
        let place = self.place.load();
        place.store.size_bytes(place.local_id)
    }

    /// Accepts no more writes. Returns the place, which does not change any more.
    pub fn end(&self) -> Arc<Place> {
        let before = std::mem::replace(&mut self.state.lock().course, Course::Ended);
        if let Course::Held(held) = before {
            held.into_iter().for_each(|held| (held.done)(Err(self.ended())));
        }
        self.place()
    }

    /// What always holds between two steps, except while a truncation is queued. Debug builds check it.
    fn invariants(&self, state: &LogState) {
        if !cfg!(debug_assertions) || self.truncating.load(Ordering::Acquire) {
            return;
        }
        // The store's writer thread may move both at any time.
        let ends = || (self.start_offset(), self.end_offset());
        let (start, end) = ends();
        if (start, end) == ends() {
            debug_assert!(start <= end, "{}: the log starts at {start} and ends at {end}", self.id);
            let steps_back = state.next_offset < start;
            debug_assert!(end <= state.next_offset || steps_back, "{}: {end} > {}", self.id, state.next_offset);
        }
        if let Some(loaded) = &state.loaded {
            loaded.epochs.invariants(state.next_offset);
            loaded.producers.invariants(state.next_offset);
        }
    }

    fn ended(&self) -> StoreError {
        StoreError::UnknownPartition(self.place.load().local_id)
    }

    /// Queues a write, in the order in which the state was locked.
    fn write(&self, state: &mut LogState, write: Write, durability: Durability, done: Done) -> Result<(), StoreError> {
        match &mut state.course {
            // Nobody is woken for it: `write_queued` follows.
            Course::Open if matches!(write, Write::Append(_)) => self.place.load().store.queue(write, durability, done),
            Course::Open => self.place.load().store.submit(write, durability, done),
            Course::Held(held) => {
                held.push(Held { write, durability, done });
                Ok(())
            }
            Course::Ended => Err(self.ended()),
        }
    }

    /// Has the store write what [`Self::append`] has queued.
    pub fn write_queued(&self) {
        self.place.load().store.write_queued();
    }

    /// Checks producers, assigns offsets and queues the batches. They are written after [`Self::write_queued`]. Then the listener is called.
    pub fn append(self: &Arc<Self>, request: AppendRequest<'_>) -> Result<Appended, LogError> {
        let AppendRequest { mut records, batches, leader_epoch, origin, durability, flush_messages, memory, row } =
            request;
        let mut state = self.state.lock();
        if self.truncating.load(Ordering::Acquire) {
            return Err(LogError::Truncating(self.id));
        }
        let base_offset = state.next_offset;
        let loaded = self.loaded(&mut state)?;
        let changes = match check_producers(&loaded.producers, batches, origin, base_offset)? {
            Producing::Duplicate(found) => return Ok(duplicate(&found, leader_epoch)),
            Producing::Fresh(changes) => changes,
        };
        loaded.note_epoch(leader_epoch, base_offset);
        let (next_offset, max_timestamp_ms) = assign_offsets(&mut records, batches, base_offset, leader_epoch)?;
        let mut rows = changes.begin(self, leader_epoch, row.is_some());
        rows.extend(state_rows(loaded.unsaved_epochs.clone()));
        rows.extend(row);
        let unsynced = state.unsynced_records + (next_offset - base_offset);
        let durability = if unsynced >= flush_messages { Durability::Synced } else { durability };
        let submitted = self.submit(
            &mut state,
            Append {
                local_id: self.place.load().local_id,
                base_offset,
                last_offset: next_offset - 1,
                leader_epoch,
                max_timestamp_ms,
                checked_end: batches.last().and_then(|last| last.checked_end(&records)),
                batches: records.freeze(),
                state: rows,
                may_leave_gap: false,
                may_use_reserve: origin == AppendOrigin::Coordinator,
            },
            durability,
            memory,
        );
        if let Err(error) = submitted {
            changes.undo(self, state.loaded.as_deref(), base_offset);
            return Err(error.into());
        }
        state.next_offset = next_offset;
        match durability {
            Durability::Synced => state.synced(),
            Durability::Written => state.unsynced_records = unsynced,
        }
        if let Some(loaded) = state.loaded.as_mut() {
            changes.finish(&mut loaded.producers);
            loaded.unsaved_epochs.clear();
        }
        self.invariants(&state);
        Ok(Appended { base_offset, last_offset: next_offset - 1, leader_epoch, duplicate_timestamp_ms: None })
    }

    fn submit(
        self: &Arc<Self>,
        state: &mut LogState,
        append: Append,
        durability: Durability,
        memory: Option<Arc<Reservation>>,
    ) -> Result<(), StoreError> {
        let (log, end_offset, bytes) = (Arc::clone(self), append.last_offset + 1, append.batches.len());
        self.write(
            state,
            Write::Append(append),
            durability,
            Box::new(move |result| {
                drop(memory);
                match result {
                    Ok(()) => {
                        log.end_offset.store(end_offset, Ordering::Release);
                        log.listener.written(end_offset, bytes);
                    }
                    Err(error) => log.listener.failed(&error),
                }
            }),
        )
    }

    /// Syncs everything that was appended.
    pub async fn flush(&self) -> Result<(), LogError> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.begin_flush(Box::new(move |result| {
            let _ = sender.send(result);
        }))?;
        Ok(receiver.await.unwrap_or(Err(StoreError::Closed))?)
    }

    /// As [`Self::flush`]. Calls `done` when everything is synced.
    pub fn begin_flush(&self, done: Done) -> Result<(), StoreError> {
        // Appends take this lock, too. So none comes between the barrier and the reset of the count.
        let mut state = self.state.lock();
        self.write(&mut state, Write::Barrier, Durability::Synced, done)?;
        state.synced();
        Ok(())
    }

    /// `flush.ms`: syncs everything if there have been unsynced records for this long. Returns whether it did.
    pub async fn flush_after(&self, flush_ms: i64, now_ms: i64) -> Result<bool, LogError> {
        {
            let mut state = self.state.lock();
            if state.unsynced_records == 0
                || now_ms.saturating_sub(*state.unsynced_since_ms.get_or_insert(now_ms)) < flush_ms
            {
                return Ok(false);
            }
        }
        self.flush().await.map(|()| true)
    }

    /// See [`Epochs::end_offset_for`].
    pub fn end_offset_for_epoch(&self, requested: LeaderEpoch) -> Result<Option<(LeaderEpoch, i64)>, LogError> {
        let mut state = self.state.lock();
        let end_offset = self.end_offset();
        Ok(self.loaded(&mut state)?.epochs.end_offset_for(requested, end_offset))
    }

    /// Whether another log that ends at `offset`, with a last record of epoch `last_epoch`, differs from this one (KIP-595). Returns the epoch and the offset up to which both can be equal.
    pub fn diverging_epoch(
        &self,
        last_epoch: LeaderEpoch,
        offset: i64,
    ) -> Result<Option<(LeaderEpoch, i64)>, LogError> {
        let (start, end) = (self.start_offset(), self.end_offset());
        let known = self.end_offset_for_epoch(last_epoch)?.filter(|_| offset >= self.epochs_from(start));
        let (epoch, end_offset) = known.ok_or(LogError::OffsetOutOfRange { offset, start, end })?;
        Ok((epoch < last_epoch || end_offset < offset).then_some((epoch, end_offset)))
    }

    /// A new leader epoch begins at the end of the log. Stored with its first records. `takes_over`: whether another replica may have led before.
    pub fn begin_leader_epoch(&self, epoch: LeaderEpoch, takes_over: bool) {
        let mut state = self.state.lock();
        state.takes_over = takes_over;
        let start_offset = state.next_offset;
        state.leader_epoch_start = Some(EpochEntry { epoch, start_offset });
        if let Some(loaded) = state.loaded.as_mut() {
            loaded.note_epoch(epoch, start_offset);
            loaded.producers.guards.clear();
            loaded.producers.begin_to_lead(takes_over);
        }
    }

    pub fn epoch_at(&self, offset: i64) -> Result<Option<LeaderEpoch>, LogError> {
        let mut state = self.state.lock();
        Ok(self.loaded(&mut state)?.epochs.epoch_at(offset))
    }

    /// All known producers, for DescribeProducers.
    pub fn producers(&self) -> Result<Vec<(i64, ProducerEntry)>, LogError> {
        let mut state = self.state.lock();
        Ok(self.loaded(&mut state)?.producers.iter().map(|(id, entry)| (id, entry.clone())).collect())
    }

    /// See [`Producers::deleted_before`].
    pub fn producers_before(
        &self,
        start_offset: i64,
        below_offset: i64,
        most: usize,
    ) -> Result<Vec<(i64, ProducerEntry)>, LogError> {
        let mut state = self.state.lock();
        Ok(self.loaded(&mut state)?.producers.deleted_before(start_offset, below_offset, most))
    }

    /// The producers that have a transaction open.
    pub fn producers_in_transaction(&self) -> Result<Vec<(i64, ProducerEntry)>, LogError> {
        let mut state = self.state.lock();
        let open = self.loaded(&mut state)?.producers.iter().filter(|(_, one)| one.current_txn_first_offset.is_some());
        Ok(open.map(|(id, entry)| (id, entry.clone())).collect())
    }

    pub fn producer(&self, producer_id: i64) -> Result<Option<ProducerEntry>, LogError> {
        let mut state = self.state.lock();
        Ok(self.loaded(&mut state)?.producers.get(producer_id).cloned())
    }

    /// The last stable offset if no transaction were above the high watermark. Blocks if the rows were never loaded.
    pub fn last_stable_offset(&self, high_watermark: i64) -> Result<i64, LogError> {
        let unstable = self.listener.unstable();
        let known = unstable.stable_offset(high_watermark);
        let stable_offset = match known {
            Some(stable_offset) => stable_offset,
            None => {
                self.loaded(&mut self.state.lock())?;
                unstable.stable_offset(high_watermark).unwrap_or(high_watermark)
            }
        };
        Ok(stable_offset.max(self.start_offset()))
    }

    /// What the first batch of a transaction needs. Take it before you ask the transaction's coordinator, and put it into the batch's
    /// [`BatchInfo`] afterwards. `None` if the producer has its transaction open here. Then the coordinator need not be asked.
    ///
    /// `base_sequence` is the batch's. If a batch is refused and a later one comes first, the later one is refused, too.
    pub fn transaction_guard(
        &self,
        producer_id: i64,
        producer_epoch: i16,
        base_sequence: i32,
    ) -> Result<Option<u64>, LogError> {
        let mut state = self.state.lock();
        let producers = &mut self.loaded(&mut state)?.producers;
        if producers.is_in_transaction(producer_id, producer_epoch) {
            return Ok(None);
        }
        Ok(Some(producers.guards.take(producer_id, producer_epoch, base_sequence)?))
    }

    /// A batch of an idempotent producer was refused, and will come again. Later ones must not come before it.
    pub fn note_refused(&self, producer_id: i64, producer_epoch: i16, sequence: i32) -> Result<(), LogError> {
        let mut state = self.state.lock();
        self.loaded(&mut state)?.producers.refused.note(producer_id, producer_epoch, sequence);
        Ok(())
    }

    /// The stored batches whose retry this one may be, the newest first.
    pub fn with_same_sequence(&self, batch: &ProducerBatch) -> Result<Vec<SameSequence>, LogError> {
        let mut state = self.state.lock();
        let known = self.loaded(&mut state)?.producers.get(batch.producer_id);
        Ok(known.map(|entry| entry.with_same_sequence(batch)).unwrap_or_default())
    }

    /// Whether a later batch of this producer would overtake the one with this sequence number.
    pub fn awaits_sequence(&self, producer_id: i64, producer_epoch: i16, sequence: i32) -> Result<bool, LogError> {
        let mut state = self.state.lock();
        let known = self.loaded(&mut state)?.producers.get(producer_id);
        Ok(known.is_none_or(|entry| entry.batches.is_empty() || entry.lacks(producer_epoch, sequence)))
    }

    /// The number of known producers. 0 if the rows were never loaded.
    pub fn producer_count(&self) -> usize {
        self.state.lock().loaded.as_ref().map_or(0, |loaded| loaded.producers.count())
    }

    /// The timestamp of the last records of the oldest open transaction. `None` if the rows were never loaded.
    pub fn oldest_transaction_ms(&self) -> Option<i64> {
        let state = self.state.lock();
        let open =
            state.loaded.as_ref()?.producers.iter().filter_map(|(_, one)| Some((one.current_txn_first_offset?, one)));
        open.min_by_key(|(first_offset, _)| *first_offset).map(|(_, oldest)| oldest.last_timestamp_ms)
    }

    /// Removes producers that were idle for `producer.id.expiration.ms`. Does nothing if the rows were never loaded.
    pub fn expire_producers(&self, now_ms: i64, expiration_ms: i64) -> Result<usize, LogError> {
        let mut state = self.state.lock();
        let Some(loaded) = state.loaded.as_mut() else { return Ok(0) };
        loaded.producers.guards.expire();
        let expired = loaded.producers.expire(now_ms, expiration_ms, loaded.retry_window.advance(self.end_offset()));
        self.delete_producers(&mut state, &expired)
    }

    /// Call it before [`Self::expire_producers`] while the partition takes no writes: retries cannot succeed meanwhile.
    pub fn hold_retry_window(&self) {
        if let Some(loaded) = self.state.lock().loaded.as_mut() {
            loaded.retry_window.hold();
        }
    }

    /// See [`Producers::expire_oldest`]. Returns how many it has removed.
    pub fn limit_producers(&self, most: usize, now_ms: i64) -> Result<usize, LogError> {
        let mut state = self.state.lock();
        let Some(loaded) = state.loaded.as_mut() else { return Ok(0) };
        let expired = loaded.producers.expire_oldest(most, now_ms, loaded.retry_window.advance(self.end_offset()));
        self.delete_producers(&mut state, &expired)
    }

    fn delete_producers(&self, state: &mut LogState, ids: &[i64]) -> Result<usize, LogError> {
        const PRODUCERS_PER_WRITE: usize = 5000;

        let until_ms = state.loaded.as_ref().and_then(|loaded| loaded.producers.expired_until_ms);
        for some in ids.chunks(PRODUCERS_PER_WRITE) {
            let rows = some.iter().flat_map(|id| [producer_row(*id, None), super::last_markers::row(*id, None)]);
            let rows = rows.chain(self.expired_until_row(until_ms)?).collect();
            let write = Write::State { local_id: self.place.load().local_id, state: rows };
            self.write(state, write, Durability::Written, Box::new(|_| {}))?;
        }
        Ok(ids.len())
    }

    /// Queues a change of rows.
    pub fn store_rows(&self, rows: Vec<StateRow>) -> Result<(), StoreError> {
        // The lock comes first: in another log directory, the id means another partition.
        let mut state = self.state.lock();
        let write = Write::State { local_id: self.place.load().local_id, state: rows };
        self.write(&mut state, write, Durability::Written, Box::new(|_| {}))
    }

    pub(super) fn unstable(&self) -> &Unstable {
        self.listener.unstable()
    }

    fn loaded<'a>(&self, state: &'a mut LogState) -> Result<&'a mut Loaded, LogError> {
        if state.loaded.is_none() {
            let mut loaded = self.load()?;
            if let Some(start) = state.leader_epoch_start {
                loaded.note_epoch(start.epoch, start.start_offset);
                loaded.producers.begin_to_lead(state.takes_over);
            }
            let ended = Self::stored_ends(&self.place.load())?;
            self.listener.unstable().load(loaded.producers.open_transactions(), ended, state.next_offset);
            state.loaded = Some(Box::new(loaded));
        }
        state.loaded.as_deref_mut().ok_or(LogError::DamagedState { id: self.id, what: "not loaded" })
    }

    fn load(&self) -> Result<Loaded, LogError> {
        let damaged = |what| LogError::DamagedState { id: self.id, what };
        let place = self.place.load();
        let mut producers = Producers::default();
        for (key, value) in place.store.state(place.local_id, StateKind::Producer)? {
            let producer_id = producers::producer_id_of(&key).ok_or_else(|| damaged("a producer's key"))?;
            producers.put(producer_id, ProducerEntry::decode(&value).ok_or_else(|| damaged("a producer's value"))?);
        }
        let rows = place.store.state(place.local_id, StateKind::LeaderEpoch)?;
        let epochs = Epochs::from_rows(&rows).ok_or_else(|| damaged("a leader epoch"))?;
        Ok(Loaded { producers, retry_window: RetryWindow::new(self.end_offset()), epochs, unsaved_epochs: Vec::new() })
    }
}

#[allow(clippy::large_enum_variant, reason = "the large one is the usual one, and nobody keeps it")]
enum Producing {
    Duplicate(BatchMetadata),
    Fresh(Changes),
}

fn check_producers(
    known: &Producers,
    batches: &[BatchInfo],
    origin: AppendOrigin,
    base_offset: i64,
) -> Result<Producing, ProducerError> {
    let mut changes = Changes::default();
    let mut next_offset = base_offset;
    for batch in batches {
        next_offset += i64::from(batch.last_offset_delta) + 1;
        if let Some(end) = &batch.ends {
            known.check_end(end)?;
        } else if let Some(producer) = batch.producer.as_ref().filter(|producer| !changes.has(producer.producer_id))
            && let Checked::Duplicate(found) = known.check(producer, batch.guard, origin)?
        {
            let Some(reused_offset) = batch.reuses_sequence_of else { return Ok(Producing::Duplicate(found)) };
            known.check_reuse(producer, reused_offset, batch.guard)?;
        }
        changes.add(known, batch, next_offset - 1);
    }
    Ok(Producing::Fresh(changes))
}

fn duplicate(found: &BatchMetadata, leader_epoch: LeaderEpoch) -> Appended {
    let (base_offset, last_offset) = (found.first_offset(), found.last_offset);
    Appended { base_offset, last_offset, leader_epoch, duplicate_timestamp_ms: Some(found.timestamp_ms) }
}

/// Writes offsets into the batches' headers. Returns the offset after the last record, and the largest timestamp.
fn assign_offsets(
    records: &mut BytesMut,
    batches: &[BatchInfo],
    base_offset: i64,
    leader_epoch: LeaderEpoch,
) -> Result<(i64, i64), BatchError> {
    let (mut next_offset, mut max_timestamp_ms) = (base_offset, -1);
    for batch in batches {
        let stamped = records.get_mut(batch.position..).unwrap_or(&mut []);
        stamp(stamped, next_offset, leader_epoch, batch.timestamp_type, batch.max_timestamp_ms)?;
        next_offset += i64::from(batch.last_offset_delta) + 1;
        max_timestamp_ms = max_timestamp_ms.max(batch.max_timestamp_ms);
    }
    Ok((next_offset, max_timestamp_ms))
}

/// `None` deletes the row.
fn producer_row(producer_id: i64, entry: Option<&ProducerEntry>) -> StateRow {
    let value = entry.map(ProducerEntry::encode);
    StateRow { kind: StateKind::Producer, key: producers::row_key(producer_id), value }
}

fn state_rows(rows: Vec<(Bytes, Option<Bytes>)>) -> Vec<StateRow> {
    rows.into_iter().map(|(key, value)| StateRow { kind: StateKind::LeaderEpoch, key, value }).collect()
}
