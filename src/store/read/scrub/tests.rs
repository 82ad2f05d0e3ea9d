use std::fs::File;
use std::os::unix::fs::FileExt;

use super::*;
use crate::conformance::{append_of, block_on, create, write};
use crate::disk::DiskStore;
use crate::read::damage_tests::{RUN_BYTES, RUNS, filled, open, place_of, remove};
use crate::{StoreAdmin, Write};

/// Returns the suspects in order, and the bytes that were read. Calls `between` after each step.
fn pass_with(store: &DiskStore, mut between: impl FnMut(&ScrubStep)) -> (Vec<(LocalId, i64)>, u64) {
    let (mut cursor, mut suspects, mut read_bytes) = (Some(ScrubCursor::START), Vec::new(), 0);
    for _ in 0..1000 {
        let Some(from) = cursor else { break };
        let step = block_on(store.scrub(from)).expect("a step");
        assert_eq!(step.error, None);
        suspects.extend(step.suspects.iter().map(|suspect| (suspect.local_id, suspect.run.base_offset)));
        read_bytes += step.read_bytes;
        cursor = step.next;
        between(&step);
    }

    assert_eq!(cursor, None, "the pass does not end");
    suspects.sort_unstable();
    suspects.dedup();
    (suspects, read_bytes)
}

pub(crate) fn suspects(store: &DiskStore) -> Vec<(LocalId, i64)> {
    pass_with(store, |_| ()).0
}

/// Their positions.
fn broken_groups(store: &DiskStore) -> Vec<u64> {
    let mut positions = Vec::new();
    pass_with(store, |step| positions.extend(step.broken_group.as_ref().map(|(_, position)| *position)));
    positions
}

/// The runs that `ottla store check` finds.
fn broken(store: &DiskStore) -> Vec<(LocalId, i64)> {
    store.check(|_, _| ()).expect("check").iter().map(|one| (one.local_id, one.base_offset)).collect()
}

fn file_of(store: &DiskStore, id: LocalId, offset: usize) -> (File, RunValue) {
    let (path, run) = place_of(store, id, offset);
    (File::options().write(true).open(path).expect("a file"), run)
}

#[test]
fn a_pass_reads_intact_files_once() {
    let folder = tempfile::tempdir().expect("a folder");
    let (store, _) = filled(folder.path());

    let (suspects, read_bytes) = pass_with(&store, |_| ());
    let all_bytes = RUNS as u64 * RUN_BYTES as u64;
    assert_eq!(suspects, []);
    assert!((all_bytes..all_bytes * 11 / 10).contains(&read_bytes), "{read_bytes}");
}

#[test]
fn a_changed_byte_is_found_in_full_files_and_in_the_newest_one() {
    let folder = tempfile::tempdir().expect("a folder");
    let (store, id) = filled(folder.path());
    for offset in [0, 13, RUNS as usize - 1] {
        let (file, run) = file_of(&store, id, offset);
        file.write_all_at(b"wrong", run.position + 50).expect("write");
    }

    assert_eq!(suspects(&store), [(id, 0), (id, 13), (id, RUNS - 1)]);
}

#[test]
fn deleted_and_replaced_runs_are_no_suspects() {
    let folder = tempfile::tempdir().expect("a folder");
    let (store, local_id) = filled(folder.path());
    for offset in [1, 13] {
        let (file, run) = file_of(&store, local_id, offset);
        file.write_all_at(b"wrong", run.position).expect("write");
    }

    write(&store, Write::SetLogStart { local_id, log_start_offset: 2, state: Vec::new() }).expect("a new start");
    assert_eq!(suspects(&store), [(local_id, 13)]);
    store.check(|_, _| ()).expect("check").iter().for_each(|one| remove(&store, one));
    assert_eq!(suspects(&store), []);
}

#[test]
fn a_broken_group_header_is_reported_and_the_runs_behind_it_are_checked() {
    let folder = tempfile::tempdir().expect("a folder");
    let (store, id) = filled(folder.path());
    assert!(broken_groups(&store).is_empty());
    // The index learns at a checkpoint where the groups of a full file end.
    block_on(store.close()).expect("close");
    drop(store);
    let store = open(folder.path());

    let (file, run) = file_of(&store, id, 2);
    let position = run.position - run.position % 4096;
    file.write_all_at(b"wrong", position).expect("write");
    assert_eq!(broken_groups(&store), [position]);
    assert_eq!(suspects(&store), []);

    let (file, run) = file_of(&store, id, 4);
    file.write_all_at(b"wrong", run.position).expect("write");
    assert_eq!(suspects(&store), [(id, 4)]);
}

#[test]
fn a_file_that_has_lost_its_end_or_is_missing_is_found() {
    for harm in ["cut", "zeros", "missing"] {
        let folder = tempfile::tempdir().expect("a folder");
        let (store, id) = filled(folder.path());
        let (path, run) = place_of(&store, id, 4);
        block_on(store.close()).expect("close");
        drop(store);
        let store = open(folder.path());
        assert_eq!(suspects(&store), []);
        assert!(broken_groups(&store).is_empty());

        // At the border of a group, where a shorter file could end too.
        let file = File::options().write(true).open(&path).expect("a file");
        let length_bytes = file.metadata().expect("a length").len();
        file.set_len(run.position - run.position % 4096).expect("cut");
        match harm {
            "zeros" => file.set_len(length_bytes).expect("zeros"),
            "missing" => std::fs::remove_file(&path).expect("remove"),
            _ => {}
        }

        let found = suspects(&store);
        assert!(found.contains(&(id, 4)), "{harm}");
        assert_eq!(found, broken(&store), "{harm}");
    }
}

#[test]
fn a_search_in_the_index_goes_on_in_the_next_step() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let ids = [create(&store, 0), create(&store, 1)];
    // Each one costs a request, so that they take several steps.
    for offset in 0..100 {
        ids.iter().for_each(|id| write(&store, Write::Append(append_of(*id, offset, 1, 100))).expect("append"));
    }

    let (file, first) = file_of(&store, ids[0], 0);
    file.write_all_at(&vec![0; 200 * 4096], first.position - first.position % 4096).expect("write");
    let found = suspects(&store);
    assert_eq!((found.len(), found), (200, broken(&store)));
}

#[test]
fn a_pass_ends_although_files_come_faster_than_it_reads() {
    let folder = tempfile::tempdir().expect("a folder");
    let (store, id) = filled(folder.path());
    let (file, run) = file_of(&store, id, 0);
    file.write_all_at(b"wrong", run.position).expect("write");

    let mut offsets = RUNS..;
    let add_two_files = |_: &ScrubStep| {
        for offset in offsets.by_ref().take(20) {
            write(&store, Write::Append(append_of(id, offset, 1, RUN_BYTES))).expect("append");
        }
    };
    assert_eq!(pass_with(&store, add_two_files).0, [(id, 0)]);
}
