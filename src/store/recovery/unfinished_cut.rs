//! A note of the files that a repair has cut off, and still has to append again.
//!
//! The cut removes every sign of the loss. If the repair is killed then, only this note lets the next one go on. Until
//! then, the store is read-only: new records would take the offsets of the saved ones.

use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::salvage::SavedRuns;
use crate::StoreError;
use crate::config::directory_history;
use crate::io::errors::is_loss;
use crate::io::sync_folder;
use crate::types::crc::crc32c_append;
use crate::types::path_ext::PathExt;

const NOTE: &str = "unfinished-cut.json";

#[derive(Serialize, Deserialize)]
struct Note {
    files: Vec<SavedRuns>,
    /// A changed digit would put records into another place.
    crc: u32,
}

impl Note {
    fn of(files: Vec<SavedRuns>) -> io::Result<Self> {
        let crc = crc32c_append(0, &serde_json::to_vec(&files)?);
        Ok(Self { files, crc })
    }

    fn checked_files(self) -> io::Result<Vec<SavedRuns>> {
        let expected = Self::of(self.files)?;
        if expected.crc != self.crc {
            return Err(io::Error::new(ErrorKind::InvalidData, "its checksum is wrong"));
        }
        Ok(expected.files)
    }
}

fn path_in(log_dir: &Path) -> PathBuf {
    log_dir.join(directory_history::FOLDER).join(NOTE)
}

fn error(what: &impl ToString) -> StoreError {
    StoreError::Io { file: format!("{}/{NOTE}", directory_history::FOLDER), what: what.to_string() }
}

/// Why the store must not write, if there is such a note.
pub(super) fn find(log_dir: &Path) -> Result<Option<StoreError>, StoreError> {
    let is_there = path_in(log_dir).try_is_there().map_err(|why| error(&why))?;
    Ok(is_there.then(|| error(&"a repair was interrupted. Run `ottla store repair` again")))
}

/// The files of an interrupted repair, oldest first.
pub(super) fn read(log_dir: &Path) -> Result<Vec<SavedRuns>, StoreError> {
    let is_damage =
        |why: &io::Error| is_loss(why) || matches!(why.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof);
    let note = directory_history::read::<Note>(log_dir, NOTE);
    let mut files = match note.and_then(|note| note.map(Note::checked_files).transpose()) {
        Ok(files) => files.unwrap_or_default(),
        Err(why) if is_damage(&why) => {
            tracing::warn!(error = %error(&why), "the records that an interrupted repair has saved stay in truncated/");
            Vec::new()
        }
        Err(why) => return Err(error(&why)),
    };

    files.iter_mut().for_each(|file| file.path = log_dir.join(&file.path));
    Ok(files)
}

/// Call it before the cut.
pub(super) fn write(log_dir: &Path, files: &[SavedRuns]) -> Result<(), StoreError> {
    // The next repair may find the log directory at another path.
    let mut files = files.to_vec();
    for file in &mut files {
        file.path = file.path.strip_prefix(log_dir).unwrap_or(&file.path).to_owned();
    }
    Note::of(files).and_then(|note| directory_history::write(log_dir, NOTE, &note)).map_err(|why| error(&why))
}

pub(crate) fn remove(log_dir: &Path) -> Result<(), StoreError> {
    let sync = |()| sync_folder(&log_dir.join(directory_history::FOLDER));
    match fs::remove_file(path_in(log_dir)) {
        Err(why) if why.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(sync).map_err(|why| error(&why)),
    }
}
