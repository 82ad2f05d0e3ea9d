//! The users of a replaced schema registry: the password file that its JAAS file names, in Jetty's format.
//!
//! Each line is `NAME: PASSWORD[,ROLE...]`. A password is plain text, `MD5:HEX` or `OBF:TEXT`.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use axum::http::HeaderValue;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use std::collections::BTreeMap;

use crate::config::properties;

enum Password {
    Plain(Vec<u8>),
    Md5Hex(String),
}

/// Only those with a role that may use the registry.
pub(super) struct Users(BTreeMap<String, Password>);

impl Users {
    /// `section` is from [`crate::security::sasl::jaas::section`]. `None` if it has other login modules.
    pub fn of_section(section: &str, roles: &str) -> Result<Option<Self>, String> {
        let is_only_file = section.lines().count() == 1 && section.contains(".PropertyFileLoginModule\" ");
        let path = section.split_once(" \"file\"=\"").and_then(|(_, rest)| rest.split('"').next());
        let Some(path) = path.filter(|_| is_only_file) else { return Ok(None) };

        let bytes = std::fs::read(path).map_err(|error| error.to_string());
        let users = bytes.and_then(|bytes| Self::parse(&bytes, roles));
        users.map(Some).map_err(|why| format!("cannot read the password file {path}: {why}"))
    }

    fn parse(bytes: &[u8], roles: &str) -> Result<Self, String> {
        let allowed: Vec<&str> = roles.split(',').map(str::trim).collect();
        let lines: BTreeMap<String, String> = properties::parse(bytes)?.into_iter().collect();

        let mut users = BTreeMap::new();
        for (name, line) in lines {
            let mut parts = line.split(',').map(str::trim);
            let password = parts.next().and_then(Password::parse);
            let has_role = allowed.contains(&"**") || parts.any(|role| allowed.contains(&role));
            match password {
                Some(password) if has_role => drop(users.insert(name, password)),
                Some(_) => {}
                None => eprintln!("ottla: {name} cannot log in: write the password as plain text, MD5: or OBF:"),
            }
        }
        Ok(Self(users))
    }

    pub fn admit(&self, authorization: Option<&HeaderValue>) -> bool {
        let check = || {
            let (scheme, encoded) = authorization?.to_str().ok()?.split_once(' ')?;
            let login = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
            let (name, password) = login.split_once(':')?;
            Some(scheme.eq_ignore_ascii_case("Basic") && self.0.get(name)?.is(password))
        };
        check().unwrap_or(false)
    }
}

impl Password {
    fn parse(text: &str) -> Option<Self> {
        let password = match text.split_once(':') {
            Some(("MD5", hex)) => return Some(Self::Md5Hex(hex.to_lowercase())),
            Some(("CRYPT" | "MD", _)) => return None,
            Some(("OBF", hidden)) => hidden.as_bytes().chunks(4).map(deobfuscate).collect::<Option<_>>()?,
            _ => text.as_bytes().to_vec(),
        };
        (!password.is_empty()).then_some(Self::Plain(password))
    }

    fn is(&self, given: &str) -> bool {
        match self {
            Self::Plain(password) => verify_slices_are_equal(password, given.as_bytes()).is_ok(),
            Self::Md5Hex(hex) => {
                let given: String = Md5::digest(given).iter().map(|byte| format!("{byte:02x}")).collect();
                verify_slices_are_equal(hex.as_bytes(), given.as_bytes()).is_ok()
            }
        }
    }
}

/// Four digits in base 36 are two bytes. Their mean is 127 more than the character.
fn deobfuscate(digits: &[u8]) -> Option<u8> {
    let number = u32::from_str_radix(std::str::from_utf8(digits).ok()?, 36).ok()?;
    u8::try_from(u32::midpoint(number >> 8, number & 0xff).checked_sub(127)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_needs_the_password_and_a_role() {
        let file = b"a: one,admin\nb: MD5:5f4dcc3b5aa765d61d8327deb882cf99, user\nc: OBF:1v2j1uum1xtv1zej1zer1xtn1uvk1v1v,user\n\
            d: four,guest\ne: CRYPT:x,admin\nf: ,admin\n";
        let users = Users::parse(file, "admin, user").unwrap();
        let admits = |login: &str| users.admit(Some(&format!("Basic {}", STANDARD.encode(login)).parse().unwrap()));

        for login in ["a:one", "b:password", "c:password"] {
            assert!(admits(login), "{login}");
        }
        for login in ["a:two", "a:", "b:MD5:5f4dcc3b5aa765d61d8327deb882cf99", "d:four", "e:CRYPT:x", "f:", "g:one"] {
            assert!(!admits(login), "{login}");
        }
        assert!(!users.admit(None));
    }
}
