//! Offsets that a producer commits in its transaction (KIP-98, KIP-447).

use kafka_protocol::ResponseError;

use super::stale_commits::ComparedCommits;
use super::{Followup, GroupEffects, GroupShard};
use crate::coordinator::log::TransactionEnd;
use crate::coordinator::records::Producer;
use crate::group::ended_transactions::Moment;
use crate::group::kinds::Group;
use crate::group::requests::{CommitRequest, CommitTopic, TopicResults};

/// First version of TxnOffsetCommit in which clients expect `GroupIdNotFound` and `StaleMemberEpoch` (KIP-1319).
const MEMBER_EPOCH_VERSION: i16 = 6;

impl GroupShard {
    /// TxnOffsetCommit. The offsets wait for the end of the transaction. Returns one result per partition, in the order
    /// of the request. At `verified_at`, the transaction was open and contained the group. `None`: nobody has asked its coordinator.
    /// Errors: `ConcurrentTransactions` if that is not known, or if it may have ended since, `GroupIdNotFound`, `UnknownMemberId`, `FencedInstanceId`, `IllegalGeneration`, `StaleMemberEpoch`,
    /// `CoordinatorNotAvailable`.
    pub fn commit_transactional_offsets(
        &mut self,
        producer: Producer,
        verified_at: Option<Moment>,
        request: &CommitRequest,
        compared: &ComparedCommits,
        effects: &mut GroupEffects,
    ) -> Result<Vec<TopicResults>, ResponseError> {
        match verified_at {
            Some(moment) if !self.ends.since(moment, producer.id) => self.ends.confirm(producer),
            None if self.ends.is_confirmed(producer) => {}
            _ => return Err(ResponseError::ConcurrentTransactions),
        }
        self.check_transactional_commit(request).map_err(|error| match error {
            ResponseError::StaleMemberEpoch if request.version < MEMBER_EPOCH_VERSION => {
                ResponseError::IllegalGeneration
            }
            other => other,
        })?;
        Ok(self.store_offsets(request, Some(producer), &[], compared, effects))
    }

    /// A single partition that the client may not commit is an error for the whole request.
    fn check_transactional_commit(&self, request: &CommitRequest) -> Result<(), ResponseError> {
        let client = request.client();
        match self.groups.get(&request.group_id) {
            Some(Group::Classic(group)) => group.check_transactional_commit(&client),
            Some(Group::Consumer(group)) => {
                let right = group.transactional_commit_right(&client).map_err(|error| error.code)?;
                each_partition(request, |topic, partition| right.check(&topic.topic_id, partition))
            }
            Some(Group::Streams(group)) => {
                let right = group.transactional_commit_right(&client)?;
                each_partition(request, |topic, partition| right.check(&topic.name, partition))
            }
            Some(Group::Share(_)) => Err(ResponseError::GroupIdNotFound),
            None if request.generation < 0 => Ok(()),
            None if request.version < MEMBER_EPOCH_VERSION => Err(ResponseError::IllegalGeneration),
            None => Err(ResponseError::GroupIdNotFound),
        }
    }

    /// Ends a transaction: its offsets become committed, or are dropped. Without offsets, only the marker is written.
    pub fn end_transaction(&mut self, end: TransactionEnd, effects: &mut GroupEffects) {
        effects.end_transaction(end);
        self.ends.add(end.marker.producer_id);
        let undo = self.offsets.end_transaction(end.marker.producer_id, end.marker.committed);
        effects.follow_up(Followup::Offset(undo));
    }
}

fn each_partition(
    request: &CommitRequest,
    check: impl Fn(&CommitTopic, i32) -> Result<(), ResponseError>,
) -> Result<(), ResponseError> {
    let mut all = request.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p.index)));
    all.try_for_each(|(topic, partition)| check(topic, partition))
}
