//! Finds the batches that are intact in a run whose checksum is wrong.
//!
//! A batch's own checksum covers neither its offset nor its leader epoch, and compaction leaves gaps between offsets. So a
//! batch counts if it lies in order between its neighbours, and other damage explains the run's checksum. Without such
//! damage, some batch has moved within its gap. Then only those count that touch both neighbours.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;

use super::Batch;
use crate::protocol::record_batch::{BatchHeader, BatchView};
use crate::store::RunInfo;

/// Where a batch says how many bytes follow.
const LENGTH_FIELD: Range<usize> = 8..12;

/// By their positions in the run.
type Found = BTreeMap<usize, Batch>;

pub(super) struct Remains {
    pub intact: Vec<Batch>,
    /// The offsets that the other bytes may have had. Other gaps are from compaction.
    pub unknown: Vec<Range<i64>>,
    /// Their records are intact, but nothing confirms their place in the log.
    pub unplaced: Vec<Bytes>,
}

impl Remains {
    pub(super) fn of(bytes: &Bytes, run: &RunInfo, has_right_epoch: impl Fn(&BatchHeader) -> bool) -> Self {
        let mut found = candidates(bytes);
        let mut kept = framed(bytes, &found, run.length_bytes as usize);
        let is_all_framed = size_bytes(&kept) == run.length_bytes as usize;

        // A truncation leaves dead batches in a run.
        let last = kept.iter().rfind(|(_, batch)| batch.header.last_offset() == run.last_offset);
        let is_dead_from = |end: &usize| kept.range(end..).all(|(_, batch)| batch.header.base_offset > run.last_offset);
        let live_bytes =
            last.map(|(at, batch)| at + batch.bytes.len()).filter(is_dead_from).unwrap_or(run.length_bytes as usize);
        kept.retain(|at, _| *at < live_bytes);

        let offsets = run.base_offset..run.last_offset + 1;
        kept.retain(|_, Batch { header, .. }| {
            offsets.start <= header.base_offset && header.last_offset() < offsets.end && has_right_epoch(header)
        });
        // Of two that overlap, the one that touches its other neighbour has not moved.
        retain_by_gaps(&mut kept, &offsets, |before, after| before.min(after) >= 0 || before.max(after) == 0);

        if is_all_framed && size_bytes(&kept) == live_bytes {
            retain_by_gaps(&mut kept, &offsets, |before, after| before == 0 && after == 0);
        }
        // Only several wrong offsets can leave some out of order.
        while retain_by_gaps(&mut kept, &offsets, |before, after| before.min(after) >= 0) {}

        found.retain(|at, _| *at < live_bytes && !kept.contains_key(at));
        Self {
            unknown: unknown(&kept, offsets, live_bytes),
            intact: kept.into_values().collect(),
            unplaced: found.into_values().map(|batch| batch.bytes).collect(),
        }
    }
}

fn size_bytes(batches: &Found) -> usize {
    batches.values().map(|batch| batch.bytes.len()).sum()
}

/// Everything that looks like a batch and has a right checksum.
fn candidates(bytes: &Bytes) -> Found {
    let mut found = Found::new();
    let mut position = 0;
    while let Some(rest) = bytes.get(position..).filter(|rest| !rest.is_empty()) {
        // The first test keeps sums of offsets from overflowing.
        let is_right =
            |view: &BatchView<'_>| (0..i64::MAX / 2).contains(&view.header.base_offset) && view.check_crc().is_ok();
        match BatchView::parse(rest).ok().filter(is_right) {
            Some(view) => {
                found.insert(position, Batch::of(&view, bytes));
                position += view.bytes.len();
            }
            None => position += 1,
        }
    }
    found
}

/// Those to which lengths lead from one of the run's ends. Another one may be a value in a damaged batch.
fn framed(bytes: &[u8], found: &Found, mut end: usize) -> Found {
    let next = |at: &usize| {
        let length = u32::from_be_bytes(bytes.get(*at..)?.get(LENGTH_FIELD)?.try_into().ok()?);
        (length > 0).then(|| at + LENGTH_FIELD.end + length as usize)
    };
    let starts = std::iter::successors(Some(0), next);
    let mut framed: Found = starts.filter_map(|at| Some((at, found.get(&at)?.clone()))).collect();

    for (at, batch) in found.iter().rev() {
        if at + batch.bytes.len() != end {
            break;
        }
        framed.insert(*at, batch.clone());
        end = *at;
    }
    framed
}

/// `stays` gets the numbers of free offsets before and after a batch. They are negative if it overlaps a neighbour.
/// Returns whether any has gone.
fn retain_by_gaps(batches: &mut Found, offsets: &Range<i64>, stays: impl Fn(i64, i64) -> bool) -> bool {
    let ends = [offsets.start].into_iter().chain(batches.values().map(|batch| batch.header.last_offset() + 1));
    let starts = batches.values().map(|batch| batch.header.base_offset).chain([offsets.end]);
    let gaps: Vec<i64> = starts.zip(ends).map(|(start, end)| start - end).collect();

    let count = batches.len();
    let mut around = gaps.iter().zip(gaps.iter().skip(1));
    batches.retain(|_, _| around.next().is_some_and(|(before, after)| stays(*before, *after)));
    batches.len() < count
}

/// The offsets between batches whose bytes are not adjacent.
fn unknown(kept: &Found, offsets: Range<i64>, live_bytes: usize) -> Vec<Range<i64>> {
    let mut unknown = Vec::new();
    let mut position = 0;
    let mut offset = offsets.start;
    for (at, batch) in kept {
        if *at > position {
            unknown.push(offset..batch.header.base_offset);
        }
        position = at + batch.bytes.len();
        offset = batch.header.last_offset() + 1;
    }

    if position < live_bytes {
        unknown.push(offset..offsets.end);
    }
    unknown.retain(|offsets| !offsets.is_empty());
    unknown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::fixtures::{build, plain};
    use crate::protocol::batch_builder::BatchBuilder;
    use crate::protocol::record_batch::{TimestampType, stamp};

    const COMPACTED: [i64; 7] = [10, 13, 20, 22, 24, 33, 40];

    /// It has two records.
    fn batch(base_offset: i64) -> Bytes {
        let mut batch = build(&plain(&[5, 5]));
        stamp(&mut batch, base_offset, 3, TimestampType::CreateTime, 5).expect("a batch");
        batch.freeze()
    }

    fn with_flipped(written: &[Bytes], last_offset: i64, bits: &[usize]) -> Remains {
        let mut bytes = written.concat();
        bits.iter().for_each(|bit| bytes[bit / 8] ^= 1 << (bit % 8));
        let run = RunInfo { base_offset: 10, last_offset, max_timestamp_ms: 5, length_bytes: bytes.len() as u64 };

        let remains = Remains::of(&bytes.into(), &run, |header| header.leader_epoch == 3);
        assert!(remains.intact.iter().all(|batch| written.contains(&batch.bytes)), "bits {bits:?} give a wrong batch");
        remains
    }

    #[test]
    fn a_changed_bit_costs_one_batch_at_most_and_never_gives_a_wrong_one() {
        let written = [10, 12, 14].map(batch);
        for bit in 0..written.concat().len() * 8 {
            assert_eq!(with_flipped(&written, 15, &[bit]).intact.len(), 2, "bit {bit}");
        }
        assert_eq!(with_flipped(&written, 11, &[]).intact.len(), 1, "the others are truncated");
    }

    #[test]
    fn gaps_of_compaction_cost_no_intact_batch() {
        let written = COMPACTED.map(batch);
        for bit in 0..written.concat().len() * 8 {
            let Remains { intact, unknown, unplaced } = with_flipped(&written, 41, &[bit]);
            let is_in_offset = bit / 8 % written[0].len() < LENGTH_FIELD.start;
            let saved = if is_in_offset { unplaced.len() } else { 0 };
            assert!(intact.len() + saved >= written.len() - 1, "bit {bit}");

            for offset in COMPACTED {
                let is_intact = intact.iter().any(|batch| batch.header.base_offset == offset);
                assert_ne!(is_intact, unknown.iter().any(|offsets| offsets.contains(&offset)), "bit {bit}");
            }
        }
    }

    #[test]
    fn batches_between_two_damaged_ones_stay() {
        let written = COMPACTED.map(batch);
        let last_bits = [2, 6].map(|count| count * written[0].len() * 8 - 1);
        assert_eq!(with_flipped(&written, 41, &last_bits).unknown, [12..20, 26..40]);
    }

    #[test]
    fn a_value_does_not_pass_for_a_batch() {
        let mut builder = BatchBuilder::default();
        builder.add(5, None, Some(&batch(14)), &[]);
        let written = [batch(10), builder.build().expect("a batch").freeze(), batch(20)];
        let last_bit = written[..2].concat().len() * 8 - 1;
        assert_eq!(with_flipped(&written, 21, &[last_bit]).intact.len(), 2);
    }
}
