//! What the mover does with Kafka's segments. Before one of their runs can move or be replaced, each needs its own row.

use super::source::{LiveRun, Round};
use super::{Mover, Relocation};
use crate::format::record_file::{FileKind, file_name};
use crate::index::values::Row;
use crate::io::Through;
use crate::{LocalId, StoreError};

impl Mover {
    /// Puts the live runs of the undivided segments into the index, before the runs at these offsets are replaced.
    /// Returns whether there was one.
    pub(super) fn divide_segments_at(&mut self, local_id: LocalId, offsets: &[i64]) -> Result<bool, StoreError> {
        let mut has_divided = false;
        for offset in offsets {
            if let Some(row) = self.shared.index.run_before(local_id, *offset)?.filter(|(_, run)| run.is_undivided()) {
                self.divide(local_id, row, Some(*offset))?;
                has_divided = true;
            }
        }
        Ok(has_divided)
    }

    fn divide(&mut self, local_id: LocalId, row: Row, replaced_offset: Option<i64>) -> Result<(), StoreError> {
        let Some(value) = self.shared.table.value(local_id) else { return Ok(()) };
        if !self.shared.reader.may_store_division(row, replaced_offset)? {
            let what = "a part of this segment is missing or cannot be read".to_owned();
            return Err(StoreError::Damaged { file: file_name(row.1.file_id), position: 0, what });
        }

        let new = self.shared.reader.runs_of_segment(row, value.log_start_offset)?.collect();
        self.relocations.push(Relocation { local_id, old: vec![row], new, changes_content: false, state: Vec::new() });
        self.relocate().map(drop)
    }

    /// Adds the live runs of a segment to the round.
    pub(super) fn collect_segment(&mut self, file_id: u64, round: &mut Round) -> Result<(), StoreError> {
        let Some(local_id) = self.shared.reader.salt(file_id).map(LocalId) else { return Ok(()) };
        // The runs of a file that cannot be opened are only a guess.
        if let Err(error) = self.disk.open_for_read(&file_name(file_id), Through::Cache) {
            return Err(StoreError::Damaged { file: file_name(file_id), position: 0, what: error.to_string() });
        }
        let mut rows = self.rows_in(file_id, local_id)?;
        if let [row] = rows[..]
            && row.1.is_undivided()
        {
            self.divide(local_id, row, None)?;
            rows = self.rows_in(file_id, local_id)?;
        }
        for (base_offset, row) in rows.into_iter().filter(|(_, run)| !run.is_undivided()) {
            let written_last_offset = row.part(base_offset).last_offset;
            round.runs.push(LiveRun { local_id, base_offset, row, written_last_offset, batches: None });
        }
        Ok(())
    }

    fn rows_in(&self, file_id: u64, local_id: LocalId) -> Result<Vec<Row>, StoreError> {
        let mut rows = Vec::new();
        for row in self.shared.index.runs_from(local_id, 0)? {
            let (base_offset, run) = row?;
            if run.file_id == file_id {
                rows.push((base_offset, run));
            } else if run.file_id > file_id && FileKind::of(run.file_id) == FileKind::Segment {
                // The ids of a partition's segments rise with their offsets.
                break;
            }
        }
        Ok(rows)
    }
}
