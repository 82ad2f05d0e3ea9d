//! The way into ZooKeeper: its address, the TLS of `zookeeper.ssl.*` (KIP-515), and the login.
//!
//! Unusable settings may be leftovers, so they are no error by themselves. After a failed login, the session is anonymous,
//! and ZooKeeper decides what it may do. A failure of TLS never leads to plaintext.

use std::io;
use std::sync::Arc;

use super::client::{Session, is_denied};
use super::sasl::Credentials;
use crate::config::kafka_folder::ZOOKEEPER_SET_ACL;
use crate::config::{BrokerConfig, Settings, java_options};
use crate::security::tls::{ClientTls, TlsError};

/// A refusal can look like a broken connection.
const LOGIN_ATTEMPTS: usize = 2;

pub struct Connector {
    pub connect: String,
    /// `zookeeper.set.acl`, if it is set.
    pub(super) sets_acl: Option<bool>,
    tls: Result<Option<ClientTls>, TlsError>,
    credentials: Result<Option<Credentials>, String>,
}

impl Connector {
    pub fn of(config: &BrokerConfig) -> Self {
        let settings = config.static_settings();
        Self::new(settings.zookeeper_connect().unwrap_or_default(), settings)
    }

    pub fn new(connect: &str, settings: &Settings) -> Self {
        let switch = |key| settings.get(key).map(|value| value.trim().eq_ignore_ascii_case("true"));
        let lookup = |key: &str| {
            // ZooKeeper's client has one password for the store and its key.
            let key = if key == "ssl.key.password" { "ssl.keystore.password" } else { key };
            settings.get(&format!("zookeeper.{key}")).map(Arc::<str>::from)
        };
        let uses_tls = switch("zookeeper.ssl.client.enable").unwrap_or(false);

        // A tool has not read the environment into its settings.
        let options = match settings.java_options() {
            "" => java_options::gather(|name| std::env::var(name).ok()),
            options => options.to_owned(),
        };
        Self {
            connect: connect.to_owned(),
            sets_acl: switch(ZOOKEEPER_SET_ACL),
            tls: uses_tls.then(|| ClientTls::new(&lookup)).transpose(),
            credentials: Credentials::find(settings, &options),
        }
    }

    /// Whether Kafka kept ZooKeeper's other clients from changing its znodes. Then they must not direct Ottla either.
    pub fn is_protected(&self) -> bool {
        self.sets_acl.unwrap_or(false)
    }

    pub fn uses_tls(&self) -> bool {
        matches!(self.tls, Ok(Some(_)))
    }

    /// False if the settings alone show that no znode will be trusted.
    pub fn may_trust(&self) -> bool {
        !self.is_protected() || self.uses_tls() || matches!(self.credentials, Ok(Some(_)))
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = &str> {
        self.connect.split('/').next().unwrap_or_default().split(',').map(str::trim)
    }

    /// A session with the first server that gives one.
    pub fn open(&self, session_ms: i32) -> io::Result<Session> {
        let mut failure = io::Error::other("it has no address");
        for server in self.servers() {
            match self.open_at(server, session_ms) {
                Ok(session) => return Ok(session),
                // A server that is down must not hide what another has answered.
                Err(_) if is_denied(&failure) => {}
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    pub(super) fn open_at(&self, server: &str, session_ms: i32) -> io::Result<Session> {
        let unusable = |error| io::Error::other(format!("the settings zookeeper.ssl.* are unusable: {error}"));
        let tls = self.tls.as_ref().map_err(unusable)?.as_ref();
        let open = || Session::open(server, chroot(&self.connect), session_ms, tls);

        let mut failure = self.credentials.as_ref().err().cloned();
        if let Ok(Some(credentials)) = &self.credentials {
            for _ in 0..LOGIN_ATTEMPTS {
                let mut session = open()?;
                let Err(why) = session.log_in(credentials) else { return Ok(session) };
                session.close();
                failure = Some(why);
            }
        }
        open()?.without_login(failure)
    }
}

/// Empty if the address has none.
pub(super) fn chroot(connect: &str) -> &str {
    connect.split_at(connect.find('/').unwrap_or(connect.len())).1.trim_end_matches('/')
}
