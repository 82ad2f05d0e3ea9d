//! The planner: which replicas should move, as a pure function of the image and of what the brokers report.
//!
//! Goals, in order: nothing on leaving or dead brokers, the wanted replication factor, racks, disks, even counts of
//! replicas, even counts of leaders. Each step improves one goal and harms none before it, so planning ends.
//! Running moves count as done.

mod counts;
pub mod directories;
mod disks;
mod layout;
pub mod obstacles;
mod repairs;
pub mod summary;

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::strays::{StrayReport, StrayReports};
use crate::cluster::metadata::balance::Move;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::PartitionState;
use crate::protocol::nodes::{DiskUse, Goal};
use crate::types::{BrokerId, TopicIdPartition};
use counts::Counted;
use layout::Layout;
use obstacles::Obstacles;

/// No move fills a disk beyond this share of its budget. A little higher, `ottla.disk.full.policy=delete` would delete.
pub const FULL_PERCENT: u64 = 80;
/// The limit for moves that only spread the load.
const TARGET_PERCENT: u64 = 70;

/// What a broker reports to the active controller. Its fields are part of the format of messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub disk: DiskUse,
    /// The largest replica that fits into one log directory. `None` if no directory takes new replicas.
    pub room_bytes: Option<u64>,
    /// The bytes of each replica that are not in the bucket, sorted by partition. Empty replicas are left out.
    pub sizes: Vec<(TopicIdPartition, u64)>,
    /// Replicas that wait for records from other replicas.
    pub damaged: BTreeSet<TopicIdPartition>,
    /// Partitions of which the bucket may have lost records that this broker has evicted.
    pub with_lost_objects: BTreeSet<TopicIdPartition>,
    /// Whether it has `ottla.bucket.url`.
    pub has_bucket: bool,
    /// `None` if it cannot tell. What it has reported before then still counts.
    pub strays: Option<StrayReport>,
}

impl Usage {
    pub fn size_bytes(&self, id: &TopicIdPartition) -> u64 {
        let found = self.sizes.binary_search_by_key(id, |(id, _)| *id).ok();
        found.and_then(|index| self.sizes.get(index)).map_or(0, |(_, bytes)| *bytes)
    }
}

/// What the active controller knows besides the metadata.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    pub usage: BTreeMap<BrokerId, Arc<Usage>>,
    /// Brokers that have been down for `ottla.balance.dead.ms`.
    pub dead: BTreeSet<BrokerId>,
    pub strays: StrayReports,
}

impl Facts {
    pub fn replica_bytes(&self, broker: BrokerId, id: &TopicIdPartition) -> u64 {
        self.usage.get(&broker).map_or(0, |usage| usage.size_bytes(id))
    }

    /// What a new replica has to copy. A replica that has just arrived may not be in its broker's last report.
    pub fn partition_bytes(&self, id: &TopicIdPartition, state: &PartitionState) -> u64 {
        state.replicas.iter().map(|broker| self.replica_bytes(*broker, id)).max().unwrap_or(0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub id: TopicIdPartition,
    pub change: Move,
    pub bytes: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// Steps of the same partition must be taken in this order.
    pub steps: Vec<Step>,
    /// New preferred leaders.
    pub leaders: Vec<(TopicIdPartition, BrokerId)>,
    pub obstacles: Obstacles,
    /// The load is spread only when these brokers are back.
    pub awaited: Vec<BrokerId>,
    /// How many replicas each broker has afterwards.
    pub replica_counts: BTreeMap<BrokerId, usize>,
    /// What each broker can take now, before any replica has left it.
    pub room_bytes: BTreeMap<BrokerId, u64>,
}

/// While balancing is off, the plan only empties leaving brokers, and adds the replicas that declared topics lack.
pub fn plan(image: &MetadataImage, facts: &Facts) -> Plan {
    let mut layout = Layout::new(image, facts);
    let spreads = image.is_balancing() && layout.awaited_brokers().is_empty();

    // A later goal can make room for an earlier one.
    let obstacles = loop {
        let changes_before = layout.changes;
        let obstacles = repairs::repair(&mut layout, image.is_balancing());
        if spreads {
            // Even counts harm no disk, and mostly even the disks too. The other order would copy more.
            layout.measure_disks();
            counts::even_out(&mut layout, Counted::Replicas);
            disks::even_out(&mut layout);
        }
        if layout.changes == changes_before {
            break obstacles;
        }
    };

    let mut leaders = Vec::new();
    if spreads {
        let before = layout.preferred_leaders();
        while counts::even_out(&mut layout, Counted::Leaders) {}
        let after = layout.preferred_leaders().into_iter().zip(before);
        leaders.extend(after.filter(|(after, before)| after != before).map(|(after, _)| after));
    }
    layout.into_plan(leaders, obstacles)
}

fn percent_of(bytes: u64, percent: u64) -> u64 {
    bytes / 100 * percent
}

/// Whether a goal only spreads the load, so that it can wait.
pub fn is_optional(goal: Goal) -> bool {
    goal >= Goal::Disks
}

/// Whether a replica may go to a vacated broker if no other one can take it.
pub fn may_use_vacated(goal: Goal) -> bool {
    goal < Goal::Racks
}
