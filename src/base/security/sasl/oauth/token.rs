//! Takes a JSON Web Token apart (RFC 7515, 7519). Nothing here says whether it is genuine.

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::{Map, Value};

pub const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

pub struct Token<'a> {
    pub header: Map<String, Value>,
    claims: Map<String, Value>,
    /// Header and claims as they are signed.
    pub signed: &'a str,
    /// In base64.
    pub signature: &'a str,
}

impl<'a> Token<'a> {
    /// `None` if this is no token. The signature may be empty.
    pub fn read(token: &'a str) -> Option<Self> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        (!claims.contains('.')).then_some(())?;
        Some(Self { header: object(header)?, claims: object(claims)?, signed, signature })
    }

    pub fn claim(&self, name: &str) -> Option<&Value> {
        self.claims.get(name).filter(|value| !value.is_null())
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.claim(name)?.as_str()
    }

    /// A claim that is one text or a list of texts. `None` if it is something else.
    pub fn texts(&self, name: &str) -> Option<Vec<&str>> {
        match self.claim(name) {
            None => Some(Vec::new()),
            Some(Value::String(text)) => Some(vec![text]),
            Some(Value::Array(values)) => values.iter().map(Value::as_str).collect(),
            Some(_) => None,
        }
    }

    /// A claim in seconds since 1970, in milliseconds. `Err` if it is no such number.
    pub fn time_ms(&self, name: &str) -> Result<Option<i64>, String> {
        let Some(value) = self.claim(name) else { return Ok(None) };
        match value.as_f64().map(|seconds| (seconds * 1000.0).round()) {
            // Later times would overflow where others calculate with them.
            Some(ms) if (0.0..1e17).contains(&ms) => Ok(Some(ms as i64)),
            _ => Err(format!("the token's claim {name} is no time")),
        }
    }
}

fn object(part: &str) -> Option<Map<String, Value>> {
    match serde_json::from_slice(&BASE64.decode(part).ok()?) {
        Ok(Value::Object(fields)) => Some(fields),
        _ => None,
    }
}
