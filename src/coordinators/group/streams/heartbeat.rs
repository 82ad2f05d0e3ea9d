//! StreamsGroupHeartbeat: members join, send their topology, get their tasks and give them up.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::assignor::{MemberSpec, SubtopologySpec, assign};
use super::reconcile::Step;
use super::tasks::{TaskId, Tasks};
use super::topology::{Configured, configure};
use super::{
    GroupData, NO_TOPOLOGY, StatusCode, StreamsChange, StreamsDraft, StreamsGroup, StreamsMemberData,
    StreamsSurroundings, TaskState, Texts,
};
use crate::group::consumer::{GroupError, MemberTimer, TimerCall};
use crate::group::elapsed::is_over;
use crate::protocol::streams::{Endpoint, EndpointToPartitions, Status, Subtopology, Topology};

/// `None` means: not changed since the last heartbeat.
#[derive(Clone, Debug, Default)]
pub struct StreamsHeartbeat {
    pub member_id: Arc<str>,
    /// 0 to join, -1 to leave, -2 to leave for a while.
    pub epoch: i32,
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    pub rebalance_timeout_ms: Option<i32>,
    pub topology: Option<Topology>,
    /// The tasks that the member has.
    pub owned: Option<Tasks>,
    pub process_id: Option<Arc<str>>,
    pub endpoint: Option<Endpoint>,
    pub tags: Option<Texts>,
    pub offsets: Option<BTreeMap<TaskId, i64>>,
    pub end_offsets: Option<BTreeMap<TaskId, i64>>,
    /// The whole application is to stop.
    pub shuts_down: bool,
    /// The endpoints that the member knows.
    pub endpoints_epoch: i32,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// Whether the client knows [`StatusCode::MissingClientTags`].
    pub knows_missing_tags: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsReply {
    pub epoch: i32,
    /// The time until the next heartbeat.
    pub interval_ms: i32,
    pub status: Vec<Status>,
    /// The member's tasks, if they have changed.
    pub tasks: Option<Tasks>,
    pub endpoints_epoch: i32,
    pub endpoints: Option<Vec<EndpointToPartitions>>,
    /// Internal topics that the broker has to create.
    pub missing: Vec<CreatableTopic>,
    /// The group has begun to wait for more members.
    pub delay_ms: Option<i32>,
}

impl StreamsDraft<'_> {
    /// Handles the heartbeat of a member that joins or stays.
    ///
    /// # Errors
    /// `GroupMaxSizeReached`, `UnknownMemberId`, `FencedMemberEpoch`, `UnreleasedInstanceId`, `FencedInstanceId`,
    /// `InvalidRequest`, `StreamsInvalidTopology`.
    pub fn heartbeat(
        &mut self,
        asked: &StreamsHeartbeat,
        around: &mut StreamsSurroundings<'_>,
    ) -> Result<StreamsReply, GroupError> {
        let (joins, was_empty) = (asked.epoch == 0, self.members.is_empty());
        self.admit(asked, around.settings.max_size)?;
        let member_id = &asked.member_id;
        let before = self.members.get(member_id).cloned().unwrap_or_default();
        let mut reply = StreamsReply::default();
        let mut needs_target = self.tell_data(asked, &before.data);
        let topology = self.tell_topology(asked.topology.as_ref())?;
        let member_epoch = asked.topology.as_ref().map_or(before.data.topology_epoch, |topology| topology.epoch);
        if member_epoch < topology.epoch {
            reply.status.push(StatusCode::StaleTopology.with(format!(
                "The member's topology epoch {member_epoch} is behind the group's topology epoch {}.",
                topology.epoch
            )));
        }
        let metadata_hash = self.look_at_topics(&topology, around)?;
        let configured = self.configured.clone().unwrap_or_default();
        check_tasks(&configured, asked.owned.as_ref())?;
        self.note_progress(asked);
        let data = GroupData {
            epoch: self.data.epoch.saturating_add(1),
            metadata_hash,
            validated_epoch: if configured.is_ready() { topology.epoch } else { NO_TOPOLOGY },
            assignment_configs: around.settings.assignment_configs(),
        };
        needs_target |= GroupData { epoch: self.data.epoch, ..data.clone() } != self.data;
        if needs_target {
            tracing::debug!(group = %self.group_id, epoch = data.epoch, members = self.members.len(), "started a new group epoch");
            self.make(StreamsChange::Group(data));
        }
        if was_empty && !self.is_delayed && around.settings.initial_delay_ms > 0 {
            self.soft().is_delayed = true;
            reply.delay_ms = Some(around.settings.initial_delay_ms);
        }
        reply.status.extend(self.make_target(around));
        self.step(member_id, asked.owned.as_ref())?;
        self.timer(TimerCall::Set(MemberTimer::Session(member_id.clone()), around.settings.members.session_timeout_ms));
        if asked.shuts_down {
            self.shut_down(member_id);
        }
        let (_, member) = self.known_member(member_id)?;
        let tasks_changed = member.current.assigned != before.current.assigned;
        let endpoint_changed = member.data.endpoint != before.data.endpoint;
        let has_endpoint = member.data.endpoint.is_some();
        let is_settled = member.current.epoch == self.data.epoch && member.current.state == TaskState::Stable;
        reply.epoch = member.current.epoch;
        reply.tasks = (joins || tasks_changed).then(|| member.current.assigned.tasks());
        if endpoint_changed || (tasks_changed && has_endpoint) {
            self.soft().endpoints_epoch += 1;
        }
        reply.endpoints_epoch = self.endpoints_epoch;
        reply.endpoints =
            (self.endpoints_epoch != asked.endpoints_epoch).then(|| self.endpoints(member_id, &around.topics.image));
        reply.status.extend(configured.problem.clone());
        reply.missing.clone_from(&configured.missing);
        reply.status.extend(self.news(asked, around));
        // Topics that the broker creates are there soon; others may never be.
        let may_begin = configured.is_ready() || !reply.missing.is_empty();
        reply.interval_ms = around.settings.members.next_heartbeat_ms(may_begin && !is_settled, self.members.len());
        Ok(reply)
    }

    /// Stores what the member says about itself. Returns whether the group needs a new target.
    fn tell_data(&mut self, asked: &StreamsHeartbeat, before: &StreamsMemberData) -> bool {
        let data = updated(before, asked);
        if data == *before && self.members.contains_key(&asked.member_id) {
            return false;
        }
        let concerns_tasks = |data: &StreamsMemberData| {
            (data.topology_epoch, data.rack_id.clone(), data.tags.clone(), data.process_id.clone())
        };
        // A static member that comes back does not disturb the others.
        let needs_target = asked.instance_id.is_none() || concerns_tasks(&data) != concerns_tasks(before);
        self.make(StreamsChange::Member(asked.member_id.clone(), Some(Box::new(data))));
        needs_target
    }

    /// The first member brings the topology. All others must have the same, or an older one.
    fn tell_topology(&mut self, told: Option<&Topology>) -> Result<Arc<Topology>, GroupError> {
        match (self.topology.clone(), told) {
            (Some(known), None) => Ok(known),
            (Some(known), Some(told)) if known.epoch > told.epoch || same_topology(&known, told) => Ok(known),
            (Some(_), Some(_)) => {
                Err(GroupError::new(ResponseError::InvalidRequest, "Topology updates are not supported yet."))
            }
            (None, Some(told)) => {
                let topology = Arc::new(told.clone());
                self.make(StreamsChange::Topology(Some(topology.clone())));
                Ok(topology)
            }
            (None, None) => Err(ResponseError::UnknownServerError.into()),
        }
    }

    /// Compares the topology with the cluster's topics, if one of them has changed. Returns the hash of the topics.
    fn look_at_topics(&mut self, topology: &Topology, around: &mut StreamsSurroundings<'_>) -> Result<i64, GroupError> {
        if self.configured.is_some() && self.seen_topics == around.topics.version {
            return Ok(self.data.metadata_hash);
        }
        let mut names: Vec<Arc<str>> =
            topology.subtopologies.iter().flat_map(Subtopology::topics).map(Arc::from).collect();
        names.sort_unstable();
        names.dedup();
        let metadata_hash = around.hashes.of_group(names.iter(), around.topics);
        if self.configured.is_none() || metadata_hash != self.data.metadata_hash {
            let configured = configure(topology, &around.topics.image)?;
            if let Some(problem) = &configured.problem {
                tracing::info!(group = %self.group_id, why = problem.status_detail, "the application cannot work yet");
            }
            self.soft().configured = Some(Arc::new(configured));
        }
        self.soft().seen_topics = around.topics.version;
        Ok(metadata_hash)
    }

    fn note_progress(&mut self, asked: &StreamsHeartbeat) {
        if asked.offsets.is_none() && asked.end_offsets.is_none() {
            return;
        }
        let progress = self.soft().progress.entry(asked.member_id.clone()).or_default();
        if let Some(offsets) = &asked.offsets {
            progress.offsets.clone_from(offsets);
        }
        if let Some(end_offsets) = &asked.end_offsets {
            progress.end_offsets.clone_from(end_offsets);
        }
    }

    /// The wait for more members is over.
    pub fn end_delay(&mut self, around: &StreamsSurroundings<'_>) {
        self.soft().is_delayed = false;
        if !self.members.is_empty() && self.configured.is_some() {
            self.make_target(around);
        }
    }

    /// Computes a target for the group's epoch if there is none. Returns why that has to wait.
    fn make_target(&mut self, around: &StreamsSurroundings<'_>) -> Option<Status> {
        if self.is_delayed {
            let why = "Assignment delayed due to the configured initial rebalance delay.";
            return Some(StatusCode::AssignmentDelayed.with(why));
        }
        if self.target_epoch >= self.data.epoch {
            return None;
        }
        let interval_ms = i64::from(around.settings.members.assignment_interval_ms);
        let is_due = self.target_timestamp_ms == 0
            || interval_ms == 0
            || is_over(self.target_timestamp_ms, interval_ms, around.now_ms);
        if !is_due {
            let why = "Assignment delayed due to the configured assignment interval.";
            return Some(StatusCode::AssignmentDelayed.with(why));
        }
        let members: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for (member_id, target) in members.into_iter().zip(self.next_targets(around.settings.standby_replicas)) {
            if self.targets.get(&member_id).is_none_or(|before| **before != target) {
                self.make(StreamsChange::Target(member_id, Some(Arc::new(target))));
            }
        }
        let epoch = self.data.epoch;
        self.make(StreamsChange::TargetMade { epoch, timestamp_ms: around.now_ms });
        None
    }

    /// Takes the member one step towards its target.
    fn step(&mut self, member_id: &Arc<str>, owned: Option<&Tasks>) -> Result<(), GroupError> {
        let (_, member) = self.known_member(member_id)?;
        let target = self.targets.get(member_id).cloned().unwrap_or_default();
        let step = Step { target_epoch: self.target_epoch, target: &target, owned, holders: &self.holders };
        let Some(next) = member.next_step(&step)? else { return Ok(()) };
        let timer = MemberTimer::Revocation(member_id.clone());
        let call = match next.state {
            TaskState::UnrevokedTasks => TimerCall::Set(timer, member.data.rebalance_timeout_ms),
            _ => TimerCall::Cancel(timer),
        };
        tracing::debug!(group = %self.group_id, member = %member_id, epoch = next.epoch, state = ?next.state, assigned = next.assigned.count(), revoking = next.revoking.count(), "changed the member's tasks");
        self.make(StreamsChange::Current(member_id.clone(), Some(Box::new(next))));
        self.timer(call);
        Ok(())
    }

    /// What else the member should know.
    fn news(&self, asked: &StreamsHeartbeat, around: &StreamsSurroundings<'_>) -> Vec<Status> {
        let mut news = Vec::new();
        if let Some(member_id) = &self.shutdown_by {
            news.push(StatusCode::ShutdownApplication.with(format!(
                "Streams group member {member_id} encountered a fatal error and requested a shutdown for the entire application."
            )));
        }
        let member = self.members.get(&asked.member_id);
        let is_missing = |tag: &&Arc<str>| member.is_some_and(|member| !member.data.tags.contains_key(&***tag));
        let missing: Vec<&str> = around.settings.rack_tags.iter().filter(is_missing).map(|tag| &**tag).collect();
        if asked.knows_missing_tags && !missing.is_empty() {
            news.push(StatusCode::MissingClientTags.with(format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via 'client.tag.<tagKey>' in your Streams config.",
                missing.join(", ")
            )));
        }
        news
    }
}

impl StreamsGroup {
    /// The tasks of all members, in their order. Without the application's topics there are none.
    fn next_targets(&self, standby_replicas: usize) -> Vec<Tasks> {
        let Some(configured) = self.configured.as_ref().filter(|configured| configured.is_ready()) else {
            return vec![Tasks::default(); self.members.len()];
        };
        let subtopologies = configured.subtopologies.iter().map(|(id, of_id)| SubtopologySpec {
            id: id.clone(),
            tasks: of_id.task_count,
            is_stateful: !of_id.subtopology.state_changelog_topics.is_empty(),
        });
        let members = self.members.iter().map(|(member_id, member)| MemberSpec {
            process_id: member.data.process_id.clone(),
            held: member.current.assigned.clone(),
            offsets: self.progress.get(member_id).map(|progress| progress.offsets.clone()).unwrap_or_default(),
        });
        assign(&members.collect::<Vec<_>>(), &subtopologies.collect::<Vec<_>>(), standby_replicas)
    }
}

fn updated(before: &StreamsMemberData, asked: &StreamsHeartbeat) -> StreamsMemberData {
    let told = |told: &Option<Arc<str>>, before: &Option<Arc<str>>| told.clone().or_else(|| before.clone());
    StreamsMemberData {
        instance_id: told(&asked.instance_id, &before.instance_id),
        rack_id: told(&asked.rack_id, &before.rack_id),
        client_id: asked.client_id.clone(),
        client_host: asked.client_host.clone(),
        rebalance_timeout_ms: asked.rebalance_timeout_ms.unwrap_or(before.rebalance_timeout_ms),
        topology_epoch: asked.topology.as_ref().map_or(before.topology_epoch, |topology| topology.epoch),
        process_id: asked.process_id.clone().unwrap_or_else(|| before.process_id.clone()),
        // Only a member that joins can say that it has none.
        endpoint: asked.endpoint.clone().or_else(|| before.endpoint.clone().filter(|_| asked.epoch != 0)),
        tags: asked.tags.clone().unwrap_or_else(|| before.tags.clone()),
    }
}

/// The order of the subtopologies does not matter.
fn same_topology(a: &Topology, b: &Topology) -> bool {
    let by_id = |topology: &Topology| -> BTreeMap<String, Subtopology> {
        topology.subtopologies.iter().map(|one| (one.subtopology_id.clone(), one.clone())).collect()
    };
    a.epoch == b.epoch && (a.subtopologies == b.subtopologies || by_id(a) == by_id(b))
}

fn check_tasks(configured: &Configured, owned: Option<&Tasks>) -> Result<(), GroupError> {
    let invalid = |message: String| Err(GroupError::new(ResponseError::InvalidRequest, message));
    let Some(owned) = owned.filter(|_| configured.is_ready()) else { return Ok(()) };
    for TaskId { subtopology, partition } in owned.all() {
        match configured.subtopologies.get(subtopology) {
            None => return invalid(format!("Subtopology {subtopology} does not exist in the topology.")),
            Some(known) if !(0..known.task_count).contains(partition) => {
                return invalid(format!(
                    "Task {partition} for subtopology {subtopology} is invalid. Number of tasks for this subtopology: {}",
                    known.task_count
                ));
            }
            Some(_) => {}
        }
    }
    Ok(())
}
