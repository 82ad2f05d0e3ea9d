//! The subscriptions and assignments that consumers send each other in JoinGroup and SyncGroup (Kafka's
//! `ConsumerProtocol`). The coordinator reads them to know a group's topics, and writes them for classic members of a
//! migrated group.
//!
//! Later versions begin with the fields of older ones, so fields that this build does not know are skipped.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::coordinator::records::{FormatError, Reader, Writer};

const LATEST_VERSION: i16 = 3;

/// Partitions by topic name.
pub type NamedPartitions = BTreeMap<Arc<str>, Vec<i32>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    pub topics: Vec<Arc<str>>,
    pub owned: NamedPartitions,
    pub rack_id: Option<Arc<str>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    pub partitions: NamedPartitions,
    /// Whether there is user data, which only the members' own assignor understands.
    pub has_user_data: bool,
}

/// The version of a member's subscription.
///
/// # Errors
/// If there is none.
pub fn version(metadata: &[u8]) -> Result<i16, FormatError> {
    let version = Reader(metadata).i16("the version")?;
    if version < 0 {
        return Err(FormatError::Version { what: "a member's metadata", version, latest: LATEST_VERSION });
    }
    Ok(version.min(LATEST_VERSION))
}

/// The topics that a member subscribes to.
///
/// # Errors
/// If the fields of version 0 are invalid.
pub fn subscribed_topics(metadata: &[u8]) -> Result<Vec<Arc<str>>, FormatError> {
    oldest_fields(&mut Reader(metadata))
}

fn oldest_fields(reader: &mut Reader<'_>) -> Result<Vec<Arc<str>>, FormatError> {
    reader.i16("the subscription's version")?;
    let mut topics = Vec::new();
    for _ in 0..reader.i32("the number of topics")? {
        topics.push(reader.string("a topic")?);
    }
    user_data(reader)?;
    Ok(topics)
}

fn user_data<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], FormatError> {
    let length = reader.i32("the user data's length")?;
    reader.take(usize::try_from(length).unwrap_or(0), "the user data")
}

fn partitions(reader: &mut Reader<'_>) -> Result<NamedPartitions, FormatError> {
    let mut all = NamedPartitions::new();
    for _ in 0..reader.i32("the number of topics")? {
        let of_topic = all.entry(reader.string("a topic")?).or_default();
        for _ in 0..reader.i32("the number of partitions")? {
            of_topic.push(reader.i32("a partition")?);
        }
    }
    Ok(all)
}

/// # Errors
/// If it is invalid.
pub fn parse_subscription(metadata: &[u8]) -> Result<Subscription, FormatError> {
    let version = version(metadata)?;
    let mut reader = Reader(metadata);
    let topics = oldest_fields(&mut reader)?;
    let owned = if version >= 1 { partitions(&mut reader)? } else { NamedPartitions::new() };
    if version >= 2 {
        reader.i32("the generation")?;
    }
    let rack_id = if version >= 3 { reader.nullable_string("the rack")? } else { None };
    Ok(Subscription { topics, owned, rack_id: rack_id.filter(|rack| !rack.is_empty()) })
}

/// # Errors
/// If it is invalid. No bytes mean no partitions.
pub fn parse_assignment(assignment: &[u8]) -> Result<Assignment, FormatError> {
    if assignment.is_empty() {
        return Ok(Assignment::default());
    }
    let mut reader = Reader(assignment);
    reader.i16("the assignment's version")?;
    let partitions = partitions(&mut reader)?;
    Ok(Assignment { partitions, has_user_data: !user_data(&mut reader)?.is_empty() })
}

/// Writes an assignment for a member whose subscription has this version.
pub fn write_assignment(version: i16, partitions: &NamedPartitions) -> Bytes {
    let mut writer = Writer::new(version).i32(partitions.len() as i32);
    for (topic, partitions) in partitions {
        writer = writer.string(topic).i32(partitions.len() as i32);
        for partition in partitions {
            writer = writer.i32(*partition);
        }
    }
    writer.i32(-1).done()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subscription(version: i16) -> Bytes {
        let mut writer = Writer::new(version).i32(2).string("a").string("b").bytes(b"x");
        if version >= 1 {
            writer = writer.i32(1).string("a").i32(2).i32(0).i32(7);
        }
        if version >= 2 {
            writer = writer.i32(5);
        }
        if version >= 3 {
            writer = writer.string("rack");
        }
        writer.done()
    }

    #[test]
    fn subscriptions_of_all_versions_are_read() {
        for given in 0..=4 {
            let read = parse_subscription(&subscription(given)).unwrap();
            assert_eq!(read.topics, ["a".into(), "b".into()]);
            assert_eq!(read.owned.get("a").map(Vec::as_slice), (given >= 1).then_some(&[0, 7][..]), "{given}");
            assert_eq!(read.rack_id.as_deref(), (given >= 3).then_some("rack"));
            assert_eq!(version(&subscription(given)), Ok(given.min(3)));
        }
        let whole = subscription(3);
        for cut in 0..whole.len() {
            assert!(parse_subscription(&whole[..cut]).is_err(), "{cut}");
        }
        assert!(version(&[0xff, 0xff]).is_err());
    }

    #[test]
    fn assignments_are_read_and_written() {
        let partitions = NamedPartitions::from([("a".into(), vec![0, 7]), ("b".into(), vec![1])]);
        let written = write_assignment(1, &partitions);
        assert_eq!(parse_assignment(&written), Ok(Assignment { partitions, has_user_data: false }));
        assert_eq!(parse_assignment(&[]), Ok(Assignment::default()));
        for cut in 1..written.len() {
            assert!(parse_assignment(&written[..cut]).is_err(), "{cut}");
        }
        // A count that is too large fails at the end of the data.
        assert!(parse_assignment(&Writer::new(0).i32(i32::MAX).done()).is_err());
        let with_data = Writer::new(0).i32(0).bytes(b"x").done();
        assert!(parse_assignment(&with_data).unwrap().has_user_data);
    }
}
