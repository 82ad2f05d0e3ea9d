//! The compactor's way to [`confirmed_time`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::replica::clock_jumps::RetentionTime;
use crate::replica::confirmed_time::confirmed_time;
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
    last: Option<(RetentionTime, Instant)>,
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
        if self.last.as_ref().is_some_and(|(_, asked_at)| asked_at.elapsed() <= VALID_FOR) {
            return;
        }

        self.ends = partitions.iter().map(|partition| (partition.id(), partition.high_watermark())).collect();
        let asked_at = Instant::now();
        let cluster = Arc::clone(&self.cluster);
        let answer = self.runtime.spawn(async move { confirmed_time(&cluster, &replicas).await }).await;
        self.last = answer.ok().flatten().map(|time| (time, asked_at));
    }

    pub(super) fn limit_of(&self, partition: &Partition) -> Option<Limit> {
        Some(Limit { now_ms: self.last.as_ref()?.0.now_ms, end_offset: *self.ends.get(&partition.id())? })
    }

    /// See [`RetentionTime::jumped_ms`].
    pub(super) fn jumped_ms(&self, period_ms: i64) -> i64 {
        self.last.as_ref().map_or(0, |(time, _)| time.jumped_ms(period_ms))
    }

    /// The last answer for what expires after `period_ms`, with the time that has passed since.
    pub(super) fn advanced_ms(&self, period_ms: i64) -> Option<i64> {
        let (time, asked_at) = self.last.as_ref()?;
        Some(time.now_for_ms(period_ms).saturating_add(asked_at.elapsed().as_millis() as i64))
    }
}
