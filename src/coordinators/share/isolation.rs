//! Which records a share group with `share.isolation.level=read_committed` does not get.

use bytes::Bytes;

use super::delivery::Span;
use crate::log::compaction::markers::Markers;
use crate::log::read::Records;
use crate::log::transactions::AbortedTransaction;
use crate::protocol::record_batch::Batches;

/// The batches of aborted transactions. The records must be below the last stable offset.
pub fn aborted_batches(records: &Records<Bytes>, aborted: &[AbortedTransaction]) -> Vec<Span> {
    if aborted.is_empty() {
        return Vec::new();
    }
    let batches = || records.pieces.iter().flat_map(|piece| Batches::new(piece)).filter_map(Result::ok);
    let from_offset = batches().next().map_or(0, |first| first.header.base_offset);
    let mut markers = Markers::new(aborted, from_offset);
    let mut spans = Vec::new();
    for batch in batches() {
        if batch.header.attributes.is_control() {
            // Ends the transaction. Members skip the marker itself.
            markers.marks_nothing(&batch);
        } else if markers.is_aborted(&batch) {
            spans.push((batch.header.base_offset, batch.header.last_offset()));
        }
    }
    spans
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::batch_builder::BatchBuilder;

    fn batch(base_offset: i64, producer_id: i64, count: usize) -> Bytes {
        let mut batch =
            BatchBuilder::default().base_offset(base_offset).producer(producer_id, 0, 0).transactional(true);
        (0..count).for_each(|_| batch.add(0, None, Some(b"x"), &[]));
        batch.build().unwrap().freeze()
    }

    fn marker(offset: i64, producer_id: i64, commits: bool) -> Bytes {
        let key = [0, 0, 0, u8::from(commits)];
        let mut batch = BatchBuilder::default().base_offset(offset).producer(producer_id, 0, -1).transactional(true);
        batch = batch.control(true);
        batch.add(0, Some(&key), Some(&[0; 6]), &[]);
        batch.build().unwrap().freeze()
    }

    #[test]
    fn only_batches_of_aborted_transactions_are_left_out() {
        let pieces = vec![
            batch(10, 1, 3),
            batch(13, 2, 2),
            marker(15, 1, false),
            batch(16, 1, 1),
            marker(17, 2, true),
            marker(18, 1, true),
        ];
        let records = Records { pieces, ..Records::default() };
        let aborted = |first_offset, last_offset| AbortedTransaction {
            producer_id: 1,
            first_offset,
            last_offset,
            last_stable_offset: last_offset,
        };
        assert_eq!(aborted_batches(&records, &[]), []);
        assert_eq!(aborted_batches(&records, &[aborted(8, 15)]), [(10, 12)]);
        assert_eq!(aborted_batches(&records, &[aborted(2, 9)]), []);
    }
}
