//! Shows readers the runs of Kafka's segments.
//!
//! The index has one row for a whole segment, so that an adoption need not read it. The first reader divides it. The
//! result stays in memory only: a read must work when nothing can be written.

use ahash::HashMap;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Reader;
use crate::format::record_file::{FileKind, file_name, index_names};
use crate::format::segment::{Indexes, Part, are_intact, divide};
use crate::index::values::{Row, RunValue};
use crate::io::Through;
use crate::io::errors::{is_loss, is_shortage};
use crate::types::limits::RUN_TARGET_BYTES;
use crate::{LocalId, RunInfo, StoreError};

/// They take 40 MiB, and are enough for a thousand full segments.
const MOST_KEPT_RUNS: usize = 1024 * 1024;

/// A read error may pass, and somebody may be putting the file back.
const INCOMPLETE_KEPT_FOR: Duration = Duration::from_secs(5);

/// The runs of the segments that were read lately, by file id.
#[derive(Default)]
pub(super) struct Divisions(Mutex<HashMap<u64, Division>>);

struct Division {
    runs: Arc<[Part]>,
    expires_at: Option<Instant>,
}

/// Whether each byte of the segment is in a run.
fn is_complete(runs: &[Part], segment: Part) -> bool {
    runs.iter().map(|run| run.length_bytes).sum::<u64>() == segment.length_bytes
}

fn live_runs(parts: Arc<[Part]>, segment: RunValue, from_offset: i64) -> impl Iterator<Item = Row> {
    let first = parts.partition_point(|part| part.last_offset < from_offset);
    (first..).map_while(move |at| {
        let part = parts.get(at).filter(|part| part.base_offset.max(from_offset) <= segment.last_offset)?;
        let (base_offset, run) = RunValue::in_segment(segment.file_id, part, false, segment.max_timestamp_so_far_ms)?;
        Some((base_offset, RunValue { last_offset: run.last_offset.min(segment.last_offset), ..run }))
    })
}

impl Divisions {
    fn get(&self, file_id: u64) -> Option<Arc<[Part]>> {
        let all = self.0.lock();
        let known = all.get(&file_id).filter(|known| known.expires_at.is_none_or(|at| Instant::now() < at))?;
        Some(known.runs.clone())
    }

    fn keep(&self, file_id: u64, runs: Arc<[Part]>, segment: Part) {
        let expires_at = (!is_complete(&runs, segment)).then(|| Instant::now() + INCOMPLETE_KEPT_FOR);
        let mut all = self.0.lock();
        let mut count = runs.len();
        all.retain(|_, known| {
            count += known.runs.len();
            count <= MOST_KEPT_RUNS
        });
        all.insert(file_id, Division { runs, expires_at });
    }

    pub(super) fn forget_file(&self, file_id: u64) {
        self.0.lock().remove(&file_id);
    }
}

impl Reader {
    /// The live runs from the one that holds `from_offset` on, or from the next one.
    pub(super) fn runs_from(
        &self,
        local_id: LocalId,
        from_offset: i64,
    ) -> Result<impl Iterator<Item = Result<Row, StoreError>> + '_, StoreError> {
        let (mut rows, from_offset) = self.live_rows(local_id, from_offset)?;
        let mut segment = None;
        Ok(std::iter::from_fn(move || {
            loop {
                if let Some(row) = segment.as_mut().and_then(Iterator::next) {
                    return Some(Ok(row));
                }
                match rows.next()? {
                    Ok(row) if row.1.is_undivided() => match self.runs_of_segment(row, from_offset) {
                        Ok(runs) => segment = Some(runs),
                        Err(error) => return Some(Err(error)),
                    },
                    row => return Some(row),
                }
            }
        }))
    }

    /// As [`crate::LogStore::truncated_bytes`]. The row of a segment also counts the runs that were truncated whole.
    pub(crate) fn truncated_bytes(&self, local_id: LocalId, end_offset: i64) -> Result<u64, StoreError> {
        let first = self.live_rows(local_id, end_offset - 1)?.0.next().transpose()?;
        let Some(row) = first.filter(|(_, run)| run.last_offset < end_offset) else { return Ok(0) };

        let mut whole_bytes = 0;
        if row.1.is_undivided() {
            let whole_runs = self.runs_of_segment(row, 0)?.filter(|(_, run)| run.last_offset < row.1.last_offset);
            whole_bytes = whole_runs.map(|(_, run)| u64::from(run.length_bytes)).sum();
        }
        Ok(u64::from(row.1.length_bytes).saturating_sub(whole_bytes))
    }

    /// The run that begins at `base_offset`.
    pub(super) fn run_at(&self, local_id: LocalId, base_offset: i64) -> Result<Option<RunValue>, StoreError> {
        let found = match self.index.run_before(local_id, base_offset)? {
            Some(row) if row.1.is_undivided() => self.runs_of_segment(row, base_offset)?.next(),
            found => found,
        };
        Ok(found.filter(|(found, _)| *found == base_offset).map(|(_, run)| run))
    }

    /// The runs of an undivided segment, without those that end below `from_offset` or were truncated.
    pub(crate) fn runs_of_segment(
        &self,
        (base_offset, segment): Row,
        from_offset: i64,
    ) -> Result<impl Iterator<Item = Row> + use<>, StoreError> {
        let parts = self.division(segment.file_id, segment.part(base_offset))?;
        Ok(live_runs(parts, segment, from_offset))
    }

    /// As [`Self::runs_of_segment`], if they may go into the index for good. Runs that leave bytes out may do so only
    /// in a repair: the run at `replaced_offset` is damaged.
    pub(crate) fn storable_runs(
        &self,
        (base_offset, row): Row,
        from_offset: i64,
        replaced_offset: Option<i64>,
    ) -> Result<Option<Vec<Row>>, StoreError> {
        let segment = row.part(base_offset);
        let runs = self.division(row.file_id, segment)?;
        let is_damaged = |run: &Part| {
            let file = self.disk.open_for_read(&file_name(row.file_id), Through::Cache);
            match file.and_then(|file| file.read_at(run.position, run.length_bytes as usize)) {
                Ok(bytes) => Ok(!are_intact(&bytes, run.base_offset..=run.last_offset)),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound || is_loss(&error) => Ok(true),
                Err(error) => Err(StoreError::Io { file: self.name_of(row.file_id), what: error.to_string() }),
            }
        };

        let replaced = runs.iter().find(|run| Some(run.base_offset) == replaced_offset);
        let may_store = is_complete(&runs, segment) || replaced.map_or(Ok(false), is_damaged)?;
        Ok(may_store.then(|| live_runs(runs, row, from_offset).collect()))
    }

    fn division(&self, file_id: u64, segment: Part) -> Result<Arc<[Part]>, StoreError> {
        if let Some(known) = self.divisions.get(file_id) {
            return Ok(known);
        }
        let failed = |error: std::io::Error| StoreError::Io { file: self.name_of(file_id), what: error.to_string() };
        let open = |name: String| self.disk.open_for_read(&name, Through::Cache);
        let file = match open(file_name(file_id)) {
            Ok(file) => file,
            Err(error) if is_shortage(&error) => return Err(failed(error)),
            // The read of this run tells what is wrong. The file may come back.
            Err(_) => return Ok(Arc::new([Part { length_bytes: RUN_TARGET_BYTES as u64, ..segment }])),
        };
        let [offsets, times] = index_names(file_id).map(|name| open(name).ok());
        let indexes = Indexes::read(offsets.as_deref(), times.as_deref());
        let runs: Arc<[Part]> = divide(&*file, segment, &indexes, RUN_TARGET_BYTES as u64).map_err(failed)?.into();
        self.divisions.keep(file_id, runs.clone(), segment);
        Ok(runs)
    }

    /// See [`crate::LogStore::find_timestamp`].
    pub(crate) fn find_timestamp(
        &self,
        local_id: LocalId,
        timestamp_ms: i64,
        mut from_offset: i64,
    ) -> Result<Option<RunInfo>, StoreError> {
        while let Some(row) = self.find_row_by_timestamp(local_id, timestamp_ms, from_offset)? {
            // Such a row is never an undivided segment.
            if row.length_bytes <= RUN_TARGET_BYTES as u64 {
                return Ok(Some(row));
            }
            for run in self.runs_from(local_id, from_offset.max(row.base_offset))? {
                let (base_offset, run) = run?;
                if run.max_timestamp_ms >= timestamp_ms {
                    return Ok(Some(run.info(base_offset)));
                }
                if run.last_offset >= row.last_offset {
                    break;
                }
            }
            from_offset = row.last_offset.saturating_add(1);
        }
        Ok(None)
    }

    /// The file id and the partition of each segment that is not dead.
    pub(crate) fn segments(&self) -> Vec<(u64, LocalId)> {
        let salts = self.salts.read();
        let segments = salts.iter().filter(|(file_id, _)| FileKind::of(**file_id) == FileKind::Segment);
        segments.map(|(file_id, salt)| (*file_id, LocalId(*salt))).collect()
    }

    /// The name under which people find a file.
    pub(super) fn name_of(&self, file_id: u64) -> String {
        let name = file_name(file_id);
        self.disk.borrowed_path(&name).unwrap_or(name)
    }
}
