//! The page `/why`: for each state in which a client can be stuck, its sentence, and what the log says about refused
//! clients.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    DeleteTopicsRequest, FindCoordinatorRequest, GroupId, HeartbeatRequest, IncrementalAlterConfigsRequest,
    InitProducerIdRequest, JoinGroupRequest, JoinGroupResponse, MetadataRequest, SyncGroupRequest, TransactionalId,
};
use serde_json::Value;

use crate::broker::{Embedded, Process, command, free_port};
use crate::client::{Client, FETCH, PLAIN, batch, batch_at, fetch_request, text, topic_name};
use crate::eventually;
use crate::faults::disk::SmallDisk;

const JOIN: i16 = 5;
const SYNC: i16 = 3;
const HEARTBEAT: i16 = 3;
const FIND_COORDINATOR: i16 = 3;
const METADATA: i16 = 9;
const MEMBER_ID_REQUIRED: i16 = ResponseError::MemberIdRequired.code();

/// A broker with its HTTP pages.
struct Watched {
    broker: Embedded,
    http: String,
}

impl Watched {
    fn start(overrides: &[(&str, &str)]) -> Self {
        let http = format!("127.0.0.1:{}", free_port());
        let all: Vec<_> = [("metrics.address", http.as_str()), ("offsets.topic.num.partitions", "1")]
            .into_iter()
            .chain(overrides.iter().copied())
            .collect();
        Self { broker: Embedded::start(&all), http: http.clone() }
    }

    fn client(&self, id: &str) -> Client {
        self.broker.client().named(id)
    }

    fn get(&self, path: &str) -> Value {
        page(&self.http, path)
    }

    /// Waits for a finding of this kind about a client.
    fn finding(&self, client: &str, what: &str) -> Value {
        let mut last = Value::Null;
        let found = || {
            last = self.get(&format!("/why?client={client}"));
            let clients =
                last["clients"].as_array().unwrap().iter().flat_map(|client| client["findings"].as_array().unwrap());
            clients.chain(last["closed"].as_array().unwrap()).find(|finding| finding["what"] == what).cloned()
        };
        eventually(&format!("{what} is reported for {client}"), found)
    }

    fn sentence(&self, client: &str, what: &str) -> String {
        let finding = self.finding(client, what);
        finding["sentence"].as_str().unwrap().to_owned()
    }
}

fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: x\r\n\r\n").as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.split_once("\r\n\r\n").unwrap().1.to_owned()
}

fn page(address: &str, path: &str) -> Value {
    let body = get(address, path);
    serde_json::from_str(&body).unwrap_or_else(|error| panic!("{path}: {error}: {body}"))
}

fn join_request(group: &str, member: &str) -> JoinGroupRequest {
    JoinGroupRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_member_id(text(member))
        .with_session_timeout_ms(30_000)
        .with_rebalance_timeout_ms(60_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("range"))])
}

/// A first JoinGroup. Returns the member id from the coordinator.
fn member_id(client: &mut Client, group: &str) -> String {
    let coordinator = FindCoordinatorRequest::default().with_key(text(group));
    assert_eq!(client.call(FIND_COORDINATOR, &coordinator).error_code, 0);
    let id = eventually("the coordinator is there", || {
        let answer: JoinGroupResponse = client.call(JOIN, &join_request(group, ""));
        (answer.error_code == MEMBER_ID_REQUIRED).then(|| answer.member_id.to_string())
    });
    assert!(!id.is_empty());
    id
}

/// Makes the client the only member of a group, and completes the rebalance.
fn alone_in(client: &mut Client, group: &str) -> (String, i32) {
    let id = member_id(client, group);
    let joined: JoinGroupResponse = client.call(JOIN, &join_request(group, &id));
    assert_eq!((joined.error_code, joined.leader.as_str()), (0, id.as_str()));
    let assignment = SyncGroupRequestAssignment::default().with_member_id(text(&id)).with_assignment(Bytes::from("a"));
    let sync = SyncGroupRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_generation_id(joined.generation_id)
        .with_member_id(text(&id))
        .with_assignments(vec![assignment]);
    assert_eq!(client.call(SYNC, &sync).error_code, 0);
    (id, joined.generation_id)
}

fn asks_for(client: &mut Client, topic: &str) -> i16 {
    let topic = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
    let request = MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(true);
    client.call(METADATA, &request).topics[0].error_code
}

#[test]
fn a_rebalance_is_reported_with_the_missing_members() {
    let broker = Watched::start(&[]);
    let (mut first, mut second) = (broker.client("first"), broker.client("second"));
    let (first_id, generation) = alone_in(&mut first, "readers");
    assert_eq!(broker.get("/why?group=readers")["groups"][0]["findings"][0]["what"], "stable_group");

    let second_id = member_id(&mut second, "readers");
    let waiting = second.send(JOIN, &join_request("readers", &second_id)).unwrap();
    let sentence = broker.sentence("second", "waiting_for_rebalance");
    assert!(
        sentence.starts_with("its request waits for its group readers: it has been rebalancing for "),
        "{sentence}"
    );
    assert!(
        sentence.contains(&format!("waits for {first_id} (client id \"first\" on /127.0.0.1) to join again")),
        "{sentence}"
    );
    let left = sentence
        .split("to join again, for ")
        .nth(1)
        .and_then(|rest| rest.split(" s more at most (rebalance timeout)").next());
    assert!(
        left.and_then(|seconds| seconds.parse::<u64>().ok()).is_some_and(|seconds| (20..=60).contains(&seconds)),
        "{sentence}"
    );
    let group = broker.get("/why?group=readers");
    assert_eq!(
        (&group["groups"][0]["state"], &group["groups"][0]["members"]),
        (&"PreparingRebalance".into(), &2.into())
    );
    assert_eq!(group["clients"].as_array().unwrap().len(), 2, "{group}");

    // The first client may have ended without a word. Then this lasts until its session ends.
    let silent = format!("; {first_id} has not been heard for ");
    let sentence = eventually("the silent member is named", || {
        Some(broker.sentence("second", "waiting_for_rebalance")).filter(|sentence| sentence.contains(&silent))
    });
    assert!(sentence.contains(", and its session ends in "), "{sentence}");

    // The first member joins again and leads. The second one now waits for its assignment.
    let joined: JoinGroupResponse = first.call(JOIN, &join_request("readers", &first_id));
    let second_joined = second.receive::<JoinGroupRequest>(JOIN, waiting).unwrap();
    assert_eq!((joined.generation_id, second_joined.generation_id), (generation + 1, generation + 1));
    let sync = SyncGroupRequest::default()
        .with_group_id(GroupId(text("readers")))
        .with_generation_id(second_joined.generation_id)
        .with_member_id(text(&second_id));
    second.send(SYNC, &sync).unwrap();
    let sentence = broker.sentence("second", "waiting_for_assignment");
    assert!(sentence.contains(&format!("the assignment of its leader, {}", joined.leader.as_str())), "{sentence}");
}

#[test]
fn a_client_that_is_not_a_member_is_reported() {
    let broker = Watched::start(&[]);
    let mut client = broker.client("zombie");
    let (id, generation) = alone_in(&mut client, "readers");
    let heartbeat = |generation: i32, member: &str| {
        HeartbeatRequest::default()
            .with_group_id(GroupId(text("readers")))
            .with_generation_id(generation)
            .with_member_id(text(member))
    };
    assert_eq!(
        client.call(HEARTBEAT, &heartbeat(generation - 1, &id)).error_code,
        ResponseError::IllegalGeneration.code()
    );
    assert!(broker.sentence("zombie", "old_generation").starts_with("Heartbeat of readers was refused "));
    assert_eq!(
        client.call(HEARTBEAT, &heartbeat(generation, "nobody")).error_code,
        ResponseError::UnknownMemberId.code()
    );
    let sentence = broker.sentence("zombie", "not_a_member");
    assert_eq!(sentence, "it uses the member id nobody, which group readers does not have");
    assert_eq!(broker.get("/why?group=other")["groups"][0]["findings"][0]["what"], "unknown_group");
}

#[test]
fn the_reason_of_a_waiting_fetch_is_reported() {
    let broker = Watched::start(&[]);
    let mut client = broker.client("reader");
    client.create_topic("letters", 2, &[]);
    client.append("letters", 0, batch(PLAIN, &["one", "two"]));
    let both = [("letters", 0, 2), ("letters", 1, 0)];
    let id = client.send(FETCH, &fetch_request(&both, 20_000, 1)).unwrap();
    let sentence = broker.sentence("reader", "at_log_end");
    assert!(sentence.ends_with("it has reached the end of letters-0 (offset 2), letters-1 (empty)"), "{sentence}");
    // A client without a problem appears only if it is requested.
    assert!(broker.get("/why")["clients"].as_array().unwrap().is_empty());
    broker.client("writer").append("letters", 0, batch(PLAIN, &["three"]));
    client.receive::<kafka_protocol::messages::FetchRequest>(FETCH, id).unwrap();

    client.send(FETCH, &fetch_request(&[("letters", 0, 0)], 20_000, 1_000_000)).unwrap();
    let sentence = broker.sentence("reader", "below_min_bytes");
    assert!(sentence.ends_with("for fetch.min.bytes=1000000: there is only letters-0 (3 records)"), "{sentence}");

    let mut lost = broker.client("lost");
    assert_eq!(lost.fetch("letters", 0, 77).error_code, ResponseError::OffsetOutOfRange.code());
    let sentence = broker.sentence("lost", "offset_out_of_range");
    assert!(sentence.starts_with("Fetch of letters-0 was refused ") && sentence.contains("77"), "{sentence}");
}

#[test]
fn refusals_are_counted_and_have_advice() {
    let broker = Watched::start(&[("auto.create.topics.enable", "false")]);
    let mut client = broker.client("producer");
    for _ in 0..3 {
        assert_eq!(asks_for(&mut client, "nowhere"), 3);
    }
    let finding = broker.finding("producer", "unknown_topic");
    let sentence = finding["sentence"].as_str().unwrap();
    assert!(sentence.starts_with("Metadata of nowhere was refused 3 times, "), "{sentence}");
    assert!(sentence.ends_with(": there is no topic nowhere: auto.create.topics.enable is false"), "{sentence}");
    assert!(finding["advice"].as_str().unwrap().contains("create the topic"), "{finding}");

    client.create_topic("small", 1, &[("max.message.bytes", "100")]);
    assert_eq!(
        client.produce("small", 0, batch(PLAIN, &["x".repeat(500).as_str()])).error_code,
        ResponseError::MessageTooLarge.code()
    );
    let sentence = broker.sentence("producer", "too_large");
    assert!(sentence.starts_with("Produce of small-0 was refused ") && sentence.contains("100"), "{sentence}");
    client.create_topic("punctual", 1, &[("message.timestamp.before.max.ms", "1000")]);
    assert_eq!(
        client.produce("punctual", 0, batch(PLAIN, &["late"])).error_code,
        ResponseError::InvalidTimestamp.code()
    );
    assert!(broker.sentence("producer", "timestamp").starts_with("Produce of punctual-0 was refused "));
}

#[test]
fn refused_admin_requests_are_reported_with_their_messages() {
    let broker = Watched::start(&[("delete.topic.enable", "false")]);
    let mut admin = broker.client("admin");
    admin.create_topic("kept", 1, &[]);
    let request = DeleteTopicsRequest::default().with_topic_names(vec![topic_name("kept")]).with_timeout_ms(1000);
    assert_eq!(admin.call(5, &request).responses[0].error_code, ResponseError::TopicDeletionDisabled.code());
    let sentence = broker.sentence("admin", "deletion_disabled");
    assert!(sentence.starts_with("DeleteTopics of kept was refused "), "{sentence}");

    let config = AlterableConfig::default()
        .with_name(text("retention.ms"))
        .with_value(Some(text("long")))
        .with_config_operation(0);
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text("kept"))
        .with_configs(vec![config]);
    let answer = admin.call(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]));
    assert_eq!(answer.responses[0].error_code, ResponseError::InvalidConfig.code());
    let sentence = broker.sentence("admin", "invalid_config");
    assert!(
        sentence.starts_with("IncrementalAlterConfigs of kept was refused ") && sentence.contains("retention.ms"),
        "{sentence}"
    );

    // Successful requests are not reported.
    let findings = broker.get("/why?client=admin")["clients"][0]["findings"].as_array().unwrap().len();
    assert_eq!(findings, 2);
}

#[test]
fn min_insync_replicas_is_limited_by_the_number_of_replicas() {
    let broker = Watched::start(&[]);
    let mut client = broker.client("careful");
    // As in Kafka, min.insync.replicas is limited by the number of replicas.
    client.create_topic("twice", 1, &[("min.insync.replicas", "2")]);
    assert_eq!(client.append("twice", 0, batch(PLAIN, &["taken"])), 0);
    let page = broker.get("/why?client=careful");
    assert!(page["clients"][0]["findings"].as_array().unwrap().is_empty(), "{page}");
}

#[test]
fn a_partition_without_this_brokers_leadership_is_reported() {
    let broker = Watched::start(&[]);
    let mut client = broker.client("behind");
    client.create_topic("moved", 1, &[]);
    // The client knows a newer leader epoch than this broker.
    let mut request = fetch_request(&[("moved", 0, 0)], 0, 0);
    request.topics[0].partitions[0].current_leader_epoch = 7;
    let unknown_leader_epoch = 75;
    let answer = client.call(FETCH, &request);
    assert_eq!(answer.responses[0].partitions[0].error_code, unknown_leader_epoch);
    let sentence = broker.sentence("behind", "no_leader");
    assert!(sentence.starts_with("Fetch of moved-0 was refused "), "{sentence}");
}

#[test]
fn a_consumer_without_partitions_is_reported() {
    let broker = Watched::start(&[]);
    let (mut busy, mut idle) = (broker.client("busy"), broker.client("idle"));
    let (busy_id, _) = alone_in(&mut busy, "readers");
    let idle_id = member_id(&mut idle, "readers");
    let waiting = idle.send(JOIN, &join_request("readers", &idle_id)).unwrap();
    broker.sentence("idle", "waiting_for_rebalance");
    let joined: JoinGroupResponse = busy.call(JOIN, &join_request("readers", &busy_id));
    let second = idle.receive::<JoinGroupRequest>(JOIN, waiting).unwrap();
    assert_eq!(second.leader, joined.leader);
    // Version 0 of an assignment: one topic with one partition.
    let one = Bytes::from_static(b"\0\0\0\0\0\x01\0\x07letters\0\0\0\x01\0\0\0\0\xff\xff\xff\xff");
    let none = Bytes::from_static(b"\0\0\0\0\0\0\xff\xff\xff\xff");
    let sync = |id: &str| {
        SyncGroupRequest::default()
            .with_group_id(GroupId(text("readers")))
            .with_generation_id(joined.generation_id)
            .with_member_id(text(id))
    };
    let shares = [(&busy_id, &one), (&idle_id, &none)].map(|(id, share)| {
        SyncGroupRequestAssignment::default().with_member_id(text(id)).with_assignment(share.clone())
    });
    let (leader, leader_id) =
        if joined.leader.as_str() == busy_id { (&mut busy, &busy_id) } else { (&mut idle, &idle_id) };
    assert_eq!(leader.call(SYNC, &sync(leader_id).with_assignments(shares.to_vec())).error_code, 0);
    let sentence = broker.sentence("idle", "no_partitions");
    assert_eq!(sentence, "as a member of group readers, it has no partitions: 1 of the 2 members has all 1 partition");
    let page = broker.get("/why?client=busy");
    assert!(page["clients"][0]["findings"].as_array().unwrap().is_empty(), "{page}");
}

#[test]
fn a_fetch_that_waits_for_memory_is_reported() {
    let broker = Watched::start(&[
        ("ottla.store.tail.memory.bytes", "1048576"),
        ("ottla.store.read.memory.bytes", "4194304"),
        ("ottla.sync.single.replica", "false"),
        ("socket.send.buffer.bytes", "65536"),
    ]);
    let mut writer = broker.client("writer");
    writer.create_topic("cold", 1, &[]);
    // Too short to be sent from files.
    let value = Bytes::from(vec![b'v'; 8000]);
    for _ in 0..1000 {
        writer.append("cold", 0, batch_at(PLAIN, &[(1, value.clone())]));
    }
    let mut request = fetch_request(&[("cold", 0, 0)], 0, 0);
    request.max_bytes = 64 << 20;
    request.topics[0].partitions[0].partition_max_bytes = 64 << 20;
    // These clients never read their answers.
    let _hogs: Vec<Client> = (0..40)
        .map(|_| {
            let mut hog = broker.client("hog");
            socket2::SockRef::from(&hog.stream).set_recv_buffer_size(64 << 10).unwrap();
            hog.send(FETCH, &request).unwrap();
            hog
        })
        .collect();
    let sentence = broker.sentence("hog", "waiting_for_memory");
    assert!(sentence.contains("all 4194304 bytes of ottla.store.read.memory.bytes"), "{sentence}");
}

#[test]
fn a_read_only_log_directory_is_reported_for_every_client() {
    let folder = tempfile::tempdir().unwrap();
    let http = format!("127.0.0.1:{}", free_port());
    let keys = [("metrics.address", http.as_str()), ("ottla.store.record.file.bytes", "16777216")];
    let broker = Process::start(folder.path(), &keys);
    let mut client = broker.client().named("writer");
    client.create_topic("topic", 1, &[]);
    client.append("topic", 0, batch(PLAIN, &["taken"]));
    assert!(page(&http, "/why")["node"].as_array().unwrap().is_empty());
    // Now the next record file cannot be created.
    std::fs::rename(folder.path().join("records"), folder.path().join("gone")).unwrap();
    let value = "x".repeat(100_000);
    let refused = eventually("a write fails", || {
        let answer = client.produce("topic", 0, batch(PLAIN, &[&value]));
        (answer.error_code != 0).then_some(answer.error_code)
    });
    assert_eq!(refused, ResponseError::KafkaStorageError.code());
    let found = page(&http, "/why?client=writer");
    let node = &found["node"][0];
    assert_eq!(node["what"], "read_only_store", "{found}");
    assert!(node["sentence"].as_str().unwrap().contains(folder.path().to_str().unwrap()), "{found}");
    let of_client = found["clients"][0]["findings"].as_array().unwrap();
    assert!(of_client.iter().any(|finding| finding["what"] == "store"), "{found}");
}

#[test]
fn a_nearly_full_disk_is_reported_for_every_client() {
    let disk = SmallDisk::mount(64);
    let http = format!("127.0.0.1:{}", free_port());
    let broker = Process::start(&disk.path().join("data"), &[("metrics.address", &http)]);
    let mut client = broker.client().named("writer");
    client.create_topic("topic", 1, &[]);
    std::fs::write(disk.path().join("ballast"), vec![7; 30 << 20]).unwrap();
    let value = "x".repeat(250_000);
    eventually("a write is refused", || {
        (client.produce("topic", 0, batch(PLAIN, &[&value])).error_code == ResponseError::KafkaStorageError.code())
            .then_some(())
    });
    let found = page(&http, "/why?client=writer");
    assert_eq!(found["node"][0]["what"], "low_space", "{found}");
    assert!(found["node"][0]["advice"].as_str().unwrap().contains("make space"), "{found}");
}

#[test]
fn closed_connections_are_reported_with_the_reason() {
    let broker = Watched::start(&[]);
    let mut tls = TcpStream::connect(broker.broker.address()).unwrap();
    let from = tls.local_addr().unwrap().to_string();
    tls.write_all(&[0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01]).unwrap();
    let sentence = broker.sentence(&from, "tls_to_plaintext");
    assert_eq!(
        sentence,
        "its connection to listener PLAINTEXT was closed: the client uses TLS, but this listener is plaintext"
    );

    let mut old = broker.client("ancient");
    // Metadata in a version that does not exist.
    let frame = [0, 0, 0, 18, 0, 3, 0, 99, 0, 0, 0, 1, 0, 7, b'a', b'n', b'c', b'i', b'e', b'n', b't', 0];
    old.stream.write_all(&frame).unwrap();
    let sentence = broker.sentence("ancient", "unknown_version");
    assert!(sentence.contains("Metadata version 99 is not supported, only 0 to "), "{sentence}");

    let nobody = broker.get("/why?client=nobody");
    assert!(
        nobody["note"].as_str().unwrap().contains("no client nobody (client.id or address) is connected"),
        "{nobody}"
    );
}

#[test]
fn waiting_and_refused_connections_are_reported() {
    let broker = Watched::start(&[("max.connections", "1")]);
    let _first = broker.client("first");
    let node = |found: &Value| found["node"][0]["sentence"].as_str().map(str::to_owned);
    let _second = TcpStream::connect(broker.broker.address()).unwrap();
    let sentence = eventually("the second waits", || node(&broker.get("/why")));
    assert!(sentence.starts_with("new connections to listener PLAINTEXT have waited for "), "{sentence}");
    assert!(sentence.ends_with(": all 1 connections that max.connections allows are open"), "{sentence}");

    let broker = Watched::start(&[("max.connections.per.ip", "1")]);
    let _first = broker.client("first");
    for _ in 0..3 {
        let mut refused = TcpStream::connect(broker.broker.address()).unwrap();
        assert_eq!(refused.read(&mut [0; 1]).unwrap_or(0), 0);
    }
    let finding = broker.finding("127.0.0.1", "too_many_connections");
    assert_eq!(finding["times"], 3, "{finding}");
    let sentence = finding["sentence"].as_str().unwrap();
    assert!(sentence.contains("max.connections.per.ip allows 1 connections per address"), "{sentence}");
}

#[test]
fn an_unreachable_advertised_address_is_reported() {
    let broker = Watched::start(&[("advertised.listeners", "PLAINTEXT://kafka.invalid:29092")]);
    let mut lost = broker.client("lost");
    lost.call(METADATA, &MetadataRequest::default().with_topics(None));
    for _ in 0..2 {
        let mut refused = broker.client("refused");
        refused.call(METADATA, &MetadataRequest::default().with_topics(None));
        // A time-out of 0 is not allowed.
        let id = Some(TransactionalId(text("id")));
        refused.call(4, &InitProducerIdRequest::default().with_transactional_id(id).with_transaction_timeout_ms(0));
    }
    let port = free_port();
    let (listener, advertised) = (format!("PLAINTEXT://127.0.0.1:{port}"), format!("PLAINTEXT://localhost:{port}"));
    let local = Watched::start(&[("listeners", &listener), ("advertised.listeners", &advertised)]);
    local.client("near").call(METADATA, &MetadataRequest::default().with_topics(None));
    let received = Instant::now();
    let finding = broker.finding("lost", "advertised_address_unreachable");
    assert_eq!(finding["certain"], false);
    let sentence = finding["sentence"].as_str().unwrap();
    assert!(sentence.contains("received the advertised address kafka.invalid:29092"), "{sentence}");
    // A client that came from this machine has reached `localhost`. Without this rule, it would be reported after 3 s.
    std::thread::sleep(Duration::from_millis(3500).saturating_sub(received.elapsed()));
    let page = local.get("/why");
    assert!(page["note"].is_string(), "{page}");
    // A refusal is a better reason, and appears once for all connections.
    let page = broker.get("/why?client=refused");
    let findings = page["clients"][0]["findings"].as_array().unwrap();
    assert!(findings.len() == 1 && findings[0]["sentence"].to_string().contains("was refused 2 times"), "{page}");
    // A connection that continues to work is not reported.
    let mut well = broker.client("well");
    well.call(METADATA, &MetadataRequest::default().with_topics(None));
    well.create_topic("topic", 1, &[]);
    let page = broker.get("/why?client=well");
    assert_eq!(page["clients"][0]["findings"].as_array().unwrap().len(), 0, "{page}");
}

#[test]
fn a_request_that_waits_for_memory_is_reported() {
    let broker = Watched::start(&[("queued.max.request.bytes", "1000000"), ("socket.request.max.bytes", "1000000")]);
    // A broker learns a client's name from its first request.
    let known = |name: &str| {
        let mut client = broker.client(name);
        client.call(METADATA, &MetadataRequest::default().with_topics(Some(vec![])));
        client
    };
    let mut waiting = known("waiting");
    // Together they send more than the broker has memory for.
    let mut hogs: Vec<_> = (0..8).map(|_| known("hog")).collect();
    for hog in &mut hogs {
        hog.stream.write_all(&999_000_i32.to_be_bytes()).unwrap();
        hog.stream.write_all(&[0; 300_000]).unwrap();
    }
    // 20 KB, because a little memory may be left.
    let names = (0..100).map(|n| MetadataRequestTopic::default().with_name(Some(topic_name(&format!("{n:0200}")))));
    let request = MetadataRequest::default().with_topics(Some(names.collect())).with_allow_auto_topic_creation(false);
    let sentence = eventually("the hogs have the memory", || {
        // It is answered as long as there is memory.
        waiting.send(METADATA, &request).unwrap();
        let page = broker.get("/why?client=waiting");
        let findings = page["clients"][0]["findings"].as_array()?.clone();
        findings.iter().find(|one| one["what"] == "waiting_for_memory").map(|one| one["sentence"].to_string())
    });
    assert!(sentence.contains("queued.max.request.bytes"), "{sentence}");
}

#[test]
fn readiness_names_the_durability_that_the_node_gives() {
    for (synced, name) in [("true", "synced"), ("false", "written")] {
        let broker = Watched::start(&[("ottla.sync.single.replica", synced)]);
        let page = broker.get("/ready");
        assert_eq!((&page["ready"], &page["durability"]), (&true.into(), &name.into()), "{page}");
    }
}

#[test]
fn the_command_prints_the_sentences() {
    let broker = Watched::start(&[("auto.create.topics.enable", "false")]);
    assert_eq!(asks_for(&mut broker.client("my app"), "nowhere"), 3);
    let run = |arguments: &[&str]| {
        let output = command(arguments).output().unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    let url = format!("http://{}", broker.http);
    let (code, sentence, _) = run(&["why", "--client", "my app", "--url", &url]);
    assert_eq!(code, Some(0));
    assert!(sentence.starts_with("client \"my app\" (127.0.0.1): Metadata of nowhere was refused "), "{sentence}");
    assert!(sentence.contains("\n    what to do: create the topic"), "{sentence}");
    let (code, sentence, _) = run(&["why", "--json", "--url", &url]);
    assert_eq!(
        (code, serde_json::from_str::<Value>(&sentence).unwrap()["clients"][0]["client_id"].as_str()),
        (Some(0), Some("my app"))
    );
    let (code, _, error) = run(&["why", "--url", &format!("http://127.0.0.1:{}", free_port())]);
    assert!(code == Some(1) && error.contains("metrics.address"), "{error}");
}

/// Sets a logger's level. Returns the error code and its message.
fn set_level(client: &mut Client, node: &str, logger: &str, level: &str) -> (i16, String) {
    let config =
        AlterableConfig::default().with_name(text(logger)).with_config_operation(0).with_value(Some(text(level)));
    let resource =
        AlterConfigsResource::default().with_resource_type(8).with_resource_name(text(node)).with_configs(vec![config]);
    let answer = client.call(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]));
    let told = &answer.responses[0];
    (told.error_code, told.error_message.as_ref().map(ToString::to_string).unwrap_or_default())
}

#[test]
fn a_refusal_is_logged_once_and_log_levels_can_change() {
    let folder = tempfile::tempdir().unwrap();
    let plain = Process::start(folder.path(), &[("auto.create.topics.enable", "false")]);
    let mut client = plain.client().named("stubborn");
    for _ in 0..50 {
        // One connection per request, as with clients that give up and come back.
        assert_eq!(asks_for(&mut plain.client().named("stubborn"), "nowhere"), 3);
    }
    let mut tls = TcpStream::connect(plain.address()).unwrap();
    tls.write_all(&[0x16, 0x03, 0x01, 0x02, 0x00, 0x01]).unwrap();
    let lines =
        |what: &str| plain.output().lines().filter(|line| line.contains(what)).map(str::to_owned).collect::<Vec<_>>();
    eventually("the closed connection is logged", || (!lines("connection closed").is_empty()).then_some(()));
    let refused = lines("request refused");
    assert!(refused.len() == 1 && refused[0].contains("stubborn") && refused[0].contains("127.0.0.1"), "{refused:?}");
    assert!(refused[0].contains("there is no topic nowhere"), "{refused:?}");

    assert!(lines("DEBUG").is_empty());
    assert_eq!(set_level(&mut client, "1", "ottla.api", "DEBUG"), (0, String::new()));
    assert_eq!(asks_for(&mut client, "nowhere"), 3);
    eventually("requests are logged", || lines("DEBUG").iter().any(|line| line.contains("Metadata")).then_some(()));
    assert_eq!(set_level(&mut client, "1", "ottla.api", "INFO"), (0, String::new()));
    eventually("the lines before the change have come", || (lines("changed the log level").len() == 2).then_some(()));
    let told = lines("DEBUG").len();
    assert_eq!(asks_for(&mut client, "nowhere"), 3);
    assert_eq!(
        set_level(&mut client, "1", "ottla.nothing", "INFO"),
        (40, "Logger ottla.nothing does not exist!".into())
    );
    // Log lines are in the order of events.
    let tool =
        ["configs", "--bootstrap-server", plain.address(), "--entity-type", "broker-loggers", "--entity-name", "1"];
    let done = command(&tool).args(["--alter", "--add-config", "ottla.net=INFO"]).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    eventually("a change is logged", || (lines("changed the log level").len() == 3).then_some(()));
    assert_eq!(lines("DEBUG").len(), told, "{:?}", lines("DEBUG"));
}

#[test]
fn a_log_of_json_is_one_object_per_line() {
    let folder = tempfile::tempdir().unwrap();
    let data = format!("log.dirs={}", folder.path().display());
    let keys = [data.as_str(), "listeners=PLAINTEXT://127.0.0.1:0", "metrics.address=", "ottla.log.format=json"];
    let mut child = command(&["serve"]).args(keys.iter().flat_map(|key| ["--override", key])).spawn().unwrap();
    let mut events: Vec<Value> = Vec::new();
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        events.push(serde_json::from_str(&line.unwrap()).unwrap());
        if events.last().unwrap()["message"] == "ready" {
            break;
        }
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let registered = events.iter().find(|event| event["message"] == "broker registered").unwrap();
    assert_eq!(
        (&registered["level"], &registered["target"]),
        (&"INFO".into(), &"ottla::node::membership".into()),
        "{registered}"
    );
    assert!(registered["node_id"].is_number() && registered["timestamp"].is_string(), "{registered}");
}

#[test]
fn clients_cannot_change_the_log_of_an_embedding_program() {
    let broker = Watched::start(&[]);
    let (error, sentence) = set_level(&mut broker.client("admin"), "1", "root", "DEBUG");
    assert_eq!(
        (error, sentence.as_str()),
        (42, "the program that contains this broker controls the log levels; change them there")
    );
}
