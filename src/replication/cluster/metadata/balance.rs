//! What the metadata keep for balancing: marks of nodes, restart holds, pins, wanted factors and running moves.
//!
//! No plan is stored. Each active controller makes its own from this and the rest of the image.

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;
use uuid::Uuid;

use super::image::{MetadataImage, Topic};
use super::members::{MemberChange, MemberNotes};
use super::record::{ConfigResource, Record};
use crate::protocol::nodes::{Consent, Goal};
use crate::types::{BrokerId, TopicIdPartition};

/// The first format version with these records.
pub const BALANCE_SINCE: u8 = 7;

/// The switch. Only its value for all brokers in the metadata counts.
pub const BALANCE_ENABLE: &str = "ottla.balance.enable";

/// A node with any mark gets no new replicas and no vote. Append only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeMark {
    Leaving(Consent),
    /// It has no replicas and no vote any more.
    Removed,
}

/// What is known of a broker's strays (`decide/strays.rs`). Append only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StrayCheck {
    /// The broker has run during its removal, so it will probably come back if it stops.
    Due,
    /// It has reported that it may have a last copy.
    HasFindings,
    /// It reports that no more, but not all its strays have passed a check since. A restart forgets some findings.
    HadFindings,
}

impl StrayCheck {
    pub fn may_have_last_copy(self) -> bool {
        matches!(self, Self::HasFindings | Self::HadFindings)
    }
}

/// A node's permission to restart, which keeps others from getting one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// Wall-clock time.
    pub until_ms: i64,
    /// The process that got the permission. `None` for a controller that was down.
    pub incarnation_id: Option<Uuid>,
}

/// A person has moved replicas away from a broker, and may retire it (`decide/vacated.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vacated {
    /// One of its log directories. The mark outlasts `unregister`, because a broker that runs registers again. But the
    /// next broker with this id and other disks is a new one.
    pub log_dir: Option<Uuid>,
    /// Wall-clock time. The active controller sets it in its next round.
    pub until_ms: Option<i64>,
}

/// A change of one replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// `None` adds a replica.
    pub from: Option<BrokerId>,
    /// `None` drops a replica.
    pub to: Option<BrokerId>,
    pub goal: Goal,
}

/// How many replicas the balancer gives each partition of a topic. Append only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WantedFactor {
    /// Nobody chose one: three, as far as there are brokers.
    Automatic,
    Chosen(u16),
    /// Of a declared topic that was created without balancing, before enough brokers were there. It counts although
    /// balancing is off, but only for a short time (`decide/growth.rs`).
    Declared {
        replicas: u16,
        /// Wall-clock time. The active controller sets it in its next round.
        until_ms: Option<i64>,
    },
}

impl WantedFactor {
    pub fn replicas(self) -> usize {
        match self {
            Self::Automatic => 3,
            Self::Chosen(replicas) | Self::Declared { replicas, .. } => replicas.into(),
        }
    }

    pub fn is_declared(self) -> bool {
        matches!(self, Self::Declared { .. })
    }
}

/// Append only: the order is part of the stored form. `None` removes an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BalanceChange {
    Mark {
        id: BrokerId,
        mark: Option<NodeMark>,
    },
    Hold {
        id: BrokerId,
        hold: Option<Hold>,
    },
    Pins {
        topic_id: Uuid,
        partitions: Vec<i32>,
        are_pinned: bool,
    },
    Factor {
        topic_id: Uuid,
        wanted: Option<WantedFactor>,
    },
    /// The partition's reassignment is the balancer's.
    Move {
        id: TopicIdPartition,
        running: Option<Move>,
    },
    /// The controller has set the topic's `min.insync.replicas`, and may change it. Any later value ends that.
    ProvisionalMinInSync {
        topic_id: Uuid,
    },
    Member(MemberChange),
    /// The balancer has begun to put a replica on a disk that nobody chose.
    HasMoved,
    /// It ends with the node's removal. Findings outlast a cancellation.
    StrayCheck {
        id: BrokerId,
        check: Option<StrayCheck>,
    },
    Vacated {
        id: BrokerId,
        vacated: Option<Vacated>,
    },
}

impl From<BalanceChange> for Record {
    fn from(change: BalanceChange) -> Self {
        Self::BalanceChanged(change)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Balance {
    members: MemberNotes,
    marks: OrdMap<BrokerId, NodeMark>,
    stray_checks: OrdMap<BrokerId, StrayCheck>,
    holds: OrdMap<BrokerId, Hold>,
    vacated: OrdMap<BrokerId, Vacated>,
    pins: OrdSet<TopicIdPartition>,
    factors: OrdMap<Uuid, WantedFactor>,
    moves: OrdMap<TopicIdPartition, Move>,
    provisional: OrdSet<Uuid>,
    has_moved: bool,
}

fn set<K: Ord + Clone, V: Clone>(map: &mut OrdMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

impl Balance {
    pub(super) fn apply(&mut self, change: &BalanceChange) {
        match change {
            BalanceChange::Member(change) => self.members.apply(*change),
            BalanceChange::Mark { id, mark } => {
                set(&mut self.marks, *id, *mark);
                let is_due = self.stray_checks.get(id) == Some(&StrayCheck::Due);
                if *mark == Some(NodeMark::Removed) || (mark.is_none() && is_due) {
                    self.stray_checks.remove(id);
                }
            }
            BalanceChange::StrayCheck { id, check } => set(&mut self.stray_checks, *id, *check),
            BalanceChange::Hold { id, hold } => set(&mut self.holds, *id, *hold),
            BalanceChange::Vacated { id, vacated } => set(&mut self.vacated, *id, *vacated),
            BalanceChange::Factor { topic_id, wanted } => set(&mut self.factors, *topic_id, *wanted),
            BalanceChange::Move { id, running } => set(&mut self.moves, *id, *running),
            BalanceChange::HasMoved => self.has_moved = true,
            BalanceChange::ProvisionalMinInSync { topic_id } => {
                self.provisional.insert(*topic_id);
            }
            BalanceChange::Pins { topic_id, partitions, are_pinned } => {
                for partition in partitions {
                    let id = TopicIdPartition { topic_id: *topic_id, partition: *partition };
                    if *are_pinned {
                        self.pins.insert(id);
                    } else {
                        self.pins.remove(&id);
                    }
                }
            }
        }
    }

    pub(super) fn min_in_sync_changed(&mut self, topic_id: &Uuid) {
        self.provisional.remove(topic_id);
    }

    /// The next broker with this id may have other disks.
    pub(super) fn forget_stray_check(&mut self, id: BrokerId) {
        self.stray_checks.remove(&id);
    }

    pub(super) fn forget_topic(&mut self, topic: &Topic) {
        self.factors.remove(&topic.id);
        self.provisional.remove(&topic.id);
        for partition in 0..topic.partition_count() {
            let id = TopicIdPartition { topic_id: topic.id, partition };
            self.pins.remove(&id);
            self.moves.remove(&id);
        }
    }

    /// The changes that build this state. Snapshots store them.
    pub(super) fn to_changes(&self) -> Vec<BalanceChange> {
        let marks = self.marks.iter().map(|(id, mark)| BalanceChange::Mark { id: *id, mark: Some(*mark) });
        let checks =
            self.stray_checks.iter().map(|(id, check)| BalanceChange::StrayCheck { id: *id, check: Some(*check) });
        let holds = self.holds.iter().map(|(id, hold)| BalanceChange::Hold { id: *id, hold: Some(*hold) });
        let vacated = self.vacated.iter().map(|(id, one)| BalanceChange::Vacated { id: *id, vacated: Some(*one) });
        let pins = self.pins.iter().map(|id| BalanceChange::Pins {
            topic_id: id.topic_id,
            partitions: vec![id.partition],
            are_pinned: true,
        });
        let factors =
            self.factors.iter().map(|(id, wanted)| BalanceChange::Factor { topic_id: *id, wanted: Some(*wanted) });
        let moves = self.moves.iter().map(|(id, running)| BalanceChange::Move { id: *id, running: Some(*running) });
        let provisional = self.provisional.iter().map(|id| BalanceChange::ProvisionalMinInSync { topic_id: *id });

        marks
            .chain(self.members.to_changes())
            .chain(checks)
            .chain(holds)
            .chain(vacated)
            .chain(pins)
            .chain(factors)
            .chain(moves)
            .chain(provisional)
            .chain(self.has_moved.then_some(BalanceChange::HasMoved))
            .collect()
    }
}

impl MetadataImage {
    pub(crate) fn member_notes(&self) -> &MemberNotes {
        &self.balance.members
    }

    /// Whether all nodes know the records of this module.
    pub fn can_balance(&self) -> bool {
        self.format_version() >= BALANCE_SINCE
    }

    /// `None` if nobody has switched balancing on or off yet.
    pub fn balance_switch(&self) -> Option<bool> {
        let value = self.configs(&ConfigResource::all_brokers())?.get(BALANCE_ENABLE)?;
        Some(value.trim().eq_ignore_ascii_case("true"))
    }

    pub fn is_balancing(&self) -> bool {
        self.can_balance() && self.balance_switch() == Some(true)
    }

    /// Whether the balancer may have put replicas on a disk that nobody chose. They stay there when it is switched off.
    pub fn may_have_moved_replicas(&self) -> bool {
        let has_grown = self.brokers().count() > 1 || !self.balance.members.tickets.is_empty();
        let may_move = (self.balance_switch().is_some() && has_grown) || !self.balance.marks.is_empty();
        may_move || self.balance.has_moved
    }

    pub fn node_mark(&self, id: BrokerId) -> Option<NodeMark> {
        self.balance.marks.get(&id).copied()
    }

    pub fn node_marks(&self) -> impl Iterator<Item = (BrokerId, NodeMark)> {
        self.balance.marks.iter().map(|(id, mark)| (*id, *mark))
    }

    /// `None` for a broker without findings that stays, or has been down since its removal was asked for.
    pub fn stray_check(&self, id: BrokerId) -> Option<StrayCheck> {
        self.balance.stray_checks.get(&id).copied()
    }

    /// The active controller removes a hold within seconds after its end.
    pub fn hold(&self, id: BrokerId) -> Option<Hold> {
        self.balance.holds.get(&id).copied()
    }

    pub fn holds(&self) -> impl Iterator<Item = (BrokerId, Hold)> {
        self.balance.holds.iter().map(|(id, hold)| (*id, *hold))
    }

    /// Whether the broker gets no replicas only to spread the load.
    pub fn is_vacated(&self, id: BrokerId) -> bool {
        self.balance.vacated.contains_key(&id)
    }

    pub fn vacated_brokers(&self) -> impl Iterator<Item = (BrokerId, Vacated)> {
        self.balance.vacated.iter().map(|(id, vacated)| (*id, *vacated))
    }

    /// Whether people have chosen the partition's replicas. Then only the removal of a node moves them.
    pub fn is_pinned(&self, id: &TopicIdPartition) -> bool {
        self.balance.pins.contains(id)
    }

    /// The record that pins partitions, if all nodes know it. Also while balancing is off, for the day it is switched on.
    pub fn pin(&self, topic_id: Uuid, partitions: Range<i32>) -> Option<Record> {
        self.can_balance()
            .then(|| BalanceChange::Pins { topic_id, partitions: partitions.collect(), are_pinned: true }.into())
    }

    pub fn pinned_count(&self) -> usize {
        self.balance.pins.len()
    }

    pub fn wanted_factor(&self, topic_id: &Uuid) -> Option<WantedFactor> {
        self.balance.factors.get(topic_id).copied()
    }

    pub fn wanted_factors(&self) -> impl Iterator<Item = (Uuid, WantedFactor)> {
        self.balance.factors.iter().map(|(id, wanted)| (*id, *wanted))
    }

    /// Whether the move adds a replica that a declared topic has lacked since its creation.
    pub fn is_declared_replica(&self, id: &TopicIdPartition, change: Move) -> bool {
        change.from.is_none() && self.wanted_factor(&id.topic_id).is_some_and(WantedFactor::is_declared)
    }

    /// Whether a declared topic lacks replicas for which there are brokers now.
    pub fn lacks_declared_replicas(&self) -> bool {
        let mut declared = self.wanted_factors().filter(|(_, wanted)| wanted.is_declared());
        declared.any(|(topic_id, wanted)| self.has_fewer_replicas(&topic_id, wanted.replicas().min(self.brokers.len())))
    }

    /// Whether a partition of the topic that is not pinned has fewer replicas.
    pub fn has_fewer_replicas(&self, topic_id: &Uuid, replicas: usize) -> bool {
        let mut partitions = self.topic_by_id(topic_id).into_iter().flat_map(|topic| topic.partitions_by_id());
        partitions.any(|(id, _)| !self.is_pinned(&id) && self.settled_replicas(&id) < replicas)
    }

    /// The move that the balancer has begun. It may be complete since a moment.
    pub fn balancer_move(&self, id: &TopicIdPartition) -> Option<Move> {
        self.balance.moves.get(id).copied()
    }

    pub fn balancer_moves(&self) -> impl Iterator<Item = (TopicIdPartition, Move)> {
        self.balance.moves.iter().map(|(id, running)| (*id, *running))
    }

    /// How many replicas the partition has, without one that the balancer is adding.
    pub fn settled_replicas(&self, id: &TopicIdPartition) -> usize {
        let Some(state) = self.partition(id) else { return 0 };
        let target = self.balancer_move(id).and_then(|running| running.to);
        state.replicas.len()
            - usize::from(state.is_reassigning() && target.is_some_and(|to| state.replicas.contains(&to)))
    }

    /// Looks at all partitions.
    pub fn hosts_replicas(&self, id: BrokerId) -> bool {
        self.topics.values().flat_map(|topic| &topic.partitions).any(|state| state.replicas.contains(&id))
    }

    /// The registered brokers, and unregistered ones that partitions still name. Looks at all partitions.
    pub fn brokers_and_hosts(&self) -> BTreeSet<BrokerId> {
        let mut ids: BTreeSet<BrokerId> = self.brokers.keys().copied().collect();
        ids.extend(self.topics.values().flat_map(|topic| &topic.partitions).flat_map(|state| &state.replicas));
        ids
    }

    pub fn has_provisional_min_in_sync(&self, topic_id: &Uuid) -> bool {
        self.balance.provisional.contains(topic_id)
    }
}
