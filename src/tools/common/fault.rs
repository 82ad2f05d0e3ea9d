//! How a tool fails, and what it prints.

use kafka_protocol::ResponseError;

use crate::client::calls::CallError;
use crate::client::{ClientError, Guard, ServerError};
use crate::grammar::options::Command;

#[derive(Clone, Debug)]
pub enum Fault {
    /// The arguments are wrong: prints the message and the help to standard error, exit code 1
    /// (`CommandLineUtils.printUsageAndExit`).
    Usage(String),
    /// As [`Fault::Usage`], in argparse4j's form.
    Argparse { usage: String, prog: String, message: String },
    /// Prints a text to standard error, without a newline. Exit code 1.
    Terse(String),
    /// Prints the help in argparse4j's form.
    Help { command: Option<&'static Command> },
    /// Prints the version.
    Version,
    /// An exception in Kafka's tool that reaches its own handler.
    Thrown(String),
    /// An error of the client, or in an answer.
    Client(ClientError),
    /// Everything is printed already.
    Exit(u8),
}

impl Fault {
    pub fn usage(message: impl Into<String>) -> Self {
        Self::Usage(message.into())
    }

    pub fn thrown(message: impl Into<String>) -> Self {
        Self::Thrown(message.into())
    }

    /// The message, as Java's `getMessage`. `call` is the name of the admin client's call, for example `listTopics`.
    /// Timeout messages contain it.
    pub fn message(&self, call: &str) -> String {
        match self {
            Self::Usage(message) | Self::Argparse { message, .. } | Self::Terse(message) | Self::Thrown(message) => {
                message.clone()
            }
            // The client has already printed the reason as a notice.
            Self::Client(ClientError::Expired { last, .. }) => timed_out(call, last),
            Self::Client(error) => error.to_string(),
            Self::Help { .. } | Self::Version | Self::Exit(_) => String::new(),
        }
    }

    /// The message of an exception that is wrapped in another one (`ExecutionException`): it begins with the name of
    /// the cause.
    pub fn message_as_cause(&self, call: &str) -> String {
        match self {
            Self::Client(ClientError::Server(error)) => error.as_cause(),
            Self::Client(ClientError::Expired { .. }) => {
                format!("org.apache.kafka.common.errors.TimeoutException: {}", self.message(call))
            }
            Self::Client(ClientError::NotLetIn { by, why }) => {
                let name = match by {
                    Guard::Tls => "SslAuthenticationException",
                    Guard::Sasl => "SaslAuthenticationException",
                };
                format!("org.apache.kafka.common.errors.{name}: {why}")
            }
            Self::Client(ClientError::Unsupported { .. }) => {
                format!("org.apache.kafka.common.errors.UnsupportedVersionException: {}", self.message(call))
            }
            _ => self.message(call),
        }
    }

    /// The error code in the broker's answer.
    pub fn server_code(&self) -> Option<ResponseError> {
        match self {
            Self::Client(error) => error.server_code(),
            _ => None,
        }
    }
}

/// Kafka's message, which scripts look for.
fn timed_out(call: &str, last: &ClientError) -> String {
    match last {
        ClientError::Unreachable { .. } | ClientError::NoSuchBroker { .. } => {
            format!("Timed out waiting for a node assignment. Call: {call}")
        }
        _ => format!("Timed out waiting to send the call. Call: {call}"),
    }
}

impl From<ClientError> for Fault {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

impl From<CallError> for Fault {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Client(error) => Self::Client(error),
            other => Self::thrown(other.to_string()),
        }
    }
}

impl From<ServerError> for Fault {
    fn from(error: ServerError) -> Self {
        Self::Client(ClientError::Server(error))
    }
}
