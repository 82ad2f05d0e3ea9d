//! With balancing on, keeps the disks of this broker about equally full, long before one of them is full.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::warn;

use super::Host;
use super::balance::Target;
use crate::cluster::decide::plan::directories::shifts;
use crate::protocol::nodes::DiskUse;
use crate::replica::Partition;
use crate::types::TopicIdPartition;

/// After a move, the space of the old replica must be free before the next look.
const INTERVAL: Duration = Duration::from_secs(5);
/// A replica whose move has failed is left alone for this time.
const REST: Duration = Duration::from_secs(600);

#[derive(Default)]
pub struct Spreader {
    busy_at: Option<Instant>,
    moved_at: HashMap<TopicIdPartition, Instant>,
}

impl Spreader {
    /// Starts at most one move. `disks` is empty unless the broker has several file systems.
    pub fn look(&mut self, broker: &Host, disks: &[Target]) {
        if disks.len() < 2 || !broker.cluster.image().is_balancing() {
            return;
        }
        if !broker.replicas.moves().is_empty() {
            self.busy_at = Some(Instant::now());
        }
        if self.busy_at.is_some_and(|at| at.elapsed() < INTERVAL) {
            return;
        }
        self.busy_at = Some(Instant::now());
        self.moved_at.retain(|_, at| at.elapsed() < REST);

        let Some((partition, directory)) = self.choose(broker, disks) else { return };
        self.moved_at.insert(partition.id(), Instant::now());
        let replicas = Arc::clone(&broker.replicas);
        // In a task, because the target's disk may be stalled.
        tokio::spawn(async move {
            if let Err(error) = replicas.move_for_balance(&partition, directory).await {
                warn!(topic = %partition.topic(), %error, "cannot move a replica to an emptier log directory");
            }
        });
    }

    /// The largest replica that makes two disks more even, and the index of its new log directory.
    fn choose(&self, broker: &Host, disks: &[Target]) -> Option<(Arc<Partition>, usize)> {
        // Replicas go to the emptiest disk that has a budget. A vacated one may only give some.
        let percent = |disk: &Target| disk.live_bytes / (disk.capacity_bytes / 100).max(1);
        let least_percent = disks.iter().filter(|disk| !disk.is_vacated).map(percent).min()?;
        let use_of = |disk: &Target| DiskUse {
            used_bytes: disk.live_bytes,
            budget_bytes: if disk.is_vacated && percent(disk) <= least_percent { 0 } else { disk.capacity_bytes },
        };
        let uses: Vec<DiskUse> = disks.iter().map(use_of).collect();
        let image = broker.cluster.image();

        shifts(&uses).into_iter().find_map(|shift| {
            let sources = &disks.get(shift.from)?.all_stores;
            // To move a replica out of Kafka's files would free nothing.
            if sources.iter().any(|store| store.borrowed_bytes() > 0) {
                return None;
            }

            let mut partitions = broker.replicas.partitions();
            partitions.retain(|one| sources.iter().any(|store| one.log().is_in(store)));
            partitions.retain(|one| {
                let id = one.id();
                let is_settled = image.partition(&id).is_some_and(|state| !state.is_reassigning());
                let is_free = is_settled && !image.is_pinned(&id) && !self.moved_at.contains_key(&id);
                // What the bucket has is evicted when the space is needed.
                is_free && !one.drains_to_bucket() && shift.suits(one.log().size_bytes())
            });

            let target = &disks.get(shift.to)?.store;
            let directory = broker.replicas.stores().iter().position(|store| Arc::ptr_eq(store, target));
            partitions.into_iter().max_by_key(|one| one.log().size_bytes()).zip(directory)
        })
    }
}
