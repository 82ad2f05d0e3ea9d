//! Tells whether the log directories of a node are from the same time.
//!
//! If only some of them go back in time, committed offsets and transactions no longer fit the records. So each directory
//! notes its history, and the generation that each directory has reached. A backup begins a new history. A running node
//! raises the generations, so a copy or a snapshot has a lower one than the others remember of it. A directory that was
//! only offline has not.

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tracing::warn;

use super::directory_notes::DirectoryNotes;
use super::meta_properties::{self, BACKUP, LAST_RUN, MetaError, OWN, QUORUM, random_id_text};
use crate::types::id::uuid_text;
use crate::types::path_ext::PathExt;

/// A folder, because 0.2.0 takes unknown files for another program's, and `cp backup/*` leaves hidden ones out.
pub const FOLDER: &str = "history";
pub(super) const GENERATIONS: &str = "generations.json";

/// The year 2020. Some archivers give all files one fixed time before that.
const EARLIEST_BACKUP: Duration = Duration::from_secs(1_577_836_800);

/// How much later than the records a directory with only metadata may be saved. Newer metadata lose nothing, and every
/// backup has them. Older ones lack topics, and never fit.
const METADATA_DELAY: Duration = Duration::from_secs(60);

#[derive(Clone, Serialize, Deserialize)]
struct History {
    id: String,
    /// By directory id.
    generations: BTreeMap<String, u64>,
}

struct Directory<'a> {
    notes: &'a DirectoryNotes,
    id: String,
    /// `None` if it is new, or if only versions up to 0.2.0 have used it.
    history: Option<History>,
}

impl<'a> Directory<'a> {
    /// `None` if it has no data.
    fn of(notes: &'a DirectoryNotes) -> Result<Option<Self>, MetaError> {
        let id = match meta_properties::read(notes.path()) {
            Err(error @ MetaError::Io { .. }) => return Err(error),
            read => read.ok().flatten().and_then(|meta| meta.directory_id),
        };
        let Some(id) = id.filter(|_| notes.has(OWN) || notes.has(QUORUM)) else { return Ok(None) };

        // A damaged file proves as little as a missing one.
        let history = notes.generations().and_then(|bytes| serde_json::from_slice(bytes).ok());
        Ok(Some(Self { notes, id: uuid_text(id), history }))
    }

    fn generation_of(&self, id: &str) -> u64 {
        self.history.as_ref().and_then(|history| history.generations.get(id)).copied().unwrap_or(0)
    }

    fn misfit_with(&self, other: &Self) -> Option<&'static str> {
        let histories = self.history.as_ref().zip(other.history.as_ref());
        let is_other_history = match histories {
            Some((own, others)) => own.id != others.id,
            None if !self.notes.is_backup() => false,
            None if other.notes.is_used() => true,
            // Only one of the two backups is by 0.2.0.
            None if self.history.is_some() => other.notes.is_backup(),
            None if other.history.is_none() && self.id != other.id => return misfit_by_times(self.notes, other.notes),
            None => false,
        };
        if is_other_history {
            return Some("is not from the same backup as");
        }

        (self.generation_of(&self.id) < other.generation_of(&self.id)).then_some("is an older copy than")
    }

    /// Returns whether it is on the disk.
    fn store(&self, history: &History) -> bool {
        let written = write(self.notes.path(), GENERATIONS, history);
        if let Err(error) = &written {
            warn!(path = %self.notes.path().display(), %error, "cannot raise the generation of this log directory");
        }
        written.is_ok()
    }
}

/// Compares two backups of 0.2.0, which gave them no id. But it saved the records of all directories before it finished
/// any, which the times of their files show. Without that proof, they do not fit.
fn misfit_by_times(one: &DirectoryNotes, other: &DirectoryNotes) -> Option<&'static str> {
    if one.last_run() != Some(BACKUP) || other.last_run() != Some(BACKUP) {
        return None;
    }

    let are_original = one.has_kept_times() && other.has_kept_times();
    match finishing(one).zip(finishing(other)) {
        Some((own, others)) if are_original => (own.end < others.start).then_some("is not from the same backup as"),
        // They were moved. Copies that are made one after the other do not overlap.
        Some((own, others)) if others.start < own.end => None,
        _ => Some(
            "is a backup of version 0.2.0 whose file times (which `cp -a` keeps) do not show that it is from the same backup as",
        ),
    }
}

/// When the records of this backup were saved, and when `last.run` was written. `None` if the times cannot be a backup's.
fn finishing(notes: &DirectoryNotes) -> Option<Range<SystemTime>> {
    let directory = notes.path();
    let time = |name: &str| fs::metadata(directory.join(name)).ok()?.modified().ok();

    let copied = time(meta_properties::FILE)?;
    let end = time(LAST_RUN)?;

    let (start, own_copied) = if notes.has(OWN) {
        (time("records")?, time(OWN)?)
    } else if notes.has_kept_times() {
        (copied.checked_sub(METADATA_DELAY)?, copied)
    } else {
        // It has only metadata. A backup creates all its folders first.
        (fs::metadata(directory).ok()?.created().ok()?, copied)
    };
    let times = [start, copied, own_copied, end];
    (times.is_sorted() && start > UNIX_EPOCH + EARLIEST_BACKUP).then_some(start..end)
}

/// A fact about earlier starts, as a file in [`FOLDER`].
#[derive(Clone, Copy, Debug)]
pub enum Mark {
    /// A start without this key has not got through, and none has since.
    AskedPartial,
    AskedAlone,
    AskedWithoutNodes,
    /// A start with this key has got through, and all since have had the key.
    UsedWithoutNodes,
    /// A version after 0.2.0 has run here, and other controllers could join it.
    Joinable,
    /// The directory is from a backup, and the quorum does not know that yet.
    Restored,
    /// The same if it may have lost writes that the node's other directories rely on.
    LostWrites,
    /// Beside it: a repair has kept later writes, so the directory's own logs do not end at one moment either.
    KeptLaterWrites,
    /// The cluster's upgrade is finalised, so it moves groups back whose records are lost.
    NotesLostTails,
    /// A single node has not stored yet that it fences the members of groups, after a power failure or a restore.
    FencesAfterPowerFailure,
    FencesAfterRestore,
    /// A start has missed another log directory, and the quorum does not know yet which replicas were in it.
    LostDirectory,
    /// The quorum's log was put back from a copy, and its store has not noted that yet.
    MetadataPutBack,
    /// A command has opened this backup, and has not listed its files again.
    OpenedBackup,
    /// A start without logins was refused, because a missing log directory may have had the secrets.
    AskedOpen,
}

impl Mark {
    pub const BACKED_UP: [Self; 3] = [Self::UsedWithoutNodes, Self::LostDirectory, Self::KeptLaterWrites];

    fn name(self) -> &'static str {
        match self {
            Self::AskedPartial => "asked-restore-partial",
            Self::AskedAlone => "asked-restore-alone",
            Self::AskedWithoutNodes => "asked-restore-without-nodes",
            Self::UsedWithoutNodes => "used-restore-without-nodes",
            Self::Joinable => "joinable",
            Self::Restored => "restored",
            Self::LostWrites => "lost-writes",
            Self::KeptLaterWrites => "kept-later-writes",
            Self::NotesLostTails => "notes-lost-tails",
            Self::FencesAfterPowerFailure => "fences-after-power-failure",
            Self::FencesAfterRestore => "fences-after-restore",
            Self::LostDirectory => "lost-directory",
            Self::MetadataPutBack => "metadata-put-back",
            Self::OpenedBackup => "opened-backup",
            Self::AskedOpen => "asked-open",
        }
    }

    pub fn path_in(self, directory: &Path) -> PathBuf {
        directory.join(FOLDER).join(self.name())
    }

    /// Only for a mark whose absence is the careful answer. [`DirectoryNotes::has_mark`] is for the others.
    pub fn is_in(self, directory: &Path) -> bool {
        self.path_in(directory).is_there()
    }

    /// # Errors
    /// When the directory cannot be written.
    pub fn put(self, directory: &Path, is_there: bool) -> io::Result<()> {
        let path = self.path_in(directory);
        match is_there {
            _ if path.try_is_there().is_ok_and(|was_there| was_there == is_there) => Ok(()),
            // Each start of a controller leaves this one, and must not wait for an fsync.
            true if matches!(self, Self::AskedWithoutNodes) => {
                fs::create_dir_all(directory.join(FOLDER))?;
                fs::write(path, "")
            }
            // Most full disks still take an empty file.
            true => write_bytes(directory, self.name(), &[]),
            false => fs::remove_file(path),
        }
    }
}

/// A single directory has nothing to be compared with.
fn of_several(all: &[DirectoryNotes]) -> impl Iterator<Item = Result<Directory<'_>, MetaError>> {
    all.iter().filter(|_| all.len() > 1).filter_map(|notes| Directory::of(notes).transpose())
}

/// Says which two directories are from different times, if any are.
///
/// # Errors
/// When one cannot be read. It may work again a moment later, so it cannot be left out.
pub fn misfit(all: &[DirectoryNotes]) -> Result<Option<String>, MetaError> {
    let directories: Vec<Directory<'_>> = of_several(all).collect::<Result<_, _>>()?;
    for one in &directories {
        for other in &directories {
            if let Some(relation) = one.misfit_with(other) {
                let (one, other) = (one.notes.path().display(), other.notes.path().display());
                return Ok(Some(format!("{one} {relation} {other}")));
            }
        }
    }
    Ok(None)
}

/// From now on, these directories belong together. Waits for the disks. A crash or a full disk never makes a [`misfit`].
/// Returns whether all could be written.
pub fn advance(paths: &[PathBuf]) -> bool {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _turn = ONE_AT_A_TIME.lock();

    let read = |path: &PathBuf| {
        let notes = DirectoryNotes::read(path);
        notes.inspect_err(|error| warn!(%error, "cannot raise the generation of this log directory")).ok()
    };
    let notes: Vec<DirectoryNotes> = paths.iter().filter_map(read).collect();
    let directories: Vec<Directory<'_>> = of_several(&notes).flatten().collect();
    let known = || directories.iter().filter_map(|directory| directory.history.as_ref());
    let id = known().next().map_or_else(random_id_text, |history| history.id.clone());

    let mut common = History { id, generations: BTreeMap::new() };
    for (directory, generation) in known().flat_map(|history| &history.generations) {
        let highest = common.generations.entry(directory.clone()).or_default();
        *highest = (*highest).max(*generation);
    }

    let mut are_all_written = notes.len() == paths.len();
    // Each directory raises its own generation before the others hear of it.
    for directory in &directories {
        let mut next = common.clone();
        let generation = next.generations.entry(directory.id.clone()).or_default();
        *generation = generation.saturating_add(1);
        if directory.store(&next) {
            common = next;
        } else {
            are_all_written = false;
        }
    }

    // The last one has heard of all.
    for directory in directories.iter().rev().skip(1) {
        are_all_written &= directory.store(&common);
    }
    are_all_written
}

/// Gives the folders of one backup a history of their own.
///
/// # Errors
/// When one cannot be written.
pub fn note_backup(paths: &[PathBuf]) -> io::Result<()> {
    let history = History { id: random_id_text(), generations: BTreeMap::new() };
    paths.iter().try_for_each(|path| write(path, GENERATIONS, &history))
}

/// Copies a file in [`FOLDER`] to another directory, if it exists.
///
/// # Errors
/// It cannot be read or written.
pub fn copy(from: &Path, to: &Path, name: &str) -> io::Result<()> {
    let path = from.join(FOLDER).join(name);
    match fs::read(&path) {
        Ok(bytes) => write_bytes(to, name, &bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
    }
}

/// Replaces a file in [`FOLDER`], whole or not at all.
///
/// # Errors
/// The folder cannot be written.
pub fn write(directory: &Path, name: &str, content: &impl Serialize) -> io::Result<()> {
    write_bytes(directory, name, &serde_json::to_vec(content)?)
}

/// What [`write`] has stored. `None` if there is no such file.
///
/// # Errors
/// It cannot be read, or has other content.
pub fn read<T: DeserializeOwned>(directory: &Path, name: &str) -> io::Result<Option<T>> {
    match fs::read(directory.join(FOLDER).join(name)) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The file that [`write`] leaves behind if it cannot replace the one at `path`.
pub fn unfinished(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    name.into()
}

pub(super) fn write_bytes(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let folder = directory.join(FOLDER);
    if !folder.try_exists()? {
        fs::create_dir(&folder)?;
        File::open(directory)?.sync_all()?;
    }

    let unfinished = unfinished(&folder.join(name));
    let mut file = File::create(&unfinished)?;
    file.write_all(bytes)?;
    file.sync_all()?;

    fs::rename(unfinished, folder.join(name))?;
    File::open(folder)?.sync_all()
}
