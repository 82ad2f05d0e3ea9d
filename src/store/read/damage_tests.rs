//! What readers get of real files that are damaged.

use bytes::Bytes;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::test_consumer::consume;
use crate::check::Broken;
use crate::conformance::{append_of, block_on, content, create, write};
use crate::disk::{DiskStore, StoreOptions};
use crate::format::record_file::file_name;
use crate::index::values::RunValue;
use crate::*;

pub(super) const RUN_BYTES: usize = 100_000;
pub(super) const RUNS: i64 = 30;

pub(super) fn open(path: &Path) -> DiskStore {
    let options = StoreOptions { record_file_bytes: 1 << 20, scan_bytes: 0, ..StoreOptions::new(path) };
    DiskStore::open(StoreOptions { free_space_floor_bytes: Some(0), ballast_bytes: Some(0), ..options }).expect("open")
}

/// A store with one partition in several files.
pub(super) fn filled(path: &Path) -> (DiskStore, LocalId) {
    let store = open(path);
    let id = create(&store, 0);
    (0..RUNS).for_each(|offset| write(&store, Write::Append(append_of(id, offset, 1, RUN_BYTES))).expect("append"));
    (store, id)
}

pub(super) fn place_of(store: &DiskStore, id: LocalId, offset: usize) -> (PathBuf, RunValue) {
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

/// Removes a run, and nothing takes its place.
pub(crate) fn remove(store: &DiskStore, broken: &Broken) {
    let replaced = block_on(store.list_runs(broken.local_id, broken.base_offset, 1)).expect("a run");
    let removal = Replacement { local_id: broken.local_id, replaced, runs: Vec::new(), state: Vec::new() };
    assert_eq!(block_on(store.replace(removal)), Ok(true));
}

/// Puts a run for one offset where the log has none.
fn insert(store: &DiskStore, local_id: LocalId, offset: i64) -> bool {
    let batches = content(local_id, offset, RUN_BYTES);
    let runs = vec![NewRun { base_offset: offset, last_offset: offset, max_timestamp_ms: 0, batches }];
    block_on(store.replace(Replacement { local_id, replaced: Vec::new(), runs, state: Vec::new() })).expect("replace")
}

#[test]
fn records_in_a_missing_or_short_file_are_damaged_and_can_be_put_back() {
    for is_missing in [true, false] {
        let folder = tempfile::tempdir().expect("a folder");
        let (store, id) = filled(folder.path());
        let (path, run) = place_of(&store, id, 4);
        block_on(store.close()).expect("close");
        drop(store);
        let whole = open(folder.path());
        assert_eq!(block_on(whole.find_missing()), Ok(Vec::new()));
        block_on(whole.close()).expect("close");
        drop(whole);
        match is_missing {
            true => std::fs::remove_file(path).expect("remove"),
            false => File::options().write(true).open(path).expect("a file").set_len(run.position + 9).expect("cut"),
        }
        let store = open(folder.path());
        let first = if is_missing { 0 } else { 4 };
        assert!(is_broken(&store, id, 4) && is_broken(&store, id, first));
        assert_eq!(block_on(store.find_missing()), Ok(vec![(id, read(&store, id, first).expect_err("damaged"))]));
        let remains = block_on(store.read_remains(id, 4)).expect("the remains");
        assert!(is_missing || remains[..9] == content(id, 4, RUN_BYTES)[..9]);

        let broken = store.check(|_, _| ()).expect("check");
        broken.iter().for_each(|one| remove(&store, one));
        assert!(broken.iter().all(|one| insert(&store, id, one.base_offset)));
        assert!(!insert(&store, id, 4) && !insert(&store, id, RUNS), "a run is there, or the log has ended");
        block_on(store.close()).expect("close");
        drop(store);
        let store = open(folder.path());
        assert!((0..RUNS).all(|offset| read(&store, id, offset) == Ok(content(id, offset, RUN_BYTES))));
    }
}

#[test]
fn only_an_error_that_lasts_is_damage() {
    use rustix::io::Errno;
    let folder = tempfile::tempdir().expect("a folder");
    let (store, id) = filled(folder.path());
    let (_, run) = place_of(&store, id, 2);
    let error = |errno: Errno| store.reader().unreadable(2, &run, &errno.into());
    for errno in [Errno::IO, Errno::NOENT, Errno::BADMSG, Errno::NODATA] {
        assert!(matches!(error(errno), StoreError::BrokenRun { .. }), "{errno}");
    }
    for errno in [Errno::MFILE, Errno::NFILE, Errno::NOMEM] {
        assert!(matches!(error(errno), StoreError::Io { .. }), "{errno}");
    }
    assert!(matches!(error(Errno::ACCESS), StoreError::UnreadableRun { .. }), "a repair must not remove these");
}

#[test]
fn a_single_pass_leaves_the_page_cache_alone_and_notices_damage() {
    let folder = tempfile::tempdir().expect("a folder");
    let (store, local_id) = filled(folder.path());
    let (path, run) = place_of(&store, local_id, 3);
    let file = store.reader().file(run.file_id, crate::io::Through::Cache).expect("the file");
    file.drop_cache();
    let request = ReadRequest { local_id, from_offset: 3, end_offset: 4, max_bytes: 1, most_bytes: usize::MAX };
    let is_cached = || file.is_cached(run.position.next_multiple_of(1 << 16), RUN_BYTES / 4);
    let runs = block_on(store.read_once(request)).expect("read");
    assert_eq!(runs[0].pieces.concat(), content(local_id, 3, RUN_BYTES));
    assert!(!is_cached(), "has the temporary folder direct IO?");
    block_on(store.read(request)).expect("read");
    assert!(is_cached());

    File::options().write(true).open(path).expect("open").write_all_at(b"damage", run.position + 9).expect("write");
    assert!(matches!(block_on(store.read_once(request)), Err(StoreError::BrokenRun { .. })));
}
