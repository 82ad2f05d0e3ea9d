//! `ottla adopt --finish`: ends the way back, so that the adopted records become ordinary ones.
//!
//! The command notes the wish in the folders. Whoever has the stores carries it out: the running broker, or the command.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::folder::{
    Folder, NOTE_BYTES, Phase, USED_INHERITANCE, may_have_store, phase, phase_of_all, remove, states, with_stores,
};
use super::histories::{self, HALF_BACK};
use super::records::BEHIND_LINK;
use super::{AdoptError, at, back, borrowed, failed, kraft, names, records, refuse, start};
use crate::config::BrokerConfig;
use crate::config::meta_properties::{QUORUM, siblings};
use crate::store::io::borrowed::{KEPT, read_list};
use crate::store::{RecordStore, spare};
use crate::types::path_ext::PathExt;

/// How long the command waits for a running broker.
const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(100);

/// Returns what to tell people.
pub fn run(config: &BrokerConfig, is_forced: bool) -> Result<Vec<String>, AdoptError> {
    let folders = Folder::all(config);
    let _kafka = folders.iter().map(Folder::lock_kafka_out).collect::<Result<Vec<_>, _>>()?;
    let locks = folders.iter().map(Folder::try_lock).collect::<Result<Option<Vec<_>>, _>>()?;
    let homes: Vec<_> = folders.iter().map(|folder| folder.home.clone()).filter(|home| may_have_store(home)).collect();
    if locks.is_some() {
        folders.iter().try_for_each(borrowed::restore)?;
    }

    match phase_of_all(&folders, is_forced)? {
        Phase::GoingBack => return refuse(HALF_BACK),
        Phase::Importing | Phase::Imported | Phase::Abandoned => {
            return refuse("Ottla does not serve this data yet: start it first, and see that all is there");
        }
        Phase::Finishing | Phase::Finished => {
            check_none_is_kafkas(&folders)?;
            folders.iter().try_for_each(Folder::raise_barrier)?;
        }
        Phase::Serving => {
            histories::check_single(&folders)?;
            if !is_forced {
                start::check_resumable(&folders)?;
                check_metadata(config, &folders)?;
            }
            if locks.is_some() {
                with_stores(config, &homes, |stores| {
                    stores.iter().try_for_each(|store| store.check_borrowed().map_err(failed))
                })?;
            } else if let Some(home) = homes.iter().find(|home| !is_open(home)) {
                return refuse(format!(
                    "the broker does not serve {}, so Kafka's files may be needed. `ottla why` gives the reason",
                    home.display()
                ));
            } else if back::has_read_only_store(config) {
                return refuse(
                    "a log directory is read-only, so Kafka's files may be needed. `ottla why` gives the reason",
                );
            }

            folders.iter().try_for_each(Folder::raise_barrier)?;
            // One note is enough, and from then on only one process writes.
            folders
                .iter()
                .filter(|folder| folder.has_notes())
                .take(1)
                .try_for_each(|folder| folder.enter(Phase::Finishing))?;
        }
    }
    if locks.is_some() {
        with_stores(config, &homes, |stores| carry_out(&folders, stores))?;
    }
    let deadline = Instant::now() + PATIENCE;
    while states(&folders)?.iter().any(|state| state.phase != Phase::Finished) {
        if Instant::now() > deadline {
            return Err(failed("the broker has not finished the adoption yet. It keeps trying, and its log says why"));
        }
        std::thread::sleep(PAUSE);
    }
    let mut lines = vec![
        "The adoption is finished. Kafka cannot start on these folders any more.".to_owned(),
        "While the broker runs, it copies the adopted records into its own files. Its log shows the progress."
            .to_owned(),
    ];
    for folder in &folders {
        let all = records::kept_folders(&folder.path)?.into_iter();
        let (links, kept): (Vec<_>, Vec<_>) = all.partition(|name| folder.path.join(name).is_symlink());
        if !links.is_empty() {
            lines.push(format!(
                "These links in {} are left: {}. {BEHIND_LINK}.",
                folder.path.display(),
                links.join(", ")
            ));
        }
        if !kept.is_empty() {
            lines.push(format!(
                "These folders in {} may have records that Ottla does not serve: {}. `ottla dump-log --print-data-log --files FILE` prints them. Remove the folders if their topics lack no records and `ottla store check` finds no damage.",
                folder.path.display(),
                kept.join(", ")
            ));
        }
    }
    lines.extend(super::defaults::were_old(&folders)?.then(|| super::defaults::ENDED.to_owned()));
    Ok(lines)
}

/// One finished folder stands for all in [`phase`]. But Kafka may have newer records in another one.
fn check_none_is_kafkas(folders: &[Folder]) -> Result<(), AdoptError> {
    let mut serving = Vec::new();
    for folder in folders {
        match folder.state()?.map(|state| state.phase) {
            Some(Phase::Importing | Phase::GoingBack | Phase::Abandoned) => {
                return refuse(format!(
                    "the adoption is finished in some of these folders, but Ottla does not serve {}. Name only the log.dirs of one broker",
                    folder.path.display()
                ));
            }
            Some(Phase::Imported | Phase::Serving) => serving.push(folder.clone()),
            Some(Phase::Finishing | Phase::Finished) | None => {}
        }
    }

    let checked = histories::check_single(&serving);
    if checked.as_ref().is_err_and(AdoptError::is_refusal) {
        // Kafka's history cannot be chosen any more, and the commands refuse a finished folder.
        let paths = serving.iter().map(|folder| folder.path.display().to_string()).collect::<Vec<_>>().join(" ");
        return refuse(format!(
            "the adoption is finished in other folders, but Kafka may have run in {paths} since the swap. Copy the records that you need from its segments. Then stop the broker, run `ottla adopt --keep ottla --force {paths}`, and finish again"
        ));
    }
    checked
}

/// Refuses if a single node has lost its metadata. In a cluster, other nodes have them.
fn check_metadata(config: &BrokerConfig, folders: &[Folder]) -> Result<(), AdoptError> {
    let named = Folder::every(config).into_iter().map(|folder| folder.home);
    let used = folders.iter().flat_map(|folder| siblings(&folder.home)).map(|(_, home)| home);
    if named.chain(used).any(|home| home.join(QUORUM).is_there())
        || states(folders)?.iter().any(|state| !state.is_alone)
    {
        return Ok(());
    }
    refuse(
        "Ottla's metadata (quorum/) are missing, so Kafka's may be the only ones. Put that folder back. If it is in another metadata.log.dir, add --force",
    )
}

/// Whether a process has the store's lock.
fn is_open(home: &Path) -> bool {
    File::open(home.join("LOCK")).is_ok_and(|file| file.try_lock_shared().is_err())
}

/// Finishes the adoption if somebody has asked for that. Returns whether nothing is left to do.
pub fn carry_out(folders: &[Folder], stores: &[Arc<dyn RecordStore>]) -> Result<bool, AdoptError> {
    // The barrier comes first, and it is cheaper to look for.
    if !folders.iter().any(Folder::may_have_barrier)
        || !matches!(phase(&states(folders)?), Some(Phase::Finishing | Phase::Finished))
    {
        return Ok(false);
    }
    check_none_is_kafkas(folders)?;
    for folder in folders {
        if folder.state()?.is_none_or(|state| state.phase == Phase::Finished) {
            let links = folder.home.join(KEPT);
            if links.is_there() && read_list(&folder.home).is_ok_and(|paths| paths.is_empty()) {
                tracing::warn!(path = %links.display(), "Ottla 0.2 has finished the adoption, and left links to Kafka's segments. If `ottla store check` finds nothing missing, remove this folder to free their space");
            }
            continue;
        }
        folder.enter(Phase::Finishing)?;
        // This folder stays, empty. Without it, an older Ottla would take the log directory for a new one.
        let log = folder.path.join(kraft::LOG);
        if log.is_symlink() {
            // If this log directory is a copy, the link leads to the original's metadata.
            remove(&folder.path, kraft::LOG)?;
        }
        spare::lend(&folder.home, NOTE_BYTES, || std::fs::create_dir_all(&log)).map_err(at(&log))?;
        names(&log)?.iter().try_for_each(|name| remove(&log, name))?;
        if let Some(store) = stores.iter().find(|store| store.path() == folder.home) {
            // Only one copy of each segment stays, unless the other is set aside now.
            borrowed::update(folder)?;
            folder.forget(borrowed::COPY)?;
            records::finish(&**store)?;
        }
        remove(&folder.path, "bootstrap.checkpoint")?;
        folder.forget(USED_INHERITANCE)?;
        folder.enter(Phase::Finished)?;
        tracing::info!(log_dir = %folder.path.display(), "the adoption is finished: Kafka cannot come back");
    }
    Ok(true)
}
