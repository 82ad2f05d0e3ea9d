//! How the transactions of a partition have ended, as far as some of its batches show that.
//!
//! A producer's next marker counts only if the same leader wrote it, and no offset before it is missing. Otherwise it
//! may belong to a later transaction, or to another history of the log.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::{BatchHeader, BatchView};
use crate::types::LeaderEpoch;

#[derive(Default)]
pub(super) struct Outcomes {
    /// The ends of the offset ranges without a gap, by their start.
    ranges: BTreeMap<(LeaderEpoch, i64), i64>,
    /// Whether they commit, by epoch, producer id and offset. `None` if compaction has left only the header.
    markers: BTreeMap<(LeaderEpoch, i64, i64), Option<bool>>,
    distrusts_markers: bool,
}

impl Outcomes {
    /// Takes the batches in any order, also twice.
    pub fn add(&mut self, batch: &BatchView<'_>) {
        let BatchHeader { leader_epoch: epoch, base_offset, producer_id, .. } = batch.header;
        if batch.header.attributes.is_control() {
            let commits = EndMarker::parse(batch).map(|marker| marker.committed);
            let known = self.markers.entry((epoch, producer_id, base_offset)).or_default();
            *known = known.or(commits);
        }

        // An empty batch of no producer stands in for a lost one, which may have been a marker.
        if batch.header.record_count > 0 || batch.header.has_producer_id() {
            self.add_range(epoch, base_offset, batch.header.last_offset() + 1);
        }
    }

    /// For batches that may be of several partitions. No transaction is decided then.
    pub fn distrust_markers(&mut self) {
        self.distrusts_markers = true;
    }

    fn add_range(&mut self, epoch: LeaderEpoch, mut start: i64, mut end: i64) {
        while let Some((known_start, known_end)) = self.range_before(epoch, end).filter(|(_, known)| *known >= start) {
            self.ranges.remove(&(epoch, known_start));
            start = start.min(known_start);
            end = end.max(known_end);
        }
        self.ranges.insert((epoch, start), end);
    }

    /// The last range that starts at this offset or below.
    fn range_before(&self, epoch: LeaderEpoch, offset: i64) -> Option<(i64, i64)> {
        self.ranges.range((epoch, i64::MIN)..=(epoch, offset)).next_back().map(|((_, start), end)| (*start, *end))
    }

    /// The offsets between the batches, whatever their epoch.
    pub fn gaps(&self) -> Vec<Range<i64>> {
        let mut ranges: Vec<_> = self.ranges.iter().map(|((_, start), end)| *start..*end).collect();
        ranges.sort_by_key(|range| range.start);

        let mut gaps = Vec::new();
        let mut end = ranges.first().map_or(0, |first| first.start);
        for range in ranges {
            gaps.extend((end < range.start).then_some(end..range.start));
            end = end.max(range.end);
        }
        gaps
    }

    /// In one history, a higher epoch has only higher offsets. Kafka's old message formats have the epoch -1.
    pub fn has_two_histories(&self) -> bool {
        let with_epoch = self.ranges.range((0, i64::MIN)..);
        !with_epoch.flat_map(|((_, start), end)| [start, end]).is_sorted()
    }

    /// `None` if that is not known.
    pub fn is_committed(&self, header: &BatchHeader) -> Option<bool> {
        if !header.attributes.is_transactional() {
            return Some(true);
        }
        if self.distrusts_markers {
            return None;
        }

        let BatchHeader { leader_epoch: epoch, base_offset, producer_id, .. } = *header;
        let (_, end) = self.range_before(epoch, base_offset).filter(|(_, end)| *end > base_offset)?;
        *self.markers.range((epoch, producer_id, base_offset)..(epoch, producer_id, end)).next()?.1
    }
}
