//! Finds out from the batches alone which transactions that are open at an offset were aborted.

use std::collections::BTreeMap;

use crate::log::transactions::AbortedTransaction;
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::{BatchView, Batches};

/// The part of a replica's log in which transactions are open.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct UnstableRange {
    pub local_start: i64,
    pub last_stable_offset: i64,
    pub high_watermark: i64,
}

/// Takes committed batches in the order of their offsets, from a replica's first unstable record on.
pub(super) struct MarkerSearch {
    /// Only transactions that begin below its high watermark count.
    pub unstable: UnstableRange,
    pub next_offset: i64,
    /// Those whose markers the replica lacks.
    pub aborted: Vec<AbortedTransaction>,
    /// Whether it has passed offsets without a copy.
    pub has_skipped: bool,
    /// By producer id.
    open: BTreeMap<i64, Open>,
}

struct Open {
    producer_epoch: i16,
    first_offset: i64,
}

impl MarkerSearch {
    pub fn new(unstable: UnstableRange) -> Self {
        let next_offset = unstable.last_stable_offset.max(unstable.local_start);
        Self { unstable, next_offset, aborted: Vec::new(), has_skipped: false, open: BTreeMap::new() }
    }

    pub fn wants_more(&self) -> bool {
        self.next_offset < self.unstable.high_watermark || !self.open.is_empty()
    }

    pub fn add(&mut self, batches: &[u8], end_offset: i64) {
        let batches = Batches::new(batches).map_while(Result::ok);
        for batch in batches.filter(|batch| batch.header.attributes.is_transactional()) {
            if batch.header.attributes.is_control() {
                self.add_marker(&batch);
            } else {
                self.add_records(&batch);
            }
        }
        self.next_offset = end_offset;
    }

    /// Goes on after offsets that have no copy. Markers may have been there, and then later ones end other transactions.
    pub fn skip_to(&mut self, offset: i64) {
        self.open.clear();
        self.has_skipped = true;
        self.next_offset = offset;
    }

    fn add_records(&mut self, batch: &BatchView<'_>) {
        let header = &batch.header;
        let Some(open) = self.open.get(&header.producer_id) else {
            if header.base_offset < self.unstable.high_watermark {
                let open = Open { producer_epoch: header.producer_epoch, first_offset: header.base_offset };
                self.open.insert(header.producer_id, open);
            }
            return;
        };

        // A transaction has one epoch. So its marker is lost, and this is the producer's next one.
        if open.producer_epoch != header.producer_epoch {
            self.open.remove(&header.producer_id);
            self.add_records(batch);
        }
    }

    fn add_marker(&mut self, batch: &BatchView<'_>) {
        let (producer_id, last_offset) = (batch.header.producer_id, batch.header.base_offset);
        if let Some(Open { first_offset, .. }) = self.open.remove(&producer_id)
            && last_offset >= self.unstable.high_watermark
            && EndMarker::parse(batch).is_some_and(|marker| !marker.committed)
        {
            // A lower one than the real one only makes searches for aborted transactions longer.
            let last_stable_offset = self.unstable.last_stable_offset;
            self.aborted.push(AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::batch_builder::BatchBuilder;

    enum Step {
        Records { producer_id: i64, epoch: i16 },
        Commit(i64),
        Abort(i64),
        NoCopy,
    }
    use Step::{Abort, Commit, NoCopy, Records};

    fn records(producer_id: i64) -> Step {
        Records { producer_id, epoch: 0 }
    }

    /// Each step has one offset. Returns the first and last offsets of the aborted ones, and where the search ended.
    fn search(high_watermark: i64, steps: &[Step]) -> (Vec<(i64, i64)>, i64) {
        let marker = |producer_id, committed| {
            EndMarker { producer_id, producer_epoch: 1, coordinator_epoch: 0, committed }.encode(0).unwrap()
        };
        let mut search = MarkerSearch::new(UnstableRange { local_start: 0, last_stable_offset: 0, high_watermark });
        while search.wants_more() {
            let offset = search.next_offset;
            let mut batch = match steps[offset as usize] {
                Records { producer_id, epoch } => {
                    let mut builder = BatchBuilder::default().producer(producer_id, epoch, 0).transactional(true);
                    builder.add(0, None, Some(b"value"), &[]);
                    builder.build().unwrap()
                }
                Commit(producer_id) => marker(producer_id, true),
                Abort(producer_id) => marker(producer_id, false),
                NoCopy => {
                    search.skip_to(offset + 1);
                    continue;
                }
            };
            // The CRC does not cover the offset.
            batch[..8].copy_from_slice(&offset.to_be_bytes());
            search.add(&batch, offset + 1);
        }
        (search.aborted.iter().map(|one| (one.first_offset, one.last_offset)).collect(), search.next_offset)
    }

    #[test]
    fn each_open_transaction_ends_as_the_next_marker_of_its_producer_says() {
        let steps = [records(1), records(2), records(1), Commit(2), records(2), Abort(2), Abort(1), records(3)];
        assert_eq!(search(2, &steps), (vec![(0, 6)], 7));
    }

    #[test]
    fn transactions_that_end_within_the_replica_are_left_to_its_own_list() {
        let steps = [records(1), records(2), Abort(2), records(2), Commit(1), Abort(2)];
        assert_eq!(search(4, &steps), (vec![(3, 5)], 6));
    }

    #[test]
    fn a_marker_after_offsets_without_a_copy_ends_nothing_before_them() {
        assert_eq!(search(1, &[records(1), NoCopy, Abort(1)]), (vec![], 2));
        assert_eq!(search(3, &[records(1), NoCopy, records(1), Abort(1)]), (vec![(2, 3)], 4));
    }

    #[test]
    fn the_marker_of_a_later_epoch_does_not_end_a_transaction_whose_marker_is_lost() {
        assert_eq!(search(1, &[records(1), Records { producer_id: 1, epoch: 1 }, Abort(1)]), (vec![], 2));
    }
}
