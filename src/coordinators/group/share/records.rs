//! The records of share groups in `__consumer_offsets`, in Kafka's formats: keys of type 10 to 15, and values of
//! version 0.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

use super::topics::{ShareTopics, SharedTopic};
use super::{ShareChange, ShareCurrent, ShareMemberData};
use crate::coordinator::records::{CoordinatorRecord, FormatError, Reader, Writer};
use crate::group::consumer::partitions::Partitions;
use crate::group::consumer::records::{made_value, numbers, parse_target, strings, tagged_number, target_value};

const KEY_MEMBER: i16 = 10;
const KEY_GROUP: i16 = 11;
const KEY_TARGET_MADE: i16 = 12;
const KEY_TARGET: i16 = 13;
const KEY_CURRENT: i16 = 14;
pub const KEY_TOPICS: i16 = 15;

const VALUE_VERSION: i16 = 0;
/// Members of share groups have only this state, because they never wait for each other.
const STABLE: i8 = 0;

type Loaded = crate::group::consumer::change::Loaded<ShareChange>;

/// Writes the record for a change.
pub fn record(group_id: &str, change: &ShareChange) -> CoordinatorRecord {
    let of_group = |kind: i16| Writer::new(kind).string(group_id).done();
    let of_member = |kind: i16, member_id: &str| Writer::new(kind).string(group_id).string(member_id).done();
    let (key, value) = match change {
        ShareChange::Group { epoch, metadata_hash } => {
            let value = Writer::new(VALUE_VERSION).i32(*epoch).i64(*metadata_hash).tagged_fields(&[]).done();
            (of_group(KEY_GROUP), Some(value))
        }
        ShareChange::Member(id, data) => (of_member(KEY_MEMBER, id), data.as_ref().map(member_value)),
        ShareChange::TargetMade { epoch, timestamp_ms } => {
            (of_group(KEY_TARGET_MADE), Some(made_value(*epoch, *timestamp_ms)))
        }
        ShareChange::Target(id, target) => (of_member(KEY_TARGET, id), target.as_deref().map(target_value)),
        ShareChange::Current(id, current) => (of_member(KEY_CURRENT, id), current.as_ref().map(current_value)),
        ShareChange::Topics(topics) => (of_group(KEY_TOPICS), Some(topics_value(topics))),
    };
    CoordinatorRecord { key, value }
}

/// The last records of a removed group.
pub fn tombstones(group_id: &str) -> [CoordinatorRecord; 3] {
    [KEY_TOPICS, KEY_TARGET_MADE, KEY_GROUP]
        .map(|kind| CoordinatorRecord { key: Writer::new(kind).string(group_id).done(), value: None })
}

fn member_value(data: &ShareMemberData) -> Bytes {
    let mut writer = Writer::new(VALUE_VERSION)
        .compact_nullable_string(data.rack_id.as_deref())
        .compact_string(&data.client_id)
        .compact_string(&data.client_host)
        .compact_count(data.topics.len());
    for topic in &data.topics {
        writer = writer.compact_string(topic);
    }
    writer.tagged_fields(&[]).done()
}

fn current_value(current: &ShareCurrent) -> Bytes {
    let mut writer = Writer::new(VALUE_VERSION).i32(current.epoch).i32(current.previous_epoch).i8(STABLE);
    writer = writer.compact_count(current.assigned.topics().len());
    for (topic_id, partitions) in current.assigned.topics() {
        writer = put_numbers(writer.uuid(topic_id), partitions).tagged_fields(&[]);
    }
    writer.tagged_fields(&[]).done()
}

fn put_numbers(mut writer: Writer, partitions: &BTreeSet<i32>) -> Writer {
    writer = writer.compact_count(partitions.len());
    for partition in partitions {
        writer = writer.i32(*partition);
    }
    writer
}

fn topics_value(topics: &ShareTopics) -> Bytes {
    let mut writer = Writer::new(VALUE_VERSION);
    for with_partitions in [&topics.beginning, &topics.begun] {
        writer = writer.compact_count(with_partitions.len());
        for (topic_id, topic) in with_partitions {
            writer =
                put_numbers(writer.uuid(topic_id).compact_string(&topic.name), &topic.partitions).tagged_fields(&[]);
        }
    }
    writer = writer.compact_count(topics.ending.len());
    for (topic_id, name) in &topics.ending {
        writer = writer.uuid(topic_id).compact_string(name).tagged_fields(&[]);
    }
    writer.tagged_fields(&[]).done()
}

/// Returns `None` for records of other types.
///
/// # Errors
/// An invalid key or value.
pub fn parse(key: &[u8], value: Option<&[u8]>) -> Result<Option<(Arc<str>, Loaded)>, FormatError> {
    let mut reader = Reader(key);
    let kind = reader.i16("the kind of a key")?;
    if !(KEY_MEMBER..=KEY_TOPICS).contains(&kind) {
        return Ok(None);
    }
    let group_id = reader.string("a group's id")?;
    let mut value = value.map(Reader);
    if let Some(value) = &mut value {
        let version = value.i16("the version of a value")?;
        if version != VALUE_VERSION {
            return Err(FormatError::Version { what: "a share group's record", version, latest: VALUE_VERSION });
        }
    }
    let change = match (kind, value) {
        (KEY_GROUP, None) => return Ok(Some((group_id, Loaded::Removed))),
        (KEY_GROUP, Some(mut value)) => {
            ShareChange::Group { epoch: value.i32("an epoch")?, metadata_hash: value.i64("a metadata hash")? }
        }
        (KEY_MEMBER, value) => {
            ShareChange::Member(reader.string("a member's id")?, value.map(read_member).transpose()?)
        }
        (KEY_CURRENT, value) => {
            ShareChange::Current(reader.string("a member's id")?, value.map(read_current).transpose()?)
        }
        (KEY_TARGET, value) => {
            let target = value.map(|mut value| parse_target(&mut value)).transpose()?.map(Arc::new);
            ShareChange::Target(reader.string("a member's id")?, target)
        }
        (KEY_TARGET_MADE, Some(mut value)) => {
            let epoch = value.i32("the assignment epoch")?;
            ShareChange::TargetMade { epoch, timestamp_ms: tagged_number(&mut value)? }
        }
        (KEY_TARGET_MADE, None) => ShareChange::TargetMade { epoch: 0, timestamp_ms: 0 },
        (_, value) => ShareChange::Topics(Arc::new(value.map(read_topics).transpose()?.unwrap_or_default())),
    };
    Ok(Some((group_id, Loaded::Change(change))))
}

fn read_member(mut reader: Reader<'_>) -> Result<ShareMemberData, FormatError> {
    let rack_id = reader.compact_nullable_string("a rack")?;
    let client_id = reader.compact_string("a client id")?;
    let client_host = reader.compact_string("a client's host")?;
    let topics = strings(&mut reader, "a topic")?;
    Ok(ShareMemberData { rack_id, client_id, client_host, topics })
}

fn read_current(mut reader: Reader<'_>) -> Result<ShareCurrent, FormatError> {
    let (epoch, previous_epoch) = (reader.i32("an epoch")?, reader.i32("the epoch before")?);
    reader.i8("a member's state")?;
    let mut assigned = Partitions::default();
    for _ in 0..reader.compact_count("topics")? {
        let topic_id = reader.uuid("a topic's id")?;
        for partition in numbers(&mut reader, "a partition")? {
            assigned.insert(topic_id, partition);
        }
        reader.tagged_fields(|_, _| ())?;
    }
    Ok(ShareCurrent { epoch, previous_epoch, assigned: Arc::new(assigned) })
}

fn read_topics(mut reader: Reader<'_>) -> Result<ShareTopics, FormatError> {
    let mut with_partitions = || -> Result<BTreeMap<Uuid, SharedTopic>, FormatError> {
        let mut topics = BTreeMap::new();
        for _ in 0..reader.compact_count("topics")? {
            let topic_id = reader.uuid("a topic's id")?;
            let name = reader.compact_string("a topic")?;
            topics.insert(
                topic_id,
                SharedTopic { name, partitions: numbers(&mut reader, "a partition")?.into_iter().collect() },
            );
            reader.tagged_fields(|_, _| ())?;
        }
        Ok(topics)
    };
    let (beginning, begun) = (with_partitions()?, with_partitions()?);
    let mut ending = BTreeMap::new();
    for _ in 0..reader.compact_count("topics")? {
        let topic_id = reader.uuid("a topic's id")?;
        ending.insert(topic_id, reader.compact_string("a topic")?);
        reader.tagged_fields(|_, _| ())?;
    }
    Ok(ShareTopics { beginning, begun, ending })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Apache Kafka 4.4.0 has written these keys and values.
    #[test]
    fn the_records_are_kafkas() {
        let id = Uuid::from_u128(5);
        let partitions: Arc<Partitions> = Arc::new([(id, 0), (id, 1)].into_iter().collect());
        let data = ShareMemberData {
            rack_id: Some("r".into()),
            client_id: "c".into(),
            client_host: "h".into(),
            topics: ["t".into()].into(),
        };
        let current = ShareCurrent { epoch: 3, previous_epoch: 2, assigned: partitions.clone() };
        let shared = |partitions: &[i32]| {
            BTreeMap::from([(id, SharedTopic { name: "t".into(), partitions: partitions.iter().copied().collect() })])
        };
        let topics = ShareTopics {
            beginning: shared(&[2]),
            begun: shared(&[0, 1]),
            ending: [(Uuid::from_u128(6), "u".into())].into(),
        };
        let cases = [
            (ShareChange::Member("m".into(), Some(data)), "000a00016700016d", "000002720263026802027400"),
            (ShareChange::Group { epoch: 3, metadata_hash: 7 }, "000b000167", "000000000003000000000000000700"),
            (ShareChange::TargetMade { epoch: 3, timestamp_ms: 9 }, "000c000167", "0000000000030100080000000000000009"),
            (
                ShareChange::Target("m".into(), Some(partitions)),
                "000d00016700016d",
                "000002000000000000000000000000000000050300000000000000010000",
            ),
            (
                ShareChange::Current("m".into(), Some(current)),
                "000e00016700016d",
                "000000000003000000020002000000000000000000000000000000050300000000000000010000",
            ),
            (
                ShareChange::Topics(Arc::new(topics)),
                "000f000167",
                "0000020000000000000000000000000000000502740200000002000200000000000000000000000000000005027403000000000000000100020000000000000000000000000000000602750000",
            ),
        ];
        for (change, key, value) in cases {
            let written = record("g", &change);
            let bytes = written.value.unwrap_or_default();
            assert_eq!((&*hex(&written.key), &*hex(&bytes)), (key, value), "{change:?}");
            assert_eq!(parse(&written.key, Some(&bytes)), Ok(Some(("g".into(), Loaded::Change(change)))));
        }
        let removed = tombstones("g").map(|record| parse(&record.key, None).unwrap().unwrap().1);
        assert_eq!(removed[2], Loaded::Removed);
    }
}
