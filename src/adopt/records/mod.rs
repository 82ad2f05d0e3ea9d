//! The records in a log directory of Kafka: finds them, lends them to a store, and gives new ones back.
//!
//! | step | what it changes |
//! |---|---|
//! | [`survey()`] | nothing |
//! | [`import()`], [`give_back`] | only the store's folder |
//! | [`install()`] | Kafka's files: they get what Ottla has written |
//! | [`finish()`] | Kafka's files: the store takes them |
//!
//! The store's folder lies in the log directory. Each step blocks, and can be repeated after a crash.

mod back;
mod copies;
mod damage;
mod dialect;
mod finish;
mod gaps;
mod import;
mod indexes;
mod install;
mod late_commits;
mod listing;
mod lost_offsets;
mod positions;
mod producers;
mod rate;
mod recovery;
mod repaired;
mod share_lists;
pub(crate) mod side_files;
mod stage;
mod survey;
#[cfg(test)]
mod tests;
mod undo;
mod unsettled;
mod walk;

pub use back::{Expected, GivenBack, KafkasFiles, Layout, give_back, local_starts};
pub use copies::{KafkasCopy, kafkas_copies};
pub use dialect::Dialect;
pub use finish::{BEHIND_LINK, finish, kept_folders};
pub use import::{Target, import, is_on_trial};
pub use install::{discard, install};
pub use lost_offsets::lost_offsets;
pub use rate::bytes_per_hour;
pub use repaired::{note_repair, note_repair_by_0_2};
pub use share_lists::unlisted_positions;
pub use stage::OtherFiles;
pub use survey::{KafkaLog, Survey, survey};
pub use undo::{link_borrowed, save_locations, take_replaced};
pub use unsettled::unsettled;

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::store::StoreError;
use crate::store::io::sync_folder;
use crate::types::path_ext::PathExt;

/// Hears often how many bytes are done, and how many there are.
pub type Progress<'a> = &'a (dyn Fn(u64, u64) + Sync);

#[derive(Debug, thiserror::Error)]
pub enum RecordsError {
    #[error("{path}: {error}")]
    Io { path: PathBuf, error: io::Error },
    #[error("{path} {what}")]
    Damaged { path: PathBuf, what: String },
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Adds the path to an error.
fn at(path: &Path) -> impl Fn(io::Error) -> RecordsError + '_ {
    |error| RecordsError::Io { path: path.to_owned(), error }
}

fn is_there(path: &Path) -> Result<bool, RecordsError> {
    path.try_is_there().map_err(at(path))
}

fn damaged(path: &Path, what: impl Into<String>) -> RecordsError {
    RecordsError::Damaged { path: path.to_owned(), what: what.into() }
}

/// Does something with a file. `None` if there is no such file.
fn if_there<'a, T>(path: &'a Path, work: impl FnOnce(&'a Path) -> io::Result<T>) -> Result<Option<T>, RecordsError> {
    match work(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        done => done.map(Some).map_err(at(path)),
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn sync_names(folder: &Path) -> Result<(), RecordsError> {
    sync_folder(folder).map_err(at(folder))
}

/// Writes a file of Ottla's own. After a crash it is whole, or as it was.
fn write_note(path: &Path, note: &impl Serialize) -> Result<(), RecordsError> {
    let write = || {
        let unfinished = path.with_extension("tmp");
        let mut file = File::create(&unfinished)?;
        file.write_all(&serde_json::to_vec(note)?)?;
        file.sync_all()?;
        fs::rename(unfinished, path)?;
        sync_folder(parent(path))
    };
    write().map_err(at(path))
}

fn read_note<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, RecordsError> {
    if_there(path, |path| Ok(serde_json::from_slice(&fs::read(path)?)?))
}
