//! Configuration keys: parsing, checks, DescribeConfigs, dynamic changes and documentation.
//!
//! Each key is one row in a table (`broker`, `topic`, `group`, `client_metrics`); everything else is derived from the
//! rows. Names, types, defaults and limits are those of Apache Kafka 4.4. Nothing here is global, and nothing changes
//! after it was parsed.
//!
//! ```text
//! server.properties ─┐
//! environment ───────┼─> Settings ─> BrokerConfig ─> TopicConfig
//! --override ────────┘                   ^                ^
//!                       dynamic configuration     a topic's overrides
//! ```

pub mod backup_manifest;
pub mod bootstrap;
pub mod broker;
pub mod client_metrics;
pub mod cluster_note;
pub mod container;
pub mod describe;
pub mod directory_history;
pub mod directory_notes;
pub mod disk_full;
pub mod docs;
pub mod dynamic;
pub mod first_features;
pub mod group;
pub mod java_options;
pub mod kafka_folder;
pub mod key;
pub mod listener;
mod machine;
pub mod meta_properties;
pub mod outdated_replica;
pub mod properties;
pub mod providers;
pub mod remote_storage;
pub mod schema_validation;
pub mod secure_folder;
pub mod settings;
pub mod text;
pub mod topic;

#[cfg(any(test, feature = "testing"))]
pub mod fixtures;
#[cfg(test)]
mod tests;

pub use broker::{BrokerConfig, ConsoleMode, LogFormat, RecordValidation};
pub use container::{ContainerImage, DeclaredTopic, DeclaredUser};
pub use settings::{Origin, Settings};
pub use topic::{CompressionType, TimestampType, TopicConfig};

use thiserror::Error;

/// Why a configuration is refused. The message names the key, its value and what is allowed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ConfigError {
    /// Clients show this message, so it has the form of Kafka's `ConfigException`.
    #[error("Invalid value {value} for configuration {name}{}{reason}", if reason.is_empty() { "" } else { ": " })]
    Invalid { name: String, value: String, reason: String },
    #[error("Missing required configuration {name}")]
    Missing { name: String },
    /// Several keys do not fit together.
    #[error("{0}")]
    Relation(String),
    #[error("{path}: {reason}")]
    File { path: String, reason: String },
    #[error("--override {given}: expected key=value")]
    Override { given: String },
    /// An environment variable that sets no key directly.
    #[error("{variable}={value}: {reason}")]
    Variable { variable: String, value: String, reason: String },
    /// Two sources of the same rank set different values.
    #[error("{name} has two different values: {one}, and {other}; set only one")]
    Disagree { name: String, one: String, other: String },
    /// An error, and where the key was set.
    #[error("{error}{sources}")]
    Sourced { error: Box<ConfigError>, sources: String },
}

/// Prefixes of keys that belong to plug-ins or listeners. No table has them.
const OPEN_PREFIXES: &[&str] = &["listener.name.", "config.providers.", "rsm.config.", "rlmm.config."];

/// Keys of Kafka's authorizer: who may do everything, and whether everybody may use what no ACL is about. Kafka's table has no plug-in's keys.
const PLUGIN_KEYS: [&str; 2] = ["super.users", "allow.everyone.if.no.acl.found"];

/// Keys that can be set for one listener, as `listener.name.NAME.KEY`.
const LISTENER_LIMITS: &[&str] = &["max.connections", "max.connection.creation.rate"];

/// The notice for a key that no table has. `None` for keys of plug-ins.
fn unknown_name_notice(name: &str, origin: &Origin) -> Option<String> {
    if dynamic::listener_base_name(name).is_some_and(works_for_listener) {
        return None;
    }
    if name.starts_with("listener.name.") {
        return Some(format!("{name} ({origin}) has no effect in this version of Ottla"));
    }
    if is_of_plugin(name) {
        return None;
    }
    if name == "zookeeper.connect" || kafka_folder::is_old_key_in_use(name) {
        return Some(format!(
            "{name} ({origin}) is only used to meet other brokers, and to adopt Kafka's log directories"
        ));
    }
    let hint = nearest(name).map(|near| format!(", did you mean {near}?")).unwrap_or_default();
    Some(format!("{name} ({origin}) is unknown and ignored{hint}"))
}

/// Whether `listener.name.NAME.KEY` has an effect. Keys of SASL may have the mechanism in front.
fn works_for_listener(key: &str) -> bool {
    let of_mechanism = ["plain.", "scram-sha-256.", "scram-sha-512.", "oauthbearer.", "gssapi."];
    let bare = of_mechanism.iter().find_map(|mechanism| key.strip_prefix(mechanism)).unwrap_or(key);
    let is_of_security =
        ["sasl.", "ssl.", "ottla.ssl.", "connections.max.reauth.ms"].iter().any(|start| bare.starts_with(start));
    let has_effect = || broker::broker_key(bare).is_some_and(|key| key.effect != key::Effect::Missing);
    LISTENER_LIMITS.contains(&key) || (is_of_security && has_effect())
}

/// Whether the key belongs to a plug-in of Kafka.
fn is_of_plugin(name: &str) -> bool {
    PLUGIN_KEYS.contains(&name) || OPEN_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The broker key with the most similar name, if it is similar enough.
fn nearest(name: &str) -> Option<&'static str> {
    let most = (name.len() / 5).clamp(1, 4);
    let near = broker::broker_keys().iter().filter(|key| !key.internal);
    near.map(|key| (strsim::levenshtein(name, key.name), key.name))
        .filter(|(far, _)| *far <= most)
        .min()
        .map(|(_, name)| name)
}

#[cfg(test)]
mod unknown_name_tests {
    use super::*;

    #[test]
    fn an_unknown_name_is_reported_with_the_most_similar_one() {
        assert_eq!(nearest("num.partition"), Some("num.partitions"));
        assert_eq!(nearest("advertised.listener"), Some("advertised.listeners"));
        assert_eq!(nearest("zookeeper.connect"), None);
        assert_eq!(unknown_name_notice("rsm.config.x", &Origin::Override), None);
        for key in
            ["plain.sasl.jaas.config", "ssl.client.auth", "max.connections", "oauthbearer.connections.max.reauth.ms"]
        {
            assert_eq!(unknown_name_notice(&format!("listener.name.a.{key}"), &Origin::Override), None, "{key}");
        }
        let notice = unknown_name_notice("listener.name.a.num.network.threads", &Origin::Override);
        assert!(notice.unwrap().contains("has no effect"));
    }
}
