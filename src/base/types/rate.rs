//! Measures rates as Kafka's quotas do: over several windows, including the current one (`SampledStat`, `Rate`,
//! `QuotaUtils`), or as tokens that come back with time (`TokenBucket`, KIP-599).

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::time::Duration;
use tokio::time::Instant;

/// `quota.window.num` windows of `quota.window.size.seconds`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateWindow {
    pub samples: u32,
    pub size: Duration,
}

impl RateWindow {
    /// From the values of the configuration keys, which are at least 1.
    pub fn of(samples: i32, seconds: i32) -> Self {
        let positive = |value: i32| u32::try_from(value).unwrap_or(1).max(1);
        Self { samples: positive(samples), size: Duration::from_secs(u64::from(positive(seconds))) }
    }

    pub fn total(self) -> Duration {
        self.size * self.samples
    }
}

/// The largest value of the configuration keys means no limit.
pub const UNLIMITED: u32 = i32::MAX as u32;

#[derive(Debug)]
struct Sample {
    began: Instant,
    last: Instant,
    sum: f64,
}

/// Sums what happens, and says how long to wait when it is too much.
#[derive(Debug)]
pub struct RateQuota {
    window: RateWindow,
    /// Oldest first.
    samples: VecDeque<Sample>,
}

impl RateQuota {
    pub fn new(window: RateWindow) -> Self {
        Self { window, samples: VecDeque::new() }
    }

    /// Counts one event. Returns how long to wait until the rate is down to `limit` per second, but at most one window.
    pub fn record(&mut self, limit: u32, now: Instant) -> Duration {
        if limit == UNLIMITED {
            self.samples.clear();
            return Duration::ZERO;
        }
        self.add(1.0, now);
        self.excess(f64::from(limit), now).min(self.window.size)
    }

    /// Adds to the current window. A negative value takes back what was added.
    pub fn add(&mut self, value: f64, now: Instant) {
        self.forget(now);
        match self.samples.back_mut() {
            Some(sample) if now.duration_since(sample.began) < self.window.size => {
                sample.sum += value;
                sample.last = now;
            }
            _ => self.samples.push_back(Sample { began: now, last: now, sum: value }),
        }
    }

    /// Per second.
    pub fn rate(&mut self, now: Instant) -> f64 {
        self.forget(now);
        self.samples.iter().map(|sample| sample.sum).sum::<f64>() / self.measured(now).as_secs_f64()
    }

    /// How long it takes until the rate is down to `limit` per second, if nothing is added.
    pub fn excess(&mut self, limit: f64, now: Instant) -> Duration {
        let rate = self.rate(now);
        if rate <= limit {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64((rate - limit) / limit * self.measured(now).as_secs_f64()).unwrap_or(Duration::MAX)
    }

    fn forget(&mut self, now: Instant) {
        let total = self.window.total();
        while self.samples.front().is_some_and(|sample| now.duration_since(sample.last) >= total) {
            self.samples.pop_front();
        }
    }

    /// The time over which the rate is measured. At least all windows but one, so that the first events do not look
    /// like a burst.
    fn measured(&self, now: Instant) -> Duration {
        let size = self.window.size;
        let elapsed = self.samples.front().map_or(Duration::ZERO, |sample| now.duration_since(sample.began));
        let full = u32::try_from(elapsed.as_nanos() / size.as_nanos().max(1)).unwrap_or(u32::MAX);
        let measured = elapsed + size * self.window.samples.saturating_sub(1).saturating_sub(full);
        measured.max(Duration::from_millis(1))
    }
}

/// Tokens that come back at the quota's rate. It is full after as much time as the rate is measured over.
#[derive(Debug)]
pub struct TokenBucket {
    window: RateWindow,
    /// Tokens per second.
    rate: f64,
    tokens: f64,
    updated: Instant,
}

impl TokenBucket {
    pub fn new(window: RateWindow, rate: f64, now: Instant) -> Self {
        Self { window, rate, tokens: rate * window.total().as_secs_f64(), updated: now }
    }

    fn refill(&mut self, rate: f64, now: Instant) {
        let earned = rate * now.saturating_duration_since(self.updated).as_secs_f64();
        self.tokens = (self.tokens + earned).min(rate * self.window.total().as_secs_f64());
        (self.rate, self.updated) = (rate, now);
    }

    /// Takes tokens, even if there are too few.
    pub fn take(&mut self, tokens: f64, rate: f64, now: Instant) {
        self.refill(rate, now);
        self.tokens -= tokens;
    }

    /// How long it takes until nothing is owed.
    pub fn debt(&mut self, rate: f64, now: Instant) -> Duration {
        self.refill(rate, now);
        if self.tokens >= 0.0 {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64(-self.tokens / rate).unwrap_or(Duration::MAX)
    }
}

/// A value that says nothing any more after a while.
pub trait Expires {
    fn is_over(&self, now: Instant) -> bool;
}

impl Expires for RateQuota {
    fn is_over(&self, now: Instant) -> bool {
        self.samples.back().is_none_or(|sample| now.duration_since(sample.last) >= self.window.total())
    }
}

impl Expires for TokenBucket {
    /// A full bucket is as good as a new one.
    fn is_over(&self, now: Instant) -> bool {
        let total = self.window.total().as_secs_f64();
        self.tokens + self.rate * now.saturating_duration_since(self.updated).as_secs_f64() >= self.rate * total
    }
}

/// How often values that are over are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// The most values in one [`Expiring`] map. More clients at once are not measured until others have left.
const MOST_VALUES: usize = 50_000;

/// Values by client. Those that are over go away.
#[derive(Debug)]
pub struct Expiring<K, V> {
    values: HashMap<K, V>,
    swept: Instant,
}

impl<K, V> Default for Expiring<K, V> {
    fn default() -> Self {
        Self { values: HashMap::new(), swept: Instant::now() }
    }
}

impl<K: Eq + Hash, V: Expires> Expiring<K, V> {
    /// The value, new if there was none. `None` if there are too many.
    pub fn get(&mut self, key: K, now: Instant, new: impl FnOnce() -> V) -> Option<&mut V> {
        if now.saturating_duration_since(self.swept) >= SWEEP_INTERVAL {
            self.values.retain(|_, value| !value.is_over(now));
            if self.values.capacity() > 4 * self.values.len() {
                self.values.shrink_to_fit();
            }
            self.swept = now;
        }
        if self.values.len() >= MOST_VALUES && !self.values.contains_key(&key) {
            return None;
        }
        Some(self.values.entry(key).or_insert_with(new))
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.values.values_mut()
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.values.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: RateWindow = RateWindow { samples: 11, size: Duration::from_secs(1) };

    #[test]
    fn events_within_the_rate_do_not_wait() {
        let (mut quota, start) = (RateQuota::new(WINDOW), Instant::now());
        for n in 0..1000 {
            assert_eq!(quota.record(11, start + Duration::from_millis(100 * n)), Duration::ZERO, "{n}");
        }
        assert_eq!(quota.record(UNLIMITED, start), Duration::ZERO);
    }

    #[test]
    fn events_beyond_the_rate_wait_at_most_one_window() {
        let (mut quota, start) = (RateQuota::new(WINDOW), Instant::now());
        let waits: Vec<Duration> = (0..130).map(|_| quota.record(10, start)).collect();
        assert!(waits.iter().take(100).all(Duration::is_zero), "ten seconds' worth may come at once");
        let first = waits[100].as_secs_f64();
        assert!((first - 0.1).abs() < 1e-6, "{first}");
        assert_eq!(waits[129], Duration::from_secs(1));
        assert_eq!(RateQuota::new(WINDOW).record(0, start), Duration::from_secs(1), "none at all is one in a window");
    }

    #[test]
    fn what_is_taken_back_does_not_count() {
        let (mut quota, start) = (RateQuota::new(WINDOW), Instant::now());
        quota.add(2000.0, start);
        assert_eq!(
            quota.excess(100.0, start),
            Duration::from_secs(10),
            "2000 at 100 per second take 20 s, and 10 count"
        );
        quota.add(-2000.0, start);
        assert_eq!(quota.excess(100.0, start), Duration::ZERO);
    }

    #[test]
    fn tokens_come_back_with_time() {
        let start = Instant::now();
        let mut bucket = TokenBucket::new(WINDOW, 2.0, start);
        bucket.take(32.0, 2.0, start);
        assert_eq!(bucket.debt(2.0, start), Duration::from_secs(5));
        assert_eq!(bucket.debt(2.0, start + Duration::from_secs(5)), Duration::ZERO);
        assert!(!bucket.is_over(start + Duration::from_secs(15)) && bucket.is_over(start + Duration::from_secs(16)));
    }

    #[test]
    fn idle_clients_are_forgotten_and_there_are_never_too_many() {
        let (mut rates, start) = (Expiring::default(), Instant::now());
        let new = || RateQuota::new(WINDOW);
        for client in 0..MOST_VALUES + 10 {
            let rate = rates.get(client, start, new);
            assert_eq!(rate.is_some(), client < MOST_VALUES);
            rate.into_iter().for_each(|rate| rate.add(1.0, start));
        }
        let later = start + Duration::from_secs(11);
        assert!(rates.get(0, later, new).is_some());
        assert_eq!(rates.len(), 1);
    }
}
