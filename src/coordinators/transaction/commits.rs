//! Which earlier transactions of a producer were committed. A partition that has lost a marker asks for that
//! ([`super::hanging`]).
//!
//! Only an epoch names a transaction, so this needs version 2 of the protocol (KIP-890). It is read from the
//! coordinator's log, and goes back as far as that is not compacted.

use std::collections::VecDeque;
use std::ops::Range;

use super::state::{EPOCH_PER_TRANSACTION, Phase, Producer, Transaction};

/// Each abort or restart of the producer begins a new range.
const MOST_RANGES: usize = 64;

/// Producer ids with epochs, the oldest first.
#[derive(Default)]
pub(super) struct Commits(VecDeque<(i64, Range<i16>)>);

impl Commits {
    /// Takes the next state of the transactional id. A prepared one does not count: its record may still fail.
    pub(super) fn follow(&mut self, state: &Transaction) {
        if state.phase != Phase::Complete(true) || state.version < EPOCH_PER_TRANSACTION {
            return;
        }
        let ended = Producer { epoch: state.producer.epoch.saturating_sub(1), ..state.producer };
        if ended.epoch < 0 || self.contains(ended) {
            return;
        }

        match self.0.back_mut() {
            Some((id, epochs)) if *id == ended.id && epochs.end == ended.epoch => epochs.end += 1,
            _ => self.0.push_back((ended.id, ended.epoch..ended.epoch + 1)),
        }
        if self.0.len() > MOST_RANGES {
            self.0.pop_front();
        }
    }

    /// Whether the records that were written with this id and epoch are known to be committed.
    pub(super) fn contains(&self, producer: Producer) -> bool {
        self.0.iter().any(|(id, epochs)| *id == producer.id && epochs.contains(&producer.epoch))
    }
}
