//! What the small files of a log directory say about its past: restores, power failures, repairs.
//!
//! They are read together, and one error fails them all. So a sign of a loss that cannot be read never passes for no
//! sign. A step that decides by such a file takes it from here, before it changes anything.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::backup_manifest::MANIFEST;
use super::directory_history::{FOLDER, GENERATIONS, Mark};
use super::meta_properties::{
    BACKUP, LAST_REGISTRATION, LAST_RUN, LOST_END, MetaError, OLDER_BACKUP, SIBLINGS, STOPPED, advise, boot_id,
};

/// A log directory's notes as they were when they were read.
pub struct DirectoryNotes {
    path: PathBuf,
    /// All that is in the directory and in its [`FOLDER`].
    paths: BTreeSet<PathBuf>,
    files: BTreeMap<PathBuf, Note>,
}

struct Note {
    bytes: Vec<u8>,
    metadata: fs::Metadata,
}

impl DirectoryNotes {
    /// A missing directory has no notes.
    ///
    /// # Errors
    /// Any other error of the disk.
    pub fn read(directory: &Path) -> Result<Self, MetaError> {
        let history = directory.join(FOLDER);
        let mut paths = list(directory).map_err(|source| MetaError::Io { path: directory.to_owned(), source })?;
        paths.extend(list(&history).map_err(|error| unreadable(history.clone(), error))?);

        let on_top = [LAST_RUN, LAST_REGISTRATION, LOST_END, SIBLINGS].map(|name| directory.join(name));
        let mut files = BTreeMap::new();
        for path in on_top.into_iter().chain([GENERATIONS, MANIFEST].map(|name| history.join(name))) {
            match read_note(&path) {
                Ok(note) => drop(files.insert(path, note)),
                Err(error) if is_missing(&error) => {}
                Err(error) => return Err(unreadable(path, error)),
            }
        }
        Ok(Self { path: directory.to_owned(), paths, files })
    }

    /// # Errors
    /// As [`Self::read`].
    pub fn read_all(directories: &[PathBuf]) -> Result<Vec<Self>, MetaError> {
        directories.iter().map(|directory| Self::read(directory)).collect()
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the directory has a file or folder of this name.
    pub fn has(&self, name: &str) -> bool {
        self.paths.contains(&self.path.join(name))
    }

    pub fn has_mark(&self, mark: Mark) -> bool {
        self.paths.contains(&mark.path_in(&self.path))
    }

    pub(super) fn generations(&self) -> Option<&[u8]> {
        self.in_history(GENERATIONS)
    }

    pub(super) fn manifest(&self) -> Option<&[u8]> {
        self.in_history(MANIFEST)
    }

    pub(super) fn siblings(&self) -> Option<&str> {
        self.text(SIBLINGS)
    }

    pub fn last_run(&self) -> Option<&str> {
        self.text(LAST_RUN)
    }

    pub fn last_registration(&self) -> Option<&str> {
        self.text(LAST_REGISTRATION)
    }

    pub fn lost_end(&self) -> Option<&str> {
        self.text(LOST_END)
    }

    /// Whether `ottla store backup` has made the directory, and no broker has run on it since.
    pub fn is_backup(&self) -> bool {
        matches!(self.last_run(), Some(BACKUP | OLDER_BACKUP))
    }

    /// Whether a broker is known to have run on it. Without a note of the last run, neither this nor a backup is.
    pub fn is_used(&self) -> bool {
        !self.is_backup() && self.last_run().is_some_and(|last| !last.is_empty())
    }

    pub fn has_stopped(&self) -> bool {
        self.last_run() == Some(STOPPED)
    }

    /// Whether its broker runs, or was killed, in this boot of the machine.
    pub fn has_run_in_this_boot(&self) -> bool {
        boot_id().is_some_and(|now| self.last_run() == Some(&now))
    }

    /// Whether the machine has restarted while the broker ran.
    pub fn has_lost_power(&self) -> bool {
        self.last_run().is_some_and(|last| last != STOPPED && boot_id().is_some_and(|now| last != now))
    }

    /// Whether the directory is a copy with the times of its original, as `cp -a` makes it.
    pub fn has_kept_times(&self) -> bool {
        // Some file systems do not say when a file was created.
        let times = |note: &Note| note.metadata.modified().ok().zip(note.metadata.created().ok());
        self.on_top(LAST_RUN).and_then(times).is_some_and(|(modified, created)| modified < created)
    }

    /// Whether [`LAST_REGISTRATION`] is the file that the broker has written. `None` if it does not name its inode.
    pub fn has_same_inode(&self) -> Option<bool> {
        let noted: u64 = self.last_registration()?.lines().next()?.parse().ok()?;
        Some(self.on_top(LAST_REGISTRATION)?.metadata.ino() == noted)
    }

    /// Whether the directory may have been copied since a broker has used it.
    pub fn is_copy(&self) -> bool {
        self.is_backup() || self.has_same_inode() == Some(false) || self.has_kept_times()
    }

    /// Whether it was copied while its broker ran, in this boot of the machine. A reboot may change inodes too.
    pub fn is_copy_of_running(&self) -> bool {
        self.has_same_inode() == Some(false) && self.has_run_in_this_boot()
    }

    fn on_top(&self, name: &str) -> Option<&Note> {
        self.files.get(&self.path.join(name))
    }

    fn in_history(&self, name: &str) -> Option<&[u8]> {
        self.files.get(&self.path.join(FOLDER).join(name)).map(|note| &note.bytes[..])
    }

    /// A file that has no text counts as an empty one.
    fn text(&self, name: &str) -> Option<&str> {
        self.on_top(name).map(|note| str::from_utf8(&note.bytes).unwrap_or_default().trim())
    }
}

/// Names the way past a bad sector. An empty note promises nothing.
fn unreadable(path: PathBuf, error: io::Error) -> MetaError {
    let remedy = if path.ends_with(FOLDER) {
        "move this folder away, and replace last.run with an empty file. The next start may ask for ottla.restore.partial, which is right then"
    } else if path.ends_with(GENERATIONS) {
        "replace this file with an empty one, in all log directories of this node"
    } else {
        "replace this file with an empty one"
    };
    let advice =
        format!("If that error stays, {remedy}. If this log directory is from a backup, copy it again instead");
    MetaError::Io { path, source: advise(error, &advice) }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

fn list(folder: &Path) -> io::Result<BTreeSet<PathBuf>> {
    match fs::read_dir(folder) {
        Err(error) if is_missing(&error) => Ok(BTreeSet::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

fn read_note(path: &Path) -> io::Result<Note> {
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(Note { bytes, metadata: file.metadata()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_note_is_an_error_and_an_empty_one_is_a_power_failure() {
        let folder = tempfile::tempdir().unwrap();
        let last_run = folder.path().join(LAST_RUN);
        assert!(!DirectoryNotes::read(folder.path()).unwrap().has_lost_power());

        fs::create_dir(&last_run).unwrap();
        let error = DirectoryNotes::read(folder.path()).err().unwrap().to_string();
        assert!(error.contains(LAST_RUN) && error.contains("with an empty one"), "{error}");

        fs::remove_dir(&last_run).unwrap();
        fs::write(&last_run, "").unwrap();
        let notes = DirectoryNotes::read(folder.path()).unwrap();
        assert_eq!(notes.has_lost_power(), boot_id().is_some());
        assert!(!notes.is_used() && !notes.is_backup());
    }
}
