//! `ottla.outdated.replica.policy`: what happens if the last intact copy of some records is on a replica that has missed tombstones.

use super::TopicConfig;
use super::key::Value;

/// The name is the same for brokers and topics.
pub const POLICY: &str = "ottla.outdated.replica.policy";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutdatedReplicaPolicy {
    Wait,
    Copy,
    Ignore,
}

impl OutdatedReplicaPolicy {
    pub fn of(topic: &TopicConfig) -> Self {
        match topic.value(POLICY) {
            Some(Value::Text(text)) if text == "copy" => Self::Copy,
            Some(Value::Text(text)) if text == "ignore" => Self::Ignore,
            _ => Self::Wait,
        }
    }
}
