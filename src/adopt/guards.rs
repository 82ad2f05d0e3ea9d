//! A broker that was closed never comes up open. Kafka's configuration is not in its folders, but its metadata show what
//! protected it.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::config::BrokerConfig;
use crate::config::listener::{Listener, SecurityProtocol};

/// A note with a copy of the guards in the state.
pub(super) const COPY: &str = "guards.json";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Guards {
    pub has_acls: bool,
    pub has_users: bool,
    /// The names of this broker's listeners, with the codes of their protocols. ZooKeeper forgets them.
    pub listeners: BTreeMap<String, i16>,
    /// Set if the files with the other fields were lost.
    #[serde(default)]
    pub is_unknown: bool,
}

impl Guards {
    /// Why a broker with this configuration would be more open than Kafka was.
    pub(super) fn missing_in(&self, config: &BrokerConfig) -> Option<String> {
        let listeners = &config.listeners.broker;
        let lacks_login = config.is_broker() && !listeners.iter().any(|listener| listener.protocol.has_login());
        let what = if config.adopt_allow_open {
            return None;
        } else if self.is_unknown {
            return Some(
                "the files that say how Kafka was protected are lost. Check that Ottla has the security settings that Kafka had, and confirm that with ottla.adopt.allow.open=true".to_owned(),
            );
        } else if self.has_acls && !config.has_authorizer() {
            "Kafka has ACLs, but authorizer.class.name is not set, so everybody could do everything".to_owned()
        } else if self.has_users && self.listeners.is_empty() && lacks_login {
            "Kafka has SCRAM users, but no listener asks for a login".to_owned()
        } else {
            let Listener { name, protocol, .. } = listeners.iter().find(|listener| self.is_weaker(listener))?;
            format!("the listener {name} has the protocol {protocol}, but Kafka asked for more: a login or TLS")
        };
        Some(format!(
            "{what}. Give Ottla the security settings that Kafka had. If you want it open, set ottla.adopt.allow.open=true"
        ))
    }

    /// Compares with Kafka's listener of that name, or else with all of them.
    fn is_weaker(&self, listener: &Listener) -> bool {
        let now = listener.protocol;
        let was_stronger = |code: &i16| {
            *code != now as i16 && *code != SecurityProtocol::Plaintext as i16 && now != SecurityProtocol::SaslSsl
        };
        match self.listeners.get(&listener.name) {
            Some(code) => was_stronger(code),
            None => !self.listeners.is_empty() && self.listeners.values().all(was_stronger),
        }
    }
}
