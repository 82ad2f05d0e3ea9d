//! `ottla adopt --back`: gives Kafka the records and the committed offsets that were written since the swap.

use std::collections::BTreeSet;

use super::folder::{Folder, Phase, has_store, lock_all, phase_of_all, states, with_stores};
use super::histories::{self, NO_WAY_BACK};
use super::records::{self, GivenBack};
use super::{AdoptError, Say, now_ms, progress, refuse, some_of};
use crate::cluster::Backup;
use crate::cluster::quorum::storage::DiskQuorumStore;
use crate::config::BrokerConfig;
use crate::config::meta_properties::QUORUM;
use crate::types::TopicIdPartition;

/// Returns what to tell people. After a crash, the same call goes on.
pub fn run(config: &BrokerConfig, say: Say) -> Result<Vec<String>, AdoptError> {
    let folders = Folder::all(config);
    let mut locks = lock_all(&folders)?;
    let mut lines = Vec::new();
    match phase_of_all(&folders)? {
        Phase::Finishing | Phase::Finished => return refuse(NO_WAY_BACK),
        Phase::Importing | Phase::Imported | Phase::Abandoned => {}
        Phase::GoingBack => install(&folders)?,
        Phase::Serving => {
            for folder in &folders {
                locks.extend(folder.keep_kafka_out()?);
            }
            lines = describe(&stage(config, &folders, say)?, &folders);
            if states(&folders)?.iter().any(|state| !state.is_alone) {
                lines.push("Run this on every node before you start any Kafka.".to_owned());
            }
            install(&folders)?;
        }
    }
    histories::abandon(&folders)?;
    let homes = some_of(folders.iter().map(|folder| folder.home.display()));
    lines.push(format!(
        "Start Kafka now, and restart its clients. When you do not need Ottla's files any more, remove {homes}."
    ));
    Ok(lines)
}

/// Writes the new segments into the homes. If that fails, both brokers can still start.
fn stage(config: &BrokerConfig, folders: &[Folder], say: Say) -> Result<GivenBack, AdoptError> {
    histories::check_single(folders)?;
    if states(folders)?.iter().any(|state| state.has_diverged) {
        return refuse(
            "Kafka has run since the swap, so Ottla's records do not fit behind its own. Use MirrorMaker to copy them, or start Kafka without them",
        );
    }
    let mut directories = config.log_dirs();
    directories.retain(|directory| has_store(directory));
    let progress = progress("writing segments for Kafka", say);
    with_stores(config, &directories, |stores| Ok(records::give_back(stores, now_ms(), &progress)?))
}

/// Kafka must not start with only some of the new segments: offsets and transactions would not fit the records.
fn install(folders: &[Folder]) -> Result<(), AdoptError> {
    folders.iter().try_for_each(Folder::raise_barrier)?;
    folders.iter().try_for_each(|folder| folder.enter(Phase::GoingBack))?;
    for folder in folders.iter().filter(|folder| has_store(&folder.home)) {
        records::install(&folder.home)?;
    }
    Ok(())
}

fn describe(given: &GivenBack, folders: &[Folder]) -> Vec<String> {
    let mut lines =
        vec![format!("Kafka has got {} bytes of new records in {} partitions.", given.bytes, given.partitions)];
    if !given.left_behind.is_empty() {
        // Only a controller knows the names.
        let quorum = folders.iter().map(|folder| folder.home.join(QUORUM)).find(|path| path.exists());
        let image = quorum.and_then(|path| Some(Backup::read(&DiskQuorumStore::open(&path).ok()?).ok()?.image));
        let name = |id: &TopicIdPartition| match image.as_ref().and_then(|image| image.topic_name(&id.topic_id)) {
            Some(topic) => format!("{topic}-{}", id.partition),
            None => id.to_string(),
        };
        let names = Vec::from_iter(given.left_behind.iter().map(name).collect::<BTreeSet<_>>()).join(", ");
        lines.push(format!(
            "WARNING: Kafka does not know these partitions, so their records stay in Ottla's files: {names}."
        ));
    }
    if !given.deleted.is_empty() {
        lines.push(format!("Kafka still has these partitions, which were deleted since: {}.", some_of(&given.deleted)));
    }
    lines.push("Kafka's settings, users and ACLs are as they were at the swap. Repeat your changes there.".to_owned());
    lines
}
