//! The tools that produce and consume records.

pub mod console_consumer;
pub mod console_producer;
pub mod consumer_perf;
pub mod e2e_latency;
pub mod line_reader;
pub mod message_formatter;
pub mod producer_perf;
pub mod schema_console;
pub mod throttle;
pub mod verifiable_consumer;
pub mod verifiable_producer;
