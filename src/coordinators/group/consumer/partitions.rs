//! Sets of partitions, by topic: for targets and for current assignments.

use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Partitions by topic id. Each topic has at least one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Partitions(BTreeMap<Uuid, BTreeSet<i32>>);

impl Partitions {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of partitions of all topics.
    pub fn count(&self) -> usize {
        self.0.values().map(BTreeSet::len).sum()
    }

    pub fn contains(&self, topic_id: &Uuid, partition: i32) -> bool {
        self.0.get(topic_id).is_some_and(|partitions| partitions.contains(&partition))
    }

    pub fn insert(&mut self, topic_id: Uuid, partition: i32) {
        self.0.entry(topic_id).or_default().insert(partition);
    }

    pub fn topics(&self) -> impl ExactSizeIterator<Item = (&Uuid, &BTreeSet<i32>)> {
        self.0.iter()
    }

    /// All partitions, sorted.
    pub fn iter(&self) -> impl Iterator<Item = (Uuid, i32)> {
        self.0.iter().flat_map(|(topic_id, partitions)| partitions.iter().map(|partition| (*topic_id, *partition)))
    }
}

impl FromIterator<(Uuid, i32)> for Partitions {
    fn from_iter<I: IntoIterator<Item = (Uuid, i32)>>(partitions: I) -> Self {
        let mut all = Self::default();
        partitions.into_iter().for_each(|(topic_id, partition)| all.insert(topic_id, partition));
        all
    }
}

/// The partitions of a member. Each has the member epoch since which the member has it, because commits with an older
/// epoch are invalid (KIP-1251).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held(BTreeMap<Uuid, BTreeMap<i32, i32>>);

impl Held {
    /// All `partitions`, assigned in `epoch`.
    pub fn since(epoch: i32, partitions: &Partitions) -> Self {
        partitions.iter().map(|(topic_id, partition)| (topic_id, partition, epoch)).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn count(&self) -> usize {
        self.0.values().map(BTreeMap::len).sum()
    }

    /// The epoch since which the member has this partition.
    pub fn epoch_of(&self, topic_id: &Uuid, partition: i32) -> Option<i32> {
        self.0.get(topic_id)?.get(&partition).copied()
    }

    pub fn contains(&self, topic_id: &Uuid, partition: i32) -> bool {
        self.epoch_of(topic_id, partition).is_some()
    }

    pub fn insert(&mut self, topic_id: Uuid, partition: i32, epoch: i32) {
        self.0.entry(topic_id).or_default().insert(partition, epoch);
    }

    /// By topic: its partitions with their epochs.
    pub fn topics(&self) -> impl ExactSizeIterator<Item = (&Uuid, &BTreeMap<i32, i32>)> {
        self.0.iter()
    }

    /// All partitions with their epochs, sorted.
    pub fn iter(&self) -> impl Iterator<Item = (Uuid, i32, i32)> {
        self.0.iter().flat_map(|(topic_id, partitions)| partitions.iter().map(|(p, epoch)| (*topic_id, *p, *epoch)))
    }

    pub fn partitions(&self) -> Partitions {
        self.iter().map(|(topic_id, partition, _)| (topic_id, partition)).collect()
    }
}

impl FromIterator<(Uuid, i32, i32)> for Held {
    fn from_iter<I: IntoIterator<Item = (Uuid, i32, i32)>>(partitions: I) -> Self {
        let mut all = Self::default();
        partitions.into_iter().for_each(|(topic_id, partition, epoch)| all.insert(topic_id, partition, epoch));
        all
    }
}
