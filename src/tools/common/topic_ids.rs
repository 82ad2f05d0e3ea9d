//! The ids of topics. Unlike a name, an id never passes to a topic that is created later.

use kafka_protocol::messages::MetadataResponse;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

use crate::client::{Client, ClientError, To, admin};

pub type TopicIds = BTreeMap<String, Uuid>;

/// Leaves out the topics that do not exist, that the user may not describe, or that have no id (before Kafka 2.8).
pub async fn look_up(client: &Client, names: BTreeSet<&str>) -> Result<TopicIds, ClientError> {
    if names.is_empty() {
        return Ok(TopicIds::new());
    }

    Ok(in_answer(client.send(&To::Any, &admin::metadata_request(names)).await?))
}

pub fn in_answer(answer: MetadataResponse) -> TopicIds {
    let with_id = answer.topics.into_iter().filter(|topic| !topic.topic_id.is_nil());
    with_id.filter_map(|topic| Some((topic.name?.to_string(), topic.topic_id))).collect()
}
