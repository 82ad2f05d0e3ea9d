//! What a topic keeps in the bucket, and Kafka's rules for these keys (KIP-405, KIP-950).

use super::ConfigError;
use super::broker::BrokerConfig;
use super::key::{FromValue, Value};
use super::topic::TopicConfig;
use std::collections::BTreeMap;

pub(super) const ENABLE: &str = "remote.storage.enable";
const COPY_DISABLE: &str = "remote.log.copy.disable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

/// Each local limit, and the limit for the whole log.
const LIMITS: [(&str, &str); 2] =
    [("local.retention.bytes", "retention.bytes"), ("local.retention.ms", "retention.ms")];
const AS_WHOLE_LOG: i64 = -2;
const UNLIMITED: i64 = -1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemoteStorage {
    /// Nothing goes to the bucket. What is there stays.
    Off,
    Copy,
    /// `remote.log.copy.disable`: what is in the bucket can be read, and only repairs upload.
    ReadOnly,
    /// Nothing goes to the bucket, and what is there is deleted.
    Delete,
}

impl RemoteStorage {
    /// `is_own`: the topic itself sets `remote.storage.enable`. The default is also false on a node where someone has
    /// forgotten `ottla.bucket.url`, and that must delete nothing.
    pub(super) fn of(values: &BTreeMap<&'static str, Value>, is_own: bool) -> Self {
        let is_on = |name: &str| values.get(name) == Some(&Value::Boolean(true));
        match is_on(ENABLE) {
            true if is_on(COPY_DISABLE) => Self::ReadOnly,
            true => Self::Copy,
            false if is_own && is_on(DELETE_ON_DISABLE) => Self::Delete,
            false => Self::Off,
        }
    }

    /// The value of `remote.storage.enable`.
    pub fn is_enabled(self) -> bool {
        matches!(self, Self::Copy | Self::ReadOnly)
    }
}

/// Checks a topic's overrides. `existing` has those that they replace, and is `None` for a new topic.
///
/// # Errors
/// [`ConfigError`] with Kafka's message. The code is INVALID_CONFIG.
pub fn validate<K: AsRef<str>, V: AsRef<str>>(
    broker: &BrokerConfig,
    overrides: &BTreeMap<K, V>,
    existing: Option<&BTreeMap<K, V>>,
) -> Result<(), ConfigError> {
    let config = TopicConfig::resolve(broker, overrides)?;
    let before = existing.and_then(|existing| TopicConfig::resolve(broker, existing).ok());
    if config.remote == RemoteStorage::Off && before.as_ref().is_some_and(|before| before.remote.is_enabled()) {
        return Err(ConfigError::Relation(format!(
            "It is invalid to disable remote storage without deleting remote data. \
             If you want to keep the remote data and turn to read only, please set `{ENABLE}=true,{COPY_DISABLE}=true`. \
             If you want to disable remote storage and delete all remote data, please set `{ENABLE}=false,{DELETE_ON_DISABLE}=true`."
        )));
    }
    if !config.remote.is_enabled() {
        return Ok(());
    }
    for (local, whole) in LIMITS {
        // In Kafka a topic asks for tiered storage. Here it is the default, which must not refuse what worked without
        // a bucket: a short retention under the broker's longer local one, or a change of other keys.
        let has_asked = overrides.keys().any(|name| [ENABLE, COPY_DISABLE, local].contains(&name.as_ref()));
        let is_unchanged = before.as_ref().is_some_and(|before| {
            before.remote == config.remote && [local, whole].iter().all(|name| before.value(name) == config.value(name))
        });
        if has_asked && !is_unchanged {
            check_limit(&config, local, whole)?;
        }
    }
    Ok(())
}

fn check_limit(config: &TopicConfig, local_name: &str, whole_name: &str) -> Result<(), ConfigError> {
    let number = |name: &str| config.value(name).and_then(i64::from_value).unwrap_or(AS_WHOLE_LOG);
    let (local, whole) = (number(local_name), number(whole_name));
    let invalid = |reason| Err(ConfigError::Invalid { name: local_name.into(), value: local.to_string(), reason });
    match local {
        AS_WHOLE_LOG => Ok(()),
        UNLIMITED if whole >= 0 => invalid(format!("Value must not be -1 as {whole_name} value is set as {whole}.")),
        _ if whole >= 0 && local > whole => {
            invalid(format!("Value must not be more than {whole_name} property value: {whole}"))
        }
        _ if config.remote == RemoteStorage::ReadOnly && local != whole => Err(ConfigError::Relation(format!(
            "When `{COPY_DISABLE}` is set to true, the `{local_name}` and `{whole_name}` must be set to the identical value \
             because there will be no more logs copied to the remote storage."
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::describe;
    use crate::config::fixtures::{broker, map};

    type Pairs<'a> = &'a [(&'a str, &'a str)];

    const URL: (&str, &str) = ("ottla.bucket.url", "file:///bucket");
    const OFF: (&str, &str) = (ENABLE, "false");
    const DELETE: (&str, &str) = (DELETE_ON_DISABLE, "true");

    /// Empty if the overrides are accepted.
    fn refusal(of_broker: Pairs, overrides: Pairs, existing: Option<Pairs>) -> String {
        let checked = validate(&broker(of_broker).unwrap(), &map(overrides), existing.map(map).as_ref());
        checked.err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn only_the_topic_itself_can_ask_for_deletion() {
        let of =
            |of_broker: Pairs, own: Pairs| TopicConfig::resolve(&broker(of_broker).unwrap(), &map(own)).unwrap().remote;
        assert_eq!(of(&[URL], &[]), RemoteStorage::Copy);
        assert_eq!(of(&[URL], &[DELETE]), RemoteStorage::Copy);
        assert_eq!(of(&[URL], &[(COPY_DISABLE, "true")]), RemoteStorage::ReadOnly);
        assert_eq!(of(&[URL], &[OFF]), RemoteStorage::Off);
        assert_eq!(of(&[URL], &[OFF, DELETE]), RemoteStorage::Delete);
        assert_eq!(of(&[], &[DELETE]), RemoteStorage::Off);
        assert_eq!(of(&[(URL.0, "")], &[]), RemoteStorage::Off);
    }

    #[test]
    fn turning_off_must_delete() {
        assert!(refusal(&[URL], &[OFF], Some(&[])).starts_with("It is invalid to disable remote storage"));
        assert_eq!(refusal(&[URL], &[OFF, DELETE], Some(&[])), "");
        assert_eq!(refusal(&[URL], &[OFF], None), "");
        assert_eq!(refusal(&[URL], &[OFF, ("retention.ms", "1")], Some(&[OFF])), "");
        assert_eq!(refusal(&[], &[OFF], Some(&[])), "");
    }

    #[test]
    fn local_limits_are_checked_for_those_who_set_them() {
        let (whole, local) = (("retention.ms", "5"), ("local.retention.ms", "9"));
        assert_eq!(
            refusal(&[URL], &[whole, local], None),
            "Invalid value 9 for configuration local.retention.ms: Value must not be more than retention.ms property value: 5"
        );
        let unlimited = [("retention.bytes", "5"), ("local.retention.bytes", "-1")];
        assert!(refusal(&[URL], &unlimited, None).contains("must not be -1"));
        assert!(refusal(&[URL], &[local, (COPY_DISABLE, "true")], Some(&[local])).contains("identical value"));
        assert_eq!(refusal(&[], &[whole, local], None), "");
        assert_eq!(refusal(&[URL, ("log.local.retention.ms", "9")], &[whole], None), "");
        assert_eq!(refusal(&[URL], &[whole, local, ("flush.ms", "1")], Some(&[whole, local])), "");
    }

    #[test]
    fn the_defaults_in_force_are_described() {
        let config = broker(&[URL]).unwrap();
        let entries = [describe::topic(&config, &map(&[])).unwrap(), describe::broker(&config)].concat();
        for name in [ENABLE, "remote.log.storage.system.enable", "follower.fetch.last.tiered.offset.enable"] {
            let entry = entries.iter().find(|entry| entry.name == name).unwrap();
            assert_eq!((entry.value.as_deref(), entry.source), (Some("true"), describe::Source::Default), "{name}");
            assert!(entry.synonyms.iter().all(|synonym| synonym.value == entry.value), "{name}");
        }
    }

    #[test]
    fn kafkas_switch_without_a_bucket_gets_a_notice() {
        let config = broker(&[("remote.log.storage.system.enable", "true")]).unwrap();
        assert!(config.notices().concat().contains("ottla.bucket.url"));
        assert!(broker(&[URL]).unwrap().notices().is_empty());
    }
}
