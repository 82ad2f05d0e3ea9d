//! Kafka's stored settings, as far as Ottla can use them. One invalid setting would make a topic fall back to the broker's
//! defaults, with their retention. So each is checked here.

use std::collections::BTreeMap;

use super::metadata::Metadata;
use super::some_of;
use crate::cluster::{ConfigResource, ResourceKind};
use crate::config::BrokerConfig;
use crate::config::client_metrics::client_metrics_key;
use crate::config::dynamic::{is_fixed_security_key, key_of};
use crate::config::group::group_key;
use crate::config::key::ConfigKey;
use crate::config::topic::topic_key;
use crate::types::BrokerId;

/// Kafka 4 allows no smaller segments.
const LEAST_SEGMENT_BYTES: i64 = 1024 * 1024;

/// Without these, records would be deleted that Kafka kept.
const KEEPING: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];

const OF_AUTHORIZER: [&str; 2] = ["allow.everyone.if.no.acl.found", "super.users"];
/// Of a topic, or as a broker's default for all topics.
const CONFLUENT_TIERING: &str = "confluent.tier.enable";

#[derive(Default)]
pub(super) struct Findings {
    pub notes: Vec<String>,
    pub obstacles: Vec<String>,
    /// Settings that must be in this broker's own configuration, with their values if these are readable.
    pub needed: BTreeMap<String, Option<String>>,
}

/// Leaves only valid settings. ZooKeeper has passwords in encrypted form.
pub(super) fn translate(metadata: &mut Metadata, node_id: BrokerId, uses_zookeeper: bool) -> Findings {
    let mut findings = Findings::default();
    let mut changes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let own = [ConfigResource::all_brokers(), ConfigResource::broker(node_id)];
    let topics = &metadata.topics;
    metadata.configs.retain(|resource, _| resource.kind != ResourceKind::Topic || topics.contains_key(&*resource.name));
    for (resource, configs) in &mut metadata.configs {
        let owner = match &*resource.name {
            "" => "all brokers".to_owned(),
            name => format!("{} {name}", format!("{:?}", resource.kind).to_lowercase()),
        };
        split_timestamp_difference(configs);
        configs.retain(|name, value| {
            let key = key(resource.kind, name);
            let is_encrypted = uses_zookeeper && key.is_some_and(ConfigKey::is_sensitive);
            if resource.kind == ResourceKind::Broker && (is_encrypted || is_read_at_start(name)) {
                if own.contains(resource) {
                    findings.needed.insert(name.clone(), (!is_encrypted).then(|| value.clone()));
                }
                return false;
            }
            if ["remote.storage.enable", CONFLUENT_TIERING].contains(&name.as_str()) && is_true(value) {
                findings.obstacles.push(format!(
                    "{owner} has records in tiered storage ({name}), which Ottla cannot read. Move them with MirrorMaker: Kafka deletes them if you turn that off"
                ));
            }
            if let Some(nearest) = nearest_valid(name, value) {
                changes.entry(format!("{name} becomes {nearest}, as Kafka 4 demands")).or_default().push(owner.clone());
                *value = nearest;
            }
            let is_valid = key.is_some_and(|key| key.parse(value).is_ok());
            if !is_valid && KEEPING.contains(&name.as_str()) {
                findings.obstacles.push(format!("{owner} has {name}={value}, which is not valid. Change it in Kafka"));
            } else if !is_valid {
                changes.entry(format!("{name} is left out, because Ottla does not know it or its value")).or_default().push(owner.clone());
            }
            is_valid
        });
    }
    findings.notes = changes.into_iter().map(|(what, owners)| format!("{what}: {}", some_of(owners))).collect();
    findings
}

pub(super) fn objection_to_tiering(config: &BrokerConfig) -> Option<String> {
    config.static_settings().get(CONFLUENT_TIERING).is_some_and(is_true).then(|| format!(
        "with {CONFLUENT_TIERING}=true, topics have records in tiered storage, which Ottla cannot read. Move them with MirrorMaker, or remove that setting to give them up"
    ))
}

fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

fn key(kind: ResourceKind, name: &str) -> Option<&'static ConfigKey> {
    match kind {
        ResourceKind::Topic => topic_key(name),
        ResourceKind::Broker => key_of(name),
        ResourceKind::Group => group_key(name),
        ResourceKind::ClientMetrics => client_metrics_key(name),
    }
}

/// Ottla opens its listeners, and sets up its authorizer, before it has the metadata.
fn is_read_at_start(name: &str) -> bool {
    is_fixed_security_key(name)
        || ["listeners", "listener.security.protocol.map"].contains(&name)
        || OF_AUTHORIZER.contains(&name)
        || name.ends_with("principal.builder.class")
}

/// For a key of [`Findings::needed`]. A stored setting of the authorizer may have had no effect, so nobody must open a
/// broker to match it.
pub(super) fn can_replace(name: &str, given: &str, stored: &str) -> bool {
    let is_stored = |user: &str| user.trim().is_empty() || stored.split(';').any(|one| one.trim() == user.trim());
    match name {
        "allow.everyone.if.no.acl.found" => is_true(stored) || !is_true(given),
        "super.users" => given.split(';').all(is_stored),
        _ => given.trim() == stored.trim(),
    }
}

/// What a person must do if the configuration has no value that [`can_replace`] the stored one.
pub(super) fn demand_for(name: &str) -> String {
    let advice = match OF_AUTHORIZER.contains(&name) {
        true => "Kafka may have ignored the stored value. So set the one that it has really used, or a stricter one",
        false => "Set the same value there",
    };
    format!(
        "kafka-configs has set {name}, which Ottla takes only from its configuration. {advice}. If you do not want it, remove it in Kafka with --delete-config"
    )
}

/// For values that only older Kafkas accept.
fn nearest_valid(name: &str, value: &str) -> Option<String> {
    let least = match name.trim_start_matches("log.") {
        "segment.bytes" => LEAST_SEGMENT_BYTES,
        "retention.ms" => -1,
        "segment.ms" | "flush.messages" => 1,
        _ => return None,
    };
    (value.trim().parse::<i64>().ok()? < least).then(|| least.to_string())
}

/// KIP-937 has replaced one limit by two.
fn split_timestamp_difference(configs: &mut BTreeMap<String, String>) {
    for prefix in ["", "log."] {
        let Some(limit) = configs.remove(&format!("{prefix}message.timestamp.difference.max.ms")) else { continue };
        for side in ["before", "after"] {
            configs.entry(format!("{prefix}message.timestamp.{side}.max.ms")).or_insert_with(|| limit.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::metadata::{Topic, derived_id};
    use super::*;

    #[test]
    fn a_stricter_authorizer_replaces_a_stored_one() {
        for (name, given, stored, fits) in [
            ("allow.everyone.if.no.acl.found", "false", "true", true),
            ("allow.everyone.if.no.acl.found", "TRUE", "false", false),
            ("super.users", "User:a", "User:b; User:a", true),
            ("super.users", "User:a;User:c", "User:a", false),
            ("listeners", "", "PLAINTEXT://:9092", false),
        ] {
            assert_eq!(can_replace(name, given, stored), fits, "{name}={given}");
            assert_eq!(demand_for(name).contains("the same value"), name == "listeners");
        }
    }

    fn translated(resource: ConfigResource, pairs: &[(&str, &str)]) -> (Vec<String>, Findings) {
        let mut metadata = Metadata::default();
        metadata.topics.insert("t".into(), Topic { id: derived_id("t"), partitions: BTreeMap::new() });
        metadata
            .configs
            .insert(resource.clone(), pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect());
        let findings = translate(&mut metadata, 1, true);
        (metadata.configs[&resource].iter().map(|(key, value)| format!("{key}={value}")).collect(), findings)
    }

    #[test]
    fn old_settings_keep_their_meaning() {
        let old =
            [("retention.ms", "-5"), ("message.timestamp.difference.max.ms", "7"), ("message.format.version", "1.0")];
        let (kept, findings) = translated(ConfigResource::topic("t"), &old);
        assert_eq!(kept, ["message.timestamp.after.max.ms=7", "message.timestamp.before.max.ms=7", "retention.ms=-1"]);
        assert_eq!((findings.notes.len(), findings.obstacles.len()), (2, 0));
    }

    #[test]
    fn a_topic_that_would_lose_records_is_refused_by_name() {
        for pair in
            [("remote.storage.enable", "true"), ("confluent.tier.enable", "true"), ("cleanup.policy", "archive")]
        {
            let (_, findings) = translated(ConfigResource::topic("t"), &[pair]);
            assert!(findings.obstacles[0].starts_with("topic t "));
        }
    }

    #[test]
    fn stored_security_settings_must_be_in_the_configuration() {
        let stored = [
            ("listener.name.a.ssl.client.auth", "required"),
            ("listener.name.a.ssl.key.password", "cipher"),
            ("log.retention.ms", "5"),
        ];
        let (kept, findings) = translated(ConfigResource::broker(1), &stored);
        assert_eq!(kept, ["log.retention.ms=5"]);
        assert_eq!(Vec::from_iter(findings.needed.into_values()), [Some("required".to_owned()), None]);

        let of_authorizer = [("allow.everyone.if.no.acl.found", "false"), ("super.users", "User:admin")];
        assert_eq!(translated(ConfigResource::broker(1), &of_authorizer).1.needed.len(), 2);
    }
}
