//! Settings that `kafka-configs` has stored, and that Ottla takes only from its properties. Kafka still has them after
//! the way back, and they override its properties. So a user who was removed from these could log in again.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use crate::AdoptError;
use crate::config::BrokerConfig;
use crate::folder::Folder;
use crate::security::sasl::ScramHash;
use crate::security::sasl::scram::{MIN_ITERATIONS, new_salt};

const NOTE: &str = "overrides.json";
/// It has hashes of passwords.
const MODE: u32 = 0o600;

#[derive(Serialize, Deserialize)]
struct Note {
    salt: Vec<u8>,
    /// Of the properties at the swap, because ZooKeeper's passwords are encrypted.
    hashes: BTreeMap<String, Vec<u8>>,
    /// The keys that had another value at the last start. The command may not get Ottla's properties.
    changed: BTreeSet<String>,
}

impl Note {
    fn changed_in(&self, config: &BrokerConfig) -> BTreeSet<String> {
        let changed = self.hashes.iter().filter(|(key, then)| hash(config, key, &self.salt) != **then);
        changed.map(|(key, _)| key.clone()).collect()
    }
}

fn hash(config: &BrokerConfig, key: &str, salt: &[u8]) -> Vec<u8> {
    let value = config.static_settings().get(key).unwrap_or_default();
    ScramHash::Sha256.salted_password(value.trim(), salt, MIN_ITERATIONS)
}

pub(super) fn note_swap<'a>(
    folder: &Folder,
    config: &BrokerConfig,
    keys: impl Iterator<Item = &'a String>,
) -> Result<(), AdoptError> {
    let salt = new_salt();
    let hashes = keys.map(|key| (key.clone(), hash(config, key, &salt))).collect();
    folder.write(NOTE, &Note { salt, hashes, changed: BTreeSet::new() }, MODE)
}

/// Call this at each start.
pub(super) fn note_changes(config: &BrokerConfig) -> Result<(), AdoptError> {
    for folder in Folder::all(config) {
        let Some(note) = folder.read::<Note>(NOTE)? else { continue };
        let changed = note.changed_in(config);
        if changed != note.changed {
            folder.write(NOTE, &Note { changed, ..note }, MODE)?;
        }
    }
    Ok(())
}

/// The keys that have changed since the swap: at the last start, or in the command's configuration.
pub(super) fn changed(given: &BrokerConfig, folders: &[Folder]) -> Result<BTreeSet<String>, AdoptError> {
    let mut changed = BTreeSet::new();
    for folder in folders {
        let Some(note) = folder.read::<Note>(NOTE)? else { continue };
        changed.extend(note.changed_in(given).into_iter().filter(|key| given.static_settings().contains(key)));
        changed.extend(note.changed);
    }
    Ok(changed)
}
