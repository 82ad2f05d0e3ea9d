//! Whether a log directory still has all records that its broker had when it was last registered. The quorum counts on them (`cluster/decide/losses.rs`).
//!
//! Records are missing if the machine stopped without warning, because the operating system had not stored the newest ones, if the directory comes from a backup, or if it is
//! new. The end of the process alone loses nothing. Two small files in each directory tell these cases apart:
//!
//! - `last.run` says in which boot of the machine the broker runs, or that it has stopped properly;
//! - `last.registration` names the registration by its incarnation. The quorum knows a newer one if the directory was put back.
//!
//! A snapshot of a running broker has the same two files as its disk after `kill -9`. So a kill counts as a power failure, as in Kafka, unless
//! [`continuity`] proves that the disk has not gone back.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

use super::{generation, overrules};
use crate::api::Broker;
use crate::cluster::decide::losses::{self, ANY_REGISTRATION, FoundDirectory};
use crate::cluster::decide::rewinds::UNKNOWN_REGISTRATION;
use crate::config::BrokerConfig;
use crate::config::directory_history::Mark;
use crate::config::directory_notes::DirectoryNotes;
use crate::config::meta_properties::{
    self, LAST_REGISTRATION, LAST_RUN, LOST_END, MetaError, REPAIRED, STOPPED, boot_id,
};
use crate::replica::ReplicaManager;
use crate::store::{Health, continuity, disk};
use crate::types::path_ext::PathExt;

/// How often the log directories are looked at.
const LOOK: Duration = Duration::from_millis(250);

/// Starts that never got as far as a registration add one each. Older ones than these are forgotten.
const MOST_REGISTRATIONS: usize = 16;

/// The registrations from which the directory still has everything. [`ANY_REGISTRATION`] if an older version ran last.
fn whole_since(notes: &DirectoryNotes) -> Vec<Uuid> {
    if notes.has(REPAIRED) { Vec::new() } else { noted_since(notes) }
}

/// The same without what a repair has removed. That must not hide that the directory has also gone back in time.
fn noted_since(notes: &DirectoryNotes) -> Vec<Uuid> {
    let has_kept_power = notes.has_stopped() || boot_id().is_none() || notes.has_run_in_this_boot();
    if !has_kept_power {
        return Vec::new();
    }

    match notes.last_registration() {
        None => Vec::from_iter(notes.last_run().map(|_| ANY_REGISTRATION)),
        // A copy that was made while the broker ran is older than the records that it acknowledged later.
        Some(_) if !notes.has_stopped() && notes.has_same_inode() != Some(true) => Vec::new(),
        Some(text) => text.lines().skip(1).filter_map(|line| Uuid::parse_str(line).ok()).collect(),
    }
}

/// The directories that have the two files. Older versions look for them in the one with the quorum's log. An empty one
/// is left out: its volume may not be mounted.
pub fn directories(config: &BrokerConfig) -> Vec<PathBuf> {
    let (mut directories, metadata) = (config.log_dirs(), config.metadata_log_dir());
    if !directories.contains(&metadata) {
        directories.push(metadata);
    }
    directories.retain(|directory| directory.join(meta_properties::FILE).may_be_there());
    directories
}

/// The notes of the [`directories`]. An offline one that cannot be read keeps them for the start at which it returns.
///
/// # Errors
/// Another one cannot be read.
pub(super) fn read_notes(config: &BrokerConfig, offline: &[PathBuf]) -> Result<Vec<DirectoryNotes>, MetaError> {
    let read = |path: &PathBuf| match DirectoryNotes::read(path) {
        Err(_) if offline.contains(path) => None,
        Ok(notes) if !notes.has(meta_properties::FILE) => None,
        notes => Some(notes),
    };
    directories(config).iter().filter_map(read).collect()
}

/// Those of `log.dirs`, without a directory that only has the metadata.
pub(super) fn of_log_dirs<'a>(config: &BrokerConfig, all: &'a [DirectoryNotes]) -> Vec<&'a DirectoryNotes> {
    let log_dirs = config.log_dirs();
    all.iter().filter(|notes| log_dirs.iter().any(|path| path == notes.path())).collect()
}

/// Whether the last process has not stopped properly, but the directory seems to have all that it wrote.
pub(super) fn was_killed(notes: &DirectoryNotes) -> bool {
    !notes.has_stopped() && !noted_since(notes).is_empty()
}

/// What [`begin_all`] does not tell the quorum of this directory: its registrations from before a repair, and under
/// its former ids.
pub(super) fn untold(notes: &DirectoryNotes) -> Vec<FoundDirectory> {
    let told_id = id_of(notes.path()).ok().filter(|_| !notes.has(REPAIRED));
    let ids = meta_properties::all_ids(notes.path()).into_iter().filter(|id| Some(*id) != told_id);
    ids.map(|id| FoundDirectory { id, whole_since: noted_since(notes) }).collect()
}

/// Whether a log directory may lack its newest records, whatever the cause. A repair alone does not count.
pub(super) fn may_lack_end(broker: &Broker, log_dirs: &[&DirectoryNotes]) -> bool {
    let as_noted = |notes: &&DirectoryNotes| {
        Some(FoundDirectory { id: id_of(notes.path()).ok()?, whole_since: noted_since(notes) })
    };
    let found: Vec<FoundDirectory> = log_dirs.iter().filter_map(as_noted).collect();
    losses::compare(&broker.cluster.image(), broker.id, broker.cluster.incarnation_id(), &found).records
}

fn id_of(directory: &Path) -> Result<Uuid, MetaError> {
    Ok(meta_properties::read(directory)?.and_then(|meta| meta.directory_id).unwrap_or_default())
}

/// Whether a directory that seems to be a killed broker's may be an earlier state of it.
pub(super) fn is_kill_unproven(notes: &DirectoryNotes) -> bool {
    was_killed(notes) && (!continuity::is_proven(notes.path()) || generation::was_put_back(notes.path()))
}

/// Whether the metadata may be from a snapshot. Call it before their store is opened.
pub(super) fn may_be_snapshot(notes: &DirectoryNotes, store: &Path) -> bool {
    let metadata_dir = notes.path();
    let was_put_back = was_log_put_back(store);
    if matches!(was_put_back, Ok(true)) {
        // The store replaces its log when it opens, and this start may end right after that.
        overrules::put(Mark::MetadataPutBack, metadata_dir, true);
    }
    !continuity::is_proven(metadata_dir) || was_put_back.unwrap_or(true) || notes.has_mark(Mark::MetadataPutBack)
}

/// The quorum's store has noted what [`may_be_snapshot`] has said.
pub(super) fn snapshot_noted(metadata_dir: &Path) {
    overrules::put(Mark::MetadataPutBack, metadata_dir, false);
}

/// `rsync -a` skips the files of [`continuity`] if its copy is from the same run. But it gives RocksDB's log an old mtime.
fn was_log_put_back(store: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(store)? {
        let path = entry?.path();
        let file = fs::metadata(&path)?;
        let is_log = path.extension().is_some_and(|extension| extension == "log") && file.len() > 0;
        if is_log && (file.mtime(), file.mtime_nsec()) != (file.ctime(), file.ctime_nsec()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The registration makes the quorum forget a missing directory, and the broker names the missing replicas only after
/// that. If it ends in between, the next start must not begin them anew as if they had never had records.
pub fn note_missing_directory(directories: &[PathBuf]) {
    for directory in directories {
        overrules::put(Mark::LostDirectory, directory, true);
        if !Mark::LostDirectory.is_in(directory) {
            // This works on a full disk, too. Without its note of the last run, a directory only counts as less certain.
            let _ = fs::rename(directory.join(LAST_RUN), Mark::LostDirectory.path_in(directory));
        }
    }
}

/// Notes in all `directories` that the broker is about to register, and returns what it still has in those for records. `needs_proof`: whether it is trusted
/// after a kill only with [`continuity`].
///
/// # Errors
/// When a directory's `meta.properties` cannot be read.
pub fn begin_all(
    log_dirs: &[PathBuf],
    directories: &[DirectoryNotes],
    incarnation: Uuid,
    needs_proof: bool,
) -> Result<Vec<FoundDirectory>, MetaError> {
    // Older versions kept the files in one directory for all.
    let is_older = directories.iter().any(|notes| whole_since(notes) == [ANY_REGISTRATION]);
    let mut found = Vec::with_capacity(log_dirs.len());
    for notes in directories {
        let directory = notes.path();
        let has_files = notes.has(LAST_RUN) || notes.has(LAST_REGISTRATION);
        let whole_since = match is_older && !has_files {
            true => vec![ANY_REGISTRATION],
            false if needs_proof && is_kill_unproven(notes) => {
                tracing::info!(directory = %directory.display(), "nothing proves that this directory has not gone back to a snapshot, so the unclean shutdown counts as a power failure");
                Vec::new()
            }
            false if notes.has(LOST_END) || notes.has_mark(Mark::LostDirectory) => Vec::new(),
            false => whole_since(notes),
        };
        begin(directory, incarnation, &whole_since);
        if log_dirs.iter().any(|path| path == directory) {
            found.push(FoundDirectory { id: id_of(directory)?, whole_since });
        }
    }
    Ok(found)
}

/// The broker is about to register as `incarnation`. From then on, others may count on its records. `whole_since` is from before this call.
///
/// Does not wait for the disk: if the machine stops before the files are stored, the directory counts as one that lacks records.
fn begin(directory: &Path, incarnation: Uuid, whole_since: &[Uuid]) {
    let earlier = whole_since.iter().filter(|id| **id != ANY_REGISTRATION).take(MOST_REGISTRATIONS - 1);
    let unknown = (whole_since.is_empty() || whole_since.len() >= MOST_REGISTRATIONS).then_some(UNKNOWN_REGISTRATION);
    let all: Vec<Uuid> = std::iter::once(incarnation).chain(earlier.copied()).chain(unknown).collect();
    if note(directory, LAST_REGISTRATION, &all, false) {
        continuity::renew(directory);
    }
    note_boot_id(directory, false);
}

/// Returns false if the file could not be written.
fn note_boot_id(directory: &Path, waits: bool) -> bool {
    boot_id().is_none_or(|id| replace(directory, LAST_RUN, |file| writeln!(file, "{id}"), waits))
}

/// The broker has registered, and the quorum knows what it lacks. `has_gaps`: records that a repair has cut out are not copied yet, so the next start must look for them
/// again. Waits for the disk.
pub fn registered(directory: &Path, incarnation: Uuid, has_gaps: bool) {
    note(directory, LAST_REGISTRATION, &[incarnation], true);
    let says_stopped = || fs::read_to_string(directory.join(LAST_RUN)).is_ok_and(|last| last.trim() == STOPPED);
    let is_noted = note_boot_id(directory, true);
    remove_mark(directory, LOST_END);
    if !is_noted && names_registration(directory, incarnation) && says_stopped() {
        // Otherwise a power failure would pass for a clean stop of this run. A rename needs no space.
        let renamed = fs::rename(directory.join(LAST_RUN), directory.join(LOST_END));
        if let Err(error) = renamed.and_then(|()| File::open(directory)?.sync_all()) {
            tracing::error!(%error, directory = %directory.display(), "the next start will not notice a power failure");
        }
    }
    overrules::put(Mark::LostDirectory, directory, false);
    if !has_gaps {
        remove_mark(directory, REPAIRED);
    }
}

/// This is not urgent: with the mark, the next start asks the other replicas once more.
fn remove_mark(directory: &Path, name: &str) {
    if let Err(error) = fs::remove_file(directory.join(name))
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, directory = %directory.display(), file = name, "cannot remove the mark of a loss");
    }
}

/// Calls [`end`] for the directories whose records this run has served. The others may still have the only sign of a
/// power failure or a restore: one that was mounted too late, or those of a broker that has run as a controller only.
pub(super) fn end_all(config: &BrokerConfig, online: &[PathBuf]) {
    let is_brokers =
        |directory: &Path| directory.join(LAST_REGISTRATION).may_be_there() || disk::has_records(directory);
    let is_served = |directory: &Path| config.is_broker() || !is_brokers(directory);
    for directory in directories(config).iter().filter(|one| online.contains(one) && is_served(one)) {
        end(directory);
    }
}

/// Everything is on disk.
pub fn end(directory: &Path) {
    replace(directory, LAST_RUN, |file| writeln!(file, "{STOPPED}"), true);
    continuity::renew(directory);
}

/// Looks whether a log directory has failed. Then nobody knows which of its newest records the disk has, and neither the quorum nor the next process may count on them.
/// `distrust` says that to the next process. It may block.
pub async fn watch(replicas: Arc<ReplicaManager>, distrust: Arc<dyn Fn(usize, &Path) + Send + Sync>) {
    let mut failed = vec![false; replicas.stores().len()];
    loop {
        tokio::time::sleep(LOOK).await;
        for (directory, store) in replicas.stores().iter().enumerate() {
            let Some(is_known) = failed.get_mut(directory).filter(|is_known| !**is_known) else { continue };
            if matches!(store.health(), Health::ReadOnly { .. }) {
                *is_known = true;
                replicas.directory_failed(directory);
                let (path, distrust) = (store.path().to_owned(), Arc::clone(&distrust));
                let _ = crate::types::task::spawn_blocking(move || distrust(directory, &path)).await;
            }
        }
    }
}

/// The next process must not count as one that has everything. Waits for the disk.
pub fn distrust(_: usize, directory: &Path) {
    forget_registrations(directory, true);
}

/// As [`distrust`], at the moment when the disk fails: this process may end before [`watch`] looks. It does not wait for the disk. If the machine stops, too, the directory
/// counts as one that lacks records anyway.
pub fn suspect(directory: &Path) {
    forget_registrations(directory, false);
}

pub(super) fn forget_registrations(directory: &Path, waits: bool) {
    // Without this file, its volume is not mounted.
    if directory.join(meta_properties::FILE).may_be_there() && !note(directory, LAST_REGISTRATION, &[], waits) {
        // This works on a full disk, too. Without the file, the directory counts as one that lacks records.
        let _ = fs::remove_file(directory.join(LAST_RUN));
    }
}

/// Whether this process has registered with the directory. That outlasts a new `meta.properties`.
pub(super) fn names_registration(directory: &Path, incarnation: Uuid) -> bool {
    fs::read_to_string(directory.join(LAST_REGISTRATION)).is_ok_and(|text| text.contains(&incarnation.to_string()))
}

/// Returns whether the file was written.
fn note(directory: &Path, name: &str, registrations: &[Uuid], waits: bool) -> bool {
    let write = |file: &mut File| {
        writeln!(file, "{}", file.metadata()?.ino())?;
        registrations.iter().try_for_each(|id| writeln!(file, "{id}"))
    };
    replace(directory, name, write, waits)
}

/// Returns whether the file was written.
fn replace(directory: &Path, name: &str, write: impl FnOnce(&mut File) -> io::Result<()>, waits: bool) -> bool {
    let replaced = || {
        let (path, beside) = (directory.join(name), directory.join(format!("{name}.tmp")));
        let mut file = File::create(&beside)?;
        write(&mut file)?;
        if waits {
            file.sync_all()?;
        }
        fs::rename(beside, path)?;
        if waits { File::open(directory)?.sync_all() } else { Ok(()) }
    };
    let result = replaced();
    if let Err(error) = &result {
        tracing::warn!(%error, directory = %directory.display(), file = name, "cannot note how this broker runs; after the next start it copies what the other replicas have");
    }
    result.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOTHING: [Uuid; 0] = [];
    const FIRST: Uuid = Uuid::from_u128(1);
    const SECOND: Uuid = Uuid::from_u128(2);

    fn notes(directory: &Path) -> DirectoryNotes {
        DirectoryNotes::read(directory).unwrap()
    }

    fn whole_since(directory: &Path) -> Vec<Uuid> {
        super::whole_since(&notes(directory))
    }

    fn has_rewind(directory: &Path, needs_proof: bool) -> bool {
        super::super::rewinds::find(&[&notes(directory)], 1, needs_proof).is_some()
    }

    fn run(directory: &Path, incarnation: Uuid) {
        begin(directory, incarnation, &whole_since(directory));
        registered(directory, incarnation, false);
    }

    #[test]
    fn a_directory_is_whole_after_a_stop_and_after_a_kill() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path();
        assert_eq!(whole_since(directory), NOTHING, "it is new");
        run(directory, FIRST);
        assert_eq!(whole_since(directory), [FIRST], "killed");
        end(directory);
        assert_eq!(whole_since(directory), [FIRST], "stopped");
        begin(directory, SECOND, &whole_since(directory));
        assert_eq!(whole_since(directory), [SECOND, FIRST], "killed before anybody knew whether it has registered");
        fs::write(directory.join(meta_properties::FILE), "").unwrap();
        suspect(directory);
        assert_eq!(whole_since(directory), NOTHING, "its store has failed");
        run(directory, SECOND);
        distrust(0, directory);
        assert_eq!(whole_since(directory), NOTHING, "its store has failed");
    }

    #[test]
    fn a_run_that_cannot_be_noted_does_not_pass_for_a_clean_stop() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path();
        run(directory, FIRST);
        end(directory);

        fs::create_dir(directory.join(format!("{LAST_RUN}.tmp"))).unwrap();
        run(directory, SECOND);
        assert_eq!(whole_since(directory), NOTHING);
        assert!(has_rewind(directory, false));
    }

    #[test]
    fn a_start_that_ends_early_does_not_turn_a_kill_into_a_power_failure() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path();
        let has_lost_end = |needs_proof| has_rewind(directory, needs_proof);
        run(directory, FIRST);
        let _ = fs::remove_dir_all(directory.join(crate::config::directory_history::FOLDER));
        assert!(is_kill_unproven(&notes(directory)));

        for _ in 0..2 {
            assert_eq!((has_lost_end(false), has_lost_end(true)), (false, true));
            begin(directory, SECOND, &whole_since(directory));
        }

        fs::write(directory.join(LAST_RUN), "an earlier boot\n").unwrap();
        for _ in 0..2 {
            assert_eq!((has_lost_end(false), has_lost_end(true)), (true, true));
            begin(directory, SECOND, &whole_since(directory));
        }
    }

    #[test]
    fn another_boot_without_a_stop_loses_records() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path();
        run(directory, FIRST);
        fs::write(directory.join(LAST_RUN), "an earlier boot\n").unwrap();
        assert_eq!(whole_since(directory).is_empty(), boot_id().is_some());
        run(directory, FIRST);
        end(directory);
        fs::write(directory.join(REPAIRED), "").unwrap();
        assert_eq!(whole_since(directory), NOTHING, "repaired");
        registered(directory, SECOND, true);
        assert_eq!(whole_since(directory), NOTHING, "killed before the missing records were copied");
        run(directory, SECOND);
        assert_eq!(whole_since(directory), [SECOND], "the quorum knows of the repair");
    }

    #[test]
    fn a_copy_of_a_running_broker_is_not_whole() {
        let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        run(folder.path(), FIRST);
        let copy = || {
            for name in [LAST_RUN, LAST_REGISTRATION] {
                fs::copy(folder.path().join(name), other.path().join(name)).unwrap();
            }
            whole_since(other.path())
        };
        assert_eq!(copy(), NOTHING);
        end(folder.path());
        assert_eq!(copy(), [FIRST], "a copy of a stopped one has everything, unless the broker has registered again");
    }

    #[test]
    fn a_directory_of_an_older_version_is_whole_if_that_has_stopped() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join(LAST_RUN), "stopped\n").unwrap();
        assert_eq!(whole_since(folder.path()), [ANY_REGISTRATION]);
        run(folder.path(), FIRST);
        assert_eq!(whole_since(folder.path()), [FIRST]);
    }

    #[test]
    fn a_loss_is_remembered_even_if_no_file_can_be_written() {
        let folder = tempfile::tempdir().unwrap();
        let (directory, incarnation) = (folder.path(), Uuid::from_u128(7));
        fs::write(directory.join(meta_properties::FILE), "").unwrap();
        registered(directory, incarnation, false);
        assert_eq!(whole_since(directory), [incarnation]);
        // Then the new file cannot be created, as on a full disk.
        fs::create_dir(directory.join(format!("{LAST_REGISTRATION}.tmp"))).unwrap();
        suspect(directory);
        assert!(whole_since(directory).is_empty());
    }
}
