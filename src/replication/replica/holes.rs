//! Asks another replica which records it has given up (`partition/given_up.rs`). In a compacted log, nothing else tells
//! such a hole from a gap of compaction. And whoever drops an old log must know that it is not the last copy of one.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use serde::{Deserialize, Serialize};

use super::ReplicaManager;
use super::partition::GivenUp;
use crate::client::calls::{AnsweredBy, Call, Needs, Tag};
use crate::cluster::ApiError;
use crate::types::TopicIdPartition;
use crate::types::blocking::may_block;

/// A leader with holes puts this among the aborted transactions for a follower, which has no other use for that list.
/// So the followers of all other partitions need not ask.
pub const HAS_HOLES: (i64, i64) = (-1, -1);

pub(super) fn are_announced_in(data: &PartitionData) -> bool {
    data.aborted_transactions.iter().flatten().any(|one| (one.producer_id.0, one.first_offset) == HAS_HOLES)
}

#[derive(Serialize, Deserialize)]
pub struct AskHoles {
    pub id: TopicIdPartition,
}

impl Call for AskHoles {
    const TAG: Tag = Tag::Holes;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = Option<GivenUp>;
}

pub fn answer(replicas: &ReplicaManager, AskHoles { id }: AskHoles) -> Result<Option<GivenUp>, ApiError> {
    let partition = replicas.partition(id.topic_id, id.partition);
    let partition = partition.ok_or_else(|| ApiError::bare(ResponseError::ReplicaNotAvailable))?;

    may_block(|| partition.holes()).map_err(|error| ApiError::new(ResponseError::KafkaStorageError, error.to_string()))
}
