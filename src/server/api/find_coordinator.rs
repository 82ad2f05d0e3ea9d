//! FindCoordinator v0-6: which broker coordinates a group or a transactional id. From v4 on for several keys at once (KIP-699).
//!
//! Kafka answers `CoordinatorNotAvailable` while it creates `__consumer_offsets`, and clients retry. Here, the first
//! request waits for the topic.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

use super::request::access::{Access, Resource};
use super::request::advertised::{self, Node};
use super::request::context::RequestContext;
use super::request::error_code::NONE;
use super::{Broker, transactions};
use crate::security::acl::Operation;
use crate::types::topic_name::{GROUP_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC};

/// First version with several keys.
const BATCHED_VERSION: i16 = 4;
/// First version with share coordinators (KIP-932).
const SHARE_VERSION: i16 = 6;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let access = Access::of(broker, context);
    if context.api_version < BATCHED_VERSION {
        return alone(find(broker, context, &access, request.key_type, &request.key).await);
    }
    let mut response = FindCoordinatorResponse::default();
    for key in request.coordinator_keys {
        let found = find(broker, context, &access, request.key_type, &key).await;
        response.coordinators.push(one_of_many(key, request.key_type, found));
    }
    response
}

async fn find(
    broker: &Arc<Broker>,
    context: &RequestContext,
    access: &Access<'_>,
    key_type: i8,
    key: &str,
) -> Result<Node, Failure> {
    let allowed = match key_type {
        GROUP => access.check(Operation::Describe, Resource::Group(key)),
        TRANSACTION => access.check(Operation::Describe, Resource::TransactionalId(key)),
        SHARE if context.api_version >= SHARE_VERSION => access.check(Operation::ClusterAction, Resource::Cluster),
        _ => Ok(()),
    };
    allowed.inspect_err(|error| context.refused(*error, key, error))?;
    let found = match key_type {
        GROUP => group_coordinator(broker, context, key).await,
        // Clients report this error at once. After most other errors they search for a coordinator again, some of them for minutes.
        TRANSACTION if !transactions::are_on(&broker.cluster.image()) => {
            let error = ResponseError::TransactionalIdAuthorizationFailed;
            context.refused(error, key, &transactions::NOT_YET);
            return Err(Failure { error, message: transactions::NOT_YET });
        }
        TRANSACTION => transaction_coordinator(broker, context, key).await,
        SHARE if context.api_version >= SHARE_VERSION && is_share_partition(key) => {
            share_coordinator(broker, context, key).await
        }
        _ => Err(ResponseError::InvalidRequest),
    };
    Ok(found?)
}

struct Failure {
    error: ResponseError,
    message: &'static str,
}

impl From<ResponseError> for Failure {
    fn from(error: ResponseError) -> Self {
        Self { error, message: message(error) }
    }
}

async fn group_coordinator(
    broker: &Arc<Broker>,
    context: &RequestContext,
    group_id: &str,
) -> Result<Node, ResponseError> {
    if let Err(error) = broker.groups.ensure_topic().await {
        tracing::warn!(%error, "cannot find the group's coordinator");
        return Err(ResponseError::CoordinatorNotAvailable);
    }
    leader(broker, context, GROUP_METADATA_TOPIC, broker.groups.partition_for(group_id))
}

async fn transaction_coordinator(
    broker: &Arc<Broker>,
    context: &RequestContext,
    id: &str,
) -> Result<Node, ResponseError> {
    if let Err(error) = broker.transactions.ensure_topic().await {
        tracing::warn!(%error, "no transaction coordinator");
        return Err(ResponseError::CoordinatorNotAvailable);
    }
    leader(broker, context, TRANSACTION_STATE_TOPIC, broker.transactions.partition_for(id))
}

async fn share_coordinator(broker: &Arc<Broker>, context: &RequestContext, key: &str) -> Result<Node, ResponseError> {
    let states = &broker.share_groups.states.coordinator;
    if let Err(error) = states.ensure_topic().await {
        tracing::warn!(%error, "no share coordinator");
        return Err(ResponseError::CoordinatorNotAvailable);
    }
    leader(broker, context, SHARE_GROUP_STATE_TOPIC, states.partition_of(key))
}

fn leader(broker: &Arc<Broker>, context: &RequestContext, topic: &str, partition: i32) -> Result<Node, ResponseError> {
    let image = broker.cluster.image();
    let leader = image.topic(topic).and_then(|topic| topic.partition(partition)).map(|state| state.leader);
    leader.and_then(|leader| advertised::node(broker, context, leader)).ok_or(ResponseError::CoordinatorNotAvailable)
}

/// Whether the key is `group:topic-id:partition`, with the topic id as 22 characters of URL-safe base64.
fn is_share_partition(key: &str) -> bool {
    let parts: Vec<&str> = key.split(':').collect();
    let [group, topic_id, partition] = parts.as_slice() else { return false };
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    !group.trim().is_empty()
        && topic_id.len() == 22
        && topic_id.chars().all(is_base64)
        && partition.parse::<i32>().is_ok()
}

/// Versions 0 to 3: one coordinator. The message must not be null.
fn alone(found: Result<Node, Failure>) -> FindCoordinatorResponse {
    let response = FindCoordinatorResponse::default();
    match found {
        Ok(node) => response
            .with_error_message(Some(StrBytes::from_static_str("NONE")))
            .with_node_id(BrokerId(node.id))
            .with_host(StrBytes::from_string(node.host.to_string()))
            .with_port(node.port),
        Err(Failure { error, message }) => response
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_static_str(message)))
            .with_node_id(BrokerId(-1))
            .with_port(-1),
    }
}

fn one_of_many(key: StrBytes, key_type: i8, found: Result<Node, Failure>) -> Coordinator {
    let coordinator = Coordinator::default().with_key(key);
    match found {
        Ok(node) => coordinator
            .with_error_code(NONE)
            .with_node_id(BrokerId(node.id))
            .with_host(StrBytes::from_string(node.host.to_string()))
            .with_port(node.port),
        Err(Failure { error, message }) => {
            // Kafka sends a message only if the whole request fails: if it does not know the key type, and for share groups.
            let has_message = message == transactions::NOT_YET
                || error == ResponseError::ClusterAuthorizationFailed
                || !(GROUP..=SHARE).contains(&key_type);
            let message_text = if has_message { StrBytes::from_static_str(message) } else { StrBytes::default() };
            coordinator
                .with_error_code(error.code())
                .with_error_message(Some(message_text))
                .with_node_id(BrokerId(-1))
                .with_port(-1)
        }
    }
}

/// Kafka's messages where it has them. Some clients show them.
fn message(error: ResponseError) -> &'static str {
    match error {
        ResponseError::GroupAuthorizationFailed => "Group authorization failed.",
        ResponseError::TransactionalIdAuthorizationFailed => "Transactional Id authorization failed.",
        ResponseError::ClusterAuthorizationFailed => "Cluster authorization failed.",
        ResponseError::CoordinatorNotAvailable => "The coordinator is not available.",
        ResponseError::InvalidRequest => {
            "This most likely occurs because of a request being malformed by the client library or the message was sent to an incompatible broker. See the broker logs for more details."
        }
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_share_partitions_are_recognised() {
        assert!(is_share_partition("group:AAAAAAAAAAAAAAAAAAAAAQ:0"));
        for wrong in [
            "",
            "group",
            "group:AAAAAAAAAAAAAAAAAAAAAQ",
            "group:AAAAAAAAAAAAAAAAAAAAAQ:x",
            ":AAAAAAAAAAAAAAAAAAAAAQ:0",
            "group:short:0",
            "group:AAAAAAAAAAAAAAAAAAAAA!:0",
            "a:AAAAAAAAAAAAAAAAAAAAAQ:0:0",
        ] {
            assert!(!is_share_partition(wrong), "{wrong}");
        }
    }

    #[test]
    fn every_version_can_carry_every_answer() {
        use kafka_protocol::protocol::Encodable;
        let node = || Node { id: 7, host: "h".into(), port: 9092, rack: None };
        for version in 0..=6 {
            let failed = [ResponseError::CoordinatorNotAvailable, ResponseError::InvalidRequest];
            for found in [Ok(node())].into_iter().chain(failed.map(|error| Err(error.into()))) {
                let response = if version < BATCHED_VERSION {
                    alone(found)
                } else {
                    let coordinators = vec![one_of_many(StrBytes::from_static_str("k"), 0, found)];
                    FindCoordinatorResponse::default().with_coordinators(coordinators)
                };
                let mut bytes = bytes::BytesMut::new();
                response.encode(&mut bytes, version).unwrap();
            }
        }
    }
}
