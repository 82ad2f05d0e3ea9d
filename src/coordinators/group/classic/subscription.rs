//! Reads the subscriptions and assignments of a consumer group.

use std::collections::HashSet;
use std::sync::Arc;

use super::super::consumer_protocol::{parse_assignment, subscribed_topics};
use super::{CONSUMER_PROTOCOL_TYPE, ClassicGroup, Member};

impl ClassicGroup {
    pub fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE)
    }

    /// Whether a member subscribes to the topic. If the metadata of a consumer group cannot be read, the answer is yes
    /// for every topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.contains(topic),
            None => self.uses_consumer_protocol(),
        }
    }

    /// Whether the members' subscriptions are known.
    pub fn knows_subscriptions(&self) -> bool {
        self.subscribed_topics.is_some()
    }

    pub(super) fn compute_subscribed_topics(&self) -> Option<HashSet<Arc<str>>> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        let mut topics = HashSet::new();
        if self.members.is_empty() {
            return Some(topics);
        }
        let protocol = self.protocol_name.as_deref()?;
        for member in self.members.values() {
            match subscribed_topics(member.metadata(protocol)?) {
                Ok(of_member) => topics.extend(of_member),
                Err(error) => {
                    tracing::warn!(group = %self.group_id, protocol, member = %member.member_id, %error, "cannot read a member's subscription");
                    return None;
                }
            }
        }
        Some(topics)
    }

    /// The number of partitions that the leader assigned to a member. `None` if the group has no consumers, or if the
    /// assignment is invalid.
    pub(super) fn assigned_partitions(&self, member: &Member) -> Option<usize> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        let assignment = parse_assignment(&member.assignment).ok()?;
        Some(assignment.partitions.values().map(Vec::len).sum())
    }
}
