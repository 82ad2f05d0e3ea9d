//! Holds a follower back before it copies records of old leader epochs.
//!
//! After a swap, these are records that Kafka's files on this node lack. The node must note that on its disk before the
//! replica can join the ISR (`adopt/back/safeguard.rs`).

use parking_lot::{Mutex, RwLock};
use std::collections::{HashMap, HashSet};

use crate::types::{LeaderEpoch, TopicIdPartition};

#[derive(Default)]
pub struct CopyGate {
    /// The last epoch that is held back. Empty while the gate is open.
    last_epochs: RwLock<HashMap<TopicIdPartition, LeaderEpoch>>,
    waiting: Mutex<HashSet<TopicIdPartition>>,
}

impl CopyGate {
    pub fn close(&self, last_epochs: HashMap<TopicIdPartition, LeaderEpoch>) {
        *self.last_epochs.write() = last_epochs;
    }

    pub fn open(&self) {
        self.close(HashMap::new());
    }

    /// The partitions that it has held back.
    pub fn waiting(&self) -> HashSet<TopicIdPartition> {
        self.waiting.lock().clone()
    }

    /// `first_epoch` is that of the first new record, if there is one.
    pub(super) fn holds_back(&self, id: TopicIdPartition, first_epoch: impl FnOnce() -> Option<LeaderEpoch>) -> bool {
        let Some(last_epoch) = self.last_epochs.read().get(&id).copied() else { return false };

        let is_held = first_epoch().is_some_and(|epoch| epoch <= last_epoch);
        if is_held {
            self.waiting.lock().insert(id);
        }
        is_held
    }
}
