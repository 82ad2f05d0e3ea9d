//! Partitions whose in-sync replicas should change.

use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio::sync::Notify;

use super::gathered::Gathered;
use super::scrub::Scrubs;
use super::stalls::Stalled;
use crate::cluster::metadata::record::PartitionLeader;
use crate::types::TopicIdPartition;

#[derive(Debug, Default)]
pub struct PendingChanges {
    /// This broker leads them, and a follower has caught up or lags ([`super::in_sync`]).
    pub change: Gathered<TopicIdPartition>,
    /// This broker cannot store their records ([`super::leaving`]).
    pub leave: Gathered<TopicIdPartition>,
    /// The partitions in these log directories leave, too ([`super::stalls`]).
    pub stalled: Stalled,
    /// This broker leads them, and the only other member of the ISR has a longer log.
    pub give_way: Gathered<TopicIdPartition>,
    /// This broker may have lost some of their records.
    pub lost: Gathered<TopicIdPartition>,
    /// The scrub has found damaged committed records in them. They move to `lost` once a leader has drained.
    pub scrubbed: Gathered<TopicIdPartition>,
    /// Some of their records are damaged here ([`super::mender`]).
    pub mend: Gathered<TopicIdPartition>,
    /// They go on without some records, which a replica that comes later may have.
    pub given_up: Gathered<TopicIdPartition>,
    /// Partitions whose reassignment waits until a replica has verified its log.
    pub handover: Gathered<TopicIdPartition>,
    /// This broker leads them, and a follower must copy them anew before it can be in sync.
    pub scrubs: Scrubs,
    /// The controller is about to depose this broker as their leader ([`super::draining`]).
    pub drain: Gathered<PartitionLeader>,
    /// This broker leads them, and a write waits until lagging replicas are not eligible any more.
    pub disqualify: Gathered<TopicIdPartition>,
    /// The quorum is about to lose its majority, so all lagging replicas must leave the ELR now.
    pub quorum_ends: Notify,
    /// Whether `quorum_ends` was notified in the last few seconds.
    pub is_quorum_ending: AtomicBool,
    /// Grows when damaged records are found here, or mended. Then the leaders must hear how much this broker has.
    pub gaps: AtomicU64,
    /// Whether this broker is about to hand all its partitions over, because it stops.
    pub is_stopping: AtomicBool,
}
