//! Partitions for which the share coordinator has a state, creates one or deletes one. Members get only partitions
//! that have a state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

use super::{ShareChange, ShareDraft, ShareGroup};
use crate::cluster::MetadataImage;
use crate::group::consumer::Surroundings;
use crate::group::elapsed::is_over;
use crate::types::share_partition::NOT_BEGUN;
use crate::types::share_partition::SharePartitionId;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedTopic {
    pub name: Arc<str>,
    pub partitions: BTreeSet<i32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareTopics {
    pub beginning: BTreeMap<Uuid, SharedTopic>,
    pub begun: BTreeMap<Uuid, SharedTopic>,
    /// With their names.
    pub ending: BTreeMap<Uuid, Arc<str>>,
}

/// A state that has to be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beginning {
    pub id: SharePartitionId,
    pub state_epoch: i32,
    pub start_offset: i64,
}

impl ShareTopics {
    pub fn is_empty(&self) -> bool {
        self.beginning.is_empty() && self.begun.is_empty() && self.ending.is_empty()
    }

    pub fn has_begun(&self, topic_id: &Uuid, partition: i32) -> bool {
        self.begun.get(topic_id).is_some_and(|topic| topic.partitions.contains(&partition))
    }

    /// Whether partitions wait for their first state.
    fn has_waiting(&self) -> bool {
        let mut beginning = self.beginning.iter();
        beginning.any(|(id, topic)| topic.partitions.iter().any(|partition| !self.has_begun(id, *partition)))
    }

    pub fn ids(&self) -> impl Iterator<Item = Uuid> {
        self.beginning.keys().chain(self.begun.keys()).chain(self.ending.keys()).copied()
    }

    fn add(topics: &mut BTreeMap<Uuid, SharedTopic>, topic_id: Uuid, name: &Arc<str>, partition: i32) {
        let topic =
            topics.entry(topic_id).or_insert_with(|| SharedTopic { name: name.clone(), ..SharedTopic::default() });
        topic.partitions.insert(partition);
    }
}

fn take_out(topics: &mut BTreeMap<Uuid, SharedTopic>, topic_id: &Uuid, partition: i32) {
    if let Some(topic) = topics.get_mut(topic_id) {
        topic.partitions.remove(&partition);
        if topic.partitions.is_empty() {
            topics.remove(topic_id);
        }
    }
}

impl ShareGroup {
    /// Whether partitions have got a state since the last target. A deleted topic may still have its states for a moment.
    pub(super) fn has_unassigned(&self, image: &MetadataImage) -> bool {
        if self.members.is_empty() {
            return false;
        }
        let subscribed = self.subscribed_topics();
        let assigned =
            |topic_id: &Uuid, partition: i32| self.targets.values().any(|target| target.contains(topic_id, partition));
        let is_wanted = |(topic_id, topic): &(&Uuid, &SharedTopic)| {
            subscribed.contains(&topic.name) && image.topic_by_id(topic_id).is_some()
        };
        let mut wanted = self.topics.begun.iter().filter(is_wanted);
        wanted.any(|(topic_id, topic)| topic.partitions.iter().any(|partition| !assigned(topic_id, *partition)))
    }
}

impl ShareDraft<'_> {
    /// The partitions that members want and that have no state yet. A request that takes too long is repeated.
    pub fn begin_partitions(&mut self, image: &MetadataImage, retry_ms: i64, now_ms: i64) -> Vec<Beginning> {
        let is_late = self.asked_ms.is_none_or(|asked_ms| is_over(asked_ms, retry_ms, now_ms));
        let mut topics = ShareTopics::clone(&self.topics);
        let mut beginnings = Vec::new();
        let mut starts = self.starts.clone();
        for topic in self.subscribed_topics().into_iter().filter_map(|name| image.topic(name)) {
            let first_begun = topics.begun.get(&topic.id).and_then(|begun| begun.partitions.first().copied());
            for partition in 0..topic.partition_count() {
                let is_beginning = topics.beginning.get(&topic.id).is_some_and(|t| t.partitions.contains(&partition));
                if topics.has_begun(&topic.id, partition) || (is_beginning && !is_late) {
                    continue;
                }
                ShareTopics::add(&mut topics.beginning, topic.id, &topic.name, partition);
                topics.ending.remove(&topic.id);
                // The group must not miss records in a partition that was added to a topic that it reads. A
                // higher one may have begun before it.
                let was_added = first_begun.is_some_and(|first| partition > first);
                let start = starts.entry((topic.id, partition)).or_insert(if was_added { 0 } else { NOT_BEGUN });
                beginnings.push(Beginning {
                    id: SharePartitionId { group_id: self.group_id.clone(), topic_id: topic.id, partition },
                    state_epoch: self.epoch(),
                    start_offset: *start,
                });
            }
        }
        if !beginnings.is_empty() {
            if *self.topics != topics {
                self.make(ShareChange::Topics(Arc::new(topics)));
            }
            let group = self.soft();
            (group.asked_ms, group.starts) = (Some(now_ms), starts);
        }
        beginnings
    }

    /// All partitions that have a state: at the first heartbeat after a load, and then once per interval.
    pub(super) fn partitions_to_check(&mut self, around: &Surroundings<'_>) -> Vec<SharePartitionId> {
        let interval_ms = i64::from(around.config.share.begin_retry_interval_ms);
        if self.checked_ms.is_some_and(|checked_ms| !is_over(checked_ms, interval_ms, around.now_ms)) {
            return Vec::new();
        }
        self.soft().checked_ms = Some(around.now_ms);

        let mut ids = Vec::new();
        for (&topic_id, topic) in &self.topics.begun {
            let id = |&partition: &i32| SharePartitionId { group_id: self.group_id.clone(), topic_id, partition };
            ids.extend(topic.partitions.iter().map(id));
        }
        ids
    }

    /// The state of these partitions was created, or could not be created.
    pub fn partitions_have_begun(&mut self, partitions: &[(Uuid, i32)], succeeded: bool) {
        let mut topics = ShareTopics::clone(&self.topics);
        for (topic_id, partition) in partitions {
            // Meanwhile, the group may have been removed from the topic.
            let Some(name) = topics.beginning.get(topic_id).map(|topic| topic.name.clone()) else { continue };
            // A request that has failed may still create the state. The group's deletion must find that.
            if succeeded || topics.has_begun(topic_id, *partition) {
                take_out(&mut topics.beginning, topic_id, *partition);
            }
            if succeeded {
                ShareTopics::add(&mut topics.begun, *topic_id, &name, *partition);
                self.soft().starts.remove(&(*topic_id, *partition));
            }
        }
        if !succeeded {
            // The next heartbeat tries again.
            let group = self.soft();
            (group.seen_topics, group.asked_ms) = (0, None);
        }
        if *self.topics != topics {
            let none_left = !topics.has_waiting();
            self.make(ShareChange::Topics(Arc::new(topics)));
            if none_left {
                self.soft().asked_ms = None;
            }
        }
    }

    /// An administrator sets the group's offsets. The group has no members. Its epoch increases, so that old states
    /// are invalid. `found_epoch` is the highest of theirs: a group that has lost its records has a lower one.
    pub fn begin_at(
        &mut self,
        offsets: &[(Uuid, i32, i64)],
        found_epoch: i32,
        around: &mut Surroundings<'_>,
    ) -> Vec<Beginning> {
        let mut topics = ShareTopics::clone(&self.topics);
        let image = &around.topics.image;
        for (topic, partition) in
            offsets.iter().filter_map(|(id, partition, _)| Some((image.topic_by_id(id)?, *partition)))
        {
            // If it has begun already, it stays so: should this fail, the group keeps its position.
            ShareTopics::add(&mut topics.beginning, topic.id, &topic.name, partition);
            topics.ending.remove(&topic.id);
        }
        let (epoch, metadata_hash) = (self.epoch().max(found_epoch).saturating_add(1), self.metadata_hash);
        self.make(ShareChange::Group { epoch, metadata_hash });
        self.make(ShareChange::Topics(Arc::new(topics)));
        // A member that joins meanwhile must not replace them with the default.
        self.soft().starts.extend(offsets.iter().map(|&(id, partition, start)| ((id, partition), start)));
        let group_id = self.group_id.clone();
        let beginning = |&(topic_id, partition, start_offset): &(Uuid, i32, i64)| Beginning {
            id: SharePartitionId { group_id: group_id.clone(), topic_id, partition },
            state_epoch: epoch,
            start_offset,
        };
        offsets.iter().map(beginning).collect()
    }

    /// Removes the group from these topics, or from all. Returns the partitions whose state must be deleted.
    pub fn end_topics(&mut self, image: &MetadataImage, only: Option<&[Uuid]>) -> Vec<SharePartitionId> {
        let mut topics = ShareTopics::clone(&self.topics);
        let is_meant = |topic_id: &Uuid| only.is_none_or(|only| only.contains(topic_id));
        let mut ends: BTreeSet<(Uuid, i32)> = BTreeSet::new();
        for (topic_id, topic) in topics.begun.iter().chain(&topics.beginning).filter(|(id, _)| is_meant(id)) {
            ends.extend(topic.partitions.iter().map(|partition| (*topic_id, *partition)));
        }
        // Left over from an earlier attempt.
        for topic in topics.ending.keys().filter(|id| is_meant(id)).filter_map(|id| image.topic_by_id(id)) {
            ends.extend((0..topic.partition_count()).map(|partition| (topic.id, partition)));
        }
        let gone = topics.begun.iter().chain(&topics.beginning).filter(|(id, _)| is_meant(id));
        let gone: Vec<(Uuid, Arc<str>)> = gone.map(|(id, topic)| (*id, topic.name.clone())).collect();
        topics.begun.retain(|id, _| !is_meant(id));
        topics.beginning.retain(|id, _| !is_meant(id));
        topics.ending.extend(gone);
        self.soft().starts.retain(|(id, _), _| !is_meant(id));
        if *self.topics != topics {
            self.make(ShareChange::Topics(Arc::new(topics)));
        }
        let group_id = self.group_id.clone();
        let id = |(topic_id, partition)| SharePartitionId { group_id: group_id.clone(), topic_id, partition };
        ends.into_iter().map(id).collect()
    }

    /// These topics do not exist any more.
    pub fn forget_topics(&mut self, topic_ids: &[Uuid]) {
        let mut topics = ShareTopics::clone(&self.topics);
        topics.beginning.retain(|id, _| !topic_ids.contains(id));
        topics.begun.retain(|id, _| !topic_ids.contains(id));
        topics.ending.retain(|id, _| !topic_ids.contains(id));
        self.soft().starts.retain(|(id, _), _| !topic_ids.contains(id));
        if *self.topics != topics {
            self.make(ShareChange::Topics(Arc::new(topics)));
        }
    }

    /// The states for these topics are deleted.
    pub fn topics_have_ended(&mut self, topic_ids: &[Uuid]) {
        let mut topics = ShareTopics::clone(&self.topics);
        topics.ending.retain(|id, _| !topic_ids.contains(id));
        if *self.topics != topics {
            self.make(ShareChange::Topics(Arc::new(topics)));
        }
    }
}
