//! DescribeCluster v0-2 (KIP-700, KIP-919, KIP-1073).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeClusterResponse};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

use super::calls;
use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::advertised::{self, Node};
use crate::api::request::authorized_operations;
use crate::api::request::context::{RequestContext, Scope};
use crate::security::acl::Operation;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    if let Some(response) = calls::handle(broker, context, &request) {
        return response.await;
    }

    let access = Access::of(broker, context);
    if context.scope != Scope::Broker
        && let Err(error) = access.check(Operation::Alter, Resource::Cluster)
    {
        return DescribeClusterResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(error.to_string())));
    }
    let asked = request.endpoint_type;
    let (here, name) = endpoint_type(context.scope);
    if asked != here {
        let wanted = [Scope::Broker, Scope::Controller].map(endpoint_type).into_iter().find(|(code, _)| *code == asked);
        let (error, message) = match wanted {
            Some((_, wanted)) => (
                ResponseError::MismatchedEndpointType,
                format!(
                    "The request was sent to an endpoint of type {name}, but we wanted an endpoint of type {wanted}"
                ),
            ),
            None => (ResponseError::UnsupportedEndpointType, format!("Unsupported endpoint type {asked}")),
        };
        // Version 0 has neither of these codes.
        let error = if context.api_version == 0 { ResponseError::InvalidRequest } else { error };
        return DescribeClusterResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(message)));
    }
    let (nodes, leader) = match context.scope {
        Scope::Broker => brokers(broker, context, request.include_fenced_brokers),
        Scope::Controller | Scope::Node => controllers(broker, context),
    };
    let known = nodes.iter().any(|described| described.broker_id.0 == leader);
    let operations = if request.include_cluster_authorized_operations {
        authorized_operations::cluster(&access)
    } else {
        authorized_operations::NOT_ASKED
    };
    DescribeClusterResponse::default()
        .with_endpoint_type(here)
        .with_cluster_id(StrBytes::from_string(broker.cluster.image().cluster_id().to_string()))
        .with_controller_id(BrokerId(if known { leader } else { -1 }))
        .with_brokers(nodes)
        .with_cluster_authorized_operations(operations)
}

/// Kafka's code and name for the kind of listener.
fn endpoint_type(scope: Scope) -> (i8, &'static str) {
    match scope {
        Scope::Broker => (1, "BROKER"),
        Scope::Controller | Scope::Node => (2, "CONTROLLER"),
    }
}

fn described(node: Node, is_fenced: bool) -> DescribeClusterBroker {
    DescribeClusterBroker::default()
        .with_broker_id(BrokerId(node.id))
        .with_host(StrBytes::from_string(node.host.to_string()))
        .with_port(node.port)
        .with_rack(node.rack.map(|rack| StrBytes::from_string(rack.to_string())))
        .with_is_fenced(is_fenced)
}

/// The brokers, and the id of the controller that clients should use.
fn brokers(broker: &Broker, context: &RequestContext, with_fenced: bool) -> (Vec<DescribeClusterBroker>, i32) {
    let image = broker.cluster.image();
    let known = image.brokers().filter(|known| !known.fenced || with_fenced);
    let nodes =
        known.filter_map(|known| Some(described(advertised::registered_node(broker, context, known)?, known.fenced)));
    (nodes.collect(), crate::api::topics::metadata::controller_id(&image, broker.id))
}

/// The controllers that have this listener, and the id of the quorum's leader.
fn controllers(broker: &Broker, context: &RequestContext) -> (Vec<DescribeClusterBroker>, i32) {
    let status = broker.cluster.quorum_status();
    let nodes = status.voters.iter().filter_map(|voter| {
        let node = advertised::controller(broker, context, &context.connection.listener, voter.id)?;
        Some(described(node, false))
    });
    (nodes.collect(), status.leader_id)
}
