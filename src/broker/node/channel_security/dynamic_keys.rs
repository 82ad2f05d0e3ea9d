//! TLS keys that `kafka-configs` has set, other than those of key stores.
//!
//! Kafka ignores them, but Ottla 0.1.0 used them, and an upgrade must not open a listener.

use super::renewal::Stored;
use super::{CLIENT_AUTH, ChannelSecurity, Keys};
use crate::cluster::{ConfigResource, MetadataImage};
use crate::config::ConfigError;
use crate::config::broker::broker_key;
use crate::node::follow::overrides;

/// The newest format version that 0.1.0 can run with.
const FORMAT_OF_0_1: u8 = 5;

/// They decide who gets in, and as whom. Unlike [`CLIENT_AUTH`], they have no value that is always the stricter one.
const USED_BY_0_1: [&str; 4] = [
    "ssl.principal.mapping.rules",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
    "ssl.endpoint.identification.algorithm",
];

/// `None`, the lowest, for `none`.
fn strictness(client_auth: Option<&str>) -> Option<usize> {
    let client_auth = client_auth?.trim();
    ["requested", "required"].iter().position(|level| client_auth.eq_ignore_ascii_case(level))
}

impl Keys<'_> {
    fn own_name(&self, key: &str) -> String {
        format!("listener.name.{}.{key}", self.listener.to_lowercase())
    }

    /// The name and value of the dynamic key for this listener. A listener's own key goes first, wherever it is set.
    fn dynamic(&self, key: &str) -> Option<(&String, &String)> {
        let has_own_in_file = self.config.own_text_of_listener(self.listener, key).is_some();
        let of_all_listeners = self.stored.get_key_value(key).filter(|_| !has_own_in_file);
        self.stored.get_key_value(&self.own_name(key)).or(of_all_listeners)
    }

    /// The stricter one of the static and the dynamic value.
    pub(super) fn client_auth(&self) -> Option<&str> {
        // As in Kafka: who logs in needs no certificate, unless this listener's own key asks for one.
        let only_own_counts = self.config.listeners.protocol_of(self.listener).has_login();
        let in_file = match only_own_counts {
            true => self.config.own_text_of_listener(self.listener, CLIENT_AUTH),
            false => self.config.text_of_listener(self.listener, CLIENT_AUTH),
        };

        let dynamic = self.dynamic(CLIENT_AUTH).filter(|(name, _)| !only_own_counts || name.as_str() != CLIENT_AUTH);
        let dynamic = dynamic.map(|(_, value)| value.as_str());
        if strictness(dynamic) > strictness(in_file) { dynamic } else { in_file }
    }
}

impl ChannelSecurity {
    /// Whether this dynamic key is a [`CLIENT_AUTH`] that a listener follows.
    pub(super) fn enforces(&self, name: &str, stored: &Stored) -> bool {
        self.tls.keys().any(|listener| {
            let keys = Keys { stored, ..self.keys(&self.config, listener) };
            let dynamic = keys.dynamic(CLIENT_AUTH);
            dynamic.is_some_and(|(found, value)| found == name && keys.client_auth() == Some(value.as_str()))
        })
    }

    /// # Errors
    /// When 0.1.0 may have run here last, with a dynamic key that would lose its effect now.
    pub fn check_upgrade(&self, image: &MetadataImage) -> Result<(), ConfigError> {
        if image.format_version() > FORMAT_OF_0_1 {
            return Ok(());
        }

        let stored = overrides(image, &ConfigResource::broker(self.config.node_id));
        for (listener, tls) in &self.tls {
            let keys = Keys { stored: &stored, ..self.keys(&self.config, listener) };
            for key in USED_BY_0_1 {
                let Some((name, value)) = keys.dynamic(key) else { continue };
                let parse = |text: &str| broker_key(key)?.parse(text).ok();
                let is_in_file = keys.get(key).is_some_and(|in_file| parse(&in_file) == parse(value));

                // A value that cannot be used has never been in force, and could not be put into the file.
                let with_it = |asked: &str| if asked == key { Some(value.as_str().into()) } else { keys.get(asked) };
                if !is_in_file && tls.check(&with_it).is_ok() {
                    let escaped = value.replace('\\', "\\\\");
                    return Err(ConfigError::Relation(format!(
                        "kafka-configs has set {name}. Ottla 0.1.0 used that, but this version, like Kafka, does not, so the listener {listener} could let other clients in. Once the node runs, you can delete the dynamic key. To start it, add this line to server.properties: {name}={escaped}"
                    )));
                }
            }
        }
        Ok(())
    }
}
