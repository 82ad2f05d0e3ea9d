//! SCRAM (RFC 5802 and 7677): both sides prove that they know a password, and neither sends it.
//!
//! ```text
//! client -> n,,n=USER,r=CLIENT_NONCE
//! server -> r=CLIENT_NONCE+SERVER_NONCE,s=SALT,i=ITERATIONS
//! client -> c=biws,r=CLIENT_NONCE+SERVER_NONCE,p=PROOF
//! server -> v=SIGNATURE
//! ```

pub(super) mod client;
pub(super) mod messages;
pub(super) mod server;

use super::Mechanism;
use aws_lc_rs::{digest, hmac, pbkdf2, rand};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::num::NonZeroU32;

/// Kafka's limits for the iterations of a stored credential. Clients refuse fewer.
pub const MIN_ITERATIONS: i32 = 4096;
pub const MAX_ITERATIONS: i32 = 16384;

/// Append only: the order is part of the stored form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScramHash {
    Sha256,
    Sha512,
}

impl ScramHash {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    pub fn mechanism(self) -> Mechanism {
        match self {
            Self::Sha256 => Mechanism::ScramSha256,
            Self::Sha512 => Mechanism::ScramSha512,
        }
    }

    /// Kafka's code in AlterUserScramCredentials.
    pub fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| hash.code() == code)
    }

    fn hash(self, bytes: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, bytes).as_ref().to_vec()
    }

    fn hmac(self, key: &[u8], bytes: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), bytes).as_ref().to_vec()
    }

    /// `Hi` of the RFC. Like Kafka, this takes the password's UTF-8 as it is, without SASLprep.
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: i32) -> Vec<u8> {
        let (algorithm, length) = match self {
            Self::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, digest::SHA256_OUTPUT_LEN),
            Self::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, digest::SHA512_OUTPUT_LEN),
        };
        let iterations = u32::try_from(iterations).ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; length];
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }

    fn client_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, b"Client Key")
    }

    fn server_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, b"Server Key")
    }
}

/// What the broker stores of a user. Nobody can log in with it, but somebody who has it can guess passwords.
///
/// It is part of a metadata record, so its fields never change.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ScramCredential {
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
    pub iterations: i32,
}

impl ScramCredential {
    pub fn from_salted_password(hash: ScramHash, salted_password: &[u8], salt: Vec<u8>, iterations: i32) -> Self {
        let stored_key = hash.hash(&hash.client_key(salted_password));
        Self { salt, stored_key, server_key: hash.server_key(salted_password), iterations }
    }

    /// Takes some milliseconds: that is what makes passwords hard to guess.
    pub fn from_password(hash: ScramHash, password: &str, iterations: i32, salt: Vec<u8>) -> Self {
        Self::from_salted_password(hash, &hash.salted_password(password, &salt, iterations), salt, iterations)
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

/// A new salt, in the form of Kafka's own.
pub fn new_salt() -> Vec<u8> {
    random_text().into_bytes()
}

/// 130 random bits as lower case letters and digits. Kafka writes its nonces and salts in this form.
pub(super) fn random_text() -> String {
    let mut bytes = [0; 17];
    // Fails only if the system has no randomness. An empty nonce or salt would be worse than a stop.
    while rand::fill(&mut bytes).is_err() {
        std::thread::yield_now();
    }
    text_of(bytes)
}

/// The first 130 bits as a number with the base 36.
fn text_of(mut bytes: [u8; 17]) -> String {
    bytes[0] &= 0b11;
    let mut digits = Vec::with_capacity(26);
    while bytes.iter().any(|byte| *byte != 0) {
        let mut rest = 0u32;
        for byte in &mut bytes {
            let value = rest << 8 | u32::from(*byte);
            *byte = (value / 36) as u8;
            rest = value % 36;
        }
        digits.push(char::from_digit(rest, 36).unwrap_or('0'));
    }
    digits.iter().rev().collect()
}

fn xor(first: &[u8], second: &[u8]) -> Vec<u8> {
    first.iter().zip(second).map(|(a, b)| a ^ b).collect()
}

#[cfg(test)]
mod tests;
