//! Waits for the quorum's decision on a request, and turns its errors into fields of the response.

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

use super::error_code::NONE;
use crate::api::Broker;
use crate::cluster::{ApiError, ClusterError, Decision, MetadataImage};

/// The time at which a request with this timeout has waited long enough.
pub fn deadline(timeout_ms: i32) -> Instant {
    Instant::now() + Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))
}

/// Waits for a proposal until the deadline. The change may still happen later.
pub async fn within<T>(
    deadline: Instant,
    proposal: impl Future<Output = Result<T, ClusterError>>,
) -> Result<T, ApiError> {
    match timeout_at(deadline, proposal).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(error.into()),
        Err(_) => Err(ApiError::bare(ResponseError::RequestTimedOut)),
    }
}

/// For changes by requests without a time-out of their own: the default of `default.api.timeout.ms` in Kafka's clients.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Lets the quorum decide on a change, and returns when this broker has followed the decision.
pub async fn decided<T: Send + 'static>(
    broker: &Broker,
    decide: impl FnOnce(&MetadataImage) -> Decision<T> + Send + 'static,
) -> Result<T, ApiError> {
    let deadline = Instant::now() + TIMEOUT;
    let (reply, offset) = within(deadline, broker.cluster.propose_at(decide)).await?;
    // The change is stored. This only waits until this broker applies it.
    let _ = timeout_at(deadline, broker.cluster.wait_published(offset)).await;
    Ok(reply)
}

/// The error in another node's response.
pub fn error_in(code: i16, message: Option<StrBytes>) -> Option<ApiError> {
    let error = ResponseError::try_from_code(code)?;
    Some(ApiError { error, message: message.map(|message| message.to_string()) })
}

/// Error code and message for a response. The code is 0 without an error.
pub fn code_and_message(error: Option<ApiError>) -> (i16, Option<StrBytes>) {
    match error {
        Some(ApiError { error, message }) => (error.code(), message.map(StrBytes::from_string)),
        None => (NONE, None),
    }
}
