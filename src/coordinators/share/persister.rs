//! Asks the share coordinator of each partition, on this broker or on another one (Kafka's `DefaultStatePersister`).

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::Request;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

use super::questions::Question;
use super::state::{ANY_CREATION, NO_STATE_EPOCH, NOT_CREATED, StateBatch};
use super::{Progress, ShareCoordinator, SharePartitionId, Write};
use crate::group::share::topics::Beginning;
use crate::peers::brokers::Brokers;
use crate::protocol::share_state::{
    DeletePart, DeleteShareGroupStateRequest, InitializePart, InitializeShareGroupStateRequest, ReadPart,
    ReadShareGroupStateRequest, ReadShareGroupStateSummaryRequest, StatePart, StateResponse, StateResult, SummaryPart,
    WireBatch, WritePart, WriteShareGroupStateRequest,
};
use crate::types::LeaderEpoch;
use crate::types::topic_name::SHARE_GROUP_STATE_TOPIC;

/// For [`Persister::patience`]. Clients wait longer for their answers.
pub const PATIENCE: Duration = Duration::from_secs(5);

/// Pause before the first new try. It doubles with each try.
const FIRST_PAUSE: Duration = Duration::from_millis(10);

type ResultOf<Q> = <<Q as Request>::Response as StateResponse>::Part;

/// The stored state, as the leader of a partition needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    pub created_ms: i64,
    pub state_epoch: i32,
    pub start_offset: i64,
    pub batches: Vec<StateBatch>,
}

/// Tells a state from its successors.
#[derive(Clone, Copy, Debug)]
pub struct StateVersion {
    pub created_ms: i64,
    pub state_epoch: i32,
}

pub struct Persister {
    pub coordinator: Arc<ShareCoordinator>,
    /// `None`: this broker coordinates everything. For tests.
    pub brokers: Option<Arc<Brokers>>,
    /// How long a question is repeated while its coordinator moves to another broker, loads, or has old metadata.
    pub patience: Duration,
}

impl Persister {
    /// Creates the state of partitions, each with its state epoch and its start offset.
    pub async fn initialize(&self, beginnings: Vec<(SharePartitionId, (i32, i64))>) -> Vec<Result<(), ResponseError>> {
        let part = |(id, (state_epoch, start_offset)): (SharePartitionId, _)| {
            let part = InitializePart { partition: id.partition, state_epoch, start_offset, created_ms: ANY_CREATION };
            (id, part)
        };
        let results = self
            .ask::<InitializeShareGroupStateRequest>(beginnings.into_iter().map(part).collect(), self.patience)
            .await;
        results.into_iter().map(|result| result.map(drop)).collect()
    }

    /// Tells the present states of these partitions from later ones, for [`Self::reset`].
    pub async fn versions(&self, ids: Vec<SharePartitionId>) -> Vec<Result<StateVersion, ResponseError>> {
        let progress = self.progress(ids.clone()).await;
        let part = |(id, progress): (SharePartitionId, Result<Progress, _>)| {
            // A read with a higher epoch would fence the partition's leader.
            let leader_epoch = match progress {
                Err(ResponseError::UnknownTopicOrPartition) => 0,
                progress => progress?.leader_epoch,
            };
            let part = ReadPart { partition: id.partition, leader_epoch };
            Ok((id, part))
        };
        let parts: Vec<Result<_, ResponseError>> = ids.into_iter().zip(progress).map(part).collect();
        let asked = parts.iter().flatten().cloned().collect();
        let states = self.ask::<ReadShareGroupStateRequest>(asked, self.patience).await;

        let version = |state: Result<ResultOf<ReadShareGroupStateRequest>, _>| match state {
            Ok(state) => Ok(StateVersion { created_ms: state.created_ms, state_epoch: state.state_epoch }),
            // There is no state, perhaps because the coordinator has not heard of the partition yet.
            Err(ResponseError::InvalidRequest | ResponseError::UnknownTopicOrPartition) => {
                Ok(StateVersion { created_ms: NOT_CREATED, state_epoch: NO_STATE_EPOCH })
            }
            // A new leader has read it in between. Clients try again after this error.
            Err(ResponseError::FencedLeaderEpoch) => Err(ResponseError::CoordinatorLoadInProgress),
            Err(error) => Err(error),
        };
        after_step(&parts, states.into_iter().map(version))
    }

    /// Sets or unsets the start of each partition in one write. `FencedStateEpoch` is the result if another state has
    /// taken the place of the one that [`Self::versions`] has found.
    pub async fn reset(&self, beginnings: &[Beginning], found: &[StateVersion]) -> Vec<Result<(), ResponseError>> {
        let part = |(beginning, &StateVersion { created_ms, .. }): (&Beginning, &StateVersion)| {
            let Beginning { id, state_epoch, start_offset } = beginning.clone();
            let part = InitializePart { partition: id.partition, state_epoch, start_offset, created_ms };
            (id, part)
        };
        let parts = beginnings.iter().zip(found).map(part).collect();
        let results = self.ask::<InitializeShareGroupStateRequest>(parts, self.patience).await;
        results.into_iter().map(|result| result.map(drop)).collect()
    }

    /// Gives this state another start, and forgets its acknowledgements.
    ///
    /// # Errors
    /// `FencedStateEpoch` if it was replaced since it was read, and those of the coordinator.
    pub async fn move_back(
        &self,
        id: SharePartitionId,
        state: &Stored,
        start_offset: i64,
    ) -> Result<(), ResponseError> {
        let Stored { state_epoch, created_ms, .. } = *state;
        let part = InitializePart { partition: id.partition, state_epoch, start_offset, created_ms };
        self.ask_one::<InitializeShareGroupStateRequest>(id, part, self.patience).await.map(drop)
    }

    /// For a new leader of the partition. It does not wait for a coordinator that is loading.
    ///
    /// # Errors
    /// As `ShareShard::read`, and those of the coordinator.
    pub async fn read(&self, id: SharePartitionId, leader_epoch: LeaderEpoch) -> Result<Stored, ResponseError> {
        let part = ReadPart { partition: id.partition, leader_epoch };
        let state = self.ask_one::<ReadShareGroupStateRequest>(id, part, Duration::ZERO).await?;
        Ok(Stored {
            created_ms: state.created_ms,
            state_epoch: state.state_epoch,
            start_offset: state.start_offset,
            batches: state.state_batches.iter().map(StateBatch::try_from).collect::<Result<_, _>>()?,
        })
    }

    /// # Errors
    /// As `ShareShard::write`, and those of the coordinator.
    pub async fn write(&self, id: SharePartitionId, write: Write) -> Result<(), ResponseError> {
        self.write_within(id, write, self.patience).await
    }

    pub(super) async fn write_within(
        &self,
        id: SharePartitionId,
        write: Write,
        patience: Duration,
    ) -> Result<(), ResponseError> {
        let part = WritePart {
            partition: id.partition,
            state_epoch: write.state_epoch,
            leader_epoch: write.leader_epoch,
            start_offset: write.start_offset,
            delivery_complete_count: write.complete,
            state_batches: write.batches.into_iter().map(WireBatch::from).collect(),
            created_ms: write.created_ms,
        };
        self.ask_one::<WriteShareGroupStateRequest>(id, part, patience).await.map(drop)
    }

    /// Returns the positions of groups.
    pub async fn progress(&self, ids: Vec<SharePartitionId>) -> Vec<Result<Progress, ResponseError>> {
        let part = |id: SharePartitionId| {
            let part = SummaryPart { partition: id.partition, leader_epoch: -1 };
            (id, part)
        };
        let results =
            self.ask::<ReadShareGroupStateSummaryRequest>(ids.into_iter().map(part).collect(), self.patience).await;
        let progress = |result: ResultOf<ReadShareGroupStateSummaryRequest>| Progress {
            state_epoch: result.state_epoch,
            leader_epoch: result.leader_epoch,
            start_offset: result.start_offset,
            complete: result.delivery_complete_count,
        };
        results.into_iter().map(|result| result.map(progress)).collect()
    }

    pub async fn delete(&self, ids: Vec<SharePartitionId>) -> Vec<Result<(), ResponseError>> {
        let part = |id: SharePartitionId| {
            let part = DeletePart { partition: id.partition };
            (id, part)
        };
        let results =
            self.ask::<DeleteShareGroupStateRequest>(ids.into_iter().map(part).collect(), self.patience).await;
        results.into_iter().map(|result| result.map(drop)).collect()
    }

    async fn ask_one<Q: Question>(
        &self,
        id: SharePartitionId,
        part: Q::Part,
        patience: Duration,
    ) -> Result<ResultOf<Q>, ResponseError> {
        let result = self.ask::<Q>(vec![(id, part)], patience).await.pop();
        result.unwrap_or(Err(ResponseError::CoordinatorNotAvailable))
    }

    /// Returns one result per part, in the same order.
    async fn ask<Q: Question>(
        &self,
        parts: Vec<(SharePartitionId, Q::Part)>,
        patience: Duration,
    ) -> Vec<Result<ResultOf<Q>, ResponseError>> {
        if let Err(error) = self.coordinator.ensure_topic().await {
            tracing::warn!(%error, "cannot store the state of share groups");
            return parts.iter().map(|_| Err(ResponseError::CoordinatorNotAvailable)).collect();
        }
        let deadline = Instant::now() + patience;
        let mut pause = FIRST_PAUSE;
        let mut results: Vec<Result<ResultOf<Q>, ResponseError>> = Vec::new();
        results.resize_with(parts.len(), || Err(ResponseError::CoordinatorNotAvailable));
        loop {
            let mut open: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
            for (index, ((id, _), result)) in parts.iter().zip(&results).enumerate() {
                if matches!(result, Err(error) if may_pass::<Q>(*error)) {
                    open.entry(self.coordinator_of(id)).or_default().push(index);
                }
            }
            for (broker, indexes) in open {
                let asked: Vec<&(SharePartitionId, Q::Part)> =
                    indexes.iter().filter_map(|index| parts.get(*index)).collect();
                let answers = self.ask_broker::<Q>(broker, &asked).await;
                for (index, answer) in indexes.into_iter().zip(answers) {
                    if let Some(result) = results.get_mut(index) {
                        *result = answer;
                    }
                }
            }
            let is_done = !results.iter().any(|result| matches!(result, Err(error) if may_pass::<Q>(*error)));
            if is_done || Instant::now() + pause > deadline {
                return results;
            }
            sleep(pause).await;
            if Instant::now() > deadline {
                // The process has stood still, and the group may have another state by now.
                return results;
            }
            pause *= 2;
        }
    }

    /// The leader of the partition of `__share_group_state`, or -1.
    fn coordinator_of(&self, id: &SharePartitionId) -> i32 {
        let Some(brokers) = &self.brokers else { return -1 };
        let image = brokers.cluster.image();
        let partition = usize::try_from(self.coordinator.partition_for(id)).unwrap_or(usize::MAX);
        image
            .topic(SHARE_GROUP_STATE_TOPIC)
            .and_then(|topic| topic.partitions.get(partition))
            .map_or(-1, |state| state.leader)
    }

    async fn ask_broker<Q: Question>(
        &self,
        broker: i32,
        parts: &[&(SharePartitionId, Q::Part)],
    ) -> Vec<Result<ResultOf<Q>, ResponseError>> {
        // All parts are of one group.
        let group_id = parts.first().map_or("", |(id, _)| &*id.group_id);
        let request = Q::new(group_id, parts.iter().map(|(id, part)| (id.topic_id, part.clone())));
        let elsewhere = self.brokers.as_ref().filter(|brokers| brokers.own_id != broker);
        let sent = match elsewhere {
            None => Ok(self.coordinator.answer(request).await),
            Some(brokers) if Q::NEEDS_SENDER => brokers.send_alone(broker, &request).await,
            Some(brokers) => brokers.send(broker, &request).await,
        };
        let response = match sent {
            Ok(response) => response,
            Err(error) => {
                tracing::debug!(broker, %error, "cannot ask a share coordinator");
                return vec![Err(ResponseError::CoordinatorNotAvailable); parts.len()];
            }
        };
        let answer = |id: &SharePartitionId| {
            let topic = response.results().iter().filter(|topic| topic.topic_id == id.topic_id);
            topic.flat_map(|topic| &topic.partitions).find(|result| result.partition() == id.partition)
        };
        let result = |(id, _): &&(SharePartitionId, Q::Part)| {
            let answer = answer(id).ok_or(ResponseError::UnknownServerError)?;
            ResponseError::try_from_code(answer.error_code()).map_or_else(|| Ok(answer.clone()), Err)
        };
        parts.iter().map(result).collect()
    }
}

/// The results of two steps. `later` has one for each partition whose `earlier` step has succeeded.
pub(super) fn after_step<T, U>(
    earlier: &[Result<T, ResponseError>],
    later: impl IntoIterator<Item = Result<U, ResponseError>>,
) -> Vec<Result<U, ResponseError>> {
    let mut later = later.into_iter();
    let result = |earlier: &Result<T, ResponseError>| match earlier {
        Ok(_) => later.next().unwrap_or(Err(ResponseError::UnknownServerError)),
        Err(error) => Err(*error),
    };
    earlier.iter().map(result).collect()
}

/// Errors while a coordinator moves or loads, or while its metadata is behind.
fn may_pass<Q: Question>(error: ResponseError) -> bool {
    match error {
        ResponseError::NotCoordinator
        | ResponseError::CoordinatorNotAvailable
        | ResponseError::CoordinatorLoadInProgress => true,
        ResponseError::UnknownTopicOrPartition => Q::MAY_BE_EARLY,
        _ => false,
    }
}
