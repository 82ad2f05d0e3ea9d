//! Even disks: each broker stays in a band around the cluster's average, and below [`FULL_PERCENT`].

use std::cmp::Reverse;

use super::layout::{Layout, Node, NodeIndex, Role, RowIndex};
use super::{FULL_PERCENT, percent_of};
use crate::protocol::nodes::Goal;

/// Replicas move when a disk is this many percentage points from the average.
const BAND_POINTS: u64 = 10;
/// Moves for even counts keep to a narrower band. Otherwise sizes that rise and fall would move replicas to and fro.
const CALM_POINTS: u64 = 5;
/// A replica that is this many times smaller than its broker's average one is not worth a move.
const NEGLIGIBLE: u64 = 10;

/// How far the node would be outside its band.
fn excess_bytes(node: &Node, used_bytes: u64, points: u64) -> i128 {
    let width_bytes = percent_of(node.budget_bytes, points);
    let most_bytes = node.fair_bytes.saturating_add(width_bytes).min(percent_of(node.budget_bytes, FULL_PERCENT));
    let least_bytes = node.fair_bytes.saturating_sub(width_bytes).min(most_bytes);
    (used_bytes.saturating_sub(most_bytes) + least_bytes.saturating_sub(used_bytes)).into()
}

/// How much nearer a move brings both nodes to their bands.
fn gain_bytes(layout: &Layout, row: RowIndex, from: NodeIndex, to: NodeIndex, points: u64) -> i128 {
    let bytes = layout.row(row).bytes;
    let gain = |node: &Node, after| excess_bytes(node, node.used_bytes, points) - excess_bytes(node, after, points);
    let from = layout.node(from);
    let to = layout.node(to);
    gain(from, from.used_bytes - bytes) + gain(to, to.used_bytes + bytes)
}

pub fn is_harmless(layout: &Layout, row: RowIndex, from: NodeIndex, to: NodeIndex) -> bool {
    [BAND_POINTS, CALM_POINTS].into_iter().all(|points| gain_bytes(layout, row, from, to, points) >= 0)
}

fn are_even(layout: &Layout) -> bool {
    layout.open.iter().map(|node| layout.node(*node)).all(|node| excess_bytes(node, node.used_bytes, BAND_POINTS) == 0)
}

/// Tries the largest partitions first: few moves disturb the counts least.
pub fn even_out(layout: &mut Layout) {
    if are_even(layout) {
        return;
    }

    let mut rows: Vec<RowIndex> = layout.all_rows().filter(|row| layout.row(*row).is_free()).collect();
    rows.sort_by_key(|row| Reverse(layout.row(*row).bytes));
    for row in rows {
        let Some((from, to)) = best_move(layout, row) else { continue };
        layout.change(row, Some(from), Some(to), Goal::Disks);
        if are_even(layout) {
            return;
        }
    }
}

fn best_move(layout: &Layout, row: RowIndex) -> Option<(NodeIndex, NodeIndex)> {
    let bytes = layout.row(row).bytes;
    let is_source = |node: &NodeIndex| {
        let node = layout.node(*node);
        let average_bytes = node.used_bytes / u64::from(node.count.replicas.max(1));
        node.role == Role::Open && bytes > average_bytes / NEGLIGIBLE
    };
    let used_permille = |node: NodeIndex| layout.node(node).used_bytes / (layout.node(node).budget_bytes / 1000).max(1);

    let mut best = None;
    for from in layout.row(row).replicas.iter().copied().filter(is_source) {
        for to in layout.open.iter().copied() {
            if !layout.keeps_racks(row, from, to) || !layout.can_take(row, to, Goal::Disks) {
                continue;
            }
            // A large replica that only takes the excess to another broker would come back when its size changes.
            let gain = gain_bytes(layout, row, from, to, BAND_POINTS);
            if gain > i128::from(bytes / 4) {
                best = best.max(Some((gain, used_permille(from), Reverse(used_permille(to)), from, to)));
            }
        }
    }
    best.map(|(.., from, to)| (from, to))
}
