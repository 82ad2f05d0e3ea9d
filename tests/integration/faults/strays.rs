//! Partitions that exist in the store but not in the metadata: set aside, reported, and removed later.

use bytes::Bytes;
use ottla::inside::replica::{STRAY_SINCE, row};
use ottla::inside::store::{DiskStore, Durability, LogStore, StoreAdmin, StoreOptions, Write};
use std::path::Path;
use std::process::Command;
use uuid::Uuid;

use crate::broker::{Process, command};
use crate::client::{PLAIN, batch};
use crate::eventually;

fn copy(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

fn start(folder: &Path, delay_ms: &str) -> Process {
    let metadata = folder.join("metadata");
    let overrides = [("metadata.log.dir", metadata.to_str().unwrap()), ("ottla.stray.delete.delay.ms", delay_ms)];
    Process::start(&folder.join("data"), &overrides)
}

const FOR_LONG: &str = "3600000";

fn says(broker: &Process, what: &str) -> usize {
    broker.output().lines().filter(|line| line.contains(what)).count()
}

/// Leaves two partitions of the deleted topic `gone` in the store. Returns the id of the topic `kept`.
fn leave_deleted_topic(folder: &Path) -> Uuid {
    let (data, before) = (folder.join("data"), folder.join("before"));
    let broker = start(folder, FOR_LONG);
    let mut client = broker.client();
    let kept = client.create_topic("kept", 1, &[]);
    client.create_topic("gone", 2, &[]);
    for topic in ["kept", "gone"] {
        client.append(topic, 0, batch(PLAIN, &["value"]));
    }
    broker.kill();
    copy(&data, &before);
    let broker = start(folder, FOR_LONG);
    broker.client().delete_topic("gone");
    broker.kill();
    // The quorum has the deletion, the store has the old data: the state after a kill in between.
    copy(&data.join("history"), &before.join("history"));
    copy(&before, &data);
    kept
}

/// Writes the only mark that 0.2.0 gives a replica that has moved away.
async fn set_aside_like_an_older_version(data: &Path, topic_id: Uuid) {
    let store = DiskStore::open(StoreOptions::new(data)).unwrap();
    let replica = store.partitions().unwrap().into_iter().find(|row| row.id.topic_id == topic_id).unwrap();
    let mark = Write::State { local_id: replica.local_id, state: vec![row(STRAY_SINCE, Some(0))] };
    store.submit(mark, Durability::Synced, Box::new(drop)).unwrap();
    store.close().await.unwrap();
}

#[tokio::test]
async fn the_command_removes_unnamed_strays_only_if_a_broker_has_seen_that_they_have_no_topic() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let kept = leave_deleted_topic(folder.path());
    assert_eq!(start(folder.path(), FOR_LONG).terminate().0.code(), Some(0));
    set_aside_like_an_older_version(&data, kept).await;

    let remove = |options: &[&str]| {
        let output = command(&["store", "strays", "--remove"]).args(options).arg(&data).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let said = remove(&[]);
    assert!(said.contains("removed 2 partitions") && said.contains("--topic-id"), "{said}");
    let said = remove(&["--topic-id", &kept.to_string()]);
    assert!(said.contains("removed 1 partitions"), "{said}");
}

#[test]
fn partitions_without_a_topic_are_set_aside_and_removed_later() {
    let folder = tempfile::tempdir().unwrap();
    leave_deleted_topic(folder.path());

    for _ in 0..2 {
        let broker = start(folder.path(), FOR_LONG);
        assert_eq!(says(&broker, "set aside a partition of no topic"), 2, "{}", broker.output());
        let kept = broker.client().read_all("kept", 0, 0);
        assert_eq!(kept, [(0, Bytes::from_static(b"value"))]);
        broker.kill();
    }
    let broker = start(folder.path(), "1");
    eventually("both are removed", || {
        (says(&broker, "removed a partition that had been set aside") == 2).then_some(())
    });
    let mut client = broker.client();
    client.create_topic("gone", 2, &[]);
    assert!(client.read_all("gone", 0, 0).is_empty());
    client.append("gone", 0, batch(PLAIN, &["new"]));
    assert_eq!(broker.terminate().0.code(), Some(0));
    let broker = start(folder.path(), "1");
    assert_eq!(says(&broker, "set aside"), 0, "{}", broker.output());
    assert_eq!(broker.client().read_all("gone", 0, 0), [(0, Bytes::from_static(b"new"))]);
    assert_eq!(broker.client().read_all("kept", 0, 0), [(0, Bytes::from_static(b"value"))]);
}

#[test]
fn partitions_stay_when_the_metadata_log_was_lost() {
    let folder = tempfile::tempdir().unwrap();
    let (metadata, saved) = (folder.path().join("metadata"), folder.path().join("saved"));
    let broker = start(folder.path(), "1");
    let mut client = broker.client();
    client.create_topic("topic", 2, &[]);
    client.append("topic", 1, batch(PLAIN, &["value"]));
    assert_eq!(broker.terminate().0.code(), Some(0));
    copy(&metadata, &saved);
    std::fs::remove_dir_all(metadata.join("quorum")).unwrap();

    // A single node does not begin a new cluster over old records.
    let overrides = [("metadata.log.dir", metadata.to_str().unwrap())];
    for _ in 0..2 {
        let refusal = Process::try_start(&folder.path().join("data"), &overrides).err().expect("it began anew");
        assert_eq!(refusal.code, Some(2), "{refusal:?}");
        assert!(refusal.output.contains("the metadata of this node is lost"), "{refusal:?}");
    }

    copy(&saved, &metadata);
    let broker = start(folder.path(), FOR_LONG);
    assert_eq!(broker.client().read_all("topic", 1, 0), [(0, Bytes::from_static(b"value"))]);
    assert_eq!(broker.terminate().0.code(), Some(0));

    // What the message says about a new cluster works, too.
    std::fs::remove_dir_all(metadata.join("quorum")).unwrap();
    std::fs::rename(folder.path().join("data"), folder.path().join("old")).unwrap();
    let broker = start(folder.path(), FOR_LONG);
    broker.client().create_topic("topic", 1, &[]);
}
