//! Reads what a certificate says.

use chrono::{DateTime, Utc};
use rustls::CertificateError;
use rustls::pki_types::{SubjectPublicKeyInfoDer, UnixTime};
use std::time::Duration;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;
use x509_parser::time::ASN1Time;
use x509_parser::x509::SubjectPublicKeyInfo;

pub fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
}

/// Dates before 1970 count as 1970.
pub fn time(date: ASN1Time) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(date.timestamp().try_into().unwrap_or(0)))
}

/// A time for people.
pub fn date(time: UnixTime) -> String {
    let date = i64::try_from(time.as_secs()).ok().and_then(|seconds| DateTime::<Utc>::from_timestamp(seconds, 0));
    date.map_or_else(|| format!("second {}", time.as_secs()), |date| date.format("%Y-%m-%d %H:%M UTC").to_string())
}

pub fn check_dates(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    check_period(time(certificate.validity().not_before), time(certificate.validity().not_after), now)
}

pub fn check_period(not_before: UnixTime, not_after: UnixTime, now: UnixTime) -> Result<(), CertificateError> {
    if now < not_before {
        return Err(CertificateError::NotValidYetContext { time: now, not_before });
    }
    if now > not_after {
        return Err(CertificateError::ExpiredContext { time: now, not_after });
    }
    Ok(())
}

/// The bits of the public key, without the name of its algorithm, which has several forms.
pub fn key_of<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a [u8]> {
    Some(certificate.public_key().subject_public_key.data.as_ref())
}

pub fn key_bits<'a>(key: &'a SubjectPublicKeyInfoDer<'_>) -> Option<&'a [u8]> {
    let (_, key) = SubjectPublicKeyInfo::from_der(key.as_ref()).ok()?;
    match key.subject_public_key.data {
        std::borrow::Cow::Borrowed(bits) => Some(bits),
        std::borrow::Cow::Owned(_) => None,
    }
}

/// As texts for people, such as `DNS:broker1`.
pub fn alternative_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return Vec::new() };
    let text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => format!("DNS:{}", name.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => match ip_address(bytes) {
            Some(address) => format!("IP:{address}"),
            None => format!("IP:{bytes:?}"),
        },
        GeneralName::URI(uri) => format!("URI:{uri}"),
        other => format!("{other:?}"),
    };
    names.value.general_names.iter().map(text).collect()
}

pub fn ip_address(bytes: &[u8]) -> Option<std::net::IpAddr> {
    let v4 = || <[u8; 4]>::try_from(bytes).map(Into::into);
    v4().or_else(|_| <[u8; 16]>::try_from(bytes).map(Into::into)).ok()
}
