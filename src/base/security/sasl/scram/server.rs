//! The server's side of SCRAM.
//!
//! A stranger must not find out which users exist. So an unknown user gets a salt too, the same one each time, and fails
//! only where a wrong password fails, after the same work.

use super::messages::{client_final, client_first};
use super::{MIN_ITERATIONS, ScramCredential, ScramHash, random_text, text_of, xor};
use crate::security::sasl::server::{ScramUser, Step, Users};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::sync::Arc;
use subtle::ConstantTimeEq as _;

/// A login after the server's first message.
pub struct Pending {
    hash: ScramHash,
    credential: ScramCredential,
    /// Who logs in, or why nobody can, whatever the proof.
    user: Result<Known, String>,
    header: String,
    /// The client's part, and then the server's.
    nonce: String,
    client_nonce: String,
    /// The first two messages, as both sides sign them.
    signed: String,
}

struct Known {
    /// As the client wrote it: a user's name or a token's id.
    login_name: String,
    user: Arc<str>,
    is_token: bool,
    expires_at_ms: Option<i64>,
}

/// Checks a password that somebody has sent as it is. Takes some milliseconds, also for a user who does not exist.
///
/// # Errors
/// Why this is not the user's password, for the log.
pub fn check_password(hash: ScramHash, user: &str, password: &str, users: &dyn Users) -> Result<(), String> {
    let decoy = decoy(hash, user, users);
    let (credential, known) = match users.scram(hash, user) {
        Some(found) => known(found, user, false),
        None => (decoy, Err(format!("there is no user {user:?} for {}", hash.mechanism()))),
    };
    let salted = hash.salted_password(password, &credential.salt, credential.iterations);
    let fits = bool::from(hash.hash(&hash.client_key(&salted)).ct_eq(&credential.stored_key));
    known?;
    if fits { Ok(()) } else { Err(format!("wrong password for {user:?}")) }
}

/// Reads the client's first message. An error is the reason for the log.
pub fn first(hash: ScramHash, message: &[u8], users: &dyn Users) -> Result<(Vec<u8>, Pending), String> {
    first_with_nonce(hash, message, users, &random_text())
}

pub fn first_with_nonce(
    hash: ScramHash,
    message: &[u8],
    users: &dyn Users,
    own_nonce: &str,
) -> Result<(Vec<u8>, Pending), String> {
    let first = client_first(message).ok_or("the first SCRAM message is malformed")?;
    if first.wanted_identity.as_ref().is_some_and(|identity| *identity != first.user) {
        return Err(format!("user {:?} wants to act as another user, which Kafka does not have", first.user));
    }
    let found = if first.is_token { users.token(hash, &first.user) } else { users.scram(hash, &first.user) };
    // Made for everybody, so that it takes no longer for a user who does not exist. Equal salts for a user and a
    // token of one name would show that too.
    let kind = if first.is_token { "token\0" } else { "" };
    let decoy = decoy(hash, &format!("{kind}{}", first.user), users);
    let (credential, user) = match found {
        Some(found) => known(found, &first.user, first.is_token),
        None => {
            let what = if first.is_token { "delegation token" } else { "user" };
            (decoy, Err(format!("there is no {what} {:?} for {}", first.user, hash.mechanism())))
        }
    };
    let nonce = format!("{}{own_nonce}", first.nonce);
    let answer = format!("r={nonce},s={},i={}", STANDARD.encode(&credential.salt), credential.iterations);
    let signed = format!("{},{answer}", first.bare);
    let (header, client_nonce) = (first.header.to_owned(), first.nonce.to_owned());
    Ok((answer.into_bytes(), Pending { hash, credential, user, header, nonce, client_nonce, signed }))
}

fn known(found: ScramUser, login_name: &str, is_token: bool) -> (ScramCredential, Result<Known, String>) {
    let ScramUser { credential, owner, expires_at_ms } = found;
    let user = if credential.iterations < MIN_ITERATIONS {
        Err(format!(
            "the password of {login_name:?} is stored with {} iterations, fewer than {MIN_ITERATIONS}: set it again",
            credential.iterations
        ))
    } else {
        let user = owner.unwrap_or_else(|| login_name.into());
        Ok(Known { login_name: login_name.to_owned(), user, is_token, expires_at_ms })
    };
    (credential, user)
}

/// The credential of a user who does not exist. No password fits.
fn decoy(hash: ScramHash, name: &str, users: &dyn Users) -> ScramCredential {
    let tag = hash.hmac(&users.decoy_secret(), name.as_bytes());
    let mut bytes = [0; 17];
    bytes.iter_mut().zip(&tag).for_each(|(byte, from)| *byte = *from);
    let key = hash.hash(random_text().as_bytes());
    ScramCredential {
        salt: text_of(bytes).into_bytes(),
        stored_key: key.clone(),
        server_key: key,
        iterations: MIN_ITERATIONS,
    }
}

impl Pending {
    /// Reads the client's second message.
    pub fn finish(self, message: &[u8], users: &dyn Users, now_ms: i64) -> Step {
        match self.check(message, users, now_ms) {
            Ok((answer, known)) => {
                Step::Done { answer, user: known.user, is_token: known.is_token, expires_at_ms: known.expires_at_ms }
            }
            Err(why) => Step::failed(why),
        }
    }

    fn check(self, message: &[u8], users: &dyn Users, now_ms: i64) -> Result<(Vec<u8>, Known), String> {
        let last = client_final(message).ok_or("the second SCRAM message is malformed")?;
        // The whole nonce: with a part of it, an old message could be sent again (CVE-2024-56128).
        // librdkafka before 2.6.1 writes its own part once more in front. That is safe, and Kafka 3.9 takes it too.
        if last.nonce != self.nonce && last.nonce.strip_prefix(self.client_nonce.as_str()) != Some(self.nonce.as_str())
        {
            return Err("the second SCRAM message belongs to another login".into());
        }
        if last.header != self.header.as_bytes() {
            return Err("the second SCRAM message has another header than the first".into());
        }
        let signed = format!("{},{}", self.signed, last.without_proof);
        let signature = self.hash.hmac(&self.credential.stored_key, signed.as_bytes());
        let client_key = xor(&signature, &last.proof);
        let is_proved = last.proof.len() == signature.len()
            && bool::from(self.hash.hash(&client_key).ct_eq(&self.credential.stored_key));
        let answer = self.hash.hmac(&self.credential.server_key, signed.as_bytes());
        let mut known = self.user?;
        if !is_proved {
            return Err(format!("wrong password for {:?}", known.login_name));
        }

        // A client that logs in again can take as long as it likes between its two messages.
        let name = &known.login_name;
        let current = if known.is_token { users.token(self.hash, name) } else { users.scram(self.hash, name) };
        let Some(current) = current.filter(|user| user.credential.stored_key == self.credential.stored_key) else {
            return Err(format!("the password of {name:?} was changed or deleted during the login"));
        };
        known.expires_at_ms = current.expires_at_ms;
        if known.expires_at_ms.is_some_and(|expires_at_ms| expires_at_ms <= now_ms) {
            return Err(format!("the delegation token {:?} has expired", known.login_name));
        }
        Ok((format!("v={}", STANDARD.encode(answer)).into_bytes(), known))
    }
}
