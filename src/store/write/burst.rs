//! Counts how much of a burst of large write groups has overflowed into the page cache.

use std::time::{Duration, Instant};

use super::way::{OVERFLOW_BYTES, OVERFLOW_STEP_BYTES, Way};

/// A burst has ended when no large group came for this time.
const BURST_ENDS_AFTER: Duration = Duration::from_secs(1);

/// The large write groups of the current burst, as far as they need no sync and pass the spool by.
#[derive(Clone, Copy, Default)]
pub(super) struct Burst {
    overflowed_bytes: u64,
    /// What is left of the current step.
    step_bytes: u64,
    last: Option<Instant>,
}

impl Burst {
    /// The burst that a group at this time belongs to.
    pub(super) fn at(self, now: Instant) -> Self {
        let goes_on = self.last.is_some_and(|last| now.duration_since(last) <= BURST_ENDS_AFTER);
        if goes_on { self } else { Self::default() }
    }

    pub(super) fn may_overflow(self) -> bool {
        self.overflowed_bytes < OVERFLOW_BYTES
    }

    pub(super) fn is_overflowing(self) -> bool {
        self.step_bytes > 0
    }

    /// Notes the way that a group takes.
    pub(super) fn note(&mut self, way: Way, group_bytes: u64, now: Instant) {
        let burst = Burst { last: Some(now), ..self.at(now) };
        match way {
            Way::Overflow { begins_step } => {
                let step_bytes = if begins_step { OVERFLOW_STEP_BYTES } else { burst.step_bytes };
                let overflowed_bytes = burst.overflowed_bytes + group_bytes;
                *self = Burst { overflowed_bytes, step_bytes: step_bytes.saturating_sub(group_bytes), ..burst };
            }
            Way::Direct { in_flight: true } => *self = burst,
            Way::Direct { in_flight: false } | Way::PageCache | Way::Spool | Way::Durable { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: u64 = 4 * 1024 * 1024;

    #[test]
    fn the_page_cache_takes_what_the_device_cannot_but_not_forever() {
        let (mut burst, mut now, mut cached_bytes) = (Burst::default(), Instant::now(), 0);
        while burst.at(now).may_overflow() {
            burst.note(Way::Overflow { begins_step: true }, LARGE, now);
            cached_bytes += LARGE;
            now += Duration::from_millis(100);
        }
        assert_eq!(cached_bytes, OVERFLOW_BYTES);
        for _ in 0..3 {
            burst.note(Way::Direct { in_flight: true }, LARGE, now);
            now += BURST_ENDS_AFTER;
            assert!(!burst.at(now).may_overflow(), "direct writes continue the burst");
        }
        burst.note(Way::PageCache, 1, now);
        let next = burst.at(now + BURST_ENDS_AFTER);
        assert!(next.may_overflow() && !next.is_overflowing(), "small groups do not");
    }

    #[test]
    fn a_device_that_was_busy_for_a_moment_is_used_again() {
        let (mut burst, now, mut cached_bytes) = (Burst::default(), Instant::now(), LARGE);
        burst.note(Way::Overflow { begins_step: true }, LARGE, now);
        while burst.is_overflowing() {
            burst.note(Way::Overflow { begins_step: false }, LARGE, now);
            cached_bytes += LARGE;
        }
        assert_eq!(cached_bytes, OVERFLOW_STEP_BYTES);
    }
}
