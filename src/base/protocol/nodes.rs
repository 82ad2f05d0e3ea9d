//! What `ottla nodes` and the console ask the active controller, and its answers. See `docs/balancing.md`.

use serde::{Deserialize, Serialize};

use crate::types::BrokerId;

/// Asks for [`NodesState`]. Needs Describe on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribeNodes {}

/// Asks for a [`Verdict`] on stopping a node now. Needs Describe on the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MayRestart {
    pub id: BrokerId,
}

/// Is answered with a [`Verdict`]. Needs Alter on the cluster. Every change may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeNodes {
    pub change: NodesChange,
    /// Gives the same answer, and changes nothing.
    pub dry_run: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodesChange {
    /// Pins these topics and all running reassignments, and switches balancing on.
    BalanceOn {
        pin: Vec<String>,
    },
    BalanceOff,
    Pin {
        topics: Vec<String>,
    },
    Unpin {
        topics: Vec<String>,
    },
    /// Is complete when the node has [`NodeStatus::Removed`].
    Remove {
        id: BrokerId,
        consent: Consent,
    },
    /// Lets a leaving or removed node take part again.
    CancelRemoval {
        id: BrokerId,
    },
    /// Removes the nodes with ids above `nodes`, and cancels the removal of all others. 0 changes nothing.
    Resize {
        nodes: BrokerId,
        consent: Consent,
    },
    /// As [`MayRestart`], and stores a yes: other nodes get a no until this one is back in sync, or the time is over.
    Hold {
        id: BrokerId,
        duration_ms: u64,
    },
    ReleaseHold {
        id: BrokerId,
    },
    /// The balancer adds or drops replicas until the topic has this many. Needs balancing to be on.
    ReplicationFactor {
        topic: String,
        replicas: u16,
    },
}

/// What a removal may cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consent {
    /// `--fewer-replicas`: partitions lose a replica if too few brokers remain.
    pub fewer_replicas: bool,
    /// `--lose-records`: partitions go on without the records that only this node has, while it is down. The removal
    /// does not wait for its strays either.
    pub lose_records: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verdict {
    /// Sentences, each with a way out. If there are none, the answer is yes. Otherwise nothing has changed.
    pub refusals: Vec<String>,
    pub warnings: Vec<String>,
    /// What the cluster does after the change.
    pub plan: PlanSummary,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodesState {
    pub is_balancing: bool,
    pub active_controller: BrokerId,
    /// In the order of their ids.
    pub nodes: Vec<NodeState>,
    pub pinned_partitions: usize,
    /// What is left to do.
    pub plan: PlanSummary,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeState {
    pub id: BrokerId,
    /// `host:port` of a broker's first listener.
    pub address: Option<String>,
    pub rack: Option<String>,
    pub status: NodeStatus,
    pub is_running: bool,
    pub is_broker: bool,
    pub is_voter: bool,
    pub is_cordoned: bool,
    pub hold_left_ms: Option<u64>,
    pub replicas: usize,
    /// When the plan is done.
    pub planned_replicas: usize,
    pub leaders: usize,
    /// `None` if the node has not reported it.
    pub disk: Option<DiskUse>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeStatus {
    #[default]
    Up,
    /// Down, and expected back.
    Away,
    /// Down for longer than `ottla.balance.dead.ms`.
    Dead,
    Leaving,
    Removed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUse {
    /// Without local copies of what is in the bucket.
    pub used_bytes: u64,
    pub budget_bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlanSummary {
    /// Including those that run.
    pub moves_left: usize,
    pub moves_running: usize,
    /// Partitions that get another preferred leader, which copies nothing.
    pub leader_changes: usize,
    pub bytes_left: u64,
    /// If the busiest node copies at `ottla.balance.rate.bytes`.
    pub time_left_ms: u64,
    /// At most 100, running ones first.
    pub moves: Vec<MoveSummary>,
    /// Sentences about what cannot be done now, each with a way out.
    pub obstacles: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveSummary {
    pub topic: String,
    pub partition: i32,
    /// `None` if the partition gets one more replica.
    pub from: Option<BrokerId>,
    /// `None` if the partition loses a replica.
    pub to: Option<BrokerId>,
    pub bytes_left: u64,
    pub is_running: bool,
    pub goal: Goal,
}

/// Why a replica moves, the most urgent first. Append only: the metadata store it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    /// Its node is leaving or dead.
    Drain,
    ReplicationFactor,
    Racks,
    Disks,
    Counts,
}
