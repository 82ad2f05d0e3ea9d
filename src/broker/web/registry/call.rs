//! One request to the registry: its caller, its parameters and its body.

use axum::extract::{FromRequest, FromRequestParts, RawPathParams, Request};
use axum::http::header::USER_AGENT;
use axum::http::{Method, StatusCode};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::Arc;

use super::paths::CONTEXT_PARAMETER;
use super::{Answer, media};
use crate::api::Broker;
use crate::api::local_client::LocalClient;
use crate::api::request::context::RequestContext;
use crate::api::subject_rights::{READ, SubjectRights};
use crate::registry::content::LATEST;
use crate::registry::error::{RegistryError, Result, code};
use crate::registry::message::UncheckedUser;
use crate::registry::rules::{Change, Rules};
use crate::registry::state::{Filter, State, Version};
use crate::registry::{SchemaRegistry, subject};
use crate::security::acl::Operation;
use crate::security::principal::Principal;
use crate::web::Web;

/// Older clients fail on a field that they do not know. Newer ones send this header.
const NEW_FIELDS_HEADER: &str = "confluent-accept-unknown-properties";

/// The HTTP libraries of Confluent's clients for Python, Go and JavaScript. Some of their releases need a schema's guid,
/// but do not send that header. All of them ignore unknown fields.
const AGENTS_WITH_GUID: [&str; 3] = ["python-httpx/", "Go-http-client/", "axios/"];

/// Parsed JSON can take many times the memory of its text.
const BODY_MAX_BYTES: usize = 4 * 1024 * 1024;

pub struct Call {
    pub broker: Arc<Broker>,
    context: RequestContext,
    path: RawPathParams,
    query: Vec<(String, String)>,
    body: Bytes,
    lacks_authorizer: bool,
    /// What [`Self::check`] has let pass for that reason.
    unchecked: Mutex<Vec<(Operation, String)>>,
    /// Whether the response has the fields that Confluent's version 8 has added.
    pub takes_new_fields: bool,
    pub takes_guid: bool,
}

/// An error that has no code of the registry's own.
pub fn refusal(status: StatusCode) -> RegistryError {
    RegistryError::new(status.as_u16().into(), format!("HTTP {status}"))
}

pub fn json(body: &impl Serialize) -> Answer {
    serde_json::to_string(body).map_err(|_| refusal(StatusCode::INTERNAL_SERVER_ERROR))
}

impl Call {
    pub async fn read(web: &Web, request: Request) -> Result<Self> {
        let (mut head, body) = request.into_parts();
        let known = web.status.clients().zip(head.extensions.remove::<LocalClient>());
        let (clients, client) = known.ok_or_else(|| refusal(StatusCode::SERVICE_UNAVAILABLE))?;
        let path = RawPathParams::from_request_parts(&mut head, &()).await.map_err(|error| refusal(error.status()))?;
        let query = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).into_owned().collect();
        let takes_new_fields =
            head.headers.get(NEW_FIELDS_HEADER).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"));
        let agent = head.headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
        let takes_guid = takes_new_fields || AGENTS_WITH_GUID.iter().any(|known| agent.starts_with(known));
        let body = match head.method {
            Method::POST | Method::PUT if media::is_readable(&head.headers) => {
                Bytes::from_request(Request::from_parts(head, body), &())
                    .await
                    .map_err(|error| refusal(error.status()))?
            }
            Method::POST | Method::PUT => return Err(refusal(StatusCode::UNSUPPORTED_MEDIA_TYPE)),
            _ => Bytes::new(),
        };
        Ok(Self {
            broker: Arc::clone(clients.broker()),
            context: client.context(),
            path,
            query,
            body,
            lacks_authorizer: client.is_unlimited(),
            unchecked: Mutex::default(),
            takes_new_fields,
            takes_guid,
        })
    }

    pub fn registry(&self) -> &Arc<SchemaRegistry> {
        &self.broker.schemas
    }

    /// Runs the job on a thread that may block.
    pub async fn work<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&Self, Rules<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let call = Arc::clone(self);
        self.registry().work(move |rules| job(&call, rules)).await
    }

    /// Answers a read after catching up with the leader. Without a leader, it answers what this node knows. But it never
    /// says then that something does not exist, because clients would not ask again.
    pub async fn fresh<T>(&self, read: impl Future<Output = Result<T>>) -> Result<T> {
        match self.registry().catch_up().await {
            Ok(()) => read.await,
            Err(behind) if !self.registry().is_loaded() => Err(behind),
            Err(behind) => read.await.map_err(|error| if error.error_code == code::FORBIDDEN { error } else { behind }),
        }
    }

    /// As [`Self::fresh`], for a read that takes no time.
    pub async fn look<T>(&self, read: impl FnOnce(&State) -> Result<T>) -> Result<T> {
        self.fresh(async { read(&self.registry().state()) }).await
    }

    pub fn rights(&self) -> SubjectRights<'_> {
        SubjectRights::of(&self.broker, &self.context)
    }

    pub fn check(&self, operation: Operation, scope: &str) -> Result<()> {
        if self.lacks_authorizer {
            self.unchecked.lock().push((operation, scope.to_owned()));
        }
        self.rights().check(operation, scope)
    }

    /// The registry's leader may have an authorizer although this node has none. Then it repeats the checks so far.
    pub async fn change(&self, change: Change) -> Result<Value> {
        let connection = &self.context.connection;
        let user = self.lacks_authorizer.then(|| UncheckedUser {
            principal: Principal::clone(&connection.principal()),
            address: connection.client_address,
            operations: self.unchecked.lock().clone(),
        });
        self.registry().change(change, user).await
    }

    pub fn may_read(&self, subject: &str) -> bool {
        self.rights().may_read(subject)
    }

    /// Whether the caller may read this version only because a schema that it may read refers to it.
    pub fn reads_as_reference(&self, state: &State, version: &Version) -> bool {
        !self.may_read(&version.subject) && self.rights().may_read_as_reference(state, version)
    }

    /// For answers that show what the version refers to.
    pub fn check_references(&self, state: &State, version: &Version) -> Result<()> {
        if self.rights().has_denied_reference(state, version) {
            let message = format!("An ACL denies you {READ:?} on a subject that the schema {} refers to", version.id);
            return Err(RegistryError::new(code::FORBIDDEN, message));
        }
        Ok(())
    }

    pub fn segment(&self, name: &str) -> Option<&str> {
        self.path.iter().find(|(key, _)| *key == name).map(|(_, value)| value)
    }

    pub fn parameters(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.query.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn parameter(&self, name: &'static str) -> Option<&str> {
        self.parameters(name).next()
    }

    pub fn flag(&self, name: &'static str) -> bool {
        self.parameter(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub fn filter(&self) -> Filter {
        if self.flag("deleted") { Filter::All } else { Filter::Live }
    }

    pub fn list_filter(&self) -> Filter {
        if self.flag("deletedOnly") { Filter::Deleted } else { self.filter() }
    }

    /// Puts a name into the context of the path, unless it has its own.
    fn in_context(&self, name: &str) -> String {
        let has_own = name.starts_with(":.") || name.starts_with(subject::ANY_CONTEXT);
        let context = self.parameter(CONTEXT_PARAMETER).filter(|_| !has_own).map(subject::context_prefix);
        subject::normalize(&(context.unwrap_or_default() + name))
    }

    /// The subject or context whose settings the path names, if the caller has the right for it.
    pub fn scope(&self, operation: Operation) -> Result<String> {
        let scope = self.in_context(self.segment("subject").unwrap_or_default());
        self.check(operation, &scope).map(|()| scope)
    }

    /// The path's subject. For an alias it is the target, and the caller needs the right for both.
    pub fn subject(&self, state: &State, operation: Operation) -> Result<String> {
        let named = self.scope(operation)?;
        let Some(target) = state.alias_target(&named) else { return Ok(named) };
        self.check(operation, &target).map(|()| target)
    }

    /// As [`Self::subject`], but it checks no right.
    pub fn unchecked_subject(&self, state: &State) -> String {
        let named = self.in_context(self.segment("subject").unwrap_or_default());
        state.alias_target(&named).unwrap_or(named)
    }

    /// The subject or context in which to look for an id.
    pub fn hint(&self, state: &State) -> String {
        let named = self.in_context(self.parameter("subject").unwrap_or_default());
        state.alias_target(&named).unwrap_or(named)
    }

    pub fn subject_prefix(&self, default: &str) -> String {
        let default = if self.parameter(CONTEXT_PARAMETER).is_some() { "" } else { default };
        self.in_context(self.parameter("subjectPrefix").unwrap_or(default))
    }

    pub fn version(&self) -> Result<i32> {
        let text = self.segment("version").unwrap_or_default().trim();
        let number = if text.eq_ignore_ascii_case("latest") { Some(LATEST) } else { text.parse().ok() };
        number.filter(|number| *number > 0 || *number == LATEST).ok_or_else(|| {
            let message = format!(
                "The specified version '{text}' is not a valid version id. Allowed values are between [1, 2^31-1] and \
                 the string \"latest\""
            );
            RegistryError::new(code::INVALID_VERSION, message)
        })
    }

    /// Applies `offset` and `limit`.
    pub fn page<I: Iterator>(&self, items: I) -> impl Iterator<Item = I::Item> + use<I> {
        let number = |name| self.parameter(name).and_then(|text| text.parse::<usize>().ok());
        items.skip(number("offset").unwrap_or(0)).take(number("limit").filter(|limit| *limit > 0).unwrap_or(usize::MAX))
    }

    pub fn list(&self, items: impl Iterator<Item: Serialize>) -> Answer {
        json(&self.page(items).collect::<Vec<_>>())
    }

    /// Call it within [`Self::work`]: the body may be large.
    pub fn body<T: DeserializeOwned>(&self) -> Result<T> {
        if self.body.len() > BODY_MAX_BYTES {
            let message =
                format!("The request is too large: it has {} bytes of at most {BODY_MAX_BYTES}", self.body.len());
            return Err(RegistryError::new(code::TOO_LARGE, message));
        }
        let invalid = |why: String| RegistryError::new(code::BAD_REQUEST, format!("Invalid request body: {why}"));
        match media::as_utf8(self.body.clone()).trim_ascii() {
            b"" | b"null" => Err(RegistryError::new(code::NO_BODY, "The request needs a JSON object as its body")),
            object @ [b'{', ..] => serde_json::from_slice(object).map_err(|error| invalid(error.to_string())),
            _ => Err(invalid("it is not a JSON object".to_owned())),
        }
    }
}
