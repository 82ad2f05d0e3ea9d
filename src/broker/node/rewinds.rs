//! Whether this broker's log directories went back in time (`cluster/decide/rewinds.rs`). Marks keep that until the quorum
//! knows it, because a start can fail before.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::warn;

use super::{last_run, overrules};
use crate::api::Broker;
use crate::cluster::decide::losses::FoundDirectory;
use crate::cluster::decide::rewinds::{Rewind, of_directories};
use crate::cluster::metadata::format::REWINDS_SINCE;
use crate::cluster::{ClusterError, MetadataImage};
use crate::config::BrokerConfig;
use crate::config::directory_history::{self, Mark};
use crate::config::directory_notes::DirectoryNotes;
use crate::config::meta_properties::LOST_END;
use crate::replica::Partition;
use crate::types::blocking::may_block;
use crate::types::path_ext::PathExt;

const FENCES: [(Mark, Rewind); 2] =
    [(Mark::FencesAfterPowerFailure, Rewind::Unsynced), (Mark::FencesAfterRestore, Rewind::Whole)];

/// The content of [`LOST_END`] if the only cause is a kill without proof. Then nobody is fenced.
const UNPROVEN_KILL: &str = "unproven kill";
/// Its content after a power failure. The store leaves that file too, also in a copy that was made without a snapshot.
pub(super) const POWER_FAILURE: &str = "power failure";

fn is_unused_backup(notes: &DirectoryNotes) -> bool {
    notes.is_backup() || notes.is_copy_of_running()
}

/// The directories are from a backup, and no start has got as far as to store the fences.
#[derive(Clone, Copy)]
pub(super) struct UnfinishedRestore {
    /// Whether an earlier start has registered.
    pub has_unstored_fences: bool,
}

pub(super) fn unfinished_restore(config: &BrokerConfig, all: &[DirectoryNotes]) -> Option<UnfinishedRestore> {
    let is_restored = |notes: &DirectoryNotes| {
        is_unused_backup(notes) || notes.has_mark(Mark::Restored) || notes.has_mark(Mark::LostWrites)
    };
    let has_unstored_fences = unfenced(all) == Some(Rewind::Whole);
    let is_unfinished = has_unstored_fences || last_run::of_log_dirs(config, all).into_iter().any(is_restored);
    is_unfinished.then_some(UnfinishedRestore { has_unstored_fences })
}

/// For a cluster whose upgrade is not finalised. The registration waits for this, so the mark is there before [`forget`].
pub(super) fn follow_restore(broker: &Broker, image: &MetadataImage) {
    if broker.transactions.follow_restore(image) {
        may_block(|| overrules::put(Mark::FencesAfterRestore, &broker.config().metadata_log_dir(), true));
    }
}

/// Call it before [`last_run::begin_all`], which removes the signs. With `needs_proof`, a kill counts as a power
/// failure unless the disk proves that it has not gone back. `configured_count` includes unreadable log directories.
pub(super) fn find(log_dirs: &[&DirectoryNotes], configured_count: usize, needs_proof: bool) -> Option<Rewind> {
    let of_directory = |notes: &&DirectoryNotes| {
        if notes.has_mark(Mark::LostWrites) {
            let is_partial = configured_count > 1 || notes.has_mark(Mark::KeptLaterWrites);
            return Some(if is_partial { Rewind::Partial } else { Rewind::Whole });
        }

        let is_restored = is_unused_backup(notes);
        if is_restored {
            overrules::put(Mark::Restored, notes.path(), true);
        }
        if is_restored || notes.has_mark(Mark::Restored) {
            return Some(Rewind::Whole);
        }

        may_have_lost_end(notes, needs_proof).then_some(Rewind::Unsynced)
    };
    log_dirs.iter().filter_map(of_directory).max()
}

/// The quorum notices an older copy by its id and its registrations. But a repair hides these, and a deleted `quorum/`
/// changes the id. Call it with [`find`].
pub(super) fn find_hidden(broker: &Broker, log_dirs: &[&DirectoryNotes]) -> Option<Rewind> {
    let image = broker.cluster.image();
    let of_directory = |notes: &&DirectoryNotes| {
        let rewind =
            of_directories(&image, broker.id, &last_run::untold(notes)).filter(|rewind| *rewind == Rewind::Whole)?;
        overrules::put(Mark::Restored, notes.path(), true);
        Some(rewind)
    };
    log_dirs.iter().filter_map(of_directory).max()
}

/// Leaves [`LOST_END`] for the next start, in case that this one ends early.
fn may_have_lost_end(notes: &DirectoryNotes, needs_proof: bool) -> bool {
    let path = notes.path();
    let note = |cause: &str| {
        if let Err(error) = fs::write(path.join(LOST_END), cause) {
            warn!(path = %path.display(), %error, "cannot note the power failure; only this start knows of it");
        }
    };

    if notes.has_lost_power() {
        note(POWER_FAILURE);
        return true;
    }
    if let Some(cause) = notes.lost_end() {
        return needs_proof || cause != UNPROVEN_KILL;
    }

    // A snapshot lacks the newest writes as a power failure does.
    let is_unproven = needs_proof && last_run::is_kill_unproven(notes);
    if is_unproven {
        note(UNPROVEN_KILL);
    }
    is_unproven
}

/// The controllers went back to a backup, so their ISRs and leader epochs say nothing about this broker's logs. These count
/// as restored too: then the replicas are compared, and the one with most records leads.
pub(super) fn follow_restored_controllers(config: &BrokerConfig) {
    for path in last_run::directories(config) {
        overrules::put(Mark::Restored, &path, true);
        last_run::forget_registrations(&path, true);
    }
}

/// After the registration, the metadata do not show any more that they are older than this broker's logs. If the start
/// ends before [`report_forgotten_epochs`], the next one must still know.
pub(super) fn note_restored_metadata(directories: &[PathBuf]) {
    directories.iter().for_each(|path| overrules::put(Mark::Restored, path, true));
}

/// A restore raises all leader epochs by the clock, which may be wrong. Call it before clients are served.
pub(super) async fn report_forgotten_epochs(broker: &Broker) -> Result<(), ClusterError> {
    let read = |partition: Arc<Partition>| (partition.log().latest_epoch(), partition);
    let all: Vec<_> = may_block(|| broker.replicas.partitions().into_iter().map(read).collect());

    let mut epochs = Vec::new();
    for (latest, partition) in all {
        match latest {
            Ok(latest) => {
                let forgotten = latest.filter(|latest| latest.epoch > partition.leadership().leader_epoch);
                epochs.extend(forgotten.map(|latest| (partition.id(), latest.epoch)));
            }
            // Such a log takes no records either.
            Err(error) if error.is_damage() => {}
            Err(error) => {
                let (id, place) = (partition.id(), partition.log().place());
                return Err(ClusterError::Start(format!(
                    "cannot read the leader epochs of partition {id} after a restore: {error}. If that error stays, move index/ out of {}, and start again",
                    place.store.path().display()
                )));
            }
        }
    }
    match broker.cluster.report_forgotten_epochs(&epochs).await {
        Err(ClusterError::OldLeader { .. }) => Ok(()),
        reported => reported,
    }
}

/// The broker has registered. Waits for the disk, so that a power failure brings no mark back.
pub(super) fn forget<'a>(log_dirs: impl Iterator<Item = &'a PathBuf>) {
    for path in log_dirs {
        for mark in
            [Mark::Restored, Mark::LostWrites, Mark::KeptLaterWrites].into_iter().filter(|mark| mark.is_in(path))
        {
            let sync = |()| File::open(path.join(directory_history::FOLDER))?.sync_all();
            if let Err(error) = mark.put(path, false).and_then(sync) {
                warn!(path = %path.display(), ?mark, %error, "cannot remove a mark; the next start counts as a restore too");
            }
        }
    }
}

/// Tells `ottla store repair` whether the cluster would understand a [`Rewind::Partial`]. Ends once it does.
pub(super) async fn mark_finalised_upgrade(broker: Arc<Broker>) {
    let online = broker.replicas.stores().iter().filter(|store| store.offline().is_none());
    let paths: Vec<PathBuf> = online.map(|store| store.path().to_owned()).collect();
    let put =
        |is_there| may_block(|| paths.iter().for_each(|path| overrules::put(Mark::NotesLostTails, path, is_there)));

    let mut image = broker.cluster.image();
    if image.format_version() < REWINDS_SINCE {
        // The controllers may have gone back to a backup.
        put(false);
    }
    while image.format_version() < REWINDS_SINCE {
        broker.cluster.wait_applied(image.offset() + 1).await;
        image = broker.cluster.image();
    }
    put(true);
}

/// The rewind after which an earlier start could not store its fences.
pub(super) fn unfenced(all: &[DirectoryNotes]) -> Option<Rewind> {
    let is_marked = |mark: &Mark| all.iter().any(|notes| notes.has_mark(*mark));
    FENCES.into_iter().filter(|(mark, _)| is_marked(mark)).map(|(_, rewind)| rewind).max()
}

/// For the only broker, before it registers. If it went back, its coordinators fence their clients as they load.
/// `is_witnessed`: whether a voter knows that.
pub(super) fn begin_fences(
    broker: &Broker,
    rewind: Option<Rewind>,
    is_witnessed: bool,
    found: &[FoundDirectory],
) -> Option<Rewind> {
    let config = broker.config();
    let image = broker.cluster.image();

    // A broker that is no controller learns only from the others that it is a copy, and only until it has registered.
    let by_metadata = of_directories(&image, broker.id, found).filter(|rewind| *rewind == Rewind::Whole);
    let by_others = by_metadata.max(is_witnessed.then_some(Rewind::Whole));
    if by_others.is_some() {
        overrules::put(Mark::FencesAfterRestore, &config.metadata_log_dir(), true);
    }

    // A full disk may not take that mark.
    let rewind = rewind.max(by_others)?;
    broker.groups.fence_at_load(&image, rewind);

    // A needless abort loses records too: Flink counts on a later commit of what it has written.
    if rewind >= Rewind::Whole || !config.sync_single_replica {
        broker.transactions.fence_at_load(&image);
    }
    Some(rewind)
}

/// Returns false if that takes too long.
async fn wait_until_fenced(broker: &Broker) -> bool {
    let (members, producers) = tokio::join!(broker.groups.wait_until_fenced(), broker.transactions.wait_until_fenced());
    members && producers
}

/// Call it before [`forget`]. If the coordinators take long, the start goes on, and a mark tells the next one.
pub(super) async fn wait_for_fences(broker: &Broker, rewind: Rewind) {
    let config = broker.config();
    if wait_until_fenced(broker).await {
        return may_block(|| remove_fence_marks(&config));
    }

    let mark = if rewind >= Rewind::Whole { Mark::FencesAfterRestore } else { Mark::FencesAfterPowerFailure };
    overrules::put(mark, &config.metadata_log_dir(), true);
    if !mark.is_in(&config.metadata_log_dir()) {
        config.log_dirs().iter().for_each(|path| rename_sign(path, mark));
    }
}

/// For a disk that takes no new file. The signs of the rewind are about to be removed, so one can become the mark.
fn rename_sign(directory: &Path, mark: Mark) {
    let signs = [Mark::Restored.path_in(directory), Mark::LostWrites.path_in(directory), directory.join(LOST_END)];
    let Some(sign) = signs.iter().find(|sign| sign.is_there()) else { return };

    let sync = |()| File::open(directory.join(directory_history::FOLDER))?.sync_all();
    if let Err(error) = fs::rename(sign, mark.path_in(directory)).and_then(sync) {
        warn!(path = %directory.display(), ?mark, %error, "cannot keep a mark; only this run fences the clients");
    }
}

fn remove_fence_marks(config: &BrokerConfig) {
    for path in last_run::directories(config) {
        FENCES.into_iter().for_each(|(mark, _)| overrules::put(mark, &path, false));
    }
}

/// Repeats the fences until they are stored, also if the disk has not taken that mark. Then removes it.
pub(super) async fn finish_fences(broker: Arc<Broker>) {
    if !broker.config().is_broker() {
        return;
    }

    while !wait_until_fenced(&broker).await {}
    may_block(|| remove_fence_marks(&broker.config()));
}
