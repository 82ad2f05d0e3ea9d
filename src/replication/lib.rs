//! Replicated partitions, and the metadata that says who has them. See `ARCHITECTURE.md`.

use ottla_base::{client, config, metrics, protocol, security, types};
use ottla_store as store;

pub mod archive;
pub mod bucket;
pub mod cluster;
pub mod log;
pub mod peers;
pub mod replica;
#[cfg(any(test, feature = "testing"))]
pub mod sim;
