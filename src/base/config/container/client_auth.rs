//! Where Bitnami's images ask for client certificates. Their rules changed with Kafka 3.5, and a container cannot tell
//! which tag it replaces. So the stricter rule counts.

use super::Reading;
use super::security::opened_listeners;
use crate::config::{ConfigError, Origin};

pub const KEY: &str = "ssl.client.auth";

const VARIABLE: &str = "KAFKA_TLS_CLIENT_AUTH";
/// Its name in the images of Kafka 2.
pub const OLD_VARIABLE: &str = "KAFKA_CFG_TLS_CLIENT_AUTH";

pub fn is_stricter(one: &str, other: &str) -> bool {
    let level = |value: &str| ["requested", "required"].iter().position(|name| value.trim().eq_ignore_ascii_case(name));
    level(one) > level(other)
}

/// With one of these anywhere in the map, the old images set the key for all listeners, over `KAFKA_CFG_SSL_CLIENT_AUTH`.
pub fn old_image_asks_for_certificates(protocol_map: &str) -> bool {
    ["INTERNAL:SSL", "INTERNAL:SASL_SSL", "CLIENT:SSL", "EXTERNAL:SSL"].iter().any(|entry| protocol_map.contains(entry))
}

/// `other` returns the values of a mounted file.
pub(super) fn derive(reading: &mut Reading, other: &impl Fn(&str) -> Option<String>) -> Result<(), ConfigError> {
    let own = |name: &str| reading.properties.get(name).map(|(value, _)| value.clone());
    let has_old_names = old_image_asks_for_certificates(&own("listener.security.protocol.map").unwrap_or_default());
    let is_asked = has_old_names || own("listeners").is_some() || reading.get(VARIABLE).is_some();
    let of_file = other(KEY).filter(|_| own("listeners").is_none());

    let listeners = own("listeners").or_else(|| other("listeners")).unwrap_or_default();
    let mut listeners = opened_listeners(&listeners, reading, other);
    listeners.retain(|listener| listener.protocol.ends_with("SSL"));

    for listener in &listeners {
        let variable = format!("KAFKA_TLS_{}_CLIENT_AUTH", listener.name.to_uppercase());
        if let Some(value) = reading.get(&variable).map(str::to_owned) {
            reading.set(&format!("listener.name.{}.{KEY}", listener.name.to_lowercase()), &value, &variable)?;
        }
    }
    if listeners.is_empty() || !is_asked {
        return Ok(());
    }

    // The images drop a variable for these keys unless it has one of their prefixes.
    let is_dropped = |variable: &str| !variable.starts_with("KAFKA_CFG_") && !variable.starts_with("KAFKA_TLS_");
    let wanted = reading.get(VARIABLE).unwrap_or("required").to_owned();
    let wanted = of_file.filter(|of_file| is_stricter(of_file, &wanted)).unwrap_or(wanted);
    overrule(reading, KEY, &wanted, is_dropped);

    // With SASL, only a listener's own key counts.
    listeners.retain(|listener| listener.protocol == "SSL");
    let of_old_images =
        ["KAFKA_CFG_ZOOKEEPER_CONNECT", "KAFKA_ZOOKEEPER_CONNECT", "KAFKA_ENABLE_KRAFT", "ALLOW_PLAINTEXT_LISTENER"];
    if has_old_names && !listeners.is_empty() && of_old_images.iter().any(|name| reading.get(name).is_some()) {
        let of_old_image = reading.get(VARIABLE).or(reading.get(OLD_VARIABLE)).unwrap_or("required").to_owned();
        overrule(reading, KEY, &of_old_image, |_| true);
    }

    let by_image = Origin::ContainerImage(reading.image);
    let for_all = reading.properties.entry(KEY.to_owned()).or_insert((wanted, by_image)).0.clone();
    for listener in listeners {
        overrule(reading, &format!("listener.name.{}.{KEY}", listener.name.to_lowercase()), &for_all, is_dropped);
    }
    Ok(())
}

/// Replaces a laxer value, if the image may ignore its variable.
fn overrule(reading: &mut Reading, key: &str, wanted: &str, is_ignored: impl Fn(&str) -> bool) {
    let Some((value, Origin::Environment(variable))) = reading.properties.get(key).cloned() else { return };
    if is_ignored(&variable) && is_stricter(wanted, &value) {
        reading.notices.push(format!(
            "{variable} is ignored, because images of Bitnami have {key}={wanted} here. To change that, set {VARIABLE}"
        ));
        reading.properties.insert(key.to_owned(), (wanted.to_owned(), Origin::ContainerImage(reading.image)));
    }
}
