//! The controller listener of a node whose configuration names none.

use std::io::ErrorKind;
use std::net::TcpListener;

use crate::cli::secure::{addresses, has_role, host_name, is_wildcard, port_after};
use crate::client::Address;
use crate::config::{BrokerConfig, ConfigError, Origin, Settings};

const MAP: &str = "listener.security.protocol.map";

/// It gets the host of the listener between brokers, and the next port.
pub(super) fn add_for_controllers(settings: &mut Settings) -> Result<(), ConfigError> {
    let mut given = settings.clone();
    given.resolve()?;
    let names = given.get("controller.listener.names").unwrap_or("CONTROLLER");
    let name = names.split(',').next().unwrap_or_default().trim();
    let listeners = given.get("listeners").unwrap_or("PLAINTEXT://:9092");
    if !has_role(&given, "controller") || find(listeners, name).is_some() {
        return Ok(());
    }

    let mapped = |listener: &str| {
        let mut entries = given.get(MAP)?.split(',').filter_map(|entry| entry.split_once(':'));
        entries.find(|(one, _)| one.trim().eq_ignore_ascii_case(listener)).map(|(_, protocol)| protocol.trim())
    };
    let is_open = addresses(listeners).all(|(one, ..)| mapped(one).unwrap_or(one).eq_ignore_ascii_case("PLAINTEXT"));
    if !is_open {
        return Err(ConfigError::Relation(format!(
            "a node of a cluster needs a controller listener, and Ottla adds no plaintext one to a broker with TLS or SASL. Add {name} to listeners and to {MAP}, or use --secure"
        )));
    }

    let between_brokers = given.get("inter.broker.listener.name").unwrap_or("PLAINTEXT").trim();
    // The start reports listeners that make no sense.
    let Some((host, _)) = find(listeners, between_brokers) else { return Ok(()) };
    let Some(port) = port_after(listeners, between_brokers) else {
        return Err(ConfigError::Relation("a node of a cluster needs fixed ports in listeners".into()));
    };

    let mut append = |key: &str, list: &str, entry: String| {
        settings.set(key, format!("{list},{entry}"), given.origin(key).unwrap_or(Origin::Ottla));
    };
    append("listeners", listeners, format!("{name}://{host}:{port}"));
    if let (Some(map), None) = (given.get(MAP), mapped(name)) {
        append(MAP, map, format!("{name}:PLAINTEXT"));
    }
    let advertised = given.get("advertised.listeners").unwrap_or_default();
    if let (Some((host, _)), None) = (find(advertised, between_brokers), find(advertised, name))
        && !is_wildcard(host)
    {
        append("advertised.listeners", advertised, format!("{name}://{host}:{port}"));
    }
    Ok(())
}

fn find<'a>(listeners: &'a str, name: &str) -> Option<(&'a str, u16)> {
    let (_, host, port) = addresses(listeners).find(|(one, ..)| one.eq_ignore_ascii_case(name))?;
    Some((host, port.parse().ok()?))
}

/// As the quorum's log will have it.
pub(super) fn controller_address(config: &BrokerConfig) -> Option<String> {
    let listener = config.listeners.controller.first()?;
    let address = match &listener.advertised {
        Some(advertised) => Address { host: advertised.host.clone(), port: advertised.port },
        None => Address { host: host_name(), port: listener.bind.port },
    };
    Some(address.to_string())
}

/// The start reports why a free port cannot be opened.
pub(super) fn bind_controller_port(config: &BrokerConfig) -> Result<Option<TcpListener>, String> {
    let Some(listener) = config.listeners.controller.first() else { return Ok(None) };
    let port = listener.bind.port;
    let bound = match &listener.bind.host {
        Some(host) => TcpListener::bind((host.as_str(), port)),
        None => TcpListener::bind(("::", port)).or_else(|_| TcpListener::bind(("0.0.0.0", port))),
    };

    match bound {
        Err(error) if error.kind() == ErrorKind::AddrInUse => Err(format!(
            "another process has port {port}, which this node needs for its controller listener. On one machine, each node needs two ports and a folder of its own, for example: --override listeners={}://:9192,{}://:9193 --override log.dirs=data/two",
            config.listeners.inter_broker, listener.name
        )),
        other => Ok(other.ok()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(overrides: &[&str]) -> Result<String, ConfigError> {
        let mut settings = Settings::default();
        for given in overrides.iter().chain(&["log.dirs=/nowhere"]) {
            settings.apply_override(given)?;
        }
        add_for_controllers(&mut settings)?;
        Ok(controller_address(&BrokerConfig::new(settings)?).unwrap())
    }

    #[test]
    fn the_controller_listener_is_beside_the_one_between_brokers() {
        assert_eq!(address(&[]).unwrap(), format!("{}:9093", host_name()));
        assert_eq!(address(&["listeners=PLAINTEXT://[::1]:5"]).unwrap(), "[::1]:6");
        assert_eq!(address(&["listeners=PLAINTEXT://a:5,CONTROLLER://b:9"]).unwrap(), "b:9");

        let two = [
            "listeners=OUT://:6,IN://:5",
            "advertised.listeners=OUT://localhost:6,IN://inside:5",
            "listener.security.protocol.map=OUT:PLAINTEXT,IN:PLAINTEXT",
            "inter.broker.listener.name=IN",
        ];
        assert_eq!(address(&two).unwrap(), "inside:7");
    }

    #[test]
    fn a_closed_broker_gets_no_open_listener() {
        let error = address(&["listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT"]).unwrap_err();
        assert!(error.to_string().contains("no plaintext one"), "{error}");
    }
}
