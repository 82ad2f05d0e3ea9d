//! The metadata quorum: Raft, its storage, its members and their elections. Decides nothing about topics or brokers.

pub(super) mod addresses;
pub(super) mod broker_messages;
pub(super) mod catch_up;
pub(crate) mod clocks;
pub(super) mod contacts;
pub(super) mod early_users;
pub(super) mod elect;
pub(super) mod elsewhere;
pub(super) mod feed;
pub(super) mod form;
#[cfg(test)]
mod founding_tests;
pub(super) mod identity;
pub(super) mod inheritance;
#[cfg(test)]
mod kill_tests;
pub(super) mod majority;
pub(super) mod members;
pub(super) mod observer;
pub(super) mod pulse;
pub mod quorum_id;
#[cfg(test)]
mod quorum_tests;
#[allow(clippy::unwrap_used, clippy::expect_used, reason = "only tests use it")]
#[cfg(any(test, feature = "testing"))]
pub mod quorum_world;
pub mod raft;
pub(super) mod reconfigure;
#[cfg(test)]
mod restore_tests;
pub(super) mod restored;
pub(super) mod rollback;
pub(super) mod status;
pub mod storage;
pub(super) mod unproven;
#[cfg(test)]
mod unproven_tests;
pub mod versions;
#[cfg(test)]
mod voters_tests;
pub(super) mod witness;
