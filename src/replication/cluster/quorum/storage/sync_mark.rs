//! Shows that the store has lost synced writes.
//!
//! RocksDB opens without complaint if its write-ahead log is short or missing, and programs that clean up `*.log` files
//! can cause that. Topics, ACLs and retention settings would go back in silence. So a small file has the sequence number of
//! the last sync. It is written after that sync, and needs none itself.

use rocksdb::{DB, DBRecoveryMode, properties};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::store::backup::QUORUM_SYNC_MARK as MARK;
use crate::store::spare;
use crate::types::hard_links::open_in_place;

/// People give the mark this name to go on with what is left.
pub const ACCEPTED: &str = "ACCEPT_LOSS";

/// In place and within one sector, so that it works on a full disk and cannot be torn.
pub fn write(folder: &Path, sequence: u64) -> io::Result<()> {
    open_in_place(&folder.join(MARK))?.write_all_at(format!("{sequence:020}\n").as_bytes(), 0)
}

/// The sequence number that the store must have. Older versions leave no mark, and a power failure can leave an empty one.
pub fn read(folder: &Path) -> io::Result<Option<u64>> {
    let path = folder.join(MARK);
    let text = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => String::from_utf8_lossy(&read?).into_owned(),
    };
    Ok(text.split_whitespace().next().and_then(|sequence| sequence.parse().ok()))
}

/// What a store has, in sequence numbers.
pub struct Recoverable {
    pub last: u64,
    /// The last write before the first that is missing.
    pub gap_after: Option<u64>,
}

/// Leaves out the damaged writes of the logs.
pub fn open_read_only(folder: &Path) -> Result<DB, rocksdb::Error> {
    let mut options = super::options();
    options.create_if_missing(false);
    options.set_wal_recovery_mode(DBRecoveryMode::SkipAnyCorruptedRecord);
    DB::open_for_read_only(&options, folder, false)
}

/// This changes no file, so people can still put a missing one back.
pub fn recoverable(folder: &Path) -> Result<Recoverable, rocksdb::Error> {
    let db = open_read_only(folder)?;
    let ends = super::gaps::ends(&db)?;
    Ok(Recoverable { last: db.latest_sequence_number(), gap_after: ends.first().copied().filter(|_| ends.len() > 1) })
}

/// If the log was deleted or emptied under a running store, only the memory has its writes. A flush saves them, and
/// begins a new log.
pub fn flush_if_log_is_gone(db: &DB) -> Result<(), rocksdb::Error> {
    let is_gone = matches!(log_bytes(db.path()), Ok(0));
    if !is_gone || db.property_int_value(properties::NUM_ENTRIES_ACTIVE_MEM_TABLE)? == Some(0) {
        return Ok(());
    }

    // People delete logs when the disk is full.
    let directory = db.path().parent().unwrap_or(db.path());
    spare::lend(directory, super::WRITE_BUFFER_BYTES as u64 + super::WRITE_ROOM_BYTES, || db.flush())
}

/// The logs' bytes. After a failed write RocksDB cannot flush, so only this helps if people delete a log to make room.
#[derive(Default)]
pub struct LogCopies(Vec<(PathBuf, Vec<u8>)>);

impl LogCopies {
    pub fn read(folder: &Path) -> io::Result<Self> {
        let copies = logs(folder)?.into_iter().map(|path| fs::read(&path).map(|bytes| (path, bytes)));
        copies.collect::<io::Result<_>>().map(Self)
    }

    /// Writes those that are missing or shorter now.
    pub fn put_back(&self) -> io::Result<()> {
        for (path, bytes) in self.0.iter().filter(|(path, bytes)| length_bytes(path) < bytes.len() as u64) {
            fs::write(path, bytes)?;
            path.ancestors().take(2).try_for_each(|path| File::open(path)?.sync_all())?;
            tracing::warn!(file = %path.display(), "this file had the newest metadata, so it was written again. Do not delete it");
        }
        Ok(())
    }
}

/// The oldest first.
pub fn logs(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    paths.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    Ok(paths)
}

fn length_bytes(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |file| file.len())
}

fn log_bytes(folder: &Path) -> io::Result<u64> {
    Ok(logs(folder)?.iter().map(|path| length_bytes(path)).sum())
}

#[cfg(test)]
mod tests {
    use super::super::{DiskQuorumStore, QuorumSlot, QuorumStorage, QuorumStoreError, QuorumWrite};
    use super::*;
    use crate::store::Durability;

    fn append(store: &DiskQuorumStore, index: u64) {
        store.write(vec![QuorumWrite::Append { index, entry: vec![7; 1000] }], Durability::Synced).unwrap();
    }

    fn log(folder: &Path) -> PathBuf {
        let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        files.filter(|path| path.extension().is_some_and(|kind| kind == "log")).max().unwrap()
    }

    fn entries(folder: &Path) -> Result<usize, QuorumStoreError> {
        Ok(DiskQuorumStore::open(folder)?.entries(0, 9, usize::MAX)?.len())
    }

    #[test]
    fn a_short_or_missing_log_is_refused_until_it_is_put_back() {
        let folder = tempfile::tempdir().unwrap();
        let store = DiskQuorumStore::open(folder.path()).unwrap();
        (0..3).for_each(|index| append(&store, index));
        drop(store);

        let log = log(folder.path());
        let whole = fs::read(&log).unwrap();
        for length in [Some(whole.len() - 1), Some(0), None] {
            length.map_or_else(|| fs::remove_file(&log), |length| fs::write(&log, &whole[..length])).unwrap();
            assert!(matches!(entries(folder.path()), Err(QuorumStoreError::LostWrites { .. })), "{length:?}");
        }

        fs::write(&log, whole).unwrap();
        assert_eq!(entries(folder.path()), Ok(3));
    }

    #[test]
    fn a_short_log_is_refused_in_the_copy_of_a_killed_store_too() {
        let [folder, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let store = DiskQuorumStore::open(folder.path()).unwrap();
        (0..3).for_each(|index| append(&store, index));
        for file in fs::read_dir(folder.path()).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
        }

        File::options().write(true).open(log(copy.path())).unwrap().set_len(1500).unwrap();
        assert!(matches!(entries(copy.path()), Err(QuorumStoreError::LostWrites { .. })));
    }

    #[test]
    fn an_accepted_loss_counts_as_a_restore() {
        let folder = tempfile::tempdir().unwrap();
        append(&DiskQuorumStore::open(folder.path()).unwrap(), 0);
        fs::remove_file(log(folder.path())).unwrap();
        fs::rename(folder.path().join(MARK), folder.path().join(ACCEPTED)).unwrap();

        assert!(DiskQuorumStore::open(folder.path()).unwrap().slot(QuorumSlot::Restored).unwrap().is_some());
        assert!(!folder.path().join(ACCEPTED).exists());
    }

    #[test]
    fn a_store_that_waits_for_room_outlasts_the_deletion_of_its_log() {
        let harms: [fn(&Path) -> io::Result<()>; 2] = [|log| fs::remove_file(log), |log| fs::write(log, "")];
        for harm in harms {
            let folder = tempfile::tempdir().unwrap();
            let store = DiskQuorumStore::open(folder.path()).unwrap();
            (0..2).for_each(|index| append(&store, index));

            store.open_again(|| harm(&log(folder.path())).unwrap()).unwrap();
            append(&store, 2);
            drop(store);
            assert_eq!(entries(folder.path()), Ok(3));
        }
    }

    #[test]
    fn a_running_store_outlasts_the_deletion_of_its_log() {
        let harms: [fn(&Path) -> io::Result<()>; 2] = [|log| fs::remove_file(log), |log| fs::write(log, "")];
        for harm in harms {
            for (before, all) in [(0, 2), (2, 2), (2, 4)] {
                let folder = tempfile::tempdir().unwrap();
                let store = DiskQuorumStore::open(folder.path()).unwrap();
                (0..before).for_each(|index| append(&store, index));
                harm(&log(folder.path())).unwrap();
                (before..all).for_each(|index| append(&store, index));
                drop(store);

                assert_eq!(entries(folder.path()).unwrap() as u64, all);
            }
        }
    }
}
