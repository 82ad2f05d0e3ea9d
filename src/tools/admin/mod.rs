//! The tools that show and change topics, settings, users and nodes.

pub mod acls;
pub mod broker_api_versions;
pub mod cluster;
pub mod configs;
pub mod delegation_tokens;
pub mod delete_records;
pub mod features;
pub mod get_offsets;
pub mod leader_election;
pub mod log_dirs;
pub mod metadata_quorum;
pub mod nodes;
pub mod reassign_partitions;
pub mod topics;
pub mod transactions;
