//! Test only: logs and replicas under faults, and the bugs that these tests must find.

pub mod bucket;
#[cfg(test)]
mod compaction;
#[allow(clippy::expect_used, reason = "only tests use it")]
pub mod lone_broker;
#[cfg(test)]
mod moves;
pub mod old_bugs;
#[cfg(test)]
mod replication;

pub use ottla_store::sim::{Random, disk, memory_store};

use std::collections::BTreeMap;
use uuid::Uuid;

use crate::cluster::metadata::record::BrokerState;
use crate::types::BrokerId;

/// A registered broker that is not fenced.
pub fn broker(id: BrokerId, incarnation: u128) -> BrokerState {
    BrokerState {
        id,
        epoch: 0,
        incarnation_id: Uuid::from_u128(incarnation),
        endpoints: Vec::new(),
        rack: None,
        features: BTreeMap::new(),
        fenced: false,
        in_controlled_shutdown: false,
        log_dirs: Vec::new(),
    }
}
