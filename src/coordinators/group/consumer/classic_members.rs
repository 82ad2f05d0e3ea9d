//! Members of the classic protocol in a group of the consumer protocol. They get their next step with JoinGroup and
//! SyncGroup. Heartbeat tells them when to join again.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use std::sync::Arc;

use super::heartbeat::{Job, check_instance};
use super::migration::{by_id, by_name};
use super::{
    ClassicMember, ConsumerGroup, Draft, GroupError, Member, MemberState, MemberTimer, Subscription, Surroundings,
    TimerCall,
};
use crate::cluster::MetadataImage;
use crate::group::classic::{CONSUMER_PROTOCOL_TYPE, JoinReply, JoinRequest, Protocol, SyncRequest};
use crate::group::config::MigrationPolicy;
use crate::group::consumer_protocol::{parse_subscription, version, write_assignment};

impl Draft<'_> {
    /// JoinGroup. `member_id` is the one of the request, or a new one. The checks are in Kafka's order
    /// (`classicGroupJoinToConsumerGroup`).
    ///
    /// # Errors
    /// `InconsistentGroupProtocol`, `GroupMaxSizeReached`, `UnknownMemberId`, `FencedInstanceId`.
    pub fn classic_join(
        &mut self,
        member_id: &Arc<str>,
        request: &JoinRequest,
        around: &mut Surroundings<'_>,
        jobs: &mut Vec<Job>,
    ) -> Result<JoinReply, GroupError> {
        let inconsistent = |message: String| GroupError::new(ResponseError::InconsistentGroupProtocol, message);
        if around.config.consumer.migration == MigrationPolicy::Disabled {
            return Err(inconsistent(format!(
                "Cannot join the consumer group {} with the classic protocol because the group migration is disabled.",
                self.group_id
            )));
        }
        around.shown.clone_from(&request.shown);
        self.check_room(member_id, request.instance_id.as_deref(), around)?;
        if !self.supports(&request.protocol_type, &request.protocols) {
            return Err(inconsistent(format!("Member {member_id}'s protocols are not supported.")));
        }
        if request.member_id.is_empty() && request.instance_id.is_none() && request.member_id_required {
            return Ok(JoinReply::refused(ResponseError::MemberIdRequired, member_id.clone()));
        }
        self.admit_classic(member_id, request)?;
        let first = request.protocols.first().map_or(&[][..], |protocol| &protocol.metadata);
        let subscription = parse_subscription(first).map_err(|_| {
            inconsistent("Malformed embedded consumer protocol in subscription deserialization.".to_owned())
        })?;
        let before = self.member(member_id).cloned().unwrap_or_default().data;
        let mut data = before.clone();
        data.instance_id = request.instance_id.clone().or(data.instance_id);
        data.rack_id = subscription.rack_id.or(data.rack_id);
        data.rebalance_timeout_ms = request.rebalance_timeout_ms;
        // Classic clients resolve regular expressions themselves.
        data.subscription =
            Arc::new(Subscription { topics: subscription.topics.into_iter().collect(), regex: Arc::from("") });
        data.client_id = request.client_id.clone();
        data.client_host = request.client_host.clone();
        data.classic = Some(ClassicMember {
            session_timeout_ms: request.session_timeout_ms,
            protocols: request.protocols.clone(),
        });
        let changed = self.tell_data(member_id, &before, data, around, jobs)?;
        jobs.extend(self.make_target(around).map(Job::Target));
        let owned = by_id(&subscription.owned, &around.topics.image);
        self.step(member_id, changed, Some(&owned), around)?;
        self.timer(TimerCall::Cancel(MemberTimer::Join(member_id.clone())));
        self.timer(TimerCall::Set(MemberTimer::Session(member_id.clone()), request.session_timeout_ms));
        self.timer(TimerCall::Set(MemberTimer::Sync(member_id.clone()), request.rebalance_timeout_ms));
        Ok(JoinReply {
            error: None,
            generation: self.member(member_id).map_or(-1, |member| member.current.epoch),
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
            protocol_name: request.protocols.first().map(|protocol| protocol.name.clone()),
            leader: Arc::from(""),
            skip_assignment: false,
            member_id: member_id.clone(),
            members: Vec::new(),
        })
    }

    /// A static member without a member id replaces its previous self, also if that used the other protocol.
    fn admit_classic(&mut self, member_id: &Arc<str>, request: &JoinRequest) -> Result<(), GroupError> {
        let Some(instance_id) = &request.instance_id else { return Ok(()) };
        let is_unknown = request.member_id.is_empty();
        match self.static_member(instance_id) {
            Some((holder, _)) if is_unknown => {
                let holder = holder.clone();
                self.replace(&holder, member_id);
                Ok(())
            }
            None if is_unknown => Ok(()),
            _ => check_instance(self.known_static_member(instance_id)?.0, member_id, instance_id),
        }
    }
}

impl ConsumerGroup {
    /// Whether these protocols are compatible with those of the group's classic members.
    pub fn supports(&self, protocol_type: &str, protocols: &[Protocol]) -> bool {
        let by_all = |protocol: &Protocol| {
            self.classic_protocols.get(&protocol.name).copied().unwrap_or(0) == self.classic_members
        };
        protocol_type == CONSUMER_PROTOCOL_TYPE && protocols.iter().any(by_all)
    }

    /// Finds the member of a request, by its instance id if it has one.
    ///
    /// # Errors
    /// `UnknownMemberId`, `FencedInstanceId`.
    pub(super) fn identified(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(&Arc<str>, &Member), GroupError> {
        let Some(instance_id) = instance_id else { return self.known_member(member_id) };
        let (holder, member) = self.known_static_member(instance_id)?;
        check_instance(holder, member_id, instance_id)?;
        Ok((holder, member))
    }

    /// Finds a classic member and checks its generation.
    ///
    /// # Errors
    /// `UnknownMemberId`, `FencedInstanceId`, `IllegalGeneration`.
    fn classic_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(&Arc<str>, &Member, &ClassicMember), GroupError> {
        let (member_id, member) = self.identified(member_id, instance_id)?;
        let Some(classic) = &member.data.classic else {
            let message = format!("Member {member_id} does not use the classic protocol.");
            return Err(GroupError::new(ResponseError::UnknownMemberId, message));
        };
        if member.current.epoch != generation {
            let message = format!("Member {member_id} is at epoch {}, not {generation}.", member.current.epoch);
            return Err(GroupError::new(ResponseError::IllegalGeneration, message));
        }
        Ok((member_id, member, classic))
    }

    /// SyncGroup: returns the member's assignment in the format of its client.
    ///
    /// # Errors
    /// As [`Self::classic_heartbeat`]; `InconsistentGroupProtocol`; `RebalanceInProgress` if there is a newer target.
    pub fn classic_sync(
        &self,
        request: &SyncRequest,
        image: &MetadataImage,
        timers: &mut Vec<TimerCall>,
    ) -> Result<Bytes, GroupError> {
        let (member_id, member, classic) =
            self.classic_member(&request.member_id, request.instance_id.as_deref(), request.generation)?;
        let protocol = classic.protocols.first();
        let type_differs = request.protocol_type.as_deref().is_some_and(|name| name != CONSUMER_PROTOCOL_TYPE);
        let name_differs =
            request.protocol_name.is_some() && request.protocol_name.as_ref() != protocol.map(|p| &p.name);
        if type_differs || name_differs {
            let message = format!("Member {member_id} names another protocol than it joined with.");
            return Err(GroupError::new(ResponseError::InconsistentGroupProtocol, message));
        }
        if self.target_epoch > member.current.epoch && member.current.state != MemberState::UnrevokedPartitions {
            timers.push(TimerCall::SetIfAbsent(MemberTimer::Join(member_id.clone()), member.data.rebalance_timeout_ms));
            return Err(GroupError::new(ResponseError::RebalanceInProgress, "The member has to join again."));
        }
        timers.push(TimerCall::Cancel(MemberTimer::Sync(member_id.clone())));
        timers.push(TimerCall::Set(MemberTimer::Session(member_id.clone()), classic.session_timeout_ms));
        let version = protocol.and_then(|protocol| version(&protocol.metadata).ok()).unwrap_or(0);
        Ok(write_assignment(version, &by_name(&member.current.assigned.partitions(), image)))
    }

    /// Heartbeat of the classic protocol. Makes the member join again if it has a next step.
    ///
    /// # Errors
    /// `UnknownMemberId`, `FencedInstanceId`, `IllegalGeneration`. `RebalanceInProgress`, which still extends the
    /// session.
    pub fn classic_heartbeat(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
        timers: &mut Vec<TimerCall>,
    ) -> Result<(), GroupError> {
        let (member_id, member, classic) = self.classic_member(member_id, instance_id, generation)?;
        timers.push(TimerCall::Set(MemberTimer::Session(member_id.clone()), classic.session_timeout_ms));
        let has_a_step = match member.current.state {
            _ if member.current.epoch < self.target_epoch => true,
            MemberState::UnrevokedPartitions => true,
            MemberState::UnreleasedPartitions => !self.waits_for_others(member_id),
            MemberState::Stable | MemberState::Unknown => false,
        };
        if has_a_step {
            timers.push(TimerCall::SetIfAbsent(MemberTimer::Join(member_id.clone()), member.data.rebalance_timeout_ms));
            return Err(GroupError::new(ResponseError::RebalanceInProgress, "The member has to join again."));
        }
        Ok(())
    }
}
