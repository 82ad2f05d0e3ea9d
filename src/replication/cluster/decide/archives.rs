//! Changes of a partition's archive. Only its current leader makes them, so two leaders never both add segments.

use kafka_protocol::error::ResponseError;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use super::brokers::check_epoch;
use super::{ApiError, Decision};
use crate::bucket::segment::Segment;
use crate::cluster::metadata::archive::{Archive, Chain};
use crate::cluster::metadata::image::{Configs, MetadataImage};
use crate::cluster::metadata::record::{ConfigResource, Record, ResourceKind};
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
            Decision { records: vec![Record::ArchiveChanged { id, archive: Arc::new(after) }], reply: Ok(()) }
        }
        other => Decision::unchanged(other.map(drop)),
    }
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
        ArchiveChange::Commit(new) => {
            after.chain = Some(committed(image, before, request, new)?);
            after.number += 1;
        }
        ArchiveChange::Trim(oldest) => {
            if let (Some(chain), Some(oldest)) = (&mut after.chain, oldest)
                && oldest.number >= chain.first_number
                && (chain.oldest.end_offset..=after.start_offset).contains(&oldest.base_offset)
            {
                chain.oldest = *oldest;
            }
        }
        ArchiveChange::Clear => after.chain = None,
    }
    after.chain.take_if(|chain| chain.end_offset() <= after.start_offset);
    if after.chain.is_none() && after != *before {
        // Segments that are on their way would follow deleted ones.
        after.number = before.number + 1;
    }
    Ok(after)
}

fn committed(
    image: &MetadataImage,
    before: &Archive,
    request: &ArchiveRequest,
    new: &Chain,
) -> Result<Chain, ApiError> {
    let outdated = || ApiError::new(ResponseError::InvalidUpdateVersion, "the archive has changed meanwhile");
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

fn compacts(configs: &Configs) -> bool {
    configs.get("cleanup.policy").is_some_and(|policy| policy.split(',').any(|one| one.trim() == "compact"))
}

/// Compaction needs all records on the disk, and the quorum does not know what each replica has dropped.
pub(super) fn check_policy(image: &MetadataImage, resource: &ConfigResource, after: &Configs) -> Result<(), ApiError> {
    if resource.kind != ResourceKind::Topic || !compacts(after) {
        return Ok(());
    }
    let Some(topic) = image.topic(&resource.name) else { return Ok(()) };
    let ids = (0..topic.partition_count()).map(|partition| TopicIdPartition { topic_id: topic.id, partition });
    if ids.filter_map(|id| image.archive(&id)).all(|archive| archive.tiered().is_none()) {
        return Ok(());
    }
    Err(ApiError::new(
        ResponseError::InvalidConfig,
        "The topic cannot become compacted, because some of its records may be only in the bucket. Copy them to a new \
         topic. Or first set remote.storage.enable=false and remote.log.delete.on.disable=true, which deletes them \
         within some seconds, and try again then.",
    ))
}
