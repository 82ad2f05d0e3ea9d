//! Replicas move between the log directories of a broker while a producer writes (KIP-113), and the broker is killed meanwhile.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, CreateTopicsRequest, DescribeLogDirsRequest, IncrementalAlterConfigsRequest,
};

use crate::broker::Process;
use crate::client::{Client, PLAIN, batch, text, topic_name};
use crate::eventually;

/// The log directories that have the partition, and whether the replica there is a future one.
fn places(client: &mut Client) -> Vec<(String, bool)> {
    let answer = client.call(4, &DescribeLogDirsRequest::default().with_topics(None));
    let mut places = Vec::new();
    for dir in &answer.results {
        for topic in dir.topics.iter().filter(|topic| topic.name.as_str() == "moved") {
            places.extend(topic.partitions.iter().map(|one| (dir.log_dir.to_string(), one.is_future_key)));
        }
    }
    places
}

fn move_to(client: &mut Client, dir: &str) {
    assert_eq!(try_to_move(client, dir), 0);
}

/// Returns the error code.
fn try_to_move(client: &mut Client, dir: &str) -> i16 {
    let topic = AlterReplicaLogDirTopic::default().with_name(topic_name("moved")).with_partitions(vec![0]);
    let dir = AlterReplicaLogDir::default().with_path(text(dir)).with_topics(vec![topic]);
    let answer = client.call(2, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]));
    answer.results[0].partitions[0].error_code
}

/// Writes numbers until it is told to stop, or until the broker is gone. Returns how many were acknowledged.
fn write(address: &str, from: usize, stops: &AtomicBool) -> usize {
    let mut client = Client::connect(address);
    let mut number = from;
    while !stops.load(Ordering::Acquire) {
        match client.try_produce("moved", 0, batch(PLAIN, &[&format!("{number:0>1000}")])) {
            Ok(answer) => assert_eq!((answer.error_code, answer.base_offset), (0, i64::try_from(number).unwrap())),
            Err(_) => break,
        }
        number += 1;
    }
    number
}

/// Changes the broker's dynamic configuration. `None` removes the key.
fn configure(client: &mut Client, key: &str, value: Option<&str>) {
    let (set, delete) = (0, 1);
    let config = AlterableConfig::default()
        .with_name(text(key))
        .with_config_operation(if value.is_some() { set } else { delete })
        .with_value(value.map(text));
    let broker =
        AlterConfigsResource::default().with_resource_type(4).with_resource_name(text("1")).with_configs(vec![config]);
    let answer = client.call(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![broker]));
    assert_eq!(answer.responses[0].error_code, 0, "{:?}", answer.responses[0].error_message);
}

/// Sets how fast the broker may copy. `None` is without a limit.
fn limit(client: &mut Client, bytes_per_s: Option<&str>) {
    configure(client, "replica.alter.log.dirs.io.max.bytes.per.second", bytes_per_s);
}

#[test]
fn a_replica_moves_while_a_producer_writes_and_the_broker_is_killed() {
    let folder = tempfile::tempdir().unwrap();
    let dirs = ["a", "b"].map(|name| folder.path().join(name).display().to_string());
    let start = || Process::start(folder.path(), &[("log.dirs", &dirs.join(","))]);
    let end = |client: &mut Client| client.list_offset("moved", 0, -1).offset;
    let more = |client: &mut Client| {
        let before = end(client);
        eventually("records come", || (end(client) > before + 100).then_some(()));
    };
    let stops = Arc::new(AtomicBool::new(false));
    let writer = |broker: &Process, from| {
        let (address, stops) = (broker.address().to_owned(), Arc::clone(&stops));
        std::thread::spawn(move || write(&address, from, &stops))
    };

    let broker = start();
    let mut client = broker.client();
    client.create_topic("moved", 1, &[]);
    let writing = writer(&broker, 0);
    more(&mut client);
    assert_eq!(places(&mut client), [(dirs[0].clone(), false)]);
    limit(&mut client, Some("20000"));
    move_to(&mut client, &dirs[1]);
    let both = [(dirs[0].clone(), false), (dirs[1].clone(), true)];
    assert_eq!(places(&mut client), both);
    more(&mut client);
    broker.kill();
    let acknowledged = writing.join().unwrap();

    // The start continues the move.
    let broker = start();
    let mut client = broker.client();
    let there = usize::try_from(end(&mut client)).unwrap();
    assert!(there >= acknowledged, "{there} records, {acknowledged} were acknowledged");
    assert_eq!(places(&mut client), both);
    let writing = writer(&broker, there);
    more(&mut client);
    limit(&mut client, None);
    eventually("the replica has moved", || (places(&mut client) == [(dirs[1].clone(), false)]).then_some(()));
    more(&mut client);
    stops.store(true, Ordering::Release);
    let acknowledged = writing.join().unwrap();
    let all = client.read_all("moved", 0, 0);
    assert_eq!(all.len(), acknowledged);
    for (number, (offset, value)) in all.iter().enumerate() {
        assert_eq!((usize::try_from(*offset), value), (Ok(number), &Bytes::from(format!("{number:0>1000}"))));
    }
}

/// KIP-1066. The directories are configured with a slash at the end, and are the same directories without it.
#[test]
fn cordoned_directories_get_no_replicas() {
    let folder = tempfile::tempdir().unwrap();
    let dirs = ["a", "b"].map(|name| folder.path().join(name).display().to_string());
    let broker = Process::start(folder.path(), &[("log.dirs", &format!("{}/,{}/", dirs[0], dirs[1]))]);
    let mut client = broker.client();
    client.create_topic("moved", 1, &[]);
    let here = places(&mut client)[0].0.clone();
    let other = dirs.iter().find(|dir| **dir != here).unwrap();
    configure(&mut client, "cordoned.log.dirs", Some(other));
    let invalid_replica_assignment = 39;
    assert_eq!(try_to_move(&mut client, other), invalid_replica_assignment);
    client.create_topic("more", 4, &[]);
    let answer = client.call(4, &DescribeLogDirsRequest::default().with_topics(None));
    let counts = |dir: &DescribeLogDirsResult| (dir.log_dir.to_string(), dir.topics.len());
    let counts: HashMap<_, _> = answer.results.iter().map(counts).collect();
    assert_eq!((counts[&here], counts[other]), (2, 0));

    configure(&mut client, "cordoned.log.dirs", Some("*"));
    let none =
        CreatableTopic::default().with_name(topic_name("none")).with_num_partitions(1).with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![none]).with_timeout_ms(10_000);
    let invalid_replication_factor = 38;
    assert_eq!(client.call(5, &request).topics[0].error_code, invalid_replication_factor);
    configure(&mut client, "cordoned.log.dirs", None);
    assert_eq!(client.call(5, &request).topics[0].error_code, 0);
    move_to(&mut client, &format!("{other}/"));
    eventually("the replica has moved", || (places(&mut client) == [(other.clone(), false)]).then_some(()));
}

#[test]
fn the_cordon_of_a_removed_directory_leaves_the_dynamic_retention_in_force() {
    let folder = tempfile::tempdir().unwrap();
    let [kept, removed] = ["a", "b"].map(|name| folder.path().join(name).display().to_string());
    let start = |log_dirs: &str| {
        let settings = [
            ("log.dirs", log_dirs),
            ("log.retention.ms", "1"),
            ("log.initial.task.delay.ms", "1"),
            ("log.retention.check.interval.ms", "20"),
        ];
        Process::start(folder.path(), &settings)
    };

    let broker = start(&format!("{kept},{removed}"));
    let mut client = broker.client();
    configure(&mut client, "log.retention.ms", Some("-1"));
    configure(&mut client, "cordoned.log.dirs", Some(&removed));
    client.create_topic("moved", 1, &[]);
    client.create_topic("short", 1, &[("retention.ms", "1")]);
    client.append("moved", 0, batch(PLAIN, &["stays"]));
    broker.kill();

    let broker = start(&kept);
    let mut client = broker.client();
    // These records show that retention has run twice.
    for end_offset in 1..=2 {
        client.append("short", 0, batch(PLAIN, &["goes"]));
        eventually("retention runs", || (client.list_offset("short", 0, -2).offset == end_offset).then_some(()));
    }
    assert_eq!(client.list_offset("moved", 0, -2).offset, 0);
    assert!(broker.output().contains("must be one of log.dirs"), "{}", broker.output());
}
