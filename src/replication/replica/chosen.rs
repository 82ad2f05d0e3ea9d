//! Some of the partitions of this broker, for tasks that concern only those. The list follows changes, so that 100,000 idle partitions cost nothing.

use std::sync::Arc;

use super::{Partition, ReplicaManager};

#[derive(Default)]
pub struct Chosen {
    partitions: Vec<Arc<Partition>>,
    /// The value of [`ReplicaManager::changes`] when the list was made.
    at_changes: Option<u64>,
}

impl Chosen {
    /// Brings the list up to date. Returns whether it was made anew.
    pub fn follow(&mut self, replicas: &ReplicaManager, is_chosen: impl Fn(&Partition) -> bool) -> bool {
        // Before the partitions, so that a change in between is seen the next time.
        let changes = replicas.changes();
        if self.at_changes.replace(changes) == Some(changes) {
            return false;
        }
        self.partitions = replicas.partitions().into_iter().filter(|partition| is_chosen(partition)).collect();
        true
    }

    pub fn partitions(&self) -> &[Arc<Partition>] {
        &self.partitions
    }
}
