//! A note of the files that a repair has cut off, and still has to append again.
//!
//! The cut removes every sign of the loss. If the repair is killed then, only this note lets the next one go on. Until
//! then, the store is read-only: new records would take the offsets of the saved ones.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::salvage::SavedRuns;
use crate::StoreError;
use crate::config::directory_history;
use crate::io::errors::is_loss;
use crate::io::sync_folder;
use crate::types::path_ext::PathExt;

const NOTE: &str = "unfinished-cut.json";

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
    let mut files: Vec<SavedRuns> = match directory_history::read(log_dir, NOTE) {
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
    directory_history::write(log_dir, NOTE, &files).map_err(|why| error(&why))
}

pub(crate) fn remove(log_dir: &Path) -> Result<(), StoreError> {
    let sync = |()| sync_folder(&log_dir.join(directory_history::FOLDER));
    match fs::remove_file(path_in(log_dir)) {
        Err(why) if why.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(sync).map_err(|why| error(&why)),
    }
}
