//! Takes over the log directories of Apache Kafka in place, and gives them back. README.md has the steps.
//!
//! Everything here blocks. Kafka's files change only in [`back`] and [`finish`], which people ask for.

use ottla_base::{config, protocol, security, types};
use ottla_coordinators::{coordinator, group, share, transaction};
use ottla_replication::{cluster, log, replica};
use ottla_store as store;

pub mod back;
mod borrowed;
mod check;
mod checksum;
mod defaults;
pub mod finish;
mod folder;
mod guards;
pub mod histories;
mod kraft;
pub mod meeting;
mod metadata;
mod overrides;
mod plan;
mod rank;
#[cfg(test)]
mod reader_tests;
pub mod records;
mod settings;
mod space;
mod start;
pub mod zookeeper;

use parking_lot::Mutex;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

pub use borrowed::restore_borrowed;
pub use check::{NextStart, Rehearse, check};
pub use folder::Folder;
use plan::Plan;
pub use start::Adopted;

use crate::config::meta_properties;

#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    #[error("{path}: {source}{}", hint(source))]
    Io { path: PathBuf, source: io::Error },
    /// The cause, and the way out.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Failed(String),
    #[error(transparent)]
    Records(#[from] records::RecordsError),
}

impl AdoptError {
    /// Whether people have to change or decide something.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::Records(records::RecordsError::Damaged { .. }))
    }
}

fn hint(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::StorageFull => "; free some MiB on this volume, and try again".to_owned(),
        _ => meta_properties::hint(error),
    }
}

fn at(path: &Path) -> impl Fn(io::Error) -> AdoptError + '_ {
    move |source| AdoptError::Io { path: path.to_owned(), source }
}

fn failed(error: impl Display) -> AdoptError {
    AdoptError::Failed(error.to_string())
}

fn refuse<T>(why: impl Into<String>) -> Result<T, AdoptError> {
    Err(AdoptError::Refused(why.into()))
}

/// The names in a folder, sorted.
fn names(folder: &Path) -> Result<Vec<String>, AdoptError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(at(folder))? {
        names.extend(entry.map_err(at(folder))?.file_name().into_string());
    }
    names.sort();
    Ok(names)
}

/// The first few, for a sentence.
fn some_of<T: Display>(all: impl IntoIterator<Item = T>) -> String {
    const SHOWN: usize = 8;
    let mut all = all.into_iter();
    let shown = all.by_ref().take(SHOWN).map(|one| one.to_string()).collect::<Vec<_>>().join(", ");
    match all.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn now_ms() -> i64 {
    crate::types::time::Clock::wall_ms(&crate::types::SystemClock)
}

/// Tells people a line: in the log, or on the terminal.
pub type Say = fn(&str);

/// Says now and then how many bytes a long step has done.
fn progress(what: &'static str, say: Say) -> impl Fn(u64, u64) + Sync {
    const PAUSE: Duration = Duration::from_secs(2);
    let said = Mutex::new(Instant::now());
    move |done, all| {
        let mut said = said.lock();
        if said.elapsed() >= PAUSE {
            *said = Instant::now();
            say(&format!("{what}: {} of {} MiB", done >> 20, all >> 20));
        }
    }
}
