//! Notices a disk that hangs without an error: work waits for it, and none ends.
//!
//! The work only counts. Whoever watches reads the clock.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Of a longer time between two looks only this counts, because the whole process may have been paused.
const LONGEST_STEP: Duration = Duration::from_secs(1);
/// One fsync in the background can have gigabytes to write, and no client waits for it.
const SYNC_PATIENCE: u32 = 3;

/// Watches one kind of work.
#[derive(Debug, Default)]
pub struct StallTimer {
    begun: AtomicU64,
    ended: AtomicU64,
    last_look: Mutex<Option<Look>>,
}

#[derive(Clone, Copy, Debug)]
struct Look {
    at: Instant,
    ended: u64,
    stalled_for: Duration,
}

/// Work that ends when this is dropped.
pub struct Running<'a>(&'a StallTimer);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.end(1);
    }
}

impl StallTimer {
    pub fn run(&self) -> Running<'_> {
        self.begin();
        Running(self)
    }

    pub(crate) fn begin(&self) {
        self.begun.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn end(&self, count: usize) {
        self.ended.fetch_add(count as u64, Ordering::Relaxed);
    }

    /// For how long work has waited while none has ended. Somebody must ask at least once a second.
    pub fn stalled_for(&self) -> Duration {
        self.look(Instant::now())
    }

    fn look(&self, at: Instant) -> Duration {
        let mut last_look = self.last_look.lock();
        let ended = self.ended.load(Ordering::Relaxed);
        let is_waiting = self.begun.load(Ordering::Relaxed) > ended;

        let stalled_for = match *last_look {
            Some(last) if last.ended == ended => last.stalled_for + at.duration_since(last.at).min(LONGEST_STEP),
            _ => Duration::ZERO,
        };
        *last_look = is_waiting.then_some(Look { at, ended, stalled_for });
        stalled_for
    }
}

/// The kinds of work of a store. Each can hang while the others go on in the page cache.
#[derive(Default)]
pub(crate) struct StallTimers {
    pub writes: StallTimer,
    pub reads: StallTimer,
    /// Also the mover's writes, for which no client waits either.
    pub syncs: StallTimer,
}

impl StallTimers {
    pub fn stall(&self, limit: Duration) -> Option<Duration> {
        let limits = [(&self.writes, limit), (&self.reads, limit), (&self.syncs, limit.saturating_mul(SYNC_PATIENCE))];
        limits.into_iter().filter_map(|(timer, limit)| Some(timer.stalled_for()).filter(|time| *time >= limit)).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_waiting_without_progress_counts() {
        let timer = StallTimer::default();
        let start = Instant::now();
        let look = |second| timer.look(start + Duration::from_secs(second)).as_secs();
        assert_eq!([0, 1].map(look), [0, 0], "idle");

        let waiting = timer.run();
        assert_eq!([2, 3, 4].map(look), [0, 1, 2]);
        assert_eq!(look(100), 3, "the process was paused");

        drop(timer.run());
        assert_eq!([101, 102].map(look), [0, 1], "slow, but it gets on");

        drop(waiting);
        assert_eq!([103, 104].map(look), [0, 0]);
    }
}
