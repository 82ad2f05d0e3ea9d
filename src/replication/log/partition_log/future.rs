//! A copy of a log in another log directory, which takes the log's place when it is complete: Kafka's future replica (KIP-113).
//!
//! 1. [`FutureLog::copy_some`] copies records while the log is in use, until hardly any are missing.
//! 2. [`FutureLog::take_over`] holds back writes, copies the rest and the state rows, and makes the copy the current replica with one synced write.
//!
//! Two stores cannot change together. So each replica says how often it has moved ([`Standing`]). After a crash, the one with more moves counts.

pub(super) mod backfill;

use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use tokio::sync::{OwnedMutexGuard, oneshot};

use super::place::is_of_standing;
use super::replicated::{Part, parts};
use super::{Course, Held, LogError, LogListener, PartitionLog, Place, Standing};
use crate::log::compaction::purged_end_row;
use crate::log::read::{ReadRange, Records};
use crate::log::unstable::Unstable;
use crate::protocol::record_batch::NO_TIMESTAMP;
use crate::store::{
    Append, Done, Durability, LocalId, LogStore, PartitionRow, StateKind, StateRow, StoreError, StoreStatus, Write,
};
use crate::types::budget::{Budget, Reservation};

/// Bytes per read. A larger batch is read alone.
const COPY_BYTES: usize = 1024 * 1024;

/// The number of state rows in one write.
const ROWS_AT_ONCE: usize = 1000;

const KINDS: [StateKind; 4] =
    [StateKind::Producer, StateKind::LeaderEpoch, StateKind::AbortedTransaction, StateKind::Partition];

/// While it lives, records of the log are neither compacted nor, by another move, copied.
pub struct Content(#[expect(dead_code, reason = "only held")] OwnedMutexGuard<()>);

pub struct FutureLog {
    log: Arc<PartitionLog>,
    place: Arc<Place>,
    start_offset: AtomicI64,
    end_offset: AtomicI64,
    /// Set if the copy begins before the log does.
    prefix: Option<backfill::Prefix>,
    has_released_log: AtomicBool,
}

impl Drop for FutureLog {
    fn drop(&mut self) {
        self.release_log();
    }
}

/// What one step of the copy has done.
pub struct Copied {
    pub bytes: u64,
    /// Whether there were more records when it began.
    pub more: bool,
}

impl PartitionLog {
    /// For a compaction or an upload. `None` if another one runs, or if the log is moving.
    pub fn keep_content(&self) -> Option<Content> {
        let content = Arc::clone(&self.content).try_lock_owned().ok().map(Content);
        content.filter(|_| !self.is_moving())
    }

    /// Whether somebody has [`Self::keep_content`] now.
    pub fn is_content_kept(&self) -> bool {
        self.content.try_lock().is_err()
    }

    /// Whether the log is being copied to another log directory. Compactions end as soon as they notice, because the copy would lack the tombstones that they remove.
    pub fn is_moving(&self) -> bool {
        self.futures.load(Ordering::Acquire) > 0
    }
}

impl FutureLog {
    /// Creates an empty future replica in `store`.
    pub async fn create(log: Arc<PartitionLog>, store: Arc<dyn LogStore>) -> Result<Self, StoreError> {
        let local_id = store.allocate()?;
        let create = Write::Create { local_id, id: log.id };
        let standing = Write::State { local_id, state: Standing::Future.rows() };
        let row = PartitionRow { local_id, id: log.id, log_start_offset: 0, log_end_offset: 0, size_bytes: 0 };
        let future = Self::open(log, Arc::clone(&store), &row);
        // Whoever asked may stop waiting.
        future.place.leave();
        submit(&store, vec![create, standing], Durability::Written).await?;
        future.place.stay();
        Ok(future)
    }

    /// A future replica from before a restart.
    pub fn open(log: Arc<PartitionLog>, store: Arc<dyn LogStore>, row: &PartitionRow) -> Self {
        log.futures.fetch_add(1, Ordering::AcqRel);
        Self {
            log,
            place: Arc::new(Place::new(store, row.local_id)),
            start_offset: AtomicI64::new(row.log_start_offset),
            end_offset: AtomicI64::new(row.log_end_offset),
            prefix: None,
            has_released_log: AtomicBool::new(false),
        }
    }

    pub fn store(&self) -> &Arc<dyn LogStore> {
        &self.place.store
    }

    pub fn local_id(&self) -> LocalId {
        self.place.local_id
    }

    pub fn is_in(&self, store: &Arc<impl StoreStatus + ?Sized>) -> bool {
        self.place.is_in(store)
    }

    /// The offset after the last copied record.
    pub fn end_offset(&self) -> i64 {
        self.end_offset.load(Ordering::Acquire)
    }

    pub fn size_bytes(&self) -> u64 {
        self.place.store.size_bytes(self.place.local_id)
    }

    /// What is copied so far. Only for reading.
    pub fn as_log(&self) -> PartitionLog {
        let row = PartitionRow {
            local_id: self.place.local_id,
            id: self.log.id,
            log_start_offset: self.start_offset.load(Ordering::Acquire),
            log_end_offset: self.end_offset(),
            size_bytes: self.size_bytes(),
        };
        PartitionLog::open(Arc::clone(self.store()), &row, Arc::new(Unheard::default()))
    }

    /// The copy will never take over, so the log may be compacted and mended again.
    pub fn release_log(&self) {
        if !self.has_released_log.swap(true, Ordering::AcqRel) {
            self.log.futures.fetch_sub(1, Ordering::AcqRel);
        }
    }

    /// Deletes the copy.
    pub fn discard(&self) {
        self.place.leave();
    }

    /// Waits for `turn`, which can take hours. While the copy is empty, others get [`PartitionLog::keep_content`].
    pub async fn queue<T>(&self, turn: impl Future<Output = T>) -> T {
        struct Queued<'a>(&'a PartitionLog);
        impl Drop for Queued<'_> {
            fn drop(&mut self) {
                self.0.futures.fetch_add(1, Ordering::AcqRel);
            }
        }

        let _queued = (self.end_offset() == 0).then(|| {
            self.log.futures.fetch_sub(1, Ordering::AcqRel);
            Queued(&self.log)
        });
        turn.await
    }

    /// Waits for the end of a compaction. Then [`Self::copy_some`] may begin.
    pub async fn begin(&self) -> Result<Content, LogError> {
        let content = Content(Arc::clone(&self.log.content).lock_owned().await);
        // What was copied before a restart may be compacted otherwise than the log is now. The log's rows of aborted
        // transactions would not fit it, and it could have keys whose tombstones are gone.
        self.truncate(0).await?;
        Ok(content)
    }

    /// Syncs what was copied, so that [`Self::take_over`] has little to sync. Also the store that the log leaves: until now, what came later to the log could not survive
    /// a power failure without what other partitions had there.
    pub async fn sync(&self) -> Result<(), LogError> {
        submit(&self.log.place().store, vec![Write::Barrier], Durability::Synced).await?;
        Ok(submit(&self.place.store, vec![Write::Barrier], Durability::Synced).await?)
    }

    /// Copies the last records and makes the copy the current replica. Writes to the log wait until the future ends.
    /// `last_step` runs when the copy counts on the disk, before it takes a write.
    pub async fn take_over(
        &self,
        _unchanged: Content,
        memory: &Budget,
        last_step: impl Future<Output = ()>,
    ) -> Result<(), LogError> {
        let mut hold = Hold::begin(&self.log)?;
        let old = self.log.place();
        submit(&old.store, vec![Write::Barrier], Durability::Written).await?;
        while self.copy_some(memory).await?.bytes > 0 {}
        if self.end_offset() != self.log.end_offset() {
            return Err(LogError::DamagedState { id: self.log.id, what: "the copy in the other log directory" });
        }
        let local_id = self.place.local_id;
        for rows in self.changed_rows(&old)?.chunks(ROWS_AT_ONCE) {
            submit(&self.place.store, vec![Write::State { local_id, state: rows.to_vec() }], Durability::Written)
                .await?;
        }
        let moves = Standing::read(&*old.store, old.local_id)?.moves() + 1;
        let current = |local_id, moves| Write::State { local_id, state: Standing::Current { moves }.rows() };
        hold.is_decided_on_disk = true;
        if let Err(error) = submit(&self.place.store, vec![current(local_id, moves)], Durability::Synced).await {
            // The write may be on the disk nevertheless. So the old replica must count more.
            submit(&old.store, vec![current(old.local_id, moves + 1)], Durability::Synced).await?;
            hold.is_decided_on_disk = false;
            return Err(error.into());
        }
        last_step.await;
        hold.move_to(&self.place, self.prefix.as_ref())
    }

    /// Copies the next records.
    pub async fn copy_some(&self, memory: &Budget) -> Result<Copied, LogError> {
        loop {
            self.follow_ends().await?;
            let log_end_offset = self.log.end_offset();
            let from_offset = self.end_offset().max(self.log.start_offset());
            if from_offset >= log_end_offset {
                return Ok(Copied { bytes: 0, more: false });
            }
            let (mut records, _paid) = match read(&self.log, from_offset, log_end_offset, memory).await {
                // The log has changed since the check. That change may still be on its way, or may have failed.
                Err(LogError::OffsetOutOfRange { .. }) => {
                    submit(&self.log.place().store, vec![Write::Barrier], Durability::Written).await?;
                    continue;
                }
                read => read?,
            };
            if records.pieces.is_empty() {
                // Compaction can leave offsets without records at the end of the log.
                records.pieces.push(self.log.empty_batch_at(log_end_offset - 1)?);
            }
            let mut writes = Vec::new();
            let mut end_offset = from_offset;
            for piece in &records.pieces {
                for part in parts(piece)? {
                    let append = self.append_of(piece, &part);
                    end_offset = append.last_offset + 1;
                    writes.push(Write::Append(append));
                }
            }
            submit(&self.place.store, writes, Durability::Written).await?;
            self.end_offset.store(end_offset, Ordering::Release);
            return Ok(Copied { bytes: records.bytes as u64, more: end_offset < log_end_offset });
        }
    }

    fn append_of(&self, piece: &Bytes, part: &Part) -> Append {
        let headers = part.headers.iter().map(|(_, header)| header);
        let first = part.headers.first().map(|(_, header)| (header.base_offset, header.leader_epoch));
        let (base_offset, leader_epoch) = first.unwrap_or_default();
        let with_records = headers.filter(|header| header.record_count > 0);
        Append {
            local_id: self.place.local_id,
            base_offset,
            last_offset: part.headers.last().map_or(base_offset, |(_, header)| header.last_offset()),
            leader_epoch,
            max_timestamp_ms: with_records.map(|header| header.max_timestamp_ms).max().unwrap_or(NO_TIMESTAMP),
            batches: piece.slice(part.bytes.clone()),
            state: Vec::new(),
            may_leave_gap: true,
            may_use_reserve: false,
            checked_end: None,
        }
    }

    /// Removes what the log does not have any more, at both ends.
    async fn follow_ends(&self) -> Result<(), LogError> {
        let truncated_to = self.log.truncated_to.swap(i64::MAX, Ordering::AcqRel);
        self.truncate(truncated_to).await?;
        let (start, end) = (self.log.start_offset(), self.end_offset());
        if let Some(prefix) = &self.prefix {
            let still_fits = start == prefix.end_offset && end >= start && truncated_to >= prefix.markers_end;
            return if still_fits { Ok(()) } else { Err(LogError::Truncating(self.log.id)) };
        }
        // A start behind the copy's end moves the end, too. Then the batch that holds the start could not be copied.
        let is_reached = start <= end || start == self.log.end_offset();
        if start > self.start_offset.load(Ordering::Acquire) && is_reached {
            let local_id = self.place.local_id;
            let write = Write::SetLogStart { local_id, log_start_offset: start, state: Vec::new() };
            submit(&self.place.store, vec![write], Durability::Written).await?;
            self.start_offset.store(start, Ordering::Release);
            self.end_offset.store(end.max(start), Ordering::Release);
        }
        Ok(())
    }

    async fn truncate(&self, end_offset: i64) -> Result<(), LogError> {
        if end_offset < self.end_offset() {
            let write = Write::Truncate { local_id: self.place.local_id, end_offset, state: Vec::new() };
            submit(&self.place.store, vec![write], Durability::Written).await?;
            self.end_offset.store(end_offset, Ordering::Release);
            self.start_offset.fetch_min(end_offset, Ordering::AcqRel);
        }
        Ok(())
    }

    /// The state rows that the copy needs to have the same as the log.
    fn changed_rows(&self, old: &Place) -> Result<Vec<StateRow>, LogError> {
        let mut changed = Vec::new();
        for kind in KINDS {
            let wanted = old.store.state(old.local_id, kind)?;
            let has = self.place.store.state(self.place.local_id, kind)?;
            let is_unwanted =
                |(key, _): &&(Bytes, Bytes)| wanted.binary_search_by(|(other, _)| other.cmp(key)).is_err();
            let removed = has.iter().filter(is_unwanted).map(|(key, _)| (key.clone(), None));
            let all = removed.chain(wanted.iter().map(|(key, value)| (key.clone(), Some(value.clone()))));
            let all = all.filter(|(key, _)| !is_of_standing(kind, key));
            changed.extend(all.map(|(key, value)| StateRow { kind, key, value }));
        }
        if let Some(prefix) = &self.prefix {
            changed.extend(prefix.rows.clone());
            // The prefix has old values. They must go before their tombstones do.
            // Not earlier: appends and truncations move the log's own rows until the writes are held back.
            changed.extend(self.log.dirty_again_rows()?);
            changed.push(purged_end_row(prefix.purged_end.max(self.log.purged_end()?)));
        }
        Ok(changed)
    }
}

/// Holds back the writes of a log. After a drop, they continue.
struct Hold<'a> {
    log: &'a Arc<PartitionLog>,
    /// Set while nobody knows which replica counts after a crash. If the move ends here, the log accepts no more writes.
    is_decided_on_disk: bool,
}

impl<'a> Hold<'a> {
    fn begin(log: &'a Arc<PartitionLog>) -> Result<Self, StoreError> {
        let mut state = log.state.lock();
        match state.course {
            Course::Open => state.course = Course::Held(Vec::new()),
            Course::Held(_) | Course::Ended => return Err(log.ended()),
        }
        Ok(Self { log, is_decided_on_disk: false })
    }

    /// The log continues at its new place, with the writes that were held back.
    fn move_to(mut self, place: &Arc<Place>, prefix: Option<&backfill::Prefix>) -> Result<(), LogError> {
        let mut state = self.log.state.lock();
        self.is_decided_on_disk = false;
        if matches!(state.course, Course::Ended) {
            return Err(self.log.ended().into());
        }
        self.log.place.swap(Arc::clone(place)).leave();
        if let Some(prefix) = prefix {
            // This fails if an eviction is among the held writes. That one then drops the prefix again.
            let start = &self.log.start_offset;
            let _ = start.compare_exchange(prefix.end_offset, prefix.start_offset, Ordering::AcqRel, Ordering::Acquire);
            self.log.note_rewritten();
        }
        let refused = self.log.release(&mut state.course);
        drop(state);
        refused.into_iter().for_each(|(done, error)| done(Err(error)));
        Ok(())
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        if self.is_decided_on_disk {
            self.log.end();
            return;
        }
        let refused = self.log.release(&mut self.log.state.lock().course);
        refused.into_iter().for_each(|(done, error)| done(Err(error)));
    }
}

impl PartitionLog {
    /// Submits the writes that were held back. Returns those that the store refuses; they must be told without the lock.
    fn release(&self, course: &mut Course) -> Vec<(Done, StoreError)> {
        let Course::Held(held) = course else { return Vec::new() };
        let held = std::mem::take(held);
        *course = Course::Open;
        let place = self.place.load();
        let mut held = held.into_iter();
        let Some((done, error)) = held.find_map(|held| resubmit(&place, held)) else { return Vec::new() };

        // The offsets and producers in memory count on the refused write. Later records would leave a hole.
        tracing::error!(partition = %self.id, %error, "a write that waited for a move was refused; this replica takes no more until the broker restarts");
        *course = Course::Ended;
        [done].into_iter().chain(held.map(|held| held.done)).map(|done| (done, error.clone())).collect()
    }
}

fn resubmit(place: &Place, held: Held) -> Option<(Done, StoreError)> {
    let Held { mut write, durability, done } = held;
    if let Write::Append(append) = &mut write {
        // It was accepted when there was enough space, and others come after it.
        append.may_use_reserve = true;
    }
    let done = Arc::new(Mutex::new(Some(done)));
    let told = Arc::clone(&done);
    let tell = move |result| {
        let done = told.lock().take();
        if let Some(done) = done {
            done(result);
        }
    };
    let submitted = place.store.submit(write.at(place.local_id), durability, Box::new(tell));
    submitted.err().and_then(|error| Some((done.lock().take()?, error)))
}

/// The batch that ends before `end_offset`. `None` if the log does not have this offset.
async fn last_batch(log: &PartitionLog, end_offset: i64, memory: &Budget) -> Result<Option<Vec<u8>>, LogError> {
    match read(log, end_offset - 1, end_offset, memory).await {
        Ok((records, _paid)) => Ok(Some(records.pieces.concat())),
        Err(LogError::OffsetOutOfRange { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads some batches, from the one that holds `from_offset`.
async fn read(
    log: &PartitionLog,
    from_offset: i64,
    end_offset: i64,
    memory: &Budget,
) -> Result<(Records, Reservation), LogError> {
    let (max_bytes, most_bytes) = (COPY_BYTES, 2 * COPY_BYTES);
    let mut range = ReadRange { from_offset, end_offset, max_bytes, at_least_one: true, most_bytes };
    loop {
        let paid = memory.reserve(range.most_bytes).await;
        match log.read(&range).await {
            Ok(records) => return Ok((records, paid)),
            Err(error) => match error.long_run_bytes().filter(|needed| *needed > range.most_bytes) {
                Some(needed) => range.most_bytes = needed,
                None => return Err(error),
            },
        }
    }
}

/// Submits writes and waits until they are done.
async fn submit(store: &Arc<dyn LogStore>, writes: Vec<Write>, durability: Durability) -> Result<(), StoreError> {
    let (sender, receiver) = oneshot::channel();
    let done = Box::new(move |result| {
        // Nobody waits any more if the move was cancelled.
        let _ = sender.send(result);
    });
    store.submit_all(writes, durability, done)?;
    receiver.await.unwrap_or(Err(StoreError::Closed))
}

/// For a log that is only read.
#[derive(Default)]
pub(in crate::log) struct Unheard(Unstable);

impl LogListener for Unheard {
    fn written(&self, _: i64, _: usize) {}
    fn truncated(&self, _: i64) {}
    fn failed(&self, _: &StoreError) {}

    fn unstable(&self) -> &Unstable {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::fixtures::settle;
    use crate::log::tests::append_plain;
    use crate::sim::memory_store::MemoryStore;
    use crate::store::{ReadRequest, Replacement};

    /// A log in a store of its own, and another store.
    async fn two_stores() -> (Arc<PartitionLog>, Arc<dyn LogStore>) {
        let (from, to) = (Arc::new(MemoryStore::new()), Arc::new(MemoryStore::new()));
        let (from, to): (Arc<dyn LogStore>, Arc<dyn LogStore>) = (from, to);
        let id = crate::types::TopicIdPartition { topic_id: uuid::Uuid::from_u128(7), partition: 0 };
        let local_id = from.allocate().unwrap();
        submit(&from, vec![Write::Create { local_id, id }], Durability::Written).await.unwrap();
        let row = from.partitions().unwrap().remove(0);
        (Arc::new(PartitionLog::open(from, &row, Arc::new(Unheard::default()))), to)
    }

    async fn moved(log: &Arc<PartitionLog>, to: &Arc<dyn LogStore>) {
        let (future, memory) =
            (FutureLog::create(Arc::clone(log), Arc::clone(to)).await.unwrap(), Budget::new(1 << 30));
        assert!(log.keep_content().is_none(), "a compaction could begin");
        let content = future.begin().await.unwrap();
        while future.copy_some(&memory).await.unwrap().more {}
        future.take_over(content, &memory, async {}).await.unwrap();
        assert!(log.is_in(to));
    }

    #[tokio::test]
    async fn a_log_keeps_its_end_if_it_has_no_records_there() {
        let (log, to) = two_stores().await;
        (0..3).for_each(|_| append_plain(&log));
        let place = log.place();
        let (local_id, most) = (place.local_id, 1 << 20);
        let all = ReadRequest { local_id, from_offset: 1, end_offset: 3, max_bytes: most, most_bytes: most };
        let replaced = place.store.read(all).await.unwrap().iter().map(|run| run.info).collect();
        let nothing = Replacement { local_id, replaced, runs: Vec::new(), state: Vec::new() };
        assert!(place.store.replace(nothing).await.unwrap());
        drop(place);
        moved(&log, &to).await;
        assert_eq!(to.partitions().unwrap()[0].log_end_offset, 3);
        append_plain(&log);
        let (records, _) = read(&log, 1, 4, &Budget::new(1 << 30)).await.unwrap();
        let last = records.pieces.last().and_then(|piece| parts(piece).unwrap().last().map(|part| part.headers.len()));
        assert_eq!((log.end_offset(), last), (4, Some(1)));
        assert!(log.keep_content().is_some());
    }

    #[tokio::test]
    async fn a_copy_from_before_a_restart_brings_no_compacted_record_back() {
        let (log, to) = two_stores().await;
        let memory = Budget::new(1 << 30);
        (0..2).for_each(|_| append_plain(&log));
        FutureLog::create(Arc::clone(&log), Arc::clone(&to)).await.unwrap().copy_some(&memory).await.unwrap();

        let place = log.place();
        let replaced = place.store.list_runs(place.local_id, 0, 1).await.unwrap();
        let nothing = Replacement { local_id: place.local_id, replaced, runs: Vec::new(), state: Vec::new() };
        assert!(place.store.replace(nothing).await.unwrap());
        let compacted_bytes = log.size_bytes();

        let future = FutureLog::open(Arc::clone(&log), Arc::clone(&to), &to.partitions().unwrap()[0]);
        future.take_over(future.begin().await.unwrap(), &memory, async {}).await.unwrap();
        assert!(log.is_in(&to));
        assert_eq!(log.size_bytes(), compacted_bytes);
    }

    #[tokio::test]
    async fn writes_that_come_during_the_last_step_continue_in_the_new_place() {
        let (log, to) = two_stores().await;
        append_plain(&log);
        let hold = Hold::begin(&log).unwrap();
        let state_of = |store: &Arc<dyn LogStore>| store.partitions().unwrap()[0].log_end_offset;
        crate::log::tests::queue_plain(&log);
        let old = Arc::clone(&log.place().store);
        settle(&*old);
        assert_eq!((log.next_offset(), log.end_offset(), state_of(&old)), (2, 1, 1));
        drop(hold);
        settle(&*old);
        assert_eq!((log.end_offset(), state_of(&old)), (2, 2), "the move has failed");
        moved(&log, &to).await;
        crate::log::tests::queue_plain(&log);
        settle(&*to);
        assert_eq!((log.end_offset(), state_of(&to)), (3, 3));
    }
}
