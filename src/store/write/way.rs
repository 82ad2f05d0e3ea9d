//! Chooses how a write group gets to its record file. The writer collects the [`Facts`], and does what [`choose`] says.
//!
//! A direct write needs a tenth of the processor time of new pages in the page cache, because the kernel allocates and
//! clears nothing. But it ends only when the device has the data, and waits while the device is busy with a sync. The
//! spool is almost as cheap and does not wait, but needs one more copy.

use std::time::Duration;

use crate::io::WriteMode;

/// Clients that send so much in large groups most likely send as fast as they can. They gain nothing from an early
/// answer, and would only pay for the copy into the spool.
const BULK_BYTES_PER_S: u64 = 256 * 1024 * 1024;
/// A device that ends no direct write for so long is too slow for the clients. Then the page cache takes a part of the
/// burst, although that costs ten times the processor time.
const PATIENCE: Duration = Duration::from_millis(250);
/// At most so much of a burst overflows. When the page cache is full, it would only cost memory and processor time.
pub(super) const OVERFLOW_BYTES: u64 = 2 * 1024 * 1024 * 1024;
/// After each step of this size the device gets another chance: others may have kept it busy only for a moment.
pub(super) const OVERFLOW_STEP_BYTES: u64 = 128 * 1024 * 1024;

/// How a group gets to its record file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// The writer writes it into the page cache.
    PageCache,
    /// The writer copies it into the spool.
    Spool,
    /// Past the page cache. `in_flight`: by another thread, while the writer goes on.
    Direct { in_flight: bool },
    /// Into the page cache, although it is large, because the device is too slow.
    Overflow { begins_step: bool },
    /// One write that ends when the group is on stable storage.
    Durable { in_flight: bool },
}

impl Way {
    pub(super) fn mode(self) -> WriteMode {
        match self {
            Self::PageCache | Self::Spool | Self::Overflow { .. } => WriteMode::Cached,
            Self::Direct { .. } => WriteMode::Direct,
            Self::Durable { .. } => WriteMode::Durable,
        }
    }

    pub(super) fn is_in_flight(self) -> bool {
        matches!(self, Self::Direct { in_flight: true } | Self::Durable { in_flight: true })
    }
}

/// What the way of a group depends on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    /// Whether it has [`crate::options::StoreOptions::large_group_bytes`]. A direct write of a smaller group costs more
    /// than its pages would.
    pub is_large: bool,
    /// Whether one of its writes must be synced.
    pub needs_sync: bool,
    /// Whether all earlier groups are on stable storage as soon as their own writes have ended.
    pub earlier_are_durable: bool,
    pub has_groups_in_flight: bool,
    /// Whether one more direct write can begin at once.
    pub device_has_room: bool,
    /// Whether a consumer follows so far behind that it reads from the files, and the device is slow. It would never
    /// catch up without the page cache.
    pub reader_needs_page_cache: bool,
    /// `None` if there may be no spool, or if it has no room.
    pub spool: Option<SpoolFacts>,
    /// Whether the writer should still wait for the device. See [`patience`].
    pub is_patient: bool,
    /// Whether less than [`OVERFLOW_BYTES`] of this burst has overflowed.
    pub may_overflow: bool,
    /// Whether a step of [`OVERFLOW_STEP_BYTES`] has begun and is not full yet.
    pub is_overflowing: bool,
}

/// The recent traffic that the spool could have taken.
#[derive(Clone, Copy, Debug)]
pub(super) struct SpoolFacts {
    pub bytes_per_s: u64,
    /// The part of it in large groups.
    pub large_bytes_per_s: u64,
    /// [`crate::options::StoreOptions::spool_from_bytes_per_s`]. With less, the page cache is cheap enough, and it
    /// keeps the records for readers.
    pub least_bytes_per_s: u64,
}

/// The way of the next group. `None`: wait for the device, and ask again.
pub(super) fn choose(facts: &Facts) -> Option<Way> {
    // A durable write covers only its own bytes. So it is enough only if everything before it is durable, too.
    if facts.needs_sync && facts.earlier_are_durable {
        return Some(Way::Durable { in_flight: facts.is_large || facts.has_groups_in_flight });
    }
    // The sync that follows covers only what is written before it.
    if facts.needs_sync && facts.is_large {
        return Some(Way::Direct { in_flight: false });
    }
    let spool_pays =
        |spool: SpoolFacts| spool.bytes_per_s >= spool.least_bytes_per_s && spool.large_bytes_per_s < BULK_BYTES_PER_S;
    if !facts.reader_needs_page_cache && facts.spool.is_some_and(spool_pays) {
        return Some(Way::Spool);
    }
    if !facts.is_large {
        return Some(Way::PageCache);
    }
    if facts.is_patient {
        return None;
    }
    let begins_step = facts.may_overflow && (!facts.device_has_room || facts.reader_needs_page_cache);
    match begins_step || facts.is_overflowing {
        true => Some(Way::Overflow { begins_step }),
        false => Some(Way::Direct { in_flight: true }),
    }
}

/// How much longer to wait for a device that has had no room for `full_for`. `None`: the next group overflows.
pub(super) fn patience(full_for: Duration, may_overflow: bool, reader_needs_page_cache: bool) -> Option<Duration> {
    match may_overflow {
        true if reader_needs_page_cache => None,
        true => PATIENCE.checked_sub(full_for).filter(|left| !left.is_zero()),
        false => Some(PATIENCE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPOOL_FROM_BYTES_PER_S: u64 = 1024 * 1024;
    const SMALL: Facts = Facts {
        is_large: false,
        needs_sync: false,
        earlier_are_durable: false,
        has_groups_in_flight: false,
        device_has_room: true,
        reader_needs_page_cache: false,
        spool: None,
        is_patient: false,
        may_overflow: true,
        is_overflowing: false,
    };
    const LARGE: Facts = Facts { is_large: true, ..SMALL };

    fn at(bytes_per_s: u64, facts: Facts) -> Facts {
        let large_bytes_per_s = if facts.is_large { bytes_per_s } else { 0 };
        Facts {
            spool: Some(SpoolFacts { bytes_per_s, large_bytes_per_s, least_bytes_per_s: SPOOL_FROM_BYTES_PER_S }),
            ..facts
        }
    }

    #[test]
    fn each_group_takes_its_way() {
        use Way::{Direct, Durable, Overflow, PageCache, Spool};
        let (busy, bulk) = (SPOOL_FROM_BYTES_PER_S, BULK_BYTES_PER_S);
        let synced = |facts| Facts { needs_sync: true, ..facts };
        let durable = |facts| Facts { earlier_are_durable: true, ..synced(facts) };
        let followed = |facts| Facts { reader_needs_page_cache: true, ..facts };
        let in_flight = |facts| Facts { has_groups_in_flight: true, ..facts };
        let full = Facts { device_has_room: false, ..in_flight(LARGE) };
        let table = [
            ("little traffic", at(busy - 1, SMALL), Some(PageCache)),
            ("more traffic", at(busy, SMALL), Some(Spool)),
            ("small groups at any speed", at(bulk, SMALL), Some(Spool)),
            ("large groups", at(bulk - 1, LARGE), Some(Spool)),
            ("large groups at full speed", at(bulk, LARGE), Some(Direct { in_flight: true })),
            ("small, without a spool", SMALL, Some(PageCache)),
            ("large, without a spool", LARGE, Some(Direct { in_flight: true })),
            ("no sync is needed", Facts { earlier_are_durable: true, ..SMALL }, Some(PageCache)),
            ("the device has just become full", Facts { is_patient: true, ..full }, None),
            ("a small group never waits", Facts { is_patient: true, is_large: false, ..full }, Some(PageCache)),
            ("the device stays full", full, Some(Overflow { begins_step: true })),
            ("a step goes on", Facts { is_overflowing: true, ..LARGE }, Some(Overflow { begins_step: false })),
            ("the burst is too long", Facts { may_overflow: false, ..full }, Some(Direct { in_flight: true })),
            ("small, for a reader", followed(at(busy, SMALL)), Some(PageCache)),
            ("large, for a reader", followed(at(busy, LARGE)), Some(Overflow { begins_step: true })),
            ("not forever", followed(Facts { may_overflow: false, ..LARGE }), Some(Direct { in_flight: true })),
            ("small and durable", durable(at(busy, SMALL)), Some(Durable { in_flight: false })),
            ("durable behind others", durable(in_flight(SMALL)), Some(Durable { in_flight: true })),
            ("large and durable", durable(followed(full)), Some(Durable { in_flight: true })),
            ("large, before a sync", synced(at(busy, LARGE)), Some(Direct { in_flight: false })),
            ("small, before a sync", synced(SMALL), Some(PageCache)),
            ("a sync drains the spool", synced(at(busy, SMALL)), Some(Spool)),
        ];
        for (name, facts, way) in table {
            assert_eq!(choose(&facts), way, "{name}");
        }
    }

    #[test]
    fn the_writer_waits_for_a_full_device_unless_the_page_cache_should_help() {
        for (full_for, may_overflow, reader_needs_page_cache, wait) in [
            (PATIENCE / 5, true, false, Some(PATIENCE / 5 * 4)),
            (PATIENCE, true, false, None),
            (Duration::ZERO, true, true, None),
            (10 * PATIENCE, false, true, Some(PATIENCE)),
        ] {
            assert_eq!(patience(full_for, may_overflow, reader_needs_page_cache), wait, "after {full_for:?}");
        }
    }
}
