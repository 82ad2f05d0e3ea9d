//! No batch of an idempotent producer overtakes one that was refused: librdkafka would report both as delivered. And no
//! new batch passes for the retry of an earlier one.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::PartitionProduceData;
use kafka_protocol::messages::{ApiVersionsRequest, ProduceRequest};
use ottla::inside::protocol::{BatchBuilder, Compression};
use std::sync::Barrier;
use std::time::Duration;

use crate::PATIENCE;
use crate::broker::Embedded;
use crate::client::{Client, PRODUCE, batch, batch_at, produce_request, text};

const UNKNOWN: Option<ResponseError> = Some(ResponseError::UnknownTopicOrPartition);
const HELD_BACK: Option<ResponseError> = Some(ResponseError::NotEnoughReplicas);

/// Sends a batch with one record, which is its sequence number.
fn send(client: &mut Client, producer_epoch: i16, sequence: i32) -> Option<ResponseError> {
    let records = batch((7, producer_epoch, sequence), &[&sequence.to_string()]);
    ResponseError::try_from_code(client.produce("topic", 0, records).error_code)
}

/// The first batch has come before its topic.
fn after_a_refusal() -> (Embedded, Client) {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    assert_eq!(send(&mut client, 0, 0), UNKNOWN);
    client.create_topic("topic", 1, &[]);
    (broker, client)
}

/// The log's own guard is over after this.
fn pause() {
    std::thread::sleep(Duration::from_millis(3100));
}

#[test]
fn later_batches_wait_for_one_that_came_before_its_topic_however_late_they_are() {
    let (_broker, mut client) = after_a_refusal();
    assert_eq!(send(&mut client, 0, 1), HELD_BACK);
    pause();
    assert_eq!(send(&mut client, 0, 2), HELD_BACK);

    assert_eq!([0, 1, 2].map(|sequence| send(&mut client, 0, sequence)), [None; 3]);
    let values: Vec<Bytes> = client.read_all("topic", 0, 0).into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, ["0", "1", "2"]);
}

#[test]
fn a_batch_that_fails_for_good_does_not_end_the_wait_for_an_earlier_one() {
    let (_broker, mut client) = after_a_refusal();
    assert_eq!(client.alter_topic("topic", "message.timestamp.before.max.ms", "1000000"), 0);
    let too_old = client.produce("topic", 0, batch_at((7, 0, 1), &[(5, "1".into())]));
    assert_eq!(too_old.error_code, ResponseError::InvalidTimestamp.code());

    assert_eq!(client.alter_topic("topic", "message.timestamp.before.max.ms", &i64::MAX.to_string()), 0);
    assert_eq!(send(&mut client, 0, 2), HELD_BACK);
}

#[test]
fn later_batches_wait_for_the_parts_of_one_that_was_too_large() {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    client.create_topic("topic", 1, &[("max.message.bytes", "200")]);
    let half = "x".repeat(100);
    let too_large = client.produce("topic", 0, batch((7, 0, 0), &[&half, &half]));
    assert_eq!(too_large.error_code, ResponseError::MessageTooLarge.code());

    assert_eq!(send(&mut client, 0, 2), HELD_BACK);
    assert_eq!([0, 1, 2].map(|sequence| send(&mut client, 0, sequence)), [None; 3]);
}

#[test]
fn nobody_waits_for_a_batch_that_has_come_over_another_connection() {
    let (broker, mut client) = after_a_refusal();
    assert_eq!(send(&mut broker.client(), 0, 0), None);
    assert_eq!(send(&mut client, 0, 1), None);
}

#[test]
fn nobody_waits_for_a_batch_that_its_producer_has_given_up() {
    let (_broker, mut client) = after_a_refusal();
    assert_eq!(send(&mut client, 0, 1), HELD_BACK);
    assert_eq!(send(&mut client, 0, 1), None);

    let (_broker, mut client) = after_a_refusal();
    assert_eq!(send(&mut client, 1, 5), None, "it has a new epoch");
}

#[test]
fn a_connection_with_too_many_refusals_answers_and_then_takes_no_more_batches() {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    let first = batch((7, 0, 0), &["0"]);
    let mut request = produce_request("topic", 0, first.clone());
    let of_partition = |index| PartitionProduceData::default().with_index(index).with_records(Some(first.clone()));
    request.topic_data[0].partition_data = (0..=10_000).rev().map(of_partition).collect();
    assert_eq!(client.call(PRODUCE, &request).responses[0].partition_responses.len(), 10_001);

    client.create_topic("topic", 1, &[]);
    client.send(PRODUCE, &produce_request("topic", 0, batch((7, 0, 1), &["1"]))).unwrap();
    assert!(client.is_closed_within(PATIENCE));
    assert!(broker.client().read_all("topic", 0, 0).is_empty());
}

#[test]
fn new_records_with_old_sequence_numbers_are_no_retry() {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    client.create_topic("topic", 1, &[("compression.type", "gzip")]);

    // Together, so that the first batch is still queued.
    let batches = [(0, "first"), (0, "other"), (0, "other"), (0, "first"), (1, "next"), (0, "too late")];
    let sent = Vec::from_iter((1000..).zip(batches).map(|(timestamp_ms, (sequence, value))| {
        let records = batch_at((7, 0, sequence), &[(timestamp_ms, value.into())]);
        client.send(PRODUCE, &produce_request("topic", 0, records)).unwrap()
    }));
    let codes = Vec::from_iter(sent.into_iter().map(|id| {
        client.receive::<ProduceRequest>(PRODUCE, id).unwrap().responses[0].partition_responses[0].error_code
    }));

    assert_eq!(codes, [0, 0, 0, 0, 0, ResponseError::OutOfOrderSequenceNumber.code()]);
    let values: Vec<Bytes> = client.read_all("topic", 0, 0).into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, ["first", "other", "next"]);
}

#[test]
fn records_with_other_headers_are_new_unless_sarama_may_have_sent_them() {
    let broker = Embedded::start(&[]);
    broker.client().create_topic("topic", 1, &[]);

    let clients = [(None, "kafkajs"), (Some("kgo"), "shop"), (Some("sarama"), "kafkajs-bridge"), (None, "shop")];
    let added = Vec::from_iter((7..).zip(clients).map(|(producer_id, (software, client_id))| {
        let mut client = broker.client().named(client_id);
        if let Some(software) = software {
            let hello = ApiVersionsRequest::default().with_client_software_name(text(software));
            client.call(3, &hello.with_client_software_version(text("1.0")));
        }

        let before = client.list_offset("topic", 0, -1).offset;
        for (timestamp_ms, header) in (1000..).zip(["first", "other", "other"]) {
            let mut records = BatchBuilder::new(Compression::None).producer(producer_id, 0, 0);
            records.add(timestamp_ms, None, Some(b"same"), &[(b"event", Some(header.as_bytes()))]);
            client.append("topic", 0, records.build().unwrap().freeze());
        }
        client.list_offset("topic", 0, -1).offset - before
    }));
    assert_eq!(added, [2, 2, 1, 1]);
}

#[test]
fn batches_are_compared_however_large_they_are_after_decompression() {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    let padding = vec![0; 64 * 1024];

    // A batch that the broker compresses anew holds some of the memory that the comparison needs.
    for (topic, compression) in [("kept", "producer"), ("converted", "lz4")] {
        client.create_topic(topic, 1, &[("compression.type", compression)]);
        let offsets = [(1, "first"), (2, "other"), (3, "other")].map(|(timestamp_ms, value)| {
            let mut records = BatchBuilder::new(Compression::Zstd).producer(7, 0, 0);
            // 17 MiB
            for _ in 0..272 {
                records.add(0, None, Some(&padding), &[]);
            }
            records.add(timestamp_ms, None, Some(value.as_bytes()), &[]);
            client.append(topic, 0, records.build().unwrap().freeze())
        });
        assert_eq!(offsets, [0, 273, 273], "{topic}");
    }
}

/// The request of a failed send can still be under way on its old connection.
#[test]
fn of_two_batches_that_race_with_the_same_sequence_numbers_each_acknowledged_one_is_stored() {
    const PRODUCERS: i64 = 1500;
    let broker = Embedded::start(&[]);
    broker.client().create_topic("topic", 1, &[]);

    let together = Barrier::new(2);
    let race = |mut client: Client, value: &str| {
        let is_acknowledged = |producer_id: &i64| {
            let request = produce_request("topic", 0, batch((*producer_id, 0, 0), &[value])).with_acks(1);
            together.wait();
            client.call(PRODUCE, &request).responses[0].partition_responses[0].error_code == 0
        };
        (0..PRODUCERS).filter(is_acknowledged).count()
    };
    let (old, new) = (broker.client(), broker.client());
    let acknowledged = std::thread::scope(|scope| {
        let late = scope.spawn(|| race(old, "late"));
        race(new, "new") + late.join().unwrap()
    });

    assert_eq!(broker.client().read_all("topic", 0, 0).len(), acknowledged);
}
