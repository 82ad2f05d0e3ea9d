//! What the mover does with Kafka's segments. Before one of their runs can move or be replaced, each needs its own row.

use super::source::{LiveRun, Round};
use super::{Mover, Relocation};
use crate::format::record_file::{FileKind, file_name};
use crate::index::values::Row;
use crate::io::Through;
use crate::{LocalId, RunInfo, StoreError};

impl Mover {
    /// The rows of the runs that a replacement names. `None` if one of them has changed since it was read.
    pub(super) fn rows_to_replace(
        &mut self,
        local_id: LocalId,
        replaced: &[RunInfo],
    ) -> Result<Option<Vec<Row>>, StoreError> {
        let base_offsets: Vec<i64> = replaced.iter().map(|info| info.base_offset).collect();
        let stored = self.shared.index.runs_at(local_id, &base_offsets)?;

        let mut rows = Vec::with_capacity(replaced.len());
        for (info, run) in replaced.iter().zip(stored) {
            let row = match run.filter(|run| !run.is_undivided()) {
                Some(run) => Some((info.base_offset, run)).filter(|row| is_row_of(row, info)),
                None => self.row_in_segment(local_id, info)?,
            };
            let Some(row) = row else { return Ok(None) };
            rows.push(row);
        }
        Ok(Some(rows))
    }

    /// Gives this run a row of its own, if it is a part of an undivided segment.
    fn row_in_segment(&mut self, local_id: LocalId, info: &RunInfo) -> Result<Option<Row>, StoreError> {
        let Some(row) = self.shared.index.run_before(local_id, info.base_offset)? else { return Ok(None) };
        if !row.1.is_undivided() {
            return Ok(Some(row).filter(|row| is_row_of(row, info)));
        }

        let runs = self.storable_runs(local_id, row, Some(info.base_offset))?;
        let Some(own) = runs.iter().copied().find(|row| is_row_of(row, info)) else { return Ok(None) };
        // A file that cannot be opened has one run, whose length is a guess. If the replacement fails, the index must
        // still have the true length.
        if runs.len() == 1 {
            return Ok(Some(row));
        }
        self.divide(local_id, row, runs)?;
        Ok(Some(own))
    }

    /// The live runs of an undivided segment.
    fn storable_runs(&self, local_id: LocalId, row: Row, replaced_offset: Option<i64>) -> Result<Vec<Row>, StoreError> {
        let Some(value) = self.shared.table.value(local_id) else { return Ok(Vec::new()) };
        self.shared.reader.storable_runs(row, value.log_start_offset, replaced_offset)?.ok_or_else(|| {
            let what = "a part of this segment is missing or cannot be read".to_owned();
            StoreError::Damaged { file: file_name(row.1.file_id), position: 0, what }
        })
    }

    fn divide(&mut self, local_id: LocalId, row: Row, new: Vec<Row>) -> Result<(), StoreError> {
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
            self.divide(local_id, row, self.storable_runs(local_id, row, None)?)?;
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

fn is_row_of((base_offset, run): &Row, info: &RunInfo) -> bool {
    run.info(*base_offset) == *info
}
