//! The headers by which a dead letter names the place that it came from.

use crate::search::RawRecord;
use crate::types::topic_name::validate_topic_name;

/// How one framework marks its dead letters.
struct Convention {
    /// What stands before `topic` and `partition` in the names of these two headers.
    origin: &'static str,
    /// The beginnings of all its headers. Applications have similar ones, such as `x-original-url`.
    own: &'static [&'static str],
}

/// Spring's `@RetryableTopic` can add these at each retry topic. The first ones name the main topic.
const SPRING_RETRIES: &str = "kafka_original-";
/// With its old attempts, a record would get no retries.
const SPRING: &[&str] = &["kafka_dlt-", SPRING_RETRIES, "kafka_exception-", "kafka_key-exception-", "retry_topic-"];

const CONVENTIONS: [Convention; 7] = [
    // Share groups, Kafka Connect and Kafka Streams.
    Convention { origin: "__dlq.errors.", own: &["__dlq.errors."] },
    Convention { origin: "__connect.errors.", own: &["__connect.errors."] },
    Convention { origin: "__streams.errors.", own: &["__streams.errors."] },
    Convention { origin: "kafka_dlt-original-", own: SPRING },
    Convention { origin: SPRING_RETRIES, own: SPRING },
    // Spring Cloud Stream.
    Convention {
        origin: "x-original-",
        own: &[
            "x-original-topic",
            "x-original-partition",
            "x-original-offset",
            "x-original-timestamp",
            "x-exception-fqcn",
            "x-exception-message",
            "x-exception-stacktrace",
        ],
    },
    // SmallRye.
    Convention {
        origin: "dead-letter-",
        own: &[
            "dead-letter-topic",
            "dead-letter-partition",
            "dead-letter-offset",
            "dead-letter-reason",
            "dead-letter-cause",
            "dead-letter-exception-class-name",
        ],
    },
];

impl Convention {
    fn names(&self, header: &[u8], what: &str) -> bool {
        header.strip_prefix(self.origin.as_bytes()) == Some(what.as_bytes())
    }

    /// If a record has failed several times, the last time counts.
    fn of<'a>(names: impl Iterator<Item = &'a [u8]>) -> Option<&'static Self> {
        names.filter_map(|name| CONVENTIONS.iter().find(|one| one.names(name, "topic"))).last()
    }
}

/// Removes the headers of the framework that has made the record a dead letter, and no others.
pub fn forget_failure(record: &mut RawRecord) {
    let Some(convention) = Convention::of(record.headers().map(|(name, _)| name)) else { return };
    record.headers.retain(|(name, _)| !convention.own.iter().any(|start| name.0.starts_with(start.as_bytes())));
}

/// The topic and the partition.
pub fn origin<'a>(headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Option<(String, Option<i32>)> {
    let headers: Vec<_> =
        headers.filter(|(name, _)| name.ends_with(b"topic") || name.ends_with(b"partition")).collect();
    let convention = Convention::of(headers.iter().map(|(name, _)| *name))?;
    let value = |what| {
        let mut all = headers.iter().filter(|(name, _)| convention.names(name, what));
        let header = if convention.origin == SPRING_RETRIES { all.next() } else { all.next_back() };
        header?.1
    };

    let topic = str::from_utf8(value("topic")?).ok().filter(|topic| validate_topic_name(topic).is_ok())?;
    // Spring writes four bytes, the others write digits.
    let partition = value("partition");
    let digits = partition.and_then(|bytes| str::from_utf8(bytes).ok()?.parse().ok());
    Some((topic.to_owned(), digits.or_else(|| Some(i32::from_be_bytes(partition?.try_into().ok()?)))))
}
