//! Recovers with an index that RocksDB has flushed by itself, if there is no copy to make it again from.
//!
//! Only that index knows what the mover, compaction and mending have done since the last checkpoint. A group that is
//! applied again would undo a part of that. So this makes the index like a checkpoint at the position in its marker
//! (`index/own_flushes.rs`): it removes the runs of later groups, and counts all bytes again. The usual
//! recovery goes on from there.
//!
//! The index keeps its marker until the next checkpoint. So a start after a crash does the same again.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::{Recovery, cursor_after, cursor_at};
use crate::format::record_file::{FILE_HEADER_BYTES, FileKind, file_name};
use crate::format::walk::Cursor;
use crate::index::Batch;
use crate::index::keys::RunKey;
use crate::index::values::{FileValue, PartitionValue, Position, Row, RunValue};
use crate::{LocalId, StoreError};

/// What the runs in one file add up to.
#[derive(Default)]
struct Counted {
    live_bytes: u64,
    /// Where the last of them ends.
    end_position: u64,
}

impl Recovery<'_> {
    /// Returns where the groups begin that the index lacks, and damage if the log has lost earlier ones. Does nothing
    /// with an index that is at its `checkpoint`.
    pub(super) fn catch_up(
        &mut self,
        file_ids: &BTreeSet<u64>,
        checkpoint: Cursor,
    ) -> Result<(Cursor, Option<StoreError>), StoreError> {
        let Some(marked) = self.applier.index.marked_position()? else { return Ok((checkpoint, None)) };
        let complete_to =
            if marked.sequence > checkpoint.sequence { marked } else { self.applier.position_at(&checkpoint) };
        let end = cursor_at(&complete_to);

        let reached = self.pass_over(file_ids, checkpoint, end.sequence)?;
        self.count_again(complete_to)?;
        tracing::warn!(path = %self.options.path.display(), "the index was stored between two checkpoints, and has no copy; bringing it up to date from the record files");

        // Nobody has synced the record files for this flush.
        let is_lost = (reached.sequence, reached.group_crc) != (end.sequence, end.group_crc);
        let what = "the index knows writes that the record files have lost".to_owned();
        let damage = StoreError::Damaged { file: file_name(reached.file_id), position: reached.position, what };
        Ok((end, is_lost.then_some(damage)))
    }

    /// Checks the groups below `end_sequence`, and gives their files rows. Returns where the intact ones end.
    fn pass_over(&mut self, file_ids: &BTreeSet<u64>, from: Cursor, end_sequence: u64) -> Result<Cursor, StoreError> {
        let mut cursor = from;
        let mut walked = file_ids.get(&cursor.file_id).map(|file_id| self.open(*file_id)).transpose()?;
        // A synced run that is damaged fails only its readers.
        let can_scout = from.file_id == 0 || walked.is_some();
        let synced_through = if can_scout { self.scout(file_ids, from)? } else { 0 };

        while cursor.sequence < end_sequence {
            let group = walked.as_mut().map(|walked| walked.group(&cursor, synced_through)).transpose()?.flatten();
            if let Some(group) = group {
                cursor = cursor_after(&cursor, &group);
                continue;
            }

            let Some(next) = self.follow(file_ids, &cursor)? else { break };
            self.applier.note_length(cursor.file_id, cursor.position);
            self.applier.note_file(next.seed);
            cursor = Cursor { file_id: next.seed.file_id, position: FILE_HEADER_BYTES as u64, ..cursor };
            walked = Some(next);
        }
        Ok(cursor)
    }

    /// Removes the runs of later groups, which lack their state rows. Makes partitions and files agree with the others.
    fn count_again(&mut self, complete_to: Position) -> Result<(), StoreError> {
        let index = self.applier.index.clone();
        let deleted: HashSet<LocalId> = index.deleted()?.into_iter().collect();
        let mut values: BTreeMap<_, _> = self.applier.table.values().into_iter().collect();
        values.values_mut().for_each(|value| value.size_bytes = 0);
        let mut counted = BTreeMap::<u64, Counted>::new();
        let mut batch = Batch::default();

        for local_id in index.partitions_with_runs()? {
            let mut value = values.get_mut(&local_id);
            if value.is_none() && !deleted.contains(&local_id) {
                let what = format!(
                    "it has records of the unknown partition {}. Restore the log directory from a backup, or move index/ out of it and run `ottla store repair`",
                    local_id.0
                );
                return Err(StoreError::Io { file: "index".into(), what });
            }

            for row in index.runs_from(local_id, 0)? {
                let (base_offset, run) = row?;
                if let Some(value) = value.as_deref_mut() {
                    // After a repair the position may name no file. Then only the offset tells.
                    if base_offset >= value.log_end_offset && is_behind(&run, &complete_to) {
                        batch.delete_run(RunKey { local_id, base_offset });
                        continue;
                    }
                    add_run(value, (base_offset, run));
                }

                let file = counted.entry(run.file_id).or_default();
                file.live_bytes += u64::from(run.length_bytes);
                file.end_position = file.end_position.max(run.position + u64::from(run.length_bytes));
            }
        }

        let files = self.files_with(&counted)?;
        // Also without changes: the first write of a process replaces the marker, and must keep its position.
        batch.complete_to = Some(complete_to);
        index.apply(batch)?;
        values.into_iter().for_each(|(local_id, value)| self.applier.table.insert(local_id, value));
        self.applier.reset(files, complete_to.next_local_id)
    }

    /// The rows of all files, with these counts.
    fn files_with(&self, counted: &BTreeMap<u64, Counted>) -> Result<BTreeMap<u64, FileValue>, StoreError> {
        let mut files = self.applier.files.clone();
        files.values_mut().for_each(|file| file.live_bytes = 0);

        for (file_id, counted) in counted {
            // A start would cut a file with moved runs to the length in its row.
            let is_moved = FileKind::of(*file_id) == FileKind::Moved;
            let known = files.get(file_id).filter(|file| !is_moved || counted.end_position <= file.length_bytes);
            let file = known.copied().map_or_else(|| self.row_from_disk(*file_id), Ok)?;
            files.insert(*file_id, FileValue { live_bytes: counted.live_bytes, ..file });
        }
        Ok(files)
    }

    fn row_from_disk(&self, file_id: u64) -> Result<FileValue, StoreError> {
        let refused = |why: &str| {
            let what = format!(
                "the index has records in it, but {why}. Nothing is removed. Put the file back, restore the log directory from a backup, or move index/ out of it and run `ottla store repair`"
            );
            StoreError::Io { file: file_name(file_id), what }
        };
        if FileKind::of(file_id) == FileKind::Segment {
            return Err(refused("its adoption was interrupted"));
        }

        let walked = self.open(file_id).map_err(|error| refused(&format!("it cannot be read ({error})")))?;
        Ok(FileValue { salt: walked.seed.salt, live_bytes: 0, length_bytes: walked.length })
    }
}

fn is_behind(run: &RunValue, end: &Position) -> bool {
    FileKind::of(run.file_id) == FileKind::Log && (run.file_id, run.position) >= (end.file_id, end.position)
}

/// A run that the log has lost counts too. Then it is a damaged one, which a repair reports and removes.
fn add_run(value: &mut PartitionValue, (base_offset, run): Row) {
    value.size_bytes += u64::from(run.length_bytes);
    value.reaped_offset = value.reaped_offset.min(base_offset);

    let is_newer_than_row = run.last_offset >= value.log_end_offset;
    if is_newer_than_row {
        value.log_end_offset = run.last_offset.saturating_add(1);
        value.max_timestamp_so_far_ms = value.max_timestamp_so_far_ms.max(run.max_timestamp_so_far_ms);
    }
}
