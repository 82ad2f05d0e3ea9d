//! The coordinators of groups, share groups and transactions. See `ARCHITECTURE.md`.

use ottla_base::{client, config, metrics, protocol, types};
use ottla_replication::{bucket, cluster, log, peers, replica};
use ottla_store as store;

#[cfg(test)]
use ottla_base::security;

pub mod coordinator;
pub mod group;
pub mod share;
#[cfg(any(test, feature = "testing"))]
mod sim;
pub mod transaction;
