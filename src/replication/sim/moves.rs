//! A broker with two log directories moves a replica between them, again and again, while records come, are deleted and truncated, and while the machine loses its
//! power. Acknowledged records stay, and in the end there is one replica. `MOVE_SEEDS` sets the number of histories, and `MOVE_SEED` repeats one.

use arc_swap::ArcSwap;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::runtime::Runtime;
use uuid::Uuid;

use super::disk::{Faults, SimDisk};
use super::{Random, broker};
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::record::{PartitionState, Record, Replicas};
use crate::cluster::{Delta, MetadataImage};
use crate::config::{BrokerConfig, Settings};
use crate::log::Appended;
use crate::log::append::BatchInfo;
use crate::log::producers::AppendOrigin;
use crate::log::read::ReadRange;
use crate::log::removal::Reason;
use crate::metrics::Registry;
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::compression::Compression;
use crate::protocol::record_batch::{BatchView, Batches};
use crate::replica::manager::ReplicaOptions;
use crate::replica::partition::{Acks, ReplicaError};
use crate::replica::{Partition, ReplicaManager};
use crate::store::disk::{DiskStore, StoreOptions};
use crate::store::{RecordStore, TRUNCATED};
use crate::types::TopicIdPartition;
use crate::types::lease::Lease;

const BROKER: i32 = 1;
const ID: TopicIdPartition = TopicIdPartition { topic_id: Uuid::from_u128(7), partition: 0 };
const PATIENCE: Duration = Duration::from_secs(30);
const STEPS: usize = 30;

struct Machine {
    seed: u64,
    random: Random,
    disks: [SimDisk; 2],
    folder: tempfile::TempDir,
    leader_epoch: i32,
    next_value: i64,
    /// All values that a batch may have, by its first offset. A crash can take back a truncation.
    possible: BTreeMap<i64, BTreeSet<i64>>,
    /// The values that must be there.
    acknowledged: BTreeMap<i64, i64>,
    deleted_to: i64,
    /// How many moves were over at the end of a round, and how many were not.
    moved: usize,
    interrupted: usize,
}

/// A running broker.
struct Process {
    partition: Arc<Partition>,
    replicas: Arc<ReplicaManager>,
    runtime: Runtime,
    stores: Vec<Arc<dyn RecordStore>>,
}

impl Machine {
    fn new(seed: u64) -> Self {
        // The indexes use the real file system: in memory if `/dev/shm` exists.
        let shm = Path::new("/dev/shm");
        let folder = if shm.is_dir() { tempfile::tempdir_in(shm) } else { tempfile::tempdir() };
        Self {
            seed,
            random: Random::new(seed),
            disks: [SimDisk::default(), SimDisk::default()],
            folder: folder.expect("a folder"),
            leader_epoch: 0,
            next_value: 1,
            possible: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            deleted_to: 0,
            moved: 0,
            interrupted: 0,
        }
    }

    fn open(&self, number: usize) -> Arc<dyn RecordStore> {
        let disk = self.disks[number].clone();
        let options = StoreOptions {
            record_file_bytes: 64 * 1024,
            cache_bytes: 4096,
            index_cache_bytes: 64 * 1024,
            free_space_floor_bytes: Some(0),
            ballast_bytes: Some(0),
            read_threads: 1,
            ..StoreOptions::new(&self.folder.path().join(format!("log{number}")))
        };
        let store = DiskStore::open_with(options, || Ok(Arc::new(disk)));
        Arc::new(store.unwrap_or_else(|error| panic!("seed {}: {error}", self.seed)))
    }

    /// A kill can leave an empty file in `truncated/`. A real restart knows by its time that an earlier process has left it.
    /// These starts share one process, which would take it for a failed attempt of its own, and wait a minute.
    fn backdate_saved_records(&self) {
        let entries = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let log_dirs = entries(self.folder.path().to_owned());
        for file in log_dirs.flat_map(|log_dir| entries(log_dir.join(TRUNCATED))).flat_map(entries) {
            File::open(file).and_then(|file| file.set_modified(SystemTime::UNIX_EPOCH)).expect("a saved file");
        }
    }

    fn start(&mut self) -> Process {
        self.backdate_saved_records();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        let stores = vec![self.open(0), self.open(1)];
        let config = Arc::new(BrokerConfig::new(Settings::default()).expect("defaults"));
        let topic_config = Arc::clone(&config.topic_defaults);
        let options = ReplicaOptions {
            lease: Arc::new(Lease::new(Duration::from_secs(9))),
            broker_id: BROKER,
            incarnation_id: Uuid::nil(),
            stores: stores.clone(),
            resolve_config: Arc::new(move |_, _| Arc::clone(&topic_config)),
            config: Arc::new(ArcSwap::new(config)),
            sync_sole_replica: true,
            lag_time_max: Duration::from_secs(30),
            metrics: Registry::new(),
        };
        self.leader_epoch += 1;
        let replicas: Replicas = [BROKER].into_iter().collect();
        let state = PartitionState::new(replicas.clone(), replicas).expect("state");
        let state = PartitionState { leader_epoch: self.leader_epoch, ..state };
        let topic = Record::TopicCreated { id: ID.topic_id, name: "topic".into(), partitions: vec![state] };
        let (mut image, mut delta) = (MetadataImage::default(), Delta::default());
        apply(&mut image, &[Record::BrokerRegistered(broker(BROKER, 0)), topic], &mut delta).expect("applied");
        let replicas = Arc::new(ReplicaManager::open(options).expect("replicas"));
        runtime.block_on(async { replicas.apply(&image, &delta).await });
        let partition = replicas.partition(ID.topic_id, ID.partition).expect("served");
        Process { partition, replicas, runtime, stores }
    }

    /// Appends a batch whose records have its value as their timestamp. Sequences are equal to offsets.
    fn produce(&mut self, process: &Process) -> Result<(), ReplicaError> {
        let (value, base_offset) = (self.next_value, process.partition.log().next_offset());
        self.next_value += 1;
        self.possible.entry(base_offset).or_default().insert(value);
        let appended = process.append(base_offset, value, 1 + self.random.below(3) as i32)?;
        assert_eq!(appended.base_offset, base_offset, "seed {}", self.seed);
        self.acknowledged.insert(base_offset, value);
        Ok(())
    }

    fn step(&mut self, process: &Process) -> Result<(), ReplicaError> {
        let (partition, log) = (&process.partition, process.partition.log());
        match self.random.below(20) {
            0..3 => {
                let directory = self.random.below(2) as usize;
                // A directory whose disk has failed takes nothing.
                let _ = process.runtime.block_on(process.replicas.move_to(partition, directory));
            }
            3 => {
                let offset = log.start_offset() + self.random.below(8) as i64;
                let offset = offset.min(log.end_offset());
                self.acknowledged.retain(|base_offset, _| *base_offset >= offset);
                process.runtime.block_on(log.advance_start_offset(offset, Reason::DeleteRecords))?;
                self.deleted_to = self.deleted_to.max(offset);
            }
            4 => {
                // The next batch comes at once, so that the log always knows the producer of the last one.
                let Some(cut) = self.acknowledged.last_key_value().map(|(offset, _)| *offset) else { return Ok(()) };
                self.acknowledged.remove(&cut);
                process.runtime.block_on(log.truncate(cut))?;
                self.produce(process)?;
            }
            5..10 => process.pause(),
            _ => self.produce(process)?,
        }
        Ok(())
    }

    fn round(&mut self) {
        let process = self.start();
        self.check(&process);
        for disk in &self.disks {
            let crash_after_calls = self.random.once_in(2).then(|| self.random.below(60));
            disk.set_faults(Faults { crash_after_calls, ..Faults::default() });
        }
        for _ in 0..STEPS {
            if self.step(&process).is_err() {
                break;
            }
        }
        match process.replicas.moves().is_empty() {
            true => self.moved += 1,
            false => self.interrupted += 1,
        }
        let by_power_cut = self.random.once_in(2) || self.disks.iter().any(SimDisk::is_off);
        if by_power_cut {
            self.disks.iter().for_each(SimDisk::power_off);
        }
        process.end();
        for disk in &self.disks {
            match by_power_cut {
                true => disk.power_on(&mut self.random),
                false => disk.restart_process(),
            }
        }
    }

    fn check(&mut self, process: &Process) {
        let (seed, log) = (self.seed, process.partition.log());
        let (from_offset, end_offset) = (log.start_offset(), log.end_offset());
        assert!(from_offset >= self.deleted_to, "seed {seed}: deleted records are back");
        let range = ReadRange { from_offset, end_offset, max_bytes: 1 << 30, at_least_one: true, most_bytes: 1 << 30 };
        let records = process.runtime.block_on(log.read(&range)).expect("readable");
        let batches = records.pieces.iter().flat_map(|piece| Batches::new(piece));
        let found: BTreeMap<i64, i64> =
            batches.map(|batch| batch.expect("batch").header).map(|h| (h.base_offset, h.max_timestamp_ms)).collect();
        for (offset, value) in &self.acknowledged {
            assert_eq!(
                found.get(offset),
                Some(value),
                "seed {seed}: lost the batch at {offset} of {from_offset}..{end_offset}"
            );
        }
        for (offset, value) in &found {
            let is_possible = self.possible.get(offset).is_some_and(|values| values.contains(value));
            assert!(is_possible, "seed {seed}: {value} was never at {offset}");
        }
        if let Some((last_offset, value)) = found.last_key_value() {
            let again = process.append(*last_offset, *value, (end_offset - last_offset) as i32).expect("known");
            assert!(again.duplicate_timestamp_ms.is_some(), "seed {seed}: the producer of the last batch is unknown");
        }
        // What is there now stays, except after a truncation.
        self.possible = found.iter().map(|(offset, value)| (*offset, [*value].into())).collect();
        self.acknowledged = found.into_iter().filter(|(offset, _)| *offset >= from_offset).collect();
        process.runtime.block_on(log.flush()).expect("synced");
    }
}

impl Process {
    fn append(&self, sequence: i64, value: i64, count: i32) -> Result<Appended, ReplicaError> {
        let mut builder = BatchBuilder::new(Compression::None).producer(9, 0, sequence as i32);
        for _ in 0..count {
            builder.add(value, None, Some(&[7; 500]), &[]);
        }
        let records = builder.build().expect("a batch");
        let info = BatchInfo::new(0, &BatchView::parse(&records).expect("a header").header, None);
        let (appended, wait) = self.partition.append(records, &[info], AppendOrigin::Client, Acks::All, -1, None)?;
        self.runtime.block_on(wait.done())?;
        Ok(appended)
    }

    /// Lets the moves go on.
    fn pause(&self) {
        self.runtime.block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
    }

    /// Ends as a killed process does.
    fn end(self) {
        let Self { partition, replicas, runtime, stores } = self;
        drop((replicas, runtime));
        // The writers' threads hold the log until they have dropped the callback of the last write. The folders stay locked.
        let until = Instant::now() + PATIENCE;
        while Arc::strong_count(partition.log()) > 1 && Instant::now() < until {
            std::thread::yield_now();
        }
        drop(partition);
        for store in stores {
            while Arc::strong_count(&store) > 1 {
                assert!(Instant::now() < until, "somebody still uses a store");
                std::thread::yield_now();
            }
        }
    }

    /// Waits until the moves are over and the old replicas are deleted.
    fn settle(&self) {
        let until = Instant::now() + PATIENCE;
        let replicas = || self.stores.iter().map(|store| store.partitions().expect("rows").len()).sum::<usize>();
        while !self.replicas.moves().is_empty() || replicas() != 1 {
            assert!(Instant::now() < until, "{} moves, {} replicas", self.replicas.moves().len(), replicas());
            self.pause();
        }
    }
}

#[test]
fn a_replica_survives_crashes_in_any_step_of_its_moves() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let seeds: Vec<u64> = match number("MOVE_SEED") {
        Some(seed) => vec![seed],
        None => (1..=number("MOVE_SEEDS").unwrap_or(30)).collect(),
    };
    let (mut moved, mut interrupted) = (0, 0);
    for seed in &seeds {
        let mut machine = Machine::new(*seed);
        (0..6).for_each(|_| machine.round());
        let process = machine.start();
        process.settle();
        machine.check(&process);
        process.end();
        moved += machine.moved;
        interrupted += machine.interrupted;
    }
    assert!(seeds.len() < 10 || (moved > 0 && interrupted > 0), "{moved} moves ended, {interrupted} did not");
}
