//! A store whose index RocksDB has flushed by itself, and that has no copy of it.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use super::rebuild_tests::{append_and_move, everything, files_ending_in, options, put_back};
use crate::conformance::{append_of, block_on, create, row, write};
use crate::disk::{DiskStore, StoreOptions};
use crate::index::Index;
use crate::*;

/// Only a clean stop makes a checkpoint.
fn without_checkpoints(path: &Path) -> StoreOptions {
    let never = Duration::from_secs(3600);
    StoreOptions {
        flush_bytes: 10_000_000,
        flush_interval: never,
        dead_file_wait: never,
        spare_waste_bytes: Some(1 << 30),
        spool_bytes: 0,
        ..options(path)
    }
}

fn open(path: &Path) -> DiskStore {
    DiskStore::open(without_checkpoints(path)).expect("open")
}

fn append(store: &DiskStore, local_id: LocalId, offset: i64) {
    let state = vec![row("last", Some(&offset.to_string()))];
    write(store, Write::Append(Append { state, ..append_of(local_id, offset, 1, 100) })).expect("append");
}

/// Partitions with the offsets 0 to 2, after a clean stop.
fn checkpointed<const PARTITIONS: usize>(path: &Path) -> [LocalId; PARTITIONS] {
    let store = open(path);
    let local_ids = std::array::from_fn(|partition| create(&store, partition as i32));
    for local_id in local_ids {
        (0..3).for_each(|offset| append(&store, local_id, offset));
    }
    block_on(store.close()).expect("close");
    local_ids
}

fn flush_as_rocksdb(store: &DiskStore) {
    // A reader passes the newest rows on to RocksDB.
    everything(store);
    store.reader().index().flush_between_checkpoints();
}

fn crash_and_lose_the_copy(store: DiskStore, path: &Path) {
    drop(store);
    put_back(&path.join("records"), ".index", &BTreeMap::new());
    assert!(Index::open(&path.join("index"), 0).and_then(|index| index.is_past_checkpoint()).expect("the index"));
}

#[test]
fn an_index_that_is_past_its_checkpoint_and_has_no_copy_keeps_all_records() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path();
    let [compacted, truncated, deleted] = checkpointed(path);

    let store = open(path);
    append_and_move(&store, compacted, 3);
    (4..6).for_each(|offset| append(&store, compacted, offset));
    let replaced = block_on(store.list_runs(compacted, 4, 1)).expect("runs");
    let removal = Replacement { local_id: compacted, replaced, runs: Vec::new(), state: Vec::new() };
    assert!(block_on(store.replace(removal)).expect("replace"));
    for log_start_offset in [1, 2] {
        write(&store, Write::SetLogStart { local_id: compacted, log_start_offset, state: Vec::new() }).expect("start");
    }

    append(&store, truncated, 3);
    write(&store, Write::Truncate { local_id: truncated, end_offset: 1, state: Vec::new() }).expect("truncate");
    append(&store, truncated, 1);
    append(&store, deleted, 3);
    write(&store, Write::Delete { local_id: deleted }).expect("delete");
    append_and_move(&store, create(&store, 3), 0);

    flush_as_rocksdb(&store);
    append(&store, compacted, 6);
    let before = everything(&store);
    crash_and_lose_the_copy(store, path);

    // The first start ends before its checkpoint.
    assert!(everything(&open(path)) == before);
    let store = open(path);
    assert_eq!(store.health(), Health::Writable);
    assert!(everything(&store) == before);
    block_on(store.close()).expect("close");
    drop(store);
    assert!(everything(&open(path)) == before);

    // It has a copy again.
    fs::remove_dir_all(path.join("index")).expect("remove");
    assert!(everything(&open(path)) == before);
}

#[test]
fn such_an_index_needs_a_repair_if_it_knows_records_that_the_log_has_lost() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path();
    let [local_id] = checkpointed(path);
    let synced = files_ending_in(&path.join("records"), ".rec");

    let store = open(path);
    append(&store, local_id, 3);
    flush_as_rocksdb(&store);
    crash_and_lose_the_copy(store, path);
    put_back(&path.join("records"), ".rec", &synced);

    assert!(matches!(open(path).health(), Health::ReadOnly { .. }));
    let store = DiskStore::open(StoreOptions { cut_damage: true, ..without_checkpoints(path) }).expect("open");
    assert_eq!(store.health(), Health::Writable);
    assert_eq!(store.partitions().expect("partitions")[0].log_end_offset, 4, "as its state rows say");
}
