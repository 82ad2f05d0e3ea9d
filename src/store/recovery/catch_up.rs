//! Recovers with an index that RocksDB has flushed by itself, if there is no copy to make it again from.
//!
//! The position in such an index, and its rows of partitions and files, are those of the last checkpoint. But its runs
//! and state rows are newer, and only they know what the mover, compaction and mending have done since. So the runs
//! stay, the log adds those that are missing, and then all bytes are counted again.
//!
//! The index keeps its marker until the next checkpoint. So a start after a crash does the same again.

use std::collections::{BTreeMap, HashSet};
use std::slice;

use super::Recovery;
use crate::format::record_file::{FileKind, file_name};
use crate::format::walk::{Cursor, ReadGroup};
use crate::format::write_group::{Change, Entry};
use crate::index::Batch;
use crate::index::values::{FileValue, PartitionValue, Row, RunValue};
use crate::{LocalId, StoreError};

/// What the runs in one file add up to.
#[derive(Default)]
struct Counted {
    live_bytes: u64,
    /// Where the last of them ends.
    end_position: u64,
}

impl Recovery<'_> {
    /// Applies what the index lacks of this group.
    pub(super) fn catch_up_with(&mut self, file_id: u64, group: &ReadGroup) -> Result<(), StoreError> {
        for (entry, position) in group.entries.iter().zip(&group.positions) {
            let Some(change) = self.missing_change(entry)? else { continue };
            let entries = [Entry { local_id: entry.local_id, change, rows: entry.rows.clone() }];
            self.applier.apply(file_id, &entries, slice::from_ref(position))?;
            self.applier.publish(&entries, |_, _| {});
        }
        Ok(())
    }

    /// If the runs need no change, this moves the partition's offsets, and leaves only the state rows to be applied.
    /// `None` for a partition that the index has deleted already.
    fn missing_change(&self, entry: &Entry) -> Result<Option<Change>, StoreError> {
        let Some(slot) = self.applier.table.slot(entry.local_id) else {
            return Ok(matches!(entry.change, Change::Create(_)).then(|| entry.change.clone()));
        };

        match entry.change {
            Change::Append { base_offset, last_offset, .. } => {
                // The index gets the runs in order. So it has had this one, even if compaction has removed it since.
                if let Some((_, last)) = self.applier.index.run_before(entry.local_id, i64::MAX)? {
                    let value = &mut slot.lock().value;
                    value.max_timestamp_so_far_ms = value.max_timestamp_so_far_ms.max(last.max_timestamp_so_far_ms);
                    if last.last_offset >= base_offset {
                        value.log_end_offset = last_offset.saturating_add(1);
                        return Ok(Some(Change::State));
                    }
                }
            }
            // The writer removes the dead runs later.
            Change::SetLogStart(offset) => {
                let value = &mut slot.lock().value;
                value.log_start_offset = value.log_start_offset.max(offset);
                value.log_end_offset = value.log_end_offset.max(offset);
                return Ok(Some(Change::State));
            }
            // A truncation also removes the runs that came after it. The next groups add them again.
            Change::Truncate(_) | Change::Create(_) | Change::State | Change::Delete => {}
        }
        Ok(Some(entry.change.clone()))
    }

    /// Makes the rows of partitions and files agree with the runs. Returns damage if the index knows more than the log,
    /// which goes up to `end`. Does nothing with an index that is at a checkpoint.
    pub(super) fn finish_catching_up(&mut self, end: &Cursor) -> Result<Option<StoreError>, StoreError> {
        if !self.is_past_checkpoint {
            return Ok(None);
        }

        let index = self.applier.index.clone();
        let mut deleted: HashSet<LocalId> = index.deleted()?.into_iter().collect();
        let mut values: BTreeMap<_, _> = self.applier.table.values().into_iter().collect();
        values.values_mut().for_each(|value| value.size_bytes = 0);
        let mut counted = BTreeMap::<u64, Counted>::new();
        let mut batch = Batch::default();
        let mut knows_lost_runs = false;

        for local_id in index.partitions_with_runs()? {
            let mut value = values.get_mut(&local_id);
            if value.is_none() && deleted.insert(local_id) {
                // The log has lost its creation. A new partition must not get its id and its runs.
                batch.delete_partition(local_id);
                knows_lost_runs = true;
            }
            for row in index.runs_from(local_id, 0)? {
                let (base_offset, run) = row?;
                let file = counted.entry(run.file_id).or_default();
                file.live_bytes += u64::from(run.length_bytes);
                file.end_position = file.end_position.max(run.position + u64::from(run.length_bytes));

                knows_lost_runs |= is_behind(&run, end);
                if let Some(value) = value.as_deref_mut() {
                    knows_lost_runs |= run.last_offset >= value.log_end_offset;
                    add_run(value, (base_offset, run));
                }
            }
        }

        let files = self.files_with(&counted)?;
        let next_local_id =
            deleted.iter().map(|id| id.0.saturating_add(1)).fold(self.applier.next_local_id(), u64::max);
        self.applier.write(batch)?;
        values.into_iter().for_each(|(local_id, value)| self.applier.table.insert(local_id, value));
        self.applier.reset(files, next_local_id)?;
        tracing::warn!(path = %self.options.path.display(), "the index was stored between two checkpoints, and has no copy; brought it up to date from the record files");

        let what = "the index knows records that the record files have lost".to_owned();
        let damage = StoreError::Damaged { file: file_name(end.file_id), position: end.position, what };
        Ok(knows_lost_runs.then_some(damage))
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

fn is_behind(run: &RunValue, end: &Cursor) -> bool {
    FileKind::of(run.file_id) == FileKind::Log && (run.file_id, run.position) >= (end.file_id, end.position)
}

/// A run that the log has lost counts too. Then it is a damaged one, which a repair reports and removes.
fn add_run(value: &mut PartitionValue, (base_offset, run): Row) {
    value.size_bytes += u64::from(run.length_bytes);
    value.reaped_offset = value.reaped_offset.min(base_offset);
    value.log_end_offset = value.log_end_offset.max(run.last_offset.saturating_add(1));
    value.max_timestamp_so_far_ms = value.max_timestamp_so_far_ms.max(run.max_timestamp_so_far_ms);
}
