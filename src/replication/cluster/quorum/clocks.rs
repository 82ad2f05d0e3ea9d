//! Compares this node's clock with those of the voters. Retention deletes by the clock: if it is an hour ahead, records are gone an hour early.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

use super::pulse::Voters;
use super::raft::message::{Request, Response};
use super::raft::network::Network;
use crate::types::BrokerId;

const INTERVAL: Duration = Duration::from_secs(60);
const FIRST_AFTER: Duration = Duration::from_secs(5);

/// Clocks that are kept by NTP differ by a few milliseconds.
const MOST_MS: i64 = 10_000;

/// An answer that took longer says little about the other clock.
const LONGEST_ANSWER_MS: i64 = 1_000;

pub struct Clocks {
    pub network: Network,
    pub voters: Arc<Voters>,
    /// How far the clocks of other nodes are ahead of this one's, in milliseconds. Only those that differ much.
    pub ahead_ms: Mutex<BTreeMap<BrokerId, i64>>,
}

impl Clocks {
    /// Runs for ever.
    pub async fn run(self: Arc<Self>) {
        sleep(FIRST_AFTER).await;
        loop {
            let mut voters = (self.voters)();
            voters.remove(&self.network.member.node_id);
            let mut found = BTreeMap::new();
            for (voter, address) in voters {
                if let Some(ahead_ms) = self.compare(voter, &address).await.filter(|ms| ms.abs() >= MOST_MS) {
                    found.insert(voter, ahead_ms);
                }
            }
            let before = std::mem::replace(&mut *self.ahead_ms.lock(), found.clone());
            for (voter, ahead_ms) in found.iter().filter(|(voter, _)| !before.contains_key(voter)) {
                tracing::warn!("{}. Set both clocks, for example with NTP", sentence(*voter, *ahead_ms));
            }
            sleep(INTERVAL).await;
        }
    }

    /// How far the voter's clock is ahead. `None` if it does not say.
    async fn compare(&self, voter: BrokerId, address: &str) -> Option<i64> {
        let asked_ms = self.network.contacts.wall_ms();
        let answer = self.network.ask(voter, address, None, Request::Clock).await;
        let took_ms = self.network.contacts.wall_ms() - asked_ms;
        match answer {
            Ok(Response::Clock { wall_ms }) if (0..=LONGEST_ANSWER_MS).contains(&took_ms) => Some(wall_ms - asked_ms),
            _ => None,
        }
    }
}

/// Says how the clocks differ.
pub fn sentence(node: BrokerId, ahead_ms: i64) -> String {
    let (seconds, direction) = (ahead_ms.abs() / 1_000, if ahead_ms > 0 { "ahead of" } else { "behind" });
    format!(
        "the clock of node {node} is {seconds} s {direction} this node's, so records are deleted too early or too late"
    )
}
