//! A replica removes a tombstone or a marker only when all replicas have compacted the records before it.
//!
//! Each replica compacts by itself, but mended logs and archives have parts of several replicas. With an old value from
//! one, and a part without its tombstone from another, a deleted key would return.

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tracing::debug;

use crate::client::calls::{AnsweredBy, Call, CallError, Needs, Tag};
use crate::cluster::ApiError;
use crate::log::LogError;
use crate::peers::brokers::Brokers;
use crate::replica::{Partition, ReplicaManager};
use crate::types::{BrokerId, TopicIdPartition};

/// All other partitions wait meanwhile.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Asks how far a replica is compacted.
#[derive(Serialize, Deserialize)]
pub struct CleanEnd {
    id: TopicIdPartition,
}

impl Call for CleanEnd {
    const TAG: Tag = Tag::CleanEnd;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = i64;
}

pub async fn answer(replicas: &ReplicaManager, CleanEnd { id }: CleanEnd) -> Result<i64, ApiError> {
    let Some(partition) = replicas.partition(id.topic_id, id.partition) else { return Ok(0) };
    let failed = |error: LogError| ApiError::new(ResponseError::KafkaStorageError, error.to_string());

    let clean_end = of(&partition).map_err(failed)?;
    if clean_end > partition.log().start_offset() {
        // A crash must not bring the old values back.
        let synced = partition.log().place().store.sync_replacements();
        synced.await.map_err(|error| failed(error.into()))?;
    }
    Ok(clean_end)
}

/// How far a replica is compacted. It is 0 while a backfill or the mender may still bring old values back.
pub fn of(partition: &Partition) -> Result<i64, LogError> {
    if partition.is_tiered() || !partition.is_mended() { Ok(0) } else { partition.log().clean_end() }
}

/// The compactor's way to the other replicas.
pub struct CleanEnds {
    brokers: Arc<Brokers>,
    /// The compactor's own runtime has no sockets.
    runtime: Handle,
}

impl CleanEnds {
    pub fn new(brokers: Brokers) -> Self {
        Self { brokers: Arc::new(brokers), runtime: Handle::current() }
    }

    /// Of the other replicas. 0 if one does not answer.
    pub(super) async fn lowest(&self, id: TopicIdPartition) -> i64 {
        let image = self.brokers.cluster.image();
        let Some(state) = image.partition(&id) else { return 0 };

        let others = state.replicas.iter().filter(|broker| **broker != self.brokers.own_id);
        let answers =
            join_all(others.map(|broker| self.runtime.spawn(ask(Arc::clone(&self.brokers), *broker, id)))).await;
        answers.into_iter().map(|answer| answer.unwrap_or(0)).min().unwrap_or(i64::MAX)
    }
}

async fn ask(brokers: Arc<Brokers>, broker: BrokerId, id: TopicIdPartition) -> i64 {
    match timeout(ANSWER_WITHIN, brokers.call(broker, &CleanEnd { id })).await {
        Ok(Ok(clean_end)) => clean_end,
        // An older version cannot say it, and does not wait for the others either.
        Ok(Err(CallError::Unknown)) => i64::MAX,
        failure => {
            debug!(partition = %id, broker, ?failure, "a replica does not say how far it is compacted, so tombstones stay");
            0
        }
    }
}
