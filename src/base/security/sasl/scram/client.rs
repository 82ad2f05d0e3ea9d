//! The client's side of SCRAM.

use super::messages::{NO_BINDING, escape, server_final, server_first};
use super::{MIN_ITERATIONS, ScramHash, random_text, xor};
use crate::security::sasl::{SaslError, Secret};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use std::sync::Arc;
use subtle::ConstantTimeEq as _;

/// More would keep this process busy for seconds, because a server wants it.
const MAX_ITERATIONS: i32 = 1_000_000;

/// What the last login made of the password, for a salt and a number of iterations. This takes milliseconds, so that
/// passwords are hard to guess. RFC 5802 allows to keep it.
#[derive(Default)]
pub struct Salted(Mutex<Option<(Vec<u8>, i32, Vec<u8>)>>);

impl Salted {
    fn of(&self, hash: ScramHash, password: &Secret, salt: &[u8], iterations: i32) -> Vec<u8> {
        if let Some((of_salt, of_iterations, salted)) = &*self.0.lock()
            && (of_salt.as_slice(), *of_iterations) == (salt, iterations)
        {
            return salted.clone();
        }
        let salted = hash.salted_password(&password.0, salt, iterations);
        *self.0.lock() = Some((salt.to_vec(), iterations, salted.clone()));
        salted
    }
}

pub struct ScramLogin {
    hash: ScramHash,
    password: Secret,
    salted: Arc<Salted>,
    nonce: String,
    state: State,
}

enum State {
    /// The first message was sent. Has the part of it that both sides sign.
    First(String),
    /// The proof was sent. Has the signature that the server must answer with.
    Final(Vec<u8>),
    Over,
}

impl ScramLogin {
    /// Also returns the first message.
    pub fn start(hash: ScramHash, user: &str, password: Secret, is_token: bool) -> (Self, Vec<u8>) {
        Self::with_nonce(hash, user, password, is_token, random_text())
    }

    /// Uses what earlier logins with this password have made, and keeps it for later ones.
    pub fn remembering(self, salted: Arc<Salted>) -> Self {
        Self { salted, ..self }
    }

    pub fn with_nonce(hash: ScramHash, user: &str, password: Secret, is_token: bool, nonce: String) -> (Self, Vec<u8>) {
        let extension = if is_token { ",tokenauth=true" } else { "" };
        let bare = format!("n={},r={nonce}{extension}", escape(user));
        let message = format!("{NO_BINDING}{bare}").into_bytes();
        (Self { hash, password, salted: Arc::default(), nonce, state: State::First(bare) }, message)
    }

    pub fn next(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, SaslError> {
        match std::mem::replace(&mut self.state, State::Over) {
            State::First(bare) => self.prove(&bare, challenge).map(Some),
            State::Final(expected) => match server_final(challenge) {
                Some(Ok(signature)) if bool::from(signature.ct_eq(&expected)) => Ok(None),
                Some(Ok(_)) => refuse("the server does not know the password: it may be a false server"),
                Some(Err(_)) => refuse("the server refused the login"),
                None => refuse("the server's second SCRAM message is malformed"),
            },
            State::Over => refuse("the server sent a message after the login was over"),
        }
    }

    fn prove(&mut self, bare: &str, challenge: &[u8]) -> Result<Vec<u8>, SaslError> {
        let Some(first) = server_first(challenge) else {
            return refuse("the server's first SCRAM message is malformed");
        };
        if first.nonce.len() == self.nonce.len() || !first.nonce.starts_with(&self.nonce) {
            return refuse("the server's SCRAM message belongs to another login");
        }
        if !(MIN_ITERATIONS..=MAX_ITERATIONS).contains(&first.iterations) {
            return refuse(format!(
                "the server wants {} SCRAM iterations. Between {MIN_ITERATIONS} and {MAX_ITERATIONS} are allowed",
                first.iterations
            ));
        }
        let salted = self.salted.of(self.hash, &self.password, &first.salt, first.iterations);
        let without_proof = format!("c={},r={}", STANDARD.encode(NO_BINDING), first.nonce);
        // The messages were read as text, so this changes nothing.
        let signed = format!("{bare},{},{without_proof}", String::from_utf8_lossy(challenge));
        let client_key = self.hash.client_key(&salted);
        let signature = self.hash.hmac(&self.hash.hash(&client_key), signed.as_bytes());
        self.state = State::Final(self.hash.hmac(&self.hash.server_key(&salted), signed.as_bytes()));
        Ok(format!("{without_proof},p={}", STANDARD.encode(xor(&client_key, &signature))).into_bytes())
    }
}

fn refuse<T>(why: impl Into<String>) -> Result<T, SaslError> {
    Err(SaslError::Peer(why.into()))
}
