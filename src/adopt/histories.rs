//! If Kafka runs again after the swap, both brokers have given the same offsets to different records. People choose.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::folder::{Folder, Phase, State, lock_all, phase_of_all};
use super::{AdoptError, at, kraft, names, refuse, some_of};
use crate::config::BrokerConfig;

/// The base offset and the size of the newest segment of each partition, and of KRaft's log. Times of files say nothing:
/// people copy volumes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Ends(BTreeMap<String, (i64, u64)>);

impl Ends {
    pub(super) fn read(log_dir: &Path) -> Result<Self, AdoptError> {
        let mut ends = BTreeMap::new();
        for name in names(log_dir)? {
            let folder = log_dir.join(&name);
            let Some((topic, partition)) = name.rsplit_once('-') else { continue };
            let is_a_home = topic == "__cluster_metadata" && name != kraft::LOG;
            if is_a_home || partition.parse::<u32>().is_err() || !folder.is_dir() {
                continue;
            }
            if let Some((base_offset, path)) = kraft::segments(&folder)?.pop() {
                ends.insert(name, (base_offset, fs::metadata(&path).map_err(at(&path))?.len()));
            }
        }
        Ok(Self(ends))
    }

    /// The partitions that Kafka has written to. Files that are only missing are damage, and no history.
    fn changed_since(self, before: &Self) -> Vec<String> {
        let is_changed =
            |(name, now): &(String, (i64, u64))| before.0.get(name).is_none_or(|then| now.0 >= then.0 && now != then);
        self.0.into_iter().filter(is_changed).map(|(name, _)| name).collect()
    }
}

/// The partitions that Kafka has written to since the swap.
pub(super) fn changed(folders: &[Folder]) -> Result<Vec<String>, AdoptError> {
    let mut changed = Vec::new();
    for folder in folders {
        if let Some(state) = folder.state()? {
            changed.extend(Ends::read(&folder.path)?.changed_since(&state.ends));
        }
    }
    Ok(changed)
}

/// Refuses folders with two histories.
pub(super) fn check_single(folders: &[Folder]) -> Result<(), AdoptError> {
    let changed = changed(folders)?;
    if changed.is_empty() {
        return Ok(());
    }
    let paths = folders.iter().map(|folder| folder.path.display().to_string()).collect::<Vec<_>>().join(" ");
    refuse(format!(
        "there are two histories, because Kafka has run since Ottla adopted its data. It has changed {}. Choose one, the same on all nodes, and start again:\n  \
         ottla adopt --keep kafka {paths}\n    goes on from where Kafka is now. What Ottla has written is set aside.\n  \
         ottla adopt --keep ottla {paths}\n    goes on from where Ottla was. What Kafka has written since is not served.",
        some_of(changed)
    ))
}

pub(super) const NO_WAY_BACK: &str =
    "`ottla adopt --finish` has ended the way back. Use MirrorMaker to copy the topics to a new Kafka";
pub(super) const HALF_BACK: &str = "`ottla adopt --back` did not get to its end: run it again";

/// `ottla adopt --keep kafka`
pub fn keep_kafka(config: &BrokerConfig, is_forced: bool) -> Result<Vec<String>, AdoptError> {
    let folders = Folder::all(config);
    let _locks = lock_all(&folders)?;
    match phase_of_all(&folders, is_forced)? {
        Phase::Finishing | Phase::Finished => return refuse(NO_WAY_BACK),
        Phase::GoingBack => return refuse(HALF_BACK),
        Phase::Importing | Phase::Imported | Phase::Serving | Phase::Abandoned => abandon(&folders)?,
    }
    Ok(vec![
        "Kafka's history counts. The next start of Ottla adopts it, and sets its own earlier files aside.".to_owned(),
    ])
}

/// From now on the folders are Kafka's again.
pub(super) fn abandon(folders: &[Folder]) -> Result<(), AdoptError> {
    folders.iter().try_for_each(|folder| folder.enter(Phase::Abandoned))?;
    folders.iter().try_for_each(Folder::remove_barrier)
}

/// `ottla adopt --keep ottla`
pub fn keep_ottla(config: &BrokerConfig, is_forced: bool) -> Result<Vec<String>, AdoptError> {
    let folders = Folder::all(config);
    let _locks = lock_all(&folders)?;
    if !matches!(phase_of_all(&folders, is_forced)?, Phase::Imported | Phase::Serving) || changed(&folders)?.is_empty()
    {
        return refuse(
            "there is only one history, so there is nothing to choose. `ottla adopt --check` says whose it is",
        );
    }
    for folder in &folders {
        if let Some(state) = folder.state()? {
            folder.note(&State { ends: Ends::read(&folder.path)?, has_diverged: true, ..state })?;
        }
    }
    Ok(vec![
        "Ottla's history counts. `ottla adopt --back` is not possible any more.".to_owned(),
        "Run `ottla store check` before you start: it finds adopted records that Kafka has deleted or compacted meanwhile.".to_owned(),
    ])
}
