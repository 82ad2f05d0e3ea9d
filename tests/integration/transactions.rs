//! Transactions in both versions of the protocol, also when the broker is killed in the middle of one.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest, FindCoordinatorRequest,
    InitProducerIdRequest, ProducerId, TransactionalId,
};
use kafka_protocol::records::Compression;

use crate::broker::{Embedded, Process};
use crate::client::{Client, FETCH, PRODUCE, batch, decode, encode, fetch_request, produce_request, text, topic_name};
use crate::eventually;

const ID: &str = "shop";
const CONCURRENT_TRANSACTIONS: i16 = ResponseError::ConcurrentTransactions.code();
const INVALID_PRODUCER_EPOCH: i16 = ResponseError::InvalidProducerEpoch.code();
const INVALID_TXN_STATE: i16 = ResponseError::InvalidTxnState.code();
const PRODUCER_FENCED: i16 = ResponseError::ProducerFenced.code();

fn id() -> TransactionalId {
    TransactionalId(text(ID))
}

/// A transactional producer. With `raises_epoch`, each of its transactions has an epoch of its own (KIP-890).
pub struct Producer {
    name: TransactionalId,
    id: i64,
    epoch: i16,
    sequence: i32,
    raises_epoch: bool,
}

impl Producer {
    pub fn start(client: &mut Client, raises_epoch: bool) -> Self {
        Self::named(client, ID, raises_epoch)
    }

    fn named(client: &mut Client, name: &str, raises_epoch: bool) -> Self {
        let name = TransactionalId(text(name));
        eventually("a coordinator", || {
            let request = FindCoordinatorRequest::default().with_key(name.0.clone()).with_key_type(1);
            (client.call(3, &request).error_code == 0).then_some(())
        });
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(name.clone()))
            .with_transaction_timeout_ms(60_000)
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1);
        let begun = eventually("a producer id", || {
            let answer = client.call(5, &request);
            (answer.error_code == 0).then_some(answer)
        });
        Self { name, id: begun.producer_id.0, epoch: begun.producer_epoch, sequence: 0, raises_epoch }
    }

    /// Old clients add partitions themselves.
    pub fn add(&self, client: &mut Client, topic: &str) -> i16 {
        let topic = AddPartitionsToTxnTopic::default().with_name(topic_name(topic)).with_partitions(vec![0]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.name.clone())
            .with_v3_and_below_producer_id(ProducerId(self.id))
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let answer = client.call(3, &request);
        answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    }

    pub fn send(&mut self, client: &mut Client, topic: &str, value: &str) -> i16 {
        let records = [(1_700_000_000_000, Bytes::copy_from_slice(value.as_bytes()))];
        let batch = encode((self.id, self.epoch, self.sequence), &records, Compression::None, true);
        let request = produce_request(topic, 0, batch).with_transactional_id(Some(self.name.clone()));
        let version = if self.raises_epoch { PRODUCE } else { 11 };
        let error = client.call(version, &request).responses[0].partition_responses[0].error_code;
        self.sequence += i32::from(error == 0);
        error
    }

    fn try_end(&self, client: &mut Client, commits: bool) -> (i16, i64, i16) {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(ProducerId(self.id))
            .with_producer_epoch(self.epoch)
            .with_committed(commits);
        let answer = client.call(if self.raises_epoch { 5 } else { 4 }, &request);
        (answer.error_code, answer.producer_id.0, answer.producer_epoch)
    }

    pub fn end(&mut self, client: &mut Client, commits: bool) {
        let (id, epoch) = eventually("the transaction's end", || match self.try_end(client, commits) {
            (CONCURRENT_TRANSACTIONS, ..) => None,
            (error, id, epoch) => {
                assert_eq!(error, 0);
                Some((id, epoch))
            }
        });
        if self.raises_epoch {
            (self.id, self.epoch, self.sequence) = (id, epoch, 0);
        }
    }
}

/// What a consumer with `isolation.level=read_committed` gets. It waits until no transaction is open.
pub fn committed(client: &mut Client, topic: &str) -> Vec<String> {
    let data = eventually("the end of all transactions", || {
        let request = fetch_request(&[(topic, 0, 0)], 0, 0).with_isolation_level(1);
        let data = client.call(FETCH, &request).responses[0].partitions[0].clone();
        (data.last_stable_offset == data.high_watermark).then_some(data)
    });
    let mut aborted = data.aborted_transactions.unwrap_or_default();
    let mut skipped = std::collections::HashSet::new();
    let mut values = Vec::new();
    for record in decode(data.records.unwrap_or_default()) {
        aborted.retain(|one| {
            let begins = one.first_offset <= record.offset;
            if begins {
                skipped.insert(one.producer_id.0);
            }
            !begins
        });
        if record.control {
            skipped.remove(&record.producer_id);
        } else if !skipped.contains(&record.producer_id) {
            values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
        }
    }
    values
}

#[test]
fn no_client_adds_an_internal_partition_to_its_transaction() {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    let producer = Producer::start(&mut client, false);
    let refused = kafka_protocol::ResponseError::TopicAuthorizationFailed;
    assert_eq!(producer.add(&mut client, "__transaction_state"), refused.code());
}

#[test]
fn consumers_see_whole_transactions_or_nothing() {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    for (topic, raises_epoch) in [("old", false), ("new", true)] {
        client.create_topic(topic, 1, &[]);
        let mut producer = Producer::start(&mut client, raises_epoch);
        for (first, second, commits) in [("a", "b", true), ("c", "d", false), ("e", "f", true)] {
            if !raises_epoch {
                assert_eq!(producer.add(&mut client, topic), 0);
            }
            assert_eq!(producer.send(&mut client, topic, first), 0);
            assert_eq!(producer.send(&mut client, topic, second), 0);
            let stable = client.call(FETCH, &fetch_request(&[(topic, 0, 0)], 0, 0).with_isolation_level(1));
            let data = &stable.responses[0].partitions[0];
            assert_eq!(data.high_watermark - data.last_stable_offset, 2, "{topic}: the transaction is open");
            producer.end(&mut client, commits);
        }
        assert_eq!(committed(&mut client, topic), ["a", "b", "e", "f"], "{topic}");
    }
}

#[test]
fn a_transaction_with_its_own_epoch_begins_at_sequence_zero() {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    client.create_topic("topic", 1, &[]);
    let mut producer = Producer::start(&mut client, true);

    producer.sequence = 5;
    assert_eq!(producer.send(&mut client, "topic", "a"), ResponseError::OutOfOrderSequenceNumber.code());
    producer.sequence = 0;
    assert_eq!(producer.send(&mut client, "topic", "a"), 0);
}

/// KafkaJS takes its sequence numbers back if another partition of the request has failed.
#[test]
fn a_record_does_not_pass_for_the_retry_of_an_aborted_one() {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    client.create_topic("topic", 1, &[]);
    let mut producer = Producer::start(&mut client, false);
    assert_eq!(producer.add(&mut client, "topic"), 0);
    for _ in ["the first try", "its retry"] {
        assert_eq!(producer.send(&mut client, "topic", "a"), 0);
        producer.sequence = 0;
    }
    producer.end(&mut client, false);

    eventually("the next transaction", || (producer.add(&mut client, "topic") == 0).then_some(()));
    assert_eq!(producer.send(&mut client, "topic", "a"), ResponseError::OutOfOrderSequenceNumber.code());
    assert_eq!(producer.send(&mut client, "topic", "b"), 0);

    // Batches of the aborted transaction come very late.
    producer.sequence = 0;
    for value in ["a", "never stored"] {
        assert_eq!(producer.send(&mut client, "topic", value), ResponseError::OutOfOrderSequenceNumber.code());
    }
    producer.end(&mut client, true);
    assert_eq!(committed(&mut client, "topic"), ["b"]);
}

#[test]
fn a_client_that_names_no_software_gets_aborted_transactions_in_the_order_of_their_records() {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    client.create_topic("topic", 1, &[]);
    let mut producers = ["outer", "inner"].map(|name| Producer::named(&mut client, name, true));
    for producer in &mut producers {
        assert_eq!(producer.send(&mut client, "topic", "aborted"), 0);
    }
    for (ended, producer) in (1..).zip(producers.iter_mut().rev()) {
        producer.end(&mut client, false);
        eventually("its marker", || (client.list_offset("topic", 0, -1).offset == 2 + ended).then_some(()));
    }
    assert!(committed(&mut client, "topic").is_empty());

    let fetched = client.call(FETCH, &fetch_request(&[("topic", 0, 0)], 0, 0).with_isolation_level(1));
    let aborted = fetched.responses[0].partitions[0].aborted_transactions.iter().flatten();
    assert_eq!(Vec::from_iter(aborted.map(|one| one.first_offset)), [0, 1]);
}

#[test]
fn a_newer_producer_ends_the_transaction_of_the_one_before() {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    client.create_topic("topic", 1, &[]);
    let mut before = Producer::start(&mut client, true);
    assert_eq!(before.send(&mut client, "topic", "lost"), 0);
    let mut after = Producer::start(&mut client, true);
    assert_eq!(before.send(&mut client, "topic", "late"), INVALID_PRODUCER_EPOCH);
    assert_eq!(before.try_end(&mut client, true).0, PRODUCER_FENCED);
    assert_eq!(after.send(&mut client, "topic", "kept"), 0);
    after.end(&mut client, true);
    assert_eq!(committed(&mut client, "topic"), ["kept"]);
}

/// Nobody would end a transaction that such records open (KAFKA-14884).
#[test]
fn records_outside_a_transaction_are_refused() {
    let broker = Embedded::start(&[]);
    let mut client = broker.client();
    client.create_topic("topic", 1, &[]);
    let mut producer = Producer::start(&mut client, false);
    let refused = producer.send(&mut client, "topic", "never added");
    assert_eq!(refused, ResponseError::TransactionAbortable.code());
    assert_eq!(producer.try_end(&mut client, true).0, INVALID_TXN_STATE);
    assert_eq!(committed(&mut client, "topic"), [""; 0]);
}

#[test]
fn a_foreign_batch_with_its_producer_id_does_not_fence_a_transaction() {
    let folder = tempfile::tempdir().unwrap();
    let (one, two) = (folder.path().join("one"), folder.path().join("two"));
    // With one log directory, no coordinator asks the partitions.
    let both = format!("{},{}", one.display(), two.display());
    let broker = Process::start(&one, &[("log.dirs", &both)]);
    let mut client = broker.client();
    for topic in ["topic", "used", "foreign"] {
        client.create_topic(topic, 1, &[]);
    }
    let mut producer = Producer::start(&mut client, true);
    assert_eq!(producer.send(&mut client, "used", "earlier"), 0);
    producer.end(&mut client, true);
    assert_eq!(committed(&mut client, "used"), ["earlier"]);
    assert_eq!(producer.send(&mut client, "topic", "open"), 0);

    let forged = || batch((producer.id, 1000, 0), &["forged"]);
    assert_eq!(client.produce("foreign", 0, forged()).error_code, 0);
    assert_eq!(client.produce("used", 0, forged()).error_code, INVALID_TXN_STATE);
    broker.kill();

    let broker = Process::start(&one, &[("log.dirs", &both)]);
    let mut client = broker.client();
    eventually("the commit", || (producer.try_end(&mut client, true).0 == 0).then_some(()));
    assert_eq!(committed(&mut client, "topic"), ["open"]);
}

#[test]
fn a_killed_broker_knows_its_transactions_again() {
    let folder = tempfile::tempdir().unwrap();
    let broker = Process::start(folder.path(), &[]);
    let mut client = broker.client();
    client.create_topic("topic", 1, &[]);
    let mut producer = Producer::start(&mut client, true);
    assert_eq!(producer.send(&mut client, "topic", "before"), 0);
    broker.kill();
    let broker = Process::start(folder.path(), &[]);
    let mut client = broker.client();
    let state = eventually("the coordinator", || {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]);
        Some(client.call(0, &request).transaction_states.remove(0)).filter(|state| state.error_code == 0)
    });
    assert_eq!((state.transaction_state.as_str(), state.topics.len()), ("Ongoing", 1));
    assert_eq!(producer.send(&mut client, "topic", "after"), 0);
    // The broker is killed while the partitions get their markers, or before.
    assert_eq!(producer.try_end(&mut client, true).0, 0);
    broker.kill();
    let broker = Process::start(folder.path(), &[]);
    assert_eq!(committed(&mut broker.client(), "topic"), ["before", "after"]);
}
