//! Request and response headers.

use bytes::{Buf, BufMut, BytesMut};
use std::sync::Arc;

use super::schema::{self, ApiKey};
use super::wire::{Reader, WireError};

/// A request's header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    pub api_key: i16,
    pub api_version: i16,
    pub correlation_id: i32,
    /// Empty if the client sent none.
    pub client_id: Arc<str>,
}

/// Flexible requests have header version 2, with client id and tagged fields (KIP-482). All others have version 1.
fn has_tagged_fields(api_key: i16, api_version: i16) -> bool {
    schema::request(api_key).is_some_and(|request| request.is_flexible(api_version))
}

/// Removes the header from the front of a frame and leaves the body. Unknown APIs and versions are no error here: the caller answers them.
pub fn parse_request(frame: &mut BytesMut) -> Result<RequestHeader, WireError> {
    // The client id is a plain string in every header version.
    let mut rest = &frame[..];
    let mut reader = Reader::new(&mut rest, false);
    let api_key = reader.i16("api key")?;
    let api_version = reader.i16("api version")?;
    let correlation_id = reader.i32("correlation id")?;
    let length = reader.string_length("client id")?.unwrap_or(0);
    // Java replaces invalid UTF-8, too.
    let client_id = Arc::from(String::from_utf8_lossy(reader.take(length, "client id")?));
    if has_tagged_fields(api_key, api_version) {
        Reader::new(&mut rest, true).skip_tagged_fields("header")?;
    }
    frame.advance(frame.len() - rest.len());
    Ok(RequestHeader { api_key, api_version, correlation_id, client_id })
}

/// Writes a response's header: the correlation id, and an empty set of tagged fields if the version is flexible. ApiVersions never has tagged fields, because
/// its client does not know the broker's versions yet.
pub fn put_response(out: &mut BytesMut, api_key: i16, api_version: i16, correlation_id: i32) {
    out.put_i32(correlation_id);
    if response_size(api_key, api_version) > 4 {
        out.put_u8(0);
    }
}

/// The number of bytes that [`put_response`] writes.
pub fn response_size(api_key: i16, api_version: i16) -> usize {
    let is_flexible = schema::response(api_key).is_some_and(|response| response.is_flexible(api_version));
    if is_flexible && api_key != ApiKey::ApiVersions as i16 { 5 } else { 4 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use kafka_protocol::messages::ApiKey;
    use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

    /// Every API and version, and some versions that do not exist yet.
    fn each() -> impl Iterator<Item = (ApiKey, i16)> {
        let keys = (0..200).filter_map(|key| ApiKey::try_from(key).ok());
        let oldest = |key| schema::request(key as i16).map_or(30, |request| request.first_current);
        keys.flat_map(move |key| (oldest(key)..30).map(move |version| (key, version)))
    }

    #[test]
    fn headers_of_all_apis_and_versions_leave_the_body() {
        for (key, version) in each() {
            let header_version = key.request_header_version(version);
            for client_id in [None, Some(""), Some("a client"), Some("ünïcode")] {
                let mut written = kafka_protocol::messages::RequestHeader::default()
                    .with_request_api_key(key as i16)
                    .with_request_api_version(version)
                    .with_correlation_id(-77)
                    .with_client_id(client_id.map(|id| StrBytes::from_string(id.to_owned())));
                if header_version >= 2 {
                    written = written.with_unknown_tagged_field(9, Bytes::from_static(b"later"));
                }
                let mut frame = BytesMut::new();
                written.encode(&mut frame, header_version).unwrap();
                let length = frame.len();
                frame.put_slice(b"body");
                for cut in 0..length {
                    assert!(parse_request(&mut BytesMut::from(&frame[..cut])).is_err(), "cut at {cut}");
                }
                let header = parse_request(&mut frame).unwrap();
                assert_eq!((header.api_key, header.api_version, header.correlation_id), (key as i16, version, -77));
                assert_eq!((header.client_id.as_ref(), &frame[..]), (client_id.unwrap_or(""), &b"body"[..]));
            }
        }
    }

    #[test]
    fn kafka_protocol_reads_the_response_headers() {
        for (key, version) in each() {
            let mut out = BytesMut::new();
            put_response(&mut out, key as i16, version, 4711);
            let header_version = key.response_header_version(version);
            let header = kafka_protocol::messages::ResponseHeader::decode(&mut out, header_version).unwrap();
            assert_eq!(header.correlation_id, 4711);
            assert!(out.is_empty());
        }
    }
}
