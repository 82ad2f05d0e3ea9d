//! Gives up the way back: the store takes the segments, and the rest of Kafka's partitions is removed.

use std::fs;

use super::import::{ORIGINS, Origin};
use super::install::{OTHER_STAGE, STAGE};
use super::listing::{is_leftover, names, partition_of};
use super::side_files::{CLEAN_ENDS, CLEAN_STOP, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS};
use super::{RecordsError, if_there, parent, read_note, sync_names};
use crate::store::RecordStore;
use crate::store::io::borrowed::KEPT;

/// The store may be in use. Partitions that were not adopted stay, because nobody else has their records.
pub fn finish(store: &dyn RecordStore) -> Result<(), RecordsError> {
    store.own_segments()?;
    if_there(&store.path().join(KEPT), fs::remove_dir_all)?;
    let (note, log_dir) = (store.path().join(ORIGINS), parent(store.path()));
    let Some(origins) = read_note::<Vec<Origin>>(&note)? else { return Ok(()) };
    let adopted = origins.into_iter().map(|origin| origin.folder).filter(|name| partition_of(name).is_some());
    for name in adopted.chain(names(log_dir)?.into_iter().filter(|name| is_leftover(name))) {
        if_there(&log_dir.join(name), fs::remove_dir_all)?;
    }
    for name in [CLEAN_ENDS, CLEAN_STOP, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS] {
        if_there(&log_dir.join(name), fs::remove_file)?;
    }
    if_there(&store.path().join(STAGE), fs::remove_dir_all)?;
    if_there(&store.path().join(OTHER_STAGE), fs::remove_dir_all)?;
    sync_names(log_dir)?;
    if_there(&note, fs::remove_file).map(drop)
}
