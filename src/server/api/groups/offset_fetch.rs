//! OffsetFetch v0-10: the committed offsets of one group, from v8 on of several (KIP-709). From v10 on, topics have ids (KIP-848).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopics;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse, TopicName};
use std::collections::HashMap;
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::NONE;
use crate::api::request::group_strings::{copied, copied_option, str_bytes};
use crate::api::request::repeats;
use crate::cluster::MetadataImage;
use crate::group::requests::{FetchRequest, FetchTopic, FetchedOffset, FetchedTopic};
use crate::security::acl::Operation;

/// First version with several groups.
const BATCHED_VERSION: i16 = 8;
/// First version in which topics have ids instead of names.
const TOPIC_ID_VERSION: i16 = 10;
/// First version with an error for the whole response, and with "all topics".
const GROUP_ERROR_VERSION: i16 = 2;
/// librdkafka's own number for "begin at the committed offset" (`RD_KAFKA_OFFSET_STORED`).
const ASK_AGAIN: i64 = -1000;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let require_stable = request.require_stable;
    let access = Access::to_read(broker, context);
    if context.api_version < BATCHED_VERSION {
        let image = broker.cluster.image();
        let topics = request.topics.map(|topics| {
            let known = topics.into_iter().map(|topic| by_name(&image, &topic.name, topic.partition_indexes));
            limit_repeats(known.collect())
        });
        return fetch_alone(broker, context, &access, &copied(&request.group_id), topics, require_stable).await;
    }
    let mut response = OffsetFetchResponse::default();
    for group in repeats::limit(request.groups, |group| group.group_id.clone()) {
        let image = broker.cluster.image();
        let (mut unknown, mut refused) = (Vec::new(), Vec::new());
        let topics = group.topics.map(|topics| {
            let known = limit_repeats(named(&image, context.api_version, &topics, &mut unknown));
            allowed(&access, known, &mut refused)
        });
        let named_topics = topics.is_some();
        let answered = OffsetFetchResponseGroup::default();
        let may_ask_again = topics.clone().filter(|_| context.connection.is_librdkafka());
        let asked = FetchRequest {
            member_id: copied_option(group.member_id.as_ref()),
            member_epoch: group.member_epoch,
            topics,
            require_stable,
        };
        let fetched = match access.check(Operation::Describe, Resource::Group(&group.group_id)) {
            Ok(()) => broker.groups.fetch_offsets(&group.group_id, asked).await,
            Err(error) => Err(error),
        };
        let answered = match fetched {
            Ok(fetched) => {
                let shown =
                    for_client(context, fetched).into_iter().filter(|topic| named_topics || shows(&access, topic));
                let told = shown.chain(refused).filter_map(|topic| one_of_many(&image, context.api_version, topic));
                answered.with_topics(told.chain(unknown).collect())
            }
            Err(error) => {
                let again = to_ask_again(may_ask_again, error).into_iter();
                let told = again.filter_map(|topic| one_of_many(&image, context.api_version, topic)).collect();
                answered.with_error_code(error.code()).with_topics(told)
            }
        };
        response.groups.push(answered.with_group_id(group.group_id));
    }
    response
}

/// Four bytes in the request can ask for four KiB of an offset's metadata.
fn limit_repeats(topics: Vec<FetchTopic>) -> Vec<FetchTopic> {
    let mut counters: HashMap<Arc<str>, repeats::Counter<i32>> = HashMap::new();
    let limit = |mut topic: FetchTopic| {
        let counter = counters.entry(Arc::clone(&topic.name)).or_default();
        topic.partitions.retain(|index| counter.admits(*index));
        topic
    };
    topics.into_iter().map(limit).collect()
}

/// The topics that the caller may describe. The others become answers.
fn allowed(access: &Access<'_>, topics: Vec<FetchTopic>, refused: &mut Vec<FetchedTopic>) -> Vec<FetchTopic> {
    if access.is_unlimited() {
        return topics;
    }
    let is_allowed = |topic: &FetchTopic| access.allows(Operation::Describe, Resource::Topic(&topic.name));
    let (allowed, others): (Vec<_>, Vec<_>) = topics.into_iter().partition(is_allowed);
    refused.extend(others.into_iter().map(|topic| failed_topic(topic, ResponseError::TopicAuthorizationFailed)));
    allowed
}

/// Whether a topic that the caller has not named belongs into its answer.
fn shows(access: &Access<'_>, topic: &FetchedTopic) -> bool {
    access.shows(Operation::Describe, Resource::Topic(&topic.name))
}

async fn fetch_alone(
    broker: &Arc<Broker>,
    context: &RequestContext,
    access: &Access<'_>,
    group_id: &str,
    topics: Option<Vec<FetchTopic>>,
    require_stable: bool,
) -> OffsetFetchResponse {
    let response = OffsetFetchResponse::default();
    let mut refused = Vec::new();
    let asked = topics.clone().map(|topics| allowed(access, topics, &mut refused));
    let fetched = match access.check(Operation::Describe, Resource::Group(group_id)) {
        Ok(()) => broker.groups.fetch_offsets(group_id, FetchRequest::from_outside(asked, require_stable)).await,
        Err(error) => Err(error),
    };
    match fetched {
        Ok(fetched) => {
            let shown =
                for_client(context, fetched).into_iter().filter(|topic| topics.is_some() || shows(access, topic));
            response.with_topics(shown.chain(refused).map(alone).collect())
        }
        Err(error) if context.api_version >= GROUP_ERROR_VERSION => {
            let told = match context.connection.is_librdkafka() {
                true => to_ask_again(topics, error),
                false => with_passing_error(topics, error),
            };
            response.with_error_code(error.code()).with_topics(told.into_iter().map(alone).collect())
        }
        Err(error) => {
            let failed = topics.unwrap_or_default().into_iter().map(|topic| failed_topic(topic, error));
            response.with_topics(failed.map(alone).collect())
        }
    }
}

/// If its assignment changes while it waits for a transaction, librdkafka takes the offset beside that error. With Kafka's
/// -1, it would follow `auto.offset.reset`.
fn for_client(context: &RequestContext, mut fetched: Vec<FetchedTopic>) -> Vec<FetchedTopic> {
    if context.connection.is_librdkafka() {
        let partitions = fetched.iter_mut().flat_map(|topic| &mut topic.partitions);
        for unstable in partitions.filter(|one| one.error == Some(ResponseError::UnstableOffsetCommit)) {
            unstable.offset = ASK_AGAIN;
        }
    }
    fetched
}

/// What librdkafka must find beside the error of a group whose coordinator has moved, or is not ready. Kafka names no partitions then, and librdkafka asks again only
/// for those that are named: its consumer would never begin to read them (<https://github.com/confluentinc/librdkafka/issues/5586>).
fn to_ask_again(topics: Option<Vec<FetchTopic>>, error: ResponseError) -> Vec<FetchedTopic> {
    if !matches!(error, ResponseError::NotCoordinator | ResponseError::CoordinatorLoadInProgress) {
        return Vec::new();
    }
    let again = |index| {
        let error = Some(ResponseError::UnstableOffsetCommit);
        FetchedOffset { offset: ASK_AGAIN, ..FetchedOffset::none(index, error) }
    };
    let topic = |topic: FetchTopic| FetchedTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(again).collect(),
    };
    topics.unwrap_or_default().into_iter().map(topic).collect()
}

/// aiokafka reads only the errors of partitions, and takes one that is not named for one without an offset. With
/// Kafka's answer, it would follow `auto.offset.reset`.
fn with_passing_error(topics: Option<Vec<FetchTopic>>, error: ResponseError) -> Vec<FetchedTopic> {
    let error = match error {
        ResponseError::NotCoordinator | ResponseError::CoordinatorLoadInProgress => error,
        // aiokafka tries again only after those two.
        ResponseError::CoordinatorNotAvailable => ResponseError::NotCoordinator,
        _ => return Vec::new(),
    };
    topics.unwrap_or_default().into_iter().map(|topic| failed_topic(topic, error)).collect()
}

/// Without an error for the whole response, every partition gets it.
fn failed_topic(topic: FetchTopic, error: ResponseError) -> FetchedTopic {
    let partitions = topic.partitions.into_iter().map(|index| FetchedOffset::none(index, Some(error))).collect();
    FetchedTopic { name: topic.name, partitions }
}

fn alone(topic: FetchedTopic) -> OffsetFetchResponseTopic {
    let partition = |fetched: FetchedOffset| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(fetched.partition)
            .with_committed_offset(fetched.offset)
            .with_committed_leader_epoch(fetched.leader_epoch)
            .with_metadata(Some(str_bytes(&fetched.metadata)))
            .with_error_code(fetched.error.map_or(NONE, |error| error.code()))
    };
    OffsetFetchResponseTopic::default()
        .with_name(TopicName(str_bytes(&topic.name)))
        .with_partitions(topic.partitions.into_iter().map(partition).collect())
}

fn by_name(image: &MetadataImage, name: &str, partitions: Vec<i32>) -> FetchTopic {
    FetchTopic { name: Arc::from(name), topic_id: image.topic_id(name).unwrap_or_default(), partitions }
}

/// The topics with their names. Those of ids that no topic has become answers.
fn named(
    image: &MetadataImage,
    version: i16,
    topics: &[OffsetFetchRequestTopics],
    unknown: &mut Vec<OffsetFetchResponseTopics>,
) -> Vec<FetchTopic> {
    let mut known = Vec::with_capacity(topics.len());
    for topic in topics {
        let partitions = topic.partition_indexes.clone();
        let id = (version >= TOPIC_ID_VERSION).then_some(topic.topic_id);
        match id.map(|id| image.topic_name(&id).map(|name| (Arc::clone(name), id)).ok_or(id)) {
            None => known.push(by_name(image, &topic.name, partitions)),
            Some(Ok((name, topic_id))) => known.push(FetchTopic { name, topic_id, partitions }),
            Some(Err(topic_id)) => {
                let nameless = FetchTopic { name: Arc::from(""), topic_id, partitions };
                let failed = failed_topic(nameless, ResponseError::UnknownTopicId);
                unknown.push(told_partitions(failed.partitions).with_topic_id(topic_id));
            }
        }
    }
    known
}

/// `None` for a topic that has to be told by its id, and has none any more.
fn one_of_many(image: &MetadataImage, version: i16, topic: FetchedTopic) -> Option<OffsetFetchResponseTopics> {
    let partitions = told_partitions(topic.partitions);
    if version >= TOPIC_ID_VERSION {
        return Some(partitions.with_topic_id(image.topic_id(&topic.name)?));
    }
    Some(partitions.with_name(TopicName(str_bytes(&topic.name))))
}

fn told_partitions(partitions: Vec<FetchedOffset>) -> OffsetFetchResponseTopics {
    let partition = |fetched: FetchedOffset| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(fetched.partition)
            .with_committed_offset(fetched.offset)
            .with_committed_leader_epoch(fetched.leader_epoch)
            .with_metadata(Some(str_bytes(&fetched.metadata)))
            .with_error_code(fetched.error.map_or(NONE, |error| error.code()))
    };
    OffsetFetchResponseTopics::default().with_partitions(partitions.into_iter().map(partition).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn librdkafka_is_told_to_ask_again_only_when_that_helps() {
        let topics =
            || Some(vec![FetchTopic { name: "t".into(), topic_id: uuid::Uuid::nil(), partitions: vec![3, 5] }]);
        let again = to_ask_again(topics(), ResponseError::NotCoordinator);
        let told = |one: &FetchedOffset| (one.partition, one.offset, one.error);
        let unstable = Some(ResponseError::UnstableOffsetCommit);
        assert_eq!(
            again[0].partitions.iter().map(told).collect::<Vec<_>>(),
            [(3, -1000, unstable), (5, -1000, unstable)]
        );
        assert!(to_ask_again(topics(), ResponseError::GroupAuthorizationFailed).is_empty());
        assert!(to_ask_again(None, ResponseError::NotCoordinator).is_empty());
    }
}
