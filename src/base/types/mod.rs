//! Small types and limits that all rooms share. No IO, no imports from other rooms.

pub mod blocking;
pub mod budget;
pub mod crc;
#[cfg(test)]
pub mod generated_page;
pub mod hard_links;
pub mod id;
pub mod lease;
pub mod limits;
pub mod log_levels;
pub mod log_limit;
pub mod open_files;
pub mod pace;
pub mod path_ext;
pub mod piece;
pub mod placement;
pub mod randomness;
pub mod rate;
pub mod share_partition;
pub mod task;
pub mod time;
pub mod topic_name;
pub mod vital;

pub use id::{BrokerId, LeaderEpoch, TopicIdPartition};
pub use time::{Clock, SystemClock};
