//! What the quorum's leader does, as Kafka's active controller: it proposes decisions, and watches brokers and leaders.

pub(super) mod balance;
pub mod config_rules;
pub(super) mod drains;
pub mod drops;
pub mod leaderless;
pub(super) mod observations;
pub(super) mod orphans;
pub(super) mod pace;
pub(super) mod propose;
mod seats;
pub(super) mod sessions;
mod starts;
pub(super) mod telemetry;
pub(super) mod voters;
