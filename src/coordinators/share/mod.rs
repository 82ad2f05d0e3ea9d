//! The share coordinator (KIP-932). It stores the position of each share group in each partition, in
//! `__share_group_state`. A new leader of a partition continues from there.
//!
//! [`state`] is one group in one partition, [`shard`] has the rules, and [`records`] the formats in the log. [`persister`] finds the coordinator of each
//! partition, which may be another broker.

pub mod beginnings;
pub mod dead_letters;
pub mod delivery;
pub mod groups;
mod isolation;
pub mod leader;
mod lost_tails;
pub mod persister;
pub mod questions;
pub mod records;
pub mod sessions;
pub mod shard;
pub mod state;
pub mod telemetry;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use metrics::Counter;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use uuid::Uuid;

use self::questions::Question;
use self::shard::{ShareEffects, ShareShard};
use self::state::StateBatch;
use crate::cluster::MetadataImage;
use crate::cluster::metadata::lost_tails::LostTail;
use crate::coordinator::log::{CoordinatorLog, TopicUnavailable};
use crate::coordinator::partition_for;
use crate::coordinator::runtime::Runtime;
use crate::metrics::sampled::Sampled;
use crate::protocol::compression::Compression;
use crate::protocol::share_state::{StatePart, StateResponse, StateResult};
use crate::types::share_partition::SharePartitionId;
use crate::types::time::SharedClock;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// A partition can wait for its replicas without a limit. Regular tasks then go on with the others.
const UPKEEP_WITHIN: Duration = Duration::from_secs(30);

/// What a partition's leader stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    /// Of the state that the leader has read.
    pub created_ms: i64,
    pub state_epoch: i32,
    pub leader_epoch: LeaderEpoch,
    pub start_offset: i64,
    /// The number of finished records after the start.
    pub complete: i32,
    /// Only changed ranges.
    pub batches: Vec<StateBatch>,
}

/// The group's position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub state_epoch: i32,
    pub leader_epoch: LeaderEpoch,
    pub start_offset: i64,
    pub complete: i32,
}

impl Progress {
    /// The number of records that the group has not finished. `None` if it has no position yet.
    pub fn lag(&self, end_offset: i64) -> Option<i64> {
        (self.start_offset >= 0 && self.complete >= 0)
            // A request can set any start.
            .then(|| end_offset.saturating_sub(self.start_offset).saturating_sub(i64::from(self.complete)))
    }
}

/// The environment of the shards.
pub struct Surroundings {
    /// The number of a topic's partitions. 0 if the topic does not exist.
    pub partition_count: Box<dyn Fn(Uuid) -> i32 + Send + Sync>,
    /// Not true of every topic that does not exist: metadata from a backup may be older than the topic.
    pub was_deleted: Box<dyn Fn(Uuid) -> bool + Send + Sync>,
    /// The first leader epoch after the partition last lost its tail, or 0.
    pub last_lost_tail: Box<dyn Fn(TopicIdPartition) -> LeaderEpoch + Send + Sync>,
    /// The lost tails of this partition of `__share_group_state`.
    pub own_lost_tails: Box<dyn Fn(i32) -> Vec<LostTail> + Send + Sync>,
    /// The number of changes between two snapshots (`share.coordinator.snapshot.update.records.per.snapshot`).
    pub updates_per_snapshot: u32,
    /// Counts stored changes.
    pub writes: Counter,
}

/// Coordinates the share groups of the partitions of `__share_group_state` that this broker leads.
pub struct ShareCoordinator {
    log: Arc<dyn CoordinatorLog>,
    runtime: Runtime<ShareShard>,
    writes: Counter,
    /// How long changes take until they are stored.
    pub write_latency_ms: Sampled,
}

impl ShareCoordinator {
    pub fn new(around: Surroundings, log: Arc<dyn CoordinatorLog>, clock: SharedClock) -> Self {
        let writes = around.writes.clone();
        let around = Arc::new(around);
        let make = move |partition, _| ShareShard::new(partition, around.clone());
        let runtime = Runtime::new(log.clone(), clock, Compression::None, make);
        Self { runtime, log, writes, write_latency_ms: Sampled::default() }
    }

    /// The partition of `__share_group_state` that stores the state.
    pub fn partition_for(&self, id: &SharePartitionId) -> i32 {
        self.partition_of(&id.to_string())
    }

    /// The same, for an id as text.
    pub fn partition_of(&self, id: &str) -> i32 {
        partition_for(id, self.log.partition_count())
    }

    /// Creates `__share_group_state` if it does not exist.
    ///
    /// # Errors
    /// It cannot be created.
    pub async fn ensure_topic(&self) -> Result<(), TopicUnavailable> {
        self.log.ensure_topic().await
    }

    /// This broker now leads a partition of `__share_group_state`.
    pub fn lead(&self, partition: i32, leader_epoch: LeaderEpoch) {
        self.runtime.lead(partition, leader_epoch);
    }

    /// This broker no longer leads a partition of `__share_group_state`, up to `leader_epoch` if it is known.
    pub fn resign(&self, partition: i32, leader_epoch: Option<LeaderEpoch>) {
        self.runtime.resign(partition, leader_epoch);
    }

    pub fn shutdown(&self) {
        self.runtime.shutdown();
    }

    /// Answers another broker, or this one.
    pub async fn answer<Q: Question>(&self, request: Q) -> Q::Response {
        let (group_id, topics) = request.into_parts();
        let group_id: Arc<str> = group_id.into();
        let id = |topic_id, partition| SharePartitionId { group_id: Arc::clone(&group_id), topic_id, partition };
        let parts = topics.into_iter().flat_map(|topic| {
            let topic_id = topic.topic_id;
            topic.partitions.into_iter().map(move |part| (topic_id, part))
        });
        let parts: Vec<(SharePartitionId, Q::Part)> =
            parts.map(|(topic_id, part)| (id(topic_id, part.partition()), part)).collect();
        let asked: Vec<(Uuid, i32)> = parts.iter().map(|(id, _)| (id.topic_id, id.partition)).collect();
        let began = Instant::now();
        let results = self.decide_each(parts, Q::decide).await.into_iter().zip(asked);
        if Q::IS_WRITE {
            self.writes.increment(1);
            self.write_latency_ms.record(began.elapsed().as_secs_f64() * 1000.0);
        }
        Q::Response::new(results.map(|(result, (topic_id, partition))| {
            (topic_id, result.unwrap_or_else(|error| StateResult::error(partition, error.code())))
        }))
    }

    /// Deletes records that later ones have replaced. `__share_group_state` is not compacted, so it would grow without limit.
    pub async fn prune(&self) {
        for partition in self.runtime.partitions() {
            let Some(end_offset) = self.log.end_offset(partition) else { continue };
            let written =
                self.runtime.decide(partition, |shard, effects| Ok::<_, ResponseError>(shard.write_again(effects)));
            if timeout(UPKEEP_WITHIN, written).await != Ok(Ok(true)) {
                continue;
            }
            if let Err(error) = self.log.delete_before(partition, end_offset).await {
                tracing::warn!(partition, %error, "cannot delete old records of __share_group_state");
            }
        }
    }

    /// Moves idle groups back whose partitions have lost their tails. Call it from time to time.
    pub async fn follow_lost_tails(&self, image: &Arc<MetadataImage>) {
        if !image.has_lost_tails() {
            return;
        }

        for partition in self.runtime.partitions() {
            let image = Arc::clone(image);
            let followed = self.runtime.decide(partition, move |shard, effects| {
                shard.follow_lost_tails(&image, effects);
                Ok::<(), ResponseError>(())
            });
            let followed = timeout(UPKEEP_WITHIN, followed).await;
            if let Err(error) = followed.unwrap_or(Err(ResponseError::RequestTimedOut)) {
                tracing::debug!(partition, %error, "cannot move share groups back after a loss yet");
            }
        }
    }

    /// Removes everything about deleted topics.
    pub async fn topics_deleted(&self, topic_ids: Vec<Uuid>) {
        let topic_ids: Arc<[Uuid]> = topic_ids.into();
        let topic_ids = &topic_ids;
        let clean = |partition| async move {
            let topic_ids = topic_ids.clone();
            let cleaned = self.runtime.decide(partition, move |shard, effects| {
                shard.topics_deleted(&topic_ids, effects);
                Ok::<(), ResponseError>(())
            });
            if let Err(error) = cleaned.await {
                tracing::warn!(partition, %error, "cannot remove the state of share groups in deleted topics");
            }
        };
        join_all(self.runtime.partitions().into_iter().map(clean)).await;
    }

    /// Runs a decision for each item, in one step per partition of the log. Returns the results in the order of the
    /// items.
    async fn decide_each<T: Send + 'static, R: Send + 'static>(
        &self,
        items: Vec<(SharePartitionId, T)>,
        decide: fn(&mut ShareShard, &SharePartitionId, &T, &mut ShareEffects) -> Result<R, ResponseError>,
    ) -> Vec<Result<R, ResponseError>> {
        let mut results: Vec<Result<R, ResponseError>> = Vec::new();
        results.resize_with(items.len(), || Err(ResponseError::CoordinatorNotAvailable));
        let mut by_partition: BTreeMap<i32, Vec<(usize, SharePartitionId, T)>> = BTreeMap::new();
        for (index, (id, item)) in items.into_iter().enumerate() {
            by_partition.entry(self.partition_for(&id)).or_default().push((index, id, item));
        }
        for (partition, items) in by_partition {
            let indexes: Vec<usize> = items.iter().map(|(index, ..)| *index).collect();
            let decided = self.runtime.decide(partition, move |shard, effects| {
                let one = |(_, id, item): &(usize, SharePartitionId, T)| {
                    effects.cut();
                    decide(shard, id, item, effects)
                };
                Ok::<_, ResponseError>(items.iter().map(one).collect::<Vec<_>>())
            });
            match decided.await {
                Ok(decided) => indexes.into_iter().zip(decided).for_each(|(index, result)| {
                    if let Some(place) = results.get_mut(index) {
                        *place = result;
                    }
                }),
                Err(error) => indexes.into_iter().for_each(|index| {
                    if let Some(place) = results.get_mut(index) {
                        *place = Err(error);
                    }
                }),
            }
        }
        results
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod progress_tests {
    use super::Progress;

    #[test]
    fn the_lag_does_not_overflow_for_the_highest_start() {
        let progress = Progress { state_epoch: 0, leader_epoch: 0, start_offset: i64::MAX, complete: 7 };
        assert_eq!(progress.lag(0), Some(i64::MIN));
    }
}
