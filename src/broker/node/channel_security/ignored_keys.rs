//! Keys for logins that Kafka ignores, and that Ottla has read since 0.2.0. A leftover one must not admit clients after a swap.

use super::{ChannelSecurityError, enabled_mechanisms};
use crate::adopt::meeting;
use crate::config::BrokerConfig;
use crate::config::listener::Listener;
use crate::security::kerberos::RULES_KEY;
use crate::security::sasl::SaslError;

/// For the first start on Kafka's records.
///
/// # Errors
/// The first key that only Ottla would use.
pub fn check(config: &BrokerConfig) -> Result<(), ChannelSecurityError> {
    let listeners = config.listeners.broker.iter().chain(&config.listeners.controller);
    // Kafka never had the listener that Ottla adds for the swap. It uses the keys of the inter-broker listener.
    let of_kafka = listeners.filter(|listener| listener.name != meeting::LISTENER);
    for Listener { name, .. } in of_kafka.filter(|listener| listener.protocol.has_login()) {
        if let Some(why) = without_listener(config, name).or_else(|| rules_with_mechanism(config, name)) {
            return Err(ChannelSecurityError::Sasl { listener: name.clone(), source: SaslError::Configuration(why) });
        }
    }
    Ok(())
}

fn is_enabled(config: &BrokerConfig, listener: &str, mechanism: &str) -> bool {
    enabled_mechanisms(config, listener).iter().any(|enabled| enabled.to_lowercase() == mechanism)
}

/// Kafka reads `MECHANISM.KEY` only behind a listener's name.
fn without_listener(config: &BrokerConfig, listener: &str) -> Option<String> {
    let is_of_mechanism = |key: &&str| {
        let (mechanism, rest) = key.split_once('.').unwrap_or_default();
        (rest.starts_with("sasl.") || rest.starts_with("connections.")) && is_enabled(config, listener, mechanism)
    };
    let mut keys = config.static_settings().entries().map(|(key, ..)| key).filter(is_of_mechanism);
    let key = keys.find(|key| config.own_text_of_listener(listener, key).is_none())?;

    let listener = listener.to_lowercase();
    Some(format!(
        "Kafka has ignored {key}, and Ottla would use it. Remove it, or name it listener.name.{listener}.{key}"
    ))
}

fn rules_with_mechanism(config: &BrokerConfig, listener: &str) -> Option<String> {
    let ignored = config.own_text_of_listener(listener, &format!("gssapi.{RULES_KEY}"));
    let ignored = ignored.filter(|_| is_enabled(config, listener, "gssapi"))?;
    let used = config.text_of_listener(listener, RULES_KEY).unwrap_or("DEFAULT");

    let prefix = format!("listener.name.{}", listener.to_lowercase());
    (ignored.trim() != used.trim()).then(|| {
        format!("Kafka has ignored {prefix}.gssapi.{RULES_KEY}, and Ottla would use it. Remove it, or name it {prefix}.{RULES_KEY}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fixtures::broker;

    fn is_refused(more: &[(&str, &str)]) -> bool {
        let listeners =
            [("listeners", "PLAINTEXT://:1,SASL_PLAINTEXT://:2"), ("sasl.enabled.mechanisms", "PLAIN,GSSAPI")];
        check(&broker(&[&listeners, more].concat()).unwrap()).is_err()
    }

    #[test]
    fn a_key_of_a_mechanism_needs_its_listener() {
        let leftover = ("plain.sasl.jaas.config", "old");
        let own = ("listener.name.sasl_plaintext.plain.sasl.jaas.config", "new");
        assert!(is_refused(&[leftover]) && is_refused(&[("plain.connections.max.reauth.ms", "0")]));
        assert!(!is_refused(&[("scram-sha-256.sasl.jaas.config", "of a mechanism that is off")]));
        assert!(!is_refused(&[own]) && !is_refused(&[leftover, own]));
    }

    #[test]
    fn rules_for_kerberos_count_only_without_the_mechanism() {
        let ignored = ("listener.name.sasl_plaintext.gssapi.sasl.kerberos.principal.to.local.rules", "RULE:[1:$1]");
        assert!(is_refused(&[ignored]));
        assert!(!is_refused(&[ignored, (RULES_KEY, "RULE:[1:$1]")]));
    }
}
