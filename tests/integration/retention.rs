//! Retention deletes old records, moves the log start, and frees the space.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::broker::Process;
use crate::client::{Client, PLAIN, batch, batch_at, lying_batch};
use crate::eventually;

const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
const OUT_OF_RANGE: i16 = ResponseError::OffsetOutOfRange.code();

fn start(folder: &Path) -> Process {
    let often = [
        ("log.retention.ms", "604800000"),
        ("log.retention.check.interval.ms", "100"),
        ("log.initial.task.delay.ms", "0"),
        ("ottla.store.record.file.bytes", "16777216"),
    ];
    Process::start(folder, &often)
}

fn now_ms() -> i64 {
    i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap()
}

fn record(ms: i64) -> Bytes {
    batch_at(PLAIN, &[(ms, Bytes::from_static(b"value"))])
}

fn earliest(client: &mut Client, topic: &str) -> i64 {
    client.list_offset(topic, 0, EARLIEST).offset
}

#[test]
fn records_older_than_retention_ms_go_and_newer_ones_stay() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start(folder.path());
    let mut client = broker.client();
    client.create_topic("aging", 1, &[("retention.ms", "3600000")]);
    client.create_topic("compacted", 1, &[("retention.ms", "3600000"), ("cleanup.policy", "compact")]);
    client.create_topic("kept", 1, &[("retention.ms", "-1")]);
    let old = now_ms() - 2 * 3_600_000;
    for topic in ["aging", "compacted", "kept"] {
        for ms in [old, old + 1, now_ms(), old] {
            client.append(topic, 0, record(ms));
        }
    }
    eventually("the two oldest go", || (earliest(&mut client, "aging") == 2).then_some(()));
    let data = client.fetch("aging", 0, 1);
    assert_eq!((data.error_code, data.log_start_offset), (OUT_OF_RANGE, -1));
    // An old record behind a new one stays.
    assert_eq!(client.read_all("aging", 0, 2).len(), 2);
    assert_eq!(client.list_offset("aging", 0, old).offset, 2);
    for topic in ["compacted", "kept"] {
        assert_eq!(earliest(&mut client, topic), 0, "{topic}");
    }
    broker.kill();
    let broker = start(folder.path());
    let mut client = broker.client();
    assert_eq!(earliest(&mut client, "aging"), 2);
    // Now all of them. The empty log continues at its old offset.
    let config = client.alter_topic("aging", "retention.ms", "1");
    assert_eq!(config, 0);
    eventually("all go", || (earliest(&mut client, "aging") == 4).then_some(()));
    assert_eq!(client.list_offset("aging", 0, LATEST).offset, 4);
    assert_eq!(client.alter_topic("aging", "retention.ms", "3600000"), 0);
    assert_eq!(client.append("aging", 0, record(now_ms())), 4);
    assert_eq!(client.read_all("aging", 0, 4).len(), 1);
}

/// Some clients write no largest timestamp into the header of a batch, others that of the last record.
#[test]
fn the_times_of_records_count_and_not_that_of_their_header() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start(folder.path());
    let mut client = broker.client();
    client.create_topic("aging", 1, &[("retention.ms", "3600000")]);
    let (now, old) = (now_ms(), now_ms() - 2 * 3_600_000);
    let value = Bytes::from_static(b"value");
    client.append("aging", 0, lying_batch(-1, &[(old, value.clone()), (old - 1, value.clone())]));
    client.append("aging", 0, lying_batch(now, &[(old, value.clone())]));
    client.append("aging", 0, lying_batch(old, &[(now, value.clone()), (old, value.clone())]));
    eventually("the old ones go", || (earliest(&mut client, "aging") == 3).then_some(()));
    // The header of the last batch says that it is old, too.
    client.create_topic("probe", 1, &[("retention.ms", "1")]);
    client.append("probe", 0, batch(PLAIN, &["old"]));
    eventually("another check", || (earliest(&mut client, "probe") == 1).then_some(()));
    assert_eq!(earliest(&mut client, "aging"), 3);
    let found = client.list_offset("aging", 0, now);
    assert_eq!((found.offset, found.timestamp), (3, now));
}

#[test]
fn a_log_keeps_to_retention_bytes_and_the_space_comes_back() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start(folder.path());
    let mut client = broker.client();
    client.create_topic("small", 1, &[("retention.bytes", "4000000")]);
    let value = Bytes::from(vec![b'v'; 900_000]);
    // Beside them there are copies of the index.
    let is_record_file = |entry: &std::fs::DirEntry| entry.path().extension().is_some_and(|kind| kind == "rec");
    let files = || {
        let entries = std::fs::read_dir(folder.path().join("records")).unwrap();
        entries.flatten().filter(is_record_file).count()
    };
    let mut appended = 0;
    eventually("files go", || {
        client.append("small", 0, batch_at(PLAIN, &[(now_ms(), value.clone())]));
        appended += 1;
        if appended > 120 {
            // Slower than files can be removed, also on a busy machine.
            std::thread::sleep(Duration::from_millis(200));
        }
        (appended > 120 && files() <= 2).then_some(())
    });
    let start_at = eventually("the start is where it belongs", || {
        let start = earliest(&mut client, "small");
        (appended - start < 7).then_some(start)
    });
    // At least retention.bytes stay.
    assert!((appended - start_at) * 900_000 >= 4_000_000, "{} of {appended} left", appended - start_at);
    assert_eq!(client.read_all("small", 0, start_at).len() as i64, appended - start_at);
}

/// The regular checks are five minutes apart. Fast clients would fill a disk until then.
#[test]
fn a_growing_log_does_not_wait_for_the_next_check() {
    let folder = tempfile::tempdir().unwrap();
    let broker = Process::start(folder.path(), &[]);
    let mut client = broker.client();
    client.create_topic("small", 1, &[("retention.bytes", "4000000")]);
    let value = Bytes::from(vec![b'v'; 900_000]);
    eventually("the start moves", || {
        client.append("small", 0, batch_at(PLAIN, &[(now_ms(), value.clone())]));
        (earliest(&mut client, "small") > 0).then_some(())
    });
}

#[test]
fn records_within_their_retention_stay() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start(folder.path());
    let mut client = broker.client();
    client.create_topic("young", 1, &[("retention.bytes", "1000000"), ("retention.ms", "3600000")]);
    for _ in 0..10 {
        client.append("young", 0, record(now_ms()));
    }
    client.create_topic("probe", 1, &[("retention.ms", "1")]);
    client.append("probe", 0, batch(PLAIN, &["old"]));
    eventually("a check", || (earliest(&mut client, "probe") == 1).then_some(()));
    assert_eq!(earliest(&mut client, "young"), 0);
}

#[test]
fn the_variable_does_not_compact_a_topic_that_has_the_default_policy() {
    let folder = tempfile::tempdir().unwrap();
    for declaration in ["orders:1:1", "orders:1:1:compact"] {
        let mut starting = crate::broker::serve(folder.path(), &[]);
        starting.env("KAFKA_CREATE_TOPICS", declaration);
        let broker = Process::try_spawn(starting).unwrap();

        let describing = ["topics", "--describe", "--topic", "orders", "--bootstrap-server", broker.address()];
        let described = String::from_utf8(crate::broker::command(&describing).output().unwrap().stdout).unwrap();
        assert!(described.contains("Topic: orders") && !described.contains("compact"), "{described}");
        broker.terminate();
    }
}

#[test]
fn the_variable_that_has_created_a_topic_does_not_change_its_cleanup_policy_back() {
    let folder = tempfile::tempdir().unwrap();
    for policy in ["delete", "compact"] {
        let mut starting = crate::broker::serve(folder.path(), &[]);
        starting.env("KAFKA_CREATE_TOPICS", format!("orders:1:1:{policy}"));
        let broker = Process::try_spawn(starting).unwrap();

        let describing = ["topics", "--describe", "--topic", "orders", "--bootstrap-server", broker.address()];
        let output = crate::broker::command(&describing).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("cleanup.policy=delete"), "{output:?}");
        broker.terminate();
    }
}
