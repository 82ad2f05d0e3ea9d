//! Somebody deletes `records/spool` after a crash.

use bytes::Bytes;

use crate::broker::{Process, command};
use crate::client::{PLAIN, batch};

#[test]
fn a_single_node_without_its_spool_starts_only_after_a_repair() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let backup = folder.path().join("backup");
    let store = |arguments: &[&str]| command(&["store"]).args(arguments).arg(&data).output().unwrap();

    let broker = Process::start(&data, &[]);
    broker.client().create_topic("topic", 1, &[]);
    broker.client().append("topic", 0, batch(PLAIN, &["synced"]));
    broker.kill();
    std::fs::write(data.join("has-spool"), "").unwrap();

    // Neither may hide the loss from the next start.
    for output in [store(&["check"]), store(&["backup", backup.to_str().unwrap()])] {
        assert!(!output.status.success() && format!("{output:?}").contains("records/spool"), "{output:?}");
    }
    let refusal = Process::try_start(&data, &[]).err().expect("it has started");
    assert!(refusal.output.contains("ottla store repair"), "{refusal:?}");

    let output = store(&["repair", "--yes"]);
    assert!(output.status.success(), "{output:?}");
    let broker = Process::start(&data, &[]);
    assert_eq!(broker.client().read_all("topic", 0, 0), [(0, Bytes::from_static(b"synced"))]);
}
