//! Ottla has the defaults of Kafka 4. Those of an older Kafka that clients would miss stay until the adoption is finished.
//! A limit for old timestamps stays longer, because it refuses records that would expire at once.
//!
//! They are static settings, so they never reach the metadata, and never go back to Kafka.

use super::folder::Folder;
use super::metadata::Metadata;
use super::{AdoptError, failed};
use crate::cluster::decide::features::METADATA_VERSION;
use crate::config::kafka_folder::TIMESTAMP_DIFFERENCE;
use crate::config::{BrokerConfig, Origin};

/// A note that says whether Kafka was older than 4.0.
const NOTE: &str = "old-defaults.json";

/// The first levels of `metadata.version` of these releases.
const KAFKA_3_4: i16 = 8;
const KAFKA_4_0: i16 = 22;

const TIMESTAMP_AFTER: &str = "log.message.timestamp.after.max.ms";
const TIMESTAMP_BEFORE: &str = "log.message.timestamp.before.max.ms";

/// A key, the release that changed it, that release's `metadata.version` (1 before KRaft), and the value before.
/// ZooKeeper's brokers leave no trace of their release, so these are only named.
const CHANGED: [(&str, &str, i16, &str); 6] = [
    ("producer.id.expiration.ms", "3.4", KAFKA_3_4, "604800000"),
    ("message.max.bytes", "2.5", 1, "1000012"),
    ("replica.lag.time.max.ms", "2.5", 1, "10000"),
    ("group.max.session.timeout.ms", "2.3", 1, "300000"),
    ("offsets.retention.minutes", "2.0", 1, "1440"),
    ("ssl.endpoint.identification.algorithm", "2.0", 1, "empty"),
];

pub(super) const ENDED: &str = "From the broker's next start on, the defaults of Kafka 4 apply: it refuses records whose timestamp is more than an hour ahead, unless you set log.message.timestamp.after.max.ms. log.message.timestamp.difference.max.ms still limits old timestamps, but only in these log directories: rename it to log.message.timestamp.before.max.ms.";

fn is_before(kafkas: &Metadata, level: i16) -> bool {
    kafkas.features.get(METADATA_VERSION).is_none_or(|reached| *reached < level)
}

/// The settings that make this configuration mean what it meant before Kafka 4.
fn kept(config: &BrokerConfig, is_on_trial: bool) -> Vec<(&'static str, String)> {
    let given = config.static_settings();
    let difference_ms =
        given.get(TIMESTAMP_DIFFERENCE).and_then(|text| text.trim().parse::<i64>().ok()).filter(|ms| *ms >= 0);

    let after_ms = is_on_trial.then_some(difference_ms.unwrap_or(i64::MAX));
    let limits = [(TIMESTAMP_AFTER, after_ms), (TIMESTAMP_BEFORE, difference_ms)];
    let unset = limits.into_iter().filter(|(key, _)| !given.contains(key));
    unset.filter_map(|(key, ms)| Some((key, ms?.to_string()))).collect()
}

/// One sentence for each default that is not that of this Kafka.
pub(super) fn differences(config: &BrokerConfig, kafkas: &Metadata) -> Vec<String> {
    let ours = |key: &str| config.value(key).and_then(|value| value.to_text()).unwrap_or_default();
    let mut lines = Vec::new();

    let ending = kept(config, true).into_iter().filter(|(key, _)| *key == TIMESTAMP_AFTER);
    for (key, value) in ending.filter(|_| is_before(kafkas, KAFKA_4_0)) {
        lines.push(format!(
            "{key} stays {value} until the first start after `ottla adopt --finish`. Then it is {}, unless you set it",
            ours(key)
        ));
    }
    for (key, release, level, before) in CHANGED {
        if is_before(kafkas, level) && !config.static_settings().contains(key) {
            lines.push(format!("{key} is {}. Before Kafka {release} it was {before}", ours(key)));
        }
    }
    lines
}

pub(super) fn note(folder: &Folder, kafkas: &Metadata) -> Result<(), AdoptError> {
    folder.write(NOTE, &is_before(kafkas, KAFKA_4_0), 0o644)
}

pub(super) fn were_old(folders: &[Folder]) -> Result<bool, AdoptError> {
    Ok(folders.iter().find_map(|folder| folder.read::<bool>(NOTE).transpose()).transpose()?.unwrap_or(false))
}

pub(super) fn keep(config: &BrokerConfig, is_on_trial: bool) -> Result<BrokerConfig, AdoptError> {
    let mut settings = config.static_settings().clone();
    for (key, value) in kept(config, is_on_trial) {
        let until = if key == TIMESTAMP_AFTER { ", until `ottla adopt --finish`" } else { "" };
        tracing::info!("{key}={value}, as in the adopted Kafka{until}");
        settings.set(key, value, Origin::Ottla);
    }
    BrokerConfig::new(settings).map_err(failed)
}
