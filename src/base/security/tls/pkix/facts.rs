//! What the validation of a path needs to know about one certificate.

use super::constraints::Constraints;
use super::names::{Directory, Name};
use super::policies::Policies;
use crate::security::tls::der::{self, BIT_STRING, BOOLEAN, INTEGER, OCTET_STRING};
use crate::security::tls::{certificate, name};
use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::extensions::X509Extension;
use x509_parser::x509::X509Version;

/// Bits of the key usage.
pub const DIGITAL_SIGNATURE: u8 = 0x80;
pub const KEY_CERT_SIGN: u8 = 0x04;
pub const CRL_SIGN: u8 = 0x02;

/// The object identifiers of extensions.
const KEY_ID: &[u8] = &[0x55, 0x1d, 14];
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 17];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 30];
const DISTRIBUTION_POINTS: &[u8] = &[0x55, 0x1d, 31];
const POLICIES: &[u8] = &[0x55, 0x1d, 32];
const POLICY_MAPPINGS: &[u8] = &[0x55, 0x1d, 33];
const ISSUER_KEY_ID: &[u8] = &[0x55, 0x1d, 35];
const POLICY_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 36];
const EXTENDED_USAGES: &[u8] = &[0x55, 0x1d, 37];
const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 0x1d, 54];
const NETSCAPE_TYPE: &[u8] = &[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 1, 1];

/// Java refuses a certificate in which another extension is critical.
const MAY_BE_CRITICAL: &[&[u8]] = &[
    KEY_USAGE,
    ALTERNATIVE_NAMES,
    BASIC_CONSTRAINTS,
    NAME_CONSTRAINTS,
    POLICIES,
    POLICY_MAPPINGS,
    POLICY_CONSTRAINTS,
    EXTENDED_USAGES,
    INHIBIT_ANY_POLICY,
];

#[derive(Debug)]
pub struct Facts {
    pub der: Vec<u8>,
    pub serial: Vec<u8>,
    pub subject: Directory,
    pub encoded_subject: Vec<u8>,
    pub shown_subject: String,
    pub issuer: Directory,
    /// A `SubjectPublicKeyInfo` in DER.
    pub key: Vec<u8>,
    pub not_before: UnixTime,
    pub not_after: UnixTime,
    /// Whether it has version 3.
    pub has_extensions: bool,
    /// Why only a truststore can make it trusted. Continues a sentence that begins with the certificate.
    pub defect: Option<String>,
    pub is_ca: bool,
    pub path_length: Option<usize>,
    key_usage: Option<u8>,
    pub extended_usages: Option<Vec<Vec<u8>>>,
    pub netscape_type: Option<u8>,
    pub alternative_names: Option<Vec<Name>>,
    pub constraints: Option<Constraints>,
    pub policies: Policies,
    pub key_id: Option<Vec<u8>>,
    pub issuer_key_id: Option<Vec<u8>>,
    pub issuer_serial: Option<Vec<u8>>,
    /// The extension that names the lists on which it would be revoked, in DER.
    pub distribution_points: Vec<u8>,
}

impl Facts {
    pub fn read(der: &[u8]) -> Result<Self, CertificateError> {
        let parsed = certificate::parse(der)?;
        let directory = |encoded| Directory::read(encoded).ok_or(CertificateError::BadEncoding);
        let mut facts = Self {
            der: der.to_vec(),
            serial: parsed.raw_serial().to_vec(),
            subject: directory(parsed.subject().as_raw())?,
            encoded_subject: parsed.subject().as_raw().to_vec(),
            shown_subject: name::rfc2253(parsed.subject()),
            issuer: directory(parsed.issuer().as_raw())?,
            key: parsed.public_key().raw.to_vec(),
            not_before: certificate::time(parsed.validity().not_before),
            not_after: certificate::time(parsed.validity().not_after),
            has_extensions: parsed.version() == X509Version::V3,
            defect: None,
            is_ca: false,
            path_length: None,
            key_usage: None,
            extended_usages: None,
            netscape_type: None,
            alternative_names: None,
            constraints: None,
            policies: Policies::default(),
            key_id: None,
            issuer_key_id: None,
            issuer_serial: None,
            distribution_points: Vec::new(),
        };
        if parsed.signature_algorithm != parsed.tbs_certificate.signature || parsed.extensions_map().is_err() {
            return Err(CertificateError::BadEncoding);
        }
        for extension in parsed.extensions() {
            let (id, is_read) = (extension.oid.as_bytes(), facts.take(extension).is_some());
            if extension.critical && !MAY_BE_CRITICAL.contains(&id) {
                facts.defect = Some(format!("has the critical extension {}, which is unknown", extension.oid));
            } else if !is_read && MAY_BE_CRITICAL.contains(&id) {
                facts.defect = Some(format!("has the extension {}, which cannot be read", extension.oid));
            }
        }
        let is_critical_name = |one: &X509Extension<'_>| one.critical && one.oid.as_bytes() == ALTERNATIVE_NAMES;
        if facts.subject.is_empty() && !parsed.extensions().iter().any(is_critical_name) {
            facts.defect = Some("has neither a subject nor a critical subjectAltName".into());
        }
        Ok(facts)
    }

    /// `None` if the extension cannot be read.
    fn take(&mut self, extension: &X509Extension<'_>) -> Option<()> {
        let value = extension.value;
        let first_bits = || Some(der::only(value, BIT_STRING)?.bits()?.first().copied().unwrap_or(0));
        match extension.oid.as_bytes() {
            KEY_ID => self.key_id = Some(der::only(value, OCTET_STRING)?.content.to_vec()),
            KEY_USAGE => self.key_usage = Some(first_bits()?),
            NETSCAPE_TYPE => self.netscape_type = Some(first_bits()?),
            ALTERNATIVE_NAMES => {
                let names = der::sequence(value)?.into_iter().map(Name::read);
                self.alternative_names = Some(names.collect::<Option<_>>()?);
            }
            BASIC_CONSTRAINTS => {
                let fields = der::sequence(value)?;
                if let Some(length) = der::find(&fields, INTEGER) {
                    self.path_length = Some(length.count()?);
                }
                self.is_ca = der::find(&fields, BOOLEAN).is_some_and(der::Element::is_true);
            }
            NAME_CONSTRAINTS => self.constraints = Some(Constraints::read(value)),
            DISTRIBUTION_POINTS => self.distribution_points = value.to_vec(),
            ISSUER_KEY_ID => {
                let fields = der::sequence(value)?;
                let field = |number| Some(der::find(&fields, der::field(number))?.content.to_vec());
                (self.issuer_key_id, self.issuer_serial) = (field(0), field(2));
            }
            EXTENDED_USAGES => {
                let usages = der::sequence(value)?.into_iter().map(|usage| Some(usage.object_id()?.to_vec()));
                self.extended_usages = Some(usages.collect::<Option<_>>()?);
            }
            POLICIES => self.policies.take_own(value, extension.critical)?,
            POLICY_MAPPINGS => self.policies.take_mappings(value)?,
            POLICY_CONSTRAINTS => self.policies.take_constraints(value)?,
            // It has to be critical. Java ignores it otherwise.
            INHIBIT_ANY_POLICY if extension.critical => {
                self.policies.inhibits_any_after = Some(der::only(value, INTEGER)?.count()?)
            }
            _ => {}
        }
        Some(())
    }

    /// Without a key usage, everything is allowed.
    pub fn allows(&self, usage: u8) -> bool {
        self.key_usage.is_none_or(|bits| bits & usage != 0)
    }

    /// A root, or a new key of a CA that its old key has signed.
    pub fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    pub fn check_dates(&self, now: UnixTime) -> Result<(), CertificateError> {
        certificate::check_period(self.not_before, self.not_after, now)
    }
}
