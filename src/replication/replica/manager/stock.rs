//! What this broker still has of its replicas at a start, compared with what the quorum counts on.
//!
//! Until the quorum has registered the broker and knows what is missing, no replica is created in the place of one that is not there: its log directory may only not be
//! mounted.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tracing::{error, info};

use super::ReplicaManager;
use crate::cluster::decide::losses::{Losses, is_counted_on, is_given_up};
use crate::cluster::{MetadataImage, PartitionState};
use crate::types::TopicIdPartition;

/// Replicas that are not in any log directory. They are created when the quorum knows.
#[derive(Default)]
pub(super) struct Missing {
    /// `None`: they are created at once.
    held: Mutex<Option<Vec<TopicIdPartition>>>,
    may_have_moved: AtomicBool,
    /// Then no replica is opened either.
    is_no_broker: AtomicBool,
}

impl Missing {
    /// Takes what has to wait, and returns the rest.
    pub(super) fn hold(&self, ids: Vec<TopicIdPartition>) -> Vec<TopicIdPartition> {
        match self.held.lock().as_mut() {
            Some(held) => {
                held.extend(ids);
                Vec::new()
            }
            None => ids,
        }
    }
}

impl ReplicaManager {
    /// Has new replicas wait for [`Self::create_missing`]. Call it before the first image.
    pub fn wait_for_registration(&self) {
        self.missing.held.lock().get_or_insert_default();
    }

    /// For a node that is only a controller. It may have been a broker before, and become one again. It never
    /// registers, so it must not create, change or delete replicas. Call it before the first image.
    pub fn serve_nothing(&self) {
        self.missing.is_no_broker.store(true, Ordering::Relaxed);
    }

    pub(super) fn serves_nothing(&self) -> bool {
        self.missing.is_no_broker.load(Ordering::Relaxed)
    }

    /// The metadata are older than the logs. A missing replica may have moved to a broker that they do not know.
    pub fn doubt_assignments(&self) {
        self.missing.may_have_moved.store(true, Ordering::Relaxed);
    }

    /// Whether there is nothing to copy or to lead, because nobody has the partition and nobody counts on this broker.
    pub(super) fn is_without_hope(&self, state: &PartitionState) -> bool {
        !state.has_leader() && !is_counted_on(state, self.options.broker_id)
    }

    /// Compares the log directories with the metadata. `lacks_directory` says whether one is missing that this broker had when it was registered before. `was_repaired`
    /// says whether `ottla store repair` may have cut records out. Blocks.
    pub fn losses(&self, image: &MetadataImage, lacks_directory: bool, was_repaired: bool) -> Losses {
        let own_id = self.options.broker_id;
        let mut losses = Losses::default();
        if lacks_directory || self.missing.may_have_moved.load(Ordering::Relaxed) {
            let counts = |id: &TopicIdPartition| image.partition(id).is_some_and(|state| is_counted_on(state, own_id));
            losses.gone = self.missing.held.lock().iter().flatten().copied().filter(counts).collect();
        }
        for partition in self.partitions() {
            let id = partition.id();
            let Some(state) = image.partition(&id) else { continue };
            if is_given_up(state, own_id) {
                losses.back.push(id);
            } else if was_repaired && state.replicas.len() > 1 && partition.find_gap().is_some() {
                losses.damaged.push(id);
            } else if was_repaired && state.replicas.len() == 1 && partition.has_other_copy(0) {
                // No other replica has what the repair has cut out, but the bucket may.
                partition.find_gap();
            }
        }
        if !losses.gone.is_empty() && !lacks_directory {
            error!(
                partitions = losses.gone.len(),
                "the restored metadata name replicas that this broker has given up since. Start all brokers, also the newer ones. If partitions then still have no leader, such as those of deleted topics, run `ottla leader-election --election-type unclean --all-topic-partitions`"
            );
        } else if !losses.gone.is_empty() {
            let is_sole = |id: &&TopicIdPartition| image.partition(id).is_some_and(|state| state.replicas.len() == 1);
            let (partitions, only_here) = (losses.gone.len(), losses.gone.iter().filter(is_sole).count());
            error!(
                partitions,
                only_here,
                "a log directory is not there that this broker had before, or it is empty. This broker copies the partitions that have another replica in sync. The others stay offline: mount the directory and restart this broker, or, if the records are lost for good, begin them anew with `ottla leader-election --election-type unclean --all-topic-partitions`"
            );
        }
        if !losses.back.is_empty() {
            info!(partitions = losses.back.len(), "partitions are there again that were missing at the last start");
        }
        losses
    }

    /// The quorum knows what is missing: creates the replicas that this broker should have.
    pub fn create_missing(self: &Arc<Self>, metadata_offset: i64) {
        let missing = self.missing.held.lock().take().unwrap_or_default();
        if !missing.is_empty() {
            self.create(missing, metadata_offset);
        }
    }

    /// A log directory has failed, so nobody knows which of its newest records the disk has. Others must not count on them.
    pub fn directory_failed(&self, directory: usize) {
        let Some(store) = self.options.stores.get(directory) else { return };
        let there = self.partitions().into_iter().filter(|partition| partition.log().is_in(store));
        there
            .filter(|partition| partition.leadership().replicas > 1)
            .for_each(|one| self.pending_changes.lost.add(one.id()));
    }
}
