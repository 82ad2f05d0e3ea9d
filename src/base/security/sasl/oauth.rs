//! OAUTHBEARER (RFC 7628, KIP-255, 768, 1139): the client shows a token that somebody else has signed.
//!
//! Kafka has two validators. The default one takes tokens without a signature, so anybody can be anybody. The other one,
//! `OAuthBearerValidatorCallbackHandler`, checks signatures with the keys of an identity provider.

mod keys;
pub(super) mod login;
mod message;
mod signed;
mod token;
mod unsecured;
mod web;

use super::jaas::{Entry, LoginModule};
use super::server::Step;
use super::{Lookup, Mechanism, SaslError, wrong};
use signed::SignedTokens;
use unsecured::UnsecuredTokens;

const HANDLER_KEY: &str = "sasl.server.callback.handler.class";

/// Kafka's validator of signed tokens. Its package changed in Kafka 4.1.
const SIGNED_HANDLERS: &[&str] = &[
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
];

const UNSECURED_HANDLER: &str =
    "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";

const UNSECURED_WARNING: &str = "OAUTHBEARER takes tokens without a signature, as in Kafka: EVERYBODY CAN LOG IN AS ANY USER. \
     Set oauthbearer.sasl.server.callback.handler.class=\
     org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler \
     and sasl.oauthbearer.jwks.endpoint.url for this listener";

/// Who a token stands for.
#[derive(Debug, PartialEq)]
pub struct Bearer {
    user: String,
    expires_at_ms: i64,
}

#[derive(Debug, PartialEq)]
pub struct Refusal {
    why: String,
    /// The scope that the token lacks.
    scope: Option<String>,
}

impl Refusal {
    fn new(why: impl Into<String>) -> Self {
        Self { why: why.into(), scope: None }
    }
}

pub enum OauthServer {
    Unsecured(UnsecuredTokens),
    Signed(SignedTokens),
}

impl OauthServer {
    /// Also returns warnings.
    pub fn new(entries: &[Entry], keys: Lookup<'_>) -> Result<(Self, Vec<String>), SaslError> {
        let mechanism = Mechanism::OauthBearer;
        let entry = entries.iter().find(|entry| entry.module == LoginModule::OauthBearer);
        match mechanism.own_value(keys, HANDLER_KEY).as_deref().map(str::trim) {
            Some(class) if SIGNED_HANDLERS.contains(&class) => {
                let (tokens, warnings) = SignedTokens::new(entry, keys)?;
                return Ok((Self::Signed(tokens), warnings));
            }
            Some(UNSECURED_HANDLER) => {}
            Some(class) => {
                return wrong(format!(
                    "oauthbearer.{HANDLER_KEY} names the class {class}. Ottla loads no classes. It knows {}",
                    SIGNED_HANDLERS[0]
                ));
            }
            // Kafka reads this key only with the mechanism in front, and would take every token here.
            None if keys(HANDLER_KEY).is_some() => {
                return wrong(format!(
                    "{HANDLER_KEY} works only with the listener and the mechanism in front: listener.name.LISTENER.oauthbearer.{HANDLER_KEY}"
                ));
            }
            None if mechanism.value(keys, signed::URL_KEY).is_some() => {
                return wrong(format!(
                    "{} is set, but nothing uses it, and every token would be taken. Set listener.name.LISTENER.oauthbearer.{HANDLER_KEY}={}",
                    signed::URL_KEY,
                    SIGNED_HANDLERS[0]
                ));
            }
            None => {}
        }
        let Some(entry) = entry else {
            return wrong("OAUTHBEARER needs oauthbearer.sasl.jaas.config with the module OAuthBearerLoginModule");
        };
        Ok((Self::Unsecured(UnsecuredTokens::new(entry)?), vec![UNSECURED_WARNING.into()]))
    }

    /// Reads the identity provider's keys again and again. Ends only if there are none.
    pub async fn keep_fresh(&self) {
        if let Self::Signed(tokens) = self {
            tokens.keys.keep_fresh().await;
        }
    }

    /// Reads the client's first message.
    ///
    /// A bad token gets an explanation. The client has to answer it, and only then is the login refused (section 3.2.3 of
    /// the RFC).
    pub fn login(&self, message: &[u8], now_ms: i64) -> Result<Step, Refused> {
        let Some(first) = message::client_first(message) else {
            return Ok(Step::failed("the OAUTHBEARER message is malformed"));
        };
        let bearer = match self {
            Self::Unsecured(tokens) => tokens.check(first.token, now_ms),
            Self::Signed(tokens) => tokens.check(first.token, now_ms),
        };
        match bearer {
            Ok(bearer) if first.wanted_identity.as_ref().is_none_or(|identity| *identity == bearer.user) => {
                Ok(Step::Done {
                    answer: Vec::new(),
                    user: bearer.user.into(),
                    is_token: false,
                    expires_at_ms: Some(bearer.expires_at_ms),
                })
            }
            Ok(bearer) => Ok(Step::failed(format!(
                "user {:?} wants to act as another user, which Kafka does not have",
                bearer.user
            ))),
            Err(Refusal { why, scope }) => {
                let answer = match scope {
                    Some(scope) => format!(r#"{{"status":"insufficient_scope", "scope":"{scope}"}}"#),
                    None => r#"{"status":"invalid_token"}"#.into(),
                };
                Err(Refused { answer: answer.into_bytes(), why })
            }
        }
    }
}

/// A login whose token was refused, before the client has answered the explanation.
pub struct Refused {
    pub answer: Vec<u8>,
    pub why: String,
}

#[cfg(test)]
mod tests;
