//! CreateTopics v0-7 (KIP-4, KIP-464, KIP-525). Answers when this broker serves the new partitions; Kafka does not wait
//! for that.

use indexmap::IndexSet;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, TopicName};
use std::collections::HashSet;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::decision::{deadline, within};
use crate::api::request::error_code::NONE;
use crate::cluster::ApiError;
use crate::cluster::decide::PartitionQuota;
use crate::cluster::decide::topics::not_created;
use crate::security::acl::Operation;

/// From this version on, topics are refused while the client is above its quota (KIP-599).
const STRICT_QUOTA_VERSION: i16 = 6;

/// The name of the quorum's log. It is not a topic here, but no topic may have this name.
const CLUSTER_METADATA_TOPIC: &str = "__cluster_metadata";

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let deadline = deadline(request.timeout_ms);
    let (wanted, mut refused) = sort_out(request.topics);
    let access = Access::of(broker, context);
    let may_create_all = access.shows(Operation::Create, Resource::Cluster);
    let (wanted, forbidden): (Vec<_>, Vec<_>) = wanted
        .into_iter()
        .partition(|topic| may_create_all || access.allows(Operation::Create, Resource::Topic(&topic.name)));
    let error = ApiError::new(ResponseError::TopicAuthorizationFailed, "Authorization failed.");
    refused.extend(forbidden.into_iter().map(|topic| not_created(topic.name, error.clone())));
    let names: Vec<TopicName> = wanted.iter().map(|topic| topic.name.clone()).collect();
    let mutations = broker.quotas.mutations(context, context.api_version >= STRICT_QUOTA_VERSION);
    let mut results = match create(broker, wanted, request.validate_only, deadline, mutations.quota()).await {
        Ok(results) => results,
        Err(error) => names.into_iter().map(|name| not_created(name, error.clone())).collect(),
    };
    results.extend(refused);
    for result in results.iter_mut().filter(|result| result.error_code == NONE) {
        if !access.shows(Operation::DescribeConfigs, Resource::Topic(&result.name)) {
            *result = CreatableTopicResult::default()
                .with_name(result.name.clone())
                .with_topic_id(result.topic_id)
                .with_error_message(None)
                .with_topic_config_error_code(ResponseError::TopicAuthorizationFailed.code());
        }
    }
    drop(access);
    for result in &results {
        // Clients often create topics without checking whether they exist.
        if let Some(error) = ResponseError::try_from_code(result.error_code)
            && error != ResponseError::TopicAlreadyExists
        {
            context.refused(error, result.name.as_str(), &result.error_message.as_deref().unwrap_or_default());
        }
    }
    CreateTopicsResponse::default().with_topics(results).with_throttle_time_ms(mutations.throttle_time_ms())
}

/// Creates topics with distinct names, and waits until this broker serves those that it leads. At the deadline it
/// returns, but the topics exist nevertheless.
///
/// # Errors
/// When it tried none of them.
pub(crate) async fn create(
    broker: &Arc<Broker>,
    wanted: Vec<CreatableTopic>,
    validate_only: bool,
    deadline: Instant,
    quota: PartitionQuota,
) -> Result<Vec<CreatableTopicResult>, ApiError> {
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let creation = broker.cluster.create_topics(wanted, broker.config(), validate_only, quota);
    let (results, offset) = within(deadline, creation).await?;
    let results = results?;
    if !validate_only && results.iter().any(|result| result.error_code == NONE) {
        // The topics exist. A client whose leader is not ready yet retries.
        let _ = timeout_at(deadline, broker.cluster.wait_published(offset)).await;
    }
    Ok(results)
}

/// The topics to create, and the answers for those that are refused at once (Kafka's `ControllerApis.createTopics`).
fn sort_out(topics: Vec<CreatableTopic>) -> (Vec<CreatableTopic>, Vec<CreatableTopicResult>) {
    let mut seen = HashSet::new();
    let mut repeated = IndexSet::new();
    for topic in &topics {
        if !seen.insert(topic.name.clone()) {
            repeated.insert(topic.name.clone());
        }
    }
    let is_internal = |topic: &CreatableTopic| topic.name.as_str() == CLUSTER_METADATA_TOPIC;
    let mut refused: Vec<_> = repeated.iter().map(|name| refusal(name.clone(), "Duplicate topic name.")).collect();
    let mut wanted = Vec::with_capacity(topics.len());
    for topic in topics.into_iter().filter(|topic| !repeated.contains(&topic.name)) {
        if is_internal(&topic) {
            let message = "Creation of internal topic __cluster_metadata is prohibited.";
            refused.push(refusal(topic.name, message));
        } else {
            wanted.push(topic);
        }
    }
    (wanted, refused)
}

fn refusal(name: TopicName, message: &str) -> CreatableTopicResult {
    not_created(name, ApiError::new(ResponseError::InvalidRequest, message))
}
