//! `ottla nodes`: shows the nodes and the balancer's progress, removes nodes, and checks restarts. Kafka has no such
//! tool. The active controller decides everything: see `docs/balancing.md`.

mod arguments;
mod text;

use std::io::{self, IsTerminal};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use serde::Serialize;
use thiserror::Error;

pub use self::arguments::Nodes;
use self::arguments::{Action, Balance, Removal, Restart};
use crate::client::calls::CallError;
use crate::client::{Client, ClientError, To};
use crate::protocol::nodes::{ChangeNodes, DescribeNodes, MayRestart, NodeStatus, NodesChange, NodesState, Verdict};
use crate::types::BrokerId;
use crate::{FAILED, Terminal, block_on};

const WRONG_ARGUMENTS: u8 = 2;
/// Scripts must be able to tell a cluster that is down from one that says no.
const NO_ANSWER: u8 = 3;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Error)]
enum Failure {
    #[error("{}", .0.join("\n"))]
    Refused(Vec<String>),
    #[error("Nothing has changed. To switch balancing on with this plan, add --yes.")]
    Unconfirmed,
    #[error(
        "Node {0} is not leaving: its removal was cancelled, or it has just joined. Repeat the command to remove it."
    )]
    Stays(BrokerId),
    #[error("The time of --timeout is over. What the cluster has begun goes on: `ottla nodes` shows it.")]
    TimedOut,
    #[error(transparent)]
    Call(#[from] CallError),
}

/// Whether the same call can succeed after a restart or an election.
fn is_temporary(error: &CallError) -> bool {
    match error {
        CallError::Refused(error) => error.code.is_retriable(),
        CallError::Client(ClientError::NotLetIn { .. } | ClientError::Unsupported { .. }) => false,
        CallError::Client(_) => true,
        CallError::Unknown | CallError::Malformed(_) => false,
    }
}

impl Nodes {
    /// Returns the exit code.
    pub fn run(self, terminal: &mut Terminal) -> u8 {
        let client = match self.client() {
            Ok(client) => client,
            Err(error) => {
                terminal.error(error);
                return WRONG_ARGUMENTS;
            }
        };
        let mut session = Session { client, terminal, wants_json: self.json, has_answer: false, told_at: None };

        let outcome = block_on(async {
            let work = session.carry_out(self.action.unwrap_or(Action::State { wait: false }));
            Ok(match self.timeout {
                Some(limit) => tokio::time::timeout(limit, work).await.unwrap_or(Err(Failure::TimedOut)),
                None => work.await,
            })
        });

        let (message, code) = match outcome {
            Ok(Ok(())) => return 0,
            Ok(Err(Failure::TimedOut)) if !session.has_answer => {
                ("The cluster has not answered within --timeout.".to_owned(), NO_ANSWER)
            }
            Ok(Err(Failure::Call(error))) if is_temporary(&error) => {
                (format!("The cluster has not answered: {error}"), NO_ANSWER)
            }
            Ok(Err(failure)) => (failure.to_string(), FAILED),
            Err(fault) => (fault.message(""), FAILED),
        };
        session.terminal.error(message);
        code
    }
}

struct Session<'a> {
    client: Client,
    terminal: &'a mut Terminal,
    wants_json: bool,
    has_answer: bool,
    /// When the last line of progress was printed.
    told_at: Option<Instant>,
}

impl Session<'_> {
    async fn carry_out(&mut self, action: Action) -> Result<(), Failure> {
        match action {
            Action::State { wait } => self.show_state(wait).await,
            Action::Remove { id, cancel: true, .. } => {
                self.change(NodesChange::CancelRemoval { id }, &format!("Node {id} stays in the cluster.")).await
            }
            Action::Remove { id, cancel: false, removal } => {
                let change = NodesChange::Remove { id, consent: removal.consent() };
                self.remove(change, id..=id, &format!("Node {id}"), &removal).await
            }
            Action::Resize { nodes, removal } => {
                let change = NodesChange::Resize { nodes, consent: removal.consent() };
                let ids = nodes.saturating_add(1)..=BrokerId::MAX;
                self.remove(change, ids, &format!("Every node above {nodes}"), &removal).await
            }
            Action::MayRestart(Restart { id, release: true, .. }) => {
                self.change(NodesChange::ReleaseHold { id }, &format!("Node {id} has no hold any more.")).await
            }
            Action::MayRestart(restart) => self.may_restart(&restart).await,
            Action::Balance(Balance { off: true, .. }) => {
                self.change(NodesChange::BalanceOff, "Balancing is off.").await
            }
            Action::Balance(balance) => self.switch_on(balance).await,
            Action::Pin { topics } => self.change(NodesChange::Pin { topics }, "Pinned.").await,
            Action::Unpin { topics } => self.change(NodesChange::Unpin { topics }, "Unpinned.").await,
        }
    }

    async fn show_state(&mut self, waits: bool) -> Result<(), Failure> {
        let state = match waits {
            true => self.wait_until(|state| Ok(is_settled(state))).await?,
            false => self.client.call(&To::Any, &DescribeNodes {}).await?,
        };

        self.print_json(&state);
        self.say(&text::state(&state));
        Ok(())
    }

    async fn change(&mut self, change: NodesChange, done: &str) -> Result<(), Failure> {
        let verdict = self.ask(change, false).await?;
        self.report(&verdict)?;
        self.say(done);
        Ok(())
    }

    async fn remove(
        &mut self,
        change: NodesChange,
        ids: RangeInclusive<BrokerId>,
        subject: &str,
        removal: &Removal,
    ) -> Result<(), Failure> {
        let verdict = self.ask(change, removal.dry_run).await?;
        self.report(&verdict)?;
        self.say(&text::plan(&verdict.plan));

        if removal.dry_run {
            self.say("Nothing has changed, because of --dry-run.");
        } else if removal.wait {
            self.wait_until(|state| are_removed(state, &ids)).await?;
            self.say(&format!("{subject} is removed and may be stopped."));
        } else {
            self.say(&format!("{subject} is leaving. Keep its disk until `ottla nodes` shows it as removed. If it runs, keep it running until then."));
        }
        Ok(())
    }

    async fn may_restart(&mut self, restart: &Restart) -> Result<(), Failure> {
        let id = restart.id;
        let verdict = loop {
            let answer = match restart.hold {
                Some(duration) => {
                    let duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
                    self.ask(NodesChange::Hold { id, duration_ms }, false).await
                }
                None => self.client.call(&To::Any, &MayRestart { id }).await,
            };
            self.has_answer |= answer.is_ok();

            match answer {
                Ok(verdict) if restart.wait && !verdict.refusals.is_empty() => {
                    self.pause(&verdict.refusals.join("\n")).await;
                }
                Err(error) if restart.wait && is_temporary(&error) => self.pause(&error.to_string()).await,
                answer => break answer?,
            }
        };

        self.report(&verdict)?;
        self.say(&format!("Node {id} may restart."));
        Ok(())
    }

    async fn switch_on(&mut self, balance: Balance) -> Result<(), Failure> {
        let change = NodesChange::BalanceOn { pin: balance.pin };
        let verdict = self.ask(change.clone(), !balance.yes).await?;
        self.report(&verdict)?;
        self.say(&text::plan(&verdict.plan));

        if balance.dry_run {
            self.say("Nothing has changed, because of --dry-run.");
            return Ok(());
        }
        if !balance.yes {
            self.confirm()?;
            check(&self.ask(change, false).await?)?;
        }
        self.say("Balancing is on.");
        Ok(())
    }

    fn confirm(&mut self) -> Result<(), Failure> {
        if !io::stdin().is_terminal() {
            return Err(Failure::Unconfirmed);
        }

        self.terminal.error_text("Switch balancing on? [y/N] ");
        let mut answer = String::new();
        let is_yes = io::stdin().read_line(&mut answer).is_ok() && matches!(answer.trim(), "y" | "Y" | "yes");
        is_yes.then_some(()).ok_or(Failure::Unconfirmed)
    }

    async fn ask(&mut self, change: NodesChange, dry_run: bool) -> Result<Verdict, CallError> {
        let verdict = self.client.call(&To::Any, &ChangeNodes { change, dry_run }).await?;
        self.has_answer = true;
        Ok(verdict)
    }

    /// Outlasts failovers, because a removal causes one if it takes the active controller.
    async fn wait_until(
        &mut self,
        is_done: impl Fn(&NodesState) -> Result<bool, Failure>,
    ) -> Result<NodesState, Failure> {
        loop {
            let answer = self.client.call(&To::Any, &DescribeNodes {}).await;
            self.has_answer |= answer.is_ok();

            match answer {
                Ok(state) if is_done(&state)? => return Ok(state),
                Ok(state) => self.pause(&text::progress(&state)).await,
                Err(error) if is_temporary(&error) => self.pause(&error.to_string()).await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn pause(&mut self, reason: &str) {
        if self.told_at.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
            self.told_at = Some(Instant::now());
            self.terminal.error(format_args!("Waiting. {reason}"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    fn report(&mut self, verdict: &Verdict) -> Result<(), Failure> {
        self.print_json(verdict);
        for warning in &verdict.warnings {
            self.terminal.error(format_args!("Warning: {warning}"));
        }
        check(verdict)
    }

    fn say(&mut self, text: &str) {
        if !self.wants_json {
            self.terminal.line(text);
        }
    }

    fn print_json(&mut self, answer: &impl Serialize) {
        if self.wants_json {
            self.terminal.line(serde_json::json!(answer));
        }
    }
}

fn check(verdict: &Verdict) -> Result<(), Failure> {
    match verdict.refusals.is_empty() {
        true => Ok(()),
        false => Err(Failure::Refused(verdict.refusals.clone())),
    }
}

fn is_settled(state: &NodesState) -> bool {
    let is_one_leaving = state.nodes.iter().any(|node| node.status == NodeStatus::Leaving);
    state.plan.moves_left == 0 && state.plan.leader_changes == 0 && !is_one_leaving
}

/// Callers stop the nodes after a yes, so a node that is no longer leaving is an error.
fn are_removed(state: &NodesState, ids: &RangeInclusive<BrokerId>) -> Result<bool, Failure> {
    let mut are_all_removed = true;
    for node in state.nodes.iter().filter(|node| ids.contains(&node.id)) {
        match node.status {
            NodeStatus::Removed => {}
            NodeStatus::Leaving => are_all_removed = false,
            NodeStatus::Up | NodeStatus::Away | NodeStatus::Dead => return Err(Failure::Stays(node.id)),
        }
    }
    Ok(are_all_removed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::nodes::NodeState;

    #[test]
    fn a_cancelled_removal_does_not_count_as_done() {
        let statuses = [NodeStatus::Up, NodeStatus::Leaving, NodeStatus::Removed];
        let nodes = (1..).zip(statuses).map(|(id, status)| NodeState { id, status, ..NodeState::default() });
        let state = NodesState { nodes: nodes.collect(), ..NodesState::default() };

        assert!(matches!(are_removed(&state, &(3..=9)), Ok(true)));
        assert!(matches!(are_removed(&state, &(2..=9)), Ok(false)));
        assert!(matches!(are_removed(&state, &(1..=1)), Err(Failure::Stays(1))));
        assert!(!is_settled(&state));
    }
}
