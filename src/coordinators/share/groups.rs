//! Share groups as a whole. The group coordinator has their members, and the share coordinator has their positions.

use kafka_protocol::ResponseError;
use std::collections::HashMap;
use std::sync::Arc;
use uuid::Uuid;

use super::leader::ShareLeaders;
use super::persister::{Persister, after_step};
use super::state::{NO_STATE_EPOCH, START_AFTER_LOSS};
use super::{Progress, SharePartitionId};
use crate::group::GroupCoordinator;
use crate::group::consumer::GroupError;
use crate::group::share::heartbeat::{ShareHeartbeat, ShareHeartbeatReply};
use crate::group::share::topics::Beginning;
use crate::types::share_partition::NOT_BEGUN;

pub struct ShareGroups {
    pub groups: Arc<GroupCoordinator>,
    pub states: Arc<Persister>,
    pub leaders: Arc<ShareLeaders>,
}

/// The result for one partition, for administrators.
pub type Described = (SharePartitionId, Result<Progress, ResponseError>);

impl ShareGroups {
    /// ShareGroupHeartbeat of a member that joins or stays. Creates the missing states of partitions in the
    /// background.
    ///
    /// # Errors
    /// Those of the group coordinator.
    pub async fn heartbeat(
        self: &Arc<Self>,
        group_id: &str,
        asked: ShareHeartbeat,
    ) -> Result<ShareHeartbeatReply, GroupError> {
        let mut reply = self.groups.share_heartbeat(group_id, asked).await?;
        let beginnings = std::mem::take(&mut reply.beginnings);
        if !beginnings.is_empty() {
            let (this, group_id) = (Arc::clone(self), group_id.to_owned());
            tokio::spawn(async move { this.begin(&group_id, beginnings).await });
        }

        let to_check = std::mem::take(&mut reply.to_check);
        if !to_check.is_empty() {
            tokio::spawn(Arc::clone(self).replace_lost_states(group_id.to_owned(), to_check));
        }
        Ok(reply)
    }

    /// Only the group can tell a lost state from one that never existed. After an error, the next check tries again.
    async fn replace_lost_states(self: Arc<Self>, group_id: String, ids: Vec<SharePartitionId>) {
        let is_missing =
            |progress: Progress| progress.state_epoch == NO_STATE_EPOCH && progress.start_offset == NOT_BEGUN;
        let progress = self.states.progress(ids.clone()).await;
        for (id, _) in ids.into_iter().zip(progress).filter(|(_, progress)| progress.is_ok_and(is_missing)) {
            // An administrator may have deleted it meanwhile. If there is a new state already, its epoch wins.
            let topics = self.groups.share_topics(&group_id).await;
            if !topics.is_ok_and(|topics| topics.has_begun(&id.topic_id, id.partition)) {
                continue;
            }

            if self.states.initialize(vec![(id.clone(), (NO_STATE_EPOCH, START_AFTER_LOSS))]).await != [Ok(())] {
                return;
            }
            tracing::warn!(share_partition = %id, "the position of a share group is lost, so it gets all records of the partition again. To set another one, stop its members and run `ottla share-groups --reset-offsets`");
        }
    }

    /// Creates states of partitions, and tells the group.
    async fn begin(&self, group_id: &str, beginnings: Vec<Beginning>) {
        let asked =
            beginnings.iter().map(|beginning| (beginning.id.clone(), (beginning.state_epoch, beginning.start_offset)));
        let results = self.states.initialize(asked.collect()).await;
        self.tell_group(group_id, &beginnings, results).await;
    }

    /// Tells the group which partitions have begun. Returns one result per partition.
    async fn tell_group(
        &self,
        group_id: &str,
        beginnings: &[Beginning],
        mut results: Vec<Result<(), ResponseError>>,
    ) -> Vec<Result<(), ResponseError>> {
        for succeeded in [false, true] {
            let of_these = beginnings.iter().zip(&results).filter(|(_, result)| result.is_ok() == succeeded);
            let partitions: Vec<(Uuid, i32)> =
                of_these.map(|(beginning, _)| (beginning.id.topic_id, beginning.id.partition)).collect();
            if partitions.is_empty() {
                continue;
            }
            if let Err(error) = self.groups.share_partitions_have_begun(group_id, partitions, succeeded).await {
                tracing::warn!(group = group_id, %error, "cannot store which partitions of a share group have a state; trying again");
                if succeeded {
                    // The next coordinator would begin them anew, at another offset.
                    results.iter_mut().for_each(|result| *result = result.and(Err(error.code)));
                }
            }
        }
        results
    }

    /// The group's positions in these partitions, or in all.
    ///
    /// # Errors
    /// Those of the coordinators.
    pub async fn describe_offsets(
        &self,
        group_id: &str,
        wanted: Option<Vec<(Uuid, i32)>>,
    ) -> Result<Vec<Described>, GroupError> {
        let topics = match self.groups.share_topics(group_id).await {
            // A missing group has no positions.
            Err(GroupError { code: ResponseError::GroupIdNotFound, .. }) => Arc::default(),
            found => found?,
        };
        let all = || {
            let partitions = |(id, topic): (&Uuid, &crate::group::share::topics::SharedTopic)| {
                topic.partitions.iter().map(|partition| (*id, *partition)).collect::<Vec<_>>()
            };
            topics.begun.iter().flat_map(partitions).collect()
        };
        let group_id: Arc<str> = group_id.into();
        let id = |(topic_id, partition)| SharePartitionId { group_id: group_id.clone(), topic_id, partition };
        let ids: Vec<SharePartitionId> = wanted.unwrap_or_else(all).into_iter().map(id).collect();
        let progress = self.states.progress(ids.clone()).await;
        Ok(ids.into_iter().zip(progress).collect())
    }

    /// Sets the offsets of a group without members. Returns one result per partition. If it is interrupted, each
    /// partition has its old position or the new one. [`NOT_BEGUN`] asks for `share.auto.offset.reset`.
    ///
    /// # Errors
    /// `NonEmptyGroup`, `GroupIdNotFound`, and those of the coordinators.
    pub async fn set_offsets(
        &self,
        group_id: &str,
        offsets: Vec<(Uuid, i32, i64)>,
    ) -> Result<Vec<Result<(), ResponseError>>, GroupError> {
        let offsets = with_last_offsets(offsets);
        let name: Arc<str> = group_id.into();
        let id = |&(topic_id, partition, _): &_| SharePartitionId { group_id: name.clone(), topic_id, partition };

        // This comes before the group agrees. Afterwards, it could find the states of a new group with the same name.
        let versions = self.states.versions(offsets.iter().map(id).collect()).await;
        let (offsets, found): (Vec<_>, Vec<_>) =
            offsets.into_iter().zip(&versions).filter_map(|(offset, version)| Some((offset, version.ok()?))).unzip();
        let found_epoch = found.iter().map(|version| version.state_epoch).max().unwrap_or(NO_STATE_EPOCH);

        let beginnings = self.groups.share_set_offsets(group_id, offsets, found_epoch).await?;
        let results = self.states.reset(&beginnings, &found).await;
        Ok(after_step(&versions, self.tell_group(group_id, &beginnings, results).await))
    }

    /// Removes a group without members from topics, or from all (`None`).
    ///
    /// # Errors
    /// `NonEmptyGroup`, `GroupIdNotFound`, and those of the coordinators.
    pub async fn end_topics(&self, group_id: &str, only: Option<Vec<Uuid>>) -> Result<(), GroupError> {
        let ends = self.groups.share_end_topics(group_id, only).await?;
        let ended = self.states.delete(ends.clone()).await;
        ended.into_iter().collect::<Result<Vec<()>, _>>()?;
        let mut topic_ids: Vec<Uuid> = ends.iter().map(|id| id.topic_id).collect();
        topic_ids.dedup();
        self.groups.share_topics_have_ended(group_id, topic_ids).await
    }

    /// Deletes groups of any type that have no members. Returns one result per group.
    ///
    /// A share group stays if its states in partitions cannot be deleted. They would refuse a new group with its name.
    pub async fn delete_groups(&self, group_ids: Vec<Arc<str>>) -> Vec<(Arc<str>, Result<(), ResponseError>)> {
        let (mut stateless, mut results) = (Vec::new(), Vec::new());
        for group_id in group_ids {
            match self.end_topics(&group_id, None).await {
                // Groups of other types have no such states.
                Ok(()) | Err(GroupError { code: ResponseError::GroupIdNotFound, .. }) => stateless.push(group_id),
                Err(error) => results.push((group_id, Err(error.code))),
            }
        }
        results.extend(self.groups.delete_groups(stateless).await);
        results
    }
}

/// If a request names a partition twice, its last offset counts.
fn with_last_offsets(mut offsets: Vec<(Uuid, i32, i64)>) -> Vec<(Uuid, i32, i64)> {
    let mut last = HashMap::new();
    for (topic_id, partition, offset) in offsets.iter_mut().rev() {
        *offset = *last.entry((*topic_id, *partition)).or_insert(*offset);
    }
    offsets
}
