//! `/api/session`: a browser logs in once, and then shows a cookie. A session belongs to one listener of one node.

use axum::Extension;
use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::header::{COOKIE, SET_COOKIE};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;

use super::auth::Visitor;
use super::routes::{Right, Routes};
use super::{Web, response};
use crate::api::users::page_login::Credentials;
use crate::config::ConsoleMode;
use crate::security::principal::Principal;

/// Enough for a token with many claims.
const MAX_LOGIN_BYTES: usize = 32 * 1024;

pub fn add_to(routes: Routes) -> Routes {
    routes
        .add(Method::GET, "/api/session", Right::Visitor, describe)
        .add(Method::POST, "/api/session", Right::Visitor, log_in)
        .add(Method::DELETE, "/api/session", Right::Visitor, log_out)
}

/// Browsers keep cookies by host, whatever the port. The name keeps several brokers on one host apart.
fn cookie_name(web: &Web, visitor: &Visitor) -> String {
    let port = visitor.of_listener.as_ref().map_or(0, |connection| connection.local_address.port());
    format!("ottla-{}-{port}", web.status.config.node_id)
}

/// The secret in the request's cookie.
pub fn secret<'a>(web: &Web, visitor: &Visitor, headers: &'a HeaderMap) -> Option<&'a str> {
    let name = cookie_name(web, visitor) + "=";
    let mut cookies = headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    cookies.find_map(|cookie| str::from_utf8(cookie).ok()?.trim().strip_prefix(&name))
}

fn with_cookie(web: &Web, visitor: &Visitor, value: &str, response: Response) -> Response {
    let secure = if visitor.peer.is_encrypted { "; Secure" } else { "" };
    let cookie = format!("{}={value}; Path=/; HttpOnly; SameSite=Strict{secure}", cookie_name(web, visitor));
    ([(SET_COOKIE, cookie)], response).into_response()
}

fn description(web: &Web, user: Option<&Principal>, needs_login: bool, has_session: bool) -> Response {
    let config = &web.status.config;
    let body = json!({
        "user": user.map(ToString::to_string),
        "login_required": needs_login,
        "can_log_out": has_session,
        "mode": if config.console() == ConsoleMode::Write { "write" } else { "read" },
        "registry": config.registry_enable,
    });
    response::json(StatusCode::OK, &body)
}

async fn describe(State(web): State<Arc<Web>>, Extension(visitor): Extension<Visitor>, headers: HeaderMap) -> Response {
    let needs_login = visitor.without_login(&web).is_none();
    match visitor.principal(&web, &headers).await {
        Ok(user) => {
            description(&web, Some(&user), needs_login, needs_login && secret(&web, &visitor, &headers).is_some())
        }
        Err(refusal) if refusal.status == StatusCode::UNAUTHORIZED => description(&web, None, true, false),
        // So that the page does not ask for a password that would cross the network as plain text.
        Err(refusal) => refusal.response(&web, &headers),
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Form {
    Password { user: String, password: String },
    Token { token: String },
}

async fn log_in(
    State(web): State<Arc<Web>>,
    Extension(visitor): Extension<Visitor>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    if let Some(user) = visitor.without_login(&web) {
        return description(&web, Some(&user), false, false);
    }
    let credentials = match to_bytes(body, MAX_LOGIN_BYTES).await.map(|body| serde_json::from_slice(&body)) {
        Ok(Ok(Form::Password { user, password })) => Credentials::Password { user, password },
        Ok(Ok(Form::Token { token })) => Credentials::Token(token),
        _ => return response::error(StatusCode::BAD_REQUEST, "send JSON with user and password, or with token"),
    };
    match visitor.log_in(&web, Some(credentials)).await {
        Ok(login) => {
            let response = description(&web, Some(&login.principal), true, true);
            with_cookie(&web, &visitor, &web.logins.begin_session(visitor.login_listener(), login), response)
        }
        Err(refusal) => refusal.response(&web, &headers),
    }
}

async fn log_out(State(web): State<Arc<Web>>, Extension(visitor): Extension<Visitor>, headers: HeaderMap) -> Response {
    if let Some(secret) = secret(&web, &visitor, &headers) {
        web.logins.end_session(visitor.login_listener(), secret);
    }
    let user = visitor.without_login(&web);
    with_cookie(&web, &visitor, "; Max-Age=0", description(&web, user.as_ref(), user.is_none(), false))
}
