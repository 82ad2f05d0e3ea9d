//! What readers get of real files that are damaged.

use bytes::Bytes;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::conformance::{append_of, content, create, write};
use super::disk::{DiskStore, StoreOptions};
use super::record_file::file_name;
use super::test_consumer::consume;
use super::values::RunValue;
use super::*;

const RUN_BYTES: usize = 100_000;
const RUNS: i64 = 30;

fn open(path: &Path) -> DiskStore {
    let options = StoreOptions { record_file_bytes: 1 << 20, scan_bytes: 0, ..StoreOptions::new(path) };
    DiskStore::open(StoreOptions { free_space_floor_bytes: Some(0), ballast_bytes: Some(0), ..options }).expect("open")
}

/// A store with one partition in several files.
fn filled(path: &Path) -> (DiskStore, LocalId) {
    let store = open(path);
    let id = create(&store, 0);
    (0..RUNS).for_each(|offset| write(&store, Write::Append(append_of(id, offset, 1, RUN_BYTES))).expect("append"));
    (store, id)
}

fn place_of(store: &DiskStore, id: LocalId, offset: usize) -> (PathBuf, RunValue) {
    let (_, run) = store.reader().live_runs(id).expect("runs").flatten().nth(offset).expect("a run");
    (store.path().join("records").join(file_name(run.file_id)), run)
}

fn read(store: &DiskStore, local_id: LocalId, offset: i64) -> Result<Bytes, StoreError> {
    let (from_offset, end_offset) = (offset, offset + 1);
    let request = ReadRequest { local_id, from_offset, end_offset, max_bytes: 1, most_bytes: usize::MAX };
    Ok(consume(store, request)?.bytes())
}

fn is_broken(store: &DiskStore, id: LocalId, offset: i64) -> bool {
    matches!(read(store, id, offset), Err(StoreError::BrokenRun { run, .. }) if run.base_offset == offset)
}

#[test]
fn a_changed_byte_is_noticed_even_if_the_run_was_read_a_moment_ago() {
    let folder = tempfile::tempdir().expect("a folder");
    let (store, id) = filled(folder.path());
    assert!(read(&store, id, 2) == Ok(content(id, 2, RUN_BYTES)));
    for offset in [2, 4] {
        let (path, run) = place_of(&store, id, offset);
        // Where a batch has its first offset.
        File::options().write(true).open(path).expect("a file").write_all_at(b"wrong", run.position).expect("write");
        assert!(is_broken(&store, id, offset as i64));
    }
    assert!(read(&store, id, 3) == Ok(content(id, 3, RUN_BYTES)));
}
