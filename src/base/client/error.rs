//! Errors of the client. The messages tell a person at a terminal what to do next.

use kafka_protocol::ResponseError;
use std::time::Duration;
use thiserror::Error;

use super::ServerError;

/// Who did not let the other side in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    Tls,
    Sasl,
}

/// Can be cloned, because all requests on a connection get the same error.
#[derive(Clone, Debug, Error)]
pub enum ClientError {
    /// An invalid client property, with Kafka's message if there is one.
    #[error("{0}")]
    Config(String),
    #[error("{peer} at {address} cannot be reached: {why}. {advice}")]
    Unreachable { peer: String, address: String, why: String, advice: String },
    /// One side does not let the other in: a refused login, or a certificate that is not trusted. As in Kafka, nobody
    /// tries this again.
    #[error("{why}")]
    NotLetIn { by: Guard, why: String },
    /// The other side closed the connection, or sent something that is not Kafka's protocol.
    #[error("lost the connection to {address}: {why}")]
    Disconnected { address: String, why: String },
    #[error("{address} {what}. Expected a Kafka listener without encryption (PLAINTEXT). {advice}")]
    NotKafka { address: String, what: String, advice: String },
    #[error("{address} did not answer {request} within {} ms (request.timeout.ms)", .within.as_millis())]
    NoAnswer { address: String, request: String, within: Duration },
    /// A request without an answer could not be written within `request.timeout.ms`.
    #[error("{address} did not read {request} within {} ms (request.timeout.ms)", .within.as_millis())]
    NotTaken { address: String, request: String, within: Duration },
    /// The whole call took longer than `default.api.timeout.ms`. `last` is the last error.
    #[error("{call} did not succeed within {} ms (default.api.timeout.ms): {last}", .within.as_millis())]
    Expired { call: String, within: Duration, last: Box<ClientError> },
    /// The cluster does not have this broker at the moment.
    #[error("the cluster at {bootstrap} has no {what} at the moment")]
    NoSuchBroker { bootstrap: String, what: String },
    /// There is no version of the request that both sides support.
    #[error("The broker at {address} does not support {request} {wanted}; it supports {offered}")]
    Unsupported { address: String, request: String, wanted: String, offered: String },
    #[error("cannot read the answer of {address} to {request}: {what}")]
    BadAnswer { address: String, request: String, what: String },
    /// The request cannot be encoded in the version that the broker supports.
    #[error("cannot encode {request} version {version}: {what}")]
    BadRequest { request: String, version: i16, what: String },
    /// The answer as a whole is an error.
    #[error("{0}")]
    Server(#[from] ServerError),
}

impl ClientError {
    /// Whether a retry may help. As in Kafka, this is true for connection errors, and false for errors in an answer.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::Disconnected { .. }
            | Self::NoAnswer { .. }
            | Self::NotTaken { .. }
            | Self::NoSuchBroker { .. } => true,
            Self::NotLetIn { .. }
            | Self::NotKafka { .. }
            | Self::Config(_)
            | Self::Expired { .. }
            | Self::Unsupported { .. }
            | Self::BadAnswer { .. }
            | Self::BadRequest { .. }
            | Self::Server(_) => false,
        }
    }

    /// The error code in the broker's answer.
    pub fn server_code(&self) -> Option<ResponseError> {
        match self {
            Self::Server(error) => Some(error.code),
            _ => None,
        }
    }
}
