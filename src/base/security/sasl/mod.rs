//! SASL: how somebody proves who it is, by password, token or ticket (KIP-12, 43, 84, 255, 768).
//!
//! Pure rules. This module opens no socket to a client and knows no listener: the caller passes the messages on. Names
//! of keys, mechanisms and options are Kafka's.
//!
//! ```text
//! server: ServerSasl (one per listener) -> Login (one per connection)       -> Step
//! client: ClientSasl (one per program)  -> ClientLogin (one per connection)
//! ```
//!
//! Passwords, tokens and salts never appear in an error, in the log or in `Debug`.

mod client;
pub mod first_users;
mod gssapi;
pub mod jaas;
mod oauth;
mod plain;
pub mod scram;
mod server;

pub use client::ClientSasl;
pub use scram::{ScramCredential, ScramHash};
pub use server::{Login, ScramUser, ServerSasl, Step, Users, check_password};

use std::fmt;
use std::sync::Arc;
use thiserror::Error;

/// Finds the value of a configuration key. Empty values count as missing.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<Arc<str>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Mechanism {
    Plain,
    ScramSha256,
    ScramSha512,
    OauthBearer,
    Gssapi,
}

impl Mechanism {
    pub const ALL: [Self; 5] = [Self::Plain, Self::ScramSha256, Self::ScramSha512, Self::OauthBearer, Self::Gssapi];

    /// As in SaslHandshake.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::OauthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }

    /// Case matters, as in Kafka.
    pub fn parse(name: &str) -> Result<Self, SaslError> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name).ok_or_else(|| {
            let known = Self::ALL.map(Self::name).join(", ");
            SaslError::Configuration(format!("there is no SASL mechanism {name:?}. Ottla knows {known}"))
        })
    }

    /// The value of `KEY`, where `MECHANISM.KEY` goes first.
    fn value(self, keys: Lookup<'_>, key: &str) -> Option<Arc<str>> {
        self.own_value(keys, key).or_else(|| keys(key)).filter(|value| !value.trim().is_empty())
    }

    /// The value of `MECHANISM.KEY` alone.
    fn own_value(self, keys: Lookup<'_>, key: &str) -> Option<Arc<str>> {
        keys(&format!("{}.{key}", self.name().to_lowercase())).filter(|value| !value.trim().is_empty())
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The sentences name keys and users, but no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SaslError {
    /// Somebody has to change the configuration.
    #[error("{0}")]
    Configuration(String),
    /// The other side did not keep to the protocol, or could not prove who it is.
    #[error("{0}")]
    Peer(String),
}

fn wrong<T>(why: impl Into<String>) -> Result<T, SaslError> {
    Err(SaslError::Configuration(why.into()))
}

/// A text that `Debug` does not show.
#[derive(Clone, PartialEq, Eq)]
struct Secret(Arc<str>);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[secret]")
    }
}

#[cfg(test)]
mod tests;
