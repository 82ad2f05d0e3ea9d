//! `ottla store backup`: copies the log directories, and leaves the notes that a start from the copy needs.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use super::{FAILED, check_complete, must_have_all_writes};
use crate::cluster::quorum::storage::{DiskQuorumStore, QuorumStorage};
use crate::config::directory_notes::DirectoryNotes;
use crate::config::meta_properties::{self, BACKUP, LAST_RUN, OLDER_BACKUP};
use crate::config::{backup_manifest, directory_history, kafka_folder};
use crate::replica::clock_jumps;
use crate::replica::manager::newest_copies::SavedNotes;
use crate::store::{backup, disk};
use crate::types::id::uuid_text;
use crate::types::path_ext::PathExt;

/// What a node knows that older controllers do not (`node/metadata_notes.rs`). A controller needs them too:
/// without a vote, it gives up the metadata of its backup for those of the voters.
const NOTES_OF_METADATA: [&str; 6] = [
    "retention.json",
    "controller-retention.json",
    "lost-tails.json",
    "lost-tails.copy.json",
    "brokers.json",
    "brokers.copy.json",
];

/// Lets a start notice if a backup is restored only in part.
fn mark_copies(originals: &[PathBuf], copies: &[PathBuf], notes: &[SavedNotes]) -> io::Result<()> {
    let pairs = || originals.iter().zip(copies);
    copies.iter().zip(notes).try_for_each(|(copy, notes)| notes.write(copy))?;
    // With this note, a restore keeps the records although their retention has passed since.
    let advice = "If that file is damaged, restart the broker, which writes it anew";
    pairs()
        .try_for_each(|(from, to)| directory_history::copy(from, to, clock_jumps::NOTE_FILE))
        .map_err(|error| meta_properties::advise(error, advice))?;
    for note in NOTES_OF_METADATA {
        pairs().try_for_each(|(from, to)| directory_history::copy(from, to, note))?;
    }
    directory_history::note_backup(copies)?;

    for mark in directory_history::Mark::BACKED_UP {
        pairs().try_for_each(|(from, to)| mark.put(to, mark.path_in(from).try_is_there()?))?;
    }
    let has_kept_later_writes = |path: &PathBuf| directory_history::Mark::KeptLaterWrites.path_in(path).may_be_there();
    if originals.iter().any(has_kept_later_writes) || may_be_from_different_times(originals) {
        copies.iter().try_for_each(|copy| directory_history::Mark::LostWrites.put(copy, true))?;
    }
    copies.iter().try_for_each(|copy| backup_manifest::write(copy))
}

/// Their copies get one history, which would hide that. Groups that are ahead of their records would then skip new ones.
fn may_be_from_different_times(paths: &[PathBuf]) -> bool {
    let may_lack_writes = |notes: &DirectoryNotes| {
        notes.has_mark(directory_history::Mark::LostWrites) || notes.lost_end().is_some() || notes.has_lost_power()
    };
    let fit = |all: Vec<DirectoryNotes>| {
        !all.iter().any(may_lack_writes) && matches!(directory_history::misfit(&all), Ok(None))
    };
    // A running broker raises the generations while they are read, so one look can be wrong.
    paths.len() > 1 && !(0..2).any(|_| DirectoryNotes::read_all(paths).is_ok_and(fit))
}

/// The copy of an older version's backup lacks the folder `secure` too, and its start must know that.
fn kind_of_backup(paths: &[PathBuf]) -> &'static str {
    let is_older =
        |path: &PathBuf| DirectoryNotes::read(path).is_ok_and(|notes| notes.last_run() == Some(OLDER_BACKUP));
    if paths.iter().any(is_older) { OLDER_BACKUP } else { BACKUP }
}

/// The place of a log directory's backup. If there are several, each gets a folder with its path as the name.
fn place_in(to: &Path, path: &Path, count: usize) -> PathBuf {
    let parts = kafka_folder::configured(path).components().filter_map(|part| match part {
        Component::Normal(name) => Some(name.to_string_lossy()),
        _ => None,
    });
    match count {
        1 => to.to_owned(),
        _ => to.join(parts.collect::<Vec<_>>().join("-")),
    }
}

/// Backups to other file systems share one folder for their links, so only one may run. The locks end with the files.
///
/// They are on `records/`, because the broker and `ottla adopt` lock the log directory.
fn wait_for_other_backups(paths: &[PathBuf]) -> Vec<File> {
    let open = |path| {
        let folder = File::open(Path::join(path, "records")).ok()?;
        let found = folder.metadata().ok()?;
        Some(((found.dev(), found.ino()), (path, folder)))
    };
    // All backups lock in the same order, so no two wait for each other.
    let folders: BTreeMap<_, _> = paths.iter().map(PathBuf::as_path).filter_map(open).collect();

    for (path, folder) in folders.values() {
        // A file system that cannot lock folders still needs its backups.
        if matches!(folder.try_lock(), Err(TryLockError::WouldBlock)) {
            eprintln!("ottla: waiting for another backup of {}", path.display());
            while folder.lock().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {}
        }
    }
    folders.into_values().map(|(_, folder)| folder).collect()
}

pub(super) fn back_up(paths: &[PathBuf], to: &Path) -> Result<u8, String> {
    let _locks = wait_for_other_backups(paths);
    let place = |path: &PathBuf| backup::Place {
        from: path.clone(),
        to: place_in(to, path, paths.len()),
        has_kept_writes: must_have_all_writes(path),
    };
    let places: Vec<backup::Place> = paths.iter().map(place).collect();
    let mut ids = Vec::new();
    for backup::Place { from, to, .. } in &places {
        if places.iter().filter(|other| other.to == *to).count() > 1 {
            return Err(format!("two folders would get the name {}: name one by another path", to.display()));
        }
        check_complete(from)?;
        match meta_properties::read(from).map_err(|error| error.to_string())? {
            Some(meta) => ids.extend(meta.directory_id.map(uuid_text)),
            None if disk::has_records(from) => {}
            None => {
                return Err(format!(
                    "{} is not a log directory: it has no meta.properties. Is its volume mounted? To back up the others without it, name them",
                    from.display()
                ));
            }
        }
    }
    // The broker that starts with the backup must know that it may lack records that its cluster counts on.
    let note = format!("{}\n", kind_of_backup(paths));
    let mark_restored =
        |copy: &Path| DiskQuorumStore::open(copy).and_then(|store| store.mark_restored()).map_err(io::Error::other);
    let notes: Result<Vec<_>, _> = paths.iter().map(|path| SavedNotes::read(path)).collect();
    let notes = notes.map_err(|error| format!("cannot back up: {error}"))?;
    let finish = |copies: &[PathBuf]| mark_copies(paths, copies, &notes);
    let saved = backup::back_up_all(&places, meta_properties::BACKED_UP, &[(LAST_RUN, &note)], mark_restored, finish)
        .map_err(|error| format!("cannot back up: {error}"))?;
    for (backup::Place { from, to, .. }, backup::Saved { bytes, .. }) in places.iter().zip(&saved) {
        println!("{}: saved {} MiB of records in {}", from.display(), bytes / (1024 * 1024), to.display());
        let truncated = from.join(crate::store::TRUNCATED);
        if truncated.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            println!(
                "{} has truncated records that are not in the backup: copy it if you need them",
                truncated.display()
            );
        }
        if to.join("secure").is_there() {
            println!("{} has the passwords of this broker: keep it to yourself", to.display());
        }
    }
    let siblings = paths.first().map(|path| meta_properties::siblings(path)).unwrap_or_default();
    for (_, path) in siblings.iter().filter(|(id, _)| !ids.contains(id)) {
        eprintln!(
            "ottla: WARNING: this backup lacks {}, which the broker uses, too. Only folders that one command has copied fit together",
            path.display()
        );
    }
    Ok(report_zeroed(&saved))
}

/// Returns the exit code. A script must not take this backup for a complete one, and delete the last good one.
fn report_zeroed(saved: &[backup::Saved]) -> u8 {
    let mut lost_bytes = 0;
    for (file, part) in saved.iter().flat_map(|saved| &saved.zeroed) {
        eprintln!("ottla: WARNING: cannot read bytes {} to {} of {}", part.start, part.end - 1, file.display());
        lost_bytes += part.end - part.start;
    }
    if lost_bytes == 0 {
        return 0;
    }

    eprintln!(
        "ottla: the backup is saved, but lacks these {lost_bytes} bytes: it has zeros there. Keep your older backups, and replace the disk. If you restore this one, run `ottla store repair` before the start"
    );
    FAILED
}
