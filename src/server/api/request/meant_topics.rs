//! The ids that Ottla's tools and console add to requests that name topics only by name ([`TOPIC_ID_TAG`]).

use bytes::Bytes;
use kafka_protocol::ResponseError;
use std::collections::{BTreeMap, HashMap};

use crate::cluster::{ApiError, MetadataImage};
use crate::protocol::messages::TOPIC_ID_TAG;

/// The ids in one request, by the topic's name.
#[derive(Clone)]
pub struct MeantTopics(HashMap<String, Vec<u8>>);

impl MeantTopics {
    /// Takes the name and the tagged fields of each topic.
    pub fn of<'a>(topics: impl Iterator<Item = (&'a str, &'a BTreeMap<i32, Bytes>)>) -> Self {
        let ids = topics.filter_map(|(name, fields)| Some((name.to_owned(), fields.get(&TOPIC_ID_TAG)?.to_vec())));
        Self(ids.collect())
    }

    /// Use the image on which the request is carried out. A topic that is missing there passes.
    ///
    /// # Errors
    /// `InconsistentTopicId` if another topic has the name.
    pub fn check(&self, image: &MetadataImage, name: &str) -> Result<(), ApiError> {
        match (self.0.get(name), image.topic_id(name)) {
            (Some(meant), Some(found)) if meant != found.as_bytes() => {
                let why = format!("topic {name} was deleted and created again meanwhile");
                Err(ApiError::new(ResponseError::InconsistentTopicId, why))
            }
            _ => Ok(()),
        }
    }
}
