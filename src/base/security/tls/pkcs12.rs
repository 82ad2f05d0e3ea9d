//! Reads PKCS12, the format of Java's `keytool` and of `openssl pkcs12`.

use super::ber;
use super::der::{self, OCTET_STRING, SEQUENCE, element};
use super::store::{Contents, PrivateKey};
use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive, PrivateKeyBag};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

/// `[0] EXPLICIT`
const TAGGED: u8 = der::nested_field(0);

/// Without a password nothing checks whether the file is intact, as in Java.
pub fn read(bytes: &[u8], password: Option<&str>) -> Result<Contents, String> {
    let archive = open(bytes, password)?;
    let der = |bag: &CertificateBag| CertificateDer::from(bag.cert.as_der().to_vec());
    let all: Vec<_> = archive.certs.iter().map(der).collect();
    let key = |bag: &PrivateKeyBag| PrivateKey { key: pkcs8(bag.key.as_der()), chain: all.clone() };
    let keys: Vec<_> = archive.keys.iter().map(key).collect();
    // Java trusts certificates with its own mark, and whom it has a key of. openssl sets no mark.
    let has_mark = archive.certs.iter().any(|bag| bag.trusted);
    let is_trusted =
        |bag: &&CertificateBag| bag.trusted || bag.local_key_id.is_some() || (!has_mark && keys.is_empty());
    let trusted = archive.certs.iter().filter(is_trusted).map(der).collect();
    Ok(Contents { keys, trusted })
}

/// The library reads only DER, but the checksum is about the contents as they were written. So a file with contents in
/// BER is opened twice: the library checks the checksum before it fails at them.
fn open(bytes: &[u8], password: Option<&str>) -> Result<Pkcs12Archive, String> {
    if let Some(password) = password {
        let file = ber::to_der(bytes, ber::Contents::Kept).ok_or(NOT_PKCS12)?;
        match Pkcs12Archive::from_pkcs12(&file, password) {
            Ok(archive) => return Ok(archive),
            Err(Error::DerError(_)) => {}
            // An empty password has two forms, and the library reports only the error of the first.
            Err(_) if password.is_empty() => {}
            Err(error) => return Err(in_words(&error, true)),
        }
    }
    let file = ber::to_der(bytes, ber::Contents::Converted).and_then(|file| without_checksum(&file));
    let archive = Pkcs12Archive::from_pkcs12(&file.ok_or(NOT_PKCS12)?, password.unwrap_or_default());
    archive.map_err(|error| in_words(&error, password.is_some_and(|password| !password.is_empty())))
}

const NOT_PKCS12: &str = "is not a complete PKCS12 file";

fn in_words(error: &Error, has_password: bool) -> String {
    match error {
        Error::MacError(_) => "has another password, or is damaged",
        _ if !has_password => "needs its password",
        Error::UnsupportedEncryptionScheme | Error::UnsupportedMacAlgorithm => {
            "is encrypted in a way that Ottla does not know. Write it again with `keytool -importkeystore`"
        }
        Error::DerError(_) => NOT_PKCS12,
        _ => "cannot be decrypted with its password",
    }
    .to_owned()
}

fn pkcs8(der: &[u8]) -> PrivateKeyDer<'static> {
    PrivatePkcs8KeyDer::from(der.to_vec()).into()
}

/// Decrypts an `ENCRYPTED PRIVATE KEY` of PEM.
pub fn decrypt_key(encrypted: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, String> {
    // The library knows all usual encryptions, but it reads only whole files. So this makes the smallest file with the key.
    let archive = Pkcs12Archive::from_pkcs12(&file_with(encrypted), password).map_err(|error| match error {
        Error::UnsupportedEncryptionScheme | Error::DerError(_) => {
            "has a private key that is encrypted in a way that Ottla does not know. Encrypt it with `openssl pkcs8 -topk8`"
        }
        _ => "has an encrypted private key, and ssl.key.password is not its password",
    })?;
    let key = archive.keys.first().ok_or("has an encrypted private key that cannot be read")?;
    Ok(pkcs8(key.key.as_der()))
}

/// A PKCS12 file with one encrypted key (RFC 7292, section 4).
fn file_with(encrypted_key: &[u8]) -> Vec<u8> {
    // The object identifiers pkcs8ShroudedKeyBag and data.
    const KEY_BAG: &[u8] = &[0x06, 11, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1, 2];
    const DATA: &[u8] = &[0x06, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 1];
    const VERSION_3: &[u8] = &[0x02, 1, 3];
    let sequence = |parts: &[&[u8]]| element(SEQUENCE, &parts.concat());
    let data = |content: &[u8]| sequence(&[DATA, &element(TAGGED, &element(OCTET_STRING, content))]);
    let bags = sequence(&[&sequence(&[KEY_BAG, &element(TAGGED, encrypted_key)])]);
    sequence(&[VERSION_3, &data(&sequence(&[&data(&bags)]))])
}

/// The file without the checksum at its end, which only somebody with the password can check.
fn without_checksum(bytes: &[u8]) -> Option<Vec<u8>> {
    let fields = der::sequence(bytes)?;
    let [version, contents, ..] = fields[..] else { return None };
    Some(element(SEQUENCE, &[version.whole, contents.whole].concat()))
}
