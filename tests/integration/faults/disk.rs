//! Full disks and damaged disks.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::MetadataRequest;

use crate::broker::{Process, free_port};
use crate::client::{Client, PLAIN, batch, batch_at, decode};
use crate::eventually;
use crate::pages::{ask, get};

const STORAGE_ERROR: i16 = ResponseError::KafkaStorageError.code();
const CORRUPT_MESSAGE: i16 = ResponseError::CorruptMessage.code();

/// A small file system, unmounted when dropped.
pub struct SmallDisk {
    folder: tempfile::TempDir,
}

impl SmallDisk {
    /// Fails where mounting is not allowed. There, scripts/test.sh leaves out the tests that call this in their own body.
    pub fn mount(mib: u32) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let size = format!("size={mib}m");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(folder.path()).output();
        let is_mounted = mounted.as_ref().is_ok_and(|output| output.status.success());
        assert!(is_mounted, "this test needs root, to mount a tmpfs: {mounted:?}");
        Self { folder }
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.folder.path()).status();
    }
}

#[test]
fn a_full_disk_refuses_only_writes() {
    let disk = SmallDisk::mount(64);
    let data = disk.folder.path().join("data");
    let ballast = disk.folder.path().join("ballast");
    fs::write(&ballast, vec![7; 30 << 20]).unwrap();
    let broker = Process::start(&data, &[]);
    let mut client = broker.client();
    // Records that are kept for ever do not go by themselves.
    client.create_topic("topic", 1, &[("retention.ms", "-1")]);
    let value = Bytes::from(vec![b'v'; 256 << 10]);
    let mut taken = 0;
    // Much more than the disk can hold.
    let refused = (0..512).find_map(|_| {
        let response = client.produce("topic", 0, batch_at(PLAIN, &[(1, value.clone())]));
        taken += i64::from(response.error_code == 0);
        (response.error_code != 0).then_some(response)
    });
    let refused = refused.expect("a disk of 64 MiB took 128 MiB");
    assert_eq!(refused.error_code, STORAGE_ERROR);
    let sentence = refused.error_message.expect("no sentence").to_string();
    assert!(sentence.contains("space") && sentence.contains("bytes free"), "{sentence}");
    assert!(taken > 8, "only {taken} were taken");

    // Small writes are refused too. Reads and metadata continue.
    assert_eq!(client.produce("topic", 0, batch(PLAIN, &["small"])).error_code, STORAGE_ERROR);
    let read = client.read_all("topic", 0, 0);
    assert_eq!(read.len() as i64, taken);
    assert!(read.iter().all(|(_, found)| *found == value));
    let metadata = client.call(12, &MetadataRequest::default().with_topics(None));
    assert!(metadata.topics.iter().any(|topic| topic.name.as_ref().is_some_and(|name| &**name == "topic")));
    assert_eq!(client.list_offset("topic", 0, -1).offset, taken);
    client.create_topic("made-on-a-full-disk", 1, &[]);

    // With free space, this broker or the next one accepts writes again.
    fs::remove_file(&ballast).unwrap();
    assert_eq!(broker.terminate().0.code(), Some(0));
    let broker = Process::start(&data, &[]);
    let mut client = broker.client();
    let offset = eventually("writes are taken again", || {
        let response = client.produce("topic", 0, batch(PLAIN, &["after"]));
        (response.error_code == 0).then_some(response.base_offset)
    });
    assert_eq!(offset, taken);
    assert_eq!(client.read_all("topic", 0, 0).len() as i64, taken + 1);
    assert_eq!(client.append("made-on-a-full-disk", 0, batch(PLAIN, &["value"])), 0);
}

#[test]
fn a_full_disk_is_emptied_by_deleting_topics() {
    let disk = SmallDisk::mount(64);
    let http = format!("127.0.0.1:{}", free_port());
    let broker = Process::start(&disk.path().join("data"), &[("metrics.address", &http)]);
    let mut client = broker.client();
    client.create_topic("large", 1, &[("retention.ms", "-1")]);
    let value = Bytes::from(vec![b'v'; 256 << 10]);
    let is_refused =
        |client: &mut Client| client.produce("large", 0, batch_at(PLAIN, &[(1, value.clone())])).error_code != 0;
    assert!((0..512).any(|_| is_refused(&mut client)), "a disk of 64 MiB took 128 MiB");

    client.create_topic("small", 1, &[]);
    assert_eq!(client.produce("small", 0, batch(PLAIN, &["too early"])).error_code, STORAGE_ERROR);
    for page in ["/ready", "/healthz", "/why"] {
        let page = ask(&http, &get(page));
        assert!(page.contains("bytes free, but needs "), "{page}");
    }
    client.delete_topic("large");
    let offset = eventually("the small topic accepts records", || {
        let response = client.produce("small", 0, batch(PLAIN, &["after"]));
        (response.error_code == 0).then_some(response.base_offset)
    });
    assert_eq!(offset, 0);
    let ready = ask(&http, &get("/ready"));
    assert!(ready.starts_with("HTTP/1.1 200 "), "{ready}");
}

/// If old records may go, a full disk does not refuse new ones.
#[test]
fn a_full_disk_gives_up_its_oldest_records() {
    let disk = SmallDisk::mount(64);
    let broker = Process::start(&disk.path().join("data"), &[("ottla.disk.full.policy", "delete")]);
    let mut client = broker.client();
    // Far more than the disk has: only the disk makes records go.
    client.create_topic("topic", 1, &[("retention.bytes", "1073741824")]);
    let value = Bytes::from(vec![b'v'; 100 << 10]);
    let (mut next, begun) = (0, std::time::Instant::now());
    // Three times what the disk has. If records come faster than old ones go, some are refused for a moment.
    while next < 1_900 {
        let response = client.produce("topic", 0, batch_at(PLAIN, &[(1, value.clone())]));
        if response.error_code == 0 {
            assert_eq!(response.base_offset, next);
            next += 1;
        } else {
            assert_eq!(response.error_code, STORAGE_ERROR);
            assert!(begun.elapsed() < std::time::Duration::from_secs(120), "only {next} records were accepted");
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }
    // A busy broker may delete its last records after any pause. The reader then begins again.
    let (start, offsets) = eventually("the log is read from its start", || {
        let start = settled_start(&mut client);
        Some((start, offsets_unless_deleted(&mut client, start..next)?))
    });
    // It must go on far enough, and no further: a third of the disk is the least that stays.
    assert!((1_000..1_650).contains(&start), "the log starts at {start}");
    assert_eq!(offsets, (start..next).collect::<Vec<_>>());
}

/// The offsets of the records that a reader gets. `None` if the log's start overtakes it.
fn offsets_unless_deleted(client: &mut Client, mut unread: Range<i64>) -> Option<Vec<i64>> {
    let mut offsets = Vec::new();
    while !unread.is_empty() {
        let data = client.fetch("topic", 0, unread.start);
        if data.error_code != 0 && client.list_offset("topic", 0, -2).offset > unread.start {
            return None;
        }
        assert_eq!(data.error_code, 0, "fetching at {}", unread.start);

        let fetched = decode(data.records.unwrap_or_default()).into_iter().map(|record| record.offset);
        offsets.extend(fetched.filter(|offset| *offset >= unread.start));
        let next = offsets.last().map_or(0, |last| last + 1);
        assert!(next > unread.start, "no progress at {}", unread.start);
        unread.start = next;
    }
    Some(offsets)
}

/// Deleting them would not help for long, and nobody gets them back.
#[test]
fn other_programs_that_fill_the_disk_cost_few_records() {
    let disk = SmallDisk::mount(512);
    let broker = Process::start(&disk.path().join("data"), &[]);
    let mut client = broker.client();
    // Old records may go.
    client.create_topic("topic", 1, &[("ottla.disk.full.policy", "delete"), ("retention.bytes", "1073741824")]);
    let value = Bytes::from(vec![b'v'; 100 << 10]);
    for _ in 0..200 {
        client.append("topic", 0, batch_at(PLAIN, &[(1, value.clone())]));
    }
    let filled = disk.path().join("other-file");
    // The broker writes at the same time, so the space may be gone already.
    eventually("the disk is full", || {
        let free = rustix::fs::statvfs(disk.path()).unwrap();
        let length = (free.f_bavail * free.f_frsize).saturating_sub(100_000);
        let file = fs::File::create(&filled).unwrap();
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, length).is_ok().then_some(())
    });
    let is_refused = |client: &mut Client| client.produce("topic", 0, batch(PLAIN, &["small"])).error_code != 0;
    eventually("records are refused", || is_refused(&mut client).then_some(()));
    eventually("the broker says that it deletes no more", || {
        broker.output().contains("other programs have filled the disk").then_some(())
    });
    // Other programs get a quarter of the space.
    let start = settled_start(&mut client);
    assert!(start <= 50, "the log starts at {start}");
    fs::remove_file(&filled).unwrap();
    eventually("records are taken again", || (!is_refused(&mut client)).then_some(()));
    assert_eq!(client.list_offset("topic", 0, -2).offset, start);
}

/// Where the log starts when the broker has deleted what it must.
fn settled_start(client: &mut Client) -> i64 {
    let mut start = -1;
    eventually("the log's start stays", || {
        let before = std::mem::replace(&mut start, client.list_offset("topic", 0, -2).offset);
        std::thread::sleep(std::time::Duration::from_millis(500));
        (before == start).then_some(start)
    })
}

fn record_files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder.join("records")).unwrap();
    entries.map(|entry| entry.unwrap().path()).filter(|path| path.extension().is_some_and(|e| e == "rec")).collect()
}

/// Flips one bit in the middle of these bytes in all record files. Returns the number of places.
fn flip(folder: &Path, what: &[u8]) -> usize {
    let mut flipped = 0;
    for path in record_files(folder) {
        let mut bytes = fs::read(&path).unwrap();
        let Some(at) = bytes.windows(what.len()).position(|window| window == what) else { continue };
        bytes[at + what.len() / 2] ^= 0x10;
        fs::write(&path, bytes).unwrap();
        flipped += 1;
    }
    flipped
}

#[test]
fn a_flipped_byte_fails_its_read_and_the_rest_is_served() {
    let folder = tempfile::tempdir().unwrap();
    let broker = Process::start(folder.path(), &[]);
    let mut client = broker.client();
    client.create_topic("damaged", 2, &[]);
    for value in ["before the flip", "the very bytes that will be flipped", "behind the flip"] {
        client.append("damaged", 0, batch(PLAIN, &[value]));
    }
    client.append("damaged", 1, batch(PLAIN, &["a neighbour"]));
    assert_eq!(broker.terminate().0.code(), Some(0));
    assert_eq!(flip(folder.path(), b"the very bytes that will be flipped"), 1);

    let broker = Process::start(folder.path(), &[]);
    let mut client = broker.client();
    let data = client.fetch("damaged", 0, 1);
    assert_eq!(data.error_code, CORRUPT_MESSAGE);
    assert!(data.records.unwrap_or_default().is_empty());
    eventually("a line in the log that names the file", || {
        let output = broker.output();
        output.lines().any(|line| line.contains("are damaged") && line.contains(".rec")).then_some(())
    });
    // Everything else still works.
    assert_eq!(client.read_all("damaged", 1, 0), [(0, Bytes::from_static(b"a neighbour"))]);
    assert_eq!(client.read_all("damaged", 0, 2), [(2, Bytes::from_static(b"behind the flip"))]);
    assert_eq!(client.append("damaged", 0, batch(PLAIN, &["later"])), 3);
    assert_eq!(client.read_all("damaged", 0, 3), [(3, Bytes::from_static(b"later"))]);
    assert_eq!(broker.terminate().0.code(), Some(0));
}
