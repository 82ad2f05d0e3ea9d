//! Reads the status of a group, for the page `/why`.

use kafka_protocol::ResponseError;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::GroupCoordinator;
use super::classic::GroupTimer;
use super::classic::status::{GroupStatus, MemberStatus, Session};
use super::consumer::MemberTimer;
use super::kinds::{Group, GroupState};
use super::shard::{GroupShard, ShardTimer};
use crate::coordinator::runtime::Turn;

/// Maximum time for an answer. The coordinator itself may be what is stuck.
const PATIENCE: Duration = Duration::from_secs(1);

impl GroupCoordinator {
    /// `None` if this broker's coordinator does not have the group.
    ///
    /// # Errors
    /// The coordinator's error, or `CoordinatorNotAvailable` if it does not answer within a second.
    pub async fn status(&self, group_id: &str) -> Result<Option<GroupStatus>, ResponseError> {
        let group: Arc<str> = group_id.into();
        let (sender, receiver) = oneshot::channel();
        let operation = move |turn: Turn<'_, GroupShard>| match turn {
            Turn::Refused(error) => drop(sender.send(Err(error))),
            Turn::Run(shard, effects) => match shard.group(&group).map(Group::status) {
                None => drop(sender.send(Ok(None))),
                Some(mut status) => {
                    let timers = status.members.iter().map(|member| session_timer(&group, &status, member)).collect();
                    effects.look_at_timers(timers, move |times| {
                        let now = Instant::now();
                        for (member, times) in status.members.iter_mut().zip(times) {
                            member.session = times.map(|(heard, end)| Session {
                                silent_for: now.saturating_duration_since(heard),
                                ends_in: end.saturating_duration_since(now),
                            });
                        }
                        let _ = sender.send(Ok(Some(status)));
                    });
                }
            },
        };
        let asked = async {
            self.runtime.submit(self.partition_for(group_id), operation).await?;
            receiver.await.unwrap_or(Err(ResponseError::NotCoordinator))
        };
        tokio::time::timeout(PATIENCE, asked).await.unwrap_or(Err(ResponseError::CoordinatorNotAvailable))
    }
}

fn session_timer(group: &Arc<str>, status: &GroupStatus, member: &MemberStatus) -> ShardTimer {
    let (group, member_id) = (Arc::clone(group), Arc::clone(&member.member_id));
    match status.state {
        GroupState::Classic(_) => ShardTimer::Group(group, GroupTimer::Session(member_id)),
        GroupState::Consumer(_) | GroupState::Share(_) | GroupState::Streams(_) => {
            ShardTimer::Member(group, MemberTimer::Session(member_id))
        }
    }
}
