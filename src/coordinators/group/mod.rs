//! The group coordinator: consumer groups of both protocols, and committed offsets.
//!
//! [`GroupCoordinator`] sends each request to the shard of the group's partition. [`classic`] and [`consumer`] have the
//! rules of a group, one for each protocol, and [`offsets`] the committed offsets. [`shard`] combines them for one
//! partition. [`records`] and [`consumer::records`] have their formats in the log. [`environment`] is what the
//! coordinator knows about the cluster.

#[cfg(test)]
mod adoption_simulation;
pub mod classic;
pub mod config;
pub mod consumer;
pub mod consumer_protocol;
#[cfg(test)]
mod consumer_simulation;
mod elapsed;
pub mod ended_transactions;
pub mod environment;
pub mod kinds;
mod lost_offsets;
pub mod lost_tails;
pub mod offsets;
pub mod re2;
pub mod records;
#[cfg(test)]
mod reload;
pub mod requests;
pub mod shard;
pub mod share;
#[cfg(test)]
mod simulation;
mod stale_commits;
pub mod status;
pub mod streams;
#[cfg(test)]
mod streams_simulation;
pub mod survey;
pub mod telemetry;
#[cfg(test)]
pub mod test_topics;
pub mod topics;
#[cfg(test)]
mod transactions_simulation;

use kafka_protocol::ResponseError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use uuid::Uuid;

use self::classic::{JoinReply, JoinRequest, LeavingMember, SyncReply, SyncRequest};
use self::config::GroupConfig;
use self::consumer::GroupError;
use self::consumer::describe::DescribedConsumerGroup;
use self::consumer::heartbeat::{HeartbeatReply, HeartbeatRequest};
use self::environment::Environment;
use self::kinds::GroupKind;
use self::lost_tails::PartitionLeaders;
use self::requests::{
    CommitRequest, DescribedGroup, FetchRequest, FetchedTopic, ListedGroup, TopicPartitions, TopicResults,
};
use self::shard::GroupShard;
use self::share::heartbeat::{DescribedShareGroup, ShareHeartbeat, ShareHeartbeatReply};
use self::share::topics::{Beginning, ShareTopics};
use self::streams::heartbeat::{StreamsHeartbeat, StreamsReply};
use self::telemetry::GroupMetrics;
use crate::coordinator::log::{CoordinatorLog, TopicUnavailable, TransactionEnd};
use crate::coordinator::partition_for;
use crate::coordinator::records::Producer;
use crate::coordinator::runtime::{Effects, Runtime, Turn};
use crate::protocol::streams::DescribedGroup as DescribedStreamsGroup;
use crate::types::LeaderEpoch;
use crate::types::share_partition::SharePartitionId;
use crate::types::time::SharedClock;

/// Pause before the offsets of deleted topics are removed again where that has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_RETRY_PAUSE: Duration = Duration::from_secs(60);
/// A new transaction's first offsets often come while the marker of the last one is on its way. More often than once, it
/// hardly happens.
const VERIFICATION_ATTEMPTS: u32 = 3;

/// Coordinates the groups whose partition of `__consumer_offsets` this broker leads.
pub struct GroupCoordinator {
    environment: Arc<Environment>,
    log: Arc<dyn CoordinatorLog>,
    runtime: Runtime<GroupShard>,
    /// `None` in tests without partitions.
    leaders: Option<PartitionLeaders>,
}

impl GroupCoordinator {
    /// Without metrics.
    pub fn new(config: GroupConfig, log: Arc<dyn CoordinatorLog>, clock: SharedClock) -> Self {
        Self::counting(config, log, clock, GroupMetrics::default())
    }

    pub fn counting(
        config: GroupConfig,
        log: Arc<dyn CoordinatorLog>,
        clock: SharedClock,
        metrics: GroupMetrics,
    ) -> Self {
        let compression = config.compression;
        let environment = Arc::new(Environment::new(config));
        let of_shards = environment.clone();
        let runtime = Runtime::new(log.clone(), clock, compression, move |partition, _| {
            GroupShard::new(partition, of_shards.clone(), metrics.clone())
        });
        Self { environment, log, runtime, leaders: None }
    }

    #[must_use]
    pub fn with_leaders(self, leaders: PartitionLeaders) -> Self {
        Self { leaders: Some(leaders), ..self }
    }

    pub fn config(&self) -> Arc<GroupConfig> {
        self.environment.config()
    }

    /// What the coordinator knows about the cluster.
    pub fn environment(&self) -> &Arc<Environment> {
        &self.environment
    }

    /// The partition of `__consumer_offsets` for this group. Its leader is the group's coordinator.
    pub fn partition_for(&self, group_id: &str) -> i32 {
        partition_for(group_id, self.log.partition_count())
    }

    /// Creates `__consumer_offsets` if it does not exist.
    pub async fn ensure_topic(&self) -> Result<(), TopicUnavailable> {
        self.log.ensure_topic().await
    }

    /// This broker is now the leader of a partition of `__consumer_offsets`.
    pub fn lead(&self, partition: i32, leader_epoch: LeaderEpoch) {
        self.runtime.lead(partition, leader_epoch);
    }

    /// This broker is no longer the leader of a partition of `__consumer_offsets`. `leader_epoch`: the last epoch, if
    /// it is known.
    pub fn resign(&self, partition: i32, leader_epoch: Option<LeaderEpoch>) {
        self.runtime.resign(partition, leader_epoch);
    }

    /// Drops all groups. Waiting requests are told to find the coordinator again.
    pub fn shutdown(&self) {
        self.runtime.shutdown();
    }

    /// JoinGroup. The answer comes when the join phase ends, or at once.
    pub async fn join(&self, group_id: &str, request: JoinRequest) -> JoinReply {
        let member_id = request.member_id.clone();
        if group_id.is_empty() {
            return JoinReply::refused(ResponseError::InvalidGroupId, member_id);
        }
        let config = self.config();
        let bounds = config.min_session_timeout_ms..=config.max_session_timeout_ms;
        if !bounds.contains(&request.session_timeout_ms) {
            return JoinReply::refused(ResponseError::InvalidSessionTimeout, member_id);
        }
        if member_id.is_empty() {
            self.correct_group(group_id).await;
        }
        let group: Arc<str> = group_id.into();
        let (sender, receiver) = oneshot::channel();
        let submitted = self
            .runtime
            .submit(self.partition_for(group_id), move |turn| match turn {
                Turn::Run(shard, effects) => shard.join(&group, request, sender, effects),
                Turn::Refused(error) => {
                    let _ = sender.send(JoinReply::refused(error, ""));
                }
            })
            .await;
        let reply = match submitted {
            Ok(()) => receiver.await.unwrap_or_else(|_| JoinReply::refused(ResponseError::NotCoordinator, "")),
            Err(error) => JoinReply::refused(error, ""),
        };
        match self.confirm_fencing(group_id, reply.error).await {
            Ok(()) => reply,
            Err(error) => JoinReply::refused(error, ""),
        }
    }

    /// SyncGroup. The answer comes when the leader's assignments are stored.
    pub async fn sync(&self, group_id: &str, request: SyncRequest) -> SyncReply {
        if group_id.is_empty() {
            return SyncReply::refused(ResponseError::InvalidGroupId);
        }
        let group: Arc<str> = group_id.into();
        let (sender, receiver) = oneshot::channel();
        let submitted = self
            .runtime
            .submit(self.partition_for(group_id), move |turn| match turn {
                Turn::Run(shard, effects) => shard.sync(&group, request, sender, effects),
                Turn::Refused(error) => {
                    let _ = sender.send(SyncReply::refused(error));
                }
            })
            .await;
        let reply = match submitted {
            Ok(()) => receiver.await.unwrap_or_else(|_| SyncReply::refused(ResponseError::NotCoordinator)),
            Err(error) => SyncReply::refused(error),
        };
        match self.confirm_fencing(group_id, reply.error).await {
            Ok(()) => reply,
            Err(error) => SyncReply::refused(error),
        }
    }

    /// Heartbeat. It succeeds while the group is being loaded.
    pub async fn heartbeat(
        &self,
        group_id: &str,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(), ResponseError> {
        if group_id.is_empty() {
            return Err(ResponseError::InvalidGroupId);
        }
        let (group, member): (Arc<str>, Arc<str>) = (group_id.into(), member_id.into());
        let instance: Option<Arc<str>> = instance_id.map(Arc::from);
        let result = self
            .write(group_id, move |shard, effects| {
                shard.heartbeat(&group, &member, instance.as_deref(), generation, effects)
            })
            .await;
        match result {
            Err(ResponseError::CoordinatorLoadInProgress) => Ok(()),
            other => other,
        }
    }

    /// LeaveGroup. Returns one result per member, or an error for all.
    pub async fn leave(
        &self,
        group_id: &str,
        leaving: Vec<LeavingMember>,
    ) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
        if group_id.is_empty() {
            return Err(ResponseError::InvalidGroupId);
        }
        let count = leaving.len();
        let group: Arc<str> = group_id.into();
        match self.write(group_id, move |shard, effects| shard.leave(&group, &leaving, effects)).await {
            // If there is no such group, there are no such members.
            Err(ResponseError::UnknownMemberId) => Ok(vec![Err(ResponseError::UnknownMemberId); count]),
            other => other,
        }
    }

    /// OffsetCommit. The caller has checked that the topics exist.
    pub async fn commit_offsets(&self, request: CommitRequest) -> Result<Vec<TopicResults>, ResponseError> {
        let group = request.group_id.clone();
        let results = self.commit_unless_stale(Arc::new(request), None).await?;
        self.correct_after_commit(&group, &results).await;
        Ok(results)
    }

    /// TxnOffsetCommit. The caller has checked that the topics exist. `verify` asks whether the producer's transaction
    /// contains the group. If the transaction ends meanwhile, it is asked again.
    ///
    /// # Errors
    /// Those of `verify`, and as [`GroupShard::commit_transactional_offsets`].
    pub async fn commit_transactional_offsets<V: Future<Output = Result<(), ResponseError>>>(
        &self,
        producer: Producer,
        request: CommitRequest,
        verify: impl Fn() -> V,
    ) -> Result<Vec<TopicResults>, ResponseError> {
        if request.group_id.is_empty() {
            return Err(ResponseError::InvalidGroupId);
        }
        let request = Arc::new(request);
        let mut attempts = VERIFICATION_ATTEMPTS;
        // The transaction's coordinator is asked only about its first offsets here.
        let mut verified_at = None;
        loop {
            let transaction = stale_commits::Transaction { producer, verified_at };
            match self.commit_unless_stale(Arc::clone(&request), Some(transaction)).await {
                Err(ResponseError::ConcurrentTransactions) if attempts > 0 => {}
                Err(error) => return Err(error),
                Ok(results) => {
                    self.correct_after_commit(&request.group_id, &results).await;
                    return Ok(results);
                }
            }
            attempts -= 1;
            verified_at = Some(self.environment.moments.now());
            verify().await?;
        }
    }

    /// Ends a producer's transaction in a partition of `__consumer_offsets`. After that, its offsets can be read, or are
    /// gone. It may be repeated.
    ///
    /// # Errors
    /// `InvalidProducerEpoch` and `TransactionCoordinatorFenced` are final. After `NotCoordinator`,
    /// `CoordinatorLoadInProgress` and `CoordinatorNotAvailable`, try again.
    pub async fn end_transaction(&self, partition: i32, end: TransactionEnd) -> Result<(), ResponseError> {
        let decide = move |shard: &mut GroupShard, effects: &mut Effects<GroupShard>| {
            shard.end_transaction(end, effects);
            Ok(())
        };
        self.write_at(partition, decide).await
    }

    /// OffsetFetch for one group. The answer comes after all earlier commits are stored.
    pub async fn fetch_offsets(
        &self,
        group_id: &str,
        request: FetchRequest,
    ) -> Result<Vec<FetchedTopic>, ResponseError> {
        let group: Arc<str> = group_id.into();
        let fetched = match self.correct_before_fetch(&group, &request).await {
            Ok(checked) => self.fetch_or_stand_in(group, request, checked).await,
            Err(error) => Err(error),
        };
        // Consumers before Kafka 3.9 do not expect CoordinatorNotAvailable here. After NotCoordinator they retry, and
        // find the coordinator again.
        fetched.map_err(|error| match error {
            ResponseError::CoordinatorNotAvailable => ResponseError::NotCoordinator,
            other => other,
        })
    }

    /// OffsetDelete. The caller has checked that the topics exist.
    pub async fn delete_offsets(
        &self,
        group_id: &str,
        topics: Vec<TopicPartitions>,
    ) -> Result<Vec<TopicResults>, ResponseError> {
        if group_id.is_empty() {
            return Err(ResponseError::InvalidGroupId);
        }
        let group: Arc<str> = group_id.into();
        self.write(group_id, move |shard, effects| shard.delete_offsets(&group, &topics, effects)).await
    }

    /// DeleteGroups. Returns one result per group, in the given order. Groups of the same partition share one append.
    pub async fn delete_groups(&self, group_ids: Vec<Arc<str>>) -> Vec<(Arc<str>, Result<(), ResponseError>)> {
        let mut by_partition: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
        for (index, group_id) in group_ids.iter().enumerate() {
            by_partition.entry(self.partition_for(group_id)).or_default().push(index);
        }
        let mut results: Vec<(Arc<str>, Result<(), ResponseError>)> =
            group_ids.into_iter().map(|group_id| (group_id, Ok(()))).collect();
        for (partition, indexes) in by_partition {
            let ids: Vec<Arc<str>> =
                indexes.iter().filter_map(|index| results.get(*index)).map(|(group_id, _)| group_id.clone()).collect();
            let count = ids.len();
            let deleted = self
                .write_at(partition, move |shard, effects| {
                    Ok(ids.iter().map(|group_id| shard.delete_group(group_id, effects)).collect::<Vec<_>>())
                })
                .await
                .unwrap_or_else(|error| vec![Err(error); count]);
            for (index, result) in indexes.into_iter().zip(deleted) {
                if let Some(place) = results.get_mut(index) {
                    place.1 = result;
                }
            }
        }
        results
    }

    /// DescribeGroups for one group. `None` if it does not exist.
    pub async fn describe(&self, group_id: &str) -> Result<Option<DescribedGroup>, ResponseError> {
        let group: Arc<str> = group_id.into();
        self.read(self.partition_for(group_id), move |shard| shard.describe(&group)).await
    }

    /// ConsumerGroupHeartbeat of a member that joins or stays.
    ///
    /// # Errors
    /// As [`GroupShard::consumer_heartbeat`], and those of the coordinator.
    pub async fn consumer_heartbeat(
        &self,
        group_id: &str,
        request: HeartbeatRequest,
    ) -> Result<HeartbeatReply, GroupError> {
        if request.epoch == 0 {
            self.correct_group(group_id).await;
        }
        let group: Arc<str> = group_id.into();
        self.write(group_id, move |shard, effects| {
            let mut reply = shard.consumer_heartbeat(&group, &request, effects)?;
            reply.interval_ms = shard.next_heartbeat_ms(&group, reply.interval_ms, effects);
            Ok(reply)
        })
        .await
    }

    /// ConsumerGroupHeartbeat of a member that leaves, for good or `for_now`.
    ///
    /// # Errors
    /// As [`GroupShard::consumer_leave`], and those of the coordinator.
    pub async fn consumer_leave(
        &self,
        group_id: &str,
        member_id: Arc<str>,
        instance_id: Option<Arc<str>>,
        for_now: bool,
    ) -> Result<(), GroupError> {
        let group: Arc<str> = group_id.into();
        self.write(group_id, move |shard, effects| {
            shard.consumer_leave(&group, &member_id, instance_id.as_deref(), for_now, effects)
        })
        .await
    }

    /// ConsumerGroupDescribe for one group.
    ///
    /// # Errors
    /// `GroupIdNotFound`, and those of the coordinator.
    pub async fn consumer_describe(&self, group_id: &str) -> Result<DescribedConsumerGroup, GroupError> {
        let group: Arc<str> = group_id.into();
        self.read(self.partition_for(group_id), move |shard| shard.consumer_describe(&group)).await?
    }

    /// StreamsGroupHeartbeat of a member that joins, stays or leaves.
    ///
    /// # Errors
    /// As [`GroupShard::streams_heartbeat`], and those of the coordinator.
    pub async fn streams_heartbeat(&self, group_id: &str, asked: StreamsHeartbeat) -> Result<StreamsReply, GroupError> {
        if asked.epoch == 0 {
            self.correct_group(group_id).await;
        }
        let group: Arc<str> = group_id.into();
        self.write(group_id, move |shard, effects| {
            let mut reply = shard.streams_heartbeat(&group, &asked, effects)?;
            reply.interval_ms = shard.next_heartbeat_ms(&group, reply.interval_ms, effects);
            Ok(reply)
        })
        .await
    }

    /// # Errors
    /// `GroupIdNotFound`, and those of the coordinator.
    pub async fn streams_describe(&self, group_id: &str) -> Result<DescribedStreamsGroup, GroupError> {
        let group: Arc<str> = group_id.into();
        self.read(self.partition_for(group_id), move |shard| shard.streams_describe(&group)).await?
    }

    /// ShareGroupHeartbeat of a member that joins or stays.
    ///
    /// # Errors
    /// As [`GroupShard::share_heartbeat`], and those of the coordinator.
    pub async fn share_heartbeat(
        &self,
        group_id: &str,
        asked: ShareHeartbeat,
    ) -> Result<ShareHeartbeatReply, GroupError> {
        let group: Arc<str> = group_id.into();
        self.write(group_id, move |shard, effects| {
            let mut reply = shard.share_heartbeat(&group, &asked, effects)?;
            reply.interval_ms = shard.next_heartbeat_ms(&group, reply.interval_ms, effects);
            Ok(reply)
        })
        .await
    }

    /// # Errors
    /// As [`GroupShard::share_leave`], and those of the coordinator.
    pub async fn share_leave(&self, group_id: &str, member_id: Arc<str>) -> Result<ShareHeartbeatReply, GroupError> {
        let group: Arc<str> = group_id.into();
        self.write(group_id, move |shard, effects| shard.share_leave(&group, &member_id, effects)).await
    }

    /// # Errors
    /// `GroupIdNotFound`, and those of the coordinator.
    pub async fn share_describe(&self, group_id: &str) -> Result<DescribedShareGroup, GroupError> {
        let group: Arc<str> = group_id.into();
        self.read(self.partition_for(group_id), move |shard| shard.share_describe(&group)).await?
    }

    /// The partitions in which a share group has a state.
    ///
    /// # Errors
    /// `GroupIdNotFound`, and those of the coordinator.
    pub async fn share_topics(&self, group_id: &str) -> Result<Arc<ShareTopics>, GroupError> {
        let group: Arc<str> = group_id.into();
        self.read(self.partition_for(group_id), move |shard| shard.share_topics(&group)).await?
    }

    /// # Errors
    /// `GroupIdNotFound`, and those of the coordinator.
    pub async fn share_partitions_have_begun(
        &self,
        group_id: &str,
        partitions: Vec<(Uuid, i32)>,
        succeeded: bool,
    ) -> Result<(), GroupError> {
        let group: Arc<str> = group_id.into();
        self.write(group_id, move |shard, effects| {
            shard.share_partitions_have_begun(&group, &partitions, succeeded, effects)
        })
        .await
    }

    /// # Errors
    /// As [`GroupShard::share_set_offsets`], and those of the coordinator.
    pub async fn share_set_offsets(
        &self,
        group_id: &str,
        offsets: Vec<(Uuid, i32, i64)>,
        found_epoch: i32,
    ) -> Result<Vec<Beginning>, GroupError> {
        let group: Arc<str> = group_id.into();
        self.write(group_id, move |shard, effects| shard.share_set_offsets(&group, &offsets, found_epoch, effects))
            .await
    }

    /// # Errors
    /// As [`GroupShard::share_end_topics`], and those of the coordinator.
    pub async fn share_end_topics(
        &self,
        group_id: &str,
        only: Option<Vec<Uuid>>,
    ) -> Result<Vec<SharePartitionId>, GroupError> {
        let group: Arc<str> = group_id.into();
        self.write(group_id, move |shard, effects| shard.share_end_topics(&group, only.as_deref(), effects)).await
    }

    /// # Errors
    /// `GroupIdNotFound`, and those of the coordinator.
    pub async fn share_topics_have_ended(&self, group_id: &str, topic_ids: Vec<Uuid>) -> Result<(), GroupError> {
        let group: Arc<str> = group_id.into();
        self.write(group_id, move |shard, effects| shard.share_topics_have_ended(&group, &topic_ids, effects)).await
    }

    /// ListGroups: this broker's groups in these states and of these types (if empty: any), sorted by id.
    pub async fn list(&self, states: Vec<String>, kinds: Vec<GroupKind>) -> Result<Vec<ListedGroup>, ResponseError> {
        let (listed, errors) = self.list_available(states, kinds).await;
        // As in Kafka, a shard whose write has failed is left out. On a read-only disk, it never loads again.
        errors.into_iter().find(|error| *error != ResponseError::NotCoordinator).map_or(Ok(listed), Err)
    }

    /// As [`Self::list`], for the shards that answer. Also returns the error of each other shard.
    pub async fn list_available(
        &self,
        states: Vec<String>,
        kinds: Vec<GroupKind>,
    ) -> (Vec<ListedGroup>, Vec<ResponseError>) {
        let (states, kinds) = (Arc::new(states), Arc::new(kinds));
        let (mut listed, mut errors) = (Vec::new(), Vec::new());
        for partition in self.runtime.partitions() {
            let (states, kinds) = (states.clone(), kinds.clone());
            match self.read(partition, move |shard| shard.list(&states, &kinds)).await {
                Ok(groups) => listed.extend(groups),
                // Another broker has become the leader meanwhile.
                Err(ResponseError::NotCoordinator) if !self.runtime.partitions().contains(&partition) => {}
                Err(error) => errors.push(error),
            }
        }
        listed.sort_by(|a: &ListedGroup, b: &ListedGroup| a.group_id.cmp(&b.group_id));
        (listed, errors)
    }

    /// Deletes the offsets of deleted topics in all groups. Tries again in the background where that fails.
    pub async fn topics_deleted(self: &Arc<Self>, topics: Vec<(Arc<str>, Uuid)>) {
        let topics: Arc<[(Arc<str>, Uuid)]> = topics.into();
        let mut left = self.remove_offsets(self.runtime.partitions(), &topics).await;
        if left.is_empty() {
            return;
        }
        tracing::warn!(partitions = ?left, "cannot remove the offsets of deleted topics yet; trying again");
        let this = Arc::clone(self);
        tokio::spawn(async move {
            let mut pause = RETRY_PAUSE;
            while !left.is_empty() {
                tokio::time::sleep(pause).await;
                pause = (2 * pause).min(LONGEST_RETRY_PAUSE);
                let led = this.runtime.partitions();
                left.retain(|partition| led.contains(partition));
                left = this.remove_offsets(left, &topics).await;
            }
        });
    }

    /// Returns the partitions where it has to be repeated.
    async fn remove_offsets(&self, partitions: Vec<i32>, topics: &Arc<[(Arc<str>, Uuid)]>) -> Vec<i32> {
        let mut left = Vec::new();
        for partition in partitions {
            let topics = Arc::clone(topics);
            let removed = self.write_at(partition, move |shard, effects| {
                shard.topics_deleted(&topics, effects);
                Ok::<(), ResponseError>(())
            });
            match removed.await {
                // After a load, the coordinator looks for such offsets.
                Ok(()) | Err(ResponseError::CoordinatorLoadInProgress) => {}
                Err(_) => left.push(partition),
            }
        }
        left
    }

    /// As [`Self::write_at`], for a client of the group. A coordinator that may have been replaced finds out first.
    async fn write<R: Send + 'static, E: From<ResponseError> + Send + 'static>(
        &self,
        group_id: &str,
        decide: impl FnOnce(&mut GroupShard, &mut Effects<GroupShard>) -> Result<R, E> + Send + 'static,
    ) -> Result<R, E> {
        self.in_time(self.runtime.decide_as_leader(self.partition_for(group_id), |_| false, decide)).await
    }

    /// A member ends when it is told that another one has its instance id. But this coordinator may have been replaced,
    /// and know only the older one of the two.
    async fn confirm_fencing(&self, group_id: &str, error: Option<ResponseError>) -> Result<(), ResponseError> {
        match error {
            Some(ResponseError::FencedInstanceId) => self.write(group_id, |_, _| Ok(())).await,
            _ => Ok(()),
        }
    }

    /// Runs `decide` on a shard. Answers after everything that was decided until then is committed; an error is
    /// returned at once.
    async fn write_at<R: Send + 'static, E: From<ResponseError> + Send + 'static>(
        &self,
        partition: i32,
        decide: impl FnOnce(&mut GroupShard, &mut Effects<GroupShard>) -> Result<R, E> + Send + 'static,
    ) -> Result<R, E> {
        self.in_time(self.runtime.decide(partition, decide)).await
    }

    async fn in_time<R, E: From<ResponseError>>(&self, answered: impl Future<Output = Result<R, E>>) -> Result<R, E> {
        // The records may still be committed. The client retries.
        tokio::time::timeout(self.config().offset_commit_timeout, answered)
            .await
            .unwrap_or_else(|_| Err(ResponseError::CoordinatorNotAvailable.into()))
    }

    async fn read<R: Send + 'static>(
        &self,
        partition: i32,
        look: impl FnOnce(&GroupShard) -> R + Send + 'static,
    ) -> Result<R, ResponseError> {
        let (sender, receiver) = oneshot::channel();
        let operation = move |turn: Turn<'_, GroupShard>| {
            let _ = sender.send(match turn {
                Turn::Run(shard, _) => Ok(look(shard)),
                Turn::Refused(error) => Err(error),
            });
        };
        self.runtime.submit(partition, operation).await?;
        receiver.await.unwrap_or(Err(ResponseError::NotCoordinator))
    }
}
