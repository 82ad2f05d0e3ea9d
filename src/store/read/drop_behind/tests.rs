use super::*;
use crate::conformance::{append_of, content, create, write};
use crate::disk::{DiskStore, StoreOptions};
use crate::format::record_file::file_name;
use crate::io::{Disk, Folder, Through};
use crate::read::test_consumer::consume;
use crate::{ReadRequest, Write};

const LENGTH_BYTES: u64 = 20 * STRETCH_BYTES + 1000;

fn stretch(number: u64) -> Range<u64> {
    number * STRETCH_BYTES..(number + 1) * STRETCH_BYTES
}

/// File 1 was loaded from a device of this speed.
fn loaded(bytes_per_s: f64) -> DropBehind {
    let drop_behind = DropBehind::new(400_000_000);
    load(&drop_behind, bytes_per_s);
    drop_behind
}

fn load(drop_behind: &DropBehind, bytes_per_s: f64) {
    let effort = Effort { read_bytes: LENGTH_BYTES, took: Duration::from_secs_f64(LENGTH_BYTES as f64 / bytes_per_s) };
    drop_behind.note_load(1, 0..LENGTH_BYTES, LENGTH_BYTES, effort);
}

fn send(drop_behind: &DropBehind, numbers: Range<u64>) {
    numbers.for_each(|number| drop_behind.note_sent(1, &[stretch(number)]));
}

/// The numbers of the stretches that are dropped now.
fn due(drop_behind: &DropBehind) -> Vec<u64> {
    std::iter::from_fn(|| drop_behind.take_due()).map(|(_, part)| part.start / STRETCH_BYTES).collect()
}

#[test]
fn what_was_sent_goes_except_for_the_newest() {
    let drop_behind = loaded(1e9);
    send(&drop_behind, 0..8);
    assert!(due(&drop_behind).is_empty());
    // A second consumer still reads the first stretch.
    drop_behind.note_sent(1, &[0..10, 50..60]);
    send(&drop_behind, 8..10);
    assert_eq!(due(&drop_behind), [1, 2]);
}

#[test]
fn a_stretch_stays_until_all_its_partitions_are_read() {
    let drop_behind = loaded(1e9);
    for partition in 0..4 {
        assert!(due(&drop_behind).is_empty(), "before partition {partition}");
        for number in 0..10 {
            let start = stretch(number).start + partition * STRETCH_BYTES / 4;
            drop_behind.note_sent(1, &[start..start + 500_000, start + 510_000..start + 1_000_000]);
            drop_behind.note_sent(2, &[stretch(number)]);
        }
    }
    assert_eq!(due(&drop_behind), [0, 1]);
}

#[test]
fn what_an_unsent_answer_needs_stays() {
    let folder = tempfile::tempdir().expect("a folder");
    let disk = Folder::new(folder.path(), true).expect("a disk");
    let file = disk.create("1.rec", 0).expect("a file").into_source().expect("a source");
    let drop_behind = loaded(1e9);
    let answer = drop_behind.hold(1, &(STRETCH_BYTES - 1..STRETCH_BYTES + 1), file);
    send(&drop_behind, 0..11);
    assert_eq!(due(&drop_behind), [2]);
    drop(answer);
    assert_eq!(due(&drop_behind), [0, 1]);
}

#[test]
fn nothing_goes_that_was_in_the_page_cache_or_came_from_a_slow_device() {
    let cached = DropBehind::new(400_000_000);
    cached.note_load(1, 0..LENGTH_BYTES, LENGTH_BYTES, Effort::default());
    let slow = loaded(100e6);
    for drop_behind in [&cached, &slow] {
        send(drop_behind, 0..20);
        assert!(due(drop_behind).is_empty());
    }
    assert!(slow.device_is_slow() && !cached.device_is_slow());
    (0..5).for_each(|_| load(&slow, 1e9));
    assert!(!slow.device_is_slow(), "it was only busy");
}

#[test]
fn a_slow_device_is_judged_anew_after_a_while() {
    let drop_behind = loaded(1e6);
    let later = Instant::now() + JUDGED_FOR;
    assert!(drop_behind.was_slow_lately(later - JUDGED_FOR) && !drop_behind.was_slow_lately(later));
    for is_slow in [true, false] {
        drop_behind.note_speed(Effort { read_bytes: MEASURED_BYTES / 2, took: Duration::from_millis(1) }, later);
        assert_eq!(drop_behind.device_is_slow(), is_slow);
    }
}

#[test]
fn the_memory_is_bounded() {
    let drop_behind = DropBehind::new(400_000_000);
    let effort = Effort { read_bytes: 1, took: Duration::ZERO };
    (0..100).for_each(|file_id| drop_behind.note_load(file_id, 0..LENGTH_BYTES, LENGTH_BYTES, effort));
    assert_eq!(drop_behind.state.lock().stretches.len(), MOST_STRETCHES);
}

#[test]
fn a_store_reads_again_from_the_device_what_it_has_dropped() {
    const RUN_BYTES: usize = 500_000;
    const RUNS: i64 = 200;
    for (fast_read_bytes_per_s, drops) in [(0, true), (u64::MAX, false)] {
        let folder = tempfile::tempdir().expect("a folder");
        let options = StoreOptions {
            fast_read_bytes_per_s,
            scan_bytes: 0,
            free_space_floor_bytes: Some(0),
            ..StoreOptions::new(folder.path())
        };
        let store = DiskStore::open(options).expect("open");
        let local_id = create(&store, 0);
        (0..RUNS).for_each(|offset| {
            write(&store, Write::Append(append_of(local_id, offset, 1, RUN_BYTES))).expect("append")
        });
        let (_, early) = store.reader().live_runs(local_id).expect("runs").flatten().nth(12).expect("a run");
        for pass in 0..2 {
            for from_offset in 0..RUNS {
                let request =
                    ReadRequest { local_id, from_offset, end_offset: RUNS, max_bytes: 1, most_bytes: usize::MAX };
                let answer = consume(&store, request).expect("read");
                assert!(answer.bytes() == content(local_id, from_offset, RUN_BYTES), "pass {pass}");
            }
        }
        let file = store.disk().open_for_read(&file_name(early.file_id), Through::Cache).expect("a file");
        let read_bytes = file.load(early.position, RUN_BYTES as u64).expect("load");
        // The system may drop pages by itself, so only one side is certain.
        assert!(!drops || read_bytes > 0, "is the temporary folder on a disk?");
        assert_eq!(store.reader().drop_behind.device_is_slow(), !drops);
    }
}
