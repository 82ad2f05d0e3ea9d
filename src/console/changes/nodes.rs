//! The changes of `ottla nodes`. Giving up records (`--lose-records`) is left to the command line.

use serde::Deserialize;
use std::num::NonZeroU16;
use std::time::Duration;

use super::command::Command;
use super::{Change, Plan};
use crate::api::nodes::calls;
use crate::api::request::access::Resource;
use crate::balance::fault_of;
use crate::protocol::nodes::{ChangeNodes, Consent, NodesChange, PlanSummary, Verdict};
use crate::security::acl::Operation;
use crate::status::why::readable;
use crate::types::BrokerId;
use crate::{Fault, FaultKind, Visit};

const LISTED_MOVES: usize = 10;

#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum NodesAction {
    BalanceOn {
        #[serde(default)]
        topics: Vec<String>,
    },
    BalanceOff {},
    Pin {
        topics: Vec<String>,
    },
    Unpin {
        topics: Vec<String>,
    },
    Remove {
        node_id: BrokerId,
        #[serde(default)]
        fewer_replicas: bool,
    },
    CancelRemoval {
        node_id: BrokerId,
    },
    Hold {
        node_id: BrokerId,
        minutes: NonZeroU16,
    },
    ReleaseHold {
        node_id: BrokerId,
    },
}

pub async fn act(visit: &Visit, action: NodesAction) -> Result<Plan, Fault> {
    visit.require(Operation::Alter, Resource::Cluster)?;
    if let NodesAction::BalanceOn { topics } | NodesAction::Pin { topics } | NodesAction::Unpin { topics } = &action {
        for name in topics {
            visit.topic(Operation::Describe, name)?;
        }
    }

    let (mut change, command, wanted) = translate(visit, action);
    let verdict = ask(visit, wanted.clone(), true).await?;
    change.command = command.text();
    change.blocked = refusal(&verdict);
    change.warnings = verdict.warnings;
    // These are the changes that start moves.
    if change.dangerous {
        show_moves(visit, &mut change, verdict.plan);
    }

    Ok(change.by(visit, |visit| async move {
        match refusal(&ask(&visit, wanted, false).await?) {
            Some(why) => Err(FaultKind::Conflict.because(why)),
            None => Ok(()),
        }
    }))
}

fn translate(visit: &Visit, action: NodesAction) -> (Change, Command, NodesChange) {
    let tool = |words: &str| Command::tool(visit, &format!("nodes {words}"));

    match action {
        NodesAction::BalanceOn { topics } => (
            Change::dangerous("Switch balancing on".to_owned()),
            tool("balance --on --yes").options("pin", &topics),
            NodesChange::BalanceOn { pin: topics },
        ),
        NodesAction::BalanceOff {} => {
            (Change::new("Switch balancing off".to_owned()), tool("balance --off"), NodesChange::BalanceOff)
        }
        NodesAction::Pin { topics } => (
            Change::new(format!("Pin {}", topics.join(", "))),
            tool("pin").last_argument(&topics.join(",")),
            NodesChange::Pin { topics },
        ),
        NodesAction::Unpin { topics } => (
            Change::dangerous(format!("Unpin {}", topics.join(", "))),
            tool("unpin").last_argument(&topics.join(",")),
            NodesChange::Unpin { topics },
        ),
        NodesAction::Remove { node_id: id, fewer_replicas } => {
            let command = tool(&format!("remove {id}"));
            let cost = if fewer_replicas { ", with fewer replicas if need be" } else { "" };
            (
                Change::dangerous(format!("Remove node {id}{cost}")),
                if fewer_replicas { command.flag("fewer-replicas") } else { command },
                NodesChange::Remove { id, consent: Consent { fewer_replicas, lose_records: false } },
            )
        }
        NodesAction::CancelRemoval { node_id: id } => (
            Change::new(format!("Take node {id} back")),
            tool(&format!("remove {id} --cancel")),
            NodesChange::CancelRemoval { id },
        ),
        NodesAction::Hold { node_id: id, minutes } => (
            Change::new(format!("Let only node {id} restart, for up to {minutes} min")),
            tool(&format!("may-restart {id} --hold {minutes}m")),
            NodesChange::Hold { id, duration_ms: u64::from(minutes.get()) * 60_000 },
        ),
        NodesAction::ReleaseHold { node_id: id } => (
            Change::new(format!("End the hold of node {id}")),
            tool(&format!("may-restart {id} --release")),
            NodesChange::ReleaseHold { id },
        ),
    }
}

async fn ask(visit: &Visit, change: NodesChange, dry_run: bool) -> Result<Verdict, Fault> {
    calls::ask(visit.broker(), &visit.context, &ChangeNodes { change, dry_run }).await.map_err(fault_of)
}

fn refusal(verdict: &Verdict) -> Option<String> {
    (!verdict.refusals.is_empty()).then(|| verdict.refusals.join(" "))
}

fn show_moves(visit: &Visit, change: &mut Change, plan: PlanSummary) {
    let megabytes = |bytes: u64| format!("{} MB", bytes.div_ceil(1_000_000));
    let node = |id: BrokerId| format!("node {id}");

    if plan.moves_left > 0 {
        let time = readable(Duration::from_millis(plan.time_left_ms.max(1000)));
        let note = format!("{}, about {time}", megabytes(plan.bytes_left));
        change.effect(format!("moves in all: {}", plan.moves_left), None, None, note);
    }
    for one in plan.moves.iter().filter(|one| visit.sees(Resource::Topic(&one.topic))).take(LISTED_MOVES) {
        let partition = format!("{}-{}", one.topic, one.partition);
        change.effect(partition, one.from.map(node), one.to.map(node), megabytes(one.bytes_left));
    }
    change.warnings.extend(plan.obstacles);
}
