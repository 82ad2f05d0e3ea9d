//! Folders with the files that Kafka will get. They lie in Ottla's folder until [`super::install()`] moves them.

use std::fs::{self, File, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use super::install::{OTHER_STAGE, PLAN, Removal};
use super::listing::names;
use super::side_files::{Offsets, checkpoint_text};
use super::{RecordsError, at, if_there, is_there, parent, sync_names, write_note};
use crate::config::meta_properties;
use crate::types::path_ext::PathExt;

/// Kafka may run as another user, and must be able to write to its new files.
#[derive(Clone, Copy)]
pub(super) struct Ownership {
    user: u32,
    group: u32,
    mode: u32,
}

impl Ownership {
    pub(super) fn of(path: &Path) -> Result<Self, RecordsError> {
        let found = fs::metadata(path).map_err(at(path))?;
        Ok(Self { user: found.uid(), group: found.gid(), mode: found.mode() & 0o777 })
    }

    /// Who may not give the file away can write to its folder through the mode, and so can Kafka to the file.
    pub(super) fn give(self, file: &File) {
        let _ = file.set_permissions(Permissions::from_mode(self.mode));
        let _ = fchown(file, Some(self.user), Some(self.group)).or_else(|_| fchown(file, None, Some(self.group)));
    }
}

/// The files for one of Kafka's folders.
pub(super) struct Stage {
    pub path: PathBuf,
    pub target: PathBuf,
    ownership: Ownership,
}

impl Stage {
    pub(super) fn of_log_dir(path: PathBuf, log_dir: &Path) -> Result<Self, RecordsError> {
        let mut ownership = Ownership::of(log_dir)?;
        // A volume itself often belongs to root.
        if ownership.user == 0
            && let Ok(file) = Ownership::of(&log_dir.join(meta_properties::FILE))
        {
            ownership.user = file.user;
        }
        Self::begin(path, log_dir.to_owned(), ownership)
    }

    /// For a folder in this one, which Kafka need not have yet.
    pub(super) fn folder(&self, name: &str) -> Result<Self, RecordsError> {
        let target = self.target.join(name);
        let ownership = if is_there(&target)? { Ownership::of(&target)? } else { self.ownership };
        let stage = Self::begin(self.path.join(name), target, ownership)?;
        ownership.give(&File::open(&stage.path).map_err(at(&stage.path))?);
        Ok(stage)
    }

    fn begin(path: PathBuf, target: PathBuf, ownership: Ownership) -> Result<Self, RecordsError> {
        if_there(&path, fs::remove_dir_all)?;
        fs::create_dir(&path).map_err(at(&path))?;
        Ok(Self { path, target, ownership })
    }

    pub(super) fn create(&self, name: &str) -> Result<File, RecordsError> {
        let path = self.path.join(name);
        let file = File::create(&path).map_err(at(&path))?;
        Ownership { mode: self.ownership.mode & 0o666, ..self.ownership }.give(&file);
        Ok(file)
    }

    pub(super) fn write_offsets(&self, name: &str, offsets: &Offsets) -> Result<(), RecordsError> {
        let lines = offsets.iter().map(|((topic, partition), offset)| format!("{topic} {partition} {offset}"));
        self.write(name, checkpoint_text(lines))
    }

    pub(super) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> Result<(), RecordsError> {
        let mut file = self.create(name)?;
        file.write_all(content.as_ref()).and_then(|()| file.sync_all()).map_err(at(&self.path))?;
        sync_names(&self.path)
    }
}

/// What a log directory gets besides its partitions.
pub struct OtherFiles(Stage);

impl OtherFiles {
    pub fn new(home: &Path, log_dir: &Path) -> Result<Self, RecordsError> {
        let stage = Stage::of_log_dir(home.join(OTHER_STAGE), log_dir)?;
        sync_names(parent(&stage.path))?;
        Ok(Self(stage))
    }

    pub fn are_staged(home: &Path) -> Result<bool, RecordsError> {
        is_there(&home.join(OTHER_STAGE))
    }

    /// Removes those of an attempt that did not get to its end.
    pub fn discard(home: &Path) -> Result<(), RecordsError> {
        if_there(&home.join(OTHER_STAGE), fs::remove_dir_all).map(drop)
    }

    pub fn add(&self, name: &str, content: &[u8]) -> Result<(), RecordsError> {
        self.0.write(name, content)
    }

    /// The folder will have only these files.
    pub fn replace_folder(self, folder: &str, files: &[(String, Vec<u8>)]) -> Result<(), RecordsError> {
        let stage = self.0.folder(folder)?;
        files.iter().try_for_each(|(name, content)| stage.write(name, content))?;

        let mut plan = Vec::new();
        if is_there(&stage.target)? {
            let files = names(&stage.target)?
                .into_iter()
                .filter(|name| !stage.target.join(name).is_there_as_folder())
                .collect();
            plan.push(Removal { folder: folder.to_owned(), files, cut: None });
        }
        write_note(&self.0.path.join(PLAN), &plan)
    }
}
