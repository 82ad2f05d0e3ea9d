//! Changes of a partition's archive. Only its current leader makes them, so two leaders never both add segments.

use kafka_protocol::error::ResponseError;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

use super::brokers::check_epoch;
use super::{ApiError, Decision};
use crate::bucket::segment::Segment;
use crate::cluster::metadata::archive::{ARCHIVES_SINCE, Archive, Chain, REBUILDS_SINCE};
use crate::cluster::metadata::image::{Configs, MetadataImage};
use crate::cluster::metadata::record::{ConfigResource, PartitionState, Record, ResourceKind};
use crate::cluster::metadata::{doubted_numbers, once_compacted, purged_ends, rebuilt_numbers, uncopied_ends};
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ArchiveRequest {
    pub id: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    /// The log start moves up to here.
    pub start_offset: i64,
    pub change: ArchiveChange,
}

/// Append only: the order is part of the format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ArchiveChange {
    /// Uploaded segments, from `oldest` to `newest`. They follow the archive's chain if they have its `first_number`.
    /// Otherwise they replace it.
    Commit(Box<Chain>),
    /// Only the log start moves. With the segment that it lies in, if that is known.
    Trim(Option<Segment>),
    /// No segment is needed any more.
    Clear,
    /// A tiered chain with the same records or more, in the place of one that has lost objects. It may take in segments
    /// that only later metadata knew, so their numbers must not come again. See also [`uncopied_ends`].
    Rebuild { chain: Box<Chain>, highest_number: u64, purged_end: i64, uncopied_end: i64 },
    /// As `Commit`, for tiered segments that may lack tombstones below `purged_end` ([`purged_ends`]).
    CommitCompacted { chain: Box<Chain>, purged_end: i64 },
    /// As `Trim`, with the archive's number when the segment was found. A later rebuild may have replaced it.
    TrimChain { oldest: Segment, number: u64 },
}

impl ArchiveChange {
    /// The format version that first had it.
    pub fn since(&self) -> u8 {
        match self {
            Self::Commit(_) | Self::Trim(_) | Self::Clear => ARCHIVES_SINCE,
            Self::Rebuild { .. } | Self::CommitCompacted { .. } | Self::TrimChain { .. } => REBUILDS_SINCE,
        }
    }

    fn purged_end(&self) -> i64 {
        match self {
            Self::Commit(_) | Self::Trim(_) | Self::TrimChain { .. } | Self::Clear => 0,
            Self::Rebuild { purged_end, .. } | Self::CommitCompacted { purged_end, .. } => *purged_end,
        }
    }
}

pub fn change(
    image: &MetadataImage,
    broker_id: BrokerId,
    broker_epoch: i64,
    request: &ArchiveRequest,
) -> Decision<Result<(), ApiError>> {
    let id = request.id;
    let before = image.archive(&id).map(|archive| Archive::clone(archive)).unwrap_or_default();
    match check_leader(image, broker_id, broker_epoch, request).and_then(|()| changed(image, &before, request)) {
        Ok(after) if after != before => {
            after.invariants(&before);
            // It ends with its chain: without one, an unclean election can give these offsets to other records.
            let tiered_end = after.tiered().map_or(0, Chain::end_offset);
            let purged_end = purged_ends::get(image, id).max(request.change.purged_end()).min(tiered_end);

            let mut records = Vec::from_iter(purged_ends::set(image, id, purged_end));
            let mut uncopied_end = uncopied_ends::get(image, id);
            if let ArchiveChange::Rebuild { uncopied_end: new_end, .. } = request.change {
                records.extend(rebuilt_numbers::set(image, id, after.number));
                uncopied_end = new_end;
            }
            let has_uncopied = after.tiered().is_some() && after.start_offset < uncopied_end;
            records.extend(uncopied_ends::set(image, id, if has_uncopied { uncopied_end } else { 0 }));
            records.push(Record::ArchiveChanged { id, archive: Arc::new(after) });
            Decision { records, reply: Ok(()) }
        }
        other => Decision::unchanged(other.map(drop)),
    }
}

/// What must be committed together with the deletion of a topic.
pub(super) fn forget_notes(image: &MetadataImage, topic_id: Uuid) -> impl Iterator<Item = Record> {
    let count = image.topic_by_id(&topic_id).map_or(0, |topic| topic.partition_count());
    let ids = (0..count).map(move |partition| TopicIdPartition { topic_id, partition });
    let forget = move |id| {
        [purged_ends::set(image, id, 0), rebuilt_numbers::set(image, id, 0), uncopied_ends::set(image, id, 0)]
    };
    ids.flat_map(forget).flatten().chain(doubted_numbers::forget(image, Some(topic_id)))
}

/// What must be committed together with these changes of configurations. If a topic stays in the bucket after all, its
/// replicas evict again. A new leader epoch refuses a [`ArchiveChange::Clear`] that is still on its way. It also
/// refuses a [`ArchiveChange::Trim`] by a retention that has been raised since.
pub(super) fn fence_clearing(image: &MetadataImage, records: &[Record]) -> Vec<Record> {
    let staying: Vec<_> = records.iter().filter_map(|record| may_stay_in_bucket(image, record)).collect();
    if staying.is_empty() {
        return Vec::new();
    }

    let is_concerned = |id: &TopicIdPartition, archive: &Archive| {
        let name = image.topic_name(&id.topic_id);
        staying.iter().any(|(resource, key)| {
            // A whole log has its retention on the disk. A new epoch would make the coordinators load theirs again.
            let may_count = archive.tiered().is_some() || !key.contains("retention");
            may_count && (resource.kind == ResourceKind::Broker || name == Some(&resource.name))
        })
    };
    let fence = |id: &TopicIdPartition| {
        let mut state = image.partition(id).filter(|state| state.has_leader())?.clone();
        state.leader_epoch += 1;
        state.partition_epoch += 1;
        Some(Record::PartitionChanged { topic_id: id.topic_id, partition: id.partition, state })
    };
    // Also without a chain: a request that was sent twice could clear the next one.
    let archived = image.archives().filter(|(id, archive)| is_concerned(id, archive));
    archived.filter_map(|(id, _)| fence(id)).collect()
}

/// The topic or broker and the key, if this record may take back a reason for records to leave the bucket.
fn may_stay_in_bucket<'a>(image: &MetadataImage, record: &'a Record) -> Option<(&'a ConfigResource, &'a str)> {
    let Record::ConfigChanged { resource, key, value } = record else { return None };
    let before = image.configs(resource).and_then(|configs| configs.get(key));
    let is_changed = before != value.as_ref();
    let value = value.as_deref().unwrap_or_default().trim();
    let takes_back = match (resource.kind, &**key) {
        (ResourceKind::Topic, "cleanup.policy") | (ResourceKind::Broker, "log.cleanup.policy") => {
            !has_compact(value) || !value.contains("delete")
        }
        (ResourceKind::Topic, "retention.ms" | "retention.bytes")
        | (ResourceKind::Broker, "log.retention.ms" | "log.retention.bytes") => {
            !before.is_some_and(|before| is_lowered(before, value))
        }
        (ResourceKind::Topic, "remote.storage.enable") => !value.eq_ignore_ascii_case("false"),
        (ResourceKind::Topic, "remote.log.delete.on.disable") => !value.eq_ignore_ascii_case("true"),
        _ => false,
    };
    (is_changed && takes_back).then_some((resource, &**key))
}

/// A negative retention has no limit.
fn is_lowered(before: &str, after: &str) -> bool {
    let limit = |text: &str| text.trim().parse().ok().map(|number: i64| u64::try_from(number).unwrap_or(u64::MAX));
    limit(before).zip(limit(after)).is_some_and(|(before, after)| after < before)
}

fn check_leader(
    image: &MetadataImage,
    broker_id: BrokerId,
    broker_epoch: i64,
    request: &ArchiveRequest,
) -> Result<(), ApiError> {
    check_epoch(image, broker_id, broker_epoch)?;
    let state = image.partition(&request.id).ok_or(ApiError::bare(ResponseError::UnknownTopicOrPartition))?;
    if (state.leader, state.leader_epoch) != (broker_id, request.leader_epoch) {
        return Err(ApiError::new(ResponseError::NotLeaderOrFollower, "the partition has a new leader epoch"));
    }
    Ok(())
}

fn changed(image: &MetadataImage, before: &Archive, request: &ArchiveRequest) -> Result<Archive, ApiError> {
    let mut after = Archive { start_offset: before.start_offset.max(request.start_offset), ..before.clone() };
    match &request.change {
        ArchiveChange::Commit(new) | ArchiveChange::CommitCompacted { chain: new, .. } => {
            after.chain = Some(committed(image, before, request, new)?);
            after.number += 1;
        }
        ArchiveChange::Trim(None) => {}
        ArchiveChange::TrimChain { number, .. } if *number < rebuilt_numbers::get(image, request.id) => {}
        ArchiveChange::Trim(Some(oldest)) | ArchiveChange::TrimChain { oldest, .. } => {
            if let Some(chain) = &mut after.chain
                && oldest.number >= chain.first_number
                && (chain.oldest.end_offset..=after.start_offset).contains(&oldest.base_offset)
            {
                chain.oldest = *oldest;
            }
        }
        ArchiveChange::Clear => {
            // The leader has not asked such a replica whether it has the archived records.
            let has_new_replica = |state: &PartitionState| state.adding().iter().any(|id| !state.isr.contains(id));
            let must_keep_records = before.tiered().is_some() && !is_deleted_on_disable(image, &request.id);
            if must_keep_records && image.partition(&request.id).is_some_and(has_new_replica) {
                return Err(outdated());
            }
            after.chain = None;
        }
        ArchiveChange::Rebuild { chain, highest_number, .. } => {
            let newest = chain.newest.segment;
            let is_current = (newest.number, newest.leader_epoch) == (before.number, request.leader_epoch);
            let covers_all = chain.oldest.base_offset <= after.start_offset && newest.end_offset >= before.end_offset();
            if !is_current || !covers_all {
                return Err(outdated());
            }
            after.chain = Some(**chain);
            after.number = before.number.max(*highest_number).saturating_add(1);
        }
    }
    after.chain.take_if(|chain| chain.end_offset() <= after.start_offset);
    if after.chain.is_none() && after != *before {
        // Segments that are on their way would follow deleted ones.
        after.number = before.number + 1;
    }
    Ok(after)
}

fn outdated() -> ApiError {
    ApiError::new(ResponseError::InvalidUpdateVersion, "the archive has changed meanwhile")
}

fn committed(
    image: &MetadataImage,
    before: &Archive,
    request: &ArchiveRequest,
    new: &Chain,
) -> Result<Chain, ApiError> {
    if (new.oldest.number, new.oldest.leader_epoch) != (before.number, request.leader_epoch) {
        return Err(outdated());
    }
    if let Some(chain) = before.chain.filter(|chain| chain.first_number == new.first_number) {
        let max_timestamp_ms = chain.max_timestamp_ms.max(new.max_timestamp_ms);
        let longer = Chain { oldest: chain.oldest, whole: chain.whole, max_timestamp_ms, ..*new };
        return (new.oldest.base_offset == chain.end_offset()).then_some(longer).ok_or_else(outdated);
    }
    let topic = image.topic_name(&request.id.topic_id).map(|name| ConfigResource::topic(Arc::clone(name)));
    let is_compacted = topic.and_then(|topic| image.configs(&topic)).is_some_and(|configs| compacts(configs));
    let has_start = new.oldest.base_offset <= before.start_offset.max(request.start_offset);
    // Records that are only in the bucket cannot have been uploaded again.
    let may_replace = before.tiered().is_none() && has_start && (new.whole.is_some() || !is_compacted);
    may_replace.then_some(*new).ok_or_else(outdated)
}

/// Whether only those records of the partition will stay that are on the disks of its replicas.
pub(crate) fn is_deleted_on_disable(image: &MetadataImage, id: &TopicIdPartition) -> bool {
    let topic = image.topic_name(&id.topic_id).map(|name| ConfigResource::topic(Arc::clone(name)));
    let Some(configs) = topic.and_then(|topic| image.configs(&topic)) else { return false };
    let has = |key: &str, wanted: &str| configs.get(key).is_some_and(|value| value.trim().eq_ignore_ascii_case(wanted));
    image.archive(id).is_some() && has("remote.log.delete.on.disable", "true") && has("remote.storage.enable", "false")
}

fn compacts(configs: &Configs) -> bool {
    configs.get("cleanup.policy").is_some_and(|policy| has_compact(policy))
}

fn has_compact(policy: &str) -> bool {
    policy.split(',').any(|one| one.trim() == "compact")
}

fn asks_for_tiering(configs: &Configs) -> bool {
    let is_limited = |key: &str| configs.get(key).is_some_and(|limit| !limit.trim().starts_with('-'));
    let is_enabled =
        configs.get("remote.storage.enable").is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    is_enabled || is_limited("local.retention.ms") || is_limited("local.retention.bytes")
}

/// Compaction needs all records on the disk, so the replicas download the archive. As in Kafka, a topic that has asked
/// for tiered storage is refused: it is probably too large for that. But a person must be able to take back a change
/// from `compact` to `delete`, before the retention deletes the old keys.
pub(super) fn check_policy(image: &MetadataImage, resource: &ConfigResource, after: &Configs) -> Result<(), ApiError> {
    if resource.kind != ResourceKind::Topic || !compacts(after) {
        return Ok(());
    }
    let Some(topic) = image.topic(&resource.name) else { return Ok(()) };
    let is_compacted = image.configs(resource).is_some_and(|before| compacts(before));
    let may_fit = !asks_for_tiering(after) || once_compacted::is_listed(image, topic.id);
    if is_compacted || (may_fit && image.format_version() >= REBUILDS_SINCE) {
        return Ok(());
    }
    let ids = (0..topic.partition_count()).map(|partition| TopicIdPartition { topic_id: topic.id, partition });
    if ids.filter_map(|id| image.archive(&id)).all(|archive| archive.tiered().is_none()) {
        return Ok(());
    }
    Err(ApiError::new(
        ResponseError::InvalidConfig,
        "The topic cannot become compacted, because some of its records may be only in the bucket. If they fit on the \
         disks, remove the topic's own remote.storage.enable and local.retention.* settings, and try again. An upgrade \
         must be finalised for that. Meanwhile its retention applies: set retention.ms and retention.bytes to -1 to \
         keep all records.",
    ))
}
