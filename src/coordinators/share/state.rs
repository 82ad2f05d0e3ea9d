//! The stored state of one share group in one partition (KIP-932). Reads no clock and does no IO.

use std::collections::BinaryHeap;

use crate::types::share_partition::NOT_BEGUN;

/// The stored state of a record. Locks are not stored: after a failure, locked records are available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fate {
    Available,
    Acknowledged,
    /// Given up, and on its way to the dead letter queue (KIP-1191).
    Archiving,
    Archived,
}

impl Fate {
    pub fn code(self) -> i8 {
        match self {
            Self::Available => 0,
            Self::Acknowledged => 2,
            Self::Archiving => 3,
            Self::Archived => 4,
        }
    }

    pub fn from_code(code: i8) -> Option<Self> {
        [Self::Available, Self::Acknowledged, Self::Archiving, Self::Archived]
            .into_iter()
            .find(|fate| fate.code() == code)
    }

    /// Whether nothing more happens to the record.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

/// Adjacent records with the same state. The last offset is inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    pub first_offset: i64,
    pub last_offset: i64,
    pub fate: Fate,
    pub delivery_count: i16,
}

/// Unknown, or not to be changed.
pub const UNKNOWN: i32 = -1;

/// For [`ShareState::created_ms`] in a request. Nodes of 0.2.0 send none.
pub const ANY_CREATION: i64 = 0;

/// For [`ShareState::created_ms`] in a request whose sender has found no state.
pub const NOT_CREATED: i64 = -1;

/// The state epoch of a state that is missing, or that replaces a lost one. It is below the epochs of all groups.
pub const NO_STATE_EPOCH: i32 = 0;

/// Where a group goes on whose position is lost. The partition's leader moves it up to the log start.
pub const START_AFTER_LOSS: i64 = 0;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareState {
    /// Increases with each snapshot.
    pub snapshot_epoch: i32,
    /// Increases when the state is created again.
    pub state_epoch: i32,
    /// The epoch of the partition's leader that has written last.
    pub leader_epoch: i32,
    pub start_offset: i64,
    /// The number of finished records after the start, or [`UNKNOWN`].
    pub complete: i32,
    /// Stays the same until the state is deleted. A new group with the same name begins with low epochs again, so only
    /// this tells their states apart.
    pub created_ms: i64,
    pub written_ms: i64,
    /// Sorted, without overlaps, and none before the start.
    pub batches: Vec<StateBatch>,
}

/// The changes since the last snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    pub snapshot_epoch: i32,
    pub leader_epoch: i32,
    pub start_offset: i64,
    pub complete: i32,
    pub batches: Vec<StateBatch>,
}

impl ShareState {
    /// Creates the state of a group that starts at this offset.
    pub fn begun(state_epoch: i32, start_offset: i64, previous: Option<&Self>, now_ms: i64) -> Self {
        Self {
            snapshot_epoch: previous.map_or(0, |previous| previous.snapshot_epoch + 1),
            state_epoch,
            leader_epoch: 0,
            start_offset,
            // Nobody knows the lag before the group has an offset.
            complete: if start_offset == NOT_BEGUN { UNKNOWN } else { 0 },
            created_ms: previous.map_or(now_ms, |previous| previous.created_ms),
            written_ms: now_ms,
            batches: Vec::new(),
        }
    }

    pub fn updated(&self, update: &Update) -> Self {
        let start_offset = if update.start_offset == NOT_BEGUN { self.start_offset } else { update.start_offset };
        Self {
            start_offset,
            leader_epoch: if update.leader_epoch == UNKNOWN { self.leader_epoch } else { update.leader_epoch },
            complete: update.complete,
            batches: combined(&self.batches, &update.batches, start_offset),
            ..*self
        }
    }

    /// The same state as a new snapshot.
    pub fn snapshot(&self, now_ms: i64) -> Self {
        Self { snapshot_epoch: self.snapshot_epoch + 1, written_ms: now_ms, ..self.clone() }
    }
}

/// Merges two lists. If they have different states for a record, the one with more deliveries wins, then the one whose
/// state is further on. So the order of the lists does not matter.
pub fn combined(known: &[StateBatch], told: &[StateBatch], start_offset: i64) -> Vec<StateBatch> {
    let mut all: Vec<StateBatch> = known.iter().chain(told).copied().collect();
    all.retain_mut(|batch| {
        batch.first_offset = batch.first_offset.max(start_offset);
        batch.first_offset <= batch.last_offset
    });
    all.sort_unstable_by_key(|batch| batch.first_offset);
    let mut coming = all.into_iter().peekable();
    // The ranges that contain the current offset. The winner is on top.
    let mut open = BinaryHeap::new();
    let mut combined: Vec<StateBatch> = Vec::new();
    let mut at = i64::MIN;
    loop {
        while open.peek().is_some_and(|(_, _, last)| *last < at) {
            open.pop();
        }
        if open.is_empty() {
            let Some(next) = coming.peek() else { break };
            at = next.first_offset;
        }
        while let Some(next) = coming.next_if(|next| next.first_offset <= at) {
            open.push((next.delivery_count, next.fate, next.last_offset));
        }
        let Some(&(delivery_count, fate, last)) = open.peek() else { break };
        let last_offset = coming.peek().map_or(last, |next| last.min(next.first_offset - 1));
        match combined.last_mut() {
            Some(before)
                if before.last_offset + 1 == at && (before.delivery_count, before.fate) == (delivery_count, fate) =>
            {
                before.last_offset = last_offset;
            }
            _ => combined.push(StateBatch { first_offset: at, last_offset, fate, delivery_count }),
        }
        match last_offset.checked_add(1) {
            Some(after) => at = after,
            None => break,
        }
    }
    combined
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn batch((first_offset, last_offset, code, delivery_count): (i64, i64, i8, i16)) -> StateBatch {
        StateBatch { first_offset, last_offset, fate: Fate::from_code(code).unwrap(), delivery_count }
    }

    fn combine(known: &[(i64, i64, i8, i16)], told: &[(i64, i64, i8, i16)], start: i64) -> Vec<(i64, i64, i8, i16)> {
        let of = |batches: &[(i64, i64, i8, i16)]| batches.iter().copied().map(batch).collect::<Vec<_>>();
        let made = combined(&of(known), &of(told), start);
        made.iter().map(|b| (b.first_offset, b.last_offset, b.fate.code(), b.delivery_count)).collect()
    }

    #[test]
    fn batches_combine() {
        assert_eq!(combine(&[], &[], 0), []);
        assert_eq!(combine(&[(0, 9, 0, 1)], &[(10, 19, 0, 1)], 0), [(0, 19, 0, 1)]);
        assert_eq!(combine(&[(0, 9, 0, 1)], &[(11, 19, 0, 1)], 5), [(5, 9, 0, 1), (11, 19, 0, 1)]);
        assert_eq!(combine(&[(0, 9, 0, 1)], &[(3, 5, 2, 1)], 0), [(0, 2, 0, 1), (3, 5, 2, 1), (6, 9, 0, 1)]);
        assert_eq!(combine(&[(0, 9, 2, 1)], &[(3, 5, 0, 2)], 0), [(0, 2, 2, 1), (3, 5, 0, 2), (6, 9, 2, 1)]);
        assert_eq!(combine(&[(0, i64::MAX, 0, 1)], &[], 0), [(0, i64::MAX, 0, 1)]);
    }

    proptest! {
        /// For each offset, the state with the most deliveries wins.
        #[test]
        fn every_offset_has_its_last_fate(
            batches in prop::collection::vec((0i64..40, 0i64..12, prop::sample::select(vec![0i8, 2, 4]), 1i16..4), 0..12), split in 0usize..12, start in 0i64..20
        ) {
            let all: Vec<_> = batches.into_iter().map(|(first, more, code, count)| (first, first + more, code, count)).collect();
            let (known, told) = all.split_at(split.min(all.len()));
            let made = combine(known, told, start);
            for offset in 0..60 {
                let covers = |b: &&(i64, i64, i8, i16)| (b.0..=b.1).contains(&offset);
                let right = all.iter().filter(covers).map(|b| (b.3, b.2)).max().filter(|_| offset >= start);
                let is: Vec<_> = made.iter().filter(covers).map(|b| (b.3, b.2)).collect();
                prop_assert_eq!(is, right.into_iter().collect::<Vec<_>>());
            }
            // There are no more ranges than necessary.
            prop_assert!(made.windows(2).all(|two| two[0].1 + 1 < two[1].0 || (two[0].2, two[0].3) != (two[1].2, two[1].3)));
        }
    }
}
