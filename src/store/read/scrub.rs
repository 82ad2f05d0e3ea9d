//! Reads all records from the device, in short steps, and finds the runs that it no longer has.
//!
//! A file is read from front to back, group by group. That needs few requests even for short runs, and the index only
//! for a run with a wrong checksum. Where the groups cannot be followed, and in Kafka's segments, the index says where
//! the live runs are.

use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

use super::{Reader, end_of};
use crate::format::record_file::{FILE_HEADER_BYTES, FileKind, Seed, file_name};
use crate::format::walk::{ReadGroup, Walked};
use crate::format::write_group::Change;
use crate::index::values::{Row, RunValue};
use crate::io::errors::is_loss;
use crate::io::{DiskFile, Through};
use crate::stall::StallTimer;
use crate::{LocalId, RunInfo, StoreError};

/// A step ends when its cost has reached this.
const STEP_BYTES: u64 = 4 * 1024 * 1024;
/// A request costs a device about as much as this many bytes of a long read.
const REQUEST_BYTES: u64 = 64 * 1024;
/// The same for the processor's time: to find a partition in the index, and to pass one of its rows.
const PARTITION_BYTES: u64 = 4 * 1024;
const ROW_BYTES: u64 = 64;

/// Where a pass goes on. It takes the files by falling id, so it ends even if new ones come faster than it reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubCursor {
    file_id: u64,
    position: u64,
    /// The next local id and offset, while the index names the runs behind `position`.
    row: Option<(u64, i64)>,
}

impl ScrubCursor {
    pub const START: Self = Self::at_file(u64::MAX);

    const fn at_file(file_id: u64) -> Self {
        Self { file_id, position: FILE_HEADER_BYTES as u64, row: None }
    }

    /// All segments count as one file, so that the index is read only once for them.
    fn is_in_segments(self) -> bool {
        FileKind::of(self.file_id) == FileKind::Segment
    }

    fn next_file(self) -> Option<Self> {
        let first_id = if self.is_in_segments() { FileKind::Segment.first_id() } else { self.file_id };
        first_id.checked_sub(1).map(Self::at_file)
    }

    fn covers(self, run: &RunValue) -> bool {
        match FileKind::of(run.file_id) {
            FileKind::Log | FileKind::Moved => run.file_id == self.file_id && run.position >= self.position,
            FileKind::Segment => self.is_in_segments(),
        }
    }
}

/// A live run that the device has not returned intact. The page cache may still have it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuspectRun {
    pub local_id: LocalId,
    pub run: RunInfo,
    pub file: String,
}

#[derive(Debug, Default)]
pub struct ScrubStep {
    /// Reads the same records again.
    pub same: Option<ScrubCursor>,
    /// `None` at the end of the pass.
    pub next: Option<ScrubCursor>,
    pub read_bytes: u64,
    /// For a rate limit. Short reads and searches in the index count for more than their bytes.
    pub cost_bytes: u64,
    pub suspects: Vec<SuspectRun>,
    /// The file and the position of a write group that cannot be followed. Its runs may be intact.
    pub broken_group: Option<(String, u64)>,
    /// Why some records were left out.
    pub error: Option<StoreError>,
}

/// See [`crate::StoreAdmin::scrub`]. Blocks.
pub(crate) fn step(reader: &Reader, timer: &StallTimer, from: ScrubCursor) -> ScrubStep {
    let found = ScrubStep { cost_bytes: REQUEST_BYTES, ..ScrubStep::default() };
    let Some(cursor) = at_live_file(reader, from) else { return found };

    let mut step = Step { reader, timer, found };
    let next = match cursor.row {
        Some(row) => step.by_rows(cursor, row),
        None if cursor.is_in_segments() => step.by_rows(cursor, (0, 0)),
        None => step.by_groups(cursor),
    };
    ScrubStep { same: Some(cursor), next, ..step.found }
}

fn at_live_file(reader: &Reader, cursor: ScrubCursor) -> Option<ScrubCursor> {
    let highest_id = if cursor.is_in_segments() { u64::MAX } else { cursor.file_id };
    let file_id = reader.salts.read().keys().copied().filter(|file_id| *file_id <= highest_id).max()?;
    let found = ScrubCursor::at_file(file_id);
    Some(if file_id == cursor.file_id || found.is_in_segments() { cursor } else { found })
}

struct Step<'a> {
    reader: &'a Reader,
    /// It runs for each group or run. A whole step may be slow without a disk that hangs.
    timer: &'a StallTimer,
    found: ScrubStep,
}

impl Step<'_> {
    /// Not one of the reader's open files, which stay readable after somebody has removed them.
    fn open(&self, file_id: u64) -> io::Result<Arc<dyn DiskFile>> {
        self.reader.disk.open_for_read(&file_name(file_id), Through::Device)
    }

    fn by_groups(&mut self, mut cursor: ScrubCursor) -> Option<ScrubCursor> {
        let begin = cursor.position;
        let end = self.follow_groups(&mut cursor);
        self.found.read_bytes += cursor.position - begin;
        self.found.cost_bytes += cursor.position - begin;

        match end {
            Some(end) if cursor.position >= end => cursor.next_file(),
            Some(_) => Some(cursor),
            None => Some(ScrubCursor { row: Some((0, 0)), ..cursor }),
        }
    }

    /// Returns where the file's groups end, or `None` if the group at the cursor cannot be read.
    fn follow_groups(&mut self, cursor: &mut ScrubCursor) -> Option<u64> {
        let (reader, timer, file_id) = (self.reader, self.timer, cursor.file_id);
        let seed = Seed { file_id, salt: reader.salt(file_id)? };
        // Not the file's own length: it may have lost its end. The index has no length while a file is being written.
        let indexed_bytes = reader.index.file(file_id).ok()?.map(|file| file.length_bytes);
        let end = indexed_bytes.filter(|bytes| *bytes > 0).unwrap_or(u64::MAX).min(reader.written_to(file_id));

        let opening = timer.run();
        let mut walked = Walked::new(self.open(file_id).ok()?, seed).ok()?;
        walked.length = walked.length.min(end);
        drop(opening);

        let step_end = end.min(cursor.position.saturating_add(STEP_BYTES));
        while cursor.position < step_end {
            let reading = timer.run();
            let group = walked.group_at(cursor.position);
            // Without a known end, the groups may just have ended here. A file that was not cut ends with zeros.
            let ends_early = matches!(group, Ok(None)) && end < u64::MAX;
            let is_broken =
                walked.has_lost_part || (ends_early && walked.holds_anything(cursor.position).unwrap_or(true));
            if is_broken && reader.is_alive(file_id) {
                self.found.broken_group = Some((reader.name_of(file_id), cursor.position));
            }
            let (group_end, wrong_runs) = check_group(&mut walked, group.ok()??)?;
            drop(reading);

            for WrongRun { local_id, base_offset, position } in wrong_runs {
                let run = self.live_run_at(local_id, base_offset).ok()?;
                if let Some(run) = run.filter(|run| (run.file_id, run.position) == (file_id, position)) {
                    self.check_run(local_id, (base_offset, run));
                }
            }
            cursor.position = group_end;
        }
        Some(end)
    }

    fn live_run_at(&self, local_id: LocalId, base_offset: i64) -> Result<Option<RunValue>, StoreError> {
        let Some(value) = self.reader.table.value(local_id) else { return Ok(None) };
        self.reader.index.wait_for(local_id);
        Ok(self.reader.run_at(local_id, base_offset)?.filter(|run| run.last_offset >= value.log_start_offset))
    }

    fn by_rows(&mut self, cursor: ScrubCursor, (first_id, offset): (u64, i64)) -> Option<ScrubCursor> {
        let all_ids = self.reader.table.values().into_iter().map(|(local_id, _)| local_id);
        let mut local_ids: Vec<LocalId> = all_ids.filter(|local_id| local_id.0 >= first_id).collect();
        local_ids.sort_unstable();

        for local_id in local_ids {
            let from_offset = if local_id.0 == first_id { offset } else { 0 };
            match self.check_partition(cursor, local_id, from_offset) {
                Ok(Some(next_offset)) => return Some(ScrubCursor { row: Some((local_id.0, next_offset)), ..cursor }),
                Ok(None) | Err(StoreError::UnknownPartition(_)) => {}
                Err(error) => self.found.error = Some(error),
            }
        }
        cursor.next_file()
    }

    /// Returns where to go on, if the step ends within this partition.
    fn check_partition(
        &mut self,
        cursor: ScrubCursor,
        local_id: LocalId,
        from_offset: i64,
    ) -> Result<Option<i64>, StoreError> {
        let reader = self.reader;
        self.found.cost_bytes += PARTITION_BYTES;
        // To divide a segment into runs takes many reads.
        let rows: Box<dyn Iterator<Item = Result<Row, StoreError>>> = match cursor.is_in_segments() {
            true => Box::new(reader.runs_from(local_id, from_offset)?),
            false => Box::new(reader.rows_from(local_id, from_offset)?),
        };

        for row in rows {
            let (base_offset, run) = row?;
            self.found.cost_bytes += ROW_BYTES;
            if cursor.covers(&run) && end_of(&run) <= reader.written_to(run.file_id) {
                self.check_run(local_id, (base_offset, run));
            }
            if self.found.cost_bytes >= STEP_BYTES {
                return Ok(Some(run.last_offset.saturating_add(1)));
            }
        }
        Ok(None)
    }

    fn check_run(&mut self, local_id: LocalId, (base_offset, run): Row) {
        let (reader, file_id, length_bytes) = (self.reader, run.file_id, u64::from(run.length_bytes));
        let Some(salt) = reader.salt(file_id) else { return };
        self.found.read_bytes += length_bytes;
        self.found.cost_bytes += length_bytes.max(REQUEST_BYTES);

        let _reading = self.timer.run();
        let checked = match self.open(file_id).and_then(|file| file.read_at(run.position, length_bytes as usize)) {
            Ok(found) => Ok(run.matches(base_offset, Seed { file_id, salt }, &found)),
            Err(error) if is_loss(&error) => Ok(false),
            // A borrowed segment may lie on a file system without direct IO.
            Err(_) => reader.read_run(base_offset, &run).map(|_| true),
        };
        match checked {
            Ok(true) => {}
            // A file may go during the read, because its records were deleted.
            _ if !reader.is_alive(file_id) => {}
            Ok(false) | Err(StoreError::BrokenRun { .. }) => {
                let (run, file) = (run.info(base_offset), reader.name_of(file_id));
                self.found.suspects.push(SuspectRun { local_id, run, file });
            }
            Err(error) => self.found.error = Some(error),
        }
    }
}

/// A run whose checksum is wrong. It may be dead.
struct WrongRun {
    local_id: LocalId,
    base_offset: i64,
    position: u64,
}

/// Also returns where the group ends. `None` if it cannot be read.
fn check_group(walked: &mut Walked, group: ReadGroup) -> Option<(u64, Vec<WrongRun>)> {
    let seed = walked.seed;
    let mut wrong_runs = Vec::new();
    for (entry, position) in group.entries.iter().zip(group.positions) {
        let Change::Append { base_offset, run_bytes, run_crc, .. } = entry.change else { continue };
        if seed.checksum(position, walked.read(position, run_bytes as usize).ok()?) != run_crc {
            wrong_runs.push(WrongRun { local_id: entry.local_id, base_offset, position });
        }
    }
    Some((group.end, wrong_runs))
}

#[cfg(test)]
pub(crate) mod tests;
