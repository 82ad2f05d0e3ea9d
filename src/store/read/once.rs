//! Reads for those who pass over much, and only once: searches and uploads.
//!
//! Through the page cache, they would push out what consumers need. And in a virtual machine, the host must first find
//! memory for each new page, which has stalled syncs for 300 ms. So long runs come from the device directly.

use bytes::Bytes;

use super::{Reader, end_of};
use crate::format::record_file::Seed;
use crate::index::values::RunValue;
use crate::io::Through;
use crate::{ReadRequest, Run, StoreError};

/// Shorter runs are not worth a request each. The page cache reads their neighbours with them.
const DIRECT_RUN_BYTES: usize = 48 * 1024;

impl Reader {
    /// See [`crate::LogStore::read_once`]. Blocks.
    pub(crate) fn read_once(&self, request: &ReadRequest) -> Result<Vec<Run>, StoreError> {
        self.with_rows(request, false, |rows, filled| {
            let bytes: usize = rows.iter().map(|(_, run)| run.length_bytes as usize).sum();
            let direct = rows.iter().map(|(base_offset, run)| {
                let batches = self.read_directly(*base_offset, run)?;
                Some(Run { info: run.info(*base_offset), pinned_bytes: batches.len(), pieces: vec![batches] })
            });
            if bytes >= rows.len() * DIRECT_RUN_BYTES
                && let Some(runs) = direct.collect()
            {
                self.counted.scan.increment(bytes as u64);
                return Ok(runs);
            }
            self.read_rows(rows, filled)
        })
    }

    /// `None` if the run is not in its file yet, or is damaged. The usual way deals with both.
    fn read_directly(&self, base_offset: i64, run: &RunValue) -> Option<Bytes> {
        let (file_id, length) = (run.file_id, run.length_bytes as usize);
        let salt = self.salt(file_id).filter(|_| end_of(run) <= self.written_to(file_id))?;
        let page = run.position - run.position % rustix::param::page_size() as u64;
        let is_cached = self.file(file_id, Through::Cache).ok()?.is_cached(page, length);
        let through = if is_cached { Through::Cache } else { Through::Device };
        let found = self.read_part(file_id, through, run.position, length).ok()?;
        run.matches(base_offset, Seed { file_id, salt }, &found).then_some(found)
    }
}
