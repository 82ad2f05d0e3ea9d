//! The answers of `ottla nodes` as text for people.

use crate::protocol::nodes::{DiskUse, Goal, MoveSummary, NodeState, NodeStatus, NodesState, PlanSummary};
use crate::types::BrokerId;

const LISTED_MOVES: usize = 10;

pub fn state(state: &NodesState) -> String {
    let head = ["ID", "ADDRESS", "RACK", "STATE", "QUORUM", "REPLICAS", "LEADERS", "DISK"];
    let mut lines = table(head, state.nodes.iter().map(|node| node_row(node, state.active_controller)));
    lines.push(String::new());

    lines.push(match state.is_balancing {
        true => "Balancing is on.".to_owned(),
        false => "Balancing is off. `ottla nodes balance --on` shows what it would move.".to_owned(),
    });
    if state.pinned_partitions > 0 {
        lines
            .push(format!("Pinned partitions: {}. `ottla nodes unpin TOPIC` lets them move.", state.pinned_partitions));
    }
    lines.push(plan(&state.plan));
    lines.join("\n")
}

pub fn plan(plan: &PlanSummary) -> String {
    let mut lines = vec![totals(plan)];

    if !plan.moves.is_empty() {
        let head = ["PARTITION", "FROM", "TO", "LEFT", "STATE", "REASON"];
        let rows = table(head, plan.moves.iter().take(LISTED_MOVES).map(move_row));
        lines.extend(rows.iter().map(|row| format!("  {row}")));
    }
    if plan.moves_left > LISTED_MOVES {
        lines.push(format!("  and {} more", plan.moves_left - LISTED_MOVES));
    }

    lines.extend(plan.obstacles.iter().cloned());
    lines.join("\n")
}

/// What a command with `--wait` waits for.
pub fn progress(state: &NodesState) -> String {
    let mut lines = vec![totals(&state.plan)];
    let is_emptied = |node: &&NodeState| node.status == NodeStatus::Leaving && node.replicas == 0;

    for node in state.nodes.iter().filter(is_emptied) {
        if node.is_voter {
            lines.push(format!("Node {} is still a voter.", node.id));
        } else if node.is_broker && node.is_running {
            lines.push(format!("Node {} checks that its former replicas have other copies.", node.id));
        }
    }
    lines.extend(state.plan.obstacles.iter().cloned());
    lines.join("\n")
}

fn totals(plan: &PlanSummary) -> String {
    let moves = match plan.moves_left {
        0 => "No moves are planned.".to_owned(),
        left => format!(
            "Moves left: {left} ({} running), {}, about {}.",
            plan.moves_running,
            size(plan.bytes_left),
            time(plan.time_left_ms)
        ),
    };
    match plan.leader_changes {
        0 => moves,
        changes => format!("{moves} Leader changes: {changes}."),
    }
}

fn node_row(node: &NodeState, active_controller: BrokerId) -> [String; 8] {
    let quorum = match node.is_voter {
        _ if node.id == active_controller => "leader",
        true => "voter",
        false => "-",
    };
    let replicas = match node.replicas == node.planned_replicas {
        true => node.replicas.to_string(),
        false => format!("{} -> {}", node.replicas, node.planned_replicas),
    };

    [
        node.id.to_string(),
        or_dash(node.address.as_ref()),
        or_dash(node.rack.as_ref()),
        status(node),
        quorum.to_owned(),
        replicas,
        node.leaders.to_string(),
        or_dash(node.disk.map(disk)),
    ]
}

fn status(node: &NodeState) -> String {
    let name = match node.status {
        NodeStatus::Up if node.is_cordoned => "cordoned",
        NodeStatus::Up => "up",
        NodeStatus::Away => "away",
        NodeStatus::Dead => "dead",
        NodeStatus::Leaving if node.is_running => "leaving",
        NodeStatus::Leaving => "leaving, down",
        NodeStatus::Removed => "removed",
    };
    match node.hold_left_ms {
        Some(left_ms) => format!("{name}, hold for {}", time(left_ms)),
        None => name.to_owned(),
    }
}

fn move_row(one: &MoveSummary) -> [String; 6] {
    let state = if one.is_running { "running" } else { "planned" };
    let reason = match one.goal {
        Goal::Drain => "node is leaving or dead",
        Goal::ReplicationFactor => "replication factor",
        Goal::Racks => "spread over racks",
        Goal::Disks => "disk use",
        Goal::Counts => "even counts",
    };

    let partition = format!("{}-{}", one.topic, one.partition);
    [partition, or_dash(one.from), or_dash(one.to), size(one.bytes_left), state.to_owned(), reason.to_owned()]
}

fn table<const COLUMNS: usize>(head: [&str; COLUMNS], rows: impl Iterator<Item = [String; COLUMNS]>) -> Vec<String> {
    let rows: Vec<_> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let mut widths = [0_usize; COLUMNS];
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }

    let line = |row: &[String; COLUMNS]| {
        let cells: Vec<String> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn disk(disk: DiskUse) -> String {
    let percent = disk.used_bytes.saturating_mul(100) / disk.budget_bytes.max(1);
    format!("{} ({percent} %)", size(disk.used_bytes))
}

fn size(bytes: u64) -> String {
    let units: [(&str, u64); 4] = [("TB", 1_000_000_000_000), ("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1000)];
    match units.into_iter().find(|(_, unit_bytes)| bytes >= *unit_bytes) {
        Some((unit, unit_bytes)) => format!("{}.{} {unit}", bytes / unit_bytes, bytes % unit_bytes * 10 / unit_bytes),
        None => format!("{bytes} B"),
    }
}

fn time(duration_ms: u64) -> String {
    match duration_ms.div_ceil(1000).max(1) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds.div_ceil(60)),
        seconds => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_shows_what_is_left_and_what_is_in_the_way() {
        let node = NodeState {
            id: 2,
            status: NodeStatus::Leaving,
            replicas: 3,
            disk: Some(DiskUse { used_bytes: 9_500_000_000, budget_bytes: 19_000_000_000 }),
            ..NodeState::default()
        };
        let plan = PlanSummary {
            moves_left: 3,
            bytes_left: 9_500_000_000,
            time_left_ms: 190_000,
            obstacles: vec!["Start broker 3.".to_owned()],
            ..PlanSummary::default()
        };

        let text = state(&NodesState { nodes: vec![node], plan, ..NodesState::default() });
        for part in ["leaving, down", "3 -> 0", "9.5 GB (50 %)", "about 4 min", "Start broker 3.", "Balancing is off"] {
            assert!(text.contains(part), "{text}");
        }
    }
}
