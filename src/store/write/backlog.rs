//! Counts accepted records that have no place in a record file yet. The file system still counts their space as free.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The sum for all stores on one file system. Each gets a clone.
#[derive(Clone, Debug, Default)]
pub struct DiskBacklog(Arc<AtomicU64>);

/// One store's part of a [`DiskBacklog`].
pub(super) struct Backlog {
    own_bytes: AtomicU64,
    disk: DiskBacklog,
}

impl Backlog {
    pub(super) fn new(disk: DiskBacklog) -> Self {
        Self { own_bytes: AtomicU64::new(0), disk }
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        self.disk.0.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, bytes: u64) {
        self.disk.0.fetch_add(bytes, Ordering::Relaxed);
        self.own_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Takes no more than this store's part, because [`Self::clear`] may have come first.
    pub(super) fn remove(&self, bytes: u64) {
        let before = self.own_bytes.update(Ordering::Relaxed, Ordering::Relaxed, |own| own.saturating_sub(bytes));
        self.disk.0.fetch_sub(before.min(bytes), Ordering::Relaxed);
    }

    /// For a store that will write nothing more.
    pub(super) fn clear(&self) {
        self.remove(u64::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_store_gives_back_its_own_part_once() {
        let disk = DiskBacklog::default();
        let (failed, other) = (Backlog::new(disk.clone()), Backlog::new(disk));
        failed.add(100);
        other.add(7);

        failed.clear();
        failed.remove(40);
        assert_eq!(other.disk_bytes(), 7);
    }
}
