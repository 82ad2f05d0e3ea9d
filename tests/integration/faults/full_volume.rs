//! Volumes on which another program has left no byte free.

use std::fs;
use std::io::Write;
use std::path::Path;

use bytes::Bytes;

use super::disk::SmallDisk;
use super::kills::{commit, committed};
use crate::broker::{Process, command, free_port, serve};
use crate::client::{PLAIN, batch, batch_at};
use crate::eventually;

fn fill(volume: &Path) {
    let mut file = fs::File::options().create(true).append(true).open(volume.join("other-program")).unwrap();
    while file.write_all(&[7; 64 << 10]).is_ok() {}
}

fn free_bytes(volume: &Path) -> u64 {
    let told = rustix::fs::statvfs(volume).unwrap();
    told.f_bavail * told.f_frsize
}

/// A broker with the topics `large` (28 MiB) and `kept`.
fn start_with_records(data: &Path) -> Process {
    let broker = Process::start(data, &[]);
    let mut client = broker.client();
    client.create_topic("large", 1, &[]);
    for _ in 0..112 {
        client.append("large", 0, batch_at(PLAIN, &[(1, Bytes::from(vec![b'v'; 256 << 10]))]));
    }
    client.create_topic("kept", 1, &[]);
    client.append("kept", 0, batch(PLAIN, &["value"]));
    broker
}

fn start_and_read(data: &Path) -> Process {
    let broker = Process::start(data, &[]);
    assert_eq!(broker.client().read_all("kept", 0, 0), [(0, Bytes::from_static(b"value"))]);
    broker
}

fn deleting_helps(broker: &Process, volume: &Path) {
    let mut client = broker.client();
    client.delete_topic("large");
    eventually("the space of the topic is free", || (free_bytes(volume) > 10 << 20).then_some(()));
    fs::remove_file(volume.join("other-program")).unwrap();
    eventually("records are taken", || {
        (client.produce("kept", 0, batch(PLAIN, &["later"])).error_code == 0).then_some(())
    });
    assert!(!broker.output().contains("read-only"), "{}", broker.output());
}

#[test]
fn a_broker_starts_again_and_again_while_another_program_takes_all_free_space() {
    let disk = SmallDisk::mount(256);
    let (volume, data) = (disk.path(), disk.path().join("data"));
    let broker = start_with_records(&data);
    fill(volume);
    eventually("the ballast is given up", || broker.output().contains("has freed its small reserve").then_some(()));
    fill(volume);
    // This needs the quorum's log.
    broker.client().create_topic("made-on-a-full-volume", 1, &[]);
    broker.kill();

    fill(volume);
    let broker = start_and_read(&data);
    // From now on its records may go when new ones need their space.
    assert_eq!(broker.client().alter_topic("kept", "retention.bytes", "1073741824"), 0);
    assert_eq!(broker.client().alter_topic("kept", "ottla.disk.full.policy", "delete"), 0);
    commit(&mut broker.client(), "group", "kept", 0, 1);
    // Time for the disk's budget, which must delete no record for that commit.
    std::thread::sleep(std::time::Duration::from_millis(500));
    fill(volume);
    assert_eq!(broker.terminate().0.code(), Some(0));

    fill(volume);
    let broker = start_and_read(&data);
    assert_eq!(committed(&mut broker.client(), "group", "kept", 0), 1);
    fill(volume);
    deleting_helps(&broker, volume);
}

#[test]
fn a_closed_broker_starts_on_a_full_volume_and_the_store_commands_work_there() {
    let disk = SmallDisk::mount(256);
    let data = disk.path().join("data");
    let listeners = format!("SASL_SSL://127.0.0.1:{},CONTROLLER://127.0.0.1:{}", free_port(), free_port());
    let start = || {
        let mut command = serve(&data, &[("listeners", &listeners)]);
        command.arg("--secure");
        Process::try_spawn(command).unwrap()
    };
    assert_eq!(start().terminate().0.code(), Some(0));
    fill(disk.path());
    assert_eq!(start().terminate().0.code(), Some(0));

    fill(disk.path());
    let elsewhere = tempfile::tempdir().unwrap();
    let backup = elsewhere.path().join("backup");
    let output = command(&["store", "backup", backup.to_str().unwrap(), data.to_str().unwrap()]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(fs::read(backup.join("secure/token")).unwrap(), fs::read(data.join("secure/token")).unwrap());

    fill(disk.path());
    let output = command(&["store", "repair", "--yes", data.to_str().unwrap()]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// As an older version leaves its folder.
#[test]
fn a_broker_starts_on_a_full_volume_without_any_reserve() {
    let disk = SmallDisk::mount(256);
    let (volume, data) = (disk.path(), disk.path().join("data"));
    let broker = start_with_records(&data);
    assert_eq!(broker.terminate().0.code(), Some(0));
    for reserve in [".spare", "records/ballast"] {
        fs::remove_file(data.join(reserve)).unwrap();
    }
    fill(volume);
    let broker = start_and_read(&data);
    assert_eq!(broker.client().read_all("large", 0, 0).len(), 112);
    deleting_helps(&broker, volume);
}
