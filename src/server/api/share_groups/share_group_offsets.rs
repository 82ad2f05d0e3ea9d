//! DescribeShareGroupOffsets v0-1, AlterShareGroupOffsets v0 and DeleteShareGroupOffsets v0 (KIP-932): the positions of
//! share groups, for administrators.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use uuid::Uuid;

use super::share_answers::offers_share_groups;
use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::repeats;
use crate::client::offsets::{LATEST, Partition, list_once};
use crate::group::consumer::GroupError;
use crate::protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, OffsetOfPartition, OffsetsOfGroup,
    OffsetsOfGroupRequest, OffsetsOfTopic,
};
use crate::security::acl::Operation;
use crate::share::groups::Described;
use crate::types::BrokerId;

fn check(broker: &Broker, allowed: Result<(), GroupError>, group_id: &str) -> Result<(), GroupError> {
    if !offers_share_groups(broker) {
        return Err(GroupError::new(ResponseError::UnsupportedVersion, "The version of API is not supported."));
    }
    allowed?;
    if group_id.is_empty() { Err(ResponseError::InvalidGroupId.into()) } else { Ok(()) }
}

fn explained(error: ResponseError) -> GroupError {
    GroupError::new(error, error.to_string())
}

fn message(error: GroupError) -> Option<StrBytes> {
    Some(error.message).filter(|message| !message.is_empty()).map(StrBytes::from_string)
}

/// Kafka's messages.
const NO_PARTITION: &str = "This server does not host this topic-partition.";
const FORBIDDEN: &str = "Topic authorization failed.";
const NO_OFFSETS: &str = "There is no offset information to delete.";

pub async fn describe(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let access = Access::to_read(broker, context);
    let mut response = DescribeShareGroupOffsetsResponse::default();
    for group in repeats::limit(request.groups, |group| group.group_id.clone()) {
        let group_id = group.group_id.clone();
        let described = described(broker, &access, group).await.unwrap_or_else(|error| {
            context.refused(error.code, &group_id, &error);
            let error_message = Some(error.message).filter(|message| !message.is_empty());
            OffsetsOfGroup { error_code: error.code.code(), error_message, ..OffsetsOfGroup::default() }
        });
        response.groups.push(OffsetsOfGroup { group_id, ..described });
    }
    response
}

/// The ends of the partitions that the group has a position in. Leaves out those whose leader does not answer.
async fn ends(broker: &Broker, described: &[Described]) -> BTreeMap<(Uuid, i32), i64> {
    let image = broker.cluster.image();
    let (mut ends, mut elsewhere) = (BTreeMap::new(), BTreeMap::<BrokerId, BTreeMap<Partition, i64>>::new());
    for id in described.iter().filter(|(_, progress)| progress.is_ok()).map(|(id, _)| id) {
        let Some(topic) = image.topic_by_id(&id.topic_id) else { continue };
        let Some(state) = topic.partition(id.partition) else { continue };
        if state.leader != broker.id {
            elsewhere.entry(state.leader).or_default().insert((topic.name.to_string(), id.partition), LATEST);
        } else if let Some(partition) = broker.replicas.partition(id.topic_id, id.partition) {
            ends.insert((id.topic_id, id.partition), partition.high_watermark());
        }
    }
    let Some(brokers) = &broker.share_groups.states.brokers else { return ends };
    for (leader, partitions) in elsewhere {
        let asked = async { list_once(&*brokers.connection(leader).await?, &partitions, false).await };
        let found = asked.await.unwrap_or_else(|error| {
            tracing::debug!(leader, %error, "the lag of a share group is not known");
            BTreeMap::new()
        });
        ends.extend(
            found
                .into_iter()
                .filter_map(|((topic, partition), end)| Some(((image.topic_id(&topic)?, partition), end.ok()?))),
        );
    }
    ends
}

async fn described(
    broker: &Arc<Broker>,
    access: &Access<'_>,
    group: OffsetsOfGroupRequest,
) -> Result<OffsetsOfGroup, GroupError> {
    let allowed = access.check(Operation::Describe, Resource::Group(&group.group_id));
    check(broker, allowed.map_err(GroupError::from), &group.group_id)?;
    let image = broker.cluster.image();
    let mut topics: Vec<OffsetsOfTopic> = Vec::new();
    let mut wanted = group.topics.is_some().then(Vec::new);
    let failed = |partition_index: i32, error: ResponseError| OffsetOfPartition {
        partition_index,
        start_offset: -1,
        lag: -1,
        error_code: error.code(),
        ..OffsetOfPartition::default()
    };
    let names_topics = group.topics.is_some();
    for topic in group.topics.into_iter().flatten() {
        if let Err(error) = access.check(Operation::Describe, Resource::Topic(&topic.topic_name)) {
            let refused = |index| OffsetOfPartition { error_message: Some(error.to_string()), ..failed(index, error) };
            let partitions = topic.partitions.into_iter().map(refused).collect();
            topics.push(OffsetsOfTopic { topic_name: topic.topic_name, partitions, ..OffsetsOfTopic::default() });
            continue;
        }
        match (image.topic_id(&topic.topic_name), &mut wanted) {
            (Some(topic_id), Some(wanted)) => {
                wanted.extend(topic.partitions.iter().map(|partition| (topic_id, *partition)))
            }
            _ => {
                // As in Kafka, this is no error.
                let unknown = |partition_index: i32| OffsetOfPartition {
                    partition_index,
                    start_offset: -1,
                    lag: -1,
                    ..OffsetOfPartition::default()
                };
                let partitions = topic.partitions.into_iter().map(unknown).collect();
                topics.push(OffsetsOfTopic { topic_name: topic.topic_name, partitions, ..OffsetsOfTopic::default() });
            }
        }
    }
    let mut described = broker.share_groups.describe_offsets(&group.group_id, wanted).await?;
    if !names_topics && !access.is_unlimited() {
        described.retain(|(id, _)| {
            let name = image.topic_name(&id.topic_id);
            name.is_some_and(|name| access.shows(Operation::Describe, Resource::Topic(name)))
        });
    }
    let ends = ends(broker, &described).await;
    for (id, progress) in described {
        let end = ends.get(&(id.topic_id, id.partition)).copied();
        let partition = match progress {
            Ok(progress) => OffsetOfPartition {
                partition_index: id.partition,
                start_offset: progress.start_offset,
                leader_epoch: progress.leader_epoch,
                lag: end.and_then(|end| progress.lag(end)).unwrap_or(-1),
                ..OffsetOfPartition::default()
            },
            Err(error) => failed(id.partition, error),
        };
        match topics.iter_mut().find(|topic| topic.topic_id == id.topic_id) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(OffsetsOfTopic {
                topic_id: id.topic_id,
                topic_name: image.topic_name(&id.topic_id).map_or_else(String::new, |name| name.to_string()),
                partitions: vec![partition],
            }),
        }
    }
    Ok(OffsetsOfGroup { topics, ..OffsetsOfGroup::default() })
}

pub async fn alter(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    altered(broker, context, request).await.unwrap_or_else(|error| {
        let code = error.code.code();
        AlterShareGroupOffsetsResponse::default().with_error_code(code).with_error_message(message(error))
    })
}

async fn altered(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> Result<AlterShareGroupOffsetsResponse, GroupError> {
    let access = &Access::of(broker, context);
    let allowed = access.check(Operation::Read, Resource::Group(&request.group_id));
    check(broker, allowed.map_err(explained), &request.group_id)?;
    let image = broker.cluster.image();
    let mut forbidden = HashSet::new();
    for topic in &request.topics {
        if !access.allows(Operation::Read, Resource::Topic(&topic.topic_name)) {
            forbidden.insert(topic.topic_name.clone());
        }
    }
    let known = |topic: &TopicName, partition: i32| {
        let found = image.topic(topic).filter(|found| found.partition(partition).is_some());
        found.filter(|_| !forbidden.contains(topic)).map(|found| found.id)
    };
    let mut offsets: Vec<(Uuid, i32, i64)> = Vec::new();
    for topic in &request.topics {
        let there = topic.partitions.iter().filter_map(|partition| {
            Some((
                known(&topic.topic_name, partition.partition_index)?,
                partition.partition_index,
                partition.start_offset,
            ))
        });
        offsets.extend(there);
    }
    let setting = broker.share_groups.set_offsets(&request.group_id, offsets);
    let mut results = context.while_client_stays(setting).await??.into_iter();
    let mut responses = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let partitions = topic.partitions.iter().map(|partition| {
            let answer =
                AlterShareGroupOffsetsResponsePartition::default().with_partition_index(partition.partition_index);
            match known(&topic.topic_name, partition.partition_index) {
                Some(_) => match results.next().unwrap_or(Err(ResponseError::CoordinatorNotAvailable)) {
                    Ok(()) => answer,
                    Err(error) => answer.with_error_code(error.code()),
                },
                None if forbidden.contains(&topic.topic_name) => answer
                    .with_error_code(ResponseError::TopicAuthorizationFailed.code())
                    .with_error_message(Some(StrBytes::from_static_str(FORBIDDEN))),
                None => answer
                    .with_error_code(ResponseError::UnknownTopicOrPartition.code())
                    .with_error_message(Some(StrBytes::from_static_str(NO_PARTITION))),
            }
        });
        let partitions = partitions.collect();
        responses.push(
            AlterShareGroupOffsetsResponseTopic::default()
                .with_topic_id(image.topic_id(&topic.topic_name).unwrap_or_default())
                .with_topic_name(topic.topic_name)
                .with_partitions(partitions),
        );
    }
    Ok(AlterShareGroupOffsetsResponse::default().with_responses(responses))
}

pub async fn delete(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    deleted(broker, context, request).await.unwrap_or_else(|error| {
        let code = error.code.code();
        DeleteShareGroupOffsetsResponse::default().with_error_code(code).with_error_message(message(error))
    })
}

async fn deleted(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: DeleteShareGroupOffsetsRequest,
) -> Result<DeleteShareGroupOffsetsResponse, GroupError> {
    let access = &Access::of(broker, context);
    let allowed = access.check(Operation::Delete, Resource::Group(&request.group_id));
    check(broker, allowed.map_err(explained), &request.group_id)?;
    let may_read = |name: &TopicName| access.allows(Operation::Read, Resource::Topic(name));
    let (allowed, forbidden): (Vec<_>, Vec<_>) =
        request.topics.into_iter().partition(|topic| may_read(&topic.topic_name));
    request.topics = allowed;
    let forbidden = forbidden.into_iter().map(|topic| {
        DeleteShareGroupOffsetsResponseTopic::default()
            .with_topic_name(topic.topic_name)
            .with_error_code(ResponseError::TopicAuthorizationFailed.code())
            .with_error_message(Some(StrBytes::from_static_str(FORBIDDEN)))
    });
    let image = broker.cluster.image();
    let begun = broker.groups.share_topics(&request.group_id).await?;
    let is_there = |topic_id: &Uuid| begun.ids().any(|known| known == *topic_id);
    let ids: Vec<Option<Uuid>> =
        request.topics.iter().map(|topic| image.topic_id(&topic.topic_name).filter(is_there)).collect();
    let ending = broker.share_groups.end_topics(&request.group_id, Some(ids.iter().copied().flatten().collect()));
    context.while_client_stays(ending).await??;
    let responses = request.topics.into_iter().zip(ids).map(|(topic, topic_id)| {
        let exists = image.topic_id(&topic.topic_name).is_some();
        let answer = DeleteShareGroupOffsetsResponseTopic::default().with_topic_name(topic.topic_name);
        match topic_id {
            Some(topic_id) => answer.with_topic_id(topic_id),
            None => answer
                .with_error_code(ResponseError::UnknownTopicOrPartition.code())
                .with_error_message(Some(StrBytes::from_static_str(if exists { NO_OFFSETS } else { NO_PARTITION }))),
        }
    });
    Ok(DeleteShareGroupOffsetsResponse::default().with_responses(responses.chain(forbidden).collect()))
}
