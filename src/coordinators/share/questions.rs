//! What brokers ask a share coordinator, and what its shards do then.

use kafka_protocol::ResponseError;

use super::shard::{ShareEffects, ShareShard};
use super::state::{Fate, StateBatch};
use super::{SharePartitionId, Write};
use crate::protocol::share_state::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, Outcome, ReadResult, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, StateRequest, StateResponse, SummaryResult, WireBatch,
    WriteShareGroupStateRequest,
};

type Decided<Q> = Result<<<Q as kafka_protocol::protocol::Request>::Response as StateResponse>::Part, ResponseError>;

pub trait Question: StateRequest {
    /// Whether it counts as a write in the metrics.
    const IS_WRITE: bool = false;

    /// Whether it may be about a partition of which the coordinator has not heard yet.
    const MAY_BE_EARLY: bool = false;

    /// Whether it must not arrive after its sender has given up. It gets a connection of its own, which ends then.
    const NEEDS_SENDER: bool = false;

    /// Decides about one partition.
    fn decide(
        shard: &mut ShareShard,
        id: &SharePartitionId,
        part: &Self::Part,
        effects: &mut ShareEffects,
    ) -> Decided<Self>;
}

fn done(id: &SharePartitionId) -> Outcome {
    Outcome { partition: id.partition, ..Outcome::default() }
}

impl Question for InitializeShareGroupStateRequest {
    const MAY_BE_EARLY: bool = true;
    const NEEDS_SENDER: bool = true;

    fn decide(
        shard: &mut ShareShard,
        id: &SharePartitionId,
        part: &Self::Part,
        effects: &mut ShareEffects,
    ) -> Decided<Self> {
        shard.initialize(id, part.state_epoch, part.start_offset, part.created_ms, effects)?;
        Ok(done(id))
    }
}

impl Question for ReadShareGroupStateRequest {
    fn decide(
        shard: &mut ShareShard,
        id: &SharePartitionId,
        part: &Self::Part,
        effects: &mut ShareEffects,
    ) -> Decided<Self> {
        let state = shard.read(id, part.leader_epoch, effects)?;
        Ok(ReadResult {
            partition: id.partition,
            state_epoch: state.state_epoch,
            start_offset: state.start_offset,
            state_batches: state.batches.iter().copied().map(WireBatch::from).collect(),
            created_ms: state.created_ms,
            ..ReadResult::default()
        })
    }
}

impl Question for WriteShareGroupStateRequest {
    const IS_WRITE: bool = true;

    fn decide(
        shard: &mut ShareShard,
        id: &SharePartitionId,
        part: &Self::Part,
        effects: &mut ShareEffects,
    ) -> Decided<Self> {
        let write = Write {
            created_ms: part.created_ms,
            state_epoch: part.state_epoch,
            leader_epoch: part.leader_epoch,
            start_offset: part.start_offset,
            complete: part.delivery_complete_count,
            batches: part.state_batches.iter().map(StateBatch::try_from).collect::<Result<_, _>>()?,
        };
        shard.write(id, &write, effects)?;
        Ok(done(id))
    }
}

impl Question for DeleteShareGroupStateRequest {
    const NEEDS_SENDER: bool = true;

    fn decide(
        shard: &mut ShareShard,
        id: &SharePartitionId,
        _: &Self::Part,
        effects: &mut ShareEffects,
    ) -> Decided<Self> {
        shard.delete(id, effects);
        Ok(done(id))
    }
}

impl Question for ReadShareGroupStateSummaryRequest {
    fn decide(shard: &mut ShareShard, id: &SharePartitionId, _: &Self::Part, _: &mut ShareEffects) -> Decided<Self> {
        let progress = shard.progress(id)?;
        Ok(SummaryResult {
            partition: id.partition,
            state_epoch: progress.state_epoch,
            leader_epoch: progress.leader_epoch,
            start_offset: progress.start_offset,
            delivery_complete_count: progress.complete,
            ..SummaryResult::default()
        })
    }
}

impl From<StateBatch> for WireBatch {
    fn from(batch: StateBatch) -> Self {
        Self {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            delivery_state: batch.fate.code(),
            delivery_count: batch.delivery_count,
        }
    }
}

impl TryFrom<&WireBatch> for StateBatch {
    type Error = ResponseError;

    fn try_from(batch: &WireBatch) -> Result<Self, ResponseError> {
        let fate = Fate::from_code(batch.delivery_state).ok_or(ResponseError::InvalidRequest)?;
        if batch.first_offset < 0 || batch.last_offset < batch.first_offset {
            return Err(ResponseError::InvalidRequest);
        }
        Ok(Self {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            fate,
            delivery_count: batch.delivery_count,
        })
    }
}
