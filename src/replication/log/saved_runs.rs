//! Appends again what `ottla store repair` has cut off behind a lost write. A partition then lacks only the records of
//! that write.
//!
//! Only the lost write knew its own changes. Two of them would make the later records wrong:
//!
//! - A record or a marker of a transaction. The cut leaves all logs at one moment, so that each transaction is whole or
//!   unfinished. If there are transactions at or behind the cut, it stays.
//! - A truncation. The log would keep the truncated records, before those of a newer leader. So a log that can have
//!   followed a leader takes only the batches of its last epoch.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::PartitionLog;
use super::partition_log::{Copying, Standing, Unheard};
use crate::protocol::record_batch::Batches;
use crate::store::check::LOST_END;
use crate::store::{LocalId, LogStore, PartitionRow, SavedRuns, StateKind, StateRow, StoreError};
use crate::types::LeaderEpoch;
use crate::types::limits::RUN_TARGET_BYTES;

/// The logs of a store after the cut, and the files with what it has taken from them.
pub struct SavedLogs<'a> {
    logs: BTreeMap<LocalId, Arc<PartitionLog>>,
    files: &'a [SavedRuns],
}

/// Adjacent batches of a file.
struct SavedRun {
    batches: Bytes,
    leader_epoch: LeaderEpoch,
    offsets: Range<i64>,
    record_count: i64,
}

impl<'a> SavedLogs<'a> {
    pub fn open(store: Arc<dyn LogStore>, files: &'a [SavedRuns]) -> Result<Self, StoreError> {
        let open = |row: &PartitionRow| {
            (row.local_id, Arc::new(PartitionLog::open(Arc::clone(&store), row, Arc::new(Unheard::default()))))
        };
        Ok(Self { logs: store.partitions()?.iter().map(open).collect(), files })
    }

    /// Whether a transaction is open at the cut, or has records behind it.
    pub fn have_transactions(&self) -> Result<bool, Box<dyn Error>> {
        for log in self.logs.values() {
            if !log.producers_in_transaction()?.is_empty() {
                return Ok(true);
            }
        }
        for file in self.files {
            for batch in Batches::new(&fs::read(&file.path)?) {
                if batch?.header.attributes.is_transactional() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// The logs must have their notes of a gap. Removes each file whose records are all in their log, and returns how
    /// many records it has appended.
    pub async fn append_again(
        &self,
        is_replicated: impl Fn(LocalId) -> Result<bool, StoreError>,
    ) -> Result<i64, Box<dyn Error>> {
        let mut paths: BTreeMap<LocalId, Vec<&Path>> = BTreeMap::new();
        for file in self.files {
            paths.entry(file.local_id).or_default().push(&file.path);
        }

        let mut record_count = 0;
        for (local_id, paths) in paths {
            // The cut has also taken the creation of a new partition, with its rows.
            let Some(log) = self.logs.get(&local_id) else { continue };
            // The copy of a move has its original, and gets its rows only at the end.
            if Standing::read(&*log.place().store, local_id)? != Standing::Future {
                record_count += append_files(log, &paths, is_replicated(local_id)?).await?;
            }
        }
        Ok(record_count)
    }
}

/// Stops at the first run that does not fit.
async fn append_files(log: &Arc<PartitionLog>, paths: &[&Path], is_replicated: bool) -> Result<i64, Box<dyn Error>> {
    let mut record_count = 0;
    for path in paths {
        for run in runs_of(&fs::read(path)?.into())? {
            let may_begin_epoch = !is_replicated && record_count == 0;
            if !fits(&run, log.next_offset(), log.latest_epoch()?.map(|entry| entry.epoch), may_begin_epoch) {
                log.flush().await?;
                return Ok(record_count);
            }
            let copying = Copying { may_use_reserve: true, ..Copying::with(lost_end_row(run.offsets.end)) };
            log.append_replicated(&run.batches, &copying)?;
            record_count += run.record_count;
        }

        log.flush().await?;
        fs::remove_file(path)?;
        // That fails if the folder has other files.
        let _ = path.parent().map(fs::remove_dir);
    }
    Ok(record_count)
}

fn fits(run: &SavedRun, next_offset: i64, last_epoch: Option<LeaderEpoch>, may_begin_epoch: bool) -> bool {
    if Some(run.leader_epoch) == last_epoch {
        // Otherwise a truncation came first.
        run.offsets.start >= next_offset
    } else {
        // Nobody knows where an epoch begins within a hole, and the mender needs that to fill it.
        may_begin_epoch && run.offsets.start == next_offset
    }
}

fn runs_of(file: &Bytes) -> Result<Vec<SavedRun>, Box<dyn Error>> {
    let mut runs: Vec<SavedRun> = Vec::new();
    for batch in Batches::new(file) {
        let batch = batch?;
        let header = batch.header;
        let joined = runs.pop_if(|run| {
            let is_next = (run.leader_epoch, run.offsets.end) == (header.leader_epoch, header.base_offset);
            is_next && run.batches.len() + batch.bytes.len() <= RUN_TARGET_BYTES
        });

        let (earlier_bytes, start_offset, earlier_count) =
            joined.map_or((0, header.base_offset, 0), |run| (run.batches.len(), run.offsets.start, run.record_count));
        runs.push(SavedRun {
            batches: file.slice(batch.position - earlier_bytes..batch.position + batch.bytes.len()),
            leader_epoch: header.leader_epoch,
            offsets: start_offset..header.last_offset() + 1,
            record_count: earlier_count + i64::from(header.record_count),
        });
    }
    Ok(runs)
}

/// A log may have been longer than it is now, too: its last write may be another lost one.
fn lost_end_row(end_offset: i64) -> StateRow {
    let value = Some(Bytes::copy_from_slice(&end_offset.to_be_bytes()));
    StateRow { kind: StateKind::Partition, key: Bytes::from_static(LOST_END), value }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_fits_only_if_no_truncation_and_no_new_epoch_can_hide_before_it() {
        let fits_at = |start_offset, leader_epoch, may_begin_epoch| {
            let offsets = start_offset..start_offset + 5;
            let run = SavedRun { batches: Bytes::new(), leader_epoch, offsets, record_count: 5 };
            fits(&run, 10, Some(3), may_begin_epoch)
        };

        assert_eq!([9, 10, 12].map(|offset| fits_at(offset, 3, false)), [false, true, true]);
        assert_eq!([9, 10, 12].map(|offset| fits_at(offset, 4, true)), [false, true, false]);
        assert_eq!([9, 10, 12].map(|offset| fits_at(offset, 4, false)), [false; 3]);
    }
}
