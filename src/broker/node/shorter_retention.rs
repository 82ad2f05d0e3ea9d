//! Warns of brokers whose own settings delete sooner than this broker's. Followers take their leader's log start, so such
//! a setting deletes on all replicas of the partitions that its broker leads. As in Kafka, it stays in force.
//!
//! The broker that keeps more warns, because only a broker with other values than Kafka's defaults notes them.

use std::collections::BTreeSet;
use tracing::warn;

use super::inherited_retention::{DEFAULT_RETENTION_MS, Settings};
use crate::cluster::{ConfigResource, MetadataImage, static_retention};
use crate::config::BrokerConfig;
use crate::types::BrokerId;

/// Another broker's setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Shorter {
    broker: BrokerId,
    key: &'static str,
    value: i64,
}

/// What this broker has warned of.
#[derive(Default)]
pub(super) struct ShorterRetentions(BTreeSet<Shorter>);

impl ShorterRetentions {
    /// `config` must have the dynamic settings of this image.
    pub(super) fn follow(&mut self, config: &BrokerConfig, image: &MetadataImage) {
        let found = find(config, image);
        for Shorter { broker, key, value } in found.difference(&self.0) {
            warn!(
                "broker {broker} has {key}={value}, which keeps less than this broker. While it leads a partition whose topic has no value of its own, it deletes on all replicas. Give all brokers the same retention"
            );
        }
        self.0 = found;
    }
}

fn find(config: &BrokerConfig, image: &MetadataImage) -> BTreeSet<Shorter> {
    let own = &config.topic_defaults;
    let limits = [
        ("retention.ms", "log.retention.ms", own.retention_ms),
        ("retention.bytes", "log.retention.bytes", own.retention_bytes),
    ];

    let mut found = BTreeSet::new();
    let others = image.brokers().map(|broker| broker.id).filter(|id| config.is_broker() && *id != config.node_id);
    for broker in others {
        for (topic_key, key, own_value) in limits {
            let keeps_less = |value: &i64| *value >= 0 && (own_value < 0 || *value < own_value);
            let value = dynamic_value(image, broker, key).or_else(|| noted_value(image, broker, topic_key));
            found.extend(value.filter(keeps_less).map(|value| Shorter { broker, key, value }));
        }
    }
    found
}

fn dynamic_value(image: &MetadataImage, broker: BrokerId, key: &str) -> Option<i64> {
    let resources = [ConfigResource::broker(broker), ConfigResource::all_brokers()];
    resources.iter().find_map(|resource| image.configs(resource)?.get(key)?.trim().parse().ok())
}

/// `None` for Kafka's default time, which gives way to a longer one.
fn noted_value(image: &MetadataImage, broker: BrokerId, topic_key: &str) -> Option<i64> {
    let values: Settings = serde_json::from_str(static_retention::noted(image, broker)?).ok()?;
    let value = values.get(topic_key)?.parse().ok()?;
    ((topic_key, value) != ("retention.ms", DEFAULT_RETENTION_MS)).then_some(value)
}
