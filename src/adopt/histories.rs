//! If Kafka runs again after the swap, both brokers have given the same offsets to different records. People choose.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::folder::{Folder, Phase, State, check_all_there, check_one_adoption, lock_all, phase_of_all, states};
use super::guards::{self, Guards};
use super::{AdoptError, at, borrowed, failed, kraft, names, records, refuse, some_of};
use crate::config::BrokerConfig;
use crate::config::kafka_folder::{FIRST_SET_ASIDE, folder_name};
use crate::config::meta_properties::try_siblings;
use crate::records::KafkasFiles;
use crate::types::path_ext::PathExt;

/// A note that says that people have chosen Ottla's history.
const CHOSEN: &str = "chosen.json";

/// The base offset and the size of the newest segment of each partition, and of KRaft's log. Times of files say nothing:
/// people copy volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ends(BTreeMap<String, (i64, u64)>);

impl Ends {
    pub(super) fn read(log_dir: &Path) -> Result<Self, AdoptError> {
        let mut ends = BTreeMap::new();
        for name in names(log_dir)? {
            let folder = log_dir.join(&name);
            let Some((topic, partition)) = name.rsplit_once('-') else { continue };
            let is_a_home = topic == "__cluster_metadata" && name != kraft::LOG;
            if is_a_home || partition.parse::<u32>().is_err() || folder.is_there_as_file() {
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
    let problem = if let Some(folder) = without_state(folders)?.first() {
        let home = folder.home.display();
        format!(
            "{home}/adoption/state.json is missing. Kafka may have run since the swap, so there may be two histories"
        )
    } else if changed.is_empty() {
        return Ok(());
    } else {
        format!(
            "there are two histories, because Kafka has run since Ottla adopted its data. It has changed {}",
            some_of(changed)
        )
    };

    let paths = folders.iter().map(|folder| folder.path.display().to_string()).collect::<Vec<_>>().join(" ");
    refuse(format!(
        "{problem}. Choose one, the same on all nodes, and start again:\n  \
         ottla adopt --keep kafka {paths}\n    goes on from where Kafka is now. What Ottla has written is set aside.\n  \
         ottla adopt --keep ottla {paths}\n    goes on from where Ottla was. What Kafka has written since is not served."
    ))
}

fn without_state(folders: &[Folder]) -> Result<Vec<&Folder>, AdoptError> {
    let mut found = Vec::new();
    for folder in folders {
        if folder.state()?.is_none() && records::is_on_trial(&folder.home)? {
            found.push(folder);
        }
    }
    Ok(found)
}

/// Replaces lost states with ones in which Kafka has changed every partition. So people can choose.
fn replace_lost_states(folders: &[Folder]) -> Result<(), AdoptError> {
    for folder in without_state(folders)? {
        let like = states(folders)?.pop().map_or_else(|| guessed_state(folder, folders), Ok)?;

        // The lost state may have been one after `--back`.
        if like.phase == Phase::Serving {
            borrowed::restore(folder)?;
            records::take_replaced(&folder.home)?;
        }
        folder.note(&State { ends: Ends::default(), ..like })?;
    }
    Ok(())
}

/// What the other files of a folder tell.
fn guessed_state(folder: &Folder, named: &[Folder]) -> Result<State, AdoptError> {
    let used = try_siblings(&folder.home).map_err(failed)?;
    let used: Vec<Folder> = used.into_iter().map(|(_, home)| Folder::at(home)).collect();
    let all = if used.len() > named.len() { used } else { named.to_vec() };

    Ok(State {
        phase: if folder.has_served()? { Phase::Serving } else { Phase::Imported },
        folders: all.into_iter().filter(Folder::is_kafkas).map(|folder| folder.path).collect(),
        is_alone: false,
        ends: Ends::default(),
        has_changed: false,
        is_change_known: false,
        guards: folder.read(guards::COPY)?.unwrap_or_else(|| Guards { is_unknown: true, ..Guards::default() }),
        levels: Vec::new(),
    })
}

pub(super) const NO_WAY_BACK: &str =
    "`ottla adopt --finish` has ended the way back. Use MirrorMaker to copy the topics to a new Kafka";
pub(super) const HALF_BACK: &str = "`ottla adopt --back` did not get to its end: run it again";

/// `ottla adopt --keep kafka`
pub fn keep_kafka(config: &BrokerConfig, is_forced: bool) -> Result<Vec<String>, AdoptError> {
    let folders = Folder::all(config);
    let _locks = lock_all(&folders)?;
    if without_state(&folders)?.iter().any(|folder| folder.may_have_barrier()) {
        return refuse(
            "the state of the adoption is lost, and `--back` or `--finish` may have changed only a part of Kafka's files. Run `ottla adopt --keep ottla`, and then repeat that command with --force",
        );
    }

    replace_lost_states(&folders)?;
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

/// Kafka's files have Ottla's history now. A later change shows that Kafka has run.
pub(super) fn note_given_back(folder: &Folder) -> Result<(), AdoptError> {
    let Some(state) = folder.state()? else { return Ok(()) };
    folder.note(&State { ends: Ends::read(&folder.path)?, has_changed: false, is_change_known: false, ..state })
}

pub(super) fn kafkas_files(folders: &[Folder]) -> Result<KafkasFiles, AdoptError> {
    let is_chosen = folders.iter().map(|folder| folder.try_has_note(CHOSEN)).collect::<Result<Vec<_>, _>>()?;
    Ok(if states(folders)?.iter().any(State::has_diverged) {
        KafkasFiles::Diverged
    } else if is_chosen.contains(&true) {
        KafkasFiles::GivenBefore
    } else {
        KafkasFiles::AsAtTheSwap
    })
}

pub(super) const BRING_BACK: &str = "To go on with a folder that a start has set aside, stop all nodes. In each log directory, rename Ottla's present folder, such as __cluster_metadata-1, to a free number from 2000 on, and give its name to the earlier one, such as __cluster_metadata-1000. Then run `ottla adopt --keep ottla` on every node";

/// `ottla adopt --keep ottla`. It also undoes `--back`, and changes none of Kafka's files.
pub fn keep_ottla(config: &BrokerConfig, is_forced: bool) -> Result<Vec<String>, AdoptError> {
    let mut folders = Folder::every(config);
    folders.retain(|folder| folder.is_kafkas() || folder.has_notes());
    let _locks = lock_all(&folders)?;
    check_one_adoption(&folders)?;
    replace_lost_states(&folders)?;

    let has_only_new_disks = !folders.is_empty() && !folders.iter().any(Folder::is_kafkas);
    let phase = if has_only_new_disks { Phase::Serving } else { phase_of_all(&folders, is_forced)? };
    // In a cluster, people run the command on every node, whatever has happened there.
    let is_in_cluster = states(&folders)?.iter().all(|state| !state.is_alone);
    let has_choice = match phase {
        Phase::GoingBack => return refuse(HALF_BACK),
        Phase::Importing | Phase::Finishing | Phase::Finished => false,
        Phase::Imported => !changed(&folders)?.is_empty(),
        Phase::Serving => is_in_cluster || !changed(&folders)?.is_empty(),
        Phase::Abandoned => !folders.iter().map(Folder::has_served).collect::<Result<Vec<_>, _>>()?.contains(&false),
    };
    if !has_choice {
        return refuse(format!(
            "there is only one history, so there is nothing to choose. `ottla adopt --check` says whose it is. {BRING_BACK}"
        ));
    }

    if phase == Phase::Abandoned {
        check_all_there(&Folder::present(config), is_forced)?;
    }

    let next = if phase == Phase::Abandoned { Phase::Serving } else { phase };
    folders.iter().filter(|folder| folder.may_have_notes()).try_for_each(|folder| choose(folder, next))?;

    let mut lines =
        vec!["Ottla's history counts. In a cluster, run this on every node before you start Ottla.".to_owned()];
    if kafkas_files(&folders)? == KafkasFiles::Diverged {
        lines.push("What Kafka has written stays in its files. `ottla adopt --back --force` sets that aside, and gives Kafka Ottla's history.".to_owned());
    }
    lines.push("If Kafka has run, run `ottla store check` first: it finds adopted records that Kafka has deleted or compacted meanwhile.".to_owned());
    let has_earlier_home = folders.iter().any(|folder| folder.path.join(folder_name(FIRST_SET_ASIDE)).is_there());
    lines.extend(has_earlier_home.then(|| format!("This is the history since the last adoption. {BRING_BACK}.")));
    Ok(lines)
}

/// The phase changes last, so a repetition after a crash completes this.
fn choose(folder: &Folder, phase: Phase) -> Result<(), AdoptError> {
    folder.write(CHOSEN, &(), 0o644)?;
    let Some(state) = folder.state()? else { return Ok(()) };
    let has_gone_back = matches!(state.phase, Phase::Abandoned | Phase::GoingBack);
    if has_gone_back {
        borrowed::restore(folder)?;
        records::take_replaced(&folder.home)?;
        folder.restore_earlier_notes()?;
    }
    borrowed::update(folder)?;

    let ends = Ends::read(&folder.path)?;
    // The update may have changed it.
    let state = folder.state()?.unwrap_or(state);
    let has_changed = state.has_changed || has_gone_back || ends != state.ends;
    let is_change_known = !state.has_diverged() && ends == state.ends;
    folder.note(&State { phase, ends, has_changed, is_change_known, ..state })
}
