//! The fields of all Kafka messages, in all versions: requests, responses, and records of the coordinators' topics.
//!
//! `compat-tests/oracle/rust_schema.py` writes the tables from the definitions in Apache Kafka's jars. [`read`] and [`write()`] convert between bytes and
//! Rust structs. `guard` and `newer` use the tables too.

#[rustfmt::skip]
mod apis;
mod read;
#[rustfmt::skip]
#[allow(dead_code, reason = "a script writes the definitions of all records")]
pub mod records;
#[rustfmt::skip]
mod requests;
#[rustfmt::skip]
mod responses;
#[cfg(test)]
mod tests;
mod write;

use kafka_protocol::protocol::VersionRange;

pub use apis::ApiKey;
pub use read::{ReadError, read, read_present, read_value};
pub use write::{put_default, write, write_value};

/// For a message that is flexible in no version, and for a field that is never null.
const NEVER: i16 = i16::MAX;

/// A message, in all its versions.
#[derive(Debug)]
pub struct Message {
    pub name: &'static str,
    pub first: i16,
    /// Kafka 4 has dropped the versions below this one (KIP-896).
    pub first_current: i16,
    /// The newest version that Kafka offers without `unstable.api.versions.enable`.
    pub stable: i16,
    pub last: i16,
    /// The first version with compact lengths and tagged fields (KIP-482).
    flexible_from: i16,
    pub fields: &'static [Field],
}

/// A field of a message or of a struct in it.
#[derive(Debug)]
pub struct Field {
    /// As in Kafka's JSON, for example `topicName`.
    pub name: &'static str,
    pub kind: Kind,
    pub first: i16,
    pub last: i16,
    nullable_from: i16,
    /// Only for tagged fields. They are at the end of a struct.
    pub tag: Option<u32>,
    pub default: DefaultValue,
    /// Whether the value may be left out in versions without the field.
    pub ignorable: bool,
}

/// The type of a field.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Bool,
    Int8,
    Int16,
    Uint16,
    Int32,
    Uint32,
    Int64,
    Float64,
    Uuid,
    String,
    /// Also record batches.
    Bytes,
    Array(&'static Kind),
    Struct(&'static [Field]),
}

/// The value of a field that is not in the bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultValue {
    /// Zero, false, or empty.
    Zero,
    Number(i64),
    Null,
}

impl Kind {
    /// In bytes. `None` if it depends on the value.
    #[inline]
    pub const fn size(&self) -> Option<usize> {
        match self {
            Self::Bool | Self::Int8 => Some(1),
            Self::Int16 | Self::Uint16 => Some(2),
            Self::Int32 | Self::Uint32 => Some(4),
            Self::Int64 | Self::Float64 => Some(8),
            Self::Uuid => Some(16),
            Self::String | Self::Bytes | Self::Array(_) | Self::Struct(_) => None,
        }
    }
}

impl Message {
    pub fn has(&self, version: i16) -> bool {
        (self.first..=self.last).contains(&version)
    }

    /// Whether a version has compact lengths and tagged fields (KIP-482).
    pub fn is_flexible(&self, version: i16) -> bool {
        version >= self.flexible_from
    }
}

impl Field {
    #[inline]
    pub fn is_in(&self, version: i16) -> bool {
        self.first <= version && version <= self.last
    }

    pub fn is_nullable(&self, version: i16) -> bool {
        version >= self.nullable_from
    }
}

impl ApiKey {
    /// All APIs in the order of their keys, also those that Kafka has removed.
    pub fn all() -> impl Iterator<Item = Self> {
        apis::APIS.iter().map(|(key, _)| *key)
    }

    /// False for APIs that only controllers have.
    pub fn is_for_clients(self) -> bool {
        apis::APIS.get(self as usize).is_some_and(|(_, is_for_clients)| *is_for_clients)
    }
}

impl TryFrom<i16> for ApiKey {
    type Error = ();

    fn try_from(key: i16) -> Result<Self, ()> {
        usize::try_from(key).ok().and_then(|key| apis::APIS.get(key)).map(|(key, _)| *key).ok_or(())
    }
}

/// For the traits of kafka-protocol.
pub const fn versions(api: ApiKey) -> VersionRange {
    match &requests::REQUESTS[api as usize] {
        Some(request) => VersionRange { min: request.first, max: request.last },
        None => VersionRange { min: 0, max: -1 },
    }
}

/// See [`Message::first_current`].
pub const fn first_current(api: ApiKey) -> i16 {
    match &requests::REQUESTS[api as usize] {
        Some(request) => request.first_current,
        None => 0,
    }
}

/// `None` if the API does not exist, or if Kafka has removed it.
pub fn request(api_key: i16) -> Option<&'static Message> {
    at(&requests::REQUESTS, api_key)
}

/// As [`request`].
pub fn response(api_key: i16) -> Option<&'static Message> {
    at(&responses::RESPONSES, api_key)
}

fn at(places: &'static [Option<Message>], key: i16) -> Option<&'static Message> {
    places.get(usize::try_from(key).ok()?)?.as_ref()
}

// The functions below are for the tables.

const fn m(
    name: &'static str,
    first: i16,
    stable: i16,
    last: i16,
    flexible_from: i16,
    fields: &'static [Field],
) -> Message {
    Message { name, first, first_current: first, stable, last, flexible_from, fields }
}

impl Message {
    const fn current_from(self, first_current: i16) -> Self {
        Self { first_current, ..self }
    }
}

const fn f(name: &'static str, kind: Kind) -> Field {
    Field {
        name,
        kind,
        first: 0,
        last: i16::MAX,
        nullable_from: NEVER,
        tag: None,
        default: DefaultValue::Zero,
        ignorable: false,
    }
}

impl Field {
    const fn from(self, first: i16) -> Self {
        Self { first, ..self }
    }

    const fn to(self, last: i16) -> Self {
        Self { last, ..self }
    }

    const fn nullable(self, nullable_from: i16) -> Self {
        Self { nullable_from, ..self }
    }

    const fn tag(self, tag: u32) -> Self {
        Self { tag: Some(tag), ..self }
    }

    const fn default(self, number: i64) -> Self {
        Self { default: DefaultValue::Number(number), ..self }
    }

    const fn default_null(self) -> Self {
        Self { default: DefaultValue::Null, ..self }
    }

    const fn ignorable(self) -> Self {
        Self { ignorable: true, ..self }
    }
}

#[cfg(test)]
/// For fields of [`Kind::Bytes`] in Rust structs: `#[serde(with = "as_bytes")]`.
pub mod as_bytes {
    use bytes::Bytes;
    use serde::de::{Deserializer, Error, Visitor};
    use serde::ser::Serializer;

    pub fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        struct Copied;
        impl Visitor<'_> for Copied {
            type Value = Bytes;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Bytes, E> {
                Ok(Bytes::copy_from_slice(bytes))
            }
        }
        deserializer.deserialize_bytes(Copied)
    }
}
