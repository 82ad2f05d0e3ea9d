//! Keeps a closed store whole after the way back, so that Ottla can go on with it.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use super::install::{REPLACED, move_one};
use super::{RecordsError, at, if_there, parent, sync_names};
use crate::store::io::borrowed::{read_list, write_list};

/// A folder in the store's folder, with borrowed files under names that Kafka cannot remove.
const KEPT: &str = "kept";

/// Links the borrowed files, so that they outlast Kafka's retention and compaction. Returns whether the file system
/// has allowed all links.
pub fn link_borrowed(store_dir: &Path) -> Result<bool, RecordsError> {
    let mut has_all = true;
    keep(store_dir, |path, kept| {
        let failure = fs::hard_link(parent(store_dir).join(path), kept).err().map(|error| error.kind());
        has_all &= matches!(failure, None | Some(ErrorKind::AlreadyExists | ErrorKind::NotFound));
        Ok(())
    })?;
    Ok(has_all)
}

/// Gives the store the borrowed files that [`super::install()`] has taken from Kafka, and makes room for the next ones.
pub fn take_replaced(store_dir: &Path) -> Result<(), RecordsError> {
    let replaced = store_dir.join(REPLACED);
    keep(store_dir, |path, kept| match if_there(&replaced.join(path), fs::metadata)? {
        Some(_) => move_one(&replaced.join(path), kept),
        None => Ok(()),
    })?;

    let mut places = (1..u32::MAX).map(|number| store_dir.join(format!("{REPLACED}.{number}")));
    let place = places.find(|place| !place.exists()).unwrap_or_default();
    if_there(&replaced, |replaced| fs::rename(replaced, &place))?;
    sync_names(store_dir)
}

/// `bring` gets a file's path in the log directory, and its place in [`KEPT`]. The store borrows what is there afterwards.
fn keep(store_dir: &Path, mut bring: impl FnMut(&str, &Path) -> Result<(), RecordsError>) -> Result<(), RecordsError> {
    let mut paths = read_list(store_dir).map_err(at(store_dir))?;
    if paths.is_empty() {
        return Ok(());
    }
    let kept = store_dir.join(KEPT);
    fs::create_dir_all(&kept).map_err(at(&kept))?;

    for (name, path) in &mut paths {
        let Some(kafkas) = path.strip_prefix("../") else { continue };
        bring(kafkas, &kept.join(name))?;
        if if_there(&kept.join(name), fs::metadata)?.is_some() {
            *path = format!("{KEPT}/{name}");
        }
    }

    sync_names(&kept)?;
    sync_names(store_dir)?;
    write_list(store_dir, &paths).map_err(at(store_dir))
}
