//! Tells two histories of the same metadata apart.
//!
//! Controllers that go on from a snapshot or a backup use offsets, terms and epochs a second time. So each leader of the
//! quorum puts a random id into its first command. Two images have one history if the same leader has written the last
//! offset that both have.
//!
//! A leader whose machine goes back with its memory keeps its id. So it also signs each command with a checksum of all its
//! commands so far.

use imbl::Vector;
use serde::{Deserialize, Serialize};

use super::format::encode;
use super::image::MetadataImage;
use super::members::MemberChange;
use super::record::Record;
use crate::types::BrokerId;
use crate::types::crc::{crc32c, crc32c_append};

/// A node that has missed more commands than this is only compared by their leaders. One that has missed more elections
/// cannot be compared.
pub(crate) const KEPT_WRITERS: usize = 10_000;

/// The signature of a leader of the quorum. The order of the fields is part of the format, here and in [`Lineage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    pub first_offset: i64,
    /// The upper half names the leader. The lower half is the checksum, or 0 if it is forgotten.
    pub id: u64,
    /// Set if it goes on from a backup that a person has restored.
    pub restored_at_ms: Option<i64>,
}

impl Writer {
    /// `seed` differs for each term of each process. Without [`Self::chained`], the checksum is always 1.
    pub(crate) fn new(first_offset: i64, seed: u64, restored_at_ms: Option<i64>) -> Self {
        let leader = crc32c(&seed.to_le_bytes());
        Self { first_offset, id: u64::from(leader) << 32, restored_at_ms }.with_checksum(1)
    }

    fn leader(self) -> u64 {
        self.id >> 32
    }

    fn checksum(self) -> u32 {
        self.id as u32
    }

    fn with_checksum(self, checksum: u32) -> Self {
        Self { id: (self.leader() << 32) | u64::from(checksum), ..self }
    }

    /// Continues the checksum of `image` with the records of the next command.
    pub(crate) fn chained(self, image: &MetadataImage, records: &[Record]) -> Self {
        let before = image.member_notes().writers.newest().map_or(0, Self::checksum);
        self.with_checksum(crc32c_append(before, &encode(&records).unwrap_or_default()))
    }

    fn contradicts(self, other: Self) -> bool {
        let both_have_checksums = self.checksum() != 0 && other.checksum() != 0;
        self.leader() != other.leader() || (both_have_checksums && self.checksum() != other.checksum())
    }
}

/// The signatures that an image keeps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Writers {
    /// The first one of each leader, without its checksum.
    leaders: Vector<Writer>,
    recent: Vector<Writer>,
    /// The first offset after the last restore. Cached from `leaders`, because each election asks for it.
    restore_offset: Option<i64>,
}

impl Writers {
    pub(super) fn push(&mut self, writer: Writer) {
        if self.newest().is_none_or(|last| last.leader() != writer.leader()) {
            self.leaders.push_back(writer.with_checksum(0));
            self.restore_offset = writer.restored_at_ms.map(|_| writer.first_offset).or(self.restore_offset);
        }
        self.recent.push_back(writer);

        for list in [&mut self.leaders, &mut self.recent] {
            if list.len() > KEPT_WRITERS {
                list.pop_front();
            }
        }
        // It goes with its entry in `leaders`, so that a node that loads a snapshot gets the same value.
        self.restore_offset.take_if(|offset| self.leaders.front().is_some_and(|oldest| oldest.first_offset > *offset));
    }

    /// The last `count` signatures, then as many leaders that began before them. The newest first.
    pub(super) fn last(&self, count: usize) -> Vec<Writer> {
        let mut last: Vec<Writer> = self.recent.iter().rev().take(count).copied().collect();
        let first_offset = last.last().map_or(0, |oldest| oldest.first_offset);
        last.extend(self.leaders.iter().rev().filter(|leader| leader.first_offset < first_offset).take(count));
        last
    }

    pub(crate) fn count_after(&self, offset: i64) -> usize {
        self.recent.iter().rev().take_while(|writer| writer.first_offset > offset).count()
    }

    fn at(&self, offset: i64) -> Option<Writer> {
        self.recent.iter().rev().chain(self.leaders.iter().rev()).find(|writer| writer.first_offset <= offset).copied()
    }

    pub(crate) fn newest(&self) -> Option<Writer> {
        self.recent.back().copied()
    }
}

impl MetadataImage {
    /// Whether a person has restored the metadata from a backup that had this offset. False below format version 7.
    pub fn was_restored_after(&self, offset: i64) -> bool {
        self.member_notes().writers.restore_offset > Some(offset)
    }

    /// The brokers whose registration is still the one from the backup.
    pub fn absent_since_restore(&self) -> impl Iterator<Item = BrokerId> {
        self.brokers().filter(|broker| self.was_restored_after(broker.epoch)).map(|broker| broker.id)
    }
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
        let last = writers.newest()?;
        let restored_at_ms = writers.leaders.iter().rev().find_map(|writer| writer.restored_at_ms).unwrap_or(0);
        Some(Self { offset: image.offset(), writer_id: last.id, writer_offset: last.first_offset, restored_at_ms })
    }

    /// Whether it was reached after this offset of `image`. A restore uses offsets again, so they alone do not tell.
    pub fn is_after(self, image: &MetadataImage, offset: i64) -> bool {
        let earlier = image.member_notes().writers.leaders.iter().filter(|writer| writer.first_offset <= offset);
        let restored_at_ms = earlier.rev().find_map(|writer| writer.restored_at_ms).unwrap_or(0);
        self.offset >= offset && self.restored_at_ms >= restored_at_ms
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
        let writers = image.member_notes().writers.last(most_writers);
        Self { offset: image.offset(), writers }
    }

    pub fn offset(&self) -> i64 {
        self.offset
    }

    /// Whether each has committed records that the other lacks. The newest writer is enough to see that, if `image` goes
    /// at least as far.
    pub fn contradicts(&self, image: &MetadataImage) -> bool {
        let common_offset = self.offset.min(image.offset());
        let told = self.writers.iter().find(|writer| writer.first_offset <= common_offset);
        told.zip(image.member_notes().writers.at(common_offset)).is_some_and(|(told, own)| own.contradicts(*told))
    }

    /// Whether it is sure to have all that `image` has. False if the writers do not tell.
    pub fn continues(&self, image: &MetadataImage) -> bool {
        let told = self.writers.iter().find(|writer| writer.first_offset <= image.offset());
        let own = image.member_notes().writers.newest();
        self.offset >= image.offset() && told.zip(own).is_some_and(|(told, own)| !own.contradicts(*told))
    }
}

/// The last record of a command, unless the last signature still holds. `image` has the other records of that command.
pub(crate) fn signature(image: &MetadataImage, writer: Writer) -> Option<Record> {
    let record = Record::from(MemberChange::Wrote(writer));
    let is_new = image.member_notes().writers.newest().is_none_or(|last| last.id != writer.id);
    (is_new && image.format_version() >= record.since()).then_some(record)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_signatures_keep_their_leaders_and_survive_a_snapshot() {
        let signed = |offset: u32| {
            let restored_at_ms = (offset == 5).then_some(1);
            Writer::new(offset.into(), (offset >= 5).into(), restored_at_ms).with_checksum(offset)
        };
        let mut writers = Writers::default();
        (1..).take(KEPT_WRITERS + 9).for_each(|offset| writers.push(signed(offset)));

        assert_eq!(writers.last(2)[2..], [signed(5).with_checksum(0), signed(1).with_checksum(0)]);
        assert_eq!(writers.at(10), Some(signed(10)));
        let old = writers.at(7).unwrap();
        assert!(!old.contradicts(signed(7)) && old.contradicts(signed(4)));

        let mut loaded = Writers::default();
        writers.last(usize::MAX).into_iter().rev().for_each(|writer| loaded.push(writer));
        assert_eq!(loaded, writers);
    }
}
