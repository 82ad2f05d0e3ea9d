//! Small requests to an identity provider.

use crate::security::http;
use crate::security::sasl::jaas::Entry;
use crate::security::sasl::{Lookup, Mechanism, SaslError, wrong};
use crate::security::tls::{ClientTls, key_for_provider};
use hyper::Uri;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, LOCATION};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Key sets and tokens are far smaller.
const MAX_ANSWER_BYTES: usize = 1 << 20;

const MAX_REDIRECTS: usize = 10;
const REDIRECTS: [u16; 5] = [301, 302, 303, 307, 308];

/// How this program talks to identity providers.
pub struct Web {
    tls: ClientTls,
    connect_timeout: Duration,
    read_timeout: Duration,
}

/// Why there is no answer.
#[derive(Debug)]
pub struct NoAnswer {
    why: String,
    /// It makes no sense to ask again.
    pub is_final: bool,
    /// Where a redirect leads.
    location: Option<String>,
}

impl fmt::Display for NoAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

impl From<String> for NoAnswer {
    fn from(why: String) -> Self {
        Self { why, is_final: false, location: None }
    }
}

impl From<&str> for NoAnswer {
    fn from(why: &str) -> Self {
        why.to_owned().into()
    }
}

/// With these, the provider has understood the request and does not like it. Kafka has the same list.
const FINAL: [u16; 17] = [400, 401, 402, 403, 404, 405, 406, 407, 409, 410, 411, 412, 413, 414, 415, 501, 505];

#[derive(Clone, Copy)]
pub enum Request<'a> {
    Get,
    Post { authorization: &'a str, form: &'a str },
}

pub fn is_url(url: &str) -> bool {
    url.parse::<Uri>().is_ok_and(|uri| uri.host().is_some())
}

impl Web {
    /// The `ssl.*` options of the JAAS entry say whom to trust, as in Kafka. Without them, the system's CAs are trusted.
    pub fn new(entry: Option<&Entry>, keys: Lookup<'_>) -> Result<Self, SaslError> {
        let option = |key: &str| entry.and_then(|entry| entry.option(key)).map(|value| Arc::clone(&value.0));
        let tls = ClientTls::new(&|key| key_for_provider(key, &option, keys));
        let timeout = |key: &str| match Mechanism::OauthBearer.value(keys, key).map(|text| text.trim().parse()) {
            None => Ok(Duration::from_secs(10)),
            Some(Ok(ms)) => Ok(Duration::from_millis(ms)),
            Some(Err(_)) => wrong(format!("{key} must be a number of milliseconds")),
        };
        Ok(Self {
            tls: tls.map_err(|error| SaslError::Configuration(format!("sasl.jaas.config: {error}")))?,
            connect_timeout: timeout("sasl.login.connect.timeout.ms")?,
            read_timeout: timeout("sasl.login.read.timeout.ms")?,
        })
    }

    /// Reads a page, and follows redirects.
    pub async fn get(&self, url: &str) -> Result<Vec<u8>, NoAnswer> {
        let mut url = url.to_owned();
        for _ in 0..=MAX_REDIRECTS {
            match self.send(&url, Request::Get).await {
                Err(NoAnswer { location: Some(location), .. }) => url = redirected(&url, &location)?,
                answer => return answer,
            }
        }
        Err(format!("there are more than {MAX_REDIRECTS} redirects").into())
    }

    /// The answer of a successful request. Follows no redirect, because the request may have a secret.
    pub async fn send(&self, url: &str, request: Request<'_>) -> Result<Vec<u8>, NoAnswer> {
        let uri: Uri = url.parse().map_err(|_| "this is no URL")?;
        let host = uri.host().ok_or("the URL has no host")?;
        let (builder, body) = match request {
            Request::Get => (hyper::Request::get(path(&uri)), String::new()),
            Request::Post { authorization, form } => {
                let builder = hyper::Request::post(path(&uri))
                    .header(AUTHORIZATION, authorization)
                    .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
                (builder, form.to_owned())
            }
        };
        // A name and password in a URL are not for the header.
        let authority = uri.authority().map_or(host, |authority| authority.as_str());
        let request = builder
            .header(HOST, authority.rsplit('@').next().unwrap_or(host))
            .header(ACCEPT, "application/json")
            .body(body)
            .map_err(|error| error.to_string())?;

        let connect = http::connect(&uri, Some(&self.tls));
        let connection = timeout(self.connect_timeout, connect).await.map_err(|_| "no connection in time")??;
        timeout(self.read_timeout, exchange(connection, request)).await.map_err(|_| "no answer in time")?
    }
}

/// The URL that the header `Location` means. It may be relative (RFC 9110, section 10.2.2).
pub fn redirected(from: &str, location: &str) -> Result<String, NoAnswer> {
    let from: Uri = from.parse().map_err(|_| "this is no URL")?;
    let (scheme, authority) = from.scheme_str().zip(from.authority()).ok_or("the URL has no host")?;
    let location = location.split('#').next().unwrap_or_default();
    let own_scheme = location.split_once("://").map(|(own, _)| own).filter(|own| !own.contains(['/', '?']));
    Ok(match own_scheme {
        Some(own) if own.eq_ignore_ascii_case("https") || own.eq_ignore_ascii_case(scheme) => location.to_owned(),
        // Without TLS, anybody on the way could put in keys of their own.
        Some(own) => return Err(format!("a redirect leads from {scheme} to {own}, which is not safe").into()),
        None if location.starts_with("//") => format!("{scheme}:{location}"),
        None if location.starts_with('/') => format!("{scheme}://{authority}{location}"),
        None if location.starts_with('?') => format!("{scheme}://{authority}{}{location}", from.path()),
        None => {
            let (folder, _) = from.path().rsplit_once('/').unwrap_or_default();
            format!("{scheme}://{authority}{folder}/{location}")
        }
    })
}

fn path(uri: &Uri) -> &str {
    uri.path_and_query().map_or("/", |path| path.as_str())
}

async fn exchange(connection: http::Connection, request: hyper::Request<String>) -> Result<Vec<u8>, NoAnswer> {
    let answer = connection.send(request).await?;
    let status = answer.status();
    if !status.is_success() {
        let location = answer.headers().get(LOCATION).filter(|_| REDIRECTS.contains(&status.as_u16()));
        return Err(NoAnswer {
            location: location.and_then(|location| location.to_str().ok()).map(str::to_owned),
            why: format!("the answer is {status}"),
            is_final: FINAL.contains(&status.as_u16()),
        });
    }

    Ok(http::read_body(answer, MAX_ANSWER_BYTES).await?.to_vec())
}
