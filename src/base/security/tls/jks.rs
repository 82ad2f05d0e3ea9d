//! Reads JKS, Java's old format for key stores.
//!
//! The file says how long its parts are. Nothing is allocated by such a number, only by bytes that are there.

use super::store::{Contents, PrivateKey};
use aws_lc_rs::digest::{self, SHA1_FOR_LEGACY_USE_ONLY};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use x509_parser::asn1_rs::{Any, FromDer};

pub const JKS: u32 = 0xfeed_feed;
/// The same format with another encryption of keys.
pub const JCEKS: u32 = 0xcece_cece;

const PRIVATE_KEY: u32 = 1;
const CERTIFICATE: u32 = 2;
const SHA1_BYTES: usize = 20;

const DAMAGED: &str = "is damaged: it is not a complete JKS file";
const CONVERT: &str =
    "has a private key in JCEKS format. Convert the file with `keytool -importkeystore -deststoretype PKCS12`";

/// Reads the trusted certificates, and the keys if they are wanted.
pub fn read(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
    wants_keys: bool,
) -> Result<Contents, String> {
    if let Some(password) = password {
        check(bytes, password)?;
    }
    let mut file = Reader(bytes);
    let is_jceks = file.u32()? == JCEKS;
    let version = file.u32()?;
    let entries = file.u32()?;
    let mut contents = Contents::default();
    for _ in 0..entries {
        let kind = file.u32()?;
        let _alias = file.text()?;
        let _created = file.take(8)?;
        match kind {
            PRIVATE_KEY => {
                let encrypted = file.bytes()?;
                let certificates = file.u32()?;
                let mut chain = Vec::new();
                for _ in 0..certificates {
                    chain.push(file.certificate(version)?);
                }
                if wants_keys {
                    let password = key_password.ok_or("has a private key: set ssl.keystore.password")?;
                    let key = if is_jceks { Err(CONVERT.to_owned()) } else { decrypt(encrypted, password) }?;
                    contents.keys.push(PrivateKey { key: PrivatePkcs8KeyDer::from(key).into(), chain });
                } else {
                    // Java trusts whom it has a key of.
                    contents.trusted.extend(chain.into_iter().next());
                }
            }
            CERTIFICATE => contents.trusted.push(file.certificate(version)?),
            _ => return Err("has an entry that is neither a private key nor a certificate".into()),
        }
    }
    Ok(contents)
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], String> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(DAMAGED)?;
        self.0 = rest;
        Ok(taken)
    }

    fn u32(&mut self) -> Result<u32, String> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(DAMAGED)?;
        self.0 = rest;
        Ok(u32::from_be_bytes(*taken))
    }

    fn bytes(&mut self) -> Result<&'a [u8], String> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    fn text(&mut self) -> Result<&'a [u8], String> {
        let (length, rest) = self.0.split_first_chunk().ok_or(DAMAGED)?;
        self.0 = rest;
        self.take(u16::from_be_bytes(*length).into())
    }

    fn certificate(&mut self, version: u32) -> Result<CertificateDer<'static>, String> {
        // Version 1 knows only X.509.
        if version > 1 {
            self.text()?;
        }
        Ok(CertificateDer::from(self.bytes()?.to_vec()))
    }
}

/// Java hashes the characters of a password as two bytes each.
fn java_bytes(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> digest::Digest {
    let mut hash = digest::Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    parts.iter().for_each(|part| hash.update(part));
    hash.finish()
}

/// The last bytes of the file are a hash of the password and everything before.
fn check(bytes: &[u8], password: &str) -> Result<(), String> {
    let (contents, expected) =
        bytes.len().checked_sub(SHA1_BYTES).and_then(|at| bytes.split_at_checked(at)).ok_or(DAMAGED)?;
    match sha1(&[&java_bytes(password), b"Mighty Aphrodite", contents]).as_ref() == expected {
        true => Ok(()),
        false => Err("has another password, or is damaged".into()),
    }
}

/// Undoes the encryption that only JKS has: the key XOR a chain of hashes that begins with a salt.
fn decrypt(encrypted: &[u8], password: &str) -> Result<Vec<u8>, String> {
    // A sequence of the algorithm and the encrypted bytes.
    let parts = Any::from_der(encrypted).and_then(|(_, pair)| Any::from_der(pair.data));
    let (rest, _algorithm) = parts.map_err(|_| DAMAGED)?;
    let (_, encrypted) = Any::from_der(rest).map_err(|_| DAMAGED)?;
    let (salt, rest) = encrypted.data.split_at_checked(SHA1_BYTES).ok_or(DAMAGED)?;
    let (hidden, expected) =
        rest.len().checked_sub(SHA1_BYTES).and_then(|at| rest.split_at_checked(at)).ok_or(DAMAGED)?;
    let password = java_bytes(password);
    let mut key = Vec::with_capacity(hidden.len());
    let mut hash = sha1(&[&password, salt]);
    for block in hidden.chunks(SHA1_BYTES) {
        key.extend(block.iter().zip(hash.as_ref()).map(|(hidden, mask)| hidden ^ mask));
        hash = sha1(&[&password, hash.as_ref()]);
    }
    match sha1(&[&password, &key]).as_ref() == expected {
        true => Ok(key),
        false => Err("has a private key with another password: set ssl.key.password".into()),
    }
}
