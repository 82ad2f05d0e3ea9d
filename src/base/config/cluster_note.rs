//! What a node of `--cluster` or `--join` keeps in its log directories in place of a configuration.
//!
//! With it, a restart does not need the node that `--join` names.

use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::ConfigError;
use super::directory_notes::DirectoryNotes;
use crate::types::path_ext::PathExt;

/// Hidden, so that older versions do not take it for a file of another program.
pub const FILE: &str = ".cluster.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterNote {
    /// Whether a cluster has taken this node in. Then it never begins a quorum.
    pub has_joined: bool,
    /// The addresses of other controllers, as last seen.
    pub controllers: Vec<String>,
}

impl ClusterNote {
    /// The first copy that can be read. The start reports directories that cannot be opened.
    ///
    /// # Errors
    /// There are only damaged copies.
    pub fn find(directories: &[PathBuf]) -> Result<Option<Self>, ConfigError> {
        Self::read_first(directories.iter().map(|directory| directory.join(FILE)).filter(|path| path.is_there()))
    }

    /// As [`Self::find`], but no error hides a copy.
    ///
    /// # Errors
    /// There are only damaged copies.
    pub fn find_in(all: &[DirectoryNotes]) -> Result<Option<Self>, ConfigError> {
        Self::read_first(all.iter().filter(|notes| notes.has(FILE)).map(|notes| notes.path().join(FILE)))
    }

    fn read_first(paths: impl Iterator<Item = PathBuf>) -> Result<Option<Self>, ConfigError> {
        let mut found = Ok(None);
        for path in paths {
            match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice::<Self>(&bytes)?)) {
                Ok(note) => return Ok(Some(note)),
                Err(error) => {
                    found = Err(ConfigError::Relation(format!(
                        "cannot read {}: {error}. Delete this file, and start with --join and the address of a node that runs, or with --cluster if none runs",
                        path.display()
                    )));
                }
            }
        }
        found
    }

    /// # Errors
    /// Those of the disk. The earlier note stays then.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        let path = directory.join(FILE);
        let bytes = serde_json::to_vec(self)?;
        if fs::read(&path).is_ok_and(|stored| stored == bytes) {
            return Ok(());
        }

        let beside = path.with_extension("new");
        let mut file = File::create(&beside)?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        fs::rename(beside, path)?;
        File::open(directory)?.sync_all()
    }
}
