//! Says in words for people why a TLS handshake failed.

use super::certificate::date;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};
use std::io::{self, ErrorKind};

/// For the log and `/why`. "The other side" is the client of a listener, or the server of a connection from here.
pub fn explain(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(error) => of_rustls(error),
        None => match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                "the other side closed the connection during the TLS handshake. It may speak without TLS, or refuse this \
                 side's certificate"
                    .into()
            }
            _ => format!("the connection broke during the TLS handshake: {error}"),
        },
    }
}

fn of_rustls(error: &Error) -> String {
    match error {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the other side speaks without TLS (plaintext) on a TLS port: set its security.protocol to SSL or SASL_SSL"
                .into()
        }
        Error::NoCertificatesPresented => {
            "the client sent no certificate, and ssl.client.auth is required: give it an ssl.keystore.location".into()
        }
        Error::InvalidCertificate(error) => format!("the other side's certificate {}", in_words(error)),
        Error::PeerIncompatible(error) => incompatible(error),
        Error::AlertReceived(alert) => refused(*alert),
        _ => format!("the TLS handshake failed: {error}"),
    }
}

/// Continues a sentence that begins with the certificate.
pub fn in_words(error: &CertificateError) -> String {
    match error {
        CertificateError::ExpiredContext { not_after, .. } => format!("expired on {}", date(*not_after)),
        CertificateError::Expired => "has expired".into(),
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is valid only from {}: compare the clocks of both sides", date(*not_before))
        }
        CertificateError::NotValidYet => "is not valid yet: compare the clocks of both sides".into(),
        CertificateError::UnknownIssuer => {
            "is from a CA that this side does not trust: add the CA to ssl.truststore.location".into()
        }
        CertificateError::BadSignature => "has a wrong signature".into(),
        CertificateError::BadEncoding => "cannot be read: it is no X.509 certificate".into(),
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names = if presented.is_empty() { "no host".into() } else { presented.join(", ") };
            format!("is for {names}, not for the host {}", expected.to_str())
        }
        CertificateError::NotValidForName => "is for another host".into(),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "is not for this use: its extended key usage needs clientAuth for a client, and serverAuth for a server"
                .into()
        }
        CertificateError::Revoked => "is revoked".into(),
        CertificateError::Other(refusal) => refusal.0.to_string(),
        _ => format!("is refused: {error}"),
    }
}

fn incompatible(error: &PeerIncompatible) -> String {
    match error {
        PeerIncompatible::NoCipherSuitesInCommon => {
            "both sides have no cipher suite in common: compare their ssl.cipher.suites. Ottla has no CBC and no RSA key \
             exchange"
                .into()
        }
        PeerIncompatible::NoKxGroupsInCommon | PeerIncompatible::NamedGroupsExtensionRequired => {
            "both sides have no elliptic curve in common".into()
        }
        PeerIncompatible::NoSignatureSchemesInCommon
        | PeerIncompatible::NoCertificateRequestSignatureSchemesInCommon => {
            "the other side cannot check signatures by this side's kind of key".into()
        }
        PeerIncompatible::ServerDoesNotSupportTls12Or13
        | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
        | PeerIncompatible::SupportedVersionsExtensionRequired
        | PeerIncompatible::Tls12NotOffered
        | PeerIncompatible::Tls12NotOfferedOrEnabled => {
            "both sides have no TLS version in common: compare their ssl.enabled.protocols. Ottla speaks TLSv1.2 and \
             TLSv1.3"
                .into()
        }
        _ => format!("the other side's TLS does not fit: {error:?}"),
    }
}

/// The other side says what it dislikes.
fn refused(alert: AlertDescription) -> String {
    let reason = match alert {
        AlertDescription::UnknownCA => "it does not trust the CA of this side's certificate",
        AlertDescription::CertificateExpired => "it says that this side's certificate has expired",
        AlertDescription::CertificateRequired | AlertDescription::NoCertificate => {
            "it wants a certificate from this side: set ssl.keystore.location"
        }
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::CertificateRevoked
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::AccessDenied => {
            "it does not accept this side's certificate: it may not trust the CA, or have connected to a host name that \
             the certificate does not have"
        }
        AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity => {
            "it has no cipher suite in common with this side, or wants a certificate"
        }
        AlertDescription::ProtocolVersion => "it has no TLS version in common with this side",
        _ => return format!("the other side ended the TLS handshake: {alert:?}"),
    };
    format!("the other side ended the TLS handshake: {reason}")
}
