//! Who hears of a partition's new records.

use std::sync::Arc;

use super::Partition;
use crate::replica::waiters::{Changes, FetchWaiter};

impl Partition {
    /// Wakes the fetch when there are new bytes below the high watermark, or below the last stable offset.
    pub fn register_fetch(&self, index: usize, read_committed: bool, waiter: &Arc<FetchWaiter>) {
        self.progress.fetches.register(index, read_committed, waiter);
    }

    pub fn unregister_fetch(&self, waiter: &Arc<FetchWaiter>) {
        self.progress.fetches.unregister(waiter);
    }

    /// Notes all later changes in a follower's session, where the partition has this place.
    pub fn subscribe(&self, place: usize, changes: &Arc<Changes>) {
        self.progress.subscribers.add(place, changes);
    }

    pub fn unsubscribe(&self, changes: &Arc<Changes>) {
        self.progress.subscribers.remove(changes);
    }
}
