//! Everything that Ottla serves over HTTP.

mod auth;
pub mod guard;
pub mod pages;
pub mod server;
