//! Decides between Kafka's segment and its link, when they are two files.
//!
//! That alone says nothing. Kafka compacts segments, but people also copy volumes, and restore damaged files.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use crate::types::crc::crc32c;

/// A batch begins with its offset and its length. The length does not count these bytes.
const OVERHEAD_BYTES: u64 = 12;
const LENGTH_AT: usize = 8;
const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
const CHECKED_FROM: usize = 21;
const LAST_OFFSET_DELTA_AT: usize = 23;

const STEP_BYTES: u64 = 1 << 20;

/// What Kafka's file is, compared with the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It has all bytes of the link.
    Complete,
    /// It is intact, and differs only where the link is damaged or has ended.
    Restored,
    /// It was deleted or truncated, or it was compacted and both files are intact.
    Cleaned,
    /// It is damaged, or the checksums do not tell which file is.
    Suspect,
}

impl Verdict {
    pub fn prefers_link(self) -> bool {
        matches!(self, Self::Cleaned | Self::Suspect)
    }
}

pub(super) fn compare(kafkas: &Path, link: &Path) -> io::Result<Verdict> {
    if !kafkas.try_exists()? {
        return Ok(Verdict::Cleaned);
    }
    let base_offset = kafkas.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).unwrap_or(0);
    let kafkas_bytes = fs::metadata(kafkas)?.len();
    let link_bytes = fs::metadata(link)?.len();
    let (kafkas, link) = (File::open(kafkas)?, File::open(link)?);

    let equal_bytes = common_prefix_bytes(&kafkas, &link)?;
    if equal_bytes == link_bytes {
        return Ok(Verdict::Complete);
    }
    if equal_bytes == kafkas_bytes {
        return Ok(Verdict::Cleaned);
    }

    if kafkas_bytes >= link_bytes && restores(&kafkas, &link, base_offset)? {
        return Ok(Verdict::Restored);
    }
    let is_compacted = kafkas_bytes != link_bytes && is_intact(&link)? && is_intact(&kafkas)?;
    Ok(if is_compacted { Verdict::Cleaned } else { Verdict::Suspect })
}

/// Returns fewer bytes at the end of the file.
fn read_at(mut file: &File, position: u64, length_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(length_bytes.min(STEP_BYTES) as usize);
    file.seek(SeekFrom::Start(position))?;
    file.take(length_bytes).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn common_prefix_bytes(one: &File, other: &File) -> io::Result<u64> {
    let mut position = 0;
    loop {
        let ones = read_at(one, position, STEP_BYTES)?;
        let others = read_at(other, position, STEP_BYTES)?;
        if ones.is_empty() || ones != others {
            return Ok(position + ones.iter().zip(&others).take_while(|(one, other)| one == other).count() as u64);
        }
        position += ones.len() as u64;
    }
}

struct Batch {
    bytes: Vec<u8>,
    base_offset: u64,
    next_offset: u64,
}

impl Batch {
    /// `None` if no batch with a right checksum begins there.
    fn read(segment: &File, position: u64) -> io::Result<Option<Self>> {
        let overhead = read_at(segment, position, OVERHEAD_BYTES)?;
        let size_bytes = OVERHEAD_BYTES + u32_at(&overhead, LENGTH_AT).map_or(0, u64::from);
        if position + size_bytes > segment.metadata()?.len() {
            return Ok(None);
        }
        Ok(Self::parse(read_at(segment, position, size_bytes)?))
    }

    fn parse(bytes: Vec<u8>) -> Option<Self> {
        let base_offset = u64::from_be_bytes(*bytes.first_chunk()?);
        let next_offset = base_offset.checked_add(u64::from(u32_at(&bytes, LAST_OFFSET_DELTA_AT)?) + 1)?;
        let is_right = bytes.get(MAGIC_AT) == Some(&2) && u32_at(&bytes, CRC_AT)? == crc32c(bytes.get(CHECKED_FROM..)?);
        is_right.then_some(Self { bytes, base_offset, next_offset })
    }
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().copied().map(u32::from_be_bytes)
}

fn is_intact(segment: &File) -> io::Result<bool> {
    let mut position = 0;
    while let Some(batch) = Batch::read(segment, position)? {
        position += batch.bytes.len() as u64;
    }
    Ok(position == segment.metadata()?.len())
}

/// See [`Verdict::Restored`].
fn restores(kafkas: &File, link: &File, mut next_offset: u64) -> io::Result<bool> {
    let link_bytes = link.metadata()?.len();
    let is_longer = kafkas.metadata()?.len() > link_bytes;

    let mut position = 0;
    while position < link_bytes
        && let Some(batch) = Batch::read(kafkas, position)?
    {
        let follows_gap = batch.base_offset != next_offset;
        let fits = match Batch::read(link, position)? {
            Some(linked) if linked.bytes == batch.bytes => true,
            // The checksum does not cover the offset. Of two, the one without a gap is right.
            Some(linked) => linked.bytes.get(LENGTH_AT..) == batch.bytes.get(LENGTH_AT..) && !follows_gap,
            // Compaction may have removed the damaged batch, and added the next segment.
            None => !(is_longer && follows_gap),
        };
        if !fits {
            return Ok(false);
        }
        position += batch.bytes.len() as u64;
        next_offset = batch.next_offset;
    }
    Ok(position == link_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCH_BYTES: usize = 71;

    fn segment(offsets: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for offset in offsets {
            let mut checked = [0; 50];
            checked[49] = *offset;
            bytes.extend(u64::from(*offset).to_be_bytes());
            bytes.extend(59_u32.to_be_bytes());
            bytes.extend([0, 0, 0, 0, 2]);
            bytes.extend(crc32c(&checked).to_be_bytes());
            bytes.extend(checked);
        }
        bytes
    }

    fn verdict(kafkas: &[u8], link: &[u8]) -> Verdict {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("kafkas"), kafkas).unwrap();
        fs::write(folder.path().join("link"), link).unwrap();
        compare(&folder.path().join("kafkas"), &folder.path().join("link")).unwrap()
    }

    #[test]
    fn the_link_counts_when_kafka_has_removed_records() {
        let link = segment(&[0, 1, 2]);
        assert_eq!(verdict(&link, &link), Verdict::Complete);
        assert_eq!(verdict(&segment(&[0, 1, 2, 3]), &link), Verdict::Complete);

        // Compaction also merges segments, so the result can have any length.
        for offsets in [&[][..], &[0, 1], &[2], &[0, 2, 3, 4]] {
            assert_eq!(verdict(&segment(offsets), &link), Verdict::Cleaned, "{offsets:?}");
        }
        assert_eq!(verdict(&segment(&[0, 2, 3]), &link), Verdict::Suspect);
    }

    #[test]
    fn a_file_without_the_damaged_batch_restores_nothing() {
        let mut link = segment(&[0, 1, 2]);
        link[BATCH_BYTES + 40] ^= 1;
        for offsets in [&[0, 2][..], &[0, 2, 3], &[0, 2, 3, 4]] {
            assert_eq!(verdict(&segment(offsets), &link), Verdict::Suspect, "{offsets:?}");
        }
        assert_eq!(verdict(&segment(&[0, 2, 3]), &link[..2 * BATCH_BYTES]), Verdict::Suspect);
    }

    #[test]
    fn a_flipped_bit_is_never_taken_for_compaction() {
        let intact = segment(&[0, 1, 2]);
        for position in 0..intact.len() {
            let mut damaged = intact.clone();
            damaged[position] ^= 1;
            assert_eq!(verdict(&damaged, &intact), Verdict::Suspect, "{position}");

            let is_leader_epoch = matches!(position % BATCH_BYTES, 12..16);
            let expected = if is_leader_epoch { Verdict::Suspect } else { Verdict::Restored };
            assert_eq!(verdict(&intact, &damaged), expected, "{position}");
            assert_eq!(verdict(&segment(&[0, 1, 2, 3]), &damaged).prefers_link(), is_leader_epoch, "{position}");
        }
    }
}
