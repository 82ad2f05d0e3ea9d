//! Keeps this node's pulse to every voter: a quiet connection whose end tells them at once that this process has ended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::raft::message::{Introduction, MISSES_PULSE_SINCE, Request, Response};
use super::raft::network::{Network, TransportError};
use crate::cluster::metadata::publish::Publisher;
use crate::types::BrokerId;
use crate::types::lease::Lease;
use crate::types::task::JoinSet;
use crate::types::vital::vital;

/// How often this node checks whether the voters have changed.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
const CHECK_INTERVAL_ALONE: Duration = Duration::from_secs(2);

/// How often this process shows that it is alive. An open connection does not say so: its machine may have lost power.
const SIGN_INTERVAL: Duration = Duration::from_secs(1);

const FIRST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);

/// How long a goodbye may take: who does not hear it sees the connection end.
const GOODBYE: Duration = Duration::from_millis(100);

/// Tells the voters now, with their addresses.
pub type Voters = Box<dyn Fn() -> BTreeMap<BrokerId, String> + Send + Sync>;

pub struct Pulser {
    pub network: Network,
    pub voters: Arc<Voters>,
    pub publisher: Arc<Publisher>,
    pub lease: Arc<Lease>,
}

impl Pulser {
    fn others(&self) -> BTreeMap<BrokerId, String> {
        let mut voters = (self.voters)();
        voters.remove(&self.network.member.node_id);
        voters
    }

    /// Runs for ever.
    pub async fn run(self: Arc<Self>) {
        let mut held: BTreeMap<BrokerId, (String, AbortHandle)> = BTreeMap::new();
        let mut tasks = JoinSet::new();
        loop {
            let voters = self.others();
            held.retain(|voter, (address, task)| {
                let stays = voters.get(voter) == Some(&*address);
                if !stays {
                    task.abort();
                }
                stays
            });
            for (voter, address) in voters {
                let begin = || (address.clone(), tasks.spawn(vital(self.clone().beat(voter, address.clone()))));
                held.entry(voter).or_insert_with(begin);
            }
            while tasks.try_join_next().is_some() {}
            let is_alone = self.network.configured.keys().all(|node| *node == self.network.member.node_id);
            sleep(if is_alone { CHECK_INTERVAL_ALONE } else { CHECK_INTERVAL }).await;
        }
    }

    async fn beat(self: Arc<Self>, voter: BrokerId, address: String) {
        let mut pause = FIRST_PAUSE;
        loop {
            let is_open = AtomicBool::new(false);
            let held = tokio::select! {
                held = self.hold(voter, &address, &is_open) => held,
                () = self.show_life(voter, &address, &is_open) => Ok(()),
            };
            match held {
                Ok(()) => {
                    self.lease.doubt();
                    pause = FIRST_PAUSE;
                }
                Err(error) => {
                    tracing::debug!(%error, "no pulse");
                    pause = (pause * 2).min(LONGEST_PAUSE);
                }
            }
            sleep(pause).await;
        }
    }

    /// Opens the pulse, and returns when this side sees it end.
    async fn hold(&self, voter: BrokerId, address: &str, is_open: &AtomicBool) -> Result<(), TransportError> {
        let request = Request::Pulse { incarnation: self.network.incarnation };
        let ended = self.network.hold(voter, address, request).await?;
        is_open.store(true, Ordering::Relaxed);
        ended.await;
        Ok(())
    }

    /// Returns when the voter misses the open pulse. A quiet connection does not show that the voter has lost power, or
    /// has given the connection up during a cut in the network.
    async fn show_life(&self, voter: BrokerId, address: &str, is_open: &AtomicBool) {
        self.introduce(voter, address).await;
        let mut has_answered = true;
        loop {
            // A voter that returns waits only a moment for the pulses.
            sleep(if has_answered { SIGN_INTERVAL } else { LONGEST_PAUSE }).await;

            let can_tell = self.network.contacts.format_of(voter) >= Some(MISSES_PULSE_SINCE);
            let request = if can_tell && is_open.load(Ordering::Relaxed) {
                Request::MissesPulse { incarnation: self.network.incarnation }
            } else {
                Request::Clock
            };
            let answer = self.network.ask(voter, address, None, request).await;
            match &answer {
                Ok(Response::MissesPulse(true)) => {
                    tracing::info!(
                        voter,
                        "a voter has lost its connection from this node, so this node opens a new one"
                    );
                    return;
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%error, "a voter does not answer");
                    // The pulse may have ended only on the voter's side.
                    if has_answered {
                        self.lease.doubt();
                    }
                }
            }
            has_answered = answer.is_ok();
        }
    }

    /// Tells a voter of its quorum. It may have lost its folder, and know nobody who could give it the log.
    async fn introduce(&self, voter: BrokerId, address: &str) {
        if self.publisher.image().cluster_id().is_empty() {
            return;
        }
        let (member, own) = (self.network.member, self.network.addresses.own());
        let mut voters = (self.voters)();
        if self.network.quorum.has_removed(member.node_id) {
            // A later cluster may run at this address. Its only voter would stop if this node counted it as its own.
            voters.remove(&voter);
        }

        let introduction = Introduction { member, address: own, voters, has_log: true, objection: None };
        if let Err(error) = self.network.ask(voter, address, None, Request::Meet(introduction)).await {
            tracing::debug!(%error, "a voter has not heard of its quorum");
        }
    }

    /// Tells the voters that this process ends, so that they need not find out.
    pub async fn say_goodbye(&self) {
        let mut told = JoinSet::new();
        for (voter, address) in self.others() {
            let (network, incarnation) = (self.network.clone(), self.network.incarnation);
            told.spawn(async move {
                let request = Request::Goodbye { incarnation };
                matches!(network.ask(voter, &address, None, request).await, Ok(Response::Done))
            });
        }
        let all = async { while told.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(GOODBYE, all).await;
    }
}
