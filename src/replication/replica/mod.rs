//! This broker's partitions: who leads them, how far consumers may read, and who waits for what. The only room that
//! uses both the metadata image and the logs.

pub mod archiving;
mod arrivals;
pub(crate) mod ask_leader;
mod chosen;
pub mod clock_jumps;
pub mod compactor;
mod comparison;
pub mod confirmed_time;
pub mod copy_gate;
mod cut_off;
pub mod deleted_batches;
pub mod draining;
mod fetcher;
pub mod followers;
pub mod gap_causes;
mod gathered;
pub(crate) mod handover;
pub mod holes;
mod in_sync;
pub mod leaders;
mod leaving;
pub mod manager;
pub mod mender;
mod orphans;
pub mod partition;
pub mod pending_changes;
pub mod produced;
pub mod removals;
pub mod reopening;
pub mod replicator;
pub mod rows;
pub mod scrub;
pub mod space;
pub mod stalls;
pub mod suspect_runs;
pub mod throttle;
pub mod truncated;
pub mod usage;
pub mod waiters;

pub use chosen::Chosen;
pub use manager::ReplicaManager;
pub use partition::Partition;
