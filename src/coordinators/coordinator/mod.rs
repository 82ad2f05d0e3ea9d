//! Coordinators keep state that a group of clients shares: in memory, and as records of an internal topic
//! (`__consumer_offsets`, `__share_group_state`).
//!
//! ```text
//! request or timer -> decide (pure, on the shard's state) -> append (one batch at a time per partition) -> commit -> reply
//! ```
//!
//! A **shard** is one partition of the internal topic that this broker leads. Each runs in one task. A coordinator
//! answers after its records are committed, except where Kafka answers at once (at the end of a join phase).

pub mod internal_topic;
pub mod leadership;
pub mod log;
#[cfg(test)]
pub mod memory_log;
pub mod records;
pub mod replica_log;
pub mod runtime;
pub mod timers;

/// The partition of an internal topic that keeps a key. Kafka's rule: the absolute value of Java's `String.hashCode`, modulo the number of partitions.
pub fn partition_for(key: &str, partition_count: i32) -> i32 {
    let hash = key.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    hash.checked_abs().unwrap_or(0) % partition_count.max(1)
}
