//! What decisions about disk space need to know of a partition.

use std::sync::atomic::Ordering;

use super::Partition;
use crate::cluster::NO_LEADER;
use crate::config::topic::RemoteStorage;

impl Partition {
    /// Whether this replica is neither in the ISR nor eligible as leader: it is new, or has been away.
    pub fn is_catching_up(&self) -> bool {
        !self.is_counted_on.load(Ordering::Acquire)
    }

    /// Whether new records leave the disk by an upload and an eviction.
    pub fn drains_to_bucket(&self) -> bool {
        self.config.load().remote == RemoteStorage::Copy && !self.stays_whole()
    }

    /// About how many bytes the disk has from this offset on, if all records have the same size.
    pub fn estimated_bytes_from(&self, offset: i64) -> u64 {
        let start_offset = self.log.start_offset();
        let end_offset = self.log.end_offset();
        let records = (end_offset - offset.max(start_offset)).max(0);
        (self.log.size_bytes() as f64 * records as f64 / (end_offset - start_offset).max(1) as f64) as u64
    }

    /// Answers the waiting fetches of followers, so that they learn a new log start offset.
    pub fn wake_followers(&self) {
        self.progress.subscribers.wake();
    }

    pub(in crate::replica) fn is_needed_for_min_isr(&self, others_in_sync: usize) -> bool {
        others_in_sync < self.min_in_sync().min(self.leadership().replicas)
    }

    /// Whether some broker leads, with enough replicas in sync for `acks=all`.
    pub fn is_writable(&self) -> bool {
        let leadership = self.leadership();
        leadership.leader != NO_LEADER && !self.is_needed_for_min_isr(leadership.in_sync)
    }
}
