//! Partitions that exist in the store but not in the metadata: set aside, reported, and removed later.

use bytes::Bytes;
use std::path::Path;
use std::process::Command;

use crate::broker::Process;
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

#[test]
fn partitions_without_a_topic_are_set_aside_and_removed_later() {
    let folder = tempfile::tempdir().unwrap();
    let (data, before) = (folder.path().join("data"), folder.path().join("before"));
    let broker = start(folder.path(), FOR_LONG);
    let mut client = broker.client();
    client.create_topic("kept", 1, &[]);
    client.create_topic("gone", 2, &[]);
    for topic in ["kept", "gone"] {
        client.append(topic, 0, batch(PLAIN, &["value"]));
    }
    broker.kill();
    copy(&data, &before);
    let broker = start(folder.path(), FOR_LONG);
    broker.client().delete_topic("gone");
    broker.kill();
    // The quorum has the deletion, the store has the old data: the state after a kill in between.
    copy(&data.join("history"), &before.join("history"));
    copy(&before, &data);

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
