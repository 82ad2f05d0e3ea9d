//! Prepares the cluster for a workload: topics, leaders, offsets and producer ids.

use kafka_protocol::ResponseError::{
    self, CoordinatorLoadInProgress, CoordinatorNotAvailable, LeaderNotAvailable, NotCoordinator, NotLeaderOrFollower,
    TopicAlreadyExists, UnknownLeaderEpoch, UnknownTopicOrPartition,
};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{DescribeGroupsRequest, GroupId, InitProducerIdRequest};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::BenchError;
use super::payload::Numbered;
use crate::client::admin::{create_topic, metadata_request, text, topic_name};
use crate::client::offsets::{LATEST, list_from};
use crate::client::{Client, ClientError, ServerError, To};

/// Errors for a new partition whose leader does not know it yet.
const NOT_LED_YET: [ResponseError; 4] =
    [UnknownTopicOrPartition, LeaderNotAvailable, NotLeaderOrFollower, UnknownLeaderEpoch];
/// Errors of a new broker that has no producer ids or no groups yet.
const NOT_READY_YET: [ResponseError; 2] = [CoordinatorLoadInProgress, CoordinatorNotAvailable];
/// The maximum time to create a topic.
const CREATION_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum time until new partitions have leaders.
const LEADERS_WITHIN: Duration = Duration::from_secs(60);
const ASK_AGAIN: Duration = Duration::from_millis(5);

/// Partitions by leader.
pub type ByLeader = BTreeMap<i32, Vec<i32>>;

/// Creates a topic if it does not exist, and waits until all of its partitions have leaders. Returns the time in
/// milliseconds, or `None` if the topic existed.
pub async fn make_topic(
    client: &Client,
    topic: &str,
    partitions: i32,
    configs: &[String],
) -> Result<Option<f64>, BenchError> {
    let mut entries = Vec::new();
    for config in configs {
        let (key, value) = config
            .split_once('=')
            .ok_or_else(|| BenchError::Wrong(format!("--topic-config {config} must have the form KEY=VALUE")))?;
        entries.push(CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
    }
    let wanted = CreatableTopic::default()
        .with_name(topic_name(topic))
        .with_num_partitions(partitions)
        .with_replication_factor(-1)
        .with_configs(entries);
    let begun = Instant::now();
    let is_new = match create_topic(client, wanted, CREATION_TIMEOUT).await {
        Ok(()) => true,
        Err(ClientError::Server(error)) if error.code == TopicAlreadyExists => false,
        Err(ClientError::Server(error)) => {
            return Err(BenchError::Refused { what: format!("topic {topic} was not created"), error });
        }
        Err(error) => return Err(error.into()),
    };
    for (leader, partitions) in leaders(client, topic).await? {
        // The metadata may name leaders that do not know it themselves yet.
        offsets(client, leader, topic, &partitions, LATEST).await?;
    }
    Ok(is_new.then(|| begun.elapsed().as_secs_f64() * 1e3))
}

/// Waits until all partitions have leaders.
///
/// # Errors
/// [`BenchError::Refused`] after a minute, or an error of the client.
pub async fn leaders(client: &Client, topic: &str) -> Result<ByLeader, BenchError> {
    let deadline = Instant::now() + LEADERS_WITHIN;
    let request = metadata_request([topic]);
    loop {
        let answer = client.send(&To::Any, &request).await?;
        let mut found = ByLeader::new();
        let mut code = 0;
        for topic in answer.topics {
            code = topic.error_code;
            for partition in topic.partitions {
                if partition.error_code != 0 {
                    code = partition.error_code;
                }
                found.entry(partition.leader_id.0).or_default().push(partition.partition_index);
            }
        }
        if code == 0 && !found.is_empty() && !found.contains_key(&-1) {
            found.values_mut().for_each(|partitions| partitions.sort_unstable());
            return Ok(found);
        }
        if Instant::now() > deadline {
            BenchError::check(code, || format!("topic {topic}"))?;
            return Err(BenchError::Wrong(format!("topic {topic} has partitions without a leader")));
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// The offsets of one broker's partitions, at [`LATEST`] or [`EARLIEST`](crate::client::offsets::EARLIEST).
pub async fn offsets(
    client: &Client,
    leader: i32,
    topic: &str,
    partitions: &[i32],
    at: i64,
) -> Result<BTreeMap<i32, i64>, BenchError> {
    let timestamps = partitions.iter().map(|index| ((topic.to_owned(), *index), at)).collect();
    let deadline = Instant::now() + LEADERS_WITHIN;
    loop {
        let listed = list_from(client, leader, &timestamps).await?;
        let offsets: Result<BTreeMap<i32, i64>, (i32, ServerError)> = listed
            .into_iter()
            .map(|((_, index), outcome)| outcome.map(|offset| (index, offset)).map_err(|error| (index, error)))
            .collect();
        match offsets {
            Ok(offsets) => return Ok(offsets),
            Err((_, error)) if NOT_LED_YET.contains(&error.code) && Instant::now() < deadline => {
                tokio::time::sleep(ASK_AGAIN).await;
            }
            Err((index, error)) => return Err(BenchError::Refused { what: format!("{topic}-{index}"), error }),
        }
    }
}

/// Waits until a group has a coordinator that serves it. A new broker must create the topic for groups first.
pub async fn await_coordinator(client: &Client, group: &str) -> Result<(), BenchError> {
    let deadline = Instant::now() + LEADERS_WITHIN;
    let request = DescribeGroupsRequest::default().with_groups(vec![GroupId(text(group))]);
    loop {
        let code = match client.connection(&To::Group(group.to_owned())).await {
            Ok(connection) => {
                let answer =
                    connection.send(&request, connection.version_of::<DescribeGroupsRequest>(i16::MAX)?).await?;
                answer.groups.first().and_then(|group| ResponseError::try_from_code(group.error_code))
            }
            Err(ClientError::NoSuchBroker { .. }) => Some(CoordinatorNotAvailable),
            Err(error) => return Err(error.into()),
        };
        let serves = !code.is_some_and(|code| NOT_READY_YET.contains(&code) || code == NotCoordinator);
        if serves || Instant::now() > deadline {
            return Ok(());
        }
        client.forget_coordinator(group);
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// Gets a producer id for an idempotent producer.
pub async fn producer(client: &Client) -> Result<Numbered, BenchError> {
    let request = InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(60_000);
    let deadline = Instant::now() + LEADERS_WITHIN;
    loop {
        let answer = client.send(&To::Any, &request).await?;
        let refusal = ResponseError::try_from_code(answer.error_code);
        if refusal.is_some_and(|code| NOT_READY_YET.contains(&code)) && Instant::now() < deadline {
            tokio::time::sleep(ASK_AGAIN).await;
            continue;
        }
        BenchError::check(answer.error_code, || "cannot get a producer id".to_owned())?;
        return Ok(Numbered {
            producer_id: answer.producer_id.0,
            producer_epoch: answer.producer_epoch,
            sequence: 0,
            is_transactional: false,
        });
    }
}
