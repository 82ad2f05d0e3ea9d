//! Restores that are incomplete: of some log directories only, or of some files.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

use crate::broker::{Process, command};
use crate::client::{PLAIN, batch};
use crate::transactions::{Producer, committed};

const PARTIAL: (&str, &str) = ("ottla.restore.partial", "true");
const HISTORY: &str = "two/history/generations.json";

/// A node with the log directories `one` and `two`. Each has one partition.
struct Site(TempDir);

impl Site {
    fn new() -> (Self, Process) {
        let site = Self(tempfile::tempdir().unwrap());
        let broker = site.start(&[]).unwrap();
        let mut client = broker.client();
        client.create_topic("letters", 2, &[]);
        for partition in 0..2 {
            client.append("letters", partition, batch(PLAIN, &["saved"]));
        }
        (site, broker)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn start(&self, more: &[(&str, &str)]) -> Result<Process, String> {
        let both = format!("{},{}", self.path("one").display(), self.path("two").display());
        let keys = [&[("log.dirs", both.as_str())], more].concat();
        Process::try_start(&self.path("one"), &keys).map_err(|refusal| refusal.output)
    }

    fn assert_serves(&self, more: &[(&str, &str)]) {
        let broker = self.start(more).unwrap();
        for partition in 0..2 {
            assert_eq!(broker.client().read_all("letters", partition, 0).len(), 1);
        }
        broker.kill();
    }

    fn assert_refuses(&self, why: &str) {
        // A supervisor starts it again.
        for _ in 0..2 {
            let said = self.start(&[]).err().expect("it has started");
            assert!(said.contains(why) && said.contains("ottla.restore.partial=true"), "{said}");
        }
    }

    fn store(&self, words: &str) -> bool {
        command(&["store"]).args(words.split(' ')).current_dir(self.0.path()).output().unwrap().status.success()
    }

    fn copy(&self, from: &str, to: &str) {
        self.copy_with("-a", from, to);
    }

    fn copy_with(&self, option: &str, from: &str, to: &str) {
        let _ = fs::remove_dir_all(self.path(to));
        assert!(Command::new("cp").arg(option).args([self.path(from), self.path(to)]).status().unwrap().success());
    }
}

#[test]
fn log_directories_start_only_from_the_same_backup() {
    let (site, broker) = Site::new();
    assert!(site.store("backup monday one two") && site.store("backup tuesday one two"));
    broker.kill();

    site.copy("monday/two", "two");
    site.assert_refuses("is not from the same backup");
    site.copy("tuesday/one", "one");
    site.assert_refuses("is not from the same backup");
    site.copy("monday/one", "one");
    site.assert_serves(&[]);

    site.copy("monday/two", "two");
    site.assert_refuses("two is an older copy");

    // As 0.2.0 has left them.
    for name in ["one/history", "two/history"] {
        fs::remove_dir_all(site.path(name)).unwrap();
    }
    site.assert_refuses("two is not from the same backup");

    site.copy("tuesday/two", "two");
    site.assert_refuses("same backup");
    site.assert_serves(&[PARTIAL]);
    site.assert_serves(&[]);
}

#[test]
fn an_old_snapshot_of_one_disk_is_refused_but_a_moved_folder_is_not() {
    let (site, broker) = Site::new();
    fs::copy(site.path(HISTORY), site.path("while-running")).unwrap();
    broker.terminate();
    site.copy("two", "stopped");

    fs::copy(site.path("while-running"), site.path(HISTORY)).unwrap();
    site.assert_refuses("two is an older copy");

    site.copy("stopped", "two");
    site.assert_serves(&[]);
    site.copy("stopped", "two");
    site.assert_refuses("two is an older copy");
}

#[test]
fn an_incomplete_copy_of_a_backup_is_noticed() {
    let (site, broker) = Site::new();
    assert!(site.store("backup monday one two"));
    broker.kill();
    assert!(site.store("check monday/two"), "this changes files, and must list them again");
    site.copy("monday/one", "one");
    site.copy("monday/two", "two");

    let files = fs::read_dir(site.path("two/records")).unwrap().map(|entry| entry.unwrap().path());
    let first = files.filter(|path| path.extension().is_some_and(|kind| kind == "rec")).min().unwrap();
    File::options().write(true).open(first).unwrap().set_len(4096).unwrap();
    assert!(!site.store("check two"));
    site.assert_refuses("incomplete copy of a backup");

    site.copy("monday/two", "two");
    site.assert_serves(&[]);
}

#[test]
fn each_check_notices_that_the_copy_of_a_backup_lacks_its_metadata() {
    let (site, broker) = Site::new();
    assert!(site.store("backup monday one two"));
    broker.kill();
    site.copy("monday/one", "copy");
    assert!(site.store("check copy"));

    fs::remove_dir_all(site.path("copy/quorum")).unwrap();
    assert!(!site.store("check copy") && !site.store("check copy"));
}

#[test]
fn a_check_notices_wrong_bytes_in_the_metadata_of_a_backup() {
    let (site, broker) = Site::new();
    assert!(site.store("backup monday one two"));
    broker.kill();
    assert!(site.store("check one") && site.store("check monday/one"));

    let files = fs::read_dir(site.path("monday/one/quorum")).unwrap().map(|entry| entry.unwrap().file_name());
    let names: Vec<_> = files.map(|name| name.into_string().unwrap()).collect();
    for kind in [".sst", ".log", "MANIFEST", "CURRENT"] {
        let name = names.iter().filter(|name| name.contains(kind)).max().unwrap();
        site.copy("monday/one", "copy");
        let file = site.path("copy/quorum").join(name);
        let mut bytes = fs::read(&file).unwrap();
        bytes[12] ^= 1;
        fs::write(file, bytes).unwrap();

        assert!(!site.store("check copy") && !site.store("check copy"), "{name}");
    }
}

#[test]
fn a_check_reads_a_metadata_directory_unless_its_node_runs() {
    let site = Site(tempfile::tempdir().unwrap());
    let broker = site.start(&[("metadata.log.dir", site.path("metadata").to_str().unwrap())]).unwrap();
    fs::write(site.path("server.properties"), "log.dirs=one,two\nmetadata.log.dir=metadata\n").unwrap();
    let check = || command(&["store", "check", "--config", "server.properties"]).current_dir(site.0.path()).output();
    assert!(String::from_utf8_lossy(&check().unwrap().stdout).contains("a running node uses it"));
    assert!(site.store("backup monday one two metadata"));
    broker.kill();
    assert!(check().unwrap().status.success() && site.store("check monday/metadata"));

    fs::write(site.path("metadata/quorum/CURRENT"), "damaged").unwrap();
    assert!(!check().unwrap().status.success());
}

#[test]
fn a_log_directory_that_has_only_its_metadata_left_fails_the_check() {
    let (site, broker) = Site::new();
    broker.kill();
    for name in ["records", "index"] {
        fs::remove_dir_all(site.path("one").join(name)).unwrap();
    }
    for name in ["store.properties", "LOCK"] {
        fs::remove_file(site.path("one").join(name)).unwrap();
    }
    assert!(!site.store("check one"));
}

#[test]
fn a_backup_keeps_its_list_of_files_if_a_check_is_killed() {
    let (site, broker) = Site::new();
    assert!(site.store("backup monday one two"));
    broker.kill();

    // The check cannot end, because nobody reads what it prints.
    let (_reader, full) = std::os::unix::net::UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    while std::io::Write::write(&mut &full, &[0]).is_ok() {}
    full.set_nonblocking(false).unwrap();
    let mut check = command(&["store", "check", "monday/two"]);
    let mut check = check.current_dir(site.0.path()).stdout(std::os::fd::OwnedFd::from(full)).spawn().unwrap();
    let has_opened = (0..6000).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(10));
        site.path("monday/two/index").exists()
    });
    check.kill().unwrap();
    assert!(has_opened && !check.wait().unwrap().success());

    site.copy("monday/one", "one");
    site.copy("monday/two", "two");
    let files = fs::read_dir(site.path("two/records")).unwrap().map(|entry| entry.unwrap().path());
    let first = files.filter(|path| path.extension().is_some_and(|kind| kind == "rec")).min().unwrap();
    File::options().write(true).open(first).unwrap().set_len(4096).unwrap();
    site.assert_refuses("incomplete copy of a backup");

    site.copy("monday/two", "two");
    site.assert_serves(&[]);
}

#[test]
fn a_key_that_is_left_in_the_file_overrules_no_later_restore() {
    let (site, broker) = Site::new();
    assert!(site.store("backup monday one two") && site.store("backup tuesday one two"));
    broker.kill();
    site.copy("monday/two", "two");
    site.assert_refuses("is not from the same backup");
    site.assert_serves(&[PARTIAL]);
    site.assert_serves(&[PARTIAL]);

    // Neither backup knows that the key was used.
    site.copy("tuesday/one", "one");
    site.copy("monday/two", "two");
    for _ in 0..2 {
        let said = site.start(&[PARTIAL]).err().expect("it has started");
        assert!(said.contains("counts only after a start without it"), "{said}");
    }

    site.assert_refuses("is not from the same backup");
    site.assert_serves(&[PARTIAL]);
}

#[test]
fn backups_without_an_id_are_told_apart_by_the_times_of_their_files() {
    let (site, broker) = Site::new();
    if fs::metadata(site.path("one")).unwrap().created().is_err() {
        eprintln!("skipped: this file system does not say when a file was created");
        return;
    }
    for day in ["monday", "tuesday"] {
        assert!(site.store(&format!("backup {day} one two")));
        // As 0.2.0 has made them.
        for name in ["one", "two"] {
            fs::remove_dir_all(site.path(&format!("{day}/{name}/history"))).unwrap();
        }
        // The times of files are coarse.
        std::thread::sleep(Duration::from_millis(50));
    }
    broker.kill();

    site.copy("monday/one", "one");
    site.copy("tuesday/two", "two");
    site.assert_refuses("is not from the same backup");
    site.copy("monday/two", "two");
    site.assert_serves(&[]);

    site.copy_with("-r", "monday/one", "one");
    site.copy_with("-r", "tuesday/two", "two");
    site.assert_refuses("do not show that it is from the same backup");
    site.assert_serves(&[PARTIAL]);
}

#[test]
fn older_metadata_do_not_fit_the_records_of_a_backup_without_an_id() {
    let site = Site(tempfile::tempdir().unwrap());
    if fs::metadata(site.0.path()).unwrap().created().is_err() {
        eprintln!("skipped: this file system does not say when a file was created");
        return;
    }
    let metadata = site.path("metadata").display().to_string();
    let keys = [("metadata.log.dir", metadata.as_str())];
    let names = ["one", "two", "metadata"];

    let broker = site.start(&keys).unwrap();
    for day in ["monday", "tuesday"] {
        assert!(site.store(&format!("backup {day} one two metadata")));
        for name in names {
            fs::remove_dir_all(site.path(&format!("{day}/{name}/history"))).unwrap();
        }
        // The times of files are coarse.
        std::thread::sleep(Duration::from_millis(50));
    }
    broker.kill();

    for name in names {
        site.copy(&format!("tuesday/{name}"), name);
    }
    for option in ["-a", "-r"] {
        site.copy_with(option, "monday/metadata", "metadata");
        let said = site.start(&keys).err().expect("it has started");
        assert!(said.contains("from the same backup"), "{said}");
    }

    site.copy("tuesday/metadata", "metadata");
    site.start(&keys).unwrap().kill();
}

/// A broker whose topic `orders` has lost the marker of a committed transaction at offset 1.
fn without_marker(raises_epoch: bool) -> (Site, Process) {
    let site = Site(tempfile::tempdir().unwrap());
    let one = site.path("one").display().to_string();
    let two = site.path("two").display().to_string();

    // The topic is in `two`, and the coordinator's log in `one`.
    let broker = site.start(&[("cordoned.log.dirs", one.as_str())]).unwrap();
    broker.client().create_topic("orders", 1, &[]);
    broker.client().append("orders", 0, batch(PLAIN, &["plain"]));
    broker.kill();
    let keys = [("cordoned.log.dirs", two.as_str()), ("transaction.state.log.num.partitions", "1")];
    let broker = site.start(&keys).unwrap();
    let mut client = broker.client();
    let mut producer = Producer::start(&mut client, raises_epoch);

    if !raises_epoch {
        assert_eq!(producer.add(&mut client, "orders"), 0);
    }
    assert_eq!(producer.send(&mut client, "orders", "committed"), 0);
    assert!(site.store("backup monday one two"));
    producer.end(&mut client, true);
    // The coordinator goes on to another epoch, so it will not write the marker again.
    Producer::start(&mut client, true);
    broker.kill();

    site.copy("monday/two", "two");
    site.assert_refuses("same backup");
    let broker = site.start(&[PARTIAL]).unwrap();
    (site, broker)
}

fn commit_by_hand(broker: &Process, offset: &str) -> std::process::Output {
    let mut tool = command(&["transactions", "--bootstrap-server", broker.address(), "commit"]);
    tool.args(["--topic", "orders", "--partition", "0", "--start-offset", offset]).output().unwrap()
}

#[test]
fn an_older_clients_lost_marker_is_not_guessed() {
    let (_site, broker) = without_marker(false);
    let mut client = broker.client();
    // The first successor is fenced, unless the broker has found the transaction before.
    let mut producer = crate::eventually("another producer id", || {
        let mut producer = Producer::start(&mut client, false);
        let has_sent = producer.add(&mut client, "orders") == 0 && producer.send(&mut client, "orders", "aborted") == 0;
        has_sent.then_some(producer)
    });

    assert!(!commit_by_hand(&broker, "2").status.success(), "its coordinator has it open");
    producer.end(&mut client, false);

    let output = commit_by_hand(&broker, "1");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(committed(&mut client, "orders"), ["plain", "committed"]);
}

#[test]
fn a_person_can_complete_a_commit_in_a_partition_that_has_lost_its_marker() {
    let (_site, broker) = without_marker(true);
    let mut client = broker.client();
    let mut producer = Producer::start(&mut client, true);
    assert_eq!(producer.send(&mut client, "orders", "aborted"), 0);
    producer.end(&mut client, false);

    crate::eventually("the commit", || commit_by_hand(&broker, "1").status.success().then_some(()));
    assert_eq!(committed(&mut client, "orders"), ["plain", "committed"]);
}
