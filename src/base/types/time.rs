//! The wall clock. It can jump, so timers use tokio's time instead, which tests can pause.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// If reading both clocks takes longer, the thread was interrupted between them.
const MAX_READING_TIME: Duration = Duration::from_millis(50);

/// A test can replace it.
pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since the Unix epoch. May jump in either direction.
    fn wall_ms(&self) -> i64;

    /// The wall clock minus the monotonic one. It changes when the time is set, or the machine resumes.
    fn lead_over_monotonic_ms(&self) -> i64 {
        0
    }
}

pub type SharedClock = Arc<dyn Clock>;

#[derive(Clone, Copy, Default, Debug)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn wall_ms(&self) -> i64 {
        match SystemTime::now().duration_since(UNIX_EPOCH) {
            Ok(since) => i64::try_from(since.as_millis()).unwrap_or(i64::MAX),
            Err(before) => i64::try_from(before.duration().as_millis()).map_or(i64::MIN, |ms| -ms),
        }
    }

    fn lead_over_monotonic_ms(&self) -> i64 {
        static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

        loop {
            let before = ORIGIN.elapsed();
            let wall_ms = self.wall_ms();
            if ORIGIN.elapsed().saturating_sub(before) <= MAX_READING_TIME {
                return wall_ms.saturating_sub(i64::try_from(before.as_millis()).unwrap_or(i64::MAX));
            }
        }
    }
}
