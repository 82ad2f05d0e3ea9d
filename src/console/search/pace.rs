//! Clients first: while a broker writes, all its searches together make one small read at a time, and rest after each.
//!
//! A sync waits for the reads that the device has already taken. To give way only when a write arrives is too late.

use parking_lot::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use crate::api::Broker;

/// Partitions share their files, so the device reads several times as much.
pub(super) const SMALL_READ_BYTES: usize = 256 * 1024;
/// The next write is expected for so long after the last one.
const BUSY_FOR: Duration = Duration::from_secs(2);
/// A read takes this many times as long as the rest after it.
const READ_PER_REST: u32 = 3;
/// A search on a stalled disk must not stop those on other disks.
const MAX_WAIT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Pace {
    writes: Mutex<Writes>,
    reading: Mutex<()>,
}

#[derive(Default)]
struct Writes {
    stored_bytes: u64,
    changed_at: Option<Instant>,
}

/// The permission for one small read.
pub(super) struct Turn<'a> {
    _alone: Option<MutexGuard<'a, ()>>,
    began: Instant,
}

impl Pace {
    /// Blocks. `None` if a search can have the disks for itself.
    pub(super) fn turn(&self, broker: &Broker) -> Option<Turn<'_>> {
        // This also shows the writes of followers and coordinators.
        let stored_bytes = broker.replicas.stores().iter().map(|store| store.live_bytes()).sum();
        self.turn_at(Instant::now(), stored_bytes, broker.read_memory.waiting() > 0)
    }

    fn turn_at(&self, now: Instant, stored_bytes: u64, consumers_wait: bool) -> Option<Turn<'_>> {
        let mut writes = self.writes.lock();
        if writes.stored_bytes != stored_bytes {
            *writes = Writes { stored_bytes, changed_at: Some(now) };
        }
        let is_busy = consumers_wait || writes.changed_at.is_some_and(|at| now < at + BUSY_FOR);
        drop(writes);
        is_busy.then(|| Turn { _alone: self.reading.try_lock_for(MAX_WAIT), began: Instant::now() })
    }
}

impl Turn<'_> {
    /// Blocks, and keeps the other searches waiting too.
    pub(super) fn rest(self) {
        std::thread::sleep((self.began.elapsed() / READ_PER_REST).min(MAX_WAIT));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_holds_back_between_writes_and_not_on_an_idle_broker() {
        let (pace, began) = (Pace::default(), Instant::now());
        let holds_back = |ms, bytes| pace.turn_at(began + Duration::from_millis(ms), bytes, false).is_some();
        assert!(holds_back(0, 100) && holds_back(1999, 100));
        assert!(!holds_back(2000, 100));
        // Retention may delete more than producers write.
        assert!(holds_back(9000, 50) && holds_back(10_000, 60) && holds_back(11_500, 60));
        assert!(!holds_back(12_000, 60));
        assert!(pace.turn_at(began + Duration::from_secs(20), 60, true).is_some());
    }

    #[test]
    fn searches_take_turns_but_do_not_wait_forever() {
        let (pace, began) = (Pace::default(), Instant::now());
        let stalled = pace.turn_at(began, 1, false).unwrap();
        let second = pace.turn_at(began, 1, false).unwrap();
        assert!(second.began >= began + MAX_WAIT);
        stalled.rest();
        assert!(second.began.elapsed() >= MAX_WAIT / READ_PER_REST && !pace.reading.is_locked());
    }
}
