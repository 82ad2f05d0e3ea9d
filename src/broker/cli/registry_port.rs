//! Where the container image opens the schema registry's own port.

use std::net::IpAddr;

use crate::config::{Origin, Settings};

const KEY: &str = "ottla.registry.address";
const PORT: u16 = 8081;

/// Opens the port at the address of a listener for clients, unless people have set the key. With the host's network, a
/// broker on localhost must not offer its schemas to other machines.
pub(super) fn set_default(settings: &mut Settings) {
    if settings.contains(KEY) {
        return;
    }

    // The broker's start reports a wrong provider.
    let mut resolved = settings.clone();
    if resolved.resolve().is_ok() {
        let controllers = resolved.get("controller.listener.names").unwrap_or("CONTROLLER");
        let host = widest_host(resolved.get("listeners").unwrap_or_default(), controllers);
        settings.set(KEY, format!("{host}:{PORT}"), Origin::Ottla);
    }
}

/// Empty for every address, which is also where the default listener is.
fn widest_host<'a>(listeners: &'a str, controllers: &str) -> &'a str {
    let is_for_clients = |name: &str| !controllers.split(',').any(|one| one.trim().eq_ignore_ascii_case(name));
    let entries = listeners.split(',').filter_map(|entry| entry.trim().split_once("://"));
    let addresses =
        entries.filter(|(name, _)| is_for_clients(name)).filter_map(|(_, address)| address.rsplit_once(':'));
    let hosts: Vec<&str> = addresses.map(|(host, _)| host).collect();

    let ip = |host: &str| host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    let is_any = |host: &&str| host.is_empty() || ip(host).is_some_and(|ip| ip.is_unspecified());
    let is_local = |host: &&str| host.eq_ignore_ascii_case("localhost") || ip(host).is_some_and(|ip| ip.is_loopback());

    if hosts.iter().any(is_any) { "" } else { hosts.into_iter().min_by_key(is_local).unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_is_no_wider_than_the_listeners() {
        for (key, value, wanted) in [
            ("num.partitions", "1", ":8081"),
            ("listeners", "PLAINTEXT://localhost:9092, CONTROLLER://:9093", "localhost:8081"),
            ("listeners", "PLAINTEXT://[::1]:9092", "[::1]:8081"),
            ("listeners", "A://127.0.0.1:9092,B://kafka:29092", "kafka:8081"),
            ("listeners", "A://kafka:9092,B://0.0.0.0:29092", ":8081"),
            (KEY, "", ""),
        ] {
            let mut settings = Settings::default();
            settings.set(key, value, Origin::Override);
            set_default(&mut settings);
            assert_eq!(settings.get(KEY), Some(wanted), "{value}");
        }
    }
}
