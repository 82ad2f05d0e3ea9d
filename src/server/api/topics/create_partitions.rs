//! CreatePartitions v0-3 (KIP-195).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse, TopicName};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::time::timeout_at;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::decision::{code_and_message, deadline, within};
use crate::cluster::ApiError;
use crate::cluster::decide::{SystemRandomness, partitions};
use crate::security::acl::Operation;

/// From this version on, partitions are refused while the client is above its quota (KIP-599).
const STRICT_QUOTA_VERSION: i16 = 3;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let deadline = deadline(request.timeout_ms);
    let mut times: HashMap<TopicName, usize> = HashMap::new();
    for topic in &request.topics {
        *times.entry(topic.name.clone()).or_default() += 1;
    }
    let mut results: Vec<CreatePartitionsTopicResult> = Vec::new();
    let mut wanted: Vec<CreatePartitionsTopic> = Vec::new();
    for topic in request.topics {
        // A name that appears twice gets one answer: removing it from the map marks it as answered.
        match times.get(&topic.name) {
            Some(1) => wanted.push(topic),
            Some(_) => {
                times.remove(&topic.name);
                let error = ApiError::new(ResponseError::InvalidRequest, "Duplicate topic name.");
                results.push(result(topic.name, Some(error)));
            }
            None => {}
        }
    }
    let access = Access::of(broker, context);
    let (wanted, refused): (Vec<_>, Vec<_>) =
        wanted.into_iter().partition(|topic| access.allows(Operation::Alter, Resource::Topic(&topic.name)));
    let error = ApiError::bare(ResponseError::TopicAuthorizationFailed);
    results.extend(refused.into_iter().map(|topic| result(topic.name, Some(error.clone()))));
    drop(access);
    if wanted.is_empty() {
        return CreatePartitionsResponse::default().with_results(results);
    }
    let names: Vec<TopicName> = wanted.iter().map(|topic| topic.name.clone()).collect();
    let validate_only = request.validate_only;
    let mutations = broker.quotas.mutations(context, context.api_version >= STRICT_QUOTA_VERSION);
    let quota = mutations.quota();
    let nearly_full = broker.cluster.nearly_full_brokers();
    let proposal = broker.cluster.propose_at(move |image| {
        partitions::create(image, &wanted, validate_only, &nearly_full, &mut SystemRandomness, quota)
    });
    match within(deadline, proposal).await {
        Ok((outcomes, offset)) => {
            if !validate_only && outcomes.iter().any(Result::is_ok) {
                // The partitions exist. A client whose leader is not ready yet retries.
                let _ = timeout_at(deadline, broker.cluster.wait_published(offset)).await;
            }
            results.extend(names.into_iter().zip(outcomes).map(|(name, outcome)| result(name, outcome.err())));
        }
        Err(error) => results.extend(names.into_iter().map(|name| result(name, Some(error.clone())))),
    }
    CreatePartitionsResponse::default().with_results(results).with_throttle_time_ms(mutations.throttle_time_ms())
}

fn result(name: TopicName, error: Option<ApiError>) -> CreatePartitionsTopicResult {
    let (code, message) = code_and_message(error);
    CreatePartitionsTopicResult::default().with_name(name).with_error_code(code).with_error_message(message)
}
