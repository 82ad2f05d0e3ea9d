//! Reads and writes the client's first message. It arrives before login, so nothing here trusts it.
//!
//! ```text
//! n,a=NAME,^Aauth=Bearer TOKEN^AKEY=VALUE^A^A        (^A is the byte 1, and a= is optional)
//! ```

use crate::security::sasl::scram::messages::unescape;
use std::collections::BTreeMap;

const SEPARATOR: char = '\x01';

#[derive(Debug, PartialEq, Eq)]
pub struct ClientFirst<'a> {
    /// Whom the client wants to be. Mostly missing.
    pub wanted_identity: Option<String>,
    pub token: &'a str,
}

pub fn client_first(message: &[u8]) -> Option<ClientFirst<'_>> {
    let rest = std::str::from_utf8(message).ok()?.strip_prefix("n,")?;
    let (identity, rest) = rest.split_once(SEPARATOR)?;
    let wanted_identity = match identity.strip_suffix(',')? {
        "" => None,
        name => Some(unescape(name.strip_prefix("a=")?)?),
    };
    let pairs = rest.strip_suffix(SEPARATOR)?;
    let mut auth = None;
    for pair in pairs.strip_suffix(SEPARATOR)?.split(SEPARATOR) {
        let (key, value) = pair.split_once('=')?;
        (is_key(key) && is_value(value)).then_some(())?;
        if key == "auth" {
            auth = Some(value);
        }
    }
    let (scheme, token) = auth?.split_once(' ')?;
    let token = token.trim_start_matches(' ');
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"-_~+/.".contains(&byte);
    let body = token.trim_end_matches('=');
    let is_well_formed = scheme.eq_ignore_ascii_case("bearer") && !body.is_empty() && body.bytes().all(is_token);
    is_well_formed.then_some(ClientFirst { wanted_identity, token })
}

/// `None` if an extension has a name or a value that the protocol cannot carry.
pub fn write(token: &str, extensions: &BTreeMap<String, String>) -> Option<Vec<u8>> {
    let mut message = format!("n,,{SEPARATOR}auth=Bearer {token}{SEPARATOR}");
    for (key, value) in extensions {
        (is_key(key) && key != "auth" && is_value(value)).then_some(())?;
        message.push_str(&format!("{key}={value}{SEPARATOR}"));
    }
    message.push(SEPARATOR);
    Some(message.into_bytes())
}

fn is_key(key: &str) -> bool {
    !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphabetic())
}

fn is_value(value: &str) -> bool {
    !value.is_empty() && value.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t' | b'\r' | b'\n'))
}
