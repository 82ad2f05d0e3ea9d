//! Even numbers of replicas, or of preferred leaders: first within each topic, then over all topics.

use std::collections::BTreeMap;

use super::disks;
use super::layout::{Count, Layout, NodeIndex, Role, RowIndex};
use crate::protocol::nodes::Goal;

/// Two brokers are even if they differ by less than this share, or by one.
const TOLERANCE_PERCENT: u32 = 5;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Counted {
    Replicas,
    Leaders,
}

impl Counted {
    fn of(self, count: Count) -> u32 {
        match self {
            Self::Replicas => count.replicas,
            Self::Leaders => count.leaders,
        }
    }
}

/// Returns whether it has changed anything.
pub fn even_out(layout: &mut Layout, counted: Counted) -> bool {
    let changes_before = layout.changes;
    for topic in 0..layout.topics.len() {
        if layout.topic(topic).rows.len() > 1 {
            Pass { counted, topic: Some(topic) }.run(layout);
        }
    }
    Pass { counted, topic: None }.run(layout);
    layout.changes > changes_before
}

/// Looks at each replica of one topic, or of all topics, at most once.
#[derive(Clone, Copy)]
struct Pass {
    counted: Counted,
    topic: Option<usize>,
}

impl Pass {
    /// Always takes from the broker with most, so that no broker gives what it must get back later.
    fn run(self, layout: &mut Layout) {
        let mut candidates = self.candidates(layout);
        while let Some((&from, rows)) = candidates.iter_mut().max_by_key(|(node, _)| self.load(layout, **node)) {
            let targets = self.targets(layout, from);
            if targets.is_empty() {
                return;
            }

            let with_target = |row| Some((row, *targets.iter().find(|to| self.allows(layout, row, from, **to))?));
            let found = std::iter::from_fn(|| rows.pop()).find_map(with_target);
            match (found, self.counted) {
                (Some((row, to)), Counted::Replicas) => layout.change(row, Some(from), Some(to), Goal::Counts),
                (Some((row, to)), Counted::Leaders) => layout.prefer(row, to),
                (None, _) => {
                    candidates.remove(&from);
                }
            }
        }
    }

    /// What each broker could give away.
    fn candidates(self, layout: &Layout) -> BTreeMap<NodeIndex, Vec<RowIndex>> {
        let rows = self.topic.map_or_else(|| layout.all_rows(), |topic| layout.topic(topic).rows.clone());
        let positions = if self.counted == Counted::Leaders { 1 } else { usize::MAX };

        let mut candidates: BTreeMap<NodeIndex, Vec<RowIndex>> = BTreeMap::new();
        for row in rows.filter(|row| layout.row(*row).is_free()) {
            for node in layout.row(row).replicas.iter().take(positions) {
                if layout.node(*node).role == Role::Open && self.load(layout, *node).0 > 1 {
                    candidates.entry(*node).or_default().push(row);
                }
            }
        }
        candidates
    }

    /// The count that this pass evens out, and the count over all topics, which breaks ties.
    fn load(self, layout: &Layout, node: NodeIndex) -> (u32, u32) {
        let total = self.counted.of(layout.node(node).count);
        (self.topic.map_or(total, |topic| self.counted.of(layout.topic_count(topic, node))), total)
    }

    /// The brokers that have clearly less than `from`, the emptiest first.
    fn targets(self, layout: &Layout, from: NodeIndex) -> Vec<NodeIndex> {
        let (most, _) = self.load(layout, from);
        let gap = (most * TOLERANCE_PERCENT / 100).max(2);

        let loads = layout.open.iter().map(|node| (self.load(layout, *node), *node));
        let mut targets: Vec<_> = loads.filter(|((count, _), _)| count + gap <= most).collect();
        targets.sort_unstable();
        targets.into_iter().map(|(_, node)| node).collect()
    }

    fn allows(self, layout: &Layout, row: RowIndex, from: NodeIndex, to: NodeIndex) -> bool {
        let is_possible = match self.counted {
            Counted::Leaders => layout.row(row).replicas.contains(&to),
            Counted::Replicas => {
                layout.keeps_racks(row, from, to)
                    && layout.can_take(row, to, Goal::Counts)
                    && disks::is_harmless(layout, row, from, to)
            }
        };
        let of_topic = |node| self.counted.of(layout.topic_count(layout.row(row).topic, node));
        is_possible && of_topic(from) > of_topic(to)
    }
}
