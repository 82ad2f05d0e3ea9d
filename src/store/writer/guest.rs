//! What a guest ([`crate::store::desk`]) may do in the place of the writer's thread. It has clients of its own, so it never waits for the device.

use std::time::{Duration, Instant};

use super::Writer;
use crate::store::Durability;

/// A guest writes at most so much into the page cache.
const CACHED_BYTES: usize = 64 * 1024;
/// The spool takes more in the same time.
const SPOOLED_BYTES: usize = 1024 * 1024;
/// A guest lays out at most so much for a direct write. It is faster at that than another thread, because its processor's cache has the requests.
const LAID_OUT_BYTES: usize = 2 * 1024 * 1024;
/// If the file took longer for two writes in a row, the disk or the page cache is busy. One such write says little: the system may have run another thread meanwhile.
const LONGEST_WRITE: Duration = Duration::from_millis(1);
/// A single step that takes longer than this starts a pause, too. Now and then a step passes many rows to the index, which takes a millisecond.
const LONGEST_STEP: Duration = Duration::from_millis(5);
/// In a pause, guests do not write. It lasts this many times as long as the slow step.
const SLOW_PAUSE: u32 = 20;

/// Whether writes have been quick enough for guests.
pub(super) struct WriteTimes {
    slow_writes_in_a_row: u8,
    /// Until then, guests only lay groups out for the device.
    slow_until: Instant,
}

impl WriteTimes {
    pub(super) fn new(now: Instant) -> Self {
        WriteTimes { slow_writes_in_a_row: 0, slow_until: now }
    }

    /// For each group that is not left to another thread, whoever writes it.
    pub(super) fn note_write(&mut self, took: Duration) {
        self.slow_writes_in_a_row = if took > LONGEST_WRITE { self.slow_writes_in_a_row.saturating_add(1) } else { 0 };
    }

    fn note_step(&mut self, begun: Instant, now: Instant) {
        let took = now.saturating_duration_since(begun);
        if self.slow_writes_in_a_row >= 2 || took > LONGEST_STEP {
            self.slow_until = now + SLOW_PAUSE * took;
        }
    }

    fn is_quick(&self, now: Instant) -> bool {
        self.slow_until <= now
    }
}

impl Writer {
    /// Writes what is in the queue, or begins to, if that is quick. Otherwise returns false, and leaves it there.
    pub(in crate::store) fn write_short(&mut self) -> bool {
        // A new record file takes long.
        let room_bytes = self.current.as_ref().map_or(0, |current| (current.size_bytes - current.position) as usize);
        let (mut taken, begun) = (std::mem::take(&mut self.taken), Instant::now());
        let is_short =
            |bytes, durability| self.can_write(bytes, durability, begun) || self.can_lay_out(bytes, durability);
        let are_short = self.shared.take_short(&mut taken, room_bytes, is_short);
        if taken.items.is_empty() {
            self.taken = taken;
            return are_short;
        }
        let plans = self.plans();
        taken.items.drain(..).for_each(|item| self.take_in(item));
        let done = self.close_group();
        // Leave the completion to the writer's thread, which the end of the direct write calls. An earlier group could make it wait for a checkpoint.
        if self.in_flight.is_writing() {
            self.end_step(done, taken);
            return true;
        }
        let done = done.and_then(|()| self.complete(false));
        self.end_step(done, taken);
        self.write_times.note_step(begun, Instant::now());
        if self.plans() != plans {
            self.shared.call_writer();
        }
        true
    }

    /// Whether so many bytes of records are written in no longer than it takes to wake the writer's thread.
    fn can_write(&self, bytes: usize, durability: Durability, now: Instant) -> bool {
        let is_idle = self.in_flight.is_empty() && self.checkpoint.is_none() && self.moved.is_empty();
        let fits = || bytes <= CACHED_BYTES || (bytes <= SPOOLED_BYTES && self.is_spooling());
        durability == Durability::Written && is_idle && self.write_times.is_quick(now) && fits()
    }

    /// Whether so many bytes of records make a direct write, which can begin at once.
    fn can_lay_out(&self, bytes: usize, durability: Durability) -> bool {
        // While the device is busy anyway, short writes gather in the queue. That makes longer runs.
        let least_bytes = self.shared.options.large_group_bytes * if self.in_flight.is_empty() { 1 } else { 2 };
        let is_direct = || match durability {
            Durability::Synced => self.shared.options.sync && self.needs_no_sync(),
            Durability::Written => {
                // A spool that is too full for short writes could still take this one.
                !self.spool.may_take(self.shared.spool_bytes())
                    && !self.burst.absorbs()
                    && !self.shared.reader.needs_page_cache()
            }
        };
        (least_bytes..=LAID_OUT_BYTES).contains(&bytes) && self.in_flight.has_room() && is_direct()
    }

    fn is_spooling(&self) -> bool {
        self.spool.is_in_use(self.shared.spool_bytes()) && !self.shared.reader.needs_page_cache()
    }

    /// What the writer's thread has set its timer by.
    fn plans(&self) -> [Option<Instant>; 3] {
        [self.dirty_since, self.next_sync(), self.next_flush()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether guests go on after steps that are single writes of so many milliseconds.
    fn goes_on_after(writes_ms: &[u64]) -> bool {
        let mut now = Instant::now();
        let mut write_times = WriteTimes::new(now);
        for took in writes_ms.iter().copied().map(Duration::from_millis) {
            write_times.note_write(took);
            write_times.note_step(now, now + took);
            now += took;
        }
        assert!(write_times.is_quick(now + Duration::from_secs(1)), "each pause ends");
        write_times.is_quick(now)
    }

    #[test]
    fn guests_pause_for_a_slow_disk_but_not_for_one_interruption() {
        assert!(goes_on_after(&[0, 3]) && goes_on_after(&[3, 0, 3]));
        assert!(!goes_on_after(&[2, 2]) && !goes_on_after(&[0, 20]) && !goes_on_after(&[20, 0]));
    }
}
