//! Gives up the way back: the store takes the segments, and the rest of Kafka's partitions is removed.

use std::fs;
use std::path::Path;

use super::import::{ORIGINS, read_origins};
use super::install::{OTHER_STAGE, STAGE};
use super::listing::{is_leftover, names, partition_of};
use super::side_files::{CLEAN_ENDS, CLEAN_STOP, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS};
use super::undo::incomplete_partitions;
use super::{RecordsError, if_there, is_there, parent, repaired, sync_names};
use crate::store::RecordStore;
use crate::store::io::borrowed::{KEPT, LIST, is_segment};
use crate::types::path_ext::PathExt;

pub const BEHIND_LINK: &str = "If this log directory is a copy, the files behind a link are the original's: remove only the link. Otherwise remove them too, if their topic lacks no records and `ottla store check` finds no damage";

/// The store may be in use. Partitions that were not adopted stay, because nobody else has their records.
pub fn finish(store: &dyn RecordStore) -> Result<(), RecordsError> {
    let (note, log_dir) = (store.path().join(ORIGINS), parent(store.path()));
    let origins = match read_origins(store.path()) {
        Err(RecordsError::Damaged { .. }) => {
            tracing::warn!(file = %note.display(), "this file is damaged, so Kafka's folders of partitions stay. Remove them if `ottla store check` finds no damage");
            repaired::keep_segments(store, None)?;
            Some(Vec::new())
        }
        Ok(Some(origins)) => {
            repaired::keep_segments(store, Some(&origins))?;
            Some(origins)
        }
        Ok(None) if is_there(&store.path().join(LIST))? => {
            repaired::keep_segments(store, None)?;
            None
        }
        other => other?,
    };
    store.own_segments()?;
    if_there(&store.path().join(KEPT), fs::remove_dir_all)?;

    let Some(origins) = origins else { return Ok(()) };
    let adopted = origins.into_iter().map(|origin| origin.folder).filter(|name| partition_of(name).is_some());
    let incomplete = incomplete_partitions(store.path())?;
    for name in adopted.chain(names(log_dir)?.into_iter().filter(|name| is_leftover(name))) {
        let folder = log_dir.join(&name);
        // People may have restored a segment after the store had chosen its link. And they move replicas away from
        // failing disks, so the unfinished copy may have records that the adopted one has lost.
        let may_be_last_copy = incomplete.contains(&name) || name.ends_with("-future");
        // A link stays, so that people can find what is left behind it.
        if folder.is_symlink() && has_records(&folder)? {
            tracing::warn!(path = %folder.display(), "this link is left. {BEHIND_LINK}");
        } else if may_be_last_copy && has_records(&folder)? {
            tracing::warn!(path = %folder.display(), "this folder has segments that Ottla does not use. Remove it if the topic lacks no records and `ottla store check` finds no damage");
        } else {
            if_there(&folder, fs::remove_dir_all)?;
        }
    }
    for name in [CLEAN_ENDS, CLEAN_STOP, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS] {
        if_there(&log_dir.join(name), fs::remove_file)?;
    }
    if_there(&store.path().join(STAGE), fs::remove_dir_all)?;
    if_there(&store.path().join(OTHER_STAGE), fs::remove_dir_all)?;
    sync_names(log_dir)?;
    if_there(&note, fs::remove_file).map(drop)
}

/// The names of Kafka's folders with records that [`finish`] has left in a log directory.
pub fn kept_folders(log_dir: &Path) -> Result<Vec<String>, RecordsError> {
    let all = names(log_dir)?
        .into_iter()
        .filter(|name| partition_of(name).is_some() || is_leftover(name) || name.ends_with(repaired::SUFFIX));
    let may_have_records = |folder: &Path| !folder.is_there_as_file() && has_records(folder).unwrap_or(true);
    Ok(all.filter(|name| may_have_records(&log_dir.join(name))).collect())
}

fn has_records(folder: &Path) -> Result<bool, RecordsError> {
    let is_empty = |path: &Path| fs::metadata(path).is_ok_and(|file| file.len() == 0);
    Ok(is_there(folder)?
        && names(folder)?.iter().map(|name| folder.join(name)).any(|path| is_segment(&path) && !is_empty(&path)))
}
