//! What a leader does before another one takes over: it lets the in-sync replicas copy all that it has acknowledged.
//! An election waits for its report (`cluster/controller/drains.rs`). The replicas that still lag then are disqualified:
//! they leave the ISR and the eligible replicas. That needs the quorum, so it also happens before a stop ends the quorum.

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{debug, warn};

use super::replicator::Replicator;
use super::{Partition, ReplicaManager};
use crate::cluster::Cluster;
use crate::cluster::metadata::format::DRAINS_SINCE;
use crate::cluster::metadata::record::{PartitionLeader, Replicas};
use crate::types::TopicIdPartition;

/// Producers may get errors meanwhile.
const LEAVING_PATIENCE: Duration = Duration::from_secs(1);

/// How long a stop waits for all followers.
const STOP_PATIENCE: Duration = Duration::from_secs(2);

/// How long it waits in all while a partition has no follower that could lead. Docker kills after ten seconds.
const SUCCESSOR_PATIENCE: Duration = Duration::from_secs(5);
const SUCCESSOR_CHECK: Duration = Duration::from_millis(50);

/// The follower that hangs may have led the quorum, so the first attempt can go astray. Or the quorum has stopped already.
const CONTROLLER_PATIENCE: Duration = Duration::from_secs(1);
const CONTROLLER_ATTEMPTS: usize = 3;

/// So long after the announcement, either the quorum is back, or the lease is in doubt and `acks=1` waits anyway.
const QUORUM_ENDS_WITHIN: Duration = Duration::from_secs(15);

/// Partitions in one report.
const MOST_REPORTED: usize = 10_000;

/// Call it before a stop hands the partitions over. Their next leaders then have all that `acks=1` has acknowledged.
pub async fn before_stop(replicas: &ReplicaManager, cluster: &Cluster) {
    let began = Instant::now();
    replicas.pending_changes.is_stopping.store(true, Ordering::SeqCst);
    // Later writes are acknowledged only when no replica lags.
    let with_end = |partition: &Arc<Partition>| (Arc::clone(partition), partition.acks_1_end());
    let partitions: Vec<_> = replicas.partitions().iter().map(with_end).collect();

    // After an error, another broker leads already.
    let drains = partitions.iter().map(|(partition, _)| partition.drain(partition.leadership().leader_epoch));
    let _ = timeout(STOP_PATIENCE, join_all(drains)).await;
    let awaits_successor = || partitions.iter().any(|(partition, end)| partition.awaits_successor(*end));
    while awaits_successor() && began.elapsed() < SUCCESSOR_PATIENCE {
        sleep(SUCCESSOR_CHECK).await;
    }

    let mut lagging = Vec::new();
    for (partition, end) in &partitions {
        let replicas = partition.to_disqualify(*end);
        if !replicas.is_empty() {
            partition.stop_committing_alone(&replicas);
            lagging.push((partition.id(), replicas));
        }
    }
    let Some((first, _)) = lagging.first() else { return };

    let outcome = match disqualify(cluster, &lagging).await {
        true => "they will not lead. A partition without another replica in sync waits for this broker",
        false => {
            "no controller has noted it. Start those brokers only when this one is ready again, or the writes can be lost"
        }
    };
    warn!(
        partitions = lagging.len(),
        first_topic = cluster.image().topic_name(&first.topic_id).map_or("", |name| &**name),
        first_partition = first.partition,
        "other replicas lack this broker's newest acks=1 writes, and {outcome}"
    );
}

/// Whether the controller has noted all.
async fn disqualify(cluster: &Cluster, lagging: &[(TopicIdPartition, Replicas)]) -> bool {
    #[cfg(any(test, feature = "testing"))]
    if crate::sim::old_bugs::OldBug::LaggingSuccessor.is_back() {
        return true;
    }
    // Older versions let the last member of the ISR lead again, even if it returns from a backup.
    if cluster.image().format_version() < DRAINS_SINCE {
        return false;
    }

    let mut chunks = lagging.chunks(MOST_REPORTED).peekable();
    let mut failures = 0;
    while let Some(chunk) = chunks.peek()
        && failures < CONTROLLER_ATTEMPTS
    {
        match timeout(CONTROLLER_PATIENCE, cluster.disqualify(chunk.to_vec())).await {
            Ok(Ok(offset)) => {
                chunks.next();
                // The note for a rollback to Kafka is made from this node's metadata.
                let _ = timeout(CONTROLLER_PATIENCE, cluster.wait_published(offset)).await;
            }
            Ok(Err(_)) | Err(_) => failures += 1,
        }
    }
    chunks.peek().is_none()
}

/// For a broker that is about to give these partitions up by itself, because its disk is full or has a damaged record.
/// Returns those whose next leader may still lack acknowledged writes.
pub(super) async fn before_leaving(replicator: &Replicator, ids: &[TopicIdPartition]) -> Vec<TopicIdPartition> {
    let replicas = &replicator.replicas;
    let drain = |id: &TopicIdPartition| {
        let partition = replicas.partition(id.topic_id, id.partition)?;
        let leadership = partition.check_leader(-1).ok()?;
        // No follower can read from a disk that hangs.
        let is_stalled = replicas.pending_changes.stalled.has(partition.log());
        (!is_stalled).then_some(async move {
            let is_drained = timeout(LEAVING_PATIENCE, partition.drain(leadership.leader_epoch)).await == Ok(Ok(()));
            (!is_drained && !partition.lagging(partition.acks_1_end()).is_empty()).then(|| partition.id())
        })
    };
    join_all(ids.iter().filter_map(drain)).await.into_iter().flatten().collect()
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
                draining.extend(pending.take().into_iter().map(|leader| before_election(replicator, leader)));
            }
            Some(ended) = batches.next() => report(&replicator.cluster, ended.into_iter().flatten().collect()).await,
        }
    }
}

/// Disqualifies the eligible replicas that lack `acks=1` writes, if a write waits for that or the quorum ends.
pub(super) async fn keep_elr_complete(Replicator { replicas, cluster, .. }: &Replicator) {
    let pending = &replicas.pending_changes;
    let mut quorum_is_gone_at = None;

    loop {
        tokio::select! {
            // After a failure, the write asks again.
            () = pending.disqualify.some() => {
                let ids = pending.disqualify.take().into_iter();
                let partitions: Vec<_> = ids.filter_map(|id| replicas.partition(id.topic_id, id.partition)).collect();
                disqualify_eligible(cluster, &partitions).await;
            }
            () = pending.quorum_ends.notified() => {
                pending.is_quorum_ending.store(true, Ordering::SeqCst);
                quorum_is_gone_at = Some(Instant::now() + QUORUM_ENDS_WITHIN);
                if disqualify_eligible(cluster, &replicas.partitions()).await {
                    // An empty request tells the controller that this broker is done.
                    let _ = timeout(CONTROLLER_PATIENCE, cluster.disqualify(Vec::new())).await;
                }
            }
            () = sleep_until(quorum_is_gone_at.unwrap_or_else(Instant::now)), if quorum_is_gone_at.is_some() => {
                pending.is_quorum_ending.store(false, Ordering::SeqCst);
                quorum_is_gone_at = None;
            }
        }
    }
}

async fn disqualify_eligible(cluster: &Cluster, partitions: &[Arc<Partition>]) -> bool {
    let lagging = partitions.iter().map(|one| (one.id(), one.lagging_eligible(one.acks_1_end())));
    let lagging: Vec<_> = lagging.filter(|(_, replicas)| !replicas.is_empty()).collect();
    disqualify(cluster, &lagging).await
}

/// Also returns the eligible replicas that lag. The successor could not tell that they lack acknowledged writes.
async fn before_election(replicator: &Replicator, leader: PartitionLeader) -> Option<(PartitionLeader, Replicas)> {
    let (id, leader_epoch) = leader;
    let Some(partition) = replicator.replicas.partition(id.topic_id, id.partition) else {
        return Some((leader, Replicas::new()));
    };

    partition.drain(leader_epoch).await.ok()?;
    partition.require_complete_elr();
    Some((leader, partition.lagging_eligible(partition.acks_1_end())))
}

/// If this fails, the controller announces its elections again.
async fn report(cluster: &Cluster, drained: Vec<(PartitionLeader, Replicas)>) {
    let lagging = drained.iter().filter(|(_, replicas)| !replicas.is_empty());
    let lagging: Vec<_> = lagging.map(|((id, _), replicas)| (*id, replicas.clone())).collect();
    if !lagging.is_empty() && !disqualify(cluster, &lagging).await {
        return debug!("cannot tell the controller which replicas lag");
    }

    if let Err(error) = cluster.report_drained(drained.into_iter().map(|(leader, _)| leader).collect()).await {
        debug!(%error, "cannot tell the controller that partitions are ready for an election");
    }
}
