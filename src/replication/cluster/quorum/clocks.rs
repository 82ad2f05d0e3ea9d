//! Compares this node's clock with those of the voters. Retention deletes by the clock, so it takes the time that most nodes have reached.

use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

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
            let mut found = BTreeMap::new();
            for (voter, address) in self.other_voters() {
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

    pub fn other_voters(&self) -> BTreeMap<BrokerId, String> {
        let mut voters = (self.voters)();
        voters.remove(&self.network.member.node_id);
        voters
    }

    /// This node's time, unless it is far ahead of the others. `None` if no other voter answers.
    pub async fn agreed_time_ms(&self) -> Option<i64> {
        let own_ms = self.network.contacts.wall_ms();
        let ask = |(voter, address): (BrokerId, String)| async move {
            let answer = self.network.ask(voter, &address, None, Request::Clock);
            match timeout(Duration::from_millis(LONGEST_ANSWER_MS.unsigned_abs()), answer).await {
                Ok(Ok(Response::Clock { wall_ms })) => Some(wall_ms),
                _ => None,
            }
        };

        let others_ms: Vec<i64> =
            join_all(self.other_voters().into_iter().map(ask)).await.into_iter().flatten().collect();
        (!others_ms.is_empty()).then(|| agreed_ms(own_ms, others_ms))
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

/// Of two clocks, the earlier one counts: records that stay too long do less harm.
pub fn agreed_ms(own_ms: i64, mut times_ms: Vec<i64>) -> i64 {
    times_ms.push(own_ms);
    times_ms.sort_unstable();
    let median_ms = times_ms.get((times_ms.len() - 1) / 2).copied().unwrap_or(own_ms);
    if own_ms.saturating_sub(median_ms) >= MOST_MS { median_ms } else { own_ms }
}

/// Says how the clocks differ.
pub fn sentence(node: BrokerId, ahead_ms: i64) -> String {
    let (seconds, direction) = (ahead_ms.abs() / 1_000, if ahead_ms > 0 { "ahead of" } else { "behind" });
    format!(
        "the clock of node {node} is {seconds} s {direction} this node's, so records are deleted too early or too late"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_wrong_clock_neither_hastens_nor_stops_the_others() {
        const NOW: i64 = 100 * MOST_MS;
        assert_eq!(agreed_ms(2 * NOW, vec![NOW, NOW]), NOW);
        assert_eq!(agreed_ms(2 * NOW, vec![NOW]), NOW);
        assert_eq!(agreed_ms(NOW, vec![2 * NOW]), NOW);
        assert_eq!(agreed_ms(NOW, vec![0, NOW - 5]), NOW);
    }
}
