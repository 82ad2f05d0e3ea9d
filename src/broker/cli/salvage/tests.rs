//! What `ottla store salvage` finds in folders.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use uuid::Uuid;

use super::stored::{Stored, StoredPartition};
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::compression::Compression;
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::{BatchHeader, Batches};
use crate::store::disk::{DiskStore, StoreOptions};
use crate::store::{Append, Done, Durability, LocalId, LogStore, Write};
use crate::types::TopicIdPartition;

const PRODUCER_ID: i64 = 7;
const BLOCK_BYTES: u64 = 4096;
const FILE_BYTES: usize = 1 << 20;

fn builder(offset: i64, value: &[u8]) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::None).base_offset(offset).leader_epoch(0);
    builder.add(0, None, Some(value), &[]);
    builder
}

fn plain(offset: i64, value: &str) -> Vec<u8> {
    builder(offset, value.as_bytes()).build().unwrap().to_vec()
}

fn in_epoch(epoch: i32, offset: i64, value: &str) -> Vec<u8> {
    builder(offset, value.as_bytes()).leader_epoch(epoch).build().unwrap().to_vec()
}

/// No record file has room for two of them.
fn large(offset: i64, value: &str) -> Vec<u8> {
    plain(offset, &(value.to_owned() + &" ".repeat(FILE_BYTES * 2 / 3)))
}

fn in_transaction(offset: i64, value: &str) -> Vec<u8> {
    builder(offset, value.as_bytes()).producer(PRODUCER_ID, 0, 0).transactional(true).build().unwrap().to_vec()
}

fn marker(offset: i64, committed: bool) -> Vec<u8> {
    let marker = EndMarker { producer_id: PRODUCER_ID, producer_epoch: 0, coordinator_epoch: 0, committed };
    let mut bytes = marker.encode(0).unwrap().to_vec();
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    // The leader epoch.
    bytes[12..16].fill(0);
    bytes
}

fn put(path: &Path, batches: &[Vec<u8>]) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, batches.concat()).unwrap();
}

/// A real store, whose record files the tests copy and damage.
struct Source {
    store: DiskStore,
    folder: tempfile::TempDir,
}

impl Source {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let options = StoreOptions {
            record_file_bytes: FILE_BYTES as u64,
            // No file is removed before the next flush.
            flush_interval: Duration::from_secs(3600),
            dead_file_wait: Duration::from_secs(3600),
            direct_io: false,
            ..StoreOptions::new(folder.path())
        };
        Self { store: DiskStore::open(options).unwrap(), folder }
    }

    /// They become one group.
    fn write(&self, writes: Vec<Write>) {
        let (sender, receiver) = std::sync::mpsc::channel();
        let done: Done = Box::new(move |result| sender.send(result).unwrap());
        self.store.submit_all(writes, Durability::Synced, done).unwrap();
        receiver.recv().unwrap().unwrap();
    }

    fn create(&self, partition: i32) -> LocalId {
        let local_id = self.store.allocate().unwrap();
        self.write(vec![Write::Create { local_id, id: TopicIdPartition { topic_id: Uuid::from_u128(1), partition } }]);
        local_id
    }

    /// The record files, in a folder without an end mark.
    fn copy(&self, name: &str) -> PathBuf {
        let copy = self.folder.path().join(name);
        fs::create_dir(&copy).unwrap();
        for file in crate::store::loose_file::list(&self.folder.path().join("records")).unwrap() {
            // The store may be creating its next file.
            let bytes = fs::read(&file).unwrap();
            if bytes.iter().skip(BLOCK_BYTES as usize).any(|byte| *byte != 0) {
                fs::write(copy.join(file.file_name().unwrap()), bytes).unwrap();
            }
        }
        copy
    }
}

fn append(local_id: LocalId, batches: &[Vec<u8>]) -> Write {
    let batches = batches.concat();
    let headers: Vec<BatchHeader> = Batches::new(&batches).map(|batch| batch.unwrap().header).collect();
    Write::Append(Append {
        local_id,
        base_offset: headers[0].base_offset,
        last_offset: headers.last().unwrap().last_offset(),
        leader_epoch: headers[0].leader_epoch,
        max_timestamp_ms: 0,
        batches: batches.into(),
        state: Vec::new(),
        may_leave_gap: false,
        may_use_reserve: false,
        checked_end: None,
    })
}

/// The file that has this text, and the text's position.
fn place_of(records: &Path, text: &str) -> (PathBuf, u64) {
    let place = |file: PathBuf| {
        let position = fs::read(&file).unwrap().windows(text.len()).position(|bytes| bytes == text.as_bytes())?;
        Some((file, position as u64))
    };
    crate::store::loose_file::list(records).unwrap().into_iter().find_map(place).unwrap()
}

/// The file with the group whose first block has this text, and the group's position.
fn group_of(records: &Path, text: &str) -> (File, u64) {
    let (path, position) = place_of(records, text);
    (File::options().write(true).open(path).unwrap(), position - position % BLOCK_BYTES)
}

fn break_header(records: &Path, text: &str) {
    let (file, position) = group_of(records, text);
    file.write_all_at(&[0; 16], position).unwrap();
}

fn find(path: &Path) -> Stored {
    Stored::find(&[path.to_owned()]).unwrap()
}

/// The values of each entry in the list. `?` follows an undecided one, and `@` a header.
fn values(stored: &Stored) -> Vec<String> {
    let of_partition = |partition: &StoredPartition| {
        let mut records = partition.records();
        let mut values = Vec::new();
        while let Some((record, is_committed)) = records.next().unwrap() {
            let mut value = String::from_utf8_lossy(&record.value.unwrap()).trim_end().to_owned();
            value.extend((!is_committed).then_some('?'));
            value.extend(
                record.headers.iter().flat_map(|(_, text)| text).map(|text| format!("@{}", text.escape_ascii())),
            );
            values.push(value);
        }
        values.join(" ")
    };
    stored.partitions.values().map(of_partition).collect()
}

#[test]
fn a_marker_decides_nothing_in_another_truncated_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);

    put(&path("overlap/0.0.log"), &[in_transaction(0, "old"), in_transaction(1, "old"), marker(2, false)]);
    put(&path("overlap/0.0.committed.log"), &[in_transaction(0, "new"), marker(1, true)]);
    assert_eq!(values(&find(&path("overlap"))), ["new", ""]);

    put(&path("adjacent/0.0.log"), &[in_transaction(0, "old")]);
    put(&path("adjacent/1.0.log"), &[in_transaction(1, "new"), marker(2, true)]);
    assert_eq!(values(&find(&path("adjacent"))), ["old?", "new"]);

    put(&path("kafka/00000000000000000000.log"), &[in_transaction(0, "first")]);
    put(&path("kafka/00000000000000000001.log"), &[in_transaction(1, "second"), marker(2, true)]);
    assert_eq!(values(&find(&path("kafka"))), ["first second"]);
}

#[test]
fn the_whole_folder_truncated_is_read() {
    let folder = tempfile::tempdir().unwrap();
    let truncated = folder.path().join("truncated");
    for name in ["orders-0", "payments-0"] {
        put(&truncated.join(name).join("0.0.log"), &[in_transaction(0, name), marker(1, true)]);
    }
    assert_eq!(values(&find(&truncated)), ["orders-0", "payments-0"]);
}

/// Three record files. Each ends with a small group.
fn three_files() -> Source {
    let source = Source::new();
    let filler = source.create(0);
    let orders = source.create(1);
    for offset in 0..3 {
        source.write(vec![append(filler, &[large(offset, &format!("large-{offset}"))])]);
        source.write(vec![append(orders, &[plain(offset, &format!("small-{offset}"))])]);
    }
    source
}

#[test]
fn the_lost_end_of_an_older_record_file_is_reported() {
    let source = three_files();

    let broken = source.copy("broken");
    break_header(&broken, "small-0");
    assert_eq!(find(&broken).losses.len(), 1);
    fs::remove_file(place_of(&broken, "large-1").0).unwrap();
    assert_eq!(find(&broken).losses.len(), 1, "without the next file");

    let cut = source.copy("cut");
    let (file, position) = group_of(&cut, "small-0");
    file.set_len(position).unwrap();
    assert_eq!(find(&cut).losses.len(), 1);

    let alone = source.copy("alone");
    let (file, position) = group_of(&alone, "small-0");
    file.set_len(position + BLOCK_BYTES).unwrap();
    break_header(&alone, "small-0");
    assert_eq!(find(&place_of(&alone, "small-0").0).losses.len(), 1);
}

#[test]
fn a_removed_record_file_and_a_torn_last_write_are_no_loss() {
    let source = three_files();
    let records = source.copy("copy");
    assert_eq!(find(&records).losses, [""; 0]);

    fs::remove_file(place_of(&records, "large-1").0).unwrap();
    assert_eq!(find(&records).losses, [""; 0]);

    let (file, position) = group_of(&records, "small-2");
    file.set_len(position + 2 * BLOCK_BYTES).unwrap();
    break_header(&records, "small-2");
    assert_eq!(find(&records).losses, [""; 0]);
}

#[test]
fn batches_behind_a_broken_group_header_are_listed_apart() {
    let source = Source::new();
    let [first, second, third] = [0, 1, 2].map(|partition| source.create(partition));
    source.write(vec![append(first, &[plain(0, "before")]), append(third, &[plain(0, "other")])]);
    source.write(vec![
        append(first, &[plain(1, "hidden"), plain(2, "too")]),
        append(second, &[in_transaction(0, "open")]),
        // By its offset, it could end the transaction before it.
        append(third, &[marker(1, true)]),
    ]);
    source.write(vec![append(first, &[plain(3, "after")])]);
    source.write(vec![append(first, &[plain(4, "newest")])]);

    let records = source.copy("copy");
    break_header(&records, "hidden");
    break_header(&records, "newest");
    let mut found = values(&find(&records));
    found[2..].sort();
    assert_eq!(found, ["before after", "other", "hidden too", "newest", "open?"]);
}

#[test]
fn a_value_that_is_a_batch_joins_no_partition_behind_a_broken_group_header() {
    let source = Source::new();
    let orders = source.create(0);
    let outer = builder(1, &[b"outer".to_vec(), plain(1, "inner")].concat()).build().unwrap().to_vec();
    for batch in [plain(0, "before"), outer, plain(2, "after")] {
        source.write(vec![append(orders, &[batch])]);
    }

    let records = source.copy("copy");
    break_header(&records, "outer");
    let found = values(&find(&records));
    assert!(matches!(&found[..], [_, only] if only.starts_with("outer")), "{found:?}");

    let (file, _) = group_of(&records, "outer");
    file.write_all_at(b"wrong", place_of(&records, "outer").1).unwrap();
    assert_eq!(values(&find(&records)), ["before after", "inner"]);
}

#[test]
fn a_truncated_history_is_listed_apart() {
    let source = Source::new();
    let filler = source.create(0);
    let table = source.create(1);
    let writes = [
        append(filler, &[large(0, "large-0")]),
        append(table, &[plain(0, "kept"), plain(1, "lost-1"), plain(2, "lost-2")]),
        append(filler, &[large(1, "large-1")]),
        Write::Truncate { local_id: table, end_offset: 1, state: Vec::new() },
        append(filler, &[large(2, "large-2")]),
        append(table, &[in_epoch(1, 1, "new")]),
    ];
    writes.into_iter().for_each(|write| source.write(vec![write]));
    assert_eq!(values(&find(&source.copy("all")))[1..], ["kept new", "lost-1 lost-2"]);

    let without_truncation = source.copy("without-truncation");
    fs::remove_file(place_of(&without_truncation, "large-1").0).unwrap();
    assert_eq!(values(&find(&without_truncation))[1..], ["kept new", "lost-1 lost-2"]);

    let without_append = source.copy("without-append");
    fs::remove_file(place_of(&without_append, "large-2").0).unwrap();
    assert_eq!(values(&find(&without_append))[1..], ["kept", "lost-1 lost-2"]);
}

#[test]
fn two_histories_in_an_unknown_order_get_their_epochs() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("0.0.log");
    let salvaged = |batches: &[Vec<u8>]| {
        put(&path, batches);
        values(&find(&path)).concat()
    };

    assert_eq!(salvaged(&[plain(0, "kept"), plain(2, "lost"), in_epoch(1, 1, "new")]), "kept@0 new@1 lost@0");
    assert_eq!(salvaged(&[plain(0, "kept"), plain(1, "lost"), plain(1, "new")]), "kept lost@0 new@0");
    assert_eq!(salvaged(&[plain(0, "a"), in_epoch(-1, 1, "old"), in_epoch(1, 2, "b"), plain(0, "a")]), "a old b");
}

#[test]
fn segments_that_are_borrowed_from_kafka_are_named() {
    let source = Source::new();
    source.create(0);
    let kafka = tempfile::tempdir().unwrap();
    let path = |name: &str| kafka.path().canonicalize().unwrap().join(name);
    put(&path("orders-0/0.log"), &[plain(0, "in Kafka's folder")]);
    put(&path("home/kept/2.kafka"), &[plain(0, "deleted by Kafka")]);
    fs::rename(source.copy("copy"), path("home/records")).unwrap();
    let list = "1.kafka ../orders-0/0.log\n1.kafka-offsets ../orders-0/0.index\n2.kafka ../payments-0/0.log\n";
    fs::write(path("home/borrowed"), list).unwrap();

    let folders = ["home/records", "home/kept", "orders-0"].map(path);
    let said = find(&folders[0]).losses.concat();
    assert!(said.ends_with(&format!(": {} {}", folders[1].display(), folders[2].display())), "{said}");
    assert_eq!(Stored::find(&folders).unwrap().losses, [""; 0]);

    fs::remove_file(path("home/borrowed")).unwrap();
    assert!(find(&folders[0]).losses.concat().ends_with("home/kept"));
}
