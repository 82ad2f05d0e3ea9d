//! What the quorum's leader does, as Kafka's active controller: it decides on requests, and watches brokers and leaders.

pub(super) mod balance;
pub mod config_rules;
pub mod decide;
pub(super) mod orphans;
pub mod placement;
pub(super) mod propose;
pub(super) mod sessions;
pub(super) mod telemetry;
