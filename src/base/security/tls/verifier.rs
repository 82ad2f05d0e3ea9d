//! Decides for rustls whether the other side's certificate is trusted, and whether the other side has its key.

use super::certificate::parse;
use super::inputs::Inputs;
use super::pkix::{Anchors, Purpose, RevocationLists};
use super::{TlsError, host, store};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved, SignatureScheme};

/// The truststore of the configuration. Without one: the CAs of the system, as Java takes its own.
fn anchors(inputs: &Inputs) -> Result<Anchors, TlsError> {
    let Some(trust) = inputs.trust()? else { return Ok(Anchors::new(&[], None)) };
    inputs.java.check_verifying(trust.revocation_lists.is_some())?;
    let lists = trust.revocation_lists.as_ref();
    let lists = lists.map(|blob| RevocationLists::read(&blob.bytes).map_err(|problem| blob.error(problem)));
    let certificates = match &trust.store {
        Some(blob) => store::trusted(blob)?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let anchors = Anchors::new(&certificates, lists.transpose()?);
    match &trust.store {
        _ if !anchors.is_empty() => Ok(anchors),
        Some(blob) => Err(blob.error("has no trusted certificate")),
        None => Err(TlsError::Key {
            key: "ssl.truststore.location",
            problem: "is missing, and this system has no list of trusted CAs".into(),
        }),
    }
}

/// webpki gets only the key, because it cannot read all certificates that Java takes.
fn key_of(der: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    Ok(parse(der)?.public_key().raw.to_vec().into())
}

fn verify_handshake_12(
    message: &[u8],
    der: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = key_of(der)?;
    let key = webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    let (_, candidates) = algorithms
        .mapping
        .iter()
        .find(|(scheme, _)| *scheme == signed.scheme)
        .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    match candidates.iter().any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

/// Verifies servers, for clients.
#[derive(Debug)]
pub struct ServerVerifier {
    anchors: Anchors,
    algorithms: WebPkiSupportedAlgorithms,
    checks_host: bool,
}

impl ServerVerifier {
    pub fn new(inputs: &Inputs, provider: &CryptoProvider, checks_host: bool) -> Result<Self, TlsError> {
        Ok(Self { anchors: anchors(inputs)?, algorithms: provider.signature_verification_algorithms, checks_host })
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.anchors.verify(end_entity, intermediates, now, Purpose::Server)?;
        if self.checks_host {
            host::check(end_entity, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake_12(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &key_of(cert)?, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Verifies clients, for servers.
#[derive(Debug)]
pub struct ClientVerifier {
    anchors: Anchors,
    /// The names of all trusted certificates. Java clients send a certificate only if its issuer is among them.
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    is_mandatory: bool,
}

impl ClientVerifier {
    pub fn new(inputs: &Inputs, provider: &CryptoProvider, is_mandatory: bool) -> Result<Self, TlsError> {
        let anchors = anchors(inputs)?;
        let algorithms = provider.signature_verification_algorithms;
        Ok(Self { hints: anchors.subjects(), anchors, algorithms, is_mandatory })
    }

    pub fn lists_as_revoked(&self, certificate: &CertificateDer<'_>) -> bool {
        self.anchors.lists_as_revoked(certificate)
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.anchors.verify(end_entity, intermediates, now, Purpose::Client)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake_12(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &key_of(cert)?, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
