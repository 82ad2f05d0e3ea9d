//! Sockets: accepting connections, cutting their bytes into frames, and sending replies in the order of the requests.
//!
//! This layer does not know what requests mean: it passes frames to an [`crate::api::request::context::Dispatch`]. No client may
//! cause a panic, use more memory than the limits in [`settings`], or slow down another connection.

pub mod connection;
mod frames;
pub mod handshake;
#[doc(hidden)]
pub mod hot_path;
pub mod http;
pub mod limits;
pub mod listener;
pub mod newcomers;
mod outbox;
mod overflow;
pub mod request_memory;
pub mod settings;
mod socket;
mod telemetry;

#[cfg(test)]
mod tests;
