//! Certificate revocation lists (RFC 5280, section 5). A CA without a current list lets nobody in, as in Java.

use super::facts::{CRL_SIGN, Facts};
use super::names::Directory;
use super::signature;
use crate::security::tls::certificate::{self, date};
use crate::security::tls::inputs::REVOCATION_LISTS;
use crate::security::tls::{der, name, pem};
use rustls::pki_types::UnixTime;
use std::collections::HashSet;
use std::sync::OnceLock;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

const DELTA_INDICATOR: &[u8] = &[0x55, 0x1d, 27];
const ISSUING_DISTRIBUTION_POINT: &[u8] = &[0x55, 0x1d, 28];

#[derive(Debug)]
pub struct RevocationLists(Vec<List>);

#[derive(Debug)]
struct List {
    der: Vec<u8>,
    issuer: Directory,
    next_update: Option<UnixTime>,
    serials: HashSet<Vec<u8>>,
    scope: Scope,
    /// The key whose signature was checked. A list can be megabytes long, so that is done once.
    signer: OnceLock<Vec<u8>>,
}

/// About which certificates of its issuer a list knows all.
#[derive(Debug, Default)]
struct Scope {
    /// It only adds to another list.
    is_delta: bool,
    /// Only about those that are CAs, or only about those that are not.
    only_if_ca: Option<bool>,
    /// Only about those that name one of these places, each in DER. Empty: about all.
    places: Vec<Vec<u8>>,
}

impl RevocationLists {
    /// Takes PEM and DER. The error continues a sentence that begins with the file.
    pub fn read(bytes: &[u8]) -> Result<Self, String> {
        let mut lists = Vec::new();
        let decoded =
            if bytes.first() == Some(&der::SEQUENCE) { bytes.to_vec() } else { pem::revocation_lists(bytes)? };
        let mut rest = decoded.as_slice();
        while !rest.is_empty() {
            let (list, after) = der::read(rest).ok_or("has a revocation list that is not complete")?;
            lists.push(List::read(list.whole)?);
            rest = after;
        }
        if lists.is_empty() {
            return Err("has no revocation list: expected X509 CRL in PEM, or DER".into());
        }
        Ok(Self(lists))
    }

    /// Whether a list in the name of its issuer has the certificate, whoever has signed that list.
    pub(super) fn mention(&self, certificate: &Facts) -> bool {
        self.0.iter().any(|list| list.issuer == certificate.issuer && list.serials.contains(&certificate.serial))
    }

    /// # Errors
    /// No list can tell. The text continues a sentence that begins with the other side's certificate.
    pub(super) fn is_revoked(&self, certificate: &Facts, issuer: &Facts, now: UnixTime) -> Result<bool, String> {
        let named = self.0.iter().filter(|list| list.issuer == certificate.issuer);
        let signed: Vec<&List> = named.filter(|list| issuer.allows(CRL_SIGN) && list.is_signed_by(issuer)).collect();
        if signed.iter().any(|list| list.serials.contains(&certificate.serial)) {
            return Ok(true);
        }
        let complete = || signed.iter().filter(|list| list.scope.covers(certificate));
        if complete().any(|list| list.next_update.is_none_or(|end| now <= end)) {
            return Ok(false);
        }
        let ca = &issuer.shown_subject;
        Err(match complete().filter_map(|list| list.next_update).max() {
            Some(end) => format!(
                "may be revoked: the list of the CA {ca:?} in {REVOCATION_LISTS} expired on {}. Put its new list there",
                date(end)
            ),
            None => format!(
                "may be revoked: {REVOCATION_LISTS} has no list for it that the CA {ca:?} has signed with SHA-256 or \
                 better. Add one"
            ),
        })
    }
}

impl List {
    fn read(der: &[u8]) -> Result<Self, String> {
        const UNREADABLE: &str = "has something that is no revocation list";
        let (_, list) = CertificateRevocationList::from_der(der).map_err(|_| UNREADABLE)?;
        let mut scope = Scope::default();
        for extension in list.extensions() {
            let is_understood = match extension.oid.as_bytes() {
                DELTA_INDICATOR => {
                    scope.is_delta = true;
                    true
                }
                ISSUING_DISTRIBUTION_POINT => scope.take(extension.value).is_some(),
                _ => !extension.critical,
            };
            if !is_understood {
                let (issuer, id) = (name::rfc2253(list.issuer()), &extension.oid);
                return Err(format!(
                    "has a list of {issuer:?} with the extension {id}, which Ottla cannot follow: use the CA's complete list"
                ));
            }
        }
        Ok(Self {
            der: der.to_vec(),
            issuer: Directory::read(list.issuer().as_raw()).ok_or(UNREADABLE)?,
            next_update: list.next_update().map(certificate::time),
            serials: list.iter_revoked_certificates().map(|revoked| revoked.raw_serial().to_vec()).collect(),
            scope,
            signer: OnceLock::new(),
        })
    }

    fn is_signed_by(&self, issuer: &Facts) -> bool {
        if self.signer.get().is_none() && signature::is_signed_by(&self.der, &issuer.key) == Ok(true) {
            self.signer.get_or_init(|| issuer.key.clone());
        }
        self.signer.get() == Some(&issuer.key)
    }
}

impl Scope {
    /// `None` for a list of some reasons only, or of other CAs' certificates.
    fn take(&mut self, value: &[u8]) -> Option<()> {
        for field in der::sequence(value)? {
            match field.tag & 0x1f {
                0 => {
                    let names = der::only(field.content, der::nested_field(0))?.items()?;
                    self.places = names.iter().map(|name| name.whole.to_vec()).collect();
                }
                1 if field.is_true() => self.only_if_ca = Some(false),
                2 if field.is_true() => self.only_if_ca = Some(true),
                3 => return None,
                _ if field.is_true() => return None,
                _ => {}
            }
        }
        Some(())
    }

    fn covers(&self, certificate: &Facts) -> bool {
        let is_named = |place: &Vec<u8>| certificate.distribution_points.windows(place.len()).any(|own| own == place);
        !self.is_delta
            && self.only_if_ca.is_none_or(|is_ca| is_ca == certificate.is_ca)
            && (self.places.is_empty() || self.places.iter().any(is_named))
    }
}
