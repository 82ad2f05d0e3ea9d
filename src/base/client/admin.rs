//! Admin requests: topics, leaders and configurations. Requests for offsets are in `offsets.rs`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use kafka_protocol::messages::{
    CreateTopicsRequest, DescribeConfigsRequest, DescribeTopicPartitionsRequest, MetadataRequest, MetadataResponse,
    TopicName,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

use super::offsets::Partition;
use super::{Client, ClientError, ServerError, To};

/// Resource types of DescribeConfigs.
pub const TOPIC_RESOURCE: i8 = 2;
pub const BROKER_RESOURCE: i8 = 4;

pub fn text(value: impl Into<String>) -> StrBytes {
    StrBytes::from_string(value.into())
}

pub fn topic_name(name: impl Into<String>) -> TopicName {
    TopicName(text(name))
}

/// Asks for these topics without creating them.
pub fn metadata_request(topics: impl IntoIterator<Item = impl Into<String>>) -> MetadataRequest {
    let topic = |name| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
    let topics = topics.into_iter().map(topic).collect();
    MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(false)
}

#[derive(Clone, Debug)]
pub struct Listing {
    pub name: String,
    pub id: Uuid,
    pub is_internal: bool,
}

/// All topics, sorted by name.
pub async fn list_topics(client: &Client) -> Result<Vec<Listing>, ClientError> {
    let request = MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false);
    let answer: MetadataResponse = client.send(&To::Any, &request).await?;
    let listing = answer.topics.into_iter().filter_map(|topic| {
        Some(Listing { name: topic.name?.to_string(), id: topic.topic_id, is_internal: topic.is_internal })
    });
    let mut listing: Vec<Listing> = listing.collect();
    listing.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    Ok(listing)
}

#[derive(Clone, Debug)]
pub struct PartitionDescription {
    pub index: i32,
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
    /// Eligible leader replicas (KIP-966); `None` if the cluster does not say.
    pub eligible: Option<Vec<i32>>,
    pub last_known_eligible: Option<Vec<i32>>,
}

#[derive(Clone, Debug)]
pub struct Description {
    pub name: String,
    pub id: Uuid,
    /// Sorted by index.
    pub partitions: Vec<PartitionDescription>,
}

/// Describes topics, in the order of `names`. Each request asks for at most `limit` partitions.
///
/// # Errors
/// An error of the client, or the cluster's error for the first topic that it cannot describe.
pub async fn describe_topics(client: &Client, names: &[String], limit: i32) -> Result<Vec<Description>, ClientError> {
    let mut found: BTreeMap<String, Description> = BTreeMap::new();
    let mut cursor: Option<Cursor> = None;
    // The protocol requires a sorted list.
    let mut sorted: Vec<&String> = names.iter().collect();
    sorted.sort_unstable();
    loop {
        let left = sorted
            .iter()
            .filter(|name| cursor.as_ref().is_none_or(|cursor| name.as_str() >= cursor.topic_name.as_str()));
        let topics = left.map(|name| TopicRequest::default().with_name(topic_name(name.as_str()))).collect();
        let request = DescribeTopicPartitionsRequest::default()
            .with_topics(topics)
            .with_response_partition_limit(limit)
            .with_cursor(cursor.clone());
        let answer = match client.send(&To::Any, &request).await {
            Err(ClientError::Unsupported { .. }) => return describe_by_metadata(client, names).await,
            other => other?,
        };
        for topic in answer.topics {
            let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
            ServerError::check(topic.error_code, None)?;
            let ids =
                |nodes: Vec<kafka_protocol::messages::BrokerId>| nodes.into_iter().map(|id| id.0).collect::<Vec<_>>();
            let partitions = topic.partitions.into_iter().map(|partition| PartitionDescription {
                index: partition.partition_index,
                leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
                replicas: ids(partition.replica_nodes),
                in_sync: ids(partition.isr_nodes),
                eligible: partition.eligible_leader_replicas.map(ids),
                last_known_eligible: partition.last_known_elr.map(ids),
            });
            let new = || Description { name: name.clone(), id: topic.topic_id, partitions: Vec::new() };
            found.entry(name.clone()).or_insert_with(new).partitions.extend(partitions);
        }
        match answer.next_cursor {
            Some(next) => {
                let next =
                    Cursor::default().with_topic_name(next.topic_name).with_partition_index(next.partition_index);
                // Stop if the broker makes no progress.
                if cursor.as_ref() == Some(&next) {
                    break;
                }
                cursor = Some(next);
            }
            None => break,
        }
    }
    in_order(found, names)
}

/// For brokers before Kafka 3.8.
async fn describe_by_metadata(client: &Client, names: &[String]) -> Result<Vec<Description>, ClientError> {
    let answer = client.send(&To::Any, &metadata_request(names.iter().map(String::as_str))).await?;
    let mut found = BTreeMap::new();
    for topic in answer.topics {
        ServerError::check(topic.error_code, None)?;
        let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
        let partitions = topic.partitions.into_iter().map(|partition| PartitionDescription {
            index: partition.partition_index,
            leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
            replicas: partition.replica_nodes.into_iter().map(|id| id.0).collect(),
            in_sync: partition.isr_nodes.into_iter().map(|id| id.0).collect(),
            eligible: None,
            last_known_eligible: None,
        });
        found.insert(name.clone(), Description { name, id: topic.topic_id, partitions: partitions.collect() });
    }
    in_order(found, names)
}

fn in_order(mut found: BTreeMap<String, Description>, names: &[String]) -> Result<Vec<Description>, ClientError> {
    let mut described = Vec::with_capacity(names.len());
    for name in names {
        let Some(mut description) = found.remove(name) else {
            return Err(ServerError::new(ResponseError::UnknownTopicOrPartition).into());
        };
        description.partitions.sort_unstable_by_key(|partition| partition.index);
        described.push(description);
    }
    Ok(described)
}

/// The leader of each partition of a topic, or the reason why there is none.
pub type Leaders = BTreeMap<i32, Result<i32, ServerError>>;

/// The leaders of each topic's partitions, or the cluster's error for the topic.
pub async fn leaders_of_topics(
    client: &Client,
    topics: &BTreeSet<String>,
) -> Result<BTreeMap<String, Result<Leaders, ServerError>>, ClientError> {
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let answer = client.send(&To::Any, &metadata_request(topics.iter().map(String::as_str))).await?;
    let found = answer.topics.into_iter().filter_map(|topic| {
        let leader = |partition: &MetadataResponsePartition| match partition.leader_id.0 {
            leader @ 0.. => Ok(leader),
            _ => Err(ServerError::from_code(partition.error_code, None)
                .unwrap_or_else(|| ServerError::new(ResponseError::LeaderNotAvailable))),
        };
        let leaders = || topic.partitions.iter().map(|of| (of.partition_index, leader(of))).collect();
        let outcome = ServerError::check(topic.error_code, None).map(|()| leaders());
        Some((topic.name.as_ref()?.to_string(), outcome))
    });
    Ok(found.collect())
}

/// The leader of each partition, or the reason why there is none. Partitions that the answer does not contain are left
/// out.
pub async fn leaders(
    client: &Client,
    partitions: &BTreeSet<Partition>,
) -> Result<BTreeMap<Partition, Result<i32, ServerError>>, ClientError> {
    let names = partitions.iter().map(|(topic, _)| topic.clone()).collect();
    let topics = leaders_of_topics(client, &names).await?;
    let leader = |partition: &Partition| {
        let leader = match topics.get(&partition.0)? {
            Ok(leaders) => leaders.get(&partition.1).cloned(),
            Err(error) => Some(Err(error.clone())),
        };
        let unknown = || Err(ServerError::new(ResponseError::UnknownTopicOrPartition));
        Some((partition.clone(), leader.unwrap_or_else(unknown)))
    };
    Ok(partitions.iter().filter_map(leader).collect())
}

/// Creates a topic.
pub async fn create_topic(client: &Client, topic: CreatableTopic, timeout: Duration) -> Result<(), ClientError> {
    let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms);
    let answer = client.send(&To::Controller, &request).await?;
    for result in answer.topics {
        ServerError::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}

/// Sources of values in DescribeConfigs.
pub mod source {
    pub const TOPIC: i8 = 1;
    pub const BROKER: i8 = 2;
    pub const BROKER_DEFAULT: i8 = 3;
    const STATIC_BROKER: i8 = 4;
    pub const DEFAULT: i8 = 5;
    const BROKER_LOGGER: i8 = 6;
    pub const CLIENT_METRICS: i8 = 7;
    pub const GROUP: i8 = 8;

    /// Java's names.
    pub fn name(source: i8) -> &'static str {
        match source {
            TOPIC => "DYNAMIC_TOPIC_CONFIG",
            BROKER => "DYNAMIC_BROKER_CONFIG",
            BROKER_DEFAULT => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            STATIC_BROKER => "STATIC_BROKER_CONFIG",
            DEFAULT => "DEFAULT_CONFIG",
            BROKER_LOGGER => "DYNAMIC_BROKER_LOGGER_CONFIG",
            CLIENT_METRICS => "DYNAMIC_CLIENT_METRICS_CONFIG",
            GROUP => "DYNAMIC_GROUP_CONFIG",
            _ => "UNKNOWN",
        }
    }
}

/// Java's `isDefault`.
pub fn is_default(entry: &DescribeConfigsResourceResult) -> bool {
    entry.config_source == source::DEFAULT
}

/// The configurations of resources of one type, in the order of `names`. Asks a broker for its own configuration.
///
/// # Errors
/// An error of the client, or the cluster's error for the first resource that it cannot describe.
pub async fn describe_configs(
    client: &Client,
    resource_type: i8,
    names: &[String],
    with_synonyms: bool,
) -> Result<Vec<Vec<DescribeConfigsResourceResult>>, ClientError> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let to = match (resource_type, names) {
        // Only the broker itself knows these.
        (BROKER_RESOURCE | 8, [name]) if !name.is_empty() => name.parse().map_or(To::Any, To::Broker),
        _ => To::Any,
    };
    let resources = names.iter().map(|name| {
        let resource = DescribeConfigsResource::default().with_resource_type(resource_type);
        resource.with_resource_name(text(name.as_str())).with_configuration_keys(None)
    });
    let request =
        DescribeConfigsRequest::default().with_resources(resources.collect()).with_include_synonyms(with_synonyms);
    let answer = client.send(&to, &request).await?;
    let mut found = BTreeMap::new();
    for result in answer.results {
        ServerError::check(result.error_code, result.error_message.as_deref())?;
        found.insert(result.resource_name.to_string(), result.configs);
    }
    Ok(names.iter().map(|name| found.remove(name).unwrap_or_default()).collect())
}
