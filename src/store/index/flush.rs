//! Flushes the index, and finds out how a flush in the background has ended.
//!
//! A flush that lacks space, descriptors or memory leaves its memtables as they are, and the next flush takes them along.
//! Any other error of RocksDB's background work is an error of the store.

use rocksdb::{ColumnFamily, FlushOptions, WriteBatch};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::fresh::Rows;
use super::{FAMILIES, Index, tells_of_shortage};
use crate::StoreError;
use crate::folder::note_damaged_index;
use crate::types::open_files::{check_descriptors, patiently};

/// A flush begins only when there seems to be room for it. If so many fail in a row, waiting does not help.
pub(super) const MOST_FAILED_FLUSHES: u64 = 100;
/// Limits the memory for changes while the disk is slow.
const MOST_QUEUED_FLUSHES: u64 = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlushState {
    /// All flushes so far are on the disk.
    Done,
    Running,
    /// The last flushes have met a shortage. RocksDB does not repeat them.
    Failed {
        attempts: u64,
    },
}

/// Values of RocksDB's count of failed flushes and compactions.
#[derive(Default)]
pub(super) struct BackgroundErrors {
    at_last_flush: AtomicU64,
    /// Up to here, all were shortages.
    judged: AtomicU64,
}

impl Index {
    /// Makes everything applied so far durable, in all column families at once. Without `wait`, RocksDB writes it in the background.
    pub(crate) fn flush(&self, wait: bool) -> Result<(), StoreError> {
        self.families_with(Rows::All)?;
        if self.unflushed_memtables()? >= MOST_QUEUED_FLUSHES {
            self.wait_for_flush()?;
        }
        let _ = patiently(|| check_descriptors(&self.path));

        // RocksDB itself would wait for ever for a flush that has failed.
        let mut options = FlushOptions::default();
        options.set_wait(false);
        let families: Vec<_> = self.all_families().collect();
        self.background_errors.at_last_flush.store(self.count_shortages()?, Ordering::Relaxed);
        self.remove_marker()?;
        self.db.flush_cfs_opt(&families, &options).map_err(|error| self.stop(error))?;

        if wait && self.wait_for_flush()? != FlushState::Done {
            return Err(self.cannot_flush());
        }
        if let Some(copy) = self.copy.get() {
            copy.mark();
        }
        Ok(())
    }

    /// Whether [`Self::flush`] would have to wait for descriptors.
    pub(crate) fn lacks_descriptors(&self) -> bool {
        check_descriptors(&self.path).is_err()
    }

    pub(crate) fn flush_state(&self) -> Result<FlushState, StoreError> {
        // In this order, or a flush that ends in between would look like a failed one.
        let has_new_error = self.count_shortages()? > self.background_errors.at_last_flush.load(Ordering::Relaxed);
        let is_running = self.property("rocksdb.num-running-flushes")? > 0;

        match self.unflushed_memtables()? {
            0 => Ok(FlushState::Done),
            _ if is_running || !has_new_error => Ok(FlushState::Running),
            MOST_FAILED_FLUSHES.. => Err(self.cannot_flush()),
            attempts => Ok(FlushState::Failed { attempts }),
        }
    }

    fn wait_for_flush(&self) -> Result<FlushState, StoreError> {
        loop {
            match self.flush_state()? {
                FlushState::Running => std::thread::sleep(POLL_INTERVAL),
                ended => return Ok(ended),
            }
        }
    }

    /// How often background work has met a shortage. Fails if it has met anything else.
    fn count_shortages(&self) -> Result<u64, StoreError> {
        let count = self.property("rocksdb.background-errors")?;
        let judged = self.background_errors.judged.load(Ordering::Relaxed);
        if count == judged && self.refusal.get().is_none() {
            return Ok(count);
        }

        // After a failed write to its manifest, RocksDB has stopped, and says so only to writers.
        self.write_to_database(WriteBatch::default())?;

        // Only its log has the causes. A shortage can keep the log from being written or read.
        let log = std::fs::read(self.path.join("LOG")).unwrap_or_default();
        if let Some(cause) = lasting_error(&String::from_utf8_lossy(&log)) {
            let is_damage = cause.starts_with("Corruption") && self.copy.get().is_some();
            if let Some(log_dir) = self.path.parent().filter(|_| is_damage) {
                note_damaged_index(log_dir, cause);
            }
            return Err(StoreError::Io { file: self.name.clone(), what: cause.to_owned() });
        }

        // A compaction fails once a second while the shortage lasts.
        if count.checked_ilog2() > judged.checked_ilog2() {
            tracing::warn!(path = %self.name, times = count, "the index could not be written for lack of disk space, file descriptors or memory; trying again, and no record is lost");
        }
        self.background_errors.judged.store(count, Ordering::Relaxed);
        Ok(count)
    }

    /// Each flush adds one to a column family with changes.
    fn unflushed_memtables(&self) -> Result<u64, StoreError> {
        self.all_families().try_fold(0, |most: u64, family| {
            let count = self.db.property_int_value_cf(family, "rocksdb.num-immutable-mem-table");
            Ok(most.max(count.map_err(|error| self.failed(error))?.unwrap_or(0)))
        })
    }

    pub(super) fn all_families(&self) -> impl Iterator<Item = &ColumnFamily> {
        FAMILIES.iter().filter_map(|name| self.db.cf_handle(name))
    }

    fn property(&self, name: &str) -> Result<u64, StoreError> {
        Ok(self.db.property_int_value(name).map_err(|error| self.failed(error))?.unwrap_or(0))
    }

    fn cannot_flush(&self) -> StoreError {
        let what = "it cannot be written: check the disk's free space and the limit of open files".to_owned();
        StoreError::Io { file: self.name.clone(), what }
    }
}

/// The first error in RocksDB's log that is no shortage. A full disk may have cut a line short, and then it does not count.
fn lasting_error(log: &str) -> Option<&str> {
    let mut causes =
        log.lines().filter_map(|line| Some(line.rsplit_once("Background IO error ")?.1.rsplit_once(", reason ")?.0));
    causes.find(|cause| !tells_of_shortage(cause))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LocalId;
    use crate::index::Batch;
    use std::fs;
    use std::path::Path;

    fn change(index: &Index, number: u64) {
        let mut batch = Batch::default();
        batch.delete_partition(LocalId(number));
        index.apply(batch).expect("the index takes changes");
    }

    /// Lets the names of the next tables lead to `target`, for one flush.
    fn flush_into(index: &Index, target: &Path) -> Result<(), StoreError> {
        let tables = || (1..100).map(|number| index.path.join(format!("{number:06}.sst")));
        tables().for_each(|table| std::os::unix::fs::symlink(target, table).expect("a link"));
        let flushed = index.flush(true);
        tables().for_each(|table| drop(fs::remove_file(table)));
        flushed
    }

    #[test]
    fn the_next_flush_stores_what_a_full_disk_has_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let index = Index::open(folder.path(), 0).expect("open");
        for attempts in 1..=2 {
            change(&index, attempts);
            assert!(flush_into(&index, Path::new("/dev/full")).is_err());
            assert_eq!(index.flush_state(), Ok(FlushState::Failed { attempts }));
        }

        change(&index, 3);
        index.flush(true).expect("there is space again");
        drop(index);
        assert_eq!(Index::open(folder.path(), 0).expect("open").deleted(), Ok([1, 2, 3].map(LocalId).to_vec()));
    }

    #[test]
    fn another_error_of_a_flush_lasts() {
        let folder = tempfile::tempdir().expect("a folder");
        let index = Index::open(folder.path(), 0).expect("open");
        change(&index, 1);

        let error = flush_into(&index, folder.path()).expect_err("a folder is no table");
        assert!(error.to_string().contains("Is a directory"), "{error}");
        assert_eq!(index.flush(true), Err(error));
    }

    /// Without `paranoid_checks` too, a row that the disk has changed must not look like one that was never written.
    #[test]
    fn a_changed_byte_in_a_table_is_an_error() {
        let folder = tempfile::tempdir().expect("a folder");
        let index = Index::open(folder.path(), 0).expect("open");
        change(&index, 1);
        index.flush(true).expect("flush");
        let tables = index.db.live_files().expect("tables");
        drop(index);

        for table in tables {
            let path = folder.path().join(table.name.trim_start_matches('/'));
            let mut bytes = fs::read(&path).expect("read");
            bytes[5] ^= 1;
            fs::write(&path, bytes).expect("write");
        }
        assert!(!Index::open(folder.path(), 0).is_ok_and(|index| index.deleted().is_ok()));
    }

    #[test]
    fn an_index_with_a_broken_table_does_not_open() {
        let folder = tempfile::tempdir().expect("a folder");
        let index = Index::open(folder.path(), 0).expect("open");
        change(&index, 1);
        index.flush(true).expect("flush");
        let table = folder.path().join(index.db.live_files().expect("tables")[0].name.trim_start_matches('/'));
        drop(index);

        fs::write(&table, "short").expect("write");
        assert!(Index::open(folder.path(), 0).is_err());
        fs::remove_file(&table).expect("remove");
        assert!(Index::open(folder.path(), 0).is_err());
    }
}
