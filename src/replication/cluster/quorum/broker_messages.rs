//! What a broker and the quorum's leader say to each other.

use serde::{Deserialize, Serialize};
use std::ops::Range;

use crate::cluster::decide::archives::ArchiveRequest;
use crate::cluster::decide::isr::IsrChange;
use crate::cluster::decide::log_ends::ReplicaEnd;
use crate::cluster::decide::losses::{FoundDirectory, Lacks, Losses};
use crate::cluster::decide::plan::Usage;
use crate::cluster::decide::rewinds::Rewind;
use crate::cluster::decide::tails::Tail;
use crate::cluster::declared_configs::{self, DeclaredConfig};
use crate::cluster::metadata::balance::BALANCE_SINCE;
use crate::cluster::metadata::format::{
    DISK_POLICY_SINCE, DRAINS_SINCE, FIRST_VERSION, REWINDS_SINCE, VERIFIED_DROPS_SINCE,
};
use crate::cluster::metadata::lost_tails::LostTail;
use crate::cluster::metadata::record::{BrokerState, PartitionLeader, Replicas};
use crate::cluster::metadata::schema_ids::UsedId;
use crate::cluster::{ApiError, ClusterError};
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

/// What a broker asks of the quorum's leader. Append only: the order is part of the format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BrokerRequest {
    Register(BrokerState),
    Heartbeat(Heartbeat),
    /// A block of producer ids (KIP-730).
    ProducerIds {
        id: BrokerId,
        epoch: i64,
    },
    /// Other in-sync replicas for partitions that the broker leads (KIP-497).
    ChangeIsr {
        id: BrokerId,
        epoch: i64,
        changes: Vec<IsrChange>,
    },
    /// As `Register`, from a broker whose machine stopped without warning: it may lack records that it had.
    RegisterUnreliable(BrokerState),
    /// The broker cannot store records of these partitions now.
    LeaveIsr {
        id: BrokerId,
        epoch: i64,
        partitions: Vec<TopicIdPartition>,
    },
    /// As `Register`, with what the broker still has.
    RegisterWith {
        broker: BrokerState,
        directories: Vec<FoundDirectory>,
    },
    /// What the broker lacks of single replicas.
    Losses {
        id: BrokerId,
        epoch: i64,
        losses: Losses,
    },
    /// What the broker has of all partitions that nobody leads.
    Ends {
        id: BrokerId,
        epoch: i64,
        ends: Vec<ReplicaEnd>,
    },
    /// A change of the archive of a partition that the broker leads.
    ChangeArchive {
        id: BrokerId,
        epoch: i64,
        request: ArchiveRequest,
    },
    /// Ids that the schema registry must never give to another schema.
    UseSchemaIds(Vec<UsedId>),
    /// No log directory of the broker has room for new partitions.
    NearlyFull {
        id: BrokerId,
    },
    /// How full the broker is, for the planner.
    Usage {
        id: BrokerId,
        usage: Usage,
    },
    /// The broker's copy is intact and synced, so the replicas that a reassignment removes may go.
    Shrink {
        id: BrokerId,
        epoch: i64,
        partition: TopicIdPartition,
        partition_epoch: i32,
    },
    /// The retention that the broker's properties set, for a rollback to Kafka.
    NoteRetention {
        id: BrokerId,
        defaults: String,
    },
    /// As `RegisterWith`, from a broker whose log directories went back in time.
    RegisterRewound {
        broker: BrokerState,
        directories: Vec<FoundDirectory>,
        rewind: Rewind,
    },
    /// As `Ends`, with the tail of each log.
    EndsWithTails {
        id: BrokerId,
        epoch: i64,
        ends: Vec<ReplicaEnd>,
        tails: Vec<Tail>,
    },
    /// Lost tails, or their offsets, that the metadata lack.
    LostTails(Vec<(TopicIdPartition, LostTail)>),
    /// Leader epochs of the broker's logs that are above those of the metadata.
    ForgottenEpochs(Vec<(TopicIdPartition, LeaderEpoch)>),
    /// Partitions of which the broker has records, although restored metadata do not name it.
    ForgottenReplicas {
        id: BrokerId,
        copies: Vec<TopicIdPartition>,
    },
    /// Brokers that have joined after the backup of restored metadata.
    ForgottenBrokers(Vec<BrokerId>),
    CommittedOffset,
    /// The default `min.insync.replicas` must be at least this.
    RaiseMinInSync(i32),
    /// The in-sync replicas have all that these leaders have acknowledged, or will acknowledge.
    Drained(Vec<PartitionLeader>),
    /// A declared topic was created with fewer replicas than it should have, because brokers were missing.
    WantReplicas {
        topic: String,
        replicas: u16,
    },
    /// The broker leads these partitions, and these replicas lack writes that it has acknowledged.
    Disqualify {
        id: BrokerId,
        epoch: i64,
        lagging: Vec<(TopicIdPartition, Replicas)>,
    },
    VoterStops(BrokerId),
    NoteDeclaredConfigs(Vec<DeclaredConfig>),
}

impl BrokerRequest {
    /// The format version that first had this request.
    pub fn since(&self) -> u8 {
        match self {
            Self::Register(_)
            | Self::Heartbeat(_)
            | Self::ProducerIds { .. }
            | Self::ChangeIsr { .. }
            | Self::RegisterUnreliable(_)
            | Self::LeaveIsr { .. } => FIRST_VERSION,
            Self::RegisterWith { .. } | Self::Losses { .. } | Self::Ends { .. } => 5,
            Self::ChangeArchive { request, .. } => request.change.since(),
            Self::UseSchemaIds(_) | Self::EndsWithTails { .. } | Self::RaiseMinInSync(_) => 7,
            Self::NoteRetention { .. } => crate::cluster::static_retention::NOTES_SINCE,
            Self::NoteDeclaredConfigs(_) => declared_configs::NOTES_SINCE,
            Self::NearlyFull { .. } => DISK_POLICY_SINCE,
            Self::Drained(_) | Self::Disqualify { .. } | Self::VoterStops(_) => DRAINS_SINCE,
            Self::Usage { .. } | Self::WantReplicas { .. } => BALANCE_SINCE,
            Self::Shrink { .. } => VERIFIED_DROPS_SINCE,
            Self::RegisterRewound { .. }
            | Self::LostTails(_)
            | Self::ForgottenEpochs(_)
            | Self::ForgottenReplicas { .. }
            | Self::ForgottenBrokers(_)
            | Self::CommittedOffset => REWINDS_SINCE,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Heartbeat {
    pub id: BrokerId,
    pub epoch: i64,
    /// How far it has followed the metadata.
    pub offset: i64,
    /// Whether it is about to stop, and wants to lead nothing any more.
    pub leaves: bool,
}

/// Append only: the order is part of the format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BrokerAnswer {
    /// Nothing happened: another node leads.
    NotHere,
    Registered {
        epoch: i64,
        /// Of an image that has the registration.
        offset: i64,
    },
    Heard {
        is_fenced: bool,
    },
    ProducerIds(Range<i64>),
    Refused {
        code: i16,
        message: String,
    },
    /// For each change, the code and message of its refusal, if it is refused.
    IsrChanged(Vec<Option<(i16, Option<String>)>>),
    /// The number of partitions whose in-sync replicas the broker has left.
    IsrLeft(usize),
    /// To `RegisterWith`: as `Registered`, and how the directories differ from those of the last registration.
    Admitted {
        epoch: i64,
        offset: i64,
        lacks: Lacks,
    },
    /// The number of partitions that have changed.
    LossesNoted(usize),
    EndsNoted,
    /// The offset of an image that has the change.
    ArchiveChanged(i64),
    /// The offset of an image that has the ids.
    SchemaIdsUsed(i64),
    NearlyFullNoted,
    UsageNoted,
    Shrunk,
    RetentionNoted,
    LostTailsNoted,
    EpochsExceeded,
    ReplicasAdded,
    BrokersAdded,
    CommittedOffset(i64),
    MinInSyncRaised,
    DrainsNoted,
    ReplicasWanted,
    /// The offset of an image that has the change.
    Disqualified(i64),
    VoterMayStop,
    DeclaredConfigsNoted,
}

impl From<ApiError> for BrokerAnswer {
    fn from(refused: ApiError) -> Self {
        let message = refused.message.unwrap_or_else(|| refused.error.to_string());
        Self::Refused { code: refused.error.code(), message }
    }
}

pub(crate) fn refusal(answer: BrokerAnswer) -> ClusterError {
    match answer {
        BrokerAnswer::Refused { code, message } => ClusterError::Refused { code, message },
        other => ClusterError::Internal(format!("the quorum's leader answered what was not asked: {other:?}")),
    }
}
