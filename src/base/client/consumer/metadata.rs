//! Follows the metadata of the consumer's topics: partitions and leaders.

use kafka_protocol::ResponseError::{InvalidTopicException, TopicAuthorizationFailed};
use kafka_protocol::messages::MetadataRequest;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::super::admin::metadata_request;
use super::super::{Client, ClientError, ServerError, To};
use super::{ConsumeError, Leaders, Shared, Subscription};

/// Internal topics of Kafka.
pub(super) const INTERNAL: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];
/// How soon to ask again for a missing topic.
const MISSING: Duration = Duration::from_millis(500);

/// Refreshes the metadata when something is stale, and every `metadata.max.age.ms`.
pub(super) async fn follow(shared: Arc<Shared>, client: Arc<Client>) {
    loop {
        let outcome = ask(&shared, &client).await;
        let complete = matches!(outcome, Ok(true));
        {
            let mut state = shared.state.lock();
            match outcome {
                Ok(_) => state.trouble = None,
                Err(error) => {
                    client.forget_view();
                    client.tell_trouble(&error);
                    if matches!(error, ClientError::NotLetIn { .. }) {
                        state.error.get_or_insert(ConsumeError::Client(error.clone()));
                    }
                    state.trouble = Some(error);
                }
            }
            state.stale = !complete;
        }
        shared.news.notify_all();
        shared.polls.notify_one();
        shared.look();
        let pause = if complete { shared.config.metadata_max_age } else { MISSING };
        let _ = tokio::time::timeout(pause, shared.metadata.notified()).await;
        // Many tasks can notice the same stale leader at once.
        tokio::time::sleep(shared.config.retry_backoff.min(Duration::from_millis(100))).await;
    }
}

/// Returns whether all topics have all their leaders.
async fn ask(shared: &Shared, client: &Client) -> Result<bool, ClientError> {
    let connection = client.connection(&To::Any).await?;
    let version = connection.version_of::<MetadataRequest>(i16::MAX)?;
    let named = shared.named_topics();
    let request = match &named {
        Some(names) => metadata_request(names).with_allow_auto_topic_creation(shared.config.create_topics),
        None => MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false),
    };
    let answer = connection.send(&request, version).await?;
    client.forget_view();
    let mut found: BTreeMap<String, Leaders> = BTreeMap::new();
    let mut complete = true;
    for topic in answer.topics {
        let Some(name) = topic.name.map(|name| name.to_string()) else { continue };
        if !is_read(shared, &name, topic.is_internal) {
            continue;
        }
        match ServerError::from_code(topic.error_code, None) {
            None => {}
            // Retrying does not help.
            Some(ServerError { code: code @ (InvalidTopicException | TopicAuthorizationFailed), .. }) => {
                let message = match code {
                    InvalidTopicException => format!("Invalid topics: [{name}]"),
                    _ => format!("Not authorized to access topics: [{name}]"),
                };
                shared.fail(ConsumeError::Server(ServerError { code, message }));
                continue;
            }
            Some(_) => {
                complete = false;
                continue;
            }
        }
        let leaders: Leaders = topic
            .partitions
            .iter()
            .map(|partition| (partition.partition_index, (partition.leader_id.0, partition.leader_epoch)))
            .collect();
        complete &= leaders.values().all(|(leader, _)| *leader >= 0);
        shared.state.lock().note_topic_id(&name, topic.topic_id);
        found.insert(name, leaders);
    }
    shared.state.lock().topics = found;
    Ok(complete)
}

fn is_read(shared: &Shared, topic: &str, is_internal: bool) -> bool {
    match &shared.subscription {
        Subscription::Pattern(pattern) => {
            let hidden = shared.config.exclude_internal && (is_internal || INTERNAL.contains(&topic));
            !hidden && pattern.is_match(topic)
        }
        _ => true,
    }
}
