//! APIs by which clients push their metrics (KIP-714).

pub mod client_metrics;
pub mod get_telemetry_subscriptions;
pub mod push_telemetry;
