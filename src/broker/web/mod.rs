//! Everything that Ottla serves over HTTP. `README.md` says how to add a route.

mod auth;
pub mod guard;
mod pages;
mod response;
mod routes;
pub mod server;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use crate::api::users::page_login::PageLogins;
use crate::status::Status;
use guard::Guard;
use routes::Routes;

/// What all handlers share. They get it as `State<Arc<Web>>`.
pub struct Web {
    status: Arc<Status>,
    /// `None` if the broker tells everybody everything.
    guard: Option<Guard>,
    logins: PageLogins,
}

impl Web {
    fn new(status: Arc<Status>) -> Arc<Self> {
        Arc::new(Self { guard: guard::of(&status.config), status, logins: PageLogins::default() })
    }
}

/// The routes of `metrics.address`.
pub fn monitoring(status: Arc<Status>) -> Routes {
    pages::add_to(Routes::new(Web::new(status)))
}
