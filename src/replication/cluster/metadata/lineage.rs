//! Tells two histories of the same metadata apart.
//!
//! Controllers that go on from a snapshot or a backup use offsets, terms and epochs a second time. So each leader of the
//! quorum puts a random id into its first command. Two images have one history if the same leader has written the last
//! offset that both have.

use serde::{Deserialize, Serialize};

use super::image::MetadataImage;
use super::members::MemberChange;
use super::record::Record;

/// A node that has missed more elections than this cannot be compared.
pub(crate) const KEPT_WRITERS: usize = 10_000;

/// A leader of the quorum. The order of the fields is part of the format, here and in [`Lineage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    pub first_offset: i64,
    pub id: u64,
    /// Set if it goes on from a backup that a person has restored.
    pub restored_at_ms: Option<i64>,
}

/// The offset of an image, and who has written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub offset: i64,
    pub writer_id: u64,
    pub writer_offset: i64,
    /// Of the last restore, or 0.
    pub restored_at_ms: i64,
}

impl Position {
    /// `None` below format version 7.
    pub fn of(image: &MetadataImage) -> Option<Self> {
        let writers = &image.member_notes().writers;
        let last = writers.back()?;
        let restored_at_ms = writers.iter().rev().find_map(|writer| writer.restored_at_ms).unwrap_or(0);
        Some(Self { offset: image.offset(), writer_id: last.id, writer_offset: last.first_offset, restored_at_ms })
    }

    /// Whether `image` has all changes up to here.
    pub fn is_within(self, image: &MetadataImage) -> bool {
        self.offset <= image.offset() && !Lineage::from(self).contradicts(image)
    }
}

/// The offset of an image, and its last writers, the newest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Lineage {
    offset: i64,
    writers: Vec<Writer>,
}

impl From<Position> for Lineage {
    fn from(position: Position) -> Self {
        let writer = Writer { first_offset: position.writer_offset, id: position.writer_id, restored_at_ms: None };
        Self { offset: position.offset, writers: vec![writer] }
    }
}

impl Lineage {
    pub fn of(image: &MetadataImage, most_writers: usize) -> Self {
        let writers = image.member_notes().writers.iter().rev().take(most_writers).copied().collect();
        Self { offset: image.offset(), writers }
    }

    /// Whether each has committed records that the other lacks. The newest writer is enough to see that, if `image` goes
    /// at least as far.
    pub fn contradicts(&self, image: &MetadataImage) -> bool {
        let common_offset = self.offset.min(image.offset());
        let told = self.writers.iter().find(|writer| writer.first_offset <= common_offset);
        told.is_some_and(|told| writer_at(image, common_offset).is_some_and(|own| own.id != told.id))
    }
}

fn writer_at(image: &MetadataImage, offset: i64) -> Option<Writer> {
    image.member_notes().writers.iter().rev().find(|writer| writer.first_offset <= offset).copied()
}

/// The last record of a leader's first command. `image` has the other records of that command.
pub(crate) fn signature(image: &MetadataImage, writer: Writer) -> Option<Record> {
    let record = Record::from(MemberChange::Wrote(writer));
    let is_new = image.member_notes().writers.back().is_none_or(|last| last.id != writer.id);
    (is_new && image.format_version() >= record.since()).then_some(record)
}
