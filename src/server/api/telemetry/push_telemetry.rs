//! PushTelemetry v0 (KIP-714): a client pushes its metrics.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{PushTelemetryRequest, PushTelemetryResponse};
use std::sync::Arc;
use tokio::time::Instant;

use super::client_metrics::{Caller, Push};
use crate::api::Broker;
use crate::api::request::context::RequestContext;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: PushTelemetryRequest,
) -> PushTelemetryResponse {
    let caller = Caller::new(context, request.client_instance_id);
    let push = Push {
        subscription_id: request.subscription_id,
        terminating: request.terminating,
        compression_type: request.compression_type,
        metrics: &request.metrics,
    };
    let max_bytes = usize::try_from(broker.config().telemetry_max_bytes).unwrap_or(0);
    let _memory = broker.open_memory.reserve(max_bytes).await;
    let Err(error) = broker.client_metrics.push(&caller, &push, max_bytes, Instant::now()) else {
        return PushTelemetryResponse::default();
    };
    // Clients repair these two by themselves.
    if !matches!(error.error, ResponseError::ThrottlingQuotaExceeded | ResponseError::UnknownSubscriptionId) {
        context.refused(error.error, &caller.properties.client_instance_id, &error);
    }
    PushTelemetryResponse::default().with_error_code(error.error.code())
}
