//! Short-lived credentials from sources that the library does not know.

pub(super) mod container;
pub(super) mod federation;

use futures_util::future::BoxFuture;
use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientOptions, CredentialProvider};
use serde_json::Value;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::Mutex;

use super::transport::{AnyError, Connector, library_error, request};

/// Credentials are renewed so long before they expire.
const RENEWAL_MARGIN: Duration = Duration::from_secs(300);
/// While the old ones still hold, their source is asked at most once in this time.
const RENEWAL_PAUSE: Duration = Duration::from_secs(10);

pub(super) trait Source: Send + Sync + 'static {
    type Credential: Send + Sync;

    /// New credentials, and when they expire.
    fn fetch(&self, http: &HttpClient)
    -> impl Future<Output = Result<(Self::Credential, SystemTime), AnyError>> + Send;
}

pub(super) struct Renewing<S: Source> {
    source: S,
    http: HttpClient,
    held: Mutex<Option<Held<S::Credential>>>,
}

struct Held<T> {
    credential: Arc<T>,
    expires_at: SystemTime,
    asked_at: SystemTime,
}

impl<S: Source> Renewing<S> {
    pub fn new(source: S, options: &ClientOptions) -> object_store::Result<Arc<Self>> {
        let http = Connector.connect(&options.clone().with_allow_http(true))?;
        Ok(Arc::new(Self { source, http, held: Mutex::new(None) }))
    }

    async fn current(&self) -> Result<Arc<S::Credential>, AnyError> {
        let mut held = self.held.lock().await;
        let now = SystemTime::now();
        held.take_if(|held| held.expires_at <= now);
        if let Some(held) = &*held
            && (now + RENEWAL_MARGIN < held.expires_at || now < held.asked_at + RENEWAL_PAUSE)
        {
            return Ok(Arc::clone(&held.credential));
        }

        let (credential, expires_at) = match self.source.fetch(&self.http).await {
            Ok((credential, expires_at)) => (Arc::new(credential), expires_at),
            Err(error) => held.take().map(|old| (old.credential, old.expires_at)).ok_or(error)?,
        };
        *held = Some(Held { credential: Arc::clone(&credential), expires_at, asked_at: SystemTime::now() });
        Ok(credential)
    }
}

/// Shows no secret.
impl<S: Source> fmt::Debug for Renewing<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Renewing").finish_non_exhaustive()
    }
}

impl<S: Source> CredentialProvider for Renewing<S> {
    type Credential = S::Credential;

    fn get_credential<'a, 'call>(&'a self) -> BoxFuture<'call, object_store::Result<Arc<S::Credential>>>
    where
        'a: 'call,
        Self: 'call,
    {
        Box::pin(async move { self.current().await.map_err(library_error) })
    }
}

async fn call(
    http: &HttpClient,
    method: &str,
    url: &str,
    headers: &[(&str, &str)],
    body: String,
) -> Result<String, AnyError> {
    let request = request(method, url, headers, body)?;
    let answer = http.execute(request).await?.into_body().bytes().await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// Unlike serde's errors, this one never repeats a value. The library panics on a control character in a header.
fn text(json: &Value, field: &str) -> Result<String, String> {
    let found = json[field].as_str().filter(|text| !text.contains(char::is_control));
    found.map(str::to_owned).ok_or_else(|| format!("the field {field} is missing or malformed"))
}

fn time(json: &Value, field: &str) -> Result<SystemTime, AnyError> {
    Ok(chrono::DateTime::parse_from_rfc3339(&text(json, field)?)?.into())
}

/// Whether a secret may go to this URL: over TLS, to this machine, or to one of the `agents`.
fn is_private(url: &str, agents: &[&str]) -> bool {
    let Ok(request) = request("GET", url, &[], String::new()) else { return false };
    let host = request.uri().host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    match request.uri().scheme_str() {
        Some("https") => true,
        Some("http") => is_local || agents.contains(&host),
        _ => false,
    }
}
