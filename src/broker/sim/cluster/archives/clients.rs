//! Producers, consumers, and whatever removes records. Each repeats a request until it succeeds.

use bytes::BytesMut;
use parking_lot::MutexGuard;
use std::sync::atomic::AtomicU64;

use super::ledger::{Fetched, Ledger, Value};
use super::*;
use crate::archive::delete_records;
use crate::log::LogError;
use crate::log::append::TransactionEnd;
use crate::log::archived::Archived;
use crate::log::compaction::pass::{Order, compact};
use crate::log::producers::ProducerError;
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::end_marker::EndMarker;
use crate::replica::partition::ReplicaError;
use crate::types::budget::Budget;

/// Of each partition. The first one is only idempotent. The transactions of the others overlap.
const PRODUCERS: i64 = 3;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Clients {
    processes: Processes,
    topic_id: Uuid,
    policy: Policy,
    ledgers: Vec<Mutex<Ledger>>,
    values: AtomicI64,
    /// Each start gives the producers a new epoch.
    starts: AtomicI64,
    are_finishing: AtomicBool,
    tasks: Mutex<JoinSet<()>>,
    /// Reads that got records from the bucket.
    pub cold_reads: AtomicU64,
}

impl Clients {
    pub(super) fn new(world: &World, policy: Policy) -> Self {
        Self {
            processes: Arc::clone(&world.processes),
            topic_id: world.topic_id,
            policy,
            ledgers: (0..PARTITIONS).map(|_| Mutex::new(Ledger::new(policy))).collect(),
            values: AtomicI64::new(1),
            starts: AtomicI64::new(0),
            are_finishing: AtomicBool::new(false),
            tasks: Mutex::default(),
            cold_reads: AtomicU64::new(0),
        }
    }

    pub fn ledger(&self, partition: i32) -> MutexGuard<'_, Ledger> {
        self.ledgers[partition as usize].lock()
    }

    pub fn value(&self, is_aborted: bool) -> Value {
        Value(2 * self.values.fetch_add(1, Ordering::Relaxed) + i64::from(is_aborted))
    }

    pub fn start(self: &Arc<Self>, random: &mut Random) {
        self.are_finishing.store(false, Ordering::Relaxed);
        let (mut tasks, epoch) = (self.tasks.lock(), self.starts.fetch_add(1, Ordering::Relaxed) as i16);
        for partition in 0..PARTITIONS {
            let mut client = || Client { all: Arc::clone(self), partition, random: Random::new(random.next()) };
            for id in 0..PRODUCERS {
                tasks.spawn(client().produce(id, epoch));
            }
            tasks.spawn(client().consume());
            match self.policy {
                Policy::Kept => {}
                Policy::Deleted => drop(tasks.spawn(client().delete())),
                Policy::Compacted => drop(tasks.spawn(client().compact(epoch == 0))),
            }
        }
    }

    pub async fn send_to_each(self: &Arc<Self>, (records, info): (BytesMut, BatchInfo)) {
        for partition in 0..PARTITIONS {
            Client { all: Arc::clone(self), partition, random: Random::new(0) }.send(&records, &info).await;
        }
    }

    /// Nobody begins anything new.
    pub fn finish(&self) {
        self.are_finishing.store(true, Ordering::Relaxed);
    }

    /// Transactions stay open.
    pub fn kill(&self) {
        self.tasks.lock().abort_all();
    }

    /// Also passes on what a client has found.
    pub fn are_running(&self) -> bool {
        let mut tasks = self.tasks.lock();
        pass_on_panics(&mut tasks);
        !tasks.is_empty()
    }

    /// Reads committed records as a Fetch does, and checks them. Returns the next offset.
    pub async fn fetch(&self, id: BrokerId, replica: &Partition, from_offset: i64) -> Result<i64, LogError> {
        // With or without a bucket, a reader skips what a repair has cut out while no other replica answers.
        let (log, end_offset) = (replica.log(), replica.last_stable_offset().min(replica.gap().unwrap_or(i64::MAX)));
        if from_offset >= end_offset {
            return Ok(from_offset);
        }
        let range = ReadRange { from_offset, end_offset, max_bytes: 2000, at_least_one: true, most_bytes: usize::MAX };
        let (place, Archived { records, aborted }) = match replica.read_archived(&range).await {
            Some(archived) => {
                self.cold_reads.fetch_add(u64::from(archived.is_ok()), Ordering::Relaxed);
                ("bucket", archived?)
            }
            None => {
                let records = now(log.read(&range)).map_err(|error| replica.error_for_reader(error))?;
                ("disk", Archived { aborted: log.aborted_in_read(from_offset, records.end_offset)?, records })
            }
        };
        let next_offset = if records.bytes == 0 { end_offset } else { records.end_offset };
        let aborted = aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect();
        let fetched = Fetched { offsets: from_offset..next_offset, pieces: records.pieces, aborted };
        let number = replica.id().partition;
        self.ledger(number).check(&fetched, &format!("partition {number} on {id}, from the {place}"));
        Ok(next_offset)
    }
}

pub fn pass_on_panics(tasks: &mut JoinSet<()>) {
    while let Some(ended) = tasks.try_join_next() {
        if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
            std::panic::resume_unwind(panic);
        }
    }
}

/// A batch of two records, so that a log can start within it.
pub fn batch_of(mut builder: BatchBuilder, value: Value) -> (BytesMut, BatchInfo) {
    (0..2).for_each(|_| builder.add(value.0, Some(&value.key().to_be_bytes()), Some(b"value"), &[]));
    let records = builder.build().expect("a batch");
    let info = BatchInfo::new(0, &BatchView::parse(&records).expect("a batch").header, None);
    (records, info)
}

pub fn marker_of(producer_id: i64, producer_epoch: i16, value: Value) -> (BytesMut, BatchInfo) {
    let marker = EndMarker { producer_id, producer_epoch, coordinator_epoch: 0, committed: !value.is_aborted() };
    let records = marker.encode(value.0).expect("a marker");
    let header = BatchView::parse(&records).expect("a marker").header;
    let ends = Some(TransactionEnd { marker, version_2: false, repeated_by: None, is_manual: false });
    (records, BatchInfo { ends, ..BatchInfo::new(0, &header, None) })
}

struct Client {
    all: Arc<Clients>,
    partition: i32,
    random: Random,
}

impl Client {
    async fn pause(&mut self, longest_ms: u64) {
        sleep(Duration::from_millis(10 + self.random.below(longest_ms))).await;
    }

    async fn goes_on(&mut self, longest_pause_ms: u64) -> bool {
        self.pause(longest_pause_ms).await;
        !self.all.are_finishing.load(Ordering::Relaxed)
    }

    /// Any replica in a process that answers. There may be several that believe that they lead.
    fn replica(&mut self, must_lead: bool) -> Option<(Arc<Process>, Arc<Partition>)> {
        let processes = self.all.processes.lock();
        let awake = processes.values().filter(|process| !process.life.stands_still());
        let mut found: Vec<_> = awake
            .filter(|process| process.serves_clients.load(Ordering::Relaxed))
            .filter_map(|one| Some((Arc::clone(one), one.replicas.partition(self.all.topic_id, self.partition)?)))
            .filter(|(_, replica)| !must_lead || replica.check_leader(-1).is_ok())
            .collect();
        let chosen = self.random.below(found.len().max(1) as u64) as usize;
        (!found.is_empty()).then(|| found.swap_remove(chosen))
    }

    /// It is its own coordinator.
    async fn produce(mut self, producer_id: i64, producer_epoch: i16) {
        let (is_transactional, mut sequence) = (producer_id > 0, 0);
        while self.goes_on(100).await {
            let is_aborted = is_transactional && self.random.once_in(2);
            for _ in 0..=self.random.below(4) {
                let builder = BatchBuilder::default().producer(producer_id, producer_epoch, sequence);
                let value = self.all.value(is_aborted);
                let (records, info) = batch_of(builder.transactional(is_transactional), value);
                loop {
                    let offset = self.send(&records, &info).await;
                    self.all.ledger(self.partition).note(offset, value, "a producer");
                    // The answer is lost. When the batch comes again, only a footer may remember it.
                    if is_transactional || !self.random.once_in(8) || !self.goes_on(4000).await {
                        break;
                    }
                }
                sequence += 2;
                self.pause(300).await;
            }
            if is_transactional {
                let (records, info) = marker_of(producer_id, producer_epoch, self.all.value(is_aborted));
                self.send(&records, &info).await;
            }
        }
    }

    /// Returns the offset at which the batch was acknowledged.
    async fn send(&mut self, records: &BytesMut, info: &BatchInfo) -> i64 {
        loop {
            if let Some((process, leader)) = self.replica(true)
                && let Ok(Some(offset)) =
                    timeout(REQUEST_TIMEOUT, process.life.run(self.append(&leader, records, info))).await
            {
                return offset;
            }
            self.pause(300).await;
        }
    }

    async fn append(&self, leader: &Partition, records: &BytesMut, info: &BatchInfo) -> Option<i64> {
        let origin = if info.ends.is_some() { AppendOrigin::Coordinator } else { AppendOrigin::Client };
        let guard = match info.producer.as_ref().filter(|one| one.is_transactional) {
            Some(one) => leader.log().transaction_guard(one.producer_id, one.producer_epoch, one.base_sequence).ok()?,
            None => None,
        };
        let info = BatchInfo { guard, ..*info };
        let appended = leader.append(records.clone(), &[info], origin, Acks::All, -1, None);
        if let Err(ReplicaError::Log(LogError::Producer(ProducerError::InDoubt { .. }))) = appended {
            self.end_by_hand(leader, records).await;
        }

        let (appended, wait) = appended.ok()?;
        self.all.ledger(self.partition).appended(appended.base_offset, records.len());
        wait.done().await.ok().map(|()| appended.base_offset)
    }

    /// After a rewind, an open transaction waits for a person. This one knows how the batch's transaction was to end.
    async fn end_by_hand(&self, leader: &Partition, refused: &BytesMut) {
        let header = BatchView::parse(refused).expect("a batch").header;
        let value = self.all.value(Value(header.max_timestamp_ms).is_aborted());
        let (marker, mut info) = marker_of(header.producer_id, header.producer_epoch, value);
        info.ends = info.ends.map(|end| TransactionEnd { is_manual: true, ..end });
        Box::pin(self.append(leader, &marker, &info)).await;
    }

    /// Reads anywhere on any replica, and often around its local start.
    async fn consume(mut self) {
        while self.goes_on(400).await {
            let Some((process, replica)) = self.replica(false) else { continue };
            let start = replica.start_offset();
            let from_offset = match self.random.once_in(2) {
                true => start.max(replica.log().start_offset() + 4 - self.random.below(12) as i64),
                false => start + self.random.below((replica.high_watermark() - start).max(1) as u64) as i64,
            };
            let id = process.cluster.node_id();
            let read = timeout(REQUEST_TIMEOUT, process.life.run(self.all.fetch(id, &replica, from_offset))).await;
            // A consumer would jump to another offset.
            if let Ok(Err(error @ LogError::OffsetOutOfRange { .. })) = read {
                let is_there = (replica.start_offset()..replica.high_watermark()).contains(&from_offset);
                assert!(!is_there, "partition {} on {id}: {error}", self.partition);
            }
        }
    }

    /// DeleteRecords: in the bucket, on the disk, or of everything.
    async fn delete(mut self) {
        while self.goes_on(1000).await {
            let Some((process, leader)) = self.replica(true).filter(|_| self.random.once_in(12)) else { continue };
            let offset = (leader.high_watermark() - (self.random.below(80) as i64 - 10).max(0)).max(0);
            self.all.ledger(self.partition).may_delete(offset);
            let request = process.life.run(delete_records(&process.cluster, &leader, offset));
            if matches!(timeout(REQUEST_TIMEOUT, request).await, Ok(Ok(()))) {
                self.all.ledger(self.partition).has_deleted(offset);
            }
        }
    }

    /// In place of the compactors, which have threads of their own.
    ///
    /// A replica that copies a compacted log does not learn where each leader epoch began, with or without a bucket. If
    /// it leads, one that has diverged there cuts off too little. So among random faults, all must be in sync.
    async fn compact(mut self, has_faults: bool) {
        let memory = Budget::new(1 << 30);
        while self.goes_on(1000).await {
            let Some((_, replica)) = self.replica(false).filter(|(_, one)| one.gap().is_none()) else { continue };
            if has_faults && replica.leadership().in_sync < replica.leadership().replicas {
                continue;
            }
            let (log, cleanable_end) = (replica.log(), replica.last_stable_offset());
            let Some(clean_end) = log.clean_end().ok().filter(|end| *end < cleanable_end) else { continue };
            let order = Order {
                clean_end,
                cleanable_end,
                now_ms: 0,
                delete_retention_ms: 1000,
                purgeable_end: replica.purgeable_end(),
                is_schemas_topic: false,
                is_internal: false,
                key_bytes: 1 << 16,
                load_factor: 0.9,
                truncations: log.truncations(),
            };
            // An upload may hold the log, or it is damaged.
            let _ = now(tokio::task::unconstrained(compact(log, &order, &memory, async |_| true)));
        }
    }
}
