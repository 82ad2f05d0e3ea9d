//! ConsumerGroupHeartbeat and ConsumerGroupDescribe, and the classic protocol's requests to groups of the consumer
//! protocol.

use kafka_protocol::ResponseError;
use std::sync::Arc;
use tokio::sync::oneshot;

use super::{Followup, GroupEffects, GroupShard, ShardTimer, millis};
use crate::group::classic::{JoinReply, JoinRequest, LeavingMember, State, SyncReply, SyncRequest};
use crate::group::config::GroupConfig;
use crate::group::consumer::describe::DescribedConsumerGroup;
use crate::group::consumer::heartbeat::{HeartbeatReply, HeartbeatRequest, Job};
use crate::group::consumer::migration::upgrade;
use crate::group::consumer::records::record;
use crate::group::consumer::regex::RegexesResolved;
use crate::group::consumer::target::TargetMade;
use crate::group::consumer::{ConsumerGroup, Draft, GroupError, MemberTimer, Surroundings, TimerCall};
use crate::group::environment::{consumer_settings, share_settings, streams_settings};
use crate::group::kinds::Group;
use crate::group::records::group_tombstone;
use crate::group::topics::{TopicHashes, TopicsView};
use crate::types::id::uuid_text;

/// A group's job for another thread.
pub struct Work {
    group_id: Arc<str>,
    job: Job,
}

/// The result of a job.
pub struct Outcome {
    group_id: Arc<str>,
    made: Made,
}

enum Made {
    Target(TargetMade),
    Regexes(RegexesResolved),
}

impl Work {
    pub fn run(self) -> Outcome {
        let made = match self.job {
            Job::Target(job) => Made::Target(job.run()),
            Job::Regexes(job) => Made::Regexes(job.run()),
        };
        Outcome { group_id: self.group_id, made }
    }
}

fn surroundings<'a>(
    group_id: &Arc<str>,
    config: &'a GroupConfig,
    topics: &'a TopicsView,
    hashes: &'a mut TopicHashes,
    now_ms: i64,
) -> Surroundings<'a> {
    Surroundings {
        config,
        settings: consumer_settings(group_id, config, &topics.image),
        topics,
        hashes,
        now_ms,
        shown: None,
    }
}

impl GroupShard {
    /// Like [`Self::decide_on`]. The decision can ask for jobs on other threads.
    fn decide_with_jobs<R>(
        &mut self,
        group_id: &str,
        effects: &mut GroupEffects,
        decide: impl FnOnce(&mut Draft<'_>, &mut Surroundings<'_>, &mut Vec<Job>) -> Result<R, GroupError>,
    ) -> Result<R, GroupError> {
        let mut work = Vec::new();
        let decided = self.decide_on::<ConsumerGroup, R>(group_id, effects, |draft, around| {
            let mut jobs = Vec::new();
            let decided = decide(draft, around, &mut jobs)?;
            work.extend(jobs.into_iter().map(|job| Work { group_id: draft.group_id.clone(), job }));
            Ok(decided)
        })?;
        work.into_iter().for_each(|work| effects.have_done(work));
        Ok(decided)
    }

    pub(super) fn set_member_timers(group_id: &Arc<str>, timers: Vec<TimerCall>, effects: &mut GroupEffects) {
        for call in timers {
            let timer = |timer| ShardTimer::Member(group_id.clone(), timer);
            match call {
                TimerCall::Set(which, after_ms) => effects.set_timer(timer(which), millis(after_ms)),
                TimerCall::SetIfAbsent(which, after_ms) => effects.set_timer_if_absent(timer(which), millis(after_ms)),
                TimerCall::Cancel(which) => effects.cancel_timer(timer(which)),
            }
        }
    }

    /// ConsumerGroupHeartbeat of a member that joins or stays.
    ///
    /// # Errors
    /// `GroupIdNotFound`, otherwise as [`Draft::heartbeat`].
    pub fn consumer_heartbeat(
        &mut self,
        group_id: &Arc<str>,
        request: &HeartbeatRequest,
        effects: &mut GroupEffects,
    ) -> Result<HeartbeatReply, GroupError> {
        if let Some(Group::Consumer(group)) = self.groups.get(group_id) {
            let (config, topics) = (self.environment.config(), self.environment.topics());
            let around = surroundings(group_id, &config, &topics, &mut self.hashes, effects.now_ms);
            if let Some(reply) = group.idle_heartbeat(request, &around) {
                let timer = ShardTimer::Member(group_id.clone(), MemberTimer::Session(reply.member_id.clone()));
                effects.set_timer(timer, millis(around.settings.session_timeout_ms));
                return Ok(reply);
            }
        }
        if request.epoch == 0 && !matches!(self.groups.get(group_id), Some(Group::Consumer(_))) {
            return self.found_by(group_id, request, effects);
        }
        self.decide_with_jobs(group_id, effects, |draft, around, jobs| draft.heartbeat(request, around, jobs))
    }

    /// The first member of the consumer protocol creates the group, or converts a classic one.
    fn found_by(
        &mut self,
        group_id: &Arc<str>,
        request: &HeartbeatRequest,
        effects: &mut GroupEffects,
    ) -> Result<HeartbeatReply, GroupError> {
        if matches!(self.groups.get(group_id), Some(Group::Share(_) | Group::Streams(_))) {
            return Err(self.not_found::<ConsumerGroup>(group_id));
        }
        let (config, topics) = (self.environment.config(), self.environment.topics());
        let mut around = surroundings(group_id, &config, &topics, &mut self.hashes, effects.now_ms);
        let (mut group, made) = match self.groups.get(group_id) {
            Some(Group::Classic(classic)) if classic.state() != State::Empty => upgrade(classic, &mut around)?,
            _ => (ConsumerGroup::new(group_id.clone()), Vec::new()),
        };
        let mut timers = group.timers_when_loaded(around.settings.session_timeout_ms);
        let mut jobs = Vec::new();
        let mut draft = Draft::new(&mut group);
        let reply = draft.heartbeat(request, &mut around, &mut jobs)?;
        let mut changes = draft.finish();
        timers.append(&mut changes.timers);
        changes.timers = timers;
        let before = self.groups.insert(group_id.clone(), Group::Consumer(Box::new(group)));
        if let Some(Group::Classic(classic)) = &before {
            tracing::info!(group = %group_id, members = classic.members().len(), "converted the group to the consumer protocol");
            effects.append(group_tombstone(group_id));
            self.send_away(classic.clone(), effects);
        }
        made.iter().for_each(|change| effects.append(record(group_id, change)));
        effects.follow_up(Followup::GroupReplaced { group_id: group_id.clone(), before });
        Self::append_changes::<ConsumerGroup>(group_id, changes, effects);
        jobs.into_iter().for_each(|job| effects.have_done(Work { group_id: group_id.clone(), job }));
        Ok(reply)
    }

    /// A member leaves for good (epoch -1), or a static member leaves for a while (epoch -2).
    ///
    /// # Errors
    /// `GroupIdNotFound`, `UnknownMemberId`, `FencedInstanceId`.
    pub fn consumer_leave(
        &mut self,
        group_id: &Arc<str>,
        member_id: &Arc<str>,
        instance_id: Option<&str>,
        for_now: bool,
        effects: &mut GroupEffects,
    ) -> Result<(), GroupError> {
        if let (true, Some(instance_id)) = (for_now, instance_id) {
            return self.decide_on::<ConsumerGroup, _>(group_id, effects, |draft, _| {
                draft.leave_for_now(member_id, instance_id)
            });
        }
        let Some(Group::Consumer(group)) = self.groups.get(group_id) else {
            return Err(self.not_found::<ConsumerGroup>(group_id));
        };
        let leaving = group.leaving(member_id, instance_id)?;
        tracing::info!(group = %group_id, member = %leaving, "a member has left the group");
        self.fence(group_id, &[leaving], effects)
    }

    /// Removes members. If only classic members are left, the group becomes classic.
    pub(super) fn fence(
        &mut self,
        group_id: &str,
        leaving: &[Arc<str>],
        effects: &mut GroupEffects,
    ) -> Result<(), GroupError> {
        let Some(Group::Consumer(group)) = self.groups.get(group_id) else { return Ok(()) };
        if leaving.is_empty() {
            return Ok(());
        }
        let (config, topics) = (self.environment.config(), self.environment.topics());
        if group.is_classic_without(leaving, &config) {
            let classic = group.downgrade(leaving, &topics.image, effects.now_ms)?;
            self.become_classic(classic, Some("the last member of the consumer protocol is gone"), effects);
            return Ok(());
        }
        self.decide_on::<ConsumerGroup, _>(group_id, effects, |draft, around| {
            draft.fence(leaving, around);
            Ok(())
        })
    }

    pub(super) fn member_is_late(&mut self, group_id: &str, timer: &MemberTimer, effects: &mut GroupEffects) {
        let Some(Group::Consumer(group)) = self.groups.get(group_id) else { return };
        if !group.is_late(timer) {
            return;
        }
        let member_id = timer.member_id();
        tracing::info!(group = group_id, member = %member_id, why = timer.reason(), "removed a member");
        if let Err(error) = self.fence(group_id, std::slice::from_ref(member_id), effects) {
            tracing::warn!(group = group_id, member = %member_id, %error, "cannot remove a member");
        }
    }

    /// JoinGroup of a classic member.
    pub(super) fn join_consumer(
        &mut self,
        group_id: &Arc<str>,
        request: &JoinRequest,
        reply: oneshot::Sender<JoinReply>,
        effects: &mut GroupEffects,
    ) {
        let member_id: Arc<str> =
            if request.member_id.is_empty() { uuid_text(request.fresh_id).into() } else { request.member_id.clone() };
        let (config, image, now_ms) = (self.environment.config(), self.environment.topics(), effects.now_ms);
        // If this join makes the group classic, this is the classic group. Then the changes of the old one must not
        // stay.
        let mut classic = None;
        let joined = self.decide_with_jobs(group_id, effects, |draft, around, jobs| {
            let joined = draft.classic_join(&member_id, request, around, jobs)?;
            if joined.error.is_none() && draft.is_classic_without(&[], &config) {
                let has_stale_target = draft.target_epoch() < draft.epoch();
                classic = Some((draft.downgrade(&[], &image.image, now_ms)?, has_stale_target, joined));
                return Err(GroupError::new(ResponseError::RebalanceInProgress, "the group is a classic one"));
            }
            Ok(joined)
        });
        if let Some((classic, has_stale_target, joined)) = classic {
            let generation = classic.generation();
            self.become_classic(classic, has_stale_target.then_some("the assignment is out of date"), effects);
            return answer(reply, JoinReply { generation, ..joined }, effects);
        }
        match joined {
            Ok(joined) => answer(reply, joined, effects),
            Err(error) => refuse_join(reply, error.code, ""),
        }
    }

    /// SyncGroup of a classic member.
    pub(super) fn sync_consumer(
        &mut self,
        group_id: &str,
        request: &SyncRequest,
        reply: oneshot::Sender<SyncReply>,
        effects: &mut GroupEffects,
    ) {
        let Some(Group::Consumer(group)) = self.groups.get(group_id) else { return };
        let mut timers = Vec::new();
        let synced = group.classic_sync(request, &self.environment.topics().image, &mut timers);
        Self::set_member_timers(&group.group_id, timers, effects);
        match synced {
            Ok(assignment) => {
                let (protocol_type, protocol_name) = (request.protocol_type.clone(), request.protocol_name.clone());
                let synced = SyncReply { error: None, protocol_type, protocol_name, assignment };
                effects.after_commit(move |result| {
                    let _ = reply.send(result.map_or_else(SyncReply::refused, |()| synced));
                });
            }
            Err(error) => {
                let _ = reply.send(SyncReply::refused(error.code));
            }
        }
    }

    /// Heartbeat of a classic member.
    pub(super) fn heartbeat_consumer(
        &mut self,
        group_id: &str,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
        effects: &mut GroupEffects,
    ) -> Result<(), ResponseError> {
        // If all members are classic, no other request does this.
        let renewed = self.decide_with_jobs(group_id, effects, |draft, around, jobs| {
            draft.renew_target(around, jobs);
            Ok(())
        });
        renewed.map_err(|error| error.code)?;
        let Some(Group::Consumer(group)) = self.groups.get(group_id) else {
            return Err(ResponseError::UnknownMemberId);
        };
        let mut timers = Vec::new();
        let beat = group.classic_heartbeat(member_id, instance_id, generation, &mut timers);
        Self::set_member_timers(&group.group_id, timers, effects);
        beat.map_err(|error| error.code)
    }

    /// LeaveGroup. Returns one result per member.
    pub(super) fn leave_consumer(
        &mut self,
        group_id: &str,
        leaving: &[LeavingMember],
        effects: &mut GroupEffects,
    ) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
        let Some(Group::Consumer(group)) = self.groups.get(group_id) else {
            return Err(ResponseError::UnknownMemberId);
        };
        let mut members = Vec::new();
        let results = leaving.iter().map(|member| match group.classic_leaving(member) {
            Ok(member_id) => {
                let reason = member.reason.as_deref().unwrap_or("not provided");
                tracing::info!(group = group_id, member = %member_id, reason, "a member has left the group");
                if !members.contains(&member_id) {
                    members.push(member_id);
                }
                Ok(())
            }
            Err(error) => Err(error.code),
        });
        let results = results.collect();
        self.fence(group_id, &members, effects).map_err(|error| error.code)?;
        Ok(results)
    }

    /// ConsumerGroupDescribe for one group.
    ///
    /// # Errors
    /// `GroupIdNotFound`.
    pub fn consumer_describe(&self, group_id: &str) -> Result<DescribedConsumerGroup, GroupError> {
        match self.groups.get(group_id) {
            Some(Group::Consumer(group)) => {
                Ok(group.describe(&self.environment.config(), &self.environment.topics().image))
            }
            _ => Err(self.not_found::<ConsumerGroup>(group_id)),
        }
    }

    /// Starts the sessions of a group that was loaded or put back.
    pub(super) fn begin_sessions(&mut self, group_id: &Arc<str>, effects: &mut GroupEffects) {
        let (config, topics) = (self.environment.config(), self.environment.topics());
        let timers = match self.groups.get(group_id) {
            Some(Group::Consumer(group)) => {
                let settings = consumer_settings(group_id, &config, &topics.image);
                group.timers_when_loaded(settings.session_timeout_ms)
            }
            Some(Group::Share(group)) => {
                let settings = share_settings(group_id, &config, &topics.image);
                group.timers_when_loaded(settings.session_timeout_ms)
            }
            Some(Group::Streams(group)) => {
                let settings = streams_settings(group_id, &config, &topics.image);
                group.timers_when_loaded(settings.members.session_timeout_ms)
            }
            Some(Group::Classic(_)) | None => return,
        };
        Self::set_member_timers(group_id, timers, effects);
    }

    /// A job is done. The group may be gone, or may have changed.
    pub(super) fn take_up(&mut self, outcome: Outcome, effects: &mut GroupEffects) {
        if !matches!(self.groups.get(&outcome.group_id), Some(Group::Consumer(_))) {
            return;
        }
        let taken = self.decide_with_jobs(&outcome.group_id, effects, |draft, around, jobs| {
            match outcome.made {
                Made::Target(made) => {
                    draft.soft().target_is_made();
                    draft.take_target(made, around.now_ms);
                }
                Made::Regexes(resolved) => {
                    draft.soft().regexes_are_resolved();
                    let mean_others = draft.take_regexes(resolved);
                    draft.look_at_topics(mean_others, around);
                    jobs.extend(draft.make_target(around).map(Job::Target));
                }
            }
            Ok(())
        });
        if let Err(error) = taken {
            tracing::warn!(group = %outcome.group_id, %error, "cannot use the result of a job");
        }
    }
}

pub(super) fn refuse_join(reply: oneshot::Sender<JoinReply>, error: ResponseError, member_id: &str) {
    let _ = reply.send(JoinReply::refused(error, member_id));
}

fn answer(reply: oneshot::Sender<JoinReply>, joined: JoinReply, effects: &mut GroupEffects) {
    effects.after_commit(move |result| {
        let _ = reply.send(result.map_or_else(|error| JoinReply::refused(error, ""), |()| joined));
    });
}
