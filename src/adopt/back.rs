//! `ottla adopt --back`: gives Kafka the records and the committed offsets that were written since the swap.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::folder::{Folder, Phase, has_store, lock_all, phase_of_all, states, with_stores};
use super::histories::{self, NO_WAY_BACK};
use super::lacks::{self, Lacks};
use super::records::{self, GivenBack};
use super::{AdoptError, Say, now_ms, progress, refuse, some_of};
use crate::cluster::quorum::storage::DiskQuorumStore;
use crate::cluster::{Backup, MetadataImage};
use crate::config::BrokerConfig;
use crate::config::kafka_folder::configured;
use crate::config::meta_properties::{self, QUORUM, siblings};
use crate::types::TopicIdPartition;

pub(super) const IN_A_CLUSTER: &str = "WARNING: run `ottla adopt --back` on every node before you start any Kafka. All replicas must have been in sync when Ottla stopped: \
    Kafka does not know which ones were behind, and loses records if it elects one. If a node was behind, start it after the others lead.";

/// Returns what to tell people. After a crash, the same call goes on.
pub fn run(config: &BrokerConfig, is_forced: bool, say: Say) -> Result<Vec<String>, AdoptError> {
    let folders = Folder::all(config);
    let mut locks = lock_all(&folders)?;
    let mut lines = Vec::new();
    match phase_of_all(&folders, is_forced)? {
        Phase::Finishing | Phase::Finished => return refuse(NO_WAY_BACK),
        Phase::Importing | Phase::Imported | Phase::Abandoned => {}
        Phase::GoingBack => install(&folders)?,
        Phase::Serving => {
            for folder in &folders {
                locks.extend(folder.keep_kafka_out()?);
            }
            let image = image(&folders);
            if !is_forced {
                check_changes(config, &folders, image.as_deref())?;
            }
            let lacks = match lacks_of(&folders, image.as_deref())? {
                None if !is_forced => return refuse(lacks::UNKNOWN),
                known => known.unwrap_or_default(),
            };
            lines = describe(&stage(config, &folders, &lacks, is_forced, say)?, image.as_deref());
            if states(&folders)?.iter().any(|state| !state.is_alone) {
                lines.push(IN_A_CLUSTER.to_owned());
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

/// Only a controller has the metadata on its disk.
fn image(folders: &[Folder]) -> Option<Arc<MetadataImage>> {
    let quorum = folders.iter().map(|folder| folder.home.join(QUORUM)).find(|path| path.exists())?;
    let store = DiskQuorumStore::open(&quorum).ok()?;
    Backup::read(&store).ok().map(|backup| backup.image)
}

/// From the last clean stop. After a crash, a controller's metadata tell the same.
fn lacks_of(folders: &[Folder], image: Option<&MetadataImage>) -> Result<Option<Lacks>, AdoptError> {
    let noted = folders.iter().find_map(|folder| folder.lacks().transpose()).transpose()?;
    let node_id = folders.iter().find_map(|folder| Some(meta_properties::read(&folder.home).ok()??.node_id));
    Ok(noted.or_else(|| Some(Lacks::of(node_id?, image?, image?))))
}

/// Refuses if Kafka would miss records, or get some that it cannot read.
fn check_changes(config: &BrokerConfig, folders: &[Folder], image: Option<&MetadataImage>) -> Result<(), AdoptError> {
    let named: BTreeSet<_> = config.log_dirs().into_iter().chain([config.metadata_log_dir()]).collect();
    if let Some(used) = folders.iter().map(|folder| siblings(&folder.home)).find(|used| used.len() > named.len()) {
        let used = some_of(used.iter().map(|(_, path)| configured(path).display()));
        return refuse(format!(
            "Ottla has used these folders: {used}. Name all of them. If one is lost for good, add --force"
        ));
    }
    let levels = states(folders)?.pop().map(|state| state.levels).unwrap_or_default();
    let raised = levels.iter().filter(|(name, level)| image.and_then(|image| image.feature_level(name)) > Some(*level));
    let raised = some_of(raised.map(|(name, _)| name));
    if raised.is_empty() {
        return Ok(());
    }
    refuse(format!(
        "these features were raised since the swap: {raised}. Kafka may fail to load the groups and transactions that have used them. To go back all the same, add --force"
    ))
}

/// Writes the new segments into the homes. If that fails, both brokers can still start.
fn stage(
    config: &BrokerConfig,
    folders: &[Folder],
    lacks: &Lacks,
    is_forced: bool,
    say: Say,
) -> Result<GivenBack, AdoptError> {
    histories::check_single(folders)?;
    if states(folders)?.iter().any(|state| state.has_diverged) {
        return refuse(
            "Kafka has run since the swap, so Ottla's records do not fit behind its own. Use MirrorMaker to copy them, or start Kafka without them",
        );
    }
    let mut directories = config.log_dirs();
    directories.retain(|directory| has_store(directory));
    let progress = progress("writing segments for Kafka", say);
    with_stores(config, &directories, |stores| {
        let inherited = records::inherited(stores)?;
        if !is_forced {
            lacks.check(&inherited)?;
        }
        let mut given = records::give_back(stores, now_ms(), &progress)?;
        let tiered: BTreeSet<_> = lacks.tiered.iter().map(|(id, _)| id).collect();
        given.left_behind.extend(given.left_empty.iter().filter(|id| tiered.contains(id)));
        Ok(given)
    })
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

fn describe(given: &GivenBack, image: Option<&MetadataImage>) -> Vec<String> {
    let mut lines =
        vec![format!("Kafka has got {} bytes of new records in {} partitions.", given.bytes, given.partitions)];
    if !given.left_behind.is_empty() {
        let name = |id: &TopicIdPartition| match image.and_then(|image| image.topic_name(&id.topic_id)) {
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
