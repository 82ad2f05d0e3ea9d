//! Ignores a member's commit of records that its partition has lost.
//!
//! A correction (`lost_tails.rs`) or a fence does not reach the offsets that an application keeps for a later commit.
//! Kafka Connect's sinks and kafka-go commit them as new members, and the next consumer would skip new records. Such a
//! commit shows only by being beyond the log's end.
//!
//! The member gets no error. It would repeat the commit until the log has grown that far, and some clients read none of
//! their partitions meanwhile.

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

use super::GroupCoordinator;
use super::lost_tails::PartitionLeaders;
use super::requests::{CommitRequest, TopicResults};
use super::shard::GroupShard;
use super::shard::lost_tails::partition_id;
use super::shard::stale_commits::{DoubtfulCommit, first_loss_after};
use crate::coordinator::runtime::Effects;

/// The commit of the member's other partitions waits that long too.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// An offset for each topic and partition.
pub(super) type PartitionOffsets = HashMap<(Arc<str>, i32), i64>;

enum FirstTry {
    Done(Vec<TopicResults>),
    NeedsLogEnds(CommitRequest, Vec<DoubtfulCommit>),
}

impl PartitionLeaders {
    /// Leaves out the partitions that have no leader, or whose leader does not answer in time.
    async fn log_ends(&self, doubtful: &[DoubtfulCommit]) -> PartitionOffsets {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let mut log_ends = PartitionOffsets::new();
        // While a leadership moves, one of the two brokers has old metadata for a moment.
        while self.add_log_ends(doubtful, deadline, &mut log_ends).await && Instant::now() + RETRY_PAUSE < deadline {
            sleep(RETRY_PAUSE).await;
        }
        log_ends
    }

    /// Returns whether a leader has left an end unknown. Unlike ListOffsets, this request needs no right on the topics.
    async fn add_log_ends(
        &self,
        doubtful: &[DoubtfulCommit],
        deadline: Instant,
        log_ends: &mut PartitionOffsets,
    ) -> bool {
        let image = &self.brokers.cluster.image();
        let mut questions = BTreeMap::<_, BTreeMap<i32, OffsetForLeaderPartition>>::new();
        for DoubtfulCommit { key, .. } in doubtful {
            if log_ends.contains_key(&(Arc::clone(&key.topic), key.partition)) {
                continue;
            }
            let state = image.topic(&key.topic).and_then(|topic| topic.partition(key.partition));
            let Some(state) = state.filter(|state| state.has_leader()) else { continue };
            let question = OffsetForLeaderPartition::default()
                .with_partition(key.partition)
                .with_current_leader_epoch(state.leader_epoch)
                .with_leader_epoch(state.leader_epoch);
            questions.entry((state.leader, Arc::clone(&key.topic))).or_default().insert(key.partition, question);
        }

        let asked = questions.iter().map(|((leader, topic), questions)| {
            timeout_at(deadline, self.epoch_ends(image, *leader, topic, questions.values().cloned().collect()))
        });
        let answers = join_all(asked.collect::<Vec<_>>()).await;

        let wanted = log_ends.len() + questions.values().map(BTreeMap::len).sum::<usize>();
        for (((_, topic), questions), answer) in questions.iter().zip(answers) {
            let Ok(Ok(ends)) = answer else { continue };
            for (partition, end) in questions.keys().zip(ends) {
                log_ends.extend(end.ok().flatten().map(|end| ((Arc::clone(topic), *partition), end)));
            }
        }
        log_ends.len() < wanted
    }

    /// Where the logs went on after their loss, for the first commits that are beyond the end.
    async fn resumed_at(&self, doubtful: &[DoubtfulCommit], log_ends: &PartitionOffsets) -> PartitionOffsets {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let mut offsets = PartitionOffsets::new();
        for commit in doubtful.iter().filter(|commit| commit.is_first) {
            let partition = (Arc::clone(&commit.key.topic), commit.key.partition);
            if log_ends.get(&partition).is_some_and(|log_end| commit.offset > *log_end)
                && let Ok(Some(offset)) = timeout_at(deadline, self.first_offset_after_loss(commit)).await
            {
                offsets.insert(partition, offset);
            }
        }
        offsets
    }

    async fn first_offset_after_loss(&self, commit: &DoubtfulCommit) -> Option<i64> {
        let image = self.brokers.cluster.image();
        let id = partition_id(&image, &commit.key)?;
        let state = image.partition(&id).filter(|state| state.has_leader())?;
        // After a power failure, the metadata of a single node show only a new leader epoch.
        let lost_in = first_loss_after(&image, &id, commit.leader_epoch).unwrap_or(state.leader_epoch);
        let question = OffsetForLeaderPartition::default()
            .with_partition(id.partition)
            .with_current_leader_epoch(state.leader_epoch)
            .with_leader_epoch(lost_in - 1);

        let mut ends = self.epoch_ends(&image, state.leader, &commit.key.topic, vec![question]).await.ok()?;
        ends.pop()?.ok()?
    }
}

impl GroupCoordinator {
    pub(super) async fn commit_unless_stale(&self, request: CommitRequest) -> Result<Vec<TopicResults>, ResponseError> {
        let group = Arc::clone(&request.group_id);
        let Some(leaders) = &self.leaders else {
            return self.write(&group, move |shard, effects| shard.commit_offsets(&request, effects)).await;
        };

        let commit = move |shard: &mut GroupShard, effects: &mut Effects<GroupShard>| {
            let doubtful = shard.doubtful_commits(&request);
            match doubtful.is_empty() {
                true => shard.commit_offsets(&request, effects).map(FirstTry::Done),
                false => Ok(FirstTry::NeedsLogEnds(request, doubtful)),
            }
        };
        match self.write(&group, commit).await? {
            FirstTry::Done(results) => Ok(results),
            FirstTry::NeedsLogEnds(request, doubtful) => {
                let log_ends = Box::pin(leaders.log_ends(&doubtful)).await;
                let resumed_at = Box::pin(leaders.resumed_at(&doubtful, &log_ends)).await;
                Box::pin(self.commit_within(request, doubtful, &log_ends, &resumed_at)).await
            }
        }
    }

    /// Commits the request, except for the `doubtful` offsets that may be beyond their log's end.
    pub(super) async fn commit_within(
        &self,
        mut request: CommitRequest,
        doubtful: Vec<DoubtfulCommit>,
        log_ends: &PartitionOffsets,
        resumed_at: &PartitionOffsets,
    ) -> Result<Vec<TopicResults>, ResponseError> {
        let mut ignored = Vec::new();
        for commit in doubtful.into_iter().rev() {
            let DoubtfulCommit { key, offset, .. } = &commit;
            let partitions = &mut request.topics[commit.topic_place].partitions;
            let partition = (Arc::clone(&key.topic), key.partition);
            match log_ends.get(&partition).copied() {
                Some(log_end) if *offset <= log_end => {}
                // Without any offset, the next consumer would follow `auto.offset.reset`, and could skip more.
                _ if commit.is_first => {
                    if let Some(&resumed_at) = resumed_at.get(&partition) {
                        warn!(group = %key.group, topic = %key.topic, partition = key.partition, offset, resumed_at, "a member commits records that the partition has lost. The group begins with the first record after the loss");
                        partitions[commit.place].offset = resumed_at;
                        partitions[commit.place].leader_epoch = -1;
                    }
                }
                log_end => {
                    partitions.remove(commit.place);
                    ignored.push((commit, log_end));
                }
            }
        }

        let group = Arc::clone(&request.group_id);
        let mut results = self.write(&group, move |shard, effects| shard.commit_offsets(&request, effects)).await?;

        for (DoubtfulCommit { key, offset, topic_place, place, .. }, log_end) in ignored.into_iter().rev() {
            match log_end {
                Some(log_end) => {
                    warn!(%group, topic = %key.topic, partition = key.partition, offset, log_end, "a member commits records that the partition has lost. The group keeps its offset, so that it skips no new ones");
                }
                None => {
                    warn!(%group, topic = %key.topic, partition = key.partition, offset, "a member may commit records that the partition has lost, and the leader does not answer. The group keeps its offset until a later commit");
                }
            }
            results[topic_place].partitions.insert(place, (key.partition, None));
        }
        Ok(results)
    }
}
