//! The assignor `simple` (KIP-932). Every partition has a reader, all members have equally many partitions, and
//! members keep what they have.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use uuid::Uuid;

use crate::group::consumer::partitions::Partitions;

pub const SIMPLE: &str = "simple";

type Partition = (Uuid, i32);

/// A member's topics, and its target until now.
#[derive(Clone, Debug)]
pub struct Reader {
    pub member_id: Arc<str>,
    pub topics: BTreeSet<Uuid>,
    pub target: Arc<Partitions>,
}

/// Returns the new targets, in the order of the readers. `topics` are the partitions that may be read.
///
/// Members with the same topics share them. If there are more members than partitions, each partition gets several
/// readers, so that no member is idle.
pub fn assign(readers: &[Reader], topics: &BTreeMap<Uuid, BTreeSet<i32>>) -> Vec<Partitions> {
    let mut by_wish: HashMap<&BTreeSet<Uuid>, Vec<usize>> = HashMap::new();
    for (index, reader) in readers.iter().enumerate() {
        by_wish.entry(&reader.topics).or_default().push(index);
    }
    let mut targets = vec![Partitions::default(); readers.len()];
    for (wish, indexes) in by_wish {
        let wanted = topics.iter().filter(|(topic_id, _)| wish.contains(topic_id));
        let partitions: Vec<Partition> = wanted
            .flat_map(|(topic_id, partitions)| partitions.iter().map(|partition| (*topic_id, *partition)))
            .collect();
        let before: Vec<&Partitions> =
            indexes.iter().filter_map(|index| readers.get(*index)).map(|r| &*r.target).collect();
        for (index, target) in indexes.iter().zip(share_out(&partitions, &before)) {
            if let Some(place) = targets.get_mut(*index) {
                *place = target;
            }
        }
    }
    targets
}

fn share_out(partitions: &[Partition], before: &[&Partitions]) -> Vec<Partitions> {
    let members = before.len();
    if partitions.is_empty() || members == 0 {
        return vec![Partitions::default(); members];
    }
    // The number of readers per partition, and of partitions per member. Some have one more.
    let readers = members.div_ceil(partitions.len());
    let places = readers * partitions.len();
    let (least, more) = (places / members, places % members);
    let mut left: HashMap<Partition, usize> = partitions.iter().map(|partition| (*partition, readers)).collect();
    let mut targets: Vec<Vec<Partition>> = vec![Vec::new(); members];
    // Members keep their partitions, first up to the common number, then some may have one more.
    let mut with_one_more = 0;
    for (target, before) in targets.iter_mut().zip(before) {
        let most = if with_one_more < more { least + 1 } else { least };
        for partition in before.iter() {
            if target.len() < most
                && let Some(left) = left.get_mut(&partition).filter(|left| **left > 0)
            {
                *left -= 1;
                target.push(partition);
            }
        }
        with_one_more += usize::from(target.len() > least);
    }
    // The rest goes to the members with the fewest partitions.
    let mut queue: Vec<Partition> =
        partitions.iter().flat_map(|p| std::iter::repeat_n(*p, left.get(p).copied().unwrap_or(0))).collect();
    while let Some(partition) = queue.pop() {
        let free = targets.iter_mut().filter(|target| !target.contains(&partition));
        if let Some(target) = free.min_by_key(|target| target.len()) {
            target.push(partition);
        }
    }
    targets.into_iter().map(Partitions::from_iter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn topic(partitions: i32) -> BTreeMap<Uuid, BTreeSet<i32>> {
        BTreeMap::from([(Uuid::from_u128(1), (0..partitions).collect())])
    }

    fn readers(count: usize, targets: &[Partitions]) -> Vec<Reader> {
        let reader = |index: usize| Reader {
            member_id: format!("m{index}").into(),
            topics: BTreeSet::from([Uuid::from_u128(1)]),
            target: Arc::new(targets.get(index).cloned().unwrap_or_default()),
        };
        (0..count).map(reader).collect()
    }

    proptest! {
        #[test]
        fn all_partitions_are_read_and_nobody_is_idle(partitions in 1i32..12, before in 1usize..12, after in 1usize..12) {
            let first = assign(&readers(before, &[]), &topic(partitions));
            let second = assign(&readers(after, &first), &topic(partitions));
            let counts: Vec<usize> = second.iter().map(Partitions::count).collect();
            let (least, most) = (*counts.iter().min().unwrap(), *counts.iter().max().unwrap());
            prop_assert!(least >= 1.min(partitions as usize) && most <= least + 1, "{counts:?}");
            for partition in 0..partitions {
                let readers = second.iter().filter(|target| target.contains(&Uuid::from_u128(1), partition)).count();
                prop_assert!(readers >= 1, "{partition} has no reader");
            }
            prop_assert_eq!(assign(&readers(after, &second), &topic(partitions)), second, "nothing moves without a reason");
        }
    }
}
