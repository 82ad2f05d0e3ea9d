//! Compares compacted logs with a model that keeps everything. After any compaction and any crash, the newest record of
//! each key is there, and deleted keys do not come back. `COMPACTION_SEEDS` sets the number of histories, and
//! `COMPACTION_SEED` repeats one.

use bytes::BytesMut;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::Random;
use super::disk::{Faults, SimDisk};
use super::memory_store::MemoryStore;
use crate::log::append::BatchInfo;
use crate::log::compaction::key_map::KEY_BYTES;
use crate::log::compaction::pass::{CompactionError, Order, compact};
use crate::log::partition_log::AppendRequest;
use crate::log::producers::AppendOrigin;
use crate::log::read::ReadRange;
use crate::log::removal::Reason;
use crate::log::unstable::Unstable;
use crate::log::{LogListener, PartitionLog};
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::compression::Compression;
use crate::protocol::record_batch::ATTRIBUTES_AT;
use crate::protocol::record_batch::{BatchHeader, BatchView, Batches};
use crate::protocol::records::RecordReader;
use crate::store::disk::{DiskStore, StoreOptions};
use crate::store::{Durability, RecordStore, StoreError, Write};
use crate::types::TopicIdPartition;
use crate::types::budget::Budget;
use crate::types::crc::crc32c;

const KEYS: u64 = 12;
const PRODUCERS: u64 = 3;
const DELETE_RETENTION_MS: i64 = 1000;

#[derive(Default)]
struct Unheard(Unstable);

impl LogListener for Unheard {
    fn written(&self, _: i64, _: usize) {}
    fn truncated(&self, _: i64) {}
    fn failed(&self, _: &StoreError) {}

    fn unstable(&self) -> &Unstable {
        &self.0
    }
}

/// A record as it was produced.
#[derive(Clone, PartialEq, Debug)]
struct Produced {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    timestamp_ms: i64,
    header: Option<Vec<u8>>,
}

enum Storage {
    Memory,
    Disk(SimDisk, tempfile::TempDir),
    /// A disk whose store joins short runs soon, and keeps them in memory as they were.
    JoiningDisk(SimDisk, tempfile::TempDir),
}

struct History {
    seed: u64,
    random: Random,
    runtime: tokio::runtime::Runtime,
    storage: Storage,
    store: Option<Arc<dyn RecordStore>>,
    log: Option<Arc<PartitionLog>>,
    now_ms: i64,
    /// Everything ever produced, by offset.
    produced: BTreeMap<i64, Produced>,
    /// Next sequence of each producer.
    sequences: HashMap<i64, i32>,
    /// When a compaction first read the record at this offset. The time of a tombstone starts then.
    passed_at_ms: HashMap<i64, i64>,
    /// The number of complete compactions, and of crashes during one.
    finished: usize,
    crashed: usize,
}

#[derive(Default)]
struct Found {
    records: BTreeMap<i64, Produced>,
    batches: Vec<BatchHeader>,
}

impl History {
    fn new(seed: u64, storage: Storage) -> Self {
        let mut history = History {
            seed,
            random: Random::new(seed),
            runtime: tokio::runtime::Builder::new_current_thread().build().expect("a runtime"),
            storage,
            store: None,
            log: None,
            now_ms: 1_000_000,
            produced: BTreeMap::new(),
            sequences: HashMap::new(),
            passed_at_ms: HashMap::new(),
            finished: 0,
            crashed: 0,
        };
        history.open();
        let store = history.store();
        let local_id = store.allocate().expect("an id");
        let id = TopicIdPartition { topic_id: uuid::Uuid::from_u128(7), partition: 0 };
        history.write(Write::Create { local_id, id });
        history.open_log();
        history
    }

    fn store(&self) -> Arc<dyn RecordStore> {
        self.store.clone().expect("a store")
    }

    fn log(&self) -> Arc<PartitionLog> {
        self.log.clone().expect("a log")
    }

    fn write(&self, write: Write) {
        let (tell, told) = std::sync::mpsc::channel();
        let done = Box::new(move |result| tell.send(result).expect("the test waits"));
        self.store().submit(write, Durability::Synced, done).expect("submit");
        told.recv().expect("done is called").expect("written");
    }

    fn open(&mut self) {
        let store: Arc<dyn RecordStore> = match &self.storage {
            Storage::Memory => Arc::new(MemoryStore::new()),
            Storage::JoiningDisk(disk, folder) => {
                let disk = disk.clone();
                let options = StoreOptions {
                    record_file_bytes: 64 * 1024,
                    free_space_floor_bytes: Some(0),
                    ballast_bytes: Some(0),
                    dead_file_wait: Duration::from_millis(10),
                    spare_waste_bytes: Some(0),
                    ..StoreOptions::new(&folder.path().join("log"))
                };
                Arc::new(DiskStore::open_with(options, || Ok(Arc::new(disk))).expect("open"))
            }
            Storage::Disk(disk, folder) => {
                let disk = disk.clone();
                let options = StoreOptions {
                    record_file_bytes: [64, 1024][self.random.below(2) as usize] * 1024,
                    flush_bytes: [16, 1 << 20][self.random.below(2) as usize] * 1024,
                    flush_interval: Duration::from_millis([1, 60_000][self.random.below(2) as usize]),
                    cache_bytes: [4096, 1 << 20][self.random.below(2) as usize],
                    index_cache_bytes: 64 * 1024,
                    free_space_floor_bytes: Some(0),
                    ballast_bytes: Some(0),
                    spare_waste_bytes: [None, Some(0)][self.random.below(2) as usize],
                    joined_run_bytes: [0, 1 << 20][self.random.below(2) as usize],
                    read_threads: 1,
                    ..StoreOptions::new(&folder.path().join("log"))
                };
                Arc::new(DiskStore::open_with(options, || Ok(Arc::new(disk))).expect("open"))
            }
        };
        store.allow_newest_format();
        self.store = Some(store);
    }

    fn open_log(&mut self) {
        let row = self.store().partitions().expect("rows").into_iter().next().expect("a partition");
        self.log = Some(Arc::new(PartitionLog::open(self.store(), &row, Arc::new(Unheard::default()))));
    }

    fn restart(&mut self, by_power_cut: bool) {
        let Storage::Disk(disk, _) = &self.storage else { return };
        let disk = disk.clone();
        if by_power_cut {
            disk.power_off();
        } else {
            self.runtime.block_on(self.store().close()).expect("close");
        }
        // The writer's thread holds the log until it has dropped the callback of the last write. The folder stays locked.
        while self.log.as_ref().is_some_and(|log| Arc::strong_count(log) > 1) {
            std::thread::yield_now();
        }
        (self.log, self.store) = (None, None);
        disk.power_on(&mut self.random);
        self.open();
        self.open_log();
    }

    fn produce(&mut self) {
        let codec = Compression::ALL[self.random.below(5) as usize];
        let mut builder = BatchBuilder::new(codec);
        let producer_id = self.random.below(PRODUCERS + 1) as i64;
        let count = 1 + self.random.below(8) as i32;
        if producer_id > 0 {
            let next = self.sequences.entry(producer_id).or_default();
            builder = builder.producer(producer_id, 0, *next);
            *next += count;
        }
        let mut offset = self.log().end_offset();
        for _ in 0..count {
            let length = if self.random.once_in(20) { 100_000 } else { 20 };
            let produced = Produced {
                // A topic has records without a key if it was not always compacted.
                key: (!self.random.once_in(30)).then(|| format!("key{}", self.random.below(KEYS)).into_bytes()),
                value: (!self.random.once_in(4)).then(|| format!("{offset}").repeat(length / 10 + 1).into_bytes()),
                timestamp_ms: self.now_ms - self.random.below(50) as i64,
                header: self.random.once_in(3).then(|| format!("of {offset}").into_bytes()),
            };
            let header = produced.header.as_deref().map(|value| (&b"h"[..], Some(value)));
            builder.add(produced.timestamp_ms, produced.key.as_deref(), produced.value.as_deref(), header.as_slice());
            self.produced.insert(offset, produced);
            offset += 1;
        }
        assert_eq!(self.append(builder.build().expect("a batch")), offset - 1);
    }

    /// Returns the last offset.
    fn append(&self, records: BytesMut) -> i64 {
        let info = BatchInfo::new(0, &BatchView::parse(&records).expect("a header").header, None);
        let request = AppendRequest {
            records,
            batches: &[info],
            leader_epoch: 0,
            origin: AppendOrigin::Client,
            durability: Durability::Synced,
            flush_messages: i64::MAX,
            memory: None,
            row: None,
        };
        let appended = self.log().append(request).expect("appended");
        self.write(Write::Barrier);
        appended.last_offset
    }

    fn compact(&mut self) {
        let log = self.log();
        let (clean_end, end) = (log.clean_end().expect("a row"), log.end_offset());
        let runs = self.runtime.block_on(self.store().list_runs(log.place().local_id, clean_end, 100)).expect("runs");
        let ends: Vec<i64> = runs.iter().map(|run| run.last_offset + 1).chain([end]).collect();
        let cleanable_end = ends[self.random.below(ends.len() as u64) as usize].max(clean_end);
        let order = Order {
            clean_end,
            cleanable_end,
            now_ms: self.now_ms,
            delete_retention_ms: DELETE_RETENTION_MS,
            // Half of the time there are more keys than room.
            purgeable_end: i64::MAX,
            is_schemas_topic: false,
            is_internal: false,
            key_bytes: KEY_BYTES * if self.random.once_in(2) { 4 } else { 1000 },
            load_factor: 0.9,
            truncations: 0,
        };
        let most_steps = if self.random.once_in(4) { self.random.below(6) } else { u64::MAX };
        let crashes = matches!(self.storage, Storage::Disk(..)) && self.random.once_in(3);
        if let Storage::Disk(disk, _) = &self.storage
            && crashes
        {
            disk.set_faults(Faults { crash_after_calls: Some(self.random.below(12)), ..Faults::default() });
        }
        let steps = std::cell::Cell::new(0);
        let go_on = async |_| {
            steps.set(steps.get() + 1);
            steps.get() <= most_steps
        };
        let result = self.runtime.block_on(compact(&log, &order, &Budget::new(1 << 30), go_on));
        drop(log);
        match &result {
            Ok(report) => {
                assert!(report.clean_end > clean_end || clean_end == cleanable_end, "seed {}: {report:?}", self.seed);
                assert!(report.bytes_left <= report.bytes_read + 100_000, "seed {}: {report:?}", self.seed);
                self.finished += 1;
            }
            Err(CompactionError::Stopped) => {}
            Err(error) => assert!(crashes, "seed {}: {error}", self.seed),
        }
        for offset in self.produced.range(..cleanable_end).map(|(offset, _)| *offset) {
            self.passed_at_ms.entry(offset).or_insert(self.now_ms);
        }
        if crashes {
            self.crashed += 1;
            self.restart(true);
        }
    }

    /// Reads from an offset to the end, as a consumer does.
    fn read(&self, mut from_offset: i64) -> Found {
        let log = self.log();
        let mut found = Found::default();
        while from_offset < log.end_offset() {
            let range = ReadRange {
                from_offset,
                end_offset: log.end_offset(),
                max_bytes: 10_000,
                at_least_one: true,
                most_bytes: usize::MAX,
            };
            let read = self.runtime.block_on(log.read(&range)).expect("read");
            let before = from_offset;
            for batch in read.pieces.iter().flat_map(|piece| Batches::new(piece)) {
                let batch = batch.expect("a batch");
                batch.check_crc().expect("a good checksum");
                let mut records = RecordReader::new(&batch, 1 << 30).expect("records");
                while let Some(record) = records.next() {
                    let record = record.expect("a record");
                    let produced = Produced {
                        key: record.key.map(<[u8]>::to_vec),
                        value: record.value.map(<[u8]>::to_vec),
                        timestamp_ms: record.timestamp_ms,
                        header: record.headers.iter().next().and_then(|(_, value)| value.map(<[u8]>::to_vec)),
                    };
                    if record.offset >= before {
                        found.records.insert(record.offset, produced);
                    }
                }
                found.batches.push(batch.header);
                from_offset = batch.header.last_offset() + 1;
            }
            assert!(from_offset > before, "seed {}: a reader waits at offset {before} for ever", self.seed);
        }
        found
    }

    fn check(&mut self) {
        let (seed, log) = (self.seed, self.log());
        let (start, clean_end) = (log.start_offset(), log.clean_end().expect("a row"));
        let found = self.read(start);
        for (offset, record) in &found.records {
            assert_eq!(Some(record), self.produced.get(offset), "seed {seed}: offset {offset}");
        }
        let mut newest: HashMap<&[u8], i64> = HashMap::new();
        let mut newest_clean: HashMap<&[u8], i64> = HashMap::new();
        for (offset, record) in self.produced.range(start..) {
            let Some(key) = &record.key else { continue };
            newest.insert(key, *offset);
            if *offset < clean_end {
                newest_clean.insert(key, *offset);
            }
            let was_passed = self.passed_at_ms.contains_key(offset);
            assert!(was_passed || found.records.contains_key(offset), "seed {seed}: {offset} went before its time");
        }
        for (key, offset) in newest {
            let is_there = found.records.contains_key(&offset);
            let is_tombstone = self.produced[&offset].value.is_none();
            let passed_at_ms = self.passed_at_ms.get(&offset).copied().unwrap_or(i64::MAX);
            let may_be_gone = is_tombstone && self.now_ms.saturating_sub(passed_at_ms) >= DELETE_RETENTION_MS;
            assert!(is_there || may_be_gone, "seed {seed}: the newest record of {key:?} at {offset} is gone");
            let older = found.records.iter().find(|(_, record)| record.key.as_deref() == Some(key));
            assert!(is_there || older.is_none(), "seed {seed}: {key:?} came back to life: {older:?}");
        }
        for (offset, record) in found.records.range(..clean_end) {
            let newest = record.key.as_deref().and_then(|key| newest_clean.get(key));
            assert_eq!(newest, Some(offset), "seed {seed}: {offset} should have gone, clean end {clean_end}");
        }
        // Followers learn from the log where each producer is.
        for (producer_id, entry) in log.producers().expect("rows") {
            let last = entry.batches.last().expect("a batch");
            let told = found.batches.iter().rfind(|header| header.producer_id == producer_id);
            if last.last_offset >= start {
                let told = told.map(|header| (header.last_offset(), header.last_sequence()));
                assert_eq!(told, Some((last.last_offset, last.last_sequence)), "seed {seed}: producer {producer_id}");
            }
        }
        let from = start + self.random.below((log.end_offset() - start + 1) as u64) as i64;
        let expected: Vec<_> = found.records.range(from..).map(|(offset, _)| *offset).collect();
        assert_eq!(self.read(from).records.into_keys().collect::<Vec<_>>(), expected, "seed {seed}: read from {from}");
    }

    fn live(&mut self, steps: usize) {
        for _ in 0..steps {
            self.now_ms += self.random.below(300) as i64;
            match self.random.below(12) {
                0..8 => self.produce(),
                8 if self.random.once_in(4) => {
                    let (start, end) = (self.log().start_offset(), self.log().end_offset());
                    let offset = start + self.random.below((end - start + 1) as u64) as i64;
                    self.runtime
                        .block_on(self.log().advance_start_offset(offset, Reason::DeleteRecords))
                        .expect("moved");
                }
                9 => {
                    let by_power_cut = self.random.once_in(2);
                    self.restart(by_power_cut);
                    self.check();
                }
                _ => {
                    self.compact();
                    self.check();
                }
            }
        }
    }
}

fn seeds(default: u64) -> Vec<u64> {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse().ok());
    match number("COMPACTION_SEED") {
        Some(seed) => vec![seed],
        None => (1..=number("COMPACTION_SEEDS").unwrap_or(default)).collect(),
    }
}

#[test]
fn the_newest_record_of_each_key_stays() {
    let mut finished = 0;
    for seed in seeds(60) {
        let mut history = History::new(seed, Storage::Memory);
        history.live(120);
        finished += history.finished;
    }
    assert!(finished > 60 || std::env::var("COMPACTION_SEED").is_ok(), "only {finished} compactions");
}

fn first_pass(cleanable_end: i64) -> Order {
    Order {
        clean_end: 0,
        cleanable_end,
        now_ms: 0,
        delete_retention_ms: 0,
        purgeable_end: i64::MAX,
        is_schemas_topic: false,
        is_internal: false,
        key_bytes: 1 << 20,
        load_factor: 0.9,
        truncations: 0,
    }
}

#[test]
fn an_intact_batch_that_cannot_be_opened_is_no_damage() {
    let history = History::new(1, Storage::Memory);
    let mut builder = BatchBuilder::default();
    builder.add(0, Some(b"key"), Some(b"value"), &[]);
    let mut batch = builder.build().expect("a batch");
    // It claims to be compressed with gzip.
    batch[ATTRIBUTES_AT + 1] |= 1;
    let crc = crc32c(&batch[ATTRIBUTES_AT..]);
    batch[ATTRIBUTES_AT - 4..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
    history.append(batch);

    let result =
        history.runtime.block_on(compact(&history.log(), &first_pass(1), &Budget::new(1 << 30), async |_| true));
    assert!(matches!(result, Err(CompactionError::Unreadable { offset: 0, .. })), "{result:?}");
}

#[test]
fn a_truncated_part_must_be_compacted_again() {
    let mut history = History::new(1, Storage::Memory);
    (0..5).for_each(|_| history.produce());
    let log = history.log();
    let end = log.end_offset();
    let order = first_pass(end);
    history.runtime.block_on(compact(&log, &order, &Budget::new(1 << 30), async |_| true)).expect("compacted");
    assert_eq!(log.clean_end(), Ok(end));
    let last = history.read(0).batches.last().expect("a batch").base_offset;
    history.runtime.block_on(log.truncate(last)).expect("truncated");
    (0..5).for_each(|_| history.produce());
    assert!(log.end_offset() > end);
    assert_eq!(log.clean_end(), Ok(0));
}

/// For the index, which is real: in memory if the machine has a folder there.
fn index_folder() -> tempfile::TempDir {
    let shm = std::path::Path::new("/dev/shm");
    let folder = if shm.is_dir() { tempfile::tempdir_in(shm) } else { tempfile::tempdir() };
    folder.expect("a folder")
}

#[test]
fn runs_that_were_joined_on_disk_but_not_in_memory_are_compacted() {
    let mut history = History::new(1, Storage::JoiningDisk(SimDisk::default(), index_folder()));
    (0..200).for_each(|_| history.produce());
    let log = history.log();
    let runs = |history: &History| {
        let runs = history.store().list_runs(log.place().local_id, 0, usize::MAX);
        history.runtime.block_on(runs).expect("runs").len()
    };
    let deadline = std::time::Instant::now() + Duration::from_secs(60);
    while runs(&history) > 150 {
        assert!(std::time::Instant::now() < deadline, "the store has joined no runs");
        std::thread::sleep(Duration::from_millis(10));
    }
    let end = log.end_offset();
    let order = Order {
        clean_end: 0,
        cleanable_end: end,
        now_ms: history.now_ms,
        delete_retention_ms: DELETE_RETENTION_MS,
        purgeable_end: i64::MAX,
        is_schemas_topic: false,
        is_internal: false,
        key_bytes: 1 << 20,
        load_factor: 0.9,
        truncations: 0,
    };
    history.runtime.block_on(compact(&log, &order, &Budget::new(1 << 30), async |_| true)).expect("compacted");
    history.passed_at_ms = (0..end).map(|offset| (offset, history.now_ms)).collect();
    history.check();
}

#[test]
fn deleted_keys_stay_deleted_after_crashes() {
    let (mut finished, mut crashed) = (0, 0);
    for seed in seeds(12) {
        let mut history = History::new(seed, Storage::Disk(SimDisk::default(), index_folder()));
        history.live(80);
        finished += history.finished;
        crashed += history.crashed;
    }
    let picked = std::env::var("COMPACTION_SEED").is_ok();
    assert!(picked || (finished > 12 && crashed > 12), "{finished} compactions, {crashed} crashes");
}
