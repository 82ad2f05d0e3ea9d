//! The store with real files.

use super::super::conformance::{Subject, block_on, conformance_suite};
use super::*;
use crate::RecordStore;
use crate::folder::PROPERTIES;

const SCAN_BYTES: usize = 1024 * 1024;

/// Restarts alternate between a clean stop, after which there are no scans, and a drop. The index has packs.
struct OnDisk {
    folder: tempfile::TempDir,
    store: Option<Arc<DiskStore>>,
    restarts: usize,
}

fn small(path: &Path) -> StoreOptions {
    StoreOptions {
        record_file_bytes: 1024 * 1024,
        free_space_floor_bytes: Some(0),
        ballast_bytes: Some(0),
        cache_bytes: 100_000,
        scan_chunk_bytes: 16 * 1024,
        scan_bytes: SCAN_BYTES,
        // The tests expect the runs as they wrote them.
        joined_run_bytes: 0,
        ..StoreOptions::new(path)
    }
}

impl OnDisk {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let store = DiskStore::open(small(folder.path())).expect("open");
        store.shared.index.allow_packs();
        OnDisk { folder, store: Some(Arc::new(store)), restarts: 0 }
    }
}

impl Subject for OnDisk {
    fn store(&self) -> Arc<dyn RecordStore> {
        self.store.clone().expect("a store")
    }

    fn restart(&mut self) {
        self.restarts += 1;
        let store = self.store.take().expect("a store");
        let clean = self.restarts % 2 == 1;
        if clean {
            block_on(store.close()).expect("close");
        }
        assert_eq!(Arc::strong_count(&store), 1, "a test still holds the store");
        drop(store);
        let scan_bytes = if clean { 0 } else { SCAN_BYTES };
        let store = DiskStore::open(StoreOptions { scan_bytes, ..small(self.folder.path()) }).expect("open");
        store.shared.index.allow_packs();
        self.store = Some(Arc::new(store));
    }
}

conformance_suite!(OnDisk::new());

#[test]
fn a_timestamp_is_found_without_reading_all_runs() {
    use super::super::conformance::{append_of, create, write_all};
    const RUNS: i64 = 100_000;
    let subject = OnDisk::new();
    let store = subject.store();
    let id = create(&*store, 0);
    for from in (0..RUNS).step_by(5000) {
        // Runs of different leader epochs are not joined.
        let append = |n: i64| super::super::Append { leader_epoch: (n % 2) as i32, ..append_of(id, n, 1, 10) };
        write_all(&*store, (from..from + 5000).map(|n| Write::Append(append(n))).collect()).expect("append");
    }
    let began = Instant::now();
    assert_eq!(block_on(store.list_runs(id, 0, usize::MAX)).expect("runs").len(), RUNS as usize);
    let all_rows_took = began.elapsed();
    let began = Instant::now();
    for n in (0..RUNS).step_by(500) {
        let found = block_on(store.find_timestamp(id, 1000 + n, 0)).expect("find").expect("a run");
        assert_eq!((found.base_offset, found.last_offset), (n, n));
    }
    assert_eq!(block_on(store.max_timestamp(id)).expect("max").map(|run| run.base_offset), Some(RUNS - 1));
    let took = began.elapsed();
    println!("201 searches among {RUNS} runs: {took:?}");
    // Searches that read row by row would take a hundred times as long as one pass.
    assert!(took < 30 * all_rows_took, "201 searches took {took:?}, and all rows {all_rows_took:?}");
}

#[test]
fn a_panic_after_one_write_does_not_fail_the_next_one() {
    use super::super::conformance::{append_of, create, write_all};
    let subject = OnDisk::new();
    let store = subject.store();
    let id = create(&*store, 0);
    let panics: Done = Box::new(|_| panic!("on purpose"));
    store.submit(Write::Append(append_of(id, 0, 1, 10)), Durability::Written, panics).expect("submitted");
    write_all(&*store, vec![Write::Append(append_of(id, 1, 1, 10))]).expect("written");
    assert_eq!(store.health(), Health::Writable);
}

/// Wants every run.
struct All;

impl Select for All {
    fn cut(&mut self, _: &RunInfo, batches: &[u8]) -> Result<super::super::Cut, String> {
        Ok(super::super::Cut { range: Some(0..batches.len()), full: false })
    }
}

/// Partitions share the files: most have large parts and one has small ones. Readers need full files and the file that is being written.
#[test]
fn interleaved_partitions_are_read_back_while_more_is_written() {
    use super::super::conformance::{append_of, content, create, write_all};
    let mut subject = OnDisk::new();
    let store = subject.store();
    let ids: Vec<LocalId> = (0..7).map(|partition| create(&*store, partition)).collect();
    let mut random = crate::sim::Random::new(9);
    let mut lengths = vec![Vec::new(); ids.len()];
    let check = |store: &dyn RecordStore, lengths: &[Vec<usize>], which: usize, from: usize, max_bytes: usize| {
        let (local_id, from_offset) = (ids[which], from as i64);
        let request = ReadRequest { local_id, from_offset, end_offset: i64::MAX, max_bytes, most_bytes: usize::MAX };
        let runs = block_on(store.read(request)).expect("read");
        let mut next = runs.first().map_or(from_offset, |run| run.info.base_offset);
        assert!(next <= from_offset && (from == lengths[which].len() || !runs.is_empty()));
        let parts = block_on(store.read_parts(request, Box::new(All))).expect("read");
        let parts: Vec<Bytes> = parts.into_iter().map(|part| part.into_memory().expect("a part")).collect();
        let whole: Vec<Bytes> = runs.iter().flat_map(|run| run.pieces.iter().cloned()).collect();
        // A scan may end earlier.
        let is_beginning = whole.concat().starts_with(&parts.concat()) && parts.is_empty() == whole.is_empty();
        assert!(is_beginning, "parts of partition {which} at {from}");
        for run in runs {
            let offsets = run.info.base_offset..=run.info.last_offset;
            assert_eq!(*offsets.start(), next);
            next = offsets.end() + 1;
            let wanted: Vec<u8> =
                offsets.flat_map(|offset| content(local_id, offset, lengths[which][offset as usize])).collect();
            assert!(run.pieces.concat() == wanted, "partition {which} at {from}");
        }
        next as usize
    };
    for round in 0..60 {
        let appends = (0..8).map(|_| {
            let which = random.below(ids.len() as u64) as usize;
            let length = 1 + random.below(if which == 0 { 200 } else { 60_000 }) as usize;
            lengths[which].push(length);
            // Runs of different leader epochs are not joined.
            let append = append_of(ids[which], lengths[which].len() as i64 - 1, 1, length);
            Write::Append(super::super::Append { leader_epoch: round % 2, ..append })
        });
        write_all(&*store, appends.collect()).expect("append");
        let which = random.below(ids.len() as u64) as usize;
        let from = random.below(lengths[which].len() as u64 + 1) as usize;
        check(&*store, &lengths, which, from, 1 << random.below(21));
    }
    drop(store);
    subject.restart();
    let store = subject.store();
    for max_bytes in [1, 100_000, 1 << 20] {
        for which in 0..ids.len() {
            let mut at = 0;
            while at < lengths[which].len() {
                at = check(&*store, &lengths, which, at, max_bytes);
            }
        }
    }
}

#[test]
fn retention_frees_the_disk_even_without_new_writes() {
    use super::super::conformance::{append_of, create, write, write_all};
    use std::os::unix::fs::MetadataExt;
    const MIB: u64 = 1024 * 1024;
    let folder = tempfile::tempdir().expect("a folder");
    let store = DiskStore::open(StoreOptions { free_space_floor_bytes: Some(0), ..StoreOptions::new(folder.path()) })
        .expect("open");
    let ids: Vec<LocalId> = (0..4).map(|partition| create(&store, partition)).collect();
    for offset in 0..2000 {
        let appends = ids.iter().map(|id| Write::Append(append_of(*id, offset, 1, 25_000))).collect();
        write_all(&store, appends).expect("append");
    }
    for local_id in &ids {
        let start = Write::SetLogStart { local_id: *local_id, log_start_offset: 1800, state: Vec::new() };
        write(&store, start).expect("start");
    }
    let on_disk = || -> u64 {
        let files = std::fs::read_dir(folder.path().join("records")).expect("records");
        files.flatten().filter_map(|file| file.metadata().ok()).map(|file| file.blocks() * 512).sum()
    };
    // 20 MB are alive. Three more files may exist: a partly dead one, the one being written, and the next one.
    let allowed = 20_000_000 + 3 * 16 * MIB + MIB;
    let deadline = Instant::now() + Duration::from_secs(30);
    while on_disk() > allowed {
        assert!(Instant::now() < deadline, "{} bytes are on the disk", on_disk());
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_second_store_on_the_folder_is_refused() {
    let subject = OnDisk::new();
    let error = DiskStore::open(small(subject.folder.path())).err().expect("refused").to_string();
    assert!(error.contains("in use by another process") && error.contains("log.dirs"), "{error}");
}

#[test]
fn a_newer_format_is_refused() {
    let mut subject = OnDisk::new();
    subject.store.take();
    let path = subject.folder.path().join(PROPERTIES);
    let text = std::fs::read_to_string(&path).expect("properties");
    std::fs::write(&path, text.replace("version=1", "version=4")).expect("write");
    let error = DiskStore::open(small(subject.folder.path())).err().expect("refused").to_string();
    assert!(error.contains("format 4") && error.contains("newer version"), "{error}");
}
