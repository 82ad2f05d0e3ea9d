//! Tells an open connection that its client's certificate has been revoked.

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier as _;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

use super::ServerTls;

/// Belongs to one connection.
pub struct RevocationWatch {
    tls: Arc<ServerTls>,
    reloads: watch::Receiver<()>,
    chain: OnceLock<Vec<CertificateDer<'static>>>,
}

impl RevocationWatch {
    /// Call this before the handshake, so that no list that comes during it is missed.
    pub fn new(tls: Arc<ServerTls>) -> Self {
        Self { reloads: tls.reloads.subscribe(), tls, chain: OnceLock::new() }
    }

    pub fn tls(&self) -> &Arc<ServerTls> {
        &self.tls
    }

    /// Notes the certificates of the handshake.
    pub fn set_chain(&self, chain: Option<&[CertificateDer<'static>]>) {
        self.chain.get_or_init(|| chain.unwrap_or_default().to_vec());
    }

    /// Returns when a new list has the client's certificate. A list that is missing or expired ends no connection.
    pub async fn revoked(&self) {
        if let Some((own, issuers)) = self.chain.get().and_then(|chain| chain.split_first()) {
            let mut reloads = self.reloads.clone();
            while reloads.changed().await.is_ok() {
                if self.is_revoked(own, issuers) {
                    return;
                }
            }
        }
        std::future::pending().await
    }

    fn is_revoked(&self, own: &CertificateDer<'_>, issuers: &[CertificateDer<'_>]) -> bool {
        let current = self.tls.current.load();
        // A verification names only one fault, and the client can add others to its chain. It passes if the list is of
        // another CA with the same name.
        current.verifier.as_ref().is_some_and(|verifier| {
            verifier.lists_as_revoked(own) && verifier.verify_client_cert(own, issuers, UnixTime::now()).is_err()
        })
    }
}
