//! DeleteTopics v0-6 (KIP-4, KIP-516): by name, and from v6 also by id.

use indexmap::IndexMap;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use std::sync::Arc;
use tokio::time::timeout_at;
use uuid::Uuid;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::decision::{code_and_message, deadline, within};
use crate::api::request::group_strings::str_bytes;
use crate::cluster::ApiError;
use crate::cluster::MetadataImage;
use crate::cluster::decide::no_quota;
use crate::cluster::decide::topics::{self, DeletionTarget};
use crate::security::acl::Operation;

/// First version that has names and ids in one list.
const BY_ID_VERSION: i16 = 6;
/// First version with an error code for disabled deletion.
const DELETION_DISABLED_VERSION: i16 = 3;
/// From this version on, topics are not deleted while the client is above its quota (KIP-599).
const STRICT_QUOTA_VERSION: i16 = 5;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let deadline = deadline(request.timeout_ms);
    let named: Vec<DeleteTopicState> = if context.api_version >= BY_ID_VERSION {
        request.topics
    } else {
        request.topic_names.into_iter().map(|name| DeleteTopicState::default().with_name(Some(name))).collect()
    };
    if !broker.config().delete_topic_enable {
        let error = if context.api_version < DELETION_DISABLED_VERSION {
            ResponseError::InvalidRequest
        } else {
            ResponseError::TopicDeletionDisabled
        };
        return whole(named, error);
    }
    let (targets, mut responses) = sort_out(&named);
    let access = Access::of(broker, context);
    let targets = allowed(&access, &broker.cluster.image(), targets, &mut responses);
    drop(access);
    if targets.is_empty() {
        return DeleteTopicsResponse::default().with_responses(responses);
    }
    let mutations = broker.quotas.mutations(context, context.api_version >= STRICT_QUOTA_VERSION);
    let quota = mutations.quota();
    let proposal = broker.cluster.propose_at(move |image| topics::delete(image, &targets, quota));
    match within(deadline, proposal).await {
        Ok((deleted, offset)) => {
            // The topics are deleted. This only waits until this broker no longer serves them.
            let _ = timeout_at(deadline, broker.cluster.wait_published(offset)).await;
            responses.extend(deleted.into_iter().map(|topic| result(topic.name, topic.id, topic.error)));
            let throttle_time_ms = mutations.throttle_time_ms();
            DeleteTopicsResponse::default().with_responses(responses).with_throttle_time_ms(throttle_time_ms)
        }
        Err(error) => whole(named, error.error),
    }
}

/// The topics that the caller may delete. The others get their answers here, also the missing ones: they may exist by the
/// time of the decision.
fn allowed(
    access: &Access<'_>,
    image: &MetadataImage,
    targets: Vec<DeletionTarget>,
    responses: &mut Vec<DeletableTopicResult>,
) -> Vec<DeletionTarget> {
    if access.is_unlimited() || access.shows(Operation::Delete, Resource::Cluster) {
        return targets;
    }
    let may_describe = |name: &str| access.allows(Operation::Describe, Resource::Topic(name));
    let may_delete = |name: &str| access.allows(Operation::Delete, Resource::Topic(name));
    let forbidden = |name, id| {
        result(name, id, Some(ApiError::new(ResponseError::TopicAuthorizationFailed, "Topic authorization failed.")))
    };

    let (mut allowed, mut missing) = (Vec::new(), Vec::new());
    for target in targets {
        match &target {
            DeletionTarget::Name(name) => match may_describe(name) {
                true if may_delete(name) => allowed.push(target),
                true if image.topic(name).is_none() => missing.push(target),
                _ => responses.push(forbidden(Some(name.clone()), Uuid::nil())),
            },
            DeletionTarget::Id(id) => match image.topic_name(id) {
                None => missing.push(target),
                Some(name) if may_delete(name) => allowed.push(target),
                // Who may not describe the topic does not learn its name.
                Some(name) => responses.push(forbidden(may_describe(name).then(|| TopicName(str_bytes(name))), *id)),
            },
        }
    }

    let unknown = topics::delete(image, &missing, no_quota()).reply;
    responses.extend(unknown.into_iter().map(|topic| result(topic.name, topic.id, topic.error)));
    allowed
}

/// The same error for every topic. Like Kafka's, it has no message.
fn whole(named: Vec<DeleteTopicState>, error: ResponseError) -> DeleteTopicsResponse {
    let failed = |topic: DeleteTopicState| result(topic.name, topic.topic_id, Some(ApiError::bare(error)));
    DeleteTopicsResponse::default().with_responses(named.into_iter().map(failed).collect())
}

fn result(name: Option<TopicName>, id: Uuid, error: Option<ApiError>) -> DeletableTopicResult {
    let (code, message) = code_and_message(error);
    DeletableTopicResult::default().with_name(name).with_topic_id(id).with_error_code(code).with_error_message(message)
}

/// The topics to delete, and the answers for invalid and repeated entries.
fn sort_out(named: &[DeleteTopicState]) -> (Vec<DeletionTarget>, Vec<DeletableTopicResult>) {
    let mut names: IndexMap<TopicName, usize> = IndexMap::new();
    let mut ids: IndexMap<Uuid, usize> = IndexMap::new();
    let mut responses = Vec::new();
    let refuse = |name: Option<TopicName>, id, message: &str| {
        result(name, id, Some(ApiError::new(ResponseError::InvalidRequest, message)))
    };
    for topic in named {
        match (&topic.name, topic.topic_id) {
            (None, id) if id.is_nil() => {
                responses.push(refuse(None, id, "Neither topic name nor id were specified."));
            }
            (None, id) => *ids.entry(id).or_default() += 1,
            (Some(name), id) if id.is_nil() => *names.entry(name.clone()).or_default() += 1,
            (Some(name), id) => {
                responses.push(refuse(Some(name.clone()), id, "You may not specify both topic name and topic id."));
            }
        }
    }
    let mut targets = Vec::new();
    for (name, times) in names {
        if times > 1 {
            responses.push(refuse(Some(name), Uuid::nil(), "Duplicate topic name."));
        } else {
            targets.push(DeletionTarget::Name(name));
        }
    }
    for (id, times) in ids {
        if times > 1 {
            responses.push(refuse(None, id, "Duplicate topic id."));
        } else {
            targets.push(DeletionTarget::Id(id));
        }
    }
    (targets, responses)
}
