//! What a node can tell about itself: how far its start is, why clients wait, how far groups are behind, its gauges.
//!
//! This room only reads the state of the others. It knows nothing of HTTP, and does not check who asks.

pub mod few_replicas;
pub mod gauges;
pub mod lag;
pub mod losses;
pub mod progress;
pub mod shared_addresses;
pub mod why;
