//! Requests to the workers of Kafka Connect. Their addresses come only from the configuration: a request's names are
//! escaped, and no redirect is followed.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

use crate::config::BrokerConfig;
use crate::security::http::{self, Connection};
use crate::security::tls::ClientTls;
use crate::types::blocking::may_block;
use crate::{Fault, FaultKind, Visit};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// A worker validates a configuration, and may wait for a rebalance.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(50);
const MAX_ANSWER_BYTES: usize = 16 * 1024 * 1024;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

/// Stands before a worker's own text, which can quote secrets.
pub const ANSWERS: &str = "Kafka Connect answers: ";

type Error = Box<dyn std::error::Error + Send + Sync>;

/// A name as one segment of a path.
pub fn segment(name: &str) -> Result<String, Fault> {
    // A proxy before the workers may decode the path, and then resolve its dots.
    if name.split(['/', '\\', ';']).any(|part| matches!(part.trim(), "" | "." | "..")) {
        return Err(FaultKind::Invalid.because(format!("{name:?} cannot be a name in Kafka Connect")));
    }
    Ok(utf8_percent_encode(name, ESCAPED).to_string())
}

pub async fn get<T: DeserializeOwned>(visit: &Visit, path: &str) -> Result<T, Fault> {
    let body = send(visit, Method::GET, path, String::new()).await?;
    // The parser's message could quote a secret.
    may_block(|| serde_json::from_slice(&body)).map_err(|_| no_answer("something else has its address"))
}

/// Asks the first worker that takes a connection. It never sends a request twice.
pub async fn send(visit: &Visit, method: Method, path: &str, body: String) -> Result<Bytes, Fault> {
    let config: &BrokerConfig = &visit.console.status.config;
    let is_read = method == Method::GET;
    let limit = if is_read { READ_TIMEOUT } else { CHANGE_TIMEOUT };
    let mut fault = FaultKind::NotFound.because("this broker knows no Kafka Connect: set ottla.console.connect.urls");

    for url in &config.console_connect_urls {
        match timeout(CONNECT_TIMEOUT, connect(config, url)).await {
            Err(_) => fault = no_answer("no connection in time"),
            Ok(Err(error)) => fault = no_answer(error),
            Ok(Ok((uri, connection))) => {
                let request = request(config, &uri, method, path, body).map_err(no_answer)?;
                let answer = timeout(limit, exchange(connection, request)).await.map_err(no_answer)?;
                let (status, body) = answer.map_err(no_answer)?;
                if status.is_success() {
                    return Ok(body);
                }

                // Only a change knows the secrets that the worker's message may quote.
                return Err(refusal(status, (!is_read).then_some(&body[..])));
            }
        }
    }
    Err(fault)
}

pub fn no_answer(why: impl std::fmt::Display) -> Fault {
    FaultKind::Unavailable.because(format!("Kafka Connect does not answer: {why}"))
}

fn refusal(status: StatusCode, body: Option<&[u8]>) -> Fault {
    let json: Value = serde_json::from_slice(body.unwrap_or_default()).unwrap_or_default();
    let message = json.get("message").and_then(Value::as_str);
    let kind = match status.as_u16() {
        400 | 422 => FaultKind::Invalid,
        401 | 403 => return no_answer("it refuses the broker's login, so check ottla.console.connect.user.info"),
        404 => FaultKind::NotFound,
        409 => FaultKind::Conflict,
        _ => FaultKind::Unavailable,
    };
    kind.because(match message {
        Some(message) => format!("{ANSWERS}{message}"),
        None => format!("Kafka Connect answers with {status}"),
    })
}

async fn connect(config: &BrokerConfig, url: &str) -> Result<(Uri, Connection), Error> {
    let uri: Uri = url.parse()?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) || url.contains('@') {
        return Err("write ottla.console.connect.urls as http://HOST:PORT, without a user".into());
    }

    let truststore = config.console_connect_truststore.as_deref();
    let keys = |key: &str| match key {
        "ssl.truststore.location" => truststore.map(Arc::<str>::from),
        "ssl.truststore.type" => truststore.map(|_| Arc::from("PEM")),
        _ => None,
    };
    let tls = http::is_https(&uri).then(|| may_block(|| ClientTls::new(&keys))).transpose()?;

    let connection = http::connect(&uri, tls.as_ref()).await?;
    Ok((uri, connection))
}

fn request(
    config: &BrokerConfig,
    worker: &Uri,
    method: Method,
    path: &str,
    body: String,
) -> Result<Request<String>, Error> {
    let mut request = Request::builder()
        .method(method)
        .uri(format!("{}/{path}", worker.path().trim_end_matches('/')))
        .header(HOST, worker.authority().map_or("", |authority| authority.as_str()))
        .header(ACCEPT, "application/json")
        .header(CONTENT_TYPE, "application/json");
    if let Some(login) = config.console_connect_login() {
        request = request.header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(login.as_bytes())));
    }
    Ok(request.body(body)?)
}

async fn exchange(connection: Connection, request: Request<String>) -> Result<(StatusCode, Bytes), String> {
    let response = connection.send(request).await?;
    let status = response.status();
    Ok((status, http::read_body(response, MAX_ANSWER_BYTES).await?))
}
