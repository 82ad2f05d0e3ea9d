//! APIs about the nodes of the cluster: brokers, voters, features and log directories.

pub mod alter_replica_log_dirs;
pub mod calls;
pub mod describe_cluster;
pub mod describe_log_dirs;
pub mod describe_quorum;
pub mod raft_voters;
pub mod unregister;
pub mod update_features;
