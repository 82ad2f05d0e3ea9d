//! A follower's calls to its leader, for example before it drops records: what it must know then is not in its own log.

use kafka_protocol::ResponseError;
use std::time::Duration;
use tokio::time::timeout;
use tracing::warn;

use super::leaders::Leaders;
use super::{Partition, ReplicaManager};
use crate::client::calls::{self, Call, CallError};
use crate::cluster::ApiError;
use crate::log::LogError;
use crate::types::blocking::may_block;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

/// The other partitions of the same leader wait meanwhile.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// `None` if the leader has an older version, which does not know the call.
///
/// # Errors
/// `Truncating` if the leader does not answer. Then the follower changes nothing, and asks again.
pub(super) async fn ask<C: Call>(
    leaders: &dyn Leaders,
    partition: &Partition,
    call: &C,
) -> Result<Option<C::Answer>, LogError> {
    ask_replica(leaders, partition.leadership().leader, call).await.map_err(|why| {
        warn!(topic = %partition.topic(), partition = partition.id().partition, why, question = ?C::TAG, "a follower gets no answer from its leader; trying again");
        LogError::Truncating(partition.id())
    })
}

/// As [`ask`], for any broker. The error says why there is no answer.
pub(crate) async fn ask_replica<C: Call>(
    leaders: &dyn Leaders,
    broker: BrokerId,
    call: &C,
) -> Result<Option<C::Answer>, String> {
    let answer = async {
        let request = calls::request(call).map_err(|error| error.to_string())?;
        let response = leaders.call(broker, request).await.map_err(|error| error.to_string())?;
        match calls::answer::<C>(response) {
            Ok(answer) => Ok(Some(answer)),
            Err(CallError::Unknown) => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    };

    timeout(ANSWER_WITHIN, answer).await.unwrap_or_else(|elapsed| Err(elapsed.to_string()))
}

/// The leader's side. `read` may block.
pub(super) fn answer<T>(
    replicas: &ReplicaManager,
    id: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    read: impl FnOnce(&Partition) -> Result<T, LogError>,
) -> Result<T, ApiError> {
    let led = replicas.partition(id.topic_id, id.partition).filter(|one| one.check_leader(leader_epoch).is_ok());
    let partition = led.ok_or_else(|| ApiError::bare(ResponseError::NotLeaderOrFollower))?;

    may_block(|| read(&partition)).map_err(|error| ApiError::new(ResponseError::KafkaStorageError, error.to_string()))
}
