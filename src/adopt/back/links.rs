//! Keeps the adopted segments if Kafka starts without `--back`, and deletes or compacts them by its settings from the swap.
//!
//! Each start links all of them, so the links are there after a crash too. But they hold space that Kafka's retention
//! would free. So a single node removes those that it does not need when it stops. A node of a cluster cannot, because
//! the settings may change while it is down.

use std::collections::BTreeSet;

use super::retention::Settings;
use crate::cluster::MetadataImage;
use crate::config::BrokerConfig;
use crate::folder::{Folder, NOTE_BYTES};
use crate::store::spare;
use crate::{AdoptError, records, some_of};

pub(super) struct Links {
    /// The topics whose segments have neither links nor copies.
    unprotected: BTreeSet<String>,
    kafkas: Option<Settings>,
}

impl Links {
    pub fn create(config: &BrokerConfig, folders: &[Folder]) -> Result<Self, AdoptError> {
        let kafkas = Settings::at_swap(config, folders)?;
        let is_compacted = |topic: &str| kafkas.as_ref().is_some_and(|kafkas| kafkas.compacts(topic));

        let mut unprotected = BTreeSet::new();
        for folder in folders {
            let link = || records::link_borrowed(&folder.home, is_compacted);
            unprotected.extend(spare::lend(&folder.home, NOTE_BYTES, link)?);
        }
        Ok(Self { unprotected, kafkas })
    }

    /// Whether Kafka may delete segments that Ottla's settings keep.
    fn are_needed(&self, topic: &str, ours: &Settings) -> bool {
        self.kafkas.as_ref().is_none_or(|kafkas| kafkas.displaces(topic) || kafkas.keep_less_than(ours, topic))
    }

    /// Why Kafka must not start here, if there is a reason.
    pub fn danger(&self, config: &BrokerConfig, image: &MetadataImage) -> Result<Option<String>, AdoptError> {
        if self.unprotected.is_empty() {
            return Ok(None);
        }

        let ours = Settings::now(config, image)?;
        let topics = some_of(self.unprotected.iter().filter(|topic| self.are_needed(topic, &ours)));
        Ok((!topics.is_empty()).then(|| {
            format!(
                "it could delete segments of {topics} that Ottla needs, and the file system refuses hard links to them"
            )
        }))
    }

    pub fn remove_unneeded(&self, config: &BrokerConfig, image: &MetadataImage) -> Result<(), AdoptError> {
        let ours = Settings::now(config, image)?;
        for folder in Folder::all(config) {
            records::unlink_borrowed(&folder.home, |topic| !self.are_needed(topic, &ours))?;
        }
        Ok(())
    }
}
