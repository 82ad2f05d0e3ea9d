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
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::partition_log::{Copying, Standing, Unheard};
use super::{PartitionLog, epochs};
use crate::protocol::record_batch::{Batches, empty_batch};
use crate::store::check::{GAP, LOST_END};
use crate::store::{
    AtCut, Durability, LocalId, LogStore, PartitionRow, SavedRuns, StateKind, StateRow, StoreError, Write,
};
use crate::types::limits::RUN_TARGET_BYTES;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// The key of a row that only a partition with several replicas has. Each of its appends stores it.
pub const HIGH_WATERMARK: &[u8] = b"high-watermark";

/// The logs of a store after the cut, and the files with what it has taken from them.
pub struct SavedLogs<'a> {
    store: Arc<dyn LogStore>,
    logs: BTreeMap<LocalId, Arc<PartitionLog>>,
    files: &'a [SavedRuns],
}

/// What is in the logs again.
#[derive(Default)]
pub struct Kept<'a> {
    pub record_count: i64,
    /// Those with no other records.
    files: Vec<&'a Path>,
}

impl Kept<'_> {
    /// Call it when no later repair goes on with these files.
    pub fn remove_files(&self) -> io::Result<()> {
        for path in &self.files {
            fs::remove_file(path)?;
            // That fails if the folder has other files.
            let _ = path.parent().map(fs::remove_dir);
        }
        Ok(())
    }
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
        let logs = store.partitions()?.iter().map(|row| (row.local_id, open_log(&store, row))).collect();
        Ok(Self { store, logs, files })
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

    /// The logs must have their notes of a gap. Goes on where an interrupted repair has stopped.
    ///
    /// `may_create`: whether the store is its broker's only one. Otherwise a start since the loss may have created a
    /// missing partition in another one, and would serve that.
    pub async fn append_again(&mut self, may_create: bool) -> Result<Kept<'a>, Box<dyn Error>> {
        let mut files: BTreeMap<LocalId, Vec<&SavedRuns>> = BTreeMap::new();
        for file in self.files {
            if let Some(local_id) = self.find_or_create_log(file, may_create).await? {
                files.entry(local_id).or_default().push(file);
            }
        }

        let mut kept = Kept::default();
        for (local_id, files) in files {
            // The copy of a move has its original, and gets its rows only at the end.
            if Standing::read(&*self.store, local_id)? != Standing::Future {
                append_files(&self.logs[&local_id], &files, &mut kept).await?;
            }
        }
        Ok(kept)
    }

    async fn find_or_create_log(
        &mut self,
        file: &SavedRuns,
        may_create: bool,
    ) -> Result<Option<LocalId>, Box<dyn Error>> {
        let (id, rows) = match &file.partition {
            AtCut::Shortened { id, local_id, .. } => {
                return Ok(self.logs.get(local_id).is_some_and(|log| log.id() == *id).then_some(*local_id));
            }
            AtCut::NotCreated { id, rows } if may_create => (*id, rows),
            AtCut::NotCreated { .. } | AtCut::Unusable => return Ok(None),
        };
        if let Some((local_id, _)) = self.logs.iter().find(|(_, log)| log.id() == id) {
            return Ok(Some(*local_id));
        }

        // In both cases, the records are in another log too.
        let rows: Vec<(Bytes, Bytes)> = rows.iter().cloned().map(|(key, value)| (key.into(), value.into())).collect();
        if file.has_row(StateKind::Partition, HIGH_WATERMARK) || Standing::of(&rows) == Standing::Future {
            return Ok(None);
        }

        let row = create(&*self.store, id, rows).await?;
        self.logs.insert(row.local_id, open_log(&self.store, &row));
        Ok(Some(row.local_id))
    }
}

fn open_log(store: &Arc<dyn LogStore>, row: &PartitionRow) -> Arc<PartitionLog> {
    Arc::new(PartitionLog::open(Arc::clone(store), row, Arc::new(Unheard::default())))
}

/// Creates an empty log, with the notes that the other ones have got after the cut.
async fn create(
    store: &dyn LogStore,
    id: TopicIdPartition,
    rows: Vec<(Bytes, Bytes)>,
) -> Result<PartitionRow, StoreError> {
    let local_id = store.allocate()?;
    let own = rows.into_iter().map(|(key, value)| StateRow { kind: StateKind::Partition, key, value: Some(value) });
    let state = own.chain([offset_row(GAP, 0), offset_row(LOST_END, 0)]).collect();

    let (sender, receiver) = tokio::sync::oneshot::channel();
    let writes = vec![Write::Create { local_id, id }, Write::State { local_id, state }];
    store.submit_all(writes, Durability::Written, Box::new(move |result| drop(sender.send(result))))?;
    receiver.await.unwrap_or(Err(StoreError::Closed))?;
    Ok(PartitionRow { local_id, id, log_start_offset: 0, log_end_offset: 0, size_bytes: 0 })
}

/// Stops at the first run that does not fit. It always begins at the cut, and the log skips the batches that it has.
async fn append_files<'a>(
    log: &Arc<PartitionLog>,
    files: &[&'a SavedRuns],
    kept: &mut Kept<'a>,
) -> Result<(), Box<dyn Error>> {
    let was_cut_off = |kind, key: &[u8]| files.iter().any(|file| file.has_row(kind, key));
    let place = log.place();
    let rows = place.store.state(place.local_id, StateKind::Partition)?;
    let is_replicated =
        rows.iter().any(|(key, _)| key == HIGH_WATERMARK) || was_cut_off(StateKind::Partition, HIGH_WATERMARK);

    let mut end_offset = match files.first().map(|file| &file.partition) {
        Some(AtCut::Shortened { end_offset, .. }) => *end_offset,
        _ => 0,
    };
    let mut last_epoch = log.epoch_at(end_offset)?;
    for file in files {
        for run in runs_of(&fs::read(&file.path)?.into())? {
            if !fits(&run, end_offset, last_epoch, is_replicated) {
                return Ok(log.flush().await?);
            }

            // A log may have been longer than it is now, too: its last write may be another lost one.
            let copying = Copying { may_use_reserve: true, ..Copying::with(offset_row(LOST_END, run.offsets.end)) };
            let begins_epoch = last_epoch != Some(run.leader_epoch);
            let has_first_write = was_cut_off(StateKind::LeaderEpoch, &epochs::row_key(run.leader_epoch));
            if begins_epoch && !has_first_write && end_offset < run.offsets.start {
                // The lost write has begun the epoch. The mender takes only records with the log's epoch into the hole.
                log.append_replicated(&empty_batch(end_offset, end_offset, run.leader_epoch), &copying)?;
            }
            log.append_replicated(&run.batches, &copying)?;

            end_offset = run.offsets.end;
            last_epoch = Some(run.leader_epoch);
            kept.record_count += run.record_count;
        }

        log.flush().await?;
        kept.files.push(&file.path);
    }
    Ok(())
}

fn fits(run: &SavedRun, end_offset: i64, last_epoch: Option<LeaderEpoch>, is_replicated: bool) -> bool {
    let epoch = Some(run.leader_epoch);
    let has_right_epoch = if is_replicated { epoch == last_epoch } else { epoch >= last_epoch };
    let is_after_truncation = run.offsets.start < end_offset;
    has_right_epoch && !is_after_truncation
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

fn offset_row(name: &'static [u8], offset: i64) -> StateRow {
    let value = Some(Bytes::copy_from_slice(&offset.to_be_bytes()));
    StateRow { kind: StateKind::Partition, key: Bytes::from_static(name), value }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_fits_only_if_no_truncation_can_hide_before_it() {
        let fits_at = |start_offset, leader_epoch, is_replicated| {
            let offsets = start_offset..start_offset + 5;
            let run = SavedRun { batches: Bytes::new(), leader_epoch, offsets, record_count: 5 };
            fits(&run, 10, Some(3), is_replicated)
        };

        assert_eq!([9, 10, 12].map(|offset| fits_at(offset, 3, true)), [false, true, true]);
        assert_eq!([9, 10, 12].map(|offset| fits_at(offset, 4, false)), [false, true, true]);
        assert_eq!([9, 10, 12].map(|offset| fits_at(offset, 4, true)), [false; 3]);
        assert_eq!([9, 10, 12].map(|offset| fits_at(offset, 2, false)), [false; 3]);
    }
}
