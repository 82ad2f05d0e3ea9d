//! The end of the log, in a file of its own.
//!
//! Record files that have lost their end look like ones whose last write was interrupted. But after `kill -9` a cluster
//! counts on all that the broker has acknowledged, so a start must tell the two apart. The mark needs no fsync, because
//! nobody counts on the newest records after a power failure.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::config::meta_properties::LOST_END;
use crate::options::StoreOptions;

const FILE: &str = "end-mark";

pub(crate) struct EndMark {
    path: PathBuf,
    /// `None` while the disk has no room for it.
    file: Option<File>,
}

impl EndMark {
    /// The number of the next group, as the last process has noted it.
    pub(crate) fn read(log_dir: &Path) -> Option<u64> {
        decode(&fs::read(log_dir.join(FILE)).ok()?)
    }

    /// `sequence` is the number of the next group, as recovery has found it. Leaves [`LOST_END`] if groups may be missing.
    pub(crate) fn open(options: &StoreOptions, sequence: u64, has_stopped: bool) -> io::Result<Self> {
        let log_dir = &options.path;
        let path = log_dir.join(FILE);
        let is_lost = match fs::read(&path) {
            // A new directory, a backup and an older version have no mark. But nobody counts on their newest writes.
            Err(error) if error.kind() == io::ErrorKind::NotFound => options.has_kept_writes && !has_stopped,
            bytes => bytes.ok().and_then(|bytes| decode(&bytes)).map_or(!has_stopped, |marked| marked > sequence),
        };
        if is_lost {
            tracing::warn!(
                path = %log_dir.display(),
                "the record files may lack their newest writes. After a power failure or in a copy that is usual; otherwise check the disk. Partitions with other replicas copy the records from there"
            );
            // A rename works on a full disk, too.
            let lost_end = log_dir.join(LOST_END);
            fs::rename(&path, &lost_end).or_else(|_| create(&lost_end).map(drop))?;
        }

        // A store must open on a full disk.
        let file = match create(&path) {
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => None,
            file => Some(file?),
        };
        let mut mark = Self { path, file };
        mark.set(sequence);
        Ok(mark)
    }

    /// Call this before anybody hears of the groups below `sequence`.
    pub(crate) fn set(&mut self, sequence: u64) {
        if self.file.is_none() {
            self.file = create(&self.path).ok();
        }

        let Some(file) = &self.file else { return };
        if file.write_all_at([sequence, !sequence].map(u64::to_le_bytes).as_flattened(), 0).is_err() {
            // An old mark would hide a loss. An empty one proves nothing.
            let _ = file.set_len(0);
        }
    }
}

fn create(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(false).open(path)
}

fn decode(bytes: &[u8]) -> Option<u64> {
    let (sequence, rest) = bytes.split_first_chunk()?;
    let sequence = u64::from_le_bytes(*sequence);
    (u64::from_le_bytes(*rest.first_chunk()?) == !sequence).then_some(sequence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_stays_noted_when_a_tool_opens_the_store_first() {
        let folder = tempfile::tempdir().unwrap();
        let is_lost = |sequence| {
            EndMark::open(&StoreOptions::new(folder.path()), sequence, false).unwrap();
            folder.path().join(LOST_END).exists()
        };
        assert_eq!([5, 5, 6, 4, 4].map(is_lost), [false, false, false, true, true]);
    }

    #[test]
    fn a_missing_mark_counts_as_a_loss_only_if_the_last_process_had_one() {
        for has_kept_writes in [true, false] {
            let folder = tempfile::tempdir().unwrap();
            EndMark::open(&StoreOptions { has_kept_writes, ..StoreOptions::new(folder.path()) }, 5, false).unwrap();
            assert_eq!(folder.path().join(LOST_END).exists(), has_kept_writes);
        }
    }

    #[test]
    fn a_damaged_mark_counts_as_a_loss_only_after_a_crash() {
        let folder = tempfile::tempdir().unwrap();
        for has_stopped in [true, false] {
            fs::write(folder.path().join(FILE), [0; 16]).unwrap();
            EndMark::open(&StoreOptions::new(folder.path()), 5, has_stopped).unwrap();
            assert_eq!(folder.path().join(LOST_END).exists(), !has_stopped);
        }
    }
}
