//! The small files of a log directory: the lock, the store's properties, and the marks that tell the next start what has happened.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use uuid::Uuid;

use super::StoreError;
use super::format::record_file::{FILE_HEADER_BYTES, FileHeader, file_id_of};
use super::io::errors::is_loss;
use super::io::sync_folder;
use crate::types::path_ext::PathExt;

/// Version of the folder's layout. A folder with a newer one is refused. It rises with each change that older programs cannot read: a new kind of row, entry or key,
/// or a new version of one. Then an older program says so, and does not stumble over the first new row.
pub(super) const FORMAT_VERSION: u32 = THIRD_VERSION;
/// A folder keeps this version, so that people can go back, until it needs a later one.
const FIRST_VERSION: u32 = 1;
/// The folder may have a spool, and its index packs. An older program would cut off the records that are only in the spool.
const SECOND_VERSION: u32 = 2;
/// The index may have rows for Kafka's segments. Only a folder that adopts some gets this version.
const THIRD_VERSION: u32 = 3;
pub(super) const PROPERTIES: &str = "store.properties";
const LOCK: &str = "LOCK";
const CLEAN_STOP: &str = "clean-stop";
/// A file in `records` that only takes up space. When the disk is full, it is removed, so that there is room to delete
/// something.
pub(super) const BALLAST: &str = "ballast";
/// The name of the spool in `records`.
pub(super) const SPOOL: &str = "spool";
/// Exists while the folder has a spool.
const SPOOL_MARK: &str = "has-spool";
/// Says why the next start must make the index again.
const DAMAGED_INDEX: &str = "index.damaged";

/// Why a log directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(
        "the log directory {path} is in use by another process{holder}; stop that one, or give this broker a folder of its own (log.dirs)"
    )]
    InUse { path: PathBuf, holder: String },
    #[error(
        "the log directory {path} has format {found}, made by a newer version of ottla; this one knows formats up to {FORMAT_VERSION}: run the newer version"
    )]
    NewerFormat { path: PathBuf, found: u32 },
    #[error("{path}: {what}")]
    Malformed { path: PathBuf, what: String },
    #[error("the log directory {path} cannot be used: {error}")]
    Io { path: PathBuf, error: io::Error },
    #[error("the log directory {path} cannot be used: {error}")]
    Store { path: PathBuf, error: StoreError },
    #[error("cannot read {path}, nor its copy: {error}. If that error stays, replace this file with an empty one")]
    EndMark { path: PathBuf, error: io::Error },
}

impl OpenError {
    /// Whether the node must not start. After other errors it serves its other log directories.
    pub fn is_refusal(&self) -> bool {
        match self {
            Self::InUse { .. } | Self::NewerFormat { .. } => true,
            Self::Malformed { path, .. } => path.ends_with(SPOOL),
            Self::Io { .. } | Self::Store { .. } | Self::EndMark { .. } => false,
        }
    }

    pub(super) fn lost_records(log_dir: &Path) -> Self {
        let what = format!(
            "this folder is missing, but the log directory was in use. Put it back, or give its records up with `ottla store repair {}`",
            log_dir.display()
        );
        Self::Malformed { path: log_dir.join("records"), what }
    }

    pub(super) fn lost_spool(log_dir: &Path) -> Self {
        let what = format!(
            "this file was deleted after a crash, and it may have had the newest acknowledged records. Put it back, or give these records up with `ottla store repair {}`",
            log_dir.display()
        );
        Self::Malformed { path: log_dir.join("records").join(SPOOL), what }
    }
}

/// Whether a store has used this log directory, even if most of its files are gone.
pub fn was_opened(path: &Path) -> bool {
    path.join(LOCK).is_there_as_file() || path.join(PROPERTIES).is_there_as_file()
}

/// Locks the folder for this process.
pub(super) fn lock(path: &Path) -> Result<File, OpenError> {
    let failed = |error| OpenError::Io { path: path.to_owned(), error };
    let lock_path = path.join(LOCK);
    let mut options = File::options();
    let mut file = options.read(true).write(true).create(true).truncate(false).open(&lock_path).map_err(failed)?;
    match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let pid = std::fs::read_to_string(&lock_path).unwrap_or_default();
            let mut holder = match pid.trim() {
                "" => String::new(),
                pid => format!(" (process {pid})"),
            };
            if file.metadata().is_ok_and(|lock| lock.nlink() > 1) {
                holder += ", perhaps in a copy by hard links, which shares the files LOCK until you delete them there";
            }
            return Err(OpenError::InUse { path: path.to_owned(), holder });
        }
        Err(error) => return Err(failed(error.into())),
    }
    // The process id is only for the error message above. The kernel holds the lock.
    match file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id())) {
        Err(error) if !crate::io::errors::is_full(&error) => Err(failed(error)),
        _ => Ok(file),
    }
}

/// What the file `store.properties` says.
pub(super) struct Properties {
    path: PathBuf,
    pub store_id: Uuid,
    /// Locked while the file is written.
    version: Mutex<u32>,
}

impl Properties {
    pub(super) fn allows_packs(&self) -> bool {
        *self.version.lock() >= SECOND_VERSION
    }

    /// Keeps older programs out. Call this before you write a spool or packs. Blocks.
    pub(super) fn raise_version(&self) -> io::Result<()> {
        self.raise_to(SECOND_VERSION)
    }

    /// Keeps programs out that would take Kafka's segments for missing files. Blocks.
    pub(super) fn allow_segments(&self) -> io::Result<()> {
        self.raise_to(THIRD_VERSION)
    }

    fn raise_to(&self, needed: u32) -> io::Result<()> {
        let mut version = self.version.lock();
        if *version < needed {
            make_properties(&self.path, self.store_id, needed)?;
            *version = needed;
        }
        Ok(())
    }
}

/// A new folder gets a new id.
pub(super) fn read_or_make_properties(path: &Path) -> Result<Properties, OpenError> {
    let properties = |store_id, version| Properties { path: path.to_owned(), store_id, version: Mutex::new(version) };
    let failed = |error| OpenError::Io { path: path.to_owned(), error };
    let file_path = path.join(PROPERTIES);
    let malformed = |what: &str| OpenError::Malformed {
        path: file_path.clone(),
        what: format!(
            "{what}. If this file is damaged, move it away, and run `ottla store check`, which makes it again"
        ),
    };
    let text = match std::fs::read_to_string(&file_path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let store_id = match id_in_records(path).map_err(failed)? {
                Some(store_id) => {
                    tracing::warn!(path = %file_path.display(), %store_id, "made this lost file again from the record files");
                    store_id
                }
                None => Uuid::new_v4(),
            };
            make_properties(path, store_id, FIRST_VERSION).map_err(failed)?;
            return Ok(properties(store_id, FIRST_VERSION));
        }
        Err(error) if is_loss(&error) || error.kind() == io::ErrorKind::InvalidData => {
            return Err(malformed(&error.to_string()));
        }
        Err(error) => return Err(failed(error)),
    };
    let pairs: HashMap<&str, &str> = text.lines().filter_map(|line| line.split_once('=')).collect();
    let version = pairs.get("version").and_then(|version| version.trim().parse::<u32>().ok());
    let version = match version {
        Some(known @ FIRST_VERSION..=FORMAT_VERSION) => known,
        Some(found) if found > FORMAT_VERSION => return Err(OpenError::NewerFormat { path: path.to_owned(), found }),
        _ => return Err(malformed("its version is unknown")),
    };
    let store_id = pairs.get("store.id").and_then(|id| Uuid::parse_str(id.trim()).ok());
    store_id.map(|store_id| properties(store_id, version)).ok_or_else(|| malformed("no store.id"))
}

/// The store's id, as its record files have it. `None` without record files, or if no header can be read.
fn id_in_records(path: &Path) -> io::Result<Option<Uuid>> {
    let entries = match std::fs::read_dir(path.join("records")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_name().to_str().is_none_or(|name| file_id_of(name).is_none()) {
            continue;
        }
        let mut header = vec![0; FILE_HEADER_BYTES];
        // A crash may have left a file without its header.
        let read = File::open(entry.path())?.read_exact_at(&mut header, 0);
        if let (Ok(()), Ok(header)) = (read, FileHeader::decode(&header)) {
            return Ok(Some(header.store_id));
        }
    }
    Ok(None)
}

/// Whether the log directory has ever had a partition. What cannot be read counts as a record.
pub fn has_records(path: &Path) -> bool {
    let folder = path.join("records");
    let entries = std::fs::read_dir(&folder).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let Ok(entries) = entries else { return folder.may_be_there() };
    let is_written = |name: &Path| {
        let mut first = [0; 1];
        let read = File::open(name).and_then(|file| file.read_at(&mut first, FILE_HEADER_BYTES as u64));
        read.is_err() || first != [0]
    };
    let mut files =
        entries.iter().filter(|entry| entry.file_name().to_str().is_some_and(|name| file_id_of(name).is_some()));
    files.any(|entry| is_written(&entry.path()))
}

/// Called before a new spool gets records. Keeps older programs out, and lets the next start notice if the spool is lost.
pub(super) fn mark_spool(properties: &Properties) -> io::Result<()> {
    properties.raise_version()?;
    File::create(properties.path.join(SPOOL_MARK))?;
    sync_folder(&properties.path)
}

pub(super) fn has_spool_mark(path: &Path) -> io::Result<bool> {
    path.join(SPOOL_MARK).try_exists()
}

/// Called before a spool is removed.
pub(super) fn unmark_spool(path: &Path) -> io::Result<()> {
    take_mark(path, SPOOL_MARK).map(drop)
}

fn make_properties(path: &Path, store_id: Uuid, version: u32) -> io::Result<()> {
    let unfinished = path.join("store.properties.tmp");
    let mut file = File::create(&unfinished)?;
    writeln!(file, "# Written by ottla. Do not edit.\nversion={version}\nstore.id={store_id}")?;
    file.sync_all()?;
    std::fs::rename(&unfinished, path.join(PROPERTIES))?;
    sync_folder(path)
}

/// Removes the mark of a clean stop. Returns whether it was there. The removal is durable.
pub(super) fn take_clean_stop(path: &Path) -> io::Result<bool> {
    take_mark(path, CLEAN_STOP)
}

fn take_mark(path: &Path, name: &str) -> io::Result<bool> {
    match std::fs::remove_file(path.join(name)) {
        Ok(()) => sync_folder(path).map(|()| true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Leaves the mark of a clean stop.
pub(super) fn mark_clean_stop(path: &Path) -> Result<(), StoreError> {
    let mark = || {
        File::create(path.join(CLEAN_STOP))?.sync_all()?;
        sync_folder(path)
    };
    mark().map_err(|error: io::Error| StoreError::Io { file: CLEAN_STOP.into(), what: error.to_string() })
}

/// Lets the next start make the index again from its copy.
pub(super) fn note_damaged_index(path: &Path, what: &str) {
    let note = path.join(DAMAGED_INDEX);
    if note.is_there() {
        return;
    }
    tracing::error!(path = %path.display(), error = what, "the index of this log directory is damaged; restart the broker to make it again from its copy");
    if let Err(error) = std::fs::write(&note, what).and_then(|()| sync_folder(path)) {
        tracing::warn!(path = %path.display(), %error, "cannot note that the index is damaged");
    }
}

/// Notes that the index is lost, and that there is nothing to make it from.
pub(super) fn note_lost_index(path: &Path) -> io::Result<()> {
    std::fs::write(path.join(DAMAGED_INDEX), "it is missing")?;
    sync_folder(path)
}

/// What [`note_damaged_index`] or [`note_lost_index`] has noted.
pub(super) fn damaged_index(path: &Path) -> Option<String> {
    let note = path.join(DAMAGED_INDEX);
    match std::fs::read_to_string(&note) {
        Ok(why) => Some(why),
        // Without a free descriptor, a missing file gives another error than `NotFound`.
        Err(_) if matches!(note.try_exists(), Ok(false)) => None,
        Err(error) => Some(format!("{DAMAGED_INDEX} says so, and cannot be read: {error}")),
    }
}

/// Forgets the note, because the index is whole again.
pub(super) fn forget_damaged_index(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path.join(DAMAGED_INDEX)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
