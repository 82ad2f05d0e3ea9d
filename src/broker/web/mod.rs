//! Everything that Ottla serves over HTTP. `README.md` says how to add a route.

mod auth;
pub mod client_ports;
mod console;
pub mod guard;
mod origin;
mod pages;
mod registry;
mod response;
mod routes;
pub mod server;
mod session;
#[cfg(test)]
mod tests;

use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use std::sync::Arc;

use crate::api::users::page_login::PageLogins;
use crate::console::Console;
use crate::status::Status;
use crate::types::budget::Budget;
use guard::Guard;
use origin::Origins;
use routes::{Right, Routes};

/// What all handlers share. They get it as `State<Arc<Web>>`.
pub struct Web {
    status: Arc<Status>,
    port: Port,
    /// `None` if the broker tells everybody everything.
    guard: Option<Guard>,
    origins: Origins,
    logins: PageLogins,
    body_memory: Budget,
}

#[derive(Clone, Copy)]
enum Port {
    /// `metrics.address`. Its errors are text.
    Monitoring,
    /// A listener for Kafka's clients, or `ottla.registry.address`. Its errors are JSON.
    Clients,
}

impl Web {
    fn new(status: Arc<Status>, port: Port) -> Arc<Self> {
        let (guard, origins) = (guard::of(&status.config), Origins::of(&status.config));
        let body_memory = Budget::new(auth::BODY_MEMORY_BYTES);
        Arc::new(Self { status, port, guard, origins, logins: PageLogins::default(), body_memory })
    }
}

/// The routes of `metrics.address`.
pub fn monitoring(status: Arc<Status>) -> Routes {
    pages::add_to(Routes::new(Web::new(status, Port::Monitoring)))
}

/// The routes of the listeners for Kafka's clients.
fn for_clients(status: Arc<Status>, console: Option<&Arc<Console>>) -> Routes {
    let Some(console) = console else { return for_registry(status) };
    console::add_to(session::add_to(registry_routes(status)), console).add(Method::GET, "/", Right::Public, root)
}

async fn root(headers: HeaderMap) -> Response {
    match console::index(&headers) {
        Some(page) => page,
        None => registry_root().await,
    }
}

/// The routes of `ottla.registry.address`.
fn for_registry(status: Arc<Status>) -> Routes {
    registry_routes(status).add(Method::GET, "/", Right::Public, registry_root)
}

fn registry_routes(status: Arc<Status>) -> Routes {
    let is_enabled = status.config.registry_enable;
    let routes = Routes::new(Web::new(status, Port::Clients));
    if is_enabled { registry::add_to(routes) } else { routes }
}

/// Health checks of a schema registry ask for this.
async fn registry_root() -> Response {
    response::with_type(StatusCode::OK, "application/vnd.schemaregistry.v1+json", "{}".to_owned())
}
