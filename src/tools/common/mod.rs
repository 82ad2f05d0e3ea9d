//! What several tools share.

pub mod connect;
pub mod coordinator_records;
pub mod fault;
pub mod interrupt;
pub mod java;
pub mod json;
pub mod progress;
pub mod terminal;
pub mod times;
pub mod topic_ids;
pub mod wait;
