//! Moves committed offsets back when their partition has lost its tail (`cluster/metadata/lost_tails.rs`).
//!
//! Kafka leaves that to the clients (KIP-320), and many cannot do it. Here the coordinator asks the partition's leader
//! where the log went on. It does so before it answers an OffsetFetch, and in the background for the lag of idle groups.
//! Running members have their positions in memory, so it fences them (`shard/fencing.rs`).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

use super::GroupCoordinator;
use super::requests::{FetchRequest, TopicResults};
use super::shard::GroupShard;
use super::shard::lost_tails::{Losses, Outdated};
use crate::client::ClientError;
use crate::cluster::decide::losses::is_given_up;
use crate::cluster::decide::rewinds::Rewind;
use crate::cluster::{MetadataImage, NO_LEADER};
use crate::peers::brokers::Brokers;
use crate::replica::ReplicaManager;
use crate::replica::partition::ReplicaError;
use crate::types::BrokerId;
use crate::types::topic_name::GROUP_METADATA_TOPIC;

const INTERVAL: Duration = Duration::from_secs(5);

/// A commit with an old leader epoch can make an offset outdated at any time. So one of this many rounds searches all.
const ROUNDS_PER_SEARCH: u64 = 12;

/// A start waits no longer for groups that do not load, or cannot store their fence.
const LOAD_TIMEOUT: Duration = Duration::from_secs(5);
const LOAD_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The way to the leaders of the partitions that groups read.
pub struct PartitionLeaders {
    pub replicas: Arc<ReplicaManager>,
    pub brokers: Brokers,
}

/// `None` if the leader does not know the epoch.
type EpochEnd = Result<Option<i64>, ResponseError>;

#[derive(Default)]
struct Answers {
    /// The offset of the first record after the losses.
    resumed_at: BTreeMap<Losses, i64>,
    /// Why a leader has not answered that may take new records meanwhile.
    failure: Option<String>,
    unreachable: Vec<BrokerId>,
}

impl Answers {
    fn add(&mut self, losses: Losses, answer: EpochEnd) {
        match answer {
            Ok(offset) => self.resumed_at.extend(offset.map(|offset| (losses, offset))),
            // It is offline, which must not keep the group from its other partitions.
            Err(ResponseError::KafkaStorageError) => {}
            Err(error) => self.failure = Some(format!("the leader of {} answers {error}", losses.id)),
        }
    }

    /// Adds what the leaders of offline partitions have reported before. That tells nothing about several losses,
    /// because a second unclean election can bring records back.
    fn add_reports(&mut self, image: &MetadataImage, outdated: &[Outdated]) {
        for &Outdated { losses, .. } in outdated.iter().filter(|one| one.losses.first == one.losses.last) {
            if let Some(offset) = image.resumption_after(&losses.id, losses.first - 1) {
                self.resumed_at.entry(losses).or_insert(offset);
            }
        }
    }
}

impl PartitionLeaders {
    async fn ask(&self, image: &MetadataImage, outdated: &[Outdated]) -> Answers {
        // A request can name each partition only once.
        let mut questions = BTreeMap::<_, BTreeMap<Losses, OffsetForLeaderPartition>>::new();
        for &Outdated { losses, ref key, .. } in outdated {
            let Some(state) = image.partition(&losses.id).filter(|state| state.leader != NO_LEADER) else { continue };
            let question = OffsetForLeaderPartition::default()
                .with_partition(key.partition)
                .with_current_leader_epoch(state.leader_epoch)
                .with_leader_epoch(losses.first - 1);
            questions.entry((state.leader, &key.topic, losses.first)).or_default().insert(losses, question);
        }

        let mut answers = Answers::default();
        for ((leader, topic, _), questions) in questions {
            if answers.unreachable.contains(&leader) {
                continue;
            }
            match self.epoch_ends(image, leader, topic, questions.values().cloned().collect()).await {
                Ok(ends) => questions.keys().zip(ends).for_each(|(losses, end)| answers.add(*losses, end)),
                Err(error) => {
                    answers.failure = Some(error.to_string());
                    answers.unreachable.push(leader);
                }
            }
        }
        answers
    }

    /// Asks one broker where leader epochs of a topic's partitions end. The answers have the order of the questions.
    pub(super) async fn epoch_ends(
        &self,
        image: &MetadataImage,
        leader: BrokerId,
        topic: &str,
        questions: Vec<OffsetForLeaderPartition>,
    ) -> Result<Vec<EpochEnd>, ClientError> {
        if leader == self.brokers.own_id {
            return Ok(questions.iter().map(|question| self.look_up(image, topic, question)).collect());
        }

        let topic = OffsetForLeaderTopic::default()
            .with_topic(TopicName(StrBytes::from_string(topic.to_owned())))
            .with_partitions(questions);
        let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
        let response = self.brokers.send_alone(leader, &request).await?;

        let ends = response.topics.iter().flat_map(|one| &one.partitions).map(|found| {
            let offset = Some(found.end_offset).filter(|offset| *offset >= 0);
            ResponseError::try_from_code(found.error_code).map_or(Ok(offset), Err)
        });
        Ok(ends.collect())
    }

    fn look_up(&self, image: &MetadataImage, topic: &str, question: &OffsetForLeaderPartition) -> EpochEnd {
        let topic_id = image.topic_id(topic).ok_or(ResponseError::UnknownTopicOrPartition)?;
        let look = || -> Result<_, ReplicaError> {
            let partition = self.replicas.hosted(topic_id, question.partition)?;
            partition.check_leader(question.current_leader_epoch)?;
            Ok(partition.epoch_end_for_consumer(image, question.leader_epoch)?.map(|(_, offset)| offset))
        };
        look().map_err(|error| match error {
            ReplicaError::Offline { .. } | ReplicaError::Store(_) | ReplicaError::Log(_) => {
                ResponseError::KafkaStorageError
            }
            _ => ResponseError::NotLeaderOrFollower,
        })
    }
}

/// The offsets that this request asks for, and that are from before a lost tail.
pub(super) fn outdated_among(shard: &GroupShard, group: &Arc<str>, request: &FetchRequest) -> Vec<Outdated> {
    let mut outdated = shard.outdated_offsets(Some(group));
    if let Some(topics) = &request.topics {
        outdated.retain(|Outdated { key, .. }| {
            topics.iter().any(|topic| topic.name == key.topic && topic.partitions.contains(&key.partition))
        });
    }
    outdated
}

impl GroupCoordinator {
    /// Returns the offsets that it has checked. `None` if no partition has lost its tail.
    ///
    /// # Errors
    /// `CoordinatorLoadInProgress` while a leader does not answer: all clients retry then.
    pub(super) async fn correct_before_fetch(
        &self,
        group: &Arc<str>,
        request: &FetchRequest,
    ) -> Result<Option<HashSet<Outdated>>, ResponseError> {
        if !self.environment.topics().image.has_lost_tails() {
            return Ok(None);
        }

        let partition = self.partition_for(group);
        let (group, request) = (Arc::clone(group), request.clone());
        let mut outdated = self.read(partition, move |shard| outdated_among(shard, &group, &request)).await?;
        let checked = outdated.iter().cloned().collect();

        // The others need no write now, which could fail.
        let answers = Box::pin(self.ask_leaders(&outdated)).await;
        outdated.retain(|one| answers.resumed_at.get(&one.losses).is_some_and(|offset| one.offset > *offset));

        match self.correct(partition, outdated, answers).await? {
            Some(_) => Err(ResponseError::CoordinatorLoadInProgress),
            None => Ok(Some(checked)),
        }
    }

    /// Corrects one group now. A new member calls it before it joins, or it would be fenced with the old ones.
    pub(super) async fn correct_group(&self, group_id: &str) {
        if !self.environment.topics().image.has_lost_tails() {
            return;
        }

        let partition = self.partition_for(group_id);
        let group = Arc::from(group_id);
        let outdated =
            self.read(partition, move |shard| shard.outdated_offsets(Some(&group))).await.unwrap_or_default();
        if !outdated.is_empty() {
            let answers = Box::pin(self.ask_leaders(&outdated)).await;
            // After a failure, the offsets stay outdated, and the next commit tries again.
            let _ = self.correct(partition, outdated, answers).await;
        }
    }

    /// Ends the wait of a commit that was refused because of a lost tail.
    pub(super) async fn correct_after_commit(&self, group_id: &str, results: &[TopicResults]) {
        let mut errors = results.iter().flat_map(|topic| &topic.partitions).filter_map(|(_, error)| *error);
        if errors.any(|error| error == ResponseError::CoordinatorLoadInProgress) {
            Box::pin(self.correct_group(group_id)).await;
        }
    }

    /// The only broker went back, and its committed offsets with it. So the metadata note no lost tail, and only running
    /// members are ahead. Each shard fences them as it loads.
    pub fn fence_at_load(&self, image: &MetadataImage, rewind: Rewind) {
        let partition_count = image.topic(GROUP_METADATA_TOPIC).map_or(0, |topic| topic.partition_count());
        *self.environment.rewinds.lock() = (0..partition_count).map(|partition| (partition, rewind)).collect();
    }

    /// Waits until [`Self::fence_at_load`] has its effect in the log. Returns false if that takes too long.
    pub async fn wait_until_fenced(&self) -> bool {
        let all_stored = async {
            // Not only the partitions that this broker leads now: the controller may still compare the logs.
            let partitions: Vec<i32> = self.environment.rewinds.lock().keys().copied().collect();
            for partition in partitions {
                while self.environment.rewinds.lock().contains_key(&partition) && !self.is_gone(partition) {
                    tokio::time::sleep(LOAD_POLL_INTERVAL).await;
                }
            }
        };
        // A shard that loads later still fences its members.
        tokio::time::timeout(LOAD_TIMEOUT, all_stored).await.is_ok()
    }

    /// Whether the partition is deleted, or another broker leads it. The cluster may have grown after the backup.
    /// Or its log directory is missing: if that comes back from the backup, that start fences again.
    fn is_gone(&self, partition: i32) -> bool {
        self.leaders.as_ref().is_some_and(|PartitionLeaders { brokers, .. }| {
            let image = brokers.cluster.image();
            let state = image.topic(GROUP_METADATA_TOPIC).and_then(|topic| topic.partition(partition));
            state.is_none_or(|state| {
                (state.has_leader() && state.leader != brokers.own_id) || is_given_up(state, brokers.own_id)
            })
        })
    }

    /// Runs for ever.
    pub async fn keep_correcting_offsets(self: Arc<Self>) {
        // The image with which each shard was last found to have no outdated offset.
        let mut checked = BTreeMap::<i32, Arc<MetadataImage>>::new();
        let mut logged = None;
        for round in (0..ROUNDS_PER_SEARCH).cycle() {
            tokio::time::sleep(INTERVAL).await;
            let image = Arc::clone(&self.environment.topics().image);
            let before = std::mem::take(&mut checked);
            if !image.has_lost_tails() {
                continue;
            }

            let mut failure = None;
            for partition in self.runtime.partitions() {
                let outdated = match before.get(&partition) {
                    Some(before) if before.has_same_lost_tails(&image) && round > 0 => Ok(Vec::new()),
                    _ => self.read(partition, |shard| shard.outdated_offsets(None)).await,
                };
                // After an error of the shard, the next round tries again.
                match outdated {
                    Ok(outdated) if outdated.is_empty() => drop(checked.insert(partition, Arc::clone(&image))),
                    Ok(outdated) => {
                        let answers = self.ask_leaders(&outdated).await;
                        failure = self.correct(partition, outdated, answers).await.unwrap_or(None).or(failure);
                    }
                    Err(_) => {}
                }
            }

            if let Some(error) = failure.as_ref().filter(|_| logged.is_none()) {
                warn!(%error, "cannot correct the committed offsets of a partition that may have lost records yet; its consumers wait at their start");
            }
            logged = failure;
        }
    }

    async fn ask_leaders(&self, outdated: &[Outdated]) -> Answers {
        let image = Arc::clone(&self.environment.topics().image);
        let mut answers = match &self.leaders {
            Some(leaders) => leaders.ask(&image, outdated).await,
            None => Answers::default(),
        };
        // After a failure, consumers wait for the leader. It also knows whether its log start has passed that offset.
        if answers.failure.is_none() {
            answers.add_reports(&image, outdated);
        }
        answers
    }

    /// Returns why some offset must not be used yet.
    async fn correct(
        &self,
        partition: i32,
        outdated: Vec<Outdated>,
        answers: Answers,
    ) -> Result<Option<String>, ResponseError> {
        let Answers { resumed_at, mut failure, .. } = answers;
        self.write_at(partition, move |shard, effects| {
            for one in outdated {
                let group = Arc::clone(&one.key.group);
                if let Some(&offset) = resumed_at.get(&one.losses)
                    && !shard.correct_offset(one, offset, effects)
                {
                    failure = Some(format!("an open transaction has offsets of the group {group}"));
                }
            }
            Ok(failure)
        })
        .await
    }
}

#[cfg(test)]
mod tests;
