//! Undoes a flipped bit in the header or the directory of a write group.
//!
//! Until the next checkpoint, only these bytes say which runs the group has. So one bit would cost the group and end
//! the log there, although all records are intact. The checksum that shows the bit also tells where it is.

use bytes::Bytes;
use std::collections::BTreeSet;

use super::{Recovery, cursor_after};
use crate::StoreError;
use crate::format::new_file::aligned;
use crate::format::record_file::{
    FILE_HEADER_BYTES, GROUP_HEADER_BYTES, GroupHeader, Seed, file_name, one_byte_earlier, padded,
};
use crate::format::walk::{Cursor, ReadGroup, Walked, follows};
use crate::io::{BLOCK_BYTES, WriteMode};

/// Other damage looks like a flipped bit by chance, once in 2^32 for each bit of the directory. So a long directory
/// stays broken.
const LONGEST_DIRECTORY_BYTES: usize = 64 * 1024;

/// The bits that are wrong in one byte of a group.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Flip {
    /// From the beginning of the group.
    at: usize,
    bits: u8,
}

impl Flip {
    fn undo(self, group: &mut [u8]) {
        if let Some(byte) = group.get_mut(self.at) {
            *byte ^= self.bits;
        }
    }
}

impl Recovery<'_> {
    /// Corrects the groups from the cursor on, in their files.
    pub(super) fn correct_groups(&self, file_ids: &BTreeSet<u64>, mut cursor: Cursor) -> Result<(), StoreError> {
        for file_id in file_ids.range(cursor.file_id..) {
            let mut walked = match self.open(*file_id) {
                Err(StoreError::Damaged { .. }) => continue,
                opened => opened?,
            };
            if *file_id != cursor.file_id {
                cursor = Cursor { file_id: *file_id, position: FILE_HEADER_BYTES as u64, ..cursor };
            }

            while let Some(group) = intact_or_corrected(&mut walked, &cursor)? {
                cursor = cursor_after(&cursor, &group);
            }
        }
        Ok(())
    }
}

fn intact_or_corrected(walked: &mut Walked, cursor: &Cursor) -> Result<Option<ReadGroup>, StoreError> {
    // Whether the runs are complete is decided later.
    if let Some(group) = walked.group(cursor, u64::MAX)? {
        return Ok(Some(group));
    }
    let Some((header, flip)) = find_flip(walked, cursor)? else { return Ok(None) };
    let Some(end) = header.used_end(cursor.position).map(padded).filter(|end| *end <= walked.length) else {
        return Ok(None);
    };

    let mut bytes = walked.read(cursor.position, (end - cursor.position) as usize)?.to_vec();
    flip.undo(&mut bytes);
    let bytes = Bytes::from(bytes);
    walked.suppose(cursor.position, bytes.clone());
    // The checksums of all runs must confirm the correction.
    let Some(group) = walked.group(cursor, 0)? else { return Ok(None) };

    let block_start = flip.at - flip.at % BLOCK_BYTES;
    let block = aligned(&bytes.slice(block_start..block_start + BLOCK_BYTES));
    let written = walked.file.write_at(&block, cursor.position + block_start as u64, WriteMode::Direct);
    let (file, position) = (file_name(cursor.file_id), cursor.position + flip.at as u64);
    match written.and_then(|()| walked.file.sync()) {
        Ok(()) => {
            tracing::warn!(file, position, "corrected a damaged byte in a record file; check the disk and the memory");
            Ok(Some(group))
        }
        Err(error) => Err(StoreError::Io { file, what: format!("cannot correct byte {position}: {error}") }),
    }
}

/// Also returns the group's correct header.
fn find_flip(walked: &mut Walked, cursor: &Cursor) -> Result<Option<(GroupHeader, Flip)>, StoreError> {
    let seed = walked.seed;
    let Some((header, _)) = walked.header(cursor.position)? else {
        return Ok(flip_in_header(walked.read(cursor.position, GROUP_HEADER_BYTES)?, seed, cursor));
    };
    if !follows(&header, cursor) || header.directory_bytes as usize > LONGEST_DIRECTORY_BYTES {
        return Ok(None);
    }

    let position = GroupHeader::directory_position(cursor.position);
    let directory = walked.read(position, header.directory_bytes as usize)?;
    let difference = seed.checksum(position, directory) ^ header.directory_crc;
    Ok(flip_in_directory(difference, directory.len()).map(|flip| (header, flip)))
}

/// Tries every value of every byte. That is safe, because the cursor and the directory tell most fields, too.
fn flip_in_header(stored: &[u8], seed: Seed, cursor: &Cursor) -> Option<(GroupHeader, Flip)> {
    // The usual end of the log.
    let stored: &[u8; GROUP_HEADER_BYTES] = stored.first_chunk().filter(|bytes| **bytes != [0; GROUP_HEADER_BYTES])?;
    let mut flips = (0..GROUP_HEADER_BYTES).flat_map(|at| (1..=u8::MAX).map(move |bits| Flip { at, bits }));

    flips.find_map(|flip| {
        let mut tried = *stored;
        flip.undo(&mut tried);
        let (header, _) = GroupHeader::decode(&tried, seed, cursor.position)?;
        follows(&header, cursor).then_some((header, flip))
    })
}

/// Runs the difference of the checksums backwards, to the byte at which it is a single bit.
fn flip_in_directory(mut difference: u32, directory_bytes: usize) -> Option<Flip> {
    (0..directory_bytes).rev().find_map(|at| {
        difference = one_byte_earlier(difference);
        let bits = u8::try_from(difference).ok().filter(|bits| bits.is_power_of_two())?;
        Some(Flip { at: GROUP_HEADER_BYTES + at, bits })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEED: Seed = Seed { file_id: 3, salt: 77 };

    fn found_after(flips: &[Flip]) -> Option<Flip> {
        let intact: Vec<u8> = (0..GROUP_HEADER_BYTES + 150).map(|at| (at * 7) as u8).collect();
        let mut damaged = intact.clone();
        for flip in flips {
            flip.undo(&mut damaged);
        }

        let checksum = |group: &[u8]| SEED.checksum(4160, &group[GROUP_HEADER_BYTES..]);
        flip_in_directory(checksum(&intact) ^ checksum(&damaged), 150)
    }

    #[test]
    fn each_bit_of_a_directory_is_found_and_two_are_never_taken_for_one() {
        let first = Flip { at: GROUP_HEADER_BYTES + 20, bits: 4 };
        assert_eq!(found_after(&[]), None);

        for bit in 0..150 * 8 {
            let flip = Flip { at: GROUP_HEADER_BYTES + bit / 8, bits: 1 << (bit % 8) };
            assert_eq!(found_after(&[flip]), Some(flip));
            assert_eq!(found_after(&[first, flip]), None);
        }
    }
}
