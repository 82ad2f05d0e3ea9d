//! Decodes requests and encodes replies, with the generated messages.

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable, Message, VersionRange};
use std::fmt::Display;
use thiserror::Error;

use super::guard::{self, GuardError};
use super::{header, newer, older, schema};

/// Maximum memory for one decoded request, in addition to its frame. Kafka has no such limit. Only a request with about 250,000 topics, partitions or keys
/// reaches it.
pub const MAX_DECODED_BYTES: usize = 64 * 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CodecError {
    #[error("API key {api_key} version {api_version}: {error}")]
    Guard { api_key: i16, api_version: i16, error: GuardError },
    #[error(
        "API key {api_key} version {api_version}: the decoded request would need {bytes} bytes; at most {MAX_DECODED_BYTES} are allowed"
    )]
    TooLarge { api_key: i16, api_version: i16, bytes: usize },
    #[error("API key {api_key} version {api_version}: {what}")]
    Decode { api_key: i16, api_version: i16, what: String },
    #[error("the reply to API key {api_key} version {api_version} cannot be encoded: {what}")]
    Encode { api_key: i16, api_version: i16, what: String },
}

/// Decodes a request's body. First checks that every length in it is possible. Strings and byte fields stay slices of `body`. Bytes after the last field are
/// ignored, as in Kafka. [`newer`] and `older` convert versions that the struct does not have.
/// Errors: all except [`CodecError::Encode`].
pub fn decode<T: Decodable + Message>(api_key: i16, api_version: i16, body: Bytes) -> Result<T, CodecError> {
    let (mut body, version) = checked_body(api_key, api_version, T::VERSIONS, body)?;
    T::decode(&mut body, version).map_err(|error| CodecError::Decode {
        api_key,
        api_version,
        what: format!("{error:#}"),
    })
}

/// The body in one of the struct's `versions`, and that version.
fn checked_body(
    api_key: i16,
    api_version: i16,
    versions: VersionRange,
    mut body: Bytes,
) -> Result<(Bytes, i16), CodecError> {
    let refused = |error| CodecError::Guard { api_key, api_version, error };
    let mut version = api_version;
    if api_version > versions.max {
        let known = schema::request(api_key).filter(|request| request.has(api_version));
        let request = known.ok_or_else(|| refused(GuardError::NoSchema { api_key, version }))?;
        version = versions.max;
        body = newer::convert(request, body, api_version, version).map_err(|error| refused(error.into()))?;
    }
    let walk = guard::walk(api_key, version, &body).map_err(refused)?;
    let bytes = walk.decoded_bytes();
    if bytes > MAX_DECODED_BYTES {
        return Err(CodecError::TooLarge { api_key, api_version, bytes });
    }
    if api_version < versions.min
        && let Some(request) = schema::request(api_key)
    {
        version = versions.min;
        body = older::convert(request, &body, api_version, version).map_err(|error| refused(error.into()))?;
    }
    Ok((body, version))
}

/// Encodes a reply with its header.
pub fn encode_reply<T: Encodable + Message>(
    api_key: i16,
    api_version: i16,
    correlation_id: i32,
    response: &T,
) -> Result<BytesMut, CodecError> {
    let version = nearest_version::<T>(api_version);
    let size = response.compute_size(version);
    put_reply(api_key, api_version, correlation_id, version, size, &|out| response.encode(out, version))
}

/// `encode` writes `size` bytes in `version`.
fn put_reply(
    api_key: i16,
    api_version: i16,
    correlation_id: i32,
    version: i16,
    size: anyhow::Result<usize>,
    encode: &dyn Fn(&mut BytesMut) -> anyhow::Result<()>,
) -> Result<BytesMut, CodecError> {
    let wrong = |error: &dyn Display| CodecError::Encode { api_key, api_version, what: format!("{error:#}") };
    let size = size.map_err(|error| wrong(&error))?;
    if i32::try_from(size).is_err() {
        return Err(wrong(&format!("{size} bytes do not fit into a response")));
    }
    let mut out = BytesMut::with_capacity(size + 5);
    header::put_response(&mut out, api_key, api_version, correlation_id);
    if version == api_version {
        encode(&mut out).map_err(|error| wrong(&error))?;
        return Ok(out);
    }
    let known = schema::response(api_key).filter(|response| response.has(api_version));
    let message = known.ok_or_else(|| wrong(&"there is no such version"))?;
    let mut body = BytesMut::with_capacity(size);
    encode(&mut body).map_err(|error| wrong(&error))?;
    let converted = match api_version < version {
        true => older::convert(message, &body, version, api_version),
        false => newer::convert(message, body.freeze(), version, api_version),
    };
    out.extend_from_slice(&converted.map_err(|error| wrong(&error))?);
    Ok(out)
}

/// The version in which the struct holds a message of `api_version`.
pub fn nearest_version<T: Message>(api_version: i16) -> i16 {
    api_version.clamp(T::VERSIONS.min, T::VERSIONS.max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::wire::WireError;
    use kafka_protocol::messages::{ApiVersionsResponse, MetadataRequest, MetadataResponse};

    #[test]
    fn a_reply_is_header_and_body_in_one_piece() {
        for version in 0..=13 {
            let reply = encode_reply(3, version, 5, &MetadataResponse::default()).unwrap().freeze();
            assert_eq!(reply.get(..4), Some(&[0, 0, 0, 5][..]));
            let mut body = reply.slice(if version >= 9 { 5 } else { 4 }..);
            assert_eq!(MetadataResponse::decode(&mut body, version).unwrap(), MetadataResponse::default());
            assert!(body.is_empty());
        }
        let reply = encode_reply(18, 4, 5, &ApiVersionsResponse::default()).unwrap().freeze();
        assert_eq!(ApiVersionsResponse::decode(&mut reply.slice(4..), 4).unwrap(), ApiVersionsResponse::default());
        assert!(matches!(encode_reply(3, 99, 5, &MetadataResponse::default()), Err(CodecError::Encode { .. })));
    }

    #[test]
    fn impossible_lengths_are_refused() {
        let decode = |version, body: &[u8]| decode::<MetadataRequest>(3, version, Bytes::copy_from_slice(body));
        // No topics, followed by bytes that do not matter.
        assert!(decode(0, &[0, 0, 0, 0, 9, 9]).is_ok());
        // A count of two billion topics, with nothing behind it.
        let error = WireError::Elements { what: "topics", count: i32::MAX as usize, have: 0 }.into();
        assert_eq!(decode(0, &[0x7f, 0xff, 0xff, 0xff]), Err(CodecError::Guard { api_key: 3, api_version: 0, error }));
        // Half a million empty names. All of them exist, but they would need too much memory.
        let mut many = 500_000i32.to_be_bytes().to_vec();
        many.resize(4 + 1_000_000, 0);
        assert!(matches!(decode(0, &many), Err(CodecError::TooLarge { bytes: 128_000_000, .. })));
        let no_schema = GuardError::NoSchema { api_key: 3, version: 99 };
        assert_eq!(decode(99, &[]), Err(CodecError::Guard { api_key: 3, api_version: 99, error: no_schema }));
    }
}
