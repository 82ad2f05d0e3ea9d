//! Share groups in the partitions that this broker leads. Reads records for members, remembers who has locked them,
//! and stores what members have done. What the group gives up goes to its dead letter topic.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

use super::beginnings::Beginnings;
use super::dead_letters::DeadLetters;
use super::delivery::{AcknowledgeError, Acknowledgement, Acquired, Change, Delivery, Letters, Span, Wish};
use super::isolation::aborted_batches;
use super::persister::Persister;
use super::state::{ANY_CREATION, StateBatch};
use super::{SharePartitionId, Write, lost_tails};
use crate::bucket::cache::{Cold, Download};
use crate::group::config::Limits;
use crate::group::consumer::GroupError;
use crate::log::archived::Archived;
use crate::log::read::{ReadRange, Records};
use crate::protocol::record_batch::Batches;
use crate::replica::Partition;
use crate::replica::partition::ReplicaError;
use crate::replica::waiters::FetchWaiters;
use crate::store::StoreError;
use crate::types::share_partition::NOT_BEGUN;
use crate::types::{LeaderEpoch, task};

/// One group in one partition.
pub struct Led {
    id: SharePartitionId,
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    state_epoch: i32,
    created_ms: i64,
    /// A new load would find at least this, unless an administrator has replaced the state.
    stored: Mutex<Stored>,
    /// Whether that must be checked before the next use.
    is_doubted: AtomicBool,
    delivery: Mutex<Delivery>,
    /// Two members never read the same records at the same time.
    reading: tokio::sync::Mutex<()>,
    /// Fetches that wait for unlocked records.
    pub waiting: FetchWaiters,
    /// Whether a task waits for the end of the next lock.
    watched: AtomicBool,
    /// Whether a task waits for records from the bucket.
    awaits_download: AtomicBool,
    /// The number of records that members have held for too long.
    timeouts: AtomicU64,
    /// The average size of the records that were read last. 0: unknown.
    record_bytes: AtomicUsize,
}

/// How far a stored state has come. In the order of these fields, it only grows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Stored {
    has_begun: bool,
    start: i64,
    has_batches: bool,
}

/// The least that is read at once.
const LEAST_READ_BYTES: usize = 64 * 1024;

/// How much of the log's index is read at once.
const RUNS_AT_ONCE: usize = 64;

impl Led {
    /// Has what the coordinator needs to fence this leader.
    fn empty_write(&self) -> Write {
        let Self { created_ms, state_epoch, leader_epoch, .. } = *self;
        Write { created_ms, state_epoch, leader_epoch, ..Write::default() }
    }

    /// How much to read for this number of records. Members allow many MB, but want a few hundred records.
    fn bytes_for(&self, records: i64) -> usize {
        let records = usize::try_from(records).unwrap_or(0);
        let bytes = self.record_bytes.load(Ordering::Relaxed).saturating_mul(records);
        (bytes + bytes / 4).max(LEAST_READ_BYTES)
    }

    fn note_size(&self, records: &Records<Bytes>, spans: &[Span]) {
        let count: i64 = spans.iter().map(|(first, last)| last - first + 1).sum();
        if let Ok(count @ 1..) = usize::try_from(count) {
            self.record_bytes.store(records.bytes.div_ceil(count), Ordering::Relaxed);
        }
    }

    /// Whether a member could get records.
    pub fn has_some(&self, limits: &Limits) -> bool {
        let mut delivery = self.delivery.lock();
        delivery.has_room(limits) && delivery.next_offset() < self.end_offset(limits)
    }

    /// Whether a member could get records as soon as there are some.
    pub fn has_room(&self, limits: &Limits) -> bool {
        self.delivery.lock().has_room(limits)
    }

    /// The size of the records that members have not got yet, about, or at least `enough`. Reads no records.
    ///
    /// # Errors
    /// Those of the log's index.
    pub async fn available_bytes(&self, limits: &Limits, enough: u64) -> Result<u64, StoreError> {
        let (mut from_offset, end_offset) = (self.delivery.lock().next_offset(), self.end_offset(limits));
        if self.partition.is_evicted(from_offset) {
            // Old records do not wait for new ones.
            return Ok(enough);
        }
        let (place, mut bytes) = (self.partition.log().place(), 0);
        while from_offset < end_offset && bytes < enough {
            let runs = place.store.list_runs(place.local_id, from_offset, RUNS_AT_ONCE).await?;
            let Some(last) = runs.last() else { break };
            for run in &runs {
                // A run is read from its beginning, but only a part of it may be new.
                let new = (run.last_offset - run.base_offset.max(from_offset) + 1).max(0) as u64;
                let all = (run.last_offset - run.base_offset + 1).max(1) as u64;
                bytes += run.length_bytes * new / all;
            }
            from_offset = last.last_offset + 1;
        }
        Ok(bytes)
    }

    /// Fetches go on with their other partitions, and look here again when the download has ended.
    fn wake_after(self: &Arc<Self>, download: Download) {
        if !self.awaits_download.swap(true, Ordering::AcqRel) {
            let led = Arc::clone(self);
            task::spawn(async move {
                download.ended().await;
                led.awaits_download.store(false, Ordering::Release);
                led.waiting.interrupt();
            });
        }
    }

    /// The end for members.
    fn end_offset(&self, limits: &Limits) -> i64 {
        if limits.read_committed { self.partition.last_stable_offset() } else { self.partition.high_watermark() }
    }
}

/// Numbers of one group in one partition, for metrics.
pub struct InFlight {
    pub group_id: Arc<str>,
    pub topic: Arc<str>,
    pub partition: i32,
    /// Records from the first one that is not finished to the last one delivered.
    pub records: i64,
    /// Ranges of these records with the same state.
    pub batches: usize,
    /// Records that members have held for too long.
    pub timeouts: u64,
}

/// The records that a member gets from a partition.
#[derive(Debug, Default)]
pub struct Taken {
    pub records: Records<Bytes>,
    pub acquired: Vec<Acquired>,
}

/// Looks up the current limits of a group.
pub type LimitsOf = Box<dyn Fn(&Arc<str>) -> Limits + Send + Sync>;

pub struct ShareLeaders {
    states: Arc<Persister>,
    limits_of: LimitsOf,
    pub dead_letters: DeadLetters,
    pub beginnings: Beginnings,
    /// Partitions with a task that writes to a dead letter topic.
    posting: Mutex<HashSet<SharePartitionId>>,
    /// Partitions whose dead letter topic is unavailable, with the reason.
    postponed: Mutex<HashMap<SharePartitionId, String>>,
    /// Held while a group is moved back.
    correcting: tokio::sync::Mutex<()>,
    /// Locks use this clock, because the wall clock may jump.
    begun: Instant,
    led: Mutex<HashMap<SharePartitionId, Arc<Led>>>,
}

/// Converts errors of the state's storage for members. They look for the leader again, or retry.
fn told(error: ResponseError) -> ResponseError {
    match error {
        ResponseError::NotCoordinator
        | ResponseError::CoordinatorNotAvailable
        | ResponseError::CoordinatorLoadInProgress => ResponseError::CoordinatorNotAvailable,
        ResponseError::FencedLeaderEpoch | ResponseError::FencedStateEpoch => ResponseError::NotLeaderOrFollower,
        ResponseError::GroupIdNotFound | ResponseError::UnknownTopicOrPartition => error,
        _ => ResponseError::UnknownServerError,
    }
}

impl ShareLeaders {
    pub fn new(states: Arc<Persister>, dead_letters: DeadLetters, limits_of: LimitsOf) -> Arc<Self> {
        let (posting, postponed, beginnings, correcting) = Default::default();
        Arc::new(Self {
            states,
            limits_of,
            dead_letters,
            beginnings,
            posting,
            postponed,
            correcting,
            begun: Instant::now(),
            led: Mutex::default(),
        })
    }

    fn now_ms(&self) -> i64 {
        i64::try_from(self.begun.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// Returns the group's state in a partition that this broker leads in this epoch, and loads it if necessary.
    /// `beginning` finds the offset of a new group. It gets the time at which the group has subscribed, if that is known.
    ///
    /// # Errors
    /// The state cannot be read, or the offset of a new group cannot be stored.
    pub async fn open<F: Future<Output = Result<i64, ResponseError>>>(
        self: &Arc<Self>,
        id: &SharePartitionId,
        partition: &Arc<Partition>,
        leader_epoch: LeaderEpoch,
        limits: &Limits,
        beginning: impl FnOnce(Option<i64>) -> F,
    ) -> Result<Arc<Led>, ResponseError> {
        let led = self.load(id, partition, leader_epoch, limits, beginning).await?;
        let stored = *led.stored.lock();
        if !stored.has_begun {
            Box::pin(self.store_beginning(&led, stored.start)).await?;
        }
        Ok(led)
    }

    /// Otherwise the next load would find a later beginning, and skip the records in between. Members that come
    /// together share one [`Led`], so they all store the same offset.
    async fn store_beginning(&self, led: &Arc<Led>, start_offset: i64) -> Result<(), ResponseError> {
        let write = Write { start_offset, ..led.empty_write() };
        // The fetch has other partitions to serve, and tries again.
        let written = self.states.write_within(led.id.clone(), write, Duration::ZERO).await;
        if matches!(written, Err(ResponseError::FencedLeaderEpoch | ResponseError::FencedStateEpoch)) {
            self.close(led);
        }
        written.map_err(told)?;

        led.stored.lock().has_begun = true;
        Ok(())
    }

    async fn load<F: Future<Output = Result<i64, ResponseError>>>(
        self: &Arc<Self>,
        id: &SharePartitionId,
        partition: &Arc<Partition>,
        leader_epoch: LeaderEpoch,
        limits: &Limits,
        beginning: impl FnOnce(Option<i64>) -> F,
    ) -> Result<Arc<Led>, ResponseError> {
        let known = self.led.lock().get(id).filter(|led| led.leader_epoch == leader_epoch).cloned();
        if let Some(known) = known.as_ref().filter(|led| !led.is_doubted.load(Ordering::Acquire)) {
            return Ok(Arc::clone(known));
        }
        let stored_before = known.as_ref().map(|led| *led.stored.lock());

        let began = Instant::now();
        let image = self.dead_letters.quorum_leader.cluster.image();
        lost_tails::correct(&self.states, &self.correcting, &image, id, partition).await.map_err(told)?;
        let state = self.states.read(id.clone(), leader_epoch).await.map_err(told)?;
        let start = match state.start_offset {
            NOT_BEGUN => beginning(Some(state.created_ms).filter(|time_ms| *time_ms > ANY_CREATION)).await?,
            start => start,
        };
        let stored =
            Stored { has_begun: state.start_offset != NOT_BEGUN, start, has_batches: !state.batches.is_empty() };
        if let Some(known) = known {
            let creations = [state.created_ms, known.created_ms];
            let is_replaced = state.created_ms != known.created_ms && !creations.contains(&ANY_CREATION);
            if !is_replaced && state.state_epoch == known.state_epoch && Some(stored) >= stored_before {
                known.is_doubted.store(false, Ordering::Release);
                return Ok(known);
            }
            self.close(&known);
        }

        let led = Arc::new(Led {
            id: id.clone(),
            partition: Arc::clone(partition),
            leader_epoch,
            state_epoch: state.state_epoch,
            created_ms: state.created_ms,
            stored: Mutex::new(stored),
            is_doubted: AtomicBool::new(false),
            delivery: Mutex::new(Delivery::load(&state.batches, start)),
            reading: tokio::sync::Mutex::default(),
            waiting: FetchWaiters::default(),
            watched: AtomicBool::new(false),
            awaits_download: AtomicBool::new(false),
            timeouts: AtomicU64::new(0),
            record_bytes: AtomicUsize::new(0),
        });
        {
            let mut all = self.led.lock();
            // Another member may have loaded it meanwhile.
            if let Some(known) = all.get(id).filter(|known| known.leader_epoch >= leader_epoch) {
                return Ok(Arc::clone(known));
            }
            all.insert(id.clone(), Arc::clone(&led));
        }
        self.dead_letters.metrics.loaded(began.elapsed());
        // The leader before may have stopped in between.
        self.post(&led, limits);
        Ok(led)
    }

    /// A session begins. The group may be a new one with the same name and epochs, whose predecessor has left a
    /// connection open.
    pub fn doubt_group(&self, group_id: &str) {
        for led in self.led.lock().values().filter(|led| *led.id.group_id == *group_id) {
            led.is_doubted.store(true, Ordering::Release);
        }
    }

    pub fn in_flight(&self) -> Vec<InFlight> {
        let of = |led: &Arc<Led>| {
            let (records, batches) = led.delivery.lock().in_flight();
            InFlight {
                group_id: Arc::clone(&led.id.group_id),
                topic: Arc::clone(led.partition.topic()),
                partition: led.id.partition,
                records,
                batches,
                timeouts: led.timeouts.load(Ordering::Relaxed),
            }
        };
        self.led.lock().values().map(of).collect()
    }

    /// Only states that are loaded already.
    pub fn known(&self, id: &SharePartitionId) -> Option<Arc<Led>> {
        self.led.lock().get(id).cloned()
    }

    /// Removes a state that cannot be used any more. The next fetch loads it again.
    fn close(&self, led: &Arc<Led>) {
        let mut all = self.led.lock();
        if all.get(&led.id).is_some_and(|known| Arc::ptr_eq(known, led)) {
            all.remove(&led.id);
        }
        drop(all);
        led.waiting.interrupt();
    }

    /// The group has no members on this broker. Its state is loaded again for the next one.
    pub fn close_group(&self, group_id: &str) {
        self.beginnings.forget(group_id);
        let of_group = |led: &&Arc<Led>| *led.id.group_id == *group_id;
        let closed: Vec<Arc<Led>> = self.led.lock().values().filter(of_group).cloned().collect();
        closed.iter().for_each(|led| self.close(led));
    }

    /// This broker no longer has the partition, or no longer leads it.
    pub fn resign(&self, gone: impl Fn(&Partition) -> bool) {
        let closed: Vec<Arc<Led>> = self.led.lock().values().filter(|led| gone(&led.partition)).cloned().collect();
        closed.iter().for_each(|led| self.close(led));
    }

    /// Reads and locks records for a member. Returns nothing if there are none, or if they are being downloaded.
    ///
    /// # Errors
    /// Those of the log. Deleted records are skipped.
    pub async fn take(
        self: &Arc<Self>,
        led: &Arc<Led>,
        member_id: &Arc<str>,
        wish: &Wish,
        max_bytes: usize,
        memory_bytes: usize,
        limits: &Limits,
    ) -> Result<Taken, ReplicaError> {
        let Ok(reading) = led.reading.try_lock() else { return Ok(Taken::default()) };
        led.partition.check_leader(led.leader_epoch)?;
        led.partition.check_rewind_located()?;
        let (records, acquired) = loop {
            let from_offset = {
                let mut delivery = led.delivery.lock();
                delivery.begin_at(led.partition.start_offset());
                if !delivery.has_room(limits) {
                    return Ok(Taken::default());
                }
                delivery.next_offset()
            };
            let truncations = led.partition.log().truncations();
            let end_offset = led.partition.checked_end(from_offset..led.end_offset(limits));
            let max_bytes = max_bytes.min(memory_bytes).min(led.bytes_for(wish.max_records));
            let range = ReadRange { from_offset, end_offset, max_bytes, at_least_one: true, most_bytes: memory_bytes };
            let Archived { records, aborted } = match led.partition.read_anywhere(&range, limits.read_committed).await {
                Cold::Ready(Err(_)) if led.partition.start_offset() > from_offset => continue,
                Cold::Ready(read) => read.map_err(|error| led.partition.error_for_reader(error))?,
                Cold::Pending(download) => {
                    drop(reading);
                    led.wake_after(download);
                    return Ok(Taken::default());
                }
            };
            // After a truncation, uncommitted records may lie below `end_offset`.
            led.partition.log().check_untruncated(truncations)?;
            let aborted = if limits.read_committed { aborted_batches(&records, &aborted) } else { Vec::new() };
            let (spans, now_ms) = (spans(&records), self.now_ms());
            led.note_size(&records, &spans);
            let mut delivery = led.delivery.lock();
            let acquired = delivery.acquire(member_id, from_offset, &spans, wish, limits, now_ms);
            let (acquired, some_left_out) = delivery.leave_out(acquired, &aborted);
            drop(delivery);
            if !acquired.is_empty() {
                break (records, acquired);
            }
            if !some_left_out {
                return Ok(Taken::default());
            }
        };
        self.watch(led);
        drop(reading);
        let records = overlapping(records, &acquired);
        if led.has_some(limits) {
            // For members that could not read meanwhile.
            led.waiting.interrupt();
        }
        Ok(Taken { records, acquired })
    }

    /// # Errors
    /// `InvalidRequest` for records that were never delivered, `InvalidRecordState` for records of other members, and
    /// errors while storing.
    pub async fn acknowledge(
        self: &Arc<Self>,
        led: &Arc<Led>,
        member_id: &str,
        said: &[Acknowledgement],
        limits: &Limits,
    ) -> Result<(), GroupError> {
        self.dead_letters.metrics.acknowledged(said);
        let change = led.delivery.lock().acknowledge(member_id, said, limits, self.now_ms());
        let change = change.map_err(|error| {
            let code = match error {
                AcknowledgeError::NotDelivered => ResponseError::InvalidRequest,
                AcknowledgeError::NotHeld => ResponseError::InvalidRecordState,
            };
            GroupError::new(code, error.to_string())
        })?;
        Ok(self.settle(led, change, limits).await?)
    }

    /// The member has left.
    ///
    /// # Errors
    /// Errors while storing. Then its records are unlocked when their time is over.
    pub async fn release(
        self: &Arc<Self>,
        led: &Arc<Led>,
        member_id: &str,
        limits: &Limits,
    ) -> Result<(), ResponseError> {
        let change = led.delivery.lock().release(member_id, limits);
        self.settle(led, change, limits).await
    }

    /// Stores a change. A task of its own does it, because the request may end with its connection, and then nothing
    /// would ever unlock the records.
    async fn settle(
        self: &Arc<Self>,
        led: &Arc<Led>,
        change: Option<Change>,
        limits: &Limits,
    ) -> Result<(), ResponseError> {
        let Some(change) = change else { return Ok(()) };
        let (leaders, led, limits) = (Arc::clone(self), Arc::clone(led), *limits);
        let settled = tokio::spawn(async move {
            let written = leaders.write(&led, change.batches.clone()).await;
            led.delivery.lock().settle(&change, written.is_ok(), &limits, leaders.now_ms());
            led.waiting.interrupt();
            leaders.watch(&led);
            leaders.post(&led, &limits);
            written
        });
        settled.await.unwrap_or(Err(ResponseError::UnknownServerError))
    }

    async fn write(&self, led: &Arc<Led>, batches: Vec<StateBatch>) -> Result<(), ResponseError> {
        let (start_offset, complete) = {
            let delivery = led.delivery.lock();
            (delivery.start(), delivery.complete())
        };
        let has_batches = batches.iter().any(|batch| batch.last_offset >= start_offset);
        let write = Write { start_offset, complete, batches, ..led.empty_write() };
        let written = self.states.write(led.id.clone(), write).await;
        if let Err(error) = written {
            // A deleted partition has no position, and another leader stores its own.
            let leads = led.partition.check_leader(led.leader_epoch).is_ok();
            if leads {
                tracing::warn!(share_partition = %led.id, ?error, "cannot store the position of a share group");
            }
            if !leads || matches!(error, ResponseError::FencedLeaderEpoch | ResponseError::FencedStateEpoch) {
                self.close(led);
            }
        }
        written.map_err(told)?;

        let mut stored = led.stored.lock();
        *stored = Stored { has_begun: true, start: start_offset, has_batches }.max(*stored);
        Ok(())
    }

    /// Unlocks records when their time is over. There is one task for each partition with locked records.
    fn watch(self: &Arc<Self>, led: &Arc<Led>) {
        if led.delivery.lock().expires_ms() == i64::MAX || led.watched.swap(true, Ordering::AcqRel) {
            return;
        }
        let (leaders, led) = (Arc::clone(self), Arc::clone(led));
        tokio::spawn(async move {
            // Whoever loads the state again begins without locks.
            while leaders.known(&led.id).is_some_and(|known| Arc::ptr_eq(&known, &led)) {
                let expires_ms = led.delivery.lock().expires_ms();
                if expires_ms == i64::MAX {
                    led.watched.store(false, Ordering::Release);
                    // A member may have locked records in between.
                    if led.delivery.lock().expires_ms() == i64::MAX || led.watched.swap(true, Ordering::AcqRel) {
                        return;
                    }
                    continue;
                }
                let left_ms = expires_ms.saturating_sub(leaders.now_ms());
                if let Ok(left_ms @ 1..) = u64::try_from(left_ms) {
                    tokio::time::sleep(Duration::from_millis(left_ms)).await;
                    continue;
                }
                // On a busy partition this task never ends, so it must see a higher limit or a new dead letter topic.
                let limits = (leaders.limits_of)(&led.id.group_id);
                let changed = led.delivery.lock().expire(&limits, leaders.now_ms());
                if !changed.is_empty() {
                    let records: i64 = changed.iter().map(|batch| batch.last_offset - batch.first_offset + 1).sum();
                    led.timeouts.fetch_add(u64::try_from(records).unwrap_or(0), Ordering::Relaxed);
                    led.waiting.interrupt();
                    // Even if this cannot be stored, the records are unlocked. A new leader would also unlock them.
                    let _ = leaders.write(&led, changed).await;
                    led.delivery.lock().advance();
                    leaders.post(&led, &limits);
                }
            }
        });
    }

    /// Writes what the group has given up to its dead letter topic, and archives it after that. One task per partition
    /// does this, with all that has come meanwhile.
    fn post(self: &Arc<Self>, led: &Arc<Led>, limits: &Limits) {
        if !led.delivery.lock().has_letters() || !self.posting.lock().insert(led.id.clone()) {
            return;
        }
        let (leaders, mut led, limits) = (Arc::clone(self), Arc::clone(led), *limits);
        tokio::spawn(async move {
            loop {
                // The state may have been loaded again since then.
                led = leaders.known(&led.id).unwrap_or(led);
                // A new leader writes the rest.
                let leads = led.partition.check_leader(led.leader_epoch).is_ok();
                let letters = if leads { led.delivery.lock().letters(&limits) } else { Vec::new() };
                if !letters.is_empty() {
                    let written = leaders.dead_letters.write(&led.id, &led.partition, led.leader_epoch, &letters).await;
                    if let Ok(postponed) = written {
                        let end_offset = postponed.as_ref().map_or(i64::MAX, |postponed| postponed.from_offset);
                        leaders.note_postponed(&led.id, postponed.map(|postponed| postponed.reason));

                        // In another leader epoch, other records can have these offsets.
                        led = leaders.known(&led.id).filter(|now| now.leader_epoch == led.leader_epoch).unwrap_or(led);
                        leaders.archive(&led, &letters, end_offset).await;
                    }
                    continue;
                }
                leaders.note_postponed(&led.id, None);
                leaders.posting.lock().remove(&led.id);
                if leads {
                    // More may have come in between.
                    let now = leaders.known(&led.id).unwrap_or(led);
                    leaders.post(&now, &limits);
                }
                return;
            }
        });
    }

    fn note_postponed(&self, id: &SharePartitionId, reason: Option<String>) {
        let Some(reason) = reason else { return drop(self.postponed.lock().remove(id)) };
        if self.postponed.lock().insert(id.clone(), reason.clone()).is_none() {
            tracing::warn!(share_partition = %id, reason, "the dead letter topic is unavailable; the records that the group has given up wait for it");
        }
    }

    /// The groups whose dead letter topic is unavailable, each with one reason.
    pub fn postponed_letters(&self) -> BTreeMap<Arc<str>, String> {
        self.postponed.lock().iter().map(|(id, reason)| (Arc::clone(&id.group_id), reason.clone())).collect()
    }

    /// Archives the records of these letters that are below `end_offset`.
    async fn archive(&self, led: &Arc<Led>, letters: &[Letters], end_offset: i64) {
        let written = letters.iter().filter(|letters| letters.first_offset < end_offset);
        let written =
            written.map(|letters| Letters { last_offset: letters.last_offset.min(end_offset - 1), ..*letters });
        let changed: Vec<StateBatch> = {
            let mut delivery = led.delivery.lock();
            written.flat_map(|letters| delivery.archive(&letters)).collect()
        };
        if !changed.is_empty() {
            // If this cannot be stored, a new leader writes the letters once more.
            let _ = self.write(led, changed).await;
        }
        led.delivery.lock().advance();
        led.waiting.interrupt();
    }
}

/// Leaves out record batches before and after the locked records.
fn overlapping(records: Records<Bytes>, acquired: &[Acquired]) -> Records<Bytes> {
    let (first, last) = match acquired {
        [only] => (only.first_offset, only.last_offset),
        [first, .., last] => (first.first_offset, last.last_offset),
        [] => return Records::default(),
    };
    let mut kept = Records { more: records.more, ..Records::default() };
    for piece in records.pieces {
        let batches = Batches::new(&piece).filter_map(Result::ok);
        let mut wanted =
            batches.filter(|batch| batch.header.base_offset <= last && batch.header.last_offset() >= first);
        let Some(begin) = wanted.next() else { continue };
        let end = wanted.last().map_or(begin.position + begin.bytes.len(), |end| end.position + end.bytes.len());
        let range = begin.position..end;
        kept.bytes += range.len();
        kept.pieces.push(piece.slice(range));
    }
    kept
}

/// The first and last offsets of these batches.
fn spans(records: &Records<Bytes>) -> Vec<Span> {
    let batches = records.pieces.iter().flat_map(|piece| Batches::new(piece)).filter_map(Result::ok);
    batches.map(|batch| (batch.header.base_offset, batch.header.last_offset())).collect()
}
