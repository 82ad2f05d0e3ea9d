//! When partitions may have lost their newest committed records (`decide/rewinds.rs`).
//!
//! New records then get the offsets of the lost ones. A group that had read those would skip them. Each loss is named by
//! the first leader epoch after it.

use serde::{Deserialize, Serialize};
use std::ops::{Range, RangeInclusive};

use super::image::MetadataImage;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// Of each partition. The oldest always stays: a group that has missed all asks the leader where the epochs before it end.
const MOST_LOSSES: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostTail {
    pub leader_epoch: LeaderEpoch,
    /// From this offset on, the log may differ from the one before the loss. `None` until a leader has reported it.
    pub resumed_at: Option<i64>,
    /// Whether that offset was the leader's log start. Then the logs may have parted below it.
    #[serde(default)]
    pub is_at_log_start: bool,
}

impl LostTail {
    pub(super) fn before(leader_epoch: LeaderEpoch) -> Self {
        Self { leader_epoch, resumed_at: None, is_at_log_start: false }
    }

    /// Whether the record at this offset of a log from before the loss may be among the lost ones. A follower can reach
    /// the new leader before that one has reported where it went on.
    pub fn may_include(&self, offset: i64) -> bool {
        self.resumed_at.is_none_or(|resumed_at| resumed_at <= offset)
    }
}

impl MetadataImage {
    pub(crate) fn note_lost_tail(&mut self, id: TopicIdPartition, new: LostTail) {
        if self.knows_lost_tail(&id, new) {
            return;
        }

        let tails = self.lost_tails.entry(id).or_default();
        tails.retain(|known| known.leader_epoch != new.leader_epoch);
        tails.push(new);
        tails.sort_unstable_by_key(|tail| tail.leader_epoch);
        if tails.len() > MOST_LOSSES {
            tails.remove(1);
        }
    }

    pub fn knows_lost_tail(&self, id: &TopicIdPartition, tail: LostTail) -> bool {
        let known = self.lost_tails_of(id).iter().find(|known| known.leader_epoch == tail.leader_epoch);
        // No record is older than the first epoch.
        tail.leader_epoch <= 0 || known.is_some_and(|known| known.resumed_at.is_some() || tail.resumed_at.is_none())
    }

    pub fn lost_tails_of(&self, id: &TopicIdPartition) -> &[LostTail] {
        self.lost_tails.get(id).map_or(&[], Vec::as_slice)
    }

    pub fn lost_tails(&self) -> impl Iterator<Item = (TopicIdPartition, LostTail)> {
        self.lost_tails.iter().flat_map(|(id, tails)| tails.iter().map(|tail| (*id, *tail)))
    }

    /// The lowest offset at which the log went on after the losses in these epochs.
    pub fn lowest_resumption(&self, id: &TopicIdPartition, epochs: RangeInclusive<LeaderEpoch>) -> Option<i64> {
        let within = self.lost_tails_of(id).iter().filter(|tail| epochs.contains(&tail.leader_epoch));
        within.filter_map(|tail| tail.resumed_at).min()
    }

    /// Whether a leader has gone on after a loss in a later epoch than this one.
    pub fn has_resumed_after(&self, id: &TopicIdPartition, epoch: LeaderEpoch) -> bool {
        self.lowest_resumption(id, epoch.saturating_add(1)..=LeaderEpoch::MAX).is_some()
    }

    /// The last loss after which a leader has gone on.
    pub fn last_resumed_loss(&self, id: &TopicIdPartition) -> Option<LeaderEpoch> {
        self.lost_tails_of(id).iter().rfind(|tail| tail.resumed_at.is_some()).map(|tail| tail.leader_epoch)
    }

    /// From where the partition went on without the log with this last epoch and end offset, in `by_epoch` or earlier.
    pub fn discarded_from(
        &self,
        id: &TopicIdPartition,
        (epoch, end_offset): (LeaderEpoch, i64),
        by_epoch: LeaderEpoch,
    ) -> Option<i64> {
        self.lowest_resumption(id, epoch.saturating_add(1)..=by_epoch).filter(|offset| *offset < end_offset)
    }

    /// Whether an election after `epoch` may have chosen a discarded log again. Its leader then reports the same cut, or
    /// its log start if that is higher. `offset` is the higher of the two.
    pub fn may_have_returned_to(&self, id: &TopicIdPartition, offset: i64, epoch: LeaderEpoch) -> bool {
        self.lowest_resumption(id, epoch.saturating_add(1)..=LeaderEpoch::MAX).is_some_and(|lowest| lowest <= offset)
    }

    /// The same if nobody knows that log start. The discarded log ends at `end_offset`.
    pub fn may_have_returned_below(&self, id: &TopicIdPartition, end_offset: i64, epoch: LeaderEpoch) -> bool {
        let later = self.lost_tails_of(id).iter().filter(|tail| tail.leader_epoch > epoch && tail.is_at_log_start);
        later.filter_map(|tail| tail.resumed_at).any(|offset| offset <= end_offset)
    }

    /// Whether the partition is rewound, and no leader has gone on with it yet.
    pub fn awaits_resumption(&self, id: &TopicIdPartition) -> bool {
        let Some(rewound_in) = self.rewound_in(id) else { return false };
        self.lowest_resumption(id, rewound_in..=LeaderEpoch::MAX).is_none()
    }

    /// Whether no leader has reported yet at which offset the log went on after its last loss.
    pub fn has_unlocated_loss(&self, id: &TopicIdPartition) -> bool {
        self.last_resumed_loss(id) < self.last_lost_tail(id)
    }

    /// The same for a partition that was never rewound. The report may still show that it has lost nothing.
    pub fn awaits_loss_offset(&self, id: &TopicIdPartition) -> bool {
        self.rewound_in(id).is_none() && self.has_unlocated_loss(id)
    }

    pub fn has_lost_tails(&self) -> bool {
        !self.lost_tails.is_empty()
    }

    pub fn has_same_lost_tails(&self, other: &Self) -> bool {
        self.lost_tails.ptr_eq(&other.lost_tails) || self.lost_tails == other.lost_tails
    }

    pub fn last_lost_tail(&self, id: &TopicIdPartition) -> Option<LeaderEpoch> {
        self.lost_tails_of(id).last().map(|tail| tail.leader_epoch)
    }

    /// The epochs whose losses a full list may have dropped.
    pub fn forgotten_loss_epochs(&self, id: &TopicIdPartition) -> Range<LeaderEpoch> {
        match self.lost_tails_of(id) {
            tails @ [first, second, ..] if tails.len() >= MOST_LOSSES => first.leader_epoch + 1..second.leader_epoch,
            _ => 0..0,
        }
    }

    /// Whether a loss in these epochs may be missing in the list.
    pub fn may_have_forgotten_loss(&self, id: &TopicIdPartition, epochs: RangeInclusive<LeaderEpoch>) -> bool {
        let forgotten = self.forgotten_loss_epochs(id);
        forgotten.start.max(*epochs.start()) <= (forgotten.end - 1).min(*epochs.end())
    }

    /// The last epoch whose records a position from `leader_epoch` can rely on. `None` if it has missed no loss.
    pub fn last_epoch_before_loss(&self, id: &TopicIdPartition, leader_epoch: LeaderEpoch) -> Option<LeaderEpoch> {
        Some(self.lost_tail_after(id, leader_epoch)? - 1)
    }

    /// How far a position from this epoch must go back. `None` if it has missed no loss, or only the leader can tell.
    pub fn resumption_after(&self, id: &TopicIdPartition, leader_epoch: LeaderEpoch) -> Option<i64> {
        let missed_epochs = self.lost_tail_after(id, leader_epoch)?..=LeaderEpoch::MAX;
        let are_all_listed = !self.may_have_forgotten_loss(id, missed_epochs.clone());
        let mut missed = self.lost_tails_of(id).iter().filter(|tail| missed_epochs.contains(&tail.leader_epoch));
        let are_all_located = missed.all(|tail| tail.resumed_at.is_some());

        self.lowest_resumption(id, missed_epochs).filter(|_| are_all_listed && are_all_located)
    }

    /// The first loss that a position from this epoch does not know of. If that may be forgotten, the earliest epoch
    /// that it can have.
    pub fn lost_tail_after(&self, id: &TopicIdPartition, leader_epoch: LeaderEpoch) -> Option<LeaderEpoch> {
        let next_epoch = leader_epoch.saturating_add(1);
        if self.forgotten_loss_epochs(id).contains(&next_epoch) {
            return Some(next_epoch);
        }
        self.lost_tails_of(id).iter().map(|tail| tail.leader_epoch).find(|lost_in| *lost_in > leader_epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_does_not_rely_on_epochs_whose_losses_are_forgotten() {
        let id = TopicIdPartition { topic_id: uuid::Uuid::from_u128(1), partition: 0 };
        let mut image = MetadataImage::default();
        for leader_epoch in [10, 20, 30] {
            image.note_lost_tail(id, LostTail::before(leader_epoch));
        }
        assert_eq!([5, 15, 30].map(|epoch| image.last_epoch_before_loss(&id, epoch)), [Some(9), Some(19), None]);

        for leader_epoch in 31..=60 {
            image.note_lost_tail(id, LostTail::before(leader_epoch));
        }
        assert_eq!([5, 15, 30].map(|epoch| image.last_epoch_before_loss(&id, epoch)), [Some(9), Some(15), Some(30)]);
    }

    #[test]
    fn the_listed_losses_do_not_tell_how_far_a_forgotten_one_has_cut() {
        let id = TopicIdPartition { topic_id: uuid::Uuid::from_u128(1), partition: 0 };
        let mut image = MetadataImage::default();
        for (leader_epoch, offset) in [(10, 100), (20, 10)].into_iter().chain((30..=60).map(|epoch| (epoch, 200))) {
            image.note_lost_tail(id, LostTail { resumed_at: Some(offset), ..LostTail::before(leader_epoch) });
        }

        assert_eq!([5, 15, 29].map(|epoch| image.lost_tail_after(&id, epoch)), [Some(10), Some(16), Some(30)]);
        assert_eq!([5, 15, 29].map(|epoch| image.resumption_after(&id, epoch)), [None, None, Some(200)]);
    }
}
