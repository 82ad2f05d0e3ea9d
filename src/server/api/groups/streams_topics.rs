//! Creates the internal topics of Kafka Streams applications, and remembers why one could not be created.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::NONE;
use crate::api::topics::create_topics;
use crate::cluster::ApiError;
use crate::cluster::decide::PartitionQuota;
use crate::peers::leader::Caller;

/// How long one creation may take.
const PATIENCE: Duration = Duration::from_secs(30);
/// The version of CreateTopics between brokers.
const CREATE_TOPICS_VERSION: i16 = 7;
/// Maximum number of topics that are remembered.
const MAX_TOPICS: usize = 10_000;
/// Maximum number of failures in a message.
const MOST_NAMED: usize = 3;

enum Attempt {
    Running,
    /// No other attempt begins before this time.
    Failed {
        why: String,
        until: Instant,
    },
}

#[derive(Default)]
pub struct StreamsTopics(Mutex<HashMap<TopicName, Attempt>>);

impl StreamsTopics {
    /// Starts to create topics, and does not wait for them. Returns why earlier attempts have failed, if they did so in
    /// the last `memory`.
    pub fn create(
        &self,
        broker: &Arc<Broker>,
        context: &RequestContext,
        mut wanted: Vec<CreatableTopic>,
        memory: Duration,
    ) -> Option<String> {
        if wanted.is_empty() {
            return None;
        }
        let mut attempts = self.0.lock();
        let now = Instant::now();
        attempts.retain(|_, attempt| !matches!(attempt, Attempt::Failed { until, .. } if *until <= now));
        let failures = wanted.iter().filter_map(|topic| match attempts.get(&topic.name)? {
            Attempt::Running => None,
            Attempt::Failed { why, .. } => Some(format!("{} ({why})", topic.name.as_str())),
        });
        let failures: Vec<String> = failures.collect();
        wanted.retain(|topic| !attempts.contains_key(&topic.name));
        wanted.truncate(MAX_TOPICS.saturating_sub(attempts.len()));
        attempts.extend(wanted.iter().map(|topic| (topic.name.clone(), Attempt::Running)));
        drop(attempts);
        if !wanted.is_empty() {
            let broker = Arc::clone(broker);
            let (client, client_id) = (context.connection.client_address, Arc::clone(&context.client_id));
            let principal = context.principal.clone();
            let quota = broker.quotas.mutations(context, true).quota();
            tokio::spawn(async move {
                let names: Vec<TopicName> = wanted.iter().map(|topic| topic.name.clone()).collect();
                let caller = Caller {
                    client: Some(client),
                    client_id: &client_id,
                    principal: principal.as_deref(),
                    ..Caller::NODE
                };
                let created = ask(&broker, caller, wanted, quota).await;
                broker.streams_topics.note(&names, created, memory);
            });
        }
        (!failures.is_empty()).then(|| {
            let more = failures.len().saturating_sub(MOST_NAMED);
            let shown = failures.into_iter().take(MOST_NAMED).collect::<Vec<_>>().join(", ");
            if more == 0 { shown } else { format!("{shown} and {more} more") }
        })
    }

    fn note(&self, names: &[TopicName], created: Result<Vec<CreatableTopicResult>, ApiError>, memory: Duration) {
        let why = |error: &ApiError| error.message.clone().unwrap_or_else(|| error.error.to_string());
        let of_all = created.as_ref().err().map(why);
        let results = created.unwrap_or_default();
        let until = Instant::now() + memory;
        let mut attempts = self.0.lock();
        for name in names {
            let result = results.iter().find(|result| result.name == *name && result.error_code != NONE);
            let of_one = result.map(|result| match &result.error_message {
                Some(message) if !message.is_empty() => message.to_string(),
                _ => {
                    ResponseError::try_from_code(result.error_code).map_or_else(String::new, |error| error.to_string())
                }
            });
            match of_one.or_else(|| of_all.clone()) {
                None => {
                    tracing::info!(topic = name.as_str(), "created a topic for a Kafka Streams application");
                    attempts.remove(name);
                }
                Some(why) => {
                    tracing::warn!(topic = name.as_str(), why, "cannot create a topic for a Kafka Streams application");
                    attempts.insert(name.clone(), Attempt::Failed { why, until });
                }
            }
        }
    }
}

/// The topics count for the client's quota.
async fn ask(
    broker: &Arc<Broker>,
    caller: Caller<'_>,
    wanted: Vec<CreatableTopic>,
    quota: PartitionQuota,
) -> Result<Vec<CreatableTopicResult>, ApiError> {
    let deadline = Instant::now() + PATIENCE;
    let timeout_ms = i32::try_from(PATIENCE.as_millis()).unwrap_or(i32::MAX);
    let request = CreateTopicsRequest::default().with_topics(wanted.clone()).with_timeout_ms(timeout_ms);
    match timeout_at(deadline, broker.quorum_leader.ask(&request, CREATE_TOPICS_VERSION, caller)).await {
        Ok(Some(answer)) => Ok(answer.topics),
        Ok(None) => create_topics::create(broker, wanted, false, deadline, quota).await,
        Err(_) => Err(ApiError::bare(ResponseError::RequestTimedOut)),
    }
}
