//! Delegation tokens (KIP-48, KIP-373): passwords that a program gives to its workers, and that expire soon.
//!
//! A worker logs in with SCRAM. Its user name is the token's id, and its password is an HMAC of the id: who has the secret
//! `delegation.token.secret.key` can compute it, so nobody has to store it.

use super::principal::Principal;
use super::sasl::scram::{MIN_ITERATIONS, new_salt};
use super::sasl::{ScramCredential, ScramHash, ScramUser};
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

/// Part of a metadata record, so its fields never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationToken {
    pub id: Arc<str>,
    /// Whom the token stands for.
    pub owner: Principal,
    /// Who asked for it.
    pub requester: Principal,
    /// Who may let it live longer, besides the owner.
    pub renewers: Vec<Principal>,
    pub issued_at_ms: i64,
    pub expires_at_ms: i64,
    /// Nobody can let it live longer than this.
    pub latest_expiry_ms: i64,
    /// In the order of [`ScramHash::ALL`]. Their keys may come from an older secret, so logins use [`TokenSecret::scram_user`].
    pub credentials: [ScramCredential; 2],
}

impl DelegationToken {
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.expires_at_ms < now_ms || self.latest_expiry_ms < now_ms
    }

    /// Whether somebody may let it live longer.
    pub fn belongs_to(&self, principal: &Principal) -> bool {
        self.owner == *principal || self.renewers.contains(principal)
    }

    /// Whether somebody may describe it without an ACL.
    pub fn concerns(&self, principal: &Principal) -> bool {
        self.belongs_to(principal) || self.requester == *principal
    }
}

/// The most credentials that are kept in memory.
const MOST_KNOWN: usize = 10_000;

/// `delegation.token.secret.key`, the same on all nodes.
#[derive(Clone)]
pub struct TokenSecret {
    key: hmac::Key,
    /// Of tokens that have logged in, by id.
    known: Arc<Mutex<HashMap<(Arc<str>, ScramHash), ScramCredential>>>,
}

impl TokenSecret {
    pub fn new(secret: &str) -> Self {
        Self { key: hmac::Key::new(hmac::HMAC_SHA512, secret.as_bytes()), known: Arc::default() }
    }

    /// What the holder of a token shows. In base64 it is the password.
    pub fn hmac(&self, id: &str) -> Vec<u8> {
        hmac::sign(&self.key, id.as_bytes()).as_ref().to_vec()
    }

    /// Whether this is the HMAC of the token. Takes the same time for each wrong one.
    pub fn fits(&self, id: &str, shown: &[u8]) -> bool {
        hmac::verify(&self.key, id.as_bytes(), shown).is_ok()
    }

    /// Takes some milliseconds.
    pub fn credentials(&self, id: &str) -> [ScramCredential; 2] {
        ScramHash::ALL.map(|hash| self.credential(id, hash, MIN_ITERATIONS, new_salt()))
    }

    fn credential(&self, id: &str, hash: ScramHash, iterations: i32, salt: Vec<u8>) -> ScramCredential {
        ScramCredential::from_password(hash, &STANDARD.encode(self.hmac(id)), iterations, salt)
    }

    /// For the login of a client that has the token. As in Kafka, only an HMAC by this secret is its password: a new secret
    /// shuts out who knows the old one. Takes some milliseconds the first time.
    pub fn scram_user(&self, token: &DelegationToken, hash: ScramHash) -> ScramUser {
        let place = (Arc::clone(&token.id), hash);
        let known = self.known.lock().get(&place).cloned();
        let credential = known.unwrap_or_else(|| {
            let [sha256, sha512] = &token.credentials;
            let stored = match hash {
                ScramHash::Sha256 => sha256,
                ScramHash::Sha512 => sha512,
            };
            // With the stored salt, all nodes give the same answer.
            let credential = self.credential(&token.id, hash, stored.iterations, stored.salt.clone());
            let mut known = self.known.lock();
            if known.len() >= MOST_KNOWN {
                known.clear();
            }
            known.insert(place, credential.clone());
            credential
        });

        // Ottla 0.2.0 stores the owner as the client has split it.
        let owner = Principal::from_parts(&token.owner.kind, &token.owner.name);
        ScramUser { credential, owner: Some(owner.name), expires_at_ms: Some(token.expires_at_ms) }
    }
}

impl fmt::Debug for TokenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSecret")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    pub fn token(id: &str, owner: &str) -> DelegationToken {
        DelegationToken {
            id: id.into(),
            owner: Principal::user(owner),
            requester: Principal::user(owner),
            renewers: vec![Principal::user("renewer")],
            issued_at_ms: 0,
            expires_at_ms: 100,
            latest_expiry_ms: 200,
            credentials: TokenSecret::new("secret").credentials(id),
        }
    }

    #[test]
    fn a_stored_token_logs_in_as_the_owner_whose_right_was_checked() {
        let owner = Principal { kind: "User:app-".into(), name: "admin".into() };
        let stored = DelegationToken { owner, ..token("id", "alice") };
        let user = TokenSecret::new("secret").scram_user(&stored, ScramHash::Sha256);
        assert_eq!(user.owner.as_deref(), Some("app-:admin"));
    }

    /// Like `DelegationTokenManager.createHmac` of Apache Kafka 4.3.
    #[test]
    fn the_hmac_is_kafkas() {
        let secret = TokenSecret::new("secret");
        let mut hex = Vec::new();
        secret.hmac("id").iter().for_each(|byte| write!(hex, "{byte:02x}").unwrap());
        assert!(hex.starts_with(b"2aab23f380f61ef9a7111a7c"), "{}", String::from_utf8(hex).unwrap());
        assert!(secret.fits("id", &secret.hmac("id")));
        assert!(!secret.fits("id", b"") && !secret.fits("other", &secret.hmac("id")));
    }

    #[test]
    fn a_token_belongs_to_its_owner_and_its_renewers_until_it_expires() {
        let token = token("id", "alice");
        assert!(token.belongs_to(&Principal::user("alice")) && token.belongs_to(&Principal::user("renewer")));
        assert!(!token.belongs_to(&Principal::user("bob")));
        assert!(!token.is_expired(100) && token.is_expired(101));
    }

    #[test]
    fn who_made_a_token_for_somebody_else_may_see_it_but_not_renew_it() {
        let token = DelegationToken { requester: Principal::user("maker"), ..token("id", "alice") };
        let maker = Principal::user("maker");
        assert!(token.concerns(&maker) && !token.belongs_to(&maker));
        assert!(token.concerns(&Principal::user("alice")) && token.concerns(&Principal::user("renewer")));
        assert!(!token.concerns(&Principal::user("bob")));
    }

    #[test]
    fn a_new_secret_gives_the_token_a_new_password() {
        let token = token("id", "alice");
        let (old, new) = (TokenSecret::new("secret"), TokenSecret::new("another"));
        for (hash, stored) in ScramHash::ALL.into_iter().zip(&token.credentials) {
            let user = old.scram_user(&token, hash);
            assert_eq!((&user.credential, user.owner.as_deref()), (stored, Some("alice")));
            let password = STANDARD.encode(new.hmac("id"));
            let expected = ScramCredential::from_password(hash, &password, stored.iterations, stored.salt.clone());
            assert_ne!(expected, *stored);
            for when in ["the first time", "from memory"] {
                assert_eq!(new.scram_user(&token, hash).credential, expected, "{when}");
            }
        }
    }
}
