//! Where the brokers meet: ZooKeeper's address, and the TLS of `zookeeper.ssl.*` (KIP-515).

use std::io;
use std::sync::Arc;

use super::address;
use crate::config::BrokerConfig;
use crate::security::tls::{ClientTls, TlsError};

pub(super) struct Venue {
    pub connect: String,
    /// Unusable settings stop no broker, because they may be leftovers. But they never lead to plaintext.
    tls: Result<Option<ClientTls>, TlsError>,
}

impl Venue {
    pub fn without_tls(connect: &str) -> Self {
        Self { connect: connect.to_owned(), tls: Ok(None) }
    }

    pub fn of(config: &BrokerConfig) -> Self {
        let lookup = |key: &str| {
            // ZooKeeper's client has one password for the store and its key.
            let key = if key == "ssl.key.password" { "ssl.keystore.password" } else { key };
            config.static_settings().get(&format!("zookeeper.{key}")).map(Arc::<str>::from)
        };
        let tls = uses_tls(config).then(|| ClientTls::new(&lookup)).transpose();
        Self { connect: address(config).unwrap_or_default().to_owned(), tls }
    }

    pub fn tls(&self) -> io::Result<Option<&ClientTls>> {
        match &self.tls {
            Ok(tls) => Ok(tls.as_ref()),
            Err(error) => Err(io::Error::other(format!("the settings zookeeper.ssl.* are unusable: {error}"))),
        }
    }
}

pub(super) fn uses_tls(config: &BrokerConfig) -> bool {
    let value = config.static_settings().get("zookeeper.ssl.client.enable");
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}
