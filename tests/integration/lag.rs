//! Lag counts the records that a consumer can still get.

use bytes::{Bytes, BytesMut};
use kafka_protocol::records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions};
use serde_json::Value;

use crate::broker::{Embedded, free_port};
use crate::client::{PLAIN, batch, decode};
use crate::eventually;
use crate::pages::{ask, commit, get};
use crate::transactions::Producer;

/// Waits until `/lag` has this number for the only group, and returns the group.
fn until_lag(http: &str, expected: i64) -> Value {
    eventually("the lag is counted", || {
        let page: Value = serde_json::from_str(ask(http, &get("/lag")).split_once("\r\n\r\n")?.1).unwrap();
        Some(page["groups"][0].clone()).filter(|group| group["lag"] == expected)
    })
}

#[test]
fn markers_and_aborted_records_are_no_lag() {
    let http = format!("127.0.0.1:{}", free_port());
    let broker = Embedded::start(&[("metrics.address", &http)]);
    let mut client = broker.client();
    client.create_topic("orders", 1, &[]);
    let mut producer = Producer::start(&mut client, true);
    for commits in [true, false, true, false] {
        assert_eq!(producer.send(&mut client, "orders", "a"), 0);
        assert_eq!(producer.send(&mut client, "orders", "b"), 0);
        producer.end(&mut client, commits);
    }
    eventually("the last marker", || (client.list_offset("orders", 0, -1).offset == 12).then_some(()));
    commit(&mut client, "orders", &[1]);
    until_lag(&http, 3);
    // The offset after the last record that was committed.
    commit(&mut client, "orders", &[8]);
    let group = eventually("the next look", || Some(until_lag(&http, 0)).filter(|one| one["trend"] == "caught_up"));
    assert_eq!(group["lag_seconds"], 0);
    let metrics = ask(&http, &get("/metrics"));
    assert!(metrics.contains(r#"kafka_consumergroup_lag_sum{consumergroup="readers",topic="orders"} 0"#));
    assert!(metrics.contains(r#"ottla_consumergroup_lag_seconds{consumergroup="readers"} 0"#));
    let why = ask(&http, &get("/why?group=readers&format=text"));
    assert!(why.contains("it has no members") && !why.contains("behind"), "{why}");
}

/// A batch whose records have these keys.
fn keyed(keys: &[&'static str]) -> Bytes {
    let with_key = |(record, key): (Record, &&'static str)| Record { key: Some(Bytes::from(*key)), ..record };
    let records: Vec<Record> = decode(batch(PLAIN, keys)).into_iter().zip(keys).map(with_key).collect();
    let mut bytes = BytesMut::new();
    let options = RecordEncodeOptions { version: 2, compression: Compression::None };
    RecordBatchEncoder::encode(&mut bytes, &records, &options).unwrap();
    bytes.freeze()
}

#[test]
fn what_compaction_has_removed_is_no_lag() {
    let http = format!("127.0.0.1:{}", free_port());
    let broker = Embedded::start(&[("metrics.address", &http), ("log.cleaner.backoff.ms", "100")]);
    let mut client = broker.client();
    let configs = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    client.create_topic("prices", 1, &configs);
    for keys in [&["a", "b", "c"][..], &["b", "b"], &["c", "d", "b"]] {
        client.append("prices", 0, keyed(keys));
    }
    commit(&mut client, "prices", &[0]);
    until_lag(&http, 4);
    commit(&mut client, "prices", &[1]);
    until_lag(&http, 3);
}
