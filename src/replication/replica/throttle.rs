//! Limits how fast replicas are copied between brokers, so that a reassignment leaves room for clients (KIP-73).
//!
//! Only the replicas that a topic lists are limited, and of these only followers that are behind: a follower in sync must not lose its place.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

use super::arrivals::Arrivals;
use crate::config::{BrokerConfig, TopicConfig};
use crate::types::BrokerId;

/// The limits of one broker.
#[derive(Debug, Default)]
pub struct Throttles {
    /// What leaders on this broker send (`leader.replication.throttled.rate`).
    pub leader: Throttle,
    /// What followers on this broker fetch (`follower.replication.throttled.rate`).
    pub follower: Throttle,
    /// The balancer's moves, which use none of Kafka's keys.
    pub(super) arrivals: Arrivals,
}

impl Throttles {
    pub fn set(&self, config: &BrokerConfig) {
        let positive = |value: i32| u32::try_from(value).unwrap_or(1).max(1);
        let window = Duration::from_secs(positive(config.replication_quota_window_size_seconds).into());
        let samples = positive(config.replication_quota_window_num);
        self.leader.set(config.leader_replication_throttled_rate, window, samples);
        self.follower.set(config.follower_replication_throttled_rate, window, samples);
        self.arrivals.set_rate(config.balance_rate_bytes);
    }
}

/// A rate over several windows, as Kafka measures it (`SimpleRate`).
#[derive(Debug)]
pub struct Throttle {
    /// [`UNLIMITED`]: nothing is measured.
    bytes_per_s: AtomicU64,
    rate: Mutex<Rate>,
}

/// The largest value of the configuration key.
const UNLIMITED: u64 = i64::MAX as u64;

#[derive(Debug)]
struct Rate {
    window: Duration,
    samples: u32,
    /// The beginning of each window and the bytes in it, oldest first.
    counted: VecDeque<(Instant, u64)>,
}

impl Default for Throttle {
    fn default() -> Self {
        let rate = Rate { window: Duration::from_secs(1), samples: 11, counted: VecDeque::new() };
        Self { bytes_per_s: AtomicU64::new(UNLIMITED), rate: Mutex::new(rate) }
    }
}

impl Throttle {
    fn set(&self, bytes_per_s: i64, window: Duration, samples: u32) {
        self.bytes_per_s.store(u64::try_from(bytes_per_s).unwrap_or(0), Ordering::Relaxed);
        let mut rate = self.rate.lock();
        (rate.window, rate.samples) = (window, samples);
        if bytes_per_s == i64::MAX {
            rate.counted.clear();
        }
    }

    /// Counts bytes of a listed replica, whether it is behind or not.
    pub fn count(&self, bytes: u64) {
        if bytes == 0 || self.bytes_per_s.load(Ordering::Relaxed) == UNLIMITED {
            return;
        }
        let (mut rate, now) = (self.rate.lock(), Instant::now());
        let window = rate.window;
        match rate.counted.back_mut() {
            Some((began, sum)) if now.duration_since(*began) < window => *sum += bytes,
            _ => rate.counted.push_back((now, bytes)),
        }
    }

    /// How long replicas that are behind have to wait. Zero if they need not.
    pub fn wait(&self) -> Duration {
        let limit = self.bytes_per_s.load(Ordering::Relaxed);
        if limit == UNLIMITED {
            return Duration::ZERO;
        }
        let (mut rate, now) = (self.rate.lock(), Instant::now());
        let (window, total) = (rate.window, rate.window * rate.samples);
        while rate.counted.front().is_some_and(|(began, _)| now.duration_since(*began) >= total) {
            rate.counted.pop_front();
        }
        let Some((began, _)) = rate.counted.front() else { return Duration::ZERO };
        let elapsed = now.duration_since(*began);
        let bytes: u64 = rate.counted.iter().map(|(_, bytes)| bytes).sum();
        let allowed_after = Duration::try_from_secs_f64(bytes as f64 / limit as f64).unwrap_or(Duration::MAX);
        // After this time, the oldest window does not count any more.
        allowed_after.saturating_sub(elapsed.max(window)).min(total.saturating_sub(elapsed))
    }
}

/// Whether a topic limits a partition's replica on this broker.
#[derive(Debug, Default)]
pub struct Listed {
    pub as_leader: AtomicBool,
    pub as_follower: AtomicBool,
}

impl Listed {
    pub fn set(&self, config: &TopicConfig, partition: i32, broker: BrokerId) {
        let replica = format!("{partition}:{broker}");
        let has = |list: &[String]| list.iter().any(|entry| entry == "*" || *entry == replica);
        self.as_leader.store(has(&config.leader_throttled_replicas), Ordering::Relaxed);
        self.as_follower.store(has(&config.follower_throttled_replicas), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limited(bytes_per_s: i64) -> Throttle {
        let throttle = Throttle::default();
        throttle.set(bytes_per_s, Duration::from_secs(1), 11);
        throttle
    }

    #[tokio::test(start_paused = true)]
    async fn copies_take_as_long_as_the_rate_says() {
        let (throttle, begun) = (limited(1000), Instant::now());
        for _ in 0..60 {
            let wait = throttle.wait();
            tokio::time::sleep(wait).await;
            throttle.count(500);
        }
        let took = begun.elapsed().as_secs_f64();
        assert!((27.0..=31.0).contains(&took), "30000 bytes took {took} s");
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_that_is_too_large_for_the_rate_still_goes_on() {
        let throttle = limited(10);
        throttle.count(1 << 30);
        assert_eq!(throttle.wait(), Duration::from_secs(11));
        tokio::time::advance(Duration::from_secs(11)).await;
        assert_eq!(throttle.wait(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_limit_nothing_waits() {
        let throttle = limited(i64::MAX);
        throttle.count(1 << 40);
        assert_eq!(throttle.wait(), Duration::ZERO);
        throttle.set(0, Duration::from_secs(1), 11);
        throttle.count(1);
        assert_eq!(throttle.wait(), Duration::from_secs(11), "none at all is one copy in all windows");
    }
}
