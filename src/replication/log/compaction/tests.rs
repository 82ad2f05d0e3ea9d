//! Tests of single batches. `sim/compaction.rs` tests whole logs.

use bytes::Bytes;

use super::dirt::Rules;
use super::filter::{Filter, LastWrite, LastWrites, Left};
use super::key_map::KeyMap;
use super::markers::Markers;
use crate::log::transactions::AbortedTransaction;
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::compression::Compression;
use crate::protocol::record_batch::{BatchHeader, BatchView, TimestampType};
use crate::protocol::records::RecordReader;
use crate::store::RunInfo;

const NOW_MS: i64 = 1_000_000;
const RETENTION_MS: i64 = 100;

struct Log {
    newest: KeyMap,
    last_writes: LastWrites,
    markers: Markers,
    mapped_end: i64,
    clean_end: i64,
    cleanable_end: i64,
    now_ms: i64,
}

impl Log {
    /// The map holds the keys of offsets below 100.
    fn new(newest: &[(&str, i64)]) -> Self {
        let mut map = KeyMap::new(100, 1 << 20, 0.9);
        assert!(newest.iter().all(|(key, offset)| map.put(key.as_bytes(), *offset)));
        let (last_writes, markers) = (LastWrites::default(), Markers::default());
        Self {
            newest: map,
            last_writes,
            markers,
            mapped_end: 100,
            clean_end: i64::MAX,
            cleanable_end: 1000,
            now_ms: NOW_MS,
        }
    }

    fn left_of(&mut self, batch: &[u8]) -> Left {
        let filter = Filter {
            newest: &self.newest,
            mapped_end: self.mapped_end,
            clean_end: self.clean_end,
            cleanable_end: self.cleanable_end,
            last_writes: &self.last_writes,
            now_ms: self.now_ms,
            delete_retention_ms: RETENTION_MS,
            purgeable_end: i64::MAX,
            is_schemas_topic: false,
            epochs: &[],
        };
        let view = BatchView::parse(batch).unwrap();
        let fate = filter.fate(&view, &mut self.markers);
        filter.left_of(&view, fate, 1 << 20).unwrap()
    }
}

/// A batch at offset 10. Its timestamps are 500, 510 and so on.
fn batch(builder: BatchBuilder, records: &[(&str, Option<&str>)]) -> Bytes {
    let mut builder = builder.base_offset(10).leader_epoch(3);
    for (number, (key, value)) in (0..).zip(records) {
        builder.add(500 + 10 * number, Some(key.as_bytes()), value.map(str::as_bytes), &[(b"h", Some(b"x"))]);
    }
    builder.build().unwrap().freeze()
}

fn plain(records: &[(&str, Option<&str>)]) -> Bytes {
    batch(BatchBuilder::default(), records)
}

/// The header, and the offset, timestamp and key of each record.
fn told(left: &Left) -> (BatchHeader, Vec<(i64, i64, String)>) {
    let Left::Part(bytes) = left else { panic!("{left:?}") };
    let view = BatchView::parse(bytes).unwrap();
    view.check_crc().unwrap();
    let mut reader = RecordReader::new(&view, 1 << 20).unwrap();
    let mut records = Vec::new();
    while let Some(record) = reader.next() {
        let record = record.unwrap();
        assert_eq!(record.headers.len(), 1);
        records.push((record.offset, record.timestamp_ms, String::from_utf8(record.key.unwrap().to_vec()).unwrap()));
    }
    (view.header, records)
}

#[test]
fn older_records_go_and_the_rest_stays_where_it_was() {
    for codec in Compression::ALL {
        let mut log = Log::new(&[("a", 12), ("b", 50)]);
        let records = [("a", Some("1")), ("b", Some("2")), ("a", Some("3")), ("c", Some("4")), ("b", Some("5"))];
        let whole = batch(BatchBuilder::new(codec).producer(7, 1, 20), &records);
        let (header, left) = told(&log.left_of(&whole));
        assert_eq!(left, [(12, 520, "a".to_owned()), (13, 530, "c".to_owned())]);
        assert_eq!((header.base_offset, header.last_offset(), header.record_count), (10, 14, 2));
        assert_eq!(
            (header.producer_id, header.producer_epoch, header.base_sequence, header.last_sequence()),
            (7, 1, 20, 24)
        );
        assert_eq!((header.max_timestamp_ms, header.leader_epoch), (530, 3));
        assert_eq!(header.attributes.compression(), Ok(codec));
    }
}

#[test]
fn the_append_time_stays() {
    let mut log = Log::new(&[("a", 50)]);
    let whole = batch(BatchBuilder::default().log_append_time(900), &[("a", Some("1")), ("b", Some("2"))]);
    let (header, left) = told(&log.left_of(&whole));
    assert_eq!(left, [(11, 900, "b".to_owned())]);
    assert_eq!((header.timestamp_type(), header.max_timestamp_ms), (TimestampType::LogAppendTime, 900));
}

#[test]
fn what_the_map_does_not_cover_stays() {
    let mut log = Log::new(&[("a", 50)]);
    assert_eq!(log.left_of(&plain(&[("b", Some("1"))])), Left::Whole);
    log.mapped_end = 11;
    let (_, left) = told(&log.left_of(&plain(&[("a", Some("1")), ("a", None)])));
    assert_eq!(left, [(11, 510, "a".to_owned())]);
}

#[test]
fn tombstones_go_when_their_time_is_over() {
    let mut log = Log::new(&[("a", 10), ("b", 11)]);
    let first = log.left_of(&plain(&[("a", None), ("b", Some("1"))]));
    let (header, left) = told(&first);
    assert_eq!(header.delete_horizon_ms(), Some(NOW_MS + RETENTION_MS));
    assert_eq!(left, [(10, 500, "a".to_owned()), (11, 510, "b".to_owned())]);
    let Left::Part(first) = first else { panic!() };
    log.now_ms += RETENTION_MS - 1;
    assert_eq!(log.left_of(&first), Left::Whole, "its clock does not begin anew");
    log.now_ms += 1;
    let (header, left) = told(&log.left_of(&first));
    assert_eq!((left, header.delete_horizon_ms()), (vec![(11, 510, "b".to_owned())], Some(NOW_MS + RETENTION_MS)));
}

#[test]
fn a_tombstone_that_was_copied_with_its_horizon_gets_a_new_one() {
    let mut log = Log::new(&[("a", 10)]);
    let Left::Part(copied) = log.left_of(&plain(&[("a", None)])) else { panic!() };
    log.now_ms += RETENTION_MS;
    log.clean_end = 0;

    let kept = log.left_of(&copied);
    let (header, left) = told(&kept);
    assert_eq!((left.len(), header.delete_horizon_ms()), (1, Some(log.now_ms + RETENTION_MS)));
    let Left::Part(kept) = kept else { panic!() };
    log.now_ms += 1;
    assert_eq!(log.left_of(&kept), Left::Whole, "a retry of the pass writes nothing");
}

#[test]
fn headers_stay_that_tell_where_a_producer_or_the_log_is() {
    let mut log = Log::new(&[("a", 50)]);
    let whole = batch(BatchBuilder::new(Compression::Lz4).producer(7, 1, 20), &[("a", Some("1")), ("a", Some("2"))]);
    assert_eq!(log.left_of(&whole), Left::Nothing);
    log.last_writes.insert(7, LastWrite { producer_epoch: 1, last_offset: Some(11) });
    let emptied = log.left_of(&whole);
    let (header, left) = told(&emptied);
    assert_eq!((left.len(), header.size_bytes(), header.last_sequence(), header.last_offset()), (0, 61, 21, 11));
    assert_eq!((header.base_timestamp_ms, header.max_timestamp_ms, header.attributes.compression_id()), (-1, 510, 0));
    let Left::Part(emptied) = emptied else { panic!() };
    assert_eq!(log.left_of(&emptied), Left::Whole);
    log.last_writes.clear();
    assert_eq!(log.left_of(&emptied), Left::Nothing);
    log.cleanable_end = 12;
    assert_eq!(log.left_of(&emptied), Left::Whole);
}

fn marker(producer_id: i64, kind: i16) -> Bytes {
    let mut builder =
        BatchBuilder::default().base_offset(30).producer(producer_id, 1, -1).transactional(true).control(true);
    let key = [0i16.to_be_bytes(), kind.to_be_bytes()].concat();
    builder.add(700, Some(&key), Some(&[0; 6]), &[(b"h", None)]);
    builder.build().unwrap().freeze()
}

/// Aborted records are removed at once. Their marker is removed some time after the last of them.
#[test]
fn markers_outlive_what_they_mark() {
    let data = |producer_id| {
        batch(BatchBuilder::default().producer(producer_id, 1, 0).transactional(true), &[("a", Some("1"))])
    };
    let aborted = AbortedTransaction { producer_id: 7, first_offset: 10, last_offset: 30, last_stable_offset: 10 };
    let begin = || Log { markers: Markers::new(&[aborted], 0), ..Log::new(&[]) };
    let mut log = begin();
    assert_eq!(log.left_of(&data(7)), Left::Nothing);
    assert_eq!(log.left_of(&data(8)), Left::Whole);
    assert_eq!(log.left_of(&marker(7, 0)), Left::Whole);
    assert_eq!(log.left_of(&marker(8, 1)), Left::Whole);
    // In the next pass, both transactions have no batches any more.
    let mut log = begin();
    for (producer_id, kind) in [(7, 0), (8, 1)] {
        let left = log.left_of(&marker(producer_id, kind));
        assert_eq!(told(&left).0.delete_horizon_ms(), Some(NOW_MS + RETENTION_MS));
        let Left::Part(marker) = left else { panic!() };
        assert_eq!(log.left_of(&marker), Left::Whole);
        log.now_ms += RETENTION_MS;
        assert_eq!(log.left_of(&marker), Left::Nothing);
        log.now_ms = NOW_MS;
    }
}

#[test]
fn the_head_is_left_alone() {
    let rules = Rules { min_lag_ms: 0, max_lag_ms: i64::MAX, head_bytes: 1000, head_ms: 500, min_ratio: 0.5 };
    let run = RunInfo { base_offset: 0, last_offset: 9, max_timestamp_ms: NOW_MS - 100, length_bytes: 10 };
    let allow = |rules: Rules, bytes_after, stable_offset| rules.allow(&run, bytes_after, stable_offset, NOW_MS);
    assert!(!allow(rules, 999, 10) && allow(rules, 1000, 10) && !allow(rules, 1000, 9));
    assert!(allow(Rules { head_ms: 100, ..rules }, 0, 10));
    assert!(
        !allow(Rules { min_lag_ms: 101, ..rules }, 1000, 10) && allow(Rules { min_lag_ms: 100, ..rules }, 1000, 10)
    );
}
