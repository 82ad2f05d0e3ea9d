//! Kafka Streams deletes the records of a repartition topic up to the offset that it has last committed. It keeps that
//! offset in memory, and repeats the request. After a lost tail, unread records have these offsets. So such a purge goes
//! no further than the offset that the application's group has now.
//!
//! DeleteRecords names no group. But Streams names its topics and its admin client in a fixed way.

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;

use crate::api::Broker;
use crate::client::calls::{AnsweredBy, Call, CallError, Needs, Tag};
use crate::group::requests::{FetchRequest, FetchTopic};
use crate::replica::Partition;
use crate::types::topic_name::{GROUP_METADATA_TOPIC, is_repartition_topic};
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

/// One request can name many partitions, and transactions need the same connections.
static TURNS: Semaphore = Semaphore::const_new(16);

/// Asks a coordinator for the offsets of some groups in one partition.
#[derive(Serialize, Deserialize)]
pub struct GroupOffsets {
    group_ids: Vec<String>,
    id: TopicIdPartition,
    /// What the partition's leader knows. A coordinator that knows less would give an uncorrected offset.
    leader_epoch: LeaderEpoch,
    last_loss: Option<LeaderEpoch>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupOffset {
    At(i64),
    Absent,
    /// The coordinator cannot tell now.
    Unknown,
}

impl Call for GroupOffsets {
    const TAG: Tag = Tag::GroupOffsets;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = Vec<GroupOffset>;
}

pub fn is_purge(client_id: &str, topic: &str) -> bool {
    client_id.ends_with("-admin") && is_repartition_topic(topic)
}

/// Why a purge is refused with this error.
pub fn reason(error: ResponseError) -> &'static str {
    match error {
        ResponseError::PolicyViolation => {
            "this looks like a purge of Kafka Streams, but no group whose id begins the topic's name has an offset there. \
             To delete the records anyway, use a client id that does not end with -admin"
        }
        _ => "a purge of Kafka Streams must wait until the coordinator of its group answers",
    }
}

/// How far a purge up to `offset` may go.
pub async fn limit(broker: &Broker, partition: &Partition, offset: i64) -> Result<i64, ResponseError> {
    if offset <= partition.start_offset() {
        return Ok(offset);
    }

    let _turn = TURNS.acquire().await;
    let image = broker.cluster.image();
    let mut by_coordinator = BTreeMap::<BrokerId, Vec<String>>::new();
    let groups_topic = image.topic(GROUP_METADATA_TOPIC);
    for group_id in possible_groups(partition.topic()) {
        if let Some(state) = groups_topic.and_then(|topic| topic.partition(broker.groups.partition_for(group_id))) {
            by_coordinator.entry(state.leader).or_default().push(group_id.to_owned());
        }
    }

    let id = partition.id();
    let (leader_epoch, last_loss) = (partition.leadership().leader_epoch, image.last_lost_tail(&id));
    let questions = by_coordinator.into_iter().map(|(coordinator, group_ids)| {
        ask(broker, coordinator, GroupOffsets { group_ids, id, leader_epoch, last_loss })
    });
    limit_by(&join_all(questions).await.concat(), offset)
}

/// The topic's name begins with the application's id, which is also that of its group. Both can have hyphens.
fn possible_groups(topic: &str) -> impl Iterator<Item = &str> {
    topic.match_indices('-').map(|(at, _)| &topic[..at]).filter(|group_id| !group_id.is_empty())
}

/// The highest offset counts, so that no other group keeps the application from purging.
fn limit_by(answers: &[GroupOffset], offset: i64) -> Result<i64, ResponseError> {
    let committed = |answer: &GroupOffset| if let GroupOffset::At(offset) = answer { Some(*offset) } else { None };
    match answers.iter().filter_map(committed).max() {
        Some(committed) if committed >= offset => Ok(offset),
        _ if answers.contains(&GroupOffset::Unknown) => Err(ResponseError::RequestTimedOut),
        Some(committed) => Ok(committed),
        // Streams purges only what it has committed. So a restore has taken the commit back.
        None => Err(ResponseError::PolicyViolation),
    }
}

async fn ask(broker: &Broker, coordinator: BrokerId, question: GroupOffsets) -> Vec<GroupOffset> {
    if coordinator == broker.id {
        return answer(broker, question).await;
    }

    let Some(brokers) = broker.replicas.brokers() else { return vec![GroupOffset::Unknown] };
    match brokers.call(coordinator, &question).await {
        Ok(offsets) => offsets,
        // A coordinator of 0.2.0 does not correct its offsets either.
        Err(CallError::Unknown) => vec![GroupOffset::At(i64::MAX)],
        Err(_) => vec![GroupOffset::Unknown],
    }
}

pub async fn answer(broker: &Broker, question: GroupOffsets) -> Vec<GroupOffset> {
    let GroupOffsets { group_ids, id, leader_epoch, last_loss } = question;
    let image = Arc::clone(&broker.groups.environment().topics().image);
    let is_current = image.last_lost_tail(&id) >= last_loss
        && image.partition(&id).is_some_and(|state| state.has_leader() && state.leader_epoch >= leader_epoch);
    let Some(name) = image.topic_name(&id.topic_id).filter(|_| is_current) else {
        return vec![GroupOffset::Unknown; group_ids.len()];
    };

    let topic = FetchTopic { name: Arc::clone(name), topic_id: id.topic_id, partitions: vec![id.partition] };
    join_all(group_ids.iter().map(|group_id| offset_of(broker, group_id, topic.clone()))).await
}

async fn offset_of(broker: &Broker, group_id: &str, topic: FetchTopic) -> GroupOffset {
    let request = FetchRequest::from_outside(Some(vec![topic]), false);
    let fetched = broker.groups.fetch_offsets(group_id, request).await.unwrap_or_default();
    match fetched.first().and_then(|topic| topic.partitions.first()).filter(|one| one.error.is_none()) {
        Some(one) if one.offset >= 0 => GroupOffset::At(one.offset),
        Some(_) => GroupOffset::Absent,
        None => GroupOffset::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::GroupOffset::{Absent, At, Unknown};
    use super::*;

    #[test]
    fn each_beginning_of_the_name_may_be_the_group() {
        assert_eq!(Vec::from_iter(possible_groups("my-app-words-repartition")), ["my", "my-app", "my-app-words"]);
    }

    #[test]
    fn the_topics_of_foreign_key_joins_are_purged_too() {
        for topic in ["app-j-subscription-response-topic", "app-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0006-topic"] {
            assert!(is_purge("app-1-admin", topic), "{topic}");
        }
        assert!(!is_purge("app-1-admin", "app-store-changelog"));
    }

    #[test]
    fn a_silent_coordinator_matters_only_if_no_group_is_far_enough() {
        assert_eq!(limit_by(&[Unknown, At(3), At(12)], 10), Ok(10));
        assert_eq!(limit_by(&[Unknown, At(3)], 10), Err(ResponseError::RequestTimedOut));
        assert_eq!(limit_by(&[Absent, At(3), At(7)], 10), Ok(7));
        assert_eq!(limit_by(&[Absent], 10), Err(ResponseError::PolicyViolation));
    }
}
