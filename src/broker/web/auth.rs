//! Who may read the pages that name topics, groups and clients: callers on this machine, and users who log in.
//!
//! Passwords must not cross a network as plain text. So a caller from elsewhere is only asked for one over TLS.

use super::server::{Answer, Pages, TEXT, page};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, CONNECTION, HOST, HeaderMap, HeaderValue, USER_AGENT, WWW_AUTHENTICATE};
use hyper::http::uri::Authority;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const USE_HTTPS: &str = "this broker is closed (authorizer.class.name or ottla.http.login.required), and this page names topics and clients: ask with https:// and log in, or ask on the broker's own machine\n";
const NO_TLS: &str = "this broker is closed (authorizer.class.name or ottla.http.login.required), and this page names topics and clients: ask on the broker's own machine, or through a proxy there that checks who asks. With a listener that has TLS, the broker would take logins here over https\n";
const LOG_IN: &str =
    "log in with HTTP Basic: with a name and a password that are good for PLAIN or SCRAM on this broker's listeners\n";
const NO_RIGHT: &str = "this page names topics and clients: you need an ACL that allows Describe on the cluster\n";
const FOREIGN_HOST: &str = "the broker does not know the name in the header Host, so a foreign web page may be asking: use localhost or an IP address, or add the name to ottla.http.host.names\n";
const STARTING: &str = "the broker is starting, and does not know its users yet: see /ready\n";

/// Who may read names on the pages of a closed broker. Also on a page that is open, a login must be a right one.
#[derive(Clone, Debug)]
pub struct Guard {
    /// Whether `/lag` and `/why` are only for callers on this machine, and for users who log in.
    pub closes_reports: bool,
    /// The same for the series of `/metrics` that have names.
    pub closes_metrics: bool,
    /// The names of this machine.
    pub host_names: Vec<String>,
}

impl Guard {
    /// Whether the header `Host` names this machine. If not, the owner of that name may have pointed it here, so that
    /// a browser lets their page read ours (DNS rebinding).
    fn knows(&self, header: &HeaderValue) -> bool {
        let Ok(authority) = Authority::try_from(header.as_bytes()) else { return false };
        let host = authority.host().trim_matches(['[', ']']).trim_end_matches('.');
        let mut names = self.host_names.iter().map(|name| name.trim_end_matches('.')).chain(["localhost"]);
        host.parse::<IpAddr>().is_ok() || names.any(|name| name.eq_ignore_ascii_case(host))
    }
}

/// How a request came here.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    pub host: IpAddr,
    pub is_encrypted: bool,
    /// Whether it could be.
    pub has_tls: bool,
}

/// What somebody says who they are.
#[derive(PartialEq, Eq)]
pub struct Login {
    pub host: IpAddr,
    pub user: String,
    pub password: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Welcome,
    WrongLogin,
    NoRight,
    /// The users are not known yet.
    Starting,
}

/// Why a caller sees no names.
#[derive(Clone, Copy, Debug)]
pub struct Refusal {
    status: StatusCode,
    /// One line.
    pub why: &'static str,
}

impl Refusal {
    pub fn answer(self) -> Answer {
        let mut answer = page(self.status, TEXT, self.why.into());
        if self.status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Basic realm=\"Ottla\", charset=\"UTF-8\"");
            answer.headers_mut().insert(WWW_AUTHENTICATE, challenge);
            // The next attempt needs a new connection, as on other listeners.
            answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        answer
    }
}

/// `None` if the caller may read the whole page.
pub async fn refusal(path: &str, caller: Caller, headers: &HeaderMap, pages: &dyn Pages) -> Option<Refusal> {
    if !matches!(path, "/metrics" | "/lag" | "/why") {
        return None;
    }
    let guard = pages.guard()?;
    let is_closed = if path == "/metrics" { guard.closes_metrics } else { guard.closes_reports };
    let refused = |status, why| Some(Refusal { status, why });
    let is_foreign = headers.get(HOST).is_some_and(|host| !guard.knows(host));
    let given = headers.get(AUTHORIZATION);
    let login = given.and_then(|header| login(caller.host, header));
    if !is_closed && login.is_none() {
        // Scrapers use any name that leads here. Only a browser can be led here by a foreign page.
        return refused(StatusCode::FORBIDDEN, FOREIGN_HOST).filter(|_| is_foreign && is_browser(headers));
    }
    if is_closed && given.is_none() && is_this_machine(caller.host) {
        return refused(StatusCode::FORBIDDEN, FOREIGN_HOST).filter(|_| is_foreign);
    }
    if is_closed && !caller.is_encrypted && !caller.host.is_loopback() {
        return refused(StatusCode::FORBIDDEN, if caller.has_tls { USE_HTTPS } else { NO_TLS });
    }
    let verdict = match login {
        Some(login) => pages.log_in(login).await,
        None => Verdict::WrongLogin,
    };
    match verdict {
        Verdict::Welcome => None,
        Verdict::NoRight | Verdict::Starting if !is_closed => None,
        Verdict::NoRight => refused(StatusCode::FORBIDDEN, NO_RIGHT),
        Verdict::Starting => refused(StatusCode::SERVICE_UNAVAILABLE, STARTING),
        Verdict::WrongLogin => refused(StatusCode::UNAUTHORIZED, LOG_IN),
    }
}

/// Not every loopback address: a service mesh passes strangers on from 127.0.0.6.
fn is_this_machine(host: IpAddr) -> bool {
    host == Ipv4Addr::LOCALHOST || host == Ipv6Addr::LOCALHOST
}

/// A page's script cannot take all of these from its requests.
fn is_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).map(HeaderValue::as_bytes).unwrap_or_default();
    agent.starts_with(b"Mozilla/")
        || ["origin", "referer", "sec-fetch-site", "accept-language"].iter().any(|name| headers.contains_key(*name))
}

/// Reads `Basic base64(USER:PASSWORD)` (RFC 7617).
fn login(host: IpAddr, header: &HeaderValue) -> Option<Login> {
    let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("Basic") {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some(Login { host, user: user.to_owned(), password: password.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_names_and_addresses_are_known() {
        let guard = Guard { closes_reports: true, closes_metrics: false, host_names: vec!["broker.example".into()] };
        let knows = |host: &str| guard.knows(&HeaderValue::from_str(host).unwrap());
        for own in ["localhost", "LOCALHOST.:9404", "127.0.0.1:1", "[::1]:9404", "10.0.0.7", "Broker.example:80"] {
            assert!(knows(own), "{own}");
        }
        for foreign in ["", "foreign.test", "localhost.foreign.test", "127.0.0.1.foreign.test:1", "broker", "a b"] {
            assert!(!knows(foreign), "{foreign}");
        }
    }

    #[test]
    fn a_login_is_read_or_it_is_none() {
        let read = |text: &str| login([127, 0, 0, 1].into(), &HeaderValue::from_str(text).unwrap());
        let encoded = |text: &str| read(&format!("basic  {}", STANDARD.encode(text)));
        let found = encoded("älice:a:b").unwrap();
        assert_eq!((&*found.user, &*found.password), ("älice", "a:b"));
        assert!(encoded("alice").is_none());
        for wrong in ["", "Basic", "Basic ", "Basic !", "Basic /w==", "Bearer YTpi"] {
            assert!(read(wrong).is_none(), "{wrong}");
        }
    }
}
