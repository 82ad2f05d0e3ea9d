//! A memory budget: reserve bytes before you allocate them. Dropping the reservation gives them back.
//!
//! Reservations are served in order, so small ones cannot keep a large one waiting for ever. Never wait for a budget
//! while holding part of it: two waiting tasks could block each other for ever. (`net::request_memory` does it, and says
//! how it avoids that.)

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

#[derive(Clone, Debug)]
pub struct Budget {
    bytes: Arc<Semaphore>,
    queue: Arc<Queue>,
    total_bytes: usize,
}

/// The tasks that wait for a budget.
#[derive(Debug)]
struct Queue {
    waiting: AtomicUsize,
    /// When the last of them got its bytes, or when the first one began to wait.
    moved: Mutex<Instant>,
}

/// Bytes reserved from a [`Budget`]. Dropping gives them back.
#[derive(Debug)]
pub struct Reservation {
    permit: OwnedSemaphorePermit,
    queue: Arc<Queue>,
}

impl Reservation {
    /// Less than requested if the request was larger than the whole budget.
    pub fn bytes(&self) -> usize {
        self.permit.num_permits()
    }

    /// Gives back everything above `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        drop(self.permit.split(self.bytes().saturating_sub(bytes)));
    }

    /// Reserves `bytes` more if they are free and nobody waits.
    pub fn try_grow(&mut self, bytes: usize) -> bool {
        let Ok(bytes) = u32::try_from(bytes) else { return false };
        let more = Arc::clone(self.permit.semaphore()).try_acquire_many_owned(bytes);
        more.map(|more| self.permit.merge(more)).is_ok()
    }

    /// Adds the bytes of another reservation from the same budget. One from another budget is given back.
    pub fn merge(&mut self, other: Self) {
        if Arc::ptr_eq(self.permit.semaphore(), other.permit.semaphore()) {
            self.permit.merge(other.permit);
        }
    }

    /// Whether somebody waits for the same budget.
    pub fn is_wanted(&self) -> bool {
        self.queue.waiting.load(Ordering::Relaxed) > 0
    }
}

/// Counts a waiting task, also if it is cancelled.
struct Waiting<'a>(&'a Queue);

impl<'a> Waiting<'a> {
    fn begin(queue: &'a Queue) -> Self {
        let mut moved = queue.moved.lock();
        if queue.waiting.fetch_add(1, Ordering::Relaxed) == 0 {
            *moved = Instant::now();
        }
        Self(queue)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Budget {
    pub fn new(total_bytes: usize) -> Self {
        let total_bytes = total_bytes.clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        let queue = Queue { waiting: AtomicUsize::new(0), moved: Mutex::new(Instant::now()) };
        Self { bytes: Arc::new(Semaphore::new(total_bytes)), queue: Arc::new(queue), total_bytes }
    }

    pub fn total_bytes(&self) -> usize {
        self.total_bytes
    }

    pub fn available_bytes(&self) -> usize {
        self.bytes.available_permits()
    }

    /// The number of waiting tasks.
    pub fn waiting(&self) -> usize {
        self.queue.waiting.load(Ordering::Relaxed)
    }

    /// How long tasks have waited without any of them getting bytes. Zero if nobody waits.
    pub fn stalled_for(&self) -> Duration {
        let moved = self.queue.moved.lock();
        if self.waiting() == 0 { Duration::ZERO } else { moved.elapsed() }
    }

    /// A request that is larger than the budget reserves the whole budget, so it can run alone.
    fn price(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.total_bytes)).unwrap_or(u32::MAX)
    }

    fn reservation(&self, permit: OwnedSemaphorePermit) -> Reservation {
        Reservation { permit, queue: Arc::clone(&self.queue) }
    }

    /// Reserves `bytes` if they are free and nobody waits.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let permit = Arc::clone(&self.bytes).try_acquire_many_owned(self.price(bytes)).ok()?;
        Some(self.reservation(permit))
    }

    /// Reserves `bytes`, waiting in line if necessary.
    pub async fn reserve(&self, bytes: usize) -> Reservation {
        if let Some(reservation) = self.try_reserve(bytes) {
            return reservation;
        }
        let _waiting = Waiting::begin(&self.queue);
        match Arc::clone(&self.bytes).acquire_many_owned(self.price(bytes)).await {
            Ok(permit) => {
                *self.queue.moved.lock() = Instant::now();
                self.reservation(permit)
            }
            // Only a closed semaphore returns an error, and nobody closes this one.
            Err(_) => std::future::pending().await,
        }
    }

    /// Reserves up to `wanted` bytes, but at most a quarter of the free ones, and at least `least`. So long-lived
    /// reservations become smaller when memory is short, and something is left for the next request.
    pub async fn reserve_share(&self, wanted: usize, least: usize) -> Reservation {
        match self.try_reserve_share(wanted, least) {
            Some(reservation) => reservation,
            None => self.reserve(least).await,
        }
    }

    /// Like [`Self::reserve_share`], if that need not wait.
    pub fn try_reserve_share(&self, wanted: usize, least: usize) -> Option<Reservation> {
        self.try_reserve((self.available_bytes() / 4).min(wanted).max(least))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn dropped_reservations_are_returned() {
        let budget = Budget::new(100);
        let a = budget.try_reserve(60).unwrap();
        assert!(budget.try_reserve(41).is_none());
        assert_eq!(budget.available_bytes(), 40);
        drop(a);
        assert_eq!(budget.available_bytes(), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_without_progress_is_measured() {
        let budget = Budget::new(100);
        let mut held = budget.try_reserve(100).unwrap();
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(budget.stalled_for(), Duration::ZERO, "nobody waits");
        let tasks = [10, 20].map(|bytes| {
            let budget = budget.clone();
            tokio::spawn(async move { budget.reserve(bytes).await })
        });
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(budget.stalled_for().as_secs(), 5);
        held.shrink_to(90);
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(budget.stalled_for().as_secs(), 3, "the first task got its bytes");
        drop(held);
        for task in tasks {
            task.await.unwrap();
        }
        assert_eq!(budget.stalled_for(), Duration::ZERO);
    }

    #[tokio::test]
    async fn a_reservation_grows_while_there_are_free_bytes() {
        let budget = Budget::new(100);
        let mut held = budget.try_reserve(10).unwrap();
        assert!(held.try_grow(50) && !held.try_grow(41) && held.try_grow(40));
        assert_eq!((held.bytes(), budget.available_bytes()), (100, 0));
        held.shrink_to(50);
        held.merge(budget.try_reserve(30).unwrap());
        held.merge(Budget::new(100).try_reserve(30).unwrap());
        assert_eq!((held.bytes(), budget.available_bytes()), (80, 20));
        drop(held);
        assert_eq!(budget.available_bytes(), 100);
    }

    #[tokio::test]
    async fn unneeded_bytes_are_returned_early() {
        let budget = Budget::new(100);
        let mut a = budget.try_reserve(60).unwrap();
        a.shrink_to(70);
        assert_eq!((a.bytes(), budget.available_bytes()), (60, 40));
        a.shrink_to(10);
        assert_eq!((a.bytes(), budget.available_bytes()), (10, 90));
        drop(a);
        assert_eq!(budget.available_bytes(), 100);
    }

    #[tokio::test]
    async fn more_than_everything_takes_everything() {
        let budget = Budget::new(100);
        let _all = budget.reserve(1_000_000).await;
        assert_eq!(budget.available_bytes(), 0);
        assert!(budget.try_reserve(1).is_none());
    }

    #[tokio::test]
    async fn shares_shrink_as_the_budget_does() {
        let budget = Budget::new(1000);
        let mut held = Vec::new();
        let mut sizes = Vec::new();
        while budget.available_bytes() >= 50 {
            held.push(budget.reserve_share(400, 50).await);
            sizes.push(held.last().unwrap().bytes());
        }
        assert_eq!(sizes[..3], [250, 187, 140]);
        assert!(sizes.iter().is_sorted_by(|a, b| a >= b) && sizes.ends_with(&[50]), "{sizes:?}");
        assert_eq!(budget.reserve_share(5, 1).await.bytes(), 5);
    }

    #[tokio::test]
    async fn a_holder_sees_that_others_wait() {
        let budget = Budget::new(100);
        let held = budget.try_reserve(60).unwrap();
        assert!(!held.is_wanted());
        let waiting = tokio::spawn({
            let budget = budget.clone();
            async move { budget.reserve_share(50, 50).await.bytes() }
        });
        while !held.is_wanted() {
            tokio::task::yield_now().await;
        }
        drop(held);
        assert_eq!(waiting.await.unwrap(), 50);
        let held = budget.try_reserve(100).unwrap();
        let gave_up = tokio::time::timeout(Duration::from_millis(1), budget.reserve(1)).await;
        assert!(gave_up.is_err() && !held.is_wanted());
    }

    #[tokio::test]
    async fn a_large_frame_is_not_overtaken() {
        let budget = Budget::new(100);
        let small = budget.try_reserve(50).unwrap();
        let waiting = tokio::spawn({
            let budget = budget.clone();
            async move { drop(budget.reserve(100).await) }
        });
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert!(budget.try_reserve(1).is_none());
        drop(small);
        waiting.await.unwrap();
        assert_eq!(budget.available_bytes(), 100);
    }
}
