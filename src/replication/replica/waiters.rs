//! Requests that wait for a partition: producers until an offset is acknowledged, fetches until enough bytes arrive.
//! The partition wakes them; nobody polls.

use parking_lot::Mutex;
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::sync::{Notify, oneshot};

use super::partition::ReplicaError;
use crate::store::StoreError;

/// An offset that changes with the log, and the requests that wait until it reaches theirs. They arrive almost always in the
/// order of their offsets.
#[derive(Debug, Default)]
pub struct OffsetWaiters {
    /// Changes only while `state` is locked.
    reached: AtomicI64,
    state: Mutex<OffsetState>,
}

#[derive(Debug, Default)]
struct OffsetState {
    /// In a box, because few of 100,000 partitions have one.
    failed: Option<Box<ReplicaError>>,
    waiting: VecDeque<(i64, oneshot::Sender<Result<(), ReplicaError>>)>,
}

/// Resolves when the offset is reached, or with the error that makes that impossible.
pub enum OffsetWait {
    Passed,
    Waiting(oneshot::Receiver<Result<(), ReplicaError>>),
}

impl OffsetWait {
    pub async fn done(self) -> Result<(), ReplicaError> {
        match self {
            Self::Passed => Ok(()),
            Self::Waiting(receiver) => receiver.await.unwrap_or(Err(ReplicaError::Store(StoreError::Closed))),
        }
    }
}

impl OffsetWaiters {
    pub fn starting_at(reached: i64) -> Self {
        Self { reached: AtomicI64::new(reached), ..Self::default() }
    }

    /// Every record below this offset is there.
    pub fn reached(&self) -> i64 {
        self.reached.load(Ordering::Acquire)
    }

    /// Waits until every record below `offset` is there.
    pub fn wait_for(&self, offset: i64) -> OffsetWait {
        let mut state = self.state.lock();
        if self.reached() >= offset {
            return OffsetWait::Passed;
        }
        let (sender, receiver) = oneshot::channel();
        if let Some(error) = &state.failed {
            let _ = sender.send(Err((**error).clone()));
            return OffsetWait::Waiting(receiver);
        }
        // Otherwise requests that have ended in another way pile up while the offset stands still.
        while state.waiting.pop_front_if(|(_, sender)| sender.is_closed()).is_some() {}

        let at = match state.waiting.back() {
            Some((last, _)) if *last > offset => state.waiting.partition_point(|(waiting, _)| *waiting <= offset),
            _ => state.waiting.len(),
        };
        state.waiting.insert(at, (offset, sender));
        OffsetWait::Waiting(receiver)
    }

    /// Every record below `offset` is there now. Calls `then` before the offset can change again.
    pub fn advance(&self, offset: i64, then: impl FnOnce()) {
        let mut state = self.state.lock();
        self.reached.fetch_max(offset, Ordering::AcqRel);
        while state.waiting.front().is_some_and(|(waiting, _)| *waiting <= offset) {
            if let Some((_, sender)) = state.waiting.pop_front() {
                let _ = sender.send(Ok(()));
            }
        }
        then();
    }

    /// Calls `f` with the offset, which cannot change until `f` returns.
    pub fn with_reached(&self, f: impl FnOnce(i64)) {
        let _unchanged = self.state.lock();
        f(self.reached());
    }

    /// The records at `offset` and above were removed. [`Self::with_reached`] cannot run between `first` and the change.
    pub fn go_back(&self, offset: i64, first: impl FnOnce()) {
        let _unchanged = self.state.lock();
        first();
        self.reached.fetch_min(offset, Ordering::AcqRel);
    }

    /// Every current waiter gets the error.
    pub fn interrupt(&self, error: &ReplicaError) {
        for (_, sender) in self.state.lock().waiting.drain(..) {
            let _ = sender.send(Err(error.clone()));
        }
    }

    /// Nothing more will come: every current and future waiter gets the error.
    pub fn fail(&self, error: &ReplicaError) {
        self.state.lock().failed.get_or_insert_with(|| Box::new(error.clone()));
        self.interrupt(error);
    }
}

/// One fetch that waits for `min_bytes` in total over its partitions. Each partition reports that it has grown, so that
/// only those are read again.
#[derive(Debug)]
pub struct FetchWaiter {
    missing_bytes: AtomicI64,
    grown: Mutex<Vec<usize>>,
    wake: Notify,
}

impl FetchWaiter {
    pub fn new(missing_bytes: i64) -> Arc<Self> {
        Arc::new(Self {
            missing_bytes: AtomicI64::new(missing_bytes),
            grown: Mutex::new(Vec::new()),
            wake: Notify::new(),
        })
    }

    /// The partition that the fetch knows as `index` has `bytes` more.
    pub fn grew(&self, index: usize, bytes: i64) {
        let mut grown = self.grown.lock();
        if !grown.contains(&index) {
            grown.push(index);
        }
        drop(grown);
        if self.missing_bytes.fetch_sub(bytes, Ordering::AcqRel) <= bytes {
            self.wake.notify_one();
        }
    }

    /// The fetch reads the partition again now, for example because that has lost its leader or was deleted.
    pub fn interrupt(&self, index: usize) {
        self.grew(index, i64::MAX / 2);
    }

    /// Waits until enough bytes have come.
    pub async fn enough(&self) {
        self.wake.notified().await;
    }

    /// The partitions that have grown since the last call.
    pub fn take_grown(&self) -> Vec<usize> {
        std::mem::take(&mut *self.grown.lock())
    }
}

/// The fetches that wait for one partition.
#[derive(Debug, Default)]
pub struct FetchWaiters {
    waiting: Mutex<Vec<Registered>>,
}

#[derive(Debug)]
struct Registered {
    index: usize,
    /// Whether it waits for the last stable offset instead of the high watermark.
    read_committed: bool,
    waiter: Arc<FetchWaiter>,
}

impl FetchWaiters {
    /// Registers a fetch, which knows this partition as `index`. The caller must read the partition once more after
    /// this call, because bytes may have arrived just before.
    pub fn register(&self, index: usize, read_committed: bool, waiter: &Arc<FetchWaiter>) {
        self.waiting.lock().push(Registered { index, read_committed, waiter: Arc::clone(waiter) });
    }

    pub fn unregister(&self, waiter: &Arc<FetchWaiter>) {
        self.waiting.lock().retain(|other| !Arc::ptr_eq(&other.waiter, waiter));
    }

    /// The high watermark has passed `bytes`, and the last stable offset `stable_bytes`. If that has not moved, it is `None`.
    pub fn grew(&self, bytes: usize, stable_bytes: Option<usize>) {
        for Registered { index, read_committed, waiter } in self.waiting.lock().iter() {
            let bytes = if *read_committed { stable_bytes } else { Some(bytes) };
            if let Some(bytes) = bytes {
                waiter.grew(*index, i64::try_from(bytes).unwrap_or(i64::MAX / 2));
            }
        }
    }

    pub fn interrupt(&self) {
        self.waiting.lock().iter().for_each(|one| one.waiter.interrupt(one.index));
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.waiting.lock().len()
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The partitions of a follower's session that have changed since its last fetch, by their place in the session.
#[derive(Debug, Default)]
pub struct Changes {
    places: Mutex<Places>,
    grown: Notify,
}

#[derive(Debug, Default)]
struct Places {
    in_order: Vec<usize>,
    known: HashSet<usize, ahash::RandomState>,
}

impl Changes {
    pub fn add(&self, place: usize) {
        let mut places = self.places.lock();
        if places.known.insert(place) {
            places.in_order.push(place);
        }
    }

    /// The partition has more records, or another leader. The follower's fetch does not wait any longer.
    fn add_and_wake(&self, place: usize) {
        self.add(place);
        self.grown.notify_one();
    }

    pub fn take(&self) -> Vec<usize> {
        let mut places = self.places.lock();
        places.known.clear();
        std::mem::take(&mut places.in_order)
    }

    /// Waits until a partition has more records, or another leader.
    pub async fn grown(&self) {
        self.grown.notified().await;
    }
}

/// The sessions of the followers that copy a partition, each with the partition's place in it.
#[derive(Debug, Default)]
pub struct Subscribers(Mutex<Vec<(usize, Arc<Changes>)>>);

impl Subscribers {
    pub fn add(&self, place: usize, changes: &Arc<Changes>) {
        self.0.lock().push((place, Arc::clone(changes)));
    }

    pub fn remove(&self, changes: &Arc<Changes>) {
        self.0.lock().retain(|(_, other)| !Arc::ptr_eq(other, changes));
    }

    /// The partition has more records, or another leader.
    pub fn wake(&self) {
        self.0.lock().iter().for_each(|(place, changes)| changes.add_and_wake(*place));
    }

    /// The high watermark has moved. Followers learn it with their next answer.
    pub fn note(&self) {
        self.0.lock().iter().for_each(|(place, changes)| changes.add(*place));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn offsets_wake_exactly_those_that_they_pass() {
        let waiters = OffsetWaiters::starting_at(5);
        assert!(matches!(waiters.wait_for(5), OffsetWait::Passed));
        let (later, sooner) = (waiters.wait_for(20), waiters.wait_for(10));
        waiters.advance(10, || ());
        assert_eq!(sooner.done().await, Ok(()));
        let mut later = Box::pin(later.done());
        assert!(tokio::time::timeout(Duration::from_millis(5), &mut later).await.is_err());
        let closed = ReplicaError::Store(StoreError::Closed);
        waiters.fail(&closed);
        assert_eq!(later.await, Err(closed.clone()));
        assert_eq!(waiters.wait_for(30).done().await, Err(closed));
        assert_eq!(waiters.wait_for(7).done().await, Ok(()), "what is there stays acknowledged");
    }

    #[tokio::test]
    async fn an_offset_can_go_back_and_be_reached_again() {
        let waiters = OffsetWaiters::starting_at(5);
        waiters.advance(10, || ());
        waiters.go_back(7, || {});
        let again = waiters.wait_for(8);
        assert!(matches!(again, OffsetWait::Waiting(_)));
        assert!(matches!(waiters.wait_for(7), OffsetWait::Passed));
        let unknown = ReplicaError::Store(StoreError::Closed);
        waiters.interrupt(&unknown);
        assert_eq!(again.done().await, Err(unknown));
        let next = waiters.wait_for(8);
        waiters.advance(8, || ());
        assert_eq!(next.done().await, Ok(()), "an interruption is not for good");
    }

    #[tokio::test]
    async fn a_fetch_wakes_when_its_partitions_together_have_enough() {
        let (first, second) = (FetchWaiters::default(), FetchWaiters::default());
        let waiter = FetchWaiter::new(100);
        first.register(0, false, &waiter);
        second.register(1, true, &waiter);
        first.grew(60, None);
        second.grew(100, None);
        assert!(tokio::time::timeout(Duration::from_millis(5), waiter.enough()).await.is_err());
        second.grew(0, Some(40));
        waiter.enough().await;
        assert_eq!(waiter.take_grown(), vec![0, 1]);
        first.unregister(&waiter);
        assert!(first.is_empty());
        assert_eq!(second.len(), 1);
    }
}
