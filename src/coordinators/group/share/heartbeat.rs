//! ShareGroupHeartbeat, with the rules of Kafka 4.4.

use kafka_protocol::ResponseError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

use super::assignor::{Reader, assign};
use super::topics::Beginning;
use super::{ShareChange, ShareCurrent, ShareDraft, ShareGroup, ShareMember, ShareMemberData};
use crate::cluster::MetadataImage;
use crate::group::classic::status::{GroupStatus, MemberStatus};
use crate::group::consumer::partitions::Partitions;
use crate::group::consumer::{GroupError, LEFT_EPOCH, MemberTimer, Surroundings, TimerCall};
use crate::group::elapsed::is_over;
use crate::group::kinds::GroupState;
use crate::types::share_partition::SharePartitionId;

#[derive(Clone, Debug, Default)]
pub struct ShareHeartbeat {
    pub member_id: Arc<str>,
    /// 0 to join.
    pub epoch: i32,
    pub rack_id: Option<Arc<str>>,
    /// `None` means: not changed.
    pub topics: Option<BTreeSet<Arc<str>>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareHeartbeatReply {
    pub member_id: Arc<str>,
    pub epoch: i32,
    pub interval_ms: i32,
    /// The member's assignment, if it has changed.
    pub assignment: Option<Arc<Partitions>>,
    /// Partitions that need a state before members can read them.
    pub beginnings: Vec<Beginning>,
    /// Partitions that have got a state. It is time to check that the share coordinator still has it.
    pub to_check: Vec<SharePartitionId>,
}

impl ShareDraft<'_> {
    /// Handles the heartbeat of a member that joins or stays.
    ///
    /// # Errors
    /// `GroupMaxSizeReached`, `UnknownMemberId`, `FencedMemberEpoch`.
    pub fn heartbeat(
        &mut self,
        asked: &ShareHeartbeat,
        around: &mut Surroundings<'_>,
    ) -> Result<ShareHeartbeatReply, GroupError> {
        let before = self.check(asked, around)?;
        let data = ShareMemberData {
            rack_id: asked.rack_id.clone().or(before.data.rack_id.clone()),
            client_id: asked.client_id.clone(),
            client_host: asked.client_host.clone(),
            topics: asked.topics.clone().unwrap_or_else(|| before.data.topics.clone()),
        };
        let subscription_changed = data.topics != before.data.topics;
        let member_id = &asked.member_id;
        if data != before.data || !self.members.contains_key(member_id) {
            self.make(ShareChange::Member(member_id.clone(), Some(data)));
        }
        let topics_changed = self.seen_topics != around.topics.version;
        let last_epoch = self.epoch;
        self.look_at_topics(subscription_changed, around);
        let begins_epoch = self.epoch != last_epoch;
        self.make_target(around);
        let current = self.step(member_id, &before.current, begins_epoch, &around.topics.image);
        let has_news = asked.epoch == 0 || asked.topics.is_some() || current.assigned != before.current.assigned;
        if current != before.current {
            self.make(ShareChange::Current(member_id.clone(), Some(current.clone())));
        }
        self.timer(TimerCall::Set(MemberTimer::Session(member_id.clone()), around.settings.session_timeout_ms));
        // If nothing has changed and no state is missing, there is nothing to do.
        let beginnings = if subscription_changed || topics_changed || self.asked_ms.is_some() {
            let retry_ms = i64::from(around.config.share.begin_retry_interval_ms);
            self.begin_partitions(&around.topics.image, retry_ms, around.now_ms)
        } else {
            Vec::new()
        };
        let waits = self.asked_ms.is_some() || self.epoch > self.target_epoch || current.epoch < self.target_epoch;
        Ok(ShareHeartbeatReply {
            member_id: member_id.clone(),
            epoch: current.epoch,
            interval_ms: around.settings.next_heartbeat_ms(waits, self.members.len()),
            assignment: has_news.then_some(current.assigned),
            beginnings,
            to_check: self.partitions_to_check(around),
        })
    }

    /// The current data of the member, or of a new one.
    fn check(&self, asked: &ShareHeartbeat, around: &Surroundings<'_>) -> Result<ShareMember, GroupError> {
        let known = self.members.get(&asked.member_id);
        let max_size = around.config.share.max_size;
        if self.members.len() >= max_size && known.is_none() {
            let message = format!("The share group has reached its maximum capacity of {max_size} members.");
            return Err(GroupError::new(ResponseError::GroupMaxSizeReached, message));
        }
        if asked.epoch == 0 {
            return Ok(known.cloned().unwrap_or_default());
        }
        let (_, member) = self.known_member(&asked.member_id)?;
        let ShareCurrent { epoch, previous_epoch, .. } = member.current;
        if asked.epoch == epoch || (asked.epoch < epoch && asked.epoch == previous_epoch) {
            return Ok(member.clone());
        }
        let relation = if asked.epoch > epoch { "greater" } else { "smaller" };
        let message = format!(
            "The share group member has a {relation} member epoch ({}) than the one known by the group coordinator ({epoch}). The member must abandon all its partitions and rejoin.",
            asked.epoch
        );
        Err(GroupError::new(ResponseError::FencedMemberEpoch, message))
    }

    /// Starts a new epoch if members want other topics, if topics have changed, or if partitions wait for readers.
    fn look_at_topics(&mut self, mut is_due: bool, around: &mut Surroundings<'_>) {
        if self.target_epoch >= self.epoch && !self.target_is_whole {
            let has_unassigned = self.has_unassigned(&around.topics.image);
            self.soft().target_is_whole = !has_unassigned;
            is_due |= has_unassigned;
        }
        if !is_due && self.seen_topics == around.topics.version {
            return;
        }
        let metadata_hash = around.hashes.of_group(self.subscribed_topics().into_iter(), around.topics);
        if is_due || metadata_hash != self.metadata_hash {
            let epoch = self.epoch.saturating_add(1);
            self.make(ShareChange::Group { epoch, metadata_hash });
        }
        self.soft().seen_topics = around.topics.version;
    }

    /// Computes a new target. Share groups are small (`group.share.max.size`), so this happens at once. Members that
    /// join together need only one target.
    fn make_target(&mut self, around: &Surroundings<'_>) {
        let interval_ms = i64::from(around.settings.assignment_interval_ms);
        let is_due = self.target_timestamp_ms == 0
            || interval_ms == 0
            || is_over(self.target_timestamp_ms, interval_ms, around.now_ms);
        if self.target_epoch >= self.epoch || !is_due {
            return;
        }
        let image = &around.topics.image;
        let reader = |(member_id, member): (&Arc<str>, &ShareMember)| Reader {
            member_id: member_id.clone(),
            topics: member.data.topics.iter().filter_map(|name| image.topic_id(name)).collect(),
            target: self.targets.get(member_id).cloned().unwrap_or_default(),
        };
        let readers: Vec<Reader> = self.members.iter().map(reader).collect();
        let begun = &self.topics.begun;
        let topics: BTreeMap<_, _> = begun.iter().map(|(id, topic)| (*id, topic.partitions.clone())).collect();
        for (reader, target) in readers.iter().zip(assign(&readers, &topics)) {
            if *reader.target != target || !self.targets.contains_key(&reader.member_id) {
                self.make(ShareChange::Target(reader.member_id.clone(), Some(Arc::new(target))));
            }
        }
        let epoch = self.epoch;
        self.make(ShareChange::TargetMade { epoch, timestamp_ms: around.now_ms });
    }

    /// What the member has from now on. If the new target has to wait, the member that begins the epoch already gives up topics that it does not want any more, and
    /// deleted ones.
    fn step(&self, member_id: &str, before: &ShareCurrent, begins_epoch: bool, image: &MetadataImage) -> ShareCurrent {
        let assigned = if before.epoch != self.target_epoch {
            self.targets.get(member_id).cloned().unwrap_or_default()
        } else if begins_epoch {
            let topics = self.members.get(member_id).map(|member| &member.data.topics);
            let may_read = |topic_id: &Uuid| {
                let name = image.topic_name(topic_id);
                name.is_some_and(|name| topics.is_some_and(|topics| topics.contains(name)))
            };
            Arc::new(before.assigned.iter().filter(|(topic_id, _)| may_read(topic_id)).collect())
        } else {
            return before.clone();
        };
        let previous_epoch = if before.epoch == self.target_epoch { before.previous_epoch } else { before.epoch };
        ShareCurrent { epoch: self.target_epoch, previous_epoch, assigned }
    }

    /// A member has left, or its session has timed out.
    ///
    /// # Errors
    /// `UnknownMemberId`.
    pub fn leave(&mut self, member_id: &str, around: &mut Surroundings<'_>) -> Result<ShareHeartbeatReply, GroupError> {
        let member_id = self.known_member(member_id)?.0.clone();
        self.make(ShareChange::Current(member_id.clone(), None));
        self.make(ShareChange::Target(member_id.clone(), None));
        self.make(ShareChange::Member(member_id.clone(), None));
        let metadata_hash = around.hashes.of_group(self.subscribed_topics().into_iter(), around.topics);
        let epoch = self.epoch.saturating_add(1);
        self.make(ShareChange::Group { epoch, metadata_hash });
        if self.members.is_empty() {
            // Without members there is nothing to assign. The next member need not wait for its target.
            self.make(ShareChange::TargetMade { epoch, timestamp_ms: 0 });
        }
        self.timer(TimerCall::Cancel(MemberTimer::Session(member_id.clone())));
        Ok(ShareHeartbeatReply { member_id, epoch: LEFT_EPOCH, ..ShareHeartbeatReply::default() })
    }
}

/// A member with its partitions by topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedShareGroup {
    pub state: super::ShareGroupState,
    pub epoch: i32,
    pub target_epoch: i32,
    pub members: Vec<(Arc<str>, ShareMember)>,
}

impl ShareGroup {
    /// For `/why`. Members never wait for each other.
    pub fn status(&self) -> GroupStatus {
        let member = |(member_id, member): (&Arc<str>, &ShareMember)| MemberStatus {
            member_id: member_id.clone(),
            instance_id: None,
            client_id: member.data.client_id.clone(),
            client_host: member.data.client_host.clone(),
            has_joined: true,
            owes_sync: false,
            is_leader: false,
            assigned: Some(member.current.assigned.count()),
            revoking: 0,
            session: None,
        };
        GroupStatus {
            state: GroupState::Share(self.state()),
            generation: self.epoch,
            since_ms: None,
            until_ms: None,
            is_initial: false,
            members: self.members.iter().map(member).collect(),
            expected: Vec::new(),
            problem: None,
        }
    }

    pub fn describe(&self) -> DescribedShareGroup {
        DescribedShareGroup {
            state: self.state(),
            epoch: self.epoch,
            target_epoch: self.target_epoch,
            members: self.members.iter().map(|(id, member)| (id.clone(), member.clone())).collect(),
        }
    }

    /// After loading the group, all sessions start again.
    pub fn timers_when_loaded(&self, session_timeout_ms: i32) -> Vec<TimerCall> {
        let session =
            |member_id: &Arc<str>| TimerCall::Set(MemberTimer::Session(member_id.clone()), session_timeout_ms);
        self.members.keys().map(session).collect()
    }
}
