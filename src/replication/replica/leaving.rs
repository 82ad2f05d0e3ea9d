//! Leaves the in-sync replicas of partitions whose records this broker cannot store, because the log directory is full. Others lead then, and no write waits for this
//! broker. It follows as soon as it can store records again. If it may have lost records, it does not stay eligible as leader either.
//!
//! A full leader stays if `min.insync.replicas` needs it.

use std::collections::{HashMap, HashSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use super::draining;
use super::replicator::Replicator;
use crate::cluster::decide::losses::Losses;
use crate::types::TopicIdPartition;

/// Partitions that come within this time are one request.
const GATHER: Duration = Duration::from_millis(5);

/// Pause after a request that the quorum did not answer.
const PAUSE: Duration = Duration::from_millis(100);

/// A leader leaves once in this time. If the disks of all replicas are full, the leader would change with each write otherwise.
const ONCE_IN: Duration = Duration::from_secs(60);

/// A leader keeps its partition if damage that the scrub has found is mended within this time.
const MENDED_WITHIN: Duration = Duration::from_secs(1);

pub(super) async fn keep(replicator: &Replicator) {
    let pending = &replicator.replicas.pending_changes.leave;
    let mut left: HashMap<TopicIdPartition, Instant> = HashMap::new();
    loop {
        pending.some().await;
        sleep(GATHER).await;
        left.retain(|_, at| at.elapsed() < ONCE_IN);
        let mut ids = pending.take();
        ids.retain(|id| !keeps_leading(replicator, id, left.contains_key(id)));
        if ids.is_empty() {
            continue;
        }

        // Followers can still read from a full disk. One that hangs leaves the ISR in time.
        let undrained: HashSet<_> = draining::before_leaving(replicator, &ids).await.into_iter().collect();
        ids.retain(|id| !undrained.contains(id));
        undrained.into_iter().for_each(|id| pending.add(id));
        if ids.is_empty() {
            sleep(PAUSE).await;
            continue;
        }

        match replicator.cluster.leave_isr(ids.clone()).await {
            Ok(partitions) => {
                let now = Instant::now();
                left.extend(ids.into_iter().map(|id| (id, now)));
                if partitions > 0 {
                    warn!(
                        partitions,
                        "this broker cannot store records, so other replicas lead; it follows when it can"
                    );
                }
            }
            Err(error) => {
                warn!(%error, partitions = ids.len(), "cannot leave the in-sync replicas; trying again");
                ids.into_iter().for_each(|id| pending.add(id));
                sleep(PAUSE).await;
            }
        }
    }
}

/// Below `min.insync.replicas`, the next leader could commit nothing either. It could not even show the newest committed
/// records, because a follower's high watermark is behind.
fn keeps_leading(replicator: &Replicator, id: &TopicIdPartition, has_just_left: bool) -> bool {
    let Some(partition) = replicator.replicas.partition(id.topic_id, id.partition) else { return false };
    let Ok(leadership) = partition.check_leader(-1) else { return false };

    has_just_left || partition.is_needed_for_min_isr(leadership.in_sync.saturating_sub(1))
}

/// Tells the quorum which replicas may have lost records.
pub(super) async fn confess(replicator: &Replicator) {
    let pending = &replicator.replicas.pending_changes.lost;
    loop {
        pending.some().await;
        sleep(GATHER).await;
        let mut damaged = pending.take();
        // An only replica gets its records from the bucket, and nobody else could lead.
        let image = replicator.cluster.image();
        damaged.retain(|id| image.partition(id).is_none_or(|state| state.replicas.len() > 1));
        // It cannot wait for those that stay undrained: no follower gets past a damaged record.
        draining::before_leaving(replicator, &damaged).await;
        match replicator.cluster.report_losses(Losses { damaged: damaged.clone(), ..Losses::default() }).await {
            Ok(0) => {}
            Ok(partitions) => {
                error!(partitions, "this broker may have lost records, so other replicas lead; it copies them again");
            }
            Err(error) => {
                warn!(%error, partitions = damaged.len(), "cannot tell the quorum that records may be lost; trying again");
                damaged.into_iter().for_each(|id| pending.add(id));
                sleep(PAUSE).await;
            }
        }
    }
}

/// As [`confess`], for damage that the followers have passed. So a leader can wait until they have all its writes.
pub(super) async fn confess_scrubbed(replicator: &Replicator) {
    let (replicas, pending) = (&replicator.replicas, &replicator.replicas.pending_changes);
    let is_damaged =
        |id: &TopicIdPartition| replicas.partition(id.topic_id, id.partition).is_some_and(|one| !one.is_mended());
    // These leave even if they are mended meanwhile: a drain lasts for the whole leader epoch.
    let mut leaving: Vec<TopicIdPartition> = Vec::new();

    loop {
        if leaving.is_empty() {
            pending.scrubbed.some().await;
        }
        let found = pending.scrubbed.take();
        sleep(MENDED_WITHIN).await;
        leaving.extend(found.into_iter().filter(is_damaged));

        let undrained: HashSet<_> = draining::before_leaving(replicator, &leaving).await.into_iter().collect();
        leaving.extract_if(.., |id| !undrained.contains(id)).for_each(|id| pending.lost.add(id));
    }
}

/// Lets followers lead that have a longer log. Their next fetch repeats a request that fails.
pub(super) async fn give_way(replicator: &Replicator) {
    let pending = &replicator.replicas.pending_changes.give_way;
    loop {
        pending.some().await;
        sleep(GATHER).await;

        let image = replicator.cluster.image();
        let mut ids = pending.take();
        ids.retain(|id| image.partition(id).is_some_and(|state| state.leader == replicator.replicas.broker_id()));
        if ids.is_empty() {
            continue;
        }

        // It must not stay eligible either: the follower's additional records may be acknowledged.
        match replicator.cluster.report_losses(Losses { damaged: ids, ..Losses::default() }).await {
            Ok(0) => {}
            Ok(partitions) => {
                info!(partitions, "other replicas have more than this broker had at its start, so they lead")
            }
            Err(error) => warn!(%error, "cannot let replicas with more records lead; trying again"),
        }
    }
}
