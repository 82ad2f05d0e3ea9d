//! The list of a backup's files. It shows whether a copy of the backup is complete.
//!
//! Without it, a record file that lacks its end looks like one after a crash, and a closed broker without its folder
//! `secure` like an open one.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use super::directory_history::{self, FOLDER, Mark};
use super::directory_notes::DirectoryNotes;
use super::meta_properties::{self, QUORUM};
use super::secure_folder;
use crate::types::path_ext::PathExt;

pub(super) const MANIFEST: &str = "manifest.json";

/// These only have to exist, because a start writes them again.
const SETTINGS: [&str; 3] = [meta_properties::FILE, meta_properties::OWN, TOKEN];
const TOKEN: &str = "secure/token";

/// The least length in bytes of each file, by its path in the log directory.
type Manifest = BTreeMap<String, u64>;

/// Lists the files that the directory has now.
///
/// # Errors
/// When it cannot be read or written.
pub fn write(directory: &Path) -> io::Result<()> {
    let exists = |name: &&str| directory.join(name).may_be_there();
    let mut manifest: Manifest = SETTINGS.into_iter().filter(exists).map(|name| (name.to_owned(), 0)).collect();

    for folder in ["records", QUORUM].into_iter().filter(exists) {
        for entry in fs::read_dir(directory.join(folder))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_dispensable = ["LOG", "LOCK", "OPTIONS", "ballast"].iter().any(|start| name.starts_with(start));
            if !is_dispensable {
                manifest.insert(format!("{folder}/{name}"), entry.metadata()?.len());
            }
        }
    }
    if !exists(&QUORUM) {
        // So each check of this copy reports them, not only the first.
        manifest.extend(read(directory)?.into_iter().filter(|(name, _)| name.starts_with(QUORUM)));
    }
    directory_history::write(directory, MANIFEST, &manifest)?;
    Mark::OpenedBackup.put(directory, false)
}

/// Empty without a valid list.
fn read(directory: &Path) -> io::Result<Manifest> {
    match fs::read(directory.join(FOLDER).join(MANIFEST)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Manifest::new()),
        bytes => Ok(serde_json::from_slice(&bytes?).unwrap_or_default()),
    }
}

/// Whether the backup had the quorum's log, and this copy does not. That is no [`lack`]: in a cluster, a start gets the
/// metadata from the other nodes.
pub fn lacks_metadata(notes: &DirectoryNotes) -> bool {
    !notes.has(QUORUM) && lists(notes, QUORUM)
}

/// Call this before a broker goes on with an incomplete copy. Giving up records must not open it.
///
/// # Errors
/// When the directory cannot be written.
pub fn keep_closed(notes: &DirectoryNotes) -> io::Result<()> {
    if lists(notes, TOKEN) && !notes.path().join(TOKEN).is_there() {
        secure_folder::note_loss(notes.path())?;
    }
    Ok(())
}

/// Whether the directory is an unused backup that had this file or folder.
fn lists(notes: &DirectoryNotes, path: &str) -> bool {
    let manifest = notes.manifest().filter(|_| !notes.is_used()).and_then(|bytes| serde_json::from_slice(bytes).ok());
    manifest.is_some_and(|files: Manifest| files.keys().any(|name| name.starts_with(path)))
}

/// Call this before a command opens the store, and [`write()`] after it. If the command is killed, the list still counts
/// for the files that the store does not replace or delete. Returns whether there is a list.
///
/// # Errors
/// When the directory cannot be written.
pub fn allow_changes(directory: &Path) -> io::Result<bool> {
    let has_list = directory.join(FOLDER).join(MANIFEST).try_is_there()?;
    Mark::OpenedBackup.put(directory, has_list).map(|()| has_list)
}

/// Without a list, a directory has no [`lack`].
pub fn may_be_in(directory: &Path) -> bool {
    directory.join(FOLDER).join(MANIFEST).may_be_there()
}

/// Says what the directory lacks, if it is an incomplete copy of a backup.
pub fn lack(notes: &DirectoryNotes) -> Option<String> {
    // 0.2.0 leaves the list in a backup that it runs on.
    let bytes = notes.manifest().filter(|_| !notes.is_used())?;
    let what = match serde_json::from_slice(bytes) {
        Ok(manifest) => first_lack(notes, &manifest)?,
        Err(_) if bytes.is_empty() => format!("{FOLDER}/{MANIFEST} is empty, so a part may not have reached the disk"),
        Err(error) => format!("{FOLDER}/{MANIFEST} cannot be read: {error}"),
    };
    Some(format!("{} is an incomplete copy of a backup ({what})", notes.path().display()))
}

/// Lets [`lack`] report this copy from now on. Most full disks still take that.
///
/// # Errors
/// When the directory cannot be written.
pub fn note_incomplete(directory: &Path) -> io::Result<()> {
    directory_history::write_bytes(directory, MANIFEST, &[])
}

fn first_lack(notes: &DirectoryNotes, manifest: &Manifest) -> Option<String> {
    let directory = notes.path();
    // A start notices that by itself, and gets the metadata from the other nodes.
    let has_lost_quorum = !notes.has(QUORUM);
    // An open store replaces its index files, and deletes record files that hold nothing any more.
    let was_opened = notes.has_mark(Mark::OpenedBackup);
    let may_have_changed = |name: &str| {
        let is_kept_record_file = Path::new(name).extension().is_some_and(|kind| kind == "rec" || kind == "kafka")
            && directory.join(name).may_be_there();
        was_opened && name.starts_with("records/") && !is_kept_record_file
    };
    let is_excused = |name: &str| (has_lost_quorum && name.starts_with(QUORUM)) || may_have_changed(name);
    let mut expected = manifest.iter().filter(|(name, _)| !is_excused(name));

    expected.find_map(|(name, bytes)| match fs::metadata(directory.join(name)) {
        Ok(file) if file.len() >= *bytes => None,
        Ok(file) => Some(format!("{name} has {} of {bytes} bytes", file.len())),
        Err(error) => Some(format!("{name}: {error}")),
    })
}

/// Call this before the directory stops being a backup. Returns whether it had a list.
///
/// # Errors
/// When the list stays.
pub fn remove(directory: &Path) -> io::Result<bool> {
    let folder = directory.join(FOLDER);
    if !folder.join(MANIFEST).try_exists()? {
        return Ok(false);
    }

    fs::remove_file(folder.join(MANIFEST))?;
    Mark::OpenedBackup.put(directory, false)?;
    File::open(folder)?.sync_all().map(|()| true)
}
