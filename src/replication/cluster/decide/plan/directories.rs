//! Even disks within one broker. Each broker plans this for itself, one move at a time.

use super::{FULL_PERCENT, TARGET_PERCENT, percent_of};
use crate::protocol::nodes::DiskUse;

/// Two disks are even if they differ by at most this many percentage points.
const GAP_POINTS: u64 = 20;
/// A replica that closes less than this share of the difference is not worth a move.
const LEAST_PERMILLE: u64 = 1;

/// A replica of up to `most_bytes` should go from one disk to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shift {
    pub from: usize,
    pub to: usize,
    most_bytes: u64,
}

impl Shift {
    pub fn suits(&self, replica_bytes: u64) -> bool {
        replica_bytes > self.most_bytes / 1000 * LEAST_PERMILLE && replica_bytes <= self.most_bytes
    }
}

/// From each disk that is too full to the emptiest one, the fullest first.
pub fn shifts(disks: &[DiskUse]) -> Vec<Shift> {
    let percent = |disk: &DiskUse| disk.used_bytes / (disk.budget_bytes / 100).max(1);
    let mut sorted: Vec<(usize, &DiskUse)> =
        disks.iter().enumerate().filter(|(_, disk)| disk.budget_bytes > 0).collect();
    sorted.sort_by_key(|(_, disk)| percent(disk));
    let Some((&(to, target), others)) = sorted.split_first() else { return Vec::new() };

    let shift = |&(from, source): &(usize, &DiskUse)| {
        let gap_points = percent(source) - percent(target);
        // The target may become the fuller one, but by less than it was the emptier one. So moves end.
        let closing_bytes = percent_of(source.budget_bytes.min(target.budget_bytes), gap_points.min(100)) / 4 * 3;
        let room_bytes = percent_of(target.budget_bytes, TARGET_PERCENT).saturating_sub(target.used_bytes);
        let is_uneven = gap_points > GAP_POINTS || percent(source) > FULL_PERCENT;
        (is_uneven && room_bytes > 0).then_some(Shift { from, to, most_bytes: closing_bytes.min(room_bytes) })
    };
    others.iter().rev().filter_map(shift).collect()
}
