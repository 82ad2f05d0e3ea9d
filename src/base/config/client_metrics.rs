//! Client metrics subscriptions (KIP-714): their keys, and which clients they are for.

use regex::{Regex, RegexBuilder};
use std::collections::BTreeMap;

use super::ConfigError;
use super::key::row::*;
use super::key::{ConfigKey, FromValue, Value, keys, split_list};

pub const DEFAULT_INTERVAL_MS: i32 = 300_000;
/// Means all metrics.
pub const ALL_METRICS: &str = "*";

static TABLE: &[ConfigKey] = keys! {
    "interval.ms", Int, Is("300000"), Any, Medium, ClusterWide, Works:
        "How often clients that match push their metrics.";
    "match", List, Is(""), LIST, Medium, ClusterWide, Works:
        "Which clients match, as name=pattern pairs.";
    "metrics", List, Is(""), LIST, Medium, ClusterWide, Works:
        "Prefixes of the names of the metrics that are wanted; * for all.";
};

/// The properties of a client that a `match` pattern can test.
#[derive(Clone, Debug, Default)]
pub struct ClientProperties {
    /// In Kafka's form, 22 characters.
    pub client_instance_id: String,
    pub client_id: String,
    pub client_software_name: String,
    pub client_software_version: String,
    pub client_source_address: String,
    pub client_source_port: String,
}

impl ClientProperties {
    /// `None` for a name that does not exist.
    fn get(&self, name: &str) -> Option<&str> {
        match name {
            "client_instance_id" => Some(&self.client_instance_id),
            "client_id" => Some(&self.client_id),
            "client_software_name" => Some(&self.client_software_name),
            "client_software_version" => Some(&self.client_software_version),
            "client_source_address" => Some(&self.client_source_address),
            "client_source_port" => Some(&self.client_source_port),
            _ => None,
        }
    }
}

/// What matching clients push, and how often.
#[derive(Clone, Debug)]
pub struct Subscription {
    pub interval_ms: i32,
    /// Prefixes of names, or [`ALL_METRICS`].
    pub metrics: Vec<String>,
    /// Property and pattern. If a property is there twice, the last one counts, as in Kafka.
    patterns: BTreeMap<String, Regex>,
}

/// The memory for a compiled pattern.
const PATTERN_MAX_BYTES: usize = 256 * 1024;

impl Subscription {
    /// Checks a subscription's whole configuration, as Kafka's `ClientMetricsConfigs.validate` does.
    pub fn new<K: AsRef<str>, V: AsRef<str>>(configs: &BTreeMap<K, V>) -> Result<Self, SubscriptionError> {
        if let Some(name) = configs.keys().find(|name| client_metrics_key(name.as_ref()).is_none()) {
            let message = format!("Unknown client metrics configuration: {}", name.as_ref());
            return Err(SubscriptionError::Request(message));
        }
        let mut found = Self { interval_ms: DEFAULT_INTERVAL_MS, metrics: Vec::new(), patterns: BTreeMap::new() };
        for (name, text) in configs {
            let Some(key) = client_metrics_key(name.as_ref()) else { continue };
            let value = key.parse(text.as_ref()).map_err(SubscriptionError::Config)?;
            match (key.name, value) {
                ("interval.ms", Value::Int(interval)) if !(100..=3_600_000).contains(&interval) => {
                    return Err(SubscriptionError::Request(format!(
                        "Invalid value {interval} for interval.ms, interval must be between 100 and 3600000 (1 hour)"
                    )));
                }
                ("interval.ms", Value::Int(interval)) => found.interval_ms = interval,
                ("metrics", value) => found.metrics = Vec::from_value(&value).unwrap_or_default(),
                _ => {
                    found.patterns =
                        split_list(text.as_ref()).iter().map(|text| pattern(text)).collect::<Result<_, _>>()?
                }
            }
        }
        Ok(found)
    }

    pub fn matches(&self, client: &ClientProperties) -> bool {
        self.patterns.iter().all(|(name, pattern)| client.get(name).is_some_and(|value| pattern.is_match(value)))
    }
}

/// Parses `name=pattern`. The pattern must match the whole value. Java's lookaround and backreferences are refused:
/// Kafka 4.5 deprecates them.
fn pattern(text: &str) -> Result<(String, Regex), SubscriptionError> {
    let illegal =
        || SubscriptionError::Config(ConfigError::Relation(format!("Illegal client matching pattern: {text}")));
    let parts: Vec<&str> = text.split('=').collect();
    let &[name, wanted] = parts.as_slice() else { return Err(illegal()) };
    if ClientProperties::default().get(name.trim()).is_none() || wanted.is_empty() {
        return Err(illegal());
    }
    let compile = |text: &str| RegexBuilder::new(text).size_limit(PATTERN_MAX_BYTES).build().map_err(|_| illegal());
    // Alone first, so that no bracket of it can close the one around it.
    compile(wanted.trim())?;
    Ok((name.trim().to_owned(), compile(&format!(r"\A(?:{})\z", wanted.trim()))?))
}

pub fn client_metrics_keys() -> &'static [ConfigKey] {
    TABLE
}

pub fn client_metrics_key(name: &str) -> Option<&'static ConfigKey> {
    TABLE.iter().find(|key| key.name == name)
}

/// Why a subscription is refused. Kafka answers `Request` with INVALID_REQUEST, and `Config` with INVALID_CONFIG.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SubscriptionError {
    Request(String),
    Config(ConfigError),
}

/// Checks the name and the whole configuration of a subscription.
pub fn validate<K: AsRef<str>, V: AsRef<str>>(
    subscription: &str,
    configs: &BTreeMap<K, V>,
) -> Result<(), SubscriptionError> {
    if subscription.is_empty() {
        return Err(SubscriptionError::Request("Subscription name can't be empty".into()));
    }
    Subscription::new(configs).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fixtures::map;

    #[test]
    fn subscriptions_are_checked() {
        let good = map(&[("interval.ms", "1000"), ("match", "client_id=a.*,client_software_name=x"), ("metrics", "*")]);
        assert_eq!(validate("s", &good), Ok(()));
        assert!(matches!(validate("", &good), Err(SubscriptionError::Request(_))));
        assert!(matches!(validate("s", &map(&[("interval.ms", "99")])), Err(SubscriptionError::Request(_))));
        assert!(matches!(validate("s", &map(&[("interval.ms", "x")])), Err(SubscriptionError::Config(_))));
        assert!(matches!(validate("s", &map(&[("match", "who=a")])), Err(SubscriptionError::Config(_))));
        assert!(matches!(validate("s", &map(&[("other", "a")])), Err(SubscriptionError::Request(_))));
    }

    #[test]
    fn a_client_must_match_all_patterns_as_a_whole() {
        let client = ClientProperties {
            client_id: "reports-7".into(),
            client_software_name: "apache-kafka-java".into(),
            client_source_port: "5000".into(),
            ..ClientProperties::default()
        };
        for (patterns, matches) in [
            ("", true),
            ("client_id=reports-.*", true),
            ("client_id=reports", false),
            ("client_id = a|reports-7", true),
            ("client_id=reports-7,client_software_name=librdkafka", false),
            ("client_id=reports-7,client_source_port=50.*", true),
            ("client_id=x,client_id=reports-7", true),
        ] {
            let subscription = Subscription::new(&map(&[("match", patterns)])).unwrap();
            assert_eq!(subscription.matches(&client), matches, "{patterns}");
        }
        for wrong in ["client_id=(", "client_id=a)(b", "client_id=(?!a)", "client_id=.{9999}{9999}"] {
            assert!(matches!(validate("s", &map(&[("match", wrong)])), Err(SubscriptionError::Config(_))), "{wrong}");
        }
    }
}
