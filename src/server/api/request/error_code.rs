//! Maps each layer's errors to Kafka's codes. No mapping has a wildcard, so that the compiler asks for the code of
//! every new error.

use kafka_protocol::ResponseError;

use crate::archive::ArchiveError;
use crate::cluster::ClusterError;
use crate::log::LogError;
use crate::log::producers::ProducerError;
use crate::replica::partition::ReplicaError;
use crate::store::StoreError;

/// Kafka's code for "no error".
pub const NONE: i16 = 0;

/// The Kafka error that a client receives.
pub trait ErrorCode {
    fn error(&self) -> ResponseError;

    fn code(&self) -> i16 {
        self.error().code()
    }
}

impl ErrorCode for StoreError {
    fn error(&self) -> ResponseError {
        match self {
            // The partition was deleted while the request was in progress.
            Self::UnknownPartition(_) => ResponseError::UnknownTopicOrPartition,
            Self::PartitionExists(_)
            | Self::Refused { .. }
            | Self::OffsetGap { .. }
            | Self::LowSpace { .. }
            | Self::ReadOnly { .. }
            | Self::Damaged { .. }
            | Self::UnreadableRun { .. }
            | Self::Io { .. }
            | Self::LongRun { .. }
            | Self::Closed
            | Self::Offline { .. } => ResponseError::KafkaStorageError,
            // Clients report it at once, with the offset. What is told as a storage error they would ask for again for ever.
            Self::BrokenRun { .. } => ResponseError::CorruptMessage,
        }
    }
}

impl ErrorCode for ProducerError {
    fn error(&self) -> ResponseError {
        match self {
            Self::InvalidEpoch { .. } | Self::InDoubt { .. } => ResponseError::InvalidProducerEpoch,
            Self::OutOfOrderSequence { .. } | Self::NewEpochMustStartAtZero { .. } => {
                ResponseError::OutOfOrderSequenceNumber
            }
            Self::NotInTransaction { .. } | Self::InTransaction { .. } => ResponseError::InvalidTxnState,
            // Producers send the batch again, and the coordinator is asked again.
            Self::GuardGone { .. } | Self::EarlierRefused { .. } => ResponseError::NotEnoughReplicas,
            Self::WroteMeanwhile { .. } => ResponseError::NotEnoughReplicas,
            Self::CoordinatorFenced { .. } => ResponseError::TransactionCoordinatorFenced,
        }
    }
}

impl ErrorCode for LogError {
    fn error(&self) -> ResponseError {
        match self {
            Self::Producer(error) => error.error(),
            Self::Batch(error) => error.code(),
            Self::Store(error) => error.error(),
            // Only followers truncate their log.
            Self::Truncating(_) => ResponseError::NotLeaderOrFollower,
            Self::OffsetOutOfRange { .. } => ResponseError::OffsetOutOfRange,
            Self::DamagedState { .. } | Self::Bucket(_) => ResponseError::KafkaStorageError,
            Self::DamagedRecords { .. } => ResponseError::CorruptMessage,
        }
    }
}

impl ErrorCode for ArchiveError {
    fn error(&self) -> ResponseError {
        match self {
            Self::Bucket(_) | Self::NoCopy(_) | Self::Waits(_) | Self::Panicked => ResponseError::KafkaStorageError,
            Self::Log(error) => error.error(),
            Self::Replica(error) => error.error(),
            // Clients look for the leader, and ask again.
            Self::Cluster(_) => ResponseError::NotLeaderOrFollower,
        }
    }
}

impl ErrorCode for ReplicaError {
    fn error(&self) -> ResponseError {
        match self {
            // A new replica may know the metadata earlier than the leader, and tries again.
            Self::NotLeader { .. } | Self::NotHere(_) | Self::NotReplica { .. } => ResponseError::NotLeaderOrFollower,
            // Kafka's answer for a partition whose log directory is offline. Clients retry.
            Self::Offline { .. } => ResponseError::KafkaStorageError,
            Self::FencedLeaderEpoch { .. } => ResponseError::FencedLeaderEpoch,
            Self::UnknownLeaderEpoch { .. } => ResponseError::UnknownLeaderEpoch,
            Self::NotEnoughReplicas { .. } => ResponseError::NotEnoughReplicas,
            Self::Unknown(_) => ResponseError::UnknownTopicOrPartition,
            Self::Log(error) => error.error(),
            Self::Store(error) => error.error(),
        }
    }
}

impl ErrorCode for ClusterError {
    fn error(&self) -> ResponseError {
        self.kafka_error()
    }
}
