//! Retention that only Ottla's properties have raised does not go back. Kafka would delete the records soon after its start.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::cluster::{ConfigResource, MetadataImage};
use crate::config::BrokerConfig;
use crate::config::topic::{TopicConfig, broker_synonyms};
use crate::folder::Folder;
use crate::types::BrokerId;
use crate::{AdoptError, failed};

const NOTE: &str = "retention.json";

const POLICY: &str = "cleanup.policy";
/// The keys of a topic that say which records it keeps.
const KEYS: [&str; 5] = [POLICY, "retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms"];

type Values = BTreeMap<String, String>;

/// The defaults for topics at two starts of this broker. The first had Kafka's properties.
#[derive(Serialize, Deserialize)]
struct Note {
    first: Values,
    last: Values,
}

/// Whether this key of a broker is the default for one of them.
pub fn is_retention_key(name: &str) -> bool {
    KEYS.into_iter().flat_map(broker_synonyms).any(|(synonym, _)| *synonym == name)
}

fn static_values(config: &BrokerConfig) -> Result<Values, AdoptError> {
    let none = Values::new();
    let config = config.with_dynamic(&none, &none).map_err(failed)?;
    let defaults = TopicConfig::resolve(&config, &none).map_err(failed)?;
    Ok(KEYS.into_iter().filter_map(|key| Some((key.to_owned(), defaults.value(key)?.to_text()?))).collect())
}

/// Call this at each start. The note stays in its folder when people add or reorder log directories.
pub(super) fn note(config: &BrokerConfig) -> Result<(), AdoptError> {
    if !config.is_broker() {
        return Ok(());
    }
    let noted = Folder::every(config).into_iter().find(|folder| folder.has_note(NOTE));
    let folder = noted.unwrap_or_else(|| Folder::at(config.metadata_log_dir()));

    let last = static_values(config)?;
    match folder.read::<Note>(NOTE)? {
        Some(earlier) if earlier.last == last => Ok(()),
        Some(earlier) => folder.write(NOTE, &Note { last, ..earlier }, 0o644),
        None => folder.write(NOTE, &Note { first: last.clone(), last }, 0o644),
    }
}

/// A sentence for each default by which Kafka may keep less. `given` is the command's configuration, which may be Kafka's.
pub(super) fn obstacles(
    given: &BrokerConfig,
    folders: &[Folder],
    image: &MetadataImage,
    node_id: BrokerId,
) -> Result<Vec<String>, AdoptError> {
    let noted = folders.iter().find_map(|folder| folder.read::<Note>(NOTE).transpose()).transpose()?;
    let Some(Note { first, last }) = noted else { return Ok(Vec::new()) };

    let mut named = static_values(given)?;
    named.retain(|key, _| broker_synonyms(key).iter().any(|(name, _)| given.static_settings().contains(name)));
    let owners = [ConfigResource::all_brokers(), ConfigResource::broker(node_id)];
    let is_stored =
        |name: &str| owners.iter().filter_map(|owner| image.configs(owner)).any(|all| all.contains_key(name));

    let mut found = Vec::new();
    for (key, ours) in &last {
        let Some((name, _)) = broker_synonyms(key).first().filter(|(name, _)| !is_stored(name)) else { continue };
        let mut possible = first.get(key).into_iter().chain(named.get(key));
        let Some(kafkas) = possible.find(|kafkas| keeps_less(key, kafkas, ours)) else { continue };
        found.push(format!(
            "Ottla's properties have {name}={ours}. Kafka's may still have {kafkas}, and then it deletes records. Store the value while Ottla runs, so that it goes back: `ottla configs --bootstrap-server BROKER --alter --entity-type brokers --entity-default --add-config {name}={ours}`. If Kafka's properties have it too, add --force"
        ));
    }
    Ok(found)
}

fn keeps_less(key: &str, kafkas: &str, ours: &str) -> bool {
    if key == POLICY {
        return kafkas.split(',').any(|policy| !ours.contains(policy.trim()));
    }
    // A negative value is no limit.
    let limit = |text: &str| text.parse::<u64>().unwrap_or(u64::MAX);
    limit(kafkas) < limit(ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lower_limit_or_a_further_policy_keeps_less() {
        assert!(keeps_less("retention.ms", "9", "10") && keeps_less("retention.bytes", "9", "-1"));
        assert!(!keeps_less("retention.ms", "-1", "9") && !keeps_less("retention.ms", "9", "9"));
        assert!(keeps_less(POLICY, "delete", "compact") && !keeps_less(POLICY, "delete", "compact,delete"));
    }
}
