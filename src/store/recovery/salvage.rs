//! Saves the intact runs that recovery cuts off. They may be the only copy of acknowledged records.
//!
//! They cannot simply stay in the log: the lost group may have had records of the same partitions and transactions. So
//! they go to `truncated/TOPIC_ID-PARTITION/`, in the format of Kafka's segments. A repair appends them again where that
//! is safe (`log/saved_runs.rs`).

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::format::record_file::file_name;
use crate::format::walk::Walked;
use crate::format::write_group::{Change, Entry};
use crate::index::table::Table;
use crate::types::TopicIdPartition;
use crate::types::id::uuid_text;
use crate::{LocalId, StateKind, StateRow, StoreError, spare};

/// In the log directory, for records that a log has given up.
pub const TRUNCATED: &str = "truncated";

/// A file in [`TRUNCATED`] with runs of one partition, in the order in which they were written.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedRuns {
    pub path: PathBuf,
    pub partition: AtCut,
    /// The kinds and keys of the partition's rows that were cut off, up to the end of this file.
    row_keys: BTreeSet<(u8, Vec<u8>)>,
}

impl SavedRuns {
    /// Whether the cut has taken this row. Only for [`StateKind::Partition`] and [`StateKind::LeaderEpoch`].
    pub fn has_row(&self, kind: StateKind, key: &[u8]) -> bool {
        self.row_keys.contains(&(kind as u8, key.to_vec()))
    }
}

/// What the cut has left of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AtCut {
    Shortened {
        id: TopicIdPartition,
        local_id: LocalId,
        end_offset: i64,
    },
    /// It was created behind the cut, with these keys and values of [`StateKind::Partition`].
    NotCreated {
        id: TopicIdPartition,
        rows: Vec<(Vec<u8>, Vec<u8>)>,
    },
    /// The lost write has created it, or the store has another log of that partition.
    #[default]
    Unusable,
}

#[derive(Default)]
struct Partition {
    id: Option<TopicIdPartition>,
    at_cut: AtCut,
    row_keys: BTreeSet<(u8, Vec<u8>)>,
}

struct IntactRun {
    base_offset: i64,
    position: u64,
    length_bytes: usize,
}

pub(super) struct Salvage<'a> {
    log_dir: &'a Path,
    /// The first group that is cut.
    from_sequence: u64,
    partitions: BTreeMap<LocalId, Partition>,
    /// Those of `partitions`.
    ids: BTreeSet<TopicIdPartition>,
    pub saved: Vec<SavedRuns>,
}

impl<'a> Salvage<'a> {
    pub(super) fn new(log_dir: &'a Path, table: &Table, from_sequence: u64) -> Self {
        let partitions = table.values().into_iter().map(|(local_id, value)| {
            let at_cut = AtCut::Shortened { id: value.id, local_id, end_offset: value.log_end_offset };
            (local_id, Partition { id: Some(value.id), at_cut, ..Partition::default() })
        });
        let partitions: BTreeMap<_, _> = partitions.collect();
        let ids = partitions.values().filter_map(|partition| partition.id).collect();
        Self { log_dir, from_sequence, partitions, ids, saved: Vec::new() }
    }

    /// Saves the runs of one record file from byte `start` on. A repetition writes the same files.
    pub(super) fn save(&mut self, walked: &mut Walked, start: u64) -> Result<(), StoreError> {
        let runs = self.intact_runs(walked, start)?;
        if runs.is_empty() {
            return Ok(());
        }

        let failed = |what| StoreError::Io { file: TRUNCATED.to_owned(), what };
        let bytes: u64 = runs.values().flatten().map(|run| run.length_bytes as u64).sum();
        // Nobody can delete topics before the store has opened.
        if spare::can_lend(self.log_dir, 2 * bytes) {
            spare::release(self.log_dir, 2 * bytes);
        }
        if !spare::has_free(self.log_dir, 2 * bytes) {
            return Err(failed(format!(
                "this file needs {} bytes of free space, and later ones may need more",
                2 * bytes
            )));
        }
        let saved = self.write(walked, &runs).map_err(|error| failed(error.to_string()))?;
        self.saved.extend(saved);

        tracing::warn!(
            file = file_name(walked.seed.file_id),
            bytes,
            partitions = runs.len(),
            folder = %self.log_dir.join(TRUNCATED).display(),
            "saved the intact records in and behind an incomplete write, before cutting them off; `ottla dump-log --print-data-log --files FILE` prints them"
        );
        Ok(())
    }

    fn intact_runs(
        &mut self,
        walked: &mut Walked,
        start: u64,
    ) -> Result<BTreeMap<LocalId, Vec<IntactRun>>, StoreError> {
        let mut group_positions = Vec::new();
        walked.any_header(start, |position, header| {
            group_positions.extend((header.sequence >= self.from_sequence).then_some(position));
            false
        })?;

        let seed = walked.seed;
        let mut runs: BTreeMap<LocalId, Vec<IntactRun>> = BTreeMap::new();
        for group_position in group_positions {
            let Some(group) = walked.begun_group_at(group_position)? else { continue };
            for (entry, position) in group.entries.into_iter().zip(group.positions) {
                self.note(&entry);
                let Change::Append { base_offset, run_bytes, run_crc, .. } = entry.change else { continue };

                let length_bytes = run_bytes as usize;
                let is_in_file = position + u64::from(run_bytes) <= walked.length;
                if is_in_file && seed.checksum(position, walked.read(position, length_bytes)?) == run_crc {
                    runs.entry(entry.local_id).or_default().push(IntactRun { base_offset, position, length_bytes });
                }
            }
        }
        Ok(runs)
    }

    fn note(&mut self, entry: &Entry) {
        let partition = self.partitions.entry(entry.local_id).or_default();
        match (&entry.change, &mut partition.at_cut) {
            (Change::Create(id), at_cut) => {
                partition.id = Some(*id);
                if self.ids.insert(*id) {
                    *at_cut = AtCut::NotCreated { id: *id, rows: Vec::new() };
                }
            }
            // The first rows are written together with the creation.
            (Change::State, AtCut::NotCreated { rows, .. }) if partition.row_keys.is_empty() => {
                let own = entry.rows.iter().filter(|row| row.kind == StateKind::Partition);
                rows.extend(own.filter_map(|row| Some((row.key.to_vec(), row.value.as_ref()?.to_vec()))));
            }
            _ => {}
        }

        let is_wanted =
            |row: &&StateRow| row.value.is_some() && matches!(row.kind, StateKind::Partition | StateKind::LeaderEpoch);
        partition.row_keys.extend(entry.rows.iter().filter(is_wanted).map(|row| (row.kind as u8, row.key.to_vec())));
    }

    fn write(&self, walked: &mut Walked, runs: &BTreeMap<LocalId, Vec<IntactRun>>) -> io::Result<Vec<SavedRuns>> {
        let (mut saved, mut unsynced) = (Vec::new(), Vec::new());
        for (local_id, runs) in runs {
            let folder = self.folder_of(*local_id);
            let base_offset = runs.first().map_or(0, |run| run.base_offset);
            let path = folder.join(format!("{base_offset:020}.{:016x}.log", walked.seed.salt));

            fs::create_dir_all(&folder)?;
            let mut file = File::create(&path)?;
            for run in runs {
                file.write_all(walked.read(run.position, run.length_bytes).map_err(io::Error::other)?)?;
            }
            let Partition { at_cut, row_keys, .. } = &self.partitions[local_id];
            saved.push(SavedRuns { path: path.clone(), partition: at_cut.clone(), row_keys: row_keys.clone() });
            unsynced.extend([path, folder]);
        }

        unsynced.extend([self.log_dir.join(TRUNCATED), self.log_dir.to_owned()]);
        unsynced.iter().try_for_each(|path| File::open(path)?.sync_all())?;
        Ok(saved)
    }

    fn folder_of(&self, local_id: LocalId) -> PathBuf {
        let name = match self.partitions[&local_id].id {
            Some(id) => format!("{}-{}", uuid_text(id.topic_id), id.partition),
            // The lost group has created it. No topic's retention deletes a folder with such a name.
            None => format!("unknown.{}", local_id.0),
        };
        self.log_dir.join(TRUNCATED).join(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;
    use std::time::Duration;

    use crate::conformance::{append_of, block_on, content, create, read};
    use crate::disk::{DiskStore, StoreOptions};
    use crate::io::BLOCK_BYTES;
    use crate::{Done, Durability, Health, LogStore, StoreAdmin, StoreStatus};

    const RUN_BYTES: usize = 500;

    /// A killed store with five acknowledged groups that no fsync has followed.
    struct Killed {
        folder: tempfile::TempDir,
        local_id: LocalId,
    }

    fn options(path: &Path) -> StoreOptions {
        StoreOptions {
            record_file_bytes: 1024 * 1024,
            flush_interval: Duration::from_secs(3600),
            direct_io: false,
            ..StoreOptions::new(path)
        }
    }

    impl Killed {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let store = DiskStore::open(options(folder.path())).unwrap();
            let local_id = create(&store, 0);
            for offset in 0..5 {
                let (sender, receiver) = std::sync::mpsc::channel();
                let done: Done = Box::new(move |result| sender.send(result).unwrap());
                let append = crate::Write::Append(append_of(local_id, offset, 1, RUN_BYTES));
                store.submit(append, Durability::Written, done).unwrap();
                receiver.recv().unwrap().unwrap();
            }
            Self { folder, local_id }
        }

        /// Overwrites some bytes. `place` gets the position of the run with this offset.
        fn damage(&self, offset: i64, place: fn(usize) -> usize) {
            let path = self.folder.path().join("records/1.rec");
            let run = self.runs(&[offset]);
            let position = fs::read(&path).unwrap().windows(RUN_BYTES).position(|bytes| bytes == run).unwrap();
            File::options().write(true).open(path).unwrap().write_all_at(&[0; 16], place(position) as u64).unwrap();
        }

        fn open(&self, has_kept_writes: bool) -> DiskStore {
            DiskStore::open(StoreOptions { has_kept_writes, ..options(self.folder.path()) }).unwrap()
        }

        fn runs(&self, offsets: &[i64]) -> Vec<u8> {
            offsets.iter().flat_map(|offset| content(self.local_id, *offset, RUN_BYTES)).collect()
        }

        fn saved(&self) -> Vec<u8> {
            let folder = self.folder.path().join("truncated/AAAAAAAAAAAAAAAAAAAABw-0");
            fs::read_dir(folder).unwrap().flat_map(|file| fs::read(file.unwrap().path()).unwrap()).collect()
        }
    }

    fn run(position: usize) -> usize {
        position
    }

    fn header(position: usize) -> usize {
        position - position % BLOCK_BYTES
    }

    #[test]
    fn intact_runs_behind_a_hole_are_saved() {
        for place in [run, header] {
            let killed = Killed::new();
            killed.damage(1, place);
            killed.damage(3, place);

            assert_eq!(read(&killed.open(false), killed.local_id, 0).len(), 1);
            assert_eq!(killed.saved(), killed.runs(&[2, 4]));
        }
    }

    #[test]
    fn runs_that_cannot_be_saved_stay_although_there_are_other_replicas() {
        let killed = Killed::new();
        killed.damage(1, header);
        let in_the_way = killed.folder.path().join(TRUNCATED);
        fs::write(&in_the_way, "").unwrap();

        let refused = DiskStore::open(StoreOptions { has_other_replicas: true, ..options(killed.folder.path()) });
        assert!(refused.err().unwrap().to_string().contains("--lose-records"));

        fs::remove_file(in_the_way).unwrap();
        killed.open(false);
        assert_eq!(killed.saved(), killed.runs(&[2, 3, 4]));
    }

    #[test]
    fn without_a_power_failure_the_log_goes_on_behind_a_damaged_run() {
        let killed = Killed::new();
        killed.damage(1, run);

        let store = killed.open(true);
        assert_eq!(read(&store, killed.local_id, 2).len(), 3);
        let broken = store.check(|_, _| {}).unwrap();
        assert_eq!(Vec::from_iter(broken.iter().map(|run| run.base_offset)), [1]);
        block_on(store.close()).unwrap();
    }

    #[test]
    fn a_repair_that_ends_early_leaves_its_files_to_the_next_one() {
        let killed = Killed::new();
        killed.damage(1, header);
        let repair = || DiskStore::open(StoreOptions { cut_damage: true, ..options(killed.folder.path()) }).unwrap();
        drop(repair());
        assert!(matches!(killed.open(true).health(), Health::ReadOnly { .. }));

        let store = repair();
        let [saved] = store.saved_runs() else { panic!("{:?}", store.saved_runs()) };
        assert_eq!(fs::read(&saved.path).unwrap(), killed.runs(&[2, 3, 4]));
        assert!(
            matches!(saved.partition, AtCut::Shortened { local_id, end_offset: 1, .. } if local_id == killed.local_id)
        );

        store.end_cut().unwrap();
        drop(store);
        assert_eq!(killed.open(true).health(), Health::Writable);
    }

    #[test]
    fn a_changed_note_of_a_repair_names_no_files() {
        let killed = Killed::new();
        killed.damage(1, header);
        let repair = || DiskStore::open(StoreOptions { cut_damage: true, ..options(killed.folder.path()) }).unwrap();
        drop(repair());

        let note = killed.folder.path().join("history/unfinished-cut.json");
        let changed = fs::read_to_string(&note).unwrap().replace("\"end_offset\":1", "\"end_offset\":3");
        fs::write(&note, changed).unwrap();
        assert!(repair().saved_runs().is_empty());
    }

    #[test]
    fn only_a_repair_with_consent_cuts_acknowledged_runs_that_cannot_be_saved() {
        for repairs in [false, true] {
            let killed = Killed::new();
            let path = killed.folder.path();
            killed.damage(1, header);
            fs::write(path.join(TRUNCATED), "not a folder").unwrap();

            for cut_damage in [false, true, false] {
                let error = DiskStore::open(StoreOptions { cut_damage, ..options(path) }).err().unwrap().to_string();
                assert!(error.contains("ottla store repair --lose-records"), "{error}");
            }

            if repairs {
                DiskStore::open(StoreOptions { cut_damage: true, cut_unsaved: true, ..options(path) }).unwrap();
            } else {
                fs::remove_file(path.join(TRUNCATED)).unwrap();
                killed.open(false);
                assert_eq!(killed.saved(), killed.runs(&[2, 3, 4]));
            }
        }
    }
}
