//! The records of `__consumer_offsets` and `__transaction_state` as JSON, for people and scripts that read these topics.
//! The output is the same as that of Kafka's formatters and decoders.
//!
//! It shows every kind of record that Kafka writes, for all group protocols, by its schema. It does not interpret records. No IO.

mod json;

pub use json::Json;

use thiserror::Error;

pub use crate::protocol::schema::records::GROUP_RECORDS;
use crate::protocol::schema::records::{
    CONSUMER_PROTOCOL_ASSIGNMENT, CONSUMER_PROTOCOL_SUBSCRIPTION, TRANSACTION_LOG_KEY, TRANSACTION_LOG_VALUE,
};
use crate::protocol::schema::{self, Message};

/// Why a record is not shown. The messages are Kafka's, except where those name Java's own errors.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RecordError {
    #[error("Found an unknown record type {0}")]
    UnknownType(i16),
    #[error("Found an unknown record version {version} for {record_type} type")]
    UnknownVersion { record_type: i16, version: i16 },
    #[error("Could not read version from {0}'s buffer.")]
    NoVersion(&'static str),
    #[error("Could not read record with version {version} from {part}'s buffer due to: {what}.")]
    Broken { version: i16, part: &'static str, what: String },
}

/// A record, split into its parts.
#[derive(Clone, Debug)]
pub struct CoordinatorRecord {
    pub record_type: i16,
    pub key: Json,
    /// Version and fields; `None` if the record deletes its key.
    pub value: Option<(i16, Json)>,
}

/// LegacyOffsetCommit and OffsetCommit.
pub const OFFSET_COMMITS: [i16; 2] = [0, 1];
/// GroupMetadata: a group of the classic protocol.
pub const GROUP_METADATA: i16 = 2;

/// The kinds of records in a topic: number, key and value.
pub type Kinds = &'static [(i16, &'static Message, &'static Message)];
/// The kinds in `__transaction_state`.
pub static TRANSACTION_RECORDS: Kinds = &[(0, &TRANSACTION_LOG_KEY, &TRANSACTION_LOG_VALUE)];

/// The states of a transaction, by their numbers in records.
const TRANSACTION_STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

/// Splits a record into its parts.
///
/// # Errors
/// What is wrong with the record.
pub fn read(kinds: Kinds, key: &[u8], value: Option<&[u8]>) -> Result<CoordinatorRecord, RecordError> {
    let (record_type, rest) = version_of(key, "key")?;
    let known = kinds.iter().find(|(kind, ..)| *kind == record_type);
    let (_, key, value_message) = known.ok_or(RecordError::UnknownType(record_type))?;
    let broken = |version, part| move |what| RecordError::Broken { version, part, what };
    // A key begins with its kind where other messages have their version. All keys have version 0.
    let key = fields(key, 0, rest).map_err(broken(record_type, "key"))?;
    let Some(value) = value else { return Ok(CoordinatorRecord { record_type, key, value: None }) };
    let (version, rest) = version_of(value, "value")?;
    if !value_message.has(version) {
        return Err(RecordError::UnknownVersion { record_type, version });
    }
    let mut value = fields(value_message, version, rest).map_err(broken(version, "value"))?;
    if let Some(state @ Json::Number(_)) = value.get_mut("transactionStatus") {
        name_state(state);
    }
    Ok(CoordinatorRecord { record_type, key, value: Some((version, value)) })
}

/// Replaces the number of a transaction's state by its name.
fn name_state(state: &mut Json) {
    let Json::Number(number) = *state else { return };
    let name = usize::try_from(number).ok().and_then(|number| TRANSACTION_STATES.get(number));
    *state = Json::Text(name.map_or_else(|| number.to_string(), |name| (*name).to_owned()));
}

/// The fields in the order of the definition. In the bytes, tagged fields are at the end.
fn fields(message: &'static Message, version: i16, bytes: &[u8]) -> Result<Json, String> {
    let mut found = schema::read_present(message, version, bytes).map_err(|error| error.to_string())?;
    if let Json::Object(fields) = &mut found {
        fields.sort_by_key(|(name, _)| message.fields.iter().position(|field| field.name == name));
    }
    Ok(found)
}

fn version_of<'a>(bytes: &'a [u8], part: &'static str) -> Result<(i16, &'a [u8]), RecordError> {
    let (version, rest) = bytes.split_first_chunk().ok_or(RecordError::NoVersion(part))?;
    Ok((i16::from_be_bytes(*version), rest))
}

impl CoordinatorRecord {
    /// The output of Kafka's formatters for the console consumer.
    pub fn formatted(&self) -> String {
        let key = [("type", Json::Number(self.record_type.into())), ("data", self.key.clone())];
        let value = self.value.as_ref().map_or(Json::Null, |(version, fields)| {
            Json::object([("version", Json::Number((*version).into())), ("data", fields.clone())])
        });
        Json::object([("key", Json::object(key)), ("value", value)]).to_string()
    }

    /// The key in the output of kafka-dump-log.
    pub fn dumped_key(&self) -> String {
        Json::object([("type", Json::Text(self.record_type.to_string())), ("data", self.key.clone())]).to_string()
    }

    /// The value in the output of kafka-dump-log. It also shows the fields of subscriptions and assignments.
    pub fn dumped_value(&self) -> String {
        let Some((version, fields)) = &self.value else { return "<DELETE>".into() };
        let mut fields = fields.clone();
        if self.record_type == GROUP_METADATA && fields.get("protocolType") == Some(&Json::Text("consumer".into())) {
            open_members(&mut fields);
        }
        Json::object([("version", Json::Text(version.to_string())), ("data", fields)]).to_string()
    }
}

fn open_members(group: &mut Json) {
    let Some(Json::List(members)) = group.get_mut("members") else { return };
    for member in members {
        let opened = [("subscription", &CONSUMER_PROTOCOL_SUBSCRIPTION), ("assignment", &CONSUMER_PROTOCOL_ASSIGNMENT)];
        for (name, message) in opened {
            let Some(field) = member.get_mut(name) else { continue };
            let opened = match field {
                Json::Bytes(bytes) => version_of(bytes, "value").ok().and_then(|(version, rest)| {
                    // Newer versions begin with the same fields. Kafka's tool does not decode them.
                    message.has(version).then(|| fields(message, version, rest).ok())?
                }),
                _ => None,
            };
            if let Some(opened) = opened {
                *field = opened;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use ottla_coordinators::group::records::{self, CommittedOffset, Fencing, StoredGroup, StoredMember};
    use proptest::prelude::*;
    use uuid::Uuid;

    fn offset(topic_id: Uuid, expire_timestamp_ms: Option<i64>) -> CoordinatorRecord {
        let value = CommittedOffset {
            offset: 7,
            leader_epoch: -1,
            metadata: "a\"b\u{1f}ö".into(),
            commit_timestamp_ms: 1_000,
            expire_timestamp_ms,
            topic_id,
            known_loss: None,
            doubt: None,
            fencing: Fencing::Always,
        };
        let record = records::offset_record("g", "t", 3, &value);
        read(GROUP_RECORDS, &record.key, record.value.as_deref()).unwrap()
    }

    #[test]
    fn committed_offsets_are_shown_as_kafka_shows_them() {
        let key = r#"{"group":"g","topic":"t","partition":3}"#;
        assert_eq!(
            offset(Uuid::nil(), None).formatted(),
            format!(
                r#"{{"key":{{"type":1,"data":{key}}},"value":{{"version":4,"data":{{"offset":7,"leaderEpoch":-1,"metadata":"a\"b\u001Fö","commitTimestamp":1000}}}}}}"#
            )
        );
        let with_id = offset(Uuid::from_u128(1), None);
        assert_eq!(with_id.dumped_key(), format!(r#"{{"type":"1","data":{key}}}"#));
        assert!(with_id.dumped_value().ends_with(r#","topicId":"AAAAAAAAAAAAAAAAAAAAAQ"}}"#));
        let old = offset(Uuid::nil(), Some(9)).dumped_value();
        assert!(old.starts_with(r#"{"version":"1""#) && old.ends_with(r#""expireTimestamp":9}}"#), "{old}");
        let gone = records::offset_tombstone("g", "t", 3);
        let gone = read(GROUP_RECORDS, &gone.key, None).unwrap();
        assert!(gone.formatted().ends_with(r#","value":null}"#));
        assert_eq!(gone.dumped_value(), "<DELETE>");
    }

    #[test]
    fn only_the_dump_decodes_subscriptions_and_assignments() {
        let member = StoredMember {
            member_id: "m".into(),
            instance_id: None,
            client_id: "c".into(),
            client_host: "/h".into(),
            rebalance_timeout_ms: 1,
            session_timeout_ms: 2,
            // Version 1: topics [t], no user data, owned t: [0].
            subscription: Bytes::from_static(
                b"\0\x01\0\0\0\x01\0\x01t\xff\xff\xff\xff\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0",
            ),
            assignment: Bytes::from_static(b"odd"),
        };
        let group = StoredGroup {
            protocol_type: "consumer".into(),
            generation: 4,
            protocol: Some("range".into()),
            leader: None,
            state_timestamp_ms: 5,
            members: vec![member],
        };
        let record = records::group_record("g", &group);
        let found = read(GROUP_RECORDS, &record.key, record.value.as_deref()).unwrap();
        let (before, after) = (
            r#""data":{"protocolType":"consumer","generation":4,"protocol":"range","leader":null,"currentStateTimestamp":5,"members":[{"memberId":"m","groupInstanceId":null,"clientId":"c","clientHost":"/h","rebalanceTimeout":1,"sessionTimeout":2,"subscription":"#,
            r#","assignment":"b2Rk"}]}}"#,
        );
        let closed = format!(r#"{{"version":3,{before}"AAEAAAABAAF0/////wAAAAEAAXQAAAABAAAAAA=="{after}"#);
        assert_eq!(found.formatted(), format!(r#"{{"key":{{"type":2,"data":{{"group":"g"}}}},"value":{closed}}}"#));
        let opened = r#"{"topics":["t"],"userData":null,"ownedPartitions":[{"topic":"t","partitions":[0]}]}"#;
        assert_eq!(found.dumped_value(), format!(r#"{{"version":"3",{before}{opened}{after}"#));
    }

    /// A ConsumerGroupMemberMetadata with a tagged struct, as Kafka's newer groups write it.
    #[test]
    fn flexible_records_with_tagged_structures_are_read() {
        let key = b"\0\x05\0\x01g\0\x01m";
        let mut value = b"\0\0\0\0\x02c\x02h\x02\x02t\0\0\0\0\x09\0".to_vec();
        // One tagged field, number 0: a marker byte, a session timeout, no protocols, no tags.
        value.extend(b"\x01\0\x07\x01\0\0\0\x08\x01\0");
        let found = read(GROUP_RECORDS, key, Some(&value)).unwrap();
        assert_eq!(
            found.dumped_value(),
            r#"{"version":"0","data":{"instanceId":null,"rackId":null,"clientId":"c","clientHost":"h","subscribedTopicNames":["t"],"subscribedTopicRegex":null,"rebalanceTimeoutMs":9,"serverAssignor":null,"classicMemberMetadata":{"sessionTimeoutMs":8,"supportedProtocols":[]}}}"#
        );
    }

    #[test]
    fn transactions_are_shown_with_the_name_of_their_state() {
        let mut value = b"\0\0".to_vec();
        value.extend(7i64.to_be_bytes());
        value.extend(b"\0\x03\0\0\xea\x60\x01\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x02");
        value.extend([1000i64.to_be_bytes(), 900i64.to_be_bytes()].concat());
        let found = read(TRANSACTION_RECORDS, b"\0\0\0\x01x", Some(&value)).unwrap();
        assert_eq!(found.dumped_key(), r#"{"type":"0","data":{"transactionalId":"x"}}"#);
        assert_eq!(
            found.dumped_value(),
            r#"{"version":"0","data":{"producerId":7,"producerEpoch":3,"transactionTimeoutMs":60000,"transactionStatus":"Ongoing","transactionPartitions":[{"topic":"t","partitionIds":[2]}],"transactionLastUpdateTimestampMs":1000,"transactionStartTimestampMs":900}}"#
        );
    }

    #[test]
    fn invalid_records_are_reported() {
        let told = |key: &[u8], value: Option<&[u8]>| read(GROUP_RECORDS, key, value).unwrap_err().to_string();
        assert_eq!(told(b"\0\x18", None), "Found an unknown record type 24");
        assert_eq!(told(b"\0", None), "Could not read version from key's buffer.");
        assert!(told(b"\0\x02\0\x09g", None).contains("from key's buffer"));
        let key = b"\0\x02\0\x01g";
        assert_eq!(told(key, Some(b"\0\x05")), "Found an unknown record version 5 for 2 type");
        assert!(told(key, Some(b"\0\0\0\x01p\0\0\0\0\0\x01r\xff\xff\x7f\xff\xff\xff")).contains("Tried to allocate"));
    }

    proptest! {
        #[test]
        fn bytes_from_anywhere_never_panic(id in 0i16..25, key in any::<Vec<u8>>(), version in 0i16..5, value in any::<Vec<u8>>()) {
            let key = [&id.to_be_bytes()[..], &key].concat();
            let value = [&version.to_be_bytes()[..], &value].concat();
            for kinds in [GROUP_RECORDS, TRANSACTION_RECORDS] {
                if let Ok(found) = read(kinds, &key, Some(&value)) {
                    let _ = (found.formatted(), found.dumped_value());
                }
            }
        }
    }
}
