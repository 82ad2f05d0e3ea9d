//! Offsets ahead of groups that give a consumer no record: markers of transactions, aborted records, and what compaction
//! has removed. They are no lag. Only the batches tell where they are; [`super::scan`] reads them. Does no IO.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use super::Reach;
use crate::group::survey::CommittedAt;

/// A compacted topic is read again after this time for each MiB, because compaction makes new gaps.
const VALID_PER_MIB: Duration = Duration::from_secs(30);

/// Requests to the bucket cost money. They are worth it only if a group's whole lag may be a few markers.
const MOST_COLD_OFFSETS: i64 = 1000;
/// The first read only starts a download.
const MOST_COLD_READS: u8 = 4;

/// What one read has found.
#[derive(Debug, Default)]
pub struct Found {
    pub gaps: Vec<Range<i64>>,
    /// The offset after the last batch.
    pub end_offset: i64,
    pub bytes: usize,
    /// Whether a batch was part of a transaction, or there was a gap.
    pub may_have_gaps: bool,
    /// Whether more batches were there than the read has taken.
    pub is_full: bool,
}

/// A part of a log that begins at a group's position.
#[derive(Clone, Debug)]
struct Span {
    /// What was read so far.
    offsets: Range<i64>,
    /// In order, and with records between them.
    gaps: Vec<Range<i64>>,
    bytes: usize,
    began_at: Instant,
    read_at: Option<Instant>,
    /// Whether it is not worth reading on.
    is_given_up: bool,
    cold_reads: u8,
}

impl Span {
    fn new(offset: i64, now: Instant) -> Self {
        Self {
            offsets: offset..offset,
            gaps: Vec::new(),
            bytes: 0,
            began_at: now,
            read_at: None,
            is_given_up: false,
            cold_reads: 0,
        }
    }

    fn covers(&self, offset: i64) -> bool {
        (self.offsets.start..=self.offsets.end).contains(&offset)
    }
}

/// The known gaps of one partition.
#[derive(Clone, Debug, Default)]
pub struct Gaps {
    spans: Vec<Span>,
    /// Where the groups were at the last look.
    positions: BTreeSet<i64>,
    /// Whether the last read has met neither a transaction nor a gap.
    is_plain: bool,
}

impl Gaps {
    /// Takes over where the groups are that have offsets ahead of them. In a plain log, only a group that stands still is
    /// worth a read.
    pub fn follow(&mut self, positions: BTreeSet<i64>, reach: Reach, is_compacted: bool, now: Instant) {
        self.spans.retain_mut(|span| {
            let Some(first) = positions.range(span.offsets.start..=span.offsets.end).next() else { return false };
            span.offsets.start = *first;
            span.gaps.retain(|gap| gap.end > *first);
            let valid_for = VALID_PER_MIB.mul_f64(span.bytes as f64 / f64::from(1 << 20));
            let is_outdated = is_compacted && now.saturating_duration_since(span.began_at) > valid_for;
            // A log that was truncated has other records there.
            !is_outdated && span.offsets.end <= reach.end_offset
        });
        for position in &positions {
            let is_wanted = !self.is_plain || is_compacted || self.positions.contains(position);
            if is_wanted && self.span_at(*position).is_none() {
                self.spans.push(Span::new(*position, now));
            }
        }
        self.positions = positions;
    }

    /// Where to read on in a log with this end, each with the time of the last read there.
    pub fn wanted(&self, end_offset: i64) -> impl Iterator<Item = (Option<Instant>, i64)> + '_ {
        let open = self.spans.iter().filter(move |span| !span.is_given_up && span.offsets.end < end_offset);
        open.map(|span| (span.read_at, span.offsets.end))
    }

    /// Counts a read at the start of these offsets, which may be only in the bucket. False: it is not worth it.
    pub fn allow_cold_read(&mut self, cold: Range<i64>) -> bool {
        let mut is_allowed = false;
        for span in self.spans.iter_mut().filter(|span| span.offsets.end == cold.start) {
            span.is_given_up |= span.cold_reads >= MOST_COLD_READS || cold.end - cold.start > MOST_COLD_OFFSETS;
            span.cold_reads = span.cold_reads.saturating_add(1);
            is_allowed |= !span.is_given_up;
        }
        is_allowed
    }

    /// Notes what a read from this offset has found. `None`: it has failed, and the next look tries again.
    pub fn note(&mut self, from_offset: i64, found: Option<&Found>, now: Instant) {
        if let Some(found) = found.filter(|found| found.bytes > 0) {
            self.is_plain = !found.may_have_gaps;
        }
        for span in self.spans.iter_mut().filter(|span| span.offsets.end == from_offset) {
            span.read_at = Some(now);
            let Some(found) = found else { continue };
            for gap in &found.gaps {
                match span.gaps.last_mut().filter(|last| last.end == gap.start) {
                    Some(last) => last.end = gap.end,
                    None => span.gaps.push(gap.clone()),
                }
            }
            span.offsets.end = found.end_offset.max(from_offset);
            span.bytes += found.bytes;
            span.is_given_up = found.is_full && !found.may_have_gaps && span.gaps.is_empty();
        }
    }

    /// The number of gaps in memory.
    pub fn count(&self) -> usize {
        self.spans.iter().map(|span| span.gaps.len()).sum()
    }

    fn span_at(&self, offset: i64) -> Option<&Span> {
        self.spans.iter().filter(|span| span.covers(offset)).max_by_key(|span| span.offsets.end)
    }

    /// The number of records that a group can still get, and the offset of the first one. Offsets that were not read
    /// count as records.
    pub fn unread(&self, reach: Reach, committed: &CommittedAt) -> (i64, i64) {
        let (position, end) = (reach.position(committed), reach.end_offset);
        let gaps = self.span_at(position).map_or(&[][..], |span| &span.gaps[..]);
        let missing: i64 = gaps.iter().map(|gap| (gap.end.min(end) - gap.start.max(position)).max(0)).sum();
        let first = gaps.iter().find(|gap| gap.contains(&position)).map_or(position, |gap| gap.end);
        // What a share group has finished may contain the gaps.
        ((end - position - missing).min(end - reach.done(committed)), first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REACH: Reach = Reach { start_offset: 0, end_offset: 100 };

    fn unread(gaps: &Gaps, offset: i64) -> (i64, i64) {
        gaps.unread(REACH, &CommittedAt { partition: 0, offset, finished: 0, commit_timestamp_ms: None })
    }

    fn found(gaps: &[(i64, i64)], end_offset: i64) -> Found {
        let gaps: Vec<_> = gaps.iter().map(|(start, end)| *start..*end).collect();
        Found { may_have_gaps: !gaps.is_empty(), gaps, end_offset, bytes: 1 << 20, is_full: end_offset < 100 }
    }

    fn wanted(gaps: &Gaps) -> Vec<i64> {
        gaps.wanted(REACH.end_offset).map(|(_, offset)| offset).collect()
    }

    #[test]
    fn gaps_are_no_lag_and_are_read_once() {
        let (mut gaps, now) = (Gaps::default(), Instant::now());
        gaps.follow([10].into(), REACH, false, now);
        assert_eq!((unread(&gaps, 10), wanted(&gaps)), ((90, 10), vec![10]));
        gaps.note(10, Some(&found(&[(10, 12), (40, 50)], 50)), now);
        assert_eq!((unread(&gaps, 10), wanted(&gaps)), ((78, 12), vec![50]));
        gaps.note(50, Some(&found(&[(50, 60), (99, 100)], 100)), now);
        gaps.follow([45, 99].into(), REACH, false, now + 100 * VALID_PER_MIB);
        assert_eq!((unread(&gaps, 45), unread(&gaps, 99), wanted(&gaps)), ((39, 60), (0, 100), vec![]));
        gaps.follow([45].into(), REACH, true, now + VALID_PER_MIB);
        assert_eq!(wanted(&gaps), [0; 0]);
        gaps.follow([45].into(), REACH, true, now + 3 * VALID_PER_MIB);
        assert_eq!(wanted(&gaps), [45], "compaction may have removed more");
    }

    #[test]
    fn a_plain_log_is_hardly_read() {
        let (mut gaps, now) = (Gaps::default(), Instant::now());
        gaps.follow([10].into(), REACH, false, now);
        gaps.note(10, Some(&found(&[], 20)), now);
        assert_eq!(wanted(&gaps), [0; 0]);
        gaps.follow([99].into(), REACH, false, now);
        assert_eq!(wanted(&gaps), [0; 0], "the group moves");
        gaps.follow([99].into(), REACH, false, now);
        assert_eq!(wanted(&gaps), [99], "it may stand before a marker");
    }

    #[test]
    fn a_truncated_log_is_read_again() {
        let (mut gaps, now) = (Gaps::default(), Instant::now());
        gaps.follow([10].into(), REACH, false, now);
        gaps.note(10, Some(&found(&[(10, 100)], 100)), now);
        gaps.follow([10].into(), Reach { end_offset: 50, ..REACH }, false, now);
        assert_eq!(unread(&gaps, 10), (90, 10));
    }

    #[test]
    fn groups_that_stand_in_the_bucket_cause_few_reads_even_if_all_fail() {
        let (mut gaps, now, mut reads) = (Gaps::default(), Instant::now(), Vec::new());
        for _ in 0..100 {
            gaps.follow(BTreeSet::from([0, 4999]), Reach { start_offset: 0, end_offset: 5000 }, false, now);
            for (_, offset) in Vec::from_iter(gaps.wanted(5000)) {
                reads.extend(gaps.allow_cold_read(offset..5000).then_some(offset));
                gaps.note(offset, None, now);
            }
        }
        assert_eq!(reads, [4999; 4]);
    }
}
