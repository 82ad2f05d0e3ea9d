//! What the configuration says about who may read names on the HTTP pages.

use axum::http::HeaderValue;
use axum::http::uri::Authority;
use std::net::IpAddr;
use tracing::{info, warn};

use crate::config::BrokerConfig;
use crate::config::listener::Listener;
use crate::status::cluster::is_closed;

/// Who may read names on the pages of a closed broker. Also on a page that is open, a login must be a right one.
#[derive(Clone, Debug)]
pub struct Guard {
    /// Whether `/lag` and `/why` are only for callers on this machine, and for users who log in.
    pub closes_reports: bool,
    /// The same for the series of `/metrics` that have names.
    pub closes_metrics: bool,
    /// Whether a listener asks its clients who they are.
    pub asks_who: bool,
    /// The names of this machine.
    pub host_names: Vec<String>,
}

impl Guard {
    /// Whether the header `Host` names this machine. If not, the owner of that name may have pointed it here, so that
    /// a browser lets their page read ours (DNS rebinding).
    pub fn knows(&self, header: &HeaderValue) -> bool {
        let Ok(authority) = Authority::try_from(header.as_bytes()) else { return false };
        let host = authority.host().trim_matches(['[', ']']).trim_end_matches('.');
        let mut names = self.host_names.iter().map(|name| name.trim_end_matches('.')).chain(["localhost"]);
        host.parse::<IpAddr>().is_ok() || names.any(|name| name.eq_ignore_ascii_case(host))
    }
}

/// `None` for a broker that tells everybody everything on its listeners, too.
pub fn of(config: &BrokerConfig) -> Option<Guard> {
    let listeners = || config.listeners.broker.iter().chain(&config.listeners.controller);
    let asks_who = |listener: &Listener| {
        let client_auth = config.text_of_listener(&listener.name, "ssl.client.auth").unwrap_or_default();
        listener.protocol.has_login()
            || (listener.protocol.is_encrypted() && client_auth.trim().eq_ignore_ascii_case("required"))
    };
    let closes_reports = is_closed(config);
    let (asks_who, closes_metrics) = (listeners().any(asks_who), config.http_login_required);
    (closes_reports || asks_who).then(|| Guard {
        closes_reports,
        closes_metrics,
        asks_who,
        host_names: host_names(config),
    })
}

/// The names of this machine.
pub fn host_names(config: &BrokerConfig) -> Vec<String> {
    let listeners = || config.listeners.broker.iter().chain(&config.listeners.controller);
    let bound = listeners().filter_map(|listener| listener.bind.host.clone());
    let advertised = listeners().filter_map(|listener| Some(listener.advertised.as_ref()?.host.clone()));
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let of_http = config.metrics_address().and_then(|address| address.host);
    bound.chain(advertised).chain([machine]).chain(of_http).chain(config.http_host_names.clone()).collect()
}

/// Says which pages of a closed broker are open.
pub fn log_open_pages(config: &BrokerConfig) {
    let (Some(guard), Some(address)) = (of(config), config.metrics_address()) else { return };
    let pages = match (guard.closes_reports, guard.closes_metrics) {
        (_, true) => return,
        (true, false) => "/metrics shows",
        (false, false) => "/metrics, /lag and /why show",
    };
    let sentence = format!(
        "{pages} the names of topics, groups and users to everybody who reaches metrics.address, without a login. \
         To ask for one, set ottla.http.login.required=true"
    );
    let is_loopback = |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if address.host.as_deref().is_some_and(is_loopback) { info!("{sentence}") } else { warn!("{sentence}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_names_and_addresses_are_known() {
        let guard = Guard {
            closes_reports: true,
            closes_metrics: false,
            asks_who: true,
            host_names: vec!["broker.example".into()],
        };
        let knows = |host: &str| guard.knows(&HeaderValue::from_str(host).unwrap());
        for own in ["localhost", "LOCALHOST.:9404", "127.0.0.1:1", "[::1]:9404", "10.0.0.7", "Broker.example:80"] {
            assert!(knows(own), "{own}");
        }
        for foreign in ["", "foreign.test", "localhost.foreign.test", "127.0.0.1.foreign.test:1", "broker", "a b"] {
            assert!(!knows(foreign), "{foreign}");
        }
    }
}
