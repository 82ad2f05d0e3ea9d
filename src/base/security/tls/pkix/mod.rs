//! Finds the path from a certificate to a trusted one, and validates it (RFC 5280) as Java's PKIX validator does.
//!
//! webpki has the rules of the public web. Those refuse much that companies issue, and ignore key usages. Where Ottla is
//! stricter than Java, docs/security.md says so.

mod constraints;
mod facts;
mod names;
mod policies;
mod revocation;
mod signature;

pub use revocation::RevocationLists;

use super::certificate::date;
use facts::{DIGITAL_SIGNATURE, Facts, KEY_CERT_SIGN};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName, OtherError};
use std::sync::Arc;

/// Java takes chains of 10 certificates.
const MAX_INTERMEDIATES: usize = 9;

/// Limits the work that a stranger can cause with certificates that issue each other.
const MAX_SIGNATURE_CHECKS: usize = 40;

const ANY_EXTENDED_USAGE: &[u8] = &[0x55, 0x1d, 0x25, 0];
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];
/// Old names of `SERVER_AUTH`: Microsoft's and Netscape's server gated cryptography.
const MICROSOFT_SERVER: &[u8] = &[0x2b, 6, 1, 4, 1, 0x82, 0x37, 10, 3, 3];
const NETSCAPE_SERVER: &[u8] = &[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 4, 1];

#[derive(Clone, Copy, Debug)]
pub enum Purpose {
    Server,
    Client,
}

/// Continues a sentence that begins with the other side's certificate.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refusal(String);

fn refused(why: String) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(Refusal(why))))
}

/// A refusal because of a CA on the path. `why` continues a sentence that begins with the CA's certificate.
fn refused_issuer(issuer: &Facts, why: &str) -> CertificateError {
    refused(format!("depends on the CA {:?}, whose certificate {why}", issuer.shown_subject))
}

/// Whether it is certain that a certificate is not signed by its own key.
pub fn is_signed_by_another_key(der: &[u8]) -> bool {
    Facts::read(der).is_ok_and(|own| {
        signature::weakness_of_key(&own.key).is_none() && signature::is_signed_by(der, &own.key) == Ok(false)
    })
}

/// The certificates of a truststore.
#[derive(Debug)]
pub struct Anchors {
    certificates: Vec<Facts>,
    revocations: Option<RevocationLists>,
}

impl Anchors {
    /// Leaves out the certificates that cannot be read.
    pub fn new(certificates: &[CertificateDer<'_>], revocations: Option<RevocationLists>) -> Self {
        Self { certificates: certificates.iter().filter_map(|der| Facts::read(der).ok()).collect(), revocations }
    }

    pub fn is_empty(&self) -> bool {
        self.certificates.is_empty()
    }

    pub fn subjects(&self) -> Vec<DistinguishedName> {
        self.certificates.iter().map(|anchor| anchor.encoded_subject.clone().into()).collect()
    }

    /// Whether a revocation list has this certificate, whatever else may be wrong with it or with its chain.
    pub fn lists_as_revoked(&self, der: &CertificateDer<'_>) -> bool {
        self.revocations.as_ref().is_some_and(|lists| Facts::read(der).is_ok_and(|own| lists.mention(&own)))
    }

    /// `others` may be in any order, and may have certificates that are of no use.
    pub fn verify(
        &self,
        der: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: Purpose,
    ) -> Result<(), CertificateError> {
        let own = Facts::read(der)?;
        own.check_dates(now)?;
        if let Some(weakness) = signature::weakness_of_key(&own.key) {
            return Err(refused(weakness));
        }
        if self.certificates.iter().any(|anchor| anchor.der == own.der) {
            let is_revoked = self.revocations.as_ref().is_some_and(|lists| lists.mention(&own));
            return if is_revoked { Err(CertificateError::Revoked) } else { Ok(()) };
        }
        let others: Vec<_> = others.iter().take(MAX_INTERMEDIATES).filter_map(|der| Facts::read(der).ok()).collect();
        let mut search = Search { anchors: self, others: &others, now, checks_left: MAX_SIGNATURE_CHECKS };
        search.extend(&mut vec![&own])?;
        check_purpose(&own, purpose)
    }
}

/// Tries all paths, because a CA may have several certificates: a renewed one, or one that another CA has signed.
struct Search<'a> {
    anchors: &'a Anchors,
    others: &'a [Facts],
    now: UnixTime,
    checks_left: usize,
}

impl<'a> Search<'a> {
    /// `path` begins with the other side's own certificate. Each is signed by the next.
    fn extend(&mut self, path: &mut Vec<&'a Facts>) -> Result<(), CertificateError> {
        let mut error = CertificateError::UnknownIssuer;
        let Some(&last) = path.last() else { return Err(error) };
        let (anchors, others) = (self.anchors, self.others);
        let trusted = anchors.certificates.iter().map(|anchor| (anchor, true));
        for (issuer, is_trusted) in trusted.chain(others.iter().map(|other| (other, false))) {
            if issuer.subject != last.issuer || path.iter().any(|below| below.der == issuer.der) {
                continue;
            }
            let Some(left) = self.checks_left.checked_sub(1) else { break };
            self.checks_left = left;
            let tried = check_signature(last, issuer, path.len() == 1).and_then(|()| {
                if is_trusted {
                    return self.validate(path, issuer);
                }
                path.push(issuer);
                let extended = self.extend(path);
                path.pop();
                extended
            });
            match tried {
                Ok(()) => return Ok(()),
                Err(new) if weight(&new) > weight(&error) => error = new,
                Err(_) => {}
            }
        }
        Err(error)
    }

    fn validate(&self, path: &[&Facts], anchor: &Facts) -> Result<(), CertificateError> {
        let Some((own, issuers)) = path.split_first() else { return Err(CertificateError::UnknownIssuer) };
        check_anchor(anchor, issuers.last().unwrap_or(own))?;
        if let Some(defect) = &own.defect {
            return Err(refused(defect.clone()));
        }
        for (below, issuer) in issuers.iter().enumerate() {
            let is_first = below + 1 == issuers.len();
            let depth = issuers.iter().take(below).filter(|lower| !lower.is_self_issued()).count();
            check_issuer(issuer, depth, is_first, self.now).map_err(|why| refused_issuer(issuer, &why))?;
        }
        constraints::check(path, anchor).map_err(refused)?;
        policies::check(path).map_err(refused)?;
        let Some(lists) = &self.anchors.revocations else { return Ok(()) };
        for (at, (certificate, issuer)) in path.iter().zip(issuers.iter().chain([&anchor])).enumerate() {
            match lists.is_revoked(certificate, issuer, self.now).map_err(refused)? {
                true if at == 0 => return Err(CertificateError::Revoked),
                true => return Err(refused_issuer(certificate, "is revoked")),
                false => {}
            }
        }
        Ok(())
    }
}

/// Of the errors of several paths, the log gets the one of the path that came furthest.
fn weight(error: &CertificateError) -> u8 {
    match error {
        CertificateError::UnknownIssuer => 0,
        CertificateError::BadSignature => 1,
        _ => 2,
    }
}

fn check_signature(certificate: &Facts, issuer: &Facts, is_own: bool) -> Result<(), CertificateError> {
    if let Some(weakness) = signature::weakness_of_key(&issuer.key) {
        return Err(refused_issuer(issuer, &weakness));
    }
    match signature::is_signed_by(&certificate.der, &issuer.key) {
        Ok(true) => Ok(()),
        Ok(false) => Err(CertificateError::BadSignature),
        Err(why) if is_own => Err(refused(why)),
        Err(why) => Err(refused_issuer(certificate, &why)),
    }
}

/// As in Java, an anchor's dates, path length, policies and unknown extensions do not count.
fn check_anchor(anchor: &Facts, issued: &Facts) -> Result<(), CertificateError> {
    // Without this, a client whose own certificate is in the truststore could make certificates for other names.
    let is_ca = if anchor.has_extensions { anchor.is_ca } else { anchor.is_self_issued() };
    if !is_ca || !anchor.allows(KEY_CERT_SIGN) {
        return Err(refused(format!(
            "is from a CA that this side does not trust: {:?} is in the truststore, but may not issue certificates. \
             That needs CA:true, and keyCertSign if it has a key usage",
            anchor.shown_subject
        )));
    }
    let differ = |one: Option<&Vec<u8>>, other: Option<&Vec<u8>>| one.zip(other).is_some_and(|(a, b)| a != b);
    let serial = anchor.has_extensions.then_some(&anchor.serial);
    if differ(issued.issuer_key_id.as_ref(), anchor.key_id.as_ref()) || differ(issued.issuer_serial.as_ref(), serial) {
        return Err(refused(format!(
            "names another certificate of the CA {:?} (authorityKeyIdentifier) than the truststore has: add that one",
            anchor.shown_subject
        )));
    }
    Ok(())
}

/// `depth` CAs are below this one. `is_first` says that the anchor has signed it.
fn check_issuer(issuer: &Facts, depth: usize, is_first: bool, now: UnixTime) -> Result<(), String> {
    // Version 1 cannot say that it is a CA. Java takes it only as a new key of the anchor.
    let is_ca = if issuer.has_extensions { issuer.is_ca } else { is_first && issuer.is_self_issued() };
    match (&issuer.defect, issuer.path_length) {
        (Some(defect), _) => Err(defect.clone()),
        _ if now > issuer.not_after => Err(format!("expired on {}", date(issuer.not_after))),
        _ if now < issuer.not_before => Err(format!("is valid only from {}", date(issuer.not_before))),
        _ if !is_ca => Err("may not issue others: its basic constraints lack CA:true".into()),
        _ if !issuer.allows(KEY_CERT_SIGN) => Err("may not issue others: its key usage lacks keyCertSign".into()),
        (_, Some(most)) if depth > most => Err(format!("allows {most} CAs below it (pathlen), but there are {depth}")),
        _ => Ok(()),
    }
}

fn check_purpose(own: &Facts, purpose: Purpose) -> Result<(), CertificateError> {
    let (usages, netscape_bit, netscape_name): (&[&[u8]], u8, _) = match purpose {
        Purpose::Client => (&[CLIENT_AUTH, ANY_EXTENDED_USAGE], 0x80, "client"),
        Purpose::Server => (&[SERVER_AUTH, ANY_EXTENDED_USAGE, MICROSOFT_SERVER, NETSCAPE_SERVER], 0x40, "server"),
    };
    if !own.allows(DIGITAL_SIGNATURE) {
        return Err(refused("is not for this use: its key usage lacks digitalSignature".into()));
    }
    if own.extended_usages.as_ref().is_some_and(|own| !own.iter().any(|usage| usages.contains(&usage.as_slice()))) {
        return Err(CertificateError::InvalidPurpose);
    }
    if own.netscape_type.is_some_and(|bits| bits & netscape_bit == 0) {
        return Err(refused(format!("is not for this use: its nsCertType lacks {netscape_name}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
