//! Why the console does not do what it was asked for.

use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use tokio::task::JoinError;

use crate::api::local_client::CallError;
use crate::client::ServerError;
use crate::status::ReportFailed;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FaultKind {
    Invalid,
    Forbidden,
    NotFound,
    /// The present state does not allow it.
    Conflict,
    /// Another node does not know the task.
    TooOld,
    /// It may work later. A change may have been made.
    #[serde(other)]
    Unavailable,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fault {
    pub kind: FaultKind,
    pub message: String,
}

impl FaultKind {
    pub fn because(self, message: impl ToString) -> Fault {
        Fault { kind: self, message: message.to_string() }
    }
}

/// Checks an error code in one of Kafka's responses.
pub fn check(code: i16, message: Option<&str>) -> Result<(), Fault> {
    use ResponseError::*;
    let Some(error) = ServerError::from_code(code, message) else { return Ok(()) };
    let kind = match error.code {
        TopicAuthorizationFailed | GroupAuthorizationFailed | ClusterAuthorizationFailed => FaultKind::Forbidden,
        UnknownTopicOrPartition | UnknownTopicId | GroupIdNotFound | ResourceNotFound => FaultKind::NotFound,
        TopicAlreadyExists
        | NonEmptyGroup
        | GroupSubscribedToTopic
        | UnknownMemberId
        | SecurityDisabled
        | InconsistentTopicId => FaultKind::Conflict,
        code if code.is_retriable() || code == UnknownServerError => FaultKind::Unavailable,
        _ => FaultKind::Invalid,
    };
    Err(kind.because(format!("{error} ({})", error.name())))
}

/// The answer to a request with one item.
pub fn only<T>(answers: Vec<T>) -> Result<T, Fault> {
    answers.into_iter().next().ok_or_else(|| FaultKind::Unavailable.because("the broker's response is empty"))
}

impl From<CallError> for Fault {
    fn from(error: CallError) -> Self {
        let is_invalid = matches!(error, CallError::Encode(_));
        (if is_invalid { FaultKind::Invalid } else { FaultKind::Unavailable }).because(error)
    }
}

impl From<ReportFailed> for Fault {
    fn from(error: ReportFailed) -> Self {
        FaultKind::Unavailable.because(error)
    }
}

impl From<JoinError> for Fault {
    fn from(_: JoinError) -> Self {
        ReportFailed.into()
    }
}
