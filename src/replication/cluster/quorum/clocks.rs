//! Compares this node's clock with those of the voters. Retention deletes by the clock, so it takes the time that most nodes have reached.

use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

use super::pulse::Voters;
use super::raft::message::{Request, Response};
use super::raft::network::Network;
use crate::types::BrokerId;
use crate::types::time::{Clock, SharedClock};

const INTERVAL: Duration = Duration::from_secs(60);
/// The pauses double from here. A node often starts with a wrong clock, and before the other voters.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// Clocks that are kept by NTP differ by a few milliseconds.
const MOST_MS: i64 = 10_000;

/// An answer that took longer says little about the other clock.
const LONGEST_ANSWER_MS: i64 = 1_000;

pub struct Clocks {
    pub network: Network,
    pub voters: Arc<Voters>,
    /// How far the clocks of other nodes are ahead of this one's, in milliseconds. Only those that differ much.
    pub ahead_ms: Mutex<BTreeMap<BrokerId, i64>>,
    pub later_time: Arc<LaterTime>,
}

/// The time that most nodes have reached, while this node's clock is far behind. It goes on by the monotonic clock, so
/// it stays right when somebody sets the clock.
pub struct LaterTime {
    began: Instant,
    /// That time at `began`, or [`NOT_BEHIND`].
    began_ms: AtomicI64,
}

const NOT_BEHIND: i64 = i64::MIN;

impl Default for LaterTime {
    fn default() -> Self {
        Self { began: Instant::now(), began_ms: AtomicI64::new(NOT_BEHIND) }
    }
}

impl LaterTime {
    fn elapsed_ms(&self) -> i64 {
        i64::try_from(self.began.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    fn set(&self, now_ms: Option<i64>) {
        let began_ms = now_ms.map_or(NOT_BEHIND, |now_ms| now_ms.saturating_sub(self.elapsed_ms()));
        self.began_ms.store(began_ms, Ordering::Relaxed);
    }

    #[inline]
    pub fn or_own(&self, own_ms: i64) -> i64 {
        match self.began_ms.load(Ordering::Relaxed) {
            NOT_BEHIND => own_ms,
            began_ms => own_ms.max(began_ms.saturating_add(self.elapsed_ms())),
        }
    }
}

/// See [`crate::cluster::Cluster::record_clock`].
pub struct RecordClock {
    pub own: SharedClock,
    pub later_time: Arc<LaterTime>,
}

impl Clock for RecordClock {
    fn wall_ms(&self) -> i64 {
        self.later_time.or_own(self.own.wall_ms())
    }

    fn lead_over_monotonic_ms(&self) -> i64 {
        self.own.lead_over_monotonic_ms()
    }
}

impl Clocks {
    /// Runs for ever.
    pub async fn run(self: Arc<Self>) {
        let mut pause = FIRST_PAUSE;
        loop {
            sleep(pause).await;
            pause = (2 * pause).min(INTERVAL);

            let voters = self.other_voters();
            let (asked_at, asked_ms) = (Instant::now(), self.network.contacts.wall_ms());
            let ask =
                async |(voter, address): (&BrokerId, &String)| Some((*voter, self.compare(*voter, address).await?));
            let mut found: BTreeMap<_, _> = join_all(voters.iter().map(ask)).await.into_iter().flatten().collect();

            // Silent voters do not take back what they have said.
            let behind_ms = behind_ms(found.values().copied().collect());
            if behind_ms.is_some() || voters.len() < 2 || found.values().any(|ahead_ms| *ahead_ms < MOST_MS) {
                let now_ms = asked_ms.saturating_add(asked_at.elapsed().as_millis().try_into().unwrap_or(0));
                self.later_time.set(behind_ms.map(|behind_ms| now_ms.saturating_add(behind_ms)));
            }
            found.retain(|_, ahead_ms| ahead_ms.abs() >= MOST_MS);
            let before = std::mem::replace(&mut *self.ahead_ms.lock(), found.clone());
            for (voter, ahead_ms) in found.iter().filter(|(voter, _)| !before.contains_key(voter)) {
                tracing::warn!("{}. Set both clocks, for example with NTP", sentence(*voter, *ahead_ms));
            }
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

/// How far this node's clock is behind most clocks, if that is much. One other clock alone may be the wrong one.
fn behind_ms(mut ahead_ms: Vec<i64>) -> Option<i64> {
    ahead_ms.push(0);
    ahead_ms.sort_unstable();
    ahead_ms.get((ahead_ms.len() - 1) / 2).copied().filter(|median_ms| *median_ms >= MOST_MS)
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

    #[test]
    fn a_clock_is_behind_only_if_most_others_say_so() {
        assert_eq!(behind_ms(vec![2 * MOST_MS, MOST_MS]), Some(MOST_MS));
        for ahead_ms in [vec![], vec![MOST_MS], vec![MOST_MS, 3], vec![-MOST_MS, -MOST_MS]] {
            assert_eq!(behind_ms(ahead_ms), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_later_time_does_not_jump_when_the_clock_is_set_right() {
        let time = LaterTime::default();
        assert_eq!(time.or_own(5), 5);

        time.set(Some(100_000));
        sleep(Duration::from_secs(1)).await;
        assert_eq!([1005, 101_002].map(|own_ms| time.or_own(own_ms)), [101_000, 101_002]);
    }
}
