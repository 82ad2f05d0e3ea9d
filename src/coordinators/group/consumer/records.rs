//! The records of groups of the consumer protocol, in Kafka's formats: keys of type 3 to 8 and 16, and values of
//! version 0.

use bytes::Bytes;
use std::sync::Arc;
use uuid::Uuid;

use super::change::Loaded;
use super::partitions::{Held, Partitions};
use super::{Change, ClassicMember, Current, MemberData, MemberState, ResolvedRegex, Subscription};
use crate::coordinator::records::{CoordinatorRecord, FormatError, Reader, Writer};
use crate::group::classic::Protocol;

pub const KEY_GROUP: i16 = 3;
/// A record about topics that Kafka wrote before 4.1. It is only read to remove it.
const KEY_OLD_METADATA: i16 = 4;
const KEY_MEMBER: i16 = 5;
const KEY_TARGET_MADE: i16 = 6;
const KEY_TARGET: i16 = 7;
const KEY_CURRENT: i16 = 8;
const KEY_REGEX: i16 = 16;

/// The only version of all values. Later fields are tagged fields.
const VALUE_VERSION: i16 = 0;
/// The first tagged field of each structure: the group's metadata hash, a target's time, a classic member's data, the
/// partitions' epochs.
const FIRST_TAG: u32 = 0;

/// Writes the record for a change.
pub fn record(group_id: &str, change: &Change) -> CoordinatorRecord {
    let of_group = |kind: i16| Writer::new(kind).string(group_id);
    let of_member = |kind: i16, member_id: &str| Writer::new(kind).string(group_id).string(member_id).done();
    let (key, value) = match change {
        Change::Group { epoch, metadata_hash } => {
            (of_group(KEY_GROUP).done(), Some(group_value(*epoch, *metadata_hash)))
        }
        Change::OldMetadata(_) => (of_group(KEY_OLD_METADATA).done(), None),
        Change::Member(id, data) => (of_member(KEY_MEMBER, id), data.as_deref().map(member_value)),
        Change::TargetMade { epoch, timestamp_ms } => {
            (of_group(KEY_TARGET_MADE).done(), Some(made_value(*epoch, *timestamp_ms)))
        }
        Change::Target(id, target) => (of_member(KEY_TARGET, id), target.as_deref().map(target_value)),
        Change::Current(id, current) => (of_member(KEY_CURRENT, id), current.as_deref().map(current_value)),
        Change::Regex(regex, resolved) => {
            (of_group(KEY_REGEX).string(regex).done(), resolved.as_ref().map(regex_value))
        }
    };
    CoordinatorRecord { key, value }
}

/// The last records of a removed group, after those of [`super::ConsumerGroup::removal`].
pub fn tombstones(group_id: &str) -> [CoordinatorRecord; 2] {
    [KEY_TARGET_MADE, KEY_GROUP]
        .map(|kind| CoordinatorRecord { key: Writer::new(kind).string(group_id).done(), value: None })
}

fn tagged_i64(value: i64) -> Vec<u8> {
    value.to_be_bytes().to_vec()
}

/// A tagged field. The default, 0, is left out.
fn unless_zero(writer: Writer, value: i64) -> Bytes {
    let bytes = tagged_i64(value);
    let fields: &[(u32, &[u8])] = if value == 0 { &[] } else { &[(FIRST_TAG, &bytes)] };
    writer.tagged_fields(fields).done()
}

fn group_value(epoch: i32, metadata_hash: i64) -> Bytes {
    unless_zero(Writer::new(VALUE_VERSION).i32(epoch), metadata_hash)
}

pub fn made_value(epoch: i32, timestamp_ms: i64) -> Bytes {
    unless_zero(Writer::new(VALUE_VERSION).i32(epoch), timestamp_ms)
}

fn member_value(data: &MemberData) -> Bytes {
    let topics = &data.subscription.topics;
    let mut writer = Writer::new(VALUE_VERSION)
        .compact_nullable_string(data.instance_id.as_deref())
        .compact_nullable_string(data.rack_id.as_deref())
        .compact_string(&data.client_id)
        .compact_string(&data.client_host)
        .compact_count(topics.len());
    for topic in topics {
        writer = writer.compact_string(topic);
    }
    writer = writer
        .compact_string(&data.subscription.regex)
        .i32(data.rebalance_timeout_ms)
        .compact_nullable_string(data.assignor.as_deref());
    let Some(classic) = &data.classic else { return writer.tagged_fields(&[]).done() };
    // A nullable structure begins with a byte that says whether it exists.
    let mut own = Writer::default().i8(1).i32(classic.session_timeout_ms).compact_count(classic.protocols.len());
    for protocol in &classic.protocols {
        own = own.compact_string(&protocol.name).compact_bytes(&protocol.metadata).tagged_fields(&[]);
    }
    writer.tagged_fields(&[(FIRST_TAG, &own.tagged_fields(&[]).done())]).done()
}

/// A value as Kafka needs it, if that differs. Kafka takes a member without the tagged field for a classic one, but
/// older versions of Ottla cannot read the null in it.
pub fn value_for_kafka(key: &[u8], value: &[u8]) -> Option<Bytes> {
    let Ok(Some((_, Loaded::Change(Change::Member(_, Some(data)))))) = parse(key, Some(value)) else { return None };
    let own = member_value(&data);
    let (_no_tags, fields) = own.split_last().filter(|_| data.classic.is_none())?;
    let null = Writer::default().tagged_fields(&[(FIRST_TAG, &[0_u8][..])]).done();
    Some(Bytes::from([fields, &null[..]].concat()))
}

pub fn target_value(target: &Partitions) -> Bytes {
    let mut writer = Writer::new(VALUE_VERSION).compact_count(target.topics().len());
    for (topic_id, partitions) in target.topics() {
        writer = writer.uuid(topic_id).compact_count(partitions.len());
        for partition in partitions {
            writer = writer.i32(*partition);
        }
        writer = writer.tagged_fields(&[]);
    }
    writer.tagged_fields(&[]).done()
}

fn current_value(current: &Current) -> Bytes {
    let state = match current.state {
        MemberState::Stable => 0,
        MemberState::UnrevokedPartitions => 1,
        MemberState::UnreleasedPartitions => 2,
        MemberState::Unknown => 127,
    };
    let writer = Writer::new(VALUE_VERSION).i32(current.epoch).i32(current.previous_epoch).i8(state);
    held(held(writer, &current.assigned), &current.revoking).tagged_fields(&[]).done()
}

fn held(mut writer: Writer, held: &Held) -> Writer {
    writer = writer.compact_count(held.topics().len());
    for (topic_id, partitions) in held.topics() {
        writer = writer.uuid(topic_id).compact_count(partitions.len());
        let mut epochs = Writer::default().compact_count(partitions.len());
        for (partition, epoch) in partitions {
            writer = writer.i32(*partition);
            epochs = epochs.i32(*epoch);
        }
        writer = writer.tagged_fields(&[(FIRST_TAG, &epochs.done())]);
    }
    writer
}

fn regex_value(resolved: &ResolvedRegex) -> Bytes {
    let mut writer = Writer::new(VALUE_VERSION).compact_count(resolved.topics.len());
    for topic in &resolved.topics {
        writer = writer.compact_string(topic);
    }
    writer.i64(resolved.version).i64(resolved.timestamp_ms).tagged_fields(&[]).done()
}

/// Returns the group and the content of the record, or `None` for keys of other types.
///
/// # Errors
/// An invalid key or value.
pub fn parse(key: &[u8], value: Option<&[u8]>) -> Result<Option<(Arc<str>, Loaded)>, FormatError> {
    let mut key = Reader(key);
    let kind = key.i16("the key's kind")?;
    if !matches!(kind, KEY_GROUP..=KEY_CURRENT | KEY_REGEX) {
        return Ok(None);
    }
    let group_id = key.string("the group id")?;
    let mut value = value.map(Reader);
    if let Some(value) = &mut value {
        let version = value.i16("the value's version")?;
        if version != VALUE_VERSION {
            return Err(FormatError::Version { what: "a consumer group's value", version, latest: VALUE_VERSION });
        }
    }
    let change = match (kind, &mut value) {
        (KEY_GROUP, None) => return Ok(Some((group_id, Loaded::Removed))),
        (KEY_GROUP, Some(value)) => {
            let epoch = value.i32("the group epoch")?;
            Change::Group { epoch, metadata_hash: tagged_number(value)? }
        }
        (KEY_OLD_METADATA, value) => Change::OldMetadata(value.is_some()),
        (KEY_TARGET_MADE, None) => Change::TargetMade { epoch: -1, timestamp_ms: 0 },
        (KEY_TARGET_MADE, Some(value)) => {
            let epoch = value.i32("the assignment epoch")?;
            Change::TargetMade { epoch, timestamp_ms: tagged_number(value)? }
        }
        (KEY_REGEX, value) => {
            let regex = key.string("the regular expression")?;
            Change::Regex(regex, value.as_mut().map(parse_regex).transpose()?)
        }
        (KEY_MEMBER, value) => {
            let data = value.as_mut().map(parse_member).transpose()?;
            Change::Member(key.string("the member id")?, data.map(Box::new))
        }
        (KEY_TARGET, value) => {
            let target = value.as_mut().map(parse_target).transpose()?;
            Change::Target(key.string("the member id")?, target.map(Arc::new))
        }
        (_, value) => {
            let current = value.as_mut().map(parse_current).transpose()?;
            Change::Current(key.string("the member id")?, current.map(Box::new))
        }
    };
    Ok(Some((group_id, Loaded::Change(change))))
}

/// The number in the first tagged field, or 0.
pub fn tagged_number(reader: &mut Reader<'_>) -> Result<i64, FormatError> {
    let mut number = 0;
    reader.tagged_fields(|tag, value| {
        if let (FIRST_TAG, Ok(bytes)) = (tag, value.try_into()) {
            number = i64::from_be_bytes(bytes);
        }
    })?;
    Ok(number)
}

pub fn strings(
    reader: &mut Reader<'_>,
    what: &'static str,
) -> Result<std::collections::BTreeSet<Arc<str>>, FormatError> {
    (0..reader.compact_count(what)?).map(|_| reader.compact_string(what)).collect()
}

fn parse_member(reader: &mut Reader<'_>) -> Result<MemberData, FormatError> {
    let instance_id = reader.compact_nullable_string("the instance id")?;
    let rack_id = reader.compact_nullable_string("the rack id")?;
    let client_id = reader.compact_string("the client id")?;
    let client_host = reader.compact_string("the client host")?;
    let topics = strings(reader, "a subscribed topic")?;
    let regex = reader.compact_nullable_string("the regular expression")?.unwrap_or_else(|| Arc::from(""));
    let rebalance_timeout_ms = reader.i32("the rebalance timeout")?;
    let assignor = reader.compact_nullable_string("the assignor")?;
    let mut own = None;
    reader.tagged_fields(|tag, value| {
        if tag == FIRST_TAG {
            own = Some(value);
        }
    })?;
    let classic = own.map(|own| parse_classic(&mut Reader(own))).transpose()?.flatten();
    let subscription = Arc::new(Subscription { topics, regex });
    Ok(MemberData {
        instance_id,
        rack_id,
        client_id,
        client_host,
        subscription,
        rebalance_timeout_ms,
        assignor,
        classic,
    })
}

fn parse_classic(reader: &mut Reader<'_>) -> Result<Option<ClassicMember>, FormatError> {
    // In a tagged field, Kafka writes 0 for null.
    if reader.i8("whether there is a classic member")? <= 0 {
        return Ok(None);
    }
    let session_timeout_ms = reader.i32("the session timeout")?;
    let mut protocols = Vec::new();
    for _ in 0..reader.compact_count("the number of protocols")? {
        let name = reader.compact_string("a protocol")?;
        let metadata = Bytes::copy_from_slice(reader.compact_bytes("a protocol's metadata")?);
        reader.tagged_fields(|_, _| ())?;
        protocols.push(Protocol { name, metadata });
    }
    Ok(Some(ClassicMember { session_timeout_ms, protocols }))
}

pub fn numbers(reader: &mut Reader<'_>, what: &'static str) -> Result<Vec<i32>, FormatError> {
    (0..reader.compact_count(what)?).map(|_| reader.i32(what)).collect()
}

pub fn parse_target(reader: &mut Reader<'_>) -> Result<Partitions, FormatError> {
    let mut target = Partitions::default();
    for _ in 0..reader.compact_count("the number of topics")? {
        let topic_id = reader.uuid("a topic id")?;
        numbers(reader, "a partition")?.into_iter().for_each(|partition| target.insert(topic_id, partition));
        reader.tagged_fields(|_, _| ())?;
    }
    Ok(target)
}

fn parse_current(reader: &mut Reader<'_>) -> Result<Current, FormatError> {
    let epoch = reader.i32("the member epoch")?;
    let previous_epoch = reader.i32("the previous member epoch")?;
    let state = match reader.i8("the member's state")? {
        0 => MemberState::Stable,
        1 => MemberState::UnrevokedPartitions,
        2 => MemberState::UnreleasedPartitions,
        _ => MemberState::Unknown,
    };
    let assigned = parse_held(reader, epoch)?;
    Ok(Current { epoch, previous_epoch, state, assigned, revoking: parse_held(reader, epoch)? })
}

/// Kafka before 4.3 wrote no epochs. Then the member's own epoch counts.
fn parse_held(reader: &mut Reader<'_>, member_epoch: i32) -> Result<Held, FormatError> {
    let mut held = Held::default();
    for _ in 0..reader.compact_count("the number of topics")? {
        let topic_id: Uuid = reader.uuid("a topic id")?;
        let partitions = numbers(reader, "a partition")?;
        let mut epochs = None;
        reader.tagged_fields(|tag, value| {
            if tag == FIRST_TAG {
                epochs = Some(value);
            }
        })?;
        let epochs = epochs.map(|epochs| numbers(&mut Reader(epochs), "an epoch")).transpose()?.unwrap_or_default();
        for (index, partition) in partitions.iter().enumerate() {
            let known = epochs.get(index).filter(|_| epochs.len() == partitions.len());
            held.insert(topic_id, *partition, known.copied().unwrap_or(member_epoch.max(0)));
        }
    }
    Ok(held)
}

fn parse_regex(reader: &mut Reader<'_>) -> Result<ResolvedRegex, FormatError> {
    let topics = strings(reader, "a topic")?;
    Ok(ResolvedRegex { topics, version: reader.i64("the version")?, timestamp_ms: reader.i64("the timestamp")? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn hex(text: &str) -> Vec<u8> {
        let digits = text.as_bytes().chunks(2);
        digits.map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
    }

    fn member(classic: bool) -> Change {
        let protocol = Protocol { name: "range".into(), metadata: Bytes::from_static(&[1, 2]) };
        let data = MemberData {
            instance_id: Some("i".into()),
            rack_id: None,
            client_id: "c".into(),
            client_host: "/h".into(),
            subscription: Arc::new(Subscription { topics: ["a".into(), "bc".into()].into(), regex: "".into() }),
            rebalance_timeout_ms: 5,
            assignor: Some("range".into()),
            classic: classic.then(|| ClassicMember { session_timeout_ms: 9, protocols: vec![protocol] }),
        };
        Change::Member("m".into(), Some(Box::new(data)))
    }

    /// Keys and values that Apache Kafka 4.4.0 has written.
    fn cases() -> Vec<(Change, &'static str, &'static str)> {
        let id = Uuid::from_u128(1);
        let current = Current {
            epoch: 4,
            previous_epoch: 3,
            state: MemberState::UnrevokedPartitions,
            assigned: [(id, 0, 2), (id, 3, 4)].into_iter().collect(),
            revoking: Held::default(),
        };
        let resolved = ResolvedRegex { topics: ["a".into()].into(), version: 5, timestamp_ms: 6 };
        let target: Partitions = [(id, 0), (id, 3)].into_iter().collect();
        vec![
            (
                Change::Group { epoch: 7, metadata_hash: 0x0102_0304_0506_0708 },
                "0003000167",
                "0000000000070100080102030405060708",
            ),
            (Change::Group { epoch: 7, metadata_hash: 0 }, "0003000167", "00000000000700"),
            (member(false), "000500016700016d", "00000269000263032f6803026103626301000000050672616e676500"),
            (
                member(true),
                "000500016700016d",
                "00000269000263032f6803026103626301000000050672616e67650100110100000009020672616e67650301020000",
            ),
            (Change::TargetMade { epoch: 3, timestamp_ms: 258 }, "0006000167", "0000000000030100080000000000000102"),
            (Change::TargetMade { epoch: 3, timestamp_ms: 0 }, "0006000167", "00000000000300"),
            (
                Change::Target("m".into(), Some(Arc::new(target))),
                "000700016700016d",
                "000002000000000000000000000000000000010300000000000000030000",
            ),
            (
                Change::Current("m".into(), Some(Box::new(current))),
                "000800016700016d",
                "000000000004000000030102000000000000000000000000000000010300000000000000030100090300000002000000040100",
            ),
            (
                Change::Regex("a.*".into(), Some(resolved)),
                "00100001670003612e2a",
                "00000202610000000000000005000000000000000600",
            ),
        ]
    }

    #[test]
    fn records_are_kafkas() {
        for (change, key, value) in cases() {
            let written = record("g", &change);
            assert_eq!(
                (&written.key[..], written.value.as_deref()),
                (&hex(key)[..], Some(&hex(value)[..])),
                "{change:?}"
            );
            assert_eq!(parse(&written.key, written.value.as_deref()), Ok(Some(("g".into(), Loaded::Change(change)))));
        }
        assert_eq!(parse(&hex("0003000167"), None), Ok(Some(("g".into(), Loaded::Removed))));
        assert_eq!(parse(&hex("0002000167"), None), Ok(None));
        let gone = Change::Member("m".into(), None);
        let tombstone = record("g", &gone);
        assert_eq!(parse(&tombstone.key, tombstone.value.as_deref()), Ok(Some(("g".into(), Loaded::Change(gone)))));
    }

    #[test]
    fn kafka_says_that_a_member_is_not_classic() {
        let kafkas = hex("00000269000263032f6803026103626301000000050672616e676501000100");
        let own = record("g", &member(false));
        assert_eq!(parse(&own.key, Some(&kafkas)), Ok(Some(("g".into(), Loaded::Change(member(false))))));
        assert_eq!(value_for_kafka(&own.key, &own.value.unwrap()).as_deref(), Some(&kafkas[..]));
    }

    #[test]
    fn partitions_without_epochs_have_the_members() {
        let without = hex("00000000000400000003000200000000000000000000000000000001020000000700010000");
        let Ok(Some((_, Loaded::Change(Change::Current(_, Some(current)))))) =
            parse(&hex("000800016700016d"), Some(&without))
        else {
            panic!("it does not parse")
        };
        assert_eq!(current.assigned.iter().collect::<Vec<_>>(), [(Uuid::from_u128(1), 7, 4)]);
    }

    proptest! {
        #[test]
        fn bytes_from_anywhere_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..120), kind in 3u8..17) {
            let key = [&[0, kind][..], &[0, 1, 103, 0, 1, 109]].concat();
            let _ = parse(&key, Some(&[&[0, 0][..], &bytes].concat()));
            let _ = parse(&bytes, Some(&bytes));
        }
    }
}
