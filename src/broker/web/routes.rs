//! The only way to add a route: with the [`Right`] that it needs.
//!
//! No other file may name axum's router (`src/tidy.rs`), and this one never hands it out.

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::handler::Handler;
use axum::http::header::ALLOW;
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter, any, on};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Port, Web, auth, response};
use crate::api::request::access::Resource;
use crate::security::acl::Operation;

/// Who gets to a route's handler. The check comes before anything reads the request's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(dead_code, reason = "most routes leave the ACLs to the handlers of Kafka's APIs")]
pub enum Right {
    /// Everybody.
    Public,
    /// Everybody, also while pages use up the connections and threads. The handler runs on the server's own thread, so
    /// it must not block. The path must have no parameters.
    Probe,
    /// Everybody but foreign web pages. The handler gets an `Extension<Visitor>`, who may not have logged in yet.
    Visitor,
    /// Every visitor who has logged in; on a listener without logins, everybody as its Kafka clients are. The
    /// handler gets an `Extension<LocalClient>`, and does everything through it, so that the user's ACLs apply.
    Login,
    /// As `Login`, if the ACLs allow the user this operation.
    Acl(Operation, Resource<'static>),
    /// Describe on the cluster, if the broker is closed. Callers on this machine need no login, so this is only for
    /// reports that change nothing and show no records. The handler gets an `Extension<Asker>`.
    Monitoring,
    /// Everybody, but names are as `Monitoring` if `ottla.http.login.required` is set. The handler gets an
    /// `Extension<Names>`.
    Metrics,
}

/// The routes of one port, while they are added.
pub struct Routes {
    web: Arc<Web>,
    by_path: BTreeMap<&'static str, MethodRouter<Arc<Web>>>,
    list: Vec<(Method, &'static str, Right)>,
    rewrite: Rewrite,
}

/// Returns the address by which a request finds its route, if that is not the request's own.
type Rewrite = fn(&Uri) -> Option<Uri>;

impl Routes {
    pub(super) fn new(web: Arc<Web>) -> Self {
        Self { web, by_path: BTreeMap::new(), list: Vec::new(), rewrite: |_| None }
    }

    /// For clients that spell a route's path in other ways.
    pub(super) fn rewrite(self, rewrite: Rewrite) -> Self {
        Self { rewrite, ..self }
    }

    /// Adds a route. `path` and `handler` are as in axum. A route for GET also answers HEAD.
    pub(super) fn add<T: 'static>(
        mut self,
        method: Method,
        path: &'static str,
        right: Right,
        handler: impl Handler<T, Arc<Web>>,
    ) -> Self {
        // axum routes only the standard methods. With another one, the test of all routes fails.
        let Ok(filter) = MethodFilter::try_from(method.clone()) else { return self };
        let web = Arc::clone(&self.web);
        let check = from_fn(move |request: Request, next: Next| auth::admit(Arc::clone(&web), right, request, next));
        // With `any`, axum does not tell a stranger which methods the path has.
        let others = self.by_path.remove(path).unwrap_or_else(|| match self.web.port {
            Port::Monitoring => any(unknown),
            Port::Clients => any(|| async { unknown_to_clients(StatusCode::METHOD_NOT_ALLOWED) }),
        });
        self.by_path.insert(path, others.merge(on(filter, handler).route_layer(check)));
        self.list.push((method, path, right));
        self
    }

    #[cfg(test)]
    pub(super) fn list(&self) -> &[(Method, &'static str, Right)] {
        &self.list
    }

    pub(super) fn finish(self) -> Site {
        let router = self.by_path.into_iter().fold(Router::new(), |router, (path, route)| router.route(path, route));
        let probes = self.list.iter().filter(|(_, _, right)| *right == Right::Probe).map(|(_, path, _)| *path);
        let router = match self.web.port {
            Port::Monitoring => router.fallback(unknown),
            Port::Clients => router.fallback(|| async { unknown_to_clients(StatusCode::NOT_FOUND) }),
        };
        let router = router.layer(DefaultBodyLimit::max(auth::MAX_BODY_BYTES)).with_state(self.web);
        Site { router, probes: probes.collect(), rewrite: self.rewrite }
    }
}

/// Routes that can only be asked.
#[derive(Clone)]
pub(super) struct Site {
    router: Router,
    probes: Arc<[&'static str]>,
    rewrite: Rewrite,
}

impl Site {
    pub fn is_probe(&self, path: &str) -> bool {
        self.probes.contains(&path)
    }

    pub async fn answer(self, peer: auth::Peer, mut request: Request) -> Response {
        request.extensions_mut().insert(peer);
        if let Some(uri) = (self.rewrite)(request.uri()) {
            *request.uri_mut() = uri;
        }
        let answer = TowerToHyperService::new(self.router).call(request);
        answer.await.unwrap_or_else(|never| match never {})
    }
}

fn unknown_to_clients(status: StatusCode) -> Response {
    response::error(status, format!("HTTP {status}"))
}

/// The answer depends only on the method, so it does not tell which routes there are.
async fn unknown(method: Method) -> Response {
    if method == Method::GET || method == Method::HEAD {
        let pages = "not found; the pages are /metrics, /healthz, /ready, /lag and /why\n";
        return response::text(StatusCode::NOT_FOUND, pages);
    }
    let mut response = response::text(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD\n");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}
