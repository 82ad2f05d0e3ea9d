//! Keeps the in-sync replicas of the partitions that this broker leads: asks the quorum to add followers that have caught up, and to remove those that lag (Kafka's
//! `AlterPartitionManager`).

use kafka_protocol::ResponseError;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{debug, info, warn};

use super::partition::Partition;
use super::replicator::Replicator;
use crate::cluster::decide::isr::IsrChange;
use crate::types::TopicIdPartition;

/// Changes that come within this time are one request.
const GATHER: Duration = Duration::from_millis(5);

/// Pause after a request that the quorum did not answer, or refused.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn keep(replicator: &Replicator) {
    let interval = (replicator.options.lag_time_max / 2).max(Duration::from_millis(10));
    let mut next_check = Instant::now() + interval;
    loop {
        let pending = &replicator.replicas.pending_changes.change;
        let ids = match timeout_at(next_check, pending.some()).await {
            Ok(()) => {
                sleep(GATHER).await;
                pending.take()
            }
            Err(_) => {
                next_check = Instant::now() + interval;
                let partitions = replicator.replicas.partitions();
                let is_replicated = |partition: &&Arc<Partition>| partition.leadership().replicas > 1;
                partitions.iter().filter(is_replicated).map(|partition| partition.id()).collect()
            }
        };
        if !change(replicator, ids).await {
            sleep(PAUSE).await;
        }
    }
}

/// Asks the quorum for the changes that these partitions need. `false` if it has to be asked again.
async fn change(replicator: &Replicator, ids: Vec<TopicIdPartition>) -> bool {
    let (replicas, cluster) = (&replicator.replicas, &replicator.cluster);
    let image = cluster.image();
    let own_broker_epoch = image.broker(replicas.broker_id()).map_or(-1, |broker| broker.epoch);
    let is_eligible = |id, epoch| {
        let broker = image.broker(id);
        broker.is_some_and(|broker| broker.is_active() && (epoch == -1 || epoch == broker.epoch))
    };
    let mut asked: Vec<(Arc<Partition>, IsrChange)> = Vec::new();
    for id in ids {
        let Some(partition) = replicas.partition(id.topic_id, id.partition) else { continue };
        let Some((leadership, isr)) = partition.wanted_isr(own_broker_epoch, is_eligible) else { continue };
        let change = IsrChange {
            id,
            leader_epoch: leadership.leader_epoch,
            partition_epoch: leadership.partition_epoch,
            isr: isr.into_iter().collect(),
            // Its log is what counts since its election, so there is nothing left to recover (KIP-704).
            recovered: true,
        };
        #[cfg(any(test, feature = "testing"))]
        let change = IsrChange { recovered: !crate::sim::old_bugs::OldBug::NeverRecovers.is_back(), ..change };
        asked.push((partition, change));
    }
    if asked.is_empty() {
        return true;
    }
    match cluster.change_isr(asked.iter().map(|(_, change)| change.clone()).collect()).await {
        Ok(results) => {
            let (mut changed, mut is_refused) = (0, false);
            for ((partition, change), result) in asked.iter().zip(results) {
                let (topic, index) = (partition.topic(), change.id.partition);
                match result {
                    Ok(()) => {
                        debug!(%topic, partition = index, isr = ?change.isr, "changed the in-sync replicas");
                        changed += 1;
                    }
                    Err(error) => {
                        debug!(%topic, partition = index, %error, "in-sync replicas stay as they are");
                        match error.error {
                            // An earlier question may have been accepted. The metadata will say so.
                            ResponseError::InvalidUpdateVersion
                            | ResponseError::FencedLeaderEpoch
                            | ResponseError::NewLeaderElected
                            | ResponseError::UnknownTopicId
                            | ResponseError::UnknownTopicOrPartition => {}
                            // The answer came from a node that is behind this broker.
                            ResponseError::NotController => {
                                replicas.pending_changes.change.add(change.id);
                                is_refused = true;
                            }
                            _ => {
                                partition.isr_refused();
                                is_refused = true;
                            }
                        }
                    }
                }
            }
            if changed > 0 {
                info!(partitions = changed, "changed the in-sync replicas");
            }
            !is_refused
        }
        Err(error) => {
            warn!(%error, partitions = asked.len(), "cannot change in-sync replicas; trying again");
            asked.iter().for_each(|(_, change)| replicas.pending_changes.change.add(change.id));
            false
        }
    }
}
