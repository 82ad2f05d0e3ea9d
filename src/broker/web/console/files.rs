//! The files of the page, from inside the program. Each is compressed when it is first asked for.

use axum::body::Body;
use axum::extract::Path;
use axum::http::header::{
    ACCEPT, ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG,
    IF_NONE_MATCH, REFERRER_POLICY, VARY,
};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::Response;
use std::hash::{DefaultHasher, Hasher};
use std::sync::OnceLock;

use crate::protocol::compression::Compression;
use crate::types::blocking::may_block;
use crate::web::response;

/// The page runs only its own files, talks only to its broker, and is in no other page's frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

macro_rules! page_files {
    ($($name:literal,)*) => {
        pub(super) static PAGE: [File; [$($name),*].len()] =
            [$(File::new($name, include_bytes!(concat!("page/", $name)))),*];
    };
}

page_files![
    "changes/access.js",
    "changes/connectors.js",
    "changes/dead-letters.js",
    "changes/groups.js",
    "changes/nodes.js",
    "changes/plan.js",
    "changes/records.js",
    "changes/schemas.js",
    "changes/topics.js",
    "icon.svg",
    "index.html",
    "lib/api.js",
    "lib/format.js",
    "lib/html.js",
    "lib/keys.js",
    "lib/registry.js",
    "lib/route.js",
    "lib/search.js",
    "lib/shared.js",
    "lib/text.js",
    "lib/times.js",
    "main.js",
    "start.js",
    "style/base.css",
    "style/data.css",
    "style/shell.css",
    "ui/change.js",
    "ui/code.js",
    "ui/dialog.js",
    "ui/icons.js",
    "ui/loaded.js",
    "ui/palette.js",
    "ui/parts.js",
    "ui/plot.js",
    "ui/table.js",
    "vendor/hooks.js",
    "vendor/htm.js",
    "vendor/preact.js",
    "views/access.js",
    "views/brokers.js",
    "views/clients.js",
    "views/configuration.js",
    "views/connectors.js",
    "views/flow.js",
    "views/groups.js",
    "views/login.js",
    "views/messages.js",
    "views/overview.js",
    "views/record.js",
    "views/schemas.js",
    "views/search-options.js",
    "views/spread.js",
    "views/topics.js",
];

static OPENAPI: File = File::new("openapi.json", include_bytes!("openapi.json"));

pub(super) struct File {
    pub name: &'static str,
    bytes: &'static [u8],
    /// The ETag, and the bytes in gzip.
    prepared: OnceLock<(String, Option<Vec<u8>>)>,
}

impl File {
    const fn new(name: &'static str, bytes: &'static [u8]) -> Self {
        Self { name, bytes, prepared: OnceLock::new() }
    }

    fn content_type(&self) -> &'static str {
        match self.name.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("json") => "application/json",
            Some("svg") => "image/svg+xml",
            _ => "text/plain; charset=utf-8",
        }
    }

    fn prepare(&self) -> (String, Option<Vec<u8>>) {
        let mut hash = DefaultHasher::new();
        hash.write(self.bytes);
        // It is weak, because it stands for both encodings.
        (format!("W/\"{:x}\"", hash.finish()), Compression::Gzip.compress(None, self.bytes).ok())
    }

    fn respond(&'static self, asked: &HeaderMap) -> Response {
        let prepare = || may_block(|| self.prepared.get_or_init(|| self.prepare()));
        let (etag, gzip) = self.prepared.get().unwrap_or_else(prepare);
        // With no-cache, a browser asks each time, and so gets the new page after an upgrade.
        let response = Response::builder()
            .header(CACHE_CONTROL, "no-cache")
            .header(ETAG, etag)
            .header(VARY, "accept, accept-encoding")
            .header(CONTENT_TYPE, self.content_type())
            .header(CONTENT_SECURITY_POLICY, POLICY)
            .header(REFERRER_POLICY, "same-origin");
        let response = match gzip.as_deref().filter(|_| lists(asked, ACCEPT_ENCODING, "gzip")) {
            _ if lists(asked, IF_NONE_MATCH, etag) => response.status(StatusCode::NOT_MODIFIED).body(Body::empty()),
            Some(gzip) => response.header(CONTENT_ENCODING, "gzip").body(Body::from(gzip)),
            None => response.body(Body::from(self.bytes)),
        };
        response.unwrap_or_else(|_| response::failed())
    }
}

/// Whether a header has this item, without a weight.
fn lists(headers: &HeaderMap, name: HeaderName, item: &str) -> bool {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|one| one.trim() == item)
}

fn find(name: &str) -> Option<&'static File> {
    PAGE.iter().find(|file| file.name == name)
}

/// The page, if a browser asks.
pub fn index(headers: &HeaderMap) -> Option<Response> {
    Some(find("index.html").filter(|_| lists(headers, ACCEPT, "text/html"))?.respond(headers))
}

pub async fn of_page(Path(name): Path<String>, headers: HeaderMap) -> Response {
    let missing = || response::error(StatusCode::NOT_FOUND, "the console has no such file");
    find(&name).map_or_else(missing, |file| file.respond(&headers))
}

pub async fn openapi(headers: HeaderMap) -> Response {
    OPENAPI.respond(&headers)
}
