//! The uniform assignor for members with different subscriptions. Each partition goes to the subscribed member with
//! the fewest partitions. Then partitions move from members with many to members with few, until that no longer helps.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use super::{Board, Spec};

/// Maximum number of rounds over all topics. One round is enough if the same members subscribe to the same topics.
/// Otherwise each round halves the imbalance, roughly.
const MAX_ROUNDS: usize = 16;

pub(super) fn assign(spec: &Spec) -> Board {
    let mut board = Board::of_last_targets(spec);
    let mut loads = board.loads(spec.members.len());
    let subscribers = spec.subscribers();
    // Start with the topics that give each member the most partitions. The small ones balance the rest.
    let mut order: Vec<usize> = (0..spec.topics.len()).filter(|topic| !subscribers[*topic].is_empty()).collect();
    order.sort_by(|a, b| {
        let size = |topic: usize| (board.readers[topic].len(), subscribers[topic].len());
        let ((partitions_a, members_a), (partitions_b, members_b)) = (size(*a), size(*b));
        (partitions_b * members_a).cmp(&(partitions_a * members_b)).then(members_a.cmp(&members_b)).then(a.cmp(b))
    });
    for &topic in &order {
        let mut fewest: BinaryHeap<_> =
            subscribers[topic].iter().map(|member| Reverse((loads[*member], *member))).collect();
        for reader in board.readers[topic].iter_mut().filter(|reader| reader.is_none()) {
            let Some(Reverse((load, member))) = fewest.pop() else { break };
            *reader = Some(member);
            loads[member] = load + 1;
            fewest.push(Reverse((load + 1, member)));
        }
    }
    for _ in 0..MAX_ROUNDS {
        let moved = order.iter().map(|&topic| even_out(&mut board.readers[topic], &subscribers[topic], &mut loads));
        if moved.sum::<usize>() == 0 {
            break;
        }
    }
    board
}

/// Moves partitions of one topic, and returns how many.
fn even_out(readers: &mut [Option<usize>], subscribers: &[usize], loads: &mut [usize]) -> usize {
    let mut by_load: BTreeSet<(usize, usize)> = subscribers.iter().map(|member| (loads[*member], *member)).collect();
    let (Some((least, _)), Some((most, _))) = (by_load.first(), by_load.last()) else { return 0 };
    if most - least <= 1 {
        return 0;
    }
    let mut owned = vec![Vec::new(); loads.len()];
    for (partition, reader) in readers.iter().enumerate() {
        if let Some(member) = reader {
            owned[*member].push(partition);
        }
    }
    let mut givers: BTreeSet<(usize, usize)> =
        by_load.iter().filter(|(_, member)| !owned[*member].is_empty()).copied().collect();
    let mut moved = 0;
    while let (Some(&(least, taker)), Some(&(most, giver))) = (by_load.first(), givers.last()) {
        if most <= least + 1 {
            break;
        }
        let Some(partition) = owned[giver].pop() else { break };
        readers[partition] = Some(taker);
        owned[taker].push(partition);
        for (member, before, after) in [(giver, most, most - 1), (taker, least, least + 1)] {
            loads[member] = after;
            by_load.remove(&(before, member));
            by_load.insert((after, member));
            givers.remove(&(before, member));
            if !owned[member].is_empty() {
                givers.insert((after, member));
            }
        }
        moved += 1;
    }
    moved
}
