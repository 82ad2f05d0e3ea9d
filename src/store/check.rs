//! Finds damaged records, and notes where a repair removes them (`log/repair.rs`), for `ottla store`.
//!
//! A repaired partition lacks records that other replicas may have. So a repair notes the first missing offset in the partition ([`GAP`]), and leaves the file
//! [`REPAIRED`] in the log directory. The broker reads both at its next start.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use crate::config::meta_properties::REPAIRED;
use crate::disk::DiskStore;
use crate::index::values::RunValue;
use crate::io::sync_folder;
use crate::types::TopicIdPartition;
use crate::{Durability, LocalId, LogStore, StateKind, StateRow, StoreError, StoreStatus, Write};

/// The state row ([`StateKind::Partition`]) with the first offset that a repair found missing, as an `i64` with the highest byte first. Records from there on may be
/// incomplete.
pub const GAP: &[u8] = b"gap";
/// A state row like [`GAP`], with the end of a log that may have been longer.
pub const LOST_END: &[u8] = b"lost-end";

/// A state row beside [`GAP`]: the log's own records tell of that gap now. The next repair removes it.
pub const GAP_IS_RECORDED: &[u8] = b"gap-is-recorded";

/// A folder in `truncated/`, with record files that may have records which the index has lost.
pub const UNINDEXED: &str = "unindexed";

/// Records that nobody can read any more.
#[derive(Clone, Debug)]
pub struct Broken {
    pub local_id: LocalId,
    pub id: TopicIdPartition,
    pub base_offset: i64,
    pub last_offset: i64,
    pub length_bytes: u64,
    pub error: StoreError,
    pub(crate) run: RunValue,
}

impl DiskStore {
    /// Reads every record and compares it with its checksum. Blocks. Calls `progress` with the bytes read so far and the bytes of all records.
    ///
    /// # Errors
    /// When something cannot be read that may be there, for example for lack of a permission. Damaged records are not an error: they are in the result.
    pub fn check(&self, mut progress: impl FnMut(u64, u64)) -> Result<Vec<Broken>, StoreError> {
        let partitions = self.partitions()?;
        let all_bytes = partitions.iter().map(|row| row.size_bytes).sum();
        let (mut read_bytes, mut broken) = (0, Vec::new());
        for row in &partitions {
            for run in self.reader().live_runs(row.local_id)? {
                let (base_offset, run) = run?;
                read_bytes += u64::from(run.length_bytes);
                if let Err(error) = self.reader().read_run(base_offset, &run) {
                    if !matches!(error, StoreError::BrokenRun { .. }) {
                        return Err(error);
                    }
                    let length_bytes = u64::from(run.length_bytes);
                    let (local_id, id, last_offset) = (row.local_id, row.id, run.last_offset);
                    broken.push(Broken { local_id, id, base_offset, last_offset, length_bytes, error, run });
                }
                progress(read_bytes, all_bytes);
            }
        }
        Ok(broken)
    }

    /// Notes that any partition may have lost its newest records.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub async fn note_lost_ends(&self) -> Result<(), StoreError> {
        self.mark_repaired()?;
        let ends: Vec<_> = self.partitions()?.into_iter().map(|row| (row.local_id, row.log_end_offset)).collect();
        // An earlier repair must not hide this one from the transactions that began since.
        note(self, LOST_END, &ends, |_, new| new).await?;
        note_gaps(self, &ends).await
    }

    /// Tells the next start to look for [`GAP`]. Call it before anything is removed.
    ///
    /// # Errors
    /// When the log directory cannot be written.
    pub fn mark_repaired(&self) -> Result<(), StoreError> {
        mark_repaired(self.path()).map_err(|error| StoreError::Io { file: REPAIRED.into(), what: error.to_string() })
    }
}

/// Notes in each of these partitions from which offset on it may lack records.
///
/// # Errors
/// When the store cannot be written.
pub async fn note_gaps(store: &dyn LogStore, missing: &[(LocalId, i64)]) -> Result<(), StoreError> {
    note(store, GAP, missing, i64::min).await
}

/// Stores the lowest of each partition's offsets in a row. `choose` gets an earlier note and the new one.
async fn note(
    store: &dyn LogStore,
    name: &'static [u8],
    offsets: &[(LocalId, i64)],
    choose: fn(i64, i64) -> i64,
) -> Result<(), StoreError> {
    let mut lowest: BTreeMap<LocalId, i64> = BTreeMap::new();
    for (local_id, offset) in offsets {
        let known = lowest.entry(*local_id).or_insert(*offset);
        *known = (*known).min(*offset);
    }
    let mut writes = Vec::new();
    for (local_id, offset) in lowest {
        let rows = store.state(local_id, StateKind::Partition)?;
        let noted = rows.iter().find(|(key, _)| **key == *name).and_then(|(_, value)| value.as_ref().try_into().ok());
        let offset = noted.map_or(offset, |noted| choose(i64::from_be_bytes(noted), offset));
        let value = Some(Bytes::copy_from_slice(&offset.to_be_bytes()));
        let row = StateRow { kind: StateKind::Partition, key: Bytes::from_static(name), value };
        let unrecorded = StateRow { kind: StateKind::Partition, key: Bytes::from_static(GAP_IS_RECORDED), value: None };
        writes.push(Write::State { local_id, state: vec![row, unrecorded] });
    }
    if writes.is_empty() {
        return Ok(());
    }
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let done = move |result| {
        let _ = sender.send(result);
    };
    store.submit_all(writes, Durability::Synced, Box::new(done))?;
    receiver.await.unwrap_or(Err(StoreError::Closed))
}

pub(crate) fn mark_repaired(path: &Path) -> io::Result<()> {
    let mut file = File::create(path.join(REPAIRED))?;
    writeln!(
        file,
        "`ottla store repair` has removed records here. The broker removes this file when the cluster knows it."
    )?;
    file.sync_all()?;
    sync_folder(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::{append_of, block_on, create, write_all};
    use crate::disk::StoreOptions;
    use std::os::unix::fs::FileExt;

    fn open(path: &Path) -> DiskStore {
        let options =
            StoreOptions { free_space_floor_bytes: Some(0), ballast_bytes: Some(0), ..StoreOptions::new(path) };
        DiskStore::open(options).expect("open")
    }

    fn gap(store: &DiskStore, local_id: LocalId) -> Option<i64> {
        let rows = store.state(local_id, StateKind::Partition).expect("state");
        let (_, value) = rows.into_iter().find(|(key, _)| **key == *GAP)?;
        Some(i64::from_be_bytes(value.as_ref().try_into().expect("a number")))
    }

    #[test]
    fn a_second_repair_notes_its_own_lost_end() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = open(folder.path());
        let local_id = create(&store, 0);
        for offset in 0..2 {
            write_all(&store, vec![Write::Append(append_of(local_id, offset, 1, 5000))]).expect("append");
            block_on(store.note_lost_ends()).expect("note");
        }

        let rows = store.state(local_id, StateKind::Partition).expect("state");
        assert!(rows.iter().any(|(key, value)| **key == *LOST_END && value[..] == 2_i64.to_be_bytes()));
    }

    #[test]
    fn a_repair_notes_where_records_are_missing() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = open(folder.path());
        let (damaged, whole) = (create(&store, 0), create(&store, 1));
        for offset in 0..6 {
            // Runs of different leader epochs are not joined.
            let append = |id| crate::Append { leader_epoch: offset as i32, ..append_of(id, offset, 1, 5000) };
            write_all(&store, vec![Write::Append(append(damaged)), Write::Append(append(whole))]).expect("append");
        }
        let break_run = |base: i64| {
            let run = store.reader().live_runs(damaged).expect("runs").flatten().find(|(offset, _)| *offset == base);
            let (_, run) = run.expect("a run");
            let name = crate::format::record_file::file_name(run.file_id);
            let file = File::options().write(true).open(folder.path().join("records").join(name)).expect("a file");
            file.write_all_at(&[0xFF; 16], run.position + 100).expect("write");
        };
        for (broken, noted) in [(vec![4], 4), (vec![2, 3], 2), (vec![5], 2)] {
            broken.iter().for_each(|base| break_run(*base));
            let found = store.check(|_, _| ()).expect("check");
            assert_eq!(found.iter().map(|one| one.base_offset).collect::<Vec<_>>(), broken);
            let places: Vec<_> = found.iter().map(|one| (one.local_id, one.base_offset)).collect();
            block_on(note_gaps(&store, &places)).expect("note");
            found.iter().for_each(|one| crate::read::damage_tests::remove(&store, one));
            assert_eq!((gap(&store, damaged), gap(&store, whole)), (Some(noted), None));
        }
        assert!(store.check(|_, _| ()).expect("check").is_empty());
        block_on(store.note_lost_ends()).expect("note");
        assert_eq!((gap(&store, damaged), gap(&store, whole)), (Some(2), Some(6)));
        assert!(folder.path().join(REPAIRED).is_file());
    }
}
