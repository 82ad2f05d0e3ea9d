//! The log that a coordinator writes to: the partitions of an internal topic. Appends are complete when they are
//! committed.
//!
//! ```text
//!   load (from the log start)                append
//!        |                                      |
//!   [ committed ........................ ][ in flight ]
//!                                        ^ high watermark
//! ```

use bytes::Bytes;
use kafka_protocol::ResponseError;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use thiserror::Error;

pub use crate::log::append::TransactionEnd;
use crate::types::LeaderEpoch;
use crate::types::budget::Reservation;
use crate::types::log_limit::LogLimit;

static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AppendError {
    /// This broker is not the leader any more, or not with this epoch. Only with this error it is unknown whether the
    /// batch survives. The shard drops its state, and loads it again after the next [`super::runtime::Runtime::lead`].
    #[error("this broker does not lead partition {partition} with epoch {leader_epoch}")]
    NotLeader { partition: i32, leader_epoch: LeaderEpoch },
    #[error("partition {partition} does not exist")]
    UnknownPartition { partition: i32 },
    #[error("a batch of {bytes} bytes; at most {max_bytes} are allowed (max.message.bytes of the internal topic)")]
    TooLarge { bytes: usize, max_bytes: usize },
    #[error("too few replicas are in sync: {0}")]
    NotEnoughReplicas(String),
    #[error("the log refused the batch: {0}")]
    Storage(String),
    /// The epoch of a producer, or of its transaction's coordinator, is too old.
    #[error("the log refused a producer's batch: {0:?}")]
    Producer(ResponseError),
    #[error("an append before this one has failed")]
    AfterFailure,
}

impl AppendError {
    /// Clients try again many times a second, so the same line is not repeated.
    pub(super) fn log(&self, partition: i32, leader_epoch: LeaderEpoch) {
        if let Some(suppressed) = LOG_LIMIT.pass(&(partition, leader_epoch, self.to_string())) {
            tracing::warn!(partition, leader_epoch, error = %self, suppressed, "an append of a coordinator failed");
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum LoadError {
    #[error("this broker does not lead partition {partition} with epoch {leader_epoch}")]
    NotLeader { partition: i32, leader_epoch: LeaderEpoch },
    #[error("cannot read the log: {0}")]
    Storage(String),
    /// Other replicas have the records. This one gives up its leadership, and is copied again.
    #[error("{0}; another replica has to lead")]
    Damaged(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("the topic of the coordinator's records is not available: {0}")]
pub struct TopicUnavailable(pub String);

/// A part of a partition's log.
#[derive(Clone, Debug, Default)]
pub struct LoadChunk {
    /// Each has one or more complete record batches (v2), in the order of offsets.
    pub batches: Vec<Bytes>,
    /// Where to continue. `None`: this is the end of the log, and everything is committed.
    pub next_offset: Option<i64>,
    /// The reserved memory for the batches.
    pub memory: Option<Arc<Reservation>>,
    /// Set if records below this offset may be lost, by damage, a repair, a restore or an unclean election.
    pub lost_below: Option<i64>,
    /// In the last chunk of `__transaction_state`: each decision below this offset has all its markers. `None` if
    /// records may be lost without a gap in the offsets.
    pub settled_below: Option<i64>,
    /// Whether records may be lost for good, and a later load may not know that. So the shard must record it in the log.
    pub has_unrecorded_loss: bool,
}

/// What a coordinator appends.
#[derive(Clone, Debug)]
pub struct Batch {
    /// One record batch (v2, base offset 0). The log sets offsets and leader epoch.
    pub bytes: Bytes,
    /// Whether clients can go on without these records after a power failure.
    pub may_be_lost: bool,
    /// Whether they must also survive a power failure of all replicas.
    pub must_sync: bool,
    /// Set if the batch is the marker of this end. It needs no sync if whoever repeats it cannot forget that without losing the marker first.
    pub ends: Option<TransactionEnd>,
}

/// The partitions of an internal topic that this broker leads.
pub trait CoordinatorLog: Send + Sync + 'static {
    /// The number of partitions, or `offsets.topic.num.partitions` before the topic exists. It never changes after
    /// that, because a group's partition depends on it.
    fn partition_count(&self) -> i32;

    /// Creates the topic if it does not exist. Returns when this broker's metadata has it.
    fn ensure_topic(&self) -> BoxFuture<Result<(), TopicUnavailable>>;

    /// `max.message.bytes`.
    fn max_batch_bytes(&self) -> usize;

    /// Appends one batch. Returns when it is below the high watermark. Unless it `may_be_lost`, it then survives a power
    /// failure. After any error except [`AppendError::NotLeader`], the batch is not in the log and never will be. Only one
    /// append per partition and leader epoch runs at a time. If the future is dropped, the append still continues.
    fn append(&self, partition: i32, leader_epoch: LeaderEpoch, batch: Batch) -> BoxFuture<Result<(), AppendError>>;

    /// The offset after the last committed record. `None`: this broker does not lead the partition.
    fn end_offset(&self, partition: i32) -> Option<i64>;

    /// See [`crate::types::lease::Lease::is_in_doubt`].
    fn is_lease_in_doubt(&self) -> bool {
        false
    }

    /// Whether another broker could lead the partition.
    fn is_replicated(&self, _partition: i32) -> bool {
        false
    }

    /// When the partition was adopted from Kafka, if it was.
    fn adopted_at_ms(&self, _partition: i32) -> Result<Option<i64>, LoadError> {
        Ok(None)
    }

    /// As [`LoadChunk::has_unrecorded_loss`], for a loss that has shown since the load.
    fn has_lost_records(&self, _partition: i32) -> bool {
        false
    }

    /// The shard has recorded [`LoadChunk::has_unrecorded_loss`], and that is committed.
    fn note_recorded_loss(&self, _partition: i32) {}

    /// Deletes all records before `offset`.
    fn delete_before(&self, partition: i32, offset: i64) -> BoxFuture<Result<(), AppendError>>;

    /// Reads from `from_offset` (or from the log start, if that is higher), in parts whose size the log chooses. Waits
    /// until every append so far is committed or has failed.
    fn load(
        &self,
        partition: i32,
        leader_epoch: LeaderEpoch,
        from_offset: i64,
    ) -> BoxFuture<Result<LoadChunk, LoadError>>;
}
