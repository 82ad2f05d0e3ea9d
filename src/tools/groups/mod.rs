//! The tools for consumer groups, share groups and streams groups.

pub mod consumer_groups;
pub mod share_groups;
mod states;
pub mod streams_groups;
