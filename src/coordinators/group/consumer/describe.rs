//! Describes a group for administrators.

use std::sync::Arc;
use uuid::Uuid;

use super::partitions::Partitions;
use super::{ConsumerGroup, Current, Member, State};
use crate::cluster::MetadataImage;
use crate::group::classic::status::{GroupStatus, MemberStatus};
use crate::group::config::GroupConfig;
use crate::group::kinds::GroupState;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConsumerGroup {
    pub state: State,
    pub epoch: i32,
    pub target_epoch: i32,
    pub assignor: Arc<str>,
    /// Sorted by id.
    pub members: Vec<DescribedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    pub epoch: i32,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub topics: Vec<Arc<str>>,
    /// Empty if there is none.
    pub regex: Arc<str>,
    /// With the partitions that the member still has to give up (KAFKA-20431).
    pub assignment: Vec<DescribedTopic>,
    pub target: Vec<DescribedTopic>,
    pub is_classic: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedTopic {
    pub id: Uuid,
    pub name: Arc<str>,
    pub partitions: Vec<i32>,
}

impl ConsumerGroup {
    pub fn describe(&self, config: &GroupConfig, image: &MetadataImage) -> DescribedConsumerGroup {
        let member = |(member_id, member): (&Arc<str>, &Member)| DescribedMember {
            member_id: member_id.clone(),
            instance_id: member.data.instance_id.clone(),
            rack_id: member.data.rack_id.clone(),
            epoch: member.current.epoch,
            client_id: member.data.client_id.clone(),
            client_host: member.data.client_host.clone(),
            topics: member.data.subscription.topics.iter().cloned().collect(),
            regex: member.data.subscription.regex.clone(),
            assignment: named(&held(&member.current), image),
            target: named(&self.target(member_id), image),
            is_classic: member.is_classic(),
        };
        let mut members: Vec<DescribedMember> = self.members.iter().map(member).collect();
        members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
        DescribedConsumerGroup {
            state: self.state(),
            epoch: self.epoch,
            target_epoch: self.target_epoch,
            assignor: self.assignor(config),
            members,
        }
    }
}

impl ConsumerGroup {
    /// What the group waits for, for `/why`.
    pub fn status(&self) -> GroupStatus {
        let member = |(member_id, member): (&Arc<str>, &Member)| MemberStatus {
            member_id: member_id.clone(),
            instance_id: member.data.instance_id.clone(),
            client_id: member.data.client_id.clone(),
            client_host: member.data.client_host.clone(),
            has_joined: true,
            owes_sync: false,
            is_leader: false,
            assigned: Some(member.current.assigned.count()),
            revoking: member.current.revoking.count(),
            session: None,
        };
        let mut members: Vec<MemberStatus> = self.members.iter().map(member).collect();
        members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
        GroupStatus {
            state: GroupState::Consumer(self.state()),
            generation: self.epoch,
            since_ms: None,
            until_ms: None,
            is_initial: false,
            members,
            expected: Vec::new(),
            problem: None,
        }
    }
}

/// All partitions that nobody else may have yet.
fn held(current: &Current) -> Partitions {
    let held = current.assigned.iter().chain(current.revoking.iter());
    held.map(|(topic_id, partition, _)| (topic_id, partition)).collect()
}

/// Skips deleted topics.
fn named(partitions: &Partitions, image: &MetadataImage) -> Vec<DescribedTopic> {
    let named = partitions.topics().filter_map(|(id, partitions)| {
        let name = image.topic_name(id)?.clone();
        Some(DescribedTopic { id: *id, name, partitions: partitions.iter().copied().collect() })
    });
    named.collect()
}
