//! The headers by which a dead letter names the place that it came from.

use crate::types::topic_name::validate_topic_name;

/// The beginning of all headers about the failure, and the rest of the names of those with topic and partition.
const CONVENTIONS: [(&str, &str, &str); 6] = [
    // Share groups, Kafka Connect and Kafka Streams.
    ("__dlq.errors.", "topic", "partition"),
    ("__connect.errors.", "topic", "partition"),
    ("__streams.errors.", "topic", "partition"),
    // Spring Kafka, Spring Cloud Stream and SmallRye.
    ("kafka_dlt-", "original-topic", "original-partition"),
    ("x-original-", "topic", "partition"),
    ("dead-letter-", "topic", "partition"),
];

pub fn is_about_failure(header: &[u8]) -> bool {
    CONVENTIONS.iter().any(|(start, ..)| header.starts_with(start.as_bytes()))
}

/// The topic and the partition. If a record has failed several times, the last time counts.
pub fn origin<'a>(headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Option<(String, Option<i32>)> {
    let (mut topic, mut partition) = (None, None);
    for (name, value) in headers {
        for (start, of_topic, of_partition) in CONVENTIONS {
            match name.strip_prefix(start.as_bytes()) {
                Some(rest) if rest == of_topic.as_bytes() => topic = value,
                Some(rest) if rest == of_partition.as_bytes() => partition = value,
                _ => {}
            }
        }
    }
    let topic = str::from_utf8(topic?).ok().filter(|topic| validate_topic_name(topic).is_ok())?;
    // Spring writes four bytes, the others write digits.
    let digits = partition.and_then(|bytes| str::from_utf8(bytes).ok()?.parse().ok());
    Some((topic.to_owned(), digits.or_else(|| Some(i32::from_be_bytes(partition?.try_into().ok()?)))))
}
