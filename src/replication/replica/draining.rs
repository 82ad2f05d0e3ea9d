//! A leader's part in an election that deposes it: it lets the in-sync replicas copy all that it has acknowledged, and
//! tells the controller (`cluster/controller/drains.rs`).

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::time::Duration;
use tokio::time::timeout;
use tracing::debug;

use super::replicator::Replicator;
use crate::types::TopicIdPartition;

/// Producers may get errors meanwhile.
const LEAVING_PATIENCE: Duration = Duration::from_secs(1);

/// Partitions in one report.
const MOST_REPORTED: usize = 10_000;

/// For a broker that is about to give these partitions up by itself, because its disk is full or has a damaged record.
pub(super) async fn before_leaving(replicator: &Replicator, ids: &[TopicIdPartition]) {
    let replicas = &replicator.replicas;
    let drain = |id: &TopicIdPartition| {
        let partition = replicas.partition(id.topic_id, id.partition)?;
        let leadership = partition.check_leader(-1).ok()?;
        // No follower can read from a disk that hangs.
        let is_stalled = replicas.pending_changes.stalled.has(partition.log());
        (!is_stalled).then_some(async move { partition.drain(leadership.leader_epoch).await })
    };
    let _ = timeout(LEAVING_PATIENCE, join_all(ids.iter().filter_map(drain))).await;
}

pub(super) async fn keep(replicator: &Replicator) {
    let pending = &replicator.replicas.pending_changes.drain;
    // One slow follower must not hold up the elections of other partitions.
    let mut draining = FuturesUnordered::new();

    loop {
        let mut batches = draining.by_ref().ready_chunks(MOST_REPORTED);
        tokio::select! {
            biased;
            () = pending.some() => {
                for (id, leader_epoch) in pending.take() {
                    draining.push(async move {
                        if let Some(partition) = replicator.replicas.partition(id.topic_id, id.partition) {
                            partition.drain(leader_epoch).await.ok()?;
                        }
                        Some((id, leader_epoch))
                    });
                }
            }
            Some(ended) = batches.next() => {
                if let Err(error) = replicator.cluster.report_drained(ended.into_iter().flatten().collect()).await {
                    debug!(%error, "cannot tell the controller that partitions are ready for an election");
                }
            }
        }
    }
}
