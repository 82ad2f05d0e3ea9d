//! The media types of requests and responses. All of them are JSON.

use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use bytes::Bytes;

pub const DEFAULT: &str = "application/vnd.schemaregistry.v1+json";

/// The preferred one first.
const TYPES: [&str; 3] = [DEFAULT, "application/vnd.schemaregistry+json", "application/json"];

/// `None` if the client accepts none of the types.
pub fn of_response(headers: &HeaderMap) -> Option<&'static str> {
    let lines = headers.get_all(ACCEPT).iter().filter_map(|line| line.to_str().ok());
    let mut ranges = lines.flat_map(|line| line.split(',')).filter(|range| !range.trim().is_empty()).peekable();
    if ranges.peek().is_none() {
        return Some(DEFAULT);
    }
    let accepted = ranges.filter_map(|range| {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next()?;
        let weight: f32 = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0);
        let is_any = name.starts_with('*') || name == "application/*";
        let rank =
            if is_any { TYPES.len() } else { TYPES.iter().position(|known| known.eq_ignore_ascii_case(name))? };
        (weight > 0.0).then_some((weight, rank))
    });
    let (_, rank) = accepted.min_by(|a, b| b.0.total_cmp(&a.0).then(a.1.cmp(&b.1)))?;
    Some(TYPES.get(rank).copied().unwrap_or(DEFAULT))
}

pub fn is_readable(headers: &HeaderMap) -> bool {
    let line = headers.get(CONTENT_TYPE).and_then(|line| line.to_str().ok()).unwrap_or_default();
    let name = line.split([';', ',']).next().unwrap_or_default().trim();
    TYPES.iter().chain(&["application/octet-stream", ""]).any(|known| known.eq_ignore_ascii_case(name))
}

/// Files from Windows begin with a byte order mark, and may be UTF-16.
pub fn as_utf8(body: Bytes) -> Bytes {
    let (unit, rest): (fn([u8; 2]) -> u16, _) = match &*body {
        [0xEF, 0xBB, 0xBF, rest @ ..] => return body.slice_ref(rest),
        [0xFF, 0xFE, rest @ ..] => (u16::from_le_bytes, rest),
        [0xFE, 0xFF, rest @ ..] => (u16::from_be_bytes, rest),
        _ => return body,
    };
    let units: Vec<u16> = rest.as_chunks::<2>().0.iter().copied().map(unit).collect();
    String::from_utf16(&units).map_or(body, Bytes::from)
}
