//! PLAIN (RFC 4616): the client sends its name and password as they are. Safe only over TLS.

use super::jaas::{Entry, LoginModule};
use super::server::Step;
use aws_lc_rs::hmac;
use std::collections::HashMap;
use subtle::ConstantTimeEq as _;

/// Before the name of a user, in a JAAS entry.
const USER_OPTION: &str = "user_";

/// The users of a listener's JAAS entries. Keeps only fingerprints of their passwords.
pub struct PlainUsers {
    /// Random, so a fingerprint means nothing outside this process.
    key: hmac::Key,
    fingerprints: HashMap<String, Vec<u8>>,
}

impl PlainUsers {
    pub fn new(entries: &[Entry]) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, super::scram::random_text().as_bytes());
        let mut fingerprints = HashMap::new();
        for entry in entries.iter().filter(|entry| entry.module == LoginModule::Plain) {
            for (option, password) in &entry.options {
                if let Some(user) = option.strip_prefix(USER_OPTION) {
                    let fingerprint = hmac::sign(&key, password.0.as_bytes()).as_ref().to_vec();
                    fingerprints.entry(user.to_owned()).or_insert(fingerprint);
                }
            }
        }
        Self { key, fingerprints }
    }

    pub fn is_empty(&self) -> bool {
        self.fingerprints.is_empty()
    }

    /// Reads the only message: identity, name and password, with zero bytes between them.
    pub fn login(&self, message: &[u8]) -> Step {
        let text = String::from_utf8_lossy(message);
        let parts: Vec<&str> = text.splitn(4, '\0').collect();
        let [identity, user, password] = parts[..] else {
            return Step::failed("the PLAIN message is malformed");
        };
        if user.is_empty() || password.is_empty() {
            return Step::failed("the PLAIN message has no name or no password");
        }
        if let Err(why) = self.check(user, password) {
            return refused(why);
        }
        if !identity.is_empty() && identity != user {
            return Step::failed(format!("user {user:?} wants to act as another user, which Kafka does not have"));
        }
        Step::Done { answer: Vec::new(), user: user.into(), is_token: false, expires_at_ms: None }
    }

    /// # Errors
    /// Why this is not the user's password, for the log.
    pub fn check(&self, user: &str, password: &str) -> Result<(), String> {
        // Comparing fingerprints takes the same time for all passwords, whatever their length.
        let given = hmac::sign(&self.key, password.as_bytes());
        let stored = self.fingerprints.get(user);
        let fits = bool::from(stored.map_or(&[0; 32][..], Vec::as_slice).ct_eq(given.as_ref()));
        match (stored, fits) {
            (None, _) => Err(format!("there is no user {user:?} for PLAIN")),
            (Some(_), false) => Err(format!("wrong password for {user:?}")),
            (Some(_), true) => Ok(()),
        }
    }
}

/// In Kafka's words, which are not those of the other mechanisms.
fn refused(why: String) -> Step {
    Step::Failed { why, answer: Some(b"Authentication failed: Invalid username or password".to_vec()) }
}
