//! The rooms that all other crates of Ottla use. They know no broker. See `ARCHITECTURE.md`.

pub mod client;
pub mod config;
pub mod metrics;
pub mod protocol;
pub mod security;
pub mod types;
