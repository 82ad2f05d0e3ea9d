//! Finds the damage in Kafka's segments by which it would skip or delete records after the way back.
//!
//! Kafka leaves a wrong checksum to its consumers, unless it recovers the segment. So for other segments, the batches'
//! headers are enough.

use std::ops::Range;
use std::path::Path;

use super::RecordsError;
use super::recovery::KafkaSegment;
use super::survey::KafkaLog;
use super::walk::Walk;

/// Those of these offsets that lie before a segment and in none. Compaction leaves such gaps, and so does a lost file.
pub(super) fn gaps(log: &KafkaLog, offsets: &Range<i64>) -> Vec<Range<i64>> {
    let mut gaps = Vec::new();
    let mut end_offset = offsets.start;
    for segment in &log.recovered.segments {
        gaps.push(end_offset..segment.files.base_offset.min(offsets.end));
        end_offset = end_offset.max(segment.content.end_offset);
    }
    gaps.retain(|gap| !gap.is_empty());
    gaps
}

/// Whether a segment with these offsets has a broken batch at which Kafka could end the segment or the log.
pub(super) fn has_broken_segment(folder: &Path, log: &KafkaLog, offsets: &Range<i64>) -> Result<bool, RecordsError> {
    for segment in &log.recovered.segments {
        let KafkaSegment { files, content, is_unsynced } = segment;
        let stays = files.base_offset < offsets.end;
        // The way back cuts such a segment, and removes its indexes.
        let is_cut = !content.is_whole || content.end_offset > offsets.end;
        let is_recovered = *is_unsynced || is_cut || files.offset_index.is_none();

        if stays && !is_intact(folder, segment, is_recovered)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_intact(folder: &Path, segment: &KafkaSegment, checks_crc: bool) -> Result<bool, RecordsError> {
    let mut walk = Walk::open(&folder.join(&segment.files.log), segment.files.base_offset, None)?;
    while let Some(batch) = walk.peek()?
        && (!checks_crc || walk.is_intact(&batch)?)
    {
        walk.pass(&batch);
    }
    Ok(walk.position >= segment.content.length_bytes)
}
