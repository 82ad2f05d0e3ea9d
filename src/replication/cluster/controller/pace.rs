//! Keeps many small moves to `ottla.balance.rate.bytes`.
//!
//! Brokers throttle a copy between its fetches, but a small replica is complete after one. So moves begin only as fast
//! as the rate allows for their first fetches.

use std::collections::BTreeMap;
use tokio::time::Instant;

use crate::types::BrokerId;

/// The default of `replica.fetch.max.bytes`.
const FIRST_FETCH_BYTES: u64 = 1024 * 1024;

#[derive(Default)]
pub struct Pace {
    /// For each broker, the bytes that the rate has not covered yet.
    sent_bytes: BTreeMap<BrokerId, u64>,
    received_bytes: BTreeMap<BrokerId, u64>,
    bytes_per_s: u64,
    advanced_at: Option<Instant>,
}

impl Pace {
    /// Before each round.
    pub fn advance(&mut self, bytes_per_s: u64) {
        let passed = self.advanced_at.replace(Instant::now()).map(|at| at.elapsed()).unwrap_or_default();
        let covered_bytes = u64::try_from(passed.as_millis() * u128::from(bytes_per_s) / 1000).unwrap_or(u64::MAX);

        self.bytes_per_s = bytes_per_s;
        for bytes in self.sent_bytes.values_mut().chain(self.received_bytes.values_mut()) {
            *bytes = bytes.saturating_sub(covered_bytes);
        }
    }

    /// Whether a move may begin now. A broker may be one second ahead, which is the pause between two rounds.
    pub fn admit(&mut self, leader: BrokerId, target: BrokerId, bytes: u64) -> bool {
        let sent_bytes = self.sent_bytes.entry(leader).or_default();
        let received_bytes = self.received_bytes.entry(target).or_default();
        let is_ahead = *sent_bytes >= self.bytes_per_s || *received_bytes >= self.bytes_per_s;
        if is_ahead && bytes > 0 {
            return false;
        }

        *sent_bytes += bytes.min(FIRST_FETCH_BYTES);
        *received_bytes += bytes.min(FIRST_FETCH_BYTES);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn small_moves_from_many_leaders_begin_at_the_rate() {
        let mut pace = Pace::default();
        for _ in 0..10 {
            pace.advance(100_000);
            assert_eq!((1..100).filter(|leader| pace.admit(*leader, 0, 20_000)).count(), 5);
            assert!(pace.admit(1, 0, 0), "an empty replica waits");
            tokio::time::advance(Duration::from_secs(1)).await;
        }
    }
}
