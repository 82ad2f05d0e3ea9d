//! Kafka's rules for topic names, and the names of its internal topics.

use super::limits::TOPIC_NAME_MAX_CHARS;

/// State of consumer groups.
pub const GROUP_METADATA_TOPIC: &str = "__consumer_offsets";
/// State of transactions.
pub const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";
/// State of share groups.
pub const SHARE_GROUP_STATE_TOPIC: &str = "__share_group_state";
/// The schema registry's store. For Kafka's clients it is an ordinary topic, because other registries write to it.
pub const SCHEMAS_TOPIC: &str = "_schemas";

/// Whether clients may only read the topic (`Topic.isInternal`).
pub fn is_internal(topic: &str) -> bool {
    [GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC, SHARE_GROUP_STATE_TOPIC].contains(&topic)
}

/// Whether Kafka Streams could have given this name to a topic between two steps, also those of a foreign key join.
pub fn is_repartition_topic(topic: &str) -> bool {
    let ends = ["-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
    let joins = ["-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-", "-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-"];
    ends.iter().any(|end| topic.ends_with(end))
        || (topic.ends_with("-topic") && joins.iter().any(|join| topic.contains(join)))
}

/// Kafka's rules for topic names (`Topic.validate`).
///
/// # Errors
/// Kafka's message.
pub fn validate_topic_name(name: &str) -> Result<(), String> {
    let reason = if name.is_empty() {
        "the empty string is not allowed".to_owned()
    } else if name == "." || name == ".." {
        format!("'{name}' is not allowed")
    } else if name.encode_utf16().count() > TOPIC_NAME_MAX_CHARS {
        format!("the length of '{name}' is longer than the max allowed length {TOPIC_NAME_MAX_CHARS}")
    } else if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')) {
        format!("'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'")
    } else {
        return Ok(());
    };
    Err(format!("Topic name is invalid: {reason}"))
}
