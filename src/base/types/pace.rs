//! Limits how many bytes per second background work reads and writes.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// A new rate holds after this time, however long the old one would have waited.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Pace {
    free_at: Mutex<Instant>,
}

impl Default for Pace {
    fn default() -> Self {
        Self { free_at: Mutex::new(Instant::now()) }
    }
}

impl Pace {
    /// Waits as long as `bytes` take. Several tasks may share the rate.
    pub async fn spend(&self, bytes: u64, bytes_per_s: impl Fn() -> f64) {
        let mut left = bytes as f64;
        while left > 0.0 {
            let rate = bytes_per_s();
            let part = left.min(rate * LONGEST_SLEEP.as_secs_f64());
            let takes = if part < left { LONGEST_SLEEP } else { Duration::from_secs_f64(part / rate) };
            let free_at = {
                let mut free_at = self.free_at.lock();
                *free_at = (*free_at).max(Instant::now()) + takes;
                *free_at
            };
            sleep_until(free_at).await;
            left -= part;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn bytes_take_as_long_as_the_rate_says() {
        let (pace, begun) = (Pace::default(), Instant::now());
        tokio::join!(pace.spend(1000, || 100.0), pace.spend(500, || 100.0));
        assert_eq!(begun.elapsed().as_secs(), 15);
        pace.spend(1 << 40, || f64::MAX).await;
        assert_eq!(begun.elapsed().as_secs(), 15);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_rate_holds_soon() {
        let (pace, begun, calls) = (Pace::default(), Instant::now(), Cell::new(0));
        let rate = || {
            calls.set(calls.get() + 1);
            if calls.get() < 4 { 0.0 } else { 1000.0 }
        };
        pace.spend(1000, rate).await;
        assert_eq!(begun.elapsed().as_secs(), 4);
    }
}
