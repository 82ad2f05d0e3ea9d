//! Groups change their protocol while they run, member by member (`group.consumer.migration.policy`). The first member
//! of the consumer protocol converts a classic group. When the last one leaves, the group becomes classic again.

use kafka_protocol::ResponseError;
use std::sync::Arc;

use super::partitions::{Held, Partitions};
use super::{Change, ClassicMember, ConsumerGroup, Current, Draft, GroupError, MemberData, Subscription, Surroundings};
use crate::cluster::MetadataImage;
use crate::group::classic::{ClassicGroup, FormerMember};
use crate::group::config::GroupConfig;
use crate::group::consumer_protocol::{
    NamedPartitions, parse_assignment, parse_subscription, version, write_assignment,
};

/// Assignors of Kafka's clients. Nobody needs their user data after the migration.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// Converts a classic group. Also returns the changes that create the new group.
///
/// # Errors
/// `GroupIdNotFound`, with the reason why the group stays classic.
pub fn upgrade(
    classic: &ClassicGroup,
    around: &mut Surroundings<'_>,
) -> Result<(ConsumerGroup, Vec<Change>), GroupError> {
    let refuse = |why: &str| {
        let message = format!("Cannot upgrade classic group {} to consumer group because {why}.", classic.group_id);
        GroupError::new(ResponseError::GroupIdNotFound, message)
    };
    if !around.config.consumer.migration.allows_upgrade() {
        return Err(refuse("online upgrade is disabled"));
    }
    if !classic.uses_consumer_protocol() {
        return Err(refuse("the group does not use the consumer embedded protocol"));
    }
    if classic.members().len() > around.config.consumer.max_size {
        return Err(refuse("the group size exceeds the consumer group maximum size"));
    }
    let generation = classic.generation();
    let mut members = Vec::with_capacity(classic.members().len());
    for member in classic.members() {
        let malformed = |_| refuse("the embedded consumer protocol is malformed");
        let protocol = classic.protocol_name().map(|name| &**name);
        let metadata =
            protocol.and_then(|name| member.metadata(name)).or(member.protocols.first().map(|p| &p.metadata));
        let subscription = parse_subscription(metadata.map_or(&[], |metadata| metadata)).map_err(malformed)?;
        let assignment = parse_assignment(&member.assignment).map_err(malformed)?;
        // Only the user data of a custom assignor would be lost. Kafka also refuses librdkafka's cooperative-sticky,
        // which always sends user data.
        let standard = protocol.is_some_and(|name| STANDARD_ASSIGNORS.contains(&name));
        if assignment.has_user_data && !standard {
            return Err(refuse(
                "an unsupported custom assignor is in use. Please refer to the documentation or switch to a default assignor before re-attempting the upgrade",
            ));
        }
        let data = MemberData {
            instance_id: member.instance_id.clone(),
            rack_id: subscription.rack_id,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            subscription: Arc::new(Subscription {
                topics: subscription.topics.into_iter().collect(),
                regex: "".into(),
            }),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            assignor: None,
            classic: Some(ClassicMember {
                session_timeout_ms: member.session_timeout_ms,
                protocols: member.protocols.clone(),
            }),
        };
        members.push((member.member_id.clone(), data, by_id(&assignment.partitions, &around.topics.image)));
    }
    let mut group = ConsumerGroup::new(classic.group_id.clone());
    let mut draft = Draft::new(&mut group);
    for (member_id, data, _) in &members {
        draft.make(Change::Member(member_id.clone(), Some(Box::new(data.clone()))));
    }
    let metadata_hash = around.hashes.of_group(draft.subscribed_topics().into_iter(), around.topics);
    draft.make(Change::Group { epoch: generation, metadata_hash });
    for (member_id, _, assigned) in &members {
        draft.make(Change::Target(member_id.clone(), Some(Arc::new(assigned.clone()))));
    }
    draft.make(Change::TargetMade { epoch: generation, timestamp_ms: 0 });
    for (member_id, _, assigned) in members {
        let assigned = Held::since(generation, &assigned);
        let current = Current { epoch: generation, previous_epoch: generation, assigned, ..Current::default() };
        draft.make(Change::Current(member_id, Some(Box::new(current))));
    }
    let made = draft.finish().made;
    Ok((group, made))
}

/// Partitions by topic id. Skips deleted topics.
pub fn by_id(named: &NamedPartitions, image: &MetadataImage) -> Partitions {
    let with_id = named.iter().filter_map(|(name, partitions)| Some((image.topic_id(name)?, partitions)));
    with_id.flat_map(|(topic_id, partitions)| partitions.iter().map(move |partition| (topic_id, *partition))).collect()
}

/// Partitions by topic name. Skips deleted topics.
pub fn by_name(partitions: &Partitions, image: &MetadataImage) -> NamedPartitions {
    let named = partitions
        .topics()
        .filter_map(|(id, of_topic)| Some((image.topic_name(id)?.clone(), of_topic.iter().copied().collect())));
    named.collect()
}

impl ConsumerGroup {
    /// Whether the group becomes classic when these members leave, because no other member uses the consumer protocol.
    pub fn is_classic_without(&self, leaving: &[Arc<str>], config: &GroupConfig) -> bool {
        let classic_leaving =
            leaving.iter().filter(|id| self.members.get(*id).is_some_and(super::Member::is_classic)).count();
        let stay = self.members.len().saturating_sub(leaving.len());
        if stay == 0 || self.classic_members - classic_leaving != stay {
            return false;
        }
        let allowed = config.consumer.migration.allows_downgrade() && stay <= config.max_size;
        if !allowed {
            tracing::info!(group = %self.group_id, members = stay, "only classic members are left, but group.consumer.migration.policy does not let the group become classic");
        }
        allowed
    }

    /// The classic group that replaces this one. It is stable at the same epoch, and each member's target is its
    /// assignment.
    ///
    /// # Errors
    /// `GroupIdNotFound` if a member's metadata is invalid.
    pub fn downgrade(
        &self,
        leaving: &[Arc<str>],
        image: &MetadataImage,
        now_ms: i64,
    ) -> Result<ClassicGroup, GroupError> {
        let mut former = Vec::new();
        for (member_id, member) in self.members.iter().filter(|(id, _)| !leaving.contains(id)) {
            let Some(classic) = &member.data.classic else { continue };
            let assigned = by_name(&self.target(member_id), image);
            let versions: Result<Vec<i16>, _> = classic.protocols.iter().map(|p| version(&p.metadata)).collect();
            let versions = versions.map_err(|error| {
                let message = format!("Cannot downgrade the classic group {}: {error}.", self.group_id);
                GroupError::new(ResponseError::GroupIdNotFound, message)
            })?;
            former.push(FormerMember {
                member_id: member_id.clone(),
                instance_id: member.data.instance_id.clone(),
                client_id: member.data.client_id.clone(),
                client_host: member.data.client_host.clone(),
                rebalance_timeout_ms: member.data.rebalance_timeout_ms,
                session_timeout_ms: classic.session_timeout_ms,
                assignment: write_assignment(versions.first().copied().unwrap_or(0), &assigned),
                protocols: classic.protocols.clone(),
            });
        }
        former.sort_by(|a, b| a.member_id.cmp(&b.member_id));
        tracing::info!(group = %self.group_id, members = former.len(), "converted the group to the classic protocol");
        Ok(ClassicGroup::downgraded(self.group_id.clone(), self.epoch, former, now_ms))
    }

    /// The changes that remove all records of the group. The group's own record is the last one.
    pub fn removal(&self) -> Vec<Change> {
        let mut member_ids: Vec<&Arc<str>> = self.members.keys().collect();
        member_ids.sort();
        let each = |change: fn(Arc<str>) -> Change| member_ids.iter().map(move |id| change(Arc::clone(id)));
        let mut changes: Vec<Change> = each(|id| Change::Current(id, None)).collect();
        changes.extend(each(|id| Change::Target(id, None)));
        changes.extend(each(|id| Change::Member(id, None)));
        changes.extend(self.regexes.keys().map(|regex| Change::Regex(regex.clone(), None)));
        if self.has_old_metadata {
            changes.push(Change::OldMetadata(false));
        }
        changes
    }
}
