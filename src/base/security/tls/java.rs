//! Java's system properties that limit what Kafka's TLS does. Each is honoured, or it stops the start.

use super::inputs::{Blob, KEYSTORE_KEY, KEYSTORE_LOCATION, KEYSTORE_PASSWORD, REVOCATION_LISTS};
use super::{Lookup, TlsError};
use crate::config::{java_options, properties};
use std::sync::Arc;

/// Counts where no `ssl.truststore.*` key is set.
pub const TRUSTSTORE: &str = "javax.net.ssl.trustStore";
pub const TRUSTSTORE_PASSWORD: &str = "javax.net.ssl.trustStorePassword";
/// Kafka uses it only for identity providers.
pub const KEYSTORE: &str = "javax.net.ssl.keyStore";
pub const NAMED_GROUPS: &str = "jdk.tls.namedGroups";
const CHECK_REVOCATION: &str = "com.sun.net.ssl.checkRevocation";
const SECURITY_FILE: &str = "java.security.properties";

/// Entries of `disabledAlgorithms` that Ottla never uses, in upper case.
const NEVER_USED: &[&str] = &[
    "ANON",
    "DES",
    "DES40",
    "DESEDE",
    "DH",
    "DHE",
    "DIFFIEHELLMAN",
    "DSA",
    "ECDH",
    "HMACMD5",
    "HMACSHA1",
    "NULL",
    "RSA_EXPORT",
    "TLSV1",
    "TLSV1.1",
];
/// The same for all entries that have one of these in their names.
const NEVER_USED_PARTS: &[&str] = &[
    "3DES", "CBC", "DH_", "DHE_DSS", "DTLS", "EXPORT", "MD2", "MD5", "RC2", "RC4", "SHA1", "SHA224", "SSLV",
    "TLS_DHE_", "TLS_RSA_", "WITHDSA", "_ANON", "_NULL",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Client,
    Server,
}

impl Side {
    /// Counts where `ssl.cipher.suites` is not set.
    pub fn cipher_suites(self) -> &'static str {
        if self == Self::Client { "jdk.tls.client.cipherSuites" } else { "jdk.tls.server.cipherSuites" }
    }

    fn signature_schemes(self) -> &'static str {
        if self == Self::Client { "jdk.tls.client.SignatureSchemes" } else { "jdk.tls.server.SignatureSchemes" }
    }
}

#[derive(Clone)]
pub struct JavaOptions(Arc<str>);

impl JavaOptions {
    pub fn read(keys: Lookup<'_>) -> Self {
        Self(keys(java_options::ALL).unwrap_or_default())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        java_options::property(&self.0, name)
    }

    /// The path of Java's truststore.
    pub fn truststore(&self) -> Result<Option<&str>, TlsError> {
        const TYPE: &str = "javax.net.ssl.trustStoreType";
        let is_file = |kind: &&str| ["jks", "jceks", "pkcs12", "pem"].contains(&kind.to_lowercase().as_str());
        if let Some(kind) = self.get(TYPE).filter(|kind| !is_file(kind)) {
            let problem = format!("is {kind}, which only Java can read: set ssl.truststore.location");
            return Err(TlsError::Key { key: TYPE, problem });
        }
        Ok(self.get(TRUSTSTORE))
    }

    /// For a side that verifies certificates.
    pub fn check_verifying(&self, has_revocation_lists: bool) -> Result<(), TlsError> {
        if has_revocation_lists || !self.get(CHECK_REVOCATION).is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Ok(());
        }
        let problem = format!(
            "is true, but Ottla neither downloads revocation lists nor asks by OCSP. Put the lists of your CAs into a \
             file, name it in {REVOCATION_LISTS}, and remove this Java option"
        );
        Err(TlsError::Key { key: CHECK_REVOCATION, problem })
    }

    /// Refuses limits for algorithms that Ottla would not keep.
    pub fn check_algorithms(&self, side: Side) -> Result<(), TlsError> {
        if self.get(side.signature_schemes()).is_some() {
            let problem = "is set, but Ottla cannot limit its signature schemes. It uses RSA, ECDSA and Ed25519 with \
                           SHA-256 or better: remove this Java option if that is enough";
            return Err(TlsError::Key { key: side.signature_schemes(), problem: problem.into() });
        }
        let path = self.get(SECURITY_FILE).map(|path| path.strip_prefix("file:").unwrap_or(path));
        let Some(file) = Blob::from_file(SECURITY_FILE, path)? else { return Ok(()) };
        for (name, list) in properties::parse(&file.bytes).map_err(|wrong| file.error(wrong))? {
            let is_limit = ["jdk.tls.disabledAlgorithms", "jdk.certpath.disabledAlgorithms"].contains(&name.as_str());
            if is_limit && let Some(entry) = list.split(',').map(str::trim).find(|entry| !is_never_used(entry)) {
                return Err(file.error(format!(
                    "has {entry:?} in {name}, which Ottla cannot switch off in this way. Use ssl.enabled.protocols and \
                     ssl.cipher.suites, and remove the entry"
                )));
            }
        }
        Ok(())
    }
}

fn is_never_used(entry: &str) -> bool {
    let entry = entry.to_uppercase();
    match entry.split_whitespace().collect::<Vec<_>>()[..] {
        [] | ["INCLUDE", "JDK.DISABLED.NAMEDCURVES"] => true,
        ["RSA", "KEYSIZE", "<", bits, ..] => bits.parse().is_ok_and(|bits: u32| bits <= 2048),
        ["EC", "KEYSIZE", "<", bits, ..] => bits.parse().is_ok_and(|bits: u32| bits <= 256),
        [name, ..] => NEVER_USED.contains(&name) || NEVER_USED_PARTS.iter().any(|part| name.contains(part)),
    }
}

/// A key for connections to an identity provider. Those show Java's key store, unless `own` has one.
pub fn key_for_provider(key: &str, own: Lookup<'_>, keys: Lookup<'_>) -> Option<Arc<str>> {
    let has_own = own(KEYSTORE_LOCATION).or_else(|| own(KEYSTORE_KEY)).is_some();
    let of_java = |name| JavaOptions::read(keys).get(name).map(Arc::from);
    match key {
        java_options::ALL => keys(key),
        KEYSTORE_LOCATION if !has_own => of_java(KEYSTORE),
        KEYSTORE_PASSWORD if !has_own => of_java("javax.net.ssl.keyStorePassword"),
        _ => own(key),
    }
}
