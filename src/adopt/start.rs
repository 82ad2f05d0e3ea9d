//! What a start does in Kafka's log directories, before the node opens anything.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use tracing::{info, warn};

use super::folder::{
    Folder, Phase, State, check_not_partly_given_back, check_one_adoption, is_used, lock_all, may_be_used, phase,
    states, with_stores,
};
use super::guards::{self, Guards};
use super::histories::{self, BRING_BACK, Ends, HALF_BACK};
use super::records::side_files::CLEAN_STOP;
use super::{AdoptError, Plan, borrowed, defaults, failed, kraft, now_ms, overrides, progress, records, refuse};
use crate::cluster::metadata::record::Record;
use crate::cluster::{Inheritance, MetadataImage};
use crate::config::BrokerConfig;
use crate::config::kafka_folder::TIMESTAMP_DIFFERENCE;
use crate::config::meta_properties::{self, MetaProperties};
use crate::types::path_ext::PathExt;

pub(super) const WAY_BACK: &str = "Kafka's files stay as they are. To go back, stop the clients and Ottla, run `ottla adopt --back`, and start Kafka. \
    Without that command, Kafka goes on from the swap, and Ottla's folder holds the space of old segments until you remove it. When you are sure, run `ottla adopt --finish`: until then, deleting adopted records frees no space";

/// The adopted folders of a running node. Kafka cannot start in them while this exists.
#[derive(Debug, Default)]
pub struct Adopted {
    pub folders: Vec<Folder>,
    /// Kafka's metadata, if this node has not seen them in its quorum yet.
    pub inheritance: Option<Arc<Inheritance>>,
    locks: Vec<File>,
}

fn log(line: &str) {
    info!("{line}");
}

impl Adopted {
    /// # Errors
    /// A refusal leaves the folders as they were.
    pub fn open(config: &BrokerConfig) -> Result<Self, AdoptError> {
        let folders = Folder::all(config);
        let mut adopted = Self { locks: lock_all(&folders)?, folders, inheritance: None };
        if is_new(&adopted.folders)? {
            adopted.adopt(config)?;
        } else {
            adopted.resume(config)?;
        }
        Ok(adopted)
    }

    /// Checks the disks that were added after the swap, too. `homes` are those that the node is going to use: a failed disk
    /// stays offline, and cannot be checked.
    ///
    /// # Errors
    /// A refusal, if one is left from an earlier adoption.
    pub fn check_disks(&self, homes: &[PathBuf]) -> Result<(), AdoptError> {
        if self.folders.is_empty() {
            return Ok(());
        }
        check_one_adoption(&Vec::from_iter(homes.iter().cloned().map(Folder::at)))
    }

    /// Whether [`Self::open`] would begin an adoption.
    ///
    /// # Errors
    /// A refusal, if a broker runs in the folders.
    pub fn is_pending(config: &BrokerConfig) -> Result<bool, AdoptError> {
        let folders = Folder::all(config);
        let _locks = lock_all(&folders)?;
        is_new(&folders)
    }

    /// The configuration with the defaults of the adopted Kafka.
    pub fn with_kafkas_defaults(&self, config: Arc<BrokerConfig>) -> Result<Arc<BrokerConfig>, AdoptError> {
        let is_on_trial = matches!(phase(&states(&self.folders)?), Some(Phase::Imported | Phase::Serving));
        let may_matter = is_on_trial || config.static_settings().contains(TIMESTAMP_DIFFERENCE);
        if may_matter && defaults::were_old(&self.folders)? {
            defaults::keep(&config, is_on_trial).map(Arc::new)
        } else {
            Ok(config)
        }
    }

    fn keep_kafka_out(&mut self) -> Result<(), AdoptError> {
        for folder in &self.folders {
            self.locks.extend(folder.keep_kafka_out()?);
        }
        Ok(())
    }

    fn adopt(&mut self, config: &BrokerConfig) -> Result<(), AdoptError> {
        let ends = self.folders.iter().map(|folder| Ends::read(&folder.path)).collect::<Result<Vec<_>, _>>()?;
        let plan = Plan::for_start(config, &self.folders, log)?;
        let obstacles = [plan.obstacles.clone(), plan.demands(config)].concat();
        if !obstacles.is_empty() {
            return refuse(format!("cannot adopt Kafka's data, which stays as it is:\n- {}", obstacles.join("\n- ")));
        }
        let inheritance = plan.inheritance()?;
        self.keep_kafka_out()?;
        self.set_earlier_homes_aside()?;
        let paths: Vec<_> = self.folders.iter().map(|folder| folder.path.clone()).collect();
        for (folder, ends) in self.folders.iter().zip(ends) {
            let (is_alone, guards) = (plan.is_alone(config), plan.guards());
            folder.note(&State {
                phase: Phase::Importing,
                folders: paths.clone(),
                is_alone,
                ends,
                has_changed: false,
                is_change_known: false,
                levels: plan.levels(),
                guards,
            })?;
        }
        for folder in &self.folders {
            folder.clear_home()?;
            meta_properties::write(&folder.home, &MetaProperties::new(plan.cluster_id.as_str(), plan.node_id))
                .map_err(failed)?;
            folder.keep_inheritance(&inheritance)?;
            defaults::note(folder, &plan.metadata)?;
            overrides::note_swap(folder, config, plan.needed_settings.keys())?;
        }
        let progress = progress("adopting Kafka's records", log);
        for (home, survey) in &plan.surveys {
            with_stores(config, std::slice::from_ref(home), |stores| {
                for store in stores {
                    records::import(survey, &**store, &|log| Some(plan.target(config, log)), now_ms(), &progress)?;
                }
                Ok(())
            })?;
        }
        if !histories::changed(&self.folders)?.is_empty() {
            return refuse("Kafka's files have changed while Ottla read them: stop Kafka, and start Ottla again");
        }
        self.folders.iter().try_for_each(|folder| folder.enter(Phase::Imported))?;
        info!("adopted {}", plan.origin());
        plan.contents().iter().for_each(|line| log(line));
        plan.notes.iter().for_each(|note| warn!("{note}"));
        log(WAY_BACK);
        self.inheritance = Some(Arc::new(inheritance));
        Ok(())
    }

    fn set_earlier_homes_aside(&self) -> Result<(), AdoptError> {
        let is_abandoned = phase(&states(&self.folders)?) == Some(Phase::Abandoned);
        if is_abandoned {
            histories::abandon(&self.folders)?;
        }
        for folder in &self.folders {
            // Only what has surely served nobody may be removed.
            if folder.state()?.map_or_else(|| may_be_used(&folder.home), |_| is_abandoned) {
                let place = folder.set_home_aside(&self.folders)?;
                warn!(path = %place.display(), "set aside the files of Ottla's earlier run. Keep them until you have seen that no record is missing. {BRING_BACK}");
            }
        }
        Ok(())
    }

    fn resume(&mut self, config: &BrokerConfig) -> Result<(), AdoptError> {
        let states = states(&self.folders)?;
        let phase = phase(&states);
        self.folders.iter().try_for_each(borrowed::restore)?;
        if matches!(phase, Some(Phase::Finishing | Phase::Finished)) {
            return self.folders.iter().try_for_each(Folder::raise_barrier);
        }
        check_resumable(&self.folders)?;
        if let Some(why) = states.iter().find_map(|state| state.guards.missing_in(config)) {
            return refuse(why);
        }
        self.keep_kafka_out()?;
        match phase {
            Some(Phase::Imported) => {
                let found = self.folders.iter().find_map(|folder| folder.inheritance().transpose()).transpose()?;
                if found.is_none() || states.iter().any(|state| state.folders.len() > states.len()) {
                    return refuse(
                        "a part of the adopted folders is missing: mount all of them, or adopt them anew after `ottla adopt --keep kafka`",
                    );
                }
                self.inheritance = found.map(Arc::new);
            }
            Some(_) => {
                self.note_serving()?;
                self.folders.iter().try_for_each(Folder::forget_lacks)?;
                // A command was killed before it had decided anything.
                self.folders.iter().try_for_each(Folder::remove_leftover_barrier)?;
                log(WAY_BACK);
            }
            None => {
                warn!(
                    "the state of the adoption is missing, so Ottla cannot tell whether Kafka has run here since. To free Kafka's segments, make a backup and restore it"
                )
            }
        }
        Ok(())
    }

    /// Checks that the quorum goes on from this node's history. From then on, only the quorum has the metadata.
    ///
    /// # Errors
    /// When it has another history.
    pub fn joined(&self, image: &MetadataImage, config: &BrokerConfig) -> Result<(), AdoptError> {
        let Some(inheritance) = &self.inheritance else { return Ok(()) };
        if image.broker(config.node_id).is_some() {
            return refuse(format!(
                "this node has adopted Kafka's data anew, but its cluster goes on with Ottla's history. {BRING_BACK}. To give up Ottla's history instead, run `ottla adopt --keep kafka` on each"
            ));
        }
        let is_known = |record: &Record| match record {
            Record::TopicCreated { id, .. } => Some(image.topic_by_id(id).is_some()),
            _ => None,
        };
        if inheritance.records.iter().filter_map(is_known).max() == Some(false) {
            return refuse(
                "the controllers know none of the topics that Kafka had on this node. Stop all nodes, and start the controllers on the folders of Kafka's controllers. After ZooKeeper, make the brokers the controllers",
            );
        }
        // Another node may have had newer metadata.
        if let Some(why) = (Guards { has_acls: !image.acls().is_empty(), ..Guards::default() }).missing_in(config) {
            return refuse(why);
        }
        self.bar_second_trial(inheritance)?;
        self.note_serving()
    }

    /// After an earlier way back, Kafka's log has higher epochs than the next way back can write. So a controller that
    /// missed `--back` could be elected, and would bring back the metadata from before this trial.
    fn bar_second_trial(&self, inheritance: &Inheritance) -> Result<(), AdoptError> {
        let has_gone_back = i64::from(inheritance.position.0) >= kraft::write::FIRST_EPOCH;
        if has_gone_back && states(&self.folders)?.iter().any(|state| !state.is_alone) {
            self.folders.iter().try_for_each(Folder::raise_lasting_barrier)?;
            warn!(
                "Kafka cannot start on this node until `ottla adopt --back` has run here, because this cluster has gone back before"
            );
        }
        Ok(())
    }

    /// Whether Kafka has not stopped cleanly, so that a power failure may have taken records that other brokers have.
    pub fn may_lack_replicated_records(&self, config: &BrokerConfig) -> bool {
        let is_replicated = |record: &Record| match record {
            Record::TopicCreated { partitions, .. } => partitions.iter().any(|state| state.replicas.len() > 1),
            _ => false,
        };
        let has_replicas = self.inheritance.iter().flat_map(|inheritance| &inheritance.records).any(is_replicated);
        let mut with_records = self.folders.iter().filter(|folder| config.log_dirs().contains(&folder.home));
        has_replicas && with_records.any(|folder| !folder.path.join(CLEAN_STOP).is_there())
    }

    fn note_serving(&self) -> Result<(), AdoptError> {
        self.folders.iter().try_for_each(|folder| folder.enter(Phase::Serving))?;
        for folder in self.folders.iter().filter(|folder| !folder.has_note(guards::COPY)) {
            let Some(state) = folder.state()? else { continue };
            if let Err(error) = folder.write(guards::COPY, &state.guards, 0o644) {
                warn!(%error, "cannot keep a copy of how Kafka was protected; the next start tries again");
            }
        }

        self.folders.iter().try_for_each(Folder::retire_inheritance)
    }
}

/// Whether a start begins with what Kafka's files have now.
pub(super) fn is_new(folders: &[Folder]) -> Result<bool, AdoptError> {
    let states = states(folders)?;
    // A new adoption sets all earlier homes aside.
    if !states.iter().all(|state| matches!(state.phase, Phase::Importing | Phase::Imported | Phase::Abandoned)) {
        check_one_adoption(folders)?;
    }
    check_not_partly_given_back(&states)?;
    Ok(match phase(&states) {
        None if folders.iter().any(|folder| folder.may_have_barrier() && !is_used(&folder.home)) => {
            let homes = super::some_of(folders.iter().map(|folder| folder.home.display()));
            return refuse(format!(
                "Ottla's files are missing: {homes}. Put them back, restore a backup, or set log.dirs to an empty folder"
            ));
        }
        // Somebody may have put a backup in the place of the home.
        None => !folders.iter().any(|folder| may_be_used(&folder.home)),
        Some(Phase::Importing | Phase::Abandoned) => true,
        // Nobody was served, and no other node counts on this one's vote.
        Some(Phase::Imported) => states.iter().all(|state| state.is_alone),
        Some(Phase::Serving | Phase::GoingBack | Phase::Finishing | Phase::Finished) => false,
    })
}

/// Refuses adopted folders on which Ottla cannot go on.
pub(super) fn check_resumable(folders: &[Folder]) -> Result<(), AdoptError> {
    if phase(&states(folders)?) == Some(Phase::GoingBack) {
        return refuse(HALF_BACK);
    }
    for folder in folders {
        if folder.state()?.is_none() && !is_used(&folder.home) {
            return refuse(format!(
                "{} is missing, but the other log directories are adopted. Put it back, or take its directory out of log.dirs. To begin again from Kafka's files, run `ottla adopt --keep kafka`",
                folder.home.display()
            ));
        }
    }
    histories::check_single(folders)
}
