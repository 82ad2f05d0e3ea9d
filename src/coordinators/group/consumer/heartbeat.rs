//! ConsumerGroupHeartbeat: members join, send their subscriptions, get their assignments and give up partitions.

use kafka_protocol::ResponseError;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::partitions::{Held, Partitions};
use super::reconcile::Step;
use super::regex::{RegexJob, Shown};
use super::target::TargetJob;
use super::{
    Change, ConsumerGroup, Current, Draft, GroupError, LEFT_FOR_NOW_EPOCH, Member, MemberData, MemberState,
    MemberTimer, Subscription, Surroundings, TimerCall,
};

/// A heartbeat of a member that joins or stays. `None` means: not changed since the last heartbeat.
#[derive(Clone, Debug)]
pub struct HeartbeatRequest {
    pub member_id: Arc<str>,
    /// 0 to join.
    pub epoch: i32,
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    pub rebalance_timeout_ms: Option<i32>,
    pub topics: Option<BTreeSet<Arc<str>>>,
    pub regex: Option<Arc<str>>,
    pub assignor: Option<Arc<str>>,
    /// The partitions that the member has.
    pub owned: Option<Partitions>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The topics that the member may know of. `None`: all.
    pub shown: Option<Shown>,
}

impl HeartbeatRequest {
    /// Whether the heartbeat has all fields. Members do this when they cannot know what the coordinator knows.
    fn is_full(&self) -> bool {
        self.rebalance_timeout_ms.is_some() && (self.topics.is_some() || self.regex.is_some()) && self.owned.is_some()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    pub member_id: Arc<str>,
    pub epoch: i32,
    pub interval_ms: i32,
    /// All partitions of the member, if they have changed or the member may not know them.
    pub assignment: Option<Partitions>,
}

/// Work that is too long for the shard's own task.
#[derive(Clone, Debug)]
pub enum Job {
    Target(TargetJob),
    Regexes(RegexJob),
}

impl Draft<'_> {
    /// Handles a heartbeat.
    ///
    /// # Errors
    /// `GroupMaxSizeReached`, `UnknownMemberId`, `FencedMemberEpoch`, `UnreleasedInstanceId`, `FencedInstanceId`, `InvalidRegularExpression`.
    pub fn heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        around: &mut Surroundings<'_>,
        jobs: &mut Vec<Job>,
    ) -> Result<HeartbeatReply, GroupError> {
        around.shown.clone_from(&request.shown);
        self.check_room(&request.member_id, request.instance_id.as_deref(), around)?;
        self.admit(request)?;
        let member_id = &request.member_id;
        let before = self.member(member_id).cloned().unwrap_or_default();
        let data = updated(&before.data, request);
        let changed = self.tell_data(member_id, &before.data, data, around, jobs)?;
        jobs.extend(self.make_target(around).map(Job::Target));
        self.step(member_id, changed, request.owned.as_ref(), around)?;
        let session_ms = around.settings.session_timeout_ms;
        self.timer(TimerCall::Set(MemberTimer::Session(member_id.clone()), session_ms));
        let Some(member) = self.member(member_id) else {
            return Err(GroupError::new(ResponseError::UnknownMemberId, "The member is gone."));
        };
        let tells_assignment =
            request.epoch == 0 || request.is_full() || member.current.assigned != before.current.assigned;
        let waits =
            !jobs.is_empty() || self.epoch > self.target_epoch || !member.current.has_reached(self.target_epoch);
        Ok(HeartbeatReply {
            member_id: member_id.clone(),
            epoch: member.current.epoch,
            interval_ms: around.settings.next_heartbeat_ms(waits, self.members.len()),
            assignment: tells_assignment.then(|| member.current.assigned.partitions()),
        })
    }

    /// Known static members may always come back.
    pub fn check_room(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        around: &Surroundings<'_>,
    ) -> Result<(), GroupError> {
        let max_size = around.config.consumer.max_size;
        let is_known = self.members.contains_key(member_id)
            || instance_id.is_some_and(|instance_id| self.static_members.contains_key(instance_id));
        if is_known || self.members.len() < max_size {
            return Ok(());
        }
        let message = format!("The consumer group has reached its maximum capacity of {max_size} members.");
        Err(GroupError::new(ResponseError::GroupMaxSizeReached, message))
    }

    /// Checks the heartbeat. A static member that comes back replaces its previous self. A new member does not exist
    /// yet.
    fn admit(&mut self, request: &HeartbeatRequest) -> Result<(), GroupError> {
        let joins = request.epoch == 0;
        let Some(instance_id) = &request.instance_id else {
            if !self.members.contains_key(&request.member_id) && joins {
                return Ok(());
            }
            return check_epoch(self.known_member(&request.member_id)?.1, request.epoch, request.owned.as_ref());
        };
        if !joins {
            let (member_id, member) = self.known_static_member(instance_id)?;
            check_instance(member_id, &request.member_id, instance_id)?;
            return check_epoch(member, request.epoch, request.owned.as_ref());
        }
        let Some((holder, member)) = self.static_member(instance_id) else { return Ok(()) };
        if !member.is_classic() && member.current.epoch != LEFT_FOR_NOW_EPOCH {
            let message = format!(
                "Static member {} with instance id {instance_id} cannot join the group because the instance id is owned by {holder} member.",
                request.member_id
            );
            return Err(GroupError::new(ResponseError::UnreleasedInstanceId, message));
        }
        let holder = holder.clone();
        self.replace(&holder, &request.member_id);
        Ok(())
    }

    /// A static member comes back with another member id, and keeps its partitions.
    pub fn replace(&mut self, old_id: &Arc<str>, new_id: &Arc<str>) {
        let Some(Member { data, current }) = self.member(old_id).cloned() else { return };
        let target = self.target(old_id);
        self.take_out(old_id);
        self.make(Change::Member(new_id.clone(), Some(Box::new(data))));
        self.make(Change::Target(new_id.clone(), Some(target)));
        self.make(Change::Current(new_id.clone(), Some(Box::new(Current { epoch: 0, previous_epoch: 0, ..current }))));
    }

    /// Kafka's loader needs this order.
    pub fn take_out(&mut self, member_id: &Arc<str>) {
        self.make(Change::Current(member_id.clone(), None));
        self.make(Change::Target(member_id.clone(), None));
        self.make(Change::Member(member_id.clone(), None));
    }

    /// Stores the member's new data, and starts a new epoch if that needs a new target. Returns whether the member's
    /// topics have changed.
    pub fn tell_data(
        &mut self,
        member_id: &Arc<str>,
        before: &MemberData,
        data: MemberData,
        around: &mut Surroundings<'_>,
        jobs: &mut Vec<Job>,
    ) -> Result<bool, GroupError> {
        let assignor = self.assignor(around.config);
        let topics_changed = data.subscription.topics != before.subscription.topics;
        let (old_regex, regex) = (&before.subscription.regex, data.subscription.regex.clone());
        if data != *before || !self.members.contains_key(member_id) {
            self.make(Change::Member(member_id.clone(), Some(Box::new(data))));
        }
        let regex_means_others = self.look_at_regexes(old_regex, &regex, around, jobs)?;
        let needs_target = topics_changed || regex_means_others || self.assignor(around.config) != assignor;
        if needs_target || self.seen_topics != around.topics.version {
            self.look_at_topics(needs_target, around);
        }
        Ok(topics_changed || *old_regex != regex)
    }

    /// Computes a new target if members or topics have changed.
    pub fn renew_target(&mut self, around: &mut Surroundings<'_>, jobs: &mut Vec<Job>) {
        if self.seen_topics != around.topics.version {
            self.look_at_topics(false, around);
        }
        jobs.extend(self.make_target(around).map(Job::Target));
    }

    /// Starts a new epoch if `needs_target`, or if the group's topics have changed.
    pub fn look_at_topics(&mut self, needs_target: bool, around: &mut Surroundings<'_>) {
        let metadata_hash = around.hashes.of_group(self.subscribed_topics().into_iter(), around.topics);
        if needs_target || metadata_hash != self.metadata_hash {
            let epoch = self.epoch.saturating_add(1);
            tracing::debug!(group = %self.group_id, epoch, members = self.members.len(), "started a new group epoch");
            self.make(Change::Group { epoch, metadata_hash });
        }
        if self.has_old_metadata {
            self.make(Change::OldMetadata(false));
        }
        self.soft().seen_topics = around.topics.version;
    }

    /// Takes the member one step towards its target.
    pub fn step(
        &mut self,
        member_id: &Arc<str>,
        subscription_changed: bool,
        owned: Option<&Partitions>,
        around: &Surroundings<'_>,
    ) -> Result<(), GroupError> {
        let reached = self.member(member_id).is_some_and(|member| member.current.has_reached(self.target_epoch));
        if reached && !subscription_changed {
            return Ok(());
        }
        let target = self.target(member_id);
        let step = Step {
            target_epoch: self.target_epoch,
            target: &target,
            subscription_changed,
            owned,
            image: &around.topics.image,
        };
        let Some(next) = self.next_step(member_id, &step)? else { return Ok(()) };
        let must_revoke = next.state == MemberState::UnrevokedPartitions;
        tracing::debug!(group = %self.group_id, member = %member_id, epoch = next.epoch, state = ?next.state, assigned = next.assigned.count(), revoking = next.revoking.count(), "changed the member's assignment");
        self.make(Change::Current(member_id.clone(), Some(Box::new(next))));
        // Classic members have deadlines to join and sync instead.
        let timeout_ms =
            self.member(member_id).filter(|member| !member.is_classic()).map(|member| member.data.rebalance_timeout_ms);
        if let Some(timeout_ms) = timeout_ms {
            let timer = MemberTimer::Revocation(member_id.clone());
            self.timer(if must_revoke { TimerCall::Set(timer, timeout_ms) } else { TimerCall::Cancel(timer) });
        }
        Ok(())
    }

    /// A static member leaves and will come back. It keeps its partitions until its session times out.
    ///
    /// # Errors
    /// `UnknownMemberId`, `FencedInstanceId`.
    pub fn leave_for_now(&mut self, member_id: &str, instance_id: &str) -> Result<(), GroupError> {
        let (known_id, member) = self.known_static_member(instance_id)?;
        check_instance(known_id, member_id, instance_id)?;
        let (known_id, current) = (known_id.clone(), member.current.clone());
        // A member that comes back has had its partitions all the time.
        let assigned = Held::since(0, &current.assigned.partitions());
        let away = Current { epoch: LEFT_FOR_NOW_EPOCH, assigned, revoking: Held::default(), ..current };
        self.make(Change::Current(known_id, Some(Box::new(away))));
        Ok(())
    }
}

impl ConsumerGroup {
    /// Answers a heartbeat without news from a member that has nothing to do. Most heartbeats are like this. Returns
    /// `None` for all others.
    pub fn idle_heartbeat(&self, request: &HeartbeatRequest, around: &Surroundings<'_>) -> Option<HeartbeatReply> {
        let (member_id, member) = self.members.get_key_value(&request.member_id)?;
        let (data, current) = (&member.data, &member.current);
        let tells_nothing = request.rebalance_timeout_ms.is_none()
            && request.topics.is_none()
            && request.regex.is_none()
            && request.owned.is_none()
            && [&request.rack_id, &request.assignor].into_iter().all(Option::is_none)
            && (request.instance_id.is_none() || request.instance_id == data.instance_id)
            && request.client_id == data.client_id
            && request.client_host == data.client_host;
        let has_nothing_to_do = self.epoch == self.target_epoch
            && current.has_reached(self.target_epoch)
            && !member.is_classic()
            && self.seen_topics == around.topics.version
            && !self.regexes_are_due(around);
        (request.epoch != 0 && request.epoch == current.epoch && tells_nothing && has_nothing_to_do).then(|| {
            HeartbeatReply {
                member_id: member_id.clone(),
                epoch: current.epoch,
                interval_ms: around.settings.heartbeat_interval_ms,
                assignment: None,
            }
        })
    }

    /// Finds a member that leaves for good.
    ///
    /// # Errors
    /// `UnknownMemberId`, `FencedInstanceId`.
    pub fn leaving(&self, member_id: &str, instance_id: Option<&str>) -> Result<Arc<str>, GroupError> {
        Ok(self.identified(member_id, instance_id)?.0.clone())
    }
}

fn updated(before: &MemberData, request: &HeartbeatRequest) -> MemberData {
    let mut data = before.clone();
    let replace = |field: &mut Option<Arc<str>>, told: &Option<Arc<str>>| {
        if told.is_some() {
            field.clone_from(told);
        }
    };
    replace(&mut data.instance_id, &request.instance_id);
    replace(&mut data.rack_id, &request.rack_id);
    replace(&mut data.assignor, &request.assignor);
    data.rebalance_timeout_ms = request.rebalance_timeout_ms.unwrap_or(data.rebalance_timeout_ms);
    if request.topics.is_some() || request.regex.is_some() {
        let Subscription { topics, regex } = &*data.subscription;
        data.subscription = Arc::new(Subscription {
            topics: request.topics.clone().unwrap_or_else(|| topics.clone()),
            regex: request.regex.clone().unwrap_or_else(|| regex.clone()),
        });
    }
    data.client_id = request.client_id.clone();
    data.client_host = request.client_host.clone();
    data.classic = None;
    data
}

/// The member's epoch must be the current one. The previous one is accepted if the member seems to have missed a
/// response and has only partitions that it may have.
fn check_epoch(member: &Member, epoch: i32, owned: Option<&Partitions>) -> Result<(), GroupError> {
    let current = &member.current;
    let has_no_others = || {
        owned.is_some_and(|owned| {
            owned.iter().all(|(topic_id, partition)| current.assigned.contains(&topic_id, partition))
        })
    };
    if epoch == 0
        || epoch == current.epoch
        || (epoch < current.epoch && epoch == current.previous_epoch && has_no_others())
    {
        return Ok(());
    }
    let relation = if epoch > current.epoch { "greater" } else { "smaller" };
    let message = format!(
        "The consumer group member has a {relation} member epoch ({epoch}) than the one known by the group coordinator ({}). The member must abandon all its partitions and rejoin.",
        current.epoch
    );
    Err(GroupError::new(ResponseError::FencedMemberEpoch, message))
}

/// Another member may have the instance id now.
pub fn check_instance(holder: &str, member_id: &str, instance_id: &str) -> Result<(), GroupError> {
    if holder == member_id {
        return Ok(());
    }
    let message = format!("Static member {member_id} with instance id {instance_id} was fenced by member {holder}.");
    Err(GroupError::new(ResponseError::FencedInstanceId, message))
}
