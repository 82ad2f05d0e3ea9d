//! Metadata from a backup have forgotten leader epochs that logs, buckets and clients still know. If a leader used one of
//! them again, or a lower one, replicas with different records would pass for equal.

use super::Decision;
use crate::cluster::metadata::format::REWINDS_SINCE;
use crate::cluster::metadata::image::{MetadataImage, Topic};
use crate::cluster::metadata::lineage::Position;
use crate::cluster::metadata::record::{PartitionState, Record};
use crate::types::{LeaderEpoch, TopicIdPartition};

/// More elections than a partition has between a backup and its restore.
const FORGOTTEN_EPOCHS: LeaderEpoch = 10_000;

/// An epoch follows the clock if it is at most so far ahead. A restore is followed by a few elections within seconds.
const NEAR_CLOCK: LeaderEpoch = 100;
const LEAST_STEP_NEAR_CLOCK: LeaderEpoch = 5;

/// The beginning of 2026.
const CLOCK_START_MS: i64 = 1_767_225_600_000;
/// These limits keep a clock that is far ahead from using up the epochs.
const MOST_CLOCK_S: i64 = 1 << 30;
const MOST_STEP_S: i64 = 1_000_000;

fn set_epoch(id: TopicIdPartition, before: &PartitionState, leader_epoch: LeaderEpoch) -> Record {
    let state = PartitionState { leader_epoch, partition_epoch: before.partition_epoch + 1, ..before.clone() };
    Record::PartitionChanged { topic_id: id.topic_id, partition: id.partition, state }
}

pub(super) fn skip(id: TopicIdPartition, before: &PartitionState, known_epoch: LeaderEpoch) -> Record {
    set_epoch(id, before, known_epoch.saturating_add(FORGOTTEN_EPOCHS))
}

fn whole_seconds(span_ms: i64, most_s: i64) -> LeaderEpoch {
    (span_ms / 1000).clamp(0, most_s) as LeaderEpoch
}

/// The lowest epoch after a restore at this time.
fn epoch_by_clock(time_ms: i64) -> LeaderEpoch {
    whole_seconds(time_ms - CLOCK_START_MS, MOST_CLOCK_S)
}

/// The first records after a restore. The same backup can be restored again, so the new epochs follow the clock.
pub fn after_restore(image: &MetadataImage, now_ms: i64) -> Vec<Record> {
    let by_clock = epoch_by_clock(now_ms);
    // For a clock that is wrong, or was so at an earlier restore.
    let restored_at_ms = Position::of(image).map_or(0, |position| position.restored_at_ms);
    let least_step = FORGOTTEN_EPOCHS + whole_seconds(now_ms - restored_at_ms, MOST_STEP_S);

    // An epoch must not run ahead of the clock without need: the restore of an older backup would then lower it.
    let next_epoch = |epoch: LeaderEpoch| {
        let follows_clock = by_clock > FORGOTTEN_EPOCHS && epoch < by_clock + NEAR_CLOCK;
        let step = if follows_clock { LEAST_STEP_NEAR_CLOCK } else { least_step };
        epoch.saturating_add(step).max(by_clock)
    };

    let partitions = image.topics().flat_map(|topic| topic.partitions_by_id());
    partitions.map(|(id, state)| set_epoch(id, state, next_epoch(state.leader_epoch))).collect()
}

/// Whether a restore has raised this epoch above those of the history that it has discarded.
fn is_raised(image: &MetadataImage, leader_epoch: LeaderEpoch) -> bool {
    image.was_restored_after(-1) && leader_epoch >= FORGOTTEN_EPOCHS
}

/// The clock has raised all epochs at least so far at the last restore.
fn epoch_by_last_restore(image: &MetadataImage) -> LeaderEpoch {
    // The restore notes its time a moment after it has raised the epochs.
    const MARGIN_MS: i64 = 60_000;

    let restored_at_ms = Position::of(image).map_or(0, |position| position.restored_at_ms);
    epoch_by_clock(restored_at_ms - MARGIN_MS)
}

/// If the partition has gone through a restore: all its records since then have at least this epoch.
pub fn restored_in(image: &MetadataImage, id: &TopicIdPartition) -> Option<LeaderEpoch> {
    let current = image.partition(id)?.leader_epoch;
    is_raised(image, current)
        .then(|| epoch_by_last_restore(image).max(FORGOTTEN_EPOCHS))
        .filter(|epoch| *epoch <= current)
}

/// Whether only a restore, which raises the epochs, can have discarded what was written in this epoch of the partition.
/// A snapshot raises none, so an epoch may have come twice if it has lasted beyond the restore's claim of the bucket.
pub fn is_told_apart(image: &MetadataImage, id: TopicIdPartition, leader_epoch: LeaderEpoch) -> bool {
    let is_before_restore = leader_epoch < epoch_by_last_restore(image);
    let was_restored = image.partition(&id).is_some_and(|state| is_raised(image, state.leader_epoch));
    was_restored && (is_before_restore || image.owner().is_restored)
}

/// The first epoch of new partitions, if the topic has gone through a restore. It may have had these partitions before,
/// and brokers and groups may still have their records and offsets. So they count as rewound.
pub(super) fn of_added_partitions(image: &MetadataImage, topic: &Topic) -> Option<LeaderEpoch> {
    let highest = topic.partitions.iter().map(|state| state.leader_epoch).max()?;
    (is_raised(image, highest) && image.format_version() >= REWINDS_SINCE).then_some(highest)
}

/// Takes the epochs that a broker has seen, at most one for each partition.
pub fn exceed(image: &MetadataImage, seen: impl IntoIterator<Item = (TopicIdPartition, LeaderEpoch)>) -> Decision<()> {
    let skips = seen.into_iter().filter_map(|(id, epoch)| {
        let state = image.partition(&id).filter(|state| state.leader_epoch < epoch)?;
        Some(skip(id, state, epoch))
    });
    Decision { records: skips.collect(), reply: () }
}
