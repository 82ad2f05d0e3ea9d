//! Guards against flushes that RocksDB makes by itself.
//!
//! After a write to its manifest has failed on a full disk, RocksDB waits for room and then flushes all memtables. No
//! option turns that off. A run's row can then point into a file whose own row comes only with the next checkpoint.
//! The next start would delete that file.
//!
//! There are two guards:
//! - The first failed write stops RocksDB's background work.
//! - RocksDB may have flushed before any write fails. So the memtables have a marker key between two checkpoints. A
//!   start that finds this key on the disk rebuilds the index from its copy. Without a copy, recovery brings the
//!   other rows up to date (`recovery/catch_up.rs`).
//!
//! For that, the marker's value is a position in the log, and these rules hold after each write to RocksDB:
//! - It has the runs and state rows of all groups before the position, and nothing unlogged that came later.
//! - Of later groups it has only appended runs.
//! - Each partition has a row with its start offset. Its end offset is that of the row, or of a run appended since.

use rocksdb::WriteBatch;
use std::sync::atomic::Ordering;

use super::Index;
use super::keys::MetaKey;
use super::values::Position;
use crate::StoreError;

impl Index {
    /// Whether RocksDB has stored changes from after the last checkpoint. Ask before the first change.
    pub(crate) fn is_past_checkpoint(&self) -> Result<bool, StoreError> {
        let found = self.db.get_pinned(MetaKey::PastCheckpoint.encode()).map_err(|error| self.failed(error))?;
        Ok(found.is_some())
    }

    /// The marker's position. If it is not after that of the last checkpoint, the latter counts.
    pub(crate) fn marked_position(&self) -> Result<Option<Position>, StoreError> {
        let found = self.db.get_pinned(MetaKey::PastCheckpoint.encode()).map_err(|error| self.failed(error))?;
        found.map(|bytes| Position::decode(&bytes)).transpose().map_err(|error| self.malformed(error))
    }

    /// Without `complete_to`, a marker that was written before stays as it is. The copy does not get this key.
    pub(super) fn write_with_marker(
        &self,
        mut batch: WriteBatch,
        complete_to: Option<Position>,
    ) -> Result<(), StoreError> {
        if complete_to.is_some() || !self.has_unflushed_changes.load(Ordering::Relaxed) {
            batch.put(MetaKey::PastCheckpoint.encode(), complete_to.unwrap_or_default().encode());
        }

        self.write_to_database(batch)?;
        self.has_unflushed_changes.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Call it before each flush.
    pub(super) fn remove_marker(&self) -> Result<(), StoreError> {
        if !self.has_unflushed_changes.load(Ordering::Relaxed) {
            return Ok(());
        }

        let mut batch = WriteBatch::default();
        batch.delete(MetaKey::PastCheckpoint.encode());
        self.write_to_database(batch)?;
        self.has_unflushed_changes.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// After one error, all later calls fail.
    pub(super) fn write_to_database(&self, batch: WriteBatch) -> Result<(), StoreError> {
        if let Some(error) = self.refusal.get() {
            return Err(error.clone());
        }

        self.db.write_opt(batch, &self.write_options).map_err(|error| self.stop(error))
    }

    pub(super) fn stop(&self, error: rocksdb::Error) -> StoreError {
        self.end_flushes();
        self.refusal.get_or_init(|| self.failed(error)).clone()
    }

    /// For a store that makes no more checkpoints. Reads go on.
    pub(crate) fn end_flushes(&self) {
        self.db.cancel_all_background_work(false);
    }

    /// As RocksDB does when a full disk has room again.
    #[cfg(test)]
    pub(crate) fn flush_between_checkpoints(&self) {
        let families: Vec<_> = self.all_families().collect();
        self.db.flush_cfs_opt(&families, &rocksdb::FlushOptions::default()).expect("a flush");
    }
}
