//! The one rule for dropping records:
//!
//! > A replica drops a committed record only if a person or a topic's settings asked for that, or if it has seen the
//! > other copy.
//!
//! Whoever raises a log's start, evicts, truncates or starts a replica over names a [`Reason`]. The log asks
//! [`removable_end`], and reports what went to its listener.

use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A DeleteRecords request, or a coordinator that has written newer state.
    DeleteRecords,
    /// `retention.ms` or `retention.bytes`, measured on this disk.
    Retention,
    /// The disk is full, and the topic has `ottla.disk.full.policy=delete`.
    FullDisk,
    /// The leader or the metadata has a later log start. Only the three reasons above move it.
    LogStart,
    /// The leader has other records at these offsets. They were committed only if its election was unclean.
    Diverged,
    /// `remote.log.delete.on.disable`: archived records stay only if an in-sync replica has them.
    TieringDisabled,
    /// This replica has just seen the objects with all records below `seen_end`.
    Evicted { seen_end: i64 },
    /// The disk is full, and the bucket does not answer. It has confirmed the uploads below `archive_end`, and nothing
    /// says that it has lost one. Without this reason, every outage would refuse producers at once.
    EvictedInOutage { archive_end: i64 },
}

impl Reason {
    /// For the log and the metric.
    pub fn label(self) -> &'static str {
        match self {
            Self::DeleteRecords => "delete_records",
            Self::Retention => "retention",
            Self::FullDisk => "full_disk",
            Self::LogStart => "log_start",
            Self::Diverged => "diverged",
            Self::TieringDisabled => "tiering_disabled",
            Self::Evicted { .. } => "evicted",
            Self::EvictedInOutage { .. } => "evicted_in_outage",
        }
    }

    /// Whether the records leave only this disk. Then the partition's log start stays.
    pub fn is_local(self) -> bool {
        matches!(self, Self::Evicted { .. } | Self::EvictedInOutage { .. } | Self::TieringDisabled)
    }
}

/// Up to where a replica may drop these offsets. `is_tiered`: the partition may have records that are not on this disk.
pub fn removable_end(reason: Reason, offsets: Range<i64>, is_tiered: bool) -> i64 {
    let limit = match reason {
        Reason::DeleteRecords | Reason::LogStart | Reason::Diverged | Reason::TieringDisabled => offsets.end,
        // One disk would decide about all earlier records, whose age and size it does not know.
        Reason::Retention | Reason::FullDisk if is_tiered => offsets.start,
        Reason::Retention | Reason::FullDisk => offsets.end,
        Reason::Evicted { seen_end } => seen_end,
        Reason::EvictedInOutage { archive_end } => archive_end,
    };

    limit.min(offsets.end).max(offsets.start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_eviction_ends_where_the_other_copy_does() {
        for (seen_end, expected) in [(0, 10), (15, 15), (99, 20)] {
            assert_eq!(removable_end(Reason::Evicted { seen_end }, 10..20, true), expected);
        }
        assert_eq!(removable_end(Reason::EvictedInOutage { archive_end: 12 }, 10..20, true), 12);
    }

    #[test]
    fn one_disk_does_not_move_the_start_of_a_tiered_log() {
        for reason in [Reason::Retention, Reason::FullDisk] {
            assert_eq!(removable_end(reason, 10..20, false), 20);
            assert_eq!(removable_end(reason, 10..20, true), 10);
        }
        assert_eq!(removable_end(Reason::DeleteRecords, 10..20, true), 20);
    }
}
