//! Creates partitions that this broker should have and that no log directory has yet.
//!
//! The partitions of one image are created together. If that fails, each is retried on its own until it is created or deleted.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{debug, info, warn};

use super::newest_copies::Version;
use super::{ReplicaManager, Wanted, strays, submit_and_wait};
use crate::replica::rows::StoredOffsets;
use crate::store::{Health, PartitionRow, RecordStore, StoreError, Write};
use crate::types::vital::vital;
use crate::types::{TopicIdPartition, task};

/// Pause before the first retry. It doubles with each retry, up to [`LONGEST_PAUSE`].
pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// When a log directory has space again, its partitions are created within this time.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// Creating a partition takes milliseconds. After this time its log directory counts as not answering.
const SLOW_CREATION: Duration = Duration::from_secs(1);

/// A partition that is being created.
pub(super) struct Creating {
    pub(super) wanted: Wanted,
    since: Instant,
    /// Why the last attempt failed.
    error: Option<StoreError>,
    /// Closes when the partition is created or no longer needed.
    over: watch::Sender<()>,
}

impl Creating {
    pub(super) fn new(wanted: Wanted) -> Self {
        Self { wanted, since: Instant::now(), error: None, over: watch::Sender::new(()) }
    }
}

/// A partition that this broker should have but cannot create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Uncreated {
    pub topic: Arc<str>,
    pub partition: i32,
    pub since: Instant,
    /// `None` while the log directory does not answer.
    pub error: Option<StoreError>,
}

impl ReplicaManager {
    /// The partitions that this broker should have but cannot create, sorted by name.
    pub fn uncreated(&self) -> Vec<Uncreated> {
        let creating = self.creating.lock();
        let stuck = creating.iter().filter(|(_, one)| one.error.is_some() || one.since.elapsed() >= SLOW_CREATION);
        let mut uncreated: Vec<Uncreated> = stuck
            .map(|(id, one)| Uncreated {
                topic: Arc::clone(&one.wanted.topic),
                partition: id.partition,
                since: one.since,
                error: one.error.clone(),
            })
            .collect();
        drop(creating);
        uncreated.sort_unstable_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        uncreated
    }

    /// Why the last attempt to create the partition failed.
    pub(super) fn creation_error(&self, id: &TopicIdPartition) -> Option<StoreError> {
        self.creating.lock().get(id).and_then(|one| one.error.clone())
    }

    /// Returns when the partition is created or no longer needed. Returns at once if it is not being created.
    pub async fn wait_created(&self, id: &TopicIdPartition) {
        let over = self.creating.lock().get(id).map(|one| one.over.subscribe());
        if let Some(mut over) = over {
            // Nothing is ever sent. This ends when the sender is dropped.
            let _ = over.changed().await;
        }
    }

    /// Starts to create partitions that are in `creating`. Each log directory has a task, which ends after the first attempt.
    pub(super) fn create(
        self: &Arc<Self>,
        mut ids: Vec<TopicIdPartition>,
        metadata_offset: i64,
    ) -> Vec<JoinHandle<()>> {
        if let Some(error) = self.unopened() {
            let (new, unknown): (Vec<_>, Vec<_>) = ids.into_iter().partition(|id| self.was_never_in_sync(id));
            self.note_failure(&unknown, &error);
            ids = new;
        }
        let mut by_directory: BTreeMap<usize, Vec<TopicIdPartition>> = BTreeMap::new();
        for (directory, id) in self.directories_for(ids.len()).into_iter().zip(ids) {
            let directory = self.moves.take_wanted_directory(&id).unwrap_or(directory);
            by_directory.entry(directory).or_default().push(id);
        }
        let create_all = |(directory, ids): (usize, Vec<TopicIdPartition>)| {
            let manager = Arc::clone(self);
            task::spawn(vital(async move {
                let Err(error) = manager.try_create(directory, &ids, metadata_offset).await else { return };
                manager.failures.increment(1.0);
                let (partitions, first) = (ids.len(), ids.first().map(ToString::to_string));
                warn!(partitions, first, %error, "cannot create partitions; retrying each until it is created or deleted");
                for id in ids {
                    task::spawn(vital(keep_trying(Arc::downgrade(&manager), id, metadata_offset)));
                }
            }))
        };
        by_directory.into_iter().map(create_all).collect()
    }

    /// Creates the partitions in one log directory, all or none. Skips those that are no longer needed.
    async fn try_create(
        &self,
        directory: usize,
        ids: &[TopicIdPartition],
        metadata_offset: i64,
    ) -> Result<(), StoreError> {
        let Some(store) = self.options.stores.get(directory) else { return Err(StoreError::Closed) };
        let wanted: Vec<TopicIdPartition> = {
            let creating = self.creating.lock();
            ids.iter().copied().filter(|id| creating.contains_key(id)).collect()
        };
        if wanted.is_empty() {
            return Ok(());
        }
        let rows = match create_rows(store, &wanted, metadata_offset).await {
            Ok(rows) => rows,
            Err(error) => {
                self.note_failure(&wanted, &error);
                return Err(error);
            }
        };
        let version = Version { created_at: Some(metadata_offset), moves: 0 };
        let new = wanted.iter().filter(|id| self.may_have_had(id)).map(|id| (*id, version)).collect();
        self.newest_copies.note(new).await;

        let unwanted: Vec<Write> = rows.iter().filter_map(|row| self.serve_created(directory, row)).collect();
        if !unwanted.is_empty() {
            let partitions = unwanted.len();
            if let Err(error) = submit_and_wait(store, unwanted).await {
                warn!(partitions, %error, "cannot remove partitions that were deleted while they were being created; the next start sets them aside");
            }
        }
        Ok(())
    }

    /// Whether a log directory may have an earlier copy of a partition that is being created.
    fn may_have_had(&self, id: &TopicIdPartition) -> bool {
        self.creating.lock().get(id).is_some_and(|one| one.wanted.state.partition_epoch > 0)
    }

    /// Whether the partition is as it was created, and this broker was not there then. So it has no replica yet, or one on which nobody has ever counted.
    fn was_never_in_sync(&self, id: &TopicIdPartition) -> bool {
        let creating = self.creating.lock();
        let state = creating.get(id).map(|one| &one.wanted.state);
        state.is_some_and(|state| state.partition_epoch == 0 && !state.isr.contains(&self.options.broker_id))
    }

    /// Keeps the reason why partitions are not served. Other replicas lead them meanwhile.
    fn note_failure(&self, ids: &[TopicIdPartition], error: &StoreError) {
        let mut creating = self.creating.lock();
        for id in ids {
            if let Some(one) = creating.get_mut(id) {
                one.error = Some(error.clone());
                if one.wanted.state.replicas.len() > 1 {
                    self.pending_changes.leave.add(*id);
                }
            }
        }
    }

    /// Serves a partition that its log directory has created. If the partition is no longer needed, returns the write that deletes it.
    fn serve_created(&self, store: usize, row: &PartitionRow) -> Option<Write> {
        // Locked until the partition is served, so that it is always in one of the two maps.
        let mut creating = self.creating.lock();
        let Some(Creating { wanted, since, error, over }) = creating.remove(&row.id) else {
            return Some(Write::Delete { local_id: row.local_id });
        };
        if error.is_some() {
            info!(topic = %wanted.topic, partition = row.id.partition, after_ms = since.elapsed().as_millis(), "created a partition after retries");
        }
        let _ = self.serve(store, row, StoredOffsets::default(), wanted);
        drop(over);
        None
    }

    /// The log directory for each of `new_partitions` partitions: the one with the fewest partitions, as in Kafka, among those that have room. If none
    /// accepts records, the one with the most space, which may still accept a partition. Cordoned directories get none, unless all are cordoned: then the
    /// metadata says that the partition must be here nevertheless.
    fn directories_for(&self, new_partitions: usize) -> Vec<usize> {
        let stores = &self.options.stores;
        if stores.len() < 2 {
            return vec![0; new_partitions];
        }
        let config = self.options.config.load();
        let mut open: Vec<usize> =
            (0..).zip(stores).filter(|(_, s)| !config.is_cordoned(s.path())).map(|(at, _)| at).collect();
        open.retain(|at| {
            stores.get(*at).is_some_and(|store| !self.pending_changes.stalled.has_directory(store.path()))
        });
        if open.is_empty() {
            open = (0..stores.len()).collect();
        }
        let healths: Vec<(usize, Health)> =
            open.into_iter().filter_map(|at| stores.get(at).map(|store| (at, store.health()))).collect();
        if healths.iter().all(|(_, health)| *health != Health::Writable) {
            let free_bytes = |health: &Health| match health {
                Health::LowSpace { free_bytes, .. } => Some(*free_bytes),
                Health::Writable | Health::ReadOnly { .. } => None,
            };
            let roomiest = healths.iter().max_by_key(|(_, health)| free_bytes(health));
            return vec![roomiest.map_or(0, |(directory, _)| *directory); new_partitions];
        }
        // The number of partitions in each directory that accepts records.
        let mut counts: BTreeMap<usize, usize> =
            healths.iter().filter(|(_, health)| *health == Health::Writable).map(|(at, _)| (*at, 0)).collect();
        let has_room = |at: &usize| self.space.directories.get(*at).is_some_and(|one| !one.is_nearly_full());
        if counts.keys().any(has_room) {
            counts.retain(|at, _| has_room(at));
        }
        for partition in self.partitions.read().values() {
            let directory = stores.iter().position(|store| partition.log().is_in(store));
            if let Some(count) = directory.and_then(|directory| counts.get_mut(&directory)) {
                *count += 1;
            }
        }
        let next = || {
            let (directory, count) = counts.iter_mut().min_by_key(|(_, count)| **count)?;
            *count += 1;
            Some(*directory)
        };
        std::iter::from_fn(next).take(new_partitions).collect()
    }
}

/// Creates the partitions in the store, all or none.
async fn create_rows(
    store: &Arc<dyn RecordStore>,
    ids: &[TopicIdPartition],
    metadata_offset: i64,
) -> Result<Vec<PartitionRow>, StoreError> {
    let mut rows = Vec::with_capacity(ids.len());
    let mut writes = Vec::with_capacity(2 * ids.len());
    for id in ids {
        let local_id = store.allocate()?;
        writes.push(Write::Create { local_id, id: *id });
        writes.push(strays::note_creation(local_id, metadata_offset));
        rows.push(PartitionRow { local_id, id: *id, log_start_offset: 0, log_end_offset: 0, size_bytes: 0 });
    }
    submit_and_wait(store, writes).await?;
    // Nobody waits for this. But if all machines lose power later, even a topic without records must be there, or nobody could lead it.
    store.sync_soon();
    Ok(rows)
}

/// Retries one partition until it is created or no longer needed, or until the node stops.
async fn keep_trying(manager: Weak<ReplicaManager>, id: TopicIdPartition, metadata_offset: i64) {
    let mut pause = FIRST_PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        let Some(manager) = manager.upgrade() else { return };
        let directory = manager.directories_for(1).first().copied().unwrap_or(0);
        match manager.try_create(directory, &[id], metadata_offset).await {
            Ok(()) | Err(StoreError::Closed) => return,
            Err(error) => debug!(partition = %id, %error, "still cannot create the partition"),
        }
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}
