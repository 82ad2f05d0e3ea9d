//! People may put a segment back after `ottla store repair` has removed its records from the index, or one that was
//! missing at the swap. The store does not read its records, so `--finish` must not delete that file.

use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::path::Path;
use uuid::Uuid;

use super::import::{Origin, is_on_trial};
use super::listing::{Listing, SegmentFiles, names, partition_of};
use super::{RecordsError, at, if_there, is_there, parent, sync_names, write_note};
use crate::config::meta_properties::REPAIRED;
use crate::folder::NOTE_BYTES;
use crate::store::check::Broken;
use crate::store::{PartitionRow, RecordStore, spare};
use crate::types::TopicIdPartition;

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
    if broken.is_empty() || !is_on_trial(store_dir)? {
        return Ok(());
    }

    let path = store_dir.join(NOTE);
    // If earlier offsets are unknown, `--finish` compares all segments anyway.
    let Some(mut all) = read_removed(&path)? else { return Ok(()) };
    for Broken { id, base_offset, last_offset, .. } in broken {
        all.push(Removed { topic_id: id.topic_id, partition: id.partition, offsets: *base_offset..=*last_offset });
    }
    spare::lend(store_dir, NOTE_BYTES, || write_note(&path, &all))
}

/// A repair by Ottla 0.2 leaves only the store's mark, which the next start removes. Call this before the store opens.
pub fn note_repair_by_0_2(store_dir: &Path) -> Result<(), RecordsError> {
    let note = store_dir.join(NOTE);
    let modified = |path: &Path| if_there(path, |path| fs::metadata(path)?.modified());
    if modified(&store_dir.join(REPAIRED))? <= modified(&note)? {
        return Ok(());
    }
    spare::lend(store_dir, NOTE_BYTES, || write_note(&note, &"unknown"))
}

/// `None` if the offsets are unknown, or the note is damaged.
fn read_removed(note: &Path) -> Result<Option<Vec<Removed>>, RecordsError> {
    Ok(if_there(note, fs::read)?.map_or(Some(Vec::new()), |bytes| serde_json::from_slice(&bytes).ok()))
}

/// Call it before the store takes the segments. `origins` is `None` if their note is damaged or lost.
pub(super) fn keep_segments(store: &dyn RecordStore, origins: Option<&[Origin]>) -> Result<(), RecordsError> {
    let (note, log_dir) = (store.path().join(NOTE), parent(store.path()));
    let segments = match origins {
        Some(origins) => repaired_segments(store, origins, read_removed(&note)?.as_deref())?,
        None => all_segments(log_dir)?,
    };

    for Segment { folder, files, .. } in &segments {
        let kept = log_dir.join(format!("{folder}{SUFFIX}")).join(&files.log);
        spare::lend(store.path(), NOTE_BYTES, || keep(&log_dir.join(folder).join(&files.log), &kept))?;
    }
    sync_names(log_dir)?;
    if_there(&note, fs::remove_file).map(drop)
}

struct Segment {
    folder: String,
    files: SegmentFiles,
    end_offset: i64,
}

impl Segment {
    fn overlaps(&self, removed: &Removed) -> bool {
        *removed.offsets.start() < self.end_offset && *removed.offsets.end() >= self.files.base_offset
    }
}

fn segments_in(log_dir: &Path, folder: &str, mut end_offset: i64) -> Result<Vec<Segment>, RecordsError> {
    let mut segments = Vec::new();
    if is_there(&log_dir.join(folder))? {
        for files in Listing::read(&log_dir.join(folder))?.segments.into_iter().rev() {
            let base_offset = files.base_offset;
            segments.push(Segment { folder: folder.to_owned(), files, end_offset });
            end_offset = base_offset;
        }
    }
    Ok(segments)
}

fn repaired_segments(
    store: &dyn RecordStore,
    origins: &[Origin],
    removed: Option<&[Removed]>,
) -> Result<Vec<Segment>, RecordsError> {
    let rows: HashMap<_, _> = store.partitions()?.into_iter().map(|row| (row.id, row)).collect();
    let mut repaired = Vec::new();
    for origin in origins {
        let Some((_, partition)) = partition_of(&origin.folder) else { continue };
        let topic_id = origin.topic_id;
        let noted = removed.into_iter().flatten().filter(|one| (one.topic_id, one.partition) == (topic_id, partition));
        let noted: Vec<_> = noted.collect();

        // Ottla 0.2 did not note its repairs.
        let may_lack_notes = removed.is_none() || origin.is_from_0_2();
        let compared = rows.get(&TopicIdPartition { topic_id, partition }).filter(|_| may_lack_notes);

        for segment in segments_in(parent(store.path()), &origin.folder, origin.end_offset)? {
            if noted.iter().any(|one| segment.overlaps(one))
                || origin.has_missed(segment.files.base_offset, segment.files.file_bytes)
                || compared.map_or(Ok(false), |row| has_more_than_store(store, row, &segment))?
            {
                repaired.push(segment);
            }
        }
    }
    Ok(repaired)
}

/// Without origins, nothing says which folder has which topic, or whether Ottla 0.2 has repaired it.
fn all_segments(log_dir: &Path) -> Result<Vec<Segment>, RecordsError> {
    let mut all = Vec::new();
    for folder in names(log_dir)?.iter().filter(|name| partition_of(name).is_some()) {
        all.extend(segments_in(log_dir, folder, i64::MAX)?);
    }
    all.retain(|segment| segment.files.file_bytes > 0);
    Ok(all)
}

/// Whether Kafka's file has more bytes than the store has for its offsets. That is so after a repair or a compaction.
fn has_more_than_store(store: &dyn RecordStore, row: &PartitionRow, segment: &Segment) -> Result<bool, RecordsError> {
    if segment.end_offset <= row.log_start_offset {
        return Ok(false);
    }

    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(at(store.path()))?;
    let (mut offset, mut stored_bytes) = (segment.files.base_offset, 0);
    while let Some(run) = runtime.block_on(store.list_runs(row.local_id, offset, 1))?.pop()
        && run.last_offset < segment.end_offset
    {
        stored_bytes += run.length_bytes;
        offset = run.last_offset + 1;
    }
    Ok(stored_bytes < segment.files.file_bytes)
}

fn keep(segment: &Path, kept: &Path) -> Result<(), RecordsError> {
    fs::create_dir_all(parent(kept)).map_err(at(kept))?;
    if !is_there(kept)? && fs::hard_link(segment, kept).is_err() {
        let unfinished = kept.with_extension("tmp");
        fs::copy(segment, &unfinished).and_then(|_| File::open(&unfinished)?.sync_all()).map_err(at(kept))?;
        fs::rename(unfinished, kept).map_err(at(kept))?;
    }
    sync_names(parent(kept))
}
