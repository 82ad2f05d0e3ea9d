//! Collects the facts for the way of a group ([`way::choose`]), and waits until that way is free.

use std::time::{Duration, Instant};

use super::Writer;
use crate::StoreError;
use crate::write::spool::Room;
use crate::write::way::{self, Facts, Way};

impl Writer {
    /// Decides how the next group is written, and waits until that can begin. [`Way::Spool`] comes with its room.
    pub(super) fn choose_way(&mut self, bytes: u64) -> Result<(Way, Option<Room>), StoreError> {
        let mut now = Instant::now();
        if self.in_flight.is_empty() {
            self.spool.device_keeps_up();
        }
        let spool_bytes = self.shared.spool_bytes();
        let mut facts = Facts { spool: self.spool.facts(bytes, spool_bytes, now), ..self.facts(bytes, now) };
        let way = loop {
            match way::choose(&facts) {
                Some(Way::Spool) => {
                    let place = self.current.as_ref().map(|current| (current.seed.file_id, current.position));
                    if let Some(room) = place.and_then(|place| self.spool.room_for(place, bytes, spool_bytes)) {
                        self.spool.note_traffic(bytes, now);
                        return Ok((Way::Spool, Some(room)));
                    }
                    facts.spool = None;
                }
                Some(way) => break way,
                None => {
                    self.in_flight.look_for(self.patience().unwrap_or_default());
                    self.complete(false)?;
                    now = Instant::now();
                    facts = self.facts(bytes, now);
                }
            }
        };
        // The spool is no way for these groups, whatever the traffic is.
        let passes_spool_by = matches!(way, Way::Durable { .. } | Way::Direct { in_flight: false });
        if !passes_spool_by && !facts.reader_needs_page_cache {
            self.spool.note_traffic(bytes, now);
        }
        self.burst.note(way, bytes, now);
        while way.is_in_flight() && !self.in_flight.has_room() {
            self.in_flight.look(true);
            self.complete(false)?;
        }
        Ok((way, None))
    }

    /// Without the spool.
    fn facts(&self, bytes: u64, now: Instant) -> Facts {
        let burst = self.burst.at(now);
        Facts {
            is_large: bytes >= self.shared.options.large_group_bytes as u64,
            needs_sync: self.group.sync,
            earlier_are_durable: self.needs_no_sync(),
            has_groups_in_flight: !self.in_flight.is_empty(),
            device_has_room: self.in_flight.has_room(),
            reader_needs_page_cache: self.shared.reader.needs_page_cache(),
            spool: None,
            is_patient: self.patience().is_some(),
            may_overflow: burst.may_overflow(),
            is_overflowing: burst.is_overflowing(),
        }
    }

    /// How long to wait for the device before the page cache takes the next group. `None` if it need not wait.
    pub(super) fn patience(&self) -> Option<Duration> {
        way::patience(self.in_flight.full_for()?, self.burst.may_overflow(), self.shared.reader.needs_page_cache())
    }

    pub(super) fn count(&self, way: Way, bytes: u64) {
        let ways = &self.shared.options.metrics.write_ways;
        let counter = match way {
            Way::PageCache => &ways.page_cache,
            Way::Spool => &ways.spool,
            Way::Direct { .. } => &ways.direct,
            Way::Overflow { .. } => &ways.overflow,
            Way::Durable { .. } => &ways.durable,
        };
        counter.increment(bytes);
    }
}
