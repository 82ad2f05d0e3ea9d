//! What the configuration says about encryption and login: for each listener, and for this node's own connections to others.

mod dynamic_keys;
pub mod ignored_keys;
mod renewal;

pub use renewal::{end_start, follow, watch};

use parking_lot::Mutex;
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;

use super::milliseconds;
use crate::api::request::login;
use crate::cluster::Cluster;
use crate::config::key::FromValue;
use crate::config::listener::Listener;
use crate::config::{BrokerConfig, dynamic, java_options};
use crate::security::acl::{Acl, Permission};
use crate::security::dial::{Dialer, DialerError};
use crate::security::sasl::{Mechanism, SaslError, ServerSasl, jaas};
use crate::security::tls::{Moment, ServerTls, TlsError};
use crate::status::cluster::Dialers;
use renewal::{Renewals, Stored};

const CLIENT_AUTH: &str = "ssl.client.auth";

#[derive(Debug, Error)]
pub enum ChannelSecurityError {
    #[error("listener {listener}: {source}")]
    Tls { listener: String, source: TlsError },
    #[error("listener {listener}: {source}")]
    Sasl { listener: String, source: SaslError },
    #[error("connections to the listener {listener} of other nodes: {source}")]
    Dialer { listener: String, source: DialerError },
    #[error("cannot read the JAAS file {path}, which KAFKA_OPTS names: {source}")]
    JaasFile { path: String, source: std::io::Error },
}

/// Reads the keys of one listener.
pub struct Keys<'a> {
    /// Without dynamic keys.
    config: &'a BrokerConfig,
    /// Only the keys of key stores and truststores, and a stricter [`CLIENT_AUTH`], have an effect here.
    stored: &'a Stored,
    listener: &'a str,
    /// The text of the JAAS file.
    jaas_file: Option<&'a str>,
}

impl Keys<'_> {
    fn get(&self, key: &str) -> Option<Arc<str>> {
        if key == jaas::SERVER_SECTION {
            return self.jaas_section().ok()?;
        }
        if key == java_options::KRB5_CONF {
            return self.config.static_settings().krb5_conf().map(Arc::from);
        }
        if key == java_options::ALL {
            return Some(self.config.static_settings().java_options().into());
        }
        if dynamic::is_of_key_stores(key)
            && let Some(value) = self.stored.get(&format!("listener.name.{}.{key}", self.listener.to_lowercase()))
        {
            return Some(value.as_str().into());
        }
        if key == CLIENT_AUTH {
            return self.client_auth().map(Arc::from);
        }
        self.config.text_of_listener(self.listener, key).map(Arc::from)
    }

    /// This listener's section of the JAAS file.
    fn jaas_section(&self) -> Result<Option<Arc<str>>, SaslError> {
        let own = format!("{}.{}", self.listener.to_lowercase(), jaas::SERVER_SECTION);
        let options = self.config.static_settings().java_options();
        let property = |name: &str| java_options::system_property(options, name).map(Arc::from);
        jaas::section(self.jaas_file.unwrap_or_default(), &[&own, jaas::SERVER_SECTION], &property)
    }

    /// Whether [`CLIENT_AUTH`] is set for all listeners, but not for this one.
    fn ignores_client_auth(&self) -> bool {
        let set = self.config.text_of_listener(self.listener, CLIENT_AUTH);
        set.is_some_and(|set| !set.trim().eq_ignore_ascii_case("none")) && self.get(CLIENT_AUTH).is_none()
    }

    /// As a client of this listener has them, for other nodes' listeners of this name.
    fn get_as_client(&self, mechanism: &str, key: &str) -> Option<Arc<str>> {
        match key {
            "sasl.mechanism" => Some(mechanism.into()),
            jaas::CONFIG_KEY => {
                let own = self.get(&format!("{}.{key}", mechanism.to_lowercase()));
                own.or_else(|| self.get(key).filter(|_| mechanism == Mechanism::Gssapi.name()))
            }
            jaas::CLIENT_SECTION => self.get(jaas::SERVER_SECTION),
            _ => self.get(key),
        }
    }
}

/// The encryption and login of a node.
pub struct ChannelSecurity {
    /// By listener.
    pub tls: HashMap<String, Arc<ServerTls>>,
    /// By listener.
    pub logins: HashMap<Arc<str>, Arc<login::Rules>>,
    /// To other brokers, at `inter.broker.listener.name`.
    pub to_brokers: Arc<Dialer>,
    /// To other controllers, at the first of `controller.listener.names`.
    pub to_controllers: Arc<Dialer>,
    jaas_file: Option<String>,
    /// What the node has started with.
    config: BrokerConfig,
    renewals: Mutex<Renewals>,
}

impl ChannelSecurity {
    /// # Errors
    /// What cannot be honoured, with the key or file that causes it.
    pub fn new(config: &BrokerConfig) -> Result<Self, ChannelSecurityError> {
        let mut channels = Self {
            config: config.clone(),
            renewals: Mutex::default(),
            tls: HashMap::new(),
            logins: HashMap::new(),
            to_brokers: Arc::default(),
            to_controllers: Arc::default(),
            jaas_file: jaas_file(config.static_settings().jaas_file())?,
        };
        // An entry that cannot be read would look like one that is missing.
        let own = config.listeners.broker.iter().chain(&config.listeners.controller).map(|listener| &listener.name);
        for name in own.chain(config.listeners.controller_names.first()) {
            let parsed = channels.keys(config, name).jaas_section();
            parsed.map_err(|source| ChannelSecurityError::Sasl { listener: name.clone(), source })?;
        }
        for Listener { name, protocol, .. } in config.listeners.broker.iter().chain(&config.listeners.controller) {
            let keys = channels.keys(config, name);
            if protocol.is_encrypted() {
                if keys.ignores_client_auth() {
                    let own = format!("listener.name.{}.{CLIENT_AUTH}", name.to_lowercase());
                    tracing::warn!(
                        listener = name,
                        "{CLIENT_AUTH} does not hold for listeners with SASL: to ask for certificates here, set {own}"
                    );
                }
                let found = ServerTls::new(&|key| keys.get(key));
                let found = found.map_err(|source| ChannelSecurityError::Tls { listener: name.clone(), source })?;
                channels.tls.insert(name.clone(), Arc::new(found));
            }
            let keys = channels.keys(config, name);
            if protocol.has_login() {
                let rules = rules(config, &keys);
                let rules = rules.map_err(|source| ChannelSecurityError::Sasl { listener: name.clone(), source })?;
                channels.logins.insert(Arc::from(name.as_str()), Arc::new(rules));
            }
        }
        let [to_brokers, to_controllers] = channels.ways(config);
        // A controller without the broker's role needs no connection to a broker.
        let to_brokers = if config.is_broker() { to_brokers.dialer()? } else { Arc::default() };
        let to_controllers = to_controllers.dialer()?;
        (channels.to_brokers, channels.to_controllers) = (to_brokers, to_controllers);
        Ok(channels)
    }

    /// See [`ServerTls::watch_denials`].
    pub fn watch_denials(&self, cluster: &Arc<Cluster>) {
        for tls in self.tls.values() {
            let cluster = Arc::downgrade(cluster);
            tls.watch_denials(move |principal| {
                let denies = |acl: &Acl| acl.permission == Permission::Deny && acl.principal == *principal;
                cluster.upgrade().is_none_or(|cluster| cluster.image().acls().iter().any(denies))
            });
        }
    }

    /// The first certificate, for HTTPS.
    pub fn web_tls(&self, config: &BrokerConfig) -> Option<Arc<ServerTls>> {
        let mut listeners = config.listeners.broker.iter().chain(&config.listeners.controller);
        listeners.find_map(|listener| self.tls.get(&listener.name)).cloned()
    }

    fn keys<'a>(&'a self, config: &'a BrokerConfig, listener: &'a str) -> Keys<'a> {
        static NOTHING: Stored = Stored::new();
        // Ottla adds this listener by itself, so it must be as closed as the one between brokers.
        let listener =
            if listener == crate::adopt::meeting::LISTENER { &config.listeners.inter_broker } else { listener };
        Keys { config, stored: &NOTHING, listener, jaas_file: self.jaas_file.as_deref() }
    }

    /// To other brokers, and to other controllers.
    fn ways<'a>(&'a self, config: &'a BrokerConfig) -> [Way<'a>; 2] {
        let controllers = config.listeners.controller_names.first().map_or("", String::as_str);
        let way = |listener, key| Way {
            keys: self.keys(config, listener),
            mechanism: config.value(key).and_then(String::from_value).unwrap_or_default(),
        };
        [
            way(&config.listeners.inter_broker, "sasl.mechanism.inter.broker.protocol"),
            way(controllers, "sasl.mechanism.controller.protocol"),
        ]
    }
}

impl Dialers for ChannelSecurity {
    fn to_brokers(&self) -> Result<Arc<Dialer>, String> {
        if self.config.is_broker() {
            return Ok(Arc::clone(&self.to_brokers));
        }
        // A controller needs this only for a status report, so its start does not depend on it.
        let [to_brokers, _] = self.ways(&self.config);
        to_brokers
            .dialer()
            .map_err(|error| format!("this controller cannot connect to brokers, so ask a broker: {error}"))
    }

    fn to_controllers(&self) -> Arc<Dialer> {
        Arc::clone(&self.to_controllers)
    }
}

/// This node's way to a listener of other nodes.
struct Way<'a> {
    keys: Keys<'a>,
    /// Of the login, if the listener has one.
    mechanism: String,
}

impl Way<'_> {
    fn dialer(&self) -> Result<Arc<Dialer>, ChannelSecurityError> {
        let protocol = self.keys.config.listeners.protocol_of(self.keys.listener);
        let dialer = Dialer::new(protocol, &|key| self.keys.get_as_client(&self.mechanism, key));
        dialer.map(Arc::new).map_err(|source| self.error(source))
    }

    fn reload(&self, dialer: &Dialer, moment: Moment) -> Result<bool, ChannelSecurityError> {
        let reloaded = dialer.reload(&|key| self.keys.get_as_client(&self.mechanism, key), moment);
        reloaded.map_err(|source| self.error(source))
    }

    fn error(&self, source: DialerError) -> ChannelSecurityError {
        ChannelSecurityError::Dialer { listener: self.keys.listener.to_owned(), source }
    }
}

/// Keeps the keys of OAUTHBEARER's identity providers fresh. Ends if there are none.
pub async fn watch_providers(listeners: Vec<Arc<login::Rules>>) {
    futures_util::future::join_all(listeners.iter().map(|rules| rules.sasl.keep_fresh())).await;
}

fn enabled_mechanisms(config: &BrokerConfig, listener: &str) -> Vec<String> {
    config.of_listener(listener, "sasl.enabled.mechanisms").unwrap_or_else(|| {
        config.value("sasl.enabled.mechanisms").and_then(Vec::<String>::from_value).unwrap_or_default()
    })
}

fn rules(config: &BrokerConfig, keys: &Keys<'_>) -> Result<login::Rules, SaslError> {
    let enabled = enabled_mechanisms(config, keys.listener);
    let mechanisms = enabled.iter().map(|name| Mechanism::parse(name)).collect::<Result<Vec<_>, _>>()?;
    let sasl = ServerSasl::new(&mechanisms, &|key| keys.get(key))?;
    for warning in sasl.warnings() {
        tracing::warn!(listener = keys.listener, "{warning}");
    }
    let mut longest = Vec::new();
    for mechanism in mechanisms {
        const KEY: &str = "connections.max.reauth.ms";
        let own = keys.get(&format!("{}.{KEY}", mechanism.name().to_lowercase()));
        let Some(text) = own.or_else(|| keys.get(KEY)).filter(|text| !text.trim().is_empty()) else { continue };
        let wrong =
            |_| SaslError::Configuration(format!("{KEY} is {text:?} for {mechanism}: write a number of milliseconds"));
        let ms: i64 = text.trim().parse().map_err(wrong)?;
        longest.extend((ms > 0).then(|| (mechanism, Duration::from_millis(ms.unsigned_abs()))));
    }
    let delay_ms = config.value("connection.failed.authentication.delay.ms").and_then(i32::from_value);
    let failure_delay = milliseconds(delay_ms.unwrap_or_default().into());
    let max_receive_bytes = max_receive_bytes(config, keys.listener);
    Ok(login::Rules { longest, sasl: Arc::new(sasl), failure_delay, max_receive_bytes })
}

/// With a negative value, only `socket.request.max.bytes` counts.
fn max_receive_bytes(config: &BrokerConfig, listener: &str) -> usize {
    const KEY: &str = "sasl.server.max.receive.size";
    let bytes = config.of_listener(listener, KEY).or_else(|| config.value(KEY).and_then(i32::from_value));
    usize::try_from(bytes.unwrap_or_default()).unwrap_or(usize::MAX)
}

fn jaas_file(path: Option<&Path>) -> Result<Option<String>, ChannelSecurityError> {
    let read = |path: &Path| {
        let wrong = |source| ChannelSecurityError::JaasFile { path: path.to_string_lossy().into_owned(), source };
        crate::config::text::read(path).map_err(wrong)
    };
    path.map(read).transpose()
}

#[cfg(test)]
mod tests;
