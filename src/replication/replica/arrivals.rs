//! Replicas that the balancer adds, and their throttle (`ottla.balance.rate.bytes`).
//!
//! Only what shortens a replica's lag is counted. What producers write meanwhile is copied on top, so every move ends.

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

use crate::cluster::{MetadataImage, PartitionState};
use crate::types::{BrokerId, TopicIdPartition};

/// A follower waits exactly as long as it must, so it copies evenly.
const RECEIVED_BURST: Duration = Duration::from_millis(100);
/// A leader that sends nothing is asked again only after `replica.fetch.wait.max.ms`, and must make up for that.
const SENT_BURST: Duration = Duration::from_secs(1);
/// So that a higher rate takes effect soon.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// What all partitions of a broker share.
#[derive(Debug, Default)]
pub struct Arrivals {
    targets: ArcSwap<HashMap<TopicIdPartition, BrokerId>>,
    pub sent: Allowance,
    pub received: Allowance,
}

impl Arrivals {
    /// Must come before the partitions follow the same image.
    pub fn follow(&self, image: &MetadataImage) {
        let targets = image.balancer_moves().filter_map(|(id, running)| Some((id, running.to?)));
        self.targets.store(Arc::new(targets.collect()));
    }

    pub fn set_rate(&self, bytes_per_s: i64) {
        self.sent.set(bytes_per_s as f64, SENT_BURST);
        self.received.set(bytes_per_s as f64, RECEIVED_BURST);
    }
}

/// A token bucket that may go into debt. Without a rate, nothing waits.
#[derive(Debug, Default)]
pub struct Allowance(Mutex<Option<Tokens>>);

#[derive(Debug)]
struct Tokens {
    bytes_per_s: f64,
    most_bytes: f64,
    bytes: f64,
    at: Instant,
}

impl Allowance {
    fn set(&self, bytes_per_s: f64, burst: Duration) {
        let mut tokens = self.0.lock();
        let (bytes, at) = tokens.as_ref().map_or_else(|| (0.0, Instant::now()), |before| (before.bytes, before.at));
        *tokens = Some(Tokens { bytes_per_s, most_bytes: bytes_per_s * burst.as_secs_f64(), bytes, at });
    }

    /// Returns how long to wait before the next bytes.
    fn spend(&self, bytes: f64) -> Duration {
        let mut tokens = self.0.lock();
        let Some(tokens) = tokens.as_mut() else { return Duration::ZERO };
        let earned_bytes =
            std::mem::replace(&mut tokens.at, Instant::now()).elapsed().as_secs_f64() * tokens.bytes_per_s;
        tokens.bytes = (tokens.bytes + earned_bytes).min(tokens.most_bytes) - bytes;
        Duration::try_from_secs_f64(-tokens.bytes / tokens.bytes_per_s).unwrap_or_default().min(LONGEST_WAIT)
    }
}

/// The replica that the balancer adds to one partition, as its leader or that replica sees it.
#[derive(Debug, Default)]
pub struct Arrival {
    /// The number of the other replicas, or 0 while none arrives. Other partitions never take the lock.
    other_replicas: AtomicUsize,
    copying: Mutex<Option<Box<Copying>>>,
}

#[derive(Debug, Default)]
struct Copying {
    broker: BrokerId,
    /// The ends of the copy and of the leader's log at the last fetch.
    last_offsets: Option<(i64, i64)>,
    /// Copied since then.
    unpaid_bytes: u64,
    /// Records that producers have written during the move, for which no copied record has gone free yet.
    free_records: i64,
    /// From then on the high watermark waits for this replica, so it must not be held back.
    has_caught_up: bool,
}

impl Arrival {
    pub fn follow(&self, arrivals: &Arrivals, id: &TopicIdPartition, state: &PartitionState) {
        let is_target = |broker: &BrokerId| arrivals.targets.load().get(id) == Some(broker);
        let arriving = state.adding().iter().copied().find(|broker| is_target(broker) && !state.isr.contains(broker));

        let mut copying = self.copying.lock();
        if copying.as_ref().map(|copying| copying.broker) != arriving {
            *copying = arriving.map(|broker| Box::new(Copying { broker, ..Copying::default() }));
        }
        self.other_replicas.store(arriving.map_or(0, |_| state.replicas.len() - 1), Ordering::Release);
    }

    /// `min.insync.replicas` counts only up to the number of replicas. If the arriving one counted, a partition with
    /// fewer replicas than that would take no writes during its move.
    pub fn limit_min_in_sync(&self, min_in_sync: usize) -> usize {
        match self.other_replicas.load(Ordering::Acquire) {
            0 => min_in_sync,
            others => min_in_sync.min(others),
        }
    }

    fn of<T: Default>(&self, broker: BrokerId, act: impl FnOnce(&mut Copying) -> T) -> T {
        if self.other_replicas.load(Ordering::Acquire) == 0 {
            return T::default();
        }
        self.copying.lock().as_deref_mut().filter(|copying| copying.broker == broker).map(act).unwrap_or_default()
    }

    pub fn count(&self, broker: BrokerId, bytes: u64) {
        self.of(broker, |copying| copying.unpaid_bytes += bytes);
    }

    /// How long the replica on `broker` must wait before it gets more. `offsets` gives its end and the leader's.
    pub fn wait(&self, broker: BrokerId, allowance: &Allowance, offsets: impl FnOnce() -> (i64, i64)) -> Duration {
        if !self.of(broker, |copying| !copying.has_caught_up) {
            return Duration::ZERO;
        }

        let (offset, leader_offset) = offsets();
        // A follower learns the leader's end from its first fetch.
        if leader_offset <= 0 {
            return Duration::ZERO;
        }
        self.of(broker, |copying| {
            let wait = allowance.spend(copying.advance(offset, leader_offset));
            if copying.has_caught_up { Duration::ZERO } else { wait }
        })
    }
}

impl Copying {
    /// Returns how many of the bytes since the last fetch have shortened the lag.
    fn advance(&mut self, offset: i64, leader_offset: i64) -> f64 {
        let now = (offset, leader_offset);
        let (last_offset, last_leader_offset) = self.last_offsets.replace(now).unwrap_or(now);
        self.has_caught_up = offset >= last_leader_offset;
        self.free_records += (leader_offset - last_leader_offset).max(0);

        let records = (offset - last_offset).max(0);
        let free_records = self.free_records.min(records);
        self.free_records -= free_records;
        std::mem::take(&mut self.unpaid_bytes) as f64 * (1.0 - free_records as f64 / records.max(1) as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seconds for 100,000 records of one byte at 1,000 bytes per second, while producers write.
    async fn seconds_to_catch_up(written_per_s: f64) -> u64 {
        let allowance = Allowance::default();
        allowance.set(1000.0, RECEIVED_BURST);
        let arrival = Arrival { other_replicas: AtomicUsize::new(1), copying: Mutex::new(Some(Box::default())) };

        let began = Instant::now();
        let mut offset = 0;
        loop {
            let leader_offset = 100_000 + (began.elapsed().as_secs_f64() * written_per_s) as i64;
            if offset >= leader_offset || began.elapsed().as_secs() > 1000 {
                return began.elapsed().as_secs();
            }

            let wait = arrival.wait(0, &allowance, || (offset, leader_offset));
            if wait.is_zero() {
                offset += 500;
                arrival.count(0, 500);
            }
            tokio::time::sleep(wait.max(Duration::from_millis(1))).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_move_takes_the_same_time_however_fast_producers_write() {
        for written_per_s in [0.0, 500.0, 20_000.0] {
            let seconds = seconds_to_catch_up(written_per_s).await;
            assert!((95..=110).contains(&seconds), "{seconds} s with {written_per_s} records per second");
        }
    }
}
