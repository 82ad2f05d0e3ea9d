//! TLS by Kafka's `ssl.*` keys: certificates, trust, and who a client is by its certificate.
//!
//! Knows no listener and opens no socket. Passwords and private keys never appear in its errors.

pub mod alert;
mod ber;
mod certificate;
pub(super) mod der;
mod explain;
mod host;
mod inputs;
mod java;
mod jks;
mod mapping;
mod name;
mod options;
mod pem;
mod pkcs12;
mod pkix;
mod renewal;
mod revoked;
mod store;
mod verifier;

pub use explain::explain;
pub use java::key_for_provider;
pub use renewal::Moment;
pub use revoked::RevocationWatch;

use super::principal::Principal;
use arc_swap::ArcSwap;
use inputs::Inputs;
use java::Side;
use mapping::MappingRules;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier as _;
use rustls::{ClientConfig, ClientConnection, HandshakeKind, ServerConfig, ServerConnection, StreamOwned};
use std::net::TcpStream;
use std::sync::{Arc, OnceLock};
use store::OwnKeys;
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use verifier::{ClientVerifier, ServerVerifier};
use x509_parser::certificate::X509Certificate;

/// Reads a configuration key by Kafka's name, such as `ssl.keystore.location`. The caller looks for `listener.name.X.`
/// first.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<Arc<str>>;

#[derive(Clone, Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{key}: {problem}")]
    Key { key: &'static str, problem: String },
    #[error("{key}: {file} {problem}")]
    File { key: &'static str, file: String, problem: String },
    #[error("the client's certificate {0}")]
    ClientCertificate(String),
    #[error("{0:?} is neither a host name nor an IP address")]
    Host(String),
    #[error("TLS cannot start: {0}")]
    Rustls(#[from] rustls::Error),
}

/// The TLS of one listener.
pub struct ServerTls {
    current: ArcSwap<Current>,
    /// Tells open connections that `current` has changed.
    reloads: watch::Sender<()>,
    is_denied: OnceLock<IsDenied>,
}

/// Whether an ACL denies something to exactly this principal.
type IsDenied = Box<dyn Fn(&Principal) -> bool + Send + Sync>;

struct Current {
    config: Arc<ServerConfig>,
    web_config: Arc<ServerConfig>,
    keys: Arc<OwnKeys>,
    /// `None` if clients are not asked for certificates.
    verifier: Option<Arc<ClientVerifier>>,
    rules: MappingRules,
    inputs: Inputs,
}

impl ServerTls {
    /// # Errors
    /// A key or file that cannot be used. The message says what to do.
    pub fn new(keys: Lookup<'_>) -> Result<Self, TlsError> {
        let current = ArcSwap::from_pointee(Current::new(Inputs::read(keys))?);
        Ok(Self { current, reloads: watch::Sender::new(()), is_denied: OnceLock::new() })
    }

    /// Lets [`Self::principal`] refuse a client that would escape a denial, because its name was garbled when that was stored.
    pub fn watch_denials(&self, is_denied: impl Fn(&Principal) -> bool + Send + Sync + 'static) {
        let _ = self.is_denied.set(Box::new(is_denied));
    }

    /// Whether a client without a certificate is refused.
    pub fn requires_certificate(&self) -> bool {
        matches!(options::client_auth(&self.current.load().inputs), Ok(options::ClientAuth::Required))
    }

    /// Uses the newest certificates.
    pub fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.current.load().config).into()
    }

    /// The same for the HTTP port, which asks nobody for a certificate.
    pub fn web_acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.current.load().web_config).into()
    }

    /// Reads the files again. Returns whether something has changed.
    ///
    /// # Errors
    /// Like [`Self::new`], and if the new certificate has another name (`ssl.allow.dn.changes`,
    /// `ssl.allow.san.changes`). Of key store and truststore, the one without an error is used all the same.
    pub fn reload(&self, keys: Lookup<'_>, moment: Moment) -> Result<bool, TlsError> {
        let old = self.current.load_full();
        let build = |inputs| old.successor(inputs, moment);
        let (new, result) = renewal::renewed(&old.inputs, &Inputs::read(keys), moment, build);
        let has_changed = new.map(|new| self.current.store(Arc::new(new))).is_some();
        if has_changed {
            self.reloads.send_replace(());
        }
        result.map(|()| has_changed)
    }

    /// Changes nothing.
    ///
    /// # Errors
    /// Those that [`Self::reload`] would have on a running node.
    pub fn check(&self, keys: Lookup<'_>) -> Result<(), TlsError> {
        self.current.load_full().successor(Inputs::read(keys), Moment::Running).map(drop)
    }

    /// As [`Self::check`], but with the key store that is in use. A bad file of it must not keep a client trusted.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub fn check_trust(&self, keys: Lookup<'_>) -> Result<(), TlsError> {
        let current = self.current.load_full();
        current.successor(Inputs::read(keys).with_keystore_of(&current.inputs), Moment::Running).map(drop)
    }

    /// Verifies the certificates of a client that has come back by its ticket. Each such handshake gives it a new ticket,
    /// so it would outlast the end of a CA or of a revocation list.
    ///
    /// # Errors
    /// [`TlsError::ClientCertificate`] if a full handshake would fail now.
    pub fn check_resumed(&self, session: &ServerConnection) -> Result<(), TlsError> {
        let current = self.current.load();
        let verifier = current.verifier.as_ref().filter(|_| session.handshake_kind() == Some(HandshakeKind::Resumed));
        let chain = session.peer_certificates().and_then(<[_]>::split_first);
        let Some((verifier, (own, issuers))) = verifier.zip(chain) else { return Ok(()) };

        match verifier.verify_client_cert(own, issuers, UnixTime::now()) {
            Ok(_) => Ok(()),
            Err(rustls::Error::InvalidCertificate(error)) => {
                Err(TlsError::ClientCertificate(explain::in_words(&error)))
            }
            Err(error) => Err(TlsError::ClientCertificate(format!("cannot be verified: {error}"))),
        }
    }

    /// The client's name by `ssl.principal.mapping.rules`. A client without a certificate is anonymous.
    ///
    /// # Errors
    /// [`TlsError::ClientCertificate`] if no rule fits, if the certificate has expired, or by [`Self::watch_denials`]. Such a client may not log in.
    pub fn principal(&self, peer_certificates: Option<&[CertificateDer<'_>]>) -> Result<Principal, TlsError> {
        let Some(certificate) = valid(peer_certificates)? else {
            return Ok(Principal::anonymous().as_ref().clone());
        };
        let subject = &certificate.tbs_certificate.subject;
        let principal_of = |name: &str| self.current.load().rules.apply(name).map(Principal::user);
        let name = name::rfc2253(subject);
        let principal = principal_of(&name).ok_or_else(|| {
            let problem = format!("is for {name:?}, and no rule of ssl.principal.mapping.rules fits that name");
            TlsError::ClientCertificate(problem)
        })?;

        let garbled = principal_of(&name::garbled_rfc2253(subject)).filter(|garbled| *garbled != principal);
        match garbled.filter(|garbled| self.is_denied.get().is_some_and(|is_denied| is_denied(garbled))) {
            Some(garbled) => Err(TlsError::ClientCertificate(format!(
                "is for {principal}, which older versions read as {garbled}, and an ACL denies something to that name. Add the ACL for the first name if it is meant, and remove the old one"
            ))),
            None => Ok(principal),
        }
    }
}

/// The client's own certificate, unless it has expired.
fn valid<'a>(peer_certificates: Option<&'a [CertificateDer<'_>]>) -> Result<Option<X509Certificate<'a>>, TlsError> {
    let Some(certificate) = peer_certificates.and_then(<[_]>::first) else { return Ok(None) };
    let refused = |error| TlsError::ClientCertificate(explain::in_words(&error));
    let certificate = certificate::parse(certificate).map_err(refused)?;
    certificate::check_dates(&certificate, UnixTime::now()).map_err(refused)?;
    Ok(Some(certificate))
}

impl Current {
    fn successor(&self, inputs: Inputs, moment: Moment) -> Result<Self, TlsError> {
        let new = Self::new(inputs)?;
        if moment == Moment::Running {
            new.keys.check_names(&self.keys, &new.inputs)?;
        }
        Ok(new)
    }

    fn new(owned: Inputs) -> Result<Self, TlsError> {
        let inputs = &owned;
        let provider = Arc::new(options::provider(inputs, Side::Server)?);
        let keys = Arc::new(OwnKeys::read(inputs)?.ok_or_else(|| {
            let mut problem =
                "is missing: a listener with TLS needs a file with its private key and certificate".to_owned();
            if inputs.java.get(java::KEYSTORE).is_some() {
                problem += &format!(". As in Kafka, {} is not for listeners", java::KEYSTORE);
            }
            TlsError::Key { key: inputs::KEYSTORE_LOCATION, problem }
        })?);
        // A wrong path is an error also while nobody is asked for a certificate.
        inputs.trust()?;
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&options::server_versions(inputs)?)?;
        // Has tickets of its own: with them, nobody must get past the check of certificates on the listener.
        let web_config = builder.clone().with_no_client_auth().with_cert_resolver(Arc::clone(&keys) as _);
        let verifier = match options::client_auth(inputs)? {
            options::ClientAuth::None => None,
            auth => Some(Arc::new(ClientVerifier::new(inputs, &provider, auth == options::ClientAuth::Required)?)),
        };
        let builder = match &verifier {
            None => builder.with_no_client_auth(),
            Some(verifier) => builder.with_client_cert_verifier(Arc::clone(verifier) as _),
        };
        let mut config = builder.with_cert_resolver(Arc::clone(&keys) as _);
        config.ignore_client_order = inputs.get(options::CIPHER_SUITES).is_some();
        // Clients keep one ticket. A new configuration has new keys for tickets, so nobody comes back by a certificate
        // that is no longer trusted.
        config.ticketer = rustls::crypto::aws_lc_rs::Ticketer::new()?;
        config.send_tls13_tickets = 1;
        Ok(Self {
            config: Arc::new(config),
            web_config: Arc::new(web_config),
            keys,
            verifier,
            rules: MappingRules::read(inputs)?,
            inputs: owned,
        })
    }
}

/// The TLS of connections to brokers: by tools, and between brokers.
pub struct ClientTls {
    config: Arc<ClientConfig>,
    /// `None` without a certificate.
    keys: Option<Arc<OwnKeys>>,
    inputs: Arc<Inputs>,
}

impl ClientTls {
    /// Without a truststore, the CAs of the system are trusted.
    ///
    /// # Errors
    /// A key or file that cannot be used. The message says what to do.
    pub fn new(keys: Lookup<'_>) -> Result<Self, TlsError> {
        Self::of(Inputs::read(keys))
    }

    fn of(owned: Inputs) -> Result<Self, TlsError> {
        let inputs = &owned;
        let provider = Arc::new(options::provider(inputs, Side::Client)?);
        let verifier = ServerVerifier::new(inputs, &provider, options::checks_host(inputs)?)?;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&options::client_versions(inputs)?)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let keys = OwnKeys::read(inputs)?.map(Arc::new);
        let config = match &keys {
            Some(keys) => builder.with_client_cert_resolver(Arc::clone(keys) as _),
            None => builder.with_no_client_auth(),
        };
        Ok(Self { config: Arc::new(config), keys, inputs: Arc::new(owned) })
    }

    /// Reads the files again. Returns its replacement if something has changed, and the error of [`ServerTls::reload`].
    pub fn reloaded(&self, keys: Lookup<'_>, moment: Moment) -> (Option<Self>, Result<(), TlsError>) {
        renewal::renewed(&self.inputs, &Inputs::read(keys), moment, |inputs| {
            let new = Self::of(inputs)?;
            if let (Some(keys), Some(old), Moment::Running) = (&new.keys, &self.keys, moment) {
                keys.check_names(old, &new.inputs)?;
            }
            Ok(new)
        })
    }

    /// The same for somebody who has no tickets from earlier connections.
    pub fn anew(&self) -> Self {
        let mut config = ClientConfig::clone(&self.config);
        config.resumption = Resumption::default();
        Self { config: Arc::new(config), keys: self.keys.clone(), inputs: Arc::clone(&self.inputs) }
    }

    pub fn connector(&self) -> TlsConnector {
        Arc::clone(&self.config).into()
    }

    /// For a socket that blocks. The first read or write does the handshake.
    ///
    /// # Errors
    /// [`TlsError::Host`]
    pub fn wrap(&self, host: &str, socket: TcpStream) -> Result<StreamOwned<ClientConnection, TcpStream>, TlsError> {
        let connection = ClientConnection::new(Arc::clone(&self.config), self.server_name(host)?)?;
        Ok(StreamOwned::new(connection, socket))
    }

    /// Takes host names and IP addresses.
    ///
    /// # Errors
    /// [`TlsError::Host`]
    pub fn server_name(&self, host: &str) -> Result<ServerName<'static>, TlsError> {
        let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
        ServerName::try_from(bare.to_owned()).map_err(|_| TlsError::Host(host.to_owned()))
    }
}

#[cfg(test)]
mod tests;
