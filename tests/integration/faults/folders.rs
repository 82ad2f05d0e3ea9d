//! Folders that are lost, empty, in another order, or copied: a broker never takes what is missing for what is empty.

use std::fs;
use std::path::Path;
use std::process::Output;

use crate::broker::{Process, command};
use crate::client::{Client, PLAIN, batch};
use crate::eventually;

fn store(arguments: &[&str]) -> Output {
    command(&[&["store"], arguments].concat()).output().unwrap()
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Creates topics until each log directory has at least one, and writes a record to each topic.
fn fill(client: &mut Client) {
    for topic in ["a", "b", "c", "d"] {
        client.create_topic(topic, 1, &[]);
        client.append(topic, 0, batch(PLAIN, &[topic]));
    }
}

/// The topics whose record can be read.
fn served(client: &mut Client) -> Vec<&'static str> {
    let has_record = |topic: &&str| {
        let read = client.fetch(topic, 0, 0);
        read.error_code == 0 && client.read_all(topic, 0, 0).len() == 1
    };
    ["a", "b", "c", "d"].into_iter().filter(has_record).collect()
}

#[test]
fn a_new_disk_before_the_old_one_is_refused_with_the_way_out() {
    let folder = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| folder.path().join(name));
    let broker = Process::start(&old, &[]);
    fill(&mut broker.client());
    assert_eq!(broker.terminate().0.code(), Some(0));

    let dirs = format!("{},{}", new.display(), old.display());
    let refusal = Process::try_start(&new, &[("log.dirs", &dirs)]).err().expect("a second cluster began");
    let advice = format!("metadata.log.dir={}", old.display());
    assert!(refusal.code == Some(2) && refusal.output.contains(&advice), "{refusal:?}");
    let broker = Process::start(&new, &[("log.dirs", &dirs), ("metadata.log.dir", old.to_str().unwrap())]);
    assert_eq!(served(&mut broker.client()), ["a", "b", "c", "d"]);
}

#[test]
fn a_log_directory_that_does_not_open_leaves_the_others_in_use() {
    let folder = tempfile::tempdir().unwrap();
    let [first, second, kept] = ["first", "second", "kept"].map(|name| folder.path().join(name));
    let dirs = format!("{},{}", first.display(), second.display());
    let start = || Process::start(&first, &[("log.dirs", &dirs)]);
    let broker = start();
    fill(&mut broker.client());
    assert_eq!(broker.terminate().0.code(), Some(0));
    fs::rename(&second, &kept).unwrap();

    // First something that is no folder, as after a disk error. Then an empty folder, as without the volume.
    for is_mounted in [false, true] {
        match is_mounted {
            false => fs::write(&second, "").unwrap(),
            true => fs::create_dir(&second).unwrap(),
        }
        let broker = start();
        let mut client = broker.client();
        assert_eq!(served(&mut client).len(), 2, "{}", broker.output());
        assert!(broker.output().contains("offline"), "{}", broker.output());
        client.create_topic(if is_mounted { "new" } else { "newer" }, 1, &[]);
        assert_eq!(broker.terminate().0.code(), Some(0));
        match is_mounted {
            false => fs::remove_file(&second).unwrap(),
            true => fs::remove_dir_all(&second).unwrap(),
        }
    }
    fs::rename(&kept, &second).unwrap();
    let broker = start();
    assert_eq!(served(&mut broker.client()), ["a", "b", "c", "d"]);
}

#[test]
fn a_backup_of_a_running_broker_starts() {
    let folder = tempfile::tempdir().unwrap();
    let [data, backup] = ["data", "backup"].map(|name| folder.path().join(name));
    let broker = Process::start(&data, &[]);
    fill(&mut broker.client());
    let saved = store(&["backup", backup.to_str().unwrap(), data.to_str().unwrap()]);
    assert!(saved.status.success(), "{}", text(&saved));
    broker.client().append("a", 0, batch(PLAIN, &["later"]));
    broker.kill();
    let broker = Process::start(&backup, &[]);
    assert_eq!(served(&mut broker.client()), ["a", "b", "c", "d"]);
    assert_eq!(broker.terminate().0.code(), Some(0));
    let broker = Process::start(&data, &[]);
    assert_eq!(broker.client().read_all("a", 0, 0).len(), 2);
}

fn newest_record_file(data: &Path) -> std::path::PathBuf {
    let files = fs::read_dir(data.join("records")).unwrap().flatten().map(|file| file.path());
    let number = |path: &std::path::PathBuf| path.file_stem()?.to_str()?.parse::<u64>().ok();
    files.filter(|path| path.extension().is_some_and(|kind| kind == "rec")).max_by_key(number).unwrap()
}

#[test]
fn a_store_without_its_last_file_is_repaired_and_goes_on() {
    let folder = tempfile::tempdir().unwrap();
    let broker = Process::start(folder.path(), &[("ottla.store.record.file.bytes", "16777216")]);
    let mut client = broker.client();
    client.create_topic("topic", 1, &[]);
    let value = "v".repeat(900_000);
    for _ in 0..40 {
        client.append("topic", 0, batch(PLAIN, &[&value]));
    }
    assert_eq!(broker.terminate().0.code(), Some(0));
    fs::remove_file(newest_record_file(folder.path())).unwrap();

    let refusal = Process::try_start(folder.path(), &[]).err().expect("it took the lost records for none");
    assert!(refusal.output.contains("missing") && refusal.output.contains("ottla store repair"), "{refusal:?}");

    // A repair that cannot note the loss must leave its signs.
    let (marks, aside) = (folder.path().join("history"), folder.path().join("history.aside"));
    fs::create_dir_all(&marks).unwrap();
    fs::rename(&marks, &aside).unwrap();
    fs::write(&marks, "").unwrap();
    assert!(!store(&["repair", "--yes", folder.path().to_str().unwrap()]).status.success());
    fs::remove_file(&marks).unwrap();
    fs::rename(&aside, &marks).unwrap();
    assert!(Process::try_start(folder.path(), &[]).is_err(), "half a repair has hidden the loss");

    let repaired = store(&["repair", "--yes", folder.path().to_str().unwrap()]);
    assert!(repaired.status.success(), "{}", text(&repaired));
    assert!(folder.path().join("repaired").exists());
    let broker = Process::start(folder.path(), &[]);
    let mut client = broker.client();
    let offset = eventually("writes are taken", || {
        let response = client.produce("topic", 0, batch(PLAIN, &["after"]));
        (response.error_code == 0).then_some(response.base_offset)
    });
    assert_eq!(offset, 40, "no offset is used twice");
    assert!(text(&store(&["repair", "--yes", folder.path().to_str().unwrap()])).contains("in use"));
    assert!(!marks.join("lost-writes").exists(), "a running broker has lost nothing");
    let left = client.read_all("topic", 0, 0).len();
    assert!((10..41).contains(&left), "{left} records are left");
}
