//! What the group coordinator and the share coordinator call a share group's place in a partition.

use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

use super::id::uuid_text;

/// The start offset of a group that has not started with a partition. Its reset strategy selects the offset.
pub const NOT_BEGUN: i64 = -1;

/// One share group in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SharePartitionId {
    pub group_id: Arc<str>,
    pub topic_id: Uuid,
    pub partition: i32,
}

impl fmt::Display for SharePartitionId {
    /// Like Kafka's `SharePartitionKey.asCoordinatorKey`. It selects the coordinator's partition.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group_id, uuid_text(self.topic_id), self.partition)
    }
}
