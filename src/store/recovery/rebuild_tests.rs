//! A store that has lost a part of its folder, and backups of a store in use.

use crate::recovery::backup;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use crate::conformance::{append_of, block_on, content, create, read, row, write, write_all};
use crate::disk::{DiskStore, StoreOptions};
use crate::folder::take_clean_stop;
use crate::index::values::FileValue;
use crate::index::{Batch, Index};
use crate::io::BLOCK_BYTES;
use crate::*;

pub(super) fn options(path: &Path) -> StoreOptions {
    StoreOptions {
        record_file_bytes: 256 * 1024,
        flush_bytes: 100_000,
        flush_interval: Duration::from_millis(20),
        dead_file_wait: Duration::ZERO,
        spare_waste_bytes: Some(0),
        free_space_floor_bytes: Some(0),
        ballast_bytes: Some(0),
        ..StoreOptions::new(path)
    }
}

fn open(path: &Path) -> DiskStore {
    DiskStore::open(options(path)).expect("open")
}

/// All records and rows, read from disk.
pub(super) type Content = BTreeMap<LocalId, (PartitionRow, Vec<u8>, Vec<(Bytes, Bytes)>)>;

pub(super) fn everything(store: &DiskStore) -> Content {
    let all = |local_id| ReadRequest {
        local_id,
        from_offset: 0,
        end_offset: i64::MAX,
        max_bytes: usize::MAX,
        most_bytes: usize::MAX,
    };
    let rows = store.partitions().expect("partitions").into_iter();
    rows.map(|row| {
        let runs = block_on(store.read(all(row.local_id))).expect("read");
        let bytes: Vec<Bytes> = runs.into_iter().flat_map(|run| run.pieces).collect();
        (row.local_id, (row.clone(), bytes.concat(), store.state(row.local_id, StateKind::Producer).expect("state")))
    })
    .collect()
}

/// A store whose first record files are gone, with the creation of its partitions. Some runs were moved, and one was replaced.
fn used(path: &Path) -> Content {
    let store = open(path);
    let (long, short) = (create(&store, 0), create(&store, 1));
    write(&store, Write::State { local_id: short, state: vec![row("early", Some("row"))] }).expect("state");
    for offset in 0..400 {
        let append =
            |id, length| Write::Append(Append { leader_epoch: offset as i32, ..append_of(id, offset, 1, length) });
        write_all(&store, vec![append(long, 5000), append(short, 50)]).expect("append");
    }
    let first = block_on(store.list_runs(short, 3, 1)).expect("runs");
    let replacement = Replacement { local_id: short, replaced: first, runs: Vec::new(), state: Vec::new() };
    assert!(block_on(store.replace(replacement)).expect("replace"));
    write(&store, Write::SetLogStart { local_id: long, log_start_offset: 350, state: Vec::new() }).expect("start");
    let until = Instant::now() + Duration::from_secs(20);
    while path.join("records/1.rec").exists() {
        assert!(Instant::now() < until, "the first record file stays");
        std::thread::sleep(Duration::from_millis(10));
    }
    let content = everything(&store);
    block_on(store.close()).expect("close");
    content
}

#[test]
fn a_lost_or_damaged_index_is_made_again() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path();
    let before = used(path);
    assert!(before.values().any(|(row, _, state)| row.id.partition == 1 && !state.is_empty()));
    let tables = || {
        let files = fs::read_dir(path.join("index")).expect("index").flatten().map(|entry| entry.path());
        let mut files: Vec<_> = files.filter(|path| path.extension().is_some_and(|kind| kind == "sst")).collect();
        files.sort();
        files
    };
    let flip = |part: usize| {
        let table =
            tables().into_iter().max_by_key(|path| fs::metadata(path).map_or(0, |data| data.len())).expect("a table");
        let mut bytes = fs::read(&table).expect("read");
        let at = bytes.len() * part / 10;
        bytes[at] ^= 0xFF;
        fs::write(table, bytes).expect("write");
    };
    let faults: Vec<Box<dyn Fn()>> = vec![
        Box::new(|| fs::remove_dir_all(path.join("index")).expect("remove")),
        Box::new(|| fs::remove_file(&tables()[0]).expect("remove")),
        Box::new(|| fs::remove_file(path.join("index/CURRENT")).expect("remove")),
        Box::new(|| flip(1)),
        Box::new(|| flip(5)),
        Box::new(|| fs::remove_file(path.join("store.properties")).expect("remove")),
    ];
    for (number, fault) in faults.iter().enumerate() {
        fault();
        let store = open(path);
        assert!(everything(&store) == before, "fault {number}");
        assert_eq!(store.health(), Health::Writable);
        if number % 2 == 0 {
            block_on(store.close()).expect("close");
        }
    }
}

fn with_one_run(path: &Path) -> LocalId {
    let store = open(path);
    let local_id = create(&store, 0);
    write(&store, Write::Append(append_of(local_id, 0, 1, 100))).expect("append");
    block_on(store.close()).expect("close");
    local_id
}

#[test]
fn a_store_without_its_records_and_index_is_not_a_new_one() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path();
    with_one_run(path);
    for name in ["records", "index"] {
        fs::remove_dir_all(path.join(name)).expect("remove");
    }
    fs::remove_file(path.join("end-mark")).expect("remove");

    let error = DiskStore::open(options(path)).err().expect("refused").to_string();
    assert!(error.contains("this folder is missing"), "{error}");

    DiskStore::open(StoreOptions { has_other_replicas: true, ..options(path) }).expect("open");
    assert!(path.join("lost-end").exists());
}

#[test]
fn nothing_is_served_from_the_record_file_of_another_store() {
    let [own, other] = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    let local_id = with_one_run(own.path());
    with_one_run(other.path());
    fs::copy(other.path().join("records/1.rec"), own.path().join("records/1.rec")).expect("copy");

    let error = DiskStore::open(options(own.path())).err().expect("refused").to_string();
    assert!(error.contains("another log directory"), "{error}");

    let store = DiskStore::open(StoreOptions { cut_damage: true, ..options(own.path()) }).expect("open");
    assert!(block_on(store.read_remains(local_id, 0)).expect("remains").is_empty());
}

pub(super) fn files_ending_in(folder: &Path, ending: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(folder).expect("a folder").flatten().map(|entry| entry.path());
    let paths = paths.filter(|path| path.to_string_lossy().ends_with(ending));
    paths.map(|path| (path.clone(), fs::read(path).expect("read"))).collect()
}

pub(super) fn put_back(folder: &Path, ending: &str, files: &BTreeMap<PathBuf, Vec<u8>>) {
    files_ending_in(folder, ending).keys().for_each(|path| fs::remove_file(path).expect("remove"));
    files.iter().for_each(|(path, bytes)| fs::write(path, bytes).expect("write"));
}

fn open_with_idle_mover(path: &Path) -> DiskStore {
    DiskStore::open(StoreOptions { spare_waste_bytes: Some(1 << 30), ..options(path) }).expect("open")
}

pub(super) fn append_and_move(store: &DiskStore, local_id: LocalId, offset: i64) {
    write(store, Write::Append(append_of(local_id, offset, 1, 100))).expect("append");

    let replaced = block_on(store.list_runs(local_id, offset, 1)).expect("runs");
    let batches = content(local_id, offset, 100);
    let runs = vec![NewRun { base_offset: offset, last_offset: offset, max_timestamp_ms: 0, batches }];
    assert!(block_on(store.replace(Replacement { local_id, replaced, runs, state: Vec::new() })).expect("replace"));
}

#[test]
fn a_missing_file_with_moved_runs_harms_no_other_partition() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path();
    let fill_partition = |partition| {
        let store = open_with_idle_mover(path);
        let local_id = create(&store, partition);
        append_and_move(&store, local_id, 0);
        block_on(store.close()).expect("close");
        local_id
    };

    fill_partition(0);
    let (moved, _) = files_ending_in(&path.join("records"), ".moved").pop_first().expect("a file");
    fs::remove_file(moved).expect("remove");
    let other = fill_partition(1);
    assert_eq!(read(&open_with_idle_mover(path), other, 0).len(), 1);
}

#[test]
fn a_start_keeps_the_moved_runs_that_only_the_copy_knows() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path();
    let store = open_with_idle_mover(path);
    let local_id = create(&store, 0);
    append_and_move(&store, local_id, 0);
    append_and_move(&store, local_id, 1);
    let before = everything(&store);
    block_on(store.close()).expect("close");
    drop(store);

    // A crash has kept the second move out of the index, but not out of its copy.
    let index = Index::open(&path.join("index"), 0).expect("the index");
    let (file_id, moved) = index.files().expect("files").pop().expect("a file with moved runs");
    let mut batch = Batch::default();
    batch.put_file(file_id, &FileValue { length_bytes: moved.length_bytes - BLOCK_BYTES as u64, ..moved });
    index.apply(batch).and_then(|()| index.flush(true)).expect("flush");
    drop(index);
    assert!(take_clean_stop(path).expect("the mark"));

    // The next start ends before its own copy counts. Then the index is lost.
    let copies = files_ending_in(&path.join("records"), ".index");
    drop(open_with_idle_mover(path));
    put_back(&path.join("records"), ".index", &copies);
    fs::remove_dir_all(path.join("index")).expect("remove");
    assert!(everything(&open_with_idle_mover(path)) == before);
}

#[test]
fn an_index_that_rocksdb_has_flushed_by_itself_is_made_again() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path();
    let store = open_with_idle_mover(path);
    append_and_move(&store, create(&store, 0), 0);
    let before = everything(&store);
    block_on(store.close()).expect("close");
    drop(store);

    // Rows point into a file that has no row yet.
    let index = Index::open(&path.join("index"), 0).expect("the index");
    let (file_id, _) = index.files().expect("files").pop().expect("a file with moved runs");
    let mut batch = Batch::default();
    batch.delete_file(file_id);
    index.apply(batch).expect("a change");
    index.flush_between_checkpoints();
    drop(index);
    assert!(take_clean_stop(path).expect("the mark"));

    for _ in 0..2 {
        assert!(everything(&open_with_idle_mover(path)) == before);
    }
}

#[test]
fn an_outdated_index_is_made_again_although_no_new_copy_can_be_written() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path();
    let store = open(path);
    create(&store, 9);
    block_on(store.close()).expect("close");
    drop(store);
    let outdated = files_ending_in(&path.join("index"), "");
    let before = used(path);

    put_back(&path.join("index"), "", &outdated);
    for number in 1..10 {
        std::os::unix::fs::symlink("/dev/full", path.join(format!("records/{number}.index.new"))).expect("a link");
    }
    assert!(everything(&open(path)) == before);
}

#[test]
fn without_a_copy_nothing_is_removed() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path();
    used(path);
    let files = || {
        let files = fs::read_dir(path.join("records")).expect("records").flatten();
        let files = files.map(|file| (file.file_name(), file.metadata().expect("metadata").len()));
        files.filter(|(name, _)| !name.to_string_lossy().contains(".index")).collect::<BTreeMap<_, _>>()
    };
    for entry in fs::read_dir(path.join("records")).expect("records").flatten() {
        if entry.file_name().to_string_lossy().contains(".index") {
            fs::remove_file(entry.path()).expect("remove");
        }
    }
    fs::remove_dir_all(path.join("index")).expect("remove");
    let before = files();
    for cut_damage in [false, false, true, true, false] {
        let error = DiskStore::open(StoreOptions { cut_damage, ..options(path) }).err().expect("refused").to_string();
        assert!(error.contains("index is lost") && error.contains("Nothing is removed"), "{error}");
        assert_eq!(files(), before);
    }
}

#[test]
fn a_backup_of_a_store_in_use_has_everything_from_before_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("log");
    // So that the index has its copy.
    drop(open(&path));
    let store = Arc::new(open(&path));
    let (kept, short_lived) = (create(&*store, 0), create(&*store, 1));
    let (written, stops) = (Arc::new(AtomicI64::new(0)), Arc::new(AtomicBool::new(false)));
    let writer = std::thread::spawn({
        let (store, written, stops) = (store.clone(), written.clone(), stops.clone());
        move || {
            for offset in 0.. {
                let append = |id, length| {
                    Write::Append(Append { leader_epoch: offset as i32, ..append_of(id, offset, 1, length) })
                };
                let log_start_offset = (offset - 20).max(0);
                let start = Write::SetLogStart { local_id: short_lived, log_start_offset, state: Vec::new() };
                write_all(&*store, vec![append(kept, 500), append(short_lived, 20_000), start]).expect("written");
                written.store(offset + 1, Ordering::Release);
                if stops.load(Ordering::Acquire) {
                    return;
                }
            }
        }
    });
    for number in 0..6 {
        std::thread::sleep(Duration::from_millis(150));
        let before = written.load(Ordering::Acquire);
        let to = folder.path().join(format!("backup{number}"));
        backup::back_up(&path, &to, &[], &[("last.run", "backup\n")]).expect("a backup");
        assert!(backup::back_up(&path, &to, &[], &[]).is_err(), "it does not replace an earlier one");
        let restored = open(&to);
        assert_eq!(restored.health(), Health::Writable);
        let everything = everything(&restored);
        let (row, bytes, _) = &everything[&kept];
        assert!(row.log_end_offset >= before, "{} of {before}", row.log_end_offset);
        let wanted: Vec<u8> = (0..row.log_end_offset).flat_map(|offset| content(kept, offset, 500)).collect();
        assert!(*bytes == wanted, "backup {number}");
        assert!(restored.check(|_, _| ()).expect("check").is_empty());
        // Both go on, although they share files.
        write(&restored, Write::Append(append_of(kept, row.log_end_offset, 1, 500))).expect("append");
    }
    stops.store(true, Ordering::Release);
    writer.join().expect("the writer");
    assert!(store.check(|_, _| ()).expect("check").is_empty());
}

#[test]
fn a_backup_needs_no_header_before_the_position_of_its_index() {
    for position in [10, BLOCK_BYTES + 10] {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("log");
        for partition in 0..2 {
            let store = open(&path);
            create(&store, partition);
            block_on(store.close()).expect("close");
        }

        let mut bytes = fs::read(path.join("records/1.rec")).expect("read");
        bytes[position] ^= 1;
        fs::write(path.join("records/1.rec"), bytes).expect("write");
        let to = folder.path().join("backup");
        backup::back_up(&path, &to, &[], &[]).expect("a backup");
        assert_eq!(open(&to).partitions().expect("partitions").len(), 2);
    }
}

#[test]
fn a_backup_needs_the_groups_behind_the_position_of_its_index() {
    let folder = tempfile::tempdir().expect("a folder");
    let [path, to] = ["log", "backup"].map(|name| folder.path().join(name));
    let local_id = with_one_run(&path);
    let older_copies = files_ending_in(&path.join("records"), ".index");
    let file = path.join("records/1.rec");
    let last_used = fs::read(&file).expect("read").iter().rposition(|byte| *byte != 0).expect("a group");

    let store = open(&path);
    for offset in 1..3 {
        write(&store, Write::Append(append_of(local_id, offset, 1, 100))).expect("append");
    }
    block_on(store.close()).expect("close");
    drop(store);
    put_back(&path.join("records"), ".index", &older_copies);

    let mut bytes = fs::read(&file).expect("read");
    bytes[(last_used + 1).next_multiple_of(BLOCK_BYTES) + 10] ^= 1;
    fs::write(file, bytes).expect("write");
    let error = backup::back_up(&path, &to, &[], &[]).expect_err("refused");
    assert!(error.to_string().contains("1.rec is damaged"), "{error}");
}

#[test]
fn a_backup_fails_if_the_newest_group_has_lost_its_first_block() {
    let folder = tempfile::tempdir().expect("a folder");
    let [path, to] = ["log", "backup"].map(|name| folder.path().join(name));
    let local_id = with_one_run(&path);
    let store = open(&path);
    write(&store, Write::Append(append_of(local_id, 1, 1, 2 * BLOCK_BYTES))).expect("append");
    block_on(store.close()).expect("close");
    drop(store);

    let file = path.join("records/1.rec");
    let mut bytes = fs::read(&file).expect("read");
    let header = bytes.windows(4).rposition(|magic| magic == b"oGRP").expect("a group");
    bytes[header..header + BLOCK_BYTES].fill(0);
    fs::write(file, bytes).expect("write");
    let error = backup::back_up(&path, &to, &[], &[]).expect_err("refused");
    assert!(error.to_string().contains("1.rec is damaged"), "{error}");
}

#[test]
fn an_unreadable_note_of_a_damaged_index_counts() {
    let folder = tempfile::tempdir().expect("a folder");
    assert_eq!(crate::folder::damaged_index(folder.path()), None);
    fs::create_dir(folder.path().join("index.damaged")).expect("a folder");
    assert!(crate::folder::damaged_index(folder.path()).is_some());
}

#[test]
fn no_file_of_a_backup_changes_when_the_store_syncs() {
    let folder = tempfile::tempdir().expect("a folder");
    let [path, to] = ["log", "backup"].map(|name| folder.path().join(name));
    block_on(open(&path).close()).expect("close");
    let lazy = StoreOptions { flush_bytes: u64::MAX, flush_interval: Duration::from_secs(3600), ..options(&path) };
    let store = DiskStore::open(lazy).expect("open");
    let local_id = create(&store, 0);
    for offset in 0..3 {
        let (sender, written) = std::sync::mpsc::channel();
        let append = Write::Append(append_of(local_id, offset, 1, 100_000));
        store.submit(append, Durability::Written, Box::new(move |result| drop(sender.send(result)))).expect("queued");
        written.recv().expect("an answer").expect("written");
    }

    backup::back_up(&path, &to, &[], &[]).expect("a backup");
    let saved = files_ending_in(&to.join("records"), ".rec");
    let content = everything(&store);
    block_on(store.close()).expect("close");
    assert!(saved.len() > 1 && files_ending_in(&to.join("records"), ".rec") == saved);
    assert!(everything(&open(&to)) == content);
}

/// Writes the same runs to another place, as the mender does.
fn rewrite(store: &DiskStore, local_id: LocalId) {
    for run in read(store, local_id, 0) {
        let RunInfo { base_offset, last_offset, max_timestamp_ms, .. } = run.info;
        let runs = vec![NewRun { base_offset, last_offset, max_timestamp_ms, batches: run.pieces.concat().into() }];
        let replacement = Replacement { local_id, replaced: vec![run.info], runs, state: Vec::new() };
        assert!(block_on(store.replace(replacement)).expect("replace"));
    }
}

/// Puts back an index that needs the first record file, whose runs have moved since. Its log file is still there.
fn with_index_from_before_a_move(path: &Path) -> Content {
    let store = open_with_idle_mover(path);
    let (moved, staying) = (create(&store, 0), create(&store, 1));
    for offset in 0..10 {
        write(&store, Write::Append(append_of(moved, offset, 1, 50_000))).expect("append");
    }
    write(&store, Write::Append(append_of(staying, 0, 1, 50))).expect("append");
    let content = everything(&store);
    block_on(store.close()).expect("close");
    drop(store);
    let outdated = files_ending_in(&path.join("index"), "");

    let store = open_with_idle_mover(path);
    rewrite(&store, moved);
    block_on(store.close()).expect("close");
    drop(store);
    assert!(!path.join("records/1.rec").exists());

    put_back(&path.join("index"), "", &outdated);
    content
}

#[test]
fn an_index_from_before_runs_have_moved_is_made_again() {
    let folder = tempfile::tempdir().expect("a folder");
    let before = with_index_from_before_a_move(folder.path());
    assert!(everything(&open(folder.path())) == before);
}

#[test]
fn moved_runs_that_no_index_knows_are_saved_while_a_file_is_missing() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path();
    with_index_from_before_a_move(path);
    put_back(&path.join("records"), ".index", &Default::default());
    let moved = files_ending_in(&path.join("records"), ".moved");

    block_on(open(path).close()).expect("close");
    assert!(!moved.is_empty());
    for (file, bytes) in moved {
        let saved = path.join("truncated/unindexed").join(file.file_name().expect("a name"));
        assert!(fs::read(saved).expect("saved") == bytes && file.exists());
    }
}

#[test]
fn a_replacement_outlasts_a_kill_only_if_it_is_synced() {
    for is_synced in [false, true] {
        let folder = tempfile::tempdir().expect("a folder");
        let flush_interval = Duration::from_secs(3600);
        let store = DiskStore::open(StoreOptions { flush_interval, ..options(folder.path()) }).expect("open");
        let local_id = create(&store, 0);
        let state = vec![row("mended", Some("yes"))];
        let replacement = Replacement { local_id, replaced: Vec::new(), runs: Vec::new(), state };
        assert!(block_on(store.replace(replacement)).expect("replace"));
        if is_synced {
            block_on(store.sync_replacements()).expect("sync");
        }

        drop(store);
        let rows = open(folder.path()).state(local_id, StateKind::Producer).expect("state");
        assert_eq!(rows.len(), usize::from(is_synced));
    }
}

#[test]
fn a_lost_index_deletes_no_moved_runs() {
    for has_copy in [true, false] {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path();
        let store = open_with_idle_mover(path);
        let local_id = create(&store, 0);
        append_and_move(&store, local_id, 0);
        block_on(store.close()).expect("close");
        drop(store);

        fs::remove_dir_all(path.join("index")).expect("remove");
        put_back(&path.join("records"), if has_copy { ".rec" } else { ".index" }, &Default::default());
        let error = DiskStore::open(options(path)).err().expect("refused").to_string();
        assert!(error.contains("ottla store repair"), "{error}");

        let store = DiskStore::open(StoreOptions { cut_damage: true, ..options(path) }).expect("open");
        assert_eq!(read(&store, local_id, 0).len(), 1);
        assert_eq!(path.join("truncated/unindexed").exists(), !has_copy);
    }
}

#[test]
fn an_index_from_before_a_move_does_not_replace_a_copy_that_cannot_be_read() {
    let folder = tempfile::tempdir().expect("a folder");
    let before = with_index_from_before_a_move(folder.path());
    let unreadable = folder.path().join("records/99.index");
    std::os::unix::fs::symlink("nowhere", &unreadable).expect("a link");
    assert!(DiskStore::open(options(folder.path())).is_err());

    fs::remove_file(unreadable).expect("remove");
    assert!(everything(&open(folder.path())) == before);
}

#[test]
fn a_backup_fails_if_the_copy_of_the_index_is_damaged_after_its_first_mark() {
    for from_end in [1, 24, 30] {
        let folder = tempfile::tempdir().expect("a folder");
        let [path, to] = ["log", "backup"].map(|name| folder.path().join(name));
        with_one_run(&path);
        let (copy, mut bytes) = files_ending_in(&path.join("records"), ".index").pop_first().expect("a copy");
        let position = bytes.len() - from_end;
        bytes[position] ^= 1;
        fs::write(copy, bytes).expect("write");
        let error = backup::back_up(&path, &to, &[], &[]).expect_err("refused");
        assert!(error.to_string().contains(".index is damaged"), "{error}");

        block_on(open(&path).close()).expect("close");
        backup::back_up(&path, &to, &[], &[]).expect("a backup");
    }
}

#[test]
fn a_repair_without_an_index_stops_if_it_cannot_save_the_moved_runs() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path();
    with_index_from_before_a_move(path);
    fs::remove_dir_all(path.join("index")).expect("remove");
    put_back(&path.join("records"), ".index", &Default::default());
    fs::write(path.join("truncated"), "no folder").expect("write");

    let error = DiskStore::open(StoreOptions { cut_damage: true, ..options(path) }).err().expect("refused");
    assert!(error.to_string().contains("Move them to a safe place"), "{error}");
    assert!(!files_ending_in(&path.join("records"), ".moved").is_empty());
}
