//! The registry's errors, with Confluent's codes. Clients compare some of the messages too, so those are Confluent's.

use serde::{Deserialize, Serialize};
use std::fmt::Display;
use thiserror::Error;

use crate::schema::SchemaError;

/// The first three digits are the HTTP status.
pub mod code {
    pub const BAD_REQUEST: u32 = 400;
    pub const FORBIDDEN: u32 = 40301;
    pub const SUBJECT_NOT_FOUND: u32 = 40401;
    pub const VERSION_NOT_FOUND: u32 = 40402;
    pub const SCHEMA_NOT_FOUND: u32 = 40403;
    pub const SUBJECT_SOFT_DELETED: u32 = 40404;
    pub const SUBJECT_NOT_SOFT_DELETED: u32 = 40405;
    pub const VERSION_SOFT_DELETED: u32 = 40406;
    pub const VERSION_NOT_SOFT_DELETED: u32 = 40407;
    pub const NO_OWN_CONFIG: u32 = 40408;
    pub const NO_OWN_MODE: u32 = 40409;
    pub const INCOMPATIBLE: u32 = 409;
    pub const NO_BODY: u32 = 422;
    pub const INVALID_SCHEMA: u32 = 42201;
    pub const INVALID_VERSION: u32 = 42202;
    pub const INVALID_LEVEL: u32 = 42203;
    pub const INVALID_MODE: u32 = 42204;
    pub const NOT_PERMITTED: u32 = 42205;
    pub const REFERENCED: u32 = 42206;
    pub const INVALID_SUBJECT: u32 = 42208;
    pub const TOO_LARGE: u32 = 42209;
    pub const INVALID_RULES: u32 = 42210;
    pub const CONTEXT_NOT_EMPTY: u32 = 42211;
    pub const STORE: u32 = 50001;
    pub const TIMEOUT: u32 = 50002;
    pub const FORWARDING: u32 = 50003;
    pub const NO_LEADER: u32 = 50004;
}

pub type Result<T, E = RegistryError> = std::result::Result<T, E>;

/// As JSON, this is the body of the HTTP response.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("{message}")]
pub struct RegistryError {
    pub error_code: u32,
    pub message: String,
}

impl RegistryError {
    pub fn new(error_code: u32, message: impl Into<String>) -> Self {
        Self { error_code, message: message.into() }
    }

    pub fn status(&self) -> u16 {
        u16::try_from(if self.error_code < 1000 { self.error_code } else { self.error_code / 100 }).unwrap_or(500)
    }

    /// Whether the same question may succeed in a moment, or at another leader.
    pub fn is_retriable(&self) -> bool {
        matches!(self.error_code, code::FORWARDING | code::NO_LEADER)
    }

    pub(super) fn with_unknown_outcome(self) -> Self {
        Self::new(self.error_code, format!("The change may still take effect. {}", self.message))
    }

    pub fn leader_in_doubt() -> Self {
        Self::no_leader("it waits for the quorum to confirm that it still leads")
    }

    pub fn no_subject(subject: &str) -> Self {
        Self::new(code::SUBJECT_NOT_FOUND, format!("Subject '{subject}' not found."))
    }

    pub fn no_version(version: i32) -> Self {
        Self::new(code::VERSION_NOT_FOUND, format!("Version {version} not found."))
    }

    pub fn no_schema() -> Self {
        Self::new(code::SCHEMA_NOT_FOUND, "Schema not found")
    }

    pub fn invalid_schema(why: impl Display) -> Self {
        Self::new(code::INVALID_SCHEMA, format!("Invalid schema: {why}"))
    }

    pub fn not_permitted(message: impl Into<String>) -> Self {
        Self::new(code::NOT_PERMITTED, message)
    }

    pub fn store(why: impl Display) -> Self {
        Self::new(code::STORE, format!("The registry cannot use the topic _schemas: {why}"))
    }

    pub fn no_leader(why: impl Display) -> Self {
        Self::new(code::NO_LEADER, format!("The leader of the topic _schemas is not ready: {why}. Try again"))
    }
}

impl From<SchemaError> for RegistryError {
    fn from(error: SchemaError) -> Self {
        match error {
            SchemaError::Invalid(why) => Self::invalid_schema(why),
            SchemaError::TooLarge(why) => Self::new(code::TOO_LARGE, format!("The schema is too large: {why}")),
        }
    }
}
