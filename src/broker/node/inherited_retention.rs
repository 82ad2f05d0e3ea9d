//! A broker with Kafka's default retention takes a longer one from the properties or the dynamic settings of the other
//! brokers. Of each of the [`SAFEGUARDS`] that its properties lack, it takes their safest value.
//!
//! People forget such a setting when they add a broker. It would then delete old records of each partition that it gets,
//! and the other replicas would follow its log start. As a coordinator, it would let the offsets of idle groups expire.
//! As a leader, it would store a producer's wrong timestamps, by which new records expire at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::adopt::back::{
    DEFAULT_OFFSETS_RETENTION_MINUTES, OFFSETS_RETENTION, SAFEGUARDS, TIMESTAMP_TYPE, dynamic_retention, retention_text,
};
use crate::api::Broker;
use crate::cluster::{MetadataImage, static_retention};
use crate::config::{BrokerConfig, disk_full};

/// Seven days. The properties in Kafka's images name it, so it counts as not set.
pub(super) const DEFAULT_RETENTION_MS: i64 = 7 * 24 * 3600 * 1000;
/// The times for which compaction keeps records: the topic's key, the broker's key, and Kafka's default.
const COMPACTION_TIMES: [(&str, &str, i64); 2] = [
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms", 0),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms", 24 * 3600 * 1000),
];
const RETRY_AFTER: Duration = Duration::from_millis(500);

pub(super) type Settings = BTreeMap<String, String>;

/// What a broker's properties, or its dynamic settings, say about topics without settings of their own.
struct Defaults {
    /// `i64::MAX`: for ever.
    retention_ms: i64,
    limits_size: bool,
    policy: String,
    /// Those of [`COMPACTION_TIMES`] that are not Kafka's default, by the broker's key.
    compaction_ms: BTreeMap<&'static str, i64>,
    /// If it is above Kafka's default.
    offsets_retention_minutes: Option<i32>,
    /// Those of the [`SAFEGUARDS`] that a person has set.
    safeguards: Settings,
}

/// Orders the values of a safeguard: the lowest is the safest. `None` if it is no safer than Kafka's default.
fn safety_rank(key: &str, value: &str) -> Option<i64> {
    match key {
        disk_full::POLICY => (value == "refuse").then_some(0),
        TIMESTAMP_TYPE => (value == "LogAppendTime").then_some(0),
        // The others are limits, which Kafka's default turns off.
        _ => value.parse().ok().filter(|limit| *limit < i64::MAX),
    }
}

impl Defaults {
    fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok().map(Self::new)
    }

    /// `values` have the keys of topics. A missing one has Kafka's default.
    fn new(mut values: Settings) -> Self {
        let given_ms = values.get("retention.ms").and_then(|ms| ms.parse().ok()).unwrap_or(DEFAULT_RETENTION_MS);
        let retention_ms = if given_ms < 0 { i64::MAX } else { given_ms };
        let changed = |(topic_key, key, default_ms): (&str, &'static str, i64)| {
            Some((key, values.get(topic_key)?.parse().ok().filter(|ms| *ms != default_ms)?))
        };
        let compaction_ms = COMPACTION_TIMES.into_iter().filter_map(changed).collect();
        let limits_size = values.get("retention.bytes").is_some_and(|bytes| !bytes.starts_with('-'));
        let policy = values.remove("cleanup.policy").unwrap_or_else(|| "delete".to_owned());
        let offsets_retention_minutes = values.get(OFFSETS_RETENTION).and_then(|minutes| minutes.parse().ok());
        let safeguards = SAFEGUARDS.into_iter().filter_map(|key| values.remove_entry(key)).collect();
        Self { retention_ms, limits_size, policy, compaction_ms, offsets_retention_minutes, safeguards }
    }

    fn keeps_more_than_kafkas(&self) -> bool {
        let compacts_later =
            COMPACTION_TIMES.iter().any(|(_, key, default_ms)| self.compaction_ms.get(key) > Some(default_ms));
        let expires_later = self.retention_ms > DEFAULT_RETENTION_MS || self.offsets_retention_minutes.is_some();
        let is_safer = SAFEGUARDS.into_iter().any(|key| self.safer_value(key).is_some());
        expires_later || !self.deletes() || compacts_later || is_safer
    }

    fn keeps_less_than_kafkas(&self) -> bool {
        self.retention_ms < DEFAULT_RETENTION_MS || self.limits_size || self.policy.contains("compact")
    }

    /// The rank and the value of this safeguard, if it is safer than Kafka's default.
    fn safer_value(&self, key: &str) -> Option<(i64, &str)> {
        let value = self.safeguards.get(key)?;
        Some((safety_rank(key, value)?, value))
    }

    fn deletes(&self) -> bool {
        self.policy.contains("delete")
    }

    fn inherit(&self, others: &[Self]) -> Settings {
        let mut settings = Settings::new();
        let longest_ms = others.iter().map(|other| other.retention_ms).max().unwrap_or(0);
        if self.retention_ms == DEFAULT_RETENTION_MS && longest_ms > DEFAULT_RETENTION_MS {
            let value = if longest_ms == i64::MAX { -1 } else { longest_ms };
            settings.insert("log.retention.ms".into(), value.to_string());
        }

        for (_, key, default_ms) in COMPACTION_TIMES {
            let longest_ms = others.iter().filter_map(|other| other.compaction_ms.get(key)).max();
            if let Some(ms) = longest_ms.filter(|ms| **ms > default_ms && !self.compaction_ms.contains_key(key)) {
                settings.insert(key.into(), ms.to_string());
            }
        }

        // Not `compact`: that would remove records that this broker has kept so far.
        if self.policy == "delete" && !others.iter().all(Self::deletes) {
            settings.insert("log.cleanup.policy".into(), String::new());
        }

        for key in SAFEGUARDS.into_iter().filter(|key| !self.safeguards.contains_key(*key)) {
            if let Some((_, safest)) = others.iter().filter_map(|other| other.safer_value(key)).min() {
                settings.insert(key.into(), safest.into());
            }
        }
        settings
    }
}

/// What a broker takes from the others.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Inherited {
    pub settings: Settings,
    pub offsets_retention_minutes: Option<i32>,
}

impl Inherited {
    pub fn of(config: &BrokerConfig, image: &MetadataImage) -> Self {
        Self { settings: settings(config, image), offsets_retention_minutes: offsets_retention_minutes(config, image) }
    }
}

/// They count more than this broker's properties, and less than each dynamic setting.
fn settings(config: &BrokerConfig, image: &MetadataImage) -> Settings {
    let of_properties = static_retention::of_others(image, config.node_id).filter_map(Defaults::parse);
    let dynamic = dynamic_retention(image).filter(|(id, _)| *id != config.node_id);
    let others: Vec<_> = of_properties.chain(dynamic.map(|(_, values)| Defaults::new(values))).collect();
    if others.is_empty() {
        return Settings::new();
    }

    let own = retention_text(config).and_then(|text| Defaults::parse(&text));
    own.map(|own| own.inherit(&others)).unwrap_or_default()
}

/// The inherited `offsets.retention.minutes`. That key is not dynamic, so it cannot be among the [`settings`].
fn offsets_retention_minutes(config: &BrokerConfig, image: &MetadataImage) -> Option<i32> {
    let others = static_retention::of_others(image, config.node_id).filter_map(Defaults::parse);
    let longest = others.filter_map(|other| other.offsets_retention_minutes).max();
    longest.filter(|_| config.is_broker() && config.offsets_retention_minutes == DEFAULT_OFFSETS_RETENTION_MINUTES)
}

/// As [`publish`], if other brokers can inherit something, or have done so until now. Also if they must know that
/// this broker compacts, or deletes sooner (`shorter_retention.rs`).
pub(super) async fn publish_unless_default(broker: Arc<Broker>) {
    let own = retention_text(&broker.config()).and_then(|text| Defaults::parse(&text));
    let was_published = static_retention::noted(&broker.cluster.image(), broker.id).is_some();
    if was_published || own.is_some_and(|own| own.keeps_more_than_kafkas() || own.keeps_less_than_kafkas()) {
        publish(&broker).await;
    }
}

/// Returns when the metadata have the retention of this broker's properties. That needs an upgraded active controller.
pub(super) async fn publish(broker: &Broker) {
    let Some(defaults) = retention_text(&broker.config()) else { return };

    while static_retention::noted(&broker.cluster.image(), broker.id) != Some(defaults.as_str()) {
        // After a failure, the next turn tries again.
        let _ = broker.cluster.note_retention(defaults.clone()).await;
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::apply::apply;
    use crate::cluster::metadata::record::Record;
    use crate::cluster::{ConfigResource, Delta};
    use crate::config::Origin;

    fn defaults(settings: &[&str]) -> Defaults {
        let mut all = crate::config::Settings::default();
        settings.iter().for_each(|setting| all.apply_override(setting).unwrap());
        Defaults::parse(&retention_text(&BrokerConfig::new(all).unwrap()).unwrap()).unwrap()
    }

    #[test]
    fn only_kafkas_default_gives_way_and_only_to_what_keeps_more() {
        for (own, other, expected) in [
            (&[][..], "log.retention.hours=-1", "log.retention.ms=-1"),
            (&["log.retention.hours=168"], "log.retention.hours=1000", "log.retention.ms=3600000000"),
            (&["log.retention.hours=24"], "log.retention.hours=-1", ""),
            (&[], "log.retention.hours=1", ""),
            (&[], "log.cleaner.min.compaction.lag.ms=9", "log.cleaner.min.compaction.lag.ms=9"),
            (&["log.cleaner.min.compaction.lag.ms=5"], "log.cleaner.min.compaction.lag.ms=9", ""),
            (&[], "log.cleaner.delete.retention.ms=9", ""),
            (&[], "log.cleanup.policy=compact", "log.cleanup.policy="),
            (&[], "log.cleanup.policy=compact,delete", ""),
            (&["log.cleanup.policy=compact"], "log.cleanup.policy=compact", ""),
            (&[], "ottla.disk.full.policy=refuse", "ottla.disk.full.policy=refuse"),
            (&["ottla.disk.full.policy=delete"], "ottla.disk.full.policy=refuse", ""),
            (&[], "ottla.disk.full.policy=delete", ""),
            (&[], "log.flush.interval.messages=1", "log.flush.interval.messages=1"),
            (&["log.flush.interval.messages=500"], "log.flush.interval.messages=1", ""),
            (&[], "log.flush.interval.messages=9223372036854775807", ""),
            (&[], "log.message.timestamp.type=LogAppendTime", "log.message.timestamp.type=LogAppendTime"),
            (&["log.message.timestamp.type=CreateTime"], "log.message.timestamp.type=LogAppendTime", ""),
            (&[], "log.message.timestamp.type=CreateTime", ""),
            (&[], "log.message.timestamp.before.max.ms=9", "log.message.timestamp.before.max.ms=9"),
        ] {
            let inherited = defaults(own).inherit(&[defaults(&[]), defaults(&[other])]);
            let inherited: Vec<_> = inherited.iter().map(|(key, value)| format!("{key}={value}")).collect();
            assert_eq!(inherited.join(" "), expected, "{own:?} beside {other}");
        }
    }

    #[test]
    fn a_dynamic_setting_of_another_broker_is_inherited_if_it_keeps_more() {
        let config = BrokerConfig::new(crate::config::Settings::default()).unwrap();
        let other = config.node_id + 1;
        for (id, key, value, expected) in [
            (other, "log.retention.ms", " -1", Some("-1")),
            (other, "log.retention.ms", "1000", None),
            (other, "log.retention.ms", "soon", None),
            (other, "log.cleaner.min.compaction.lag.ms", "9", Some("9")),
            (other, "log.cleanup.policy", "compact", Some("")),
            (other, disk_full::POLICY, "refuse", Some("refuse")),
            (other, disk_full::POLICY, "delete", None),
            (other, TIMESTAMP_TYPE, "LogAppendTime", Some("LogAppendTime")),
            (config.node_id, "log.retention.ms", "-1", None),
        ] {
            let resource = ConfigResource::broker(id);
            let record = Record::ConfigChanged { resource, key: key.into(), value: Some(value.into()) };
            let mut image = MetadataImage::default();
            apply(&mut image, &[record], &mut Delta::default()).unwrap();

            let expected = Settings::from_iter(expected.map(|value| (key.to_owned(), value.to_owned())));
            assert_eq!(settings(&config, &image), expected, "{key}={value} of broker {id}");
        }
    }

    #[test]
    fn only_the_default_retention_of_offsets_gives_way() {
        let config = |minutes: i32| {
            let mut all = crate::config::Settings::default();
            all.apply_override(&format!("{OFFSETS_RETENTION}={minutes}")).unwrap();
            BrokerConfig::new(all).unwrap()
        };

        for (own, other, expected) in [(10_080, 20_000, Some(20_000)), (10_080, 5, None), (5, 20_000, None)] {
            let (resource, text) = (ConfigResource::topic("static retention"), retention_text(&config(other)).unwrap());
            let record = Record::ConfigChanged { resource, key: "77".into(), value: Some(text.into()) };
            let mut image = MetadataImage::default();
            apply(&mut image, &[record], &mut Delta::default()).unwrap();
            assert_eq!(offsets_retention_minutes(&config(own), &image), expected, "{own} beside {other}");
        }
    }

    #[test]
    fn the_policy_that_ottla_gives_a_joining_node_is_not_inherited() {
        let mut joining = crate::config::Settings::default();
        joining.set(disk_full::POLICY, "refuse", Origin::Ottla);

        let noted = retention_text(&BrokerConfig::new(joining).unwrap()).unwrap();
        assert_eq!(Defaults::parse(&noted).unwrap().safeguards, Settings::new());
    }
}
