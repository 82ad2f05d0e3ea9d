//! The HTTP pages: while the broker starts, with a port in use, and with slow, odd or many clients.

use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, FindCoordinatorRequest, GroupId, OffsetCommitRequest};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::broker::{Embedded, Process, command, free_port};
use crate::client::{Client, PLAIN, batch, text, topic_name};
use crate::eventually;

/// Sends these bytes and returns the whole answer. `None` if nobody listens.
fn try_ask(address: &str, request: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(crate::PATIENCE)).unwrap();
    stream.write_all(request.as_bytes()).ok()?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).ok()?;
    Some(String::from_utf8(answer).unwrap())
}

pub fn ask(address: &str, request: &str) -> String {
    try_ask(address, request).unwrap_or_else(|| panic!("nobody answers at {address}"))
}

pub fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
}

/// Replaces a file by a pipe: opening it blocks until somebody writes.
fn hold_back(file: &Path) -> Vec<u8> {
    let content = std::fs::read(file).unwrap();
    std::fs::remove_file(file).unwrap();
    assert!(Command::new("mkfifo").arg(file).status().unwrap().success());
    content
}

#[test]
fn a_starting_broker_reports_what_it_waits_for() {
    let folder = tempfile::tempdir().unwrap();
    let http = format!("127.0.0.1:{}", free_port());
    let (ended, _) = Process::start(folder.path(), &[]).terminate();
    assert!(ended.success());
    // A slow start, like one that recovers record files after a kill.
    let held = folder.path().join("store.properties");
    let content = hold_back(&held);
    let starting = std::thread::spawn({
        let (folder, http) = (folder.path().to_owned(), http.clone());
        move || Process::start(&folder, &[("metrics.address", &http)])
    });
    let ready = eventually("/ready answers", || try_ask(&http, &get("/ready")));
    assert!(ready.starts_with("HTTP/1.1 503 "), "{ready}");
    assert!(
        ready.contains("the node has been starting for ") && ready.contains("opening the log directories"),
        "{ready}"
    );
    assert!(ready.contains(r#""durability":"synced""#), "{ready}");
    // A liveness probe must not restart a broker that is starting.
    let health = ask(&http, &get("/healthz"));
    assert!(health.starts_with("HTTP/1.1 200 "), "{health}");
    let lag = ask(&http, &get("/lag"));
    assert!(lag.starts_with("HTTP/1.1 503 ") && lag.contains("the node has been starting"), "{lag}");
    let why = ask(&http, &get("/why?format=text"));
    assert!(why.contains("this broker: the node has been starting"), "{why}");
    let metrics = ask(&http, &get("/metrics"));
    assert!(metrics.contains("\nkafka_server_kafkaserver_brokerstate 1\n"), "{metrics}");

    std::fs::write(&held, content).unwrap();
    let _broker = starting.join().unwrap();
    let ready = ask(&http, &get("/ready"));
    assert!(ready.starts_with("HTTP/1.1 200 ") && ready.contains(r#""waiting_for":[]"#), "{ready}");
    assert!(ask(&http, &get("/metrics")).contains("\nkafka_server_kafkaserver_brokerstate 3\n"));
    assert!(ask(&http, &get("/lag")).contains(r#""groups":[]"#));
}

/// Commits an offset for each partition, as the group `readers`.
pub fn commit(client: &mut Client, topic: &str, offsets: &[i64]) {
    client.call(3, &FindCoordinatorRequest::default().with_key(text("readers")));
    let committed = |(index, offset): (i32, &i64)| {
        OffsetCommitRequestPartition::default().with_partition_index(index).with_committed_offset(*offset)
    };
    let partitions = (0..).zip(offsets).map(committed).collect();
    let topic = OffsetCommitRequestTopic::default().with_name(topic_name(topic)).with_partitions(partitions);
    let request = OffsetCommitRequest::default().with_group_id(GroupId(text("readers"))).with_topics(vec![topic]);
    eventually("the offsets are committed", || {
        let response = client.call(8, &request);
        response.topics[0].partitions.iter().all(|one| one.error_code == 0).then_some(())
    });
}

#[test]
fn deleted_records_are_no_lag() {
    let http = format!("127.0.0.1:{}", free_port());
    let broker = Embedded::start(&[("metrics.address", &http)]);
    let mut client = broker.client();
    client.create_topic("letters", 2, &[]);
    for _ in 0..10 {
        for partition in 0..2 {
            client.append("letters", partition, batch(PLAIN, &["a"]));
        }
    }
    commit(&mut client, "letters", &[1, 2]);
    assert!(ask(&http, &get("/lag")).contains(r#""lag":17,"lag_seconds""#));
    let wanted = [(0, 10), (1, 6)];
    let wanted =
        wanted.map(|(p, offset)| DeleteRecordsPartition::default().with_partition_index(p).with_offset(offset));
    let topic = DeleteRecordsTopic::default().with_name(topic_name("letters")).with_partitions(wanted.to_vec());
    let deletion = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000);
    assert!(client.call(2, &deletion).topics[0].partitions.iter().all(|partition| partition.error_code == 0));
    let page = ask(&http, &get("/lag"));
    assert!(page.contains(r#""lag":4,"lag_seconds""#), "{page}");
    assert!(page.contains(r#""log_start_offset":10,"high_watermark":10,"lag":0}"#), "{page}");
    assert!(
        ask(&http, &get("/metrics"))
            .contains(r#"kafka_consumergroup_lag_sum{consumergroup="readers",topic="letters"} 4"#)
    );
}

#[test]
fn the_lag_page_understands_offsets_that_no_log_has() {
    let http = format!("127.0.0.1:{}", free_port());
    let broker = Embedded::start(&[("metrics.address", &http)]);
    let mut client = broker.client();
    client.create_topic("letters", 3, &[]);
    commit(&mut client, "letters", &[i64::MIN, i64::MIN, i64::MAX]);
    let page = ask(&http, &get("/lag"));
    assert!(page.contains(r#""group":"readers""#) && page.contains(r#""lag":0,"lag_seconds""#), "{page}");
}

#[test]
fn systemd_is_notified_of_the_start_and_the_stop() {
    let folder = tempfile::tempdir().unwrap();
    let socket = UnixDatagram::bind(folder.path().join("notify")).unwrap();
    socket.set_read_timeout(Some(crate::PATIENCE)).unwrap();
    let notification = || {
        let mut bytes = [0; 256];
        let count = socket.recv(&mut bytes).unwrap();
        String::from_utf8(bytes[..count].to_vec()).unwrap()
    };
    let port = free_port();
    let data = format!("log.dirs={}", folder.path().join("data").display());
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:{port}");
    let keys = [data.as_str(), listeners.as_str(), "metrics.address="];
    let mut child = command(&["serve"])
        .args(keys.iter().flat_map(|key| ["--override", key]))
        .env("NOTIFY_SOCKET", folder.path().join("notify"))
        .spawn()
        .unwrap();
    let ready = notification();
    assert!(ready.starts_with("READY=1\n"), "{ready}");
    assert!(TcpStream::connect(("127.0.0.1", port)).is_ok(), "the notification came too soon");
    assert!(Command::new("kill").args(["-TERM", &child.id().to_string()]).status().unwrap().success());
    let stopping = notification();
    assert!(stopping.starts_with("STOPPING=1\n"), "{stopping}");
    assert!(child.wait().unwrap().success());
}

#[test]
fn a_taken_port_is_reported_before_anything_is_opened() {
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = other.local_addr().unwrap().port();
    let folder = tempfile::tempdir().unwrap();
    let address = format!("127.0.0.1:{port}");
    let refused = Process::try_start(folder.path(), &[("metrics.address", &address)]).err().unwrap();
    assert_eq!(refused.code, Some(1), "{}", refused.output);
    assert!(
        refused.output.contains(&format!("metrics.address: port {port} is taken by another process")),
        "{}",
        refused.output
    );
    assert!(!folder.path().join("records").exists(), "the store was opened");
    drop(other);
    Process::start(folder.path(), &[("metrics.address", &address)]);
}

#[test]
fn requests_of_all_kinds_are_answered() {
    let http = format!("[::1]:{}", free_port());
    let _broker = Embedded::start(&[("metrics.address", &http)]);
    // As Prometheus asks.
    let scrape = "GET /metrics HTTP/1.1\r\nHost: x\r\nUser-Agent: Prometheus/3.5.0\r\nAccept: application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1\r\nAccept-Encoding: gzip\r\nX-Prometheus-Scrape-Timeout-Seconds: 10\r\nConnection: close\r\n\r\n";
    let page = ask(&http, scrape);
    assert!(page.contains("content-type: text/plain; version=0.0.4") && page.contains("\nkafka_brokers 1\n"), "{page}");
    let head = ask(&http, "HEAD /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    assert!(
        head.starts_with("HTTP/1.1 200 ") && head.ends_with("\r\n\r\n") && head.contains("content-length: "),
        "{head}"
    );
    assert!(ask(&http, "GET /ready HTTP/1.0\r\n\r\n").starts_with("HTTP/1.0 200 "));
    assert!(ask(&http, &get("/nothing")).starts_with("HTTP/1.1 404 "));
    assert!(
        ask(&http, "POST /metrics HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nConnection: close\r\n\r\nabc")
            .starts_with("HTTP/1.1 405 ")
    );
    let long = format!("GET /metrics HTTP/1.1\r\nHost: x\r\nCookie: {}\r\n\r\n", "a".repeat(40_000));
    assert!(!try_ask(&http, &long).unwrap_or_default().contains("200 OK"));
    // Several requests on one connection.
    let mut stream = TcpStream::connect(&http).unwrap();
    for _ in 0..3 {
        stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
        let mut answer = [0; 4096];
        let count = stream.read(&mut answer).unwrap();
        assert!(answer[..count].starts_with(b"HTTP/1.1 200 "));
    }
}

#[test]
fn http_clients_that_do_not_read_do_not_block_others() {
    let http = format!("127.0.0.1:{}", free_port());
    let _broker = Embedded::start(&[("metrics.address", &http)]);
    let _slow: Vec<TcpStream> = (0..50)
        .map(|n| {
            let mut stream = TcpStream::connect(&http).unwrap();
            let request: &[u8] = if n % 2 == 0 { b"GET /metr" } else { b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n" };
            stream.write_all(request).unwrap();
            stream
        })
        .collect();
    let mut stream = TcpStream::connect(&http).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    stream.write_all(get("/healthz").as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
}
