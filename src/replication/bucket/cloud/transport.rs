//! HTTP for the library: it counts requests, keeps the facts of a refusal, and ends a transfer only when it stands still.
//!
//! The library's own time-out covers a whole transfer, so a segment would never get through a slow line.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
    ReqwestConnector,
};
use object_store::{ClientOptions, PutPayload};
use std::collections::HashMap;
use std::io;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::checksum::ContentMd5;
use super::listing::Listing;
use super::traffic::Counters;

pub(super) type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// How long a server may say nothing.
const SILENCE: Duration = Duration::from_secs(10);
/// So much of an upload may still be in the buffers of sockets when its last byte is written.
const BUFFERED_BYTES: u64 = 4 << 20;
const BUFFERED_BYTES_PER_SECOND: u64 = 256 << 10;
/// An upload that is slower than this counts as standing.
const SLOWEST_BYTES_PER_SECOND: u64 = 16 << 10;
const MAX_REFUSAL_BYTES: usize = 16 << 10;

tokio::task_local! {
    static COUNTERS: Counters;
}

/// Counts each HTTP request of `work`, as the bill does: also repeated ones, and each page of a list.
pub(super) fn counting<F: Future>(counters: Counters, work: F) -> impl Future<Output = F::Output> {
    COUNTERS.scope(counters, work)
}

/// An answer that is no success. The rest of its body is dropped, because it may repeat a token.
#[derive(Debug, Default, Error)]
#[error("{}", format!("HTTP {} {}", self.status, self.code).trim_end())]
pub(super) struct Refusal {
    pub status: u16,
    pub code: String,
    pub message: String,
    /// Where the server says that the bucket is.
    pub region: Option<String>,
    /// Azure has one code for a wrong key and a wrong clock.
    pub blames_date: bool,
}

impl Refusal {
    async fn read(response: HttpResponse) -> Self {
        let (head, body) = response.into_parts();
        let (mut chunks, mut body) = (body.bytes_stream(), Vec::new());
        while body.len() < MAX_REFUSAL_BYTES
            && let Ok(Some(Ok(chunk))) = timeout(SILENCE, chunks.next()).await
        {
            body.extend_from_slice(&chunk);
        }
        let body = String::from_utf8_lossy(&body);
        let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok()).map(one_line);
        let element = |name: &str| Some(one_line(body.split_once(&format!("<{name}>"))?.1.split_once('<')?.0));
        Self {
            status: head.status.as_u16(),
            code: element("Code").or_else(|| header("x-ms-error-code")).unwrap_or_default(),
            message: element("Message").unwrap_or_default(),
            region: header("x-amz-bucket-region").or_else(|| element("Region")).filter(|region| !region.is_empty()),
            blames_date: body.contains("Request date header too"),
        }
    }

    pub fn is_temporary(&self) -> bool {
        matches!(self.status, 408 | 409 | 429 | 500 | 502..)
            || matches!(
                &*self.code,
                "RequestTimeout" | "IncompleteBody" | "BadDigest" | "Md5Mismatch" | "XAmzContentSHA256Mismatch"
            )
    }
}

/// The beginning of a text from outside, fit for a log.
pub(super) fn one_line(text: &str) -> String {
    const MAX_CHARS: usize = 300;
    text.trim().chars().take_while(|c| !c.is_control()).take(MAX_CHARS).collect()
}

/// A request that the library does not make itself.
pub(super) fn request(
    method: &str,
    url: &str,
    headers: &[(&str, &str)],
    body: String,
) -> Result<HttpRequest, AnyError> {
    let headers: HashMap<String, String> = headers.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    let mut request = HttpRequest::new(body.into());
    *request.method_mut() = method.parse()?;
    *request.uri_mut() = url.parse()?;
    *request.headers_mut() = (&headers).try_into()?;
    Ok(request)
}

pub(super) fn library_error(source: impl Into<AnyError>) -> object_store::Error {
    object_store::Error::Generic { store: "bucket", source: source.into() }
}

/// An error after which the library does not repeat the request.
pub(super) fn lasting(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, error)
}

#[derive(Debug)]
pub(super) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // The library fails on a machine without CA certificates, even if it needs none.
        let client = |options: ClientOptions| {
            let connector = ReqwestConnector::default();
            connector.connect(&options).or_else(|_| connector.connect(&options.with_no_system_certificates(true)))
        };
        let endless = options.clone().with_timeout_disabled();
        let others = client(endless.clone().with_read_timeout(SILENCE))?;
        Ok(HttpClient::new(Transport { uploads: client(endless)?, others }))
    }
}

#[derive(Debug)]
struct Transport {
    /// Has no time-out for reading, because that would run while the request is sent.
    uploads: HttpClient,
    others: HttpClient,
}

/// The last part of an upload. The connection drops it when it has written all.
struct LastPart {
    bytes: Bytes,
    _written: oneshot::Sender<()>,
}

impl AsRef<[u8]> for LastPart {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Transport {
    /// While bytes are sent, the kernel ends a connection that stands still for 30 s (reqwest sets `TCP_USER_TIMEOUT`).
    /// So the time for the answer begins with the last byte.
    async fn upload(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        ContentMd5::add_header(&mut request)?;
        let (head, body) = request.into_parts();
        let size_bytes = body.content_length() as u64;
        let mut parts: Vec<Bytes> = HttpResponseBody::new(body).bytes_stream().try_collect().await?;
        let (sender, written) = oneshot::channel();
        if let Some(bytes) = parts.pop() {
            parts.push(Bytes::from_owner(LastPart { bytes, _written: sender }));
        }
        let request = HttpRequest::from_parts(head, PutPayload::from_iter(parts).into());
        let silence = async {
            let began = Instant::now();
            if timeout(SILENCE + Duration::from_secs(size_bytes / SLOWEST_BYTES_PER_SECOND), written).await.is_ok() {
                let draining = Duration::from_secs(size_bytes.min(BUFFERED_BYTES) / BUFFERED_BYTES_PER_SECOND);
                sleep(SILENCE + draining.max(began.elapsed())).await;
            }
        };
        tokio::select! {
            biased;
            response = self.uploads.execute(request) => response,
            () = silence => Err(HttpError::new(HttpErrorKind::Timeout, io::Error::from(io::ErrorKind::TimedOut))),
        }
    }
}

impl HttpService for Transport {
    fn call<'a, 'call>(&'a self, request: HttpRequest) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'a: 'call,
        Self: 'call,
    {
        Box::pin(async move {
            let is_upload = request.method().as_str() == "PUT" && request.body().content_length() > 0;
            let listing = Listing::asked_by(&request);
            let answer = if is_upload { self.upload(request).await } else { self.others.execute(request).await };
            let has_worked = answer.as_ref().is_ok_and(|response| response.status().is_success());
            let _ = COUNTERS.try_with(|counters| counters.count(has_worked));
            if has_worked {
                return match listing {
                    Some(listing) => listing.clean(answer?).await,
                    None => answer,
                };
            }
            let refusal = Refusal::read(answer?).await;
            // The library repeats a request after the first kind, and not after the second.
            let kind = if refusal.is_temporary() { HttpErrorKind::Request } else { HttpErrorKind::Unknown };
            Err(HttpError::new(kind, refusal))
        })
    }
}
