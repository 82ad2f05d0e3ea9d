//! Reads a request to the API, and makes its response.

use axum::RequestExt;
use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, Path, Query, Request};
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY};
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::Response;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::str::FromStr;
use std::sync::Arc;

use super::Handler;
use crate::api::local_client::LocalClient;
use crate::console::changes::{self, Plan, TopicId};
use crate::console::search::download::File;
use crate::console::search::{Part, Position};
use crate::console::{Console, Fault, FaultKind, Visit};
use crate::types::blocking::may_block;
use crate::types::budget::Reservation;
use crate::web::response;

/// A response up to this size needs no reservation.
const SMALL_BYTES: usize = 64 * 1024;
/// A body with more items would take many times its size in memory.
const MAX_JSON_ITEMS: usize = 200_000;

pub struct Asked {
    pub visit: Visit,
    uri: Uri,
    path: HashMap<String, String>,
    body: Bytes,
}

/// The whole query of a change. A misspelled `dry_run` must not make the change.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    #[serde(default)]
    dry_run: bool,
    name: Option<String>,
    topic_id: Option<TopicId>,
}

pub async fn answer(console: Arc<Console>, handler: Handler, mut request: Request) -> Response {
    let Some(client) = request.extensions_mut().remove::<LocalClient>() else { return response::failed() };
    let (uri, path) = match request.extract_parts::<Path<HashMap<String, String>>>().await {
        Ok(Path(path)) => (request.uri().clone(), path),
        Err(wrong) => return response::error(wrong.status(), wrong.body_text()),
    };
    let body = match Bytes::from_request(request, &()).await {
        Ok(body) => body,
        Err(wrong) => return response::error(wrong.status(), wrong.body_text()),
    };
    let _turn = console.requests.acquire().await;
    handler(Asked { visit: console.visit(client), uri, path, body }).await.unwrap_or_else(|fault| {
        let status = match fault.kind {
            FaultKind::Invalid => StatusCode::BAD_REQUEST,
            FaultKind::Forbidden => StatusCode::FORBIDDEN,
            FaultKind::NotFound => StatusCode::NOT_FOUND,
            FaultKind::Conflict => StatusCode::CONFLICT,
            FaultKind::TooOld | FaultKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        };
        response::error(status, fault.message)
    })
}

impl Asked {
    pub fn path<T: FromStr>(&self, name: &str) -> Result<T, Fault> {
        let value = self.path.get(name).and_then(|text| text.parse().ok());
        value.ok_or_else(|| FaultKind::Invalid.because(format!("the {name} in the path must be a number")))
    }

    pub fn topic(&self) -> Result<String, Fault> {
        self.path("topic")
    }

    /// The query can have it instead of the path, in which browsers and proxies change some names.
    pub fn name(&self, of: &str) -> Result<String, Fault> {
        self.query::<Options>()?.name.map_or_else(|| self.path(of), Ok)
    }

    pub fn is_dry_run(&self) -> Result<bool, Fault> {
        Ok(self.query::<Options>()?.dry_run)
    }

    /// The id that the topic in the path had in the preview.
    pub fn topic_id(&self) -> Result<Option<TopicId>, Fault> {
        Ok(self.query::<Options>()?.topic_id)
    }

    pub fn position(&self) -> Result<Position, Fault> {
        Ok(Position { topic: self.topic()?.into(), partition: self.path("partition")?, offset: self.path("offset")? })
    }

    pub fn part(&self) -> Result<Part, Fault> {
        match self.path::<String>("part")?.as_str() {
            "key" => Ok(Part::Key),
            "value" => Ok(Part::Value),
            _ => Err(FaultKind::NotFound.because("the path must end with key or value")),
        }
    }

    pub fn query<T: DeserializeOwned>(&self) -> Result<T, Fault> {
        Ok(Query::<T>::try_from_uri(&self.uri).map_err(|wrong| FaultKind::Invalid.because(wrong.body_text()))?.0)
    }

    pub fn body<T: DeserializeOwned>(&self) -> Result<T, Fault> {
        let parsed = may_block(|| match count_items(&self.body) <= MAX_JSON_ITEMS {
            true => serde_json::from_slice(&self.body).map_err(|error| error.to_string()),
            false => Err(format!("it has more than {MAX_JSON_ITEMS} items")),
        });
        parsed.map_err(|why| FaultKind::Invalid.because(format!("the request's JSON is wrong: {why}")))
    }

    pub async fn view<T: Serialize>(&self, work: BoxFuture<'_, Result<T, Fault>>) -> Result<Response, Fault> {
        let view = work.await?;
        let mut json =
            may_block(move || serde_json::to_vec(&view)).map_err(|why| FaultKind::Unavailable.because(why))?;
        json.push(b'\n');
        self.respond("application/json", json)
    }

    pub async fn change(&self, plan: BoxFuture<'_, Result<Plan, Fault>>) -> Result<Response, Fault> {
        let names_topic_id = self.topic_id()?.is_some();
        let has_topic = self.path.contains_key("topic");
        let plan = Box::pin(async move {
            let plan = plan.await?;
            let checks_topic_id = has_topic && plan.is_bound_to_topics();
            // Nobody must rely on a check that is not made.
            match names_topic_id && !checks_topic_id {
                true => Err(FaultKind::Invalid.because("this change takes no topic_id")),
                false => Ok(plan),
            }
        });
        let change = changes::make(&self.visit, plan, self.is_dry_run()?).await?;
        Ok(may_block(|| response::json(StatusCode::OK, &change)))
    }

    pub async fn file(&self, work: BoxFuture<'_, Result<File, Fault>>) -> Result<Response, Fault> {
        let File { name, content_type, bytes, cursor } = work.await?;
        let mut response = self.respond(content_type, bytes)?;
        let headers = response.headers_mut();
        let attachment = HeaderValue::try_from(format!("attachment; filename=\"{name}\""));
        headers.insert(CONTENT_DISPOSITION, attachment.unwrap_or(HeaderValue::from_static("attachment")));
        headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("default-src 'none'"));
        if let Some(cursor) = cursor.and_then(|cursor| HeaderValue::try_from(cursor).ok()) {
            headers.insert("ottla-cursor", cursor);
        }
        Ok(response)
    }

    fn respond(&self, content_type: &'static str, bytes: Vec<u8>) -> Result<Response, Fault> {
        let busy = || FaultKind::Unavailable.because("too many large responses are on their way: try again");
        let memory = (bytes.len() > SMALL_BYTES).then(|| self.visit.console.response_memory.try_reserve(bytes.len()));
        let paid = Paid { bytes, _memory: memory.map(|memory| memory.ok_or_else(busy)).transpose()? };
        Ok(response::with_type(StatusCode::OK, content_type, String::new())
            .map(|_| Body::from(Bytes::from_owner(paid))))
    }
}

/// Keeps its reservation until the last byte is sent.
struct Paid {
    bytes: Vec<u8>,
    _memory: Option<Reservation>,
}

impl AsRef<[u8]> for Paid {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Counts commas and opening brackets outside strings.
fn count_items(json: &[u8]) -> usize {
    let (mut items, mut is_quoted, mut is_escaped) = (0, false, false);
    for byte in json {
        items += usize::from(!is_quoted && matches!(byte, b',' | b'[' | b'{'));
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
    }
    items
}
