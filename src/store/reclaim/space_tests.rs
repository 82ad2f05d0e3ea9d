//! How much disk space records take, compared with the size of the live ones.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::conformance::{append_of, content, create, read, write, write_all};
use crate::disk::{DiskStore, StoreOptions};
use crate::format::record_file::file_name;
use crate::*;

const MIB: u64 = 1024 * 1024;

fn open(path: &Path) -> DiskStore {
    let options = StoreOptions {
        record_file_bytes: MIB,
        free_space_floor_bytes: Some(0),
        ballast_bytes: Some(0),
        cache_bytes: 100_000,
        dead_file_wait: Duration::from_millis(10),
        ..StoreOptions::new(path)
    };
    DiskStore::open(options).expect("open")
}

fn bytes_on_disk(path: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let files = std::fs::read_dir(path.join("records")).expect("records");
    files.flatten().filter_map(|file| file.metadata().ok()).map(|file| file.blocks() * 512).sum()
}

pub(crate) fn wait_until(what: &str, mut is_so: impl FnMut() -> Result<(), String>) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while let Err(now) = is_so() {
        assert!(Instant::now() < deadline, "{what}: {now}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Two partitions share files. One keeps everything, and the other only its last records.
#[test]
fn kept_records_do_not_keep_dead_neighbours_on_the_disk() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let (kept, short) = (create(&store, 0), create(&store, 1));
    let lengths = [2_000, 18_000];
    for offset in 0..4_000 {
        let appends =
            [kept, short].into_iter().zip(lengths).map(|(id, length)| Write::Append(append_of(id, offset, 1, length)));
        write_all(&store, appends.collect()).expect("append");
        if offset % 50 == 0 {
            let start = Write::SetLogStart { local_id: short, log_start_offset: offset - 200, state: Vec::new() };
            write(&store, start).expect("start");
        }
    }
    let alive = |store: &DiskStore| store.size_bytes(kept) + store.size_bytes(short);
    wait_until("dead records go", || {
        // Besides the live records: the file being written, the next file, the mover's file, and one file's worth of allowed waste.
        let (on_disk, alive) = (bytes_on_disk(folder.path()), alive(&store));
        let allowed = alive + alive / 6 + 5 * MIB;
        if on_disk <= allowed { Ok(()) } else { Err(format!("{on_disk} bytes on the disk for {alive} that are alive")) }
    });
    drop(store);
    let store = open(folder.path());
    for (id, length, from) in [(kept, lengths[0], 0), (short, lengths[1], 3750)] {
        let runs = read(&store, id, from);
        let whole = runs.iter().flat_map(|run| run.pieces.concat()).collect::<Vec<u8>>();
        let first = runs.first().expect("runs").info.base_offset;
        let wanted = (first..4_000).flat_map(|offset| content(id, offset, length)).collect::<Vec<u8>>();
        assert!(first <= from && whole == wanted, "partition {id:?}");
    }
}

#[test]
fn a_file_that_cannot_be_opened_does_not_keep_the_others_on_the_disk() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let (kept, short) = (create(&store, 0), create(&store, 1));
    for offset in 0..1_000 {
        let appends = [(kept, 1_000 + offset as usize), (short, 18_000)];
        write_all(&store, appends.map(|(id, length)| Write::Append(append_of(id, offset, 1, length))).into())
            .expect("append");
    }
    crate::conformance::block_on(store.close()).expect("close");
    drop(store);

    // The first file is the emptiest. A link to itself fails also for root, and is no sign of a loss.
    let store = open(folder.path());
    let first = folder.path().join("records").join(file_name(1));
    std::fs::remove_file(&first).expect("remove");
    std::os::unix::fs::symlink(&first, &first).expect("link");

    write(&store, Write::SetLogStart { local_id: short, log_start_offset: 1_000, state: Vec::new() }).expect("start");
    let mut offsets = 1_000..;
    wait_until("dead records go", || {
        write(&store, Write::Append(append_of(kept, offsets.next().expect("an offset"), 1, 100))).expect("append");
        let on_disk = bytes_on_disk(folder.path());
        if on_disk <= 10 * MIB { Ok(()) } else { Err(format!("{on_disk} bytes on the disk")) }
    });
}

/// Also when nothing is written after the last deletion.
#[test]
fn the_used_space_is_told_as_it_is() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let id = create(&store, 0);
    for offset in 0..200 {
        write(&store, Write::Append(append_of(id, offset, 1, 100_000))).expect("append");
    }
    // Written records are counted a moment after they are acknowledged.
    wait_until("live records count", || {
        let (told, live) = (store.used_bytes(), store.live_bytes());
        if told >= 20_000_000 && live == 20_000_000 { Ok(()) } else { Err(format!("{told} with {live}")) }
    });
    write(&store, Write::SetLogStart { local_id: id, log_start_offset: 200, state: Vec::new() }).expect("start");
    wait_until("dead files do not count", || {
        let (told, on_disk, live) = (store.used_bytes(), bytes_on_disk(folder.path()), store.live_bytes());
        if live == 0 && told <= on_disk && on_disk <= 3 * MIB { Ok(()) } else { Err(format!("{told} of {on_disk}")) }
    });
}

/// A group with a single small record takes a whole block. After a move, records take only their own length.
#[test]
fn small_records_take_little_more_than_their_length() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let id = create(&store, 0);
    for offset in 0..6_000 {
        write(&store, Write::Append(append_of(id, offset, 1, 170))).expect("append");
    }
    wait_until("padding goes", || {
        let (on_disk, alive) = (bytes_on_disk(folder.path()), store.size_bytes(id));
        if on_disk <= alive + 4 * MIB { Ok(()) } else { Err(format!("{on_disk} bytes on the disk for {alive}")) }
    });
    let runs = read(&store, id, 0);
    assert!(runs.len() < 3_000, "{} runs are left of 6,000", runs.len());
    let whole = runs.iter().flat_map(|run| run.pieces.concat()).collect::<Vec<u8>>();
    assert!(whole == (0..6_000).flat_map(|offset| content(id, offset, 170)).collect::<Vec<u8>>());
}

/// The mover keeps short runs while it goes through a file. That must not give a damaged one a new, correct checksum.
#[test]
fn a_damaged_short_run_is_not_moved() {
    use std::os::unix::fs::FileExt;
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let (damaged, other) = (create(&store, 0), create(&store, 1));
    write(&store, Write::Append(append_of(damaged, 0, 1, 170))).expect("append");
    let first_run = |id| store.reader().live_runs(id).expect("runs").flatten().next().expect("a run").1;
    let run = first_run(damaged);
    let file = std::fs::File::options().write(true).open(folder.path().join("records").join(file_name(run.file_id)));
    file.expect("a file").write_all_at(b"wrong", run.position + 100).expect("write");
    for offset in 0..2_000 {
        write(&store, Write::Append(append_of(other, offset, 1, 170))).expect("append");
    }
    wait_until("its neighbours are moved", || match first_run(other).file_id == run.file_id {
        true => Err("they are still in their file".into()),
        false => Ok(()),
    });
    assert_eq!(first_run(damaged), run);
    assert_eq!(store.check(|_, _| {}).expect("check").len(), 1);
}

#[test]
fn a_damaged_record_is_found_and_removed_and_the_others_stay() {
    let folder = tempfile::tempdir().expect("a folder");
    let store = open(folder.path());
    let id = create(&store, 0);
    for offset in 0..5 {
        write(&store, Write::Append(append_of(id, offset, 1, 3_000))).expect("append");
    }
    crate::conformance::block_on(store.close()).expect("close");
    drop(store);
    let file = folder.path().join("records/1.rec");
    let mut bytes = std::fs::read(&file).expect("the record file");
    let wanted = content(id, 2, 3_000);
    let at = bytes.windows(wanted.len()).position(|window| window == wanted).expect("the record");
    bytes[at + 7] ^= 1;
    std::fs::write(&file, bytes).expect("write");
    let store = open(folder.path());
    let broken = store.check(|_, _| {}).expect("check");
    assert_eq!(broken.iter().map(|found| (found.base_offset, found.last_offset)).collect::<Vec<_>>(), [(2, 2)]);
    crate::read::damage_tests::remove(&store, &broken[0]);
    assert!(store.check(|_, _| {}).expect("check").is_empty());
    let offsets: Vec<i64> = read(&store, id, 0).iter().map(|run| run.info.base_offset).collect();
    assert_eq!(offsets, [0, 1, 3, 4]);
    let next = crate::conformance::block_on(store.read(ReadRequest {
        local_id: id,
        from_offset: 2,
        end_offset: i64::MAX,
        max_bytes: 1,
        most_bytes: usize::MAX,
    }));
    assert_eq!(next.expect("read")[0].info.base_offset, 3);
}
