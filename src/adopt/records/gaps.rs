//! Finds the signs that a partition lacks segments. Retention and compaction leave most of these signs too, so each
//! gap says how much it proves.

use std::ops::Range;
use std::path::Path;

use super::RecordsError;
use super::listing::Listing;
use super::recovery::{KafkaSegment, Recovered};
use super::walk::Walk;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// Its neighbours lack offsets too, as in a new copy of a compacted log, or after an interrupted compaction.
    Weak,
    /// An intact log seldom looks like this: after a crash at the wrong moment, or if it is a short copy.
    Likely,
    /// The segment's indexes are still there.
    Sure,
}

/// Offsets without a segment. It is empty if the last segment is missing, because nothing says where that one ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    pub offsets: Range<i64>,
    pub evidence: Evidence,
}

impl Gap {
    pub(super) fn note(&self, folder: &Path) -> String {
        let Range { start, end } = self.offsets;
        let last = if start < end { (end - 1).to_string() } else { "its end".to_owned() };
        format!(
            "{} has no segment for offsets {start} to {last}. Consumers skip them, unless another replica has them. If files are missing, put them back before Ottla's first start.",
            folder.display()
        )
    }
}

pub(super) struct Search<'a> {
    pub folder: &'a Path,
    pub listing: &'a Listing,
    /// With the epochs of Kafka's checkpoint, before anybody trims them.
    pub log: &'a Recovered,
    /// Whether that checkpoint had any. Otherwise they are those of the batches.
    pub has_noted_epochs: bool,
    pub stopped_cleanly: bool,
    /// From Kafka's checkpoints. It notes a log start only while that lies within a segment.
    pub noted_start: Option<i64>,
    pub clean_end: Option<i64>,
    pub recovery_point: Option<i64>,
}

impl Search<'_> {
    /// In the order of their offsets.
    pub(super) fn run(&self) -> Result<Vec<Gap>, RecordsError> {
        let orphans = self.listing.orphans(self.folder, self.stopped_cleanly)?;
        let start_offset = self.noted_start.unwrap_or(0);
        let sure_gap = |within: Range<i64>| {
            let orphan = orphans.iter().find(|offset| within.contains(offset))?;
            Some(Gap { offsets: start_offset.max(*orphan)..within.end, evidence: Evidence::Sure })
        };

        let mut gaps = Vec::new();
        if let Some(first) = self.log.segments.first() {
            let end = first.files.base_offset;
            gaps.extend(self.former_start(end).map(|start| Gap { offsets: start..end, evidence: Evidence::Likely }));

            // Then Kafka itself has moved the log start there, and an index is only a leftover.
            let is_first_epoch = self.log.epochs.entries().first().is_some_and(|first| first.start_offset == end);
            gaps.extend(sure_gap(0..end).filter(|_| !(self.has_noted_epochs && is_first_epoch)));
        }
        for (before, after) in self.log.segments.iter().zip(self.log.segments.iter().skip(1)) {
            let between = before.content.end_offset..after.files.base_offset;
            let uncompacted = between.start.max(start_offset).max(self.clean_end.unwrap_or(0))..between.end;
            if !uncompacted.is_empty() {
                let is_alone = self.has_all_offsets(before)? && self.has_all_offsets(after)?;
                let evidence = if is_alone { Evidence::Likely } else { Evidence::Weak };
                gaps.push(Gap { offsets: uncompacted, evidence });
            }
            gaps.extend(sure_gap(between));
        }
        gaps.retain(|gap| !gap.offsets.is_empty());

        // After a clean stop, the recovery point shows whether the last segment had records.
        if !self.stopped_cleanly || self.recovery_point.is_none() {
            let last = orphans.iter().find(|offset| **offset >= self.log.end_offset().max(start_offset));
            gaps.extend(last.map(|offset| Gap { offsets: *offset..*offset, evidence: Evidence::Sure }));
        }

        // Of two signs for one gap, the stronger one counts, from the lower offset.
        gaps.dedup_by(|sure, earlier| {
            let is_same = sure.offsets.end == earlier.offsets.end;
            if is_same {
                earlier.offsets.start = earlier.offsets.start.min(sure.offsets.start);
                earlier.evidence = sure.evidence;
            }
            is_same
        });
        Ok(gaps)
    }

    /// Where the log began, if Kafka's notes say that this is below its first segment.
    ///
    /// Kafka moves the first leader epoch with the log start. But it writes that apart from the deletion, and since
    /// version 3 a start does not catch up on it. So this is no proof. Without its checkpoint, nothing says that the log
    /// began with the first segment.
    fn former_start(&self, first_offset: i64) -> Option<i64> {
        let first_epoch = self.log.epochs.entries().first();
        let first_epoch = first_epoch.map(|entry| if self.has_noted_epochs { entry.start_offset } else { 0 });
        let at_stop = self.noted_start.filter(|_| self.stopped_cleanly);
        let start = first_epoch.into_iter().chain(at_stop).min()?.max(self.noted_start.unwrap_or(0));

        let is_being_deleted = self.listing.deleted.range(start.min(first_offset)..first_offset).next().is_some();
        (start < first_offset && !is_being_deleted).then_some(start)
    }

    /// Whether no record is missing within the part of this segment that this broker has not compacted.
    fn has_all_offsets(&self, segment: &KafkaSegment) -> Result<bool, RecordsError> {
        let KafkaSegment { files, content, .. } = segment;
        let from = files.base_offset.max(self.clean_end.unwrap_or(0));
        if content.length_bytes == 0 && (from..self.log.end_offset()).contains(&files.base_offset) {
            // Kafka notes how far it has compacted only at the end of a round.
            return Ok(false);
        }

        let mut walk = Walk::open(&self.folder.join(&files.log), files.base_offset, Some(content.end_offset))?;
        while let Some(batch) = walk.peek()? {
            let offset_count = batch.last_offset + 1 - walk.next_offset.max(from);
            if batch.header.is_some_and(|header| i64::from(header.record_count) < offset_count) {
                return Ok(false);
            }
            walk.pass(&batch);
        }
        Ok(true)
    }
}

/// Why a partition without other replicas is not adopted. Its files may still exist elsewhere, and later they cannot
/// be put back.
pub(super) fn objection(folder: &Path, gap: &Gap) -> String {
    format!(
        "{} lacks the segment with offset {}, and no other broker has this partition. Put the .log files back. To give up their records, remove the .index and .timeindex files that have no .log file",
        folder.display(),
        gap.offsets.start
    )
}
