//! The spool in a store on a real disk. Crashes on a simulated one are in `sim/store_faults.rs`.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use super::*;
use crate::conformance::{append_of, block_on, content, create};
use crate::disk::{DiskStore, StoreOptions};
use crate::recovery::backup;
use crate::write::end_mark::EndMark;
use crate::{Durability, Health, LocalId, LogStore, ReadRequest, StoreAdmin, StoreStatus, Write};

const BATCH_BYTES: usize = 10_000;
/// Exists when the store has said that it may lack records.
const LOSS: &str = "loss";

/// Nothing is synced in the background, and readers find nothing in memory.
fn open(path: &Path) -> DiskStore {
    let options = StoreOptions {
        on_failure: |path| fs::write(path.join(LOSS), "").expect("a file"),
        has_other_replicas: true,
        spool_from_bytes_per_s: 0,
        sync_step_bytes: u64::MAX,
        flush_bytes: u64::MAX,
        cache_bytes: 0,
        free_space_floor_bytes: Some(0),
        ..StoreOptions::new(path)
    };
    DiskStore::open(options).expect("open")
}

fn append(store: &DiskStore, local_id: LocalId) {
    let (sender, receiver) = mpsc::channel();
    let write = Write::Append(append_of(local_id, end_of(store, local_id), 1, BATCH_BYTES));
    store.submit(write, Durability::Written, Box::new(move |result| drop(sender.send(result)))).expect("accepted");
    receiver.recv().expect("done is called").expect("written");
}

fn end_of(store: &DiskStore, local_id: LocalId) -> i64 {
    let rows = store.partitions().expect("partitions");
    rows.iter().find(|row| row.local_id == local_id).expect("the partition").log_end_offset
}

fn assert_whole(store: &DiskStore, local_id: LocalId, end_offset: i64) {
    let request = ReadRequest { local_id, from_offset: 0, end_offset, max_bytes: usize::MAX, most_bytes: usize::MAX };
    let runs = block_on(store.read(request)).expect("read");
    let found: Vec<u8> = runs.iter().flat_map(|run| run.pieces.concat()).collect();
    let wanted: Vec<u8> = (0..end_offset).flat_map(|offset| content(local_id, offset, BATCH_BYTES)).collect();
    assert!(found == wanted, "{} of {} bytes", found.len(), wanted.len());
    assert_eq!(store.health(), Health::Writable);
    assert!(!store.path().join(LOSS).exists());
}

/// A store that spools.
fn spooling(path: &Path) -> (DiskStore, LocalId) {
    let store = open(path);
    store.allow_newest_format();
    let local_id = create(&store, 0);
    let deadline = Instant::now() + Duration::from_secs(60);
    while store.backlog().state.lock().file.is_none() {
        assert!(Instant::now() < deadline, "there is no spool: has the temporary folder no direct IO?");
        append(&store, local_id);
        std::thread::sleep(Duration::from_millis(1));
    }
    (store, local_id)
}

/// Leaves a folder as a kill does, with ten appends only in the spool. Returns the end offset.
fn killed(path: &Path) -> (LocalId, i64) {
    let (store, local_id) = spooling(path);
    (local_id, kill_after(store, local_id, 10))
}

/// Returns the end offset.
fn kill_after(store: DiskStore, local_id: LocalId, appends: usize) -> i64 {
    let backlog = store.backlog();
    backlog.drain().expect("drained");
    let no_drain = backlog.draining.lock();
    (0..appends).for_each(|_| append(&store, local_id));
    assert_eq!(backlog.state.lock().groups.len(), appends);
    backlog.state.lock().failure = Some((0, "the process is killed".to_owned()));
    drop(no_drain);
    end_of(&store, local_id)
}

#[test]
fn readers_get_what_is_only_in_the_spool() {
    let folder = tempfile::tempdir().expect("a folder");
    let (store, local_id) = spooling(folder.path());
    let backlog = store.backlog();
    let no_drain = backlog.draining.lock();
    (0..10).for_each(|_| append(&store, local_id));
    assert_whole(&store, local_id, end_of(&store, local_id));
    drop(no_drain);
    backlog.drain().expect("drained");
    assert_whole(&store, local_id, end_of(&store, local_id));
}

#[test]
fn a_start_after_a_kill_replays_the_spool() {
    let folder = tempfile::tempdir().expect("a folder");
    let (local_id, end_offset) = killed(folder.path());
    assert_whole(&open(folder.path()), local_id, end_offset);
    assert!(!replay::is_in(&folder.path().join("records")));
}

#[test]
fn a_torn_group_ends_the_replay() {
    let folder = tempfile::tempdir().expect("a folder");
    let (local_id, end_offset) = killed(folder.path());
    let spool = fs::File::options().write(true).open(folder.path().join("records").join(SPOOL)).expect("a spool");
    spool.write_all_at(b"torn", spool.metadata().expect("a length").len() - 5000).expect("write");
    let store = open(folder.path());
    assert_eq!(end_of(&store, local_id), end_offset - 1);
    assert_whole(&store, local_id, end_offset - 1);
}

/// Changes the spool. `change` also gets the positions of the newest ten runs in it.
fn change_spool(log_dir: &Path, change: impl Fn(&mut [u8], &[usize])) {
    let records = log_dir.join("records");
    let runs = salvage::spooled_runs(&records).expect("read").runs;
    let positions: Vec<usize> = runs[runs.len() - 10..].iter().map(|run| run.position as usize).collect();
    let mut spool = fs::read(records.join(SPOOL)).expect("a spool");
    change(&mut spool, &positions);
    fs::write(records.join(SPOOL), spool).expect("write");
}

fn group_of(run_position: usize) -> usize {
    run_position - run_position % BLOCK_BYTES
}

fn saved(store: &DiskStore) -> Vec<u8> {
    store.saved_runs().iter().flat_map(|saved| fs::read(&saved.path).expect("read")).collect()
}

#[test]
fn a_damaged_slot_header_costs_nothing() {
    // The magic, the file, the position, and all of it.
    for (bytes, bits) in [(0..1, 4), (8..9, 4), (17..18, 16), (0..BLOCK_BYTES, 0xff)] {
        let folder = tempfile::tempdir().expect("a folder");
        let (local_id, end_offset) = killed(folder.path());
        change_spool(folder.path(), |spool, _| spool[bytes.clone()].iter_mut().for_each(|byte| *byte ^= bits));
        assert_whole(&open(folder.path()), local_id, end_offset);
    }
}

#[test]
fn flipped_bits_in_the_headers_of_spooled_groups_cost_nothing() {
    // The magic, the sequence number, the position and the directory.
    for field in [1, 9, 49, 80] {
        let folder = tempfile::tempdir().expect("a folder");
        let (local_id, end_offset) = killed(folder.path());
        change_spool(folder.path(), |spool, runs| {
            for number in [0, 4, 5, 9] {
                spool[group_of(runs[number]) + field] ^= 4;
            }
        });
        assert_whole(&open(folder.path()), local_id, end_offset);
    }
}

#[test]
fn a_flipped_bit_costs_nothing_in_the_only_group_before_older_ones() {
    let folder = tempfile::tempdir().expect("a folder");
    let (store, local_id) = spooling(folder.path());
    let backlog = store.backlog();
    let no_drain = backlog.draining.lock();
    (0..10).for_each(|_| append(&store, local_id));
    drop(no_drain);
    let end_offset = kill_after(store, local_id, 1);

    let path = folder.path().join("records").join(SPOOL);
    let mut spool = fs::read(&path).expect("a spool");
    spool[BLOCK_BYTES + 9] ^= 4;
    fs::write(path, spool).expect("write");
    assert_whole(&open(folder.path()), local_id, end_offset);
}

#[test]
fn spooled_records_behind_a_lost_group_are_saved() {
    for lost in [0, 6] {
        let folder = tempfile::tempdir().expect("a folder");
        let (local_id, end_offset) = killed(folder.path());
        change_spool(folder.path(), |spool, runs| spool[group_of(runs[lost])..][..BLOCK_BYTES].fill(0));

        let store = open(folder.path());
        let lost_offset = end_offset - 10 + lost as i64;
        assert_eq!(end_of(&store, local_id), lost_offset);
        let later = (lost_offset + 1..end_offset).flat_map(|offset| content(local_id, offset, BATCH_BYTES));
        assert!(saved(&store) == later.collect::<Vec<u8>>());
    }
}

#[test]
fn damage_in_the_spool_replaces_no_group_of_the_record_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let (local_id, end_offset) = killed(folder.path());
    let disk = crate::io::Folder::new(&folder.path().join("records"), true).expect("a folder");
    replay::replay(&disk, folder.path(), &|_| None, EndMark::read(folder.path()).unwrap_or(0), false, |_| {})
        .expect("replayed");

    change_spool(folder.path(), |spool, runs| {
        spool[runs[2] + 100] ^= 1;
        spool[group_of(runs[5])..runs[6]].fill(7);
    });
    assert_whole(&open(folder.path()), local_id, end_offset);
}

#[test]
fn salvage_hears_of_damage_in_the_spool_unless_the_record_file_has_the_group() {
    const BLOCK: u64 = BLOCK_BYTES as u64;
    let folder = tempfile::tempdir().expect("a folder");
    killed(folder.path());
    let records = folder.path().join("records");
    let healthy = salvage::spooled_runs(&records).expect("read");
    assert!(!healthy.has_holes);

    let spool = fs::File::options().read(true).write(true).open(records.join(SPOOL)).expect("a spool");
    let with_damage_at = |position| {
        let mut byte = [0];
        spool.read_exact_at(&mut byte, position).expect("read");
        spool.write_all_at(&[!byte[0]], position).expect("write");
        let found = salvage::spooled_runs(&records).expect("read");
        spool.write_all_at(&byte, position).expect("write");
        (found.has_holes, healthy.runs.len() - found.runs.len())
    };
    let [.., middle, _, last] = healthy.runs[..] else { panic!("too few runs") };
    let last_group = last.position / BLOCK * BLOCK;
    let mut in_groups = vec![BLOCK, middle.position / BLOCK * BLOCK, middle.position, last.position];
    // The magic, the checksum, the directory's length and the position.
    in_groups.extend([0, 4, 24, 48].map(|field| last_group + field));
    for &position in &in_groups {
        assert_eq!(with_damage_at(position), (true, 1), "byte {position}");
    }
    assert_eq!(with_damage_at(0), (false, 0), "the slot's header");

    let disk = crate::io::Folder::new(&records, true).expect("a folder");
    replay::replay(&disk, folder.path(), &|_| None, EndMark::read(folder.path()).unwrap_or(0), false, |_| {})
        .expect("replayed");
    for position in in_groups {
        assert_eq!(with_damage_at(position), (false, 1), "byte {position}");
    }
}

#[test]
fn salvage_takes_old_bytes_behind_the_last_group_for_no_damage() {
    let folder = tempfile::tempdir().expect("a folder");
    killed(folder.path());
    let records = folder.path().join("records");
    let healthy = salvage::spooled_runs(&records).expect("read");
    let [.., older, last] = healthy.runs[..] else { panic!("too few runs") };
    let older_group = group_of(older.position as usize)..group_of(last.position as usize);
    let spool = fs::read(records.join(SPOOL)).expect("a spool");

    // A group from an earlier use of the slot, and a block that a power failure has not written.
    for old_bytes in [&spool[older_group], &[0; BLOCK_BYTES]] {
        fs::write(records.join(SPOOL), [&spool[..], old_bytes].concat()).expect("write");
        let found = salvage::spooled_runs(&records).expect("read");
        assert_eq!((found.has_holes, found.runs.len()), (false, healthy.runs.len()));
    }
}

#[test]
fn salvage_hears_of_a_last_group_without_header_and_directory_by_the_end_mark() {
    let folder = tempfile::tempdir().expect("a folder");
    killed(folder.path());
    let records = folder.path().join("records");
    assert!(!backup::lacks_marked_end(&records).expect("read"));

    let healthy = salvage::spooled_runs(&records).expect("read");
    let last_run = healthy.runs.last().expect("a run").position;
    let spool = fs::File::options().write(true).open(records.join(SPOOL)).expect("a spool");
    spool.write_all_at(&[0; BLOCK_BYTES], last_run - last_run % BLOCK_BYTES as u64).expect("write");
    assert!(backup::lacks_marked_end(&records).expect("read"));

    let renamed = folder.path().join("records.old");
    fs::rename(records, &renamed).expect("renamed");
    assert!(!backup::lacks_marked_end(&renamed).expect("read"));
}

#[test]
fn a_store_does_not_open_without_its_spool_and_loses_nothing_if_that_is_put_back() {
    let folder = tempfile::tempdir().expect("a folder");
    let (local_id, end_offset) = killed(folder.path());
    let spool = folder.path().join("records").join(SPOOL);
    let away = folder.path().join("away");

    fs::rename(&spool, &away).expect("rename");
    for _ in 0..2 {
        assert!(DiskStore::open(StoreOptions::new(folder.path())).err().expect("refused").is_refusal());
    }

    fs::rename(&away, &spool).expect("rename");
    assert_whole(&open(folder.path()), local_id, end_offset);
}

/// As [`killed`], with an index that knows the record file. Also returns the record files.
fn killed_after_a_checkpoint(path: &Path) -> (LocalId, i64, Vec<PathBuf>) {
    let store = open(path);
    create(&store, 1);
    block_on(store.close()).expect("close");
    drop(store);
    let (local_id, end_offset) = killed(path);

    let files = fs::read_dir(path.join("records")).expect("records").flatten().map(|entry| entry.path());
    (local_id, end_offset, files.filter(|path| path.extension().is_some_and(|kind| kind == "rec")).collect())
}

#[test]
fn a_start_that_lacks_the_record_files_keeps_the_spool() {
    let folder = tempfile::tempdir().expect("a folder");
    let (local_id, end_offset, files) = killed_after_a_checkpoint(folder.path());
    files.iter().for_each(|path| fs::rename(path, path.with_extension("away")).expect("rename"));
    assert!(DiskStore::open(StoreOptions::new(folder.path())).is_err());

    files.iter().for_each(|path| fs::rename(path.with_extension("away"), path).expect("rename"));
    assert_whole(&open(folder.path()), local_id, end_offset);
}

#[test]
fn a_record_file_with_a_damaged_header_gets_its_groups_from_the_spool() {
    let folder = tempfile::tempdir().expect("a folder");
    let (local_id, end_offset, _) = killed_after_a_checkpoint(folder.path());
    let file = fs::File::options().write(true).open(folder.path().join("records/1.rec")).expect("a record file");
    file.write_all_at(b"damaged", 0).expect("write");
    assert_whole(&open(folder.path()), local_id, end_offset);
}

/// Its groups have the same sequence numbers as those that were written after the start without it.
#[test]
fn a_lost_spool_is_noticed_and_changes_nothing_if_it_comes_back_later() {
    let folder = tempfile::tempdir().expect("a folder");
    let (local_id, end_offset) = killed(folder.path());
    let (spool, away) = (folder.path().join("records").join(SPOOL), folder.path().join("away"));
    fs::rename(&spool, &away).expect("rename");
    let store = open(folder.path());
    assert_eq!(end_of(&store, local_id), end_offset - 10);
    fs::remove_file(folder.path().join(LOSS)).expect("the store has noticed the loss");
    append(&store, local_id);
    drop(store);
    fs::rename(&away, &spool).expect("rename");
    let store = open(folder.path());
    assert_eq!(end_of(&store, local_id), end_offset - 9);
    assert_whole(&store, local_id, end_offset - 9);
}

#[test]
fn there_is_no_spool_before_it_is_allowed_and_after_a_clean_stop() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let local_id = create(&store, 1);
    (0..10).for_each(|_| append(&store, local_id));
    assert!(!store.backlog().state.lock().is_wanted && !replay::is_in(&folder.path().join("records")));
    drop(store);
    let properties = || fs::read_to_string(folder.path().join("store.properties")).expect("properties");
    assert!(properties().contains("version=1"), "older programs can open it");
    let (store, local_id) = spooling(folder.path());
    assert!(properties().contains("version=2"), "older programs would lose records");
    (0..10).for_each(|_| append(&store, local_id));
    let end_offset = end_of(&store, local_id);
    block_on(store.close()).expect("close");
    drop(store);
    assert!(!replay::is_in(&folder.path().join("records")));
    assert_whole(&open(folder.path()), local_id, end_offset);
}

#[test]
fn a_backup_has_what_was_in_the_spool() {
    let folder = tempfile::tempdir().expect("a folder");
    let [killed_path, path, first, second] = ["killed", "running", "1", "2"].map(|name| folder.path().join(name));
    let (local_id, end_offset) = killed(&killed_path);
    backup::back_up(&killed_path, &first, &[], &[]).expect("a backup");
    assert_whole(&open(&first), local_id, end_offset);
    assert_whole(&open(&killed_path), local_id, end_offset);

    let (store, local_id) = spooling(&path);
    let backlog = store.backlog();
    let no_drain = backlog.draining.lock();
    (0..10).for_each(|_| append(&store, local_id));
    std::thread::scope(|scope| {
        let backup = scope.spawn(|| backup::back_up(&path, &second, &[], &[]));
        // Time for a backup that does not wait.
        std::thread::sleep(Duration::from_millis(300));
        drop(no_drain);
        backup.join().expect("no panic").expect("a backup");
    });
    assert_whole(&open(&second), local_id, end_of(&store, local_id));
}

#[test]
fn groups_follow_each_other_in_a_slot_and_drained_slots_are_used_again() {
    const BLOCK: u64 = BLOCK_BYTES as u64;
    let file = crate::sim::disk::SimDisk::default().create("1.rec", 0).expect("a file");
    let mut state = State::default();
    let add = |state: &mut State, position, length_bytes| {
        let at = state.room_for((1, position), length_bytes, 3)?;
        let bytes = vec![0; length_bytes as usize].into();
        state.groups.push_back((Spooled { file: file.clone(), file_id: 1, position, bytes }, at));
        Some(at)
    };
    assert_eq!(add(&mut state, 0, SLOT_BYTES), None, "too long for a slot");
    assert_eq!(add(&mut state, 0, BLOCK), Some(BLOCK));
    assert_eq!(add(&mut state, BLOCK, SLOT_BYTES - 2 * BLOCK), Some(2 * BLOCK));
    assert_eq!(add(&mut state, SLOT_BYTES - BLOCK, BLOCK), Some(SLOT_BYTES + BLOCK), "the first slot is full");
    assert_eq!(add(&mut state, 2 * SLOT_BYTES, BLOCK), Some(2 * SLOT_BYTES + BLOCK), "a group between is elsewhere");
    assert_eq!(add(&mut state, 3 * SLOT_BYTES, BLOCK), None, "all slots are in use");
    assert_eq!(state.next_write(usize::MAX).len(), 3);
    state.groups.pop_front();
    assert_eq!(add(&mut state, 3 * SLOT_BYTES, BLOCK), None, "the first slot still has a group");
    state.groups.pop_front();
    assert_eq!(add(&mut state, 3 * SLOT_BYTES, BLOCK), Some(BLOCK));
}
