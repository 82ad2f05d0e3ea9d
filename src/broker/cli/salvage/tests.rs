//! What `ottla store salvage` finds in folders.

use std::fs;
use std::path::Path;

use super::stored::{Stored, StoredPartition};
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::compression::Compression;
use crate::protocol::end_marker::EndMarker;

const PRODUCER_ID: i64 = 7;

fn builder(offset: i64, value: &[u8]) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::None).base_offset(offset).leader_epoch(0);
    builder.add(0, None, Some(value), &[]);
    builder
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
