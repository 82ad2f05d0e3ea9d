//! Finds aborted batches, and markers without batches, while compaction reads a log from its start to its end.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use crate::log::transactions::AbortedTransaction;
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::BatchView;

/// The transactions that are open at the current batch. Use it only below the last stable offset: behind it, nobody knows
/// yet whether a transaction will be committed.
#[derive(Clone, Debug, Default)]
pub struct Markers {
    /// In the order of their first records. Shared, because a pass copies its place for each run.
    aborted: Arc<[AbortedTransaction]>,
    /// How many of them have begun.
    begun: usize,
    /// Producers whose open transaction was aborted.
    aborting: HashMap<i64, Aborting>,
    /// Producers whose open transaction was committed and has batches.
    committing: HashSet<i64>,
}

#[derive(Clone, Copy, Debug)]
struct Aborting {
    /// A pass does not see every marker: the log start can overtake it.
    marker_offset: i64,
    has_batches: bool,
}

impl Markers {
    /// For a log that is read from `from_offset` on.
    pub fn new(aborted: &[AbortedTransaction], from_offset: i64) -> Self {
        let mut aborted: Vec<_> = aborted.iter().filter(|one| one.last_offset >= from_offset).copied().collect();
        aborted.sort_unstable_by_key(|one| one.first_offset);
        Self { aborted: aborted.into(), ..Self::default() }
    }

    /// Takes the next batch, which is not a control batch. Returns whether it was aborted.
    pub fn is_aborted(&mut self, batch: &BatchView<'_>) -> bool {
        self.begin_through(batch.header.last_offset());
        if !batch.header.attributes.is_transactional() {
            return false;
        }
        let producer_id = batch.header.producer_id;
        match self.aborting.get_mut(&producer_id).filter(|open| batch.header.base_offset < open.marker_offset) {
            Some(open) => {
                open.has_batches = true;
                true
            }
            None => {
                self.committing.insert(producer_id);
                false
            }
        }
    }

    /// Takes the next batch, which is a control batch. Returns whether its transaction has no batches left.
    pub fn marks_nothing(&mut self, batch: &BatchView<'_>) -> bool {
        self.begin_through(batch.header.last_offset());
        let producer_id = batch.header.producer_id;
        match EndMarker::parse(batch).map(|marker| marker.committed) {
            Some(false) => self.aborting.remove(&producer_id).is_none_or(|open| !open.has_batches),
            Some(true) => !self.committing.remove(&producer_id),
            None => batch.header.record_count == 0,
        }
    }

    /// Opens the aborted transactions whose first record is at `offset` or before.
    fn begin_through(&mut self, offset: i64) {
        while let Some(next) = self.aborted.get(self.begun).filter(|next| next.first_offset <= offset) {
            self.aborting.insert(next.producer_id, Aborting { marker_offset: next.last_offset, has_batches: false });
            self.begun += 1;
        }
    }
}
