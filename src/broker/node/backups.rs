//! What a node does for backups: it tells them one moment of its log directories, and it notices at a start that its folder is one.

use std::collections::BTreeSet;
use std::fs;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::warn;

use super::overrules::{self, Overrule};
use super::{NodeError, last_run, quorum_note, stays_closed};
use crate::cluster::quorum::storage::QuorumStorage;
use crate::cluster::{Backup, MetadataImage};
use crate::config::directory_history::Mark;
use crate::config::directory_notes::DirectoryNotes;
use crate::config::meta_properties::{LAST_RUN, MetaError, OLDER_BACKUP, OWN};
use crate::config::{BrokerConfig, ConfigError, backup_manifest, directory_history, meta_properties};
use crate::replica::ReplicaManager;
use crate::replica::manager::ReplicaOptions;
use crate::replica::manager::newest_copies::Differences;
use crate::store::moment;
use crate::store::{Health, RecordStore, StoreAdmin, tells_of_loss};
use crate::types::BrokerId;

/// The format version of 0.2.0, which starts a moved folder at once.
const FORMAT_OF_0_2: u8 = 6;

/// After a crash, a copy of one log directory that is younger than this can pass for the original.
const GENERATION_INTERVAL: Duration = Duration::from_millis(500);
/// The same while no records are written, or a disk is full.
const IDLE_GENERATION_INTERVAL: Duration = Duration::from_secs(30);
/// On slow disks, the pause is so many times as long as the fsyncs took.
const PAUSE_FACTOR: u32 = 20;

/// Runs before anything opens the directories, so that people can still complete their restore.
///
/// # Errors
/// When the directories are from different times, or one is an incomplete copy of a backup.
pub(super) fn check_restore(config: &BrokerConfig, directories: &[PathBuf]) -> Result<(), NodeError> {
    let all = DirectoryNotes::read_all(directories)?;
    if let Some(problem) = all.iter().find_map(backup_manifest::lack).or(directory_history::misfit(&all)?) {
        refuse_partial(config, &problem)?;
        all.iter().try_for_each(keep_closed)?;
        note_lost_writes(all.iter().filter(|notes| notes.has(OWN)).map(DirectoryNotes::path))?;
    }

    // The start can replace or remove `last.run` before the quorum knows of the restore.
    for notes in last_run::of_log_dirs(config, &all).iter().filter(|notes| notes.is_backup() && config.is_broker()) {
        overrules::put(Mark::Restored, notes.path(), true);
    }
    all.iter().try_for_each(accept)?;
    // Only now: with the list of the backup's files, deleting `secure` would be no way out.
    directories.iter().try_for_each(|directory| stays_closed::check_directory(config, directory))
}

fn keep_closed(notes: &DirectoryNotes) -> Result<(), NodeError> {
    backup_manifest::keep_closed(notes).map_err(|source| NodeError::Directory { path: notes.path().to_owned(), source })
}

fn refuse_partial(config: &BrokerConfig, problem: &str) -> Result<(), NodeError> {
    if !Overrule::Partial.ask(config) {
        let unasked = if config.restore_partial { ". That key counts only after a start without it" } else { "" };
        return Err(ConfigError::Relation(format!(
            "{problem}. Records could be missing, groups could skip new ones, and transactions could be half there. Restore all log directories, whole, from one backup. To go on with what is there, for example because other replicas have the rest, start once with ottla.restore.partial=true{unasked}"
        ))
        .into());
    }

    warn!(
        "{problem}, which ottla.restore.partial allows. Groups that are ahead of their records go back. Only if an upgrade is not finalised, reset the offsets of those with a negative lag yourself, before producers start"
    );
    Ok(())
}

/// The directory has passed the checks. If it is a copy, the broker relies on it from now on.
fn accept(notes: &DirectoryNotes) -> Result<(), NodeError> {
    let path = notes.path();
    if notes.is_copy()
        && let Err(error) = sync_copy(path)
    {
        let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        if notes.is_backup() && (is_full || tells_of_loss(&error.to_string())) {
            // The kernel reports that only once.
            if let Err(error) = backup_manifest::note_incomplete(path) {
                warn!(path = %path.display(), %error, "the next start will not notice that this copy is incomplete");
            }
            let source = io::Error::other(format!("a part of this copy is not on the disk ({error}): copy it again"));
            return Err(NodeError::Directory { path: path.to_owned(), source });
        }
        warn!(path = %path.display(), %error, "cannot sync this copy of a log directory");
    }

    // Opening the directory reports why it cannot be written.
    if let Err(error) = backup_manifest::remove(path) {
        warn!(path = %path.display(), %error, "cannot remove the list of the backup's files");
    }
    Ok(())
}

/// `cp` and `rsync` do not sync. A power failure could take the metadata, and with them the way to all new records.
fn sync_copy(directory: &Path) -> io::Result<()> {
    let directory = File::open(directory)?;
    #[cfg(target_os = "linux")]
    rustix::fs::syncfs(&directory)?;
    #[cfg(not(target_os = "linux"))]
    rustix::fs::sync();
    directory.sync_all()
}

/// # Errors
/// When only an outdated copy of a replica is there. To go on with it is the same as to restore a part of a backup.
pub(super) async fn open_replicas(options: ReplicaOptions) -> Result<ReplicaManager, NodeError> {
    let config = options.config.load_full();
    let replicas = ReplicaManager::open(options)?;
    let differences = replicas.newest_copies().load(&config.metadata_log_dir(), replicas.stores())?;

    if let Some((id, path)) = differences.outdated.first() {
        let problem = format!(
            "{} has an outdated copy of partition {id}, and the log directory with the newer one is missing ({} in all)",
            path.display(),
            differences.outdated.len()
        );
        let online = replicas.stores().iter().filter(|store| store.offline().is_none());
        refuse_outdated(&config, &problem, online.map(|store| store.path()))?;
    }

    replicas.newest_copies().accept(differences).await?;
    Ok(replicas)
}

/// If all directories of the last run are missing, their notes are too. Any replica in the others may be outdated.
pub(super) async fn check_returned_directories(
    config: &BrokerConfig,
    image: &MetadataImage,
    replicas: &ReplicaManager,
) -> Result<(), NodeError> {
    let Some(before) = image.broker(config.node_id).filter(|before| !before.log_dirs.is_empty()) else { return Ok(()) };
    let is_explained = |notes: &DirectoryNotes| {
        let was_there = meta_properties::all_ids(notes.path()).iter().any(|id| before.log_dirs.contains(id))
            || last_run::names_registration(notes.path(), before.incarnation_id);
        was_there || notes.is_backup() || notes.has_mark(Mark::Restored)
    };
    let online: Vec<_> = replicas.stores().iter().filter(|store| store.offline().is_none()).cloned().collect();
    let all: Vec<_> = online.iter().map(|store| DirectoryNotes::read(store.path())).collect::<Result<_, _>>()?;
    if all.iter().any(is_explained) || quorum_note::has_run_after_backup(config, image)? {
        return Ok(());
    }

    let is_replica = |id: &_| image.partition(id).is_some_and(|state| state.replicas.contains(&config.node_id));
    let differences = Differences::without_notes(&online, image.offset(), is_replica)?;
    if let Some((id, path)) = differences.outdated.first() {
        let problem = format!(
            "{} may have an outdated copy of partition {id}: this broker last ran with another log directory, which is missing",
            path.display()
        );
        refuse_outdated(config, &problem, online.iter().map(|store| store.path()))?;
    }

    Ok(replicas.newest_copies().accept(differences).await?)
}

fn refuse_outdated<'a>(
    config: &BrokerConfig,
    problem: &str,
    directories: impl Iterator<Item = &'a Path>,
) -> Result<(), NodeError> {
    if !Overrule::Partial.ask(config) {
        return Err(ConfigError::Relation(format!(
                "{problem}. Records would be missing, and deleted keys could return. Mount that directory, and name it in log.dirs. If it is lost for good, start once with ottla.restore.partial=true: other replicas then give this broker what they have"
            ))
            .into());
    }

    warn!("{problem}, which ottla.restore.partial allows");
    note_lost_writes(directories)
}

/// Only this mark lets groups go back to the end of their records. A full or failed disk among others does no harm.
fn note_lost_writes<'a>(directories: impl Iterator<Item = &'a Path>) -> Result<(), NodeError> {
    let put = |path: &Path| {
        Mark::LostWrites.put(path, true).map_err(|source| NodeError::Directory { path: path.to_owned(), source })
    };
    directories.map(put).reduce(Result::or).unwrap_or(Ok(()))
}

/// Notes that the directories that could be opened belong together, for [`check_restore`].
pub(super) async fn advance_history(config: &BrokerConfig, stores: &[Arc<dyn RecordStore>]) {
    let directories = online_directories(config, stores);
    if directories.len() > 1 {
        let _ = tokio::task::spawn_blocking(move || directory_history::advance(&directories)).await;
    }
}

/// Does that again and again, because a disk's snapshot is usually from the same run as its failure.
pub(super) async fn keep_advancing_history(config: Arc<BrokerConfig>, stores: Vec<Arc<dyn RecordStore>>) {
    let mut noted_ends = Vec::new();
    let mut noted_at = Instant::now();
    while online_directories(&config, &stores).len() > 1 {
        tokio::time::sleep(GENERATION_INTERVAL).await;
        let ends: Vec<_> = stores.iter().map(|store| store.written_end()).collect();
        if ends == noted_ends && noted_at.elapsed() < IDLE_GENERATION_INTERVAL {
            continue;
        }
        noted_ends = ends;
        noted_at = Instant::now();

        // A failed disk may lose the write, and would then look like an older copy.
        let mut directories = online_directories(&config, &stores);
        for failed in stores.iter().filter(|store| matches!(store.health(), Health::ReadOnly { .. })) {
            directories.retain(|path| path != failed.path());
        }
        let pause = match tokio::task::spawn_blocking(move || directory_history::advance(&directories)).await {
            Ok(true) => (noted_at.elapsed() * PAUSE_FACTOR).min(IDLE_GENERATION_INTERVAL),
            Ok(false) | Err(_) => IDLE_GENERATION_INTERVAL,
        };
        tokio::time::sleep(pause.saturating_sub(GENERATION_INTERVAL)).await;
    }
}

pub(super) fn online_directories(config: &BrokerConfig, stores: &[Arc<dyn RecordStore>]) -> Vec<PathBuf> {
    let mut directories = config.log_dirs();
    let metadata = config.metadata_log_dir();
    if !directories.contains(&metadata) {
        directories.push(metadata);
    }

    directories.retain(|path| !stores.iter().any(|store| store.path() == path && store.offline().is_some()));
    directories
}

/// Whether the store is from a backup, after which other controllers may have joined without this node's configuration
/// naming them. `controller.quorum.voters` always names all.
pub(super) fn may_have_grown(
    config: &BrokerConfig,
    notes: &DirectoryNotes,
    store: &dyn QuorumStorage,
) -> Result<bool, NodeError> {
    if !Backup::is_in(store)? || !can_be_joined(config) || Overrule::Alone.ask(config) {
        return Ok(false);
    }

    // People upgrade on a copy of their folder, and that must keep working.
    let is_upgrade = notes.is_used() && !notes.has_mark(Mark::Joinable);
    if !is_upgrade {
        return Ok(true);
    }
    let backup = Backup::read(store)?;
    Ok(backup.has_missed_growth || backup.image.format_version() > FORMAT_OF_0_2)
}

fn can_be_joined(config: &BrokerConfig) -> bool {
    config.voters.is_empty() && !config.listeners.controller.is_empty()
}

/// The node is in its quorum, so a restore is over.
pub(super) fn joined(config: &BrokerConfig, image: &MetadataImage) {
    overrules::use_up(config);
    if can_be_joined(config) && image.format_version() <= FORMAT_OF_0_2 {
        overrules::put(Mark::Joinable, &config.metadata_log_dir(), true);
    }
}

/// Answers `ottla store backup`. A single log directory needs no answer.
pub(super) async fn tell_moments(stores: Vec<Arc<dyn RecordStore>>) {
    let stores: Arc<[_]> = stores.into_iter().map(|store| store as Arc<dyn StoreAdmin>).collect();
    while stores.len() > 1 {
        tokio::time::sleep(moment::POLL_INTERVAL).await;
        let stores = Arc::clone(&stores);
        let _ = tokio::task::spawn_blocking(move || moment::answer(&stores)).await;
    }
}

/// Marks the quorum's log if an older version has made this backup, which has not done so.
///
/// # Errors
/// Also when the broker was closed and would be open now. Such a backup lacks the folder `secure`, so only its metadata tell.
pub(super) fn notice_older(
    config: &BrokerConfig,
    notes: &DirectoryNotes,
    store: &dyn QuorumStorage,
) -> Result<(), NodeError> {
    if notes.last_run() != Some(OLDER_BACKUP) {
        return Ok(());
    }
    let path = notes.path().join(LAST_RUN);
    store.mark_restored()?;
    if stays_closed::would_open(config, store)? {
        return Err(ConfigError::Relation(format!(
            "this folder is the backup of a broker that let in only clients with a password, as with --secure. Now whoever connects could do everything. Start it with --secure or OTTLA_SECURE=true, or with its earlier listeners. If you want an open broker, delete {}",
            path.display()
        ))
        .into());
    }
    // The mark is in the log now, and must not be set again after the comparison. Without the file, the folder still counts as one that lacks records.
    Ok(fs::remove_file(&path).map_err(|source| MetaError::Io { path, source })?)
}

/// The controllers for which this start does not wait.
pub(super) fn not_awaited(
    config: &BrokerConfig,
    notes: &DirectoryNotes,
    store: Option<&dyn QuorumStorage>,
) -> Result<BTreeSet<BrokerId>, NodeError> {
    let named = left_out(config)?;
    let Some(store) = store else { return Ok(named) };

    // A snapshot is noticed only later, so any start among other controllers may come to wait.
    let is_backup = Backup::is_in(store)?;
    let may_wait = is_backup || config.voters.len() > 1 || can_be_joined(config);
    let holds = (is_backup && overrules::are_nodes_named_for_backup(config, notes))
        || (may_wait && Overrule::WithoutNodes.ask(config));
    Ok(if holds { named } else { BTreeSet::new() })
}

/// `ottla.restore.without.nodes`
pub(super) fn left_out(config: &BrokerConfig) -> Result<BTreeSet<BrokerId>, ConfigError> {
    let parse = |id: &String| {
        let wrong = |_| ConfigError::Relation(format!("ottla.restore.without.nodes has {id}, which is no node.id"));
        id.trim().parse().map_err(wrong)
    };
    config.restore_without_nodes.iter().map(parse).collect()
}
