//! A store whose index RocksDB has flushed by itself, and that has no copy of it.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use super::rebuild_tests::{Content, append_and_move, everything, files_ending_in, options, put_back};
use crate::conformance::{append_of, block_on, content, create, row, write};
use crate::disk::{DiskStore, StoreOptions};
use crate::index::Index;
use crate::sim::Random;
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

fn repair(path: &Path) -> DiskStore {
    DiskStore::open(StoreOptions { cut_damage: true, ..without_checkpoints(path) }).expect("a repair")
}

/// Removes or shortens the first run from `offset` on, and changes a row with it. Nothing of this is logged.
fn compact(store: &DiskStore, local_id: LocalId, offset: i64, left_bytes: usize, state: StateRow) {
    let replaced = block_on(store.list_runs(local_id, offset, 1)).expect("runs");
    let shortened = |run: &RunInfo| NewRun {
        base_offset: run.base_offset,
        last_offset: run.last_offset,
        max_timestamp_ms: run.max_timestamp_ms,
        batches: content(local_id, run.base_offset, left_bytes),
    };
    let runs = replaced.iter().filter(|_| left_bytes > 0).map(shortened).collect();
    assert!(block_on(store.replace(Replacement { local_id, replaced, runs, state: vec![state] })).expect("replace"));
}

/// Makes these changes in a partition with the offsets 0 to 2. Then RocksDB flushes, and the process is killed.
fn assert_kept_after_a_kill(changes: impl FnOnce(&DiskStore, LocalId)) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path();
    let [local_id] = checkpointed(path);

    let store = open(path);
    changes(&store, local_id);
    flush_as_rocksdb(&store);
    let before = everything(&store);
    crash_and_lose_the_copy(store, path);

    let store = open(path);
    assert_eq!(store.health(), Health::Writable);
    assert_eq!(everything(&store), before);
}

#[test]
fn an_old_truncation_does_not_undo_a_later_compaction() {
    assert_kept_after_a_kill(|store, local_id| {
        write(store, Write::Truncate { local_id, end_offset: 1, state: Vec::new() }).expect("truncate");
        (1..4).for_each(|offset| append(store, local_id, offset));
        compact(store, local_id, 1, 0, row("clean-end", Some("2")));
        compact(store, local_id, 3, 0, row("clean-end", Some("4")));
    });
}

#[test]
fn an_old_logged_row_does_not_replace_a_newer_unlogged_one() {
    assert_kept_after_a_kill(|store, local_id| {
        let state = vec![row("purged-end", Some("0")), row("aborted", Some("1"))];
        write(store, Write::State { local_id, state }).expect("state");
        compact(store, local_id, 0, 10, row("purged-end", Some("1")));
        compact(store, local_id, 1, 10, row("aborted", None));
    });
}

#[test]
fn a_lost_write_without_records_is_noticed_and_the_index_keeps_it() {
    let changes: [fn(&DiskStore, LocalId) -> Write; 4] = [
        |_, local_id| Write::SetLogStart { local_id, log_start_offset: 2, state: Vec::new() },
        |_, local_id| Write::Truncate { local_id, end_offset: 1, state: vec![row("last", Some("0"))] },
        |_, local_id| Write::Delete { local_id },
        |store, _| Write::State { local_id: create(store, 2), state: vec![row("standing", Some("future"))] },
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path();
        let [_] = checkpointed(path);

        let store = open(path);
        let local_id = create(&store, 1);
        (0..3).for_each(|offset| append(&store, local_id, offset));
        let synced = files_ending_in(&path.join("records"), ".rec");
        write(&store, change(&store, local_id)).expect("a change");
        flush_as_rocksdb(&store);
        let before = everything(&store);
        let unused_id = store.allocate().expect("an id");
        crash_and_lose_the_copy(store, path);
        put_back(&path.join("records"), ".rec", &synced);

        let store = open(path);
        assert!(matches!(store.health(), Health::ReadOnly { .. }), "change {number}");
        assert_eq!(everything(&store), before, "change {number}");
        drop(store);

        // The first repair ends before its checkpoint. Its write must not pass for one of the lost ones.
        let store = repair(path);
        assert_eq!(everything(&store), before, "change {number}");
        assert_eq!(create(&store, 3), unused_id);
        append(&store, unused_id, 0);
        let repaired = everything(&store);
        drop(store);
        block_on(repair(path).close()).expect("close");

        let store = open(path);
        assert_eq!(store.health(), Health::Writable);
        assert_eq!(everything(&store), repaired, "change {number}");
    }
}

#[test]
fn runs_that_rocksdb_got_without_their_rows_count_only_if_the_log_has_them() {
    for is_lost in [false, true] {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path();
        let [local_id] = checkpointed(path);

        let store = open(path);
        append(&store, local_id, 3);
        let shorter = everything(&store);
        let synced = files_ending_in(&path.join("records"), ".rec");
        append(&store, local_id, 4);
        block_on(store.list_runs(local_id, 0, 10)).expect("runs");
        store.reader().index().flush_between_checkpoints();
        let longer = everything(&store);
        crash_and_lose_the_copy(store, path);
        if is_lost {
            put_back(&path.join("records"), ".rec", &synced);
        }

        let store = open(path);
        assert_eq!(store.health(), Health::Writable);
        assert_eq!(everything(&store), if is_lost { shorter } else { longer });
    }
}

/// A logged change, or with `may_replace` also one that is not.
fn change_at_random(store: &DiskStore, random: &mut Random, may_replace: bool) {
    let partitions = store.partitions().expect("partitions");
    if partitions.len() < 2 {
        create(store, random.below(1000) as i32);
        return;
    }

    let PartitionRow { local_id, log_start_offset, log_end_offset, .. } =
        partitions[random.below(partitions.len() as u64) as usize];
    let offset = log_start_offset + random.below((log_end_offset - log_start_offset + 1) as u64) as i64;
    let value = random.next().to_string();
    let changed_row = row(&random.below(4).to_string(), (!random.once_in(4)).then_some(&value));
    let state = vec![changed_row.clone()];
    let change = match random.below(24) {
        0 | 1 => Write::Truncate { local_id, end_offset: (offset - random.below(2) as i64).max(0), state },
        2 | 3 => Write::SetLogStart { local_id, log_start_offset: offset + random.below(2) as i64, state },
        4 => Write::Delete { local_id },
        5 | 6 => Write::State { local_id, state },
        7..=10 if may_replace => return compact(store, local_id, offset, 10 * random.below(2) as usize, changed_row),
        // A reader passes runs on to RocksDB, with or without the state rows.
        11..=13 => return drop(block_on(store.list_runs(local_id, 0, 1))),
        14 => return drop(store.state(local_id, StateKind::Producer)),
        _ => {
            let length = if random.once_in(4) { 60_000 } else { 100 };
            let append = append_of(local_id, log_end_offset, 1 + random.below(3) as i64, length);
            Write::Append(Append { state: if random.once_in(3) { Vec::new() } else { state }, ..append })
        }
    };
    write(store, change).expect("a write");
}

/// Also checks the sizes.
fn counted_content(store: &DiskStore) -> Content {
    let content = everything(store);
    assert!(content.values().all(|(row, bytes, _)| row.size_bytes == bytes.len() as u64));
    content
}

#[test]
fn random_histories_with_flushes_by_rocksdb_survive_a_kill() {
    let seeds = std::env::var("OWN_FLUSH_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(8);
    for seed in 0..seeds {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path();
        let mut random = Random::new(seed);
        let mut store = open(path);

        for round in 0..4 {
            if seed % 2 == 1 {
                store.reader().index().allow_packs();
            }
            (0..random.below(40)).for_each(|_| change_at_random(&store, &mut random, true));
            store.reader().index().flush_between_checkpoints();
            // A crash may take back replacements from after the flush.
            (0..random.below(10)).for_each(|_| change_at_random(&store, &mut random, false));
            let before = counted_content(&store);

            for _ in 0..=random.below(2) {
                drop(store);
                put_back(&path.join("records"), ".index", &BTreeMap::new());
                store = open(path);
                assert_eq!(store.health(), Health::Writable, "seed {seed}, round {round}");
                assert!(counted_content(&store) == before, "seed {seed}, round {round}");
            }

            if random.once_in(3) {
                block_on(store.close()).expect("close");
                drop(store);
                store = open(path);
                assert!(counted_content(&store) == before, "seed {seed}, round {round}");
            }
        }
    }
}
