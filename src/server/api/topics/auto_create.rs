//! Creates topics that clients use before they exist (Kafka's `AutoTopicCreationManager`). User topics get the brokers'
//! defaults, internal topics get their own settings.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

use super::create_topics;
use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::NONE;
use crate::cluster::ApiError;
use crate::coordinator::internal_topic::{creatable, most_replicas};
use crate::types::topic_name::validate_topic_name;

/// How long a request waits for the creation. Kafka does not wait at all. Here it takes a few milliseconds.
const WAIT: Duration = Duration::from_millis(500);

/// Starts to create the topics whose names are valid, and waits for them for a moment. Failures, including a topic that
/// exists by now, are only logged: the caller looks the topics up again.
pub async fn create(broker: &Arc<Broker>, context: &RequestContext, names: Vec<TopicName>) {
    let config = broker.config();
    let most = most_replicas(&broker.cluster, &config);
    let wanted: Vec<CreatableTopic> = names
        .into_iter()
        .filter(|name| validate_topic_name(name.as_str()).is_ok())
        .map(|name| creatable(&config, name, most))
        .collect();
    if wanted.is_empty() {
        return;
    }
    let deadline = Instant::now() + WAIT;
    let timeout_ms = i32::try_from(WAIT.as_millis()).unwrap_or(i32::MAX);
    let request = CreateTopicsRequest::default().with_topics(wanted.clone()).with_timeout_ms(timeout_ms);
    // The topics count for the client's quota.
    let created = match timeout_at(deadline, broker.quorum_leader.ask(&request, 7, context.caller())).await {
        Ok(Some(answer)) => Ok(answer.topics),
        Ok(None) => {
            let quota = broker.quotas.mutations(context, true).quota();
            create_topics::create(broker, wanted, false, deadline, quota).await
        }
        Err(_) => Err(ApiError::bare(ResponseError::RequestTimedOut)),
    };
    match created {
        Ok(results) => {
            for result in results {
                let (topic, error) = (result.name.as_str(), result.error_code);
                if error == NONE {
                    tracing::info!(topic, "created a topic because a client used it");
                } else {
                    let message = result.error_message.as_deref().unwrap_or_default();
                    tracing::debug!(topic, error, message, "did not create the topic that a client used");
                }
            }
        }
        Err(error) => tracing::warn!(?error, "cannot create the topics that a client used"),
    }
}
