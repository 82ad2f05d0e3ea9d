//! The rows of runs in Kafka's segments.
//!
//! They have no checksum. In its place stands how far the run's last offset was from its base offset before any
//! truncation, which never needs more than 31 bits in a segment. The highest bit marks a row for an **undivided** segment.

use super::{Row, RunValue};
use crate::format::record_file::{FileKind, Seed};
use crate::format::segment::{Part, are_intact};

const UNDIVIDED: u32 = 1 << 31;

impl RunValue {
    /// `None` if no segment can have this part.
    pub(crate) fn in_segment(file_id: u64, part: &Part, is_undivided: bool, so_far_ms: i64) -> Option<Row> {
        let span =
            u32::try_from(part.last_offset.checked_sub(part.base_offset)?).ok().filter(|span| *span < UNDIVIDED)?;
        let run = RunValue {
            last_offset: part.last_offset,
            max_timestamp_ms: part.max_timestamp_ms,
            file_id,
            position: part.position,
            length_bytes: u32::try_from(part.length_bytes).ok()?,
            crc: if is_undivided { span | UNDIVIDED } else { span },
            max_timestamp_so_far_ms: so_far_ms,
        };
        Some((part.base_offset, run))
    }

    /// Whether the row stands for all runs of a segment.
    pub(crate) fn is_undivided(&self) -> bool {
        FileKind::of(self.file_id) == FileKind::Segment && self.crc & UNDIVIDED != 0
    }

    /// What [`Self::in_segment`] got.
    pub(crate) fn part(&self, base_offset: i64) -> Part {
        Part {
            base_offset,
            last_offset: base_offset.saturating_add((self.crc & !UNDIVIDED).into()),
            position: self.position,
            length_bytes: self.length_bytes.into(),
            max_timestamp_ms: self.max_timestamp_ms,
        }
    }

    /// Whether these are the run's batches, in any kind of file.
    pub(crate) fn matches(&self, base_offset: i64, seed: Seed, batches: &[u8]) -> bool {
        match FileKind::of(self.file_id) {
            FileKind::Log | FileKind::Moved => seed.checksum(self.position, batches) == self.crc,
            FileKind::Segment => {
                batches.len() == self.length_bytes as usize
                    && are_intact(batches, base_offset..=self.part(base_offset).last_offset)
            }
        }
    }
}
