//! A broker uses the settings of an unregistered broker with the same id only where they keep more records.

use tracing::warn;

use super::inherited_retention::Settings;
use crate::cluster::MetadataImage;
use crate::cluster::metadata::leftover_settings;
use crate::config::{BrokerConfig, disk_full};

/// Changes this broker's dynamic settings, `own`, so that no leftover deletes a record. `all` are its dynamic defaults.
pub(super) fn make_harmless(config: &BrokerConfig, image: &MetadataImage, all: &Settings, own: &mut Settings) {
    let leftovers: Vec<_> = leftover_settings::of(image, config.node_id).collect();
    if leftovers.is_empty() {
        return;
    }

    own.retain(|key, _| leftovers.iter().all(|(name, _)| name != key));
    // The caller meets the same error, and reports it.
    let Ok((without, _)) = config.with_fitting_dynamic(all, own) else { return };

    for (key, value) in leftovers {
        let harmless = harmless_value(&without, key, value);
        if harmless.as_deref() != Some(value) {
            warn!(
                key,
                value,
                "this setting is from before this broker's id was unregistered, and may not delete records here. If you want it, set it again with `ottla configs`"
            );
        }
        own.extend(harmless.map(|value| (key.to_owned(), value)));
    }
}

/// The value that keeps both what the leftover keeps and what the broker keeps `without` it. `None`: it needs no value.
fn harmless_value(without: &BrokerConfig, key: &str, value: &str) -> Option<String> {
    let topic = &without.topic_defaults;
    let limit_without = match key {
        "log.cleanup.policy" => {
            // Of `delete` and `compact`, each removes records that the other keeps.
            let is_shared = |policy: &&str| match policy.trim() {
                "delete" => topic.cleanup_delete,
                "compact" => topic.cleanup_compact,
                _ => false,
            };
            return Some(value.split(',').filter(is_shared).collect::<Vec<_>>().join(","));
        }
        disk_full::POLICY => return (value.trim() == "refuse").then(|| value.to_owned()),
        "log.retention.ms" => topic.retention_ms,
        "log.retention.bytes" => topic.retention_bytes,
        "log.cleaner.delete.retention.ms" => topic.delete_retention_ms,
        "log.cleaner.min.compaction.lag.ms" => topic.min_compaction_lag_ms,
        "ottla.disk.budget.bytes" => without.disk_budget_bytes,
        _ => return None,
    };

    // A negative value is no limit.
    let kept = |limit: i64| u64::try_from(limit).unwrap_or(u64::MAX);
    let limit = value.trim().parse().ok()?;
    (kept(limit) >= kept(limit_without)).then(|| value.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leftover_counts_only_where_it_keeps_more() {
        for (own, leftover, expected) in [
            ("log.retention.hours=168", "log.retention.ms=1000", None),
            ("log.retention.hours=-1", "log.retention.ms=3600000000", None),
            ("log.retention.ms=1", "log.retention.ms=1000", Some("1000")),
            ("log.retention.hours=168", "log.retention.ms=-1", Some("-1")),
            ("log.retention.bytes=-1", "log.retention.bytes=1000", None),
            ("log.retention.bytes=9", "log.retention.bytes=1000", Some("1000")),
            ("log.cleaner.delete.retention.ms=9", "log.cleaner.delete.retention.ms=8", None),
            ("log.cleaner.min.compaction.lag.ms=9", "log.cleaner.min.compaction.lag.ms=10", Some("10")),
            ("log.cleanup.policy=delete", "log.cleanup.policy=compact", Some("")),
            ("log.cleanup.policy=compact", "log.cleanup.policy=compact,delete", Some("compact")),
            ("log.cleanup.policy=delete", "log.cleanup.policy=delete", Some("delete")),
            ("ottla.disk.budget.bytes=-1", "ottla.disk.budget.bytes=1000000000", None),
            ("ottla.disk.full.policy=refuse", "ottla.disk.full.policy=delete", None),
            ("ottla.disk.full.policy=delete", "ottla.disk.full.policy=refuse", Some("refuse")),
        ] {
            let mut settings = crate::config::Settings::default();
            settings.apply_override(own).unwrap();
            let (key, value) = leftover.split_once('=').unwrap();

            let harmless = harmless_value(&BrokerConfig::new(settings).unwrap(), key, value);
            assert_eq!(harmless.as_deref(), expected, "{leftover} over {own}");
        }
    }
}
