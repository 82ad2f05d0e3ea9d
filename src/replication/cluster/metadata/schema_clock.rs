//! Orders schema ids by the time, which is all that goes on when a cluster goes back to a backup or a snapshot.
//!
//! No id is given before the clock has reached it, and after a restore the ids go on at the clock. An id has only 31 bits,
//! so the clock slows down: it passes 50 ids a second after a day, 3 after a year, and ends after a century.

use std::time::Duration;

/// Where the clock begins. A registry that was never restored stays below it, and so never waits.
const FIRST_ID: i64 = 1_000_000;
const LAST_ID: i64 = 2_000_000_000;
/// The clock is the square root of its age in milliseconds, times the square root of this.
const SCALE: i64 = 1_000_000;

/// An id that is further ahead follows a random jump or a wrong time. Waiting would not help.
const MAX_LEAD_MS: i64 = 60_000;

#[derive(Clone, Copy)]
pub struct SchemaClock {
    pub start_ms: i64,
    /// Is added to all its ids, so that they lie above the imported ones.
    pub base_id: i32,
}

impl SchemaClock {
    /// For a backup from before the first schema. It starts with the year 2026, so it is ahead of every forgotten clock.
    pub const EARLIEST: Self = Self { start_ms: 1_767_225_600_000, base_id: 0 };

    fn first_id(self) -> i64 {
        FIRST_ID + i64::from(self.base_id)
    }

    /// `None` if the time cannot be right.
    pub fn id_at(self, now_ms: i64) -> Option<i64> {
        let id = self.first_id() + now_ms.checked_sub(self.start_ms)?.checked_mul(SCALE)?.checked_isqrt()?;
        (id <= LAST_ID).then_some(id)
    }

    pub fn wait_for(self, id: i32, now_ms: i64) -> Duration {
        let steps = i64::from(id) - self.first_id();
        if steps <= 0 {
            return Duration::ZERO;
        }

        let due_ms = self.start_ms.saturating_add(steps * steps / SCALE + 1);
        match due_ms.saturating_sub(now_ms) {
            lead_ms @ 1..=MAX_LEAD_MS => Duration::from_millis(lead_ms.unsigned_abs()),
            _ => Duration::ZERO,
        }
    }
}
