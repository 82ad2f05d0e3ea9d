//! The topic keys by which the broker checks records against the schema registry.
//!
//! Apache Kafka does not have them. So they are `internal`: DescribeConfigs lists them only where they are set.

use std::collections::BTreeMap;

use super::key::{FromValue, Value};

/// The classes of Confluent's serializers, in the order of [`SubjectStrategy`].
pub(super) const STRATEGIES: &[&str] = &[
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
];

const LEVEL: &str = "ottla.schema.validation.level";

/// Whether a topic key is one of these.
pub fn is_key(name: &str) -> bool {
    name == LEVEL || name.starts_with("confluent.")
}

/// What a subject is named after.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` and `TOPIC-value`
    Topic,
    /// The full name of the record's type.
    Record,
    /// `TOPIC-RECORD`
    TopicAndRecord,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaValidation {
    /// `None` if keys are not checked.
    pub key: Option<SubjectStrategy>,
    pub value: Option<SubjectStrategy>,
    /// Whether the bytes must fit the schema, too.
    pub checks_data: bool,
}

impl SchemaValidation {
    pub(super) fn of(values: &BTreeMap<&'static str, Value>) -> Option<Self> {
        let text = |name: &str| values.get(name).and_then(String::from_value).unwrap_or_default();
        let part = |switch: &str, strategy: &str| {
            (values.get(switch) == Some(&Value::Boolean(true))).then(|| {
                match STRATEGIES.iter().position(|class| *class == text(strategy)) {
                    Some(1) => SubjectStrategy::Record,
                    Some(2) => SubjectStrategy::TopicAndRecord,
                    _ => SubjectStrategy::Topic,
                }
            })
        };
        let key = part("confluent.key.schema.validation", "confluent.key.subject.name.strategy");
        let value = part("confluent.value.schema.validation", "confluent.value.subject.name.strategy");
        key.or(value).map(|_| Self { key, value, checks_data: text(LEVEL) == "data" })
    }
}
