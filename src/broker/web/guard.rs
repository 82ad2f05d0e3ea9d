//! What the configuration says about who may read names on the HTTP pages.

use std::net::IpAddr;
use tracing::{info, warn};

use super::auth::Guard;
use crate::config::BrokerConfig;
use crate::config::listener::Listener;

/// `None` for a broker that tells everybody everything on its listeners, too.
pub fn of(config: &BrokerConfig) -> Option<Guard> {
    let listeners = || config.listeners.broker.iter().chain(&config.listeners.controller);
    let asks_who = |listener: &Listener| {
        let client_auth = config.text_of_listener(&listener.name, "ssl.client.auth").unwrap_or_default();
        listener.protocol.has_login()
            || (listener.protocol.is_encrypted() && client_auth.trim().eq_ignore_ascii_case("required"))
    };
    let closes_reports = config.http_login_required || config.has_authorizer();
    if !closes_reports && !listeners().any(asks_who) {
        return None;
    }
    let bound = listeners().filter_map(|listener| listener.bind.host.clone());
    let advertised = listeners().filter_map(|listener| Some(listener.advertised.as_ref()?.host.clone()));
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let of_http = config.metrics_address().and_then(|address| address.host);
    let host_names = bound.chain(advertised).chain([machine]).chain(of_http).chain(config.http_host_names.clone());
    Some(Guard { closes_reports, closes_metrics: config.http_login_required, host_names: host_names.collect() })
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
