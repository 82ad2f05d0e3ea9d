//! Moves replicas between the log directories of this broker (KIP-113), while they are in use. Each move has a task.
//!
//! A future replica in a store is also the order to move: a start continues the moves that it finds. If a move fails, the old replica stays in use.

use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::newest_copies::{NewestCopies, Version};
use super::{Found, ReplicaManager, SharedConfig, strays, submit_and_wait, unfinished_copy};
use crate::cluster::MetadataImage;
use crate::log::LogError;
use crate::log::partition_log::{Content, FutureLog};
use crate::replica::Partition;
use crate::replica::space::DiskSpace;
use crate::store::{Health, RecordStore, StoreError, Write};
use crate::types::TopicIdPartition;
use crate::types::budget::Budget;
use crate::types::limits::MOVE_MEMORY_BYTES;
use crate::types::pace::Pace;
use crate::types::task::JoinSet;
use crate::types::vital::vital;

type ById<T> = HashMap<TopicIdPartition, T, ahash::RandomState>;

pub(super) struct Moves {
    shared: Arc<Shared>,
    tasks: Mutex<JoinSet<()>>,
    /// Requests are handled one after the other, as in Kafka.
    requests: tokio::sync::Mutex<()>,
    /// Future replicas from before the start. Their partitions are not served yet.
    found: Mutex<ById<Vec<Found>>>,
    /// The log directories (by index) that requests have named for partitions that are not on this broker yet.
    wanted_directories: Mutex<ById<usize>>,
}

struct Shared {
    under_way: Mutex<ById<Arc<Move>>>,
    /// One permit for each move at a time. Others wait.
    workers: Semaphore,
    memory: Budget,
    pace: Pace,
    config: SharedConfig,
    space: Arc<DiskSpace>,
    newest_copies: Arc<NewestCopies>,
}

/// A replica on its way to another log directory.
pub struct Move {
    pub partition: Arc<Partition>,
    pub future: FutureLog,
    /// Set if no person has asked for the move. Up to this size, the copy also keeps to `ottla.balance.rate.bytes`. Not
    /// beyond, or it might never catch up.
    balanced_bytes: Option<u64>,
    is_cancelled: watch::Sender<bool>,
    /// Closes when the move has ended.
    over: watch::Receiver<()>,
}

impl Move {
    /// How many records are not copied yet.
    pub fn offset_lag(&self) -> i64 {
        self.partition.log().end_offset() - self.future.end_offset()
    }

    fn cancel(&self) {
        self.is_cancelled.send_replace(true);
    }
}

impl Moves {
    pub(super) fn new(
        config: SharedConfig,
        space: Arc<DiskSpace>,
        newest_copies: Arc<NewestCopies>,
        found: ById<Vec<Found>>,
    ) -> Self {
        let log_dirs = space.directories.len();
        let workers = config.load().num_replica_alter_log_dirs_threads;
        let workers = workers.and_then(|workers| usize::try_from(workers).ok()).unwrap_or(log_dirs).max(1);
        let shared = Shared {
            under_way: Mutex::default(),
            workers: Semaphore::new(workers),
            memory: Budget::new(MOVE_MEMORY_BYTES),
            pace: Pace::default(),
            config,
            space,
            newest_copies,
        };
        Self {
            shared: Arc::new(shared),
            tasks: Mutex::default(),
            requests: tokio::sync::Mutex::default(),
            found: Mutex::new(found),
            wanted_directories: Mutex::default(),
        }
    }

    /// The partition is not on this broker any more.
    pub(super) fn forget(&self, id: &TopicIdPartition) {
        self.wanted_directories.lock().remove(id);
        if let Some(under_way) = self.shared.under_way.lock().get(id) {
            under_way.cancel();
        }
    }

    pub(super) fn take_wanted_directory(&self, id: &TopicIdPartition) -> Option<usize> {
        self.wanted_directories.lock().remove(id)
    }

    fn start(&self, partition: Arc<Partition>, future: FutureLog, balanced_bytes: Option<u64>) {
        let (ends, over) = watch::channel(());
        let begun = Arc::new(Move { partition, future, balanced_bytes, is_cancelled: watch::Sender::new(false), over });
        self.shared.under_way.lock().insert(begun.partition.id(), Arc::clone(&begun));
        let shared = Arc::clone(&self.shared);
        self.spawn(async move {
            let has_left_copy = shared.carry_out(&begun).await;
            // The old disk may hang, so no request waits for the rest.
            drop(ends);
            if has_left_copy {
                unfinished_copy::discard(&begun.partition, &begun.future).await;
            }
        });
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(vital(task));
    }
}

impl Shared {
    /// Returns whether the move has ended with an unfinished copy.
    async fn carry_out(&self, moving: &Arc<Move>) -> bool {
        let (partition, future, begun) = (&moving.partition, &moving.future, Instant::now());
        let (id, topic, to) = (partition.id(), partition.topic(), future.store().path().display().to_string());
        let mut cancelled = moving.is_cancelled.subscribe();
        let copied = tokio::select! {
            biased;
            _ = cancelled.wait_for(|is_cancelled| *is_cancelled) => None,
            copied = self.copy(moving) => Some(copied),
        };
        let done = match copied {
            // From here on, it is too late to cancel.
            Some(Ok((content, _worker))) => Some(self.take_over(moving, content).await),
            Some(Err(error)) => Some(Err(error)),
            None => None,
        };
        let has_left_copy = match done {
            Some(Ok(())) => {
                let (took_ms, size_bytes) = (begun.elapsed().as_millis(), partition.log().size_bytes());
                info!(%topic, partition = id.partition, %to, size_bytes, took_ms, "moved a replica to another log directory");
                false
            }
            // The next start continues.
            Some(Err(LogError::Store(StoreError::Closed))) => false,
            Some(Err(error)) if !partition.is_gone() => {
                partition.read_failed(&error);
                error!(%topic, partition = id.partition, %to, %error, "cannot move a replica to another log directory; it stays where it is");
                true
            }
            None | Some(Err(_)) => {
                info!(%topic, partition = id.partition, %to, "ended the move of a replica to another log directory");
                true
            }
        };
        if has_left_copy {
            unfinished_copy::mark_as_ended(future);
        }

        let mut under_way = self.under_way.lock();
        if under_way.get(&id).is_some_and(|newest| Arc::ptr_eq(newest, moving)) {
            under_way.remove(&id);
        }
        has_left_copy
    }

    async fn take_over(&self, moving: &Move, content: Content) -> Result<(), LogError> {
        // Read first: once the copy counts, a failed read could not stop the move any more.
        let old = moving.partition.log().place();
        let version = Version::after_move(&*old.store, old.local_id)?;

        let note = self.newest_copies.note([(moving.partition.id(), version)].into());
        moving.future.take_over(content, &self.memory, note).await
    }

    /// Copies all records but the newest ones.
    async fn copy(&self, moving: &Move) -> Result<(Content, SemaphorePermit<'_>), LogError> {
        // After a restart, the copy begins anew.
        unfinished_copy::save_last_records(&moving.partition, &moving.future).await;

        let future = &moving.future;
        let worker = future.queue(self.workers.acquire()).await.map_err(|_| StoreError::Closed)?;
        let content = future.begin().await?;
        let mut copied_bytes = 0;
        let mut is_synced = false;
        loop {
            let copied = future.copy_some(&self.memory).await?;
            if let Some(target) = self.space.directories.iter().find(|directory| future.is_in(&directory.store)) {
                target.count_copied(copied.bytes);
            }
            copied_bytes += copied.bytes;
            let is_balanced = moving.balanced_bytes.is_some_and(|balanced_bytes| copied_bytes < balanced_bytes);
            let bytes_per_s = || {
                let config = self.config.load();
                let most = if is_balanced { config.balance_rate_bytes } else { i64::MAX };
                config.replica_alter_log_dirs_io_max_bytes_per_second.min(most) as f64
            };
            self.pace.spend(copied.bytes, bytes_per_s).await;
            if copied.more {
                continue;
            }
            if is_synced {
                return Ok((content, worker));
            }
            future.sync().await?;
            is_synced = true;
        }
    }
}

/// A directory that refuses records cannot take a replica.
fn check_space(target: &Arc<dyn RecordStore>) -> Result<(), StoreError> {
    match target.health() {
        Health::Writable => Ok(()),
        Health::LowSpace { free_bytes, needed_bytes } => Err(StoreError::LowSpace { free_bytes, needed_bytes }),
        Health::ReadOnly { reason } => Err(StoreError::ReadOnly { reason }),
    }
}

impl ReplicaManager {
    /// The replicas that move to another log directory, in any order.
    pub fn moves(&self) -> Vec<Arc<Move>> {
        self.moves.shared.under_way.lock().values().cloned().collect()
    }

    /// Starts to move a replica to another log directory. Ends a move to any other directory. Returns when the future replica exists.
    pub async fn move_to(&self, partition: &Arc<Partition>, directory: usize) -> Result<(), StoreError> {
        self.begin_move(partition, directory, None).await
    }

    /// As [`Self::move_to`], at `ottla.balance.rate.bytes`.
    pub async fn move_for_balance(&self, partition: &Arc<Partition>, directory: usize) -> Result<(), StoreError> {
        self.begin_move(partition, directory, Some(partition.log().size_bytes())).await
    }

    /// As [`Self::move_to`], because the replica's directory is nearly full.
    pub async fn move_for_space(&self, partition: &Arc<Partition>, directory: usize) -> Result<(), StoreError> {
        self.begin_move(partition, directory, Some(0)).await
    }

    async fn begin_move(
        &self,
        partition: &Arc<Partition>,
        directory: usize,
        balanced_bytes: Option<u64>,
    ) -> Result<(), StoreError> {
        let Some(target) = self.options.stores.get(directory) else { return Err(StoreError::Closed) };
        let (id, log) = (partition.id(), partition.log());
        let _one_at_a_time = self.moves.requests.lock().await;
        let before = self.moves.shared.under_way.lock().get(&id).cloned();
        if let Some(before) = before {
            // A person's move must not be cancelled or slowed down as the broker's own.
            let takes_over = before.balanced_bytes.is_some() && balanced_bytes.is_none();
            if before.future.is_in(target) && !takes_over {
                return Ok(());
            }
            before.cancel();
            // It may have been too late, and then the replica has moved.
            // Nothing is ever sent. This ends when the sender is dropped.
            let _ = before.over.clone().changed().await;
        }
        if log.is_in(target) {
            return Ok(());
        }
        check_space(target)?;
        let future = FutureLog::create(Arc::clone(log), target.clone()).await?;
        info!(topic = %partition.topic(), partition = id.partition, to = %target.path().display(), "moving a replica to another log directory");
        if let Some(balanced_bytes) = balanced_bytes {
            unfinished_copy::mark_as_unasked(&future, balanced_bytes);
        }
        self.moves.start(Arc::clone(partition), future, balanced_bytes);
        Ok(())
    }

    /// Ends the moves to this directory that the broker has begun by itself. A person who empties it does not know of them.
    pub fn cancel_unasked_moves_into(&self, store: &Arc<dyn RecordStore>) {
        for moving in self.moves() {
            if moving.future.is_in(store) && moving.balanced_bytes.is_some() {
                moving.cancel();
            }
        }
    }

    /// Notes where a partition is created if it comes to this broker.
    pub fn want_directory(&self, id: TopicIdPartition, directory: usize) {
        self.moves.wanted_directories.lock().insert(id, directory);
    }

    /// Continues a move from before the start. There can be several copies: a move was replaced by another one, or its
    /// directory was away.
    pub(super) fn continue_move(&self, partition: &Arc<Partition>) {
        let Some(mut copies) = self.moves.found.lock().remove(&partition.id()) else { return };
        copies.sort_by_key(|found| Reverse(found.row.log_end_offset));

        let mut is_moving = false;
        for found in copies {
            let Some(store) = self.options.stores.get(found.store) else { continue };
            let future = FutureLog::open(Arc::clone(partition.log()), store.clone(), &found.row);
            let partition = Arc::clone(partition);
            if is_moving || unfinished_copy::has_ended(&future) {
                unfinished_copy::mark_as_ended(&future);
                self.moves.spawn(async move { unfinished_copy::discard(&partition, &future).await });
            } else {
                info!(topic = %partition.topic(), partition = partition.id().partition, to = %store.path().display(), "continuing to move a replica to another log directory");
                let balanced_bytes = unfinished_copy::balanced_bytes(&future);
                self.moves.start(partition, future, balanced_bytes);
                is_moving = true;
            }
        }
    }

    /// Deletes future replicas whose partitions are not on this broker any more.
    pub(super) async fn delete_lost_futures(&self, image: &MetadataImage) {
        let lost = std::mem::take(&mut *self.moves.found.lock());
        for found in lost.into_values().flatten() {
            let id = found.row.id;
            let Some(store) = self.options.stores.get(found.store) else { continue };
            let log_dir = store.path().display();
            if self.may_be_last_copy(image, &id) {
                warn!(partition = %id, %log_dir, "keeping the unfinished copy of a replica whose log directory is missing. If you begin that partition anew, the next start saves the copy's records in truncated/");
                continue;
            }

            if !strays::accounts_for(image, &id)
                || strays::is_offline(image, &id)
                || self.has_missed_rewind(image, &found)
            {
                warn!(partition = %id, %log_dir, "keeping the unfinished copy of a replica whose records the cluster may have lost. `ottla dump-log --print-data-log --files FILE` prints each file in records/, and `ottla store strays --remove --topic-id ID` removes the copy");
                // The next start tries again.
                let _ = submit_and_wait(store, vec![strays::mark_as_kept(found.row.local_id)]).await;
                continue;
            }

            match submit_and_wait(store, vec![Write::Delete { local_id: found.row.local_id }]).await {
                Ok(()) => {
                    info!(partition = %id, %log_dir, "deleted an unfinished copy of a replica that is not here any more")
                }
                Err(error) => {
                    warn!(partition = %id, %log_dir, %error, "cannot delete an unfinished copy of a replica that is not here any more; the next start tries again");
                }
            }
        }
    }

    fn may_be_last_copy(&self, image: &MetadataImage, id: &TopicIdPartition) -> bool {
        let own_id = self.options.broker_id;
        let Some(state) = image.partition(id).filter(|state| state.replicas.contains(&own_id)) else { return false };
        let has_offline_directory = self.options.stores.iter().any(|store| store.offline().is_some());
        !state.has_leader() || (state.leader == own_id && has_offline_directory)
    }

    /// Ends all tasks. The next start continues the moves.
    pub async fn stop_moves(&self) {
        let mut tasks = std::mem::take(&mut *self.moves.tasks.lock());
        tasks.shutdown().await;
    }
}
