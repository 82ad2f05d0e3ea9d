//! Checks the [`Right`] of a route: who asks, and whether they may.
//!
//! Passwords must not cross a network as plain text. So a caller from elsewhere is only asked for one over TLS.

use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, CONNECTION, HOST, USER_AGENT, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use super::guard::Guard;
use super::routes::Right;
use super::{Web, response};
use crate::api::local_client::{LocalClient, LocalClients};
use crate::security::principal::{ANONYMOUS, Principal};
use crate::status::cluster::Asker;

const USE_HTTPS: &str = "this broker is closed (authorizer.class.name or ottla.http.login.required), and this page names topics and clients: ask with https:// and log in, or ask on the broker's own machine\n";
const NO_TLS: &str = "this broker is closed (authorizer.class.name or ottla.http.login.required), and this page names topics and clients: ask on the broker's own machine, or through a proxy there that checks who asks. With a listener that has TLS, the broker would take logins here over https\n";
const LOG_IN: &str =
    "log in with HTTP Basic: with a name and a password that are good for PLAIN or SCRAM on this broker's listeners\n";
const NO_RIGHT: &str = "this page names topics and clients: you need an ACL that allows Describe on the cluster\n";
const FOREIGN_HOST: &str = "the broker does not know the name in the header Host, so a foreign web page may be asking: use localhost or an IP address, or add the name to ottla.http.host.names\n";
const STARTING: &str = "the broker is starting, and does not know its users yet: see /ready\n";
const LOGIN_NEEDS_HTTPS: &str = "this needs a login, and the broker takes passwords from other machines only over https, which it serves if a listener has TLS\n";

/// How a request came here.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    pub address: SocketAddr,
    pub is_encrypted: bool,
    /// Whether it could be.
    pub has_tls: bool,
}

impl Peer {
    fn may_send_password(self) -> bool {
        self.is_encrypted || self.address.ip().is_loopback()
    }
}

/// Whether a caller of `/metrics` may see the names of topics, groups and users.
#[derive(Clone, Debug)]
pub enum Names {
    Shown,
    Hidden { why: Cow<'static, str> },
}

/// What somebody says who they are.
struct Login {
    user: String,
    password: String,
}

struct Refusal {
    status: StatusCode,
    /// One line.
    why: Cow<'static, str>,
}

impl Refusal {
    const WRONG_LOGIN: Self = Self { status: StatusCode::UNAUTHORIZED, why: Cow::Borrowed(LOG_IN) };
    const STARTING: Self = Self { status: StatusCode::SERVICE_UNAVAILABLE, why: Cow::Borrowed(STARTING) };

    fn forbidden(why: impl Into<Cow<'static, str>>) -> Self {
        Self { status: StatusCode::FORBIDDEN, why: why.into() }
    }

    fn response(self) -> Response {
        let mut response = response::text(self.status, self.why);
        if self.status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Basic realm=\"Ottla\", charset=\"UTF-8\"");
            response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
            // The next attempt needs a new connection, as on other listeners.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// Runs the handler if the caller has the right, and tells it who the caller is.
pub async fn admit(web: Arc<Web>, right: Right, request: Request, next: Next) -> Response {
    let (mut head, body) = request.into_parts();
    let Some(&peer) = head.extensions.get::<Peer>() else { return response::failed() };
    let (headers, given) = (&head.headers, &mut head.extensions);
    let admitted = match right {
        Right::Public | Right::Probe => Ok(()),
        Right::Login => client(&web, peer, headers).await.map(|client| drop(given.insert(client))),
        Right::Acl(operation, resource) => match client(&web, peer, headers).await {
            Ok(client) if !client.allows(operation, resource) => {
                Err(Refusal::forbidden(format!("you need an ACL that allows {operation:?} on {resource:?}\n")))
            }
            client => client.map(|client| drop(given.insert(client))),
        },
        Right::Monitoring => {
            let asker = monitor(&web, peer, headers, |guard| guard.closes_reports).await;
            asker.map(|asker| drop(given.insert(asker)))
        }
        Right::Metrics => {
            let asker = monitor(&web, peer, headers, |guard| guard.closes_metrics).await;
            given.insert(asker.map_or_else(|refusal| Names::Hidden { why: refusal.why }, |_| Names::Shown));
            Ok(())
        }
    };
    match admitted {
        Ok(()) => next.run(Request::from_parts(head, body)).await,
        Err(refusal) => refusal.response(),
    }
}

/// The caller as a client of this broker. As on its listeners, being on this machine replaces no login.
async fn client(web: &Web, peer: Peer, headers: &HeaderMap) -> Result<LocalClient, Refusal> {
    let principal = match web.guard {
        None => Principal::user(ANONYMOUS),
        Some(_) if !peer.may_send_password() => return Err(Refusal::forbidden(LOGIN_NEEDS_HTTPS)),
        Some(_) => log_in(web, peer, headers.get(AUTHORIZATION).and_then(login)).await?,
    };
    Ok(clients(web)?.connect(principal, peer.address))
}

/// Who asks for a page that names topics, groups and clients. Also if the page is open, a login must be a right one.
async fn monitor(web: &Web, peer: Peer, headers: &HeaderMap, closes: fn(&Guard) -> bool) -> Result<Asker, Refusal> {
    let Some(guard) = &web.guard else { return Ok(Asker::Anybody) };
    let is_closed = closes(guard);
    let is_foreign = headers.get(HOST).is_some_and(|host| !guard.knows(host));
    let given = headers.get(AUTHORIZATION);
    let login = given.and_then(login);
    if !is_closed && login.is_none() {
        // Scrapers use any name that leads here. Only a browser can be led here by a foreign page.
        let is_led_here = is_foreign && is_browser(headers);
        return if is_led_here { Err(Refusal::forbidden(FOREIGN_HOST)) } else { Ok(Asker::Anybody) };
    }
    if is_closed && given.is_none() && is_this_machine(peer.address.ip()) {
        return if is_foreign { Err(Refusal::forbidden(FOREIGN_HOST)) } else { Ok(Asker::OnNode) };
    }
    if is_closed && !peer.may_send_password() {
        return Err(Refusal::forbidden(if peer.has_tls { USE_HTTPS } else { NO_TLS }));
    }
    if !is_closed && web.status.clients().is_none() {
        return Ok(Asker::Anybody);
    }
    let principal = log_in(web, peer, login).await?;
    if is_closed && !clients(web)?.connect(principal.clone(), peer.address).may_describe_cluster().await {
        return Err(Refusal::forbidden(NO_RIGHT));
    }
    Ok(Asker::User { principal, address: peer.address })
}

async fn log_in(web: &Web, peer: Peer, login: Option<Login>) -> Result<Principal, Refusal> {
    let Login { user, password } = login.ok_or(Refusal::WRONG_LOGIN)?;
    let broker = Arc::clone(clients(web)?.broker());
    web.logins.clone().check(broker, peer.address.ip(), user, password).await.ok_or(Refusal::WRONG_LOGIN)
}

fn clients(web: &Web) -> Result<&LocalClients, Refusal> {
    web.status.clients().ok_or(Refusal::STARTING)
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
fn login(header: &HeaderValue) -> Option<Login> {
    let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("Basic") {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some(Login { user: user.to_owned(), password: password.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_read_or_it_is_none() {
        let read = |text: &str| login(&HeaderValue::from_str(text).unwrap());
        let encoded = |text: &str| read(&format!("basic  {}", STANDARD.encode(text)));
        let found = encoded("älice:a:b").unwrap();
        assert_eq!((&*found.user, &*found.password), ("älice", "a:b"));
        assert!(encoded("alice").is_none());
        for wrong in ["", "Basic", "Basic ", "Basic !", "Basic /w==", "Bearer YTpi"] {
            assert!(read(wrong).is_none(), "{wrong}");
        }
    }
}
