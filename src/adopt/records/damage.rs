//! Finds the damage in a partition's files by which Kafka would skip, hide or delete records after the way back.
//!
//! Nobody may have read these files during the trial, and Kafka checks almost nothing at its start. So this reads all
//! of them.

use std::ops::Range;
use std::path::Path;

use super::dialect::Dialect;
use super::indexes::{IndexCheck, read_index};
use super::listing::Listing;
use super::recovery::KafkaSegment;
use super::survey::KafkaLog;
use super::walk::Walk;
use super::{RecordsError, side_files};
use crate::log::epochs::Epochs;
use crate::log::transactions::AbortedTransaction;
use crate::protocol::record_batch::BatchHeader;
use crate::types::LeaderEpoch;

/// The part of a log that stays in Kafka's files, as Ottla knows it.
pub(super) struct Common {
    pub offsets: Range<i64>,
    /// In the order of their markers.
    pub aborted: Vec<AbortedTransaction>,
    pub has_open_transaction: bool,
    pub dialect: Dialect,
    pub epochs: Epochs,
}

pub(super) enum Finding {
    Damaged,
    /// With the offsets that lie between the segments. Compaction leaves such gaps, and so does a lost or shortened file.
    Intact {
        gaps: Vec<Range<i64>>,
    },
}

/// The leader epoch of a batch that names a higher one. No checksum covers that field. Kafka would forget all later
/// epochs for it, and its followers would truncate.
pub(super) fn corrected_epoch(header: &BatchHeader, epochs: &Epochs) -> Option<LeaderEpoch> {
    epochs.epoch_at(header.last_offset()).filter(|epoch| *epoch < header.leader_epoch)
}

impl Common {
    /// `progress` gets the bytes that are read so far.
    pub(super) fn inspect(
        &self,
        folder: &Path,
        log: &KafkaLog,
        progress: &dyn Fn(u64),
    ) -> Result<Finding, RecordsError> {
        let staying = || log.recovered.segments.iter().filter(|segment| segment.files.base_offset < self.offsets.end);

        // Kafka's recovery ends the log at bytes that are no batch. A crash may leave them only in the last segment.
        let mut newest_first = staying().rev().enumerate();
        if newest_first.any(|(later, segment)| !segment.content.is_whole && (later > 0 || !segment.is_unsynced)) {
            return Ok(Finding::Damaged);
        }

        // Kafka would take the transaction's records for committed ones.
        let needs_snapshot = self.has_open_transaction && !staying().any(|segment| self.is_recovered(segment));
        if needs_snapshot && Listing::read(folder)?.snapshots.is_empty() {
            return Ok(Finding::Damaged);
        }

        let mut gaps = Vec::new();
        let mut end_offset = self.offsets.start;
        let mut read_bytes = 0;
        for segment in staying() {
            let Some(segment_end) = self.intact_end(folder, segment)? else { return Ok(Finding::Damaged) };
            gaps.push(end_offset..segment.files.base_offset);
            end_offset = end_offset.max(segment_end);

            read_bytes += segment.content.length_bytes;
            progress(read_bytes);
        }

        gaps.push(end_offset..self.offsets.end);
        gaps.retain(|gap| !gap.is_empty());
        Ok(Finding::Intact { gaps })
    }

    /// Whether Kafka builds the segment's indexes anew.
    fn is_recovered(&self, segment: &KafkaSegment) -> bool {
        // The way back removes the indexes of a segment that it cuts.
        let is_cut = segment.content.end_offset > self.offsets.end;
        let misses_index = segment.files.offset_index.is_none() && self.dialect != Dialect::Before2_4;
        segment.is_unsynced || is_cut || misses_index
    }

    /// Where the batches end that Kafka keeps of this segment. `None` if it is damaged.
    fn intact_end(&self, folder: &Path, segment: &KafkaSegment) -> Result<Option<i64>, RecordsError> {
        let KafkaSegment { files, content, .. } = segment;
        let mut walk = Walk::open(&folder.join(&files.log), files.base_offset, Some(content.end_offset))?;
        let mut indexes = (!self.is_recovered(segment)).then(|| IndexCheck::open(folder, files)).transpose()?;

        let mut end_offset = files.base_offset;
        while let Some(batch) = walk.peek()?
            && walk.is_intact(&batch)?
        {
            if let Some(indexes) = &mut indexes {
                indexes.add(walk.position, &batch);
            }
            if batch.last_offset < self.offsets.end {
                if batch.header.is_some_and(|header| corrected_epoch(&header, &self.epochs).is_some()) {
                    return Ok(None);
                }
                end_offset = batch.last_offset + 1;
            }
            walk.pass(&batch);
        }

        let has_right_indexes = match indexes {
            Some(indexes) => indexes.agrees() && self.has_same_aborts(folder, segment)?,
            None => true,
        };
        Ok((walk.position >= content.length_bytes && has_right_indexes).then_some(end_offset))
    }

    /// A wrong transaction index shows aborted records, or hides committed ones.
    fn has_same_aborts(&self, folder: &Path, segment: &KafkaSegment) -> Result<bool, RecordsError> {
        let KafkaSegment { files, content, .. } = segment;
        let index = read_index(folder, files.transaction_index.as_ref())?;
        let Some(kafkas) = side_files::aborted(&index, files.base_offset) else { return Ok(false) };

        let start_offset = self.offsets.start.max(files.base_offset);
        let earlier = self.aborted.partition_point(|one| one.last_offset < start_offset);
        let ours = self.aborted[earlier..].iter().take_while(|one| one.last_offset < content.end_offset);
        Ok(ours.eq(kafkas.iter().filter(|one| one.last_offset >= start_offset)))
    }
}
