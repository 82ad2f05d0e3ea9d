//! The tools that need no running cluster.

pub mod dump_log;
pub mod storage;
pub mod zookeeper;
