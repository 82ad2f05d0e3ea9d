//! Bytes that Kafka's own classes wrote (kafka-clients and its coordinators' jars, 4.4.0).

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use uuid::Uuid;

use super::records::{CONSUMER_GROUP_MEMBER_METADATA_VALUE, SHARE_SNAPSHOT_KEY, TRANSACTION_LOG_VALUE};
use super::write::WriteError;
use super::*;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct MemberMetadata {
    instance_id: Option<String>,
    rack_id: Option<String>,
    client_id: String,
    client_host: String,
    subscribed_topic_names: Vec<String>,
    subscribed_topic_regex: Option<String>,
    rebalance_timeout_ms: i32,
    server_assignor: Option<String>,
    classic_member_metadata: Option<ClassicMetadata>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClassicMetadata {
    session_timeout_ms: i32,
    supported_protocols: Vec<ClassicProtocol>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct ClassicProtocol {
    name: String,
    #[serde(with = "as_bytes")]
    metadata: Bytes,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Transaction {
    producer_id: i64,
    previous_producer_id: i64,
    next_producer_id: i64,
    producer_epoch: i16,
    client_transaction_version: i16,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Heartbeat {
    group_id: String,
    member_id: String,
    member_epoch: i32,
    rebalance_timeout_ms: i32,
    topology: Option<Topology>,
    client_tags: Option<Vec<KeyValue>>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Topology {
    epoch: i32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct KeyValue {
    key: String,
    value: String,
}

fn hex(text: &str) -> Vec<u8> {
    text.as_bytes().chunks(2).map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
}

fn written(message: &'static Message, version: i16, value: &impl Serialize) -> Vec<u8> {
    let mut out = BytesMut::new();
    write(message, version, value, &mut out).unwrap();
    out.to_vec()
}

#[track_caller]
fn goes_both_ways<T>(message: &'static Message, version: i16, value: &T, bytes: &str)
where
    T: Debug + PartialEq + Serialize + DeserializeOwned,
{
    assert_eq!(written(message, version, value), hex(bytes));
    assert_eq!(&read::<T>(message, version, &hex(bytes)).unwrap(), value);
    for cut in 0..bytes.len() / 2 {
        assert!(read::<T>(message, version, &hex(bytes)[..cut]).is_err(), "cut at {cut}");
    }
}

#[test]
fn records_are_as_kafka_writes_them() {
    let mut member = MemberMetadata {
        instance_id: Some(String::new()),
        rack_id: Some(String::new()),
        client_id: "c".into(),
        client_host: "/h".into(),
        subscribed_topic_names: vec!["a".into(), "b".into()],
        subscribed_topic_regex: Some(String::new()),
        rebalance_timeout_ms: 9,
        server_assignor: Some(String::new()),
        classic_member_metadata: None,
    };
    let message = &CONSUMER_GROUP_MEMBER_METADATA_VALUE;
    goes_both_ways(message, 0, &member, "01010263032f68030261026201000000090101000100");
    let range = ClassicProtocol { name: "range".into(), metadata: Bytes::from_static(&[1, 2]) };
    member.classic_member_metadata =
        Some(ClassicMetadata { session_timeout_ms: 45_000, supported_protocols: vec![range] });
    let bytes = "01010263032f680302610262010000000901010011010000afc8020672616e67650301020000";
    goes_both_ways(message, 0, &member, bytes);
}

#[test]
fn a_version_without_a_field_has_its_default() {
    let mut transaction = Transaction {
        producer_id: 7,
        previous_producer_id: -1,
        next_producer_id: 8,
        producer_epoch: 0,
        client_transaction_version: 2,
    };
    let newer = "0000000000000007000000000000000000000000000000000000000000000000020108000000000000000802020002";
    let message = &TRANSACTION_LOG_VALUE;
    assert_eq!(read::<Transaction>(message, 1, &hex(newer)).unwrap(), transaction);
    // What the struct does not have gets its default, which is an empty list here where Kafka's example says null.
    assert_eq!(read::<Transaction>(message, 1, &written(message, 1, &transaction)).unwrap(), transaction);
    let lost = write(message, 0, &transaction, &mut BytesMut::new());
    assert!(matches!(lost, Err(WriteError::NotInVersion { name: "nextProducerId", version: 0 })), "{lost:?}");
    (transaction.next_producer_id, transaction.client_transaction_version) = (-1, 0);
    let older = written(message, 0, &transaction);
    assert_eq!(read::<Transaction>(message, 0, &older).unwrap(), transaction);
}

#[test]
fn a_message_that_kafka_protocol_lacks_needs_only_a_struct() {
    let mut heartbeat = Heartbeat {
        group_id: "g".into(),
        member_id: String::new(),
        member_epoch: 0,
        rebalance_timeout_ms: -1,
        topology: None,
        client_tags: None,
    };
    let request = request(ApiKey::StreamsGroupHeartbeat as i16).unwrap();
    let bytes = "02670100000000000000000000ffffffffff00000000ff0000000000";
    goes_both_ways(request, 0, &heartbeat, bytes);
    heartbeat.client_tags = Some(vec![KeyValue { key: "k".into(), value: "v".into() }]);
    (heartbeat.member_id, heartbeat.member_epoch) = ("m".into(), -1);
    heartbeat.topology = Some(Topology { epoch: 3 });
    let bytes =
        "0267026dffffffff000000000000ffffffff01000000030202300203696e0101010101000000000000ff02026b02760000000000";
    assert_eq!(read::<Heartbeat>(request, 1, &hex(bytes)).unwrap(), heartbeat);
}

#[test]
fn a_struct_that_is_not_the_message_is_an_error() {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Key {
        topic_id: Uuid,
        group_id: &'static str,
        partition: i64,
    }
    #[derive(Debug, Deserialize)]
    struct Wrong {
        #[expect(dead_code, reason = "it cannot be read")]
        partition: String,
    }
    let key = Key { topic_id: Uuid::from_u128(5), group_id: "g", partition: 1 };
    let error = write(&SHARE_SNAPSHOT_KEY, 0, &key, &mut BytesMut::new()).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the message has no field groupId, or it belongs before a field that the struct has first"
    );
    let bytes = [&[0, 1, b'g'][..], &[7; 16], &[0, 0, 0, 1]].concat();
    let error = read::<Wrong>(&SHARE_SNAPSHOT_KEY, 0, &bytes).unwrap_err();
    assert!(error.to_string().contains("invalid type: integer `1`, expected a string"), "{error}");
    let null = read::<Topology>(&CONSUMER_GROUP_MEMBER_METADATA_VALUE, 0, &[1, 1, 0]).unwrap_err();
    assert_eq!(null.to_string(), "non-nullable field clientId was serialized as null");
}

#[test]
fn requests_and_responses_go_together() {
    for (number, key) in (0..).zip(ApiKey::all()) {
        assert_eq!((key as i16, ApiKey::try_from(number)), (number, Ok(key)));
        let (Some(request), Some(response)) = (request(number), response(number)) else {
            assert!((4..=7).contains(&number), "{key:?}");
            continue;
        };
        assert_eq!((request.name, response.name), (&*format!("{key:?}Request"), &*format!("{key:?}Response")));
        assert_eq!((request.first, request.last), (response.first, response.last), "{key:?}");
    }
    for outside in [-1, 95, 1000] {
        assert!(request(outside).is_none() && ApiKey::try_from(outside).is_err());
    }
}
