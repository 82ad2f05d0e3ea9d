use std::cell::Cell;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;

use super::*;
use crate::conformance::{append_of, content, create, write, write_all};
use crate::disk::{DiskStore, StoreOptions};
use crate::format::record_file::file_name;
use crate::io::{BLOCK_BYTES, Through};
use crate::read::test_consumer::{Answer, consume, consume_all};
use crate::types::piece::Piece;
use crate::{ReadRequest, StoreError, Write};

const CHUNK_BYTES: u64 = 64 * 1024;
const MOST_CHUNKS: u64 = 32;
const FILE_CHUNKS: u64 = 1000;

fn byte_at(position: u64) -> u8 {
    (position / BLOCK_BYTES as u64 % 251) as u8
}

fn chunks(numbers: Range<u64>) -> Range<u64> {
    numbers.start * CHUNK_BYTES..numbers.end * CHUNK_BYTES
}

/// Scans of one file, which count the device's reads.
struct Subject {
    scans: Scans,
    now: Instant,
    reads: Cell<u64>,
    fails: bool,
}

impl Subject {
    fn new() -> Self {
        let scans = Scans::new(CHUNK_BYTES as usize, (MOST_CHUNKS * CHUNK_BYTES) as usize);
        Subject { scans, now: Instant::now(), reads: Cell::new(0), fails: false }
    }

    /// Reads a part, and as much again ahead.
    fn read(&self, partition: u64, part: Range<u64>) -> Option<Window> {
        self.read_shape(partition, &Shape::among(2, 100, part))
    }

    fn read_shape(&self, partition: u64, shape: &Shape) -> Option<Window> {
        let part = shape.span.clone();
        let read = |position: u64, room: &mut [u8]| {
            self.reads.set(self.reads.get() + 1);
            room.chunks_mut(BLOCK_BYTES)
                .zip((position..).step_by(BLOCK_BYTES))
                .for_each(|(block, at)| block.fill(byte_at(at)));
            if self.fails { Err(io::Error::other("on purpose")) } else { Ok(()) }
        };
        let scan = Scan { local_id: LocalId(partition), file_id: 1, end: FILE_CHUNKS * CHUNK_BYTES - 100, read: &read };
        let suits = self.scans.suit(shape, self.now);
        let window = self.scans.window(&scan, shape, suits, self.now)?;
        let bytes = window.bytes(part.clone()).expect("the bytes");
        assert_eq!(
            (bytes[0], bytes[(part.end - part.start - 1) as usize]),
            (byte_at(part.start), byte_at(part.end - 1))
        );
        if suits {
            self.scans.read_ahead(&scan, &(part.end..2 * part.end - part.start), self.now);
        }
        Some(window)
    }

    /// Two partitions are read, the second so many chunks behind the first. Returns whether scans did all of it.
    fn read_apart(&self, behind: u64) -> bool {
        (0..500).all(|number: u64| {
            let second = number.checked_sub(behind).map(|number| (1, number));
            [(0, number)]
                .into_iter()
                .chain(second)
                .all(|(partition, at)| self.read(partition, chunks(at..at + 1)).is_some())
        })
    }

    fn kept_chunks(&self) -> u64 {
        self.scans.state.lock().kept.len() as u64
    }
}

#[test]
fn all_partitions_share_one_read_of_each_chunk() {
    for (wide, most_kept) in [(2, 5), (12, 25)] {
        let subject = Subject::new();
        for from in (0..240).step_by(wide as usize) {
            (0..6).for_each(|partition| drop(subject.read(partition, chunks(from..from + wide)).expect("a scan")));
        }
        assert_eq!(subject.reads.get(), 240 + wide);
        assert!(subject.kept_chunks() <= most_kept, "{} chunks", subject.kept_chunks());
    }
}

#[test]
fn the_memory_grows_for_readers_that_are_a_little_apart() {
    let subject = Subject::new();
    assert!(subject.read_apart(8));
    assert!(subject.reads.get() < 530, "{} reads", subject.reads.get());
}

#[test]
fn readers_that_are_far_apart_are_left_to_the_page_cache_for_a_while() {
    let mut subject = Subject::new();
    assert!(!subject.read_apart(100));
    assert!(subject.reads.get() < 170 && subject.kept_chunks() <= MOST_CHUNKS, "{} reads", subject.reads.get());
    subject.now += KEPT_FOR;
    subject.scans.release(subject.now);
    assert!(subject.kept_chunks() == 0 && subject.read(0, chunks(0..1)).is_none());
    subject.now += PAUSE;
    assert!(subject.read_apart(1));
}

#[test]
fn later_consumers_neither_end_the_scans_nor_need_more_memory() {
    let subject = Subject::new();
    assert!((0..8).all(|_| subject.read_apart(1)));
    assert!(subject.kept_chunks() <= 5, "{} chunks", subject.kept_chunks());
}

#[test]
fn an_unsent_answer_keeps_its_chunks_and_no_others() {
    let mut subject = Subject::new();
    let part = CHUNK_BYTES - 10..2 * CHUNK_BYTES + 10;
    let answer: Vec<Piece> =
        subject.read(5, part.clone()).expect("a scan").slices(part.clone()).map(Piece::File).collect();
    assert!(subject.read_apart(1));
    subject.scans.release(subject.now);
    assert!(subject.kept_chunks() > 3, "they were used a moment ago");
    subject.now += KEPT_FOR;
    subject.scans.release(subject.now);
    assert_eq!(subject.kept_chunks(), 3);
    assert!(
        answer.iter().map(|piece| piece.in_memory().expect("in memory")).collect::<Vec<_>>().concat()
            == part.map(byte_at).collect::<Vec<_>>()
    );
    drop(answer);
    subject.scans.release(subject.now);
    assert_eq!(subject.kept_chunks(), 0);
}

#[test]
fn clients_that_read_no_answers_cannot_take_more_than_the_limit() {
    let subject = Subject::new();
    let answers: Vec<Window> = (0..100).map_while(|number| subject.read(0, chunks(number..number + 1))).collect();
    assert_eq!((answers.len() as u64, subject.kept_chunks()), (MOST_CHUNKS, MOST_CHUNKS));
}

#[test]
fn the_sections_of_a_file_are_equally_long() {
    let scans = Subject::new().scans;
    // A section has at most three chunks.
    let ends = |positions: [u64; 3], file_chunks| {
        positions.map(|at| scans.end_of_section(at * CHUNK_BYTES, file_chunks * CHUNK_BYTES) / CHUNK_BYTES)
    };
    assert_eq!(ends([0, 1, 2], 9), [3, 3, 6]);
    assert_eq!(ends([0, 2, 3], 4), [2, 4, 6]);
}

#[test]
fn only_reads_of_a_fitting_length_begin_a_scan() {
    let mut subject = Subject::new();
    let end = FILE_CHUNKS * CHUNK_BYTES - 100;
    for part in [10..20, chunks(0..MOST_CHUNKS / 2), end - 20_000..end + 1] {
        assert!(subject.read(0, part).is_none());
    }
    assert_eq!(subject.reads.get(), 0);
    assert!(subject.read(0, end - 20_000..end).is_some() && subject.read(0, end - 10..end).is_some());
    subject.fails = true;
    assert!(subject.read(0, chunks(0..1)).is_none());
    subject.fails = false;
    assert!(subject.read(0, chunks(0..1)).is_some());
}

#[test]
fn a_reader_without_neighbours_is_left_to_the_page_cache_for_a_while() {
    let mut subject = Subject::new();
    // Reads some of twenty partitions, section by section.
    let read = |subject: &Subject, partitions: u64| {
        let read_section = |from| {
            let shape = Shape::among(20, 8_000, chunks(from..from + 4));
            (0..partitions).all(|partition| subject.read_shape(partition, &shape).is_some())
        };
        (0..100).step_by(4).all(read_section)
    };
    assert!(!read(&subject, 1));
    assert!(subject.reads.get() <= 32, "{} reads", subject.reads.get());
    assert!(subject.read(0, chunks(500..501)).is_some(), "others go on");
    subject.now += PAUSE;
    assert!(read(&subject, 20));
}

#[test]
fn readers_that_come_late_still_count_as_neighbours() {
    let subject = Subject::new();
    // Four pairs of partitions follow each other. One or two pairs want too little of a chunk, but all four want enough.
    for section in 0..60_u64 {
        for (partitions, section) in (0..4).map(|pair| (2 * pair..2 * pair + 2, section.checked_sub(2 * pair))) {
            let Some(from) = section.map(|section| 2 * section) else { continue };
            let shape = Shape::among(40, 8_000, chunks(from..from + 2));
            assert!(
                partitions.into_iter().all(|partition| subject.read_shape(partition, &shape).is_some()),
                "at {from}"
            );
        }
    }
}

/// Runs that are sent from their chunk and runs that are copied, in turns.
const RUN_BYTES: [usize; 2] = [40_000, 1_000];
const RUNS: i64 = 2000;
const RUNS_PER_READ: i64 = 100;

fn run_at(local_id: LocalId, offset: i64) -> Bytes {
    content(local_id, offset, RUN_BYTES[offset as usize % 2])
}

/// A store with one partition. None of its records are in the page cache.
fn filled(path: &Path, fast_read_bytes_per_s: u64) -> (DiskStore, LocalId) {
    let options = StoreOptions {
        fast_read_bytes_per_s,
        scan_bytes: 32 << 20,
        free_space_floor_bytes: Some(0),
        ..StoreOptions::new(path)
    };
    let store = DiskStore::open(options).expect("open");
    let local_id = create(&store, 0);
    // The end of the newest file is no whole chunk, so more is written than read.
    for offset in 0..RUNS + 300 {
        write(&store, Write::Append(append_of(local_id, offset, 1, RUN_BYTES[offset as usize % 2]))).expect("append");
    }
    for name in store.disk().list().expect("the files") {
        store.disk().open_for_read(&name, Through::Cache).into_iter().for_each(|file| file.drop_cache());
    }
    (store, local_id)
}

fn read(store: &DiskStore, local_id: LocalId, from_offset: i64) -> Result<Answer, StoreError> {
    let end_offset = from_offset + RUNS_PER_READ;
    consume(store, ReadRequest { local_id, from_offset, end_offset, max_bytes: 1_000_000, most_bytes: usize::MAX })
}

/// Reads everything. Returns the share of the bytes that came from the memory for scans.
fn scanned_share(store: &DiskStore, local_id: LocalId) -> f64 {
    let (mut scanned_bytes, mut all_bytes, mut offset) = (0, 0, 0);
    while offset < RUNS {
        let answer = read(store, local_id, offset).expect("read");
        for run in answer.runs() {
            assert!(run.pieces.concat() == run_at(local_id, offset), "offset {offset}");
            offset += 1;
        }
        let is_scanned = |piece: &&Piece| piece.memory_bytes() == 0 && piece.in_memory().is_some();
        scanned_bytes += answer.pieces.iter().filter(is_scanned).map(Piece::len).sum::<usize>();
        all_bytes += answer.pieces.iter().map(Piece::len).sum::<usize>();
    }
    scanned_bytes as f64 / all_bytes as f64
}

#[test]
fn a_store_keeps_in_the_page_cache_only_what_a_slow_device_has_delivered() {
    for (fast_read_bytes_per_s, is_kept) in [(0, false), (u64::MAX, true)] {
        let folder = tempfile::tempdir().expect("a folder");
        let (store, local_id) = filled(folder.path(), fast_read_bytes_per_s);
        for _ in 0..2 {
            let share = scanned_share(&store, local_id);
            assert!(share > 0.9, "{share}: has the temporary folder direct IO?");
        }
        let (_, run) = store.reader().live_runs(local_id).expect("runs").flatten().next().expect("a run");
        let file = store.disk().open_for_read(&file_name(run.file_id), Through::Cache).expect("a file");
        assert_eq!(file.is_cached(1 << 20, 8 << 20), is_kept);
    }
}

#[test]
fn the_partitions_of_a_large_topic_end_their_reads_at_the_same_place() {
    const ROUNDS: i64 = 60;
    let folder = tempfile::tempdir().expect("a folder");
    let options = StoreOptions { scan_chunk_bytes: 64 << 10, scan_bytes: 5 << 20, ..StoreOptions::new(folder.path()) };
    let store = DiskStore::open(StoreOptions { free_space_floor_bytes: Some(0), ..options }).expect("open");
    let ids: Vec<LocalId> = (0..10).map(|partition| create(&store, partition)).collect();
    for offset in 0..ROUNDS {
        write_all(&store, ids.iter().map(|id| Write::Append(append_of(*id, offset, 1, 10_000))).collect())
            .expect("append");
    }
    let request = |local_id| ReadRequest {
        local_id,
        from_offset: 0,
        end_offset: ROUNDS,
        max_bytes: 1 << 20,
        most_bytes: 1 << 20,
    };
    for local_id in &ids {
        let answer = consume(&store, request(*local_id)).expect("read");
        assert!((4..=6).contains(&answer.runs().len()), "a section has about 512 KiB");
        assert!(answer.pieces.iter().all(|piece| piece.in_memory().is_some()), "it was no scan");
    }
    let read_from = |local_id, from_offset| {
        let runs = consume(&store, ReadRequest { from_offset, ..request(local_id) }).expect("read").runs();
        runs.last().expect("runs").info.last_offset + 1
    };
    let ahead = (0..2).fold(0, |from_offset, _| read_from(ids[0], from_offset));
    assert!((9..=12).contains(&ahead), "two sections end at {ahead}");
    assert!((ahead - 1..=ahead).contains(&read_from(ids[1], 0)), "one read catches up, and goes no further");
    assert_eq!(consume_all(&store, request(ids[0])).expect("read").len(), ROUNDS as usize);
}

#[test]
fn a_scan_ends_before_a_damaged_run() {
    // A short run, and a long one.
    for damaged in [46, 47] {
        let folder = tempfile::tempdir().expect("a folder");
        let (store, local_id) = filled(folder.path(), 0);
        let (_, run) = store.reader().live_runs(local_id).expect("runs").flatten().nth(damaged).expect("a run");
        let file =
            std::fs::File::options().write(true).open(folder.path().join("records").join(file_name(run.file_id)));
        file.expect("a file").write_all_at(b"wrong", run.position + 500).expect("write");
        let answer = read(&store, local_id, 40).expect("the runs before it");
        assert!(answer.pieces.iter().all(|piece| piece.in_memory().is_some()), "it was no scan");
        assert!(
            answer.bytes() == (40..damaged as i64).map(|offset| run_at(local_id, offset)).collect::<Vec<_>>().concat()
        );
        assert!(matches!(read(&store, local_id, damaged as i64), Err(StoreError::BrokenRun { .. })));
    }
}
