//! Keeps foreign web pages from using a visitor's browser to reach the broker.
//!
//! Such a page has two ways. It can send a request here, and then the browser names the page in `Origin`. Or it can
//! point its own name to this machine (DNS rebinding), and then the browser has that name in `Host`.

use axum::http::header::{HOST, ORIGIN, USER_AGENT};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue};
use std::net::IpAddr;

use super::guard::host_names;
use crate::config::BrokerConfig;

pub const FOREIGN_HOST: &str = "the broker does not know the name in the header Host, so a foreign web page may be asking: use localhost or an IP address, or add the name to ottla.http.host.names\n";
const FOREIGN_ORIGIN: &str = "the header Origin names a foreign web page. If that is a proxy in front of the broker, let it pass the header Host on, or add its name to ottla.http.host.names\n";

pub struct Origins {
    /// All names of this machine.
    own: Vec<String>,
    /// `ottla.http.host.names`
    proxies: Vec<String>,
}

impl Origins {
    pub fn of(config: &BrokerConfig) -> Self {
        Self { own: host_names(config), proxies: config.http_host_names.clone() }
    }

    /// # Errors
    /// Why the request may come from a foreign page.
    pub fn check(&self, headers: &HeaderMap) -> Result<(), &'static str> {
        if !is_browser(headers) {
            return Ok(());
        }
        let host = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
        let host = host.filter(|host| self.is_own(host.host())).ok_or(FOREIGN_HOST)?;
        let Some(origin) = headers.get(ORIGIN) else { return Ok(()) };
        let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://")?.1.parse::<Authority>().ok());
        let origin = origin.ok_or(FOREIGN_ORIGIN)?;
        // A proxy puts another name into `Host`, or drops the port. The same name with another port is another program.
        let is_neighbour = host.port().is_some() && host.host().eq_ignore_ascii_case(origin.host());
        let is_proxy = has(&self.proxies, origin.host()) && !is_neighbour;
        if origin == host || is_proxy { Ok(()) } else { Err(FOREIGN_ORIGIN) }
    }

    /// Nobody can register an address, a name without a dot, or a name below `localhost`.
    fn is_own(&self, host: &str) -> bool {
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || !host.contains('.')
            || host.to_ascii_lowercase().ends_with(".localhost")
            || has(&self.own, host)
    }
}

fn has(names: &[String], host: &str) -> bool {
    names.iter().any(|name| name.trim_end_matches('.').eq_ignore_ascii_case(host.trim_end_matches('.')))
}

/// A page's script cannot take all of these from its requests.
pub fn is_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).map(HeaderValue::as_bytes).unwrap_or_default();
    let has = |name: &str| headers.contains_key(name);
    // Node.js sends `sec-fetch-mode` without `sec-fetch-site`. No browser does, and no script can set these two.
    agent.starts_with(b"Mozilla/")
        || ["origin", "referer", "sec-fetch-site"].into_iter().any(has)
        || (has("accept-language") && !has("sec-fetch-mode"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(headers: &[(&str, &str)]) -> Result<(), &'static str> {
        let origins =
            Origins { own: vec!["broker.test".into(), "proxy.test".into()], proxies: vec!["proxy.test".into()] };
        origins.check(&headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect())
    }

    #[test]
    fn only_browsers_need_a_known_host() {
        let browser = ("accept-language", "*");
        for own in ["localhost:9092", "kafka:9092", "[::1]:1", "10.0.0.7", "a.localhost", "Broker.test.:1"] {
            assert_eq!(check(&[("host", own), browser]), Ok(()), "{own}");
        }
        for foreign in ["foreign.test", "localhost.foreign.test", "127.0.0.1.foreign.test", "test.", ""] {
            assert_eq!(check(&[("host", foreign), browser]), Err(FOREIGN_HOST), "{foreign}");
            assert_eq!(check(&[("host", foreign), ("user-agent", "Java/17")]), Ok(()));
            assert_eq!(check(&[("host", foreign), browser, ("sec-fetch-mode", "cors")]), Ok(()));
        }
    }

    #[test]
    fn the_origin_is_the_host_or_a_known_proxy() {
        for (host, origin, is_own) in [
            ("localhost:9092", "http://localhost:9092", true),
            ("localhost:9092", "http://localhost:3000", false),
            ("localhost:9092", "https://foreign.test", false),
            ("localhost:9092", "https://broker.test", false),
            ("localhost:9092", "null", false),
            ("kafka:9092", "https://proxy.test", true),
            ("proxy.test", "https://proxy.test:8443", true),
            ("proxy.test:9092", "http://proxy.test:3000", false),
        ] {
            assert_eq!(check(&[("host", host), ("origin", origin)]).is_ok(), is_own, "{host} {origin}");
        }
    }
}
