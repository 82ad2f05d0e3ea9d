//! Before a follower truncates committed records, it asks its leader which transactions are open there
//! (`log/reopened.rs`).

use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::timeout;
use tracing::warn;

use super::{Partition, ReplicaManager};
use crate::client::calls::{AnsweredBy, Call, CallError, Needs, Tag};
use crate::cluster::ApiError;
use crate::log::LogError;
use crate::log::reopened::Reopened;
use crate::peers::brokers::Brokers;
use crate::types::blocking::may_block;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// The other partitions of the same leader wait meanwhile.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
pub struct OpenAt {
    id: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    offset: i64,
}

impl Call for OpenAt {
    const TAG: Tag = Tag::OpenAt;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = Vec<Reopened>;
}

pub fn answer(
    replicas: &ReplicaManager,
    OpenAt { id, leader_epoch, offset }: OpenAt,
) -> Result<Vec<Reopened>, ApiError> {
    let led = replicas.partition(id.topic_id, id.partition).filter(|one| one.check_leader(leader_epoch).is_ok());
    let partition = led.ok_or_else(|| ApiError::bare(ResponseError::NotLeaderOrFollower))?;

    let open = may_block(|| partition.log().open_at(offset));
    open.map_err(|error| ApiError::new(ResponseError::KafkaStorageError, error.to_string()))
}

/// # Errors
/// `Truncating` if the leader does not answer. Then the follower removes nothing, and asks again.
pub(super) async fn ask(
    brokers: Option<&Brokers>,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    cut: i64,
) -> Result<Vec<Reopened>, LogError> {
    let log = partition.log();
    let keeps_a_part = log.start_offset() < cut && cut < log.end_offset();
    let Some(brokers) = brokers.filter(|_| keeps_a_part) else { return Ok(Vec::new()) };

    let question = OpenAt { id: partition.id(), leader_epoch, offset: cut };
    let why = match timeout(ANSWER_WITHIN, brokers.call(partition.leadership().leader, &question)).await {
        Ok(Ok(open)) => return Ok(open),
        // An older version cannot say it.
        Ok(Err(CallError::Unknown)) => return Ok(Vec::new()),
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    warn!(topic = %partition.topic(), partition = question.id.partition, why, "cannot ask the leader for its open transactions before a truncation; trying again");
    Err(LogError::Truncating(question.id))
}
