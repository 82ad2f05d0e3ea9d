//! Binds a preview to its topics. A topic that is deleted and created again has the same name, but another id.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

use crate::cluster::Topic;
use crate::protocol::messages::topic_id_fields;
use crate::types::id::{uuid_from_text, uuid_text};
use crate::{Fault, FaultKind, Visit};

/// In JSON and in a query, it has the form that Kafka's tools show.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TopicId(Uuid);

impl TopicId {
    pub(super) fn of(topic: &Topic) -> Self {
        Self(topic.id)
    }

    /// Refuses if this id no longer has the name, as far as this node knows. It checks no right.
    pub(super) fn check_has_name(self, visit: &Visit, name: &str) -> Result<(), Fault> {
        match visit.broker().cluster.image().topic(name) {
            Some(topic) => check_previewed(topic, Some(self)),
            None => Err(FaultKind::NotFound.because(format!("there is no topic {name}"))),
        }
    }
}

/// For a topic in one of Kafka's requests, so that the node that carries it out checks the id.
pub(super) fn tagged_fields(id: Option<TopicId>) -> BTreeMap<i32, Bytes> {
    topic_id_fields(id.map(|id| id.0))
}

/// Refuses a topic that is not the one of the preview. A script that has made no preview names no id.
pub(super) fn check_previewed(topic: &Topic, previewed: Option<TopicId>) -> Result<(), Fault> {
    if previewed.is_some_and(|previewed| previewed.0 != topic.id) {
        let why = format!("topic {} was deleted and created again since the preview: make a new preview", topic.name);
        return Err(FaultKind::Conflict.because(why));
    }
    Ok(())
}

impl TryFrom<String> for TopicId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        uuid_from_text(&text).map(Self).ok_or("that is no topic id: take it from topic_ids of a dry run")
    }
}

impl From<TopicId> for String {
    fn from(id: TopicId) -> Self {
        uuid_text(id.0)
    }
}
