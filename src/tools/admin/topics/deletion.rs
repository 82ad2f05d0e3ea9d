//! Deletes topics. It never repeats a request by name, because a new topic may have the name by then.

use kafka_protocol::ResponseError::{UnknownTopicId, UnknownTopicOrPartition};
use kafka_protocol::messages::DeleteTopicsRequest;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use uuid::Uuid;

use super::timeout_ms;
use crate::Fault;
use crate::client::admin::topic_name;
use crate::client::{Client, Connection, ServerError, To};
use crate::common::topic_ids::{self, TopicIds};

/// The first version of DeleteTopics that has ids (KIP-516).
const BY_ID_VERSION: i16 = 6;

/// Deletes the topics that have these names now.
pub(crate) async fn delete_named(client: &Client, names: &[String]) -> Result<(), Fault> {
    let ids = topic_ids::look_up(client, names.iter().map(String::as_str).collect()).await?;
    delete(client, names, &ids).await
}

/// Deletes by id if all these topics have one, and the broker can do that.
pub(super) async fn delete(client: &Client, names: &[String], ids: &TopicIds) -> Result<(), Fault> {
    let connection = client.retry("DeleteTopics", async || client.connection(&To::Controller).await).await?;
    let version = connection.version_of::<DeleteTopicsRequest>(BY_ID_VERSION)?;
    let ids: Option<Vec<Uuid>> = names.iter().map(|name| ids.get(name).copied()).collect();
    let request = DeleteTopicsRequest::default().with_timeout_ms(timeout_ms(client));

    match ids {
        Some(ids) if version == BY_ID_VERSION => by_id(client, request, ids).await,
        _ => once_by_name(&connection, version, request, names).await,
    }
}

async fn by_id(client: &Client, request: DeleteTopicsRequest, ids: Vec<Uuid>) -> Result<(), Fault> {
    let topics = ids.into_iter().map(|id| DeleteTopicState::default().with_name(None).with_topic_id(id));
    let request = request.with_topics(topics.collect());
    let mut times_sent = 0;
    let attempt = async || {
        let connection = client.connection(&To::Controller).await?;
        times_sent += 1;
        connection.send(&request, BY_ID_VERSION).await
    };
    let answer = client.retry("DeleteTopics", attempt).await?;

    for result in answer.responses {
        match ServerError::from_code(result.error_code, result.error_message.as_deref()) {
            None => {}
            // The request whose answer was lost has deleted it.
            Some(error) if error.code == UnknownTopicId && times_sent > 1 => {}
            // Somebody else was faster. Kafka's tool deletes by name, so scripts know this error.
            Some(error) if error.code == UnknownTopicId => return Err(ServerError::new(UnknownTopicOrPartition).into()),
            Some(error) => return Err(error.into()),
        }
    }
    Ok(())
}

async fn once_by_name(
    connection: &Connection,
    version: i16,
    request: DeleteTopicsRequest,
    names: &[String],
) -> Result<(), Fault> {
    let names = names.iter().map(|name| topic_name(name.as_str()));
    let request = match version >= BY_ID_VERSION {
        true => request.with_topics(names.map(|name| DeleteTopicState::default().with_name(Some(name))).collect()),
        false => request.with_topic_names(names.collect()),
    };
    let answer = connection.send(&request, version).await.map_err(|error| match error.is_transient() {
        true => Fault::thrown(format!("{error}. The topics may be deleted. List them before you try again.")),
        false => error.into(),
    })?;

    for result in answer.responses {
        ServerError::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}
