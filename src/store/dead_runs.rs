//! A run that was moved or compacted leaves its old bytes behind, until their file is freed. If the run is damaged,
//! these **dead runs** may be the last copy. So a repair looks for them.
//!
//! They return to the log only if that gives the damaged run its checksum back. Others may have deleted keys and aborted
//! transactions whose tombstones and markers are gone. Those go to `truncated/`.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::check::Broken;
use crate::disk::DiskStore;
use crate::format::loose_file::{self, LooseFile, LooseRun};
use crate::format::record_file::Seed;
use crate::format::segment::{Overlay, live_bytes};
use crate::types::crc::crc32c_append;
use crate::types::id::uuid_text;
use crate::types::path_ext::PathExt;
use crate::{LocalId, LogStore, NewRun, Replacement, StoreError, StoreStatus, TRUNCATED};

/// The intact dead runs that share offsets with damaged ones. It keeps their files open, because the store may free them.
#[derive(Default)]
pub struct DeadRuns {
    /// By the partition and the last offset of the damaged run. Each list is in the order of offsets, the newest first.
    found: BTreeMap<(LocalId, i64), Vec<DeadRun>>,
}

struct DeadRun {
    file: Rc<LooseFile>,
    run: LooseRun,
}

impl DeadRuns {
    /// Reads all record files, unless nothing is damaged. Blocks.
    pub fn find(store: &DiskStore, broken: &[Broken]) -> Result<Self, StoreError> {
        let mut this = Self::default();
        if broken.is_empty() {
            return Ok(this);
        }

        let wanted: BTreeMap<_, _> = broken.iter().map(|one| (key_of(one), one.base_offset)).collect();
        let folder = store.path().join("records");
        for path in loose_file::list(&folder).map_err(|error| failed(&folder, &error))?.iter().rev() {
            let file = match LooseFile::open(path) {
                Err(StoreError::Damaged { .. }) => continue,
                Err(_) if !path.may_be_there() => continue,
                opened => Rc::new(opened?),
            };
            for run in file.contents()?.runs.into_iter().rev() {
                let later = wanted.range((run.local_id, run.base_offset)..=(run.local_id, i64::MAX));
                let overlapping = later.take_while(|(_, base_offset)| **base_offset <= run.last_offset);
                for (key, _) in overlapping.filter(|_| file.read(&run).is_some()) {
                    this.found.entry(*key).or_default().push(DeadRun { file: Rc::clone(&file), run });
                }
            }
        }

        this.found.values_mut().for_each(|runs| runs.sort_by_key(|dead| dead.run.base_offset));
        Ok(this)
    }

    fn of(&self, broken: &Broken) -> &[DeadRun] {
        self.found.get(&key_of(broken)).map_or(&[], Vec::as_slice)
    }

    /// Puts the exact copies into the log. Returns the runs that are still damaged.
    pub async fn put_back(&self, store: &DiskStore, broken: &[Broken]) -> Result<Vec<Broken>, StoreError> {
        let mut left = Vec::new();
        let mut has_replaced = false;
        let mut failure = None;
        for one in broken {
            let replaced = match self.exact_copy(store, one).await {
                Some(replacement) => store.replace(replacement).await,
                None => Ok(false),
            };
            match replaced {
                Ok(true) => has_replaced = true,
                Ok(false) => left.push(one.clone()),
                Err(error) => failure = Some(error),
            }
        }

        // The repair may still fail, and the next one may ignore dead runs.
        if has_replaced {
            store.sync_replacements().await?;
        }
        failure.map_or(Ok(left), Err)
    }

    async fn exact_copy(&self, store: &DiskStore, broken: &Broken) -> Option<Replacement> {
        let Broken { local_id, base_offset, last_offset, ref run, .. } = *broken;
        let seed = Seed { file_id: run.file_id, salt: store.reader().salt(run.file_id)? };
        let is_exact =
            |bytes: &Vec<u8>| bytes.len() == run.length_bytes as usize && seed.checksum(run.position, bytes) == run.crc;

        let mut batches = match self.joined(broken).filter(is_exact) {
            Some(batches) => batches,
            None => self.overlaid(store, broken).await.filter(is_exact)?,
        };
        // Nothing shows later that the copy was truncated, so the mover would join it with the records that came after.
        batches.truncate(live_bytes(&batches, last_offset));

        let copy = NewRun { base_offset, last_offset, max_timestamp_ms: run.max_timestamp_ms, batches: batches.into() };
        Some(Replacement { local_id, replaced: vec![run.info(base_offset)], runs: vec![copy], state: Vec::new() })
    }

    /// The mover joins short runs.
    fn joined(&self, broken: &Broken) -> Option<Vec<u8>> {
        let mut batches = Vec::new();
        let mut next_offset = broken.base_offset;
        for dead in self.of(broken) {
            if dead.run.base_offset >= next_offset && batches.len() < broken.run.length_bytes as usize {
                batches.extend_from_slice(&dead.file.read(&dead.run)?);
                next_offset = dead.run.last_offset + 1;
            }
        }
        Some(batches)
    }

    /// Compaction leaves many batches as they were.
    async fn overlaid(&self, store: &DiskStore, broken: &Broken) -> Option<Vec<u8>> {
        let dead_runs = self.found.get(&key_of(broken))?;
        let mut overlay = Overlay::new(store.read_remains(broken.local_id, broken.base_offset).await.ok()?.into());
        for dead in dead_runs {
            overlay.add(&dead.file.read(&dead.run)?);
        }
        Some(overlay.bytes)
    }

    /// Writes one file for each partition, in the format of Kafka's segments. Only people delete them.
    pub fn save(&self, log_dir: &Path, broken: &[Broken]) -> Result<Vec<PathBuf>, StoreError> {
        let mut saved = Vec::new();
        for of_partition in broken.chunk_by(|one, next| one.local_id == next.local_id) {
            let mut runs: Vec<&DeadRun> = of_partition.iter().flat_map(|one| self.of(one)).collect();
            runs.dedup_by_key(|dead| (Rc::as_ptr(&dead.file), dead.run.position));
            let Some(first) = of_partition.first().filter(|_| !runs.is_empty()) else { continue };

            let crc = runs.iter().fold(0, |crc, dead| crc32c_append(crc, &dead.run.crc.to_le_bytes()));
            saved.push(save(log_dir, first, crc, runs.iter().map(|dead| dead.file.read(&dead.run)))?);
        }
        Ok(saved)
    }
}

fn key_of(broken: &Broken) -> (LocalId, i64) {
    (broken.local_id, broken.last_offset)
}

/// Saves batches of a damaged run as [`DeadRuns::save`] does.
pub fn save_batches(log_dir: &Path, broken: &Broken, batches: Bytes) -> Result<PathBuf, StoreError> {
    save(log_dir, broken, crc32c_append(0, &batches), std::iter::once(Some(batches)))
}

/// With `crc` in its name, a repetition overwrites only a file with the same content. `None` is an unreadable piece.
fn save(
    log_dir: &Path,
    first: &Broken,
    crc: u32,
    pieces: impl Iterator<Item = Option<Bytes>>,
) -> Result<PathBuf, StoreError> {
    let folder = format!("{}-{}", uuid_text(first.id.topic_id), first.id.partition);
    let name = format!("{:020}.{crc:08x}.committed.log", first.base_offset);
    let path = log_dir.join(TRUNCATED).join(folder).join(name);

    // The file of an earlier repair may soon be the last copy, so it stays until the new one is complete.
    let unfinished = path.with_extension("new");
    if let Err(error) = write(&unfinished, &path, pieces) {
        // This only frees the space.
        let _ = fs::remove_file(&unfinished);
        return Err(failed(&path, &error));
    }
    Ok(path)
}

fn write(unfinished: &Path, path: &Path, pieces: impl Iterator<Item = Option<Bytes>>) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    let mut file = File::create(unfinished)?;
    for piece in pieces {
        file.write_all(&piece.ok_or(io::ErrorKind::InvalidData)?)?;
    }
    file.sync_all()?;

    fs::rename(unfinished, path)?;
    // The three folders that may have a new entry.
    path.ancestors().skip(1).take(3).try_for_each(|path| File::open(path)?.sync_all())
}

fn failed(path: &Path, error: &io::Error) -> StoreError {
    StoreError::Io { file: path.display().to_string(), what: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::{append_of, block_on, content, create, read};
    use crate::disk::StoreOptions;
    use crate::io::BLOCK_BYTES;
    use crate::{StoreAdmin, Write};
    use std::os::unix::fs::FileExt;

    const RUN_BYTES: usize = 500;

    /// The first three of four runs were joined to one with these offsets, and its file is lost.
    fn without_moved_file(path: &Path, offsets: &[i64]) -> (DiskStore, LocalId) {
        let open = || DiskStore::open(StoreOptions { record_file_bytes: 1 << 20, ..StoreOptions::new(path) }).unwrap();
        let store = open();
        let local_id = create(&store, 0);
        for offset in 0..4 {
            crate::conformance::write(&store, Write::Append(append_of(local_id, offset, 1, RUN_BYTES))).unwrap();
        }

        let replaced = block_on(store.list_runs(local_id, 0, 3)).unwrap();
        let batches = joined(local_id, offsets).into();
        let runs = vec![NewRun { base_offset: 0, last_offset: 2, max_timestamp_ms: 0, batches }];
        assert!(block_on(store.replace(Replacement { local_id, replaced, runs, state: Vec::new() })).unwrap());
        block_on(store.close()).unwrap();
        drop(store);

        fs::remove_file(loose_file::list(&path.join("records")).unwrap().last().unwrap()).unwrap();
        (open(), local_id)
    }

    fn joined(local_id: LocalId, offsets: &[i64]) -> Vec<u8> {
        offsets.iter().flat_map(|offset| content(local_id, *offset, RUN_BYTES)).collect()
    }

    #[test]
    fn the_originals_of_a_moved_run_take_its_place() {
        let folder = tempfile::tempdir().unwrap();
        let (store, local_id) = without_moved_file(folder.path(), &[0, 1, 2]);
        let broken = store.check(|_, _| {}).unwrap();
        assert_eq!(broken.len(), 1);

        assert!(block_on(DeadRuns::find(&store, &broken).unwrap().put_back(&store, &broken)).unwrap().is_empty());
        drop(store);
        let store = DiskStore::open(StoreOptions::new(folder.path())).unwrap();
        assert_eq!(read(&store, local_id, 0)[0].pieces.concat(), joined(local_id, &[0, 1, 2]));
    }

    #[test]
    fn originals_are_found_in_a_file_whose_beginning_is_lost() {
        // The first group only creates the partition.
        for lost_bytes in [12, BLOCK_BYTES, 2 * BLOCK_BYTES] {
            let folder = tempfile::tempdir().unwrap();
            let (store, _) = without_moved_file(folder.path(), &[0, 1, 2]);
            let file = File::options().write(true).open(folder.path().join("records/1.rec")).unwrap();
            file.write_all_at(&vec![0; lost_bytes], 0).unwrap();

            let broken = store.check(|_, _| {}).unwrap();
            assert!(block_on(DeadRuns::find(&store, &broken).unwrap().exact_copy(&store, &broken[0])).is_some());
        }
    }

    #[test]
    fn a_failed_repetition_keeps_what_was_saved() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = without_moved_file(folder.path(), &[0, 2]);
        let broken = store.check(|_, _| {}).unwrap();
        let save = |piece| save(folder.path(), &broken[0], 7, std::iter::once(piece));

        let saved = save(Some(Bytes::from_static(b"batches"))).unwrap();
        assert!(save(None).is_err());
        assert_eq!(fs::read(saved).unwrap(), b"batches");
    }

    #[test]
    fn originals_that_differ_are_only_saved() {
        for offsets in [&[0, 2][..], &[0, 7, 2]] {
            let folder = tempfile::tempdir().unwrap();
            let (store, local_id) = without_moved_file(folder.path(), offsets);
            let broken = store.check(|_, _| {}).unwrap();
            let dead = DeadRuns::find(&store, &broken).unwrap();
            assert_eq!(block_on(dead.put_back(&store, &broken)).unwrap().len(), 1);

            let saved = dead.save(folder.path(), &broken).unwrap();
            assert_eq!(fs::read(&saved[0]).unwrap(), joined(local_id, &[0, 1, 2]));
        }
    }
}
