//! Tests the disk store on a simulated disk. After any crash, the store must contain the first writes of its history, without a gap, and at least all that were
//! acknowledged. `STORE_SEEDS` sets the number of histories, and `STORE_SEED` repeats one.

mod damage;

use bytes::Bytes;
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

use super::Random;
use super::disk::{Faults, SimDisk};
use super::store_model::{Model, apply, batch, batches_of, observe, request, told};
use crate::disk::{DiskStore, StoreOptions};
use crate::io::BLOCK_BYTES;
use crate::types::TopicIdPartition;
use crate::types::crc::crc32c;
use crate::*;

fn options(path: &Path, random: &mut Random) -> StoreOptions {
    StoreOptions {
        record_file_bytes: [64, 256, 1024][random.below(3) as usize] * 1024,
        flush_bytes: [16, 128, 1 << 20][random.below(3) as usize] * 1024,
        flush_interval: Duration::from_millis([1, 20, 60_000][random.below(3) as usize]),
        sync_step_bytes: [1, 64 * 1024, 1 << 20][random.below(3) as usize],
        dead_file_wait: Duration::from_millis([0, 1000][random.below(2) as usize]),
        cache_bytes: [4096, 1 << 20][random.below(2) as usize],
        index_cache_bytes: 64 * 1024,
        free_space_floor_bytes: Some(0),
        ballast_bytes: Some(0),
        // Half of the stores move runs as soon as there is any waste.
        spare_waste_bytes: [None, Some(0)][random.below(2) as usize],
        large_group_bytes: [1, 8192, 1 << 20][random.below(3) as usize],
        joined_run_bytes: [0, 4096, 1 << 20][random.below(3) as usize],
        move_round_bytes: [5_000, 50_000, 1 << 20][random.below(3) as usize],
        // The smallest spool is full after one group that does not follow the others.
        spool_bytes: [0, 8 << 20, 24 << 20][random.below(3) as usize],
        spool_from_bytes_per_s: 0,
        scan_chunk_bytes: [1, 4][random.below(2) as usize] * BLOCK_BYTES,
        scan_bytes: [0, 256 * 1024, 8 << 20][random.below(3) as usize],
        fast_read_bytes_per_s: 0,
        read_threads: 1,
        ..StoreOptions::new(path)
    }
}

/// The history of one machine. Its store is written, crashes and starts again, many times.
struct Life {
    seed: u64,
    random: Random,
    disk: SimDisk,
    folder: tempfile::TempDir,
    runtime: tokio::runtime::Runtime,
    /// The store's content at the start of a round.
    model: Model,
    /// The highest id that was used in this round, or that survived an earlier one.
    ids_ever: u64,
    ids_kept: u64,
}

/// The writes of one round.
#[derive(Default)]
struct Round {
    writes: Vec<Write>,
    /// Writes up to this number were acknowledged as synced. `written`: the same for writes that were only passed to the operating system.
    synced: usize,
    written: usize,
}

enum Ending {
    Power,
    /// A kill. The system keeps what it has.
    Process,
    CleanStop,
}

impl Life {
    fn new(seed: u64) -> Self {
        // The index uses the real file system: in memory if `/dev/shm` exists.
        let shm = Path::new("/dev/shm");
        let folder = if shm.is_dir() { tempfile::tempdir_in(shm) } else { tempfile::tempdir() };
        Life {
            seed,
            random: Random::new(seed),
            disk: SimDisk::default(),
            folder: folder.expect("a folder"),
            runtime: tokio::runtime::Builder::new_current_thread().build().expect("a runtime"),
            model: Model::new(),
            ids_ever: 0,
            ids_kept: 0,
        }
    }

    fn open(&mut self) -> Result<DiskStore, crate::disk::OpenError> {
        let options = options(&self.folder.path().join("log"), &mut self.random);
        let disk = self.disk.clone();
        DiskStore::open_with(options, || Ok(Arc::new(disk))).inspect(DiskStore::allow_newest_format)
    }

    /// Takes away the index, or changes a byte in it. The store must make it again from its copy.
    fn lose_index(&mut self) {
        let index = self.folder.path().join("log/index");
        let tables = std::fs::read_dir(&index).expect("an index").flatten().map(|entry| entry.path());
        let mut tables: Vec<_> = tables.filter(|path| path.extension().is_some_and(|kind| kind == "sst")).collect();
        tables.sort();
        if tables.is_empty() || self.random.once_in(2) {
            std::fs::remove_dir_all(&index).expect("remove");
            return;
        }
        let table = &tables[self.random.below(tables.len() as u64) as usize];
        let mut bytes = std::fs::read(table).expect("a table");
        let at = self.random.below(bytes.len() as u64) as usize;
        bytes[at] ^= 1 << self.random.below(8);
        std::fs::write(table, bytes).expect("write");
    }

    fn rows(&mut self, step: usize) -> Vec<StateRow> {
        (0..self.random.below(3))
            .map(|_| StateRow {
                kind: if self.random.once_in(3) { StateKind::LeaderEpoch } else { StateKind::Producer },
                key: Bytes::from(format!("key{}", self.random.below(4))),
                value: (!self.random.once_in(4)).then(|| Bytes::from(format!("{}-{step}", self.seed))),
            })
            .collect()
    }

    /// A random write that is valid after all earlier ones. `model` is the store after them.
    fn next_write(&mut self, store: &DiskStore, model: &Model, step: usize) -> Write {
        let ids: Vec<LocalId> = model.keys().copied().collect();
        if ids.len() < 2 || (ids.len() < 5 && self.random.once_in(8)) {
            let local_id = store.allocate().expect("an id");
            assert!(local_id.0 > self.ids_ever, "seed {}: {local_id:?} came again", self.seed);
            self.ids_ever = local_id.0;
            let id = TopicIdPartition { topic_id: Uuid::from_u128(1), partition: step as i32 };
            return Write::Create { local_id, id };
        }
        let local_id = ids[self.random.below(ids.len() as u64) as usize];
        let partition = &model[&local_id];
        let state = self.rows(step);
        // A truncation must end at a batch. A log start offset can be anywhere.
        match self.random.below(24) {
            0 => {
                let bases = partition.batches.iter().map(|(base, _, _)| *base);
                let bases: Vec<i64> = bases.filter(|base| *base >= partition.start).collect();
                let end_offset = match bases.len() {
                    0 => partition.end,
                    count => bases[self.random.below(count as u64) as usize],
                };
                Write::Truncate { local_id, end_offset, state }
            }
            1 => {
                let within = (partition.end - partition.start + 1) as u64;
                let log_start_offset = partition.start + self.random.below(within) as i64;
                Write::SetLogStart { local_id, log_start_offset, state }
            }
            2 => Write::State { local_id, state },
            3 if self.random.once_in(3) => Write::Delete { local_id },
            4 => Write::Barrier,
            _ => {
                let longest = [200, 3000, 30_000][self.random.below(3) as usize];
                let length = self.random.below(longest) as usize;
                let (base_offset, last_offset) = (partition.end, partition.end + self.random.below(5) as i64);
                let batches = batch(local_id, base_offset, last_offset, length, &mut self.random);
                let leader_epoch = self.random.below(2) as i32;
                Write::Append(Append {
                    local_id,
                    base_offset,
                    last_offset,
                    leader_epoch,
                    max_timestamp_ms: step as i64,
                    batches,
                    state,
                    may_leave_gap: false,
                    may_use_reserve: false,
                    checked_end: None,
                })
            }
        }
    }

    /// Writes until the disk fails or until there are `most` writes.
    fn work(&mut self, store: &DiskStore, most: usize) -> Round {
        let mut round = Round::default();
        let mut model = self.model.clone();
        let acknowledged = Arc::new(Mutex::new((0, 0)));
        for step in 0..most {
            let write = self.next_write(store, &model, step);
            let synced = self.random.once_in(3);
            let durability = if synced { Durability::Synced } else { Durability::Written };
            let number = step + 1;
            let acknowledged = acknowledged.clone();
            let (sender, receiver) = std::sync::mpsc::channel();
            let done: Done = Box::new(move |result| {
                if result.is_ok() {
                    let mut acknowledged = acknowledged.lock();
                    acknowledged.0 = number;
                    if synced {
                        acknowledged.1 = number;
                    }
                }
                let _ = sender.send(());
            });
            let wakes_later = self.random.once_in(2);
            let accepted = match wakes_later {
                true => store.queue(write.clone(), durability, done),
                false => store.submit(write.clone(), durability, done),
            };
            if accepted.is_err() {
                break;
            }
            if wakes_later {
                store.write_queued();
            }
            apply(&mut model, &write);
            round.writes.push(write);
            if self.random.once_in(3) {
                receiver.recv().expect("done is called");
            }
        }
        // Waits for the writes in flight, whether they succeed or fail.
        let (sender, receiver) = std::sync::mpsc::channel();
        let done: Done = Box::new(move |_| {
            let _ = sender.send(());
        });
        if store.submit(Write::Barrier, Durability::Written, done).is_ok() {
            receiver.recv().expect("done is called");
        }
        (round.written, round.synced) = *acknowledged.lock();
        round
    }

    fn faults(&mut self) -> Faults {
        let mut faults = Faults::default();
        match self.random.below(6) {
            0 | 1 => faults.crash_after_calls = Some(self.random.below(80)),
            2 => faults.fail_sync = Some(self.random.below(20)),
            3 => faults.fail_write = Some(self.random.below(40)),
            _ => {}
        }
        faults.sync_takes = Duration::from_millis(self.random.below(10).saturating_sub(5));
        faults
    }

    fn round(&mut self, store: DiskStore) -> DiskStore {
        let faults = self.faults();
        self.disk.set_faults(faults.clone());
        let most = 1 + self.random.below(60) as usize;
        let round = self.work(&store, most);
        let healthy = store.health() == Health::Writable;
        let ending = match self.random.below(3) {
            0 if healthy && faults.crash_after_calls.is_none() => Ending::CleanStop,
            1 => Ending::Process,
            _ => Ending::Power,
        };
        let promised = match ending {
            Ending::Power => {
                self.disk.power_off();
                drop(store);
                self.disk.power_on(&mut self.random);
                round.synced
            }
            Ending::Process => {
                drop(store);
                self.disk.restart_process();
                // A failed sync loses writes that were not synced. The store may not have noticed it yet.
                if faults.fail_sync.is_none() { round.written } else { round.synced }
            }
            Ending::CleanStop => {
                let closed = self.runtime.block_on(store.close());
                drop(store);
                match closed {
                    Ok(()) => {
                        // After a clean stop, a power failure loses nothing.
                        self.disk.power_on(&mut self.random);
                        round.writes.len()
                    }
                    Err(_) => {
                        self.disk.power_on(&mut self.random);
                        round.synced
                    }
                }
            }
        };
        self.come_back(round, promised, matches!(ending, Ending::CleanStop))
    }

    /// Opens the store, sometimes after more crashes and failed syncs. Its content must match the first writes of the round, and at least those that were
    /// acknowledged.
    fn come_back(&mut self, round: Round, mut promised: usize, clean: bool) -> DiskStore {
        while self.random.once_in(3) {
            if !clean {
                promised = promised.min(round.synced);
            }
            let fault = Some(self.random.below(12));
            self.disk.set_faults(match self.random.once_in(3) {
                true => Faults { fail_sync: fault, ..Faults::default() },
                false => Faults { crash_after_calls: fault, ..Faults::default() },
            });
            let opened = self.open();
            if self.random.once_in(2) {
                self.disk.power_off();
            }
            drop(opened);
            self.disk.power_on(&mut self.random);
        }
        if self.random.once_in(3) {
            self.lose_index();
        }
        let mut store = self.open().unwrap_or_else(|error| panic!("seed {}: {error}", self.seed));
        assert_eq!(store.health(), Health::Writable, "seed {}", self.seed);
        let mut found = observe(&store, &self.runtime).unwrap_or_else(|error| panic!("seed {}: {error}", self.seed));
        if self.random.once_in(3) {
            // Everything that readers can see must be durable. A power failure shows whether it is.
            self.disk.power_off();
            drop(store);
            self.disk.power_on(&mut self.random);
            store = self.open().unwrap_or_else(|error| panic!("seed {}: {error}", self.seed));
            let again = observe(&store, &self.runtime).unwrap_or_else(|error| panic!("seed {}: {error}", self.seed));
            assert_eq!(again, found, "seed {}: records disappeared after readers could see them", self.seed);
            found = again;
        }
        let mut model = std::mem::take(&mut self.model);
        // Several numbers of writes can lead to the same content. Take the smallest: then a later partition that was created and deleted again does not count,
        // and its id may be used again.
        let mut kept = (promised == 0 && model == found).then_some(0);
        for (number, write) in round.writes.iter().enumerate() {
            apply(&mut model, write);
            if number + 1 >= promised && model == found {
                kept.get_or_insert(number + 1);
            }
        }
        assert!(
            kept.is_some(),
            "seed {}: {} writes, {promised} acknowledged. The store's content matches no number of writes. It is:\n{}\nafter all writes it would be:\n{}",
            self.seed,
            round.writes.len(),
            told(&found),
            told(&model),
        );
        let kept = kept.unwrap_or(0);
        let created = round.writes.iter().take(kept).filter_map(|write| match write {
            Write::Create { local_id, .. } => Some(local_id.0),
            _ => None,
        });
        self.ids_kept = created.fold(self.ids_kept, u64::max);
        self.ids_ever = self.ids_kept;
        self.model = found;
        store
    }
}

/// Returns how many direct writes overtook another one.
fn live(seed: u64, rounds: usize) -> u64 {
    println!("STORE_SEED={seed}");
    let mut life = Life::new(seed);
    let mut store = life.open().expect("a new store");
    for _ in 0..rounds {
        store = life.round(store);
    }
    life.disk.overtakes()
}

fn seeds(default: u64) -> Vec<u64> {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse().ok());
    match number("STORE_SEED") {
        Some(seed) => vec![seed],
        None => (1..=number("STORE_SEEDS").unwrap_or(default)).collect(),
    }
}

#[test]
fn crashes_lose_no_acknowledged_write() {
    let seeds = seeds(40);
    let overtakes: u64 = seeds.iter().map(|seed| live(*seed, 6)).sum();
    assert!(overtakes > 0 || seeds.len() < 10, "no write ended before an earlier one");
}

/// A store with known content in one file. Its last stop is not clean.
struct Written {
    life: Life,
    store: Option<DiskStore>,
}

impl Written {
    fn new(seed: u64) -> Self {
        let mut life = Life::new(seed);
        let store = life.open_quiet();
        Written { life, store: Some(store) }
    }

    /// The partition's last append is alone in a second file.
    fn with_two_files(seed: u64) -> (Self, LocalId) {
        let mut written = Written::new(seed);
        let id = written.create();
        written.append(id, 100);
        let first = written.newest_file();
        while written.newest_file() == first {
            written.append(id, 100_000);
        }
        (written, id)
    }

    fn store(&self) -> &DiskStore {
        self.store.as_ref().expect("an open store")
    }

    /// Submits a write and waits for it.
    fn write(&mut self, write: Write) {
        let (sender, receiver) = std::sync::mpsc::channel();
        let done: Done = Box::new(move |result| sender.send(result).expect("the test waits"));
        self.store().submit(write.clone(), Durability::Synced, done).expect("submit");
        receiver.recv().expect("done is called").expect("written");
        apply(&mut self.life.model, &write);
    }

    fn create(&mut self) -> LocalId {
        let local_id = self.store().allocate().expect("an id");
        self.write(Write::Create { local_id, id: TopicIdPartition { topic_id: Uuid::from_u128(1), partition: 0 } });
        local_id
    }

    fn append(&mut self, local_id: LocalId, length: usize) {
        let base = self.life.model[&local_id].end;
        let batches = batch(local_id, base, base, length, &mut self.life.random);
        self.append_bytes(local_id, batches);
    }

    fn append_bytes(&mut self, local_id: LocalId, batches: Bytes) {
        let base = self.life.model[&local_id].end;
        self.write(Write::Append(Append {
            local_id,
            base_offset: base,
            last_offset: base,
            leader_epoch: 0,
            max_timestamp_ms: 0,
            batches,
            state: vec![],
            may_leave_gap: false,
            may_use_reserve: false,
            checked_end: None,
        }));
    }

    fn crash(&mut self) {
        self.life.disk.power_off();
        self.store.take();
        self.life.disk.restart_process();
    }

    fn reopen(&mut self) {
        self.store = Some(self.life.open_quiet());
    }

    fn read(&self, local_id: LocalId, from_offset: i64) -> Result<Vec<Run>, StoreError> {
        self.life.runtime.block_on(self.store().read(request(local_id, from_offset, 1)))
    }

    fn runs(&self, local_id: LocalId) -> Vec<Run> {
        self.life.runtime.block_on(self.store().read(request(local_id, 0, usize::MAX))).expect("read")
    }

    fn newest_file(&self) -> String {
        let id = |name: &String| name.trim_end_matches(".rec").parse::<u64>().expect("a number");
        let written = self.life.disk.names().into_iter().filter(|name| {
            let content = self.life.disk.content(name);
            content.iter().skip(BLOCK_BYTES).any(|byte| *byte != 0)
        });
        written.max_by_key(id).expect("a record file")
    }
}

impl Life {
    /// Opens the store with one large file. The index is only flushed at a clean stop.
    fn open_quiet(&mut self) -> DiskStore {
        let mut options = options(&self.folder.path().join("log"), &mut self.random);
        options.record_file_bytes = 1024 * 1024;
        options.flush_bytes = u64::MAX;
        options.flush_interval = Duration::from_secs(3600);
        let disk = self.disk.clone();
        DiskStore::open_with(options, || Ok(Arc::new(disk))).expect("open")
    }
}

#[test]
fn missing_files_are_reported_and_foreign_ones_ignored() {
    let mut written = Written::new(6);
    let id = written.create();
    for _ in 0..40 {
        written.append(id, 100_000);
    }
    written.life.runtime.block_on(written.store().close()).expect("close");
    written.crash();
    let mut names = written.life.disk.names();
    names.sort_by_key(|name| name.trim_end_matches(".rec").parse::<u64>().expect("a number"));
    assert!(names.len() > 3, "{names:?}");

    // Foreign files: empty, only zeros, or with another name.
    for (name, content) in [("900.rec", vec![]), ("901.rec", vec![0; 3 * BLOCK_BYTES]), ("notes.txt", vec![1])] {
        written.life.disk.put(name, &content);
    }
    written.reopen();
    assert_eq!(written.store().health(), Health::Writable);
    assert_eq!(observe(written.store(), &written.life.runtime).expect("all there"), written.life.model);
    assert!(written.life.disk.names().contains(&"notes.txt".to_owned()));
    written.life.runtime.block_on(written.store().close()).expect("close");
    written.crash();

    // Without a middle file, its reads fail with the file's name. All other reads work.
    let middle = names[1].clone();
    let content = written.life.disk.content(&middle);
    written.life.disk.take_away(&middle);
    written.reopen();
    let failing = (0..40).filter(|offset| match written.read(id, *offset) {
        Ok(runs) => {
            assert_eq!(runs[0].info.base_offset, *offset);
            false
        }
        Err(StoreError::BrokenRun { file, .. }) => {
            assert_eq!(file, middle);
            true
        }
        Err(error) => panic!("{error}"),
    });
    assert!((5..20).contains(&failing.count()));
    written.crash();
    written.life.disk.put(&middle, &content);

    // Without the newest file, the store does not start, and says which file is missing.
    written.life.disk.take_away(&written.newest_file());
    let options = options(&written.life.folder.path().join("log"), &mut written.life.random);
    let disk = written.life.disk.clone();
    let error = DiskStore::open_with(options, || Ok(Arc::new(disk))).err().expect("refused").to_string();
    assert!(error.contains(".rec") && error.contains("missing"), "{error}");
}

/// The first group of a file is incomplete, so nothing in it counts. But the index has its position in this file, so the file must stay until the next flush.
#[test]
fn the_file_of_the_indexs_position_stays_even_without_live_runs() {
    let (mut written, id) = Written::with_two_files(8);
    let torn = written.newest_file();
    written.crash();
    let mut content = written.life.disk.content(&torn);
    content[2 * BLOCK_BYTES] ^= 1;
    written.life.disk.put(&torn, &content);
    written.reopen();
    let row = written.store().partitions().expect("partitions").pop().expect("a partition");
    let last = written.life.model.get_mut(&id).expect("the partition");
    assert_eq!(row.log_end_offset, last.end - 1, "the incomplete group is cut");
    last.end -= 1;
    last.batches.pop();
    written.life.runtime.block_on(written.store().close()).expect("close");
    written.crash();
    written.reopen();
    written.append(id, 100);
    for _ in 0..3 {
        written.crash();
        written.reopen();
        assert_eq!(observe(written.store(), &written.life.runtime).expect("all there"), written.life.model);
    }
    written.life.runtime.block_on(written.store().close()).expect("close");
    assert!(!written.life.disk.names().contains(&torn), "it is deleted after the log has continued in another file");
}

/// If a file cannot be synced at a start, the log may still continue in it.
#[test]
fn a_failed_sync_at_a_start_cuts_nothing() {
    let (mut written, _) = Written::with_two_files(9);
    for fail_sync in 0..6 {
        written.crash();
        written.life.disk.set_faults(Faults { fail_sync: Some(fail_sync), ..Faults::default() });
        let options = options(&written.life.folder.path().join("log"), &mut written.life.random);
        let disk = written.life.disk.clone();
        let opened = DiskStore::open_with(options, || Ok(Arc::new(disk)));
        assert!(fail_sync > 1 || opened.is_err(), "both files are synced before they are read");
        drop(opened);
        written.crash();
        written.reopen();
        assert_eq!(observe(written.store(), &written.life.runtime).expect("all there"), written.life.model);
    }
}

/// A crash may happen at any step. Then the runs have either their old content or the new one.
#[test]
fn a_replacement_is_atomic() {
    let (mut before, mut after) = (0, 0);
    for step in 0..24 {
        let mut written = Written::new(100 + step);
        let id = written.create();
        (0..6).for_each(|_| written.append(id, 3000));
        written.life.runtime.block_on(written.store().close()).expect("close");
        written.store.take();
        written.reopen();
        let old = written.life.model[&id].batches.clone();
        let runs = written.runs(id);
        let replaced: Vec<RunInfo> = runs.iter().map(|run| run.info).filter(|info| info.base_offset > 0).collect();
        let new = batch(id, 3, 4, 100, &mut written.life.random);
        let mut expected = vec![old[0], (3, 4, crc32c(&new))];
        if let Some(joined) = runs.first().filter(|run| run.info.last_offset > 0) {
            panic!("runs were joined: {:?}", joined.info);
        }
        let runs = vec![NewRun { base_offset: 3, last_offset: 4, max_timestamp_ms: 0, batches: new }];
        written.life.disk.set_faults(Faults { crash_after_calls: Some(step / 2), ..Faults::default() });
        let replacement = Replacement { local_id: id, replaced, runs, state: vec![] };
        let _ = written.life.runtime.block_on(written.store().replace(replacement));
        // An odd step flushes the index, if the disk still works.
        if step % 2 == 1 {
            let _ = written.life.runtime.block_on(written.store().close());
        }
        written.life.disk.power_off();
        written.store.take();
        written.life.disk.power_on(&mut written.life.random);
        written.reopen();
        let found: Vec<_> = written.runs(id).iter().flat_map(|run| batches_of(id, run, 0)).collect();
        match found == old {
            true => before += 1,
            false => {
                expected.truncate(found.len().max(2));
                assert_eq!(found, expected, "step {step}");
                after += 1;
            }
        }
        written.append(id, 100);
    }
    assert!(before > 3 && after > 3, "{before} crashes before it took effect, {after} after");
}

#[test]
fn after_a_panic_of_the_writer_all_writes_fail() {
    let mut written = Written::new(10);
    let id = written.create();
    written.append(id, 100);
    written.life.disk.set_faults(Faults { panic_in_write: Some(0), ..Faults::default() });
    let (sender, receiver) = std::sync::mpsc::channel();
    let write = Write::State { local_id: id, state: written.life.rows(1) };
    let done: Done = Box::new(move |result| sender.send(result).expect("the test waits"));
    written.store().submit(write.clone(), Durability::Synced, done).expect("submit");
    let error = receiver.recv().expect("done is called").expect_err("it is not written");
    assert!(matches!(&error, StoreError::ReadOnly { reason } if reason.contains("panicked")), "{error}");
    // The queue refuses writes a moment after the waiting ones have failed.
    let refused = (0..60_000).find_map(|_| {
        std::thread::sleep(Duration::from_millis(1));
        written.store().submit(write.clone(), Durability::Written, Box::new(|_| {})).err()
    });
    let refused = refused.expect("a store without its writer must refuse writes");
    assert!(matches!(&refused, StoreError::ReadOnly { reason } if reason.contains("panicked")), "{refused}");
    assert_eq!(written.life.runtime.block_on(written.store().close()), Err(StoreError::Closed));
    written.crash();
    written.reopen();
    assert_eq!(observe(written.store(), &written.life.runtime).expect("all there"), written.life.model);
}

#[test]
fn low_space_refuses_records_before_anything_fails() {
    let mut life = Life::new(7);
    let mut low = options(&life.folder.path().join("log"), &mut life.random);
    low.free_space_floor_bytes = Some(1000);
    let disk = life.disk.clone();
    let store = DiskStore::open_with(low, || Ok(Arc::new(disk))).expect("open");
    let mut written = Written { life, store: Some(store) };
    let id = written.create();
    written.append(id, 100);
    written.life.disk.set_usable_bytes(999);
    let append = |written: &mut Written| {
        let base_offset = written.life.model[&id].end;
        let batches = batch(id, base_offset, base_offset, 100_000, &mut written.life.random);
        let append = Append {
            local_id: id,
            base_offset,
            last_offset: base_offset,
            leader_epoch: 0,
            max_timestamp_ms: 0,
            batches,
            state: vec![],
            may_leave_gap: false,
            may_use_reserve: false,
            checked_end: None,
        };
        written.store().submit(Write::Append(append.clone()), Durability::Synced, Box::new(|_| {})).inspect(|()| {
            apply(&mut written.life.model, &Write::Append(append));
        })
    };
    // The store notices this when it creates the next record file at the latest.
    let mut taken = 0;
    let refused = loop {
        match append(&mut written) {
            Ok(()) => taken += 1,
            Err(error) => break error,
        }
        std::thread::sleep(Duration::from_millis(5));
        assert!(taken < 200, "never refused");
    };
    assert!(matches!(refused, StoreError::LowSpace { free_bytes: ..=999, needed_bytes: 1000 }), "{refused}");
    crate::reclaim::space_tests::wait_until("no queued record counts any more", || match written.store().health() {
        Health::LowSpace { free_bytes: 999, needed_bytes: 1000 } => Ok(()),
        other => Err(format!("{other:?}")),
    });
    written.write(Write::SetLogStart { local_id: id, log_start_offset: 1, state: vec![] });
    assert!(!written.read(id, 1).expect("reads go on").is_empty());
    written.life.disk.set_usable_bytes(1_000_000);
    for _ in 0..200 {
        if written.store().health() == Health::Writable {
            break;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    append(&mut written).expect("there is space again");
}
