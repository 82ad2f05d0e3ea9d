//! The second half of the way back: puts the staged files into Kafka's folders.
//!
//! First everything goes that they replace, then the plan, and then they move. So a repetition never removes a new file.

use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use super::listing::names;
use super::stage::Ownership;
use super::{RecordsError, at, if_there, parent, read_note, sync_names};
use crate::types::path_ext::PathExt;

/// A folder in the store's folder. It has the new files under the paths that they get in the log directory.
pub(super) const STAGE: &str = "back";
/// The same for [`super::OtherFiles`].
pub(super) const OTHER_STAGE: &str = "back-metadata";
/// A file in [`STAGE`], with all [`Removal`]s.
pub(super) const PLAN: &str = "plan";
/// A folder beside [`STAGE`]. It keeps the files that Kafka loses, until people remove the store's folder.
pub(super) const REPLACED: &str = "replaced";

/// What one of Kafka's folders loses.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Removal {
    pub folder: String,
    pub files: Vec<String>,
    /// A segment, and its new length.
    pub cut: Option<(String, u64)>,
}

/// Call this after [`super::give_back`]. The store may have borrowed what goes, so it needs [`super::take_replaced`] to run again.
pub fn install(store_dir: &Path) -> Result<(), RecordsError> {
    [STAGE, OTHER_STAGE].into_iter().try_for_each(|stage| install_stage(store_dir, stage))
}

/// Removes what is staged. These are only copies, until [`install`] has begun.
pub fn discard(store_dir: &Path) -> Result<(), RecordsError> {
    [STAGE, OTHER_STAGE]
        .into_iter()
        .try_for_each(|stage| if_there(&store_dir.join(stage), fs::remove_dir_all).map(drop))
}

fn install_stage(store_dir: &Path, name: &str) -> Result<(), RecordsError> {
    let stage = store_dir.join(name);
    let log_dir = parent(store_dir);
    if if_there(&stage, fs::metadata)?.is_none() {
        return Ok(());
    }
    for Removal { folder, files, cut } in read_note::<Vec<Removal>>(&stage.join(PLAN))?.unwrap_or_default() {
        let (kept, folder) = (store_dir.join(REPLACED).join(&folder), log_dir.join(&folder));
        fs::create_dir_all(store_dir.join(REPLACED)).and_then(|()| fs::create_dir_all(&kept)).map_err(at(&kept))?;
        for name in files {
            if if_there(&folder.join(&name), fs::symlink_metadata)?.is_some() {
                move_one(&folder.join(&name), &kept.join(&name))?;
            }
        }
        if let Some((name, length_bytes)) = cut {
            let path = folder.join(name);
            let file = File::options().write(true).open(&path).map_err(at(&path))?;
            file.set_len(length_bytes).and_then(|()| file.sync_all()).map_err(at(&path))?;
        }
        sync_names(&kept)?;
        sync_names(&folder)?;
    }
    if_there(&stage.join(PLAN), fs::remove_file)?;
    sync_names(&stage)?;
    move_files(&stage, log_dir)
}

fn move_files(from: &Path, to: &Path) -> Result<(), RecordsError> {
    for name in names(from)? {
        let (from, to) = (from.join(&name), to.join(&name));
        match from.is_there_as_folder() && to.is_there() {
            true => move_files(&from, &to)?,
            false => move_one(&from, &to)?,
        }
    }
    sync_names(to)?;
    fs::remove_dir(from).map_err(at(from))
}

/// A partition's folder can be a link to another disk. Then its files are copied.
pub(super) fn move_one(from: &Path, to: &Path) -> Result<(), RecordsError> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => {}
        renamed => return renamed.map_err(at(to)),
    }

    // A repetition overwrites half a copy. Until then, nobody may take it for the file.
    let unfinished = to.with_file_name("copy.unfinished");
    let mut copy = File::create(&unfinished).map_err(at(to))?;
    Ownership::of(from)?.give(&copy);
    io::copy(&mut File::open(from).map_err(at(from))?, &mut copy).and_then(|_| copy.sync_all()).map_err(at(to))?;
    fs::rename(unfinished, to).map_err(at(to))?;
    sync_names(parent(to))?;
    fs::remove_file(from).map_err(at(from))
}
