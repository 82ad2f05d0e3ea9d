//! Keeps the key stores, truststores and revocation lists of a node up to date: with their files, and with what
//! `kafka-configs` has set.
//!
//! They come straight from the newest metadata. So a dynamic key that is wrong elsewhere cannot bring an old
//! truststore back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tracing::{error, info, warn};

use super::{CLIENT_AUTH, ChannelSecurity, ChannelSecurityError, Keys, Way};
use crate::api::Broker;
use crate::api::configs::config_resource::KeyStores;
use crate::cluster::ConfigResource;
use crate::config::dynamic;
use crate::node::follow::overrides;
use crate::security::tls::Moment;

/// How often to look for new files.
const INTERVAL: Duration = Duration::from_secs(5);

/// The dynamic configuration of this node.
pub type Stored = BTreeMap<String, String>;

/// Locked during a renewal, so that an older one cannot undo a newer one.
#[derive(Default)]
pub struct Renewals {
    has_started: bool,
    /// What the log has been told, and is still so.
    errors: Vec<String>,
    ignored_keys: Vec<String>,
}

impl ChannelSecurity {
    pub(super) fn has_certificates(&self) -> bool {
        !self.tls.is_empty() || self.to_brokers.is_encrypted() || self.to_controllers.is_encrypted()
    }

    /// Reads changed certificates. Returns whether there are any, and why some cannot be used.
    pub(super) fn renew(&self, stored: &Stored, moment: Moment) -> (bool, Vec<ChannelSecurityError>) {
        let of_listeners = self.tls.iter().map(|(listener, tls)| {
            let keys = Keys { stored, ..self.keys(&self.config, listener) };
            let renewed = tls.reload(&|key| keys.get(key), moment);
            renewed.map_err(|source| ChannelSecurityError::Tls { listener: listener.clone(), source })
        });
        let ways = self.ways(&self.config).map(|way| Way { keys: Keys { stored, ..way.keys }, ..way });
        let dialers = [&self.to_brokers, &self.to_controllers];
        let of_dialers = ways.into_iter().zip(dialers).map(|(way, dialer)| way.reload(dialer, moment));
        let (mut has_changed, mut errors) = (false, Vec::new());
        for renewed in of_listeners.chain(of_dialers) {
            match renewed {
                Ok(is_new) => has_changed |= is_new,
                Err(error) => errors.push(error),
            }
        }
        (has_changed, errors)
    }

    /// Blocks.
    fn follow(&self, broker: &Broker, ends_start: bool) {
        let mut renewals = self.renewals.lock();
        let stored = overrides(&broker.cluster.image(), &ConfigResource::broker(broker.id));
        let is_ignored = |name: &&String| dynamic::is_fixed_security_key(name) && !self.enforces(name, &stored);
        let ignored: Vec<_> = stored.keys().filter(is_ignored).cloned().collect();
        for key in ignored.iter().filter(|key| !renewals.ignored_keys.contains(key)) {
            warn!(key, "this dynamic key has no effect: set it in server.properties, and start the node again");
        }
        let moment = if renewals.has_started { Moment::Running } else { Moment::Start };
        let (has_changed, errors) = self.renew(&stored, moment);
        if has_changed {
            info!("new connections use the new certificates");
        }
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        for error in errors.iter().filter(|error| !renewals.errors.contains(error)) {
            match moment {
                Moment::Running => error!(error, "cannot use a new certificate; the old one stays in use"),
                Moment::Start => error!(
                    error,
                    "cannot use what kafka-configs has set: repair the file or the key. Until then, the key store of \
                     server.properties stands in for a bad key store, and a bad truststore trusts nobody"
                ),
            }
        }
        *renewals = Renewals { has_started: renewals.has_started || ends_start, errors, ignored_keys: ignored };
    }
}

impl KeyStores for ChannelSecurity {
    fn check(&self, changed: &[String], stored: &Stored) -> Result<(), String> {
        for (listener, tls) in &self.tls {
            let prefix = format!("listener.name.{}.", listener.to_lowercase());
            let has_effect = |name: &String| match name.strip_prefix(&prefix) {
                Some(key) => key == CLIENT_AUTH || dynamic::is_of_key_stores(key),
                None => name == CLIENT_AUTH,
            };
            if changed.iter().any(has_effect) {
                let keys = Keys { stored, ..self.keys(&self.config, listener) };
                let is_of_own_key =
                    |name: &String| name.contains("ssl.keystore.") || name.ends_with("ssl.key.password");
                let checked = match changed.iter().filter(|name| has_effect(name)).any(is_of_own_key) {
                    true => tls.check(&|key| keys.get(key)),
                    false => tls.check_trust(&|key| keys.get(key)),
                };
                checked.map_err(|error| format!("listener {listener}: {error}"))?;
            }
        }
        Ok(())
    }

    fn require_certificates(&self) -> bool {
        self.tls.values().any(|tls| tls.requires_certificate())
    }
}

async fn follow_on_thread(channels: Arc<ChannelSecurity>, broker: Arc<Broker>, ends_start: bool) {
    if let Err(error) = tokio::task::spawn_blocking(move || channels.follow(&broker, ends_start)).await {
        error!(%error, "looking for new certificates failed");
    }
}

/// When this returns, new connections get what the newest metadata on this node says.
pub async fn follow(channels: Arc<ChannelSecurity>, broker: Arc<Broker>) {
    follow_on_thread(channels, broker, false).await;
}

/// The same for the last time before clients are served. From then on, what is in use is up to date, so it may stay if
/// its replacement is bad.
pub async fn end_start(channels: Arc<ChannelSecurity>, broker: Arc<Broker>) {
    follow_on_thread(channels, broker, true).await;
}

/// Uses new certificates soon after their files have changed.
pub async fn watch(channels: Arc<ChannelSecurity>, broker: Arc<Broker>) {
    while channels.has_certificates() {
        tokio::time::sleep(INTERVAL).await;
        follow(Arc::clone(&channels), Arc::clone(&broker)).await;
    }
}
