//! `kafka-storage format` chooses the feature levels that a new cluster begins with.

use crate::broker::{Process, command};

/// The output of a tool that succeeds.
fn tool(arguments: &[&str]) -> String {
    let output = command(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The finalised level of each feature in `names`, after a format with these options and a start.
fn levels_after_format<const N: usize>(options: &[&str], names: [&str; N]) -> [String; N] {
    let folder = tempfile::tempdir().unwrap();
    let (data, file) = (folder.path().join("data"), folder.path().join("server.properties"));
    let properties = format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
         listeners=PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:2\ncontroller.quorum.voters=1@127.0.0.1:2\nlog.dirs={}\n",
        data.display()
    );
    std::fs::write(&file, properties).unwrap();
    tool(&[&["storage", "format", "-t", "5L6g3nShT-eMCtK--X86sw", "-c", file.to_str().unwrap()], options].concat());
    let broker = Process::start(&data, &[("node.id", "1")]);
    let described = tool(&["features", "--bootstrap-server", broker.address(), "describe"]);
    names.map(|name| {
        let line = described.lines().find(|line| line.contains(&format!("Feature: {name}"))).unwrap();
        line.split("FinalizedVersionLevel:").nth(1).unwrap().split_whitespace().next().unwrap().to_owned()
    })
}

#[test]
fn a_named_feature_has_its_level_and_the_others_the_newest() {
    let options = ["--feature", "share.version=0", "--feature", "transaction.version=1"];
    let levels = levels_after_format(&options, ["share.version", "transaction.version", "group.version"]);
    assert_eq!(levels, ["0", "1", "1"]);
}

#[test]
fn a_release_sets_the_features_that_nobody_names() {
    let options = ["--release-version", "4.0", "--feature", "streams.version=1"];
    let names = ["metadata.version", "group.version", "share.version", "streams.version"];
    assert_eq!(levels_after_format(&options, names), ["4.0-IV3", "1", "0", "1"]);
}
