//! What the writer does with Kafka's segments: it adopts them, and has them copied when they are no longer borrowed.

use std::time::{Duration, Instant};

use super::Writer;
use super::space::MOST_MOVED_BYTES;
use crate::StoreError;
use crate::reclaim::adoption::SegmentRows;

/// How often the log says how much is left to copy.
const TOLD_EVERY: Duration = Duration::from_secs(30);

impl Writer {
    pub(super) fn adopt(&mut self, partitions: &[SegmentRows]) -> Result<(), StoreError> {
        for partition in partitions {
            partition.seeds().for_each(|seed| self.shared.reader.note_file(seed));
            self.applier.adopt(partition)?;
        }
        self.note_used_bytes();
        self.complete(true)?;
        self.checkpoint(true)
    }

    /// When to look for segments to copy, even if nothing is written.
    pub(super) fn next_look_at_segments(&self) -> Option<Instant> {
        let has_work = self.applier.own_segment_bytes() > 0 || self.told_of_segments.is_some();
        has_work.then(|| self.last_search + self.dead_file_wait())
    }

    /// The next segments whose records become ordinary ones. A segment goes only after its whole copy, so that must fit.
    pub(super) fn segments_to_copy(&mut self) -> Vec<u64> {
        let (left_bytes, path) = (self.applier.own_segment_bytes(), self.shared.path.display());
        if left_bytes == 0 {
            if self.told_of_segments.take().is_some() {
                tracing::info!(%path, "all adopted records are in Ottla's own files now");
            }
            return Vec::new();
        }
        let (mut chosen, mut bytes, room_bytes) = (Vec::new(), 0, self.shared.spare_bytes());
        for (file_id, file) in self.applier.segments() {
            if file.live_bytes > 0 && bytes + file.live_bytes <= room_bytes && !self.shared.moves.is_left_alone(file_id)
            {
                chosen.push(file_id);
                bytes += file.live_bytes;
            }
            if bytes >= MOST_MOVED_BYTES {
                break;
            }
        }
        if !chosen.is_empty() && self.told_of_segments.is_none_or(|at| at.elapsed() >= TOLD_EVERY) {
            tracing::info!(%path, left_bytes, "copying adopted records into Ottla's own files");
            self.told_of_segments = Some(Instant::now());
        }
        chosen
    }
}
