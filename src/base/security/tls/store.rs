//! Key stores of any format, and the keys and certificates that this node shows to others.

use super::certificate::{self, key_of, parse};
use super::inputs::{Blob, Inputs};
use super::{TlsError, explain, jks, name, pem, pkcs12, pkix};
use crate::config::text;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::sync::Arc;
use x509_parser::certificate::X509Certificate;

#[derive(Default)]
pub struct Contents {
    pub keys: Vec<PrivateKey>,
    /// In PEM also the certificates of the keys.
    pub trusted: Vec<CertificateDer<'static>>,
}

pub struct PrivateKey {
    pub key: PrivateKeyDer<'static>,
    /// The certificates that may belong to the key, in any order. Empty in PEM, which does not say it.
    pub chain: Vec<CertificateDer<'static>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    Keys,
    TrustedCertificates,
}

/// Tells the format by the first bytes, because `keytool` writes PKCS12 into files named `.jks`, and many leave
/// `ssl.keystore.type` as it is.
pub fn read(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
    wanted: Wanted,
) -> Result<Contents, String> {
    const SEQUENCE: u8 = 0x30;
    let magic = bytes.first_chunk().map(|first| u32::from_be_bytes(*first));
    if matches!(magic, Some(jks::JKS | jks::JCEKS)) {
        return jks::read(bytes, password, key_password.or(password), wanted == Wanted::Keys);
    }
    if bytes.first() == Some(&SEQUENCE) {
        if parse(bytes).is_ok() {
            return Err("is a single certificate in DER format. Convert it with `openssl x509 -inform DER`".into());
        }
        return pkcs12::read(bytes, password);
    }
    // Zeros around the blocks do no harm, so the bytes get their chance if they are no text.
    let text = text::decode(bytes);
    let bytes = text.as_ref().map_or(bytes, String::as_bytes);
    if bytes.windows(10).any(|window| window == b"-----BEGIN") {
        return pem::read(bytes, key_password.or(password));
    }
    Err("is no key store: expected PEM, PKCS12 or JKS".into())
}

/// The private keys of this node with their certificates.
#[derive(Debug)]
pub struct OwnKeys(Vec<Arc<CertifiedKey>>);

impl OwnKeys {
    /// `None` if no key store is configured.
    pub fn read(inputs: &Inputs) -> Result<Option<Self>, TlsError> {
        let Some(blob) = inputs.keystore()? else { return Ok(None) };
        let (password, key_password) = (blob.password.as_deref(), blob.key_password.as_deref());
        let contents =
            read(&blob.bytes, password, key_password, Wanted::Keys).map_err(|problem| blob.error(problem))?;
        let certified = |entry: PrivateKey| {
            let candidates = if entry.chain.is_empty() { &contents.trusted } else { &entry.chain };
            certify(&entry.key, candidates).map(Arc::new).map_err(|problem| blob.error(problem))
        };
        let keys = contents.keys.into_iter().map(certified).collect::<Result<Vec<_>, _>>()?;
        if keys.is_empty() {
            return Err(blob.error("has no private key"));
        }
        Ok(Some(Self(keys)))
    }

    /// Refuses certificates for other names, unless the configuration allows them.
    pub fn check_names(&self, old: &Self, inputs: &Inputs) -> Result<(), TlsError> {
        let allows = |key| inputs.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let names = |keys: &Self| keys.0.iter().filter_map(|key| Names::of(key)).collect::<Vec<_>>();
        let (new, old) = (names(self), names(old));
        let refused = |key, what: &str, old: &str, new: &str| {
            let problem = format!("is not true, so the new certificate needs the {what} of the old: {old}, not {new}");
            Err(TlsError::Key { key, problem })
        };
        for (new, old) in new.iter().zip(&old) {
            if !allows("ssl.allow.dn.changes") && !new.subject.eq_ignore_ascii_case(&old.subject) {
                return refused("ssl.allow.dn.changes", "name", &old.subject, &new.subject);
            }
            if !allows("ssl.allow.san.changes") && !old.alternatives.iter().all(|name| new.alternatives.contains(name))
            {
                let (old, new) = (old.alternatives.join(", "), new.alternatives.join(", "));
                return refused("ssl.allow.san.changes", "alternative names", &old, &new);
            }
        }
        Ok(())
    }

    #[cfg(test)]
    pub fn chain_lengths(&self) -> Vec<usize> {
        self.0.iter().map(|key| key.cert.len()).collect()
    }

    fn choose(&self, schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.iter().find(|key| key.key.choose_scheme(schemes).is_some()).cloned()
    }
}

impl ResolvesServerCert for OwnKeys {
    /// Not by the server's name: Java sends none without a dot, so one certificate has to serve a whole listener.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // If none fits, rustls finds out why, and tells it better than "no certificate".
        self.choose(hello.signature_schemes()).or_else(|| self.0.first().cloned())
    }
}

impl ResolvesClientCert for OwnKeys {
    fn resolve(&self, _trusted: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.choose(schemes)
    }

    fn has_certs(&self) -> bool {
        true
    }
}

struct Names {
    subject: String,
    alternatives: Vec<String>,
}

impl Names {
    fn of(key: &CertifiedKey) -> Option<Self> {
        let certificate = parse(key.cert.first()?).ok()?;
        Some(Self {
            subject: name::rfc2253(&certificate.tbs_certificate.subject),
            alternatives: certificate::alternative_names(&certificate),
        })
    }
}

/// Finds the certificate of a key, and those of its issuers.
fn certify(key: &PrivateKeyDer<'static>, candidates: &[CertificateDer<'static>]) -> Result<CertifiedKey, String> {
    let signing = any_supported_type(key)
        .map_err(|_| "has a private key that TLS cannot use: RSA with 2048 bits or more, EC and Ed25519 work")?;
    let mut parsed = Vec::with_capacity(candidates.len());
    for der in candidates {
        let certificate = parse(der)
            .map_err(|error| format!("has a certificate that cannot be read: it {}", explain::in_words(&error)))?;
        parsed.push((der, certificate));
    }
    let public = signing.public_key().ok_or("has a private key without a public part")?;
    let leaf = parsed.iter().find(|(_, certificate)| key_of(certificate) == certificate::key_bits(&public));
    let (der, leaf) = leaf.ok_or("has no certificate for its private key")?;
    let (mut chain, mut wanted) = (vec![(*der).clone()], vec![leaf.issuer().as_raw()]);
    // The other side has the root itself. A new key of a root, which the old key has signed, is no root.
    let is_root = |der: &[u8], certificate: &X509Certificate<'_>| {
        certificate.issuer().as_raw() == certificate.subject().as_raw() && !pkix::is_signed_by_another_key(der)
    };
    // A CA may have several certificates, and only the other side knows which of them it can use.
    while let Some((der, issuer)) = parsed.iter().find(|(der, issuer)| {
        wanted.contains(&issuer.subject().as_raw()) && !chain.contains(der) && !is_root(der, issuer)
    }) {
        chain.push((*der).clone());
        wanted.push(issuer.issuer().as_raw());
    }
    Ok(CertifiedKey::new(chain, signing))
}

/// The certificates of a truststore.
pub fn trusted(blob: &Blob) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let contents = read(&blob.bytes, blob.password.as_deref(), None, Wanted::TrustedCertificates);
    Ok(contents.map_err(|problem| blob.error(problem))?.trusted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::fuzz;
    use proptest::prelude::*;

    const STORES: &[&[u8]] = &[
        include_bytes!("fixtures/key.jks"),
        include_bytes!("fixtures/trust.jks"),
        include_bytes!("fixtures/key.jceks.jks"),
        include_bytes!("fixtures/trust-open.p12"),
        include_bytes!("fixtures/key-sec1.pem"),
        include_bytes!("fixtures/trust-ber.p12"),
    ];

    proptest! {
        #![proptest_config(fuzz::config(4000))]

        /// Without a password, so that the checksum does not hide the damage from the parser.
        #[test]
        fn a_damaged_store_is_an_error_or_a_store(
            which in 0..STORES.len(),
            damage in prop::collection::vec((0..1000usize, prop_oneof![Just(0u8), Just(0xff), any::<u8>()]), 1..4),
            end in 0..2000usize,
        ) {
            let mut bytes = STORES[which].to_vec();
            for (at, byte) in damage {
                let at = at % bytes.len();
                bytes[at] = byte;
            }
            bytes.truncate(end);
            for wanted in [Wanted::Keys, Wanted::TrustedCertificates] {
                if let Ok(contents) = read(&bytes, None, Some("key-secret"), wanted) {
                    let size: usize = contents.trusted.iter().map(|certificate| certificate.len()).sum();
                    prop_assert!(size <= bytes.len());
                }
            }
        }
    }
}
