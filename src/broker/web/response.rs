//! Makes responses. No cache may keep one: they describe a moment, and some name topics and users.

use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use crate::status::ReportFailed;

pub fn with_type(status: StatusCode, content_type: &'static str, body: String) -> Response {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

pub fn text(status: StatusCode, body: impl Into<String>) -> Response {
    with_type(status, "text/plain; charset=utf-8", body.into())
}

pub fn json(status: StatusCode, body: &impl Serialize) -> Response {
    serde_json::to_string(body).map_or_else(|_| failed(), |json| with_type(status, "application/json", json + "\n"))
}

/// An error on the ports for clients. It has the form that the clients of a schema registry read.
pub fn error(status: StatusCode, message: impl std::fmt::Display) -> Response {
    json(status, &serde_json::json!({ "error_code": status.as_u16(), "message": message.to_string() }))
}

pub fn failed() -> Response {
    text(StatusCode::INTERNAL_SERVER_ERROR, "creating the page failed\n")
}

pub struct PageFailed;

impl From<ReportFailed> for PageFailed {
    fn from(_: ReportFailed) -> Self {
        Self
    }
}

impl IntoResponse for PageFailed {
    fn into_response(self) -> Response {
        failed()
    }
}
