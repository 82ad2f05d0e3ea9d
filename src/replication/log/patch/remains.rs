//! Finds the batches that are intact in a run whose checksum is wrong.
//!
//! A batch's own checksum does not cover its offset. So a batch counts only if its neighbours confirm the offset: an
//! unbroken chain of batches must lead to it from one of the run's ends, which the index knows.

use bytes::Bytes;

use super::Batch;
use crate::protocol::record_batch::BatchView;
use crate::store::RunInfo;

/// The caller must compare their leader epochs, which no checksum covers either.
pub(super) fn intact_batches(remains: &Bytes, run: &RunInfo) -> Vec<Batch> {
    let mut candidates = candidates(remains).into_iter().peekable();
    let mut intact = Vec::new();
    let (mut position, mut offset) = (0, run.base_offset);
    while let Some((_, batch)) = candidates.next_if(|(at, batch)| (*at, batch.header.base_offset) == (position, offset))
    {
        (position, offset) = (position + batch.bytes.len(), batch.header.last_offset() + 1);
        // A truncation leaves dead batches in a run.
        if batch.header.last_offset() > run.last_offset {
            return intact;
        }
        intact.push(batch);
    }
    let (mut end, mut end_offset) = (run.length_bytes as usize, run.last_offset + 1);
    for (at, batch) in candidates.rev() {
        let header = &batch.header;
        if at + batch.bytes.len() != end || header.last_offset() + 1 != end_offset || header.base_offset < offset {
            break;
        }
        (end, end_offset) = (at, header.base_offset);
        intact.push(batch);
    }
    intact
}

/// Everything that looks like a batch and has a right checksum, with its position.
fn candidates(remains: &Bytes) -> Vec<(usize, Batch)> {
    let (mut found, mut position) = (Vec::new(), 0);
    while let Some(rest) = remains.get(position..).filter(|rest| !rest.is_empty()) {
        // The first test keeps sums of offsets from overflowing.
        let is_right =
            |view: &BatchView<'_>| (0..i64::MAX / 2).contains(&view.header.base_offset) && view.check_crc().is_ok();
        match BatchView::parse(rest).ok().filter(is_right) {
            Some(view) => {
                found.push((position, Batch::of(&view, remains)));
                position += view.bytes.len();
            }
            None => position += 1,
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::fixtures::{build, plain};
    use crate::protocol::record_batch::{TimestampType, stamp};

    #[test]
    fn a_changed_bit_costs_one_batch_at_most_and_never_gives_a_wrong_one() {
        let batch = |base_offset| {
            let mut batch = build(&plain(&[5, 5]));
            stamp(&mut batch, base_offset, 3, TimestampType::CreateTime, 5).expect("a batch");
            batch.freeze()
        };
        let written = [10, 12, 14].map(batch);
        let whole = written.concat();
        let run = RunInfo { base_offset: 10, last_offset: 15, max_timestamp_ms: 5, length_bytes: whole.len() as u64 };
        for bit in 0..whole.len() * 8 {
            let mut remains = whole.clone();
            remains[bit / 8] ^= 1 << (bit % 8);
            let mut found = intact_batches(&remains.into(), &run);
            found.retain(|batch| batch.header.leader_epoch == 3);
            assert_eq!(found.len(), 2, "bit {bit}");
            assert!(found.iter().all(|batch| written.contains(&batch.bytes)), "bit {bit}");
        }
        let truncated = RunInfo { last_offset: 11, ..run };
        assert_eq!(intact_batches(&whole.into(), &truncated).len(), 1);
    }
}
