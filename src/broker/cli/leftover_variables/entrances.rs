//! Compares the listeners of two configurations: where clients can connect, and what they must show there.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;

use crate::config::Settings;
use crate::config::container::client_auth::{self, is_stricter};

/// Whether `one` lets in clients that `other` keeps out.
pub(super) fn has_more_entrances(one: &Settings, other: &Settings) -> bool {
    let known = Entrance::all(other);
    // Otherwise only the addresses have kept anybody out.
    let was_protected = known.iter().any(|entrance| entrance.has_login() || entrance.is_encrypted());

    let is_known = |new: &Entrance| {
        known.iter().any(|old| new.reaches_no_further_than(old) && (!was_protected || new.admits_no_more_than(old)))
    };
    !Entrance::all(one).iter().all(is_known)
}

/// A listener as its clients see it.
struct Entrance<'a> {
    settings: &'a Settings,
    name: String,
    host: &'a str,
    port: &'a str,
    protocol: String,
}

impl<'a> Entrance<'a> {
    fn all(settings: &'a Settings) -> Vec<Self> {
        let items = |key| settings.get(key).unwrap_or_default().split(',').map(str::trim);
        let entrance = |listener: &'a str| {
            let (name, address) = listener.split_once("://")?;
            let mut map = items("listener.security.protocol.map").filter_map(|entry| entry.split_once(':'));
            let protocol = map.find(|(mapped, _)| mapped.trim().eq_ignore_ascii_case(name)).map_or(name, |one| one.1);
            let (host, port) = address.rsplit_once(':')?;
            Some(Self { settings, name: name.to_lowercase(), host, port, protocol: protocol.trim().to_uppercase() })
        };

        let all: Vec<Self> = items("listeners").filter_map(entrance).collect();
        if all.is_empty() { vec![Self::without_listeners(settings)] } else { all }
    }

    fn without_listeners(settings: &'a Settings) -> Self {
        let host = settings.get("host.name").unwrap_or_default().trim();
        Self { settings, name: "plaintext".to_owned(), host, port: "9092", protocol: "PLAINTEXT".to_owned() }
    }

    fn own(&self, key: &str) -> Option<&'a str> {
        self.settings.get(&format!("listener.name.{}.{key}", self.name))
    }

    fn get(&self, key: &str) -> Option<&'a str> {
        self.own(key).or_else(|| self.settings.get(key)).map(str::trim).filter(|value| !value.is_empty())
    }

    fn has_login(&self) -> bool {
        self.protocol.starts_with("SASL")
    }

    fn is_encrypted(&self) -> bool {
        self.protocol.ends_with("SSL")
    }

    fn is_of_controller(&self) -> bool {
        let names = self.settings.get("controller.listener.names").unwrap_or_default();
        names.split(',').any(|name| name.trim().eq_ignore_ascii_case(&self.name))
    }

    fn ip_address(&self) -> Option<IpAddr> {
        self.host.trim_matches(['[', ']']).parse().ok()
    }

    /// Names are not resolved, so two of them count as two interfaces.
    fn reaches_no_further_than(&self, other: &Self) -> bool {
        let is_local = self.host == "localhost" || self.ip_address().is_some_and(|address| address.is_loopback());
        let was_everywhere =
            other.host.is_empty() || other.ip_address().is_some_and(|address| address.is_unspecified());
        let is_within = is_local || was_everywhere || self.host.eq_ignore_ascii_case(other.host);

        // A controller's listener has served no records.
        is_within && (!other.is_of_controller() || self.is_of_controller())
    }

    fn mechanisms(&self) -> BTreeSet<&'a str> {
        self.get("sasl.enabled.mechanisms").unwrap_or("GSSAPI").split(',').map(str::trim).collect()
    }

    /// With SASL, only a listener's own key counts.
    fn client_auth(&self) -> &'a str {
        let value = if self.has_login() { self.own(client_auth::KEY) } else { self.get(client_auth::KEY) };
        value.filter(|_| self.is_encrypted()).unwrap_or("none")
    }

    /// Two paths may lead to one file, or to copies of it.
    fn trusts_the_same_as(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|one| one.get("ssl.truststore.location"));
        let [own_bytes, other_bytes] = [own, others].map(|path| fs::read(path?).ok());
        let has_same_file = own == others || (own_bytes.is_some() && own_bytes == other_bytes);
        has_same_file && self.get("ssl.truststore.certificates") == other.get("ssl.truststore.certificates")
    }

    fn admits_no_more_than(&self, other: &Self) -> bool {
        let asks_for_certificates = is_stricter(self.client_auth(), "none");
        self.port == other.port
            && self.protocol == other.protocol
            && (!self.has_login() || self.mechanisms().is_subset(&other.mechanisms()))
            && !is_stricter(other.client_auth(), self.client_auth())
            && (!asks_for_certificates || self.trusts_the_same_as(other))
    }
}
