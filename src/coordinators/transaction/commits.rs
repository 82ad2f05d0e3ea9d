//! Which earlier transactions of a producer were committed or aborted. A partition that has lost a marker asks for that
//! ([`super::hanging`]).
//!
//! Only an epoch names a transaction, so this needs version 2 of the protocol (KIP-890). It is read from the
//! coordinator's log, and goes back as far as that is not compacted.

use std::collections::VecDeque;
use std::ops::Range;

use super::state::{EPOCH_PER_TRANSACTION, Phase, Producer, Transaction};

/// Each abort or restart of the producer begins a new range.
const MOST_RANGES: usize = 128;

/// Transactions in a row that have ended alike.
struct Alike {
    producer_id: i64,
    epochs: Range<i16>,
    are_committed: bool,
}

/// The oldest first.
#[derive(Default)]
pub(super) struct Commits(VecDeque<Alike>);

impl Commits {
    /// Takes the next state of the transactional id. A prepared one does not count: its record may still fail.
    pub(super) fn follow(&mut self, state: &Transaction) {
        if let Some(lost_from) = state.receipts.lost_from_epoch {
            // These epochs may have been used twice.
            for alike in self.0.iter_mut().filter(|alike| alike.producer_id == state.producer.id) {
                alike.epochs.end = alike.epochs.end.min(lost_from);
            }
        }

        let Phase::Complete(are_committed) = state.phase else { return };
        // The highest epoch also retires a producer id whose outcome nobody knows.
        if state.version < EPOCH_PER_TRANSACTION || state.producer.epoch == i16::MAX {
            return;
        }
        let ended = Producer { epoch: state.producer.epoch.saturating_sub(1), ..state.producer };
        if ended.epoch < 0 || self.is_committed(ended).is_some() {
            return;
        }

        let goes_on = |last: &&mut Alike| {
            last.producer_id == ended.id && last.epochs.end == ended.epoch && last.are_committed == are_committed
        };
        match self.0.back_mut().filter(goes_on) {
            Some(last) => last.epochs.end += 1,
            None => {
                self.0.push_back(Alike { producer_id: ended.id, epochs: ended.epoch..ended.epoch + 1, are_committed });
            }
        }
        if self.0.len() > MOST_RANGES {
            self.0.pop_front();
        }
    }

    pub(super) fn has_producer(&self, producer_id: i64) -> bool {
        self.0.iter().any(|alike| alike.producer_id == producer_id)
    }

    /// Whether the records that were written with this id and epoch are committed, if that is known.
    pub(super) fn is_committed(&self, producer: Producer) -> Option<bool> {
        let found =
            self.0.iter().find(|alike| alike.producer_id == producer.id && alike.epochs.contains(&producer.epoch));
        found.map(|alike| alike.are_committed)
    }
}
