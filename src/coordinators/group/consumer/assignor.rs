//! Assigns partitions to members, with the assignors of Kafka 4.4's broker. None of them uses the members' racks. A
//! change of the replicas' racks leads to a new target.

mod balanced;
mod even;
mod range;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use uuid::Uuid;

use super::partitions::Partitions;

/// Members get equally many partitions, and keep what they have.
pub const UNIFORM: &str = "uniform";
/// Members get ranges of partitions, the same ones for topics of the same size.
pub const RANGE: &str = "range";

#[derive(Clone, Debug)]
pub struct TopicSpec {
    pub id: Uuid,
    pub partitions: i32,
}

#[derive(Clone, Debug)]
pub struct MemberSpec {
    pub member_id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    /// Index in [`Spec::subscriptions`].
    pub subscription: usize,
    /// Its target until now.
    pub target: Arc<Partitions>,
}

/// The input of the assignors.
#[derive(Clone, Debug, Default)]
pub struct Spec {
    /// Sorted by id.
    pub topics: Vec<TopicSpec>,
    /// Each subscription is a sorted list of topic indexes.
    pub subscriptions: Vec<Vec<usize>>,
    /// Sorted by id.
    pub members: Vec<MemberSpec>,
}

impl Spec {
    /// Returns the new target of each member, in the order of the members. A member without changes keeps the same
    /// `Arc`.
    ///
    /// Every name except `range` means `uniform`, because unknown names are refused before.
    pub fn assign(&self, assignor: &str) -> Vec<Arc<Partitions>> {
        if self.members.is_empty() {
            return Vec::new();
        }
        let board = match (assignor, self.subscriptions.as_slice()) {
            (RANGE, _) => range::assign(self),
            (_, [all]) => even::assign(self, all),
            _ => balanced::assign(self),
        };
        board.targets(self)
    }

    /// The indexes of the member's topics.
    fn topics_of(&self, member: usize) -> &[usize] {
        let subscription = self.members.get(member).and_then(|member| self.subscriptions.get(member.subscription));
        subscription.map_or(&[], Vec::as_slice)
    }

    /// The members that subscribe to each topic, by topic index.
    fn subscribers(&self) -> Vec<Vec<usize>> {
        let mut subscribers = vec![Vec::new(); self.topics.len()];
        for member in 0..self.members.len() {
            for &topic in self.topics_of(member) {
                if let Some(of_topic) = subscribers.get_mut(topic) {
                    of_topic.push(member);
                }
            }
        }
        subscribers
    }
}

/// All partitions with their members.
struct Board {
    /// By topic index and partition.
    readers: Vec<Vec<Option<usize>>>,
}

impl Board {
    fn empty(spec: &Spec) -> Self {
        let partitions = |topic: &TopicSpec| vec![None; usize::try_from(topic.partitions).unwrap_or(0)];
        Self { readers: spec.topics.iter().map(partitions).collect() }
    }

    /// Starts with the partitions that members have and may keep.
    fn of_last_targets(spec: &Spec) -> Self {
        let mut board = Self::empty(spec);
        for (index, member) in spec.members.iter().enumerate() {
            let topics = spec.topics_of(index);
            for (topic_id, partition) in member.target.iter() {
                let Ok(topic) = spec.topics.binary_search_by_key(&topic_id, |topic| topic.id) else { continue };
                if topics.binary_search(&topic).is_ok()
                    && let Some(reader) = board.reader(topic, partition)
                    && reader.is_none()
                {
                    *reader = Some(index);
                }
            }
        }
        board
    }

    fn reader(&mut self, topic: usize, partition: i32) -> Option<&mut Option<usize>> {
        self.readers.get_mut(topic)?.get_mut(usize::try_from(partition).ok()?)
    }

    /// The number of partitions of each member.
    fn loads(&self, members: usize) -> Vec<usize> {
        let mut loads = vec![0; members];
        for member in self.readers.iter().flatten().flatten() {
            if let Some(load) = loads.get_mut(*member) {
                *load += 1;
            }
        }
        loads
    }

    fn targets(self, spec: &Spec) -> Vec<Arc<Partitions>> {
        let mut targets = vec![Partitions::default(); spec.members.len()];
        for (topic, readers) in spec.topics.iter().zip(&self.readers) {
            for (partition, reader) in (0..).zip(readers) {
                if let Some(target) = reader.and_then(|member| targets.get_mut(member)) {
                    target.insert(topic.id, partition);
                }
            }
        }
        let keep = |(member, target): (&MemberSpec, Partitions)| {
            if *member.target == target { member.target.clone() } else { Arc::new(target) }
        };
        spec.members.iter().zip(targets).map(keep).collect()
    }
}
