//! Another number of replicas for whole topics (`--topic`, `--replication-factor`), without a file. Kafka's tool cannot do this.

use std::collections::BTreeMap;

use super::{Assignment, s};
use crate::Fault;
use crate::types::placement::UsableBroker;

/// The replicas of each partition when it has `factor` of them. Those that exist stay where they are, as far as possible. New ones go to other racks, and to the
/// brokers with the fewest replicas. Preferred leaders are spread.
///
/// # Errors
/// If there are too few brokers.
pub fn with_factor(current: &Assignment, brokers: &[UsableBroker], factor: usize) -> Result<Assignment, Fault> {
    if factor == 0 || factor > brokers.len() {
        let count = brokers.len();
        let message =
            format!("The replication factor must be between 1 and {count}: there are {count} broker{}", s(count));
        return Err(Fault::thrown(message));
    }
    let rack = |id: i32| brokers.iter().find(|broker| broker.id == id).and_then(|broker| broker.rack.as_ref());
    let mut held: BTreeMap<i32, usize> = brokers.iter().map(|broker| (broker.id, 0)).collect();
    for id in current.values().flatten() {
        *held.entry(*id).or_default() += 1;
    }
    let mut led: BTreeMap<i32, usize> = BTreeMap::new();
    let mut wanted = Assignment::new();
    for (partition, replicas) in current {
        let mut replicas = replicas.clone();
        let is_same = replicas.len() == factor;
        if replicas.len() > factor {
            // Those of dead brokers go first.
            replicas.sort_by_key(|id| brokers.iter().all(|broker| broker.id != *id));
            replicas.truncate(factor);
        }
        while replicas.len() < factor {
            let neighbours =
                |id: i32| replicas.iter().filter(|other| rack(id).is_some() && rack(**other) == rack(id)).count();
            let free = brokers.iter().map(|broker| broker.id).filter(|id| !replicas.contains(id));
            let Some(next) = free.min_by_key(|id| (neighbours(*id), held.get(id).copied(), *id)) else { break };
            *held.entry(next).or_default() += 1;
            replicas.push(next);
        }
        if !is_same && let Some(first) = (0..replicas.len()).min_by_key(|index| led.get(&replicas[*index])) {
            replicas.rotate_left(first);
        }
        if let Some(first) = replicas.first() {
            *led.entry(*first).or_default() += 1;
        }
        wanted.insert(partition.clone(), replicas);
    }
    Ok(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn brokers(racks: &[Option<&str>]) -> Vec<UsableBroker> {
        let broker = |(id, rack): (i32, &Option<&str>)| UsableBroker { id, rack: rack.map(Into::into), fenced: false };
        (1..).zip(racks).map(broker).collect()
    }

    fn of(replicas: &[&[i32]]) -> Assignment {
        (0..).zip(replicas).map(|(index, ids)| (("t".to_owned(), index), ids.to_vec())).collect()
    }

    #[test]
    fn one_replica_becomes_three_and_leaders_are_spread() {
        let grown = with_factor(&of(&[&[1], &[1], &[1]]), &brokers(&[None; 3]), 3).unwrap();
        let mut firsts = Vec::new();
        for replicas in grown.values() {
            firsts.push(replicas[0]);
            let mut sorted = replicas.clone();
            sorted.sort_unstable();
            assert_eq!(sorted, [1, 2, 3]);
        }
        firsts.sort_unstable();
        assert_eq!(firsts, [1, 2, 3]);
        // Asked again, for example by --verify, it wants the same.
        assert_eq!(with_factor(&grown, &brokers(&[None; 3]), 3).unwrap(), grown);
    }

    #[test]
    fn new_replicas_are_spread_over_racks_and_brokers() {
        let racks = [Some("a"), Some("a"), Some("b"), Some("b")];
        let grown = with_factor(&of(&[&[1], &[1], &[1], &[1]]), &brokers(&racks), 2).unwrap();
        let count = |id: i32| grown.values().flatten().filter(|other| **other == id).count();
        assert_eq!((count(1), count(2), count(3), count(4)), (4, 0, 2, 2));
    }

    #[test]
    fn replicas_are_given_up_from_the_end() {
        assert_eq!(with_factor(&of(&[&[3, 1, 2]]), &brokers(&[None; 3]), 1).unwrap(), of(&[&[3]]));
        assert!(with_factor(&of(&[&[1]]), &brokers(&[None; 2]), 3).is_err());
        assert!(with_factor(&of(&[&[1]]), &brokers(&[None; 2]), 0).is_err());
    }

    #[test]
    fn replicas_of_dead_brokers_are_given_up_first() {
        assert_eq!(with_factor(&of(&[&[3, 1, 2]]), &brokers(&[None; 2]), 2).unwrap(), of(&[&[1, 2]]));
    }
}
