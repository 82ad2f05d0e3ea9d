//! People may put a segment back after `ottla store repair` has removed its records from the index. The store does not
//! read them again, so `--finish` must not delete that file.

use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::path::Path;
use uuid::Uuid;

use super::import::{Origin, is_on_trial};
use super::listing::{Listing, partition_of};
use super::{RecordsError, at, parent, read_note, sync_names, write_note};
use crate::folder::NOTE_BYTES;
use crate::store::check::Broken;
use crate::store::spare;

/// A file in the store's folder, with all [`Removed`] offsets.
const NOTE: &str = "repaired-offsets";
/// Behind the name of a partition's folder: the folder beside it that keeps such segments.
pub(super) const SUFFIX: &str = ".repaired";

#[derive(Serialize, Deserialize)]
struct Removed {
    topic_id: Uuid,
    partition: i32,
    offsets: RangeInclusive<i64>,
}

/// Call it before a repair removes these records.
pub fn note_repair(store_dir: &Path, broken: &[Broken]) -> Result<(), RecordsError> {
    if broken.is_empty() || !is_on_trial(store_dir) {
        return Ok(());
    }

    let path = store_dir.join(NOTE);
    let mut all: Vec<Removed> = read_note(&path)?.unwrap_or_default();
    for Broken { id, base_offset, last_offset, .. } in broken {
        all.push(Removed { topic_id: id.topic_id, partition: id.partition, offsets: *base_offset..=*last_offset });
    }
    spare::lend(store_dir, NOTE_BYTES, || write_note(&path, &all))
}

/// Call it before the store takes the segments.
pub(super) fn keep_segments(store_dir: &Path, origins: &[Origin]) -> Result<(), RecordsError> {
    let note = store_dir.join(NOTE);
    let Some(all) = read_note::<Vec<Removed>>(&note)? else { return Ok(()) };
    for origin in origins {
        let partition = partition_of(&origin.folder).map(|(_, partition)| partition);
        let own = all.iter().filter(|one| one.topic_id == origin.topic_id && Some(one.partition) == partition);
        let removed: Vec<_> = own.map(|one| &one.offsets).collect();
        let folder = parent(store_dir).join(&origin.folder);
        if removed.is_empty() || !folder.exists() {
            continue;
        }

        let kept = folder.with_file_name(format!("{}{SUFFIX}", origin.folder));
        let mut end_offset = origin.end_offset;
        for segment in Listing::read(&folder)?.segments.iter().rev() {
            if removed.iter().any(|offsets| *offsets.start() < end_offset && *offsets.end() >= segment.base_offset) {
                keep(&folder.join(&segment.log), &kept.join(&segment.log))?;
            }
            end_offset = segment.base_offset;
        }
    }

    sync_names(parent(store_dir))?;
    fs::remove_file(&note).map_err(at(&note))
}

fn keep(segment: &Path, kept: &Path) -> Result<(), RecordsError> {
    fs::create_dir_all(parent(kept)).map_err(at(kept))?;
    if !kept.exists() && fs::hard_link(segment, kept).is_err() {
        let unfinished = kept.with_extension("tmp");
        fs::copy(segment, &unfinished).and_then(|_| File::open(&unfinished)?.sync_all()).map_err(at(kept))?;
        fs::rename(unfinished, kept).map_err(at(kept))?;
    }
    sync_names(parent(kept))
}
