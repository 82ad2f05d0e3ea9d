//! The compactor's way to [`confirmed_time_ms`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::replica::confirmed_time::confirmed_time_ms;
use crate::replica::{Partition, ReplicaManager};
use crate::types::TopicIdPartition;

/// An answer takes half a second in a cluster, so it serves for many partitions.
const VALID_FOR: Duration = Duration::from_secs(5);

/// Later records must stay, because their topic may not be compacted any more.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    pub now_ms: i64,
    pub end_offset: i64,
}

pub struct ConfirmedTime {
    cluster: Arc<Cluster>,
    /// The compactor's own runtime has no sockets.
    runtime: Handle,
    /// The last answer, and when it was asked for.
    last: Option<(i64, Instant)>,
    /// The high watermarks at that time.
    ends: HashMap<TopicIdPartition, i64>,
}

impl ConfirmedTime {
    pub fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, runtime: Handle::current(), last: None, ends: HashMap::new() }
    }

    pub(super) fn forget(&mut self) {
        self.last = None;
    }

    /// Asks again if the last answer is old.
    pub(super) async fn renew(&mut self, replicas: Arc<ReplicaManager>, partitions: &[Arc<Partition>]) {
        if self.last.is_some_and(|(_, asked_at)| asked_at.elapsed() <= VALID_FOR) {
            return;
        }

        self.ends = partitions.iter().map(|partition| (partition.id(), partition.high_watermark())).collect();
        let asked_at = Instant::now();
        let cluster = Arc::clone(&self.cluster);
        let answer = self.runtime.spawn(async move { confirmed_time_ms(&cluster, &replicas).await }).await;
        self.last = answer.ok().flatten().map(|time_ms| (time_ms, asked_at));
    }

    pub(super) fn limit_of(&self, partition: &Partition) -> Option<Limit> {
        Some(Limit { now_ms: self.last?.0, end_offset: *self.ends.get(&partition.id())? })
    }

    /// The last answer, with the time that has passed since.
    pub(super) fn advanced_ms(&self) -> Option<i64> {
        self.last.map(|(time_ms, asked_at)| time_ms.saturating_add(asked_at.elapsed().as_millis() as i64))
    }
}
