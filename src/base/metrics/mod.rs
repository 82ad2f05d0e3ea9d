//! Metrics for Prometheus: a table of all metrics, and a registry that accepts only these.
//!
//! The broker never makes a decision based on a metric.

mod buckets;
pub mod distribution;
pub mod nameless;
pub mod process;
mod rates;
#[cfg(test)]
mod reference_tests;
pub mod registry;
pub mod sampled;
pub mod scrape;
pub mod table;
pub mod topic;

pub use registry::Registry;
pub use scrape::Scrape;
pub use table::Metric;
pub use topic::TopicMetrics;
