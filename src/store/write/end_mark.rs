//! The end of the log, in a file of its own.
//!
//! Record files that have lost their end look like ones whose last write was interrupted. But after `kill -9` a cluster
//! counts on all that the broker has acknowledged, so a start must tell the two apart. The mark needs no fsync, because
//! nobody counts on the newest records after a power failure.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::spool::salvage::spooled_runs;
use super::writer::LogEnd;
use crate::config::directory_history;
use crate::config::meta_properties::{LAST_RUN, LOST_END};
use crate::folder::OpenError;
use crate::format::loose_file::{self, LooseFile};
use crate::format::record_file::{FILE_HEADER_BYTES, FileKind, Seed, file_id_of, file_name};
use crate::io::sync_folder;
use crate::options::StoreOptions;
use crate::types::hard_links::open_in_place;

const FILE: &str = "end-mark";
/// In the folder of the directory's history. People who put back older records may take the mark beside them along.
const COPY: &str = "end-mark.copy";

pub(crate) struct EndMark {
    path: PathBuf,
    /// `None` while the disk has no room for it.
    file: Option<File>,
    /// An old or missing copy only proves less.
    copy: Option<File>,
}

impl EndMark {
    /// The number of the next group, as the last process has noted it.
    pub(crate) fn read(log_dir: &Path) -> Option<u64> {
        Self::read_with_seed(log_dir).map(|(sequence, _)| sequence)
    }

    /// As [`Self::read`], for a start after a crash. A guess would let it cut acknowledged groups. 0 without a mark.
    pub(crate) fn read_after_crash(log_dir: &Path) -> Result<u64, OpenError> {
        let path = log_dir.join(FILE);
        let copy = || decode(&fs::read(log_dir.join(directory_history::FOLDER).join(COPY)).ok()?);
        let mark = match fs::read(&path) {
            Ok(bytes) => decode(&bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => Some(copy().ok_or(OpenError::EndMark { path, error })?),
        };
        Ok(mark.map_or(0, |(sequence, _)| sequence))
    }

    /// Also returns the seed of the last group's file.
    pub(crate) fn read_with_seed(log_dir: &Path) -> Option<(u64, Seed)> {
        decode(&fs::read(log_dir.join(FILE)).ok()?)
    }

    /// `end` and the files' salts are what recovery has found. Leaves [`LOST_END`] if groups may be missing.
    pub(crate) fn open(
        options: &StoreOptions,
        end: &LogEnd,
        salt_of: impl Fn(u64) -> Option<u64>,
        has_stopped: bool,
    ) -> io::Result<Self> {
        let log_dir = &options.path;
        let path = log_dir.join(FILE);
        // An earlier file with the same name may be longer, and still lack the marked groups.
        let is_replaced = |seed: Seed| salt_of(seed.file_id).is_some_and(|salt| !seed.is_like(Seed { salt, ..seed }));
        let lacks = |(sequence, seed): (u64, Seed)| sequence > end.sequence || is_replaced(seed);
        let is_lost = match fs::read(&path) {
            // A new directory, a backup and an older version have no mark. But nobody counts on their newest writes.
            Err(error) if error.kind() == io::ErrorKind::NotFound => options.has_kept_writes && !has_stopped,
            Err(_) => {
                // Its bad sector must not become the note of the loss, which the start reads.
                let _ = fs::remove_file(&path);
                !has_stopped
            }
            Ok(bytes) => decode(&bytes).map_or(!has_stopped, lacks),
        };
        let history = log_dir.join(directory_history::FOLDER);
        let copy_path = history.join(COPY);
        let is_copy_ahead = match fs::read(&copy_path) {
            Ok(bytes) => decode(&bytes).is_some_and(|(sequence, _)| sequence > end.sequence),
            Err(error) => error.kind() != io::ErrorKind::NotFound && !has_stopped,
        };
        let was_put_back = is_copy_ahead || (options.has_kept_writes && has_restored_mtime(&path));
        if is_lost || was_put_back {
            Self::note_loss(log_dir)?;
        }

        // A store must open on a full disk.
        let file = match open_in_place(&path) {
            Err(error) if crate::io::errors::is_full(&error) => None,
            file => Some(file?),
        };
        // Others rely on this folder once it exists.
        let _ = fs::create_dir(history).and_then(|()| sync_folder(log_dir));
        let mut mark = Self { path, file, copy: open_in_place(&copy_path).ok() };
        mark.set(end.sequence, Seed { file_id: end.file_id, salt: salt_of(end.file_id).unwrap_or(0) });
        Ok(mark)
    }

    pub(crate) fn note_loss(log_dir: &Path) -> io::Result<()> {
        tracing::warn!(
            path = %log_dir.display(),
            "the record files may lack their newest writes. After a power failure or in a copy that is usual; otherwise check the disk. Partitions with other replicas copy the records from there"
        );

        // A rename works on a full disk, too. Without its note of the last run, a directory only counts as less certain.
        let lost_end = log_dir.join(LOST_END);
        fs::rename(log_dir.join(FILE), &lost_end)
            .or_else(|_| File::create(&lost_end).map(drop))
            .or_else(|_| fs::rename(log_dir.join(LAST_RUN), &lost_end))
    }

    /// Call this before anybody hears of the groups below `sequence`. `seed` is that of the last one's file.
    pub(crate) fn set(&mut self, sequence: u64, seed: Seed) {
        if self.file.is_none() {
            self.file = open_in_place(&self.path).ok();
        }

        for file in self.file.iter().chain(&self.copy) {
            if file.write_all_at(encode(sequence, seed).as_flattened(), 0).is_err() {
                // An old mark would hide a loss. An empty one proves nothing.
                let _ = file.set_len(0);
            }
        }
    }
}

/// Whether the mark beside this folder counts groups that neither its record files nor its spool have. Nothing else
/// shows a last group that has lost its beginning: the rest looks like old bytes. It changes no file.
///
/// # Errors
/// When a file cannot be read.
pub fn lacks_marked_end(records: &Path) -> io::Result<bool> {
    let records = records.canonicalize()?;
    // Beside a folder that was renamed, the mark belongs to its successor.
    let log_dir = records.parent().filter(|_| records.ends_with("records"));
    let mark = log_dir.and_then(EndMark::read_with_seed).filter(|(_, seed)| seed.file_id != 0);
    let Some((sequence, seed)) = mark else { return Ok(false) };

    let path = records.join(file_name(seed.file_id));
    if !path.try_exists()? {
        // An older version leaves the mark as it is, while it writes on and retention deletes the file.
        return Ok(!has_groups_after(&records, seed.file_id)?);
    }
    // A recovery has cut off the file's first group, so the marked one is in an earlier file.
    if fs::metadata(&path)?.len() == FILE_HEADER_BYTES as u64 {
        return Ok(false);
    }
    let stored = LooseFile::open(&path).and_then(|file| file.contents()).map_err(io::Error::other)?;
    Ok(stored.next_sequence < sequence && spooled_runs(&records)?.next_sequence < sequence)
}

/// Whether the log goes on in a later file. A file that cannot be read proves nothing.
fn has_groups_after(records: &Path, file_id: u64) -> io::Result<bool> {
    let is_later = |path: &PathBuf| {
        let id = path.file_name().and_then(|name| file_id_of(name.to_str()?));
        id.is_some_and(|id| id > file_id && FileKind::of(id) == FileKind::Log)
    };
    let has_groups = |path: PathBuf| {
        LooseFile::open(&path).and_then(|file| file.contents()).is_ok_and(|contents| contents.next_sequence > 0)
    };
    Ok(loose_file::list(records)?.into_iter().filter(is_later).any(has_groups))
}

/// A write sets both times. `cp -a`, `rsync -a`, `tar` and `mv` leave an older mtime.
fn has_restored_mtime(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| (file.mtime(), file.mtime_nsec()) != (file.ctime(), file.ctime_nsec()))
}

fn encode(sequence: u64, Seed { file_id, salt }: Seed) -> [[u8; 8]; 4] {
    [sequence, file_id, salt, !(sequence ^ file_id ^ salt)].map(u64::to_le_bytes)
}

fn decode(bytes: &[u8]) -> Option<(u64, Seed)> {
    let number = |index: usize| bytes.get(8 * index..)?.first_chunk().copied().map(u64::from_le_bytes);
    let (sequence, seed) = (number(0)?, Seed { file_id: number(1)?, salt: number(2)? });
    bytes.starts_with(encode(sequence, seed).as_flattened()).then_some((sequence, seed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_lost(options: &StoreOptions, sequence: u64, salt: u64, has_stopped: bool) -> bool {
        let end = LogEnd { sequence, group_crc: 0, file_id: 1, position: 0 };
        EndMark::open(options, &end, |_| Some(salt), has_stopped).unwrap();
        options.path.join(LOST_END).exists()
    }

    #[test]
    fn a_loss_stays_noted_when_a_tool_opens_the_store_first() {
        let folder = tempfile::tempdir().unwrap();
        let is_lost = |sequence| is_lost(&StoreOptions::new(folder.path()), sequence, 7, false);
        assert_eq!([5, 5, 6, 4, 4].map(is_lost), [false, false, false, true, true]);
    }

    #[test]
    fn an_older_mark_that_came_back_with_its_records_counts_as_a_loss() {
        let folder = tempfile::tempdir().unwrap();
        let options = StoreOptions::new(folder.path());
        let end = LogEnd { sequence: 5, group_crc: 0, file_id: 1, position: 0 };
        let mut running = EndMark::open(&options, &end, |_| Some(7), true).unwrap();
        let older = fs::read(folder.path().join(FILE)).unwrap();
        running.set(9, Seed { file_id: 1, salt: 7 });

        fs::write(folder.path().join(FILE), older).unwrap();
        assert!(is_lost(&options, 5, 7, false));
    }

    #[test]
    fn a_mark_with_a_restored_mtime_proves_nothing_after_a_kill() {
        let folder = tempfile::tempdir().unwrap();
        let options = StoreOptions { has_kept_writes: true, ..StoreOptions::new(folder.path()) };
        assert!(!is_lost(&options, 5, 7, true) && !is_lost(&options, 5, 7, false));

        open_in_place(&folder.path().join(FILE)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        assert!(is_lost(&options, 5, 7, false));
    }

    #[test]
    fn a_mark_in_a_deleted_file_shows_a_loss_only_without_later_groups() {
        let folder = tempfile::tempdir().unwrap();
        let records = folder.path().join("records");
        let options = StoreOptions { spool_bytes: 0, ballast_bytes: Some(0), ..StoreOptions::new(folder.path()) };
        // After a crash, the log goes on in a new file.
        let marks = [0, 1].map(|partition| {
            let store = crate::disk::DiskStore::open(options.clone()).unwrap();
            crate::conformance::create(&store, partition);
            fs::read(folder.path().join(FILE)).unwrap()
        });

        fs::write(folder.path().join(FILE), &marks[0]).unwrap();
        let lacks_end = marks.map(|mark| {
            fs::remove_file(records.join(file_name(decode(&mark).unwrap().1.file_id))).unwrap();
            lacks_marked_end(&records).unwrap()
        });
        assert_eq!(lacks_end, [false, true]);
    }

    #[test]
    fn a_longer_log_in_another_file_counts_as_a_loss() {
        let folder = tempfile::tempdir().unwrap();
        let options = StoreOptions::new(folder.path());
        assert!(!is_lost(&options, 5, 7, false));
        assert!(is_lost(&options, 9, 8, false));
    }

    #[test]
    fn a_missing_mark_counts_as_a_loss_only_if_the_last_process_had_one() {
        for has_kept_writes in [true, false] {
            let folder = tempfile::tempdir().unwrap();
            let options = StoreOptions { has_kept_writes, ..StoreOptions::new(folder.path()) };
            assert_eq!(is_lost(&options, 5, 7, false), has_kept_writes);
        }
    }

    #[test]
    fn a_damaged_mark_counts_as_a_loss_only_after_a_crash() {
        let folder = tempfile::tempdir().unwrap();
        for has_stopped in [true, false] {
            fs::write(folder.path().join(FILE), [0; 32]).unwrap();
            assert_eq!(is_lost(&StoreOptions::new(folder.path()), 5, 7, has_stopped), !has_stopped);
        }
    }
}
