//! How long a broker may believe that it leads what it led: until the quorum, which has not heard it for so long, may have given its partitions to others.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

const NEVER: u64 = 0;
/// A time without a heartbeat that is longer than this is an absence.
const ABSENCE: Duration = Duration::from_secs(300);

/// Times are in milliseconds since `began`, plus one, so that 0 is free.
pub struct Lease {
    length: Duration,
    began: Instant,
    /// On the clock that also counts while the machine is suspended.
    began_awake_ms: u64,
    renewed_ms: AtomicU64,
    renewed_awake_ms: AtomicU64,
    doubted_ms: AtomicU64,
    confirmed_ms: AtomicU64,
    doubts: Notify,
    ended_absences: AtomicU64,
}

/// Tokio's time stands still while the machine is suspended, and tests can pause it.
fn awake_ms() -> u64 {
    let now = rustix::time::clock_gettime(CLOCK);
    u64::try_from(now.tv_sec).unwrap_or(0) * 1000 + u64::try_from(now.tv_nsec / 1_000_000).unwrap_or(0)
}

#[cfg(target_os = "linux")]
const CLOCK: rustix::time::ClockId = rustix::time::ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: rustix::time::ClockId = rustix::time::ClockId::Monotonic;

impl Lease {
    /// `length` is `broker.session.timeout.ms`.
    pub fn new(length: Duration) -> Self {
        Self {
            length,
            began: Instant::now(),
            began_awake_ms: awake_ms(),
            renewed_ms: AtomicU64::new(NEVER),
            renewed_awake_ms: AtomicU64::new(NEVER),
            doubted_ms: AtomicU64::new(NEVER),
            confirmed_ms: AtomicU64::new(NEVER),
            doubts: Notify::new(),
            ended_absences: AtomicU64::new(0),
        }
    }

    fn ms(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.began).as_millis()).unwrap_or(u64::MAX - 1) + 1
    }

    /// The quorum's leader has answered a heartbeat that was sent at this time. After a lapse, the broker must have
    /// followed the metadata up to that answer first.
    pub fn renew(&self, sent_at: Instant) {
        self.ended_absences.store(self.absences(), Ordering::Relaxed);
        let (sent_ms, now) = (self.ms(sent_at), self.ms(Instant::now()));
        self.renewed_ms.store(sent_ms, Ordering::Relaxed);
        // Tokio's time says how long the answer took.
        let awake = awake_ms().saturating_sub(self.began_awake_ms).saturating_sub(now.saturating_sub(sent_ms));
        self.renewed_awake_ms.store(awake + 1, Ordering::Relaxed);
    }

    /// A connection to a voter has failed. The quorum may take this process for dead, and not wait for the lease's end.
    pub fn doubt(&self) {
        if self.renewed_ms.load(Ordering::Relaxed) != NEVER {
            self.doubted_ms.store(self.ms(Instant::now()), Ordering::Relaxed);
            self.doubts.notify_one();
        }
    }

    /// For the task that sends the heartbeats: returns after the next [`Self::doubt`].
    pub async fn doubted(&self) {
        self.doubts.notified().await;
        // A heartbeat of the same millisecond would not count as a later one.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    /// As [`Self::renew`], when the broker has followed the metadata up to the answer. Ends earlier doubts.
    pub fn confirm(&self, sent_at: Instant) {
        self.renew(sent_at);
        self.confirmed_ms.store(self.ms(sent_at), Ordering::Relaxed);
    }

    /// Whether the lease is over, or not confirmed since the last [`Self::doubt`].
    pub fn is_in_doubt(&self) -> bool {
        let doubted = self.doubted_ms.load(Ordering::Relaxed);
        (doubted != NEVER && doubted >= self.confirmed_ms.load(Ordering::Relaxed)) || self.is_over()
    }

    /// Whether others may lead by now. Never before the first heartbeat.
    pub fn is_over(&self) -> bool {
        self.is_older_than(self.length)
    }

    /// How often this process was paused, suspended or cut off for long, including now. What it has checked under a
    /// lower number may be days old.
    pub fn absences(&self) -> u64 {
        let is_absent = self.is_older_than(ABSENCE.max(self.length));
        self.ended_absences.load(Ordering::Relaxed) + u64::from(is_absent)
    }

    fn is_older_than(&self, age: Duration) -> bool {
        let renewed = self.renewed_ms.load(Ordering::Relaxed);
        if renewed == NEVER {
            return false;
        }
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let awake = (awake_ms().saturating_sub(self.began_awake_ms) + 1)
            .saturating_sub(self.renewed_awake_ms.load(Ordering::Relaxed));
        self.ms(Instant::now()).saturating_sub(renewed).max(awake) > age_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_later_heartbeat_with_the_metadata_ends_a_doubt() {
        let lease = Lease::new(Duration::from_secs(9));
        let sent_at = Instant::now();
        lease.renew(sent_at);
        assert!(!lease.is_in_doubt());

        tokio::time::advance(Duration::from_millis(5)).await;
        lease.doubt();
        lease.doubted().await;
        lease.confirm(sent_at);
        assert!(lease.is_in_doubt() && !lease.is_over());

        tokio::time::advance(Duration::from_millis(5)).await;
        lease.renew(Instant::now());
        assert!(lease.is_in_doubt(), "the broker may not know yet that it was fenced");
        lease.confirm(Instant::now());
        assert!(!lease.is_in_doubt());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_long_time_without_a_heartbeat_is_an_absence() {
        let lease = Lease::new(Duration::from_secs(9));
        for (pause, absences) in [(2 * ABSENCE, 0), (ABSENCE / 2, 0), (2 * ABSENCE, 1), (Duration::ZERO, 1)] {
            tokio::time::advance(pause).await;
            assert_eq!(lease.absences(), absences);
            lease.renew(Instant::now());
            assert_eq!(lease.absences(), absences);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_counts_from_the_sending_of_the_heartbeat() {
        let lease = Lease::new(Duration::from_secs(9));
        tokio::time::advance(Duration::from_secs(10)).await;
        assert!(!lease.is_over(), "it has not begun");
        lease.renew(Instant::now());
        tokio::time::advance(Duration::from_secs(9)).await;
        assert!(!lease.is_over());
        let sent_at = Instant::now();
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(lease.is_over());
        tokio::time::advance(Duration::from_secs(9)).await;
        lease.renew(sent_at);
        assert!(lease.is_over(), "the answer took longer than a session");
        lease.renew(Instant::now());
        assert!(!lease.is_over());
    }
}
