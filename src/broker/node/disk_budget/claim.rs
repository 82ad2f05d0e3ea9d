//! How much of the disk records keep when other programs fill it.
//!
//! Deleted records are gone for good, and a program that fills the disk takes their space as well. So records give up a quarter of their space to other
//! programs, and twice as much as clients write. After that the broker refuses new records until somebody has made space.

use tracing::warn;

/// The space that records have needed.
#[derive(Default)]
pub struct Claim {
    bytes: Option<u64>,
    /// What budget and disk had for records at the last call.
    there_bytes: u64,
    is_told: bool,
    /// The last [`Self::bytes_to_remember`] before the start.
    noted_bytes: u64,
}

impl Claim {
    pub fn after_restart(noted_bytes: u64) -> Self {
        Self { noted_bytes, ..Self::default() }
    }

    /// Returns how much space records may take: never more than `budget_bytes`, if somebody has set a budget. `there_bytes` is what budget and disk have for them
    /// now, and `needed_bytes` what they need. `changed_bytes` is how much clients have written or deleted since the last call.
    pub fn limit(&mut self, budget_bytes: Option<u64>, there_bytes: u64, needed_bytes: u64, changed_bytes: u64) -> u64 {
        let budget_bytes = budget_bytes.unwrap_or(u64::MAX);
        if budget_bytes <= there_bytes {
            *self = Self::default();
            return budget_bytes;
        }
        let first_bytes = self.noted_bytes.min(needed_bytes / 3 * 4).max(needed_bytes);
        let before = self.bytes.map_or(first_bytes, |bytes| bytes.saturating_sub(2 * changed_bytes));
        // The newest records were taken while there was still space for them.
        let earlier_there_bytes = std::mem::replace(&mut self.there_bytes, there_bytes);
        let claimed = before.max(needed_bytes.min(there_bytes.max(earlier_there_bytes)));
        self.bytes = Some(claimed);
        let is_taken = there_bytes < claimed / 4 * 3;
        if is_taken && needed_bytes > there_bytes && !self.is_told {
            warn!(
                there_bytes,
                needed_bytes,
                "other programs have filled the disk. Ottla deletes no more records for them: free some space, or set ottla.disk.budget.bytes to what records may take"
            );
        }
        self.is_told = is_taken;
        if is_taken { claimed.min(budget_bytes) } else { there_bytes }
    }

    /// The claim, if other programs have got a part of it. Less than a hundredth is not worth a note.
    pub fn bytes_to_remember(&self) -> Option<u64> {
        self.bytes.filter(|claimed| self.there_bytes < claimed - claimed / 100)
    }

    /// Gives up the claim for deleted records, but keeps the quarter that other programs may have got.
    pub fn shrink_to(&mut self, needed_bytes: u64) {
        self.bytes = self.bytes.map(|bytes| bytes.min(needed_bytes / 3 * 4));
    }
}

/// Records from before the start that need more than their share, because an earlier version left less room. The start itself deletes none of them. They go as clients
/// write.
#[derive(Default)]
pub struct Inherited {
    bytes: Option<u64>,
}

impl Inherited {
    /// Returns how much of the records may stay at least. `changed_bytes` is how much clients have written or deleted since the last call. `is_refused` says whether they want to
    /// write, but the disk is full.
    pub fn keep(&mut self, allowed_bytes: u64, live_bytes: u64, changed_bytes: u64, is_refused: bool) -> u64 {
        let bytes = self.bytes.unwrap_or(if live_bytes > allowed_bytes { live_bytes } else { 0 });
        let for_room = if is_refused { live_bytes / 100 } else { 0 };
        *self.bytes.insert(bytes.saturating_sub(2 * changed_bytes + for_room))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_earlier_version_left_goes_only_as_clients_write() {
        let mut inherited = Inherited::default();
        for _ in 0..1000 {
            assert_eq!(inherited.keep(850, 990, 0, false), 990);
        }
        assert_eq!(inherited.keep(850, 990, 0, true), 981, "room for the first write");
        assert_eq!(inherited.keep(850, 985, 4, false), 973);
        let mut usual = Inherited::default();
        assert_eq!(usual.keep(850, 850, 0, false), 0);
        assert_eq!(usual.keep(100, 850, 0, false), 0, "other programs get their part");
    }

    /// Clients write `written` per step, and records may take 80 % of the limit. Returns how many are left at the end.
    fn left(mut live: u64, written: u64, there: impl Iterator<Item = u64>) -> u64 {
        let mut claim = Claim::default();
        for there in there {
            // A full disk takes no records.
            let taken = written.min(there.saturating_sub(live));
            live += taken;
            live = live.min(claim.limit(None, there, live / 4 * 5, taken) / 5 * 4);
        }
        live
    }

    #[test]
    fn new_records_replace_old_ones() {
        for written in [1, 100, 1000] {
            assert_eq!(left(1, written, [1000; 3000].into_iter()), 800);
        }
    }

    #[test]
    fn other_programs_take_a_quarter_at_most_while_nobody_writes() {
        assert_eq!(left(700, 0, [1000, 10, 0, 0].into_iter()), 700);
        assert_eq!(left(800, 0, (0..=1000).rev()), 600);
    }

    #[test]
    fn restarts_give_other_programs_no_new_quarter() {
        let mut claim = Claim::default();
        let mut needed = 12_000;
        for there in (0..=12_000).rev().step_by(120) {
            needed = needed.min(claim.limit(None, there, needed, 0));
            if there % 1200 == 0 {
                claim = Claim::after_restart(claim.bytes_to_remember().unwrap_or(0));
            }
        }
        assert_eq!(needed, 9000);
    }

    #[test]
    fn a_disk_that_shrinks_slowly_keeps_the_newest_records() {
        assert_eq!(left(800, 10, (100..=1000).rev().step_by(5)), 80);
    }

    #[test]
    fn what_clients_delete_is_not_claimed() {
        let mut claim = Claim::default();
        assert_eq!(claim.limit(None, 1000, 1000, 0), 1000);
        assert_eq!(claim.limit(None, 100, 10, 990), 100);
        assert_eq!(claim.limit(None, 100, 110, 100), 100);
    }

    #[test]
    fn what_clients_delete_on_a_full_disk_is_not_claimed() {
        let mut claim = Claim::default();
        assert_eq!(claim.limit(None, 100, 1000, 0), 1000);
        claim.shrink_to(900);
        assert_eq!(claim.limit(None, 100, 900, 0), 1000);
        claim.shrink_to(60);
        assert_eq!(claim.limit(None, 100, 60, 0), 100);
    }

    #[test]
    fn records_from_just_before_the_disk_was_filled_are_claimed() {
        let mut claim = Claim::default();
        assert_eq!(claim.limit(None, 1000, 0, 0), 1000);
        assert_eq!(claim.limit(None, 0, 500, 400), 500);
    }

    #[test]
    fn a_budget_holds_although_other_programs_have_filled_the_disk() {
        let mut claim = Claim::default();
        assert_eq!(claim.limit(None, 100, 1000, 0), 1000);
        assert_eq!(claim.limit(Some(500), 100, 1000, 0), 500);
        assert_eq!(claim.limit(Some(500), 500, 1000, 0), 500);
    }
}
