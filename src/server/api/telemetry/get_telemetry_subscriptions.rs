//! GetTelemetrySubscriptions v0 (KIP-714): a client asks which metrics it shall push.

use kafka_protocol::messages::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;
use tokio::time::Instant;
use uuid::Uuid;

use super::client_metrics::Caller;
use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::protocol::compression::Compression;

/// The first is the one that clients choose.
const CODECS: [Compression; 4] = [Compression::Zstd, Compression::Lz4, Compression::Gzip, Compression::Snappy];

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    // A client asks without an id the first time.
    let id = if request.client_instance_id.is_nil() { Uuid::new_v4() } else { request.client_instance_id };
    let (wanted, subscription_id) = match broker.client_metrics.ask(&Caller::new(context, id), Instant::now()) {
        Ok(answer) => answer,
        Err(error) => return GetTelemetrySubscriptionsResponse::default().with_error_code(error.error.code()),
    };
    GetTelemetrySubscriptionsResponse::default()
        .with_client_instance_id(id)
        .with_subscription_id(subscription_id)
        .with_accepted_compression_types(CODECS.iter().map(|codec| codec.id().cast_signed()).collect())
        .with_push_interval_ms(wanted.push_interval_ms)
        .with_telemetry_max_bytes(broker.config().telemetry_max_bytes)
        .with_delta_temporality(true)
        .with_requested_metrics(wanted.metrics.iter().cloned().map(StrBytes::from_string).collect())
}
