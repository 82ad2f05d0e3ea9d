//! Checks the [`Right`] of a route: who asks, and whether they may.
//!
//! Passwords must not cross a network as plain text. So a caller from elsewhere is only asked for one over TLS,
//! or on a listener whose Kafka clients send theirs as plain text anyway.

use axum::body::HttpBody as _;
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, CONNECTION, HOST, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;

use super::guard::Guard;
use super::origin::{FOREIGN_HOST, is_browser};
use super::routes::Right;
use super::{Port, Web, response, session};
use crate::api::local_client::{LocalClient, LocalClients};
use crate::api::request::context::Connection;
use crate::api::users::page_login::{Credentials, PageLogin};
use crate::security::principal::Principal;
use crate::security::sasl::Mechanism;
use crate::status::cluster::{Asker, is_this_machine};

pub const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;
/// Memory for the bodies of all requests in progress.
pub const BODY_MEMORY_BYTES: usize = 8 * MAX_BODY_BYTES;
/// A smaller body needs none of it.
const FREE_BODY_BYTES: usize = 64 * 1024;

const USE_HTTPS: &str = "this broker is closed (authorizer.class.name or ottla.http.login.required), and this page names topics and clients: ask with https:// and log in, or ask on the broker's own machine\n";
const NO_TLS: &str = "this broker is closed (authorizer.class.name or ottla.http.login.required), and this page names topics and clients: ask on the broker's own machine, or through a proxy there that checks who asks. With a listener that has TLS, the broker would take logins here over https\n";
const LOG_IN: &str =
    "log in with HTTP Basic: with a name and a password that are good for PLAIN or SCRAM on this broker's listeners\n";
const NO_RIGHT: &str = "this page names topics and clients: you need an ACL that allows Describe on the cluster\n";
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

pub struct Refusal {
    pub status: StatusCode,
    /// One line.
    why: Cow<'static, str>,
}

impl Refusal {
    const WRONG_LOGIN: Self = Self { status: StatusCode::UNAUTHORIZED, why: Cow::Borrowed(LOG_IN) };
    const STARTING: Self = Self { status: StatusCode::SERVICE_UNAVAILABLE, why: Cow::Borrowed(STARTING) };
    const STALE: Self = Self {
        status: StatusCode::SERVICE_UNAVAILABLE,
        why: Cow::Borrowed("this node cannot follow the cluster's metadata; ask another one\n"),
    };

    fn forbidden(why: impl Into<Cow<'static, str>>) -> Self {
        Self { status: StatusCode::FORBIDDEN, why: why.into() }
    }

    pub fn response(self, web: &Web, asked: &HeaderMap) -> Response {
        let mut response = match web.port {
            Port::Monitoring => response::text(self.status, self.why),
            Port::Clients => response::error(self.status, self.why.trim_end()),
        };
        if self.status == StatusCode::UNAUTHORIZED {
            // The console has its own form. A challenge would open the browser's.
            if asked.get("x-requested-with").is_none_or(|asker| asker != "ottla-console") {
                let challenge = HeaderValue::from_static("Basic realm=\"Ottla\", charset=\"UTF-8\"");
                response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
            }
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
    let visitor = Visitor { peer, of_listener: given.remove() };
    let admitted = match right {
        Right::Public | Right::Probe => Ok(()),
        Right::Visitor => web.origins.check(headers).map(|()| drop(given.insert(visitor))).map_err(Refusal::forbidden),
        Right::Login => visitor.client(&web, headers).await.map(|client| drop(given.insert(client))),
        Right::Acl(operation, resource) => match visitor.client(&web, headers).await {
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
            given.insert(asker.as_ref().map_or(Asker::Anybody, Clone::clone));
            given.insert(asker.map_or_else(|refusal| Names::Hidden { why: refusal.why }, |_| Names::Shown));
            Ok(())
        }
    };
    if let Err(refusal) = admitted {
        return refusal.response(&web, headers);
    }
    // Only the handlers behind a login read large bodies.
    let length = body.size_hint().upper().and_then(|length| usize::try_from(length).ok());
    let _memory = match length.unwrap_or(MAX_BODY_BYTES).min(MAX_BODY_BYTES) {
        length @ FREE_BODY_BYTES.. if matches!(right, Right::Login | Right::Acl(..)) => {
            Some(web.body_memory.reserve(length).await)
        }
        _ => None,
    };
    next.run(Request::from_parts(head, body)).await
}

/// Somebody who asks, and may not have said yet who they are.
#[derive(Clone)]
pub struct Visitor {
    pub peer: Peer,
    /// `None` on a port that is only for HTTP.
    pub of_listener: Option<Arc<Connection>>,
}

impl Visitor {
    /// The visitor as a client of this broker. As on its listeners, being on this machine replaces no login.
    async fn client(&self, web: &Web, headers: &HeaderMap) -> Result<LocalClient, Refusal> {
        web.origins.check(headers).map_err(Refusal::forbidden)?;
        let principal = self.principal(web, headers).await?;
        Ok(match &self.of_listener {
            Some(connection) => clients(web)?.connect_like(principal, connection),
            None => clients(web)?.connect(principal, self.peer.address),
        })
    }

    pub async fn principal(&self, web: &Web, headers: &HeaderMap) -> Result<Principal, Refusal> {
        check_current(web)?;
        if let Some(principal) = self.without_login(web) {
            return Ok(principal);
        }
        if let Some(secret) = session::secret(web, self, headers)
            && let Some(login) = web.logins.session(clients(web)?.broker(), self.login_listener(), secret)
        {
            return Ok(login.principal);
        }
        let given = headers.get(AUTHORIZATION);
        Ok(self.log_in(web, given.and_then(|given| login(given).or_else(|| bearer(given)))).await?.principal)
    }

    /// Who the visitor is if this port asks for no login: on a listener, the same as a Kafka client.
    pub fn without_login(&self, web: &Web) -> Option<Principal> {
        let principal = match &self.of_listener {
            Some(connection) if connection.login().is_none() => connection.principal(),
            None if !asks_who(web) => Principal::anonymous(),
            _ => return None,
        };
        let is_refused = web.status.config.http_login_required && principal == Principal::anonymous();
        (!is_refused).then(|| Principal::clone(&principal))
    }

    /// The listener whose users may log in here. `None` for those of all listeners.
    pub fn login_listener(&self) -> Option<&str> {
        let connection = self.of_listener.as_ref()?;
        connection.login().map(|_| &*connection.listener)
    }

    pub async fn log_in(&self, web: &Web, credentials: Option<Credentials>) -> Result<PageLogin, Refusal> {
        if !self.peer.may_send_password() && !self.listener_takes_plain_text() {
            return Err(Refusal::forbidden(LOGIN_NEEDS_HTTPS));
        }
        check_current(web)?;
        log_in(web, self.peer, self.login_listener(), credentials).await
    }

    /// Whether Kafka's clients send their secrets to this listener as they are.
    fn listener_takes_plain_text(&self) -> bool {
        let Some(login) = self.of_listener.as_ref().and_then(|connection| connection.login()) else { return false };
        login.rules.sasl.mechanisms().iter().any(|one| matches!(one, Mechanism::Plain | Mechanism::OauthBearer))
    }
}

/// Whether any listener asks its clients who they are.
fn asks_who(web: &Web) -> bool {
    let by_file = web.guard.as_ref().is_some_and(|guard| guard.asks_who);
    by_file || web.status.clients().is_some_and(|clients| clients.broker().key_stores.require_certificates())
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
    if is_closed {
        check_current(web)?;
    }
    let principal = log_in(web, peer, None, login).await?.principal;
    if is_closed && !clients(web)?.connect(principal.clone(), peer.address).may_describe_cluster().await {
        return Err(Refusal::forbidden(NO_RIGHT));
    }
    Ok(Asker::User { principal, address: peer.address })
}

async fn log_in(
    web: &Web,
    peer: Peer,
    listener: Option<&str>,
    given: Option<Credentials>,
) -> Result<PageLogin, Refusal> {
    let given = given.ok_or(Refusal::WRONG_LOGIN)?;
    web.logins.check(clients(web)?.broker(), listener, peer.address.ip(), given).await.ok_or(Refusal::WRONG_LOGIN)
}

fn clients(web: &Web) -> Result<&LocalClients, Refusal> {
    web.status.clients().ok_or(Refusal::STARTING)
}

/// A node with stale metadata would let people in by old passwords and ACLs.
fn check_current(web: &Web) -> Result<(), Refusal> {
    let is_stale = web.status.clients().is_some_and(|clients| clients.broker().cluster.is_stale());
    if is_stale { Err(Refusal::STALE) } else { Ok(()) }
}

/// Reads `Bearer TOKEN` (RFC 6750).
fn bearer(header: &HeaderValue) -> Option<Credentials> {
    let (scheme, token) = header.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("Bearer").then(|| Credentials::Token(token.trim().to_owned()))
}

/// Reads `Basic base64(USER:PASSWORD)` (RFC 7617).
fn login(header: &HeaderValue) -> Option<Credentials> {
    let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("Basic") {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some(Credentials::Password { user: user.to_owned(), password: password.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_read_or_it_is_none() {
        let read = |text: &str| login(&HeaderValue::from_str(text).unwrap());
        let encoded = |text: &str| read(&format!("basic  {}", STANDARD.encode(text)));
        let Some(Credentials::Password { user, password }) = encoded("älice:a:b") else { panic!("no password") };
        assert_eq!((&*user, &*password), ("älice", "a:b"));
        assert!(encoded("alice").is_none());
        for wrong in ["", "Basic", "Basic ", "Basic !", "Basic /w==", "Bearer YTpi"] {
            assert!(read(wrong).is_none(), "{wrong}");
        }
    }
}
