//! Computes the target assignment of an epoch, for large groups on another thread.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use uuid::Uuid;

use super::assignor::{MemberSpec, Spec, TopicSpec};
use super::partitions::Partitions;
use super::{Change, ConsumerGroup, Draft, Subscription, Surroundings};
use crate::cluster::MetadataImage;
use crate::group::elapsed::is_over;

/// Maximum number of members and partitions for a target that is computed within a heartbeat. That takes about a
/// millisecond.
const MAX_AT_ONCE: usize = 10_000;

/// All data that the computation of a target needs.
#[derive(Clone, Debug)]
pub struct TargetJob {
    epoch: i32,
    assignor: Arc<str>,
    spec: Spec,
}

/// The result of a [`TargetJob`].
#[derive(Clone, Debug)]
pub struct TargetMade {
    epoch: i32,
    /// Members with a new target.
    changed: Vec<(MemberSpec, Arc<Partitions>)>,
}

impl TargetJob {
    pub fn run(self) -> TargetMade {
        let targets = self.spec.assign(&self.assignor);
        let changed = self.spec.members.into_iter().zip(targets).filter(|(member, target)| member.target != *target);
        TargetMade { epoch: self.epoch, changed: changed.collect() }
    }

    fn is_small(&self) -> bool {
        let partitions: usize =
            self.spec.topics.iter().filter_map(|topic| usize::try_from(topic.partitions).ok()).sum();
        self.spec.members.len() + partitions <= MAX_AT_ONCE
    }
}

impl ConsumerGroup {
    fn spec(&self, image: &MetadataImage) -> Spec {
        let topics_of = |subscription: &Subscription| -> BTreeSet<Uuid> {
            let resolved = self.regexes.get(&subscription.regex).map(|regex| &regex.topics);
            let names = subscription.topics.iter().chain(resolved.into_iter().flatten());
            names.filter_map(|name| image.topic_id(name)).collect()
        };
        // Different subscriptions may mean the same topics.
        let mut wishes: HashMap<BTreeSet<Uuid>, usize> = HashMap::new();
        let mut subscriptions: HashMap<&Subscription, usize> = HashMap::new();
        for subscription in self.subscriptions.keys() {
            let next = wishes.len();
            subscriptions.insert(subscription, *wishes.entry(topics_of(subscription)).or_insert(next));
        }
        let ids: BTreeSet<Uuid> = wishes.keys().flatten().copied().collect();
        let partitions = |id: &Uuid| image.topic_by_id(id).map_or(0, |topic| topic.partition_count());
        let topics: Vec<TopicSpec> = ids.iter().map(|id| TopicSpec { id: *id, partitions: partitions(id) }).collect();
        let places: HashMap<Uuid, usize> = topics.iter().enumerate().map(|(place, topic)| (topic.id, place)).collect();
        let mut by_index = vec![Vec::new(); wishes.len()];
        for (wish, index) in wishes {
            if let Some(topics) = by_index.get_mut(index) {
                *topics = wish.iter().filter_map(|id| places.get(id).copied()).collect();
            }
        }
        let member = |(member_id, member): (&Arc<str>, &super::Member)| MemberSpec {
            member_id: member_id.clone(),
            instance_id: member.data.instance_id.clone(),
            subscription: subscriptions.get(&*member.data.subscription).copied().unwrap_or(0),
            target: self.target(member_id),
        };
        let mut members: Vec<MemberSpec> = self.members.iter().map(member).collect();
        members.sort_unstable_by(|a, b| a.member_id.cmp(&b.member_id));
        Spec { topics, subscriptions: by_index, members }
    }
}

impl Draft<'_> {
    /// Computes a target for the group's epoch, if there is none and the last one is old enough
    /// (`consumer.assignment.interval.ms`, KIP-1263). So members that join or leave together need only one target. For
    /// a large group, this returns a job instead.
    pub fn make_target(&mut self, around: &Surroundings<'_>) -> Option<TargetJob> {
        let interval_ms = i64::from(around.settings.assignment_interval_ms);
        let is_due = self.target_timestamp_ms == 0
            || interval_ms == 0
            || is_over(self.target_timestamp_ms, interval_ms, around.now_ms);
        if self.target_epoch >= self.epoch || !is_due || self.target_in_work {
            return None;
        }
        let spec = self.spec(&around.topics.image);
        let job = TargetJob { epoch: self.epoch, assignor: self.assignor(around.config), spec };
        if job.is_small() {
            self.take_target(job.run(), around.now_ms);
            return None;
        }
        self.soft().target_in_work = true;
        Some(job)
    }

    /// Stores a target. The group may have changed since the job started. Members that have left get nothing, and the
    /// next target follows. A static member that has come back with another member id gets the target of its previous
    /// self, because that does not start a new epoch.
    pub fn take_target(&mut self, made: TargetMade, now_ms: i64) {
        if made.epoch <= self.target_epoch {
            return;
        }
        for (member, target) in made.changed {
            let by_instance =
                || member.instance_id.as_ref().and_then(|instance_id| self.static_members.get(instance_id));
            let member_id =
                self.members.get_key_value(&member.member_id).map(|(id, _)| id).or_else(by_instance).cloned();
            if let Some(member_id) = member_id {
                self.make(Change::Target(member_id, Some(target)));
            }
        }
        self.make(Change::TargetMade { epoch: made.epoch, timestamp_ms: now_ms });
    }
}
