//! Moves replicas from a full log directory to one with room, so that no records are deleted.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use tracing::warn;

use super::Host;
use super::pool::Pool;
use crate::config::kafka_folder;
use crate::replica::Partition;
use crate::store::RecordStore;
use crate::types::TopicIdPartition;

/// A directory has room below this share of what its records may take. A move fills it up to the second share at most,
/// so the replica does not come back at once.
const ROOM_PERCENT: u64 = 75;
const FILLED_PERCENT: u64 = 90;
/// A replica is not moved again within this time, whether its move has worked or not.
const REST: Duration = Duration::from_secs(60);
/// A target with a stalled disk must not stop the checks of the others.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// A log directory that takes replicas, with the sizes of its file system.
pub struct Target {
    pub store: Arc<dyn RecordStore>,
    pub is_vacated: bool,
    pub live_bytes: u64,
    pub allowed_bytes: u64,
    pub capacity_bytes: u64,
    /// All log directories on that file system.
    pub all_stores: Vec<Arc<dyn RecordStore>>,
}

impl Target {
    fn is_emptied(&self) -> bool {
        self.is_vacated && self.store.live_bytes() == 0
    }

    fn log_dir(&self) -> String {
        kafka_folder::configured(self.store.path()).display().to_string()
    }

    fn bytes_up_to(&self, percent: u64) -> u64 {
        (self.allowed_bytes / 100 * percent).saturating_sub(self.live_bytes)
    }
}

pub enum Relief {
    Moving,
    /// This directory has room, but not for a whole replica.
    NothingFits {
        log_dir: String,
    },
    /// Only this directory has room, and a person has emptied it.
    Emptied {
        log_dir: String,
    },
    NoRoom,
}

#[derive(Default)]
pub struct Balancer {
    moved_at: HashMap<TopicIdPartition, Instant>,
}

impl Balancer {
    /// Starts to move the largest of these partitions that fits elsewhere, unless one is on its way out already.
    pub async fn relieve(
        &mut self,
        broker: &Host,
        pool: &Pool,
        partitions: &[Arc<Partition>],
        targets: &[Target],
    ) -> Relief {
        let is_leaving = broker.replicas.moves().iter().any(|moving| {
            let starts_here = pool.stores().any(|store| moving.partition.log().is_in(store));
            starts_here && !pool.stores().any(|store| moving.future.is_in(store))
        });
        // The space of a replica that has just left is free a moment later.
        let has_left = partitions.iter().any(|one| !pool.stores().any(|store| one.log().is_in(store)));
        if is_leaving || has_left {
            return Relief::Moving;
        }

        let mut roomy: Vec<&Target> = targets
            .iter()
            .filter(|target| !pool.stores().any(|store| Arc::ptr_eq(store, &target.store)))
            .filter(|target| target.bytes_up_to(ROOM_PERCENT) > 0)
            .collect();
        roomy.sort_by_key(|target| {
            (target.is_emptied(), target.is_vacated, Reverse(target.bytes_up_to(FILLED_PERCENT)))
        });
        let Some(best) = roomy.first() else { return Relief::NoRoom };
        if best.is_emptied() {
            return Relief::Emptied { log_dir: best.log_dir() };
        }

        self.moved_at.retain(|_, at| at.elapsed() < REST);
        let chosen = roomy.iter().filter(|target| !target.is_emptied()).find_map(|target| {
            let fitting = 1..=target.bytes_up_to(FILLED_PERCENT);
            let partition = partitions
                .iter()
                .filter(|one| fitting.contains(&one.log().size_bytes()) && !self.moved_at.contains_key(&one.id()))
                .max_by_key(|one| one.log().size_bytes())?;
            let directory = broker.replicas.stores().iter().position(|store| Arc::ptr_eq(store, &target.store))?;
            Some((partition, directory, target.log_dir()))
        });
        let Some((partition, directory, log_dir)) = chosen else {
            return Relief::NothingFits { log_dir: best.log_dir() };
        };

        self.moved_at.insert(partition.id(), Instant::now());
        let replicas = Arc::clone(&broker.replicas);
        let partition = Arc::clone(partition);
        // In a task, because a start that is dropped halfway would leave a future replica behind.
        let start = tokio::spawn(async move {
            if let Err(error) = replicas.move_for_space(&partition, directory).await {
                warn!(topic = %partition.topic(), to = %log_dir, %error, "cannot move a replica out of a nearly full log directory");
            }
        });
        let _ = timeout(START_TIMEOUT, start).await;
        Relief::Moving
    }
}
