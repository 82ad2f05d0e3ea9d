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
/// If the file took longer for a write, the disk or the page cache is busy. Then guests do not write for [`SLOW_PAUSE`] times as long.
const LONGEST_WRITE: Duration = Duration::from_millis(1);
/// The same for the whole step. Now and then it passes many rows to the index, which takes a millisecond.
const LONGEST_STEP: Duration = Duration::from_millis(5);
const SLOW_PAUSE: u32 = 20;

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
        let took = begun.elapsed();
        if self.last_write_took > LONGEST_WRITE || took > LONGEST_STEP {
            self.slow_until = Instant::now() + SLOW_PAUSE * took;
        }
        if self.plans() != plans {
            self.shared.call_writer();
        }
        true
    }

    /// Whether so many bytes of records are written in no longer than it takes to wake the writer's thread.
    fn can_write(&self, bytes: usize, durability: Durability, now: Instant) -> bool {
        let is_idle = self.in_flight.is_empty() && self.checkpoint.is_none() && self.moved.is_empty();
        let fits = || bytes <= CACHED_BYTES || (bytes <= SPOOLED_BYTES && self.is_spooling());
        durability == Durability::Written && is_idle && self.slow_until <= now && fits()
    }

    /// Whether so many bytes of records make a direct write, which can begin at once.
    fn can_lay_out(&self, bytes: usize, durability: Durability) -> bool {
        // While the device is busy anyway, short writes gather in the queue. That makes longer runs.
        let least_bytes = self.shared.options.large_group_bytes * if self.in_flight.is_empty() { 1 } else { 2 };
        let is_direct = || match durability {
            Durability::Synced => self.shared.options.sync && self.needs_no_sync(),
            Durability::Written => {
                !self.is_spooling() && !self.burst.absorbs() && !self.shared.reader.needs_page_cache()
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
