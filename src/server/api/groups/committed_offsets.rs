//! What OffsetCommit and TxnOffsetCommit have in common: the topics of a request, and the result of each partition.

use indexmap::IndexMap;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::TopicName;
use std::sync::Arc;
use uuid::Uuid;

use crate::api::request::access::{Access, Resource};
use crate::api::request::error_code::NONE;
use crate::api::request::group_strings::copied;
use crate::cluster::MetadataImage;
use crate::group::requests::{CommitPartition, CommitTopic, TopicResults};
use crate::security::acl::Operation;

/// A topic as the client names it: by id in newer versions (KIP-848, KIP-1319), by name before.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TopicKey {
    Id(Uuid),
    Name(Arc<str>),
}

impl TopicKey {
    pub fn new(id: Option<Uuid>, name: &TopicName) -> Self {
        id.map_or_else(|| Self::Name(copied(name)), Self::Id)
    }
}

/// Results by topic, in the order of the request.
#[derive(Default)]
pub struct Results(IndexMap<TopicKey, Vec<(i32, Option<ResponseError>)>>);

impl Results {
    /// A topic of the request with those of its partitions that exist. The others get an error, and so does a topic that the caller may not read.
    pub fn existing(
        &mut self,
        image: &MetadataImage,
        access: &Access<'_>,
        id: Option<Uuid>,
        name: &TopicName,
        asked: impl ExactSizeIterator<Item = CommitPartition>,
    ) -> Option<CommitTopic> {
        let key = || TopicKey::new(id, name);
        let topic = id.map_or_else(|| image.topic(name), |id| image.topic_by_id(&id));
        let is_allowed = || {
            let name = topic.map_or(name.as_str(), |topic| &topic.name);
            access.allows(Operation::Read, Resource::Topic(name))
        };
        let unknown = match topic {
            None if id.is_some() => ResponseError::UnknownTopicId,
            _ if !is_allowed() => {
                self.refuse(key(), asked.map(|partition| partition.index), ResponseError::TopicAuthorizationFailed);
                return None;
            }
            _ => ResponseError::UnknownTopicOrPartition,
        };
        let mut partitions = Vec::with_capacity(asked.len());
        for partition in asked {
            if topic.is_some_and(|topic| topic.partition(partition.index).is_some()) {
                partitions.push(partition);
            } else {
                self.0.entry(key()).or_default().push((partition.index, Some(unknown)));
            }
        }
        match topic {
            Some(topic) if !partitions.is_empty() => {
                Some(CommitTopic { name: Arc::clone(&topic.name), topic_id: topic.id, partitions })
            }
            Some(_) => None,
            // The response contains the topic even without partitions.
            None => {
                self.0.entry(key()).or_default();
                None
            }
        }
    }

    /// The same error for all of these partitions.
    pub fn refuse(&mut self, topic: TopicKey, partitions: impl Iterator<Item = i32>, error: ResponseError) {
        self.0.entry(topic).or_default().extend(partitions.map(|index| (index, Some(error))));
    }

    /// Adds the coordinator's answer. An error is that of every partition, because responses have no error of their own.
    pub fn add(&mut self, named: Named, answer: Result<Vec<TopicResults>, ResponseError>) {
        match answer {
            // In the order of the request's topics.
            Ok(committed) => {
                for ((topic, _), TopicResults { partitions, .. }) in named.0.into_iter().zip(committed) {
                    self.0.entry(topic).or_default().extend(partitions);
                }
            }
            Err(error) => {
                for (topic, partitions) in named.0 {
                    self.0.entry(topic).or_default().extend(partitions.into_iter().map(|index| (index, Some(error))));
                }
            }
        }
    }

    /// Makes the topics of a response. `partition` gets an index and an error code.
    pub fn into_topics<P, T>(self, partition: impl Fn(i32, i16) -> P, topic: impl Fn(TopicKey, Vec<P>) -> T) -> Vec<T> {
        let partition =
            |(index, error): (i32, Option<ResponseError>)| partition(index, error.map_or(NONE, |error| error.code()));
        let of_topic =
            |(key, partitions): (TopicKey, Vec<_>)| topic(key, partitions.into_iter().map(partition).collect());
        self.0.into_iter().map(of_topic).collect()
    }
}

/// The topics that the coordinator gets, as the client names them, with their partitions.
pub struct Named(Vec<(TopicKey, Vec<i32>)>);

impl Named {
    pub fn new(topics: &[CommitTopic], by_id: bool) -> Self {
        let key = |topic: &CommitTopic| match by_id {
            true => TopicKey::Id(topic.topic_id),
            false => TopicKey::Name(Arc::clone(&topic.name)),
        };
        let partitions = |topic: &CommitTopic| topic.partitions.iter().map(|partition| partition.index).collect();
        Self(topics.iter().map(|topic| (key(topic), partitions(topic))).collect())
    }
}
