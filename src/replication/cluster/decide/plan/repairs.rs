//! The goals that protect records: no replica on a leaving or dead broker, enough replicas, and different racks.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::layout::{Layout, NodeIndex, Nodes, Role, RowIndex};
use super::obstacles::{Cause, Obstacles};
use crate::cluster::metadata::balance::WantedFactor;
use crate::protocol::nodes::Goal;

/// Returns what it could not repair.
pub fn repair(layout: &mut Layout, is_balancing: bool) -> Obstacles {
    let mut obstacles = Obstacles::default();
    let must_leave = |layout: &Layout, node: NodeIndex| match layout.node(node).role {
        Role::Leaving { .. } => true,
        Role::Dead => is_balancing,
        Role::Open | Role::Cordoned | Role::Away => false,
    };

    // Partitions with the fewest copies come first, and of these the large ones, which are the hardest to place.
    let mut rows: Vec<RowIndex> = layout.all_rows().collect();
    rows.retain(|row| layout.row(*row).replicas.iter().any(|node| must_leave(layout, *node)));
    rows.sort_by_key(|row| {
        let row = layout.row(*row);
        (row.replicas.len() - row.lagging.len(), Reverse(row.bytes))
    });
    for row in rows {
        let mut leaving: Nodes = layout.row(row).replicas.clone();
        leaving.retain(|node| must_leave(layout, *node));
        leaving.sort_by_key(|node| !layout.row(row).lagging.contains(node));
        for from in leaving {
            match replacement(layout, row, from) {
                Ok(to) => layout.change(row, Some(from), to, Goal::Drain),
                Err(cause) => obstacles.add(Some(layout.node(from).id), cause, layout.row(row).id),
            }
        }
    }

    let racks: BTreeSet<usize> = layout.open.iter().map(|node| layout.node(*node).rack).collect();
    for index in layout.all_rows() {
        let row = layout.row(index);
        if row.is_pinned || row.is_reassigned_by_people || row.is_damaged || !row.has_leader {
            continue;
        }

        let wanted = layout.topic(row.topic).wanted;
        if let Some(wanted) = wanted.filter(|wanted| is_balancing || wanted.is_declared()) {
            add_replicas(layout, index, wanted, &mut obstacles);
        }
        if let Some(wanted) = wanted.filter(|_| is_balancing) {
            drop_replicas(layout, index, wanted);
        }
        if is_balancing && racks.len() > 1 {
            spread_over_racks(layout, index);
        }
    }
    obstacles
}

/// Where the replica on `from` goes. `None` drops it.
fn replacement(layout: &Layout, index: RowIndex, from: NodeIndex) -> Result<Option<NodeIndex>, Cause> {
    let row = layout.row(index);
    let role = layout.node(from).role;
    if !row.has_leader {
        return Err(Cause::NoLeader);
    }
    if row.is_damaged {
        return Err(Cause::Damage);
    }
    if row.is_reassigned_by_people {
        return Err(Cause::Reassignment);
    }
    if role == Role::Dead && layout.is_outage {
        return Err(Cause::Outage);
    }
    if role == Role::Dead && row.is_pinned {
        return Err(Cause::Pinned);
    }

    if let Some(to) = best_target(layout, index, Some(from), Goal::Drain) {
        return Ok(Some(to));
    }
    if has_other(layout, index, Role::Away) {
        return Err(Cause::TargetAway);
    }
    if has_other(layout, index, Role::Open) {
        return Err(Cause::NoSpace);
    }

    let mut staying = row.replicas.iter().filter(|node| !matches!(layout.node(**node).role, Role::Leaving { .. }));
    if role != (Role::Leaving { may_drop: true }) || staying.clone().next().is_none() {
        return Err(Cause::TooFewBrokers);
    }
    if !row.lagging.contains(&from) && staying.any(|node| row.lagging.contains(node)) {
        return Err(Cause::OthersLag);
    }
    Ok(None)
}

/// Whether a broker with this role lacks the partition.
fn has_other(layout: &Layout, row: RowIndex, role: Role) -> bool {
    layout.nodes().any(|(index, node)| node.role == role && !layout.row(row).replicas.contains(&index))
}

/// How badly a node suits a replica, by the goals in their order.
fn crowding(layout: &Layout, row: RowIndex, node: NodeIndex, except: Option<NodeIndex>) -> (usize, u32, u32) {
    let of_topic = layout.topic_count(layout.row(row).topic, node);
    (layout.in_rack_of(row, node, except), of_topic.replicas, layout.node(node).count.replicas)
}

fn best_target(layout: &Layout, row: RowIndex, from: Option<NodeIndex>, goal: Goal) -> Option<NodeIndex> {
    let targets = layout.open.iter().copied().filter(|to| layout.can_take(row, *to, goal));
    targets.min_by_key(|to| (layout.node(*to).is_vacated, crowding(layout, row, *to, from)))
}

fn most_crowded(layout: &Layout, row: RowIndex, is_wanted: impl Fn(Role) -> bool) -> Option<NodeIndex> {
    let replicas = layout.row(row).replicas.iter().copied().filter(|node| is_wanted(layout.node(*node).role));
    replicas.max_by_key(|node| crowding(layout, row, *node, Some(*node)))
}

fn add_replicas(layout: &mut Layout, row: RowIndex, wanted: WantedFactor, obstacles: &mut Obstacles) {
    while layout.row(row).replicas.len() < wanted.replicas() {
        let Some(to) = best_target(layout, row, None, Goal::ReplicationFactor) else {
            if has_other(layout, row, Role::Open) {
                obstacles.add(None, Cause::NoSpace, layout.row(row).id);
            }
            return;
        };
        layout.change(row, None, Some(to), Goal::ReplicationFactor);
    }
}

fn drop_replicas(layout: &mut Layout, row: RowIndex, wanted: WantedFactor) {
    while wanted != WantedFactor::Automatic && layout.row(row).replicas.len() > wanted.replicas().max(1) {
        let lagging = layout.row(row).lagging.first().copied();
        let leaving = most_crowded(layout, row, |role| matches!(role, Role::Leaving { .. }));
        let from = lagging.or(leaving).or_else(|| most_crowded(layout, row, |_| true));
        layout.change(row, from, None, Goal::ReplicationFactor);
    }
}

fn spread_over_racks(layout: &mut Layout, row: RowIndex) {
    while layout.row(row).lagging.is_empty() {
        let Some(from) = most_crowded(layout, row, |role| role == Role::Open) else { return };
        let neighbours = layout.in_rack_of(row, from, Some(from));
        let is_better = |to: &NodeIndex| layout.in_rack_of(row, *to, Some(from)) < neighbours;
        if neighbours == 0 || !layout.open.iter().any(is_better) {
            return;
        }

        let Some(to) = best_target(layout, row, Some(from), Goal::Racks).filter(is_better) else { return };
        layout.change(row, Some(from), Some(to), Goal::Racks);
    }
}
