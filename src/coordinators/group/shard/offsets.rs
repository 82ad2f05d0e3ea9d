//! Committed offsets: commits, reads, deletions and expiry.

use kafka_protocol::ResponseError;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

use super::stale_commits::ComparedCommits;
use super::{Followup, GroupEffects, GroupShard, ShardTimer};
use crate::coordinator::records::Producer;
use crate::group::classic::ClassicGroup;
use crate::group::kinds::Group;
use crate::group::offsets::{Entry, OffsetKey};
use crate::group::records::{CommittedOffset, Fencing, offset_record, offset_tombstone};
use crate::group::requests::{
    CommitRequest, CommitTopic, FetchRequest, FetchTopic, FetchedOffset, FetchedTopic, TopicPartitions, TopicResults,
};
use crate::types::TopicIdPartition;

/// Maximum number of tombstones in one batch, where they may be split. Even with the longest names this is well below
/// `max.message.bytes`.
const TOMBSTONES_PER_BATCH: usize = 500;
/// First version of OffsetCommit in which clients expect `GroupIdNotFound` (KIP-848).
const GROUP_NOT_FOUND_VERSION: i16 = 9;

/// Whether the tombstones of offsets may go into several batches.
#[derive(Clone, Copy)]
pub(super) enum Split {
    Never,
    Independent,
    /// The group's own tombstone may follow, and must not be stored without them.
    InOrder,
}

impl GroupShard {
    /// OffsetCommit from a member, a consumer with manually assigned partitions, or an administrator. Returns one
    /// result per partition, in the order of the request.
    /// Errors: `GroupIdNotFound` or `IllegalGeneration` if a member's group does not exist, otherwise as
    /// [`ClassicGroup::commit_offsets`].
    pub fn commit_offsets(
        &mut self,
        request: &CommitRequest,
        compared: &ComparedCommits,
        effects: &mut GroupEffects,
    ) -> Result<Vec<TopicResults>, ResponseError> {
        if self.may_be_fenced_member(request) {
            return Err(ResponseError::UnknownMemberId);
        }
        // A failed write has brought the members back. Their commits may cover skipped records.
        if request.generation >= 0 && self.pending_fences.contains(&request.group_id) {
            return Err(ResponseError::CoordinatorLoadInProgress);
        }
        if matches!(self.groups.get(&request.group_id), Some(Group::Share(_))) {
            return Err(ResponseError::GroupIdNotFound);
        }
        if let Some(Group::Consumer(group)) = self.groups.get(&request.group_id) {
            let right = group.commit_right(&request.member_id, request.generation, request.version);
            let right = right.map_err(|error| error.code)?;
            let may_commit = |topic: &CommitTopic, partition: i32| right.check(&topic.topic_id, partition).err();
            let refused = request
                .topics
                .iter()
                .map(|topic| topic.partitions.iter().map(|partition| may_commit(topic, partition.index)).collect());
            let refused: Vec<Vec<Option<ResponseError>>> = refused.collect();
            return Ok(self.store_offsets(request, None, &refused, compared, effects));
        }
        if let Some(Group::Streams(group)) = self.groups.get(&request.group_id) {
            let right = group.commit_right(&request.member_id, request.generation, request.version)?;
            let may_commit = |topic: &CommitTopic, partition: i32| right.check(&topic.name, partition).err();
            let refused = request
                .topics
                .iter()
                .map(|topic| topic.partitions.iter().map(|partition| may_commit(topic, partition.index)).collect());
            let refused: Vec<Vec<Option<ResponseError>>> = refused.collect();
            return Ok(self.store_offsets(request, None, &refused, compared, effects));
        }
        let checked = self.with_classic(&request.group_id, effects, |group, calls| {
            group.commit_offsets(&request.member_id, request.instance_id.as_deref(), request.generation, calls)
        });
        match checked {
            Some(checked) => checked?,
            None if request.generation < 0 => {}
            None => {
                let known_error = if request.version >= GROUP_NOT_FOUND_VERSION {
                    ResponseError::GroupIdNotFound
                } else {
                    ResponseError::IllegalGeneration
                };
                return Err(known_error);
            }
        }
        Ok(self.store_offsets(request, None, &[], compared, effects))
    }

    /// Stores offsets, in a producer's transaction or at once, except for partitions that are `refused`. The indexes are
    /// those of the request.
    pub(super) fn store_offsets(
        &mut self,
        request: &CommitRequest,
        transaction: Option<Producer>,
        refused: &[Vec<Option<ResponseError>>],
        compared: &ComparedCommits,
        effects: &mut GroupEffects,
    ) -> Vec<TopicResults> {
        let now_ms = effects.now_ms;
        let max_metadata_units = self.environment.config().offset_metadata_max_units;
        let topics = self.environment.topics();
        let mut results = Vec::with_capacity(request.topics.len());
        for (topic_place, topic) in request.topics.iter().enumerate() {
            // A commit that has waited must not replace the group's offset in the topic that has the name now.
            let is_replaced = topics.image.topic(&topic.name).is_some_and(|newest| newest.id != topic.topic_id)
                && topics.image.was_deleted(&topic.topic_id);
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for (place, partition) in topic.partitions.iter().enumerate() {
                if is_replaced {
                    partitions.push((partition.index, Some(ResponseError::UnknownTopicOrPartition)));
                    continue;
                }
                if let Some(Some(error)) = refused.get(topic_place).and_then(|of_topic| of_topic.get(place)) {
                    partitions.push((partition.index, Some(*error)));
                    continue;
                }
                if partition.metadata.encode_utf16().count() > max_metadata_units {
                    partitions.push((partition.index, Some(ResponseError::OffsetMetadataTooLarge)));
                    continue;
                }
                let key = OffsetKey {
                    group: request.group_id.clone(),
                    topic: topic.name.clone(),
                    partition: partition.index,
                };
                let mut value = partition.value(topic.topic_id, now_ms, request.retention_ms);
                value.fencing = match transaction {
                    Some(_) => Fencing::Never,
                    None => self.fencing_of(request, &key, value.leader_epoch),
                };
                let true_epoch = match topics.image.has_lost_tails() {
                    true => self.true_epoch(request, transaction.is_some(), &key, value.leader_epoch),
                    false => None,
                };
                let compared_after = compared.get(&key).copied();
                value.known_loss = match self.known_loss(&topics.image, &key, value.offset, true_epoch, compared_after)
                {
                    Ok(known_loss) => known_loss,
                    Err(error) => {
                        partitions.push((partition.index, Some(error)));
                        continue;
                    }
                };
                value.doubt = self.doubt_after(&topics.image, &key, value.offset, now_ms);
                let record = offset_record(&request.group_id, &topic.name, partition.index, &value);
                match transaction {
                    Some(producer) => effects.append_in(producer, record),
                    None => effects.append(record),
                }
                self.ensure_simple_group(&request.group_id, now_ms, Some(&mut *effects));
                let undo = match transaction {
                    Some(producer) => self.offsets.put_pending(producer.id, key, value),
                    None => self.offsets.put(key, value),
                };
                effects.follow_up(Followup::Offset(undo));
                partitions.push((partition.index, None));
                self.metrics.commits.increment(1);
            }
            results.push(TopicResults { name: topic.name.clone(), partitions });
        }
        results
    }

    /// Every offset belongs to a group. A group without any members so far is "simple": empty and without a protocol
    /// type.
    pub(super) fn ensure_simple_group(&mut self, group_id: &Arc<str>, now_ms: i64, effects: Option<&mut GroupEffects>) {
        if self.groups.contains_key(group_id) {
            return;
        }
        self.groups.insert(group_id.clone(), Group::classic(ClassicGroup::new(group_id.clone(), now_ms)));
        if let Some(effects) = effects {
            effects.follow_up(Followup::GroupCreated(group_id.clone()));
        }
    }

    /// OffsetFetch for one group. A partition without an offset gets -1 and no error. With `require_stable`, an offset
    /// that an open transaction may change gets `UnstableOffsetCommit`.
    ///
    /// # Errors
    /// As [`crate::group::consumer::ConsumerGroup::check_fetch`]. `CoordinatorLoadInProgress` if an offset may be in
    /// a damaged record: the consumer would follow `auto.offset.reset`, and could skip records.
    pub fn fetch_offsets(&self, group_id: &str, request: &FetchRequest) -> Result<Vec<FetchedTopic>, ResponseError> {
        // A share group has no committed offsets, so it is told the same as a group that does not exist.
        let mut known = true;
        match self.groups.get(group_id) {
            Some(Group::Consumer(group)) => group.check_fetch(request.member_id.as_deref(), request.member_epoch)?,
            Some(Group::Streams(group)) => group.check_fetch(request.member_id.as_deref(), request.member_epoch)?,
            Some(Group::Classic(_)) => {}
            Some(Group::Share(_)) | None => known = false,
        }
        let lacks_offset = |topic: &FetchTopic| {
            topic.partitions.iter().any(|index| self.offsets.get(group_id, &topic.name, *index).is_none())
        };
        if self.is_damaged && request.topics.iter().flatten().any(lacks_offset) {
            return Err(ResponseError::CoordinatorLoadInProgress);
        }

        let require_stable = request.require_stable;
        let view = self.environment.topics();
        // Offsets of what a restore has taken from the metadata are kept, but they mean nothing for now.
        let is_shown = |partition: i32, entry: &Entry| {
            let topic_id = entry.value.topic_id;
            let exists = view.image.partition(&TopicIdPartition { topic_id, partition }).is_some();
            exists || topic_id.is_nil() || view.image.was_deleted(&topic_id)
        };
        let fetch = |topic: &Arc<str>, topic_id: &Uuid, partition: i32| {
            if known && require_stable && self.offsets.has_pending(group_id, topic, partition) {
                return FetchedOffset::none(partition, Some(ResponseError::UnstableOffsetCommit));
            }
            let entry = if known { self.offsets.get(group_id, topic, partition) } else { None };
            // The offset can be one of a deleted topic with the same name.
            let fits = |committed: &Uuid| committed.is_nil() || topic_id.is_nil() || committed == topic_id;
            entry
                .filter(|entry| fits(&entry.value.topic_id) && is_shown(partition, entry))
                .map_or_else(|| FetchedOffset::none(partition, None), |e| FetchedOffset::of(partition, &e.value))
        };
        let fetch_topic = |name: &Arc<str>, id: &Uuid, partitions: &mut dyn Iterator<Item = i32>| FetchedTopic {
            name: name.clone(),
            partitions: partitions.map(|partition| fetch(name, id, partition)).collect(),
        };
        Ok(match &request.topics {
            Some(topics) => {
                topics.iter().map(|t| fetch_topic(&t.name, &t.topic_id, &mut t.partitions.iter().copied())).collect()
            }
            None if !known => Vec::new(),
            None => {
                let all = self.offsets.group(group_id).into_iter().flatten();
                let fetched = all.map(|(name, partitions)| {
                    let shown = partitions.iter().filter(|(partition, entry)| is_shown(**partition, entry));
                    fetch_topic(
                        name,
                        &view.topic_id(name).unwrap_or_default(),
                        &mut shown.map(|(partition, _)| *partition),
                    )
                });
                fetched.filter(|topic| !topic.partitions.is_empty()).collect()
            }
        })
    }

    /// OffsetDelete. Returns one result per partition, in the order of the request.
    /// Errors: `GroupIdNotFound`, `NonEmptyGroup`.
    pub fn delete_offsets(
        &mut self,
        group_id: &Arc<str>,
        topics: &[TopicPartitions],
        effects: &mut GroupEffects,
    ) -> Result<Vec<TopicResults>, ResponseError> {
        let group = self.groups.get(group_id).ok_or(ResponseError::GroupIdNotFound)?;
        group.validate_offset_delete()?;
        let mut results = Vec::with_capacity(topics.len());
        let mut doomed = Vec::new();
        for topic in topics {
            let in_use = group.is_subscribed_to(&topic.name);
            let error = in_use.then_some(ResponseError::GroupSubscribedToTopic);
            let partitions = topic.partitions.iter().map(|partition| (*partition, error)).collect();
            results.push(TopicResults { name: topic.name.clone(), partitions });
            if in_use {
                continue;
            }
            for &partition in &topic.partitions {
                if self.offsets.get(group_id, &topic.name, partition).is_some()
                    || self.offsets.has_pending(group_id, &topic.name, partition)
                {
                    doomed.push(OffsetKey { group: group_id.clone(), topic: topic.name.clone(), partition });
                }
            }
        }
        self.metrics.deleted.increment(doomed.len() as u64);
        self.remove_offsets(doomed, Split::Never, effects);
        Ok(results)
    }

    pub(super) fn remove_offsets(&mut self, keys: Vec<OffsetKey>, split: Split, effects: &mut GroupEffects) {
        for (index, key) in keys.into_iter().enumerate() {
            if index % TOMBSTONES_PER_BATCH == 0 {
                match split {
                    Split::Never => {}
                    Split::Independent => effects.cut(),
                    Split::InOrder => effects.continue_in_next_batch(),
                }
            }
            effects.append(offset_tombstone(&key.group, &key.topic, key.partition));
            effects.follow_up(Followup::Offset(self.offsets.remove(&key)));
        }
    }

    /// Removes the offsets of topics that were deleted while no coordinator was there to hear of it. A topic that was
    /// made again would inherit them, and consumers would skip its records.
    pub(super) fn forget_missing_topics(&mut self, effects: &mut GroupEffects) {
        let topics = self.environment.topics();
        let image = &topics.image;
        let keys = self.offsets.of_missing_topics(image);
        if !keys.is_empty() {
            tracing::info!(
                partition = self.partition,
                offsets = keys.len(),
                "removed the offsets of topics that were deleted before"
            );
            self.remove_offsets(keys, Split::Independent, effects);
        }
        let of_share_groups = self.groups.values().filter_map(|group| match group {
            Group::Share(group) => Some(group.topics().ids()),
            _ => None,
        });
        let mut gone: Vec<Uuid> = of_share_groups.flatten().filter(|id| image.topic_by_id(id).is_none()).collect();
        gone.sort_unstable();
        gone.dedup();
        if !gone.is_empty() {
            self.share_forget_topics(&gone, effects);
        }
    }

    /// Offsets from an older Kafka lack the id of their topic. Without it, the next coordinator cannot tell that the
    /// topic was made again while no coordinator ran.
    pub(super) fn add_topic_ids(&mut self, effects: &mut GroupEffects) {
        // The copy would replace a newer offset that is mended later.
        if self.is_damaged {
            return;
        }

        let topics = self.environment.topics();
        for key in self.offsets.without_topic_id() {
            let Some(topic_id) = topics.image.topic_id(&key.topic) else { continue };
            let Some(before) = self.offsets.get(&key.group, &key.topic, key.partition) else { continue };
            // A later plain commit would win over the offset of an open transaction.
            if self.offsets.has_pending(&key.group, &key.topic, key.partition) {
                continue;
            }

            let value = CommittedOffset { topic_id, ..before.value.clone() };
            effects.cut();
            effects.append(offset_record(&key.group, &key.topic, key.partition, &value));
            effects.follow_up(Followup::Offset(self.offsets.put(key, value)));
        }
    }

    /// A partition that a restore has taken from the metadata can be added again, and is empty then. Without any offset,
    /// `auto.offset.reset=latest` would skip records too.
    pub(super) fn rewind_forgotten_partitions(&mut self, effects: &mut GroupEffects) {
        let forgotten = self.offsets.of_forgotten_partitions(&self.environment.topics().image);
        for (key, before) in forgotten.into_iter().filter(|(_, value)| value.offset > 0) {
            tracing::warn!(group = %key.group, topic = %key.topic, partition = key.partition, from = before.offset, "the restored metadata lack a partition that this group had read. Its offset goes back to 0, so that it skips no new records");
            let value = CommittedOffset { offset: 0, leader_epoch: -1, known_loss: None, doubt: None, ..before };

            effects.cut();
            effects.append(offset_record(&key.group, &key.topic, key.partition, &value));
            effects.follow_up(Followup::Offset(self.offsets.put(key, value)));
        }
    }

    /// Removes the offsets of deleted topics.
    pub fn topics_deleted(&mut self, topics: &[(Arc<str>, Uuid)], effects: &mut GroupEffects) {
        let keys = self.offsets.of_topics(topics);
        if !keys.is_empty() {
            tracing::info!(partition = self.partition, offsets = keys.len(), "removed the offsets of deleted topics");
        }
        self.remove_offsets(keys, Split::Independent, effects);
        let topic_ids: Vec<Uuid> = topics.iter().map(|(_, topic_id)| *topic_id).collect();
        self.share_forget_topics(&topic_ids, effects);
    }

    /// Removes expired offsets, and empty groups without offsets (KIP-211).
    pub(super) fn expire(&mut self, effects: &mut GroupEffects) {
        let of_deleted_topics = self.offsets.of_deleted_ids(&self.environment.topics().image);
        self.remove_offsets(of_deleted_topics, Split::Independent, effects);
        effects.cut();

        let retention_ms = self.environment.config().offsets_retention_ms;
        let now_ms = self.environment.expiry_time_ms(effects.now_ms);
        let is_too_early = self.adopted_at_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < retention_ms);
        let mut group_ids: Vec<Arc<str>> = self.groups.keys().cloned().collect();
        group_ids.sort();
        self.note_unsubscribed(effects.now_ms);
        for group_id in group_ids {
            let Some(group) = self.groups.get(&group_id) else { continue };
            if matches!(group, Group::Share(_)) {
                // Its positions are elsewhere, and do not expire.
                continue;
            }
            let has_offsets = self.offsets.group(&group_id).is_some();
            let all_expired = match group.retention_from() {
                _ if !has_offsets => !self.offsets.has_pending_in(&group_id),
                _ if is_too_early => false,
                None => false,
                Some(from) => {
                    let is_in_use = |topic: &str| {
                        let since_ms = || self.unsubscribed_since_ms.get(&(Arc::clone(&group_id), topic.into()));
                        group.is_subscribed_to(topic)
                            || since_ms().is_some_and(|ms| now_ms.saturating_sub(*ms) < retention_ms)
                    };
                    let (expired, all) = self.offsets.expired(&group_id, from, retention_ms, now_ms, is_in_use);
                    self.metrics.expired.increment(expired.len() as u64);
                    self.remove_offsets(expired, Split::InOrder, effects);
                    all
                }
            };
            if all_expired && self.groups.get(&group_id).is_some_and(|g| g.state().is_empty()) {
                self.remove_group(&group_id, effects);
            }
            effects.cut();
        }
        self.expire_later(effects);
    }

    /// A topic's only subscriber may just be restarting, and many clients do not commit an unchanged offset again. So the
    /// retention begins at the first check that misses it. A new coordinator begins anew.
    fn note_unsubscribed(&mut self, now_ms: i64) {
        let before = std::mem::take(&mut self.unsubscribed_since_ms);
        for (group_id, group) in self.groups.iter().filter(|(_, group)| !group.state().is_empty()) {
            let topics = self.offsets.group(group_id).into_iter().flat_map(|topics| topics.keys());
            for topic in topics.filter(|topic| !group.is_subscribed_to(topic)) {
                let key = (Arc::clone(group_id), Arc::clone(topic));
                let since_ms = before.get(&key).copied().unwrap_or(now_ms);
                self.unsubscribed_since_ms.insert(key, since_ms);
            }
        }
    }

    pub(super) fn expire_later(&self, effects: &mut GroupEffects) {
        let interval_ms = self.environment.config().offsets_retention_check_interval_ms;
        let interval_ms = u64::try_from(interval_ms).unwrap_or(1).max(1);
        effects.set_timer(ShardTimer::Expiry, Duration::from_millis(interval_ms));
    }
}
