//! APIs about the nodes of the cluster: brokers, voters, features and log directories.

pub mod alter_replica_log_dirs;
pub mod bucket_task;
pub mod console_task;
pub mod describe_cluster;
pub mod describe_log_dirs;
pub mod describe_quorum;
pub mod make_room;
pub mod node_status;
mod open_transactions;
pub mod raft_voters;
mod schemas;
pub mod unregister;
pub mod update_features;
