//! Takes a JSON Web Token apart (RFC 7515, 7519). Nothing here says whether it is genuine.

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde::de::{Deserializer as _, Error as _, MapAccess, Visitor};
use serde_json::{Map, Value};
use std::fmt;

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
    let json = BASE64.decode(part).ok()?;
    let mut reader = serde_json::Deserializer::from_slice(&json);
    let fields = reader.deserialize_map(UniqueFields).ok()?;
    reader.end().ok().map(|()| fields)
}

/// Refuses a name that comes twice, as Kafka does. The provider may have meant the first value.
struct UniqueFields;

impl<'de> Visitor<'de> for UniqueFields {
    type Value = Map<String, Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut fields = Map::new();
        while let Some((name, value)) = entries.next_entry()? {
            if fields.insert(name, value).is_some() {
                return Err(A::Error::custom("a name comes twice"));
            }
        }
        Ok(fields)
    }
}
