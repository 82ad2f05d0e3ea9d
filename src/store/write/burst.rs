//! Decides which write groups bypass the page cache.
//!
//! A direct write needs a tenth of the processor time, because the kernel allocates and clears no pages. But it ends only when the device has the data. So the page
//! cache takes what clients write faster than that, for a while. When it is full, it would only cost memory and processor time.

use std::time::{Duration, Instant};

use crate::io::WriteMode;

/// So much of a burst goes through the page cache, if the device is slower than the clients.
const ABSORBED_BYTES: u64 = 2 * 1024 * 1024 * 1024;
/// After each part of this size, the device gets another chance: others may have kept it busy only for a moment.
const STEP_BYTES: u64 = 128 * 1024 * 1024;
/// A burst has ended when no large group came for this time.
const BURST_ENDS_AFTER: Duration = Duration::from_secs(1);

/// The large write groups of the current burst.
pub(crate) struct Burst {
    large_bytes: u64,
    /// How much of the burst went through the page cache.
    absorbed_bytes: u64,
    /// Until `absorbed_bytes` reaches this, the page cache takes everything.
    absorbs_to_bytes: u64,
    last: Option<Instant>,
}

impl Burst {
    /// Groups of at least `large_bytes` are worth a direct write.
    pub(crate) fn new(large_bytes: usize) -> Self {
        let large_bytes = large_bytes as u64;
        Burst { large_bytes, absorbed_bytes: 0, absorbs_to_bytes: 0, last: None }
    }

    /// Whether the page cache still takes what the device cannot.
    pub(crate) fn can_absorb(&self) -> bool {
        self.absorbed_bytes < ABSORBED_BYTES
    }

    /// How to write the next group, which has this size and need not be durable. `device_is_free` says whether a direct write can begin at once.
    pub(crate) fn mode(&mut self, group_bytes: u64, now: Instant, device_is_free: bool) -> WriteMode {
        if group_bytes < self.large_bytes {
            return WriteMode::Cached;
        }
        if self.last.is_none_or(|last| now.duration_since(last) > BURST_ENDS_AFTER) {
            (self.absorbed_bytes, self.absorbs_to_bytes) = (0, 0);
        }
        self.last = Some(now);
        if !device_is_free && self.can_absorb() {
            self.absorbs_to_bytes = self.absorbed_bytes + STEP_BYTES;
        }
        if self.absorbed_bytes >= self.absorbs_to_bytes {
            return WriteMode::Direct;
        }
        self.absorbed_bytes += group_bytes;
        WriteMode::Cached
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: u64 = 4 * 1024 * 1024;

    #[test]
    fn only_large_groups_bypass_the_page_cache() {
        let mut burst = Burst::new(LARGE as usize);
        assert_eq!(burst.mode(LARGE, Instant::now(), true), WriteMode::Direct);
        assert_eq!(burst.mode(LARGE - 1, Instant::now(), true), WriteMode::Cached);
    }

    #[test]
    fn the_page_cache_absorbs_what_the_device_cannot_take_but_not_forever() {
        let (mut burst, mut now, mut cached_bytes) = (Burst::new(LARGE as usize), Instant::now(), 0);
        while burst.mode(LARGE, now, false) == WriteMode::Cached {
            cached_bytes += LARGE;
            now += Duration::from_millis(100);
        }
        assert!((ABSORBED_BYTES..=ABSORBED_BYTES + STEP_BYTES).contains(&cached_bytes), "{cached_bytes}");
        assert!(!burst.can_absorb());
        now += 2 * BURST_ENDS_AFTER;
        assert_eq!(burst.mode(LARGE, now, false), WriteMode::Cached, "a new burst");
    }

    #[test]
    fn a_device_that_was_busy_for_a_moment_is_used_again() {
        let (mut burst, now, mut cached_bytes) = (Burst::new(LARGE as usize), Instant::now(), 0);
        let mut is_free = false;
        while burst.mode(LARGE, now, is_free) == WriteMode::Cached {
            cached_bytes += LARGE;
            is_free = true;
        }
        assert_eq!(cached_bytes, STEP_BYTES);
    }
}
