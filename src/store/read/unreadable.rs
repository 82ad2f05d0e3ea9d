//! Runs that cannot be read: why not, what is left of them, and which ones lie in files that are gone.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;

use super::{Reader, end_of};
use crate::format::record_file::{Seed, file_name};
use crate::format::walk::is_other_file;
use crate::index::values::RunValue;
use crate::io::errors::{is_loss, is_shortage};
use crate::io::{BLOCK_BYTES, Through};
use crate::{LocalId, StoreError};

impl Reader {
    /// The error for a run that the device has not delivered.
    pub(crate) fn unreadable(&self, base_offset: i64, run: &RunValue, error: &io::Error) -> StoreError {
        let (file, what) = (self.name_of(run.file_id), error.to_string());
        // A file may go during the read, because its records were deleted.
        if is_shortage(error) || !self.is_alive(run.file_id) {
            return StoreError::Io { file, what };
        }
        match error.kind() {
            io::ErrorKind::NotFound => self.damaged(base_offset, run, "the file is missing"),
            _ if is_loss(error) => self.damaged(base_offset, run, &what),
            _ => StoreError::UnreadableRun { run: run.info(base_offset), file, what },
        }
    }

    /// See [`crate::LogStore::read_remains`]. Blocks.
    pub(crate) fn read_remains(&self, local_id: LocalId, base_offset: i64) -> Result<Bytes, StoreError> {
        let Some(run) = self.run_at(local_id, base_offset)? else { return Ok(Bytes::new()) };
        let failed = |error: &io::Error| self.unreadable(base_offset, &run, error);
        let file = match self.file(run.file_id, Through::Cache) {
            Ok(file) => file,
            Err(error) if is_loss(&error) => return Ok(Bytes::new()),
            Err(error) => return Err(failed(&error)),
        };
        // Its batches may have right checksums and fitting offsets, but they are of other partitions.
        if self.salt(run.file_id).is_some_and(|salt| is_other_file(&*file, Seed { file_id: run.file_id, salt })) {
            return Ok(Bytes::new());
        }

        let (mut remains, mut position) = (Vec::with_capacity(run.length_bytes as usize), run.position);
        // Block by block, so that a bad sector takes nothing else with it.
        while position < end_of(&run) {
            let end = (position + 1).next_multiple_of(BLOCK_BYTES as u64).min(end_of(&run));
            match file.read_at(position, (end - position) as usize) {
                Ok(block) => remains.extend_from_slice(&block),
                Err(error) if is_loss(&error) => {}
                Err(error) => return Err(failed(&error)),
            }
            remains.resize((end - run.position) as usize, 0);
            position = end;
        }
        Ok(remains.into())
    }

    /// See [`crate::StoreAdmin::find_missing`]. Blocks.
    pub(crate) fn find_missing(&self) -> Result<Vec<(LocalId, StoreError)>, StoreError> {
        let short = |&(file_id, length_bytes): &(u64, u64)| {
            let file = self.disk.open_for_read(&file_name(file_id), Through::Cache);
            let found_bytes = file.and_then(|file| file.len()).unwrap_or(0);
            (found_bytes < length_bytes && self.is_alive(file_id)).then_some((file_id, found_bytes))
        };
        let short: BTreeMap<u64, u64> = self.first_files.iter().filter_map(short).collect();
        let mut missing = Vec::new();
        if short.is_empty() {
            return Ok(missing);
        }
        for (local_id, value) in self.table.values() {
            let rows = match self.rows_from(local_id, 0) {
                Err(StoreError::UnknownPartition(_)) => continue,
                rows => rows?,
            };
            for row in rows {
                let (base_offset, run) = row?;
                if let Some(found_bytes) = short.get(&run.file_id).filter(|found_bytes| end_of(&run) > **found_bytes) {
                    let mut first = (base_offset, run);
                    if run.is_undivided() {
                        let mut runs = self.runs_of_segment(first, value.log_start_offset)?;
                        let Some(found) = runs.find(|(_, run)| end_of(run) > *found_bytes) else { continue };
                        first = found;
                    }
                    missing.extend(self.read_run(first.0, &first.1).err().map(|error| (local_id, error)));
                    break;
                }
            }
        }
        Ok(missing)
    }
}
