//! One HTTP request with an answer in JSON. It follows no redirect, because the request may have a secret.

use std::error::Error;
use std::time::Duration;

use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Request, StatusCode, Uri};
use serde_json::Value;
use tokio::time::timeout;

use crate::security::http;
use crate::security::tls::ClientTls;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(60);
/// The largest schema, with every character escaped.
const MAX_ANSWER_BYTES: usize = 2 * ottla_schema::limits::MAX_TOTAL_BYTES;

/// The JSON is null if the body is something else.
type Answer = (StatusCode, Value);

pub struct Call<'a> {
    pub url: &'a str,
    pub authorization: Option<&'a str>,
    /// The media type and the text of a POST.
    pub body: Option<(&'a str, &'a str)>,
    /// Only called for HTTPS.
    pub tls: &'a dyn Fn() -> Result<ClientTls, String>,
}

impl Call<'_> {
    pub fn send(&self) -> Result<Answer, String> {
        let outcome = crate::block_on(async { Ok(timeout(TIMEOUT, self.connect_and_ask()).await) });
        outcome.map_err(|fault| fault.message(""))?.map_err(|_| "no answer in time")?.map_err(|error| error.to_string())
    }

    async fn connect_and_ask(&self) -> Result<Answer, Box<dyn Error + Send + Sync>> {
        let uri: Uri = self.url.parse()?;
        let authority = uri.authority().ok_or("the URL has no host")?;
        let mut request = Request::get(uri.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, authority.as_str())
            .header(ACCEPT, "application/json");
        if let Some(authorization) = self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        if let Some((media_type, _)) = self.body {
            request = request.method("POST").header(CONTENT_TYPE, media_type);
        }
        let request = request.body(self.body.unwrap_or_default().1.to_owned())?;

        let tls = http::is_https(&uri).then(self.tls).transpose()?;
        let connection = timeout(CONNECT_TIMEOUT, http::connect(&uri, tls.as_ref())).await;
        let response = connection.map_err(|_| "no connection in time")??.send(request).await?;

        let status = response.status();
        let body = http::read_body(response, MAX_ANSWER_BYTES).await?;
        Ok((status, serde_json::from_slice(&body).unwrap_or_default()))
    }
}
