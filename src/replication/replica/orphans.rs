//! Tells the quorum what this broker has of partitions that nobody leads.

use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::manager::ReplicaManager;
use super::replicator::Replicator;
use crate::cluster::MetadataImage;
use crate::cluster::decide::log_ends::ReplicaEnd;
use crate::cluster::decide::tails::{Tail, was_left_behind};
use crate::log::LogError;
use crate::types::log_limit::LogLimit;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// How often the metadata are looked at.
const LOOK: Duration = Duration::from_millis(100);

/// How often the same is told again. A leader of the quorum that has restarted knows nothing, and may lead in the same epoch.
const AGAIN: Duration = Duration::from_secs(2);

static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

pub(super) async fn tell(replicator: &Replicator) {
    let (replicas, cluster) = (&replicator.replicas, &replicator.cluster);
    let mut told = None;
    let mut told_at = Instant::now();
    let mut seen = None;
    let mut is_quiet = true;
    loop {
        sleep(LOOK).await;
        let image = cluster.image();
        let status = cluster.quorum_status();
        // Until this process is let in, it may not have found the gaps that a repair has left.
        let own = image.broker(replicas.broker_id());
        let own = own.filter(|broker| broker.is_active() && broker.incarnation_id == cluster.incarnation_id());
        let epoch = own.map_or(-1, |broker| broker.epoch);
        // A new leader of the quorum knows nothing.
        let now = (status.leader_id, status.leader_epoch, epoch);
        if is_quiet && seen == Some((image.offset(), now)) {
            continue;
        }
        seen = Some((image.offset(), now));
        let orphans: Vec<_> = own_orphans(replicas, &image).collect();
        // A former replica that this image gives back may not be open yet. It would pass for one that has nothing.
        if orphans.iter().any(|(id, _)| replicas.partition(id.topic_id, id.partition).is_none()) {
            cluster.wait_published(image.offset()).await;
        }
        let read = ends(replicas, &image, orphans);
        // The quorum waits for a log that cannot be read, so the next round tries again.
        is_quiet = read.is_empty();
        let ends: Vec<_> = read.into_iter().flatten().collect();
        let has_ends = !ends.is_empty();
        let news = Some((now, ends));
        if !has_ends || epoch < 0 || (news == told && told_at.elapsed() < AGAIN) {
            continue;
        }
        let Some((_, ends)) = &news else { continue };
        match cluster.tell_ends(epoch, ends.clone()).await {
            Ok(()) => (told, told_at) = (news, Instant::now()),
            Err(error) => debug!(%error, "cannot tell the quorum what this broker has of partitions without a leader"),
        }
    }
}

fn own_orphans(
    replicas: &ReplicaManager,
    image: &MetadataImage,
) -> impl Iterator<Item = (TopicIdPartition, LeaderEpoch)> {
    image.topics().flat_map(|topic| {
        let states = (0..).zip(&topic.partitions);
        let own = states.filter(|(_, state)| !state.has_leader() && state.replicas.contains(&replicas.broker_id()));
        own.map(|(partition, state)| (TopicIdPartition { topic_id: topic.id, partition }, state.leader_epoch))
    })
}

/// `None` for a log that cannot be read now.
fn ends(
    replicas: &ReplicaManager,
    image: &MetadataImage,
    orphans: Vec<(TopicIdPartition, LeaderEpoch)>,
) -> Vec<Option<(ReplicaEnd, Tail)>> {
    let has_offline_directory = replicas.stores().iter().any(|store| store.offline().is_some());
    let end = |(id, leader_epoch): (TopicIdPartition, LeaderEpoch)| {
        let partition = replicas.partition(id.topic_id, id.partition);
        if partition.is_none() && has_offline_directory && image.elects_only_with_proof() {
            return Some((ReplicaEnd::offline(id, leader_epoch), Tail::default()));
        }

        let is_synced = partition.as_ref().is_some_and(|partition| partition.config().flush_messages == 1);
        let gap = partition.as_ref().and_then(|partition| partition.damage().gap_in_records());
        let committed = partition.as_ref().map_or(0, |partition| partition.lasting_high_watermark());
        let read = partition.map(|partition| last(&partition).and_then(|last| Ok((last, tail(&partition, image)?))));
        let (last, tail) = match read.transpose() {
            Ok(read) => read.unwrap_or_default(),
            Err(error) => {
                if LOG_LIMIT.pass(&id).is_some() {
                    warn!(%error, partition = %id, "cannot read how far the log goes, so its partition may wait for a leader");
                }
                return None;
            }
        };
        Some((ReplicaEnd { id, leader_epoch, last, is_synced, gap, committed }, tail))
    };
    orphans.into_iter().map(end).collect()
}

/// The epoch of the last record, and the offset after it.
pub(super) fn last(partition: &super::Partition) -> Result<Option<(LeaderEpoch, i64)>, LogError> {
    let log = partition.log();
    let end_offset = log.lasting_end_offset();
    if end_offset == 0 {
        return Ok(None);
    }
    let epoch = match log.epoch_at(end_offset - 1)? {
        Some(epoch) => epoch,
        // Retention has removed all records.
        None => log.latest_epoch()?.map_or(-1, |latest| latest.epoch),
    };
    Ok(Some((epoch, end_offset)))
}

pub(super) fn tail(partition: &super::Partition, image: &MetadataImage) -> Result<Tail, LogError> {
    let log = partition.log();
    let last_epoch = last(partition)?.map_or(-1, |(epoch, _)| epoch);
    let matched_epoch = partition.read_matched_epoch()?;
    let is_left_behind = was_left_behind(image, &partition.id(), last_epoch, matched_epoch);
    let committed = if is_left_behind { 0 } else { partition.lasting_high_watermark() };

    let mut tail = Tail {
        begins_committed: committed > log.start_offset(),
        start_offset: log.start_offset(),
        epochs: Vec::new(),
        matched_epoch,
    };

    let mut offset = (committed - 1).max(log.start_offset());
    let log_end_offset = log.lasting_end_offset();
    // Kafka's old message formats have no epochs. Nor has the copy of a compacted log before its first batch.
    let epochs_from = log.epochs()?.entries().first().map_or(i64::MAX, |first| first.start_offset).min(log_end_offset);
    if offset < epochs_from {
        tail.epochs.push((-1, epochs_from));
        offset = epochs_from;
    }

    while offset < log_end_offset
        && let Some(epoch) = log.epoch_at(offset)?
        && let Some((_, end_offset)) = log.end_offset_for_epoch(epoch)?
    {
        tail.epochs.push((epoch, end_offset.min(log_end_offset)));
        offset = end_offset.max(offset + 1);
    }
    Ok(tail)
}
