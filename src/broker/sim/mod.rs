//! Test only: a whole cluster in one process. The crates below have a room `sim` for their parts of the world. Each test
//! runs from a seed, and a failure prints the seed that repeats it.
//!
//! These traits let a test replace a part of the world:
//!
//! | trait | stands for |
//! |---|---|
//! | `types::Clock` | the wall clock. Timers use tokio's time, which tests can pause |
//! | `store::RecordStore` | a log directory |
//! | `store::io::Disk`, `DiskFile` | a folder of record files. `disk.rs` loses what was not synced |
//! | `store::quorum::QuorumStorage` | the quorum's storage |
//! | `bucket::Objects` | the bucket |
//! | `cluster::raft::network::QuorumTransport` | the network between members of the quorum |
//! | `replica::leaders::Leaders` | the network between followers and leaders |
//! | `cluster::decide::Randomness` | randomness |
//! | `coordinator::log::CoordinatorLog` | the coordinator's partitions |
//! | `api::context::Dispatch` | the broker behind a connection |
//! | `log::LogListener` | whoever follows a log's progress |
//! | `types::log_levels::Loggers` | the program's log |
//!
//! Several processes can run in one test, and stand still for some time: `types::task::Process`.

mod cluster;

use ottla_replication::sim::{Random, broker, bucket, memory_store, old_bugs};
