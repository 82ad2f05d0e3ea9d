//! The metadata commands: what the quorum's log says about topics, brokers, configurations, features and producer ids.
//!
//! A record carries everything that applying it needs. Wall-clock and random values (topic ids) are put in by the proposer, so every node comes to the same
//! image. A record or version that this build does not know is an error and never skipped: skipping would let nodes differ.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

use super::archive::{ARCHIVES_SINCE, Archive};
use super::balance::{BALANCE_ENABLE, BALANCE_SINCE, BalanceChange};
use super::format::{DISK_POLICY_SINCE, FIRST_VERSION, NEWEST_VERSION, REWINDS_SINCE};
use super::lost_tails::LostTail;
use super::owner::OwnerChange;
use super::quota::{QuotaEntity, QuotaKey, QuotaValue};
use crate::security::acl::Acl;
use crate::security::delegation_token::DelegationToken;
use crate::security::sasl::{ScramCredential, ScramHash};
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

/// Says that a partition has no leader.
pub const NO_LEADER: BrokerId = -1;

pub use crate::types::placement::Replicas;

/// State of one partition (Kafka's `PartitionRegistration`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionState {
    /// Never empty; the first is the preferred leader.
    pub replicas: Replicas,
    /// In-sync replicas, a subset of `replicas`.
    pub isr: Replicas,
    /// [`NO_LEADER`] or one of `isr` (or of `replicas`, after an unclean election).
    pub leader: BrokerId,
    /// Rises at each election.
    pub leader_epoch: LeaderEpoch,
    /// Rises at each change of the partition, elections included.
    pub partition_epoch: i32,
    /// Whether the leader came from outside the ISR and has not said yet that it recovered (KIP-704).
    #[serde(default)]
    pub recovering: bool,
    /// Fields that few partitions have at any time.
    #[serde(default)]
    pub rare: Option<Box<RarePartitionState>>,
}

/// Reassignment (KIP-455) and eligible leader replicas (KIP-966).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RarePartitionState {
    pub adding_replicas: Replicas,
    pub removing_replicas: Replicas,
    pub eligible_leader_replicas: Replicas,
    pub last_known_elr: Replicas,
}

impl PartitionState {
    /// A new partition: leader is the first of `isr`, epochs are 0. `None` when `isr` is empty.
    pub fn new(replicas: Replicas, isr: Replicas) -> Option<Self> {
        let leader = *isr.first()?;
        Some(Self { replicas, isr, leader, leader_epoch: 0, partition_epoch: 0, recovering: false, rare: None })
    }

    pub fn has_leader(&self) -> bool {
        self.leader != NO_LEADER
    }

    pub fn adding(&self) -> &[BrokerId] {
        self.rare.as_ref().map_or(&[][..], |rare| &rare.adding_replicas)
    }

    pub fn removing(&self) -> &[BrokerId] {
        self.rare.as_ref().map_or(&[][..], |rare| &rare.removing_replicas)
    }

    pub fn is_reassigning(&self) -> bool {
        !self.adding().is_empty() || !self.removing().is_empty()
    }

    /// Whether a reassignment is under way that adds no replica.
    pub fn is_shrinking(&self) -> bool {
        self.is_reassigning() && self.adding().iter().all(|id| self.removing().contains(id))
    }

    pub fn has_preferred_leader(&self) -> bool {
        self.replicas.first() == Some(&self.leader)
    }
}

/// What a dynamic configuration belongs to. The names are Kafka's `ConfigResource.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ResourceKind {
    Topic,
    /// An empty name means all brokers.
    Broker,
    ClientMetrics,
    Group,
}

impl ResourceKind {
    /// Kafka's code on the wire.
    pub fn code(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Broker => 4,
            Self::ClientMetrics => 16,
            Self::Group => 32,
        }
    }

    pub fn from_code(code: i8) -> Option<Self> {
        match code {
            2 => Some(Self::Topic),
            4 => Some(Self::Broker),
            16 => Some(Self::ClientMetrics),
            32 => Some(Self::Group),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConfigResource {
    pub kind: ResourceKind,
    pub name: Arc<str>,
}

impl ConfigResource {
    pub fn new(kind: ResourceKind, name: impl Into<Arc<str>>) -> Self {
        Self { kind, name: name.into() }
    }

    pub fn topic(name: impl Into<Arc<str>>) -> Self {
        Self::new(ResourceKind::Topic, name)
    }

    /// The defaults of all brokers.
    pub fn all_brokers() -> Self {
        Self::new(ResourceKind::Broker, "")
    }

    pub fn broker(id: BrokerId) -> Self {
        Self::new(ResourceKind::Broker, id.to_string())
    }
}

/// Where one listener of a broker is reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Endpoint {
    pub name: Arc<str>,
    pub host: Arc<str>,
    pub port: u16,
    /// Kafka's code: 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

/// A broker as it registered itself (KIP-631).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BrokerState {
    pub id: BrokerId,
    /// The metadata offset of its registration; a later registration fences the earlier one.
    pub epoch: i64,
    /// New at each start of the process.
    pub incarnation_id: Uuid,
    pub endpoints: Vec<Endpoint>,
    pub rack: Option<Arc<str>>,
    /// Feature name to the lowest and highest level that the broker supports.
    pub features: BTreeMap<Arc<str>, (i16, i16)>,
    pub fenced: bool,
    pub in_controlled_shutdown: bool,
    /// Ids of the log directories (KIP-858), if told.
    #[serde(default)]
    pub log_dirs: Vec<Uuid>,
}

impl BrokerState {
    /// Whether it may lead and be in sync (Kafka's `isActive`).
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }
}

/// One change of the cluster's metadata. Append only: the order of the kinds is part of the stored form. [`Record::since`] holds new kinds back until all nodes
/// know them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Record {
    /// The first record of every log.
    ClusterCreated {
        cluster_id: Arc<str>,
    },
    /// Partition 0 comes first; at least one.
    TopicCreated {
        id: Uuid,
        name: Arc<str>,
        partitions: Vec<PartitionState>,
    },
    /// New partitions `first`, `first + 1`, ...: `first` is the number that the topic has before.
    PartitionsAdded {
        topic_id: Uuid,
        first: i32,
        partitions: Vec<PartitionState>,
    },
    /// The partition's new state, whole.
    PartitionChanged {
        topic_id: Uuid,
        partition: i32,
        state: PartitionState,
    },
    /// Removes its configuration, too.
    TopicDeleted {
        id: Uuid,
    },
    /// `None` removes the key.
    ConfigChanged {
        resource: ConfigResource,
        key: Arc<str>,
        value: Option<Arc<str>>,
    },
    /// Replaces what the broker had registered before.
    BrokerRegistered(BrokerState),
    /// Fields that are `None` stay.
    BrokerChanged {
        id: BrokerId,
        epoch: i64,
        fenced: Option<bool>,
        in_controlled_shutdown: Option<bool>,
    },
    BrokerUnregistered {
        id: BrokerId,
        epoch: i64,
    },
    /// A new incarnation of the broker leads what it led before: each of its partitions starts a new leader epoch. One record, because a broker may lead
    /// a hundred thousand.
    LeaderRestarted {
        id: BrokerId,
    },
    /// A block of producer ids went to a broker; the next block starts at `next_producer_id` (KIP-730).
    ProducerIdsAllocated {
        broker_id: BrokerId,
        broker_epoch: i64,
        next_producer_id: i64,
    },
    /// Level 0 removes the feature.
    FeatureLevelChanged {
        name: Arc<str>,
        level: i16,
    },
    /// As `BrokerTurned` to `Fenced`, from before there were eligible leader replicas. Read, and never written.
    BrokerFenced {
        id: BrokerId,
        epoch: i64,
    },
    /// As `BrokerTurned` to `Active`, from before there were eligible leader replicas. Read, and never written.
    BrokerUnfenced {
        id: BrokerId,
        epoch: i64,
    },
    /// The broker may lead from now on, or may not any more. Its partitions follow, as `fence` says. One record, as above.
    BrokerTurned {
        id: BrokerId,
        epoch: i64,
        to: BrokerStatus,
    },
    /// Replicas of the topic, or of all topics, are not eligible as leaders any more: `min.insync.replicas` has changed, or the feature is off.
    EligibleReplicasCleared {
        topic_id: Option<Uuid>,
    },
    /// `None` removes the quota.
    QuotaChanged {
        entity: QuotaEntity,
        key: QuotaKey,
        value: Option<QuotaValue>,
    },
    AclCreated(Acl),
    AclDeleted(Acl),
    /// What the user logs in with by one SCRAM mechanism (KIP-554). `None` removes it.
    ScramCredentialChanged {
        user: Arc<str>,
        hash: ScramHash,
        credential: Option<ScramCredential>,
    },
    /// A new token, or one that expires at another time.
    DelegationTokenChanged(Arc<DelegationToken>),
    DelegationTokenRemoved {
        id: Arc<str>,
    },
    /// These brokers are dead at the same time, so none of them takes part in a write any more. `(id, epoch)` of each. Wherever too few are left in sync, all of them
    /// stay eligible as leaders: one after the other, the first would not.
    BrokersFenced {
        brokers: Vec<(BrokerId, i64)>,
    },
    /// The partition's new archive, whole.
    ArchiveChanged {
        id: TopicIdPartition,
        archive: Arc<Archive>,
    },
    /// What the keeper of the bucket has done or found.
    OwnerChanged(OwnerChange),
    BalanceChanged(BalanceChange),
    /// These partitions may lack committed records from before their current leader epoch (`decide/rewinds.rs`).
    LogsRewound {
        partitions: Vec<TopicIdPartition>,
    },
    /// The same may hold for these partitions of `__transaction_state`, but nothing shows it (`decide/rewinds.rs`).
    LogsDoubted {
        partitions: Vec<TopicIdPartition>,
    },
    /// As `LogsDoubted`, for the partitions that groups read (`lost_tails.rs`).
    TailsDoubted {
        partitions: Vec<TopicIdPartition>,
    },
    /// Where logs went on after a loss, or losses that a restore had taken from the metadata.
    LostTailsReported {
        tails: Vec<(TopicIdPartition, LostTail)>,
    },
    /// These leaders are about to be deposed, and should drain (`controller/drains.rs`). The image stays as it is.
    ElectionsAnnounced {
        leaders: Vec<PartitionLeader>,
    },
    /// A voter stops, and the others have no majority (`controller/drains.rs`). The image stays as it is.
    QuorumEndAnnounced,
    /// A kind that released nodes do not know. New kinds go before it.
    #[cfg(test)]
    MadeUp,
}

impl Record {
    /// The format version that first had this kind of record, with all that is in it. The cluster must have finalised it before the record is written.
    pub fn since(&self) -> u8 {
        match self {
            // An older node that meets an unknown key uses the broker's defaults for the whole topic, retention included.
            Self::ConfigChanged { resource, key, value: Some(_) }
                if resource.kind == ResourceKind::Topic && crate::config::schema_validation::is_key(key) =>
            {
                6
            }
            Self::ConfigChanged { resource, key, value: Some(_) }
                if resource.kind == ResourceKind::Topic
                    && [crate::config::disk_full::POLICY, crate::config::outdated_replica::POLICY]
                        .contains(&&**key) =>
            {
                DISK_POLICY_SINCE
            }
            // Stored earlier, the switch would take effect by surprise, when the upgrade is finalised.
            Self::ConfigChanged { key, value: Some(_), .. } if **key == *BALANCE_ENABLE => BALANCE_SINCE,
            Self::BalanceChanged(_) => BALANCE_SINCE,
            Self::LogsRewound { .. }
            | Self::LogsDoubted { .. }
            | Self::TailsDoubted { .. }
            | Self::LostTailsReported { .. } => REWINDS_SINCE,
            Self::ElectionsAnnounced { .. } | Self::QuorumEndAnnounced => super::format::DRAINS_SINCE,
            Self::ClusterCreated { .. }
            | Self::TopicCreated { .. }
            | Self::PartitionsAdded { .. }
            | Self::PartitionChanged { .. }
            | Self::TopicDeleted { .. }
            | Self::ConfigChanged { .. }
            | Self::BrokerRegistered(_)
            | Self::BrokerChanged { .. }
            | Self::BrokerUnregistered { .. }
            | Self::LeaderRestarted { .. }
            | Self::ProducerIdsAllocated { .. }
            | Self::FeatureLevelChanged { .. }
            | Self::BrokerFenced { .. }
            | Self::BrokerUnfenced { .. }
            | Self::BrokerTurned { .. }
            | Self::EligibleReplicasCleared { .. }
            | Self::QuotaChanged { .. } => FIRST_VERSION,
            Self::AclCreated(_)
            | Self::AclDeleted(_)
            | Self::ScramCredentialChanged { .. }
            | Self::DelegationTokenChanged(_)
            | Self::DelegationTokenRemoved { .. }
            | Self::BrokersFenced { .. } => 5,
            Self::ArchiveChanged { .. } | Self::OwnerChanged(_) => ARCHIVES_SINCE,
            #[cfg(test)]
            Self::MadeUp => NEWEST_VERSION,
        }
    }
}

/// The leader of a partition in one leader epoch.
pub type PartitionLeader = (TopicIdPartition, LeaderEpoch);

/// What a broker may do with its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BrokerStatus {
    /// It leads what nobody leads and what it has all records of.
    Active,
    /// It leads nothing and is in sync nowhere, unless nobody else is.
    Fenced,
    /// As fenced, but it still answers, and others still see it (KIP-841).
    ShutsDown,
    /// As fenced. Its machine stopped without warning, so it may also lack records that it had.
    Unreliable,
}

/// What one entry of the quorum's log holds: records that take effect together or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "StoredCommand", into = "StoredCommand")]
pub struct Command {
    /// The format version of the cluster behind these records: who does not know it cannot follow any more.
    pub version: u8,
    /// The metadata offset that the decision was taken on. An image at another offset refuses the command, so a decision from before a change of the
    /// quorum's leader cannot slip in behind records that it never saw.
    pub base_offset: i64,
    pub records: Arc<Vec<Record>>,
}

/// For openraft's log lines. The records may hold secrets.
impl std::fmt::Display for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} records after offset {}", self.records.len(), self.base_offset)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredCommand {
    version: u8,
    base_offset: i64,
    records: Arc<Vec<Record>>,
}

#[derive(Debug, thiserror::Error)]
#[error("metadata command of version {0}, but this ottla reads versions up to {NEWEST_VERSION}: start a newer one")]
pub struct UnknownCommandVersion(u8);

impl TryFrom<StoredCommand> for Command {
    type Error = UnknownCommandVersion;

    fn try_from(stored: StoredCommand) -> Result<Self, Self::Error> {
        if stored.version == 0 || stored.version > NEWEST_VERSION {
            return Err(UnknownCommandVersion(stored.version));
        }
        let version = stored.version.max(FIRST_VERSION);
        Ok(Self { version, base_offset: stored.base_offset, records: stored.records })
    }
}

impl From<Command> for StoredCommand {
    fn from(command: Command) -> Self {
        Self { version: command.version, base_offset: command.base_offset, records: command.records }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_reads_back_as_written() {
        let command = Command {
            version: NEWEST_VERSION,
            base_offset: 7,
            records: Arc::new(vec![Record::TopicCreated {
                id: Uuid::from_u128(5),
                name: "t".into(),
                partitions: vec![
                    PartitionState::new([1, 2, 3, 4].into_iter().collect(), [2].into_iter().collect()).unwrap(),
                ],
            }]),
        };
        let bytes = serde_json::to_vec(&command).unwrap();
        assert_eq!(serde_json::from_slice::<Command>(&bytes).unwrap(), command);
    }

    #[test]
    fn unknown_versions_kinds_and_fields_are_errors() {
        for text in [
            r#"{"version":255,"base_offset":0,"records":[]}"#,
            r#"{"version":0,"base_offset":0,"records":[]}"#,
            r#"{"version":1,"base_offset":0,"records":[{"TopicRenamed":{"id":"x"}}]}"#,
            r#"{"version":1,"base_offset":0,"records":[{"TopicDeleted":{"id":"00000000-0000-0000-0000-000000000005","why":1}}]}"#,
        ] {
            assert!(serde_json::from_str::<Command>(text).is_err(), "{text}");
        }
        let known = r#"{"version":1,"base_offset":0,"records":[{"TopicDeleted":{"id":"00000000-0000-0000-0000-000000000005"}}]}"#;
        assert!(serde_json::from_str::<Command>(known).is_ok());
    }
}
