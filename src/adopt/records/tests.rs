//! The readers of Kafka's files with cut and changed bytes, and the rare cases of each step.
//! `compat-tests/adopt/` has the tests with volumes of real Kafkas.

use bytes::BufMut;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

use super::gaps::Evidence;
use super::listing::{file_name, names};
use super::side_files::{CLEAN_ENDS, CLEAN_STOP, EPOCHS, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS, TOPIC_ID};
use super::*;
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::record::{PartitionState, Record};
use crate::cluster::{Delta, MetadataImage};
use crate::log::compaction::CLEAN_END;
use crate::log::epochs::EpochEntry;
use crate::log::transactions::AbortedTransaction;
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::end_marker::EndMarker;
use crate::protocol::message_set;
use crate::protocol::record_batch::{BatchView, Batches, TimestampType, stamp};
use crate::replica::partition::GivenUp;
use crate::replica::rows;
use crate::store::disk::{DiskStore, StoreOptions};
use crate::store::sim::Random;
use crate::store::{Append, Durability, LocalId, ReadRequest, RecordStore, StateKind, StateRow, Write};
use crate::transaction::records;
use crate::transaction::state::{Begun, Phase, Transaction};
use crate::types::TopicIdPartition;
use crate::types::crc::crc32c;

const EPOCH: i32 = 3;
const END: i64 = 30;
/// The producer has this aborted transaction, and an open one at offset 25.
const ABORTED: AbortedTransaction =
    AbortedTransaction { producer_id: 7, first_offset: 12, last_offset: 14, last_stable_offset: 15 };

/// Each batch has one record.
fn batch(offset: i64, epoch: i32, text: &str) -> Vec<u8> {
    let mut builder = match offset {
        12 | 25 => BatchBuilder::default().producer(7, 0, i32::from(offset == 25)).transactional(true),
        _ => BatchBuilder::default(),
    };
    builder.add(1000 + offset, None, Some(format!("{text} {offset}").as_bytes()), &[]);
    let marker = EndMarker { producer_id: 7, producer_epoch: 0, coordinator_epoch: 1, committed: false };
    let mut bytes = if offset == 14 { marker.encode(1014) } else { builder.build() }.unwrap();
    stamp(&mut bytes, offset, epoch, TimestampType::CreateTime, 1000 + offset).unwrap();
    bytes.to_vec()
}

fn batches(offsets: std::ops::Range<i64>, text: &str) -> Vec<u8> {
    offsets.flat_map(|offset| batch(offset, EPOCH, text)).collect()
}

fn snapshot(sequence: i32, last_offset: i64, open_since: i64) -> Vec<u8> {
    let mut body = Vec::new();
    for (number, bytes) in
        [(1, 4), (7, 8), (0, 2), (sequence.into(), 4), (last_offset, 8), (0, 4), (1000, 8), (1, 4), (open_since, 8)]
    {
        body.put_int(number, bytes);
    }
    [&[0, 1][..], &crc32c(&body).to_be_bytes(), &body].concat()
}

fn name(offset: i64, kind: &str) -> String {
    format!("t-0/{}", file_name(offset, kind))
}

type Files = BTreeMap<String, Vec<u8>>;

/// A partition with three segments.
fn files(stopped_cleanly: bool) -> Files {
    let mut files = Files::new();
    for base in [0, 10, 20] {
        let position = batches(base..base + 7, "old").len() as u32;
        files.insert(name(base, "log"), batches(base..base + 10, "old"));
        files.insert(name(base, "index"), [7_u32.to_be_bytes(), position.to_be_bytes()].concat());
        files.insert(name(base, "timeindex"), [&(1009 + base).to_be_bytes()[..], &9_u32.to_be_bytes()].concat());
    }
    files.insert(name(10, "txnindex"), [vec![0, 0], [7, 12, 14, 15].map(i64::to_be_bytes).concat()].concat());
    files.insert(name(20, "snapshot"), snapshot(0, 12, -1));
    files.insert(format!("t-0/{EPOCHS}"), format!("0\n1\n{EPOCH} 0\n").into());
    files.insert(RECOVERY_POINTS.into(), format!("0\n1\nt 0 {}\n", if stopped_cleanly { END } else { 10 }).into());
    if stopped_cleanly {
        files.insert(name(END, "snapshot"), snapshot(1, 25, 25));
        files.insert(CLEAN_STOP.into(), Vec::new());
    }
    files
}

struct Volume(tempfile::TempDir);

impl Volume {
    fn with(files: &Files) -> Self {
        let volume = Volume(tempfile::tempdir().unwrap());
        fs::create_dir(volume.path("t-0")).unwrap();
        files.iter().for_each(|(name, bytes)| fs::write(volume.path(name), bytes).unwrap());
        volume
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn log(&self) -> Result<KafkaLog, RecordsError> {
        survey(self.0.path(), &|_, _| ()).map(|mut found| found.partitions.remove(0))
    }

    fn adopt(&self) -> Arc<dyn RecordStore> {
        let options = StoreOptions {
            free_space_floor_bytes: Some(0),
            ballast_bytes: Some(0),
            ..StoreOptions::new(&self.path("home"))
        };
        let (store, found) = (DiskStore::open(options).unwrap(), survey(self.0.path(), &|_, _| ()).unwrap());
        import(
            &found,
            &store,
            &|_| Some(Target { topic_id: Uuid::max(), leader_epoch: EPOCH, mends_from: None, is_compacted: false }),
            0,
            &|_, _| (),
        )
        .unwrap();
        Arc::new(store)
    }

    /// Returns the content of all segments.
    fn go_back(&self, store: Arc<dyn RecordStore>) -> Vec<u8> {
        (0..2).for_each(|_| drop(give_back(std::slice::from_ref(&store), &Layout::default(), 0, &|_, _| ()).unwrap()));
        (0..2).for_each(|_| install(store.path()).unwrap());
        let segments = names(&self.path("t-0")).unwrap().into_iter().filter(|name| name.ends_with(".log"));
        segments.flat_map(|name| fs::read(self.path("t-0").join(name)).unwrap()).collect()
    }
}

/// The runs from an offset on, up to the first damaged one.
fn read(store: &dyn RecordStore, from_offset: i64) -> Result<Vec<u8>, StoreError> {
    let local_id = store.partitions()?[0].local_id;
    let request = ReadRequest { local_id, from_offset, end_offset: i64::MAX, max_bytes: 1 << 20, most_bytes: 1 << 20 };
    let runs = tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(store.read(request))?;
    Ok(runs.into_iter().flat_map(|run| run.pieces).flatten().collect())
}

fn write(store: &dyn RecordStore, write: Write) {
    submit(store, write.at(store.partitions().unwrap()[0].local_id));
}

fn submit(store: &dyn RecordStore, write: Write) {
    let (sender, receiver) = std::sync::mpsc::channel();
    store.submit(write, Durability::Written, Box::new(move |result| sender.send(result).unwrap())).unwrap();
    receiver.recv().unwrap().unwrap();
}

/// As a leader with a new epoch does it.
fn append(store: &dyn RecordStore, offsets: std::ops::Range<i64>) {
    let (key, value) = EpochEntry { epoch: EPOCH + 1, start_offset: offsets.start }.row();
    let append = Append {
        local_id: LocalId(0),
        base_offset: offsets.start,
        last_offset: offsets.end - 1,
        leader_epoch: EPOCH + 1,
        max_timestamp_ms: 0,
        batches: offsets.flat_map(|offset| batch(offset, EPOCH + 1, "new")).collect(),
        state: vec![StateRow { kind: StateKind::LeaderEpoch, key, value: Some(value) }],
        may_leave_gap: true,
        may_use_reserve: false,
        checked_end: None,
    };
    write(store, Write::Append(append));
}

/// Cuts the bytes or changes one. Returns where.
fn spoil(random: &mut Random, bytes: &mut Vec<u8>) -> usize {
    let at = random.below(bytes.len() as u64) as usize;
    match random.once_in(3) {
        true => bytes.truncate(at),
        false => bytes[at] ^= 1 << random.below(8),
    }
    at
}

#[test]
fn the_batches_tell_what_a_spoiled_index_or_snapshot_does_not() {
    for seed in 0..300 {
        let (mut random, mut files) = (Random::new(seed), files(seed % 2 == 0));
        let is_spoiled = |name: &&String| [".index", ".timeindex", ".snapshot"].iter().any(|kind| name.ends_with(kind));
        for name in files.keys().filter(is_spoiled).cloned().collect::<Vec<_>>() {
            match random.below(6) {
                0 => drop(files.remove(&name)),
                1 => _ = spoil(&mut random, files.get_mut(&name).unwrap()),
                _ => {}
            }
        }
        let log = Volume::with(&files).log().unwrap();
        let (state, producer) = (&log.recovered.producers, &log.recovered.producers.entries[&7]);
        assert_eq!((log.end_offset, &state.aborted[..]), (END, &[ABORTED][..]), "seed {seed}");
        assert_eq!((producer.last_sequence(), producer.current_txn_first_offset), (1, Some(25)), "seed {seed}");
        let is_late_enough = |content: recovery::Content| content.max_timestamp_ms >= 999 + content.end_offset;
        assert!(log.recovered.segments.iter().all(|segment| is_late_enough(segment.content)), "seed {seed}");
    }
}

#[test]
fn any_spoiled_file_gives_a_refusal_or_a_log_that_fits_together() {
    for seed in 0..300 {
        let (mut random, mut files) = (Random::new(seed), files(seed % 2 == 0));
        let mut all: Vec<_> = files.values_mut().filter(|bytes| !bytes.is_empty()).collect();
        let chosen = all.swap_remove(random.below(all.len() as u64) as usize);
        spoil(&mut random, chosen);
        let Ok(log) = Volume::with(&files).log() else { continue };
        let segments = &log.recovered.segments;
        assert!(segments.is_sorted_by(|one, next| one.content.end_offset <= next.files.base_offset), "seed {seed}");
        let mut known = log.recovered.producers.entries.values().flat_map(|producer| &producer.batches);
        assert!(known.all(|batch| batch.last_offset < log.end_offset), "seed {seed}");
        assert!(log.end_offset >= if seed % 2 == 0 { END } else { 10 }, "seed {seed}: synced offsets are gone");
    }
}

#[test]
fn a_spoiled_segment_gives_errors_or_fewer_records_but_no_wrong_one() {
    for seed in 0..24 {
        let (mut random, mut files) = (Random::new(seed), files(seed % 2 == 0));
        let spoiled = seed as i64 % 3 * 10;
        spoil(&mut random, files.get_mut(&name(spoiled, "log")).unwrap());
        let volume = Volume::with(&files);
        if volume.log().is_err() {
            continue;
        }
        let store = volume.adopt();
        for base in [0, 10, 20] {
            let found = read(&*store, base).unwrap_or_default();
            let must_be_whole = base < spoiled || (base > spoiled && seed % 2 == 0);
            assert!(!must_be_whole || found.starts_with(&batches(base..base + 10, "old")), "seed {seed}");
            for found in Batches::new(&found).map(Result::unwrap) {
                assert_eq!(
                    found.bytes,
                    batch(found.header.base_offset, found.header.leader_epoch, "old"),
                    "seed {seed}"
                );
            }
        }
    }
}

#[test]
fn an_interrupted_compaction_counts_only_if_all_its_files_were_ready() {
    let mut files = files(false);
    files.insert(name(0, "log.swap"), batches(18..20, "old"));
    files.insert(name(0, "log.deleted"), b"anything".into());
    let volume = Volume::with(&files);
    assert_eq!(read(&*volume.adopt(), 0), Ok(batches(18..END, "old")));
    files.insert(name(0, "index.cleaned"), Vec::new());
    let volume = Volume::with(&files);
    assert_eq!(read(&*volume.adopt(), 0), Ok(batches(0..END, "old")));
}

#[test]
fn only_an_unfinished_import_begins_anew() {
    let volume = Volume::with(&files(true));
    drop(volume.adopt());
    fs::write(volume.path("home/import.unfinished"), "").unwrap();
    append(&*volume.adopt(), END..32);
    let store = volume.adopt();
    assert_eq!(store.partitions().unwrap().iter().map(|row| row.log_end_offset).collect::<Vec<_>>(), [32]);
    (0..2).for_each(|_| finish(&*store).unwrap());
    assert!(read(&*store, 0).unwrap().starts_with(&batches(0..END, "old")));
    assert!(names(volume.0.path()).unwrap().iter().eq(["home"]));
}

#[test]
fn kafka_gets_new_batches_in_the_place_of_a_torn_end_and_of_truncated_ones() {
    for is_torn in [true, false] {
        let mut files = files(!is_torn);
        if is_torn {
            files.get_mut(&name(10, "log")).unwrap().truncate(batches(10..17, "old").len() + 30);
        }
        let volume = Volume::with(&files);
        let store = volume.adopt();
        assert_eq!(store.partitions().unwrap()[0].log_end_offset, if is_torn { 17 } else { END });
        write(&*store, Write::Truncate { local_id: LocalId(0), end_offset: 17, state: Vec::new() });
        append(&*store, 17..35);
        let borrowed = fs::File::open(volume.path(&name(10, "log"))).unwrap();
        assert!(volume.go_back(store) == [batches(0..17, "old"), batches(17..35, "new")].concat());
        assert_eq!(borrowed.metadata().unwrap().len() < files[&name(10, "log")].len() as u64, is_torn);
        assert!(!volume.path(CLEAN_STOP).exists(), "an old Kafka would not read the new segment");
        assert!(!volume.path(&name(20, "snapshot")).exists() && !volume.path(&name(10, "index")).exists());
    }
}

#[test]
fn kafka_never_loses_committed_records_to_a_truncation() {
    let mut files = files(true);
    files.insert(HIGH_WATERMARKS.into(), b"0\n1\nt 0 18\n".to_vec());
    let volume = Volume::with(&files);
    let store = volume.adopt();
    write(&*store, Write::Truncate { local_id: LocalId(0), end_offset: 17, state: Vec::new() });
    let error = give_back(&[store], &Layout::default(), 0, &|_, _| ()).unwrap_err();
    assert!(error.to_string().contains("committed records from offset 17"), "{error}");
}

#[test]
fn kafka_gets_the_whole_log_if_new_records_have_gone() {
    for first in [5, 35] {
        let volume = Volume::with(&files(true));
        let store = volume.adopt();
        append(&*store, 32..35);
        write(&*store, Write::SetLogStart { local_id: LocalId(0), log_start_offset: first, state: Vec::new() });
        assert!(volume.go_back(store) == [batches(first..END, "old"), batches(first.max(32)..35, "new")].concat());
        let log = volume.log().unwrap();
        assert_eq!((log.start_offset, log.end_offset), (first, 35));
        assert_eq!(fs::read_to_string(volume.path(LOG_STARTS)).unwrap(), format!("0\n1\nt 0 {first}\n"));
    }
}

#[test]
fn kafka_does_not_resume_a_move_from_before_the_swap() {
    let volume = Volume::with(&files(true));
    let unfinished = volume.path(&format!("t-1.{}-future", "a".repeat(32)));
    fs::create_dir(&unfinished).unwrap();
    volume.go_back(volume.adopt());
    assert!(!unfinished.exists());
}

#[test]
fn kafka_gets_a_partition_anew_if_an_index_has_changed_during_the_trial() {
    let files = files(true);
    let volume = Volume::with(&files);
    let stores = [volume.adopt()];
    let changed_partitions = || give_back(&stores, &Layout::default(), 0, &|_, _| ()).unwrap().partitions;
    assert_eq!(changed_partitions(), 0);

    for name in ["index", "timeindex", "txnindex"].map(|kind| name(10, kind)) {
        for at in 0..files[&name].len() {
            let mut changed = files[&name].clone();
            changed[at] ^= 4;
            fs::write(volume.path(&name), changed).unwrap();
            assert_eq!(changed_partitions(), 1, "{name} at {at}");
        }
        fs::write(volume.path(&name), &files[&name]).unwrap();
    }

    // The snapshots have the open transaction.
    // This volume looks like one of Kafka 1.1, which builds no missing index.
    let all_indexes = ["index", "timeindex", "txnindex"].map(|kind| name(10, kind)).to_vec();
    for lost in [all_indexes, vec![name(10, "timeindex")], vec![name(20, "snapshot"), name(END, "snapshot")]] {
        lost.iter().for_each(|name| fs::remove_file(volume.path(name)).unwrap());
        assert_eq!(changed_partitions(), 1, "{lost:?}");
        lost.iter().for_each(|name| fs::write(volume.path(name), &files[name]).unwrap());
    }
}

#[test]
fn a_huge_message_of_an_old_format_is_no_torn_end() {
    let mut builder = BatchBuilder::default();
    builder.add(1000, None, Some(&vec![0; 129 << 20]), &[]);
    let huge =
        message_set::from_batch(&BatchView::parse(&builder.build().unwrap()).unwrap(), 1, 0, usize::MAX).unwrap();
    let files = Files::from([(name(0, "log"), [huge, batches(1..3, "old")].concat())]);

    let log = Volume::with(&files).log().unwrap();
    assert_eq!(log.end_offset, 3);
}

#[test]
fn a_segment_with_too_many_offsets_is_refused_and_not_cut() {
    let far = 3_000_000_000;
    let files = Files::from([
        (name(0, "log"), [batches(0..1, "old"), batches(far..far + 1, "old")].concat()),
        (name(far + 1, "log"), batches(far + 1..far + 2, "old")),
    ]);
    let refusal = Volume::with(&files).log().map(drop).unwrap_err().to_string();
    assert!(refusal.contains("spans more than 2^31 offsets"), "{refusal}");
}

#[test]
fn kafka_gets_no_segment_whose_last_batch_has_another_offset() {
    for (stopped_cleanly, base) in [(true, 0), (true, 20), (false, 0), (false, 20)] {
        let volume = Volume::with(&files(stopped_cleanly));
        let stores = [volume.adopt()];
        let mut segment = batches(base..base + 10, "old");
        segment[batches(base..base + 9, "old").len() + 6] ^= 1;
        fs::write(volume.path(&name(base, "log")), segment).unwrap();

        let refusal = give_back(&stores, &Layout::default(), 0, &|_, _| ()).unwrap_err().to_string();
        assert!(refusal.contains("has damaged records"), "{stopped_cleanly} {base}: {refusal}");
    }
}

#[test]
fn the_way_back_corrects_a_changed_topic_id_and_changed_checkpoints() {
    let mut files = files(true);
    files.insert(CLEAN_ENDS.into(), "0\n1\nt 0 10\n".into());
    let volume = Volume::with(&files);
    let store = volume.adopt();

    fs::write(volume.path(CLEAN_ENDS), "0\n1\nt 0 30\n").unwrap();
    fs::write(volume.path(HIGH_WATERMARKS), "0\n1\nt 0 3p\n").unwrap();
    fs::write(volume.path("t-0").join(TOPIC_ID), "version: 0\ntopic_id: O____________________w\n").unwrap();
    assert_eq!(volume.go_back(store), batches(0..END, "old"));

    let log = volume.log().unwrap();
    assert_eq!((log.topic_id, log.clean_end), (Some(Uuid::max()), Some(10)));
    assert_eq!(fs::read(volume.path(HIGH_WATERMARKS)).unwrap(), b"0\n0\n");
}

/// Kafka would remove their tombstones, and keep them.
#[test]
fn kafka_compacts_again_where_old_values_have_come_back() {
    let mut files = files(true);
    files.insert(CLEAN_ENDS.into(), "0\n1\nt 0 10\n".into());
    let volume = Volume::with(&files);
    let store = volume.adopt();

    write(&*store, Write::State { local_id: LocalId(0), state: vec![rows::row(CLEAN_END, None)] });
    volume.go_back(store);

    assert_eq!(volume.log().unwrap().clean_end, Some(0));
}

#[test]
fn a_wrong_time_index_does_not_make_a_segment_look_older() {
    let mut builder = BatchBuilder::default();
    builder.add(5000, None, Some(b"old 4"), &[]);
    let mut newest = builder.build().unwrap();
    stamp(&mut newest, 4, EPOCH, TimestampType::CreateTime, 5000).unwrap();

    let mut files = files(true);
    files.insert(name(0, "log"), [batches(0..4, "old"), newest.to_vec(), batches(5..10, "old")].concat());
    for indexed_ms in [5000_i64, 4000, 900] {
        files.insert(name(0, "timeindex"), [&indexed_ms.to_be_bytes()[..], &4_u32.to_be_bytes()].concat());
        assert_eq!(Volume::with(&files).log().unwrap().recovered.segments[0].content.max_timestamp_ms, 5000);
    }
}

#[test]
fn kafka_gets_no_bytes_behind_the_last_batch_of_a_closed_segment() {
    for stopped_cleanly in [true, false] {
        let mut files = files(stopped_cleanly);
        files.get_mut(&name(10, "log")).unwrap().extend([0; 4096]);
        let volume = Volume::with(&files);
        assert_eq!(volume.go_back(volume.adopt()), batches(0..END, "old"));
    }
}

#[test]
fn a_lost_checkpoint_of_epochs_is_not_taken_for_a_truncation() {
    let mut files = files(true);
    files.insert(HIGH_WATERMARKS.into(), format!("0\n1\nt 0 {END}\n").into());
    let volume = Volume::with(&files);
    let store = volume.adopt();
    fs::remove_file(volume.path("t-0").join(EPOCHS)).unwrap();

    assert_eq!(volume.go_back(store), batches(0..END, "old"));
    assert_eq!(volume.log().unwrap().last_epoch, Some(EPOCH));
}

#[test]
fn the_batches_replace_a_missing_checkpoint_of_epochs() {
    for stopped_cleanly in [true, false] {
        let mut files = files(stopped_cleanly);
        files.remove(&format!("t-0/{EPOCHS}"));
        let log = Volume::with(&files).log().unwrap();
        assert_eq!(log.recovered.epochs.entries(), [EpochEntry { epoch: EPOCH, start_offset: 0 }]);
    }
}

#[test]
fn kafka_gets_no_batch_whose_leader_epoch_has_risen() {
    let volume = Volume::with(&files(true));
    let store = volume.adopt();
    let changed = [batches(0..4, "old"), batch(4, EPOCH + 256, "old"), batches(5..10, "old")].concat();
    fs::write(volume.path(&name(0, "log")), changed).unwrap();
    assert_eq!(volume.go_back(store), batches(0..END, "old"));
}

/// The gaps of a partition without the files whose names begin like this, and with these further files.
fn gaps_without(stopped_cleanly: bool, lost: &str, more: &[(&str, &[u8])]) -> Vec<(i64, i64, Evidence)> {
    let mut files = files(stopped_cleanly);
    files.retain(|name, _| !name.starts_with(lost));
    files.extend(more.iter().map(|(name, bytes)| ((*name).to_owned(), bytes.to_vec())));
    let gaps = Volume::with(&files).log().unwrap().gaps;
    gaps.into_iter().map(|gap| (gap.offsets.start, gap.offsets.end, gap.evidence)).collect()
}

#[test]
fn missing_first_segments_are_told_from_deleted_ones() {
    let (all, epochs) = (name(0, ""), format!("t-0/{EPOCHS}"));
    assert_eq!(gaps_without(true, &all, &[]), [(0, 10, Evidence::Likely)]);
    assert_eq!(gaps_without(true, &name(0, "log"), &[]), [(0, 10, Evidence::Sure)]);
    assert_eq!(gaps_without(true, &all, &[(&epochs, b"0\n1\n3 10\n")]), []);
    assert_eq!(gaps_without(true, &name(0, "log"), &[(&epochs, b"0\n1\n3 10\n")]), []);

    // Without the checkpoint, the other replicas must be asked. Otherwise they would follow this log's start.
    assert_eq!(gaps_without(true, &all, &[(&epochs, b"")]), [(0, 10, Evidence::Likely)]);

    // Kafka was killed while it deleted the segment.
    assert_eq!(gaps_without(false, &name(0, "log"), &[(&name(0, "log.deleted"), b"")]), []);

    // Only a clean stop has surely noted the newest log start.
    let noted: [(&str, &[u8]); 2] = [(LOG_STARTS, b"0\n1\nt 0 4\n"), (&epochs, b"0\n1\n3 10\n")];
    assert_eq!(gaps_without(true, &all, &noted), [(4, 10, Evidence::Likely)]);
    assert_eq!(gaps_without(false, &all, &noted), []);
    assert_eq!(gaps_without(true, &name(0, "log"), &[(LOG_STARTS, b"0\n1\nt 0 10\n")]), []);
}

#[test]
fn a_missing_segment_is_told_from_the_gaps_of_compaction() {
    let (all, records) = (name(10, ""), name(10, "log"));
    let compacted = |end: &'static [u8]| (CLEAN_ENDS, end);
    assert_eq!(gaps_without(true, &all, &[compacted(b"0\n1\nt 0 10\n")]), [(10, 20, Evidence::Likely)]);
    assert_eq!(gaps_without(true, &all, &[compacted(b"0\n1\nt 0 20\n")]), []);
    assert_eq!(gaps_without(true, &records, &[compacted(b"0\n1\nt 0 20\n")]), [(10, 20, Evidence::Sure)]);

    // Kafka has stopped in the middle of a compaction.
    assert_eq!(gaps_without(true, &records, &[compacted(b"0\n1\nt 0 10\n"), (&records, b"")]), []);

    // A follower has copied what its leader had compacted.
    let sparse = [batches(0..1, "old"), batches(7..10, "old")].concat();
    assert_eq!(gaps_without(true, &all, &[compacted(b"0\n1\nt 0 0\n"), (&name(0, "log"), &sparse)]), []);
    assert_eq!(gaps_without(true, &all, &[(&name(0, "log"), &sparse)]), [(10, 20, Evidence::Weak)]);
}

#[test]
fn indexes_show_that_a_killed_kafka_has_lost_its_last_segment() {
    assert_eq!(gaps_without(false, &name(20, "log"), &[]), [(20, 20, Evidence::Sure)]);
    assert_eq!(gaps_without(true, &name(END, "log"), &[(&name(END, "index"), b"")]), []);
}

#[test]
fn two_transactions_do_not_merge_across_a_missing_segment() {
    let mut files = files(false);
    files.insert(name(10, "log"), batches(10..13, "old"));
    files.remove(&name(10, "txnindex"));

    let log = Volume::with(&files).log().unwrap();
    assert_eq!(log.recovered.producers.entries[&7].current_txn_first_offset, Some(25));
}

/// The adopted partition, with replicas on the registered brokers 1 and 2.
fn image_with(later: &[Record]) -> MetadataImage {
    let state = PartitionState::new([1, 2].into_iter().collect(), [1, 2].into_iter().collect()).unwrap();
    let partitions = vec![PartitionState { leader_epoch: EPOCH + 1, ..state }];
    let mut records = Vec::from([1, 2].map(|id| Record::BrokerRegistered(ottla_replication::sim::broker(id, 0))));
    records.push(Record::TopicCreated { id: Uuid::max(), name: "t".into(), partitions });
    records.extend_from_slice(later);

    let mut image = MetadataImage::default();
    apply(&mut image, &records, &mut Delta::default()).unwrap();
    image
}

#[test]
fn kafka_gets_no_log_that_another_replica_would_still_correct() {
    let hole =
        |asked: &[i32]| GivenUp { offsets: 3..4, asked: asked.iter().copied().collect(), may_hide_epochs: false };
    for (state, is_unmended) in [
        (vec![], false),
        (vec![rows::follows_replica(2, Some(3))], true),
        (vec![rows::row(rows::LACKS_MARKERS, Some(3))], true),
        (vec![rows::row(rows::LACKS_TOMBSTONES, Some(3))], true),
        (vec![rows::row(rows::LACKS_TOMBSTONES, Some(3)), rows::row(rows::COMPARED_ONCE, Some(1))], false),
        (vec![hole(&[]).row()], true),
        (vec![hole(&[2]).row()], false),
        (vec![hole(&[2]).row(), hole(&[]).copied_row()], true),
    ] {
        let volume = Volume::with(&files(true));
        let store = volume.adopt();
        let said = format!("{state:?}");
        write(&*store, Write::State { local_id: LocalId(0), state });

        let found = unsettled(&[store], &image_with(&[]), 1).unwrap();
        assert_eq!(found.unmended.len(), usize::from(is_unmended), "{said}");
    }
}

#[test]
fn kafka_gets_an_open_transaction_only_if_nothing_was_lost_beside_it() {
    let id = TopicIdPartition { topic_id: Uuid::max(), partition: 0 };
    let coordinator = TopicIdPartition { topic_id: Uuid::from_u128(9), partition: 0 };
    let partitions = vec![PartitionState::new([2].into_iter().collect(), [2].into_iter().collect()).unwrap()];
    let with_coordinator =
        Record::TopicCreated { id: coordinator.topic_id, name: "__transaction_state".into(), partitions };

    for (records, state, is_doubtful) in [
        (vec![with_coordinator.clone()], vec![], false),
        (vec![with_coordinator, Record::LogsRewound { partitions: vec![coordinator] }], vec![], true),
        (vec![Record::TailsDoubted { partitions: vec![id] }], vec![], true),
        (vec![], vec![rows::doubted_transaction(7, 25)], true),
        (vec![], vec![rows::doubted_transaction(7, 12)], false),
    ] {
        let volume = Volume::with(&files(true));
        let store = volume.adopt();
        let said = format!("{records:?} {state:?}");
        write(&*store, Write::State { local_id: LocalId(0), state });

        let found = unsettled(&[store], &image_with(&records), 1).unwrap();
        assert_eq!(found.with_doubtful_transaction.contains(&id), is_doubtful, "{said}");
    }
}

/// Adds a replica of `__transaction_state` that has the producer's open transaction, from this leader epoch.
fn add_coordinator(store: &dyn RecordStore, id: TopicIdPartition, leader_epoch: i32) {
    let Ok(Begun::Ready(empty)) = Transaction::begin(None, None, 60_000, Some(7), 0) else { panic!("a new id") };
    let open = Transaction { phase: Phase::Ongoing, partitions: [("t".into(), [0].into())].into(), ..empty };
    let record = records::record("shop", &open, 2).unwrap();
    let mut builder = BatchBuilder::default();
    builder.add(0, Some(&record.key), record.value.as_deref(), &[]);
    let mut batch = builder.build().unwrap();
    stamp(&mut batch, 0, leader_epoch, TimestampType::CreateTime, 0).unwrap();

    let local_id = store.allocate().unwrap();
    let append = Append {
        local_id,
        base_offset: 0,
        last_offset: 0,
        leader_epoch,
        max_timestamp_ms: 0,
        batches: batch.to_vec().into(),
        state: Vec::new(),
        may_leave_gap: false,
        may_use_reserve: false,
        checked_end: None,
    };
    submit(store, Write::Create { local_id, id });
    submit(store, Write::Append(append));
}

#[test]
fn a_coordinator_vouches_for_an_open_transaction_only_if_it_cannot_lack_the_decision() {
    let id = TopicIdPartition { topic_id: Uuid::max(), partition: 0 };
    let coordinator = TopicIdPartition { topic_id: Uuid::from_u128(9), partition: 0 };

    for (isr, written_in, is_doubtful) in [([1], 5, false), ([1], 4, true), ([2], 5, true)] {
        let state = PartitionState::new([1, 2].into_iter().collect(), isr.into_iter().collect()).unwrap();
        let partitions = vec![PartitionState { leader_epoch: 5, ..state }];
        let image = image_with(&[
            Record::TopicCreated { id: coordinator.topic_id, name: "__transaction_state".into(), partitions },
            Record::LogsDoubted { partitions: vec![coordinator] },
            Record::TailsDoubted { partitions: vec![id] },
        ]);
        let volume = Volume::with(&files(true));
        let store = volume.adopt();
        add_coordinator(&*store, coordinator, written_in);

        let found = unsettled(&[store], &image, 1).unwrap();
        assert_eq!(found.with_doubtful_transaction.contains(&id), is_doubtful, "{isr:?} {written_in}");
    }
}
