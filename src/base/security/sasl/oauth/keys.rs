//! The public keys of an identity provider (RFC 7517), and whether one of them has signed a token.
//!
//! A provider changes its keys now and then. So they are read again after some time, and soon after a token names a key
//! that nobody knows. If that fails, the old keys stay. A set without keys is no failure: the provider has withdrawn them.

use super::token::{BASE64, Token};
use super::web::{self, Web};
use crate::config::text;
use crate::security::sasl::{SaslError, wrong};
use arc_swap::ArcSwap;
use aws_lc_rs::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use base64::Engine as _;
use serde::Deserialize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

/// Tokens with unknown keys must not keep the provider busy.
const SHORTEST_PAUSE: Duration = Duration::from_secs(10);

/// How often a file is read again.
const FILE_REFRESH: Duration = Duration::from_secs(1);

pub struct KeyRules {
    pub refresh_ms: u64,
    pub retry_backoff_ms: u64,
    pub retry_backoff_max_ms: u64,
}

pub struct Keys {
    source: Source,
    rules: KeyRules,
    newest: ArcSwap<Result<Vec<Key>, String>>,
    unknown_key: Notify,
}

enum Source {
    File(PathBuf),
    Web { web: Web, url: String },
}

/// One key of a set. Fields that no rule below needs are left out.
#[derive(Deserialize)]
struct Key {
    kid: Option<String>,
    kty: String,
    #[serde(rename = "use")]
    purpose: Option<String>,
    key_ops: Option<Vec<String>>,
    alg: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

#[derive(Clone, Copy)]
enum Check {
    Rsa(&'static signature::RsaParameters),
    Curve(&'static str, &'static dyn signature::VerificationAlgorithm),
}

/// No `none`, and nothing with a shared secret: the keys are public.
fn check_of(algorithm: &str) -> Option<Check> {
    Some(match algorithm {
        "RS256" => Check::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
        "RS384" => Check::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
        "RS512" => Check::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
        "PS256" => Check::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
        "PS384" => Check::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
        "PS512" => Check::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
        "ES256" => Check::Curve("P-256", &signature::ECDSA_P256_SHA256_FIXED),
        "ES384" => Check::Curve("P-384", &signature::ECDSA_P384_SHA384_FIXED),
        "ES512" => Check::Curve("P-521", &signature::ECDSA_P521_SHA512_FIXED),
        "EdDSA" => Check::Curve("Ed25519", &signature::ED25519),
        _ => return None,
    })
}

impl Keys {
    /// Reads a file at once. Keys from a `https:` or `http:` URL come from [`Self::keep_fresh`].
    pub fn new(url: &str, rules: KeyRules, web: impl FnOnce() -> Result<Web, SaslError>) -> Result<Self, SaslError> {
        let source = match url.split_once(':') {
            // `file:///x`, `file:/x` and `file://localhost/x` are the same.
            Some(("file", path)) => {
                let path = path.strip_prefix("//").unwrap_or(path);
                Source::File(path.strip_prefix("localhost").unwrap_or(path).into())
            }
            Some(("http" | "https", _)) if web::is_url(url) => Source::Web { web: web()?, url: url.into() },
            _ => return wrong(format!("{} must begin with https://, http:// or file://", super::signed::URL_KEY)),
        };
        let newest = match &source {
            Source::File(path) => {
                let read = text::read(path).map_err(|error| error.to_string()).and_then(|text| parse(text.as_bytes()));
                match read {
                    Ok(keys) if keys.is_empty() => {
                        return wrong(format!("{} cannot be used: the JSON Web Key Set has no keys", path.display()));
                    }
                    Ok(keys) => Ok(keys),
                    Err(why) => return wrong(format!("{} cannot be used: {why}", path.display())),
                }
            }
            Source::Web { url, .. } => Err(format!("the keys of {url} are not here yet")),
        };
        Ok(Self { source, rules, newest: ArcSwap::from_pointee(newest), unknown_key: Notify::new() })
    }

    /// Whether one of the keys has signed the token.
    pub fn check(&self, token: &Token<'_>) -> Result<(), String> {
        let header = |name| token.header.get(name).and_then(|value| value.as_str());
        let algorithm = header("alg").unwrap_or("none");
        let Some(check) = check_of(algorithm) else {
            return Err(format!("the token is signed with {algorithm:?}, which is not safe here"));
        };
        if token.header.contains_key("crit") {
            return Err("the token needs an extension that Ottla does not know".into());
        }
        let newest = self.newest.load();
        let keys = newest.as_ref().as_ref().map_err(Clone::clone)?;
        let id = header("kid");
        let mut fitting = keys
            .iter()
            .filter(|key| id.is_none() || key.kid.as_deref() == id)
            .filter(|key| key.purpose.as_deref().is_none_or(|purpose| purpose == "sig"))
            .filter(|key| key.key_ops.as_ref().is_none_or(|ops| ops.iter().any(|op| op == "verify" || op == "sign")))
            .filter(|key| key.alg.as_deref().is_none_or(|alg| alg == algorithm))
            .peekable();
        if fitting.peek().is_none() {
            self.unknown_key.notify_one();
            return Err(format!(
                "no key of the identity provider fits the token's key id {id:?} and algorithm {algorithm}"
            ));
        }
        let signature = BASE64.decode(token.signature).map_err(|_| "the token's signature is malformed")?;
        match fitting.any(|key| key.has_signed(check, token.signed.as_bytes(), &signature)) {
            true => Ok(()),
            false => {
                // The provider may have replaced a key, and kept its id.
                self.unknown_key.notify_one();
                Err("the token's signature is wrong".into())
            }
        }
    }

    /// Reads the keys again and again. Never ends.
    pub async fn keep_fresh(&self) {
        loop {
            let mut backoff_ms = self.rules.retry_backoff_ms.max(1);
            while let Err(why) = self.refresh().await {
                tracing::warn!("The keys for OAUTHBEARER could not be read, so the old ones stay: {why}");
                sleep(Duration::from_millis(backoff_ms)).await;
                backoff_ms = (backoff_ms * 2).min(self.rules.retry_backoff_max_ms.max(1));
            }
            let refresh = Duration::from_millis(self.rules.refresh_ms);
            let pause = match self.source {
                Source::File(_) => refresh.min(FILE_REFRESH),
                Source::Web { .. } => refresh,
            };
            sleep(pause.min(SHORTEST_PAUSE)).await;
            tokio::select! {
                () = sleep(pause.saturating_sub(SHORTEST_PAUSE)) => {}
                () = self.unknown_key.notified() => {}
            }
        }
    }

    async fn refresh(&self) -> Result<(), String> {
        let bytes = match &self.source {
            Source::File(path) => {
                text::read_async(path).await.map_err(|error| format!("{}: {error}", path.display()))?.into_bytes()
            }
            Source::Web { web, url } => web.get(url).await.map_err(|error| format!("{url}: {error}"))?,
        };
        self.newest.store(Arc::new(Ok(parse(&bytes)?)));
        Ok(())
    }
}

/// Keys of kinds that nobody here knows are left out.
fn parse(bytes: &[u8]) -> Result<Vec<Key>, String> {
    #[derive(Deserialize)]
    struct KeySet {
        keys: Vec<serde_json::Value>,
    }
    // The error of the JSON parser would show a part of the file.
    let set: KeySet = serde_json::from_slice(bytes).map_err(|_| "this is no JSON Web Key Set")?;
    Ok(set.keys.into_iter().filter_map(|key| serde_json::from_value(key).ok()).collect())
}

/// Some providers write ordinary base64, also in several lines.
fn bytes(part: Option<&str>) -> Option<Vec<u8>> {
    let text: String = part?.split_whitespace().collect();
    BASE64.decode(text.replace('+', "-").replace('/', "_")).ok()
}

/// A number without zeros in front. Providers in Java often write one, for the sign.
fn number(part: Option<&str>) -> Option<Vec<u8>> {
    Some(bytes(part)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// A number with exactly this many bytes. Some providers leave out the zeros in front.
fn coordinate(part: Option<&str>, length: usize) -> Option<Vec<u8>> {
    let number = number(part)?;
    Some([vec![0; length.checked_sub(number.len())?], number].concat())
}

impl Key {
    fn has_signed(&self, check: Check, message: &[u8], signature: &[u8]) -> bool {
        match check {
            Check::Rsa(algorithm) => {
                let (Some(n), Some(e)) = (number(self.n.as_deref()), number(self.e.as_deref())) else { return false };
                self.kty == "RSA" && RsaPublicKeyComponents { n, e }.verify(algorithm, message, signature).is_ok()
            }
            Check::Curve(curve, algorithm) => self
                .point(curve)
                .is_some_and(|point| UnparsedPublicKey::new(algorithm, point).verify(message, signature).is_ok()),
        }
    }

    /// `None` if this is no key on that curve.
    fn point(&self, curve: &str) -> Option<Vec<u8>> {
        let length = match (self.kty.as_str(), self.crv.as_deref().filter(|own| *own == curve)?) {
            ("EC", "P-256") => 32,
            ("EC", "P-384") => 48,
            ("EC", "P-521") => 66,
            ("OKP", "Ed25519") => return bytes(self.x.as_deref()),
            _ => return None,
        };
        // Uncompressed: both coordinates.
        Some([vec![4], coordinate(self.x.as_deref(), length)?, coordinate(self.y.as_deref(), length)?].concat())
    }
}

#[cfg(test)]
mod tests;
