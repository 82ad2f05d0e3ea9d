//! UnregisterBroker v0 and UnregisterController v0: the cluster forgets a node that will not come back.

use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::api::request::decision::code_and_message;
use crate::cluster::ApiError;
use crate::cluster::decide::brokers;
use crate::protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};

pub async fn broker(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let id = request.broker_id.0;
    let proposal = broker.cluster.propose(move |image| brokers::unregister(image, id)).await;
    let (code, message) = code_and_message(proposal.map_err(ApiError::from).flatten().err());
    UnregisterBrokerResponse::default().with_error_code(code).with_error_message(message)
}

pub async fn controller(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: UnregisterControllerRequest,
) -> UnregisterControllerResponse {
    let (error_code, message) =
        code_and_message(broker.cluster.unregister_controller(request.controller_id).await.err());
    UnregisterControllerResponse {
        throttle_time_ms: 0,
        error_code,
        error_message: message.map(|message| message.to_string()),
    }
}
