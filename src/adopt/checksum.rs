//! A checksum in the last field of a JSON note. One changed character often leaves valid JSON: another topic's name,
//! or a listener without a login.
//!
//! Ottla 0.2 skips the field, and writes none.

use crate::types::crc::crc32c;

const FIELD: &str = r#","crc32c":"#;

/// Leaves a note without fields as it is.
pub(super) fn add(json: String) -> String {
    match json.strip_suffix('}').filter(|fields| *fields != "{") {
        Some(fields) => format!("{fields}{FIELD}{}}}", crc32c(fields.as_bytes())),
        None => json,
    }
}

/// Returns the note without the field. `None` if the checksum is wrong.
pub(super) fn verify(json: &str) -> Option<String> {
    let last_field = json.strip_suffix('}').and_then(|fields| fields.rsplit_once(FIELD));
    match last_field.map(|(fields, digits)| (fields, digits.parse::<u32>())) {
        Some((fields, Ok(stored))) => (stored == crc32c(fields.as_bytes())).then(|| format!("{fields}}}")),
        _ => Some(json.to_owned()),
    }
}
