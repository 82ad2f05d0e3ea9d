//! The log of one partition: which appends are accepted, which offsets they get, and what a reader sees.
//! [`PartitionLog`] connects these rules with the store.
//!
//! This room does not know topic names, leaders or other brokers.

pub mod append;
pub mod archived;
pub mod compaction;
pub mod epochs;
#[allow(clippy::expect_used, reason = "only tests use it")]
#[cfg(any(test, feature = "testing"))]
pub mod fixtures;
mod guards;
pub mod last_markers;
pub mod partition_log;
pub mod patch;
pub mod producers;
pub mod read;
mod refused;
pub mod removal;
pub mod reopened;
pub mod repair;
mod retry_window;
pub mod saved_runs;
#[cfg(test)]
pub(crate) mod tests;
pub mod transactions;
pub mod unstable;

pub use partition_log::{Appended, LogError, LogListener, PartitionLog};
