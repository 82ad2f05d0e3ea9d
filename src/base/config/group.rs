//! Group keys (KIP-848, KIP-932, KIP-1071) and the checks of a group's configuration.
//!
//! A group's own value overrides the broker's.

use super::ConfigError;
use super::broker::BrokerConfig;
use super::key::row::*;
use super::key::split_list;
use super::key::{ConfigKey, Value, keys};
use std::collections::{BTreeMap, HashSet};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const OFFSET_RESET: &str = "share.auto.offset.reset";
const RACK_TAGS: &str = "streams.rack.aware.assignment.tags";

/// Sorted by name.
static TABLE: &[ConfigKey] = keys! {
    "consumer.assignment.interval.ms", Int, Is("1000"), AtLeast(0.0), Medium, ClusterWide, Works:
        "The minimum time between two assignments of a consumer group.";
    "consumer.assignor.offload.enable", Boolean, Is("true"), Any, Medium, ClusterWide, Moot internal:
        "Whether assignments of the group are computed on a thread of their own.";
    "consumer.heartbeat.interval.ms", Int, Is("5000"), AtLeast(1.0), Medium, ClusterWide, Works:
        "How often a member of a consumer group sends a heartbeat.";
    "consumer.session.timeout.ms", Int, Is("45000"), AtLeast(1.0), Medium, ClusterWide, Works:
        "A member of a consumer group that is silent for this long is removed.";
    "errors.deadletterqueue.copy.record.enable", Boolean, Is("false"), Any, Medium, ClusterWide, Works:
        "Whether the topic for undeliverable records gets a copy of the whole record, or only a description of it.";
    "errors.deadletterqueue.topic.name", String, Is(""), Any, Medium, ClusterWide, Works:
        "The topic for undeliverable records of a share group. Empty: none.";
    "share.assignment.interval.ms", Int, Is("1000"), AtLeast(0.0), Medium, ClusterWide, Works:
        "The minimum time between two assignments of a share group.";
    "share.assignor.offload.enable", Boolean, Is("true"), Any, Medium, ClusterWide, Missing internal:
        "Whether assignments of the group are computed on a thread of their own.";
    "share.auto.offset.reset", String, Is("latest"), Valid::ShareOffsetReset, Medium, ClusterWide, Works:
        "Where a new share group begins to read.";
    "share.delivery.count.limit", Int, Is("5"), AtLeast(2.0), Medium, ClusterWide, Works:
        "How often a record is delivered to a share group before it counts as undeliverable.";
    "share.heartbeat.interval.ms", Int, Is("5000"), AtLeast(1.0), Medium, ClusterWide, Works:
        "How often a member of a share group sends a heartbeat.";
    "share.isolation.level", String, Is("read_uncommitted"), OneOf(&["read_committed", "read_uncommitted"]), Medium, ClusterWide, Works:
        "Whether a share group sees records of open and aborted transactions.";
    "share.partition.max.record.locks", Int, Is("2000"), AtLeast(100.0), Medium, ClusterWide, Works:
        "How many records of a partition a share group may hold at once.";
    "share.record.lock.duration.ms", Int, Is("30000"), AtLeast(1000.0), Medium, ClusterWide, Works:
        "How long a member of a share group holds a record.";
    "share.renew.acknowledge.enable", Boolean, Is("true"), Any, Medium, ClusterWide, Works:
        "Whether members of a share group may hold a record for longer.";
    "share.session.timeout.ms", Int, Is("45000"), AtLeast(1.0), Medium, ClusterWide, Works:
        "A member of a share group that is silent for this long is removed.";
    "streams.acceptable.recovery.lag", Long, Is("10000"), AtLeast(0.0), Medium, ClusterWide, Works internal:
        "A client of a streams group can get a task only if its copy of the task's state is at most this many records behind.";
    "streams.assignment.interval.ms", Int, Is("1000"), AtLeast(0.0), Medium, ClusterWide, Works:
        "The minimum time between two assignments of a streams group.";
    "streams.assignor.name", String, Null, Any, Medium, ClusterWide, Works:
        "The group's assignor, of those in group.streams.assignors.";
    "streams.assignor.offload.enable", Boolean, Is("true"), Any, Medium, ClusterWide, Moot internal:
        "Whether assignments of the group are computed on a thread of their own.";
    "streams.heartbeat.interval.ms", Int, Is("5000"), AtLeast(1.0), Medium, ClusterWide, Works:
        "How often a member of a streams group sends a heartbeat.";
    "streams.initial.rebalance.delay.ms", Int, Is("3000"), AtLeast(0.0), Medium, ClusterWide, Works:
        "How long an empty streams group waits for more members.";
    "streams.num.standby.replicas", Int, Is("0"), AtLeast(0.0), Medium, ClusterWide, Works:
        "Standby copies of each task of a streams group.";
    "streams.num.warmup.replicas", Int, Is("2"), AtLeast(0.0), Medium, ClusterWide, Moot internal:
        "Copies of tasks that a streams group warms up.";
    "streams.rack.aware.assignment.tags", List, Is(""), LIST, Low, ClusterWide, Works:
        "Tags of clients over which standby copies of a task are spread.";
    "streams.session.timeout.ms", Int, Is("45000"), AtLeast(1.0), Medium, ClusterWide, Works:
        "A member of a streams group that is silent for this long is removed.";
    "streams.task.offset.interval.ms", Int, Is("60000"), AtLeast(1.0), Medium, ClusterWide, Works internal:
        "How often members of a streams group report the progress of their tasks.";
};

pub fn group_keys() -> &'static [ConfigKey] {
    TABLE
}

pub fn group_key(name: &str) -> Option<&'static ConfigKey> {
    TABLE.binary_search_by_key(&name, |key| key.name).ok().and_then(|index| TABLE.get(index))
}

/// The broker key that gives a group key its default, if there is one.
pub fn broker_synonym(group_key: &str) -> Option<&'static ConfigKey> {
    super::broker::broker_key(&format!("group.{group_key}"))
}

/// The values in force for a group with these overrides.
///
/// # Errors
/// [`ConfigError`] if an override has an unknown key or an invalid value.
pub fn resolve<K: AsRef<str>, V: AsRef<str>>(
    broker: &BrokerConfig,
    overrides: &BTreeMap<K, V>,
) -> Result<BTreeMap<&'static str, Value>, ConfigError> {
    let mut values = BTreeMap::new();
    for key in TABLE {
        let inherited = match key.name {
            // The first assignor is the default.
            "streams.assignor.name" => first(broker.value("group.streams.assignors")),
            name => broker_synonym(name).and_then(|synonym| broker.value(synonym.name)).cloned(),
        };
        values.insert(key.name, inherited.map_or_else(|| key.default_value(), Ok)?);
    }
    for (name, text) in overrides {
        let name = name.as_ref();
        let key = group_key(name).ok_or_else(|| ConfigError::Relation(format!("Unknown group config name: {name}")))?;
        values.insert(key.name, key.parse(text.as_ref())?);
    }
    Ok(values)
}

fn first(list: Option<&Value>) -> Option<Value> {
    match list {
        Some(Value::List(values)) => values.first().cloned().map(Value::Text),
        _ => None,
    }
}

/// Keys with limits in the broker's configuration: `group.KIND.min.REST`, `group.KIND.max.REST`, or both.
const BOUNDED: &[&str] = &[
    "consumer.heartbeat.interval.ms",
    "consumer.session.timeout.ms",
    "consumer.assignment.interval.ms",
    "share.heartbeat.interval.ms",
    "share.session.timeout.ms",
    "share.record.lock.duration.ms",
    "share.delivery.count.limit",
    "share.partition.max.record.locks",
    "share.assignment.interval.ms",
    "streams.heartbeat.interval.ms",
    "streams.session.timeout.ms",
    "streams.num.standby.replicas",
    "streams.assignment.interval.ms",
    "streams.task.offset.interval.ms",
    "streams.num.warmup.replicas",
];

/// Checks a group's own configuration (`GroupConfig.validate`).
///
/// # Errors
/// [`ConfigError`] with a message for the client. The code is INVALID_CONFIG.
pub fn validate<K: AsRef<str>, V: AsRef<str>>(
    broker: &BrokerConfig,
    overrides: &BTreeMap<K, V>,
) -> Result<(), ConfigError> {
    let values = resolve(broker, overrides)?;
    let of_broker = |name: &str| broker.value(name).and_then(number);
    let is_given = |name: &str| overrides.keys().any(|given| given.as_ref() == name);
    for name in BOUNDED.iter().filter(|name| is_given(name)) {
        let (kind, what) = name.split_once('.').unwrap_or((name, ""));
        // The names of the limits have no "num.".
        let what = what.trim_start_matches("num.");
        let least = of_broker(&format!("group.{kind}.min.{what}"));
        let most = of_broker(&format!("group.{kind}.max.{what}"));
        let Some(value) = values.get(name).and_then(number) else { continue };
        if least.is_none_or(|least| value >= least) && most.is_none_or(|most| value <= most) {
            continue;
        }
        return Err(ConfigError::Relation(match (least, most) {
            (Some(least), Some(most)) => format!("{name} must be in the range {least} to {most} inclusive."),
            (Some(least), None) => format!("{name} must be greater than or equal to {least}"),
            (None, most) => format!("{name} must be less than or equal to {}", most.unwrap_or(i32::MAX)),
        }));
    }
    check_assignor(broker, &values)?;
    check_texts(overrides)?;
    for kind in ["consumer", "share", "streams"] {
        let (session, heartbeat) = (format!("{kind}.session.timeout.ms"), format!("{kind}.heartbeat.interval.ms"));
        let of_group = |name: &str| values.get(name).and_then(number);
        if (is_given(&session) || is_given(&heartbeat)) && of_group(&session) <= of_group(&heartbeat) {
            return Err(ConfigError::Relation(format!("{session} must be greater than {heartbeat}")));
        }
    }
    Ok(())
}

fn check_assignor(broker: &BrokerConfig, values: &BTreeMap<&'static str, Value>) -> Result<(), ConfigError> {
    if let Some(Value::Text(name)) = values.get("streams.assignor.name")
        && let Some(Value::List(known)) = broker.value("group.streams.assignors")
        && !known.contains(name)
    {
        let known = known.join(", ");
        return Err(ConfigError::Relation(format!(
            "streams.assignor.name '{name}' is not a registered task assignor. Registered assignors are: [{known}]."
        )));
    }
    Ok(())
}

/// `text`: as it was given, because a parsed list has no duplicates any more.
pub(super) fn check_rack_tags(name: &str, text: &str) -> Result<(), ConfigError> {
    let mut seen = HashSet::new();
    if split_list(text).into_iter().all(|tag| seen.insert(tag)) {
        return Ok(());
    }
    Err(ConfigError::Relation(format!("{name} must not contain duplicate tag keys.")))
}

/// Checks that only new values must pass. Older versions of Ottla have stored some that Kafka refuses, and groups with
/// these still work.
fn check_texts<K: AsRef<str>, V: AsRef<str>>(overrides: &BTreeMap<K, V>) -> Result<(), ConfigError> {
    for (name, text) in overrides {
        let text = text.as_ref().trim();
        match name.as_ref() {
            OFFSET_RESET if !["latest", "earliest"].contains(&text) && !text.starts_with("by_duration:") => {
                let reason = format!(
                    "Invalid value `{text}` for configuration {OFFSET_RESET}. The value must be either 'earliest', 'latest' or of the format 'by_duration:<PnDTnHnMn.nS>'."
                );
                return Err(ConfigError::Invalid { name: OFFSET_RESET.into(), value: text.into(), reason });
            }
            // Kafka checks the rest of the name only when it needs the topic.
            DEAD_LETTER_TOPIC if text.starts_with("__") => {
                let message = format!("{DEAD_LETTER_TOPIC}: DLQ topic name must not start with '__'");
                return Err(ConfigError::Relation(message));
            }
            RACK_TAGS => check_rack_tags(RACK_TAGS, text)?,
            _ => {}
        }
    }
    Ok(())
}

fn number(value: &Value) -> Option<i32> {
    match value {
        Value::Int(number) => Some(*number),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fixtures::{broker, map};

    #[test]
    fn groups_take_the_brokers_values_and_keep_its_bounds() {
        let broker = broker(&[("group.share.session.timeout.ms", "50000")]).unwrap();
        let values = resolve(&broker, &map(&[("consumer.session.timeout.ms", "46000")])).unwrap();
        assert_eq!(values.get("consumer.session.timeout.ms"), Some(&Value::Int(46000)));
        assert_eq!(values.get("share.session.timeout.ms"), Some(&Value::Int(50000)));
        let check = |pairs: &[(&str, &str)]| validate(&broker, &map(pairs)).map_err(|error| error.to_string());
        assert_eq!(check(&[]), Ok(()));
        assert_eq!(check(&[("consumer.session.timeout.ms", "46000")]), Ok(()));
        assert_eq!(check(&[("x", "1")]), Err("Unknown group config name: x".into()));
        let range = "consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive.";
        assert_eq!(check(&[("consumer.session.timeout.ms", "1")]), Err(range.into()));
        let most = "streams.num.standby.replicas must be less than or equal to 2";
        assert_eq!(check(&[("streams.num.standby.replicas", "3")]), Err(most.into()));
        assert!(check(&[("streams.num.warmup.replicas", "21")]).is_err());
        let least = "streams.task.offset.interval.ms must be greater than or equal to 15000";
        assert_eq!(check(&[("streams.task.offset.interval.ms", "1")]), Err(least.into()));
        assert!(check(&[("streams.assignor.name", "sticky")]).is_ok());
        let assignor =
            "streams.assignor.name 'x' is not a registered task assignor. Registered assignors are: [sticky].";
        assert_eq!(check(&[("streams.assignor.name", "x")]), Err(assignor.into()));
        for (topic, is_good) in [("", true), ("dlq.x", true), ("a b", true), ("__x", false)] {
            assert_eq!(check(&[(DEAD_LETTER_TOPIC, topic)]).is_ok(), is_good, "{topic}");
        }
        for (reset, is_good) in [
            ("latest", true),
            ("earliest", true),
            ("by_duration:PT1H", true),
            ("newest", false),
            ("LATEST", false),
            ("Earliest", false),
            ("BY_DURATION:PT1H", false),
            ("by_duration", false),
            ("by_duration:x", false),
        ] {
            assert_eq!(check(&[(OFFSET_RESET, reset)]).is_ok(), is_good, "{reset}");
        }
        assert!(resolve(&broker, &map(&[(OFFSET_RESET, "LATEST"), (RACK_TAGS, "a,a")])).is_ok(), "stored before");
        assert_eq!(check(&[(RACK_TAGS, "zone,rack")]), Ok(()));
        let twice = "streams.rack.aware.assignment.tags must not contain duplicate tag keys.";
        assert_eq!(check(&[(RACK_TAGS, "zone, rack,zone")]), Err(twice.into()));
        assert!(check(&[("share.assignment.interval.ms", "20000")]).is_err());
    }

    #[test]
    fn every_broker_synonym_exists() {
        let without: Vec<_> =
            TABLE.iter().filter(|key| broker_synonym(key.name).is_none()).map(|key| key.name).collect();
        let own = [
            "errors.deadletterqueue.copy.record.enable",
            "errors.deadletterqueue.topic.name",
            "share.auto.offset.reset",
            "share.isolation.level",
            "share.renew.acknowledge.enable",
            "streams.assignor.name",
        ];
        assert_eq!(without, own);
    }
}
